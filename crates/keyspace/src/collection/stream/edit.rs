//! Changes to a stream. Each takes only a few splices, however long the stream is.

use super::packing::PackedFields;
use super::{
    CONSUMER, Consumer, GROUP, Group, HEAD, HELD, Head, Id, OF_GROUP, PENDING, Pending, StreamRef,
    first_numbers, index_of, indexes_between, indexes_of, joined, of_consumer, of_group,
    released_elements, with_id,
};
use crate::collection::encoding::{encoded_len, put};
use crate::collection::{Edit, Element, Rank, Word};

#[derive(Debug)]
pub struct StreamEdit<'e, 'l> {
    pub(super) edit: &'e mut Edit<'l>,
    made_consumer: bool,
}

impl<'e, 'l> StreamEdit<'e, 'l> {
    pub fn new(edit: &'e mut Edit<'l>) -> Self {
        Self {
            edit,
            made_consumer: false,
        }
    }

    pub fn made_consumer(&self) -> bool {
        self.made_consumer
    }

    pub fn view(&self) -> StreamRef<'_> {
        self.edit.view().as_stream()
    }

    /// Charges for `count` lookups that changed nothing.
    pub fn count_lookups(&mut self, count: u64) {
        self.edit.count_lookups(count);
    }

    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) {
        self.count_lookups(1);
        let (index, removed) = match self.view().row.seek(Rank::None, key) {
            Ok((_, old)) if old.value.text() == value => return,
            Ok((index, _)) => (index, 1),
            Err(index) => (index, 0),
        };
        let bytes = encoded_len(key.len(), value.len());
        (self.edit).splice_elements(index, removed, &[element_of(key, value)], bytes);
    }

    pub(super) fn take(&mut self, key: &[u8]) -> bool {
        self.take_at(Rank::None, key)
    }

    fn take_at(&mut self, rank: Rank, key: &[u8]) -> bool {
        self.count_lookups(1);
        let index = self.view().row.search(rank, key);
        if let Ok(index) = index {
            self.edit.splice(index, 1, &[]);
        }
        index.is_ok()
    }

    pub(super) fn take_all(&mut self, prefix: Vec<u8>) {
        let indexes = indexes_of(self.view().row, prefix);
        self.edit
            .splice(indexes.start, indexes.end - indexes.start, &[]);
    }

    pub fn set_head(&mut self, head: Head) {
        self.put(&[HEAD], &head.value());
    }

    /// Appends an entry. `id` must exceed all earlier ids.
    pub fn add<'f>(&mut self, id: Id, fields: impl Iterator<Item = (&'f [u8], &'f [u8])>) {
        let (index, removed, old) = match self.view().row.seek(Rank::None, &[HEAD]) {
            Ok((index, old)) => (index, 1, Head::read(old.value.text())),
            Err(index) => (index, 0, None),
        };
        let mut head = old.unwrap_or_default();
        (head.last, head.added) = (id, head.added.wrapping_add(1));
        let (mut packed, mut fields_len, head) = (PackedFields::default(), 0, head.value());
        let fields = fields.inspect(|(name, value)| {
            fields_len += encoded_len(name.len(), value.len()) as usize;
        });
        // The element with the stream's counters directly follows the entries, so one edit changes both.
        let fresh = [packed.entry(id, fields), element_of(&[HEAD], &head)];
        let bytes = encoded_len(id.key_len(), fields_len) + encoded_len(1, head.len());
        self.edit.splice_elements(index, removed, &fresh, bytes);
    }

    pub fn cut(&mut self, index: u64, count: u64) {
        self.edit.splice(index, count, &[]);
    }

    pub fn delete(&mut self, id: Id) -> bool {
        self.take_at(Rank::Id(id), &[])
    }

    /// Creates a group. The name must be unused.
    pub fn make_group(&mut self, name: &[u8], last: Id, read: Option<u64>) {
        let mut head = self.view().head();
        head.groups += 1;
        self.set_head(head);
        let number = head.groups;
        self.put_group(name, Group { number, last, read });
    }

    pub fn put_group(&mut self, name: &[u8], group: Group) {
        self.put(&[&[GROUP], name].concat(), &group.value());
    }

    /// Removes a group with its consumers and pending entries.
    pub fn drop_group(&mut self, name: &[u8], group: u64) {
        self.take_all(joined(vec![OF_GROUP], [group]));
        self.take(&[&[GROUP], name].concat());
    }

    /// Returns the group's consumer with this name, and creates it if it does not exist.
    pub fn consumer(&mut self, group: u64, name: &[u8], now_ms: u64) -> Consumer {
        if let Some(consumer) = self.view().consumer(group, name) {
            return consumer;
        }
        self.made_consumer = true;
        // A new consumer's number is the largest in use plus one. A deleted one's number is safe to reuse.
        let row = self.view().row;
        let numbered = of_group(group, HELD);
        let indexes = indexes_of(row, numbered.clone());
        let last = (indexes.end.checked_sub(1)).filter(|last| *last >= indexes.start);
        let last =
            last.and_then(|last| first_numbers(&row.get(last)?.name.text()[numbered.len()..]));
        let consumer = Consumer {
            number: last.map_or(0, |([last], _)| last) + 1,
            seen_ms: now_ms,
            active_ms: None,
        };
        self.put(&of_consumer(group, consumer.number), name);
        self.put_consumer(group, name, consumer);
        consumer
    }

    pub fn put_consumer(&mut self, group: u64, name: &[u8], consumer: Consumer) {
        let key = [&of_group(group, CONSUMER)[..], name].concat();
        self.put(&key, &consumer.value());
    }

    pub fn drop_consumer(&mut self, group: u64, name: &[u8], consumer: u64) {
        let held: Vec<Id> = self
            .view()
            .held(group, consumer, Id::MIN, Id::MAX)
            .collect();
        self.count_lookups(held.len() as u64);
        self.reindexing(group, &held, |stream| {
            let row = stream.view().row;
            let key_of = |id| with_id(of_group(group, PENDING), id);
            let index_of = |id: &Id| row.search(Rank::None, &key_of(*id)).ok();
            let indexes: Vec<u64> = held.iter().filter_map(index_of).collect();
            stream.edit.take_indexes(indexes.into_iter().rev());
        });
        self.take_all(of_consumer(group, consumer));
        self.take(&[&of_group(group, CONSUMER)[..], name].concat());
    }

    /// Records the first delivery of entries to a consumer. `ids` must be ascending.
    pub fn deliver(&mut self, group: u64, ids: &[Id], pending: Pending) {
        let (Some(first), Some(last)) = (ids.first(), ids.last()) else {
            return;
        };
        let of_all = of_group(group, PENDING);
        let of_one = of_consumer(group, pending.consumer);
        if !indexes_between(self.view().row, &of_all, *first, *last).is_empty() {
            // The group's last delivered id was rewound, so some of these entries may be pending already.
            for id in ids {
                self.put_pending(group, *id, pending);
            }
            return;
        }
        let (mut fresh, mut held, value) = (Vec::new(), Vec::new(), pending.value());
        for id in ids {
            put(&mut fresh, &with_id(of_all.clone(), *id), &value);
            put(&mut held, &with_id(of_one.clone(), *id), b"");
        }
        self.reindexing(group, ids, |stream| {
            for (prefix, fresh) in [(of_all, fresh), (of_one, held)] {
                let index = index_of(stream.view().row, &with_id(prefix, *first));
                stream.edit.splice(index, 0, &fresh);
            }
        });
    }

    /// Makes an entry pending, or updates its consumer and delivery time.
    pub fn put_pending(&mut self, group: u64, id: Id, pending: Pending) {
        let old = self.view().pending_at(group, id);
        if old.is_some_and(|old| old.consumer != pending.consumer) {
            self.unlist(group, id);
        }
        self.reindexing(group, &[id], |stream| {
            stream.put(&with_id(of_group(group, PENDING), id), &pending.value());
        });
        self.put(&with_id(of_consumer(group, pending.consumer), id), b"");
    }

    /// Removes an entry from the pending list. Returns whether it was pending.
    pub fn take_pending(&mut self, group: u64, id: Id) -> bool {
        self.count_lookups(1);
        let key = with_id(of_group(group, PENDING), id);
        self.unlist(group, id) && self.reindexing(group, &[id], |stream| stream.take(&key))
    }

    /// Releases an entry (XNACK): makes it pending without a consumer, after the other released entries.
    pub fn release(&mut self, group: u64, id: Id, times: u64) {
        self.unlist(group, id);
        let release = self.change_extension(|all| all.releases += 1).releases;
        self.reindexing(group, &[id], |stream| {
            for (key, value) in released_elements(group, release, id, times) {
                stream.put(&key, &value);
            }
        });
    }

    /// Removes a pending entry from its consumer's list or XNACK's released list. False if it is not pending.
    fn unlist(&mut self, group: u64, id: Id) -> bool {
        let listing = self.view().listing_of(group, id);
        listing.is_some_and(|key| self.take(&key))
    }
}

fn element_of<'a>(key: &'a [u8], value: &'a [u8]) -> Element<'a> {
    Element::new(Rank::None, Word::Text(key), Word::Text(value))
}

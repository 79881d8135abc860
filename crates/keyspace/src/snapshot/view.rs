//! A consistent view of a keyspace, as it is at one applied index.
//!
//! Taking one costs a few reference counts, whatever the size; while it lives, the first write to a key
//! copies that key. It yields its items in slot order: first the shard-wide state, then each slot with its
//! session rows and keys. Buckets are released as they are passed, so a view is best consumed (or dropped) on
//! another thread: freeing many buckets costs milliseconds.
//!
//! The items hold everything that apply can see. The rest (expiry index, order of removal, sums) is rebuilt
//! by [`Loader`](crate::Loader). The contents of pinned views are left out: each would be another copy of the
//! state.

use std::sync::Arc;

use kvorum_base::Planted;
use kvorum_base::name::key_of;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{SessionId, Slot, SlotSet, UnixMillis};

use crate::bugs;
use crate::catalog::Catalog;
use crate::collection::Collection;
use crate::fences::Fences;
use crate::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::position::Locator;
use crate::ranges::RangeTable;
use crate::sessions::SessionRow;
use crate::storage::{Bucket, Compared, Entry, SlotState, Slots, VERSION_MAX, Walk};
use crate::table::Table;
use crate::value::chunks::Chunks;
use crate::value::{Fresh, Text, ValueRef};
use crate::views::PinnedItem;

/// One item of a snapshot. The order is: `Meta`; `Catalog` (cluster metadata) and `Ranges`, if there are any;
/// then for each slot that ever changed, in order, its `Slot`, its `Session`s and its `Key`s. The `Elements`
/// of a collection follow its `Key`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Item<'a> {
    Meta(&'a MetaItem),
    Catalog(&'a [u8]),
    /// Which databases are sharded by key range, and their key ranges, encoded.
    Ranges(&'a [u8]),
    Slot(SlotItem),
    /// The replies that a client session has stored for retries, in the slot of the preceding `Slot` item.
    Session(&'a SessionRow),
    /// A key in the slot of the preceding `Slot` item.
    Key(KeyItem<'a>),
    /// The next elements of the collection in the preceding `Key` item: a few, or a single long one.
    Elements(&'a [u8]),
    /// A chunk of the long string in the preceding `Key` item, with its byte offset.
    Chunk(u64, &'a [u8]),
}

/// The state that belongs to no slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MetaItem {
    pub clock: UnixMillis,
    pub level: u32,
    pub next_session: SessionId,
    /// The number of open sessions per expiry time, in ascending order.
    pub open_sessions: Vec<(UnixMillis, u64)>,
    /// The slots whose keys commands see. Other slots may hold keys too, while they migrate.
    pub served: Arc<SlotSet>,
    /// The named snapshots that clients have taken, sorted by name, without their keys.
    pub pinned: Vec<PinnedItem>,
    pub fences: Arc<Fences>,
    /// The encoded keys and locks that are lent to or borrowed from other shards; empty if there are none.
    pub loans: Vec<u8>,
}

/// The counters of a slot. The loader checks counts and hash against the items that follow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SlotItem {
    pub slot: Slot,
    /// The number of changes that were applied to the slot.
    pub version: u64,
    /// The slot's version when a key was last removed from it.
    pub last_removal: u64,
    /// How many session items follow.
    pub sessions: u64,
    /// The number of key items that follow the session items.
    pub keys: u64,
    /// The sum of the hashes of the slot's session records and keys.
    pub hash: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyItem<'a> {
    pub key: &'a [u8],
    /// The value. A collection's elements and a long string's chunks follow as separate snapshot items.
    pub value: ValueRef<'a>,
    pub expiry: Option<UnixMillis>,
    pub version: u64,
}

impl SlotItem {
    /// Validates an untrusted item: the slot exists, and its versions are consistent and in range.
    pub(crate) fn is_holdable(&self) -> bool {
        self.slot.get() < SLOT_COUNT
            && self.last_removal <= self.version
            && self.version <= VERSION_MAX
    }
}

impl KeyItem<'_> {
    /// Returns the key's entry; a collection or chunked string is still empty, since later items fill it.
    pub(crate) fn to_entry(self) -> Entry {
        let Self {
            key,
            value,
            expiry,
            version,
        } = self;
        let string = |fresh: Fresh<'_>| Entry::new(key, fresh, expiry, version);
        match value {
            ValueRef::String(Text::Inline(bytes)) => string(Fresh::Text(bytes)),
            ValueRef::String(Text::Chunked(_)) => string(Fresh::Text(b"")),
            ValueRef::String(counted) => string(Fresh::Value(&counted.to_value())),
            ValueRef::Collection(held) => {
                Entry::of_collection(key, Collection::new(held.kind()), expiry, version)
            }
        }
    }

    /// Returns true if the key's name, value and version are within the limits.
    pub(crate) fn is_holdable(&self) -> bool {
        let is_too_long = match self.value {
            ValueRef::String(text) => text.flat().is_some_and(|flat| flat.len() > VALUE_BYTES_MAX),
            ValueRef::Collection(_) => false,
        };
        key_of(self.key).len() <= KEY_BYTES_MAX && !is_too_long && self.version <= VERSION_MAX
    }
}

/// An iterator over a point-in-time snapshot of a shard's state. It can be sent to another thread.
#[derive(Debug)]
pub struct View {
    meta: MetaItem,
    meta_is_due: bool,
    catalog: Arc<Catalog>,
    catalog_is_due: bool,
    /// The key ranges, until the iterator has returned them as an item.
    ranges: Option<Arc<RangeTable>>,
    slots: Slots,
    next_slot: u32,
    /// The number of the current slot's session records that are still to be returned.
    sessions_due: u64,
    keys_due: u64,
    /// For a collection that was just returned, the indexes of its elements that are still to be returned.
    elements: std::ops::Range<u64>,
    /// The buffer for the encoded collection elements or key ranges that the iterator returned last.
    encoded: Vec<u8>,
    /// For a long string that was just returned, the offsets of its chunks that are still to be returned.
    chunks: std::vec::IntoIter<usize>,
    rows: Passage<Arc<SessionRow>>,
    keys: Passage<Entry>,
    locator: Locator,
    planted: Planted,
}

/// An iterator over the items of a trie, with an index into its current bucket (leaf).
#[derive(Debug)]
struct Passage<T> {
    walk: Walk<T>,
    bucket: Option<triomphe::Arc<Bucket<T>>>,
    next: usize,
}

impl<T: Compared> Passage<T> {
    fn new(walk: Walk<T>) -> Self {
        Self {
            walk,
            bucket: None,
            next: 0,
        }
    }

    /// Returns the next item, and frees each bucket of items once it has been read.
    fn advance(&mut self) -> &T {
        while (self.bucket.as_ref()).is_none_or(|bucket| self.next >= bucket.len()) {
            self.bucket = self.walk.next_bucket().inspect(|bucket| T::warm(bucket));
            self.next = 0;
            assert!(self.bucket.is_some(), "a slot counts more than there is");
        }
        self.next += 1;
        self.current().expect("found above")
    }

    fn current(&self) -> Option<&T> {
        let index = self.next.checked_sub(1)?;
        Some(&self.bucket.as_ref()?.get(index)?.value)
    }
}

impl View {
    pub(crate) fn new(meta: MetaItem, catalog: &Arc<Catalog>, table: &Table) -> Self {
        let ranges = table.ranges();
        Self {
            meta,
            meta_is_due: true,
            catalog: Arc::clone(catalog),
            catalog_is_due: catalog.version() > 0,
            ranges: (ranges.ordered() != 0).then(|| Arc::clone(ranges.table())),
            slots: table.slots().clone(),
            next_slot: 0,
            sessions_due: 0,
            keys_due: 0,
            elements: 0..0,
            encoded: Vec::new(),
            chunks: Vec::new().into_iter(),
            rows: Passage::new(table.sessions().rows().walk()),
            keys: Passage::new(table.keys().walk()),
            locator: table.locator().clone(),
            planted: table.planted(),
        }
    }

    #[must_use]
    pub fn meta(&self) -> &MetaItem {
        &self.meta
    }

    pub fn next_item(&mut self) -> Option<Item<'_>> {
        if std::mem::take(&mut self.meta_is_due) {
            return Some(Item::Meta(&self.meta));
        }
        if std::mem::take(&mut self.catalog_is_due) {
            return Some(Item::Catalog(self.catalog.encoded()));
        }
        if let Some(ranges) = self.ranges.take() {
            self.encoded = ranges.encode(|_, _| true);
            return Some(Item::Ranges(&self.encoded));
        }
        if self.sessions_due > 0 {
            self.sessions_due -= 1;
            return Some(Item::Session(self.rows.advance()));
        }
        if !self.elements.is_empty() {
            let index = self.elements.start;
            let collection = self.keys.current().and_then(Entry::collection);
            let collection = collection.expect("the last key has elements");
            self.encoded.clear();
            self.elements.start +=
                (collection.row()).encode_piece(index, u64::MAX, &self.locator, &mut self.encoded);
            return Some(Item::Elements(&self.encoded));
        }
        if let Some(offset) = self.chunks.next() {
            let chunks = self.keys.current()?.chunks()?;
            return Some(Item::Chunk(offset as u64, chunks.chunk_at(offset)));
        }
        if self.keys_due > 0 {
            self.keys_due -= 1;
            let item = key_item(self.keys.advance());
            if let ValueRef::String(Text::Chunked(chunks)) = item.value {
                self.chunks = chunks.changed_since(&Chunks::default()).into_iter();
            }
            self.elements = 0..match item.value {
                ValueRef::String(_) => 0,
                ValueRef::Collection(collection) => collection.len(),
            };
            return Some(Item::Key(item));
        }
        let from = u16::try_from(self.next_slot).ok()?;
        let (slot, state) = self.slots.touched_from(from).next()?;
        self.next_slot = u32::from(slot.get()) + 1;
        let mut item = slot_item(slot, state);
        if self.planted.has(bugs::SESSIONS_NOT_IN_SNAPSHOT) {
            item.sessions = 0;
            item.hash = item.hash.wrapping_sub(state.rows_hash);
        }
        (self.sessions_due, self.keys_due) = (item.sessions, item.keys);
        Some(Item::Slot(item))
    }
}

pub(super) fn slot_item(slot: Slot, state: &SlotState) -> SlotItem {
    let SlotState {
        version,
        last_removal,
        keys,
        rows,
        bytes: _,
        saved_bytes: _,
        row_bytes: _,
        keys_hash,
        rows_hash,
    } = *state;
    SlotItem {
        slot,
        version,
        last_removal,
        sessions: rows,
        keys,
        hash: keys_hash.wrapping_add(rows_hash),
    }
}

pub(super) fn key_item(entry: &Entry) -> KeyItem<'_> {
    let (key, value, expiry, version) = entry.parts();
    KeyItem {
        key,
        value,
        expiry,
        version,
    }
}

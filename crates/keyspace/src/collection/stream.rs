//! Streams: entries in id order, and the state of their consumer groups.
//!
//! A whole stream is one sequence of elements, so views, snapshots, moves and hashes need no special case.
//! The first byte of a key gives the kind of element:
//!
//! | element | key | value |
//! |---|---|---|
//! | entry | 0, id | fields with their values, encoded like keys with theirs |
//! | head | 1 | last id, largest deleted id, entries ever added, groups ever created |
//! | group | 2, name | number, last id delivered, entries read + 1 (0 if unknown) |
//! | consumer | 3, group, 0, name | number, time last seen, time last active + 1 (0 if never) |
//! | pending entry | 3, group, 1, id | consumer, delivery time, delivery count |
//! | consumer's name | 3, group, 2, consumer | name |
//! | pending entry of a consumer | 3, group, 2, consumer, id | - |
//! | released entry | 3, group, 3, number of the release | id, delivery count |
//! | [idle entry](idle) | 3, group, 4, when it was delivered, release, id | - |
//!
//! A released entry (XNACK) is pending with a consumer that does not exist, and has the number of its release
//! in place of a time. The kinds from 4 on are those of the stream's [`Extension`].
//!
//! So an entry's index in the tree is its index in the stream, and every count is the difference of two
//! indexes. No count is kept twice, and two splices delete a group with a million pending entries. A stream
//! has a head from its creation on, and can exist without entries.
//!
//! Each number has a length prefix, and an id is two numbers. The encoding is canonical and preserves order,
//! and a present-day id takes eight bytes.
//!
//! Auto-generated ids (`*`) and all consumer timestamps come from the logged clock.

mod assembly;
mod edit;
mod extension;
mod idle;
pub(super) mod packing;

use std::collections::BTreeSet;
use std::ops::Range;

use super::encoding::{Record, are_plain, encoded_len};
use super::{CollectionRef, Element, Kind, Rank, Row, Word};
use crate::position::end_of_prefix;

pub use assembly::Assembly;
pub use edit::StreamEdit;
pub use extension::{Extension, Request, Retention};

const ENTRY: u8 = 0;
const HEAD: u8 = 1;
const GROUP: u8 = 2;
const OF_GROUP: u8 = 3;

/// The limit on group and consumer numbers. No real stream reaches it, and an imported stream beyond it could
/// overflow its counters.
const COUNTED_MAX: u64 = 1 << 62;

/// The tags that say what a consumer group's element stores. In its key they follow the group's number.
const CONSUMER: u8 = 0;
const PENDING: u8 = 1;
const HELD: u8 = 2;
const RELEASED: u8 = 3;
const IDLE: u8 = 4;

/// The consumer number of an entry released by XNACK. Real consumer numbers stay far below it.
const NOBODY: u64 = u64::MAX;

/// An entry's id: milliseconds, and a sequence number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Id {
    /// Milliseconds, by the logged clock unless the client chose them.
    pub ms: u64,
    /// Distinguishes the entries of one millisecond.
    pub sequence: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Head {
    /// The last generated id. Every new entry must have a larger one.
    pub last: Id,
    /// The largest id that was deleted explicitly; trimming does not count.
    pub deleted: Id,
    /// How many entries were ever added.
    pub added: u64,
    /// The number of groups ever created, which is also the newest group's number.
    groups: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    pub id: Id,
    element: Element<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Group {
    /// The number that replaces the group's name in the elements that refer to the group.
    pub number: u64,
    /// The id of the last entry that was delivered to the consumer group.
    pub last: Id,
    /// The number of entries ever added up to `last`, if known.
    pub read: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Consumer {
    /// The number that replaces the consumer's name in the elements that refer to the consumer.
    pub number: u64,
    /// The time of the consumer's last request, in milliseconds of the logged clock.
    pub seen_ms: u64,
    /// The time of the last delivery to the consumer.
    pub active_ms: Option<u64>,
}

/// An entry that was delivered to a consumer and not acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pending {
    /// The number that identifies the consumer to which the entry was delivered.
    pub consumer: u64,
    /// The time of the last delivery, in milliseconds of the logged clock; 0 if XNACK has released the entry.
    pub delivered_ms: u64,
    /// How many times the entry has been delivered to a consumer.
    pub times: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct StreamRef<'a> {
    row: Row<'a>,
}

impl Id {
    pub const MIN: Self = Self { ms: 0, sequence: 0 };
    pub const MAX: Self = Self::of([u64::MAX; 2]);

    pub fn next(self) -> Option<Self> {
        match self.sequence.checked_add(1) {
            Some(sequence) => Some(Self { sequence, ..self }),
            None => Some(Self::of([self.ms.checked_add(1)?, 0])),
        }
    }

    pub fn previous(self) -> Option<Self> {
        match self.sequence.checked_sub(1) {
            Some(sequence) => Some(Self { sequence, ..self }),
            None => Some(Self::of([self.ms.checked_sub(1)?, u64::MAX])),
        }
    }

    /// Returns the encoded key length of the entry with this id.
    fn key_len(self) -> usize {
        let zeros = self.ms.leading_zeros() / 8 + self.sequence.leading_zeros() / 8;
        1 + 2 * 9 - zeros as usize
    }

    const fn of([ms, sequence]: [u64; 2]) -> Self {
        Self { ms, sequence }
    }
}

impl Head {
    fn read(value: &[u8]) -> Option<Self> {
        let [ms, sequence, deleted_ms, deleted_sequence, added, groups] = numbers(value)?;
        Some(Self {
            last: Id { ms, sequence },
            deleted: Id::of([deleted_ms, deleted_sequence]),
            added,
            groups,
        })
    }

    fn value(self) -> Vec<u8> {
        let Self { last, deleted, .. } = self;
        let ids = [last.ms, last.sequence, deleted.ms, deleted.sequence];
        joined(
            joined(Vec::with_capacity(54), ids),
            [self.added, self.groups],
        )
    }
}

impl Group {
    fn read(value: &[u8]) -> Option<Self> {
        let [number, ms, sequence, read] = numbers(value)?;
        Some(Self {
            number,
            last: Id { ms, sequence },
            read: read.checked_sub(1),
        })
    }

    fn value(self) -> Vec<u8> {
        let Self { number, last, read } = self;
        let read = and_one_or_zero(read);
        joined(Vec::new(), [number, last.ms, last.sequence, read])
    }
}

impl Consumer {
    /// Decodes an element from [`StreamRef::consumer_indexes`] into the consumer's name and state.
    pub fn of(element: Element<'_>) -> (&[u8], Self) {
        let Record { key, value, .. } = record_of(element);
        let consumer = within_group(key).zip(Self::read(value));
        consumer.expect("the element of a consumer")
    }

    fn read(value: &[u8]) -> Option<Self> {
        let [number, seen_ms, active] = numbers(value)?;
        Some(Self {
            number,
            seen_ms,
            active_ms: active.checked_sub(1),
        })
    }

    fn value(self) -> Vec<u8> {
        let active = and_one_or_zero(self.active_ms);
        joined(Vec::new(), [self.number, self.seen_ms, active])
    }
}

impl Pending {
    /// Decodes an element from [`StreamRef::pending_indexes`] into the entry's id and delivery state.
    pub fn of(element: Element<'_>) -> (Id, Self) {
        let Record { key, value, .. } = record_of(element);
        let id = within_group(key).and_then(numbers).map(Id::of);
        (id.zip(Self::read(value))).expect("the element of a pending entry")
    }

    /// Decodes an element from [`StreamRef::released_indexes`] into the entry's id and delivery state.
    pub fn of_released(element: Element<'_>) -> (Id, Self) {
        let released = numbers(record_of(element).value);
        let [ms, sequence, times] = released.expect("the element of a released entry");
        let pending = Self {
            consumer: NOBODY,
            delivered_ms: 0,
            times,
        };
        (Id { ms, sequence }, pending)
    }

    /// Returns true if XNACK has taken the entry from its consumer.
    pub fn is_released(self) -> bool {
        self.consumer == NOBODY
    }

    /// Returns true if the entry has been idle for at least `idle_ms`. Always true after XNACK.
    pub fn is_idle_for(self, idle_ms: u64, now_ms: u64) -> bool {
        self.is_released() || now_ms.saturating_sub(self.delivered_ms) >= idle_ms
    }

    fn read(value: &[u8]) -> Option<Self> {
        let [consumer, delivered_ms, times] = numbers(value)?;
        Some(Self {
            consumer,
            delivered_ms: if consumer == NOBODY { 0 } else { delivered_ms },
            times,
        })
    }

    fn value(self) -> Vec<u8> {
        joined(Vec::new(), [self.consumer, self.delivered_ms, self.times])
    }
}

fn and_one_or_zero(number: Option<u64>) -> u64 {
    number.map_or(0, |number| number.saturating_add(1))
}

/// Appends numbers, each as a length byte and big-endian bytes.
fn put_numbers<const N: usize>(bytes: &mut Vec<u8>, numbers: [u64; N]) {
    bytes.reserve(9 * N);
    for number in numbers {
        let zeros = number.leading_zeros() as usize / 8;
        bytes.push(8 - zeros as u8);
        bytes.extend_from_slice(&number.to_be_bytes()[zeros..]);
    }
}

fn joined<const N: usize>(mut bytes: Vec<u8>, numbers: [u64; N]) -> Vec<u8> {
    put_numbers(&mut bytes, numbers);
    bytes
}

/// Decodes `N` leading numbers, and returns the rest too; `None` unless they are canonical.
fn first_numbers<const N: usize>(mut bytes: &[u8]) -> Option<([u64; N], &[u8])> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        let (len, rest) = bytes.split_first()?;
        let (digits, rest) = rest.split_at_checked(usize::from(*len))?;
        if digits.len() > 8 || digits.first() == Some(&0) {
            return None;
        }
        let digits = digits.iter().map(|digit| u64::from(*digit));
        *number = digits.fold(0, |number, digit| (number << 8) | digit);
        bytes = rest;
    }
    Some((numbers, bytes))
}

fn numbers<const N: usize>(bytes: &[u8]) -> Option<[u64; N]> {
    let (numbers, rest) = first_numbers(bytes)?;
    rest.is_empty().then_some(numbers)
}

/// Returns the key prefix of a group's elements with the tag `what`.
fn of_group(group: u64, what: u8) -> Vec<u8> {
    let mut key = joined(vec![OF_GROUP], [group]);
    key.push(what);
    key
}

/// Strips the prefix that [`of_group`] builds from a key.
fn within_group(key: &[u8]) -> Option<&[u8]> {
    first_numbers::<1>(key.get(1..)?)?.1.get(1..)
}

/// Returns the key prefix of a consumer's pending entries. The prefix itself is the key of its name.
fn of_consumer(group: u64, consumer: u64) -> Vec<u8> {
    joined(of_group(group, HELD), [consumer])
}

/// Returns the keys and values of the two elements that represent an entry released by XNACK.
fn released_elements(group: u64, release: u64, id: Id, times: u64) -> [(Vec<u8>, Vec<u8>); 2] {
    let pending = joined(Vec::new(), [NOBODY, release, times]);
    let released = joined(Vec::new(), [id.ms, id.sequence, times]);
    [
        (with_id(of_group(group, PENDING), id), pending),
        (joined(of_group(group, RELEASED), [release]), released),
    ]
}

fn with_id(key: Vec<u8>, id: Id) -> Vec<u8> {
    joined(key, [id.ms, id.sequence])
}

/// Returns the key and value of a metadata element, which is any element but a stream entry.
fn record_of(element: Element<'_>) -> Record<'_> {
    Record {
        key: element.name.text(),
        value: element.value.text(),
        expiry: None,
    }
}

/// Returns the index of the stream's metadata element with this key, or its insertion point.
fn index_of(row: Row<'_>, key: &[u8]) -> u64 {
    row.lower_bound(Rank::None, key)
}

/// Returns the indexes of all elements whose keys have `prefix`.
fn indexes_of(row: Row<'_>, prefix: Vec<u8>) -> Range<u64> {
    index_of(row, &prefix)..index_of(row, &end_of_prefix(prefix))
}

/// Returns the indexes of the keys made of `prefix` and an id in `from..=to`.
fn indexes_between(row: Row<'_>, prefix: &[u8], from: Id, to: Id) -> Range<u64> {
    let search = |id| match prefix {
        [ENTRY] => row.search(Rank::Id(id), &[]),
        _ => row.search(Rank::None, &with_id(prefix.to_vec(), id)),
    };
    let start = search(from).unwrap_or_else(|index| index);
    let end = search(to).map_or_else(|index| index, |index| index + 1);
    start..end.max(start)
}

/// Returns true if an untrusted element is valid in a stream.
pub(super) fn is_element(record: Record<'_>) -> bool {
    let Record { key, value, .. } = record;
    let ids = |bytes: &[u8]| numbers::<2>(bytes).is_some();
    match key.split_first() {
        Some((&ENTRY, id)) => ids(id) && !value.is_empty() && are_plain(value),
        Some((&HEAD, [])) => Head::read(value).is_some(),
        Some((&GROUP, _)) => Group::read(value).is_some(),
        Some((&OF_GROUP, rest)) => match first_numbers::<1>(rest) {
            Some((_, [CONSUMER, ..])) => Consumer::read(value).is_some(),
            Some((_, [PENDING, id @ ..])) => ids(id) && Pending::read(value).is_some(),
            Some((_, [HELD, rest @ ..])) => match first_numbers::<1>(rest) {
                Some((_, [])) => true,
                Some((_, id)) => ids(id) && value.is_empty(),
                None => false,
            },
            Some((_, [RELEASED, release @ ..])) => {
                numbers::<1>(release).is_some() && numbers::<3>(value).is_some()
            }
            Some((_, [IDLE, rank @ ..])) => {
                (rank.is_empty() || numbers::<4>(rank).is_some()) && value.is_empty()
            }
            _ => false,
        },
        _ => extension::is_element(record),
    }
}

impl<'a> Entry<'a> {
    /// Interprets an element as a stream entry. Returns `None` for a metadata element.
    pub fn read(element: Element<'a>) -> Option<Self> {
        match element.rank {
            Rank::Id(id) => Some(Self { id, element }),
            _ => None,
        }
    }

    pub fn fields(self) -> impl Iterator<Item = (Word<'a>, Word<'a>)> + Clone {
        packing::fields_of(&self.element)
    }

    pub fn bytes(self) -> u64 {
        let len_of = |(name, value): (Word<'_>, Word<'_>)| {
            encoded_len(name.bytes().len(), value.bytes().len())
        };
        self.fields().map(len_of).sum()
    }
}

impl<'a> CollectionRef<'a> {
    /// Views the collection as a stream. Panics for another kind.
    pub fn as_stream(self) -> StreamRef<'a> {
        assert!(self.kind == Kind::Stream, "the caller knows the type");
        StreamRef { row: self.row() }
    }
}

impl<'a> StreamRef<'a> {
    /// The stream that stands in for an absent key.
    pub const EMPTY: StreamRef<'static> = StreamRef { row: Row::EMPTY };

    pub fn len(self) -> u64 {
        index_of(self.row, &[HEAD])
    }

    /// Returns the encoded size of all entries, groups and pending entries.
    pub fn bytes(self) -> u64 {
        self.row.bytes()
    }

    /// Returns true if the stream has no entries; it may still have groups.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Returns true if the stream exists, unlike [`Self::EMPTY`].
    pub fn has_head(self) -> bool {
        self.find(&[HEAD]).is_some()
    }

    pub fn head(self) -> Head {
        let head = self.find(&[HEAD]);
        head.and_then(|element| Head::read(element.value))
            .unwrap_or_default()
    }

    /// Returns the indexes of the entries with ids in `from..=to`.
    pub fn indexes(self, from: Id, to: Id) -> Range<u64> {
        indexes_between(self.row, &[ENTRY], from, to)
    }

    /// Returns the indexes of the entries after `id`.
    pub fn indexes_behind(self, id: Id) -> Range<u64> {
        match id.next() {
            Some(next) => self.indexes(next, Id::MAX),
            None => self.len()..self.len(),
        }
    }

    pub fn index(self, id: Id) -> Option<u64> {
        self.row.search(Rank::Id(id), &[]).ok()
    }

    pub fn entry(self, index: u64) -> Option<Entry<'a>> {
        self.row.get(index).and_then(Entry::read)
    }

    pub fn entries(self, indexes: Range<u64>) -> impl Iterator<Item = Entry<'a>> {
        let elements = self.row.range(indexes.start, indexes.end);
        elements.filter_map(Entry::read)
    }

    /// Returns the id of the first entry, or 0-0 if the stream is empty.
    pub fn first_id(self) -> Id {
        self.entry(0).map_or(Id::MIN, |entry| entry.id)
    }

    /// Returns the id of the last entry, or 0-0 if the stream is empty.
    pub fn last_id(self) -> Id {
        let last = self.len().checked_sub(1);
        last.and_then(|index| self.entry(index))
            .map_or(Id::MIN, |entry| entry.id)
    }

    pub fn groups_len(self) -> u64 {
        len_of(&indexes_of(self.row, vec![GROUP]))
    }

    pub fn groups(self) -> impl Iterator<Item = (&'a [u8], Group)> {
        self.elements(indexes_of(self.row, vec![GROUP]))
            .filter_map(|element| Some((&element.key[1..], Group::read(element.value)?)))
    }

    pub fn group(self, name: &[u8]) -> Option<Group> {
        let found = self.find(&[&[GROUP], name].concat())?;
        Group::read(found.value)
    }

    pub fn consumer_indexes(self, group: u64) -> Range<u64> {
        indexes_of(self.row, of_group(group, CONSUMER))
    }

    pub fn consumers_len(self, group: u64) -> u64 {
        len_of(&self.consumer_indexes(group))
    }

    pub fn consumers(self, group: u64) -> impl Iterator<Item = (&'a [u8], Consumer)> {
        let Range { start, end } = self.consumer_indexes(group);
        self.row.range(start, end).map(Consumer::of)
    }

    pub fn consumer(self, group: u64, name: &[u8]) -> Option<Consumer> {
        let key = [&of_group(group, CONSUMER)[..], name].concat();
        Consumer::read(self.find(&key)?.value)
    }

    pub fn consumer_name(self, group: u64, consumer: u64) -> &'a [u8] {
        let found = self.find(&of_consumer(group, consumer));
        found.map_or(&[], |element| element.value)
    }

    pub fn pending_indexes(self, group: u64) -> Range<u64> {
        indexes_of(self.row, of_group(group, PENDING))
    }

    pub fn pending_len(self, group: u64) -> u64 {
        len_of(&self.pending_indexes(group))
    }

    /// Returns the pending entries of a group between two ids, both included.
    pub fn pending(self, group: u64, from: Id, to: Id) -> impl Iterator<Item = (Id, Pending)> {
        let Range { start, end } = indexes_between(self.row, &of_group(group, PENDING), from, to);
        self.row.range(start, end).map(Pending::of)
    }

    pub fn last_pending(self, group: u64) -> Option<Id> {
        let prefix = of_group(group, PENDING);
        let Range { start, end } = indexes_of(self.row, prefix.clone());
        let last = record_of(self.row.get(end.checked_sub(1)?.max(start))?);
        Some(Id::of(numbers(last.key.strip_prefix(&prefix[..])?)?))
    }

    /// Returns the delivery state of an entry, if it is in the group's pending entries list.
    pub fn pending_at(self, group: u64, id: Id) -> Option<Pending> {
        let found = self.find(&with_id(of_group(group, PENDING), id))?;
        Pending::read(found.value)
    }

    /// Returns the number of a consumer's pending entries.
    pub fn held_len(self, group: u64, consumer: u64) -> u64 {
        // The first element is the consumer's name.
        len_of(&indexes_of(self.row, of_consumer(group, consumer))).saturating_sub(1)
    }

    /// Iterates over the ids of a consumer's pending entries in `from..=to`.
    pub fn held(self, group: u64, consumer: u64, from: Id, to: Id) -> impl Iterator<Item = Id> {
        let prefix = of_consumer(group, consumer);
        self.elements(indexes_between(self.row, &prefix, from, to))
            .filter_map(move |element| Some(Id::of(numbers(&element.key[prefix.len()..])?)))
    }

    pub fn released_indexes(self, group: u64) -> Range<u64> {
        indexes_of(self.row, of_group(group, RELEASED))
    }

    pub fn released_len(self, group: u64) -> u64 {
        len_of(&self.released_indexes(group))
    }

    /// Returns a group's entries that XNACK has released, in order of release, omitting the first `skipped`.
    pub fn released(self, group: u64, skipped: u64) -> impl Iterator<Item = (Id, Pending)> {
        let Range { start, end } = self.released_indexes(group);
        let start = start.saturating_add(skipped).min(end);
        self.row.range(start, end).map(Pending::of_released)
    }

    /// Returns the key that lists a pending entry: under its consumer, or among those that XNACK released.
    fn listing_of(self, group: u64, id: Id) -> Option<Vec<u8>> {
        let found = self.find(&with_id(of_group(group, PENDING), id))?;
        Some(match numbers(found.value)? {
            [NOBODY, release, _] => joined(of_group(group, RELEASED), [release]),
            [consumer, ..] => with_id(of_consumer(group, consumer), id),
        })
    }

    fn find(self, key: &[u8]) -> Option<Record<'a>> {
        self.row.find(Rank::None, key).map(record_of)
    }

    fn elements(self, indexes: Range<u64>) -> impl Iterator<Item = Record<'a>> {
        self.row.range(indexes.start, indexes.end).map(record_of)
    }

    pub(crate) fn check(self) {
        let head = self.head();
        assert!(self.is_sound(), "parts of a stream do not agree: {head:?}");
    }

    /// Returns true if the stream is consistent; only imported data can fail this. O(n log n).
    pub(crate) fn is_sound(self) -> bool {
        let head = self.head();
        let mut numbers: Vec<u64> = self.groups().map(|(_, group)| group.number).collect();
        numbers.sort_unstable();
        let are_in_order = head.groups <= COUNTED_MAX
            && numbers.is_sorted_by(|one, next| one < next)
            && numbers.last().is_none_or(|last| *last <= head.groups);
        if !self.has_head() || head.deleted > head.last || !are_in_order {
            return false;
        }
        let of_groups: Option<u64> = numbers
            .into_iter()
            .flat_map(|group| [self.count_of_group(group), self.count_of_idle_index(group)])
            .chain([self.count_of_extension()])
            .sum();
        let counted = of_groups.map(|counted| counted + self.len() + 1 + self.groups_len());
        self.last_id() <= head.last && counted == Some(self.row.len())
    }

    /// The number of elements for a group's consumers and pending entries; `None` if they are inconsistent.
    fn count_of_group(self, group: u64) -> Option<u64> {
        let prefix = of_group(group, HELD);
        let (mut names, mut held) = (Vec::new(), Vec::new());
        for element in self.elements(indexes_of(self.row, prefix.clone())) {
            let ([consumer], id) = first_numbers::<1>(element.key.get(prefix.len()..)?)?;
            match numbers(id) {
                Some(id) => held.push((consumer, Id::of(id))),
                None => names.push((element.value, consumer)),
            }
        }
        // A consumer's name precedes its pending entries.
        let known: BTreeSet<u64> = names.iter().map(|(_, consumer)| *consumer).collect();
        let are_known = held.iter().all(|(consumer, _)| known.contains(consumer));
        let are_few = known.last().is_none_or(|last| *last <= COUNTED_MAX);
        names.sort_unstable();
        let consumers = self.consumers(group).map(|(name, one)| (name, one.number));
        let pending = self.pending(group, Id::MIN, Id::MAX);
        let mut pending: Vec<(u64, Id)> = pending.map(|(id, one)| (one.consumer, id)).collect();
        pending.sort_unstable();
        let owned = pending.len().checked_sub(self.count_of_released(group)?)?;
        let (owned, unowned) = pending.split_at(owned);
        let do_agree = are_known
            && are_few
            && names.iter().copied().eq(consumers)
            && unowned.iter().all(|(consumer, _)| *consumer == NOBODY);
        (do_agree && held == owned).then(|| 2 * (names.len() + pending.len()) as u64)
    }

    /// Counts a group's entries that XNACK has released. Returns `None` if one of them is not also pending.
    fn count_of_released(self, group: u64) -> Option<usize> {
        let is_stored = |(key, value): &(Vec<u8>, Vec<u8>)| {
            self.find(key).is_some_and(|found| found.value == value)
        };
        let mut count = 0;
        for element in self.elements(self.released_indexes(group)) {
            let [release] = numbers(within_group(element.key)?)?;
            let [ms, sequence, times] = numbers(element.value)?;
            let elements = released_elements(group, release, Id { ms, sequence }, times);
            count += (release <= self.extension()?.releases && elements.iter().all(is_stored))
                .then_some(1)?;
        }
        Some(count)
    }
}

fn len_of(indexes: &Range<u64>) -> u64 {
    indexes.end - indexes.start
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_in_their_order_and_have_one_form() {
        let mut all = vec![0, 1, 255, 256, 65_535, 65_536, u64::MAX - 1, u64::MAX];
        all.extend((0..64).map(|bit| 1 << bit));
        all.sort_unstable();
        all.dedup();
        let forms: Vec<Vec<u8>> = all.iter().map(|one| joined(Vec::new(), [*one])).collect();
        assert!(forms.is_sorted_by(|one, next| one < next));
        for (number, form) in all.iter().zip(&forms) {
            assert_eq!(numbers(form), Some([*number]));
            assert_eq!(numbers::<1>(&[&form[..], &[0]].concat()), None, "a rest");
            assert_eq!(numbers::<1>(&form[..form.len() - 1]), None, "cut");
        }
        assert_eq!(numbers::<1>(&[1, 0]), None, "a leading zero");
        assert_eq!(numbers::<1>(&[9, 1, 1, 1, 1, 1, 1, 1, 1, 1]), None);
        let of_today = Id::of([1_700_000_000_000, 0]);
        assert_eq!(with_id(Vec::new(), of_today).len(), 8);
        assert_eq!(of_today.key_len(), 9);
    }

    #[test]
    fn ids_have_neighbours() {
        let end_of_first = Id::of([1, u64::MAX]);
        let second = Id::of([2, 0]);
        assert_eq!(end_of_first.next(), Some(second));
        assert_eq!(second.previous(), Some(end_of_first));
        assert_eq!(Id::MAX.next(), None);
        assert_eq!(Id::MIN.previous(), None);
    }

    #[test]
    fn what_begins_alike_is_found_by_two_keys() {
        assert_eq!(end_of_prefix(vec![1, 7]), [1, 8]);
        assert_eq!(end_of_prefix(vec![1, 255, 255]), [2]);
    }
}

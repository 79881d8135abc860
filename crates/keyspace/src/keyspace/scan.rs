//! Keys in the order of their positions, for commands that name none: SCAN, KEYS, RANDOMKEY.
//!
//! A walk shows every stored key, hidden and expired ones too: passing over them is work that the command
//! has to count and bound.

use kvorum_base::name::{database_of, key_of};
use kvorum_base::{Slot, SlotSet, UnixMillis};
use triomphe::Arc;

use crate::keyspace::Keyspace;
use crate::limits::EXPIRED_PASSED_MAX;
use crate::position::{HASH_BITS, Position};
use crate::storage::directory::{Bucket, Item, Walk};
use crate::storage::entry::Entry;
use crate::value::ValueRef;

/// A key as a walk meets it.
#[derive(Clone, Copy, Debug)]
pub struct StoredKey<'a>(pub(crate) &'a Item<Entry>);

/// The keys of one moment, bucket by bucket. Writes may go on meanwhile.
#[derive(Debug)]
pub struct KeyWalk(Walk<Entry>);

/// Some neighbouring keys. Replicas cut their buckets differently, so no reply may depend on the cuts.
#[derive(Debug)]
pub struct KeyBucket(Arc<Bucket<Entry>>);

impl<'a> StoredKey<'a> {
    /// Where it stands.
    #[inline]
    pub fn position(self) -> Position {
        self.0.position
    }

    /// Its name: database and key.
    #[inline]
    pub fn name(self) -> &'a [u8] {
        self.0.value.key()
    }

    /// What it holds.
    #[inline]
    pub fn value(self) -> ValueRef<'a> {
        self.0.value.value()
    }

    /// When it ends, if it does.
    pub fn deadline(self) -> Option<UnixMillis> {
        self.0.value.deadline()
    }

    /// The logical bytes of its name and its value.
    pub fn logical_bytes(self) -> u64 {
        self.0.value.weight().bytes
    }

    /// Whether this clock has passed its deadline, or those of all its fields.
    #[inline]
    pub fn is_expired_at(self, clock: UnixMillis) -> bool {
        self.0.value.is_expired_at(clock)
    }
}

impl KeyWalk {
    /// The next bucket, which the walk no longer holds.
    pub fn next_bucket(&mut self) -> Option<KeyBucket> {
        self.0.next_bucket().map(KeyBucket)
    }
}

impl KeyBucket {
    /// How many keys it has.
    #[inline]
    pub fn keys_len(&self) -> usize {
        self.0.len()
    }

    /// The indexes of the names that begin so, in rising order.
    pub fn with_prefix(&self, prefix: &[u8]) -> Vec<usize> {
        match prefix {
            [] => (0..self.0.len()).collect(),
            _ => self.0.places_with(prefix),
        }
    }

    /// Whether that has to look at all names.
    pub fn lacks_index(&self) -> bool {
        self.0.lacks_index()
    }

    /// The key at an index.
    ///
    /// # Panics
    /// If it has no such index.
    #[inline]
    pub fn key(&self, at: usize) -> StoredKey<'_> {
        StoredKey(self.0.item(at))
    }
}

impl Keyspace {
    /// How many keys a whole walk meets.
    pub fn stored_len(&self) -> u64 {
        self.keys.len()
    }

    /// The logical bytes of those keys and their values.
    pub fn stored_bytes(&self) -> u64 {
        self.key_bytes
    }

    /// The stored keys from a position on.
    pub fn keys_from(&self, from: Position) -> impl Iterator<Item = StoredKey<'_>> {
        self.keys.range(from).map(StoredKey)
    }

    /// The stored keys from one position to another, both included, whose names begin so.
    pub fn keys_with<'a>(
        &'a self,
        prefix: &[u8],
        (from, to): (Position, Position),
    ) -> impl Iterator<Item = StoredKey<'a>> {
        let buckets = std::iter::successors(Some(self.keys.bucket_at(from)), move |(_, next)| {
            Some(self.keys.bucket_at(next.filter(|next| *next <= to)?))
        });
        let found = buckets.flat_map(move |(bucket, _)| {
            if bucket.lacks_index() {
                self.want_index();
            }
            bucket
                .places_with(prefix)
                .into_iter()
                .map(|place| bucket.item(place))
        });
        found
            .filter(move |item| (from..=to).contains(&item.position))
            .map(StoredKey)
    }

    /// Has the index of keys completed in the background.
    pub fn want_index(&self) {
        self.unindexed
            .set(self.unindexed.get().or(Some(Position(0))));
    }

    /// A stretch from a position on with about so many keys, not beyond a slot: its last position, which is
    /// the last one of a cursor, and about how many keys it has. Only the counts of slots decide, so every
    /// replica says the same.
    pub fn stretch_of(&self, keys: u64, from: Position, last_slot: Slot) -> (Position, u64) {
        let mut counted = 0;
        let slots = self.slots.touched_from(from.slot().get());
        for (slot, state) in slots.take_while(|(slot, _)| *slot <= last_slot) {
            let (first, last) = Position::range_of(slot);
            let first = first.max(from).0;
            let there =
                ((u128::from(last.0 - first + 1) * u128::from(state.keys)) >> HASH_BITS) as u64;
            if counted + there > keys {
                let width = (u128::from(keys - counted) << HASH_BITS) / u128::from(state.keys);
                return (Position(first + width as u64).end_of_cursor(), keys);
            }
            counted += there;
        }
        (Position::range_of(last_slot).1, counted)
    }

    /// Begins a walk over the keys as they are now.
    pub fn walk(&self) -> KeyWalk {
        KeyWalk(self.keys.walk())
    }

    /// Some key that a database has in these slots, by this chance: each slot as likely as it has keys, and
    /// within it the first from some position on. Positions are hashes, so no key is passed over for ever.
    /// O(slots), and where other databases are larger in the number of their keys in one slot.
    pub fn some_key(&self, database: u8, slots: &SlotSet, chance: u64) -> Option<&[u8]> {
        let held: Vec<(Slot, u64)> = self.held_of(database, slots).collect();
        let total: u64 = held.iter().map(|(_, keys)| keys).sum();
        let mut place = chance.checked_rem(total)?;
        let drawn = held.iter().position(|(_, keys)| {
            let is_here = place < *keys;
            place = place.wrapping_sub(if is_here { 0 } else { *keys });
            is_here
        })?;
        let (first, last) = Position::range_of(held[drawn].0);
        let from =
            Position(first.0 | chance.wrapping_mul(0x9e37_79b9_7f4a_7c15) & (first.0 ^ last.0));
        // To the end of the slot, around to its begin, and if all of it has ended to the slots behind and
        // before. Those that are not asked for are not looked at: they may have all other keys.
        let within = |from: Position, to: Position| {
            let items = self.keys.range(from);
            let items = items.take_while(move |item| item.position <= to);
            items.filter(move |item| database_of(item.value.key()) == database)
        };
        let others = held[drawn + 1..].iter().chain(&held[..drawn]);
        let others = others.flat_map(|(other, _)| {
            let (first, last) = Position::range_of(*other);
            within(first, last)
        });
        let found = (self.first_there(within(from, last)))
            .or_else(|| self.first_there(within(first, from)))
            .or_else(|| self.first_there(others));
        found.map(|item| key_of(item.value.key()))
    }

    /// The first of these that has not ended, if it is not far.
    fn first_there<'a>(
        &self,
        items: impl Iterator<Item = &'a Item<Entry>>,
    ) -> Option<&'a Item<Entry>> {
        let mut near = items.take(EXPIRED_PASSED_MAX);
        near.find(|item| !self.is_expired(&item.value))
    }
}

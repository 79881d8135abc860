//! Keys in the order of their positions: for SCAN, KEYS and RANDOMKEY, for eviction and for search indexes.
//!
//! An iteration yields every stored key, including hidden and expired ones. Skipping those is work that the
//! command has to count and bound.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::RangeInclusive;

use kvorum_base::name::{DATABASES, database_of, key_of, parts_of};
use kvorum_base::{Prng, Slot, SlotSet, UnixMillis};

use super::Table;
use crate::bugs;
use crate::hash::Weight;
use crate::indexing::{KeysAt, find_stored};
use crate::limits::{ELEMENT_UNITS, EXPIRED_PASSED_MAX};
use crate::position::{HASH_BITS, Position};
use crate::storage::{Entry, Item, KeyWalk, StoredKey};

/// A stored key, as a candidate for eviction.
#[derive(Clone, Copy, Debug)]
pub struct Resident<'a> {
    pub position: Position,
    entry: &'a Entry,
}

impl<'a> Resident<'a> {
    #[inline]
    fn of(item: &'a Item<Entry>) -> Self {
        let (position, entry) = (item.position, &item.value);
        Self { position, entry }
    }

    #[inline]
    pub fn name(self) -> &'a [u8] {
        self.entry.key()
    }

    #[inline]
    pub fn database(self) -> u8 {
        database_of(self.name())
    }

    #[inline]
    pub fn expiry(self) -> Option<UnixMillis> {
        self.entry.expiry()
    }

    pub fn version(self) -> u64 {
        self.entry.version()
    }

    pub(crate) fn weight(self) -> Weight {
        self.entry.weight_with(0)
    }
}

impl Table {
    /// Returns the number of stored keys, including expired ones and those in slots that are not served.
    pub fn stored_len(&self) -> u64 {
        self.keys.len()
    }

    pub fn stored_bytes(&self) -> u64 {
        self.counts.bytes()
    }

    pub fn keys_from(&self, from: Position) -> impl Iterator<Item = StoredKey<'_>> {
        self.keys.range(from).map(StoredKey)
    }

    /// Iterates over the keys from `from` on, skipping the slots that have no key of `database`.
    pub(crate) fn keys_in_slots_of(
        &self,
        database: u8,
        from: Position,
    ) -> impl Iterator<Item = StoredKey<'_>> {
        let slots = self.slots.touched_from(from.slot().get());
        let held = slots.filter(move |(slot, state)| {
            self.meter.add(ELEMENT_UNITS * u64::from(state.keys > 0));
            state.keys > 0 && self.counts.in_slot(database, *slot, state) > 0
        });
        let ranges = held.map(|(slot, _)| Position::range_of(slot));
        (ranges.flat_map(move |(first, last)| self.keys.between(first.max(from), last)))
            .map(StoredKey)
    }

    /// Returns the stored keys in a range of positions whose names have a prefix.
    pub fn keys_with<'a>(
        &'a self,
        prefix: &[u8],
        range: RangeInclusive<Position>,
    ) -> impl Iterator<Item = StoredKey<'a>> {
        let (from, to) = (*range.start(), *range.end());
        let buckets = std::iter::successors(Some(self.keys.bucket_at(from)), move |(_, next)| {
            Some(self.keys.bucket_at(next.filter(|next| *next <= to)?))
        });
        let found = buckets.flat_map(move |(bucket, _)| {
            if bucket.lacks_index() {
                self.want_index();
            }
            let indexes = bucket.indexes_with(prefix).into_iter();
            indexes.map(|index| bucket.item(index))
        });
        found
            .filter(move |item| range.contains(&item.position))
            .map(StoredKey)
    }

    /// Asks background work to build the index by key name for every bucket of keys that has none.
    pub fn want_index(&self) {
        let next = &self.unindexed;
        next.set(next.get().or(Some(Position(0))));
    }

    /// Estimates the position `keys` keys after `from`, capped at the end of `last_slot`. Returns it, rounded
    /// up to a SCAN cursor, and the keys covered. It uses only per-slot counts, so all replicas agree.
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

    pub fn walk(&self) -> KeyWalk {
        KeyWalk(self.keys.walk())
    }

    /// Returns a random key of `database` in `slots`. It draws a slot, weighted by key count, then takes the
    /// first key after a random position in it. O(slots), plus that slot's keys of other databases.
    pub fn some_key(
        &self,
        database: u8,
        slots: &SlotSet,
        chance: u64,
        clock: UnixMillis,
    ) -> Option<&[u8]> {
        let held = self.held_of(database, slots);
        let total: u64 = held.iter().map(|(_, keys)| keys).sum();
        let mut index = chance.checked_rem(total)?;
        let drawn = held.iter().position(|(_, keys)| {
            let is_here = index < *keys;
            index = index.wrapping_sub(if is_here { 0 } else { *keys });
            is_here
        })?;
        let (first, last) = Position::range_of(held[drawn].0);
        let from =
            Position(first.0 | chance.wrapping_mul(0x9e37_79b9_7f4a_7c15) & (first.0 ^ last.0));
        // Search from `from` to the end of its slot, then from that slot's start, then the other requested
        // slots. Never search the slots in between, which may hold nearly all keys.
        let within = |from: Position, to: Position| {
            let items = self.keys.between(from, to);
            items.filter(move |item| database_of(item.value.key()) == database)
        };
        let others = held[drawn + 1..].iter().chain(&held[..drawn]);
        let others = others.flat_map(|(other, _)| {
            let (first, last) = Position::range_of(*other);
            within(first, last)
        });
        let found = first_live(within(from, last), clock)
            .or_else(|| first_live(within(first, from), clock))
            .or_else(|| first_live(others, clock));
        found.map(|item| key_of(item.value.key()))
    }

    /// Returns up to `limit` live keys of database 0 in a slot, in the order of SCAN.
    #[must_use]
    pub fn keys_in_slot(&self, slot: Slot, limit: usize, clock: UnixMillis) -> Vec<&[u8]> {
        self.keys
            .in_slot(slot)
            .filter(|item| !item.value.is_expired_at(clock))
            .map(|item| parts_of(item.value.key()))
            .filter(|(database, _)| *database == 0)
            .map(|(_, key)| key)
            .take(limit)
            .collect()
    }

    /// Returns SCAN's cursor for a position. In a database sharded by key range it is the hash alone: with
    /// the slot in it, a key that a range split or join moves could be skipped or returned twice.
    #[inline]
    pub fn cursor_at(&self, database: u8, position: Position) -> u64 {
        let omits_slot = self.ranges.is_ordered(database);
        match omits_slot && !self.planted.has(bugs::CURSOR_HAS_SLOT) {
            true => position.0 & ((1 << HASH_BITS) - 1),
            false => position.cursor(),
        }
    }

    /// Iterates over the keys of `slots` in SCAN cursor order from `cursor` on, yielding each with its
    /// cursor. `database` must be sharded by key range. Keys of other databases are not filtered out.
    pub fn keys_by_cursor(
        &self,
        database: u8,
        slots: impl Iterator<Item = Slot>,
        cursor: u64,
    ) -> impl Iterator<Item = (u64, StoredKey<'_>)> {
        let (mut walks, mut next) = (Vec::new(), BinaryHeap::new());
        for slot in slots {
            let (first, last) = Position::range_of(slot);
            let mut from = (cursor >> HASH_BITS == 0).then_some(Position(first.0 | cursor));
            if self.planted.has(bugs::CURSOR_HAS_SLOT) {
                from = Some(first.max(Position::of_cursor(cursor)));
            }
            let Some(from) = from else { continue };
            let walk = self.keys.between(from, last).map(StoredKey);
            let mut walk = walk
                .map(move |stored| (self.cursor_at(database, stored.position()), stored))
                .peekable();
            next.extend(walk.peek().map(|(at, _)| Reverse((*at, walks.len()))));
            walks.push(walk);
        }
        self.meter.on_lookups(walks.len() as u64);
        std::iter::from_fn(move || {
            let Reverse((_, of)) = next.pop()?;
            let found = walks[of].next();
            next.extend(walks[of].peek().map(|(at, _)| Reverse((*at, of))));
            found
        })
    }

    /// Returns, for each database, its number of keys in this shard's own slots, and how many have a TTL.
    pub fn residents(&self) -> [(u64, u64); DATABASES as usize] {
        let all = self.counts.served(self.keys.len());
        std::array::from_fn(|database| (all[database], self.expiries.by_database()[database]))
    }

    /// Iterates over every stored key, owned by this shard or not. Starts at `from` and wraps around.
    pub fn residents_from(&self, from: Position) -> impl Iterator<Item = Resident<'_>> {
        let all = self.keys.range(Position(0));
        let before = all.take_while(move |item| item.position < from);
        self.keys.range(from).chain(before).map(Resident::of)
    }

    /// Returns a random sample of this shard's keys, one for every `spacing` keys. O(slots).
    pub fn sample_residents(&self, spacing: u64, prng: &mut Prng) -> Vec<Resident<'_>> {
        let (mut sample, mut passed) = (Vec::new(), prng.below(spacing));
        for (slot, state) in self.slots.with_keys(&self.served) {
            passed += state.keys;
            if passed < spacing {
                continue;
            }
            // Take consecutive keys from a random position. Keys are in hash order, so the sample is random.
            let (first, last) = Position::range_of(slot);
            let from = |at| self.keys.between(at, last);
            let around = from(Position(first.0 | prng.below(1 << HASH_BITS))).chain(from(first));
            let drawn = around.take((passed / spacing) as usize);
            sample.extend(drawn.map(Resident::of));
            passed %= spacing;
        }
        sample
    }

    /// Looks up a key, expired or not. Returns `None` if this shard does not own its slot.
    pub fn served_key(&self, name: &[u8]) -> Option<StoredKey<'_>> {
        let at = self.locator.locate(self.ranges.slot_of(name), name);
        find_stored(&self.keys, at).filter(|_| self.served.contains(at.slot()))
    }

    /// Returns a point-in-time handle for looking up the keys of one database. It copies no key.
    pub fn keys_at(&self, database: u8) -> KeysAt {
        KeysAt::new(&self.keys, &self.locator, &self.ranges, database)
    }
}

/// Returns the first unexpired key among the first [`EXPIRED_PASSED_MAX`] of `items`.
fn first_live<'a>(
    items: impl Iterator<Item = &'a Item<Entry>>,
    clock: UnixMillis,
) -> Option<&'a Item<Entry>> {
    let mut near = items.take(EXPIRED_PASSED_MAX);
    near.find(|item| !item.value.is_expired_at(clock))
}

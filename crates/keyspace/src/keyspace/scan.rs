//! Keys in the order of their positions, for commands that name none: SCAN, KEYS, RANDOMKEY.
//!
//! A walk shows every stored key, hidden and expired ones too: passing over them is work that the command
//! has to count and bound.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use kvorum_base::name::{database_of, key_of, parts_of};
use kvorum_base::{Slot, SlotSet};

use super::Keyspace;
use crate::bugs;
use crate::limits::EXPIRED_PASSED_MAX;
use crate::position::{HASH_BITS, Position};
use crate::storage::{Entry, Item, KeyWalk, StoredKey};

impl Keyspace {
    /// How many keys a whole walk meets.
    pub fn stored_len(&self) -> u64 {
        self.keys.len()
    }

    /// The logical bytes of all stored keys and their values.
    pub fn stored_bytes(&self) -> u64 {
        self.counts.bytes()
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
            let places = bucket.places_with(prefix).into_iter();
            places.map(|place| bucket.item(place))
        });
        found
            .filter(move |item| (from..=to).contains(&item.position))
            .map(StoredKey)
    }

    /// Has upkeep complete the index of keys.
    pub fn want_index(&self) {
        let next = &self.local.unindexed;
        next.set(next.get().or(Some(Position(0))));
    }

    /// The end of a stretch of about `keys` keys, up to `last_slot`, and its estimated number of keys. It
    /// ends with a cursor. Only the counts of slots decide, so all replicas agree.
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

    /// A random key of a database in these slots: a slot weighted by its keys, then the first key from a
    /// random position. O(slots), plus the keys of other databases in one slot.
    pub fn some_key(&self, database: u8, slots: &SlotSet, chance: u64) -> Option<&[u8]> {
        let held = self.held_of(database, slots);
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
            let items = self.keys.between(from, to);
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

    /// The first live key among the first few items.
    fn first_there<'a>(
        &self,
        items: impl Iterator<Item = &'a Item<Entry>>,
    ) -> Option<&'a Item<Entry>> {
        let mut near = items.take(EXPIRED_PASSED_MAX);
        near.find(|item| !self.is_expired(&item.value))
    }

    /// Up to `limit` live keys of database 0 in a slot, in the order of SCAN.
    #[must_use]
    pub fn keys_in_slot(&self, slot: Slot, limit: usize) -> Vec<&[u8]> {
        self.keys
            .in_slot(slot)
            .filter(|item| !self.is_expired(&item.value))
            .map(|item| parts_of(item.value.key()))
            .filter(|(database, _)| *database == 0)
            .map(|(_, key)| key)
            .take(limit)
            .collect()
    }

    /// What SCAN's cursor is for a key of this database. For an ordered one it is the hash alone: with the
    /// slot in it, a key that walks could get behind the cursor, or before it again.
    #[inline]
    pub fn cursor_at(&self, database: u8, position: Position) -> u64 {
        match self.is_ordered(database) && !self.planted.has(bugs::CURSOR_HAS_SLOT) {
            true => position.0 & ((1 << HASH_BITS) - 1),
            false => position.cursor(),
        }
    }

    /// The keys of these slots from a cursor of an ordered database on, in the order of their cursors, and
    /// with these. The keys of other databases are among them.
    pub fn keys_by_cursor(
        &self,
        database: u8,
        slots: impl Iterator<Item = Slot>,
        cursor: u64,
    ) -> impl Iterator<Item = (u64, StoredKey<'_>)> {
        let (mut walks, mut next) = (Vec::new(), BinaryHeap::new());
        for slot in slots {
            let (first, last) = Position::range_of(slot);
            let from = match self.planted.has(bugs::CURSOR_HAS_SLOT) {
                true => first.max(Position::of_cursor(cursor)),
                false if cursor >> HASH_BITS > 0 => continue,
                false => Position(first.0 | cursor),
            };
            let walk = self.keys.between(from, last).map(StoredKey);
            let mut walk = walk
                .map(move |stored| (self.cursor_at(database, stored.position()), stored))
                .peekable();
            next.extend(walk.peek().map(|(at, _)| Reverse((*at, walks.len()))));
            walks.push(walk);
        }
        self.meter.on_places(walks.len() as u64);
        std::iter::from_fn(move || {
            let Reverse((_, of)) = next.pop()?;
            let found = walks[of].next();
            next.extend(walks[of].peek().map(|(at, _)| Reverse((*at, of))));
            found
        })
    }
}

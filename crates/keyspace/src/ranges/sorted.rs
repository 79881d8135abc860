//! The keys of each range in order, and their bytes: derived.
//!
//! The index of a bucket orders only its 256 keys. A full range has some thousand buckets, and each read of a
//! few keys would have to bisect all of them. So a range has a tree of its keys, for a second copy of each.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, btree_set};
use std::ops::Bound;
use std::sync::Arc;

use kvorum_base::name::{database_of, name_of, parts_of};
use kvorum_base::{Bug, Slot};

use super::Bounds;
use crate::keyspace::Keyspace;
use crate::keyspace::scan::StoredKey;
use crate::position::{HASH_BITS, Located, Position};

type Keys = BTreeSet<Box<[u8]>>;

/// The keys of a tree that was dropped, to be freed in steps.
pub(crate) type Leftover = btree_set::IntoIter<Box<[u8]>>;

/// By slot. Cloning it costs one count for each range.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Sorted(BTreeMap<Slot, OfSlot>);

/// All keys that the database of a slot's range has in the slot.
#[derive(Clone, PartialEq, Eq, Debug)]
struct OfSlot {
    database: u8,
    keys: Arc<Keys>,
    bytes: u64,
}

impl OfSlot {
    fn into_leftover(self) -> Option<Leftover> {
        Some(Arc::into_inner(self.keys)?.into_iter())
    }
}

impl Sorted {
    #[inline]
    fn of<'a>(&mut self, at: Located<'a>) -> Option<(&mut OfSlot, &'a [u8])> {
        let sorted = self.0.get_mut(&at.slot())?;
        let (database, key) = parts_of(at.key);
        (sorted.database == database).then_some((sorted, key))
    }

    /// A key was put in.
    #[inline]
    pub(crate) fn added(&mut self, at: Located<'_>) {
        if let Some((sorted, key)) = self.of(at) {
            Arc::make_mut(&mut sorted.keys).insert(key.into());
        }
    }

    /// A key was taken out.
    #[inline]
    pub(crate) fn removed(&mut self, at: Located<'_>) {
        if let Some((sorted, key)) = self.of(at) {
            Arc::make_mut(&mut sorted.keys).remove(key);
        }
    }

    /// A key counts for other bytes.
    #[inline]
    pub(crate) fn weighed(&mut self, at: Located<'_>, before: u64, after: u64) {
        if let Some((sorted, _)) = self.of(at) {
            sorted.bytes = sorted.bytes - before + after;
        }
    }

    /// All keys of a slot are gone; gives what is to be freed.
    pub(crate) fn forget(&mut self, slot: Slot) -> Option<Leftover> {
        let sorted = self.0.get_mut(&slot)?;
        let keys = std::mem::take(&mut sorted.keys);
        sorted.bytes = 0;
        Some(Arc::into_inner(keys)?.into_iter())
    }

    /// What only this copy holds.
    pub(crate) fn into_leftovers(self) -> impl Iterator<Item = Leftover> {
        self.0.into_values().filter_map(OfSlot::into_leftover)
    }
}

impl Keyspace {
    fn sorted_anew(&self, slot: Slot, database: u8) -> OfSlot {
        let in_slot = self.keys_from(Position::first_of(slot));
        let in_slot = in_slot.take_while(|stored| stored.position().slot() == slot);
        let (mut keys, mut bytes) = (Keys::new(), 0);
        for stored in in_slot.filter(|stored| database_of(stored.name()) == database) {
            keys.insert(parts_of(stored.name()).1.into());
            bytes += stored.logical_bytes();
        }
        OfSlot {
            database,
            keys: Arc::new(keys),
            bytes,
        }
    }

    /// A slot has got a range of this database.
    pub(super) fn sort_slot(&mut self, slot: Slot, database: u8) {
        let sorted = self.sorted_anew(slot, database);
        self.sorted.0.insert(slot, sorted);
    }

    /// A slot has lost its range.
    pub(super) fn unsort_slot(&mut self, slot: Slot) {
        let leftover = self.sorted.0.remove(&slot).and_then(OfSlot::into_leftover);
        self.leftovers.extend(leftover);
    }

    /// How many keys the range of a slot has, expired ones too, and their logical bytes.
    #[must_use]
    pub fn size_of_range(&self, slot: Slot) -> (u64, u64) {
        let sorted = self.sorted.0.get(&slot);
        sorted.map_or((0, 0), |sorted| (sorted.keys.len() as u64, sorted.bytes))
    }

    /// The keys of a slot's range within these bounds, in order, expired ones too.
    ///
    /// # Panics
    /// If the slot has no range.
    pub fn keys_of_range<'a>(
        &'a self,
        slot: Slot,
        within: &Bounds,
    ) -> impl DoubleEndedIterator<Item = &'a [u8]> + use<'a> {
        let to = match within.to.is_empty() {
            true => Bound::Unbounded,
            false => Bound::Excluded(&within.to[..]),
        };
        let keys = &self.sorted.0[&slot].keys;
        let keys = keys.range::<[u8], _>((Bound::Included(&within.from[..]), to));
        keys.map(|key| &key[..])
    }

    /// A key of a slot's range, with its value.
    ///
    /// # Panics
    /// If [`Keyspace::keys_of_range`] does not show it.
    pub fn stored_in(&self, slot: Slot, key: &[u8]) -> StoredKey<'_> {
        let name = name_of(self.sorted.0[&slot].database, key);
        let position = self.locator.within(slot, &name);
        let there = self.keys_from(position);
        let mut there = there.take_while(|stored| stored.position() == position);
        let found = there.find(|stored| *stored.name() == *name);
        found.unwrap_or_else(|| panic!("slot {slot} lacks a key of its range"))
    }

    /// What SCAN's cursor is for a key of this database. For an ordered one it is the hash alone: with the
    /// slot in it, a key that walks could get behind the cursor, or before it again.
    #[inline]
    pub fn cursor_at(&self, database: u8, position: Position) -> u64 {
        match self.is_ordered(database) && !self.planted.has(Bug::CursorHasSlot) {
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
            let from = match self.planted.has(Bug::CursorHasSlot) {
                true => first.max(Position::of_cursor(cursor)),
                false if cursor >> HASH_BITS > 0 => continue,
                false => Position(first.0 | cursor),
            };
            let walk = self.keys_from(from);
            let walk = walk.take_while(move |stored| stored.position() <= last);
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

    pub(super) fn check_sorted(&self) {
        let ranges = self.ranges.by_slot.iter();
        let anew =
            ranges.map(|(slot, range)| (*slot, self.sorted_anew(*slot, range.bounds.database)));
        assert!(
            self.sorted.0 == anew.collect(),
            "the keys of ranges in order"
        );
    }
}

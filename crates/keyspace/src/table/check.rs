//! The table's part of the hash by which replicas compare their states, and the check of its invariants.

use kvorum_base::{Slot, SlotSet};

use super::Table;
use crate::expiry::ExpiryIndex;
use crate::hash::{self, Weight};
use crate::position::Position;
use crate::storage::{Due, KeyCounts, Slots};

impl Table {
    #[must_use]
    pub fn slot_hash(&self, slot: Slot) -> u64 {
        let state = self.slots.get(slot);
        state.keys_hash.wrapping_add(state.rows_hash)
    }

    /// Hashes the keys, stored replies, key ranges and counters of these slots. The result does not depend on
    /// the shard. The hash of a union of disjoint slot sets is the sum of their hashes. O(slots).
    #[must_use]
    pub fn slots_hash(&self, slots: &SlotSet) -> u64 {
        self.slots
            .touched_in(slots)
            .map(|(slot, state)| state.hash(slot))
            .fold(self.ranges.table().hash_of(slots), u64::wrapping_add)
    }

    /// Returns the hash of all slots and open sessions. O(slots).
    ///
    /// The pattern names every field, so that a new one cannot be left out of hash and snapshots by accident.
    pub(crate) fn hash(&self) -> u64 {
        let Self {
            slots,
            served,
            sessions,
            ranges,
            keys: _,  // In the sums of the slots.
            locks: _, // In the hash of the loans.
            locator: _,
            counts: _,
            expiries: _,
            indexing: _,
            garbage: _,
            meter: _,
            prefetched: _,
            unindexed: _,
            stamps: _,
            planted: _,
        } = self;
        let (_, open) = sessions.meta();
        let sessions = (open.iter()).map(|(end, count)| hash::numbers([2, end.get(), *count]));
        let served =
            (served.runs()).map(|(first, last)| hash::numbers([4, first.into(), last.into()]));
        let slots = slots.touched_from(0).map(|(slot, state)| state.hash(slot));
        let all = sessions.chain(served).chain(slots);
        all.fold(ranges.table().hash(), u64::wrapping_add)
    }

    /// Verifies the invariants, and recounts every cached total. O(n).
    pub(crate) fn check(&self) {
        self.keys.check();
        self.locks.check(|wants| self.can_lend(wants));

        self.ranges.check(&self.keys, &self.slots, &self.served);
        let mut again = Slots::new();
        let (mut expiries, mut counts) = (ExpiryIndex::default(), KeyCounts::default());
        for item in self.keys.range(Position(0)) {
            let (entry, name, slot) = (&item.value, item.value.key(), item.position.slot());
            let (weight, is_served) = (entry.weight(), self.served.contains(slot));
            assert_eq!(self.locator.within(slot, name), item.position);
            assert!(self.ranges.may_lie_in(slot, name), "a key in slot {slot}");
            if entry.collection().is_some() {
                let collection = entry.clone().take_collection();
                collection.check(&self.locator, is_served);
            }
            counts.added(name, slot, is_served);
            counts.resized(Weight::default(), weight);
            let state = again.get_mut(slot);
            state.keys += 1;
            state.weigh(Weight::default(), weight);
            let version = self.slot_version(slot);
            assert!(entry.version() <= version, "a key is newer than its slot");
            if is_served && !self.locks.names().contains_key(name) {
                expiries.change(item.position, name, Due::default(), entry.due());
            }
        }
        self.sessions.check(&self.served, &mut again);
        assert_eq!(counts, self.counts);
        assert_eq!(expiries, self.expiries);
        for slot in (0..kvorum_base::slot::SLOT_COUNT).map(Slot) {
            let kept = *self.slots.get(slot);
            assert!(kept.last_removal <= kept.version);
            let mut counted = *again.get(slot);
            (counted.version, counted.last_removal) = (kept.version, kept.last_removal);
            assert_eq!(counted, kept, "slot {slot}");
        }
    }
}

//! The hash by which replicas compare their states, and the check of all invariants.

use kvorum_base::Slot;

use super::Keyspace;
use crate::expiry::Deadlines;
use crate::fences;
use crate::hash::{self, Weight};
use crate::position::Position;
use crate::storage::{Due, KeyCounts, Slots};

impl Keyspace {
    /// The hash of one slot's keys and session rows.
    #[must_use]
    pub fn slot_hash(&self, slot: Slot) -> u64 {
        let state = self.slots.get(slot);
        state.keys_hash.wrapping_add(state.rows_hash)
    }

    /// The hash of the whole replicated state. O(slots).
    #[must_use]
    pub fn state_hash(&self) -> u64 {
        let (next_session, open) = self.sessions.meta();
        let head = hash::numbers([self.clock().get(), self.level.into(), next_session.get()]);
        let sessions = (open.iter()).map(|(end, count)| hash::numbers([2, end.get(), *count]));
        let served = (self.served.runs())
            .map(|(first, last)| hash::numbers([4, u64::from(first), u64::from(last)]));
        let slots = (self.slots.touched_from(0)).map(|(slot, state)| state.hash(slot));
        let parts = [
            fences::hash_of(&self.fences),
            self.catalog.hash(),
            self.loans.hash(),
            self.ranges.table().hash(),
        ];
        let pinned = self.pinned().map(|view| view.hash());
        let all = sessions.chain(served).chain(pinned).chain(slots);
        all.chain(parts).fold(head, u64::wrapping_add)
    }

    /// Verifies the invariants and recomputes every sum; O(n), for tests and the simulator.
    ///
    /// # Panics
    /// If one does not hold.
    pub fn check(&self) {
        self.keys.check();
        self.loans.locks.check(|wants| self.can_lend(wants));
        self.loans.borrows.check();
        self.ranges.check(&self.keys, &self.slots, &self.served);
        let mut again = Slots::new();
        let (mut deadlines, mut counts) = (Deadlines::default(), KeyCounts::default());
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
            if is_served && !self.loans.locks.names().contains_key(name) {
                deadlines.change(item.position, name, Due::default(), entry.due());
            }
        }
        self.sessions.check(&self.served, &mut again);
        assert_eq!(counts, self.counts);
        assert_eq!(deadlines, self.deadlines);
        for slot in (0..kvorum_base::slot::SLOT_COUNT).map(Slot) {
            let kept = *self.slots.get(slot);
            assert!(kept.last_removal <= kept.version);
            let mut counted = *again.get(slot);
            (counted.version, counted.last_removal) = (kept.version, kept.last_removal);
            assert_eq!(counted, kept, "slot {slot}");
        }
    }
}

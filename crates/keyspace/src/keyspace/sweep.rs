//! Counting and removing the keys of some slots: what DBSIZE and FLUSHALL are for all of them.

use kvorum_base::{Slot, SlotSet};

use crate::keyspace::Keyspace;
use crate::position::Position;

impl Keyspace {
    /// How many keys these slots hold, expired ones not counted. O(slots), and in the number of keys that
    /// are expired and not removed yet.
    #[must_use]
    pub fn len_in(&self, slots: &SlotSet) -> u64 {
        if self.holds_only(slots) {
            return self.len();
        }
        let held = self.slots.touched_from(0);
        let keys: u64 = held
            .filter(|(slot, _)| slots.contains(*slot))
            .map(|(_, state)| state.keys)
            .sum();
        let is_in = |at: Position| slots.contains(at.slot());
        keys - self.deadlines.passed_where(self.expiry_clock(), is_in)
    }

    /// Removes all keys of these slots. At once if no other slot holds any, else key by key.
    pub fn clear_in(&mut self, slots: &SlotSet) {
        if self.holds_only(slots) {
            return self.clear();
        }
        let held: Vec<Slot> = self
            .slots
            .touched_from(0)
            .filter(|(slot, state)| state.keys > 0 && slots.contains(*slot))
            .map(|(slot, _)| slot)
            .collect();
        for slot in held {
            self.clear_slot(slot, |_| true);
        }
    }

    /// Removes those keys of a slot that are meant.
    pub(crate) fn clear_slot(&mut self, slot: Slot, is_meant: impl Fn(&[u8]) -> bool) {
        self.trace_flush();
        let in_slot = self.keys.range(Position::first_of(slot));
        let keys: Vec<Vec<u8>> = in_slot
            .take_while(|item| item.position.slot() == slot)
            .map(|item| item.value.key())
            .filter(|name| is_meant(name))
            .map(<[u8]>::to_vec)
            .collect();
        self.meter.on_places(self.slots.get(slot).keys);
        for key in keys {
            self.remove(self.locate_in(slot, &key));
        }
    }

    /// Whether no other served slot than these holds a key.
    pub(crate) fn holds_only(&self, slots: &SlotSet) -> bool {
        let mut held = self.slots.touched_from(0);
        let is_other = |slot| self.served.contains(slot) && !slots.contains(slot);
        held.all(|(slot, state)| state.keys == 0 || !is_other(slot))
    }
}

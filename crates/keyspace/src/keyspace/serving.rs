//! Which slots are served.
//!
//! A slot is served or hidden. A hidden slot is arriving, or has left and is not freed yet. It is in
//! snapshots and in the hash, but scans, counts, flushes and expiry skip it. So a slot can be filled entry by
//! entry and then shown at once, and a sealed one keeps its hash. The node decides when a slot is shown.

use std::sync::Arc;

use kvorum_base::{Slot, SlotSet};

use super::Keyspace;
use crate::bugs;
use crate::expiry::Deadlines;

impl Keyspace {
    /// The slots that are served.
    #[must_use]
    #[inline]
    pub fn served(&self) -> &Arc<SlotSet> {
        &self.served
    }

    /// Shows a slot to commands, or hides it. O(rows and keys of the slot) at most.
    pub fn set_served(&mut self, slot: Slot, served: bool) {
        if self.served.contains(slot) == served {
            return;
        }
        let set = Arc::make_mut(&mut self.served);
        match served {
            true => set.insert(slot),
            false => set.remove(slot),
        };
        self.counts.serve(slot, self.slots.get(slot).keys, served);
        self.deadlines.set_served(&self.keys, slot, served);
        self.sessions.set_served(slot, served);
        self.ranges.set_served(slot, &self.served);
        if served || !self.planted.has(bugs::HIDDEN_SLOT_SEARCHED) {
            self.local.indexing.note_slot(slot);
        }
    }

    /// Forgets everything in a hidden slot. What its keys held is freed later, in bounded steps.
    ///
    /// # Panics
    /// If the slot is served.
    pub fn drop_slot(&mut self, slot: Slot) {
        assert!(!self.served.contains(slot), "slot {slot} is served");
        let state = *self.slots.get(slot);
        if state.keys > 0 {
            let keys = self.keys.take_slot(slot);
            self.garbage.add_keys(vec![keys], Deadlines::default());
            self.counts.forget(slot, &state, false);
        }
        self.sessions.drop_slot(slot, &state);
        self.ranges.remove(slot, &mut self.garbage);
        self.slots.reset(slot);
    }
}

//! Which slots are served.
//!
//! A slot is served or hidden. Commands see and change the keys of served slots; what is in a hidden
//! one (a copy on its way in, or one that was passed on and is not freed yet) is in snapshots and in
//! the hash, and nowhere else: not in a scan, not in a count, not in FLUSHALL, and no clock removes
//! anything from it. So a slot can be filled entry by entry and then shown at once, and one that was
//! sealed stays bit by bit what its hash said.
//!
//! Whether a slot *may* be shown is decided elsewhere.

use std::sync::Arc;

use kvorum_base::{Slot, SlotSet};

use crate::expiry::{Deadlines, Due};
use crate::keyspace::Keyspace;
use crate::position::Position;

impl Keyspace {
    /// The slots that are served.
    #[must_use]
    #[inline]
    pub fn served(&self) -> &Arc<SlotSet> {
        &self.served
    }

    /// Shows a slot to commands, or hides it. O(1) but for its session rows and for its keys if any of
    /// them has a deadline.
    pub fn set_served(&mut self, slot: Slot, served: bool) {
        if self.served.contains(slot) == served {
            return;
        }
        let set = Arc::make_mut(&mut self.served);
        let keys = self.slots.get(slot).keys;
        if served {
            set.insert(slot);
            self.hidden_keys -= keys;
        } else {
            set.remove(slot);
            self.hidden_keys += keys;
        }
        self.databases.serve(slot, served);
        self.index_ends(slot, served);
        if self.ranges.by_slot.contains_key(&slot) || self.moves_stray_slot(slot) {
            self.find_served_ranges();
        }
    }

    /// Puts what ends in a slot into the indexes, or takes it out.
    fn index_ends(&mut self, slot: Slot, served: bool) {
        let (first, last) = Position::range_of(slot);
        let within = |position: Position| position <= last;
        let keys = self
            .keys
            .range(first)
            .take_while(|item| within(item.position));
        // Each key is a wait for memory, and a move hides many slots at once.
        let may_have_deadlines = served || !self.deadlines.is_empty();
        let keys = keys.take_while(|_| may_have_deadlines);
        for item in keys.filter(|item| item.value.due() != Due::default()) {
            let (old, new) = match served {
                true => (Due::default(), item.value.due()),
                false => (item.value.due(), Due::default()),
            };
            self.deadlines
                .change(item.position, item.value.key(), old, new);
        }
        let rows = self
            .rows
            .range(first)
            .take_while(|item| within(item.position));
        for item in rows {
            let end = (item.value.end, item.position, item.value.session);
            if served {
                self.row_ends.insert(end);
            } else {
                self.row_ends.remove(&end);
            }
        }
    }

    /// Forgets everything in a hidden slot. What its keys held is freed later, in bounded steps.
    ///
    /// # Panics
    /// If the slot is served.
    pub fn drop_slot(&mut self, slot: Slot) {
        self.assert_hidden(slot);
        let state = *self.slots.get(slot);
        if state.keys > 0 {
            let keys = self.take_keys(slot);
            self.throw_away(vec![keys], Deadlines::default());
            self.databases.forget(slot, false);
            self.hidden_keys -= state.keys;
            self.key_bytes -= state.bytes;
        }
        self.row_bytes -= state.row_bytes;
        let (first, last) = Position::range_of(slot);
        drop(self.rows.take_range(first, last));
        self.drop_range(slot);
        self.slots.reset(slot);
    }

    fn assert_hidden(&self, slot: Slot) {
        assert!(!self.served.contains(slot), "slot {slot} is served");
    }
}

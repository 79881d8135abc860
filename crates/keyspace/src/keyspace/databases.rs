//! Commands on whole databases: flushing them, and making them [ordered](crate::ranges).

use std::sync::Arc;

use kvorum_base::name::DATABASES;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{GroupId, Slot, SlotSet};

use super::Keyspace;
use crate::bugs;
use crate::level::Rule;
use crate::limits::{KEYLESS_UNITS, LOOKUP_UNITS};
use crate::position::Position;
use crate::ranges::{Founding, NotOrdered};
use crate::storage::StoredKey;

impl<D> Keyspace<D> {
    /// Returns the number of unexpired keys in the slots that this shard owns.
    pub fn len(&self) -> u64 {
        self.table().live_len(self.expiry_clock())
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of live keys of a database in these slots. O(slots + expired keys).
    pub fn len_of(&self, database: u8, slots: &SlotSet) -> u64 {
        self.table().len_of(database, slots, self.expiry_clock())
    }

    /// Iterates over the stored keys from `from` on. It yields all keys of `database`, and may yield others.
    pub fn candidates(
        &self,
        database: u8,
        from: Position,
    ) -> Box<dyn Iterator<Item = StoredKey<'_>> + '_> {
        match self.skips_slots(database) {
            true => Box::new(self.table().keys_in_slots_of(database, from)),
            false => Box::new(self.table().keys_from(from)),
        }
    }

    /// Returns how many keys [`Self::candidates`] visits to list a whole database.
    pub fn candidates_len(&self, database: u8) -> u64 {
        let table = self.table();
        if !self.skips_slots(database) {
            return table.stored_len();
        }
        let held = table.held_of(database, &SlotSet::all());
        held.iter().map(|(slot, _)| table.slot_len(*slot)).sum()
    }

    fn skips_slots(&self, database: u8) -> bool {
        // With fewer keys than slots, visiting all keys is quicker than skipping slot by slot.
        let is_large = self.table().stored_len() > u64::from(SLOT_COUNT);
        is_large && !self.table().is_only(database) && self.follows(Rule::ListingSkipsSlots)
    }

    /// Removes all keys in this shard's own slots, in O(slots). Their memory is freed later.
    pub fn clear(&mut self) {
        // Free some garbage at each flush: one log entry may hold 100,000 flushes, whose keys would pile up.
        self.meter().add(KEYLESS_UNITS);
        self.table_mut().free_garbage();
        self.access.save_all();
        self.effects_mut().trace_flush();
        self.table_mut().clear();
    }

    /// Removes all keys in `slots`: in one operation if no other slot holds keys, else key by key.
    pub fn clear_in(&mut self, slots: &SlotSet) {
        if self.table().holds_only(slots) {
            return self.clear();
        }
        let held = self.table().slots().with_keys(slots);
        for slot in held.map(|(slot, _)| slot).collect::<Vec<_>>() {
            self.clear_slot(slot, None);
        }
    }

    /// Removes a database's keys in `slots`: in one operation if there are no other keys, else key by key.
    pub fn clear_database(&mut self, database: u8, slots: &SlotSet) {
        if self.table().is_only(database) {
            return self.clear_in(slots);
        }
        self.remove_database(database, slots);
    }

    /// Flushes one database, or all for `None`, in all shards. `question` is the query that locks the other
    /// shards. Does nothing if the running request must be run again, with those locks or on another thread.
    ///
    /// This must be all that the request does. Nothing can fail once the first key is removed, so the keys
    /// are not saved for undo, and a flush of any size needs no memory and meets no limit.
    pub fn flush_cluster(&mut self, database: Option<u8>, question: &[u8]) {
        self.need_all_here();
        if self.reaches_others() {
            self.query_others(database.unwrap_or(0), question);
        }
        if self.access.step.has_wants() {
            return;
        }
        let served = Arc::clone(self.served());
        let is_quick = self.table().removed_at_once(database, &served) == *served;
        if !is_quick && !self.has_time_for(self.table().stored_len() * LOOKUP_UNITS) {
            return;
        }
        self.flush_others(database);
        let undo = std::mem::take(&mut self.access.undo);
        self.flush_slots(database.map_or(u16::MAX, |one| 1 << one), &served);
        self.access.undo = undo;
        // Other shards flush after the reply. Tracking clients must drop those shards' keys before it.
        self.effects_mut().trace_flush();
    }

    /// Removes the keys in `slots` of the databases in the bit mask `databases`.
    pub(super) fn flush_slots(&mut self, databases: u16, slots: &SlotSet) {
        self.effects_mut().side_effects.removed_unnamed = true;
        if databases == u16::MAX {
            return self.clear_in(slots);
        }
        for database in (0..DATABASES).filter(|database| databases >> database & 1 == 1) {
            self.clear_database(database, slots);
        }
    }

    fn remove_database(&mut self, database: u8, slots: &SlotSet) {
        for (slot, _) in self.table().held_of(database, slots) {
            self.clear_slot(slot, Some(database));
        }
    }

    fn clear_slot(&mut self, slot: Slot, database: Option<u8>) {
        self.effects_mut().trace_flush();
        for key in self.table().names_in(slot, database) {
            let at = self.locator().locate(slot, &key);
            self.remove(at);
        }
    }

    /// Switches an empty database from hash slots to sorted key ranges. `question` is the query that asks the
    /// other shards whether the database is empty there. If their answers have not arrived yet, the result is
    /// meaningless, and the request will be rolled back.
    pub fn order_database(&mut self, database: u8, question: &[u8]) -> Result<(), NotOrdered> {
        if self.ranges().is_ordered(database) {
            return Ok(());
        }
        self.need_all_here();
        if self.reaches_others() {
            self.query_others(database, question);
        }
        if self.access.step.has_wants() {
            return Ok(());
        }
        let own = self.table().answer_for_order(database, self.expiry_clock());
        let (mut home, mut shards) = (GroupId::default(), Vec::new());
        for (id, loan, answer) in self.access.borrows.answers(question) {
            shards.push(((loan.lender, Some(id)), answer));
            home = id.home;
        }
        shards.push(((home, None), &own));
        shards.sort_unstable();
        let (shards, answers): (Vec<_>, Vec<_>) = shards.into_iter().unzip();
        let ignores_lenders = self.has_planted(bugs::ORDERS_WITH_KEYS);
        let is_heard = |at: usize| !(ignores_lenders && shards[at].1.is_some());
        let foundings = Founding::plan(database, &answers, is_heard)?;
        for ((_, loan), founding) in shards.into_iter().zip(foundings) {
            match loan {
                Some(id) => self.access.borrows.add_founding(id, founding),
                None => self.found_ranges(founding),
            }
        }
        Ok(())
    }

    /// Switches a database to key ranges in this shard. It first removes the keys, which have all expired.
    pub(super) fn found_ranges(&mut self, founding: Founding) {
        let served = Arc::clone(self.served());
        self.remove_database(founding.database(), &served);
        self.table_mut().found_ranges(founding);
        // Wake the clients blocked on this database's keys, so that they are rerouted to the new ranges.
        self.effects_mut().side_effects.removed_unnamed = true;
    }
}

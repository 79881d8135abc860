//! Commands on [ordered databases](crate::ranges), and the steps that move keys between ranges.

use std::sync::Arc;

use kvorum_base::cursor::put_varint;
use kvorum_base::name::name_of;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{GroupId, Slot, SlotSet};

use super::Keyspace;
use crate::bugs;
use crate::ranges::{
    Bounds, Founding, NotOrdered, Place, RANGES_EACH, Range, Ranges, Unchanged, is_among,
};
use crate::storage::StoredKey;

impl Keyspace {
    /// The ordered databases, as bits.
    #[inline]
    pub fn ordered(&self) -> u16 {
        self.ranges.ordered()
    }

    /// Whether a database is ordered.
    #[inline]
    pub fn is_ordered(&self, database: u8) -> bool {
        is_among(self.ranges.ordered(), database)
    }

    /// The slot of a key. A key in another shard's range gets some slot that is not served here.
    #[inline]
    pub fn slot_of(&self, name: &[u8]) -> Slot {
        self.ranges.slot_of(name)
    }

    /// Whether this shard serves a key.
    #[inline]
    pub fn serves(&self, name: &[u8]) -> bool {
        self.served.contains(self.slot_of(name))
    }

    /// The served range at a place, with its slot.
    #[inline]
    pub fn range_at(&self, place: Place<'_>) -> Option<(&Bounds, Slot)> {
        self.ranges.at(place)
    }

    /// The served ranges in order, with their slots.
    pub fn ranges(&self) -> impl Iterator<Item = (Slot, &Range)> {
        self.ranges.in_order()
    }

    /// The checksum of these slots in a sweep over one database or all; `None` if none of those is ordered.
    /// The checksums add up to zero if the sweep has covered every key once.
    pub fn seam(&self, database: Option<u8>, slots: &SlotSet) -> Option<u64> {
        self.ranges.seam(database, slots, &self.locator)
    }

    /// How many keys the range of a slot has, expired ones too, and their logical bytes.
    #[must_use]
    pub fn size_of_range(&self, slot: Slot) -> (u64, u64) {
        self.ranges.size(slot)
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
        self.ranges.keys(slot, within)
    }

    /// A key of a slot's range, with its value.
    ///
    /// # Panics
    /// If [`Keyspace::keys_of_range`] does not show it.
    pub fn stored_in(&self, slot: Slot, key: &[u8]) -> StoredKey<'_> {
        let name = name_of(self.ranges.database_in(slot), key);
        let position = self.locator.within(slot, &name);
        let mut there = self.keys.between(position, position).map(StoredKey);
        let found = there.find(|stored| *stored.name() == *name);
        found.unwrap_or_else(|| panic!("slot {slot} lacks a key of its range"))
    }

    /// A key that halves the keys of a slot's range, if it has two.
    #[must_use]
    pub fn middle_of_range(&self, slot: Slot) -> Option<&[u8]> {
        self.ranges.middle(slot)
    }

    /// Sets the served slots that are moving to another shard. Call it before each change of a boundary.
    pub fn set_leaving(&mut self, slots: SlotSet) {
        self.ranges.set_leaving(slots);
    }

    /// Begins a split at a key, with a step of up to `most` keys. Only in apply.
    pub fn split_range(
        &mut self,
        at: Place<'_>,
        is_fixed: bool,
        most: usize,
    ) -> Result<(), Unchanged> {
        let all_locked = self.loans.locks.covers_all_keys();
        let choose = |ranges: &Ranges, stray| match self.planted.has(bugs::RANGE_IN_FOREIGN_SLOT) {
            true => Some(stray),
            false => (ranges.free_slots(self.locator.draw(at.key), &self.served))
                .find(|slot| ranges.is_still(*slot, all_locked)),
        };
        if let Some(slots) = (self.ranges).split(at, is_fixed, all_locked, &self.keys, choose)? {
            self.step_down(slots, most);
        }
        Ok(())
    }

    /// Begins to join the ranges that meet at a key, with a step of up to `most` keys. Only in apply.
    pub fn join_ranges(&mut self, at: Place<'_>, most: usize) -> Result<(), Unchanged> {
        let slots = self.ranges.join(at, self.loans.locks.covers_all_keys())?;
        self.step_down(slots, most);
        Ok(())
    }

    /// Continues the split or join of a slot's range with up to `most` keys. Only in apply.
    pub fn walk_range(&mut self, lower: Slot, most: usize) {
        let all_locked = self.loans.locks.covers_all_keys();
        if lower.get() < SLOT_COUNT
            && self.served.contains(lower)
            && let Some(slots) = self.ranges.resume(lower, all_locked)
        {
            self.step_down(slots, most);
        }
    }

    fn step_down(&mut self, (lower, upper): (Slot, Slot), most: usize) {
        let (taken, boundary) = self.ranges.plan_step(lower, most);
        let version = self.slot_version(lower).max(self.slot_version(upper));
        self.slots.get_mut(upper).version = version + 1;
        self.ranges.carry_removals((lower, upper), self.planted);
        if !self.planted.has(bugs::WALK_LEAVES_REPLIES) {
            self.meter.on_places(self.slots.get(lower).rows);
            self.sessions
                .copy_replies(lower, upper, &mut self.slots, &self.served);
        }
        let database = self.ranges.database_in(lower);
        self.meter.on_places(4 * taken.len() as u64);
        for key in taken {
            let name = name_of(database, &key);
            let entry = self.take_entry(self.locator.locate(lower, &name));
            let entry = entry.expect("a key of its range");
            self.put_new(self.locator.locate(upper, &name), entry);
        }
        self.ranges
            .finish_step((lower, upper), boundary, &self.served, &mut self.garbage);
    }

    /// This shard's answer to a step that wants to order a database.
    #[must_use]
    pub fn answer_for_order(&self, database: u8) -> Vec<u8> {
        let free = self.ranges.free_slots(self.locator.draw(&[]), &self.served);
        let free = free.take(RANGES_EACH as usize).count();
        let versions = self.slots.touched_from(0).map(|(_, state)| state.version);
        let (keys, version) = (self.len_of(database, &self.served), versions.max());
        let mut out = Vec::new();
        for number in [keys, free as u64, version.unwrap_or(0)] {
            put_varint(&mut out, number);
        }
        out
    }

    /// Orders a database. Only in a step that may reach all shards; the other shards are asked `question`. A
    /// step that lacks their answers is taken back, whatever this gives.
    pub fn order_database(&mut self, database: u8, question: &[u8]) -> Result<(), NotOrdered> {
        if self.is_ordered(database) {
            return Ok(());
        }
        self.need_all_here();
        if self.reaches_others() {
            self.ask_others(database, question);
        }
        if self.has_wants() {
            return Ok(());
        }
        let own = self.answer_for_order(database);
        let (mut home, mut shards) = (GroupId::default(), Vec::new());
        for (id, loan, answer) in self.loans.borrows.answers(question) {
            shards.push(((loan.lender, Some(id)), answer));
            home = id.home;
        }
        shards.push(((home, None), &own));
        shards.sort_unstable();
        let (shards, answers): (Vec<_>, Vec<_>) = shards.into_iter().unzip();
        let is_heard =
            |at: usize| shards[at].1.is_none() || !self.planted.has(bugs::ORDERS_WITH_KEYS);
        let foundings = Founding::plan(database, &answers, is_heard)?;
        for ((_, loan), founding) in shards.into_iter().zip(foundings) {
            match loan {
                Some(id) => self.loans.borrows.add_founding(id, founding),
                None => self.found_ranges(founding),
            }
        }
        Ok(())
    }

    /// Applies this shard's part of ordering a database. Any keys that the database has here are expired.
    pub(crate) fn found_ranges(&mut self, founding: Founding) {
        let served = Arc::clone(&self.served);
        self.remove_database(founding.database(), &served);
        let (keys, slots) = (&self.keys, &mut self.slots);
        self.ranges
            .found(founding, &self.locator, keys, slots, &served);
        // Clients that wait for its keys are to go to their ranges.
        self.side_effects_mut().removed_unnamed = true;
    }
}

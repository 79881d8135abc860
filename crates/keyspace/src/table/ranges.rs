//! Reads [ordered databases](crate::ranges), and moves keys between their ranges.

use kvorum_base::cursor::put_varint;
use kvorum_base::name::name_of;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{Slot, SlotSet, UnixMillis};

use super::Table;
use crate::bugs;
use crate::indexing::find_stored;
use crate::ranges::{Founding, KeyPosition, RANGES_EACH, Ranges, SlotPair, Unchanged};
use crate::storage::StoredKey;

impl Table {
    /// Returns a checksum of the key ranges in `slots`, for one database or all; `None` without key ranges.
    /// The checksums in all shards' replies to a command sum to zero if they covered every key exactly once.
    pub fn seam(&self, database: Option<u8>, slots: &SlotSet) -> Option<u64> {
        self.ranges.seam(database, slots, &self.locator)
    }

    /// Returns a key of a slot's range, with its value.
    ///
    /// # Panics
    /// If the key is not among [`Ranges::keys`].
    pub fn stored_in(&self, slot: Slot, key: &[u8]) -> StoredKey<'_> {
        let name = name_of(self.ranges.database_in(slot), key);
        let found = find_stored(&self.keys, self.locator.locate(slot, &name));
        found.unwrap_or_else(|| panic!("slot {slot} lacks a key of its range"))
    }

    /// Sets which slots are migrating to another shard. Call it before each step of a range split or join.
    pub fn set_leaving(&mut self, slots: SlotSet) {
        self.ranges.set_leaving(slots);
    }

    /// Applies the start of a range split at `at`, and moves up to `most` keys to the new range's slot.
    pub fn split_range(
        &mut self,
        at: KeyPosition<'_>,
        is_fixed: bool,
        most: usize,
    ) -> Result<(), Unchanged> {
        let all_locked = self.locks.covers_all_keys();
        let choose = |ranges: &Ranges, stray| {
            let mut free = ranges.free_slots(self.locator.draw(at.key), &self.served);
            let slot = free.find(|slot| ranges.is_still(*slot, all_locked));
            if self.planted.has(bugs::RANGE_IN_FOREIGN_SLOT) {
                return Some(stray);
            }
            slot
        };
        if let Some(slots) = (self.ranges).split(at, is_fixed, all_locked, &self.keys, choose)? {
            self.step_down(slots, most);
        }
        Ok(())
    }

    /// Applies the start of a join of the two ranges that meet at `at`, and moves up to `most` keys.
    pub fn join_ranges(&mut self, at: KeyPosition<'_>, most: usize) -> Result<(), Unchanged> {
        let slots = self.ranges.join(at, self.locks.covers_all_keys())?;
        self.step_down(slots, most);
        Ok(())
    }

    /// Applies the next part of a range split or join: moves up to `most` keys out of the slot `lower`.
    pub fn walk_range(&mut self, lower: Slot, most: usize) {
        let all_locked = self.locks.covers_all_keys();
        if lower.get() < SLOT_COUNT
            && self.served.contains(lower)
            && let Some(slots) = self.ranges.resume(lower, all_locked)
        {
            self.step_down(slots, most);
        }
    }

    fn step_down(&mut self, slots: SlotPair, most: usize) {
        let SlotPair { lower, upper } = slots;
        let (taken, boundary) = self.ranges.plan_step(lower, most);
        let version = self.slot_version(lower).max(self.slot_version(upper));
        self.slots.get_mut(upper).version = version + 1;
        self.ranges.carry_removals(slots, self.planted);
        if !self.planted.has(bugs::WALK_LEAVES_REPLIES) {
            self.meter.on_lookups(self.slots.get(lower).rows);
            self.sessions
                .copy_replies(lower, upper, &mut self.slots, &self.served);
        }
        let database = self.ranges.database_in(lower);
        self.meter.on_lookups(4 * taken.len() as u64);
        for key in taken {
            let name = name_of(database, &key);
            let entry = self.take_entry(self.locator.locate(lower, &name));
            let entry = entry.expect("a key of its range");
            self.put_new(self.locator.locate(upper, &name), entry);
        }
        self.ranges
            .finish_step(slots, boundary, &self.served, &mut self.garbage);
    }

    /// Encodes this shard's report to the shard that is switching a database to key ranges: the number of
    /// keys in that database, the number of slots without a range, and the highest slot version.
    #[must_use]
    pub fn answer_for_order(&self, database: u8, clock: UnixMillis) -> Vec<u8> {
        let free = self.ranges.free_slots(self.locator.draw(&[]), &self.served);
        let free = free.take(RANGES_EACH as usize).count();
        let versions = self.slots.touched_from(0).map(|(_, state)| state.version);
        let (keys, version) = (self.len_of(database, &self.served, clock), versions.max());
        let mut out = Vec::new();
        for number in [keys, free as u64, version.unwrap_or(0)] {
            put_varint(&mut out, number);
        }
        out
    }

    /// Creates this shard's first key ranges for a database, which must have no keys here.
    pub(crate) fn found_ranges(&mut self, founding: Founding) {
        self.stamps.raise_floor(self.planted);
        let (keys, slots) = (&self.keys, &mut self.slots);
        (self.ranges).found(founding, &self.locator, keys, slots, &self.served);
    }
}

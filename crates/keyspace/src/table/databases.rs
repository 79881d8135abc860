//! Counts and flushes keys, by database and by slot.
//!
//! A database is a part of the names of its keys ([`kvorum_base::name`]), so the keys of all databases are
//! mixed. Flushing one among others takes work for each key, and [`Table::removed_at_once`] bounds that.

use kvorum_base::name::{DATABASES, database_of};
use kvorum_base::{Slot, SlotSet, UnixMillis};

use super::Table;
use crate::expiry::ExpiryIndex;
use crate::limits::REMOVED_AT_ONCE;
use crate::position::Position;
use crate::ranges::Ranges;
use crate::storage::{Directory, Entry, KeyCounts, Slots, Walk};

/// All keys before a flush, with the data that is derived from them.
#[derive(Debug)]
pub(crate) struct SavedKeys {
    keys: Directory<Entry>,
    slots: Slots,
    counts: KeyCounts,
    ranges: Ranges,
    expiries: ExpiryIndex,
}

impl Table {
    /// Returns the number of keys in this shard's own slots that have not expired by `clock`.
    pub(crate) fn live_len(&self, clock: UnixMillis) -> u64 {
        self.keys.len() - self.counts.hidden() - self.expired_len(clock)
    }

    /// Returns how many keys in this shard's own slots have expired but are not removed yet.
    pub fn expired_len(&self, clock: UnixMillis) -> u64 {
        self.expiries.passed_where(clock, |_| true)
    }

    /// Returns the number of keys with a TTL, including expired keys that are not removed yet.
    #[must_use]
    pub fn expiring_len(&self) -> u64 {
        self.expiries.by_database().iter().sum()
    }

    /// Returns the number of keys in a slot, including expired keys that are not removed yet.
    #[must_use]
    pub fn slot_len(&self, slot: Slot) -> u64 {
        self.slots.get(slot).keys
    }

    /// Returns the number of live keys in these slots. O(slots + expired keys).
    #[must_use]
    pub fn len_in(&self, slots: &SlotSet, clock: UnixMillis) -> u64 {
        if self.holds_only(slots) {
            return self.live_len(clock);
        }
        let held = self.slots.with_keys(slots);
        let keys: u64 = held.map(|(_, state)| state.keys).sum();
        let is_in = |at: Position| slots.contains(at.slot());
        keys - self.expiries.passed_where(clock, is_in)
    }

    pub(crate) fn len_of(&self, database: u8, slots: &SlotSet, clock: UnixMillis) -> u64 {
        if self.is_only(database) {
            return self.len_in(slots, clock);
        }
        if self.counts.has_only_database_0() {
            return 0;
        }
        let keys = if *slots == *self.served {
            self.counts.served(self.keys.len())[usize::from(database)]
        } else {
            let held = self.held_of(database, slots);
            held.iter().map(|(_, keys)| keys).sum()
        };
        let is_in = |at: Position| {
            let there = self.keys.between(at, at).next();
            slots.contains(at.slot())
                && there.is_some_and(|item| database_of(item.value.key()) == database)
        };
        keys - self.expiries.passed_where(clock, is_in)
    }

    /// Returns each non-empty database other than 0, with its key count in this shard, expired keys included.
    #[must_use]
    pub fn other_databases(&self) -> Vec<(u8, u64)> {
        let numbered = (0..DATABASES).zip(self.counts.served(self.keys.len()));
        numbered.skip(1).filter(|(_, keys)| *keys > 0).collect()
    }

    /// [`Self::len_of`] for database 0, and for each other database that has keys.
    #[must_use]
    pub fn len_by_database(&self, slots: &SlotSet, clock: UnixMillis) -> Vec<(u8, u64)> {
        (0..DATABASES)
            .filter(|database| *database == 0 || self.counts.has_keys(*database))
            .map(|database| (database, self.len_of(database, slots, clock)))
            .collect()
    }

    /// Returns the number of a database's keys, expired or not, in each of these slots that has any.
    pub(crate) fn held_of(&self, database: u8, slots: &SlotSet) -> Vec<(Slot, u64)> {
        let count = |(slot, state)| (slot, self.counts.in_slot(database, slot, state));
        let counted = self.slots.with_keys(slots).map(count);
        counted.filter(|(_, keys)| *keys > 0).collect()
    }

    /// Returns the leading part of `slots` that one log entry may flush. It has at least one slot with keys.
    #[must_use]
    pub fn removed_at_once(&self, database: Option<u8>, slots: &SlotSet) -> SlotSet {
        self.removed_within(database, slots, REMOVED_AT_ONCE)
    }

    /// Returns the longest prefix of `slots` that a flush can clear by examining at most `keys_max` keys. The
    /// prefix always includes the first slot that has keys, however many.
    #[must_use]
    pub fn removed_within(&self, database: Option<u8>, slots: &SlotSet, keys_max: u64) -> SlotSet {
        let is_all = database.is_none_or(|database| self.is_only(database));
        if is_all && self.holds_only(slots) {
            return slots.clone();
        }
        let (mut fitting, mut keys) = (slots.clone(), 0);
        for (slot, state) in self.slots.with_keys(slots) {
            if database.is_some_and(|database| self.counts.in_slot(database, slot, state) == 0) {
                continue;
            }
            // Stop at a slot boundary. The flush must examine all keys of a slot, whatever their database.
            if keys > 0 && keys + state.keys > keys_max {
                for behind in slots.iter().filter(|other| *other >= slot) {
                    fitting.remove(behind);
                }
                break;
            }
            keys += state.keys;
        }
        fitting
    }

    /// Returns true if `database` is 0 and all other databases are empty.
    pub(crate) fn is_only(&self, database: u8) -> bool {
        database == 0 && self.counts.has_only_database_0()
    }

    /// Returns true if `slots` includes every slot that this shard owns and has keys in.
    pub(crate) fn holds_only(&self, slots: &SlotSet) -> bool {
        *slots == *self.served
            || (self.slots.with_keys(&self.served)).all(|(slot, _)| slots.contains(slot))
    }

    /// Returns the names of a slot's keys in one database, or in all.
    pub(crate) fn names_in(&self, slot: Slot, database: Option<u8>) -> Vec<Vec<u8>> {
        self.meter.on_lookups(self.slots.get(slot).keys);
        (self.keys.in_slot(slot))
            .map(|item| item.value.key())
            .filter(|name| database.is_none_or(|database| database_of(name) == database))
            .map(<[u8]>::to_vec)
            .collect()
    }

    /// Removes all keys in this shard's own slots, in O(slots). Their memory is freed later.
    pub(crate) fn clear(&mut self) {
        self.indexing.note_all();
        self.stamps.raise_floor(self.planted);
        let held = self.slots.with_keys(&self.served);
        let held: Vec<Slot> = held.map(|(slot, _)| slot).collect();
        let keys: Vec<Walk<Entry>> = match self.counts.hidden() {
            0 if held.is_empty() => Vec::new(),
            0 => vec![self.keys.take()],
            _ => held.iter().map(|slot| self.keys.take_slot(*slot)).collect(),
        };
        let expiries = std::mem::take(&mut self.expiries);
        self.garbage.add_keys(keys, expiries);
        for slot in held {
            let state = self.slots.get_mut(slot);
            self.counts.forget(slot, state, true);
            state.version += 1;
            state.last_removal = state.version;
            (state.keys, state.keys_hash) = (0, 0);
            (state.bytes, state.saved_bytes) = (0, 0);
            self.ranges
                .clear_slot(slot, state.version, &mut self.garbage);
        }
    }

    /// Saves all keys, so that [`Self::clear`] can be undone; `None` if this shard's slots have none. Moves
    /// the expiry index into the result.
    pub(crate) fn save_all(&mut self) -> Option<SavedKeys> {
        (self.keys.len() > self.counts.hidden()).then(|| SavedKeys {
            keys: self.keys.share(),
            slots: self.slots.clone(),
            counts: self.counts.clone(),
            ranges: self.ranges.clone(),
            expiries: std::mem::take(&mut self.expiries),
        })
    }

    pub(crate) fn restore_all(&mut self, saved: SavedKeys) {
        self.keys.go_back_to(saved.keys);
        self.ranges.go_back_to(saved.ranges);
        (self.slots, self.counts, self.expiries) = (saved.slots, saved.counts, saved.expiries);
    }

    /// Frees the keys that a flush had saved for undo, in bounded steps, once the flush is final.
    pub(crate) fn discard_all(&mut self, saved: SavedKeys) {
        saved.ranges.into_garbage(&mut self.garbage);
        (self.garbage).add_keys(vec![saved.keys.into_walk()], saved.expiries);
    }
}

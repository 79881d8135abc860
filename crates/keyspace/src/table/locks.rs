//! Locks the keys that a shard lends, and stores them when they return.
//!
//! A locked key must not expire, so it is removed from the expiry index until it is unlocked.

use kvorum_base::SlotSet;

use super::Table;
use crate::bugs;
use crate::effects::Effects;
use crate::loans::{
    LentKey, LoanId, Lock, LockedAt, ParcelChunk, ParcelTools, Wants, trial_of_burst,
};
use crate::position::{Located, Name};
use crate::storage::directory::WARM_KEYS_MAX;
use crate::storage::{Due, Entry};

impl Table {
    /// Returns true if a request needs a key in `slots`, which this shard must own.
    pub fn wants_any_of(&self, wants: &Wants, slots: &SlotSet) -> bool {
        let slot_of = |name: &Name| {
            let slot = self.ranges.slot_of(name);
            if self.planted.has(bugs::LOCK_STAYS_BEHIND) {
                return kvorum_base::slot::slot_of(name);
            }
            slot
        };
        wants.is_all() || wants.keys.keys().any(|name| slots.contains(slot_of(name)))
    }

    pub fn locks_any_of(&self, slots: &SlotSet) -> bool {
        let mut locks = self.locks.all().values();
        locks.any(|lock| self.wants_any_of(&lock.wants, slots))
    }

    /// Returns true if this shard owns all the keys that another shard wants to borrow.
    pub fn can_lend(&self, wants: &Wants) -> bool {
        let is_served = |name: &Name| self.serves(name);
        wants.keys.keys().all(is_served) && !(wants.is_all() && self.served.is_empty())
    }

    /// Locks keys for another shard. Eviction treats them as just used, unless the lock is for a batch of
    /// pipelined commands.
    pub(crate) fn lock(&mut self, id: LoanId, mut lock: Lock, effects: &mut Effects) {
        let counts_uses = effects.lists_uses() && trial_of_burst(&lock.wants.trial).is_none();
        if counts_uses || self.expiries.next().is_some() {
            self.each_due(&lock.wants, |table, at, due| {
                lock.has_expiries |= due != Due::default();
                table.index_expiry(at, due, Due::default());
                if counts_uses {
                    effects.trace_use(at, &table.served);
                }
            });
        }
        self.meter.on_lookups(lock.wants.keys.len() as u64);
        self.locks.insert(id, lock);
    }

    pub(crate) fn restore_lock(&mut self, id: LoanId, stored: Lock) -> bool {
        self.locks.restore(id, stored)
    }

    /// Receives a chunk of another shard's changes to locked keys. The last one removes and returns the lock.
    pub(crate) fn unlock(
        &mut self,
        id: LoanId,
        since: LockedAt,
        chunk: &ParcelChunk,
    ) -> Option<Lock> {
        let as_lent = |name: &[u8]| {
            let at = self.locator.locate(self.ranges.slot_of(name), name);
            self.keys.get(at).cloned()
        };
        let (locator, meter) = (&self.locator, &self.meter);
        let lock = self.locks.take_back(id, since, |parcel| {
            let is_complete = parcel.receive(chunk, ParcelTools { locator, meter }, as_lent);
            is_complete || self.planted.has(bugs::RETURN_SHOWN_EARLY)
        })?;
        if lock.has_expiries {
            self.each_due(&lock.wants, |table, at, due| {
                table.index_expiry(at, Due::default(), due);
            });
        }
        Some(lock)
    }

    /// Stores a lent key that the borrowing shard has changed. It gets a new version, so that WATCH notices.
    pub(crate) fn put_returned(&mut self, name: &[u8], key: LentKey) {
        let (at, name_change) = (self.locate(name), self.stamps.name_change);
        let lent = self.take_entry(at);
        let lent_version = lent.as_ref().map(Entry::version);
        // A key with a deadline may have expired while it was lent.
        let has_existed = (lent.as_ref()).is_some_and(|entry| entry.due() == Due::default());
        self.garbage.add_entries(lent);
        let state = self.slots.get_mut(at.slot());
        state.version = key.version.max(state.version + 1);
        match key.entry {
            None => self.note_removal(at),
            Some(mut entry) => {
                let mut version = state.version;
                if self.planted.has(bugs::RETURN_KEEPS_VERSION) {
                    version = lent_version.unwrap_or(version);
                }
                entry.set_version(version);
                self.put_new(at, entry);
                if has_existed {
                    self.stamps.name_change = name_change;
                }
            }
        }
        if self.planted.has(bugs::RETURN_UNMARKED) {
            self.indexing.forget_key(name);
        }
    }

    /// Calls `each` for the keys of a lock, with their expiry times.
    fn each_due(&mut self, wants: &Wants, mut each: impl FnMut(&mut Self, Located<'_>, Due)) {
        let mut ahead = wants.keys.keys();
        for (number, name) in wants.keys.keys().enumerate() {
            if number % WARM_KEYS_MAX == 0 {
                self.warm(ahead.by_ref().take(WARM_KEYS_MAX), |name| [&name[..]]);
            }
            let at = self.locate(name);
            let due = self.find(at).map(Entry::due).unwrap_or_default();
            each(self, at, due);
        }
    }
}

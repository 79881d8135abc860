//! The five steps of a [loan](crate::loans), with their effects on keys, expiry times and the clock.

use bytes::Bytes;
use kvorum_base::{GroupId, Malformed, Reader, UnixMillis};

use super::Keyspace;
use super::trials::RunTrial;
use crate::bugs;
use crate::loans::{
    Borrowed, LoanId, Lock, LockedAt, Parcel, ParcelChunk, RemoteTrial, StoredLoan, Wants,
};
use crate::position::Name;
use crate::storage::Entry;

impl<D> Keyspace<D> {
    /// Estimates the CPU time to send, receive or apply the keys that one shard lends to another under `id`.
    pub fn loan_units(&self, id: LoanId) -> u64 {
        self.loans().units(id, self.table().stored_len())
    }

    /// Applies a log entry that locks keys for another shard's request, if all are served here and unlocked.
    pub fn lend(&mut self, id: LoanId, since: LockedAt, wants: Wants, run: RunTrial<D>) {
        if !self.table().locks().is_free(id, &wants) || !self.table().can_lend(&wants) {
            return;
        }
        let room = self.room_below_ceiling();
        let tried = match RemoteTrial::of(&wants) {
            Some(trial) => self.try_remote(&trial, run),
            None => (self.clock(), self.try_out(id, &wants.trial, run)),
        };
        if self.has_planted(bugs::STAMPED_AT_LEND) {
            for name in wants.keys.keys() {
                let position = self.locate(name).position();
                self.access.table.stamps.stamp(position);
            }
        }
        let lock = Lock::new(since, wants, room, tried);
        self.access.table.lock(id, lock, &mut self.access.effects);
    }

    /// Iterates over the keys whose values another shard requests in `wants`, with their sizes in bytes.
    pub fn values_wanted<'a>(&'a self, wants: &'a Wants) -> impl Iterator<Item = (&'a Name, u64)> {
        let keys = wants.keys.iter();
        let valued = keys.filter(|(name, needs_value)| **needs_value && self.serves(name));
        valued.filter_map(|(name, _)| Some((name, self.bytes_of(name)?)))
    }

    /// Encodes the locked keys for the shard that borrows them, with answers to its queries about all keys.
    pub fn pack_lent(&self, lock: &Lock, answer: impl Fn(&[u8]) -> Vec<u8>) -> Bytes {
        let find = |name: &[u8]| {
            let entry = self.entry(self.locate(name));
            let version = entry.map_or_else(|| self.version_of(name), Entry::version);
            (entry, version)
        };
        lock.pack(self.clock(), self.served(), self.locator(), answer, find)
    }

    /// Applies a log entry with a chunk of the keys that another shard lends to this one. After the last
    /// chunk commands may use the keys. Call it only in the Raft term in which the keys were requested.
    ///
    /// A shard without slots borrows nothing: it may be retired at any moment, and changes would be lost.
    pub fn borrow(&mut self, id: LoanId, lender: GroupId, since: LockedAt, chunk: &ParcelChunk) {
        let is_serving = !self.served().is_empty();
        let (tools, garbage) = self.access.table.parcel_tools();
        if is_serving
            && self.access.borrows.admit(id, lender, since)
            && let Some(clock) = self.access.borrows.receive(id, chunk, tools, garbage)
        {
            self.follow_clock(clock);
        }
    }

    fn follow_clock(&mut self, clock: UnixMillis) {
        if !self.has_planted(bugs::LOAN_WITHOUT_CLOCK) {
            self.advance_clock(clock);
        }
    }

    /// Applies a log entry after which commands can no longer use the keys borrowed from a shard under `id`.
    pub fn close_loan(&mut self, id: LoanId) {
        let garbage = self.access.table.garbage_mut();
        self.access.borrows.close(id, garbage);
    }

    /// Makes all keys borrowed from other shards unusable. Called at a new Raft term, since the new primary
    /// does not know the requests that borrowed them.
    pub fn close_loans(&mut self) {
        for id in self.loans().borrowed().keys().copied().collect::<Vec<_>>() {
            self.close_loan(id);
        }
    }

    /// Encodes the changes to the borrowed keys, to send to their owning shard. `None` encodes no changes.
    pub fn pack_returned(&self, loan: Option<&Borrowed>) -> Bytes {
        let nothing = Parcel::default();
        let parcel = loan.map_or(&nothing, |loan| &loan.parcel);
        parcel
            .pack(self.clock(), self.locator(), |key| key.as_lent.as_ref())
            .into()
    }

    /// Applies a log entry with a chunk of another shard's changes to the keys that it borrowed. The last
    /// chunk makes all changes visible, and unlocks the keys.
    pub fn take_back(
        &mut self,
        id: LoanId,
        since: LockedAt,
        chunk: &ParcelChunk,
        run: RunTrial<D>,
    ) {
        let Some(lock) = self.table_mut().unlock(id, since, chunk) else {
            return;
        };
        let (wants, tried_at, returning) = (lock.wants, lock.tried.0, lock.returning);
        let unstamped = (self.has_planted(bugs::STAMPED_AT_LEND))
            .then(|| std::mem::take(&mut self.access.table.stamps));
        self.follow_clock(returning.clock);
        let mut confirmation = returning.confirmation;
        if self.has_planted(bugs::UNCONFIRMED_TRIAL_RUN) {
            confirmation.get_or_insert_default();
        }
        if let Some(confirmation) = confirmation {
            match RemoteTrial::of(&wants) {
                Some(trial) => self.run_confirmed(&trial, tried_at, &confirmation, run),
                None => drop(self.run_trial(id, tried_at, &wants.trial, run)),
            }
            let names = wants.keys.into_keys();
            self.effects_mut().side_effects.touched.extend(names);
        }
        if let Some(slots) = returning.slots.filter(|_| returning.flushed != 0) {
            self.flush_slots(returning.flushed, &slots);
        }
        for (name, key) in returning.keys {
            self.table_mut().put_returned(&name, key);
            self.effects_mut().side_effects.touched.push(name);
        }
        for founding in returning.foundings {
            self.found_ranges(founding);
        }
        if let Some(stamps) = unstamped {
            self.access.table.stamps = stamps;
        }
    }

    /// Applies a log entry that drops borrowed keys, once the shard that owns them has applied their changes.
    pub fn forget_loan(&mut self, id: LoanId) {
        let garbage = self.access.table.garbage_mut();
        self.access.borrows.forget(id, garbage);
    }

    /// Loads a snapshot's next record of keys lent to or borrowed from another shard. Call it after all keys.
    pub(super) fn load_loan(&mut self, reader: &mut Reader<'_>) -> Result<(), Malformed> {
        let (tools, _) = self.access.table.parcel_tools();
        let fits = match StoredLoan::read(reader, tools)? {
            (id, StoredLoan::Lent(mut lock)) => {
                let wants = std::mem::take(&mut lock.wants);
                self.lend(id, lock.since, wants, |_, _| Vec::new());
                self.table_mut().restore_lock(id, lock)
            }
            (id, StoredLoan::Borrowed(loan)) => self.access.borrows.load(id, loan),
        };
        fits.then_some(()).ok_or(reader.malformed("loan"))
    }
}

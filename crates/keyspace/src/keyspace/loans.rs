//! The five steps of a [loan](crate::loans), with their effects on keys, deadlines and the clock.

use bytes::Bytes;
use kvorum_base::name::DATABASES;
use kvorum_base::{GroupId, Malformed, Reader, SlotSet, UnixMillis};

use super::Keyspace;
use crate::bugs;
use crate::keyspace::step::RunTrial;
use crate::limits::{LENT_KEY_UNITS, PLACE_UNITS, REMOTE_UNITS_PER_BYTE};
use crate::loans::{
    Borrowed, LentKey, LoanId, Loans, Lock, LockedAt, Parcel, ParcelPiece, RemoteTrial, StoredLoan,
    Wants,
};
use crate::position::{Located, Name};
use crate::storage::directory::WARM_KEYS_MAX;
use crate::storage::{Due, Entry};

impl Keyspace {
    /// The keys that this shard has lent and borrowed.
    #[inline]
    pub fn loans(&self) -> &Loans {
        &self.loans
    }

    /// About how much work a step of a loan may take here, or the packing of its parcel.
    #[must_use]
    pub fn loan_units(&self, id: LoanId) -> u64 {
        let lent = self.loans.locks().get(&id).map_or(0, |lock| {
            let wants = &lock.wants;
            let remote_bytes = u64::from(wants.has_remote_trial()) * wants.trial.len() as u64;
            wants.keys.len() as u64 * LENT_KEY_UNITS
                + remote_bytes * REMOTE_UNITS_PER_BYTE
                + wants.questions.len() as u64 * self.stored_len() * PLACE_UNITS
                + lock.returning.units()
        });
        let borrowed = self.loans.borrowed().get(&id);
        lent + borrowed.map_or(0, |loan| loan.parcel.units())
    }

    /// Whether a request needs a key of these served slots.
    pub fn wants_any_of(&self, wants: &Wants, slots: &SlotSet) -> bool {
        let slot_of = |name: &Name| match self.planted.has(bugs::LOCK_STAYS_BEHIND) {
            true => kvorum_base::slot::slot_of(name),
            false => self.slot_of(name),
        };
        wants.is_all() || wants.keys.keys().any(|name| slots.contains(slot_of(name)))
    }

    /// Whether a key of these slots is locked.
    pub fn locks_any_of(&self, slots: &SlotSet) -> bool {
        let mut locks = self.loans.locks().values();
        locks.any(|lock| self.wants_any_of(&lock.wants, slots))
    }

    /// Whether this shard serves all of these keys.
    pub fn can_lend(&self, wants: &Wants) -> bool {
        let is_served = |name: &Name| self.serves(name);
        wants.keys.keys().all(is_served) && !(wants.is_all() && self.served.is_empty())
    }

    /// Locks keys, if all are served and free. Only in apply.
    pub fn lend(&mut self, id: LoanId, since: LockedAt, wants: Wants, run: RunTrial) {
        if !self.loans.locks.is_free(id, &wants) || !self.can_lend(&wants) {
            return;
        }
        let ceiling = self.local.memory.ceiling();
        let room = ceiling.saturating_sub(self.logical_bytes());
        let tried = match RemoteTrial::of(&wants) {
            Some(trial) => self.try_remote(&trial, run),
            None => (self.clock(), self.try_out(id, &wants.trial, run)),
        };
        self.each_due(&wants, |keyspace, at, due| {
            keyspace.index_deadline(at, due, Due::default());
            keyspace.trace_use(at);
        });
        self.meter.on_places(wants.keys.len() as u64);
        let lock = Lock::new(since, wants, room, tried);
        self.loans.locks.insert(id, lock);
    }

    /// Calls `each` for the keys of a lock, with their deadlines.
    fn each_due(&mut self, wants: &Wants, each: impl Fn(&mut Self, Located<'_>, Due)) {
        let mut ahead = wants.keys.keys();
        for (number, name) in wants.keys.keys().enumerate() {
            if number % WARM_KEYS_MAX == 0 {
                self.warm(ahead.by_ref().take(WARM_KEYS_MAX), |name| [&name[..]]);
            }
            let at = self.locate(name);
            let due = self.entry(at).map(Entry::due).unwrap_or_default();
            each(self, at, due);
        }
    }

    /// The keys whose values would travel from here, with their logical bytes.
    pub fn values_wanted<'a>(&'a self, wants: &'a Wants) -> impl Iterator<Item = (&'a Name, u64)> {
        let keys = wants.keys.iter();
        let valued = keys.filter(|(name, needs_value)| **needs_value && self.serves(name));
        valued.filter_map(|(name, _)| Some((name, self.bytes_of(name)?)))
    }

    /// The parcel that brings the keys of a lock to their home, with the answers to its questions.
    pub fn pack_lent(&self, lock: &Lock, answer: impl Fn(&[u8]) -> Vec<u8>) -> Bytes {
        lock.pack(self.clock(), &self.served, &self.locator, answer, |name| {
            let entry = self.entry(self.locate(name));
            let version = entry.map_or_else(|| self.version_of(name), Entry::version);
            (entry, version)
        })
    }

    /// Takes in a piece of a lender's parcel; the last one opens the loan. Only in apply, in the loan's term.
    ///
    /// A shard without slots borrows nothing: it may be retired at any moment, and changes would be lost.
    pub fn borrow(&mut self, id: LoanId, lock: (GroupId, LockedAt), piece: &ParcelPiece) {
        let (borrows, tools) = (&mut self.loans.borrows, (&self.locator, &self.meter));
        if !self.served.is_empty()
            && let Some(clock) = borrows.receive(id, lock, piece, tools, &mut self.garbage)
        {
            self.follow_clock(clock);
        }
    }

    fn follow_clock(&mut self, clock: UnixMillis) {
        if !self.planted.has(bugs::LOAN_WITHOUT_CLOCK) {
            self.advance_clock(clock);
        }
    }

    /// Ends the use of borrowed keys. Only in apply.
    pub fn close_loan(&mut self, id: LoanId) {
        self.loans.borrows.close(id, &mut self.garbage);
    }

    /// A new term begins: its primary knows no loan, so all are closed. Only in apply.
    pub fn close_loans(&mut self) {
        for id in self.loans.borrowed().keys().copied().collect::<Vec<_>>() {
            self.close_loan(id);
        }
    }

    /// The parcel that returns the changes of a closed loan. Without a loan it changes nothing.
    pub fn pack_returned(&self, loan: Option<&Borrowed>) -> Bytes {
        let nothing = Parcel::default();
        let parcel = loan.map_or(&nothing, |loan| &loan.parcel);
        parcel
            .pack(self.clock(), &self.locator, |key| key.as_lent.as_ref())
            .into()
    }

    /// Takes in a piece of a home's parcel; the last one shows all changes and unlocks. Only in apply.
    pub fn take_back(&mut self, id: LoanId, since: LockedAt, piece: &ParcelPiece, run: RunTrial) {
        let as_lent = |name: &[u8]| {
            let at = self.locator.locate(self.ranges.slot_of(name), name);
            self.keys.get(at).cloned()
        };
        let returned = self.loans.locks.take_back(id, since, |parcel| {
            parcel.receive(piece, (&self.locator, &self.meter), as_lent)
                || self.planted.has(bugs::RETURN_SHOWN_EARLY)
        });
        let Some((wants, tried_at, returning)) = returned else {
            return;
        };
        self.each_due(&wants, |keyspace, at, due| {
            keyspace.index_deadline(at, Due::default(), due);
        });
        self.follow_clock(returning.clock);
        let planted = self.planted.has(bugs::UNCONFIRMED_TRIAL_RUN).then(Vec::new);
        if let Some(confirmation) = returning.confirmation.or(planted) {
            match RemoteTrial::of(&wants) {
                Some(trial) => self.run_confirmed(&trial, (tried_at, &confirmation), run),
                None => drop(self.run_trial((id, tried_at), &wants.trial, run)),
            }
            let names = wants.keys.keys().map(|name| name.to_vec());
            self.side_effects_mut().touched.extend(names);
        }
        if let Some(slots) = returning.slots.filter(|_| returning.flushed != 0) {
            self.flush_returned(returning.flushed, &slots);
        }
        for (name, key) in returning.keys {
            self.put_returned(&name, key);
            if self.planted.has(bugs::RETURN_UNMARKED) {
                self.local.indexing.forget_key(&name);
            }
        }
        for founding in returning.foundings {
            self.found_ranges(founding);
        }
    }

    fn flush_returned(&mut self, databases: u16, slots: &SlotSet) {
        self.side_effects_mut().removed_unnamed = true;
        if databases == u16::MAX {
            return self.clear_in(slots);
        }
        for database in (0..DATABASES).filter(|database| databases >> database & 1 == 1) {
            self.clear_database(database, slots);
        }
    }

    /// Stores a returned key with a version above all that it had, so that no watcher sees an old one.
    fn put_returned(&mut self, name: &[u8], key: LentKey) {
        let at = self.locate(name);
        let keeps_version = self.planted.has(bugs::RETURN_KEEPS_VERSION);
        let kept = keeps_version.then(|| self.entry(at).map(Entry::version));
        self.take_out(at);
        let state = self.slots.get_mut(at.slot());
        state.version = key.version.max(state.version + 1);
        match key.entry {
            None => self.note_removal(at),
            Some(mut entry) => {
                entry.set_version(kept.flatten().unwrap_or(state.version));
                self.put_new(at, entry);
            }
        }
        self.side_effects_mut().touched.push(name.to_vec());
    }

    /// The lender has taken a closed loan back. Only in apply.
    pub fn forget_loan(&mut self, id: LoanId) {
        self.loans.borrows.forget(id, &mut self.garbage);
    }

    /// Loads the next loan of a snapshot, after all keys.
    pub(crate) fn load_loan(&mut self, reader: &mut Reader<'_>) -> Result<(), Malformed> {
        let fits = match StoredLoan::read(reader, (&self.locator, &self.meter))? {
            (id, StoredLoan::Lent(mut lock)) => {
                let wants = std::mem::take(&mut lock.wants);
                self.lend(id, lock.since, wants, |_, _| Vec::new());
                self.loans.locks.restore(id, lock)
            }
            (id, StoredLoan::Borrowed(loan)) => self.loans.borrows.load(id, loan),
        };
        fits.then_some(()).ok_or(reader.malformed("loan"))
    }
}

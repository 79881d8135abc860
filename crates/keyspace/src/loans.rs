//! Keys that one shard lends to another, so that a command finds all of its keys in one place.
//!
//! At every moment one shard at most may use a key. Five steps, each a command in a log, pass it on and back:
//!
//! ```text
//! lender:  lend (locks) ─┐                                ┌─► take back (unlocks) ─┐
//! home:                  └─► borrow ─► commands ─► close ─┘                        └─► forget
//! ```
//!
//! Locked keys stand still: no command sees them and no clock removes them. Borrowed keys lie apart from the
//! home's own, since their slot may just be moving there; only a [`step`](crate::keyspace::step) reaches them.
//!
//! Steps come late and twice, and one that does not fit changes nothing. A lock is known by its loan *and* by
//! the entry that made it. Otherwise:
//!
//! 1. Loan 7 adds 1 to `k` and returns. A client sets `k` to 50.
//! 2. A late copy of the request for loan 7 locks `k` again.
//! 3. A late copy of its return writes the old sum over 50.

mod parcel;
mod remote;
mod stored;
mod trial;
mod wants;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::name::DATABASES;
use kvorum_base::{Bug, GroupId, Index, SlotSet, Term, UnixMillis};

use crate::expiry::Due;
use crate::keyspace::Keyspace;
use crate::keyspace::prefetch::WARM_KEYS_MAX;
use crate::keyspace::step::TakenBack;
use crate::limits::{
    BORROWED_BYTES_MAX, LENT_KEY_UNITS, LENT_UNASKED_BYTES_MAX, LOAN_BYTES_MAX, LOANS_AT_ONCE,
    PARCEL_UNASKED_BYTES_MAX, PLACE_UNITS, REMOTE_UNITS_PER_BYTE, overdraft_of,
};
use crate::position::Located;
use crate::storage::cow::own;
use crate::storage::entry::Entry;
pub use parcel::ParcelPiece;
pub(crate) use parcel::{LentKey, Parcel};
pub use remote::RemoteTrial;
pub(crate) use remote::{RESULTS, Results, TriedCommand};
pub use trial::RunTrial;
pub use wants::{ByName, Name, Wants, trial_of_burst};

/// Names a loan for ever: a primary counts the loans of its term.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LoanId {
    /// The shard that borrows.
    pub home: GroupId,
    /// The only term of the home in which commands may use the keys.
    pub term: Term,
    /// Its number in that term.
    pub number: u64,
}

/// The entry of the lender's log that made a lock.
pub type LockedAt = (Term, Index);

/// A loan at its lender.
#[derive(Debug)]
pub struct Lock {
    /// The entry that made it.
    pub since: LockedAt,
    /// The locked keys. With a question all keys of the shard are locked.
    pub wants: Wants,
    /// By how many bytes the keys may grow.
    room: u64,
    /// The clock of its trial, and the replies.
    tried: (UnixMillis, Vec<u8>),
    /// What has come back so far.
    returning: Parcel,
}

/// How far a loan is at its home.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// Some pieces have come.
    Arriving,
    /// Commands use the keys.
    Open,
    /// No command will use them again. The changes stay until the lender has them.
    Closed,
}

/// A loan at its home.
#[derive(Debug)]
pub struct Borrowed {
    /// The shard that owns the keys.
    pub lender: GroupId,
    /// The entry that locked them there.
    pub since: LockedAt,
    /// How far it is.
    pub phase: Phase,
    pub(crate) parcel: Parcel,
}

/// What a shard has lent and borrowed.
///
/// Invariants: a key is in one lock and in one open loan at most; a lock on all keys is the only lock; locked
/// keys are in served slots.
#[derive(Default, Debug)]
pub struct Loans {
    locks: BTreeMap<LoanId, Lock>,
    pub(crate) borrowed: BTreeMap<LoanId, Borrowed>,
    /// The keys of all locks: derived. Copied on write, since a stand-in shares them.
    pub(crate) locked: triomphe::Arc<ByName<LoanId>>,
    /// The keys of all open loans, each with its place in its parcel: derived.
    pub(crate) open: ByName<(LoanId, usize)>,
}

/// Gives back the room that a large loan has left.
pub fn shrink<T>(names: &mut ByName<T>) {
    const KEPT: usize = 4096;
    if names.capacity() > 8 * names.len().max(KEPT) {
        names.shrink_to(KEPT);
    }
}

impl Lock {
    /// The stream that brings the keys back, and how many of its bytes have come.
    pub fn received(&self) -> (Term, u64) {
        self.returning.received
    }
}

impl Borrowed {
    /// The stream that brings the keys, and how many of its bytes have come.
    pub fn received(&self) -> (Term, u64) {
        self.parcel.received
    }
}

impl Loans {
    /// Whether nothing is lent or borrowed.
    pub fn is_empty(&self) -> bool {
        self.locks.is_empty() && self.borrowed.is_empty()
    }

    /// What is lent.
    #[inline]
    pub fn locks(&self) -> &BTreeMap<LoanId, Lock> {
        &self.locks
    }

    /// What is borrowed.
    pub fn borrowed(&self) -> &BTreeMap<LoanId, Borrowed> {
        &self.borrowed
    }

    /// The loan that has locked a key.
    pub fn lock_on(&self, name: &[u8]) -> Option<LoanId> {
        match self.locks.first_key_value()? {
            (id, lock) if lock.wants.is_all() => Some(*id),
            _ => self.locked.get(name).copied(),
        }
    }

    /// The same loans for a stand-in: with whom they are, and which keys are locked, but no parcels.
    pub(crate) fn outline(&self) -> Self {
        let locks = self.locks.iter().map(|(id, lock)| {
            let wants = Wants {
                all_here: lock.wants.is_all(),
                ..Wants::default()
            };
            (
                *id,
                Lock {
                    wants,
                    tried: Default::default(),
                    returning: Parcel::default(),
                    ..*lock
                },
            )
        });
        let borrowed = self.borrowed.iter().map(|(id, loan)| {
            (
                *id,
                Borrowed {
                    parcel: Parcel::default(),
                    ..*loan
                },
            )
        });
        Self {
            locks: locks.collect(),
            borrowed: borrowed.collect(),
            locked: self.locked.clone(),
            open: ByName::default(),
        }
    }

    /// About how many bytes the borrowed keys have.
    pub fn borrowed_bytes(&self) -> u64 {
        self.borrowed
            .values()
            .map(|loan| loan.parcel.received.1 + loan.parcel.growth)
            .sum()
    }

    /// Whether a step may make the keys of its loans grow by so many bytes. A lender's room is for all of its
    /// loans together: the return cannot be refused.
    pub(crate) fn check_growth(
        &self,
        growths: &BTreeMap<LoanId, i64>,
        may_overdraw: bool,
    ) -> Result<(), TakenBack> {
        let more = |id: &LoanId| growths.get(id).map_or(0, |bytes| (*bytes).max(0) as u64);
        for id in growths.keys() {
            let Borrowed { lender, parcel, .. } = &self.borrowed[id];
            let growth = parcel.growth + more(id);
            if more(id) == 0 || growth <= parcel.room.min(LOAN_BYTES_MAX) / LOANS_AT_ONCE {
                continue;
            }
            if growth > LOAN_BYTES_MAX
                || self.borrowed_bytes() + growths.keys().map(more).sum::<u64>()
                    > BORROWED_BYTES_MAX
            {
                return Err(TakenBack::TooLarge);
            }
            let of_lender = self
                .borrowed
                .iter()
                .filter(|(_, loan)| loan.lender == *lender);
            let (before, added) = of_lender.fold((0, 0), |(before, added), (id, loan)| {
                (before + loan.parcel.growth, added + more(id))
            });
            let overdraft = if may_overdraw && before < parcel.room {
                overdraft_of(parcel.room)
            } else {
                0
            };
            if before + added > parcel.room.saturating_add(overdraft) {
                return Err(TakenBack::NoRoom);
            }
        }
        Ok(())
    }

    /// A borrowed key that commands may use.
    pub(crate) fn key(&self, name: &[u8]) -> Option<&LentKey> {
        let (id, place) = self.open.get(name)?;
        Some(&self.borrowed[id].parcel.keys[*place])
    }
}

impl Keyspace {
    /// What this shard has lent and borrowed.
    #[inline]
    pub fn loans(&self) -> &Loans {
        &self.loans
    }

    /// About how much work a step of a loan may take here, or the packing of its parcel.
    #[must_use]
    pub fn loan_units(&self, id: LoanId) -> u64 {
        let of_parcel = |parcel: &Parcel| {
            parcel.keys.len() as u64 * LENT_KEY_UNITS + parcel.received.1 + parcel.growth
        };
        let lent = self.loans.locks.get(&id).map_or(0, |lock| {
            self.lending_units(&lock.wants) + of_parcel(&lock.returning)
        });
        lent + self
            .loans
            .borrowed
            .get(&id)
            .map_or(0, |loan| of_parcel(&loan.parcel))
    }

    /// The same for the keys and questions of a lock.
    #[must_use]
    pub fn lending_units(&self, wants: &Wants) -> u64 {
        wants.keys.len() as u64 * LENT_KEY_UNITS
            + u64::from(wants.has_remote_trial()) * wants.trial.len() as u64 * REMOTE_UNITS_PER_BYTE
            + wants.questions.len() as u64 * self.stored_len() * PLACE_UNITS
    }

    /// Whether a request needs a key of these served slots.
    pub fn wants_any_of(&self, wants: &Wants, slots: &SlotSet) -> bool {
        let slot_of = |name: &Name| match self.planted.has(Bug::LockStaysBehind) {
            true => kvorum_base::slot::slot_of(name),
            false => self.slot_of(name),
        };
        wants.is_all() || wants.keys.keys().any(|name| slots.contains(slot_of(name)))
    }

    /// Whether a key of these slots is locked.
    pub fn locks_any_of(&self, slots: &SlotSet) -> bool {
        let mut locks = self.loans.locks.values();
        locks.any(|lock| self.wants_any_of(&lock.wants, slots))
    }

    /// Whether this shard serves all of these keys.
    pub fn can_lend(&self, wants: &Wants) -> bool {
        let is_served = |name: &Name| self.serves(name);
        wants.keys.keys().all(is_served) && !(wants.is_all() && self.served.is_empty())
    }

    /// Locks keys, if all are served and free. Only in apply.
    pub fn lend(&mut self, id: LoanId, since: LockedAt, wants: Wants, run: RunTrial) {
        let loans = &self.loans;
        let is_free = match wants.is_all() {
            true => loans.locks.is_empty(),
            false => wants.keys.keys().all(|name| loans.lock_on(name).is_none()),
        };
        if is_free && !loans.locks.contains_key(&id) && self.can_lend(&wants) {
            let room = self.memory.ceiling().saturating_sub(self.logical_bytes());
            let tried = match RemoteTrial::of(&wants) {
                Some(trial) => self.try_remote(&trial, run),
                None => (self.clock, self.try_out(id, &wants.trial, run)),
            };
            self.lock(
                id,
                Lock {
                    since,
                    wants,
                    room,
                    tried,
                    returning: Parcel::default(),
                },
            );
        }
    }

    fn lock(&mut self, id: LoanId, lock: Lock) {
        self.each_due(&lock.wants, |keyspace, name, at, due| {
            keyspace.index_deadline(at, due, Due::default());
            own(&mut keyspace.loans.locked).insert(Arc::clone(name), id);
            keyspace.trace_use(at);
        });
        self.meter.on_places(lock.wants.keys.len() as u64);
        self.loans.locks.insert(id, lock);
    }

    /// Calls `each` for the keys of a lock, with their deadlines.
    fn each_due(&mut self, wants: &Wants, each: impl Fn(&mut Self, &Name, Located<'_>, Due)) {
        let mut ahead = wants.keys.keys();
        for (number, name) in wants.keys.keys().enumerate() {
            if number % WARM_KEYS_MAX == 0 {
                self.warm(ahead.by_ref().take(WARM_KEYS_MAX), |name| [&name[..]]);
            }
            let at = self.locate(name);
            let due = self.entry(at).map(Entry::due).unwrap_or_default();
            each(self, name, at, due);
        }
    }

    /// The keys whose values would travel from here, with their logical bytes.
    pub fn values_wanted<'a>(&'a self, wants: &'a Wants) -> impl Iterator<Item = (&'a Name, u64)> {
        let valued = wants
            .keys
            .iter()
            .filter(|(name, needs_value)| **needs_value && self.serves(name));
        valued.filter_map(|(name, _)| Some((name, self.bytes_of(name)?)))
    }

    /// The parcel that brings the keys of a lock to their home, with the answers to its questions.
    pub fn pack_lent(&self, lock: &Lock, answer: impl Fn(&[u8]) -> Vec<u8>) -> Bytes {
        let mut out = Vec::new();
        parcel::put_head(&mut out, self.clock, (lock.room, 0), 0);
        if lock.wants.is_all() {
            parcel::put_slots(&mut out, &self.served);
        }
        if lock.wants.has_remote_trial() {
            parcel::put_answer(&mut out, RESULTS, &lock.tried.1);
        } else if !lock.tried.1.is_empty() {
            parcel::put_answer(&mut out, trial::REPLIES, &lock.tried.1);
        }
        for question in &lock.wants.questions {
            parcel::put_answer(&mut out, question, &answer(question));
        }
        if trial_of_burst(&lock.wants.trial).is_some() {
            return out.into();
        }
        for (name, needs_value) in &lock.wants.keys {
            let entry = self.entry(self.locate(name));
            let unasked = entry
                .filter(|_| !needs_value)
                .map(|entry| entry.weight().bytes);
            let is_hollow = unasked.is_some_and(|bytes| {
                bytes > LENT_UNASKED_BYTES_MAX || out.len() > PARCEL_UNASKED_BYTES_MAX
            });
            let hollow = |entry| parcel::hollow(entry, &self.locator);
            let key = LentKey {
                version: entry.map_or_else(|| self.version_of(name), Entry::version),
                entry: if is_hollow {
                    entry.map(hollow)
                } else {
                    entry.cloned()
                },
                is_hollow,
                ..LentKey::default()
            };
            parcel::put_key(&mut out, name, &key, None);
        }
        out.into()
    }

    /// Takes in a piece of a lender's parcel; the last one opens the loan. Only in apply, in the loan's term.
    ///
    /// A shard without slots borrows nothing: it may be retired at any moment, and changes would be lost.
    pub fn borrow(
        &mut self,
        id: LoanId,
        (lender, since): (GroupId, LockedAt),
        piece: &ParcelPiece,
    ) {
        if self.served.is_empty() {
            return;
        }
        let Loans { borrowed, open, .. } = &mut self.loans;
        let loan = borrowed.entry(id).or_insert_with(|| Borrowed {
            lender,
            since,
            phase: Phase::Arriving,
            parcel: Parcel::default(),
        });
        let is_awaited = loan.phase == Phase::Arriving && loan.since == since;
        if !is_awaited
            || !loan
                .parcel
                .receive(piece, (&self.locator, &self.meter), |_| None)
        {
            return;
        }
        // Only a lender that was recovered without its majority lends a key twice.
        if loan.parcel.keys.keys().any(|name| open.contains_key(name)) {
            return self.close_loan(id);
        }
        loan.phase = Phase::Open;
        open.extend(
            loan.parcel
                .keys
                .keys()
                .enumerate()
                .map(|(place, name)| (Arc::clone(name), (id, place))),
        );
        let clock = loan.parcel.clock;
        self.follow_clock(clock);
    }

    fn follow_clock(&mut self, clock: UnixMillis) {
        if !self.planted.has(Bug::LoanWithoutClock) {
            self.advance_clock(clock);
        }
    }

    /// Ends the use of borrowed keys. Only in apply.
    pub fn close_loan(&mut self, id: LoanId) {
        let Some(loan) = self.loans.borrowed.get_mut(&id) else {
            return;
        };
        if std::mem::replace(&mut loan.phase, Phase::Closed) == Phase::Open {
            for name in loan.parcel.keys.keys() {
                self.loans.open.swap_remove(name);
            }
            shrink(&mut self.loans.open);
        }
        let garbage = loan.parcel.keep_only_changes();
        self.discard(garbage);
    }

    /// A new term begins: its primary knows no loan, so all are closed. Only in apply.
    pub fn close_loans(&mut self) {
        for id in self.loans.borrowed.keys().copied().collect::<Vec<_>>() {
            self.close_loan(id);
        }
    }

    /// The parcel that brings the changes of a closed loan back; without a loan, the one that changes
    /// nothing.
    pub fn pack_returned(&self, loan: Option<&Borrowed>) -> Bytes {
        let nothing = Parcel::default();
        let parcel = loan.map_or(&nothing, |loan| &loan.parcel);
        parcel.pack(self.clock, |key| key.as_lent.as_ref()).into()
    }

    /// Takes in a piece of a home's parcel; the last one shows all changes and unlocks. Only in apply.
    pub fn take_back(&mut self, id: LoanId, since: LockedAt, piece: &ParcelPiece, run: RunTrial) {
        let lock = self.loans.locks.get_mut(&id);
        let Some(lock) = lock.filter(|lock| lock.since == since) else {
            return;
        };
        let mut returning = std::mem::take(&mut lock.returning);
        let as_lent = |name: &[u8]| {
            let position = self.locate(name).position;
            self.keys
                .find(position, |entry| entry.compare(name))
                .cloned()
        };
        if !returning.receive(piece, (&self.locator, &self.meter), as_lent)
            && !self.planted.has(Bug::ReturnShownEarly)
        {
            self.loans
                .locks
                .entry(id)
                .and_modify(|lock| lock.returning = returning);
            return;
        }
        let Some(Lock { wants, tried, .. }) = self.loans.locks.remove(&id) else {
            return;
        };
        self.each_due(&wants, |keyspace, name, at, due| {
            own(&mut keyspace.loans.locked).swap_remove(name);
            keyspace.index_deadline(at, Due::default(), due);
        });
        shrink(own(&mut self.loans.locked));
        self.follow_clock(returning.clock);
        let planted = self.planted.has(Bug::UnconfirmedTrialRun).then(Vec::new);
        if let Some(confirmation) = returning.confirmation.or(planted) {
            match RemoteTrial::of(&wants) {
                Some(trial) => self.run_confirmed(&trial, (tried.0, &confirmation), run),
                None => drop(self.run_trial((id, tried.0), &wants.trial, run)),
            }
            self.aftermath
                .touched
                .extend(wants.keys.keys().map(|name| name.to_vec()));
        }
        if let Some(slots) = returning.slots.filter(|_| returning.flushed != 0) {
            self.flush_returned(returning.flushed, &slots);
        }
        for (name, key) in returning.keys {
            self.put_returned(&name, key);
        }
        for founding in returning.foundings {
            self.found_ranges(founding);
        }
    }

    fn flush_returned(&mut self, databases: u16, slots: &SlotSet) {
        self.aftermath.removed_unnamed = true;
        if databases == u16::MAX {
            return self.clear_in(slots);
        }
        for database in (0..DATABASES).filter(|database| databases >> database & 1 == 1) {
            self.clear_database(database, slots);
        }
    }

    /// The key gets a version above all that it had, here or at its home: a watcher must see no old one
    /// again.
    fn put_returned(&mut self, name: &[u8], key: LentKey) {
        let at = self.locate(name);
        let kept = self
            .planted
            .has(Bug::ReturnKeepsVersion)
            .then(|| self.entry(at).map(Entry::version));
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
        self.aftermath.touched.push(name.to_vec());
    }

    /// The lender has taken a closed loan back. Only in apply.
    pub fn forget_loan(&mut self, id: LoanId) {
        let borrowed = &mut self.loans.borrowed;
        if borrowed
            .get(&id)
            .is_some_and(|loan| loan.phase == Phase::Closed)
            && let Some(loan) = borrowed.remove(&id)
        {
            let mut garbage = Vec::new();
            loan.parcel
                .keys
                .into_values()
                .for_each(|key| key.into_garbage(&mut garbage));
            self.discard(garbage);
        }
    }

    pub(crate) fn check_loans(&self) {
        let Loans {
            locks,
            borrowed,
            locked,
            open,
        } = &self.loans;
        for (id, lock) in locks {
            assert!(
                self.can_lend(&lock.wants),
                "{id:?} locks keys that are not served"
            );
            assert!(
                !lock.wants.is_all() || locks.len() == 1,
                "{id:?} is not alone"
            );
            assert!(lock.wants.keys.keys().all(|name| locked[name] == *id));
        }
        assert_eq!(
            locked.len(),
            locks.values().map(|lock| lock.wants.keys.len()).sum()
        );
        let usable = borrowed.values().filter(|loan| loan.phase == Phase::Open);
        assert_eq!(open.len(), usable.map(|loan| loan.parcel.keys.len()).sum());
    }
}

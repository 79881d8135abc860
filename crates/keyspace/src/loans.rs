//! Loans: keys that a shard lends to another (the *home*), so that a command has all its keys in one shard.
//!
//! At every moment one shard at most may use a key. Five steps, each a command in a log, pass it on and back:
//!
//! ```text
//! lender:  lend (locks) ─┐                                ┌─► take back (unlocks) ─┐
//! home:                  └─► borrow ─► commands ─► close ─┘                        └─► forget
//! ```
//!
//! Locked keys are frozen: no command sees them and they do not expire. Borrowed keys are stored apart from
//! the home's own, since their slot may be migrating there; only a [`step`](crate::Keyspace::step) reaches
//! them.
//!
//! Steps may arrive late or twice, and one that does not match changes nothing. A lock is identified by its
//! loan *and* by the log entry that created it. Otherwise:
//!
//! 1. Loan 7 adds 1 to `k` and returns. A client sets `k` to 50.
//! 2. A late copy of the request for loan 7 locks `k` again.
//! 3. A late copy of its return writes the old sum over 50.

mod borrows;
mod locks;
mod parcel;
mod remote;
mod stored;
mod wants;

use std::collections::BTreeMap;

use kvorum_base::{GroupId, Index, Term};

use crate::limits::{LENT_KEY_UNITS, LOOKUP_UNITS, REMOTE_UNITS_PER_BYTE};
pub use crate::position::Name;
pub use borrows::{Borrowed, Phase};
pub(crate) use borrows::{Borrows, Overdraft, Overgrown};
pub use locks::Lock;
pub(crate) use locks::Locks;
pub use parcel::ParcelChunk;
pub(crate) use parcel::{LentKey, Parcel, ParcelTools, REPLIES};
pub use remote::{Fixed, RemoteTrial};
pub(crate) use remote::{RESULTS, Results, TriedCommand};
pub(crate) use stored::StoredLoan;
pub use wants::{ByName, Wants, trial_of_burst};

/// The id of a loan: keys that one shard locks and sends to another for a cross-shard request. It is never
/// reused, since a primary numbers the loans within its Raft term.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LoanId {
    /// The shard that borrows the keys and runs the request.
    pub home: GroupId,
    /// The borrowing shard's Raft term. Commands may use the borrowed keys only in this term.
    pub term: Term,
    pub number: u64,
}

/// The term and index of the log entry with which a shard locked keys in order to lend them to another.
pub type LockedAt = (Term, Index);

/// The keys that a shard has lent to other shards, and borrowed from them, for cross-shard requests.
#[derive(Clone, Copy, Debug)]
pub struct Loans<'a> {
    locks: &'a Locks,
    borrows: &'a Borrows,
}

/// Releases the spare capacity that a request with very many keys has left in a map.
pub fn shrink<T>(names: &mut ByName<T>) {
    const KEPT: usize = 4096;
    if names.capacity() > 8 * names.len().max(KEPT) {
        names.shrink_to(KEPT);
    }
}

/// Removes the keys of `wants` from a map that contains all of them.
pub fn remove_all<T>(names: &mut ByName<T>, wants: &Wants) {
    if names.len() == wants.keys.len() {
        names.clear();
    } else {
        for name in wants.keys.keys() {
            names.swap_remove(name);
        }
    }
    shrink(names);
}

impl<'a> Loans<'a> {
    #[inline]
    pub(crate) fn new(locks: &'a Locks, borrows: &'a Borrows) -> Self {
        Self { locks, borrows }
    }

    #[inline]
    pub fn is_empty(self) -> bool {
        self.locks().is_empty() && self.borrowed().is_empty()
    }

    #[inline]
    pub fn locks(self) -> &'a BTreeMap<LoanId, Lock> {
        self.locks.all()
    }

    pub fn borrowed(self) -> &'a BTreeMap<LoanId, Borrowed> {
        self.borrows.all()
    }

    pub fn lock_on(self, name: &[u8]) -> Option<LoanId> {
        self.locks.holder(name)
    }

    /// Returns the keys that are locked individually, not by a lock on the whole shard.
    pub fn locked_names(self) -> impl Iterator<Item = &'a Name> {
        self.locks.names().keys()
    }

    pub fn borrowed_bytes(self) -> u64 {
        self.borrows.bytes()
    }

    /// Returns the replies to commands that another shard ran for this one; `None` if their keys changed.
    pub fn trial_replies(self, id: LoanId) -> Option<&'a [u8]> {
        self.borrows.trial_answer(id, REPLIES)
    }

    /// Returns true if `loans` is not empty, and the replies sent by each lending shard are still valid.
    pub fn has_remote_results(self, loans: &[LoanId]) -> bool {
        !loans.is_empty()
            && (loans.iter()).all(|id| self.borrows.trial_answer(*id, RESULTS).is_some())
    }

    pub(crate) fn units(self, id: LoanId, stored_keys: u64) -> u64 {
        let lent = self.locks().get(&id).map_or(0, |lock| {
            let wants = &lock.wants;
            let remote_bytes = u64::from(wants.has_remote_trial()) * wants.trial.len() as u64;
            wants.keys.len() as u64 * LENT_KEY_UNITS
                + remote_bytes * REMOTE_UNITS_PER_BYTE
                + wants.questions.len() as u64 * stored_keys * LOOKUP_UNITS
                + lock.returning.units()
        });
        let borrowed = self.borrowed().get(&id);
        lent + borrowed.map_or(0, |loan| loan.parcel.units())
    }
}

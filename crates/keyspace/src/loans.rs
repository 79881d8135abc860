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
//! home's own, since their slot may just be moving there; only a [`step`](crate::Keyspace::step) reaches
//! them.
//!
//! Steps come late and twice, and one that does not fit changes nothing. A lock is known by its loan *and* by
//! the entry that made it. Otherwise:
//!
//! 1. Loan 7 adds 1 to `k` and returns. A client sets `k` to 50.
//! 2. A late copy of the request for loan 7 locks `k` again.
//! 3. A late copy of its return writes the old sum over 50.
#![allow(missing_docs, reason = "some names say it all")]

mod borrows;
mod locks;
mod parcel;
mod remote;
mod stored;
mod wants;

use std::collections::BTreeMap;

use kvorum_base::{GroupId, Index, Term};

use crate::limits::{LENT_KEY_UNITS, PLACE_UNITS, REMOTE_UNITS_PER_BYTE};
pub use crate::position::Name;
pub use borrows::{Borrowed, Phase};
pub(crate) use borrows::{Borrows, Overdraft, Overgrown};
pub use locks::Lock;
pub(crate) use locks::Locks;
pub use parcel::ParcelPiece;
pub(crate) use parcel::{LentKey, Parcel, REPLIES};
pub use remote::{Fixed, RemoteTrial};
pub(crate) use remote::{RESULTS, Results, TriedCommand};
pub(crate) use stored::StoredLoan;
pub use wants::{ByName, Wants, trial_of_burst};

/// Names a loan for ever: a primary counts the loans of its term.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LoanId {
    /// The shard that borrows.
    pub home: GroupId,
    /// The only term of the home in which commands may use the keys.
    pub term: Term,
    pub number: u64,
}

/// The entry of the lender's log that made a lock.
pub type LockedAt = (Term, Index);

/// The loans of a shard, as a lender and as a home.
#[derive(Clone, Copy, Debug)]
pub struct Loans<'a> {
    locks: &'a Locks,
    borrows: &'a Borrows,
}

/// Frees the capacity that a large loan has left in a table.
pub fn shrink<T>(names: &mut ByName<T>) {
    const KEPT: usize = 4096;
    if names.capacity() > 8 * names.len().max(KEPT) {
        names.shrink_to(KEPT);
    }
}

/// Removes the keys of a loan from a table that has all of them.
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

    /// The loans to other shards.
    #[inline]
    pub fn locks(self) -> &'a BTreeMap<LoanId, Lock> {
        self.locks.all()
    }

    /// The loans from other shards.
    pub fn borrowed(self) -> &'a BTreeMap<LoanId, Borrowed> {
        self.borrows.all()
    }

    pub fn lock_on(self, name: &[u8]) -> Option<LoanId> {
        self.locks.holder(name)
    }

    /// The keys that are locked by name.
    pub fn locked_names(self) -> impl Iterator<Item = &'a Name> {
        self.locks.names().keys()
    }

    /// About how many bytes the borrowed keys have.
    pub fn borrowed_bytes(self) -> u64 {
        self.borrows.bytes()
    }

    /// At the home: the replies of a loan's trial, as long as they are true.
    pub fn trial_replies(self, id: LoanId) -> Option<&'a [u8]> {
        self.borrows.trial_answer(id, REPLIES)
    }

    /// Whether there are such loans, and each is open with the true results of a [`RemoteTrial`].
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
                + wants.questions.len() as u64 * stored_keys * PLACE_UNITS
                + lock.returning.units()
        });
        let borrowed = self.borrowed().get(&id);
        lent + borrowed.map_or(0, |loan| loan.parcel.units())
    }
}

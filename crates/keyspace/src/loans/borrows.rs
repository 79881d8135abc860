//! The home's side of loans: the borrowed keys, and their changes until the lender has them.

use std::collections::BTreeMap;

use kvorum_base::{GroupId, Term, UnixMillis};

use super::{ByName, LentKey, LoanId, LockedAt, Parcel, ParcelPiece, shrink};
use crate::budget::Meter;
use crate::garbage::Garbage;
use crate::limits::{BORROWED_BYTES_MAX, LOAN_BYTES_MAX, LOANS_AT_ONCE, overdraft_of};
use crate::position::Locator;
use crate::ranges::Founding;
use crate::storage::Entry;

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
    /// Whether commands may use the keys.
    pub phase: Phase,
    pub(crate) parcel: Parcel,
}

/// A borrowed key's loan, and its index in the loan's parcel.
type KeyIndex = (LoanId, usize);

/// Invariant: a key is in one open loan at most.
#[derive(Default, Debug)]
pub(crate) struct Borrows {
    by_id: BTreeMap<LoanId, Borrowed>,
    /// The keys of open loans. Derived.
    by_name: ByName<KeyIndex>,
}

/// Why borrowed keys may not grow: the lender lacks memory, or the result is too large to travel, on any
/// nodes or on these.
pub(crate) enum Overgrown {
    NoRoom,
    TooLarge,
    NoHeadroom,
}

/// How far a step may let borrowed keys grow.
#[derive(Clone, Copy)]
pub(crate) struct Overdraft {
    /// Whether they may pass their lender's room.
    pub(crate) is_allowed: bool,
    /// The most bytes for all its loans together, which travel back at once.
    pub(crate) bytes_max: u64,
}

impl Borrowed {
    /// The stream that brings the keys, and how many of its bytes have come.
    pub fn received(&self) -> (Term, u64) {
        self.parcel.received
    }

    /// The memory of what has come.
    pub fn bytes(&self) -> u64 {
        self.parcel.bytes()
    }
}

impl Borrows {
    #[inline]
    pub(super) fn all(&self) -> &BTreeMap<LoanId, Borrowed> {
        &self.by_id
    }

    /// The keys that commands may use. Their order differs between replicas.
    pub(crate) fn names(&self) -> &ByName<KeyIndex> {
        &self.by_name
    }

    pub(crate) fn key(&self, name: &[u8]) -> Option<&LentKey> {
        let (id, place) = self.by_name.get(name)?;
        Some(&self.by_id[id].parcel.keys[*place])
    }

    pub(super) fn bytes(&self) -> u64 {
        self.by_id.values().map(Borrowed::bytes).sum()
    }

    /// The open loans whose lenders have answered a question, with their answers.
    pub(crate) fn answers(&self, question: &[u8]) -> Vec<(LoanId, &Borrowed, &[u8])> {
        let open = (self.by_id.iter()).filter(|(_, loan)| loan.phase == Phase::Open);
        open.filter_map(|(id, loan)| Some((*id, loan, &loan.parcel.answers.get(question)?[..])))
            .collect()
    }

    /// An answer in an open loan whose keys no step has changed.
    pub(crate) fn trial_answer(&self, id: LoanId, question: &[u8]) -> Option<&[u8]> {
        let loan = (self.by_id.get(&id)).filter(|loan| loan.phase == Phase::Open)?;
        let is_untouched = loan.parcel.keys.values().all(|key| !key.is_changed);
        Some(loan.parcel.answers.get(question).filter(|_| is_untouched)?)
    }

    /// Adds a piece of a lender's parcel. If that opens the loan, returns the lender's clock.
    pub(crate) fn receive(
        &mut self,
        id: LoanId,
        (lender, since): (GroupId, LockedAt),
        piece: &ParcelPiece,
        tools: (&Locator, &Meter),
        garbage: &mut Garbage,
    ) -> Option<UnixMillis> {
        let loan = self.by_id.entry(id).or_insert_with(|| Borrowed {
            lender,
            since,
            phase: Phase::Arriving,
            parcel: Parcel::default(),
        });
        let is_awaited = loan.phase == Phase::Arriving && loan.since == since;
        if !is_awaited || !loan.parcel.receive(piece, tools, |_| None) {
            return None;
        }
        // Only a lender that was recovered without its majority lends a key twice.
        if !index_keys(&mut self.by_name, id, &loan.parcel) {
            self.close(id, garbage);
            return None;
        }
        loan.phase = Phase::Open;
        Some(loan.parcel.clock)
    }

    /// Adds a loan from a snapshot. Returns false if the loan or one of its keys is repeated.
    pub(crate) fn load(&mut self, id: LoanId, loan: Borrowed) -> bool {
        (loan.phase != Phase::Open || index_keys(&mut self.by_name, id, &loan.parcel))
            && self.by_id.insert(id, loan).is_none()
    }

    /// Stores the entries and versions that a step has written, if the lenders have room. `growths` has the
    /// bytes that the step adds to remote keys.
    pub(crate) fn commit(
        &mut self,
        changes: Vec<(KeyIndex, Option<Entry>, u64)>,
        mut growths: BTreeMap<LoanId, i64>,
        overdraft: Overdraft,
        garbage: &mut Garbage,
    ) -> Result<(), Overgrown> {
        for ((id, place), entry, _) in &changes {
            let before = self.by_id[id].parcel.keys[*place].bytes();
            let after = entry.as_ref().map_or(0, |entry| entry.weight().bytes);
            *growths.entry(*id).or_default() += after.wrapping_sub(before) as i64;
        }
        self.check_growth(&growths, overdraft)?;
        for (id, growth) in growths {
            let parcel = self.parcel_mut(id);
            parcel.growth = parcel.growth.saturating_add_signed(growth);
        }
        for ((id, place), entry, version) in changes {
            let key = &mut self.parcel_mut(id).keys[place];
            match std::mem::replace(&mut key.entry, entry) {
                // The lender does not have a hollow value, so no difference may rest on one.
                Some(before) if !key.is_changed && !key.is_hollow => key.as_lent = Some(before),
                before => garbage.add_entries(before),
            }
            (key.version, key.is_changed, key.is_hollow) = (version, true, false);
        }
        Ok(())
    }

    /// Whether a step may make the keys of its loans grow by these bytes. A lender's room is for all of its
    /// loans together: the return cannot be refused.
    fn check_growth(
        &self,
        growths: &BTreeMap<LoanId, i64>,
        overdraft: Overdraft,
    ) -> Result<(), Overgrown> {
        let more = |id: &LoanId| growths.get(id).map_or(0, |bytes| (*bytes).max(0) as u64);
        for id in growths.keys() {
            let Borrowed { lender, parcel, .. } = &self.by_id[id];
            let growth = parcel.growth + more(id);
            if more(id) == 0 || growth <= parcel.room.min(LOAN_BYTES_MAX) / LOANS_AT_ONCE {
                continue;
            }
            let all: u64 = growths.keys().map(more).sum();
            if growth > LOAN_BYTES_MAX || self.bytes() + all > BORROWED_BYTES_MAX {
                return Err(Overgrown::TooLarge);
            }
            if all > overdraft.bytes_max {
                return Err(Overgrown::NoHeadroom);
            }
            let of_lender = self.by_id.iter().filter(|(_, loan)| loan.lender == *lender);
            let (before, added) = of_lender.fold((0, 0), |(before, added), (id, loan)| {
                (before + loan.parcel.growth, added + more(id))
            });
            let overdraft = if overdraft.is_allowed && before < parcel.room {
                overdraft_of(parcel.room)
            } else {
                0
            };
            if before + added > parcel.room.saturating_add(overdraft) {
                return Err(Overgrown::NoRoom);
            }
        }
        Ok(())
    }

    /// Has the lenders of all open loans empty these databases, given as bits.
    pub(crate) fn flush(&mut self, databases: u16) {
        let open = (self.by_id.values_mut()).filter(|loan| loan.phase == Phase::Open);
        open.for_each(|loan| loan.parcel.flushed |= databases);
    }

    pub(crate) fn add_founding(&mut self, id: LoanId, founding: Founding) {
        self.parcel_mut(id).foundings.push(founding);
    }

    /// Sets whether the lender runs its trial for good, and how much of it.
    pub(crate) fn confirm(&mut self, id: LoanId, confirmation: Option<Vec<u8>>) {
        if let Some(loan) = self.by_id.get_mut(&id) {
            loan.parcel.confirmation = confirmation;
        }
    }

    pub(crate) fn close(&mut self, id: LoanId, garbage: &mut Garbage) {
        let Some(loan) = self.by_id.get_mut(&id) else {
            return;
        };
        if std::mem::replace(&mut loan.phase, Phase::Closed) == Phase::Open {
            for name in loan.parcel.keys.keys() {
                self.by_name.swap_remove(name);
            }
            shrink(&mut self.by_name);
        }
        loan.parcel.keep_only_changes(garbage);
    }

    pub(crate) fn forget(&mut self, id: LoanId, garbage: &mut Garbage) {
        for (_, loan) in (self.by_id).extract_if(id..=id, |_, loan| loan.phase == Phase::Closed) {
            let keys = loan.parcel.keys.into_values();
            garbage.add_entries(keys.flat_map(LentKey::into_entries));
        }
    }

    /// A copy with the lenders and phases, but without parcels.
    pub(crate) fn outline(&self) -> Self {
        let mut outline = Self::default();
        for (id, loan) in &self.by_id {
            let parcel = Parcel::default();
            outline.by_id.insert(*id, Borrowed { parcel, ..*loan });
        }
        outline
    }

    pub(crate) fn check(&self) {
        let open = self.by_id.values().filter(|loan| loan.phase == Phase::Open);
        let counts = open.map(|loan| loan.parcel.keys.len());
        assert_eq!(self.by_name.len(), counts.sum());
    }

    fn parcel_mut(&mut self, id: LoanId) -> &mut Parcel {
        &mut self.by_id.get_mut(&id).expect("an open loan").parcel
    }
}

/// Adds the keys of a loan to the index, unless it has one of them already.
fn index_keys(index: &mut ByName<KeyIndex>, id: LoanId, parcel: &Parcel) -> bool {
    let are_new = !parcel.keys.keys().any(|name| index.contains_key(name));
    if are_new {
        let names = parcel.keys.keys().enumerate();
        index.extend(names.map(|(place, name)| (name.clone(), (id, place))));
    }
    are_new
}

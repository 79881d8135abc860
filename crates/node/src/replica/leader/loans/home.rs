//! The home's end of a loan.
//!
//! All requests of a home share its loans. A loan that one request needed is closed in the entry that runs
//! the request. One that several needed, or a large one, is kept for a moment, unless its lender recalls it.
//!
//! A lender that offers a loan which is neither wanted nor in the state is told that nothing has changed.
//! That is true for ever: a loan opens only in its own term, this primary forgets no loan that it has
//! proposed, and it has applied all entries of earlier terms. An offer for a later term gets no answer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kvorum_base::GroupId;
use kvorum_kv::loans::{ByName, LoanId, LockedAt, Name, ParcelPiece, Phase, Wants, shrink};

use super::primary::{Primary, Proposed};
use super::requests::{Obstacle, Request};
use crate::format::loans::{Age, LoanNote, LoanStep, put_step};
use crate::limits::{
    BORROWED_BYTES_MAX, KEPT_LARGE_BYTES, KEPT_LARGE_TICKS, KEPT_SHARED_TICKS, KEPT_TICKS_MAX,
    LOAN_LOOK_TICKS, MANY_KEYS, TRAVEL_COPIES,
};

/// Number of keys that delay the retry of an ask by one tick: the time to encode and decode them.
pub(super) const ASKED_KEYS_PER_TICK: u64 = 1000;

/// The progress of a loan, including proposed steps.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum Stage {
    #[default]
    Asked,
    /// Refused. The loan is kept briefly, so that the same lender is not asked again at once.
    NotHere,
    TooLarge,
    /// Refused because of large values. The loan's requests learn their sizes and plan again.
    Large,
    /// The whole parcel waits in memory for the other loans of its request, so that one entry takes them all.
    Offered,
    /// A piece of the parcel is proposed, and more will follow.
    Arriving,
    /// The proposed piece is applied, and the next one is awaited.
    AwaitsMore,
    /// A command that joins the open batch finds the keys.
    Held,
}

/// A loan of this term that is not closed.
#[derive(Default, Debug)]
pub(super) struct Loan {
    pub(super) lender: GroupId,
    pub(super) stage: Stage,
    pub(super) wants: Arc<Wants>,
    /// Whether the lender should send even large values. Otherwise it lists them, and `large` has the list.
    knows_sizes: bool,
    pub(super) large: Vec<(Name, u64)>,
    /// The request age and the tick of the last ask.
    asked: Option<(Age, u64)>,
    /// The oldest request that waits for the loan's keys at the lender.
    recalled: Option<Age>,
    /// The oldest local request that needs the loan, during a pass over the queue.
    needed_by: Option<Age>,
    /// The request that the loan was made for, and whether another has used it.
    made_for: Age,
    is_shared: bool,
    /// The lock and its parcel, at [`Stage::Offered`].
    offer: Option<(LockedAt, ParcelPiece)>,
    /// Bytes of the parcel received so far.
    pub(super) parcel_bytes: u64,
    /// The lender was asked more than once.
    is_slow: bool,
    held_tick: u64,
    used_tick: u64,
}

#[derive(Debug, Default)]
pub(super) struct Home {
    last_number: u64,
    loans: BTreeMap<LoanId, Loan>,
    /// The shareable loans, by key.
    by_key: ByName<LoanId>,
    /// Loans whose closing is proposed.
    closing: BTreeSet<LoanId>,
    /// Closed loans that their lenders have taken back, and the tick at which `Forget` was proposed.
    returned: BTreeMap<LoanId, Option<u64>>,
}

/// A loan on all keys, or with a trial, belongs to one request.
fn can_be_shared(wants: &Wants) -> bool {
    !wants.is_all() && wants.trial.is_empty()
}

impl Stage {
    /// Whether the home needs nothing more from the lender.
    pub(super) fn has_parcel(self) -> bool {
        matches!(self, Self::Offered | Self::Held)
    }
}

impl Loan {
    /// Whether this loan may be waiting for a key outside `wants`.
    fn holds_up(&self, wants: &Wants) -> bool {
        self.is_slow
            && self.stage == Stage::Asked
            && self.wants.trial.is_empty()
            && self
                .wants
                .keys
                .keys()
                .take(MANY_KEYS)
                .any(|name| !wants.keys.contains_key(name))
    }

    fn is_worth_keeping(&self, now_tick: u64) -> bool {
        let idle_ticks = now_tick - self.used_tick;
        self.stage == Stage::Held
            && now_tick < self.held_tick + KEPT_TICKS_MAX
            && can_be_shared(&self.wants)
            && (self.is_shared && idle_ticks < KEPT_SHARED_TICKS
                || self.parcel_bytes >= KEPT_LARGE_BYTES && idle_ticks < KEPT_LARGE_TICKS)
    }
}

impl Home {
    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        self.loans.is_empty()
    }

    pub(super) fn loan(&self, id: LoanId) -> Option<&Loan> {
        self.loans.get(&id)
    }

    /// The loan that has a key, or will.
    pub(super) fn loan_with(&self, name: &[u8], needs_value: bool) -> Option<LoanId> {
        let id = *self.by_key.get(name)?;
        (!needs_value || self.loans[&id].wants.keys[name]).then_some(id)
    }

    /// Whether a loan brings its values even if they are large.
    pub(super) fn brings_large(&self, id: LoanId) -> bool {
        self.loan(id)
            .is_some_and(|loan| loan.knows_sizes || loan.stage.has_parcel())
    }

    /// Whether a loan is one round trip of a request with remote keys.
    pub(super) fn is_trip(&self, id: LoanId) -> bool {
        self.loan(id)
            .is_some_and(|loan| loan.wants.has_remote_trial())
    }

    /// Whether a loan was refused as too large, and was made for this request. Other requests retry without
    /// its keys.
    pub(super) fn is_too_large(&self, id: LoanId, age: Age) -> bool {
        self.loan(id)
            .is_some_and(|loan| loan.stage == Stage::TooLarge && loan.made_for == age)
    }

    /// Records that a request needs a loan beyond this pass over the queue.
    pub(super) fn need(&mut self, id: LoanId, age: Age) {
        if let Some(loan) = self.loans.get_mut(&id) {
            loan.needed_by.get_or_insert(age);
        }
    }

    pub(super) fn used(&mut self, id: LoanId, age: Age, now_tick: u64) {
        if let Some(loan) = self.loans.get_mut(&id) {
            (loan.is_shared, loan.used_tick) = (loan.is_shared || loan.made_for != age, now_tick);
        }
    }

    pub(super) fn refused(&mut self, id: LoanId, stage: Stage) {
        if let Some(loan) = self.unanswered(id) {
            loan.stage = stage;
        }
    }

    pub(super) fn found_large(&mut self, id: LoanId, keys: Vec<(Name, u64)>) {
        if let Some(loan) = self.unanswered(id) {
            (loan.stage, loan.large) = (Stage::Large, keys);
        }
    }

    pub(super) fn recalled(&mut self, id: LoanId, age: Age) {
        if let Some(loan) = self.loans.get_mut(&id) {
            loan.recalled = Some(loan.recalled.map_or(age, |older| older.min(age)));
        }
    }

    fn remove(&mut self, id: LoanId) {
        let loan = self.loans.remove(&id);
        for name in loan.iter().flat_map(|loan| loan.wants.keys.keys()) {
            if self.by_key.get(name) == Some(&id) {
                self.by_key.swap_remove(name);
            }
        }
        shrink(&mut self.by_key);
    }

    fn unanswered(&mut self, id: LoanId) -> Option<&mut Loan> {
        let loan = self.loans.get_mut(&id);
        loan.filter(|loan| loan.stage == Stage::Asked)
    }

    /// Whether a loan goes on, and does not hold up a request that wants these keys.
    pub(super) fn is_of_use(&self, id: LoanId, wants: &Wants) -> bool {
        self.loan(id).is_some_and(|loan| !loan.holds_up(wants))
    }
}

impl Primary<'_> {
    /// Makes a loan for a request. The lender is asked when the queue has been served.
    pub(super) fn new_loan(
        &mut self,
        lender: GroupId,
        wants: Arc<Wants>,
        (age, knows_sizes): (Age, bool),
    ) -> LoanId {
        let home = &mut self.work.home;
        home.last_number += 1;
        let id = LoanId {
            home: self.group,
            term: self.work.term,
            number: home.last_number,
        };
        if can_be_shared(&wants) {
            home.by_key
                .extend(wants.keys.keys().map(|name| (Arc::clone(name), id)));
        }
        let loan = Loan {
            lender,
            wants,
            knows_sizes,
            made_for: age,
            ..Loan::default()
        };
        home.loans.insert(id, loan);
        id
    }

    /// A loan with a trial for one request: the one that it has asked for already, or a new one.
    pub(super) fn own_loan(
        &mut self,
        request: &Request,
        age: Age,
        lender: GroupId,
        wants: Wants,
    ) -> LoanId {
        let is_same = |id: &LoanId| {
            let loan = self.work.home.loan(*id);
            loan.is_some_and(|loan| loan.lender == lender && *loan.wants == wants)
        };
        let known = request.loans.iter().copied().find(is_same);
        known.unwrap_or_else(|| self.new_loan(lender, wants.into(), (age, true)))
    }

    /// After a pass over the queue: asks for the loans that are needed, and ends the others.
    pub(super) fn settle_loans(&mut self) {
        let (mut loans, mut ended) = (std::mem::take(&mut self.work.home.loans), Vec::new());
        let now_tick = self.env.now_tick;
        for (id, loan) in &mut loans {
            let needed_by = loan.needed_by.take();
            let goes_on = match (loan.stage, needed_by) {
                (Stage::Asked, Some(age)) => {
                    let work_ticks = loan.wants.keys.len() as u64 / ASKED_KEYS_PER_TICK;
                    let is_due = |(told, tick)| age < told || self.is_overdue(tick + work_ticks);
                    if loan.asked.is_none_or(is_due) {
                        loan.is_slow |= loan.asked.is_some();
                        loan.asked = Some((age, now_tick));
                        let ask = LoanNote::Ask(age, loan.knows_sizes, Arc::clone(&loan.wants));
                        self.tell(loan.lender, *id, ask);
                    }
                    !self.is_retired(loan.lender)
                }
                (Stage::NotHere, _) => loan
                    .asked
                    .is_some_and(|(_, tick)| now_tick < tick + LOAN_LOOK_TICKS),
                (Stage::TooLarge | Stage::Large, _) => false,
                // At the same age the request itself waits at the lender, for more than this loan covers.
                (_, Some(age)) => loan.recalled.is_none_or(|other| age < other),
                (_, None) => loan.recalled.is_none() && loan.is_worth_keeping(now_tick),
            };
            if !goes_on {
                self.work.needs_pass |= needed_by.is_some() && loan.stage != Stage::Asked;
                ended.push((*id, loan.stage, loan.lender, loan.offer.take()));
            }
        }
        self.work.home.loans = loans;
        for (id, stage, lender, offer) in ended {
            self.work.home.remove(id);
            if let Some((since, piece)) = offer {
                self.offered(id, (lender, since), piece);
            } else if matches!(stage, Stage::Arriving | Stage::AwaitsMore | Stage::Held) {
                self.close(id);
            }
        }
    }

    /// Handles a lender's offer, which carries a piece of the parcel and also asks for the loan's outcome.
    pub(super) fn offered(
        &mut self,
        id: LoanId,
        (lender, since): (GroupId, LockedAt),
        piece: ParcelPiece,
    ) {
        if id.term > self.work.term || self.work.home.closing.contains(&id) {
            return;
        }
        let applied = self.borrowed(id).filter(|loan| loan.since == since);
        let received = applied.map(|loan| loan.received()).unwrap_or_default();
        // The loans of all requests may take half of the headroom.
        let bytes_max = BORROWED_BYTES_MAX.min(self.travel_room(lender) / 2 * TRAVEL_COPIES);
        match self.work.home.loans.get_mut(&id) {
            None if applied.is_none() => self.tell(
                lender,
                id,
                LoanNote::Return(since, self.no_changes(self.work.term)),
            ),
            Some(Loan {
                stage: Stage::Offered | Stage::Arriving | Stage::Held,
                ..
            })
            | None => {}
            Some(_) if !piece.follows(received) => {
                self.tell(lender, id, LoanNote::More(received.0, received.1));
            }
            Some(_)
                if piece.bytes.len() as u64 >= KEPT_LARGE_BYTES
                    && self.keyspace.loans().borrowed_bytes() > bytes_max =>
            {
                self.refuse_if_alone_too_large(id, bytes_max);
            }
            Some(loan) => {
                let may_wait = loan.stage == Stage::Asked
                    && piece.is_last
                    && (piece.bytes.len() as u64) < KEPT_LARGE_BYTES;
                (loan.stage, loan.offer) = (Stage::Offered, Some((since, piece)));
                if !may_wait {
                    self.borrow(id);
                }
            }
        }
    }

    /// Proposes the piece that a loan's lender has offered, if there is one.
    pub(super) fn borrow(&mut self, id: LoanId) {
        if let Some(loan) = self.work.home.loans.get_mut(&id)
            && let Some((since, piece)) = loan.offer.take()
        {
            loan.stage = match piece.is_last {
                true => Stage::Held,
                false => Stage::Arriving,
            };
            loan.parcel_bytes = piece.offset + piece.bytes.len() as u64;
            loan.held_tick = self.env.now_tick;
            let step = LoanStep::Borrow(id, (loan.lender, since), piece);
            self.propose(Proposed::Borrow, id, &step);
        }
    }

    /// Proposes the parcels of these loans once all have come. Returns a lender that is still awaited; `Err`
    /// if that may take long.
    pub(super) fn borrow_all(&mut self, ids: &[LoanId]) -> Result<Option<Obstacle>, Obstacle> {
        let mut awaited = None;
        for loan in ids.iter().filter_map(|id| self.work.home.loan(*id)) {
            match loan.stage {
                Stage::Offered | Stage::Held => {}
                Stage::NotHere => return Err(Obstacle::Move),
                _ if !self.is_reachable(loan.lender) => return Err(Obstacle::Lender(loan.lender)),
                _ => awaited = awaited.or(Some(Obstacle::Lender(loan.lender))),
            }
        }
        if awaited.is_none() {
            ids.iter().for_each(|id| self.borrow(*id));
        }
        Ok(awaited)
    }

    /// A piece must wait for other loans to end. That is in vain if its request's own loans take the room.
    fn refuse_if_alone_too_large(&mut self, id: LoanId, bytes_max: u64) {
        let loans = &mut self.work.home.loans;
        let request = loans[&id].made_for;
        let own = (self.keyspace.loans().borrowed().iter())
            .filter(|(id, _)| loans.get(id).is_some_and(|loan| loan.made_for == request));
        if own.map(|(_, loan)| loan.bytes()).sum::<u64>() > bytes_max {
            loans
                .entry(id)
                .and_modify(|loan| loan.stage = Stage::TooLarge);
            self.work.needs_pass = true;
        }
    }

    pub(super) fn borrow_ended(&mut self, id: LoanId) {
        let Some(loan) = self.work.home.loans.get_mut(&id) else {
            return;
        };
        match self.keyspace.loans().borrowed().get(&id) {
            Some(applied) if applied.phase == Phase::Open => {}
            Some(applied) if applied.phase == Phase::Arriving => {
                loan.stage = Stage::AwaitsMore;
                let (stream, offset) = applied.received();
                self.tell(applied.lender, id, LoanNote::More(stream, offset));
            }
            _ => self.work.home.remove(id),
        }
    }

    fn close(&mut self, id: LoanId) {
        if self.work.home.closing.insert(id) {
            self.propose(Proposed::Close, id, &LoanStep::Close(id));
        }
    }

    pub(super) fn close_ended(&mut self, id: LoanId) {
        self.work.home.closing.remove(&id);
        self.maybe_return(id);
    }

    fn maybe_return(&mut self, id: LoanId) {
        if let Some(loan) = self.borrowed(id).filter(|loan| loan.phase == Phase::Closed) {
            self.send_parcel(id, (loan.lender, loan.since));
        }
    }

    pub(super) fn returned(&mut self, id: LoanId, since: LockedAt) {
        if self.borrowed(id).is_some_and(|loan| loan.since == since) {
            self.work.outgoing.remove(&id);
            self.work.home.returned.entry(id).or_default();
        }
    }

    /// Resends unconfirmed returns, and forgets confirmed ones. A retired lender had no lock left.
    pub(super) fn look_at_borrowed(&mut self) {
        let (borrowed, mut forgotten) = (self.keyspace.loans().borrowed(), Vec::new());
        self.work
            .home
            .returned
            .retain(|id, _| borrowed.contains_key(id));
        for (id, loan) in borrowed {
            match self.work.home.returned.get(id) {
                _ if self.work.home.loans.contains_key(id) => {}
                _ if loan.phase != Phase::Closed => self.close(*id),
                Some(Some(tick)) if !self.is_overdue(*tick) => {}
                Some(_) => forgotten.push(*id),
                None if self.is_retired(loan.lender) => self.returned(*id, loan.since),
                None => self.maybe_return(*id),
            }
        }
        let now_tick = Some(self.env.now_tick);
        self.work
            .home
            .returned
            .extend(forgotten.iter().map(|id| (*id, now_tick)));
        for ids in forgotten.chunks((self.step_bytes_max() / size_of::<LoanId>()).max(1)) {
            self.batches.push_deferred(self.env.now_tick, |out| {
                put_step(out, &LoanStep::Forget(ids.to_vec()));
            });
        }
    }
}

//! The borrowing end of a loan: the *home*, the shard that runs a cross-shard request.
//!
//! All requests of a home share its loans. A loan that one request needed is closed in the entry that runs
//! the request. One that several needed, or a large one, is kept briefly, unless its lender recalls it.
//!
//! If a lender offers a loan that is neither wanted nor in the state, the home returns it unchanged. That
//! answer stays true: a loan opens only in its own term, this primary forgets no loan that it has proposed,
//! and it has applied all entries of earlier terms. An offer for a later term gets no answer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kvorum_base::GroupId;
use kvorum_kv::loans::{ByName, LoanId, LockedAt, Name, ParcelChunk, Phase, Wants, shrink};

use super::primary::{Primary, Proposed};
use super::requests::{Obstacle, Request};
use crate::format::loans::{Age, LoanNote, LoanStep, put_step};
use crate::limits::{
    BORROWED_BYTES_MAX, KEPT_LARGE_BYTES, KEPT_LARGE_TICKS, KEPT_SHARED_TICKS, KEPT_TICKS_MAX,
    LOAN_CHECK_TICKS, MANY_KEYS, TRAVEL_COPIES,
};

/// A request to borrow keys gets one more tick before its retry per this many keys, to allow for encoding.
pub(super) const REQUESTED_KEYS_PER_TICK: u64 = 1000;

/// The progress of borrowing keys from another shard. It includes log entries that are not applied yet.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum Stage {
    #[default]
    Requested,
    /// The keys' shard has refused to lend them. This state lasts briefly, as a backoff before a retry.
    NotHere,
    TooLarge,
    /// The owning shard listed some values as large instead of lending the keys. The waiting requests must
    /// now decide whether to copy those values or to run their commands at that shard.
    Large,
    /// The borrowed keys have arrived. They wait in memory for other shards' keys, to be logged together.
    Offered,
    /// A chunk of the borrowed data is proposed to this shard's log, and more will follow.
    Arriving,
    /// The proposed chunk of borrowed data is applied, and the owning shard has yet to send the next.
    AwaitsMore,
    /// All borrowed data is proposed to this shard's log, so any command proposed from now on finds the keys.
    Held,
}

/// A loan (keys borrowed from another shard) that this shard has requested in this term, and not returned.
#[derive(Default, Debug)]
pub(super) struct Loan {
    pub(super) lender: GroupId,
    pub(super) stage: Stage,
    pub(super) wants: Arc<Wants>,
    /// True if the lending shard should send even large values. If false, it only lists them; see `large`.
    knows_sizes: bool,
    pub(super) large: Vec<(Name, u64)>,
    /// The lock priority and the tick of the last message that asked the owning shard to lend these keys.
    requested: Option<(Age, u64)>,
    /// Set if the owning shard wants the keys back: the lock priority of its oldest request that needs them.
    recalled: Option<Age>,
    /// The lock priority of the oldest local request that needs these keys, when last checked.
    needed_by: Option<Age>,
    /// The lock priority of the request that borrowed the keys. `is_shared` is set if another needs them too.
    made_for: Age,
    is_shared: bool,
    /// At [`Stage::Offered`]: the log position at which the owning shard locked the keys, and the data it
    /// sent.
    offer: Option<(LockedAt, ParcelChunk)>,
    /// The bytes of borrowed keys and values received so far.
    pub(super) parcel_bytes: u64,
    /// True if the request to borrow the keys had to be resent.
    is_slow: bool,
    held_tick: u64,
    used_tick: u64,
}

#[derive(Debug, Default)]
pub(super) struct Home {
    last_number: u64,
    loans: BTreeMap<LoanId, Loan>,
    /// For each borrowed key that several requests may share, the id of the loan (remote lock) that covers
    /// it.
    by_key: ByName<LoanId>,
    closing: BTreeSet<LoanId>,
    /// The borrowed sets of keys whose owner has confirmed getting them back. Each maps to the tick at which
    /// this shard proposed to delete its record of them, if it has.
    returned: BTreeMap<LoanId, Option<u64>>,
}

/// Returns whether several requests may use these borrowed keys. Not if a whole shard is locked, or if the
/// keys' shard also runs commands on them.
fn can_be_shared(wants: &Wants) -> bool {
    !wants.is_all() && wants.trial.is_empty()
}

impl Stage {
    /// Returns whether all borrowed data has arrived from the shard that owns it.
    pub(super) fn has_parcel(self) -> bool {
        matches!(self, Self::Offered | Self::Held)
    }
}

impl Loan {
    /// Returns whether this request to borrow keys is slow and also asks for keys that are not in `wants`.
    /// Those other keys may be what delays it.
    fn holds_up(&self, wants: &Wants) -> bool {
        self.is_slow
            && self.stage == Stage::Requested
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

    /// Returns the id of a loan (remote lock) that already covers this key and that other requests may share.
    pub(super) fn loan_with(&self, name: &[u8], needs_value: bool) -> Option<LoanId> {
        let id = *self.by_key.get(name)?;
        (!needs_value || self.loans[&id].wants.keys[name]).then_some(id)
    }

    /// Returns whether the shard that lends keys under `id` sends their values even if those are large.
    pub(super) fn brings_large(&self, id: LoanId) -> bool {
        self.loan(id)
            .is_some_and(|loan| loan.knows_sizes || loan.stage.has_parcel())
    }

    /// Returns whether the lock `id` is for running commands at the keys' own shard, not for copying values.
    pub(super) fn is_trip(&self, id: LoanId) -> bool {
        self.loan(id)
            .is_some_and(|loan| loan.wants.has_remote_trial())
    }

    /// Returns whether the request with priority `age` asked to borrow keys under `id`, and was refused
    /// because they are too large. False for other requests that only hoped to share those keys: they retry
    /// with just their own.
    pub(super) fn is_too_large(&self, id: LoanId, age: Age) -> bool {
        self.loan(id)
            .is_some_and(|loan| loan.stage == Stage::TooLarge && loan.made_for == age)
    }

    /// Marks borrowed keys as needed by the request with priority `age`, so that they are not returned yet.
    pub(super) fn need(&mut self, id: LoanId, age: Age) {
        if let Some(loan) = self.loans.get_mut(&id) {
            loan.needed_by.get_or_insert(age);
        }
    }

    pub(super) fn used(&mut self, id: LoanId, age: Age, is_hot: bool, now_tick: u64) {
        if let Some(loan) = self.loans.get_mut(&id) {
            loan.is_shared |= is_hot || loan.made_for != age;
            loan.used_tick = now_tick;
        }
    }

    /// Returns the size of those of these loans that were made for the request `age`, if there are any.
    pub(super) fn bytes_borrowed_for(&self, ids: &[LoanId], age: Age) -> Option<u64> {
        let own = (ids.iter().filter_map(|id| self.loan(*id))).filter(|loan| loan.made_for == age);
        own.map(|loan| loan.parcel_bytes)
            .reduce(u64::saturating_add)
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
        loan.filter(|loan| loan.stage == Stage::Requested)
    }

    /// Returns whether a request for the keys in `wants` should rely on the loan (remote lock) `id`: it still
    /// exists, and is not held up by keys that the request does not need.
    pub(super) fn is_of_use(&self, id: LoanId, wants: &Wants) -> bool {
        self.loan(id).is_some_and(|loan| !loan.holds_up(wants))
    }
}

impl Primary<'_> {
    /// Records that a request needs to borrow keys. `settle_loans` asks the keys' shard for them later.
    pub(super) fn new_loan(
        &mut self,
        lender: GroupId,
        wants: Arc<Wants>,
        age: Age,
        knows_sizes: bool,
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

    /// Finds or creates the lock request under which shard `lender` runs the commands in `wants` on its keys.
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
        known.unwrap_or_else(|| self.new_loan(lender, wants.into(), age, true))
    }

    /// Asks other shards for the keys that waiting requests need, and returns unneeded borrowed keys.
    pub(super) fn settle_loans(&mut self) {
        let (mut loans, mut ended) = (std::mem::take(&mut self.work.home.loans), Vec::new());
        let now_tick = self.env.now_tick;
        for (id, loan) in &mut loans {
            let needed_by = loan.needed_by.take();
            let goes_on = match (loan.stage, needed_by) {
                (Stage::Requested, Some(age)) => {
                    let work_ticks = loan.wants.keys.len() as u64 / REQUESTED_KEYS_PER_TICK;
                    let is_due = |(told, tick)| age < told || self.is_overdue(tick + work_ticks);
                    if loan.requested.is_none_or(is_due) {
                        loan.is_slow |= loan.requested.is_some();
                        loan.requested = Some((age, now_tick));
                        let ask = LoanNote::Request(age, loan.knows_sizes, Arc::clone(&loan.wants));
                        self.send_note(loan.lender, *id, ask);
                    }
                    !self.is_retired(loan.lender)
                }
                (Stage::NotHere, _) => loan
                    .requested
                    .is_some_and(|(_, tick)| now_tick < tick + LOAN_CHECK_TICKS),
                (Stage::TooLarge | Stage::Large, _) => false,
                // If the owning shard wants the keys back, the older request wins (wound-wait). Equal ages
                // mean the same request: it must return these keys before it can borrow a larger set.
                (_, Some(age)) => loan.recalled.is_none_or(|other| age < other),
                (_, None) => loan.recalled.is_none() && loan.is_worth_keeping(now_tick),
            };
            if !goes_on {
                self.work.needs_pass |= needed_by.is_some() && loan.stage != Stage::Requested;
                ended.push((*id, loan.stage, loan.lender, loan.offer.take()));
            }
        }
        self.work.home.loans = loans;
        for (id, stage, lender, offer) in ended {
            self.work.home.remove(id);
            if let Some((since, chunk)) = offer {
                self.offered(id, lender, since, chunk);
            } else if matches!(stage, Stage::Arriving | Stage::AwaitsMore | Stage::Held) {
                self.close(id);
            }
        }
    }

    /// Handles a chunk of keys lent by another shard. Gives them back unchanged if they are no longer wanted.
    pub(super) fn offered(
        &mut self,
        id: LoanId,
        lender: GroupId,
        since: LockedAt,
        chunk: ParcelChunk,
    ) {
        if id.term > self.work.term || self.work.home.closing.contains(&id) {
            return;
        }
        let applied = self.borrowed(id).filter(|loan| loan.since == since);
        let received = applied.map(|loan| loan.received()).unwrap_or_default();
        // Borrowed data may take at most half of the memory that is free for requests.
        let bytes_max = BORROWED_BYTES_MAX.min(self.travel_room(lender) / 2 * TRAVEL_COPIES);
        match self.work.home.loans.get_mut(&id) {
            None if applied.is_none() => self.send_note(
                lender,
                id,
                LoanNote::Return(since, self.no_changes(self.work.term)),
            ),
            Some(Loan {
                stage: Stage::Offered | Stage::Arriving | Stage::Held,
                ..
            })
            | None => {}
            Some(_) if !chunk.follows(received) => {
                self.send_note(lender, id, LoanNote::More(received.0, received.1));
            }
            Some(_)
                if chunk.bytes.len() as u64 >= KEPT_LARGE_BYTES
                    && self.keyspace.loans().borrowed_bytes() > bytes_max =>
            {
                self.refuse_if_alone_too_large(id, bytes_max);
            }
            Some(loan) => {
                let may_wait = loan.stage == Stage::Requested
                    && chunk.is_last
                    && (chunk.bytes.len() as u64) < KEPT_LARGE_BYTES;
                (loan.stage, loan.offer) = (Stage::Offered, Some((since, chunk)));
                if !may_wait {
                    self.borrow(id);
                }
            }
        }
    }

    /// Proposes the received chunk of borrowed keys to this shard's log, if there is one.
    pub(super) fn borrow(&mut self, id: LoanId) {
        if let Some(loan) = self.work.home.loans.get_mut(&id)
            && let Some((since, chunk)) = loan.offer.take()
        {
            loan.stage = match chunk.is_last {
                true => Stage::Held,
                false => Stage::Arriving,
            };
            loan.parcel_bytes = chunk.offset + chunk.bytes.len() as u64;
            loan.held_tick = self.env.now_tick;
            let step = LoanStep::Borrow(id, (loan.lender, since), chunk);
            self.propose(Proposed::Borrow, id, &step);
        }
    }

    /// Once all keys borrowed under `ids` have arrived, proposes them to the log. Until then, returns a shard
    /// whose keys are still awaited. Returns `Err` if the wait may be long.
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

    /// Gives up borrowing other shards' keys if those borrowed for this one request already exceed
    /// `bytes_max`. Waiting for other requests to finish would not help then.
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
                self.send_note(applied.lender, id, LoanNote::More(stream, offset));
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
            self.send_parcel(id, loan.lender, loan.since);
        }
    }

    pub(super) fn returned(&mut self, id: LoanId, since: LockedAt) {
        if self.borrowed(id).is_some_and(|loan| loan.since == since) {
            self.work.outgoing.remove(&id);
            self.work.home.returned.entry(id).or_default();
        }
    }

    /// Sends borrowed keys back again until their owning shard confirms receipt or leaves the cluster.
    pub(super) fn check_borrowed(&mut self) {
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

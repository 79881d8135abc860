//! The lending end of a loan. A lender never unlocks keys on its own: only the home (the borrowing shard)
//! knows whether a command has used them.
//!
//! A script's first round trip to remote keys lets the lender's waiting commands go first. Otherwise they
//! would wait for all round trips of all older scripts.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kvorum_base::{SlotSet, Term, UnixMillis};
use kvorum_kv::loans::{
    ByName, LoanId, LockedAt, Name, ParcelChunk, RemoteTrial, Wants, remove_all,
};
use kvorum_shard::Summary;

use super::primary::{Primary, Proposed};
use super::queue::Reserved;
use crate::format::NUMBER_MAX;
use crate::format::loans::{Age, LoanNote, LoanStep};
use crate::limits::{FEW_KEYS, LOAN_RETRY_TICKS, MANY_KEYS};

/// Another shard's request to borrow keys of this shard, while it waits for them to be free.
#[derive(Debug)]
struct LoanRequest {
    age: Age,
    knows_sizes: bool,
    wants: Arc<Wants>,
    contact_tick: u64,
    /// The locks that blocked this request at the last check; `None` if that check did not reserve its keys.
    met: Option<BTreeSet<LoanId>>,
    /// True once this request from another shard has let this shard's own requests go first.
    has_yielded: bool,
    /// True if the keys are for a cross-shard batch, so that many clients' pipelined writes wait for them.
    is_of_epoch: bool,
}

#[derive(Debug, Default)]
pub(super) struct Lender {
    requests: BTreeMap<LoanId, LoanRequest>,
    /// The keys about to be lent to other shards: their locks are proposed but not yet applied. This map is
    /// indexed by lock id, and `lending_keys` by key.
    lending: BTreeMap<LoanId, Arc<Wants>>,
    lending_keys: ByName<LoanId>,
    /// The locks whose lent keys are being returned, with a chunk of them proposed. True if it is the last.
    returning: BTreeMap<LoanId, bool>,
    /// For each lock on lent keys, the priority and tick of the last message that asked for the keys back.
    recalled: BTreeMap<LoanId, (Age, u64)>,
    /// The tick of the last check whether blocked clients (`BLPOP`) wait for keys that are lent out.
    awaited_tick: u64,
}

impl Lender {
    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        self.requests.is_empty() && self.lending.is_empty()
    }

    pub(super) fn has_proposed_locks(&self) -> bool {
        !self.lending.is_empty()
    }

    pub(super) fn requests(&self) -> impl Iterator<Item = (Age, LoanId)> {
        self.requests.iter().map(|(id, ask)| (ask.age, *id))
    }

    /// Returns the id of a proposed but unapplied lock that lends this key to another shard, if there is one.
    pub(super) fn lending(&self, name: &[u8]) -> Option<LoanId> {
        match self.lending.first_key_value()? {
            (id, wants) if wants.is_all() => Some(*id),
            _ => self.lending_keys.get(name).copied(),
        }
    }

    pub(super) fn is_lending_any_of(&self, state: &Summary, slots: &SlotSet) -> bool {
        self.lending
            .values()
            .any(|wants| state.wants_any_of(wants, slots))
    }
}

impl Primary<'_> {
    pub(super) fn receive_request(
        &mut self,
        id: LoanId,
        age: Age,
        knows_sizes: bool,
        mut wants: Arc<Wants>,
    ) {
        let lender = &self.work.lender;
        if self.keyspace.loans().locks().contains_key(&id) || lender.lending.contains_key(&id) {
            return;
        }
        let is_of_epoch = wants.parts().is_some();
        if is_of_epoch && !lender.requests.contains_key(&id) {
            match self.resolve_parts(&wants) {
                Some(resolved) => wants = Arc::new(resolved),
                None => return self.send_note(id.home, id, LoanNote::NotHere),
            }
        }
        let (lender, contact_tick) = (&mut self.work.lender, self.env.now_tick);
        let ask = lender.requests.entry(id).or_insert(LoanRequest {
            age,
            knows_sizes,
            wants,
            contact_tick,
            met: None,
            has_yielded: false,
            is_of_epoch,
        });
        (ask.age, ask.contact_tick) = (ask.age.min(age), contact_tick);
    }

    /// Grants, refuses or requeues another shard's request to borrow keys, when its turn in the queue comes.
    pub(super) fn serve_loan_request(
        &mut self,
        id: LoanId,
        reserved: &mut Reserved,
        reads_wait: bool,
    ) {
        let Some(mut ask) = self.work.lender.requests.remove(&id) else {
            return;
        };
        if let Some(mut met) = ask.met.take().filter(|_| ask.wants.keys.len() > FEW_KEYS) {
            met.retain(|lock| self.is_standing(*lock));
            if self.work.sealing.is_empty() && (!met.is_empty() || reserved.meets(&ask.wants)) {
                return self.keep_waiting(id, ask, met, reserved);
            }
        }
        if ask.wants.keys.len() <= MANY_KEYS && !self.keyspace.table().can_lend(&ask.wants)
            || !self.may_try(&ask.wants)
        {
            return self.send_note(id.home, id, LoanNote::NotHere);
        }
        let (bytes, large) = self.sizes_of(&ask.wants);
        if !ask.knows_sizes && !large.is_empty() {
            return self.send_note(id.home, id, LoanNote::Large(large));
        }
        let locks = self.locks_in_the_way(&ask.wants);
        let is_sealing = self
            .work
            .sealing
            .iter()
            .any(|(slots, _)| self.keyspace.table().wants_any_of(&ask.wants, slots));
        if is_sealing {
            self.work.lender.requests.insert(id, ask);
        } else if !locks.is_empty()
            || reserved.meets(&ask.wants)
            || self.yields(&mut ask, reads_wait)
        {
            self.keep_waiting(id, ask, locks, reserved);
        } else if bytes > self.loan_bytes_max(id.home) || ask.wants.bytes() > self.step_bytes_max()
        {
            self.send_note(id.home, id, LoanNote::TooLarge);
        } else {
            let step = LoanStep::Lend(id, Cow::Borrowed(&ask.wants));
            self.propose(Proposed::Lend, id, &step);
            if ask.is_of_epoch {
                self.work.passed_epochs.note(self.env.now_tick);
            }
            let lender = &mut self.work.lender;
            lender
                .lending_keys
                .extend(ask.wants.keys.keys().map(|name| (Arc::clone(name), id)));
            lender.lending.insert(id, ask.wants);
        }
    }

    /// Returns whether another shard's request to lock free keys should let younger local requests go first.
    /// True for a script's first attempt to run commands on a large value here. Without this rule, plain
    /// commands would wait for every round trip of every older script.
    ///
    /// Writes need one more scan of the queue, and reads need the proposed unlock to be applied. Neither
    /// depends on another request, so yielding cannot deadlock.
    fn yields(&mut self, ask: &mut LoanRequest, reads_wait: bool) -> bool {
        if RemoteTrial::of(&ask.wants).is_none_or(|trial| trial.fixed.clock != UnixMillis::ZERO) {
            return false;
        }
        let is_first_pass = !std::mem::replace(&mut ask.has_yielded, true);
        self.work.needs_pass |= is_first_pass;
        let is_returning = |name: &Name| self.keyspace.loans().lock_on(name).is_some();
        is_first_pass || reads_wait && ask.wants.keys.keys().any(is_returning)
    }

    /// Requeues another shard's request for keys that are in use, and asks their current borrowers to return
    /// them.
    fn keep_waiting(
        &mut self,
        id: LoanId,
        mut ask: LoanRequest,
        locks: BTreeSet<LoanId>,
        reserved: &mut Reserved,
    ) {
        if locks.iter().all(|lock| self.is_reachable(lock.home)) {
            self.recall(locks.iter().copied(), ask.age);
            reserved.add(&ask.wants);
            ask.met = Some(locks);
        } else if ask.is_of_epoch {
            return self.send_note(id.home, id, LoanNote::NotHere);
        }
        self.work.lender.requests.insert(id, ask);
    }

    /// Returns whether the lock on keys lent to another shard is applied or proposed, and its release is not.
    fn is_standing(&self, id: LoanId) -> bool {
        let lender = &self.work.lender;
        (self.keyspace.loans().locks().contains_key(&id) || lender.lending.contains_key(&id))
            && lender.returning.get(&id) != Some(&true)
    }

    /// Returns whether this shard may run the commands in `wants` tentatively, until another shard commits
    /// them. No slot move may be delaying writes to the keys.
    pub(super) fn may_try(&self, wants: &Wants) -> bool {
        let is_held_back = |name: &Name| {
            self.driver
                .holds_back(self.keyspace.slot_of(name), self.env.now_tick)
        };
        wants.trial.is_empty() || self.driver.is_idle() || !wants.keys.keys().any(is_held_back)
    }

    /// Returns the locks of lent keys that would block a command on the keys in `wants` if it were proposed
    /// now.
    pub(super) fn locks_in_the_way(&self, wants: &Wants) -> BTreeSet<LoanId> {
        let (loans, lender) = (self.keyspace.loans(), &self.work.lender);
        let stays = |id: &LoanId| lender.returning.get(id) != Some(&true);
        if lender.lending.is_empty() && !loans.locks().keys().any(stays) {
            return BTreeSet::new();
        }
        if wants.is_all() || wants.keys.len() > MANY_KEYS {
            let locked = loans.locks().iter().map(|(id, lock)| (id, &lock.wants));
            let all = locked.chain(lender.lending.iter().map(|(id, wants)| (id, &**wants)));
            let meets = |other: &Wants| {
                wants.is_all()
                    || other.is_all()
                    || other.keys.keys().any(|name| wants.keys.contains_key(name))
            };
            return all
                .filter(|(id, other)| stays(id) && meets(other))
                .map(|(id, _)| *id)
                .collect();
        }
        let locks = wants
            .keys
            .keys()
            .flat_map(|name| [loans.lock_on(name), lender.lending(name)]);
        locks.flatten().filter(stays).collect()
    }

    /// Requests lent keys back from their borrowers, for a waiting request of this age (older ones win).
    pub(super) fn recall(&mut self, locks: impl IntoIterator<Item = LoanId>, age: Age) {
        for id in locks {
            let told = self.work.lender.recalled.get(&id);
            if told.is_none_or(|(told, tick)| age < *told || self.is_overdue(*tick)) {
                self.work
                    .lender
                    .recalled
                    .insert(id, (age, self.env.now_tick));
                self.send_note(id.home, id, LoanNote::Recall(age));
            }
        }
    }

    pub(crate) fn recall_awaited(&mut self, is_awaited: impl Fn(&[u8]) -> bool) {
        if std::mem::replace(&mut self.work.lender.awaited_tick, self.env.now_tick)
            != self.env.now_tick
        {
            let locks = self.keyspace.loans().locks().iter();
            let awaited =
                locks.filter(|(_, lock)| lock.wants.keys.keys().any(|name| is_awaited(name)));
            let age = self.work.next_age(self.group);
            self.recall(awaited.map(|(id, _)| *id), age);
        }
    }

    pub(super) fn lend_ended(&mut self, id: LoanId) {
        let lender = &mut self.work.lender;
        if let Some(wants) = lender.lending.remove(&id) {
            remove_all(&mut lender.lending_keys, &wants);
        }
        if self.keyspace.loans().locks().contains_key(&id) {
            self.out.counters.loans += 1;
            self.offer(id);
        } else {
            lender.recalled.remove(&id);
            self.send_note(id.home, id, LoanNote::NotHere);
        }
    }

    fn offer(&mut self, id: LoanId) {
        self.send_parcel(id, id.home, self.keyspace.loans().locks()[&id].since);
    }

    /// Handles a chunk of the changes that another shard sends back when it returns borrowed keys.
    pub(super) fn comes_back(&mut self, id: LoanId, since: LockedAt, chunk: ParcelChunk) {
        if self.work.lender.returning.contains_key(&id) {
            return;
        }
        match self.lock(id) {
            Some(lock) if lock.since == since && chunk.follows(lock.received()) => {
                self.work.lender.returning.insert(id, chunk.is_last);
                // If a third shard also borrows keys here, it will soon send another request. Delay logging
                // the return of these keys, so that the return and that request share one log entry.
                let is_of_other_home = |other: &LoanId| {
                    other.home != id.home
                        && self.is_standing(*other)
                        && self.is_reachable(other.home)
                };
                let may_wait =
                    chunk.is_last && self.keyspace.loans().locks().keys().any(is_of_other_home);
                let step = LoanStep::Return(id, since, chunk);
                match may_wait {
                    true => self.defer(Proposed::Return(since), id, &step),
                    false => self.propose(Proposed::Return(since), id, &step),
                }
            }
            _ => self.answer_return(id, since),
        }
    }

    pub(super) fn return_ended(&mut self, id: LoanId, since: LockedAt) {
        self.work.lender.returning.remove(&id);
        if !self.keyspace.loans().locks().contains_key(&id) {
            self.work.lender.recalled.remove(&id);
            self.work.outgoing.remove(&id);
        }
        self.answer_return(id, since);
    }

    fn answer_return(&mut self, id: LoanId, since: LockedAt) {
        let note = match self.lock(id).filter(|lock| lock.since == since) {
            Some(lock) => LoanNote::More(lock.received().0, lock.received().1),
            // The lock is newer than the applied state here, so this primary may be deposed. It must not
            // confirm that the keys are back.
            None if (self.work.term, self.applied) < since => return,
            None => LoanNote::Returned(since),
        };
        self.send_note(id.home, id, note);
    }

    /// Reminds other shards of the keys still lent to them, and drops borrow requests that they stopped
    /// repeating.
    pub(super) fn check_locks(&mut self) {
        let now_tick = self.env.now_tick;
        self.work.lender.requests.retain(|_, ask| {
            now_tick
                < ask.contact_tick
                    + 3 * (LOAN_RETRY_TICKS
                        + ask.wants.keys.len() as u64 / super::home::REQUESTED_KEYS_PER_TICK)
        });
        for (id, lock) in self.keyspace.loans().locks() {
            match self.is_retired(id.home) {
                true => self.comes_back(*id, lock.since, self.no_changes(Term(NUMBER_MAX))),
                false => self.offer(*id),
            }
        }
    }
}

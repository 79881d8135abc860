//! Work on a keyspace that is too long for the event loop.
//!
//! At the end of its turn the group hands the keyspace to the shell, with the jobs that have come up
//! ([`Effect::RunLongStep`]). An event brings it back with their results. Whoever asked for a job then finds
//! its result, and goes on as if it had just done the work.
//!
//! Meanwhile the state is *away*: the replica applies, reads and lends nothing. It still leads, takes
//! requests in and commits them, for which a [stand-in](Keyspace::stand_in) is enough. Deadlines pause
//! ([`kvorum_front::Front::note_busy`]). A snapshot may replace the state; then the results are dropped.

use bytes::Bytes;
use kvorum_base::GroupId;
use kvorum_front::RequestKey;
use kvorum_kv::loans::{LoanId, LockedAt};
use kvorum_kv::{Command, Keyspace, Pace, Spec, Terms};
use kvorum_resp::ArgsBuf;

use crate::effect::{Discarded, Effect};
use crate::format::loans::command_in;
use crate::group::Group;
use crate::limits::AWAY_TICKS_MAX;
use crate::shared::Shared;
use crate::transactions::apply::{Ran, apply_step, look, run_as_step};
use crate::transactions::pack;

/// A keyspace with work to do.
#[derive(Debug)]
pub struct LongStep {
    pub(crate) group: GroupId,
    ticket: u64,
    keyspace: Keyspace,
    jobs: Jobs,
    results: Results,
}

/// The next command of the entry that is being applied.
#[derive(Debug)]
pub(crate) struct ApplyJob {
    pub(crate) logged: Bytes,
    /// Its reply is kept as a receipt.
    pub(crate) has_id: bool,
    pub(crate) entry: LockedAt,
    /// `None` for a step of a loan.
    pub(crate) terms: Option<Terms>,
}

#[derive(Debug)]
pub(crate) struct ReadJob {
    pub(crate) request: RequestKey,
    pub(crate) spec: &'static Spec,
    pub(crate) args: ArgsBuf,
    pub(crate) terms: Terms,
}

#[derive(Default, Debug)]
struct Jobs {
    read: Option<ReadJob>,
    parcel: Option<(LoanId, LockedAt)>,
    apply: Option<ApplyJob>,
}

#[derive(Default, Debug)]
struct Results {
    read: Option<(RequestKey, Ran)>,
    parcel: Option<((LoanId, LockedAt), Bytes)>,
    apply: Option<Ran>,
    /// The work of `apply`.
    units: u64,
}

/// The long steps of one state. No part of what is replicated.
#[derive(Default, Debug)]
pub(crate) struct LongSteps {
    /// The ticket of the one that has the keyspace.
    away: Option<u64>,
    /// The last tick at which the state was here.
    home_tick: u64,
    jobs: Jobs,
    results: Results,
}

impl LongStep {
    /// Does the work. It may take as long as the limits allow.
    pub fn run(&mut self) {
        let (keyspace, results) = (&mut self.keyspace, &mut self.results);
        let long = |terms| Terms {
            pace: Some(Pace::Long),
            ..terms
        };
        let Jobs {
            read,
            parcel,
            apply,
        } = std::mem::take(&mut self.jobs);
        if let Some(job) = read {
            results.read = Some((
                job.request,
                look(keyspace, (job.spec, job.args.as_args()), long(job.terms)),
            ));
        }
        if let Some(lock) = parcel {
            results.parcel = pack(keyspace, lock).map(|bytes| (lock, bytes));
        }
        let spent = keyspace.spent();
        results.apply = apply.map(|job| match command_in(&job.logged).zip(job.terms) {
            Some((command, terms)) => run_as_step(
                keyspace,
                (&job.logged, &Command::decode(command)),
                long(terms),
                job.has_id,
            ),
            None => {
                apply_step(keyspace, &job.logged, job.entry, u64::MAX);
                Ran::default()
            }
        });
        results.units = keyspace.spent() - spent;
    }
}

impl LongSteps {
    pub(crate) fn is_away(&self) -> bool {
        self.away.is_some()
    }

    pub(super) fn tick_at_home(&mut self, now_tick: u64) {
        self.home_tick = now_tick;
    }

    pub(crate) fn has_read(&self, request: RequestKey) -> bool {
        self.jobs
            .read
            .as_ref()
            .is_some_and(|job| job.request == request)
    }

    /// Whether apply has to wait for one.
    pub(crate) fn holds_up_apply(&self) -> bool {
        self.is_away() || self.jobs.apply.is_some()
    }

    pub(crate) fn apply(&mut self, job: ApplyJob) {
        self.jobs.apply = Some(job);
    }

    pub(crate) fn take_applied(&mut self) -> Option<Ran> {
        self.results.apply.take()
    }

    /// One read goes at a time. The others ask again.
    pub(crate) fn read(&mut self, job: impl FnOnce() -> ReadJob) {
        self.jobs.read.get_or_insert_with(job);
    }

    pub(crate) fn take_read(&mut self, request: RequestKey) -> Option<Ran> {
        Some(self.results.read.take_if(|(own, _)| *own == request)?.1)
    }

    /// No read waits any more: it has gone elsewhere.
    pub(crate) fn forget_read(&mut self) {
        (self.jobs.read, self.results.read) = (None, None);
    }

    /// The parcel of a loan, if it is packed. If not, that is done soon.
    pub(crate) fn parcel(&mut self, lock: (LoanId, LockedAt)) -> Option<Bytes> {
        let packed = self.results.parcel.take_if(|(own, _)| *own == lock);
        if packed.is_none() {
            self.jobs.parcel.get_or_insert(lock);
        }
        Some(packed?.1)
    }
}

impl Group {
    pub(crate) fn is_away(&self) -> bool {
        self.state
            .as_ref()
            .is_some_and(|state| state.long_steps.is_away())
    }

    /// Hands the keyspace over, if there is a job.
    pub(super) fn maybe_begin_long_step(&mut self, shared: &mut Shared) {
        let has_jobs =
            |Jobs {
                 read,
                 parcel,
                 apply,
             }: &Jobs| read.is_some() || parcel.is_some() || apply.is_some();
        let (stands_still, now_tick) = (self.stands_still(), shared.now_tick);
        let Some(state) = &mut self.state else { return };
        let LongSteps {
            jobs,
            results,
            home_tick,
            ..
        } = &state.long_steps;
        // Expiry, upkeep and snapshots happen at ticks, and need the state.
        if !has_jobs(jobs)
            || results.apply.is_some()
            || stands_still
            || now_tick > home_tick + AWAY_TICKS_MAX
        {
            return;
        }
        shared.counters.long_steps += 1;
        let (ticket, stand_in) = (shared.counters.long_steps, state.keyspace.stand_in());
        state.long_steps.away = Some(ticket);
        shared.outbox.later(Effect::RunLongStep(Box::new(LongStep {
            group: self.id,
            ticket,
            keyspace: std::mem::replace(&mut state.keyspace, stand_in),
            jobs: std::mem::take(&mut state.long_steps.jobs),
            results: std::mem::take(&mut state.long_steps.results),
        })));
    }

    /// Takes the keyspace back. Gives what is left to free: the stand-in holds all that was written over.
    pub(crate) fn end_long_step(
        &mut self,
        mut step: Box<LongStep>,
        shared: &mut Shared,
    ) -> Discarded {
        if let Some(state) = self
            .state
            .as_mut()
            .filter(|state| state.long_steps.away == Some(step.ticket))
        {
            std::mem::swap(&mut state.keyspace, &mut step.keyspace);
            self.timing.count_work(step.results.units);
            (state.long_steps.away, state.long_steps.results) =
                (None, std::mem::take(&mut step.results));
            self.transactions.look_again();
            shared.notices.groups_changed = true;
        }
        Discarded::new(step)
    }
}

//! Work on a keyspace outside the event loop.
//!
//! At the end of a turn the group hands the keyspace to the shell, with the jobs that have come up
//! ([`Effect::RunLongStep`]). An event brings it back with their results. Whoever asked for a job then finds
//! its result, and goes on as if it had just done the work.
//!
//! Meanwhile the state is *away*: the replica applies, reads and lends nothing. It still leads, takes
//! requests in and commits them, for which a [stand-in](Keyspace::stand_in) is enough. A snapshot may replace
//! the state; then the results are dropped.
//!
//! A *long* step may take seconds, so deadlines pause ([`kvorum_front::Front::note_busy`]). A *parallel* step
//! takes milliseconds, and only serves to use another core. A busy shard is away nearly all the time, so
//! such a step pauses nothing unless it is late, and its stand-in mostly hides the keys.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::GroupId;
use kvorum_front::RequestKey;
use kvorum_kv::loans::{LoanId, LockedAt};
use kvorum_kv::{Keyspace, Pace, Spec, Terms};
use kvorum_resp::ArgsBuf;
use kvorum_shard::{Ran, look, pack};

use super::offload::{Applied, ApplyJob, Costs, Extent};
use crate::effect::{Discarded, Effect};
use crate::group::Group;
use crate::limits::PARALLEL_STEP_TICKS;
use crate::shared::Shared;

/// A keyspace with work to do.
#[derive(Debug)]
pub struct LongStep {
    pub(crate) group: GroupId,
    away: Away,
    keyspace: Keyspace,
    read: Option<ReadJob>,
    parcel: Option<(LoanId, LockedAt)>,
    apply: Option<ApplyJob>,
    results: Results,
}

/// The step that has a keyspace.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Away {
    /// Tells it from all other steps of this node.
    ticket: u64,
    is_parallel: bool,
    began_tick: u64,
    /// The read that it runs.
    read: Option<RequestKey>,
    /// The stand-in finds no keys.
    hides_keys: bool,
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
    apply: Option<Extent>,
}

#[derive(Default, Debug)]
struct Results {
    read: Option<(RequestKey, Ran)>,
    parcel: Option<((LoanId, LockedAt), Bytes)>,
    apply: Option<Applied>,
}

/// The long steps of one state. No part of what is replicated.
#[derive(Default, Debug)]
pub(crate) struct LongSteps {
    away: Option<Away>,
    /// The state was away at a tick, whose work on it is still to be done.
    pub(super) has_missed_tick: bool,
    pub(super) costs: Costs,
    jobs: Jobs,
    results: Results,
}

impl LongStep {
    /// Whether it only serves to use another core. Then it is short, and may wait for a thread.
    #[must_use]
    pub fn is_parallel(&self) -> bool {
        self.away.is_parallel
    }

    /// Does the work. It may take as long as the limits allow.
    pub fn run(&mut self) {
        let (keyspace, results) = (&mut self.keyspace, &mut self.results);
        if let Some(job) = self.read.take() {
            let terms = Terms {
                pace: Some(Pace::Long),
                ..job.terms
            };
            results.read = Some((
                job.request,
                look(keyspace, (job.spec, job.args.as_args()), terms),
            ));
        }
        if let Some(lock) = self.parcel {
            results.parcel = pack(keyspace, lock).map(|bytes| (lock, bytes));
        }
        results.apply = self.apply.take().map(|job| job.run(keyspace));
    }
}

impl LongSteps {
    pub(crate) fn is_away(&self) -> bool {
        self.away.is_some()
    }

    pub(crate) fn has_read(&self, request: RequestKey) -> bool {
        self.jobs
            .read
            .as_ref()
            .is_some_and(|job| job.request == request)
            || self.away.is_some_and(|away| away.read == Some(request))
    }

    /// Whether apply has to wait for one.
    pub(crate) fn holds_up_apply(&self) -> bool {
        self.is_away() || self.jobs.apply.is_some()
    }

    pub(super) fn apply(&mut self, extent: Extent) {
        self.jobs.apply = Some(extent);
    }

    pub(super) fn take_applied(&mut self) -> Option<Applied> {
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
    fn away(&self) -> Option<Away> {
        self.state.as_ref()?.long_steps.away
    }

    pub(crate) fn is_away(&self) -> bool {
        self.away().is_some()
    }

    pub(crate) fn is_away_long(&self) -> bool {
        self.away().is_some_and(|away| !away.is_parallel)
    }

    /// Whether the step that has the state pauses deadlines.
    pub(crate) fn pauses_deadlines(&self, now_tick: u64) -> bool {
        self.away().is_some_and(|away| {
            !away.is_parallel || now_tick >= away.began_tick + PARALLEL_STEP_TICKS
        })
    }

    pub(crate) fn hides_keys(&self) -> bool {
        self.away().is_some_and(|away| away.hides_keys)
    }

    /// The keyspace, if keys can be looked up in it.
    pub(crate) fn keys(&self) -> Option<&Keyspace> {
        self.keyspace().filter(|_| !self.hides_keys())
    }

    /// Hands the keyspace over, if there is a job.
    pub(crate) fn maybe_begin_long_step(&mut self, shared: &mut Shared) {
        let stands_still = self.stands_still();
        let Some(state) = &mut self.state else { return };
        let LongSteps { jobs, results, .. } = &mut state.long_steps;
        let only_applies = jobs.read.is_none() && jobs.parcel.is_none();
        if only_applies && jobs.apply.is_none() || results.apply.is_some() || stands_still {
            return;
        }
        let Jobs {
            read,
            parcel,
            apply,
        } = std::mem::take(jobs);
        let is_parallel = only_applies && apply == Some(Extent::Parallel);
        shared.counters.parallel_steps += u64::from(is_parallel);
        shared.counters.long_steps += u64::from(!is_parallel);
        let away = Away {
            ticket: shared.counters.parallel_steps + shared.counters.long_steps,
            is_parallel,
            began_tick: shared.now_tick,
            read: read.as_ref().map(|job| job.request),
            hides_keys: is_parallel && !shared.needs_keys_of(&state.keyspace),
        };
        let apply = apply.map(|extent| {
            let entry = self
                .raft
                .entry(state.applied.next())
                .expect("the entry that is being applied");
            let waiting = self
                .batches
                .applying(entry.index, entry.term)
                .map_or(&[][..], |batch| &batch.replies);
            ApplyJob {
                entry: entry.clone(),
                place: state.begun,
                awaited: waiting.iter().map(|to| to.is_awaited()).collect(),
                moves: Arc::clone(&state.moves),
                bounds: extent.bounds(&shared.config),
            }
        });
        let stand_in = state.keyspace.stand_in(!away.hides_keys);
        shared.outbox.later(Effect::RunLongStep(Box::new(LongStep {
            group: self.id,
            away,
            keyspace: std::mem::replace(&mut state.keyspace, stand_in),
            read,
            parcel,
            apply,
            results: std::mem::take(results),
        })));
        state.long_steps.away = Some(away);
    }

    /// Takes the keyspace back. Gives what may take long to free: keys and views of the stand-in hold all
    /// that was written over.
    pub(crate) fn end_long_step(
        &mut self,
        mut step: Box<LongStep>,
        shared: &mut Shared,
    ) -> Option<Discarded> {
        let Some(state) = self
            .state
            .as_mut()
            .filter(|state| state.long_steps.away == Some(step.away))
        else {
            return Some(Discarded::new(step));
        };
        std::mem::swap(&mut state.keyspace, &mut step.keyspace);
        if let Some(applied) = &step.results.apply {
            self.timing.count_work(applied.units);
            if !self.raft.is_leader() {
                state.keyspace.reset_lookups(step.keyspace.lookups());
            }
        }
        (state.long_steps.away, state.long_steps.results) =
            (None, std::mem::take(&mut step.results));
        if !step.is_parallel() {
            self.transactions.look_again();
            shared.notices.groups_changed = true;
        }
        // Memory may have run out meanwhile, and only the stand-in has dropped its views.
        let views = shared
            .is_memory_exhausted
            .then(|| state.keyspace.take_view_contents());
        (!step.away.hides_keys || step.keyspace.has_views() || views.is_some())
            .then(|| Discarded::new((step, views)))
    }
}

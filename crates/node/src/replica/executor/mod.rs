//! Owns a replica's state (its shard), which is absent, on the disk, on the event loop or on a worker thread.
//!
//! At the end of a turn the executor hands the shard to the shell, with the jobs in its [`Queue`]
//! ([`crate::Effect::RunLongStep`]). An event brings it back with their results. The caller that queued a job
//! then finds its result, and continues as if it had just done the work.
//!
//! Meanwhile the state is *away*: the replica applies, reads and lends nothing. It still leads, admits
//! requests and commits them, for which a read-only [`Summary`] is enough. If a snapshot replaces the state
//! meanwhile, the results are dropped.
//!
//! A *long* step may take seconds, so request timeouts pause ([`kvorum_front::Front::note_busy`]). A
//! *parallel* step takes milliseconds, and only serves to use another core. A busy shard is away nearly all
//! the time, so such a step pauses no timeout unless it is late, and its summary usually has no keys.
//!
//! If it paused timeouts, the failover of a busy shard would take seconds. If its summary had the keys, each
//! write would copy part of a bucket; so it has them only for eviction, ranges or an operator.

pub(crate) mod queue;

use std::collections::BTreeSet;

use kvorum_base::{Bug, Index};
use kvorum_front::RequestKey;
use kvorum_kv::LEVEL_FLOOR;
use kvorum_shard::precautions::LogPosition;
use kvorum_shard::{ApplyJob, Shard, Summary, Whole};

use crate::background::{Background, Chore};
use crate::effect::Discarded;
use crate::env::Env;
use crate::eviction::Eviction;
use crate::format::wal::SnapshotRef;
use crate::limits::{
    EXPIRY_STALL_TICKS, PARALLEL_STEP_TICKS, PART_TIMEOUT_TICKS, STALLED_TICKS,
    UPKEEP_STEPS_PER_TICK,
};
use crate::long_step::ShardStep;
use crate::status::Counters;
use queue::{Extent, Queue};

#[derive(Default, Debug)]
enum State {
    /// The replica waits for the primary's snapshot.
    #[default]
    Absent,
    Loading(Loading),
    Here(Box<Shard>),
    Away(Box<Summary>, Step),
}

/// Describes a replica whose key-value data is still on the disk, and has yet to be loaded into memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Loading {
    pub(crate) file: Option<SnapshotRef>,
    /// The size of the largest snapshot file. It counts as used memory, to reserve room for the loaded state.
    pub(crate) bytes: u64,
    pub(crate) phase: LoadPhase,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LoadPhase {
    /// Another thread is loading the state after the node's start.
    AtStart,
    /// No load is running, because a snapshot is arriving or the replica is paused.
    Unloaded,
    /// Another thread is loading the state again, since a snapshot transfer was aborted or a pause has ended.
    Reloading,
}

/// The job of the worker thread that currently has the shard.
#[derive(Clone, Copy, Debug)]
struct Step {
    ticket: u64,
    is_parallel: bool,
    began_tick: u64,
    read: Option<RequestKey>,
}

#[derive(Default, Debug)]
pub(crate) struct Executor {
    state: State,
    queue: Queue,
    applied_tick: u64,
    /// True if apply must stop at the next entry boundary, so that the next tick can take a snapshot.
    awaits_whole: bool,
    /// True if the last applied entry could not remove all expired keys.
    has_expiry_backlog: bool,
    /// The commands, by log position, before which applying must pause. Their entries are not begun yet.
    pub(crate) pauses: BTreeSet<LogPosition>,
    /// The applied index at which an operator paused this replica and its state was unloaded. Set only if the
    /// shard held no keys borrowed from other shards at that point.
    pub(crate) unborrowed_at: Option<Index>,
}

impl Executor {
    /// Returns the shard's metadata, readable even while a worker thread has the shard; `None` if not loaded.
    #[inline]
    pub(crate) fn summary(&self) -> Option<&Summary> {
        match &self.state {
            State::Here(shard) => Some(shard),
            State::Away(summary, _) => Some(summary),
            State::Absent | State::Loading(_) => None,
        }
    }

    pub(crate) fn summary_mut(&mut self) -> Option<&mut Summary> {
        match &mut self.state {
            State::Here(shard) => Some(shard),
            State::Away(summary, _) => Some(summary),
            State::Absent | State::Loading(_) => None,
        }
    }

    #[inline]
    pub(crate) fn has_state(&self) -> bool {
        self.summary().is_some()
    }

    /// Returns the shard, unless a worker thread has it, and the queue of jobs for a worker thread.
    #[inline]
    pub(crate) fn here(&mut self) -> Option<(&mut Shard, &mut Queue)> {
        match &mut self.state {
            State::Here(shard) => Some((shard, &mut self.queue)),
            _ => None,
        }
    }

    /// Returns the shard if it is on the event loop and no entry is partly applied.
    pub(crate) fn whole(&self) -> Option<Whole<'_>> {
        match &self.state {
            State::Here(shard) => shard.whole(),
            _ => None,
        }
    }

    pub(crate) fn loading(&self) -> Option<Loading> {
        match self.state {
            State::Loading(loading) => Some(loading),
            _ => None,
        }
    }

    pub(crate) fn is_loading(&self) -> bool {
        self.loading().is_some()
    }

    /// Returns whether the replica's state is being loaded, and no pause holds it up until an operator acts.
    pub(crate) fn loads_soon(&self) -> bool {
        self.is_loading() && self.pauses.is_empty()
    }

    fn step(&self) -> Option<Step> {
        match self.state {
            State::Away(_, step) => Some(step),
            _ => None,
        }
    }

    pub(crate) fn is_away(&self) -> bool {
        self.step().is_some()
    }

    pub(crate) fn is_away_long(&self) -> bool {
        self.step().is_some_and(|step| !step.is_parallel)
    }

    /// Returns whether one step on a worker has kept the shard from applying others for a noticeable time.
    pub(crate) fn is_stalled(&self, now_tick: u64) -> bool {
        self.step().is_some_and(|step| {
            let ticks = if step.is_parallel {
                PARALLEL_STEP_TICKS
            } else {
                STALLED_TICKS
            };
            now_tick >= step.began_tick + ticks
        })
    }

    /// Returns whether the state has buffered the first parts of a batch that spans several entries.
    pub(crate) fn has_parts(&self) -> bool {
        self.summary()
            .is_some_and(|state| !state.header().parts.is_empty())
    }

    /// Returns whether request timeouts are suspended, for a slow worker job or a batch arriving in parts.
    pub(crate) fn pauses_deadlines(&self, now_tick: u64) -> bool {
        self.step().is_some_and(|step| {
            !step.is_parallel || now_tick >= step.began_tick + PARALLEL_STEP_TICKS
        }) || self.has_parts() && now_tick < self.applied_tick + PART_TIMEOUT_TICKS
    }

    pub(crate) fn has_read(&self, request: RequestKey) -> bool {
        self.queue.has_read(request) || self.step().is_some_and(|step| step.read == Some(request))
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.summary().map_or(0, Summary::memory_bytes)
    }

    /// Returns the size of the shard's keys and values in bytes, or an estimate while it loads.
    pub(crate) fn logical_bytes(&self) -> u64 {
        let loading = || self.loading().map_or(0, |loading| loading.bytes);
        self.summary().map_or_else(loading, Summary::logical_bytes)
    }

    /// Returns whether a non-empty state is in memory or being loaded, so that unloading would free memory.
    pub(crate) fn has_state_to_unload(&self) -> bool {
        (self.summary()).is_some_and(|state| state.applied() > Index::ZERO)
            || (self.loading()).is_some_and(|loading| loading.phase != LoadPhase::Unloaded)
    }

    /// Replaces or removes the shard. Returns the old state, which may take long to free.
    pub(crate) fn replace(&mut self, shard: Option<Box<Shard>>) -> Discarded {
        if let Some(shard) = &shard {
            self.pauses
                .retain(|position| position.index > shard.applied());
        }
        let old = std::mem::replace(&mut self.state, shard.map_or(State::Absent, State::Here));
        Discarded::new((old, std::mem::take(&mut self.queue)))
    }

    pub(crate) fn set_loading(&mut self, loading: Loading) {
        assert!(!self.has_state(), "a state in memory is discarded first");
        self.state = State::Loading(loading);
    }

    pub(crate) fn await_whole(&mut self, awaits: bool) {
        self.awaits_whole = awaits;
    }

    fn is_held_for_snapshot(&self) -> bool {
        self.awaits_whole && self.whole().is_some()
    }

    /// Returns the index of the entry before which applying is [paused](super::pause), if any.
    pub(crate) fn paused_at(&self) -> Option<Index> {
        Some(self.pauses.first()?.index)
    }

    pub(crate) fn may_apply(&self) -> bool {
        let is_next = |index| {
            self.summary()
                .is_some_and(|state| state.applied().next() == index)
        };
        !self.paused_at().is_some_and(is_next)
            && !self.is_held_for_snapshot()
            && !self.is_away()
            && !self.queue.holds_up_apply()
    }

    pub(crate) fn note_applied(&mut self, is_whole: bool, now_tick: u64) {
        self.applied_tick = now_tick;
        if is_whole && let State::Here(shard) = &self.state {
            self.has_expiry_backlog = shard.has_expiry_backlog();
        }
    }

    pub(crate) fn applied_tick(&self) -> u64 {
        self.applied_tick
    }

    /// Returns whether the next entries will free expired keys. False once entries have stopped arriving.
    pub(crate) fn has_expiry_backlog(&self, now_tick: u64) -> bool {
        self.has_expiry_backlog && now_tick < self.applied_tick + EXPIRY_STALL_TICKS
    }

    /// Returns whether this tick can use the shard. If a worker thread has it, the tick's work is deferred.
    pub(crate) fn begin_tick(&mut self) -> bool {
        self.queue.has_missed_tick = self.is_away();
        self.here().is_some()
    }

    pub(crate) fn has_missed_tick(&self) -> bool {
        self.queue.has_missed_tick
    }

    /// Frees garbage and indexes keys, within the budget for background work.
    pub(crate) fn do_upkeep(&mut self, background: &mut Background) {
        let Some((shard, _)) = self.here() else {
            return;
        };
        for _ in 0..UPKEEP_STEPS_PER_TICK {
            match background
                .has_room(Chore::Upkeep)
                .then(|| shard.keyspace_mut().do_upkeep())
            {
                None | Some(0) => return,
                Some(units) => background.spend(Chore::Upkeep, units),
            }
        }
    }

    /// Packs the shard and its queued jobs, to be sent to a worker thread. `job_for` builds the job that
    /// applies a log entry.
    pub(crate) fn maybe_begin_step(
        &mut self,
        job_for: impl FnOnce(Index, Extent) -> ApplyJob,
        needs_keys: bool,
        now_tick: u64,
        counters: &mut Counters,
    ) -> Option<Box<ShardStep>> {
        let Queue { jobs, results, .. } = &self.queue;
        let only_applies = jobs.read.is_none() && jobs.parcel.is_none();
        if only_applies && jobs.apply.is_none()
            || results.apply.is_some()
            || self.is_held_for_snapshot()
        {
            return None;
        }
        let State::Here(shard) = std::mem::take(&mut self.state) else {
            unreachable!("only `here` gives the queue out");
        };
        let jobs = std::mem::take(&mut self.queue.jobs);
        let is_parallel = only_applies && jobs.apply == Some(Extent::Parallel);
        counters.parallel_steps += u64::from(is_parallel);
        counters.long_steps += u64::from(!is_parallel);
        let step = Step {
            ticket: counters.parallel_steps + counters.long_steps,
            is_parallel,
            began_tick: now_tick,
            read: jobs.read.as_ref().map(|job| job.request),
        };
        self.state = State::Away(shard.summarize(needs_keys || !is_parallel), step);
        Some(Box::new(ShardStep {
            group: shard.header().group,
            ticket: step.ticket,
            is_parallel,
            read: jobs.read,
            read_units: 0,
            parcel: jobs.parcel,
            apply: (jobs.apply).map(|extent| job_for(shard.applied().next(), extent)),
            shard,
            results: std::mem::take(&mut self.queue.results),
        }))
    }

    /// Returns whether the shard that comes back from a worker thread in `step` is still the current one. It
    /// is not if a snapshot has replaced the state meanwhile.
    pub(crate) fn awaits(&self, step: &ShardStep) -> bool {
        self.step().is_some_and(|own| own.ticket == step.ticket)
    }

    /// Takes the shard back from the worker thread. Meanwhile the event loop has used a summary of the shard.
    /// Returns that summary if it may be slow to free, as its snapshots hold all data that the worker
    /// overwrote.
    pub(crate) fn end_step(
        &mut self,
        mut step: ShardStep,
        is_primary: bool,
        is_memory_exhausted: bool,
    ) -> Option<Discarded> {
        let State::Away(summary, _) = std::mem::take(&mut self.state) else {
            unreachable!("the step is awaited");
        };
        if step.results.apply.is_some() && !is_primary {
            let effects = step.shard.keyspace().effects();
            effects.reset_lookups(summary.lookups());
        }
        // If memory ran out while the worker had the shard, drop the shard's pinned snapshots now.
        let views = is_memory_exhausted.then(|| step.shard.take_view_contents());
        (self.state, self.queue.results) = (State::Here(step.shard), step.results);
        (summary.keys().is_some() || summary.has_views() || views.is_some())
            .then(|| Discarded::new((summary, views)))
    }

    /// Returns whether the state is loaded, and has a feature level at which groups serve.
    #[inline]
    pub(crate) fn has_reached_floor(&self) -> bool {
        (self.summary()).is_some_and(|state| state.level() >= LEVEL_FLOOR)
    }

    #[inline]
    pub(crate) fn has_planted(&self, bug: Bug) -> bool {
        self.summary().is_some_and(|state| state.has_planted(bug))
    }
}

/// Returns whether a shard's keys must stay readable while a worker thread has the shard. Eviction reads them
/// at any time, as does range splitting in the databases of the bit set `ordered`.
pub(crate) fn needs_keys(ordered: u16, env: &Env, eviction: &Eviction) -> bool {
    eviction.is_on() || ordered != 0 || env.now_tick < env.shows_keys_until_tick
}

//! Applies committed entries to the shard, and passes the results to the other parts of the replica.
//!
//! The replica that proposed the commands answers their clients. The others compute the same replies, and
//! cache those of writes with an id as *receipts*, to answer for the primary after a failover.

use std::sync::Arc;

use kvorum_base::{Index, ReplicaId};
use kvorum_front::AppliedEntry;
use kvorum_manager::MANAGER;
use kvorum_raft::Entry;
use kvorum_shard::{ApplyJob, Decision, Shard};

use super::Replica;
use super::commands::Applying;
use super::executor::needs_keys;
use super::requests::receipts::Receipts;
use crate::clients::Clients;
use crate::effect::{Discarded, Effect, Level};
use crate::env::Env;
use crate::format::entry::{self, Content};
use crate::long_step::{LongStep, ShardStep};
use crate::meter::Reader;
use crate::replica::executor::queue::Extent;
use crate::shared::Shared;

impl Replica {
    /// Returns whether committed entries or confirmed reads are ready to run.
    pub(crate) fn has_to_apply(&self) -> bool {
        let is_behind = (self.summary()).is_some_and(|state| state.applied() < self.raft.commit());
        is_behind && self.executor.may_apply()
            || self.requests.reads.has_confirmed() && !self.executor.is_away()
    }

    /// Applies committed entries, up to this turn's work budget. Returns whether the applied index advanced.
    pub(crate) fn apply_committed(
        &mut self,
        clients: &mut Clients,
        env: &Env,
        shared: &mut Shared,
    ) -> bool {
        if self.raft.is_leader() {
            self.led_term = Some(self.raft.term());
        }
        let commit = self.raft.commit();
        let Some(state) = self.executor.summary() else {
            return false;
        };
        if clients.front.is_congested() && self.raft.is_leader() {
            shared.out.more_to_do = true;
            return false;
        }
        let before = state.applied();
        let (mut applied, units) = (before, shared.budget.apply_units);
        while applied < commit && shared.budget.apply_units > 0 && self.executor.may_apply() {
            let next = applied.next();
            let entry = self.raft.entry(next).expect("a committed entry").clone();
            let is_whole = self.apply(&entry, clients, env, shared);
            self.executor.note_applied(is_whole, env.now_tick);
            if !is_whole {
                break;
            }
            applied = next;
            self.raft.count_applied(&entry);
        }
        if let Some(state) = self.executor.summary_mut() {
            state.free_for_work();
        }
        shared.out.more_to_do |= applied < commit && self.executor.may_apply();
        self.snapshots.count_work(units - shared.budget.apply_units);
        if applied == before {
            return false;
        }
        self.raft.applied_to(applied);
        self.maybe_judge_checkpoint(shared);
        shared.log.hint_commit(self.id, applied);
        self.raft.trim_log(env.log_cache_bytes());
        true
    }

    /// Applies an entry until the turn's work budget runs out. Returns whether the entry is fully applied.
    pub(crate) fn apply(
        &mut self,
        entry: &Entry,
        clients: &mut Clients,
        env: &Env,
        shared: &mut Shared,
    ) -> bool {
        let level_max = Some(env.config.level_max.into());
        assert!(
            entry::level(entry) <= level_max,
            "an entry of a newer program"
        );
        let mut budget = shared.budget.apply_units;
        let described = self.describe(entry);
        let publishes = described.is_some_and(|entry| clients.front.begin_entry(&entry));
        let (shard, mut host) = self.host_for(entry, clients, env, shared);
        host.publishes = publishes;
        host.choose_traces(shard.keyspace_mut());
        let decision = shard.apply(entry, &mut budget, &mut host, &env.config.precautions);
        let answered = host.count;
        shared.budget.apply_units = budget;
        let Some(decision) = decision else {
            if let Some(batch) = self.requests.batches.applying(entry.index, entry.term) {
                batch.answered(answered);
            }
            return false;
        };
        shared.out.counters.entries_applied += 1;
        if let Some(entry) = &described {
            clients.front.end_entry(entry);
        }
        match decision {
            Decision::Nothing => {}
            Decision::Changed => self.checkpoints.note_change(),
            Decision::Recovered => {
                self.requests.receipts = Receipts::after((entry.term, entry.index));
            }
            Decision::Checkpoint(hash) => {
                self.checkpoints
                    .applied(entry.index, hash, &self.raft, &mut shared.peers);
            }
            Decision::Order(taken) => {
                shared.out.counters.orders_refused += u64::from(taken.refused);
            }
            Decision::Managed(reply) => {
                shared
                    .out
                    .manager_replies
                    .push((entry.index, entry.term, reply));
                self.checkpoints.note_change();
            }
        }
        self.requests
            .end_batches(entry, &self.raft, env, &mut shared.out);
        true
    }

    /// Describes the next entry for pub/sub; `None` in the shard manager's group, whose entries publish
    /// nothing.
    fn describe(&mut self, entry: &Entry) -> Option<AppliedEntry> {
        let (shard, _) = self.executor.here().filter(|_| self.id != MANAGER)?;
        let has_run_commands = shard.keyspace().clock().get() > 0;
        Some(AppliedEntry {
            group: self.id,
            term: entry.term,
            index: entry.index,
            previous_term: has_run_commands.then(|| shard.header().term),
            is_own: self.led_term == Some(entry.term),
            is_primary: self.raft.is_leader(),
        })
    }

    /// Returns true if entries of a term that this replica has led may still come to be applied.
    pub(crate) fn may_have_to_publish(&self) -> bool {
        (self.executor.summary()).is_some_and(|state| Some(state.header().term) <= self.led_term)
    }

    fn host_for<'a>(
        &'a mut self,
        entry: &Entry,
        clients: &'a mut Clients,
        env: &'a Env,
        shared: &'a mut Shared,
    ) -> (&'a mut Shard, Applying<'a>) {
        let (shard, queue) = self.executor.here().expect("a shard to apply to");
        let host = Applying {
            group: self.id,
            at: (entry.term, entry.index),
            is_primary: self.raft.is_leader(),
            publishes: false,
            is_replicated: self.raft.is_replicated(entry.index),
            waiting: self.requests.batches.waiting_for(entry),
            count: 0,
            leads_its_term: self.raft.is_leader() && self.raft.term() == entry.term,
            driver: &mut self.moves,
            queue,
            receipts: &mut self.requests.receipts,
            epoch_replies: &mut self.requests.epoch_replies,
            unfinished: &mut self.loans.requests.unfinished,
            env,
            peers: &shared.peers,
            eviction: &shared.eviction,
            schedule: &mut shared.schedule,
            co_access: &mut shared.co_access,
            meter: &mut shared.meter,
            out: &mut shared.out,
            clients,
        };
        (shard, host)
    }

    /// Injects a bug for the simulator's checkers: applies the first entry after the snapshot twice.
    pub(crate) fn apply_next_early(&mut self, env: &Env, shared: &mut Shared) {
        if let Some(entry) = self.raft.entry(self.raft.applied().next()).cloned()
            && let Content::Commands(mut commands) = entry::content(&entry)
        {
            let mut clients = Clients::new(&env.config);
            let (shard, mut host) = self.host_for(&entry, &mut clients, env, shared);
            let (keyspace, runner) = shard.runner_for(&entry);
            host.run_commands(keyspace, runner, &mut commands, u64::MAX);
        }
    }

    /// Hands the shard to a worker thread if a job is queued, such as a slow command or a large batch.
    pub(crate) fn maybe_begin_long_step(&mut self, env: &Env, shared: &mut Shared) {
        let needs_keys = (self.summary())
            .is_some_and(|state| needs_keys(state.ordered(), env, &shared.eviction));
        let job_for = |index, extent| {
            let entry = self.raft.entry(index).expect("the entry being applied");
            let waiting = self.requests.batches.waiting_for(entry).iter();
            ApplyJob {
                entry: entry.clone(),
                precautions: Arc::clone(&env.config.precautions),
                awaited: waiting.map(|to| to.is_awaited()).collect(),
                bounds: match extent {
                    Extent::Long => (0, u64::MAX),
                    Extent::Parallel => (env.config.turn_units, env.config.timeout_units),
                },
            }
        };
        let (executor, counters) = (&mut self.executor, &mut shared.out.counters);
        if let Some(step) = executor.maybe_begin_step(job_for, needs_keys, env.now_tick, counters) {
            shared
                .out
                .later(Effect::RunLongStep(Box::new(LongStep::Shard(step))));
        }
    }

    /// Takes the shard back from a worker thread. Returns garbage that is too slow to free on the event loop.
    pub(crate) fn end_long_step(
        &mut self,
        step: Box<ShardStep>,
        env: &Env,
        shared: &mut Shared,
    ) -> Option<Discarded> {
        if !self.executor.awaits(&step) {
            return Some(Discarded::new(step));
        }
        if let Some(applied) = &step.results.apply {
            self.snapshots.count_work(applied.units);
        }
        if let Some(job) = &step.read {
            let reader = Reader::of(job.request.2, self.raft.is_leader());
            let (position, args) = ((self.id, step.shard.keyspace()), job.args.as_args());
            (shared.meter).count_read(position, reader, job.spec, args, step.read_units);
        }
        if !step.is_parallel {
            self.loans.check_again();
            shared.out.groups_changed = true;
        }
        (self.executor).end_step(*step, self.raft.is_leader(), env.is_memory_exhausted)
    }

    /// Handles another replica's report of its state hash at the checkpoint `index`.
    pub(crate) fn checkpoint_reported(
        &mut self,
        index: Index,
        replica: ReplicaId,
        hash: u64,
        shared: &mut Shared,
    ) {
        if self.raft.membership().is_voter(replica) {
            self.checkpoints.report(index, replica, hash);
            self.judge_checkpoint(index, shared);
        } else {
            let peers = &mut shared.peers;
            let (raft, checkpoints) = (&self.raft, &mut self.checkpoints);
            self.members
                .learner_reported(index, replica, hash, raft, checkpoints, peers);
        }
    }

    fn maybe_judge_checkpoint(&mut self, shared: &mut Shared) {
        if let Some(index) = self.checkpoints.take_due() {
            self.judge_checkpoint(index, shared);
            self.members.receive_learners(
                index,
                &self.raft,
                &mut self.checkpoints,
                &mut shared.peers,
            );
        }
    }

    fn judge_checkpoint(&mut self, index: Index, shared: &mut Shared) {
        if self
            .checkpoints
            .compare(index, &self.raft, &mut shared.peers, &mut shared.out)
        {
            // Clients must see no more of this diverged state. The next primary sends the correct one.
            self.raft.step_down();
            self.drop_state(shared);
        }
    }

    /// Drops this replica's state after the primary has reported that its hash differs from the majority's.
    pub(crate) fn diverged(&mut self, index: Index, hash: u64, shared: &mut Shared) {
        // Ignore the report if the state was replaced since it was hashed: that hash is then forgotten.
        let noted = self.checkpoints.hash_of(index, self.replica);
        if self.leading() || !self.executor.has_state() || noted != Some(hash) {
            return;
        }
        let text = format!(
            "this replica's state differs at checkpoint {index}: the replica drops its state and \
             gets the primary's"
        );
        shared.out.note(Level::Error, Some(self.id), text);
        self.drop_state(shared);
    }
}

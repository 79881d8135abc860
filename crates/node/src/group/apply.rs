//! Hands committed entries to the shard, and their results to the other parts of the replica.
//!
//! The replica that proposed the commands answers their clients. The others compute the same replies, and
//! keep those with an id as receipts.

use std::sync::Arc;

use kvorum_raft::Entry;
use kvorum_shard::{ApplyJob, Decision, Shard};

use super::Group;
use super::commands::Applying;
use super::receipts::Receipts;
use crate::backend::Clients;
use crate::effect::{Discarded, Effect};
use crate::format::entry::{self, Content};
use crate::long_step::LongStep;
use crate::replica::executor::queue::Extent;
use crate::shared::Shared;

impl Group {
    /// Whether entries are to be applied, or reads to be run.
    pub(crate) fn has_to_apply(&self) -> bool {
        let is_behind = (self.summary()).is_some_and(|state| state.applied() < self.raft.commit());
        is_behind && self.executor.may_apply()
            || self.reads.has_confirmed() && !self.executor.is_away()
    }

    /// Applies what is committed, as much as a turn may; says whether there was any entry.
    pub(crate) fn apply_committed(&mut self, shared: &mut Shared, clients: &mut Clients) -> bool {
        let commit = self.raft.commit();
        let Some(state) = self.executor.summary() else {
            return false;
        };
        if clients.front.is_congested() && self.raft.is_leader() {
            shared.budget.more_to_do = true;
            return false;
        }
        let before = state.applied();
        let (mut applied, units) = (before, shared.budget.apply_units);
        while applied < commit && shared.budget.apply_units > 0 && self.executor.may_apply() {
            let next = applied.next();
            let entry = self
                .raft
                .entry(next)
                .expect("a committed entry after the applied one");
            let entry = entry.clone();
            let is_whole = self.apply(&entry, shared, clients);
            self.executor.note_applied(is_whole, shared.now_tick);
            if !is_whole {
                break;
            }
            applied = next;
            self.cache.applied(entry.data.len() as u64);
        }
        if let Some(state) = self.executor.summary_mut() {
            state.free_for_work();
        }
        shared.budget.more_to_do |= applied < commit && self.executor.may_apply();
        self.timing.count_work(units - shared.budget.apply_units);
        if applied == before {
            return false;
        }
        self.raft.applied_to(applied);
        self.maybe_judge_checkpoint(shared);
        shared.log.hint_commit(self.id, applied);
        self.trim_log(shared.log_cache_bytes());
        true
    }

    /// Applies an entry as far as the turn's budget allows. Returns whether all of it is applied.
    fn apply(&mut self, entry: &Entry, shared: &mut Shared, clients: &mut Clients) -> bool {
        let level_max = Some(shared.config.level_max.into());
        assert!(
            entry::level(entry) <= level_max,
            "an entry of a newer program"
        );
        let mut budget = shared.budget.apply_units;
        let (shard, mut host) = self.host_for(entry, shared, clients);
        host.choose_traces(shard.keyspace_mut());
        let (decision, answered) = (shard.apply(entry, &mut budget, &mut host), host.count);
        shared.budget.apply_units = budget;
        let Some(decision) = decision else {
            if let Some(batch) = self.batches.applying(entry.index, entry.term) {
                batch.answered(answered);
            }
            return false;
        };
        shared.counters.entries_applied += 1;
        match decision {
            Decision::Nothing => {}
            Decision::Changed => self.checkpoints.note_change(),
            Decision::Recovered => self.receipts = Receipts::after((entry.term, entry.index)),
            Decision::Checkpoint(hash) => {
                self.note_checkpoint(entry.index, hash, &mut shared.peers)
            }
            Decision::Order(taken) => shared.counters.orders_refused += u64::from(taken.refused),
            Decision::Managed(reply) => {
                shared.manager.asks.applied(entry.index, entry.term, reply);
                self.checkpoints.note_change();
            }
        }
        self.end_batches(entry, shared);
        true
    }

    fn host_for<'a>(
        &'a mut self,
        entry: &Entry,
        shared: &'a mut Shared,
        clients: &'a mut Clients,
    ) -> (&'a mut Shard, Applying<'a>) {
        let (shard, queue) = self.executor.here().expect("a shard to apply to");
        let host = Applying {
            group: self.id,
            at: (entry.term, entry.index),
            is_primary: self.raft.is_leader(),
            is_replicated: !self.raft.is_leader() && entry.index > self.last_recovered,
            waiting: self.batches.waiting_for(entry),
            count: 0,
            leads_its_term: self.raft.is_leader() && self.raft.term() == entry.term,
            driver: &mut self.driver,
            queue,
            receipts: &mut self.receipts,
            unfinished: &mut self.transactions.requests.unfinished,
            shared,
            clients,
        };
        (shard, host)
    }

    /// The planted bug that applies the first entry after the snapshot twice.
    pub(crate) fn apply_next_early(&mut self, shared: &mut Shared) {
        if let Some(entry) = self.raft.entry(self.raft.applied().next()).cloned()
            && let Content::Commands(mut commands) = entry::content(&entry)
        {
            let mut clients = Clients::new(&shared.config);
            let (shard, mut host) = self.host_for(&entry, shared, &mut clients);
            let moves = Arc::clone(shard.moves());
            host.run_commands((shard.keyspace_mut(), &moves), &mut commands, u64::MAX);
        }
    }

    /// Ends the batch that an applied entry was, and refuses the batches that it has replaced.
    fn end_batches(&mut self, entry: &Entry, shared: &mut Shared) {
        if let Some(ours) = self.batches.take_applied(entry.index, entry.term) {
            self.batches.recycle(ours.replies);
        }
        while let Some(replaced) = self.batches.take_replaced(entry.index, entry.term) {
            self.refuse(
                &replaced.replies,
                &shared.config,
                &mut shared.notices,
                &mut shared.counters,
            );
            self.batches.recycle(replaced.replies);
        }
    }

    /// Hands the shard to another thread, if there is a job.
    pub(crate) fn maybe_begin_long_step(&mut self, shared: &mut Shared) {
        let needs_keys = (self.summary()).is_some_and(|state| shared.needs_keys(state.ordered()));
        let job_for = |index, extent| {
            let entry = self.raft.entry(index).expect("the entry being applied");
            let waiting = self.batches.waiting_for(entry).iter();
            ApplyJob {
                entry: entry.clone(),
                awaited: waiting.map(|to| to.is_awaited()).collect(),
                bounds: match extent {
                    Extent::Long => (0, u64::MAX),
                    Extent::Parallel => (shared.config.turn_units, shared.config.patience_units),
                },
            }
        };
        let (executor, counters) = (&mut self.executor, &mut shared.counters);
        if let Some(step) =
            executor.maybe_begin_step(job_for, needs_keys, shared.now_tick, counters)
        {
            shared.outbox.later(Effect::RunLongStep(step));
        }
    }

    /// Takes the shard back. Returns what may take long to free.
    pub(crate) fn end_long_step(
        &mut self,
        step: Box<LongStep>,
        shared: &mut Shared,
    ) -> Option<Discarded> {
        if !self.executor.awaits(&step) {
            return Some(Discarded::new(step));
        }
        if let Some(applied) = &step.results.apply {
            self.timing.count_work(applied.units);
        }
        if !step.is_parallel {
            self.transactions.look_again();
            shared.notices.groups_changed = true;
        }
        (self.executor).end_step(*step, self.raft.is_leader(), shared.is_memory_exhausted)
    }
}

//! Catch-up: how a lagging follower gets the entries or the snapshot that it lacks.
//!
//! The cost is proportional to the missed entries, and at most about one copy of the shard plus concurrent
//! writes. Catch-up finishes at any write rate, if the follower is as fast as the other nodes.
//!
//! 1. A follower that is a little behind gets entries from its leader's memory.
//! 2. One that is further behind gets them from the leader's disk (`log/read.rs`). Every replica keeps its
//!    log for that (`consensus/retention.rs`).
//! 3. If those entries are gone, or have more bytes than the shard, the follower gets a snapshot
//!    (`snapshots/receiver.rs`). The leader keeps the entries after it, and continues with step 2.
//!
//! The leader tracks each catch-up (`leader/catch_up.rs`), and throttles writers if a follower does not gain
//! on them (`leader/throttle.rs`). A follower applies backpressure, which slows the leader's stream to the
//! pace at which it applies and writes (`consensus/intake.rs`).

use std::sync::Arc;

use kvorum_base::{Index, ReplicaId, Term};
use kvorum_raft::Chunk;

use super::Replica;
use super::leader::catch_up::LeaderLog;
use super::snapshots::receiving::Install;
use crate::background::Chore;
use crate::bugs;
use crate::effect::{Discarded, Effect, Level};
use crate::env::Env;
use crate::limits::LOADING_CACHE_FACTOR;
use crate::replica::consensus::intake::Pressure;
use crate::replica::consensus::retention::{Allowance, Needs};
use crate::replica::leader::catch_up::{CatchUps, Follower};
use crate::shared::Shared;
use crate::turn::Outbox;

impl Replica {
    /// Plans a disk read of entries that a follower needs and that are no longer in memory.
    pub(crate) fn read_entries(
        &mut self,
        to: ReplicaId,
        after: Index,
        term_max: Option<Term>,
        env: &Env,
        shared: &mut Shared,
    ) -> Option<Effect> {
        // Send entries rather than a snapshot if they fit the log cache, even if the snapshot would be
        // smaller. A new leader has few entries in memory, and a snapshot erases the follower's cached
        // replies for retries.
        let state_bytes = self.executor.logical_bytes().max(env.log_cache_bytes());
        let planted = env.config.planted;
        if planted.has(bugs::RECEIVER_OUTRUN) {
            self.catch_ups = CatchUps::default();
        }
        let after = shared.log.entry_index(self.id).and_then(|index| {
            let after = index.last_not_newer(after, term_max)?;
            self.catch_ups
                .feeds(to, after, index, state_bytes)
                .then_some(after)
        });
        let read = after
            .filter(|_| !planted.has(bugs::OLD_ENTRIES_NOT_READ))
            .and_then(|after| {
                shared
                    .log
                    .begin_read(self.id, to, after, self.raft.base_index())
            });
        match read {
            Some(_) => shared.background.spend(Chore::CatchUp, 0),
            None => self.raft.entries_refused(to),
        }
        read.map(|read| Effect::ReadLog(Box::new(read)))
    }

    /// Handles a snapshot request from a member that has no state.
    pub(crate) fn serve_state_request(&mut self, by: ReplicaId) {
        if self.leading() && self.raft.membership().nodes.contains_key(&by) {
            self.raft.send_snapshot(by);
        }
    }

    pub(crate) fn send_snapshot(&mut self, to: ReplicaId, env: &Env, shared: &mut Shared) {
        let (raft, executor) = (&mut self.raft, &mut self.executor);
        if (self.snapshots).begin_sending(to, raft, executor, env, &mut shared.schedule) {
            self.catch_ups.begin_snapshot(to);
        }
    }

    pub(crate) fn pressure(&self, env: &Env, shared: &Shared) -> Pressure {
        let unapplied_bytes_max = match self.executor.summary() {
            Some(_) => env.log_cache_bytes(),
            None if self.executor.is_loading() || self.snapshots.is_receiving() => {
                (env.config.log_cache_bytes * LOADING_CACHE_FACTOR).min(env.buffer_bytes)
            }
            // A replica that has lost its state must accept any number of unapplied entries. A new leader
            // sends a snapshot only after it has committed an entry, which may need this replica's
            // acknowledgement.
            None => u64::MAX,
        };
        Pressure {
            entries: self.raft.unapplied_bytes() as u64 > unapplied_bytes_max
                && self
                    .raft
                    .may_hold_leader_up(&self.executor, env, &shared.peers),
            chunks: self.snapshots.chunks_must_wait(&self.executor, env),
        }
    }

    pub(crate) fn stage(
        &mut self,
        chunk: Chunk,
        effects: &mut Vec<Effect>,
        env: &Env,
        shared: &mut Shared,
    ) {
        let (raft, out) = (&mut self.raft, &mut shared.out);
        if (self.snapshots).load_chunk(&chunk, raft, env, &mut shared.schedule, out) {
            shared.background.spend(Chore::CatchUp, 0);
            self.snapshots.store_chunk(chunk, effects, raft, env, out);
        }
    }

    /// Handles the result of writing a snapshot file. A durable received snapshot replaces log and state.
    pub(crate) fn snapshot_stored(
        &mut self,
        number: u64,
        result: Result<u64, String>,
        effects: &mut Vec<Effect>,
        env: &Env,
        shared: &mut Shared,
    ) {
        let stored =
            (self.snapshots).file_stored(number, result, effects, &mut self.raft, env, shared);
        let Some((bytes, Install { id, state })) = stored else {
            return;
        };
        let membership = Arc::clone(&state.header().membership);
        if !self.raft.install(id, Arc::clone(&membership)) {
            // The snapshot is obsolete: the log has reached its index while the file was being written.
            effects.push(self.snapshots.drop_file(number));
            return effects.push(Effect::Discard(Discarded::new(state)));
        }
        while let Some(jumped) = self.requests.batches.take_jumped(id.index) {
            self.requests
                .answer_unknown(&jumped.replies, &mut shared.out);
        }
        let old = self.replace_state(Some(state));
        shared.out.groups_changed = true;
        shared.out.later(Effect::Discard(old));
        self.raft.update_can_campaign(&self.executor);
        self.checkpoints.clear();
        shared.out.counters.snapshots_installed += 1;
        self.snapshots.begin_install(number);
        self.drain_raft(effects, env, shared);
        self.snapshots
            .end_install(number, bytes, id, membership, &mut shared.log);
        let text = format!("installed a snapshot of {bytes} bytes at {}", id.index);
        shared.out.note(Level::Info, Some(self.id), text);
    }

    /// Returns whether the next write batch is delayed so that a lagging follower can catch up. A batch is
    /// delayed for at most a fifth of the request timeout.
    pub(crate) fn is_throttled(&self, env: &Env) -> bool {
        let is_fresh = |since| env.now_tick < since + env.config.deadline_ticks / 5;
        self.throttle.holds() && self.requests.batches.open_since().is_some_and(is_fresh)
    }

    fn followers(&self, env: &Env, shared: &Shared) -> Vec<Follower> {
        let is_dead =
            |node| shared.peers.silent_ticks(node, env.now_tick) >= env.config.node_dead_ticks;
        let peers = self.raft.status().peers.into_iter();
        let followers = peers.map(|peer| Follower {
            id: peer.id,
            matched: peer.matched,
            is_dead: self.raft.node_of(peer.id).is_some_and(is_dead),
            transfer: self.snapshots.transfer_to(peer.id),
        });
        followers.collect()
    }

    /// Retains the log entries that other members need. Called once a second.
    pub(crate) fn retain_log(&mut self, allowance: Allowance, env: &Env, shared: &mut Shared) {
        if self.executor.whole().is_some() {
            self.raft.trim_idle_log(env.log_cache_bytes());
        }
        let Some(index) = shared.log.entry_index(self.id) else {
            return;
        };
        let state_bytes = self.executor.logical_bytes();
        let unknown_after = (self.raft.retention).for_unknown(index, state_bytes, allowance);
        if !self.raft.is_leader() {
            let needs = Needs {
                absent: (self.raft.membership().nodes.len() > 1).then_some(unknown_after),
                receiving: None,
            };
            return (shared.log).retain(self.id, needs.retained_after(allowance.room));
        }
        let followers = self.followers(env, shared);
        let log = LeaderLog {
            index,
            commit: self.raft.applied().min(self.raft.persisted_index()),
            cached_after: self.raft.base_index(),
            state_bytes,
            unknown_after,
        };
        self.follow_progress(&followers, &log, &mut shared.out);
        let affordable_after = index.oldest_within(state_bytes, allowance.oldest_segment);
        let needs = self.catch_ups.needs(&followers, &log, affordable_after);
        let retained_after = needs.retained_after(allowance.room);
        (shared.log).retain(self.id, retained_after.filter(|_| !followers.is_empty()));
        if let Some(floor) = needs.oldest() {
            self.raft.share_log_floor(floor, &mut shared.peers);
        }
    }

    /// Throttles writers if a follower cannot catch up otherwise, and aborts stalled snapshot transfers.
    fn follow_progress(&mut self, followers: &[Follower], log: &LeaderLog<'_>, out: &mut Outbox) {
        let rates = self.catch_ups.measure_second(followers, log);
        (self.throttle).follow(rates.written_bytes, rates.slowest_bytes);
        for Follower { id, transfer, .. } in followers {
            if transfer.is_some() && !self.catch_ups.is_receiving(*id) {
                self.snapshots.give_up_sending(*id, &mut self.raft, out);
            }
        }
    }
}

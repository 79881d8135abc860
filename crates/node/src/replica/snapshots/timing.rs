//! Decides when a replica writes a snapshot file.
//!
//! A file is due when the log has grown by the size of the last file, so snapshots at most double the bytes
//! written. Large ones take turns: a node writes one at a time, and notifies the group's other nodes, which
//! wait. So a majority's disks stay free for the log. The announcement is only a hint, and a replica whose
//! log has grown by another quarter or more stops waiting.
//!
//! Apply time makes a file due as well: a few bytes of scripts can take minutes to replay after a restart.
//!
//! While slots are moving to the node, large files wait for 50% more log. A snapshot must keep pace with the
//! log, which the move fills, so during a move it could not slow down for clients.
//!
//! A file also waits for at least 256 MiB of log. With 64 MiB, three nodes on two cores lose a fifth to a
//! third of their pipelined writes to snapshots of a state of 170 MB. If most of the state is unchanged, the
//! file is a patch over the last full one (`kvorum_shard::format::patch`).

use super::Snapshots;
use crate::background::{Background, Chore};
use crate::effect::Link;
use crate::env::Env;
use crate::format::peer::PeerMessage;
use crate::limits::{SNAPSHOT_AFTER_UNITS, SNAPSHOT_AFTER_UNITS_PER_BYTE};
use crate::log::Log;
use crate::peers::Peers;
use crate::replica::consensus::Consensus;
use crate::replica::executor::Executor;
use crate::shared::Schedule;

/// Thresholds for a snapshot's urgency, which is the log's growth in percent of the size that triggers a
/// snapshot. At `DUE` a replica waits until no other is writing a snapshot. At `OVERDUE` it does not wait.
const DUE: u64 = 100;
const OVERDUE: u64 = 125;
/// Staggers the snapshots of a group's replicas. The first replica's limit is `OVERDUE`, and each further
/// replica's limit is this much higher.
const OVERDUE_PER_RANK: u64 = 15;
/// While slots move to this node, and for `MOVE_TICKS` after, only this percentage of the log's growth counts
/// towards the next snapshot.
const BESIDE_MOVE: u64 = 66;
const MOVE_TICKS: u64 = 500;
/// The interval between notices that this replica is writing a snapshot. Replicas also stagger the starts of
/// their snapshots by this many ticks.
const ANNOUNCE_TICKS: u64 = 20;
/// After this many ticks without writes, a snapshot is taken early, to speed up a restart.
const UNWRITTEN_TICKS: u64 = 3000;
/// After `UNWRITTEN_TICKS` without writes, the log size that triggers a snapshot is divided by this.
const PART: u64 = 8;

/// The data that decides when the next snapshot is due, gathered since the last one began.
#[derive(Debug, Default)]
pub(super) struct Timing {
    /// True if a snapshot is due immediately, as on an operator's request or a full disk.
    is_wanted: bool,
    /// The urgency, in percent, of taking a snapshot so that the oldest log segment can be freed.
    crowding: u64,
    /// The tick until which another replica of the group is assumed to be writing a snapshot.
    others_until_tick: u64,
    /// The tick since which a snapshot is due and no other replica is writing one. From then on each replica
    /// waits for a different time, so that they do not all start together.
    free_since_tick: Option<u64>,
    next_announce_tick: u64,
    /// The estimated nanoseconds of apply work since the last snapshot, which a restart would repeat.
    units: u64,
    /// The shard's peak size in bytes since a snapshot was last forced in order to free disk space.
    peak_bytes: u64,
}

impl Timing {
    pub(super) fn restart(&mut self) {
        *self = Self {
            peak_bytes: self.peak_bytes,
            ..Self::default()
        };
    }

    /// Records that writing a snapshot failed, so that one meant to free disk space is tried again.
    pub(super) fn failed(&mut self) {
        self.peak_bytes = u64::MAX;
    }
}

impl Snapshots {
    pub(crate) fn count_work(&mut self, units: u64) {
        self.timing.units += units;
    }

    pub(crate) fn want_now(&mut self) {
        self.timing.is_wanted = true;
    }

    pub(crate) fn file_bytes(&self, executor: &Executor) -> u64 {
        let loading = executor.loading();
        loading.map_or(self.files.bytes, |loading| loading.bytes)
    }

    /// Makes a snapshot more urgent, since this group pins the oldest segment of the node's oversized log.
    /// The log's size limit grows with the total size of the node's snapshots. With a fixed limit, a node
    /// with much data would write snapshots back to back.
    pub(crate) fn keeps_oldest_segment(
        &mut self,
        all_snapshots_bytes: u64,
        executor: &Executor,
        env: &Env,
        log: &Log,
    ) {
        if env.disk_space.is_tight()
            || self.is_small(executor, env)
            || log.is_retiring() && !self.is_storing()
        {
            self.want_now();
        } else if !self.is_storing() {
            self.timing.crowding =
                DUE * log.bytes() / env.config.log.target_bytes.max(all_snapshots_bytes);
        }
    }

    /// Forces a full snapshot if disk space is tight and the state has shrunk by an eighth. An incremental
    /// one would free nothing, since it keeps its base file.
    pub(crate) fn maybe_free_deleted(&mut self, executor: &Executor, env: &Env) {
        let bytes = executor.logical_bytes();
        self.timing.peak_bytes = self.timing.peak_bytes.max(bytes);
        if env.disk_space.is_tight() && bytes < self.timing.peak_bytes / 8 * 7 {
            self.files.forget_base();
            (self.timing.is_wanted, self.timing.peak_bytes) = (true, bytes);
        }
    }

    pub(crate) fn stored_elsewhere(&mut self, now_tick: u64) {
        self.timing.others_until_tick = now_tick + 3 * ANNOUNCE_TICKS;
    }

    pub(crate) fn is_due(
        &mut self,
        raft: &Consensus,
        executor: &Executor,
        env: &Env,
        log: &Log,
        background: &Background,
        schedule: &Schedule,
    ) -> bool {
        let mut enough = env
            .config
            .snapshot_after_log_bytes
            .max(self.file_bytes(executor));
        let due_at = |enough: u64| DUE * log.bytes_since_snapshot(self.group) / enough.max(1);
        let enough_units =
            SNAPSHOT_AFTER_UNITS.max(executor.logical_bytes() * SNAPSHOT_AFTER_UNITS_PER_BYTE);
        let due = due_at(enough)
            .max(self.timing.crowding)
            .max(self.timing.units / (enough_units / DUE));
        if self.timing.is_wanted || self.is_small(executor, env) {
            return self.timing.is_wanted || due >= DUE;
        }
        if background.unwritten_ticks() >= UNWRITTEN_TICKS {
            enough /= PART;
        }
        // Replicas take turns at snapshots. Rotate their order per group, so that no node is always first.
        let replicas = &raft.membership().nodes;
        let rank = (replicas.range(..raft.id()).count() as u64 + self.group.get())
            % replicas.len().max(1) as u64;
        let (now, timing) = (env.now_tick, &mut self.timing);
        let (due, due_at_rest) = match schedule.staged_tick {
            Some(tick) if now < tick + MOVE_TICKS => (due * BESIDE_MOVE / DUE, 0),
            _ => (due, due_at(enough)),
        };
        let may = due.max(due_at_rest) >= DUE && now >= schedule.storing_until_tick;
        let is_free = may && now >= timing.others_until_tick;
        timing.free_since_tick = timing.free_since_tick.or(Some(now)).filter(|_| is_free);
        timing
            .free_since_tick
            .is_some_and(|since| now >= since + rank * ANNOUNCE_TICKS)
            || may && due >= OVERDUE + rank * OVERDUE_PER_RANK
    }

    /// Asks other groups and replicas to delay large snapshots. Call it each tick while writing a snapshot.
    pub(crate) fn claim_turn(
        &mut self,
        raft: &Consensus,
        executor: &Executor,
        env: &Env,
        peers: &mut Peers,
        background: &mut Background,
        schedule: &mut Schedule,
    ) {
        background.spend(Chore::Snapshot, 0);
        if self.is_small(executor, env) {
            return;
        }
        schedule.storing_until_tick = env.now_tick + 2;
        if env.now_tick >= self.timing.next_announce_tick {
            self.timing.next_announce_tick = env.now_tick + ANNOUNCE_TICKS;
            for node in raft.membership().nodes.values() {
                peers.push(*node, Link::Bulk, PeerMessage::Storing(self.group));
            }
        }
    }

    pub(crate) fn is_small(&self, executor: &Executor, env: &Env) -> bool {
        !executor.is_loading() && executor.logical_bytes() < env.config.large_state_bytes
    }
}

//! When a replica begins a snapshot file.
//!
//! A file is due when as much log has come as the last one has bytes, so snapshots at most double what is
//! written. Large ones take turns: a node writes one at a time, and tells the group's other nodes, which
//! wait. A majority then has its disks for the log. The word is only a hint, and a replica whose log has
//! grown by another quarter or more stops waiting.
//!
//! Work makes a file due as well: a few bytes of scripts can take minutes to apply again.
//!
//! While slots arrive at the node, large files wait for half as much log again. A snapshot must keep pace
//! with the log, which the move fills, so beside a move it could not yield to clients.
//!
//! A file also waits for at least 256 MiB of log. With 64 MiB, three nodes on two cores lose a fifth to a
//! third of their pipelined writes to snapshots of a state of 170 MB. If most of the state is old, the file
//! is a patch over the last whole one (`format/patch.rs`).

use kvorum_kv::LEVEL_FIRST;

use super::Snapshots;
use crate::background::{Background, Chore};
use crate::env::Env;
use crate::limits::{SNAPSHOT_AFTER_UNITS, SNAPSHOT_AFTER_UNITS_PER_BYTE};
use crate::log::Log;
use crate::peers::Peers;
use crate::replica::consensus::Consensus;
use crate::replica::executor::Executor;
use crate::shared::Schedule;

/// How due a file is, in percent.
const DUE: u64 = 100;
const OVERDUE: u64 = 125;
/// What each later rank adds to that.
const OVERDUE_PER_RANK: u64 = 15;
/// What a file's being due counts for, in percent, until so many ticks after a piece of a move.
const BESIDE_MOVE: u64 = 66;
const MOVE_TICKS: u64 = 500;
/// Ticks between two words that a file is being written, and between the starts of two ranks.
const WORD_TICKS: u64 = 20;
/// After so many ticks without writes a part of the usual log is enough: the next restart is quicker.
const UNWRITTEN_TICKS: u64 = 3000;
/// That part.
const PART: u64 = 8;

/// What a replica has heard since it began its last file.
#[derive(Debug, Default)]
pub(super) struct Timing {
    /// An operator asked for a file, or the disk is full.
    is_wanted: bool,
    /// How due a file is because the group keeps the oldest segment of the log.
    crowding: u64,
    /// Until when another replica writes one.
    others_until_tick: u64,
    /// Since when nothing but its rank keeps it waiting.
    free_since_tick: Option<u64>,
    next_word_tick: u64,
    /// The work of what was applied.
    units: u64,
    /// The most bytes that the state has had since a file was made to free space. It outlasts other files.
    peak_bytes: u64,
}

impl Timing {
    /// A file is begun.
    pub(super) fn restart(&mut self) {
        *self = Self {
            peak_bytes: self.peak_bytes,
            ..Self::default()
        };
    }

    /// The file could not be written. It may have been the one to free space, so that is tried again.
    pub(super) fn failed(&mut self) {
        self.peak_bytes = u64::MAX;
    }
}

impl Snapshots {
    /// Counts the units of applied entries.
    pub(crate) fn count_work(&mut self, units: u64) {
        self.timing.units += units;
    }

    /// A snapshot is to begin at once.
    pub(crate) fn want_now(&mut self) {
        self.timing.is_wanted = true;
    }

    /// The size of the newest file.
    pub(crate) fn file_bytes(&self, executor: &Executor) -> u64 {
        let loading = executor.loading();
        loading.map_or(self.files.bytes, |loading| loading.bytes)
    }

    /// It keeps the oldest segment of a log that is above its target. The log may grow to the size of all
    /// snapshots of the node: with a fixed size a large node would write them back to back.
    pub(crate) fn keeps_oldest_segment(
        &mut self,
        all_snapshots_bytes: u64,
        executor: &Executor,
        env: &Env,
        log: &Log,
    ) {
        if env.disk_space.is_tight() || self.is_small(executor, env) {
            self.want_now();
        } else if !self.is_storing() {
            self.timing.crowding =
                DUE * log.bytes() / env.config.log.target_bytes.max(all_snapshots_bytes);
        }
    }

    /// On a tight disk, deleted keys give their space back at once: by a whole snapshot, since
    /// a patch keeps its base.
    pub(crate) fn maybe_free_deleted(&mut self, executor: &Executor, env: &Env) {
        let bytes = executor.logical_bytes();
        self.timing.peak_bytes = self.timing.peak_bytes.max(bytes);
        if env.disk_space.is_tight() && bytes < self.timing.peak_bytes / 8 * 7 {
            self.files.forget_base();
            (self.timing.is_wanted, self.timing.peak_bytes) = (true, bytes);
        }
    }

    /// Another node says that it writes a snapshot of this group.
    pub(crate) fn stored_elsewhere(&mut self, now_tick: u64) {
        self.timing.others_until_tick = now_tick + 3 * WORD_TICKS;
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
        // Each group has another order, so the nodes begin with different groups.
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
            .is_some_and(|since| now >= since + rank * WORD_TICKS)
            || may && due >= OVERDUE + rank * OVERDUE_PER_RANK
    }

    /// In each tick while a file is being written.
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
        if env.now_tick >= self.timing.next_word_tick && raft.level() > LEVEL_FIRST {
            self.timing.next_word_tick = env.now_tick + WORD_TICKS;
            for node in raft.membership().nodes.values() {
                peers.tell_storing(*node, self.group);
            }
        }
    }

    pub(crate) fn is_small(&self, executor: &Executor, env: &Env) -> bool {
        !executor.is_loading() && executor.logical_bytes() < env.config.large_state_bytes
    }
}

//! Takes snapshots and stores them in files.
//!
//! A snapshot is a copy-on-write view of the state at one applied index: taking it costs microseconds, and
//! writes continue meanwhile. Files and transfers between replicas have one format
//! (`kvorum_shard::format::chunk`).
//!
//! No view can be taken while an entry is partly applied. Apply then stops after that entry until the next
//! tick, which takes the view. Otherwise a busy replica might never be between two entries at a tick.
//!
//! A file is started when the log has grown enough since the last one. Its number goes into the log only when
//! the file is durable and was read back, and the log itself is durable up to its index; the old file is
//! deleted only when that record is durable. So at every moment the log names a file that exists, and never
//! one that is ahead of its entries.

pub(crate) mod checkpoints;
mod files;
mod receiver;
pub(crate) mod receiving;
mod sending;
mod timing;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kvorum_base::{GroupId, Index, ReplicaId};
use kvorum_raft::Membership;

use super::consensus::Consensus;
use super::executor::Executor;
use crate::background::Background;
use crate::bugs;
use crate::effect::{Discarded, Effect, Level};
use crate::env::Env;
use crate::format::chunk::SnapshotHeader;
use crate::format::wal::SnapshotRef;
use crate::limits::SNAPSHOT_RETRY_TICKS;
use crate::log::Log;
use crate::replica::snapshots::receiver::Receiver;
use crate::shared::Schedule;
use crate::shared::Shared;
use crate::turn::Outbox;
use files::{Files, Form};
use receiving::Install;
use sending::Sending;
use timing::Timing;

#[derive(Debug)]
struct Storing {
    file: SnapshotRef,
    membership: Arc<Membership>,
    form: Form,
    /// Set if the file is a snapshot received from the leader, rather than one of the local state.
    install: Option<Install>,
    /// The file's size, once it is durable. The file then waits until the log is durable up to its index.
    bytes: Option<u64>,
}

/// A replica's snapshots: its files, and the transfers to followers or from the leader.
///
/// Invariant: at most one file is being written, or waiting for the log.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    group: GroupId,
    timing: Timing,
    /// When this replica last requested a snapshot from the primary.
    state_wanted_tick: Option<u64>,

    storing: Option<Storing>,
    files: Files,
    sending: BTreeMap<ReplicaId, Sending>,
    /// The followers whose snapshot is postponed until no entry is partly applied.
    postponed: BTreeSet<ReplicaId>,
    receiver: Option<Receiver>,
    /// The file that Raft is installing, between `begin_install` and `end_install`.
    installing: Option<u64>,
    retry_tick: u64,
    /// For a replica from a release below the floor: the index that a file must reach before the replica
    /// serves. It is [`UNRAISED`] until the state has reached the floor. Zero for other replicas.
    owed_index: Index,
}

const UNRAISED: Index = Index(u64::MAX);

impl Snapshots {
    pub(crate) fn new(group: GroupId) -> Self {
        Self {
            group,
            ..Self::default()
        }
    }

    pub(crate) fn is_storing(&self) -> bool {
        self.storing.is_some()
    }

    pub(crate) fn stored_index(&self) -> Index {
        self.files.index
    }

    /// Makes the replica store a file as soon as its state has reached the floor of feature levels.
    pub(crate) fn owe_file(&mut self) {
        self.owed_index = UNRAISED;
    }

    #[inline]
    pub(crate) fn is_owed(&self) -> bool {
        self.owed_index > self.files.index
    }

    /// Yields the numbers of the files, unless one is damaged: then all are about to be replaced.
    pub(crate) fn sound_files(&self) -> impl Iterator<Item = u64> {
        self.files.numbers().filter(|_| !self.has_damaged_file())
    }

    pub(crate) fn has_damaged_file(&self) -> bool {
        (self.files.numbers()).any(|number| Some(number) == self.files.damaged)
    }

    /// Has a full file written in place of a damaged one.
    pub(crate) fn note_damaged(&mut self, number: u64) {
        self.files.damaged = Some(number);
    }

    pub(crate) fn drop_file(&self, number: u64) -> Effect {
        let group = self.group;
        Effect::DropSnapshot { group, number }
    }

    /// Abandons a written snapshot that still waits for the log to reach its index. Returns its number.
    fn take_waiting(&mut self) -> Option<u64> {
        let waiting = self.storing.take_if(|storing| storing.bytes.is_some());
        waiting.map(|storing| storing.file.number)
    }

    /// Records the snapshot file found at a restart, its base file if it is incremental, and their size.
    pub(crate) fn file_found(
        &mut self,
        number: u64,
        index: Index,
        bytes: u64,
        base: Option<u64>,
        executor: &Executor,
    ) {
        self.files.found(number, base);
        if executor.has_state() {
            (self.files.index, self.files.bytes) = (index, bytes);
        }
    }

    /// Deletes older snapshot files, now that the log durably records snapshot file `number`.
    pub(crate) fn file_referred(&mut self, number: u64, effects: &mut Vec<Effect>) {
        for old in self.files.take_outdated(number) {
            effects.push(self.drop_file(old));
        }
    }

    pub(crate) fn wants_file(
        &mut self,
        raft: &Consensus,
        executor: &Executor,
        env: &Env,
        log: &Log,
        background: &Background,
        schedule: &Schedule,
    ) -> bool {
        if let Some(state) = executor.summary().filter(|_| executor.has_reached_floor()) {
            self.owed_index = self.owed_index.min(state.applied());
            if self.is_owed() && !self.is_storing() {
                self.want_now();
            }
        }
        if self.is_storing() {
            return false;
        }
        // A snapshot being received will replace the state, so write one only to free disk space.
        if self.is_receiving() && !env.disk_space.is_tight() {
            return false;
        }
        self.maybe_free_deleted(executor, env);
        let needs_rewrite = self.files.needs_rewrite();
        if needs_rewrite {
            self.files.forget_base();
            self.want_now();
        }
        let has_news = executor
            .summary()
            .is_some_and(|state| needs_rewrite || state.applied() > self.stored_index());
        has_news
            && env.now_tick >= self.retry_tick
            && self.is_due(raft, executor, env, log, background, schedule)
    }

    /// Starts writing a snapshot file. If a log entry is half applied, only asks the executor to pause after
    /// that entry, so that a later call finds a consistent state.
    pub(crate) fn begin_file(
        &mut self,
        effects: &mut Vec<Effect>,
        executor: &mut Executor,
        env: &Env,
        schedule: &mut Schedule,
    ) {
        let Some(state) = executor.whole() else {
            executor.await_whole(true);
            return;
        };
        self.timing.restart();
        let number = schedule.new_number();
        let (mut header, keyspace) = state.snapshot();
        if env.config.planted.has(bugs::STAGING_NOT_IN_SNAPSHOT) {
            Arc::make_mut(&mut header.moves).incoming.clear();
        }
        if env.config.planted.has(bugs::TEXTS_NOT_IN_SNAPSHOT) {
            header.texts = Default::default();
        }
        if env.config.planted.has(bugs::MANAGER_NOT_IN_SNAPSHOT) {
            header.manager = None;
        }
        if env.config.planted.has(bugs::SNAPSHOT_MISSES_LAST) {
            header.index = header.index.next();
        }
        let (file, membership) = (file_of(number, &header), Arc::clone(&header.membership));
        let is_small = self.is_small(executor, env);
        let (form, writer) = self.files.begin(header, keyspace, is_small, &env.config);
        self.storing = Some(Storing {
            file,
            membership,
            form,
            install: None,
            bytes: None,
        });
        effects.push(Effect::StoreSnapshot {
            group: self.group,
            number,
            writer: Box::new(writer),
        });
    }

    pub(crate) fn awaits_file(&self, number: u64) -> bool {
        self.storing.as_ref().map(|storing| storing.file.number) == Some(number)
            || self.receiver.as_ref().map(Receiver::file_number) == Some(number)
    }

    /// Handles a finished snapshot file write. If the leader sent the snapshot, returns the state to install.
    pub(crate) fn file_stored(
        &mut self,
        number: u64,
        result: Result<u64, String>,
        effects: &mut Vec<Effect>,
        raft: &mut Consensus,
        env: &Env,
        shared: &mut Shared,
    ) -> Option<(u64, Install)> {
        let (log, out) = (&mut shared.log, &mut shared.out);
        if let Err(reason) = &result {
            self.received_file_failed(number, reason, raft, out);
        }
        let Some(mut storing) = self
            .storing
            .take_if(|storing| storing.file.number == number)
        else {
            // The file was abandoned meanwhile.
            effects.push(self.drop_file(number));
            return None;
        };
        let bytes = match result {
            Ok(bytes) => bytes,
            Err(reason) => {
                let text = format!(
                    "cannot write the snapshot at {}: {reason}",
                    storing.file.index
                );
                out.note(Level::Warn, Some(self.group), text);
                self.files.forget_base();
                self.retry_tick = env.now_tick + SNAPSHOT_RETRY_TICKS;
                self.timing.failed();
                // Old entries replay as they ran, so a disk without room for the file closes no shard.
                self.owed_index = Index::ZERO;
                if let Some(install) = storing.install {
                    raft.install_failed(install.id);
                    effects.push(Effect::Discard(Discarded::new(install)));
                }
                return None;
            }
        };
        out.counters.snapshots_stored += 1;
        if let Some(install) = storing.install {
            return Some((bytes, install));
        }
        storing.bytes = Some(bytes);
        self.storing = Some(storing);
        self.maybe_count_file(effects, raft, log);
        None
    }

    /// Records a fully written snapshot file in the log, once the log is durable up to the snapshot's index.
    pub(crate) fn maybe_count_file(
        &mut self,
        effects: &mut Vec<Effect>,
        raft: &Consensus,
        log: &mut Log,
    ) {
        let may_count = |storing: &mut Storing| {
            storing.bytes.is_some() && raft.may_count_snapshot(storing.file.index)
        };
        let Some(storing) = self.storing.take_if(may_count) else {
            return;
        };
        let SnapshotRef { number, index, .. } = storing.file;
        if let Some(bytes) = storing.bytes
            && log.snapshot_stored(self.group, storing.file, storing.membership)
        {
            self.files.add(number, storing.form, index, bytes);
        } else {
            effects.push(self.drop_file(number));
        }
    }

    /// Abandons the snapshot being written and makes the next a full one: the shard was dropped from memory.
    pub(crate) fn state_unloaded(&mut self, out: &mut Outbox) {
        self.abandon_own(out);
        self.files.forget_base();
    }

    /// Cancels all snapshot transfers and deletes the files, since this replica's state has diverged.
    pub(crate) fn state_dropped(&mut self, raft: &mut Consensus, out: &mut Outbox) {
        self.state_wanted_tick = None;
        self.sending.clear();
        let files = self.take_files(raft, out);
        out.discard(self.storing.take());
        for number in files {
            out.later(self.drop_file(number));
        }
    }

    /// Returns the numbers of all files, for deletion. A file being written is deleted when the write ends.
    pub(crate) fn take_files(&mut self, raft: &mut Consensus, out: &mut Outbox) -> Vec<u64> {
        self.abandon_received(raft, out);
        let waiting = self.take_waiting();
        let mut files = self.files.take_all();
        files.extend(waiting);
        files
    }
}

fn file_of(number: u64, header: &SnapshotHeader) -> SnapshotRef {
    SnapshotRef {
        number,
        index: header.index,
        term: header.term,
    }
}

//! Snapshots, and their way into files.
//!
//! A snapshot is a view of the state at one applied index: taking it costs microseconds, and writes go on
//! under it. Files and what replicas send each other have one format (`format::chunk`).
//!
//! Where an entry is just being applied in parts there is no such state. Then no other entry is begun until
//! the next tick, which takes the view: under load there would never be a moment for it.
//!
//! A file is begun when enough log has come since the last one. Its number goes into the log only when the
//! file is durable and was read back, and the log itself is durable as far; the old file goes only when that
//! record is durable. So at every moment the log names a file that exists, and never one that is ahead of its
//! entries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kvorum_base::{Bug, Index, ReplicaId, Term};
use kvorum_raft::Membership;

use super::Group;
use super::snapshot_files::{Files, Form};
use super::snapshot_receiving::Install;
use super::snapshot_sending::Sending;
use crate::effect::{Discarded, Effect, Level};
use crate::format::wal::SnapshotRef;
use crate::limits::SNAPSHOT_RETRY_TICKS;
use crate::log::Log;
use crate::replica::snapshots::receiver::Receiver;
use crate::shared::Shared;
use crate::turn::Outbox;

pub use crate::format::patch::SnapshotWriter;

/// A file being written.
#[derive(Debug)]
pub(super) struct Storing {
    pub(super) number: u64,
    pub(super) index: Index,
    pub(super) term: Term,
    pub(super) membership: Arc<Membership>,
    pub(super) form: Form,
    /// Set when the file is a state received from the leader.
    pub(super) install: Option<Install>,
    /// The size of the file once it is durable; it then waits for the own log to get as far.
    pub(super) bytes: Option<u64>,
}

/// A group's snapshots.
///
/// Invariant: at most one file is being written, or waits.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    pub(super) storing: Option<Storing>,
    pub(super) files: Files,
    pub(super) sending: BTreeMap<ReplicaId, Sending>,
    /// Who is to be sent one as soon as the state is that of an index.
    pub(super) asked: BTreeSet<ReplicaId>,
    pub(super) receiver: Option<Receiver>,
    /// The file of the state that consensus is installing in this very call.
    pub(super) installing: Option<u64>,
    /// The last one failed; not before this tick is another begun.
    retry_tick: u64,
}

impl Snapshots {
    pub(crate) fn is_storing(&self) -> bool {
        self.storing.is_some()
    }

    pub(super) fn stored_bytes(&self) -> u64 {
        self.files.bytes
    }

    pub(crate) fn stored_index(&self) -> Index {
        self.files.index
    }

    /// Forgets a file that is durable and waits for the own log.
    pub(super) fn take_waiting(&mut self) -> Option<u64> {
        let waiting = self.storing.take_if(|storing| storing.bytes.is_some());
        waiting.map(|storing| storing.number)
    }
}

impl Group {
    /// Names the file that the restart found and read, its base, and how long both are.
    pub(crate) fn snapshot_found(
        &mut self,
        number: u64,
        index: Index,
        (bytes, base): (u64, Option<u64>),
    ) {
        let files = &mut self.snapshots.files;
        files.found(number, base);
        if self.executor.has_state() {
            (files.index, files.bytes) = (index, bytes);
        }
    }

    /// The log refers durably to this file: older ones can go.
    pub(crate) fn snapshot_referred(&mut self, number: u64, effects: &mut Vec<Effect>) {
        for old in self.snapshots.files.take_outdated(number) {
            effects.push(Effect::DropSnapshot {
                group: self.id,
                number: old,
            });
        }
    }

    /// Begins a snapshot file if it is time.
    pub(super) fn maybe_store_snapshot(&mut self, shared: &mut Shared, effects: &mut Vec<Effect>) {
        if self.snapshots.is_storing() {
            return self.claim_turn(shared);
        }
        // The old state is about to be replaced. Only a lack of disk space makes its snapshot worthwhile.
        if self.snapshots.is_receiving() && !shared.disk_space.is_tight() {
            return;
        }
        self.maybe_free_deleted(shared);
        let has_news = self
            .executor
            .summary()
            .is_some_and(|state| state.applied() > self.snapshots.stored_index());
        if !has_news || shared.now_tick < self.snapshots.retry_tick || !self.is_snapshot_due(shared)
        {
            return;
        }
        let Some(state) = self.executor.whole() else {
            self.executor.await_whole(true);
            return;
        };
        self.timing.restart();
        let number = shared.new_snapshot_number();
        let (mut header, keyspace) = state.snapshot();
        if shared.config.planted.has(Bug::StagingNotInSnapshot) {
            Arc::make_mut(&mut header.moves).incoming.clear();
        }
        if shared.config.planted.has(Bug::ManagerNotInSnapshot) {
            header.manager = None;
        }
        if shared.config.planted.has(Bug::SnapshotMissesLast) {
            header.index = header.index.next();
        }
        let (index, term, membership) = (header.index, header.term, Arc::clone(&header.membership));
        let is_small = self.is_small(shared);
        let (form, writer) = self
            .snapshots
            .files
            .begin(header, keyspace, is_small, &shared.config);
        self.snapshots.storing = Some(Storing {
            number,
            index,
            term,
            membership,
            form,
            install: None,
            bytes: None,
        });
        effects.push(Effect::StoreSnapshot {
            group: self.id,
            number,
            writer: Box::new(writer),
        });
        self.claim_turn(shared);
    }

    pub(crate) fn awaits_snapshot_file(&self, number: u64) -> bool {
        let Snapshots {
            storing, receiver, ..
        } = &self.snapshots;
        storing
            .as_ref()
            .is_some_and(|storing| storing.number == number)
            || receiver
                .as_ref()
                .is_some_and(|receiver| receiver.file_number() == number)
    }

    /// A snapshot file is durable, or could not be made.
    pub(crate) fn snapshot_stored(
        &mut self,
        number: u64,
        result: Result<u64, String>,
        shared: &mut Shared,
        effects: &mut Vec<Effect>,
    ) {
        if let Err(reason) = &result {
            self.received_file_failed(number, reason, &mut shared.outbox);
        }
        let Some(mut storing) = self
            .snapshots
            .storing
            .take_if(|storing| storing.number == number)
        else {
            // Its group went on without it.
            effects.push(Effect::DropSnapshot {
                group: self.id,
                number,
            });
            return;
        };
        let bytes = match result {
            Ok(bytes) => bytes,
            Err(reason) => {
                let text = format!("cannot write the snapshot at {}: {reason}", storing.index);
                shared.outbox.note(Level::Warn, Some(self.id), text);
                self.snapshots.files.forget_base();
                self.snapshots.retry_tick = shared.now_tick + SNAPSHOT_RETRY_TICKS;
                self.timing.failed();
                if let Some(install) = storing.install {
                    self.raft.install_failed(install.id);
                    effects.push(Effect::Discard(Discarded::new(install)));
                }
                return;
            }
        };
        shared.counters.snapshots_stored += 1;
        if let Some(install) = storing.install {
            return self.install(number, bytes, install, shared, effects);
        }
        storing.bytes = Some(bytes);
        self.snapshots.storing = Some(storing);
        self.maybe_count_snapshot(&mut shared.log, effects);
    }

    /// Has the log refer to a durable file as soon as the own disk holds what it covers.
    pub(super) fn maybe_count_snapshot(&mut self, log: &mut Log, effects: &mut Vec<Effect>) {
        let raft = &self.raft;
        let may_count = |storing: &mut Storing| {
            storing.bytes.is_some() && raft.may_count_snapshot(storing.index)
        };
        let Some(Storing {
            number,
            index,
            term,
            membership,
            form,
            bytes: Some(bytes),
            install: _,
        }) = self.snapshots.storing.take_if(may_count)
        else {
            return;
        };
        let snapshot = SnapshotRef {
            number,
            index,
            term,
        };
        if log.snapshot_stored(self.id, snapshot, membership) {
            self.snapshots.files.add(number, form, index, bytes);
        } else {
            effects.push(Effect::DropSnapshot {
                group: self.id,
                number,
            });
        }
    }

    /// The numbers of all files that it leaves behind, once it is deleted. One that is being written is
    /// dropped when it is reported.
    pub(crate) fn take_files(&mut self, outbox: &mut Outbox) -> Vec<u64> {
        self.abandon_received(outbox);
        let waiting = self.snapshots.take_waiting();
        let mut files = self.snapshots.files.take_all();
        files.extend(waiting);
        files
    }
}

//! Receives the primary's snapshot, when a replica is far behind, or its own state is lost or wrong.
//!
//! The chunks build a new state beside the old one, and a file. When the file is durable, Raft replaces the
//! log with the snapshot in one log record. Until then this replica votes and acknowledges according to the
//! old log.
//!
//! If two states do not fit the node's memory, the old one is unloaded (`../loading.rs`). Its files stay,
//! since this replica may have the longest log when the primary fails, and must then be able to lead.

use std::sync::Arc;

use kvorum_raft::{Chunk, Membership, SnapshotId};
use kvorum_shard::Shard;

use super::files::Form;
use super::{Snapshots, Storing, file_of};
use crate::bugs;
use crate::effect::{Effect, Level, Link};
use crate::env::Env;
use crate::format::peer::PeerMessage;
use crate::format::wal::SnapshotRef;
use crate::limits::RECEIVER_IDLE_ELECTIONS;
use crate::log::Log;
use crate::peers::Peers;
use crate::replica::consensus::Consensus;
use crate::replica::executor::Executor;
use crate::replica::snapshots::receiver::{Receiver, Unreadable};
use crate::shared::Schedule;
use crate::turn::Outbox;

/// A fully received snapshot, to be installed once its file is durable.
#[derive(Debug)]
pub(crate) struct Install {
    pub(crate) id: SnapshotId,
    pub(crate) state: Box<Shard>,
}

impl Snapshots {
    /// Takes the file number of the received snapshot that is being installed. Call it once per snapshot.
    pub(crate) fn take_installing(&mut self) -> u64 {
        self.installing
            .take()
            .expect("a log is replaced only by a stored snapshot")
    }

    pub(crate) fn is_receiving(&self) -> bool {
        self.receiver.is_some() || self.install().is_some()
    }

    fn install(&self) -> Option<&Install> {
        self.storing.as_ref()?.install.as_ref()
    }

    pub(crate) fn received_bytes(&self) -> u64 {
        let install = self.install();
        self.receiver.as_ref().map_or(0, Receiver::memory_bytes)
            + install.map_or(0, |install| install.state.memory_bytes())
    }

    /// Abandons the snapshot of the local state. A file being written is deleted when the write ends.
    pub(crate) fn abandon_own(&mut self, outbox: &mut Outbox) {
        let group = self.group;
        if let Some(number) = self.take_waiting() {
            outbox.later(Effect::DropSnapshot { group, number });
        }
        if let Some(storing) = self.storing.take_if(|storing| storing.install.is_none()) {
            let number = storing.file.number;
            outbox.later(Effect::AbandonSnapshot { group, number });
        }
    }

    /// Periodically requests a snapshot from the primary while this replica has no state. It keeps requesting
    /// while chunks arrive, since their sender may fail or abort without notice.
    pub(crate) fn maybe_request_state(
        &mut self,
        raft: &Consensus,
        executor: &Executor,
        env: &Env,
        peers: &mut Peers,
    ) {
        let asked = self.state_wanted_tick;
        let pause = u64::from(env.config.election_ticks_max);
        let mut has_one =
            executor.has_state() || executor.is_loading() && executor.paused_at().is_none();
        has_one |= self.is_receiving() && env.config.planted.has(bugs::STATE_ASKED_ONCE);
        if has_one || asked.is_some_and(|tick| env.now_tick < tick + pause) {
            return;
        }
        if let Some(primary) = raft.primary()
            && !raft.is_installing()
            && !raft.is_leader()
        {
            self.state_wanted_tick = Some(env.now_tick);
            let (group, replica) = (self.group, raft.id());
            let message = PeerMessage::StateWanted { group, replica };
            peers.push(primary, Link::Bulk, message);
        }
    }

    /// Decodes a snapshot chunk into the new state. Returns whether the chunk should be written to the file.
    pub(crate) fn load_chunk(
        &mut self,
        chunk: &Chunk,
        raft: &mut Consensus,
        env: &Env,
        schedule: &mut Schedule,
        out: &mut Outbox,
    ) -> bool {
        let (id, seq) = (chunk.snapshot, chunk.seq);
        if seq == 0 {
            self.discard_receiver(out);
            let number = schedule.new_number();
            self.receiver = Some(Receiver::new(id, self.group, number, env.config.hash_key));
        }
        let Some(receiver) = &mut self.receiver else {
            // The transfer was abandoned just now, after Raft had accepted this chunk.
            raft.install_failed(id);
            return false;
        };
        if let Err(reason) = receiver.load(chunk, env.now_tick) {
            self.refuse_received(id, &reason, raft, out);
            return false;
        }
        out.counters.snapshot_chunks += u64::from(seq > 0);
        true
    }

    /// Appends a chunk to the snapshot file. Once the last one is synced, the snapshot is installed.
    pub(crate) fn store_chunk(
        &mut self,
        chunk: Chunk,
        effects: &mut Vec<Effect>,
        raft: &mut Consensus,
        env: &Env,
        out: &mut Outbox,
    ) {
        let receiver = self.receiver.as_ref().expect("a loaded piece");
        let (id, is_last) = (receiver.id(), chunk.last);
        let (store, number) = (receiver.store(chunk.data, is_last), receiver.file_number());
        if let Some(receiver) = self.receiver.take_if(|_| is_last) {
            let abandon = receiver.abandon();
            match receiver.finish(env.config.level_max) {
                Ok(loaded) => {
                    let state = Shard::new(loaded.header, loaded.keyspace, env.config.planted);
                    effects.extend(raft.raise_level(state.level()));
                    self.await_file(number, Install { id, state }, out);
                }
                Err(reason) => {
                    out.later(abandon);
                    return self.refuse_received(id, &reason, raft, out);
                }
            }
        }
        effects.push(store);
    }

    pub(crate) fn chunk_stored(&mut self, number: u64, now_tick: u64) {
        let receiver = self.receiver.as_mut();
        if let Some(receiver) = receiver.filter(|receiver| receiver.file_number() == number) {
            receiver.chunk_stored(now_tick);
        }
    }

    fn await_file(&mut self, number: u64, install: Install, out: &mut Outbox) {
        self.abandon_own(out);
        self.storing = Some(Storing {
            file: file_of(number, install.state.header()),
            membership: Arc::clone(&install.state.header().membership),
            form: Form::Whole(None),
            install: Some(install),
            bytes: None,
        });
    }

    fn refuse_received(
        &mut self,
        id: SnapshotId,
        reason: &Unreadable,
        raft: &mut Consensus,
        out: &mut Outbox,
    ) {
        let text = format!(
            "a received snapshot at {} cannot be read: {reason}",
            id.index
        );
        out.note(Level::Error, Some(self.group), text);
        out.counters.snapshots_unreadable += 1;
        self.discard_receiver(out);
        raft.install_failed(id);
    }

    /// Abandons the arriving snapshot if its file could not be written.
    pub(crate) fn received_file_failed(
        &mut self,
        number: u64,
        reason: &str,
        raft: &mut Consensus,
        out: &mut Outbox,
    ) {
        let receiver = self.receiver.as_ref();
        if let Some(receiver) = receiver.filter(|receiver| receiver.file_number() == number) {
            let text = format!(
                "cannot write the snapshot at {}: {reason}",
                receiver.id().index
            );
            out.note(Level::Warn, Some(self.group), text);
            self.abandon_received(raft, out);
        }
    }

    pub(crate) fn abandon_received(&mut self, raft: &mut Consensus, out: &mut Outbox) {
        if let Some(receiver) = &self.receiver {
            raft.install_failed(receiver.id());
        }
        self.discard_receiver(out);
    }

    fn discard_receiver(&mut self, out: &mut Outbox) {
        if let Some(receiver) = self.receiver.take() {
            out.later(receiver.abandon());
            out.discard(receiver);
        }
    }

    /// Returns whether further snapshot chunks must wait: for the disk, or until the old state is unloaded.
    pub(crate) fn chunks_must_wait(&self, executor: &Executor, env: &Env) -> bool {
        self.receiver.as_ref().is_some_and(|receiver| {
            receiver.is_disk_behind()
                || env.lacks_room_for_received && executor.has_state_to_unload()
        })
    }

    /// Abandons a snapshot transfer that has stalled. Returns whether a transfer is still in progress.
    pub(crate) fn watch_receiver(
        &mut self,
        raft: &mut Consensus,
        env: &Env,
        out: &mut Outbox,
    ) -> bool {
        if let Some(receiver) = &self.receiver {
            let idle_ticks_max = RECEIVER_IDLE_ELECTIONS * u64::from(env.config.election_ticks_max);
            let is_idle =
                receiver.idle_ticks(env.now_tick) > idle_ticks_max && !raft.intake().has_chunks();
            if is_idle || raft.is_leader() {
                self.abandon_received(raft, out);
            }
        }
        self.receiver.is_some()
    }

    pub(crate) fn begin_install(&mut self, number: u64) {
        (self.installing, self.state_wanted_tick) = (Some(number), None);
    }

    pub(crate) fn end_install(
        &mut self,
        number: u64,
        bytes: u64,
        id: SnapshotId,
        membership: Arc<Membership>,
        log: &mut Log,
    ) {
        if self.installing.take().is_some() {
            // Raft has kept its log, which matches the snapshot. Only record the new snapshot file.
            let snapshot = SnapshotRef {
                number,
                index: id.index,
                term: id.term,
            };
            log.snapshot_stored(self.group, snapshot, membership);
        }
        self.files.add(number, Form::Whole(None), id.index, bytes);
    }
}

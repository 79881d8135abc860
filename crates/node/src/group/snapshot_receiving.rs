//! A replica that takes its primary's state: it is far behind, or its own state is lost or wrong.
//!
//! The pieces build a new state beside the old one, and a file. When that is durable, consensus replaces the
//! log by it in one log record. Until then the old log is what this replica votes and acknowledges by.
//!
//! If two states do not fit the node's memory, the old one leaves it (`loading.rs`). Its files stay, since
//! this replica may have the longest log when the primary fails, and must then be able to lead.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::{GroupId, Index};
use kvorum_raft::SnapshotId;
use kvorum_shard::Shard;

use super::Group;
use super::snapshot::{Snapshots, Storing};
use super::snapshot_files::Form;
use crate::background::Chore;
use crate::config::Config;
use crate::effect::{Discarded, Effect, Level};
use crate::format::wal::SnapshotRef;
use crate::limits::RECEIVER_IDLE_ELECTIONS;
use crate::peers::Peers;
use crate::replica::snapshots::receiver::{Receiver, Unreadable};
use crate::shared::Shared;
use crate::store::Store;
use crate::turn::Outbox;

/// A whole received state, waiting for its file.
#[derive(Debug)]
pub(super) struct Install {
    pub(super) id: SnapshotId,
    state: Box<Shard>,
}

impl Snapshots {
    /// The file of the snapshot that consensus is installing; asked once.
    pub(super) fn take_installing(&mut self) -> u64 {
        self.installing
            .take()
            .expect("a log is replaced only by a stored snapshot")
    }

    /// Whether a state from the primary is arriving, or waits for its file.
    pub(super) fn is_receiving(&self) -> bool {
        self.receiver.is_some()
            || self
                .storing
                .as_ref()
                .is_some_and(|storing| storing.install.is_some())
    }

    /// About the bytes that such a state takes in memory.
    fn received_bytes(&self) -> u64 {
        let install = self
            .storing
            .as_ref()
            .and_then(|storing| storing.install.as_ref());
        self.receiver.as_ref().map_or(0, Receiver::bytes)
            + install.map_or(0, |install| install.state.logical_bytes())
    }

    /// Gives up the snapshot of the own state. A file that is still being written is dropped when it is
    /// reported.
    pub(super) fn abandon_own(&mut self, group: GroupId, outbox: &mut Outbox) {
        if let Some(number) = self.take_waiting() {
            outbox.later(Effect::DropSnapshot { group, number });
        }
        if let Some(Storing { number, .. }) =
            self.storing.take_if(|storing| storing.install.is_none())
        {
            outbox.later(Effect::AbandonSnapshot { group, number });
        }
    }
}

impl Group {
    /// The primary found this replica's state to differ from the majority's.
    pub(crate) fn diverged(&mut self, index: Index, hash: u64, outbox: &mut Outbox) {
        // A state that was replaced since has noted no hash there.
        let noted = self.checkpoints.hash_of(index, self.replica);
        if self.leading() || !self.executor.has_state() || noted != Some(hash) {
            return;
        }
        let text = format!(
            "this replica's state differs at checkpoint {index}: the replica drops its state and \
             gets the primary's"
        );
        outbox.note(Level::Error, Some(self.id), text);
        self.drop_state(outbox);
    }

    /// Lets the state go; log and votes are fine. Until a snapshot comes nothing is applied or led.
    ///
    /// Its files go too: a snapshot that the log names and that cannot be read is what a lost state
    /// looks like after a restart. One that is being written is dropped when it is reported.
    pub(super) fn drop_state(&mut self, outbox: &mut Outbox) {
        outbox.later(Effect::Discard(self.replace_state(None)));
        self.state_wanted_tick = None;
        self.raft.state_lost();
        self.update_can_campaign();
        self.checkpoints.clear();
        self.snapshots.sending.clear();
        let files = self.take_files(outbox);
        outbox.later(Effect::Discard(Discarded::new(
            self.snapshots.storing.take(),
        )));
        for number in files {
            outbox.later(Effect::DropSnapshot {
                group: self.id,
                number,
            });
        }
    }

    /// A replica without a state asks the primary for one, now and then; also while pieces come, since
    /// the primary that sends them may fall, or give up, and nobody says so.
    pub(super) fn maybe_ask_for_state(
        &mut self,
        now_tick: u64,
        config: &Config,
        peers: &mut Peers,
    ) {
        let asked = self.state_wanted_tick;
        let pause = u64::from(config.election_ticks_max);
        let has_one = self.executor.has_state() || self.executor.is_loading();
        if has_one || asked.is_some_and(|tick| now_tick < tick + pause) {
            return;
        }
        if let Some(primary) = self.primary()
            && !self.raft.is_installing()
        {
            self.state_wanted_tick = Some(now_tick);
            peers.want_state(primary, self.id, self.replica);
        }
    }

    /// Loads and stores a piece of a snapshot.
    pub(super) fn stage(
        &mut self,
        (id, seq): (SnapshotId, u64),
        is_last: bool,
        piece: Bytes,
        shared: &mut Shared,
        effects: &mut Vec<Effect>,
    ) {
        if seq == 0 {
            self.discard_receiver(&mut shared.outbox);
            let file = (self.id, shared.new_snapshot_number());
            self.snapshots.receiver = Some(Receiver::new(id, file, shared.config.hash_key));
        }
        let Some(receiver) = &mut self.snapshots.receiver else {
            // The snapshot was given up in this turn, after consensus had taken the piece.
            return self.raft.install_failed(id);
        };
        if let Err(reason) = receiver.load((id, seq), &piece, shared.now_tick) {
            return self.refuse_received(id, &reason, shared);
        }
        shared.counters.snapshot_pieces += u64::from(seq > 0);
        shared.background.spend(Chore::CatchUp, 0);
        let (store, number) = (receiver.store(piece, is_last), receiver.file_number());
        if let Some(receiver) = self.snapshots.receiver.take_if(|_| is_last) {
            let abandon = receiver.abandon();
            match receiver.finish(shared.config.level_max) {
                Ok(loaded) => {
                    let state = Shard::new(loaded.header, loaded.keyspace, shared.config.planted);
                    self.raise_level(state.level(), effects);
                    self.await_file(number, Install { id, state }, &mut shared.outbox);
                }
                Err(reason) => {
                    shared.outbox.later(abandon);
                    return self.refuse_received(id, &reason, shared);
                }
            }
        }
        effects.push(store);
    }

    fn await_file(&mut self, number: u64, install: Install, outbox: &mut Outbox) {
        self.snapshots.abandon_own(self.id, outbox);
        self.snapshots.storing = Some(Storing {
            number,
            index: install.state.applied(),
            term: install.state.header().term,
            membership: Arc::clone(&install.state.header().membership),
            form: Form::Whole(None),
            install: Some(install),
            bytes: None,
        });
    }

    fn refuse_received(&mut self, id: SnapshotId, reason: &Unreadable, shared: &mut Shared) {
        let text = format!(
            "a received snapshot at {} cannot be read: {reason}",
            id.index
        );
        shared.outbox.note(Level::Error, Some(self.id), text);
        shared.counters.snapshots_unreadable += 1;
        self.discard_receiver(&mut shared.outbox);
        self.raft.install_failed(id);
    }

    /// The shell cannot write a file, which may be that of the arriving snapshot.
    pub(super) fn received_file_failed(&mut self, number: u64, reason: &str, outbox: &mut Outbox) {
        let receiver = self.snapshots.receiver.as_ref();
        if let Some(receiver) = receiver.filter(|receiver| receiver.file_number() == number) {
            let text = format!(
                "cannot write the snapshot at {}: {reason}",
                receiver.id().index
            );
            outbox.note(Level::Warn, Some(self.id), text);
            self.abandon_received(outbox);
        }
    }

    /// Gives up the arriving snapshot, if there is one. The primary has to begin anew.
    pub(super) fn abandon_received(&mut self, outbox: &mut Outbox) {
        if let Some(receiver) = &self.snapshots.receiver {
            self.raft.install_failed(receiver.id());
        }
        self.discard_receiver(outbox);
    }

    fn discard_receiver(&mut self, outbox: &mut Outbox) {
        if let Some(receiver) = self.snapshots.receiver.take() {
            outbox.later(receiver.abandon());
            outbox.later(Effect::Discard(Discarded::new(receiver)));
        }
    }

    /// Whether further pieces wait: for the disk, or until the old state has left the memory.
    pub(super) fn pieces_must_wait(&self, shared: &Shared) -> bool {
        self.snapshots.receiver.as_ref().is_some_and(|receiver| {
            receiver.is_disk_behind()
                || shared.lacks_room_for_received && self.executor.has_state_to_unload()
        })
    }

    /// In each tick: makes room for the arriving snapshot, and notices that it has broken off.
    pub(super) fn tend_receiving(&mut self, shared: &mut Shared) {
        if let Some(receiver) = &self.snapshots.receiver {
            let idle_ticks_max =
                RECEIVER_IDLE_ELECTIONS * u64::from(shared.config.election_ticks_max);
            let is_idle =
                receiver.idle_ticks(shared.now_tick) > idle_ticks_max && !self.intake.has_pieces();
            if is_idle || self.raft.is_leader() {
                self.abandon_received(&mut shared.outbox);
            } else if shared.lacks_room_for_received {
                self.maybe_unload(shared);
            }
        }
        if !self.snapshots.is_receiving() {
            self.maybe_reload(shared);
        }
    }

    /// Replaces log and state by a received snapshot whose file is durable.
    pub(super) fn install(
        &mut self,
        number: u64,
        bytes: u64,
        install: Install,
        shared: &mut Shared,
        effects: &mut Vec<Effect>,
    ) {
        let Install { id, state } = install;
        let membership = Arc::clone(&state.header().membership);
        if !self.raft.install(id, Arc::clone(&membership)) {
            // The log has got there by itself meanwhile.
            effects.push(Effect::DropSnapshot {
                group: self.id,
                number,
            });
            return effects.push(Effect::Discard(Discarded::new(state)));
        }
        while let Some(jumped) = self.batches.take_jumped(id.index) {
            self.answer_unknown(&jumped.replies, &mut shared.notices, &mut shared.counters);
        }
        let old = self.replace_state(Some(state));
        shared.notices.groups_changed = true;
        shared.outbox.later(Effect::Discard(old));
        self.state_wanted_tick = None;
        self.update_can_campaign();
        self.checkpoints.clear();
        shared.counters.snapshots_installed += 1;
        self.snapshots.installing = Some(number);
        self.drain_raft(shared, effects);
        if self.snapshots.installing.take().is_some() {
            // The log was right all the time and stays; it only refers to the new file from now on.
            let snapshot = SnapshotRef {
                number,
                index: id.index,
                term: id.term,
            };
            shared.log.snapshot_stored(self.id, snapshot, membership);
        }
        self.snapshots
            .files
            .add(number, Form::Whole(None), id.index, bytes);
        let text = format!("installed a snapshot of {bytes} bytes at {}", id.index);
        shared.outbox.note(Level::Info, Some(self.id), text);
    }
}

impl Store {
    /// Looks whether the states that arrive fit the memory beside those that are here.
    pub(crate) fn watch_received_bytes(&mut self) {
        let received: u64 = self
            .groups
            .iter()
            .map(|group| group.snapshots.received_bytes())
            .sum();
        let limit = self.shared.config.memory_bytes_max.unwrap_or(u64::MAX);
        self.shared.lacks_room_for_received = received > 0
            && (self.shared.is_memory_exhausted || self.logical_bytes() + received > limit);
    }

    pub(crate) fn piece_stored(&mut self, id: GroupId, number: u64) {
        let now_tick = self.shared.now_tick;
        let receiver = self
            .group_mut(id)
            .and_then(|group| group.snapshots.receiver.as_mut());
        if let Some(receiver) = receiver.filter(|receiver| receiver.file_number() == number) {
            receiver.piece_stored(now_tick);
        }
    }
}

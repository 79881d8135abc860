//! A replica that takes its primary's state: it is far behind, or its own state is lost or wrong.
//!
//! The pieces build a new state beside the old one. When it is whole it is written to a file of its own; when
//! that is durable, consensus replaces the log by it in one log record. Until then the old log is what this
//! replica votes and acknowledges by.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::Index;
use kvorum_raft::SnapshotId;

use super::Group;
use super::apply::State;
use super::snapshot::{Snapshots, Storing, header_of};
use super::snapshot_files::{Form, SnapshotWriter};
use crate::config::Config;
use crate::effect::{Discarded, Effect, Level};
use crate::format::chunk::ChunkReader;
use crate::format::wal::SnapshotRef;
use crate::peers::Peers;
use crate::shared::Shared;
use crate::status::Counters;
use crate::turn::Outbox;

/// A state coming from the leader.
#[derive(Debug)]
pub(super) struct Staging {
    id: SnapshotId,
    next: u64,
    reader: ChunkReader,
}

/// A whole received state, waiting for its file.
#[derive(Debug)]
pub(super) struct Install {
    pub(super) id: SnapshotId,
    state: State,
}

impl Snapshots {
    /// The file of the snapshot that consensus is installing; asked once.
    pub(super) fn take_installing(&mut self) -> u64 {
        self.installing
            .take()
            .expect("a log is replaced only by a stored snapshot")
    }
}

impl Group {
    /// The primary found this replica's state to differ from the majority's.
    pub(crate) fn diverged(&mut self, index: Index, hash: u64, outbox: &mut Outbox) {
        // A state that was replaced since has noted no hash there.
        let noted = self.checkpoints.hash_of(index, self.replica);
        if self.leading() || self.state.is_none() || noted != Some(hash) {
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
        outbox.later(Effect::Discard(Discarded::new(self.state.take())));
        self.forget_unapplied();
        self.state_wanted_tick = None;
        self.raft.state_lost();
        self.update_can_campaign();
        self.checkpoints.clear();
        self.snapshots.sending.clear();
        let files = self.take_files();
        self.snapshots.storing = None;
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
        let has_one = self.state.is_some() || self.loading.is_some();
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

    /// Keeps a received piece; after the last one the new state goes to a file.
    pub(super) fn stage(
        &mut self,
        id: SnapshotId,
        seq: u64,
        last: bool,
        data: &Bytes,
        shared: &mut Shared,
        effects: &mut Vec<Effect>,
    ) {
        let (outbox, counters) = (&mut shared.outbox, &mut shared.counters);
        if seq == 0 {
            let reader = ChunkReader::new(self.id, shared.config.hash_key);
            self.snapshots.staging = Some(Staging {
                id,
                next: 0,
                reader,
            });
        }
        let Some(mut staging) = self
            .snapshots
            .staging
            .take_if(|staging| staging.id == id && staging.next == seq)
        else {
            return self.staging_failed(
                id,
                "its pieces belong to different snapshots",
                outbox,
                counters,
            );
        };
        if let Err(error) = staging.reader.feed(data) {
            return self.staging_failed(id, &error.to_string(), outbox, counters);
        }
        counters.snapshot_pieces += u64::from(seq > 0);
        if !last {
            staging.next += 1;
            self.snapshots.staging = Some(staging);
            return;
        }
        match staging.reader.finish() {
            Ok(loaded) if (loaded.header.index, loaded.header.term) != (id.index, id.term) => {
                self.staging_failed(
                    id,
                    "its index differs from the index that the primary announced",
                    outbox,
                    counters,
                );
            }
            Ok(loaded) if loaded.keyspace.level() > u32::from(shared.config.level_max) => {
                self.staging_failed(id, "a newer kvorum wrote the snapshot", outbox, counters);
            }
            Ok(loaded) => {
                let state = State::of(loaded, &shared.config);
                self.store_received(id, state, shared, effects);
            }
            Err(error) => self.staging_failed(id, &error.to_string(), outbox, counters),
        }
    }

    fn staging_failed(
        &mut self,
        id: SnapshotId,
        reason: &str,
        outbox: &mut Outbox,
        counters: &mut Counters,
    ) {
        let text = format!(
            "a received snapshot at {} cannot be read: {reason}",
            id.index
        );
        outbox.note(Level::Error, Some(self.id), text);
        counters.snapshots_unreadable += 1;
        self.raft.install_failed(id);
    }

    fn store_received(
        &mut self,
        id: SnapshotId,
        state: State,
        shared: &mut Shared,
        effects: &mut Vec<Effect>,
    ) {
        let number = shared.new_snapshot_number();
        let whole = state.whole().expect("a state that was received is whole");
        let header = header_of(self.id, whole);
        self.raise_level(state.keyspace.level(), effects);
        let writer = Box::new(SnapshotWriter::whole(header, &state.keyspace));
        effects.push(Effect::StoreSnapshot {
            group: self.id,
            number,
            writer,
            is_awaited: true,
        });
        // A snapshot of the old state is of no use any more. One that is still being written is dropped
        // when it is reported.
        if let Some(old) = self.snapshots.take_waiting() {
            effects.push(Effect::DropSnapshot {
                group: self.id,
                number: old,
            });
        }
        self.snapshots.storing = Some(Storing {
            number,
            index: state.applied,
            term: state.applied_term,
            membership: Arc::clone(&state.membership),
            form: Form::Whole(None),
            install: Some(Install { id, state }),
            bytes: None,
        });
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
        let membership = Arc::clone(&state.membership);
        if !self.raft.install(id, Arc::clone(&membership)) {
            // The log has got there by itself meanwhile.
            effects.push(Effect::DropSnapshot {
                group: self.id,
                number,
            });
            return;
        }
        while let Some(jumped) = self.batches.take_jumped(id.index) {
            self.answer_unknown(&jumped.replies, &mut shared.notices, &mut shared.counters);
        }
        let old = self.state.replace(state);
        self.loading = None;
        shared.outbox.later(Effect::Discard(Discarded::new(old)));
        self.forget_unapplied();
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

//! A replica whose state is still on its way from the own disk ([`crate::replay`]).
//!
//! It votes and acknowledges entries, and serves nothing. If no primary appears it also stands for election,
//! only to pass its log on:
//!
//! 1. All nodes stop. B and C have an entry that A, the preferred replica, lacks.
//! 2. All start. Only A has its state, and neither B nor C votes for it.
//! 3. B is elected, sends A the entry, and hands over. Otherwise clients would wait until B has loaded.

use kvorum_base::ReplicaId;

use super::Group;
use super::apply::State;
use crate::effect::{Discarded, Effect, Level};
use crate::format::chunk::Loaded;
use crate::format::wal::SnapshotRef;
use crate::shared::Shared;
use crate::start::is_of;

/// Why a snapshot file that reads well is of no use.
pub(crate) const WRONG_INDEX: &str = "its index differs from the index in the log";

/// What is known of that state.
#[derive(Debug)]
pub(crate) struct Loading {
    /// Its snapshot, if it has one.
    pub(crate) file: Option<SnapshotRef>,
    /// The size of its largest file. The node counts it as memory in use, or clients could take that room.
    pub(crate) bytes: u64,
}

impl Group {
    /// The shell has loaded the state, or cannot. Without it the replica asks the primary.
    pub(crate) fn state_loaded(
        &mut self,
        result: Result<Loaded, String>,
        shared: &mut Shared,
        effects: &mut Vec<Effect>,
    ) {
        let Some(Loading { file, .. }) = self.loading.take() else {
            return effects.push(Effect::Discard(Discarded::new(result)));
        };
        if !self.adopt(file, result, shared) {
            return self.raft.state_lost();
        }
        self.update_can_campaign();
        shared.notices.groups_changed = true;
        let text = format!("loaded its state at {}", self.raft.applied());
        shared.outbox.note(Level::Info, Some(self.id), text);
        if self.leading() {
            // It has proposed nothing in its term, so it begins as if it was just elected.
            self.role_changed(self.raft.term(), Some(self.replica), true, shared);
        }
    }

    /// Takes what was read from the own disk as its state, at the start or later. If it cannot, it tells the
    /// operator why, and what comes of it.
    pub(crate) fn adopt(
        &mut self,
        file: Option<SnapshotRef>,
        result: Result<Loaded, String>,
        shared: &mut Shared,
    ) -> bool {
        let index = self.raft.applied();
        let term = self.raft.term_at(index).unwrap_or_default();
        let reason = match result {
            Ok(loaded) if is_of(&loaded, index, term) => {
                let read = (loaded.bytes, loaded.base);
                // The manifest has this level already: it was raised before the log named the file.
                self.level = self.level.max(loaded.keyspace.level());
                self.state = Some(State::of(loaded, &shared.config));
                if let Some(file) = file {
                    self.snapshot_found(file.number, file.index, read);
                }
                return true;
            }
            Ok(other) => {
                shared.outbox.later(Effect::Discard(Discarded::new(other)));
                WRONG_INDEX.to_owned()
            }
            Err(reason) => reason,
        };
        let way_on = match self.raft.membership().voters.len() {
            1 => "no other replica has the state: restore the snapshot's files from a copy",
            _ => "this replica asks the primary for its state",
        };
        let number = file.map_or(0, |file| file.number);
        let text = format!("snapshot {number} cannot be read ({reason}); {way_on}");
        shared.outbox.note(Level::Error, Some(self.id), text);
        false
    }

    /// If it was elected for that, it hands over: to this replica, or to one after the other.
    pub(super) fn pass_on(&mut self, to: Option<ReplicaId>) {
        if self.loading.is_some() && (to.is_some() || !self.raft.transferring()) {
            // Only a leader is not refused.
            let _ = self.raft.transfer(to);
        }
    }

    /// The bytes that its state counts for, or about will.
    pub(crate) fn logical_bytes(&self) -> u64 {
        match (&self.state, &self.loading) {
            (Some(state), _) => state.keyspace.logical_bytes(),
            (None, loading) => loading.as_ref().map_or(0, |loading| loading.bytes),
        }
    }
}

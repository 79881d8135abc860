//! A replica whose state is still on its way from the own disk ([`crate::replay`]).
//!
//! It votes and acknowledges entries, and serves nothing. If no primary appears it also stands for election,
//! only to pass its log on:
//!
//! 1. All nodes stop. B and C have an entry that A, the preferred replica, lacks.
//! 2. All start. Only A has its state, and neither B nor C votes for it.
//! 3. B is elected, sends A the entry, and hands over. Otherwise clients would wait until B has loaded.
//!
//! A replica that has *unloaded* its state, to make room for a snapshot from the primary, behaves in the same
//! way. The shell loads that state only if the snapshot breaks off.

use kvorum_base::{Index, ReplicaId};

use super::Group;
use super::apply::State;
use crate::effect::{Discarded, Effect, Level};
use crate::format::chunk::Loaded;
use crate::format::wal::SnapshotRef;
use crate::replay::Reload;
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
    phase: Phase,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// The shell loads the state since the node's start.
    AtStart,
    /// Nothing loads the state while a snapshot arrives.
    Unloaded,
    /// The shell loads the state since that snapshot broke off.
    Reloading,
}

impl Loading {
    pub(crate) fn at_start(file: Option<SnapshotRef>, bytes: u64) -> Self {
        let phase = Phase::AtStart;
        Self { file, bytes, phase }
    }

    pub(super) fn is_reloading(&self) -> bool {
        self.phase == Phase::Reloading
    }
}

impl Group {
    /// Whether a state that came from the log is in memory, or on its way there.
    pub(super) fn has_state_to_unload(&self) -> bool {
        match (&self.state, &self.loading) {
            (Some(state), _) => state.applied > Index::ZERO,
            (None, loading) => loading
                .as_ref()
                .is_some_and(|loading| loading.phase != Phase::Unloaded),
        }
    }

    /// Drops the state from memory, as soon as the own disk can give it back.
    pub(super) fn maybe_unload(&mut self, shared: &mut Shared) {
        let durable = Index(1)..=self.raft.persisted_index();
        let is_on_disk =
            |state: &mut State| state.whole().is_some() && durable.contains(&state.applied);
        let Some(state) = self.state.take_if(is_on_disk) else {
            return;
        };
        self.loading = Some(Loading {
            file: None,
            bytes: state.keyspace.logical_bytes(),
            phase: Phase::Unloaded,
        });
        shared.outbox.later(Effect::Discard(Discarded::new(state)));
        self.snapshots.abandon_own(self.id, &mut shared.outbox);
        self.snapshots.files.forget_base();
        self.update_can_campaign();
        shared.notices.groups_changed = true;
        shared.counters.states_unloaded += 1;
        let text = "drops its state from memory to make room for the primary's snapshot".to_owned();
        shared.outbox.note(Level::Info, Some(self.id), text);
    }

    /// Has an unloaded state loaded again.
    pub(super) fn maybe_reload(&mut self, shared: &mut Shared) {
        let Some(loading) = self
            .loading
            .as_mut()
            .filter(|loading| loading.phase == Phase::Unloaded)
        else {
            return;
        };
        loading.phase = Phase::Reloading;
        let Some((found, terms)) = shared.log.recovered_upto(self.id, self.raft.applied()) else {
            return self.state_loaded(Err("the log lacks the entries after it".to_owned()), shared);
        };
        loading.file = Some(found.snapshot).filter(|file| file.number > 0);
        let reload = Reload {
            config: shared.config.clone(),
            group: self.id,
            found,
            terms,
        };
        shared.outbox.later(Effect::LoadState(Box::new(reload)));
        let text = "the primary's snapshot has broken off: loads its own state again".to_owned();
        shared.outbox.note(Level::Info, Some(self.id), text);
    }

    /// The shell has loaded the state, or cannot. Without it the replica asks the primary.
    pub(crate) fn state_loaded(&mut self, result: Result<Loaded, String>, shared: &mut Shared) {
        let awaited = self
            .loading
            .take_if(|loading| loading.phase != Phase::Unloaded);
        let Some(Loading { file, .. }) = awaited else {
            return shared.outbox.later(Effect::Discard(Discarded::new(result)));
        };
        if !self.adopt(file, result, shared) {
            self.abandon_received(&mut shared.outbox);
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

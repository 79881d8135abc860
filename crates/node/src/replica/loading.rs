//! A replica whose state is still loading from the local disk ([`crate::replay`]).
//!
//! Such a replica votes and acknowledges entries, but serves no requests. If no primary appears it also
//! stands for election, only to replicate its log to the others:
//!
//! 1. All nodes stop. B and C have an entry that A, the preferred replica, lacks.
//! 2. All start. Only A has its state, and neither B nor C votes for it.
//! 3. B is elected, sends A the entry, and hands over. Otherwise clients would wait until B has loaded.
//!
//! A replica that has *unloaded* its state, to free memory for a snapshot from the primary, behaves in the
//! same way. The shell reloads the old state only if the transfer is aborted.
//!
//! The old snapshot files stay until the new one is complete: the replica may have the longest log when the
//! transfer breaks off.

use kvorum_base::Index;
use kvorum_shard::Shard;

use super::Replica;
use super::requests::receipts::Receipts;
use super::start::is_of;
use crate::effect::{Discarded, Effect, Level};
use crate::env::Env;
use crate::format::chunk::Loaded;
use crate::format::wal::SnapshotRef;
use crate::reload::Reload;
use crate::replica::executor::{LoadPhase, Loading};
use crate::shared::Shared;

/// The reason for refusing a readable snapshot file that does not match the log.
pub(crate) const WRONG_INDEX: &str = "its index differs from the index in the log";

impl Replica {
    /// Replaces the shard's data and clears the reply cache. Returns both old values, to be freed later.
    pub(crate) fn replace_state(&mut self, shard: Option<Box<Shard>>) -> Discarded {
        let position = (shard.as_ref()).map(|shard| (shard.header().term, shard.applied()));
        let receipts = Receipts::after(position.unwrap_or_default());
        let receipts = std::mem::replace(&mut self.requests.receipts, receipts);
        Discarded::new((self.executor.replace(shard), receipts))
    }

    /// Drops the shard's data, but keeps the Raft log and vote. The replica neither applies entries nor leads
    /// until it has received a snapshot.
    ///
    /// The snapshot files are deleted too. A restart then finds that the log names an unreadable snapshot,
    /// and treats the state as lost. A file still being written is deleted when the write ends.
    pub(crate) fn drop_state(&mut self, shared: &mut Shared) {
        shared.out.later(Effect::Discard(self.replace_state(None)));
        self.raft.state_lost();
        self.raft.update_can_campaign(&self.executor);
        self.checkpoints.clear();
        self.snapshots
            .state_dropped(&mut self.raft, &mut shared.out);
    }

    /// Drops the state from memory, if it can be reloaded from the local disk. Returns whether it did.
    pub(super) fn unload(&mut self, shared: &mut Shared) -> bool {
        let durable = Index(1)..=self.raft.persisted_index();
        if self.executor.whole().is_none() || !durable.contains(&self.raft.applied()) {
            return false;
        }
        let loading = Loading {
            file: None,
            bytes: self.executor.logical_bytes(),
            phase: LoadPhase::Unloaded,
        };
        shared.out.later(Effect::Discard(self.replace_state(None)));
        self.executor.set_loading(loading);
        self.snapshots.state_unloaded(&mut shared.out);
        self.raft.update_can_campaign(&self.executor);
        shared.out.groups_changed = true;
        true
    }

    /// Drops the old state from memory, if possible, so that the primary's incoming snapshot fits.
    pub(crate) fn maybe_unload(&mut self, shared: &mut Shared) {
        if !self.unload(shared) {
            return;
        }
        shared.out.counters.states_unloaded += 1;
        let text = "drops its state to free memory for the primary's snapshot".to_owned();
        shared.out.note(Level::Info, Some(self.id), text);
    }

    /// Starts a reload of the state from the local disk, if it was unloaded from memory.
    pub(crate) fn maybe_reload(&mut self, env: &Env, shared: &mut Shared) {
        let Some(mut loading) =
            (self.executor.loading()).filter(|loading| loading.phase == LoadPhase::Unloaded)
        else {
            return;
        };
        loading.phase = LoadPhase::Reloading;
        self.executor.set_loading(loading);
        let Some((found, terms)) = shared.log.recovered_upto(self.id, self.raft.applied()) else {
            let reason = "the log lacks the entries after it".to_owned();
            return self.state_loaded(Err(reason), env, shared);
        };
        loading.file = Some(found.snapshot).filter(|file| file.number > 0);
        self.executor.set_loading(loading);
        let reload = Reload {
            config: env.config.clone(),
            group: self.id,
            found,
            terms,
        };
        shared.out.later(Effect::LoadState(Box::new(reload)));
        let text = "has no snapshot from a primary: loads its own state again".to_owned();
        shared.out.note(Level::Info, Some(self.id), text);
    }

    /// Handles the result of loading the state. After a failure the replica asks the primary for a snapshot.
    pub(crate) fn state_loaded(
        &mut self,
        result: Result<Loaded, String>,
        env: &Env,
        shared: &mut Shared,
    ) {
        let awaited =
            (self.executor.loading()).filter(|loading| loading.phase != LoadPhase::Unloaded);
        let Some(Loading { file, .. }) = awaited else {
            return shared.out.discard(result);
        };
        if !self.adopt(file, result, env, shared) {
            self.replace_state(None);
            self.snapshots
                .abandon_received(&mut self.raft, &mut shared.out);
            return self.raft.state_lost();
        }
        self.raft.update_can_campaign(&self.executor);
        shared.out.groups_changed = true;
        let text = format!("loaded its state at {}", self.raft.applied());
        shared.out.note(Level::Info, Some(self.id), text);
        if self.leading() {
            // This replica was elected while loading, and has proposed nothing yet. Start its leadership now.
            self.role_changed(self.raft.term(), Some(self.replica), true, env, shared);
        }
    }

    /// Installs a shard's state that was read from the local disk, at start-up or later. On failure, logs the
    /// reason and the remedy for the operator, and returns `false`.
    pub(crate) fn adopt(
        &mut self,
        file: Option<SnapshotRef>,
        result: Result<Loaded, String>,
        env: &Env,
        shared: &mut Shared,
    ) -> bool {
        let index = self.raft.applied();
        let term = self.raft.term_at(index).unwrap_or_default();
        let reason = match result {
            Ok(loaded) if is_of(&loaded, index, term) => {
                let (bytes, base) = (loaded.bytes, loaded.base);
                // The snapshot's feature level (format version) need not be persisted here. It was persisted
                // before the log referred to this file.
                self.raft.raise_level(loaded.keyspace.level());
                let shard = Shard::new(loaded.header, loaded.keyspace, env.config.planted);
                self.replace_state(Some(shard));
                if let Some(file) = file {
                    self.snapshots
                        .file_found(file.number, file.index, bytes, base, &self.executor);
                }
                return true;
            }
            Ok(other) => {
                shared.out.discard(other);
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
        shared.out.note_damage(Some(self.id), text);
        false
    }
}

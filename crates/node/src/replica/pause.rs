//! Pauses a replica before a command that has crashed its node, or that an operator is about to skip.
//!
//! A *paused* replica does not apply that command's entry, and [unloads](super::loading) its state. It still
//! votes and replicates its log, so each replica reaches the command. The pause ends in one of three ways:
//!
//! - A primary has applied the entry, and sends its state.
//! - The operator lets the replica try again.
//! - The operator skips the command. `crates/server/src/crashes/mod.rs` makes that one decision for all.

use kvorum_base::Index;
use kvorum_shard::precautions::{LogPosition, concerns_other_shards, may_borrow};

use super::Replica;
use crate::clients::NoPrimary;
use crate::env::Env;
use crate::log::Log;
use crate::shared::Shared;

impl Replica {
    /// Pauses apply before the command at log position `position`, unless the replica has already reached it.
    pub(crate) fn pause_before(&mut self, position: LogPosition, env: &Env, shared: &mut Shared) {
        if !self.has_reached(position, &shared.log) {
            self.executor.pauses.insert(position);
            self.tick_pause(env, shared);
        }
    }

    pub(super) fn tick_pause(&mut self, env: &Env, shared: &mut Shared) {
        let paused_at = self.executor.paused_at();
        if paused_at.is_some() && self.executor.has_state() {
            // Fail the waiting writes. Otherwise, if the operator skipped a command, the later replies would
            // go to the wrong clients.
            self.give_up_writes(NoPrimary::ComeBack, env, shared);
            self.executor.unborrowed_at = self.unborrowed_at();
            if self.unload(shared) {
                self.raft.step_down();
            }
        }
        self.raft
            .want_state_from(paused_at.filter(|_| !self.executor.has_state()));
    }

    /// Returns whether this replica has begun to apply the entry at `position`, even before a restart.
    pub(crate) fn has_reached(&self, position: LogPosition, log: &Log) -> bool {
        let is_within = self.executor.has_state() && self.executor.whole().is_none();
        (self.raft.applied() + u64::from(is_within)).max(log.hinted_commit(self.id))
            >= position.index
    }

    /// Returns whether the log from `position` on affects other shards, by lending keys or moving slots.
    pub(crate) fn deals_with_others_from(&self, position: LogPosition) -> bool {
        let entries_from = |first: Index| {
            (first.get()..=self.raft.last_index().get()).map(|index| self.raft.entry(Index(index)))
        };
        let has_borrowed = self.unborrowed_at().is_none_or(|index| {
            index >= position.index
                || entries_from(index.next()).any(|entry| entry.is_none_or(may_borrow))
        });
        entries_from(position.index).any(|entry| {
            entry.is_none_or(|entry| concerns_other_shards(entry, position, has_borrowed))
        })
    }

    /// Returns the last applied index at which the shard is known to have held no keys borrowed from others.
    fn unborrowed_at(&self) -> Option<Index> {
        let state = self.executor.whole().and(self.summary());
        let state = state.filter(|state| state.outline().loans().borrowed().is_empty());
        state
            .map(|state| state.applied())
            .or(self.executor.unborrowed_at)
    }
}

//! A replica that must not run a command, because that has killed its node or is about to be skipped.
//!
//! A *paused* replica begins no entry at that place, and [unloads](super::loading) its state. It still votes
//! and passes its log on, so each replica meets the command. The pause ends in one of three ways:
//!
//! - A primary has applied the entry, and sends its state.
//! - The operator lets the replica try again.
//! - The operator skips the command. `crates/server/src/crashes/mod.rs` makes that one decision for all.

use kvorum_base::Index;
use kvorum_shard::precautions::{Place, concerns_other_shards, may_borrow};

use super::Replica;
use crate::clients::OrElse;
use crate::env::Env;
use crate::log::Log;
use crate::shared::Shared;

impl Replica {
    /// Pauses before a place, unless the replica has reached it.
    pub(crate) fn pause_before(&mut self, place: Place, env: &Env, shared: &mut Shared) {
        if !self.has_reached(place, &shared.log) {
            self.executor.pauses.insert(place);
            self.tick_pause(env, shared);
        }
    }

    pub(super) fn tick_pause(&mut self, env: &Env, shared: &mut Shared) {
        let paused_at = self.executor.paused_at();
        if paused_at.is_some() && self.executor.has_state() {
            // A skip would shift the replies to the entry's other commands.
            self.give_up_writes(OrElse::ComeBack, env, shared);
            self.executor.unborrowed_at = self.unborrowed_at();
            if self.unload(shared) {
                self.raft.step_down();
            }
        }
        self.raft
            .want_state_from(paused_at.filter(|_| !self.executor.has_state()));
    }

    /// Whether this replica has begun the entry of a place, or had applied it in an earlier life.
    pub(crate) fn has_reached(&self, place: Place, log: &Log) -> bool {
        let is_within = self.executor.has_state() && self.executor.whole().is_none();
        (self.raft.applied() + u64::from(is_within)).max(log.hinted_commit(self.id)) >= place.index
    }

    /// Whether the log has a step of a loan or a move from a place on.
    pub(crate) fn deals_with_others_from(&self, place: Place) -> bool {
        let entries_from = |first: Index| {
            (first.get()..=self.raft.last_index().get()).map(|index| self.raft.entry(Index(index)))
        };
        let has_borrowed = self.unborrowed_at().is_none_or(|index| {
            index >= place.index
                || entries_from(index.next()).any(|entry| entry.is_none_or(may_borrow))
        });
        entries_from(place.index).any(|entry| {
            entry.is_none_or(|entry| concerns_other_shards(entry, place, has_borrowed))
        })
    }

    /// The last index at which the shard is known to have had no keys of other shards.
    fn unborrowed_at(&self) -> Option<Index> {
        let state = self.executor.whole().and(self.summary());
        let state = state.filter(|state| state.outline().loans().borrowed().is_empty());
        state
            .map(|state| state.applied())
            .or(self.executor.unborrowed_at)
    }
}

//! Runs a pass of [compaction](Compaction) over all replicas, when the shell asks for one.
//!
//! The replicas share the allocator's pages, so a page is free only after all of them had their pass. They
//! take turns, so a tick has one step however many there are.

use kvorum_base::GroupId;
use kvorum_kv::{Compaction, Keyspace};

use crate::background::{Background, Chore};

/// The node's finished passes of memory compaction, each over all replicas.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Compactions {
    pub finished: u64,
    /// True if the last defragmentation of memory skipped much data that copy-on-write snapshots shared.
    pub was_partial: bool,
}

#[derive(Default, Debug)]
pub(crate) struct Compactor {
    /// The replicas whose memory is not compacted yet. The last one is being compacted now.
    waiting: Vec<GroupId>,
    pass: Compaction,
    done: Compactions,
    is_partial: bool,
}

impl Compactor {
    pub(crate) fn begin(&mut self, groups: impl Iterator<Item = GroupId>) {
        (self.waiting, self.pass) = (groups.collect(), Compaction::default());
        self.is_partial = false;
        self.maybe_finish();
    }

    pub(crate) fn done(&self) -> Compactions {
        self.done
    }

    pub(crate) fn current(&self) -> Option<GroupId> {
        self.waiting.last().copied()
    }

    /// Runs one compaction step on the current replica's keyspace, if the background budget allows.
    pub(crate) fn step(&mut self, keyspace: &mut Keyspace, background: &mut Background) {
        if background.has_room(Chore::Upkeep) {
            background.spend(Chore::Upkeep, keyspace.compact(&mut self.pass));
        }
    }

    /// Advances to the next replica if the current one has finished, or has lost its state.
    pub(crate) fn tick(&mut self, has_state: impl Fn(GroupId) -> bool) {
        if (self.current()).is_some_and(|group| self.pass.is_finished() || !has_state(group)) {
            self.is_partial |= std::mem::take(&mut self.pass).is_partial();
            self.waiting.pop();
            self.maybe_finish();
        }
    }

    fn maybe_finish(&mut self) {
        if self.waiting.is_empty() {
            self.done = Compactions {
                finished: self.done.finished + 1,
                was_partial: self.is_partial,
            };
        }
    }
}

//! Access to a node's internals, for operator tools and the simulator's checkers. Serving clients needs none.

use std::sync::Arc;

use kvorum_base::{GroupId, Index};
use kvorum_kv::Keyspace;
use kvorum_manager::{Command, OrderNumber, Outcome};
use kvorum_raft::Raft;
use kvorum_shard::moves::Moves;
use kvorum_shard::precautions::LogPosition;
use kvorum_shard::{Summary, Taken};

use crate::node::Node;
use crate::status::Counters;
use crate::store::orders::recovery::recoveries;

#[derive(Clone, Copy, Debug)]
pub struct Inspection<'a> {
    pub raft: &'a Raft,
    /// A summary of the shard's state; `None` while the replica loads or waits for a snapshot.
    pub summary: Option<&'a Summary>,
    /// The applied index and the keys; `None` without a state, or while a worker thread has the keys.
    pub state: Option<(Index, &'a Keyspace)>,
    /// False while an entry is only partly applied. The state cannot be compared with other replicas then.
    pub is_whole: bool,
    /// The state of the shard's slot moves, as its log has decided.
    pub moves: Option<&'a Moves>,
    /// The shard manager's last order for a membership change that the group accepted or refused.
    pub taken: Option<Taken>,
    /// The shard manager's state, if this is the manager's group.
    pub manager: Option<&'a Arc<kvorum_manager::State>>,
}

impl Node {
    #[must_use]
    pub fn inspect(&self, group: GroupId) -> Option<Inspection<'_>> {
        let group = self.store.groups.by_id(group)?;
        let state = group.summary();
        Some(Inspection {
            raft: &group.raft,
            summary: state,
            state: state.and_then(|state| Some((state.applied(), state.keys()?))),
            is_whole: group.executor.whole().is_some(),
            moves: state.map(|state| &**state.moves()),
            taken: state.map(|state| state.header().taken),
            manager: state.and_then(|state| state.header().manager.as_ref()),
        })
    }

    /// Asks for the keys of all replicas to be visible to [`Self::inspect`], even during work on other
    /// threads. Returns whether they are; if not, they will be after a few event-loop turns.
    pub fn show_keys(&mut self) -> bool {
        kvorum_front::Groups::show_keys(&mut self.store)
    }

    #[must_use]
    pub fn is_paused_before(&self, position: LogPosition) -> bool {
        (self.store.groups.by_id(position.group))
            .is_some_and(|group| group.executor.pauses.contains(&position))
    }

    /// Returns whether the local replica has started applying the entry at `position`, even before a restart.
    #[must_use]
    pub fn has_reached(&self, position: LogPosition) -> bool {
        (self.store.groups.by_id(position.group))
            .is_some_and(|group| group.has_reached(position, self.wal()))
    }

    /// Returns whether any log entry from `position` on involves another shard, by lending keys or moving
    /// slots.
    #[must_use]
    pub fn deals_with_others_from(&self, position: LogPosition) -> bool {
        (self.store.groups.by_id(position.group))
            .is_some_and(|group| group.deals_with_others_from(position))
    }

    pub fn hosted(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.store.groups.iter().map(|group| group.id)
    }

    /// Returns the outcomes that this node knows for sure, of orders that the shard manager still lists as
    /// open.
    #[must_use]
    pub fn evidence(&self) -> Vec<(OrderNumber, Outcome)> {
        let store = &self.store;
        match store.serving() {
            true => store.hosting.evidence(&store.groups, &store.env),
            false => Vec::new(),
        }
    }

    /// Returns the forced recoveries from quorum loss that are recorded in this node's Raft logs, but that
    /// the shard manager does not know of yet.
    #[must_use]
    pub fn recoveries(&self) -> Vec<Command> {
        recoveries(&self.store.groups, &self.store.env)
    }

    /// Returns the node's monotonic counters. This is cheaper than the whole status.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.store.shared.out.counters
    }

    /// Returns the reason why this node is permanently out of service, if it is.
    #[must_use]
    pub fn lost(&self) -> Option<&str> {
        self.store.lost.as_deref()
    }

    /// Returns why this node is suspended (barred from all Raft groups) despite an undamaged log, if it is.
    #[must_use]
    pub fn suspension(&self) -> Option<&str> {
        self.store.shared.peers.witness.suspension()
    }
}

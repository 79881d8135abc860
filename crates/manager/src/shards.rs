//! The shard manager's record of each group: its replicas, their nodes, and any change in progress.
//!
//! The members recorded here are those that the group itself has committed, and reported as an order's
//! outcome. The shard manager never makes a replica a voter: it orders, the group's log decides, and the
//! manager records the result. Group 0, the shard manager itself, is recorded like a shard that never has
//! slots.
//!
//! A replica is added in steps, each an order that is closed before the next: created on its node, learner,
//! voter. In the last step the replica that it replaces stops being a voter, and only then is deleted. So a
//! group never has fewer voters than before, and a majority never counts an empty replica.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::{GroupId, Index, NodeId, ReplicaId};

use crate::config::Founding;
use crate::numbers::OrderNumber;

/// The group of the shard manager.
pub const MANAGER: GroupId = GroupId(0);

/// A replica's role in its group, as the shard manager records it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// The replica votes, and counts toward the quorum.
    Voter,
    /// The replica is not a voter yet: it is being created, or is catching up as a learner.
    Joining,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Replica {
    /// The node that hosts the replica. It never changes.
    pub node: NodeId,
    pub role: Role,
}

/// A shard's lifecycle stage. It does not say whether the shard should own slots; the newest config does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stage {
    /// The shard's replicas are being created, and it has no majority yet.
    Founding,
    /// The shard is running.
    Serving,
    /// The shard has left the config and has no slots. Its replicas are being deleted.
    Retired,
}

/// A change of a group's replicas that is under way.
///
/// Invariant: `order` is outstanding; it is the next step of the change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Change {
    /// The replica that is to become a voter.
    pub add: Option<ReplicaId>,
    pub remove: Option<ReplicaId>,
    /// The shard manager's outstanding instruction to the group for this change, such as to add a learner.
    pub order: OrderNumber,
}

/// A Raft membership that a group has committed. It is never a transitional (joint consensus) one.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Members {
    /// The index of the entry that introduced this membership; 0 for the first one.
    pub id: Index,
    pub voters: BTreeSet<ReplicaId>,
    pub learners: BTreeSet<ReplicaId>,
}

/// The shard manager's record of a shard, which is one Raft group.
///
/// Invariants: replicas live on different nodes; those in `change` are among the replicas; there is a
/// voter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Shard {
    pub founding: Founding,
    pub replicas: BTreeMap<ReplicaId, Replica>,
    /// The number of replicas that the shard should have.
    pub wanted: u8,
    /// The log index of the newest Raft membership that the group has reported.
    pub membership: Index,
    pub stage: Stage,
    /// The replica that should be the primary, if there is a preference.
    pub preferred: Option<ReplicaId>,
    pub change: Option<Change>,
    /// Replicas with a lower id that are not in `replicas` were expelled by a forced recovery. 0 if none ran.
    pub floor: ReplicaId,
}

impl Shard {
    /// Creates the record of a new group, whose initial replicas are all voters.
    pub(crate) fn founded(
        founding: Founding,
        founders: &BTreeMap<ReplicaId, NodeId>,
        wanted: u8,
    ) -> Self {
        let role = Role::Voter;
        let voter = |(id, &node): (&ReplicaId, &NodeId)| (*id, Replica { node, role });
        Self {
            founding,
            replicas: founders.iter().map(voter).collect(),
            wanted,
            membership: Index::ZERO,
            stage: Stage::Founding,
            preferred: founders.keys().next().copied(),
            change: None,
            floor: ReplicaId::default(),
        }
    }

    #[must_use]
    pub fn preferred_node(&self) -> Option<NodeId> {
        Some(self.replicas.get(&self.preferred?)?.node)
    }

    #[must_use]
    pub fn replica_on(&self, node: NodeId) -> Option<ReplicaId> {
        self.replicas
            .iter()
            .find(|(_, replica)| replica.node == node)
            .map(|(id, _)| *id)
    }

    pub fn voters(&self) -> impl Iterator<Item = (ReplicaId, NodeId)> + '_ {
        self.replicas
            .iter()
            .filter(|(_, replica)| replica.role == Role::Voter)
            .map(|(id, replica)| (*id, replica.node))
    }

    #[must_use]
    pub fn is_voter(&self, replica: ReplicaId) -> bool {
        self.replicas
            .get(&replica)
            .is_some_and(|replica| replica.role == Role::Voter)
    }

    /// Returns whether a forced recovery expelled this replica. Its messages must then be ignored.
    #[must_use]
    pub fn has_let_go(&self, replica: ReplicaId) -> bool {
        replica < self.floor && !self.replicas.contains_key(&replica)
    }
}

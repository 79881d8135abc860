//! Orders: the shard manager's instructions to a group or a node.
//!
//! An entry of the shard manager's log creates each order, with a rising number. A group carries out its
//! orders by number, writes the highest that it has accepted into its own log, and refuses lower ones. Why:
//! 1. the manager orders "replace the replica on node 3 by one on node 4", and the message is delayed;
//! 2. the manager learns that node 3 is back, withdraws the order and gives another;
//! 3. the late message arrives. Its number is below the one that the group has accepted: nothing happens.
//!
//! An order is outstanding until evidence of its outcome closes it; a timeout never does. An order that is no
//! longer wanted is marked as withdrawn. That asks the group to refuse it, even if the group has accepted it
//! and waits, say for a learner whose node has died. The group's log decides once whether it is done or
//! refused.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use kvorum_base::{GroupId, Index, NodeId, ReplicaId, Term};

use crate::numbers::MoveId;
use crate::shards::Members;

/// The group or node that has to carry out an order (an instruction of the shard manager).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Addressee {
    /// A group, which carries out the order through its Raft log.
    Group(GroupId),
    /// A node, which acts outside of any group's log.
    Node(NodeId),
}

/// The action that an order of the shard manager requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Task {
    /// Create a replica, at most once. Nothing else ever creates one.
    CreateReplica {
        replica: ReplicaId,
        node: NodeId,
        /// The first voters of a new group, including this replica. Empty if the group exists already, and
        /// will send the replica its state.
        founders: BTreeMap<ReplicaId, NodeId>,
    },
    /// Add a replica to the group as a learner.
    AddLearner {
        replica: ReplicaId,
        node: NodeId,
        /// The log index of the Raft membership that was current when the order was planned.
        expected: Index,
    },
    /// Make a learner a voter once it has caught up, and optionally remove another voter in the same change.
    Promote {
        /// The learner to promote.
        replica: ReplicaId,
        /// The voter that the learner replaces.
        removing: Option<ReplicaId>,
        /// The log index of the Raft membership that was current when the order was planned.
        expected: Index,
    },
    /// Remove a voter or learner from the group.
    Remove {
        replica: ReplicaId,
        /// The log index of the Raft membership that was current when the order was planned.
        expected: Index,
    },
    /// Transfer the group's leadership. This is best effort, and may have no effect.
    TransferPrimary {
        /// The voter that should become the primary.
        to: ReplicaId,
    },
    /// Start an open slot move. Goes to the source, or to the target if the slots never had an owner.
    StartMove {
        /// The move to start.
        id: MoveId,
    },
    /// Delete a replica, and remember that it is gone. Ordered only after its group has committed a
    /// membership without it, or is retired as a whole.
    DeleteReplica {
        replica: ReplicaId,
        /// The node that hosts the replica.
        node: NodeId,
    },
    /// Make a replica the only voter, since an operator says that the majority is lost for good. Goes to the
    /// replica's node, which refuses if it reaches a majority. `RecordRecovery` closes the order.
    Recover {
        /// The replica that continues alone.
        replica: ReplicaId,
        /// The highest Raft term that the operator saw at any of the group's replicas.
        term: Term,
        /// The recovery expels all other replicas whose ids are below this one.
        floor: ReplicaId,
    },
}

/// An outstanding instruction of the shard manager to a group or a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Order {
    pub to: Addressee,
    pub group: GroupId,
    pub task: Task,
    /// True if the shard manager no longer wants the order carried out.
    pub withdrawn: bool,
}

/// The reported result of an order, which lets the shard manager close it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The node has durably created the replica.
    Created,
    /// The node deleted the replica, and remembers that it is gone.
    Deleted,
    /// The group has committed this new membership.
    Members(Members),
    /// The chosen replica has become the primary.
    Transferred,
    /// The order was not and will not be carried out: the Raft group has refused it or has already accepted
    /// an order with a higher number, or the node has already deleted the replica.
    Refused,
}

impl Task {
    /// Returns the id of the membership that the task expects, if the task changes a group's members.
    #[must_use]
    pub fn expected(&self) -> Option<Index> {
        match self {
            Self::AddLearner { expected, .. }
            | Self::Promote { expected, .. }
            | Self::Remove { expected, .. } => Some(*expected),
            _ => None,
        }
    }

    /// Returns whether these members, which must not be in joint consensus, fulfil the task.
    #[must_use]
    pub fn is_done(&self, voters: &BTreeSet<ReplicaId>, learners: &BTreeSet<ReplicaId>) -> bool {
        let is_gone = |replica| !voters.contains(replica) && !learners.contains(replica);
        match self {
            Self::AddLearner { replica, .. } => learners.contains(replica),
            Self::Promote {
                replica, removing, ..
            } => voters.contains(replica) && removing.as_ref().is_none_or(is_gone),
            Self::Remove { replica, .. } => is_gone(replica),
            _ => false,
        }
    }
}

impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CreateReplica { replica, node, .. } => {
                write!(f, "make replica {replica} on node {node}")
            }
            Self::AddLearner { replica, node, .. } => {
                write!(f, "add learner {replica} on node {node}")
            }
            Self::Promote {
                replica, removing, ..
            } => match removing {
                Some(removed) => write!(f, "replace replica {removed} by {replica}"),
                None => write!(f, "promote replica {replica}"),
            },
            Self::Remove { replica, .. } => write!(f, "remove replica {replica}"),
            Self::TransferPrimary { to } => write!(f, "transfer primary to replica {to}"),
            Self::StartMove { id } => write!(f, "start move {id}"),
            Self::Recover { replica, .. } => write!(f, "recover with replica {replica} alone"),
            Self::DeleteReplica { replica, node } => {
                write!(f, "delete replica {replica} on node {node}")
            }
        }
    }
}

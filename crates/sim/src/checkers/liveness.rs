//! Liveness: once the faults stop, all live replicas of a group converge to the same state.

use kvorum_base::{GroupId, Index};
use kvorum_node::Node;

/// A summary of a replica's log and state, which must become equal on all replicas of a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Position {
    pub applied: Index,
    pub last: Index,
    pub hash: u64,
    /// The shard's feature version, which rises after an upgrade.
    pub level: u32,
    pub has_leader: bool,
}

/// Returns a summary of a node's replica of `group`; `None` if it has no complete state.
#[must_use]
pub fn position(node: &Node, group: GroupId) -> Option<Position> {
    let replica = node.inspect(group).filter(|replica| replica.is_whole)?;
    let (applied, keyspace) = replica.state?;
    Some(Position {
        applied,
        last: replica.raft.last_index(),
        hash: keyspace.state_hash(),
        level: keyspace.level(),
        has_leader: replica.raft.leader().is_some(),
    })
}

/// Returns whether all replicas are equal, know a leader, have applied their whole log, and have reached the
/// feature version `level`.
#[must_use]
pub fn has_converged(positions: &[Option<Position>], level: u32) -> bool {
    let Some(Some(first)) = positions.first() else {
        return false;
    };
    first.has_leader
        && first.level >= level
        && first.applied == first.last
        && positions.iter().all(|position| *position == Some(*first))
}

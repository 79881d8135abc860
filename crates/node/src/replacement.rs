//! Decides when a damaged node may give up its identity, and join its cluster as a new node.
//!
//! A node votes under its id only if it has every record that it needs. Otherwise it moves its files aside,
//! and joins with an empty directory. Raft sees only a change of members. The shell collects the [`Facts`]
//! and takes the [`Step`]s.
//!
//! The old node is then *displaced*: another node is connected at its peer address. The shard manager soon
//! counts it as dead, rebuilds its replicas, and removes it. The same happens when a node starts with an
//! empty disk and `--join`. Dead is not damaged, since the disk may only be unmounted, and come back.
//!
//! A majority that works is not proof enough that the damaged files are not needed:
//!
//! 1. B is down. A and C commit a write.
//! 2. A starts from an old copy of its directory, and C with a damaged log.
//! 3. A and B elect a primary. Only C's files have the write, and only C knows that A has lost it.
//!
//! So a damaged node still reports its peers' watermarks (`peers/witness.rs`), which suspends A. It counts
//! only the peers that have shown it a log as long as their watermark.

use kvorum_base::{ClusterId, GroupId, NodeId, Planted};
use kvorum_manager::{Node, NodeState, State, Task};
use serde::{Deserialize, Serialize};

use crate::bugs;
use crate::limits::REPLACEMENTS_APART_MS;

/// The end of the reason of a suspended node that may have the only copy of acknowledged writes.
pub const CHOOSE_A_SIDE: &str = "Choose a side with `kvorum ctl recover`";

/// What the shard manager's newest state says of the node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Listing {
    /// The node is a member, and no damage is on record.
    Member,
    Damaged,
    Drained,
    Removed,
    /// The node was removed, and the cluster expects a silent node at its address.
    Succeeded,
}

/// A Raft group, as its primary and its other replicas describe it.
#[derive(Clone, Debug)]
pub struct Group {
    pub id: GroupId,
    /// The number of voters; 0 if no primary answers.
    pub voters: usize,
    /// The voters that work, and have all entries that were committed a moment ago.
    pub up_to_date: Vec<NodeId>,
}

/// What a node that is out of service knows of itself and its cluster.
#[derive(Clone, Debug)]
pub struct Facts {
    pub node: NodeId,
    pub cluster: ClusterId,
    /// The random id of the node's directory.
    pub directory: u64,
    pub listing: Listing,
    /// The shard manager, and each shard that it lists on a node at this address.
    pub groups: Vec<Group>,
    /// The peers that have not shown a log as long as they once reported to this node.
    pub unproven: Vec<NodeId>,
    /// True if the node is suspended, or was when its log got damaged, or knows that a peer has lost writes.
    pub is_suspended: bool,
    /// True if an operator has ordered the replacement.
    pub is_ordered: bool,
    /// The milliseconds since the last replacement in this directory, if there was one.
    pub replaced_ago_ms: Option<u64>,
    pub planted: Planted,
}

/// Why a node does not replace itself now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wait {
    /// An operator wants no node here.
    Removed,
    /// An operator wants no replicas here, and a new node would get some.
    Drained,
    /// Its files may be the only true history, or it may have to tell of a wrong vote.
    Suspended,
    /// A dying disk must not have the cluster copy its data again and again.
    TooSoon,
    NoMajority(GroupId),
    /// A majority needs this peer, which may have lost writes.
    Unproven(NodeId),
    /// The shard manager has not recorded the damage.
    Unrecorded,
}

impl Facts {
    /// Returns the marker with which the replacement begins. `drawn` is a random number.
    ///
    /// # Errors
    /// If the node must wait.
    pub fn decide(&self, drawn: u64) -> Result<Marker, Wait> {
        let has = |bug| self.planted.has(bug);
        let is_recent = (self.replaced_ago_ms).is_some_and(|ms| ms < REPLACEMENTS_APART_MS);
        match self.listing {
            Listing::Removed => return Err(Wait::Removed),
            Listing::Drained => return Err(Wait::Drained),
            _ if self.is_ordered => {}
            _ if self.is_suspended && !has(bugs::SUSPENDED_REPLACED) => {
                return Err(Wait::Suspended);
            }
            _ if is_recent && !has(bugs::REPLACED_IN_LOOP) => return Err(Wait::TooSoon),
            _ => {}
        }
        if !has(bugs::REPLACED_WITHOUT_MAJORITY) {
            self.groups.iter().try_for_each(|group| self.check(group))?;
        }
        if self.listing == Listing::Member && !self.is_ordered {
            return Err(Wait::Unrecorded);
        }
        Ok(Marker {
            node: self.node.get(),
            cluster: self.cluster.get(),
            directory: match has(bugs::REPLACED_KEEPS_ID) {
                true => self.directory,
                false => drawn,
            },
        })
    }

    /// Checks that a majority of the group has all that this node may have acknowledged.
    fn check(&self, group: &Group) -> Result<(), Wait> {
        let others = group.up_to_date.iter().filter(|node| **node != self.node);
        // A removed node has no links over which peers could show their logs, and no replica that counts.
        let is_witness = self.listing != Listing::Succeeded;
        let (unproven, proven): (Vec<NodeId>, Vec<NodeId>) =
            others.partition(|node| is_witness && self.unproven.contains(node));
        match unproven.first() {
            _ if 2 * proven.len() > group.voters => Ok(()),
            Some(node) if 2 * (proven.len() + unproven.len()) > group.voters => {
                Err(Wait::Unproven(*node))
            }
            _ => Err(Wait::NoMajority(group.id)),
        }
    }
}

/// The decision to replace a node, from which a start resumes after a crash.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Marker {
    /// The id that the directory gives up.
    pub node: u64,
    /// The cluster's id, as peers see it.
    pub cluster: u64,
    /// The new random id of the directory, for which the shard manager issues a new node id.
    pub directory: u64,
}

/// Whose files a directory holds, beside those that were moved aside.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Files {
    /// At least one file of the old node.
    Old,
    None,
    New,
}

/// A step of a replacement. Each is durable before the next begins, and can be repeated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    StoreMarker,
    MoveFiles,
    Join,
    /// Turn the marker into a mere record.
    Finish,
}

impl Step {
    /// Returns the next step. Without its files and without a marker, a node would not find its cluster.
    #[must_use]
    pub fn next(has_marker: bool, files: Files, planted: Planted) -> Self {
        match files {
            Files::Old if has_marker || planted.has(bugs::MOVED_WITHOUT_MARKER) => Self::MoveFiles,
            _ if !has_marker => Self::StoreMarker,
            Files::New => Self::Finish,
            Files::Old | Files::None => Self::Join,
        }
    }
}

impl Marker {
    /// Returns whether the new node may join `cluster`. A clone has the same secret, and may have a
    /// remembered address.
    #[must_use]
    pub fn admits(&self, cluster: ClusterId, planted: Planted) -> bool {
        cluster.get() == self.cluster || planted.has(bugs::JOINS_OTHER_CLUSTER)
    }
}

/// Returns whether node `new` may delete the files of node `old`. They stay until the replicas of all nodes
/// at its address are rebuilt, since a second failure may need them.
#[must_use]
pub fn may_drop_files(cluster: &State, old: NodeId, new: NodeId, planted: Planted) -> bool {
    let is_rebuilt = cluster.node_state(old) == Some(NodeState::Gone)
        && at_address_of(cluster, new).next().is_none();
    cluster.nodes().contains_key(&new) && (is_rebuilt || planted.has(bugs::OLD_FILES_DROPPED))
}

/// Returns the other nodes that have the peer address of `node`.
pub(crate) fn at_address_of(
    cluster: &State,
    node: NodeId,
) -> impl Iterator<Item = (NodeId, &Node)> {
    let address = cluster.nodes().get(&node).map(|own| &own.addresses.peer);
    let all = cluster.nodes().iter().map(|(id, other)| (*id, other));
    all.filter(move |(id, other)| *id != node && Some(&other.addresses.peer) == address)
}

/// Returns whether the planner may remove a displaced node. One that has missed a forced recovery stays: if
/// its directory came back, nobody would tell it that its replicas are expelled.
pub(crate) fn may_remove(cluster: &State, node: NodeId, planted: Planted) -> bool {
    let has_missed = cluster.orders_for_node(node).any(|(_, order)| {
        let shard = cluster.shards().get(&order.group);
        matches!(order.task, Task::DeleteReplica { replica, .. }
            if shard.is_some_and(|shard| shard.has_let_go(replica)))
    });
    (cluster.shards().values()).all(|shard| shard.replica_on(node).is_none())
        && (!has_missed || planted.has(bugs::EXPELLED_REMOVED))
}

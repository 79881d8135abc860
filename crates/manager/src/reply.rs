//! The shard manager's replies to commands. A refused command has changed nothing.

use std::fmt;

use kvorum_base::{GroupId, Index, NodeId, ReplicaId, Slot};

use crate::numbers::{ConfigNumber, IssuerId, MoveId, OrderNumber};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// The command is done, or the state was already as requested.
    Done,
    /// The id of the registered node.
    Node(NodeId),
    /// The slot map's newest version number. The command created that version, unless nothing had to change.
    Config(ConfigNumber),
    /// The new shards were added to the desired slot map.
    Joined {
        /// The number of the config that added the shards.
        config: ConfigNumber,
        /// The group ids of the new shards, in the order of the command.
        groups: Vec<GroupId>,
    },
    /// The slot move was opened with this id.
    MoveOpened(MoveId),
    /// The shard manager has issued an instruction to a group or node, with this number.
    Ordered(OrderNumber),
    /// A block of consecutive session ids was allocated.
    Sessions {
        first: u64,
        /// The number of consecutive session ids that were allocated.
        count: u64,
    },
    /// The id under which the client can now number its commands.
    Issuer(IssuerId),
    /// The command was refused, and has changed nothing.
    Refused(Refusal),
}

/// The reason why the shard manager refused a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// The node was told to join another cluster.
    OtherCluster,
    /// A text is empty or too long, or a number out of its range.
    Malformed,
    /// The command would exceed a limit, such as the number of nodes or shards.
    TooMany,
    /// There never was such a node.
    NoSuchNode(NodeId),
    /// The node was removed, or damaged, and never comes back.
    NodeGone(NodeId),
    /// The node is registered with a different data directory.
    OtherDirectory(NodeId),
    /// The node is not in service: it is draining, dead, damaged or removed.
    NodeNotIn(NodeId),
    /// The node is still in service, and must be drained first.
    NodeIn(NodeId),
    /// The node still has replicas, or outstanding orders to delete some.
    HoldsReplicas(NodeId),
    /// Too few primaries confirm that the node is silent to declare it dead.
    Unproven {
        /// The number of groups whose primary confirms that the node is silent.
        have: u32,
        /// The number of groups that must confirm that the node is silent.
        need: u32,
    },
    /// There is no such shard.
    NoSuchShard,
    /// Another shard has this name.
    NameTaken,
    /// The replica placement is invalid: no replicas, too many, two on one node, or more than wanted.
    BadReplicas,
    /// The last shards cannot leave, since the slots would have no owner.
    LastShard,
    /// The shard is still being created, or is retired already.
    NotServing(GroupId),
    /// The shard cannot be deleted: it is in the desired slot map, or still has slots or open moves.
    StillNeeded(GroupId),
    /// The command's set of slots is empty, too large, or out of range.
    BadSlots,
    /// The slot is not owned by the source that the command names.
    NotOwner(Slot),
    /// The newest config does not assign the slot to the target that the command names.
    NotWanted(Slot),
    /// The slot is in an open move.
    SlotMoving(Slot),
    /// The limit on concurrent slot moves or replica changes is reached.
    Busy,
    /// The move is already closed, or never existed.
    NoSuchMove(MoveId),
    /// The reported outcome does not match the instruction or slot move, or comes from the wrong group.
    WrongEvidence,
    /// The group is changing its replicas already.
    Changing(GroupId),
    /// The group is not changing its replicas.
    NotChanging(GroupId),
    /// The command expects an outdated Raft membership. Holds the log index of the current one.
    OtherMembers(Index),
    /// The group has no such replica, or it is no voter.
    NoSuchReplica(ReplicaId),
    /// The node has a replica of the group, or has yet to delete one.
    NodeTaken(NodeId),
    /// The change would leave the shard with fewer replicas than it should have.
    BelowWanted,
    /// The given node's replicas are being replaced, and only one node is emptied at a time.
    OneNodeAtATime(NodeId),
    /// The shard manager's instruction with this number is already closed, or was never issued.
    NoSuchOrder(OrderNumber),
    /// An earlier, conflicting instruction for the group is still outstanding. Holds its number.
    OrderOutstanding(OrderNumber),
    /// The id under which the client numbers its commands is unknown or was evicted. This command was not
    /// applied; the outcome of the client's earlier commands is unknown.
    NoSuchIssuer,
    /// This command is stale: one with a higher sequence number was already applied. Its reply is not kept.
    Outdated,
    /// A majority of the group's voters is alive, so it needs no forced recovery.
    HasMajority(GroupId),
    /// The replica cannot continue alone: it is missing, has an incomplete state, or is in a newer term.
    CannotRecover(GroupId),
    /// The colocation of co-accessed slots is not enabled yet, or an operator has turned it off.
    NotBringing,
    /// An operator has pinned the slot to its shard.
    Placed(Slot),
    /// Balancing by load is not enabled yet, or an operator has turned it off.
    NotBalancing,
    /// An operator has pinned the group's primary.
    PrimaryPlaced(GroupId),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OtherCluster => write!(f, "the request is for another cluster"),
            Self::Malformed => write!(f, "a name or number is out of range"),
            Self::TooMany => write!(f, "a limit is reached"),
            Self::NoSuchNode(node) => write!(f, "there is no node {node}"),
            Self::NodeGone(node) => write!(f, "node {node} has left the cluster permanently"),
            Self::OtherDirectory(node) => write!(f, "node {node} has another data directory"),
            Self::NodeNotIn(node) => write!(f, "node {node} is not in service"),
            Self::NodeIn(node) => write!(f, "node {node} is in service; drain it first"),
            Self::HoldsReplicas(node) => write!(
                f,
                "node {node} still has replicas; wait until they have moved to other nodes. If no node is \
                 free for them, add one"
            ),
            Self::Unproven { have, need } => {
                write!(
                    f,
                    "only {have} primaries report the node as silent, and {need} are required"
                )
            }
            Self::NoSuchShard => write!(f, "there is no such shard"),
            Self::NameTaken => write!(f, "another shard has this name"),
            Self::BadReplicas => write!(
                f,
                "the cluster cannot place this number of replicas on these nodes"
            ),
            Self::LastShard => write!(f, "the cluster cannot remove its last shard"),
            Self::NotServing(group) => write!(f, "shard {group} does not serve"),
            Self::StillNeeded(group) => write!(f, "shard {group} is still needed"),
            Self::BadSlots => write!(f, "the list of slots is empty, too long or out of range"),
            Self::NotOwner(slot) => write!(f, "slot {slot} belongs to another shard"),
            Self::NotWanted(slot) => {
                write!(f, "the config does not assign slot {slot} to that shard")
            }
            Self::SlotMoving(slot) => write!(f, "slot {slot} is moving"),
            Self::Busy => write!(
                f,
                "the limit of open moves or replica changes is reached; try again later"
            ),
            Self::NoSuchMove(id) => write!(f, "move {id} is not open"),
            Self::WrongEvidence => write!(f, "the report does not match the shard manager's state"),
            Self::Changing(group) => write!(f, "group {group} is changing its replicas"),
            Self::NotChanging(group) => write!(f, "group {group} is not changing its replicas"),
            Self::OtherMembers(id) => write!(f, "the present members have id {id}"),
            Self::NoSuchReplica(replica) => write!(f, "there is no such replica: {replica}"),
            Self::NodeTaken(node) => write!(f, "node {node} has a replica of the group"),
            Self::BelowWanted => write!(f, "too few replicas would be left"),
            Self::OneNodeAtATime(node) => write!(f, "the cluster is replacing node {node} first"),
            Self::NoSuchOrder(order) => write!(f, "order {order} is not outstanding"),
            Self::OrderOutstanding(order) => write!(f, "order {order} is outstanding"),
            Self::NoSuchIssuer => write!(f, "the issuer is not known"),
            Self::Outdated => write!(f, "a later command was applied already"),
            Self::HasMajority(group) => {
                write!(f, "group {group} has a majority: nothing to recover")
            }
            Self::NotBringing => write!(f, "slots are not being brought together"),
            Self::Placed(slot) => write!(f, "an operator has placed slot {slot}"),
            Self::NotBalancing => write!(f, "the cluster is not being balanced by load"),
            Self::PrimaryPlaced(group) => {
                write!(f, "an operator has placed the primary of shard {group}")
            }
            Self::CannotRecover(group) => write!(
                f,
                "the replica of group {group} on that node cannot continue alone: it is missing, \
                 incomplete or changed. Run `kvorum ctl recover` again to see its state"
            ),
        }
    }
}

impl std::error::Error for Refusal {}

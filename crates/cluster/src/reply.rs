//! What a command is answered with. A refused command has changed nothing.

use std::fmt;

use kvorum_base::{GroupId, Index, NodeId, ReplicaId, Slot};

use crate::numbers::{ConfigNumber, IssuerId, MoveId, OrderNumber};

/// The answer to a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// Done, or it was so already.
    Done,
    /// The node's id.
    Node(NodeId),
    /// The number of the newest config, which this command made unless nothing had to change.
    Config(ConfigNumber),
    /// The shards have joined.
    Joined {
        /// The config that this made.
        config: ConfigNumber,
        /// Their groups, in the order of the command.
        groups: Vec<GroupId>,
    },
    /// The move is open.
    MoveOpened(MoveId),
    /// The order is given.
    Ordered(OrderNumber),
    /// Session ids from the first on, so many.
    Sessions {
        /// The first.
        first: u64,
        /// How many.
        count: u64,
    },
    /// The issuer's id.
    Issuer(IssuerId),
    /// Not done, and never will be by this command.
    Refused(Refusal),
}

/// Why a command was refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// The node was told to join another cluster.
    OtherCluster,
    /// A text is empty or too long, or a number out of its range.
    Malformed,
    /// A limit is reached.
    TooMany,
    /// There never was such a node.
    NoSuchNode(NodeId),
    /// The node was removed, or damaged, and never comes back.
    NodeGone(NodeId),
    /// The node has another data directory.
    OtherDirectory(NodeId),
    /// The node is not in: draining, dead, damaged or gone.
    NodeNotIn(NodeId),
    /// The node is in: drain it first.
    NodeIn(NodeId),
    /// The node has replicas, or orders about some are outstanding.
    HoldsReplicas(NodeId),
    /// Not enough primaries bear witness.
    Unproven {
        /// So many do.
        have: u32,
        /// So many must.
        need: u32,
    },
    /// There is no such shard.
    NoSuchShard,
    /// Another shard has this name.
    NameTaken,
    /// The replicas cannot be placed like this: none, too many, two on one node, or fewer wanted.
    BadReplicas,
    /// The last shards cannot leave: the slots would be nobody's.
    LastShard,
    /// The shard is not founded yet, or retired already.
    NotServing(GroupId),
    /// The shard is one of the newest config, or still has slots or open moves.
    StillNeeded(GroupId),
    /// The slots of a command: none, too many, or not there.
    BadSlots,
    /// The slot is not where the command says.
    NotOwner(Slot),
    /// The slot is not wanted where the command says.
    NotWanted(Slot),
    /// The slot is in an open move.
    SlotMoving(Slot),
    /// As many moves are open, or groups changing, as the settings allow.
    Busy,
    /// The move is not open: closed already, or never was.
    NoSuchMove(MoveId),
    /// Who says so may not, or says what does not belong here.
    WrongEvidence,
    /// The group is changing its replicas already.
    Changing(GroupId),
    /// The group is not changing its replicas.
    NotChanging(GroupId),
    /// The group has other members than the command expects; this is their id.
    OtherMembers(Index),
    /// The group has no such replica, or it is no voter.
    NoSuchReplica(ReplicaId),
    /// The node has, or had, a replica of the group.
    NodeTaken(NodeId),
    /// Fewer replicas than wanted would be left.
    BelowWanted,
    /// Another node is being replaced.
    OneNodeAtATime(NodeId),
    /// The order is not outstanding: closed already, or never given.
    NoSuchOrder(OrderNumber),
    /// An order of this kind is outstanding.
    OrderOutstanding(OrderNumber),
    /// The issuer is not known, or not any more. This command was not applied; whether earlier
    /// ones of it were is not known.
    NoSuchIssuer,
    /// The issuer's later command was applied already, and this one's answer is forgotten.
    Outdated,
    /// A majority of the group's voters is there: nothing is to be recovered.
    HasMajority(GroupId),
    /// The replica cannot go on alone: it is not there, has no whole state, or is in a newer term.
    CannotRecover(GroupId),
    /// Slots are not brought together: not yet, or an operator has said no.
    NotBringing,
    /// An operator has placed the slot.
    Placed(Slot),
    /// The cluster is not balanced by load: not yet, or an operator has said no.
    NotBalancing,
    /// An operator has placed the group's primary.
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

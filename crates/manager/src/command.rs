//! Commands: everything that changes the shard manager's state.
//!
//! A command carries its proposer's decisions: which nodes were chosen for a shard, which slots a move
//! includes, which node was silent. So applying it needs no clock and no randomness. The state may change
//! between proposal and apply. So each command states what it expects, and is refused as a whole if that no
//! longer holds.

use kvorum_base::{ClusterId, GroupId, Index, NodeId, ReplicaId, Term};

use crate::balancing::Step;
use crate::maps::Evidence;
use crate::nodes::{Addresses, Capacity};
use crate::numbers::{IssuerId, MoveId, OrderNumber};
use crate::orders::Outcome;
use crate::runs::SlotRuns;
use crate::shards::Members;
use crate::together::Reason;

/// A reference to a shard in a command, by id or by name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShardRef {
    /// The shard with this group id.
    Group(GroupId),
    /// The shard with this name in the newest config (the desired assignment of slots to shards).
    Name(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewShard {
    /// The shard's name, which must be unique in the newest config.
    pub name: String,
    /// The distinct nodes for the shard's replicas; the first gets the preferred primary. With fewer than
    /// `wanted`, the shard starts under-replicated.
    pub nodes: Vec<NodeId>,
    pub wanted: u8,
}

/// A Raft group's primary that confirms that a silent node is dead. If the group has no primary because most
/// of its voters are silent, the shard manager's primary confirms it instead.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Witness {
    /// The group for which the witness speaks. It must have a replica on the silent node.
    pub group: GroupId,
    /// The node on which the witness runs.
    pub node: NodeId,
}

/// The shard manager's concurrency limits, which can be changed at run time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Settings {
    /// The most slot moves that may be open concurrently. Those of groups without a majority do not count.
    pub moves_open_max: u32,
    /// The most groups that may change their replicas concurrently. Groups without a majority do not count.
    pub changes_open_max: u32,
}

impl Settings {
    /// Settings without cluster-wide limits. With a limit at its maximum, the planner limits slot moves or
    /// replica changes per node instead, so that a larger cluster does more in parallel.
    pub const PER_NODE: Self = Self {
        moves_open_max: crate::limits::MOVES_OPEN_MAX,
        changes_open_max: crate::limits::SHARDS_MAX as u32,
    };
}

/// A change of the shard manager's state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Command {
    /// Registers a data directory as a node. Idempotent: the same directory always gets the same node id.
    RegisterNode {
        /// The cluster that the node was configured to join.
        cluster: ClusterId,
        /// The random id of the node's data directory; not 0.
        directory: u64,
        addresses: Addresses,
        capacity: Capacity,
    },
    /// Records the addresses and capacity of a node that has restarted.
    UpdateNode {
        node: NodeId,
        /// The random id of the node's data directory, which proves its identity.
        directory: u64,
        addresses: Addresses,
        capacity: Capacity,
    },
    /// Declares a silent node dead. Most primaries of the groups with a replica on that node must confirm its
    /// silence, so a partition between two machines is not enough. The shard manager's primary proposes this.
    ReportDead {
        node: NodeId,
        /// The primaries that have lost contact with the node too.
        witnesses: Vec<Witness>,
    },
    /// Reports that a node that was declared dead responds again.
    ReportAlive {
        node: NodeId,
        /// The random id of the node's data directory, which proves its identity.
        directory: u64,
    },
    /// Reports that a node has lost synced data, such as votes or acknowledged entries.
    ReportDamaged {
        node: NodeId,
        /// The random id of the node's data directory, which proves its identity.
        directory: u64,
    },
    /// Starts or stops draining a node. A draining node gives its replicas away and gets no new ones.
    DrainNode {
        node: NodeId,
        /// True to start draining, false to stop.
        draining: bool,
    },
    /// Permanently removes a node that is draining, dead or damaged, and has no replicas left.
    RemoveNode {
        /// The node to remove.
        node: NodeId,
    },
    /// Adds shards, and creates the next config with the slots rebalanced.
    Join {
        /// The shards to create.
        shards: Vec<NewShard>,
    },
    /// Removes shards from the next config. They keep serving their slots until those have moved away.
    Leave {
        /// The shards to remove.
        shards: Vec<ShardRef>,
    },
    /// Assigns slots to a shard in the next version of the slot map. The assignment holds until the next
    /// `Join`, `Leave` or `Rebalance`. (This is "Move" in MIT's 6.824 labs.)
    Assign {
        slots: SlotRuns,
        /// The shard that should own the slots.
        shard: ShardRef,
    },
    /// Creates the next config with the slots spread evenly, unless they already are.
    Rebalance,
    /// Enables the commands that keep co-accessed slots on one shard, once all nodes know them.
    BeginTogether,
    /// Turns the automatic colocation of co-accessed slots on or off.
    SetTogether {
        /// True to move co-accessed slots to one shard automatically.
        is_on: bool,
    },
    /// Makes co-accessed slots a bundle, which is kept on one shard, and creates the next config.
    BringTogether {
        /// The slots to keep together. They must include each existing bundle completely or not at all.
        slots: SlotRuns,
        /// The shard to which all of the slots are assigned.
        to: GroupId,
        reason: Reason,
    },
    /// Stops keeping slots on one shard for being used together. This may reassign some of them.
    ForgetTogether,
    /// Enables `SetBalancing`, `PlacePrimary` and `Balance`. Proposed once every node's version knows them.
    BeginBalancing {
        /// True to turn balancing by load on at once, as in a newly created cluster.
        is_on: bool,
        /// True if the cluster was created with `--shards auto`.
        adds_shards: bool,
        /// The slots of range-sharded databases, which this command unpins. Earlier releases pinned them
        /// whenever they moved them, as if an operator had.
        ranges: SlotRuns,
    },
    /// Changes the balancer's settings. `None` leaves a setting as it is.
    SetBalancing {
        /// Whether the cluster is balanced by load.
        is_on: Option<bool>,
        /// Whether shards are added for load and size.
        adds_shards: Option<bool>,
    },
    /// Like `Transfer`, but from an operator, and it also pins the primary: the voter leads whenever it can,
    /// until the next `Rebalance`.
    PlacePrimary {
        group: GroupId,
        /// The voter that should be the primary.
        to: ReplicaId,
    },
    /// Applies the balancer's next step.
    Balance(Step),
    /// Deletes a shard that is no longer in the desired slot map, and has given away all its slots.
    Retire {
        /// The shard to delete.
        group: GroupId,
    },
    /// Starts a slot move. Its id is this command's log index, plus an offset for each forced recovery.
    OpenMove {
        /// The shard that owns the slots; `None` only if they never had an owner.
        from: Option<GroupId>,
        /// The shard that should own the slots according to the newest config.
        to: GroupId,
        slots: SlotRuns,
    },
    /// Requests that a slot move be cancelled. If that succeeds, the slots are assigned back to their source.
    CancelMove {
        /// The move to cancel.
        id: MoveId,
    },
    /// Closes a slot move with the outcome that its source's or target's log has committed.
    CloseMove {
        id: MoveId,
        /// The logged decision that ended the move.
        evidence: Evidence,
    },
    /// Begins to add a replica to a group, to remove one, or to replace one by another.
    ChangeReplicas {
        group: GroupId,
        /// The log index of the Raft membership that was current when the change was planned.
        expected: Index,
        /// The node on which to create a replica.
        add: Option<NodeId>,
        remove: Option<ReplicaId>,
    },
    /// Requests that a group's replica change in progress be abandoned.
    AbandonChange {
        /// The group whose change is abandoned.
        group: GroupId,
    },
    /// Sets how many replicas a shard should have.
    SetReplicas {
        group: GroupId,
        /// The number of replicas that the shard should have.
        wanted: u8,
    },
    /// Makes a voter the preferred primary, and orders a leadership transfer to it.
    Transfer {
        group: GroupId,
        /// The voter that should be the primary.
        to: ReplicaId,
    },
    /// Closes an order (the shard manager's instruction to a group or node) with its reported outcome.
    CloseOrder {
        order: OrderNumber,
        outcome: Outcome,
    },
    /// Updates the shard manager's stale record of a group's members, while no replica change is open. A
    /// group sends this after it has refused an instruction that was planned for another membership.
    ReportMembers {
        group: GroupId,
        /// The membership that the group has committed.
        members: Members,
    },
    /// Forces the recovery of a shard that lost its majority for good. The operator accepts the data loss,
    /// and one replica continues as the only voter.
    Recover {
        group: GroupId,
        /// The replica that continues alone.
        replica: ReplicaId,
        /// The highest term that the operator saw at any of the shard's replicas.
        term: Term,
    },
    /// Records a completed forced recovery: the group's log has only one member left. Abandons any replica
    /// change in progress, and expels all other replicas.
    RecordRecovery {
        group: GroupId,
        /// The group's Raft membership after the recovery: a single voter.
        members: Members,
        /// The recovery expels all other replicas whose ids are below this one.
        floor: ReplicaId,
    },
    /// Replaces the limits on concurrent moves and replica changes.
    Configure {
        /// The new values of all settings.
        settings: Settings,
    },
    /// Allocates a block of client session ids for a node to hand out.
    IssueSessions {
        /// The number of session ids to allocate.
        count: u64,
    },
    /// Registers an issuer: a client that numbers its commands to make retries safe. The reply has its id.
    OpenIssuer,
}

/// A command as it is stored in the shard manager's log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    /// The client's id and sequence number, which make a retry return the stored reply. A client has one
    /// command outstanding at a time, with rising numbers. With `None`, a retry is applied again.
    pub once: Option<(IssuerId, u64)>,
    pub command: Command,
}

impl From<Command> for Request {
    fn from(command: Command) -> Self {
        Self {
            once: None,
            command,
        }
    }
}

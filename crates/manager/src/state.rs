//! The shard manager's whole state: its fields, the dispatch of commands, and queries.
//!
//! [`State::apply`] is the only way to change it. It sees only the entry and the state, cannot fail, and
//! changes nothing when it refuses; so two replicas that applied the same entries hold the same bytes. The
//! handlers are grouped by topic: nodes (`registry.rs`), configs (`sharding.rs`), moves (`moving.rs`),
//! replicas and their orders (`replicas.rs`), bundles (`together.rs`), `balancing.rs`.
//!
//! Ids come from counters that only grow. The counters are part of the state, so that no id is given
//! out twice, whoever is primary and however often it changes.

use std::collections::BTreeMap;

use kvorum_base::{ClusterId, Epoch, GroupId, Index, NodeId, ReplicaId, Slot};

use crate::balancing::Balancing;
use crate::command::{Command, Request, Settings, ShardRef};
use crate::config::{Config, Configs};
use crate::issuers::Issuers;
use crate::limits::{CHANGES_OPEN_DEFAULT, MOVES_OPEN_DEFAULT};
use crate::maps::{Move, Owned};
use crate::nodes::{Node, NodeState};
use crate::numbers::{MoveId, OrderNumber};
use crate::orders::{Addressee, Order, Task};
use crate::recovery::Recovery;
use crate::reply::{Refusal, Reply};
use crate::runs::{SlotRuns, SlotTable};
use crate::shards::{MANAGER, Shard, Stage};
use crate::together::Together;

/// The next unused id of each kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Counters {
    pub(crate) node: NodeId,
    pub(crate) group: GroupId,
    pub(crate) replica: ReplicaId,
    pub(crate) order: OrderNumber,
    pub(crate) session: u64,
}

/// The shard manager's replicated state.
///
/// Invariants are in `check.rs`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct State {
    pub(crate) cluster: ClusterId,
    /// The index of the last applied entry.
    pub(crate) applied: Index,
    /// The version of the topology that clients see.
    pub(crate) epoch: Epoch,
    /// True if even the last shard may be removed, which leaves all slots unassigned. Only for tests.
    pub(crate) last_shard_may_leave: bool,
    pub(crate) settings: Settings,
    pub(crate) next: Counters,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    /// All groups that have not been deleted, including the shard manager's own.
    pub(crate) shards: BTreeMap<GroupId, Shard>,
    pub(crate) configs: Configs,
    /// The actual owner of each slot. The newest config has the desired one.
    pub(crate) slots: SlotTable<Owned>,
    pub(crate) moves: BTreeMap<MoveId, Move>,
    pub(crate) orders: BTreeMap<OrderNumber, Order>,
    pub(crate) issuers: Issuers,
    pub(crate) recoveries: Vec<Recovery>,
    /// The number of forced recoveries of the shard manager's own group, each of which may have lost entries.
    pub(crate) generation: u64,
    pub(crate) together: Together,
    pub(crate) balancing: Balancing,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            moves_open_max: MOVES_OPEN_DEFAULT,
            changes_open_max: CHANGES_OPEN_DEFAULT,
        }
    }
}

impl State {
    /// Applies one entry of the shard manager's log.
    ///
    /// # Panics
    /// If the index is not higher than the last one: an entry would be applied twice.
    pub fn apply(&mut self, index: Index, request: &Request) -> Reply {
        assert!(
            index > self.applied,
            "entry {index} after {} was applied",
            self.applied
        );
        self.applied = index;
        // Derive new ids from the log index plus an offset, since a forced recovery can repeat indexes.
        let index = self.newness();
        if let Some((issuer, sequence)) = request.once
            && let Some(reply) = self.issuers.answered(issuer, sequence, index)
        {
            return reply;
        }
        let reply = self
            .execute(index, &request.command)
            .unwrap_or_else(Reply::Refused);
        if let Some((issuer, sequence)) = request.once {
            self.issuers.remember(issuer, sequence, &reply);
        }
        reply
    }

    fn execute(&mut self, index: Index, command: &Command) -> Result<Reply, Refusal> {
        match command {
            Command::RegisterNode {
                cluster,
                directory,
                addresses,
                capacity,
            } => self.register_node(*cluster, *directory, addresses, *capacity),
            Command::UpdateNode {
                node,
                directory,
                addresses,
                capacity,
            } => self.update_node(*node, *directory, addresses, *capacity),
            Command::ReportDead { node, witnesses } => self.report_dead(*node, witnesses),
            Command::ReportAlive { node, directory } => self.report_alive(*node, *directory),
            Command::ReportDamaged { node, directory } => self.report_damaged(*node, *directory),
            Command::DrainNode { node, draining } => self.drain_node(*node, *draining),
            Command::RemoveNode { node } => self.remove_node(*node),
            Command::Join { shards } => self.join(shards),
            Command::Leave { shards } => self.leave(shards),
            Command::Assign { slots, shard } => self.assign(slots, shard),
            Command::Rebalance => Ok(self.even_out()),
            Command::BeginTogether => Ok(self.begin_together()),
            Command::SetTogether { is_on } => self.set_together(*is_on),
            Command::BringTogether { slots, to, reason } => {
                self.bring_together(slots, *to, *reason)
            }
            Command::ForgetTogether => Ok(self.forget_together()),
            Command::BeginBalancing {
                is_on,
                adds_shards,
                ranges,
            } => Ok(self.begin_balancing(*is_on, *adds_shards, ranges)),
            Command::SetBalancing { is_on, adds_shards } => {
                self.set_balancing(*is_on, *adds_shards)
            }
            Command::PlacePrimary { group, to } => self.place_primary(*group, *to, None),
            Command::Balance(step) => self.balance(step),
            Command::Retire { group } => self.retire(*group),
            Command::OpenMove { from, to, slots } => self.open_move(index, *from, *to, slots),
            Command::CancelMove { id } => self.cancel_move(*id),
            Command::CloseMove { id, evidence } => self.close_move(*id, *evidence),
            Command::ChangeReplicas {
                group,
                expected,
                add,
                remove,
            } => self.change_replicas(*group, *expected, *add, *remove),
            Command::AbandonChange { group } => self.abandon_change(*group),
            Command::SetReplicas { group, wanted } => self.set_replicas(*group, *wanted),
            Command::Transfer { group, to } => self.transfer(*group, *to),
            Command::CloseOrder { order, outcome } => self.close_order(*order, outcome),
            Command::ReportMembers { group, members } => self.report_members(*group, members),
            Command::Recover {
                group,
                replica,
                term,
            } => self.recover(*group, *replica, *term),
            Command::RecordRecovery {
                group,
                members,
                floor,
            } => self.record_recovery(*group, members, *floor),
            Command::Configure { settings } => self.configure(*settings),
            Command::IssueSessions { count } => self.issue_sessions(*count),
            Command::OpenIssuer => Ok(Reply::Issuer(self.issuers.open(index))),
        }
    }

    /// Increments the topology epoch, after a change that clients can see.
    pub(crate) fn touch(&mut self) {
        self.epoch = self.epoch.next();
    }

    /// Issues an instruction of the shard manager to a group or node, and returns its number.
    pub(crate) fn order(&mut self, to: Addressee, group: GroupId, task: Task) -> OrderNumber {
        let number = self.next.order;
        self.next.order = number.next();
        let order = Order {
            to,
            group,
            task,
            withdrawn: false,
        };
        self.orders.insert(number, order);
        number
    }

    /// Resolves a shard's name or id among the shards of the newest config.
    pub(crate) fn find(&self, shard: &ShardRef) -> Result<GroupId, Refusal> {
        let shards = &self.configs.newest().shards;
        let found = match shard {
            ShardRef::Group(group) => shards.contains_key(group).then_some(*group),
            ShardRef::Name(name) => shards
                .iter()
                .find(|(_, founding)| founding.name == *name)
                .map(|(group, _)| *group),
        };
        found.ok_or(Refusal::NoSuchShard)
    }
}

impl State {
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    #[must_use]
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// Returns the version of the topology that clients see: slot owners, the voters' nodes, and those nodes'
    /// addresses and health. Primaries are not included, since they change without the shard manager.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    #[must_use]
    pub fn settings(&self) -> Settings {
        self.settings
    }

    #[must_use]
    pub fn nodes(&self) -> &BTreeMap<NodeId, Node> {
        &self.nodes
    }

    /// Returns a node's status, also for a removed node; `None` if the id was never assigned.
    #[must_use]
    pub fn node_state(&self, node: NodeId) -> Option<NodeState> {
        match self.nodes.get(&node) {
            Some(node) => Some(node.state()),
            None => (node < self.next.node && node.get() > 0).then_some(NodeState::Gone),
        }
    }

    /// Returns all Raft groups: the shards in service, those being removed, and the shard manager's own.
    #[must_use]
    pub fn shards(&self) -> &BTreeMap<GroupId, Shard> {
        &self.shards
    }

    /// Returns whether a shard is in the newest config, and so may be assigned slots.
    #[must_use]
    pub fn is_member(&self, group: GroupId) -> bool {
        self.configs.newest().shards.contains_key(&group)
    }

    /// Returns whether a group once existed and has been deleted.
    #[must_use]
    pub fn is_gone(&self, group: GroupId) -> bool {
        group < self.next.group && !self.shards.contains_key(&group)
    }

    /// Returns whether a shard has been removed, so that its log can no longer be queried. Always false after
    /// a forced recovery of the shard manager, which may then have forgotten shards that still exist.
    #[must_use]
    pub fn is_retired(&self, group: GroupId) -> bool {
        let shard = self.shards.get(&group);
        let is_retired = shard.map_or(self.is_gone(group), |shard| shard.stage == Stage::Retired);
        let mut recoveries = self.recoveries().iter();
        is_retired && !recoveries.any(|recovery| recovery.group == MANAGER)
    }

    /// Returns the history of configs. The newest is the desired slot map.
    #[must_use]
    pub fn configs(&self) -> &Configs {
        &self.configs
    }

    /// Returns the newest config, which is the desired assignment of slots to shards.
    #[must_use]
    pub fn newest(&self) -> &Config {
        self.configs.newest()
    }

    /// Returns the actual slot map: each slot's owner, and the move that brought it there.
    #[must_use]
    pub fn slots(&self) -> &SlotTable<Owned> {
        &self.slots
    }

    /// Returns a slot's actual owner; `None` if it never had one, or is out of range.
    #[must_use]
    pub fn owner(&self, slot: Slot) -> Option<GroupId> {
        self.slots.get(slot).and_then(|owned| owned.owner)
    }

    /// Returns the move that brought a slot to its current owner; 0 if none did.
    #[must_use]
    pub fn brought_by(&self, slot: Slot) -> MoveId {
        self.slots.get(slot).map_or(MoveId::ZERO, |owned| owned.by)
    }

    /// Returns the actual slot map as ranges: first slot, last slot, owner.
    pub fn owners(&self) -> impl Iterator<Item = (u16, u16, Option<GroupId>)> + '_ {
        self.slots
            .runs_by(|a, b| a.owner == b.owner)
            .map(|(first, last, owned)| (first, last, owned.owner))
    }

    /// Returns the slots that a shard actually owns.
    #[must_use]
    pub fn slots_of(&self, group: GroupId) -> SlotRuns {
        self.slots.slots_where(|owned| owned.owner == Some(group))
    }

    #[must_use]
    pub fn moves(&self) -> &BTreeMap<MoveId, Move> {
        &self.moves
    }

    /// Returns an upper bound on all slot move ids so far. Later ids are higher, even after a recovery.
    #[must_use]
    pub fn moves_through(&self) -> MoveId {
        MoveId(self.newness().get())
    }

    pub fn moves_of(&self, group: GroupId) -> impl Iterator<Item = (MoveId, &Move)> + '_ {
        self.moves
            .iter()
            .filter(move |(_, open)| open.from == Some(group) || open.to == group)
            .map(|(id, open)| (*id, open))
    }

    /// Returns the shard manager's outstanding instructions to groups and nodes.
    #[must_use]
    pub fn orders(&self) -> &BTreeMap<OrderNumber, Order> {
        &self.orders
    }

    /// Returns the outstanding orders to a group, in the sequence in which it must carry them out.
    pub fn orders_for(&self, group: GroupId) -> impl Iterator<Item = (OrderNumber, &Order)> + '_ {
        self.orders_to(Addressee::Group(group))
    }

    /// Returns the outstanding orders to a node: replicas to create, delete or recover.
    pub fn orders_for_node(
        &self,
        node: NodeId,
    ) -> impl Iterator<Item = (OrderNumber, &Order)> + '_ {
        self.orders_to(Addressee::Node(node))
    }

    fn orders_to(&self, to: Addressee) -> impl Iterator<Item = (OrderNumber, &Order)> + '_ {
        self.orders
            .iter()
            .filter(move |(_, order)| order.to == to)
            .map(|(number, order)| (*number, order))
    }

    /// Returns the groups with fewer voters on living nodes than wanted, each with the actual and wanted
    /// count.
    pub fn under_replicated(&self) -> impl Iterator<Item = (GroupId, usize, usize)> + '_ {
        self.shards.iter().filter_map(|(group, shard)| {
            let alive = |node: &NodeId| {
                let state = self.nodes.get(node).map(Node::state);
                matches!(state, Some(NodeState::In | NodeState::Draining))
            };
            let have = shard.voters().filter(|(_, node)| alive(node)).count();
            let wanted = usize::from(shard.wanted);
            (have < wanted).then_some((*group, have, wanted))
        })
    }

    /// Returns whether a node has a replica of a group, or still has to delete one.
    #[must_use]
    pub fn hosts(&self, node: NodeId, group: GroupId) -> bool {
        let shard = self.shards.get(&group);
        let has = shard.is_some_and(|shard| shard.replica_on(node).is_some());
        has || self
            .orders_for_node(node)
            .any(|(_, order)| order.group == group)
    }

    #[must_use]
    pub fn is_shard(group: GroupId) -> bool {
        group != MANAGER
    }
}

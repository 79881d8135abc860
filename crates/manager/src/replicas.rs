//! Adding, removing and replacing replicas, and transferring primaries.
//!
//! A change proceeds one order at a time; closing one order issues the next:
//!
//! ```text
//! create ──► add learner ──► promote (and remove the other) ──► delete the other
//!    │            │              │
//!    │ refused    │ refused      │ refused
//!    └─► delete ◄─┘              └─► remove the learner ──► delete it
//! ```
//!
//! A group has at most one change, and only one out-of-service node is emptied at a time. If half of the
//! machines lose power, copying everything concurrently would take the rest down too.

use kvorum_base::{GroupId, Index, NodeId, ReplicaId};

use crate::limits::REPLICAS_MAX;
use crate::nodes::Health;
use crate::numbers::OrderNumber;
use crate::orders::{Addressee, Order, Outcome, Task};
use crate::reply::{Refusal, Reply};
use crate::shards::{Change, Members, Replica, Role, Shard, Stage};
use crate::state::State;

impl State {
    pub(crate) fn change_replicas(
        &mut self,
        group: GroupId,
        expected: Index,
        add: Option<NodeId>,
        remove: Option<ReplicaId>,
    ) -> Result<Reply, Refusal> {
        let shard = self.serving(group)?;
        if shard.change.is_some() {
            return Err(Refusal::Changing(group));
        }
        if shard.membership != expected {
            return Err(Refusal::OtherMembers(shard.membership));
        }
        if let Some(order) = self.recovery_ordered(group) {
            return Err(Refusal::OrderOutstanding(order));
        }
        self.may_change(group, shard, add, remove)?;
        if self.changes_open() >= self.settings.changes_open_max as usize {
            return Err(Refusal::Busy);
        }
        let order = match (add, remove) {
            (Some(node), _) => {
                let replica = self.next_replica();
                let joining = Replica {
                    node,
                    role: Role::Joining,
                };
                self.shard_mut(group).replicas.insert(replica, joining);
                let task = Task::CreateReplica {
                    replica,
                    node,
                    founders: std::collections::BTreeMap::new(),
                };
                let order = self.order(Addressee::Node(node), group, task);
                let add = Some(replica);
                self.shard_mut(group).change = Some(Change { add, remove, order });
                order
            }
            (None, Some(replica)) => self.begin_removal(group, replica),
            (None, None) => return Err(Refusal::BadReplicas),
        };
        Ok(Reply::Ordered(order))
    }

    fn may_change(
        &self,
        group: GroupId,
        shard: &Shard,
        add: Option<NodeId>,
        remove: Option<ReplicaId>,
    ) -> Result<(), Refusal> {
        if let Some(node) = add {
            if !self.node(node)?.is_in() {
                return Err(Refusal::NodeNotIn(node));
            }
            if self.hosts(node, group) {
                return Err(Refusal::NodeTaken(node));
            }
        }
        let count = shard.replicas.len();
        match remove {
            Some(replica) => {
                let leaving = shard.replicas.get(&replica);
                let leaving = leaving.ok_or(Refusal::NoSuchReplica(replica))?;
                if add.is_none() && (count <= usize::from(shard.wanted) || count < 2) {
                    return Err(Refusal::BelowWanted);
                }
                self.one_node_at_a_time(leaving.node)
            }
            None if count >= usize::from(shard.wanted) || count >= REPLICAS_MAX => {
                Err(Refusal::BadReplicas)
            }
            None => Ok(()),
        }
    }

    /// Returns whether a majority of a group's voters is alive. If not, the group's replica changes are
    /// stuck. Such changes must not count against the concurrency limits, or they would block other repairs.
    #[must_use]
    pub fn can_decide(&self, shard: &Shard) -> bool {
        let heard = |node: NodeId| self.nodes[&node].health == Health::Alive;
        let alive = shard.voters().filter(|(_, node)| heard(*node)).count();
        alive > shard.voters().count() / 2
    }

    /// Counts the groups that are changing their replicas and have a majority.
    pub(crate) fn changes_open(&self) -> usize {
        let changing = self.shards.values().filter(|shard| shard.change.is_some());
        changing.filter(|shard| self.can_decide(shard)).count()
    }

    /// Returns the dead, damaged or draining node whose replicas are being replaced now, if any.
    pub(crate) fn node_being_replaced(&self) -> Option<NodeId> {
        let mut working = self.shards.values().filter(|shard| self.can_decide(shard));
        working.find_map(|shard| {
            let leaving = shard.replicas.get(&shard.change?.remove?)?;
            (!self.nodes[&leaving.node].is_in()).then_some(leaving.node)
        })
    }

    fn one_node_at_a_time(&self, node: NodeId) -> Result<(), Refusal> {
        match self.node_being_replaced() {
            Some(other) if other != node && !self.nodes[&node].is_in() => {
                Err(Refusal::OneNodeAtATime(other))
            }
            _ => Ok(()),
        }
    }

    /// Abandons a replica change. It ends at once if the new replica does not exist yet. Otherwise it is only
    /// marked as withdrawn, since the group may already have committed its current step.
    pub(crate) fn abandon_change(&mut self, group: GroupId) -> Result<Reply, Refusal> {
        let shard = self.shards.get(&group).ok_or(Refusal::NoSuchShard)?;
        let change = shard.change.ok_or(Refusal::NotChanging(group))?;
        let order = self.orders.get_mut(&change.order);
        let order = order.expect("a change has its order");
        order.withdrawn = true;
        if let Task::CreateReplica { replica, .. } = order.task {
            self.orders.remove(&change.order);
            self.drop_replica(group, replica);
        }
        Ok(Reply::Done)
    }

    pub(crate) fn set_replicas(&mut self, group: GroupId, wanted: u8) -> Result<Reply, Refusal> {
        if wanted == 0 || usize::from(wanted) > REPLICAS_MAX {
            return Err(Refusal::BadReplicas);
        }
        let shard = self.shards.get_mut(&group).ok_or(Refusal::NoSuchShard)?;
        shard.wanted = wanted;
        Ok(Reply::Done)
    }

    pub(crate) fn transfer(&mut self, group: GroupId, to: ReplicaId) -> Result<Reply, Refusal> {
        let shard = self.serving(group)?;
        if !shard.is_voter(to) {
            return Err(Refusal::NoSuchReplica(to));
        }
        let node = shard.replicas[&to].node;
        if !self.nodes[&node].is_in() {
            return Err(Refusal::NodeNotIn(node));
        }
        if let Some(number) = self.transfer_ordered(group) {
            return Err(Refusal::OrderOutstanding(number));
        }
        self.shard_mut(group).preferred = Some(to);
        let order = self.order(Addressee::Group(group), group, Task::TransferPrimary { to });
        Ok(Reply::Ordered(order))
    }

    pub(crate) fn transfer_ordered(&self, group: GroupId) -> Option<OrderNumber> {
        let mut orders = self.orders_for(group);
        let found = orders.find(|(_, order)| matches!(order.task, Task::TransferPrimary { .. }));
        found.map(|(number, _)| number)
    }

    pub(crate) fn close_order(
        &mut self,
        number: OrderNumber,
        outcome: &Outcome,
    ) -> Result<Reply, Refusal> {
        let order = self.orders.get(&number);
        if !self.is_outcome_of(order.ok_or(Refusal::NoSuchOrder(number))?, outcome) {
            return Err(Refusal::WrongEvidence);
        }
        let order = self.orders.remove(&number).expect("it is outstanding");
        // Find the replica change, if any, that was waiting for this instruction's outcome.
        let change = self.shards[&order.group].change;
        let change = change.filter(|change| change.order == number);
        match outcome {
            Outcome::Created => self.replica_created(&order, change),
            Outcome::Members(members) => self.members_changed(&order, change, members),
            Outcome::Refused => self.order_refused(&order, change),
            Outcome::Deleted => self.bury(order.group),
            Outcome::Transferred => {}
        }
        Ok(Reply::Done)
    }

    /// Returns whether a report of `outcome` may close `order`, an instruction of the shard manager. Slot
    /// moves and successful recoveries are closed by commands of their own instead.
    fn is_outcome_of(&self, order: &Order, outcome: &Outcome) -> bool {
        match (&order.task, outcome) {
            (Task::CreateReplica { .. }, Outcome::Created)
            | (Task::TransferPrimary { .. }, Outcome::Transferred)
            | (Task::DeleteReplica { .. }, Outcome::Deleted) => true,
            (Task::StartMove { .. } | Task::DeleteReplica { .. }, _) => false,
            (_, Outcome::Refused) => true,
            (task, Outcome::Members(members)) => {
                task.expected()
                    .is_some_and(|expected| self.is_credible(order.group, members, expected))
                    && task.is_done(&members.voters, &members.learners)
            }
            _ => false,
        }
    }

    fn replica_created(&mut self, order: &Order, change: Option<Change>) {
        let (Task::CreateReplica { replica, .. }, Some(change)) = (&order.task, change) else {
            return self.maybe_founded(order.group);
        };
        let shard = &self.shards[&order.group];
        let task = Task::AddLearner {
            replica: *replica,
            node: shard.replicas[replica].node,
            expected: shard.membership,
        };
        self.next_step(order.group, change, task);
    }

    fn members_changed(&mut self, order: &Order, change: Option<Change>, members: &Members) {
        let group = order.group;
        self.absorb(group, members);
        match order.task {
            Task::AddLearner { replica, .. } if order.withdrawn => {
                self.begin_removal(group, replica);
            }
            Task::AddLearner { replica, .. } => {
                let change = change.expect("the order is a step of one");
                let task = Task::Promote {
                    replica,
                    removing: change.remove,
                    expected: members.id,
                };
                self.next_step(group, change, task);
            }
            Task::Remove { replica, .. } => {
                self.shard_mut(group).change = None;
                self.drop_replica(group, replica);
            }
            _ => self.shard_mut(group).change = None,
        }
    }

    fn order_refused(&mut self, order: &Order, change: Option<Change>) {
        let group = order.group;
        match order.task {
            Task::CreateReplica { replica, .. } if change.is_some() => {
                self.drop_replica(group, replica);
            }
            Task::AddLearner { replica, .. } => self.drop_replica(group, replica),
            Task::Remove { replica, .. } if self.shards[&group].is_voter(replica) => {
                self.shard_mut(group).change = None;
            }
            // The order to promote or remove this learner has failed, so it is useless. Order its removal.
            Task::Promote { replica, .. } | Task::Remove { replica, .. } => {
                self.begin_removal(group, replica);
            }
            _ => {}
        }
    }

    /// Marks a new group as serving once a majority of its initial replicas has been created.
    fn maybe_founded(&mut self, group: GroupId) {
        let waiting = |order: &&Order| {
            order.group == group && matches!(order.task, Task::CreateReplica { .. })
        };
        let missing = self.orders.values().filter(waiting).count();
        let shard = self.shard_mut(group);
        let founders = shard.replicas.len();
        if shard.stage == Stage::Founding && founders - missing > founders / 2 {
            shard.stage = Stage::Serving;
        }
    }

    /// Records a membership that a group reports by itself, not as the result of an instruction.
    pub(crate) fn report_members(
        &mut self,
        group: GroupId,
        members: &Members,
    ) -> Result<Reply, Refusal> {
        let shard = self.serving(group)?;
        if shard.change.is_some() {
            return Err(Refusal::Changing(group));
        }
        if !self.is_credible(group, members, shard.membership) {
            return Err(Refusal::WrongEvidence);
        }
        self.absorb(group, members);
        Ok(Reply::Done)
    }

    /// Returns whether a reported membership is plausible: newer than `expected`, with voters and known ids.
    fn is_credible(&self, group: GroupId, members: &Members, expected: Index) -> bool {
        let shard = &self.shards[&group];
        let known = |replica: &ReplicaId| shard.replicas.contains_key(replica);
        let all_known = members.voters.iter().all(known) && members.learners.iter().all(known);
        let apart = members.voters.is_disjoint(&members.learners);
        let newer = members.id > expected && members.id >= shard.membership;
        !members.voters.is_empty() && all_known && apart && newer
    }

    /// Records a group's reported membership, and orders the deletion of the voters that it no longer has.
    pub(crate) fn absorb(&mut self, group: GroupId, members: &Members) {
        let shard = self.shard_mut(group);
        shard.membership = members.id;
        let voters_before: Vec<ReplicaId> = shard.voters().map(|(replica, _)| replica).collect();
        for (id, replica) in &mut shard.replicas {
            if members.voters.contains(id) {
                replica.role = Role::Voter;
            }
        }
        for replica in &voters_before {
            if !members.voters.contains(replica) {
                self.drop_replica(group, *replica);
            }
        }
        let voters = self.shards[&group].voters().map(|(replica, _)| replica);
        if !voters.eq(voters_before) {
            self.touch();
        }
    }

    /// Forgets a replica that is no longer a member, and orders its node to delete it. Ends the change that
    /// was adding it.
    pub(crate) fn drop_replica(&mut self, group: GroupId, replica: ReplicaId) {
        self.balancing.forget_replica(replica);
        let shard = self.shard_mut(group);
        if shard
            .change
            .is_some_and(|change| change.add == Some(replica))
        {
            shard.change = None;
        }
        if shard.preferred == Some(replica) {
            shard.preferred = None;
        }
        let Some(Replica { node, .. }) = shard.replicas.remove(&replica) else {
            return;
        };
        // Cancel any pending order to create or recover this replica.
        let needs_it = |task: &Task| match task {
            Task::CreateReplica { replica: made, .. } => *made == replica,
            Task::Recover { replica: alone, .. } => *alone == replica,
            _ => false,
        };
        self.orders
            .retain(|_, order| order.group != group || !needs_it(&order.task));
        let task = Task::DeleteReplica { replica, node };
        self.order(Addressee::Node(node), group, task);
    }

    fn begin_removal(&mut self, group: GroupId, replica: ReplicaId) -> OrderNumber {
        let expected = self.shards[&group].membership;
        let task = Task::Remove { replica, expected };
        let order = self.order(Addressee::Group(group), group, task);
        let (add, remove) = (None, Some(replica));
        self.shard_mut(group).change = Some(Change { add, remove, order });
        order
    }

    fn next_step(&mut self, group: GroupId, change: Change, task: Task) {
        let order = self.order(Addressee::Group(group), group, task);
        self.shard_mut(group).change = Some(Change { order, ..change });
    }

    pub(crate) fn serving(&self, group: GroupId) -> Result<&Shard, Refusal> {
        let shard = self.shards.get(&group).ok_or(Refusal::NoSuchShard)?;
        if shard.stage != Stage::Serving {
            return Err(Refusal::NotServing(group));
        }
        Ok(shard)
    }

    pub(crate) fn shard_mut(&mut self, group: GroupId) -> &mut Shard {
        self.shards.get_mut(&group).expect("the group is there")
    }
}

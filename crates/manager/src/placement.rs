//! Chooses the nodes for replicas: for new shards, after a loss, before a removal, and when a node joins.
//!
//! Replicas of one group live on different nodes, spread over zones and then over hosts (`zones.rs`). As far
//! as that allows, every node has as many as every other, give or take one.
//!
//! A shard never drops a replica to get there: the new one is added first. If no node can take it, the old
//! one stays, even on a dead or draining node, since a group of two with one lost is worse than one of three
//! with one lost. A group without a majority is left alone: it can change nothing until its nodes are back or
//! an operator recovers it.
//!
//! The planner first abandons stuck changes, then empties one node that is out of service, then adds missing
//! replicas and removes surplus ones. After that it moves replicas out of zones and hosts that a group uses
//! twice, then off nodes with two replicas more than another, then off nodes whose memory is nearly full. The
//! second kind of move makes no node nearly full, and none concentrates a group more, so the moves converge.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::{GroupId, NodeId, ReplicaId};

use crate::command::{Command, Settings};
use crate::limits::{
    LOADED_CACHE_PERCENT_MAX, NEARLY_FULL_PERCENT, NEW_REPLICA_PERCENT_MAX, NEW_REPLICAS_PER_NODE,
    RELIEF_PERCENT_MIN,
};
use crate::nodes::{Node, NodeState};
use crate::orders::{Addressee, Task};
use crate::reported::ReportedState;
use crate::room::Room;
use crate::shards::{MANAGER, Shard, Stage};
use crate::state::State;
use crate::zones::{Crowding, far_apart};

/// Chooses `replicas` nodes for each of `shards` new shards; fewer nodes if the cluster is too small. It
/// prefers distinct zones and hosts, then nodes with few replicas. In each list, the node with the fewest
/// primaries is first.
#[must_use]
pub fn place(state: &State, shards: usize, replicas: usize) -> Vec<Vec<NodeId>> {
    let nothing = ReportedState::default();
    let mut board = Board::new(state, &nothing);
    let mut leading: BTreeMap<NodeId, usize> = BTreeMap::new();
    for (_, shard) in state
        .shards()
        .iter()
        .filter(|(group, _)| **group != MANAGER)
    {
        if let Some(node) = shard.preferred_node() {
            *leading.entry(node).or_default() += 1;
        }
    }
    let mut placed = Vec::new();
    for _ in 0..shards {
        let mut nodes: Vec<NodeId> = board.load.keys().copied().collect();
        nodes.sort_by_key(|node| (board.load[node], *node));
        let ranked = nodes
            .iter()
            .map(|node| (*node, &state.nodes()[node].addresses))
            .collect();
        nodes = far_apart(ranked, replicas)
            .into_iter()
            .map(|(node, _)| node)
            .collect();
        nodes.sort_by_key(|node| (leading.get(node).copied().unwrap_or(0), *node));
        for node in &nodes {
            *board.load.get_mut(node).expect("it is a node") += 1;
        }
        if let Some(first) = nodes.first() {
            *leading.entry(*first).or_default() += 1;
        }
        placed.push(nodes);
    }
    placed
}

/// Returns the commands that start or abandon replica changes now.
pub(crate) fn replica_changes(state: &State, reported: &ReportedState) -> Vec<Command> {
    let mut board = Board::new(state, reported);
    board.give_up();
    board.resize_manager();
    board.empty_a_node();
    board.fill_up();
    board.take_away();
    if board.commands.is_empty() && !board.has_deferred && state.node_being_replaced().is_none() {
        board.spread();
        board.even_out();
        board.relieve();
    }
    board.commands
}

/// The planner's working copy of replica placement, including the changes planned so far.
struct Board<'a> {
    state: &'a State,
    reported: &'a ReportedState,
    /// The number of shard replicas on each node in service, after the planned changes.
    load: BTreeMap<NodeId, usize>,
    memory: Room<'a>,
    /// The (node, group) pairs where a replica exists, is planned, or awaits deletion.
    taken: BTreeSet<(NodeId, GroupId)>,
    /// The groups with a replica change that is open or planned.
    changing: BTreeSet<GroupId>,
    /// The number of further replica changes that the concurrency limit allows.
    room: usize,
    /// The node of each new replica that is catching up or planned.
    receiving: Vec<NodeId>,
    /// True if a change waits for a node that is receiving other replicas. Less urgent changes must wait too.
    has_deferred: bool,
    commands: Vec<Command>,
}

impl<'a> Board<'a> {
    fn new(state: &'a State, reported: &'a ReportedState) -> Self {
        let is_in = |(id, node): (&NodeId, &Node)| node.is_in().then_some((*id, 0));
        let mut board = Self {
            state,
            reported,
            load: state.nodes().iter().filter_map(is_in).collect(),
            memory: Room::new(state, reported),
            taken: BTreeSet::new(),
            changing: BTreeSet::new(),
            room: (state.settings().changes_open_max as usize).saturating_sub(state.changes_open()),
            receiving: Vec::new(),
            has_deferred: false,
            commands: Vec::new(),
        };
        for (group, shard) in state.shards() {
            if shard.change.is_some() {
                board.changing.insert(*group);
            }
            let added = shard
                .change
                .and_then(|change| shard.replicas.get(&change.add?));
            board.receiving.extend(
                added
                    .filter(|_| state.can_decide(shard))
                    .map(|replica| replica.node),
            );
            let leaving = shard.change.and_then(|change| change.remove);
            for (id, replica) in &shard.replicas {
                board.taken.insert((replica.node, *group));

                if *group != MANAGER && Some(*id) != leaving {
                    board.count(board.counts_at(*id, replica.node), 1);
                }
            }
        }
        for order in state.orders().values() {
            if let Addressee::Node(node) = order.to {
                board.taken.insert((node, order.group));
            }
            if let Task::Recover { .. } = order.task {
                board.changing.insert(order.group);
            }
        }
        board
    }

    /// Returns the node to which a replica is attributed when evening out the replica counts. That is the
    /// node that hosts it. But a replica that the balancer has moved for load is attributed to its previous
    /// node.
    fn counts_at(&self, replica: ReplicaId, node: NodeId) -> NodeId {
        let from = self.state.balancing().replicas.get(&replica);
        *from
            .filter(|from| self.load.contains_key(from))
            .unwrap_or(&node)
    }

    fn count(&mut self, node: NodeId, more: isize) {
        if let Some(load) = self.load.get_mut(&node) {
            *load = load.saturating_add_signed(more);
        }
    }

    /// Returns the groups that could begin a replica change. The shard manager comes first, since no other
    /// group can be repaired without it.
    fn idle(&self) -> Vec<(GroupId, &'a Shard)> {
        self.state
            .shards()
            .iter()
            .filter(|(group, shard)| {
                let free = !self.changing.contains(*group);
                shard.stage == Stage::Serving && free && self.state.can_decide(shard)
            })
            .map(|(group, shard)| (*group, shard))
            .collect()
    }

    fn has_room(&self) -> bool {
        self.room > 0
    }

    fn may_host(&self, node: NodeId, group: GroupId) -> bool {
        let is_full = self.reported.full.contains(&node);
        !is_full && !self.taken.contains(&(node, group)) && self.has_memory_for(node, group)
    }

    /// Returns whether a node has the memory for a new replica. Normally some memory must stay free, since a
    /// full node stops the writes of all its shards. The reserve is waived if the node ends up no fuller than
    /// one of the group's current nodes. Otherwise a nearly full node's replica could never be replaced.
    fn has_memory_for(&self, node: NodeId, group: GroupId) -> bool {
        let memory = &self.memory;
        let held = memory.held_percent_with(node, memory.size(group));
        let mut present = (memory.nodes_of(group)).map(|node| memory.held_percent_with(node, 0));
        // The node can evict keys of the new replica too, but only once all of it has arrived.
        let coming = match held <= LOADED_CACHE_PERCENT_MAX {
            true => memory.lasting_bytes_max(group),
            false => memory.size(group),
        };
        memory.percent_with(node, coming) <= NEW_REPLICA_PERCENT_MAX
            || held <= 100 && present.any(|other| held <= other)
    }

    /// Returns the percentage of its memory that a node would use with a replica of this group added.
    fn percent_with(&self, node: NodeId, group: GroupId) -> u64 {
        self.memory.percent_with(node, self.memory.size(group))
    }

    /// Counts the group's replicas that share this node's zone and host, ignoring the one that leaves.
    fn crowding(&self, node: NodeId, group: GroupId, leaving: Option<ReplicaId>) -> Crowding {
        let (nodes, replicas) = (self.state.nodes(), &self.state.shards()[&group].replicas);
        let others = replicas.iter().filter(|(id, _)| Some(**id) != leaving);
        nodes[&node]
            .addresses
            .crowding(others.map(|(_, replica)| &nodes[&replica.node].addresses))
    }

    /// Returns the best node for a new replica of a group, which may replace the replica `leaving`.
    fn candidate(&self, group: GroupId, leaving: Option<ReplicaId>) -> Option<NodeId> {
        self.load
            .iter()
            .filter(|(node, _)| self.may_host(**node, group))
            .min_by_key(|(node, load)| {
                (
                    self.reported.silent.contains(node),
                    self.crowding(**node, group, leaving),
                    self.percent_with(**node, group).max(NEARLY_FULL_PERCENT),
                    **load,
                    **node,
                )
            })
            .map(|(node, _)| *node)
    }

    /// Returns whether a node is already receiving as many new replicas as it may at once. Further replicas
    /// then wait for it, rather than being placed permanently on a less suitable node.
    fn is_busy(&self, node: NodeId) -> bool {
        let receiving = self.receiving.iter().filter(|other| **other == node);
        self.state.settings().changes_open_max == Settings::PER_NODE.changes_open_max
            && receiving.count() >= NEW_REPLICAS_PER_NODE
    }

    /// Plans a replica change, or defers it if the target node is receiving too many replicas.
    fn change(
        &mut self,
        group: GroupId,
        shard: &Shard,
        add: Option<NodeId>,
        remove: Option<ReplicaId>,
    ) {
        if add.is_some_and(|node| self.is_busy(node)) {
            self.has_deferred = true;
            return;
        }
        self.receiving.extend(add);
        self.changing.insert(group);
        self.room -= 1;

        let counts = isize::from(group != MANAGER);
        if let Some(node) = add {
            self.taken.insert((node, group));
            self.memory.add(node, self.memory.size(group));
            self.count(node, counts);
        }
        if let Some((id, replica)) = remove.and_then(|id| shard.replicas.get_key_value(&id)) {
            self.count(self.counts_at(*id, replica.node), -counts);
        }
        self.commands.push(Command::ChangeReplicas {
            group,
            expected: shard.membership,
            add,
            remove,
        });
    }

    /// Abandons changes whose new replica is on a node that is out of service or has a full disk. They cannot
    /// finish, and would block other changes.
    fn give_up(&mut self) {
        for (group, shard) in self.state.shards() {
            let Some(change) = shard.change else {
                continue;
            };
            let added = change.add.and_then(|id| shard.replicas.get(&id));
            let lost = added.is_some_and(|replica| {
                let node = replica.node;
                !self.load.contains_key(&node) || self.reported.full.contains(&node)
            });
            let order = self.state.orders().get(&change.order);
            if lost && order.is_some_and(|order| !order.withdrawn) {
                self.commands.push(Command::AbandonChange { group: *group });
            }
        }
    }

    /// If the shard manager's group has four or five replicas, sets that number to the number of nodes that
    /// are not draining, clamped to 3..=5. Otherwise a draining node's replica might have no node to move to.
    /// Dead nodes are counted, since they may come back.
    fn resize_manager(&mut self) {
        let staying = self.state.nodes().values().filter(|node| !node.draining);
        let (group, now) = (MANAGER, self.state.shards()[&MANAGER].wanted);
        let wanted = staying.count().clamp(3, 5) as u8;
        if matches!(now, 4 | 5) && wanted != now {
            self.commands.push(Command::SetReplicas { group, wanted });
        }
    }

    /// Plans to move the replicas off one out-of-service node. A node that is already being emptied comes
    /// first. Otherwise it picks the node in the worst state, among those with a replica that can be
    /// replaced.
    fn empty_a_node(&mut self) {
        let mut nodes: Vec<(NodeState, NodeId)> = match self.state.node_being_replaced() {
            Some(node) => vec![(self.state.nodes()[&node].state(), node)],
            None => self
                .state
                .nodes()
                .iter()
                .map(|(id, node)| (node.state(), *id))
                .filter(|(state, _)| *state != NodeState::In)
                .collect(),
        };
        nodes.sort_by_key(|(state, id)| (std::cmp::Reverse(*state), *id));
        for (_, node) in nodes {
            let before = self.commands.len();
            for (group, shard) in self.idle() {
                if let Some(replica) = shard.replica_on(node)
                    && self.has_room()
                {
                    self.replace(group, shard, replica);
                }
            }
            if self.commands.len() > before || self.has_deferred {
                return;
            }
        }
    }

    fn replace(&mut self, group: GroupId, shard: &Shard, replica: ReplicaId) {
        match self.candidate(group, Some(replica)) {
            Some(node) => self.change(group, shard, Some(node), Some(replica)),
            None if shard.replicas.len() > usize::from(shard.wanted) => {
                self.change(group, shard, None, Some(replica));
            }
            None => {}
        }
    }

    fn fill_up(&mut self) {
        for (group, shard) in self.idle() {
            if shard.replicas.len() < usize::from(shard.wanted)
                && self.has_room()
                && let Some(node) = self.candidate(group, None)
            {
                self.change(group, shard, Some(node), None);
            }
        }
    }

    /// Removes a replica from each shard that has too many. It prefers one that shares a zone or host with
    /// another, then one that is not the preferred primary, then one on the node with the most replicas.
    /// Replicas on nodes that are out of service are left to `empty_a_node`.
    fn take_away(&mut self) {
        for (group, shard) in self.idle() {
            if shard.replicas.len() <= usize::from(shard.wanted) || !self.has_room() {
                continue;
            }
            let surplus = shard
                .replicas
                .iter()
                .filter(|(_, replica)| self.load.contains_key(&replica.node))
                .max_by_key(|(id, replica)| {
                    let load = self.load[&replica.node];
                    (
                        self.crowding(replica.node, group, Some(**id)),
                        shard.preferred != Some(**id),
                        load,
                        **id,
                    )
                });
            if let Some((id, _)) = surplus {
                self.change(group, shard, None, Some(*id));
            }
        }
    }

    /// Moves up to one replica of each group, if that spreads the group better over zones and hosts.
    fn spread(&mut self) {
        for (group, shard) in self.idle() {
            let steps = shard.replicas.iter().filter_map(|(id, replica)| {
                let now = Some(self.crowding(replica.node, group, Some(*id)))
                    .filter(|now| *now > (0, 0))?;
                let to = self
                    .candidate(group, Some(*id))
                    .filter(|to| !self.reported.silent.contains(to))?;
                let rank = (
                    now,
                    self.state.balancing().pinned(group) != Some(*id),
                    *self.load.get(&replica.node)?,
                    shard.preferred != Some(*id),
                );
                (self.crowding(to, group, Some(*id)) < now).then_some((rank, *id, to))
            });
            if self.has_room()
                && let Some((_, replica, to)) = steps.max()
            {
                self.change(group, shard, Some(to), Some(replica));
            }
        }
    }

    /// Returns whether a replica can move to `to` without sharing a zone or host with more of its group.
    fn may_move(&self, group: GroupId, replica: ReplicaId, from: NodeId, to: NodeId) -> bool {
        let crowding = |node| self.crowding(node, group, Some(replica));
        self.may_host(to, group) && crowding(to) <= crowding(from)
    }

    /// Moves the largest movable replica from a nearly full node to one that stays clearly emptier. Waits
    /// until nothing else moves, since only then are the sizes accurate.
    fn relieve(&mut self) {
        if !self.changing.is_empty() || !self.state.moves().is_empty() {
            return;
        }
        let step = self
            .memory
            .nearly_full()
            .into_iter()
            .find_map(|(percent, from)| {
                let steps = self.idle().into_iter().filter_map(|(group, shard)| {
                    let replica = shard.replica_on(from).filter(|replica| {
                        group != MANAGER
                            && self.state.balancing().pinned(group) != Some(*replica)
                            && self.percent_with(from, group) > percent + 1
                    })?;
                    let targets = self.load.keys().filter(|to| {
                        !self.reported.silent.contains(to)
                            && self.may_move(group, replica, from, **to)
                    });
                    let (after, to) = targets
                        .map(|to| (self.percent_with(*to, group), *to))
                        .min()?;
                    (after + RELIEF_PERCENT_MIN <= percent).then_some((
                        self.memory.size(group),
                        group,
                        replica,
                        to,
                    ))
                });
                steps.max()
            });
        if let Some((_, group, replica, to)) = step.filter(|_| self.has_room()) {
            self.change(group, &self.state.shards()[&group], Some(to), Some(replica));
        }
    }

    /// Moves replicas from nodes with many to nodes with few, unless that nearly fills the target's memory.
    fn even_out(&mut self) {
        while self.has_room() {
            let step = self.step_to_evenness();
            let Some((group, shard, replica, to)) = step.filter(|(.., to)| !self.is_busy(*to))
            else {
                return;
            };
            self.change(group, shard, Some(to), Some(replica));
        }
    }

    fn step_to_evenness(&self) -> Option<(GroupId, &'a Shard, ReplicaId, NodeId)> {
        let mut nodes: Vec<(usize, NodeId)> = self
            .load
            .iter()
            .map(|(node, load)| (*load, *node))
            .collect();
        nodes.sort_unstable();
        let idle = self.idle();
        for (most, full) in nodes.iter().rev() {
            for (least, empty) in &nodes {
                if least + 2 > *most {
                    break;
                }
                let movable = idle.iter().filter(|(group, _)| *group != MANAGER);
                let movable = movable.filter_map(|(group, shard)| {
                    let replica = shard.replica_on(*full)?;
                    let may = !self.state.balancing().has_placed(*group, replica)
                        && self.may_move(*group, replica, *full, *empty)
                        && self.percent_with(*empty, *group) + RELIEF_PERCENT_MIN
                            < NEARLY_FULL_PERCENT;
                    may.then_some((*group, *shard, replica, *empty))
                });
                // Prefer a replica that is not the preferred primary, to avoid a leadership transfer.
                let all: Vec<_> = movable.collect();
                let calm = all
                    .iter()
                    .find(|(_, shard, id, _)| shard.preferred != Some(*id));
                if let Some(step) = calm.or(all.first()) {
                    return Some(*step);
                }
            }
        }
        None
    }
}

//! Chooses each shard's primary, so that primaries are spread evenly over the nodes in service.
//!
//! Leading costs more than following, so primaries are spread before any load is known. Each shard has a
//! preferred primary, and a transfer is ordered if another replica leads. The preferences are evened out with
//! the fewest changes. While one node leads two more shards than another, the planner searches a chain of
//! transfers from the first to the second, through other nodes if the two share no shard. If there is no such
//! chain, no even distribution exists with the current replicas (it is the augmenting path of bipartite
//! matching).
//!
//! A primary that an operator or the balancer has placed stays while its node can lead (`balancing.rs`).
//!
//! The plan gives no primary to a recently silent node: it may be dead, and a primary accepts no writes while
//! it waits for its successor to take over.
//!
//! A group that moves slots or changes its replicas is left alone, unless its primary's node is draining: a
//! leadership transfer restarts both operations.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::{GroupId, NodeId, ReplicaId};

use crate::command::Command;
use crate::nodes::{Node, NodeState};
use crate::reported::ReportedState;
use crate::shards::{MANAGER, Shard, Stage};
use crate::state::State;

/// Returns the commands for the leadership transfers that are due now.
pub(crate) fn transfers(state: &State, reported: &ReportedState) -> Vec<Command> {
    let mut leaders = preferred_primaries(state, reported);
    leaders.retain(|group, to| {
        let shard = &state.shards()[group];
        let target = shard.replicas[to].node;
        let leads = reported.primary(*group);
        leads.is_some_and(|leads| {
            // Postpone the transfer while the target builds search indexes, unless the primary's node is out
            // of service. Searches at the target would be slow.
            let awaits_indexes = reported.indexing.contains(&target)
                && state.nodes().get(&leads).is_some_and(Node::is_in);
            let must_wait = awaits_indexes || reported.failed_hand_overs.get(group) == Some(to);
            leads != target && !must_wait && may_hand_over(state, *group, shard, leads)
        })
    });
    leaders
        .into_iter()
        .map(|(group, to)| Command::Transfer { group, to })
        .collect()
}

fn may_hand_over(state: &State, group: GroupId, shard: &Shard, leads: NodeId) -> bool {
    let ordered = state.transfer_ordered(group).is_some();
    let leads = state.nodes().get(&leads).map(|node| node.state());
    let must = leads == Some(NodeState::Draining);
    let calm = shard.change.is_none() && state.moves_of(group).next().is_none();
    !ordered && (must || calm)
}

/// Returns the voter that should lead each shard. Omits shards with no voter on a suitable node.
#[must_use]
pub fn preferred_primaries(
    state: &State,
    reported: &ReportedState,
) -> BTreeMap<GroupId, ReplicaId> {
    let mut board = Board::default();
    for (id, node) in state.nodes() {
        if node.is_in() && !reported.silent.contains(id) && !reported.unfit.contains(id) {
            board.leading.insert(*id, BTreeSet::new());
        }
    }
    let mut undecided = Vec::new();
    for (group, shard) in state.shards() {
        if *group == MANAGER || shard.stage != Stage::Serving {
            continue;
        }
        let able: BTreeMap<NodeId, ReplicaId> = shard
            .voters()
            .filter(|(_, node)| board.leading.contains_key(node))
            .map(|(replica, node)| (node, replica))
            .collect();
        if able.is_empty() {
            continue;
        }
        let placed = state.balancing().primaries.get(group);
        if let Some(placed) = placed
            && let Some((node, _)) = able.iter().find(|(_, id)| **id == placed.replica)
        {
            let counts_at = placed.from.filter(|from| board.leading.contains_key(from));
            let counts_at = counts_at.unwrap_or(*node);
            board
                .able
                .insert(*group, [(counts_at, placed.replica)].into());
            board.seat(*group, counts_at);
            continue;
        }
        let place = shard
            .preferred_node()
            .filter(|node| able.contains_key(node))
            .or(reported
                .primary(*group)
                .filter(|node| able.contains_key(node)));
        board.able.insert(*group, able);
        match place {
            Some(node) => board.seat(*group, node),
            None => undecided.push(*group),
        }
    }
    for group in undecided {
        let nodes = board.able[&group].keys();
        let calmest = nodes.min_by_key(|node| (board.count(**node), **node));
        let node = *calmest.expect("somebody is able to");
        board.seat(group, node);
    }
    while board.even_out() {}
    let replica = |(group, node): (&GroupId, &NodeId)| (*group, board.able[group][node]);
    board.seats.iter().map(replica).collect()
}

/// The planner's working assignment of primaries to nodes.
#[derive(Default)]
struct Board {
    /// The shards that each node leads.
    leading: BTreeMap<NodeId, BTreeSet<GroupId>>,
    /// For each shard, the nodes that could lead it, each with the shard's voter there.
    able: BTreeMap<GroupId, BTreeMap<NodeId, ReplicaId>>,
    /// The node chosen to lead each shard.
    seats: BTreeMap<GroupId, NodeId>,
}

impl Board {
    fn count(&self, node: NodeId) -> usize {
        self.leading[&node].len()
    }

    fn seat(&mut self, group: GroupId, node: NodeId) {
        if let Some(before) = self.seats.insert(group, node) {
            let led = self.leading.get_mut(&before).expect("it leads");
            assert!(led.remove(&group), "group {group} on node {before}");
        }
        let led = self.leading.get_mut(&node).expect("it is able to");
        led.insert(group);
    }

    /// Shifts one primary from a node to another that leads at least two fewer. Returns whether it could.
    fn even_out(&mut self) -> bool {
        let least = self.leading.values().map(BTreeSet::len).min();
        let mut full: Vec<(usize, NodeId)> = self
            .leading
            .iter()
            .map(|(node, led)| (led.len(), *node))
            .filter(|(count, _)| least.is_some_and(|least| least + 2 <= *count))
            .collect();
        full.sort_unstable();
        for (_, node) in full.into_iter().rev() {
            if let Some(chain) = self.chain(node) {
                for (group, to) in chain {
                    self.seat(group, to);
                }
                return true;
            }
        }
        false
    }

    /// Finds the shortest chain of leadership transfers from `from` to the reachable node with the fewest
    /// primaries, if that node has at least two fewer.
    fn chain(&self, from: NodeId) -> Option<Vec<(GroupId, NodeId)>> {
        let mut came_by: BTreeMap<NodeId, (GroupId, NodeId)> = BTreeMap::new();
        let mut seen = vec![from];
        let mut at = 0;
        while let Some(node) = seen.get(at).copied() {
            at += 1;
            for group in &self.leading[&node] {
                for next in self.able[group].keys() {
                    if *next != from && !came_by.contains_key(next) {
                        came_by.insert(*next, (*group, node));
                        seen.push(*next);
                    }
                }
            }
        }
        let end = seen
            .iter()
            .filter(|node| self.count(**node) + 2 <= self.count(from))
            .min_by_key(|node| self.count(**node))?;
        let mut chain = Vec::new();
        let mut at = *end;
        while at != from {
            let (group, before) = came_by[&at];
            chain.push((group, at));
            at = before;
        }
        Some(chain)
    }
}

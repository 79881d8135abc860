//! The nodes' reports to the manager's primary: who leads, who is silent, and how large and how busy shards
//! and slots are.
//!
//! Each node makes its report with [`own_report`]. The primary keeps the last report of each node, and
//! derives the planner's input and the health of nodes from them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use kvorum_base::{Index, NodeId, Slot, SlotSet};
use kvorum_manager::limits::{MOVE_BYTES_MAX, MOVE_SLOTS_MAX};
use kvorum_manager::{
    BalanceMode, Command, Health, MANAGER, Mode, NodeLoad, ReportedState, State, Witness,
    reported_slot_bytes,
};

use crate::env::Env;
use crate::format::manager::{Led, ManagerMessage, Report};
use crate::limits::{DISPLACED_DEAD_MS, HEAVY_SLOTS_MAX, LARGE_SLOTS_MAX, REPORT_TICKS};
use crate::peers::Peers;
use crate::replacement::{at_address_of, may_remove};
use crate::replica::Replica;
use crate::shared::Shared;
use crate::store::replicas::Replicas;

/// A move of slots larger than this many bytes each hits `MOVE_BYTES_MAX` before `MOVE_SLOTS_MAX`.
const LARGE: u64 = MOVE_BYTES_MAX / MOVE_SLOTS_MAX as u64;

/// The number of ticks for which a node's load report stays valid.
const LOAD_FRESH_TICKS: u64 = 3 * REPORT_TICKS;

#[derive(Debug, Default)]
pub(crate) struct Reports {
    /// On the shard manager's current or former primary: each node's last report, and the tick it arrived.
    by_node: BTreeMap<NodeId, (Report, u64)>,
    /// Each node's last load report, and its tick.
    loads: BTreeMap<NodeId, (NodeLoad, u64)>,
    /// The version (`State::newness`) of the shard manager's state that this node last acknowledged.
    acknowledged: Index,
}

impl Reports {
    /// Sends this node's report to the manager's primary when it is due. While no primary is heard, it also
    /// goes to all nodes, so that one with a newer state sends that state. Otherwise:
    ///
    /// 1. Node 2 is down while node 4 joins and becomes the manager's primary.
    /// 2. Node 2 returns. Only node 4 would tell it of node 4, over a link that node 2 has to dial.
    pub(super) fn tick(
        &mut self,
        groups: &Replicas,
        has_indexes: bool,
        env: &Env,
        shared: &mut Shared,
    ) {
        let (now, own) = (env.now_tick, env.config.node);
        let held = env.cluster().map(State::newness);
        // Report early to acknowledge a new cluster state, unless the shard manager has a replica here.
        let is_news =
            groups.by_id(MANAGER).is_none() && held.unwrap_or_default() != self.acknowledged;
        if !now.is_multiple_of(REPORT_TICKS) && !is_news {
            return;
        }
        let report = own_report(groups, has_indexes, env, shared);
        let (primary, peers) = (shared.peers.primary_of(MANAGER), &mut shared.peers);
        self.acknowledged = report.held;
        match primary.filter(|node| *node != own) {
            Some(node) => peers.send_manager(node, ManagerMessage::Report(report.clone())),
            None => self.receive(own, report.clone(), now),
        }
        let is_heard = primary.is_some_and(|node| peers.silent_ticks(node, now) < 2 * REPORT_TICKS);
        // A suspended replica of the shard manager applies nothing, so get the cluster state from other
        // nodes.
        let is_barred = (groups.by_id(MANAGER)).is_some_and(|own| own.raft.candidacy.is_barred());
        if now.is_multiple_of(2 * REPORT_TICKS) && held.is_some() && (!is_heard || is_barred) {
            peers.broadcast_manager(&ManagerMessage::Report(report));
        }
    }

    /// Sends this node's load to the manager's primary, once all nodes run a version that can decode it.
    pub(crate) fn send_load(&mut self, mut load: NodeLoad, env: &Env, peers: &mut Peers) {
        let has_begun = |cluster: &State| cluster.balancing().mode != BalanceMode::NotBegun;
        match (peers.primary_of(MANAGER)).filter(|_| env.cluster().is_some_and(has_begun)) {
            Some(node) if node == env.config.node => self.receive_load(node, load, env.now_tick),
            Some(node) => {
                // The previous release cannot read the rates.
                if peers.level_in_use < kvorum_kv::LEVEL_MAX {
                    load.requests = kvorum_manager::Requests::default();
                }
                peers.send_manager(node, ManagerMessage::Load(Box::new(load)));
            }
            None => {}
        }
    }

    pub(super) fn receive_load(&mut self, from: NodeId, load: NodeLoad, now_tick: u64) {
        (self.loads).retain(|_, (_, tick)| now_tick - *tick <= LOAD_FRESH_TICKS);
        self.loads.insert(from, (load, now_tick));
    }

    pub(super) fn receive(&mut self, from: NodeId, report: Report, now_tick: u64) {
        self.by_node.insert(from, (report, now_tick));
    }

    /// Returns the version of the manager's state that a node last reported, if it has reported.
    pub(super) fn held_by(&self, node: NodeId) -> Option<Index> {
        self.by_node.get(&node).map(|(report, _)| report.held)
    }

    /// Returns whether all live nodes have reported since the tick `since`, or have had time to. A plan made
    /// without shard sizes could place replicas on nodes that lack the memory for them.
    pub(super) fn are_complete(&self, cluster: &State, since: u64, now_tick: u64) -> bool {
        let mut alive = (cluster.nodes().iter()).filter(|(_, node)| node.health == Health::Alive);
        let has_reported = |node| (self.by_node.get(node)).is_some_and(|(_, tick)| *tick >= since);
        now_tick >= since + 2 * REPORT_TICKS || alive.all(|(node, _)| has_reported(node))
    }

    /// Builds the planner's input from the nodes' reports. `has_indexes`: the catalog has search indexes.
    pub(super) fn to_state(
        &self,
        cluster: &State,
        has_indexes: bool,
        env: &Env,
        shared: &Shared,
    ) -> ReportedState {
        let mut reported = ReportedState::default();
        for (node, (report, _)) in &self.by_node {
            for led in &report.led {
                if reported.receive_primary(led.group, led.term, *node) {
                    reported.receive_sizes(led.group, led.bytes, []);
                }
            }
            // Skip a dead node's last report: if it said "full", moves would wait for ever.
            if (cluster.nodes().get(node)).is_none_or(|known| known.health != Health::Alive) {
                continue;
            }
            reported.slot_bytes.extend(report.slots.iter().copied());
            if report.is_full {
                reported.full.insert(*node);
            }
        }
        let (peers, now, nodes) = (&shared.peers, env.now_tick, cluster.nodes().keys().copied());
        let is_silent = |node: &NodeId| {
            *node != env.config.node && peers.silent_ticks(*node, now) >= 2 * REPORT_TICKS
        };
        // Assume that a node without a recent report is indexing: it may have restarted since.
        let may_be_indexing = |node: &NodeId| {
            let last = self.by_node.get(node);
            has_indexes
                && last.is_none_or(|(report, tick)| {
                    report.builds_indexes || tick + 2 * REPORT_TICKS < now
                })
        };
        reported.silent = nodes.clone().filter(is_silent).collect();
        reported.unfit = nodes.clone().filter(|node| !env.is_fit(*node)).collect();
        reported.indexing = nodes.clone().filter(may_be_indexing).collect();
        for (node, (lasting, limit)) in
            nodes.filter_map(|node| Some((node, peers.memory_at(node)?)))
        {
            // Skip learners: `lasting` lacks the data that they have yet to load, so it would look evictable.
            let hosted = (cluster.shards().iter())
                .filter(|(_, shard)| shard.voters().any(|(_, voter)| voter == node));
            let sizes = hosted.filter_map(|(group, _)| reported.group_bytes.get(group));
            if limit > 0 && shared.eviction.is_on() {
                let evictable = sizes.sum::<u64>().saturating_sub(lasting);
                reported.evictable_bytes.insert(node, evictable);
            }
            reported.memory_limits.insert(node, limit);
        }
        let fresh = (self.loads.iter()).filter(|(node, (_, tick))| {
            now - tick <= LOAD_FRESH_TICKS && cluster.nodes().contains_key(node)
        });
        reported.loads = fresh
            .map(|(node, (load, _))| (*node, load.clone()))
            .collect();
        let since_tick = now.saturating_sub(2 * env.config.meeting_ticks);
        let heard = self.by_node.iter().filter(|(node, _)| {
            cluster.nodes().contains_key(node) && !reported.silent.contains(node)
        });
        let sizes_tick = heard.map(|(_, (_, tick))| *tick).min().unwrap_or(0);
        (shared.co_access).add_to(&mut reported, since_tick, sizes_tick);
        reported.forget_what_is_over(cluster);
        reported
    }

    /// Returns commands that declare nodes dead, alive or damaged, and that remove displaced ones. `since`
    /// is the tick at which this node became the shard manager's primary.
    pub(super) fn health_commands(
        &self,
        cluster: &State,
        since: u64,
        env: &Env,
        peers: &Peers,
    ) -> Vec<Command> {
        let (now, config) = (env.now_tick, &env.config);
        let mut commands = Vec::new();
        for (&node, known) in cluster.nodes().iter().filter(|(id, _)| **id != config.node) {
            let directory = known.directory;
            if peers.is_lost(node) && known.health != Health::Damaged {
                commands.push(Command::ReportDamaged { node, directory });
                continue;
            }
            let silent = peers.silent_ticks(node, now).min(now - since);
            // The operator who drains a node also removes it.
            let is_displaced = silent >= 2 * REPORT_TICKS
                && !known.draining
                && has_successor(cluster, node, env, peers);
            let dead_ticks = match is_displaced {
                true => (config.node_dead_ticks).min(DISPLACED_DEAD_MS / config.tick_ms),
                false => config.node_dead_ticks,
            };
            match known.health {
                Health::Dead if silent < 2 * REPORT_TICKS && now - since >= 2 * REPORT_TICKS => {
                    commands.push(Command::ReportAlive { node, directory });
                }
                Health::Alive if silent >= dead_ticks => {
                    let mut witnesses = self.witnesses(node, dead_ticks, env);
                    witnesses.extend(speaks_for(cluster, node, since, env, peers));
                    commands.push(Command::ReportDead { node, witnesses });
                }
                Health::Dead | Health::Damaged
                    if is_displaced && may_remove(cluster, node, config.planted) =>
                {
                    commands.push(Command::RemoveNode { node });
                }
                _ => {}
            }
        }
        commands
    }

    /// Returns the shard primaries that can confirm node `silent` dead, having long heard nothing from it.
    fn witnesses(&self, silent: NodeId, dead_ticks: u64, env: &Env) -> Vec<Witness> {
        let dead_ms = dead_ticks * env.config.tick_ms;
        let mut witnesses = Vec::new();
        for (node, (report, tick)) in &self.by_node {
            let misses = report.silent.iter().any(|(other, ms)| {
                *other == silent && ms + 3 * REPORT_TICKS * env.config.tick_ms >= dead_ms
            });
            if !misses || env.now_tick - tick > 3 * REPORT_TICKS {
                continue;
            }
            let led = report.led.iter().filter(|led| led.group != MANAGER);
            witnesses.extend(led.map(|led| Witness {
                group: led.group,
                node: *node,
            }));
        }
        witnesses
    }
}

/// Returns whether another node that works is connected at the peer address of `node`.
fn has_successor(cluster: &State, node: NodeId, env: &Env, peers: &Peers) -> bool {
    at_address_of(cluster, node).any(|(id, other)| {
        let is_heard =
            peers.is_connected(id) && peers.silent_ticks(id, env.now_tick) < 2 * REPORT_TICKS;
        other.health == Health::Alive && (id == env.config.node || is_heard)
    })
}

/// Confirms that node `silent` is dead on behalf of those of its groups in which most voters are silent. Such
/// groups have no primary to confirm it. Without this, no node of a group that failed entirely would be
/// declared dead, and work that waits for that group would seem to be making progress.
fn speaks_for(
    cluster: &State,
    silent: NodeId,
    since: u64,
    env: &Env,
    peers: &Peers,
) -> Vec<Witness> {
    let (now, config) = (env.now_tick, &env.config);
    let is_silent = |node: NodeId| {
        let ticks = peers.silent_ticks(node, now).min(now - since);
        node != config.node && ticks >= config.node_dead_ticks
    };
    let shards = cluster.shards().iter().filter(|(group, shard)| {
        let silents = shard.voters().filter(|(_, node)| is_silent(*node)).count();
        let is_there = shard.voters().any(|(_, node)| node == silent);
        **group != MANAGER && is_there && silents * 2 > shard.voters().count()
    });
    let node = config.node;
    shards.map(|(&group, _)| Witness { group, node }).collect()
}

/// Builds this node's report to the shard manager. `has_indexes`: the catalog has search indexes.
fn own_report(groups: &Replicas, has_indexes: bool, env: &Env, shared: &Shared) -> Report {
    let (mut led, mut silent) = (Vec::new(), BTreeMap::new());
    for group in groups.leaders() {
        let state = group.summary().expect("a primary has a state");
        led.push(Led {
            group: group.id,
            term: group.raft.term(),
            bytes: state.memory_bytes(),
        });
        for node in group.raft.membership().nodes.values() {
            let ticks = shared.peers.silent_ticks(*node, env.now_tick);
            if ticks > 0 {
                silent.insert(*node, ticks * env.config.tick_ms);
            }
        }
    }
    let is_building = |group: &Replica| group.executor.loads_soon() || group.awaits_indexes(env);
    Report {
        held: env.cluster().map(State::newness).unwrap_or_default(),
        led,
        silent: silent.into_iter().collect(),
        slots: (env.cluster()).map_or_else(Vec::new, |cluster| large_slots(groups, cluster)),
        lost: shared.peers.lost().collect(),
        is_full: shared.log.is_full() || env.disk_space.is_short(),
        builds_indexes: has_indexes && groups.iter().any(is_building),
    }
}

/// Returns the sizes of the unusually large slots of the groups led here, for planning slot moves: those that
/// are due to move, and those that `heavy_slots` returns.
fn large_slots(groups: &Replicas, cluster: &State) -> Vec<(Slot, u64)> {
    let mut large = Vec::new();
    let wanted = &cluster.newest().slots;
    for group in groups.leaders() {
        let id = Some(group.id);
        let mut leaving = SlotSet::none();
        for (first, last, _) in wanted.runs().filter(|(_, _, wanted)| **wanted != id) {
            let here = |slot: &Slot| group.served().contains(*slot);
            for slot in (first..=last).map(Slot).filter(here) {
                leaving.insert(slot);
            }
        }
        if leaving.is_empty() {
            continue;
        }
        let state = group.summary().expect("a primary has a state");
        let sizes = state.memory_by_slot(&leaving);
        let least = reported_slot_bytes(state.memory_bytes(), group.served().len().into());
        large.extend(sizes.filter(|(_, bytes)| *bytes > least));
    }
    large.sort_unstable();
    large.truncate(LARGE_SLOTS_MAX);
    if cluster.together().mode != Mode::NotBegun {
        let heavy = heavy_slots(groups).into_iter();
        large.extend(heavy.take(LARGE_SLOTS_MAX - large.len()));
    }
    BTreeMap::from_iter(large).into_iter().collect()
}

/// Returns the large slots that are over twice their shard's mean slot size, the largest first. The shard
/// manager avoids moving such a slot just to co-locate it with another. To relieve a full node, though, it
/// moves these slots first.
fn heavy_slots(groups: &Replicas) -> Vec<(Slot, u64)> {
    let mut heavy = Vec::new();
    for group in groups.leaders() {
        let state = group.summary().expect("a primary has a state");
        let (bytes, served) = (state.memory_bytes(), group.served());
        if bytes > LARGE {
            let least = LARGE.max(2 * bytes / served.len().max(1) as u64);
            let sizes = state.memory_by_slot(served);
            heavy.extend(sizes.filter(|(_, bytes)| *bytes > least));
        }
    }
    heavy.sort_unstable_by_key(|(slot, bytes)| (Reverse(*bytes), *slot));
    heavy.truncate(HEAVY_SLOTS_MAX);
    heavy
}

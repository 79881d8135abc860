//! What the groups of a node share, as components. A function takes all of them only if it hands them on or
//! needs many; otherwise its signature names those that it can touch.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::{GroupId, NodeId, ReplicaId};

use crate::backend::Notices;
use crate::background::Background;
use crate::clock::Clocks;
use crate::config::{Config, Member};
use crate::disk_space::DiskSpace;
use crate::effect::Effect;
use crate::eviction::Eviction;
use crate::format::moves::MoveMessage;
use crate::log::Log;
use crate::manager::Manager;
use crate::moves::Moving;
use crate::moves::order::MoveOrders;
use crate::peers::Peers;
use crate::stalls::Stalls;
use crate::status::{self, Counters};
use crate::topology::Topology;
use crate::turn::{Budget, Now, Outbox};

/// What the groups of a node share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: Config,
    /// Ticks since the start.
    pub(crate) now_tick: u64,
    /// See [`kvorum_front::Front::now_us`].
    pub(crate) now_us: u64,
    /// By how much deadlines are later, since shards were busy.
    pub(crate) paused_ticks: u64,
    pub(crate) stalls: Stalls,
    /// When a parcel of several pieces last made progress.
    pub(crate) hauling_tick: Option<u64>,
    /// Until when the summaries of parallel steps show the keys, since somebody wants to list them.
    pub(crate) shows_keys_until_tick: u64,
    pub(crate) log: Log,
    pub(crate) disk_space: DiskSpace,
    pub(crate) eviction: Eviction,
    /// The process nearly has all the memory that the system gives it.
    pub(crate) is_memory_exhausted: bool,
    /// The node's states and those that it receives do not fit its memory together.
    pub(crate) lacks_room_for_received: bool,
    /// A replica's share of [`Config::buffer_bytes`].
    pub(crate) buffer_bytes: u64,
    pub(crate) peers: Peers,
    pub(crate) clocks: Clocks,
    pub(crate) topology: Topology,
    /// The ranges of all shards, as their primaries have told them.
    pub(crate) ranges: Arc<kvorum_front::RangeTable>,
    /// Its dealings with the shard manager.
    pub(crate) manager: Manager,
    pub(crate) moving: Moving,
    pub(crate) budget: Budget,
    pub(crate) background: Background,
    /// Until which tick a group here is busy with a large snapshot file.
    pub(crate) storing_until_tick: u64,
    pub(crate) outbox: Outbox,
    pub(crate) notices: Notices,
    pub(crate) counters: Counters,
    /// How large the proposed batches were.
    pub(crate) batches: status::Batches,
    /// Names the next snapshot file of this node.
    next_snapshot_number: u64,
}

impl Shared {
    /// Whether it is too early to say that another node is silent.
    pub(crate) fn has_just_begun(&self) -> bool {
        self.now_tick < 2 * u64::from(self.config.election_ticks_max)
    }

    pub(crate) fn new(config: Config, log: Log) -> Self {
        let clock_keep_ticks = u64::from(config.election_ticks_max) * 4;
        let mut shared = Self {
            now_tick: 0,
            now_us: 0,
            paused_ticks: 0,
            stalls: Stalls::default(),
            disk_space: DiskSpace::default(),
            eviction: Eviction::default(),
            is_memory_exhausted: false,
            lacks_room_for_received: false,
            buffer_bytes: config.buffer_bytes,
            hauling_tick: None,
            shows_keys_until_tick: 0,
            peers: Peers::new(&config, log.incarnation()),
            clocks: Clocks::new(config.tick_ms, clock_keep_ticks),
            topology: Topology::new(&config),
            ranges: Arc::default(),
            manager: Manager::default(),
            moving: Moving::default(),
            budget: Budget::default(),
            background: Background::new(config.background_bytes_min),
            storing_until_tick: 0,
            outbox: Outbox::default(),
            notices: Notices::default(),
            counters: Counters::default(),
            batches: status::Batches::default(),
            // Unique over restarts: the life of the node stands in front.
            next_snapshot_number: log.incarnation() * 1_000_000_000 + 1,
            log,
            config,
        };
        if let Some(known) = shared.config.known.take() {
            shared.learn(&known);
        }
        shared
    }

    pub(crate) fn now(&self) -> Now {
        Now {
            tick: self.now_tick,
            us: self.now_us,
        }
    }

    /// How long a request may have waited by now.
    pub(crate) fn deadline_ticks(&self) -> u64 {
        self.config.deadline_ticks + self.paused_ticks
    }

    /// The longest extra silence that is allowed to any node of the cluster.
    pub(crate) fn grace_ticks(&self) -> u64 {
        self.grace_for(self.paused_ticks)
    }

    /// For how long a node may be silent before it counts as down.
    pub(crate) fn silent_ticks_max(&self) -> u64 {
        u64::from(self.config.election_ticks_max) + self.grace_ticks()
    }

    /// Whether the summary of a shard with these ordered databases must show its keys. Eviction and ranges
    /// look at them at any time.
    pub(crate) fn needs_keys(&self, ordered: u16) -> bool {
        self.eviction.is_on() || ordered != 0 || self.now_tick < self.shows_keys_until_tick
    }

    /// How many bytes of entries a replica keeps in memory.
    pub(crate) fn log_cache_bytes(&self) -> u64 {
        self.config.log_cache_bytes.min(self.buffer_bytes)
    }

    /// Time has gone on.
    pub(crate) fn tick(&mut self) {
        self.now_tick += 1;
        self.moving.bandwidth.tick(&self.config);
        self.background.tick(self.config.tick_ms);
    }

    /// The highest level that every node can apply which takes part: `None` while that is not known.
    ///
    /// Not only the members of one group: slots move from any shard to any other, and a replica may be made
    /// on any node. One that is dead and has no replica any more holds nothing up.
    pub(crate) fn common_level(&self, members: &BTreeMap<ReplicaId, NodeId>) -> Option<u16> {
        let is_alive =
            |node| self.peers.silent_ticks(node, self.now_tick) < self.config.node_dead_ticks;
        let is_member = |node| members.values().any(|member| *member == node);
        let has_replicas = |node| self.topology.has_replicas_on(node) || is_member(node);
        self.peers
            .common_level(|node| has_replicas(node) || is_alive(node))
    }

    /// Takes the shard manager's state, unless a newer one is known. Every replica of the manager and every
    /// node that watches has the same at the same entry.
    pub(crate) fn learn(&mut self, cluster: &Arc<kvorum_cluster::State>) {
        let known = self.topology.cluster.as_ref();
        if known.is_none_or(|known| known.newness() < cluster.newness()) {
            self.moving.orders = MoveOrders::of(cluster);
            if self.topology.learn(cluster) {
                self.learn_nodes(cluster);
            }
        }
    }

    /// Where nodes are reached changes, and nodes come and go.
    fn learn_nodes(&mut self, cluster: &kvorum_cluster::State) {
        let own = self.config.node;
        self.config
            .moved
            .retain(|id, addresses| cluster.lacks_addresses(*id, addresses));
        let moved = &self.config.moved;
        let nodes = cluster
            .nodes()
            .iter()
            .map(|(id, node)| (*id, moved.get(id).unwrap_or(&node.addresses)));
        let mut members: BTreeMap<NodeId, Member> = nodes
            .clone()
            .map(|(id, addresses)| (id, addresses.into()))
            .collect();
        if let Some(itself) = self.config.members.get(&own) {
            // It may not be registered yet, for all that this state knows.
            members.entry(own).or_insert_with(|| itself.clone());
        }
        if members == self.config.members {
            return;
        }
        self.peers.set_nodes(members.keys().copied(), self.now_tick);
        self.config.members = members;
        self.notices.members_changed = true;
        let reached = nodes
            .filter(|(id, _)| *id != own)
            .map(|(id, addresses)| (id, addresses.peer.to_string()));
        self.outbox.later(Effect::Peers(reached.collect()));
    }

    /// Whether a group has a primary whose node is heard here.
    pub(crate) fn hears_primary_of(&self, group: GroupId) -> bool {
        let is_heard =
            |node| self.peers.silent_ticks(node, self.now_tick) <= self.silent_ticks_max();
        self.topology
            .primary_of(group, &self.peers)
            .is_some_and(is_heard)
    }

    /// Sends something about a move to the node that leads the other group, which may be this one.
    pub(crate) fn send_move(&mut self, node: NodeId, message: MoveMessage) {
        if node == self.config.node {
            self.moving.loopback.push(message);
            self.budget.more_to_do = true;
        } else {
            self.peers.send_move(node, message);
        }
    }

    /// A number for a snapshot file that no other has or had.
    pub(crate) fn new_snapshot_number(&mut self) -> u64 {
        let number = self.next_snapshot_number;
        self.next_snapshot_number += 1;
        number
    }
}

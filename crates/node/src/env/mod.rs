//! The settings, the time, and the known state of machine and cluster. Replicas only read them.

pub(crate) mod disk_space;
mod fitness;
mod stalls;

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::{GroupId, NodeId, ReplicaId};

use crate::clock::Clocks;
use crate::config::{Config, RangeLimits};
use crate::limits::{RANGE_BYTES_MIN, RANGES_PER_SHARD};
use crate::peers::Peers;
use crate::topology::Topology;
use crate::turn::Now;
use disk_space::DiskSpace;
use fitness::Fitness;
use stalls::Stalls;

#[derive(Debug)]
pub(crate) struct Env {
    pub(crate) config: Config,
    pub(crate) now_tick: u64,
    /// The monotonic time in microseconds; see [`kvorum_front::Front::now_us`].
    pub(crate) now_us: u64,
    /// The ticks during which request deadlines were paused, because a shard was busy with slow work.
    pub(crate) paused_ticks: u64,
    stalls: Stalls,
    /// Until this tick a shard's keys stay readable while a worker thread has it, since a client lists keys.
    pub(crate) shows_keys_until_tick: u64,
    /// True if a local replica was the only voter of its shard at the last tick.
    pub(crate) has_sole_voter: bool,
    pub(crate) disk_space: DiskSpace,
    pub(crate) fitness: Fitness,
    /// The `maxmemory` that `CONFIG SET` has given all nodes; 0 for no limit.
    pub(crate) cluster_memory_limit: Option<u64>,
    /// The process has used nearly all the memory that the system allows it.
    pub(crate) is_memory_exhausted: bool,
    /// True if the node's shards and the snapshots being received do not fit into memory together.
    pub(crate) lacks_room_for_received: bool,
    /// A replica's share of [`Config::buffer_bytes`].
    pub(crate) buffer_bytes: u64,
    /// [`Config::turn_units`], scaled down under a CPU quota of less than a core, where work takes longer.
    pub(crate) turn_units: u64,
    pub(crate) clocks: Clocks,
    pub(crate) topology: Topology,
    /// The key ranges of range-sharded databases in all shards, as their primaries have reported them.
    pub(crate) ranges: Arc<kvorum_front::RangeTable>,
}

impl Env {
    pub(crate) fn new(config: Config) -> Self {
        Self {
            now_tick: 0,
            now_us: 0,
            paused_ticks: 0,
            stalls: Stalls::default(),
            shows_keys_until_tick: 0,
            has_sole_voter: false,
            disk_space: DiskSpace::default(),
            fitness: Fitness::default(),
            cluster_memory_limit: None,
            is_memory_exhausted: false,
            lacks_room_for_received: false,
            buffer_bytes: config.buffer_bytes,
            turn_units: config.turn_units,
            clocks: Clocks::new(config.node, u64::from(config.election_ticks_max) * 4),
            topology: Topology::new(&config),
            ranges: Arc::default(),
            config,
        }
    }

    /// Returns whether this node started too recently to declare a silent peer down.
    pub(crate) fn has_just_begun(&self) -> bool {
        self.now_tick < 2 * u64::from(self.config.election_ticks_max)
    }

    pub(crate) fn cluster(&self) -> Option<&kvorum_manager::State> {
        self.topology.cluster.as_deref()
    }

    /// Returns the memory limit that `node` would have after a restart, if that is known; 0 for no limit.
    pub(crate) fn memory_limit_at_restart(&self, node: NodeId) -> Option<u64> {
        let registered = || Some(self.cluster()?.nodes().get(&node)?.capacity.memory_bytes);
        (self.cluster_memory_limit).or_else(|| registered().filter(|bytes| *bytes > 0))
    }

    pub(crate) fn now(&self) -> Now {
        Now {
            tick: self.now_tick,
            us: self.now_us,
            wall: self.clocks.wall(),
        }
    }

    /// Returns the current request timeout, including the extension for busy shards.
    pub(crate) fn deadline_ticks(&self) -> u64 {
        self.config.deadline_ticks + self.paused_ticks
    }

    /// Returns how many ticks a node may be silent before it counts as down.
    pub(crate) fn silent_ticks_max(&self) -> u64 {
        u64::from(self.config.election_ticks_max) + self.grace_for(self.paused_ticks)
    }

    pub(crate) fn log_cache_bytes(&self) -> u64 {
        self.config.log_cache_bytes.min(self.buffer_bytes)
    }

    /// Returns the highest feature level that all participating nodes support and allow, once it is known.
    pub(crate) fn common_level(
        &self,
        members: &BTreeMap<ReplicaId, NodeId>,
        peers: &Peers,
    ) -> Option<u16> {
        peers.common_level(|node| self.participates(node, members, peers))
    }

    /// Returns whether `node` must support a feature level before a group with these members may use it.
    ///
    /// All nodes count, not only the members: slots move from any shard to any other, and a replica may be
    /// made on any node. Only a dead node without replicas is ignored.
    pub(crate) fn participates(
        &self,
        node: NodeId,
        members: &BTreeMap<ReplicaId, NodeId>,
        peers: &Peers,
    ) -> bool {
        self.topology.has_replicas_on(node)
            || members.values().any(|member| *member == node)
            || peers.silent_ticks(node, self.now_tick) < self.config.node_dead_ticks
    }

    pub(crate) fn reaches_primary_of(&self, group: GroupId, peers: &Peers) -> bool {
        (peers.primary_of(group)).is_some_and(|node| self.is_in_contact(node, peers))
    }

    pub(crate) fn is_in_contact(&self, node: NodeId, peers: &Peers) -> bool {
        peers.silent_ticks(node, self.now_tick) <= self.silent_ticks_max()
    }

    /// Returns the thresholds for splitting key ranges. Once a shard has been added, the size limit is
    /// lowered so that each shard can have several ranges. With only a few large ones the new shard would
    /// stay empty.
    pub(crate) fn range_limits(&self) -> RangeLimits {
        let (mut limits, shards) = (self.config.ranges, &self.topology.shards);
        let last_founded = self.config.groups.iter().map(|spec| &spec.group).max();
        if shards.keys().next_back() > last_founded {
            let bytes: u64 = self.ranges.notes().map(|note| note.bytes).sum();
            let share = bytes / (RANGES_PER_SHARD * shards.len() as u64);
            limits.bytes_max = limits.bytes_max.min(share.max(RANGE_BYTES_MIN));
        }
        limits
    }
}

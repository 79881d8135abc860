//! A node's startup configuration.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::{ClusterId, GroupId, NodeId, Planted, ReplicaId, SlotSet};
use kvorum_front::LinkKeys;
use kvorum_manager::Addresses;
use kvorum_shard::precautions::Precautions;

use crate::limits::{
    BUFFER_DIVISOR, ENTRY_BYTES_MAX, ENTRY_BYTES_TARGET, ENTRY_OVERHEAD_BYTES,
    RANGE_BUSY_PER_SECOND, RANGE_BYTES_MAX, RANGE_QUIET_SECONDS, RANGE_SAMPLES, WALK_KEYS,
};

/// The highest feature level (version of the log's semantics) that this binary can apply.
pub const LEVEL_MAX: u16 = kvorum_kv::LEVEL_MAX as u16;
pub use kvorum_kv::{LEVEL_FIRST, LEVEL_FLOOR};

/// The size of each node's range of client ids. It is small enough for ids to stay exact as doubles.
const CLIENT_IDS_PER_NODE: u64 = 100_000_000_000;

#[derive(Clone, Debug)]
pub struct Config {
    pub node: NodeId,
    pub cluster: ClusterId,
    /// The number of times this node has started. It helps to tell this run of the node from earlier ones.
    pub incarnation: u64,
    /// The secret key of the keyspace's hash function, the same on every replica. If it were known, anybody
    /// could craft Redis keys that all fall into one bucket.
    pub hash_key: [u8; 16],
    /// All nodes, this one included.
    pub members: BTreeMap<NodeId, Member>,
    /// The groups that this node was assigned to when the cluster was created.
    pub groups: Vec<GroupSpec>,
    /// True if cluster clients get the addresses of followers, and proxied clients read from a local replica.
    pub announces_replicas: bool,
    /// The cluster's initial layout, for nodes that hold a replica of the shard manager from the beginning.
    pub founding: Option<Arc<kvorum_manager::Plan>>,
    /// The shard manager's state as this node saved it before its restart. It may be outdated.
    pub known: Option<Arc<kvorum_manager::State>>,
    /// The saved record of how far each node has reported its log as synced.
    pub evidence: crate::format::evidence::Evidence,
    /// New node addresses. Each overrides the one in the shard manager's state until that state has it too.
    pub moved: BTreeMap<NodeId, Addresses>,
    /// How long a node may be silent before its replicas are put elsewhere.
    pub node_dead_ticks: u64,
    pub password: Option<String>,
    /// The secrets with which a front end (a proxy for clients) authenticates its connection to this node.
    pub links: LinkKeys,
    pub tick_ms: u64,
    pub heartbeat_ticks: u32,
    pub election_ticks_min: u32,
    pub election_ticks_max: u32,
    /// The request timeout. After it, a request is refused or its outcome is reported as unknown.
    pub deadline_ticks: u64,
    /// Ticks between two comparisons of the replicas' state hashes, in a group whose state has changed.
    pub checkpoint_ticks: u64,
    /// The work budget of one event-loop iteration. The default is [`crate::limits::TURN_UNITS`].
    pub turn_units: u64,
    /// The work after which a command moves to another thread, normally [`crate::limits::TIMEOUT_UNITS`].
    /// With `u64::MAX` none does.
    pub timeout_units: u64,
    /// The bytes that take as long to copy as a round trip between shards:
    /// [`crate::limits::ROUND_TRIP_BYTES`].
    pub round_trip_bytes: u64,
    /// The estimated work from which a log entry is applied on a worker thread; see
    /// [`crate::limits::PARALLEL_UNITS_MIN`]. With `None`, only slow commands move to such a thread.
    pub parallel_units_min: Option<u64>,
    /// Commands of less estimated work never go to a worker thread; see
    /// [`crate::limits::PARALLEL_COMMAND_UNITS_MIN`].
    pub parallel_command_units_min: u64,
    /// How long a removed shard stays after its last slot has left, so that continuous backup can catch up.
    pub retirement_delay_ticks: u64,
    /// The limit on the memory of all local replicas' data (`maxmemory`), in bytes; `None` for no limit.
    pub memory_bytes_max: Option<u64>,
    /// How far this node's wall clock may be from the median of all nodes' before it refuses to lead.
    pub clock_skew_ms_max: u64,
    pub log: crate::log::LogOptions,
    /// The log growth that triggers a snapshot. The default is [`crate::limits::SNAPSHOT_AFTER_LOG_BYTES`].
    pub snapshot_after_log_bytes: u64,
    /// The state size from which snapshots are staggered and incremental; see
    /// [`crate::limits::LARGE_STATE_BYTES`].
    pub large_state_bytes: u64,
    /// The pause between two checks of the node's files. The default is [`crate::limits::SCRUB_PAUSE_MS`].
    pub scrub_pause_ticks: u64,
    /// For tests: write an incremental snapshot (a patch) whenever possible, even if it saves nothing.
    pub always_patches: bool,
    /// Bytes of entries in one message to a follower; one entry larger than this travels alone.
    pub append_bytes_max: usize,
    /// Bytes of a snapshot in one message to a follower.
    pub chunk_bytes: usize,
    /// The bytes of entries cached for lagging followers. The default is [`crate::limits::LOG_CACHE_BYTES`].
    pub log_cache_bytes: u64,
    /// The byte limit for each kind of buffer, over all replicas: see [`crate::limits::BUFFER_DIVISOR`].
    pub buffer_bytes: u64,
    /// True if the cluster was created with `--shards auto`. The shard manager copies this into its state.
    pub adds_shards: bool,
    /// True if the cluster was created to balance by load. The shard manager copies this into its state.
    pub balances: bool,
    /// The eviction policies, unless CONFIG SET overrides them.
    pub policies: kvorum_front::policy::Policies,
    /// How stale a read without its own ReadIndex may be, unless CONFIG SET overrides that.
    pub staleness: kvorum_front::Staleness,
    /// The bytes of slot moves that all local groups may send per tick; `None` to adapt to client load.
    pub move_bytes_per_tick: Option<u64>,
    /// The guaranteed bytes per second of background work ([`crate::limits::BACKGROUND_BYTES_MIN`]), unless
    /// CONFIG SET overrides it.
    pub background_bytes_min: u64,
    /// The window for counting which slots are used together; see [`crate::limits::MEETING_TICKS`].
    pub meeting_ticks: u64,
    /// How many requests per counting window must use two slots together before the slots are moved onto one
    /// shard; see [`crate::limits::MEETINGS_MIN`].
    pub meetings_min: u32,
    /// The thresholds for splitting and joining key ranges, in databases that are sharded by key range.
    pub ranges: RangeLimits,
    /// The highest feature level that this node advertises: its binary's, or the floor in a test.
    pub level_max: u16,
    /// The lowest feature level at which the cluster serves: the floor, or the level of its founding.
    pub level_min: u32,
    /// The highest feature level of any data in the directory. A replica knows its own only once loaded.
    pub level_stored: u32,
    /// True if the node keeps all shards at their feature level, so that a downgrade stays possible.
    pub holds_upgrade: bool,
    /// True if the node builds search indexes. Without them, every search scans the keys.
    pub builds_indexes: bool,
    /// The measures taken because of earlier crashes, such as pausing a replica or skipping a command.
    pub precautions: Arc<Precautions>,
    /// The bug planted in this node, in a build for the simulator.
    pub planted: Planted,
}

impl Config {
    pub(crate) fn of_front(&self) -> kvorum_front::Config {
        let address = |member: &Member| kvorum_front::address(&member.host, member.port);
        let own = &self.members[&self.node];
        // Derive the front end's id for this start. It must be unguessable, yet reproducible in the
        // simulator.
        let life = [self.node.0, self.incarnation].map(u64::to_le_bytes);
        let drawn = kvorum_front::proof(&self.links.salt, life.as_flattened());
        kvorum_front::Config {
            seeds: self.members.values().map(address).collect(),
            own_address: Some(address(own)),
            password: self.password.clone(),
            links: self.links,
            tick_ms: self.tick_ms,
            deadline_ticks: self.deadline_ticks,
            port: own.port,
            http_port: own.http_port,
            run_id: node_name(self.cluster, self.node),
            incarnation: u64::from_le_bytes(std::array::from_fn(|at| drawn[at])),
            client_ids_above: self.node.0 * CLIENT_IDS_PER_NODE,
            buffer_bytes: usize::try_from(self.buffer_bytes).ok(),
            memory_bytes: self.buffer_bytes.checked_mul(BUFFER_DIVISOR),
            staleness: self.staleness,
            planted: self.planted,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    pub host: String,
    pub port: u16,
    /// The host name or address at which clients reach the node's replicas for reads.
    pub replica_host: String,
    /// The port for clients that read from replicas.
    pub replica_port: u16,
    pub peer_port: u16,
    pub http_port: u16,
}

impl From<&Addresses> for Member {
    fn from(addresses: &Addresses) -> Self {
        Self {
            host: addresses.client.host.clone(),
            port: addresses.client.port,
            replica_host: addresses.replica.host.clone(),
            replica_port: addresses.replica.port,
            peer_port: addresses.peer.port,
            http_port: addresses.http.port,
        }
    }
}

/// A group's initial configuration, from the creation of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupSpec {
    pub group: GroupId,
    pub slots: Arc<SlotSet>,
    pub replicas: BTreeMap<ReplicaId, NodeId>,
    /// The node that should host the primary when all are healthy, to spread primaries evenly; `None` for
    /// any.
    pub preferred: Option<NodeId>,
}

impl GroupSpec {
    #[must_use]
    pub fn replica_on(&self, node: NodeId) -> Option<ReplicaId> {
        self.replicas
            .iter()
            .find(|(_, on)| **on == node)
            .map(|(replica, _)| *replica)
    }
}

#[derive(Clone, Copy, Debug)]
pub struct RangeLimits {
    /// The size above which a key range is split; see [`RANGE_BYTES_MAX`].
    pub bytes_max: u64,
    /// The request rate from which a key range counts as busy; see [`RANGE_BUSY_PER_SECOND`].
    pub busy_per_second: u64,
    /// How long a small range must be quiet before it is joined; see [`RANGE_QUIET_SECONDS`].
    pub quiet_seconds: u32,
    /// The keys that one log entry moves during a split or join; see [`WALK_KEYS`].
    pub walk_keys: u64,
}

impl RangeLimits {
    /// Returns the sampling interval in requests, chosen so that a busy range fills its sample in a second.
    pub(crate) fn requests_per_sample(&self) -> u64 {
        self.busy_per_second.div_ceil(RANGE_SAMPLES as u64)
    }
}

impl Default for RangeLimits {
    fn default() -> Self {
        Self {
            bytes_max: RANGE_BYTES_MAX,
            busy_per_second: RANGE_BUSY_PER_SECOND,
            quiet_seconds: RANGE_QUIET_SECONDS,
            walk_keys: WALK_KEYS,
        }
    }
}

/// Returns a node's id in Redis Cluster's format: 40 hexadecimal digits.
pub(crate) fn node_name(cluster: ClusterId, node: NodeId) -> String {
    format!("{:016x}{:024x}", cluster.get(), node.get())
}

/// Returns the size limit of one encoded command. A log entry holds a batch of commands, and must have room
/// for one more command even when that batch is almost full.
pub(crate) fn command_bytes_max(config: &Config) -> usize {
    let room = config.log.entry_bytes_max as usize - ENTRY_OVERHEAD_BYTES;
    ENTRY_BYTES_MAX.min(room - batch_bytes(config))
}

/// Returns the size in bytes at which a batch accepts no further command.
pub(crate) fn batch_bytes(config: &Config) -> usize {
    let room = config.log.entry_bytes_max as usize - ENTRY_OVERHEAD_BYTES;
    ENTRY_BYTES_TARGET.min(room / 2)
}

pub(crate) fn preferred_node(config: &Config, id: GroupId) -> Option<NodeId> {
    let mut founded = config.groups.iter();
    match &config.known {
        Some(cluster) => cluster.shards().get(&id)?.preferred_node(),
        None => founded.find(|spec| spec.group == id)?.preferred,
    }
}

//! What a node is told at its start.
#![allow(missing_docs, reason = "some names say it all")]

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::{ClusterId, GroupId, NodeId, Planted, ReplicaId, SlotSet};
use kvorum_cluster::Addresses;
use kvorum_front::LinkKeys;
use kvorum_shard::precautions::Precautions;

use crate::limits::{
    BUFFER_DIVISOR, ENTRY_BYTES_MAX, ENTRY_BYTES_TARGET, ENTRY_OVERHEAD_BYTES,
    RANGE_BUSY_PER_SECOND, RANGE_BYTES_MAX, RANGE_QUIET_SECONDS, RANGE_SAMPLES, WALK_KEYS,
};

/// The highest level that this program can apply.
pub const LEVEL_MAX: u16 = kvorum_kv::LEVEL_MAX as u16;
pub use kvorum_kv::LEVEL_FIRST;

/// A client's id begins with its node's number, and stays exact as a double.
const CLIENT_IDS_PER_NODE: u64 = 100_000_000_000;

/// Everything that a node is told at its start. Times are in ticks.
#[derive(Clone, Debug)]
pub struct Config {
    pub node: NodeId,
    pub cluster: ClusterId,
    /// How often this node was started; part of its boot identity.
    pub incarnation: u64,
    /// The key of the cluster's hash, the same on every replica: with a public one anybody could
    /// make keys that all fall into one bucket.
    pub hash_key: [u8; 16],
    /// All nodes, this one included.
    pub members: BTreeMap<NodeId, Member>,
    /// The groups that this node was made a member of when the cluster was made.
    pub groups: Vec<GroupSpec>,
    /// Whether clients are told where replicas are, and one-Redis clients read at the local one.
    pub announces_replicas: bool,
    /// The cluster as it was made, for the nodes that hold a replica of the shard manager from the beginning.
    pub founding: Option<Arc<kvorum_cluster::Plan>>,
    /// The shard manager's state that this node knew in its last life. As good as told late.
    pub known: Option<Arc<kvorum_cluster::State>>,
    /// What it has kept about the disks of all nodes.
    pub evidence: crate::format::evidence::Evidence,
    /// Addresses that replace those of the shard manager's state, each until that state has them.
    pub moved: BTreeMap<NodeId, Addresses>,
    /// How long a node may be silent before its replicas are put elsewhere.
    pub node_dead_ticks: u64,
    /// The password of the default user; `None` for none.
    pub password: Option<String>,
    /// Who may open a link.
    pub links: LinkKeys,
    pub tick_ms: u64,
    pub heartbeat_ticks: u32,
    /// The shortest time without a primary after which a replica stands for election.
    pub election_ticks_min: u32,
    /// The longest such time.
    pub election_ticks_max: u32,
    /// How long a request may wait before it is refused or its outcome is called unknown.
    pub deadline_ticks: u64,
    /// Ticks between state checkpoints of a group that has changed.
    pub checkpoint_ticks: u64,
    /// Replaces [`crate::limits::TURN_UNITS`].
    pub turn_units: u64,
    /// Replaces [`crate::limits::PATIENCE_UNITS`]; with `u64::MAX` no step is handed over.
    pub patience_units: u64,
    /// Replaces [`crate::limits::ROUND_TRIP_BYTES`].
    pub round_trip_bytes: u64,
    /// Replaces [`crate::limits::PARALLEL_UNITS_MIN`]; with `None` only long steps are handed over.
    pub parallel_units_min: Option<u64>,
    /// Replaces [`crate::limits::PARALLEL_COMMAND_UNITS_MIN`].
    pub parallel_command_units_min: u64,
    /// How long a removed shard stays after its last move, so that a journal can read its last view.
    pub retirement_delay_ticks: u64,
    /// The memory limit of the keyspace in logical bytes; `None` for none.
    pub memory_bytes_max: Option<u64>,
    /// How far this node's wall clock may be from the median before it refuses to lead, in
    /// milliseconds.
    pub clock_skew_ms_max: u64,
    pub log: crate::log::LogOptions,
    /// Replaces [`crate::limits::SNAPSHOT_AFTER_LOG_BYTES`].
    pub snapshot_after_log_bytes: u64,
    /// Replaces [`crate::limits::LARGE_STATE_BYTES`].
    pub large_state_bytes: u64,
    /// For tests: a snapshot file is a patch wherever it can be, whether that pays or not.
    pub always_patches: bool,
    /// Bytes of entries in one message to a follower; one entry larger than this travels alone.
    pub append_bytes_max: usize,
    /// Bytes of a snapshot in one message to a follower.
    pub chunk_bytes: usize,
    /// Replaces [`crate::limits::LOG_CACHE_BYTES`].
    pub log_cache_bytes: u64,
    /// What each kind of buffer may take, for all replicas together: see [`crate::limits::BUFFER_DIVISOR`].
    pub buffer_bytes: u64,
    /// Whether the cluster was made with `--shards auto`. The shard manager's state takes that over.
    pub adds_shards: bool,
    /// Whether it was made to balance by load; likewise.
    pub balances: bool,
    /// Which keys are evicted, unless CONFIG SET says otherwise.
    pub policies: kvorum_front::policy::Policies,
    /// The bounds of local reads, until CONFIG SET gives others.
    pub staleness: kvorum_front::Staleness,
    /// How many bytes of moves are sent in a tick by all groups here; `None` for as many as clients leave.
    pub move_bytes_per_tick: Option<u64>,
    /// Replaces [`crate::limits::BACKGROUND_BYTES_MIN`], unless CONFIG SET says otherwise.
    pub background_bytes_min: u64,
    /// Replaces [`crate::limits::MEETING_TICKS`].
    pub meeting_ticks: u64,
    /// Replaces [`crate::limits::MEETINGS_MIN`].
    pub meetings_min: u32,
    /// When ranges are split and joined.
    pub ranges: RangeLimits,
    /// The highest level that this node says it can apply: that of the program, or lower to stand for an
    /// older one.
    pub level_max: u16,
    /// Whether the node keeps all groups from raising their levels, until the operator finishes the upgrade.
    pub holds_upgrade: bool,
    /// Without search indexes every search scans.
    pub builds_indexes: bool,
    /// The consequences of earlier crashes.
    pub precautions: Arc<Precautions>,
    /// The bug of this node, in a build for the simulator.
    pub planted: Planted,
}

impl Config {
    /// The settings of its front end.
    pub(crate) fn of_front(&self) -> kvorum_front::Config {
        let address = |member: &Member| kvorum_front::address(&member.host, member.port);
        let own = &self.members[&self.node];
        // The salt is secret, and the same at every start in the simulator.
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

/// A node as the others know it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// Where clients reach it: host name or address.
    pub host: String,
    /// The port for clients: the node as primary.
    pub port: u16,
    /// Where clients reach its replicas: host name or address.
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

/// A group at the making of its cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupSpec {
    pub group: GroupId,
    /// The slots that it serves from its beginning on.
    pub slots: Arc<SlotSet>,
    /// Its replicas and where they live.
    pub replicas: BTreeMap<ReplicaId, NodeId>,
    /// Where its primary should be when all are well, so that primaries are spread evenly; `None` if it
    /// does not matter.
    pub preferred: Option<NodeId>,
}

impl GroupSpec {
    /// The replica of this group on that node.
    #[must_use]
    pub fn replica_on(&self, node: NodeId) -> Option<ReplicaId> {
        self.replicas
            .iter()
            .find(|(_, on)| **on == node)
            .map(|(replica, _)| *replica)
    }
}

/// When ranges are split and joined.
#[derive(Clone, Copy, Debug)]
pub struct RangeLimits {
    /// See [`RANGE_BYTES_MAX`].
    pub bytes_max: u64,
    /// See [`RANGE_BUSY_PER_SECOND`].
    pub busy_per_second: u64,
    /// See [`RANGE_QUIET_SECONDS`].
    pub quiet_seconds: u32,
    /// See [`WALK_KEYS`].
    pub walk_keys: u64,
}

impl RangeLimits {
    /// A busy range gets all of its samples in a second.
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

/// A node's name as Redis writes it: 40 hexadecimal digits.
pub(crate) fn node_name(cluster: ClusterId, node: NodeId) -> String {
    format!("{:016x}{:024x}", cluster.get(), node.get())
}

/// The most bytes of one encoded command: it shares an entry with what was there before it.
pub(crate) fn command_bytes_max(config: &Config) -> usize {
    let room = config.log.entry_bytes_max as usize - ENTRY_OVERHEAD_BYTES;
    ENTRY_BYTES_MAX.min(room - batch_bytes(config))
}

/// A batch with so many bytes takes no further command.
pub(crate) fn batch_bytes(config: &Config) -> usize {
    let room = config.log.entry_bytes_max as usize - ENTRY_OVERHEAD_BYTES;
    ENTRY_BYTES_TARGET.min(room / 2)
}

/// Where the primary of a shard should be, as far as this node remembers.
pub(crate) fn preferred_node(config: &Config, id: GroupId) -> Option<NodeId> {
    let mut founded = config.groups.iter();
    match &config.known {
        Some(cluster) => cluster.shards().get(&id)?.preferred_node(),
        None => founded.find(|spec| spec.group == id)?.preferred,
    }
}

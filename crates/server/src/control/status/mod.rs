//! A node's report on itself: the JSON of `/api/v1/status`.

pub mod catch_up;
pub mod load;
pub mod ranges;
pub mod routing;
pub mod statistics;
pub(super) mod vitals;

use std::collections::BTreeMap;

use kvorum_base::NodeId;
use kvorum_node::status::{Counters, Status};
use serde::{Deserialize, Serialize};

use super::cluster::ClusterLayout;
use super::health::SILENT_MS;
use crate::config::Advertised;
use crate::control::backups::Backups;
use crate::control::journal::Journal;
use crate::control::membership::replace::{Replaced, Waiting};
use crate::control::standby::Standby;
use crate::sockets::TICK;
use load::LoadStatus;
use ranges::RangeInfo;
use routing::Routing;
use statistics::{Spread, Statistics};

pub use kvorum_node::status::{FollowerStatus, GroupStatus, MoveStatus, PeerStatus};

/// The reason that a node without replicas gives for not being ready. It does not count as a fault.
const HOLDS_NO_DATA: &str = "this node holds no data: it is drained or has just joined";

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeStatus {
    pub node: u64,
    /// The number of times that the node has started.
    pub incarnation: u64,
    pub uptime_ms: u64,
    /// Why the node is out of service, if it is. Shards can still be recovered from any replicas that it has.
    pub lost: Option<String>,
    /// Why a node that is out of service has not replaced itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<Waiting>,
    /// The node whose place this one has taken in the last day.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaced: Option<Replaced>,
    /// True if the node is out of service for outdated data. Not in the JSON.
    #[serde(skip)]
    pub is_suspended: bool,
    /// The peers that have yet to show a log as long as they once reported. Not in the JSON.
    #[serde(skip)]
    pub unproven: Vec<NodeId>,
    /// True if the node is shutting down, and transfers its primaries.
    pub stopping: bool,
    /// Whether writes that add data are refused for lack of disk space.
    pub disk_full: bool,
    /// This node's share of the free space on the file system of the data directory.
    pub disk_free_bytes: u64,
    /// The size of the data directory's file system; 0 if it is not known.
    pub disk_total_bytes: u64,
    /// The bytes that files take on that file system, without blocks reserved for root; 0 if not known.
    pub disk_used_bytes: u64,
    /// How many nodes share that file system (`--nodes-here`); 0 if it is not known.
    pub nodes_here: u32,
    /// The free space below which the node refuses writes that add data. Reads and deletions keep working.
    pub disk_reserve_bytes: u64,
    /// Why slot moves wait, if no node has room for the data. Only the shard manager's primary sets it.
    pub waits_for_room: Option<String>,
    /// At the shard manager's primary: why the balancer is not moving any load now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verdict: Option<String>,
    /// How busy the node is, once it has measured that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load: Option<LoadStatus>,
    /// For how long this node has seen no progress in slot moves, although some slots should move.
    pub moves_stalled_ms: u64,
    /// True if the process is so close to the system's memory limit that it refuses more data.
    pub memory_exhausted: bool,
    /// The approximate bytes of data that the eviction policies may evict.
    pub evictable_bytes: u64,
    /// Whether the node has answered a request with an OOM error in the last few seconds.
    pub refuses_for_memory: bool,
    /// When the node's TLS certificate expires, in Unix seconds.
    pub certificate_expiry_s: Option<u64>,
    /// For how long the oldest unfinished sync of the log has been outstanding, in milliseconds.
    pub sync_outstanding_ms: u64,
    /// The duration of the node's last fsync of its log, if several in a row were slow.
    pub slow_sync_ms: Option<u64>,
    /// How far the node's wall clock is from the other nodes' clocks, if that exceeds the limit.
    pub clock_skew_ms: Option<u64>,
    /// The nodes that receive this node's messages, but cannot connect to its client port.
    pub unreachable_from: Vec<u64>,
    /// The source location of the first panic that the process has survived.
    pub contained_panic: Option<String>,
    /// A file of the data directory that was deleted, replaced or truncated while the node runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_file: Option<String>,
    /// The last damage that this process has found in its files, and could repair or start without.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_damage: Option<String>,
    /// True while a damaged file is left, so that the node might not survive a restart.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub repairing: bool,
    pub connections: u64,
    /// The routers that are connected to this node: each one's HTTP address, and its number of connections.
    pub routers: Vec<(String, u64)>,
    /// The number of client connections that other nodes have opened to forward requests.
    pub node_links: u64,
    pub commands_per_second: u64,
    #[serde(flatten)]
    pub statistics: Statistics,
    /// The state of request forwarding at the port that serves the whole cluster as a single Redis.
    pub routing: Routing,
    /// The sizes of the write batches that this node has proposed.
    pub batches: BatchSizes,
    pub queues: Queues,
    pub process: ProcessUsage,
    /// The memory limit for keys and values; 0 for no limit.
    pub memory_max_bytes: u64,
    /// When this process last stored a snapshot, in Unix milliseconds; 0 for never.
    pub last_snapshot_ms: u64,
    /// Backups, if there is a schedule or one was tried.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backups: Option<Backups>,
    /// The status of the journal (the change log for point-in-time recovery), if this node writes one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub journal: Option<Journal>,
    /// Present if the cluster is a standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<Standby>,
    /// Set while the cluster refuses its clients, as during a switchover to a standby cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closed: Option<String>,
    /// The highest level (feature version) that the node's binary can apply.
    #[serde(default)]
    pub level_max: u32,
    /// True if the node keeps the cluster's feature level from rising, so that an upgrade can be rolled back.
    #[serde(default)]
    pub holds_upgrade: bool,
    /// The other nodes, as this node sees them.
    pub peers: Vec<PeerStatus>,
    /// The slot moves out of shards that this node leads.
    pub moves: Vec<MoveStatus>,
    /// The replica of the shard manager, if one is here.
    pub manager: Option<GroupStatus>,
    /// The shards that have a replica here.
    pub groups: Vec<GroupStatus>,
    /// The key ranges of all databases that are sharded by range, in order, as far as this node knows them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ranges: Vec<RangeInfo>,
    /// Monotonic counters, by name.
    pub counters: BTreeMap<String, u64>,
}

/// Returns the most recent contact that any of `processes` had with `node`.
///
/// A process that started after the node fell silent knows only a part of the silence. So it counts only if
/// no process has had contact, and then the longest silence is the best estimate.
pub fn last_contact<'a>(
    node: u64,
    processes: impl Iterator<Item = &'a ProcessStatus>,
) -> Option<&'a PeerStatus> {
    let statuses = processes.filter_map(|process| process.status.as_ref());
    let (heard, unheard): (Vec<_>, Vec<_>) = statuses
        .flat_map(|status| &status.peers)
        .filter(|peer| peer.node == node)
        .partition(|peer| peer.level_max.is_some());
    let latest = heard.into_iter().min_by_key(|peer| peer.silent_ms);
    latest.or_else(|| unheard.into_iter().max_by_key(|peer| peer.silent_ms))
}

/// The size distribution of write batches; each batch is one log entry.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct BatchSizes {
    pub commands: Spread,
    pub bytes: Spread,
}

/// The lengths of a node's queues.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Queues {
    /// Requests that wait for a primary, or for a slot that is being moved.
    pub held_requests: u64,
    /// Requests that wait for keys (BLPOP and the like), including those of routers' clients.
    pub blocked_requests: u64,
    /// The number of reads that wait for their ReadIndex round, or for log entries to be applied.
    pub waiting_reads: u64,
    /// Bytes of writes that a majority does not have yet.
    pub uncommitted_bytes: u64,
    /// Bytes that wait for the next batch of the log.
    pub unsynced_bytes: u64,
    /// Bytes of the log's files in use.
    pub log_bytes: u64,
}

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessUsage {
    pub memory_bytes: u64,
    pub cpu_user_us: u64,
    pub cpu_system_us: u64,
    /// The process's CPU usage over the last few seconds; 100 is one full core.
    pub cpu_percent: u64,
    /// The number of cores that the process may use; 0 if that is not known.
    pub cores: u64,
}

impl From<&Status> for NodeStatus {
    fn from(status: &Status) -> Self {
        let tick_ms = TICK.as_millis() as u64;
        Self {
            node: status.node.get(),
            incarnation: status.incarnation,
            uptime_ms: status.uptime_ms,
            lost: status.lost.clone(),
            is_suspended: status.is_suspended,
            unproven: status.unproven.clone(),
            stopping: status.stopping,
            disk_full: status.disk_full,
            disk_free_bytes: status.disk_free_bytes.unwrap_or(0),
            disk_reserve_bytes: status.disk_reserve_bytes,
            waits_for_room: status.waits_for_room.clone(),
            verdict: status.verdict.map(|verdict| verdict.to_string()),
            load: status.load.as_ref().map(LoadStatus::from),
            memory_exhausted: status.is_memory_exhausted,
            evictable_bytes: status.evictable_bytes,
            sync_outstanding_ms: status.sync_outstanding_ticks * tick_ms,
            slow_sync_ms: status.symptoms.slow_sync_ms,
            clock_skew_ms: status.symptoms.clock_skew_ms,
            unreachable_from: status
                .symptoms
                .unreachable_from
                .iter()
                .map(|node| node.get())
                .collect(),
            last_damage: status.last_damage.clone(),
            repairing: status.is_repairing,
            contained_panic: crate::process::FIRST_CONTAINED_PANIC.get().cloned(),
            connections: status.front.clients,
            routers: status.front.routers.clone(),
            node_links: status.front.node_links,
            commands_per_second: status.front.commands_per_second,
            statistics: Statistics::from(&status.front),
            routing: Routing::from(&status.front),
            batches: BatchSizes {
                commands: Spread::from(&status.batches.commands),
                bytes: Spread::from(&status.batches.bytes),
            },
            queues: queues(status),
            process: ProcessUsage {
                memory_bytes: status.front.process.memory_bytes,
                cpu_user_us: status.front.process.cpu_user_us,
                cpu_system_us: status.front.process.cpu_system_us,
                ..ProcessUsage::default()
            },
            memory_max_bytes: status.memory_bytes_max.unwrap_or(0),
            last_snapshot_ms: status.last_snapshot_ms,
            level_max: status.level_max.into(),
            holds_upgrade: status.holds_upgrade,
            peers: status.peers.clone(),
            moves: status.moves.clone(),
            manager: status.manager.clone(),
            groups: status.groups.clone(),
            ranges: status.ranges.iter().map(RangeInfo::from).collect(),
            counters: counters(&status.counters),
            // `Vitals::add_to` fills in the other fields.
            ..Self::default()
        }
    }
}

fn queues(status: &Status) -> Queues {
    let groups = || status.manager.iter().chain(&status.groups);
    let uncommitted = groups().map(|group| group.unproposed_bytes + group.uncommitted_bytes);
    Queues {
        held_requests: status.front.held,
        blocked_requests: status.front.waiters,
        waiting_reads: groups().map(|group| group.waiting_reads).sum(),
        uncommitted_bytes: uncommitted.sum(),
        unsynced_bytes: status.unsynced_bytes,
        log_bytes: status.log_bytes,
    }
}

fn counters(counters: &Counters) -> BTreeMap<String, u64> {
    [
        ("connections", counters.connections_opened),
        ("commands", counters.commands),
        ("reads", counters.reads),
        ("writes", counters.writes),
        ("errors", counters.errors),
        ("redirects", counters.redirects),
        ("unknown", counters.unknown),
        ("expired_keys", counters.expired_keys),
        ("evicted_keys", counters.evicted_keys),
        ("entries_applied", counters.entries_applied),
        ("commands_applied", counters.commands_applied),
        ("replicated", counters.replicated),
        ("log_batches", counters.log_batches),
        ("log_bytes", counters.log_bytes),
        ("heartbeats_sent", counters.heartbeats_sent),
        ("heartbeats_received", counters.heartbeats_received),
        ("elections", counters.elections),
        ("elected", counters.elected),
        ("frames_malformed", counters.frames_malformed),
        ("snapshots_stored", counters.snapshots_stored),
        ("snapshots_installed", counters.snapshots_installed),
        ("move_bytes", counters.move_bytes),
        ("loans", counters.loans),
        ("loan_bytes", counters.loan_bytes),
        ("long_steps", counters.long_steps),
        ("parallel_steps", counters.parallel_steps),
        ("taken_back", counters.taken_back),
        ("epochs", counters.epochs),
        ("epoch_refusals", counters.epoch_refusals),
        ("write_pause_us", counters.write_pause_us),
        ("moves_broken", counters.moves_broken),
        ("truncations", counters.truncations),
        ("divergences", counters.divergences),
        ("damaged_files", counters.damaged_files),
        ("published", counters.published),
        ("deaf", counters.deaf),
    ]
    .into_iter()
    .map(|(name, value)| (name.to_owned(), value))
    .collect()
}

impl NodeStatus {
    /// Returns the replicas here: of the shard manager, and of shards.
    pub fn replicas(&self) -> impl Iterator<Item = &GroupStatus> {
        self.manager.iter().chain(&self.groups)
    }

    /// Returns the bytes that count against `memory_max_bytes`.
    #[must_use]
    pub fn data_bytes(&self) -> u64 {
        self.replicas().map(|group| group.memory_bytes).sum()
    }

    /// Returns the approximate size of snapshots of all replicas.
    #[must_use]
    pub fn logical_bytes(&self) -> u64 {
        self.replicas().map(|group| group.logical_bytes).sum()
    }

    /// Returns the shards that are not paused by a crashing command. Only these count for readiness.
    /// Otherwise one paused shard would make all its nodes unready, which would cut off their other shards
    /// and stop the rollout of a fix.
    fn unpaused(&self) -> impl Iterator<Item = &GroupStatus> {
        self.groups.iter().filter(|group| group.paused_at.is_none())
    }

    /// Checks that the node serves clients, and has loaded all its replicas.
    pub fn ready(&self) -> Result<(), String> {
        self.serves()?;
        match self.unpaused().find(|group| group.loading) {
            Some(group) => Err(format!("shard {} is still loading", group.group)),
            None => Ok(()),
        }
    }

    /// Like [`Self::ready`], but tolerates shards that lack a primary because other nodes are down. This node
    /// must not be the one that is cut off, so it must know some group's primary, or hear from most nodes.
    pub fn partly_ready(&self) -> Result<(), String> {
        let heard = self
            .peers
            .iter()
            .filter(|peer| peer.level_max.is_some() && peer.silent_ms < 3 * SILENT_MS);
        let is_in_touch = self.replicas().any(|group| group.primary.is_some())
            || 2 * (heard.count() + 1) > self.peers.len() + 1 && self.uptime_ms > 5 * SILENT_MS;
        let works =
            self.lost.is_none() && !self.stopping && !self.disk_full && !self.groups.is_empty();
        match works && is_in_touch && !self.unpaused().any(|group| group.loading) {
            true => Ok(()),
            false => self.ready(),
        }
    }

    /// Checks that clients get answers here: directly, or as a redirect to a primary.
    pub fn serves(&self) -> Result<(), String> {
        if let Some(reason) = &self.lost {
            return Err(format!("out of service: {reason}"));
        }
        if self.stopping {
            return Err("stopping".to_owned());
        }
        if self.groups.is_empty() {
            return Err(HOLDS_NO_DATA.to_owned());
        }
        let is_unled = |group: &&GroupStatus| {
            group
                .primary
                .is_none_or(|primary| group.loading && primary == self.node)
        };
        match self.unpaused().find(is_unled) {
            // Report the full disk as the reason why a shard has no primary. A node that is starting cannot
            // vote until it has written its recovered state to the disk again.
            Some(_) if self.disk_full => Err("the disk is full".to_owned()),
            Some(group) => Err(format!("shard {} has no primary", group.group)),
            None => Ok(()),
        }
    }
}

/// The status of one process, as served at `/api/v1/status`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ProcessStatus {
    /// `uninitialised`, `prepared`, `starting` or `started`.
    pub state: String,
    pub version: String,
    pub pid: u32,
    pub cluster: Option<String>,
    /// All nodes of the cluster.
    pub members: Vec<Member>,
    pub addresses: Advertised,
    /// The address of the node's port that serves the whole cluster as a single Redis, if it has one.
    #[serde(default)]
    pub redis: Option<String>,
    /// Whether the node serves clients, and has loaded all its replicas.
    pub ready: bool,
    pub reason: Option<String>,
    /// True if the node has learned that it was removed from the cluster.
    #[serde(default)]
    pub removed: bool,
    /// Under `kvorum up`: the shell command that starts each of its processes again, by HTTP address.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub start_commands: BTreeMap<String, String>,
    /// The event loop's last published status.
    pub status: Option<NodeStatus>,
}

impl ProcessStatus {
    /// Returns the highest feature level of the process's release, also while it starts: 0.N.x has level N.
    #[must_use]
    pub fn level_max(&self) -> u32 {
        let minor = self.version.split('.').nth(1);
        minor.and_then(|minor| minor.parse().ok()).unwrap_or(0)
    }

    /// Returns this process's node id. A starting process does not report one, so this then returns the
    /// highest id among the members that have the process's addresses.
    #[must_use]
    pub fn node(&self) -> Option<u64> {
        let members = self.members.iter();
        let here = members.filter(|member| member.addresses.all() == self.addresses.all());
        let running = self.status.as_ref().map(|status| status.node);
        running.or_else(|| here.map(|member| member.node).max())
    }

    /// Returns true if the process is a working member without a replica of any shard.
    #[must_use]
    pub fn holds_no_data(&self) -> bool {
        let reason = self.status.as_ref().and_then(|status| status.ready().err());
        !self.removed && reason.as_deref() == Some(HOLDS_NO_DATA)
    }

    /// Returns true if the process is not ready only because it is a spare, or because replicas are being
    /// created on it. Neither is a fault, since no client needs those replicas yet.
    #[must_use]
    pub fn only_lacks_data(&self, layout: &ClusterLayout) -> bool {
        let Some(status) = self.status.as_ref().filter(|_| !self.ready) else {
            return false;
        };
        if self.holds_no_data() {
            let is_spare = layout
                .node(status.node)
                .is_some_and(|known| known.replicas == 0);
            return is_spare || !layout.orders.is_empty();
        }
        let is_needed = |group: &GroupStatus| {
            let is_being_added = group.last == 0 && !layout.orders.is_empty();
            group.loading || layout.has_slots(group.group) && !is_being_added
        };
        let mut rest = status.clone();
        rest.groups.retain(is_needed);
        status.ready().err() == self.reason
            && rest
                .ready()
                .err()
                .is_none_or(|reason| reason == HOLDS_NO_DATA)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Member {
    pub node: u64,
    pub addresses: Advertised,
}

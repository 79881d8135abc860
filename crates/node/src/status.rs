//! A node's status as plain data, for INFO, the HTTP interface and the simulator.
//!
//! The structs that derive `Serialize` are part of the JSON of `/api/v1/status`, so their field names are
//! released.

use kvorum_base::NodeId;
use serde::{Deserialize, Serialize};

pub use kvorum_front::RangeNote;
pub use kvorum_front::status::{Class, CommandStatus, Powers};

/// The status of a node at one moment.
#[derive(Clone, Default, Debug)]
pub struct Status {
    pub node: NodeId,
    /// The node's id in Redis Cluster's format: 40 hexadecimal digits.
    pub name: String,
    /// The number of times the node has started.
    pub incarnation: u64,
    pub port: u16,
    /// Milliseconds since the node's start, counted in ticks.
    pub uptime_ms: u64,
    /// The reason, if the node has lost acknowledged data and is permanently out of service.
    pub lost: Option<String>,
    /// True if the node is transferring its leaderships in order to shut down.
    pub stopping: bool,
    /// Whether writes are refused because the log has no room.
    pub disk_full: bool,
    /// The free disk space, once known.
    pub disk_free_bytes: Option<u64>,
    /// The free disk space below which the node accepts no more data.
    pub disk_reserve_bytes: u64,
    /// True if the node accepts no more data because the process is near the system's memory limit.
    pub is_memory_exhausted: bool,
    /// An estimate of the bytes that the eviction policies may evict.
    pub evictable_bytes: u64,
    /// At the shard manager's primary: the lack of space that keeps slots from moving, if any.
    pub waits_for_room: Option<String>,
    /// At the shard manager's primary: the reason why the balancer takes no step for load.
    pub verdict: Option<kvorum_cluster::Verdict>,
    pub symptoms: Symptoms,
    /// Ticks for which the oldest sync has been outstanding.
    pub sync_outstanding_ticks: u64,
    /// The memory limit in logical bytes.
    pub memory_bytes_max: Option<u64>,
    /// When the last snapshot was stored, in Unix milliseconds; 0 for never.
    pub last_snapshot_ms: u64,
    pub snapshot_failed: bool,
    /// The total size of the log segments that hold data.
    pub log_bytes: u64,
    /// Bytes of records that wait for the next batch of the log.
    pub unsynced_bytes: u64,
    /// Histograms of the batches that this node has proposed.
    pub batches: Batches,
    pub counters: Counters,
    /// The highest level that this node can apply.
    pub level_max: u16,
    /// True if the node holds an upgrade, which keeps all groups from raising their levels.
    pub holds_upgrade: bool,
    /// The node's CPU load, by shard and slot; `None` where the system reports no CPU time.
    pub load: Option<kvorum_cluster::NodeLoad>,
    /// The last known status of the other nodes.
    pub peers: Vec<PeerStatus>,
    /// Moves from groups that this node leads.
    pub moves: Vec<MoveStatus>,
    /// The replica of the shard manager, if one is here.
    pub manager: Option<GroupStatus>,
    /// The shards that have a replica here.
    pub groups: Vec<GroupStatus>,
    /// The key ranges of ordered databases in all shards, as last reported to this node.
    pub ranges: Vec<RangeNote>,
    pub front: kvorum_front::Status,
}

/// The faults of a node that still answers.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Symptoms {
    /// The distance of the node's wall clock from those of the others, if it is too large.
    pub clock_skew_ms: Option<u64>,
    /// The nodes that receive this node's frames, but cannot connect to its client port.
    pub unreachable_from: Vec<NodeId>,
    /// The duration of the last fsync, if several in a row were slow.
    pub slow_sync_ms: Option<u64>,
}

/// The last known status of another node.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerStatus {
    pub node: u64,
    /// Milliseconds since the peer's last message or, without one, since this node learned of the peer.
    pub silent_ms: u64,
    /// The highest level that the peer can apply; `None` if it has sent no frame.
    pub level_max: Option<u32>,
    /// The highest start count that the peer has reported.
    #[serde(default)]
    pub incarnation: u64,
}

#[derive(Clone, Default, Debug)]
pub struct Batches {
    /// The histogram of commands per batch.
    pub commands: Powers,
    /// The histogram of bytes per batch.
    pub bytes: Powers,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Counters {
    pub connections_opened: u64,
    /// Requests received from clients.
    pub commands: u64,
    /// Requests that read the keyspace.
    pub reads: u64,
    /// Requests that write to the keyspace.
    pub writes: u64,
    pub errors: u64,
    pub redirects: u64,
    /// Writes whose outcome was reported as unknown.
    pub unknown: u64,
    /// Bytes read from clients.
    pub input_bytes: u64,
    /// Keys removed because they expired.
    pub expired_keys: u64,
    /// Expired keys removed by primaries on this node, which counts each key once in the cluster.
    pub expired_as_primary: u64,
    /// Keys removed for lack of memory.
    pub evicted_keys: u64,
    /// Keys evicted in groups that this node led.
    pub evicted_as_primary: u64,
    pub entries_applied: u64,
    pub commands_applied: u64,
    /// Commands applied by followers on this node: copies of writes that other nodes acknowledge.
    pub replicated: u64,
    pub log_batches: u64,
    pub log_bytes: u64,
    /// Terms that began while this node ran, over all groups.
    pub elections: u64,
    /// Times that this node became a primary.
    pub elected: u64,
    pub turns: u64,
    /// Heartbeats sent to followers; most carry a ReadIndex round.
    pub heartbeats_sent: u64,
    pub heartbeats_received: u64,
    pub frames_sent: u64,
    pub frames_received: u64,
    /// Frames of peers that could not be read.
    pub frames_malformed: u64,
    pub snapshots_stored: u64,
    /// Snapshots installed from a leader.
    pub snapshots_installed: u64,
    /// Snapshot chunks received from leaders, not counting the first of each snapshot.
    pub snapshot_chunks: u64,
    /// Snapshots that a leader sent and that could not be read.
    pub snapshots_unreadable: u64,
    /// Entries read from the disk for followers.
    pub entries_read: u64,
    /// States dropped from memory to make room for a snapshot from the primary.
    pub states_unloaded: u64,
    /// Uncommitted entries dropped because a newer leader had others.
    pub truncations: u64,
    /// Checkpoints at which a replica disagreed.
    pub divergences: u64,
    /// Bytes sent for slot moves.
    pub move_bytes: u64,
    /// Streams of slot moves that arrived but did not match the source's data.
    pub moves_broken: u64,
    /// Streams of slot moves that were restarted under a higher attempt number.
    pub streams_anew: u64,
    /// Steps of moves that were applied.
    pub move_steps: u64,
    /// Commands that were refused when they were applied, since their slot was not served any more.
    pub refused_at_apply: u64,
    /// Loans that primaries here gave to other shards.
    pub loans: u64,
    /// Bytes of lent keys that primaries here sent, out and back.
    pub loan_bytes: u64,
    /// Commands rolled back at primaries here, because they met a lock or lacked another shard's key.
    pub taken_back: u64,
    /// Epochs (joint steps of many clients' bursts) that this node has proposed as their home shard.
    pub epochs: u64,
    /// Bursts that this node has refused to include in an epoch.
    pub epoch_refusals: u64,
    /// The number of times a shard's state moved to another thread for a long command.
    pub long_steps: u64,
    /// The number of times a shard's state moved to another thread to use a further core.
    pub parallel_steps: u64,
    /// Rewrites of an idle group's live entries at the head of the log, to free old segments.
    pub carries: u64,
    /// Replicas created on this node by the shard manager's order.
    pub replicas_made: u64,
    /// Replicas deleted on this node by the shard manager's order.
    pub replicas_deleted: u64,
    /// Orders of the shard manager whose refusal was applied from a log.
    pub orders_refused: u64,
    /// Messages that clients of this node have published.
    pub published: u64,
    /// Subscribers that were disconnected because they did not read.
    pub deaf: u64,
    /// Requests of this node's one-Redis clients: all writes, and the reads that replicas here served.
    pub one_redis_requests: u64,
}

impl Counters {
    pub(crate) fn count_request(&mut self, is_write: bool) {
        self.writes += u64::from(is_write);
        self.reads += u64::from(!is_write);
    }
}

/// The progress of a slot move, as the source's primary sees it.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct MoveStatus {
    pub id: u64,
    /// The group that has the slots.
    pub from: u64,
    /// The group that gets the slots.
    pub to: u64,
    pub slots: u32,
    /// The number of the current stream of the slots' data; each new primary begins one.
    pub attempt: u32,
    /// `sending` or `sealed`.
    pub phase: String,
    /// Bytes sent in this stream.
    pub sent_bytes: u64,
    /// Logical bytes of the slots as they are now.
    pub bytes: u64,
    /// For how long the stream has been running, in milliseconds.
    pub since_ms: u64,
}

impl MoveStatus {
    /// Returns the mean bytes per second since the stream began.
    #[must_use]
    pub fn rate(&self) -> u64 {
        self.sent_bytes * 1000 / self.since_ms.max(1)
    }

    /// Seconds until all data is sent once at the mean rate; `None` while that rate is 0.
    #[must_use]
    pub fn left_s(&self) -> Option<u64> {
        let left = self.bytes.saturating_sub(self.sent_bytes);
        left.checked_div(self.rate())
    }
}

/// The status of one replica.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupStatus {
    pub group: u64,
    pub replica: u64,
    /// The Raft role: leader, follower, candidate, learner, or waiting for a snapshot.
    pub role: String,
    /// True if the replica acts as the primary. Not in the JSON, so always false in a parsed status.
    #[serde(skip)]
    pub leading: bool,
    /// Whether the node still loads this replica's state from its disk.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub loading: bool,
    /// The index of the entry before which apply is paused, if it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused_at: Option<u64>,
    /// The node of the leader, as far as known.
    pub primary: Option<u64>,
    /// The slots that the group serves, as the first and last slot of each range.
    pub slots: Vec<(u16, u16)>,
    /// The group's level: the version of the rules by which it applies entries.
    #[serde(default = "level_first")]
    pub level: u32,
    pub term: u64,
    pub commit: u64,
    pub applied: u64,
    /// The last index of the log.
    pub last: u64,
    /// The term of the last entry of the log.
    pub last_term: u64,
    /// The nodes of the group's voters, according to this replica's log.
    pub voters: Vec<u64>,
    /// Whether the group was ever recovered from one replica after losing its majority.
    pub recovered: bool,
    /// The number of keys, including expired keys that are not removed yet.
    pub keys: u64,
    /// Keys with a time to live.
    pub expiring_keys: u64,
    /// Bytes of keys and values.
    pub logical_bytes: u64,
    /// The bytes that count against the memory limit. Nodes before 0.4.0 count `logical_bytes`.
    pub memory_bytes: Option<u64>,
    /// Sessions that have a record here.
    pub sessions: u64,
    /// Reads that wait for their ReadIndex round, or for entries to be applied.
    pub waiting_reads: u64,
    /// Requests that wait for the keys of other shards, or for lent ones.
    pub waiting_requests: u64,
    /// For each borrowing shard, the number of open loans of this shard's keys.
    pub lent: Vec<(u64, u64)>,
    /// The borrowing shards in `lent` that have no reachable primary, so the lent keys stay locked.
    pub stuck_at: Vec<u64>,
    /// For each lending shard, the number of loans from it whose return it has not yet confirmed.
    pub borrowed: Vec<(u64, u64)>,
    /// Bytes of writes that are not in the log yet.
    pub unproposed_bytes: u64,
    /// At a leader, the bytes of uncommitted entries.
    pub uncommitted_bytes: u64,
    /// Bytes of log that were written since the last snapshot: what a restart reads.
    pub log_bytes: u64,
    pub snapshot_running: bool,
    /// The hash of the whole state, in hexadecimal digits.
    pub state_hash: String,
    /// The last entry that the newest durable snapshot covers.
    pub snapshot_index: u64,
    /// At a leader, the progress of each follower.
    pub followers: Vec<FollowerStatus>,
}

impl GroupStatus {
    /// Returns the bytes that count against the node's memory limit.
    #[must_use]
    pub fn counted_bytes(&self) -> u64 {
        self.memory_bytes.unwrap_or(self.logical_bytes)
    }

    /// Returns the progress of this primary's follower on `node`.
    #[must_use]
    pub fn follower(&self, node: u64) -> Option<&FollowerStatus> {
        self.followers.iter().find(|follower| follower.node == node)
    }
}

/// What a leader knows of a follower.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct FollowerStatus {
    pub replica: u64,
    pub node: u64,
    /// The last entry known to be on the follower's disk: Raft's match index.
    pub matched: u64,
    /// Milliseconds since the primary last received a message from this follower.
    pub silent_ms: u64,
    /// Set while the follower lacks its state, or entries that were committed over a second ago.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<CatchUpStatus>,
}

/// The progress of a follower that is behind, as its leader sees it.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct CatchUpStatus {
    /// Whether the follower needs a copy of the whole shard, and not only entries.
    pub needs_snapshot: bool,
    /// For how long the follower has been behind, in milliseconds.
    pub behind_ms: u64,
    /// Bytes of snapshot and log that the follower has received in that time.
    pub done_bytes: u64,
    /// An estimate of the bytes that the follower still lacks.
    pub left_bytes: u64,
    /// The rate at which the follower has received bytes in the last seconds.
    pub bytes_per_second: u64,
    /// An estimate of the time until it has caught up; `None` while it does not gain on the writers.
    pub left_ms: Option<u64>,
    /// Whether the shard's writers are slowed so that this follower gains on them.
    pub slows_writers: bool,
}

/// The level of a replica whose binary is too old to report one.
fn level_first() -> u32 {
    kvorum_kv::LEVEL_FIRST
}

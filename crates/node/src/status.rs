//! A node's status as plain data, for INFO, the HTTP interface and the simulator.
//!
//! The structs that derive `Serialize` are part of the JSON of `/api/v1/status`, so their field names are
//! released.

use kvorum_base::NodeId;
use serde::{Deserialize, Serialize};

pub use kvorum_front::RangeNote;
pub use kvorum_front::status::{Class, CommandStatus, Powers};

#[derive(Clone, Default, Debug)]
pub struct Status {
    pub node: NodeId,
    /// The node's id in Redis Cluster's format: 40 hexadecimal digits.
    pub name: String,
    /// The number of times the node has started.
    pub incarnation: u64,
    pub port: u16,
    /// Milliseconds since the node's start, computed from the number of timer ticks.
    pub uptime_ms: u64,
    /// The reason, if the node has lost acknowledged data and is permanently out of service.
    pub lost: Option<String>,
    /// True if any replica is suspended for outdated data, or if a damaged node must wait as such a one.
    pub is_suspended: bool,
    /// The peers that have yet to show this process a log as long as they once reported.
    pub unproven: Vec<NodeId>,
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
    /// At the shard manager's primary: a description of the space shortage that blocks slot moves, if any.
    pub waits_for_room: Option<String>,
    /// At the shard manager's primary: the reason why the load balancer is not moving any load.
    pub verdict: Option<kvorum_manager::Verdict>,
    pub symptoms: Symptoms,
    /// The last damage that this process has found in its files, and could repair or start without.
    pub last_damage: Option<String>,
    /// True while a damaged file is left, so that the node might not survive a restart.
    pub is_repairing: bool,
    /// Ticks for which the oldest sync has been outstanding.
    pub sync_outstanding_ticks: u64,
    /// The node's memory limit (`maxmemory`) in bytes.
    pub memory_bytes_max: Option<u64>,
    /// When the last snapshot was stored, in Unix milliseconds; 0 for never.
    pub last_snapshot_ms: u64,
    pub snapshot_failed: bool,
    /// The total size of the log segments that hold data.
    pub log_bytes: u64,
    /// The bytes of log records that wait for the next write and fsync.
    pub unsynced_bytes: u64,
    pub batches: Batches,
    pub counters: Counters,
    /// The highest feature level that this node can apply.
    pub level_max: u16,
    /// True if the node keeps all shards at their feature level, so that a downgrade stays possible.
    pub holds_upgrade: bool,
    /// The node's CPU load, by shard and slot; `None` where the system reports no CPU time.
    pub load: Option<kvorum_manager::NodeLoad>,
    pub peers: Vec<PeerStatus>,
    /// The slot moves out of groups that this node leads.
    pub moves: Vec<MoveStatus>,
    /// The replica of the shard manager, if one is here.
    pub manager: Option<GroupStatus>,
    /// The shards that have a replica here.
    pub groups: Vec<GroupStatus>,
    /// The key ranges of range-sharded databases in all shards, as last reported to this node.
    pub ranges: Vec<RangeNote>,
    pub front: kvorum_front::Status,
}

/// The faults of a node that is up but unhealthy: clock skew, an unreachable client port or slow fsyncs.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Symptoms {
    /// The distance of the node's wall clock from those of the others, if it is too large.
    pub clock_skew_ms: Option<u64>,
    /// The nodes that receive this node's peer messages, but cannot connect to its client port.
    pub unreachable_from: Vec<NodeId>,
    /// The duration of the last fsync, if several in a row were slow.
    pub slow_sync_ms: Option<u64>,
}

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerStatus {
    pub node: u64,
    /// Milliseconds since the peer's last message or, without one, since this node learned of the peer.
    pub silent_ms: u64,
    /// The highest feature level (format version) that the peer supports; `None` if it has sent nothing.
    pub level_max: Option<u32>,
    /// The number of times that the peer has started, according to the highest count it has reported.
    #[serde(default)]
    pub incarnation: u64,
}

#[derive(Clone, Default, Debug)]
pub struct Batches {
    pub commands: Powers,
    pub bytes: Powers,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Counters {
    pub connections_opened: u64,
    pub commands: u64,
    pub reads: u64,
    pub writes: u64,
    pub errors: u64,
    pub redirects: u64,
    /// Writes whose outcome was reported as unknown.
    pub unknown: u64,
    /// Bytes read from clients.
    pub input_bytes: u64,
    pub expired_keys: u64,
    /// Expired keys removed by primaries on this node. Summed over all nodes, each key counts once.
    pub expired_as_primary: u64,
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
    pub elected: u64,
    pub turns: u64,
    /// Heartbeats sent to followers; most carry a ReadIndex round.
    pub heartbeats_sent: u64,
    pub heartbeats_received: u64,
    pub frames_sent: u64,
    pub frames_received: u64,
    pub frames_malformed: u64,
    pub snapshots_stored: u64,
    pub snapshots_installed: u64,
    /// Snapshot chunks received from leaders, not counting the first of each snapshot.
    pub snapshot_chunks: u64,
    /// Snapshots that a leader sent and that could not be read.
    pub snapshots_unreadable: u64,
    /// Entries read from the disk for followers.
    pub entries_read: u64,
    /// The number of times a shard was dropped from memory to make room for a snapshot from the primary.
    pub states_unloaded: u64,
    /// Uncommitted entries dropped because a newer leader had others.
    pub truncations: u64,
    /// The number of state-hash comparisons at which a replica disagreed with the others.
    pub divergences: u64,
    /// Files in which the node has found damage that did not put it out of service.
    pub damaged_files: u64,
    pub move_bytes: u64,
    /// The number of slot move transfers whose data, once received, did not match the source's.
    pub moves_broken: u64,
    /// The number of slot move transfers that were restarted from the beginning.
    pub streams_anew: u64,
    /// The number of applied log entries that belong to slot moves.
    pub move_steps: u64,
    /// Commands that were refused when they were applied, since their shard no longer owned their slot.
    pub refused_at_apply: u64,
    /// The number of times that primaries here lent keys to another shard for a cross-shard request.
    pub loans: u64,
    /// The bytes that this node's primaries sent to lend keys to other shards, or to return borrowed keys.
    pub loan_bytes: u64,
    /// Commands that this node's primaries rolled back because a key was locked or was in another shard.
    pub taken_back: u64,
    /// The number of cross-shard batches of many clients' pipelined writes that this node has proposed.
    pub epochs: u64,
    /// The batches of pipelined writes that this node has refused to merge into a cross-shard batch.
    pub epoch_refusals: u64,
    /// The microseconds in which primaries here delayed writes for counts, listings and searches.
    pub write_pause_us: u64,
    /// The number of times a shard's state moved to another thread for a long command.
    pub long_steps: u64,
    /// The number of times a shard's entries were applied on another thread, to use more than one CPU core.
    pub parallel_steps: u64,
    /// The number of times an idle group's entries were copied to the newest log segment, to free old ones.
    pub carries: u64,
    pub replicas_made: u64,
    pub replicas_deleted: u64,
    /// The number of the shard manager's membership changes that groups on this node have refused.
    pub orders_refused: u64,
    /// Messages that clients of this node have published.
    pub published: u64,
    /// Subscribers that were disconnected because they did not read.
    pub deaf: u64,
}

impl Counters {
    pub(crate) fn count_request(&mut self, is_write: bool) {
        self.writes += u64::from(is_write);
        self.reads += u64::from(!is_write);
    }
}

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct MoveStatus {
    pub id: u64,
    /// The group that has the slots.
    pub from: u64,
    /// The group that gets the slots.
    pub to: u64,
    pub slots: u32,
    /// The number of the current attempt to send the slots' data. Each new source primary starts over.
    pub attempt: u32,
    /// `sending` while the source still serves the slots, or `sealed` once it has stopped for the handover.
    pub phase: String,
    /// The bytes sent in the current attempt of the slot move.
    pub sent_bytes: u64,
    /// The current size of the keys and values in the moving slots, in bytes.
    pub bytes: u64,
    /// For how long the current attempt of the slot move has been running, in milliseconds.
    pub since_ms: u64,
}

impl MoveStatus {
    #[must_use]
    pub fn rate(&self) -> u64 {
        self.sent_bytes * 1000 / self.since_ms.max(1)
    }

    /// The seconds that the unsent bytes will take at the mean rate so far; `None` while that rate is 0.
    #[must_use]
    pub fn left_s(&self) -> Option<u64> {
        let left = self.bytes.saturating_sub(self.sent_bytes);
        left.checked_div(self.rate())
    }
}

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
    /// The group's feature level: the version of the rules by which it applies entries.
    pub level: u32,
    pub term: u64,
    pub commit: u64,
    pub applied: u64,
    pub last: u64,
    pub last_term: u64,
    /// The nodes of the group's voters, according to this replica's log.
    pub voters: Vec<u64>,
    /// Whether the group was ever recovered from one replica after losing its majority.
    pub recovered: bool,
    /// The number of keys, including expired keys that are not removed yet.
    pub keys: u64,
    pub expiring_keys: u64,
    /// Bytes of keys and values.
    pub logical_bytes: u64,
    /// The bytes that count against the memory limit.
    pub memory_bytes: u64,
    /// The number of client sessions, which make retries idempotent, that have a record in this shard.
    pub sessions: u64,
    /// Reads that wait for their ReadIndex round, or for entries to be applied.
    pub waiting_reads: u64,
    /// Requests that wait for keys of other shards, or for local keys that are lent to another shard.
    pub waiting_requests: u64,
    /// For each shard that has borrowed keys from this one, the number of key sets not yet returned.
    pub lent: Vec<(u64, u64)>,
    /// The borrowing shards in `lent` that have no reachable primary, so the lent keys stay locked.
    pub stuck_at: Vec<u64>,
    /// For each shard that lent keys to this one, the number of loans whose return it has not yet confirmed.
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
    #[must_use]
    pub fn follower(&self, node: u64) -> Option<&FollowerStatus> {
        self.followers.iter().find(|follower| follower.node == node)
    }
}

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct FollowerStatus {
    pub replica: u64,
    pub node: u64,
    /// The last entry known to be on the follower's disk: Raft's match index.
    pub matched: u64,
    /// Milliseconds since the primary last received a message from this follower.
    pub silent_ms: u64,
    /// Set while the follower has no copy of the shard, or still lacks entries committed over a second ago.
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
    /// The bytes of snapshot and log that the follower has received since it fell behind.
    pub done_bytes: u64,
    /// An estimate of the bytes that the follower still lacks.
    pub left_bytes: u64,
    /// The rate at which the follower has received bytes in the last seconds.
    pub bytes_per_second: u64,
    /// The estimated time until the follower has caught up; `None` while its lag is not shrinking.
    pub left_ms: Option<u64>,
    /// Whether the shard's writes are throttled so that this follower can catch up.
    pub slows_writers: bool,
}

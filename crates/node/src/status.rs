//! What a node says of itself, as plain data: for INFO, the HTTP interface and the simulator.
#![allow(missing_docs, reason = "some names say it all")]

use std::collections::BTreeMap;

use kvorum_base::{GroupId, MoveId, NodeId, ReplicaId};

pub use kvorum_front::RangeNote;
pub use kvorum_front::status::{Class, CommandStatus, Powers};

/// The status of a node at one moment.
#[derive(Clone, Default, Debug)]
pub struct Status {
    pub node: NodeId,
    /// Its name in the form of Redis: 40 hexadecimal digits.
    pub name: String,
    /// How often it was started.
    pub incarnation: u64,
    pub port: u16,
    /// Milliseconds since its start, by ticks.
    pub uptime_ms: u64,
    /// Whether the node lost promises and stays silent; then why.
    pub lost: Option<String>,
    /// Whether it is handing over in order to end.
    pub stopping: bool,
    /// Whether writes are refused because the log has no room.
    pub disk_full: bool,
    /// The free space of its disk, once known.
    pub disk_free_bytes: Option<u64>,
    /// With less free space it takes no more data.
    pub disk_reserve_bytes: u64,
    /// It takes no more data, since the process nearly has all the memory that the system gives it.
    pub is_memory_exhausted: bool,
    /// About how many bytes of its data a policy may evict.
    pub evictable_bytes: u64,
    /// As the shard manager's primary: why slots do not move.
    pub waits_for_room: Option<String>,
    /// As the shard manager's primary: why no step is taken for load.
    pub verdict: Option<kvorum_cluster::Verdict>,
    pub sickness: Sickness,
    /// Ticks for which the oldest sync has been outstanding.
    pub sync_outstanding_ticks: u64,
    /// The memory limit in logical bytes.
    pub memory_bytes_max: Option<u64>,
    /// When the last snapshot was stored, in Unix milliseconds; 0 for never.
    pub last_snapshot_ms: u64,
    pub snapshot_failed: bool,
    /// Bytes of the log's files that hold something.
    pub log_bytes: u64,
    /// Bytes of records that wait for the next batch of the log.
    pub unsynced_bytes: u64,
    /// How large the batches were that this node proposed.
    pub batches: Batches,
    pub counters: Counters,
    /// The highest level that this node can apply.
    pub level_max: u16,
    /// Whether it keeps all groups from raising their levels.
    pub holds_upgrade: bool,
    /// How busy it is, and with what; `None` where the system does not tell.
    pub load: Option<kvorum_cluster::NodeLoad>,
    /// What it has heard from the other nodes.
    pub peers: Vec<PeerStatus>,
    /// Moves from groups that this node leads.
    pub moves: Vec<MoveStatus>,
    /// The replica of the shard manager, if one is here.
    pub manager: Option<GroupStatus>,
    /// The shards that have a replica here.
    pub groups: Vec<GroupStatus>,
    /// The ranges of all shards, as far as it has heard.
    pub ranges: Vec<RangeNote>,
    pub front: kvorum_front::Status,
}

/// The faults of a node that still answers.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Sickness {
    /// How far its wall clock is from those of the others, if that is too far.
    pub clock_skew_ms: Option<u64>,
    /// The nodes that hear it, but cannot link to its client port.
    pub unreachable_from: Vec<NodeId>,
    /// The duration of its last sync, if several in a row were slow.
    pub slow_sync_ms: Option<u64>,
}

/// What a node has heard from another node.
#[derive(Clone, Copy, Debug)]
pub struct PeerStatus {
    pub node: NodeId,
    /// Ticks since it was last heard; if never, since it is known here.
    pub silent_ticks: u64,
    /// The highest level that it can apply; `None` if it was never heard.
    pub level_max: Option<u16>,
    /// How often it has started, as far as was heard.
    pub incarnation: u64,
}

#[derive(Clone, Default, Debug)]
pub struct Batches {
    /// Commands in each.
    pub commands: Powers,
    /// Bytes of each.
    pub bytes: Powers,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Counters {
    pub connections_opened: u64,
    /// Requests taken.
    pub commands: u64,
    /// Of these, reads of the keyspace.
    pub reads: u64,
    /// Of these, writes.
    pub writes: u64,
    pub errors: u64,
    pub redirects: u64,
    /// Writes whose outcome was called unknown.
    pub unknown: u64,
    /// Bytes read from clients.
    pub input_bytes: u64,
    /// Keys removed after their time.
    pub expired_keys: u64,
    /// Of these, those removed by primaries: each key once in the cluster.
    pub expired_as_primary: u64,
    /// Keys removed for lack of memory.
    pub evicted_keys: u64,
    /// Those of them in groups that were led here.
    pub evicted_as_primary: u64,
    pub entries_applied: u64,
    pub commands_applied: u64,
    /// Of these, those applied by replicas here that do not lead: copies of what others acknowledge.
    pub replicated: u64,
    pub log_batches: u64,
    pub log_bytes: u64,
    /// Terms that began while this node ran, over all groups.
    pub elections: u64,
    /// Times that this node became a primary.
    pub elected: u64,
    pub turns: u64,
    /// Heartbeats sent to replicas; most carry a read round.
    pub heartbeats_sent: u64,
    /// Heartbeats taken from primaries.
    pub heartbeats_received: u64,
    pub frames_sent: u64,
    pub frames_received: u64,
    /// Frames of peers that could not be read.
    pub frames_malformed: u64,
    pub snapshots_stored: u64,
    /// Snapshots of others installed.
    pub snapshots_installed: u64,
    /// Pieces of leaders' snapshots, but for the first of each.
    pub snapshot_pieces: u64,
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
    /// Bytes of pieces sent for moves.
    pub move_bytes: u64,
    /// Streams that arrived and were not what the source had.
    pub moves_broken: u64,
    /// Streams that were begun anew, under a higher number.
    pub streams_anew: u64,
    /// Steps of moves that were applied.
    pub move_steps: u64,
    /// Commands that were refused when they were applied, since their slot was not served any more.
    pub refused_at_apply: u64,
    /// Loans that primaries here gave to other shards.
    pub loans: u64,
    /// Bytes of lent keys that primaries here sent, out and back.
    pub loan_bytes: u64,
    /// Steps that were taken back at primaries here: they met a lock, or lacked a key.
    pub taken_back: u64,
    /// Epochs that this node has proposed as their home.
    pub epochs: u64,
    /// Bursts that it has refused as the home of epochs.
    pub epoch_refusals: u64,
    /// How often a state has left the event loop for long work.
    pub long_steps: u64,
    /// How often one has left it to use another core.
    pub parallel_steps: u64,
    /// Live entries of idle groups that were carried to the head of the log.
    pub carries: u64,
    /// Replicas made here by order.
    pub replicas_made: u64,
    /// Replicas deleted here by order.
    pub replicas_deleted: u64,
    /// Orders whose refusal was applied.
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

/// How far a move is, as its source's primary knows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MoveStatus {
    pub id: MoveId,
    /// The group that has the slots.
    pub from: GroupId,
    /// The group that gets the slots.
    pub to: GroupId,
    pub slots: u32,
    /// Which stream this is; each primary begins one.
    pub attempt: u32,
    /// Whether the slots are sealed: the end is near.
    pub is_sealed: bool,
    /// Bytes sent in this stream.
    pub sent_bytes: u64,
    /// Logical bytes of the slots as they are now.
    pub bytes: u64,
    /// For how long the stream has been running, in milliseconds.
    pub since_ms: u64,
}

/// The status of one replica.
#[derive(Clone, Default, Debug)]
pub struct GroupStatus {
    pub group: GroupId,
    pub replica: ReplicaId,
    /// Its role: leader, follower, candidate, learner, or waiting for a snapshot.
    pub role: &'static str,
    /// Whether it waits for the state on its own disk.
    pub is_loading: bool,
    /// The entry before which it is paused.
    pub paused_at: Option<u64>,
    pub leading: bool,
    /// The node of the leader, as far as known.
    pub primary: Option<NodeId>,
    /// The slots that it serves: first and last of each run.
    pub slots: Vec<(u16, u16)>,
    /// The level by which it applies entries.
    pub level: u32,
    pub term: u64,
    pub commit: u64,
    pub applied: u64,
    /// The last index of the log.
    pub last: u64,
    /// The term of the entry there.
    pub last_term: u64,
    /// The nodes of its voters, as its log has them.
    pub voters: Vec<NodeId>,
    /// Whether it once went on with one replica, since its majority was lost.
    pub is_recovered: bool,
    /// Keys, expired ones that are not removed yet included.
    pub keys: u64,
    /// How many of them the databases but 0 have, of those that have any.
    pub other_databases: Vec<(u8, u64)>,
    /// Keys with a time to live.
    pub expiring_keys: u64,
    /// Bytes of keys and values.
    pub logical_bytes: u64,
    /// What they count against the memory limit.
    pub memory_bytes: u64,
    /// How often reads found a key, and how often they did not.
    pub lookups: (u64, u64),
    /// Sessions that have a record here.
    pub sessions: u64,
    /// Reads that wait to be confirmed or for the state.
    pub waiting_reads: u64,
    /// Requests that wait for the keys of other shards, or for lent ones.
    pub waiting_requests: u64,
    /// How many loans each other shard has of this one.
    pub lent: BTreeMap<GroupId, u64>,
    /// Those of these shards whose primary is not heard here.
    pub stuck_at: Vec<GroupId>,
    /// How many loans it has of each other shard, until that confirms their return.
    pub borrowed: BTreeMap<GroupId, u64>,
    /// Bytes of writes that are not in the log yet.
    pub unproposed_bytes: u64,
    /// If it leads: bytes of entries that are not committed.
    pub uncommitted_bytes: u64,
    /// Bytes of log that were written since the last snapshot: what a restart reads.
    pub log_bytes: u64,
    /// The hash of the whole state; 0 while an entry is applied in parts.
    pub state_hash: u64,
    /// The logged clock, in Unix milliseconds.
    pub clock_ms: u64,
    pub snapshot_running: bool,
    /// The last entry that the newest durable snapshot covers.
    pub snapshot_index: u64,
    /// If it leads: what it knows of the others.
    pub followers: Vec<FollowerStatus>,
}

/// What a leader knows of a follower.
#[derive(Clone, Debug)]
pub struct FollowerStatus {
    pub replica: ReplicaId,
    pub node: NodeId,
    /// The last entry known to be on its disk.
    pub matched: u64,
    /// Ticks since it was last heard.
    pub silent_ticks: u64,
    /// Set while the follower lacks its state, or entries that were committed over a second ago.
    pub catch_up: Option<CatchUpStatus>,
}

/// The progress of a follower that is behind, as its leader sees it.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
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

//! Every limit of a node, with its reason and the refusal that a caller gets.
//!
//! A system without explicit limits still has limits: the points at which it falls over.

pub use kvorum_shard::limits::*;

// The longest key and value, which have to fit an entry, a frame and a log batch.
pub use kvorum_kv::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
// The limits on the data that one shard copies to another for a cross-shard request.
pub use kvorum_kv::limits::{BORROWED_BYTES_MAX, LOAN_BYTES_MAX, TRAVEL_COPIES};

/// The size limit of a log entry: one command with the largest key and the largest unsplit value, plus
/// overhead. A command with larger values is logged in parts.
pub const ENTRY_BYTES_MAX: usize = VALUE_BYTES_MAX + KEY_BYTES_MAX + (64 << 10);

/// An oversized write is logged in parts, one entry each. At most this many parts may be uncommitted at once,
/// since they delay other shards' entries on the network and the disks.
pub(crate) const PARTS_IN_FLIGHT: usize = 4;

/// While the parts of an oversized write (split over several log entries) arrive, request deadlines are
/// paused. The pause ends if no part has arrived for this many ticks.
pub(crate) const PART_TIMEOUT_TICKS: u64 = 200;

/// A slot move may stall its source node while it handles a huge element. The node warns its peers first, and
/// waits this many ticks for the warning to arrive.
pub(crate) const STALL_NOTICE_TICKS: u64 = 5;

/// The number of copies of an oversized command (logged in parts) that a replica holds while applying it. The
/// command is refused unless they fit the memory limit of every node of its group.
pub(crate) const LARGE_WRITE_COPIES: u64 = 3;

/// The bytes of a log entry besides the commands themselves: its header, and the framing of one command.
pub const ENTRY_OVERHEAD_BYTES: usize = 128;

/// The size at which an open batch is proposed although the previous one is unacknowledged: on a slow link,
/// waiting for the acknowledgement would cost more than it saves.
pub const BATCH_BYTES_EAGER: usize = 64 << 10;

/// The most proposed but uncommitted bytes in one group. Beyond it writes wait, or get TRYAGAIN if a proxy
/// forwarded them. Otherwise a primary without followers collects writes until it is out of memory.
pub const UNCOMMITTED_BYTES_MAX: u64 = 128 << 20;

/// For this many milliseconds past its expiry time, a key or hash field may still be read. Later reads wait
/// for the log entry that deletes it. Without this margin, each read on a busy shard would need an extra
/// lookup of its keys to check their expiry.
pub const EXPIRY_LATE_MS_MAX: u64 = 20;

/// Reads of an expired key wait for the log entry that deletes it, but only until this many milliseconds past
/// the expiry time. Then they return the key as it is, so that reads continue when no entry can be committed.
pub const EXPIRY_WAIT_MS_MAX: u64 = 1000;

/// The bytes of entries that a leader caches in memory for lagging followers. A follower further behind is
/// served from the disk. A follower with this many bytes to apply makes its leader wait.
pub const LOG_CACHE_BYTES: u64 = 64 << 20;

/// The bytes of recent entries that every replica keeps in memory, in case it must send them as the leader.
pub const LOG_RECENT_BYTES: u64 = 1 << 20;

/// While a node loads shards from disk, their estimated size counts as used memory. The estimate is capped,
/// so that at least the memory limit divided by this still counts as free.
pub(crate) const LOADING_ROOM_DIVISOR: u64 = 16;

/// The most reads that run in time slices on a node at once; all share one budget per event-loop turn.
/// Further reads wait, and get TRYAGAIN at their deadline, or immediately if they cannot wait.
pub const LONG_READS_MAX: usize = 1024;

/// The memory limit of all reads that run in time slices, enough for a few KEYS replies or old versions of
/// long strings. Beyond it large reads wait or get TRYAGAIN, and large searches continue one at a time.
pub const LONG_READS_BYTES_MAX: u64 = 512 << 20;

/// The work, in about nanoseconds, that a read does before it yields to others. Most reads finish within it.
pub const READ_UNITS_AT_ONCE: u64 = kvorum_kv::limits::BEGIN_UNITS;

/// A read estimated at up to this many nanoseconds costs no more than other commands, so it is not counted as
/// a long read (one that is run in time slices).
pub const SHORT_READ_UNITS: u64 = 2_000;

/// Writes that need memory wait while a replica deletes expired data. They stop waiting if the replica
/// applies no entry for this many ticks.
pub(crate) const EXPIRY_STALL_TICKS: u64 = 100;

/// A node's report that it is behind in deleting expired keys stays valid for this many ticks. Writes that
/// need memory wait until the report expires, so that the node has time to announce the memory it has freed.
pub(crate) const EXPIRY_REPORT_TICKS: u64 = 15;

/// The work budget of one event-loop turn for applying entries, in estimated nanoseconds: 20 ms. Reads get an
/// equal budget. Remaining commands wait for the next turn, even in mid-entry. Without this limit, a primary
/// could miss its heartbeats and be deposed: a restart may find gigabytes to apply, and one entry may take
/// minutes.
pub const TURN_UNITS: u64 = 20_000_000;

/// The most times that one event-loop iteration visits all groups, to run the requests that earlier replies
/// have unblocked. The rest waits for the next iteration, so that sockets are read in between.
pub const PASSES_PER_TURN: u32 = 4;

/// The most bytes of committed entries that a primary has not applied. Beyond it writes wait, or get TRYAGAIN
/// if a proxy forwarded them. Otherwise entries would pile up in memory behind one slow command.
pub const UNAPPLIED_BYTES_MAX: u64 = 256 << 20;

/// The bytes of changes in one chunk of a slot move. Each chunk is an entry in the target's log, so larger
/// ones would delay the target's own writes.
pub const MOVE_CHUNK_BYTES: usize = 64 << 10;

/// The most chunks of a slot move that are sent but not acknowledged.
pub const MOVE_WINDOW: usize = 8;

/// The default for the rate, in bytes per second, that a node's slot moves get even if that slows clients
/// down: a gigabyte a minute. The other kinds of background work have minimums in proportion to it.
pub const BACKGROUND_BYTES_MIN: u64 = 16 << 20;

/// The state size from which replicas stagger their snapshots and write incremental ones (patches). A smaller
/// state is written quickly.
pub const LARGE_STATE_BYTES: u64 = 32 << 20;

/// A snapshot is incremental if at least this percentage of the data is unchanged since the last full one.
pub const PATCH_OLD_PERCENT_MIN: u64 = 60;

/// The most steps of freeing memory or indexing keys that a group does per tick: a few milliseconds of work.
pub const UPKEEP_STEPS_PER_TICK: u32 = 8;

/// A slot move resends changed data in passes. Once a pass has at most this many bytes, writes to the slots
/// are blocked for the final pass, which is then about as small.
pub const MOVE_SEAL_BYTES: usize = 256 << 10;

/// A slot move first sends all data, then the changes made meanwhile. The rate limit applies to that second
/// pass only while the first pass was at least this many times larger.
pub const MOVE_SHRINKING: u64 = 8;

/// After this many passes over changed data, a slot move delays writes to its slots so that it can finish.
pub const MOVE_PASSES_FREE: u32 = 6;

/// The target shard of a slot move counts as reachable for this many ticks after its last message.
pub const MOVE_CONTACT_TICKS: u64 = 10;

/// Ticks without an acknowledgement after which the chunks of a move are sent again.
pub const MOVE_RETRY_TICKS: u64 = 30;

/// Ticks after which a slot move's log command is proposed again if it has not been applied.
pub const MOVE_PROPOSE_TICKS: u64 = 20;

/// Ticks between the queries in which a slot move's source shard asks the target for its progress.
pub const MOVE_QUERY_TICKS: u64 = 20;

/// Ticks for which a slot move may block access to its slots before the source shard asks the target to
/// abort.
pub const MOVE_SEAL_TICKS: u64 = 200;

/// The uncommitted bytes above which a slot move's target accepts no chunk: its own writes come first.
pub const MOVE_UNCOMMITTED_BYTES: usize = 1 << 20;

/// Ticks for which one attempt of a blocking command waits for other shards. Between attempts, the node
/// checks that the client is still connected: an element popped for a disconnected client would be lost.
pub const BLOCKED_TRY_TICKS: u64 = 40;

/// A cross-shard request that uses a value this large runs at that value's shard. The extra network hop costs
/// less than copying the value.
pub const HOME_AT_BYTES: u64 = 32 << 10;

/// Copying this many bytes of a collection to another shard takes about as long as one round trip. The round
/// trip is the alternative: it sends the commands to the collection's shard.
pub const ROUND_TRIP_BYTES: u64 = 8 << 10;

/// A cross-shard request may send its commands to a large value's shard instead of copying the value. A
/// collection counts as large from `ROUND_TRIP_BYTES / this` bytes, a string from `ROUND_TRIP_BYTES * this`.
pub(crate) const ROUND_TRIP_VALUES_MAX: u64 = 4;

/// A cross-shard request may send commands to the shard that owns a large key, instead of copying the key.
/// This limits how many requests of one shard do so for the same key at once: one runs while one waits.
pub(crate) const REQUESTING_RIVALS_MAX: u64 = 2;

/// A request that has made this many round trips to large values on other shards copies the values to its own
/// shard instead, to meet its deadline.
pub(crate) const ROUND_TRIPS_MAX: u64 = 64;

/// Values of this size or more are copied between shards only if unavoidable. Pipelined commands that use
/// such a value run one by one, not as a batch, and their slots are moved onto one shard. Below feature level
/// 4, a transaction sends its commands to the value's shard.
pub const TRIAL_BYTES: u64 = 1 << 20;

/// The most bytes of keys borrowed from another shard in one log entry. More would delay the borrower's
/// writes.
pub const LOAN_CHUNK_BYTES: usize = 1 << 20;

/// Ticks between scans of the keys lent between shards, to return idle keys and forget returned ones.
pub const LOAN_CHECK_TICKS: u64 = 2;

/// Ticks without an answer after which a message about keys lent between shards is sent again.
pub const LOAN_RETRY_TICKS: u64 = 20;

/// A shard keeps keys borrowed from another shard for this many idle ticks, if several requests used them.
pub const KEPT_SHARED_TICKS: u64 = 2;

/// A move stops serving its slots only once so many epochs have passed since the front ends heard of it. One
/// may be under way then, and the next takes the bursts that were waiting.
pub(crate) const MOVE_NOTICE_EPOCHS: u64 = 3;

/// The most ticks for which a move waits for its `MOVE_NOTICE_EPOCHS` to pass.
pub(crate) const MOVE_NOTICE_TICKS_MAX: u64 = 100;

/// After so many ticks of one long step, bursts over shards leave its shard out. Their other commands would
/// have to wait for it too.
pub(crate) const STALLED_TICKS: u64 = 10;

/// After borrowing a burst's hot keys did not pay, no burst tries that for this many ticks.
pub const HOT_KEYS_PAUSE_TICKS: u64 = 300;

/// Ticks after their last use for which a shard keeps borrowed keys of [`KEPT_LARGE_BYTES`] or more.
pub const KEPT_LARGE_TICKS: u64 = 20;

/// The size from which a shard keeps keys borrowed from another shard after use. Copying them again would
/// cost more than the round trip with which their owner asks for them back.
pub const KEPT_LARGE_BYTES: u64 = 16 << 10;

/// The most ticks for which a shard keeps keys borrowed from another shard. The owner's followers cannot ask
/// for them back, so their reads of these keys would otherwise stay blocked.
pub const KEPT_TICKS_MAX: u64 = 100;

/// Ticks for which a read at a follower waits for a locked key. Then it is redirected to the primary.
pub const LOCKED_AT_FOLLOWER_TICKS: u64 = 30;

/// The most requests of one group that may wait for locked or borrowed keys. Each event-loop turn may scan
/// them all. Further requests get TRYAGAIN, and wait in the node or router that serves their client.
pub const WAITING_REQUESTS_MAX: usize = 4096;

/// A batch of pipelined commands waits for locked keys for at most the request timeout divided by this. After
/// that, its commands are sent one by one, within the rest of the timeout.
pub const BURST_TIMEOUT_DIVISOR: u64 = 4;

/// A batch of pipelined commands is rerun whenever it turns out to need keys of other shards. Each rerun
/// repeats all its commands, so after this many reruns they run one by one instead.
pub const BURST_FINDINGS_MAX: u32 = 8;

/// Ticks between checks for pending reports to the shard manager, and for the manager's own work. So the
/// cluster layout is sent out, and clients' slot maps change, at most ten times a second.
pub const MANAGER_CHECK_TICKS: u64 = 10;

/// Ticks between two reports of a node to the shard manager.
pub const REPORT_TICKS: u64 = 100;

/// Ticks after which the shard manager resends its state to a node that has not reported having it.
pub const STATE_RETRY_TICKS: u64 = 100;

/// If the shard manager has not recorded the outcome of one of its orders, the node reports that outcome
/// again after this many ticks.
pub const EVIDENCE_TICKS: u64 = 100;

/// The most slots whose sizes a node reports to the shard manager.
pub const LARGE_SLOTS_MAX: usize = 1024;

/// The most slots that a node reports to the shard manager as outliers: far larger than the other slots of
/// their shard.
pub const HEAVY_SLOTS_MAX: usize = 256;

/// The length in ticks of a window in which a node counts which slots are used together.
pub const MEETING_TICKS: u64 = 100;

/// How many requests per counting window must use two slots together before the slots are moved onto one
/// shard. With fewer, the cross-shard requests cost less than a fragmented slot map would.
pub const MEETINGS_MIN: u32 = 10;

/// Two slots are moved onto one shard only if, for each of them, at least one in this many of its cross-shard
/// requests also uses the other slot.
pub const MEETING_SHARE_DIVISOR: u32 = 8;

/// A request on more slots than this counts as bulk work, and is no reason to put those slots on one shard.
pub const MEETING_SLOTS_MAX: usize = 32;

/// The most slots that are watched for being used together: the busiest ones of the previous window.
pub const BUSY_SLOTS_MAX: usize = 1024;

/// The most pairs of slots that are counted at a time. Others wait for a later window.
pub const MEETING_PAIRS_MAX: usize = 4096;

/// The most slot pairs that a node reports to the shard manager per window. Pairs that span shards go first.
pub const MEETINGS_REPORTED_MAX: usize = 1024;

/// Two slots are moved onto one shard once values of [`TRIAL_BYTES`] or more were copied between them this
/// many times. A single RENAME should not be enough.
pub const LARGE_COPIES_MIN: u32 = 3;

/// The count of large values copied between two slots is reset after this many counting windows without one.
pub const LARGE_COPY_WINDOWS: u32 = 60;

/// The most commands that the shard manager proposes in one round of planning.
pub const PLAN_COMMANDS_MAX: usize = 64;

/// The shard manager's longest backoff after a round of planning in which all commands were refused.
pub const PLAN_PAUSE_TICKS_MAX: u64 = 1000;

/// The size at which a frame of messages to a peer is ended and a new one begun, so that the peer can process
/// the first while the rest is in transit.
pub const FRAME_BYTES_TARGET: usize = 4 << 20;

/// A follower whose state is not loaded yet buffers entries up to this many times [`LOG_CACHE_BYTES`]. Then
/// it applies backpressure and catches up later, unless the quorum needs it.
pub(crate) const LOADING_CACHE_FACTOR: u64 = 4;

/// The most Raft messages of one kind queued at a follower: more than a leader has in flight. Further ones
/// are retransmissions, and are dropped.
pub(crate) const INTAKE_MESSAGES_MAX: usize = 80;

/// The most ticks for which a backlogged follower holds back an AppendEntries whose entries are not yet
/// committed.
pub(crate) const INTAKE_UNCOMMITTED_TICKS: u64 = 5;

/// The most received snapshot chunks that wait for the disk. Beyond it the sender waits.
pub(crate) const UNWRITTEN_CHUNKS_MAX: u64 = 16;

/// A follower abandons an incoming snapshot after this many maximum election timeouts without a chunk.
pub(crate) const RECEIVER_IDLE_ELECTIONS: u64 = 5;

/// A follower that is catching up counts as down after this many seconds without progress. Otherwise one
/// hanging disk would stop its leader from freeing the log, which all groups on the node share.
pub const CATCH_UP_TIMEOUT_SECONDS: u64 = 60;

/// Writes are throttled after this many consecutive seconds in which a follower's lag has not shrunk.
pub(crate) const THROTTLE_AFTER_SECONDS: u64 = 3;

/// The seconds for which writes stay throttled for a lagging follower, before their full rate is measured
/// again.
pub(crate) const THROTTLE_SECONDS: u64 = 15;

/// A primary keeps entries in memory until its own disk has them, even if the others have committed them.
/// Above this many times [`LOG_CACHE_BYTES`] writes wait, or get TRYAGAIN if a proxy forwarded them. Without
/// this limit a primary with a slow disk collects entries until it is out of memory.
pub const UNSYNCED_CACHE_FACTOR: u64 = 4;

/// Ticks to wait before retrying a snapshot that could not be stored.
pub const SNAPSHOT_RETRY_TICKS: u64 = 1000;

/// The most unapplied entries that a preferred primary may have when it requests the leadership.
pub const HOME_ENTRIES_BEHIND_MAX: u64 = 64;

/// The most argument bytes of the reads queued in one group. Beyond it reads wait, or get TRYAGAIN if a proxy
/// forwarded them. A call of a script by its hash counts with the script's whole text.
pub const READS_BYTES_MAX: usize = 256 << 20;

/// A leadership transfer that the shard manager has ordered is reported as failed after this many maximum
/// election timeouts. It is tried only once, since the obstacle may persist.
pub const HAND_OVER_ELECTIONS: u64 = 5;

/// A group warns that its quorum may be lost after this many maximum election timeouts with neither a primary
/// nor a reachable majority.
pub const LOST_ELECTIONS: u64 = 10;

/// Ticks between repeated warnings that a group's quorum may be lost.
pub const LOST_NOTE_TICKS: u64 = 6000;

/// After handing over its leaderships, a stopping node keeps redirecting clients for this many ticks. If it
/// closed their connections at once, they would not learn the outcome of their requests in flight.
pub const FAREWELL_TICKS: u64 = 50;

/// The chunk size of a snapshot in transfer, in bytes: small enough not to stall the event loop.
pub const CHUNK_BYTES: usize = 256 << 10;

/// The pause between two passes over a node's files in search of damage, in milliseconds.
pub const SCRUB_PAUSE_MS: u64 = 30_000;

/// A silent node counts as dead after this many milliseconds, if another node is connected at its address.
pub(crate) const DISPLACED_DEAD_MS: u64 = 10_000;

/// A directory replaces its node at most once in this many milliseconds, unless an operator orders it.
pub const REPLACEMENTS_APART_MS: u64 = 24 * 3_600_000;

/// The speed of such a pass. The log's syncs share the disk with it.
pub(crate) const SCRUB_BYTES_PER_SECOND: u64 = 2 << 20;

/// The bytes that such a pass reads at once, unless a batch is longer. A multiple of every sector size.
pub(crate) const SCRUB_PIECE_BYTES: u64 = 512 << 10;

/// The chunk size of a snapshot file, and the least data that gets its own fsync. It is small because the
/// log's fsyncs must wait while a chunk is being synced.
pub const SNAPSHOT_CHUNK_BYTES: usize = 256 << 10;

/// A snapshot is taken when the log has grown since the last one by this many bytes, or by that snapshot's
/// size if that is more. So snapshots at most about double the bytes written. At 64 MiB, three nodes on two
/// cores with a 170 MB state lost a third of their pipelined write throughput. Replaying 256 MiB takes about
/// a second.
pub const SNAPSHOT_AFTER_LOG_BYTES: u64 = 256 << 20;

/// The most bytes of entries after its snapshot that an idle group copies to the newest log segment, so that
/// old segments can be freed. With more, the group takes a snapshot instead.
pub const CARRY_BYTES_MAX: u64 = 1 << 20;

const _: () = assert!(ENTRY_BYTES_TARGET <= ENTRY_BYTES_MAX);
const _: () = assert!(CARRY_BYTES_MAX <= LOG_RECENT_BYTES);
const _: () = assert!(BATCH_BYTES_EAGER < ENTRY_BYTES_TARGET);
const _: () = assert!(ENTRY_BYTES_MAX as u64 <= UNCOMMITTED_BYTES_MAX);
const _: () = assert!(
    VALUE_BYTES_MAX < kvorum_resp::limits::OUTPUT_BYTES_MAX,
    "one largest value must be answerable"
);

/// The ticks between a node's repeated announcements of, or requests for, the catalog (users, functions and
/// settings). A new user reaches all nodes within a second, even if two messages are lost.
pub const CATALOG_TICKS: u64 = 25;

/// A node warns that its list of ACL users may be outdated after this many ticks without contact with the
/// shard manager's primary. That is longer than an election takes.
pub const CUT_OFF_TICKS: u64 = 500;

/// The size above which a key range is split. A range moves as a whole, which at this size takes a second.
pub const RANGE_BYTES_MAX: u64 = 64 << 20;

/// The requests per second from which a key range counts as busy: about a tenth of a primary's capacity.
pub const RANGE_BUSY_PER_SECOND: u64 = 5_000;

/// A range is split for load only after it has been busy for this many seconds, to ignore short spikes.
pub const RANGE_BUSY_SECONDS: u32 = 3;

/// The seconds for which a small range must be quiet before it is joined with a neighbour.
pub const RANGE_QUIET_SECONDS: u32 = 30;

/// The number of request keys that a primary samples for each range.
pub const RANGE_SAMPLES: usize = 32;

/// Splitting or joining a key range moves keys to another slot. One log entry moves this many, in 1-2 ms.
pub const WALK_KEYS: u64 = 2048;

/// If writers outpace a range split or join, one entry moves up to this many times [`WALK_KEYS`] keys.
pub(crate) const WALK_FACTOR_MAX: u64 = 16;

/// The longest key that a primary picks as the boundary when it splits a range. All nodes are sent the
/// boundaries every second. A range is not split if the keys around its middle share a longer prefix.
pub const BOUND_BYTES_MAX: usize = 1024;

/// A command that takes more estimated nanoseconds than this is rolled back, and rerun on another thread.
pub const TIMEOUT_UNITS: u64 = 20_000_000;

/// Request timeouts are suspended once a worker thread has spent this many ticks applying one batch. On a
/// starved CPU a batch can take seconds, and the requests that wait for it would otherwise time out.
pub const PARALLEL_STEP_TICKS: u64 = 20;

/// The most messages about keys lent between shards that are queued while the shard is busy on a worker
/// thread. Further ones are dropped, and their senders retry.
pub(crate) const AWAY_MESSAGES_MAX: usize = 256;

/// A snapshot is due once the entries since the last one took this long to apply, in estimated nanoseconds. A
/// restart would have to repeat that work.
pub(crate) const SNAPSHOT_AFTER_UNITS: u64 = 5_000_000_000;

/// For a large state, [`SNAPSHOT_AFTER_UNITS`] is raised to this many nanoseconds per byte of the state.
pub(crate) const SNAPSHOT_AFTER_UNITS_PER_BYTE: u64 = 100;

/// A wall clock counts as wrong only after it has differed from the other nodes' for this many seconds in a
/// row, because a node that stalls briefly also seems to have a skewed clock.
pub(crate) const SKEWED_SECONDS_MIN: u64 = 3;

/// A waiting cross-shard request with more keys than this is not rechecked against the key locks as long as
/// something else blocks it anyway. The check would be slow.
pub(crate) const FEW_KEYS: usize = 64;

/// A request with more keys than this reserves the whole shard, not single keys, while it waits for locks.
/// Otherwise each scan of the waiting requests would check every one of its keys.
pub(crate) const MANY_KEYS: usize = 20_000;

/// The memory that each key of a request over shards takes while the request runs, beside its name and value:
/// in the lists of wanted, locked and borrowed keys, and in the undo log. A request whose keys do not fit the
/// nodes' free memory is refused with `OOM`.
pub(crate) const LENT_KEY_BYTES: u64 = 700;

/// How many copies of a key's name a node holds while a request over shards runs: in the request, in log
/// entries, and in the lists of [`LENT_KEY_BYTES`].
pub(crate) const LENT_NAME_COPIES: u64 = 10;

/// The most bytes of channels and patterns that a log entry lists for a script that has computed a channel.
/// With more subscriptions it lists only the channels that its scripts have found so far.
pub(crate) const LOGGED_SUBSCRIPTIONS_BYTES_MAX: usize = 256 << 10;

/// Pauses for counts, listings and searches may delay a shard's writes for its time divided by this. Further
/// reads that need a pause wait.
pub(crate) const PAUSE_TIME_DIVISOR: u64 = 20;

/// Ticks for which a read waits at a primary for admission to a pause. Its front end then asks again.
pub(crate) const PAUSE_ADMISSION_TICKS: u64 = 100;

/// A stalled node may be silent for this many extra election timeouts. Reading, planning or answering a
/// request of a million commands takes the event loop a second or two.
pub(crate) const GRACE_ELECTIONS: u64 = 4;

/// The memory that is counted for a receipt (the stored reply to a write), in addition to the reply.
pub const RECEIPT_BYTES: usize = 48;

/// The replies that a shard keeps for a proxy's retries are dropped once that proxy has sent no write for
/// this many request timeouts.
pub const RECEIPT_DEADLINES: u64 = 12;

/// Once a shard has been added to the cluster, ranges are split until there are this many per shard.
pub const RANGES_PER_SHARD: u64 = 4;

/// A key range of at most this many bytes is never split merely to reach [`RANGES_PER_SHARD`].
pub const RANGE_BYTES_MIN: u64 = 256 << 10;

/// Each of four buffers may use the process's memory divided by this. They hold recent entries, writes that
/// await replication, writes that await applying, and client requests. When one is full, clients wait.
pub const BUFFER_DIVISOR: u64 = 32;

/// Ticks between two reports of the memory that a node has free for requests, if that does not change.
pub(crate) const HEADROOM_REPORT_TICKS: u64 = 100;

/// Ticks between two notices to the other nodes that this node's disk is short of space.
pub const SHORT_OF_DISK_TICKS: u64 = 10;

/// Eviction begins when free memory is below a node's limit divided by this, so that writes seldom wait.
pub const EVICTION_MARGIN_DIVISOR: u64 = 32;
/// The cap on the memory that eviction keeps free. It only has to be enough for the writes in flight.
pub const EVICTION_MARGIN_BYTES_MAX: u64 = 64 << 20;

/// An upper bound on the keyspace bytes that an ordinary write adds, per byte of its command.
pub const WRITE_GROWTH_MAX: u64 = 32;

/// Eviction picks its victims among the coldest keys. This is their share of all keys, per thousand. A
/// smaller share would take longer to find.
pub const COLD_PER_MILLE: u64 = 80;
/// The number of random keys that eviction samples to find the threshold of [`COLD_PER_MILLE`].
pub const EVICTION_SAMPLES: u64 = 512;
/// Ticks between two samplings of keys that determine how cold a key must be to be evicted.
pub const EVICTION_PLAN_TICKS: u64 = 5;

/// The most keys that a primary checks for eviction in one turn: about half a millisecond.
pub const EVICTION_CHECKS_PER_TURN: usize = 16_384;
/// The size limit of one command that lists keys to evict. It is applied in one turn.
pub const VICTIMS_BYTES_MAX: usize = 64 << 10;

/// The most key reads per tick that a replica reports to the other replicas, for their LRU/LFU statistics.
/// Further reads are counted only locally.
pub const REPORTED_READS_PER_TICK: usize = 16_384;

/// The least ticks between two reports of a node's shard sizes to a peer that hosts only some of those
/// shards.
pub const HOLDINGS_TICKS: u64 = 3;
/// Receivers forget a node's report of its shard sizes after a timeout. The node repeats an unchanged report
/// this many times within that timeout, so that two may be lost.
pub const HOLDINGS_REPEATS: u64 = 4;

/// Ticks between two samples of the sizes of a replica's evictable keys.
pub const WEIGHING_TICKS: u64 = 100;

/// If a node's memory use stays over its limit for this many ticks without falling, each primary evicts its
/// own least used keys, even if other shards have keys that are used still less.
pub const EVICTION_STALL_TICKS: u64 = 100;

/// Ticks between two lowerings of the memory limit, to evict more while the process is nearly out of memory.
pub const LOWERING_TICKS: u64 = 100;
/// After the process has nearly run out of memory, the memory limit stays lowered for this many ticks (ten
/// minutes). It lasts so long because the next snapshot will need as much memory again.
pub const LOWERED_LIMIT_TICKS: u64 = 60_000;

/// The most keys whose access statistics a replica sends to another node in one tick.
pub const BRIEFED_KEYS_PER_TICK: usize = 8192;
/// Ticks for which a replica waits for another node's next message with the LRU/LFU statistics of its keys.
pub const BRIEFING_TIMEOUT_TICKS: u64 = 100;

/// Several batches of writes may be uncommitted at once if even the quickest commit takes this many
/// microseconds. With faster commits, the extra fsyncs and messages cost more time than they save.
pub(crate) const FAR_COMMIT_US: u64 = 700;

/// ReadIndex rounds may overlap if even the quickest takes this many microseconds. This is lower than the
/// threshold for writes, since a round needs no fsync.
pub(crate) const FAR_READ_US: u64 = 300;

/// Ticks for which a proxied read waits for a follower to catch up. Then it goes to the primary.
pub(crate) const LAGGING_TICKS: u64 = 3;

/// Ticks for which a follower that has lagged leaves proxied reads to the primary.
pub(crate) const LAGGING_PAUSE_TICKS: u64 = 100;

/// With several threads, an entry's commands run on another thread if they are expected to take more
/// nanoseconds than this. That is several times the cost of handing the shard to that thread.
pub const PARALLEL_UNITS_MIN: u64 = 100_000;

/// Commands estimated at fewer nanoseconds than this never go to a worker thread, however many they are,
/// unless the operator has set a thread count. Moving a SET between two cores costs more than running it.
pub const PARALLEL_COMMAND_UNITS_MIN: u64 = 10_000;

/// Normally a shard's keys cannot be read while a worker thread has the shard. For this many ticks after a
/// client has listed keys, they are kept readable.
pub(crate) const SHOWN_KEYS_TICKS: u64 = 50;

/// The most confirmed ReadIndex rounds that a replica remembers until their indexes are applied.
pub(crate) const RECENT_ROUNDS_MAX: usize = 32;

/// Bounded-staleness reads start a new ReadIndex once the last one's age is the bound divided by this.
pub(crate) const RENEWAL_DIVISOR: u64 = 3;

/// Reads that skip ReadIndex (bounded staleness) get a turn's work budget divided by this. Once that is
/// spent, further reads go through ReadIndex.
pub(crate) const LOCAL_READS_TURN_DIVISOR: u64 = 4;

/// The work on search indexes per event-loop iteration while clients are active. It adds to their latency.
pub(crate) const INDEX_UNITS_PER_TURN: u64 = 25_000;

/// The work on search indexes per event-loop turn on an idle node. It bounds the next request's delay.
pub(crate) const INDEX_UNITS_PER_IDLE_TURN: u64 = 500_000;

/// Search indexes may take a node over its memory limit by at most that limit divided by this. A store used
/// as a cache needs this slack: it is always at its limit, and evicts only after the indexes have grown.
pub(crate) const INDEX_OVERDRAFT_DIVISOR: u64 = 32;

/// When free memory is below the memory limit divided by this, search indexes purge their tombstones and stop
/// creating new ones.
pub(crate) const INDEX_RESERVE_DIVISOR: u64 = 8;

/// The longest that a restarted node puts off leading in order to build its search indexes. The limit is
/// needed because a build may never catch up.
pub(crate) const INDEX_WAIT_MS_MAX: u64 = 3_600_000;

/// Two wall clocks count as agreeing if they are at most this far apart, which allows for network delay.
pub(crate) const CLOCKS_AGREE_MS: u64 = 100;

/// A peer's clock that seems at most this far behind this node's counts as equal. Frames carry the time in
/// whole milliseconds, and spend up to another millisecond on a local network.
pub(crate) const CLOCK_ROUNDING_MS: u64 = 2;

/// A node estimates a peer's wall clock from the least delayed frame of the last one or two windows of this
/// many ticks. Even an idle peer sends several frames in each window.
pub(crate) const CLOCK_WINDOW_TICKS: u64 = 100;

/// A live node is told that its client port is unreachable only after this many seconds. That avoids false
/// alarms after its restart, since reconnecting to it takes up to a second.
pub(crate) const UNREACHED_SECONDS_MIN: u64 = 3;

/// The seconds for which a report of an unfit node or unreachable port is valid. It is repeated every second.
pub(crate) const SYMPTOM_SECONDS: u64 = 4;

/// An fsync that takes at least this long counts as slow. Healthy disks need a hundredth of it.
pub(crate) const SLOW_SYNC_MS: u64 = 400;

/// The number of consecutive slow fsyncs that show a slow disk, and not one stall of the machine.
pub(crate) const SLOW_SYNCS_MIN: u64 = 3;

/// How long a node keeps reporting its slow fsyncs, if no further fsync happens.
pub(crate) const SLOW_SYNC_KEEP_MS: u64 = 60_000;

/// The most doublings of the backoff between failed leadership transfers. Each attempt stops a shard's writes
/// for an election timeout.
pub(crate) const HAND_OVER_DOUBLINGS_MAX: u32 = 5;

/// Pipelined writes from all nodes are merged into cross-shard batches ("epochs"). This limits one shard's
/// part of such a batch, in bytes plus [`EPOCH_FRAGMENT_COST`] per command, to some milliseconds of work.
/// Further writes wait for the next batch.
pub(crate) const EPOCH_COST_MAX: usize = kvorum_front::limits::BURST_COST_MAX;

/// In a cross-shard batch, each command counts as this many extra bytes, for locking and finding its key.
pub(crate) const EPOCH_FRAGMENT_COST: usize = 128;

//! The limits on everything that could grow without bound, each with its reason and the resulting refusal.
//!
//! Clients' connections are counted by the shell, which refuses those beyond its limit as Redis does.

use kvorum_kv::limits::VALUE_BYTES_MAX;

/// The most arguments of one request. A request with more is read, dropped and answered with an error.
pub(crate) const ARGS_MAX: u32 = 8 << 20;

/// A value has at most the memory of the process divided by this, whatever `proto-max-bulk-len` says: a node
/// holds about five copies of it for a moment.
pub(crate) const VALUE_MEMORY_DIVISOR: u64 = 8;

/// The process's memory divided by this caps both the default of `proto-max-bulk-len` and the total size of
/// the large requests that are being received.
pub(crate) const LARGE_REQUESTS_MEMORY_DIVISOR: u64 = 16;

/// The most bytes of all large requests together, so that small ones still fit in [`REQUEST_BYTES_MAX`]. One
/// large request may always proceed, and further ones wait.
pub(crate) const LARGE_REQUESTS_BYTES_MAX: usize = REQUEST_BYTES_MAX / 2;

/// The most unanswered requests of a non-cluster client. Beyond it the front end buffers the client's input
/// and stops reading its connection, so TCP applies backpressure.
pub const CLIENT_REQUESTS_MAX: u32 = 4096;

/// The most bytes of one client's unanswered requests. Beyond it its connection is not read. A single request
/// may be larger, and is then the only one.
pub const CLIENT_REQUEST_BYTES_MAX: usize = 4 << 20;

/// The most bytes of one client's unanswered requests while the total of all clients exceeds
/// [`crate::Config::buffer_bytes`].
pub(crate) const RATIONED_BYTES_MAX: usize = 32 << 10;

/// The most bytes of unparsed input that one client may have buffered behind its unanswered requests. Beyond
/// it its connection is not read.
pub const CLIENT_HELD_BYTES_MAX: usize = 1 << 20;

/// The most bytes of unparsed input of a client that keeps writing without reading its replies.
pub const CHOKED_HELD_BYTES_MAX: usize = 256 << 20;

/// The most bytes of unparsed input of all clients that keep writing without reading their replies.
pub const ALL_HELD_BYTES_MAX: usize = 512 << 20;

/// With this many bytes of unsent replies for one client, the front end stops running its further input.
pub const OUTPUT_BYTES_PAUSE: usize = 1 << 20;

pub use kvorum_resp::limits::OUTPUT_BYTES_MAX;

/// The most bytes of all unanswered requests. Beyond it requests are refused with TRYAGAIN, and do not
/// happen. Otherwise a front end whose nodes are down would queue requests until it is out of memory.
pub const REQUEST_BYTES_MAX: usize = 512 << 20;

/// The most bytes of partial replies to split reads that wait for their other parts, if that much memory is
/// free. Beyond it such reads are refused with TRYAGAIN.
pub const GATHERED_BYTES_MAX: usize = 512 << 20;

/// The most unanswered requests on one link to a node. Further requests queue in the front end, from where
/// they can still go to another node.
pub const LINK_REQUESTS_MAX: usize = 8192;

/// The most unsent bytes on one link to a node. Beyond it requests queue in the front end.
pub const LINK_BYTES_MAX: usize = 4 << 20;

/// The most bytes of one unfinished reply from a node. Beyond it the front end closes the link, since a node
/// never lets a connection's output grow that large.
pub const REPLY_BYTES_MAX: usize = 2 * OUTPUT_BYTES_MAX;

/// The most node addresses that a front end keeps, including ports for replicas. Further addresses in
/// redirects are ignored.
pub const NODES_MAX: usize = 2048;

/// The fewest ticks between two CLUSTER SLOTS requests. In between, MOVED redirects update the slot map.
pub const MAP_TICKS_MIN: u64 = 10;

/// Ticks after which the slot map is refreshed without a specific reason, so that the front end discovers a
/// new node that owns no slot yet.
pub const MAP_TICKS_MAX: u64 = 500;

/// Ticks between two refreshes of the slot map while a client is blocked on keys. If their primary falls
/// silent, only the map reveals the new one.
pub const WAITS_MAP_TICKS: u64 = 100;

/// The estimate of the cluster's time may jitter by this many milliseconds, and TIME does not step back for
/// that. A larger change means that a clock was set.
pub(crate) const TIME_WAVER_MS_MAX: u64 = 20;

/// For this many ticks after its clock was set, a router keeps requesting the cluster's time. Nodes need a
/// heartbeat to see that a peer's clock went forward, and two seconds to forget one that went back.
pub(crate) const CLOCK_STEP_TICKS: u64 = 250;

/// Ticks without news of a blocked client, after which the front end checks that the node still has it in a
/// wait queue. Its wake-up depends on a single message from that node.
pub const STILL_TICKS: u64 = 3000;

/// Ticks between two PINGs to the node that forwards pub/sub messages to this router.
pub const SUBSCRIPTION_PING_TICKS: u64 = 100;

/// Ticks without an answer to a PING, after which the router subscribes at another node.
pub const SUBSCRIPTION_SILENCE_TICKS: u64 = 50;

/// The most unsent bytes that a subscriber may have when another message arrives. Beyond it its connection is
/// closed, as in Redis, so that nobody waits for a subscriber that does not read.
/// `client-output-buffer-limit` overrides it.
pub const LISTENER_BYTES_MAX: usize = 32 << 20;

/// The number of redirects that a request follows immediately. Then it backs off: two nodes that redirect it
/// to each other need a moment to learn the true owner.
pub const REDIRECTS_AT_ONCE: u32 = 3;

/// The longest backoff before a refused request is retried, in ticks. The backoff starts at one tick, and
/// doubles each time.
pub const BACK_OFF_TICKS_MAX: u64 = 16;

/// Extra ticks that a request in flight at its deadline may wait for the answer, before its outcome is
/// reported as unknown. Nodes refuse quickly. Without this grace, a request that is refused again and again
/// would end as unknown whenever a retry is in flight at its deadline.
pub const ANSWER_GRACE_TICKS: u64 = 50;

/// The longest backoff before reconnecting to an unreachable node, in ticks. It doubles from one tick.
pub const DIAL_TICKS_MAX: u64 = 50;

/// Ticks of silence on a link with unanswered requests, after which the front end closes it. This exceeds a
/// node's own request deadline, by which the node answers in any case.
pub const LINK_SILENCE_TICKS: u64 = 800;

/// The silence timeout of a link whose sub-requests have all been retried elsewhere, in ticks. TCP backs off
/// ever more, so after a partition a new link works seconds before the old one would.
pub(crate) const UNUSED_LINK_SILENCE_TICKS: u64 = 150;

/// Ticks of silence on a link with unanswered requests, after which the front end requests the slot map from
/// other nodes: this node may be stopped. The requests stay on the link, except for reads of slots that have
/// another owner by then.
pub const LINK_DOUBT_TICKS: u64 = 50;

/// Ticks that a request such as INFO waits for all nodes to answer. Then it runs with the answers so far.
pub const BROADCAST_TICKS_MAX: u64 = 100;

/// The most script hashes of one request that are looked up at other nodes. The rest count as unknown.
pub const BROADCAST_SCRIPTS_MAX: usize = 1024;

/// Ticks between two checks of the deadlines of sub-requests.
pub const DEADLINE_CHECK_TICKS: u64 = 5;

/// Ticks beyond the request timeout for which a router that is shutting down waits for its clients.
pub const STOP_GRACE_TICKS: u64 = 100;

/// The most unanswered requests of one connection. Beyond it the connection is not read, so TCP applies
/// backpressure.
pub const CONNECTION_REQUESTS_MAX: u32 = 16 << 10;

/// Ticks within which a front end must retry a blocked client's command after a wake-up. Otherwise the client
/// loses its position in the wait queue, so that it cannot hold up the others.
pub const COMES_AGAIN_TICKS: u64 = 20;

/// Ticks for which a list's or stream's element stays reserved for a woken client that is blocked on several
/// shards, including the time of its pop. Then the next client is woken too.
pub const OFFER_TICKS: u64 = 50;

/// The number of extra blocked clients to wake for each woken one that did not retry in time. So a hundred
/// frozen workers delay a job by four timeouts, and not by a hundred.
pub(crate) const SPARE_WAKES_PER_LAPSE: u64 = 3;

/// The most ticks that a multi-shard blocking pop waits for an earlier batch of pops on the same slots.
pub const SHARED_TRY_TICKS: u64 = 40;

/// The most retries of blocked clients' commands in one multi-shard batch. The others go in the next batch.
pub const SHARED_TRIES_MAX: usize = 256;

/// After its batch was refused this often, a blocked client's multi-shard command is sent alone, so that it
/// gets its own error. Each refusal shrinks the batches, which have single commands by then.
pub const SHARED_TRIES_REFUSED_MAX: u32 = 6;

/// The most bytes of a pub/sub message, including its channel. A longer one is refused, since each other node
/// receives it as one frame.
pub const MESSAGE_BYTES_MAX: usize = VALUE_BYTES_MAX;

/// With this many unsent reply bytes on a link, the node answers no further read on it. Beyond
/// [`OUTPUT_BYTES_MAX`] the link is closed, which affects all clients that share it.
pub const LINK_OUTPUT_BYTES_PAUSE: usize = 64 << 20;

/// Ticks for which a node records keyspace notifications after another node has requested them. That node
/// repeats its request every second.
pub const KEY_EVENTS_TICKS: u64 = 300;

/// The most keys that one connection may WATCH. Each is searched for among the others, and EXEC compares all
/// of them in one step. Beyond it WATCH is refused.
pub const WATCHED_KEYS_MAX: usize = 4096;

/// The most bytes of the keys that one connection watches, since they are kept for as long as the client
/// likes. Beyond it WATCH is refused.
pub const WATCHED_BYTES_MAX: usize = 1 << 20;

/// The most bytes of replies to one transaction's keyless commands. The front end builds them at EXEC, and a
/// short command can have a long reply. Beyond it EXEC is refused.
pub const ANSWERS_BYTES_MAX: usize = 16 << 20;

/// The most bytes of a blocking request, since it is kept for as long as its client likes. Beyond it the
/// request is refused.
pub const WAITING_BYTES_MAX: usize = 1 << 20;

/// The most bytes of key names in an `-UNKNOWN` error that lists the keys in doubt.
pub const NAMED_KEYS_BYTES_MAX: usize = 4096;

const _: () = assert!(OUTPUT_BYTES_PAUSE < OUTPUT_BYTES_MAX);
const _: () = assert!(CLIENT_REQUEST_BYTES_MAX < REQUEST_BYTES_MAX);
const _: () = assert!(LINK_DOUBT_TICKS < LINK_SILENCE_TICKS);

/// How often a read over several slots is tried without locks while writes conflict with it. Then one shard
/// locks the keys at the other shards, and runs the read through its log.
pub const READ_TRIES_MAX: u8 = 3;

/// The CPU time, in roughly nanoseconds, that one event-loop iteration spends on running scripts
/// speculatively (outside the Raft log). Further scripts wait for the next iteration.
pub(crate) const SPECULATION_UNITS_PER_TURN: u64 = 10_000_000;

/// How often a script that runs outside the Raft log may fetch keys from other nodes. It restarts after each
/// fetch, so a longer chain of dependent keys goes through the log.
pub(crate) const FETCH_ROUNDS_MAX: u8 = 64;

/// The most long scripts that run outside the Raft log at once. Each needs a thread and replica snapshots.
pub(crate) const LONG_SPECULATIONS_MAX: usize = 2;

/// A request omits a script's text that the node already has, but only while the text's size times the link's
/// unanswered requests is within this limit: the node restores the text in each of them in memory.
pub(crate) const LINK_SAVED_BYTES_MAX: usize = 8 << 20;

/// The most scripts that are remembered as ones that write. A further one evicts an arbitrary other.
pub(crate) const WRITERS_MAX: usize = 4096;

/// A script known to write goes straight to the Raft log at most this often before it is tried as a read.
pub(crate) const WRITER_SKIPS_MAX: u8 = 100;

/// The most bytes of one user's ACL rules, which each of its scripts carries. Beyond it SETUSER is refused.
pub const USER_BYTES_MAX: usize = 64 << 10;

/// Ticks between two attempts to give a cluster its initial users from the ACL file.
pub const FIRST_USERS_TICKS: u64 = 10;

/// The timeout of one attempt to store the initial users, in ticks. A node that shuts down waits for it.
pub const FIRST_USERS_DEADLINE_TICKS: u64 = 200;

/// Ticks for which the reply to a change of `maxmemory` or `notify-keyspace-events` waits, so that the
/// client's next write meets the new value. Each node must receive the change, and report it to the primaries
/// with its next heartbeat.
pub const SETTING_SPREAD_TICKS: u64 = 20;

/// The most entries of ACL LOG, unless `acllog-max-len` is set. The oldest entry is dropped first.
pub const DENIALS_MAX: usize = 128;

/// The default offset from a node's port for cluster clients to its port that acts as a standalone Redis.
pub const REDIS_PORT_OFFSET: u16 = 150;

/// How often a pass over all keys (a sweep) restarts because keys have moved between slots meanwhile. Then
/// the client gets TRYAGAIN.
pub(crate) const SWEEP_TRIES_MAX: u32 = 16;

/// The most pipelined commands of one client in a burst (a batch). The others go in the next burst.
pub const BURST_MEMBERS_MAX: usize = 2048;

/// The most bytes in a batch of commands, plus [`ARG_COST`] per argument: a few milliseconds of work.
pub const BURST_COST_MAX: usize = 1 << 20;

/// The highest cost, in bytes, of one command in a batch of pipelined commands. A larger one is sent alone.
pub const MEMBER_COST_MAX: usize = BURST_COST_MAX / 2;

/// The cost of an argument in addition to its bytes: it may be a key, which is locked and looked up.
pub const ARG_COST: usize = 64;

/// After a refusal, a pipeline's batches restart at one command, and grow by this factor with each success.
pub const BURST_GROWTH: usize = 4;

/// If a pipeline's commands form at most this many consecutive same-shard groups, the groups are sent one by
/// one, at two round trips each (fewer at a local primary). Otherwise they go as one cross-shard batch, which
/// takes three round trips.
pub const STRETCHES_MAX: usize = 2;

/// Under overload, batches of several clients' commands are throttled so that each is in flight for about
/// this many ticks. That is less than a shard's retry interval.
pub(crate) const BURST_WINDOW_TICKS: usize = 15;

/// The most ticks that clients wait for the multi-client batch in flight before their own batch is sent.
pub const SHARED_BURST_TICKS: u64 = 3;

/// The most batches that one front end has in flight to the shard that orders all cross-shard batches.
pub(crate) const EPOCH_BURSTS_MAX: usize = 4;

/// How often a client's refused batch is resent, a tick or more apart, to the shard that coordinates the
/// cross-shard batches of all front ends. The retries outlast the time for which a moving slot is frozen.
pub(crate) const EPOCH_TRIES_MAX: u8 = 25;

/// Ticks after a slot has lost its primary, during which cross-shard batches that need the slot wait for a
/// new primary instead of being sent separately for each client.
pub(crate) const POSTPONED_TICKS_MAX: u64 = 100;

/// Ticks for which a front end stops sharing batches after a shared one was refused. This applies both to
/// commands batched with those of other front ends, and to scripts batched with those of other clients.
pub(crate) const SHARING_PAUSE_TICKS: u64 = 100;

/// The longest that a front end keeps its commands out of the joint cross-shard batches of all front ends, in
/// ticks. That pause doubles while its batches fail even when they are sent separately.
pub(crate) const EPOCH_PAUSE_TICKS_MAX: u64 = 1_000;

/// The most keys that a client's scripts may have and still share a cross-shard batch with other clients.
/// Also, only commands with at most this many keys count when choosing slots to move into one shard.
pub(crate) const SHARED_KEYS_MAX: usize = 32;

/// A link counts as far if its round trips take this many microseconds. Epochs (joint cross-shard batches) do
/// not overlap, so between distant nodes a front end's separate bursts are faster.
pub(crate) const FAR_LINK_US: u64 = 1_500;

/// After this many slow PINGs a node counts as far away, and the PING interval grows by this factor.
pub(crate) const FAR_PROBES: u32 = 20;

/// Ticks between two PINGs that measure whether a node is near or far away.
pub(crate) const PROBE_TICKS: u64 = 5;

/// Scripts count as contended if more than one in this many of their recent keys is used by several clients.
pub(crate) const CONTENDED_SHARE_DIVISOR: usize = 16;

/// The number of recently used keys that are examined to decide whether clients' scripts contend for keys.
pub(crate) const CONTENDED_KEYS_SEEN: usize = 64;

/// Ticks after clients' scripts contended for keys, during which batches of scripts all run at one agreed
/// shard, so that they do not wait for each other's locks.
pub(crate) const CONTENDED_TICKS: u64 = 200;

/// A multi-shard batch is coordinated by the shard of its most used slot, if more than one in this many of
/// its commands use that slot.
pub const HOT_SHARE_DIVISOR: usize = 8;

/// After a pipelined command times out, the next ones still get the request timeout divided by this to run.
pub const STALLED_GRACE_DIVISOR: u64 = 5;

/// With `pipeline-order key`, single-slot commands normally queue by key, but after a multi-slot command up
/// to this many join its connection-wide queue. The next one waits until that queue is empty.
pub const MAIN_QUEUE_GUESTS_MAX: usize = 64;

/// Ticks between two announcements that a node is busy, so that others postpone request deadlines. A shorter
/// busy period is not announced.
pub(crate) const PAUSE_REPORT_TICKS: u64 = 20;

/// Busy shards postpone deadlines by at most this multiple of `request-work-limit` (or its default, if more).
pub(crate) const PAUSE_WORK_LIMITS_MAX: u64 = 12;

/// A request or a MULTI of this many bytes may stall the node, so it postpones all request deadlines.
pub(crate) const LARGE_REQUEST_BYTES: usize = 8 << 20;

/// While a large request arrives, which may stall the node, all request deadlines move by this many ticks.
pub(crate) const LARGE_REQUEST_TICKS: u64 = 400;

/// Ticks between two reports of each primary's last log index to the front ends. A write carries that index,
/// so a replica restored from a snapshot can later tell whether the write may be hidden in the snapshot.
pub(crate) const LED_INDEX_TICKS: u64 = 10;

/// Ticks that a node waits for its routers to answer a command such as CLIENT LIST. A silent one is left out.
pub(crate) const RELAY_TICKS_MAX: u64 = BROADCAST_TICKS_MAX / 2;

/// Milliseconds between two reports of subscriber counts to a node, if nothing changes.
pub(crate) const SUBSCRIBER_COUNTS_HEARTBEAT_MS: u64 = 500;

/// Milliseconds for which a node may trust a peer's subscriber counts, and skip messages that have no
/// subscriber there. This allows one heartbeat to be late.
pub(crate) const SUBSCRIBER_COUNTS_LEASE_MS: u64 = 1_200;

/// The most milliseconds that SUBSCRIBE waits for the other nodes to learn of it: the validity of the last
/// subscriber report, plus its travel time. A node that has been silent for that long is not waited for.
pub const CONFIRMATION_MS_MAX: u64 = SUBSCRIBER_COUNTS_LEASE_MS + 300;

/// Milliseconds without a report after which PUBLISH no longer counts a node's subscribers. Binaries before
/// feature level 4 report once a second.
pub(crate) const SUBSCRIBER_COUNTS_FORGET_MS: u64 = 2_500;

/// A pub/sub message of at least this many bytes goes to other nodes in a network frame of its own, which is
/// shared by all of them. Batched with other messages, it might be copied for each node.
pub(crate) const SHARED_MESSAGE_BYTES_MIN: usize = 64 << 10;

/// The work budget of one event-loop iteration for new pub/sub messages: a few milliseconds. One unit is one
/// byte of pattern matching. Queued messages, and routing to other nodes, each have an equal budget.
pub(crate) const MESSAGE_STEPS_PER_TURN: u64 = 1_000_000;
/// The cost of writing a message to one subscriber. One unit is the work of matching one byte of a pattern.
pub(crate) const MESSAGE_STEPS_PER_RECEIVER: u64 = 20;
/// Each this many bytes of a message count as one more unit of work for each subscriber.
pub(crate) const MESSAGE_BYTES_PER_STEP: usize = 16;
/// Subscribers with more unsent bytes than this share one buffer for each further message. The others get
/// copies, which need fewer socket writes.
pub(crate) const COPIED_OUTPUT_BYTES_MAX: usize = 64 << 10;
/// A shorter message is always copied: a reference to it would take almost as much memory.
pub(crate) const COPIED_MESSAGE_BYTES_MAX: usize = 64;
/// The most pub/sub messages that are sent to other nodes in one event-loop iteration. Further ones wait.
pub(crate) const ROUTED_MESSAGES_PER_TURN: usize = 32 << 10;
/// The most bytes of other nodes' messages that await delivery. Further ones are dropped, and that is logged.
pub(crate) const MESSAGE_BACKLOG_BYTES_MAX: usize = 256 << 20;

/// The subscriptions of one client may take the memory of the process divided by this. Beyond it SUBSCRIBE is
/// refused: a subscription stays for as long as the client likes.
pub(crate) const SUBSCRIPTION_MEMORY_DIVISOR: u64 = 16;

/// The subscriptions of one client may take this many bytes, however small the process is.
pub(crate) const SUBSCRIPTION_BYTES_MIN: u64 = 16 << 20;

/// The most bytes of one client's subscriptions. They are all removed in one go when the client disconnects.
pub(crate) const SUBSCRIPTION_BYTES_MAX: u64 = 48 << 20;

/// Synonyms and dictionaries leave this many bytes of the catalog to users, settings, backups and standbys.
pub(crate) const CATALOG_RESERVE_BYTES: usize = 256 << 10;

/// The most bytes of channel names in one report of subscriber counts. More names go in further reports.
pub(crate) const SUBSCRIBER_COUNTS_MESSAGE_BYTES: usize = 256 << 10;

/// The most arguments of a request in the slow log, as in Redis. The last then says how many are left out.
pub(crate) const SLOW_ARGUMENTS_MAX: usize = 32;
/// The most bytes of an argument in the slow log, as in Redis. A note says how many are left out.
pub(crate) const SLOW_ARGUMENT_BYTES_MAX: usize = 128;
/// The most entries of SLOWLOG GET when it merges the logs of all processes, since each sends that many.
pub(crate) const SLOW_ENTRIES_SHARED_MAX: usize = 1024;

/// The most hot-key samples in one time window. The sampler then drops half of them, and halves its rate.
pub(crate) const HOT_SAMPLES_MAX: usize = 1024;
/// The most keys of one request that are sampled for KVORUM.HOTKEYS.
pub(crate) const HOT_KEYS_OF_REQUEST_MAX: usize = 16;
/// The most bytes kept of a sampled key. Keys that differ only after this prefix count as one.
pub(crate) const HOT_KEY_BYTES_MAX: usize = 512;
/// The most keys that a process reports for KVORUM.HOTKEYS: the hottest ones.
pub(crate) const HOT_KEYS_MAX: usize = 256;

/// The most memory for the table of keys that tracking clients have read, including the overhead of each key
/// and reader. Beyond it some keys are invalidated although they have not changed.
pub const TRACKED_BYTES_MAX: usize = 256 << 20;
/// The overhead of one tracked key, counted towards [`TRACKED_BYTES_MAX`].
pub const TRACKED_KEY_BYTES: usize = 200;
/// The overhead of one reader of a tracked key, counted towards [`TRACKED_BYTES_MAX`].
pub const TRACKED_READER_BYTES: usize = 16;

/// After a front end has missed key changes, it invalidates all tracked keys. This is the most invalidations
/// that it sends in one event-loop iteration: a few milliseconds of work.
pub(crate) const SUSPECT_READERS_PER_TURN: usize = 8192;
/// Ticks after which an invalidation is repeated if it directly followed the reply to a read of its key. Also
/// the longest that an invalidation waits for the reply to the client's own write.
pub(crate) const INVALIDATION_DELAY_TICKS: usize = 3;

/// The most BCAST prefixes of one tracking client, since each new one is compared with all others.
pub const PREFIXES_MAX: usize = 1024;
/// The most bytes of all BCAST prefixes of one tracking client.
pub const PREFIXES_BYTES_MAX: usize = 64 << 10;

/// Ticks between two renewals of the subscription to a shard's feed of changed keys.
pub const FEED_RENEW_TICKS: u64 = 20;
/// Ticks without a renewal after which a shard's feed of changed keys counts as broken. This bounds how stale
/// a tracking client's cache can be.
pub const FEED_SILENCE_TICKS: u64 = 5 * FEED_RENEW_TICKS;
/// Ticks for which a primary keeps sending changed keys to a front end after that last renewed its request.
pub const FEED_LEASE_TICKS: u64 = 2 * FEED_SILENCE_TICKS;
/// Ticks that a front end keeps receiving changed keys after its last tracking client left, so that the next
/// tracking client need not wait.
pub const FEED_LINGER_TICKS: u64 = 500;
/// If the keys changed in one loop iteration exceed this many bytes, tracking treats all keys as changed.
pub const FEED_BATCH_BYTES_MAX: usize = 4 << 20;

/// The most batches of requests sent within one round trip. They are evenly spaced, so a request waits at
/// most for one such interval.
pub const FLIGHTS_PER_ROUND_TRIP: u64 = 16;

/// The fewest microseconds between sending two concurrent batches: several times a node's cost for one batch.
pub const FLIGHT_GAP_US_MIN: u64 = 200;

/// The number of batches that may be sent without a gap after a quiet period.
pub const FLIGHTS_AT_ONCE: u64 = 8;

/// With this many batches in flight no further one is sent in parallel, since their answers are late.
pub const FLIGHTS_MAX: usize = 32;

/// A batch is overdue after two mean round trips plus this many microseconds.
pub const FLIGHT_LATE_US: u64 = 100_000;

/// A round trip counts towards the minimum for the current and the next period of this many microseconds.
pub const ROUND_TRIP_WINDOW_US: u64 = 5_000_000;

/// Several multi-client batches may be in flight at once only if even the quickest round trip takes at least
/// this many microseconds. Otherwise fewer batches are better, since each costs a shard two log entries.
pub const FAR_BURST_US: u64 = 3_000;

/// The highest staleness that `local-reads` accepts, in milliseconds. ReadIndex rounds renew while reads
/// continue, so more would only keep a partitioned node answering. More is refused, also at start-up.
pub const STALENESS_MS_MAX: u32 = 60_000;

/// Ticks that a shard may work on a search past the request deadline: five minutes. The shard may have to
/// scan keys that are not indexed yet, and stops the search itself at its own work limit.
pub(crate) const SEARCH_GRACE_TICKS: u64 = 30_000;

/// Ticks for which searches cache which slots share a shard. If two shards merge meanwhile, the resulting
/// shard gets two queries for each search.
pub(crate) const SEARCH_DIVISION_TICKS: u64 = 1000;

/// The most open FT.AGGREGATE cursors at one front end. A further one is refused.
pub(crate) const CURSORS_MAX: usize = 1024;

/// The most memory for the unread rows of all FT.AGGREGATE cursors. A cursor that would exceed it is refused.
pub(crate) const CURSORS_BYTES_MAX: usize = 256 << 20;

/// The most memory for the rows that large searches merge at a front end. Beyond it the searches wait.
pub(crate) const SEARCH_BYTES_MAX: usize = 512 << 20;

/// The memory budget of all large reads, as a multiple of [`crate::Config::buffer_bytes`]: an eighth of a
/// node's memory. Beyond it they wait.
pub(crate) const LARGE_READ_BUFFERS: usize = 4;

/// A search or a reply of at most this many bytes never waits for the memory budget of large reads.
pub const SMALL_READ_BYTES: usize = 1 << 20;

/// The memory of a process without data: the binary, its threads, its log and the buffers of its links. The
/// rest, less the data, is its headroom: the memory that is free for requests.
pub const BASE_MEMORY_BYTES: u64 = 112 << 20;

/// A client's output of less than this many bytes is not counted against the free memory for replies.
pub(crate) const HOLDER_BYTES_MIN: usize = 256 << 10;

/// A reply up to this size is always allowed, even if no memory is free and its client reads nothing.
pub(crate) const SHORT_REPLY_BYTES: usize = 1 << 10;

/// A front end with less free memory than this reports it to the nodes, in steps of [`HEADROOM_STEP_BYTES`].
/// With more, any reply fits.
pub(crate) const REPORTED_HEADROOM_BYTES_MAX: usize = 2 * OUTPUT_BYTES_MAX;

/// Free memory up to this size counts fully as available to requests, and the rest only by three quarters.
/// The allocator leaves gaps between large blocks, which [`BASE_MEMORY_BYTES`] covers only up to this size.
pub(crate) const FULL_HEADROOM_BYTES_MAX: u64 = 400 << 20;

/// The free memory for requests is rounded down to a multiple of this, so that it seldom changes.
pub const HEADROOM_STEP_BYTES: u64 = 8 << 20;

/// A MULTI may queue the free memory divided by this, since EXEC copies the commands twice.
pub(crate) const QUEUE_COPIES: usize = 3;

/// Ticks that large searches wait for memory that other clients' unread replies fill. Then they are refused.
pub(crate) const UNREAD_SEARCH_TICKS_MAX: u64 = 3_000;

/// The error for a large read that is refused because unread replies fill the memory for large reads.
pub const UNREAD_REPLIES: &str = "TRYAGAIN replies that clients have not read fill the memory for large \
    reads; nothing was read. See 'omem' in CLIENT LIST";

/// The most keys in one DEL of FT.DROPINDEX DD. If a slot moves, they must fit one cross-shard transaction.
pub(crate) const DELETE_KEYS_MAX: usize = 256;

/// The most bytes of keys in one DEL of FT.DROPINDEX DD, unless a single key is longer.
pub(crate) const DELETE_BYTES_MAX: usize = 64 << 10;

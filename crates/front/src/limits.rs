//! The limits on everything that could grow without bound, each with its reason and the resulting refusal.
//!
//! Clients' connections are counted by the shell, which refuses those beyond its limit as Redis does.

use kvorum_kv::limits::VALUE_BYTES_MAX;

/// The most arguments of one request. A request with more is read, dropped and answered with an error.
pub(crate) const ARGS_MAX: u32 = 8 << 20;

/// A value may take 1/N of the process's memory, where N is this number, whatever `proto-max-bulk-len` says.
/// The reason is that a node briefly holds about five copies of the value.
pub(crate) const VALUE_MEMORY_DIVISOR: u64 = 8;

/// The default of `proto-max-bulk-len` is at most the process's memory divided by this. So is the total size
/// of the large requests that are being received.
pub(crate) const LARGE_REQUESTS_MEMORY_DIVISOR: u64 = 16;

/// The most bytes of all large requests together, so that small ones still fit in [`REQUEST_BYTES_MAX`].
/// Beyond it large requests wait, except that one at a time may always proceed.
pub(crate) const LARGE_REQUESTS_BYTES_MAX: usize = REQUEST_BYTES_MAX / 2;

/// The most unanswered requests of a non-cluster client. Beyond it the front end buffers the client's input
/// and stops reading its connection, so TCP applies backpressure.
pub const CLIENT_REQUESTS_MAX: u32 = 4096;

/// The most bytes of one client's unanswered requests. Beyond it its connection is not read. A single request
/// may be larger, and is then the only one.
pub const CLIENT_REQUEST_BYTES_MAX: usize = 4 << 20;

/// The most bytes of one client's unanswered requests while the total of all clients exceeds
/// [`crate::Config::buffer_bytes`]. Very many clients get less: an equal share of that total.
pub(crate) const RATIONED_BYTES_MAX: usize = 32 << 10;

/// The most waiting clients whose requests a node resumes in one turn, and the most whose held requests it
/// retries in one. Thousands can become ready together, and would hold up its heartbeats.
pub(crate) const RESUMES_PER_TURN: usize = 128;

/// However small a client's ration is, a read from its socket may bring this much. Less would cost too many
/// system calls.
pub(crate) const RATIONED_READ_BYTES_MIN: usize = 4 << 10;

/// The memory of a queued command beside its arguments: its place in the queue, the place of its reply, and
/// the allocator's rounding. For a GET that is most of it.
pub(crate) const MEMBER_OVERHEAD_BYTES: usize = 256;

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

/// The most bytes buffered for reads that were split by slot and still wait for some parts. The limit is
/// lower if memory is short. Beyond it such reads are refused with TRYAGAIN.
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

/// TIME ignores backward jitter of up to this many milliseconds in the estimate of the cluster's time. A
/// larger change means that a clock was set.
pub(crate) const TIME_WAVER_MS_MAX: u64 = 20;

/// Ticks for which a router keeps asking the nodes for the time after its own clock has jumped. Their clocks
/// may have jumped too. Nodes need one heartbeat to notice a forward jump, and two seconds for a backward
/// one.
pub(crate) const CLOCK_STEP_TICKS: u64 = 250;

/// Ticks without news of a blocked client, after which the front end checks that the node still has it in a
/// wait queue. Its wake-up depends on a single message from that node.
pub const STILL_TICKS: u64 = 3000;

/// Ticks between two PINGs to the node that forwards pub/sub messages to this router.
pub const SUBSCRIPTION_PING_TICKS: u64 = 100;

/// Ticks without an answer to a PING, after which the router closes its subscribers, and turns to another
/// node.
pub const SUBSCRIPTION_SILENCE_TICKS: u64 = 150;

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

/// Extra ticks for which a request that is in flight at its deadline still waits for the answer. Without
/// them, a request that is refused and retried many times would often end with an unknown outcome, although
/// its last refusal was about to arrive.
pub const ANSWER_GRACE_TICKS: u64 = 50;

/// The longest backoff before reconnecting to an unreachable node, in ticks. It doubles from one tick.
pub const DIAL_TICKS_MAX: u64 = 50;

/// Ticks of silence on a link with unanswered requests, after which the front end closes it. This exceeds a
/// node's own request deadline, by which the node answers in any case.
pub const LINK_SILENCE_TICKS: u64 = 800;

/// Ticks of silence after which a connection to a node is closed, if all its requests were retried elsewhere.
/// Once a partition heals, a new connection works at once, while TCP's backoff delays the old one by seconds.
pub(crate) const UNUSED_LINK_SILENCE_TICKS: u64 = 150;

/// If a node has not answered its requests for this many ticks, it may be down, so the front end asks other
/// nodes for the slot map. Only reads whose slot then has a new owner are resent; the others keep waiting.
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

/// Ticks that a client blocked on several shards has, once woken, to pop the element reserved for it. After
/// that the next blocked client is woken too.
pub const OFFER_TICKS: u64 = 50;

/// For each woken client that does not retry in time, this many extra blocked clients are woken. So if a
/// hundred workers are frozen, the next live one gets a job after four timeouts, not a hundred.
pub(crate) const SPARE_WAKES_PER_LAPSE: u64 = 3;

/// The most ticks that a multi-shard blocking pop waits for an earlier batch of pops on the same slots.
pub const SHARED_TRY_TICKS: u64 = 40;

/// The most retries of blocked clients' commands in one multi-shard batch. The others go in the next batch.
pub const SHARED_TRIES_MAX: usize = 256;

/// After this many refused batches, a blocked client's multi-shard command is sent alone, so that it gets its
/// own error. By then the batches have shrunk to single commands anyway.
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

/// The most keys that one connection may WATCH. Beyond it WATCH is refused. The limit bounds the work of
/// checking a new key for duplicates, and of checking all keys at EXEC.
pub const WATCHED_KEYS_MAX: usize = 4096;

/// The most bytes of the keys that one connection watches, since they are kept for as long as the client
/// likes. Beyond it WATCH is refused.
pub const WATCHED_BYTES_MAX: usize = 1 << 20;

/// The most bytes of replies to one transaction's keyless commands. Beyond it EXEC is refused. The limit is
/// needed since these replies are built in memory, and a short command can have a long one.
pub const ANSWERS_BYTES_MAX: usize = 16 << 20;

/// The most bytes of a blocking request, since it is kept for as long as its client likes. Beyond it the
/// request is refused.
pub const WAITING_BYTES_MAX: usize = 1 << 20;

const _: () = assert!(OUTPUT_BYTES_PAUSE < OUTPUT_BYTES_MAX);
const _: () = assert!(CLIENT_REQUEST_BYTES_MAX < REQUEST_BYTES_MAX);
const _: () = assert!(LINK_DOUBT_TICKS < LINK_SILENCE_TICKS);

/// How often a multi-slot read is tried without locks if it keeps conflicting with writes. After that, one
/// shard locks all its keys and runs it through the Raft log.
pub const READ_TRIES_MAX: u8 = 3;

/// The CPU time, in roughly nanoseconds, that one event-loop iteration spends on running scripts
/// speculatively (outside the Raft log). Further scripts wait for the next iteration.
pub(crate) const SPECULATION_UNITS_PER_TURN: u64 = 10_000_000;

/// The most times that a script running outside the Raft log may fetch keys from other nodes. It reruns after
/// each fetch, and may then ask for further keys. If it needs more fetches, it goes through the log.
pub(crate) const FETCH_ROUNDS_MAX: u8 = 64;

/// The most long scripts that run outside the Raft log at once. Each needs a thread and replica snapshots.
pub(crate) const LONG_SPECULATIONS_MAX: usize = 2;

/// Requests to a node may omit script texts that it already has. This limits the memory that it needs to fill
/// them back in: a text is sent anyway if its size times the connection's unanswered requests exceeds this.
pub(crate) const LINK_SAVED_BYTES_MAX: usize = 8 << 20;

/// The capacity of the cache of scripts that are known to write. When it is full, an arbitrary one is
/// evicted.
pub(crate) const WRITERS_MAX: usize = 4096;

/// The most calls in a row that go straight to the Raft log because their script has written before.
pub(crate) const WRITER_SKIPS_MAX: u8 = 100;

/// The most bytes of one user's ACL rules, which are sent with each script. Beyond it SETUSER is refused.
pub const USER_BYTES_MAX: usize = 64 << 10;

/// Ticks between two attempts to give a cluster its initial users from the ACL file.
pub const FIRST_USERS_TICKS: u64 = 10;

/// The timeout of one attempt to store the initial users, in ticks. A node that shuts down waits for it.
pub const FIRST_USERS_DEADLINE_TICKS: u64 = 200;

/// Ticks for which the reply to CONFIG SET `maxmemory` or `notify-keyspace-events` is delayed, so that the
/// new value applies to the client's next write. It takes that long for each node to receive the change, and
/// to report it to the primaries in a heartbeat.
pub const SETTING_SPREAD_TICKS: u64 = 20;

/// The ticks between a node's checks for an unfinished change of the catalog. It completes the change only at
/// the second such check in a row, since the change's own front end is normally faster.
pub(crate) const CATALOG_REPAIR_TICKS: u64 = 30;

/// The most entries of ACL LOG, unless `acllog-max-len` is set. The oldest entry is dropped first.
pub const DENIALS_MAX: usize = 128;

/// The default offset from a node's Redis Cluster port to its port that acts as a standalone Redis.
pub const REDIS_PORT_OFFSET: u16 = 150;

/// The most restarts of a command on all keys (such as KEYS), each because keys changed or moved between
/// slots while it ran. After that the client gets TRYAGAIN.
pub(crate) const SWEEP_TRIES_MAX: u32 = 16;

/// How often a count, a listing or a search may conflict with writes before it pauses them. A pause may have
/// to be waited for, so a quick read tries again without one.
pub(crate) const UNPAUSED_TRIES_MIN: u32 = 3;

/// Replaces [`UNPAUSED_TRIES_MIN`] while pauses are in such demand that reads wait long for them.
pub(crate) const UNPAUSED_TRIES_MAX: u32 = 10;

/// The shortest time limit, in ms, that a read sets for a step of its pause of writes. The limit doubles each
/// time that it proves too short, up to [`kvorum_kv::limits::PAUSE_MS_MAX`].
pub(crate) const PAUSE_MS_MIN: u64 = 40;

/// The most pipelined commands of one client in a batch. The others go in the next batch.
pub const BURST_MEMBERS_MAX: usize = 2048;

/// The size limit of a batch, in bytes plus [`ARG_COST`] per argument: a few milliseconds of work.
pub const BURST_COST_MAX: usize = 1 << 20;

/// The largest command that may join a batch, in bytes plus [`ARG_COST`] per argument. A larger one goes
/// alone.
pub const MEMBER_COST_MAX: usize = BURST_COST_MAX / 2;

/// The bytes that each argument adds to a batch's cost, since it may be a key to lock and look up.
pub const ARG_COST: usize = 64;

/// After a refusal, a client's batch size drops to one command, and grows by this factor with each success.
pub const BURST_GROWTH: usize = 4;

/// A pipeline splits into runs of consecutive commands for one shard. Up to this many runs are sent one by
/// one, at two round trips each (fewer at a local primary). More runs go as one cross-shard batch, which
/// takes three round trips.
pub const STRETCHES_MAX: usize = 2;

/// The most emptied queues that are kept for reuse.
pub(crate) const SPARE_QUEUES_MAX: usize = 256;

/// The most commands that a queue has room for if it is kept for reuse, so that all kept ones take 1 MiB.
pub(crate) const SPARE_MEMBERS_MAX: usize = 32;

/// The most buffers of answered commands that are kept for reuse.
pub(crate) const SPARE_BUFFERS_MAX: usize = 2048;

/// The largest buffer of a command that is kept for reuse, so that all kept ones take at most 1 MiB.
pub(crate) const SPARE_BUFFER_BYTES_MAX: usize = 512;

/// The estimated nanoseconds after which a read batch runs no further command, so that its turn ends.
pub(crate) const READ_BATCH_UNITS: u64 = 10_000_000;

/// The bytes of replies after which a read batch runs no further command, so that they are sent first.
pub(crate) const READ_BATCH_REPLY_BYTES: u64 = 4 << 20;

/// The fewest reads before a pipeline's first write, or after its last, that stay out of the log. They cost
/// a round of their own, and save each replica their work.
pub(crate) const UNLOGGED_READS_MIN: usize = 4;

/// Under overload, multi-client batches are throttled so that each is answered within about this many ticks.
/// If one took longer, the shard that runs it would start to resend its requests to other shards.
pub(crate) const BURST_WINDOW_TICKS: usize = 15;

/// The cost of shared bursts of one kind that may always be in flight.
pub(crate) const BURST_WINDOW_COST_MIN: usize = BURST_COST_MAX / 2;

/// Replaces [`BURST_WINDOW_COST_MIN`] for scripts, unless a node is far away. Scripts borrow values, which is
/// far more work for each byte.
pub(crate) const SCRIPT_WINDOW_COST_MIN: usize = 32 << 10;

/// The most ticks for which the next multi-client batch is held back while the previous one is in flight.
pub const SHARED_BURST_TICKS: u64 = 3;

/// The most batches that a front end has in flight to the one shard that coordinates cross-shard batches.
pub(crate) const EPOCH_BURSTS_MAX: usize = 4;

/// The most times that a refused cross-shard batch is resent to the coordinating shard, a tick or more apart.
/// The retries outlast the brief time for which a moving slot refuses requests.
pub(crate) const EPOCH_TRIES_MAX: u8 = 25;

/// Ticks after a slot has lost its primary, during which cross-shard batches that need the slot wait for a
/// new primary instead of being sent separately for each client.
pub(crate) const POSTPONED_TICKS_MAX: u64 = 100;

/// Ticks for which a front end stops sharing batches after a shared one was refused. This applies both to
/// commands batched with those of other front ends, and to scripts batched with those of other clients.
pub(crate) const SHARING_PAUSE_TICKS: u64 = 100;

/// How long scripts stay out of batches after one has published a message.
pub(crate) const PUBLISHING_PAUSE_TICKS: u64 = 6000;

/// The largest mean size of the scripts' texts in a run. Each member carries its text, and a burst only one.
pub(crate) const MEMBER_TEXT_BYTES_MAX: usize = 1024;

/// The most ticks for which a front end stops merging its cross-shard batches with those of other front ends
/// after refusals. The pause doubles up to this limit while its unmerged batches fail too.
pub(crate) const EPOCH_PAUSE_TICKS_MAX: u64 = 1_000;

/// The most keys that a client's scripts may have and still be batched with other clients' scripts. Commands
/// with more keys than this are also ignored when finding slots that are often used together.
pub(crate) const SHARED_KEYS_MAX: usize = 32;

/// A front end remembers at most so many keys at which batches have stopped. Only hot keys matter.
pub(crate) const STOPPED_KEYS_MAX: usize = 64;

/// Ticks for which writes of a key join shared bursts, after a batch has stopped at that key and a write over
/// shards has needed such a burst. Then they try a batch again.
pub(crate) const STOPPED_KEYS_TICKS: u64 = 100;

/// A shard stays the common home of a front end's bursts for so many ticks after one has last used it.
pub(crate) const COMMON_HOME_TICKS: u64 = 100;

/// Under overload, the commands of a client that has closed its connection wait for room for so many ticks.
/// Then they are dropped. A client that has closed only its sending side gets `TRYAGAIN`.
pub const ABANDONED_TICKS: u64 = 100;

/// Ticks for which a command over shards waits for a slot that is about to move, or for a stalled shard. Then
/// it goes alone.
pub(crate) const AVOIDED_WAIT_TICKS: u64 = 100;

/// The most missed ticks by which windows decay at once.
pub(crate) const DECAY_TICKS_MAX: u64 = 100;

/// Under overload, the batches for a shard are throttled so that each is answered within about so many ticks.
pub(crate) const BATCH_WINDOW_TICKS: usize = 100;

/// The cost of a shard's batches that may always be in flight.
pub(crate) const BATCH_WINDOW_COST_MIN: usize = BURST_COST_MAX;

/// What a client's run in a batch costs in its window, beside its bytes. A short command may be a long
/// script, so a shard gets at most 64 runs before it has shown how fast it answers them.
pub(crate) const RUN_COST: usize = BATCH_WINDOW_COST_MIN / 64;

/// So many lone writes of the same window may always be in flight.
pub(crate) const LONE_WRITES_MIN: usize = 2;

/// Under overload, a lone write may take so many times as long as the quickest one of its window.
pub(crate) const LONE_LATENCY_FACTOR: usize = 3;

/// The most ticks that a lone write may take under overload. With more it would near its deadline.
pub(crate) const LONE_LATENCY_TICKS_MAX: usize = 100;

/// Only so many keys of a lone write are examined, to find its shards and its rivals.
pub(crate) const LONE_KEYS_SEEN: usize = 256;

/// A node counts as far away if a round trip to it takes this many microseconds. With such a node, a front
/// end does not have its cross-shard batches merged with those of other front ends. Merged batches run one at
/// a time, which is slow over long distances.
pub(crate) const FAR_LINK_US: u64 = 1_500;

/// Replaces [`FAR_LINK_US`] until a link was measured without load.
pub(crate) const FAR_BUSY_LINK_US: u64 = 10_000;

/// After this many slow PINGs a node can count as far away. The interval between PINGs is then multiplied by
/// the same number.
pub(crate) const FAR_PROBES: u32 = 20;

/// Ticks between two PINGs that measure whether a node is near or far away.
pub(crate) const PROBE_TICKS: u64 = 5;

/// Scripts count as contended if several clients use the same key in over 1/N of them (N is this number).
pub(crate) const CONTENDED_SHARE_DIVISOR: usize = 8;

/// The number of recent scripts that are examined to decide whether clients contend for keys.
pub(crate) const CONTENDED_SCRIPTS_SEEN: usize = 32;

/// For this many ticks after clients' scripts used the same keys, they share bursts and a common home, so
/// that they do not wait for each other's locks.
pub(crate) const CONTENDED_TICKS: u64 = 200;

/// Sets when a slot is hot: if more than 1/N of a multi-shard batch's commands use it, N being this number.
/// The shard of the hottest such slot coordinates the batch.
pub const HOT_SHARE_DIVISOR: usize = 8;

/// After a pipelined command times out, later ones still get 1/N of the request timeout (N is this number).
pub const STALLED_GRACE_DIVISOR: u64 = 5;

/// With `pipeline-order key`, a multi-slot command uses the connection's main queue, and this many
/// single-slot commands may follow it there. The next one waits until that queue is empty, and uses a per-key
/// queue.
pub const MAIN_QUEUE_GUESTS_MAX: usize = 64;

/// Ticks between a busy node's notices to its peers and routers, which then postpone request deadlines. A
/// node that is busy for a shorter time sends none.
pub(crate) const PAUSE_REPORT_TICKS: u64 = 20;

/// A node whose event loop misses this many ticks in a row is short of CPU time, and tells its peers.
pub(crate) const STARVED_TICKS: u64 = 10;

/// A starved node may be silent for so many times its missed ticks, since its next turns may be longer still.
pub(crate) const STARVED_SILENCE_FACTOR: u64 = 10;

/// The longest silence of a starved node. It delays the replacement of a node that fails meanwhile.
pub(crate) const STARVED_SILENCE_TICKS_MAX: u64 = 200;

/// Replaces [`ANSWER_GRACE_TICKS`] for a write while a node is short of CPU time. That node counts its own
/// deadline in ticks too, and misses many.
pub(crate) const STARVED_ANSWER_GRACE_TICKS: u64 = 300;

/// The longest that busy shards may postpone request deadlines, as a multiple of `request-work-limit`. If
/// that setting is below its default, the default is used.
pub(crate) const PAUSE_WORK_LIMITS_MAX: u64 = 12;

/// A request or a MULTI of this many bytes may stall the node, so it postpones all request deadlines.
pub(crate) const LARGE_REQUEST_BYTES: usize = 8 << 20;

/// Ticks by which all request deadlines are postponed while a large request arrives. It may stall the node.
pub(crate) const LARGE_REQUEST_TICKS: u64 = 400;

/// Ticks between two reports of each primary's last log index to the front ends. Any write sent later has a
/// higher index. A replica that is asked whether such a write ran uses this bound to tell whether the write
/// might be hidden in a snapshot.
pub(crate) const LED_INDEX_TICKS: u64 = 10;

/// Milliseconds after which a router that has not answered a relayed command counts as down. The link of a
/// machine that has died stays open for many minutes, and would make every CLIENT PAUSE fail as long.
pub(crate) const ROUTER_SILENT_MS: u64 = 30_000;

/// Ticks that a node waits for its routers to answer a command such as CLIENT LIST. A silent one is left out.
pub(crate) const RELAY_TICKS_MAX: u64 = BROADCAST_TICKS_MAX / 2;

/// The ticks between the requests by which a front end with a MONITOR client asks all others for their lines.
pub(crate) const MONITOR_RENEW_TICKS: u64 = 20;
/// The ticks after the last such request for which a front end sends its lines.
pub(crate) const MONITOR_LEASE_TICKS: u64 = 500;
/// The most bytes of MONITOR lines that a front end sends in one turn. More are replaced by a notice.
pub(crate) const MONITOR_BATCH_BYTES_MAX: usize = 16 << 20;

/// Milliseconds between two reports of subscriber counts to a node, if nothing changes.
pub(crate) const SUBSCRIBER_COUNTS_HEARTBEAT_MS: u64 = 500;

/// Milliseconds for which a node trusts a peer's list of subscribed channels, and forwards only their
/// messages to that peer. It is long enough for one periodic report to be late.
pub(crate) const SUBSCRIBER_COUNTS_LEASE_MS: u64 = 1_200;

/// The most milliseconds that SUBSCRIBE waits until all other nodes know of the subscription. By then even a
/// silent node has stopped trusting this node's older subscriber counts, and forwards all messages.
pub const CONFIRMATION_MS_MAX: u64 = SUBSCRIBER_COUNTS_LEASE_MS + 300;
/// Milliseconds for which a node that has just started waits for another to connect, before it finds that one
/// silent. Its publishers wait as long, since the other node may have subscribers.
pub const FIRST_CONTACT_MS_MAX: u64 = 2 * CONFIRMATION_MS_MAX;

/// Milliseconds without a report from a node, after which the reply to PUBLISH omits that node's subscribers.
pub(crate) const SUBSCRIBER_COUNTS_FORGET_MS: u64 = 2_500;

/// A pub/sub message of at least this many bytes goes to other nodes in a network frame of its own, which is
/// shared by all of them. Batched with other messages, it might be copied for each node.
pub(crate) const SHARED_MESSAGE_BYTES_MIN: usize = 64 << 10;

/// The work that one event-loop iteration may spend on new pub/sub messages: a few milliseconds. One unit is
/// matching one byte of a pattern. Delivering queued messages has a separate budget of the same size, and so
/// has forwarding to other nodes.
pub(crate) const MESSAGE_STEPS_PER_TURN: u64 = 1_000_000;
/// The cost of writing a message to one subscriber. One unit is the work of matching one byte of a pattern.
pub(crate) const MESSAGE_STEPS_PER_RECEIVER: u64 = 20;
/// Writing this many bytes of a message to one subscriber counts as one more unit of work.
pub(crate) const MESSAGE_BYTES_PER_STEP: usize = 16;
/// Up to this many unsent bytes, a subscriber gets its own copy of each message, which saves socket writes.
/// Subscribers with more unsent bytes share one buffer per message.
pub(crate) const COPIED_OUTPUT_BYTES_MAX: usize = 64 << 10;
/// A pub/sub message shorter than this is copied for each subscriber, since sharing would save little memory.
pub(crate) const COPIED_MESSAGE_BYTES_MAX: usize = 64;
/// The most pub/sub messages that are sent to other nodes in one event-loop iteration. Further ones wait.
pub(crate) const ROUTED_MESSAGES_PER_TURN: usize = 32 << 10;
/// The most bytes of other nodes' unconfirmed messages that await delivery during an upgrade. Further ones
/// are dropped, and that is logged.
pub(crate) const MESSAGE_BACKLOG_BYTES_MAX: usize = 256 << 20;

/// The bytes of messages after which the next go into another batch, so that little is repeated after a loss.
pub(crate) const MESSAGE_BATCH_BYTES: usize = 256 << 10;
/// The bytes of messages that may be on their way to one node, or wait there. Further ones wait at the
/// sender.
pub(crate) const MESSAGE_WINDOW_BYTES: usize = 4 << 20;
/// The bytes of unconfirmed messages for one node, beyond which publishers and the sender's primaries pause.
pub(crate) const MESSAGE_OUTBOX_BYTES_MAX: usize = 32 << 20;
/// Milliseconds for which a live node may confirm no message. Then it is given up, and closes its
/// subscribers.
pub(crate) const MESSAGE_STALL_MS: u64 = 3_000;
/// Ticks between two requests for a node's status, while it has yet to confirm something.
pub(crate) const STATUS_PROBE_TICKS: u64 = 5;
/// Milliseconds within which a silent node has been told that it is silent, if anything reaches it.
pub(crate) const SILENCE_SPREAD_MS: u64 = 2 * SUBSCRIBER_COUNTS_HEARTBEAT_MS;
/// Milliseconds after the last status of a process for which a node warns the nodes that it did not know. The
/// process may acknowledge messages until it is found silent and a lease ends, and a warning may be lost.
pub(crate) const STRANGER_FORGET_MS: u64 = 3 * CONFIRMATION_MS_MAX;
/// Milliseconds for which a node remembers how far it has received the messages of a process that has ended.
pub(crate) const ORIGIN_FORGET_MS: u64 = 60_000;
/// Milliseconds that a node in shutdown waits for its routers to move. Then they close their subscribers.
pub(crate) const HANDOVER_MS_MAX: u64 = 4_000;
/// The terms of each shard for which a node remembers how far their messages are published.
pub(crate) const MARKED_TERMS_MAX: usize = 3;
/// The memory in which a replica notes the channels of its last scripts. If a failover may have lost older
/// messages, it closes all subscribers instead of those of these channels.
pub(crate) const NOTED_CHANNELS_BYTES_MAX: usize = 512 << 10;

/// One client's subscriptions may use 1/N of the process's memory, where N is this number. Beyond that
/// SUBSCRIBE is refused. A limit is needed since a client can keep its subscriptions for ever.
pub(crate) const SUBSCRIPTION_MEMORY_DIVISOR: u64 = 16;

/// The subscriptions of one client may take this many bytes, however small the process is.
pub(crate) const SUBSCRIPTION_BYTES_MIN: u64 = 16 << 20;

/// The most bytes of one client's subscriptions. It bounds the cleanup work when the client disconnects.
pub(crate) const SUBSCRIPTION_BYTES_MAX: u64 = 48 << 20;

/// The cluster's metadata has a size limit. Search synonyms and dictionaries must leave this many bytes of it
/// free, so that there is room for users, settings, and the records of backups and standby clusters.
pub(crate) const CATALOG_RESERVE_BYTES: usize = 256 << 10;

/// The most bytes of channel names in one report of subscriber counts. More names go in further reports.
pub(crate) const SUBSCRIBER_COUNTS_MESSAGE_BYTES: usize = 256 << 10;

/// The most arguments of a request in the slow log. As in Redis, the last is replaced by a count of the rest.
pub(crate) const SLOW_ARGUMENTS_MAX: usize = 32;
/// The most bytes of an argument in the slow log, as in Redis. A suffix says how many bytes were cut off.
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
/// The memory for the keys that change while scripts of tracking clients run. Beyond it, the keys that those
/// scripts have read are invalidated although they may not have changed.
pub(crate) const RECENT_CHANGES_BYTES_MAX: usize = 4 << 20;
/// The most BY and GET patterns of SORT that are tracked, since each changed key is compared with all of
/// them. Beyond it the sorted keys are invalidated although they have not changed.
pub(crate) const TRACKED_PATTERNS_MAX: usize = 256;
/// The memory for those patterns and their sorted keys, with the same effect.
pub(crate) const TRACKED_PATTERN_BYTES_MAX: usize = 4 << 20;

/// The most invalidations per event-loop iteration (a few milliseconds of work) when all tracked keys must be
/// invalidated. That happens after a front end has missed reports of changed keys.
pub(crate) const SUSPECT_READERS_PER_TURN: usize = 8192;
/// Ticks after which an invalidation is sent again, if it directly followed the reply to a read of its key.
/// This is also the longest that an invalidation is held back for the reply to the client's own write.
pub(crate) const INVALIDATION_DELAY_TICKS: usize = 3;

/// The most BCAST prefixes of one tracking client, since each new one is compared with all others.
pub const PREFIXES_MAX: usize = 1024;
/// The most bytes of all BCAST prefixes of one tracking client.
pub const PREFIXES_BYTES_MAX: usize = 64 << 10;

/// Ticks between two renewals of the subscription to a shard's feed of changed keys.
pub const FEED_RENEW_TICKS: u64 = 20;
/// A subscription to a shard's changed keys counts as broken if it could not be renewed for this many ticks.
/// This bounds how stale the cache of a CLIENT TRACKING client can be.
pub const FEED_SILENCE_TICKS: u64 = 5 * FEED_RENEW_TICKS;
/// Ticks for which a primary keeps sending changed keys to a front end that does not renew its subscription.
pub const FEED_LEASE_TICKS: u64 = 2 * FEED_SILENCE_TICKS;
/// Ticks that a front end keeps receiving changed keys after its last tracking client left, so that the next
/// tracking client need not wait.
pub const FEED_LINGER_TICKS: u64 = 500;
/// If the keys changed in one loop iteration exceed this many bytes, tracking treats all keys as changed.
pub const FEED_BATCH_BYTES_MAX: usize = 4 << 20;

/// The most batches of requests sent within one round trip. They are evenly spaced, so a request waits at
/// most for one such interval.
pub const FLIGHTS_PER_ROUND_TRIP: u64 = 16;

/// The shortest gap between overlapping batches, in microseconds: several times a node's CPU time for one.
pub const FLIGHT_GAP_US_MIN: u64 = 200;

/// The number of batches that may be sent without a gap after a quiet period.
pub const FLIGHTS_AT_ONCE: u64 = 8;

/// The most batches in flight at once. With this many unanswered, no further one is sent in parallel.
pub const FLIGHTS_MAX: usize = 32;

/// A batch is overdue after two mean round trips plus this many microseconds.
pub const FLIGHT_LATE_US: u64 = 100_000;

/// The length of a measurement window in microseconds. The minimum round trip is taken over the last two.
pub const ROUND_TRIP_WINDOW_US: u64 = 5_000_000;

/// Several multi-client batches may be in flight at once only if even the quickest round trip takes at least
/// this many microseconds. Otherwise fewer batches are better, since each costs a shard two log entries.
pub const FAR_BURST_US: u64 = 3_000;

/// The highest staleness that `local-reads` accepts, in milliseconds. More would gain nothing, since reads
/// keep starting new ReadIndex rounds. It would only let a partitioned node answer for longer.
pub const STALENESS_MS_MAX: u32 = 60_000;

/// Ticks that a shard may work on a search past the request deadline: five minutes. The shard may have to
/// scan keys that are not indexed yet, and stops the search itself at its own work limit.
pub(crate) const SEARCH_GRACE_TICKS: u64 = 30_000;

/// Ticks for which a front end caches how the slots divide into shards, to ask all shards at once. If slots
/// move meanwhile, a shard may get the same search twice.
pub(crate) const DIVISION_TICKS: u64 = 1000;

/// The most open FT.AGGREGATE cursors at one front end. A further one is refused.
pub(crate) const CURSORS_MAX: usize = 1024;

/// The most memory for the unread rows of all FT.AGGREGATE cursors. A cursor that would exceed it is refused.
pub(crate) const CURSORS_BYTES_MAX: usize = 256 << 20;

/// The most memory in which a front end merges the shards' search results. Beyond it large searches wait.
pub(crate) const SEARCH_BYTES_MAX: usize = 512 << 20;

/// The memory for all large reads together, as a multiple of [`crate::Config::buffer_bytes`]. That comes to
/// an eighth of a node's memory. Further large reads wait.
pub(crate) const LARGE_READ_BUFFERS: usize = 4;

/// A search or a reply of at most this many bytes never waits for the memory budget of large reads.
pub const SMALL_READ_BYTES: usize = 1 << 20;

/// The memory that a process needs without any data: for the binary, threads, log and connection buffers.
/// What remains after this and the data is free for requests, and is called headroom.
pub const BASE_MEMORY_BYTES: u64 = 112 << 20;

/// A client's output of less than this many bytes is not counted against the free memory for replies.
pub(crate) const HOLDER_BYTES_MIN: usize = 256 << 10;

/// A reply up to this size is always allowed, even if no memory is free and its client reads nothing.
pub(crate) const SHORT_REPLY_BYTES: usize = 1 << 10;

/// A front end with less free memory than this reports it to the nodes, in steps of [`HEADROOM_STEP_BYTES`].
/// With more, any reply fits.
pub(crate) const REPORTED_HEADROOM_BYTES_MAX: usize = 2 * OUTPUT_BYTES_MAX;

/// Free memory up to this size is all available to requests. Of any more, only three quarters are, to allow
/// for allocator fragmentation. Up to this size, [`BASE_MEMORY_BYTES`] covers the fragmentation.
pub(crate) const FULL_HEADROOM_BYTES_MAX: u64 = 400 << 20;

/// The free memory for requests is rounded down to a multiple of this, so that it seldom changes.
pub const HEADROOM_STEP_BYTES: u64 = 8 << 20;

/// The commands in a MULTI may take the free memory divided by this, since EXEC makes two more copies.
pub(crate) const QUEUE_COPIES: usize = 3;

/// Ticks that a large search waits while unsent replies use up the memory budget. It is then refused.
pub(crate) const UNREAD_SEARCH_TICKS_MAX: u64 = 3_000;

/// The error for a large read when replies that clients have not yet fetched use up the memory budget.
pub const UNREAD_REPLIES: &str = "TRYAGAIN replies that clients have not read fill the memory for large \
    reads; nothing was read. See 'omem' in CLIENT LIST";

/// The most requests that suit a front thread which a client must send in a row before it moves there again.
/// A move costs about as much as ten requests.
pub(crate) const SETTLING_REQUESTS_MAX: u16 = 1000;

/// A front thread that has been idle for so long returns its clients. It then needs no ticks, and sleeps.
pub(crate) const IDLE_THREAD_MS: u64 = 10_000;

/// The most keys in each DEL that FT.DROPINDEX DD sends. They must fit into one cross-shard transaction, in
/// case a slot moves meanwhile.
pub(crate) const DELETE_KEYS_MAX: usize = 256;

/// The most bytes of keys in one DEL of FT.DROPINDEX DD, unless a single key is longer.
pub(crate) const DELETE_BYTES_MAX: usize = 64 << 10;

/// The most names in a line of the audit log, which only counts the others. One request can have a million.
pub(crate) const AUDITED_NAMES_MAX: usize = 32;

/// The most bytes that the audit log shows of a name, so that no client can fill a disk with one request.
pub(crate) const AUDITED_NAME_BYTES_MAX: usize = 256;

/// The most bytes of the setting `audit-keys`, whose patterns every write is matched against.
pub(crate) const AUDITED_PATTERNS_BYTES_MAX: usize = 4096;

/// The most steps for matching a key against an operator's pattern. Beyond that, the key counts as matching.
pub(crate) const KEY_PATTERN_STEPS_MAX: u64 = 1 << 20;

//! Everything that could grow without bound, with its reason, and who is told "no" and how.
//!
//! Clients' connections are counted by the shell, which refuses those beyond its limit as Redis does.

use kvorum_kv::limits::VALUE_BYTES_MAX;

/// The arguments of one request. A request with more is read, dropped and answered with an error.
pub(crate) const ARGS_MAX: u32 = 8 << 20;

/// A value has at most the memory of the process divided by this, whatever `proto-max-bulk-len` says: a node
/// holds about five copies of it for a moment.
pub(crate) const VALUE_MEMORY_DIVISOR: u64 = 8;

/// The same for the default of that setting, and for all large requests of clients together.
pub(crate) const LARGE_REQUESTS_MEMORY_DIVISOR: u64 = 16;

/// The most bytes of those requests together, so that others find room in [`REQUEST_BYTES_MAX`]. One may
/// always go on, and further ones wait.
pub(crate) const LARGE_REQUESTS_BYTES_MAX: usize = REQUEST_BYTES_MAX / 2;

/// Requests of a one-Redis client that are not answered. Beyond it the client's input is kept and
/// its connection not read: TCP tells the client.
pub const CLIENT_REQUESTS_MAX: u32 = 4096;

/// Bytes of requests of one client that are not answered. Beyond it its connection is not read. One
/// request may be larger than this; then it is the only one.
pub const CLIENT_REQUEST_BYTES_MAX: usize = 4 << 20;

/// The same while all clients together have more than [`crate::Config::buffer_bytes`].
pub(crate) const RATIONED_BYTES_MAX: usize = 32 << 10;

/// Bytes of input that one client may have waiting behind its unanswered requests. Beyond it its connection
/// is not read.
pub const CLIENT_HELD_BYTES_MAX: usize = 1 << 20;

/// The same for a client that does not read its replies while it writes.
pub const CHOKED_HELD_BYTES_MAX: usize = 256 << 20;

/// The same for all such clients together.
pub const ALL_HELD_BYTES_MAX: usize = 512 << 20;

/// Reply bytes waiting for one client. Beyond it its further input is not run.
pub const OUTPUT_BYTES_PAUSE: usize = 1 << 20;

pub use kvorum_resp::limits::OUTPUT_BYTES_MAX;

/// Bytes of all requests that are not answered. Beyond it requests are refused with TRYAGAIN: they have not
/// happened. Without it a front end whose nodes are away collects requests until it is out of memory.
pub const REQUEST_BYTES_MAX: usize = 512 << 20;

/// Bytes of answers to parts of reads that wait for other parts, if the headroom allows it. Beyond it such
/// reads are refused with TRYAGAIN.
pub const GATHERED_BYTES_MAX: usize = 512 << 20;

/// Requests on one link that are not answered. Beyond it they wait for their turn here, where they
/// still can go to another node.
pub const LINK_REQUESTS_MAX: usize = 8192;

/// Bytes that a link's socket has not taken. Beyond it requests wait for their turn here.
pub const LINK_BYTES_MAX: usize = 4 << 20;

/// Bytes of one unfinished reply of a node. Beyond it the link is given up: it is more than a node lets
/// anybody's output grow to.
pub const REPLY_BYTES_MAX: usize = 2 * OUTPUT_BYTES_MAX;

/// Nodes that a front end talks to, their ports for replicas counted too. Beyond it addresses that it is
/// sent to are not believed.
pub const NODES_MAX: usize = 2048;

/// Ticks between two questions for the map: ten a second, of all nodes together. Redirects bridge the gap.
pub const MAP_TICKS_MIN: u64 = 10;

/// Ticks after which the map is asked for again though nothing calls for it: a node that was added and owns
/// nothing yet is known by then.
pub const MAP_TICKS_MAX: u64 = 500;

/// The same while a client waits for keys: if their primary fell silent, only the map says who has them now.
pub const WAITS_MAP_TICKS: u64 = 100;

/// An estimate of the cluster's time may waver by this many milliseconds. TIME does not step back for that. A
/// larger change means that a clock was set.
pub(crate) const TIME_WAVER_MS_MAX: u64 = 20;

/// For so many ticks after its clock was set, a router keeps asking for the time. Nodes need a heartbeat to
/// see that a peer's clock went forward, and two seconds to forget one that went back.
pub(crate) const CLOCK_STEP_TICKS: u64 = 250;

/// Ticks after which a node is asked whether a client of which it said nothing still is queued there.
/// What the client waits for hangs on one message of the node.
pub const STILL_TICKS: u64 = 3000;

/// Ticks between two questions whether the node is there that tells the router of messages.
pub const SUBSCRIPTION_PING_TICKS: u64 = 100;

/// Ticks without an answer after which another node is listened to.
pub const SUBSCRIPTION_SILENCE_TICKS: u64 = 50;

/// Bytes that may wait to be sent to one who listens when another message comes. Beyond it its connection is
/// closed, as by Redis: what is said goes on, and nobody else should wait for one who does not read.
/// `client-output-buffer-limit` changes it.
pub const LISTENER_BYTES_MAX: usize = 32 << 20;

/// Redirects that a request follows at once. After them it waits a little before each: two nodes that send
/// it to each other know more a little later.
pub const REDIRECTS_AT_ONCE: u32 = 3;

/// The longest pause before a refused request is sent again, in ticks. The first is one tick, and each is
/// twice the one before.
pub const BACK_OFF_TICKS_MAX: u64 = 16;

/// Ticks that a request which is at a node at its deadline may still wait for the answer, before its outcome
/// is called unknown. A node that refuses does so at once; without this a request that is refused again and
/// again, and so happens to be on its way at its deadline, would end as unknown.
pub const ANSWER_GRACE_TICKS: u64 = 50;

/// The longest pause before a node that does not answer is dialled again, in ticks; begins as above.
pub const DIAL_TICKS_MAX: u64 = 50;

/// Ticks without a word on a link that owes replies, after which it is given up. Longer than a node's own
/// deadline, at which it answers whatever it has.
pub const LINK_SILENCE_TICKS: u64 = 800;

/// The same for a link with receipts whose sub-requests have all gone elsewhere. TCP retries ever more
/// slowly, so after a partition a new link works seconds before the old one would.
pub(crate) const UNUSED_LINK_SILENCE_TICKS: u64 = 150;

/// Ticks without a word on a link that owes replies, after which others are asked for the map: the node may
/// be stopped. What is on the link stays there, but for reads of slots that have another owner by then.
pub const LINK_DOUBT_TICKS: u64 = 50;

/// Ticks that a request waits for what the nodes know. Then it is run without that.
pub const BROADCAST_TICKS_MAX: u64 = 100;

/// Unknown scripts of one request that the nodes are asked for. The others count as unknown.
pub const BROADCAST_SCRIPTS_MAX: usize = 1024;

/// Ticks between two looks at the deadlines of sub-requests.
pub const DEADLINE_LOOK_TICKS: u64 = 5;

/// Ticks beyond the deadline of a request for which a router that is to end waits for its clients.
pub const STOP_GRACE_TICKS: u64 = 100;

/// Requests of one connection that wait for replies. Beyond it the connection is not read: TCP tells
/// the client.
pub const CONNECTION_REQUESTS_MAX: u32 = 16 << 10;

/// Ticks within which a front end tries a client again that waits for keys, after it was told to. One that
/// does not loses its place in the queue: others must not wait behind it.
pub const COMES_AGAIN_TICKS: u64 = 20;

/// Ticks for which an element stays offered to a client that waits in several shards. They include its whole
/// try. Then the next client is woken too.
pub const OFFER_TICKS: u64 = 50;

/// The further waiters that are woken for each one that did not come. So a hundred frozen workers hold a job
/// up for four lapses, and not for a hundred.
pub(crate) const SPARE_WAKES_PER_LAPSE: u64 = 3;

/// Ticks for which tries over shards wait for a burst with the same slots. Then the next goes beside it.
pub const SHARED_TRY_TICKS: u64 = 40;

/// Tries over shards in one burst. The others go in the next.
pub const SHARED_TRIES_MAX: usize = 256;

/// Refused bursts after which a try goes as a plain request, and gets its own error. The bursts have shrunk
/// to single tries by then.
pub const SHARED_TRIES_REFUSED_MAX: u32 = 6;

/// Bytes of a message to those who listen, its channel included. A longer one is refused: every other node
/// gets it as one frame.
pub const MESSAGE_BYTES_MAX: usize = VALUE_BYTES_MAX;

/// Reply bytes that wait on a link when no further read is answered there. Beyond
/// [`OUTPUT_BYTES_MAX`] the link is closed, which all of its clients feel.
pub const LINK_OUTPUT_BYTES_PAUSE: usize = 64 << 20;

/// For how long a node has it noted what becomes of keys after another one has asked for it, in ticks: that
/// asks every second.
pub const KEY_EVENTS_TICKS: u64 = 300;

/// Keys that one connection watches. Each is looked for among the others, and compared in one step with all
/// of them when EXEC is applied. Beyond it WATCH is refused.
pub const WATCHED_KEYS_MAX: usize = 4096;

/// Bytes of the keys that one connection watches: they are kept for as long as the client likes. Beyond it
/// WATCH is refused.
pub const WATCHED_BYTES_MAX: usize = 1 << 20;

/// Bytes of replies to commands of one transaction that are about no key. They are made when EXEC comes,
/// and few bytes can ask for many of them. Beyond it EXEC is refused.
pub const ANSWERS_BYTES_MAX: usize = 16 << 20;

/// Bytes of a request that waits: it is kept for as long as its client likes. Beyond it the request is
/// refused.
pub const WAITING_BYTES_MAX: usize = 1 << 20;

/// Bytes of key names in an error that says which keys are in doubt.
pub const NAMED_KEYS_BYTES_MAX: usize = 4096;

const _: () = assert!(OUTPUT_BYTES_PAUSE < OUTPUT_BYTES_MAX);
const _: () = assert!(CLIENT_REQUEST_BYTES_MAX < REQUEST_BYTES_MAX);
const _: () = assert!(LINK_DOUBT_TICKS < LINK_SILENCE_TICKS);

/// How often a read over several slots looks for a moment at which none of its keys changes. Then it borrows
/// them.
pub const READ_TRIES_MAX: u8 = 3;

/// The work of speculations in one turn, in units of about a nanosecond. The others wait for the next turn.
pub(crate) const SPECULATION_UNITS_PER_TURN: u64 = 10_000_000;

/// How often a speculation asks other nodes for further keys. Each time it runs again from its beginning, so
/// a longer chain of keys goes through the log.
pub(crate) const FETCH_ROUNDS_MAX: u8 = 64;

/// The speculations that have a thread and views of all replicas. The others wait.
pub(crate) const LONG_SPECULATIONS_MAX: usize = 2;

/// The texts of scripts that a link leaves out of its unanswered requests, if those are all alike.
pub(crate) const LINK_SAVED_BYTES_MAX: usize = 8 << 20;

/// The scripts that are remembered to write. A further one replaces any other.
pub(crate) const WRITERS_MAX: usize = 4096;

/// How many calls of such a script go straight to the log between two speculations.
pub(crate) const WRITER_SKIPS_MAX: u8 = 100;

/// Bytes of one user's rules. Each script of the user carries them. Beyond it ACL SETUSER is refused.
pub const USER_BYTES_MAX: usize = 64 << 10;

/// Ticks between two tries to give a cluster its first users.
pub const FIRST_USERS_TICKS: u64 = 10;

/// Ticks that one such try may take. A node that is to end waits for it.
pub const FIRST_USERS_DEADLINE_TICKS: u64 = 200;

/// Ticks for which the reply to a change of `maxmemory` or `notify-keyspace-events` waits, so that the
/// client's next write meets the new value. Each node must hear of the change, and tell the primaries with
/// its next heartbeat.
pub const SETTING_SPREAD_TICKS: u64 = 20;

/// Entries of ACL LOG, unless `acllog-max-len` is set. The oldest gives way.
pub const DENIALS_MAX: usize = 128;

/// A node's one-Redis port is so far above its port for cluster clients, unless an operator says otherwise.
pub const REDIS_PORT_OFFSET: u16 = 150;

/// How often a sweep begins anew because keys have walked between its parts. Then the client is told to try
/// again.
pub(crate) const SWEEP_TRIES_MAX: u32 = 16;

/// Commands of one client in a burst. The others go in the next.
pub const BURST_MEMBERS_MAX: usize = 2048;

/// Bytes of a burst, each word counted with [`WORD_COST`]: a shard needs some milliseconds for them.
pub const BURST_COST_MAX: usize = 1 << 20;

/// The same for one member. A larger request goes alone.
pub const MEMBER_COST_MAX: usize = BURST_COST_MAX / 2;

/// What a word counts for beside its bytes: it may be a key, which is locked and looked up.
pub const WORD_COST: usize = 64;

/// After a refusal a pipeline's bursts grow by this factor from one command.
pub const BURST_GROWTH: usize = 4;

/// Stretches of commands, each of one shard, that go one after the other. More go together, by loans, which
/// take three round trips. A stretch takes two, unless its shard is led here.
pub const STRETCHES_MAX: usize = 2;

/// Shared bursts are in flight for about so many ticks under overload: less than a home takes to ask again.
pub(crate) const BURST_WINDOW_TICKS: usize = 15;

/// Ticks for which clients wait for a shared burst that is under way. Then theirs goes beside it.
pub const SHARED_BURST_TICKS: u64 = 3;

/// The bursts of one front end that may be on their way through epochs. Further clients gather for the next.
pub(crate) const EPOCH_BURSTS_MAX: usize = 4;

/// How often in a row a client's burst tries an epoch, a tick or more apart. That outlasts the seal of a
/// move.
pub(crate) const EPOCH_TRIES_MAX: u8 = 25;

/// Ticks after a slot has lost its primary, during which bursts that need it wait instead of going alone.
pub(crate) const POSTPONED_TICKS_MAX: u64 = 100;

/// Ticks for which a front end keeps from epochs, or from sharing scripts, after such a burst was refused.
pub(crate) const SHARING_PAUSE_TICKS: u64 = 100;

/// The longest pause of epochs, at a front end whose bursts keep failing at its own homes too.
pub(crate) const EPOCH_PAUSE_TICKS_MAX: u64 = 1_000;

/// The most keys of one client's scripts that share loans with other clients, and of a member whose slots
/// count for bundles.
pub(crate) const SHARED_KEYS_MAX: usize = 32;

/// A link is far if its round trips take so many microseconds. Epochs do not overlap, so between distant
/// nodes a front end's own homes answer sooner.
pub(crate) const FAR_LINK_US: u64 = 1_500;

/// The slow probes after which a link counts as far. It is then probed so many times less often.
pub(crate) const FAR_PROBES: u32 = 20;

/// Ticks between two probes of a link whose distance is not known.
pub(crate) const PROBE_TICKS: u64 = 5;

/// The keys of a burst of scripts are contended if those that repeat exceed their number divided by this.
pub(crate) const CONTENDED_SHARE_DIVISOR: usize = 16;

/// The number of keys among which repeats are counted, over several bursts if those are small.
pub(crate) const CONTENDED_KEYS_SEEN: usize = 64;

/// Ticks after such a burst for which the next ones go to the common home too.
pub(crate) const CONTENDED_TICKS: u64 = 200;

/// A slot decides the home of a burst if it has more than the members divided by this.
pub const HOT_SHARE_DIVISOR: usize = 8;

/// A command whose deadline has passed behind another gets a request's deadline divided by this.
pub const STALLED_GRACE_DIVISOR: u64 = 5;

/// In key order, so many commands on one slot go with a command over slots that came before them. The next
/// one waits for their replies, and goes by key again.
pub const MAIN_QUEUE_GUESTS_MAX: usize = 64;

/// Ticks between two words about the pause of deadlines. A shorter pause is not told.
pub(crate) const PAUSE_TELL_TICKS: u64 = 20;

/// Deadlines pause for at most so many times `request-work-limit`, or its default if that is more.
pub(crate) const PAUSE_WORK_LIMITS_MAX: u64 = 12;

/// A request or a MULTI of so many bytes pauses deadlines before it runs.
pub(crate) const LARGE_REQUEST_BYTES: usize = 8 << 20;

/// For so many ticks.
pub(crate) const LARGE_REQUEST_TICKS: u64 = 400;

/// Ticks between two words to links about how long the logs are. A replica that has begun from a snapshot can
/// give a verdict only on writes that were sent with a later index.
pub(crate) const LED_INDEX_TICKS: u64 = 10;

/// Ticks that a node waits for its routers' rows about their clients. A silent router is left out.
pub(crate) const RELAY_TICKS_MAX: u64 = BROADCAST_TICKS_MAX / 2;

/// Milliseconds between two reports of subscriber counts to a node, if nothing changes.
pub(crate) const SUBSCRIBER_COUNTS_HEARTBEAT_MS: u64 = 500;

/// For how many milliseconds a report allows its receiver to filter messages. One heartbeat may be late.
pub(crate) const SUBSCRIBER_COUNTS_LEASE_MS: u64 = 1_200;

/// The most milliseconds that SUBSCRIBE waits for the other nodes: a lease, and the time that the last report
/// may have travelled. A node that has been silent for so long is not waited for.
pub const CONFIRMATION_MS_MAX: u64 = SUBSCRIBER_COUNTS_LEASE_MS + 300;

/// Milliseconds without a report after which PUBLISH no longer counts a node's subscribers. Programs before
/// level 4 report once a second.
pub(crate) const SUBSCRIBER_COUNTS_FORGET_MS: u64 = 2_500;

/// A message of so many bytes gets a frame of its own, which all its receivers share. Among other messages it
/// might be copied for each of them.
pub(crate) const SHARED_MESSAGE_BYTES_MIN: usize = 64 << 10;

/// The work that a turn spends on new messages, in compared bytes of patterns: a few milliseconds. It spends
/// as much on its backlog, and on choosing nodes. Further messages wait.
pub(crate) const MESSAGE_STEPS_PER_TURN: u64 = 1_000_000;
/// The work of writing a message to one subscriber, in compared bytes of patterns.
pub(crate) const MESSAGE_STEPS_PER_RECEIVER: u64 = 20;
/// The bytes of a message that count as one more step for each subscriber.
pub(crate) const MESSAGE_BYTES_PER_STEP: usize = 16;
/// Subscribers with more unsent bytes share the memory of further messages. The others get copies, which
/// leave in fewer writes.
pub(crate) const COPIED_OUTPUT_BYTES_MAX: usize = 64 << 10;
/// A shorter message is always copied: a reference to it would take almost as much.
pub(crate) const COPIED_MESSAGE_BYTES_MAX: usize = 64;
/// Messages that leave for other nodes at a time. Further ones wait.
pub(crate) const ROUTED_MESSAGES_PER_TURN: usize = 32 << 10;
/// Bytes of other nodes' messages that wait for delivery. Further ones are dropped, with a line in the log.
pub(crate) const MESSAGE_BACKLOG_BYTES_MAX: usize = 256 << 20;

/// The subscriptions of one client may take the memory of the process divided by this. Beyond it SUBSCRIBE is
/// refused: a subscription stays for as long as the client likes.
pub(crate) const SUBSCRIPTION_MEMORY_DIVISOR: u64 = 16;

/// The subscriptions of one client may take this many bytes, however small the process is.
pub(crate) const SUBSCRIPTION_BYTES_MIN: usize = 16 << 20;

/// Bytes of names in one message about listeners. More go in further messages.
pub(crate) const SUBSCRIBER_COUNTS_MESSAGE_BYTES: usize = 256 << 10;

/// Arguments of a request in the slow log, as in Redis. The last one then says how many are left out.
pub(crate) const SLOW_ARGUMENTS_MAX: usize = 32;
/// Bytes of an argument in the slow log, as in Redis. A note says how many are left out.
pub(crate) const SLOW_ARGUMENT_BYTES_MAX: usize = 128;
/// Entries in one reply to SLOWLOG GET at a one-Redis port, since every process sends as many over a link.
pub(crate) const SLOW_ENTRIES_SHARED_MAX: usize = 1024;

/// Sampled keys in one window. At this number the sampler drops half of them, and halves its rate.
pub(crate) const HOT_SAMPLES_MAX: usize = 1024;
/// Keys of one request that are sampled. The others do not count.
pub(crate) const HOT_KEYS_OF_REQUEST_MAX: usize = 16;
/// Bytes of a sampled key. Keys that differ only behind them count as one.
pub(crate) const HOT_KEY_BYTES_MAX: usize = 512;
/// Hot keys that a process reports: the hottest ones.
pub(crate) const HOT_KEYS_MAX: usize = 256;

/// The memory for the keys that the tracking clients of one process have read, with the cost of a key and of
/// each of its readers. Beyond it some keys are invalidated although they have not changed.
pub const TRACKED_BYTES_MAX: usize = 256 << 20;
/// See [`TRACKED_BYTES_MAX`].
pub const TRACKED_KEY_BYTES: usize = 200;
/// See [`TRACKED_BYTES_MAX`].
pub const TRACKED_READER_BYTES: usize = 16;

/// Invalidations that a turn sends after a break in a feed: a few milliseconds. The others follow.
pub(crate) const SUSPECT_READERS_PER_TURN: usize = 8192;
/// Ticks after which an invalidation is repeated if it came directly behind the reply to its read. For as
/// long an invalidation waits for the reply to the client's own write.
pub(crate) const INVALIDATION_DELAY_TICKS: usize = 3;

/// The prefixes of one tracking client: each new one is compared with all others.
pub const PREFIXES_MAX: usize = 1024;
/// Their bytes together.
pub const PREFIXES_BYTES_MAX: usize = 64 << 10;

/// Ticks between two renewals of a feed.
pub const FEED_RENEW_TICKS: u64 = 20;
/// A feed that was not renewed for so long is broken. This bounds the age of a stale copy.
pub const FEED_SILENCE_TICKS: u64 = 5 * FEED_RENEW_TICKS;
/// For so long after a renewal a primary sends its changes.
pub const FEED_LEASE_TICKS: u64 = 2 * FEED_SILENCE_TICKS;
/// For so long after its last tracking client a front end follows the feeds: the next one need not wait.
pub const FEED_LINGER_TICKS: u64 = 500;
/// If the names that change in one turn have more bytes, all keys count as changed.
pub const FEED_BATCH_BYTES_MAX: usize = 4 << 20;

/// Overlapping batches that may leave in one round trip. A request waits at most for the gap between two.
pub const FLIGHTS_PER_ROUND_TRIP: u64 = 16;

/// The shortest gap between overlapping batches, in microseconds: several times what one costs a node.
pub const FLIGHT_GAP_US_MIN: u64 = 200;

/// Batches that may leave without a gap, after a time with few.
pub const FLIGHTS_AT_ONCE: u64 = 8;

/// With so many batches in flight no further one overlaps: their answers are late.
pub const FLIGHTS_MAX: usize = 32;

/// A batch is overdue after two usual round trips and so many microseconds.
pub const FLIGHT_LATE_US: u64 = 100_000;

/// The shortest round trip is remembered for one to two windows of so many microseconds.
pub const ROUND_TRIP_WINDOW_US: u64 = 5_000_000;

/// Shared bursts may overlap if the quickest takes so many microseconds. Each costs every shard two entries.
pub const FAR_BURST_US: u64 = 3_000;

/// The longest that `local-reads` lets a read lag, in milliseconds. Rounds renew while reads continue, so
/// more would only keep a cut-off node answering. Refused with an error reply, or at the start.
pub const STALENESS_MS_MAX: u32 = 60_000;

/// How long a shard may work on a search beyond the deadline: five minutes. It scans what is not indexed yet,
/// and ends the search itself at its limit of work.
pub(crate) const SEARCH_GRACE_TICKS: u64 = 30_000;

/// How long searches go by the same division of the slots. Shards that were joined are asked twice until
/// then.
pub(crate) const SEARCH_DIVISION_TICKS: u64 = 1000;

/// The open cursors of FT.AGGREGATE at one front end. A further one is refused.
pub(crate) const CURSORS_MAX: usize = 1024;

/// The memory of the unread rows of all FT.AGGREGATE cursors. A cursor that would pass it is refused.
pub(crate) const CURSORS_BYTES_MAX: usize = 256 << 20;

/// The memory of the rows that large searches merge at a front end. Beyond it they wait.
pub(crate) const SEARCH_BYTES_MAX: usize = 512 << 20;

/// The memory of all large reads, in units of [`crate::Config::buffer_bytes`]: an eighth of a node's. Beyond
/// it they wait.
pub(crate) const LARGE_READ_BUFFERS: usize = 4;

/// A search or a reply with no more memory never waits for it.
pub const SMALL_READ_BYTES: usize = 1 << 20;

/// The memory of a process without data: the program, its threads, its log and the buffers of its links. The
/// rest, less the data, is its headroom.
pub const BASE_MEMORY_BYTES: u64 = 112 << 20;

/// Output that holds less memory is not counted against the headroom.
pub(crate) const HOLDER_BYTES_MIN: usize = 256 << 10;

/// A reply of this size is sent even to a client that reads nothing, while no memory is free.
pub(crate) const SHORT_REPLY_BYTES: usize = 1 << 10;

/// A front end tells its links a lower headroom, in steps of [`HEADROOM_STEP_BYTES`]. With more, any
/// reply fits.
pub(crate) const TOLD_HEADROOM_BYTES_MAX: usize = 2 * OUTPUT_BYTES_MAX;

/// Of the free memory beyond this, only three quarters count as headroom. The allocator leaves gaps between
/// large blocks, and [`BASE_MEMORY_BYTES`] covers only those of so many bytes.
pub(crate) const FULL_HEADROOM_BYTES_MAX: u64 = 400 << 20;

/// A headroom is rounded down to a multiple of this, so that it seldom changes.
pub const HEADROOM_STEP_BYTES: u64 = 8 << 20;

/// A MULTI may queue the headroom divided by this: EXEC copies the commands twice.
pub(crate) const QUEUE_COPIES: usize = 3;

/// How long large searches wait while other clients leave their replies unread. Then they are refused.
pub(crate) const UNREAD_SEARCH_TICKS_MAX: u64 = 3_000;

/// The refusal of a large read that has waited in vain.
pub const UNREAD_REPLIES: &str = "TRYAGAIN replies that clients have not read fill the memory for large \
    reads; nothing was read. See 'omem' in CLIENT LIST";

/// The keys in one DEL of FT.DROPINDEX with DD. If a slot moves meanwhile, one loan must hold them all.
pub(crate) const DELETE_KEYS_MAX: usize = 256;

/// The bytes of those keys, unless one is longer.
pub(crate) const DELETE_BYTES_MAX: usize = 64 << 10;

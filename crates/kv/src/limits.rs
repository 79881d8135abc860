//! Every limit of commands, with its reason and what happens when it is exceeded. The limits of the state are
//! in [`kvorum_keyspace::limits`].
//!
//! The bounds on the work of one command or script apply only without a guard: at levels 1 and 2, and in
//! trials. A guarded step follows the settings instead ([`kvorum_keyspace::KeyAccess::permits`]).

pub use kvorum_keyspace::limits::{
    BORROWED_BYTES_MAX, CATALOG_BYTES_MAX, FENCE_LIFE_MS_MAX, FENCE_NAME_BYTES_MAX, FENCES_MAX,
    HEADROOM_BYTES_MIN, KEY_BYTES_MAX, KEY_OVERHEAD_BYTES, LOAN_BYTES_MAX, SESSION_COUNT_BITS,
    SESSION_LIFE_MS_DEFAULT, SESSION_LIFE_MS_MAX, SESSION_ROWS_MAX, SESSION_WINDOW, SESSIONS_MAX,
    STRING_BYTES_MAX, TRAVEL_COPIES, UNITS_PER_MS, VALUE_BYTES_MAX, VIEW_LIFE_MS_MAX,
    VIEW_NAME_BYTES_MAX, VIEWS_MAX,
};
pub(crate) use kvorum_keyspace::limits::{
    ELEMENT_UNITS, KEYLESS_UNITS, LISTED_MEMBERS_MAX, LOOKUP_UNITS, PASSED_UNITS, REMOVED_AT_ONCE,
};

/// The most bytes of a client's request, of a script's command, and of a payload of DUMP, whatever
/// `proto-max-bulk-len` says. Any element then fits a reply and a page of a backup, with its framing.
pub const WRITE_BYTES_MAX: usize = 500 << 20;

/// The default of `proto-max-bulk-len`, where memory allows it.
pub const BULK_BYTES_DEFAULT: usize = 128 << 20;

/// The keys that one step of FLUSHDB examines if other databases have keys: about a millisecond, during which
/// each node's other writers wait. A slot is never divided.
pub(crate) const FLUSH_STEP_KEYS: u64 = 2_000;

/// The most commands in one transaction. More are refused with an error reply before anything is proposed.
pub const TRANSACTION_COMMANDS_MAX: usize = 1 << 20;

/// The most commands of a transaction at feature levels 1 and 2, where a longer one would be cut short.
pub(crate) const CUT_COMMANDS_MAX: usize = 64 * 1024;

/// The work limit of a transaction at feature levels 1 and 2, in units of about a nanosecond. Commands beyond
/// it are not run, and get an error that says so.
pub const TRANSACTION_UNITS_MAX: u64 = 200_000_000;

/// A request that processes more bytes of values than this gets a work limit. Less takes a few ms at most.
pub(crate) const UNGUARDED_BYTES_MAX: u64 = 1 << 20;

/// A request with more arguments or commands than this gets a work limit, and can be rolled back.
pub(crate) const UNGUARDED_ARGS_MAX: usize = 8192;

/// The memory of one element in the temporary lists with which a command sorts, combines or stores elements.
pub(crate) const LISTED_ELEMENT_BYTES: u64 = 48;

/// The least memory per randomly drawn member: its index, and its share of the reply.
pub(crate) const DRAW_BYTES: u64 = 16;

/// The reply of an optimistic read-only run may use the free memory divided by this, since it is copied on
/// its way. With a longer reply the request goes through the log.
pub(crate) const SPECULATED_REPLY_COPIES: usize = 4;

/// The work after which a pipelined batch runs no further command: one event-loop iteration. The sender
/// resends the rest. Replicas must agree on it, so changing it needs a new feature level.
pub(crate) const BURST_UNITS: u64 = 20_000_000;

/// The bytes of replies after which a batch of pipelined commands runs no further command.
pub(crate) const BURST_REPLY_BYTES: usize = 4 << 20;

/// The memory limit for the keys that an optimistic run records as read. Beyond it the request is logged.
pub(crate) const READ_SET_BYTES_MAX: usize = 128 << 20;

/// The memory limit for the reads that an optimistic run fetches from other nodes at once: some 10,000.
pub(crate) const FETCHED_BYTES_MAX: usize = 2 << 20;

/// The memory limit for the keys that one optimistic read-only run copies from other nodes, to combine them.
/// A request that needs more goes through the log.
pub(crate) const COPIED_BYTES_MAX: u64 = 2 << 20;

/// The estimated nanoseconds to restore one byte of a key that was copied from another node.
pub(crate) const COPIED_BYTE_UNITS: u64 = 20;

/// How long, in estimated nanoseconds, a script or transaction that runs outside the log continues after a
/// read that needs another node, to find further such reads and fetch them together.
pub(crate) const UNITS_AFTER_MISS_MAX: u64 = 100_000_000;

/// The byte limit for the key names that a failed optimistic run of a script passes to the logged request, so
/// that they are fetched from other shards up front. Running the script finds any further keys.
pub(crate) const LEARNT_BYTES_MAX: usize = 256 << 10;

/// The most work of a script, including its commands, in units of about a nanosecond.
pub(crate) const SCRIPT_UNITS_MAX: u64 = TRANSACTION_UNITS_MAX;

/// The bytes that a script may allocate in total, including those that it no longer uses. All are freed when
/// the script ends. Beyond that it is stopped with an error.
pub(crate) const SCRIPT_BYTES_MAX: usize = 512 << 20;

/// The deepest nesting of a script's calls, as `Limits::levels` counts it. A level takes up to 800 bytes of a
/// thread's 2 MiB stack. Beyond that a call fails with "stack overflow", as in Lua.
pub(crate) const SCRIPT_LEVELS_MAX: u32 = 1500;

/// The most arguments plus results of one call of `unpack` or `string.byte`, as in Redis. Applications probe
/// this limit and rely on it. Beyond it the call fails with Lua's error text.
pub(crate) const SCRIPT_CALL_VALUES_MAX: usize = 8000;

/// The longest reply of a script: as long as the longest value. An error replaces a longer one.
pub(crate) const SCRIPT_REPLY_BYTES_MAX: usize = VALUE_BYTES_MAX + 1024;

/// The most elements in the reply of a script, with those of nested lists: a fifth of a second's work. An
/// error replaces a larger reply.
pub(crate) const SCRIPT_REPLY_ELEMENTS_MAX: usize = 1_000_000;

/// The most bytes of a status or an error in the reply of a script: routers look no further for the end of a
/// line. A longer error is truncated, a longer status refused.
pub(crate) const SCRIPT_LINE_BYTES_MAX: usize = 32 * 1024;

/// How deep lists may nest in the reply of a script. Refused with the error text of Redis.
pub(crate) const SCRIPT_REPLY_DEPTH_MAX: usize = 100;

/// The longest script, in bytes. Real ones have up to some tens of thousands, and each replica parses a
/// script in one step. A longer one is refused with an error reply before anything is proposed.
pub const SCRIPT_TEXT_BYTES_MAX: usize = 256 * 1024;

/// The bytes of script text whose parsed form is cached, which takes about twenty times as much memory.
/// Beyond that the cache is cleared.
pub(crate) const KEPT_SCRIPTS_BYTES_MAX: usize = 2 << 20;

/// The most reply bytes that a session stores for one request: enough for the longest value. In a
/// transaction, a command whose reply does not fit still runs, and gets an error that says so. Any other
/// command is answered in full the first time, and with an error on a retry.
pub const KEPT_REPLY_BYTES_MAX: usize = VALUE_BYTES_MAX + KEY_BYTES_MAX;

/// The most keys that one SCAN examines, whatever its COUNT: a few milliseconds of work. COUNT is a hint, so
/// there is no error.
pub(crate) const SCAN_COUNT_MAX: u64 = 10_000;

/// The most keys without its pattern's literal prefix that one SCAN skips: a millisecond or two without the
/// name index.
pub(crate) const SCAN_SKIPPED_MAX: u64 = 65_536;

/// The work of each key that SCAN skips, in units of about a nanosecond.
pub(crate) const SKIPPED_KEY_UNITS: u64 = 15;

/// The work that long reads do in one event-loop turn, in units of about a nanosecond: two milliseconds. All
/// long reads of a node share it.
pub const WORK_UNITS_PER_TURN: u64 = 2_000_000;

/// The work limit for a long read that cannot pause, in units of about a nanosecond: enough for one pass over
/// the longest string. More is refused with an error that says what to do.
pub(crate) const WORK_UNITS_AT_ONCE: u64 = 10_000_000;

/// The most bytes of keys in a KEYS reply. More is refused with an error that suggests SCAN: a client that
/// requests many millions of keys would be disconnected for reading too slowly.
pub const KEYS_REPLY_BYTES_MAX: usize = 128 << 20;

/// The error for a KEYS that matches too many keys.
pub const TOO_MANY_KEYS: &str = "ERR more than 128 MiB of keys match: SCAN tells them part by part";

/// The most string bytes that one BITOP reads: the size of the longest string. All replicas run it in one
/// step, and do nothing else meanwhile. More is refused with an error reply.
pub(crate) const BITOP_BYTES_MAX: usize = VALUE_BYTES_MAX;

/// The size limit for the table that LCS would need in Redis, at four bytes per pair of input bytes. More is
/// refused with Redis's error for the same limit.
pub(crate) const LCS_TABLE_BYTES_MAX: u64 = VALUE_BYTES_MAX as u64;

/// The most bytes that one SORT reads: elements, the keys that they name, and those keys' values. Replicas
/// store its result in one step, and a short request can fetch a long string many times. More is refused with
/// an error.
pub(crate) const SORTED_BYTES_MAX: usize = 128 << 20;

/// One KVORUM.VIEW READ ends at this many bytes of keys and values, whatever its COUNT: the value that
/// crosses the limit is the last. COUNT is a hint, so there is no error.
pub(crate) const VIEW_REPLY_BYTES: u64 = 1 << 20;

/// A page of a snapshot's keys ends when it has this many bytes: the node serves nobody else while it fills
/// one. The reader asks for the next page.
pub(crate) const PAGE_BYTES: usize = 256 << 10;

/// The most keys that one page of a named snapshot examines. A pattern may match none of them.
pub(crate) const PAGE_KEYS: u64 = 8192;

/// The longest time for which a shard pauses writes or cross-shard requests for a cluster-wide snapshot, in
/// ms. A client that dies stalls the others no longer than this. More is refused with an error reply.
pub const MARK_MS_MAX: u64 = 2000;

/// How long a shard keeps its part of a cluster-wide snapshot unless it is renewed, in milliseconds. A shard
/// holds only a few snapshots, so those of a dead client must expire soon.
pub const MARK_LIFE_MS: u64 = 40_000;

/// The most elements of a collection that KVORUM.VIEW READ returns, which also must not exceed the longest
/// string in bytes: some ten milliseconds of work. A larger collection is listed without its value.
pub(crate) const VIEW_ELEMENTS_MAX: u64 = 500_000;

/// The most random members that one request may draw with repetition: a few milliseconds of work. More is
/// refused with an error reply.
pub(crate) const RANDOM_MEMBERS_MAX: u64 = 16 * 1024;

/// Redis's error for a command that needs memory when there is none. The command was not run.
pub const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// The work to read any command, find its key and answer it, in units of about a nanosecond.
pub(crate) const COMMAND_UNITS: u64 = 300;

/// The work counted for starting a long read: as much as the node runs of it before it first yields.
pub const BEGIN_UNITS: u64 = 50_000;

/// A blocking XREADGROUP that finds nothing is still logged if the consumer's last logged one is older than
/// this. Transactions, scripts and new primaries see only logged reads, and would take the consumer for dead.
pub(crate) const POLL_UNLOGGED_MS_MAX: u64 = 60_000;

/// The most entries of streams that one request reads or claims: tens of milliseconds of work, and nobody
/// else is served meanwhile. Nothing is refused, since a client asks again for the rest.
pub(crate) const STREAM_ENTRIES_AT_ONCE: u64 = 10_000;

/// How many of the entries that XNACK released last in a group can wake blocked clients: each takes a search.
/// More clients are woken as long as these stay unclaimed.
pub(crate) const RELEASED_WAKES_MAX: u64 = 16;

/// The byte limit for stream entries in one reply; the last entry may cross it. A session stores no more.
pub(crate) const STREAM_BYTES_AT_ONCE: u64 = VALUE_BYTES_MAX as u64;

/// The most pending entries that a stream's consumer may have when it is deleted. Each may cost a tree
/// lookup, and all replicas do that in one step. More is refused with an error that says what to do.
pub(crate) const PENDING_LET_GO_MAX: u64 = 100_000;

/// The most elements that one command combines, counting a collection each time it is named. More are
/// refused: they would take longer than a primary may go without heartbeats.
pub(crate) const COMBINED_ELEMENTS_MAX: u64 = 2_000_000;

/// The largest DUMP payload whose value surely fits [`VALUE_BYTES_MAX`]: LZF expands less than 128-fold.
pub(crate) const SMALL_PAYLOAD_BYTES_MAX: usize = VALUE_BYTES_MAX / 128;

/// The copies of a large value that DUMP or RESTORE holds in its working memory.
pub(crate) const PAYLOAD_COPIES: u64 = 3;

/// The most matching keys that one shard lists for a transaction or script that runs in another. All shards
/// are locked meanwhile. Beyond it KEYS is refused with an error that suggests SCAN, and SCAN queries again.
pub(crate) const LISTED_KEYS_MAX: u64 = 100_000;

/// The most bytes of keys that one shard lists for a script or transaction that runs in another shard.
pub(crate) const LISTED_BYTES_MAX: usize = 16 << 20;

/// The most work for which one shard lists keys for another: about two million keys that do not match.
pub(crate) const LISTING_UNITS_MAX: u64 = 150_000_000;

/// The fewest keys that a multi-shard SCAN returns to a script, if there are that many. Lua can unpack them.
pub(crate) const LISTED_PAGE_KEYS: u64 = 1000;

/// The most (entry, consumer group) checks for references in one command: each is a search, and may be two
/// changes. XDELEX and XACKDEL that need more are refused; trimming stops at the limit.
pub const REFERENCES_AT_ONCE: u64 = 200_000;

/// How far the version of the cluster metadata, a timestamp, may be ahead of a shard's clock, in ms: a day. A
/// version far in the future would block all later ones, so it is refused with an error reply.
pub(crate) const CATALOG_AHEAD_MS_MAX: u64 = 24 * 3_600_000;

/// The byte limit for the ACL permissions that all scripts of one transaction carry together. Beyond it the
/// front end refuses the transaction: a small request would become gigabytes.
pub const CARRIED_PERMISSIONS_BYTES_MAX: usize = 16 << 20;

/// The default LIMIT of KVORUM.RANGE.
pub const RANGE_KEYS_DEFAULT: u64 = 1000;

/// The keys that a shard examines for one request of KVORUM.RANGE: about a millisecond. The node that serves
/// the client then requests the next part.
pub(crate) const RANGE_PART_KEYS: u64 = 2048;

/// The bytes of keys and values at which a shard ends its reply to one request of KVORUM.RANGE.
pub(crate) const RANGE_PART_BYTES: u64 = 1 << 20;

/// In a database sharded by key range, a shard with at most this many keys with SCAN's prefix returns them in
/// one page.
pub(crate) const PREFIX_KEYS_FEW: usize = 1024;

/// The fewest keys that a SCAN page examines if more than [`PREFIX_KEYS_FEW`] keys have its prefix. A million
/// keys then take some 250 pages.
pub(crate) const PREFIX_PAGE_KEYS: u64 = 4096;

/// The work of parsing a byte of JSON. Long numbers take about this much, and strings far less.
pub(crate) const JSON_BYTE_UNITS: u64 = 4;

/// The largest capacity of a new Bloom filter, as in Redis.
pub(crate) const FILTER_CAPACITY_MAX: u64 = 1 << 30;

/// The largest EXPANSION of a Bloom filter (the growth factor from one layer to the next), as in Redis.
pub(crate) const FILTER_GROWTH_MAX: u64 = 1 << 15;

/// The items that a Bloom filter command processes without a work limit, and between two checks of one.
pub(crate) const FILTER_ITEMS_AT_ONCE: usize = 256;

/// The most search indexes and aliases in a cluster. Each change of the metadata examines all of them.
pub const INDEXES_MAX: usize = 1024;

/// The most dictionaries of FT.DICTADD. Every change of the cluster-wide metadata copies all of them.
pub const DICTIONARIES_MAX: usize = 1024;

/// If more written keys than this await indexing, they are indexed before the next writes run, since every
/// search must scan such keys one by one.
pub(crate) const DIRTY_KEYS_FEW: usize = 128;

/// The most indexing work at a time. It is several times what writes may do meanwhile, so it keeps up.
pub(crate) const DIRTY_UNITS_AT_ONCE: u64 = 5 * WORK_UNITS_PER_TURN;

/// The event-loop iterations from a mass deletion until its tombstones are purged: the index may be dropped.
pub(crate) const PURGE_DELAY_TURNS: u32 = 200;

/// With more dirty (not yet indexed) keys than this, writes wait, and a search scans the shard.
pub const DIRTY_KEYS_MAX: usize = 16 * 1024;

/// The work that a search first spends on indexing recently written keys, which it and later searches would
/// otherwise evaluate one by one.
pub(crate) const DIRTY_UNITS_PER_SEARCH: u64 = 200_000;

/// HNSW graphs are saved again after this much work per document: about that of inserting 5% of them.
pub(crate) const GRAPH_SAVE_UNITS_PER_KEY: u64 = 20_000;

/// The least unsaved work on an HNSW graph that is worth writing a cache file.
pub(crate) const GRAPH_SAVE_UNITS_MIN: u64 = 100_000_000;

/// The longest slice of a scan of slots that are not indexed yet. Applications poll FT.INFO during a build,
/// and each request of other clients waits for several slices.
pub(crate) const SCAN_UNITS_AT_ONCE: u64 = 40_000;

/// An HNSW graph counts as built with at most this many unlinked vectors. Each search compares them all.
pub(crate) const UNLINKED_VECTORS_FEW: usize = 2000;

/// The number of HyperLogLog estimates that a replica caches. Others are recomputed.
pub(crate) const KEPT_ESTIMATES: usize = 32;

/// The longest HyperLogLog whose estimate is cached. PFADD never creates a longer one.
pub(crate) const KEPT_ESTIMATE_BYTES_MAX: usize = 16 << 10;

/// The error for a request that its shard's feature level does not support yet.
pub const NOT_UPGRADED: &str = "ERR this command or option works once all nodes run this version and the \
    upgrade is not held (see 'kvorum ctl status'); nothing was done";

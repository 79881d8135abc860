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

/// The hard size limit of a client's request, a script's command and a DUMP payload, whatever
/// `proto-max-bulk-len` says. It ensures that any stored element fits into one reply or one backup page.
pub const WRITE_BYTES_MAX: usize = 500 << 20;

/// The default of `proto-max-bulk-len`, where memory allows it.
pub const BULK_BYTES_DEFAULT: usize = 128 << 20;

/// How many keys FLUSHDB examines at a time if other databases have keys too: about a millisecond, during
/// which other writes wait. It stops only between slots.
pub(crate) const FLUSH_STEP_KEYS: u64 = 2_000;

/// The most commands in one transaction. More are refused with an error reply before anything is proposed.
pub const TRANSACTION_COMMANDS_MAX: usize = 1 << 20;

/// The work limit of a transaction at feature levels 1 and 2, in units of about a nanosecond. Commands beyond
/// it are not run, and get an error that says so.
pub const TRANSACTION_UNITS_MAX: u64 = 200_000_000;

/// A request that processes more bytes of values than this runs under a time limit. Less takes a few ms.
pub(crate) const UNGUARDED_BYTES_MAX: u64 = 1 << 20;

/// A request with more arguments or commands than this gets a work limit, and can be rolled back.
pub(crate) const UNGUARDED_ARGS_MAX: usize = 8192;

/// The memory of one element in the temporary lists with which a command sorts, combines or stores elements.
pub(crate) const LISTED_ELEMENT_BYTES: u64 = 48;

/// The least memory per randomly drawn member: its index, and its share of the reply.
pub(crate) const DRAW_BYTES: u64 = 16;

/// A script or transaction that runs outside the Raft log limits its reply to the free memory divided by
/// this, since the reply is copied on its way to the client. With a longer reply it goes through the log.
pub(crate) const SPECULATED_REPLY_COPIES: usize = 4;

/// A batch of pipelined commands stops after this many estimated nanoseconds, and its sender resends the
/// rest. Replicas must stop at the same command, so changing this value needs a new feature level.
pub(crate) const BURST_UNITS: u64 = 20_000_000;

/// The bytes of replies after which a batch of pipelined commands runs no further command.
pub(crate) const BURST_REPLY_BYTES: usize = 4 << 20;

/// The memory limit for the read set of a script or transaction that is tried outside the Raft log. A request
/// that exceeds it goes through the log.
pub(crate) const READ_SET_BYTES_MAX: usize = 128 << 20;

/// The memory limit for the reads that a script or transaction outside the log requests from other nodes in
/// one round: about 10,000 reads.
pub(crate) const FETCHED_BYTES_MAX: usize = 2 << 20;

/// The memory limit for the keys that a script or transaction outside the log copies from other nodes, for a
/// multi-key read such as SINTER. A request that needs more goes through the log.
pub(crate) const COPIED_BYTES_MAX: u64 = 2 << 20;

/// The estimated nanoseconds per byte to decode a key's value that was copied from another node.
pub(crate) const COPIED_BYTE_UNITS: u64 = 20;

/// After a read that needs another node, a script or transaction outside the Raft log runs on for this many
/// estimated nanoseconds. It thus finds further such reads, which are then fetched together.
pub(crate) const UNITS_AFTER_MISS_MAX: u64 = 100_000_000;

/// A script that is tried outside the Raft log may have to be rerun through it. It then passes on at most
/// this many bytes of the key names it used, to prefetch those keys from other shards. The rerun finds any
/// others.
pub(crate) const LEARNT_BYTES_MAX: usize = 256 << 10;

/// The most work of a script, including its commands, in units of about a nanosecond.
pub(crate) const SCRIPT_UNITS_MAX: u64 = TRANSACTION_UNITS_MAX;

/// The bytes that a script may allocate in total, including garbage, which is freed only when it ends. A
/// script that allocates more is stopped with an error.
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

/// The longest status or error line in a script's reply, since routers search only this far for a line's end.
/// A longer error is truncated, and a longer status is refused.
pub(crate) const SCRIPT_LINE_BYTES_MAX: usize = 32 * 1024;

/// How deep lists may nest in the reply of a script. Refused with the error text of Redis.
pub(crate) const SCRIPT_REPLY_DEPTH_MAX: usize = 100;

/// The longest script, in bytes. It is limited because each replica parses a script without pausing; real
/// ones are some tens of KiB at most. A longer one gets an error reply before anything is proposed.
pub const SCRIPT_TEXT_BYTES_MAX: usize = 256 * 1024;

/// The cache of parsed scripts is cleared once their source text exceeds this many bytes. The parsed form
/// takes about twenty times as much memory.
pub(crate) const KEPT_SCRIPTS_BYTES_MAX: usize = 2 << 20;

/// The most reply bytes that are cached to answer a retry of one request: enough for the longest value. In a
/// transaction, a command whose reply does not fit still runs, and gets an error that says so. Any other
/// command is answered in full the first time, and with an error on a retry.
pub const KEPT_REPLY_BYTES_MAX: usize = VALUE_BYTES_MAX + KEY_BYTES_MAX;

/// The most keys that one SCAN examines, whatever its COUNT: a few milliseconds of work. COUNT is a hint, so
/// there is no error.
pub(crate) const SCAN_COUNT_MAX: u64 = 10_000;

/// The most keys that one SCAN skips because they do not start with its pattern's literal prefix. Skipping
/// that many takes a millisecond or two, unless the keys are indexed by name.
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

/// The most bytes that one BITOP reads: the size of the longest string. More is refused with an error reply,
/// since every replica runs the command without a pause and does nothing else meanwhile.
pub(crate) const BITOP_BYTES_MAX: usize = VALUE_BYTES_MAX;

/// The size limit for the table that LCS would need in Redis, at four bytes per pair of input bytes. More is
/// refused with Redis's error for the same limit.
pub(crate) const LCS_TABLE_BYTES_MAX: u64 = VALUE_BYTES_MAX as u64;

/// The most bytes that one SORT reads: elements, the keys that its patterns name, and those keys' values.
/// More is refused with an error. The limit is needed because even a short request can fetch a long string
/// many times, and replicas store the result without a pause.
pub(crate) const SORTED_BYTES_MAX: usize = 128 << 20;

/// One KVORUM.VIEW READ ends at this many bytes of keys and values, whatever its COUNT: the value that
/// crosses the limit is the last. COUNT is a hint, so there is no error.
pub(crate) const VIEW_REPLY_BYTES: u64 = 1 << 20;

/// The size in bytes at which one page of keys read from a snapshot ends. It is small because the node serves
/// no other client while it fills a page. The client then asks for the next page.
pub(crate) const PAGE_BYTES: usize = 256 << 10;

/// The most keys examined for one page read from a snapshot. It bounds the work if a pattern matches few.
pub(crate) const PAGE_KEYS: u64 = 8192;

/// The longest time for which a shard pauses writes or cross-shard requests for a cluster-wide snapshot, in
/// ms. A client that dies stalls the others no longer than this. More is refused with an error reply.
pub const MARK_MS_MAX: u64 = 2000;

/// The longest pause of writes that a count, a listing or a search may ask of a shard, in ms. It allows for
/// some round trips between continents. A longer request is cut to this.
pub const PAUSE_MS_MAX: u64 = 1000;

/// A search examines so many lent keys. If there are more, it assumes that one of them belongs to its index.
pub(crate) const LENT_KEYS_EXAMINED_MAX: usize = 256;

/// How long a shard keeps its part of a cluster-wide snapshot unless it is renewed, in milliseconds. A shard
/// holds only a few snapshots, so those of a dead client must expire soon.
pub const MARK_LIFE_MS: u64 = 40_000;

/// The most elements of a collection that KVORUM.VIEW READ returns: about ten milliseconds of work. With more
/// elements, or with more bytes than the longest string, the key is listed without its value.
pub(crate) const VIEW_ELEMENTS_MAX: u64 = 500_000;

/// The most random members that one request may draw with repetition: a few milliseconds of work. More is
/// refused with an error reply.
pub(crate) const RANDOM_MEMBERS_MAX: u64 = 16 * 1024;

/// Redis's error for a command that needs memory when there is none. The command was not run.
pub const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// The work to read any command, find its key and answer it, in units of about a nanosecond.
pub(crate) const COMMAND_UNITS: u64 = 300;

/// The nanoseconds of work charged for starting an incremental read, such as KEYS. They cover its first
/// slice.
pub const BEGIN_UNITS: u64 = 50_000;

/// An XREADGROUP that finds nothing normally skips the Raft log, but not if the consumer's last logged read
/// is older than this. Transactions, scripts and new primaries see only logged reads, and would otherwise
/// think that the consumer is dead.
pub(crate) const POLL_UNLOGGED_MS_MAX: u64 = 60_000;

/// The most entries of streams that one request reads or claims before `Feature::WholeStreamReads`. A blocked
/// reader is expected to take no more, so for a longer backlog further readers are woken.
pub(crate) const STREAM_ENTRIES_AT_ONCE: u64 = 10_000;

/// To decide how many blocked clients to wake, only this many of the entries that XNACK released last are
/// counted, since each costs a lookup. More clients are woken later if the entries stay unclaimed.
pub(crate) const RELEASED_WAKES_MAX: u64 = 16;

/// The byte limit for stream entries in one reply without `Feature::WholeStreamReads`. The last entry may
/// cross it.
pub(crate) const STREAM_BYTES_AT_ONCE: u64 = VALUE_BYTES_MAX as u64;

/// A stream's consumer cannot be deleted if it has more pending entries than this; the error says what to do.
/// Each entry may cost a tree lookup, and every replica does them all without a pause.
pub(crate) const PENDING_LET_GO_MAX: u64 = 100_000;

/// The most elements that one command combines, counting a collection each time it is named. More are
/// refused: they would take longer than a primary may go without heartbeats.
pub(crate) const COMBINED_ELEMENTS_MAX: u64 = 2_000_000;

/// The largest DUMP payload whose value surely fits [`VALUE_BYTES_MAX`] after LZF decompression, which
/// expands data less than 128-fold.
pub(crate) const SMALL_PAYLOAD_BYTES_MAX: usize = VALUE_BYTES_MAX / 128;

/// How many copies of a large value DUMP or RESTORE holds in memory at once.
pub(crate) const PAYLOAD_COPIES: u64 = 3;

/// The most keys that a shard lists for a script or transaction on another shard. All shards are locked
/// meanwhile. With more matches, KEYS fails with an error that suggests SCAN, and SCAN sends another query.
pub(crate) const LISTED_KEYS_MAX: u64 = 100_000;

/// The most bytes of keys that one shard lists for a script or transaction that runs in another shard.
pub(crate) const LISTED_BYTES_MAX: usize = 16 << 20;

/// The most work, in nanoseconds, that a shard spends listing keys for a script or transaction on another
/// shard: enough to skip about two million keys.
pub(crate) const LISTING_UNITS_MAX: u64 = 150_000_000;

/// The minimum page size of a SCAN across shards in a script. It is small enough for Lua's `unpack`.
pub(crate) const LISTED_PAGE_KEYS: u64 = 1000;

/// How often one command may check whether a consumer group refers to a stream entry. Each check is a tree
/// search, and may lead to two changes. Beyond it a command continues only under the request's work limit.
pub const REFERENCES_AT_ONCE: u64 = 200_000;

/// The version of the cluster metadata is a timestamp. It may be at most this many ms (a day) ahead of a
/// shard's clock. One further ahead gets an error reply, since it would block all later versions.
pub(crate) const CATALOG_AHEAD_MS_MAX: u64 = 24 * 3_600_000;

/// The byte limit for the caller's ACL permissions in one transaction, where each script carries its own
/// copy. A transaction beyond it is refused, since the copies could turn a small request into gigabytes.
pub const CARRIED_PERMISSIONS_BYTES_MAX: usize = 16 << 20;

/// The default LIMIT of KVORUM.RANGE.
pub const RANGE_KEYS_DEFAULT: u64 = 1000;

/// The keys that a shard examines for one request of KVORUM.RANGE: about a millisecond. The node that serves
/// the client then requests the next part.
pub(crate) const RANGE_PART_KEYS: u64 = 2048;

/// The bytes of keys and values at which a shard ends its reply to one request of KVORUM.RANGE.
pub(crate) const RANGE_PART_BYTES: u64 = 1 << 20;

/// In a database sharded by key range: if at most this many of a shard's keys have the literal prefix of
/// SCAN's pattern, the shard returns them all in one page.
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

/// A Bloom filter command with more items than this runs under a work limit. It checks the limit once per
/// batch of this size.
pub(crate) const FILTER_ITEMS_AT_ONCE: usize = 256;

/// The most search indexes and aliases in a cluster. Each change of the metadata examines all of them.
pub const INDEXES_MAX: usize = 1024;

/// The most dictionaries of FT.DICTADD. Every change of the cluster-wide metadata copies all of them.
pub const DICTIONARIES_MAX: usize = 1024;

/// If more written keys than this await indexing, they are indexed before the next writes run, since every
/// search must scan such keys one by one.
pub(crate) const DIRTY_KEYS_FEW: usize = 128;

/// The most nanoseconds spent at a time on indexing written keys. It is several times the work that writes
/// may do in between, so that indexing keeps up with them.
pub(crate) const DIRTY_UNITS_AT_ONCE: u64 = 5 * WORK_UNITS_PER_TURN;

/// How many event-loop iterations a search index waits after a mass deletion before it purges the deleted
/// documents. The purge is wasted if the index is dropped in the meantime.
pub(crate) const PURGE_DELAY_TURNS: u32 = 200;

/// With more dirty (not yet indexed) keys than this, writes wait, and a search scans the shard.
pub const DIRTY_KEYS_MAX: usize = 16 * 1024;

/// The nanoseconds that a search spends up front on indexing recently written keys. Otherwise this search and
/// later ones would have to evaluate those keys one by one.
pub(crate) const DIRTY_UNITS_PER_SEARCH: u64 = 200_000;

/// An HNSW graph is saved again once its unsaved changes took this many nanoseconds times its number of
/// documents. That is about the time to insert 5% of them.
pub(crate) const GRAPH_SAVE_UNITS_PER_KEY: u64 = 20_000;

/// The least unsaved work on an HNSW graph, in nanoseconds, for which its cache file is rewritten.
pub(crate) const GRAPH_SAVE_UNITS_MIN: u64 = 100_000_000;

/// The most nanoseconds for which a search scans unindexed slots without a pause. It is small because
/// applications poll FT.INFO during an index build, and another request may wait for several such scans.
pub(crate) const SCAN_UNITS_AT_ONCE: u64 = 40_000;

/// An HNSW index counts as built once at most this many vectors are not in its graph yet. Each search
/// compares the query with all of those.
pub(crate) const UNLINKED_VECTORS_FEW: usize = 2000;

/// The number of HyperLogLog estimates that a replica caches. Others are recomputed.
pub(crate) const KEPT_ESTIMATES: usize = 32;

/// The longest HyperLogLog whose estimate is cached. PFADD never creates a longer one.
pub(crate) const KEPT_ESTIMATE_BYTES_MAX: usize = 16 << 10;

/// The error for a request that its shard's feature level does not support yet.
pub const NOT_UPGRADED: &str = "ERR this command or option works once all nodes run this version and the \
    upgrade is not held (see 'kvorum ctl status'); nothing was done";

/// How many of a script's KEYS and ARGV are taken for channels whose subscribers it may count. The count of
/// any other channel costs the script a second commit.
pub(crate) const LIKELY_CHANNELS_MAX: usize = 64;
/// A longer argument is taken for data and not for a channel, so that it is not logged twice.
pub(crate) const LIKELY_CHANNEL_BYTES_MAX: usize = 512;

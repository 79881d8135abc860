//! Every limit of commands, with its reason and who is told "no", and how. Those of the state are defined
//! in [`kvorum_keyspace::limits`].
//!
//! The bounds on what one command or script does at once hold without a guard: at levels 1 and 2, and in
//! trials. A guarded step goes by the settings instead ([`kvorum_keyspace::KeyAccess::permits`]).

pub use kvorum_keyspace::limits::{
    BORROWED_BYTES_MAX, FENCE_LIFE_MS_MAX, FENCE_NAME_BYTES_MAX, FENCES_MAX, HEADROOM_BYTES_MIN,
    KEY_BYTES_MAX, KEY_OVERHEAD_BYTES, LOAN_BYTES_MAX, SESSION_COUNT_BITS, SESSION_LIFE_MS_DEFAULT,
    SESSION_LIFE_MS_MAX, SESSION_ROWS_MAX, SESSION_WINDOW, SESSIONS_MAX, STRING_BYTES_MAX,
    TRAVEL_COPIES, UNITS_PER_MS, VALUE_BYTES_MAX, VIEW_LIFE_MS_MAX, VIEW_NAME_BYTES_MAX, VIEWS_MAX,
};
pub(crate) use kvorum_keyspace::limits::{
    ELEMENT_UNITS, KEYLESS_UNITS, LISTED_MEMBERS_MAX, PASSED_UNITS, PLACE_UNITS, REMOVED_AT_ONCE,
};

/// The most bytes of a client's request, of a script's command, and of a payload of DUMP, whatever
/// `proto-max-bulk-len` says. Any element then fits a reply and a page of a backup, with what surrounds it.
pub const WRITE_BYTES_MAX: usize = 500 << 20;

/// The default of `proto-max-bulk-len`, where memory allows it.
pub const BULK_BYTES_DEFAULT: usize = 128 << 20;

/// The keys that one step of FLUSHDB looks at, beside other databases: about a millisecond, for which the
/// other writers of each node wait. A slot is never divided.
pub(crate) const FLUSH_STEP_KEYS: u64 = 2_000;

/// How many commands one transaction has at most. Refused with an error reply before anything is proposed.
pub const TRANSACTION_COMMANDS_MAX: usize = 1 << 20;

/// The most commands of a transaction at levels 1 and 2, where a longer one would be cut.
pub(crate) const CUT_COMMANDS_MAX: usize = 64 * 1024;

/// How much a transaction may do at those levels, in units of about a nanosecond. The commands behind that
/// are not run, and answered with an error that says so.
pub const TRANSACTION_UNITS_MAX: u64 = 200_000_000;

/// A request that goes through more bytes of values gets a guard. Less take some milliseconds at most.
pub(crate) const UNGUARDED_BYTES_MAX: u64 = 1 << 20;

/// A request with more words, or more commands, gets a guard.
pub(crate) const UNGUARDED_WORDS_MAX: usize = 8192;

/// The memory of an element in the lists that a command makes while it sorts, combines or stores them.
pub(crate) const LISTED_ELEMENT_BYTES: u64 = 48;

/// The least memory of a random member: its index, and its place in the reply.
pub(crate) const DRAW_BYTES: u64 = 16;

/// A speculation's reply may take the free memory divided by this, since it is copied on its way. A longer
/// one comes from the log.
pub(crate) const SPECULATED_REPLY_COPIES: usize = 4;

/// The work after which a burst runs no further member: the time of one turn. The front end sends the rest
/// again. Replicas must agree on it, so another number needs a level.
pub(crate) const BURST_UNITS: u64 = 20_000_000;

/// The bytes of replies after which a burst runs no further member.
pub(crate) const BURST_REPLY_BYTES: usize = 4 << 20;

/// The memory for the keys that a speculation has read: some millions. With more it goes through the log.
pub(crate) const READ_SET_BYTES_MAX: usize = 128 << 20;

/// The same for the commands that it sends to other nodes in one round: some ten thousand.
pub(crate) const FETCHED_BYTES_MAX: usize = 2 << 20;

/// The memory of the keys that one run of a speculation copies from other nodes, to combine them. A request
/// that needs more goes through the log.
pub(crate) const COPIED_BYTES_MAX: u64 = 2 << 20;

/// The work of restoring a byte of such a copy.
pub(crate) const COPIED_BYTE_UNITS: u64 = 20;

/// The work with which a speculation goes on after it has lacked a reply, only to find further commands.
pub(crate) const UNITS_AFTER_MISS_MAX: u64 = 100_000_000;

/// The bytes of the keys that a speculation hands to the log, to be borrowed at once. The shard finds further
/// keys by trying the script.
pub(crate) const LEARNT_BYTES_MAX: usize = 256 << 10;

/// The most work of a script, including its commands, in units of about a nanosecond.
pub(crate) const SCRIPT_UNITS_MAX: u64 = TRANSACTION_UNITS_MAX;

/// How many bytes a script may ask for, those included that it has let go of again. All of it is freed when
/// the script ends. Beyond that it is ended with an error.
pub(crate) const SCRIPT_BYTES_MAX: usize = 512 << 20;

/// How deep a script's calls may lie, as `Limits::levels` counts. A level takes up to 800 bytes of the stack,
/// of which a thread has 2 MiB. Beyond that a call fails with "stack overflow", as in Lua.
pub(crate) const SCRIPT_LEVELS_MAX: u32 = 1500;

/// How many arguments and results one call of `unpack` or `string.byte` has together, as in Redis. Programs
/// try it out and go by what they find. Beyond it the call fails in Lua's words.
pub(crate) const SCRIPT_CALL_VALUES_MAX: usize = 8000;

/// The longest reply of a script: as long as the longest value. An error replaces a longer one.
pub(crate) const SCRIPT_REPLY_BYTES_MAX: usize = VALUE_BYTES_MAX + 1024;

/// The most elements in the reply of a script, with those of nested lists: a fifth of a second's work. An
/// error replaces a larger reply.
pub(crate) const SCRIPT_REPLY_ELEMENTS_MAX: usize = 1_000_000;

/// The most bytes of a status or an error in the reply of a script: routers look no further for the end of a
/// line. A longer error is cut, a longer status refused.
pub(crate) const SCRIPT_LINE_BYTES_MAX: usize = 32 * 1024;

/// How deep lists may nest in the reply of a script. Refused with the error text of Redis.
pub(crate) const SCRIPT_REPLY_DEPTH_MAX: usize = 100;

/// How long a script is, in bytes: those of programs have up to some ten thousand, and each replica reads it
/// in one step. Refused with an error reply before anything is proposed.
pub const SCRIPT_TEXT_BYTES_MAX: usize = 256 * 1024;

/// How many bytes of scripts are kept as they were read, which takes some twenty times as much. Beyond that
/// all are read again.
pub(crate) const KEPT_SCRIPTS_BYTES_MAX: usize = 2 << 20;

/// How many bytes of replies a session keeps of one request: a reply with the longest value is kept. What
/// of a transaction has no room is done, and answered with an error that says so; any other command is
/// answered in full the first time, and with an error when it is asked for again.
pub const KEPT_REPLY_BYTES_MAX: usize = VALUE_BYTES_MAX + KEY_BYTES_MAX;

/// How many keys one SCAN looks at, whatever its COUNT asks for: a few milliseconds of work. COUNT
/// is a hint, so nobody needs to be told.
pub(crate) const SCAN_COUNT_MAX: u64 = 10_000;

/// How many keys one SCAN passes over that lack the fixed beginning of its pattern: a millisecond or two
/// without the index of keys.
pub(crate) const SCAN_SKIPPED_MAX: u64 = 65_536;

/// The work of each key that SCAN skips, in units of about a nanosecond.
pub(crate) const SKIPPED_KEY_UNITS: u64 = 15;

/// How much work a long read does in one turn, in units of about a nanosecond: two milliseconds. All long
/// reads of a node share it.
pub const WORK_UNITS_PER_TURN: u64 = 2_000_000;

/// How much work a read does where nothing can be answered later, in the same units: what the longest string
/// needs to be looked at once. More is refused with a text that says what to do.
pub(crate) const WORK_UNITS_AT_ONCE: u64 = 10_000_000;

/// How many bytes of keys KEYS replies. More is refused with a text that names SCAN: a client that asks for
/// all of many millions of keys would be closed for not reading as fast.
pub const KEYS_REPLY_BYTES_MAX: usize = 128 << 20;

/// The error for a KEYS that matches too many keys.
pub const TOO_MANY_KEYS: &str = "ERR more than 128 MiB of keys match: SCAN tells them part by part";

/// How many bytes of strings one BITOP looks at: as many as the longest string has. All replicas do it in one
/// step, and nothing else meanwhile. More is refused by a reply.
pub(crate) const BITOP_BYTES_MAX: usize = VALUE_BYTES_MAX;

/// How many bytes a table for LCS would have in Redis, at four for each pair of bytes. More is refused, in
/// Redis's words for the same limit.
pub(crate) const LCS_TABLE_BYTES_MAX: u64 = VALUE_BYTES_MAX as u64;

/// How many bytes of elements, of keys that they name, and of what these hold one SORT looks at. Replicas
/// keep its result in one step, and a few words can ask for a long string many times. More is refused by a
/// reply.
pub(crate) const SORTED_BYTES_MAX: usize = 128 << 20;

/// One call that reads a view ends when it has this many bytes of keys and values, whatever its COUNT asks
/// for: the value that goes over it is the last. COUNT is a hint, so nobody needs to be told.
pub(crate) const VIEW_REPLY_BYTES: u64 = 1 << 20;

/// A page of a view ends when it has this many bytes: the node serves nobody else while it fills one. The
/// reader asks for the next page.
pub(crate) const PAGE_BYTES: usize = 256 << 10;

/// The most keys that a page looks at. A pattern may match none of them.
pub(crate) const PAGE_KEYS: u64 = 8192;

/// For how many milliseconds a shard holds writes or loans back for a mark. A client that dies costs the
/// others no more than this. Refused with an error reply.
pub const MARK_MS_MAX: u64 = 2000;

/// How long the view of a mark lasts unless it is kept, in milliseconds. A shard has room for few views, so
/// those of a client that died must go soon.
pub const MARK_LIFE_MS: u64 = 40_000;

/// How many elements a collection has at most that a view shows, which has no more bytes than the longest
/// string either: some ten milliseconds of work. A larger one is shown without its value.
pub(crate) const VIEW_ELEMENTS_MAX: u64 = 500_000;

/// How many random members one request is told, where it asks for repeated ones: a few milliseconds of work.
/// Refused with an error reply.
pub(crate) const RANDOM_MEMBERS_MAX: u64 = 16 * 1024;

/// Said where a command needs memory and there is none, in Redis's words. It was not run.
pub const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// The work to read any command, find its key and answer it, in units of about a nanosecond.
pub(crate) const COMMAND_UNITS: u64 = 300;

/// The units that a long read counts for when it begins: as much as its host runs of it at once.
pub const BEGIN_UNITS: u64 = 50_000;

/// A blocking XREADGROUP that finds nothing is logged if its consumer's last logged poll is older than this.
/// Transactions, scripts and new primaries know only that poll, and must not take the consumer for dead.
pub(crate) const POLL_UNLOGGED_MS_MAX: u64 = 60_000;

/// The most entries of streams that one request reads or claims: tens of milliseconds of work, and nobody
/// else is served meanwhile. Nothing is refused, since a client asks again for the rest.
pub(crate) const STREAM_ENTRIES_AT_ONCE: u64 = 10_000;

/// The last released entries of a group, for which blocked clients are woken: each takes a search. More
/// clients follow as long as these are not claimed.
pub(crate) const RELEASED_WAKES_MAX: u64 = 16;

/// The most bytes of stream entries for one request, the last entry in full: a session keeps no longer reply.
pub(crate) const STREAM_BYTES_AT_ONCE: u64 = VALUE_BYTES_MAX as u64;

/// How many pending entries a consumer of a stream may have when it is taken away. Each may cost a step down
/// the tree, and all replicas do it in one step. More is refused by a reply that says what to do.
pub(crate) const PENDING_LET_GO_MAX: u64 = 100_000;

/// Elements of all collections that one command combines, each as often as it is named. More are refused:
/// they would take longer than a primary may be silent.
pub(crate) const COMBINED_ELEMENTS_MAX: u64 = 2_000_000;

/// A payload of at most so many bytes holds at most [`VALUE_BYTES_MAX`], since LZF expands less than
/// 128-fold.
pub(crate) const SMALL_PAYLOAD_BYTES_MAX: usize = VALUE_BYTES_MAX / 128;

/// The copies of a large value that DUMP or RESTORE holds in its working memory.
pub(crate) const PAYLOAD_COPIES: u64 = 3;

/// How many matching keys one shard lists for a transaction or script that runs in another. All shards stand
/// still meanwhile. Beyond it KEYS is refused with a text that names SCAN, and SCAN asks again.
pub(crate) const LISTED_KEYS_MAX: u64 = 100_000;

/// As [`LISTED_KEYS_MAX`], in bytes of keys.
pub(crate) const LISTED_BYTES_MAX: usize = 16 << 20;

/// As [`LISTED_KEYS_MAX`], in units of work: about two million keys that do not match.
pub(crate) const LISTING_UNITS_MAX: u64 = 150_000_000;

/// How many keys a SCAN over shards gives a script at least, if there are as many: `unpack` takes them.
pub(crate) const LISTED_PAGE_KEYS: u64 = 1000;

/// How often one command looks into a group of a stream for an entry that is to go: each look is a search,
/// and may be two changes. XDELEX and XACKDEL with more are refused; trimming stops there.
pub const REFERENCES_AT_ONCE: u64 = 200_000;

/// How far the version of a catalog may be ahead of a shard's clock, in milliseconds: a day. One of the far
/// future would keep all later ones out. Refused with an error reply.
pub(crate) const CATALOG_AHEAD_MS_MAX: u64 = 24 * 3_600_000;

/// Bytes of rights that all scripts of one transaction carry together. Beyond it the front end refuses the
/// transaction: a small request would become gigabytes.
pub const CARRIED_RIGHTS_BYTES_MAX: usize = 16 << 20;

/// How many keys KVORUM.RANGE gives if the client does not say.
pub const RANGE_KEYS_DEFAULT: u64 = 1000;

/// The keys that one part of KVORUM.RANGE looks at: about a millisecond. The front end asks for the next
/// part.
pub(crate) const RANGE_PART_KEYS: u64 = 2048;

/// The bytes of keys and values from which on a part is full.
pub(crate) const RANGE_PART_BYTES: u64 = 1 << 20;

/// A shard of an ordered database returns up to this number of keys with the prefix of SCAN's pattern at
/// once.
pub(crate) const PREFIX_KEYS_FEW: usize = 1024;

/// With more keys, a page looks at this number at least: a million matches then take some hundred pages.
pub(crate) const PREFIX_PAGE_KEYS: u64 = 4096;

/// The work of parsing a byte of JSON. Long numbers take about this much, and strings far less.
pub(crate) const JSON_BYTE_UNITS: u64 = 4;

/// The capacity that a new Bloom filter may ask for, as in Redis.
pub(crate) const FILTER_CAPACITY_MAX: u64 = 1 << 30;

/// How many times a layer of a Bloom filter may be as large as the last one, as in Redis.
pub(crate) const FILTER_GROWTH_MAX: u64 = 1 << 15;

/// The items that a command on a Bloom filter takes without a guard, and between two looks at one.
pub(crate) const FILTER_ITEMS_AT_ONCE: usize = 256;

/// The search indexes and aliases of a cluster. Each change of the catalog looks at all of them.
pub const INDEXES_MAX: usize = 1024;

/// With more dirty keys, indexing comes before the next writes. Every search evaluates these keys one by one.
pub(crate) const DIRTY_KEYS_FEW: usize = 128;

/// The most work of that kind at once: several times what apply gets in a turn, so writers cannot outrun it.
pub(crate) const DIRTY_UNITS_AT_ONCE: u64 = 5 * WORK_UNITS_PER_TURN;

/// The turns after a mass deletion until its tombstones are purged. It may end with the index's drop.
pub(crate) const PURGE_DELAY_TURNS: u32 = 200;

/// With more dirty keys, writes wait. A search then scans the shard, instead of listing them in one step.
pub const DIRTY_KEYS_MAX: usize = 16 * 1024;

/// The work with which a search first indexes dirty keys. It and the next searches would evaluate them
/// anyway.
pub(crate) const DIRTY_UNITS_PER_SEARCH: u64 = 200_000;

/// Graphs are saved again after this much work for each document: that of linking a twentieth of them.
pub(crate) const GRAPH_SAVE_UNITS_PER_KEY: u64 = 20_000;

/// Less work than this is not worth a file.
pub(crate) const GRAPH_SAVE_UNITS_MIN: u64 = 100_000_000;

/// The longest slice of a scan of slots that are not indexed yet. Programs poll FT.INFO during a build, and
/// each request of other clients waits for several slices.
pub(crate) const SCAN_UNITS_AT_ONCE: u64 = 40_000;

/// An HNSW graph counts as built with at most this many unlinked vectors. Each search compares them all.
pub(crate) const UNLINKED_VECTORS_FEW: usize = 2000;

/// The number of HyperLogLogs whose estimates a replica keeps. Others are counted again.
pub(crate) const KEPT_ESTIMATES: usize = 32;

/// The longest of them. PFADD makes none that is longer.
pub(crate) const KEPT_ESTIMATE_BYTES_MAX: usize = 16 << 10;

/// The error for a request that its shard's level does not know.
pub const NOT_UPGRADED: &str = "ERR this command or option works once all nodes run this version and the \
    upgrade is not held (see 'kvorum ctl status'); nothing was done";

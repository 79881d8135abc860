//! Every limit of the keyspace, with its reason and who is told "no", and how.

use kvorum_base::slot::SLOT_COUNT;

/// The longest key in bytes. Keys are copied into batches, read arenas, indexes and cursors, and a key of
/// megabytes is a value in the wrong place. Refused with an error reply before anything is proposed.
pub const KEY_BYTES_MAX: usize = 64 * 1024;

/// The longest string value in bytes: what one entry of the log can carry without silencing a
/// 100 Mbit/s link for seconds. Refused with Redis's own text for too long strings.
pub const VALUE_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The longest key and value together that lie in an entry's one allocation. Such entries are
/// copied with their bucket, so this bounds the first write under a view to a quarter of a MiB.
pub(crate) const INLINE_BYTES_MAX: usize = 1024;

/// The longest key of such an entry: its length is one byte.
pub(crate) const INLINE_KEY_BYTES_MAX: usize = 255;

/// How many members a hash or set has at most that keeps their order: a search from the front takes about two
/// microseconds then. A larger one is sorted by hashes, and nobody is told.
pub(crate) const LISTED_MEMBERS_MAX: u64 = 512;

/// How many bytes its elements have at most: 64 KiB of members and values, and their lengths and hashes.
pub(crate) const LISTED_BYTES_MAX: u64 = 64 * 1024 + 8 * LISTED_MEMBERS_MAX;

/// How many entries a bucket holds at most: the unit of copying under a view.
pub(crate) const BUCKET_ITEMS_MAX: usize = 256;

/// Two neighbouring buckets that hold together no more than this become one again. Far below the
/// maximum, so that a few writes do not split and join for ever.
pub(crate) const BUCKET_ITEMS_JOIN: usize = BUCKET_ITEMS_MAX / 4;

/// What a key costs beyond its own bytes in the accounting of memory; about what is measured.
pub const KEY_OVERHEAD_BYTES: u64 = 48;

/// How many requests a session may have outstanding, over all shards. A request with a number
/// this far below the largest seen was answered, by the client's own promise.
pub const SESSION_WINDOW: u64 = 32;

/// How many sessions may be open. At the limit new ones are refused; no session is ever dropped to
/// make room, since its repeated requests would then be executed again.
pub const SESSIONS_MAX: u64 = 100_000;

/// How many rows (slot, session) a keyspace holds. At the limit a session's first request in a slot
/// is refused.
pub const SESSION_ROWS_MAX: u64 = 1_000_000;

/// How long a session lasts if the client does not say, in milliseconds: an hour.
pub const SESSION_LIFE_MS_DEFAULT: u64 = 3_600_000;

/// How long a session may last, in milliseconds: a day. Rows stay until the end, so this bounds
/// what a lost client costs.
pub const SESSION_LIFE_MS_MAX: u64 = 24 * SESSION_LIFE_MS_DEFAULT;

/// What a session row, and each reply in it, cost beyond their bytes in the accounting of memory.
pub(crate) const ROW_OVERHEAD_BYTES: u64 = 64;

/// How many commands one transaction has. All of them are applied in one step, and nothing else meanwhile.
/// Refused with an error reply before anything is proposed.
pub const TRANSACTION_COMMANDS_MAX: usize = 64 * 1024;

/// How much a transaction may do, in units of about a nanosecond: a fifth of a second, of the half after
/// which a silent primary is voted out. Every replica does all of it in one step. The commands behind that
/// are not run, and answered with an error that says so.
pub const TRANSACTION_UNITS_MAX: u64 = 200_000_000;

/// How much a script may do, in the same units, what its commands do included.
pub(crate) const SCRIPT_UNITS_MAX: u64 = TRANSACTION_UNITS_MAX;

/// How many bytes a script may ask for, those included that it has let go of again. All of it is freed when
/// the script ends. Beyond that it is ended with an error.
pub(crate) const SCRIPT_BYTES_MAX: usize = 512 << 20;

/// How deep calls and blocks of a script may lie in each other. A level takes up to 800 bytes of the stack,
/// of which a thread has 2 MiB. Beyond that a call fails with "stack overflow", as in Lua.
pub(crate) const SCRIPT_LEVELS_MAX: u32 = 1500;

/// How many arguments and results one call of `unpack` or `string.byte` has together, as in Redis. Programs
/// try it out and go by what they find. Beyond it the call fails in Lua's words.
pub(crate) const SCRIPT_CALL_VALUES_MAX: usize = 8000;

/// How long the reply of a script may be: as long as the longest value. Told by an error in its place.
pub(crate) const SCRIPT_REPLY_BYTES_MAX: usize = VALUE_BYTES_MAX + 1024;

/// How many elements the reply of a script may have, those of lists in it included: a fifth of a second's
/// worth. Told by an error in its place.
pub(crate) const SCRIPT_REPLY_ELEMENTS_MAX: usize = 1_000_000;

/// How long a status or an error in the reply of a script may be, in bytes: routers look for the end of a
/// line in so many. A longer error is cut, a longer status refused.
pub(crate) const SCRIPT_LINE_BYTES_MAX: usize = 32 * 1024;

/// How deep lists in the reply of a script may lie in each other. Told in Redis' words.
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

/// How much work a long read does in one turn, in units of about a nanosecond: two milliseconds. All long
/// reads of a node share it.
pub const WORK_UNITS_PER_TURN: u64 = 2_000_000;

/// How much work a read does where nothing can be answered later, in the same units: what the longest string
/// needs to be looked at once. More is refused with a text that says what to do.
pub(crate) const WORK_UNITS_AT_ONCE: u64 = 10_000_000;

/// How many bytes of keys KEYS replies. More is refused with a text that names SCAN: a client that asks for
/// all of many millions of keys would be closed for not reading as fast.
pub const KEYS_REPLY_BYTES_MAX: usize = 128 << 20;

/// Said then.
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

/// How far a replica's estimate of the time may step back without a time to live growing, in milliseconds.
pub(crate) const CLOCK_WAVER_MS_MAX: u64 = 1000;

/// How many keys RANDOMKEY passes over that have expired and are not removed yet.
pub(crate) const EXPIRED_PASSED_MAX: usize = 1000;

/// How many pinned views a shard has. Each may come to hold all of its keys once more, as these are
/// written over. Refused with VIEWLIMIT; nothing was done.
pub const VIEWS_MAX: usize = 16;

/// How long a view is kept at once, in milliseconds: an hour. Whoever needs it longer says so in time, so a
/// reader that died costs an hour's copies at most. Refused with an error reply.
pub const VIEW_LIFE_MS_MAX: u64 = 3_600_000;

/// The longest name of a view, in bytes. Refused with an error reply.
pub const VIEW_NAME_BYTES_MAX: usize = 128;

/// One call that reads a view ends when it has this many bytes of keys and values, whatever its COUNT asks
/// for: the value that goes over it is the last. COUNT is a hint, so nobody needs to be told.
pub(crate) const VIEW_REPLY_BYTES: u64 = 1 << 20;

/// How many elements a collection has at most that a view shows, which has no more bytes than the longest
/// string either: some ten milliseconds of work. A larger one is shown without its value.
pub(crate) const VIEW_ELEMENTS_MAX: u64 = 500_000;

/// How many fences a shard has: some ten MB of names. Refused with FENCELIMIT; nothing was done. Those that
/// come with slots are taken beyond it, since their writers are on their way.
pub const FENCES_MAX: usize = 100_000;

/// How far away the end of a fence may be, in milliseconds: a week. Nothing ends one earlier, or a writer
/// that slept could raise it again. Refused with an error reply.
pub const FENCE_LIFE_MS_MAX: u64 = 7 * 24 * 3_600_000;

/// The longest name of a fence, in bytes. Refused with an error reply.
pub const FENCE_NAME_BYTES_MAX: usize = 128;

/// Garbage that is freed in one step, with an entry or a tick, in buckets: a fraction of a millisecond.
pub(crate) const GARBAGE_BUCKETS_AT_ONCE: usize = 16;

/// The same in inner nodes of large collections, each with up to 64 leaves.
pub(crate) const GARBAGE_NODES_AT_ONCE: usize = 32;

/// How many random members one request is told, where it asks for repeated ones: a few milliseconds of work.
/// Refused with an error reply.
pub(crate) const RANDOM_MEMBERS_MAX: u64 = 16 * 1024;

/// How many elements one change of a delta takes out: each may cost a sorted set a step down its other tree.
pub(crate) const SPLICE_REMOVED_MAX: u64 = 1024;

/// Said where a command needs memory and there is none, in Redis's words. It was not run.
pub const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// A reply that a session keeps also where memory is full, in bytes: whoever frees some has to be told.
pub(crate) const SHORT_REPLY_BYTES: u64 = 1024;

/// What any command takes, in units of about a nanosecond: to be read, to find its key, to be answered.
pub(crate) const COMMAND_UNITS: u64 = 300;

/// What a command takes that is not about some keys: it looks at the counters of up to 16384 slots.
pub(crate) const KEYLESS_UNITS: u64 = 10_000;

/// What a read that goes on in steps counts for when it is begun, in units: as much as its host does of it at
/// once.
pub const BEGIN_UNITS: u64 = 50_000;

/// Bytes of a string that are copied and hashed in one unit.
pub(crate) const STRING_BYTES_PER_UNIT: u64 = 4;

/// What an element takes that is looked at among its neighbours, in units.
pub(crate) const ELEMENT_UNITS: u64 = 20;

/// What an element takes that a search from the front passes, in units.
pub(crate) const PASSED_UNITS: u64 = 3;

/// What an element takes that is looked for, or sorted, in units.
pub(crate) const PLACE_UNITS: u64 = 200;

/// What one change of a collection takes, and each element in the second tree of a sorted set, in units.
pub(crate) const SPLICE_UNITS: u64 = 400;

/// What a bucket takes that is copied because a view holds it, in units.
pub(crate) const BUCKET_COPY_UNITS: u64 = 30_000;

/// How many entries of streams one request is told, or claims: tens of milliseconds of work, and nobody else
/// is served meanwhile. There is nothing to refuse, since whoever reads on asks again.
pub(crate) const STREAM_ENTRIES_AT_ONCE: u64 = 10_000;

/// How many bytes of entries that are, the last one in full: a session keeps no more of a reply either.
pub(crate) const STREAM_BYTES_AT_ONCE: u64 = VALUE_BYTES_MAX as u64;

/// How many pending entries a consumer of a stream may have when it is taken away. Each may cost a step down
/// the tree, and all replicas do it in one step. More is refused by a reply that says what to do.
pub(crate) const PENDING_LET_GO_MAX: u64 = 100_000;

const _: () = assert!(SLOT_COUNT.is_power_of_two());
const _: () = assert!(BUCKET_ITEMS_JOIN < BUCKET_ITEMS_MAX / 2);
const _: () = assert!(INLINE_BYTES_MAX < kvorum_resp::SHARED_BYTES_MIN);
const _: () = assert!(SESSION_LIFE_MS_DEFAULT <= SESSION_LIFE_MS_MAX);

/// Elements of all collections that one command combines, each as often as it is named. More are refused:
/// they would take longer than a primary may be silent.
pub(crate) const COMBINED_ELEMENTS_MAX: u64 = 2_000_000;

/// Keys that are looked at in one step to remove those of one database: about a hundredth of a second. One
/// slot is never divided.
pub(crate) const REMOVED_AT_ONCE: u64 = 20_000;

//! Every limit of the keyspace, with its reason and who is told "no", and how.

use kvorum_base::slot::SLOT_COUNT;

/// The longest key in bytes. Keys are copied into batches, read arenas, indexes and cursors, and a key of
/// megabytes is a value in the wrong place. Refused with an error reply before anything is proposed.
pub const KEY_BYTES_MAX: usize = 64 * 1024;

/// The longest string in one piece, in bytes, and what one entry of the log can carry without silencing a
/// 100 Mbit/s link for seconds. Before [`crate::Rule::LargeValues`] no argument is longer.
pub const VALUE_BYTES_MAX: usize = 32 * 1024 * 1024;

/// How long a string may grow, as in Redis: 2^32 bits. Refused in its words.
pub const STRING_BYTES_MAX: usize = 512 << 20;

/// The bytes that a write under a view copies of a string that is longer than one piece.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;

/// The longest key and value together that lie in an entry's one allocation. Such entries are
/// copied with their bucket, so this bounds the first write under a view to a quarter of a MiB.
pub(crate) const INLINE_BYTES_MAX: usize = 1024;

/// The longest key of such an entry: its length is one byte.
pub(crate) const INLINE_KEY_BYTES_MAX: usize = 255;

/// How many members a hash or set has at most that keeps their order: a search from the front takes about two
/// microseconds then. A larger one is sorted by hashes, and nobody is told.
pub const LISTED_MEMBERS_MAX: u64 = 512;

/// How many bytes its elements have at most: 64 KiB of members and values, and their lengths and hashes.
pub(crate) const LISTED_BYTES_MAX: u64 = 64 * 1024 + 8 * LISTED_MEMBERS_MAX;

/// How many entries a bucket holds at most: the unit of copying under a view.
pub(crate) const BUCKET_ITEMS_MAX: usize = 256;

/// The new keys that a bucket's index takes. A scan fetches that many keys side by side.
pub(crate) const INDEX_UNSORTED_MAX: usize = 16;

/// Two neighbouring buckets that hold together no more than this become one again. Far below the
/// maximum, so that a few writes do not split and join for ever.
pub(crate) const BUCKET_ITEMS_JOIN: usize = BUCKET_ITEMS_MAX / 4;

/// The accounted memory of a key beyond its own bytes; about the measured overhead.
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

/// The accounted memory of a session row, and of each reply in it, beyond their bytes.
pub(crate) const ROW_OVERHEAD_BYTES: u64 = 64;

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

/// How many fences a shard has: some ten MB of names. Refused with FENCELIMIT; nothing was done. Those that
/// come with slots are taken beyond it, since their writers are on their way.
pub const FENCES_MAX: usize = 100_000;

/// How far away the end of a fence may be, in milliseconds: a week. Nothing ends one earlier, or a writer
/// that slept could raise it again. Refused with an error reply.
pub const FENCE_LIFE_MS_MAX: u64 = 7 * 24 * 3_600_000;

/// The longest name of a fence, in bytes. Refused with an error reply.
pub const FENCE_NAME_BYTES_MAX: usize = 128;

/// How many bytes the catalog has at most. It is one item of a snapshot, and goes whole to every shard with
/// each change and each move. A change beyond it is refused with an error reply.
pub const CATALOG_BYTES_MAX: usize = 2 << 20;

/// One bucket of garbage is freed for this number of new keys. Most buckets have more keys.
pub(crate) const KEYS_PER_FREED_BUCKET: u64 = 32;

/// Garbage that is freed in one step, in buckets: a fraction of a millisecond.
pub(crate) const GARBAGE_BUCKETS_AT_ONCE: usize = 16;

/// The inner nodes of large collections that one step frees, each with up to 64 leaves.
pub(crate) const GARBAGE_NODES_AT_ONCE: usize = 32;

/// The work of one step of compaction. A node takes a step in each tick, so a tenth of a core at most.
pub(crate) const COMPACTION_STEP_UNITS: u64 = UNITS_PER_MS;

/// Compaction leaves a larger allocation where it is: the allocator gives it pages of its own.
pub(crate) const COMPACTED_BYTES_MAX: usize = 512 << 10;

/// The work that pays for one step of freeing garbage. In that time writes copy half as many buckets.
pub(crate) const UNITS_PER_GARBAGE_STEP: u64 =
    GARBAGE_BUCKETS_AT_ONCE as u64 * BUCKET_COPY_UNITS / 2;

/// The most such steps at a time: more than the work of a whole turn pays for.
pub(crate) const GARBAGE_STEPS_MAX: u64 = 128;

/// The inner nodes above a leaf in the largest collections.
pub(crate) const PATH_NODES: usize = 4;

/// How many elements one change of a delta takes out: each may cost a sorted set a step down its other tree.
pub(crate) const SPLICE_REMOVED_MAX: u64 = 1024;

/// The bytes of a reply that a session keeps also when memory is full: a client that frees memory needs its
/// reply.
pub(crate) const SHORT_REPLY_BYTES: u64 = 1024;

/// The work of a command without keys: it looks at the counters of up to 16384 slots.
pub const KEYLESS_UNITS: u64 = 10_000;

/// Bytes of a string that are copied and hashed in one unit.
pub(crate) const STRING_BYTES_PER_UNIT: u64 = 4;

/// The work to look at an element among its neighbours, in units.
pub const ELEMENT_UNITS: u64 = 20;

/// The work to pass an element in a search from the front, in units.
pub const PASSED_UNITS: u64 = 3;

/// The work to find or to sort an element, in units.
pub const PLACE_UNITS: u64 = 200;

/// The work of one change of a collection, and of each element in the second tree of a sorted set, in units.
pub(crate) const SPLICE_UNITS: u64 = 400;

/// The work to copy a bucket that a view holds, in units.
pub(crate) const BUCKET_COPY_UNITS: u64 = 30_000;

/// Keys that are looked at in one step to remove those of one database: about a hundredth of a second. One
/// slot is never divided.
pub const REMOVED_AT_ONCE: u64 = 20_000;

/// How many bytes the noted calls of scripts take until the node fetches them: one script can make hundreds
/// of thousands. A call that does not fit is run and not noted, so MONITOR does not show it.
pub const NOTED_CALLS_BYTES_MAX: usize = 16 << 20;

/// Pairs of a stream and a consumer whose last empty poll a primary surely remembers. For others XINFO may
/// tell the last logged poll.
pub(crate) const POLLS_MAX: usize = 1 << 15;

/// A key of up to this logical size is lent with its value even if the request does not read it: the next
/// request may.
pub(crate) const LENT_UNASKED_BYTES_MAX: u64 = 512;

/// A parcel of this size takes no further value that is not read.
pub(crate) const PARCEL_UNASKED_BYTES_MAX: usize = 16 << 10;

/// Logical bytes of the values that one loan brings, and by which they may grow: they must travel within a
/// request's deadline. More is refused with a text that says what to do; nothing was done.
pub const LOAN_BYTES_MAX: u64 = 128 << 20;

/// The most bytes of all loans of a home, which are one item of its snapshots. Large loans wait, growth is
/// refused.
pub const BORROWED_BYTES_MAX: u64 = 384 << 20;

/// The copies of a travelling value that a node with replicas of both shards holds at once: the parcel, its
/// entries in the log, and the value that is built from them.
pub const TRAVEL_COPIES: u64 = 3;

/// The least headroom that a process reports, however full it is. The largest value of a small node can then
/// still be read, and data can be deleted.
pub const HEADROOM_BYTES_MIN: u64 = 64 << 20;

/// The memory of a record of undo, or of an item in another list of a step, beside its key.
pub(crate) const RECORD_BYTES: u64 = 96;

/// Keyspace events may take the headroom divided by this. Each becomes two messages.
pub(crate) const EVENT_COPIES: u64 = 4;

/// The memory of the counters of all slots, which undo saves at each flush.
pub(crate) const SAVED_SLOTS_BYTES: usize = SLOT_COUNT as usize * 64;

/// How many loans of a home are taken to grow at once. A step that takes less than its part of what is left
/// does not count what the others have taken.
pub(crate) const LOANS_AT_ONCE: u64 = 8192;

const _: () = assert!(SLOT_COUNT.is_power_of_two());
const _: () = assert!(BUCKET_ITEMS_JOIN < BUCKET_ITEMS_MAX / 2);
const _: () = assert!(INLINE_BYTES_MAX < kvorum_resp::SHARED_BYTES_MIN);
const _: () = assert!(SESSION_LIFE_MS_DEFAULT <= SESSION_LIFE_MS_MAX);

/// The low bits of a session's number count the sessions of one shard; the others name the shard.
pub const SESSION_COUNT_BITS: u32 = 40;

/// Into how many parts a range divides its keys to remember removals. A removal breaks the WATCH of every
/// absent key in its part.
pub(crate) const REMOVAL_PARTS: usize = 256;

/// Units of work that count as a millisecond.
pub const UNITS_PER_MS: u64 = 1_000_000;

/// The work of a transaction's trial. Beyond it the value travels.
pub(crate) const TRIAL_UNITS_MAX: u64 = 200 * UNITS_PER_MS;

/// How long the commands of a request with remote keys run at its fixed time. Then it takes a new one, or a
/// short time to live would be over when it is set.
pub(crate) const FIXED_CLOCK_MS_MAX: u64 = 1000;

/// The untried commands on remote keys after which a run is stopped: guessed replies can make a loop endless.
pub(crate) const MISSES_MIN: u64 = 1024;

/// The number of a trial's keys that may each use up [`TRIAL_UNITS_MAX`]; only their own values travel. After
/// that the other keys are not tried either: the lender's event loop waits for the whole trial.
pub(crate) const TRIAL_STOPS_MAX: u32 = 2;

/// The misses that each tried command allows beyond [`MISSES_MIN`], so a long loop needs few round trips.
pub(crate) const MISSES_PER_MATCH: u64 = 16;

/// The work of a burst. Beyond it the commands run one by one.
pub(crate) const BRIEF_UNITS_MAX: u64 = 60 * UNITS_PER_MS;

/// Bytes of a reply that a guarded step makes on the event loop. With more it is handed over.
pub(crate) const INLINE_REPLY_BYTES_MAX: u64 = 16 << 20;

/// For how much work a step that lacks a key goes on at least, to find others.
pub(crate) const FINDING_UNITS_MIN: u64 = 1000 * UNITS_PER_MS;

/// The work of a loan's step for each of its keys, in units.
pub(crate) const LENT_KEY_UNITS: u64 = 2000;

/// The work of a loan's step for each byte of the commands on remote keys, in units.
pub(crate) const REMOTE_UNITS_PER_BYTE: u64 = 40;

/// By how many bytes a step that was admitted may pass a bound on memory: the largest request fits. Beyond
/// that it is taken back.
pub(crate) fn overdraft_of(bytes: u64) -> u64 {
    (bytes / 4).max(128 << 20)
}

/// The working memory that a command gets in a shard with this ceiling, even if no memory is free. Deleting
/// must stay possible, and a cache is always full.
pub(crate) fn scratch_min_of(ceiling: u64) -> u64 {
    (ceiling / 4).max(64 << 20)
}

/// If the names of the keys that one command changes exceed about this size, all keys count as changed.
pub(crate) const CHANGES_BYTES_MAX: usize = 8 << 20;

/// The most uses of keys that are listed in one turn. Eviction does not hear of further ones.
pub(crate) const USES_MAX: usize = 1 << 20;

/// The bytes that the allocator gives for a request. It has four sizes for each doubling.
#[inline]
pub(crate) fn allocation_size(bytes: usize) -> usize {
    bytes.next_multiple_of((bytes.next_power_of_two() / 8).max(16))
}

/// The longest time for which a stream remembers a request of idempotent XADD, as in Redis. XCFGSET refuses
/// more.
pub const RETAINED_SECONDS_MAX: u64 = 86_400;

/// The most requests that a stream remembers of one producer, as in Redis. XCFGSET refuses more.
pub const RETAINED_REQUESTS_MAX: u64 = 10_000;

/// The idle producers that one XADD removes. It adds at most one, so they cannot pile up.
pub(crate) const PRODUCERS_FORGOTTEN_AT_ONCE: usize = 16;

/// The producers of a stream whose expired requests XINFO leaves out of its count: two searches each.
pub(crate) const PRODUCERS_INSPECTED_MAX: usize = 1000;

/// The cells of a replica's stamps: 384 KiB. If a thousand keys of the shard change during a read, one
/// unchanged key in 2,000 is read again.
pub(crate) const STAMP_CELLS: usize = 1 << 15;

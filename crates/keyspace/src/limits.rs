//! Every limit of the keyspace, with its reason and what happens when it is exceeded.

use kvorum_base::slot::SLOT_COUNT;

/// The longest key in bytes. Keys are copied into batches, buffers, indexes and cursors, so they must stay
/// small. A longer key is refused with an error reply before anything is proposed.
pub const KEY_BYTES_MAX: usize = 64 * 1024;

/// The longest contiguous (unchunked) string, in bytes: as much as one log entry can carry without blocking a
/// 100 Mbit/s link for seconds. Before [`crate::Rule::LargeValues`] no argument is longer.
pub const VALUE_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The longest string, as in Redis: 2^32 bits. Longer ones are refused with Redis's error text.
pub const STRING_BYTES_MAX: usize = 512 << 20;

/// The chunk size of a long string, which is how much a write copies while a snapshot shares the string.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;

/// The size limit for a key and value that are stored inline, in one allocation. The first write after a
/// snapshot may copy a whole bucket of such entries. This limit keeps that copy within 256 KiB.
pub(crate) const INLINE_BYTES_MAX: usize = 1024;

/// The longest key of an inline entry, whose key length is stored in one byte.
pub(crate) const INLINE_KEY_BYTES_MAX: usize = 255;

/// The most members of a hash or set that keeps insertion order: a linear search then takes about two
/// microseconds. A larger one is silently sorted by hash.
pub const LISTED_MEMBERS_MAX: u64 = 512;

/// The byte limit of a hash or set in insertion order: 64 KiB of members and values, plus lengths and hashes.
pub(crate) const LISTED_BYTES_MAX: u64 = 64 * 1024 + 8 * LISTED_MEMBERS_MAX;

/// The most keys in a bucket: a leaf of the key trie, and the unit of copy-on-write.
pub(crate) const BUCKET_ITEMS_MAX: usize = 256;

/// The most unsorted keys in a bucket's index by key name. Few enough for a scan to prefetch them together.
pub(crate) const INDEX_UNSORTED_MAX: usize = 16;

/// Two neighbouring buckets are merged when together they hold at most this many items. It is far below the
/// maximum, so that a few writes do not cause endless splits and merges.
pub(crate) const BUCKET_ITEMS_JOIN: usize = BUCKET_ITEMS_MAX / 4;

/// The accounted memory of a key beyond its own bytes; about the measured overhead.
pub const KEY_OVERHEAD_BYTES: u64 = 48;

/// The most requests that a session may have outstanding, over all shards. A client that sends sequence
/// number `n` promises that it has the replies to all requests up to `n - SESSION_WINDOW`.
pub const SESSION_WINDOW: u64 = 32;

/// The most open sessions. At the limit new ones are refused. No session is ever evicted, since its retried
/// requests would then be executed again.
pub const SESSIONS_MAX: u64 = 100_000;

/// The most (slot, session) records of replies stored for retries that a keyspace holds. At the limit a
/// session's first request in a slot is refused.
pub const SESSION_ROWS_MAX: u64 = 1_000_000;

/// The default lifetime of a session, in milliseconds: an hour.
pub const SESSION_LIFE_MS_DEFAULT: u64 = 3_600_000;

/// The longest lifetime of a session, in milliseconds: a day. Its stored replies stay until the session
/// expires, so this bounds the cost of a lost client.
pub const SESSION_LIFE_MS_MAX: u64 = 24 * SESSION_LIFE_MS_DEFAULT;

/// The accounted memory of a session's record in a slot, and of each reply in it, beyond their bytes.
pub(crate) const ROW_OVERHEAD_BYTES: u64 = 64;

/// A replica's time estimate ignores backward steps of up to this many ms, so that no TTL appears to grow.
pub(crate) const CLOCK_WAVER_MS_MAX: u64 = 1000;

/// The most expired but not yet removed keys that RANDOMKEY skips.
pub(crate) const EXPIRED_PASSED_MAX: usize = 1000;

/// The most named snapshots of a shard. More are refused with VIEWLIMIT, to no effect. Each snapshot keeps
/// the old values of overwritten keys, so it may come to hold a second copy of all the data.
pub const VIEWS_MAX: usize = 16;

/// The longest lease of a named snapshot: an hour, in milliseconds. Readers renew it, so a crashed reader
/// pins old data for an hour at most. A longer lease is refused with an error reply.
pub const VIEW_LIFE_MS_MAX: u64 = 3_600_000;

/// The longest name that KVORUM.VIEW accepts for a snapshot, in bytes. A longer one gets an error reply.
pub const VIEW_NAME_BYTES_MAX: usize = 128;

/// The most fencing tokens that a shard stores: about 10 MB of names. More are refused with FENCELIMIT,
/// except for tokens that arrive with migrating slots, since clients may still be writing under those.
pub const FENCES_MAX: usize = 100_000;

/// The latest expiry time accepted for a fencing token, in ms from now: a week. A later one is an error. A
/// token is never removed before it expires, since a stalled writer could then recreate it.
pub const FENCE_LIFE_MS_MAX: u64 = 7 * 24 * 3_600_000;

/// The longest name of a fencing token, in bytes. A longer one gets an error reply.
pub const FENCE_NAME_BYTES_MAX: usize = 128;

/// The size limit of the cluster-wide metadata. It is one item of a snapshot, and is sent whole with each
/// change and each slot move. A change beyond the limit is refused with an error reply.
pub const CATALOG_BYTES_MAX: usize = 2 << 20;

/// Adding this many keys frees one bucket of removed keys. A bucket usually holds more, so freeing keeps up.
pub(crate) const KEYS_PER_FREED_BUCKET: u64 = 32;

/// How many buckets (up to 256 removed keys each) one step of cleanup frees: a fraction of a millisecond.
pub(crate) const GARBAGE_BUCKETS_AT_ONCE: usize = 16;

/// How many inner B-tree nodes, each with up to 64 leaves, one step of garbage cleanup frees.
pub(crate) const GARBAGE_NODES_AT_ONCE: usize = 32;

/// The work of one slice of defragmentation. A node runs one every 10 ms, so a tenth of a core at most.
pub(crate) const COMPACTION_STEP_UNITS: u64 = UNITS_PER_MS;

/// Defragmentation skips allocations larger than this: the allocator gives them pages of their own.
pub(crate) const COMPACTED_BYTES_MAX: usize = 512 << 10;

/// One batch of garbage is freed whenever commands have done this much work. That frees buckets of keys twice
/// as fast as commands can copy them.
pub(crate) const UNITS_PER_GARBAGE_STEP: u64 =
    GARBAGE_BUCKETS_AT_ONCE as u64 * BUCKET_COPY_UNITS / 2;

/// The most batches of garbage freed at a time. Fewer than this fall due in one event-loop iteration.
pub(crate) const GARBAGE_STEPS_MAX: u64 = 128;

/// The depth, in inner nodes, of the B-tree of the largest collections.
pub(crate) const PATH_NODES: usize = 5;

/// The most elements that one change in a slot migration removes: in a sorted set each may cost a lookup.
pub(crate) const SPLICE_REMOVED_MAX: u64 = 1024;

/// A reply up to this size is stored for retries even when memory is full, so that deletes still work.
pub(crate) const SHORT_REPLY_BYTES: u64 = 1024;

/// The estimated nanoseconds for a command without keys, which reads the counters of up to 16384 slots.
pub const KEYLESS_UNITS: u64 = 10_000;

/// How many bytes of a string are copied and hashed in one unit of work, which is about a nanosecond.
pub(crate) const STRING_BYTES_PER_UNIT: u64 = 4;

/// The estimated nanoseconds to visit one element during an iteration.
pub const ELEMENT_UNITS: u64 = 20;

/// The estimated nanoseconds to skip one element in a linear search.
pub const PASSED_UNITS: u64 = 3;

/// The estimated nanoseconds to find or to sort an element.
pub const LOOKUP_UNITS: u64 = 200;

/// The estimated nanoseconds for one edit of a collection, or to index one member of a sorted set.
pub(crate) const SPLICE_UNITS: u64 = 400;

/// The work to copy a bucket of keys that a snapshot shares, in units of about a nanosecond.
pub(crate) const BUCKET_COPY_UNITS: u64 = 30_000;

/// The keys that one step of a single database's flush examines: about 10 ms. A slot is never divided.
pub const REMOVED_AT_ONCE: u64 = 20_000;

/// The memory limit for the commands of scripts that are buffered for MONITOR. One script can call hundreds
/// of thousands. A command that does not fit still runs, but MONITOR does not show it.
pub const NOTED_CALLS_BYTES_MAX: usize = 16 << 20;

/// For at least this many consumers, the primary remembers when their last empty XREADGROUP ran. Such reads
/// bypass the Raft log. For other consumers, XINFO may report the time of their last logged read.
pub(crate) const POLLS_MAX: usize = 1 << 15;

/// A key of up to this size is lent to another shard with its value, even if the request does not read the
/// value: the next request may.
pub(crate) const LENT_UNREQUESTED_BYTES_MAX: u64 = 512;

/// Once a message with lent keys has this size, it includes no more values that the request does not read.
pub(crate) const PARCEL_UNREQUESTED_BYTES_MAX: usize = 16 << 10;

/// The most bytes of values that one shard lends another for one request, and the most that they may grow:
/// they must be transferred within the request's deadline. A larger request is refused without any effect.
pub const LOAN_BYTES_MAX: u64 = 128 << 20;

/// The byte limit for all keys that a shard has borrowed from others, since a snapshot stores them as one
/// item. At the limit, requests for large values wait, and writes that grow borrowed keys are refused.
pub const BORROWED_BYTES_MAX: u64 = 384 << 20;

/// How many copies of a value exist at once while it is sent between two shards, on a node with replicas of
/// both: the message, its log entries, and the decoded value.
pub const TRAVEL_COPIES: u64 = 3;

/// The least free memory that a process reports, however full it is. This lets even a small, full node read
/// its largest value and delete data.
pub const HEADROOM_BYTES_MIN: u64 = 64 << 20;

/// The memory of an undo record, or of an item in another per-request list, not counting its key.
pub(crate) const RECORD_BYTES: u64 = 96;

/// Keyspace notifications get the free memory divided by this. Each is published on two channels.
pub(crate) const EVENT_COPIES: u64 = 4;

/// The memory of all slots' counters, which the undo log saves whenever the keys are flushed.
pub(crate) const SAVED_SLOTS_BYTES: usize = SLOT_COUNT as usize * 64;

/// The most requests that are assumed to write at once to keys borrowed from one shard. Each may grow its
/// keys by an equal share of that shard's free memory, without further memory checks.
pub(crate) const LOANS_AT_ONCE: u64 = 8192;

const _: () = assert!(SLOT_COUNT.is_power_of_two());
const _: () = assert!(BUCKET_ITEMS_JOIN < BUCKET_ITEMS_MAX / 2);
const _: () = assert!(INLINE_BYTES_MAX < kvorum_resp::SHARED_BYTES_MIN);
const _: () = assert!(SESSION_LIFE_MS_DEFAULT <= SESSION_LIFE_MS_MAX);

/// How many low bits of a session id are a per-shard counter. The high bits identify the shard.
pub const SESSION_COUNT_BITS: u32 = 40;

/// The number of hash partitions in which a key range tracks its last removal. Removing a key aborts every
/// transaction that WATCHes an absent key in the same partition.
pub(crate) const REMOVAL_PARTS: usize = 256;

/// Work is estimated in units of about a nanosecond; this many count as a millisecond.
pub const UNITS_PER_MS: u64 = 1_000_000;

/// The work limit for the commands that a shard runs on its keys for another shard's transaction. Beyond it
/// the shard sends the values instead, and the other shard runs the commands.
pub(crate) const TRIAL_UNITS_MAX: u64 = 200 * UNITS_PER_MS;

/// How long a request that is rerun to reach other shards' keys keeps its first timestamp, in milliseconds.
/// After that it takes a new one, since a short TTL counted from the old one would be over at once.
pub(crate) const FIXED_CLOCK_MS_MAX: u64 = 1000;

/// How many commands on other shards' keys a script may issue with only guessed replies, before it is stopped
/// to fetch real ones: guessed replies can make a loop endless.
pub(crate) const MISSES_MIN: u64 = 1024;

/// A shard that runs commands for another gives up on a key after [`TRIAL_UNITS_MAX`] work, and sends the
/// key's value instead. That work blocks its event loop, so after this many such keys it tries no more.
pub(crate) const TRIAL_STOPS_MAX: u32 = 2;

/// A script may run [`MISSES_MIN`] commands on guessed replies, plus this many for each real reply from
/// another shard. The allowance grows, so that a long loop needs few round trips.
pub(crate) const MISSES_PER_MATCH: u64 = 16;

/// The work limit for a batch of pipelined commands. Beyond it the commands run one by one.
pub(crate) const BRIEF_UNITS_MAX: u64 = 60 * UNITS_PER_MS;

/// The largest reply that one command may build on the event loop, also inside a script or a transaction.
/// Beyond it, a batch runs command by command, and any other request is rerun on a thread of its own.
pub(crate) const INLINE_REPLY_BYTES_MAX: u64 = 16 << 20;

/// The least extra work allowed once a request meets another shard's key, to discover its other keys.
pub(crate) const FINDING_UNITS_MIN: u64 = 1000 * UNITS_PER_MS;

/// The work of lending one key to another shard, or of receiving it, in units of about a nanosecond.
pub(crate) const LENT_KEY_UNITS: u64 = 2000;

/// The work for each byte of the commands that a shard runs for another, in units of about a nanosecond.
pub(crate) const REMOTE_UNITS_PER_BYTE: u64 = 40;

/// Returns how far a running script or transaction may exceed the memory limit `bytes` before it is rolled
/// back. The margin is large enough for the largest request.
pub(crate) fn overdraft_of(bytes: u64) -> u64 {
    (bytes / 4).max(128 << 20)
}

/// Returns the temporary memory that a command gets even when the memory limit `ceiling` is reached. Commands
/// must still run then: deletes free memory, and a cache is always at its limit.
pub(crate) fn scratch_min_of(ceiling: u64) -> u64 {
    (ceiling / 4).max(64 << 20)
}

/// If the key names that one command changes exceed about this size, CLIENT TRACKING invalidates all keys.
pub(crate) const CHANGES_BYTES_MAX: usize = 8 << 20;

/// The most key accesses recorded for eviction in one event-loop iteration. Further ones are ignored.
pub(crate) const USES_MAX: usize = 1 << 20;

/// Returns the size that the allocator rounds `bytes` up to. It has four size classes per doubling.
#[inline]
pub(crate) fn allocation_size(bytes: usize) -> usize {
    bytes.next_multiple_of((bytes.next_power_of_two() / 8).max(16))
}

/// The most seconds that a stream remembers an idempotent XADD, as in Redis. XCFGSET refuses more.
pub const RETAINED_SECONDS_MAX: u64 = 86_400;

/// The most idempotent XADDs that a stream remembers per producer, as in Redis. XCFGSET refuses more.
pub const RETAINED_REQUESTS_MAX: u64 = 10_000;

/// Each idempotent XADD removes up to this many idle producers. It adds at most one, so none pile up.
pub(crate) const PRODUCERS_FORGOTTEN_AT_ONCE: usize = 16;

/// XINFO excludes expired idempotent XADDs from its count for at most this many producers, to bound its work.
pub(crate) const PRODUCERS_INSPECTED_MAX: usize = 1000;

/// The size of a replica's hash table from keys to the log index of their last write (384 KiB). Collisions
/// cause needless rereads: if 1,000 of the shard's keys change during a multi-shard read, one unchanged key
/// in 2,000 seems changed too.
pub(crate) const STAMP_CELLS: usize = 1 << 15;

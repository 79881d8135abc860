//! The limits and costs of applying entries, each with its reason.

/// The size at which the primary closes an entry of small commands. Larger entries add latency: the reply to
/// the first command waits for the last.
pub const ENTRY_BYTES_TARGET: usize = 1 << 20;

/// The fixed cost of an entry besides its commands, in work units of about a nanosecond.
pub const ENTRY_UNITS: u64 = 1_000;

/// The cost of each byte of an entry, in addition to [`ENTRY_UNITS`].
pub const ENTRY_UNITS_PER_BYTE: u64 = 4;

/// The number of reply bytes that can be written in one work unit (about a nanosecond).
pub const REPLY_BYTES_PER_UNIT: u64 = 4;

/// The most work units (estimated in ns) assumed for each byte of an entry that lends or returns keys.
pub const LOAN_UNITS_PER_BYTE: u64 = 40;

/// The size of the largest reply that replicas keep for the write's sender to fetch after a failover.
pub const RECEIPT_REPLY_BYTES_MAX: usize = RECEIPTS_BYTES_MAX / 2;

/// The number of expired keys that every entry removes at its end, and likewise of hash fields and sessions.
/// This and the next two constants affect the replicated state, so changing one needs a new feature level.
pub const EXPIRED_PER_ENTRY: usize = 64;

/// The number of expired keys that an entry removes before its commands: about a millisecond of work. A
/// million keys that expire together must not stall the event loop.
pub const EXPIRED_FIRST: usize = 1024;

/// Beyond [`EXPIRED_FIRST`], an entry removes one more expired key per this number of its bytes.
pub const ENTRY_BYTES_PER_EXPIRED: usize = 64;

/// The cost of removing one expired key, in work units of about a nanosecond.
pub const EXPIRED_UNITS: u64 = 500;

/// The total size of the replies that a replica stores for queries after a failover. Beyond it, the sender
/// with the most loses its oldest replies, and gets "unknown" if it queries them.
pub const RECEIPTS_BYTES_MAX: usize = 16 << 20;

/// The estimated nanoseconds of the system call that records each command, made only after a crash.
pub(crate) const RECORDING_UNITS: u64 = 2_000;

//! The limits and costs of applying entries, each with its reason.

/// The size at which the primary stops adding small commands to an entry. Larger entries add latency, since
/// the reply to the first command waits for the last command.
pub const ENTRY_BYTES_TARGET: usize = 1 << 20;

/// The fixed cost of an entry besides its commands, in work units of about a nanosecond.
pub const ENTRY_UNITS: u64 = 1_000;

/// The cost of each byte of an entry, in addition to [`ENTRY_UNITS`].
pub const ENTRY_UNITS_PER_BYTE: u64 = 4;

/// The number of reply bytes that can be written in one work unit (about a nanosecond).
pub const REPLY_BYTES_PER_UNIT: u64 = 4;

/// The assumed worst-case cost, in ns, per byte of an entry that passes keys between shards.
pub const LOAN_UNITS_PER_BYTE: u64 = 40;

/// The size of the largest reply that replicas keep for the write's sender to fetch after a failover.
pub const RECEIPT_REPLY_BYTES_MAX: usize = RECEIPTS_BYTES_MAX / 2;

/// The bytes of replies after which a batch runs no further member. Replicas must stop at the same one, so a
/// change needs a new feature level.
pub(crate) const BATCH_REPLY_BYTES: usize = RECEIPT_REPLY_BYTES_MAX / 2;

/// The size of a final reply at which a request is rerun on a thread of its own. The bytes so far are wasted,
/// and fresh memory can be so slow that filling more of it causes an election.
pub(crate) const INLINE_DRAFT_BYTES_MAX: usize = 8 << 20;

/// The number of expired keys that each log entry removes after its commands; the same limit applies to hash
/// fields and to sessions. This and the next two constants affect the replicated state, so changing one needs
/// a new feature level.
pub const EXPIRED_PER_ENTRY: usize = 64;

/// The number of expired keys that an entry removes before its commands: about a millisecond of work. A
/// million keys that expire together must not stall the event loop.
pub const EXPIRED_FIRST: usize = 1024;

/// An entry removes up to [`EXPIRED_FIRST`] expired keys, plus one more per this many bytes of its size.
pub const ENTRY_BYTES_PER_EXPIRED: usize = 64;

/// The cost of removing one expired key, in work units of about a nanosecond.
pub const EXPIRED_UNITS: u64 = 500;

/// The size limit of the replies that a replica stores for writes' senders to fetch after a failover. Beyond
/// it, the sender with the most stored loses its oldest reply. If it asks for that reply, it is told
/// "unknown".
pub const RECEIPTS_BYTES_MAX: usize = 16 << 20;

/// The cost, in nanoseconds, of writing a command to a file before it runs, to trace a repeated crash to it.
pub(crate) const RECORDING_UNITS: u64 = 2_000;

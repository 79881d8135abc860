//! The limits and costs of applying entries, each with its reason.

/// An entry is closed when its small commands reach this many bytes. Larger entries make the pipeline
/// coarse: replies of the first command wait for the last.
pub const ENTRY_BYTES_TARGET: usize = 1 << 20;

/// The fixed cost of an entry besides its commands, in work units of about a nanosecond.
pub const ENTRY_UNITS: u64 = 1_000;

/// The cost of each byte of an entry, in addition to [`ENTRY_UNITS`].
pub const ENTRY_UNITS_PER_BYTE: u64 = 4;

/// Bytes of replies that are written in one work unit.
pub const TOLD_BYTES_PER_UNIT: u64 = 4;

/// The most work units that a step of a loan is assumed to take for each of its bytes.
pub const LOAN_UNITS_PER_BYTE: u64 = 40;

/// A longer reply is not kept in its receipt.
pub const RECEIPT_REPLY_BYTES_MAX: usize = RECEIPTS_BYTES_MAX / 2;

/// The expired keys that every entry removes at its end, and as many fields and session rows. This and the
/// next two numbers decide the state, so another value needs a level.
pub const EXPIRED_PER_ENTRY: usize = 64;

/// The expired keys that an entry removes before its commands: about a millisecond. A million keys that are
/// due at once must not stop the event loop.
pub const EXPIRED_FIRST: usize = 1024;

/// Beyond [`EXPIRED_FIRST`], an entry removes one more expired key per this number of its bytes.
pub const ENTRY_BYTES_PER_EXPIRED: usize = 64;

/// Work units for removing one expired key.
pub const EXPIRED_UNITS: u64 = 500;

/// Bytes of the receipts of one replica. Beyond it the front end with the most loses its oldest ones, and is
/// told "unknown" if it asks for them.
pub const RECEIPTS_BYTES_MAX: usize = 16 << 20;

/// The work of recording a command after a crash, which is a system call.
pub(crate) const RECORDING_UNITS: u64 = 2_000;

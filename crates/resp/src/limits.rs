//! The protocol's limits on a client's connection, and the refusal that the client gets beyond each.

/// The longest line in bytes: an inline request, or the header of an array or bulk string.
///
/// A longer one is refused with a protocol error. A header has at most ten digits, so no RESP client sends
/// one, and nobody else should make the server buffer and search more than this.
pub const LINE_BYTES_MAX: usize = 64 * 1024;

/// The most arguments of a request before authentication: AUTH and HELLO with all their options.
///
/// More are refused with a protocol error, so that unauthenticated clients cannot make a server allocate.
pub const UNAUTHENTICATED_ARGS_MAX: u32 = 10;

/// The longest argument before authentication, in bytes. A longer one is refused with a protocol error.
pub const UNAUTHENTICATED_BULK_BYTES_MAX: u32 = 16 * 1024;

/// For a bulk string of at least this many bytes, the input buffer grows no further than the announced
/// length. For a shorter one it doubles as usual.
pub const SIZED_BULK_BYTES_MIN: usize = 64 * 1024;

/// The buffer of a large bulk string grows to at most this multiple of the bytes received so far. With 4, all
/// its reallocations together copy about a third of the string.
pub const BULK_GROWTH: usize = 4;

/// The most bytes that an event loop's scratch space keeps from one request to the next.
pub const SCRATCH_BYTES_MAX: usize = 64 * 1024;

/// The most bytes of an oversized request that are read and dropped: the longest value that Redis accepts. A
/// request that announces more gets a protocol error immediately, which closes the connection.
pub const DROPPED_BYTES_MAX: usize = 512 << 20;

/// The size limits of one request. A larger one is read, dropped and answered with an error that names the
/// limits; the connection stays open.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct InputLimits {
    /// The most arguments, the command name included.
    pub args_max: u32,
    /// The longest argument, in bytes.
    pub bulk_bytes_max: u32,
    /// The size limit of the whole request, headers included, in bytes.
    pub request_bytes_max: u32,
    /// Text appended to the "request is too large" error, to explain limits below the configured ones.
    pub advice: &'static str,
}

impl InputLimits {
    pub(crate) fn refusal(&self) -> String {
        let size = |bytes: u32| match bytes.is_multiple_of(1 << 20) {
            true => format!("{} MiB", bytes >> 20),
            false => format!("{bytes} bytes"),
        };
        format!(
            "ERR the request is too large and was not run: a value has at most {} (proto-max-bulk-len), \
             a request at most {} and {} arguments{}",
            size(self.bulk_bytes_max),
            size(self.request_bytes_max),
            self.args_max,
            self.advice
        )
    }
}

impl Default for InputLimits {
    /// A million arguments, 32 MiB each, 64 MiB in all.
    fn default() -> Self {
        Self {
            args_max: 1024 * 1024,
            bulk_bytes_max: 32 * 1024 * 1024,
            request_bytes_max: 64 * 1024 * 1024,
            advice: "",
        }
    }
}

/// The most reply bytes that may wait for one client. Beyond it the connection is closed: a client that never
/// reads would take the memory of all others. A reply in progress is cut off there too, since a short request
/// can ask for gigabytes.
pub const OUTPUT_BYTES_MAX: usize = REPLY_BYTES_MAX + (128 << 20);

/// A reply of more bytes than this is replaced by an error if it would overflow the client's output buffer.
pub const REPLY_BYTES_MAX: usize = 512 << 20;

/// The error that replaces a reply longer than [`REPLY_BYTES_MAX`].
pub const REPLY_TOO_LONG: &str =
    "ERR the reply is longer than 512 MiB and is left out; what the command changes is done";
const _: () = assert!(REPLY_BYTES_MAX == 512 << 20, "the text says so");

/// The error in place of a reply for which the process has no memory. The request has run.
pub const REPLY_LACKS_MEMORY: &str = "ERR the reply needs more memory than this node or router has free, and \
    is left out; what the command changes is done. Ask for less at a time";

/// A reply's buffer grows by doubling up to this size, and then reserves its whole limit, since each further
/// doubling would briefly hold the reply twice. Reserved pages that stay unused take no memory.
pub const DOUBLED_BYTES_MAX: usize = 16 << 20;

/// The limits on a transaction's queue. Beyond them the command is refused, and so is the later EXEC.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionLimits {
    /// The most queued commands.
    pub commands_max: usize,
    /// The most memory of the queued commands, in bytes.
    pub bytes_max: usize,
}

impl Default for TransactionLimits {
    /// A million commands, with room for the overhead of each in addition to its arguments.
    fn default() -> Self {
        Self {
            commands_max: 1 << 20,
            bytes_max: 192 << 20,
        }
    }
}

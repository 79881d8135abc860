//! What a client may ask of the protocol's side of a connection, and who is told "no" and how.

/// The longest line: an inline request, or the header of a list or bulk, in bytes up to its end.
///
/// Refused with a protocol error. A header is a number of at most ten digits; what is longer is not
/// a client of this protocol, and nobody else should make us keep and search more than this.
pub const LINE_BYTES_MAX: usize = 64 * 1024;

/// The arguments of a request before authentication: AUTH and HELLO with all their options.
///
/// Refused with a protocol error, since strangers should not be able to make a server allocate.
pub const UNAUTHENTICATED_ARGS_MAX: u32 = 10;

/// The length of one argument before authentication, in bytes. Refused with a protocol error.
pub const UNAUTHENTICATED_BULK_BYTES_MAX: u32 = 16 * 1024;

/// From this length on, the buffer of an unfinished request ends where the bulk's header says, in bytes.
/// Below, it grows by doubling as usual.
pub const SIZED_BULK_BYTES_MIN: usize = 64 * 1024;

/// Such a buffer is at most so many times as large as what has come. With 4 a third of it is copied again.
pub const BULK_GROWTH: usize = 4;

/// The most bytes that an event loop's scratch space keeps from one request to the next.
pub const SCRATCH_BYTES_MAX: usize = 64 * 1024;

/// How many bytes of a request that is too large are read and dropped: the longest value that Redis takes. A
/// request that announces more is refused at once with a protocol error, which closes the connection.
pub const DROPPED_BYTES_MAX: usize = 512 << 20;

/// What one request may be. A larger one is read, dropped and answered with an error that names the limits;
/// the connection goes on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct InputLimits {
    /// Its arguments, the name included.
    pub args_max: u32,
    /// The length of one argument, in bytes.
    pub bulk_bytes_max: u32,
    /// All of it, headers included, in bytes.
    pub request_bytes_max: u32,
    /// The end of the error: why the limits are lower than their setting, if they are.
    pub advice: &'static str,
}

impl InputLimits {
    /// The reply to a request that is larger.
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

/// Reply bytes waiting for one client, in all. Beyond it the connection is closed: a client that asks and
/// never reads would take the memory of all others. One reply is not written any further then: a short
/// request can ask for gigabytes.
pub const OUTPUT_BYTES_MAX: usize = REPLY_BYTES_MAX + (128 << 20);

/// The longest reply, in bytes, where there is no room for more. An error stands in its place.
pub const REPLY_BYTES_MAX: usize = 512 << 20;

/// That error.
pub const REPLY_TOO_LONG: &str =
    "ERR the reply is longer than 512 MiB and is left out; what the command changes is done";
const _: () = assert!(REPLY_BYTES_MAX == 512 << 20, "the text says so");

/// The error in place of a reply for which the process has no memory. The request has run.
pub const REPLY_LACKS_MEMORY: &str = "ERR the reply needs more memory than this node or router has free, and \
    is left out; what the command changes is done. Ask for less at a time";

/// A buffer for one reply grows by doubling up to this size. Then it reserves all that it may need, since a
/// doubling would hold it twice. Pages that it does not reach take no memory.
pub const DOUBLED_BYTES_MAX: usize = 16 << 20;

/// What a transaction may queue. Beyond it the command is refused and the transaction will be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionLimits {
    /// Commands.
    pub commands_max: usize,
    /// Their memory, in bytes.
    pub bytes_max: usize,
}

impl Default for TransactionLimits {
    /// A million commands, with room for what each takes beside its words.
    fn default() -> Self {
        Self {
            commands_max: 1 << 20,
            bytes_max: 192 << 20,
        }
    }
}

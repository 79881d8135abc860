//! The error replies of commands, with Redis's exact texts, since clients compare them.

use std::borrow::Cow;

use kvorum_keyspace::{KeyAccess, Limit};
use kvorum_resp::{Args, BadOption, Replies};

use crate::limits::{self, KEY_BYTES_MAX};

/// The error codes after which a request may succeed elsewhere or later. Nodes send them only for a request
/// that certainly did not run, so no command or script may begin an error with one.
pub const NOT_DONE: [&[u8]; 8] = [
    b"TRYAGAIN",
    b"CLUSTERDOWN",
    b"LOADING",
    b"MASTERDOWN",
    b"READONLY",
    b"NOREPLICAS",
    b"ASK",
    b"NOAUTH",
];

/// The error for a connection beyond the client limit.
pub const TOO_MANY_CLIENTS: &[u8] = b"ERR max number of clients reached";

/// Returns true for an error, such as MOVED, that tells clients and routers whether or where to retry.
pub(crate) fn is_of_nodes(text: &[u8]) -> bool {
    let word = text.split(|byte| *byte == b' ').next().unwrap_or_default();
    let is_arg = NOT_DONE.contains(&word) || matches!(word, b"MOVED" | b"UNKNOWN");
    is_arg || text.starts_with(TOO_MANY_CLIENTS)
}

/// A request that is refused before it did anything: the full text of its error reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal(Cow<'static, [u8]>);

/// The result of a command, or of a part of one, that may be refused.
pub(crate) type Done<T = ()> = Result<T, Refusal>;

pub(crate) const SYNTAX: Refusal = fixed(BadOption::Syntax.text());
pub(crate) const NOT_AN_INTEGER: Refusal = fixed(BadOption::NotAnInteger.text());
pub(crate) const NOT_A_FLOAT: Refusal = fixed("ERR value is not a valid float");
pub(crate) const OVERFLOW: Refusal = fixed("ERR increment or decrement would overflow");
pub(crate) const DECREMENT_OVERFLOW: Refusal = fixed("ERR decrement would overflow");
pub(crate) const NAN_OR_INFINITY: Refusal = fixed("ERR increment would produce NaN or Infinity");
pub(crate) const STRING_TOO_LONG: Refusal =
    fixed("ERR string exceeds maximum allowed size (proto-max-bulk-len)");
pub(crate) const OFFSET_OUT_OF_RANGE: Refusal = fixed("ERR offset is out of range");
pub(crate) const MUST_BE_POSITIVE: Refusal = fixed("ERR value is out of range, must be positive");
pub(crate) const NOT_A_LONG: Refusal = fixed(
    "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
);
pub(crate) const OUT_OF_RANGE: Refusal = fixed("ERR value is out of range");
pub(crate) const INVALID_CURSOR: Refusal = fixed("ERR invalid cursor");
pub(crate) const SLOW_PATTERN: Refusal =
    fixed("ERR this pattern takes too long: with a smaller COUNT or fewer stars it may do");
/// The placeholder reply of a request that was aborted at a limit. No client sees it.
pub(crate) const STOPPED: Refusal = fixed("ERR the step is stopped");
pub(crate) const OUT_OF_MEMORY: Refusal = fixed(limits::OUT_OF_MEMORY);
pub(crate) const WRONG_TYPE: Refusal =
    fixed("WRONGTYPE Operation against a key holding the wrong kind of value");

pub(crate) const fn fixed(text: &'static str) -> Refusal {
    Refusal(Cow::Borrowed(text.as_bytes()))
}

/// Wraps a function that returns its refusal into a command handler that writes it as the reply.
macro_rules! refusing {
    ($run:expr) => {
        |keyspace, args, replies| {
            if let Err(refusal) = $run(keyspace, args, replies) {
                $crate::refusal::Refusal::reply(&refusal, replies);
            }
        }
    };
}
pub(crate) use refusing;

impl From<kvorum_json::Error> for Refusal {
    fn from(error: kvorum_json::Error) -> Self {
        Self::new(format!("ERR {error}"))
    }
}

impl From<BadOption> for Refusal {
    fn from(bad: BadOption) -> Self {
        fixed(bad.text())
    }
}

impl From<Refusal> for Vec<u8> {
    fn from(refusal: Refusal) -> Self {
        refusal.0.into_owned()
    }
}

impl Refusal {
    pub(crate) fn new(text: impl Into<Vec<u8>>) -> Self {
        Self(Cow::Owned(text.into()))
    }

    /// Returns the error text with its code, without the protocol's line ending. It may quote the request.
    #[must_use]
    pub fn text(&self) -> &[u8] {
        &self.0
    }

    /// Aborts the whole script or transaction with this error. For kvorum's own limits: Redis would have run
    /// the command, so the script cannot be expected to handle its failure.
    pub(crate) fn stopping(self, keyspace: &KeyAccess) -> Self {
        keyspace.guard().exceeds(Limit::Fixed(
            String::from_utf8_lossy(self.text()).into_owned(),
        ));
        self
    }

    pub fn reply(&self, replies: &mut Replies<'_>) {
        replies.error_bytes(&self.0);
    }
}

/// The most bytes of a name, and of all arguments together, that an error message quotes.
const SHOWN_BYTES_MAX: usize = 128;

/// Returns an argument as Redis quotes it in an error: as a C string, which ends at a zero byte.
#[must_use]
pub fn printed(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or_default()
}

fn cut(bytes: &[u8], bytes_max: usize) -> &[u8] {
    let bytes = printed(bytes);
    &bytes[..bytes.len().min(bytes_max)]
}

/// Returns a name as an error quotes it, cut at 128 bytes.
pub(crate) fn shown(name: &[u8]) -> &[u8] {
    cut(name, SHOWN_BYTES_MAX)
}

/// Builds the error for an unknown command: its name and first arguments, each part cut at 128 bytes. Clients
/// detect missing features by this text, so the `reason` for an unsupported Redis command comes after it.
pub(crate) fn unknown_command(args: Args<'_>, reason: Option<&str>) -> Refusal {
    let mut shown = Vec::new();
    for argument in args.iter().skip(1) {
        if shown.len() >= SHOWN_BYTES_MAX {
            break;
        }
        let room = SHOWN_BYTES_MAX - shown.len();
        shown.push(b'\'');
        shown.extend(cut(argument, room));
        shown.extend_from_slice(b"' ");
    }
    let mut text = b"ERR unknown command '".to_vec();
    text.extend(cut(args.get(0), SHOWN_BYTES_MAX));
    text.extend_from_slice(b"', with args beginning with: ");
    text.extend(shown);
    if let Some(reason) = reason {
        text.extend_from_slice(b"(kvorum: ");
        text.extend_from_slice(reason.as_bytes());
        text.push(b')');
    }
    Refusal::new(text)
}

pub(crate) fn unknown_subcommand(container: &str, given: &[u8]) -> Refusal {
    let mut text = b"ERR unknown subcommand '".to_vec();
    text.extend_from_slice(cut(given, SHOWN_BYTES_MAX));
    text.extend_from_slice(b"'. Try ");
    text.extend(container.to_ascii_uppercase().bytes());
    text.extend_from_slice(b" HELP.");
    Refusal::new(text)
}

/// Builds the error for a subcommand whose arguments pass the arity check but are still too many.
#[must_use]
pub fn wrong_subcommand(args: Args<'_>) -> Refusal {
    wrong_subcommand_of(&printed(args.get(0)).to_ascii_uppercase(), args.get(1))
}

/// [`wrong_subcommand`] for a logged request, which lacks its container's name.
pub(crate) fn wrong_subcommand_of(container: &[u8], given: &[u8]) -> Refusal {
    let begin = b"ERR unknown subcommand or wrong number of arguments for '";
    let given = cut(given, SHOWN_BYTES_MAX);
    Refusal::new([&begin[..], given, b"'. Try ", container, b" HELP."].concat())
}

pub(crate) fn wrong_arity(name: &str) -> Refusal {
    Refusal::new(format!(
        "ERR wrong number of arguments for '{name}' command"
    ))
}

pub(crate) fn invalid_expire(name: &str) -> Refusal {
    Refusal::new(format!("ERR invalid expire time in '{name}' command"))
}

pub(crate) fn key_too_long() -> Refusal {
    Refusal::new(format!(
        "ERR a key is longer than the allowed {KEY_BYTES_MAX} bytes"
    ))
}

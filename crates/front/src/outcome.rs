//! The three outcomes of a request: done, refused or unknown. A client gets an error for the last two.

use std::borrow::Cow;

use kvorum_base::Slot;
use kvorum_kv::CrossSlot;
use kvorum_resp::Replies;

use crate::config::address;
use crate::receipt::Leadership;

pub(crate) const SYNTAX: &str = "ERR syntax error";

/// The start of the error text of [`Reason::RunAt`]. The slot number is appended.
pub(crate) const RUN_AT: &str =
    "TRYAGAIN nothing was done; this request is to run beside a large value in slot ";

/// The start of the error text of [`Reason::Misaddressed`]. The group, term and index are appended.
pub(crate) const MISADDRESSED: &str =
    "TRYAGAIN nothing was done; the shard, its term and its last index are ";

/// The end of the error text for a command that is too large for a Raft log entry.
pub(crate) const OVER_AN_ENTRY: &str = "more than one entry can hold";

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome<'a> {
    /// The request has run. Its reply may be an error of the command.
    Done(&'a [u8]),
    /// The request was refused, and certainly did not happen.
    Refused(RequestRefusal),
    /// The request may have happened, or may still happen. Holds the text of the error.
    Unknown(&'a [u8]),
}

/// Why a request was refused, which decides whether and where it is retried.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reason {
    /// The node at this `host:port` serves the slot.
    Moved(Slot, Box<str>),
    /// The request must be sent again, to run at the shard of this slot.
    RunAt(Slot),
    /// The write named the wrong Raft group or term. Retry with the ones given here, or without naming any.
    Misaddressed(Leadership),
    /// The request cannot be served here now, but may succeed later or at another node.
    Unavailable,
    /// The keys lie in several slots, and the client is a cluster client.
    CrossSlot,
    /// The request is too large for a log entry, or to be sent between shards.
    TooLarge,
    /// The request was routed by hash slot, but its database is sharded by key range.
    Ordered,
    /// A retry would fail in the same way.
    Final,
}

/// A refusal: a reason for the front end to act on, and an error text for the client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RequestRefusal {
    reason: Reason,
    text: Cow<'static, [u8]>,
}

const _: () = assert!(
    kvorum_kv::limits::LOAN_BYTES_MAX == 128 << 20,
    "a text below says so"
);

impl RequestRefusal {
    /// No primary of the shard is known.
    pub const NO_PRIMARY: Self = Self::unavailable("CLUSTERDOWN The cluster is down");

    pub const CROSS_SLOT: Self = Self::fixed(Reason::CrossSlot, CrossSlot::TEXT);

    /// The request would send too much data between shards to bring its keys together.
    pub const TOO_LARGE: Self = Self::fixed(
        Reason::TooLarge,
        "ERR this request would send more than 128 MiB of values, or too many keys, between two shards: \
         give its keys one {tag}, or in an ordered database one range; nothing was done",
    );

    pub const CLIENT_GONE: Self = Self::fixed(Reason::Final, "ERR the client has gone");

    /// The front end has no memory to queue the request.
    pub(crate) const FULL: Self =
        Self::unavailable("TRYAGAIN too many requests wait here; nothing was done");

    /// The front end has no memory for the reply of this read.
    pub(crate) const NO_MEMORY: Self = Self::fixed(
        Reason::Final,
        "OOM the reply needs more memory than this node or router has free. Ask for less at a time",
    );

    /// Creates a refusal. On a link without the secret only its text travels, so the two must agree.
    #[must_use]
    pub fn new(reason: Reason, text: impl Into<Vec<u8>>) -> Self {
        Self {
            reason,
            text: Cow::Owned(text.into()),
        }
    }

    const fn fixed(reason: Reason, text: &'static str) -> Self {
        Self {
            reason,
            text: Cow::Borrowed(text.as_bytes()),
        }
    }

    #[must_use]
    pub const fn unavailable(text: &'static str) -> Self {
        Self::fixed(Reason::Unavailable, text)
    }

    #[must_use]
    pub fn error(text: impl Into<Vec<u8>>) -> Self {
        Self::new(Reason::Final, text)
    }

    #[must_use]
    pub fn moved(slot: Slot, host: &str, port: u16) -> Self {
        Self::new(
            Reason::Moved(slot, address(host, port).into()),
            format!("MOVED {slot} {host}:{port}"),
        )
    }

    #[must_use]
    pub fn run_at(slot: Slot) -> Self {
        Self::new(Reason::RunAt(slot), format!("{RUN_AT}{slot}"))
    }

    #[must_use]
    pub fn misaddressed(right: Leadership) -> Self {
        Self::new(
            Reason::Misaddressed(right),
            format!("{MISADDRESSED}{}", right.text()),
        )
    }

    /// Creates the refusal of a command of `bytes` bytes, which is too large for a log entry.
    #[must_use]
    pub fn over_an_entry(bytes: usize) -> Self {
        Self::new(
            Reason::TooLarge,
            format!("ERR the command has {bytes} bytes, {OVER_AN_ENTRY}"),
        )
    }

    #[must_use]
    pub fn reason(&self) -> &Reason {
        &self.reason
    }

    #[must_use]
    pub fn text(&self) -> &[u8] {
        &self.text
    }
}

impl From<RequestRefusal> for Outcome<'_> {
    fn from(refusal: RequestRefusal) -> Self {
        Self::Refused(refusal)
    }
}

impl Outcome<'_> {
    /// Returns the encoded reply, or the text of the error.
    pub(crate) fn value(&self) -> Result<&[u8], &[u8]> {
        match *self {
            Self::Done([b'-', text @ .., b'\r', b'\n']) | Self::Unknown(text) => Err(text),
            Self::Done(reply) => Ok(reply),
            Self::Refused(ref refusal) => Err(refusal.text()),
        }
    }

    pub(crate) fn reason(&self) -> Option<&Reason> {
        match self {
            Self::Refused(refusal) => Some(refusal.reason()),
            Self::Done(_) | Self::Unknown(_) => None,
        }
    }

    /// Returns true if a shard gave a final answer, rather than being unavailable or leaving it unknown.
    pub(crate) fn is_definite(&self) -> bool {
        !matches!(self, Self::Unknown(_)) && self.reason() != Some(&Reason::Unavailable)
    }

    pub(crate) fn write_reply(&self, replies: &mut Replies<'_>) {
        match self.value() {
            Ok(reply) => replies.encoded(reply),
            Err(text) => replies.error_bytes(text),
        }
    }
}

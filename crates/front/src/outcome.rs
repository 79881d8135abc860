//! The three ways in which a request ends, and the error that a client gets for two of them.

use std::borrow::Cow;

use kvorum_base::Slot;
use kvorum_kv::CrossSlot;
use kvorum_resp::Replies;

use crate::config::address;
use crate::receipt::Leadership;

pub(crate) const SYNTAX: &str = "ERR syntax error";

/// The text of [`Reason::RunAt`], before the slot.
pub(crate) const RUN_AT: &str =
    "TRYAGAIN nothing was done; this request is to run beside a large value in slot ";

/// The text of [`Reason::Misaddressed`], before the numbers.
pub(crate) const MISADDRESSED: &str =
    "TRYAGAIN nothing was done; the shard, its term and its last index are ";

/// The end of the text of [`Rejection::over_an_entry`].
pub(crate) const OVER_AN_ENTRY: &str = "more than one entry can hold";

/// How a request has ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome<'a> {
    /// It has run. Its reply may be an error of the command.
    Done(&'a [u8]),
    /// It did not happen.
    Rejected(Rejection),
    /// It may have happened, or may still: the text of the error.
    Unknown(&'a [u8]),
}

/// Why a request did not happen, and so what can be done about it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reason {
    /// The node at this `host:port` serves the slot.
    Moved(Slot, Box<str>),
    /// It is to be sent again, with this slot as its home.
    RunAt(Slot),
    /// Its id names the wrong group or term. It is to be sent again with this leadership, or without an id.
    Misaddressed(Leadership),
    /// It may succeed later, or at another node.
    Unavailable,
    /// Its keys lie in several slots, which its client or the cluster's level does not allow.
    CrossSlot,
    /// It is too large for one step. Its parts may not be.
    TooLarge,
    /// It looks for the keys of an ordered database by their slots.
    Ordered,
    /// Another try would end the same way.
    Final,
}

/// A reason for the front end, and a text for the client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rejection {
    reason: Reason,
    text: Cow<'static, [u8]>,
}

const _: () = assert!(
    kvorum_kv::limits::LOAN_BYTES_MAX == 128 << 20,
    "a text below says so"
);

impl Rejection {
    /// No primary of the shard is known.
    pub const NO_PRIMARY: Self = Self::unavailable("CLUSTERDOWN The cluster is down");

    /// See [`Reason::CrossSlot`].
    pub const CROSS_SLOT: Self = Self::fixed(Reason::CrossSlot, CrossSlot::TEXT);

    /// The keys of a request cannot be brought together.
    pub const TOO_LARGE: Self = Self::fixed(
        Reason::TooLarge,
        "ERR this request would send more than 128 MiB of values, or too many keys, between two shards: \
         give its keys one {tag}, or in an ordered database one range; nothing was done",
    );

    /// No client waits for the reply.
    pub const CLIENT_GONE: Self = Self::fixed(Reason::Final, "ERR the client has gone");

    /// The front end has no memory for it.
    pub(crate) const FULL: Self =
        Self::unavailable("TRYAGAIN too many requests wait here; nothing was done");

    /// The front end has no memory for the reply of this read.
    pub(crate) const NO_MEMORY: Self = Self::fixed(
        Reason::Final,
        "OOM the reply needs more memory than this node or router has free. Ask for less at a time",
    );

    /// One with any reason and text. Older front ends read the reason from the text, so the two must agree.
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

    /// See [`Reason::Unavailable`].
    #[must_use]
    pub const fn unavailable(text: &'static str) -> Self {
        Self::fixed(Reason::Unavailable, text)
    }

    /// See [`Reason::Final`].
    #[must_use]
    pub fn error(text: impl Into<Vec<u8>>) -> Self {
        Self::new(Reason::Final, text)
    }

    /// See [`Reason::Moved`].
    #[must_use]
    pub fn moved(slot: Slot, host: &str, port: u16) -> Self {
        Self::new(
            Reason::Moved(slot, address(host, port).into()),
            format!("MOVED {slot} {host}:{port}"),
        )
    }

    /// See [`Reason::RunAt`].
    #[must_use]
    pub fn run_at(slot: Slot) -> Self {
        Self::new(Reason::RunAt(slot), format!("{RUN_AT}{slot}"))
    }

    /// See [`Reason::Misaddressed`].
    #[must_use]
    pub fn misaddressed(right: Leadership) -> Self {
        Self::new(
            Reason::Misaddressed(right),
            format!("{MISADDRESSED}{}", right.text()),
        )
    }

    /// A command of so many bytes does not fit the log.
    #[must_use]
    pub fn over_an_entry(bytes: usize) -> Self {
        Self::new(
            Reason::TooLarge,
            format!("ERR the command has {bytes} bytes, {OVER_AN_ENTRY}"),
        )
    }

    /// Why the request did not happen.
    #[must_use]
    pub fn reason(&self) -> &Reason {
        &self.reason
    }

    /// The error that a client gets.
    #[must_use]
    pub fn text(&self) -> &[u8] {
        &self.text
    }
}

impl From<Rejection> for Outcome<'_> {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected(rejection)
    }
}

impl Outcome<'_> {
    /// The reply, or the text of its error.
    pub(crate) fn value(&self) -> Result<&[u8], &[u8]> {
        match *self {
            Self::Done([b'-', text @ .., b'\r', b'\n']) | Self::Unknown(text) => Err(text),
            Self::Done(reply) => Ok(reply),
            Self::Rejected(ref rejection) => Err(rejection.text()),
        }
    }

    pub(crate) fn reason(&self) -> Option<&Reason> {
        match self {
            Self::Rejected(rejection) => Some(rejection.reason()),
            Self::Done(_) | Self::Unknown(_) => None,
        }
    }

    /// Whether a shard has said its last word, and so is at work.
    pub(crate) fn is_definite(&self) -> bool {
        !matches!(self, Self::Unknown(_)) && self.reason() != Some(&Reason::Unavailable)
    }

    /// Writes it as a client's reply.
    pub(crate) fn tell(&self, replies: &mut Replies<'_>) {
        match self.value() {
            Ok(reply) => replies.encoded(reply),
            Err(text) => replies.error_bytes(text),
        }
    }
}

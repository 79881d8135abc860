//! What both ends of a link say.
//!
//! ```text
//! KVORUM.LINK CHALLENGE [TAGGED]               -> bytes that no other connection gets
//! KVORUM.LINK NUMBERED|ORDERED proof [port]    -> OK; the proof is the MAC of the challenge
//! KVORUM.LINK ROUTER [port]                    -> OK; as a user with all rights, answered in order
//! KVORUM.LINK TOOL proof                       -> OK; no link, but a client with all rights and no user
//! on a link:
//! KVORUM.LINK PROOF proof                      -> OK; of the secret that replaces the one of its opening
//! KVORUM.LINK SCRIPTS hash ... | FORGET        -> the texts of scripts | OK
//! KVORUM.LINK BURST|READS ...                  -> many commands: see `kvorum_kv::burst`
//! KVORUM.LINK AT slot command ...              -> the command, with this slot as its home
//! KVORUM.LINK CALLS ON|OFF                     -> OK; pushes of what the link's scripts call
//! KVORUM.AWAIT number [command ... | STILL]    -> a try of a waiter, a question, or its end
//! KVORUM.AWAIT number POST command ...         -> a place in the queue of its key, without a try
//! ```
//!
//! The secret needs no user. The port is that of a router's HTTP interface, and a router is told the catalog.
//!
//! A numbered link that has asked for it is *tagged*, and its opening has the reply 1. On such a link a push
//! with a [`Tag`] comes before each answer whose request has not run, or may have.

use kvorum_base::Slot;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_resp::answer::Scanner;
use kvorum_resp::number::parse_integer;

use crate::limits::REPLY_BYTES_MAX;
use crate::outcome::{Outcome, Reason, Rejection};

/// The pushes: a waiter is to be tried again; a script has called a command; the next answer has this tag.
pub(crate) const READY: &[u8] = b"kvorum.ready";
pub(crate) const CALLED: &[u8] = b"kvorum.called";
pub(crate) const OUTCOME: &[u8] = b"kvorum.outcome";
/// Those to routers: the catalog; the table of ranges; whether the cluster takes bursts.
pub(crate) const CATALOG: &[u8] = b"kvorum.catalog";
pub(crate) const RANGES: &[u8] = b"kvorum.ranges";
pub(crate) const BUSY: &[u8] = b"kvorum.busy";
pub(crate) const BURSTS: &[u8] = b"kvorum.bursts";

/// An outcome without its text: a byte for the kind, then a slot (2 bytes) and an address if it has them.
#[derive(Clone, Default, Debug)]
pub(crate) enum Tag {
    #[default]
    Done,
    Rejected(Reason),
    Unknown,
}

impl Tag {
    pub(crate) fn encode(outcome: &Outcome<'_>) -> Vec<u8> {
        let with = |kind, slot: &Slot, rest: &str| {
            [&[kind], &slot.get().to_le_bytes()[..], rest.as_bytes()].concat()
        };
        match outcome.reason() {
            None => vec![matches!(outcome, Outcome::Unknown(_)).into()],
            Some(Reason::Moved(slot, address)) => with(2, slot, address),
            Some(Reason::RunAt(slot)) => with(3, slot, ""),
            Some(Reason::Unavailable) => vec![4],
            Some(Reason::CrossSlot) => vec![5],
            Some(Reason::TooLarge) => vec![6],
            Some(Reason::Ordered) => vec![7],
            Some(Reason::Final) => vec![8],
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let slot = |bytes| {
            Some(u16::from_le_bytes(bytes))
                .filter(|slot| *slot < SLOT_COUNT)
                .map(Slot)
        };
        Some(Self::Rejected(match *bytes {
            [0] => return Some(Self::Done),
            [1] => return Some(Self::Unknown),
            [2, low, high, ref address @ ..] => {
                Reason::Moved(slot([low, high])?, str::from_utf8(address).ok()?.into())
            }
            [3, low, high] => Reason::RunAt(slot([low, high])?),
            [4] => Reason::Unavailable,
            [5] => Reason::CrossSlot,
            [6] => Reason::TooLarge,
            [7] => Reason::Ordered,
            [8] => Reason::Final,
            _ => return None,
        }))
    }

    /// The outcome of the answer with this reply.
    pub(crate) fn with(self, reply: &[u8]) -> Outcome<'_> {
        let text = reply[1..].strip_suffix(b"\r\n").unwrap_or(&reply[1..]);
        match self {
            Self::Done => Outcome::Done(reply),
            Self::Rejected(reason) => Rejection::new(reason, text).into(),
            Self::Unknown => Outcome::Unknown(text),
        }
    }
}

pub(crate) fn parse_slot(text: &[u8]) -> Option<Slot> {
    let slot = u16::try_from(parse_integer(text)?).ok()?;
    (slot < SLOT_COUNT).then_some(Slot(slot))
}

/// Cuts the bytes of a link into replies.
#[derive(Default, Debug)]
pub(crate) struct ReplyReader {
    /// An unfinished reply.
    partial: Vec<u8>,
    scanner: Scanner,
}

impl ReplyReader {
    /// Hands out each reply that these bytes complete. `Err`: why the link must end.
    pub(crate) fn read(
        &mut self,
        data: &[u8],
        mut each: impl FnMut(&[u8]) -> Result<(), String>,
    ) -> Result<(), String> {
        let goes_on = !self.partial.is_empty();
        if goes_on {
            self.partial.extend_from_slice(data);
        }
        let mut input = if goes_on { &self.partial } else { data };
        while let Some(len) = self
            .scanner
            .advance(input)
            .or(Err("the node sent an invalid reply"))?
        {
            each(&input[..len])?;
            (input, self.scanner) = (&input[len..], Scanner::default());
        }
        if input.len() > REPLY_BYTES_MAX {
            return Err("a reply is too long".to_owned());
        }
        // A long reply comes in many reads, and is not copied for each.
        if input.len() != self.partial.len() {
            self.partial = input.to_vec();
        }
        Ok(())
    }
}

//! The wire protocol of a link, the connection from a front end to a node.
//!
//! ```text
//! KVORUM.LINK CHALLENGE [TAGGED incarnation]   -> bytes that no other connection gets
//! KVORUM.LINK NUMBERED|ORDERED proof [port]    -> OK; the proof is the MAC of the challenge
//! KVORUM.LINK ROUTER [port]                    -> OK; as an unrestricted user, answered in order
//! KVORUM.LINK TOOL proof                       -> OK; no link, but an unrestricted client without a user
//! on a link:
//! KVORUM.LINK PROOF proof                      -> OK; of the secret that replaces the one of the handshake
//! KVORUM.LINK SCRIPTS hash ... | FORGET        -> the texts of scripts | OK
//! KVORUM.LINK BURST|READS|TRY ...              -> many commands: see `kvorum_kv::burst`
//! KVORUM.LINK BATCH ...                        -> the writes of many clients: see `kvorum_kv::batch`
//! KVORUM.LINK EPOCH ...                        -> the same, split by shard: see `kvorum_kv::burst::epoch`
//! KVORUM.LINK AT slot command ...              -> the command, with this slot as its home
//! KVORUM.LINK MONITORED lines                  -> OK; a router's lines for MONITOR: see `crate::monitor`
//! KVORUM.LINK TIME                             -> the median of the nodes' clocks in milliseconds, or null
//! KVORUM.LINK HEADROOM [bytes]                 -> OK; the other end's memory for replies, if it is little
//! id command ...                               -> the command, with a receipt: see `crate::receipt`
//! KVORUM.SHORT arguments                       -> any request with scripts: see `texts.rs`
//! KVORUM.LINK RECEIPT question                 -> the verdict
//! KVORUM.LINK COPIES slot group index          -> how many disks have a shard's log: see `fanout/copies.rs`
//! KVORUM.LINK FEED slot                        -> a position; pushes of changed keys: see `crate::feeds`
//! KVORUM.LINK CLIENTS NODE|ROUTERS command ... -> rows about clients: see `front/relayed.rs`
//! KVORUM.LINK ROWS number rows                 -> OK; a router's answer to a push with such a command
//! KVORUM.LINK STANDBY|HANDOVER|RESUME [bytes]  -> OK; moves subscriptions: see `pubsub/handover.rs`
//! KVORUM.LINK GAP gap                          -> OK; closes subscribers: see `pubsub/gaps.rs`
//! KVORUM.AWAIT number [command ... | STILL]    -> a waiter's attempt, a check of it, or its removal
//! KVORUM.AWAIT number POST command ...         -> joins the wait queue of its key; from the previous release
//! KVORUM.AWAIT number LOOK command ...         -> joins a shard's wait queues: see `backend/probe.rs`
//! ```
//!
//! The secret needs no user. The port is that of a router's HTTP interface, and a router is sent the catalog.
//!
//! A numbered link that has requested it is *tagged*, and its handshake ends with the reply 1. On such a link
//! a push with a [`Tag`] precedes each answer whose outcome is refused or unknown. Any link that has asked
//! learns which groups the node leads.

use bytes::Bytes;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{Slot, SlotSet};
use kvorum_kv::limits::VALUE_BYTES_MAX;
use kvorum_resp::answer::{Elements, Scanner};
use kvorum_resp::covered::read_run;
use kvorum_resp::limits::REPLY_LACKS_MEMORY;
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Replies, reserve_within};

use crate::limits::REPLY_BYTES_MAX;
use crate::outcome::{Outcome, Reason, RequestRefusal};
use crate::receipt::{Leadership, Led};

/// The client names of the links of a node and of a router.
pub(crate) const LINK_NAMES: [&str; 2] = ["kvorum-node", "kvorum-router"];

/// The types of three pushes from a node. `READY`: a blocked client should retry. `MONITORED`: lines for
/// MONITOR. `OUTCOME`: whether the next reply's request was done, refused or is in doubt.
pub(crate) const READY: &[u8] = b"kvorum.ready";
pub(crate) const MONITORED: &[u8] = b"kvorum.monitored";
pub(crate) const OUTCOME: &[u8] = b"kvorum.outcome";
/// A push with a blocked client's number, and the index of a key that has an element for it.
pub(crate) const OFFER: &[u8] = b"kvorum.offer";
/// A push with a batch of changed keys, for client tracking.
pub(crate) const CHANGED: &[u8] = b"kvorum.changed";
/// A push to a router about the last CLIENT PAUSE: a stamp, the remaining milliseconds, and 1 if reads wait.
pub(crate) const PAUSED: &[u8] = b"kvorum.paused";
/// The pushes on a router's subscription link. `GAP`: messages may be lost. `MOVE`: the node shuts down.
/// `MOVED`: it has handed over, at these positions.
pub(crate) const GAP: &[u8] = b"kvorum.gap";
pub(crate) const MOVE: &[u8] = b"kvorum.move";
pub(crate) const MOVED: &[u8] = b"kvorum.moved";
/// A push with the groups that the node leads: see [`put_led`].
pub(crate) const LEADS: &[u8] = b"kvorum.leads";
/// The types of pushes to routers. `MEMBERS`: all nodes' addresses. `CLIENTS`: a command such as CLIENT LIST
/// to run. `CATALOG`: users, settings and indexes. `RANGES`: the key ranges. `BUSY`: postpone request
/// deadlines. `LEVEL`: the cluster's feature level. `EXPECTED_LEVEL`: the one that it is about to have.
pub(crate) const MEMBERS: &[u8] = b"kvorum.members";
pub(crate) const CLIENTS: &[u8] = b"kvorum.clients";
pub(crate) const CATALOG: &[u8] = b"kvorum.catalog";
pub(crate) const RANGES: &[u8] = b"kvorum.ranges";
pub(crate) const BUSY: &[u8] = b"kvorum.busy";
pub(crate) const LEVEL: &[u8] = b"kvorum.level";
pub(crate) const EXPECTED_LEVEL: &[u8] = b"kvorum.expected";
/// Pushes of the number 1, without which a router of the previous release sends no bursts or large values.
pub(crate) const ABILITIES: [&[u8]; 2] = [b"kvorum.bursts", b"kvorum.large"];

/// A push with host names, each with the IP address at which the node has a link to that peer.
pub(crate) const HOSTS: &[u8] = b"kvorum.hosts";

/// Whether a request was done, was refused, or has an unknown outcome. It is encoded as one byte for the
/// variant, followed by a slot (2 bytes) and a text for the refusals that have them.
#[derive(Clone, Default, Debug)]
pub(crate) enum Tag {
    #[default]
    Done,
    Refused(Reason),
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
            Some(Reason::Misaddressed(right)) => [&[9], right.text().as_bytes()].concat(),
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let slot = |bytes| {
            Some(u16::from_le_bytes(bytes))
                .filter(|slot| *slot < SLOT_COUNT)
                .map(Slot)
        };
        Some(Self::Refused(match *bytes {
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
            [9, ref text @ ..] => Reason::Misaddressed(Leadership::parse(text)?),
            _ => return None,
        }))
    }

    /// Combines this outcome kind (done, refused or unknown) with the reply that the node sent after it.
    pub(crate) fn with(self, reply: &[u8]) -> Outcome<'_> {
        let text = reply[1..].strip_suffix(b"\r\n").unwrap_or(&reply[1..]);
        match self {
            Self::Done => Outcome::Done(reply),
            Self::Refused(reason) => RequestRefusal::new(reason, text).into(),
            Self::Unknown => Outcome::Unknown(text),
        }
    }
}

pub(crate) fn parse_slot(text: &[u8]) -> Option<Slot> {
    let slot = u16::try_from(parse_integer(text)?).ok()?;
    (slot < SLOT_COUNT).then_some(Slot(slot))
}

/// Writes a set of slots: the first and the last slot of each run.
pub fn put_slots(slots: &SlotSet, replies: &mut Replies<'_>) {
    replies.array(2 * slots.runs().count());
    slots
        .runs()
        .flat_map(<[u16; 2]>::from)
        .for_each(|slot| replies.integer(slot.into()));
}

pub(crate) fn read_slots(elements: &mut Elements<'_>) -> Option<SlotSet> {
    let mut slots = SlotSet::none();
    for _ in 0..elements.array()? / 2 {
        let (first, last) = read_run(elements)?;
        slots.insert_run(first, last);
    }
    Some(slots)
}

/// Writes each Raft group that a node leads: id, term, last index and the avoided runs as one text, and its
/// slots (null unless `has_slots`).
pub(crate) fn put_led(all: &[Led], has_slots: bool, replies: &mut Replies<'_>) {
    replies.array(2 * all.len());
    for led in all {
        let runs = (led.avoided.iter()).map(|(first, last)| format!(" {first}-{last}"));
        replies.bulk((led.leadership.text() + &String::from_iter(runs)).as_bytes());
        match has_slots {
            true => put_slots(&led.slots, replies),
            false => replies.null(),
        }
    }
}

/// Parses the output of `put_led`. Omitted slots are taken from `before`, the link's previous report.
pub(crate) fn read_led(elements: &mut Elements<'_>, before: &[Led]) -> Option<Vec<Led>> {
    let indexes = 0..elements.array()? / 2;
    let read = indexes.map(|at| {
        let text = elements.text()?;
        let leadership = Leadership::parse(text)?;
        let avoided = str::from_utf8(text).ok()?.split(' ').filter_map(|word| {
            let (first, last) = word.split_once('-')?;
            let (first, last) = (first.parse().ok()?, last.parse().ok()?);
            (first <= last && last < SLOT_COUNT).then_some((first, last))
        });
        let avoided = avoided.collect();
        let slots = match read_slots(elements) {
            Some(slots) => slots.into(),
            None => before.get(at)?.slots.clone(),
        };
        Some(Led {
            leadership,
            slots,
            avoided,
        })
    });
    read.collect()
}

/// Returns true if two lists of the Raft groups that a node leads differ in more than their log indexes.
pub(crate) fn is_other_lead(one: &[Led], other: &[Led]) -> bool {
    fn essence(led: &Led) -> impl PartialEq {
        (
            led.leadership.group,
            led.leadership.term,
            &led.slots,
            &led.avoided,
        )
    }
    one.iter().map(essence).ne(other.iter().map(essence))
}

/// Splits the byte stream of a link into replies.
#[derive(Default, Debug)]
pub(crate) struct ReplyReader {
    partial: Vec<u8>,
    scanner: Scanner,
    /// True if the unfinished reply exceeds the free memory. Its bytes are dropped, and an error replaces it.
    is_dropping: bool,
}

impl ReplyReader {
    pub(crate) fn partial_bytes(&self) -> usize {
        self.partial.len()
    }

    /// Returns true if the unfinished reply is so large that it may take seconds to arrive.
    pub(crate) fn is_long(&self) -> bool {
        self.partial.len() > VALUE_BYTES_MAX || self.is_dropping
    }

    /// Appends `data` to an unfinished reply, and returns the reply once it is complete. `room` is its size
    /// limit. Advances `data` past the consumed bytes. `Err` says why the link must be closed.
    pub(crate) fn finish(
        &mut self,
        data: &mut &[u8],
        room: usize,
    ) -> Result<Option<Bytes>, String> {
        if self.partial.is_empty() && !self.is_dropping {
            return Ok(None);
        }
        // Drop a reply that exceeds the free memory (`room`); an error will replace it. Never drop a RESP
        // push: pushes are always small enough, and there is no request to receive the error.
        self.is_dropping |=
            self.partial.len() + data.len() > room && !self.partial.starts_with(b">");
        if self.is_dropping {
            self.scanner.discard(&mut self.partial);
        }
        // Reserve capacity even beyond `room`: that limit may rise, and reallocating would copy the reply.
        reserve_within(&mut self.partial, data.len(), REPLY_BYTES_MAX);
        self.partial.extend_from_slice(data);
        let Some(len) = self.scanner.advance(&self.partial).or(Err(INVALID))? else {
            *data = &[];
            return match self.partial.len() > REPLY_BYTES_MAX {
                true => Err("a reply is too long".to_owned()),
                false => Ok(None),
            };
        };
        *data = &data[data.len() - (self.partial.len() - len)..];
        let mut whole = std::mem::take(self);
        whole.partial.truncate(len);
        Ok(Some(match whole.is_dropping {
            true => format!("-{REPLY_LACKS_MEMORY}\r\n").into(),
            false => whole.partial.into(),
        }))
    }

    /// Takes the next complete reply from `data`, and buffers an incomplete one. Call [`Self::finish`] first.
    pub(crate) fn next<'a>(&mut self, data: &mut &'a [u8]) -> Result<Option<&'a [u8]>, String> {
        if data.is_empty() {
            return Ok(None);
        }
        let Some(len) = self.scanner.advance(data).or(Err(INVALID))? else {
            self.partial = std::mem::take(data).to_vec();
            return Ok(None);
        };
        self.scanner = Scanner::default();
        Ok(data.split_off(..len))
    }
}

const INVALID: &str = "the node sent an invalid reply";

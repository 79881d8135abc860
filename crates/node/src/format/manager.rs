//! The encoding of the messages between nodes and the shard manager's primary.
//!
//! | kind (1 byte) | | |
//! |---|---|---|
//! | 1 | ask | number varint, block: a request as in the `manager` crate |
//! | 2 | answer | number varint, how 1: 1 replied, then a block: the reply; 2 not done; 3 unknown |
//! | 3 | report | newness of the state that is held, count, per group led: group, term, memory bytes; |
//! | | | count, per node not heard: node, milliseconds; |
//! | | | count, per large slot: slot, bytes; |
//! | | | count, nodes that lost promises; all varints, each list rising; |
//! | | | flags 1: 1 the disk is full; 2 it builds indexes |
//! | 4 | state | block: a state as in the `manager` crate |
//! | 5 | meetings | count, per pair, rising: lower slot, higher slot, |
//! | | | requests a second or 0 for large values; all varints |
//! | 6 | has catalog | between any nodes: its version, varint |
//! | 7 | wants catalog | the same: nothing |
//! | 8 | catalog | the same: block, as in the `keyspace` crate |
//! | 9 | ranges | the same: block, a report as in the `front` crate |
//! | 10 | state changes | newness of the old state, of the new; block, as in `changes` |
//! | 11 | wants state | nothing |
//! | 12, 13 | load | as in `load` |

use bytes::Bytes;
use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{GroupId, Index, Malformed, NodeId, Reader, Slot, Term};
use kvorum_manager::{NodeLoad, Reason, Reply, Request};

use super::load::{LOAD, LOAD_WITH_REQUESTS, put_load, read_load};
use super::put_numbers;

/// The outcome of a request to the shard manager.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// The request was applied, with this reply.
    Replied(Reply),
    /// The request was not applied and never will be.
    NotDone,
    /// The request may have been applied, or may still be.
    Unknown,
}

/// A group that the sender leads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Led {
    pub group: GroupId,
    pub term: Term,
    /// The bytes of the group's data that count against a node's memory limit.
    pub bytes: u64,
}

/// A node's periodic report to the shard manager's primary. Every field but `held` may be stale.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Report {
    /// The version of the shard manager's state that the sender has; 0 for none.
    pub held: Index,
    /// The Raft groups that the sender leads, sorted by id.
    pub led: Vec<Led>,
    /// The members of the groups in `led` that do not answer, by node id, with their silence in milliseconds.
    pub silent: Vec<(NodeId, u64)>,
    /// The sizes of the large slots of the groups in `led`. Large means that a few such slots would reach the
    /// size limit of a slot move. Only those that must move, or are far larger than the others, are listed.
    pub slots: Vec<(Slot, u64)>,
    /// The nodes that have reported to the sender that they lost acknowledged data, sorted by id.
    pub lost: Vec<NodeId>,
    pub is_full: bool,
    /// True if one of the sender's replicas has yet to build its search indexes.
    pub builds_indexes: bool,
}

/// Two slots that belong on one shard, the lower first, and the reason.
pub type Meeting = ((Slot, Slot), Reason);

/// A message to or from the shard manager's primary.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ManagerMessage {
    /// A request for the manager's primary to propose.
    Request {
        /// The request id, which the answer repeats. It increases, also across restarts.
        number: u64,
        request: Request,
    },
    Answer {
        /// The id of the request.
        number: u64,
        answer: Answer,
    },
    Report(Report),
    /// The shard manager's state, encoded.
    State(Bytes),
    /// A delta that turns a version of the shard manager's state, sent earlier, into a newer one.
    StateChanges {
        /// The version of the state to which the changes apply.
        old: Index,
        /// The version of the state that results from the changes.
        new: Index,
        /// The changes, as in [`super::changes`].
        changes: Bytes,
    },
    /// The sender could not apply a delta, and needs the shard manager's whole state.
    WantsState,
    /// The pairs of slots that the sender's requests use together, sorted.
    Meetings(Vec<Meeting>),
    /// The sender has this version of the catalog (users, functions, settings and index definitions).
    HasCatalog(u64),
    /// The sender has an older catalog (users, functions, settings, indexes), and requests the current one.
    WantsCatalog,
    /// The encoded catalog of users, functions, settings and index definitions.
    Catalog(Bytes),
    /// The key ranges of the shards that the sender leads, encoded.
    Ranges(Bytes),
    /// The sender's CPU load, by shard and slot.
    Load(Box<NodeLoad>),
}

#[must_use]
pub fn message_bytes(message: &ManagerMessage) -> usize {
    const NUMBERS_BYTES: usize = 32;
    match message {
        ManagerMessage::State(bytes)
        | ManagerMessage::StateChanges { changes: bytes, .. }
        | ManagerMessage::Catalog(bytes)
        | ManagerMessage::Ranges(bytes) => NUMBERS_BYTES + bytes.len(),
        ManagerMessage::Report(report) => {
            let pairs = report.silent.len() + report.slots.len();
            NUMBERS_BYTES + 30 * report.led.len() + 20 * pairs + 10 * report.lost.len()
        }
        ManagerMessage::Meetings(meetings) => NUMBERS_BYTES + 11 * meetings.len(),
        // Load reports are rare, so simply encode this one to find its size.
        ManagerMessage::Load(load) => {
            let mut bytes = Vec::new();
            put_load(&mut bytes, load);
            NUMBERS_BYTES + bytes.len()
        }
        ManagerMessage::Request { request, .. } => NUMBERS_BYTES + request.encode().len(),
        ManagerMessage::Answer {
            answer: Answer::Replied(reply),
            ..
        } => NUMBERS_BYTES + reply.encode().len(),
        ManagerMessage::Answer { .. }
        | ManagerMessage::HasCatalog(_)
        | ManagerMessage::WantsState
        | ManagerMessage::WantsCatalog => NUMBERS_BYTES,
    }
}

pub fn put_message(out: &mut Vec<u8>, message: &ManagerMessage) {
    match message {
        ManagerMessage::Request { number, request } => {
            out.push(1);
            put_varint(out, *number);
            put_block(out, &request.encode());
        }
        ManagerMessage::Answer { number, answer } => {
            out.push(2);
            put_varint(out, *number);
            match answer {
                Answer::Replied(reply) => put_bytes(out, 1, &reply.encode()),
                Answer::NotDone => out.push(2),
                Answer::Unknown => out.push(3),
            }
        }
        ManagerMessage::Report(report) => put_report(out, report),
        ManagerMessage::State(bytes) => put_bytes(out, 4, bytes),
        ManagerMessage::Meetings(meetings) => put_meetings(out, meetings),
        ManagerMessage::HasCatalog(version) => {
            out.push(6);
            put_varint(out, *version);
        }
        ManagerMessage::WantsCatalog => out.push(7),
        ManagerMessage::Catalog(bytes) => put_bytes(out, 8, bytes),
        ManagerMessage::Ranges(bytes) => put_bytes(out, 9, bytes),
        ManagerMessage::StateChanges { old, new, changes } => {
            out.push(10);
            put_numbers(out, &[old.get(), new.get()]);
            put_block(out, changes);
        }
        ManagerMessage::WantsState => out.push(11),
        ManagerMessage::Load(load) => put_load(out, load),
    }
}

fn put_bytes(out: &mut Vec<u8>, kind: u8, bytes: &[u8]) {
    out.push(kind);
    put_block(out, bytes);
}

fn put_report(out: &mut Vec<u8>, report: &Report) {
    let Report {
        held,
        led,
        silent,
        slots,
        lost,
        is_full,
        builds_indexes,
    } = report;
    out.push(3);
    put_numbers(out, &[held.get(), led.len() as u64]);
    for Led { group, term, bytes } in led {
        put_numbers(out, &[group.get(), term.get(), *bytes]);
    }
    put_varint(out, silent.len() as u64);
    for (node, silent_ms) in silent {
        put_numbers(out, &[node.get(), *silent_ms]);
    }
    put_varint(out, slots.len() as u64);
    for (slot, bytes) in slots {
        put_numbers(out, &[slot.get().into(), *bytes]);
    }
    put_varint(out, lost.len() as u64);
    for node in lost {
        put_varint(out, node.get());
    }
    out.push(u8::from(*is_full) | u8::from(*builds_indexes) << 1);
}

fn put_meetings(out: &mut Vec<u8>, meetings: &[Meeting]) {
    out.push(5);
    put_varint(out, meetings.len() as u64);
    for ((lower, higher), reason) in meetings {
        let per_second = match reason {
            Reason::Often { per_second } => *per_second,
            Reason::Large => 0,
        };
        put_numbers(
            out,
            &[lower.get().into(), higher.get().into(), per_second.into()],
        );
    }
}

/// Decodes a message to or from the shard manager.
///
/// # Errors
/// If the bytes are not a valid message.
pub fn read_message(reader: &mut Reader<'_>) -> Result<ManagerMessage, Malformed> {
    Ok(match reader.u8("kind of a manager's message")? {
        1 => ManagerMessage::Request {
            number: reader.varint("number of a request")?,
            request: Request::decode(reader.block("request")?)?,
        },
        2 => ManagerMessage::Answer {
            number: reader.varint("number of an answer")?,
            answer: match reader.u8("kind of an answer")? {
                1 => Answer::Replied(Reply::decode(reader.block("reply")?)?),
                2 => Answer::NotDone,
                3 => Answer::Unknown,
                _ => return Err(reader.malformed("kind of an answer")),
            },
        },
        3 => ManagerMessage::Report(read_report(reader)?),
        4 => ManagerMessage::State(Bytes::copy_from_slice(reader.block("state")?)),
        5 => ManagerMessage::Meetings(read_meetings(reader)?),
        6 => ManagerMessage::HasCatalog(reader.varint("version of a catalog")?),
        7 => ManagerMessage::WantsCatalog,
        8 => ManagerMessage::Catalog(Bytes::copy_from_slice(reader.block("catalog")?)),
        9 => ManagerMessage::Ranges(Bytes::copy_from_slice(reader.block("ranges")?)),
        10 => ManagerMessage::StateChanges {
            old: super::read_count(reader, "old state").map(Index)?,
            new: super::read_count(reader, "new state").map(Index)?,
            changes: Bytes::copy_from_slice(reader.block("changes")?),
        },
        11 => ManagerMessage::WantsState,
        kind @ (LOAD | LOAD_WITH_REQUESTS) => ManagerMessage::Load(read_load(reader, kind)?.into()),
        _ => return Err(reader.malformed("kind of a manager's message")),
    })
}

fn read_slot(reader: &mut Reader<'_>, what: &'static str) -> Result<Slot, Malformed> {
    let slot = u16::try_from(reader.varint(what)?);
    let slot = slot.ok().filter(|slot| *slot < SLOT_COUNT);
    slot.map(Slot).ok_or_else(|| reader.malformed(what))
}

fn read_meetings(reader: &mut Reader<'_>) -> Result<Vec<Meeting>, Malformed> {
    let mut meetings: Vec<Meeting> = Vec::new();
    for _ in 0..reader.varint("meetings")? {
        let pair = (read_slot(reader, "slot")?, read_slot(reader, "slot")?);
        if pair.0 >= pair.1 || meetings.last().is_some_and(|(last, _)| *last >= pair) {
            return Err(reader.malformed("order of meetings"));
        }
        let reason = match u32::try_from(reader.varint("requests a second")?) {
            Ok(0) => Reason::Large,
            Ok(per_second) => Reason::Often { per_second },
            Err(_) => return Err(reader.malformed("requests a second")),
        };
        meetings.push((pair, reason));
    }
    Ok(meetings)
}

fn read_report(reader: &mut Reader<'_>) -> Result<Report, Malformed> {
    let mut report = Report {
        held: super::read_count(reader, "held entry").map(Index)?,
        ..Report::default()
    };
    for _ in 0..reader.varint("groups led")? {
        let led = Led {
            group: GroupId(reader.varint("group led")?),
            term: super::read_count(reader, "term led in").map(Term)?,
            bytes: reader.varint("bytes of a group")?,
        };
        if report
            .led
            .last()
            .is_some_and(|last| last.group >= led.group)
        {
            return Err(reader.malformed("order of groups"));
        }
        report.led.push(led);
    }
    for _ in 0..reader.varint("silent nodes")? {
        let node = NodeId(reader.varint("silent node")?);
        if report.silent.last().is_some_and(|(last, _)| *last >= node) {
            return Err(reader.malformed("order of nodes"));
        }
        report.silent.push((node, reader.varint("silence")?));
    }
    for _ in 0..reader.varint("large slots")? {
        let slot = read_slot(reader, "large slot")?;
        if report.slots.last().is_some_and(|(last, _)| *last >= slot) {
            return Err(reader.malformed("order of slots"));
        }
        report.slots.push((slot, reader.varint("bytes of a slot")?));
    }
    for _ in 0..reader.varint("lost nodes")? {
        let node = NodeId(reader.varint("lost node")?);
        if report.lost.last().is_some_and(|last| *last >= node) {
            return Err(reader.malformed("order of nodes"));
        }
        report.lost.push(node);
    }
    let flags @ 0..4 = reader.u8("flags")? else {
        return Err(reader.malformed("flags"));
    };
    (report.is_full, report.builds_indexes) = (flags & 1 != 0, flags & 2 != 0);
    Ok(report)
}

//! The wire format between nodes. One frame carries a turn's messages of all groups for one peer.
//!
//! | offset | size | field | |
//! |---|---|---|---|
//! | 0 | 4 | length | of what follows these four bytes |
//! | 4 | 4 | checksum | CRC32C of bytes 8 to the end of the head |
//! | 8 | 1 | version | 1 |
//! | 9 | 1 | oldest | the oldest version whose readers understand this frame: 1 |
//! | 10 | 1 | level | the highest feature level that the sender understands |
//! | 11 | 1 | hold | 0: none; 255: unsure; else the level at which the sender holds an upgrade. |
//! | 12 | 4 | head length | from byte 16 |
//! | 16 | - | head | below |
//! | - | - | body | the entries and snapshot chunks that the head announces, in order, nothing between |
//!
//! The head: wall clock 8, memory limit 8, memory used 8, incarnation 8, then messages up to its end. All
//! numbers in a message are varints, unless a size is given.
//!
//! | kind (1 byte) | | |
//! |---|---|---|
//! | 1 | raft | group, from, to, term, body kind (1 byte), body |
//! | 2 | lost | - |
//! | 3 | gone | group, replica |
//! | 4 | hash | group, replica, index, hash 8 |
//! | 5 | state wanted | group, replica |
//! | 6 | diverged | group, replica, index, hash 8 |
//! | 7 | leads | group, term |
//! | 8 | move | as in `moves` |
//! | 9 | asked | group, replica, incarnation 8, number, kind (1 byte: 0 a read index, 1 the leadership) |
//! | 10 | read index | group, replica, incarnation 8, number, index |
//! | 11 | manager | as in `manager` |
//! | 12, 13 | pub/sub message, sharded pub/sub message | channel, text, each as length and bytes |
//! | 14 | loan | as in `loans` |
//! | 15 | writes a snapshot | group |
//! | 16 | is short of disk space | - |
//! | 17 | hint | as in `eviction` |
//! | 18, 19 | asked, read index, in a term | as 9 and 10, with the term behind the number |
//! | 20 | read in a range | group, the name of the key as length and bytes |
//! | 21 | log floor | group, index |
//! | 22, 23 | should not lead, may lead again | - |
//! | 24 | the receiver's client port is unreachable | - |
//! | 25 | the sender's wall clock is wrong | - |
//! | 26 | report, only as the first message | as in `evidence` |
//! | 27 | the sender has voted with an old state | group |
//!
//! | body kind | | |
//! |---|---|---|
//! | 1 | pre-vote | last index, last term |
//! | 2, 3 | pre-vote refused, granted | - |
//! | 4, 5 | vote, vote in a transfer | last index, last term |
//! | 6, 7 | vote refused, granted | - |
//! | 8 | append | previous index, previous term, commit, count, per entry its length |
//! | 9 | append matched | previous index, matched index |
//! | 10 | append conflicts | previous index, index, term |
//! | 11 | heartbeat | commit, read round |
//! | 12 | heartbeat reply | read round |
//! | 13 | stand for election now | - |
//! | 14, 15 | chunk of a snapshot, its last chunk | snapshot, number of the chunk, length, membership |
//! | 16 | snapshot reply | snapshot, chunk wanted next |
//!
//! A snapshot is index, term, sender, number. A membership is as in `membership`.
//!
//! Entries and chunks carry their own checksums, so the frame's checksum covers only the rest. The bytes of
//! an entry are sent exactly as they are in the log, shared by all followers.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::crc::crc32c;
use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::{GroupId, Index, Malformed, Reader, ReplicaId, Term, UnixMillis};
use kvorum_front::listeners::Message as Published;
use kvorum_raft::{AppendOutcome, Body, Chunk, Entry, Message, SnapshotId};

use super::eviction::Hint;
use super::evidence::SyncReport;
use super::loans::{self, LoanMessage};
use super::manager::{self, ManagerMessage};
use super::membership::{membership_len, put_membership, read_membership};
use super::moves::{self, MoveMessage};
use super::{entry, put_numbers};

const VERSION: u8 = 1;
const OLDEST: u8 = 1;
const REPORT: u8 = 26;

pub const PREFIX_BYTES: usize = 4;

/// The size of the fixed fields between a frame's length prefix and its variable-length part.
const FIXED_BYTES: usize = 12;

/// The sender's status, carried by every frame.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct PeerHeader {
    /// The highest feature level that the sender understands.
    pub level: u16,
    /// Whether the sender keeps feature levels from rising, so that a downgrade stays possible.
    pub hold: Hold,
    pub wall: UnixMillis,
    /// The sender's memory limit (`maxmemory`) in bytes; 0 for no limit.
    pub memory_limit: u64,
    /// The bytes of the sender's data that count against its memory limit and cannot be evicted.
    pub memory_used: u64,
    /// The sender's start count, which distinguishes a restart from a broken link.
    pub incarnation: u64,
    /// How far sender and receiver have synced their logs.
    pub report: Option<SyncReport>,
}

/// Whether a node keeps feature levels from rising, so that a downgrade stays possible (`store/hold.rs`).
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Hold {
    /// The node does not block upgrades, so groups may move to a higher feature level.
    #[default]
    Off,
    /// No group may rise above this feature level, which is already in use.
    At(u8),
    /// The node has restarted, and its unapplied log may contain an operator's order to block the upgrade.
    Unsure,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerMessage {
    /// A Raft message between two replicas of a group.
    Raft {
        group: GroupId,
        from: ReplicaId,
        to: ReplicaId,
        message: Message,
    },
    /// The sender has lost acknowledged data or votes. It answers nothing any more, and must be replaced.
    Lost,
    /// The reply to a message for a replica that the sender does not host (any more, or yet). Without it, a
    /// removed replica would campaign for ever.
    Gone {
        group: GroupId,
        /// The replica that the sender does not host.
        replica: ReplicaId,
    },
    /// The hash of a replica's state at a checkpoint entry.
    Hash {
        group: GroupId,
        replica: ReplicaId,
        /// The index of the log entry at which every replica hashes its state.
        index: Index,
        hash: u64,
    },
    /// A replica that has its log but lost its state requests a snapshot from its primary.
    StateWanted { group: GroupId, replica: ReplicaId },
    /// A replica's state differs from the majority's, so the replica must drop it.
    Diverged {
        group: GroupId,
        /// The replica that has diverged.
        replica: ReplicaId,
        /// The index of the checkpoint entry at which the hashes differed.
        index: Index,
        /// The hash that the diverged replica had reported.
        hash: u64,
    },
    /// The sender leads a group that the receiver does not host. The receiver routes clients by this.
    Leads { group: GroupId, term: Term },
    /// A message between the primaries of two groups, about slots that move between them.
    Move(MoveMessage),
    /// A replica's request to its primary.
    ReplicaRequest(ReplicaRequestId, ReplicaRequestKind),
    /// The answer to [`ReplicaRequestKind::ReadIndex`]: an index that covers all that was committed when the
    /// request came.
    ReadIndex(ReplicaRequestId, Index),
    /// A message to or from the shard manager's primary.
    Manager(ManagerMessage),
    /// A pub/sub message for the receiver's subscribers.
    Published(Published),
    /// A message between the primaries of two groups, about keys that one lends to the other.
    Loan(LoanMessage),
    /// The sender is writing a large snapshot of this group, so other replicas should delay theirs.
    Storing(GroupId),
    /// The sender has only its reserve of disk space left.
    ShortOfDisk,
    /// Whether the sender is healthy enough to lead.
    Fitness(bool),
    /// The sender cannot connect to the receiver's client port.
    PortUnreachable,
    /// The sender knows that its own wall clock is wrong.
    ClockWrong,
    /// A hint about key accesses or memory use, to guide eviction.
    Hint(Hint),
    /// Sampled keys that a follower has read, to find busy key ranges.
    RangeRead(GroupId, Bytes),
    /// The sender leads this group, and no member needs entries up to this index.
    LogFloor(GroupId, Index),
    /// The sender voted in this group before it learned that its data is outdated.
    VotedInError(GroupId),
}

/// Identifies a replica's request to its primary. The answer repeats it.
///
/// The number alone is not enough: it starts over after a restart, and an answer to a request from before the
/// restart may arrive late.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaRequestId {
    pub group: GroupId,
    pub replica: ReplicaId,
    /// The start count of the replica's node.
    pub incarnation: u64,
    /// The request's sequence number. It starts over whenever the replica's node restarts.
    pub number: u64,
    /// The replica's term, if it asks for a read index. Only the primary of that term answers.
    pub term: Option<Term>,
}

/// The kind of a replica's request to its primary.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplicaRequestKind {
    /// ReadIndex: the index that the replica must apply before it serves a read.
    ReadIndex,
    /// A leadership transfer to this replica.
    Leadership,
    /// A leadership transfer to this replica because it is the preferred primary. It is not urgent.
    Home,
}

/// Returns a close upper bound on a message's encoded size. It is cheap, since it serves to split frames.
#[must_use]
pub fn bytes(message: &PeerMessage) -> usize {
    /// A bound on a Raft message's fixed fields: two kind bytes, four ids, and at most six numbers in its
    /// body.
    const NUMBERS_BYTES: usize = 1 + 4 * VARINT_BYTES_MAX + 1 + 6 * VARINT_BYTES_MAX;
    const VARINT_BYTES_MAX: usize = 10;
    let message = match message {
        PeerMessage::Raft { message, .. } => message,
        PeerMessage::Loan(message) => return loans::message_bytes(message),
        PeerMessage::Move(message) => return moves::message_bytes(message),
        PeerMessage::Manager(message) => return manager::message_bytes(message),
        PeerMessage::Published(message) => {
            return NUMBERS_BYTES + message.channel.len() + message.text.len();
        }
        PeerMessage::Hint(hint) => return NUMBERS_BYTES + hint.bytes_max(),
        PeerMessage::RangeRead(_, name) => return NUMBERS_BYTES + name.len(),
        _ => return NUMBERS_BYTES,
    };
    let more = match &message.body {
        Body::Append { entries, .. } => {
            let of_entry = |entry: &Entry| VARINT_BYTES_MAX + entry.data.len();
            entries.iter().map(of_entry).sum()
        }
        Body::Chunk(chunk) => membership_len(&chunk.membership) + chunk.data.len(),
        _ => 0,
    };
    NUMBERS_BYTES + more
}

/// Encodes a frame as a list of buffers, length prefix included. The bytes of entries and snapshot chunks are
/// shared, not copied.
///
/// # Panics
/// If the frame would have 4 GiB or more.
#[must_use]
pub fn encode(header: &PeerHeader, messages: &[PeerMessage]) -> Vec<Bytes> {
    // Preallocate for most frames' headers and small messages, to save three reallocations.
    let mut head = Vec::with_capacity(192);
    head.resize(PREFIX_BYTES + FIXED_BYTES, 0);
    let mut chunks = vec![Bytes::new()];
    let (limit, used) = (header.memory_limit, header.memory_used);
    for number in [header.wall.get(), limit, used, header.incarnation] {
        head.extend_from_slice(&number.to_le_bytes());
    }
    if let Some(report) = &header.report {
        head.push(REPORT);
        report.put(&mut head);
    }
    for message in messages {
        put_message(&mut head, &mut chunks, message);
    }
    let body: usize = chunks.iter().map(Bytes::len).sum();
    let total = head.len() + body - PREFIX_BYTES;
    let len = u32::try_from(total).unwrap_or_else(|_| panic!("a frame of {total} bytes"));
    let head_len = (head.len() - PREFIX_BYTES - FIXED_BYTES) as u32;
    head[..4].copy_from_slice(&len.to_le_bytes());
    head[8] = VERSION;
    head[9] = OLDEST;
    head[10] = header.level as u8;
    head[11] = match header.hold {
        Hold::Off => 0,
        Hold::At(level) => level,
        Hold::Unsure => u8::MAX,
    };
    head[12..16].copy_from_slice(&head_len.to_le_bytes());
    let checksum = crc32c(&head[8..]);
    head[4..8].copy_from_slice(&checksum.to_le_bytes());
    chunks[0] = Bytes::from(head);
    chunks
}

fn put_message(head: &mut Vec<u8>, body: &mut Vec<Bytes>, message: &PeerMessage) {
    match message {
        PeerMessage::Raft {
            group,
            from,
            to,
            message,
        } => {
            put_kind(head, 1, &[group.0, from.0, to.0, message.term.0]);
            put_body(head, body, &message.body);
        }
        PeerMessage::Lost => head.push(2),
        PeerMessage::Gone { group, replica } => put_kind(head, 3, &[group.0, replica.0]),
        PeerMessage::Hash {
            group,
            replica,
            index,
            hash,
        }
        | PeerMessage::Diverged {
            group,
            replica,
            index,
            hash,
        } => {
            let is_hash = matches!(message, PeerMessage::Hash { .. });
            head.push(if is_hash { 4 } else { 6 });
            put_numbers(head, &[group.0, replica.0, index.0]);
            head.extend_from_slice(&hash.to_le_bytes());
        }
        PeerMessage::StateWanted { group, replica } => put_kind(head, 5, &[group.0, replica.0]),
        PeerMessage::ShortOfDisk => head.push(16),
        PeerMessage::Fitness(is_fit) => head.push(22 + u8::from(*is_fit)),
        PeerMessage::PortUnreachable => head.push(24),
        PeerMessage::ClockWrong => head.push(25),
        PeerMessage::VotedInError(group) => put_kind(head, 27, &[group.0]),
        PeerMessage::Hint(hint) => {
            head.push(17);
            hint.put(head);
        }
        PeerMessage::RangeRead(group, name) => {
            put_kind(head, 20, &[group.0]);
            put_block(head, name);
        }
        PeerMessage::Storing(group) => put_kind(head, 15, &[group.0]),
        PeerMessage::LogFloor(group, index) => put_kind(head, 21, &[group.0, index.0]),
        PeerMessage::Leads { group, term } => put_kind(head, 7, &[group.0, term.0]),
        PeerMessage::Move(message) => {
            head.push(8);
            moves::put_message(head, message);
        }
        PeerMessage::Loan(message) => {
            head.push(14);
            loans::put_message(head, message);
        }
        PeerMessage::ReplicaRequest(ask, kind) => {
            put_request_id(head, 9, 18, ask);
            head.push(*kind as u8);
        }
        PeerMessage::ReadIndex(ask, index) => {
            put_request_id(head, 10, 19, ask);
            put_varint(head, index.0);
        }
        PeerMessage::Manager(message) => {
            head.push(11);
            manager::put_message(head, message);
        }
        PeerMessage::Published(message) => put_published(head, message),
    }
}

fn put_published(head: &mut Vec<u8>, message: &Published) {
    head.push(12 + u8::from(message.is_of_shard));
    put_block(head, &message.channel);
    put_block(head, &message.text);
}

fn put_kind(head: &mut Vec<u8>, kind: u8, numbers: &[u64]) {
    head.push(kind);
    put_numbers(head, numbers);
}

fn put_request_id(head: &mut Vec<u8>, kind: u8, kind_with_term: u8, ask: &ReplicaRequestId) {
    head.push(ask.term.map_or(kind, |_| kind_with_term));
    put_numbers(head, &[ask.group.0, ask.replica.0]);
    head.extend_from_slice(&ask.incarnation.to_le_bytes());
    put_varint(head, ask.number);
    if let Some(term) = ask.term {
        put_varint(head, term.0);
    }
}

fn put_body(head: &mut Vec<u8>, chunks: &mut Vec<Bytes>, body: &Body) {
    match body {
        Body::PreVote {
            last_index,
            last_term,
        } => put_kind(head, 1, &[last_index.0, last_term.0]),
        Body::PreVoteReply { granted } => head.push(2 + u8::from(*granted)),
        Body::Vote {
            last_index,
            last_term,
            transfer,
        } => put_kind(head, 4 + u8::from(*transfer), &[last_index.0, last_term.0]),
        Body::VoteReply { granted } => head.push(6 + u8::from(*granted)),
        Body::Append {
            prev_index,
            prev_term,
            entries,
            commit,
        } => {
            put_kind(head, 8, &[prev_index.0, prev_term.0, commit.0]);
            put_varint(head, entries.len() as u64);
            for entry in entries {
                put_varint(head, entry.data.len() as u64);
                chunks.push(entry.data.clone());
            }
        }
        Body::AppendReply {
            prev_index,
            outcome,
        } => match outcome {
            AppendOutcome::Matched(index) => put_kind(head, 9, &[prev_index.0, index.0]),
            AppendOutcome::Conflict { index, term } => {
                put_kind(head, 10, &[prev_index.0, index.0, term.0]);
            }
        },
        Body::Heartbeat { commit, read } => put_kind(head, 11, &[commit.0, *read]),
        Body::HeartbeatReply { read } => put_kind(head, 12, &[*read]),
        Body::TimeoutNow => head.push(13),
        Body::Chunk(chunk) => {
            head.push(14 + u8::from(chunk.last));
            put_snapshot(head, &chunk.snapshot);
            put_numbers(head, &[chunk.seq, chunk.data.len() as u64]);
            put_membership(head, &chunk.membership);
            chunks.push(chunk.data.clone());
        }
        Body::ChunkReply { snapshot, next } => {
            head.push(16);
            put_snapshot(head, snapshot);
            put_varint(head, *next);
        }
    }
}

fn put_snapshot(head: &mut Vec<u8>, id: &SnapshotId) {
    put_numbers(head, &[id.index.0, id.term.0, id.sender.0, id.number]);
}

/// Returns the length of the first frame in `bytes`, prefix included; `None` if the prefix is incomplete.
///
/// # Errors
/// If the length is too small for a frame, or above `max`.
pub fn frame_len(bytes: &[u8], max: usize) -> Result<Option<usize>, Malformed> {
    if bytes.len() < PREFIX_BYTES {
        return Ok(None);
    }
    let mut reader = Reader::new(bytes);
    let len = reader.u32("frame length")? as usize;
    if len < FIXED_BYTES || len > max.saturating_sub(PREFIX_BYTES) {
        return Err(reader.malformed("frame length"));
    }
    Ok(Some(PREFIX_BYTES + len))
}

/// Reads a frame without its length prefix. Entries are slices of it, or copies where a slice would
/// keep too much of it alive.
///
/// # Errors
/// If the bytes are not a frame, or of a version that this reader does not know.
pub fn decode(frame: &Bytes) -> Result<(PeerHeader, Vec<PeerMessage>), Malformed> {
    let mut reader = Reader::new(frame);
    let checksum = reader.u32("frame checksum")?;
    let checked = reader.rest();
    let version = reader.u8("frame version")?;
    let oldest = reader.u8("oldest frame version")?;
    if version != VERSION || oldest != OLDEST {
        return Err(reader.malformed("frame version"));
    }
    let level = reader.u8("feature level")?.into();
    let hold = match reader.u8("hold")? {
        0 => Hold::Off,
        u8::MAX => Hold::Unsure,
        level => Hold::At(level),
    };
    let head_len = reader.u32("head length")? as usize;
    let head = reader.take(head_len, "head length")?;
    if checksum != crc32c(&checked[..FIXED_BYTES - 4 + head_len]) {
        return Err(reader.malformed("frame checksum"));
    }
    let mut body = FrameBody {
        frame,
        reader: reader.clone(),
    };
    let mut head = Reader::new(head);
    let header = PeerHeader {
        level,
        hold,
        wall: UnixMillis(head.u64("wall clock")?),
        memory_limit: head.u64("memory limit")?,
        memory_used: head.u64("memory used")?,
        incarnation: head.u64("incarnation")?,
        report: match head.rest().first() {
            Some(&REPORT) => Some(
                head.u8("message kind")
                    .and_then(|_| SyncReport::read(&mut head))?,
            ),
            _ => None,
        },
    };
    super::bounded(header.wall.get(), &head, "wall clock")?;
    let mut messages = Vec::new();
    while !head.is_empty() {
        messages.push(read_message(&mut head, &mut body)?);
    }
    body.reader.end("frame body")?;
    Ok((header, messages))
}

/// The body of a frame, from which entries and snapshot chunks are sliced.
struct FrameBody<'a> {
    frame: &'a Bytes,
    reader: Reader<'a>,
}

impl FrameBody<'_> {
    fn take(&mut self, len: u64) -> Result<Bytes, Malformed> {
        let len = usize::try_from(len).map_err(|_| self.reader.malformed("frame body"))?;
        let slice = self.frame.slice_ref(self.reader.take(len, "frame body")?);
        Ok(entry::unpinned(slice, self.frame.len()))
    }
}

fn read_message(head: &mut Reader<'_>, body: &mut FrameBody<'_>) -> Result<PeerMessage, Malformed> {
    Ok(match head.u8("message kind")? {
        1 => PeerMessage::Raft {
            group: group(head)?,
            from: ReplicaId(head.varint("sender")?),
            to: ReplicaId(head.varint("receiver")?),
            message: Message {
                term: term(head)?,
                body: read_body(head, body)?,
            },
        },
        2 => PeerMessage::Lost,
        3 => PeerMessage::Gone {
            group: group(head)?,
            replica: ReplicaId(head.varint("replica")?),
        },
        4 => PeerMessage::Hash {
            group: group(head)?,
            replica: ReplicaId(head.varint("replica")?),
            index: index(head)?,
            hash: head.u64("hash")?,
        },
        5 => PeerMessage::StateWanted {
            group: group(head)?,
            replica: ReplicaId(head.varint("replica")?),
        },
        6 => PeerMessage::Diverged {
            group: group(head)?,
            replica: ReplicaId(head.varint("replica")?),
            index: index(head)?,
            hash: head.u64("hash")?,
        },
        7 => PeerMessage::Leads {
            group: group(head)?,
            term: term(head)?,
        },
        8 => PeerMessage::Move(moves::read_message(head)?),
        kind @ (9 | 18) => PeerMessage::ReplicaRequest(
            read_request_id(head, kind == 18)?,
            read_request_kind(head)?,
        ),
        kind @ (10 | 19) => {
            PeerMessage::ReadIndex(read_request_id(head, kind == 19)?, index(head)?)
        }
        11 => PeerMessage::Manager(manager::read_message(head)?),
        kind @ (12 | 13) => PeerMessage::Published(Published {
            is_of_shard: kind == 13,
            channel: Bytes::copy_from_slice(head.block("channel")?),
            text: Bytes::copy_from_slice(head.block("message")?),
        }),
        14 => PeerMessage::Loan(loans::read_message(head)?),
        15 => PeerMessage::Storing(group(head)?),
        21 => PeerMessage::LogFloor(group(head)?, Index(head.varint("index")?)),
        16 => PeerMessage::ShortOfDisk,
        27 => PeerMessage::VotedInError(group(head)?),
        22 => PeerMessage::Fitness(false),
        23 => PeerMessage::Fitness(true),
        24 => PeerMessage::PortUnreachable,
        25 => PeerMessage::ClockWrong,
        17 => PeerMessage::Hint(Hint::read(head)?),
        20 => PeerMessage::RangeRead(group(head)?, Bytes::copy_from_slice(head.block("key")?)),
        _ => return Err(head.malformed("message kind")),
    })
}

fn read_request_id(head: &mut Reader<'_>, has_term: bool) -> Result<ReplicaRequestId, Malformed> {
    Ok(ReplicaRequestId {
        group: group(head)?,
        replica: ReplicaId(head.varint("replica")?),
        incarnation: head.u64("incarnation")?,
        number: head.varint("number")?,
        term: has_term.then(|| term(head)).transpose()?,
    })
}

fn read_request_kind(head: &mut Reader<'_>) -> Result<ReplicaRequestKind, Malformed> {
    match head.u8("kind")? {
        0 => Ok(ReplicaRequestKind::ReadIndex),
        1 => Ok(ReplicaRequestKind::Leadership),
        2 => Ok(ReplicaRequestKind::Home),
        _ => Err(head.malformed("kind")),
    }
}

fn group(head: &mut Reader<'_>) -> Result<GroupId, Malformed> {
    head.varint("group").map(GroupId)
}

fn term(head: &mut Reader<'_>) -> Result<Term, Malformed> {
    super::read_count(head, "term").map(Term)
}

fn index(head: &mut Reader<'_>) -> Result<Index, Malformed> {
    super::read_count(head, "index").map(Index)
}

fn read_body(head: &mut Reader<'_>, body: &mut FrameBody<'_>) -> Result<Body, Malformed> {
    let kind = head.u8("body kind")?;
    Ok(match kind {
        1 => Body::PreVote {
            last_index: index(head)?,
            last_term: term(head)?,
        },
        2 | 3 => Body::PreVoteReply { granted: kind == 3 },
        4 | 5 => Body::Vote {
            last_index: index(head)?,
            last_term: term(head)?,
            transfer: kind == 5,
        },
        6 | 7 => Body::VoteReply { granted: kind == 7 },
        8 => read_append(head, body)?,
        9 => Body::AppendReply {
            prev_index: index(head)?,
            outcome: AppendOutcome::Matched(index(head)?),
        },
        10 => Body::AppendReply {
            prev_index: index(head)?,
            outcome: AppendOutcome::Conflict {
                index: index(head)?,
                term: term(head)?,
            },
        },
        11 => Body::Heartbeat {
            commit: index(head)?,
            read: super::read_count(head, "read round")?,
        },
        12 => Body::HeartbeatReply {
            read: super::read_count(head, "read round")?,
        },
        13 => Body::TimeoutNow,
        14 | 15 => {
            let snapshot = read_snapshot(head)?;
            let seq = super::read_count(head, "piece")?;
            let len = head.varint("piece length")?;
            let membership = Arc::new(read_membership(head)?);
            Body::Chunk(Chunk {
                snapshot,
                membership,
                seq,
                last: kind == 15,
                data: body.take(len)?,
            })
        }
        16 => Body::ChunkReply {
            snapshot: read_snapshot(head)?,
            next: super::read_count(head, "piece")?,
        },
        _ => return Err(head.malformed("body kind")),
    })
}

/// Reads an AppendEntries, and checks that its entries are valid and consecutive, so Raft can trust them.
fn read_append(head: &mut Reader<'_>, body: &mut FrameBody<'_>) -> Result<Body, Malformed> {
    let (prev_index, prev_term, commit) = (index(head)?, term(head)?, index(head)?);
    let count = head.varint("entry count")?;
    let mut entries: Vec<Entry> = Vec::new();
    let (mut last_index, mut last_term) = (prev_index, prev_term);
    for _ in 0..count {
        let len = head.varint("entry length")?;
        let entry = entry::decode(body.take(len)?)?;
        if entry.index != last_index.next() || entry.term < last_term {
            return Err(head.malformed("order of entries"));
        }
        (last_index, last_term) = (entry.index, entry.term);
        entries.push(entry);
    }
    Ok(Body::Append {
        prev_index,
        prev_term,
        entries,
        commit,
    })
}

fn read_snapshot(head: &mut Reader<'_>) -> Result<SnapshotId, Malformed> {
    Ok(SnapshotId {
        index: index(head)?,
        term: term(head)?,
        sender: ReplicaId(head.varint("snapshot sender")?),
        number: head.varint("snapshot number")?,
    })
}

/// Fuzz target: decoding arbitrary bytes never panics, and a decoded frame encodes to the same bytes.
///
/// # Panics
/// If a round trip fails.
pub fn fuzz(bytes: &[u8]) {
    let _ = frame_len(bytes, 1 << 20);
    // The checksum would refuse nearly all input. Fix it up, so that fuzzing reaches the decoder.
    let mut mended = bytes.to_vec();
    if mended.len() > 4 + FIXED_BYTES {
        mended[4] = VERSION;
        mended[5] = OLDEST;
        let head = u32::from(mended[8]).min((mended.len() - FIXED_BYTES) as u32);
        mended[8..12].copy_from_slice(&head.to_le_bytes());
        let checksum = crc32c(&mended[4..FIXED_BYTES + head as usize]);
        mended[..4].copy_from_slice(&checksum.to_le_bytes());
    }
    for input in [bytes, &mended] {
        if let Ok((header, messages)) = decode(&Bytes::copy_from_slice(input)) {
            let again = encode(&header, &messages).concat();
            assert_eq!(&again[PREFIX_BYTES..], input);
        }
    }
}

//! The records of the write-ahead log.
//!
//! One stream of records serves all groups of a node. A record belongs to one group, and a group's
//! records are numbered, so that streams can be merged when the number of logs changes and a missing
//! record is noticed.
//!
//! | offset | size | field | |
//! |---|---|---|---|
//! | 0 | 4 | length | of what follows the checksum: 17 and the payload |
//! | 4 | 4 | checksum | CRC32C, seeded with the record's position; over the length, then what follows |
//! | 8 | 1 | kind | |
//! | 9 | 8 | group | 0 where no group is meant |
//! | 17 | 8 | sequence | of the group's records, from 1; a checkpoint repeats the last one's; else 0 |
//! | 25 | - | payload | |
//!
//! | kind | | payload |
//! |---|---|---|
//! | 1 | head: the first record of every segment | incarnation 8, checkpoints that follow 4 |
//! | 2 | checkpoint: a group's state but for its entries | a state |
//! | 3 | hard state | term 8, vote 8 (`u64::MAX`: none) |
//! | 4 | append: consecutive entries; truncates from the first one on | entries |
//! | 5 | reset: a snapshot takes the place of the whole log | snapshot 24, membership |
//! | 6 | snapshot: a file now covers a part of the log | snapshot 24, membership |
//! | 7 | carry: the whole live state again | a state, all entries above its snapshot |
//! | 8 | commit: what can be applied at once after a restart | index 8 |
//! | 9 | created: a group's first record | replica 8, membership |
//! | 10 | removed: this group's replica is gone for good | - |
//! | 11 | orders: of those to this node, all up to this one are carried out or refused | number 8 |
//!
//! A state is replica 8, hard state 16, snapshot 24, last index 8, commit 8, membership (as in
//! `membership`). A snapshot is number 8, index 8, term 8. An entry is as in `entry`, with its own
//! checksum.
//!
//! # Why these records
//!
//! *An append is a truncation.* Truncation and new entries in two records could be torn apart, and leave a
//! new entry in front of an old tail. For the same reason old entries are never appended again: "append 5 to
//! 9" would cut off 10 to 12. A *carry* rewrites all of a group's live state in one record.
//!
//! *A reset is not a snapshot record.* A snapshot of a replica's own state covers a part of a log
//! that stays valid behind it. An installed snapshot replaces a log that may hold entries which were
//! never committed: a tail left behind it could win an election against the committed one.
//!
//! *A checkpoint opens every segment*, for every group, since no snapshot file holds a vote: without
//! it, freeing the segment with an idle group's last vote would let it vote twice in one term.
//!
//! *Orders are remembered by one number.* A deleted replica must never be created again, even if the shard
//! manager's old order is repeated. Orders arrive in sequence, so the highest number covers them all. It is
//! repeated after the checkpoints of every segment.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::crc::{crc32c, crc32c_from};
use kvorum_base::{GroupId, Index, Malformed, Reader, ReplicaId, Term};
use kvorum_manager::OrderNumber;
use kvorum_raft::{Entry, HardState, Membership};

use super::entry;
use super::membership::{membership_len, put_membership, read_base_membership};

pub const RECORD_HEADER_BYTES: usize = 25;

/// The header bytes that a record's length field counts in addition to the payload.
const COUNTED_HEADER_BYTES: usize = 17;

/// The encoded size of a checkpoint record, not counting its Raft membership.
const CHECKPOINT_BYTES: usize = 8 + 16 + 24 + 8 + 8;

/// A reference to a snapshot file, and the last entry that it covers.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct SnapshotRef {
    /// The number in the file's name; 0 for the empty initial state of a group, which has no file.
    pub number: u64,
    /// The index of the last entry that the snapshot covers.
    pub index: Index,
    /// The term of the last entry that the snapshot covers.
    pub term: Term,
}

impl SnapshotRef {
    /// Returns whether this snapshot file makes `older` unnecessary: it covers at least as much, and has a
    /// higher file number. The number matters because old files are deleted by number.
    #[must_use]
    pub fn replaces(&self, older: &Self) -> bool {
        self.number > older.number && self.index >= older.index
    }
}

/// A group's durable Raft state, without its log entries. Those that follow the snapshot are called *live*.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Checkpoint {
    pub replica: ReplicaId,
    pub hard_state: HardState,
    /// The newest durable snapshot.
    pub snapshot: SnapshotRef,
    /// The index of the last entry, or the snapshot's index if no entry follows the snapshot.
    pub last: Index,
    /// A lower bound on the commit index.
    pub commit: Index,
    /// The membership as of the snapshot's index.
    pub membership: Arc<Membership>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Record {
    /// The first record of a log segment.
    Head {
        /// How many times the node had started when it wrote the segment, counting from 1.
        incarnation: u64,
        /// How many checkpoints follow, one for each group.
        groups: u32,
    },
    /// A group's Raft state, repeated at the start of each segment so that older segments can be freed.
    Checkpoint(Checkpoint),
    /// The current term and vote.
    HardState(HardState),
    /// Consecutive entries, at least one. They replace the group's log from the first one's index on.
    Append(Vec<Entry>),
    /// The log is replaced by this snapshot.
    Reset {
        /// The snapshot, whose file is already durable.
        snapshot: SnapshotRef,
        /// The membership as of the snapshot's index.
        membership: Arc<Membership>,
    },
    /// A snapshot was taken, so the log entries that it covers are no longer needed.
    Snapshot {
        /// The snapshot, whose file is already durable.
        snapshot: SnapshotRef,
        /// The membership as of the snapshot's index.
        membership: Arc<Membership>,
    },
    /// A copy of a group's Raft state and entries since its snapshot, so that older segments can be freed.
    Carry {
        /// The group's state, without the entries.
        checkpoint: Checkpoint,
        /// All of the group's log entries after its snapshot.
        entries: Vec<Entry>,
    },
    /// A lower bound on the group's commit index.
    Commit(Index),
    /// The first record of a group, written when this node gets a replica of it.
    Created {
        /// The id of the group's replica on this node.
        replica: ReplicaId,
        /// The group's members before the first log entry; empty if not known yet.
        membership: Arc<Membership>,
    },
    /// The group is not on this node any more.
    Removed,
    /// This node has executed or finally refused all of the shard manager's orders up to this number.
    Orders(OrderNumber),
}

impl Record {
    fn kind(&self) -> u8 {
        match self {
            Self::Head { .. } => 1,
            Self::Checkpoint(_) => 2,
            Self::HardState(_) => 3,
            Self::Append(_) => 4,
            Self::Reset { .. } => 5,
            Self::Snapshot { .. } => 6,
            Self::Carry { .. } => 7,
            Self::Commit(_) => 8,
            Self::Created { .. } => 9,
            Self::Removed => 10,
            Self::Orders(_) => 11,
        }
    }

    /// Returns whether the record belongs to the node as a whole, not to a group.
    #[must_use]
    pub fn is_of_node(&self) -> bool {
        matches!(self, Self::Head { .. } | Self::Orders(_))
    }

    #[must_use]
    pub fn encoded_len(&self) -> usize {
        let payload = match self {
            Self::Head { .. } => 12,
            Self::Checkpoint(checkpoint) => checkpoint.encoded_len(),
            Self::HardState(_) => 16,
            Self::Append(entries) => entries_len(entries),
            Self::Reset { membership, .. } | Self::Snapshot { membership, .. } => {
                24 + membership_len(membership)
            }
            Self::Carry {
                checkpoint,
                entries,
            } => checkpoint.encoded_len() + entries_len(entries),
            Self::Commit(_) | Self::Orders(_) => 8,
            Self::Created { membership, .. } => 8 + membership_len(membership),
            Self::Removed => 0,
        };
        RECORD_HEADER_BYTES + payload
    }

    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        match self {
            Self::Append(entries) | Self::Carry { entries, .. } => entries,
            _ => &[],
        }
    }

    /// Appends the part of the payload that precedes the entries.
    fn put_payload(&self, out: &mut Vec<u8>) {
        match self {
            Self::Head {
                incarnation,
                groups,
            } => {
                out.extend_from_slice(&incarnation.to_le_bytes());
                out.extend_from_slice(&groups.to_le_bytes());
            }
            Self::Checkpoint(checkpoint) | Self::Carry { checkpoint, .. } => checkpoint.put(out),
            Self::HardState(hard_state) => put_hard_state(out, hard_state),
            Self::Append(_) | Self::Removed => {}
            Self::Reset {
                snapshot,
                membership,
            }
            | Self::Snapshot {
                snapshot,
                membership,
            } => {
                put_snapshot(out, snapshot);
                put_membership(out, membership);
            }
            Self::Commit(index) => out.extend_from_slice(&index.get().to_le_bytes()),
            Self::Orders(upto) => out.extend_from_slice(&upto.get().to_le_bytes()),
            Self::Created {
                replica,
                membership,
            } => {
                out.extend_from_slice(&replica.get().to_le_bytes());
                put_membership(out, membership);
            }
        }
    }
}

impl Checkpoint {
    fn encoded_len(&self) -> usize {
        CHECKPOINT_BYTES + membership_len(&self.membership)
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.replica.get().to_le_bytes());
        put_hard_state(out, &self.hard_state);
        put_snapshot(out, &self.snapshot);
        out.extend_from_slice(&self.last.get().to_le_bytes());
        out.extend_from_slice(&self.commit.get().to_le_bytes());
        put_membership(out, &self.membership);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let checkpoint = Self {
            replica: ReplicaId(reader.u64("replica")?),
            hard_state: read_hard_state(reader)?,
            snapshot: read_snapshot(reader)?,
            last: super::read_index(reader)?,
            commit: super::read_index(reader)?,
            membership: Arc::new(read_base_membership(reader)?),
        };
        if checkpoint.last < checkpoint.snapshot.index {
            return Err(reader.malformed("checkpoint's last index"));
        }
        Ok(checkpoint)
    }
}

fn entries_len(entries: &[Entry]) -> usize {
    entries.iter().map(|entry| entry.data.len()).sum()
}

const NO_VOTE: u64 = u64::MAX;

fn put_hard_state(out: &mut Vec<u8>, hard_state: &HardState) {
    let vote = hard_state.vote.map_or(NO_VOTE, ReplicaId::get);
    assert!(
        hard_state.vote.is_none() || vote != NO_VOTE,
        "replica id {vote} is taken for no vote"
    );
    out.extend_from_slice(&hard_state.term.get().to_le_bytes());
    out.extend_from_slice(&vote.to_le_bytes());
}

fn read_hard_state(reader: &mut Reader<'_>) -> Result<HardState, Malformed> {
    let term = super::read_term(reader)?;
    let vote = reader.u64("vote")?;
    Ok(HardState {
        term,
        vote: (vote != NO_VOTE).then_some(ReplicaId(vote)),
    })
}

fn put_snapshot(out: &mut Vec<u8>, snapshot: &SnapshotRef) {
    out.extend_from_slice(&snapshot.number.to_le_bytes());
    out.extend_from_slice(&snapshot.index.get().to_le_bytes());
    out.extend_from_slice(&snapshot.term.get().to_le_bytes());
}

fn read_snapshot(reader: &mut Reader<'_>) -> Result<SnapshotRef, Malformed> {
    Ok(SnapshotRef {
        number: reader.u64("snapshot number")?,
        index: super::read_index(reader)?,
        term: super::read_term(reader)?,
    })
}

/// A destination for a record's bytes. On disk they are not contiguous: each sector begins with a header.
pub trait Sink {
    fn put(&mut self, bytes: &[u8]);
}

impl Sink for Vec<u8> {
    fn put(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

/// Encodes a record. `seed` makes its checksum depend on its place in the log; `scratch` is a reusable
/// buffer.
pub fn encode(
    out: &mut impl Sink,
    seed: u32,
    group: GroupId,
    sequence: u64,
    record: &Record,
    scratch: &mut Vec<u8>,
) {
    scratch.clear();
    let total = record.encoded_len();
    let counted = u32::try_from(total - RECORD_HEADER_BYTES + COUNTED_HEADER_BYTES)
        .unwrap_or_else(|_| panic!("a record of {total} bytes"));
    scratch.extend_from_slice(&counted.to_le_bytes());
    scratch.extend_from_slice(&[0; 4]);
    scratch.push(record.kind());
    scratch.extend_from_slice(&group.get().to_le_bytes());
    scratch.extend_from_slice(&sequence.to_le_bytes());
    record.put_payload(scratch);
    let mut checksum = crc32c_from(crc32c_from(seed, &scratch[..4]), &scratch[8..]);
    for entry in record.entries() {
        checksum = crc32c_from(checksum, &entry.data);
    }
    scratch[4..8].copy_from_slice(&checksum.to_le_bytes());
    out.put(scratch);
    for entry in record.entries() {
        out.put(&entry.data);
    }
}

/// A record with its group and its sequence number in that group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Placed {
    /// The group; 0 for `Head` and `Orders` records, which belong to no group.
    pub group: GroupId,
    /// The sequence number among the group's records; 0 for records of no group.
    pub sequence: u64,
    pub record: Record,
}

/// Decodes the record at the start of `content`, and returns it with its length. Entries are slices of
/// `content`, or copies where a slice would pin too much memory.
///
/// # Errors
/// If the bytes there are not a record with this seed.
pub fn decode(content: &Bytes, seed: u32) -> Result<(Placed, usize), Malformed> {
    let mut reader = Reader::new(content);
    let length_bytes = reader.rest();
    let counted = reader.u32("record length")? as usize;
    let checksum = reader.u32("record checksum")?;
    if counted < COUNTED_HEADER_BYTES {
        return Err(reader.malformed("record length"));
    }
    let body = reader.take(counted, "record length")?;
    if checksum != crc32c_from(crc32c_from(seed, &length_bytes[..4]), body) {
        return Err(reader.malformed("record checksum"));
    }
    let end = reader.position();
    let mut body = Reader::new(body);
    let kind = body.u8("record kind")?;
    let group = GroupId(body.u64("group")?);
    let sequence = body.u64("group sequence")?;
    let record = read_payload(kind, &mut body, content)?;
    body.end("record")?;
    let is_nodes = record.is_of_node();
    if is_nodes != (sequence == 0) || (is_nodes && group != GroupId(0)) {
        return Err(body.malformed("group sequence"));
    }
    let placed = Placed {
        group,
        sequence,
        record,
    };
    Ok((placed, end))
}

/// Returns a record's group and length, without verifying its checksum. Fails if it exceeds `room` bytes.
pub(crate) fn peek(header: &[u8], room: usize) -> Result<(GroupId, usize), Malformed> {
    let mut reader = Reader::new(header);
    let counted = reader.u32("record length")? as usize;
    reader.u32("record checksum")?;
    let len = reader.position() + counted;
    if counted < COUNTED_HEADER_BYTES || len > room {
        return Err(reader.malformed("record length"));
    }
    reader.u8("record kind")?;
    Ok((GroupId(reader.u64("group")?), len))
}

fn read_payload(kind: u8, reader: &mut Reader<'_>, content: &Bytes) -> Result<Record, Malformed> {
    Ok(match kind {
        1 => Record::Head {
            incarnation: reader.u64("incarnation")?,
            groups: reader.u32("checkpoints")?,
        },
        2 => Record::Checkpoint(Checkpoint::read(reader)?),
        3 => Record::HardState(read_hard_state(reader)?),
        4 => {
            let entries = read_entries(reader, content)?;
            if entries.is_empty() {
                return Err(reader.malformed("append without entries"));
            }
            Record::Append(entries)
        }
        5 => Record::Reset {
            snapshot: read_snapshot(reader)?,
            membership: Arc::new(read_base_membership(reader)?),
        },
        6 => Record::Snapshot {
            snapshot: read_snapshot(reader)?,
            membership: Arc::new(read_base_membership(reader)?),
        },
        7 => {
            let checkpoint = Checkpoint::read(reader)?;
            let entries = read_entries(reader, content)?;
            let first = checkpoint.snapshot.index + 1;
            let begins = entries.first().is_none_or(|entry| entry.index == first);
            if !begins || checkpoint.last - checkpoint.snapshot.index != entries.len() as u64 {
                return Err(reader.malformed("carried entries"));
            }
            Record::Carry {
                checkpoint,
                entries,
            }
        }
        8 => Record::Commit(super::read_index(reader)?),
        9 => Record::Created {
            replica: ReplicaId(reader.u64("replica")?),
            membership: Arc::new(read_base_membership(reader)?),
        },
        10 => Record::Removed,
        11 => Record::Orders(OrderNumber(reader.u64("order")?)),
        _ => return Err(reader.malformed("record kind")),
    })
}

/// Reads entries up to the end of the record. Indexes must be consecutive, and terms must not decrease.
fn read_entries(reader: &mut Reader<'_>, content: &Bytes) -> Result<Vec<Entry>, Malformed> {
    let mut entries: Vec<Entry> = Vec::new();
    while !reader.is_empty() {
        let len = entry::peek_len(reader.rest())?;
        let data = content.slice_ref(reader.take(len, "entry length")?);
        let entry = entry::decode(entry::unpinned(data, content.len()))?;
        let follows = entries
            .last()
            .is_none_or(|last| entry.index == last.index.next() && entry.term >= last.term);
        if !follows {
            return Err(reader.malformed("order of entries"));
        }
        entries.push(entry);
    }
    Ok(entries)
}

/// Fuzz target: decoding arbitrary bytes never panics, and a decoded record encodes to the same bytes.
///
/// # Panics
/// If a round trip fails.
pub fn fuzz(bytes: &[u8]) {
    const SEED: u32 = 7;
    // The checksum would refuse nearly all input. Fix it up, so that fuzzing reaches the decoder.
    let mut mended = bytes.to_vec();
    if mended.len() >= RECORD_HEADER_BYTES {
        mended.truncate(1 << 20);
        let counted = (mended.len() - 8) as u32;
        mended[..4].copy_from_slice(&counted.to_le_bytes());
        let checksum = crc32c_from(crc32c_from(SEED, &mended[..4]), &mended[8..]);
        mended[4..8].copy_from_slice(&checksum.to_le_bytes());
    }
    for input in [bytes, &mended] {
        let content = Bytes::copy_from_slice(input);
        if let Ok((placed, end)) = decode(&content, SEED) {
            let mut again = Vec::new();
            let (group, sequence) = (placed.group, placed.sequence);
            encode(
                &mut again,
                SEED,
                group,
                sequence,
                &placed.record,
                &mut Vec::new(),
            );
            assert_eq!(again.len(), placed.record.encoded_len());
            assert_eq!(again, input[..end]);
            let _ = placed.to_string();
        }
    }
}

/// Returns the checksum seed for the record at `position` in a batch.
#[must_use]
pub(crate) fn seed_at(batch_seed: u32, position: usize) -> u32 {
    crc32c_from(batch_seed, &(position as u32).to_le_bytes())
}

/// Returns a batch's checksum seed, from the log's salt, the segment's id and the batch's offset in it.
#[must_use]
pub(crate) fn batch_seed(salt: u64, use_number: u32, offset: u32) -> u32 {
    let mut place = [0; 16];
    place[..8].copy_from_slice(&salt.to_le_bytes());
    place[8..12].copy_from_slice(&use_number.to_le_bytes());
    place[12..].copy_from_slice(&offset.to_le_bytes());
    crc32c(&place)
}

impl fmt::Display for SnapshotRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "snapshot {} to {}@{}",
            self.number, self.index, self.term
        )
    }
}

/// Formats the record for a log dump: one line, without the entries' contents.
impl fmt::Display for Placed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.record.is_of_node() {
            write!(f, "group {} #{} ", self.group, self.sequence)?;
        }
        self.record.fmt(f)
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Head {
                incarnation,
                groups,
            } => write!(f, "head of life {incarnation}, {groups} groups"),
            Self::Checkpoint(checkpoint) => write!(f, "checkpoint {checkpoint}"),
            Self::HardState(hard_state) => write_hard_state(f, hard_state),
            Self::Append(entries) => {
                write!(f, "append")?;
                write_entries(f, entries)
            }
            Self::Reset { snapshot, .. } => write!(f, "reset to {snapshot}"),
            Self::Snapshot { snapshot, .. } => write!(f, "{snapshot}"),
            Self::Carry {
                checkpoint,
                entries,
            } => {
                write!(f, "carry {checkpoint}")?;
                write_entries(f, entries)
            }
            Self::Commit(index) => write!(f, "commit {index}"),
            Self::Created {
                replica,
                membership,
            } => write!(
                f,
                "created replica {replica}, voters {:?}",
                membership.voters
            ),
            Self::Removed => write!(f, "removed"),
            Self::Orders(upto) => write!(f, "orders up to {upto}"),
        }
    }
}

impl fmt::Display for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "replica {} ", self.replica)?;
        write_hard_state(f, &self.hard_state)?;
        write!(
            f,
            " {} last {} commit {} voters {:?}",
            self.snapshot, self.last, self.commit, self.membership.voters
        )
    }
}

fn write_hard_state(f: &mut fmt::Formatter<'_>, hard_state: &HardState) -> fmt::Result {
    write!(f, "term {} vote ", hard_state.term)?;
    match hard_state.vote {
        Some(replica) => write!(f, "{replica}"),
        None => write!(f, "none"),
    }
}

fn write_entries(f: &mut fmt::Formatter<'_>, entries: &[Entry]) -> fmt::Result {
    for entry in entries {
        write!(f, " {entry:?}:{}B", entry.data.len())?;
    }
    Ok(())
}

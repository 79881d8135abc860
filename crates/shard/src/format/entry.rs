//! One entry of a group's log, encoded only once.
//!
//! The proposer builds these bytes while it reads the commands, and from then on they are only shared: the
//! leader's log on disk, the frames to all followers, their logs, their memory and apply use the same
//! encoding. The checksum is computed once and verified whenever the entry is received or read back, so it
//! protects the entry end to end, on disk too.
//!
//! | offset | size | field | |
//! |---|---|---|---|
//! | 0 | 4 | length | of the whole entry, these four bytes included |
//! | 4 | 4 | checksum | CRC32C of all other bytes: the length, then everything after this field |
//! | 8 | 8 | term | |
//! | 16 | 8 | index | at least 1 |
//! | 24 | 8 | clock | milliseconds; 0 in kinds 1 and 3, which say nothing about time |
//! | 32 | 1 | kind | see below |
//! | 33 | - | payload | |
//!
//! | kind | | payload |
//! |---|---|---|
//! | 1 | empty: opens a leader's term | - |
//! | 2 | commands: any number; with none it only moves the clock on | ceiling 4, each: varint length, bytes |
//! | 3 | membership | as in `membership` |
//! | 4 | checkpoint: every replica notes the hash of its state here | - |
//! | 6 | move: of slots, to or from this group | as in `moves` |
//! | 7 | request to the shard manager, in its own group only | as in the `cluster` crate |
//! | 8 | order: the group accepts or refuses an order to change its members | number 8, refused 1 |
//! | 9 | level: the feature version by which later entries are applied | 2 bytes, from 2 on |
//! | 10 | part of a long entry, from level 5 on | ceiling 4, offset 4, flags 1, maybe headroom 8, bytes |
//! | 11 | commands with a headroom, from level 6 on | as 2, then headroom 8 |
//! | 12 | the same with each script's text once, from level 6 on | as in [`short`](super::short) |
//!
//! A part's flags are 1 if it is the last, 2 if its entry has steps, and 4 if it has a headroom.
//!
//! The ceiling is the memory limit for these commands: the logical bytes that the keyspace may have, in pages
//! of 4 KiB; all bits set for no limit. Every replica has the same ceiling at the same log index, so all of
//! them refuse the same commands for lack of memory, however much their own machines have free. The
//! [`Headroom`] is two more sizes in pages: the free memory for one command's work, and for its reply.
//!
//! A batch that is too long for one entry is cut into *parts*, without regard to command boundaries. The
//! offset is a part's position in the batch. Apply collects the parts, and runs the commands at the last one,
//! with its index, clock and limits ([`join`]).
//!
//! The format has no version of its own; the log and the peer frames that carry it do. A new kind is proposed
//! only once every node of the cluster knows it. Kind 9 was the first such kind, and keeps an older binary
//! from taking part by mistake. Kind 5 was never written.
//!
//! Commands are opaque bytes here. Some are steps of [`loans`](super::loans). From level 3 on, a command may
//! begin with a `ReceiptId`, or be a `Question`. From level 7 on, the first two may count
//! [`subscribers`](super::subscribers), and some are the markers of a [batch](kvorum_kv::batch).

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::crc::{crc32c, crc32c_from};
use kvorum_base::receipt::ReceiptId;
use kvorum_base::texts::ShortForm;
use kvorum_base::{Index, Malformed, Reader, Term, UnixMillis};
use kvorum_kv::{Headroom, LEVEL_FIRST, LEVEL_MAX};
use kvorum_manager::{OrderNumber, Request};
use kvorum_raft::{Entry, Payload};

use super::loans::is_step;
use super::membership::{put_membership, read_membership};
use super::moves::{self, MoveEntry};
use crate::orders::Taken;
use crate::rope::Rope;

/// The size of an entry's header, which precedes the payload.
pub const HEADER_BYTES: usize = 33;

/// The size of the ceiling (memory limit) field, which precedes an entry's commands.
const CEILING_BYTES: usize = 4;
const CEILING_PAGE_BYTES: u64 = 4096;
const NO_CEILING: u32 = u32::MAX;

const HEADROOM_BYTES: usize = 2 * CEILING_BYTES;

const CHECKSUM_AT: usize = 4;
const TERM_AT: usize = 8;
const CLOCK_AT: usize = 24;
pub(super) const KIND_AT: usize = 32;

const EMPTY: u8 = 1;
const COMMANDS: u8 = 2;
const MEMBERSHIP: u8 = 3;
const CHECKPOINT: u8 = 4;
const MOVE: u8 = 6;
const MANAGER: u8 = 7;
const ORDER: u8 = 8;
const LEVEL: u8 = 9;
const PART: u8 = 10;
pub(super) const COMMANDS_WITH_HEADROOM: u8 = 11;
pub(super) const SHORT: u8 = 12;

/// The offset of the first command in an entry.
const COMMANDS_AT: usize = HEADER_BYTES + CEILING_BYTES;

/// The flag bits of an entry that holds one part of a batch too long for a single entry.
const IS_LAST: u8 = 1;
const HAS_STEPS: u8 = 2;
const HAS_HEADROOM: u8 = 4;

/// A batch of commands that becomes one entry. The header stays blank until the term and index are known.
#[derive(Debug)]
pub struct EntryBuilder {
    bytes: Vec<u8>,
    count: usize,
    /// The size of the previous command's length prefix. The same room is reserved for the next command's
    /// prefix. Commands of one batch have similar lengths, so a command seldom has to be shifted to make it
    /// fit.
    length_bytes: usize,
    /// The temporary memory that each command may use. It is stored in the entry, or in each part of a split
    /// batch.
    pub headroom: Option<Headroom>,
}

impl Default for EntryBuilder {
    fn default() -> Self {
        Self::new()
    }
}

impl EntryBuilder {
    #[must_use]
    pub fn new() -> Self {
        Self {
            bytes: vec![0; COMMANDS_AT],
            count: 0,
            length_bytes: 1,
            headroom: None,
        }
    }

    /// Adds one command, which `write` appends to the given buffer. If `write` fails, the entry is unchanged.
    ///
    /// # Errors
    /// Any error that `write` returns.
    pub fn push_command<E>(
        &mut self,
        write: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
    ) -> Result<(), E> {
        let start = self.bytes.len();
        let gap = self.length_bytes;
        self.bytes.extend_from_slice(&[0; VARINT_BYTES_MAX]);
        self.bytes.truncate(start + gap);
        if let Err(refusal) = write(&mut self.bytes) {
            self.bytes.truncate(start);
            return Err(refusal);
        }
        assert!(
            self.bytes.len() >= start + gap,
            "a command may only append to the entry"
        );
        let len = self.bytes.len() - start - gap;
        let (length, used) = varint(len);
        if used > gap {
            self.bytes.resize(start + used + len, 0);
        }
        if used != gap {
            self.bytes
                .copy_within(start + gap..start + gap + len, start + used);
            self.bytes.truncate(start + used + len);
        }
        self.bytes[start..start + used].copy_from_slice(&length[..used]);
        self.length_bytes = used;
        self.count += 1;
        Ok(())
    }

    /// Adds commands that already have their lengths in front.
    pub fn push_encoded(&mut self, commands: &[u8]) {
        self.bytes.extend_from_slice(commands);
    }

    /// Inserts a command before all others.
    pub fn prepend_command(&mut self, command: &[u8]) {
        let (length, used) = varint(command.len());
        let encoded = length[..used].iter().chain(command).copied();
        self.bytes.splice(COMMANDS_AT..COMMANDS_AT, encoded);
        self.count += 1;
    }

    /// Returns the commands so far.
    #[must_use]
    pub fn commands(&self) -> Commands<'_> {
        Commands {
            ceiling: None,
            headroom: self.headroom,
            reader: Reader::new(&self.bytes[COMMANDS_AT..]),
        }
    }

    #[must_use]
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    /// Finishes the entry by writing its header and `ceiling`, the limit on the shard's data size. The limit
    /// is rounded down to whole pages.
    #[must_use]
    pub fn seal(self, term: Term, index: Index, clock: UnixMillis, ceiling: Option<u64>) -> Bytes {
        let (bytes, kind) = self.finish(ceiling);
        seal(bytes, term, index, clock, kind)
    }

    /// Returns the encoded entry, whose header is still blank, and the kind byte that belongs in that header.
    pub(super) fn finish(mut self, ceiling: Option<u64>) -> (Vec<u8>, u8) {
        self.bytes[HEADER_BYTES..COMMANDS_AT].copy_from_slice(&pages_of(ceiling).to_le_bytes());
        let kind = end_commands(&mut self.bytes, self.headroom);
        (self.bytes, kind)
    }

    /// Returns the total size of the commands, which [`Self::part`] cuts into ranges.
    #[must_use]
    pub fn commands_bytes(&self) -> usize {
        self.bytes.len() - COMMANDS_AT
    }

    /// Returns one part of a batch that is too long for one entry: this byte range of its commands.
    #[must_use]
    pub fn part(&self, range: Range<usize>, ceiling: Option<u64>) -> Part<'_> {
        let all = &self.bytes[COMMANDS_AT..];
        let (is_last, reader) = (range.end == all.len(), Reader::new(all));
        let headroom = self.headroom;
        Part {
            ceiling,
            headroom,
            offset: range.start as u32,
            is_last,
            has_steps: is_last
                && Commands {
                    ceiling,
                    headroom,
                    reader,
                }
                .any(is_logged_step),
            bytes: &all[range],
        }
    }
}

/// One part of a batch of commands that is too long for a single entry.
#[derive(Clone, Copy, Debug)]
pub struct Part<'a> {
    ceiling: Option<u64>,
    headroom: Option<Headroom>,
    /// The part's offset in the batch: the total size of the earlier parts.
    pub offset: u32,
    /// True for the batch's last part. All commands of the batch run when that part is applied.
    pub is_last: bool,
    /// True in the last part if any command of the batch locks, borrows or returns keys between shards.
    pub has_steps: bool,
    /// This part's slice of the encoded commands. It comes last in the entry.
    pub bytes: &'a [u8],
}

impl<'a> Part<'a> {
    #[must_use]
    pub fn seal(&self, term: Term, index: Index, clock: UnixMillis) -> Bytes {
        let flags = u8::from(self.is_last) * IS_LAST
            + u8::from(self.has_steps) * HAS_STEPS
            + u8::from(self.headroom.is_some()) * HAS_HEADROOM;
        let headroom = self.headroom.map(encode_headroom);
        let (pages, offset) = (
            pages_of(self.ceiling).to_le_bytes(),
            self.offset.to_le_bytes(),
        );
        let bytes = [
            &[0; HEADER_BYTES][..],
            &pages,
            &offset,
            &[flags],
            headroom.as_slice().as_flattened(),
            self.bytes,
        ]
        .concat();
        seal(bytes, term, index, clock, PART)
    }

    fn read(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let (ceiling, offset) = (
            ceiling_of(reader.u32("ceiling")?),
            reader.u32("offset of a part")?,
        );
        let flags = reader.u8("flags of a part")?;
        if flags > IS_LAST | HAS_STEPS | HAS_HEADROOM {
            return Err(reader.malformed("flags of a part"));
        }
        let headroom = (flags & HAS_HEADROOM != 0).then(|| read_headroom(reader));
        Ok(Self {
            ceiling,
            headroom: headroom.transpose()?,
            offset,
            is_last: flags & IS_LAST != 0,
            has_steps: flags & HAS_STEPS != 0,
            bytes: reader.take(reader.remaining(), "part")?,
        })
    }
}

/// Joins the parts of a long batch into one entry, with the last part's term and index. The result may only
/// be applied, not stored or sent: its length and checksum fields are invalid.
pub(crate) fn join(parts: &Rope, last: &Entry, part: &Part<'_>) -> Entry {
    let mut bytes = Vec::with_capacity(COMMANDS_AT + parts.len() + HEADROOM_BYTES);
    bytes.extend_from_slice(&last.data[..COMMANDS_AT]);
    parts.put(&mut bytes);
    bytes[KIND_AT] = end_commands(&mut bytes, part.headroom);
    Entry {
        data: bytes.into(),
        ..last.clone()
    }
}

/// Appends `headroom`, the free memory that each command may use, if given. Returns the entry's kind byte.
fn end_commands(bytes: &mut Vec<u8>, headroom: Option<Headroom>) -> u8 {
    let Some(headroom) = headroom else {
        return COMMANDS;
    };
    bytes.reserve_exact(HEADROOM_BYTES);
    bytes.extend_from_slice(&encode_headroom(headroom));
    COMMANDS_WITH_HEADROOM
}

fn encode_headroom(headroom: Headroom) -> [u8; HEADROOM_BYTES] {
    let pages = |bytes| u64::from(pages_of(Some(bytes).filter(|bytes| *bytes < u64::MAX)));
    (pages(headroom.step_bytes) | pages(headroom.reply_bytes) << 32).to_le_bytes()
}

fn read_headroom(reader: &mut Reader<'_>) -> Result<Headroom, Malformed> {
    let mut next = || Ok(ceiling_of(reader.u32("headroom")?).unwrap_or(u64::MAX));
    Ok(Headroom {
        step_bytes: next()?,
        reply_bytes: next()?,
    })
}

fn pages_of(ceiling: Option<u64>) -> u32 {
    let pages = |bytes: u64| (bytes / CEILING_PAGE_BYTES).min(u64::from(NO_CEILING) - 1);
    ceiling.map_or(NO_CEILING, |bytes| pages(bytes) as u32)
}

fn ceiling_of(pages: u32) -> Option<u64> {
    (pages != NO_CEILING).then(|| u64::from(pages) * CEILING_PAGE_BYTES)
}

fn is_logged_step(logged: &[u8]) -> bool {
    is_step(ReceiptId::split(logged).1)
}

pub(crate) const VARINT_BYTES_MAX: usize = 10;

/// Encodes a varint without allocating. Returns the buffer and the number of bytes used.
#[inline]
fn varint(value: usize) -> ([u8; VARINT_BYTES_MAX], usize) {
    let mut bytes = [0; VARINT_BYTES_MAX];
    let mut rest = value as u64;
    let mut used = 0;
    loop {
        bytes[used] = rest as u8 & 0x7f;
        rest >>= 7;
        if rest == 0 {
            return (bytes, used + 1);
        }
        bytes[used] |= 0x80;
        used += 1;
    }
}

/// Encodes a checkpoint: an entry at which every replica records its state hash, for comparison.
#[must_use]
pub fn encode_checkpoint(term: Term, index: Index, clock: UnixMillis) -> Bytes {
    seal(vec![0; HEADER_BYTES], term, index, clock, CHECKPOINT)
}

/// Encodes an entry that raises the group's level, the feature version by which it applies entries.
#[must_use]
pub fn encode_level(term: Term, index: Index, clock: UnixMillis, level: u16) -> Bytes {
    let mut bytes = vec![0; HEADER_BYTES];
    bytes.extend_from_slice(&level.to_le_bytes());
    seal(bytes, term, index, clock, LEVEL)
}

/// Encodes an entry with one step of a slot move.
#[must_use]
pub fn encode_move(term: Term, index: Index, clock: UnixMillis, entry: &MoveEntry<'_>) -> Bytes {
    let mut bytes = vec![0; HEADER_BYTES];
    moves::put_entry(&mut bytes, entry);
    seal(bytes, term, index, clock, MOVE)
}

/// Encodes an entry that accepts or refuses a membership change that the shard manager has requested.
#[must_use]
pub fn encode_order(term: Term, index: Index, clock: UnixMillis, taken: Taken) -> Bytes {
    let mut bytes = vec![0; HEADER_BYTES];
    put_taken(&mut bytes, taken);
    seal(bytes, term, index, clock, ORDER)
}

/// Appends the group's decision on the last membership change that the shard manager has requested: the
/// request's number (8 bytes), and a byte that is 1 if it was refused.
pub(crate) fn put_taken(out: &mut Vec<u8>, taken: Taken) {
    out.extend_from_slice(&taken.order.get().to_le_bytes());
    out.push(u8::from(taken.refused));
}

pub(crate) fn read_taken(reader: &mut Reader<'_>) -> Result<Taken, Malformed> {
    let order = OrderNumber(reader.u64("order")?);
    let refused = super::read_flag(reader, "refused")?;
    Ok(Taken { order, refused })
}

#[must_use]
pub fn encode_request(term: Term, index: Index, clock: UnixMillis, request: &Request) -> Bytes {
    let mut bytes = vec![0; HEADER_BYTES];
    bytes.extend_from_slice(&request.encode());
    seal(bytes, term, index, clock, MANAGER)
}

/// Encodes an entry that Raft creates by itself: a no-op or a membership. It carries no clock.
///
/// # Panics
/// If the payload is a command: those are made by [`EntryBuilder`] and the functions beside it.
#[must_use]
pub fn encode_raft(term: Term, index: Index, payload: &Payload) -> Bytes {
    let mut bytes = vec![0; HEADER_BYTES];
    let kind = match payload {
        Payload::Empty => EMPTY,
        Payload::Membership(membership) => {
            put_membership(&mut bytes, membership);
            MEMBERSHIP
        }
        Payload::Command => panic!("consensus makes no commands"),
    };
    seal(bytes, term, index, UnixMillis::ZERO, kind)
}

pub(super) fn seal(
    mut bytes: Vec<u8>,
    term: Term,
    index: Index,
    clock: UnixMillis,
    kind: u8,
) -> Bytes {
    assert!(index > Index::ZERO, "an entry at index 0");
    let len = u32::try_from(bytes.len())
        .unwrap_or_else(|_| panic!("an entry of {} bytes", bytes.len()))
        .to_le_bytes();
    bytes[..CHECKSUM_AT].copy_from_slice(&len);
    bytes[TERM_AT..16].copy_from_slice(&term.get().to_le_bytes());
    bytes[16..CLOCK_AT].copy_from_slice(&index.get().to_le_bytes());
    bytes[CLOCK_AT..KIND_AT].copy_from_slice(&clock.get().to_le_bytes());
    bytes[KIND_AT] = kind;
    let checksum = checksum(&bytes).to_le_bytes();
    bytes[CHECKSUM_AT..TERM_AT].copy_from_slice(&checksum);
    // Spare capacity can double an entry's memory unnoticed, since the log cache counts only lengths. Shed it
    // by copying, because the allocator would not shrink the vector in place.
    match bytes.capacity() - bytes.len() > bytes.len() / 4 {
        true => Bytes::copy_from_slice(&bytes),
        false => Bytes::from(bytes),
    }
}

fn checksum(bytes: &[u8]) -> u32 {
    crc32c_from(crc32c(&bytes[..CHECKSUM_AT]), &bytes[TERM_AT..])
}

/// Returns the length of the entry at the start of `bytes`, from its first four bytes.
///
/// # Errors
/// If there are fewer than four bytes, or the length is below the header's size.
pub fn peek_len(bytes: &[u8]) -> Result<usize, Malformed> {
    let mut reader = Reader::new(bytes);
    let len = reader.u32("entry length")? as usize;
    if len < HEADER_BYTES {
        return Err(reader.malformed("entry length"));
    }
    Ok(len)
}

/// Validates and decodes exactly one entry.
///
/// # Errors
/// If the length, the checksum, a field or the payload is not as the format says.
pub fn decode(data: Bytes) -> Result<Entry, Malformed> {
    let mut reader = Reader::new(&data);
    let len = reader.u32("entry length")? as usize;
    if len != data.len() || len < HEADER_BYTES {
        return Err(reader.malformed("entry length"));
    }
    if reader.u32("entry checksum")? != checksum(&data) {
        return Err(reader.malformed("entry checksum"));
    }
    let term = super::read_term(&mut reader)?;
    let index = super::read_index(&mut reader)?;
    if index == Index::ZERO {
        return Err(reader.malformed("entry index"));
    }
    let clock = reader.u64("entry clock")?;
    super::bounded(clock, &reader, "entry clock")?;
    let kind = reader.u8("entry kind")?;
    if matches!(kind, EMPTY | MEMBERSHIP) && clock != 0 {
        return Err(reader.malformed("entry clock"));
    }
    let payload = match kind {
        EMPTY => Payload::Empty,
        COMMANDS | COMMANDS_WITH_HEADROOM => {
            Commands::check(kind, reader.take(reader.remaining(), "commands")?)?;
            Payload::Command
        }
        SHORT => {
            let mut outline = Vec::new();
            ShortForm::read(reader.take(reader.remaining(), "commands")?)?.outline(&mut outline);
            Commands::check(COMMANDS_WITH_HEADROOM, &outline)?;
            Payload::Command
        }
        MEMBERSHIP => Payload::Membership(Arc::new(read_membership(&mut reader)?)),
        CHECKPOINT => Payload::Command,
        PART => Part::read(&mut reader).map(|_| Payload::Command)?,
        LEVEL => {
            let level = u32::from(reader.u16("level")?);
            if level <= LEVEL_FIRST || level > LEVEL_MAX {
                return Err(reader.malformed("level"));
            }
            Payload::Command
        }
        MOVE => {
            moves::read_entry(&mut reader)?;
            Payload::Command
        }
        ORDER => {
            read_taken(&mut reader)?;
            Payload::Command
        }
        MANAGER => {
            Request::decode(reader.take(reader.remaining(), "request")?)?;
            Payload::Command
        }
        _ => return Err(reader.malformed("entry kind")),
    };
    reader.end("entry payload")?;
    Ok(Entry {
        index,
        term,
        payload,
        data,
    })
}

/// The decoded payload of an entry, for apply.
#[derive(Clone, Debug)]
pub enum Content<'a> {
    /// The no-op entry that a new leader appends at the start of its term.
    Empty,
    /// Commands, in order; maybe none.
    Commands(Commands<'a>),
    /// Commands whose script texts are replaced by numbers, to be expanded before apply.
    Short(ShortForm<'a>),
    /// One part of a batch that is too long for one entry.
    Part(Part<'a>),
    /// A membership change, which Raft has already put in force.
    Membership,
    /// A checkpoint, at which replicas record their state hash.
    Checkpoint,
    /// The group's new level: the feature version by which later entries are applied.
    Level(u16),
    /// A step of moving slots between shards.
    Move(MoveEntry<'a>),
    /// The group accepts or refuses the shard manager's order to change its members.
    Order(Taken),
    /// A request to the shard manager.
    Request(Box<Request>),
}

/// Decodes an entry's payload, which must be valid: checked by [`decode`], or encoded by this module.
///
/// # Panics
/// If its data is not an encoded entry.
#[must_use]
pub fn content(entry: &Entry) -> Content<'_> {
    let payload = &entry.data[HEADER_BYTES..];
    match entry.data[KIND_AT] {
        EMPTY => Content::Empty,
        kind @ (COMMANDS | COMMANDS_WITH_HEADROOM) => {
            Content::Commands(Commands::read(kind, payload).expect("read when it was decoded"))
        }
        SHORT => Content::Short(ShortForm::read(payload).expect("read when it was decoded")),
        PART => {
            let part = Part::read(&mut Reader::new(payload));
            Content::Part(part.expect("a part was read when it was decoded"))
        }
        MEMBERSHIP => Content::Membership,
        CHECKPOINT => Content::Checkpoint,
        LEVEL => Content::Level(u16::from_le_bytes([payload[0], payload[1]])),
        MOVE => {
            let entry = moves::read_entry(&mut Reader::new(payload));
            Content::Move(entry.expect("a move's entry was read when it was decoded"))
        }
        ORDER => {
            let taken = read_taken(&mut Reader::new(payload));
            Content::Order(taken.expect("an order was read when it was decoded"))
        }
        MANAGER => {
            let request = Request::decode(payload);
            Content::Request(Box::new(request.expect("read when it was decoded")))
        }
        kind => panic!("an entry of kind {kind} was let in"),
    }
}

/// Returns the new level (feature version) of the group, if this entry raises it.
///
/// # Panics
/// If its data is not an encoded entry.
#[must_use]
pub fn level(entry: &Entry) -> Option<u32> {
    let payload = &entry.data[HEADER_BYTES..];
    (entry.data[KIND_AT] == LEVEL).then(|| u32::from(u16::from_le_bytes([payload[0], payload[1]])))
}

/// Returns the entry's timestamp, or zero if it has none.
///
/// # Panics
/// If its data is not an encoded entry.
#[must_use]
pub fn clock(entry: &Entry) -> UnixMillis {
    let mut bytes = [0; 8];
    bytes.copy_from_slice(&entry.data[CLOCK_AT..KIND_AT]);
    UnixMillis(u64::from_le_bytes(bytes))
}

/// Returns the commands of this entry, or none if it is of another kind.
///
/// # Panics
/// If its data is not an encoded entry.
#[must_use]
pub fn commands(entry: &Entry) -> Commands<'_> {
    match content(entry) {
        Content::Commands(commands) => commands,
        _ => Commands {
            ceiling: None,
            headroom: None,
            reader: Reader::new(&[]),
        },
    }
}

/// Returns whether applying this entry may lock, borrow or return keys for a cross-shard request.
#[must_use]
pub fn has_steps(entry: &Entry) -> bool {
    match content(&super::short::outline(entry)) {
        Content::Commands(mut commands) => commands.any(is_step),
        Content::Part(part) => part.has_steps,
        _ => false,
    }
}

/// The commands of one entry, in order, each as its encoded bytes.
#[derive(Clone, Debug)]
pub struct Commands<'a> {
    ceiling: Option<u64>,
    headroom: Option<Headroom>,
    reader: Reader<'a>,
}

impl<'a> Commands<'a> {
    pub(super) fn read(kind: u8, mut payload: &'a [u8]) -> Result<Self, Malformed> {
        let mut headroom = None;
        if kind == COMMANDS_WITH_HEADROOM {
            let end;
            (payload, end) = payload.split_at(payload.len().saturating_sub(HEADROOM_BYTES));
            headroom = Some(read_headroom(&mut Reader::new(end))?);
        }
        let mut reader = Reader::new(payload);
        let ceiling = ceiling_of(reader.u32("ceiling")?);
        Ok(Self {
            ceiling,
            headroom,
            reader,
        })
    }

    fn check(kind: u8, payload: &'a [u8]) -> Result<(), Malformed> {
        let mut commands = Self::read(kind, payload)?.reader;
        while !commands.is_empty() {
            commands.block("command")?;
        }
        Ok(())
    }

    /// Returns how much free memory each of these commands may use. The primary wrote that into the entry.
    #[must_use]
    pub fn headroom(&self) -> Headroom {
        self.headroom.unwrap_or_default()
    }

    /// Returns the size to which these commands may grow the shard's data; `None` for no limit. The size is
    /// measured before the data is packed to save memory.
    #[must_use]
    pub fn ceiling(&self) -> Option<u64> {
        self.ceiling
    }

    /// Returns the offset of the next command in the payload. Never zero.
    #[inline]
    pub fn offset(&self) -> usize {
        self.reader.position()
    }

    /// Skips forward to an offset from [`Self::offset`], unless it is already reached.
    pub(crate) fn skip_to(&mut self, offset: usize) {
        let skipped = (self.reader).take(offset.saturating_sub(self.offset()), "commands");
        skipped.expect("a place of this entry");
    }

    /// Returns the next command, and an iterator over only that command. Does not advance `self`.
    pub(crate) fn only_next(&self) -> Option<(&'a [u8], Self)> {
        let mut after = self.clone();
        let logged = after.next()?;
        let reader = self.reader.ending_at(after.offset());
        Some((logged, Self { reader, ..*self }))
    }

    #[inline]
    pub fn rest(&self) -> &[u8] {
        self.reader.rest()
    }
}

impl<'a> Iterator for Commands<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        if self.reader.is_empty() {
            return None;
        }
        let command = self.reader.block("command");
        Some(command.expect("an entry's commands were walked when it was decoded"))
    }
}

/// Copies `slice` if it is less than a quarter of the `backing` bytes that it keeps allocated. The log cache
/// counts only the lengths of entries, so it would not notice that memory.
#[must_use]
pub fn unpinned(slice: Bytes, backing: usize) -> Bytes {
    if slice.len() < backing / 4 {
        Bytes::copy_from_slice(&slice)
    } else {
        slice
    }
}

/// Fuzz target: any bytes decode or are refused, and a decoded entry encodes to the same bytes.
pub fn fuzz(bytes: &[u8]) {
    let Ok(entry) = decode(Bytes::copy_from_slice(bytes)) else {
        return;
    };
    let (term, index, clock) = (entry.term, entry.index, clock(&entry));
    let again = match content(&entry) {
        Content::Commands(commands) => {
            let ceiling = commands.ceiling();
            let mut builder = EntryBuilder::new();
            builder.headroom = commands.headroom;
            for command in commands {
                let pushed = builder.push_command(|out| -> Result<(), ()> {
                    out.extend_from_slice(command);
                    Ok(())
                });
                assert_eq!(pushed, Ok(()));
            }
            builder.seal(term, index, clock, ceiling)
        }
        Content::Short(short) => {
            let bytes = [&[0; HEADER_BYTES], short.encoded()].concat();
            seal(bytes, term, index, clock, SHORT)
        }
        Content::Part(part) => part.seal(term, index, clock),
        Content::Checkpoint => encode_checkpoint(term, index, clock),
        Content::Level(level) => encode_level(term, index, clock, level),
        Content::Move(step) => encode_move(term, index, clock, &step),
        Content::Order(taken) => encode_order(term, index, clock, taken),
        Content::Request(request) => encode_request(term, index, clock, &request),
        Content::Empty | Content::Membership => encode_raft(term, index, &entry.payload),
    };
    assert_eq!(again, entry.data);
}

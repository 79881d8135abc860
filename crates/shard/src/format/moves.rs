//! The encoding of slot moves in log entries, messages and snapshots.
//!
//! An entry of kind 6 is a kind and its fields. Numbers are varints, unless a size is given. A set of slots
//! is its number of runs, then each run's first and last slot, 2 bytes each. The changes of a move are one
//! stream of blocks, each as in `delta`. The stream is cut into chunks without regard to block boundaries, so
//! one large value does not make one large entry.
//!
//! | kind (1 byte) | | |
//! |---|---|---|
//! | 1 | sending | move, attempt, target group, slots |
//! | 2 | stage | move, attempt, number of the chunk, source group, slots (in chunk 0), bytes to the end |
//! | 3 | sealed | move, attempt |
//! | 4 | received | move, attempt, chunks, hash 8, clock 8 |
//! | 5 | refused | move |
//! | 6 | returned | move |
//! | 7 | cancelled | move |
//! | 8 | dropped | move |
//! | 9 | forget | the moves below this one |
//! | 10 | stage, of a source whose level is above 1 | the level, then as kind 2 |
//!
//! Between the primaries of the two groups, in a frame: source of the message, its target (groups), a kind
//! and its fields.
//!
//! | kind (1 byte) | | |
//! |---|---|---|
//! | 1 | chunk | bytes of the slots, block: a chunk as in kind 2 above |
//! | 2 | finish | as kind 4 above |
//! | 3 | ask | move, 1 byte: refuse? |
//! | 4 | state | move, 1 byte: unknown 0; staging 1, then attempt, next; broken 2, then attempt; |
//! | | | received 3; refused 4 |
//! | 5 | chunk, of a source whose level is above 1 | the level, then as kind 1 |
//!
//! All moves of a group, in the header of a snapshot:
//!
//! | field | |
//! |---|---|
//! | outgoing: count, per move | move, target group, attempt, slots, 1 byte: sealed?, then hash 8, clock 8 |
//! | incoming: count, per move | move, source group, attempt, next chunk, 1 byte: broken?, slots, |
//! | | block: the beginning of a change |
//! | ended: count, per move | move, 1 byte: received 1, refused 2, cancelled 3, dropped 4, returned 5 |
//! | floor | move |
//! | given: count, per slot | slot 2, move, group |
//! | sealed before? | 1 byte |

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_base::crc::crc32c_from;
use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{GroupId, Malformed, MoveId, Reader, Slot, SlotSet, UnixMillis};
use kvorum_kv::LEVEL_FIRST;

use super::{put_numbers, put_slots, read_flag, read_slots};
use crate::moves::{Ended, Incoming, Moves, Outgoing, Sealed};
use crate::rope::Rope;

/// A chunk of the data stream from the source of a slot move to its target.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Chunk<'a> {
    /// The source's level (feature version) when it made the chunk. A target below it cannot read the chunk.
    pub level: u32,
    pub id: MoveId,
    pub attempt: u32,
    /// The number of the chunk in the stream, from 0.
    pub number: u64,
    pub from: GroupId,
    /// The slots that are being moved. Only the stream's first chunk has them.
    pub slots: Option<SlotSet>,
    pub bytes: &'a [u8],
}

/// A summary of all data sent for a slot move, with which the target shard verifies what it has received.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StreamSummary {
    pub id: MoveId,
    pub attempt: u32,
    /// The number of chunks in the stream.
    pub chunks: u64,
    /// The hash of the slots at the source.
    pub hash: u64,
    /// The source's clock when it stopped serving the slots.
    pub clock: UnixMillis,
}

/// A step of a slot move between two shards, as it is stored in the log of one of them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MoveEntry<'a> {
    /// The source streams the slots to the target.
    Sending {
        id: MoveId,
        attempt: u32,
        to: GroupId,
        slots: SlotSet,
    },
    /// The target stores a chunk of the slots' data, but does not serve it yet.
    Stage(Chunk<'a>),
    /// The source stops serving the slots.
    Sealed { id: MoveId, attempt: u32 },
    /// The target starts serving the slots, if it has staged the whole stream. This commits the move.
    Received(StreamSummary),
    /// The target refuses the move for good.
    Refused { id: MoveId },
    /// The target has refused: the source serves the slots again.
    Returned { id: MoveId },
    /// The source cancels the move, which it may do only while it still serves the slots.
    Cancelled { id: MoveId },
    /// The target has the slots, so the source frees its copy.
    Dropped { id: MoveId },
    /// Forgets the moves that are finished everywhere.
    Forget {
        /// The lowest id of a move that may still be open. All lower ones are forgotten.
        below: MoveId,
    },
}

pub fn put_entry(out: &mut Vec<u8>, entry: &MoveEntry<'_>) {
    match entry {
        MoveEntry::Sending {
            id,
            attempt,
            to,
            slots,
        } => {
            put_numbers(out, &[1, id.0, u64::from(*attempt), to.0]);
            put_slots(out, slots);
        }
        MoveEntry::Stage(chunk) => {
            put_kind_and_level(out, 2, 10, chunk.level);
            put_chunk(out, chunk);
        }
        MoveEntry::Sealed { id, attempt } => put_numbers(out, &[3, id.0, u64::from(*attempt)]),
        MoveEntry::Received(whole) => {
            out.push(4);
            put_whole(out, whole);
        }
        MoveEntry::Refused { id } => put_numbers(out, &[5, id.0]),
        MoveEntry::Returned { id } => put_numbers(out, &[6, id.0]),
        MoveEntry::Cancelled { id } => put_numbers(out, &[7, id.0]),
        MoveEntry::Dropped { id } => put_numbers(out, &[8, id.0]),
        MoveEntry::Forget { below } => put_numbers(out, &[9, below.0]),
    }
}

/// Appends a chunk's kind byte and `level`, the feature version of its source shard. At the first level, only
/// the byte `first` is written. At any other, the byte `later` is written, followed by the level.
fn put_kind_and_level(out: &mut Vec<u8>, first: u8, later: u8, level: u32) {
    match level {
        LEVEL_FIRST => out.push(first),
        _ => put_numbers(out, &[later.into(), level.into()]),
    }
}

fn put_whole(out: &mut Vec<u8>, whole: &StreamSummary) {
    let StreamSummary {
        id,
        attempt,
        chunks,
        hash,
        clock,
    } = whole;
    put_numbers(out, &[id.0, u64::from(*attempt), *chunks]);
    out.extend_from_slice(&hash.to_le_bytes());
    out.extend_from_slice(&clock.get().to_le_bytes());
}

fn read_whole(reader: &mut Reader<'_>) -> Result<StreamSummary, Malformed> {
    Ok(StreamSummary {
        id: read_move(reader)?,
        attempt: read_attempt(reader)?,
        chunks: super::read_count(reader, "pieces")?,
        hash: reader.u64("hash")?,
        clock: read_clock(reader)?,
    })
}

/// Appends a chunk to an entry or a message, without its `level` field, which the caller has already written.
pub fn put_chunk(out: &mut Vec<u8>, chunk: &Chunk<'_>) {
    let Chunk {
        level: _,
        id,
        attempt,
        number,
        from,
        slots,
        bytes,
    } = chunk;
    put_numbers(out, &[id.0, u64::from(*attempt), *number, from.0]);
    if let Some(slots) = slots {
        put_slots(out, slots);
    }
    out.extend_from_slice(bytes);
}

/// Decodes a chunk of a slot move from all remaining bytes. `level` is the sending shard's feature version.
pub fn read_chunk<'a>(reader: &mut Reader<'a>, level: u32) -> Result<Chunk<'a>, Malformed> {
    let id = read_move(reader)?;
    let attempt = read_attempt(reader)?;
    let number = super::read_count(reader, "number of the piece")?;
    let from = GroupId(reader.varint("source group")?);
    let slots = match number {
        0 => Some(read_slots(reader)?),
        _ => None,
    };
    let bytes = reader.take(reader.remaining(), "bytes of the piece")?;
    Ok(Chunk {
        level,
        id,
        attempt,
        number,
        from,
        slots,
        bytes,
    })
}

/// Reads a feature version. `LEVEL_FIRST` is refused, since it is encoded by leaving this field out.
fn read_level(reader: &mut Reader<'_>) -> Result<u32, Malformed> {
    match u32::try_from(reader.varint("level")?) {
        Ok(level) if level > LEVEL_FIRST => Ok(level),
        _ => Err(reader.malformed("level")),
    }
}

fn read_move(reader: &mut Reader<'_>) -> Result<MoveId, Malformed> {
    super::read_count(reader, "move").map(MoveId)
}

fn read_attempt(reader: &mut Reader<'_>) -> Result<u32, Malformed> {
    let attempt = reader.varint("attempt")?;
    u32::try_from(attempt).map_err(|_| reader.malformed("attempt"))
}

pub fn read_entry<'a>(reader: &mut Reader<'a>) -> Result<MoveEntry<'a>, Malformed> {
    Ok(match reader.u8("kind of a move's entry")? {
        1 => MoveEntry::Sending {
            id: read_move(reader)?,
            attempt: read_attempt(reader)?,
            to: GroupId(reader.varint("target group")?),
            slots: read_slots(reader)?,
        },
        2 => MoveEntry::Stage(read_chunk(reader, LEVEL_FIRST)?),
        10 => {
            let level = read_level(reader)?;
            MoveEntry::Stage(read_chunk(reader, level)?)
        }
        3 => MoveEntry::Sealed {
            id: read_move(reader)?,
            attempt: read_attempt(reader)?,
        },
        4 => MoveEntry::Received(read_whole(reader)?),
        5 => read_move(reader).map(|id| MoveEntry::Refused { id })?,
        6 => read_move(reader).map(|id| MoveEntry::Returned { id })?,
        7 => read_move(reader).map(|id| MoveEntry::Cancelled { id })?,
        8 => read_move(reader).map(|id| MoveEntry::Dropped { id })?,
        9 => read_move(reader).map(|below| MoveEntry::Forget { below })?,
        _ => return Err(reader.malformed("kind of a move's entry")),
    })
}

fn read_clock(reader: &mut Reader<'_>) -> Result<UnixMillis, Malformed> {
    let clock = reader.u64("clock")?;
    super::bounded(clock, reader, "clock").map(UnixMillis)
}

/// A message between the primaries of a move's two groups.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MoveMessage {
    pub from: GroupId,
    pub to: GroupId,
    pub note: MoveNote,
}

/// The body of a [`MoveMessage`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MoveNote {
    /// The next chunk of the moving slots' data.
    Chunk {
        /// The source's level (feature version).
        level: u32,
        /// The total size of the move's slots, for which the target needs free memory.
        room: u64,
        /// The encoded chunk.
        bytes: Bytes,
    },
    /// The source has sent all chunks of the moving slots' data.
    Finish(StreamSummary),
    /// The source asks for the target's progress.
    Query {
        id: MoveId,
        /// Asks the target to refuse the move, unless it has already decided.
        refuse: bool,
    },
    /// The target reports its progress.
    State {
        id: MoveId,
        /// The move's progress at the target, counting only applied entries.
        progress: Progress,
    },
}

/// The progress of a move according to the target's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    /// The target has no record of the move.
    Unknown,
    /// The target has staged some chunks.
    Staging {
        attempt: u32,
        /// The number of the next expected chunk.
        next: u64,
    },
    /// The target has received all chunks, but they do not match the source's data.
    Broken { attempt: u32 },
    /// The target has the slots.
    Received,
    /// The target will never accept this move.
    Refused,
}

/// Returns a close upper bound on a message's encoded size.
#[must_use]
pub fn message_bytes(message: &MoveMessage) -> usize {
    const NUMBERS_BYTES: usize = 64;
    match &message.note {
        MoveNote::Chunk { bytes, .. } => NUMBERS_BYTES + bytes.len(),
        _ => NUMBERS_BYTES,
    }
}

pub fn put_message(out: &mut Vec<u8>, message: &MoveMessage) {
    put_numbers(out, &[message.from.0, message.to.0]);
    match &message.note {
        MoveNote::Chunk { level, room, bytes } => {
            put_kind_and_level(out, 1, 5, *level);
            put_varint(out, *room);
            put_block(out, bytes);
        }
        MoveNote::Finish(whole) => {
            out.push(2);
            put_whole(out, whole);
        }
        MoveNote::Query { id, refuse } => put_numbers(out, &[3, id.0, u64::from(*refuse)]),
        MoveNote::State { id, progress } => {
            put_numbers(out, &[4, id.0]);
            match progress {
                Progress::Unknown => out.push(0),
                Progress::Staging { attempt, next } => {
                    put_numbers(out, &[1, u64::from(*attempt), *next]);
                }
                Progress::Broken { attempt } => put_numbers(out, &[2, u64::from(*attempt)]),
                Progress::Received => out.push(3),
                Progress::Refused => out.push(4),
            }
        }
    }
}

pub fn read_message(reader: &mut Reader<'_>) -> Result<MoveMessage, Malformed> {
    let from = GroupId(reader.varint("source of the message")?);
    let to = GroupId(reader.varint("target of the message")?);
    let note = match reader.u8("kind of a move's message")? {
        kind @ (1 | 5) => MoveNote::Chunk {
            level: match kind {
                1 => LEVEL_FIRST,
                _ => read_level(reader)?,
            },
            room: reader.varint("bytes of the slots")?,
            bytes: Bytes::copy_from_slice(reader.block("piece")?),
        },
        2 => MoveNote::Finish(read_whole(reader)?),
        3 => MoveNote::Query {
            id: read_move(reader)?,
            refuse: read_flag(reader, "refuse")?,
        },
        4 => MoveNote::State {
            id: read_move(reader)?,
            progress: read_progress(reader)?,
        },
        _ => return Err(reader.malformed("kind of a move's message")),
    };
    Ok(MoveMessage { from, to, note })
}

fn read_progress(reader: &mut Reader<'_>) -> Result<Progress, Malformed> {
    Ok(match reader.u8("progress")? {
        0 => Progress::Unknown,
        1 => Progress::Staging {
            attempt: read_attempt(reader)?,
            next: super::read_count(reader, "next piece")?,
        },
        2 => Progress::Broken {
            attempt: read_attempt(reader)?,
        },
        3 => Progress::Received,
        4 => Progress::Refused,
        _ => return Err(reader.malformed("progress")),
    })
}

/// Appends all moves of a group.
pub fn put_moves(out: &mut Vec<u8>, moves: &Moves) {
    put_moves_with(out, moves, Rope::put_block);
}

/// Returns the CRC of what [`put_moves`] appends. Its cost does not grow with a value that is half received.
pub(crate) fn moves_crc(moves: &Moves) -> u32 {
    let (mut crc, mut pending) = (0, Vec::new());
    put_moves_with(&mut pending, moves, |partial, pending| {
        crc = partial.block_crc_from(crc32c_from(crc, pending));
        pending.clear();
    });
    crc32c_from(crc, &pending)
}

/// As [`put_moves`], but leaves each half-received value to `put_partial`. Every field is destructured by
/// name, so that a new one cannot be forgotten.
fn put_moves_with(
    out: &mut Vec<u8>,
    moves: &Moves,
    mut put_partial: impl FnMut(&Rope, &mut Vec<u8>),
) {
    let Moves {
        outgoing,
        incoming,
        ended,
        floor,
        given,
        has_sealed,
    } = moves;
    put_varint(out, outgoing.len() as u64);
    for (id, move_out) in outgoing {
        let Outgoing {
            slots,
            to,
            attempt,
            sealed,
        } = move_out;
        put_numbers(out, &[id.0, to.0, u64::from(*attempt)]);
        put_slots(out, slots);
        out.push(u8::from(sealed.is_some()));
        if let Some(Sealed { hash, clock }) = sealed {
            out.extend_from_slice(&hash.to_le_bytes());
            out.extend_from_slice(&clock.get().to_le_bytes());
        }
    }
    put_varint(out, incoming.len() as u64);
    for (id, move_in) in incoming {
        let Incoming {
            slots,
            from,
            attempt,
            next,
            partial,
            broken,
        } = move_in;
        put_numbers(out, &[id.0, from.0, u64::from(*attempt), *next]);
        out.push(u8::from(*broken));
        put_slots(out, slots);
        put_partial(partial, out);
    }
    put_varint(out, ended.len() as u64);
    for (id, how) in ended {
        put_varint(out, id.0);
        out.push(match how {
            Ended::Received => 1,
            Ended::Refused => 2,
            Ended::Cancelled => 3,
            Ended::Dropped => 4,
            Ended::Returned => 5,
        });
    }
    put_varint(out, floor.0);
    put_varint(out, given.len() as u64);
    for (slot, (id, to)) in given {
        out.extend_from_slice(&slot.get().to_le_bytes());
        put_numbers(out, &[id.0, to.0]);
    }
    out.push(u8::from(*has_sealed));
}

fn read_outgoing(reader: &mut Reader<'_>) -> Result<(MoveId, Outgoing), Malformed> {
    let id = read_move(reader)?;
    let to = GroupId(reader.varint("target group")?);
    let attempt = read_attempt(reader)?;
    let slots = read_slots(reader)?;
    let sealed = match read_flag(reader, "sealed")? {
        true => Some(Sealed {
            hash: reader.u64("hash")?,
            clock: read_clock(reader)?,
        }),
        false => None,
    };
    let out = Outgoing {
        slots,
        to,
        attempt,
        sealed,
    };
    Ok((id, out))
}

fn read_incoming(reader: &mut Reader<'_>) -> Result<(MoveId, Incoming), Malformed> {
    let id = read_move(reader)?;
    let into = Incoming {
        from: GroupId(reader.varint("source group")?),
        attempt: read_attempt(reader)?,
        next: super::read_count(reader, "next piece")?,
        broken: read_flag(reader, "broken")?,
        slots: read_slots(reader)?,
        partial: Rope::of(reader.block("beginning of a change")?),
    };
    Ok((id, into))
}

fn read_ended(reader: &mut Reader<'_>) -> Result<(MoveId, Ended), Malformed> {
    let id = read_move(reader)?;
    let how = match reader.u8("end of a move")? {
        1 => Ended::Received,
        2 => Ended::Refused,
        3 => Ended::Cancelled,
        4 => Ended::Dropped,
        5 => Ended::Returned,
        _ => return Err(reader.malformed("end of a move")),
    };
    Ok((id, how))
}

fn read_given(reader: &mut Reader<'_>) -> Result<(Slot, (MoveId, GroupId)), Malformed> {
    let slot = reader.u16("given slot")?;
    if slot >= SLOT_COUNT {
        return Err(reader.malformed("given slot"));
    }
    let to = (read_move(reader)?, GroupId(reader.varint("group")?));
    Ok((Slot(slot), to))
}

/// Reads a count and that number of pairs. Keys must ascend, so that a map has one encoding.
fn read_map<K: Ord + Copy, V>(
    reader: &mut Reader<'_>,
    read: fn(&mut Reader<'_>) -> Result<(K, V), Malformed>,
) -> Result<BTreeMap<K, V>, Malformed> {
    let mut map = BTreeMap::new();
    for _ in 0..reader.varint("count of a map")? {
        let (key, value) = read(reader)?;
        if map.last_key_value().is_some_and(|(last, _)| *last >= key) {
            return Err(reader.malformed("order of a map"));
        }
        map.insert(key, value);
    }
    Ok(map)
}

pub fn read_moves(reader: &mut Reader<'_>) -> Result<Moves, Malformed> {
    Ok(Moves {
        outgoing: read_map(reader, read_outgoing)?,
        incoming: read_map(reader, read_incoming)?,
        ended: read_map(reader, read_ended)?,
        floor: read_move(reader)?,
        given: read_map(reader, read_given)?,
        has_sealed: read_flag(reader, "sealed before")?,
    })
}

/// Fuzz target: any bytes decode as an entry, a message or a group's moves, or are refused. A decoded value
/// encodes to the same bytes.
pub fn fuzz(bytes: &[u8]) {
    check_round_trip(bytes, read_entry, put_entry);
    check_round_trip(bytes, read_message, put_message);
    check_round_trip(bytes, read_moves, put_moves);
}

fn check_round_trip<'a, T>(
    bytes: &'a [u8],
    read: fn(&mut Reader<'a>) -> Result<T, Malformed>,
    put: fn(&mut Vec<u8>, &T),
) {
    let (mut reader, mut out) = (Reader::new(bytes), Vec::new());
    if let Ok(value) = read(&mut reader) {
        put(&mut out, &value);
        assert_eq!(out, bytes[..bytes.len() - reader.remaining()]);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kvorum_base::crc::crc32c;

    use super::*;

    /// Older releases compare the state hash that they compute from the encoding.
    #[test]
    fn the_kept_crc_of_half_received_values_is_that_of_the_encoding() {
        let mut moves = Moves::default();
        for (id, chunks) in [(1, 3), (2, 0), (3, 200)] {
            let mut partial = Rope::default();
            (0..chunks).for_each(|byte| partial.push(Bytes::from(vec![byte; byte.into()])));
            let incoming = Incoming {
                slots: SlotSet::default(),
                from: GroupId(2),
                attempt: 1,
                next: chunks.into(),
                partial,
                broken: false,
            };
            moves.incoming.insert(MoveId(id), incoming);
            let mut encoded = Vec::new();
            put_moves(&mut encoded, &moves);
            assert_eq!(moves_crc(&moves), crc32c(&encoded));
            let read = read_moves(&mut Reader::new(&encoded)).unwrap();
            assert_eq!(moves_crc(&read), crc32c(&encoded));
        }
    }
}

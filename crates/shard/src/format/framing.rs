//! The chunks that carry the items of a snapshot.
//!
//! Each item is a varint length and that many bytes. All items are one stream, cut into chunks of equal size
//! without regard to item boundaries, so one large value does not make one large chunk. A chunk is the unit
//! of disk writes and of frames to a follower. A file is the concatenation of its chunks.
//!
//! | offset | size | field of a chunk | |
//! |---|---|---|---|
//! | 0 | 4 | magic | `KVSN` |
//! | 4 | 1 | version | 1, or 2 of a keyspace whose level is above 1 |
//! | 5 | 1 | oldest | the oldest version whose readers understand this: the same |
//! | 6 | 1 | last | 1 in the last chunk, else 0 |
//! | 7 | 1 | reserved | 0 |
//! | 8 | 4 | length | of the whole chunk |
//! | 12 | 4 | checksum | CRC32C of all other bytes: 0 to 12, then 16 to the end |
//! | 16 | 8 | number | of the chunk, from 0 |
//! | 24 | 4 | previous | the checksum of the chunk before; 0 in the first |
//! | 28 | - | bytes | of the stream |

use std::fmt;
use std::ops::Range;

use kvorum_base::crc::{crc32c, crc32c_from};
use kvorum_base::cursor::put_block;
use kvorum_base::{Malformed, Reader};
use kvorum_kv::limits::{KEPT_REPLY_BYTES_MAX, SESSION_WINDOW};
use kvorum_kv::{LEVEL_FIRST, LoadError};

const MAGIC: &[u8; 4] = b"KVSN";
/// Returns the chunk format version for a keyspace of this feature level. Version 2 exists only to make
/// binaries of the first level refuse the snapshot. They could load it, but would misread later log entries.
fn version_at(level: u32) -> u8 {
    if level == LEVEL_FIRST { 1 } else { 2 }
}

pub const CHUNK_HEADER_BYTES: usize = 28;

/// The maximum size of a snapshot item. The largest is a client session with all its cached replies.
const ITEM_BYTES_MAX: u64 = (SESSION_WINDOW + 1) * (KEPT_REPLY_BYTES_MAX as u64 + (1 << 20));

/// The reason why a snapshot cannot be loaded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChunkError {
    /// The bytes violate the format.
    Malformed(Malformed),
    /// A chunk that does not follow the one before.
    OutOfOrder {
        /// The number of the expected chunk.
        expected: u64,
        /// The number of the chunk that arrived.
        found: u64,
    },
    /// The last chunk is missing.
    Truncated,
    /// The items do not form a valid keyspace.
    Keyspace(LoadError),
}

impl fmt::Display for ChunkError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed(malformed) => malformed.fmt(f),
            Self::OutOfOrder { expected, found } => {
                write!(f, "piece {found} does not follow, {expected} is next")
            }
            Self::Truncated => f.write_str("the last piece is missing"),
            Self::Keyspace(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for ChunkError {}

impl From<Malformed> for ChunkError {
    fn from(malformed: Malformed) -> Self {
        Self::Malformed(malformed)
    }
}

/// Cuts a snapshot's items into checksummed chunks.
#[derive(Debug)]
pub(super) struct ChunkCutter {
    version: u8,
    room: usize,
    /// The encoded items. The bytes before `given` have already been emitted in chunks.
    stream: Vec<u8>,
    given: usize,
    number: u64,
    previous: u32,
    finished: bool,
}

impl ChunkCutter {
    pub(super) fn new(level: u32, chunk_bytes: usize) -> Self {
        assert!(
            chunk_bytes > CHUNK_HEADER_BYTES && u32::try_from(chunk_bytes).is_ok(),
            "pieces of {chunk_bytes} bytes"
        );
        Self {
            version: version_at(level),
            room: chunk_bytes - CHUNK_HEADER_BYTES,
            stream: Vec::new(),
            given: 0,
            number: 0,
            previous: 0,
            finished: false,
        }
    }

    /// Wraps arbitrary bytes in a single valid chunk, for fuzzing.
    pub(super) fn only_chunk(level: u32, stream: &[u8]) -> Vec<u8> {
        let mut writer = Self {
            stream: stream.to_vec(),
            ..Self::new(level, u32::MAX as usize)
        };
        writer.take(true).expect("the first piece")
    }

    pub(super) fn push(&mut self, item: &[u8]) {
        self.stream.drain(..std::mem::take(&mut self.given));
        put_block(&mut self.stream, item);
    }

    pub(super) fn is_full(&self) -> bool {
        self.stream.len() - self.given >= self.room
    }

    pub(super) fn is_done(&self) -> bool {
        self.finished
    }

    /// Returns the next chunk, or `None` after the last. `is_ended` says that no more items will be pushed.
    pub(super) fn take(&mut self, is_ended: bool) -> Option<Vec<u8>> {
        if self.finished {
            return None;
        }
        let waiting = self.stream.len() - self.given;
        let taken = waiting.min(self.room);
        self.finished = is_ended && taken == waiting;
        let mut chunk = Vec::with_capacity(CHUNK_HEADER_BYTES + taken);
        chunk.extend_from_slice(MAGIC);
        chunk.extend_from_slice(&[self.version, self.version, u8::from(self.finished), 0]);
        chunk.extend_from_slice(&((CHUNK_HEADER_BYTES + taken) as u32).to_le_bytes());
        chunk.extend_from_slice(&[0; 4]);
        chunk.extend_from_slice(&self.number.to_le_bytes());
        chunk.extend_from_slice(&self.previous.to_le_bytes());
        chunk.extend_from_slice(&self.stream[self.given..self.given + taken]);
        self.previous = checksum(&chunk);
        chunk[12..16].copy_from_slice(&self.previous.to_le_bytes());
        self.given += taken;
        self.number += 1;
        Some(chunk)
    }
}

fn checksum(chunk: &[u8]) -> u32 {
    crc32c_from(crc32c(&chunk[..12]), &chunk[16..])
}

/// Returns the length of the chunk at the start of `bytes`, or `None` if more bytes are needed. Used to split
/// a snapshot file into its chunks.
///
/// # Errors
/// If the magic or the length is invalid.
pub fn chunk_len(bytes: &[u8]) -> Result<Option<usize>, Malformed> {
    if bytes.len() < 12 {
        return Ok(None);
    }
    let mut reader = Reader::new(bytes);
    if reader.take(4, "piece magic")? != MAGIC {
        return Err(reader.malformed("piece magic"));
    }
    reader.take(4, "piece version")?;
    let len = reader.u32("piece length")? as usize;
    if len < CHUNK_HEADER_BYTES {
        return Err(reader.malformed("piece length"));
    }
    Ok(Some(len))
}

/// Checks that chunks are intact and in order, without decoding their items. Used to verify a written file.
#[derive(Debug, Default)]
pub struct ChunkChecker {
    next: u64,
    previous: u32,
    finished: bool,
}

impl ChunkChecker {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.finished
    }

    /// Checks the next chunk, and returns its payload.
    ///
    /// # Errors
    /// If the bytes are not exactly one chunk, or not the next one.
    pub fn check<'a>(&mut self, chunk: &'a [u8]) -> Result<&'a [u8], ChunkError> {
        let mut reader = Reader::new(chunk);
        if chunk_len(chunk)? != Some(chunk.len()) {
            return Err(reader.malformed("piece length").into());
        }
        reader.take(4, "piece magic")?;
        let versions = [reader.u8("piece version")?, reader.u8("oldest version")?];
        if !matches!(versions, [1, 1] | [2, 2]) {
            return Err(reader.malformed("piece version").into());
        }
        let last = match (reader.u8("last piece")?, reader.u8("reserved")?) {
            (last @ (0 | 1), 0) => last == 1,
            _ => return Err(reader.malformed("last piece").into()),
        };
        reader.u32("piece length")?;
        let found = reader.u32("piece checksum")?;
        if found != checksum(chunk) {
            return Err(reader.malformed("piece checksum").into());
        }
        let number = reader.u64("piece number")?;
        let previous = reader.u32("previous checksum")?;
        if self.finished || number != self.next || previous != self.previous {
            return Err(ChunkError::OutOfOrder {
                expected: self.next,
                found: number,
            });
        }
        self.next += 1;
        self.previous = found;
        self.finished = last;
        Ok(reader.rest())
    }
}

/// Verifies a snapshot's chunks and extracts the items from them.
#[derive(Debug, Default)]
pub(super) struct ItemReader {
    checker: ChunkChecker,
    /// The bytes of an incomplete chunk.
    partial: Vec<u8>,
    /// The payload of the verified chunks. The items before `at` have been consumed.
    stream: Vec<u8>,
    at: usize,
}

impl ItemReader {
    /// Buffers the snapshot's next bytes, which need not end at a chunk boundary.
    pub(super) fn feed(&mut self, bytes: &[u8]) -> Result<(), ChunkError> {
        self.stream.drain(..std::mem::take(&mut self.at));
        let mut bytes = bytes;
        let joined;
        if !self.partial.is_empty() {
            self.partial.extend_from_slice(bytes);
            joined = std::mem::take(&mut self.partial);
            bytes = &joined;
        }
        while let Some((chunk, rest)) =
            chunk_len(bytes)?.and_then(|len| bytes.split_at_checked(len))
        {
            self.stream.extend_from_slice(self.checker.check(chunk)?);
            bytes = rest;
        }
        self.partial = bytes.to_vec();
        Ok(())
    }

    /// Returns the next complete item without consuming it, or `None` if more bytes are needed.
    pub(super) fn peek(&self) -> Result<Option<&[u8]>, Malformed> {
        Ok(self.find()?.map(|item| &self.stream[item]))
    }

    /// Like [`Self::peek`], but consumes the item.
    pub(super) fn next_item(&mut self) -> Result<Option<&[u8]>, Malformed> {
        let Some(item) = self.find()? else {
            return Ok(None);
        };
        self.at = item.end;
        Ok(Some(&self.stream[item]))
    }

    fn find(&self) -> Result<Option<Range<usize>>, Malformed> {
        let mut reader = Reader::new(&self.stream[self.at..]);
        let len = match reader.varint("item length") {
            Ok(len) if len <= ITEM_BYTES_MAX => len as usize,
            Err(_) if self.bytes_left() < 10 => return Ok(None),
            _ => return Err(reader.malformed("item length")),
        };
        let start = self.stream.len() - reader.remaining();
        Ok((len <= reader.remaining()).then_some(start..start + len))
    }

    pub(super) fn has_all_chunks(&self) -> bool {
        self.checker.is_finished() && self.partial.is_empty()
    }

    pub(super) fn bytes_left(&self) -> usize {
        self.stream.len() - self.at
    }
}

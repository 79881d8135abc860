//! The write-ahead log as pure bytes: one stream of batches for all groups of a node.
//!
//! All groups of a node share one log, so that one write and one sync serve all that they have to persist in
//! a turn. The log is a chain of *segments*, files of equal size that are recycled; each is filled with
//! *batches* ([`frame`], what one sync makes durable), which hold *records* (`format::wal`).
//!
//! - [`segments`]: the writer as a whole; it opens new segments and frees old ones. [`record`] queues the
//!   records, and [`seal`] turns them into a batch;
//! - [`mirror`]: a summary of the records, group by group;
//! - [`index`], [`read`]: where old entries lie, and reading them for followers;
//! - [`recover`]: the reader at startup, which turns all segments into groups or reports damage;
//! - [`retire`]: finding damage while the node runs, and leaving the damaged segments behind;
//! - [`dump`]: a human-readable dump.
//!
//! Nothing here touches a file. The shell carries out `Effect::Append`, `Effect::PrepareSegment`,
//! `Effect::FreeSegment` and `Effect::ReadLog`, and hands in what it reads.
//!
//! # Guarantees
//!
//! Synced state is read back exactly, or recovery reports *damage*: then any vote or acknowledgement of this
//! node may be lost, and it must not continue under its identity. Unsynced data is read back as a prefix: a
//! batch whole or not at all, none after one that is missing. After a restart the node acknowledges nothing
//! until it has rewritten the part of the log that is not provably on the disk: a killed process leaves that
//! part in the page cache, where it is readable but lost with the next power cut.
//!
//! # Requirements on the shell
//!
//! - A segment is reported ready when the file has its full size and its directory entry is durable.
//! - The directory is synced before its segments are listed at a start.
//! - A write that finds no room is reported, and repeated with the same bytes until there is room.
//! - After any other failed write or any failed sync nothing is reported as synced; the process ends.
//! - A segment is freed by renaming or removing its file, in the order of the effects.
//!
//! # Why segments are recycled
//!
//! A sync is cheap when it overwrites blocks that were written before. Each sector is stamped with the
//! number of the segment's use, so that recovery can tell old bytes from new ones.

mod dump;
mod frame;
mod index;
mod mirror;
mod read;
mod record;
mod recover;
mod retire;
mod seal;
mod segments;

use std::fmt;

use bytes::Bytes;
use kvorum_base::Planted;

use crate::bugs;

pub use dump::{Dump, DumpLine, dump};
pub(crate) use index::EntryIndex;
pub use read::LogRead;
pub(crate) use recover::entries_in;
pub use recover::{Cut, Damage, Recovered, RecoveredGroup, Recovery, fuzz};
pub(crate) use retire::BatchChecker;
pub use segments::{Blocker, Durable, Log, Room};

/// The sequence number of a batch (one write and fsync) in a node's log, from 1. After a restart, the numbers
/// of batches that are not known to be synced are used again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct BatchSeq(pub u64);

impl fmt::Display for BatchSeq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for BatchSeq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// The id of a log segment, from 1. A recycled file gets a new id. Each sector is stamped with the id, so
/// that leftovers from the file's earlier use can be recognised.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct SegmentId(pub u32);

impl SegmentId {
    fn next(self) -> Self {
        Self(self.0.checked_add(1).expect("2^32 segments were used"))
    }
}

impl fmt::Display for SegmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for SegmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogOptions {
    /// The size of every segment file; a multiple of the sector size.
    pub segment_bytes: u32,
    /// The disk's unit of atomic writes: 512, or 4096 where that is certain.
    pub sector_bytes: u32,
    /// The most bytes of records in one log write, not counting checkpoint records. Also the limit for one
    /// record.
    pub batch_bytes_max: u32,
    /// The size limit of an encoded entry. [`Log::record`] only asserts it, since an entry that Raft has
    /// accepted cannot be refused any more. So it is checked where entries come in: a client's command at
    /// admission, before it is proposed; a peer's entries when its message is read. The entries that a node
    /// proposes by itself are far smaller.
    pub entry_bytes_max: u32,
    /// The space reserved at the start of each segment for checkpoints of all groups' Raft state: about 80
    /// bytes per group, plus 17 per member.
    pub checkpoint_bytes_max: u32,
    /// The log size above which idle groups must release their old segments ([`Log::blockers`]).
    pub target_bytes: u64,
    /// A random value mixed into every checksum, chosen when the data directory is created, and stored there.
    pub salt: u64,
    pub planted: Planted,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            sector_bytes: 512,
            batch_bytes_max: 48 << 20,
            entry_bytes_max: 40 << 20,
            checkpoint_bytes_max: 8 << 20,
            target_bytes: 512 << 20,
            salt: 0,
            planted: Planted::default(),
        }
    }
}

impl LogOptions {
    /// Returns options for small segments, with all other limits in proportion. Entries can be as large as a
    /// segment allows.
    ///
    /// # Panics
    /// If `segment_bytes` is below 8 KiB, or not a multiple of 512.
    #[must_use]
    pub fn small(segment_bytes: u32) -> Self {
        let fits = frame::records_that_fit(segment_bytes as usize, 512) as u32;
        let checkpoint_bytes_max = fits / 4;
        let options = Self {
            segment_bytes,
            sector_bytes: 512,
            batch_bytes_max: fits - checkpoint_bytes_max,
            entry_bytes_max: fits / 2,
            checkpoint_bytes_max,
            target_bytes: 8 * u64::from(segment_bytes),
            ..Self::default()
        };
        options.check();
        options
    }

    /// Returns whether a planted bug makes the log write wrong checkpoints.
    fn checkpoints_lie(&self) -> bool {
        self.planted.has(bugs::VOTE_FREED_WITH_SEGMENT) || self.planted.has(bugs::CARRY_TRUNCATES)
    }

    /// Checks that the options are consistent: the largest batch fits a fresh segment after its checkpoints,
    /// and the largest entry fits a batch. (A group whose entries are too large to copy forward in one record
    /// takes a snapshot instead.)
    ///
    /// # Panics
    /// If the options are inconsistent.
    pub fn check(&self) {
        let sector = self.sector_bytes;
        assert!(
            sector == 512 || sector == 4096,
            "sectors of {sector} bytes: 512 or 4096"
        );
        assert!(
            self.segment_bytes.is_multiple_of(sector) && self.segment_bytes >= 8 << 10,
            "a segment of {} bytes",
            self.segment_bytes
        );
        let fits = frame::records_that_fit(self.segment_bytes as usize, sector as usize) as u64;
        let asked = u64::from(self.batch_bytes_max) + u64::from(self.checkpoint_bytes_max);
        assert!(
            asked <= fits,
            "a segment holds {fits} bytes of records, a batch and its head take {asked}"
        );
        assert!(
            self.entry_bytes_max + RECORD_OVERHEAD_BYTES <= self.batch_bytes_max,
            "an entry of {} bytes does not fit a batch of {}",
            self.entry_bytes_max,
            self.batch_bytes_max
        );
        assert!(
            self.target_bytes >= 3 * u64::from(self.segment_bytes),
            "a log of {} bytes is less than three segments",
            self.target_bytes
        );
    }
}

/// A generous bound on the bytes that an append record adds to its entries.
const RECORD_OVERHEAD_BYTES: u32 = 64;

/// The log's I/O requests. Each becomes the [`crate::Effect`] of the same name.
#[derive(Debug)]
pub enum LogEffect {
    /// Write and fsync a batch. The fields are the segment, the offset, the batch's number and its bytes.
    Append(SegmentId, u32, BatchSeq, Bytes),
    /// Create this segment's file.
    PrepareSegment(SegmentId),
    /// Recycle or remove this segment's file.
    FreeSegment(SegmentId),
}

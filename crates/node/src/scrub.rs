//! The check of one file while the node runs, so that damage is found while the memory can still repair it.
//!
//! A [`Scrub`] goes to the shell once for each piece of its file. The shell reads the piece and has it
//! checked on its own thread.

use std::fmt;
use std::ops::Range;

use kvorum_base::GroupId;

use crate::format::framing::{ChunkChecker, ChunkError, chunk_len};
use crate::limits::SCRUB_PIECE_BYTES;
use crate::log::{BatchChecker, Log, SegmentId};

/// A file that a restart would read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum File {
    /// Only the shell knows its format. It checks and rewrites the file, and calls [`Scrub::fail`] if it did.
    Manifest,
    /// The group, and the number in the file's name.
    Snapshot(GroupId, u64),
    Segment(SegmentId),
}

impl fmt::Display for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Manifest => f.write_str("the manifest"),
            Self::Snapshot(group, number) => write!(f, "snapshot {number} of group {group}"),
            Self::Segment(segment) => write!(f, "log segment {segment}"),
        }
    }
}

#[derive(Debug)]
enum Checker {
    None,
    Chunks(ChunkChecker),
    Batches(BatchChecker),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The file is intact, or the shell could not try to read it.
    Done,
    /// The file is intact so far.
    Unfinished,
    Damaged(String),
}

#[derive(Debug)]
pub struct Scrub {
    file: File,
    /// The next piece. It begins with a batch or a chunk.
    range: Range<u64>,
    checker: Checker,
    verdict: Verdict,
}

impl Scrub {
    /// Begins a check; `None` for a segment that holds nothing that a restart would read.
    #[must_use]
    pub fn new(file: File, log: &Log) -> Option<Self> {
        let checker = match file {
            File::Manifest => Checker::None,
            File::Snapshot(..) => Checker::Chunks(ChunkChecker::new()),
            File::Segment(segment) => Checker::Batches(log.checker_of(segment)?),
        };
        let mut scrub = Self {
            file,
            range: 0..0,
            checker,
            verdict: Verdict::Done,
        };
        scrub.aim_at(0..0);
        Some(scrub)
    }

    /// Returns the file, and the bytes of it that are to be read now.
    #[must_use]
    pub fn position(&self) -> (File, Range<u64>) {
        (self.file, self.range.clone())
    }

    /// Checks the bytes at [`Self::position`], of which there are fewer if the file ends earlier.
    pub fn check(&mut self, bytes: &[u8]) {
        let Range { start, end } = self.range;
        let next = match &mut self.checker {
            Checker::None => Ok(None),
            Checker::Chunks(checker) => {
                check_chunks(checker, start, bytes).map_err(|error| error.to_string())
            }
            Checker::Batches(checker) => checker.check(start as u32, bytes),
        };
        match next {
            Ok(None) => {}
            Ok(Some(_)) if (bytes.len() as u64) < end - start => {
                self.fail("the file ends too early".to_owned());
            }
            Ok(Some(next)) => {
                self.aim_at(next);
                self.verdict = Verdict::Unfinished;
            }
            Err(why) => self.fail(why),
        }
    }

    /// Records that the file is damaged, for example since the disk cannot read it.
    pub fn fail(&mut self, why: String) {
        self.verdict = Verdict::Damaged(why);
    }

    #[must_use]
    pub fn has_failed(&self) -> bool {
        matches!(self.verdict, Verdict::Damaged(_))
    }

    /// Returns the result of the last piece. Call it once after each.
    pub fn take_verdict(&mut self) -> Verdict {
        std::mem::replace(&mut self.verdict, Verdict::Done)
    }

    /// Chooses the next piece, which begins with `needed` and has all of it.
    fn aim_at(&mut self, needed: Range<u64>) {
        let end = needed.end.max(needed.start + SCRUB_PIECE_BYTES);
        self.range = match &self.checker {
            Checker::Batches(checker) => needed.start..end.min(checker.end().into()),
            Checker::None | Checker::Chunks(_) => needed.start..end,
        };
    }
}

/// Checks the whole chunks in a piece at `offset`. Returns where the next chunk lies, as far as that is
/// known.
fn check_chunks(
    checker: &mut ChunkChecker,
    mut offset: u64,
    mut bytes: &[u8],
) -> Result<Option<Range<u64>>, ChunkError> {
    while !checker.is_finished() {
        let len = chunk_len(bytes)?;
        let Some((chunk, rest)) = len.and_then(|len| bytes.split_at_checked(len)) else {
            // No checksum has covered the length yet, and it must not cost gigabytes of memory.
            let len = len.unwrap_or(0) as u64;
            return match len <= SCRUB_PIECE_BYTES * 8 {
                true => Ok(Some(offset..offset + len)),
                false => Err(ChunkError::Truncated),
            };
        };
        checker.check(chunk)?;
        (offset, bytes) = (offset + chunk.len() as u64, rest);
    }
    Ok(None)
}

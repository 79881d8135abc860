//! Damage in the log of a running node: finding it, and *retiring* the segments that have it.
//!
//! The memory has all that the log says, so nothing is lost yet. The log opens a new segment, whose head
//! restates the groups. [`Log::blockers`] names those with live entries in the retired segments, and nothing
//! is retained there for followers. The segments are then freed like any others.

use std::ops::Range;

use super::frame::SegmentReader;
use super::segments::Ahead;
use super::{Log, SegmentId};
use crate::bugs;

/// Checks a segment up to the end of its synced batches. A reader that stopped at the first missing sector
/// would take a zeroed batch for that end.
#[derive(Debug)]
pub(crate) struct BatchChecker {
    salt: u64,
    segment: SegmentId,
    end: u32,
    trusts_end: bool,
}

impl BatchChecker {
    pub(crate) fn end(&self) -> u32 {
        self.end
    }

    /// Checks the whole batches in a piece at `offset`. Returns where the next batch lies, as far as that is
    /// known.
    pub(crate) fn check(&self, offset: u32, bytes: &[u8]) -> Result<Option<Range<u64>>, String> {
        let mut reader = SegmentReader::at(self.salt, self.segment, offset, bytes);
        while reader.next_batch().is_some() {}
        let stop = reader.stop();
        let next = u64::from(stop.offset)..u64::from(stop.offset) + reader.cut_len as u64;
        if reader.has_bad_padding {
            Err("the padding of a batch has changed".to_owned())
        } else if stop.offset >= self.end {
            Ok(None)
        } else if next.end >= u64::from(offset) + bytes.len() as u64 && next.end <= self.end.into()
        {
            Ok(Some(next))
        } else if self.trusts_end && stop.damage.is_none() {
            Ok(None)
        } else {
            let why = stop.damage.as_deref().unwrap_or("it lacks a sector");
            Err(format!("the batch at byte {}: {why}", stop.offset))
        }
    }
}

impl Log {
    /// Returns the segments that are neither freed nor retired, oldest first.
    pub fn sound_segments(&self) -> impl Iterator<Item = SegmentId> {
        let segments = self.segments.iter().copied();
        segments.filter(|segment| *segment > self.retired)
    }

    /// Returns a checker for the synced batches that a segment has now, if it has any.
    pub(crate) fn checker_of(&self, segment: SegmentId) -> Option<BatchChecker> {
        let end = match self.previous {
            (last, offset) if last == segment && self.outstanding.is_some() => offset,
            _ => *self.mirror.ends.get(&segment)?,
        };
        (end > 0).then_some(BatchChecker {
            salt: self.options.salt,
            segment,
            end,
            trusts_end: self.options.planted.has(bugs::SCRUB_TRUSTS_END),
        })
    }

    /// Begins to get rid of a damaged segment, and so of all older ones.
    pub fn retire(&mut self, segment: SegmentId) {
        self.retired = self.retired.max(segment);
    }

    /// Returns true while a retired segment is left, so that a restart might find damage.
    #[must_use]
    pub fn is_retiring(&self) -> bool {
        (self.segments.front()).is_some_and(|oldest| *oldest <= self.retired)
    }

    /// Returns true if the next batch must open a segment, and can.
    pub(super) fn leaves_segment(&self) -> bool {
        (self.current).is_some_and(|current| current.segment <= self.retired)
            && self.ahead == Ahead::Ready
    }
}

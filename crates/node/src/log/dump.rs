//! A human-readable dump of a log segment: its batches and records, and the reason why it ends.
//!
//! The dump reads whatever is readable, and changes and judges nothing. Only all segments together show
//! whether a log is damaged ([`super::Recovery`]).

use std::collections::VecDeque;
use std::fmt;

use super::frame::SegmentReader;
use super::{BatchSeq, SegmentId};
use crate::format::wal::Placed;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DumpLine {
    /// A batch (the records of one write to the log) begins.
    Batch {
        /// The byte offset in the segment.
        offset: u32,
        seq: BatchSeq,
        /// The last batch that was durable when this one was written.
        synced: BatchSeq,
        /// The size of the batch's records in bytes.
        length: usize,
    },
    /// A record of the current batch.
    Record(Placed),
    /// The end of the segment's batches, which is the last line of its dump.
    End {
        /// The byte offset at which no further batch was found.
        offset: u32,
        /// The reason why the segment ends there.
        text: String,
    },
}

impl fmt::Display for DumpLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Batch {
                offset,
                seq,
                synced,
                length,
            } => write!(
                f,
                "{offset:>9} batch {seq}, {length} bytes, synced up to {synced}"
            ),
            Self::Record(placed) => write!(f, "          {placed}"),
            Self::End { offset, text } => write!(f, "{offset:>9} {text}"),
        }
    }
}

#[derive(Debug)]
pub struct Dump<'a> {
    reader: SegmentReader<'a>,
    lines: VecDeque<DumpLine>,
    ended: bool,
}

/// Dumps the file of a segment. The salt is the log's, from the directory's manifest.
#[must_use]
pub fn dump(salt: u64, segment: SegmentId, bytes: &[u8]) -> Dump<'_> {
    let bytes = &bytes[..bytes.len().min(u32::MAX as usize)];
    Dump {
        reader: SegmentReader::new(salt, segment, bytes),
        lines: VecDeque::new(),
        ended: false,
    }
}

impl Iterator for Dump<'_> {
    type Item = DumpLine;

    fn next(&mut self) -> Option<DumpLine> {
        if let Some(line) = self.lines.pop_front() {
            return Some(line);
        }
        if self.ended {
            return None;
        }
        if let Some(batch) = self.reader.next_batch() {
            let records = batch.records.into_iter();
            self.lines.extend(records.map(DumpLine::Record));
            return Some(DumpLine::Batch {
                offset: batch.offset,
                seq: batch.header.seq,
                synced: batch.header.synced,
                length: batch.header.length,
            });
        }
        self.ended = true;
        let stop = self.reader.stop();
        let text = match (&stop.damage, stop.begun) {
            (Some(damage), _) => format!("a batch that cannot be read: {damage}"),
            (None, true) => "a batch that lacks a sector".to_owned(),
            (None, false) => "the end".to_owned(),
        };
        Some(DumpLine::End {
            offset: stop.offset,
            text,
        })
    }
}

//! Reading old entries while the node runs, for followers that lack them, and keeping their segments.
//!
//! The log plans a read by its [index](super::index). The shell reads the bytes and has them decoded on its
//! own thread. The segment is not freed meanwhile. If the bytes are unreadable, the follower gets a snapshot.
//! The group then stops retaining that segment.

use std::ops::Range;

use kvorum_base::{GroupId, Index, ReplicaId, Term};
use kvorum_raft::Entry;

use super::frame::SegmentReader;
use super::index::EntryIndex;
use super::recover::entries_of;
use super::{Log, SegmentId};

/// One read of a part of a segment, first as a request and then with its result.
#[derive(Debug)]
pub struct LogRead {
    pub(crate) group: GroupId,
    pub(crate) to: ReplicaId,
    /// The index and term of the entry before the wanted ones.
    pub(crate) base: (Index, Term),
    pub(crate) result: Result<Vec<Entry>, String>,
    last: Index,
    /// The terms of the wanted entries, each with its first index.
    terms: Vec<(Index, Term)>,
    salt: u64,
    segment: SegmentId,
    offsets: Range<u32>,
}

impl LogRead {
    #[must_use]
    pub fn position(&self) -> (SegmentId, Range<u32>) {
        (self.segment, self.offsets.clone())
    }

    /// Decodes the entries that the follower needs from the bytes read from the disk, or stores the error.
    pub fn decode(&mut self, bytes: Result<&[u8], String>) {
        let entries = bytes.and_then(|bytes| {
            let entries = self.wanted_entries(bytes);
            match entries.is_empty() {
                true => Err(format!(
                    "entry {} is damaged or missing",
                    self.base.0.next()
                )),
                false => Ok(entries),
            }
        });
        self.result = entries.map_err(|reason| format!("log segment {}: {reason}", self.segment));
    }

    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        self.result.as_ref().err().map(String::as_str)
    }

    /// Decodes the entries for the follower. Stops at an unreadable batch, which may not be written yet.
    fn wanted_entries(&self, bytes: &[u8]) -> Vec<Entry> {
        let reader = SegmentReader::at(self.salt, self.segment, self.offsets.start, bytes);
        let mut wanted = Vec::new();
        for entry in entries_of(reader, vec![self.group]).flat_map(|(_, entries)| entries) {
            let next = self.base.0.next() + wanted.len() as u64;
            let (_, term) = self.terms[self.terms.partition_point(|(first, _)| *first <= next) - 1];
            if next <= self.last && (entry.index, entry.term) == (next, term) {
                wanted.push(entry);
            }
        }
        wanted
    }
}

impl Log {
    pub(crate) fn entry_index(&self, group: GroupId) -> Option<&EntryIndex> {
        self.mirror.groups.get(&group).map(|mirror| &mirror.index)
    }

    /// Plans a disk read of some entries after `after`, for the follower `to`. Entries up to `committed` must
    /// be committed and durable, and no later ones are read. Call [`Self::end_read`] afterwards.
    pub(crate) fn begin_read(
        &mut self,
        group: GroupId,
        to: ReplicaId,
        after: Index,
        committed: Index,
    ) -> Option<LogRead> {
        let index = self.entry_index(group)?;
        let (term, run) = (index.term_at(after)?, index.run_after(after)?);
        let read = LogRead {
            group,
            to,
            base: (after, term),
            result: Err("the shell has not read the log".to_owned()),
            last: run.last.min(committed),
            terms: index.terms_from(after),
            salt: self.options.salt,
            segment: run.segment,
            offsets: run.offsets.clone(),
        };
        self.being_read.push(read.segment);
        Some(read)
    }

    pub(crate) fn end_read(&mut self, read: &LogRead) {
        if let Some(at) = self.being_read.iter().position(|id| *id == read.segment) {
            self.being_read.swap_remove(at);
        }
        if read.result.is_err()
            && let Some(mirror) = self.mirror.groups.get_mut(&read.group)
        {
            mirror.index.free(read.segment);
        }
    }

    /// Keeps a group's entries after the given index even if a snapshot covers them. `None` releases them.
    pub(crate) fn retain(&mut self, group: GroupId, after: Option<Index>) {
        if let Some(mirror) = self.mirror.groups.get_mut(&group) {
            mirror.retained_after = after;
        }
    }

    pub(crate) fn retain_nothing(&mut self) {
        for mirror in self.mirror.groups.values_mut() {
            mirror.retained_after = None;
        }
    }

    /// Returns the oldest segment to keep if only the newest `bytes_max` bytes of the log are kept.
    pub(crate) fn oldest_segment_within(&self, bytes_max: u64) -> SegmentId {
        let count = (bytes_max / u64::from(self.options.segment_bytes)).max(1);
        let first = (self.segments.len() as u64).saturating_sub(count);
        self.segments
            .get(first as usize)
            .copied()
            .unwrap_or_default()
    }

    /// Returns the oldest segment that is retained for a follower.
    pub(super) fn oldest_retained(&self) -> Option<SegmentId> {
        let retained = self.mirror.groups.values().filter_map(|mirror| {
            let run = mirror.index.run_after(mirror.retained_after?)?;
            Some(run.segment)
        });
        retained.min()
    }
}

//! An index of where one group's entries lie in the log segments, including entries that a snapshot covers.
//!
//! The index is sparse: one *run* stands for all entries of the group in some consecutive batches. It also
//! has the term of every entry. Batches still hold entries that were replaced later, and index and term
//! identify the current one (Raft's Log Matching).
//!
//! The [mirror](super::mirror) keeps the index, so writer and recovery agree on which record wins. The index
//! covers only the contiguous suffix of the log. Otherwise:
//!
//! 1. A replica holds the uncommitted entries 100 to 110, and installs a snapshot at 500.
//! 2. It becomes the leader, and a follower asks for the entries after 99.
//! 3. The follower gets 100 to 110 as committed.

use std::collections::VecDeque;
use std::ops::Range;

use kvorum_base::{Index, Term};
use kvorum_raft::Entry;

use super::SegmentId;
use super::frame::BatchLocation;
use crate::format::wal::SnapshotRef;

/// Consecutive entries of a group that lie close enough in one segment to be fetched by one disk read.
#[derive(Clone, Debug)]
pub(super) struct Run {
    pub(super) segment: SegmentId,
    /// The segment's byte range with the batches that hold these entries. The end is 0 while the last batch
    /// is still being built.
    pub(super) offsets: Range<u32>,
    first: Index,
    pub(super) last: Index,
    /// The running total of entry bytes ([`EntryIndex::end_position`]) before and after these entries.
    positions: Range<u64>,
}

/// Where a group's entries `base + 1..=last` are stored on the disk, and their Raft terms.
///
/// Invariants: the runs cover exactly these entries, in order; `terms` begins at or before `base`, and rises.
#[derive(Clone, Debug)]
pub(crate) struct EntryIndex {
    base: Index,
    last: Index,
    /// Each Raft term, with the index of the first known entry of that term.
    terms: VecDeque<(Index, Term)>,
    runs: VecDeque<Run>,
    end_position: u64,
}

impl EntryIndex {
    pub(super) fn after(snapshot: SnapshotRef) -> Self {
        Self {
            base: snapshot.index,
            last: snapshot.index,
            terms: VecDeque::from([(snapshot.index, snapshot.term)]),
            runs: VecDeque::new(),
            end_position: 0,
        }
    }

    /// Forgets all entries. The log continues after the entry with this index and term.
    pub(super) fn restart(&mut self, index: Index, term: Term) {
        (self.base, self.last) = (index, index);
        self.terms = VecDeque::from([(index, term)]);
        self.runs.clear();
    }

    /// Records where the entries of one log write are. They replace all entries from the first one's index
    /// on. Writes that begin within `run_bytes` of each other are grouped, to be read from the disk together.
    pub(super) fn append(
        &mut self,
        location: BatchLocation,
        entries: &[Entry],
        snapshot: SnapshotRef,
        run_bytes: u32,
    ) {
        let (segment, offset) = location;
        let Some(first) = entries.first() else { return };
        match first.index.prev() {
            previous if self.term_at(previous).is_some() => self.truncate(previous),
            previous if previous == snapshot.index => self.restart(previous, snapshot.term),
            // The term before `first` is unknown, so `first` cannot be sent in an AppendEntries. Index only
            // the entries after it.
            _ => self.restart(first.index, first.term),
        }
        let base = self.base;
        for entry in entries.iter().filter(|entry| entry.index > base) {
            if self.terms.back().map(|(_, term)| *term) != Some(entry.term) {
                self.terms.push_back((entry.index, entry.term));
            }
            let start_position = self.end_position;
            self.end_position += entry.data.len() as u64;
            self.last = entry.index;
            match self.runs.back_mut() {
                Some(run) if run.segment == segment && offset - run.offsets.start <= run_bytes => {
                    (run.last, run.offsets.end) = (entry.index, 0);
                    run.positions.end = self.end_position;
                }
                _ => self.runs.push_back(Run {
                    segment,
                    offsets: offset..0,
                    first: entry.index,
                    last: entry.index,
                    positions: start_position..self.end_position,
                }),
            }
        }
    }

    pub(super) fn end_batch(&mut self, end: u32) {
        if let Some(run) = self.runs.back_mut().filter(|run| run.offsets.end == 0) {
            run.offsets.end = end;
        }
    }

    fn truncate(&mut self, last: Index) {
        while self.runs.pop_back_if(|run| run.first > last).is_some() {}
        while self.terms.pop_back_if(|(first, _)| *first > last).is_some() {}
        if let Some(run) = self.runs.back_mut() {
            run.last = run.last.min(last);
        }
        self.last = last;
    }

    pub(super) fn free(&mut self, segment: SegmentId) {
        while let Some(run) = self.runs.pop_front_if(|run| run.segment <= segment) {
            self.base = run.last;
        }
        while self
            .terms
            .get(1)
            .is_some_and(|(first, _)| *first <= self.base)
        {
            self.terms.pop_front();
        }
    }

    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        (self.base..=self.last).contains(&index).then(|| {
            let begun = self.terms.partition_point(|(first, _)| *first <= index);
            self.terms[begun - 1].1
        })
    }

    /// Returns the highest index, at most `index`, whose term is at most `term_max`. Returns `None` if the
    /// location of the entry after that one is not known.
    pub(crate) fn last_not_newer(&self, index: Index, term_max: Option<Term>) -> Option<Index> {
        let newer = term_max.and_then(|most| self.terms.iter().find(|(_, term)| *term > most));
        let found = match newer {
            Some((first, _)) => index.min(Index(first.get().checked_sub(1)?)),
            None => index,
        };
        (self.base..self.last).contains(&found).then_some(found)
    }

    /// Returns each term that occurs from entry `first` on, with the index at which that term begins.
    pub(super) fn terms_from(&self, first: Index) -> Vec<(Index, Term)> {
        let begun = self.terms.partition_point(|(start, _)| *start <= first);
        self.terms
            .range(begun.saturating_sub(1)..)
            .copied()
            .collect()
    }

    /// Returns the [`Run`] that holds the entry after `index`, or the oldest one if that entry is gone.
    pub(super) fn run_after(&self, index: Index) -> Option<&Run> {
        self.runs
            .get(self.runs.partition_point(|run| run.last <= index))
    }

    /// Returns the total bytes of all entries ever indexed. Only differences of positions are meaningful.
    pub(crate) fn end_position(&self) -> u64 {
        self.end_position
    }

    /// Estimates the total bytes of all entries up to `index`; `None` if the next entry has been freed.
    pub(crate) fn position_after(&self, index: Index) -> Option<u64> {
        (index >= self.base).then(|| {
            self.run_after(index).map_or(self.end_position, |run| {
                let Range { start, end } = run.positions;
                start + (end - start) * (index.next() - run.first) / (run.last.next() - run.first)
            })
        })
    }

    /// Estimates how far back the log can be kept. Returns the lowest index such that the entries after it
    /// total at most `bytes_max`, and none of them is in a segment before `oldest`.
    pub(crate) fn oldest_within(&self, bytes_max: u64, oldest: SegmentId) -> Index {
        let is_beyond =
            |run: &Run| run.segment < oldest || self.end_position - run.positions.end > bytes_max;
        let first = self.runs.get(self.runs.partition_point(is_beyond));
        first.map_or(self.last, |run| run.first.prev())
    }

    pub(super) fn check(&self) {
        let mut next = self.base.next();
        for run in &self.runs {
            assert!(run.first == next && run.last >= next, "{run:?} at {next}");
            next = run.last.next();
        }
        assert_eq!(next, self.last.next(), "the end of the runs");
        assert!(self.terms[0].0 <= self.base, "{:?}", self.terms);
    }
}

#[cfg(test)]
mod tests {
    use kvorum_raft::Payload;

    use super::*;

    /// Indexes one batch of 100 bytes with entries of 10 bytes, in runs of two batches.
    fn append(index: &mut EntryIndex, segment: u32, batch: u32, entries: Range<u64>, term: u64) {
        let entry = |at| Entry {
            index: Index(at),
            term: Term(term),
            payload: Payload::Command,
            data: vec![0; 10].into(),
        };
        let entries: Vec<Entry> = entries.map(entry).collect();
        index.append(
            (SegmentId(segment), batch * 100),
            &entries,
            SnapshotRef::default(),
            100,
        );
        index.end_batch(batch * 100 + 100);
        index.check();
    }

    fn position_after(index: &EntryIndex, after: u64) -> Option<(u32, Range<u32>, u64)> {
        let run = index.run_after(index.last_not_newer(Index(after), None)?)?;
        Some((run.segment.0, run.offsets.clone(), run.last.get()))
    }

    fn filled() -> EntryIndex {
        let mut index = EntryIndex::after(SnapshotRef::default());
        append(&mut index, 1, 0, 1..5, 1);
        append(&mut index, 1, 1, 5..9, 1);
        append(&mut index, 1, 2, 9..13, 2);
        append(&mut index, 2, 0, 11..21, 4);
        index
    }

    #[test]
    fn later_records_win_and_freed_segments_are_forgotten() {
        let mut index = filled();
        assert_eq!(position_after(&index, 0), Some((1, 0..200, 8)));
        assert_eq!(position_after(&index, 8), Some((1, 200..300, 10)));
        assert_eq!(position_after(&index, 10), Some((2, 0..100, 20)));
        assert_eq!(position_after(&index, 20), None);
        assert_eq!(
            index.last_not_newer(Index(15), Some(Term(3))),
            Some(Index(10))
        );
        assert_eq!(
            index.last_not_newer(Index(15), Some(Term(0))),
            Some(Index(0))
        );
        index.free(SegmentId(1));
        index.check();
        assert_eq!(
            (index.term_at(Index(10)), index.term_at(Index(9))),
            (Some(Term(2)), None)
        );
        assert_eq!(position_after(&index, 9), None);
        assert_eq!(index.last_not_newer(Index(15), Some(Term(1))), None);
    }

    #[test]
    fn nothing_before_a_break_is_served() {
        let mut index = filled();
        index.restart(Index(500), Term(7));
        append(&mut index, 2, 1, 501..503, 7);
        assert_eq!(position_after(&index, 15), None);
        assert_eq!(position_after(&index, 500), Some((2, 100..200, 502)));
        // Recovery may begin in the middle of the log.
        append(&mut index, 3, 0, 600..603, 7);
        assert_eq!(position_after(&index, 599), None);
        assert_eq!(position_after(&index, 600), Some((3, 0..100, 602)));
    }

    #[test]
    fn sizes_are_known_within_a_run() {
        let index = filled();
        let left = |after| index.end_position() - index.position_after(Index(after)).expect("here");
        assert_eq!([0, 4, 10, 15, 20].map(left), [220, 180, 100, 50, 0]);
        assert_eq!(index.oldest_within(1000, SegmentId(1)), Index(0));
        assert_eq!(index.oldest_within(120, SegmentId(1)), Index(8));
        assert_eq!(index.oldest_within(1000, SegmentId(2)), Index(10));
        assert_eq!(index.oldest_within(1000, SegmentId(3)), Index(20));
    }
}

//! The mirror: an in-memory summary of the log's records for each group. It has the data for a segment's
//! head, and knows which segments hold entries that are still needed.
//!
//! Writer and recovery use the same [`Mirror::apply`], record by record in stream order, so that a checkpoint
//! can be written from the writer's mirror and checked against recovery's. The entries themselves are not
//! kept here.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use kvorum_base::{GroupId, Index, ReplicaId};
use kvorum_manager::OrderNumber;
use kvorum_raft::{Entry, HardState, Membership};

use super::frame::BatchLocation;
use super::index::EntryIndex;
use super::{LogOptions, SegmentId};
use crate::format::wal::{Checkpoint, Placed, Record, SnapshotRef};

/// The granularity, in bytes, at which the amount of log written since a snapshot is tracked.
const MARK_BYTES: u64 = 64 << 10;

/// One disk read of old entries for a lagging follower covers about a segment's size divided by this.
const RUNS_PER_SEGMENT: u32 = 16;

/// Consecutive entries of a group in one segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Span {
    segment: SegmentId,
    first: Index,
    last: Index,
}

/// The summary of one group's log records.
///
/// Invariants: spans are ascending, without overlap, and end at `last`; together they are the live
/// entries, those above the snapshot, except that recovery may begin with some of them missing.
#[derive(Clone, Debug)]
pub(crate) struct GroupMirror {
    replica: ReplicaId,
    sequence: u64,
    hard_state: HardState,
    snapshot: SnapshotRef,
    membership: Arc<Membership>,
    last: Index,
    commit: Index,
    spans: VecDeque<Span>,
    /// The total bytes of all entries ever written. `marks` holds earlier values of this total, by log index.
    bytes: u64,
    bytes_at_snapshot: u64,
    marks: VecDeque<(Index, u64)>,
    pub(super) index: EntryIndex,
    /// The index after which entries are kept because other replicas may need them. It is not persisted.
    pub(super) retained_after: Option<Index>,
}

impl GroupMirror {
    fn new(replica: ReplicaId, membership: Arc<Membership>) -> Self {
        Self {
            replica,
            sequence: 0,
            hard_state: HardState::default(),
            snapshot: SnapshotRef::default(),
            membership,
            last: Index::ZERO,
            commit: Index::ZERO,
            spans: VecDeque::new(),
            bytes: 0,
            bytes_at_snapshot: 0,
            marks: VecDeque::new(),
            index: EntryIndex::after(SnapshotRef::default()),
            retained_after: None,
        }
    }

    fn from_checkpoint(checkpoint: &Checkpoint) -> Self {
        let mut mirror = Self::new(checkpoint.replica, Arc::clone(&checkpoint.membership));
        mirror.hard_state = checkpoint.hard_state;
        mirror.snapshot = checkpoint.snapshot;
        mirror.last = checkpoint.last;
        mirror.commit = checkpoint.commit;
        mirror.index = EntryIndex::after(checkpoint.snapshot);
        mirror
    }

    pub(crate) fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            replica: self.replica,
            hard_state: self.hard_state,
            snapshot: self.snapshot,
            last: self.last,
            commit: self.commit,
            membership: Arc::clone(&self.membership),
        }
    }

    pub(crate) fn snapshot(&self) -> SnapshotRef {
        self.snapshot
    }

    pub(crate) fn last(&self) -> Index {
        self.last
    }

    pub(crate) fn commit(&self) -> Index {
        self.commit
    }

    /// Returns the sequence number that `record` gets as the group's next record. A checkpoint reuses the
    /// last number, since it only restates the group's state and each restart writes an extra one.
    pub(crate) fn sequence_of(&self, record: &Record) -> u64 {
        match record {
            Record::Checkpoint(_) => self.sequence,
            _ => self.sequence + 1,
        }
    }

    /// Returns the oldest segment that holds a live entry, one that no snapshot covers.
    pub(crate) fn oldest_needed(&self) -> Option<SegmentId> {
        self.spans.front().map(|span| span.segment)
    }

    /// Returns the index of the last needed entry in `segment`. Only the test bug `CARRY_TRUNCATES` uses it.
    pub(crate) fn last_in(&self, segment: SegmentId) -> Option<Index> {
        self.spans
            .iter()
            .rev()
            .find(|span| span.segment == segment)
            .map(|span| span.last)
    }

    pub(crate) fn bytes_since_snapshot(&self) -> u64 {
        self.bytes - self.bytes_at_snapshot
    }

    /// Updates this in-memory summary of a Raft group's log with one more record of that log.
    fn apply(
        &mut self,
        location: BatchLocation,
        record: &Record,
        run_bytes: u32,
    ) -> Result<(), &'static str> {
        let (segment, _) = location;
        match record {
            Record::Head { .. } | Record::Orders(_) | Record::Created { .. } => {}
            Record::Checkpoint(_) | Record::Removed => {}
            Record::HardState(hard_state) => self.set_hard_state(*hard_state)?,
            Record::Append(entries) => self.append(segment, entries)?,
            Record::Reset {
                snapshot,
                membership,
            } => self.reset(*snapshot, membership),
            Record::Snapshot {
                snapshot,
                membership,
            } => {
                if !snapshot.replaces(&self.snapshot) {
                    return Err("a snapshot older than the last");
                }
                self.set_snapshot(*snapshot, membership);
            }
            Record::Carry {
                checkpoint,
                entries,
            } => self.carry(segment, checkpoint, entries)?,
            Record::Commit(index) => self.commit = self.commit.max(*index),
        }
        if let Record::Append(entries) | Record::Carry { entries, .. } = record {
            self.index
                .append(location, entries, self.snapshot, run_bytes);
        }
        Ok(())
    }

    fn set_hard_state(&mut self, new: HardState) -> Result<(), &'static str> {
        let old = self.hard_state;
        if new.term < old.term {
            return Err("a term steps back");
        }
        if new.term == old.term && old.vote.is_some() && new.vote != old.vote {
            return Err("a vote changes within its term");
        }
        self.hard_state = new;
        Ok(())
    }

    fn append(&mut self, segment: SegmentId, entries: &[Entry]) -> Result<(), &'static str> {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
            return Err("an append without entries");
        };
        if first.index <= self.snapshot.index {
            return Err("an append into the snapshot");
        }
        if first.index > self.last.next() {
            return Err("an append leaves a gap");
        }
        self.truncate(first.index.prev());
        self.push_span(segment, first.index, last.index);
        self.count(last.index, entries);
        Ok(())
    }

    fn push_span(&mut self, segment: SegmentId, first: Index, last: Index) {
        match self.spans.back_mut() {
            Some(span) if span.segment == segment && span.last.next() == first => span.last = last,
            _ => self.spans.push_back(Span {
                segment,
                first,
                last,
            }),
        }
        self.last = last;
    }

    fn truncate(&mut self, last: Index) {
        while self.spans.pop_back_if(|span| span.first > last).is_some() {}
        if let Some(span) = self.spans.back_mut() {
            span.last = span.last.min(last);
        }
        while self.marks.pop_back_if(|(index, _)| *index > last).is_some() {}
        self.last = last;
    }

    fn count(&mut self, last: Index, entries: &[Entry]) {
        self.bytes += entries
            .iter()
            .map(|entry| entry.data.len() as u64)
            .sum::<u64>();
        let marked = self
            .marks
            .back()
            .map_or(self.bytes_at_snapshot, |(_, bytes)| *bytes);
        if self.bytes - marked >= MARK_BYTES {
            self.marks.push_back((last, self.bytes));
        }
    }

    fn set_snapshot(&mut self, snapshot: SnapshotRef, membership: &Arc<Membership>) {
        self.snapshot = snapshot;
        self.membership = Arc::clone(membership);
        let is_covered = |span: &mut Span| span.last <= snapshot.index;
        while self.spans.pop_front_if(is_covered).is_some() {}
        if let Some(span) = self.spans.front_mut() {
            span.first = span.first.max(snapshot.index.next());
        }
        while let Some((_, bytes)) = self.marks.pop_front_if(|(at, _)| *at <= snapshot.index) {
            self.bytes_at_snapshot = bytes;
        }
        let is_other_history = self
            .index
            .term_at(snapshot.index)
            .is_some_and(|term| term != snapshot.term);
        if self.last < snapshot.index || is_other_history {
            self.index.restart(snapshot.index, snapshot.term);
        }
        if self.last <= snapshot.index {
            self.last = snapshot.index;
            self.bytes_at_snapshot = self.bytes;
        }
        self.commit = self.commit.max(snapshot.index);
    }

    fn reset(&mut self, snapshot: SnapshotRef, membership: &Arc<Membership>) {
        self.truncate(Index::ZERO);
        self.set_snapshot(snapshot, membership);
        self.index.restart(snapshot.index, snapshot.term);
    }

    fn carry(
        &mut self,
        segment: SegmentId,
        checkpoint: &Checkpoint,
        entries: &[Entry],
    ) -> Result<(), &'static str> {
        if *checkpoint != self.checkpoint() {
            return Err("a carry that is not the group's state");
        }
        self.spans.clear();
        if let (Some(first), Some(last)) = (entries.first(), entries.last()) {
            self.push_span(segment, first.index, last.index);
            self.count(last.index, entries);
        }
        Ok(())
    }
}

#[derive(Clone, Default, Debug)]
pub(crate) struct Mirror {
    pub(crate) groups: BTreeMap<GroupId, GroupMirror>,
    /// The number of the last order from the shard manager that this node has executed or finally refused.
    pub(crate) orders: OrderNumber,
    /// The offset at which the batches of each segment end, without those that a restart has superseded.
    pub(super) ends: BTreeMap<SegmentId, u32>,
    /// True if checkpoints are not verified, so that the simulator's injected bugs can write wrong ones.
    lenient: bool,
    /// The size of the piece of the log that is read at once for a lagging follower; see
    /// [`EntryIndex::append`].
    run_bytes: u32,
}

impl Mirror {
    pub(crate) fn configure(&mut self, options: &LogOptions) {
        self.lenient = options.checkpoints_lie();
        self.run_bytes = options.segment_bytes / RUNS_PER_SEGMENT;
    }

    /// Updates the summary with a record of the batch at `location`. `Head` records are ignored.
    ///
    /// # Errors
    /// If the record cannot follow the earlier ones. In the writer that is a bug; in recovery it is damage.
    pub(crate) fn apply(
        &mut self,
        location: BatchLocation,
        placed: &Placed,
    ) -> Result<(), &'static str> {
        let Placed {
            group,
            sequence,
            record,
        } = placed;
        match record {
            Record::Head { .. } => return Ok(()),
            Record::Orders(upto) => {
                self.orders = self.orders.max(*upto);
                return Ok(());
            }
            Record::Created {
                replica,
                membership,
            } => {
                if self.groups.contains_key(group) {
                    return Err("a group is created twice");
                }
                let created = GroupMirror::new(*replica, Arc::clone(membership));
                self.groups.insert(*group, created);
            }
            _ => {}
        }
        let Some(mirror) = self.groups.get_mut(group) else {
            return Err("a record of an unknown group");
        };
        if *sequence != mirror.sequence_of(record) {
            return Err("a record of the group is missing");
        }
        mirror.sequence = *sequence;
        match record {
            Record::Removed => drop(self.groups.remove(group)),
            Record::Checkpoint(checkpoint)
                if !self.lenient && *checkpoint != mirror.checkpoint() =>
            {
                return Err("a checkpoint that is not the group's state");
            }
            _ => mirror.apply(location, record, self.run_bytes)?,
        }
        Ok(())
    }

    /// Records the offset at which the current batch ends, after all its records were applied.
    pub(crate) fn end_batch(&mut self, segment: SegmentId, end: u32) {
        self.ends.insert(segment, end);
        for mirror in self.groups.values_mut() {
            mirror.index.end_batch(end);
        }
    }

    /// Initializes a group from its checkpoint in the oldest segment. Entries between its snapshot and that
    /// checkpoint count as missing, until a later record rewrites them or a snapshot covers them.
    pub(crate) fn begin_with(&mut self, group: GroupId, sequence: u64, checkpoint: &Checkpoint) {
        let mut mirror = GroupMirror::from_checkpoint(checkpoint);
        mirror.sequence = sequence;
        self.groups.insert(group, mirror);
    }

    pub(crate) fn oldest_needed(&self) -> Option<SegmentId> {
        self.groups
            .values()
            .filter_map(GroupMirror::oldest_needed)
            .min()
    }

    /// Checks the invariants.
    ///
    /// # Panics
    /// If one does not hold.
    pub(crate) fn check(&self) {
        for (group, mirror) in &self.groups {
            let mut next = mirror.snapshot.index.next();
            let mut segment = SegmentId::default();
            for span in &mirror.spans {
                assert_eq!(span.first, next, "group {group}: a gap between spans");
                assert!(span.segment >= segment, "group {group}: spans step back");
                next = span.last.next();
                segment = span.segment;
            }
            assert_eq!(mirror.last.next(), next, "group {group}: last entry");
            mirror.index.check();
        }
    }
}

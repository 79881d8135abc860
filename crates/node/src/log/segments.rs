//! The writer of the log: collects records, seals batches, opens segments and frees them.
//!
//! # One batch at a time
//!
//! A batch is sealed at the end of a turn if none is in flight; while one is, records queue up. So batches
//! grow with the load by themselves, and since a batch is written only after the one before is durable, only
//! the last one can ever be torn.
//!
//! # Heads, and what may be freed
//!
//! The first batch of every segment opens with a *head* and one *checkpoint* for each group, which sums up
//! the earlier records ([`super::mirror`]). A durable head makes all hard states, memberships and references
//! in older segments superfluous. Only their live entries are still needed: those above a group's newest
//! snapshot whose file and log record are both *durable*. The oldest segment is freed when no group has live
//! entries in it, and never a younger one before it: that could revive an old append that the younger segment
//! had truncated. The node may retain older entries for other replicas ([`super::read`]).
//!
//! An idle group with a few entries in an old segment pins that segment and all younger ones. When the log
//! grows above its target, [`Log::blockers`] names such groups. The node takes a snapshot of them, or has
//! them carried ([`Log::carry`]): their whole live state is rewritten in one record, which depends on no
//! older segment.
//!
//! Each start opens a new segment, however empty the last one is. So the groups that pin the segments of
//! earlier runs are named too, whatever the log's size.
//!
//! # A full disk
//!
//! One segment is allocated ahead, so a full disk shows when a segment is created. Then there is
//! [`Room::None`], and writes that add data are refused. The rest of the current segment serves deletions,
//! and its end only elections, membership changes and cleaning. A retry changes nothing of that; only a
//! created segment does. Creating one takes time on any disk, and writers that are faster than that have to
//! wait ([`Room::Soon`]), but nobody is refused.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use kvorum_base::{GroupId, Index, Term};
use kvorum_manager::OrderNumber;
use kvorum_raft::{Membership, PersistSeq};

use super::frame::{self, BatchLocation};
use super::mirror::Mirror;
use super::recover::{Recovered, RecoveredGroup};
use super::{BatchSeq, LogEffect, LogOptions, SegmentId};
use crate::bugs;
use crate::format::wal::{Record, SnapshotRef};

/// A notice from the log that a record has become durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Durable {
    /// The possibly unsynced end of the recovered log is rewritten, so the node may vote and acknowledge.
    /// This is always the first notice. Only now may snapshot files older than the recovered ones be deleted.
    Started,
    /// All of the group's [`Log::record`] requests up to `seq` are durable.
    Persisted { group: GroupId, seq: PersistSeq },
    /// The log refers to this snapshot of the group: files with lower numbers are not needed.
    Snapshot {
        group: GroupId,
        /// The number in the snapshot file's name.
        number: u64,
    },
    /// The group's creation is durable, so the node may report that the replica exists.
    Created { group: GroupId },
    /// The group's removal is durable. Only now may its snapshot files be deleted.
    Removed { group: GroupId },
    /// The log durably records that the shard manager's orders to this node are finished up to this number.
    Orders(OrderNumber),
}

/// A group that prevents freeing the oldest log segment: it has entries there that no snapshot covers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Blocker {
    pub group: GroupId,
    /// The first entry that would have to be copied to the newest segment to free the oldest.
    pub first: Index,
    /// The index of the group's last entry, whether that entry is on the disk or still queued.
    pub last: Index,
}

/// A group's state as it will be once all its queued records are written.
#[derive(Clone, Debug)]
pub(super) struct Recorded {
    pub(super) snapshot: SnapshotRef,
    pub(super) membership: Arc<Membership>,
    pub(super) last: Index,
}

#[derive(Debug)]
pub(super) struct Pending {
    pub(super) group: GroupId,
    pub(super) record: Record,
    pub(super) len: usize,
    /// The sequence number with which the group's Raft is told that this record has become durable.
    pub(super) seq: Option<PersistSeq>,
}

/// Whether there is room for more entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Room {
    Ready,
    /// The current segment is nearly full and the next is still being created, so new client writes should
    /// wait. Entries from leaders on other nodes are still accepted, since a leader sends only a limited
    /// amount before it waits for an acknowledgement.
    Soon,
    /// The next segment could not be created, or the log is closed. New writes must be refused.
    None,
}

/// The allocation state of the next segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Ahead {
    /// The segment's file has not been requested yet.
    Wanted,
    Requested,
    Ready,
    /// The disk was too full to create the segment's file, and no retry is in progress.
    Refused,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Current {
    pub(super) segment: SegmentId,
    /// The byte offset of the next batch.
    pub(super) at: u32,
}

#[derive(Debug)]
pub struct Log {
    pub(super) options: LogOptions,
    pub(super) incarnation: u64,
    /// A summary of the records written so far. They are durable whenever no batch is being written.
    pub(super) mirror: Mirror,
    pub(super) pending: VecDeque<Pending>,
    pub(super) pending_bytes: usize,
    /// Commit indexes that were noted and not yet written.
    pub(super) commits: BTreeMap<GroupId, Index>,
    pub(super) recorded: BTreeMap<GroupId, Recorded>,
    /// The number of the last order from the shard manager that this node has executed or finally refused.
    pub(super) orders: OrderNumber,
    pub(super) next: BatchSeq,
    pub(super) previous: BatchLocation,
    pub(super) outstanding: Option<BatchSeq>,
    /// True if writing the batch of records that is in flight failed because the disk is full.
    pub(super) waits_for_room: bool,
    /// The notices to report once the outstanding batch is synced.
    pub(super) outcome: Vec<Durable>,
    /// The number of pending records that rewrite the possibly unsynced end of the recovered log.
    pub(super) recovered_left: usize,
    pub(super) started: bool,
    /// True if the log never writes: see [`Self::closed`].
    pub(super) closed: bool,
    /// All segments that hold data, the current one last.
    pub(super) segments: VecDeque<SegmentId>,
    pub(super) current: Option<Current>,
    pub(super) next_segment: SegmentId,
    /// The first segment that was opened since the node started.
    first_of_run: SegmentId,
    pub(super) ahead: Ahead,
    /// True if the disk was too full for the last requested segment, and none has been created since.
    pub(super) refused: bool,
    /// True if disk space is low, so that old segments should be freed as early as possible.
    is_tight: bool,
    /// The segment of each disk read in progress for a follower. These segments must not be freed.
    pub(super) being_read: Vec<SegmentId>,
    /// The newest segment in which damage was found, or 0.
    pub(super) retired: SegmentId,
    pub(super) scratch: Vec<u8>,
}

impl Log {
    #[must_use]
    pub fn create(options: LogOptions) -> Self {
        Self::restart(options, Recovered::nothing())
    }

    /// Returns a log that never writes and never starts, for a node whose log is damaged. A new log must not
    /// replace the damaged one: its first batch would supersede the damaged batches, and the next start would
    /// see a valid log that silently lacks acknowledged data.
    #[must_use]
    pub fn closed(options: LogOptions) -> Self {
        let mut log = Self::create(options);
        log.closed = true;
        log
    }

    /// Continues a recovered log. The batches that are not provably on the disk are rewritten into a new
    /// segment. [`Durable::Started`] reports when that is done; until then the node sends no vote, no
    /// acknowledgement and no reply.
    #[must_use]
    pub fn restart(options: LogOptions, recovered: Recovered) -> Self {
        options.check();
        let resume = recovered.resume;
        let mut log = Self {
            incarnation: recovered.incarnation + 1,
            mirror: resume.mirror,
            pending: VecDeque::new(),
            pending_bytes: 0,
            commits: BTreeMap::new(),
            recorded: BTreeMap::new(),
            orders: recovered.orders,
            next: resume.next,
            previous: resume.previous,
            outstanding: None,
            waits_for_room: false,
            outcome: Vec::new(),
            recovered_left: 0,
            started: false,
            closed: false,
            segments: resume.segments.into(),
            current: None,
            next_segment: resume.next_segment,
            first_of_run: resume.next_segment,
            ahead: Ahead::Wanted,
            refused: false,
            is_tight: false,
            being_read: Vec::new(),
            retired: (recovered.skipped.and_then(|damage| damage.segment)).unwrap_or_default(),
            scratch: Vec::new(),
            options,
        };
        log.mirror.configure(&log.options);
        for (group, mirror) in &log.mirror.groups {
            let checkpoint = mirror.checkpoint();
            let recorded = Recorded {
                snapshot: checkpoint.snapshot,
                membership: checkpoint.membership,
                last: checkpoint.last,
            };
            log.recorded.insert(*group, recorded);
        }
        for (location, placed) in resume.tail {
            if !log.options.planted.has(bugs::RECOVERED_TAIL_NOT_SYNCED) {
                log.push(placed.group, placed.record, None);
            } else {
                log.note_recorded(placed.group, &placed.record);
                log.mirror
                    .apply(location, &placed)
                    .expect("recovery has applied it");
                (log.next, log.previous) = (resume.end, resume.last);
            }
        }
        log.recovered_left = log.pending.len();
        log
    }

    /// Returns the node's start count, from 1. It is durable before [`Durable::Started`] is reported.
    #[must_use]
    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// Returns the number of the snapshot file that each group needs for a restart.
    pub fn snapshot_files(&self) -> impl Iterator<Item = (GroupId, u64)> {
        let numbers =
            (self.recorded.iter()).map(|(group, recorded)| (*group, recorded.snapshot.number));
        numbers.filter(|(_, number)| *number > 0)
    }

    /// Returns whether [`Durable::Started`] was reported, so that the node may vote and acknowledge.
    #[must_use]
    pub fn is_started(&self) -> bool {
        self.started
    }

    /// Frees the oldest segments that no group or follower needs. Does nothing while a batch is being
    /// written, since the records that make those segments unnecessary may not be durable yet.
    pub(crate) fn free(&mut self, effects: &mut Vec<impl From<LogEffect>>) {
        if !self.started || self.outstanding.is_some() {
            return;
        }
        let needed = self.mirror.oldest_needed();
        while self.segments.len() > 1 {
            let oldest = self.segments[0];
            let is_kept = |kept: Option<SegmentId>| kept.is_some_and(|kept| kept <= oldest);
            if is_kept(needed)
                || is_kept(self.being_read.iter().copied().min())
                || oldest > self.retired && is_kept(self.oldest_retained())
            {
                return;
            }
            self.segments.pop_front();
            self.mirror.ends.remove(&oldest);
            for mirror in self.mirror.groups.values_mut() {
                mirror.index.free(oldest);
            }
            effects.push(LogEffect::FreeSegment(oldest).into());
            self.request_again();
        }
    }

    /// Records that the requested segment can be written. Any other segment is ignored.
    pub fn segment_ready(&mut self, segment: SegmentId) {
        if segment == self.next_segment {
            self.ahead = Ahead::Ready;
            self.refused = false;
        }
    }

    /// Records that the disk is too full to create the segment. Creation is retried once a segment is freed,
    /// or after [`Self::request_again`].
    pub fn segment_refused(&mut self, segment: SegmentId) {
        if segment == self.next_segment && self.ahead == Ahead::Requested {
            self.ahead = Ahead::Refused;
            self.refused = true;
        }
    }

    /// Marks the disk as full until `batch` is synced. Any batch but the outstanding one is ignored.
    pub fn no_room_for(&mut self, batch: BatchSeq) {
        self.waits_for_room |= self.outstanding == Some(batch);
    }

    /// Makes the next [`Self::seal`] retry creating a segment that failed on a full disk. The node calls this
    /// about once a second. The disk counts as full until the retry succeeds. Otherwise each retry would let
    /// in writes that use up the space reserved for elections.
    pub fn request_again(&mut self) {
        if self.ahead == Ahead::Refused {
            self.ahead = Ahead::Wanted;
        }
    }

    /// Returns whether there is room for more entries. Queued records count as written.
    #[must_use]
    pub fn room(&self) -> Room {
        if self.refused || self.waits_for_room || self.closed {
            return Room::None;
        }
        if self.ahead == Ahead::Ready || self.fits_segment(0) {
            Room::Ready
        } else {
            Room::Soon
        }
    }

    /// Returns the used bytes of the current segment, including the queued records.
    pub(crate) fn written_bytes(&self) -> usize {
        self.current
            .map_or(self.options.segment_bytes, |current| current.at) as usize
            + self.pending_bytes
    }

    fn fits_segment(&self, bytes: usize) -> bool {
        self.written_bytes() + bytes + self.reserve() <= self.options.segment_bytes as usize
    }

    /// Returns whether `bytes` of entries may be recorded. On a full disk they must fit the current segment.
    #[inline]
    pub(crate) fn takes(&self, bytes: usize) -> bool {
        !self.waits_for_room && !self.closed && (!self.refused || self.fits_segment(bytes))
    }

    #[must_use]
    pub fn writable(&self) -> bool {
        self.takes(0)
    }

    pub(crate) fn set_tight(&mut self, is_tight: bool) {
        self.is_tight = is_tight;
    }

    /// Returns whether the disk is known to be full. A log that has not started yet does not know.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.is_started() && !self.writable()
    }

    /// Returns the size of the reserve at a segment's end. Until the next segment exists, only votes and log
    /// compaction may write there.
    fn reserve(&self) -> usize {
        self.options.segment_bytes as usize / 8
    }

    /// Returns whether earlier runs have left several segments, whose live entries would fill little of one.
    pub(crate) fn has_leftovers(&self) -> bool {
        let live = (self.mirror.groups.values()).map(|mirror| mirror.bytes_since_snapshot());
        self.started
            && (self.segments.get(1)).is_some_and(|second| *second < self.first_of_run)
            && live.sum::<u64>() < u64::from(self.options.segment_bytes) / 4
    }

    /// Returns the groups whose entries pin the oldest segment, if that is retired, the log is above its
    /// target size or has leftovers, or the disk is full. Each should copy its entries forward
    /// ([`Self::carry`]) or take a snapshot. Groups that have already queued either are left out. Size does
    /// not count while a new segment is being created, since it is not known yet whether a copy will fit.
    #[must_use]
    pub fn blockers(&self) -> Vec<Blocker> {
        let above = (self.is_tight || self.bytes() > self.options.target_bytes)
            && self.ahead == Ahead::Ready
            || self.has_leftovers()
            || self.started && self.is_retiring();
        let oldest = match self.segments.front() {
            Some(oldest) if (above || self.refused) && self.segments.len() > 1 => *oldest,
            _ => return Vec::new(),
        };
        let needs_oldest = self.mirror.groups.iter().filter(|(group, mirror)| {
            let needed = mirror.oldest_needed();
            needed.is_some_and(|needed| needed <= oldest) && !self.is_cleaning(**group)
        });
        needs_oldest
            .filter_map(|(group, _)| {
                let recorded = self.recorded.get(group)?;
                Some(Blocker {
                    group: *group,
                    first: recorded.snapshot.index.next(),
                    last: recorded.last,
                })
            })
            .collect()
    }

    pub(crate) fn lacks_room(&self) -> bool {
        self.refused
    }

    /// Returns whether a queued record, once written, will end this group's need for old log segments.
    fn is_cleaning(&self, group: GroupId) -> bool {
        let of_group = self.pending.iter().filter(|pending| pending.group == group);
        of_group.map(|pending| &pending.record).any(|record| {
            matches!(
                record,
                Record::Carry { .. }
                    | Record::Snapshot { .. }
                    | Record::Reset { .. }
                    | Record::Removed
            )
        })
    }

    /// Returns whether a record of `len` bytes is sure to fit into the next batch. Until the next segment is
    /// ready, only half of the current segment's free space counts. This is cautious because a record that
    /// does not fit blocks all records behind it, including votes.
    pub(super) fn has_room_for(&self, len: usize) -> bool {
        let mut most = self.options.batch_bytes_max as usize;
        if self.ahead != Ahead::Ready {
            let written = self.current.map_or(self.options.segment_bytes, |c| c.at);
            let rest = (self.options.segment_bytes - written) as usize;
            let fits = frame::records_that_fit(rest, self.options.sector_bytes as usize);
            most = most.min(fits / 2);
        }
        self.pending_bytes + len <= most
    }

    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.segments.len() as u64 * u64::from(self.options.segment_bytes)
    }

    #[must_use]
    pub fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }

    #[must_use]
    pub fn outstanding(&self) -> Option<BatchSeq> {
        self.outstanding
    }

    /// Returns roughly how many bytes of the group's entries a restart would have to read and apply: those
    /// written since its newest snapshot. 0 for an unknown group.
    #[must_use]
    pub fn bytes_since_snapshot(&self, group: GroupId) -> u64 {
        let mirror = self.mirror.groups.get(&group);
        mirror.map_or(0, |mirror| mirror.bytes_since_snapshot())
    }

    /// Returns whether queued records wait only for the next segment file to be created. To the Raft groups
    /// that looks like an unresponsive disk, although no write is in flight.
    #[must_use]
    pub fn waits_for_segment(&self) -> bool {
        let being_made = matches!(self.ahead, Ahead::Wanted | Ahead::Requested) && !self.refused;
        self.started && being_made && self.outstanding.is_none() && !self.pending.is_empty()
    }

    /// Returns the group's snapshot that the log refers to, as of the last batch written.
    #[must_use]
    pub fn snapshot(&self, group: GroupId) -> Option<SnapshotRef> {
        self.mirror
            .groups
            .get(&group)
            .map(|mirror| mirror.snapshot())
    }

    /// Returns a group's Raft state as a restart would recover it, with `applied` as the commit index. Of its
    /// entries only the terms are returned. `None` if the log lacks some of the entries.
    pub(crate) fn recovered_upto(
        &self,
        group: GroupId,
        applied: Index,
    ) -> Option<(RecoveredGroup, Vec<(Index, Term)>)> {
        let (mirror, recorded) = (self.mirror.groups.get(&group)?, self.recorded.get(&group)?);
        let first = recorded.snapshot.index.next();
        if first <= applied {
            mirror
                .index
                .term_at(first)
                .and(mirror.index.term_at(applied))?;
        }
        let checkpoint = mirror.checkpoint();
        let found = RecoveredGroup {
            replica: checkpoint.replica,
            hard_state: checkpoint.hard_state,
            snapshot: recorded.snapshot,
            membership: Arc::clone(&recorded.membership),
            entries: Vec::new(),
            commit: applied,
            late_bytes: None,
        };
        Some((found, mirror.index.terms_from(first)))
    }

    /// Checks the invariants, for tests and the simulator.
    ///
    /// # Panics
    /// If one does not hold.
    pub fn check(&self) {
        if self.started {
            self.mirror.check();
        }
        let bytes: usize = self.pending.iter().map(|pending| pending.len).sum();
        assert_eq!(bytes, self.pending_bytes, "bytes of pending records");
        for (group, recorded) in &self.recorded {
            let Some(mirror) = self.mirror.groups.get(group) else {
                continue;
            };
            let (now, then) = (
                (mirror.snapshot(), mirror.last()),
                (recorded.snapshot, recorded.last),
            );
            let waits = self.pending.iter().any(|pending| pending.group == *group);
            assert!(
                waits || now == then,
                "group {group}: {now:?} is written, {then:?} recorded"
            );
        }
        let current = self.current.map(|current| current.segment);
        assert!(
            current.is_none() || self.segments.back() == current.as_ref(),
            "the present segment is {current:?}, the last one {:?}",
            self.segments.back()
        );
        let ascending = self
            .segments
            .iter()
            .is_sorted_by(|left, right| left < right);
        assert!(ascending, "segments {:?}", self.segments);
        let needed = self.mirror.oldest_needed();
        assert!(
            needed.is_none() || needed >= self.segments.front().copied(),
            "segment {needed:?} is needed and was freed"
        );
    }
}

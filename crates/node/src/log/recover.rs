//! Log recovery: reads the log at startup, and detects whether any synced data is missing.
//!
//! Segments are fed in the order of their numbers and read once. A batch is *proven* when a later header says
//! that it had been synced. Only the last batches of the log can lack proof, and they are held back until it
//! comes. The batches still unproven at the end are the *tail*. The tail is valid, so it counts, but it may
//! be only in the page cache, so it is rewritten before anything in it is acknowledged.
//!
//! # Where the log ends
//!
//! Reading a segment stops at the first offset without a valid batch. That is the end of the log, or of the
//! segment, unless
//!
//! - the batch there lacks no sector and is corrupt (see `frame`): damage;
//! - a later header, in this segment or another, says that it follows a batch there: damage;
//! - batches follow in a later segment: then that segment must continue where this one stopped.
//!
//! # Superseding
//!
//! A restarted node writes the tail again into a fresh segment, under the same batch numbers. So the
//! first batch of a segment takes the place of all batches of its number and above in older segments,
//! torn and damaged ones included. They had no proof when it was written; if one of them has, the log
//! contradicts itself, and that is damage.
//!
//! 1. Batch 7 is written, the process is killed, batch 7 lies in the page cache only.
//! 2. A second process finds it, writes it again as batch 7 of segment 3, syncs, promises, goes on
//!    with batch 8.
//! 3. Power is cut. In segment 2 batch 7 was never on the disk. Segment 3 has it.
//!
//! # Missing segments
//!
//! Segments are freed oldest first, but a removal may reach the disk before an earlier one does: an old
//! segment can reappear below a gap. So the segments below a gap in the numbers are ignored, and the log
//! begins at the head above the gap. That head says which entries of each group are live. If the segments
//! from there on do not hold them all, a needed segment was lost: damage. A gap above the last batch has no
//! head after it, and no removal explains it, so it is damage.
//!
//! # Harmless damage
//!
//! If batches are missing before a segment's head, the log begins at that head too. Its checkpoints restate
//! everything but entries, so the damage was harmless if the segments from there on hold all live entries.
//!
//! A segment that was made ready and never written holds no sector of its use. It does not count, and
//! its number is used again.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;

use kvorum_base::{GroupId, Index, ReplicaId};
use kvorum_manager::OrderNumber;
use kvorum_raft::{Entry, HardState, Membership};

use super::frame::{Batch, BatchHeader, BatchLocation, Proofs, SegmentReader, Stop};
use super::mirror::Mirror;
use super::{BatchSeq, LogOptions, SegmentId};
use crate::bugs;
use crate::format::wal::{Placed, Record, SnapshotRef};

/// The error for a log that has lost or corrupted synced data. The node must not rejoin under its old id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Damage {
    pub segment: Option<SegmentId>,
    pub text: String,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.segment {
            Some(segment) => write!(f, "segment {segment}: {}", self.text),
            None => f.write_str(&self.text),
        }
    }
}

impl std::error::Error for Damage {}

/// The location at which a torn batch was cut off. Nothing in that batch was acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cut {
    pub segment: SegmentId,
    /// The byte offset at which the batch would have begun.
    pub offset: u32,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveredGroup {
    pub replica: ReplicaId,
    /// Term and vote; the term is at least that of the last entry and of the snapshot.
    pub hard_state: HardState,
    /// The snapshot that the entries follow. Number 0 is the empty state, which has no file.
    pub snapshot: SnapshotRef,
    pub membership: Arc<Membership>,
    /// The log entries after the snapshot, without a gap.
    pub entries: Vec<Entry>,
    /// A lower bound on the commit index; never above the last entry.
    pub commit: Index,
    /// The size of the largest snapshot file. Set only if the state is loaded in the background.
    pub late_bytes: Option<u64>,
}

impl RecoveredGroup {
    /// Returns how many leading entries have had their data dropped from memory by [`Recovery::shed`].
    pub(crate) fn shed_len(&self) -> usize {
        self.entries.partition_point(|entry| entry.data.is_empty())
    }
}

/// Returns all entries of `groups` in a segment, including entries that were replaced later.
pub(crate) fn entries_in(
    salt: u64,
    segment: SegmentId,
    bytes: &[u8],
    groups: Vec<GroupId>,
) -> impl Iterator<Item = (GroupId, Vec<Entry>)> {
    let bytes = &bytes[..bytes.len().min(u32::MAX as usize)];
    entries_of(SegmentReader::new(salt, segment, bytes), groups)
}

/// Returns all entries of `groups` in the batches that `reader` finds, including replaced ones.
pub(super) fn entries_of(
    mut reader: SegmentReader<'_>,
    groups: Vec<GroupId>,
) -> impl Iterator<Item = (GroupId, Vec<Entry>)> {
    reader.only = Some(groups);
    let records = std::iter::from_fn(move || reader.next_batch()).flat_map(|batch| batch.records);
    records.filter_map(|placed| match placed.record {
        Record::Append(entries) | Record::Carry { entries, .. } => Some((placed.group, entries)),
        _ => None,
    })
}

#[derive(Debug)]
pub struct Recovered {
    pub groups: BTreeMap<GroupId, RecoveredGroup>,
    /// The number of the last order from the shard manager that this node has executed or finally refused.
    pub orders: OrderNumber,
    /// The node's start count when it last wrote a segment; 0 if it never did.
    pub incarnation: u64,
    pub cut: Option<Cut>,
    /// Damage that held nothing needed. Its segment is the last one that recovery has passed over.
    pub skipped: Option<Damage>,
    pub(super) resume: Resume,
}

/// The state from which the log writer continues after recovery.
#[derive(Debug)]
pub(super) struct Resume {
    /// The log's state up to the last batch that is known to have been synced.
    pub(super) mirror: Mirror,
    /// The records that may not have been synced, with their locations. Segment headers are left out.
    pub(super) tail: Vec<(BatchLocation, Placed)>,
    /// The number of the next batch to write. Batches that may not have been synced are rewritten from it on.
    pub(super) next: BatchSeq,
    /// The sequence number that follows that of the last batch found in the log.
    pub(super) end: BatchSeq,
    /// The location of the batch before `next`.
    pub(super) previous: BatchLocation,
    /// The location of the last batch found, whose number is just below `end`.
    pub(super) last: BatchLocation,
    /// All segments up to the last one that was written.
    pub(super) segments: Vec<SegmentId>,
    pub(super) next_segment: SegmentId,
}

impl Recovered {
    pub(crate) fn nothing() -> Self {
        Self {
            groups: BTreeMap::new(),
            orders: OrderNumber::default(),
            incarnation: 0,
            cut: None,
            skipped: None,
            resume: Resume {
                mirror: Mirror::default(),
                tail: Vec::new(),
                next: BatchSeq(1),
                end: BatchSeq(1),
                previous: BatchLocation::default(),
                last: BatchLocation::default(),
                segments: Vec::new(),
                next_segment: SegmentId(1),
            },
        }
    }

    /// Returns the number of the last batch in the recovered log. No later one was ever synced here.
    pub(crate) fn last_batch(&self) -> BatchSeq {
        BatchSeq(self.resume.end.0 - 1)
    }

    pub(crate) fn bytes_since_snapshot(&self, group: GroupId) -> u64 {
        let mirror = self.resume.mirror.groups.get(&group);
        mirror.map_or(0, |mirror| mirror.bytes_since_snapshot())
    }
}

/// The state of all groups, built up while the log is read.
#[derive(Debug, Default)]
struct Image {
    mirror: Mirror,
    entries: BTreeMap<GroupId, VecDeque<Entry>>,
}

impl Image {
    fn apply(&mut self, location: BatchLocation, placed: Placed) -> Result<(), String> {
        self.mirror
            .apply(location, &placed)
            .map_err(|broken| format!("{broken}: {placed}"))?;
        let group = placed.group;
        match placed.record {
            Record::Append(entries) => {
                let live = self.entries.entry(group).or_default();
                let first = entries[0].index;
                while live.pop_back_if(|entry| entry.index >= first).is_some() {}
                live.extend(entries);
            }
            Record::Carry { entries, .. } => {
                self.entries.insert(group, entries.into());
            }
            Record::Reset { .. } | Record::Created { .. } | Record::Removed => {
                self.entries.remove(&group);
            }
            Record::Snapshot { snapshot, .. } => {
                let live = self.entries.entry(group).or_default();
                while live.pop_front_if(|e| e.index <= snapshot.index).is_some() {}
            }
            Record::Head { .. }
            | Record::Checkpoint(_)
            | Record::HardState(_)
            | Record::Orders(_)
            | Record::Commit(_) => {}
        }
        Ok(())
    }

    fn into_groups(
        mut self,
        hides_loss: bool,
    ) -> Result<BTreeMap<GroupId, RecoveredGroup>, String> {
        let mut groups = BTreeMap::new();
        for (group, mirror) in &self.mirror.groups {
            let state = mirror.checkpoint();
            let entries: Vec<Entry> = self.entries.remove(group).unwrap_or_default().into();
            let (mut next, mut term) = (state.snapshot.index.next(), state.snapshot.term);
            for entry in &entries {
                if entry.index != next {
                    return Err(format!("group {group}: entry {next} is missing"));
                }
                if entry.term < term {
                    // Terms never fall within a log. This entry is left over from an overwritten log, and
                    // must not be used in an election.
                    let fallen = entry.term;
                    return Err(format!(
                        "group {group}: entry {next} of term {fallen} after {term}"
                    ));
                }
                (next, term) = (next.next(), entry.term);
            }
            if next != state.last.next() && !hides_loss {
                return Err(format!(
                    "group {group}: entries {next} to {} are missing",
                    state.last
                ));
            }
            let mut hard_state = state.hard_state;
            if hard_state.term < term {
                hard_state = HardState { term, vote: None };
            }
            let recovered = RecoveredGroup {
                replica: state.replica,
                hard_state,
                snapshot: state.snapshot,
                membership: state.membership,
                commit: state.commit.min(state.last),
                entries,
                late_bytes: None,
            };
            groups.insert(*group, recovered);
        }
        Ok(groups)
    }
}

#[derive(Debug)]
pub struct Recovery {
    options: LogOptions,
    started: bool,
    image: Image,
    /// The batches that no later header has yet proven to be synced, in order.
    held: VecDeque<(SegmentId, Batch)>,
    /// The number that the next batch must have; `None` before the first batch is read.
    next: Option<BatchSeq>,
    /// The location of the last batch known to be synced. Initially, the one before the oldest batch on disk.
    proven: BatchLocation,
    proofs: Proofs,
    /// For each segment since the last valid batch: the batch number expected, and where and why reading
    /// stopped.
    stops: Vec<(SegmentId, BatchSeq, Stop)>,
    incarnation: u64,
    last_fed: Option<SegmentId>,
    /// The first segment after a gap in the segment numbers. Cleared once a valid segment header is read.
    gap: Option<SegmentId>,
    segments: Vec<SegmentId>,
    /// How many entries of `segments` to keep: those after this count were created but never written.
    written: usize,
    damage: Option<Damage>,
    skipped: Option<Damage>,
}

impl Recovery {
    /// Starts a recovery. `started` says that the data directory's manifest records a log, so finding none is
    /// damage. Segments of any size can be read: the options' salt is all that must match.
    #[must_use]
    pub fn new(options: &LogOptions, started: bool) -> Self {
        let mut image = Image::default();
        image.mirror.configure(options);
        Self {
            options: options.clone(),
            started,
            image,
            held: VecDeque::new(),
            next: None,
            proven: BatchLocation::default(),
            proofs: Proofs::default(),
            stops: Vec::new(),
            incarnation: 0,
            last_fed: None,
            gap: None,
            segments: Vec::new(),
            written: 0,
            damage: None,
            skipped: None,
        }
    }

    /// Reads a segment: its whole file, of whatever length. To be called for every segment file of the
    /// directory, in the order of their numbers.
    ///
    /// # Panics
    /// If the order is wrong.
    pub fn feed(&mut self, segment: SegmentId, bytes: &[u8]) {
        assert!(
            self.last_fed < Some(segment),
            "segment {segment} is fed after {:?}",
            self.last_fed
        );
        if self.last_fed.is_some_and(|last| last.next() != segment) {
            self.gap = Some(segment);
        }
        self.last_fed = Some(segment);
        let bytes = &bytes[..bytes.len().min(u32::MAX as usize)];
        let mut reader = SegmentReader::new(self.options.salt, segment, bytes);
        while let Some(batch) = reader.next_batch() {
            if let Err(text) = self.take(segment, batch) {
                self.damage.get_or_insert(Damage {
                    segment: Some(segment),
                    text,
                });
            }
        }
        reader.search_claims();
        self.proofs.add(&reader.proofs);
        let stop = reader.stop();
        self.segments.push(segment);
        if stop.offset > 0 || stop.begun {
            self.written = self.segments.len();
        }
        let expected = self.next.unwrap_or(BatchSeq(1));
        self.stops.push((segment, expected, stop.clone()));
    }

    /// Drops the data of each group's committed entries, except for the last `kept_bytes`. The entries keep
    /// index and term, and [`crate::replay`] reads them again.
    pub fn shed(&mut self, kept_bytes: u64) {
        for (group, entries) in &mut self.image.entries {
            let Some(mirror) = self.image.mirror.groups.get(group) else {
                continue;
            };
            let (commit, mut bytes) = (mirror.checkpoint().commit, 0);
            for entry in entries
                .iter_mut()
                .rev()
                .take_while(|entry| !entry.data.is_empty())
            {
                bytes += entry.data.len() as u64;
                if bytes > kept_bytes && entry.index <= commit {
                    entry.data = bytes::Bytes::new();
                }
            }
        }
    }

    /// Discards all that was read below a gap in the segments or their batches, and starts over.
    fn forget_below(&mut self, gap: SegmentId) {
        self.image = Image::default();
        self.image.mirror.configure(&self.options);
        self.held.clear();
        self.next = None;
        self.proofs = Proofs::default();
        self.stops.retain(|(segment, ..)| *segment >= gap);
        self.damage.take_if(|damage| damage.segment < Some(gap));
    }

    /// Checks that a batch follows the previous one, and buffers it until a later header proves it synced.
    fn take(&mut self, segment: SegmentId, mut batch: Batch) -> Result<(), String> {
        let seq = batch.header.seq;
        check_shape(&batch)?;
        if let Some(gap) = self.gap.take() {
            self.forget_below(gap);
        }
        self.proofs.synced = self.proofs.synced.max(batch.header.synced);
        self.apply_proven()?;
        if batch.offset == 0 {
            while (self.held.pop_back_if(|(_, old)| old.header.seq >= seq)).is_some() {
                self.next = self.next.map(|next| BatchSeq(next.0 - 1));
            }
        }
        if let Err(text) = self.check_chain(&batch.header) {
            // A head that supersedes proven batches contradicts them, and misses none.
            if batch.offset > 0 || seq <= self.proofs.synced || self.damage.is_some() {
                return Err(text);
            }
            self.forget_below(segment);
            let segment = Some(SegmentId(segment.0 - 1));
            self.skipped = Some(Damage { segment, text });
        }
        if self.next.is_none() {
            self.begin(&mut batch);
        }
        self.stops.clear();
        self.next = Some(BatchSeq(seq.0 + 1));
        self.held.push_back((segment, batch));
        Ok(())
    }

    /// Checks that no batch is missing between the last one read and this one.
    fn check_chain(&self, header: &BatchHeader) -> Result<(), String> {
        let (seq, previous, last) = (header.seq, header.previous, self.last_location());
        match self.next {
            None if (self.stops.iter()).any(|(segment, ..)| *segment == previous.0) => {
                Err(self.chain_broken(BatchSeq(seq.0 - 1), seq))
            }
            Some(next) if next != seq => Err(self.chain_broken(next, seq)),
            Some(_) if previous != last => Err(format!(
                "batch {seq} follows one at {previous:?}, and the last one read is at {last:?}"
            )),
            _ => Ok(()),
        }
    }

    fn last_location(&self) -> BatchLocation {
        let last = self.held.back();
        last.map_or(self.proven, |(segment, batch)| (*segment, batch.offset))
    }

    fn chain_broken(&self, next: BatchSeq, found: BatchSeq) -> String {
        let mut text = format!("batch {next} was expected and batch {found} follows");
        if let Some((segment, _, stop)) = self.stops.iter().find(|(_, _, stop)| stop.begun) {
            let why = stop.damage.as_deref().unwrap_or("it lacks a sector");
            text += &format!(
                "; segment {segment} could not be read from byte {} on: {why}",
                stop.offset
            );
        }
        text
    }

    /// Initializes the groups' states from the checkpoints in the first batch that counts. The batches before
    /// it were durable when it was written.
    fn begin(&mut self, batch: &mut Batch) {
        self.proven = batch.header.previous;
        batch.records.retain(|placed| {
            if let Record::Checkpoint(checkpoint) = &placed.record {
                self.image
                    .mirror
                    .begin_with(placed.group, placed.sequence, checkpoint);
            }
            if let Record::Head { incarnation, .. } = &placed.record {
                self.incarnation = *incarnation;
            }
            !is_head(placed)
        });
    }

    fn apply_proven(&mut self) -> Result<(), String> {
        while let Some((segment, batch)) = self
            .held
            .pop_front_if(|(_, batch)| batch.header.seq <= self.proofs.synced)
        {
            self.proven = (segment, batch.offset);
            self.apply(segment, batch)?;
        }
        Ok(())
    }

    fn apply(&mut self, segment: SegmentId, batch: Batch) -> Result<(), String> {
        let end = batch.end();
        for placed in batch.records {
            if let Record::Head {
                incarnation,
                groups,
            } = placed.record
            {
                let known = self.image.mirror.groups.len();
                if groups as usize != known || incarnation < self.incarnation {
                    return Err(format!("{placed}, where {known} groups are known"));
                }
                self.incarnation = incarnation;
            }
            self.image.apply((segment, batch.offset), placed)?;
        }
        self.image.mirror.end_batch(segment, end);
        Ok(())
    }

    /// Ends recovery, and returns the recovered groups.
    ///
    /// # Errors
    /// If synced data is missing or corrupt.
    pub fn finish(mut self) -> Result<Recovered, Damage> {
        if let Some(damage) = self.damage.take() {
            return Err(damage);
        }
        let anywhere = |text: String| Damage {
            segment: None,
            text,
        };
        if self.gap.is_some() {
            let text = "segments are missing before the last ones".to_owned();
            return Err(anywhere(text));
        }
        self.judge_stops()?;
        if self.next.is_none() && self.started {
            return Err(anywhere("the log is gone".to_owned()));
        }
        self.apply_proven().map_err(anywhere)?;
        let end = self.next.unwrap_or(BatchSeq(1));
        let next = self.held.front().map_or(end, |(_, batch)| batch.header.seq);
        let (previous, last) = (self.proven, self.last_location());
        let mirror = self.image.mirror.clone();
        let mut tail = Vec::new();
        for (segment, batch) in std::mem::take(&mut self.held) {
            let kept = batch.records.iter().filter(|placed| !is_head(placed));
            tail.extend(kept.map(|placed| ((segment, batch.offset), placed.clone())));
            self.apply(segment, batch).map_err(anywhere)?;
        }
        let cut = self.stops.iter().find(|(_, _, stop)| stop.begun);
        let first = self.segments.first().copied().unwrap_or(SegmentId(1));
        self.segments.truncate(self.written);
        let next_segment = self.segments.last().map_or(first, |last| last.next());
        let orders = self.image.mirror.orders;
        let hides = self.skipped.is_some() && self.options.planted.has(bugs::HEAD_HIDES_ENTRY);
        let groups = self
            .image
            .into_groups(hides)
            .map_err(|text| match &self.skipped {
                Some(skipped) => anywhere(format!("{}; {text}", skipped.text)),
                None => anywhere(text),
            })?;
        Ok(Recovered {
            orders,
            cut: cut.map(|(segment, _, stop)| Cut {
                segment: *segment,
                offset: stop.offset,
            }),
            groups,
            skipped: self.skipped,
            incarnation: self.incarnation,
            resume: Resume {
                mirror,
                tail,
                next,
                end,
                previous,
                last,
                segments: self.segments,
                next_segment,
            },
        })
    }

    /// Checks that reading stopped at the true end of the log, not at damage: see "Where the log ends" above.
    fn judge_stops(&self) -> Result<(), Damage> {
        let planted = self.options.planted;
        for (segment, expected, stop) in &self.stops {
            let is_proven = self.proofs.cover(*segment, stop.offset);
            let proof = is_proven.then_some("a later batch says that something synced stood here");
            let mut damage = stop.damage.as_deref().or(proof);
            if planted.has(bugs::TORN_TAKEN_FOR_DAMAGE) && stop.begun {
                damage = Some("it is torn");
            } else if planted.has(bugs::DAMAGE_TAKEN_FOR_TORN) {
                damage = None;
            }
            if let Some(why) = damage {
                return Err(Damage {
                    segment: Some(*segment),
                    text: format!("batch {expected} at byte {}: {why}", stop.offset),
                });
            }
        }
        Ok(())
    }
}

fn is_head(placed: &Placed) -> bool {
    matches!(placed.record, Record::Head { .. } | Record::Checkpoint(_))
}

/// Checks that `Head` and checkpoint records open a segment's first batch, and occur nowhere else.
fn check_shape(batch: &Batch) -> Result<(), String> {
    let heads = match batch.records.first().map(|placed| &placed.record) {
        Some(Record::Head { groups, .. }) if batch.offset == 0 => 1 + *groups as usize,
        None | Some(_) if batch.offset == 0 => {
            return Err("a segment that does not open with a head".to_owned());
        }
        _ => 0,
    };
    let leading = batch.records.iter().take_while(|p| is_head(p)).count();
    let all = batch.records.iter().filter(|p| is_head(p)).count();
    if leading != heads || all != heads {
        return Err(format!(
            "batch {} has {all} head records, {heads} are announced",
            batch.header.seq
        ));
    }
    Ok(())
}

/// Fuzz target: arbitrary bytes in any number of segments are read as a log or reported as damage.
pub fn fuzz(bytes: &[u8]) {
    let options = LogOptions::small(8 << 10);
    let mut recovery = Recovery::new(&options, false);
    for (at, chunk) in bytes.chunks(8 << 10).enumerate() {
        recovery.feed(SegmentId(1 + at as u32), chunk);
    }
    if let Ok(recovered) = recovery.finish() {
        let _ = super::Log::restart(options, recovered);
    }
    for line in super::dump(0, SegmentId(1), bytes) {
        let _ = line.to_string();
    }
}

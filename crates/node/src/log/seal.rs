//! Sealing: encodes the queued records as one batch, and reports the results once the batch is synced.
//!
//! Every record passes through one function that numbers it, encodes it and updates the mirror, in this
//! order. So the next segment's head always matches the records before it.

use kvorum_base::GroupId;
use kvorum_manager::OrderNumber;
use kvorum_raft::{HardState, PersistSeq};

use super::frame::{self, BatchAddress, FrameWriter};
use super::segments::{Ahead, Current, Durable, Log, Pending};
use super::{BatchSeq, LogEffect, SegmentId};
use crate::bugs;
use crate::format::wal::{Checkpoint, Placed, Record};

/// Extra capacity in a batch's buffer for commit index records, so that they cause no reallocation.
const COMMITS_HINT_BYTES: usize = 512;

impl Log {
    /// Writes the queued records as one batch at the end of a turn, unless a batch is still in flight. Emits
    /// at most one `Effect::Append`.
    ///
    /// # Panics
    /// If a record cannot follow those before it: consensus or this log is broken.
    pub fn seal(&mut self, effects: &mut Vec<impl From<LogEffect>>) {
        if self.closed {
            return;
        }
        let waiting = !self.pending.is_empty() || self.current.is_none() || self.leaves_segment();
        let free = self.outstanding.is_none();
        if let Some((current, room)) = (free && waiting).then(|| self.choose_position()).flatten() {
            self.write(current, room, effects);
            if self.options.planted.has(bugs::RETIRED_BEFORE_HEAD) && self.is_retiring() {
                let outstanding = self.outstanding.take();
                self.free(effects);
                self.outstanding = outstanding;
            }
        }
        if self.ahead == Ahead::Wanted {
            self.ahead = Ahead::Requested;
            effects.push(LogEffect::PrepareSegment(self.next_segment).into());
        }
    }

    /// Returns the position of the next batch, and the most bytes of pending records that it may take.
    fn choose_position(&mut self) -> Option<(Current, usize)> {
        let first = self.pending.front().map_or(0, |pending| pending.len);
        let room = first.max(self.options.batch_bytes_max as usize);
        let wanted = self.pending_bytes.min(room);
        if let Some(current) = self.current.filter(|_| !self.leaves_segment()) {
            let rest = (self.options.segment_bytes - current.at) as usize;
            let fits = frame::records_that_fit(rest, self.options.sector_bytes as usize);
            // If the next segment is not ready, write the records that fit in the current one.
            if wanted <= fits || (self.ahead != Ahead::Ready && first <= fits) {
                return Some((current, fits.min(room)));
            }
        }
        if self.ahead != Ahead::Ready {
            return None;
        }
        let segment = self.next_segment;
        self.next_segment = segment.next();
        self.ahead = Ahead::Wanted;
        Some((Current { segment, at: 0 }, room))
    }

    fn write(&mut self, current: Current, room: usize, effects: &mut Vec<impl From<LogEffect>>) {
        let address = BatchAddress {
            salt: self.options.salt,
            segment: current.segment,
            offset: current.at,
            sector: self.options.sector_bytes as usize,
        };
        let mut writer =
            FrameWriter::new(address, self.pending_bytes.min(room) + COMMITS_HINT_BYTES);
        if current.at == 0 {
            self.write_head(&mut writer, current.segment);
            self.segments.push_back(current.segment);
        }
        let mut left = room;
        while let Some(pending) = self.pending.pop_front_if(|pending| pending.len <= left) {
            left -= pending.len;
            self.pending_bytes -= pending.len;
            self.write_pending(&mut writer, pending);
        }
        if self.pending.is_empty() {
            self.write_commits(&mut writer, left);
        }
        let (seq, synced) = (self.next, BatchSeq(self.next.0 - 1));
        let frame = writer.finish(seq, synced, self.previous);
        let end = current.at as usize + frame.len();
        assert!(
            end <= self.options.segment_bytes as usize,
            "batch {seq} ends at byte {end} of a segment of {}",
            self.options.segment_bytes
        );
        self.mirror.end_batch(current.segment, end as u32);
        self.current = Some(Current {
            at: end as u32,
            ..current
        });
        self.outstanding = Some(seq);
        self.next = BatchSeq(seq.0 + 1);
        self.previous = (current.segment, current.at);
        effects.push(LogEffect::Append(current.segment, current.at, seq, frame).into());
    }

    fn write_head(&mut self, writer: &mut FrameWriter, segment: SegmentId) {
        let head = Record::Head {
            incarnation: self.incarnation,
            groups: self.mirror.groups.len() as u32,
        };
        let mut bytes = head.encoded_len();
        writer.push(GroupId(0), 0, &head, &mut self.scratch);
        let checkpoints: Vec<(GroupId, Checkpoint)> = self
            .mirror
            .groups
            .iter()
            .map(|(group, mirror)| (*group, mirror.checkpoint()))
            .collect();
        for (group, mut checkpoint) in checkpoints {
            if self.options.planted.has(bugs::VOTE_FREED_WITH_SEGMENT) {
                checkpoint.hard_state = HardState::default();
            }
            let record = Record::Checkpoint(checkpoint);
            bytes += record.encoded_len();
            self.write_record(writer, group, record);
        }
        if self.mirror.orders > OrderNumber::default() {
            let record = Record::Orders(self.mirror.orders);
            bytes += record.encoded_len();
            self.write_record(writer, GroupId(0), record);
        }
        assert!(
            bytes <= self.options.checkpoint_bytes_max as usize,
            "the head of segment {segment} takes {bytes} bytes"
        );
    }

    fn write_pending(&mut self, writer: &mut FrameWriter, pending: Pending) {
        let Pending {
            group,
            mut record,
            seq,
            ..
        } = pending;
        if let Record::Carry {
            checkpoint,
            entries,
        } = &mut record
        {
            let mirror = &self.mirror.groups[&group];
            *checkpoint = mirror.checkpoint();
            let last = entries.last().map(|entry| entry.index);
            assert_eq!(
                last,
                Some(mirror.last()),
                "group {group}: the last entry that is carried"
            );
        }
        if self.recovered_left > 0 {
            // A record rewritten after recovery gets no notice of its own: `Durable::Started` covers it.
            self.recovered_left -= 1;
        } else {
            self.note_outcome(group, &record, seq);
        }
        self.write_record(writer, group, record);
    }

    fn note_outcome(&mut self, group: GroupId, record: &Record, seq: Option<PersistSeq>) {
        let of_record = match record {
            Record::Reset { snapshot, .. } | Record::Snapshot { snapshot, .. } => {
                let number = snapshot.number;
                Some(Durable::Snapshot { group, number })
            }
            Record::Created { .. } => Some(Durable::Created { group }),
            Record::Removed => Some(Durable::Removed { group }),
            Record::Orders(upto) => Some(Durable::Orders(*upto)),
            _ => None,
        };
        self.outcome.extend(of_record);
        let of_group = seq.map(|seq| Durable::Persisted { group, seq });
        self.outcome.extend(of_group);
    }

    /// Numbers a record, encodes it and updates the log's in-memory summary. All records go through here.
    fn write_record(&mut self, writer: &mut FrameWriter, group: GroupId, record: Record) {
        let known = self.mirror.groups.get(&group);
        let sequence = match record.is_of_node() {
            true => 0,
            false => known.map_or(1, |mirror| mirror.sequence_of(&record)),
        };
        if let Some(append) = self.planted_carry(group, &record) {
            writer.push(group, sequence, &append, &mut self.scratch);
        } else {
            writer.push(group, sequence, &record, &mut self.scratch);
        }
        let placed = Placed {
            group,
            sequence,
            record,
        };
        if let Err(broken) = self.mirror.apply(writer.location(), &placed) {
            panic!("{broken}: {placed}");
        }
    }

    /// Injects the test bug `CARRY_TRUNCATES`: rewrites only the oldest segment's entries, as a plain append.
    fn planted_carry(&self, group: GroupId, record: &Record) -> Option<Record> {
        let Record::Carry { entries, .. } = record else {
            return None;
        };
        if !self.options.planted.has(bugs::CARRY_TRUNCATES) {
            return None;
        }
        let mirror = &self.mirror.groups[&group];
        let last = mirror.last_in(mirror.oldest_needed()?)?;
        let old = entries.iter().filter(|entry| entry.index <= last);
        Some(Record::Append(old.cloned().collect()))
    }

    /// Writes the commit indexes from `hint_commit`. No other record may still be queued: if a queued append
    /// replaced entries 17 and 18 and "committed up to 18" were written first, a crash between the two writes
    /// would make the restart apply the replaced entries.
    fn write_commits(&mut self, writer: &mut FrameWriter, mut left: usize) {
        while let Some((group, index)) = self.commits.pop_first() {
            let Some(mirror) = self.mirror.groups.get(&group) else {
                continue;
            };
            let record = Record::Commit(index.min(mirror.last()));
            if index.min(mirror.last()) <= mirror.commit() {
                continue;
            }
            if record.encoded_len() > left {
                self.commits.insert(group, index);
                return;
            }
            left -= record.encoded_len();
            self.write_record(writer, group, record);
        }
    }

    /// Handles the fsync of all batches up to `upto`. Appends the results to `done`, in the order in which
    /// the records were queued, and frees segments.
    ///
    /// # Panics
    /// If that batch was never written.
    pub fn synced(
        &mut self,
        upto: BatchSeq,
        done: &mut Vec<Durable>,
        effects: &mut Vec<impl From<LogEffect>>,
    ) {
        assert!(
            upto < self.next,
            "batch {upto} is said to be synced, the next one is {}",
            self.next
        );
        if self
            .outstanding
            .is_none_or(|outstanding| outstanding > upto)
        {
            return;
        }
        self.outstanding = None;
        self.waits_for_room = false;
        if !self.started && self.recovered_left == 0 {
            self.started = true;
            done.push(Durable::Started);
        }
        done.append(&mut self.outcome);
        self.free(effects);
    }
}

//! The queue of log records that wait for the next batch.
//!
//! Nothing is encoded here: a record's checksum depends on its final position, and a checkpoint on the
//! records before it. The queue holds values, with entries as shared bytes.

use std::sync::Arc;

use kvorum_base::{GroupId, Index, ReplicaId};
use kvorum_manager::OrderNumber;
use kvorum_raft::{Entry, HardState, Membership, Persist, PersistSeq};

use super::segments::{Log, Pending, Recorded};
use crate::bugs;
use crate::format::wal::{Checkpoint, RECORD_HEADER_BYTES, Record, SnapshotRef};

impl Log {
    /// Queues the first record of a group that gets a replica on this node.
    ///
    /// # Panics
    /// If the log already has the group.
    pub fn create_group(
        &mut self,
        group: GroupId,
        replica: ReplicaId,
        membership: Arc<Membership>,
    ) {
        assert!(
            !self.recorded.contains_key(&group),
            "group {group} is created twice"
        );
        let record = Record::Created {
            replica,
            membership,
        };
        self.push(group, record, None);
    }

    pub fn remove_group(&mut self, group: GroupId) {
        if self.recorded.contains_key(&group) {
            self.push(group, Record::Removed, None);
        }
    }

    /// Queues a record which says that this node has finished the shard manager's orders up to `upto`.
    pub fn orders_over(&mut self, upto: OrderNumber) {
        self.orders = self.orders.max(upto);
        self.push(GroupId(0), Record::Orders(upto), None);
    }

    /// Returns the number of the last finished order from the shard manager, even if its record is only
    /// queued.
    #[must_use]
    pub fn orders(&self) -> OrderNumber {
        self.orders
    }

    /// Queues a hard state, entries or a reset that a group's Raft needs persisted. For a reset, `covering`
    /// is the number of the durable snapshot file that replaces the log; otherwise it is ignored.
    ///
    /// # Panics
    /// If the group is unknown, or an entry is larger than the options allow.
    pub fn record(&mut self, group: GroupId, seq: PersistSeq, what: Persist, covering: u64) {
        assert!(
            self.recorded.contains_key(&group),
            "a record of the unknown group {group}"
        );
        let record = match what {
            Persist::HardState(hard_state) => Record::HardState(hard_state),
            Persist::Append(entries) => return self.push_append(group, seq, entries),
            Persist::Reset {
                index,
                term,
                membership,
            } => {
                let snapshot = SnapshotRef {
                    number: covering,
                    index,
                    term,
                };
                self.reset_record(snapshot, membership)
            }
        };
        self.push(group, record, Some(seq));
    }

    fn reset_record(&self, snapshot: SnapshotRef, membership: Arc<Membership>) -> Record {
        match self.options.planted.has(bugs::RESET_MISSING) {
            false => Record::Reset {
                snapshot,
                membership,
            },
            true => Record::Snapshot {
                snapshot,
                membership,
            },
        }
    }

    /// Queues an append, split into several records if it exceeds one batch. A crash in between leaves a
    /// prefix of the entries, which is harmless: a slower disk could have left the same.
    fn push_append(&mut self, group: GroupId, seq: PersistSeq, mut entries: Vec<Entry>) {
        assert!(!entries.is_empty(), "group {group}: an append of nothing");
        let room = self.options.batch_bytes_max as usize - RECORD_HEADER_BYTES;
        loop {
            let mut bytes = 0;
            let fitting = entries.iter().take_while(|entry| {
                bytes += entry.data.len();
                bytes <= room
            });
            let count = fitting.count();
            let first = &entries[0];
            assert!(
                first.data.len() <= self.options.entry_bytes_max as usize,
                "group {group}: entry {first:?} has {} bytes",
                first.data.len()
            );
            if count == entries.len() {
                return self.push(group, Record::Append(entries), Some(seq));
            }
            let later = entries.split_off(count);
            self.push(group, Record::Append(entries), None);
            entries = later;
        }
    }

    /// Returns a group's last written commit index, or else its snapshot's index. The replica is known to
    /// have applied the log up to there.
    pub(crate) fn hinted_commit(&self, group: GroupId) -> Index {
        (self.mirror.groups.get(&group)).map_or(Index::ZERO, |mirror| mirror.commit())
    }

    /// Notes a group's commit index, so that a restart can apply the entries up to it immediately. The index
    /// is written along with the next batch of records, but does not trigger a write itself.
    pub fn hint_commit(&mut self, group: GroupId, index: Index) {
        self.commits.insert(group, index);
    }

    /// Queues a record for a snapshot file that is durable and was read back. Returns false if the file is of
    /// no use: it covers less than the log's current snapshot (another was installed meanwhile), its number
    /// is not higher, or the group is gone.
    ///
    /// A file that covers the same entries is accepted. It may be the replacement for a corrupt older file;
    /// if it were refused, each restart would find the corrupt one again.
    pub fn snapshot_stored(
        &mut self,
        group: GroupId,
        snapshot: SnapshotRef,
        membership: Arc<Membership>,
    ) -> bool {
        let recorded = self.recorded.get(&group);
        let newer = recorded.is_some_and(|recorded| snapshot.replaces(&recorded.snapshot));
        if newer {
            let record = Record::Snapshot {
                snapshot,
                membership,
            };
            self.push(group, record, None);
        }
        newer
    }

    /// Queues a rewrite of a group's whole live state, so that its older segments can be freed. `entries`
    /// must include all entries after the snapshot, up to the last one recorded. Returns false if they do
    /// not, if they do not fit one batch with the queued records, or if the disk is full and little of the
    /// segment is left. Then only a snapshot helps.
    ///
    /// The carry is queued behind the pending records, so when it is written the group's log ends where
    /// `entries` ends. Some may be newer than those recorded, if Raft has replaced entries and not reported
    /// that yet. That is harmless: they are recorded next, and having an entry early promises nothing.
    pub fn carry(&mut self, group: GroupId, mut entries: Vec<Entry>) -> bool {
        let Some(recorded) = self.recorded.get(&group) else {
            return false;
        };
        let covered = recorded.snapshot.index;
        entries.retain(|entry| entry.index > covered);
        let ends = (
            entries.first().map(|entry| entry.index),
            entries.last().map(|entry| entry.index),
        );
        let whole = ends == (Some(covered.next()), Some(recorded.last))
            && entries.len() as u64 == recorded.last - covered;
        // The checkpoint's fields are filled in when the record is written. Only its size matters now.
        let checkpoint = Checkpoint {
            replica: ReplicaId::default(),
            hard_state: HardState::default(),
            snapshot: SnapshotRef::default(),
            last: Index::ZERO,
            commit: Index::ZERO,
            membership: Arc::clone(&recorded.membership),
        };
        let record = Record::Carry {
            checkpoint,
            entries,
        };
        let taken = whole && self.has_room_for(record.encoded_len());
        if taken {
            self.push(group, record, None);
        }
        taken
    }

    /// Updates the group's expected state in `recorded` for a record that is queued and not yet written.
    pub(super) fn note_recorded(&mut self, group: GroupId, record: &Record) {
        if record.is_of_node() {
            return;
        }
        if let Record::Created { membership, .. } = record {
            let created = Recorded {
                snapshot: SnapshotRef::default(),
                membership: Arc::clone(membership),
                last: Index::ZERO,
            };
            self.recorded.insert(group, created);
        }
        let Some(recorded) = self.recorded.get_mut(&group) else {
            return;
        };
        match record {
            Record::Append(entries) => {
                recorded.last = entries.last().map_or(recorded.last, |entry| entry.index);
            }
            Record::Reset {
                snapshot,
                membership,
            } => {
                recorded.snapshot = *snapshot;
                recorded.membership = Arc::clone(membership);
                recorded.last = snapshot.index;
            }
            Record::Snapshot {
                snapshot,
                membership,
            } => {
                recorded.snapshot = *snapshot;
                recorded.membership = Arc::clone(membership);
                recorded.last = recorded.last.max(snapshot.index);
            }
            Record::Removed => {
                self.recorded.remove(&group);
                self.commits.remove(&group);
            }
            Record::Head { .. }
            | Record::Checkpoint(_)
            | Record::Created { .. }
            | Record::HardState(_)
            | Record::Carry { .. }
            | Record::Orders(_)
            | Record::Commit(_) => {}
        }
    }

    pub(super) fn push(&mut self, group: GroupId, record: Record, seq: Option<PersistSeq>) {
        self.note_recorded(group, &record);
        let len = record.encoded_len();
        self.pending_bytes += len;
        self.pending.push_back(Pending {
            group,
            record,
            len,
            seq,
        });
    }
}

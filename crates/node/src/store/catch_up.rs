//! The node's part in catching up: the log that all replicas share, and the memory for snapshots.

use kvorum_base::{GroupId, Index};

use super::{Store, replica_of};
use crate::effect::Level;
use crate::log::LogRead;
use crate::replica::consensus::retention::Allowance;

impl Store {
    /// Has every group keep the log that its members need, and no more.
    pub(crate) fn retain_logs(&mut self) {
        let (shared, data_bytes) = (&self.shared, self.logical_bytes());
        let allowance = Allowance {
            room: self.env.disk_space.room,
            oldest_segment: shared
                .log
                .oldest_segment_within(data_bytes.max(self.env.config.log.target_bytes)),
        };
        for group in &mut self.groups {
            group.retain_log(allowance, &self.env, &mut self.shared);
        }
    }

    /// Records that a group's leader keeps no entries up to `floor` for any member.
    pub(crate) fn hear_log_floor(&mut self, id: GroupId, floor: Index) {
        if let Some(group) =
            replica_of(&mut self.groups, id).filter(|group| !group.raft.is_leader())
        {
            group.raft.retention.set_floor(floor);
        }
    }

    /// Handles the result of reading entries for a follower from the disk.
    pub(crate) fn log_read(&mut self, read: LogRead) {
        let Self { groups, shared, .. } = self;
        shared.log.end_read(&read);
        let Some(group) = groups.iter_mut().find(|group| group.id == read.group) else {
            return;
        };
        match read.result {
            // The replica that asked may have been replaced by a new one meanwhile.
            Ok(entries) if read.base.0 + entries.len() as u64 > group.raft.commit() => {}
            Ok(entries) => {
                shared.out.counters.entries_read += entries.len() as u64;
                group.raft.entries_ready(read.to, read.base, entries);
            }
            Err(reason) => {
                let text = format!(
                    "cannot read {reason}; replica {} gets a snapshot instead",
                    read.to
                );
                shared.out.note(Level::Warn, Some(read.group), text);
                group.raft.entries_refused(read.to);
            }
        }
    }

    /// Checks whether the snapshots being received fit into memory beside the existing states.
    pub(crate) fn watch_received_bytes(&mut self) {
        let received: u64 = self
            .groups
            .iter()
            .map(|group| group.snapshots.received_bytes())
            .sum();
        let limit = self.env.config.memory_bytes_max.unwrap_or(u64::MAX);
        self.env.lacks_room_for_received = received > 0
            && (self.env.is_memory_exhausted || self.memory_bytes() + received > limit);
    }

    pub(crate) fn piece_stored(&mut self, id: GroupId, number: u64) {
        let now_tick = self.env.now_tick;
        if let Some(group) = replica_of(&mut self.groups, id) {
            group.snapshots.piece_stored(number, now_tick);
        }
    }
}

//! The store's disk I/O, for the shared log and the snapshot files: issues writes and handles their results.

use kvorum_base::GroupId;

use super::Store;
use crate::bugs;
use crate::effect::{Discarded, Effect, Level};
use crate::format::chunk::Loaded;
use crate::log::{BatchSeq, Durable, LogRead};
use crate::replica::consensus::retention::Allowance;
use crate::scrub::Scrub;

impl Store {
    /// Emits the effects that send the queued peer messages and write the queued log records.
    pub(crate) fn seal(&mut self, effects: &mut Vec<Effect>) {
        let now_tick = self.env.now_tick;
        self.shared.peers.flush(self.env.clocks.wall(), effects);
        let before = effects.len();
        self.shared.log.seal(effects);
        if self.shared.log.waits_for_segment() {
            self.disk_watch.awaits_segment(now_tick);
        }
        for effect in &effects[before..] {
            if let Effect::Append { frame, upto, .. } = effect {
                if self.env.config.planted.has(bugs::REPORT_BEFORE_SYNC) {
                    self.shared.peers.witness.note_synced(*upto);
                }
                self.shared.out.counters.log_batches += 1;
                self.shared.out.counters.log_bytes += frame.len() as u64;
                self.disk_watch.appended(now_tick);
            }
        }
    }

    pub(crate) fn synced(&mut self, upto: BatchSeq, effects: &mut Vec<Effect>) {
        let (log, out) = (&mut self.shared.log, &mut self.shared.out);
        self.disk_watch.synced(&mut self.groups, &mut self.env, out);
        log.synced(upto, &mut self.durable, effects);
        if log.is_started() {
            self.shared.peers.witness.note_synced(upto);
        }
        for done in self.durable.drain(..) {
            match done {
                Durable::Started => {
                    out.note(Level::Info, None, "the log is ready".to_owned());
                    out.groups_changed = true;
                }
                Durable::Persisted { group, seq } => {
                    if let Some(group) = self.groups.by_id_mut(group) {
                        group.raft.persisted(seq);
                    }
                }
                Durable::Snapshot { group, number } => {
                    if let Some(group) = self.groups.by_id_mut(group) {
                        group.snapshots.file_referred(number, effects);
                    }
                }
                Durable::Removed { group } => self.hosting.removal_synced(group, effects),
                Durable::Orders(upto) => self.hosting.orders_synced(upto),
                Durable::Created { .. } => {}
            }
        }
    }

    /// Makes every group retain the log entries that its lagging members need, and release the rest.
    pub(crate) fn retain_logs(&mut self) {
        let bytes_max = (self.groups.logical_bytes()).max(self.env.config.log.target_bytes);
        let allowance = Allowance {
            room: self.env.disk_space.room,
            oldest_segment: self.shared.log.oldest_segment_within(bytes_max),
        };
        for group in self.groups.iter_mut() {
            group.retain_log(allowance, &self.env, &mut self.shared);
        }
    }

    /// Frees unneeded log segments. A group that still needs entries of the oldest one copies them to the
    /// newest segment, or else is scheduled for a snapshot.
    pub(super) fn free_log(&mut self, effects: &mut Vec<Effect>) {
        let (groups, log) = (&mut self.groups, &mut self.shared.log);
        log.free(effects);
        let files = (groups.iter()).map(|group| group.snapshots.file_bytes(&group.executor));
        let snapshots_bytes = files.sum();
        // Release old segments before the log retries creating a new one, which fails on a full disk.
        for blocker in log.blockers() {
            let Some(group) = groups.by_id_mut(blocker.group) else {
                continue;
            };
            let (raft, executor) = (&group.raft, &group.executor);
            let live = raft.live_entries(blocker.first, blocker.last, executor);
            if live.is_some_and(|entries| log.carry(blocker.group, entries)) {
                self.shared.out.counters.carries += 1;
            } else {
                (group.snapshots).keeps_oldest_segment(snapshots_bytes, executor, &self.env, log);
            }
        }
        log.request_again();
    }

    pub(crate) fn log_read(&mut self, read: LogRead) {
        let Self { groups, shared, .. } = self;
        shared.log.end_read(&read);
        let Some(group) = groups.by_id_mut(read.group) else {
            return;
        };
        match read.result {
            // Discard the result if it reaches past the commit index. That can happen if the replica was
            // recreated during the disk read.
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

    pub(crate) fn scrubbed(&mut self, scrub: Box<Scrub>) {
        (self.scrubber).scrubbed(scrub, &mut self.groups, &self.env, &mut self.shared);
    }

    pub(crate) fn chunk_stored(&mut self, id: GroupId, number: u64) {
        if let Some(group) = self.groups.by_id_mut(id) {
            group.snapshots.chunk_stored(number, self.env.now_tick);
        }
    }

    pub(crate) fn snapshot_stored(
        &mut self,
        id: GroupId,
        number: u64,
        result: Result<u64, String>,
        effects: &mut Vec<Effect>,
    ) {
        let group = self.groups.by_id_mut(id);
        // Ignore the result of an abandoned snapshot: it may have failed because its base file was deleted.
        if (group.as_ref()).is_some_and(|group| group.snapshots.awaits_file(number)) {
            self.last_snapshot.has_failed = result.is_err();
        }
        if result.is_ok() {
            self.last_snapshot.commands = self.shared.out.counters.commands_applied;
            self.last_snapshot.at = self.env.clocks.wall();
        }
        if let Some(group) = group {
            group.snapshot_stored(number, result, effects, &self.env, &mut self.shared);
        } else {
            // The file's replica was deleted meanwhile.
            effects.push(Effect::DropSnapshot { group: id, number });
        }
    }

    pub(crate) fn state_loaded(
        &mut self,
        id: GroupId,
        result: Result<Loaded, String>,
        effects: &mut Vec<Effect>,
    ) {
        match self.groups.by_id_mut(id) {
            Some(group) => group.state_loaded(result, &self.env, &mut self.shared),
            None => effects.push(Effect::Discard(Discarded::new(result))),
        }
        self.groups.update_slots();
    }
}

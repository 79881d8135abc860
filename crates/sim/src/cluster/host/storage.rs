//! A node's disk operations, done as the real server does them: log writes whose fsync completes later,
//! preallocated segments, and snapshots that are written in chunks, renamed and read back.

use std::rc::Rc;
use std::time::Duration;

use kvorum_base::{GroupId, Prng};
use kvorum_node::format::chunk::{ChunkReader, Loaded};
use kvorum_node::format::patch::Progress;
use kvorum_node::format::patch::SnapshotWriter;
use kvorum_node::log::{LogRead, Recovered};
use kvorum_node::replay::{Replay, leave_for_later, needed_snapshots};
use kvorum_node::{BatchSeq, Config, SegmentId};

use super::{End, Host, Incoming, State, SyncedFrame};
use crate::bugs;
use crate::cluster::coverage::Mark;
use crate::cluster::options::{Danger, node_id};
use crate::disk::{Disk, FileName};
use crate::world::{Time, ms};

/// The longest time that a replica's state takes to load in the background after the node starts.
const LATE_LOAD_MS_MAX: u64 = 1_500;

/// One in this many reads of old log entries hits a bad sector, in runs that inject bit flips.
const BAD_READ_ODDS: u64 = 50;

/// A snapshot file that is being received from a leader.
pub(super) struct Arriving {
    bytes: Vec<u8>,
    /// The time at which the disk will have written all chunks received so far.
    written_at: Time,
}

impl Host {
    /// Writes a batch of log records to the page cache, and schedules its fsync.
    pub(super) fn append(
        self: &Rc<Self>,
        state: &mut State,
        upto: BatchSeq,
        segment: SegmentId,
        offset: usize,
        frame: &[u8],
    ) {
        state.disk.write_segment(segment.0, offset, frame);
        let len = frame.len();
        let frame = SyncedFrame {
            segment,
            offset,
            len,
        };
        self.sync_later(state, upto, frame);
    }

    fn sync_later(self: &Rc<Self>, state: &mut State, upto: BatchSeq, frame: SyncedFrame) {
        let cluster = self.cluster();
        let now = cluster.world.now();
        let due = (now + state.disk.sync_time()).max(state.hangs_until);
        let (host, life) = (Rc::clone(self), state.lives);
        // While the disk hangs, report every second log write to the node as stalled by a full disk, so that
        // the node refuses clients' writes. Any part of such a write may still have reached the disk.
        if state.hangs_until > now && upto.0.is_multiple_of(2) {
            let host = Rc::clone(self);
            let tell = move || host.deliver(life, Incoming::NoRoom(upto));
            cluster.world.after(Duration::ZERO, tell);
        }
        if let Some(end) = state.ambush.take() {
            self.strike_before(state, due, end);
        }
        cluster
            .world
            .after(due - now, move || host.sync(life, upto, frame));
    }

    /// Ends the process at a random moment during the fsync that completes at `due`, or just after it.
    fn strike_before(self: &Rc<Self>, state: &mut State, due: Time, end: End) {
        let cluster = self.cluster();
        let around = (due - cluster.world.now()).as_micros() as u64 * 5 / 4;
        let moment = Duration::from_micros(state.prng.below(around + 1));
        let (host, life) = (Rc::clone(self), state.lives);
        cluster.world.after(moment, move || {
            if host.is_in_life(life) {
                let cluster = host.cluster();
                cluster.hit(Mark::Ambushes);
                host.end(end);
                cluster.rise_later(&host);
            }
        });
    }

    /// Completes an fsync that began earlier. If it fails, the process ends.
    fn sync(self: &Rc<Self>, life: u64, upto: BatchSeq, frame: SyncedFrame) {
        let cluster = self.cluster();
        let now = cluster.world.now();
        let mut state = self.state.borrow_mut();
        let runs = state
            .process
            .as_ref()
            .is_some_and(|process| process.life == life);
        if !runs {
            return;
        }
        if state.hangs_until > now {
            let (host, again) = (Rc::clone(self), state.hangs_until - now);
            cluster
                .world
                .after(again, move || host.sync(life, upto, frame));
            return;
        }
        let result = state.disk.sync_segments();
        if result.is_err() {
            cluster.hit(Mark::FailedSyncs);
            cluster.trace(|| format!("node {}: a sync fails", node_id(self.index)));
            if !cluster.options.planted.has(bugs::SYNCED_AFTER_FAILURE) {
                drop(state);
                self.end(End::Killed);
                cluster.rise_later(self);
                return;
            }
        } else {
            state.synced.push_back(frame);
        }
        state.is_begun = true;
        drop(state);
        self.deliver(life, Incoming::Synced(upto));
    }

    pub(super) fn prepare_later(self: &Rc<Self>, state: &mut State, segment: SegmentId) {
        let cluster = self.cluster();
        let delay = Duration::from_micros(state.prng.range(100, 5_000));
        let (host, life) = (Rc::clone(self), state.lives);
        cluster.world.after(delay, move || {
            if !host.is_in_life(life) {
                return;
            }
            let made = {
                let mut state = host.state.borrow_mut();
                let is_there = state.disk.segments().any(|made| made == segment.0);
                is_there || state.disk.prepare_segment(segment.0).is_ok()
            };
            if made {
                host.deliver(life, Incoming::SegmentReady(segment));
            } else {
                host.cluster().hit(Mark::FullDisks);
                host.deliver(life, Incoming::SegmentRefused(segment));
            }
        });
    }

    /// Writes a snapshot file as the real server's background thread does: write the chunks, fsync, rename,
    /// fsync the directory, and check that the file can be read.
    pub(super) fn store_snapshot(
        self: &Rc<Self>,
        state: &mut State,
        group: GroupId,
        number: u64,
        mut writer: Box<SnapshotWriter>,
    ) {
        let cluster = self.cluster();
        let world = cluster.world.clone();
        let (host, life) = (Rc::clone(self), state.lives);
        let mut prng = state.prng.fork();
        drop(cluster.world.spawn(async move {
            let mut bytes = Vec::new();
            loop {
                match host.next_chunk(&mut writer, group) {
                    Ok(Some(chunk)) => bytes.extend_from_slice(&chunk),
                    Ok(None) => break,
                    Err(error) => {
                        return host
                            .deliver(life, Incoming::SnapshotStored(group, number, Err(error)));
                    }
                }
                world
                    .sleep(Duration::from_micros(prng.range(100, 3_000)))
                    .await;
                if !host.is_in_life(life) {
                    return;
                }
            }
            host.finish_file(life, group, number, bytes, prng).await;
        }));
    }

    /// Appends a received chunk to a snapshot file, and finishes the file after the last chunk.
    pub(super) fn store_chunk(
        self: &Rc<Self>,
        state: &mut State,
        file: (GroupId, u64),
        chunk: &[u8],
        is_last: bool,
    ) {
        let cluster = self.cluster();
        let (world, now) = (cluster.world.clone(), cluster.world.now());
        let Some(process) = &mut state.process else {
            return;
        };
        let mut arriving = process.arriving.remove(&file).unwrap_or(Arriving {
            bytes: Vec::new(),
            written_at: now,
        });
        let took = Duration::from_micros(
            state
                .prng
                .range(100, cluster.options.chunk_write_max.as_micros() as u64),
        );
        arriving.bytes.extend_from_slice(chunk);
        arriving.written_at = arriving.written_at.max(now) + took;
        let (host, life, delay) = (Rc::clone(self), state.lives, arriving.written_at - now);
        if !is_last {
            process.arriving.insert(file, arriving);
            return world.after(delay, move || {
                host.deliver(life, Incoming::ChunkStored(file.0, file.1));
            });
        }
        let prng = state.prng.fork();
        drop(cluster.world.spawn(async move {
            world.sleep(delay).await;
            host.finish_file(life, file.0, file.1, arriving.bytes, prng)
                .await;
        }));
    }

    async fn finish_file(
        self: Rc<Self>,
        life: u64,
        group: GroupId,
        number: u64,
        bytes: Vec<u8>,
        mut prng: Prng,
    ) {
        let names = (
            FileName::Unfinished {
                group: group.get(),
                number,
            },
            FileName::Snapshot {
                group: group.get(),
                number,
            },
        );
        let world = self.cluster().world.clone();
        for step in 0..4 {
            if !self.is_in_life(life) {
                return;
            }
            if self
                .snapshot_step(step, &names.0, &names.1, &bytes)
                .is_err()
            {
                self.cluster().hit(Mark::FullDisks);
                let full = Err("no room".to_owned());
                return self.deliver(life, Incoming::SnapshotStored(group, number, full));
            }
            world
                .sleep(Duration::from_micros(prng.range(50, 5_000)))
                .await;
        }
        let stored = Ok(bytes.len() as u64);
        self.deliver(life, Incoming::SnapshotStored(group, number, stored));
    }

    /// Reads old log entries from disk after a random delay. Fails the run if an intact log lacks them.
    pub(super) fn read_log(self: &Rc<Self>, state: &mut State, mut read: Box<LogRead>) {
        let cluster = self.cluster();
        let delay = Duration::from_micros(
            state
                .prng
                .range(50, cluster.options.log_read_max.as_micros() as u64),
        );
        let is_bad = cluster.options.has(Danger::FlipLog) && state.prng.chance(1, BAD_READ_ODDS);
        let (host, life) = (Rc::clone(self), state.lives);
        cluster.world.after(delay, move || {
            if !host.is_in_life(life) {
                return;
            }
            let (segment, offsets) = read.position();
            let offsets = offsets.start as usize..offsets.end as usize;
            let bytes = host.with_disk(|disk| {
                Some(
                    disk.read(&FileName::Segment(segment.0))?
                        .get(offsets)?
                        .to_vec(),
                )
            });
            let mut bytes = bytes.unwrap_or_default();
            if is_bad {
                host.cluster().hit(Mark::BadReads);
                bytes.iter_mut().step_by(97).for_each(|byte| *byte ^= 1);
            }
            read.decode(Ok(&bytes));
            if let Some(reason) = read
                .failure()
                .filter(|_| !is_bad && !host.state.borrow().was_flipped)
            {
                let text = format!("node {} cannot read {reason}", node_id(host.index));
                host.cluster().fail("intact-log", text);
            }
            host.deliver(life, Incoming::LogRead(read));
        });
    }

    fn next_chunk(
        &self,
        writer: &mut SnapshotWriter,
        group: GroupId,
    ) -> Result<Option<Vec<u8>>, String> {
        loop {
            match writer.progress().map_err(|error| error.to_string())? {
                Progress::Chunk(chunk) => return Ok(Some(chunk)),
                Progress::Done => return Ok(None),
                Progress::WantsBase(number) => {
                    let state = self.state.borrow();
                    let base =
                        snapshot_file(&state.disk, group, number).ok_or("its base is not there")?;
                    writer.feed_base(base).map_err(|error| error.to_string())?;
                }
            }
        }
    }

    fn snapshot_step(
        &self,
        step: u32,
        draft: &FileName,
        name: &FileName,
        bytes: &[u8],
    ) -> Result<(), ()> {
        let disk = &mut self.state.borrow_mut().disk;
        match step {
            0 => disk.write_file(draft.clone(), bytes).map_err(|_| ()),
            1 => disk.sync_file(draft).map_err(|_| ()),
            2 => {
                disk.rename(draft, name.clone());
                Ok(())
            }
            _ => {
                disk.sync_directory();
                assert_eq!(disk.read(name), Some(bytes), "a snapshot read back");
                Ok(())
            }
        }
    }

    /// Schedules background loading for the replicas whose state the node does not need in order to start.
    pub(super) fn load_later(
        self: &Rc<Self>,
        state: &mut State,
        config: &Config,
        recovered: &mut Recovered,
    ) {
        let named = needed_snapshots(recovered);
        let file_bytes = |group| {
            let file = named
                .get(&group)
                .and_then(|number| snapshot_file(&state.disk, group, *number));
            file.map_or(0, |bytes| bytes.len() as u64)
        };
        let later = leave_for_later(config, recovered, file_bytes);
        if !later.groups.is_empty() {
            self.load_after_a_while(state, config.clone(), later);
        }
    }

    pub(super) fn load_after_a_while(
        self: &Rc<Self>,
        state: &mut State,
        config: Config,
        later: Recovered,
    ) {
        let most_ms = *state.prng.pick(&[5, 100, LATE_LOAD_MS_MAX]).expect("one");
        let delay = ms(state.prng.below(most_ms));
        let (host, life) = (Rc::clone(self), state.lives);
        self.cluster().world.after(delay, move || {
            if !host.is_in_life(life) {
                return;
            }
            let states = host
                .replay(&host.state.borrow().disk, &config, later)
                .finish_late();
            for (group, result) in states {
                host.cluster().hit(Mark::LateLoads);
                host.deliver(life, Incoming::StateLoaded(group, Box::new(result)));
            }
        });
    }

    /// Loads the snapshots on `disk`, and rereads the log to apply the entries that `recovered` lacks.
    pub(super) fn replay(&self, disk: &Disk, config: &Config, recovered: Recovered) -> Replay {
        let read = |(group, number)| (group, self.read_snapshot(disk, config, group, number));
        let snapshots = needed_snapshots(&recovered).into_iter().map(read).collect();
        let mut replay = Replay::new(config, recovered, snapshots);
        if !replay.is_done() {
            self.cluster().hit(Mark::Replays);
        }
        for segment in disk.segments() {
            if !replay.is_done() {
                replay.feed(
                    SegmentId(segment),
                    disk.read(&FileName::Segment(segment))
                        .expect("a listed segment"),
                );
            }
        }
        replay
    }

    fn read_snapshot(
        &self,
        disk: &Disk,
        config: &Config,
        group: GroupId,
        number: u64,
    ) -> Result<Loaded, String> {
        let mut reader = ChunkReader::new(group, config.hash_key);
        let bytes = snapshot_file(disk, group, number).ok_or("it is not there")?;
        reader.feed(bytes).map_err(|error| error.to_string())?;
        if let Some(base) = reader.wanted_base() {
            let fed = reader.feed_base(snapshot_file(disk, group, base).unwrap_or_default());
            // The simulator corrupts only the newest snapshot, so an incremental one's base must be readable.
            if let Err(error) = fed {
                self.cluster().fail(
                    "intact-log",
                    format!("patch {number} of group {group} does not fit file {base}: {error}"),
                );
                return Err(error.to_string());
            }
            self.cluster().hit(Mark::PatchesRead);
        }
        reader.finish().map_err(|error| error.to_string())
    }
}

fn snapshot_file(disk: &Disk, group: GroupId, number: u64) -> Option<&[u8]> {
    disk.read(&FileName::Snapshot {
        group: group.get(),
        number,
    })
}

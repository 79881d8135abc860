//! What a process asks of its disk, done as the real shell does it: a write, and a sync that comes back
//! later; segments made ahead; snapshots written in pieces, renamed and read back.

use std::rc::Rc;
use std::time::Duration;

use kvorum_base::{Bug, GroupId};
use kvorum_node::format::chunk::{ChunkReader, Loaded};
use kvorum_node::format::patch::Progress;
use kvorum_node::group::snapshot::SnapshotWriter;
use kvorum_node::log::Recovered;
use kvorum_node::replay::{Replay, leave_for_later, needed_snapshots};
use kvorum_node::{BatchSeq, Config, SegmentId};

use super::{End, Host, Incoming, State, SyncedFrame};
use crate::cluster::coverage::Mark;
use crate::cluster::options::node_id;
use crate::disk::{Disk, FileName};
use crate::world::{Time, ms};

/// The longest time that a state takes to load after the start.
const LATE_LOAD_MS_MAX: u64 = 1_500;

impl Host {
    /// Writes a frame of the log, as far as the page cache; its sync comes back later.
    pub(super) fn append(
        self: &Rc<Self>,
        state: &mut State,
        upto: BatchSeq,
        (segment, offset): (SegmentId, usize),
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
        // Every second batch that meets a hanging disk waits for room instead. The disk holds the same in
        // both cases, any part of the batch; but the node is told, and refuses writes.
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

    /// Ends the process while a sync is under way, or just after it has come back.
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

    /// The sync that began earlier comes back, well or not.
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
            if !cluster.options.planted.has(Bug::SyncedAfterFailure) {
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

    /// Writes a snapshot file as the bulk thread does: pieces, sync, rename, sync of the directory,
    /// and a look whether it can be read.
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
                match host.next_piece(&mut writer, group) {
                    Ok(Some(piece)) => bytes.extend_from_slice(&piece),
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
            for step in 0..4 {
                if host.snapshot_step(step, &names, &bytes).is_err() {
                    host.cluster().hit(Mark::FullDisks);
                    let full = Err("no room".to_owned());
                    host.deliver(life, Incoming::SnapshotStored(group, number, full));
                    return;
                }
                world
                    .sleep(Duration::from_micros(prng.range(50, 5_000)))
                    .await;
                if !host.is_in_life(life) {
                    return;
                }
            }
            let stored = Ok(bytes.len() as u64);
            host.deliver(life, Incoming::SnapshotStored(group, number, stored));
        }));
    }

    fn next_piece(
        &self,
        writer: &mut SnapshotWriter,
        group: GroupId,
    ) -> Result<Option<Vec<u8>>, String> {
        loop {
            match writer.progress().map_err(|error| error.to_string())? {
                Progress::Piece(piece) => return Ok(Some(piece)),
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
        (draft, name): &(FileName, FileName),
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

    /// Loads the states that a start can do without, from the disk as it is some time after the start.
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
        if later.groups.is_empty() {
            return;
        }
        let most_ms = *state.prng.pick(&[5, 100, LATE_LOAD_MS_MAX]).expect("one");
        let delay = ms(state.prng.below(most_ms));
        let (host, life, config) = (Rc::clone(self), state.lives, config.clone());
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

    /// The states of a directory, with the entries applied that the first reading has shed.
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
            // Only the newest file has bits flipped, and a base never goes before its patch.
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

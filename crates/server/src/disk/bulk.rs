//! Snapshot files, written slowly by one thread.
//!
//! ```text
//! DIR/snapshots/group-1-snapshot-7       durable and read back
//! DIR/snapshots/group-1-snapshot-8.tmp   being written; removed at the next start
//! ```
//!
//! A file written at full speed holds up the log's own syncs for hundreds of milliseconds. So it goes
//! in steps of 256 KiB to 1 MiB, each synced, with pauses that keep to a [`Pace`]. Then the file is read
//! back from the disk in the same way, since the log behind a snapshot is freed on its word. Last it gets its
//! name, and the directory is synced. Another thread removes old files, so that their room does not wait for
//! the next snapshot.
//!
//! No piece stays in the system's cache (`direct.rs`).

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use kvorum_base::GroupId;
use kvorum_base::crc::{crc32c, crc32c_from};
use kvorum_node::format::patch::Progress;
use kvorum_node::format::pieces::ChunkError;
use kvorum_node::group::snapshot::SnapshotWriter;

use super::direct::{Aligned, PAGE_BYTES, READ_BYTES, Reading, uncache};
use super::faults::Faults;
use super::pages::Pages;
use super::removal::Remover;
use super::space::{keep_ballast, maybe_drop_ballast};
use super::{make_dir, spawn, sync_dir};
use crate::mail::{DiskReport, Mail, Mailbox};
use crate::metrics::{Counter, Metrics};
use crate::sockets::TICK;

/// Name of the directory of snapshot files.
pub const SNAPSHOT_DIR: &str = "snapshots";

/// Reading so many bytes back counts as writing one.
const READ_PER_WRITTEN: u64 = 4;

/// A step takes no further piece beyond this.
const STEP_BYTES_MAX: u64 = 1 << 20;

/// A snapshot to store.
#[derive(Debug)]
struct Job {
    group: GroupId,
    number: u64,
    writer: Box<SnapshotWriter>,
    is_awaited: bool,
}

/// The handle on the bulk thread.
#[derive(Debug)]
pub struct Bulk {
    jobs: Sender<Job>,
    removals: Sender<(GroupId, u64)>,
    writing: Arc<AtomicBool>,
    granted: Arc<AtomicU64>,
    awaited: Arc<AtomicUsize>,
    /// The limit in force, and that of the settings.
    bandwidth: Arc<AtomicU64>,
    bandwidth_given: u64,
}

impl Bulk {
    /// Starts the thread; removes what an earlier one left half written.
    pub(super) fn start(
        dir: &Path,
        remover: Remover,
        bandwidth: u64,
        faults: Faults,
        metrics: Arc<Metrics>,
        mailbox: Mailbox,
    ) -> io::Result<Self> {
        make_dir(dir)?;
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            let path = entry.path();
            if path.extension().is_some_and(|extension| extension == "tmp") {
                std::fs::remove_file(path)?;
            } else if let Ok(when) = entry.metadata().and_then(|metadata| metadata.modified()) {
                metrics.snapshot_from(when);
                let _ = faults.take_room(entry.metadata()?.len());
            }
        }
        let removals = start_removals(dir.to_owned(), remover, faults.clone())?;
        let (jobs, queue) = channel();
        let writing = Arc::new(AtomicBool::new(false));
        let awaited = Arc::new(AtomicUsize::new(0));
        let granted = Arc::new(AtomicU64::new(u64::MAX));
        let (bandwidth_given, bandwidth) = (bandwidth, Arc::new(AtomicU64::new(bandwidth)));
        let worker = Worker {
            granted: granted.clone(),
            dir: dir.to_owned(),
            bandwidth: bandwidth.clone(),
            faults,
            metrics,
            mailbox,
            writing: writing.clone(),
            awaited: awaited.clone(),
        };
        spawn("kvorum-bulk", move || worker.run(&queue))?;
        Ok(Self {
            jobs,
            removals,
            writing,
            granted,
            awaited,
            bandwidth,
            bandwidth_given,
        })
    }

    /// Whether a snapshot is being written now.
    #[must_use]
    pub fn is_writing(&self) -> bool {
        self.writing.load(Ordering::Relaxed)
    }

    pub(super) fn grant(&self, rate: Option<u64>, bandwidth: Option<u64>) {
        self.bandwidth
            .store(bandwidth.unwrap_or(self.bandwidth_given), Ordering::Relaxed);
        self.granted
            .store(rate.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(super) fn store(
        &self,
        group: GroupId,
        number: u64,
        writer: Box<SnapshotWriter>,
        is_awaited: bool,
    ) {
        self.awaited
            .fetch_add(usize::from(is_awaited), Ordering::Relaxed);
        let _ = self.jobs.send(Job {
            group,
            number,
            writer,
            is_awaited,
        });
    }

    pub(super) fn remove(&self, group: GroupId, number: u64) {
        let _ = self.removals.send((group, number));
    }
}

fn start_removals(
    dir: PathBuf,
    remover: Remover,
    faults: Faults,
) -> io::Result<Sender<(GroupId, u64)>> {
    let (removals, queue) = channel();
    spawn("kvorum-unlink", move || {
        for (group, number) in queue {
            let path = path_of(&dir, group, number);
            let bytes = path.metadata().map_or(0, |metadata| metadata.len());
            // A file that cannot be removed takes room and does no harm.
            match remover.remove(&path) {
                Ok(()) => faults.give_room(bytes),
                // An unwanted snapshot is dropped whether or not it could be written.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => tracing::warn!("cannot remove {}: {error}", path.display()),
            }
        }
    })?;
    Ok(removals)
}

/// Where a snapshot's file is.
#[must_use]
pub fn path_of(dir: &Path, group: GroupId, number: u64) -> PathBuf {
    dir.join(format!("group-{group}-snapshot-{number}"))
}

/// The snapshots in the directory.
///
/// # Errors
/// As the system says.
pub fn list(dir: &Path) -> io::Result<Vec<(GroupId, u64)>> {
    make_dir(dir)?;
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let name = entry?.file_name();
        let parsed = name
            .to_str()
            .and_then(|name| name.strip_prefix("group-"))
            .and_then(|rest| rest.split_once("-snapshot-"))
            .and_then(|(group, number)| Some((GroupId(group.parse().ok()?), number.parse().ok()?)));
        found.extend(parsed);
    }
    found.sort();
    Ok(found)
}

/// The size of a group's largest snapshot file: of the base, if the newest is a patch.
pub(super) fn bytes_of(dir: &Path, group: GroupId) -> u64 {
    let all = list(dir).unwrap_or_default().into_iter();
    all.filter(|(of, _)| *of == group)
        .filter_map(|(_, number)| path_of(dir, group, number).metadata().ok())
        .map(|metadata| metadata.len())
        .max()
        .unwrap_or(0)
}

/// A snapshot file that is read from its beginning. Errors name it.
#[derive(Debug)]
pub(super) struct SnapshotFile {
    path: PathBuf,
    file: Option<Reading>,
    buffer: Aligned,
}

impl SnapshotFile {
    pub(super) fn new(dir: &Path, group: GroupId, number: u64) -> Self {
        Self {
            path: path_of(dir, group, number),
            file: None,
            buffer: Aligned::default(),
        }
    }

    /// Hands the next bytes on, and says how many they were: none at the end.
    pub(super) fn feed(
        &mut self,
        to: impl FnOnce(&[u8]) -> Result<(), ChunkError>,
    ) -> Result<usize, String> {
        let fed = self.read().map(|bytes| to(bytes).map(|()| bytes.len()));
        let fed = fed.map_err(|error| self.failed(&error))?;
        fed.map_err(|error| self.failed(&error))
    }

    fn read(&mut self) -> io::Result<&[u8]> {
        let file = self
            .file
            .take()
            .map_or_else(|| Reading::open(&self.path), Ok)?;
        self.file.insert(file).next(&mut self.buffer)
    }

    pub(super) fn failed(&self, error: &dyn std::fmt::Display) -> String {
        format!("{}: {error}", self.path.display())
    }
}

struct Worker {
    dir: PathBuf,
    bandwidth: Arc<AtomicU64>,
    faults: Faults,
    metrics: Arc<Metrics>,
    mailbox: Mailbox,
    writing: Arc<AtomicBool>,
    granted: Arc<AtomicU64>,
    /// How many files are still to be written for which a replica waits.
    awaited: Arc<AtomicUsize>,
}

impl Worker {
    fn run(&self, jobs: &Receiver<Job>) {
        keep_ballast(&self.dir);
        for Job {
            group,
            number,
            mut writer,
            is_awaited,
        } in jobs
        {
            self.writing.store(true, Ordering::Relaxed);
            maybe_drop_ballast(&self.dir);
            let result = self.store(group, number, self.pieces_of(group, &mut writer));
            keep_ballast(&self.dir);
            self.writing.store(false, Ordering::Relaxed);
            self.awaited
                .fetch_sub(usize::from(is_awaited), Ordering::Relaxed);
            if let Ok(bytes) = result {
                self.metrics.snapshot_stored(bytes);
            }
            self.mailbox.send(Mail::Disk(DiskReport::SnapshotStored {
                group,
                number,
                result: result.map_err(|error| error.to_string()),
            }));
        }
    }

    /// The pieces of a file. A part of a patch's base counts as an empty one.
    fn pieces_of<'a>(
        &'a self,
        group: GroupId,
        writer: &'a mut SnapshotWriter,
    ) -> impl FnMut() -> io::Result<Option<Vec<u8>>> + 'a {
        let mut base = None;
        move || match writer.progress().map_err(io::Error::other)? {
            Progress::Piece(piece) => Ok(Some(piece)),
            Progress::WantsBase(number) => {
                let base = base.get_or_insert_with(|| SnapshotFile::new(&self.dir, group, number));
                base.feed(|bytes| writer.feed_base(bytes))
                    .map_err(io::Error::other)?;
                Ok(Some(Vec::new()))
            }
            Progress::Done => Ok(None),
        }
    }

    fn store(
        &self,
        group: GroupId,
        number: u64,
        pieces: impl FnMut() -> io::Result<Option<Vec<u8>>>,
    ) -> io::Result<u64> {
        let path = path_of(&self.dir, group, number);
        let temporary = path.with_extension("tmp");
        let mut room = 0;
        let result = self
            .write_paced(&temporary, &mut room, pieces)
            .and_then(|(bytes, crc)| {
                read_back(&temporary, bytes, crc, self.pace())?;
                std::fs::rename(&temporary, &path)?;
                sync_dir(&self.dir)?;
                Ok(bytes)
            });
        if result.is_err() {
            let _ = std::fs::remove_file(&temporary);
            let _ = std::fs::remove_file(&path);
            self.faults.give_room(room);
        }
        result
    }

    /// Bytes written and their CRC.
    fn write_paced(
        &self,
        path: &Path,
        room: &mut u64,
        mut pieces: impl FnMut() -> io::Result<Option<Vec<u8>>>,
    ) -> io::Result<(u64, u32)> {
        let file = Arc::new(super::private_file().truncate(true).open(path)?);
        let mut pages = Pages::of(file.clone(), path, u64::MAX);
        let mut pace = self.pace();
        let (mut bytes, mut crc) = (0, crc32c(b""));
        let (mut unsynced, mut begin) = (0, Instant::now());
        while let Some(piece) = pieces()? {
            if piece.is_empty() {
                pace.give_way(READ_BYTES as u64 / READ_PER_WRITTEN, begin.elapsed());
                begin = Instant::now();
                continue;
            }
            self.faults.take_room(piece.len() as u64)?;
            *room += piece.len() as u64;
            pages.write(&piece, bytes)?;
            bytes += piece.len() as u64;
            unsynced += piece.len() as u64;
            crc = crc32c_from(crc, &piece);
            if unsynced >= pace.step_bytes() {
                pages.sync()?;
                uncache(&file, bytes);
                pace.give_way(std::mem::take(&mut unsynced), begin.elapsed());
                begin = Instant::now();
            }
        }
        pace.give_way(unsynced, begin.elapsed());
        file.set_len(bytes)?;
        file.sync_all()?;
        // Or the read-back could find the last page in the cache, and not check it on the disk.
        uncache(&file, bytes.next_multiple_of(PAGE_BYTES as u64));
        Ok((bytes, crc))
    }

    fn pace(&self) -> Pace<'_> {
        Pace {
            bandwidth: self.bandwidth.load(Ordering::Relaxed).max(1),
            log_bytes: &self.metrics.log_bytes,
            log_bytes_before: self.metrics.log_bytes.get(),
            logged_in_step: 0,
            granted: &self.granted,
            awaited: &self.awaited,
        }
    }
}

/// How fast a file is written or read. Three limits, and the slowest one holds:
///
/// - A bandwidth.
/// - Pauses are never shorter than the step before took. On a busy machine steps take longer, and so others
///   get their turn.
/// - Twice as fast as the log grows, and what clients leave besides. A snapshot begins when the log has as
///   many bytes as the last one, and must be done before as many have come again. This
///   one does not hold while a replica waits for a file, its own or one behind it: the log grows meanwhile by
///   what the replica will have to be sent, and beyond some of that the primary would give it up.
struct Pace<'a> {
    bandwidth: u64,
    log_bytes: &'a Counter,
    log_bytes_before: u64,
    logged_in_step: u64,
    granted: &'a AtomicU64,
    awaited: &'a AtomicUsize,
}

impl Pace<'_> {
    /// After how many bytes to sync and pause. Clients wait less behind a short step, but on a slow disk only
    /// long ones keep up with a fast log.
    fn step_bytes(&self) -> u64 {
        let is_free = self.granted.load(Ordering::Relaxed) == u64::MAX;
        match is_free || self.awaited.load(Ordering::Relaxed) > 0 {
            true => STEP_BYTES_MAX,
            false => STEP_BYTES_MAX.min(2 * self.logged_in_step),
        }
    }

    /// Pauses after a step that took this long.
    fn give_way(&mut self, len: u64, took: Duration) {
        let mut pause = time_for(len, self.bandwidth).saturating_sub(took).max(took);
        let (mut owed, mut passed) = (len, took);
        self.logged_in_step = 0;
        while owed > 0 {
            std::thread::sleep(pause);
            if self.awaited.load(Ordering::Relaxed) > 0 {
                return;
            }
            let (log_bytes, granted) = (self.log_bytes.get(), self.granted.load(Ordering::Relaxed));
            let grown = log_bytes - std::mem::replace(&mut self.log_bytes_before, log_bytes);
            self.logged_in_step += grown;
            let earned = (std::mem::take(&mut passed) + pause).as_secs_f64() * granted as f64;
            owed = owed.saturating_sub(2 * grown).saturating_sub(earned as u64);
            pause = TICK;
        }
    }
}

fn time_for(bytes: u64, bandwidth: u64) -> Duration {
    Duration::from_secs_f64(bytes as f64 / bandwidth as f64)
}

/// Reads the file from the disk, not from memory, and compares.
fn read_back(path: &Path, bytes: u64, crc: u32, mut pace: Pace<'_>) -> io::Result<()> {
    // A file system that answers from memory all the same makes the check weaker, not wrong.
    let (mut file, mut buffer) = (Reading::open(path)?, Aligned::default());
    let (mut read, mut read_crc) = (0, crc32c(b""));
    loop {
        let begin = Instant::now();
        let piece = file.next(&mut buffer)?;
        if piece.is_empty() {
            break;
        }
        read += piece.len() as u64;
        read_crc = crc32c_from(read_crc, piece);
        pace.give_way(piece.len() as u64 / READ_PER_WRITTEN, begin.elapsed());
    }
    if (read, read_crc) == (bytes, crc) {
        return Ok(());
    }
    Err(io::Error::new(
        io::ErrorKind::InvalidData,
        format!("{} does not read back as written", path.display()),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TempDir;
    use std::sync::mpsc;
    use tokio::sync::Notify;

    fn worker(dir: &TempDir, faults: Faults) -> (Worker, mpsc::Receiver<Mail>) {
        let (mailbox, mail) = Mailbox::new(Arc::new(Notify::new()));
        let worker = Worker {
            granted: Arc::new(u64::MAX.into()),
            dir: dir.path().to_owned(),
            bandwidth: Arc::new(u64::MAX.into()),
            faults,
            metrics: Arc::new(Metrics::default()),
            mailbox,
            writing: Arc::default(),
            awaited: Arc::default(),
        };
        (worker, mail)
    }

    fn three_pieces() -> impl FnMut() -> io::Result<Option<Vec<u8>>> {
        let mut left = (0..3u8).rev();
        move || Ok(left.next().map(|byte| vec![byte; 1000]))
    }

    #[test]
    fn a_snapshot_is_there_whole_under_its_name() {
        let dir = TempDir::new("bulk");
        let (worker, _mail) = worker(&dir, Faults::default());
        assert_eq!(
            worker.store(GroupId(1), 7, three_pieces()).expect("stored"),
            3000
        );
        assert_eq!(list(dir.path()).expect("listed"), [(GroupId(1), 7)]);
        let bytes = std::fs::read(path_of(dir.path(), GroupId(1), 7)).expect("bytes");
        assert_eq!((bytes.len(), bytes[0], bytes[2999]), (3000, 2, 0));
    }

    #[test]
    fn a_full_disk_leaves_nothing() {
        let dir = TempDir::new("bulk");
        let (worker, _mail) = worker(&dir, Faults::with_room(2500));
        assert!(worker.store(GroupId(1), 7, three_pieces()).is_err());
        assert_eq!(
            std::fs::read_dir(dir.path()).expect("a directory").count(),
            0
        );
        worker
            .faults
            .take_room(2500)
            .expect("the room is free again");
    }

    #[test]
    fn a_changed_byte_is_noticed() {
        let dir = TempDir::new("bulk");
        let (worker, _mail) = worker(&dir, Faults::default());
        let read_back = |bytes, crc| read_back(&dir.path().join("file"), bytes, crc, worker.pace());
        let path = dir.path().join("file");
        std::fs::write(&path, b"hello").expect("written");
        read_back(5, crc32c(b"hello")).expect("the same");
        assert!(read_back(5, crc32c(b"hellO")).is_err());
        assert!(read_back(4, crc32c(b"hell")).is_err());
    }

    #[test]
    fn steps_are_short_only_beside_clients_that_write_little() {
        let step_after = |logged, granted, awaited| {
            let log_bytes = Counter::default();
            let mut pace = Pace {
                bandwidth: u64::MAX,
                log_bytes: &log_bytes,
                log_bytes_before: 0,
                logged_in_step: STEP_BYTES_MAX,
                granted: &AtomicU64::new(granted),
                awaited: &AtomicUsize::new(awaited),
            };
            log_bytes.add(logged);
            pace.give_way(1, Duration::ZERO);
            pace.step_bytes()
        };
        assert_eq!(step_after(1000, 1 << 20, 0), 2000);
        assert_eq!(step_after(1 << 30, 1 << 20, 0), STEP_BYTES_MAX);
        assert_eq!(step_after(1000, u64::MAX, 0), STEP_BYTES_MAX);
        assert_eq!(step_after(1000, 1 << 20, 1), STEP_BYTES_MAX);
    }
}

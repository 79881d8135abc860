//! Writes snapshot files at a limited rate: the node's own snapshots on one thread, and each that arrives
//! from a primary on a thread of its own.
//!
//! ```text
//! DIR/snapshots/group-1-snapshot-7       durable and read back
//! DIR/snapshots/group-1-snapshot-8.tmp   being written; removed at the next start
//! ```
//!
//! A file written at full speed delays the log's syncs by hundreds of milliseconds. So it is written in steps
//! of 256 KiB to 1 MiB, each synced, with pauses that keep to a [`Pace`]. Then the file is read back from the
//! disk in the same way, since the log that a snapshot covers will be deleted. Last it is renamed, and the
//! directory is synced. Another thread removes old files, so that freeing their space does not wait for the
//! next snapshot.
//!
//! No chunk stays in the page cache (`direct.rs`).

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_base::GroupId;
use kvorum_base::crc::{crc32c, crc32c_from};
use kvorum_node::format::framing::ChunkError;
use kvorum_node::format::patch::Progress;
use kvorum_node::format::patch::SnapshotWriter;

use super::direct::{Aligned, PAGE_BYTES, READ_BYTES, Reading, uncache};
use super::faults::Faults;
use super::pace::{Limits, Pace};
use super::pages::Pages;
use super::removal::Remover;
use super::space::{keep_ballast, maybe_drop_ballast};
use super::{make_dir, sync_dir};
use crate::mail::{DiskReport, Mail, Mailbox};
use crate::metrics::Metrics;
use crate::threads::spawn;

pub const SNAPSHOT_DIR: &str = "snapshots";

/// For rate limiting, this many bytes read from a snapshot file count as one byte written.
const READ_PER_WRITTEN: u64 = 4;

#[derive(Debug)]
struct Job {
    group: GroupId,
    number: u64,
    writer: Box<SnapshotWriter>,
    /// Dropping the matching `Arc` cancels the job, so that an unwanted snapshot does not hold on to memory.
    wanted: Weak<()>,
}

/// A chunk of an incoming snapshot file, and whether it is the last.
type Chunk = (Bytes, bool);

/// The handle on the threads that write and remove snapshot files.
#[derive(Debug)]
pub struct Bulk {
    jobs: Sender<Job>,
    removals: Sender<(GroupId, u64)>,
    /// A channel to the writing thread of each snapshot that is being received. If it closes before the last
    /// chunk, the thread deletes its file.
    arriving: BTreeMap<(GroupId, u64), Sender<Chunk>>,
    /// For each group, the number of the last snapshot queued for writing. Dropping the `Arc` cancels the
    /// write.
    wanted: BTreeMap<GroupId, (u64, Arc<()>)>,
    worker: Worker,
}

impl Bulk {
    /// Removes half-written files of an earlier process, and starts the threads.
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
        let worker = Worker {
            dir: dir.to_owned(),
            limits: Arc::new(Limits::new(bandwidth)),
            faults,
            metrics,
            mailbox,
            writing: Arc::default(),
            yields: true,
        };
        let own = worker.clone();
        spawn("kvorum-bulk", move || own.run(&queue))?;
        Ok(Self {
            jobs,
            removals,
            arriving: BTreeMap::new(),
            wanted: BTreeMap::new(),
            worker,
        })
    }

    #[must_use]
    pub fn is_writing(&self) -> bool {
        self.worker.writing.load(Ordering::Relaxed) > 0
    }

    /// Sets the write rate limits in bytes a second. `rate` is the disk bandwidth that clients leave unused,
    /// or `None` for no limit. `bandwidth`, if given, overrides `--snapshot-bandwidth`.
    pub(crate) fn grant(&self, rate: Option<u64>, bandwidth: Option<u64>) {
        self.worker.limits.grant(rate, bandwidth);
    }

    /// Queues a snapshot file for writing. A `DiskReport` follows.
    pub(crate) fn store(&mut self, group: GroupId, number: u64, writer: Box<SnapshotWriter>) {
        let token = Arc::new(());
        let wanted = Arc::downgrade(&token);
        self.wanted.insert(group, (number, token));
        let _ = self.jobs.send(Job {
            group,
            number,
            writer,
            wanted,
        });
    }

    /// Appends a chunk to an incoming snapshot file. A `DiskReport` follows.
    pub(crate) fn store_chunk(
        &mut self,
        file: (GroupId, u64),
        chunk: Bytes,
        is_last: bool,
    ) -> io::Result<()> {
        if !self.arriving.contains_key(&file) {
            let (sender, chunks) = channel();
            let worker = Worker {
                yields: false,
                ..self.worker.clone()
            };
            let (group, number) = file;
            spawn("kvorum-receive", move || {
                worker.receive(group, number, &chunks);
            })?;
            self.arriving.insert(file, sender);
        }
        // Sending fails only if the thread has ended, and then it has reported its error.
        let _ = self.arriving[&file].send((chunk, is_last));
        if is_last {
            self.arriving.remove(&file);
        }
        Ok(())
    }

    /// Stops writing a snapshot file, and removes it.
    pub(crate) fn abandon(&mut self, group: GroupId, number: u64) {
        self.arriving.remove(&(group, number));
        self.wanted
            .retain(|of, (own, _)| (*of, *own) != (group, number));
    }

    pub(crate) fn remove(&self, group: GroupId, number: u64) {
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
            // A failure is only logged: a leftover snapshot file wastes disk space, but does no harm.
            match remover.remove(&path) {
                Ok(()) => faults.give_room(bytes),
                // The file may not exist: removal is also requested for snapshots whose write failed.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => tracing::warn!("cannot remove {}: {error}", path.display()),
            }
        }
    })?;
    Ok(removals)
}

#[must_use]
pub fn path_of(dir: &Path, group: GroupId, number: u64) -> PathBuf {
    dir.join(format!("group-{group}-snapshot-{number}"))
}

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

/// Returns the size of a group's largest snapshot file: the full one, if the newest is incremental.
pub(super) fn bytes_of(dir: &Path, group: GroupId) -> u64 {
    let all = list(dir).unwrap_or_default().into_iter();
    all.filter(|(of, _)| *of == group)
        .filter_map(|(_, number)| path_of(dir, group, number).metadata().ok())
        .map(|metadata| metadata.len())
        .max()
        .unwrap_or(0)
}

/// A sequential reader of a snapshot file. Its errors include the file's path.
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

    /// Reads the next chunk and passes it to `to`. Returns its length, which is 0 at the end of the file.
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

#[derive(Clone, Debug)]
struct Worker {
    dir: PathBuf,
    limits: Arc<Limits>,
    faults: Faults,
    metrics: Arc<Metrics>,
    mailbox: Mailbox,
    /// The number of snapshot files that are being written.
    writing: Arc<AtomicUsize>,
    /// True if this worker uses only the bandwidth that clients leave unused.
    yields: bool,
}

impl Worker {
    fn run(&self, jobs: &Receiver<Job>) {
        keep_ballast(&self.dir);
        for mut job in jobs {
            let mut chunks = self.chunks_of(job.group, &mut job.writer);
            self.store_and_report(job.group, job.number, || match job.wanted.upgrade() {
                Some(_) => chunks(),
                None => Err(io::Error::other("the node has abandoned it")),
            });
        }
    }

    fn receive(&self, group: GroupId, number: u64, chunks: &Receiver<Chunk>) {
        let mut is_complete = false;
        self.store_and_report(group, number, || {
            if is_complete {
                return Ok(None);
            }
            let (chunk, is_last) = chunks
                .recv()
                .map_err(|_| io::Error::other("its transfer broke off"))?;
            is_complete = is_last;
            self.mailbox
                .send(Mail::Disk(DiskReport::ChunkStored { group, number }));
            Ok(Some(chunk))
        });
    }

    fn store_and_report(
        &self,
        group: GroupId,
        number: u64,
        chunks: impl FnMut() -> io::Result<Option<Bytes>>,
    ) {
        self.writing.fetch_add(1, Ordering::Relaxed);
        maybe_drop_ballast(&self.dir);
        let result = self.store(group, number, chunks);
        keep_ballast(&self.dir);
        self.writing.fetch_sub(1, Ordering::Relaxed);
        if let Ok(bytes) = result {
            self.metrics.snapshot_stored(bytes);
        }
        self.mailbox.send(Mail::Disk(DiskReport::SnapshotStored {
            group,
            number,
            result: result.map_err(|error| error.to_string()),
        }));
    }

    /// Returns a function that yields the snapshot's chunks. For an incremental snapshot, a call may only
    /// read more of the base snapshot. It then yields an empty chunk.
    fn chunks_of<'a>(
        &'a self,
        group: GroupId,
        writer: &'a mut SnapshotWriter,
    ) -> impl FnMut() -> io::Result<Option<Bytes>> + 'a {
        let mut base = None;
        move || match writer.progress().map_err(io::Error::other)? {
            Progress::Chunk(chunk) => Ok(Some(chunk.into())),
            Progress::WantsBase(number) => {
                let base = base.get_or_insert_with(|| SnapshotFile::new(&self.dir, group, number));
                base.feed(|bytes| writer.feed_base(bytes))
                    .map_err(io::Error::other)?;
                Ok(Some(Bytes::new()))
            }
            Progress::Done => Ok(None),
        }
    }

    fn store(
        &self,
        group: GroupId,
        number: u64,
        chunks: impl FnMut() -> io::Result<Option<Bytes>>,
    ) -> io::Result<u64> {
        let path = path_of(&self.dir, group, number);
        let temporary = path.with_extension("tmp");
        let mut room = 0;
        let result = self
            .write_paced(&temporary, &mut room, chunks)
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

    /// Writes the chunks to `path` at a limited rate. Returns the number of bytes written and their CRC.
    fn write_paced(
        &self,
        path: &Path,
        room: &mut u64,
        mut chunks: impl FnMut() -> io::Result<Option<Bytes>>,
    ) -> io::Result<(u64, u32)> {
        let file = Arc::new(super::private_file().truncate(true).open(path)?);
        let mut pages = Pages::of(file.clone(), path, u64::MAX);
        let mut pace = self.pace();
        let (mut bytes, mut crc) = (0, crc32c(b""));
        let (mut unsynced, mut took) = (0, Duration::ZERO);
        loop {
            let asked = Instant::now();
            let Some(chunk) = chunks()? else { break };
            // The rate limiter pauses in proportion to the time spent working. Encoding a chunk of a local
            // snapshot counts as work; waiting for a chunk from the primary does not.
            let begin = if self.yields { asked } else { Instant::now() };
            if chunk.is_empty() {
                pace.give_way(READ_BYTES as u64 / READ_PER_WRITTEN, begin.elapsed());
                continue;
            }
            self.faults.take_room(chunk.len() as u64)?;
            *room += chunk.len() as u64;
            pages.write(&chunk, bytes)?;
            bytes += chunk.len() as u64;
            unsynced += chunk.len() as u64;
            crc = crc32c_from(crc, &chunk);
            if unsynced < pace.step_bytes() {
                took += begin.elapsed();
                continue;
            }
            pages.sync()?;
            uncache(&file, bytes);
            pace.give_way(
                std::mem::take(&mut unsynced),
                std::mem::take(&mut took) + begin.elapsed(),
            );
        }
        pace.give_way(unsynced, took);
        file.set_len(bytes)?;
        file.sync_all()?;
        // Evict the file from the page cache, so that `read_back` checks even its last page on the disk.
        uncache(&file, bytes.next_multiple_of(PAGE_BYTES as u64));
        Ok((bytes, crc))
    }

    fn pace(&self) -> Pace<'_> {
        Pace::new(&self.limits, self.yields.then_some(&self.metrics.log_bytes))
    }
}

/// Reads the file back from the disk, bypassing the page cache, and checks its length and CRC.
fn read_back(path: &Path, bytes: u64, crc: u32, mut pace: Pace<'_>) -> io::Result<()> {
    // If the file system cannot bypass its cache, this check cannot detect faults of the disk itself.
    let (mut file, mut buffer) = (Reading::open(path)?, Aligned::default());
    let (mut read, mut read_crc) = (0, crc32c(b""));
    loop {
        let begin = Instant::now();
        let chunk = file.next(&mut buffer)?;
        if chunk.is_empty() {
            break;
        }
        read += chunk.len() as u64;
        read_crc = crc32c_from(read_crc, chunk);
        pace.give_way(chunk.len() as u64 / READ_PER_WRITTEN, begin.elapsed());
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
            dir: dir.path().to_owned(),
            limits: Arc::new(Limits::new(u64::MAX)),
            faults,
            metrics: Arc::new(Metrics::default()),
            mailbox,
            writing: Arc::default(),
            yields: true,
        };
        (worker, mail)
    }

    fn three_chunks() -> impl FnMut() -> io::Result<Option<Bytes>> {
        let mut left = (0..3u8).rev();
        move || Ok(left.next().map(|byte| vec![byte; 1000].into()))
    }

    #[test]
    fn a_snapshot_is_there_whole_under_its_name() {
        let dir = TempDir::new("bulk");
        let (worker, _mail) = worker(&dir, Faults::default());
        assert_eq!(
            worker.store(GroupId(1), 7, three_chunks()).expect("stored"),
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
        assert!(worker.store(GroupId(1), 7, three_chunks()).is_err());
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
    fn a_file_that_arrives_is_kept_only_with_its_last_piece() {
        for (is_last, files) in [(true, 1), (false, 0)] {
            let dir = TempDir::new("bulk");
            let (worker, mail) = worker(&dir, Faults::default());
            let worker = Worker {
                dir: dir.path().join(SNAPSHOT_DIR),
                ..worker
            };
            make_dir(&worker.dir).expect("made");
            let (sender, chunks) = channel();
            for is_last in [false, is_last] {
                sender.send((vec![7; 1000].into(), is_last)).expect("sent");
            }
            drop(sender);
            worker.receive(GroupId(1), 7, &chunks);
            let reports: Vec<Mail> = mail.try_iter().collect();
            let [_, _, Mail::Disk(DiskReport::SnapshotStored { result, .. })] = &reports[..] else {
                panic!("{reports:?}");
            };
            assert_eq!(result.clone().ok(), is_last.then_some(2000));
            assert_eq!(
                std::fs::read_dir(&worker.dir).expect("listed").count(),
                files
            );
        }
    }
}

//! All disk I/O of a node, on background threads.
//!
//! - The **log thread** writes a batch to its segment and syncs it. The event loop may do that itself when
//!   blocking delays no one ([`sync_policy`]).
//! - The **segments thread** creates segment files ahead of need, and recycles them ([`segments`]).
//! - The **bulk thread** writes snapshot files, slowly ([`bulk`]).
//! - A **receive thread** writes each snapshot file that arrives from a primary.
//! - The **read thread** reads old entries for followers (`log_reader`).
//! - The **scrub thread** rereads the files in search of damage (`scrubber`).
//! - The **graphs thread** keeps the cache files of search indexes (`graphs`).
//! - The **unlink thread** removes the names of old snapshot files.
//! - The **removal thread** frees the blocks of removed files, slowly too (`removal`).
//! - The **evidence thread** records how far nodes have synced (`evidence`), and the **files thread** checks
//!   that the files still exist (`presence`).
//!
//! A write to a full disk is retried until there is space (`writer`). Any other failed write of the log, and
//! every failed sync of it, is fatal: [`DiskReport::Failed`] goes to the event loop, and the process ends
//! without another reply.

pub mod bulk;
mod direct;
mod evidence;
pub mod faults;
mod graphs;
pub mod late;
mod log_reader;
mod pace;
mod pages;
pub(crate) mod presence;
mod removal;
mod scrubber;
pub mod segments;
mod space;
pub mod startup;
pub mod sync_policy;
mod writer;

use std::fs::{DirBuilder, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use bytes::Bytes;
use kvorum_node::Discarded;
use kvorum_node::graph_files::GraphFiles;
use kvorum_node::log::LogRead;
use kvorum_node::replay::Reload;
use kvorum_node::scrub::Scrub;
use kvorum_node::{BatchSeq, SegmentId};

use crate::config::SyncMode;
use crate::identity::KeptManifest;
use crate::mail::{DiskReport, Mail, Mailbox};
use crate::metrics::Metrics;
use crate::threads::spawn;
use faults::Faults;
use segments::SegmentFiles;
use sync_policy::{SyncPolicy, Turn, Where};
use writer::{LogWriter, Unwritten};

/// The pause before an operation is retried on a full disk.
const ROOM_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub struct Append {
    pub segment: SegmentId,
    pub offset: u32,
    pub upto: BatchSeq,
    pub frame: Bytes,
}

/// A request to the thread that creates and frees the log's segment files.
#[derive(Debug)]
enum SegmentJob {
    Make(SegmentId),
    Free(SegmentId),
}

/// The event loop's handle on its disk threads.
#[derive(Debug)]
pub struct Disk {
    writer: Arc<LogWriter>,
    policy: SyncPolicy,
    appends: Sender<Append>,
    segments: Sender<SegmentJob>,
    pub(crate) bulk: bulk::Bulk,
    pub(crate) evidence: evidence::Keeper,
    pub(crate) presence: Arc<presence::Presence>,
    reads: Sender<Box<LogRead>>,
    scrubs: Sender<Box<Scrub>>,
    graphs: Sender<GraphFiles>,
    discards: Sender<Discarded>,
    files: Arc<SegmentFiles>,
    snapshot_dir: PathBuf,
    mailbox: Mailbox,
    /// The number of log batches that were passed to the log thread, and are not yet reported as durable.
    outstanding: u64,
}

impl Disk {
    /// Returns the node's manifest, which is shared with the log's writer.
    pub(crate) fn manifest(&self) -> Arc<std::sync::Mutex<KeptManifest>> {
        Arc::clone(&self.writer.manifest)
    }

    pub fn start(
        files: SegmentFiles,
        manifest: KeptManifest,
        snapshots: &Path,
        options: DiskOptions,
        metrics: Arc<Metrics>,
        mailbox: &Mailbox,
    ) -> io::Result<Self> {
        let files = Arc::new(files);
        let writer = Arc::new(LogWriter::new(
            files.clone(),
            manifest,
            options.faults.clone(),
            metrics.clone(),
        ));
        let (appends, log_jobs) = channel();
        let (segments, segment_jobs) = channel();
        let (log_writer, log_mailbox) = (writer.clone(), mailbox.clone());
        spawn("kvorum-log", move || {
            log_writer.run(&log_jobs, &log_mailbox);
        })?;
        if let Some(nodes) = options.nodes_here {
            let watch = space::Watch::new(files.clone(), snapshots, options.faults.clone(), nodes);
            let mailbox = mailbox.clone();
            spawn("kvorum-space", move || watch.run(&mailbox))?;
        }
        let remover = files.remover().clone();
        let (made, reports) = (files.clone(), mailbox.clone());
        spawn("kvorum-segments", move || {
            run_segments(&made, &segment_jobs, &reports);
        })?;
        let ((reads, read_jobs), read, reports) = (channel(), files.clone(), mailbox.clone());
        spawn("kvorum-read", move || {
            log_reader::run(&read, &read_jobs, &reports);
        })?;
        let bulk = bulk::Bulk::start(
            snapshots,
            remover,
            options.snapshot_bandwidth,
            options.faults,
            metrics,
            mailbox.clone(),
        )?;
        let (discards, discarded) = channel();
        spawn("kvorum-drop", move || discarded.into_iter().for_each(drop))?;
        Ok(Self {
            policy: SyncPolicy::new(options.sync),
            appends,
            segments,
            bulk,
            evidence: evidence::Keeper::start(above(snapshots))?,
            presence: presence::Presence::start(files.clone(), snapshots)?,
            reads,
            scrubs: scrubber::start(
                files.clone(),
                snapshots,
                writer.manifest.clone(),
                mailbox.clone(),
            )?,
            graphs: graphs::start(above(snapshots), mailbox.clone())?,
            writer,
            discards,
            files,
            snapshot_dir: snapshots.to_owned(),
            mailbox: mailbox.clone(),
            outstanding: 0,
        })
    }

    /// Passes a batch to the log thread, which reports when it is durable. If the sync policy chooses inline,
    /// returns the batch instead: the event loop then calls [`Disk::append_here`] after its other work.
    pub fn begin(&mut self, append: Append, turn: Turn) -> Option<Append> {
        let turn = Turn {
            frame_bytes: append.frame.len(),
            bulk_writing: self.bulk.is_writing(),
            ..turn
        };
        // If the log thread still has an earlier batch, this one must queue behind it.
        if self.policy.choose(turn) == Where::Inline && self.outstanding == 0 {
            return Some(append);
        }
        self.hand_to_log_thread(append);
        None
    }

    fn hand_to_log_thread(&mut self, append: Append) {
        self.outstanding += 1;
        let _ = self.appends.send(append);
    }

    /// Writes and syncs a batch on the calling thread, and returns its number. Returns `None` if the disk is
    /// full: the log thread then waits for space, and a `DiskReport` follows.
    ///
    /// # Errors
    /// If the write or the sync failed: the process must end.
    pub fn append_here(&mut self, append: Append) -> Result<Option<BatchSeq>, String> {
        assert_eq!(self.outstanding, 0, "batches are written in their order");
        match self.writer.append(&append) {
            Ok(()) => {
                self.writer.metrics.inline_syncs.one();
                self.observe();
                Ok(Some(append.upto))
            }
            Err(Unwritten::NoRoom(_)) => {
                self.hand_to_log_thread(append);
                Ok(None)
            }
            Err(Unwritten::Failed(error)) => Err(error),
        }
    }

    /// Has the log writer store this feature level in the manifest before the next log batch, so that older
    /// binaries refuse the directory. A snapshot at the new level may safely be written before that, since no
    /// process reads it until the log refers to it.
    pub fn raise_level(&self, level: u32) {
        self.writer.raise_level(level);
    }

    pub fn work_on_graphs(&self, job: GraphFiles) {
        let _ = self.graphs.send(job);
    }

    /// Tells the sync policy that this loop iteration answered reads, which an inline fsync would delay.
    pub fn saw_reads(&mut self) {
        self.policy.saw_reads();
    }

    /// Records that the log thread has reported one more log batch as durable.
    pub fn reported(&mut self) {
        self.outstanding -= 1;
        self.observe();
    }

    fn observe(&mut self) {
        if let Some(nanos) = self.writer.usual_nanos() {
            self.policy.observe(nanos);
        }
    }

    /// Asks a background thread to create a log segment's file. It reports the result in a `DiskReport`.
    pub fn prepare(&self, segment: SegmentId) {
        let _ = self.segments.send(SegmentJob::Make(segment));
    }

    /// Asks a background thread to recycle or remove the file of a log segment.
    pub fn free(&self, segment: SegmentId) {
        let _ = self.segments.send(SegmentJob::Free(segment));
    }

    /// Asks a background thread to read old log entries from the disk. A `DiskReport` follows.
    pub fn read_log(&self, read: Box<LogRead>) {
        let _ = self.reads.send(read);
    }

    /// Asks a background thread to check a piece of a file. A `DiskReport` follows.
    pub fn scrub(&self, scrub: Box<Scrub>) {
        let _ = self.scrubs.send(scrub);
    }

    /// Reloads a shard's state on a new thread. A `DiskReport` follows.
    pub fn load_state(&self, reload: Reload) -> io::Result<()> {
        let (files, dir) = (self.files.clone(), self.snapshot_dir.clone());
        let mailbox = self.mailbox.clone();
        spawn("kvorum-load", move || {
            let (config, recovered) = reload.unpack();
            late::LateLoad::new(config, recovered, &files, &dir).run(&mailbox);
        })
    }

    /// Drops a large value on another thread, so that freeing it does not block the event loop.
    pub fn discard(&self, discarded: Discarded) {
        let _ = self.discards.send(discarded);
    }
}

#[derive(Clone, Debug)]
pub struct DiskOptions {
    /// How many nodes share the disk's free space; `None` disables the monitoring of free space.
    pub nodes_here: Option<u32>,
    pub sync: SyncMode,
    /// The bandwidth limit for writing snapshots, in bytes a second.
    pub snapshot_bandwidth: u64,
    pub faults: Faults,
}

fn run_segments(files: &SegmentFiles, jobs: &Receiver<SegmentJob>, mailbox: &Mailbox) {
    while let Ok(job) = jobs.recv() {
        let report = match job {
            SegmentJob::Make(segment) => match files.make(segment) {
                Ok(()) => DiskReport::SegmentReady(segment),
                Err(error) if segments::is_full(&error) => DiskReport::SegmentRefused(segment),
                Err(error) => {
                    DiskReport::Failed(format!("making log segment {segment} failed: {error}"))
                }
            },
            SegmentJob::Free(segment) => match files.free(segment) {
                Ok(()) => continue,
                Err(error) => {
                    DiskReport::Failed(format!("freeing log segment {segment} failed: {error}"))
                }
            },
        };
        let failed = matches!(report, DiskReport::Failed(_));
        mailbox.send(Mail::Disk(report));
        if failed {
            return;
        }
    }
}

/// Fsyncs a directory, which makes the names in it durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    std::fs::File::open(dir)?.sync_all()
}

/// Creates a directory and its missing parents durably. Each parent is synced, or a power cut could lose the
/// new directory with all synced files in it. Only the owner may enter a new directory.
pub fn make_dir(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let above = above(dir);
    make_dir(above)?;
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && dir.is_dir() => {}
        made => made?,
    }
    sync_dir(above)
}

/// The mode of data files: they hold keys, values, secrets and hashes of passwords.
const FILE_MODE: u32 = 0o600;

/// Options that open a file for writing, and create a missing one for its owner alone.
#[must_use]
pub fn private_file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).create(true).mode(FILE_MODE);
    options
}

fn above(path: &Path) -> &Path {
    path.parent()
        .filter(|dir| !dir.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

/// Replaces a small file atomically and durably: a crash leaves either the old or the new content.
///
/// # Errors
/// If a system call fails; the old file is then still in place.
pub fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    use std::io::Write;
    let temporary = path.with_extension("tmp");
    let mut file = private_file().truncate(true).open(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    std::fs::rename(&temporary, path)?;
    sync_dir(above(path))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::identity::Manifest;
    use crate::testing::{TempDir, manifest};
    use tokio::sync::Notify;

    const BYTES: u64 = 8192;

    struct Rig {
        disk: Disk,
        mail: Receiver<Mail>,
        dir: TempDir,
    }

    fn rig(sync: SyncMode) -> Rig {
        let dir = TempDir::new("disk");
        let faults = Faults::with_file(dir.path().join("faults"));
        let files = SegmentFiles::open(dir.path(), 0, BYTES, faults.clone()).expect("open");
        let (mailbox, mail) = Mailbox::new(Arc::new(Notify::new()));
        let options = DiskOptions {
            nodes_here: None,
            sync,
            snapshot_bandwidth: 1 << 30,
            faults,
        };
        let snapshots = dir.path().join(bulk::SNAPSHOT_DIR);
        let kept = KeptManifest::new(dir.path(), manifest());
        let disk = Disk::start(files, kept, &snapshots, options, Arc::default(), &mailbox)
            .expect("started");
        disk.prepare(SegmentId(1));
        let rig = Rig { disk, mail, dir };
        assert_matches!(rig.report(), DiskReport::SegmentReady(SegmentId(1)));
        rig
    }

    impl Rig {
        fn report(&self) -> DiskReport {
            match self
                .mail
                .recv_timeout(Duration::from_secs(20))
                .expect("a report")
            {
                Mail::Disk(report) => report,
                other => panic!("{other:?}"),
            }
        }

        /// Submits a log batch as the event loop does, and expects a report that the disk is full.
        fn finds_no_room(&mut self, number: u64) {
            if let Some(here) = self.disk.begin(append(number), Turn::default()) {
                assert_eq!(self.disk.append_here(here), Ok(None));
            }
            assert_matches!(self.report(), DiskReport::NoRoom(upto) if upto.0 == number);
        }

        fn is_written(&self, number: u8) -> bool {
            let path = segments::path_of(self.dir.path(), 0, SegmentId(1));
            std::fs::read(path).expect("bytes")[512 * usize::from(number)] == number
        }

        fn fault(&self, text: &str) {
            std::fs::write(self.dir.path().join("faults"), text).expect("written");
        }
    }

    fn append(number: u64) -> Append {
        Append {
            segment: SegmentId(1),
            offset: 512 * number as u32,
            upto: BatchSeq(number),
            frame: Bytes::from(vec![number as u8; 512]),
        }
    }

    #[test]
    fn the_log_thread_reports_batches_in_order() {
        let mut rig = rig(SyncMode::Helper);
        for number in 1..=3 {
            assert!(rig.disk.begin(append(number), Turn::default()).is_none());
        }
        for number in 1..=3 {
            assert_matches!(rig.report(), DiskReport::Synced(BatchSeq(upto)) if upto == number);
            rig.disk.reported();
        }
        let bytes = std::fs::read(rig.dir.path().join("lane-0/wal-0000000001")).expect("bytes");
        assert_eq!((bytes[512], bytes[1536], bytes.len() as u64), (1, 3, BYTES));
    }

    #[test]
    fn inline_waits_for_its_turn() {
        let mut rig = rig(SyncMode::Inline);
        let here = rig
            .disk
            .begin(append(1), Turn::default())
            .expect("to be done here");
        assert_eq!(rig.disk.append_here(here), Ok(Some(BatchSeq(1))));
        rig.disk.outstanding = 1;
        assert!(
            rig.disk.begin(append(2), Turn::default()).is_none(),
            "one is with the log thread"
        );
    }

    #[test]
    fn after_a_failed_sync_nothing_more_is_reported() {
        let mut rig = rig(SyncMode::Helper);
        rig.fault("sync-fail");
        rig.disk.begin(append(1), Turn::default());
        rig.disk.begin(append(2), Turn::default());
        assert_matches!(rig.report(), DiskReport::Failed(_));
        rig.fault("");
        assert!(rig.mail.recv_timeout(Duration::from_millis(50)).is_err());
    }

    #[test]
    fn a_failed_write_here_is_an_error() {
        let mut rig = rig(SyncMode::Inline);
        rig.fault("write-fail");
        let here = rig
            .disk
            .begin(append(1), Turn::default())
            .expect("to be done here");
        assert!(
            rig.disk
                .append_here(here)
                .expect_err("failed")
                .contains("segment 1")
        );
    }

    #[test]
    fn a_write_without_room_is_repeated() {
        for mode in [SyncMode::Helper, SyncMode::Inline] {
            let mut rig = rig(mode);
            rig.fault("write-full");
            rig.finds_no_room(1);
            rig.fault("");
            assert_matches!(rig.report(), DiskReport::Synced(BatchSeq(1)));
            assert!(rig.is_written(1));
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_batch_waits_until_the_manifest_has_room() {
        for (mode, rise) in [
            (SyncMode::Helper, 1),
            (SyncMode::Inline, 1),
            (SyncMode::Helper, 0),
        ] {
            let (mut rig, level) = (rig(mode), kvorum_kv::LEVEL_FLOOR + rise);
            let temporary = rig.dir.path().join("MANIFEST.tmp");
            std::os::unix::fs::symlink("/dev/full", &temporary).expect("a link");
            rig.disk.raise_level(level);
            rig.finds_no_room(1);
            // The manifest records a higher feature level before the batch, and that the log exists after it.
            assert_eq!(rig.is_written(1), rise == 0);
            std::fs::remove_file(temporary).expect("removed");
            assert_matches!(rig.report(), DiskReport::Synced(BatchSeq(1)));
            let stored = Manifest::load(rig.dir.path())
                .expect("read")
                .expect("there");
            assert_eq!((stored.level, stored.log_begun), (level, true));
            assert!(rig.is_written(1));
        }
    }

    #[test]
    fn a_directory_is_made_with_those_above_it() {
        let dir = TempDir::new("disk");
        let deep = dir.path().join("one/two/three");
        make_dir(&deep).expect("made");
        make_dir(&deep).expect("it is there");
        assert!(deep.is_dir());
        std::fs::write(deep.join("file"), b"").expect("written");
        make_dir(&deep.join("file")).expect_err("a file is in its place");
        make_dir(&deep.join("file/four")).expect_err("a file is above it");
    }

    #[test]
    fn a_small_file_is_replaced_whole() {
        let dir = TempDir::new("disk");
        let path = dir.path().join("file");
        replace_file(&path, b"one").expect("written");
        replace_file(&path, b"two").expect("written");
        assert_eq!(std::fs::read(&path).expect("bytes"), b"two");
        assert_eq!(std::fs::read_dir(dir.path()).expect("entries").count(), 1);
    }
}

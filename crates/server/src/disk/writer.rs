//! Makes a batch of the log durable, and updates the manifest before and after it as needed.
//!
//! A segment's blocks are all reserved or written, but a file system that copies on write (btrfs, ZFS, XFS
//! with reflinks) needs new ones to overwrite them. A *write* that finds the disk full has lost nothing: the
//! batch is still in memory, and is written again, whole and at the same offset. A crash in between leaves a
//! torn batch, as any crash may. The manifest is rewritten from its first byte at each attempt.
//!
//! A *sync* of the log that fails is never repeated, whatever its reason. A kernel reports a lost write once
//! and then forgets it: the next sync would "succeed" for both.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use kvorum_node::{LEVEL_FIRST, SegmentId};

use super::faults::Faults;
use super::pages::Pages;
use super::segments::{SegmentFiles, is_full};
use super::{Append, ROOM_PAUSE};
use crate::identity::KeptManifest;
use crate::mail::{DiskReport, Mail, Mailbox};
use crate::metrics::Metrics;

/// Why a batch is not durable, with a sentence for the operator.
#[derive(Debug)]
pub(super) enum Unwritten {
    /// The disk is full. The same batch may be retried.
    NoRoom(String),
    /// The write or the fsync failed for another reason than a full disk. The process must exit.
    Failed(String),
}

/// Writes batches and syncs them, on the log thread or on the event loop's, one at a time.
#[derive(Debug)]
pub(super) struct LogWriter {
    files: Arc<SegmentFiles>,
    pub(super) manifest: Arc<Mutex<KeptManifest>>,
    /// The log segment to which the last batch was written, and the writer of its file.
    pages: Mutex<Option<(SegmentId, Pages)>>,
    /// The feature level that the manifest must record before the next log batch is written. An atomic, since
    /// the event loop must not wait for the manifest's mutex while an fsync hangs.
    level: AtomicU32,
    faults: Faults,
    pub(super) metrics: Arc<Metrics>,
    /// How long the last log batch took to write and sync; 0 if it also zeroed blocks, which takes longer.
    usual_nanos: AtomicU64,
    /// True once a write or a sync of the log has failed. Any further write then panics.
    failed: AtomicBool,
}

impl LogWriter {
    pub(super) fn new(
        files: Arc<SegmentFiles>,
        manifest: KeptManifest,
        faults: Faults,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self {
            files,
            manifest: Arc::new(Mutex::new(manifest)),
            pages: Mutex::new(None),
            level: AtomicU32::new(LEVEL_FIRST),
            faults,
            metrics,
            usual_nanos: AtomicU64::new(0),
            failed: AtomicBool::new(false),
        }
    }

    pub(super) fn raise_level(&self, level: u32) {
        self.level.fetch_max(level, Ordering::AcqRel);
    }

    /// Runs the log thread: writes, syncs and reports each batch, until one fails.
    pub(super) fn run(&self, appends: &Receiver<Append>, mailbox: &Mailbox) {
        for append in appends {
            if let Err(error) = self.append_when_there_is_room(&append, mailbox) {
                return mailbox.send(Mail::Disk(DiskReport::Failed(error)));
            }
            mailbox.send(Mail::Disk(DiskReport::Synced(append.upto)));
        }
    }

    fn append_when_there_is_room(&self, append: &Append, mailbox: &Mailbox) -> Result<(), String> {
        let mut has_waited = false;
        while let Err(unwritten) = self.append(append) {
            match unwritten {
                Unwritten::Failed(error) => return Err(error),
                Unwritten::NoRoom(_) if has_waited => {}
                Unwritten::NoRoom(error) => {
                    tracing::error!("{error}. Writes are refused until there is room on the disk");
                    mailbox.send(Mail::Disk(DiskReport::NoRoom(append.upto)));
                    has_waited = true;
                }
            }
            self.files.remove_a_free_file();
            std::thread::sleep(ROOM_PAUSE);
        }
        if has_waited {
            tracing::info!("the disk has room again");
        }
        Ok(())
    }

    /// Returns the last log batch's write and sync time; `None` if zeroing disk blocks in advance skewed it.
    pub(super) fn usual_nanos(&self) -> Option<u64> {
        Some(self.usual_nanos.load(Ordering::Relaxed)).filter(|nanos| *nanos > 0)
    }

    /// Makes one attempt to write and sync a batch.
    pub(super) fn append(&self, append: &Append) -> Result<(), Unwritten> {
        assert!(
            !self.failed.load(Ordering::Acquire),
            "a write after a failed one"
        );
        let mut manifest = self.manifest.lock().unwrap_or_else(PoisonError::into_inner);
        let of_manifest = |error| self.write_error("the manifest", &error);
        let level = self.level.load(Ordering::Acquire);
        manifest.level_is_raised(level).map_err(of_manifest)?;
        let begin = Instant::now();
        let went_ahead = self.write_and_sync(append)?;
        let nanos = u64::try_from(begin.elapsed().as_nanos()).unwrap_or(u64::MAX);
        manifest.log_has_begun().map_err(of_manifest)?;
        self.metrics.synced(append.frame.len() as u64, nanos);
        let usual_nanos = if went_ahead { 0 } else { nanos };
        self.usual_nanos.store(usual_nanos, Ordering::Relaxed);
        Ok(())
    }

    /// Writes and syncs a batch. Returns true if it also zeroed the blocks after the batch.
    fn write_and_sync(&self, append: &Append) -> Result<bool, Unwritten> {
        let batch = || format!("batch {} to log segment {}", append.upto, append.segment);
        let of_write = |error| self.write_error(&batch(), &error);
        let of_sync = |error| self.fail(format!("syncing {} failed: {error}", batch()));
        let mut kept = self.pages.lock().unwrap_or_else(PoisonError::into_inner);
        let (_, pages) = match &mut *kept {
            Some(open) if open.0 == append.segment => open,
            other => {
                let pages = Pages::open(&self.files, append.segment).map_err(of_write)?;
                other.insert((append.segment, pages))
            }
        };
        let offset = u64::from(append.offset);
        let end = offset + append.frame.len() as u64;
        assert!(
            end <= self.files.segment_bytes(),
            "batch {} ends at {end}, behind the end of its segment",
            append.upto
        );
        self.faults.before_write().map_err(of_write)?;
        let went_ahead = pages.write(&append.frame, offset).map_err(of_write)?;
        self.faults.before_sync().map_err(of_sync)?;
        pages.sync().map_err(of_sync)?;
        Ok(went_ahead)
    }

    fn write_error(&self, what: &str, error: &io::Error) -> Unwritten {
        let text = format!("writing {what} failed: {error}");
        if is_full(error) {
            Unwritten::NoRoom(text)
        } else {
            self.fail(text)
        }
    }

    fn fail(&self, text: String) -> Unwritten {
        self.failed.store(true, Ordering::Release);
        Unwritten::Failed(text)
    }
}

//! Reports the free disk space to the node, and frees spare files when space is low.
//!
//! The node keeps a reserve of its own, but another program can fill the disk. For that case the file
//! `BALLAST` holds a little space. That is enough for the snapshots of emptied shards, which free the rest.
//! It is removed only just before a snapshot is written, or the other program would take that space too.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::fs::{FallocateFlags, fallocate, statvfs};

use super::faults::Faults;
use super::private_file;
use super::segments::SegmentFiles;
use crate::mail::{DiskReport, Mail, Mailbox};

const BALLAST_FILE: &str = "BALLAST";
const BALLAST_BYTES: u64 = 2 << 20;

/// Old log segment files are kept for reuse only while the disk has room for this many more segments, plus
/// twice the size of the snapshots.
const SPARE_SEGMENTS: u64 = 16;

/// The interval between checks of the free space. `QUICK_POLL` applies when space is low.
const POLL: Duration = Duration::from_millis(500);
const QUICK_POLL: Duration = Duration::from_millis(25);

/// How long an old snapshot may remain after the new one is finished: the log must first be synced.
const REPLACEMENT: Duration = Duration::from_millis(200);

/// Tracks the extra disk space in use while a new snapshot and the old one that it replaces both exist.
#[derive(Default)]
struct Overlap {
    /// The bytes of all finished snapshots, at the last check.
    stored: Option<u64>,
    /// By how much `stored` last grew, and when.
    growth: Option<(u64, Instant)>,
}

impl Overlap {
    fn bytes(&mut self, stored: u64, now: Instant) -> u64 {
        if let Some(before) = self
            .stored
            .replace(stored)
            .filter(|before| *before != stored)
        {
            self.growth = stored.checked_sub(before).map(|bytes| (bytes, now));
        }
        self.growth
            .filter(|(_, since)| now < *since + REPLACEMENT)
            .map_or(0, |(bytes, _)| bytes)
    }
}

pub(super) struct Watch {
    files: Arc<SegmentFiles>,
    snapshots: PathBuf,
    faults: Faults,
    nodes_here: u32,
    overlap: Overlap,
}

impl Watch {
    pub(super) fn new(
        files: Arc<SegmentFiles>,
        snapshots: &Path,
        faults: Faults,
        nodes_here: u32,
    ) -> Self {
        Self {
            files,
            snapshots: snapshots.to_owned(),
            faults,
            nodes_here,
            overlap: Overlap::default(),
        }
    }

    /// Reports the free disk space whenever it changes. If it cannot be read, the node assumes enough.
    pub(super) fn run(mut self, mailbox: &Mailbox) {
        let mut told = None;
        loop {
            let looked = self.check().ok();
            if let Some((free, _)) = looked
                && told.replace(free) != Some(free)
            {
                mailbox.send(Mail::Disk(DiskReport::Space(free)));
            }
            std::thread::sleep(looked.map_or(POLL, |(_, pause)| pause));
        }
    }

    /// Returns the free disk bytes, and the delay until the next check. While a snapshot replaces another,
    /// one of the two files counts as free space, since the node keeps a reserve for it. At first that is the
    /// new file. Later it is the deleted old file, until its blocks are freed.
    fn check(&mut self) -> io::Result<(u64, Duration)> {
        let (mut stored, mut unfinished) = (0, 0);
        for entry in std::fs::read_dir(&self.snapshots)?.flatten() {
            let is_unfinished = entry
                .path()
                .extension()
                .is_some_and(|extension| extension == "tmp");
            let bytes = entry.metadata().map_or(0, |file| file.len());
            match is_unfinished {
                true => unfinished += bytes,
                false => stored += bytes,
            }
        }
        // Read the free space after the file sizes, so that a file deleted in between counts as free space.
        let free = self.files.remover().unfreed_bytes() + free_bytes(&self.snapshots)?;
        let free = self
            .faults
            .room()
            .unwrap_or(free / u64::from(self.nodes_here));
        let has_plenty = free >= SPARE_SEGMENTS * self.files.segment_bytes() + 2 * stored;
        if !has_plenty {
            self.files.remove_a_free_file();
        }
        Ok((
            free + unfinished + self.overlap.bytes(stored, Instant::now()),
            if has_plenty { POLL } else { QUICK_POLL },
        ))
    }
}

fn free_bytes(dir: &Path) -> io::Result<u64> {
    let disk = Some(statvfs(dir)?)
        .filter(|disk| disk.f_blocks > 0)
        .ok_or(io::ErrorKind::Unsupported)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Creates or extends the file `BALLAST`, which holds disk space for emergencies, as far as space allows.
pub(super) fn keep_ballast(snapshots: &Path) {
    let path = snapshots.with_file_name(BALLAST_FILE);
    let kept = path.metadata().map_or(0, |file| file.len());
    if kept < BALLAST_BYTES
        && let (Ok(free), Ok(file)) = (free_bytes(snapshots), private_file().open(path))
    {
        let _ = fallocate(
            &file,
            FallocateFlags::empty(),
            0,
            BALLAST_BYTES.min(kept + free),
        );
    }
}

/// Deletes the file `BALLAST`, which holds disk space for emergencies, if the disk is full.
pub(super) fn maybe_drop_ballast(snapshots: &Path) {
    if free_bytes(snapshots).is_ok_and(|free| free < BALLAST_BYTES) {
        let _ = std::fs::remove_file(snapshots.with_file_name(BALLAST_FILE));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finished_snapshot_counts_as_free_until_the_old_one_goes_or_stays_for_good() {
        let (mut overlap, start) = (Overlap::default(), Instant::now());
        for (ms, stored, expected) in [
            (0, 100, 0),
            (25, 210, 110),
            (50, 210, 110),
            (75, 110, 0),
            (100, 140, 30),
            (300, 140, 0),
        ] {
            assert_eq!(
                overlap.bytes(stored, start + Duration::from_millis(ms)),
                expected,
                "at {ms} ms"
            );
        }
    }
}

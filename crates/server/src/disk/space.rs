//! Tells the node how much of its disk is free, and frees what it can when that is little.
//!
//! The node keeps a reserve of its own, but another program can fill the disk. For that day the file
//! `BALLAST` takes a little room. That is enough for the snapshots of emptied shards, which free the rest. It
//! is removed only just before a snapshot is written, or the other program would take that room too.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::{FallocateFlags, fallocate, statvfs};

use super::faults::Faults;
use super::private_file;
use super::segments::SegmentFiles;
use crate::mail::{DiskReport, Mail, Mailbox};

const BALLAST_FILE: &str = "BALLAST";
const BALLAST_BYTES: u64 = 2 << 20;

/// Old segments are kept for reuse only while the disk has room for so many more, and twice the snapshots.
const SPARE_SEGMENTS: u64 = 16;

/// The time between two looks with that much room, and without.
const LOOK: Duration = Duration::from_millis(500);
const QUICK_LOOK: Duration = Duration::from_millis(25);

/// A finished snapshot gets so long to replace the older one, which takes a sync of the log.
const REPLACEMENT: Duration = Duration::from_millis(200);

/// What one look at the disk finds.
#[derive(Clone, Copy)]
struct Space {
    /// With removed files that are still being freed.
    free_bytes: u64,
    /// Of snapshots that are being written.
    unfinished_bytes: u64,
    has_plenty: bool,
}

pub(super) struct Watch {
    files: Arc<SegmentFiles>,
    snapshots: PathBuf,
    faults: Faults,
    nodes_here: u32,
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
        }
    }

    /// Runs as long as the process. A disk that does not tell its size is taken to have room.
    pub(super) fn run(self, mailbox: &Mailbox) {
        let (mut told, mut unfinished_bytes) = (None, 0);
        loop {
            let mut looked = self.look().ok();
            if looked.is_some_and(|space| space.unfinished_bytes < unfinished_bytes) {
                std::thread::sleep(REPLACEMENT);
                looked = self.look().ok();
            }
            if let Some(space) = looked {
                // A snapshot that is being written is what the reserve is for, so its bytes count as free.
                unfinished_bytes = space.unfinished_bytes;
                let free = space.free_bytes + unfinished_bytes;
                if told.replace(free) != Some(free) {
                    mailbox.send(Mail::Disk(DiskReport::Space(free)));
                }
            }
            let has_plenty = looked.is_none_or(|space| space.has_plenty);
            std::thread::sleep(if has_plenty { LOOK } else { QUICK_LOOK });
        }
    }

    fn look(&self) -> io::Result<Space> {
        let unfreed = self.files.remover().unfreed_bytes();
        let free = free_bytes(&self.snapshots)?;
        let free = self
            .faults
            .room()
            .unwrap_or(free / u64::from(self.nodes_here) + unfreed);
        let (mut stored, mut unfinished) = (0, 0);
        for entry in std::fs::read_dir(&self.snapshots)?.flatten() {
            let is_unfinished = entry
                .path()
                .extension()
                .is_some_and(|extension| extension == "tmp");
            *if is_unfinished {
                &mut unfinished
            } else {
                &mut stored
            } += entry.metadata().map_or(0, |file| file.len());
        }
        let has_plenty = free >= SPARE_SEGMENTS * self.files.segment_bytes() + 2 * stored;
        if !has_plenty {
            self.files.remove_a_free_file();
        }
        Ok(Space {
            free_bytes: free,
            unfinished_bytes: unfinished,
            has_plenty,
        })
    }
}

fn free_bytes(dir: &Path) -> io::Result<u64> {
    let disk = Some(statvfs(dir)?)
        .filter(|disk| disk.f_blocks > 0)
        .ok_or(io::ErrorKind::Unsupported)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Makes the ballast beside the directory of snapshots, as far as there is room for it.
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

/// Removes the ballast if the disk is full.
pub(super) fn maybe_drop_ballast(snapshots: &Path) {
    if free_bytes(snapshots).is_ok_and(|free| free < BALLAST_BYTES) {
        let _ = std::fs::remove_file(snapshots.with_file_name(BALLAST_FILE));
    }
}

//! Removing large files without holding up the log.
//!
//! A file system that discards freed blocks keeps the disk busy for a tenth of a second per 100 MB, and the
//! log's syncs wait behind that. So a file is unlinked immediately, and then truncated in small steps. After
//! a crash in between, the file system frees the rest. On a nearly full disk, all blocks are freed
//! immediately.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use rustix::fs::fstatvfs;

use super::{above, sync_dir};
use crate::threads::spawn;

/// The bytes by which a removed file is truncated at a time.
const STEP_BYTES: u64 = 4 << 20;
/// The pause after each step of shrinking a deleted file is this multiple of the step's duration, and at
/// least [`PAUSE_MIN`].
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// The most deleted files that wait to be shrunk. Any more are freed at once, since each takes disk space.
const WAITING_MAX: usize = 16;
/// With less free disk space than this, a deleted file is freed at once, although that may delay the log.
const ROOM_BYTES_MIN: u64 = 1 << 30;

/// The handle on the thread that frees the disk space of deleted files gradually.
#[derive(Clone, Debug)]
pub(super) struct Remover {
    files: SyncSender<Removed>,
    unfreed_bytes: Arc<AtomicU64>,
}

/// An unlinked file that is still open. Its size is part of `unfreed_bytes` until this is dropped.
struct Removed {
    file: File,
    bytes: u64,
    unfreed_bytes: Arc<AtomicU64>,
}

impl Drop for Removed {
    fn drop(&mut self) {
        self.unfreed_bytes.fetch_sub(self.bytes, Relaxed);
    }
}

impl Remover {
    pub(super) fn start() -> io::Result<Self> {
        let (files, waiting) = sync_channel(WAITING_MAX);
        spawn("kvorum-remove", move || run(&waiting, ROOM_BYTES_MIN))?;
        Ok(Self {
            files,
            unfreed_bytes: Arc::default(),
        })
    }

    /// Returns the disk space that removed files still occupy.
    pub(super) fn unfreed_bytes(&self) -> u64 {
        self.unfreed_bytes.load(Relaxed)
    }

    /// Like [`std::fs::remove_file`], but frees the disk space gradually.
    pub(super) fn remove(&self, path: &Path) -> io::Result<()> {
        let file = OpenOptions::new().write(true).open(path);
        std::fs::remove_file(path)?;
        // Make the unlink durable before shrinking the file. Otherwise a crash could bring back a truncated
        // log segment, which would count as damage.
        if let Some(file) = file.ok().and_then(|file| self.count(file))
            && sync_dir(above(path)).is_ok()
        {
            let _ = self.files.try_send(file);
        }
        Ok(())
    }

    fn count(&self, file: File) -> Option<Removed> {
        // Do not truncate a file to which an operator has made a hard link.
        let bytes = file
            .metadata()
            .ok()
            .filter(|metadata| metadata.nlink() == 0)?
            .len();
        self.unfreed_bytes.fetch_add(bytes, Relaxed);
        Some(Removed {
            file,
            bytes,
            unfreed_bytes: self.unfreed_bytes.clone(),
        })
    }
}

fn run(files: &Receiver<Removed>, room_bytes_min: u64) {
    for file in files {
        // Even if shrinking fails, closing the unlinked file frees all its remaining blocks.
        let _ = shrink(file, room_bytes_min);
    }
}

fn shrink(mut removed: Removed, room_bytes_min: u64) -> io::Result<()> {
    let file = &removed.file;
    let room = || fstatvfs(file).map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize));
    while removed.bytes > STEP_BYTES && room()? >= room_bytes_min {
        let begin = Instant::now();
        file.set_len(removed.bytes - STEP_BYTES)?;
        removed.bytes -= STEP_BYTES;
        removed.unfreed_bytes.fetch_sub(STEP_BYTES, Relaxed);
        std::thread::sleep((begin.elapsed() * PAUSE_FACTOR).max(PAUSE_MIN));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TempDir;

    #[test]
    fn a_file_shrinks_in_steps_unless_it_has_another_name_or_the_disk_is_full() {
        let dir = TempDir::new("removal");
        let (path, link) = (dir.path().join("file"), dir.path().join("link"));
        let whole = 2 * STEP_BYTES + 1;
        for (is_linked, room_bytes_min, left) in
            [(false, 0, 1), (false, u64::MAX, whole), (true, 0, whole)]
        {
            let file = File::create(&path).expect("made");
            file.set_len(whole).expect("grown");
            if is_linked {
                std::fs::hard_link(&path, &link).expect("linked");
            }
            let (files, waiting) = sync_channel(1);
            let unfreed_bytes = Arc::<AtomicU64>::default();
            let remover = Remover {
                files,
                unfreed_bytes: unfreed_bytes.clone(),
            };
            remover.remove(&path).expect("removed");
            assert_eq!(remover.unfreed_bytes(), if is_linked { 0 } else { whole });
            drop(remover);
            assert!(!path.exists());
            run(&waiting, room_bytes_min);
            assert_eq!(file.metadata().expect("its length").len(), left);
            assert_eq!(unfreed_bytes.load(Relaxed), 0);
        }
    }
}

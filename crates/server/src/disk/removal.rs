//! Removing large files without holding up the log.
//!
//! A file system that discards freed blocks keeps the disk busy for a tenth of a second with each 100 MB, and
//! the log's syncs wait behind that. So a file loses its name at once, and its blocks in small steps. A crash
//! in between leaves no name, and the file system frees the rest. A disk that is nearly full gets all at
//! once.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use rustix::fs::fstatvfs;

use super::{above, spawn, sync_dir};

/// Freed at once.
const STEP_BYTES: u64 = 4 << 20;
/// The pause after a step is so many times as long as the step took, and at least [`PAUSE_MIN`].
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// Files that wait for their steps. A further one is freed at once, since each takes room on the disk.
const WAITING_MAX: usize = 16;
/// With less room on the disk, the room counts more than the log's latency.
const ROOM_BYTES_MIN: u64 = 1 << 30;

/// The handle on the thread that frees the blocks.
#[derive(Clone, Debug)]
pub(super) struct Remover(SyncSender<File>);

impl Remover {
    pub(super) fn start() -> io::Result<Self> {
        let (files, waiting) = sync_channel(WAITING_MAX);
        spawn("kvorum-remove", move || run(&waiting, ROOM_BYTES_MIN))?;
        Ok(Self(files))
    }

    /// As [`std::fs::remove_file`], but the room comes back a little later.
    pub(super) fn remove(&self, path: &Path) -> io::Result<()> {
        let file = OpenOptions::new().write(true).open(path);
        std::fs::remove_file(path)?;
        // A shortened segment that came back under its name would be damage.
        if let Ok(file) = file
            && sync_dir(above(path)).is_ok()
        {
            let _ = self.0.try_send(file);
        }
        Ok(())
    }
}

fn run(files: &Receiver<File>, room_bytes_min: u64) {
    for file in files {
        // Closing the file frees the rest, also after a failure.
        let _ = shrink(&file, room_bytes_min);
    }
}

fn shrink(file: &File, room_bytes_min: u64) -> io::Result<()> {
    let metadata = file.metadata()?;
    // An operator's hard link must keep its bytes.
    if metadata.nlink() > 0 {
        return Ok(());
    }
    let room = || fstatvfs(file).map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize));
    let mut left = metadata.len();
    while left > STEP_BYTES && room()? >= room_bytes_min {
        left -= STEP_BYTES;
        let begin = Instant::now();
        file.set_len(left)?;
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
            Remover(files).remove(&path).expect("removed");
            assert!(!path.exists());
            run(&waiting, room_bytes_min);
            assert_eq!(file.metadata().expect("its length").len(), left);
        }
    }
}

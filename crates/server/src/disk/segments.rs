//! The files of the log's segments.
//!
//! ```text
//! DIR/lane-0/wal-0000000007    segment 7, in use
//! DIR/lane-0/free-0000000003   a file to be used again, named after what it was
//! DIR/lane-0/new-0000000008    being made; removed at the next start
//! ```
//!
//! A file has its full size and all its blocks before it becomes a segment. Overwriting blocks that were
//! already written changes no file system metadata, so a sync then writes only the data. Files are therefore
//! recycled.
//!
//! The blocks of a new file are only reserved. Filling them would write every byte twice, and hold up the
//! log's syncs. Where that pays, the log writes zeros just ahead of itself (`pages.rs`).
//!
//! A recycled file still holds its old bytes. That is why each sector carries the segment's number, which
//! distinguishes new data from the leftovers of an earlier use.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use kvorum_node::SegmentId;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::{Errno, retry_on_intr};

use super::faults::Faults;
use super::pages::Pages;
use super::removal::Remover;
use super::{FILE_MODE, ROOM_PAUSE, make_dir, private_file, sync_dir};

/// The maximum number of log segments kept for reuse. A busy shard's snapshot frees five or six together.
const FREE_FILES_MAX: usize = 8;
/// The bytes of zeros written between two fsyncs when a log segment is filled because the file system cannot
/// preallocate. Filling a whole segment in one go would delay every other fsync on the disk.
const FILL_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub struct SegmentFiles {
    dir: PathBuf,
    segment_bytes: u64,
    faults: Faults,
    remover: Remover,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The open files of the log segments in use. The directory entry of each has been fsynced.
    open: BTreeMap<SegmentId, Arc<File>>,
    /// The obsolete log segments whose files are kept, to be reused for new segments.
    free: Vec<SegmentId>,
    /// The newest segment in which damage was found, or 0. No file up to it is reused.
    condemned: SegmentId,
}

impl SegmentFiles {
    /// Opens the log's directory below `dir`, making it if needed, and lists what is there.
    pub fn open(
        dir: &Path,
        log_number: u32,
        segment_bytes: u64,
        faults: Faults,
    ) -> io::Result<Self> {
        let dir = log_dir(dir, log_number);
        make_dir(&dir)?;
        // A killed process may have left unsynced directory entries, and recovery is about to rely on them.
        sync_dir(&dir)?;
        let mut state = State {
            open: BTreeMap::new(),
            free: Vec::new(),
            condemned: SegmentId::default(),
        };
        for entry in std::fs::read_dir(&dir)? {
            let entry = entry?;
            let name = entry.file_name();
            let Some((kind, number)) = name.to_str().and_then(|name| name.split_once('-')) else {
                continue;
            };
            let Ok(number) = number.parse().map(SegmentId) else {
                continue;
            };
            match kind {
                "wal" => {
                    let file = OpenOptions::new()
                        .read(true)
                        .write(true)
                        .open(entry.path())?;
                    state.open.insert(number, Arc::new(file));
                    let _ = faults.take_room(segment_bytes);
                }
                // Reuse a spare segment file only if it has the segment size that is configured now.
                "free" if entry.metadata()?.len() == segment_bytes => {
                    state.free.push(number);
                    let _ = faults.take_room(segment_bytes);
                }
                "free" | "new" => std::fs::remove_file(entry.path())?,
                _ => {}
            }
        }
        Ok(Self {
            dir,
            segment_bytes,
            faults,
            remover: Remover::start()?,
            state: Mutex::new(state),
        })
    }

    pub(super) fn remover(&self) -> &Remover {
        &self.remover
    }

    /// Returns the segments in use, oldest first.
    #[must_use]
    pub fn in_use(&self) -> Vec<SegmentId> {
        self.lock().open.keys().copied().collect()
    }

    #[must_use]
    pub fn segment_bytes(&self) -> u64 {
        self.segment_bytes
    }

    pub(super) fn path_in_use(&self, segment: SegmentId) -> PathBuf {
        self.path("wal", segment)
    }

    /// Returns the open file of a segment in use.
    ///
    /// # Errors
    /// If there is no such segment.
    pub fn file(&self, segment: SegmentId) -> io::Result<Arc<File>> {
        self.lock().open.get(&segment).cloned().ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::NotFound,
                format!("segment {segment} was never made"),
            )
        })
    }

    /// Creates a segment's file, and makes it and its name durable. Keeps the file if it already exists.
    ///
    /// # Errors
    /// If a system call fails; nothing is left behind then. [`is_full`] tells a full disk from a broken one.
    pub fn make(&self, segment: SegmentId) -> io::Result<()> {
        if let Ok(file) = self.file(segment) {
            if file.metadata()?.len() == self.segment_bytes {
                return Ok(());
            }
            // The existing file is unused, and was made with a different segment size setting. Replace it.
            self.lock().open.remove(&segment);
            std::fs::remove_file(self.path("wal", segment))?;
            self.faults.give_room(self.segment_bytes);
        }
        let reused = self.lock().free.pop();
        let reused = reused.filter(|old| self.path("free", *old).exists());
        let path = self.path("wal", segment);
        match reused {
            Some(old) => std::fs::rename(self.path("free", old), &path)
                .inspect_err(|_| self.lock().free.push(old))?,
            None => self.make_new(segment, &path)?,
        }
        sync_dir(&self.dir)?;
        let file = OpenOptions::new().read(true).write(true).open(&path)?;
        // An older version may have left a reused file readable by other users. Ignore an error, since some
        // file systems have no permissions.
        let _ = file.set_permissions(Permissions::from_mode(FILE_MODE));
        self.lock().open.insert(segment, Arc::new(file));
        Ok(())
    }

    fn make_new(&self, segment: SegmentId, path: &Path) -> io::Result<()> {
        self.faults.take_room(self.segment_bytes)?;
        let temporary = self.path("new", segment);
        let made = (|| {
            make_dir(&self.dir)?;
            let file = Arc::new(private_file().truncate(true).open(&temporary)?);
            let bytes = self.segment_bytes;
            let reserved = retry_on_intr(|| fallocate(&file, FallocateFlags::empty(), 0, bytes));
            match reserved.map_err(io::Error::from) {
                Err(error) if !is_full(&error) => fill(&file, &temporary, bytes)?,
                reserved => reserved?,
            }
            file.sync_all()?;
            std::fs::rename(&temporary, path)
        })();
        if made.is_err() {
            let _ = std::fs::remove_file(&temporary);
            self.faults.give_room(self.segment_bytes);
        }
        made
    }

    /// Keeps the files up to a damaged segment from being reused, since their blocks may be bad.
    pub(super) fn condemn(&self, segment: SegmentId) {
        let mut state = self.lock();
        state.condemned = state.condemned.max(segment);
    }

    /// Recycles or removes a segment's file. Waits if the disk is too full even for that.
    pub fn free(&self, segment: SegmentId) -> io::Result<()> {
        while let Err(error) = self.keep_or_remove(segment) {
            // Someone has deleted the file. Keep running, so that the operator can still take a backup.
            if error.kind() == io::ErrorKind::NotFound {
                return Ok(());
            }
            if !is_full(&error) {
                return Err(error);
            }
            std::thread::sleep(ROOM_PAUSE);
        }
        // Sync the directory, or a crash could bring back this segment while a newer one stays removed.
        sync_dir(&self.dir)
    }

    fn keep_or_remove(&self, segment: SegmentId) -> io::Result<()> {
        // Hold the lock only for each lookup, never during a system call: the log thread needs it for each
        // batch. That thread may keep this file open a moment longer, but never writes to it again.
        self.lock().open.remove(&segment);
        let path = self.path("wal", segment);
        let is_sound = segment > self.lock().condemned;
        let is_wanted = is_sound && self.lock().free.len() < FREE_FILES_MAX;
        if is_wanted && std::fs::metadata(&path)?.len() == self.segment_bytes {
            match std::fs::rename(&path, self.path("free", segment)) {
                Err(error) if is_full(&error) => {}
                renamed => return renamed.map(|()| self.lock().free.push(segment)),
            }
        }
        self.remover.remove(&path)?;
        self.faults.give_room(self.segment_bytes);
        Ok(())
    }

    /// Deletes one of the files that are kept for reuse, if there is any, to free disk space.
    pub fn remove_a_free_file(&self) {
        // Release the lock before removing the file, since the log thread needs it for each batch.
        let old = self.lock().free.pop();
        if old.is_some_and(|old| std::fs::remove_file(self.path("free", old)).is_ok()) {
            self.faults.give_room(self.segment_bytes);
        }
    }

    fn path(&self, kind: &str, segment: SegmentId) -> PathBuf {
        self.dir.join(file_name(kind, segment))
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Allocates the blocks of a new file by writing zeros.
fn fill(file: &Arc<File>, path: &Path, bytes: u64) -> io::Result<()> {
    let (mut pages, zeros) = (Pages::of(file.clone(), path, bytes), vec![0; FILL_BYTES]);
    for at in (0..bytes).step_by(FILL_BYTES) {
        pages.write(&zeros[..FILL_BYTES.min((bytes - at) as usize)], at)?;
        pages.sync()?;
    }
    Ok(())
}

/// Returns the segments in use in a log's directory below `dir`, oldest first, without opening them.
pub fn list(dir: &Path, log_number: u32) -> io::Result<Vec<SegmentId>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(log_dir(dir, log_number))? {
        let name = entry?.file_name();
        let number = name
            .to_str()
            .and_then(|name| name.strip_prefix("wal-")?.parse().ok());
        found.extend(number.map(SegmentId));
    }
    found.sort();
    Ok(found)
}

#[must_use]
pub fn path_of(dir: &Path, log_number: u32, segment: SegmentId) -> PathBuf {
    log_dir(dir, log_number).join(file_name("wal", segment))
}

fn log_dir(dir: &Path, log_number: u32) -> PathBuf {
    dir.join(format!("lane-{log_number}"))
}

fn file_name(kind: &str, segment: SegmentId) -> String {
    format!("{kind}-{:010}", segment.0)
}

/// Returns true if the error is a temporary lack of disk space or of file descriptors, and so does not mean
/// that the disk is broken.
#[must_use]
pub fn is_full(error: &io::Error) -> bool {
    let is_short_of_files = matches!(
        Errno::from_io_error(error),
        Some(Errno::MFILE | Errno::NFILE)
    );
    let is_full = matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    );
    is_full || is_short_of_files
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;
    use crate::testing::TempDir;

    const BYTES: u64 = 4096;

    fn names(dir: &TempDir) -> Vec<String> {
        let mut names: Vec<String> = std::fs::read_dir(dir.path().join("lane-0"))
            .expect("a directory")
            .map(|entry| {
                entry
                    .expect("an entry")
                    .file_name()
                    .into_string()
                    .expect("a name")
            })
            .collect();
        names.sort();
        names
    }

    #[test]
    fn files_are_used_again_with_their_old_bytes() {
        let dir = TempDir::new("segments");
        let files = SegmentFiles::open(dir.path(), 0, BYTES, Faults::default()).expect("open");
        files.make(SegmentId(1)).expect("made");
        let file = files.file(SegmentId(1)).expect("file");
        file.write_all_at(b"old", 512).expect("written");
        files.free(SegmentId(1)).expect("freed");
        assert_eq!(names(&dir), ["free-0000000001"]);
        files.make(SegmentId(2)).expect("made");
        assert_eq!(names(&dir), ["wal-0000000002"]);
        let bytes = std::fs::read(files.path_in_use(SegmentId(2))).expect("bytes");
        assert_eq!((bytes.len() as u64, &bytes[512..515]), (BYTES, &b"old"[..]));
        assert!(files.file(SegmentId(1)).is_err());
    }

    #[test]
    fn a_start_finds_segments_in_order_and_clears_the_rest() {
        let dir = TempDir::new("segments");
        let files = SegmentFiles::open(dir.path(), 0, BYTES, Faults::default()).expect("open");
        for number in [10, 9, 11] {
            files.make(SegmentId(number)).expect("made");
        }
        files.free(SegmentId(9)).expect("freed");
        drop(files);
        std::fs::write(dir.path().join("lane-0/new-0000000012"), b"half").expect("written");
        let files = SegmentFiles::open(dir.path(), 0, BYTES, Faults::default()).expect("open");
        assert_eq!(files.in_use(), [SegmentId(10), SegmentId(11)]);
        assert_eq!(
            names(&dir),
            ["free-0000000009", "wal-0000000010", "wal-0000000011"]
        );
        let other = SegmentFiles::open(dir.path(), 0, 2 * BYTES, Faults::default());
        drop(other.expect("open"));
        assert_eq!(
            names(&dir).len(),
            2,
            "a free file of another size is removed"
        );
    }

    #[test]
    fn a_segment_that_was_made_and_never_written_is_taken_as_it_is() {
        let dir = TempDir::new("segments");
        let open =
            |bytes| SegmentFiles::open(dir.path(), 0, bytes, Faults::default()).expect("open");
        open(BYTES).make(SegmentId(1)).expect("made");
        open(BYTES).make(SegmentId(1)).expect("there");
        let larger = open(2 * BYTES);
        larger.make(SegmentId(1)).expect("made anew");
        assert_eq!(
            larger
                .file(SegmentId(1))
                .expect("a file")
                .metadata()
                .expect("its length")
                .len(),
            2 * BYTES
        );
    }

    #[test]
    fn a_file_is_filled_to_its_exact_length() {
        let dir = TempDir::new("segments");
        let (path, bytes) = (dir.path().join("new"), 2 * FILL_BYTES + 512);
        let file = Arc::new(File::create(&path).expect("made"));
        fill(&file, &path, bytes as u64).expect("filled");
        assert!(std::fs::read(path).expect("bytes") == vec![0; bytes]);
    }

    #[test]
    fn few_free_files_are_kept() {
        let dir = TempDir::new("segments");
        let files = SegmentFiles::open(dir.path(), 0, BYTES, Faults::default()).expect("open");
        for number in 1..=11 {
            files.make(SegmentId(number)).expect("made");
        }
        for number in 1..=11 {
            files.free(SegmentId(number)).expect("freed");
        }
        assert_eq!(names(&dir).len(), FREE_FILES_MAX);
        files.remove_a_free_file();
        files.make(SegmentId(12)).expect("made of another one");
        assert_eq!(names(&dir).len(), FREE_FILES_MAX - 1);
    }

    #[test]
    fn a_full_disk_is_told_apart_and_leaves_nothing() {
        let dir = TempDir::new("segments");
        let faults = Faults::with_room(2 * BYTES);
        let files = SegmentFiles::open(dir.path(), 0, BYTES, faults).expect("open");
        files.make(SegmentId(1)).expect("room");
        files.make(SegmentId(2)).expect("room");
        let error = files.make(SegmentId(3)).expect_err("full");
        assert!(is_full(&error), "{error}");
        assert_eq!(names(&dir).len(), 2);
        files.free(SegmentId(1)).expect("freed");
        files.make(SegmentId(3)).expect("used again");
    }
}

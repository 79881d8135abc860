//! The files of the log's segments.
//!
//! ```text
//! DIR/lane-0/wal-0000000007    segment 7, in use
//! DIR/lane-0/free-0000000003   a file to be used again, named after what it was
//! DIR/lane-0/new-0000000008    being made; removed at the next start
//! ```
//!
//! A file has its full size and has been written once before it becomes a segment. Overwriting blocks
//! that were already written needs no change of the file system's own records, so a sync then writes
//! the data and nothing else; into a growing or merely reserved file each sync pays for a journal commit
//! as well. Files are therefore kept and used again: a new one costs writing every byte twice.
//!
//! A file used again still holds its old bytes. That is why each sector carries the segment's number:
//! what is left of an earlier use is told apart from what was written now.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use kvorum_node::SegmentId;
use rustix::io::Errno;

use super::direct::{Aligned, Direct};
use super::faults::Faults;
use super::removal::Remover;
use super::{ROOM_PAUSE, make_dir, sync_dir};
use crate::metrics::Counter;

/// Files that are kept for another use; more are removed. A busy shard's snapshot frees five or six at once,
/// and pipelined writes lose a third of their rate while a new file is made.
const FREE_FILES_MAX: usize = 8;
/// Written and synced at once while a file is made.
const FILL_BYTES: usize = 1 << 20;
/// Given to the system in one call, where it takes no direct writes. Its cache holds them as one unit, and
/// each small batch costs as much as its unit is large: with 1 MiB half as much again.
const FILL_CALL_BYTES: usize = 32 << 10;
/// Beside a growing log a file is made with pauses, while it stays so many times ahead of that growth.
const FILL_LEAD: u64 = 8;
/// The pause after a piece, in milliseconds.
const FILL_PAUSE_MS_MAX: u32 = 30;

/// The segment files of one lane.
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
    /// Open files of segments in use. Every segment here has a durable name.
    open: BTreeMap<SegmentId, Arc<File>>,
    /// Segments whose files are kept for another use.
    free: Vec<SegmentId>,
}

impl SegmentFiles {
    /// Opens the lane's directory below `dir`, making it if needed, and lists what is there.
    ///
    /// # Errors
    /// As the system says.
    pub fn open(dir: &Path, lane: u32, segment_bytes: u64, faults: Faults) -> io::Result<Self> {
        let dir = lane_dir(dir, lane);
        make_dir(&dir)?;
        // Names that a killed process left may not be on the disk yet, and are about to be believed.
        sync_dir(&dir)?;
        let mut state = State {
            open: BTreeMap::new(),
            free: Vec::new(),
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
                // A file of another size, from another configuration, is of no use.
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

    /// The segments in use, oldest first.
    #[must_use]
    pub fn in_use(&self) -> Vec<SegmentId> {
        self.lock().open.keys().copied().collect()
    }

    /// Size of a segment in bytes.
    #[must_use]
    pub fn segment_bytes(&self) -> u64 {
        self.segment_bytes
    }

    /// Where a segment in use is.
    pub(super) fn path_in_use(&self, segment: SegmentId) -> PathBuf {
        self.path("wal", segment)
    }

    /// The open file of a segment in use.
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

    /// Makes the file of a segment; durable, also its name, when this returns. One that an earlier
    /// process made is taken as it is. `log_bytes` counts what the log writes meanwhile.
    ///
    /// # Errors
    /// As the system says; nothing is left behind then. [`is_full`] tells a full disk from a broken
    /// one.
    pub fn make(&self, segment: SegmentId, log_bytes: &Counter) -> io::Result<()> {
        if let Ok(file) = self.file(segment) {
            if file.metadata()?.len() == self.segment_bytes {
                return Ok(());
            }
            // Made by a process with another configuration, and never written.
            self.lock().open.remove(&segment);
            std::fs::remove_file(self.path("wal", segment))?;
            self.faults.give_room(self.segment_bytes);
        }
        let reused = self.lock().free.pop();
        let path = self.path("wal", segment);
        match reused {
            Some(old) => std::fs::rename(self.path("free", old), &path)
                .inspect_err(|_| self.lock().free.push(old))?,
            None => self.fill(segment, &path, log_bytes)?,
        }
        sync_dir(&self.dir)?;
        let file = OpenOptions::new().read(true).write(true).open(&path)?;
        self.lock().open.insert(segment, Arc::new(file));
        Ok(())
    }

    fn fill(&self, segment: SegmentId, path: &Path, log_bytes: &Counter) -> io::Result<()> {
        self.faults.take_room(self.segment_bytes)?;
        let temporary = self.path("new", segment);
        let made = (|| {
            let file = File::create(&temporary)?;
            let (mut direct, mut zeros) = (Direct::open(&temporary), Aligned::default());
            let (mut filled, mut seen, logged_before) = (0, 0, log_bytes.get());
            while filled < self.segment_bytes {
                give_way(filled, &mut seen, || log_bytes.get() - logged_before);
                let piece = (self.segment_bytes - filled).min(FILL_BYTES as u64);
                let zeros = &*zeros.bytes(piece as usize);
                if !direct.write(zeros, filled)? {
                    let offsets = (filled..).step_by(FILL_CALL_BYTES);
                    for (part, offset) in zeros.chunks(FILL_CALL_BYTES).zip(offsets) {
                        file.write_all_at(part, offset)?;
                    }
                }
                // All at once would hold up every other sync of the disk until all of it is written.
                file.sync_data()?;
                filled += piece;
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

    /// Takes a segment's file back, for another use or for good. Waits where even that needs room.
    ///
    /// # Errors
    /// As the system says.
    pub fn free(&self, segment: SegmentId) -> io::Result<()> {
        while let Err(error) = self.keep_or_remove(segment) {
            if !is_full(&error) {
                return Err(error);
            }
            std::thread::sleep(ROOM_PAUSE);
        }
        // Oldest first must also hold for the names on the disk.
        sync_dir(&self.dir)
    }

    fn keep_or_remove(&self, segment: SegmentId) -> io::Result<()> {
        // The log thread may hold the file a moment longer: it never writes there any more. It needs the lock
        // for each batch, so no call of the system is made under it.
        self.lock().open.remove(&segment);
        let path = self.path("wal", segment);
        let is_wanted = self.lock().free.len() < FREE_FILES_MAX;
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

    /// Gives the room of one file that is kept for another use back to the disk, if there is such a file.
    pub fn remove_a_free_file(&self) {
        let is_removed =
            |old: &mut SegmentId| std::fs::remove_file(self.path("free", *old)).is_ok();
        if self.lock().free.pop_if(is_removed).is_some() {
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

/// Pauses between two pieces of a new file. `seen` is what was logged before the last piece: a log that has
/// written nothing since may be waiting for the file, and one that writes fast soon will.
fn give_way(filled: u64, seen: &mut u64, logged: impl Fn() -> u64) {
    if std::mem::replace(seen, logged()) == *seen {
        return;
    }
    for _ in 0..FILL_PAUSE_MS_MAX {
        if logged() >= filled / FILL_LEAD {
            return;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// The segments in use in a lane's directory below `dir`, oldest first, without opening them.
///
/// # Errors
/// As the system says.
pub fn list(dir: &Path, lane: u32) -> io::Result<Vec<SegmentId>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(lane_dir(dir, lane))? {
        let name = entry?.file_name();
        let number = name
            .to_str()
            .and_then(|name| name.strip_prefix("wal-")?.parse().ok());
        found.extend(number.map(SegmentId));
    }
    found.sort();
    Ok(found)
}

/// Where a segment in use is.
#[must_use]
pub fn path_of(dir: &Path, lane: u32, segment: SegmentId) -> PathBuf {
    lane_dir(dir, lane).join(file_name("wal", segment))
}

fn lane_dir(dir: &Path, lane: u32) -> PathBuf {
    dir.join(format!("lane-{lane}"))
}

fn file_name(kind: &str, segment: SegmentId) -> String {
    format!("{kind}-{:010}", segment.0)
}

/// Whether this error says that there is no room, which passes, rather than that the disk is broken. Nor is
/// it if too many files and connections are open.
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
        files.make(SegmentId(1), &Counter::default()).expect("made");
        let file = files.file(SegmentId(1)).expect("file");
        file.write_all_at(b"old", 512).expect("written");
        files.free(SegmentId(1)).expect("freed");
        assert_eq!(names(&dir), ["free-0000000001"]);
        files.make(SegmentId(2), &Counter::default()).expect("made");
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
            files
                .make(SegmentId(number), &Counter::default())
                .expect("made");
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
        open(BYTES)
            .make(SegmentId(1), &Counter::default())
            .expect("made");
        open(BYTES)
            .make(SegmentId(1), &Counter::default())
            .expect("there");
        let larger = open(2 * BYTES);
        larger
            .make(SegmentId(1), &Counter::default())
            .expect("made anew");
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
    fn a_new_file_pauses_only_well_ahead_of_a_growing_log() {
        let pauses = |logged: u64| {
            let looks = std::cell::Cell::new(0);
            give_way(8000, &mut 500, || {
                looks.set(looks.get() + 1);
                logged
            });
            looks.get() > 2
        };
        assert_eq!(
            [500, 501, 999, 1000].map(pauses),
            [false, true, true, false]
        );
    }

    #[test]
    fn few_free_files_are_kept() {
        let dir = TempDir::new("segments");
        let files = SegmentFiles::open(dir.path(), 0, BYTES, Faults::default()).expect("open");
        for number in 1..=11 {
            files
                .make(SegmentId(number), &Counter::default())
                .expect("made");
        }
        for number in 1..=11 {
            files.free(SegmentId(number)).expect("freed");
        }
        assert_eq!(names(&dir).len(), FREE_FILES_MAX);
        files.remove_a_free_file();
        files
            .make(SegmentId(12), &Counter::default())
            .expect("made of another one");
        assert_eq!(names(&dir).len(), FREE_FILES_MAX - 1);
    }

    #[test]
    fn a_full_disk_is_told_apart_and_leaves_nothing() {
        let dir = TempDir::new("segments");
        let faults = Faults::with_room(2 * BYTES);
        let files = SegmentFiles::open(dir.path(), 0, BYTES, faults).expect("open");
        files.make(SegmentId(1), &Counter::default()).expect("room");
        files.make(SegmentId(2), &Counter::default()).expect("room");
        let error = files
            .make(SegmentId(3), &Counter::default())
            .expect_err("full");
        assert!(is_full(&error), "{error}");
        assert_eq!(names(&dir).len(), 2);
        files.free(SegmentId(1)).expect("freed");
        files
            .make(SegmentId(3), &Counter::default())
            .expect("used again");
    }
}

//! A disk that misbehaves on purpose, for tests of real processes.
//!
//! With `KVORUM_TEST_FAULTS=FILE` in the environment the file is read before each write and sync of
//! the log. It holds one word a line: `write-fail` or `sync-fail` for a broken disk, `write-full` or
//! `sync-full` for one without room, `sync-hang`, or `sync-delay-ms N`. A
//! test changes the file while the process runs. `KVORUM_TEST_DISK_BYTES=N` makes the disk full once
//! the log's segments and the snapshots would take more than N bytes, and what the file has behind
//! `more-disk-bytes`. Without these variables nothing is read and nothing goes wrong.
//! A release build ignores them.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

/// Whether this build can inject disk faults. A stray environment variable must not do so in production.
const IS_ENABLED: bool = cfg!(any(test, debug_assertions));

#[derive(Clone, Default, Debug)]
pub struct Faults {
    file: Option<Arc<PathBuf>>,
    /// The simulated free disk space. A test can grant extra space with `more-disk-bytes`, which is not
    /// included here, so this value is negative while that extra space is in use.
    room: Option<Arc<AtomicI64>>,
}

impl Faults {
    #[must_use]
    pub fn from_env() -> Self {
        if !IS_ENABLED {
            return Self::default();
        }
        let room = std::env::var("KVORUM_TEST_DISK_BYTES")
            .ok()
            .and_then(|text| text.parse::<u64>().ok());
        Self {
            file: std::env::var_os("KVORUM_TEST_FAULTS").map(|path| Arc::new(PathBuf::from(path))),
            room: room.map(|bytes| Arc::new(AtomicI64::new(signed(bytes)))),
        }
    }

    #[cfg(test)]
    pub(crate) fn with_room(bytes: u64) -> Self {
        Self {
            file: None,
            room: Some(Arc::new(AtomicI64::new(signed(bytes)))),
        }
    }

    #[cfg(test)]
    pub(crate) fn with_file(path: PathBuf) -> Self {
        Self {
            file: Some(Arc::new(path)),
            room: None,
        }
    }

    /// Injects write faults. Call it before each write of the log.
    ///
    /// # Errors
    /// If the write is to fail.
    pub fn before_write(&self) -> io::Result<()> {
        self.injected_error("write-fail", "write-full")
    }

    /// Injects sync faults, and may block for long. Call it before each sync of the log.
    ///
    /// # Errors
    /// If the sync is to fail.
    pub fn before_sync(&self) -> io::Result<()> {
        let Some(text) = self.text() else {
            return Ok(());
        };
        while self.says("sync-hang") {
            std::thread::sleep(Duration::from_millis(5));
        }
        if let Some(millis) = number_in(&text, "sync-delay-ms ") {
            std::thread::sleep(Duration::from_millis(millis));
        }
        self.injected_error("sync-fail", "sync-full")
    }

    /// Fails if the test's fault file contains one of the given words: with EIO for the word in `fail`, and
    /// with a full-disk error for the word in `full`.
    fn injected_error(&self, fail: &str, full: &str) -> io::Result<()> {
        if self.says(fail) {
            Err(io::Error::from_raw_os_error(EIO))
        } else if self.says(full) {
            Err(io::ErrorKind::StorageFull.into())
        } else {
            Ok(())
        }
    }

    /// Takes `bytes` from the simulated free space.
    ///
    /// # Errors
    /// If there is not that much.
    pub fn take_room(&self, bytes: u64) -> io::Result<()> {
        let Some(room) = &self.room else {
            return Ok(());
        };
        let more = self.more_room();
        room.try_update(Ordering::AcqRel, Ordering::Acquire, |left| {
            Some(left - signed(bytes)).filter(|left| left.saturating_add(more) >= 0)
        })
        .map(drop)
        .map_err(|_| io::Error::from(io::ErrorKind::StorageFull))
    }

    /// Returns the simulated free space, if it is limited.
    pub(super) fn room(&self) -> Option<u64> {
        let left = self.room.as_ref()?.load(Ordering::Acquire);
        Some(left.saturating_add(self.more_room()).max(0) as u64)
    }

    fn more_room(&self) -> i64 {
        self.text()
            .and_then(|text| number_in(&text, "more-disk-bytes "))
            .map_or(0, signed)
    }

    pub fn give_room(&self, bytes: u64) {
        if let Some(room) = &self.room {
            room.fetch_add(signed(bytes), Ordering::AcqRel);
        }
    }

    fn says(&self, word: &str) -> bool {
        self.text()
            .is_some_and(|text| text.lines().any(|line| line.trim() == word))
    }

    fn text(&self) -> Option<String> {
        std::fs::read_to_string(self.file.as_deref().filter(|_| IS_ENABLED)?).ok()
    }
}

fn number_in(text: &str, word: &str) -> Option<u64> {
    let number = text.lines().find_map(|line| line.strip_prefix(word))?;
    number.trim().parse().ok()
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

const EIO: i32 = 5;

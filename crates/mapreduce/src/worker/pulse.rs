//! The pulse of an attempt: its progress for the coordinator, and the flag that cancels it.
//!
//! The task counts its progress here; another thread reads that and renews the lease. Both sides touch only
//! atomics, so reporting costs the task next to nothing, and the lease is renewed even in the middle of a
//! sort. A long sort shows no progress, which is why the stall timeout is separate from the lease.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::error::{Error, Result};
use crate::worker::log::Log;

/// An attempt's progress and cancellation flag, shared with the thread that renews its lease.
#[derive(Debug, Default)]
pub(crate) struct Pulse {
    units: AtomicU64,
    abandoned: AtomicBool,
    /// The number of reads from a shell command's output pipes, which count as progress of the attempt.
    stirs: AtomicU64,
    log: Mutex<Log>,
}

impl Pulse {
    /// Adds `units` records, keys or values to the progress.
    ///
    /// # Errors
    /// [`Error::Abandoned`] if the coordinator has cancelled the attempt.
    pub(crate) fn advance(&self, units: u64) -> Result<()> {
        // There is only one writer, so no atomic read-modify-write is needed.
        let done = self.units.load(Ordering::Relaxed) + units;
        self.units.store(done, Ordering::Relaxed);
        self.beat()
    }

    /// Checks that the attempt is still wanted.
    ///
    /// # Errors
    /// [`Error::Abandoned`] if it is not.
    pub(crate) fn beat(&self) -> Result<()> {
        if self.abandoned.load(Ordering::Relaxed) {
            return Err(Error::Abandoned);
        }
        Ok(())
    }

    pub(crate) fn units(&self) -> u64 {
        self.units.load(Ordering::Relaxed) + self.stirs.load(Ordering::Relaxed)
    }

    /// Counts output of a command as progress.
    pub(crate) fn stir(&self) {
        self.stirs.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Cancels the attempt. Returns false if it was cancelled already.
    pub(crate) fn abandon(&self) -> bool {
        !self.abandoned.swap(true, Ordering::Relaxed)
    }
}

//! The pulse of an attempt: proof of life for the coordinator, and its word that nobody waits any more.
//!
//! The task counts what it does here; another thread reads that and renews the lease. Both sides touch
//! atomics only, so reporting costs the task next to nothing, and the lease is renewed in the middle of a
//! sort too. A long sort moves nothing; that is what the difference between a lease and a stall is for.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::error::{Error, Result};
use crate::worker::log::Log;

/// Shared between the task and the thread that speaks for it.
#[derive(Debug, Default)]
pub(crate) struct Pulse {
    units: AtomicU64,
    abandoned: AtomicBool,
    /// Reads from the pipes of commands, by threads of their own.
    stirs: AtomicU64,
    log: Mutex<Log>,
}

impl Pulse {
    /// So many records, keys or values more are done.
    ///
    /// # Errors
    /// [`Error::Abandoned`] if the coordinator said so.
    pub(crate) fn advance(&self, units: u64) -> Result<()> {
        // One writer: no need for a read-modify-write of the whole machine.
        let done = self.units.load(Ordering::Relaxed) + units;
        self.units.store(done, Ordering::Relaxed);
        self.beat()
    }

    /// Looks whether the attempt is still wanted.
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

    /// A command has written something.
    pub(crate) fn stir(&self) {
        self.stirs.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Nobody waits for the attempt any more. Says whether that is new.
    pub(crate) fn abandon(&self) -> bool {
        !self.abandoned.swap(true, Ordering::Relaxed)
    }
}

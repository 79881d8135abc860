//! How fast snapshot files are written and read back.
//!
//! Three limits hold, and the slowest one decides:
//!
//! - A bandwidth, for all files together.
//! - A pause is never shorter than the previous step took. On a busy machine steps take longer, and so other
//!   work gets its turn.
//! - Twice the rate at which the log grows, plus the bandwidth that clients leave unused. A snapshot begins
//!   when the log is as large as the last snapshot, and must finish before the log has grown by as much
//!   again. This limit does not hold for a file that arrives from a primary: the shard lacks a replica until
//!   that file is complete.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::metrics::Counter;
use crate::sockets::TICK;

/// The writer syncs the file and pauses once it has written this many bytes since the last sync.
const STEP_BYTES_MAX: u64 = 1 << 20;

/// The write rate limits that all snapshot files share, in bytes a second.
#[derive(Debug)]
pub(super) struct Limits {
    bandwidth: AtomicU64,
    /// The bandwidth from `--snapshot-bandwidth`, which applies unless it is overridden.
    bandwidth_given: u64,
    /// The bytes a second that snapshots may write without slowing clients; `u64::MAX` for no limit.
    granted: AtomicU64,
    /// The earliest time for the next write, given the bandwidth limit and the snapshot bytes written so far.
    used_until: Mutex<Instant>,
}

impl Limits {
    pub(super) fn new(bandwidth: u64) -> Self {
        Self {
            bandwidth: bandwidth.into(),
            bandwidth_given: bandwidth,
            granted: u64::MAX.into(),
            used_until: Mutex::new(Instant::now()),
        }
    }

    /// See [`super::bulk::Bulk::grant`].
    pub(super) fn grant(&self, rate: Option<u64>, bandwidth: Option<u64>) {
        self.bandwidth
            .store(bandwidth.unwrap_or(self.bandwidth_given), Ordering::Relaxed);
        self.granted
            .store(rate.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Counts `bytes` against the rate limit for snapshot files, and returns when the next write may begin.
    fn spend(&self, bytes: u64, began: Instant) -> Instant {
        let bandwidth = self.bandwidth.load(Ordering::Relaxed).max(1);
        let mut used_until = self
            .used_until
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        *used_until =
            began.max(*used_until) + Duration::from_secs_f64(bytes as f64 / bandwidth as f64);
        *used_until
    }
}

/// The rate limiter of one snapshot file.
pub(super) struct Pace<'a> {
    limits: &'a Limits,
    /// The counter of bytes written to the log, if this snapshot's write rate depends on how fast the log
    /// grows.
    log_bytes: Option<&'a Counter>,
    log_bytes_before: u64,
    logged_in_step: u64,
}

impl<'a> Pace<'a> {
    pub(super) fn new(limits: &'a Limits, log_bytes: Option<&'a Counter>) -> Self {
        Self {
            limits,
            log_bytes,
            log_bytes_before: log_bytes.map_or(0, Counter::get),
            logged_in_step: 0,
        }
    }

    /// Returns how many bytes of the snapshot to write before the next fsync and pause. A smaller amount
    /// delays clients less. But on a slow disk, a snapshot written in small steps cannot keep up with a
    /// fast-growing log.
    pub(super) fn step_bytes(&self) -> u64 {
        match self.log_bytes.is_none() || self.limits.granted.load(Ordering::Relaxed) == u64::MAX {
            true => STEP_BYTES_MAX,
            false => STEP_BYTES_MAX.min(2 * self.logged_in_step),
        }
    }

    /// Sleeps as long as the rate limits require, after writing and syncing `len` bytes in the time `took`.
    pub(super) fn give_way(&mut self, len: u64, took: Duration) {
        let now = Instant::now();
        let next = self.limits.spend(len, now.checked_sub(took).unwrap_or(now));
        let mut pause = next.saturating_duration_since(now).max(took);
        let (mut owed, mut passed) = (len, took);
        self.logged_in_step = 0;
        while owed > 0 {
            std::thread::sleep(pause);
            let Some(log_bytes) = self.log_bytes.map(Counter::get) else {
                return;
            };
            let grown = log_bytes - std::mem::replace(&mut self.log_bytes_before, log_bytes);
            self.logged_in_step += grown;
            let granted = self.limits.granted.load(Ordering::Relaxed);
            let earned = (std::mem::take(&mut passed) + pause).as_secs_f64() * granted as f64;
            owed = owed.saturating_sub(2 * grown).saturating_sub(earned as u64);
            pause = TICK;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_short_only_beside_clients_that_write_little() {
        let step_after = |logged, granted, yields: bool| {
            let (limits, log_bytes) = (Limits::new(u64::MAX), Counter::default());
            limits.grant(granted, None);
            let mut pace = Pace::new(&limits, yields.then_some(&log_bytes));
            log_bytes.add(logged);
            pace.give_way(1, Duration::ZERO);
            pace.step_bytes()
        };
        assert_eq!(step_after(1000, Some(1 << 20), true), 2000);
        assert_eq!(step_after(1 << 30, Some(1 << 20), true), STEP_BYTES_MAX);
        assert_eq!(step_after(1000, None, true), STEP_BYTES_MAX);
        assert_eq!(step_after(1000, Some(1 << 20), false), STEP_BYTES_MAX);
    }

    #[test]
    fn files_side_by_side_share_the_bandwidth() {
        let limits = Limits::new(1000);
        let began = Instant::now();
        assert_eq!(limits.spend(1000, began), began + Duration::from_secs(1));
        assert_eq!(limits.spend(2000, began), began + Duration::from_secs(3));
    }
}

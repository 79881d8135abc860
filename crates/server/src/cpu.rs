//! Measures how much CPU time the node can get, and how much it uses.
//!
//! Only time on a CPU counts. A node that waits for a core on a crowded machine gains nothing from giving
//! work to its neighbours there.
//!
//! A node is at its limit when its event loop fills a core, or when all its threads fill the quota or the
//! machine. Its usage is measured against the nearer limit. Without `/proc` nothing is measured, and the
//! shard manager does not balance by load.

use std::time::{Duration, Instant};

use kvorum_node::event::CpuTime;

use crate::cgroups;
use crate::usage::{self, Times};

const INTERVAL: Duration = Duration::from_secs(1);
/// The microseconds that one core has in a second.
const CORE_US: u64 = 1_000_000;

#[derive(Debug)]
pub(crate) struct Cpu {
    before: (Instant, Times),
}

impl Cpu {
    /// Starts measuring. Call it on the event loop's thread, like [`Self::maybe_measure`].
    pub(crate) fn new() -> Self {
        Self {
            before: (Instant::now(), usage::times()),
        }
    }

    /// Returns the CPU time used since the last result, at most once a second. Rereads the CPU quota too.
    pub(crate) fn maybe_measure(&mut self) -> Option<CpuTime> {
        let elapsed = self.before.0.elapsed();
        if elapsed < INTERVAL {
            return None;
        }
        let now = usage::times();
        let (_, before) = std::mem::replace(&mut self.before, (Instant::now(), now));
        if before.process_us == 0 || now.process_us == 0 {
            return None;
        }
        let (loop_us, process_us) = (
            now.thread_us.saturating_sub(before.thread_us),
            now.process_us.saturating_sub(before.process_us),
        );
        let cores = std::thread::available_parallelism().map_or(1, usize::from) as u64;
        Some(time_of(
            elapsed,
            loop_us,
            process_us,
            cores,
            cgroups::quota_us(),
        ))
    }
}

/// Computes the CPU time that the event loop may use, and how much it has used. `cores` comes from
/// `available_parallelism`, which rounds a cgroup quota down to whole cores, but not below 1.
fn time_of(
    elapsed: Duration,
    loop_us: u64,
    process_us: u64,
    cores: u64,
    quota_us: Option<u64>,
) -> CpuTime {
    let quota_us = quota_us.filter(|quota| (1..(cores + 1) * CORE_US).contains(quota));
    let limit_us = quota_us.unwrap_or(cores * CORE_US);
    let capacity_us = limit_us.min(CORE_US);
    CpuTime {
        elapsed_us: elapsed.as_micros() as u64,
        capacity_us,
        used_us: loop_us.max(process_us.saturating_mul(capacity_us) / limit_us),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearer_limit_counts() {
        let percent = |(loop_ms, process_ms): (u64, u64), cores, quota_ms: Option<u64>| {
            let (loop_us, process_us) = (loop_ms * 1000, process_ms * 1000);
            let quota_us = quota_ms.map(|ms| ms * 1000);
            let time = time_of(INTERVAL, loop_us, process_us, cores, quota_us);
            100 * time.used_us / time.capacity_us
        };
        assert_eq!(percent((900, 1500), 16, None), 90, "the event loop");
        assert_eq!(percent((500, 1900), 2, None), 95, "the machine");
        assert_eq!(percent((150, 200), 1, Some(200)), 100, "a small quota");
        assert_eq!(percent((600, 1200), 1, Some(1500)), 80, "a larger quota");
        assert_eq!(
            percent((700, 1000), 1, Some(8000)),
            100,
            "bound to one core"
        );
    }
}

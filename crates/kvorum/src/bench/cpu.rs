//! The CPU time of this process and of the servers under test, as Linux reports it.

use procfs_core::FromRead;
use procfs_core::process::Stat;

/// The unit of CPU times in `/proc`.
const SECONDS_PER_TICK: f64 = 0.01;

#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct Spent {
    pub(crate) own: f64,
    /// The time of each server whose process id is known.
    pub(crate) servers: Vec<f64>,
}

impl Spent {
    /// Reads the CPU time spent so far by this process and by the processes `servers`.
    pub(crate) fn now(servers: &[u32]) -> Self {
        Self {
            own: seconds(std::process::id()),
            servers: servers.iter().copied().map(seconds).collect(),
        }
    }

    pub(crate) fn since(self, before: &Self) -> Self {
        let servers = self.servers.iter().zip(&before.servers);
        Self {
            own: self.own - before.own,
            servers: servers.map(|(now, then)| (now - then).max(0.0)).collect(),
        }
    }
}

/// Returns a process's user and system time; 0 if it is unknown.
fn seconds(process: u32) -> f64 {
    let stat = Stat::from_file(format!("/proc/{process}/stat"));
    stat.map_or(0.0, |stat| {
        (stat.utime + stat.stime) as f64 * SECONDS_PER_TICK
    })
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn a_busy_process_spends_time_and_an_absent_one_none() {
        let (servers, began) = ([std::process::id(), u32::MAX], Instant::now());
        while Spent::now(&servers).own == 0.0 {
            assert!(
                began.elapsed() < Duration::from_secs(60),
                "no time is spent"
            );
        }
        let spent = Spent::now(&servers);
        assert!(spent.servers[0] >= spent.own, "{spent:?}");
        assert_eq!(spent.servers[1], 0.0);
    }
}

//! The CPU time of this process and of the servers under test, as Linux reports it.

use std::fs;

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
        let of =
            |process: &str| seconds(&fs::read_to_string(format!("/proc/{process}/stat")).ok()?);
        let servers = servers.iter().map(|id| of(&id.to_string()));
        Self {
            own: of("self").unwrap_or_default(),
            servers: servers.map(Option::unwrap_or_default).collect(),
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

/// Sums user and system time, fields 14 and 15 of `stat`. Field 2, the name in parentheses, may hold spaces.
fn seconds(stat: &str) -> Option<f64> {
    let (_, behind_name) = stat.rsplit_once(')')?;
    let mut fields = behind_name.split_whitespace().skip(11);
    let mut ticks = || fields.next()?.parse::<u32>().ok();
    Some(f64::from(ticks()? + ticks()?) * SECONDS_PER_TICK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_and_system_time_are_added() {
        let stat = "7 (a b) c) S 1 7 7 0 -1 4194560 1 2 3 4 250 31 0 0 20 0 1 0 5 6 7";
        assert_eq!(seconds(stat), Some(2.81));
        assert_eq!(seconds("7 (x) S 1"), None);
    }
}

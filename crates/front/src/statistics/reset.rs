//! CONFIG RESETSTAT. No counter falls, since metrics compute rates from them. INFO and LATENCY HISTOGRAM
//! subtract the values of the last reset instead.

use std::collections::BTreeMap;

use super::{CommandStatus, Statistics};
use crate::event::PortMode;
use crate::info::number;

/// The name prefixes of the counters in INFO's section "Stats".
const COUNTERS: [&str; 9] = [
    "acl_access_denied_",
    "client_output_buffer_limit_",
    "eventloop_cycles",
    "evicted_",
    "expired_",
    "keyspace_",
    "rejected_",
    "sync_",
    "total_",
];

/// The counters at the last reset.
#[derive(Default, Debug)]
pub(super) struct Baseline {
    pub(super) commands: Vec<Option<Box<CommandStatus>>>,
    pub(super) errors: BTreeMap<String, u64>,
    /// The text of INFO's section "Stats" for cluster clients, and for non-cluster clients.
    stats: [String; 2],
}

impl Statistics {
    /// Saves the current counters, which INFO subtracts after CONFIG RESETSTAT. `stats` has the text of
    /// INFO's section "Stats" for cluster clients and for non-cluster clients.
    pub(crate) fn reset(&mut self, stats: [String; 2]) {
        self.settle();
        self.baseline = Baseline {
            commands: self.commands.clone(),
            errors: self.errors_by_code(),
            stats,
        };
    }

    /// Returns the INFO section "Stats" with the values at the last CONFIG RESETSTAT subtracted.
    pub(crate) fn since_reset(&self, stats: &str, mode: PortMode) -> String {
        let before = &self.baseline.stats[usize::from(mode == PortMode::Redis)];
        let lines = stats
            .split_inclusive('\n')
            .map(|line| match line.split_once(':') {
                Some((name, _)) if COUNTERS.iter().any(|start| name.starts_with(start)) => {
                    format!(
                        "{name}:{}\r\n",
                        number(line, name).saturating_sub(number(before, name))
                    )
                }
                _ => line.to_owned(),
            });
        lines.collect()
    }
}

impl CommandStatus {
    pub(super) fn subtract(&mut self, before: &Self) {
        self.done -= before.done;
        self.refused -= before.refused;
        self.failed -= before.failed;
        self.malformed -= before.malformed;
        self.unknown -= before.unknown;
        self.took_us.sum -= before.took_us.sum;
        for (count, before) in self.took_us.counts.iter_mut().zip(before.took_us.counts) {
            *count -= before;
        }
    }
}

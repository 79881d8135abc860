//! The command statistics of a node or router, as JSON and for Prometheus.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use kvorum_front::Status;
use kvorum_front::status::{Class, CommandStatus, Powers};
use serde::{Deserialize, Serialize};

use crate::metrics::{Kind, Page};

/// The first and last latency bucket that is exported to Prometheus: 32 us to 8 s.
const LATENCY_BUCKETS: RangeInclusive<usize> = 5..=23;

/// A histogram with power-of-two buckets.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Spread {
    pub count: u64,
    pub sum: u64,
    /// Bucket `i` counts values up to `2^i` and above half of that; the last bucket has the rest.
    pub buckets: Vec<u64>,
}

impl From<&Powers> for Spread {
    fn from(powers: &Powers) -> Self {
        Self {
            count: powers.count(),
            sum: powers.sum,
            buckets: powers.counts.to_vec(),
        }
    }
}

impl Spread {
    pub(crate) fn powers(&self) -> Powers {
        let mut powers = Powers {
            sum: self.sum,
            ..Powers::default()
        };
        for (bucket, count) in powers.counts.iter_mut().zip(&self.buckets) {
            *bucket = *count;
        }
        powers
    }
}

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct CommandStatistics {
    /// `read`, `write` or `other`.
    pub class: String,
    /// Completed calls.
    pub ok: u64,
    /// Refused calls, which had no effect.
    pub refused: u64,
    /// The number of calls that may or may not have taken effect.
    pub unknown: u64,
    /// The latencies of completed calls, in microseconds.
    pub latency_us: Spread,
}

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Statistics {
    pub commands: BTreeMap<String, CommandStatistics>,
    /// The latencies of all `read` commands together, and of all `write` commands.
    pub latency_us: BTreeMap<String, Spread>,
    /// The number of error replies, by error code.
    pub refusals: BTreeMap<String, u64>,
}

impl From<&Status> for Statistics {
    fn from(status: &Status) -> Self {
        let (commands, refusals) = (&status.commands, &status.refusals);
        let of_class = |class: Class| {
            let mut all = Powers::default();
            for command in commands.iter().filter(|command| command.class == class) {
                all.add(&command.took_us);
            }
            (class.name().to_owned(), Spread::from(&all))
        };
        let statistics = |command: &CommandStatus| {
            let statistics = CommandStatistics {
                class: command.class.name().to_owned(),
                ok: command.done,
                refused: command.refused,
                unknown: command.unknown,
                latency_us: Spread::from(&command.took_us),
            };
            (command.name.to_owned(), statistics)
        };
        Self {
            commands: commands.iter().map(statistics).collect(),
            latency_us: [Class::Read, Class::Write].map(of_class).into(),
            refusals: (refusals.iter())
                .map(|(reason, count)| ((*reason).to_owned(), *count))
                .collect(),
        }
    }
}

impl Statistics {
    /// Writes Prometheus metrics whose names begin with `prefix`.
    pub(crate) fn write(&self, prefix: &str, page: &mut Page) {
        let name = format!("{prefix}_commands_total");
        let help = "Commands answered, by name and outcome: ok, refused (did not happen), unknown.";
        page.family(&name, help, Kind::Counter);
        for (command, statistics) in &self.commands {
            let outcomes = [
                ("ok", statistics.ok),
                ("refused", statistics.refused),
                ("unknown", statistics.unknown),
            ];
            for (outcome, count) in outcomes {
                let labels = [("command", &**command), ("outcome", outcome)];
                page.sample(&name, &labels, count);
            }
        }
        let name = format!("{prefix}_command_seconds");
        let help = "Time from a request's arrival at the socket to its reply, for requests that succeeded.";
        page.family(&name, help, Kind::Histogram);
        for (command, statistics) in &self.commands {
            let labels = [("command", &**command)];
            let powers = statistics.latency_us.powers();
            page.powers(&name, &labels, &powers, LATENCY_BUCKETS, 1e6);
        }
        let name = format!("{prefix}_errors_total");
        page.family(&name, "Error replies by their first word.", Kind::Counter);
        for (reason, count) in &self.refusals {
            page.sample(&name, &[("reason", reason)], count);
        }
    }
}

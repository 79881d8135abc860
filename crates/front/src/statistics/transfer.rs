//! The statistics of a [front thread](crate::mail) move to its event loop, which alone reports them.

use std::collections::BTreeMap;

use kvorum_kv::command::table;
use kvorum_resp::Reason;

use super::hot::Window;
use super::slow::NewEntries;
use super::{CommandStatus, Stamp, Statistics, counted};

#[derive(Debug)]
pub(crate) struct Counts {
    commands: Vec<(u16, CommandStatus)>,
    refusals: [u64; Reason::ALL.len()],
    codes: BTreeMap<String, u64>,
    latency: (u64, u64),
    slow: NewEntries,
    hot: Window,
}

impl Statistics {
    /// Removes and returns all that was counted.
    pub(crate) fn take_counts(&mut self) -> Counts {
        let numbered = (0..table::NUMBERS as u16).zip(&mut self.commands);
        Counts {
            commands: (numbered.filter_map(|(number, status)| Some((number, *status.take()?))))
                .collect(),
            refusals: std::mem::replace(&mut self.refusals, [0; _]),
            codes: std::mem::take(&mut self.codes),
            latency: std::mem::take(&mut self.latency),
            slow: self.slow.take_entries(),
            hot: self.hot.take_samples(),
        }
    }

    pub(crate) fn add_counts(&mut self, counts: Counts) {
        for (command, status) in &counts.commands {
            let stamp = Stamp {
                command: *command,
                ..Stamp::default()
            };
            counted(&mut self.commands, stamp).add(status);
        }
        for (sum, count) in self.refusals.iter_mut().zip(counts.refusals) {
            *sum += count;
        }
        for (code, count) in &counts.codes {
            self.note_code(code, *count);
        }
        self.latency.0 += counts.latency.0;
        self.latency.1 = self.latency.1.saturating_add(counts.latency.1);
        self.slow.add_entries(counts.slow);
        self.hot.add_samples(counts.hot);
    }
}

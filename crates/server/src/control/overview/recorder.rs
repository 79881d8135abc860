//! Samples a node's traffic counters, and keeps the samples through a restart.
//!
//! The counters of a new process begin at zero. So each sample is the previous one plus the counters' growth.
//!
//! The file `TRAFFIC` is a ring of records: a CRC, the time in Unix milliseconds, and the totals, each as 8
//! bytes in little endian. It is never synced, since it only serves a chart. A damaged record is skipped, and
//! the node works without the file.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use kvorum_base::crc::crc32c;

use super::traffic::{COUNTERS, History, PAST_MS, SAMPLES_MAX, STEP_LEAST, Totals, totals};
use crate::control::http::auth::unix_ms;
use crate::control::status::NodeStatus;
use crate::disk::private_file;

const FILE: &str = "TRAFFIC";
const RECORD_BYTES: usize = 8 * (2 + COUNTERS);

#[derive(Debug)]
pub(crate) struct Recorder {
    file: Option<File>,
    /// The position in the ring of the next record.
    next: usize,
    /// The newest sample.
    totals: Totals,
    /// When this process took its last sample, and its counters then.
    last: Option<(Instant, Totals)>,
}

impl Recorder {
    /// Opens the file in the data directory `dir`, and returns the samples of earlier processes too.
    pub(crate) fn open(dir: &Path) -> (Self, History) {
        let (path, now, now_ms) = (dir.join(FILE), Instant::now(), unix_ms());
        let bytes = std::fs::read(&path).unwrap_or_default();
        let records = bytes.as_chunks().0.iter().enumerate();
        let mut records = Vec::from_iter(records.filter_map(|(position, record)| {
            let (at_ms, totals) = decode(record)?;
            let age_ms = now_ms.checked_sub(at_ms).filter(|age| *age <= PAST_MS)?;
            Some((
                now.checked_sub(Duration::from_millis(age_ms))?,
                position,
                totals,
            ))
        }));
        records.sort();
        let (next, totals) = match records.last() {
            Some((_, position, totals)) => (position + 1, totals.clone()),
            None => (0, vec![0; COUNTERS]),
        };
        let mut history = History::default();
        for (when, _, totals) in records {
            history.push(when, totals);
        }
        let recorder = Self {
            file: private_file().open(path).ok(),
            next,
            totals,
            last: None,
        };
        (recorder, history)
    }

    /// Records a sample of a status from the time `when` and returns it, unless the last one is too young.
    pub(crate) fn maybe_sample(&mut self, when: Instant, status: &NodeStatus) -> Option<Totals> {
        let counters = totals(status);
        if let Some((then, before)) = &self.last {
            if when.saturating_duration_since(*then) < STEP_LEAST {
                return None;
            }
            for (total, (now, before)) in self.totals.iter_mut().zip(counters.iter().zip(before)) {
                *total = total.saturating_add(now.saturating_sub(*before));
            }
        }
        self.last = Some((when, counters));
        let position = self.next % SAMPLES_MAX;
        self.next = position + 1;
        if let Some(file) = &self.file {
            let at_ms = unix_ms().saturating_sub(when.elapsed().as_millis() as u64);
            let _ = file.write_all_at(
                &encode(at_ms, &self.totals),
                (position * RECORD_BYTES) as u64,
            );
        }
        Some(self.totals.clone())
    }
}

fn encode(at_ms: u64, totals: &Totals) -> Vec<u8> {
    let numbers = [&at_ms].into_iter().chain(totals);
    let body = Vec::from_iter(numbers.flat_map(|number| number.to_le_bytes()));
    [&u64::from(crc32c(&body)).to_le_bytes()[..], &body].concat()
}

fn decode(record: &[u8; RECORD_BYTES]) -> Option<(u64, Totals)> {
    let mut numbers = record.as_chunks().0.iter().copied().map(u64::from_le_bytes);
    let (crc, at_ms) = (numbers.next()?, numbers.next()?);
    (crc == u64::from(crc32c(&record[8..]))).then(|| (at_ms, numbers.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::overview::traffic::Ages;
    use crate::testing::TempDir;

    #[test]
    fn totals_go_on_after_a_restart_and_damage_loses_only_its_record() {
        let (dir, now) = (TempDir::new("traffic"), Instant::now());
        // Runs a process whose counter of reads has these values so many seconds ago.
        let run = |readings: &[(u64, u64)]| {
            let (mut recorder, mut history) = Recorder::open(dir.path());
            for (age_s, reads) in readings {
                let status = NodeStatus {
                    counters: [("reads".to_owned(), *reads)].into(),
                    ..NodeStatus::default()
                };
                let when = now - Duration::from_secs(*age_s);
                if let Some(totals) = recorder.maybe_sample(when, &status) {
                    history.push(when, totals);
                }
            }
            let samples = history.samples(now, Ages::default());
            Vec::from_iter(samples.iter().map(|sample| sample.totals[0]))
        };
        assert_eq!(run(&[(900, 0)]), [0]);
        assert_eq!(run(&[(20, 0), (19, 3), (18, 10), (16, 50)]), [0, 10, 50]);
        assert_eq!(run(&[(10, 0), (8, 7)]), [0, 10, 50, 50, 57]);
        let file = private_file()
            .open(dir.path().join(FILE))
            .expect("the file");
        file.write_all_at(b"x", RECORD_BYTES as u64 + 20)
            .expect("written");
        assert_eq!(run(&[]), [0, 50, 50, 57]);
    }
}

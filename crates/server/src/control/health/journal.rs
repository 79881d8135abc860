//! The journal as the best informed node knows it, and its faults.

use kvorum_transfer::journal::is_late;
use kvorum_transfer::units::time;

use super::{Facts, Fault, Kind};
use crate::control::journal::Journal;

impl Facts<'_> {
    /// Returns the newest status that any node reports of the journal (the backup change log).
    #[must_use]
    pub fn journal(&self) -> Option<&Journal> {
        let all = self.statuses().filter_map(|node| node.journal.as_ref());
        all.max_by_key(|journal| {
            (
                journal.producer.moment_ms,
                journal.producer.failure.is_some(),
            )
        })
    }

    pub(super) fn late_journal(&self) -> Option<Fault> {
        let Journal { producer, age_ms } = self.journal()?;
        let age_ms = age_ms.or(self.statuses().map(|node| node.uptime_ms).max())?;
        let late = is_late(age_ms, producer.every_ms).then(|| {
            with_cause(
                &format!("The journal has had no mark for {}", time(age_ms)),
                &producer.failure,
            )
        });
        Fault::of(Kind::JournalLate, "the journal is LATE", late)
    }
}

pub(super) fn with_cause(what: &str, cause: &Option<String>) -> String {
    cause
        .as_ref()
        .map_or(format!("{what}."), |cause| format!("{what}: {cause}"))
}

//! The status of backups, and their schedule.
//!
//! Every backup records its outcome in a row of the catalog, so all nodes know it. The shard manager's
//! primary runs the schedule. Two primaries at once are safe: two backups do not harm each other.
//!
//! The destination is a setting of the node and not of `CONFIG SET`. So no Redis client chooses where a node
//! writes, and no restored copy writes over the original's backups.

use std::sync::Arc;
use std::time::Duration;

use kvorum_base::containment::contained_job;
use kvorum_client::Login;
use kvorum_kv::catalog::Catalog;
use kvorum_transfer::backup::record::for_all_to_read;
pub use kvorum_transfer::backup::record::{Failure, Good, Record, is_late};
use kvorum_transfer::backup::{self, Order, Retention};
use serde::{Deserialize, Serialize};

use super::{Shared, lock};
use crate::control::discovery::survey::connector;
use crate::control::http::auth::unix_ms;

/// How often a node checks whether a backup is due.
const LOOK: Duration = Duration::from_millis(250);
/// A backup that failed is tried again after this time at the latest.
const RETRY_MS: u64 = 60_000;
/// The first pause between two tries to make the base of a journal.
const BASE_RETRY_MS: u64 = 1000;
/// A schedule with a longer interval holds no views, and so makes only full backups.
const HELD_INTERVAL_MAX: Duration = Duration::from_secs(30 * 60);
/// For how long a schedule waits for a shard without a primary.
const WAIT: Duration = Duration::from_secs(60);
/// The time that a journal gets to compare the slots of a move.
const VIEW_READ_TIME: Duration = Duration::from_secs(15);

/// Where and how often the cluster makes backups.
#[derive(Clone, Debug)]
pub struct Schedule {
    /// A folder or a URL.
    pub place: String,
    /// The interval between backups.
    pub every: Duration,
    /// Which backups stay.
    pub keep: Retention,
    /// The interval between the marks of the journal, if there is one.
    pub journal_every: Option<Duration>,
}

/// The backup section of a node's status.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Backups {
    /// The outcomes of the latest backups.
    #[serde(flatten)]
    pub record: Record,
    /// The age of the last successful backup.
    pub age_ms: Option<u64>,
    /// The time between two backups, if this node has a schedule.
    pub every_ms: Option<u64>,
}

impl Backups {
    /// `None` if no backup is scheduled and none was attempted, and in a standby, which makes none.
    #[must_use]
    pub fn of(catalog: &Catalog, shared: &Shared) -> Option<Self> {
        let (mut record, schedule) = (Record::of(catalog), shared.settings.backups.as_ref());
        // An attempt that did not reach the cluster could not record its failure in the catalog.
        let good_ms = record.last.as_ref().map(|last| last.moment_ms);
        let own = lock(&shared.backup_failure).clone();
        record.failure = record
            .failure
            .or(own.filter(|own| Some(own.at_ms) > good_ms));
        let backups = Self {
            age_ms: (record.last.as_ref()).map(|last| unix_ms().saturating_sub(last.moment_ms)),
            every_ms: schedule.map(Schedule::every_ms),
            record,
        };
        (backups != Self::default() && !catalog.is_standby()).then_some(backups)
    }
}

impl Schedule {
    /// The time between two backups.
    #[must_use]
    pub fn every_ms(&self) -> u64 {
        self.every.as_millis() as u64
    }

    /// How long a removed shard waits for the journal to read its last view.
    pub(crate) fn view_wait_ms(&self) -> u64 {
        (self.journal_every).map_or(0, |every| {
            (every + VIEW_READ_TIME).min(WAIT).as_millis() as u64
        })
    }

    fn pause_ms(&self) -> u64 {
        self.every_ms().min(RETRY_MS)
    }

    /// When the next backup is due. A backup to another destination does not count.
    fn due_ms(&self, record: &Record) -> u64 {
        let last = record
            .last
            .as_ref()
            .filter(|last| last.place == for_all_to_read(&self.place));
        let after_last = last.map(|last| last.moment_ms.saturating_add(self.every_ms()));
        let after_failure =
            (record.failure.as_ref()).map(|failure| failure.at_ms + self.pause_ms());
        after_last.max(after_failure).unwrap_or(0)
    }
}

/// Follows the node's schedule, if it has one, on a thread of its own.
pub fn start(shared: &Arc<Shared>) -> Result<(), String> {
    let (shared, Some(schedule)) = (Arc::clone(shared), shared.settings.backups.clone()) else {
        return Ok(());
    };
    crate::threads::spawn("kvorum-backups", move || follow(&shared, &schedule))
        .map_err(|error| format!("cannot start a thread: {error}"))
}

fn follow(shared: &Shared, schedule: &Schedule) {
    // The outcome of an attempt may never reach the catalog.
    let mut not_before_ms = 0;
    // A journal restores nothing without a base, so that is tried again sooner.
    let (mut base_due_ms, mut base_pause_ms) = (0, BASE_RETRY_MS);
    loop {
        std::thread::sleep(LOOK);
        let Some(status) = shared.managing().filter(|status| status.standby.is_none()) else {
            continue;
        };
        let due_ms =
            (status.backups.as_ref()).map_or(0, |backups| schedule.due_ms(&backups.record));
        let lacks_base = || (shared.producer.iter()).any(|producer| producer.status().lacks_base);
        let began_ms = unix_ms();
        if began_ms < due_ms.max(not_before_ms) && (!lacks_base() || began_ms < base_due_ms) {
            continue;
        }
        let done = contained_job(|| back_up(shared, schedule));
        base_pause_ms = match lacks_base() {
            true => (2 * base_pause_ms).min(schedule.every_ms()),
            false => BASE_RETRY_MS,
        };
        base_due_ms = unix_ms() + base_pause_ms;
        *lock(&shared.backup_failure) = done.as_ref().err().map(|why| Failure::now(why));
        match done {
            Ok(done) => {
                tracing::info!("{done}");
                not_before_ms = began_ms.saturating_add(schedule.every_ms());
            }
            Err(why) => {
                tracing::error!("{why}");
                not_before_ms = unix_ms() + schedule.pause_ms();
            }
        }
    }
}

/// Makes a backup, and returns a summary.
fn back_up(shared: &Shared, schedule: &Schedule) -> Result<String, String> {
    let settings = &shared.settings;
    let order = Order {
        to: schedule.place.clone().into(),
        full: false,
        hold: match schedule.every <= HELD_INTERVAL_MAX {
            true => (2 * schedule.every).max(WAIT),
            false => Duration::ZERO,
        },
        wait: WAIT,
        keep: schedule.keep,
        scratch: settings.dir.clone(),
        every_ms: Some(schedule.every_ms()),
        journal: shared.producer.clone(),
    };
    let own = std::slice::from_ref(&settings.advertised.http);
    let made = backup::make(&connector(own, Login::Secret), &order)?;
    if let Some(warning) = &made.warning {
        tracing::warn!("{warning}");
    }
    made.complaint().map_or_else(|| Ok(made.line()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_is_due_after_the_last_one_in_its_place_and_soon_after_a_failure() {
        let schedule = Schedule {
            place: "/b".into(),
            every: Duration::from_secs(3600),
            keep: Retention::default(),
            journal_every: None,
        };
        let due_ms = |place: &str, failed_ms: Option<u64>| {
            schedule.due_ms(&Record {
                last: Some(Good {
                    name: String::new(),
                    moment_ms: 1000,
                    place: place.into(),
                }),
                failure: failed_ms.map(|at_ms| Failure {
                    at_ms,
                    why: String::new(),
                }),
            })
        };
        assert_eq!(schedule.due_ms(&Record::default()), 0);
        assert_eq!(due_ms("/other", None), 0);
        assert_eq!(due_ms("/b", None), 3_601_000);
        assert_eq!(due_ms("/b", Some(2000)), 3_601_000);
        assert_eq!(due_ms("/b", Some(3_700_000)), 3_760_000);
    }
}

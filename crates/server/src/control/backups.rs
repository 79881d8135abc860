//! The status of backups, and their schedule.
//!
//! Every backup records its outcome in a row of the catalog, so all nodes know it. The shard manager's
//! primary runs the schedule. Two concurrent primaries are safe: two backups do not harm each other.
//!
//! A backup is made when the interval has passed, when an operator requests a base backup, and when a restore
//! from the last one could no longer reach the present: after a gap in the journal, or when an audit finds a
//! file missing from the backup location.
//!
//! The destination is a setting of the node and not of `CONFIG SET`. So no Redis client chooses where a node
//! writes, and no restored copy writes over the original's backups.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_base::containment::contained_job;
use kvorum_client::Login;
use kvorum_kv::catalog::Catalog;
use kvorum_transfer::backup::record::for_all_to_read;
pub use kvorum_transfer::backup::record::{Failure, Good, Record, is_late};
use kvorum_transfer::backup::{self, Audit, BackupRequest, Retention};
use serde::{Deserialize, Serialize};

use super::{ControlState, lock};
use crate::control::discovery::survey::connector;
use crate::control::http::auth::unix_ms;

/// How often a node checks whether a backup is due.
const POLL: Duration = Duration::from_millis(250);
/// A backup that failed is tried again after this time at the latest.
const RETRY: Duration = Duration::from_secs(60);
/// The first pause between two tries to replace a backup that is missing or unusable. It doubles with each
/// failure.
const REPAIR_PAUSE_MIN: Duration = Duration::from_secs(2);
/// The shortest pause between two checks that the backup files still exist. The pause grows with the number
/// of requests that a check makes, since an object store bills each one.
const AUDIT_PAUSE_MIN: Duration = Duration::from_secs(5);
const AUDIT_PAUSE_PER_REQUEST: Duration = Duration::from_secs(2);
/// The largest difference that is expected between correct clocks.
const CLOCK_SLACK_MS: u64 = 10_000;
/// If backups are further apart than this, all are full backups: a differential one would need the shards to
/// keep their previous snapshot in memory for too long.
const HELD_INTERVAL_MAX: Duration = Duration::from_secs(30 * 60);
/// How long a scheduled backup waits for a shard that has no primary.
const WAIT: Duration = Duration::from_secs(60);
/// How long the journal (the change log for point-in-time recovery) is given to read the last snapshot of a
/// shard that was removed.
const VIEW_READ_TIME: Duration = Duration::from_secs(15);

/// Where and how often the cluster makes backups.
#[derive(Clone, Debug)]
pub struct Schedule {
    /// A folder or a URL.
    pub location: String,
    pub every: Duration,
    /// Which old backups are retained.
    pub keep: Retention,
    /// The interval at which the journal (the backup change log) stores new changes; `None` if it is off.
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
    /// Returns the backup status; `None` in a standby cluster, or if no backup is scheduled or was tried.
    #[must_use]
    pub fn of(catalog: &Catalog, shared: &ControlState) -> Option<Self> {
        let (mut record, schedule) = (Record::of(catalog), shared.settings.backups.as_ref());
        // Also consider this node's own last backup failure. `record` is replicated state, so it lacks a
        // failure that happened while the cluster was unreachable.
        let good_ms = record.last.as_ref().map(|last| last.moment_ms);
        let good_ms = good_ms.filter(|ms| !is_in_future(*ms, unix_ms()));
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
    #[must_use]
    pub fn every_ms(&self) -> u64 {
        self.every.as_millis() as u64
    }

    /// Returns how long a shard is kept after its removal, so that the writer of the journal (the change log
    /// for point-in-time recovery) can read the shard's last snapshot.
    pub(crate) fn view_wait_ms(&self) -> u64 {
        (self.journal_every).map_or(0, |every| {
            (every + VIEW_READ_TIME).min(WAIT).as_millis() as u64
        })
    }

    /// Returns the backup from which a restore at this schedule's location would start. With a journal (a
    /// change log for point-in-time recovery), that is the journal's base backup, even if newer backups
    /// exist.
    fn last_of<'a>(&self, record: &'a Record) -> Option<&'a Good> {
        let last = match self.journal_every {
            Some(_) => record.base.as_ref(),
            None => record.last.as_ref(),
        };
        last.filter(|last| last.place == for_all_to_read(&self.location))
    }

    /// Returns when the next backup is due. Ignores recorded times in the future, which come from a wrong
    /// clock.
    fn due_ms(&self, record: &Record, now_ms: u64) -> u64 {
        let after = |ms: Option<u64>, pause: Duration| {
            let ms = ms.filter(|ms| !is_in_future(*ms, now_ms))?;
            Some(ms.saturating_add(pause.as_millis() as u64))
        };
        let after_last = after(self.last_of(record).map(|last| last.moment_ms), self.every);
        let failed_ms = record.failure.as_ref().map(|failure| failure.at_ms);
        after_last
            .max(after(failed_ms, self.every.min(RETRY)))
            .unwrap_or(0)
    }
}

fn is_in_future(ms: u64, now_ms: u64) -> bool {
    ms > now_ms + CLOCK_SLACK_MS
}

/// Starts the thread that makes scheduled backups, if the node has a backup schedule.
pub fn start(shared: &Arc<ControlState>) -> Result<(), String> {
    let (shared, Some(schedule)) = (Arc::clone(shared), shared.settings.backups.clone()) else {
        return Ok(());
    };
    crate::threads::spawn("kvorum-backups", move || follow(&shared, &schedule))
        .map_err(|error| format!("cannot start a thread: {error}"))
}

fn follow(shared: &ControlState, schedule: &Schedule) {
    // Keep the time of the last backup locally too, in case the cluster fails to record a backup's outcome.
    let (mut scheduled_pause, mut repair_pause) = (Duration::ZERO, Duration::ZERO);
    let (mut ended, mut audit_due) = (Instant::now(), Instant::now() + AUDIT_PAUSE_MIN);
    let mut has_loss = false;
    let lacks_base = || (shared.producer.iter()).any(|producer| producer.status().lacks_base);
    loop {
        std::thread::sleep(POLL);
        let Some(status) = shared.managing().filter(|status| status.standby.is_none()) else {
            has_loss = false;
            continue;
        };
        let record = status.backups.clone().unwrap_or_default().record;
        let (now_ms, rested) = (unix_ms(), ended.elapsed());
        let is_due = now_ms >= schedule.due_ms(&record, now_ms) && rested >= scheduled_pause;
        let needs_repair = has_loss || lacks_base();
        let request =
            (record.base_requested).filter(|_| record.base_requested > record.base_answered);
        let is_requested =
            request.is_some() && shared.producer.is_some() && rested >= REPAIR_PAUSE_MIN;
        if is_due || is_requested || needs_repair && rested >= repair_pause {
            let (began, needs_base) = (
                Instant::now(),
                shared.producer.is_some() && (!is_due || request.is_some()),
            );
            let done = contained_job(|| back_up(shared, schedule, needs_base, request));
            *lock(&shared.backup_failure) = done.as_ref().err().map(|why| Failure::now(why));
            repair_pause = match needs_repair && done.is_err() || lacks_base() {
                true => (2 * repair_pause).max(REPAIR_PAUSE_MIN).min(schedule.every),
                false => Duration::ZERO,
            };
            scheduled_pause = match done {
                Ok(done) => {
                    tracing::info!("{done}");
                    schedule.every.saturating_sub(began.elapsed())
                }
                Err(why) => {
                    tracing::error!("{why}");
                    schedule.every.min(RETRY)
                }
            };
            (has_loss, ended, audit_due) =
                (false, Instant::now(), Instant::now() + AUDIT_PAUSE_MIN);
        } else if !needs_repair && Instant::now() >= audit_due {
            let Audit { loss, requests } = audit(shared, schedule, &record);
            has_loss = loss.is_some();
            audit_due = Instant::now() + AUDIT_PAUSE_MIN.max(requests * AUDIT_PAUSE_PER_REQUEST);
        }
    }
}

/// Checks that the last backup and the change log after it are still stored, and reports missing files.
fn audit(shared: &ControlState, schedule: &Schedule, record: &Record) -> Audit {
    let Some(last) = schedule.last_of(record) else {
        return Audit::default();
    };
    let producer = shared.producer.as_deref();
    let audited = contained_job(|| backup::audit(schedule.location.as_ref(), &last.name, producer));
    let audit = audited.unwrap_or_else(|error| {
        tracing::warn!(
            "cannot check the last backup: {}",
            for_all_to_read(&error.to_string())
        );
        Audit {
            loss: None,
            requests: RETRY.div_duration_f32(AUDIT_PAUSE_PER_REQUEST) as u32,
        }
    });
    if let Some(loss) = &audit.loss {
        let failure = Failure::now(&format!("{loss}. A new backup is being made"));
        tracing::error!("{}", failure.why);
        *lock(&shared.backup_failure) = Some(failure);
        if let Some(producer) = producer {
            producer.forget_base();
        }
    }
    audit
}

/// Makes a backup, and returns a summary.
fn back_up(
    shared: &ControlState,
    schedule: &Schedule,
    needs_base: bool,
    request: Option<u64>,
) -> Result<String, String> {
    let settings = &shared.settings;
    let order = BackupRequest {
        to: schedule.location.clone().into(),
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
        needs_base,
        request,
        takes_over: false,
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
            location: "/b".into(),
            every: Duration::from_secs(3600),
            keep: Retention::default(),
            journal_every: None,
        };
        let due_ms = |location: &str, failed_ms: Option<u64>| {
            let record = Record {
                last: Some(Good {
                    name: String::new(),
                    moment_ms: 1000,
                    place: location.into(),
                }),
                failure: failed_ms.map(|at_ms| Failure {
                    at_ms,
                    why: String::new(),
                }),
                ..Record::default()
            };
            schedule.due_ms(&record, 4_000_000)
        };
        assert_eq!(schedule.due_ms(&Record::default(), 0), 0);
        assert_eq!(due_ms("/other", None), 0);
        assert_eq!(due_ms("/b", None), 3_601_000);
        assert_eq!(due_ms("/b", Some(2000)), 3_601_000);
        assert_eq!(due_ms("/b", Some(3_700_000)), 3_760_000);
        assert_eq!(due_ms("/b", Some(9_000_000)), 3_601_000, "in the future");
    }
}

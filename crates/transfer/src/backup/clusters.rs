//! Several clusters in one backup location: which of them may add a backup, and whose data a reader gets.
//!
//! A location belongs to the cluster of its last backup. A restore uses that cluster's data, and no other
//! cluster's schedule writes there. So a single manual backup takes the location over. That is right for the
//! successor of a lost cluster, and wrong for a staging copy.
//!
//! Both were restored from the location, so only the order of events tells them apart: the lost cluster wrote
//! nothing after the restore of its successor. A cluster without a schedule is silent in any case, so its
//! location changes hands only with the operator's consent.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::folder::{Backup, Folder};
use super::location::Location;
use super::times::time_of;
use crate::error::{Error, Result, failed};
use crate::journal::archive::Archive;
use crate::journal::history::History;
use crate::journal::is_late;
use crate::progress::notice;
use crate::units::now_ms;

/// The longest wait to see whether another cluster still writes to a backup location that this one claims.
const WATCH_MS_MAX: u64 = 30_000;
const WATCH_PAUSE: Duration = Duration::from_secs(1);

/// A cluster's last scheduled write to the backup location: an entry of its change journal, or a backup.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Activity {
    moment_ms: u64,
    /// The interval between the cluster's scheduled writes, in milliseconds.
    every_ms: u64,
}

/// A cluster that wants to add a backup to another cluster's backup location.
pub(super) struct Claim<'a> {
    pub(super) cluster: Option<&'a str>,
    /// When the cluster was last restored or promoted, in Unix milliseconds; 0 if never.
    pub(super) restored_ms: u64,
    /// Where the cluster's data came from.
    pub(super) history: History,
    /// Whether the operator has said that the other cluster is gone.
    pub(super) is_confirmed: bool,
}

impl Backup {
    pub fn cluster_name(&self) -> &str {
        name_of(self.cluster.as_deref())
    }
}

impl Folder {
    pub fn clusters(&self) -> BTreeSet<Option<&str>> {
        let all = self.backups.values();
        all.map(|backup| backup.cluster.as_deref()).collect()
    }

    /// Keeps only the backups of the `chosen` cluster. If none is chosen, fails if it is unclear which backup
    /// a restore to `until_ms` means: two clusters were writing to this location at once, or the later one
    /// has not taken it over.
    pub fn choose_cluster(mut self, chosen: Option<&str>, until_ms: Option<u64>) -> Result<Self> {
        let all = Vec::from_iter(self.clusters().into_iter().map(name_of)).join(", ");
        if let Some(chosen) = chosen {
            self.first()?;
            self.backups
                .retain(|_, backup| backup.cluster_name() == chosen);
            return match self.backups.is_empty() {
                true => Err(failed!(
                    "{} has no backup of cluster {chosen}, only of {all}",
                    self.location
                )),
                false => Ok(self),
            };
        }
        let last = (self.last(until_ms).ok())
            .and_then(|name| self.backups.get(name))
            .filter(|last| self.clusters().len() > 1 && Some(last.moment_ms) != until_ms);
        let Some(last) = last else {
            return Ok(self);
        };
        let (location, taken) = (&self.location, last.cluster_name());
        if let Some(other) = self.writer_beside(last) {
            return Err(failed!(
                "clusters {other} and {taken} have both written to {location}. Choose one with --of-cluster \
                 ID; 'kvorum ctl backup list' shows the backups of each"
            ));
        }
        notice(&format!(
            "warning: {location} has backups of the clusters {all}. This command takes cluster {taken}; \
             --of-cluster chooses another"
        ));
        Ok(self)
    }

    /// Finds an earlier cluster that may still own this backup location: the cluster of the backup `last` has
    /// not taken it over, or the earlier one wrote there afterwards.
    fn writer_beside<'a>(&'a self, last: &'a Backup) -> Option<&'a str> {
        let earlier = || self.backups.range(..=last.name()).map(|(_, backup)| backup);
        let own = earlier()
            .rev()
            .take_while(|one| one.cluster == last.cluster);
        let has_taken_over = own.clone().any(|one| one.has_taken_over);
        let taken_over_ms = own.last()?.moment_ms;
        let mut others = BTreeSet::from_iter(earlier().map(|backup| backup.cluster.as_deref()));
        others.remove(&last.cluster.as_deref());
        let went_on = |other: &Option<&str>| {
            !has_taken_over
                || (self.activity_of(*other)).is_some_and(|seen| seen.moment_ms > taken_over_ms)
        };
        others.into_iter().find(went_on).map(name_of)
    }

    /// Refuses a backup into another cluster's location, unless this cluster has replaced that one.
    pub(super) fn check_claim(&self, claim: &Claim<'_>) -> Result<()> {
        let (location, journals) = (&self.location, Archive::clusters(&self.location)?);
        let own_ms = (self.newest_first(claim.cluster).first()).map(|own| own.moment_ms);
        let mut others = self.clusters();
        others.extend(journals.iter().map(|cluster| Some(cluster.as_str())));
        others.remove(&claim.cluster);
        for other in others {
            let seen = self.activity_of(other);
            let Some(seen) = seen.filter(|seen| Some(seen.moment_ms) > own_ms) else {
                continue;
            };
            let may_succeed = claim.is_confirmed || claim.restored_ms > seen.moment_ms;
            if !may_succeed || !self.await_silence(other, seen)? && !claim.is_confirmed {
                return Err(belongs_to(location, other, seen.moment_ms));
            }
        }
        if let Some(last) = self.backups.values().next_back() {
            let (id, other) = (last.cluster.as_deref(), last.cluster_name());
            let is_successor = self.activity_of(id).is_some()
                && claim.history.takeover_ms(id) > Some(last.moment_ms);
            if !is_successor && !claim.is_confirmed {
                return Err(belongs_to(location, id, last.moment_ms));
            }
            notice(&format!(
                "warning: the last backup in {location} belongs to cluster {other}. From now on a restore \
                 gives this cluster's data, unless it has --of-cluster {other}"
            ));
        }
        Ok(())
    }

    /// Waits until another cluster's next write to this location is overdue, and fails if that write arrives.
    /// Returns false if the cluster writes too rarely to wait for it.
    fn await_silence(&self, cluster: Option<&str>, seen: Activity) -> Result<bool> {
        let began = Instant::now();
        loop {
            // If clocks differ, the last write may seem to lie in the future, so also count the time waited.
            let age_ms = (now_ms() as u64).saturating_sub(seen.moment_ms);
            let silent_ms = age_ms.max(began.elapsed().as_millis() as u64);
            if is_late(silent_ms, seen.every_ms) {
                return Ok(true);
            } else if !is_late(silent_ms + WATCH_MS_MAX, seen.every_ms) {
                return Ok(false);
            }
            sleep(WATCH_PAUSE);
            let now = Self::of(self.location.clone(), None)?.activity_of(cluster);
            if now.is_some_and(|now| now.moment_ms > seen.moment_ms) {
                return Err(failed!(
                    "cluster {} is running and writes to {}. Back up to another location, or stop that \
                     cluster first",
                    name_of(cluster),
                    self.location
                ));
            }
        }
    }

    /// Returns a cluster's last scheduled write here; `None` if it has only manual backups.
    fn activity_of(&self, cluster: Option<&str>) -> Option<Activity> {
        let own = self.newest_first(cluster);
        let scheduled = own.into_iter().find(|backup| backup.every_ms.is_some());
        // If the journal is unreadable, for example in cold storage, fall back to the backups' times.
        let mark = Archive::new(self.location.clone(), cluster).last_readable_mark();
        let mark = mark.ok().flatten().filter(|mark| {
            scheduled.is_none_or(|last| last.journal.is_some() || last.moment_ms <= mark.moment_ms)
        });
        let (moment_ms, every_ms) = match mark {
            Some(mark) => (mark.moment_ms, mark.every_ms),
            None => (scheduled?.moment_ms, scheduled?.every_ms?),
        };
        Some(Activity {
            moment_ms,
            every_ms,
        })
    }
}

fn belongs_to(location: &Location, cluster: Option<&str>, written_ms: u64) -> Error {
    failed!(
        "{location} belongs to cluster {}, which last wrote there at {}. Back up to another location. Only \
         if that cluster is gone for good, add --take-over: a restore then gives this cluster's data instead",
        name_of(cluster),
        time_of(written_ms)
    )
}

/// Returns a cluster's id for a message. Backups made by early releases record no id.
fn name_of(cluster: Option<&str>) -> &str {
    cluster.unwrap_or("unknown")
}

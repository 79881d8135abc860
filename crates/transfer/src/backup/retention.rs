//! Which backups stay: the last ones, one of each hour, day and week, and those before a sharp drop in keys.
//!
//! A drop is recorded in the manifest of the first backup after it, and later manifests inherit the record.
//! Finding drops by comparing neighbours would fail:
//!
//! 1. FLUSHALL empties the cluster, and the next backup has no keys.
//! 2. Clients write many new keys, and retention removes the empty backup.
//! 3. The good backup and its new neighbour have similar sizes, so the good one goes too.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;

use serde::{Deserialize, Serialize};

use kvorum_base::words::counted;

use super::folder::Backup;
use super::times::moment_of_name;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// 1970 began on a Thursday, and weeks begin on Monday.
const WEEK_OFFSET_MS: u64 = 3 * DAY_MS;
/// How long the last backup before a sharp drop in the key count is kept, even if the count recovers.
const PEAK_LIFE_MS: u64 = 30 * DAY_MS;
/// The most backups that are kept only because the key count fell sharply after them. With job queues, that
/// may happen every hour. To make room for another, the one with the fewest keys is dropped.
const PEAKS_MAX: usize = 3;

/// The retention rules. Each rule keeps its own backups; without any rule, all are kept.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Retention {
    /// The number of newest backups to keep.
    pub last: Option<NonZeroUsize>,
    /// The number of hours whose last backup stays. Hours without a backup do not count.
    pub hourly: Option<NonZeroUsize>,
    /// The number of days, in UTC, whose last backup stays.
    pub daily: Option<NonZeroUsize>,
    /// The number of weeks whose last backup stays.
    pub weekly: Option<NonZeroUsize>,
}

/// The last backup before a sharp drop in the key count: the next backup had under half as many keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Peak {
    pub name: String,
    pub keys: u64,
}

impl Retention {
    /// Returns the names to keep of one cluster's `backups`, given newest first. A partial backup never
    /// displaces a complete one.
    pub(super) fn kept(self, backups: &[&Backup]) -> BTreeSet<String> {
        let count = |rule: Option<NonZeroUsize>| rule.map_or(0, NonZeroUsize::get);
        let last = if self == Self::default() {
            usize::MAX
        } else {
            count(self.last).max(1)
        };
        let mut kept = BTreeSet::from_iter(backups.iter().take(last).map(|backup| backup.name()));
        for (periods, period_ms) in [
            (last, 1),
            (count(self.hourly), HOUR_MS),
            (count(self.daily), DAY_MS),
            (count(self.weekly), 7 * DAY_MS),
        ] {
            let mut whole = Vec::from_iter(backups.iter().filter(|backup| !backup.is_partial()));
            whole.dedup_by_key(|backup| (backup.moment_ms + WEEK_OFFSET_MS) / period_ms);
            kept.extend(whole.iter().take(periods).map(|backup| backup.name()));
        }
        let peaks = backups.first().and_then(|newest| newest.peaks.as_ref());
        kept.extend(peaks.into_iter().flatten().map(|peak| peak.name.clone()));
        kept
    }

    /// Returns the full backups after which the journal must be kept: those among the `self.last` newest
    /// `backups` (given newest first), but at least two. With only one, each new backup would delete all
    /// earlier restore points, and the batches that a lagging standby needs. Returns none if no retention
    /// rule is set; the whole journal is then kept.
    pub(super) fn journal_bases<'a>(self, backups: &[&'a Backup]) -> Vec<&'a Backup> {
        let is_base = |backup: &&&Backup| backup.journal.is_some() && self != Self::default();
        let last = backups.iter().take(self.last.map_or(0, NonZeroUsize::get));
        let bases = backups.iter().filter(is_base).copied();
        bases.take(last.filter(is_base).count().max(2)).collect()
    }
}

impl Peak {
    /// Returns the advice to restore this backup instead of the much smaller `later` one.
    pub fn advice(&self, later: &Backup) -> String {
        let Self { name, keys } = self;
        format!(
            "backup {} has only {}. The last backup before that sharp drop has {keys}: restore it \
             with --at {name}",
            later.name(),
            counted(later.keys, "keys")
        )
    }
}

/// Returns true if under half of the earlier number of keys is left.
pub(crate) fn is_sharp_drop(keys_before: u64, keys_after: u64) -> bool {
    keys_after.saturating_mul(2) < keys_before
}

/// Returns the earlier backups after which the key count fell sharply, oldest first, for `backup`'s manifest.
pub(super) fn peaks_before(backup: &Backup, earlier: &BTreeMap<String, Backup>) -> Vec<Peak> {
    let is_comparable = |other: &&Backup| other.cluster == backup.cluster && !other.is_partial();
    let Some(before) = earlier.values().rfind(is_comparable) else {
        return Vec::new();
    };
    let mut peaks = before.peaks.clone().unwrap_or_default();
    if backup.is_partial() {
        return peaks;
    }
    let recent_ms = Some(backup.moment_ms.saturating_sub(PEAK_LIFE_MS));
    peaks.retain(|peak| {
        is_sharp_drop(peak.keys, backup.keys) || moment_of_name(&peak.name) >= recent_ms
    });
    let peak = Peak {
        name: before.name(),
        keys: before.keys,
    };
    if is_sharp_drop(peak.keys, backup.keys) {
        let smallest = (0..peaks.len()).min_by_key(|at| peaks[*at].keys);
        if let Some(smallest) = smallest.filter(|_| peaks.len() >= PEAKS_MAX) {
            peaks.remove(smallest);
        }
        peaks.push(peak);
    }
    peaks
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes a backup with each of these numbers of keys, and thins after each. Gives the indexes that stay.
    fn survivors(rules: [usize; 4], every_ms: u64, keys: &[u64]) -> Vec<u64> {
        let [last, hourly, daily, weekly] = rules.map(NonZeroUsize::new);
        let (retention, mut all) = (
            Retention {
                last,
                hourly,
                daily,
                weekly,
            },
            BTreeMap::new(),
        );
        for (index, &keys) in (0..).zip(keys) {
            let mut backup = Backup {
                moment_ms: index * every_ms,
                keys,
                ..Backup::default()
            };
            backup.peaks = Some(peaks_before(&backup, &all));
            all.insert(backup.name(), backup);
            let kept = retention.kept(&Vec::from_iter(all.values().rev()));
            all.retain(|name, _| kept.contains(name));
        }
        all.values()
            .map(|backup| backup.moment_ms / every_ms)
            .collect()
    }

    #[test]
    fn the_last_backup_of_each_period_stays() {
        assert_eq!(survivors([0; 4], DAY_MS, &[9; 3]), [0, 1, 2]);
        assert_eq!(
            survivors([2, 3, 0, 0], HOUR_MS / 4, &[9; 16]),
            [7, 11, 14, 15]
        );
        assert_eq!(survivors([0, 2, 3, 0], HOUR_MS, &[9; 80]), [47, 71, 78, 79]);
        // Days 10 and 17 are Sundays.
        assert_eq!(survivors([0, 0, 0, 3], DAY_MS, &[9; 20]), [10, 17, 19]);
    }

    #[test]
    fn the_last_backup_before_a_sharp_drop_stays() {
        let daily = |keys: &[u64]| survivors([1, 0, 0, 0], DAY_MS, keys);
        assert_eq!(daily(&[90, 90, 0, 0, 90, 90]), [1, 5]);
        assert_eq!(daily(&[90, 60, 40, 30]), [3]);
        assert_eq!(daily(&[&[90][..], &[0; 40]].concat()), [0, 40]);
        assert_eq!(daily(&[&[90, 0][..], &[90; 39]].concat()), [40]);
        assert_eq!(daily(&[90, 0, 5, 0, 5, 0, 5, 0, 5, 0]), [0, 6, 8, 9]);
    }
}

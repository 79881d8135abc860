//! Removes the backups and batches that [retention](super::retention) does not keep.
//!
//! Nothing is removed before the newest backup has been verified, nor while a restore has
//! [pinned](super::pin) it.

use std::collections::BTreeSet;

use super::check;
use super::folder::{Backup, Folder};
use super::retention::Retention;
use super::times::moment_of_name;
use crate::error::{Error, Result, failed};
use crate::journal::archive::Archive;
use crate::progress::Progress;

/// An unfinished backup counts as abandoned if it is this much older than a finished one.
const ABANDONED_MS: u64 = 24 * 3_600_000;

impl Folder {
    /// Removes the unfinished backups that interrupted writers abandoned long before `now_ms`.
    pub(super) fn tidy(&mut self, now_ms: u64) -> Result<()> {
        let before_ms = Some(now_ms.saturating_sub(ABANDONED_MS));
        let mut abandoned = self
            .unfinished
            .extract_if(.., |name| moment_of_name(name) < before_ms);
        abandoned.try_for_each(|name| self.location.remove(&name))
    }

    /// Removes a cluster's backups, except those that `keep` retains and those that they depend on. Returns
    /// the removed names. Removes old journal batches first, so that no batch outlives the full backup that
    /// it builds on.
    pub(super) fn thin(&self, cluster: Option<&str>, keep: Retention) -> Result<Vec<String>> {
        let (archive, own) = (
            Archive::new(self.location.clone(), cluster),
            self.newest_first(cluster),
        );
        let mut bases = keep.journal_bases(&own);
        let first_batch = if bases.is_empty() {
            None
        } else {
            archive.first_number()?
        };
        bases.retain(|_| first_batch.is_some());
        // A restore may begin at any time, so the list of backups in use is read anew before each removal.
        let spared = || {
            let mut spared = self.pinned()?;
            spared.retain(|backup| backup.cluster.as_deref() == cluster);
            Ok::<_, Error>([&spared[..], &bases].concat())
        };
        let cut_of = |spared: &[&Backup]| {
            let numbers = spared.iter().filter_map(|base| Some(base.journal?.number));
            numbers
                .min()
                .filter(|cut| first_batch.is_some_and(|first| first < *cut))
        };
        if cut_of(&bases).is_none() && self.unneeded(cluster, keep, &bases).is_empty() {
            return Ok(Vec::new());
        }
        if let Some(newest) = own.iter().find(|backup| !backup.is_partial()) {
            self.read_back(newest)?;
        }
        if let Some(cut) = cut_of(&spared()?) {
            archive.remove_before(cut)?;
        }
        let mut removed = Vec::new();
        loop {
            let old = self.unneeded(cluster, keep, &spared()?);
            let Some(name) = old.into_iter().find(|name| !removed.contains(name)) else {
                return Ok(removed);
            };
            self.location.remove(&name)?;
            removed.push(name);
        }
    }

    /// Verifies the checksums of all files that a restore of this backup needs.
    fn read_back(&self, newest: &Backup) -> Result<()> {
        let (name, mut progress) = (newest.name(), Progress::new("checked", None));
        let read = self.chain(&name)?.into_iter().try_for_each(|backup| {
            let mut rdb_files = backup.rdb_files();
            rdb_files.try_for_each(|rdb_file| {
                check(self, backup, rdb_file, |keys, bytes| {
                    progress.add(keys, bytes);
                })
            })
        });
        progress.end();
        read.map_err(|why| {
            failed!("{name} cannot be read back: {why}. If it is damaged, run 'kvorum ctl backup --full'")
        })
    }

    /// Returns the backups to remove, newest first, so that an interruption leaves none without its parent.
    fn unneeded(&self, cluster: Option<&str>, keep: Retention, spared: &[&Backup]) -> Vec<String> {
        let own = self.newest_first(cluster);
        let mut kept = keep.kept(&own);
        kept.extend(spared.iter().map(|backup| backup.name()));
        // An unreadable or unfinished backup may be a diff against the backup before it, so keep that one.
        let in_use = (self.unfinished.iter().chain(self.damaged.keys()))
            .filter_map(|name| self.backups.range(..name.clone()).next_back());
        let mut needed = BTreeSet::new();
        for name in kept.iter().chain(in_use.map(|(name, _)| name)) {
            let mut next = Some(name);
            while let Some(name) = next.filter(|name| needed.insert(*name)) {
                next = self
                    .backups
                    .get(name)
                    .and_then(|backup| backup.parent.as_ref());
            }
        }
        let names = own.iter().map(|backup| backup.name());
        names.filter(|name| !needed.contains(name)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::name_of_moment;

    /// Returns the moments of the backups to remove. A letter stands for each: full, differential, partial,
    /// of another cluster, unreadable, unfinished.
    fn unneeded(letters: &str, keep: usize) -> Vec<u64> {
        let mut folder =
            Folder::read(env!("CARGO_MANIFEST_DIR").as_ref()).expect("a folder without backups");
        for (moment_ms, letter) in (0..).zip(letters.chars()) {
            let backup = Backup {
                moment_ms,
                parent: (letter == 'd').then(|| name_of_moment(moment_ms - 1)),
                missing: Vec::from_iter((letter == 'p').then_some((0, 9))),
                cluster: (letter == 'o').then(String::new),
                ..Backup::default()
            };
            match letter {
                '!' => drop(folder.damaged.insert(backup.name(), String::new())),
                '.' => folder.unfinished.push(backup.name()),
                _ => drop(folder.backups.insert(backup.name(), backup)),
            }
        }
        let names = folder.unneeded(
            None,
            Retention {
                last: keep.try_into().ok(),
                ..Retention::default()
            },
            &[],
        );
        names
            .iter()
            .filter_map(|name| moment_of_name(name))
            .collect()
    }

    #[test]
    fn nothing_goes_that_a_kept_backup_may_rest_on() {
        assert_eq!(unneeded("fdfdd", 1), [1, 0]);
        assert_eq!(unneeded("fdfdf", 2), [1, 0]);
        assert_eq!(unneeded("ffppp", 1), [3, 2, 0]);
        assert_eq!(unneeded("ooff", 1), [2]);
        assert_eq!(unneeded("ffd!df", 2), [0]);
        assert_eq!(unneeded("ffd.f", 1), [0]);
    }
}

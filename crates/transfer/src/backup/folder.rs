//! The backups in a [backup location](super::location): their manifests, and which backup depends on which.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::OnceLock;

use kvorum_base::SlotSet;
use kvorum_base::crc::crc32c;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_secret::to_hex;
use serde::{Deserialize, Serialize};

use super::location::{LIST, Location};
use super::pin::Copies;
use super::retention::{Peak, is_sharp_drop, peaks_before};
use super::times::{MOMENT_MS_MAX, moment_of_name, name_of_moment};
use crate::error::{Result, failed};
use crate::file::open::Opened;
use crate::journal::batch::BatchId;
use crate::moment::View;

/// The number of concurrent requests to a backup location, which may be far away and have hundreds of files.
pub(crate) const REQUESTS_AT_ONCE: usize = 32;
pub(super) const FORMAT: u32 = 1;

/// The manifest of a backup, stored as `backup.json`.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct Backup {
    pub(super) format: u32,
    /// The moment that the backup shows, in Unix milliseconds.
    pub moment_ms: u64,
    #[serde(default)]
    pub cluster: Option<String>,
    /// True if this cluster has rightly taken the location over from the cluster of the earlier backups: as
    /// its successor, or by `--take-over`. Each later backup repeats that. Older manifests omit it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_taken_over: bool,
    /// The interval of the schedule that made the backup, if one did.
    #[serde(default)]
    pub every_ms: Option<u64>,
    /// The slots of shards that had no primary. The backup has none of their keys.
    #[serde(default)]
    pub missing: Vec<(u16, u16)>,
    /// The slots that a cross-shard transaction was using. The backup may have only some of its writes.
    #[serde(default)]
    pub uncertain: Vec<(u16, u16)>,
    /// The databases that keep their keys sorted (range-partitioned). Their keys move between slots, so if
    /// there are any, this backup is full and cannot be the parent of a differential backup.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) ordered: Vec<u8>,
    /// The name of the backup that this differential backup builds on.
    pub parent: Option<String>,
    /// About how many keys the cluster had, and how many bytes `--max-memory` counted for them.
    pub keys: u64,
    pub(super) memory_bytes: u64,
    /// The earlier backups after which the key count fell sharply. If a manifest lacks this list, it is
    /// computed when the manifest is read.
    #[serde(default)]
    pub(super) peaks: Option<Vec<Peak>>,
    /// The last batch of the change journal that this backup includes. If set, this is a *base* backup: a
    /// full one, on top of which the later batches can be replayed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) journal: Option<BatchId>,
    /// The shard snapshots that the backup was read from; empty if it borrowed those of the change journal.
    pub(super) views: Vec<View>,
    pub(super) functions: RdbFile,
    /// The RDB files with the keys. Each slot that is not missing is in exactly one of them.
    pub(crate) files: Vec<RdbFile>,
    /// The users and settings, as names and values of rows in the cluster's system catalog.
    pub(super) rows: Vec<(Vec<u8>, Vec<u8>)>,
}

/// An RDB file of a backup.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct RdbFile {
    pub(super) name: String,
    pub(super) slots: Vec<(u16, u16)>,
    /// True if the file has only the keys that differ from the parent backup.
    pub(super) is_difference: bool,
    pub(super) keys: u64,
    pub(super) bytes: u64,
    /// The CRC64 at the end of the file.
    pub(super) checksum: String,
}

/// A backup's manifest on disk. `checksum` covers `backup`, serialized as compact JSON with sorted keys.
#[derive(Serialize, Deserialize)]
struct Sealed {
    backup: serde_json::Value,
    checksum: u32,
}

impl Backup {
    /// Returns the backup's name, which is its moment in UTC.
    pub fn name(&self) -> String {
        name_of_moment(self.moment_ms)
    }

    pub fn bytes(&self) -> u64 {
        self.rdb_files().map(|rdb_file| rdb_file.bytes).sum()
    }

    /// Returns the number of keys in the backup's own files.
    pub fn keys_written(&self) -> u64 {
        self.files.iter().map(|rdb_file| rdb_file.keys).sum()
    }

    pub(super) fn rdb_files(&self) -> impl Iterator<Item = &RdbFile> {
        self.files.iter().chain([&self.functions])
    }

    /// Returns true if the backup is incomplete because a shard had no primary.
    pub fn is_partial(&self) -> bool {
        !self.missing.is_empty() || !self.uncertain.is_empty()
    }

    /// Describes what a partial backup lacks.
    pub fn flaws(&self) -> String {
        let named = |runs: &[(u16, u16)]| {
            let runs = runs.iter().map(|(first, last)| match first == last {
                true => first.to_string(),
                false => format!("{first}-{last}"),
            });
            runs.collect::<Vec<_>>().join(",")
        };
        let mut flaws = Vec::new();
        if !self.missing.is_empty() {
            flaws.push(format!(
                "the keys of slots {} are missing",
                named(&self.missing)
            ));
        }
        if !self.uncertain.is_empty() {
            flaws.push(format!(
                "transactions may be incomplete in slots {}",
                named(&self.uncertain)
            ));
        }
        flaws.join("; ")
    }

    pub(super) fn read(path: &str, bytes: &[u8]) -> Result<Self> {
        let wrong = |why: &dyn std::fmt::Display| failed!("{path}: {why}");
        let damaged = |why: &dyn std::fmt::Display| wrong(&format!("the file is damaged: {why}"));
        let sealed: Sealed = serde_json::from_slice(bytes).map_err(|error| damaged(&error))?;
        if crc32c(sealed.backup.to_string().as_bytes()) != sealed.checksum {
            return Err(damaged(&"the checksum does not match"));
        }
        if sealed.backup["format"] != FORMAT {
            return Err(wrong(&"a newer kvorum wrote this backup: use that version"));
        }
        let backup: Self =
            serde_json::from_value(sealed.backup).map_err(|error| damaged(&error))?;
        let of_views = backup.views.iter().flat_map(|view| &view.slots);
        let mut runs = backup
            .files
            .iter()
            .flat_map(|rdb_file| &rdb_file.slots)
            .chain(of_views)
            .chain(&backup.missing)
            .chain(&backup.uncertain);
        let is_plain = |rdb_file: &RdbFile| {
            Path::new(&rdb_file.name).file_name() == Some(rdb_file.name.as_ref())
        };
        let is_sound = runs.all(|(first, last)| first <= last && *last < SLOT_COUNT)
            && backup.rdb_files().all(is_plain)
            && backup.moment_ms <= MOMENT_MS_MAX;
        drop(runs);
        is_sound
            .then_some(backup)
            .ok_or_else(|| damaged(&"the content is not a valid file list of a backup"))
    }
}

impl RdbFile {
    pub(super) fn slots(&self) -> SlotSet {
        SlotSet::of_runs(self.slots.iter().copied())
    }
}

pub(super) const CHECKSUM_BYTES: usize = 8;

/// The backups in a folder or an object store.
pub struct Folder {
    pub(crate) location: Location,
    /// The readable backups by name, and so the oldest first.
    pub(crate) backups: BTreeMap<String, Backup>,
    /// The backups whose manifests cannot be read, with the reasons.
    pub(super) damaged: BTreeMap<String, String>,
    /// The names of the backups that have no manifest yet, in an object store.
    pub(super) unfinished: Vec<String>,
    /// Local copies of the backups' files, for a restore that could not protect the originals from pruning.
    pub(super) copies: OnceLock<Copies>,
    lock: Option<File>,
}

impl Folder {
    /// Reads the manifests of all backups at a path or a URL.
    pub fn read(named: &Path) -> Result<Self> {
        Self::of(Location::new(named)?, None)
    }

    pub(super) fn for_writing(named: &Path) -> Result<Self> {
        let location = Location::new(named)?;
        let lock = location.lock()?;
        Self::of(location, lock)
    }

    pub(super) fn unlock(&mut self) {
        drop(self.lock.take());
    }

    pub(super) fn of(location: Location, lock: Option<File>) -> Result<Self> {
        let (mut backups, mut damaged, mut unfinished) =
            (BTreeMap::new(), BTreeMap::new(), Vec::new());
        let mut names = location.names()?;
        names.sort_unstable();
        let lists = concurrently(&names, |name| {
            let list = location.list_of(name).transpose()?;
            Some(list.and_then(|list| Backup::read(&format!("{location}/{name}/{LIST}"), &list)))
        });
        for (name, list) in names.into_iter().zip(lists) {
            match list {
                None => unfinished.push(name),
                Some(Ok(mut backup)) if backup.name() == name => {
                    if backup.peaks.is_none() {
                        backup.peaks = Some(peaks_before(&backup, &backups));
                    }
                    backups.insert(name, backup);
                }
                Some(Ok(backup)) => {
                    damaged.insert(
                        name,
                        format!("the backup's folder was renamed from {}", backup.name()),
                    );
                }
                Some(Err(why)) => drop(damaged.insert(name, why.to_string())),
            }
        }
        Ok(Self {
            location,
            backups,
            damaged,
            unfinished,
            copies: OnceLock::new(),
            lock,
        })
    }

    /// Returns a backup and the backups that it depends on, the newest first.
    pub fn chain(&self, name: &str) -> Result<Vec<&Backup>> {
        let (mut chain, mut next) = (Vec::new(), Some(name));
        while let Some(link) = next {
            let backup = self
                .backups
                .get(link)
                .filter(|_| chain.len() < self.backups.len());
            let backup = backup.ok_or_else(|| match self.damaged.get(link) {
                Some(why) if link == name => why.clone(),
                Some(why) => format!("{name} depends on {link}: {why}"),
                None => format!(
                    "{name} depends on {link}, which is not in {}",
                    self.location
                ),
            })?;
            chain.push(backup);
            next = backup.parent.as_deref();
        }
        Ok(chain)
    }

    /// Returns the names of all backups, of damaged ones too, the oldest first.
    pub fn names(&self) -> Vec<&str> {
        let mut names: Vec<&str> = self
            .backups
            .keys()
            .chain(self.damaged.keys())
            .map(String::as_str)
            .collect();
        names.sort_unstable();
        names
    }

    /// Returns the full backups that the journal can be replayed on, newest first, each with its last batch.
    pub(crate) fn bases(&self) -> impl Iterator<Item = (&Backup, BatchId)> {
        let all = self.backups.values().rev();
        all.filter_map(|backup| Some((backup, backup.journal?)))
    }

    pub fn first(&self) -> Result<&str> {
        let first = self.names().into_iter().next();
        first.ok_or_else(|| failed!("{} has no backup", self.location))
    }

    /// Returns the last backup's name up to `until_ms`. Skips a partial backup unless it has that exact time.
    pub fn last(&self, until_ms: Option<u64>) -> Result<&str> {
        let (first, location, mut names) = (self.first()?, &self.location, self.names());
        names.retain(|name| until_ms.is_none() || moment_of_name(name) <= until_ms);
        let newest = names.last().ok_or_else(|| {
            format!("{location} has no backup that old: the first one is {first}")
        })?;
        let counts = |name: &&&str| {
            moment_of_name(name) == until_ms
                || !self.backups.get(**name).is_some_and(Backup::is_partial)
        };
        names.iter().rfind(counts).copied().ok_or_else(|| {
            failed!("{location} has only partial backups: name one, such as --at {newest}")
        })
    }

    /// Opens a file of a backup, and checks its length and its trailing checksum against the manifest.
    pub(crate) fn open(&self, backup: &Backup, rdb_file: &RdbFile) -> Result<Opened> {
        let opened = match self.copies.get() {
            Some(copies) => copies.open(&self.location, &backup.name(), &rdb_file.name)?,
            None => self.location.open(&backup.name(), &rdb_file.name)?,
        };
        let (path, mut checksum) = (opened.path.display(), Vec::new());
        let mut end = opened.rest(opened.len.saturating_sub(CHECKSUM_BYTES as u64));
        end.read_to_end(&mut checksum)
            .map_err(|error| format!("cannot read {path}: {error}"))?;
        if opened.len != rdb_file.bytes || to_hex(&checksum) != rdb_file.checksum {
            return Err(failed!(
                "{path} is damaged: it is not the file that {LIST} names"
            ));
        }
        Ok(opened)
    }

    /// Returns true if all files of these backups can be [opened](Self::open).
    pub(super) fn has_files_of(&self, backups: &[&Backup]) -> bool {
        let files = backups
            .iter()
            .flat_map(|backup| backup.rdb_files().map(move |rdb_file| (backup, rdb_file)));
        let opened = concurrently(&Vec::from_iter(files), |(backup, rdb_file)| {
            self.open(backup, rdb_file).is_ok()
        });
        !opened.contains(&false)
    }

    /// Returns the still existing backups before `backup` after which the number of keys fell sharply.
    pub fn peaks_of<'a>(&self, backup: &'a Backup) -> impl Iterator<Item = &'a Peak> {
        let exists = |name| self.backups.contains_key(name) || self.damaged.contains_key(name);
        backup
            .peaks
            .iter()
            .flatten()
            .filter(move |peak| exists(&peak.name))
    }

    /// Among the earlier backups after which the key count fell sharply, returns the largest that has over
    /// twice the keys of `backup`.
    pub fn peak_above<'a>(&self, backup: &'a Backup) -> Option<&'a Peak> {
        let above = self
            .peaks_of(backup)
            .filter(|peak| is_sharp_drop(peak.keys, backup.keys));
        above.max_by_key(|peak| peak.keys)
    }

    /// Completes a backup by writing its manifest, after its other files.
    pub(super) fn publish(&mut self, backup: Backup, scratch: &Path) -> Result<()> {
        if let Some(parent) = &backup.parent
            && self.location.list_of(parent)?.is_none()
        {
            return Err(failed!(
                "{parent} was removed during this backup. Run the command again"
            ));
        }
        let list = serde_json::json!(backup);
        let sealed = Sealed {
            checksum: crc32c(list.to_string().as_bytes()),
            backup: list,
        };
        let bytes = serde_json::to_vec(&sealed).map_err(|error| error.to_string())?;
        self.location.publish(&backup.name(), &bytes, scratch)?;
        self.backups.insert(backup.name(), backup);
        Ok(())
    }

    pub(super) fn newest_first(&self, cluster: Option<&str>) -> Vec<&Backup> {
        let all = self.backups.values().rev();
        all.filter(|backup| backup.cluster.as_deref() == cluster)
            .collect()
    }
}

/// Calls `ask` for all items on several threads, and returns the results in the items' order.
pub(crate) fn concurrently<T: Sync, A: Send>(items: &[T], ask: impl Fn(&T) -> A + Sync) -> Vec<A> {
    let ask_all = |share: &[T]| Vec::from_iter(share.iter().map(&ask));
    let shares = items.chunks(items.len().div_ceil(REQUESTS_AT_ONCE).max(1));
    std::thread::scope(|scope| {
        let start = |share| {
            (
                share,
                std::thread::Builder::new().spawn_scoped(scope, move || {
                    kvorum_base::containment::contained(|| ask_all(share))
                }),
            )
        };
        let started = Vec::from_iter(shares.map(start));
        // If a thread could not be spawned, process its items here, since a panic could end the whole node.
        let answers = started
            .into_iter()
            .flat_map(|(share, thread)| match thread {
                Ok(thread) => thread.join().ok().flatten().expect("asking does not panic"),
                Err(_) => ask_all(share),
            });
        answers.collect()
    })
}

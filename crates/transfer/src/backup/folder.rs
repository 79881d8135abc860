//! The backups in a [place](super::place): their lists, and what rests on what.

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

use super::pin::Copies;
use super::place::{LIST, Place};
use super::retention::{Peak, is_sharp_drop, peaks_before};
use super::times::{MOMENT_MS_MAX, moment_of_name, name_of_moment};
use crate::error::{Result, failed};
use crate::file::open::Opened;
use crate::journal::batch::BatchId;
use crate::moment::View;

/// Requests to a place that wait at the same time. A chain has hundreds of files, and a store may be far.
pub(crate) const REQUESTS_AT_ONCE: usize = 32;
pub(super) const FORMAT: u32 = 1;

/// The list of a backup.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct Backup {
    pub(super) format: u32,
    /// Its moment, in milliseconds since 1970.
    pub moment_ms: u64,
    /// The id of its cluster.
    #[serde(default)]
    pub cluster: Option<String>,
    /// After this time the next one was due, if a schedule made it.
    #[serde(default)]
    pub every_ms: Option<u64>,
    /// The slots of shards without a primary: it has none of their keys.
    #[serde(default)]
    pub missing: Vec<(u16, u16)>,
    /// The slots with keys that were lent: a transaction may lack its part there.
    #[serde(default)]
    pub uncertain: Vec<(u16, u16)>,
    /// The ordered databases. With one the slots of its files say nothing about keys, so it is always whole,
    /// and no backup rests on it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) ordered: Vec<u8>,
    /// The backup that its differences rest on.
    pub parent: Option<String>,
    /// About how many keys the cluster had, and how many bytes `--max-memory` counted for them.
    pub keys: u64,
    pub(super) memory_bytes: u64,
    /// The last backups before sharp drops in keys. The lists of 0.2.0 lack them, so reading fills them in.
    #[serde(default)]
    pub(super) peaks: Option<Vec<Peak>>,
    /// The batch of the journal that ends at its moment. With one it is a *base*, and always whole.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) journal: Option<BatchId>,
    /// The views that it was read from, unless they belong to the journal.
    pub(super) views: Vec<View>,
    pub(super) functions: Piece,
    /// Each slot that is not missing is in one of them.
    pub(crate) files: Vec<Piece>,
    /// The names and values of the catalog's rows for users and settings.
    pub(super) rows: Vec<(Vec<u8>, Vec<u8>)>,
}

/// An RDB file of a backup.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(super) name: String,
    pub(super) slots: Vec<(u16, u16)>,
    /// It has only the keys that are not as in the parent.
    pub(super) is_difference: bool,
    pub(super) keys: u64,
    pub(super) bytes: u64,
    /// The CRC64 that it ends with.
    pub(super) checksum: String,
}

/// A list as it is stored. The checksum is that of the backup as compact JSON with sorted names.
#[derive(Serialize, Deserialize)]
struct Sealed {
    backup: serde_json::Value,
    checksum: u32,
}

impl Backup {
    /// Its name, which is its moment in UTC.
    pub fn name(&self) -> String {
        name_of_moment(self.moment_ms)
    }

    /// The size of its files.
    pub fn bytes(&self) -> u64 {
        self.pieces().map(|piece| piece.bytes).sum()
    }

    /// The number of keys in its files.
    pub fn keys_written(&self) -> u64 {
        self.files.iter().map(|piece| piece.keys).sum()
    }

    pub(super) fn pieces(&self) -> impl Iterator<Item = &Piece> {
        self.files.iter().chain([&self.functions])
    }

    /// Whether a shard had no primary at its moment.
    pub fn is_partial(&self) -> bool {
        !self.missing.is_empty() || !self.uncertain.is_empty()
    }

    /// What a partial one lacks.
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
            return Err(wrong(&"a newer kvorum wrote this backup: use that program"));
        }
        let backup: Self =
            serde_json::from_value(sealed.backup).map_err(|error| damaged(&error))?;
        let of_views = backup.views.iter().flat_map(|view| &view.slots);
        let mut runs = backup
            .files
            .iter()
            .flat_map(|piece| &piece.slots)
            .chain(of_views)
            .chain(&backup.missing)
            .chain(&backup.uncertain);
        let is_plain =
            |piece: &Piece| Path::new(&piece.name).file_name() == Some(piece.name.as_ref());
        let is_sound = runs.all(|(first, last)| first <= last && *last < SLOT_COUNT)
            && backup.pieces().all(is_plain)
            && backup.moment_ms <= MOMENT_MS_MAX;
        drop(runs);
        is_sound
            .then_some(backup)
            .ok_or_else(|| damaged(&"the content is not a valid file list of a backup"))
    }
}

impl Piece {
    pub(super) fn slots(&self) -> SlotSet {
        SlotSet::of_runs(self.slots.iter().copied())
    }
}

/// Bytes of the CRC64 at the end of an RDB file.
pub(super) const CHECKSUM_BYTES: usize = 8;

/// The backups in a folder or an object store.
pub struct Folder {
    pub(crate) place: Place,
    /// By name, and so the oldest first.
    pub(crate) backups: BTreeMap<String, Backup>,
    /// Why the lists of others cannot be read.
    pub(super) damaged: BTreeMap<String, String>,
    /// The names of those without a list, in an object store.
    pub(super) unfinished: Vec<String>,
    /// Set for a restore that could not pin its backup.
    pub(super) copies: OnceLock<Copies>,
    lock: Option<File>,
}

impl Folder {
    /// Reads the lists of all backups at a path or a URL.
    pub fn read(named: &Path) -> Result<Self> {
        Self::of(Place::new(named)?, None)
    }

    pub(super) fn for_writing(named: &Path) -> Result<Self> {
        let place = Place::new(named)?;
        let lock = place.lock()?;
        Self::of(place, lock)
    }

    /// Lets other writers in again.
    pub(super) fn unlock(&mut self) {
        drop(self.lock.take());
    }

    pub(super) fn of(place: Place, lock: Option<File>) -> Result<Self> {
        let (mut backups, mut damaged, mut unfinished) =
            (BTreeMap::new(), BTreeMap::new(), Vec::new());
        let mut names = place.names()?;
        names.sort_unstable();
        let lists = concurrently(&names, |name| {
            let list = place.list_of(name).transpose()?;
            Some(list.and_then(|list| Backup::read(&format!("{place}/{name}/{LIST}"), &list)))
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
            place,
            backups,
            damaged,
            unfinished,
            copies: OnceLock::new(),
            lock,
        })
    }

    /// A backup and those that it rests on, the newest first.
    pub fn chain(&self, name: &str) -> Result<Vec<&Backup>> {
        let (mut chain, mut next) = (Vec::new(), Some(name));
        while let Some(link) = next {
            let backup = self
                .backups
                .get(link)
                .filter(|_| chain.len() < self.backups.len());
            let backup = backup.ok_or_else(|| match self.damaged.get(link) {
                Some(why) if link == name => why.clone(),
                Some(why) => format!("{name} rests on {link}: {why}"),
                None => format!("{name} depends on {link}, which is not in {}", self.place),
            })?;
            chain.push(backup);
            next = backup.parent.as_deref();
        }
        Ok(chain)
    }

    /// The names of all backups, of damaged ones too, the oldest first.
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

    /// The bases of journals with their batches, the newest first.
    pub(crate) fn bases(&self) -> impl Iterator<Item = (&Backup, BatchId)> {
        let all = self.backups.values().rev();
        all.filter_map(|backup| Some((backup, backup.journal?)))
    }

    /// The name of the oldest backup.
    pub fn first(&self) -> Result<&str> {
        let first = self.names().into_iter().next();
        first.ok_or_else(|| failed!("{} has no backup", self.place))
    }

    /// The name of the last backup, or of the last one up to a moment. A partial one counts only by its name.
    pub fn last(&self, until_ms: Option<u64>) -> Result<&str> {
        let (first, place, mut names) = (self.first()?, &self.place, self.names());
        names.retain(|name| until_ms.is_none() || moment_of_name(name) <= until_ms);
        let newest = names
            .last()
            .ok_or_else(|| format!("{place} has no backup that old: the first one is {first}"))?;
        let counts = |name: &&&str| {
            moment_of_name(name) == until_ms
                || !self.backups.get(**name).is_some_and(Backup::is_partial)
        };
        names.iter().rfind(counts).copied().ok_or_else(|| {
            failed!("{place} has only partial backups: name one, such as --at {newest}")
        })
    }

    /// A file of a backup, if it is as long as the list says and ends with its checksum.
    pub(crate) fn open(&self, backup: &Backup, piece: &Piece) -> Result<Opened> {
        let opened = match self.copies.get() {
            Some(copies) => copies.open(&self.place, &backup.name(), &piece.name)?,
            None => self.place.open(&backup.name(), &piece.name)?,
        };
        let (path, mut checksum) = (opened.path.display(), Vec::new());
        let mut end = opened.rest(opened.len.saturating_sub(CHECKSUM_BYTES as u64));
        end.read_to_end(&mut checksum)
            .map_err(|error| format!("cannot read {path}: {error}"))?;
        if opened.len != piece.bytes || to_hex(&checksum) != piece.checksum {
            return Err(failed!(
                "{path} is damaged: it is not the file that {LIST} names"
            ));
        }
        Ok(opened)
    }

    /// Whether all files of these backups can be [opened](Self::open).
    pub(super) fn has_files_of(&self, backups: &[&Backup]) -> bool {
        let files = backups
            .iter()
            .flat_map(|backup| backup.pieces().map(move |piece| (backup, piece)));
        let opened = concurrently(&Vec::from_iter(files), |(backup, piece)| {
            self.open(backup, piece).is_ok()
        });
        !opened.contains(&false)
    }

    /// The last backups before sharp drops in keys that this backup remembers, as far as they still exist.
    pub fn peaks_of<'a>(&self, backup: &'a Backup) -> impl Iterator<Item = &'a Peak> {
        let exists = |name| self.backups.contains_key(name) || self.damaged.contains_key(name);
        backup
            .peaks
            .iter()
            .flatten()
            .filter(move |peak| exists(&peak.name))
    }

    /// The largest of them from which the number of keys has not recovered.
    pub fn peak_above<'a>(&self, backup: &'a Backup) -> Option<&'a Peak> {
        let above = self
            .peaks_of(backup)
            .filter(|peak| is_sharp_drop(peak.keys, backup.keys));
        above.max_by_key(|peak| peak.keys)
    }

    /// Makes a backup of files that were written.
    pub(super) fn publish(&mut self, backup: Backup, scratch: &Path) -> Result<()> {
        if let Some(parent) = &backup.parent
            && self.place.list_of(parent)?.is_none()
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
        self.place.publish(&backup.name(), &bytes, scratch)?;
        self.backups.insert(backup.name(), backup);
        Ok(())
    }

    /// The backups of one cluster.
    pub(super) fn newest_first(&self, cluster: Option<&str>) -> Vec<&Backup> {
        let all = self.backups.values().rev();
        all.filter(|backup| backup.cluster.as_deref() == cluster)
            .collect()
    }
}

/// The results of `ask` for all items, in their order.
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
        // A node must not end where the system has no further thread.
        let answers = started
            .into_iter()
            .flat_map(|(share, thread)| match thread {
                Ok(thread) => thread.join().ok().flatten().expect("asking does not panic"),
                Err(_) => ask_all(share),
            });
        answers.collect()
    })
}

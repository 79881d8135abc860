//! A folder of backups.
//!
//! ```text
//! lock                          held while a backup is written or removed
//! 2026-03-01T02-00-00.000Z/     a backup, named by its moment
//!     backup.json               its list: all files with their checksums, users and settings
//!     functions.rdb  1.rdb ...  the libraries; the keys of some slots, or what differs from the parent
//! ....unfinished/               no backup: one that is being written or removed
//! ```
//!
//! A backup gets its name when all of it is on the disk, and loses it before anything of it is removed.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};

use kvorum_base::SlotSet;
use kvorum_base::crc::crc32c;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_secret::to_hex;
use serde::{Deserialize, Serialize};

use super::times::{moment_of_name, name_of_moment};
use crate::ctl::import::dump::unwritten;
use crate::ctl::import::file::open::Opened;
use crate::ctl::import::moment::View;

const LIST: &str = "backup.json";
const UNFINISHED: &str = ".unfinished";
pub(super) const FORMAT: u32 = 1;

/// The list of a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Backup {
    pub(super) format: u32,
    /// Its moment, in milliseconds since 1970.
    pub(super) moment_ms: u64,
    /// The backup that its differences rest on.
    pub(super) parent: Option<String>,
    /// About how many keys the cluster had, and how many bytes `--max-memory` counted for them.
    pub(super) keys: u64,
    pub(super) memory_bytes: u64,
    /// The views that it was read from.
    pub(super) views: Vec<View>,
    pub(super) functions: Piece,
    /// Each slot is in one of them.
    pub(super) files: Vec<Piece>,
    /// The names and values of the catalog's rows for users and settings.
    pub(super) rows: Vec<(Vec<u8>, Vec<u8>)>,
}

/// An RDB file of a backup.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct Piece {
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
    pub(super) fn name(&self) -> String {
        name_of_moment(self.moment_ms)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.pieces().map(|piece| piece.bytes).sum()
    }

    pub(super) fn pieces(&self) -> impl Iterator<Item = &Piece> {
        self.files.iter().chain([&self.functions])
    }

    fn read(path: &Path) -> Result<Self, String> {
        let wrong = |why: &dyn std::fmt::Display| format!("{}: {why}", path.display());
        let damaged = |why: &dyn std::fmt::Display| wrong(&format!("the file is damaged: {why}"));
        let bytes = fs::read(path).map_err(|error| wrong(&error))?;
        let sealed: Sealed = serde_json::from_slice(&bytes).map_err(|error| damaged(&error))?;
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
            .chain(of_views);
        let is_plain =
            |piece: &Piece| Path::new(&piece.name).file_name() == Some(piece.name.as_ref());
        // The year 10000 has no name.
        let is_sound = runs.all(|(first, last)| first <= last && *last < SLOT_COUNT)
            && backup.pieces().all(is_plain)
            && backup.moment_ms < 253_402_300_800_000;
        drop(runs);
        is_sound
            .then_some(backup)
            .ok_or_else(|| damaged(&"it is no list of a backup"))
    }
}

impl Piece {
    pub(super) fn slots(&self) -> SlotSet {
        SlotSet::of_runs(self.slots.iter().copied())
    }
}

/// The CRC64 at the end of an RDB file of this length.
pub(super) fn checksum_of(file: &File, len: u64) -> io::Result<String> {
    let mut checksum = [0; 8];
    file.read_exact_at(&mut checksum, len.saturating_sub(8))?;
    Ok(to_hex(&checksum))
}

/// The backups in a folder.
pub(super) struct Folder {
    pub(super) path: PathBuf,
    /// By name, and so the oldest first.
    pub(super) backups: BTreeMap<String, Backup>,
    /// Why the lists of the others cannot be read.
    pub(super) damaged: BTreeMap<String, String>,
    _lock: Option<File>,
}

impl Folder {
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        let shown = path.display();
        if path.to_string_lossy().contains("://") {
            return Err(format!(
                "{shown} is no folder of this machine: name one, and copy it with the store's own tool"
            ));
        }
        if path.join(LIST).exists() {
            return Err(format!(
                "{shown} is one backup: name the folder above it, and the backup with --at"
            ));
        }
        let (mut backups, mut damaged) = (BTreeMap::new(), BTreeMap::new());
        for entry in fs::read_dir(path).map_err(|error| format!("cannot read {shown}: {error}"))? {
            let entry = entry.map_err(|error| format!("cannot read {shown}: {error}"))?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if moment_of_name(&name).is_none() {
                continue;
            }
            match Backup::read(&entry.path().join(LIST)) {
                Ok(backup) if backup.name() == name => drop(backups.insert(name, backup)),
                Ok(backup) => drop(damaged.insert(
                    name,
                    format!("its folder was renamed from {}", backup.name()),
                )),
                Err(why) => drop(damaged.insert(name, why)),
            }
        }
        Ok(Self {
            path: path.to_owned(),
            backups,
            damaged,
            _lock: None,
        })
    }

    /// Makes the folder if need be, takes its lock, and removes what an interrupted writer has left.
    pub(super) fn for_writing(path: &Path) -> Result<Self, String> {
        if path.to_string_lossy().contains("://") || path.join(LIST).exists() {
            return Self::read(path);
        }
        fs::create_dir_all(path).map_err(unwritten(path))?;
        let lock = File::create(path.join("lock")).map_err(unwritten(path))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                format!("another backup is being written to {}", path.display())
            }
            TryLockError::Error(error) => unwritten(path)(error),
        })?;
        for entry in fs::read_dir(path).map_err(unwritten(path))?.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name
                .strip_suffix(UNFINISHED)
                .and_then(moment_of_name)
                .is_some()
            {
                fs::remove_dir_all(entry.path()).map_err(unwritten(&entry.path()))?;
            }
        }
        Ok(Self {
            _lock: Some(lock),
            ..Self::read(path)?
        })
    }

    /// A backup and those that it rests on, the newest first.
    pub(super) fn chain(&self, name: &str) -> Result<Vec<&Backup>, String> {
        let (mut chain, mut next) = (Vec::new(), Some(name));
        while let Some(link) = next {
            let backup = self
                .backups
                .get(link)
                .filter(|_| chain.len() < self.backups.len());
            let backup = backup.ok_or_else(|| match self.damaged.get(link) {
                Some(why) if link == name => why.clone(),
                Some(why) => format!("{name} rests on {link}: {why}"),
                None => format!(
                    "{name} rests on {link}, which is not in {}",
                    self.path.display()
                ),
            })?;
            chain.push(backup);
            next = backup.parent.as_deref();
        }
        Ok(chain)
    }

    /// The names of all backups, of damaged ones too, the oldest first.
    pub(super) fn names(&self) -> Vec<&str> {
        let mut names: Vec<&str> = self
            .backups
            .keys()
            .chain(self.damaged.keys())
            .map(String::as_str)
            .collect();
        names.sort_unstable();
        names
    }

    /// The name of the last backup, or of the last one up to a moment.
    pub(super) fn last(&self, until_ms: Option<u64>) -> Result<&str, String> {
        let (names, path) = (self.names(), self.path.display());
        let first = names
            .first()
            .ok_or_else(|| format!("{path} has no backup"))?;
        let is_in_time = |name: &&&str| until_ms.is_none() || moment_of_name(name) <= until_ms;
        let last = names.iter().rfind(is_in_time).copied();
        last.ok_or_else(|| format!("{path} has no backup that is so old: the first one is {first}"))
    }

    /// A file of a backup, if it is as long as the list says and ends with its checksum.
    pub(super) fn open(&self, backup: &Backup, piece: &Piece) -> Result<Opened, String> {
        let opened = Opened::new(&self.path.join(backup.name()).join(&piece.name))?;
        if opened.len != piece.bytes
            || checksum_of(&opened.file, opened.len).ok().as_ref() != Some(&piece.checksum)
        {
            return Err(format!(
                "{} is damaged: it is not the file that {LIST} names",
                opened.path.display()
            ));
        }
        Ok(opened)
    }

    /// Where a backup of this name is written. Only its owner may look into it: it has hashes of passwords.
    pub(super) fn begin(&self, name: &str) -> Result<PathBuf, String> {
        let path = self.unfinished(name);
        DirBuilder::new()
            .mode(0o700)
            .create(&path)
            .map_err(unwritten(&path))?;
        Ok(path)
    }

    /// Makes a backup of files that are on the disk.
    pub(super) fn publish(&mut self, backup: Backup) -> Result<(), String> {
        let (name, unfinished) = (backup.name(), self.unfinished(&backup.name()));
        let list = serde_json::json!(backup);
        let sealed = Sealed {
            checksum: crc32c(list.to_string().as_bytes()),
            backup: list,
        };
        let write = || {
            let mut file = File::create_new(unfinished.join(LIST))?;
            file.write_all(&serde_json::to_vec(&sealed)?)?;
            file.sync_all()?;
            File::open(&unfinished)?.sync_all()?;
            fs::rename(&unfinished, self.path.join(&name))?;
            File::open(&self.path)?.sync_all()
        };
        write().map_err(unwritten(&unfinished))?;
        self.backups.insert(name, backup);
        Ok(())
    }

    /// Removes all backups but the last so many and those that they rest on; gives their names. The newest go
    /// first, so that an interruption leaves none without its parent.
    pub(super) fn thin(&self, keep: usize) -> Result<Vec<String>, String> {
        let chains = self
            .backups
            .keys()
            .rev()
            .take(keep)
            .map(|name| self.chain(name));
        let needed: Vec<String> = chains
            .collect::<Result<Vec<_>, _>>()?
            .concat()
            .into_iter()
            .map(Backup::name)
            .collect();
        let old: Vec<String> = self
            .backups
            .keys()
            .rev()
            .filter(|name| !needed.contains(name))
            .cloned()
            .collect();
        for name in &old {
            let (path, unfinished) = (self.path.join(name), self.unfinished(name));
            let removed =
                fs::rename(&path, &unfinished).and_then(|()| fs::remove_dir_all(&unfinished));
            removed.map_err(|error| format!("cannot remove {}: {error}", path.display()))?;
        }
        Ok(old)
    }

    fn unfinished(&self, name: &str) -> PathBuf {
        self.path.join(format!("{name}{UNFINISHED}"))
    }
}

//! A backup location: a folder of this machine, or one in an object store.
//!
//! ```text
//! 2026-03-01T02-00-00.000Z/     a backup, named by its moment
//!     backup.json               its list: all files with their checksums, users and settings
//!     functions.rdb  1.rdb ...  the libraries; the keys of some slots, or what differs from the parent
//! journal/                      see [`crate::journal::archive`]
//! ```
//!
//! *On a disk* a writer locks the file `lock`. A backup's name has the suffix `.unfinished` until all of it
//! is synced, and again while it is removed.
//!
//! *An object store* has neither locks nor renames. A backup exists while its manifest `backup.json` does:
//! that is written last and removed first. Other files may belong to a running writer, so they stay for a
//! day.

use std::fmt;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use kvorum_objects::{Bucket, Object, below};

use super::times::moment_of_name;
use crate::dump::{scratch_file, unwritten};
use crate::error::{Error, Result, failed};
use crate::file::open::Opened;

pub(super) const LIST: &str = "backup.json";
const UNFINISHED: &str = ".unfinished";

#[derive(Clone)]
pub(crate) enum Location {
    Disk(PathBuf),
    Store { bucket: Bucket, folder: String },
}

/// Omits an object-store URL's query options, so the text may not suffice to reopen the location.
impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk(path) => path.display().fmt(f),
            Self::Store { bucket, folder } => write!(f, "{}/{folder}", bucket.root()),
        }
    }
}

/// Validates a location's name without a request. The error does not quote the name, which may hold a secret.
pub fn check_location(named: &str) -> Result<()> {
    match named.split_once("://") {
        None | Some(("file", _)) => Ok(()),
        Some(("s3" | "gs" | "az", _)) => Ok(kvorum_objects::check_folder(named)?),
        Some((scheme, _)) => Err(failed!(
            "{scheme}:// cannot hold backups: name a folder, s3://, gs:// or az://"
        )),
    }
}

impl Location {
    pub(crate) fn new(named: &Path) -> Result<Self> {
        let text = named.to_string_lossy();
        check_location(&text)?;
        let location = match text.split_once("://") {
            None => Self::Disk(named.to_owned()),
            Some(("file", path)) => Self::Disk(path.into()),
            Some(_) => {
                let (bucket, folder) = kvorum_objects::open(&text)?;
                Self::Store { bucket, folder }
            }
        };
        let is_backup = match &location {
            Self::Disk(path) => path.join(LIST).exists(),
            Self::Store { folder, .. } => {
                folder.rsplit('/').next().and_then(moment_of_name).is_some()
            }
        };
        match is_backup {
            true => Err(failed!(
                "{text} is one backup: name the folder above it, and the backup with --at"
            )),
            false => Ok(location),
        }
    }

    /// Lists the names of the backups here, including unfinished ones in an object store.
    pub(super) fn names(&self) -> Result<Vec<String>> {
        let mut names = match self {
            Self::Disk(path) => {
                names_in(path).map_err(|error| format!("cannot read {self}: {error}"))?
            }
            Self::Store { bucket, folder } => bucket.list(folder)?.folders,
        };
        names.retain(|name| moment_of_name(name).is_some());
        Ok(names)
    }

    /// Reads the manifest of a backup; `None` if the backup is unfinished.
    pub(super) fn list_of(&self, name: &str) -> Result<Option<Vec<u8>>> {
        match self {
            Self::Disk(path) => {
                let path = path.join(name).join(LIST);
                fs::read(&path)
                    .map(Some)
                    .map_err(|error| Error::Read(path, error))
            }
            Self::Store { bucket, folder } => Ok(bucket.content(&key(folder, name, LIST))?),
        }
    }

    pub(crate) fn open(&self, name: &str, file: &str) -> Result<Opened> {
        match self {
            Self::Disk(path) => Opened::new(&path.join(name).join(file)),
            Self::Store { bucket, folder } => {
                let object = Object::open(bucket, key(folder, name, file))?;
                Ok(Opened::of_object(format!("{self}/{name}/{file}"), object))
            }
        }
    }

    /// Creates and locks the backup folder, if it is on a disk, and removes unfinished backups from it.
    pub(super) fn lock(&self) -> Result<Option<File>> {
        let Self::Disk(path) = self else {
            return Ok(None);
        };
        make_dir(path).map_err(unwritten(path))?;
        let lock = private_file()
            .open(path.join("lock"))
            .map_err(unwritten(path))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => failed!("another backup is being written to {self}"),
            TryLockError::Error(error) => unwritten(path)(error),
        })?;
        for name in names_in(path).map_err(unwritten(path))? {
            if name
                .strip_suffix(UNFINISHED)
                .and_then(moment_of_name)
                .is_some()
            {
                fs::remove_dir_all(path.join(&name)).map_err(unwritten(&path.join(name)))?;
            }
        }
        Ok(Some(lock))
    }

    /// Begins a backup. On a disk only the owner may read its folder, since it has hashes of passwords.
    pub(super) fn begin(&self, name: &str) -> Result<()> {
        let Self::Disk(path) = self else {
            return Ok(());
        };
        let path = unfinished(path, name);
        DirBuilder::new()
            .mode(0o700)
            .create(&path)
            .map_err(unwritten(&path))
    }

    /// Has `write` fill a file of an unfinished backup, and makes it durable. A file for an object store is
    /// first written to an unnamed file in `scratch`.
    pub(super) fn write<T>(
        &self,
        name: &str,
        file: &str,
        scratch: &Path,
        write: impl FnOnce(&File, &Path) -> Result<T>,
    ) -> Result<T> {
        match self {
            Self::Disk(path) => {
                let path = &unfinished(path, name).join(file);
                let file = private_file().read(true).truncate(true).open(path);
                let file = file.map_err(unwritten(path))?;
                let written = write(&file, path)?;
                file.sync_all().map_err(unwritten(path))?;
                Ok(written)
            }
            Self::Store { bucket, folder } => {
                let (content, path) = scratch_file(scratch)?;
                let written = write(&content, &path)?;
                bucket.put_file(&key(folder, name, file), content, || Ok::<_, Error>(()))?;
                Ok(written)
            }
        }
    }

    /// Completes a backup: writes its manifest and, on a disk, gives its folder the final name.
    pub(super) fn publish(&self, name: &str, list: &[u8], scratch: &Path) -> Result<()> {
        self.write(name, LIST, scratch, |mut file, path| {
            file.write_all(list).map_err(unwritten(path))
        })?;
        let Self::Disk(path) = self else {
            return Ok(());
        };
        let unfinished = unfinished(path, name);
        let rename = || {
            File::open(&unfinished)?.sync_all()?;
            fs::rename(&unfinished, path.join(name))?;
            File::open(path)?.sync_all()
        };
        rename().map_err(unwritten(&unfinished))
    }

    /// Removes a backup, whole or unfinished.
    pub(super) fn remove(&self, name: &str) -> Result<()> {
        match self {
            Self::Disk(path) => {
                let (whole, unfinished) = (path.join(name), unfinished(path, name));
                let renamed = if whole.exists() {
                    fs::rename(&whole, &unfinished)
                } else {
                    Ok(())
                };
                let removed = renamed.and_then(|()| fs::remove_dir_all(&unfinished));
                removed.map_err(|error| failed!("cannot remove {}: {error}", whole.display()))
            }
            Self::Store { bucket, folder } => {
                let mut files = bucket.list(&below(folder, name))?.objects;
                files.sort_by_key(|file| file != LIST);
                files
                    .iter()
                    .try_for_each(|file| Ok(bucket.remove(&key(folder, name, file)).wait()?))
            }
        }
    }
}

/// Returns options that open a file for writing. If they create it, only its owner may access it.
fn private_file() -> OpenOptions {
    File::options().write(true).create(true).mode(0o600).clone()
}

/// Creates a folder and any missing parents, durably. Only their owner may access them.
pub(crate) fn make_dir(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let missing = path
        .ancestors()
        .take_while(|folder| !folder.is_dir())
        .count();
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&path)?;
    let mut changed = path.ancestors().skip(1).take(missing);
    changed.try_for_each(|folder| File::open(folder)?.sync_all())
}

fn key(folder: &str, name: &str, file: &str) -> String {
    below(folder, &format!("{name}/{file}"))
}

fn unfinished(folder: &Path, name: &str) -> PathBuf {
    folder.join(format!("{name}{UNFINISHED}"))
}

pub(crate) fn names_in(folder: &Path) -> io::Result<Vec<String>> {
    let entries = fs::read_dir(folder)?;
    entries
        .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
        .collect()
}

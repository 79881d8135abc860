//! Keeps the files of a running restore safe from retention.
//!
//! A restore leaves a *pin* in the backup location: an empty file named `restoring.CLUSTER.BACKUP.TIME`. For
//! a day, retention keeps that backup, the base before it, and the batches since that base.
//!
//! A restore with read-only access copies each file at its first use instead. It checks all files before it
//! changes the cluster, so from then on it no longer needs the location.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::folder::{Backup, Folder};
use super::location::Location;
use crate::dump::{scratch_file, unwritten};
use crate::error::{Error, Result};
use crate::file::open::Opened;
use crate::journal::files;
use crate::progress::notice;
use crate::units::now_ms;

const PREFIX: &str = "restoring.";
/// How long a pin file protects a backup from pruning. It expires, since a killed restore leaves it behind.
const LIFE_MS: u64 = 24 * 3_600_000;
const COPY_BUFFER_BYTES: usize = 1 << 20;

/// A marker file that protects a backup from retention during a restore. Dropping this removes the file.
#[must_use]
pub(crate) struct Pin<'a> {
    location: &'a Location,
    /// The start of the marker file's name, which identifies the backup and the cluster being restored.
    stem: String,
    /// The name of the pin's file; `None` if there is nothing to remove.
    name: Option<String>,
}

/// Local copies of backup files. They share one temporary file, since a restore may need thousands.
pub(super) struct Copies(Mutex<Option<Scratch>>);

struct Scratch {
    file: Arc<File>,
    len: u64,
    /// The path, offset and length of each finished copy, by the names of its backup and its file.
    parts: BTreeMap<(String, String), (PathBuf, u64, u64)>,
}

impl Folder {
    /// Writes a marker file that keeps the backup `last` from being pruned during a restore of `cluster`.
    pub(crate) fn pin(&self, last: &Backup, cluster: Option<&str>) -> Pin<'_> {
        let stem = format!("{PREFIX}{}.{}.", cluster.unwrap_or_default(), last.name());
        let name = format!("{stem}{}", now_ms());
        let is_pinned =
            files::write(&self.location, &name, io::empty(), &std::env::temp_dir()).is_ok();
        if !is_pinned {
            notice(&format!(
                "{} cannot be written, so the files are copied to TMPDIR, where retention cannot remove them",
                self.location
            ));
            self.copies.get_or_init(Copies::new);
        }
        Pin {
            location: &self.location,
            stem,
            name: is_pinned.then_some(name),
        }
    }

    /// Returns the backups that running restores have pinned against pruning, plus the full backup on which
    /// each of them builds. Removes expired pins.
    pub(super) fn pinned(&self) -> Result<Vec<&Backup>> {
        let mut pinned = Vec::new();
        for name in files::list(&self.location, "")? {
            let Some((backup, pinned_ms)) = parse(&name) else {
                continue;
            };
            if pinned_ms.abs_diff(now_ms() as u64) > LIFE_MS {
                drop(files::remove(&self.location, &name));
            } else if let Some(last) = self.backups.get(backup) {
                let mut bases = self.bases().map(|(base, _)| base);
                pinned.push(last);
                pinned.extend(
                    bases.find(|base| {
                        base.cluster == last.cluster && base.moment_ms <= last.moment_ms
                    }),
                );
            }
        }
        Ok(pinned)
    }
}

impl Pin<'_> {
    /// Leaves the marker file in place, so that the backup stays protected until the restore is resumed.
    pub(crate) fn leave(mut self) {
        self.name = None;
    }

    /// Removes the marker file that protects the backup, and any left by interrupted runs of this restore.
    pub(crate) fn finish(mut self) {
        if self.name.take().is_some() {
            let names = files::list(self.location, "").unwrap_or_default();
            for name in names.iter().filter(|name| name.starts_with(&self.stem)) {
                drop(files::remove(self.location, name));
            }
        }
    }
}

impl Drop for Pin<'_> {
    fn drop(&mut self) {
        if let Some(name) = &self.name {
            // Ignore a failure: a marker file that is left behind expires by itself.
            drop(files::remove(self.location, name));
        }
    }
}

impl Copies {
    fn new() -> Self {
        let scratch = scratch_file(&std::env::temp_dir()).map(|(file, _)| Scratch {
            file: Arc::new(file),
            len: 0,
            parts: BTreeMap::new(),
        });
        Self(Mutex::new(scratch.inspect_err(warn_of).ok()))
    }

    /// Opens the local copy of a file, which the first call makes. Without space for it, opens the original.
    pub(super) fn open(&self, location: &Location, backup: &str, name: &str) -> Result<Opened> {
        let key = (backup.to_owned(), name.to_owned());
        if let Some(Scratch { file, parts, .. }) = &*self.lock()
            && let Some((path, start, len)) = parts.get(&key)
        {
            return Ok(Opened::of_part(path.clone(), file.clone(), *start, *len));
        }
        let original = location.open(backup, name)?;
        let (path, len) = (original.path.clone(), original.len);
        let reserved = self.lock().as_mut().map(|scratch| {
            scratch.len += len;
            (scratch.file.clone(), scratch.len - len)
        });
        let Some((file, start)) = reserved else {
            return Ok(original);
        };
        match copy(&original, &file, start) {
            Err(error @ Error::Write(..)) => {
                if self.lock().take().is_some() {
                    warn_of(&error);
                }
                return Ok(original);
            }
            copied => copied?,
        }
        if let Some(scratch) = &mut *self.lock() {
            scratch.parts.insert(key, (path.clone(), start, len));
        }
        Ok(Opened::of_part(path, file, start, len))
    }

    fn lock(&self) -> MutexGuard<'_, Option<Scratch>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Parses the name of a pin file, which protects a backup, into the backup's name and a Unix time in ms.
fn parse(name: &str) -> Option<(&str, u64)> {
    let (_cluster, rest) = name.strip_prefix(PREFIX)?.split_once('.')?;
    let (backup, time) = rest.rsplit_once('.')?;
    Some((backup, time.parse().ok()?))
}

fn copy(original: &Opened, to: &File, mut offset: u64) -> Result<()> {
    let mut from = BufReader::with_capacity(COPY_BUFFER_BYTES, original.rest(0));
    loop {
        let bytes = (from.fill_buf()).map_err(|error| Error::Read(original.path.clone(), error))?;
        let count = bytes.len();
        if count == 0 {
            return Ok(());
        }
        (to.write_all_at(bytes, offset)).map_err(unwritten(&std::env::temp_dir()))?;
        from.consume(count);
        offset += count as u64;
    }
}

fn warn_of(error: &Error) {
    notice(&format!(
        "warning: the restore goes on without copies, and fails if retention removes its backup \
         meanwhile: {error}"
    ));
}

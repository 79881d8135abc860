//! Finds files that have vanished from a backup location. It reads only manifests and listings, so a schedule
//! can repeat it.

use std::collections::BTreeMap;
use std::path::Path;

use super::folder::{Backup, Folder, concurrently};
use super::location::{LIST, Location};
use crate::error::Result;
use crate::journal::{Producer, files};

#[derive(Default)]
pub struct Audit {
    /// What is missing or damaged, if anything is.
    pub loss: Option<String>,
    /// The approximate number of requests that the audit sent to the backup location.
    pub requests: u32,
}

/// Checks that the backup `name` and those that it depends on still exist, as do the batches that `journal`
/// has written since. Losses are in the result; an `Err` means that the location did not answer.
pub fn audit(location: &Path, name: &str, journal: Option<&Producer>) -> Result<Audit> {
    let (location, mut audit) = (Location::new(location)?, Audit::default());
    let mut next = Some(name.to_owned());
    while let Some(name) = next.filter(|_| audit.loss.is_none()) {
        audit.requests += 2;
        let (names, path) = (files::list(&location, &name)?, format!("{location}/{name}"));
        let list = match names.iter().any(|file| file == LIST) {
            true => location.list_of(&name)?,
            false => None,
        };
        let read = list.ok_or_else(|| format!("the backup {path} is missing").into());
        let backup = match read.and_then(|list| Backup::read(&format!("{path}/{LIST}"), &list)) {
            Ok(backup) => backup,
            Err(why) => {
                audit.loss = Some(why.to_string());
                break;
            }
        };
        audit.loss = missing_file(&location, &backup, &names);
        if let Some(journal) = journal.filter(|_| audit.loss.is_none()) {
            journal.audit(&location, &backup, &mut audit)?;
        }
        next = backup.parent.filter(|parent| *parent < name);
    }
    Ok(audit)
}

impl Folder {
    /// Returns, by backup name, a missing file of each incomplete backup, or why it could not be listed.
    pub fn missing_files(&self) -> BTreeMap<String, String> {
        let found = concurrently(&Vec::from_iter(&self.backups), |(name, backup)| {
            let why = match files::list(&self.location, name) {
                Ok(names) => missing_file(&self.location, backup, &names)?,
                Err(error) => error.to_string(),
            };
            Some(((*name).clone(), why))
        });
        found.into_iter().flatten().collect()
    }
}

/// Returns a message for the first file of `backup` that is not among the sorted `names`.
fn missing_file(location: &Location, backup: &Backup, names: &[String]) -> Option<String> {
    let mut rdb_files = backup.rdb_files();
    let rdb_file = rdb_files.find(|rdb_file| names.binary_search(&rdb_file.name).is_err())?;
    Some(format!(
        "the file {location}/{}/{} is missing",
        backup.name(),
        rdb_file.name
    ))
}

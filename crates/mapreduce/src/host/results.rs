//! Publishing a job's results: as files of its output directory, by a rename; or as objects, which keep their
//! attempts' names and are listed in the report.
//!
//! Either way the results follow from the records alone. So a coordinator that takes over repeats what its
//! predecessor had begun, and one that was replaced can only repeat.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::coordinator::{AttemptId, Event, Phase};
use crate::error::{Error, Result, warn};
use crate::host::{Report, clear, sync_directory};
use crate::job::{Layout, SKIPPED, part_name};
use crate::logs;
use crate::objects::output::{Objects, release};

pub(crate) struct Results {
    layout: Layout,
    objects: Option<Objects>,
    /// The names of the output objects that were in the object store when this coordinator began.
    there: BTreeSet<String>,
}

impl Results {
    /// Opens the job's output. `again` is true if an earlier coordinator may have published some results.
    ///
    /// # Errors
    /// If another job writes there.
    pub(crate) fn open(layout: Layout, objects: Option<Objects>, again: bool) -> Result<Self> {
        let mut there = BTreeSet::new();
        if let Some(objects) = &objects {
            objects.claim()?;
            if again {
                there = objects.names()?;
            }
        }
        Ok(Self {
            layout,
            objects,
            there,
        })
    }

    pub(crate) fn layout(&self) -> &Layout {
        &self.layout
    }

    pub(crate) fn name(&self) -> PathBuf {
        match &self.objects {
            Some(objects) => PathBuf::from(&objects.url),
            None => self.layout.output().to_owned(),
        }
    }

    /// Returns the paths that the user must delete to clear away a failed job, for an error message.
    pub(crate) fn remains(&self) -> String {
        let (name, folder) = (self.name(), self.layout.output());
        if name == folder || !folder.exists() {
            return name.display().to_string();
        }
        format!("{} and {}", name.display(), folder.display())
    }

    /// Returns the name of the file or object that holds the output of a reduce's accepted attempt.
    pub(crate) fn file(&self, winner: AttemptId) -> String {
        match &self.objects {
            Some(objects) => objects.name(winner),
            None => part_name(winner.task.index),
        }
    }

    pub(crate) fn path(&self, reduce: u32) -> PathBuf {
        self.layout.part(reduce)
    }

    /// Renames a reduce task's accepted output file to its final name. If the file is gone and the final name
    /// exists, an earlier coordinator has already renamed it.
    pub(crate) fn publish(&self, winner: AttemptId) -> Result<Event> {
        let reduce = winner.task.index;
        if let Some(objects) = &self.objects {
            let name = objects.name(winner);
            if self.there.contains(&name) || objects.has(winner)? {
                return Ok(Event::Published(reduce));
            }
            let error = format!("{}/{name} is not there", objects.url);
            return Ok(Event::OutputLost { reduce, error });
        }
        let (from, to) = (self.layout.file(winner), self.layout.part(reduce));
        match fs::rename(&from, &to) {
            Ok(()) => Ok(Event::Published(reduce)),
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(Error::io(format!("rename {}", from.display()))(error))
            }
            Err(_) if to.exists() => Ok(Event::Published(reduce)),
            Err(_) => {
                let error = format!("neither {} nor {} is there", from.display(), to.display());
                Ok(Event::OutputLost { reduce, error })
            }
        }
    }

    /// Removes an attempt's output, if any. Leftovers go later with the job's folder.
    pub(crate) fn discard(&self, attempt: AttemptId) {
        let _ = fs::remove_file(self.layout.file(attempt));
        if let (Some(objects), Phase::Reduce) = (&self.objects, attempt.task.phase) {
            objects.discard(attempt);
        }
    }

    /// Returns the names of the files or objects that hold the bad records which these maps have skipped.
    pub(crate) fn skipped(&self, maps: &[AttemptId]) -> Vec<String> {
        match &self.objects {
            Some(objects) => maps.iter().map(|map| objects.name(*map)).collect(),
            None if maps.is_empty() => Vec::new(),
            None => vec![SKIPPED.to_owned()],
        }
    }

    /// Concatenates the bad input records that these map attempts have skipped into one file.
    fn join_skipped(&self, maps: &[AttemptId], epoch: u32) -> std::io::Result<()> {
        let fresh = self.layout.job().join(format!("skipped-{epoch}"));
        let mut all = fs::File::create(&fresh)?;
        for map in maps {
            match fs::File::open(self.layout.skipped_by(*map)) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                    warn(&format!("the records that {map} skipped were not kept"));
                }
                file => drop(std::io::copy(&mut file?, &mut all)?),
            }
        }
        all.sync_all()?;
        fs::rename(fresh, self.layout.skipped())
    }

    /// Writes the marker file `_SUCCESS`, once all results are durable. `skipping` lists the map attempts
    /// that have skipped bad records.
    pub(crate) fn seal(&self, report: &Report, skipping: &[AttemptId]) -> Result<()> {
        let text =
            serde_json::to_vec_pretty(report).map_err(|error| Error::new(error.to_string()))?;
        if let Some(objects) = &self.objects {
            for log in logs::in_folder(&self.layout)? {
                objects.put_log(&log.attempt, log.text.into_bytes())?;
            }
            return objects.seal(&report.files, text);
        }
        if !skipping.is_empty() && !self.layout.success().exists() {
            self.join_skipped(skipping, report.epoch)
                .map_err(Error::io(format!(
                    "write {}",
                    self.layout.skipped().display()
                )))?;
        }
        sync_directory(self.layout.output())?;
        let path = self.layout.success();
        if path.exists() {
            // Another coordinator of this job has already written `_SUCCESS`.
            return Ok(());
        }
        let fresh = self.layout.job().join(format!("success-{}", report.epoch));
        let what = || Error::io(format!("write {}", path.display()));
        fs::write(&fresh, text).map_err(what())?;
        fs::File::open(&fresh)
            .and_then(|file| file.sync_all())
            .map_err(what())?;
        fs::rename(&fresh, &path).map_err(what())?;
        sync_directory(self.layout.output())
    }

    pub(crate) fn clear(&self) -> Result<()> {
        let Some(objects) = &self.objects else {
            return clear(&self.layout);
        };
        release(&objects.url)?;
        remove_folder(self.layout.output())
    }
}

pub(crate) fn remove_folder(path: &Path) -> Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(Error::io(format!("remove {}", path.display()))(error))
        }
        _ => Ok(()),
    }
}

//! The journal batches of one cluster in a backup location.
//!
//! ```text
//! journal/CLUSTER/
//!     000000012/                      a thousand batches, so that the last one is found quickly
//!         000000012345.batch
//!         000000012345.1f0c33aa.body  the frames of a large batch, with its nonce
//!     idle                            the header of a batch, with a later mark of the same state
//!     standby-1772366400000           empty; the cluster has become a standby since the base of that moment
//! ```
//!
//! An idle cluster only replaces `idle`. That tells a standby that it is up to date, and the next producer
//! which views exist. No other file is ever replaced. If the location refuses that, an idle cluster writes
//! empty batches.

use std::io::Read;
use std::ops::RangeInclusive;
use std::path::Path;

use super::batch::{Batch, BatchId, Header, damaged};
use super::files;
use super::frames::Spool;
use crate::backup::folder::{REQUESTS_AT_ONCE, concurrently};
use crate::backup::location::Location;
use crate::backup::{Audit, Backup, Folder};
use crate::error::{Error, Result, failed};

const ROOT: &str = "journal";
const BATCHES_PER_FOLDER: u64 = 1000;
/// A batch with more compressed bytes than this stores its commands in a separate file, called its body.
const INLINE_BYTES_MAX: u64 = 4 << 20;

#[derive(Clone)]
pub(crate) struct Archive {
    pub(crate) location: Location,
    pub(crate) root: String,
}

impl Archive {
    pub(crate) fn new(location: Location, cluster: Option<&str>) -> Self {
        let name = cluster
            .unwrap_or_default()
            .replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
        Self {
            location,
            root: format!("{ROOT}/{name}"),
        }
    }

    pub(crate) fn of(folder: &Folder, backup: &Backup) -> Self {
        Self::new(folder.location.clone(), backup.cluster.as_deref())
    }

    /// Returns the ids of the clusters that have a journal in a backup location.
    pub(crate) fn clusters(location: &Location) -> Result<Vec<String>> {
        let mut names = files::list(location, ROOT)?;
        names.retain(|name| !name.contains('.'));
        Ok(names)
    }

    /// Returns the newest full backup in the folder that a journal of changes builds on.
    pub(crate) fn newest_base(folder: &Folder) -> Result<&Backup> {
        let (base, _) = folder.bases().next().ok_or_else(|| {
            failed!(
                "{} has no journal: start the source's nodes with --backup-to and --journal-every, and wait \
                 for their first backup",
                folder.location
            )
        })?;
        Ok(base)
    }

    /// Writes a batch, unless another one has its number. Returns true if it did. After an error the outcome
    /// is unknown, and the call may be retried.
    pub(super) fn publish(
        &self,
        header: &mut Header,
        [deletes, writes]: &mut [Spool; 2],
        scratch: &Path,
    ) -> Result<bool> {
        (header.delete_frames, header.frames) = (deletes.frames, deletes.frames + writes.frames);
        let (mut rest, mut inline) = (deletes.read()?.chain(writes.read()?), Vec::new());
        let read = (&mut rest).take(INLINE_BYTES_MAX).read_to_end(&mut inline);
        let is_repeated = header.has_body;
        header.has_body =
            read.map_err(|error| Error::Read(scratch.into(), error))? as u64 == INLINE_BYTES_MAX;
        let number = header.id.number;
        if header.has_body && !(is_repeated && self.has_body(header.id)?) {
            let name = format!("{}/{}", self.folder_of(number), body_name(header.id));
            files::write(
                &self.location,
                &name,
                std::mem::take(&mut inline).chain(rest),
                scratch,
            )?;
        }
        Ok(files::create(
            &self.location,
            &self.name_of(number),
            [header.encode(), inline].concat(),
        )? || sound(self.batch(number))?.is_some_and(|found| found.header.id == header.id))
    }

    pub(super) fn publish_idle(&self, header: &Header, scratch: &Path) -> Result<()> {
        files::write(
            &self.location,
            &self.idle_name(),
            &header.encode()[..],
            scratch,
        )
    }

    /// Reads the heartbeat file `idle`, which says until what time the data stayed unchanged after a batch.
    pub(crate) fn idle(&self) -> Result<Option<Header>> {
        let bytes = files::read(&self.location, &self.idle_name())?;
        Ok(bytes.and_then(|bytes| Some(Batch::decode(String::new(), &bytes).ok()?.header)))
    }

    /// Returns `header`, with its time advanced if the heartbeat file shows that the data stayed unchanged
    /// after that batch.
    pub(crate) fn with_idle(&self, header: Header) -> Result<Header> {
        Ok(self
            .idle()?
            .filter(|idle| idle.id == header.id)
            .unwrap_or(header))
    }

    /// Returns the header of the journal's last restore point; `None` if its batch is missing or damaged.
    pub(crate) fn last_mark(&self) -> Result<Option<Header>> {
        let last = self.last_header()?;
        last.map(|header| self.with_idle(header)).transpose()
    }

    /// Returns the header of the newest batch or heartbeat file, even if the heartbeat's batch is missing.
    pub(crate) fn last_readable_mark(&self) -> Result<Option<Header>> {
        let headers = self.last_header()?.into_iter().chain(self.idle()?);
        Ok(headers.max_by_key(|header| header.moment_ms))
    }

    /// Reads a batch; `None` if it has not been written yet.
    pub(crate) fn try_batch(&self, number: u64) -> Result<Option<Batch>> {
        let Some(bytes) = files::read(&self.location, &self.name_of(number))? else {
            return Ok(None);
        };
        let mut batch = Batch::decode(self.path_of(number), &bytes)?;
        let (folder, body) = (self.folder_of(number), body_name(batch.header.id));
        let has_body = batch.header.has_body;
        if batch.header.id.number != number || has_body && !self.has_body(batch.header.id)? {
            return Err(damaged(&self.path_of(number)));
        }
        batch.body = has_body
            .then(|| self.location.open(&folder, &body))
            .transpose()?;
        Ok(Some(batch))
    }

    pub(crate) fn batch(&self, number: u64) -> Result<Batch> {
        let missing =
            || Error::BrokenJournal(format!("the batch {} is missing", self.path_of(number)));
        self.try_batch(number)?.ok_or_else(missing)
    }

    /// Reads batches that must exist, in order. Several are fetched concurrently.
    pub(super) fn batches(
        &self,
        numbers: RangeInclusive<u64>,
    ) -> impl Iterator<Item = Result<Batch>> {
        let last = *numbers.end();
        numbers.step_by(REQUESTS_AT_ONCE).flat_map(move |first| {
            let some = Vec::from_iter((first..=last).take(REQUESTS_AT_ONCE));
            concurrently(&some, |number| self.batch(*number))
        })
    }

    pub(super) fn numbers(&self) -> Result<Vec<u64>> {
        let lists = concurrently(&self.folders()?, |folder| self.numbers_in(folder));
        Ok(lists.into_iter().collect::<Result<Vec<_>>>()?.concat())
    }

    pub(crate) fn first_number(&self) -> Result<Option<u64>> {
        let firsts = self
            .folders()?
            .into_iter()
            .map(|folder| Ok(self.numbers_in(&folder)?.first().copied()));
        firsts.filter_map(Result::transpose).next().transpose()
    }

    /// Returns the number of the last written batch, even if only the heartbeat file `idle` shows it.
    pub(crate) fn last_number(&self) -> Result<Option<u64>> {
        let idle = self.idle()?.map(|idle| idle.id.number);
        let lasts = self
            .folders()?
            .into_iter()
            .rev()
            .map(|folder| Ok(self.numbers_in(&folder)?.pop()));
        Ok(lasts
            .filter_map(Result::<_>::transpose)
            .next()
            .transpose()?
            .max(idle))
    }

    /// Checks that these journal batches exist, including the separate data file of each one in `bodies`.
    pub(super) fn audit(
        &self,
        numbers: RangeInclusive<u64>,
        bodies: &[BatchId],
        audit: &mut Audit,
    ) -> Result<()> {
        let mut listed = (String::new(), Vec::new());
        for number in numbers {
            let folder = self.folder_of(number);
            if folder != listed.0 {
                listed.1 = files::list(&self.location, &folder)?;
                listed.0 = folder;
                audit.requests += 1;
            }
            let body = bodies.binary_search_by_key(&number, |id| id.number).ok();
            let mut needed = body
                .map(|at| body_name(bodies[at]))
                .into_iter()
                .chain([batch_name(number)]);
            if let Some(name) = needed.find(|name| listed.1.binary_search(name).is_err()) {
                audit.loss = Some(format!(
                    "the file {}/{}/{name} is missing",
                    self.location, listed.0
                ));
                break;
            }
        }
        Ok(())
    }

    /// Removes the batches before `number`, and any files that interrupted writers have left among them.
    pub(crate) fn remove_before(&self, number: u64) -> Result<()> {
        let end = format!("{}/{number:012}", self.folder_of(number));
        for folder in self.folders()?.iter().filter(|folder| **folder < end) {
            let names = files::list(&self.location, folder)?
                .into_iter()
                .map(|name| format!("{folder}/{name}"));
            for some in Vec::from_iter(names.filter(|name| *name < end)).chunks(REQUESTS_AT_ONCE) {
                let removed = concurrently(some, |name| files::remove(&self.location, name));
                removed.into_iter().collect::<Result<()>>()?;
            }
        }
        Ok(())
    }

    pub(super) fn path_of(&self, number: u64) -> String {
        format!("{}/{}", self.location, self.name_of(number))
    }

    fn last_header(&self) -> Result<Option<Header>> {
        let last = sound(self.batch(self.last_number()?.unwrap_or(0)))?;
        Ok(last.map(|batch| batch.header))
    }

    fn has_body(&self, id: BatchId) -> Result<bool> {
        Ok(files::list(&self.location, &self.folder_of(id.number))?.contains(&body_name(id)))
    }

    fn folders(&self) -> Result<Vec<String>> {
        let names = files::list(&self.location, &self.root)?.into_iter();
        let names = names.filter(|name| name.parse::<u64>().is_ok());
        Ok(names.map(|name| format!("{}/{name}", self.root)).collect())
    }

    fn numbers_in(&self, folder: &str) -> Result<Vec<u64>> {
        let names = files::list(&self.location, folder)?.into_iter();
        Ok(names
            .filter_map(|name| name.strip_suffix(".batch")?.parse().ok())
            .collect())
    }

    fn folder_of(&self, number: u64) -> String {
        format!("{}/{:09}", self.root, number / BATCHES_PER_FOLDER)
    }

    fn name_of(&self, number: u64) -> String {
        format!("{}/{}", self.folder_of(number), batch_name(number))
    }

    fn idle_name(&self) -> String {
        format!("{}/idle", self.root)
    }
}

fn batch_name(number: u64) -> String {
    format!("{number:012}.batch")
}

fn body_name(BatchId { number, nonce }: BatchId) -> String {
    format!("{number:012}.{nonce:08x}.body")
}

/// Turns the error for a missing or damaged batch into `None`. A failure of the location stays an error.
pub(crate) fn sound<T>(read: Result<T>) -> Result<Option<T>> {
    match read {
        Err(Error::BrokenJournal(_)) => Ok(None),
        read => read.map(Some),
    }
}

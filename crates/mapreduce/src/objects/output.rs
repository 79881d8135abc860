//! The results of a job as objects, in a folder that a URL names.
//!
//! | object | what |
//! |---|---|
//! | `part-00003-JOB-1-17` | what an attempt at reduce 3 made: written once, complete, never renamed |
//! | `_job` | the name of the job that writes here; there while it runs |
//! | `_SKIPPED-m-00003-1-4` | the bad records that an attempt at a map left out |
//! | `_logs/m-00003-1-4` | the log of an attempt, once a job on one machine has succeeded |
//! | `_SUCCESS` | written last: the report, which names the objects that are the result |
//!
//! An attempt that lost, or that wakes up long after the job is over, can only leave an object that
//! `_SUCCESS` does not name.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use kvorum_objects::{Bucket, below, check_folder, open};
use serde::{Deserialize, Serialize};

use crate::coordinator::{AttemptId, Phase};
use crate::error::{Error, Result};
use crate::job::{LOGS, SKIPPED};
use crate::worker::pulse::Pulse;

pub(crate) const SUCCESS: &str = "_SUCCESS";
pub(super) const OWNER: &str = "_job";

/// The folder in an object store to which a job writes its results.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Objects {
    /// The URL of the output folder.
    pub(crate) url: String,
    pub(crate) job: String,
}

/// The part of a job's `_SUCCESS` report that lists the output objects.
#[derive(Deserialize)]
struct Manifest {
    files: Vec<String>,
}

/// Returns the names of the result's objects in this folder; `None` if it has no valid `_SUCCESS`.
pub(crate) fn manifest(bucket: &Bucket, folder: &str) -> Result<Option<Vec<String>>> {
    let text = bucket.content(&below(folder, SUCCESS))?;
    let manifest = text.and_then(|text| serde_json::from_slice::<Manifest>(&text).ok());
    Ok(manifest.map(|manifest| manifest.files))
}

/// Returns the report of the job that has succeeded in this folder, as it was written.
pub(crate) fn report(url: &str) -> Result<Option<Vec<u8>>> {
    let (bucket, folder) = open(url)?;
    Ok(bucket.content(&below(&folder, SUCCESS))?)
}

pub(crate) fn owner(url: &str) -> Result<Option<String>> {
    let (bucket, folder) = open(url)?;
    let name = bucket.content(&below(&folder, OWNER))?;
    Ok(name.map(|name| String::from_utf8_lossy(&name).into_owned()))
}

/// Removes the marker object that claims this folder for a job.
pub(crate) fn release(url: &str) -> Result<()> {
    let (bucket, folder) = open(url)?;
    let key = below(&folder, OWNER);
    match bucket.size(&key)? {
        Some(_) => Ok(bucket.remove(&key).wait()?),
        None => Ok(()),
    }
}

pub(crate) fn logs(url: &str) -> Result<Vec<(String, Vec<u8>)>> {
    let (bucket, folder) = open(url)?;
    let (folder, mut logs) = (below(&folder, LOGS), Vec::new());
    for name in bucket.list(&folder)?.objects {
        let text = bucket.content(&below(&folder, &name))?;
        logs.push((name, text.unwrap_or_default()));
    }
    Ok(logs)
}

/// Refuses an output folder that is not empty.
pub(crate) fn refuse_existing(url: &str) -> Result<()> {
    if url.starts_with("http") {
        let text = format!("{url}: results go into files, or to s3://, gs:// or az://");
        return Err(Error::new(text));
    }
    check_folder(url)?;
    let (bucket, folder) = open(url)?;
    let there = bucket.list(&folder)?;
    let has = |name| there.objects.iter().any(|object| object == name);
    Err(Error::new(if has(SUCCESS) {
        format!("{url} holds the output of a finished job: name another output, or remove it")
    } else if has(OWNER) {
        format!(
            "{url} holds an unfinished job: continue the job with --resume where you started it, \
             or remove the output"
        )
    } else if !there.objects.is_empty() || !there.folders.is_empty() {
        format!("{url} exists: name another output")
    } else {
        return Ok(());
    }))
}

impl Objects {
    /// Returns the name of an attempt's object: the result of a reduce, or the skipped records of a map.
    pub(crate) fn name(&self, attempt: AttemptId) -> String {
        let AttemptId {
            task,
            epoch,
            number,
        } = attempt;
        if task.phase == Phase::Map {
            return format!("{SKIPPED}-{attempt}");
        }
        format!("part-{:05}-{}-{epoch}-{number}", task.index, self.job)
    }

    fn key(&self, name: &str) -> Result<(Bucket, String)> {
        let (bucket, folder) = open(&self.url)?;
        Ok((bucket, below(&folder, name)))
    }

    /// Claims the output folder for this job, which may own it already.
    ///
    /// # Errors
    /// If another job was faster.
    pub(crate) fn claim(&self) -> Result<()> {
        let (bucket, key) = self.key(OWNER)?;
        if bucket.put_new(&key, self.job.clone().into_bytes())? {
            return Ok(());
        }
        let owner = bucket.content(&key)?.unwrap_or_default();
        if owner == self.job.as_bytes() {
            return Ok(());
        }
        let owner = String::from_utf8_lossy(&owner).into_owned();
        Err(Error::new(format!(
            "{} is taken by job {owner}: name another output",
            self.url
        )))
    }

    pub(crate) fn names(&self) -> Result<BTreeSet<String>> {
        let (bucket, folder) = open(&self.url)?;
        Ok(bucket.list(&folder)?.objects.into_iter().collect())
    }

    /// Uploads an attempt's file. It is complete and durable when this returns.
    pub(crate) fn put(&self, attempt: AttemptId, file: &Path, pulse: &Arc<Pulse>) -> Result<()> {
        let (bucket, key) = self.key(&self.name(attempt))?;
        let content = File::open(file).map_err(Error::io(format!("read {}", file.display())))?;
        // Count waiting for the upload as progress. It cannot hang, since each request has a timeout.
        bucket.put_file(&key, content, || pulse.advance(1))?;
        pulse.beat()
    }

    /// Writes the log of an attempt, unless an earlier coordinator has.
    pub(crate) fn put_log(&self, attempt: &str, text: Vec<u8>) -> Result<()> {
        let (bucket, key) = self.key(&below(LOGS, attempt))?;
        bucket.put_new(&key, text)?;
        Ok(())
    }

    pub(crate) fn has(&self, attempt: AttemptId) -> Result<bool> {
        let (bucket, key) = self.key(&self.name(attempt))?;
        Ok(bucket.size(&key)?.is_some())
    }

    /// Requests the removal of an attempt's object, if any. A leftover does no harm.
    pub(crate) fn discard(&self, attempt: AttemptId) {
        if let Ok((bucket, key)) = self.key(&self.name(attempt)) {
            let _ = bucket.remove(&key);
        }
    }

    /// Writes the job's report, which lists the output objects `files`, as `_SUCCESS`. If that exists
    /// already, it must have been written by an earlier coordinator of this job.
    ///
    /// # Errors
    /// If it is another job's, which began and ended between this job's check of the folder and its claim.
    pub(crate) fn seal(&self, files: &[String], report: Vec<u8>) -> Result<()> {
        let (bucket, folder) = open(&self.url)?;
        if bucket.put_new(&below(&folder, SUCCESS), report)?
            || manifest(&bucket, &folder)?.is_some_and(|there| there == files)
        {
            return Ok(());
        }
        let text = format!(
            "{} holds the output of another job: name another output",
            self.url
        );
        Err(Error::new(text))
    }
}

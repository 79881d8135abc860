//! Where a worker keeps its files: all in the job's folder, or its map outputs on its own disk.

use std::path::PathBuf;

use crate::coordinator::{AttemptId, Phase};
use crate::job::Layout;
use crate::objects;
use crate::store::JobId;
use kvorum_secret::Secret;

/// A worker's file locations for one job.
#[derive(Clone, Debug)]
pub(crate) struct Station {
    layout: Layout,
    own: Option<Own>,
    /// True if reduce outputs are uploaded to an object store, so that no other process reads their files.
    sends_results: bool,
}

/// The settings of a worker that keeps its map outputs on its own disk.
#[derive(Clone, Debug)]
pub(crate) struct Own {
    /// The job's folder on the worker's own disk.
    pub(crate) folder: PathBuf,
    /// The address from which other workers fetch the map outputs in `folder`.
    pub(crate) place: String,
    pub(crate) job: JobId,
    /// The secret with which this worker authenticates to other workers.
    pub(crate) secret: Secret,
}

impl Station {
    /// Sets up a worker that keeps all its files in the job's folder.
    pub(crate) fn local(layout: Layout) -> Self {
        Self {
            layout,
            own: None,
            sends_results: false,
        }
    }

    /// Sets up a worker that writes reduce outputs to the job's folder, and all other files to its own disk.
    pub(crate) fn with(layout: Layout, own: Own) -> Self {
        let sends_results = objects::is_url(layout.output());
        Self {
            layout,
            own: Some(own),
            sends_results,
        }
    }

    /// Returns the address that serves this worker's map outputs; empty if others read them from the job's
    /// folder.
    pub(crate) fn place(&self) -> &str {
        self.own.as_ref().map_or("", |own| &own.place)
    }

    pub(crate) fn own(&self) -> Option<&Own> {
        self.own.as_ref()
    }

    /// Returns true if an output at the address `place` has to be fetched from another worker.
    pub(crate) fn is_elsewhere(&self, place: &str) -> bool {
        !place.is_empty() && place != self.place()
    }

    /// Returns the path of an attempt's output: a map's sorted pairs, or a reduce's result.
    pub(crate) fn file(&self, attempt: AttemptId) -> PathBuf {
        match (&self.own, attempt.task.phase) {
            (Some(own), phase) if phase == Phase::Map || self.sends_results => {
                own.folder.join(attempt.to_string())
            }
            _ => self.layout.file(attempt),
        }
    }

    /// Returns the file for a map's skipped records. It is a scratch file if they go to an object store.
    pub(crate) fn skipped(&self, attempt: AttemptId) -> PathBuf {
        if self.sends_results {
            self.scratch(attempt, "skipped")
        } else {
            self.layout.skipped_by(attempt)
        }
    }

    pub(crate) fn scratch(&self, attempt: AttemptId, what: &str) -> PathBuf {
        let name = format!("{attempt}.{what}");
        match &self.own {
            Some(own) => own.folder.join(name),
            None => self.layout.files().join(name),
        }
    }
}

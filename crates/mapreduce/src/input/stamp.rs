//! Detects changes of an input. All maps of a job must read the same state: parts of two states give a result
//! that belongs to neither.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::input::name::shown;

/// Size, time and identity of a file or an object.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Stamp {
    pub(crate) size: u64,
    /// The last write, in nanoseconds since 1970.
    pub(crate) modified_ns: i64,
    /// The device of a file. Machines that share a file may number devices and inodes differently.
    pub(crate) device: u64,
    /// The inode of a local file, or the ETag of an object in an object store.
    pub(crate) identity: String,
}

impl From<kvorum_objects::Version> for Stamp {
    fn from(version: kvorum_objects::Version) -> Self {
        Self {
            size: version.size,
            modified_ns: version.modified_ns,
            device: 0,
            identity: version.tag,
        }
    }
}

impl Stamp {
    pub(crate) fn of(meta: &Metadata) -> Self {
        let seconds = meta.mtime().wrapping_mul(1_000_000_000);
        Self {
            size: meta.len(),
            modified_ns: seconds.wrapping_add(meta.mtime_nsec()),
            device: meta.dev(),
            identity: meta.ino().to_string(),
        }
    }

    /// Describes how the input's size, time or identity differs in `now`; `None` if it does not.
    pub(crate) fn change(&self, now: &Self) -> Option<String> {
        if self.size != now.size {
            Some(format!("had {} bytes and has {} now", self.size, now.size))
        } else if self.device == now.device && self.identity != now.identity {
            Some("was replaced".to_owned())
        } else {
            (self.modified_ns != now.modified_ns).then(|| "was written to".to_owned())
        }
    }

    pub(crate) fn check(&self, now: &Self, path: &Path) -> Result<()> {
        self.change(now)
            .map_or(Ok(()), |change| Err(changed(path, &change)))
    }
}

/// Returns the error of a map whose input is not the one that the job began with.
pub(crate) fn changed(path: &Path, change: &str) -> Error {
    Error::Lasting(format!(
        "{} changed after the job began: it {change}. Begin the job anew, on a copy if the file is in use",
        shown(path)
    ))
}

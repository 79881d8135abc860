//! The file `EVIDENCE`: how far each node has reported its log as synced
//! (`crates/node/src/peers/witness.rs`).
//!
//! A stale or missing file causes no false alarm. It only lets an outdated data directory go unnoticed.

use std::io;
use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use bytes::Bytes;
use kvorum_node::format::evidence::Evidence;

use super::replace_file;

const EVIDENCE_FILE: &str = "EVIDENCE";

/// How long an exiting process waits for the file `EVIDENCE` (how far each node has synced its log) to be
/// saved. The wait is limited because the disk may hang.
const LAST_WRITE: Duration = Duration::from_secs(2);

pub(super) fn load(dir: &Path) -> Evidence {
    let path = dir.join(EVIDENCE_FILE);
    let error = match std::fs::read(&path).map(|bytes| Evidence::decode(&bytes)) {
        Ok(Ok(evidence)) => return evidence,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Evidence::default(),
        Ok(Err(malformed)) => malformed.to_string(),
        Err(error) => error.to_string(),
    };
    tracing::warn!("ignoring {}: {error}", path.display());
    Evidence::default()
}

/// The handle on the thread that writes the file `EVIDENCE`: how far each node has synced its log.
#[derive(Debug)]
pub(crate) struct Keeper {
    files: Option<Sender<Bytes>>,
    /// A channel that disconnects when the writing thread exits.
    ended: Receiver<()>,
}

impl Keeper {
    pub(super) fn start(dir: &Path) -> io::Result<Self> {
        let ((files, next), (alive, ended)) = (channel::<Bytes>(), channel());
        let path = dir.join(EVIDENCE_FILE);
        crate::threads::spawn("kvorum-evidence", move || {
            let mut has_failed = false;
            while let Ok(first) = next.recv() {
                let error = replace_file(&path, &next.try_iter().last().unwrap_or(first)).err();
                if let Some(error) = error.as_ref().filter(|_| !has_failed) {
                    tracing::warn!("cannot write {}: {error}", path.display());
                }
                has_failed = error.is_some();
            }
            drop(alive);
        })?;
        let files = Some(files);
        Ok(Self { files, ended })
    }

    pub(crate) fn keep(&self, bytes: Bytes) {
        if let Some(files) = &self.files {
            let _ = files.send(bytes);
        }
    }

    /// Waits, for at most `LAST_WRITE`, until the last queued version of the file `EVIDENCE` is written.
    pub(crate) fn finish(&mut self) {
        self.files = None;
        let _ = self.ended.recv_timeout(LAST_WRITE);
    }
}

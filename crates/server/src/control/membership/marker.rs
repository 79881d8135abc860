//! The files of a replacement (`crates/node/src/replacement.rs`).
//!
//! | file | meaning |
//! |---|---|
//! | `REPLACING` | the directory has given up its id, and each start goes on with the replacement |
//! | `old-ID/` | the files of that id |
//! | `REPLACED` | the same text, once the new node has a manifest |
//!
//! The old process only stores the marker, since its threads may still write. The next one moves the files.
//! The manifest goes first, so not even a release that ignores the marker can start from a part of them.

use std::io;
use std::path::{Path, PathBuf};

use kvorum_base::Planted;
use kvorum_node::replacement::{Files, Marker, Step};
use serde::{Deserialize, Serialize};

use super::remembered::CLUSTER_FILE;
use crate::disk::bulk::SNAPSHOT_DIR;
use crate::disk::{make_dir, replace_file, sync_dir};
use crate::identity::{MANIFEST_FILE, Manifest};

pub(crate) const MARKER_FILE: &str = "REPLACING";
const RECORD_FILE: &str = "REPLACED";

/// The files that belong to a node's id. The others, such as the users and the secret, serve the new node
/// too, or are not kvorum's.
const OF_NODE: [&str; 9] = [
    MANIFEST_FILE,
    "EVIDENCE",
    CLUSTER_FILE,
    "ADDRESSES",
    "lane-0",
    SNAPSHOT_DIR,
    "graphs",
    "applying",
    "crashes.json",
];

/// A replacement, with all that the new node needs to join.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) marker: Marker,
    /// The cluster's secret, in hexadecimal digits.
    pub(crate) secret: String,
    /// The HTTP addresses of the other nodes.
    pub(crate) peers: Vec<String>,
    pub(crate) at_ms: u64,
    /// What was wrong with the old node.
    pub(crate) reason: String,
    /// The nodes whose files kvorum has moved aside here, and may delete. It deletes no other folder.
    pub(crate) kept: Vec<u64>,
}

pub(super) fn old_folder(dir: &Path, node: u64) -> PathBuf {
    dir.join(format!("old-{node}"))
}

impl Record {
    /// Loads the record of the last finished replacement.
    pub(super) fn last(dir: &Path) -> Result<Option<Self>, String> {
        Self::load(&dir.join(RECORD_FILE))
    }

    fn load(path: &Path) -> Result<Option<Self>, String> {
        let failed = |error: io::Error| format!("cannot read {}: {error}", path.display());
        match std::fs::read(path) {
            Ok(text) => serde_json::from_slice(&text).map_err(|error| failed(error.into())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failed(error)),
        }
    }

    /// Goes on with an unfinished replacement. Returns its record if the node has yet to join.
    pub(crate) fn resume(dir: &Path) -> Result<Option<Self>, String> {
        while let Some(record) = Self::load(&dir.join(MARKER_FILE))? {
            if record.take_step(dir)? == Step::Join {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    /// Takes the next step, unless that is the join.
    pub(super) fn take_step(&self, dir: &Path) -> Result<Step, String> {
        let path = dir.join(MARKER_FILE);
        let has_marker = path.exists();
        let files = match has_marker.then(|| Manifest::load(dir)).transpose()? {
            Some(Some(manifest)) if manifest.node != self.marker.node => Files::New,
            _ if OF_NODE.iter().any(|name| dir.join(name).exists()) => Files::Old,
            _ => Files::None,
        };
        let step = Step::next(has_marker, files, Planted::default());
        let done = match step {
            Step::StoreMarker => {
                let text = serde_json::to_vec_pretty(self);
                let text = text.expect("a record can be written as JSON");
                // The whole directory may have been deleted under the running node.
                make_dir(dir).and_then(|()| replace_file(&path, &text))
            }
            Step::MoveFiles => self.move_files(dir),
            Step::Join => Ok(()),
            Step::Finish => {
                std::fs::rename(path, dir.join(RECORD_FILE)).and_then(|()| sync_dir(dir))
            }
        };
        done.map(|()| step)
            .map_err(|error| format!("cannot replace the node in {}: {error}", dir.display()))
    }

    fn move_files(&self, dir: &Path) -> io::Result<()> {
        let old = old_folder(dir, self.marker.node);
        make_dir(&old)?;
        for name in OF_NODE.iter().filter(|name| dir.join(name).exists()) {
            std::fs::rename(dir.join(name), old.join(name))?;
            sync_dir(&old)?;
            sync_dir(dir)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{TempDir, manifest};

    #[test]
    fn a_start_goes_on_after_a_crash_at_any_file() {
        let old = manifest();
        let record = Record {
            marker: Marker {
                node: old.node,
                cluster: old.plan.cluster,
                directory: 7,
            },
            secret: old.secret.clone(),
            peers: Vec::new(),
            at_ms: 1,
            reason: "damage".to_owned(),
            kept: vec![old.node],
        };
        for moved in 0..=OF_NODE.len() {
            let dir = TempDir::new("marker");
            let (dir, aside) = (dir.path(), old_folder(dir.path(), old.node));
            for name in OF_NODE.iter().chain(&["node.toml"]) {
                std::fs::write(dir.join(name), name).expect("written");
            }
            old.store(dir).expect("stored");
            assert_eq!(Record::resume(dir), Ok(None));
            assert_eq!(record.take_step(dir), Ok(Step::StoreMarker));
            make_dir(&aside).expect("made");
            for name in &OF_NODE[..moved] {
                std::fs::rename(dir.join(name), aside.join(name)).expect("moved");
            }
            for _ in 0..2 {
                assert_eq!(Record::resume(dir), Ok(Some(record.clone())));
            }
            assert!(OF_NODE.iter().all(|name| aside.join(name).exists()));
            assert!(dir.join("node.toml").exists());
            let new = Manifest {
                node: old.node % 2 + 1,
                ..old.clone()
            };
            new.store(dir).expect("stored");
            assert_eq!(Record::resume(dir), Ok(None));
            assert_eq!(Record::last(dir), Ok(Some(record.clone())));
            assert_eq!(Manifest::load(dir), Ok(Some(new)));
        }
    }
}

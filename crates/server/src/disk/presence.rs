//! Detects files that are deleted, replaced or truncated while the node runs.
//!
//! The node keeps writing to its open files, and its state is in memory. So nothing fails before the next
//! start, when it is too late for a backup. The node goes on serving, since a backup needs it.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kvorum_base::GroupId;
use kvorum_node::SegmentId;

use super::segments::SegmentFiles;
use super::{above, bulk};
use crate::control::lock;
use crate::identity::MANIFEST_FILE;

const POLL: Duration = Duration::from_secs(1);

/// A file counts as missing only after this many checks in a row have not found it: it may have been deleted
/// on purpose, just before the list of needed files is updated.
const MISSES_MIN: u32 = 3;

/// The state shared between the event loop and the thread that checks that the data files still exist.
#[derive(Default, Debug)]
pub(crate) struct Presence {
    snapshots: Mutex<Vec<(GroupId, u64)>>,
    missing: Mutex<Option<PathBuf>>,
}

impl Presence {
    pub(super) fn start(files: Arc<SegmentFiles>, snapshot_dir: &Path) -> io::Result<Arc<Self>> {
        let (presence, dir) = (Arc::new(Self::default()), snapshot_dir.to_owned());
        let watched = Arc::downgrade(&presence);
        crate::threads::spawn("kvorum-files", move || {
            let (mut lengths, mut last, mut misses) = (BTreeMap::new(), None, 0);
            while let Some(presence) = watched.upgrade() {
                let path =
                    damaged_segment(&files, &mut lengths).or_else(|| presence.missing_file(&dir));
                misses = if path == last { misses + 1 } else { 1 };
                if path.is_none() || misses >= MISSES_MIN {
                    presence.report(path.as_deref());
                }
                last = path;
                std::thread::sleep(POLL);
            }
        })?;
        Ok(presence)
    }

    /// Sets the list of snapshot files that a restart would need. Returns the path of a needed file, if the
    /// checking thread has found one missing.
    pub(crate) fn exchange(
        &self,
        snapshots: impl Iterator<Item = (GroupId, u64)>,
    ) -> Option<String> {
        *lock(&self.snapshots) = snapshots.collect();
        lock(&self.missing)
            .as_ref()
            .map(|path| path.display().to_string())
    }

    fn missing_file(&self, snapshot_dir: &Path) -> Option<PathBuf> {
        let snapshots = lock(&self.snapshots).clone().into_iter();
        let paths = snapshots.map(|(group, number)| bulk::path_of(snapshot_dir, group, number));
        let mut paths = paths.chain([above(snapshot_dir).join(MANIFEST_FILE)]);
        paths.find(|path| matches!(path.try_exists(), Ok(false)))
    }

    fn report(&self, path: Option<&Path>) {
        let earlier = std::mem::replace(&mut *lock(&self.missing), path.map(Path::to_owned));
        if let (None, Some(path)) = (earlier, path) {
            tracing::error!(
                "{} was deleted, replaced or cut, so this node would not start again: take a backup now",
                path.display()
            );
        }
    }
}

/// Returns the path of a log segment whose file was deleted, replaced or truncated while it is in use.
fn damaged_segment(
    files: &SegmentFiles,
    lengths: &mut BTreeMap<SegmentId, u64>,
) -> Option<PathBuf> {
    let in_use = files.in_use();
    lengths.retain(|segment, _| in_use.contains(segment));
    in_use.into_iter().find_map(|segment| {
        let (open, path) = (
            files.file(segment).ok()?.metadata().ok()?,
            files.path_in_use(segment),
        );
        let length = *lengths.entry(segment).or_insert(open.len());
        let is_damaged = match std::fs::metadata(&path) {
            Ok(named) => named.ino() != open.ino() || named.len() < length,
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        };
        is_damaged.then_some(path)
    })
}

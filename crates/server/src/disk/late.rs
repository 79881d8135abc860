//! Loads shard states while the node runs: those that no client waits for at a start, and those that were
//! dropped from memory for an incoming snapshot whose transfer then failed ([`kvorum_node::replay`]).

use std::io;
use std::path::{Path, PathBuf};

use kvorum_base::GroupId;
use kvorum_node::Config;
use kvorum_node::log::{Recovered, SegmentId};
use kvorum_node::replay::{Replay, leave_for_later, needed_snapshots};

use super::bulk::bytes_of;
use super::direct::{Aligned, read_whole};
use super::segments::SegmentFiles;
use super::startup::{is_unneeded, load_snapshots};
use crate::mail::{DiskReport, Mail, Mailbox};
use crate::threads::spawn;

/// The nice value of the thread that loads shards in the background. With it, the thread gets a quarter of a
/// core when competing with a busy thread. With a smaller share, the log entries that arrive during the load
/// would fill the memory.
const NICENESS: i32 = 5;

#[derive(Debug)]
pub struct LateLoad {
    config: Config,
    recovered: Recovered,
    /// The log's segments at the time when the load was requested.
    segments: Vec<(SegmentId, PathBuf)>,
    snapshot_dir: PathBuf,
    /// The shards' older snapshot files. They are kept until the load, since one may be the base of an
    /// incremental snapshot.
    stale_snapshots: Vec<(GroupId, u64)>,
}

impl LateLoad {
    pub(super) fn new(
        config: Config,
        recovered: Recovered,
        files: &SegmentFiles,
        snapshot_dir: &Path,
    ) -> Self {
        let segments = files.in_use().into_iter();
        Self {
            config,
            recovered,
            segments: segments.map(|id| (id, files.path_in_use(id))).collect(),
            snapshot_dir: snapshot_dir.to_owned(),
            stale_snapshots: Vec::new(),
        }
    }

    /// Chooses the shards that can be loaded after startup; `None` if there are none. Removes those shards
    /// from `recovered`, and their old snapshot files from `stale_snapshots`.
    pub(super) fn take(
        config: &Config,
        recovered: &mut Recovered,
        files: &SegmentFiles,
        snapshot_dir: &Path,
        stale_snapshots: &mut Vec<(GroupId, u64)>,
    ) -> Option<Self> {
        let later = leave_for_later(config, recovered, |group| bytes_of(snapshot_dir, group));
        let stale = stale_snapshots.extract_if(.., |(group, _)| later.groups.contains_key(group));
        let late = Self {
            stale_snapshots: stale.collect(),
            ..Self::new(config.clone(), later, files, snapshot_dir)
        };
        (!late.recovered.groups.is_empty()).then_some(late)
    }

    /// Loads the shards' states on a new thread, and reports each to the event loop through `mailbox`.
    pub fn start(self, mailbox: Mailbox) -> io::Result<()> {
        spawn("kvorum-load", move || {
            // On other systems, `nice` would lower the priority of the whole process.
            if cfg!(target_os = "linux") {
                let _ = rustix::process::nice(NICENESS);
            }
            self.run(&mailbox);
        })
    }

    pub(super) fn run(self, mailbox: &Mailbox) {
        let wanted = needed_snapshots(&self.recovered);
        let snapshots = load_snapshots(self.config.hash_key, &wanted, &self.snapshot_dir);
        let mut replay = Replay::new(&self.config, self.recovered, snapshots);
        let mut buffer = Aligned::default();
        for (segment, path) in &self.segments {
            // Skip a segment that the running node has freed: it had no entries that these shards need.
            if !replay.is_done()
                && let Ok(bytes) = read_whole(path, &mut buffer)
            {
                replay.feed(*segment, bytes);
            }
        }
        for (group, result) in replay.finish_late() {
            let stale = self.stale_snapshots.iter().copied();
            let stale = stale.filter(|(of, number)| *of == group && is_unneeded(&result, *number));
            mailbox.send(Mail::Disk(DiskReport::StateLoaded {
                group,
                stale_snapshots: stale.collect(),
                result: Box::new(result),
            }));
        }
    }
}

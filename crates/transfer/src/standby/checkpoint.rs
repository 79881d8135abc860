//! The keys in which a standby keeps its own state. Backups and journals skip such names.

use kvorum_kv::Catalog;
use kvorum_kv::catalog::STANDBY_ROW;
use kvorum_kv::standby::OWN_PREFIX;
use serde::{Deserialize, Serialize};

use crate::file::known_database;
use crate::journal::batch::{BatchId, Header};
use crate::store::parsed;

pub(super) const POSITION_KEY: &[u8] = b"kvorum-import:{standby}:position";
/// The key that holds the source's libraries, users and settings, as JSON.
pub(super) const DEFINITIONS_KEY: &[u8] = b"kvorum-import:{standby}:definitions";

/// The standby's replication state, stored as JSON in [`POSITION_KEY`].
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// A random number that makes each checkpoint unique.
    pub(super) stamp: u64,
    /// A random id of the operator's last `ctl standby follow` or `resume`, or `cancel` at the source.
    pub(super) order: u32,
    /// The backup location that has the source's journal. `source` is the id of the source cluster.
    pub(super) from: String,
    pub(super) source: Option<String>,
    /// The point in the source's journal that the standby's keys reflect, unless `work` is in progress.
    pub(super) applied: Option<Position>,
    /// An upper bound on how many blocks of commands are stored in temporary keys, waiting to be applied.
    pub(super) staged: u64,
    /// The update being applied. Set once all its commands are in temporary keys; it must then be finished.
    pub(super) work: Option<Work>,
    /// The first command of the journal that has failed here since the last full backup was loaded.
    pub(super) flaw: Option<String>,
    /// True if no node may apply the source's journal: the standby is paused, or a `ctl` command is
    /// reconfiguring it. Its stored name is `is_promoting`.
    #[serde(rename = "is_promoting")]
    pub(super) is_resting: bool,
    /// True if the journal must not be applied until the operator resumes the standby.
    #[serde(default)]
    pub(super) is_paused: bool,
    /// True if the keys are still those that the cluster had before `ctl standby follow`.
    #[serde(default)]
    pub(super) has_old_keys: bool,
    /// The id of the standby's previous source, if it still holds a complete copy of that cluster.
    #[serde(default)]
    pub(super) old_source: Option<String>,
    /// The ids of the source's [forced recoveries](Header::recovery) so far. A new one pauses the standby.
    #[serde(default)]
    pub(super) recoveries: Vec<u32>,
    /// Set whenever the standby pauses itself to avoid losing data. It holds the id of the source's last
    /// forced quorum recovery. In an old checkpoint it stands in for `loss`.
    #[serde(default)]
    pub(super) new_recovery: Option<u32>,
    /// Set if the standby has paused itself: a description of the data that it would lose by continuing.
    #[serde(default)]
    pub(super) loss: Option<String>,
    /// The last applied batch when the operator accepted data loss. Its data may be replaced by older data.
    #[serde(default)]
    pub(super) given_up: Option<BatchId>,
}

/// A point in the source cluster's journal of changes.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) batch: BatchId,
    pub(super) moment_ms: u64,
    pub(super) every_ms: u64,
    pub(super) ordered: u16,
    pub(super) is_closed: bool,
    #[serde(default)]
    pub(super) stamp_ms: u64,
}

/// The progress of applying a large update from the source, which was first saved in temporary keys.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Work {
    pub(super) leads_to: Position,
    /// True if the update loads a full backup, and the standby's old keys have yet to be deleted.
    pub(super) must_wipe: bool,
    /// The number of blocks at the start of the update that only delete keys. Databases become
    /// range-partitioned right after these blocks, since only an empty database can make that switch.
    pub(super) delete_frames: u64,
    /// The index of the next block of commands, and of the next command in it.
    pub(super) next: (u64, usize),
}

impl Checkpoint {
    /// Returns the point in the source's journal whose data the standby would have if it were promoted now.
    pub(super) fn reachable(&self) -> Option<Position> {
        self.work.map(|work| work.leads_to).or(self.applied)
    }

    pub(super) fn pause(&mut self) {
        (self.is_paused, self.is_resting) = (true, true);
    }

    /// Pauses the standby before the batch with this header, until the operator accepts the loss of data.
    pub(super) fn pause_before(&mut self, header: &Header, loss: String) {
        (self.new_recovery, self.loss) = (Some(header.recovery.unwrap_or(0)), Some(loss));
        self.pause();
    }
}

impl Position {
    pub(super) fn of(header: &Header) -> Self {
        Self {
            batch: header.id,
            moment_ms: header.moment_ms,
            every_ms: header.every_ms,
            ordered: header.ordered,
            is_closed: header.closed.is_some(),
            stamp_ms: header.stamp_ms,
        }
    }
}

/// Returns the key that holds block number `frame` of an update until it is applied. Slots vary by block.
pub(super) fn staged_key(frame: u64) -> Vec<u8> {
    format!("{OWN_PREFIX}-{frame}}}").into_bytes()
}

/// Returns the database that holds the standby's bookkeeping keys; `None` if the cluster is no standby.
pub(super) fn own_database(catalog: &Catalog) -> Option<u8> {
    known_database(parsed(catalog.rows().get(STANDBY_ROW)?)?)
}

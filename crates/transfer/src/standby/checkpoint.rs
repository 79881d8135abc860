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

/// The value of [`POSITION_KEY`], as JSON.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// A random number that makes each checkpoint unique.
    pub(super) stamp: u64,
    /// A random id of the operator's last `ctl standby follow` or `resume` command.
    pub(super) order: u32,
    /// The journal's backup location. `source` is the id of its cluster.
    pub(super) from: String,
    pub(super) source: Option<String>,
    /// The point in the source's journal that the standby's keys reflect, unless `work` is in progress.
    pub(super) applied: Option<Position>,
    /// The number of blocks of commands (frames) that may be staged: stored in keys before they are applied.
    pub(super) staged: u64,
    /// Set once all commands of an update are stored in the standby. From then on they must be applied.
    pub(super) work: Option<Work>,
    /// The first command of the journal that has failed here since the last full backup was loaded.
    pub(super) flaw: Option<String>,
    /// True if no node may apply the journal, because a `ctl` command is changing the standby, or it is
    /// paused. Version 0.4.0 obeys this field too.
    #[serde(rename = "is_promoting")]
    pub(super) is_resting: bool,
    /// True if the journal must not be applied until the operator resumes the standby.
    #[serde(default)]
    pub(super) is_paused: bool,
    /// True if the keys are still those that the cluster had before `ctl standby follow`.
    #[serde(default)]
    pub(super) has_old_keys: bool,
    /// The id of the cluster that this standby followed before, if its old keys are a complete copy of that.
    #[serde(default)]
    pub(super) old_source: Option<String>,
    /// The source's known [forced recoveries](Header::recovery). An unknown one pauses the standby.
    #[serde(default)]
    pub(super) recoveries: Vec<u32>,
    /// Set if the standby has paused itself to avoid losing data: the id of the source's last forced recovery
    /// from a lost majority. Version 0.5.0 ignores `loss`, but stays paused while this is set.
    #[serde(default)]
    pub(super) new_recovery: Option<u32>,
    /// Why the standby has paused itself: the data that it would lose by going on.
    #[serde(default)]
    pub(super) loss: Option<String>,
    /// The last applied batch when the operator accepted a loss, so that older data may replace that state.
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

/// The progress of applying an update whose commands are all stored in keys of the standby.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Work {
    pub(super) leads_to: Position,
    /// True if the update is a full backup, and the old keys have yet to be deleted.
    pub(super) must_wipe: bool,
    /// The number of command blocks at the start of the update that only delete keys. After them, databases
    /// can be switched to keeping their keys sorted, which needs them empty.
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

/// Returns the key that stores a block of commands until it is applied. These keys spread over all shards.
pub(super) fn staged_key(frame: u64) -> Vec<u8> {
    format!("{OWN_PREFIX}-{frame}}}").into_bytes()
}

/// Returns the database that holds the standby's bookkeeping keys; `None` if the cluster is no standby.
pub(super) fn own_database(catalog: &Catalog) -> Option<u8> {
    known_database(parsed(catalog.rows().get(STANDBY_ROW)?)?)
}

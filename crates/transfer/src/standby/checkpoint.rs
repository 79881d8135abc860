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
    /// A random id of the operator's last command to follow.
    pub(super) order: u32,
    /// The journal's backup location. `source` is the id of its cluster.
    pub(super) from: String,
    pub(super) source: Option<String>,
    /// The source's mark that the standby's keys reflect, unless `work` is in progress.
    pub(super) applied: Option<Position>,
    /// The number of frames that may be staged, that is, stored in keys before they are applied.
    pub(super) staged: u64,
    /// Set once all frames are staged. From then on they must be applied.
    pub(super) work: Option<Work>,
    /// The first command that has failed since the last base.
    pub(super) flaw: Option<String>,
    /// True if `ctl` has taken over or the standby is paused, so the follower rests. 0.4.0 obeys this too.
    #[serde(rename = "is_promoting")]
    pub(super) is_resting: bool,
    /// The follower rests until the operator resumes it.
    #[serde(default)]
    pub(super) is_paused: bool,
    /// The keys are still those that the cluster had before the command to follow.
    #[serde(default)]
    pub(super) has_old_keys: bool,
    /// The cluster of which the old keys are a complete copy, if any.
    #[serde(default)]
    pub(super) old_source: Option<String>,
    /// The [recoveries](Header::recovery) of the source that the follower may pass without pausing.
    #[serde(default)]
    pub(super) recoveries: Vec<u32>,
    /// The source's last recovery, if the follower has paused by itself. 0.5.0 then asks for consent too.
    #[serde(default)]
    pub(super) new_recovery: Option<u32>,
    /// Why the follower has paused by itself.
    #[serde(default)]
    pub(super) loss: Option<String>,
    /// The applied batch whose data the operator has agreed to lose.
    #[serde(default)]
    pub(super) given_up: Option<BatchId>,
}

/// A mark of the source.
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

/// The progress of applying the staged frames.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Work {
    pub(super) leads_to: Position,
    /// True if the frames are a base backup, and the old keys have yet to be deleted.
    pub(super) must_wipe: bool,
    /// The number of frames with deletes. Databases become ordered after them, before the writes.
    pub(super) delete_frames: u64,
    /// The next frame, and the next command in it.
    pub(super) next: (u64, usize),
}

impl Checkpoint {
    /// Returns the source's mark that a promotion would reach.
    pub(super) fn reachable(&self) -> Option<Position> {
        self.work.map(|work| work.leads_to).or(self.applied)
    }

    pub(super) fn pause(&mut self) {
        (self.is_paused, self.is_resting) = (true, true);
    }

    /// Pauses before a mark until the operator accepts a loss.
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

/// Returns the key of a staged frame. The frames spread over all shards.
pub(super) fn staged_key(frame: u64) -> Vec<u8> {
    format!("{OWN_PREFIX}-{frame}}}").into_bytes()
}

/// Returns the database with the standby's own keys; `None` if the cluster is no standby.
pub(super) fn own_database(catalog: &Catalog) -> Option<u8> {
    known_database(parsed(catalog.rows().get(STANDBY_ROW)?)?)
}

//! How far the streams are applied: the checkpoint of an importer's [ledger](crate::ledger).

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::store::Cluster;
use crate::transaction::Transaction;

/// The importer's bookkeeping keys, in its first database. Backups, exports and comparisons skip all keys
/// with this prefix.
pub(super) const POSITION_KEY: &[u8] = b"kvorum-import:{follow}:position";
pub(super) const STALE_KEY: &[u8] = b"kvorum-import:{follow}:stale";

/// A position in the replication stream of one server.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) slots: Vec<(u16, u16)>,
    pub(super) id: String,
    pub(super) offset: u64,
    /// The database that the replication stream has selected at `offset`.
    pub(super) database: u64,
}

/// The importer's progress, stored as JSON in [`POSITION_KEY`] so that it can resume after a restart.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// A random number that makes each checkpoint unique.
    stamp: u64,
    /// The server that `--from` named, and after a slash its database if only one is followed.
    pub(super) source: String,
    /// The position in each source server's replication stream; empty while a snapshot is being loaded.
    pub(super) positions: Vec<Position>,
    /// True if no hash field at the source has had a TTL so far. Older checkpoints lack this flag.
    #[serde(default)]
    pub(super) no_field_deadlines: bool,
}

pub(super) type Ledger = crate::ledger::Ledger<Checkpoint>;

impl Checkpoint {
    pub(super) fn new(source: &str, positions: Vec<Position>, has_field_expiries: bool) -> Self {
        Self {
            stamp: kvorum_secret::random_id(),
            source: source.to_owned(),
            positions,
            no_field_deadlines: !has_field_expiries,
        }
    }
}

impl Ledger {
    /// Loads the import's checkpoint from the cluster and rewrites it, which stops any earlier importer.
    pub(super) fn open(cluster: &mut Cluster<'_>, database: u8) -> Result<Self> {
        loop {
            let mut ledger = Self::read(cluster, database, POSITION_KEY)?;
            let Some(found) = ledger.current.clone() else {
                return Ok(ledger);
            };
            let next = Checkpoint::new(&found.source, found.positions, !found.no_field_deadlines);
            match ledger.commit(cluster, &Transaction::default(), Some(&next)) {
                Err(Error::TakenOver) => {}
                committed => return committed.map(|_| ledger),
            }
        }
    }
}

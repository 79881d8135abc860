//! How far the streams are applied: the checkpoint of an importer's [ledger](crate::ledger).

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::store::Cluster;
use crate::transaction::Transaction;

/// The importer's own keys, in database 0. Backups, exports and comparisons skip names with this prefix.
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

/// The value of [`POSITION_KEY`], as JSON.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// A random number that makes each checkpoint unique.
    stamp: u64,
    /// The server that `--from` named.
    pub(super) source: String,
    /// The position in each server's stream; empty while a snapshot is loaded.
    pub(super) positions: Vec<Position>,
    /// True if no hash field has had a TTL so far in the streams. Version 0.3.0 does not record this.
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
    /// Opens the checkpoint, and takes over from an earlier importer, which ends if it still runs.
    pub(super) fn open(cluster: &mut Cluster<'_>) -> Result<Self> {
        loop {
            let mut ledger = Self::read(cluster, 0, POSITION_KEY)?;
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

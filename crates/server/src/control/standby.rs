//! Runs the follower of a standby at the shard manager's primary.
//!
//! Two primaries at once are safe: only one can replace a checkpoint. Health takes the best report of any node.

use std::sync::Arc;
use std::time::Duration;

use kvorum_kv::catalog::{CLOSED_ROW, Catalog};
use kvorum_transfer::standby;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::Shared;
use super::journal::{age_of, spawn};

/// `ctl` changes the closed row when it wants the checkpoint. The follower then rests for so long.
const YIELD: Duration = Duration::from_secs(3);

/// The standby section of a status.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Standby {
    /// What the follower says, at the node that runs it.
    #[serde(flatten)]
    pub follower: standby::Status,
    /// The age of the mark that a promotion would give.
    pub lag_ms: Option<u64>,
}

impl Standby {
    /// `None` if the cluster is no standby.
    #[must_use]
    pub fn of(catalog: &Catalog, shared: &Shared) -> Option<Self> {
        let follower = catalog
            .is_standby()
            .then(|| shared.follower.status())?
            .unwrap_or_default();
        Some(Self {
            lag_ms: age_of(follower.moment_ms),
            follower,
        })
    }
}

/// The value of the row that closes the cluster to its clients.
#[must_use]
pub fn closed_row(catalog: &Catalog) -> Option<String> {
    (catalog.rows().get(CLOSED_ROW)).map(|row| String::from_utf8_lossy(row).into_owned())
}

/// The SHA-256 of this node's `--password` in hexadecimal digits, as ACL rules have it; empty without one.
#[must_use]
pub fn password_hash(shared: &Shared) -> String {
    let password = shared.settings.password.as_ref();
    password.map_or_else(String::new, |password| {
        kvorum_secret::to_hex(&Sha256::digest(password.as_bytes()))
    })
}

/// Starts the follower. It has its own thread, since it may hang in a lost store after a promotion.
pub fn start(shared: &Arc<Shared>) -> Result<(), String> {
    spawn("kvorum-standby", shared, |shared, connector| {
        let row = || {
            shared
                .managing()
                .filter(|status| status.standby.is_some())?
                .closed
                .clone()
        };
        if let first @ Some(_) = row() {
            shared.follower.run(connector, &|| row() == first);
            std::thread::sleep(YIELD);
        }
    })
}

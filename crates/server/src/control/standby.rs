//! Runs the follower of a standby at the shard manager's primary.
//!
//! Two primaries at once are safe: only one can replace a checkpoint. Health takes the best report of any
//! node.
//!
//! Every node of a standby also tests its own `backup-to`, since any of them may have to write there after a
//! promotion. And every node logs when its cluster closes or opens.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_base::containment::contained_job;
use kvorum_kv::catalog::{CLOSED_ROW, Catalog, RESTORING_ROW};
use kvorum_transfer::backup::record::for_all_to_read;
use kvorum_transfer::{Connector, standby};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::journal::{age_of, spawn};
use super::{ControlState, lock};

/// How long a standby cluster's node pauses its replication after `kvorum ctl` has taken over that job.
const YIELD: Duration = Duration::from_secs(3);
/// The longest pause between a standby's test writes to its backup location. The pause doubles after each
/// write, up to this limit; while the writes fail, the limit is a sixth of this.
const TEST_PAUSE_MAX: Duration = Duration::from_secs(30);
/// The key under which `CONFIG SET maxmemory` is stored in the cluster's replicated settings.
const MAX_MEMORY_ROW: &[u8] = b"smaxmemory";

/// The part of a node's status that exists if its cluster is a standby of another cluster.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Standby {
    /// The status of the replication from the source cluster, at the node that runs it.
    #[serde(flatten)]
    pub follower: standby::Status,
    /// The age of the data that the standby would serve if it were promoted now.
    pub lag_ms: Option<u64>,
    /// This node's memory limit once the standby is promoted; 0 for no limit.
    pub memory_max_bytes: u64,
    /// Why this node's last test write to its backup location (`backup-to`) failed.
    pub backup_failure: Option<String>,
}

/// Whether a cluster serves its clients, and if not, why.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) enum Role {
    #[default]
    Open,
    Restoring,
    Closed,
    Standby,
}

/// The cluster's role (open, closed, standby), as this node last observed it.
#[derive(Default, Debug)]
pub(crate) struct Observed {
    pub(crate) role: Role,
    /// The lowest valid client session number when this role began. Promoting a standby raises that number.
    first_session: u64,
    is_paused: bool,
    backup_failure: Option<String>,
}

impl Standby {
    /// Returns the standby status, or `None` if the cluster is no standby.
    #[must_use]
    pub fn of(catalog: &Catalog, shared: &ControlState) -> Option<Self> {
        let follower = catalog
            .is_standby()
            .then(|| shared.follower.status())?
            .unwrap_or_default();
        let row = catalog.rows().get(MAX_MEMORY_ROW);
        let set_bytes = row.and_then(|row| str::from_utf8(row).ok()?.parse().ok());
        Some(Self {
            // Report at least the time since the last progress: a source clock that is ahead would hide lag.
            lag_ms: age_of(follower.moment_ms).map(|ms| ms.max(shared.follower.unchanged_ms())),
            follower,
            memory_max_bytes: set_bytes.or(shared.settings.max_memory).unwrap_or(0),
            backup_failure: lock(&shared.observed).backup_failure.clone(),
        })
    }
}

impl Role {
    pub(crate) fn of(catalog: &Catalog) -> Self {
        if catalog.is_standby() {
            Self::Standby
        } else if catalog.is_closed() {
            Self::Closed
        } else if catalog.rows().contains_key(RESTORING_ROW) {
            Self::Restoring
        } else {
            Self::Open
        }
    }

    /// Returns why `/readyz` fails in this role although the process is healthy; `None` if it passes. It
    /// passes in any role if `query` has `allow=closed` (for rolling updates) or `allow=spare`.
    /// `require=open` overrides both.
    pub(crate) fn refusal(self, query: Option<&str>) -> Option<&'static str> {
        let has = |wanted| query.is_some_and(|query| query.split('&').any(|pair| pair == wanted));
        match self {
            _ if (has("allow=closed") || has("allow=spare")) && !has("require=open") => None,
            Self::Open => None,
            Self::Restoring => Some("the cluster refuses clients until its restore has ended"),
            Self::Closed => {
                Some("the cluster is closed to clients: see 'kvorum ctl standby status'")
            }
            Self::Standby => {
                Some("the cluster is a standby, and refuses clients until it is promoted")
            }
        }
    }
}

/// Records and logs when the cluster opens, closes or becomes a standby, and when its replication pauses.
pub fn observe(catalog: &Catalog, shared: &ControlState) {
    let (role, follower) = (Role::of(catalog), shared.follower.status());
    let mut seen = lock(&shared.observed);
    if let Some(follower) = follower.filter(|follower| follower.is_paused != seen.is_paused) {
        seen.is_paused = follower.is_paused;
        match (follower.is_paused, follower.why_paused()) {
            (true, Some(why)) => tracing::error!("the standby has paused: {why}"),
            (true, None) => tracing::warn!("the standby is paused"),
            (false, _) => tracing::info!("the standby is no longer paused"),
        }
    }
    if role == seen.role {
        return;
    }
    match (seen.role, role) {
        (Role::Standby, _) if catalog.first_session() != seen.first_session => {
            tracing::warn!("the standby was promoted");
        }
        (Role::Standby, _) => tracing::warn!("the cluster is no longer a standby"),
        (_, Role::Closed) => tracing::warn!("the cluster is closed to clients"),
        (_, Role::Standby) => tracing::warn!("the cluster is a standby, and refuses clients"),
        (_, Role::Restoring) => tracing::warn!("the cluster refuses clients during a restore"),
        (_, Role::Open) => {}
    }
    if role == Role::Open {
        tracing::info!("the cluster is open to clients");
    }
    *seen = Observed {
        role,
        first_session: catalog.first_session(),
        ..Observed::default()
    };
}

/// Returns the value of the replicated setting that makes the cluster refuse its clients, if it is set.
#[must_use]
pub fn closed_row(catalog: &Catalog) -> Option<String> {
    (catalog.rows().get(CLOSED_ROW)).map(|row| String::from_utf8_lossy(row).into_owned())
}

/// Returns the hex SHA-256 of this node's `--password`, the form used in ACL rules; empty if there is none.
#[must_use]
pub fn password_hash(shared: &ControlState) -> String {
    let password = shared.settings.password.as_ref();
    password.map_or_else(String::new, |password| {
        kvorum_secret::to_hex(&Sha256::digest(password.as_bytes()))
    })
}

/// Starts a standby's replication, and its test writes to the backup location. Each has its own thread, since
/// it may hang on an unreachable object store.
pub fn start(shared: &Arc<ControlState>) -> Result<(), String> {
    if shared.settings.backups.is_some() {
        spawn("kvorum-place", shared, test_location)?;
    }
    spawn("kvorum-standby", shared, |shared, connector| {
        let row = || {
            shared
                .managing()
                .filter(|status| status.standby.is_some())?
                .closed
                .clone()
        };
        if let first @ Some(_) = row() {
            shared
                .follower
                .run(connector, &password_hash(shared), &|| row() == first);
            std::thread::sleep(YIELD);
        }
    })
}

/// Keeps testing that the backup location is writable, for as long as the cluster is a standby.
fn test_location(shared: &ControlState, connector: &Connector) {
    let is_standby = || lock(&shared.observed).role == Role::Standby;
    let mut pause = Duration::from_millis(500);
    while let Some(schedule) = shared.settings.backups.as_ref().filter(|_| is_standby()) {
        let (location, scratch) = (Path::new(&schedule.location), shared.dir.as_path());
        let has_journal = schedule.journal_every.is_some();
        pause = (2 * pause).min(TEST_PAUSE_MAX);
        if let Ok(outcome) =
            contained_job(|| standby::test_location(connector, location, scratch, has_journal))
        {
            let failure = outcome.err().map(|why| for_all_to_read(&why.to_string()));
            let before =
                std::mem::replace(&mut lock(&shared.observed).backup_failure, failure.clone());
            if let Some(why) = failure {
                pause = pause.min(TEST_PAUSE_MAX / 6);
                if before.is_none() {
                    tracing::error!("after a promotion this node could make no backups: {why}");
                }
            }
        }
        let tested = Instant::now();
        while tested.elapsed() < pause && is_standby() {
            std::thread::sleep(Duration::from_millis(250));
        }
    }
}

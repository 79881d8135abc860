//! Runs the producer of the journal at the shard manager's primary.
//!
//! Two primaries at once are safe: only one can publish a batch. The producer does not write its progress
//! into the catalog, which would spread to all nodes every second. The cluster's health takes the best report
//! of any node instead.

use std::sync::Arc;
use std::time::Duration;

use kvorum_base::crc::crc32c;
use kvorum_client::Login;
use kvorum_kv::catalog::Catalog;
use kvorum_transfer::journal::{self, Duty, Producer};
use serde::{Deserialize, Serialize};

use super::ControlState;
use crate::config::Settings;
use crate::control::discovery::survey::connector;
use crate::control::http::auth::unix_ms;

/// How often a node checks whether it leads the shard manager, and so must write the backup change log.
const POLL: Duration = Duration::from_millis(250);

/// The part of a node's status about the journal, the change log for point-in-time recovery.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Journal {
    /// The status of the thread that writes the journal on this node.
    #[serde(flatten)]
    pub producer: journal::Status,
    /// The age of the latest moment that can be restored from the journal.
    pub age_ms: Option<u64>,
}

impl Journal {
    /// Returns the journal's status; `None` without `--journal-every`, and in a standby cluster.
    #[must_use]
    pub fn of(catalog: &Catalog, shared: &ControlState) -> Option<Self> {
        let producer = shared.producer.as_ref().filter(|_| !catalog.is_standby())?;
        Some(Self {
            producer: producer.status(),
            age_ms: producer.age_ms(),
        })
    }
}

pub(super) fn age_of(moment_ms: Option<u64>) -> Option<u64> {
    moment_ms.map(|ms| unix_ms().saturating_sub(ms))
}

/// Creates the writer of the journal (the change log for point-in-time recovery), if `--journal-every` is
/// set.
pub(super) fn producer(settings: &Settings) -> Option<Arc<Producer>> {
    let schedule = settings.backups.as_ref()?;
    let every = schedule.journal_every?;
    let log = |line: &str| tracing::warn!("{line}");
    let producer = Producer::new(schedule.location.as_ref(), every, &settings.dir, log);
    Some(Arc::new(producer))
}

/// Starts the thread that writes the journal, if `--journal-every` is set.
pub fn start(shared: &Arc<ControlState>) -> Result<(), String> {
    let Some(producer) = shared.producer.clone() else {
        return Ok(());
    };
    spawn("kvorum-journal", shared, move |shared, connector| {
        producer.run(connector, &|| duty(shared).unwrap_or(Duty::Rest));
    })
}

/// Returns the inputs for writing the journal; `None` if this node does not lead the shard manager, or the
/// cluster is a standby.
fn duty(shared: &ControlState) -> Option<Duty> {
    let status = shared
        .managing()
        .filter(|status| status.standby.is_none())?;
    let recovery = shared.cluster()?.recoveries().last().map_or(0, |last| {
        let text = format!(
            "{} {} {}",
            last.group.get(),
            last.replica.get(),
            last.at.get()
        );
        crc32c(text.as_bytes()).max(1)
    });
    Some(Duty::Produce {
        closed: status.closed.clone(),
        recovery,
        password_hash: super::standby::password_hash(shared),
    })
}

/// Starts a thread that calls `work` periodically, passing it a means to open connections to this cluster.
pub(super) fn spawn(
    name: &str,
    shared: &Arc<ControlState>,
    work: impl Fn(&ControlState, &kvorum_transfer::Connector) + Send + 'static,
) -> Result<(), String> {
    let shared = Arc::clone(shared);
    let run = move || {
        let own = connector(
            std::slice::from_ref(&shared.settings.advertised.http),
            Login::Secret,
        );
        loop {
            std::thread::sleep(POLL);
            work(&shared, &own);
        }
    };
    crate::threads::spawn(name, run).map_err(|error| format!("cannot start a thread: {error}"))
}

//! Runs the producer of the journal at the shard manager's primary.
//!
//! Two primaries at once are safe: only one can publish a batch. The producer does not write its progress into
//! the catalog, which would spread to all nodes every second. The cluster's health takes the best report of
//! any node instead.

use std::sync::Arc;
use std::time::Duration;

use kvorum_client::Login;
use kvorum_kv::catalog::Catalog;
use kvorum_transfer::journal::{self, Duty, Producer};
use serde::{Deserialize, Serialize};

use super::Shared;
use crate::config::Settings;
use crate::control::discovery::survey::connector;
use crate::control::http::auth::unix_ms;

/// How often a node checks whether it leads the shard manager.
const LOOK: Duration = Duration::from_millis(250);

/// The journal section of a status.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Journal {
    /// What the node's producer says.
    #[serde(flatten)]
    pub producer: journal::Status,
    /// The age of the last durable mark.
    pub age_ms: Option<u64>,
}

impl Journal {
    /// `None` without the setting, and in a standby.
    #[must_use]
    pub fn of(catalog: &Catalog, shared: &Shared) -> Option<Self> {
        let producer = shared
            .producer
            .as_ref()
            .filter(|_| !catalog.is_standby())?
            .status();
        Some(Self {
            age_ms: age_of(producer.moment_ms),
            producer,
        })
    }
}

pub(super) fn age_of(moment_ms: Option<u64>) -> Option<u64> {
    moment_ms.map(|ms| unix_ms().saturating_sub(ms))
}

/// A node's producer, if it has the setting.
pub(super) fn producer(settings: &Settings) -> Option<Arc<Producer>> {
    let schedule = settings.backups.as_ref()?;
    let every = schedule.journal_every?;
    let producer = Producer::new(schedule.place.as_ref(), every, &settings.dir);
    Some(Arc::new(producer))
}

/// Starts the producer's thread, if the node has the setting.
pub fn start(shared: &Arc<Shared>) -> Result<(), String> {
    let Some(producer) = shared.producer.clone() else {
        return Ok(());
    };
    spawn("kvorum-journal", shared, move |shared, connector| {
        producer.run(connector, &|| match shared.managing() {
            Some(status) if status.standby.is_none() => Duty::Produce {
                closed: status.closed.clone(),
            },
            _ => Duty::Rest,
        });
    })
}

/// Starts a thread that calls `work` again and again, with a connector to this cluster.
pub(super) fn spawn(
    name: &str,
    shared: &Arc<Shared>,
    work: impl Fn(&Shared, &kvorum_transfer::Connector) + Send + 'static,
) -> Result<(), String> {
    let shared = Arc::clone(shared);
    let run = move || {
        let own = connector(
            std::slice::from_ref(&shared.settings.advertised.http),
            Login::Secret,
        );
        loop {
            std::thread::sleep(LOOK);
            work(&shared, &own);
        }
    };
    crate::threads::spawn(name, run).map_err(|error| format!("cannot start a thread: {error}"))
}

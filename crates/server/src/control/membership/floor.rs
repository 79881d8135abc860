//! Keeps this release out of a cluster that must stay below the floor of feature levels.
//!
//! A node raises the data of an older release to the floor before it serves, and only the previous release
//! could still run beside it. So it first looks for older nodes and for a hold, and writes nothing meanwhile.
//! An older node that does not answer is refused later, by its frames.

use std::sync::Arc;

use kvorum_base::{GroupId, NodeId};
use kvorum_manager::State;
use kvorum_node::upgrade::{UpgradeDecision, older_peer};
use kvorum_node::{LEVEL_FLOOR, LEVEL_MAX};

use super::remembered::{recall, recall_catalog};
use super::standing::process_at;
use crate::addresses::known_nodes;
use crate::config::Settings;
use crate::control::discovery::survey::at_once;
use crate::control::status::ProcessStatus;
use crate::identity::Manifest;

/// Refuses a directory from below the floor, if an older node runs or the upgrade is held.
pub(crate) fn check_directory(settings: &Settings, manifest: &Manifest) -> Result<(), String> {
    // Only a replica raises the level of a directory, so a spare node may have any.
    let is_spare = |state: Arc<State>| {
        let hosts = |group: &GroupId| state.hosts(NodeId(manifest.node), *group);
        !state.shards().keys().any(hosts)
    };
    if manifest.level >= LEVEL_FLOOR
        || recall(&settings.dir, manifest.cluster()).is_some_and(is_spare)
    {
        return Ok(());
    }
    let mut nodes = known_nodes(&settings.dir, manifest)?;
    nodes.remove(&manifest.node);
    let nodes = Vec::from_iter(nodes.into_values());
    let others = at_once(&nodes, |node| process_at(&node.http, manifest));
    let others = || others.iter().flatten();
    // The cluster has been raised while this node was down.
    if others().any(|other| level_of_data(other) >= Some(LEVEL_FLOOR)) {
        return Ok(());
    }
    let unchanged = |why| format!("{why}. {} is unchanged", settings.dir.display());
    others().try_for_each(check_peer).map_err(unchanged)?;
    let catalog = recall_catalog(&settings.dir);
    match UpgradeDecision::is_held(catalog.as_deref(), settings.hold_upgrade, LEVEL_MAX.into()) {
        false => Ok(()),
        true => Err(unchanged(format!(
            "the upgrade is held at level {}, and this release serves only from level {LEVEL_FLOOR} on. Start \
             all nodes with 0.{LEVEL_FLOOR}.0, run its `kvorum ctl upgrade finish`, and then upgrade to this \
             release",
            manifest.level
        ))),
    }
}

/// Refuses to run beside a node that may go on serving below the floor.
pub(super) fn check_peer(other: &ProcessStatus) -> Result<(), String> {
    let level_max = other.level_max();
    let lags = level_of_data(other) < Some(LEVEL_FLOOR);
    match level_max < LEVEL_FLOOR || level_max == LEVEL_FLOOR && lags {
        true => Err(older_peer(&format!(
            "the node at {}",
            other.addresses.client
        ))),
        false => Ok(()),
    }
}

/// Returns the highest feature level of a node's loaded replicas.
fn level_of_data(process: &ProcessStatus) -> Option<u32> {
    let replicas = process.status.as_ref()?.replicas();
    let loaded = replicas.filter(|replica| !replica.loading && replica.applied > 0);
    loaded.map(|replica| replica.level).max()
}

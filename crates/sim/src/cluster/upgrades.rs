//! A rolling upgrade: two versions of kvorum in one cluster.
//!
//! In half of the seeds the cluster is created by the previous release, whose feature version (*level*) is
//! one lower. Operators later install the newer one, node by node. A node that stops meanwhile may restart
//! with either, if its data directory allows: an upgrade can be rolled back until the level is raised. An
//! older binary must never be sent anything that it would have to refuse.

use std::rc::Rc;

use kvorum_base::Prng;
use kvorum_node::{LEVEL_FLOOR, LEVEL_MAX};

use super::Cluster;
use super::coverage::Mark;
use super::host::Host;
use crate::world::ms;

/// Picks an old or new binary for a node whose data has the feature version `level`. Returns the highest
/// feature version that this binary supports.
pub(super) fn binary_level(cluster: &Cluster, level: u32, prng: &mut Prng) -> u16 {
    let is_over = cluster.is_calm.get() || level > LEVEL_FLOOR;
    if !cluster.options.upgrades || is_over {
        return LEVEL_MAX;
    }
    match has_begun(cluster) && prng.chance(3, 4) {
        true => LEVEL_MAX,
        false => LEVEL_FLOOR as u16,
    }
}

/// Returns whether the upgrade has begun, which it does a quarter of the way through the faults.
fn has_begun(cluster: &Cluster) -> bool {
    u128::from(cluster.world.now().0) >= cluster.options.storm.as_micros() / 4
}

/// Starts a task that upgrades one node after the other, if the run has an upgrade.
pub(super) fn start(cluster: &Rc<Cluster>) {
    if !cluster.options.upgrades {
        return;
    }
    let operators = Rc::clone(cluster);
    let mut prng = cluster.world.fork_prng();
    drop(cluster.world.spawn(async move {
        while !has_begun(&operators) {
            operators.world.sleep(ms(500)).await;
        }
        for host in operators.hosts() {
            if operators.is_calm.get() {
                return;
            }
            upgrade(&operators, &host);
            operators.world.sleep(ms(prng.range(50, 4_000))).await;
        }
    }));
}

/// Restarts the machine's node with the newest binary, if it runs an older one.
pub(super) fn upgrade(cluster: &Cluster, host: &Rc<Host>) {
    if host.runs_older_binary() {
        cluster.hit(Mark::Upgrades);
        host.replace_binary();
    }
}

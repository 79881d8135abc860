//! Two programs in one cluster, while it is upgraded.
//!
//! In half of the seeds the cluster is made by an older program: nodes that know one to five levels. After
//! a while operators put the newer one in its place, node by node, and whatever ends in between may come back
//! with either, as long as its directory allows: an upgrade can be undone until the level is raised. What an
//! older program would have to refuse must not be asked of it.

use std::rc::Rc;

use kvorum_base::Prng;
use kvorum_node::{LEVEL_FIRST, LEVEL_MAX};

use super::Cluster;
use super::coverage::Mark;
use super::host::Host;
use super::reply::Reply;
use crate::world::ms;

/// The highest level that a program knows which starts now, on a directory with data of this level.
pub(super) fn binary_level(cluster: &Cluster, level: u32, prng: &mut Prng) -> u16 {
    let older = match cluster.options.seed % 7 {
        _ if matches!(cluster.options.seed % 17, 7..=11) => LEVEL_FIRST + 4,
        0 | 1 => LEVEL_FIRST + 1,
        2 | 3 => LEVEL_FIRST + 2,
        4 | 5 => LEVEL_FIRST + 3,
        _ => LEVEL_FIRST,
    };
    let is_over = cluster.is_calm.get() || level > older;
    if !cluster.options.upgrades || is_over {
        return LEVEL_MAX;
    }
    match has_begun(cluster) && prng.chance(3, 4) {
        true => LEVEL_MAX,
        false => older as u16,
    }
}

/// Whether the newer program is there yet.
fn has_begun(cluster: &Cluster) -> bool {
    u128::from(cluster.world.now().0) >= cluster.options.storm.as_micros() / 4
}

/// Operators upgrade one node after the other.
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

/// Ends an older program on this machine, if one runs there, and starts the newer one.
pub(super) fn upgrade(cluster: &Cluster, host: &Rc<Host>) {
    if host.runs_older_binary() {
        cluster.hit(Mark::Upgrades);
        host.replace_binary();
    }
}

/// Whether a shard refuses a command that it knows only once all nodes are upgraded.
pub(super) fn is_too_new(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with("ERR this command or option"))
}

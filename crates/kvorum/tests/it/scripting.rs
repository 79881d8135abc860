//! Programs that send scripts (EVAL and EVALSHA), over nodes and routers.

use crate::clients::{converse, ignored, python};
use crate::cluster::eventually;
use crate::nodes::cluster_of;
use crate::process::{TempDir, my_turn};
use crate::routers::Router;

#[test]
fn redis_py_runs_scripts_at_any_node_and_router() {
    at_routers_and_at_nodes("redis_py_scripts.py", 3);
}

/// Runs a script that takes two ports that are one Redis, then the nodes' ports for cluster clients.
pub(crate) fn at_routers_and_at_nodes(script: &str, shards: u16) {
    let _turn = my_turn();
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, shards, |_| Vec::new(), &[]);
    let routers = [
        Router::start(&dir, &nodes, &[]),
        Router::start_without_secret(&dir, &nodes),
    ];
    for pair in [
        [0, 1].map(|at| routers[at].port),
        [1, 0].map(|at| nodes[at].redis_port()),
    ] {
        let mut script = match python(script) {
            Ok(script) => script,
            Err(reason) => return ignored(&reason),
        };
        eventually(pair[0], &["FLUSHALL"]);
        let ports = pair.into_iter().chain(nodes.iter().map(|node| node.port));
        converse(script.args(ports.map(|port| port.to_string())), |_| None);
    }
}

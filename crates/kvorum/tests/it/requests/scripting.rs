//! Programs that send scripts (EVAL and EVALSHA) and call functions, over nodes and routers.

use crate::clients::libraries::{converse, python};
use crate::requests::routers::Router;
use crate::support::nodes::cluster_of;
use crate::support::process::TempDir;
use crate::support::resp::{Reply, bulk};
use crate::support::retry::eventually;
use crate::topology::moves::{orders, wait_until_settled};

#[test]
#[ignore = "needs Python"]
fn redis_py_runs_scripts_at_any_node_and_router() {
    at_routers_and_at_nodes("redis_py_scripts.py", 3);
}

#[test]
fn a_library_reaches_every_shard_also_a_new_one_and_outlives_a_restart() {
    let dir = TempDir::new();
    let mut nodes = cluster_of(&dir, 3, 2, |_| Vec::new(), &[]);
    let router = Router::start(&dir, &nodes, &[]);
    let load = |port: u16, step: i64| {
        let code = format!(
            "#!lua name=counting\nredis.register_function('count', \
             function(keys) return redis.call('INCRBY', keys[1], {step}) end)"
        );
        let reply = eventually(port, &["FUNCTION", "LOAD", "REPLACE", &code]);
        assert_eq!(reply, bulk("counting"));
    };
    let all_count_to = |port: u16, sum: i64| {
        for key in (0..30).map(|number| format!("k{number}")) {
            let reply = eventually(port, &["FCALL", "count", "1", &key]);
            assert_eq!(reply, Reply::Integer(sum), "{key}");
        }
    };
    load(router.port, 1);
    all_count_to(router.port, 1);
    // A cluster client asks one node, and that is enough for all shards.
    load(nodes[1].port, 10);
    all_count_to(nodes[2].redis_port(), 11);
    orders(&nodes, &["shards", "add"]);
    wait_until_settled(&nodes);
    all_count_to(router.port, 21);
    nodes.iter_mut().for_each(|node| node.kill());
    nodes.iter_mut().for_each(|node| node.restart());
    all_count_to(nodes[0].redis_port(), 31);
    load(nodes[0].redis_port(), 100);
    all_count_to(nodes[1].redis_port(), 131);
}

/// Runs a script that takes two ports that are one Redis, then the nodes' ports for cluster clients.
pub(crate) fn at_routers_and_at_nodes(script: &str, shards: u16) {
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
        let mut script = python(script);
        eventually(pair[0], &["FLUSHALL"]);
        let ports = pair.into_iter().chain(nodes.iter().map(|node| node.port));
        converse(script.args(ports.map(|port| port.to_string())), |_| None);
    }
}

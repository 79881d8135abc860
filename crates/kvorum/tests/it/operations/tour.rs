//! The tour of the docs, with its drain, and the restarts after it.

use kvorum_server::control::client::get;
use kvorum_server::control::overview::Overview;

use crate::operations::node_states::{ALL_WELL, remove, wait_for_status};
use crate::support::nodes::{Node, signal};
use crate::support::process::{TempDir, free_port, succeeds, wait_for};
use crate::support::resp::{bulk, ok};
use crate::support::retry::eventually;
use crate::topology::cluster::Up;

#[test]
fn the_tour_with_a_drain_and_a_restart_ends_in_a_cluster_that_is_ready() {
    let dir = TempDir::new();
    let (port, router) = (free_port(4), free_port(1));
    let start = || {
        Up::launch(
            &dir,
            port,
            3,
            &["--shards=auto", "--router-port", &router.to_string()],
        )
    };
    let first = format!("127.0.0.1:{}", port + 201);
    let ctl = |words: &[&str]| succeeds(&[&["ctl", "--cluster", &first], words].concat());
    let data = dir.path().join("data");

    let up = start();
    assert_eq!(eventually(router, &["SET", "a", "1"]), ok());
    wait_for_status(&first, &["3 nodes, 1 shard, config 1", ALL_WELL]);
    let said = ctl(&["shards", "add", "shard-2", "shard-3"]);
    assert!(said.contains("config 2: added shard 2, 3"), "{said}");
    wait_for_status(&first, &["3 shards", ALL_WELL]);
    signal("-KILL", up.status(2).expect("a status").pid);
    let said = wait_for_status(&first, &["config 2, node 2 is DOWN\n"]);
    assert!(!said.contains("recover"), "{said}");
    wait_for("its end", || {
        up.said().contains("node 2 ended").then_some(())
    });
    let mut second = Node::start(data.join("node-2"), port + 2);
    let mut fourth = Node::start_with(data.join("node-4"), port + 4, &["--join", &first], &[]);
    ctl(&["nodes", "drain", "1"]);
    wait_for_status(&first, &[ALL_WELL, "drained  holds no data"]);
    wait_for("a dashboard without trouble", || {
        let nodes = get::<Overview>(&first, "/api/v1/overview").ok()?.nodes;
        (nodes.len() == 4 && nodes.iter().all(|node| node.ready)).then_some(())
    });
    up.interrupt();
    second.kill();
    fourth.kill();

    let up = start();
    for note in [
        "node 1 is drained",
        "node 4 joined later and is not running",
    ] {
        assert!(up.said().contains(note), "{}", up.said());
    }
    for port in [router, port + 151] {
        assert_eq!(eventually(port, &["GET", "a"]), bulk("1"));
    }
    fourth.restart();
    remove(&first, 1);
    up.interrupt();

    let up = start();
    wait_for_status(
        &first,
        &["3 nodes", ALL_WELL, "was node 1, which is removed"],
    );
    assert_eq!(eventually(router, &["GET", "a"]), bulk("1"));
    up.interrupt();
}

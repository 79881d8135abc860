//! `--zone`: the status names the zone that the cluster needs, and a node in another zone ends that.
//! `--host`: the nodes of a host stop and drain together.

use crate::operations::node_states::{ALL_WELL, wait_for_ctl, wait_for_status};
use crate::support::nodes::cluster_of;
use crate::support::process::{TempDir, refused, wait_for};
use crate::topology::membership::join;
use crate::topology::moves::{layout, orders};

#[test]
fn a_third_zone_gets_a_replica_of_every_group() {
    let dir = TempDir::new();
    let nodes = cluster_of(
        &dir,
        3,
        3,
        |port| vec![format!("--zone=z{}", port % 2)],
        &[],
    );
    let note = format!(
        "Note: the cluster would not survive the loss of zone z{} or host 127.0.0.1.",
        nodes[0].port % 2
    );
    wait_for_status(&nodes[0].http(), &[ALL_WELL, &note]);
    let _fourth = join(&dir, &nodes, "four", &["--zone", "east"]);
    wait_for_status(
        &nodes[0].http(),
        &[ALL_WELL, "zone east  ready", "the loss of host 127.0.0.1."],
    );
    assert!(
        refused(&[
            "node",
            "--dir",
            dir.path().to_str().unwrap(),
            "--zone",
            "a b"
        ])
        .contains("is no name")
    );
}

#[test]
fn the_nodes_of_a_host_stop_and_drain_together() {
    let dir = TempDir::new();
    let mut nodes = cluster_of(&dir, 3, 1, |_| vec!["--host=x".to_owned()], &[]);
    let http = nodes[0].http();
    let denied =
        |order, host| refused(&["ctl", "--cluster", &http, "nodes", order, "--host", host]);
    for order in ["can-stop", "drain", "undrain"] {
        assert!(denied(order, "y").contains("no host \"y\". Its hosts are x."));
    }
    assert!(denied("drain", "x").contains("needs 3 nodes, but only 0 would be left"));
    wait_for("the refusal", || {
        let said = denied("can-stop", "x");
        said.contains("Without nodes 1, 2, 3, shard 1 has no majority")
            .then_some(())
    });

    // One node comes back on another host, and a fourth joins on a third. Replicas then leave the first host.
    nodes[2].arguments.clear();
    nodes[2]
        .environment
        .push(("KVORUM_HOST".into(), "y".into()));
    nodes[2].restart();
    let _fourth = join(&dir, &nodes, "four", &["--host=z"]);
    let allowed = orders(&nodes, &["nodes", "can-stop", "--host=x", "--wait=2m"]);
    assert_eq!(allowed, "host x can stop\n");
    wait_for("no vital host", || {
        layout(&nodes[0]).filter(|layout| layout.vital_hosts.is_empty())
    });

    assert_eq!(
        orders(&nodes, &["nodes", "drain", "--host=z"]),
        "done: node 4\n"
    );
    wait_for_status(&http, &[ALL_WELL, "host z  drained", "the loss of host x."]);
    assert_eq!(
        orders(&nodes, &["nodes", "undrain", "--host=z"]),
        "done: node 4\n"
    );
    wait_for_ctl(
        &http,
        &["nodes", "list"],
        &["node 4  in  1 replica ", "host z"],
    );
}

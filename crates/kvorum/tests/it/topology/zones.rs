//! `--zone`: the status names the zone that the cluster needs, and a node in another zone ends that.

use crate::operations::node_states::{ALL_WELL, wait_for_status};
use crate::support::nodes::cluster_of;
use crate::support::process::{TempDir, refused};
use crate::topology::membership::join;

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

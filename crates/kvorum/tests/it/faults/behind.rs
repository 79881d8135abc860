//! A replica that stays behind under load is a fault and stops a rollout, while its node stays ready.

use std::path::Path;

use crate::kubernetes::pods::probe;
use crate::operations::health::{wait_for_check, wait_for_fault};
use crate::operations::node_states::{ALL_WELL, wait_for_status};
use crate::releases::data::released;
use crate::support::load::{Load, Manner};
use crate::support::nodes::Node;
use crate::support::process::{BUILT, TempDir, free_port, refused, succeeds};
use crate::topology::moves::orders;

/// Nodes 1 and 2 run `binary`. The disk of node 3 hangs for a while, and the status must show `progress`.
fn fall_behind(binary: &Path, progress: &str) {
    let (dir, port) = (TempDir::new(), free_port(3));
    let nodes = [(0, binary), (1, binary), (2, Path::new(BUILT))].map(|(at, binary)| {
        Node::start_binary(
            binary,
            dir.path().join(format!("node-{at}")),
            port + at,
            &[],
            &[],
        )
    });
    let (all, http) = (nodes.each_ref().map(Node::http).join(","), nodes[2].http());
    succeeds(&["ctl", "init", "--nodes", &all, "--shards", "1"]);
    let allowed = |node| orders(&nodes, &["nodes", "can-stop", node, "--wait=2m", "--json"]);
    let denied = |node| refused(&["ctl", "--cluster", &all, "nodes", "can-stop", node]);
    let load = Load::start(&[nodes[0].redis_port()], &[Manner::default()]);
    load.wait_for_more(100);
    assert!(allowed("1").contains(r#""can_stop": true"#));
    assert!(denied("4").contains("has no node 4"));

    nodes[2].fault("sync-hang");
    wait_for_fault(&http, "replica_behind", "warning", "node 3 is BEHIND");
    wait_for_status(&http, &[progress]);
    assert!(probe(&http, "/readyz"));
    for node in ["1", "2"] {
        let said = denied(node);
        assert!(
            said.contains("of shard 1 would be up to date") && said.contains("Node 3 "),
            "{said}"
        );
    }
    allowed("3");

    nodes[2].fault("");
    allowed("2");
    wait_for_check(&http, 0, ALL_WELL);
    load.finish().judge(&[nodes[0].redis_port()]);
}

#[test]
#[ignore = "takes long"]
fn a_replica_that_stays_behind_is_named_everywhere() {
    fall_behind(Path::new(BUILT), "replica of shard 1 on node 3");
}

#[test]
#[ignore = "needs the released programs"]
fn a_replica_behind_a_primary_of_0_3_0_is_named_too() {
    fall_behind(&released("0.3.0"), "for its disk");
}

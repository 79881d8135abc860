//! A replica that stays behind under load is a fault and stops a rollout, while its node stays ready.

use crate::kubernetes::pods::probe;
use crate::operations::health::{wait_for_check, wait_for_fault};
use crate::operations::node_states::{ALL_WELL, wait_for_status};
use crate::support::load::{Load, Manner};
use crate::support::nodes::Node;
use crate::support::process::{TempDir, free_port, refused, succeeds};
use crate::topology::moves::orders;

/// The disk of node 3 hangs for a while.
#[test]
#[ignore = "takes long"]
fn a_replica_that_stays_behind_is_named_everywhere() {
    let (dir, port) = (TempDir::new(), free_port(3));
    let nodes = [0, 1, 2].map(|at| Node::start(dir.path().join(format!("node-{at}")), port + at));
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
    wait_for_status(&http, &["replica of shard 1 on node 3"]);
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

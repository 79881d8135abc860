//! Nodes are found again: those that joined later, and those that are elsewhere after a restart.

use kvorum_base::ClusterId;
use kvorum_server::control::membership::remembered::recall;

use crate::operations::node_states::{ALL_WELL, wait_for_ctl, wait_for_status};
use crate::support::nodes::{Node, cluster};
use crate::support::process::{TempDir, free_port, wait_for};
use crate::support::resp::{ask, bulk, ok};
use crate::support::retry::eventually_idempotent;
use crate::topology::membership::join;
use crate::topology::moves::{layout, orders, wait_until_settled};

#[test]
fn a_node_remembers_those_that_joined() {
    let dir = TempDir::new();
    let mut nodes = cluster(&dir, 3);
    let joined = join(&dir, &nodes, "four", &[]);
    nodes.push(joined);
    wait_until_settled(&nodes);
    let plan = nodes[0].init_state().plan.expect("a plan");
    let cluster_id = ClusterId(plan.cluster);
    wait_for("all to remember all", || {
        let remembers = |node: &Node| {
            let state = recall(&node.dir, cluster_id);
            state.is_some_and(|state| state.nodes().len() == 4)
        };
        nodes.iter().all(remembers).then_some(())
    });
    for node in &mut nodes {
        node.kill();
    }
    // Of three replicas of the shard manager one is back: nobody can tell the two anything new.
    for node in &mut nodes[2..] {
        node.restart();
        let known = wait_for("what it remembers", || layout(node));
        assert_eq!(known.nodes.len(), 4, "{known:?}");
    }
    for node in &mut nodes[..2] {
        node.restart();
    }
    // The fourth has no replica, and is never ready.
    for node in &nodes[..3] {
        node.wait_until_ready();
    }
}

#[test]
#[ignore = "takes long"]
fn a_node_that_was_down_learns_of_a_primary_that_joined_meanwhile() {
    let dir = TempDir::new();
    let mut nodes = cluster(&dir, 3);
    let third = nodes[2].http();
    nodes[1].kill();
    let _fourth = join(&dir, &nodes, "four", &[]);
    wait_for_ctl(&third, &["nodes", "drain", "2"], &["done"]);
    wait_for_status(&third, &["drained  DOWN"]);
    wait_for_ctl(&third, &["primary", "transfer", "0", "4"], &["\n"]);
    wait_for_status(&third, &["shard manager  primary on node 4"]);
    nodes[1].restart();
    wait_for_status(&third, &[ALL_WELL, "drained  holds no data"]);
}

#[test]
#[ignore = "takes long"]
fn nodes_move_one_after_the_other_and_take_the_cluster_along() {
    let dir = TempDir::new();
    let mut nodes = cluster(&dir, 3);
    for at in 0..3 {
        nodes[at].kill();
        nodes[at].port = free_port(1);
        nodes[at].restart();
        let (http, client) = (nodes[at].http(), format!("127.0.0.1:{}", nodes[at].port));
        for node in &nodes {
            wait_for("its new addresses to be known", || {
                let known = layout(node)?.nodes;
                let known = known.iter().find(|known| known.http == http)?;
                (known.client == client).then_some(())
            });
        }
        for node in &nodes {
            node.wait_until_ready();
        }
    }
    assert_eq!(
        eventually_idempotent(nodes[0].port, &["SET", "moved", "house"]),
        ok()
    );
    for node in &nodes {
        let reply = ask(node.port, &["GET", "moved"]).expect("a reply, here or where it leads");
        assert_eq!(reply, bulk("house"));
    }
    let shown = orders(&nodes, &["nodes", "list"]);
    for node in &nodes {
        assert!(shown.contains(&node.port.to_string()), "{shown}");
    }
}

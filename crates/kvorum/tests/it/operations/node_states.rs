//! What the tools and the logs say of nodes that are down, removed, replaced or copied.

use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use kvorum_base::ClusterId;
use kvorum_node::LEVEL_MAX;
use kvorum_server::control::client::{get, post};
use kvorum_server::control::cluster::Issuer;
use kvorum_server::control::membership::remembered::recall;
use kvorum_server::control::overview::Overview;

use crate::support::nodes::{Node, cluster};
use crate::support::process::{TIMEOUT, TempDir, free_port, kvorum, refused, wait_for};
use crate::topology::moves::orders;

pub(crate) const ALL_WELL: &str = "everything is where it should be";
/// Time for several attempts to dial.
const SOME_ATTEMPTS: Duration = Duration::from_secs(2);

/// Repeats a command of `kvorum ctl` until it prints all these texts.
pub(crate) fn wait_for_ctl(cluster: &str, words: &[&str], texts: &[&str]) -> String {
    let begin = std::time::Instant::now();
    loop {
        let output = kvorum(&["ctl", "--cluster", cluster])
            .args(words)
            .output()
            .expect("ctl runs");
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        if texts.iter().all(|text| said.contains(text)) {
            return said;
        }
        assert!(begin.elapsed() < TIMEOUT, "no {texts:?} in {output:?}");
        sleep(Duration::from_millis(200));
    }
}

pub(crate) fn wait_for_status(cluster: &str, texts: &[&str]) -> String {
    wait_for_ctl(cluster, &["status"], texts)
}

/// Drains a node, and removes it as soon as it is empty.
pub(crate) fn remove(cluster: &str, node: u64) {
    for order in ["drain", "remove"] {
        wait_for_ctl(cluster, &["nodes", order, &node.to_string()], &["done"]);
    }
}

/// Waits for a log line, and checks that it stays the only one of its kind.
fn logs_once(node: &Node, text: &str) {
    wait_for(text, || node.said().contains(text).then_some(()));
    sleep(SOME_ATTEMPTS);
    assert_eq!(node.said().matches(text).count(), 1, "{}", node.said());
}

fn joins(dir: &TempDir, port: u16, through: &Node) -> Node {
    Node::start_with(
        dir.path().join(format!("new-{port}")),
        port,
        &["--join", &through.http()],
        &[],
    )
}

/// Three nodes with a shard, and two that joined and hold no data.
fn five_nodes(dir: &TempDir) -> Vec<Node> {
    let mut nodes = cluster(dir, 3);
    for count in ["4 nodes", "5 nodes"] {
        nodes.push(joins(dir, free_port(1), &nodes[1]));
        wait_for_status(&nodes[0].http(), &[count, ALL_WELL]);
    }
    nodes
}

#[test]
fn status_follows_a_cluster_that_dies_node_by_node() {
    let dir = TempDir::new();
    let mut nodes = cluster(&dir, 3);
    let first = nodes[0].http();
    wait_for("the newest level", || {
        nodes[0]
            .group()
            .filter(|group| group.level == u32::from(LEVEL_MAX))
    });
    assert!(!wait_for_status(&first, &[ALL_WELL]).contains("upgrade"));
    nodes[2].kill();
    wait_for_status(&first, &["config 1, node 3 is DOWN\n", "DOWN for "]);
    // The first look at the dashboard.
    let overview: Overview = get(&first, "/api/v1/overview").expect("an overview");
    assert!(overview.nodes[2].silent_ms >= 1000, "{overview:?}");
    nodes[1].kill();
    wait_for_status(
        &first,
        &["config 1, NO PRIMARY for shard 1 and the shard manager; nodes 2, 3 are DOWN\n"],
    );
    nodes[0].kill();
    wait_for_status(&first, &["NO NODE ANSWERS"]);
    refused(&["ctl", "--cluster", &first, "status"]);
}

#[test]
#[ignore = "takes long"]
fn a_removed_node_names_the_others_and_costs_them_one_line() {
    let dir = TempDir::new();
    let nodes = five_nodes(&dir);
    let first = nodes[0].http();
    // The node with the highest id dials no other, the one with the lowest dials all.
    for node in [5, 1] {
        remove(&first, node as u64);
        let removed = &nodes[node - 1..node];
        assert_eq!(
            orders(removed, &["moves", "limit", "--moves", "2"]),
            "done\n"
        );
        let list = orders(removed, &["nodes", "list"]);
        assert!(!list.contains(&format!("node {node} ")), "{list}");
        logs_once(&removed[0], "was removed from its cluster. Stop it");
        let refusal = post::<Issuer>(
            &removed[0].http(),
            "/api/v1/admin/issuer",
            &serde_json::json!({}),
            None,
        );
        let refusal = refusal.expect_err("it takes no orders");
        assert!(
            refusal.is_refusal() && refusal.to_string().contains(&nodes[1].http()),
            "{refusal}"
        );
    }
    logs_once(
        &nodes[1],
        "Refused node 1: it was removed from this cluster. Stop it.",
    );
}

#[test]
#[ignore = "takes long"]
fn a_new_node_at_the_address_of_a_dead_one_is_another_node() {
    let dir = TempDir::new();
    let mut nodes = cluster(&dir, 3);
    nodes[1].kill();
    // The cluster leaves the removal of a drained node to the operator.
    wait_for_ctl(&nodes[0].http(), &["nodes", "drain", "2"], &["done"]);
    let new = joins(&dir, nodes[1].port, &nodes[0]);
    let (http, pid) = (new.http(), new.pid());
    wait_for_status(&http, &["node 4 has its address now"]);
    let list = orders(&nodes, &["nodes", "list"]);
    let is_down = |node: &str| {
        list.lines()
            .any(|line| line.starts_with(node) && line.contains("DOWN"))
    };
    assert!(is_down("  node 2") && !is_down("  node 4"), "{list}");
    logs_once(
        &new,
        "Refused a link to node 2: node 4 has its address now.",
    );
    let old = format!("node 2  http {http}  drained  DOWN");
    wait_for_status(&http, &[&old, &format!("pid {pid}  ready")]);
    remove(&http, 2);
    wait_for_status(&http, &["3 nodes", ALL_WELL]);
}

#[test]
#[ignore = "takes long"]
fn a_copied_directory_is_refused_or_named_once() {
    let dir = TempDir::new();
    let mut nodes = five_nodes(&dir);
    // Node 4 is copied: it dials node 5, and has no replica that two processes could break.
    let id = ClusterId(nodes[3].init_state().plan.expect("a plan").cluster);
    wait_for("node 4 to remember node 5", || {
        recall(&nodes[3].dir, id).filter(|state| state.nodes().len() == 5)
    });
    let (copy, port) = (dir.path().join("copy"), free_port(1));
    nodes[3].kill();
    let copied = Command::new("cp")
        .arg("-r")
        .args([&nodes[3].dir, &copy])
        .status();
    assert!(copied.expect("cp runs").success());
    nodes[3].restart();
    let listen = format!("127.0.0.1:{port}");
    let said = refused(&[
        "node",
        "--listen",
        &listen,
        "--dir",
        copy.to_str().expect("a name"),
    ]);
    assert!(said.contains("node 4 already runs at"), "{said}");

    // While the original is down, the copy cannot be told from a node that has moved.
    nodes[3].kill();
    let copy = Node::start(copy, port);
    wait_for("the copy to run", || copy.status()?.status);
    nodes[3].restart();
    logs_once(&nodes[4], "Two processes connect as node 4");
    let log = nodes[4].said();
    let (_, after) = log.split_once("Two processes").expect("the line");
    let mut of_links = after
        .lines()
        .filter(|line| line.contains("link up") || line.contains("link down"));
    assert!(!of_links.any(|line| line.contains("peer=4")), "{after}");
    wait_for_status(
        &[nodes[3].http(), copy.http()].join(","),
        &["node 4 is RUNNING TWICE"],
    );
}

#[test]
#[ignore = "takes long"]
fn five_nodes_shrink_to_three_by_the_manual() {
    let dir = TempDir::new();
    let mut nodes = crate::support::nodes::cluster_of(&dir, 5, 3, |_| Vec::new(), &[]);
    let cluster = nodes[4].http();
    let refusal = refused(&["ctl", "--cluster", &cluster, "moves", "limit"]);
    assert!(refusal.contains("--per-node"), "{refusal}");
    let managers = |node: &Node| Some(node.status()?.status?.manager?.voters.len());
    for (order, voters) in [("drain", 4), ("undrain", 5)] {
        wait_for_ctl(&cluster, &["nodes", order, "1"], &["done"]);
        wait_for(order, || {
            managers(&nodes[4]).filter(|count| *count == voters)
        });
    }
    [1, 2].into_iter().for_each(|node| remove(&cluster, node));
    nodes[..2].iter_mut().for_each(Node::kill);
    wait_for_status(&cluster, &[ALL_WELL]);
    nodes[2].kill();
    wait_for_ctl(&cluster, &["moves", "limit", "--moves", "2"], &["done"]);
    assert_eq!(managers(&nodes[4]), Some(3));
}

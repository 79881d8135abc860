//! Damaged and emptied nodes become new nodes, or say what they wait for.

use std::fs;
use std::path::Path;

use kvorum_server::control::client::get;

use super::damage::{files_in, flip_a_bit};
use super::old_state::{keys_at, recover_from, started, stop, write};
use crate::operations::metrics::{figure, page};
use crate::operations::node_states::{ALL_WELL, wait_for_status};
use crate::support::nodes::Node;
use crate::support::process::{TempDir, free_port, refused, succeeds, wait_for};
use crate::support::resp::{Reply, bulk, ok};
use crate::support::retry::{eventually, eventually_idempotent};
use crate::topology::cluster::Up;

fn damage_log(dir: &Path) {
    flip_a_bit(&files_in(&dir.join("lane-0"), "wal-")[0]);
}

fn restart_damaged(node: &mut Node) {
    stop(node);
    damage_log(&node.dir);
    node.restart();
}

/// Waits until three nodes are left, of which `new` has replaced `old`.
fn wait_until_healed(http: &str, old: u64, new: u64) {
    let note = format!("check the disk of node {new}, which has replaced node {old}");
    wait_for_status(http, &["3 nodes", ALL_WELL, &note]);
}

#[test]
fn a_damaged_node_replaces_itself_once_a_day() {
    let dir = TempDir::new();
    let mut nodes = started(&dir, 3);
    let http = nodes[0].http();
    write(&nodes[0], 0..100);
    restart_damaged(&mut nodes[1]);
    wait_until_healed(&http, 2, 4);
    assert_eq!(nodes[1].ended(), None);
    wait_for("the old files to go", || {
        (!nodes[1].dir.join("old-2").exists()).then_some(())
    });
    let metrics = page(&nodes[1].http()).expect("metrics");
    assert_eq!(figure(&metrics, "kvorum_replaced"), Some(1.0));
    wait_for("the timeline", || {
        let timeline: serde_json::Value = get(&http, "/api/v1/timeline").ok()?;
        (timeline.to_string()).find("Node 4 replaced node 2: its log is damaged")
    });
    let all = Vec::from_iter(nodes.iter().map(Node::http)).join(",");
    assert!(succeeds(&["ctl", "init", "--nodes", &all]).contains("nothing was done"));
    let replace = |node| ["ctl", "--cluster", &*http, "nodes", "replace", node];
    assert!(refused(&replace("4")).contains("is not damaged"));

    write(&nodes[0], 100..200);
    restart_damaged(&mut nodes[1]);
    wait_for_status(&http, &["in the last day", "nodes replace 4"]);
    succeeds(&[
        "ctl",
        "--cluster",
        &http,
        "nodes",
        "can-stop",
        "4",
        "--wait=2m",
    ]);
    assert_eq!(succeeds(&replace("4")), "node 5 has replaced node 4\n");
    wait_until_healed(&http, 4, 5);
    nodes[0].kill();
    write(&nodes[1], 200..210);
    assert_eq!(keys_at(&nodes[1]), Reply::Integer(210));
}

#[test]
#[ignore = "takes long"]
fn an_emptied_node_joins_and_so_does_its_directory_if_it_returns() {
    let dir = TempDir::new();
    let mut nodes = started(&dir, 3);
    let (http, unmounted) = (nodes[0].http(), dir.path().join("unmounted"));
    write(&nodes[0], 0..100);
    stop(&mut nodes[1]);
    fs::rename(&nodes[1].dir, &unmounted).expect("moved");
    nodes[1].restart();
    let both = [http.clone(), nodes[1].http()].join(",");
    let said = wait_for_status(&both, &["Mount the directory of node 2", "--join"]);
    assert!(!said.contains("init") && !said.contains("drain"), "{said}");

    nodes[1].arguments = vec!["--join".to_owned(), both];
    nodes[1].restart();
    wait_until_healed(&http, 2, 4);
    write(&nodes[0], 100..110);

    stop(&mut nodes[1]);
    fs::remove_dir_all(&nodes[1].dir).expect("removed");
    fs::rename(&unmounted, &nodes[1].dir).expect("moved");
    nodes[1].restart();
    wait_until_healed(&http, 2, 5);
    nodes[0].kill();
    assert_eq!(keys_at(&nodes[1]), Reply::Integer(110));
    assert!(nodes[1].dir.join("old-2/MANIFEST").exists());
}

#[test]
#[ignore = "takes long"]
fn damaged_nodes_without_a_majority_keep_their_files_and_name_the_way_out() {
    let dir = TempDir::new();
    let mut nodes = started(&dir, 3);
    let http = nodes[0].http();
    write(&nodes[0], 0..100);
    for node in &mut nodes[1..] {
        node.kill();
        damage_log(&node.dir);
    }
    nodes[1..].iter_mut().for_each(Node::restart);
    let recover = format!("--cluster {http} recover");
    let said = wait_for_status(&http, &["Its files may be needed", &recover]);
    assert!(
        !said.contains("nodes replace") && !said.contains("Start the nodes"),
        "{said}"
    );
    let refusal = refused(&["ctl", "--cluster", &http, "nodes", "replace", "2"]);
    assert!(refusal.contains("no majority"), "{refusal}");

    nodes[0].kill();
    damage_log(&nodes[0].dir);
    nodes[0].restart();
    wait_for_status(&http, &["Keep all directories", "restore --from"]);
    assert!(refused(&["ctl", "--cluster", &http, "recover"]).contains("ctl restore"));
    assert!(nodes.iter().all(|node| node.dir.join("MANIFEST").exists()));
}

#[test]
#[ignore = "takes long"]
fn damaged_nodes_replace_themselves_after_a_recovery() {
    let dir = TempDir::new();
    let mut nodes = started(&dir, 3);
    let http = nodes[0].http();
    write(&nodes[0], 0..100);
    wait_for_status(&http, &[ALL_WELL]);
    nodes[1..].iter_mut().for_each(Node::kill);
    for node in &mut nodes[1..] {
        damage_log(&node.dir);
        node.restart();
    }
    wait_for_status(&http, &["NO PRIMARY", "2, 3 are DAMAGED"]);
    recover_from(&nodes[0], "1");
    wait_for_status(&http, &["Remove node 2, if its", "Remove node 3, if its"]);
    assert!(nodes[1].dir.join("old-2/MANIFEST").exists());
    for node in ["2", "3"] {
        succeeds(&["ctl", "--cluster", &http, "nodes", "remove", node]);
    }
    wait_for_status(&http, &["3 nodes", ALL_WELL]);
    assert_eq!(keys_at(&nodes[1]), Reply::Integer(100));
}

#[test]
#[ignore = "takes long"]
fn an_order_replaces_a_running_node_that_has_lost_its_log() {
    let dir = TempDir::new();
    let nodes = started(&dir, 3);
    let http = nodes[0].http();
    write(&nodes[0], 0..100);
    fs::remove_dir_all(nodes[1].dir.join("lane-0")).expect("removed");
    wait_for_status(&http, &["node 2 is MISSING FILES", "nodes replace 2"]);
    succeeds(&[
        "ctl",
        "--cluster",
        &http,
        "nodes",
        "can-stop",
        "2",
        "--wait=2m",
    ]);
    succeeds(&["ctl", "--cluster", &http, "nodes", "replace", "2"]);
    wait_until_healed(&http, 2, 4);
    assert_eq!(keys_at(&nodes[1]), Reply::Integer(100));
}

#[test]
#[ignore = "takes long"]
fn up_heals_an_emptied_node_and_a_damaged_one() {
    let (dir, port) = (TempDir::new(), free_port(3));
    let (http, data) = (format!("127.0.0.1:{}", port + 203), dir.path().join("data"));
    let launch = || Up::launch(&dir, port, 3, &["--router-port", "0"]);
    let up = launch();
    for key in 0..100 {
        let set = ["SET", &format!("key-{key}"), &"v".repeat(100)];
        assert_eq!(eventually_idempotent(port + 151, &set), ok());
    }
    up.interrupt();

    fs::remove_dir_all(data.join("node-1")).expect("removed");
    let up = launch();
    wait_until_healed(&http, 1, 4);
    up.interrupt();

    damage_log(&data.join("node-2"));
    let up = launch();
    wait_until_healed(&http, 2, 5);
    assert!(!up.said().contains("ended"), "{}", up.said());
    up.interrupt();

    let up = launch();
    assert!(!up.said().contains("removed"), "{}", up.said());
    assert_eq!(
        eventually(port + 152, &["GET", "key-99"]),
        bulk(&"v".repeat(100))
    );
    up.interrupt();
}

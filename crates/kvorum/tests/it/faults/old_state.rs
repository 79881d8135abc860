//! Directories that have lost what their nodes had acknowledged, although no checksum shows it.

use std::assert_matches;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::operations::node_states::{ALL_WELL, wait_for_status};
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TempDir, kvorum, refused, succeeds, wait_for};
use crate::support::resp::{Reply, ask, ok};
use crate::support::retry::{eventually, eventually_idempotent};

pub(super) fn started(dir: &TempDir, nodes: u16) -> Vec<Node> {
    cluster_of(dir, nodes, nodes, |_| Vec::new(), &[])
}

pub(super) fn write(node: &Node, keys: std::ops::Range<usize>) {
    for key in keys {
        let args = ["SET", &format!("key-{key}"), &"v".repeat(100)];
        assert_eq!(eventually_idempotent(node.redis_port(), &args), ok());
    }
}

pub(super) fn keys_at(node: &Node) -> Reply {
    eventually(node.redis_port(), &["DBSIZE"])
}

pub(super) fn stop(node: &mut Node) {
    node.signal("-TERM");
    assert!(node.end().success());
}

fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([from, to])
            .status()
            .unwrap()
            .success()
    );
}

fn old_of(node: &Node) -> PathBuf {
    node.dir.with_extension("old")
}

fn segments(node: &Node) -> Vec<PathBuf> {
    let files = fs::read_dir(node.dir.join("lane-0")).unwrap();
    let mut paths = Vec::from_iter(files.map(|file| file.unwrap().path()));
    paths.retain(|path| {
        path.file_name()
            .unwrap()
            .to_string_lossy()
            .starts_with("wal-")
    });
    paths.sort();
    paths
}

/// Cuts the segment that was written last. The one behind it was only made ready.
fn cut_log(node: &Node, bytes: u64) {
    let file = fs::File::options()
        .write(true)
        .open(segments(node).iter().rev().nth(1).unwrap());
    file.unwrap().set_len(bytes).unwrap();
}

fn passes_check(node: &Node) -> bool {
    let check = kvorum(&["ctl", "status", "--check", "--cluster", &node.http()]).output();
    check.unwrap().status.success()
}

pub(super) fn recover_from(node: &Node, id: &str) -> String {
    let access = [
        "--cluster",
        &node.http(),
        "--secret-file",
        &node.secret_file(),
    ];
    succeeds(
        &[
            &["ctl", "recover", "--from-node", id, "--i-accept-loss"],
            &access[..],
        ]
        .concat(),
    )
}

#[test]
fn an_old_directory_is_out_of_service_until_the_current_one_is_back() {
    let dir = TempDir::new();
    let mut nodes = started(&dir, 3);
    let current = dir.path().join("current");
    stop(&mut nodes[1]);
    copy(&nodes[1].dir, &old_of(&nodes[1]));
    nodes[1].restart();
    wait_for_status(&nodes[0].http(), &[ALL_WELL]);
    write(&nodes[0], 0..300);
    stop(&mut nodes[1]);
    copy(&nodes[1].dir, &current);
    copy(&old_of(&nodes[1]), &nodes[1].dir);
    nodes[1].restart();
    wait_for_status(&nodes[0].http(), &["node 2 is DAMAGED", "old copy"]);
    assert!(!passes_check(&nodes[0]));
    refused(&[
        "ctl",
        "nodes",
        "can-stop",
        "3",
        "--cluster",
        &nodes[0].http(),
    ]);
    write(&nodes[0], 300..310);

    stop(&mut nodes[1]);
    copy(&current, &nodes[1].dir);
    nodes[1].restart();
    wait_for_status(&nodes[0].http(), &[ALL_WELL]);
    assert_eq!(keys_at(&nodes[1]), Reply::Integer(310));
}

#[test]
#[ignore = "takes long"]
fn an_old_directory_is_replaced_only_by_an_order() {
    let dir = TempDir::new();
    let mut nodes = started(&dir, 3);
    stop(&mut nodes[1]);
    copy(&nodes[1].dir, &old_of(&nodes[1]));
    nodes[1].restart();
    wait_for_status(&nodes[0].http(), &[ALL_WELL]);
    write(&nodes[0], 0..310);
    stop(&mut nodes[1]);
    copy(&old_of(&nodes[1]), &nodes[1].dir);
    nodes[1].restart();
    let http = nodes[0].http();
    wait_for_status(&http, &["Only an operator", "nodes replace 2"]);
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
    wait_for_status(&http, &["3 nodes", ALL_WELL, "has replaced node 2"]);
    assert_eq!(keys_at(&nodes[1]), Reply::Integer(310));
}

#[test]
#[ignore = "takes long"]
fn a_cut_log_is_noticed_and_can_still_be_recovered_from() {
    for (count, bytes) in [(3, 0), (3, 50_000), (1, 50_000)] {
        let dir = TempDir::new();
        let mut nodes = started(&dir, count);
        write(&nodes[0], 0..20);
        stop(&mut nodes[0]);
        nodes[0].restart();
        wait_for_status(&nodes[0].http(), &[ALL_WELL]);
        write(&nodes[0], 20..500);
        stop(&mut nodes[0]);
        cut_log(&nodes[0], bytes);
        if count > 1 {
            // Only the peers can tell.
            fs::remove_file(nodes[0].dir.join("EVIDENCE")).unwrap();
        }
        nodes[0].restart();
        wait_for_status(&nodes[0].http(), &["node 1 is DAMAGED", "log was cut"]);
        assert!(!passes_check(&nodes[0]));
        wait_for("the saved suspension", || {
            let evidence = fs::read(nodes[0].dir.join("EVIDENCE")).ok()?;
            String::from_utf8_lossy(&evidence).find("log was cut")
        });

        nodes[1..].iter_mut().for_each(Node::kill);
        nodes[0].kill();
        nodes[0].restart();
        wait_for_status(&nodes[0].http(), &["DAMAGED"]);
        let reply = ask(nodes[0].port, &["GET", "key-0"]).unwrap();
        assert!(
            matches!(&reply, Reply::Error(text) if text.contains("out of service")),
            "{reply:?}"
        );
        assert!(recover_from(&nodes[0], "1").contains("DAMAGED"));
        stop(&mut nodes[0]);
        nodes[0].restart();
        assert_matches!(keys_at(&nodes[0]), Reply::Integer(15..500));
        write(&nodes[0], 0..20);
        assert_eq!(nodes[0].status().unwrap().status.unwrap().lost, None);
    }
}

#[test]
#[ignore = "takes long"]
fn the_one_node_with_the_acknowledged_writes_keeps_them() {
    let dir = TempDir::new();
    let mut nodes = started(&dir, 3);
    nodes[..2].iter_mut().for_each(stop);
    copy(&nodes[1].dir, &old_of(&nodes[1]));
    nodes[1].restart();
    write(&nodes[2], 0..300);
    nodes[1..].iter_mut().for_each(stop);
    copy(&old_of(&nodes[1]), &nodes[1].dir);
    nodes[..2].iter_mut().for_each(Node::restart);
    write(&nodes[0], 1000..1010);

    nodes[2].restart();
    // Node 1 is suspended too if node 3 wins an election first, since it must keep its ten writes.
    wait_for_status(&nodes[0].http(), &["2, 3 are DAMAGED"]);
    let access = [
        "--cluster",
        &nodes[2].http(),
        "--secret-file",
        &nodes[2].secret_file(),
    ];
    let order = [
        "ctl",
        "recover",
        "--from-node",
        "3",
        "--i-accept-loss",
        "--even-if-behind",
    ];
    succeeds(&[&order[..], &access].concat());
    assert_eq!(keys_at(&nodes[2]), Reply::Integer(300));
}

#[test]
#[ignore = "takes long"]
fn a_restore_of_all_directories_is_no_fault() {
    let dir = TempDir::new();
    let mut nodes = started(&dir, 3);
    write(&nodes[0], 0..50);
    for (goes_back, keys) in [(false, 50..200), (true, 50..60)] {
        nodes.iter_mut().for_each(Node::kill);
        for node in &nodes {
            match goes_back {
                true => copy(&old_of(node), &node.dir),
                false => copy(&node.dir, &old_of(node)),
            }
        }
        nodes.iter_mut().for_each(Node::restart);
        write(&nodes[0], keys);
        wait_for_status(&nodes[0].http(), &[ALL_WELL]);
    }
    assert_eq!(keys_at(&nodes[0]), Reply::Integer(60));
}

#[test]
#[ignore = "takes long"]
fn files_that_vanish_under_running_nodes_are_a_fault_while_a_backup_still_works() {
    let dir = TempDir::new();
    let nodes = started(&dir, 3);
    write(&nodes[0], 0..100);
    segments(&nodes[0])
        .iter()
        .for_each(|path| fs::remove_file(path).unwrap());
    cut_log(&nodes[1], 1000);
    fs::remove_dir_all(nodes[2].dir.join("lane-0")).unwrap();
    wait_for_status(
        &nodes[0].http(),
        &["nodes 1, 2, 3 are MISSING FILES", "Take a backup"],
    );
    assert!(!passes_check(&nodes[0]));
    let refusal = refused(&[
        "ctl",
        "nodes",
        "can-stop",
        "3",
        "--cluster",
        &nodes[0].http(),
    ]);
    assert!(refusal.contains("has lost files"), "{refusal}");
    wait_for("the log", || nodes[2].said().find("take a backup now"));
    let place = dir.path().join("backups");
    succeeds(&[
        "ctl",
        "backup",
        "--to",
        place.to_str().unwrap(),
        "--cluster",
        &nodes[0].http(),
    ]);
}

#[test]
#[ignore = "takes long"]
fn one_shard_is_recovered_from_an_old_directory_while_the_manager_works() {
    let dir = TempDir::new();
    let mut nodes = started(&dir, 5);
    let replica = nodes[0].group().expect("a replica");
    stop(&mut nodes[0]);
    copy(&nodes[0].dir, &old_of(&nodes[0]));
    nodes[0].restart();
    wait_for_status(&nodes[0].http(), &[ALL_WELL]);
    write(&nodes[0], 0..100);
    // The old directory repeats this start count, and its requests must not pass for duplicates of these.
    let order = ["ctl", "together", "off", "--cluster", &nodes[0].http()];
    for _ in 0..10 {
        succeeds(&[&order[..], &["--secret-file", &nodes[0].secret_file()]].concat());
    }
    stop(&mut nodes[0]);
    copy(&old_of(&nodes[0]), &nodes[0].dir);
    nodes[0].restart();
    wait_for_status(&nodes[0].http(), &["node 1 is DAMAGED"]);
    let other = replica.voters.iter().find(|voter| **voter != 1).unwrap();
    nodes[*other as usize - 1].kill();

    let (shard, http) = (replica.group.to_string(), nodes[0].http());
    let order = [
        "ctl",
        "recover",
        "--from-node",
        "1",
        "--i-accept-loss",
        "--even-if-behind",
    ];
    let more = [
        "--shard",
        &shard,
        "--cluster",
        &http,
        "--secret-file",
        &nodes[0].secret_file(),
    ];
    succeeds(&[&order[..], &more].concat());
    wait_for_status(&http, &["node 1 is DAMAGED", "was not recovered"]);
}

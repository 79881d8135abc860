//! This release refuses to run where the cluster would serve below the previous release's level.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::data::{check_all, directories, released};
use crate::clients::libraries::run;
use crate::support::nodes::{Node, wait_for_release_level};
use crate::support::process::{BUILT, TempDir, command_for, free_port, refused, wait_for};
use crate::topology::moves::ctl;

/// The level of the fixture that is opened.
const OLD: usize = 5;

/// All files below a directory, but the lock with its process id.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            files.append(&mut contents(&path));
        } else if !path.ends_with("LOCK") {
            files.insert(path.clone(), fs::read(path).expect("a file"));
        }
    }
    files
}

/// Starts a node, and returns its refusal.
fn refused_unchanged(dir: &Path, port: u16, flags: &[&str]) -> String {
    let (before, listen) = (contents(dir), format!("--listen=127.0.0.1:{port}"));
    let said = refused(&[&["node", &listen, "--dir", &dir.to_string_lossy()], flags].concat());
    assert!(contents(dir) == before, "{said}");
    assert!(said.contains("kvorum ctl upgrade finish"), "{said}");
    said
}

#[test]
fn an_old_directory_is_refused_with_the_flag_that_holds_its_level() {
    let (_dir, [one, _], port) = directories(OLD);
    let said = refused_unchanged(&one, port, &["--hold-upgrade"]);
    assert!(said.contains("held at level 5"), "{said}");
}

#[test]
#[ignore = "needs the released programs"]
fn a_cluster_below_the_floor_is_refused_until_its_upgrade_is_finished() {
    let ((_dir, [one, two], port), old) = (directories(OLD), released("0.6.0"));
    let start = |dir, port| Node::start_binary(&old, dir, port, &["--hold-upgrade"], &[]);
    let mut nodes = [start(one, port), start(two, port + 1)];
    let order = |nodes: &[Node], verb| {
        nodes.iter().for_each(Node::wait_until_ready);
        run(command_for(&old, &[]).args(ctl(nodes, &["upgrade", verb]))).expect("an order");
    };
    order(&nodes, "hold");
    wait_for("the stored hold", || {
        let catalog = fs::read(nodes[0].dir.join("CATALOG")).ok()?;
        catalog.windows(4).any(|word| word == b"hold").then_some(())
    });

    nodes[0].kill();
    let said = refused_unchanged(&nodes[0].dir, port, &[]);
    assert!(
        said.contains(&format!("127.0.0.1:{} is older", port + 1)),
        "{said}"
    );
    nodes[1].kill();
    let said = refused_unchanged(&nodes[0].dir, port, &[]);
    assert!(said.contains("held at level 5"), "{said}");

    nodes.iter_mut().for_each(Node::restart);
    order(&nodes, "finish");
    for node in &mut nodes {
        (node.binary, node.arguments) = (BUILT.into(), Vec::new());
        node.restart();
        node.wait_until_ready();
    }
    wait_for_release_level(&nodes);
    check_all(&nodes[0], OLD);
}

#[test]
#[ignore = "needs the released programs"]
fn a_new_cluster_takes_no_node_of_the_previous_release() {
    let (dir, port) = (TempDir::new(), free_port(2));
    let new = Node::start(dir.path().join("new"), port);
    let old = Node::start_binary(
        &released("0.6.0"),
        dir.path().join("old"),
        port + 1,
        &[],
        &[],
    );
    let said = refused(&[
        "ctl",
        "init",
        "--replicas=2",
        "--nodes",
        &[new.http(), old.http()].join(","),
    ]);
    assert!(said.contains("runs another release"), "{said}");
    assert_eq!(new.init_state().state, "uninitialised");
}

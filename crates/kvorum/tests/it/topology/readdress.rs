//! Copies of all data directories: they run at new addresses, and leave the original alone.

use std::path::PathBuf;
use std::process::Command;

use kvorum_server::addresses::Moved;

use crate::operations::node_states::{ALL_WELL, wait_for_status};
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TempDir, free_port, refused, succeeds, wait_for};
use crate::support::resp::{bulk, ok};
use crate::support::retry::{eventually, eventually_idempotent};
use crate::topology::membership::join;
use crate::topology::moves::{layout, wait_until_settled};

/// A stopped cluster with a key, and a copy of each directory with a free port.
fn copied(dir: &TempDir) -> (Vec<Node>, Vec<(PathBuf, u16)>) {
    let mut nodes = cluster_of(dir, 3, 3, |_| Vec::new(), &[]);
    assert_eq!(
        eventually(nodes[0].redis_port(), &["SET", "key", "before"]),
        ok()
    );
    nodes.iter_mut().for_each(Node::kill);
    let copies = nodes.iter().zip(free_port(3)..).map(|(node, port)| {
        let copy = dir.path().join(format!("copy-{port}"));
        assert!(
            Command::new("cp")
                .arg("-r")
                .args([&node.dir, &copy])
                .status()
                .unwrap()
                .success()
        );
        (copy, port)
    });
    let copies = copies.collect();
    (nodes, copies)
}

fn to(copies: &[(PathBuf, u16)]) -> String {
    let all: Vec<_> = (1..)
        .zip(copies)
        .map(|(node, (_, port))| format!("{node}=127.0.0.1:{port}"))
        .collect();
    format!("--to={}", all.join(","))
}

fn refusal_of((dir, port): &(PathBuf, u16), more: &[&str]) -> String {
    refused(
        &[
            &[
                "node",
                "--dir",
                dir.to_str().unwrap(),
                "--listen",
                &format!("127.0.0.1:{port}"),
            ],
            more,
        ]
        .concat(),
    )
}

/// Readdresses and starts one directory after the other, as on separate machines.
fn started(copies: &[(PathBuf, u16)], more: &[&str]) -> Vec<Node> {
    let start = |(dir, port): &(PathBuf, u16)| {
        succeeds(
            &[
                &["ctl", "readdress", dir.to_str().unwrap(), &to(copies)],
                more,
            ]
            .concat(),
        );
        Node::start(dir.clone(), *port)
    };
    let nodes: Vec<_> = copies.iter().map(start).collect();
    assert_eq!(
        eventually(nodes[1].redis_port(), &["GET", "key"]),
        bulk("before")
    );
    for node in &nodes {
        wait_for("the addresses to be recorded", || {
            Moved::load(&node.dir).unwrap().0.is_empty().then_some(())
        });
    }
    nodes
}

#[test]
#[ignore = "takes long"]
fn all_nodes_move_at_once() {
    let dir = TempDir::new();
    let (_old, copies) = copied(&dir);
    assert!(refusal_of(&copies[0], &[]).contains("no other node of its cluster answers"));
    succeeds(&[
        "ctl",
        "readdress",
        copies[0].0.to_str().unwrap(),
        &to(&copies),
    ]);
    assert!(refusal_of(&(copies[0].0.clone(), copies[1].1), &[]).contains("has put node 1 at"));
    let mut nodes = started(&copies, &[]);
    assert!(
        refused(&[
            "ctl",
            "readdress",
            copies[0].0.to_str().unwrap(),
            &to(&copies)
        ])
        .contains("in use")
    );
    nodes.iter_mut().for_each(Node::kill);
    nodes.iter_mut().for_each(Node::restart);
    wait_for_status(&nodes[0].http(), &[ALL_WELL]);
}

#[test]
fn a_copy_runs_beside_the_original_only_as_a_cluster_of_its_own() {
    let dir = TempDir::new();
    let (mut original, copies) = copied(&dir);
    original.iter_mut().for_each(Node::restart);
    assert_eq!(
        eventually_idempotent(original[0].redis_port(), &["SET", "key", "original"]),
        ok()
    );
    eventually(original[0].redis_port(), &["WAIT", "2", "0"]);
    let same = [("", 0), ("-replica", 50), ("-peer", 100), ("-http", 200)]
        .map(|(kind, offset)| format!("--advertise{kind}=127.0.0.1:{}", original[0].port + offset));
    assert!(
        refusal_of(&copies[0], &same.each_ref().map(String::as_str))
            .contains("node 1 already runs at")
    );
    let follower = original.iter().position(|node| !node.leads()).unwrap();
    original[follower].kill();
    assert!(refusal_of(&copies[follower], &[]).contains("an old copy"));
    original[follower].restart();
    assert!(
        refused(&[
            "ctl",
            "readdress",
            copies[0].0.to_str().unwrap(),
            &to(&copies)
        ])
        .contains("--new-cluster")
    );

    let overlapping = to(&copies).replace(&copies[2].1.to_string(), &original[2].port.to_string());
    assert!(
        refused(&[
            "ctl",
            "readdress",
            copies[0].0.to_str().unwrap(),
            &overlapping,
            "--new-cluster"
        ])
        .contains("an address of the original")
    );

    let mut copy = started(&copies, &["--new-cluster"]);
    copy.push(join(&dir, &copy, "four", &[]));
    wait_until_settled(&copy);
    assert_eq!(
        eventually(copy[3].redis_port(), &["SET", "key", "copy"]),
        ok()
    );
    assert_ne!(
        copy[3].status().unwrap().cluster,
        original[0].status().unwrap().cluster
    );
    assert_eq!(
        eventually(original[2].redis_port(), &["GET", "key"]),
        bulk("original")
    );
    assert!(
        layout(&original[0])
            .unwrap()
            .nodes
            .into_iter()
            .map(|known| known.http)
            .eq(original.iter().map(Node::http))
    );
    for said in original.iter().map(Node::said) {
        assert!(
            !said.contains("Refused") && !said.contains("Two processes"),
            "{said}"
        );
    }
}

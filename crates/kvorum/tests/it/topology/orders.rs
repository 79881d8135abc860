//! Orders of `ctl` claim no more than has happened, and act on no guess.

use super::moves::{ctl, layout, orders};
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TempDir, free_port, kvorum, succeeds, wait_for};

/// Whether `ctl` succeeds, and its standard error.
fn remarks(nodes: &[Node], line: &str) -> (bool, String) {
    let args = ctl(nodes, &Vec::from_iter(line.split(' ')));
    let output = kvorum(&[]).args(args).output().expect("started");
    let said = String::from_utf8_lossy(&output.stderr);
    (output.status.success(), said.into_owned())
}

#[test]
fn an_order_that_cannot_finish_says_so() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 2, |_| Vec::new(), &[]);
    for (line, wanted) in [
        ("shards replicas 1 5", "needs 5 nodes, but only 3"),
        ("shards replicas 1 3", "shows the replicas.\n"),
        ("shards remove 2", "Keep its nodes running"),
        ("nodes drain 3", "Keep node 3 and its directory"),
        ("nodes drain 3 --json", "nodes, but only 2"),
    ] {
        let (is_done, said) = remarks(&nodes, line);
        assert!(is_done && said.contains(wanted), "{line}: {said}");
    }
}

#[test]
#[ignore = "takes long"]
fn no_other_range_moves_in_place_of_an_unknown_one() {
    let (dir, port) = (TempDir::new(), free_port(3));
    let start = |number| Node::start(dir.path().join(format!("node-{number}")), port + number);
    let mut nodes = Vec::from_iter((0..3).map(start));
    let all = Vec::from_iter(nodes.iter().map(Node::http)).join(",");
    succeeds(&[
        "ctl",
        "init",
        "--shards=3",
        "--nodes",
        &all,
        "--replicas",
        "1",
    ]);
    nodes.iter().for_each(Node::wait_until_ready);
    orders(&nodes, &["ranges", "order"]);
    // Shard 2 has the keys from "i" to "p".
    let before = layout(&nodes[0]).expect("a layout");
    let lost = before.shards.iter().find(|shard| shard.shard == 2);
    nodes.iter_mut().for_each(Node::kill);
    nodes.remove(lost.expect("a shard").nodes[0] as usize - 1);
    nodes.iter_mut().for_each(Node::restart);
    for node in &nodes {
        wait_for("the ranges of two shards", || {
            let ranges = node.status()?.status?.ranges;
            let is_known = |shard| ranges.iter().any(|range| range.shard == shard);
            (is_known(1) && is_known(3)).then_some(())
        });
    }
    let (is_done, said) = remarks(&nodes, "ranges move kiwi 3");
    assert!(!is_done && said.contains("do not know the range"), "{said}");
}

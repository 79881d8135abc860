//! A flipped bit on the disk of a node.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use kvorum_server::control::client::get;

use crate::support::nodes::{
    Node, cluster, cluster_with, primary, primary_among, wait_for_one_state,
};
use crate::support::process::{TIMEOUT, TempDir, succeeds, wait_for};
use crate::support::resp::{Client, Reply, ask, bulk, ok};
use crate::support::retry::eventually_idempotent;

/// Writes `count` values of `bytes` each.
fn write(node: &Node, count: usize, bytes: usize) {
    let mut client = Client::connect(node.port).expect("connected");
    let value = "v".repeat(bytes);
    for number in 0..count {
        let key = format!("key-{number}");
        assert_eq!(client.query(&["SET", &key, &value]).expect("a reply"), ok());
    }
}

/// Flips a bit in the middle of what is written of a file.
pub(super) fn flip_a_bit(path: &Path) {
    let bytes = fs::read(path).expect("a file");
    let used = bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .expect("something");
    // Zeros may be the log's padding, which nobody needs.
    let zeros = bytes[used / 2..].iter().take_while(|byte| **byte == 0);
    flip_at(path, (used / 2 + zeros.count()) as u64);
}

fn flip_at(path: &Path, at: u64) {
    let file = fs::File::options().read(true).write(true).open(path);
    let (file, mut byte) = (file.expect("a file"), [0]);
    file.read_exact_at(&mut byte, at).expect("read");
    file.write_all_at(&[byte[0] ^ 0x10], at).expect("written");
}

/// Finished files only: a kill can leave a `.tmp` file, which the next start removes unread.
pub(super) fn files_in(dir: &Path, prefix: &str) -> Vec<PathBuf> {
    let mut files: Vec<PathBuf> = fs::read_dir(dir)
        .expect("a directory")
        .map(|entry| entry.expect("an entry").path())
        .filter(|path| {
            path.file_name()
                .is_some_and(|name| name.to_string_lossy().starts_with(prefix))
        })
        .filter(|path| path.extension().is_none_or(|extension| extension != "tmp"))
        .collect();
    files.sort();
    files
}

/// A node that is neither the primary nor anything else of importance.
fn follower(nodes: &[Node]) -> usize {
    (primary(nodes) + 1) % nodes.len()
}

/// What it had promised may be among what cannot be read. Nobody may count on it again, and everybody is
/// told so. It keeps its files until those with intact logs are a majority.
#[test]
#[ignore = "takes long"]
fn a_node_whose_log_is_damaged_is_silent_and_says_why() {
    let dir = TempDir::new();
    let mut nodes = cluster(&dir, 3);
    write(&nodes[primary(&nodes)], 200, 100);
    wait_for_one_state(&nodes);
    let damaged = follower(&nodes);
    let (away, left) = ((damaged + 1) % 3, (damaged + 2) % 3);
    nodes[damaged].kill();
    nodes[away].kill();
    let segments = files_in(&nodes[damaged].dir.join("lane-0"), "wal-");
    flip_a_bit(&segments[0]);
    for _ in 0..2 {
        nodes[damaged].restart();
        let status = wait_for("its judgement", || {
            let status = nodes[damaged].status()?;
            status.status.as_ref()?.waiting.as_ref()?;
            Some(status)
        });
        let reason = status.reason.expect("it is not ready");
        assert!(
            reason.contains("out of service") && reason.contains("damaged"),
            "{reason}"
        );
        let advice = "Its files may be needed";
        wait_for(advice, || nodes[damaged].said().find(advice));
        match ask(nodes[damaged].port, &["GET", "key-0"]).expect("a reply") {
            Reply::Error(text) => {
                assert!(text.starts_with("CLUSTERDOWN this node is out"), "{text}");
            }
            reply => panic!("{reply:?} of a node that has lost its promises"),
        }
        let name = "lost data that it had acknowledged";
        wait_for("another node to be told", || nodes[left].said().find(name));
        nodes[damaged].signal("-TERM");
        assert!(nodes[damaged].end().success());
    }

    // One intact node and a lost one are no majority.
    nodes[damaged].restart();
    let mut client = Client::connect_with_timeout(nodes[left].port, TIMEOUT).expect("connected");
    let reply = client.query(&["SET", "alone", "1"]).expect("a reply");
    assert!(matches!(reply, Reply::Error(_)), "{reply:?}");
    nodes[away].restart();
    assert_eq!(
        eventually_idempotent(nodes[away].port, &["SET", "together", "1"]),
        ok()
    );
    wait_for_one_state(&nodes);
}

/// Whether this process of the node was elected, if it leads still or not.
fn elected(node: &Node) -> Option<()> {
    let status = node.status()?.status?;
    (status.counters.get("elected").copied()? > 0).then_some(())
}

/// Three nodes of which one had a damaged snapshot, and has a state from its primary again.
fn with_a_repaired_one() -> (TempDir, Vec<Node>, usize) {
    let dir = TempDir::new();
    let small = [("KVORUM_TEST_SEGMENT_BYTES", "262144")];
    let mut nodes = cluster_with(&dir, 3, |_| Vec::new(), &small);
    let leading = primary(&nodes);
    write(&nodes[leading], 500, 10_000);
    let damaged = follower(&nodes);
    wait_for("a snapshot", || {
        nodes[damaged]
            .group()
            .filter(|group| group.snapshot_index > 0)
    });
    wait_for_one_state(&nodes);
    nodes[damaged].kill();
    let snapshots = files_in(&nodes[damaged].dir.join("snapshots"), "group-1-snapshot-");
    assert!(!snapshots.is_empty(), "a snapshot");
    // The log may not name the newest one yet.
    for snapshot in &snapshots {
        flip_a_bit(snapshot);
    }
    nodes[damaged].restart();
    wait_for_one_state(&nodes);
    (dir, nodes, damaged)
}

/// A state is no promise: the replica goes on voting and acknowledging, and asks its primary for another.
#[test]
#[ignore = "takes long"]
fn a_damaged_snapshot_is_repaired_from_the_primary() {
    let (_dir, mut nodes, damaged) = with_a_repaired_one();
    let leading = primary(&nodes);

    // And the repaired one counts: without it there is no majority.
    let other = (0..3)
        .find(|node| ![leading, damaged].contains(node))
        .expect("a third");
    nodes[other].kill();
    let leading = primary_among(&nodes, |node| node != other);
    assert_eq!(
        eventually_idempotent(nodes[leading].port, &["SET", "after", "1"]),
        ok()
    );
    nodes[other].restart();
    wait_for_one_state(&nodes);
    let leading = primary(&nodes);
    assert_eq!(
        ask(nodes[leading].port, &["GET", "after"]).expect("a reply"),
        bulk("1")
    );
    let last = bulk(&"v".repeat(10_000));
    assert_eq!(
        ask(nodes[leading].port, &["GET", "key-499"]).expect("a reply"),
        last
    );
}

/// With the third one away the primary has nobody else to hand over to.
#[test]
fn a_repaired_replica_can_lead() {
    let (_dir, mut nodes, damaged) = with_a_repaired_one();
    let leading = primary(&nodes);
    if leading != damaged {
        let third = (0..3)
            .find(|node| ![leading, damaged].contains(node))
            .expect("a third");
        nodes[third].kill();
        nodes[leading].signal("-TERM");
        wait_for("the repaired one to lead", || elected(&nodes[damaged]));
        wait_for("the other's end", || nodes[leading].ended());
        for node in [third, leading] {
            nodes[node].restart();
        }
        wait_for_one_state(&nodes);
    }
}

/// Each node has a flipped bit in its log, in its manifest and in its snapshot, and then all are killed.
#[test]
#[ignore = "takes long"]
fn running_nodes_repair_their_files_and_say_so() {
    let dir = TempDir::new();
    let small = [("KVORUM_TEST_SEGMENT_BYTES", "4194304")];
    let mut nodes = cluster_with(&dir, 3, |_| Vec::new(), &small);
    // Values that are longer than a piece of the check, until the log has outgrown its size.
    (0..12).for_each(|_| write(&nodes[primary(&nodes)], 5, 700_000));
    write(&nodes[primary(&nodes)], 3, 100);
    wait_for_one_state(&nodes);
    let status_of = |node: &Node| node.status()?.status;
    let counted = |node: &Node| status_of(node)?.counters.get("damaged_files").copied();
    // `from_end` chooses the file, and `count` is the number of such files if it matters.
    let flip_all = |folder: &str, prefix: &str, from_end: usize, count: Option<usize>| {
        let before = counted(&nodes[0]).expect("a counter");
        for node in &nodes {
            let path = wait_for(prefix, || {
                status_of(node).filter(|status| status.queues.log_bytes <= 32 << 20)?;
                let files = files_in(&node.dir.join(folder), prefix);
                count
                    .is_none_or(|count| files.len() == count)
                    .then_some(())?;
                files.into_iter().nth_back(from_end)
            });
            flip_at(&path, 100);
        }
        for node in &nodes {
            wait_for("the repair", || {
                status_of(node)
                    .filter(|status| status.counters["damaged_files"] > before && !status.repairing)
            });
        }
    };
    // The last file of the log is made ahead, and holds nothing.
    flip_all("lane-0", "wal-", 1, None);
    flip_all("snapshots", "group-1-snapshot-", 0, Some(1));
    flip_all("", "MANIFEST", 0, None);
    let cluster = format!("--cluster={}", nodes[0].http());
    let status = succeeds(&["ctl", &cluster, "status"]);
    assert!(
        status.contains("check the disk of node 2, which has found 3 damaged files"),
        "{status}"
    );
    wait_for("the timeline", || {
        let timeline: serde_json::Value = get(&nodes[0].http(), "/api/v1/timeline").ok()?;
        timeline.to_string().find("Node 3: log segment")
    });

    nodes.iter_mut().for_each(Node::kill);
    nodes.iter_mut().for_each(Node::restart);
    wait_for_one_state(&nodes);
    assert!(nodes.iter().all(|node| counted(node) == Some(0)));
    let port = nodes[primary(&nodes)].port;
    for (key, len) in [("key-2", 100), ("key-4", 700_000)] {
        assert_eq!(
            eventually_idempotent(port, &["STRLEN", key]),
            Reply::Integer(len)
        );
    }
}

//! Full memory and full disks: the status warns first and names the fault, and the remedy loses nothing.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use super::control_groups::ControlGroups;
use crate::operations::node_states::{ALL_WELL, wait_for_status};
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{BUILT, TempDir, free_port, succeeds, wait_for};
use crate::support::resp::{Client, Reply, bulk, ok, request};
use crate::support::retry::{eventually, eventually_idempotent};
use crate::topology::membership::join;
use crate::topology::moves::orders;

/// Writes numbered keys until a write is refused, and remembers which it has.
struct Filler {
    port: u16,
    value: String,
    count: usize,
}

impl Filler {
    fn new(node: &Node, value_bytes: usize) -> Self {
        Self {
            port: node.redis_port(),
            value: "v".repeat(value_bytes),
            count: 0,
        }
    }

    /// Adds up to so many keys. `Err` is the refusal.
    fn add(&mut self, keys: usize) -> Result<(), String> {
        let mut client = Client::connect(self.port).unwrap();
        for _ in 0..keys {
            match client
                .query(&["SET", &format!("key:{}", self.count), &self.value])
                .unwrap()
            {
                Reply::Error(text) => return Err(text),
                _ => self.count += 1,
            }
        }
        Ok(())
    }

    /// Writes until the status has this warning, and on until it names the fault, with this refusal.
    fn fill(&mut self, node: &Node, [warning, fault, refusal]: [&str; 3]) {
        let says = |text| succeeds(&["ctl", "--cluster", &node.http(), "status"]).contains(text);
        while !says(warning) {
            self.add(10).expect("a warning comes first");
        }
        let mut refusals_in_a_row = 0;
        wait_for(fault, || {
            let (before, text) = (self.count, self.add(usize::MAX).unwrap_err());
            // Compaction may bring some room back.
            refusals_in_a_row = if self.count == before {
                refusals_in_a_row + 1
            } else {
                0
            };
            std::thread::sleep(std::time::Duration::from_millis(100));
            (refusals_in_a_row > 20 && text.starts_with(refusal) && says(fault)).then_some(())
        });
    }

    fn assert_has(&self, from: usize) {
        for key in from..self.count {
            assert!(
                eventually(self.port, &["GET", &format!("key:{key}")]) == bulk(&self.value),
                "key {key}"
            );
        }
    }
}

fn a_fourth_node_ends_oom(is_ordered: bool) {
    let dir = TempDir::new();
    let mut nodes = cluster_of(&dir, 3, 3, |_| vec!["--max-memory=16mb".to_owned()], &[]);
    if is_ordered {
        orders(&nodes, &["ranges", "order"]);
    }
    let mut filler = Filler::new(&nodes[0], 32 << 10);
    filler.fill(&nodes[0], ["LOW ON MEMORY", "OUT OF MEMORY", "OOM"]);
    nodes.push(join(&dir, &nodes, "four", &["--max-memory=16mb"]));
    wait_for_status(&nodes[0].http(), &["4 shards", ALL_WELL]);
    assert_eq!(filler.add(30), Ok(()));
    filler.assert_has(0);
    wait_for("keys in every shard", || {
        let groups = nodes
            .iter()
            .filter_map(|node| node.status()?.status)
            .flat_map(|status| status.groups);
        groups
            .map(|group| group.keys)
            .min()
            .filter(|keys| *keys > 0)
    });
}

#[test]
#[ignore = "takes long"]
fn a_fourth_node_ends_oom_of_hashed_keys() {
    a_fourth_node_ends_oom(false);
}

#[test]
#[ignore = "takes long"]
fn a_fourth_node_ends_oom_of_ordered_keys() {
    a_fourth_node_ends_oom(true);
}

/// Three nodes that run this program, made a cluster with so many shards.
pub(super) fn three_nodes(dir: &TempDir, binary: &str, shards: &str) -> Vec<Node> {
    let start = |port| {
        Node::start_binary(
            binary.as_ref(),
            dir.path().join(format!("node-{port}")),
            port,
            &[],
            &[],
        )
    };
    let nodes: Vec<_> = (free_port(3)..).take(3).map(start).collect();
    succeeds(&[
        "ctl",
        "init",
        "--shards",
        shards,
        "--nodes",
        &nodes.iter().map(Node::http).collect::<Vec<_>>().join(","),
    ]);
    nodes.iter().for_each(Node::wait_until_ready);
    nodes
}

/// A program that runs a shell command, in which `$5` is the data directory, and then becomes the node.
pub(super) fn wrapped(dir: &TempDir, shell: &str, command: &str) -> String {
    let path = dir.path().join("wrapped");
    fs::write(
        &path,
        format!("#!/bin/sh\nexec {shell} -ec '{command}; exec \"$0\" \"$@\"' '{BUILT}' \"$@\"\n"),
    )
    .unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o700)).unwrap();
    path.to_str().unwrap().to_owned()
}

#[test]
#[ignore = "takes long"]
fn a_node_that_died_full_stops_no_writes_after_a_flush() {
    let dir = TempDir::new();
    let mut nodes = cluster_of(&dir, 3, 3, |_| vec!["--max-memory=2mb".to_owned()], &[]);
    let mut filler = Filler::new(&nodes[0], 4 << 10);
    filler.fill(&nodes[0], ["LOW ON MEMORY", "OUT OF MEMORY", "OOM"]);
    nodes[2].kill();
    assert_eq!(eventually_idempotent(filler.port, &["FLUSHALL"]), ok());
    wait_for("writes", || filler.add(10).ok());
}

#[test]
#[ignore = "takes long"]
fn a_node_that_died_full_stops_no_writes_after_maxmemory_is_raised() {
    let dir = TempDir::new();
    let mut nodes = cluster_of(&dir, 3, 3, |_| vec!["--max-memory=4mb".to_owned()], &[]);
    let mut filler = Filler::new(&nodes[0], 4 << 10);
    let port = filler.port;
    let set_limit = |limit| {
        assert_eq!(
            eventually(port, &["CONFIG", "SET", "maxmemory", limit]),
            ok()
        );
    };
    set_limit("2mb");
    filler.fill(&nodes[0], ["LOW ON MEMORY", "OUT OF MEMORY", "OOM"]);
    nodes[2].kill();
    // Each step adds 1.2 MB, which the limit before it has no room for.
    for limit in ["default", "8mb"] {
        set_limit(limit);
        let goal = filler.count + 300;
        wait_for("writes", || filler.add(goal - filler.count).ok());
    }
    filler.assert_has(0);
}

#[test]
fn shards_auto_keeps_its_one_shard_when_a_node_joins() {
    let dir = TempDir::new();
    let nodes = three_nodes(&dir, BUILT, "auto");
    let mut filler = Filler::new(&nodes[0], 10);
    filler.add(50).unwrap();
    wait_for_status(&nodes[0].http(), &["1 shard,", ALL_WELL]);
    let _fourth = join(&dir, &nodes, "four", &[]);
    // The balancer looks once a second.
    std::thread::sleep(std::time::Duration::from_secs(3));
    wait_for_status(&nodes[0].http(), &["4 nodes", "1 shard,", ALL_WELL]);
    filler.assert_has(0);
}

const DISK_WORDS: [&str; 3] = ["LOW ON DISK SPACE", "OUT OF DISK SPACE", "MISCONF"];

fn back_up_and_delete_half(dir: &TempDir, node: &Node, filler: &mut Filler) {
    filler.assert_has(0);
    succeeds(&[
        "ctl",
        "--cluster",
        &node.http(),
        "backup",
        "--to",
        dir.path().join("backups").to_str().unwrap(),
    ]);
    let half = filler.count / 2;
    for key in 0..half {
        assert_eq!(
            eventually(filler.port, &["DEL", &format!("key:{key}")]),
            Reply::Integer(1)
        );
    }
    wait_for("writes", || filler.add(10).ok());
    filler.assert_has(half);
}

#[test]
#[ignore = "takes long"]
fn with_all_disks_full_nodes_restart_elect_read_back_up_and_delete() {
    let dir = TempDir::new();
    let small = [
        ("KVORUM_TEST_SEGMENT_BYTES", "1048576"),
        ("KVORUM_TEST_DISK_BYTES", "20000000"),
    ];
    let mut nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &small);
    let mut filler = Filler::new(&nodes[0], 20 << 10);
    filler.fill(&nodes[0], DISK_WORDS);
    nodes.iter_mut().for_each(Node::kill);
    nodes.iter_mut().for_each(Node::restart);
    nodes.iter().for_each(Node::wait_until_ready);
    back_up_and_delete_half(&dir, &nodes[0], &mut filler);
}

#[test]
#[ignore = "needs root, to mount small file systems"]
fn real_disks_fill_up_and_flushall_works_without_a_free_byte() {
    let dir = TempDir::new();
    let binary = wrapped(
        &dir,
        "unshare --mount sh",
        "mkdir \"$5\"; mount -t tmpfs -o size=400m none \"$5\"",
    );
    let nodes = three_nodes(&dir, &binary, "3");
    let mut filler = Filler::new(&nodes[0], 512 << 10);
    filler.fill(&nodes[0], DISK_WORDS);
    back_up_and_delete_half(&dir, &nodes[0], &mut filler);
    filler.fill(&nodes[0], DISK_WORDS);
    for node in &nodes {
        let mut other = fs::File::create(format!(
            "/proc/{}/root{}/other",
            node.pid(),
            node.dir.display()
        ))
        .unwrap();
        assert!(std::io::copy(&mut std::io::repeat(1), &mut other).is_err());
    }
    assert_eq!(eventually_idempotent(filler.port, &["FLUSHALL"]), ok());
    wait_for("writes", || filler.add(10).ok());
}

/// Sends pipelines of SETs, and counts the OOM replies.
fn flood(port: u16, keys: std::ops::Range<usize>, value: &str) -> usize {
    let (mut client, mut refused) = (Client::connect(port).unwrap(), 0);
    for chunk in keys.collect::<Vec<_>>().chunks(200) {
        let sets: Vec<_> = chunk
            .iter()
            .map(|key| request(&["SET", &format!("key:{key}"), value]))
            .collect();
        client.send_bytes(&sets.concat()).unwrap();
        let replies = chunk.iter().map(|_| client.reply().unwrap());
        refused += replies
            .filter(|reply| matches!(reply, Reply::Error(text) if text.starts_with("OOM")))
            .count();
    }
    refused
}

#[test]
#[ignore = "needs root, to make control groups"]
fn nodes_with_512_mib_survive_being_filled() {
    let (dir, groups) = (TempDir::new(), ControlGroups::new());
    let mut nodes = three_nodes(&dir, &groups.program(&dir, 512), "3");
    let (port, value) = (nodes[0].redis_port(), "v".repeat(4200));
    let fill = |keys: usize| {
        let value = &value;
        std::thread::scope(|scope| {
            let clients: Vec<_> = (0..20)
                .map(|at| scope.spawn(move || flood(port, at * keys..(at + 1) * keys, value)))
                .collect();
            clients
                .into_iter()
                .map(|client| client.join().unwrap())
                .sum::<usize>()
        })
    };
    // The backup leaves a view, which keeps every value that is then written over.
    fill(2000);
    succeeds(&[
        "ctl",
        "--cluster",
        &nodes[0].http(),
        "backup",
        "--to",
        dir.path().join("backups").to_str().unwrap(),
    ]);
    assert!(fill(2000) + fill(2500) > 0);
    for node in &mut nodes {
        assert_eq!(node.ended(), None, "{}", node.said());
        let status = fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
        println!(
            "{}",
            status
                .lines()
                .find(|line| line.starts_with("VmHWM"))
                .unwrap()
        );
    }
    nodes[0].kill();
    nodes[0].restart();
    nodes[0].wait_until_ready();
    assert!(eventually(port, &["GET", "key:0"]) == bulk(&value));
}

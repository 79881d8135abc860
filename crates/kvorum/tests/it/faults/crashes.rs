//! A command that kills every node that applies it. These tests follow docs/operate/crashes.md.

use crate::operations::node_states::{ALL_WELL, wait_for_status};
use crate::releases::hold;
use crate::releases::upgrade::assert_equal_replicas;
use crate::resources::control_groups::ControlGroups;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{BUILT, TempDir, refused, succeeds, wait_for};
use crate::support::resp::{Client, Reply, ask, bulk, ok, request};
use crate::topology::moves::orders;

/// A key of shard 1, as `b` is. `c` and `a` lie in the other two.
const POISON: &str = "{b}poison";

fn cluster_with_bug(dir: &TempDir, bug: &str) -> Vec<Node> {
    let nodes = cluster_of(dir, 3, 3, |_| Vec::new(), &[("KVORUM_TEST_PANIC", bug)]);
    assert_eq!(served(&nodes[0], "MSET a 1 b 1 c 1"), ok());
    assert_eq!(served(&nodes[0], "EXISTS a b c"), Reply::Integer(3));
    nodes
}

/// Repeats a request while its shard has no primary.
fn served(node: &Node, line: &str) -> Reply {
    wait_for(line, || {
        ask(node.redis_port(), &Vec::from_iter(line.split(' ')))
            .ok()
            .filter(|reply| !matches!(reply, Reply::Error(_)))
    })
}

fn send(port: u16, lines: &[&str]) -> Client {
    let mut client = Client::connect(port).unwrap();
    let requests = lines
        .iter()
        .flat_map(|line| request(&Vec::from_iter(line.split(' '))));
    client.send_bytes(&Vec::from_iter(requests)).unwrap();
    client
}

fn restart_the_dead(nodes: &mut [Node]) {
    nodes.iter_mut().for_each(|node| {
        if node.ended().is_some() {
            node.spawn();
        }
    });
}

/// Does what a supervisor does, until all nodes have paused shard 1. Returns the entry.
fn supervise(nodes: &mut [Node]) -> u64 {
    wait_for("paused replicas", || {
        restart_the_dead(nodes);
        let entries: Option<Vec<u64>> = nodes.iter().map(|node| node.group()?.paused_at).collect();
        Some(entries?[0])
    })
}

fn paused(node: &Node, line: &str, run: fn(&[&str]) -> String) -> String {
    run(&Vec::from_iter(
        format!("ctl --cluster {} paused {line}", node.http()).split(' '),
    ))
}

fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

fn restart_all(nodes: &mut [Node]) {
    nodes.iter_mut().for_each(Node::kill);
    nodes.iter_mut().for_each(Node::spawn);
    wait_for_status(&nodes[0].http(), &[ALL_WELL]);
}

#[test]
#[ignore = "takes long"]
fn a_command_that_panics_is_named_paused_and_skipped_alone() {
    let dir = TempDir::new();
    let nodes = &mut cluster_with_bug(&dir, "apply-panics");
    assert_has(
        &paused(
            &nodes[0],
            "skip --shard 1 --entry 5 --i-accept-loss",
            refused,
        ),
        "no replica of shard 1 is paused",
    );
    wait_for("the first primary", || nodes[0].leads().then_some(()));
    let _client = send(
        nodes[0].port,
        &["INCR b", &format!("HSET {POISON} f v"), "INCR b"],
    );
    let entry = supervise(nodes);

    let named = format!("shard 1, entry {entry}: HSET on \"{POISON}\"");
    assert_has(&paused(&nodes[0], "list", succeeds), &named);
    wait_for_status(
        &nodes[0].http(),
        &[
            "nodes 1, 2, 3 are PAUSED AT A COMMAND",
            "kvorum ctl paused list",
        ],
    );
    for node in &*nodes {
        node.wait_until_ready();
        assert_has(&node.said(), &named);
        assert_eq!(served(node, "MSET a 2 c 2"), ok());
    }
    assert_has(
        &paused(&nodes[0], "retry --shard 1", refused),
        "may have died again",
    );
    assert_eq!(supervise(nodes), entry);

    let skip = format!("skip --shard 1 --entry {entry}");
    assert_has(&paused(&nodes[0], &skip, refused), "add --i-accept-loss");
    assert_has(
        &paused(&nodes[0], &format!("{skip}0 --i-accept-loss"), refused),
        &named,
    );
    let skip = format!("{skip} --i-accept-loss");
    nodes[2].kill();
    assert_has(&paused(&nodes[0], &skip, refused), "--without-node 3");
    nodes[2].spawn();
    supervise(nodes);
    assert_has(&paused(&nodes[0], &skip, succeeds), "shard 1 serves again");

    for _ in 0..2 {
        assert_eq!(served(&nodes[1], "GET b"), bulk("3"));
        assert_eq!(
            served(&nodes[1], &format!("EXISTS {POISON}")),
            Reply::Integer(0)
        );
        assert_equal_replicas(nodes);
        assert_eq!(
            paused(&nodes[0], "list", succeeds)
                .matches("skipped")
                .count(),
            3
        );
        restart_all(nodes);
    }
}

#[test]
fn a_single_node_skips_a_command() {
    let dir = TempDir::new();
    let nodes = &mut cluster_of(
        &dir,
        1,
        1,
        |_| Vec::new(),
        &[("KVORUM_TEST_PANIC", "apply-panics")],
    );
    assert_eq!(served(&nodes[0], "SET b 1"), ok());
    let _client = send(
        nodes[0].redis_port(),
        &["MULTI", "INCR b", &format!("SADD {POISON} m"), "EXEC"],
    );
    let skip = format!(
        "skip --shard 1 --entry {} --i-accept-loss",
        supervise(nodes)
    );
    assert_has(&paused(&nodes[0], &skip, succeeds), "SADD");
    assert_eq!(served(&nodes[0], "GET b"), bulk("1"));
}

#[test]
#[ignore = "takes long"]
fn a_transaction_over_shards_is_skipped_whole_and_a_node_that_was_left_out_copies_the_state() {
    let dir = TempDir::new();
    let nodes = &mut cluster_with_bug(&dir, "apply-panics");
    let _client = send(
        nodes[0].redis_port(),
        &[&format!("MSET {POISON} 2 b 2 a 2 c 2")],
    );
    let skip = format!(
        "skip --shard 1 --entry {} --i-accept-loss --without-node 3",
        supervise(nodes)
    );
    nodes[2].kill();
    paused(&nodes[0], &skip, succeeds);
    assert_eq!(
        served(&nodes[1], "MGET a b c"),
        Reply::List(vec![bulk("1"); 3])
    );
    nodes[2].spawn();
    wait_for_status(&nodes[0].http(), &[ALL_WELL]);
    restart_all(nodes);
    assert_equal_replicas(nodes);
}

#[test]
#[ignore = "needs root, to make control groups"]
fn a_script_that_has_borrowed_nothing_is_skipped_after_the_kernel_has_killed_the_node() {
    let (dir, groups) = (TempDir::new(), ControlGroups::new());
    let bug = [("KVORUM_TEST_PANIC", "apply-exhausts-memory")];
    let nodes = &mut cluster_of(&dir, 1, 1, |_| Vec::new(), &bug);
    assert_eq!(served(&nodes[0], "SET b 1"), ok());
    nodes[0].binary = groups.program(&dir, 512).into();
    restart_all(nodes);
    let script = "redis.call('SET','b',2)redis.call('SET',KEYS[1],2)";
    let _client = send(
        nodes[0].redis_port(),
        &[&format!("EVAL {script} 1 {POISON}")],
    );
    let skip = format!(
        "skip --shard 1 --entry {} --i-accept-loss",
        supervise(nodes)
    );
    assert_has(&paused(&nodes[0], "list", succeeds), "lack of memory");
    paused(&nodes[0], &skip, succeeds);
    assert_eq!(served(&nodes[0], "GET b"), bulk("1"));
}

#[test]
#[ignore = "needs root, to make control groups"]
fn after_the_kernel_has_killed_them_one_node_with_more_memory_mends_all() {
    let (dir, groups) = (TempDir::new(), ControlGroups::new());
    let nodes = &mut cluster_with_bug(&dir, "apply-exhausts-memory");
    let binary = groups.program(&dir, 512);
    nodes
        .iter_mut()
        .for_each(|node| node.binary = binary.as_str().into());
    restart_all(nodes);
    wait_for("the first primary", || nodes[0].leads().then_some(()));
    let _client = send(
        nodes[0].redis_port(),
        &[&format!("MSET {POISON} 2 b 2 a 2 c 2")],
    );
    let skip = format!(
        "skip --shard 1 --entry {} --i-accept-loss",
        supervise(nodes)
    );
    assert_has(&paused(&nodes[0], "list", succeeds), "lack of memory");
    let refusal = paused(&nodes[0], &skip, refused);
    assert_has(&refusal, "could tear a transaction");
    assert_has(&refusal, "kvorum ctl restore");

    nodes[1].binary = BUILT.into();
    nodes[1].spawn();
    supervise(nodes);
    paused(&nodes[0], "retry --shard 1 --node 2", succeeds);
    wait_for_status(&nodes[0].http(), &[ALL_WELL]);
    assert_eq!(
        served(&nodes[0], "MGET a b c"),
        Reply::List(vec![bulk("2"); 3])
    );
    assert_equal_replicas(nodes);
    assert_has(&paused(&nodes[0], "list", succeeds), "no replica is paused");
}

#[test]
#[ignore = "takes long"]
fn a_command_that_was_once_applied_is_not_skipped() {
    let dir = TempDir::new();
    let nodes = &mut cluster_of(&dir, 1, 1, |_| Vec::new(), &[]);
    // So much follows that a start applies the command while it reads the log.
    let large = format!("SET b {}", "v".repeat(1 << 20));
    for line in [&format!("SET {POISON} 1")].into_iter().chain([&large; 12]) {
        assert_eq!(served(&nodes[0], line), ok());
    }
    nodes[0].environment = vec![("KVORUM_TEST_PANIC".into(), "apply-panics".into())];
    nodes[0].spawn();
    let skip = format!(
        "skip --shard 1 --entry {} --i-accept-loss",
        supervise(nodes)
    );
    assert_has(
        &paused(&nodes[0], &skip, refused),
        "it has applied the command",
    );
    nodes[0].environment.clear();
    nodes[0].spawn();
    supervise(nodes);
    paused(&nodes[0], "retry --shard 1", succeeds);
    assert_eq!(served(&nodes[0], &format!("GET {POISON}")), bulk("1"));
}

#[test]
#[ignore = "needs the released programs"]
fn an_upgrade_of_0_6_0_is_finished_beside_a_paused_shard() {
    let dir = TempDir::new();
    let nodes = &mut hold::start(&dir);
    orders(nodes, &["upgrade", "hold"]);
    for node in nodes.iter_mut() {
        node.binary = BUILT.into();
        node.environment
            .push(("KVORUM_TEST_PANIC".into(), "apply-panics".into()));
    }
    restart_all(nodes);
    let _client = send(nodes[0].redis_port(), &[&format!("SADD {POISON} m")]);
    supervise(nodes);
    let said = orders(nodes, &["upgrade", "finish"]);
    assert_has(&said, "not held");
    assert_has(&said, "shard 1  gets the level when its pause has ended");
}

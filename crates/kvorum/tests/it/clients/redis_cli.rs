//! What `redis-cli` shows of a server, asked of a router and of nodes.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use crate::clients::libraries::redis_cli;
use crate::requests::routers::Router;
use crate::support::nodes::cluster_of;
use crate::support::process::{Running, TempDir, wait_for};
use crate::support::resp::ok;
use crate::support::retry::eventually;

/// The first lines that it prints before it is ended.
fn first_lines(port: u16, arguments: &[&str], count: usize) -> Vec<String> {
    let child = Command::new("redis-cli")
        .args(["-p", &port.to_string()])
        .args(arguments)
        .stdout(Stdio::piped())
        .spawn()
        .expect("started");
    let mut cli = Running { child };
    let lines = BufReader::new(cli.child.stdout.take().expect("a pipe")).lines();
    lines
        .take(count)
        .map(|line| line.expect("a line"))
        .collect()
}

#[test]
#[ignore = "needs Redis"]
fn redis_cli_looks_at_a_router_and_at_nodes() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    let router = Router::start(&dir, &nodes, &[]);
    let ask = |arguments: &[&str]| redis_cli(router.port, arguments);
    let cli = |arguments: &[&str]| ask(arguments).expect("an answer");
    for number in 0..200 {
        cli(&["SET", &format!("key:{number}"), "a value"]);
    }
    cli(&["SET", "long", &"x".repeat(5000)]);
    cli(&["RPUSH", "a list", "1", "2", "3"]);
    cli(&["HSET", "a hash", "a", "1", "b", "2"]);
    cli(&["SADD", "a set", "a"]);
    cli(&["ZADD", "sorted", "1", "a", "2", "b", "3", "c", "4", "d"]);

    let keys = cli(&["--scan", "--pattern", "key:*"]);
    assert_eq!(keys.lines().count(), 200, "{keys}");

    let said = cli(&["--bigkeys"]);
    for wanted in [
        "Sampled 205 keys in the keyspace!",
        "\"long\"' has 5000 bytes",
        "\"a list\"' has 3 items",
        "\"a hash\"' has 2 fields",
        "\"a set\"' has 1 members",
        "\"sorted\"' has 4 members",
    ] {
        assert!(said.contains(wanted), "{wanted}: {said}");
    }
    let said = cli(&["--memkeys"]);
    assert!(said.contains("Sampled 205 keys in the keyspace!"), "{said}");
    assert!(
        said.lines()
            .any(|line| line.contains("\"long\"' has 5") && line.ends_with(" bytes")),
        "{said}"
    );

    can_be_measured(router.port, 205);
    can_be_measured(nodes[0].redis_port(), 205);
    let said = redis_cli(nodes[0].redis_port(), &["--bigkeys"]).expect("an answer");
    assert!(said.contains("Sampled 205 keys in the keyspace!"), "{said}");

    // Nothing is evicted, so nobody counts what is hot.
    let refusal = ask(&["--hotkeys"]).expect_err("refused");
    assert!(
        refusal.contains("An LFU maxmemory policy is not selected"),
        "{refusal}"
    );

    // A node tells of the shards that it is primary of; together they have everything.
    let mut keys = 0;
    for node in &nodes {
        let cli = |arguments: &[&str]| redis_cli(node.port, arguments).expect("an answer");
        let own = cli(&["--scan"]).lines().count();
        for command in ["--bigkeys", "--memkeys"] {
            let said = cli(&[command]);
            let wanted = format!("Sampled {own} keys in the keyspace!");
            assert!(said.contains(&wanted), "{wanted}: {said}");
        }
        can_be_measured(node.port, own);
        keys += own;
    }
    assert_eq!(keys, 205);
}

#[test]
#[ignore = "needs Redis"]
fn redis_cli_finds_two_replicas_of_each_primary() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    let primaries = |port: u16| {
        let said = redis_cli(port, &["--cluster", "info", &format!("127.0.0.1:{port}")]).ok()?;
        let lines = said.lines().filter(|line| line.contains(" slots | "));
        Some(Vec::from_iter(lines.map(str::to_owned)))
    };
    for port in [nodes[0].port, nodes[1].port + 50] {
        let lines = wait_for("a shard at each node", || {
            let is_even = |line: &String| line.contains("| 546");
            primaries(port).filter(|lines| lines.len() == 3 && lines.iter().all(is_even))
        });
        assert!(
            lines.iter().all(|line| line.contains("| 2 slaves")),
            "{lines:?}"
        );
    }
}

#[test]
#[ignore = "needs Redis"]
fn redis_cli_counts_no_keys_at_nodes_that_lead_no_shard() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 1, |_| Vec::new(), &[]);
    assert_eq!(eventually(nodes[0].redis_port(), &["SET", "a", "1"]), ok());
    for node in &nodes {
        let address = format!("127.0.0.1:{}", node.port);
        let said = redis_cli(node.port, &["--cluster", "info", &address]).expect("an answer");
        let lines = [
            "1 keys | 16384 slots | 2 slaves",
            "0 keys | 0 slots | 0 slaves",
        ];
        assert_eq!(
            lines.map(|line| said.matches(line).count()),
            [1, 2],
            "{said}"
        );
        assert_eq!(redis_cli(node.port, &["-c", "DBSIZE"]).as_deref(), Ok("1"));
    }
}

/// How fast it is, and what it has and does; it has so many keys.
fn can_be_measured(port: u16, keys: usize) {
    // Where it is no terminal it ends by itself: least, most and mean milliseconds, and how many there were.
    let said = redis_cli(port, &["--latency", "-i", "0.3"]).expect("an answer");
    let figures: Vec<f64> = said
        .split(' ')
        .map(|figure| figure.parse().expect("a figure"))
        .collect();
    assert!(
        figures.len() == 4 && figures[0] <= figures[2] && figures[3] >= 1.0,
        "{said}"
    );

    // Keys, memory, clients, blocked ones, requests with those since the last line, connections.
    let lines = first_lines(port, &["--stat", "-i", "0.01"], 4);
    assert!(lines[1].starts_with("keys       mem "), "{lines:?}");
    let keys = &keys.to_string()[..];
    for line in &lines[2..] {
        let figures: Vec<&str> = line.split_whitespace().collect();
        assert_eq!((figures.len(), figures[0]), (7, keys), "{lines:?}");
        assert!(
            figures[1] != "0B" && figures[2] != "0" && figures[4] != "0",
            "{lines:?}"
        );
    }
}

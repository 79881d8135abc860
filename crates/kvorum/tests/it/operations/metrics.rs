//! What nodes and routers tell Prometheus and Redis tools of the commands that they have answered.

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::requests::routers::Router;
use crate::support::nodes::{Node, cluster, primary, wait_for_one_state};
use crate::support::process::{TempDir, wait_for};
use crate::support::resp::{Client, Reply, ok};
use crate::support::retry::eventually_idempotent;

/// The page under `/metrics`.
pub(crate) fn page(http: &str) -> Option<String> {
    let mut stream = TcpStream::connect(http).ok()?;
    stream
        .write_all(b"GET /metrics HTTP/1.0\r\nhost: 127.0.0.1\r\n\r\n")
        .ok()?;
    let mut text = String::new();
    stream.read_to_string(&mut text).ok()?;
    assert!(text.starts_with("HTTP/1.0 200"), "{text}");
    Some(text.split_once("\r\n\r\n")?.1.to_owned())
}

/// A number of the page.
pub(crate) fn figure(page: &str, name: &str) -> Option<f64> {
    let row = page.lines().find_map(|line| line.strip_prefix(name))?;
    row.trim().parse().ok()
}

/// Waits until the page has this number: what was answered last is counted when its turn is over.
fn wait_for_figure(http: &str, name: &str, expected: f64) -> String {
    wait_for(&format!("{name} {expected}"), || {
        page(http).filter(|page| figure(page, name) == Some(expected))
    })
}

/// Ten writes, five reads, and three requests that are refused.
fn work(port: u16) -> Client {
    let mut client = Client::connect(port).expect("connected");
    for number in 0..10 {
        let reply = client.query(&["SET", "{a}key", &number.to_string()]);
        assert_eq!(reply.expect("a reply"), ok());
    }
    for _ in 0..5 {
        client.query(&["GET", "{a}key"]).expect("a reply");
    }
    for words in [
        &["INCR"][..],
        &["NOSUCH"],
        &["SETRANGE", "{a}key", "-1", "x"],
    ] {
        assert!(
            matches!(client.query(words), Ok(Reply::Error(_))),
            "{words:?}"
        );
    }
    client
}

fn info(client: &mut Client, section: &str) -> String {
    match client.query(&["INFO", section]) {
        Ok(Reply::Bulk(Some(text))) => text,
        other => panic!("INFO {section}: {other:?}"),
    }
}

#[test]
fn commands_are_counted_by_name_outcome_and_time() {
    let dir = TempDir::new();
    let nodes = cluster(&dir, 1);
    let mut client = work(nodes[0].port);
    let http = nodes[0].http();
    let refused = "kvorum_commands_total{command=\"setrange\",outcome=\"refused\"}";
    let page = wait_for_figure(&http, refused, 1.0);
    for (name, expected) in [
        (
            "kvorum_commands_total{command=\"set\",outcome=\"ok\"}",
            10.0,
        ),
        ("kvorum_commands_total{command=\"get\",outcome=\"ok\"}", 5.0),
        (
            "kvorum_commands_total{command=\"other\",outcome=\"refused\"}",
            2.0,
        ),
        ("kvorum_command_seconds_count{command=\"set\"}", 10.0),
        ("kvorum_errors_total{reason=\"ERR\"}", 3.0),
        ("kvorum_shard_primary{shard=\"1\"}", 1.0),
        ("kvorum_ready", 1.0),
    ] {
        assert_eq!(figure(&page, name), Some(expected), "{name} in\n{page}");
    }
    // Each write waited for a sync, so it took some time, and no longer than this test.
    let seconds = figure(&page, "kvorum_command_seconds_sum{command=\"set\"}").expect("a sum");
    assert!(seconds > 0.0 && seconds < 600.0, "{seconds}");
    assert!(figure(&page, "process_open_fds").is_some_and(|files| files > 3.0));
    let stats = info(&mut client, "commandstats");
    assert!(stats.contains("cmdstat_set:calls=10,usec="), "{stats}");
    assert!(info(&mut client, "errorstats").contains("errorstat_ERR:count=3"));
    assert!(info(&mut client, "latencystats").contains("latency_percentiles_usec_get:p50="));
}

#[test]
fn a_router_counts_as_a_node_does() {
    let dir = TempDir::new();
    let nodes = cluster(&dir, 1);
    let router = Router::start(&dir, &nodes, &[]);
    let http = format!("127.0.0.1:{}", router.port + 1);
    let mut client = work(router.port);
    let refused = "kvorum_router_commands_total{command=\"setrange\",outcome=\"refused\"}";
    let page = wait_for_figure(&http, refused, 1.0);
    for (name, expected) in [
        (
            "kvorum_router_commands_total{command=\"set\",outcome=\"ok\"}",
            10.0,
        ),
        ("kvorum_router_command_seconds_count{command=\"get\"}", 5.0),
        ("kvorum_router_errors_total{reason=\"ERR\"}", 3.0),
    ] {
        assert_eq!(figure(&page, name), Some(expected), "{name} in\n{page}");
    }
    assert!(info(&mut client, "commandstats").contains("cmdstat_set:calls=10,usec="));
}

#[test]
fn replaying_the_own_log_is_no_replication() {
    let dir = TempDir::new();
    let mut nodes = cluster(&dir, 2);
    // Of two nodes both have an acknowledged write on their disks.
    let write = |port| {
        assert_eq!(eventually_idempotent(port, &["SET", "a", "1"]), ok());
    };
    let replicated = |node: &Node| {
        wait_for("the counter", || {
            figure(&page(&node.http())?, "kvorum_replicated_total")
        })
    };
    write(nodes[0].port);
    let replica = 1 - primary(&nodes);
    nodes[replica].restart();
    wait_for_one_state(&nodes);
    assert_eq!(replicated(&nodes[replica]), 0.0);
    let before: f64 = nodes.iter().map(replicated).sum();
    write(nodes[0].port);
    wait_for("a new write to count", || {
        (nodes.iter().map(replicated).sum::<f64>() > before).then_some(())
    });
}

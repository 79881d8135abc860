//! The port at which a node is one Redis: where it is, when it is open, and what is counted of it.

use std::net::TcpListener;

use kvorum_server::control::client::get;
use kvorum_server::control::overview::Overview;

use crate::operations::node_states::wait_for_status;
use crate::support::nodes::{Node, cluster, cluster_of, primary};
use crate::support::process::{TempDir, free_port, refused, succeeds, wait_for};
use crate::support::resp::{Client, Reply, ask, bulk, ok};
use crate::support::retry::eventually;
use crate::topology::cluster::Up;
use crate::topology::membership::join;

#[test]
#[ignore = "takes long"]
fn up_names_the_ports_and_leaves_the_router_its_own() {
    let (dir, port) = (TempDir::new(), free_port(4));
    let up = Up::launch(&dir, port, 3, &["--router-port", &(port + 153).to_string()]);
    let [first, second] = [151, 152].map(|offset| format!("127.0.0.1:{}", port + offset));
    let line = format!("one Redis at each of {first}, {second}\n");
    assert!(up.said().contains(&line), "{}", up.said());
    wait_for_status(&second, &[&line]);
    assert_eq!(eventually(port + 151, &["MSET", "a", "1", "b", "2"]), ok());
    assert_eq!(eventually(port + 153, &["GET", "a"]), bulk("1"));
    up.interrupt();
}

#[test]
fn a_default_port_that_is_taken_is_a_warning_and_a_chosen_one_an_error() {
    let (dir, port) = (TempDir::new(), free_port(2));
    let [own, taken, chosen] = [0, 150, 1].map(|offset| format!("127.0.0.1:{}", port + offset));
    let _other = TcpListener::bind(&taken).expect("a free port");
    let mut node = Node::start(dir.path().join("node"), port);
    succeeds(&["ctl", "init", "--shards=3", "--nodes", &node.http()]);
    assert_eq!(eventually(port, &["SET", "a", "1"]), ok());
    assert_eq!(node.status().expect("a status").redis, None);
    wait_for("the warning", || {
        node.said().find("without its one-Redis port")
    });
    node.kill();

    let data = node.dir.to_str().expect("text");
    let said = refused(&[
        "node",
        "--dir",
        data,
        "--listen",
        &own,
        "--redis-listen",
        &taken,
    ]);
    assert!(said.contains("(--redis-listen)"), "{said}");

    let node = Node::start_with(data.into(), port, &[], &[("KVORUM_REDIS_LISTEN", &chosen)]);
    assert_eq!(eventually(port + 1, &["GET", "a"]), bulk("1"));
    assert_eq!(node.status().expect("a status").redis, Some(chosen));
}

#[test]
fn a_node_that_stops_takes_no_new_clients_and_answers_what_it_passed_on() {
    let dir = TempDir::new();
    let nodes = cluster(&dir, 1);
    let mut spare = spare(&dir, &nodes);
    let mut client = Client::connect(spare.redis_port()).expect("connected");
    assert_eq!(client.query(&["SET", "a", "1"]).expect("a reply"), ok());
    nodes[0].signal("-STOP");
    client.send(&["GET", "a"]).expect("sent");
    wait_for("a request on its way", || {
        (spare.status()?.status?.routing.requests_waiting > 0).then_some(())
    });
    spare.signal("-TERM");
    wait_for("a closed port", || {
        Client::connect(spare.redis_port()).err()
    });
    nodes[0].signal("-CONT");
    assert_eq!(client.reply().expect("a reply"), bulk("1"));
    assert!(spare.end().success());
}

/// One more node for a cluster of one shard. It gets no replica, so it is never the primary.
pub(crate) fn spare(dir: &TempDir, nodes: &[Node]) -> Node {
    let node = join(dir, nodes, "spare", &[]);
    eventually(node.redis_port(), &["DBSIZE"]);
    node
}

#[test]
#[ignore = "takes long"]
fn a_request_that_is_passed_on_counts_once_and_a_link_is_no_client() {
    let dir = TempDir::new();
    // An election would have requests sent again.
    let nodes = cluster_of(&dir, 2, 1, |_| vec!["--election-ms=3000".to_owned()], &[]);
    let entrance = &nodes[1 - primary(&nodes)];
    let status = |node: &Node| {
        node.status()
            .and_then(|process| process.status)
            .expect("a status")
    };
    let mut client = Client::connect(entrance.redis_port()).expect("connected");
    for _ in 0..20 {
        assert_eq!(client.query(&["SET", "a", "1"]).expect("a reply"), ok());
        assert_eq!(client.query(&["GET", "a"]).expect("a reply"), bulk("1"));
    }
    let total = |name: &str| {
        nodes
            .iter()
            .map(|node| status(node).counters[name])
            .sum::<u64>()
    };
    wait_for("the counters", || {
        (total("reads") >= 20 && status(entrance).routing.counters["sent"] >= 20).then_some(())
    });
    assert_eq!((total("reads"), total("writes")), (20, 20));
    wait_for("one client and no router", || {
        let overview: Overview = get(&entrance.http(), "/api/v1/overview").ok()?;
        let clients: u64 = overview.nodes.iter().map(|node| node.clients).sum();
        (clients == 1 && overview.routers.is_empty()).then_some(())
    });
}

#[test]
fn local_reads_are_set_for_the_cluster_and_show_the_writes_of_a_pool() {
    let (dir, port) = (TempDir::new(), free_port(4));
    let up = Up::launch_in(&[("KVORUM_LOCAL_READS", "1=200")], &dir, port, 3, &[]);
    let [first, second] = [151, 152].map(|offset| port + offset);
    let setting = |port| eventually(port, &["CONFIG", "GET", "local-reads"]);
    let is = |value| Reply::List(vec![bulk("local-reads"), bulk(value)]);
    assert_eq!(setting(second), is("1=200"));
    let refusal = ask(first, &["CONFIG", "SET", "local-reads", "yes"]);
    assert!(
        format!("{refusal:?}").contains("as in 0=100"),
        "{refusal:?}"
    );
    let set = ["CONFIG", "SET", "local-reads", "0=60000"];
    assert_eq!(eventually(first, &set), ok());
    wait_for("the setting", || {
        (setting(second) == is("0=60000")).then_some(())
    });

    let connect = || Client::connect(second).expect("a connection");
    let (mut writer, mut reader) = (connect(), connect());
    for number in 0..30 {
        let (key, value) = (format!("k{}", number % 6), number.to_string());
        assert_eq!(writer.query(&["SET", &key, &value]).expect("a reply"), ok());
        for _ in 0..5 {
            assert_eq!(reader.query(&["GET", &key]).expect("a reply"), bulk(&value));
        }
    }
    let Ok(Reply::Bulk(Some(info))) = reader.query(&["INFO", "stats"]) else {
        panic!("no text");
    };
    let count = info
        .lines()
        .find_map(|line| line.strip_prefix("local_reads:"));
    let count: u32 = count.expect("a count").parse().expect("a number");
    assert!(
        (1..=120).contains(&count),
        "the first read of each value asks: {count}"
    );
    up.interrupt();
}

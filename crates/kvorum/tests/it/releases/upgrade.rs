//! A cluster of the previous release is upgraded node by node, under load.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::clients::libraries::run;
use crate::operations::node_states::wait_for_status;
use crate::releases::data::released;
use crate::requests::routers::Router;
use crate::support::load::{Load, Manner};
use crate::support::nodes::{Node, wait_for_release_level};
use crate::support::process::{
    BUILT, TIMEOUT, TempDir, command_for, free_port, succeeds, wait_for,
};
use crate::support::resp::{Client, Reply, bulk, ok};
use crate::support::retry::eventually;
use crate::topology::moves::{orders, wait_until_settled};
use crate::transactions::flat;

/// A key of each of the three shards.
const TAGS: [&str; 3] = ["b", "c", "a"];

/// A load begins with keys that are absent.
fn remove_keys(port: u16) {
    let Reply::List(keys) = eventually(port, &["KEYS", "*"]) else {
        panic!("no list of keys");
    };
    for key in keys {
        eventually(port, &["DEL", &flat(&key)]);
    }
}

pub(super) fn replace(node: &mut Node, binary: &Path, load: &Load) {
    let http = node.http();
    succeeds(&[
        "ctl",
        "--cluster",
        &http,
        "nodes",
        "can-stop",
        &http,
        "--wait=2m",
    ]);
    node.signal("-TERM");
    assert!(node.end().success(), "{}", node.said());
    load.wait_for_more(100);
    node.binary = binary.to_owned();
    node.restart();
    node.wait_until_ready();
    load.wait_for_more(300);
}

/// Waits until the replicas of each shard have applied the same; then their states must be equal.
pub(crate) fn assert_equal_replicas(nodes: &[Node]) {
    wait_for("replicas that have applied the same", || {
        let mut hashes: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
        for node in nodes {
            for group in node.status()?.status?.groups {
                hashes
                    .entry((group.group, group.applied))
                    .or_default()
                    .insert(group.state_hash);
            }
        }
        assert!(
            hashes.values().all(|hashes| hashes.len() == 1),
            "{hashes:?}"
        );
        (hashes.len() == TAGS.len()).then_some(())
    });
    for said in nodes.iter().map(Node::said) {
        assert!(!said.contains("disagree"), "{said}");
    }
}

/// A client at each port waits in each shard and listens; a client at the next port serves it.
fn wait_and_listen(ports: &[u16]) {
    let connect = |port: &u16| Client::connect_with_timeout(*port, TIMEOUT).expect("connected");
    for (here, there) in ports.iter().zip(ports.iter().cycle().skip(1)) {
        let [mut waiter, mut neighbour, mut other] = [here, here, there].map(connect);
        let over_shards = TAGS.map(|key| (key, TAGS.to_vec()));
        for (key, keys) in TAGS
            .map(|key| (key, vec![key]))
            .into_iter()
            .chain(over_shards)
        {
            waiter
                .send(&[&["BLPOP"], &keys[..], &["0"]].concat())
                .expect("sent");
            assert_eq!(
                neighbour.query(&["LLEN", key]).expect("a reply"),
                Reply::Integer(0)
            );
            other.query(&["RPUSH", key, "job"]).expect("a reply");
            assert_eq!(
                waiter.reply().expect("a reply"),
                Reply::List([key, "job"].map(bulk).into())
            );
        }
        let channel = here.to_string();
        waiter.query(&["SUBSCRIBE", &channel]).expect("a reply");
        other
            .query(&["PUBLISH", &channel, "news"])
            .expect("a reply");
        assert_eq!(
            waiter.reply().expect("a message"),
            Reply::List(["message", &channel, "news"].map(bulk).into())
        );
    }
}

/// PUBLISH at each port comes to count one subscriber at every port.
fn count_subscribers(ports: &[u16]) {
    let subscribe = |port: &u16| {
        let mut client = Client::connect_with_timeout(*port, TIMEOUT).expect("connected");
        client.query(&["SUBSCRIBE", "counted"]).expect("a reply");
        client
    };
    let subscribers = Vec::from_iter(ports.iter().map(subscribe));
    let all = Reply::Integer(subscribers.len() as i64);
    for port in ports {
        wait_for("the count of all subscribers", || {
            (eventually(*port, &["PUBLISH", "counted", "x"]) == all).then_some(())
        });
    }
}

/// Clients of each port move money between shards and read it at the same time, so that they share flights
/// and loans where all programs allow it.
fn transfer_in_crowds(ports: &[u16]) {
    const TRANSFER: &str = "redis.call('decr', KEYS[1]) return redis.call('incr', KEYS[2])";
    const ROUNDS: i64 = 20;
    let keys = ["{b}from", "{c}to"];
    let sum_of = |reply: Reply| match &reply {
        Reply::List(values) => match &values[..] {
            [Reply::Bulk(Some(from)), Reply::Bulk(Some(to))] => {
                from.parse::<i64>().expect("a number") + to.parse::<i64>().expect("a number")
            }
            _ => panic!("{reply:?}"),
        },
        _ => panic!("{reply:?}"),
    };
    let work = |port: u16| {
        let mut client = Client::connect_with_timeout(port, TIMEOUT).expect("connected");
        for _ in 0..ROUNDS {
            let reply = client.query(&["EVAL", TRANSFER, "2", keys[0], keys[1]]);
            assert!(matches!(reply, Ok(Reply::Integer(_))), "{port}: {reply:?}");
            let reply = client.query(&["MGET", keys[0], keys[1]]).expect("a reply");
            assert_eq!(sum_of(reply), 0, "{port}");
        }
    };
    std::thread::scope(|scope| {
        for port in ports.repeat(3) {
            scope.spawn(move || work(port));
        }
    });
    let transfers = 3 * ports.len() as i64 * ROUNDS;
    assert_eq!(
        eventually(ports[0], &["GET", keys[1]]),
        bulk(&transfers.to_string())
    );
}

/// Does something under load. No request may fail, and no replica diverge.
fn under_load(nodes: &mut [Node], ports: &[u16], act: impl FnOnce(&mut [Node], &Load)) {
    remove_keys(ports[1]);
    let manner = Manner {
        timeout: TIMEOUT,
        ..Manner::default()
    };
    let load = Load::start(ports, &[manner]);
    load.wait_for_more(300);
    act(nodes, &load);
    let told = load.finish();
    assert!(
        told.complaints().is_empty() && told.unknown() == 0,
        "{told:?}"
    );
    told.judge(ports);
    assert_equal_replicas(nodes);
}

/// Three nodes of a release, behind a router of that release and two new ones.
fn start(dir: &TempDir, released: &Path) -> ([Node; 3], [Router; 3]) {
    let port = free_port(3);
    let nodes = [0, 1, 2].map(|number| {
        let dir = dir.path().join(format!("node-{number}"));
        Node::start_binary(released, dir, port + number, &[], &[])
    });
    let all = nodes.each_ref().map(Node::http).join(",");
    run(&mut command_for(
        released,
        &["ctl", "init", "--nodes", &all, "--shards", "3"],
    ))
    .expect("a cluster");
    nodes.iter().for_each(Node::wait_until_ready);
    let routers = [
        Router::start_binary(released, dir, &nodes, &[]),
        Router::start(dir, &nodes, &[]),
        Router::start_without_secret(dir, &nodes),
    ];
    (nodes, routers)
}

/// `ctl status` must show that only the last node still runs this release.
fn assert_last_node_runs(nodes: &[Node], release: &str) {
    let new = env!("CARGO_PKG_VERSION");
    for (node, version) in nodes.iter().zip([new, new, release]) {
        wait_for_status(
            &nodes[0].http(),
            &[&format!("{}  version {version}", node.http())],
        );
    }
}

#[test]
#[ignore = "needs the released programs"]
fn nodes_of_0_6_0_are_upgraded_one_by_one_under_load() {
    let (dir, released, built) = (TempDir::new(), released("0.6.0"), Path::new(BUILT));
    let (mut nodes, routers) = start(&dir, &released);
    let secret = ["--secret-file", &nodes[0].secret_file()];
    let trusted = Router::start_binary(&released, &dir, &nodes, &secret);
    let ports = Vec::from_iter(routers.iter().chain([&trusted]).map(|router| router.port));
    let all_ports = [&ports[..], &nodes.each_ref().map(Node::redis_port)].concat();
    let assert_keys_span_shards = || {
        for port in &all_ports {
            assert_eq!(eventually(*port, &["MSET", "a", "1", "b", "2"]), ok());
            assert_eq!(eventually(*port, &["RENAME", "a", "c"]), ok());
            assert_eq!(
                eventually(*port, &["DEL", "a", "b", "c"]),
                Reply::Integer(2)
            );
        }
    };
    wait_for_release_level(&nodes);

    under_load(&mut nodes, &ports, |nodes, load| {
        for (at, path) in [(0, built), (0, &released), (0, built), (1, built)] {
            replace(&mut nodes[at], path, load);
        }
    });
    assert_last_node_runs(&nodes, "0.6.0");
    assert_eq!(
        eventually(nodes[0].redis_port(), &["KVORUM.ORDER"]),
        bulk("connection")
    );
    under_load(&mut nodes, &all_ports, |nodes, _| {
        wait_until_settled(nodes);
        wait_and_listen(&all_ports);
        count_subscribers(&all_ports);
        assert_keys_span_shards();
        transfer_in_crowds(&all_ports);
        orders(nodes, &["shards", "move", "3290-3310", "shard-3"]);
        orders(nodes, &["shards", "move", "15490-15510", "shard-1"]);
        wait_until_settled(nodes);
    });
    under_load(&mut nodes, &ports, |nodes, load| {
        replace(&mut nodes[2], built, load);
        wait_for_release_level(nodes);
    });
    assert_keys_span_shards();
    wait_and_listen(&all_ports);
    count_subscribers(&all_ports);
    assert_eq!(
        eventually(nodes[0].redis_port(), &["KVORUM.ORDER"]),
        bulk("connection")
    );
    assert_shut_out(&dir, &mut nodes, released);
}

/// The released program cannot join any more. It refuses an upgraded directory and leaves it as it is.
fn assert_shut_out(dir: &TempDir, nodes: &mut [Node], released: PathBuf) {
    let join = ["--join", &nodes[1].http()];
    let late = Node::start_binary(&released, dir.path().join("late"), free_port(1), &join, &[]);
    wait_for("a refusal", || {
        late.said().contains("the cluster's version").then_some(())
    });
    nodes[0].binary = released;
    nodes[0].spawn();
    assert!(!nodes[0].end().success());
    assert!(
        nodes[0].said().contains("newer kvorum"),
        "{}",
        nodes[0].said()
    );
    nodes[0].binary = BUILT.into();
    nodes[0].restart();
    nodes[0].wait_until_ready();
    assert_equal_replicas(nodes);
}

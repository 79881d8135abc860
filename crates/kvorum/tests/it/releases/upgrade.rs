//! A cluster of each release is upgraded node by node, under load.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::clients::libraries::run;
use crate::operations::node_states::wait_for_status;
use crate::releases::data::released;
use crate::requests::routers::Router;
use crate::support::load::{Load, Manner};
use crate::support::nodes::{Node, wait_for_newest_level};
use crate::support::process::{
    BUILT, TIMEOUT, TempDir, command_for, free_port, refused, succeeds, wait_for,
};
use crate::support::resp::{Client, Reply, ask, bulk, ok};
use crate::support::retry::eventually;
use crate::topology::moves::{ctl, layout, orders, wait_until_settled};

/// A key of each of the three shards.
const TAGS: [&str; 3] = ["b", "c", "a"];

/// Stores what depends on the level, so that replicas would diverge if they went by their programs. Tells
/// whether the fields are in the order in which they came.
const PROBE: &str = "
    local fields = {}
    for number = 1, 30 do
        fields[number] = 'f' .. number
        redis.call('hset', KEYS[1], fields[number], 3.14)
    end
    local in_order = table.concat(redis.call('hkeys', KEYS[1])) == table.concat(fields)
    redis.call('hset', KEYS[1], 'version', redis.REDIS_VERSION)
    return redis.REDIS_VERSION .. ' ' .. redis.call('hget', KEYS[1], 'f1') .. ' ' .. tostring(in_order)";
const OLD: &str = "7.0.15 3.1400000000000001 false";
const NEW: &str = "8.4.0 3.14 true";

struct Prober {
    client: Client,
    keys: Vec<String>,
}

impl Prober {
    /// A load begins with keys that are absent.
    fn remove_other_keys(&mut self) {
        let Ok(Reply::List(keys)) = self.client.query(&["KEYS", "*"]) else {
            panic!("no list of keys");
        };
        for key in keys {
            if let Reply::Bulk(Some(key)) = key
                && !self.keys.contains(&key)
            {
                self.client.query(&["DEL", &key]).expect("a reply");
            }
        }
    }

    /// Whether all shards behave like this.
    fn all_say(&mut self, expected: &str) -> bool {
        TAGS.iter().all(|tag| {
            let key = format!("{{{tag}}}{}", self.keys.len());
            let reply = self
                .client
                .query(&["EVAL", PROBE, "1", &key])
                .expect("a reply");
            assert!(reply == bulk(OLD) || reply == bulk(NEW), "{reply:?}");
            self.keys.push(key);
            reply == bulk(expected)
        })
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
        // The first level refuses keys of several shards.
        let probe = waiter.query(&[&["BLPOP"], &TAGS[..], &["0.01"]].concat());
        let spans = !matches!(probe, Ok(Reply::Error(text)) if text.starts_with("CROSSSLOT"));
        let over_shards = TAGS
            .map(|key| (key, TAGS.to_vec()))
            .into_iter()
            .filter(|_| spans);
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
fn under_load(
    nodes: &mut [Node],
    ports: &[u16],
    prober: &mut Prober,
    act: impl FnOnce(&mut [Node], &Load, &mut Prober),
) {
    prober.remove_other_keys();
    let manner = Manner {
        timeout: TIMEOUT,
        ..Manner::default()
    };
    let load = Load::start(ports, &[manner]);
    load.wait_for_more(300);
    act(nodes, &load, prober);
    let told = load.finish();
    assert!(
        told.complaints().is_empty() && told.unknown() == 0,
        "{told:?}"
    );
    told.judge(ports);
    assert_equal_replicas(nodes);
    for key in &prober.keys {
        assert_eq!(
            prober.client.query(&["HLEN", key]).expect("a reply"),
            Reply::Integer(31)
        );
    }
}

/// Three nodes of a release, behind a router of that release and two new ones.
fn start(dir: &TempDir, released: &Path) -> ([Node; 3], [Router; 3], Prober) {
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
    let prober = Prober {
        client: Client::connect_with_timeout(routers[1].port, TIMEOUT).expect("connected"),
        keys: Vec::new(),
    };
    (nodes, routers, prober)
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
    upgrade_under_load("0.6.0", "connection");
}

#[test]
#[ignore = "needs the released programs"]
fn nodes_of_0_5_0_are_upgraded_one_by_one_under_load() {
    upgrade_under_load("0.5.0", "connection");
}

#[test]
#[ignore = "needs the released programs"]
fn nodes_of_0_4_0_are_upgraded_one_by_one_under_load() {
    upgrade_under_load("0.4.0", "connection");
}

#[test]
#[ignore = "needs the released programs"]
fn nodes_of_0_3_0_are_upgraded_one_by_one_under_load() {
    upgrade_under_load("0.3.0", "connection");
}

#[test]
#[ignore = "needs the released programs"]
fn nodes_of_0_2_0_are_upgraded_one_by_one_under_load() {
    upgrade_under_load("0.2.0", "key");
}

/// Upgrades from 0.2.0 or a later release. `order` is the order that its pipelines keep.
fn upgrade_under_load(release: &str, order: &str) {
    let (dir, released, built) = (TempDir::new(), released(release), Path::new(BUILT));
    let (mut nodes, routers, mut prober) = start(&dir, &released);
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
    // Nodes and routers of 0.2.0 count only the subscribers of one node.
    let count_where_promised = || {
        if release != "0.2.0" {
            count_subscribers(&all_ports);
        }
    };
    wait_for("level 2", || prober.all_say(NEW).then_some(()));

    under_load(&mut nodes, &ports, &mut prober, |nodes, load, prober| {
        for (at, path) in [(0, built), (0, &released), (0, built), (1, built)] {
            replace(&mut nodes[at], path, load);
            assert!(prober.all_say(NEW));
        }
    });
    assert_last_node_runs(&nodes, release);
    assert_eq!(
        eventually(nodes[0].redis_port(), &["KVORUM.ORDER"]),
        bulk(order)
    );
    under_load(&mut nodes, &all_ports, &mut prober, |nodes, _, _| {
        wait_until_settled(nodes);
        wait_and_listen(&all_ports);
        count_where_promised();
        assert_keys_span_shards();
        transfer_in_crowds(&all_ports);
        orders(nodes, &["shards", "move", "3290-3310", "shard-3"]);
        orders(nodes, &["shards", "move", "15490-15510", "shard-1"]);
        wait_until_settled(nodes);
    });
    under_load(&mut nodes, &ports, &mut prober, |nodes, load, prober| {
        replace(&mut nodes[2], built, load);
        wait_for_newest_level(nodes);
        assert!(prober.all_say(NEW));
    });
    assert_keys_span_shards();
    // The released routers now listen at nodes that filter messages.
    wait_and_listen(&all_ports);
    count_where_promised();
    wait_for("the order of connections", || {
        (eventually(nodes[0].redis_port(), &["KVORUM.ORDER"]) == bulk("connection")).then_some(())
    });
    assert_shut_out(&dir, &mut nodes, released);
}

#[test]
#[ignore = "needs the released programs"]
fn nodes_of_0_1_0_are_upgraded_one_by_one_under_load() {
    let (dir, released, built) = (TempDir::new(), released("0.1.0"), Path::new(BUILT));
    let (mut nodes, routers, mut prober) = start(&dir, &released);
    let ports = routers.each_ref().map(|router| router.port);

    under_load(&mut nodes, &ports, &mut prober, |nodes, load, prober| {
        // Until the last node is new, the operator can go back.
        for (at, path) in [(0, built), (0, &released), (0, built), (1, built)] {
            replace(&mut nodes[at], path, load);
            assert!(prober.all_say(OLD));
        }
    });
    assert_last_node_runs(&nodes, "0.1.0");
    // The two new nodes pass requests on to each other and to the released one.
    let ports = [&ports[..], &[nodes[0].redis_port(), nodes[1].redis_port()]].concat();
    under_load(&mut nodes, &ports, &mut prober, |nodes, _, prober| {
        wait_until_settled(nodes);
        wait_and_listen(&ports);
        for port in &ports {
            let reply = format!("{:?}", ask(*port, &["SUNIONSTORE", "a", "b", "c"]));
            assert!(reply.contains("CROSSSLOT"), "{port}: {reply}");
        }
        orders(nodes, &["shards", "move", "3290-3310", "shard-3"]);
        orders(nodes, &["shards", "move", "15490-15510", "shard-1"]);
        wait_until_settled(nodes);
        assert!(prober.all_say(OLD));
        let off = ctl(nodes, &["together", "off"]);
        let said = refused(&off.iter().map(String::as_str).collect::<Vec<_>>());
        assert!(said.contains("once all nodes"), "{said}");
    });
    // The replicas were compared in between: a restart applies the log anew and would hide a divergence.
    under_load(&mut nodes, &ports, &mut prober, |nodes, load, prober| {
        replace(&mut nodes[2], built, load);
        wait_for("the new behaviour", || prober.all_say(NEW).then_some(()));
        let together = wait_for("a shard manager that brings slots together", || {
            Some(layout(&nodes[0])?.together).filter(|together| together.on.is_some())
        });
        assert_eq!(together.placed, [(3290, 3310), (15490, 15510)]);
        orders(nodes, &["shards", "move", "3290-3310", "shard-2"]);
        wait_until_settled(nodes);
    });
    for port in &ports[1..] {
        assert_eq!(
            eventually(*port, &["SUNIONSTORE", "a", "b", "c"]),
            Reply::Integer(0)
        );
    }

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

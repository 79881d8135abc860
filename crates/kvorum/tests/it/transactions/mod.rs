//! Commands, transactions and scripts over shards, with real processes. The keys `a`, `b` and `c` are in
//! three shards.

mod all_keys;
mod appends;
mod remote;
mod work;

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use crate::operations::metrics::page;
use crate::releases::upgrade::assert_equal_replicas;
use crate::requests::routers::Router;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TIMEOUT, TempDir, free_port, refused, succeeds, wait_for};
use crate::support::relay::{Relayed, id, others, relayed_of};
use crate::support::resp::{Client, Reply, ask, bulk, ok};
use crate::support::retry::eventually;
use crate::support::shared::{SharedCluster, on_shared_cluster};
use crate::topology::cluster::Up;
use crate::topology::moves::{layout, orders, wait_until_settled};
use work::Work;

/// Long enough for an election.
const OUTAGE: Duration = Duration::from_millis(1500);

#[test]
#[ignore = "takes long"]
fn transactions_stay_whole_and_in_order_through_kills_stops_and_cuts() {
    let dir = TempDir::new();
    let Relayed {
        mut nodes, network, ..
    } = relayed_of(&dir, 3);
    // The few keys would soon be in one shard.
    orders(&nodes, &["together", "off"]);
    let mut routers = [
        Router::start(&dir, &nodes, &[]),
        Router::start_without_secret(&dir, &nodes),
    ];
    let work = Work::start(routers.each_ref().map(|router| router.port));
    for (shard, slots) in ["6000-8000", "12000-14000", "1000-3000"]
        .into_iter()
        .enumerate()
    {
        work.wait_for_more("before a move");
        orders(
            &nodes,
            &["shards", "move", slots, &format!("shard-{}", shard + 1)],
        );
        let victim = primary_of(&nodes, shard);
        nodes[victim].kill();
        work.wait_for_more("after a kill");
        nodes[victim].restart();
        nodes[victim].wait_until_ready();

        let victim = primary_of(&nodes, shard);
        nodes[victim].signal("-STOP");
        thread::sleep(OUTAGE);
        nodes[victim].signal("-CONT");
        work.wait_for_more("after a stop");

        // It is not heard, hears nobody, or loses one neighbour and keeps its majority.
        let victim = primary_of(&nodes, shard);
        let [one, other] = others(victim);
        let cuts = [
            [(victim, one), (victim, other)],
            [(one, victim), (other, victim)],
            [(victim, one), (one, victim)],
        ];
        for (from, to) in cuts[shard] {
            network.cut(id(from), id(to));
        }
        thread::sleep(OUTAGE);
        network.heal();
        work.wait_for_more("after a cut");
        routers[1].kill_and_restart(&nodes);
    }
    nodes.iter_mut().for_each(Node::kill);
    nodes.iter_mut().for_each(Node::restart);
    work.wait_for_more("after a kill of all nodes");
    wait_until_settled(&nodes);
    work.judge();
    // It would wait for a key that is still locked.
    assert_eq!(eventually(routers[0].port, &["FLUSHALL"]), ok());
    assert_equal_replicas(&nodes);
}

fn primary_of(nodes: &[Node], shard: usize) -> usize {
    let leads = |node: &Node| Some(node.status()?.status?.groups.get(shard)?.role == "leader");
    wait_for("a primary", || {
        nodes.iter().position(|node| leads(node) == Some(true))
    })
}

pub(crate) fn connect(port: u16) -> Client {
    Client::connect_with_timeout(port, TIMEOUT).expect("connected")
}

fn args_from(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// The texts and numbers in a reply.
pub(crate) fn flat(reply: &Reply) -> String {
    match reply {
        Reply::Simple(text) | Reply::Error(text) | Reply::Bulk(Some(text)) => text.clone(),
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(None) => "nil".to_owned(),
        Reply::List(replies) => replies.iter().map(flat).collect::<Vec<_>>().join(" "),
    }
}

pub(crate) fn say(client: &mut Client, line: &str) -> String {
    flat(&client.query(&args_from(line)).expect("a reply"))
}

/// Who waits, what wakes it, its reply, and the keys that are left. `@` is each of the three keys in turn.
const WAITS: &[[&str; 4]] = &[
    ["BLPOP a b c 0", "RPUSH @ job", "@ job", ""],
    ["BRPOP a b c 0", "RPUSH new job;RENAME new @", "@ job", ""],
    [
        "BLMPOP 0 3 a b c LEFT",
        "MULTI;SET new 1;RPUSH @ job;EXEC",
        "@ job",
        "new",
    ],
    ["BLMOVE @ taken LEFT LEFT 0", "RPUSH @ job", "job", "taken"],
    [
        "BZPOPMIN a b c 0",
        "EVAL redis.call('ZADD','@',1,'job') 0",
        "@ job 1",
        "",
    ],
    [
        "XREAD BLOCK 0 STREAMS a b c 0 0 0",
        "XADD @ 1-1 f v",
        "@ 1-1 f v",
        "@",
    ],
    [
        "XREAD BLOCK 0 STREAMS a b c $ $ $",
        "XADD @ 1-1 f v",
        "@ 1-1 f v",
        "@",
    ],
];

#[test]
fn a_push_to_any_of_its_keys_wakes_who_waits_in_several_shards() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    orders(&nodes, &["together", "off"]);
    let router = Router::start(&dir, &nodes, &[]);
    let waiters = || -> u64 {
        let statuses = nodes.iter().filter_map(|node| node.status()?.status);
        statuses.map(|status| status.queues.blocked_requests).sum()
    };
    let mut clients = [router.port, nodes[0].redis_port()].map(connect);
    for case in WAITS {
        for key in ["a", "b", "c"] {
            clients.reverse();
            let [waiter, other] = &mut clients;
            let [wait, wake, reply, left] = case.map(|text| text.replace('@', key));
            println!("{wait}, {wake}");
            waiter.send(&args_from(&wait)).expect("sent");
            wait_for("a request that waits", || (waiters() > 0).then_some(()));
            if wait.contains('$') {
                // Each shard reads its own `$`, after it has queued the waiter and before any later read.
                wait_for("a waiter at each shard", || (waiters() >= 3).then_some(()));
                assert_eq!(say(other, "DBSIZE"), "0");
            }
            for line in wake.split(';') {
                say(other, line);
            }
            assert_eq!(flat(&waiter.reply().expect("a reply")), reply);
            assert_eq!(say(other, "KEYS *"), left);
            assert_eq!(say(other, "FLUSHALL"), "OK");
            wait_for("empty lines", || (waiters() == 0).then_some(()));
        }
    }
    assert_eq!(say(&mut clients[0], "BLPOP a b c 0.05"), "nil");
}

#[test]
#[ignore = "takes long"]
fn what_becomes_of_borrowed_keys_is_told_once() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    let [mut listener, mut client] = [0, 1].map(|at| connect(nodes[at].redis_port()));
    say(&mut client, "CONFIG SET notify-keyspace-events KA");
    say(&mut listener, "PSUBSCRIBE __keyspace@0__:*");
    let mut hear = || {
        let message = flat(&listener.reply().expect("a message"));
        message.rsplit(':').next().expect("a channel").to_owned()
    };
    // The other nodes learn of the listener a moment later.
    thread::sleep(2 * OUTAGE);
    for (line, told) in [
        ("MSET a 1 b 1 c 1", "a set,b set,c set"),
        ("RENAME a b", "a rename_from,b rename_to"),
        // Its first run is taken back.
        (
            "EVAL redis.call('INCR','c')redis.call('DEL','b') 1 c",
            "b del,c incrby",
        ),
        ("MSET a 1 b 1 c 1", "a set,b set,c set"),
    ] {
        say(&mut client, line);
        let mut heard: Vec<String> = told.split(',').map(|_| hear()).collect();
        heard.sort();
        assert_eq!(heard.join(","), told, "{line}");
    }
}

#[test]
fn a_scan_inside_a_transaction_sees_all_shards_and_the_writes_before_it() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 3, |_| Vec::new(), &[]);
    let mut client = connect(nodes[0].redis_port());
    for line in ["MSET a 1 b 1", "MULTI", "RENAME b c", "SCAN 0 COUNT 1000"] {
        say(&mut client, line);
    }
    let reply = say(&mut client, "EXEC");
    assert!(reply == "OK 0 c a" || reply == "OK 0 a c", "{reply}");
}

#[test]
#[ignore = "takes long"]
fn keys_that_are_lent_to_a_shard_without_a_primary_are_named_and_come_back() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    orders(&nodes, &["together", "off"]);
    orders(&nodes, &["shards", "replicas", "shard-3", "1"]);
    let home = wait_for("one replica of the shard of a", || {
        let shard = layout(&nodes[0])?.shards.pop()?;
        let [node] = shard.nodes[..] else { return None };
        Some(node as usize - 1)
    });
    let others = others(home).map(|at| &nodes[at]);
    let (port, is_over) = (others[0].redis_port(), AtomicBool::new(false));
    assert_eq!(eventually(port, &["INCR", "c"]), Reply::Integer(1));
    let is_counted = |node: &&Node| {
        let metrics = page(&node.http()).unwrap_or_default();
        let mut lines = metrics.lines();
        lines.any(|line| line.starts_with("kvorum_shard_loans_stuck{") && !line.ends_with(" 0"))
    };
    thread::scope(|scope| {
        // Each has its own node. Rivals at one node would run at the lowest shard, which is that of `b`.
        for port in others.map(Node::redis_port) {
            let is_over = &is_over;
            scope.spawn(move || {
                let (mut client, begin) = (connect(port), Instant::now());
                while !is_over.load(Relaxed) && begin.elapsed() < TIMEOUT {
                    say(&mut client, "MSETNX a 1 b 1");
                }
            });
        }
        // The key is lent nearly all the time.
        wait_for("a loan at a home that stands still", || {
            nodes[home].signal("-CONT");
            thread::sleep(OUTAGE);
            nodes[home].signal("-STOP");
            thread::sleep(2 * OUTAGE);
            others.iter().any(is_counted).then_some(())
        });
        is_over.store(true, Relaxed);
        let status = succeeds(&["ctl", "--cluster", &others[0].http(), "status"]);
        let named = "Shard 1 has lent keys to shard 3, which has no primary";
        assert!(status.contains(named), "{status}");
        let refusal = say(&mut connect(port), "GET b");
        assert!(refusal.contains("lent to shard 3"), "{refusal}");
        a_backup_has_the_other_shards(others[0], &dir);
        nodes[home].signal("-CONT");
    });
    assert_eq!(eventually(port, &["GET", "b"]), bulk("1"));
}

/// The shard of `a` has no primary, and has borrowed `b`.
fn a_backup_has_the_other_shards(node: &Node, dir: &TempDir) {
    let folder = dir.path().join("backups").display().to_string();
    let said = refused(&[
        "ctl",
        "--cluster",
        &node.http(),
        "backup",
        "--wait",
        "0",
        "--to",
        &folder,
    ]);
    assert!(
        said.contains("-16383 are missing; transactions may be incomplete in slots 3300\n"),
        "{said}"
    );
    let other_dir = TempDir::new();
    let other = cluster_of(&other_dir, 1, 1, |_| Vec::new(), &[]);
    let said = refused(&[
        "ctl",
        "--cluster",
        &other[0].http(),
        "restore",
        "--from",
        &folder,
    ]);
    let (_, name) = said
        .split_once("has only partial backups: name one, such as --at ")
        .expect(&said);
    orders(&other, &["restore", "--from", &folder, "--at", name]);
    let client = &mut connect(other[0].redis_port());
    assert_eq!([say(client, "GET c"), say(client, "EXISTS a")], ["1", "0"]);
}

#[test]
fn a_hash_of_eight_megabytes_is_renamed_through_all_shards() {
    on_shared_cluster(|SharedCluster { nodes, .. }| {
        let mut client = connect(nodes[0].redis_port());
        let parts = || (0..16).map(|part| part * 500..(part + 1) * 500);
        let value = |field: u32| format!("{field:01000}");
        for part in parts() {
            let pairs: Vec<_> = part
                .map(|field| format!("{field} {}", value(field)))
                .collect();
            assert_eq!(
                say(&mut client, &format!("HSET a {}", pairs.join(" "))),
                "500"
            );
        }
        for (line, reply) in [
            ("EXPIREAT a 9000000000", "1"),
            ("RENAME a b", "OK"),
            // The hash travels to the shard of the first key too.
            ("EVAL return(redis.call('RENAME','b','c')) 1 a", "OK"),
            ("KEYS *", "c"),
            ("HLEN c", "8000"),
            ("EXPIRETIME c", "9000000000"),
        ] {
            assert_eq!(say(&mut client, line), reply, "{line}");
        }
        for part in parts() {
            let (fields, values): (Vec<_>, Vec<_>) =
                part.map(|field| (field.to_string(), value(field))).unzip();
            let read = say(&mut client, &format!("HMGET c {}", fields.join(" ")));
            assert!(
                read == values.join(" "),
                "the fields from {} differ",
                fields[0]
            );
        }
        assert_equal_replicas(nodes);
    });
}

#[test]
#[ignore = "takes long"]
fn once_up_is_ready_only_cluster_clients_get_crossslot() {
    let (dir, port) = (TempDir::new(), free_port(5));
    let up = Up::launch(&dir, port, 3, &["--router-port", &(port + 4).to_string()]);
    for line in [
        "MSETNX a 1 b 2 c 3",
        "MSET a 1 b 2",
        "MGET a b",
        "COPY a b",
        "EVAL return 2 a b",
    ] {
        for offset in [4, 151, 152, 153] {
            let reply = connect(port + offset)
                .query(&args_from(line))
                .expect("a reply");
            assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply:?}");
        }
        for offset in 1..=3 {
            let reply = say(&mut connect(port + offset), line);
            assert!(reply.starts_with("CROSSSLOT"), "{line}: {reply}");
        }
    }
    let undeclared = ask(port + 1, &args_from("EVAL redis.call('DEL','b') 1 a")).expect("a reply");
    assert!(
        flat(&undeclared).contains("non local key"),
        "{undeclared:?}"
    );
    assert_eq!(eventually(port + 1, &["GET", "b"]), bulk("2"));
    up.interrupt();
}

//! Behaviour of Redis that client libraries count on: the map of shards, SELECT in MULTI, and settings.

use crate::clients::tracking::shown;
use crate::requests::one_view::{cluster, say};
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TempDir, wait_for};
use crate::support::resp::{Client, Reply, ask, request};
use crate::support::shared::{SharedCluster, on_shared_cluster};

/// Sends commands in one write, and returns their replies. Both are separated by semicolons.
fn pipeline(client: &mut Client, lines: &str) -> String {
    let requests = lines
        .split("; ")
        .flat_map(|line| request(&Vec::from_iter(line.split(' '))));
    client.send_bytes(&Vec::from_iter(requests)).unwrap();
    Vec::from_iter(lines.split("; ").map(|_| shown(client.reply().unwrap()))).join("; ")
}

fn list(reply: &Reply) -> &[Reply] {
    let Reply::List(all) = reply else {
        panic!("{reply:?} is no list")
    };
    all
}

fn number(reply: &Reply) -> usize {
    shown(reply.clone()).parse().unwrap()
}

/// The ports for each slot, the primary's first: by CLUSTER SHARDS, and by CLUSTER SLOTS.
fn ports_by_slot(node: &Node) -> [Vec<Vec<usize>>; 2] {
    let [shards, slots] =
        ["SHARDS", "SLOTS"].map(|word| ask(node.port, &["CLUSTER", word]).unwrap());
    let (mut maps, mut primaries) = ([(); 2].map(|()| vec![Vec::new(); 16384]), Vec::new());
    for entry in list(&shards).iter().map(list) {
        let ports = Vec::from_iter(list(&entry[3]).iter().map(|node| number(&list(node)[3])));
        assert!(!primaries.contains(&ports[0]), "{shards:?}");
        primaries.push(ports[0]);
        for run in list(&entry[1]).chunks(2) {
            maps[0][number(&run[0])..=number(&run[1])].fill(ports.clone());
        }
    }
    for run in list(&slots).iter().map(list) {
        maps[1][number(&run[0])..=number(&run[1])]
            .fill(run[2..].iter().map(|node| number(&list(node)[1])).collect());
    }
    maps
}

#[test]
fn cluster_shards_names_each_primary_once_with_the_replicas_of_all_its_slots() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 4, 7, |_| Vec::new(), &[]);
    wait_for("both maps to agree", || {
        let [shards, mut slots] = ports_by_slot(&nodes[0]);
        let mut maps = Vec::from_iter(shards.into_iter().zip(slots.clone()));
        maps.dedup();
        slots.dedup();
        let agree = maps.into_iter().all(|(mut listed, mut holders)| {
            let led = Vec::from_iter(
                slots
                    .iter()
                    .filter(|ports| ports.first() == holders.first()),
            );
            holders.retain(|port| led.iter().all(|ports| ports.contains(port)));
            listed.sort_unstable();
            holders.sort_unstable();
            !listed.is_empty() && listed == holders
        });
        agree.then_some(())
    });
}

#[test]
fn select_in_a_transaction_holds_only_if_it_runs() {
    on_shared_cluster(|SharedCluster { ports, .. }| {
        for &port in ports {
            let mut client = Client::connect(port).unwrap();
            for (lines, ending) in [
                (
                    "MULTI; SET a 0; SELECT 1; MSET a 1 b 1; EXEC; GET a",
                    "OK OK OK; 1",
                ),
                ("MULTI; SELECT 0; DISCARD; GET a", "OK; 1"),
                ("MULTI; SELECT 0; NONE; EXEC; GET a", "previous errors.; 1"),
                (
                    "WATCH b; INCR b; MULTI; SELECT 0; GET a; EXEC; GET a",
                    "nil; 1",
                ),
                (
                    "MULTI; SELECT 99; GET a; EXEC",
                    "ERR DB index is out of range 1",
                ),
                (
                    "MULTI; SELECT 0; DBSIZE; SELECT 1; DBSIZE; EXEC",
                    "OK 1 OK 2",
                ),
                ("MULTI; SELECT 0; EXEC; GET a", "OK; 0"),
                ("MULTI; SELECT 1; RESET; GET a", "RESET; 0"),
            ] {
                let replies = pipeline(&mut client, lines);
                assert!(replies.ends_with(ending), "{lines}: {replies}");
            }
        }
    });
}

#[test]
fn any_pattern_gets_the_keyspace_events_that_the_setting_selects() {
    let dir = TempDir::new();
    let (_nodes, _routers, ports) = cluster(&dir);
    let mut clients = Vec::from_iter(ports.iter().map(|port| Client::connect(*port).unwrap()));
    let mut listeners = Vec::from_iter(ports.iter().map(|port| Client::connect(*port).unwrap()));
    for (lines, stored, pattern, event) in [
        (
            "CONFIG SET notify-keyspace-events Ex",
            "xE",
            "*",
            "__keyevent@0__:expired k",
        ),
        (
            "CONFIG SET notify-keyspace-events KEA",
            "AKE",
            "*:expired",
            "__keyevent@0__:expired k",
        ),
        (
            "MULTI; CONFIG SET notify-keyspace-events Kg; EXEC",
            "gK",
            "*:k",
            "__keyspace@0__:k expire",
        ),
    ] {
        assert!(pipeline(&mut clients[0], lines).ends_with("OK"));
        for client in &mut clients {
            wait_for(stored, || {
                pipeline(client, "CONFIG GET notify*")
                    .ends_with(stored)
                    .then_some(())
            });
        }
        for listener in &mut listeners {
            pipeline(listener, &format!("PUNSUBSCRIBE; PSUBSCRIBE {pattern}"));
        }
        say(&mut clients[0], "SET k 1 PX 200");
        for listener in &mut listeners {
            assert_eq!(
                shown(listener.reply().unwrap()),
                format!("pmessage {pattern} {event}")
            );
        }
    }
}

#[test]
#[ignore = "takes long"]
fn the_output_limits_decide_which_slow_clients_are_closed() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 1, |_| Vec::new(), &[]);
    let (port, text) = (nodes[0].redis_port(), "x".repeat(1 << 20));
    let set = |value| {
        shown(
            ask(
                port,
                &["CONFIG", "SET", "client-output-buffer-limit", value],
            )
            .unwrap(),
        )
    };
    let mut client = Client::connect(port).unwrap();
    for wrong in [
        "pubsub 1 1",
        "master 0 0 0",
        "normal x 0 0",
        "normal 0 0 -1",
    ] {
        assert!(set(wrong).contains("buffer limit configuration"), "{wrong}");
    }
    for (limit, messages, left) in [
        ("pubsub 0 0 0", 60, 1),
        ("pubsub 2mb 0 0", 25, 0),
        ("pubsub 0 1mb 1", 25, 0),
    ] {
        assert_eq!(set(limit), "OK");
        let mut listener = Client::connect(port).unwrap();
        say(&mut listener, "SUBSCRIBE news");
        for _ in 0..messages {
            client.query(&["PUBLISH", "news", &text]).unwrap();
        }
        wait_for(limit, || {
            (pipeline(&mut client, "PUBSUB NUMSUB news") == format!("news {left}")).then_some(())
        });
    }
    assert_eq!(set("normal 100kb 0 0 replica 1 2 3"), "OK");
    assert!(
        pipeline(&mut client, "CONFIG GET client-output*")
            .ends_with(" normal 102400 0 0 slave 1 2 3 pubsub 0 1048576 1")
    );
    assert!(
        client
            .query(&["ECHO", &text])
            .and_then(|_| client.query(&["PING"]))
            .is_err()
    );
}

#[test]
#[ignore = "takes long"]
fn each_key_has_its_own_idle_time_without_a_policy() {
    let dir = TempDir::new();
    let (_nodes, _routers, ports) = cluster(&dir);
    let mut client = Client::connect(ports[0]).unwrap();
    let set_all = |client: &mut Client, prefix: &str| {
        let pairs = Vec::from_iter((0..1000).map(|at| format!("{prefix}{at} 1")));
        assert_eq!(
            shown(say(client, &format!("MSET {}", pairs.join(" ")))),
            "OK"
        );
    };
    set_all(&mut client, "idle");
    let idle_time =
        |client: &mut Client, at| number(&say(client, &format!("OBJECT IDLETIME idle{at}")));
    wait_for("the keys to age", || {
        (idle_time(&mut client, 0) >= 4).then_some(())
    });
    (0..120).for_each(|round| set_all(&mut client, &format!("busy{round}:")));
    // The keys of other shards may have been set a moment later.
    let times = Vec::from_iter((0..1000).map(|at| idle_time(&mut client, at)));
    assert!(times.iter().all(|seconds| *seconds >= 3), "{times:?}");
}

#[test]
#[ignore = "takes long"]
fn a_stream_is_read_whole_at_every_port() {
    on_shared_cluster(|SharedCluster { ports, .. }| {
        let fill = "for i = 1, 12001 do redis.call('XADD', KEYS[1], i, 'f', 'v') end";
        for &port in ports {
            let mut client = Client::connect(port).unwrap();
            say(&mut client, "DEL x");
            client.query(&["EVAL", fill, "1", "x"]).unwrap();
            say(&mut client, "XGROUP CREATE x g 0");
            for line in [
                "XREAD COUNT 12000 STREAMS x 0",
                "XREAD BLOCK 0 STREAMS x 1",
                "XREADGROUP GROUP g c COUNT 12000 BLOCK 0 STREAMS x >",
                "XINFO STREAM x FULL COUNT 12000",
            ] {
                assert_eq!(
                    shown(say(&mut client, line)).matches(" f v").count(),
                    12_000,
                    "{line}"
                );
            }
        }
    });
}

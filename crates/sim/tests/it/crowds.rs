//! Crowds of clients that write: they share loans, wait at their nodes, and hold up few others.

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::reply::Reply;
use kvorum_sim::cluster::scale::{Ring, Session};

use crate::scenes::{ask, counted, options, outcome, tell};

/// Its text does not show that it keeps to its keys, so it shares a burst only with rivals.
const INCREMENT: &str =
    "for\t_,key\tin\tipairs{unpack(KEYS,1,ARGV[1])}do\tredis.call('INCR',key)end\treturn\t1";

#[derive(Clone, Copy, Debug)]
enum Way {
    Shared,
    /// The script declares too many keys for a shared burst.
    Lone,
}

impl Way {
    fn script(self, keys: &str) -> String {
        let (count, first) = (keys.split(' ').count(), &keys[..1]);
        let unused = [0, 33][self as usize];
        let padding = format!(" {{{first}}}unused").repeat(unused);
        let declared = count + unused;
        format!("EVAL {INCREMENT} {declared} {keys}{padding} {count}")
    }

    fn crowd(self, ring: &Ring, nodes: &[u64], count: usize, keys: &str) -> Vec<Session> {
        crowd(ring, nodes, count, &self.script(keys))
    }
}

fn in_each_way(options: &Options, scene: impl AsyncFn(&Ring, Way) + Copy) {
    for way in [Way::Shared, Way::Lone] {
        Ring::run(options.clone(), async |ring| scene(ring, way).await);
    }
}

fn crowd(ring: &Ring, nodes: &[u64], count: usize, line: &str) -> Vec<Session> {
    let nodes = nodes.iter().cycle().take(count);
    let clients = Vec::from_iter(nodes.map(|node| ring.connect(*node)));
    clients.iter().for_each(|client| client.tell(&[line]));
    clients
}

async fn assert_served(ring: &Ring, clients: &[Session]) {
    ring.sent_within(4_000).await;
    for client in clients {
        assert_eq!(client.received().await[0].args(), "1");
    }
}

#[test]
fn a_crowd_of_scripts_on_the_same_keys_shares_its_loans() {
    in_each_way(&options(3), async |ring, way| {
        let before = counted(ring, |of| of.loans);
        // Each begins with a key of another shard, which would be its home.
        let crowds = ["a b c", "b c a", "c a b"].map(|keys| way.crowd(ring, &[1, 2, 3], 100, keys));
        for clients in &crowds {
            assert_served(ring, clients).await;
        }
        assert_eq!(ask(&ring.connect(1), "MGET a b c").await, "300 300 300");
        let loans = counted(ring, |of| of.loans) - before;
        assert!(loans < 60, "{way:?}: {loans}");
    });
}

/// Makes each sync of each disk take so many milliseconds.
fn slow_disks(ring: &Ring, ms: u64) {
    let time = Duration::from_millis(ms);
    for host in ring.cluster.hosts().iter() {
        host.with_disk(|disk| {
            let conduct = disk.conduct_mut();
            (conduct.sync_min, conduct.sync_max) = (time, time);
        });
    }
}

/// Runs a scene that sends 300 scripts, each of which changes a large value in every shard.
fn with_large_values(scene: impl AsyncFnOnce(&Ring, &str)) {
    const FILL: &str = "for\ti=1,20000\tdo\tredis.call('ZADD',KEYS[1],0,i)\tend";
    const RAISE: &str =
        "for\t_,key\tin\tipairs(KEYS)\tdo\tredis.call('ZINCRBY',key,1,7)\tend\treturn\t1";
    let options = Options {
        has_remote_keys: true,
        ..options(3)
    };
    Ring::run(options, async |ring| {
        let client = ring.connect(1);
        for key in ["a", "b", "c"] {
            ask(&client, &format!("EVAL {FILL} 1 {key}")).await;
        }
        scene(ring, &format!("EVAL {RAISE} 3 a b c")).await;
        let scores = ask(&client, "ZSCORE a 7; ZSCORE b 7; ZSCORE c 7").await;
        assert_eq!(scores, "300 300 300");
    });
}

#[test]
fn a_crowd_of_scripts_on_large_values_shares_its_round_trips() {
    with_large_values(async |ring, line| {
        let before = counted(ring, |of| of.loans);
        assert_served(ring, &crowd(ring, &[1, 2, 3], 300, line)).await;
        let loans = counted(ring, |of| of.loans) - before;
        // Alone, each script would need two loans or more.
        assert!(loans < 300, "{loans}");
    });
}

#[test]
fn scripts_share_bursts_again_after_a_stall_has_dissolved_them() {
    with_large_values(async |ring, line| {
        slow_disks(ring, 400);
        let clients = crowd(ring, &[1, 2, 3], 300, line);
        ring.sent_within(2_000).await;
        slow_disks(ring, 15);
        ring.sent_within(4_000).await;
        for client in &clients {
            assert_eq!(Reply::Array(client.received().await).args(), "1");
        }
    });
}

#[test]
fn scripts_that_arrive_faster_than_they_run_alone_share_bursts() {
    with_large_values(async |ring, line| {
        slow_disks(ring, 15);
        let (mut clients, mut longest) = (VecDeque::new(), 0);
        for node in (1..=3).cycle().take(300) {
            clients.extend(crowd(ring, &[node], 1, line));
            ring.sent_within(20).await;
            while let Some(reply) = clients[0].received().await.pop() {
                assert_eq!(reply.args(), "1");
                if clients.pop_front().is_some() && clients.is_empty() {
                    break;
                }
            }
            longest = longest.max(clients.len());
        }
        // One by one, fewer than a third would be answered by now.
        assert!(longest < 100, "the queue has grown to {longest}");
        assert_served(ring, clients.make_contiguous()).await;
    });
}

#[test]
fn a_crowd_waits_at_its_node_and_holds_up_no_other_shards() {
    in_each_way(&options(3), async |ring, way| {
        let other = ring.connect(1);
        assert_eq!(ask(&other, "SET a 0; SET b 0; SET c 0").await, "OK OK OK");
        let sent = || (ring.host(1)).with_node(|node| node.status().front.counters.sent);
        // The scripts are known to write, so that none is tried as a read.
        assert_served(ring, &way.crowd(ring, &[1], 5, "c a")).await;
        ring.stall_requests(2, 600);
        let before = sent().unwrap();
        let clients = way.crowd(ring, &[1], 100, "c a");
        ring.sent_within(100).await;
        assert!(sent().unwrap() - before < 20);
        tell(ring, &other, &way.script("b {a}2")).await;
        ring.sent_within(100).await;
        assert_eq!(other.received().await[0].args(), "1");
        clients[99].close();
        assert_served(ring, &clients[..99]).await;
        tell(ring, &other, "MGET a c").await;
        assert_eq!(outcome(ring, &other).await, "105 105");
    });
}

#[test]
fn the_writes_of_a_crowd_that_has_left_are_dropped_while_they_wait() {
    Ring::run(options(3), async |ring| {
        assert_served(ring, &Way::Lone.crowd(ring, &[1], 5, "c a")).await;
        ring.stall_requests(2, 1_500);
        let clients = Way::Lone.crowd(ring, &[1], 100, "c a");
        ring.sent_within(100).await;
        clients[..90].iter().for_each(Session::close);
        assert_served(ring, &clients[90..]).await;
        let count: u32 = ask(&clients[99], "GET a").await.parse().unwrap();
        assert!((15..30).contains(&count), "{count}");
        assert_eq!(ask(&clients[99], "GET c").await, count.to_string());
    });
}

#[test]
fn a_shard_gets_only_a_few_writes_of_a_crowd_until_it_answers() {
    Ring::run(options(3), async |ring| {
        assert_served(ring, &crowd(ring, &[1], 1, "INCR c")).await;
        ring.stall_requests(2, 1_500);
        let clients = crowd(ring, &[1], 300, "INCR c");
        ring.sent_within(100).await;
        assert_eq!(ask(&ring.connect(1), "INCR a").await, "1");
        clients[..290].iter().for_each(Session::close);
        let count: u32 = outcome(ring, &clients[299]).await.parse().unwrap();
        assert_eq!(count, 1 + 64 + 10);
    });
}

#[test]
fn a_pop_that_waits_for_room_takes_nothing_once_its_client_has_left() {
    Ring::run(options(3), async |ring| {
        let (worker, other) = (ring.connect(1), ring.connect(1));
        assert_eq!(ask(&other, "RPUSH {c}jobs job").await, "1");
        ring.stall_requests(2, 500);
        let _clients = crowd(ring, &[1], 100, "INCR c");
        ring.sent_within(50).await;
        tell(ring, &worker, "INCR c; BLPOP {c}jobs 0").await;
        worker.close();
        ring.sent_within(2_000).await;
        assert_eq!(ask(&other, "LLEN {c}jobs").await, "1");
    });
}

#[test]
fn a_crowd_that_waits_beyond_its_deadline_is_refused_unsent() {
    for (line, sent_max) in [("INCR c".to_owned(), 64), (Way::Lone.script("c a"), 20)] {
        Ring::run(options(3), async |ring| {
            assert_served(ring, &Way::Lone.crowd(ring, &[1], 5, "c a")).await;
            ring.sent_within(100).await;
            ring.stall_requests(2, 8_000);
            let clients = crowd(ring, &[1], 300, &line);
            ring.sent_within(12_000).await;
            let mut refused = 0;
            for client in &clients {
                let reply = client.received().await.pop().expect("a reply");
                refused += u32::from(reply.args().contains("TRYAGAIN"));
            }
            let count: u32 = ask(&clients[0], "GET c").await.parse().unwrap();
            assert!(refused >= 300 - sent_max, "{line}: {refused}");
            assert!(count - 5 <= 300 - refused, "{line}: {count} and {refused}");
        });
    }
}

#[test]
fn a_crowd_hears_in_time_that_its_shard_is_down() {
    in_each_way(&options(3), async |ring, way| {
        assert_served(ring, &way.crowd(ring, &[1], 5, "c a")).await;
        (2..=3).for_each(|node| ring.host(node).pause());
        let clients = way.crowd(ring, &[1], 100, "c a");
        let again = way.script("c a");
        clients[50..]
            .iter()
            .for_each(|client| client.tell(&[&again]));
        ring.sent_within(9_000).await;
        for client in &clients {
            assert!(matches!(client.received().await[..], [Reply::Error(_), ..]));
        }
        (2..=3).for_each(|node| ring.host(node).resume());
        ring.sent_within(3_000).await;
        assert_served(ring, &way.crowd(ring, &[1], 100, "c a")).await;
    });
}

#[test]
fn distance_is_not_taken_for_overload() {
    let options = Options {
        latency: Duration::from_millis(25),
        ..options(3)
    };
    in_each_way(&options, async |ring, way| {
        assert_served(ring, &way.crowd(ring, &[1], 300, "c a")).await;
    });
}

#[test]
fn writes_of_a_key_that_bursts_keep_locked_join_them() {
    for (spanning, own) in [
        ("MSET c 1 b 1", "SET c 1; INCR {c}n"),
        (
            "MULTI; SET b 1; SET c 1; EXEC",
            "MULTI; SET c 1; INCR {c}n; EXEC",
        ),
    ] {
        Ring::run(options(3), async |ring| {
            let has_ended = Rc::new(Cell::new(false));
            let repeat = |lines, has_ended: Rc<Cell<bool>>| {
                let client = ring.connect(3);
                drop(ring.cluster.world.spawn(async move {
                    while !has_ended.get() {
                        ask(&client, lines).await;
                    }
                }));
            };
            (0..8).for_each(|_| repeat(spanning, Rc::clone(&has_ended)));
            let client = ring.connect(3);
            for count in 1..=50 {
                assert!(ask(&client, own).await.ends_with(&format!("OK {count}")));
            }
            let stops = (ring.host(3)).with_node(|node| node.status().front.counters.stopped_runs);
            assert!(matches!(stops, Some(..=5)), "{own}: {stops:?}");

            // Without the writes over shards, the others go back to batches.
            (0..8).for_each(|_| repeat(own, Rc::default()));
            has_ended.set(true);
            ring.sent_within(1_300).await;
            let loans = counted(ring, |of| of.loans + of.epochs);
            ring.sent_within(200).await;
            assert_eq!(counted(ring, |of| of.loans + of.epochs), loans);
        });
    }
}

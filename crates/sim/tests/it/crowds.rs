//! Crowds of clients that write over shards: they share loans, and hold up few others.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::reply::Reply;
use kvorum_sim::cluster::scale::{Ring, Session};

use crate::scenes::{ask, counted, options, outcome, tell};

/// Its text does not show that it keeps to its keys, so it shares no burst.
const INCREMENT: &str = "for\t_,key\tin\tipairs(KEYS)\tdo\tredis.call('INCR',key)\tend\treturn\t1";

fn crowd(ring: &Ring, nodes: &[u64], count: usize, keys: &str) -> Vec<Session> {
    let line = format!("EVAL {INCREMENT} {} {keys}", keys.split(' ').count());
    let nodes = nodes.iter().cycle().take(count);
    let clients = Vec::from_iter(nodes.map(|node| ring.connect(*node)));
    clients.iter().for_each(|client| client.tell(&[&line]));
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
    Ring::run(options(3), async |ring| {
        let before = counted(ring, |of| of.loans);
        // Each begins with a key of another shard, which would be its home.
        let crowds = ["a b c", "b c a", "c a b"].map(|keys| crowd(ring, &[1, 2, 3], 100, keys));
        for clients in &crowds {
            assert_served(ring, clients).await;
        }
        assert_eq!(ask(&ring.connect(1), "MGET a b c").await, "300 300 300");
        let loans = counted(ring, |of| of.loans) - before;
        assert!(loans < 60, "{loans}");
    });
}

#[test]
fn a_crowd_waits_at_its_node_and_holds_up_no_other_shards() {
    Ring::run(options(3), async |ring| {
        let other = ring.connect(1);
        assert_eq!(ask(&other, "SET a 0; SET b 0; SET c 0").await, "OK OK OK");
        let sent = || (ring.host(1)).with_node(|node| node.status().front.counters.sent);
        // The scripts are known to write, so that none is tried as a read.
        assert_served(ring, &crowd(ring, &[1], 5, "c a")).await;
        ring.stall_requests(2, 600);
        let before = sent().unwrap();
        let clients = crowd(ring, &[1], 100, "c a");
        ring.sent_within(100).await;
        assert!(sent().unwrap() - before < 20);
        tell(ring, &other, &format!("EVAL {INCREMENT} 2 b {{a}}2")).await;
        ring.sent_within(100).await;
        assert_eq!(other.received().await[0].args(), "1");
        clients[99].close();
        assert_served(ring, &clients[..99]).await;
        tell(ring, &other, "MGET a c").await;
        assert_eq!(outcome(ring, &other).await, "105 105");
    });
}

#[test]
fn a_crowd_hears_in_time_that_its_shard_is_down() {
    Ring::run(options(3), async |ring| {
        assert_served(ring, &crowd(ring, &[1], 5, "c a")).await;
        (2..=3).for_each(|node| ring.host(node).pause());
        let clients = crowd(ring, &[1], 100, "c a");
        let again = format!("EVAL {INCREMENT} 2 c a");
        clients[50..]
            .iter()
            .for_each(|client| client.tell(&[&again]));
        ring.sent_within(9_000).await;
        for client in &clients {
            assert!(matches!(client.received().await[..], [Reply::Error(_), ..]));
        }
        (2..=3).for_each(|node| ring.host(node).resume());
        ring.sent_within(3_000).await;
        assert_served(ring, &crowd(ring, &[1], 100, "c a")).await;
    });
}

#[test]
fn distance_is_not_taken_for_overload() {
    let options = Options {
        latency: Duration::from_millis(25),
        ..options(3)
    };
    Ring::run(options, async |ring| {
        assert_served(ring, &crowd(ring, &[1], 300, "c a")).await;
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

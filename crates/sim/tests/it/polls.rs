//! A write that finds nothing takes no entry, and neither does a read that combines shards.

use kvorum_sim::bugs;
use kvorum_sim::cluster::reply::Reply;
use kvorum_sim::cluster::scale::{Port, Ring, Session};

use crate::scenes::{ask, at_primary, counted, options, outcome, stage, tell};

/// Requests, and the words of their replies. `text` holds a string.
const POLLS: &[(&str, &str)] = &[
    ("RPOP a", "nil"),
    ("ZPOPMIN b", ""),
    ("RPOPLPUSH a b", "nil"),
    ("LMOVE c text LEFT LEFT", "nil"),
    ("SMOVE b text m", "0"),
    ("LMPOP 4 a b c d LEFT", ""),
    ("DEL a", "0"),
    ("UNLINK a b c d e f", "0"),
    ("LPOP a x", "ERR value is out of range, must be positive"),
    ("XREADGROUP GROUP g me STREAMS jobs >", ""),
    ("XREADGROUP GROUP g me CLAIM 3600000 STREAMS jobs >", ""),
    ("LPOP a; GET text; SPOP c; HDEL d f", "nil t nil 0"),
    (
        "MULTI; LRANGE b 0 9; LTRIM b 10 -1; GETDEL c; EXEC",
        "OK QUEUED QUEUED QUEUED  OK nil",
    ),
    (
        "EVAL return(redis.call('RPOPLPUSH',KEYS[1],KEYS[2])or(redis.call('BZPOPMIN','d',0))or(7)) 2 a b",
        "7",
    ),
];

const COMBINATIONS: &[(&str, &str)] = &[
    ("SINTER {a}s {b}s {c}s {d}s", "y"),
    ("SUNION {a}s {b}s {e}none", "x y"),
    ("ZUNION 3 {a}z {b}z {d}s WITHSCORES", "y 1 m 3"),
    ("SINTERCARD 2 {c}s {d}s", "1"),
    ("PFCOUNT {a}h {b}h {c}h {d}h", "3"),
    (
        "SDIFF {a}s text",
        "WRONGTYPE Operation against a key holding the wrong kind of value",
    ),
    (
        "XREAD COUNT 1 STREAMS {a}x {b}x {c}x {d}x 0 2 1 0",
        "{a}x 1-0 f v {c}x 2-0 f w",
    ),
    ("XREAD STREAMS {a}x {b}x {c}x {d}x $ $ 2 +", ""),
    (
        "XREAD STREAMS {a}x {c}s {b}s 0 0 0",
        "WRONGTYPE Operation against a key holding the wrong kind of value",
    ),
    ("GET text; SINTER {b}s {d}s; SCARD {a}s", "t y 2"),
];

async fn fill(ring: &Ring) {
    let client = ring.connect(1);
    ask(
        &client,
        "SET text t; XADD jobs 1 f v; XGROUP CREATE jobs g 0; XREADGROUP GROUP g me CLAIM 9 STREAMS jobs >; \
         SADD {a}s x y; SADD {b}s y; SADD {c}s y z; SADD {d}s y; ZADD {a}z 1 m; ZADD {b}z 2 m; \
         PFADD {a}h 1 2; PFADD {b}h 2; PFADD {c}h 3",
    )
    .await;
    for stream in ["{a}x", "{b}x", "{c}x"] {
        ask(
            &client,
            &format!("XADD {stream} 1 f v; XADD {stream} 2 f w"),
        )
        .await;
    }
}

async fn applied(ring: &Ring) -> u64 {
    ring.sent_within(300).await;
    counted(ring, |of| of.commands_applied)
}

fn take_no_entry(nodes: usize, requests: &[(&str, &str)]) {
    Ring::run(options(nodes), async |ring| {
        fill(ring).await;
        // A router learns the shards of slots with its first request.
        for port in ring.ports() {
            assert_eq!(ask(&ring.connect_at(port), "GET text").await, "t");
        }
        let before = applied(ring).await;
        for (port, (lines, expected)) in ring
            .ports()
            .into_iter()
            .flat_map(|port| requests.iter().map(move |request| (port, request)))
        {
            let client = ring.connect_at(port);
            assert_eq!(ask(&client, lines).await, *expected, "{lines} at {port:?}");
            assert_eq!(
                counted(ring, |of| of.commands_applied),
                before,
                "{lines} at {port:?}"
            );
        }
        assert_eq!(applied(ring).await, before);
    });
}

#[test]
fn idle_workers_write_nothing() {
    take_no_entry(3, POLLS);
    take_no_entry(9, POLLS);
    Ring::run(options(3), async |ring| {
        let before = applied(ring).await;
        let lines = "RPOP b; LLEN b; ZPOPMAX b; RPOPLPUSH b {b}2";
        assert_eq!(at_primary(ring, 1, lines).await, "nil 0  nil");
        assert_eq!(applied(ring).await, before);
    });
}

#[test]
fn reads_that_combine_shards_write_nothing() {
    take_no_entry(3, COMBINATIONS);
    take_no_entry(9, COMBINATIONS);
}

#[test]
fn streams_of_other_nodes_make_one_map() {
    Ring::run(options(9), async |ring| {
        fill(ring).await;
        let client = ring.connect_router();
        client.use_resp3().await;
        let reply = client.ask(&["XREAD STREAMS {a}x {b}x {c}x 1 2 1"]).await;
        assert!(
            matches!(&reply[..], [Reply::Array(parts)] if parts.len() == 4),
            "{reply:?}"
        );
        assert_eq!(
            client.ask(&["XREAD STREAMS {a}x {b}x {c}x 2 2 2"]).await,
            [Reply::Bulk(None)]
        );
    });
}

#[test]
fn a_busy_queue_pays_for_no_try() {
    Ring::run(options(3), async |ring| {
        let jobs = Vec::from_iter((0..200).map(|job| job.to_string())).join(" ");
        ask(&ring.connect(1), &format!("RPUSH b {jobs}; RPUSH c {jobs}")).await;
        ring.sent_within(300).await;
        for (port, lines) in [
            (Port::Router(0), "LPOP b"),
            (Port::Redis(3), "RPOPLPUSH b a"),
            (Port::Redis(3), "LPOP b; LPOP c"),
        ] {
            let client = ring.connect_at(port);
            for _ in 0..20 {
                assert!(!ask(&client, lines).await.contains("nil"));
            }
        }
        for host in ring.cluster.hosts().iter() {
            let status = host
                .with_node(kvorum_node::Node::status)
                .expect("a node that runs");
            assert_eq!(
                (
                    status.counters.reads,
                    status.front.counters.speculations_given_up
                ),
                (0, 0)
            );
        }
    });
}

#[test]
fn a_busy_queue_behind_an_empty_one_is_seldom_tried() {
    Ring::run(options(3), async |ring| {
        let jobs = Vec::from_iter((0..200).map(|job| job.to_string())).join(" ");
        ask(&ring.connect(1), &format!("RPUSH c {jobs}")).await;
        let client = ring.connect_at(Port::Router(0));
        for job in 0..200 {
            assert_eq!(ask(&client, "RPOP b; LPOP c").await, format!("nil {job}"));
        }
        let tries: u64 = (ring.cluster.hosts().iter())
            .filter_map(|host| host.with_node(kvorum_node::Node::status))
            .map(|status| status.front.counters.speculated_reads)
            .sum();
        assert!((1..15).contains(&tries), "{tries} tries");
    });
}

#[test]
fn a_poll_stays_a_write_for_sessions_pauses_and_replicas() {
    Ring::run(options(3), async |ring| {
        let client = ring.connect(1);
        let once = format!(
            "KVORUM.ONCE {} 1 RPOP b",
            ask(&client, "KVORUM.SESSION").await
        );
        assert_eq!(
            ask(&client, &format!("{once}; RPUSH b x; {once}")).await,
            "nil 1 nil"
        );

        let refusal = ask(&ring.connect_at(Port::Cluster(3)), "READONLY; RPOP c").await;
        assert!(refusal.starts_with("OK MOVED"), "{refusal}");

        assert_eq!(ask(&ring.connect(1), "CLIENT PAUSE 1000 WRITE").await, "OK");
        tell(ring, &client, "RPOP c; RPOP a").await;
        ring.sent_within(500).await;
        assert_eq!(client.received().await, []);
        assert_eq!(outcome(ring, &client).await, "nil nil");
    });
}

#[test]
fn a_poll_waits_behind_the_writes_of_its_connection() {
    stage(
        3,
        bugs::READ_OVERTAKES_WRITE,
        ["nil 1 x", "nil 1 nil"],
        async |ring| at_primary(ring, 1, "RPOP b; RPUSH b x; RPOP b").await,
    );
}

/// Sends a poll of `c` while a push to it is acknowledged, and its shard still has it as missing and lent.
async fn poll_lent_queue(ring: &Ring, client: &Session, lines: &str) {
    let writer = ring.connect(1);
    assert_eq!(ask(client, "RPOP c").await, "nil");
    ring.enable(2, 1, false);
    tell(ring, &writer, "MULTI; SET b 2; RPUSH c x; EXEC").await;
    ring.enable(2, 1, true);
    ring.enable(1, 2, false);
    while writer.received().await.last()
        != Some(&Reply::Array(vec![
            Reply::Simple("OK".into()),
            Reply::Int(1),
        ]))
    {
        ring.sent_within(10).await;
    }
    tell(ring, client, lines).await;
    ring.enable(1, 2, true);
}

#[test]
fn a_poll_looks_again_after_its_round() {
    stage(3, bugs::POLL_UNCONFIRMED, ["x", "nil"], async |ring| {
        let client = ring.connect(2);
        poll_lent_queue(ring, &client, "RPOP c").await;
        outcome(ring, &client).await
    });
}

#[test]
fn the_reads_behind_a_poll_that_finds_something_come_after_it() {
    stage(3, bugs::READ_OVERTAKES_POLL, ["x 0", "x 1"], async |ring| {
        let client = ring.connect_at(Port::Cluster(2));
        // The push commits in the turn in which the round of the poll ends.
        [1, 3].iter().for_each(|node| ring.host(*node).pause());
        tell(ring, &ring.connect_at(Port::Cluster(2)), "RPUSH c x").await;
        tell(ring, &client, "RPOP c; LLEN c").await;
        ring.host(2).pause();
        [1, 3].iter().for_each(|node| ring.host(*node).resume());
        ring.sent_within(50).await;
        ring.host(2).resume();
        outcome(ring, &client).await
    });
}

#[test]
fn a_poll_that_finds_something_leaves_a_receipt() {
    stage(3, bugs::POLL_LOSES_ID, ["x", "nil"], async |ring| {
        let client = ring.connect_router();
        poll_lent_queue(ring, &client, "RPOP c").await;
        ring.lose_answers(2);
        while at_primary(ring, 2, "KVORUM.VERSIONS c; LLEN c")
            .await
            .ends_with('1')
        {
            ring.sent_within(10).await;
        }
        ring.break_connections(2);
        outcome(ring, &client).await
    });
}

#[test]
fn a_queue_of_another_shard_is_not_taken_for_empty() {
    stage(3, bugs::POLL_IGNORES_OWNER, ["c x", ""], async |ring| {
        at_primary(ring, 2, "RPUSH c x").await;
        ask(&ring.connect_router(), "LMPOP 2 b c LEFT").await
    });
}

#[test]
fn a_poll_at_a_replica_that_lags_is_confirmed() {
    stage(3, bugs::POLLED_KEY_UNNOTED, ["x", "nil"], async |ring| {
        let client = ring.connect(1);
        ring.enable(2, 1, false);
        at_primary(ring, 2, "RPUSH c x").await;
        client.tell(&["EVAL return(redis.call('RPOP','c')) 1 b"]);
        ring.enable(2, 1, true);
        outcome(ring, &client).await
    });
}

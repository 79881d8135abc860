//! Flushes, counts, listings and searches are atomic over shards, and seldom pause writes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use kvorum_sim::bugs;
use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::reply::Reply;
use kvorum_sim::cluster::scale::{Port, Ring, Session};

use crate::scenes::{ask, at_primary, counted, lock_c, move_key, options, outcome, stage, tell};

const INDEX: &str = "FT.CREATE i SCHEMA n NUMERIC";
const SUM: &str = "FT.AGGREGATE i * GROUPBY 0 REDUCE SUM 1 @n AS sum";

/// Runs `setup`, and then `read` at a router. Shard 2 gets the read only after node 1 has run `change`.
async fn race(ring: &Ring, setup: &str, read: &str, change: &str) -> String {
    let client = ring.connect_router();
    ask(&client, &format!("{setup}; DBSIZE; {read}")).await;
    ring.stall_requests(2, 200);
    tell(ring, &client, read).await;
    ask(&ring.connect(1), change).await;
    outcome(ring, &client).await
}

/// Starts a client of each shard that creates and removes a hash, without a rest. Returns their writes.
fn keep_writing(ring: &Ring) -> Rc<Cell<u64>> {
    keep_writing_at(ring, Port::Cluster)
}

fn keep_writing_at(ring: &Ring, port_of: fn(u64) -> Port) -> Rc<Cell<u64>> {
    let writes = Rc::new(Cell::new(0));
    for (node, tag) in [(1, "b"), (2, "c"), (3, "a")] {
        let (client, writes) = (ring.connect_at(port_of(node)), Rc::clone(&writes));
        ring.cluster.world.spawn(async move {
            client.say(&format!("HSET {{{tag}}}0 n 1")).await;
            for number in 0.. {
                let rename = format!("RENAME {{{tag}}}{number} {{{tag}}}{}", number + 1);
                assert_eq!(client.say(&rename).await, "OK");
                writes.update(|writes| writes + 1);
            }
        });
    }
    writes
}

fn paused_us(ring: &Ring) -> u64 {
    counted(ring, |of| of.write_pause_us)
}

#[test]
fn a_renamed_key_counts_once() {
    for (read, outcomes) in [("DBSIZE", ["1", "2"]), ("KEYS *", ["c", "b c"])] {
        stage(3, bugs::READ_UNVALIDATED, outcomes, async |ring| {
            race(ring, "SET b 1", read, "RENAME b c").await
        });
    }
}

#[test]
fn a_random_key_is_found_while_the_only_key_is_renamed() {
    stage(3, bugs::READ_UNVALIDATED, ["b", "nil"], async |ring| {
        race(ring, "SET c 1", "RANDOMKEY", "MULTI; SET b 1; DEL c; EXEC").await
    });
}

#[test]
fn a_search_sees_a_transfer_whole() {
    let setup = format!("{INDEX}; HSET b n 10; HSET c n 10");
    let transfer = "MULTI; HINCRBY b n -3; HINCRBY c n 3; EXEC";
    for (read, outcomes) in [
        (SUM, ["1 sum 20", "1 sum 23"]),
        (
            "FT.SEARCH i * SORTBY n",
            ["2 b n 7 c n 13", "2 b n 10 c n 13"],
        ),
        ("FT.MGET i b c", ["n 7 n 13", "n 10 n 13"]),
    ] {
        stage(3, bugs::READ_UNVALIDATED, outcomes, async |ring| {
            race(ring, &setup, read, transfer).await
        });
    }
}

/// Reads the last of 502 documents again and again, while `changes` run without a rest. Returns the distinct
/// values of its field, and the requests that one such read takes at the end.
async fn read_last_page(ring: &Ring, changes: &'static [&str]) -> (String, u64) {
    let (client, writer) = (ring.connect(1), ring.connect(2));
    ask(&client, &format!("{INDEX}; HSET b n 0; HSET c n 999")).await;
    for number in 1..=500 {
        ask(&client, &format!("HSET {number} n {number}")).await;
    }
    ring.cluster.world.spawn(async move {
        for change in changes.iter().cycle() {
            ask(&writer, change).await;
        }
    });
    let sent = || (ring.host(1)).with_node(|node| node.status().front.counters.sent);
    let (mut values, mut before) = (BTreeSet::new(), None);
    for _ in 0..20 {
        before = sent();
        let page = ask(&client, "FT.SEARCH i * SORTBY n LIMIT 501 1").await;
        values.extend(page.split(' ').nth(3).map(str::to_owned));
    }
    let requests = sent().unwrap() - before.unwrap();
    (Vec::from_iter(values).join(" "), requests)
}

#[test]
fn a_page_at_a_large_offset_shows_the_moment_of_its_position() {
    stage(3, bugs::PAGE_UNCHECKED, ["999", "0 999"], async |ring| {
        let swaps = &[
            "MULTI; HSET b n 999; HSET c n 0; EXEC",
            "MULTI; HSET b n 0; HSET c n 999; EXEC",
        ];
        read_last_page(ring, swaps).await.0
    });
}

#[test]
fn writes_to_other_documents_cost_a_page_one_round() {
    // Node 1 leads one of the three shards. The page is found, and loaded; beside writes, each is checked.
    for (changes, requests_max) in [(&["SET other 1"], 4), (&["HINCRBY b other 1"], 8)] {
        let read = async |ring: &Ring| read_last_page(ring, changes).await;
        let (values, requests) = Ring::run(options(3), read);
        assert_eq!(values, "999");
        assert!(requests <= requests_max, "{requests}");
    }
}

#[test]
fn a_later_write_does_not_show_without_an_earlier_one() {
    stage(3, bugs::OTHERS_UNCHECKED, ["3", "2"], async |ring| {
        let client = ring.connect_router();
        ask(&client, "SET a 1; DBSIZE").await;
        ring.stall_requests(2, 200);
        tell(ring, &client, "DBSIZE").await;
        at_primary(ring, 1, "SET b 1").await;
        at_primary(ring, 2, "SET c 1").await;
        outcome(ring, &client).await
    });
}

#[test]
fn a_range_of_two_shards_shows_one_moment() {
    stage(
        3,
        bugs::READ_UNVALIDATED,
        ["kiwi", "apple kiwi"],
        async |ring| {
            let client = ring.connect_router();
            assert_eq!(ask(&client, "KVORUM.RANGES ORDER 0").await, "OK");
            ring.sent_within(1_500).await;
            race(ring, "SET apple 1", "KVORUM.RANGE a z", "RENAME apple kiwi").await
        },
    );
}

#[test]
fn a_flush_tears_no_write() {
    for flush in ["FLUSHALL", "FLUSHDB"] {
        stage(3, bugs::FLUSH_BY_SHARD, ["2 2", "2 nil"], async |ring| {
            assert_eq!(race(ring, "PING", flush, "MSET b 2 c 2").await, "OK");
            ask(&ring.connect(1), "MGET b c").await
        });
    }
}

#[test]
fn a_flush_that_cannot_reach_a_shard_removes_nothing() {
    for (setup, indexes) in [("PING", ""), (INDEX, "i")] {
        Ring::run(options(5), async |ring| {
            let client = ring.connect(1);
            ask(&client, setup).await;
            assert_eq!(ask(&client, "MSET f 1 b 1 c 1 d 1 a 1").await, "OK");
            // Nodes 3 and 4 are the majority of shard 3.
            [3, 4].iter().for_each(|node| ring.host(*node).pause());
            tell(ring, &client, "FLUSHALL").await;
            ring.sent_within(10_000).await;
            let refusal = outcome(ring, &client).await;
            assert!(
                refusal.ends_with("nothing was done") && !refusal.starts_with("UNKNOWN"),
                "{refusal}"
            );
            [3, 4].iter().for_each(|node| ring.host(*node).resume());
            ring.sent_within(3_000).await;
            let client = ring.connect(1);
            assert_eq!(ask(&client, "DBSIZE").await, "5");
            assert_eq!(ask(&client, "FT._LIST").await, indexes);
        });
    }
}

#[test]
fn a_flush_drops_an_index_that_its_router_has_not_heard_of() {
    Ring::run(options(3), async |ring| {
        let (client, other) = (ring.connect_router(), ring.connect(1));
        ask(&client, "DBSIZE").await;
        (1..=3).for_each(|node| ring.stall_answers(node, 300));
        let creator = ring.connect(1);
        assert_eq!(ask(&creator, INDEX).await, "OK");
        assert_eq!(ask(&client, "FLUSHALL").await, "OK");
        assert_eq!(ask(&other, "FT._LIST").await, "");
    });
}

#[test]
fn a_flush_of_one_database_keeps_the_others_and_follows_a_moved_slot() {
    Ring::run(options(3), async |ring| {
        let client = ring.connect_router();
        ask(&client, "MSET a 1 b 1 c 1; SELECT 1; MSET a 2 b 2 c 2").await;
        move_key(ring, "c", 3).await;
        assert_eq!(
            ask(&client, "FLUSHDB; DBSIZE; SELECT 0; MGET a b c").await,
            "OK 0 OK 1 1 1"
        );
    });
}

#[test]
fn a_read_of_data_that_nobody_writes_asks_each_shard_once() {
    Ring::run(options(3), async |ring| {
        let (client, writer) = (ring.connect(1), ring.connect(2));
        let setup = "FT.CREATE i PREFIX 1 doc SCHEMA n NUMERIC; HSET doc n 5; MSET a 1 b 1 c 1";
        ask(&client, &format!("{setup}; DBSIZE; {SUM}")).await;
        let sent = || {
            ring.host(1)
                .with_node(|node| node.status().front.counters.sent)
        };
        for (change, read, reply) in [
            (
                "MSET a 2 b 2 c 2; MULTI; INCR a; INCR b; EXEC",
                "DBSIZE",
                "4",
            ),
            ("DEL a b c", SUM, "1 sum 5"),
        ] {
            ask(&writer, change).await;
            let before = sent();
            assert_eq!(ask(&client, read).await, reply);
            // Node 1 leads one of the three shards.
            assert_eq!(sent(), before.map(|before| before + 2), "{read}");
        }
    });
}

#[test]
fn a_search_waits_only_for_the_lent_keys_of_its_index() {
    for (prefix, reply) in [("doc", "1 sum 5"), ("c", "")] {
        Ring::run(options(3), async |ring| {
            let client = ring.connect(3);
            let setup = format!("FT.CREATE i PREFIX 1 {prefix} SCHEMA n NUMERIC; HSET doc n 5");
            ask(&client, &format!("{setup}; {SUM}")).await;
            lock_c(ring).await;
            client.tell(&[SUM]);
            ring.sent_within(50).await;
            assert_eq!(Reply::Array(client.received().await).args(), reply);
        });
    }
}

#[test]
fn searches_beside_a_few_writes_seldom_wait_for_a_pause() {
    let far = Options {
        latency: Duration::from_millis(4),
        ..options(3)
    };
    Ring::run(far, async |ring| {
        ask(&ring.connect(1), INDEX).await;
        let times_us = Rc::new(RefCell::new(Vec::new()));
        for number in 0..1500 {
            let (client, times_us) = (ring.connect(number % 3 + 1), Rc::clone(&times_us));
            let world = ring.cluster.world.clone();
            ring.cluster.world.spawn(async move {
                client.say(&format!("HSET k{number} n {number}")).await;
                let since = world.now();
                let search = format!("FT.SEARCH i @n:[{number},{number}] NOCONTENT");
                assert_eq!(client.say(&search).await, format!("1 k{number}"));
                times_us.borrow_mut().push(world.now().0 - since.0);
                client.close();
            });
            ring.sent_within(20).await;
        }
        ring.sent_within(3_000).await;
        let slow = (times_us.borrow().iter())
            .filter(|us| **us > 300_000)
            .count();
        assert_eq!(times_us.borrow().len(), 1500);
        assert!(slow < 30, "{slow}");
    });
}

#[test]
fn readers_share_pauses_that_take_a_twentieth_of_the_time() {
    const SECONDS: u64 = 4;
    Ring::run(options(3), async |ring| {
        ask(&ring.connect(1), INDEX).await;
        let writes = keep_writing(ring);
        ring.sent_within(1_000).await;
        let undisturbed = writes.take();
        let reads = [("DBSIZE", "3"), (SUM, "1 sum 3")].into_iter().cycle();
        let readers =
            ring.ports()
                .into_iter()
                .cycle()
                .zip(reads)
                .take(20)
                .map(|(port, (read, reply))| {
                    let (client, answers): (Session, _) =
                        (ring.connect_at(port), Rc::new(Cell::new(0)));
                    let counter = Rc::clone(&answers);
                    ring.cluster.world.spawn(async move {
                        loop {
                            assert_eq!(client.say(read).await, reply);
                            counter.update(|answers| answers + 1);
                        }
                    });
                    answers
                });
        let readers = Vec::from_iter(readers);
        ring.sent_within(1_000 * SECONDS).await;
        let answers = Vec::from_iter(readers.iter().map(|answers| answers.get()));
        assert!(
            answers.iter().all(|count| *count >= 2 * SECONDS),
            "{answers:?}"
        );
        // The last pause may not be paid for yet.
        let share = paused_us(ring) as f64 / 3.0 / (SECONDS as f64 * 1e6);
        assert!(share > 0.0 && share < 0.055, "{share}");
        assert!(
            writes.get() * 100 >= undisturbed * SECONDS * 90,
            "{writes:?} of {undisturbed} a second"
        );
    });
}

#[test]
fn a_router_without_the_secret_counts_beside_its_own_writes() {
    Ring::run(options(3), async |ring| {
        let writes = keep_writing_at(ring, |_| Port::Router(1));
        ring.sent_within(1_000).await;
        let (client, undisturbed) = (ring.connect_at(Port::Router(1)), writes.take());
        let (world, began) = (&ring.cluster.world, ring.cluster.world.now());
        for _ in 0..10 {
            assert_eq!(ask(&client, "DBSIZE").await, "3");
        }
        let millis = world.now().as_millis() - began.as_millis();
        assert!(paused_us(ring) > 0);
        assert!(
            writes.get() * 1_000 >= undisturbed * millis * 8 / 10,
            "{writes:?} in {millis} ms"
        );
    });
}

#[test]
fn info_and_scan_pause_nothing() {
    Ring::run(options(3), async |ring| {
        keep_writing(ring);
        let client = ring.connect_router();
        for _ in 0..20 {
            ask(&client, "INFO keyspace; SCAN 0").await;
        }
        assert_eq!(paused_us(ring), 0);
    });
}

#[test]
fn clients_share_the_queries_of_info_and_see_their_own_writes() {
    for asker_leaves in [false, true] {
        Ring::run(options(3), async |ring| {
            let (asker, writer) = (ring.connect(1), ring.connect(1));
            let others = [(); 400].map(|()| ring.connect(1));
            let sweeps = || (ring.host(1)).with_node(|node| node.status().front.counters.sweeps);
            assert_eq!(ask(&writer, "SET b 1").await, "OK");
            let before = sweeps().unwrap();
            ring.stall_requests(2, 200);
            tell(ring, &asker, "INFO").await;
            assert_eq!(ask(&writer, "SET {b}2 1").await, "OK");
            others[0].tell(&["INFO memory"]);
            others[1..].iter().for_each(|other| other.tell(&["INFO"]));
            if asker_leaves {
                asker.close();
            }
            assert!(!outcome(ring, &others[0]).await.contains("db0"));
            for other in &others[1..] {
                let info = other.received().await[0].args();
                assert!(info.contains("db0:keys=2,"), "{info}");
            }
            assert!(sweeps().unwrap() - before <= 3);
        });
    }
}

#[test]
fn no_shard_pauses_for_long_while_another_is_slow() {
    Ring::run(options(3), async |ring| {
        let (client, writer) = (ring.connect_router(), ring.connect_at(Port::Cluster(1)));
        let world = ring.cluster.world.clone();
        keep_writing(ring);
        // The stall meets each round of the read in turn.
        for delay_ms in (0..25).step_by(3) {
            ask(&client, "DBSIZE").await;
            client.tell(&["DBSIZE"]);
            for step in 0..100 {
                if step == delay_ms {
                    ring.stall_requests(3, 600);
                }
                let (sent, key) = (world.now(), format!("{delay_ms}.{step}"));
                assert_eq!(writer.say(&format!("SET {{b}}{key} 1")).await, "OK");
                assert!((world.now() - sent).as_millis() < 200, "{key}");
            }
            outcome(ring, &client)
                .await
                .parse::<u64>()
                .expect("a count");
        }
        assert!(paused_us(ring) > 0);
    });
}

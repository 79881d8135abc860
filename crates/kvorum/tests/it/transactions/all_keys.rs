//! Flushes, counts, listings, searches and very large writes are atomic beside other clients' writes.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;

use super::{connect, flat, say};
use crate::requests::routers::Router;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::TempDir;
use crate::support::resp::{Client, Reply};
use crate::topology::moves::orders;

/// Runs `test` while another client repeats `lines` at `port`.
fn beside(port: u16, lines: &[&str], test: impl FnOnce()) {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Relaxed);
        }
    }
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            let client = &mut connect(port);
            while !is_over.load(Relaxed) {
                lines.iter().for_each(|line| drop(say(client, line)));
            }
        });
        let _stop = Stop(&is_over);
        test();
    });
}

fn start(dir: &TempDir, shards: u16) -> Vec<Node> {
    let nodes = cluster_of(dir, 3, shards, |_| Vec::new(), &[]);
    // The few keys would soon be in one shard.
    orders(&nodes, &["together", "off"]);
    nodes
}

fn race_with_writers(shards: u16, rounds: usize) {
    let dir = TempDir::new();
    let nodes = start(&dir, shards);
    let router = Router::start(&dir, &nodes, &[]);
    let (mut clients, writer) = (
        [router.port, nodes[0].redis_port()].map(connect),
        nodes[1].redis_port(),
    );
    // The last write must come before the last flush now and then, so each round has only one of each.
    for round in 0..2 * rounds {
        let [flusher, other] = &mut clients;
        flusher
            .send(&[["FLUSHALL"], ["FLUSHDB"]][round % 2])
            .expect("sent");
        assert_eq!(say(other, "MSET a 1 b 1 c 1"), "OK");
        assert_eq!(flat(&flusher.reply().expect("a reply")), "OK");
        let values = say(other, "MGET a b c");
        assert!(values == "1 1 1" || values == "nil nil nil", "{values}");
    }
    say(&mut clients[0], "FLUSHALL");
    say(&mut clients[0], "SET a 1");
    beside(writer, &["RENAME a b", "RENAME b a"], || {
        for round in 0..rounds {
            let client = &mut clients[round % 2];
            assert_eq!(say(client, "DBSIZE"), "1");
            for read in ["KEYS *", "RANDOMKEY"] {
                let keys = say(client, read);
                assert!(keys == "a" || keys == "b", "{read}: {keys}");
            }
        }
    });
    for line in [
        "FLUSHALL",
        "FT.CREATE bank SCHEMA n NUMERIC",
        "HSET a n 50",
        "HSET b n 50",
    ] {
        say(&mut clients[0], line);
    }
    beside(
        writer,
        &["MULTI", "HINCRBY a n -1", "HINCRBY b n 1", "EXEC"],
        || {
            for round in 0..rounds {
                let sum = "FT.AGGREGATE bank * GROUPBY 0 REDUCE SUM 1 @n AS sum";
                assert_eq!(say(&mut clients[round % 2], sum), "1 sum 100");
            }
        },
    );
}

#[test]
fn flushes_counts_and_searches_show_only_states_that_existed() {
    race_with_writers(3, 10);
}

#[test]
#[ignore = "takes long"]
fn flushes_counts_and_searches_show_only_states_that_existed_in_one_shard_and_in_nine() {
    race_with_writers(1, 20);
    race_with_writers(9, 20);
}

/// Sends a command with these keys, each followed by `value` if there is one.
fn for_all(client: &mut Client, command: &str, keys: &[String], value: Option<&str>) -> Reply {
    let args = keys
        .iter()
        .flat_map(|key| [Some(key.as_str()), value])
        .flatten();
    client
        .query(&Vec::from_iter([command].into_iter().chain(args)))
        .expect("a reply")
}

#[test]
#[ignore = "takes long"]
fn a_write_of_more_than_a_log_entry_is_atomic() {
    let dir = TempDir::new();
    let nodes = start(&dir, 2);
    let [mut client, mut reader] = [0, 1].map(|at| connect(nodes[at].redis_port()));
    // 40 MB of values, and then 40 MB of names, of which the other shard has more than one entry can lock.
    for (name_bytes, value_bytes) in [(8, 4000), (4000, 1)] {
        let keys = Vec::from_iter((0..10_000).map(|number| format!("{number:0name_bytes$}")));
        let (value, some) = (
            "v".repeat(value_bytes),
            Vec::from_iter(keys.iter().step_by(500).cloned()),
        );
        thread::scope(|scope| {
            let writer = scope.spawn(|| {
                assert_eq!(
                    flat(&for_all(&mut client, "MSET", &keys, Some(&value))),
                    "OK"
                );
                assert_eq!(
                    for_all(&mut client, "EXISTS", &keys, None),
                    Reply::Integer(10_000)
                );
                assert_eq!(
                    for_all(&mut client, "DEL", &keys, None),
                    Reply::Integer(10_000)
                );
            });
            while !writer.is_finished() {
                let found = for_all(&mut reader, "EXISTS", &some, None);
                assert!(matches!(found, Reply::Integer(0 | 20)), "{found:?}");
            }
        });
        assert_eq!(say(&mut client, "DBSIZE"), "0");
    }
}

//! The cost of a request over shards follows what it touches, and not the sizes of its keys.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::thread;

use super::{connect, flat, say};
use crate::operations::metrics::{figure, page};
use crate::releases::upgrade::assert_equal_replicas;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::TempDir;
use crate::support::resp::Client;
use crate::topology::moves::orders;

const ADD: &str = "for _,key in ipairs(KEYS) do redis.call('ZADD',key,0,ARGV[1]) end return 1";

const RAISE: &str = "for _,key in ipairs(KEYS) do redis.call('ZINCRBY',key,1,'1') end return 1";

/// Each command but the first of a key depends on a reply.
const COUNT: &str = "for _,key in ipairs(KEYS) do \
                     redis.call('ZADD',key,redis.call('ZSCORE',key,'1')+1,'1') end return 1";

fn start(dir: &TempDir) -> (Vec<Node>, Client) {
    let nodes = cluster_of(dir, 3, 3, |_| Vec::new(), &[]);
    orders(&nodes, &["together", "off"]);
    let client = connect(nodes[0].redis_port());
    (nodes, client)
}

/// Makes ten sorted sets of so many members. The keys of a shard are copies of one, which is quick.
fn boards(client: &mut Client, members: usize) -> Vec<String> {
    let keys =
        Vec::from_iter((0..10).map(|at| format!("{{{}}}{members}:{at}", ["a", "b", "c"][at % 3])));
    for key in &keys[..3] {
        for some in Vec::from_iter(1..=members).chunks(5000) {
            let pairs = String::from_iter(some.iter().map(|member| format!(" {member} {member}")));
            assert_eq!(
                say(client, &format!("ZADD {key}{pairs}")),
                some.len().to_string()
            );
        }
    }
    for (from, to) in keys.iter().zip(&keys[3..]) {
        assert_eq!(say(client, &format!("COPY {from} {to}")), "1");
    }
    keys
}

fn eval(client: &mut Client, script: &str, keys: &[String], argument: &str) {
    let args = ["EVAL", script, "10"]
        .into_iter()
        .chain(keys.iter().map(String::as_str));
    assert_eq!(
        flat(
            &client
                .query(&Vec::from_iter(args.chain([argument])))
                .unwrap()
        ),
        "1"
    );
}

/// The bytes of all entries that primaries have proposed.
fn logged_bytes(nodes: &[Node]) -> f64 {
    let of_node =
        |node: &Node| figure(&page(&node.http()).unwrap(), "kvorum_batch_bytes_sum").unwrap();
    nodes.iter().map(of_node).sum()
}

fn logs_at_most_three_times_as_much_as_with_50_members(members: usize) {
    let dir = TempDir::new();
    let (nodes, mut client) = start(&dir);
    let [small, large] = [50, members].map(|members| {
        let keys = boards(&mut client, members);
        let before = logged_bytes(&nodes);
        for round in 1..=5 {
            eval(&mut client, ADD, &keys, &format!("script-{round}"));
            say(&mut client, &format!("WATCH {}", keys.join(" ")));
            say(&mut client, "MULTI");
            for key in &keys {
                say(&mut client, &format!("ZADD {key} 0 multi-{round}"));
            }
            assert_eq!(say(&mut client, "EXEC"), ["1"; 10].join(" "));
            for key in &keys {
                assert_eq!(
                    say(&mut client, &format!("ZCARD {key}")),
                    (members + 2 * round).to_string()
                );
            }
        }
        logged_bytes(&nodes) - before
    });
    println!("{small} bytes with 50 members, {large} with {members}");
    assert!(small > 0.0 && large <= 3.0 * small);
}

#[test]
fn a_request_does_not_log_its_keys_of_5_000_members() {
    logs_at_most_three_times_as_much_as_with_50_members(5_000);
}

#[test]
#[ignore = "takes long"]
fn a_request_does_not_log_its_keys_of_500_000_members() {
    logs_at_most_three_times_as_much_as_with_50_members(500_000);
}

#[test]
fn scripts_with_different_homes_lose_no_update_of_the_same_large_keys() {
    let dir = TempDir::new();
    let (nodes, mut client) = start(&dir);
    let keys = boards(&mut client, 5_000);
    thread::scope(|scope| {
        for number in 0..6 {
            let (mut client, mut keys) = (connect(nodes[number % 3].redis_port()), keys.clone());
            keys.rotate_left(number);
            scope.spawn(move || (0..10).for_each(|_| eval(&mut client, COUNT, &keys, "")));
        }
    });
    for key in &keys {
        assert_eq!(say(&mut client, &format!("ZSCORE {key} 1")), "61");
    }
    assert_equal_replicas(&nodes);
}

/// The score counts the scripts, so two replies show how many of them one command has waited for.
#[test]
fn a_plain_command_does_not_wait_for_all_queued_scripts() {
    const SCRIPT_CLIENTS: u64 = 12;
    let dir = TempDir::new();
    let (nodes, mut client) = start(&dir);
    let keys = boards(&mut client, 5_000);
    let commands = [
        format!("ZINCRBY {} 0 1", keys[1]),
        format!("ZSCORE {} 1", keys[1]),
    ];
    thread::scope(|scope| {
        let measuring = Arc::new(());
        for _ in 0..SCRIPT_CLIENTS {
            let (mut client, keys, running) = (
                connect(nodes[0].redis_port()),
                &keys,
                Arc::downgrade(&measuring),
            );
            scope.spawn(move || {
                while running.strong_count() > 0 {
                    eval(&mut client, RAISE, keys, "");
                }
            });
        }
        for command in commands {
            let mut scores = BTreeSet::<u64>::new();
            while scores.len() < 10 {
                scores.insert(say(&mut client, &command).parse().unwrap());
            }
            let scripts = scores.last().unwrap() - scores.first().unwrap();
            assert!(scripts < 9 * SCRIPT_CLIENTS / 2, "{command}: {scores:?}");
        }
    });
}

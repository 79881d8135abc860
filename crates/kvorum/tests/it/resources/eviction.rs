//! A cluster as a cache: which keys go at the memory limit, and which stay.

use std::assert_matches;
use std::ops::Range;

use crate::clients::libraries::redis_cli;
use crate::operations::node_states::{ALL_WELL, wait_for_status};
use crate::requests::one_view::say;
use crate::requests::routers::Router;
use crate::support::nodes::{Node, cluster_of, primary};
use crate::support::process::{TempDir, resident_bytes, wait_for};
use crate::support::resp::{Client, Reply, bulk, ok, request};
use crate::topology::membership::join;
use crate::topology::moves::{orders, wait_until_settled};

/// About so many keys take a mebibyte.
const KEYS_PER_MIB: usize = 1000;

fn start(dir: &TempDir, count: u16, flags: &[&str]) -> (Vec<Node>, Client) {
    let nodes = cluster_of(
        dir,
        count,
        count,
        |_| flags.iter().map(|flag| (*flag).to_owned()).collect(),
        &[],
    );
    let client = Client::connect(nodes[0].redis_port()).unwrap();
    (nodes, client)
}

/// Sends a command for each number, in pipelines. `#` stands for the number, and `$` for a value.
fn each(client: &mut Client, line: &str, numbers: Range<usize>) -> Vec<Reply> {
    let (line, mut replies) = (line.replace('$', &"v".repeat(990)), Vec::new());
    for some in Vec::from_iter(numbers).chunks(100) {
        let requests = some.iter().map(|number| {
            request(&Vec::from_iter(
                line.replace('#', &number.to_string()).split(' '),
            ))
        });
        client
            .send_bytes(&Vec::from_iter(requests).concat())
            .unwrap();
        replies.extend(some.iter().map(|_| client.reply().unwrap()));
    }
    replies
}

fn write(client: &mut Client, line: &str, numbers: Range<usize>) {
    assert_eq!(
        each(client, line, numbers)
            .into_iter()
            .find(|reply| *reply != ok()),
        None,
        "{line}"
    );
}

fn present(client: &mut Client, key: &str, numbers: Range<usize>) -> usize {
    each(client, &format!("EXISTS {key}"), numbers)
        .iter()
        .filter(|reply| **reply == Reply::Integer(1))
        .count()
}

fn info(client: &mut Client, field: &str) -> usize {
    let Reply::Bulk(Some(text)) = say(client, "INFO") else {
        panic!("no text")
    };
    text.lines()
        .find_map(|line| line.strip_prefix(field)?.strip_prefix(':')?.parse().ok())
        .unwrap()
}

/// Waits until all replicas of each shard have one hash, and the fullest node is just below its limit.
fn wait_for_full_cache(nodes: &[Node], limit: u64) {
    wait_for("equal replicas within the limit", || {
        let all = nodes
            .iter()
            .map(|node| node.status()?.status)
            .collect::<Option<Vec<_>>>()?;
        assert!(all.iter().all(|status| status.counters["divergences"] == 0));
        let replicas = || all.iter().flat_map(|status| &status.groups);
        let agree = replicas().all(|one| {
            replicas().all(|other| one.group != other.group || one.state_hash == other.state_hash)
        });
        let fullest = all
            .iter()
            .fold(0, |most, status| status.data_bytes().max(most));
        (agree && (limit / 2..=limit).contains(&fullest)).then_some(())
    });
}

#[test]
#[ignore = "takes long"]
fn ten_times_the_limit_is_written_through_a_failover_and_a_move() {
    const MIB: usize = 32;
    let dir = TempDir::new();
    let flags = [
        "--max-memory=32mb",
        "--maxmemory-policy=allkeys-lru",
        "--maxmemory-db-policies=1=noeviction",
    ];
    let (mut nodes, _) = start(&dir, 3, &flags);
    let (router, victim) = (Router::start(&dir, &nodes, &[]), primary(&nodes));
    let [mut writer, mut jobs] =
        [1, 2].map(|ahead| Client::connect(nodes[(victim + ahead) % 3].redis_port()).unwrap());
    let mut reader = Client::connect(router.port).unwrap();
    assert_eq!(
        [say(&mut jobs, "SELECT 1"), say(&mut reader, "READONLY")],
        [ok(), ok()]
    );
    write(&mut writer, "SET hot:# $", 0..60);
    for round in 0..10 * MIB {
        write(
            &mut writer,
            &format!("SET cold:{round}:# $"),
            0..KEYS_PER_MIB,
        );
        write(&mut jobs, "SET job:# $", 10 * round..10 * (round + 1));
        for key in (round % 3..60).step_by(3) {
            assert_ne!(
                say(&mut reader, &format!("GET hot:{key}")),
                Reply::Bulk(None),
                "round {round}"
            );
        }
        match round {
            80 => nodes[victim].kill(),
            120 => nodes[victim].restart(),
            180 => drop(orders(&nodes, &["shards", "move", "0-2000", "2"])),
            280 => wait_until_settled(&nodes),
            _ => {}
        }
    }
    assert_eq!(present(&mut jobs, "job:#", 0..100 * MIB), 100 * MIB);
    assert_eq!(present(&mut writer, "cold:0:#", 0..KEYS_PER_MIB), 0);
    wait_for_full_cache(&nodes, (MIB << 20) as u64);
    wait_for_status(&nodes[0].http(), &[ALL_WELL]);
    // The bound of docs/operate/sizing.md: data, the recent log of three replicas, and free memory.
    for node in &nodes {
        wait_for("the stated memory", || {
            (resident_bytes(node.pid()) >> 20 <= (MIB * 3 / 2 + 3 * 64 + 192) as u64).then_some(())
        });
    }
}

#[test]
#[ignore = "takes long"]
fn nodes_with_different_shards_stay_within_their_limit_also_when_one_is_drained() {
    let dir = TempDir::new();
    let (nodes, mut client) = start(
        &dir,
        5,
        &["--max-memory=8mb", "--maxmemory-policy=allkeys-lfu"],
    );
    write(&mut client, "SET key:# $", 0..20 * KEYS_PER_MIB);
    write(&mut client, "MSET a:# $ b:# $", 0..10 * KEYS_PER_MIB);
    wait_for_full_cache(&nodes, 8 << 20);
    orders(&nodes, &["nodes", "drain", "5"]);
    wait_for("an empty node", || {
        nodes[4]
            .status()?
            .status
            .filter(|status| status.groups.is_empty())
    });
    wait_for_full_cache(&nodes[..4], 8 << 20);
    wait_for_status(&nodes[0].http(), &["5 shards"]);
}

#[test]
#[ignore = "takes long"]
fn the_only_shard_of_a_full_cache_gets_a_replica_on_a_new_node() {
    let dir = TempDir::new();
    let flags = ["--max-memory=8mb", "--maxmemory-policy=allkeys-lru"];
    let mut nodes = cluster_of(&dir, 3, 1, |_| flags.map(String::from).into(), &[]);
    let mut client = Client::connect(nodes[0].redis_port()).unwrap();
    write(&mut client, "SET key:# $", 0..12 * KEYS_PER_MIB);
    wait_for_full_cache(&nodes, 8 << 20);
    nodes.remove(2).kill();
    orders(&nodes, &["nodes", "drain", "3"]);
    nodes.push(join(&dir, &nodes, "new", &flags));
    wait_for("over 90 % of the limit on the new node", || {
        (nodes[2].status()?.status?.data_bytes() > (8 << 20) / 10 * 9).then_some(())
    });
    write(&mut client, "SET more:# $", 0..KEYS_PER_MIB);
    wait_for_full_cache(&nodes, 8 << 20);
}

#[test]
#[ignore = "takes long"]
fn the_coldest_keys_go_whichever_shard_is_written() {
    let dir = TempDir::new();
    let (_nodes, mut client) = start(
        &dir,
        3,
        &["--max-memory=8mb", "--maxmemory-policy=allkeys-lru"],
    );
    write(&mut client, "SET {a}# $", 0..7000);
    wait_for("the keys to age", || {
        (say(&mut client, "OBJECT IDLETIME {a}6999") != Reply::Integer(0)).then_some(())
    });
    write(&mut client, "SET {b}# $", 0..4000);
    assert_eq!(present(&mut client, "{b}#", 0..4000), 4000);
    wait_for("all keys to be counted", || {
        (present(&mut client, "{a}#", 0..7000) + info(&mut client, "evicted_keys") == 7000)
            .then_some(())
    });
    assert!((2500..5000).contains(&present(&mut client, "{a}#", 0..7000)));
}

#[test]
#[ignore = "takes long"]
fn each_policy_keeps_the_keys_that_it_should() {
    let dir = TempDir::new();
    let (_nodes, mut client) = start(&dir, 3, &["--max-memory=4mb"]);
    let client = &mut client;
    for policy in [
        "allkeys-lru",
        "allkeys-lfu",
        "allkeys-random",
        "volatile-lru",
        "volatile-lfu",
        "volatile-random",
        "volatile-ttl",
    ] {
        say(client, "FLUSHALL");
        assert_eq!(
            say(client, &format!("CONFIG SET maxmemory-policy {policy}")),
            ok()
        );
        assert_eq!(
            say(client, "CONFIG GET maxmemory-policy"),
            Reply::List(vec![bulk("maxmemory-policy"), bulk(policy)])
        );
        write(client, &format!("SET {policy}:lasting:# $"), 0..200);
        write(client, "SET liked:# $ EX 9000", 0..100);
        for round in 0..20 {
            each(client, "GET liked:#", 0..100);
            write(client, &format!("SET {policy}:{round}:# $ EX 1000"), 0..500);
        }
        assert_eq!(
            present(client, &format!("{policy}:lasting:#"), 0..200) == 200,
            policy.starts_with("volatile"),
            "{policy}"
        );
        assert_eq!(
            present(client, "liked:#", 0..100) == 100,
            !policy.ends_with("random"),
            "{policy}"
        );
    }
    let last = each(client, "SET endless:# $", 0..6000).pop();
    assert!(
        matches!(&last, Some(Reply::Error(text)) if text.starts_with("OOM")),
        "{last:?}"
    );
    assert_eq!(present(client, "liked:#", 0..100), 0);
}

#[test]
fn a_lower_limit_evicts_and_tells_listeners_trackers_and_watchers() {
    let dir = TempDir::new();
    let (nodes, mut client) = start(&dir, 3, &["--maxmemory-policy=volatile-lfu"]);
    let [mut listener, mut watcher] =
        [1, 2].map(|at| Client::connect(nodes[at].redis_port()).unwrap());
    say(&mut client, "CONFIG SET notify-keyspace-events Ee");
    say(&mut listener, "SUBSCRIBE __keyevent@0__:evicted");
    write(&mut client, "SET victim $ EX 1000", 0..1);
    assert_eq!(
        each(&mut client, "OBJECT FREQ victim", 0..2),
        [Reply::Integer(5), Reply::Integer(5)]
    );
    write(&mut client, "SET lasting:# $", 0..2000);
    for line in ["HELLO 3", "WATCH victim", "MULTI", "PING"] {
        say(&mut watcher, line);
    }
    let mut tracker = Client::connect(nodes[0].redis_port()).unwrap();
    for line in ["HELLO 3", "CLIENT TRACKING on", "GET victim"] {
        say(&mut tracker, line);
    }
    assert_eq!(say(&mut client, "CONFIG SET maxmemory 1mb"), ok());
    assert_eq!(
        listener.reply().unwrap(),
        Reply::List(
            ["message", "__keyevent@0__:evicted", "victim"]
                .map(bulk)
                .into()
        )
    );
    assert_matches!(tracker.reply().unwrap(), Reply::List(push) if push[0] == bulk("invalidate"));
    assert_eq!(say(&mut watcher, "EXEC"), Reply::Bulk(None));
    assert_eq!(say(&mut client, "DBSIZE"), Reply::Integer(2000));
}

#[test]
#[ignore = "needs redis-cli"]
fn redis_cli_finds_hot_keys_under_lfu() {
    let dir = TempDir::new();
    let (nodes, mut client) = start(&dir, 3, &["--maxmemory-policy=allkeys-lfu"]);
    write(&mut client, "SET key:# $", 0..100);
    each(&mut client, "GET key:42", 0..100);
    let said = redis_cli(nodes[1].redis_port(), &["--hotkeys"]).unwrap();
    let hottest = said
        .lines()
        .find(|line| line.starts_with("hot key found with counter"));
    assert!(
        hottest.is_some_and(|line| line.contains("key:42")),
        "{said}"
    );
}

#[test]
#[ignore = "takes long"]
fn expired_keys_push_out_no_live_key_and_cause_no_oom() {
    for policy in ["allkeys-lru", "noeviction"] {
        let (dir, policy) = (TempDir::new(), format!("--maxmemory-policy={policy}"));
        let (_nodes, mut client) = start(&dir, 1, &["--max-memory=8mb", &policy]);
        write(&mut client, "SET live:# $", 0..2000);
        let value = "v".repeat(200);
        for round in 0..120 {
            let set = |key| request(&["SET", &format!("brief:{round}:{key}"), &value, "PX", "5"]);
            client
                .send_bytes(&Vec::from_iter((0..1000).flat_map(set)))
                .unwrap();
            (0..1000).for_each(|_| assert_eq!(client.reply().unwrap(), ok(), "{policy}"));
        }
        assert_eq!(present(&mut client, "live:#", 0..2000), 2000, "{policy}");
        assert_eq!(info(&mut client, "evicted_keys"), 0);
    }
}

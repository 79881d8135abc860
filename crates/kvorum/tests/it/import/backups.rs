//! Backups: of one moment, by differences, and into other shards.

mod buckets;
mod rehearsal;
mod restores;
mod synonyms;

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread;

use kvorum_base::Prng;
use redis::{Connection, cmd, pipe};
use serde_json::Value;

use super::files::{ask, everything, load_library, text};
use super::{assert_same, connect, fill};
use crate::differential::{REDIS_8, start_server};
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TempDir, free_port, refused, succeeds, wait_for};
use crate::support::resp::Client;
use crate::topology::moves::{ctl, orders, wait_until_settled};
use crate::transactions::{connect as plain, say};

/// Elements of each large collection: several pages of a view.
const ELEMENTS: usize = 6000;

pub(super) fn one_node(dir: &TempDir, shards: u16) -> Vec<Node> {
    cluster_of(dir, 1, shards, |_| Vec::new(), &[])
}

pub(super) fn json(said: &str) -> Value {
    serde_json::from_str(said).expect(said)
}

pub(super) fn back_up(nodes: &[Node], folder: &Path, more: &[&str]) -> Value {
    json(&orders(
        nodes,
        &[&["backup", "--json", "--to", text(folder)], more].concat(),
    ))
}

pub(super) fn restore(nodes: &[Node], folder: &Path, more: &[&str]) -> String {
    orders(
        nodes,
        &[&["restore", "--from", text(folder)], more].concat(),
    )
}

pub(super) fn is_refused(nodes: &[Node], args: &[&str]) -> String {
    let args = ctl(nodes, args);
    refused(&args.iter().map(String::as_str).collect::<Vec<_>>())
}

pub(super) fn name(backup: &Value) -> &str {
    backup["name"].as_str().expect("a name")
}

/// The bytes of the catalog, as text.
fn catalog(node: &Node) -> String {
    let client = &mut connect(node.port);
    ask::<()>(client, "CLIENT SETNAME kvorum-restore");
    let (_, bytes): (i64, Vec<u8>) = ask(client, "KVORUM.CATALOG PUT");
    String::from_utf8_lossy(&bytes).into_owned()
}

pub(super) fn fill_pages(client: &mut Connection) {
    fill_collections(client);
    ask::<()>(client, "HPEXPIREAT hash 4102444800000 FIELDS 1 ");
}

pub(super) fn fill_collections(client: &mut Connection) {
    let (mut pipe, long) = (pipe(), "x".repeat(100));
    for part in 0..ELEMENTS / 500 {
        let args: Vec<String> = (0..500)
            .map(|number| format!("{part}.{number}{long}"))
            .collect();
        let pairs: Vec<(usize, &String)> = args.iter().enumerate().collect();
        pipe.cmd("RPUSH").arg("long-list").arg(&args).ignore();
        pipe.cmd("SADD").arg("long-set").arg(&args).ignore();
        pipe.cmd("ZADD").arg("long-sorted").arg(&pairs).ignore();
        let pairs: Vec<_> = args.iter().zip(0..).collect();
        pipe.cmd("HSET").arg("long-hash").arg(&pairs).ignore();
    }
    for number in 1..=ELEMENTS / 2 {
        pipe.cmd("XADD")
            .arg("events")
            .arg(format!("{number}-1"))
            .arg("f")
            .arg(&long)
            .ignore();
    }
    pipe.atomic().exec(client).expect("filled");
    for group in ["one", "two"] {
        ask::<()>(client, &format!("XGROUP CREATE events {group} 0"));
        ask::<()>(
            client,
            &format!("XGROUP CREATECONSUMER events {group} idle"),
        );
        ask::<()>(
            client,
            &format!("XREADGROUP GROUP {group} {long} COUNT 2900 STREAMS events >"),
        );
    }
}

#[test]
#[ignore = "takes long"]
fn a_backup_and_its_differences_come_back_in_other_shards() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let (nodes, other) = (
        cluster_of(&dir, 3, 3, |_| Vec::new(), &[]),
        one_node(&other_dir, 2),
    );
    let (port, other_port, folder) = (
        nodes[0].redis_port(),
        other[0].redis_port(),
        &dir.path().join("backups"),
    );
    let client = &mut connect(port);
    fill(client);
    fill_pages(client);
    load_library(client, 7);
    for line in [
        "COPY list list DB 5",
        "ACL SETUSER app on >pw ~* +get",
        "CONFIG SET slowlog-max-len 77",
    ] {
        ask::<()>(client, line);
    }
    let (first, at_first) = (back_up(&nodes, folder, &[]), everything(port));
    assert_eq!(first["parent"], Value::Null);

    // The slot of `a` moves after `a` was in a difference, so the next backup has that slot whole.
    for line in [
        "DEL small:1 long-set",
        "SET small:2 changed",
        "SET a 1",
        "LPOP long-list",
    ] {
        ask::<()>(client, line);
    }
    let second = back_up(&nodes, folder, &[]);
    assert_eq!(
        (&second["parent"], &second["keys_written"]),
        (&first["name"], &5.into())
    );
    orders(&nodes, &["shards", "move", "15495", "1"]);
    wait_until_settled(&nodes);
    for line in ["DEL a small:2", "SET small:1 again"] {
        ask::<()>(client, line);
    }
    let third = back_up(&nodes, folder, &["--keep", "1"]);
    assert_eq!(third["parent"], second["name"]);

    let restored = &mut plain(other_port);
    let old_tokens = [
        say(&mut plain(port), "KVORUM.SESSION"),
        say(restored, "KVORUM.SESSION"),
    ];
    restore(&other, folder, &[]);
    assert_same(&everything(port), &everything(other_port));
    only_new_sessions_count(restored, &old_tokens);
    assert_eq!(
        say(restored, "HPEXPIRETIME hash FIELDS 1 "),
        "4102444800000"
    );
    assert_eq!(
        say(restored, "CONFIG GET slowlog-max-len"),
        "slowlog-max-len 77"
    );
    assert_eq!(say(&mut plain(other_port), "AUTH app pw"), "OK");

    // A cluster in use gets only what is asked for.
    assert!(
        is_refused(&other, &["restore", "--from", text(folder)]).contains("the cluster has keys")
    );
    let some = ["--at", name(&first), "--match", "small:[12]"];
    restore(&other, folder, &some);
    assert_eq!(say(restored, "MGET small:1 small:2"), "again 2");
    restore(&other, folder, &[&some[..], &["--replace"]].concat());
    assert_eq!(say(restored, "MGET small:1 small:2"), "1 2");
    say(restored, "FLUSHALL");
    restore(&other, folder, &["--at", name(&first)]);
    assert_same(&at_first, &everything(other_port));

    damage_is_found(&other, folder, name(&first));
    let full = back_up(&nodes, folder, &["--full", "--keep", "1", "--hold", "0"]);
    let listed = json(&succeeds(&[
        "ctl",
        "backup",
        "list",
        "--json",
        "--from",
        text(folder),
    ]));
    assert_eq!(listed, Value::Array(vec![full]));
    assert_eq!(back_up(&nodes, folder, &[])["parent"], Value::Null);
}

/// The cluster does not know what was answered under an old token.
fn only_new_sessions_count(client: &mut Client, old_tokens: &[String]) {
    let new_token = say(client, "KVORUM.SESSION");
    for key in ["a", "b"] {
        for token in old_tokens {
            let reply = say(client, &format!("KVORUM.ONCE {token} 1 INCR {{{key}}}n"));
            assert!(reply.starts_with("SESSIONEXPIRED "), "{reply}");
        }
        let once = format!("KVORUM.ONCE {new_token} 1 INCR {{{key}}}n");
        assert_eq!([say(client, &once), say(client, &once)], ["1", "1"]);
    }
}

fn damage_is_found(nodes: &[Node], folder: &Path, first: &str) {
    let verify = ["ctl", "backup", "verify", "--from", text(folder)];
    assert_eq!(succeeds(&verify).matches("is whole").count(), 3);
    let client = &mut plain(nodes[0].redis_port());
    say(client, "FLUSHALL");
    for file in ["2.rdb", "backup.json"] {
        let path = folder.join(first).join(file);
        let whole = fs::read(&path).expect("a file");
        let mut bytes = whole.clone();
        bytes[whole.len() / 2] ^= 1;
        fs::write(&path, bytes).expect("written");
        assert!(refused(&verify).contains("3 of 3 backups cannot be restored"));
        assert!(is_refused(nodes, &["restore", "--from", text(folder)]).contains(file));
        assert_eq!(say(client, "DBSIZE"), "0");
        fs::write(&path, whole).expect("written");
    }
}

const ACCOUNTS: u64 = 40;
const WORKERS: usize = 4;

/// Moves money and counts its transfers, until it is told to stop.
fn transfer(port: u16, worker: usize, (answered, stop): (&AtomicI64, &AtomicBool)) {
    let (mut client, mut prng) = (connect(port), Prng::new(worker as u64));
    while !stop.load(Ordering::Relaxed) {
        let [from, to] = [(); 2].map(|()| format!("account:{}", prng.below(ACCOUNTS)));
        let mut pipe = pipe();
        pipe.atomic()
            .decr(from, 7)
            .incr(to, 7)
            .incr(format!("count:{worker}"), 1);
        // Nothing was done after an error: no node falls.
        if let Ok((_, _, count)) = pipe.query::<(i64, i64, i64)>(&mut client) {
            answered.store(count, Ordering::SeqCst);
        }
    }
}

fn numbers(port: u16, prefix: &str, count: u64) -> Vec<i64> {
    let keys: Vec<String> = (0..count)
        .map(|number| format!("{prefix}:{number}"))
        .collect();
    let values: Vec<Option<i64>> = cmd("MGET")
        .arg(keys)
        .query(&mut connect(port))
        .expect("read");
    values.into_iter().map(Option::unwrap_or_default).collect()
}

#[test]
#[ignore = "takes long"]
fn backups_and_exports_are_of_one_moment_while_money_and_slots_move() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let (nodes, other) = (
        cluster_of(&dir, 3, 3, |_| Vec::new(), &[]),
        one_node(&other_dir, 1),
    );
    let (port, folder, file) = (
        nodes[0].redis_port(),
        &dir.path().join("backups"),
        dir.path().join("out.rdb"),
    );
    orders(&nodes, &["together", "off"]);
    let (answered, stop) = (
        [const { AtomicI64::new(0) }; WORKERS],
        AtomicBool::new(false),
    );
    let counts = || {
        answered
            .each_ref()
            .map(|count| count.load(Ordering::SeqCst))
    };
    let taken = thread::scope(|scope| {
        for (worker, count) in answered.iter().enumerate() {
            let stop = &stop;
            scope.spawn(move || transfer(port, worker, (count, stop)));
        }
        let taken = scope.spawn(|| {
            let take = |round: u64| {
                let seen = counts();
                wait_for("transfers", || {
                    counts()
                        .iter()
                        .zip(seen)
                        .all(|(now, seen)| *now > seen)
                        .then_some(())
                });
                orders(
                    &nodes,
                    &[
                        "shards",
                        "move",
                        "0-3000",
                        &(1 + (round + 1) % 3).to_string(),
                    ],
                );
                let (before, backup) = (counts(), back_up(&nodes, folder, &[]));
                (backup, before, counts())
            };
            let taken: Vec<_> = (0..5).map(take).collect();
            let said = succeeds(&[
                "ctl",
                "export",
                "--json",
                "--from",
                &format!("127.0.0.1:{port}"),
                "--to",
                text(&file),
            ]);
            assert_eq!(json(&said)["no_moment"], Value::Null);
            taken
        });
        let taken = taken.join();
        stop.store(true, Ordering::Relaxed);
        taken.expect("backups")
    });
    let other_port = other[0].redis_port();
    for (backup, before, after) in taken {
        restore(&other, folder, &["--at", name(&backup)]);
        assert_eq!(
            numbers(other_port, "account", ACCOUNTS).iter().sum::<i64>(),
            0
        );
        for (worker, count) in numbers(other_port, "count", WORKERS as u64)
            .iter()
            .enumerate()
        {
            // One more transfer may have been on its way.
            assert!(
                (before[worker]..=after[worker] + 1).contains(count),
                "{before:?} {count} {after:?}"
            );
        }
        say(&mut plain(other_port), "FLUSHALL");
    }
    orders(&other, &["import", "--from", text(&file)]);
    let accounts = numbers(other_port, "account", ACCOUNTS);
    assert!(accounts.iter().sum::<i64>() == 0 && accounts.iter().any(|held| *held != 0));
}

#[test]
#[ignore = "needs Redis 8"]
fn a_backup_is_compressed_and_redis_loads_it() {
    let (dir, redis_port) = (TempDir::new(), free_port(1));
    let (nodes, folder) = (one_node(&dir, 1), dir.path().join("backups"));
    let port = nodes[0].redis_port();
    fill(&mut connect(port));
    fill_pages(&mut connect(port));
    let backup = back_up(&nodes, &folder, &[]);
    let file = folder.join(name(&backup)).join("1.rdb");
    let bytes = fs::copy(file, dir.path().join("dump.rdb")).expect("copied");
    let memory_bytes = nodes[0].group().expect("a shard").logical_bytes;
    assert!(bytes < memory_bytes / 3, "{bytes} of {memory_bytes}");
    let _redis = start_server(&dir, REDIS_8, redis_port, &["--dir", text(dir.path())]);
    assert_same(&everything(port), &everything(redis_port));
}

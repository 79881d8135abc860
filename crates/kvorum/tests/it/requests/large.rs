//! Large requests at the one-Redis ports of three shards, at sizes for a debug build. `bench/large` has the
//! full ones. The keys `a`, `b` and `c` lie in three shards.

use std::thread;
use std::time::Duration;

use crate::operations::metrics::{figure, page};
use crate::requests::pipelines::{pipeline, repeated, start};
use crate::requests::routers::Router;
use crate::support::nodes::Node;
use crate::support::process::{TempDir, succeeds, wait_for};
use crate::support::resp::{Client, request};
use crate::transactions::{connect, flat, say};

fn send_script(client: &mut Client, script: &str) {
    client
        .send_bytes(&request(&["EVAL", script, "1", "a"]))
        .expect("sent");
}

/// Runs Lua between a debit and a credit.
fn transfer_by_script(client: &mut Client, between: &str) -> String {
    send_script(
        client,
        &format!("redis.call('DECRBY','a',10) {between} return redis.call('INCRBY','b',10)"),
    );
    flat(&client.reply().expect("a reply"))
}

fn transfer_by_multi(client: &mut Client, between: Vec<String>) -> String {
    let lines = [
        repeated(1, "MULTI;DECRBY a 10"),
        between,
        repeated(1, "INCRBY b 10;EXEC"),
    ];
    pipeline(client, &lines.concat()).pop().expect("a reply")
}

fn long_steps(node: &Node) -> Option<f64> {
    figure(&page(&node.http())?, "kvorum_long_steps_total")
}

#[test]
#[ignore = "takes long"]
fn large_requests_run_whole_while_others_are_served() {
    let dir = TempDir::new();
    let nodes = start(&dir);
    let [mut client, mut other] = [0, 1].map(|at| connect(nodes[at].redis_port()));
    let large = thread::spawn(move || {
        let client = &mut client;
        for (between, credit) in [
            (
                "for i = 1, 2e4 do redis.call('ZADD', '{a}z', i, i) end",
                "10",
            ),
            (
                "for i = 1, 6e3 do redis.call('SET', 'c:' .. i, i) end",
                "20",
            ),
            (
                "for _, key in ipairs(redis.call('KEYS', 'c:*')) do redis.call('DEL', key) end",
                "30",
            ),
            (
                "redis.call('SETBIT', '{a}bits', 3e8, 1) assert(#redis.call('GET', '{a}bits') == 37500001)",
                "40",
            ),
        ] {
            assert_eq!(transfer_by_script(client, between), credit, "{between}");
        }
        assert!(
            transfer_by_multi(client, repeated(3, "ZUNIONSTORE u# 1 {a}z")).ends_with("20000 50")
        );
        assert!(transfer_by_multi(client, repeated(66_000, "INCR {a}n")).ends_with("66000 60"));
        let lines = repeated(
            1,
            "RENAME {a}z {b}z;ZINTERCARD 2 {b}z {b}z;EXISTS c:1 c:6000;MGET a b",
        );
        assert_eq!(pipeline(client, &lines), ["OK", "20000", "0", "-60 60"]);
    });
    for count in (1..)
        .take_while(|_| !large.is_finished())
        .map(|count: u64| count.to_string())
    {
        assert_eq!(
            pipeline(
                &mut other,
                &repeated(1, "INCR {a};INCR {b};INCR {c};GET {a}")
            ),
            [&count[..]; 4]
        );
        thread::sleep(Duration::from_millis(50));
    }
    large.join().expect("all requests");
    wait_for("long steps", || {
        long_steps(&nodes[2]).filter(|steps| *steps >= 4.0)
    });
}

#[test]
#[ignore = "takes long"]
fn a_request_beyond_a_limit_writes_nothing_and_names_the_setting() {
    let dir = TempDir::new();
    let nodes = start(&dir);
    let router = Router::start(&dir, &nodes, &[]);
    let client = &mut connect(router.port);
    assert_eq!(
        say(client, "CONFIG SET lua-time-limit 1 busy-reply-threshold 1"),
        "OK"
    );
    for (setting, value, between) in [
        (
            "request-work-limit",
            "30",
            "while true do pcall(redis.call, 'INCR', 'c') end",
        ),
        (
            "script-memory-limit",
            "1mb",
            "local t = {} for i = 1, 1e5 do t[i] = {} end",
        ),
        (
            "request-reply-limit",
            "1mb",
            "redis.call('SETRANGE', 'c', 2e6, 1) redis.pcall('GET', 'c')",
        ),
        (
            "maxmemory",
            "2mb",
            "redis.call('SETBIT', '{a}', 2^32 - 1, 1)",
        ),
    ] {
        assert_eq!(say(client, &format!("CONFIG SET {setting} {value}")), "OK");
        if setting == "maxmemory" {
            // A transaction that is let in runs to its end.
            let reply = transfer_by_multi(client, repeated(40, "SETRANGE k# 100000 x"));
            assert!(
                reply.ends_with("100001 10") && !reply.contains("OOM"),
                "{reply}"
            );
            wait_for("a full node", || {
                say(client, "SET a 1").contains("OOM").then_some(())
            });
            assert_eq!(say(client, "FLUSHALL"), "OK");
        }
        let reply = wait_for("room", || {
            Some(transfer_by_script(client, between))
                .filter(|reply| !reply.contains("OOM command not"))
        });
        assert!(
            reply.contains("nothing was written") && reply.contains(setting),
            "{reply}"
        );
        assert_eq!(say(client, "DBSIZE"), "0");
        assert_eq!(say(client, &format!("CONFIG SET {setting} default")), "OK");
    }
    assert_eq!(say(client, "CONFIG SET multi-commands-limit 2"), "OK");
    let replies = pipeline(client, &repeated(1, "MULTI;INCR a;INCR a;INCR a;EXEC"));
    assert!(
        replies[3].contains("multi-commands-limit") && replies[4].contains("EXECABORT"),
        "{replies:?}"
    );
}

#[test]
fn an_endless_script_holds_up_neither_other_shards_nor_a_restart() {
    let dir = TempDir::new();
    let mut nodes = start(&dir);
    let [mut client, mut other] = [0, 1].map(|at| connect(nodes[at].redis_port()));
    assert_eq!(
        say(&mut client, "CONFIG SET request-work-limit 3600000"),
        "OK"
    );
    send_script(&mut client, "redis.call('SET', 'a', 1) while true do end");
    for node in &nodes {
        wait_for("a long step", || {
            long_steps(node).filter(|steps| *steps > 0.0)
        });
    }
    assert_eq!(
        pipeline(&mut other, &repeated(1, "MSET b 1 c 2;MGET b c")),
        ["OK", "1 2"]
    );
    nodes[2].signal("-TERM");
    assert!(nodes[2].end().success());
    nodes[2].spawn();
    let port = nodes[2].redis_port();
    wait_for("the port", || {
        std::net::TcpStream::connect(("127.0.0.1", port)).ok()
    });
    wait_for("an answer", || {
        (say(&mut connect(port), "MGET b c") == "1 2").then_some(())
    });
}

#[test]
#[ignore = "takes long"]
fn a_long_bitmap_moves_and_comes_back_from_a_backup() {
    let dir = TempDir::new();
    let nodes = start(&dir);
    let (client, http, backups) = (
        &mut connect(nodes[0].redis_port()),
        nodes[0].http(),
        dir.path().join("backups").display().to_string(),
    );
    let ctl = |args: &[&str]| succeeds(&[&["ctl", "--cluster", &http], args].concat());
    assert_eq!(
        pipeline(
            client,
            &repeated(
                1,
                "SETBIT b 270000000 1;SETBIT b 9 1;SETBIT {b} 4294967295 1"
            )
        ),
        ["0"; 3]
    );
    ctl(&["shards", "move", "3300", "shard-2"]);
    assert_eq!(
        pipeline(client, &repeated(1, "GETBIT {b} 4294967295;DEL {b}")),
        ["1"; 2]
    );
    ctl(&["backup", "--to", &backups]);
    assert_eq!(say(client, "FLUSHALL"), "OK");
    ctl(&["restore", "--from", &backups]);
    assert_eq!(
        pipeline(
            client,
            &repeated(1, "STRLEN b;BITCOUNT b;GETBIT b 270000000;DBSIZE")
        ),
        ["33750001", "2", "1", "1"]
    );
}

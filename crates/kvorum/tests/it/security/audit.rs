//! The audit log names who has changed what, and holds nothing else.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::Value;

use crate::requests::routers::Router;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TempDir, refused, succeeds, wait_for};
use crate::support::resp::{Client, ok, request};
use crate::transactions::{connect, say};

/// Every password and value in these tests has this word.
const HIDDEN: &str = "hush";
const FLAGS: [&str; 4] = [
    "--password=hush",
    "--log-format=json",
    "--log-level=error",
    "--threads=2",
];

fn start(dir: &TempDir) -> Vec<Node> {
    cluster_of(dir, 1, 2, |_| FLAGS.map(str::to_owned).into(), &[])
}

fn logged_in(port: u16) -> Client {
    let mut client = connect(port);
    assert_eq!(say(&mut client, "AUTH hush"), "OK");
    client
}

/// Returns the complete lines of a log, which must all be JSON.
fn records(log: &str) -> Vec<Value> {
    assert!(!log.contains(HIDDEN), "{log}");
    let lines = log
        .split_inclusive('\n')
        .filter(|line| line.ends_with('\n'));
    lines
        .map(|line| serde_json::from_str(line).expect(line))
        .collect()
}

/// Returns each line of the audit log as its user, command, database, names and outcome. Leaves out that a
/// new node announces its addresses, which it does at any time.
fn audited(log: &str) -> Vec<String> {
    let lines = records(log)
        .into_iter()
        .filter(|line| line["message"] == "audit" && line["command"] != "ctl announce");
    let brief = lines.map(|line| {
        let address = line["address"].as_str().expect("an address");
        assert!(
            address.starts_with("127.0.0.1:") && line["timestamp"].is_string(),
            "{line}"
        );
        let fields = ["user", "command", "database", "names", "outcome"].map(|name| &line[name]);
        let texts = fields.into_iter().filter(|field| !field.is_null());
        Vec::from_iter(texts.map(|field| field.as_str().map_or(field.to_string(), str::to_owned)))
            .join(", ")
    });
    brief.collect()
}

/// Runs `work`, and asserts that the audit log gets exactly these lines.
fn assert_logs(log: &dyn Fn() -> String, wanted: &[&str], work: impl FnOnce()) {
    let before = audited(&log()).len();
    work();
    let added = wait_for(&format!("{wanted:?}"), || {
        let added = audited(&log()).split_off(before);
        (added.len() >= wanted.len() || !added.iter().zip(wanted).all(|(one, other)| one == other))
            .then_some(added)
    });
    assert_eq!(added, wanted);
}

/// Requests, and after each `=>` the line that they cause. The first ones must cause none.
const REQUESTS: &[&str] = &[
    "SET a hush; GET a; PING; CLIENT LIST; ACL LOG; CONFIG GET timeout; MULTI; FLUSHALL; DISCARD; EXEC; \
     FLUSHALL => default, flushall, done",
    "SELECT 3; FLUSHDB => default, flushdb, 3, done",
    "MULTI; SET a hush; FLUSHDB; EXEC => default, flushdb, 0, done",
    "WATCH a; SET a hush; MULTI; FLUSHALL; EXEC => default, flushall, failed",
    "KVORUM.EXEC 0 1 1 FLUSHALL => default, flushall, done",
    "EVAL return(redis.call('FlushDB','hush')) 0 => default, eval, FlushDB, failed",
    "ACL SETUSER app on >hush1 ~* +@read => default, acl setuser, app, done",
    "ACL SETUSER app hush2 => default, acl setuser, app, failed",
    "ACL SETUSER >hush3 hush => default, acl setuser, failed",
    "CONFIG SET timeout 0 hush hush => default, config set, timeout, failed",
    "AUTH app hush1; FLUSHALL => app, flushall, denied",
    "AUTH app hush4 => app, login, denied",
    "HELLO 3 AUTH hush5 app => unknown user, login, denied",
    "RESET; FLUSHALL => no login, flushall, denied",
    "ACL DELUSER app \"\n\u{1b}é => default, acl deluser, app \\\"\\n\\x1b\\xc3\\xa9, done",
    "CLIENT KILL ID 1 => default, client kill, ID 1, done",
    "SCRIPT FLUSH => default, script flush, done",
    "FUNCTION DELETE none => default, function delete, none, failed",
    "FT.CREATE books SCHEMA hush TEXT => default, ft.create, books, done",
    "FT.DROPINDEX books DD => default, ft.dropindex, books DD, done",
    "CONFIG SET audit-keys pay:* => default, config set, audit-keys, done",
    "SET other hush; GET pay:1; COPY pay:1 copy; MSET a hush pay:1 hush pay:2 hush \
     => default, mset, 0, pay:1 pay:2, done",
    "SELECT 2; MULTI; INCR n; SADD pay:3 hush; EXEC => default, sadd, 2, pay:3, done",
    "COPY other pay:4 DB 5 => default, copy, 5, pay:4, done",
    "LPUSH pay:1 hush => default, lpush, 0, pay:1, failed",
    "EVAL return(1) 1 pay:1 hush => default, eval, 0, pay:1, done",
    "CONFIG SET audit-keys default => default, config set, audit-keys, done",
    "SET pay:1 hush; SLOWLOG RESET => default, slowlog reset, done",
];

#[test]
fn commands_are_logged_once_by_the_process_of_their_client() {
    let dir = TempDir::new();
    let nodes = start(&dir);
    let router = Router::start(&dir, &nodes, &FLAGS);
    let (of_node, of_router) = (|| nodes[0].said(), || router.said());
    let run = |port: u16, log: &dyn Fn() -> String| {
        for case in REQUESTS {
            let (lines, wanted) = case.split_once(" => ").expect("a case");
            let mut client = logged_in(port);
            assert_logs(log, &[wanted], || {
                lines
                    .split("; ")
                    .for_each(|line| drop(say(&mut client, line)));
            });
        }
    };
    run(nodes[0].redis_port(), &of_node);
    assert_logs(&of_node, &["default, slowlog reset, done"], || {
        run(router.port, &of_router);
        say(&mut logged_in(nodes[0].port), "SLOWLOG RESET");
    });
    assert_logs(&of_node, &["cluster secret, login, denied"], || {
        say(&mut connect(nodes[0].port), "KVORUM.LINK TOOL hush");
    });
}

#[test]
fn a_client_that_leaves_before_its_reply_is_logged() {
    let dir = TempDir::new();
    let nodes = start(&dir);
    let (log, port) = (|| nodes[0].said(), nodes[0].redis_port());
    let wanted = [
        "default, client pause, 100000 WRITE, done",
        "default, flushall, unknown",
    ];
    let before = audited(&log()).len();
    let (mut admin, mut leaver) = (logged_in(port), logged_in(port));
    assert_eq!(say(&mut admin, "CLIENT PAUSE 100000 WRITE"), "OK");
    // A socket that is closed with unread input is reset, so the node cannot wait to answer.
    leaver.send_bytes(b"PING\r\nFLUSHALL\r\n").expect("sent");
    wait_for("a held request", || {
        say(&mut admin, "CLIENT LIST")
            .contains("cmd=flushall")
            .then_some(())
    });
    drop(leaver);
    let added = wait_for("two lines", || {
        Some(audited(&log()).split_off(before)).filter(|added| added.len() >= 2)
    });
    assert_eq!(added, wanted);
}

#[test]
fn orders_and_wrong_logins_over_http_are_logged() {
    let dir = TempDir::new();
    let nodes = start(&dir);
    let (log, http, secret) = (|| nodes[0].said(), nodes[0].http(), nodes[0].secret_file());
    let first = [
        "default, ctl init/prepare, node=1, done",
        "default, ctl init/commit, done",
    ];
    assert!(
        first
            .iter()
            .all(|line| audited(&log()).contains(&(*line).to_owned())),
        "{}",
        log()
    );
    let ctl = |words: &[&'static str]| [&["ctl", "--cluster", &http][..], words].concat();
    assert_logs(&log, &["default, ctl remove-node, node=1, failed"], || {
        refused(&ctl(&["nodes", "remove", "1", "--password=hush"]));
    });
    assert_logs(
        &log,
        &["cluster secret, ctl set-balance, on=false, done"],
        || {
            succeeds(&[ctl(&["balance", "off", "--secret-file"]), vec![&secret]].concat());
        },
    );
    // The login is `default:wrong`.
    let headers = "Host: 127.0.0.1\r\nConnection: close\r\nContent-Type: application/json\r\n\
        Authorization: Basic ZGVmYXVsdDp3cm9uZw==\r\nContent-Length: 21\r\n\r\n{\"order\":\"rebalance\"}";
    for (start, wanted) in [
        ("GET /api/v1/login", "default, login, denied"),
        ("POST /api/v1/admin/unheard", "default, ctl unheard, denied"),
        (
            "POST /api/v1/admin/cluster",
            "default, ctl rebalance, denied",
        ),
    ] {
        assert_logs(&log, &[wanted], || {
            let (mut stream, mut answer) =
                (TcpStream::connect(&http).expect("connected"), String::new());
            write!(stream, "{start} HTTP/1.1\r\n{headers}").expect("sent");
            stream.read_to_string(&mut answer).expect("an answer");
            let status = if start.ends_with("unheard") {
                "40"
            } else {
                "401"
            };
            assert!(
                answer.starts_with(&format!("HTTP/1.1 {status}")),
                "{answer}"
            );
        });
    }
}

#[test]
fn a_flood_is_counted_and_hides_no_change() {
    const EACH: u64 = 10_000;
    let dir = TempDir::new();
    let nodes = start(&dir);
    let [mut admin, mut writer, mut stranger] = [(); 3].map(|()| logged_in(nodes[0].redis_port()));
    assert_eq!(say(&mut admin, "CONFIG SET audit-keys *"), "OK");
    for (client, args) in [
        (&mut writer, ["SET", "k", "hush"]),
        (&mut stranger, ["AUTH", "a", "hush"]),
    ] {
        (client.send_bytes(&request(&args).repeat(EACH as usize))).expect("sent");
    }
    assert_eq!(say(&mut admin, "FLUSHALL"), "OK");
    for _ in 0..EACH {
        assert_eq!(writer.reply().expect("a reply"), ok());
        assert_ne!(stranger.reply().expect("a reply"), ok());
    }
    let count = |lines: &[Value], command: &str| {
        lines
            .iter()
            .filter(|line| line["command"] == command)
            .count() as u64
    };
    let lines = wait_for("a line or a count for each request", || {
        let lines = records(&nodes[0].said());
        let dropped: u64 = lines
            .iter()
            .filter_map(|line| line["dropped"].as_u64())
            .sum();
        let all =
            dropped + count(&lines, "set") + count(&lines, "login") + count(&lines, "flushall");
        (all > 2 * EACH).then_some(lines)
    });
    assert_eq!(count(&lines, "flushall"), 1);
    assert!((1..EACH / 2).contains(&count(&lines, "login")));
}

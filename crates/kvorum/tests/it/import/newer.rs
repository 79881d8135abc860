//! Sources that are newer than kvorum: what it understands comes over, and the rest is named.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;

use kvorum_resp::answer::{Elements, Scanner};
use redis::cmd;
use serde_json::{Value, json};

use super::backups::one_node;
use super::connect;
use super::files::{ask, commands, import, text};
use super::follow::{Importer, SOURCE_FLAGS};
use super::sources::script;
use crate::differential::{REDIS_8, VALKEY_9, start_redis, start_server};
use crate::support::process::{TempDir, free_port, kvorum, refused, succeeds};
use crate::support::resp::request;
use crate::transactions::{connect as plain, say};

/// The end of a file without a checksum.
const END: &[u8] = b"\xff\0\0\0\0\0\0\0\0";
/// A hash with its own template, as Redis 8.12 logs it: without a checksum.
const PAYLOAD: &str = "\x1f\x01\x01\x01f\x01v\x11\0\0\0\0\0\0\0\0\0";

fn keys_of(object: &Value) -> Vec<&str> {
    let object = object.as_object().expect("an object");
    object.keys().map(String::as_str).collect()
}

#[test]
fn newer_files_come_over_and_the_rest_is_named() {
    let dir = TempDir::new();
    let (nodes, path) = (one_node(&dir, 1), dir.path().join("appendonly.aof"));
    let port = nodes[0].redis_port();
    let base = b"REDIS0017\xf2\0\x01\x01a\x20\x04kept\0\x011\x20\x07changed\0\x012\
                 \x23\x06guests\x01\0\0\0\0\0\0\0\x01\x01\x03ann\xf1\0\x07blessed\x011";
    let log = commands(&[
        "HSET changed b 3",
        "RPUSH from 1 2",
        "RPUSH to 0",
        "LMOVEM from to LEFT RIGHT",
        "ZADD low 1 a",
        "ZMOVE low high MIN",
        "SADD visitors a",
        "SPEXPIREAT visitors 4102444800000 MEMBERS 1 a",
        "SET bits 1",
        "BITROAROP NOT inverted bits",
        "BLESS SET bits NO-EVICT",
        "SET odd 1 UNHEARD",
        "SELECT 1",
        "SET moved new",
        "SELECT 0",
        "SET moved old",
        "SELECT 1",
        "MOVE moved 0 REPLACE",
        "SELECT 0",
    ]);
    let restore = request(&["RESTORE", "restored", "0", PAYLOAD]);
    let file = [&base[..], END, &log, &restore].concat();
    let to = format!("127.0.0.1:{port}");

    fs::write(
        &path,
        [&file[..], &commands(&["UNHEARD one other"])].concat(),
    )
    .expect("written");
    let said = refused(&["ctl", "import", "--from", text(&path), "--to", &to]);
    assert!(
        said.contains("UNHEARD") && said.contains("(one, other)"),
        "{said}"
    );
    assert_eq!(say(&mut plain(port), "DBSIZE"), "0");

    fs::write(&path, file).expect("written");
    let (is_done, report) = import(&path, &to, &["--ignore-unsupported"]);
    assert!(!is_done);
    assert_eq!(
        keys_of(&report["refused"]),
        ["from", "high", "low", "odd", "to"]
    );
    assert_eq!(
        report["unsupported"],
        json!({ "bitmap": ["inverted"], "set with expiring members": ["guests", "visitors"] })
    );
    let blessed = &report["left_out"]["keys lose their protection from eviction (BLESS)"];
    assert_eq!(blessed["names"], json!(["bits", "blessed"]));
    for (line, wanted) in [
        ("DBSIZE", "6"),
        ("HGETALL kept", "a 1"),
        ("HGETALL changed", "a 2 b 3"),
        ("HGETALL restored", "f v"),
        ("MGET blessed bits moved", "1 1 new"),
    ] {
        assert_eq!(say(&mut plain(port), line), wanted, "{line}");
    }
}

/// Reads one request or reply; `None` at the end of the connection.
fn message(from: &mut TcpStream, input: &mut Vec<u8>) -> Option<Vec<u8>> {
    let (mut scanner, mut more) = (Scanner::default(), [0; 16 << 10]);
    loop {
        if let Some(len) = scanner.advance(input).expect("RESP") {
            return Some(input.drain(..len).collect());
        }
        let len = from.read(&mut more).ok().filter(|len| *len > 0)?;
        input.extend(&more[..len]);
    }
}

/// Passes requests on to Redis, but answers SPEXPIRETIME itself: only the member `brief` expires.
fn add_member_expiries(mut client: TcpStream, port: u16) -> io::Result<()> {
    let mut redis = TcpStream::connect(("127.0.0.1", port))?;
    let (mut requests, mut replies) = (Vec::new(), Vec::new());
    while let Some(request) = message(&mut client, &mut requests) {
        let mut elements = Elements::new(&request);
        let args =
            Vec::from_iter((0..elements.array().unwrap_or(0)).filter_map(|_| elements.text()));
        if let [b"SPEXPIRETIME", _, b"MEMBERS", _, members @ ..] = &args[..] {
            let end = |member: &&[u8]| match *member {
                b"brief" => ":4102444800000\r\n",
                _ => ":-1\r\n",
            };
            let ends = String::from_iter(members.iter().map(end));
            client.write_all(format!("*{}\r\n{ends}", members.len()).as_bytes())?;
        } else {
            redis.write_all(&request)?;
            client.write_all(&message(&mut redis, &mut replies).unwrap_or_default())?;
        }
    }
    Ok(())
}

#[test]
#[ignore = "needs Redis"]
fn members_that_expire_are_never_made_permanent() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let (_redis, nodes) = (start_redis(&dir, port, &[]), one_node(&dir, 1));
    script(port, "SADD small a brief; SADD lasting a b; SET text brief");
    let many = Vec::from_iter((0..5000).map(|number| format!("{number:0>100}")));
    let fill = cmd("SADD").arg("large").arg(many).exec(&mut connect(port));
    fill.expect("filled");
    script(port, "COPY large long-lasting; SADD large brief");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let from = format!("redis://{}", listener.local_addr().expect("an address"));
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || add_member_expiries(client, port));
        }
    });
    let to = format!("127.0.0.1:{}", nodes[0].redis_port());
    let named = "set with expiring members";
    for flag in ["--no-verify", "--replace", "--compare", "--check"] {
        let import = ["ctl", "import", "--from", &from, "--to", &to, flag];
        let output = kvorum(&import).output().expect("started");
        let said = String::from_utf8_lossy(&output.stdout);
        let lists = |key| said.contains(&format!("\n  {key}"));
        assert!(
            !output.status.success() && said.contains(named),
            "{flag}: {said}"
        );
        assert!(
            lists("small") && lists("large") && !said.contains("lasting"),
            "{flag}: {said}"
        );
    }
    let target = &mut plain(nodes[0].redis_port());
    assert_eq!(
        [say(target, "DBSIZE"), say(target, "SCARD long-lasting")],
        ["3", "5000"]
    );
}

#[test]
#[ignore = "needs Redis"]
fn following_stops_at_a_type_that_kvorum_lacks() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let _source = start_server(&dir, REDIS_8, port, &SOURCE_FLAGS);
    let nodes = one_node(&dir, 1);
    script(port, "SET a 1; ARSET early 0 x");
    let mut importer = Importer::start(&dir, port, &nodes);
    importer.assert_ends_with("type array, which is not copied:\n  early");
    importer = importer.restart(|| script(port, "DEL early"));
    importer.wait_for_lag_0();

    script(port, "ARSET late 0 x");
    let named = "late: kvorum lacks the type array";
    importer.assert_ends_with(named);
    assert!(refused(&importer.with(&[])).contains(named));
    let said = succeeds(&importer.with(&["--ignore-unsupported", "--finish"]));
    assert!(
        said.contains("all are the same") && said.contains("late"),
        "{said}"
    );
}

#[test]
#[ignore = "needs Redis"]
fn following_stops_at_a_repair_that_fails() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let (_source, nodes) = (start_redis(&dir, port, &SOURCE_FLAGS), one_node(&dir, 1));
    script(port, "RPUSH list 2 1");
    let mut importer = Importer::start(&dir, port, &nodes);
    importer.wait_for_lag_0();
    // The result of SORT is always copied again.
    script(port, "ACL SETUSER default -dump; SORT list STORE sorted");
    let named = "\n  sorted: the source";
    importer.assert_ends_with(named);
    assert!(refused(&importer.with(&[])).contains(named));
    importer = importer.restart(|| script(port, "ACL SETUSER default +dump"));
    importer.wait_for_lag_0();
    assert_eq!(
        say(&mut plain(nodes[0].redis_port()), "LRANGE sorted 0 -1"),
        "1 2"
    );
}

#[test]
#[ignore = "needs Valkey"]
fn a_source_whose_snapshots_fail_is_not_forked_for_ever() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let folder = dir.path().join("gone");
    fs::create_dir(&folder).expect("a folder");
    let flags = ["--repl-diskless-sync", "no", "--dir", text(&folder)];
    let (_source, nodes) = (
        start_server(&dir, VALKEY_9, port, &flags),
        one_node(&dir, 1),
    );
    script(port, "CONFIG SET slowlog-log-slower-than 0");
    fs::remove_dir_all(folder).expect("removed");
    Importer::start(&dir, port, &nodes).assert_ends_with("3 times in a row");
    let source = &mut plain(port);
    assert!(say(source, "INFO stats").contains("total_forks:3\r"));
    // Valkey fails a snapshot if a key is newer than the version that its replica claims.
    assert!(say(source, "SLOWLOG GET 100").contains("REPLCONF version 255.255.255"));
    assert_eq!(say(&mut plain(nodes[0].redis_port()), "SET a 1"), "OK");
}

#[test]
#[ignore = "needs Redis 8"]
fn a_stream_that_servers_keep_differently_needs_their_name() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let (nodes, path) = (one_node(&dir, 1), dir.path().join("dump.rdb"));
    let (own, value) = (nodes[0].redis_port(), "x".repeat(16_378));
    script(
        own,
        &format!("XADD s 1-1 f {value} g 1; XADD s 2-1 f 2 g 3"),
    );
    let from = format!("127.0.0.1:{own}");
    let export = ["ctl", "export", "--from", &from, "--to", text(&path)];
    let said = refused(&export);
    assert!(said.contains("the stream s ") && !path.exists(), "{said}");
    succeeds(&[&export[..], &["--for", "redis-8.12"]].concat());
    // Only under this version does Redis 8.12 read the form of 8.8.
    assert!(fs::read(&path).expect("a file").starts_with(b"REDIS0014"));
    let _redis = start_server(&dir, REDIS_8, port, &["--dir", text(dir.path())]);
    let entries = |port| ask::<redis::Value>(&mut connect(port), "XRANGE s - +");
    assert!(entries(port) == entries(own));
}

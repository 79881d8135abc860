//! Files into a cluster and out of it. A real Redis loads the same files, and must have the same keys.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use redis::{Connection, FromRedisValue, Value, cmd};
use serde_json::json;

use super::{Contents, Stage, assert_same, connect, contents};
use crate::differential::{REDIS_8, VALKEY_9, start_redis, start_server};
use crate::support::process::{TempDir, free_port, kvorum, refused, succeeds};
use crate::support::resp::request;

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../rdb/tests/files");

pub(super) fn ask<T: FromRedisValue>(connection: &mut Connection, line: &str) -> T {
    let args: Vec<&str> = line.split(' ').collect();
    cmd(args[0]).arg(&args[1..]).query(connection).expect(line)
}

pub(super) fn text(path: &Path) -> &str {
    path.to_str().expect("a path in UTF-8")
}

/// The libraries, and the keys of all databases: with scores, and with streams but for their times.
pub(super) fn everything(port: u16) -> Contents {
    let (connection, mut all) = (&mut connect(port), Contents::new());
    for library in ask::<Vec<BTreeMap<String, Value>>>(connection, "FUNCTION LIST WITHCODE") {
        let field = |name: &str| String::from_redis_value(library[name].clone()).expect(name);
        all.insert(
            format!("library {}", field("library_name")).into_bytes(),
            (field("library_code"), -1, Vec::new()),
        );
    }
    for database in 0..16 {
        ask::<()>(connection, &format!("SELECT {database}"));
        for (key, (kind, end, mut args)) in contents(connection) {
            let key = key.escape_ascii().to_string();
            let more = match kind.as_str() {
                "stream" => stream(connection, &key),
                "zset" => format!(
                    "{:?}",
                    ask::<Vec<(String, f64)>>(connection, &format!("ZRANGE {key} 0 -1 WITHSCORES"))
                ),
                _ => String::new(),
            };
            args.push(vec![more.into_bytes()]);
            all.insert(
                format!("{key} in {database}").into_bytes(),
                (kind, end, args),
            );
        }
    }
    all
}

fn stream(connection: &mut Connection, key: &str) -> String {
    let info: BTreeMap<String, Value> = ask(connection, &format!("XINFO STREAM {key}"));
    let entries: Value = ask(connection, &format!("XRANGE {key} - +"));
    let mut all = format!(
        "{:?}",
        (entries, &info["last-generated-id"], &info["entries-added"])
    );
    for group in ask::<Vec<BTreeMap<String, Value>>>(connection, &format!("XINFO GROUPS {key}")) {
        let name = String::from_redis_value(group["name"].clone()).expect("a name");
        let mut pending: Vec<Vec<Value>> =
            ask(connection, &format!("XPENDING {key} {name} - + 9999"));
        pending.iter_mut().for_each(|entry| drop(entry.remove(2)));
        all += &format!(
            "{:?}",
            (
                name,
                &group["consumers"],
                &group["last-delivered-id"],
                pending
            )
        );
    }
    all
}

/// What Redis makes of an RDB file, an AOF file or an AOF folder.
fn loaded_by_redis(path: &Path) -> Contents {
    let (dir, port) = (TempDir::new(), free_port(1));
    let (data, is_rdb) = (dir.path().join("redis"), text(path).ends_with(".rdb"));
    fs::create_dir_all(data.join("appendonlydir")).expect("a folder");
    match fs::read_dir(path) {
        Ok(files) => files.flatten().try_for_each(|file| {
            fs::copy(
                file.path(),
                data.join("appendonlydir").join(file.file_name()),
            )
            .map(drop)
        }),
        Err(_) => fs::copy(
            path,
            data.join(if is_rdb { "dump.rdb" } else { "appendonly.aof" }),
        )
        .map(drop),
    }
    .expect("copied");
    let arguments = [
        "--databases",
        "20",
        "--sanitize-dump-payload",
        "yes",
        "--appendonly",
        if is_rdb { "no" } else { "yes" },
    ];
    let _redis = start_redis(&dir, port, &arguments);
    everything(port)
}

/// Whether an import succeeds, and its report.
pub(super) fn import(path: &Path, to: &str, more: &[&str]) -> (bool, serde_json::Value) {
    let output = kvorum(&["ctl", "import", "--json", "--from", text(path), "--to", to])
        .args(more)
        .output()
        .expect("started");
    let report = serde_json::from_slice(&output.stdout);
    (
        output.status.success(),
        report.unwrap_or_else(|_| panic!("{output:?}")),
    )
}

/// What Redis makes of an export.
fn exported(from: &str) -> Contents {
    let dir = TempDir::new();
    let path = dir.path().join("out.rdb");
    fs::write(&path, "an earlier export").expect("written");
    succeeds(&[
        "ctl",
        "export",
        "--for",
        "redis-7.2",
        "--i-accept-loss",
        "--from",
        from,
        "--to",
        text(&path),
    ]);
    assert_eq!(fs::read_dir(dir.path()).expect("a folder").count(), 1);
    loaded_by_redis(&path)
}

/// Gives a server the library `numbers`, whose function `number` returns this one.
pub(super) fn load_library(connection: &mut Connection, number: i64) {
    let source = format!(
        "#!lua name=numbers\nredis.register_function('number', function() return {number} end)"
    );
    let loaded = cmd("FUNCTION").arg("LOAD").arg(source).exec(connection);
    loaded.expect("loaded");
}

pub(super) fn commands(lines: &[&str]) -> Vec<u8> {
    lines
        .iter()
        .flat_map(|line| request(&line.split(' ').collect::<Vec<_>>()))
        .collect()
}

#[test]
#[ignore = "needs Redis"]
fn the_files_of_every_server_come_over_and_go_back() {
    let stage = Stage::new(&[]);
    let router = &mut connect(stage.router.port);
    let (by_router, by_node) = (stage.target(), format!("127.0.0.1:{}", stage.nodes[0].port));
    for server in [
        "redis-6.2",
        "redis-7.0",
        "redis-7.2",
        "redis-7.4",
        "redis-8.8",
        "valkey-9",
    ] {
        for (form, address) in [("rdb", &by_node), ("aof", &by_router)] {
            println!("{server}.{form}");
            let file_of = |server| Path::new(FILES).join(format!("{server}.{form}"));
            ask::<()>(router, "FLUSHALL");
            ask::<()>(router, "FUNCTION FLUSH");
            let (is_done, report) = import(&file_of(server), address, &["--ignore-unsupported"]);
            assert!(is_done, "{report}");
            let left_out = report["left_out"].to_string();
            assert!(left_out.contains("beyond (database 17)"), "{left_out}");
            assert_eq!(report["libraries"], u64::from(server >= "redis-7.0"));
            if server >= "redis-7.4" {
                for key in ["newer:packed", "newer:table"] {
                    let ends: Vec<i64> = ask(
                        router,
                        &format!("HPEXPIRETIME {key} FIELDS 3 stays later ended"),
                    );
                    assert_eq!(ends, [-1, 4_102_444_800_000, -2], "{key}");
                }
            }
            if server == "redis-8.8" {
                assert_eq!(report["unsupported"]["array"], json!(["newer:array"]));
                // The export for Redis 7.2 gives the released entry to the consumer with the empty name.
                assert!(ask::<bool>(
                    router,
                    "XGROUP CREATECONSUMER newer:stream readers "
                ));
            }
            let mut found = everything(stage.router.port);
            assert_same(&found, &exported(address));
            // Redis 7.2 cannot load what its successors wrote, but it ran the same commands.
            let mut wanted = loaded_by_redis(&file_of(server.min("redis-7.2")));
            let own = [&b"newer:"[..], b"ended", b"brief", b"saved"];
            for contents in [&mut found, &mut wanted] {
                contents.retain(|key, _| {
                    server <= "redis-7.2" || !own.iter().any(|own| key.starts_with(own))
                });
            }
            assert_same(&wanted, &found);
        }
    }
}

#[test]
#[ignore = "needs Redis"]
fn large_values_come_over_and_keys_that_are_there_are_respected() {
    let dir = TempDir::new();
    let stage = Stage::new(&["--dir", text(dir.path())]);
    let (redis, router) = (
        &mut connect(stage.redis_port),
        &mut connect(stage.router.port),
    );
    let fill = "for i = 1, 2200 do local m = i .. string.rep('x', 2000) redis.call('HSET', 'hash', i, m) \
                redis.call('RPUSH', 'list', m) redis.call('SADD', 'set', m) redis.call('SET', i, i) \
                redis.call('ZADD', 'sorted', i / 7, m) redis.call('XADD', 'stream', i, 'f', i) end";
    cmd("EVAL").arg(fill).arg(0).exec(redis).expect("filled");
    load_library(redis, 1);
    for line in [
        "XGROUP CREATE stream g 0",
        "XREADGROUP GROUP g c STREAMS stream >",
        "EXPIRE hash 9000",
        "SAVE",
    ] {
        ask::<()>(redis, line);
    }
    let (path, to, wanted) = (
        dir.path().join("dump.rdb"),
        stage.target(),
        everything(stage.redis_port),
    );
    // As `redis-cli --rdb -` writes it.
    fs::write(
        &path,
        [fs::read(&path).expect("a file"), vec![b'a'; 40]].concat(),
    )
    .expect("written");
    load_library(router, 2);
    let said = refused(&["ctl", "import", "--from", text(&path), "--to", &to]);
    assert!(said.contains("another library numbers"), "{said}");
    assert_eq!(import(&path, &to, &["--match", "l*"]).1["copied"], 1);
    ask::<()>(router, "LSET list 1000 other");
    let said = refused(&["ctl", "import", "--from", text(&path), "--to", &to]);
    assert!(said.contains("such as list. Nothing is copied"), "{said}");
    assert_eq!(
        import(&path, &to, &["--skip"]).1["kept"],
        json!(["list", "numbers (library)"])
    );
    assert_eq!(ask::<i64>(router, "FCALL number 0"), 2);
    let (is_done, report) = import(&path, &to, &["--replace"]);
    assert!(
        is_done && report["copied"] == 1 && report["same"] == 2204,
        "{report}"
    );
    assert_same(&wanted, &exported(&to));
    export_while_a_client_writes(router, &to);
}

/// Redis also loads a file that was made while a client wrote.
fn export_while_a_client_writes(router: &mut Connection, to: &str) {
    let is_over = AtomicBool::new(false);
    let found = std::thread::scope(|scope| {
        scope.spawn(|| {
            let lines = [
                "LMOVE list list LEFT RIGHT",
                "HINCRBY hash n 1",
                "XADD stream * f v",
                "XREADGROUP GROUP g d STREAMS stream >",
                "SET 1 x",
                "DEL 1",
                "SADD 1 x",
            ];
            let lines = lines.iter().cycle().take(7000);
            lines
                .take_while(|_| !is_over.load(Ordering::Relaxed))
                .for_each(|line| ask(router, line));
        });
        let found = exported(to);
        is_over.store(true, Ordering::Relaxed);
        found
    });
    assert!(found.len() >= 2205, "{}", found.len());
}

/// The fields of some hashes, each with its value and its deadline.
fn timed_hashes(port: u16) -> Vec<BTreeMap<String, (String, i64)>> {
    let connection = &mut connect(port);
    let fields_of = |key| {
        let pairs: Vec<(String, String)> = ask(connection, &format!("HGETALL {key}"));
        let names: Vec<&str> = pairs.iter().map(|(name, _)| name.as_str()).collect();
        let line = format!(
            "HPEXPIRETIME {key} FIELDS {} {}",
            names.len(),
            names.join(" ")
        );
        let ends = ask::<Vec<i64>>(connection, &line);
        pairs
            .into_iter()
            .zip(ends)
            .map(|((name, value), end)| (name, (value, end)))
            .collect()
    };
    ["plain", "small", "large"]
        .into_iter()
        .map(fields_of)
        .collect()
}

#[test]
#[ignore = "needs Redis and Valkey"]
fn deadlines_of_fields_and_libraries_go_to_redis_and_valkey_and_come_back() {
    let stage = Stage::new(&[]);
    let (router, address) = (&mut connect(stage.router.port), stage.target());
    load_library(router, 7);
    ask::<()>(router, "HSET plain a 1");
    ask::<()>(router, "HSET small a 1 b 2 c 3");
    ask::<()>(router, "HPEXPIREAT small 4102444800000 FIELDS 2 a c");
    for number in 0..600 {
        let end = [
            format!("PXAT {}", 4_102_444_800_000_u64 + number),
            "KEEPTTL".into(),
        ];
        let (end, value) = (&end[number as usize % 2], "x".repeat(8000));
        router
            .send_packed_command(&commands(&[&format!(
                "HSETEX large {end} FIELDS 1 {number} {value}"
            )]))
            .expect("sent");
    }
    (0..600).for_each(|_| drop(router.recv_response().expect("a reply")));
    let wanted = timed_hashes(stage.router.port);
    for (binary, server) in [(REDIS_8, "redis-7.4"), (VALKEY_9, "valkey-9")] {
        let (dir, port) = (TempDir::new(), free_port(1));
        let path = dir.path().join("dump.rdb");
        let export = ["ctl", "export", "--from", &address, "--to", text(&path)];
        assert!(refused(&export).contains("such as --for redis-7.4"));
        let older = [&export[..], &["--for", "valkey-8"]].concat();
        assert!(refused(&older).contains("2 hashes lose the expiry") && !path.exists());
        let said = succeeds(&[&older[..], &["--i-accept-loss"]].concat());
        assert!(said.contains("2 hashes lose the expiry"), "{said}");
        succeeds(&[&export[..], &["--for", server]].concat());
        let _server = start_server(&dir, binary, port, &["--dir", text(dir.path())]);
        assert!(timed_hashes(port) == wanted, "{server}");
        for from in [text(&path), &format!("redis://127.0.0.1:{port}")] {
            ask::<()>(router, "DEL plain large");
            ask::<()>(router, "FUNCTION FLUSH");
            ask::<()>(router, "HPERSIST small FIELDS 1 a");
            succeeds(&[
                "ctl",
                "import",
                "--replace",
                "--from",
                from,
                "--to",
                &address,
            ]);
            assert!(timed_hashes(stage.router.port) == wanted, "{from}");
            assert_eq!(ask::<i64>(router, "FCALL number 0"), 7, "{from}");
        }
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_replay_knows_what_has_ended_and_names_what_it_cannot_do() {
    let stage = Stage::new(&[]);
    let (dir, router) = (TempDir::new(), &mut connect(stage.router.port));
    // A hash whose field `a` ended in 1970, and two strings in database 1 and 2.
    let base = b"VALKEY080\x16\x04base\x02\x01a\x011\x01\0\0\0\0\0\0\0\
                 \x01b\x012\xff\xff\xff\xff\xff\xff\xff\xff\
                 \xfe\x01\0\x07swapped\x011\xfe\x02\0\x07flushed\x011\xff\0\0\0\0\0\0\0\0";
    let log = commands(&[
        "SET ended 1 PXAT 1000",
        "INCR ended",
        "SET saved 1 PXAT 1000",
        "INCR saved",
        "PERSIST saved",
        "HSETEX h PXAT 1000 FIELDS 3 a 1 b 2 c 3",
        "RENAME h hash",
        "HPERSIST hash FIELDS 1 b",
        "HSET hash c 4",
        "TS.ADD series 1 1",
        "TS.ADD deleted 1 1",
        "DEL deleted",
        "SET long 1",
        "SETRANGE long 600000000 x",
        "APPEND long y",
        "SWAPDB 1 2",
        "SELECT 1",
        "FLUSHDB",
    ]);
    let path = dir.path().join("appendonly.aof");
    fs::write(&path, [&base[..], &log].concat()).expect("written");
    let (is_done, report) = import(&path, &stage.target(), &["--ignore-unsupported"]);
    assert!(
        !is_done && report["refused"]["long"].is_string(),
        "{report}"
    );
    assert_eq!(
        report["unsupported"],
        json!({ "\"made by TS.ADD\"": ["series"] })
    );
    assert_eq!(report["ended"], 1);
    let keys: Vec<Vec<u8>> = everything(stage.router.port).into_keys().collect();
    assert_eq!(
        keys,
        ["base in 0", "hash in 0", "saved in 0", "swapped in 2"].map(str::as_bytes)
    );
    assert_eq!(ask::<String>(router, "GET saved"), "2");
    assert_eq!(ask::<Vec<String>>(router, "HGETALL base"), ["b", "2"]);
    assert_eq!(
        ask::<Vec<String>>(router, "HGETALL hash"),
        ["b", "2", "c", "4"]
    );
}

#[test]
#[ignore = "needs Redis"]
fn a_bad_file_is_explained_and_changes_nothing() {
    let stage = Stage::new(&[]);
    let dir = TempDir::new();
    let good = fs::read(Path::new(FILES).join("redis-7.2.rdb")).expect("a file");
    let cases: [(&str, &[u8], &str); 10] = [
        ("a.rdb", b"", "is empty"),
        ("a.rdb", &good[..good.len() - 20], "is truncated"),
        (
            "a.rdb",
            &[&good[..good.len() - 8], b"checksum"].concat(),
            "checksum does not match",
        ),
        ("a.rdb", b"\x1f\x8b\x08", "compressed with gzip"),
        ("a.rdb", b"key,value\n", "no RDB or AOF file"),
        ("a.rdb", b"REDIS0099\x63\x01k", "type 99 of the key k"),
        (
            "a.aof",
            &commands(&["SET a 1", "MULTI", "SET b 1"]),
            "redis-check-aof --fix",
        ),
        (
            "a.aof",
            &commands(&["SET a 1", "EVAL script 0"]),
            "cannot replay the command EVAL",
        ),
        (
            "a.manifest",
            b"file \"not here\" seq 1 type b\n",
            "/not here: ",
        ),
        (
            "a.manifest",
            b"file ../a.rdb seq 1 type b\n",
            "manifest is malformed",
        ),
    ];
    for (name, bytes, wanted) in cases {
        let path = dir.path().join(name);
        fs::write(&path, bytes).expect("written");
        let said = refused(&[
            "ctl",
            "import",
            "--from",
            text(&path),
            "--to",
            &stage.target(),
        ]);
        assert!(said.contains(wanted), "{said}");
    }
    assert!(everything(stage.router.port).is_empty());
}

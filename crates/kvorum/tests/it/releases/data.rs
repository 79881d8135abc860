//! Data and backups that the releases have stored open whole.

use std::path::{Path, PathBuf};

use crate::clients::libraries::run;
use crate::support::process::{TempDir, command_for, free_port, succeeds, wait_for};
use crate::support::resp::{Reply, ok};
use crate::support::retry::eventually;
use crate::topology::cluster::Up;
use crate::transactions::{connect, say};

/// A write, a read, and the reply to that read. `@` is a key of its own.
type Case = [&'static str; 3];

const OF_0_1_0: &[Case] = &[
    ["INCRBY @ 7", "GET @", "7"],
    [
        "SET @ v PXAT 4102444800000",
        "PEXPIRETIME @",
        "4102444800000",
    ],
    ["HSET @ a 1 b 2", "HMGET @ a b", "1 2"],
    ["RPUSH @ b a", "LRANGE @ 0 -1", "b a"],
    ["SADD @ 1 x", "SMISMEMBER @ 1 2 x", "1 0 1"],
    ["ZADD @ 2 a 1.5 b", "ZRANGE @ 0 -1 WITHSCORES", "b 1.5 a 2"],
    ["PFADD @ a b c", "PFCOUNT @", "3"],
    [
        "XADD @ 1-1 f v;XGROUP CREATE @ g 0;XREADGROUP GROUP g c STREAMS @ >",
        "XPENDING @ g",
        "1 1-1 1-1 c 1",
    ],
    ["EVAL redis.call('SET',KEYS[1],6*7) 1 @", "GET @", "42"],
    ["MULTI;INCR @;INCR @;EXEC", "GET @", "2"],
];
const NEW_IN_0_2_0: &[Case] = &[
    [
        "HSETEX @ PXAT 4102444800000 FIELDS 1 a 1",
        "HPEXPIRETIME @ FIELDS 1 a",
        "4102444800000",
    ],
    [
        "MSET {a}@ 1 {b}@ 2;RENAME {a}@ {c}@",
        "MGET {b}@ {c}@",
        "2 1",
    ],
    [
        "ACL SETUSER reader on >word ~* +@read",
        "ACL DRYRUN reader GET a",
        "OK",
    ],
    [
        "CONFIG SET slowlog-max-len 77",
        "CONFIG GET slowlog-max-len",
        "slowlog-max-len 77",
    ],
];
const NEW_IN_0_3_0: &[Case] = &[
    ["SETBIT @ 270000000 1", "BITPOS @ 1", "270000000"],
    [
        "CONFIG SET request-work-limit 7777",
        "CONFIG GET request-work-limit",
        "request-work-limit 7777",
    ],
    [
        "CONFIG SET maxmemory-policy allkeys-lru",
        "CONFIG GET maxmemory-policy",
        "maxmemory-policy allkeys-lru",
    ],
];
const NEW_IN_0_4_0: &[Case] = &[
    [
        r#"JSON.SET @ $ {"a":[1,2.5],"b":null};JSON.NUMINCRBY @ $.a[0] 6"#,
        "JSON.GET @",
        r#"{"a":[7,2.5],"b":null}"#,
    ],
    [
        "BF.RESERVE @ 0.001 2;BF.MADD @ a b c",
        "BF.MEXISTS @ a c x",
        "1 1 0",
    ],
];
const NEW_IN_0_5_0: &[Case] = &[
    [
        "INCREX @ BYINT 7 PXAT 4102444800000",
        "PEXPIRETIME @",
        "4102444800000",
    ],
    [
        "XADD @ 1-1 f v;XGROUP CREATE @ g 0;XREADGROUP GROUP g c STREAMS @ >;XNACK @ g FAIL IDS 1 1-1",
        "XPENDING @ g - + 1",
        "1-1  -1 1",
    ],
    // The check adds an entry if the stream has forgotten the producer's id.
    [
        "XADD @ 4102444800000-1 f v;XIDMPRECORD @ p i 4102444800000-1",
        "XADD @ IDMP p i * f v",
        "4102444800000-1",
    ],
    // A search reads database 0, whichever is selected.
    [
        "FT.CREATE adults PREFIX 1 person: FILTER 17<@age SCHEMA age NUMERIC;HSET person:1 age 9;HSET person:2 age 40",
        "FT.SEARCH adults * NOCONTENT",
        "1 person:2",
    ],
];
const NEW_IN_0_6_0: &[Case] = &[
    [
        "FT.CREATE words PREFIX 1 word: SCHEMA t TEXT;FT.SYNUPDATE words g boy child",
        "FT.SYNDUMP words",
        "boy g child g",
    ],
    ["FT.DICTADD names ann", "FT.DICTDUMP names", "ann"],
];

/// The program of a release, in the directory that `.ci/tools` fills.
pub(crate) fn released(version: &str) -> PathBuf {
    let dir = std::env::var_os("KVORUM_TEST_RELEASES").expect("KVORUM_TEST_RELEASES");
    Path::new(&dir).join(format!("kvorum-{version}"))
}

fn write(port: u16, database: u8, cases: &[Case]) {
    let client = &mut connect(port);
    assert_eq!(say(client, &format!("SELECT {database}")), "OK");
    for (key, [writes, ..]) in cases.iter().enumerate() {
        for write in writes.split(';') {
            say(client, &with_key(write, key));
        }
    }
    check(port, database, cases);
}

fn check(port: u16, database: u8, cases: &[Case]) {
    let client = &mut connect(port);
    assert_eq!(say(client, &format!("SELECT {database}")), "OK");
    for (key, [_, read, reply]) in cases.iter().enumerate() {
        assert_eq!(say(client, &with_key(read, key)), *reply, "{read}");
    }
}

fn with_key(request: &str, key: usize) -> String {
    request
        .replace(" @", &format!(" key{key}"))
        .replace("}@", &format!("}}key{key}"))
}

/// Has a release store the cases in a snapshot (database 0) and in its log (database 3), then opens its
/// directory. `before_stop` gets the release's HTTP address.
fn assert_opens(version: &str, cases: &[Case], before_stop: impl FnOnce(&str)) {
    let (dir, port) = (TempDir::new(), free_port(4));
    let router = port + 3;
    let flags = ["--router-port", &router.to_string()];
    let up = Up::launch_binary(
        &mut command_for(&released(version), &[]),
        &dir,
        port,
        1,
        &flags,
    );
    wait_for("the release's level", || {
        let status = up.status(1)?.status?;
        status
            .groups
            .iter()
            .all(|group| group.level == status.level_max)
            .then_some(())
    });
    write(router, 0, cases);
    let filler = "x".repeat(1 << 20);
    for (group, tag) in [(1, "b"), (2, "c"), (3, "a")] {
        wait_for("a snapshot", || {
            assert_eq!(eventually(router, &["SET", tag, &filler]), ok());
            let files = dir.path().join("data/node-1/snapshots").read_dir().ok()?;
            let mut names = files
                .flatten()
                .filter_map(|file| file.file_name().into_string().ok());
            names.find(|name| {
                name.starts_with(&format!("group-{group}-")) && !name.ends_with(".tmp")
            })
        });
    }
    write(router, 3, cases);
    before_stop(&format!("127.0.0.1:{}", port + 201));
    up.interrupt();

    let _up = Up::launch(&dir, port, 1, &flags);
    assert_eq!(
        eventually(router, &["STRLEN", "a"]),
        Reply::Integer(1 << 20)
    );
    check(router, 0, cases);
    check(router, 3, cases);
}

#[test]
#[ignore = "needs the released programs"]
fn a_directory_of_0_1_0_opens() {
    assert_opens("0.1.0", OF_0_1_0, |_| {});
}

#[test]
#[ignore = "needs the released programs"]
fn a_directory_of_0_2_0_opens_and_its_backup_restores() {
    assert_opens_and_restores("0.2.0", &[OF_0_1_0, NEW_IN_0_2_0].concat());
}

#[test]
#[ignore = "needs the released programs"]
fn a_directory_of_0_3_0_opens_and_its_backup_restores() {
    assert_opens_and_restores("0.3.0", &[OF_0_1_0, NEW_IN_0_2_0, NEW_IN_0_3_0].concat());
}

#[test]
#[ignore = "needs the released programs"]
fn a_directory_of_0_4_0_opens_and_its_backup_restores() {
    let cases = [OF_0_1_0, NEW_IN_0_2_0, NEW_IN_0_3_0, NEW_IN_0_4_0];
    assert_opens_and_restores("0.4.0", &cases.concat());
}

#[test]
#[ignore = "needs the released programs"]
fn a_directory_of_0_5_0_opens_and_its_backup_restores() {
    let cases = [
        OF_0_1_0,
        NEW_IN_0_2_0,
        NEW_IN_0_3_0,
        NEW_IN_0_4_0,
        NEW_IN_0_5_0,
    ];
    assert_opens_and_restores("0.5.0", &cases.concat());
}

#[test]
#[ignore = "needs the released programs"]
fn a_directory_of_0_6_0_opens_and_its_backup_restores() {
    let cases = [
        OF_0_1_0,
        NEW_IN_0_2_0,
        NEW_IN_0_3_0,
        NEW_IN_0_4_0,
        NEW_IN_0_5_0,
        NEW_IN_0_6_0,
    ];
    assert_opens_and_restores("0.6.0", &cases.concat());
}

fn assert_opens_and_restores(version: &str, cases: &[Case]) {
    let dir = TempDir::new();
    let backups = dir.path().join("backups").display().to_string();
    assert_opens(version, cases, |http| {
        let backup = ["ctl", "--cluster", http, "backup", "--to", &backups];
        run(&mut command_for(&released(version), &backup)).expect("a backup");
    });
    let port = free_port(3);
    let _up = Up::launch(&dir, port, 3, &["--router-port=0"]);
    succeeds(&[
        "ctl",
        "--cluster",
        &format!("127.0.0.1:{}", port + 201),
        "restore",
        "--from",
        &backups,
    ]);
    check(port + 151, 0, cases);
    check(port + 151, 3, cases);
}

//! Directories, backups and journals that the releases have stored open whole. [`super::fixtures`] says what
//! each fixture holds.

use std::path::{Path, PathBuf};

use kvorum_kv::LEVEL_FLOOR;

use super::fixtures::{self, BALLAST, BALLAST_BYTES, LOANS, MOVED_SLOTS};
use crate::operations::node_states::wait_for_status;
use crate::support::nodes::{Node, cluster_of, wait_for_release_level};
use crate::support::process::{TempDir, free_port, succeeds, wait_for};
use crate::support::resp::bulk;
use crate::support::retry::eventually;
use crate::topology::moves::{layout, orders, wait_until_settled};
use crate::transactions::{connect, flat, say};

/// A write, a read, and the reply to that read. `@` is a key of its own.
type Case = [&'static str; 3];

/// What each release has added. The fixtures hold these cases, so those of a release never change.
const CASES: &[&[Case]] = &[
    OF_0_1_0,
    NEW_IN_0_2_0,
    NEW_IN_0_3_0,
    NEW_IN_0_4_0,
    NEW_IN_0_5_0,
    NEW_IN_0_6_0,
];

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

/// The cases of the release with this level.
fn cases(level: usize) -> Vec<Case> {
    // The log holds this script, not its result: a replay must run it as the release did.
    let script = "EVAL redis.call('RPUSH',KEYS[1],redis.REDIS_VERSION,3.14) 1 @";
    let stored = match level {
        1 => "7.0.15 3.1400000000000001",
        _ => "8.4.0 3.14",
    };
    [
        CASES[..level].concat(),
        vec![[script, "LRANGE @ 0 -1", stored]],
    ]
    .concat()
}

pub(super) fn write(port: u16, database: u8, level: usize) {
    let client = &mut connect(port);
    assert_eq!(say(client, &format!("SELECT {database}")), "OK");
    for (key, [writes, ..]) in cases(level).iter().enumerate() {
        for write in writes.split(';') {
            say(client, &with_key(write, key));
        }
    }
    check(port, database, level);
}

fn check(port: u16, database: u8, level: usize) {
    let client = &mut connect(port);
    assert_eq!(say(client, &format!("SELECT {database}")), "OK");
    for (key, [_, read, reply]) in cases(level).iter().enumerate() {
        assert_eq!(say(client, &with_key(read, key)), *reply, "{read}");
    }
}

fn with_key(request: &str, key: usize) -> String {
    request
        .replace(" @", &format!(" key{key}"))
        .replace("}@", &format!("}}key{key}"))
}

pub(super) fn check_all(node: &Node, level: usize) {
    let (port, ballast) = (node.redis_port(), bulk(&"x".repeat(BALLAST_BYTES)));
    for number in 0..BALLAST {
        let key = fixtures::ballast_key(number);
        assert!(eventually(port, &["GET", &key]) == ballast, "{key}");
    }
    check(port, 0, level);
    check(port, 3, level);
}

/// Unpacks a fixture, and gives its two nodes free ports. Returns their directories and the first port.
pub(super) fn directories(level: usize) -> (TempDir, [PathBuf; 2], u16) {
    let (dir, port) = (fixtures::unpacked(level), free_port(2));
    let homes = ["node-1", "node-2"].map(|name| dir.path().join(name));
    let [one, two] = homes.each_ref().map(|home| home.to_str().expect("a path"));
    let to = format!("--to=1=127.0.0.1:{port},2=127.0.0.1:{}", port + 1);
    succeeds(&["ctl", "readdress", one, two, &to, "--new-cluster"]);
    (dir, homes, port)
}

fn assert_directory_opens(level: usize) {
    let (_dir, [one, two], port) = directories(level);
    // Alone, node 2 can end neither its move nor its loan, so it must show them.
    let second = Node::start(two, port + 1);
    wait_for("the open move and loan", || {
        let status = second.status()?.status?;
        let lends = !status.groups.first()?.lent.is_empty();
        (!status.moves.is_empty() && lends == (level >= 2)).then_some(())
    });
    let nodes = [Node::start(one, port), second];
    nodes.iter().for_each(Node::wait_until_ready);
    if level < LEVEL_FLOOR as usize {
        for status in nodes.iter().flat_map(|node| node.status()?.status) {
            let shards = status.groups.iter();
            assert!(shards.clone().all(|shard| shard.level >= LEVEL_FLOOR));
            assert!(status.counters["snapshots_stored"] >= shards.count() as u64);
        }
    }
    wait_until_settled(&nodes);
    wait_for_release_level(&nodes);
    let (first, last) = MOVED_SLOTS;
    let layout = wait_for("a shard manager that brings slots together", || {
        layout(&nodes[0]).filter(|layout| layout.together.on.is_some())
    });
    assert_eq!(layout.shards[0].runs, [(0, last)]);
    assert_eq!(layout.together.placed, [(first, last)]);

    check_all(&nodes[0], level);
    if level >= 2 {
        for ([from, to], values) in LOANS.into_iter().zip(["nil coin", "coin nil"]) {
            let reply = eventually(nodes[0].redis_port(), &["MGET", from, to]);
            assert_eq!(flat(&reply), values, "{from}");
        }
    }
    wait_for("the end of all loans", || {
        let has_none = |node: &Node| {
            node.group()
                .is_some_and(|group| group.lent.is_empty() && group.borrowed.is_empty())
        };
        nodes.iter().all(has_none).then_some(())
    });
    if level < 5 {
        wait_for_status(&nodes[0].http(), &["does not balance by load"]);
        orders(&nodes, &["balance", "on"]);
    }
}

/// Restores the latest state in a folder of the fixture, into another number of shards.
fn assert_restores(level: usize, folder: &str) {
    let (fixture, dir) = (fixtures::unpacked(level), TempDir::new());
    let nodes = cluster_of(&dir, 1, 3, |_| Vec::new(), &[]);
    let folder = fixture.path().join(folder).display().to_string();
    orders(&nodes, &["restore", "--from", &folder]);
    check_all(&nodes[0], level);
}

#[test]
fn a_directory_of_0_1_0_opens() {
    assert_directory_opens(1);
}

#[test]
fn a_directory_of_0_2_0_opens() {
    assert_directory_opens(2);
}

#[test]
fn a_directory_of_0_3_0_opens() {
    assert_directory_opens(3);
}

#[test]
fn a_directory_of_0_4_0_opens() {
    assert_directory_opens(4);
}

#[test]
fn a_directory_of_0_5_0_opens() {
    assert_directory_opens(5);
}

#[test]
fn a_directory_of_0_6_0_opens() {
    assert_directory_opens(6);
}

#[test]
fn a_backup_of_0_2_0_restores() {
    assert_restores(2, "backup");
}

#[test]
fn a_backup_of_0_3_0_restores() {
    assert_restores(3, "backup");
}

#[test]
fn a_backup_of_0_4_0_restores() {
    assert_restores(4, "backup");
}

#[test]
fn a_backup_of_0_5_0_restores() {
    assert_restores(5, "backup");
}

#[test]
fn a_backup_of_0_6_0_restores() {
    assert_restores(6, "backup");
}

#[test]
fn a_journal_of_0_4_0_restores() {
    assert_restores(4, "journal");
}

#[test]
fn a_journal_of_0_5_0_restores() {
    assert_restores(5, "journal");
}

#[test]
fn a_journal_of_0_6_0_restores() {
    assert_restores(6, "journal");
}

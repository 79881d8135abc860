//! Documents, Bloom filters and search indexes on every way into and out of a cluster.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use kvorum_server::control::client::get;
use kvorum_transfer::backup::name_of_moment;
use serde_json::{Value, json};

use super::connect;
use super::files::{import, text};
use super::journal::{next_mark, source};
use super::standby::{standby_of, wait_for_mark};
use crate::requests::one_view::say;
use crate::requests::search::built_index;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::TempDir;
use crate::support::resp::{Client, Reply, request};
use crate::topology::moves::orders;

/// Saved by Redis 7.4 with its modules. The file of the same name beside it has that server's replies.
const SAVED: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../rdb/tests/files/modules.rdb"
);

const EDITS: [&str; 6] = [
    "JSON.ARRINSERT long $ 250 {}",
    "JSON.MSET order:1 $.paid false other $ [1e308]",
    "JSON.DEL long $[?(@.i<9)]",
    "BF.MADD seen a b c",
    "BF.INSERT wide CAPACITY 3000000 ITEMS a b c",
    "PEXPIREAT wide 4102444800000",
];

fn load(from: impl AsRef<Path>, nodes: &[Node]) {
    let (is_done, report) = import(
        from.as_ref(),
        &format!("127.0.0.1:{}", nodes[0].redis_port()),
        &[],
    );
    assert!(is_done, "{report}");
}

fn run(nodes: &[Node], lines: &[&str]) {
    let client = &mut Client::connect(nodes[0].redis_port()).unwrap();
    lines
        .iter()
        .for_each(|line| assert!(!matches!(say(client, line), Reply::Error(_)), "{line}"));
}

fn payloads(nodes: &[Node]) -> BTreeMap<String, (Vec<u8>, i64)> {
    let client = &mut connect(nodes[0].redis_port());
    let keys: Vec<String> = redis::cmd("KEYS").arg("*").query(client).unwrap();
    let mut ask = |key: &str| {
        redis::pipe()
            .cmd("DUMP")
            .arg(key)
            .cmd("PEXPIRETIME")
            .arg(key)
            .query(client)
            .unwrap()
    };
    keys.iter().map(|key| (key.clone(), ask(key))).collect()
}

fn as_json(reply: Reply) -> Value {
    match reply {
        Reply::Simple(text) | Reply::Error(text) => json!(text),
        Reply::Bulk(text) => json!(text),
        Reply::Integer(number) => json!(number),
        Reply::List(all) => all.into_iter().map(as_json).collect(),
    }
}

#[test]
fn a_file_of_redis_gives_its_replies_and_shows_in_the_key_browser() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    load(SAVED, &nodes);
    let cases = fs::read(Path::new(SAVED).with_extension("json")).unwrap();
    let client = &mut Client::connect(nodes[1].redis_port()).unwrap();
    for (args, wanted) in serde_json::from_slice::<Vec<(Vec<&str>, Value)>>(&cases).unwrap() {
        assert_eq!(as_json(client.query(&args).unwrap()), wanted, "{args:?}");
    }
    let several = say(client, "JSON.MGET order:1 scalar long $..paid");
    assert_eq!(as_json(several), json!(["[true]", "[]", "[]"]));
    for (hex, wanted) in [
        ("7363616c6172", json!(["\"text\""])),
        ("7365656e", json!(["Capacity", "350"])),
    ] {
        let page: Value = get(&nodes[0].http(), &format!("/api/v1/key?hex={hex}")).unwrap();
        assert_eq!(page["rows"][0], wanted);
    }
}

#[test]
#[ignore = "takes long"]
fn a_standby_a_restore_and_every_import_end_equal() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let [folder, file, log] = ["backups", "out.rdb", "log.aof"].map(|name| dir.path().join(name));
    let nodes = source(&dir, 1, &folder, &[]);
    load(SAVED, &nodes);
    next_mark(&nodes);
    let copy = standby_of(&other_dir, 1, &folder);
    run(&nodes, &EDITS);
    let moment_ms = next_mark(&nodes);
    wait_for_mark(&copy, moment_ms);
    orders(&copy, &["standby", "promote", "--allow-split-brain"]);
    let wanted = payloads(&nodes);
    let compare = |way: &str| {
        assert!(payloads(&copy) == wanted && wanted.len() >= 7, "{way}");
        run(&copy, &["FLUSHALL"]);
    };
    compare("standby");
    orders(
        &copy,
        &[
            "restore",
            "--from",
            text(&folder),
            "--at",
            &name_of_moment(moment_ms),
        ],
    );
    compare("restore");
    orders(&nodes, &["export", "--to", text(&file)]);
    load(&file, &copy);
    compare("export");
    load(
        format!("redis://127.0.0.1:{}", nodes[0].redis_port()),
        &copy,
    );
    compare("a running server");
    let commands = EDITS.map(|line| request(&Vec::from_iter(line.split(' '))));
    fs::write(&log, [fs::read(SAVED).unwrap(), commands.concat()].concat()).unwrap();
    load(&log, &copy);
    compare("a log");
}

#[test]
#[ignore = "takes long"]
fn indexes_come_back_after_a_restart_a_promotion_a_restore_and_an_import() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let folder = dir.path().join("backups");
    let mut nodes = source(&dir, 1, &folder, &[]);
    next_mark(&nodes);
    let copy = standby_of(&other_dir, 1, &folder);
    run(
        &nodes,
        &[
            "JSON.MSET a:1 $ {\"n\":1} a:2 $ {\"n\":2} a:3 $ {\"n\":3} b:2 $ {\"n\":2}",
            "JSON.SET a:4 $ {\"n\":4}",
            "FT.CREATE numbers ON JSON PREFIX 1 a: FILTER @n<4 SCHEMA $.n AS n NUMERIC",
        ],
    );
    let moment_ms = next_mark(&nodes);
    wait_for_mark(&copy, moment_ms);
    let check = |nodes: &[Node]| {
        let index = built_index(&nodes[0]);
        assert!(
            index["documents"] == 3 && index["bytes"].as_u64() > Some(0),
            "{index}"
        );
        let client = &mut Client::connect(nodes[0].redis_port()).unwrap();
        let found = say(client, "KVORUM.VERIFY numbers @n>1 NOCONTENT DIALECT 2");
        assert_eq!(as_json(found), json!([2, "a:2", "a:3"]));
        say(client, "FLUSHALL");
        assert_eq!(as_json(say(client, "FT._LIST")), json!([]));
    };
    orders(&copy, &["standby", "promote", "--allow-split-brain"]);
    check(&copy);
    orders(
        &copy,
        &[
            "restore",
            "--from",
            text(&folder),
            "--at",
            &name_of_moment(moment_ms),
        ],
    );
    check(&copy);
    load(
        format!("redis://127.0.0.1:{}", nodes[0].redis_port()),
        &copy,
    );
    check(&copy);
    nodes[0].kill();
    nodes[0].restart();
    nodes[0].wait_until_ready();
    check(&nodes);
}

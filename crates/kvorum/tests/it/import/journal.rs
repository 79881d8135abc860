//! The journal: a restore to any mark, damage and gaps, retention, and the feed of changes.

mod losses;
mod takeovers;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use kvorum_base::Prng;
use kvorum_transfer::backup::name_of_moment;
use kvorum_transfer::units::now_ms;
use serde_json::{Value, json};

use super::backups::{fill_pages, is_refused, json, one_node, restore};
use super::files::{everything, load_library, text};
use super::sources::script;
use super::{assert_same, connect, fill};
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TempDir, refused, succeeds, wait_for};
use crate::support::resp::{Client, Reply};
use crate::topology::moves::{orders, wait_until_settled};
use crate::transactions::{connect as plain, say};

const ACCOUNTS: u64 = 30;

/// Changes of the values of `fill_pages`, with deleted entries that are still pending.
pub(super) const EDITS: &str = "LPOP long-list 70; LSET long-list 3000 x; LINSERT long-list BEFORE x y; \
    SPOP long-set 9; ZINCRBY long-sorted 0.1 new; ZPOPMIN long-sorted; HSET long-hash a 1; \
    HPEXPIREAT long-hash 4102444800000 FIELDS 1 a; XADD events 9000-1 f v; XADD events 9000-2 f v; \
    XREADGROUP GROUP one late STREAMS events >; XDEL events 9000-1; XACK events two 7-1; \
    XTRIM events MAXLEN 99; SETBIT zeros 77 1; DEL small:1; PERSIST small:3; COPY list list DB 5";

/// A cluster whose journal in `folder` has a base.
pub(crate) fn source(dir: &TempDir, nodes: u16, folder: &Path, more: &[&str]) -> Vec<Node> {
    let flags = [
        &["--backup-to", text(folder), "--journal-every", "1s"],
        more,
    ]
    .concat();
    let nodes = cluster_of(
        dir,
        nodes,
        3,
        |_| flags.iter().map(|flag| (*flag).to_owned()).collect(),
        &[],
    );
    next_mark(&nodes);
    nodes
}

pub(super) fn status(nodes: &[Node]) -> Value {
    json(&orders(nodes, &["standby", "status", "--json"]))
}

/// Waits for a mark that can be restored and has all earlier writes.
pub(crate) fn next_mark(nodes: &[Node]) -> u64 {
    // The clock of a shard may be a little ahead of its entry.
    let after_ms = now_ms() as u64 + 200;
    wait_for("a mark", || {
        let mut journals = nodes
            .iter()
            .filter_map(|node| node.status()?.status?.journal);
        journals.find_map(|own| {
            own.producer
                .moment_ms
                .filter(|ms| *ms > after_ms && !own.producer.lacks_base)
        })
    })
}

/// Kills the shard manager's primary, runs `meanwhile`, and starts the node again.
pub(super) fn kill_manager(nodes: &mut [Node], meanwhile: impl FnOnce(&[Node])) {
    let leads = |node: &Node| Some(node.status()?.status?.manager?.role == "leader");
    let at = wait_for("the manager's primary", || {
        nodes.iter().position(|node| leads(node) == Some(true))
    });
    nodes[at].kill();
    meanwhile(nodes);
    nodes[at].restart();
    nodes[at].wait_until_ready();
}

/// Moves money between accounts of all shards while `work` runs. Returns the acknowledged transfers.
pub(super) fn with_transfers(ports: &[u16], work: impl FnOnce()) -> u64 {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let (is_over, acknowledged) = (&AtomicBool::new(false), &AtomicU64::new(0));
    thread::scope(|threads| {
        for &port in ports {
            threads.spawn(move || {
                let (mut prng, mut client) = (Prng::new(port.into()), None);
                while !is_over.load(Ordering::Relaxed) {
                    let (from, to, sum) =
                        (prng.below(ACCOUNTS), prng.below(ACCOUNTS), prng.below(99));
                    let line = format!(
                        "KVORUM.EXEC 0 4 3 DECRBY account:{from} {sum} 3 INCRBY account:{to} {sum} \
                         2 INCR transfers 3 RPUSH history {sum}"
                    );
                    client = client.or_else(|| Client::connect(port).ok());
                    match client
                        .as_mut()
                        .map(|client| client.query(&Vec::from_iter(line.split(' '))))
                    {
                        Some(Ok(Reply::List(_))) => {
                            _ = acknowledged.fetch_add(1, Ordering::Relaxed);
                        }
                        _ => client = None,
                    }
                    thread::sleep(Duration::from_millis(20));
                }
            });
        }
        let _stop = Stop(is_over);
        work();
    });
    acknowledged.load(Ordering::Relaxed)
}

/// Checks at one moment that no transfer is there in part or twice, and counts them.
pub(super) fn whole_transfers(port: u16) -> u64 {
    let accounts = Vec::from_iter((0..ACCOUNTS).map(|number| format!("account:{number}")));
    let mut read = redis::pipe();
    read.atomic()
        .cmd("MGET")
        .arg(accounts)
        .cmd("GET")
        .arg("transfers")
        .cmd("LLEN")
        .arg("history");
    let (balances, count, listed): (Vec<Option<i64>>, Option<u64>, u64) =
        read.query(&mut connect(port)).unwrap();
    assert_eq!(balances.iter().flatten().sum::<i64>(), 0);
    assert_eq!(count.unwrap_or(0), listed);
    listed
}

fn changes(folder: &Path, more: &[&str]) -> Vec<Value> {
    let said = succeeds(&[&["ctl", "changes", "--from", text(folder)], more].concat());
    said.lines().map(json).collect()
}

/// The files of all batches with their sizes.
pub(super) fn batches(folder: &Path) -> BTreeMap<PathBuf, u64> {
    let below = |path: PathBuf| {
        fs::read_dir(path)
            .into_iter()
            .flatten()
            .map(|entry| entry.unwrap().path())
    };
    let files = below(folder.join("journal"))
        .flat_map(below)
        .flat_map(below);
    let files = files.filter(|path| path.extension().is_some_and(|end| end != "tmp"));
    files
        .filter_map(|path| Some((path.clone(), path.metadata().ok()?.len())))
        .collect()
}

fn backup_says(verb: &str, folder: &Path) -> String {
    succeeds(&["ctl", "backup", verb, "--from", text(folder)])
}

#[test]
#[ignore = "takes long"]
fn every_mark_has_whole_transfers_through_kills_of_the_producer_and_a_move() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let folder = &dir.path().join("backups");
    let mut nodes = source(&dir, 3, folder, &[]);
    fill(&mut connect(nodes[0].redis_port()));
    let filled = name_of_moment(next_mark(&nodes) + 1);
    let acknowledged = with_transfers(&Vec::from_iter(nodes.iter().map(Node::redis_port)), || {
        for _ in 0..2 {
            kill_manager(&mut nodes, |nodes| _ = next_mark(nodes));
            next_mark(&nodes);
        }
        orders(&nodes, &["shards", "add"]);
        wait_until_settled(&nodes);
        orders(&nodes, &["shards", "remove", "2"]);
        wait_until_settled(&nodes);
    });
    next_mark(&nodes);
    let wanted = everything(nodes[0].redis_port());
    drop(nodes);

    assert_eq!(
        backup_says("list", folder).matches("journal from").count(),
        1
    );
    assert_eq!(
        backup_says("verify", folder)
            .matches("journal from")
            .count(),
        1
    );
    assert_eq!(
        changes(folder, &["--since", &filled, "--match", "small:*"]),
        [0; 0],
        "moved keys"
    );
    let other = one_node(&other_dir, 2);
    let port = other[0].redis_port();
    restore(&other, folder, &[]);
    assert_same(&wanted, &everything(port));
    assert!(whole_transfers(port) >= acknowledged);
    let marks = changes(folder, &["--match", "transfers"]);
    assert!(marks.iter().filter(|line| line["last"] == true).count() >= 3);
    for line in marks.iter().filter(|line| line["last"] == true) {
        script(port, "FLUSHALL");
        restore(
            &other,
            folder,
            &["--at", line["time"].as_str().unwrap(), "--match", "[aht]*"],
        );
        assert_eq!(
            line["command"],
            json!(["SET", "transfers", whole_transfers(port).to_string()])
        );
    }
}

#[test]
#[ignore = "takes long"]
fn the_second_before_a_mistake_comes_back_and_damage_names_the_last_good_time() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let folder = &dir.path().join("backups");
    let (nodes, other) = (source(&dir, 1, folder, &[]), one_node(&other_dir, 2));
    let (port, other_port) = (nodes[0].redis_port(), other[0].redis_port());
    fill(&mut connect(port));
    fill_pages(&mut connect(port));
    next_mark(&nodes);
    script(port, EDITS);
    load_library(&mut connect(port), 7);
    orders(&nodes, &["ranges", "order", "--database", "3"]);
    script(
        port,
        "CONFIG SET slowlog-max-len 77; SELECT 3; MSET a 1 b 2",
    );
    let (wanted, good) = (everything(port), name_of_moment(next_mark(&nodes)));
    let sound = batches(folder);
    script(port, "FLUSHALL; FUNCTION FLUSH; SET small:2 new");
    next_mark(&nodes);

    restore(&other, folder, &["--at", &good]);
    assert_same(&wanted, &everything(other_port));
    assert_eq!(
        say(&mut plain(other_port), "CONFIG GET slowlog-max-len"),
        "slowlog-max-len 77"
    );
    restore(&nodes, folder, &["--at", &good, "--match", "small:[24]"]);
    assert_eq!(say(&mut plain(port), "MGET small:2 small:4"), "new 4");
    next_mark(&nodes);
    drop(nodes);

    let (path, len) = batches(folder).into_iter().nth(sound.len()).unwrap();
    let args = ["restore", "--from", text(folder), "--match", "*"];
    fs::File::options()
        .write(true)
        .open(&path)
        .unwrap()
        .set_len(len - 1)
        .unwrap();
    for cause in ["is damaged", "is missing"] {
        let said = is_refused(&other, &args);
        assert!(
            said.contains(&format!("{} {cause}. The last good time", text(&path))),
            "{said}"
        );
        assert!(refused(&["ctl", "backup", "verify", "--from", text(folder)]).contains(cause));
        script(other_port, "DEL small:4");
        let last_good = &said.split_once("--at ").unwrap().1[..good.len()];
        restore(&other, folder, &["--at", last_good, "--match", "small:4"]);
        assert_eq!(say(&mut plain(other_port), "GET small:4"), "4");
        drop(fs::remove_file(&path));
    }
    assert!(backup_says("list", folder).contains("journal BREAKS OFF"));
}

#[test]
#[ignore = "takes long"]
fn one_member_of_a_million_takes_under_a_kilobyte_and_the_feed_resumes() {
    let dir = TempDir::new();
    let folder = &dir.path().join("backups");
    let nodes = source(&dir, 1, folder, &[]);
    let (port, client) = (nodes[0].redis_port(), &mut connect(nodes[0].redis_port()));
    for first in (0..1_000_000).step_by(20_000) {
        redis::cmd("SADD")
            .arg("large")
            .arg(Vec::from_iter(first..first + 20_000))
            .exec(client)
            .unwrap();
    }
    let since = name_of_moment(next_mark(&nodes) + 1);
    let before = batches(folder);
    next_mark(&nodes);
    assert_eq!(batches(folder), before, "an idle cluster adds no batch");
    script(port, "SREM large 777777");
    next_mark(&nodes);
    let added = batches(folder).values().sum::<u64>() - before.values().sum::<u64>();
    println!("one member: {added} bytes");
    assert!(added < 1000, "{added}");

    redis::cmd("MSET")
        .arg(("a", b"\xff", "b", "\"\n"))
        .exec(client)
        .unwrap();
    next_mark(&nodes);
    let all = changes(folder, &["--since", &since]);
    assert_eq!(
        (all.len(), &all[0]["command"]),
        (3, &json!(["SREM", "large", "777777"]))
    );
    for (at, line) in all.iter().enumerate() {
        assert_eq!(
            changes(folder, &["--since", line["position"].as_str().unwrap()]),
            all[at + 1..]
        );
    }
    let matching = changes(folder, &["--since", &since, "--match", "a"]);
    assert_eq!(
        matching[0]["command"],
        json!(["SET", "a", {"base64": "/w=="}])
    );
    let said = refused(&[
        "ctl",
        "changes",
        "--from",
        text(folder),
        "--since",
        "2-1-00000000",
    ]);
    assert!(said.contains("another journal"), "{said}");
}

#[test]
fn retention_cuts_the_journal_at_a_base_that_it_keeps() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let folder = &dir.path().join("backups");
    let nodes = source(
        &dir,
        1,
        folder,
        &["--backup-every", "3s", "--backup-keep", "1"],
    );
    let acknowledged = with_transfers(&[nodes[0].redis_port()], || {
        let newest = batches(folder).pop_last().unwrap().0;
        wait_for("the removal of old batches", || {
            (!newest.exists()).then_some(())
        });
    });
    next_mark(&nodes);
    drop(nodes);
    assert!(backup_says("list", folder).matches(" full ").count() >= 2);
    assert_eq!(
        backup_says("verify", folder)
            .matches("journal from")
            .count(),
        1
    );
    assert_eq!(changes(folder, &["--since", "2020-01-01"])[0]["gap"], true);
    let other = one_node(&other_dir, 1);
    restore(&other, folder, &[]);
    assert!(whole_transfers(other[0].redis_port()) >= acknowledged);
}

/// Takes the producer's views away, as a long stop of all nodes does.
pub(super) fn lose_views(nodes: &mut [Node], folder: &Path, meanwhile: &str) {
    let restart = |node: &mut Node| {
        node.kill();
        node.restart();
        node.wait_until_ready();
    };
    for _ in 0..3 {
        next_mark(nodes);
    }
    let flags = std::mem::take(&mut nodes[0].arguments);
    restart(&mut nodes[0]);
    script(nodes[0].redis_port(), meanwhile);
    // Without the idle mark, the producer asks for views that it has dropped.
    for cluster in fs::read_dir(folder.join("journal")).unwrap() {
        fs::remove_file(cluster.unwrap().path().join("idle")).unwrap();
    }
    nodes[0].arguments = flags;
    restart(&mut nodes[0]);
}

#[test]
#[ignore = "takes long"]
fn a_gap_shows_in_the_list_the_feed_and_a_restore() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let folder = &dir.path().join("backups");
    let (mut nodes, other) = (source(&dir, 1, folder, &[]), one_node(&other_dir, 1));
    script(nodes[0].redis_port(), "SET a 1");
    lose_views(&mut nodes, folder, "SET a 2");
    let within = name_of_moment(now_ms() as u64);
    next_mark(&nodes);
    script(nodes[0].redis_port(), "SET b 3");
    next_mark(&nodes);
    assert_eq!(
        backup_says("list", folder).matches("journal from").count(),
        2
    );
    let gaps = changes(folder, &[])
        .into_iter()
        .map(|line| line["gap"] == true);
    assert_eq!(Vec::from_iter(gaps), [false, true, false]);
    let said = is_refused(
        &other,
        &["restore", "--from", text(folder), "--at", &within],
    );
    assert!(said.contains("has a gap from"), "{said}");
    let said = refused(&[
        "ctl",
        "backup",
        "verify",
        "--from",
        text(folder),
        "--at",
        &within,
    ]);
    assert!(said.contains("has a gap from"), "{said}");
    restore(&other, folder, &[]);
    assert_eq!(say(&mut plain(other[0].redis_port()), "MGET a b"), "2 3");
}

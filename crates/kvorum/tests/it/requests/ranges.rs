//! Ordered databases in the cluster of `kvorum up --keys ordered`, with its default limits.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use kvorum_base::Prng;
use kvorum_server::control::status::ranges::RangeInfo;

use crate::support::browser::Browser;
use crate::support::process::{TempDir, free_port, kvorum, refused, succeeds, wait_for};
use crate::support::resp::{Client, Reply, bulk, ok};
use crate::topology::cluster::Up;
use crate::transactions::{connect, say};

/// Ranges are joined after half a minute of quiet, and those of two shards must come together first.
const JOIN_TIMEOUT: Duration = Duration::from_secs(180);

struct Cluster {
    up: Up,
    port: u16,
}

impl Cluster {
    fn start(dir: &TempDir, port: u16, more: &[&str]) -> Self {
        let router = ["--router-port", &(port + 4).to_string()];
        let up = Up::launch(dir, port, 3, &[&router, more].concat());
        Self { up, port }
    }

    fn ordered(dir: &TempDir) -> Self {
        Self::start(dir, free_port(6), &["--keys", "ordered"])
    }

    /// A client of the router for 0, else of that node's one-Redis port.
    fn client(&self, node: u16) -> Client {
        connect(self.port + if node == 0 { 4 } else { 150 + node })
    }

    fn http(&self) -> String {
        format!("127.0.0.1:{}", self.port + 201)
    }

    fn ctl(&self, run: fn(&[&str]) -> String, line: &str) -> String {
        let http = self.http();
        run(&["ctl", "--cluster", &http]
            .into_iter()
            .chain(line.split(' '))
            .collect::<Vec<_>>())
    }

    fn ranges(&self) -> Vec<RangeInfo> {
        wait_for("a status", || Some(self.up.status(1)?.status?.ranges))
    }

    fn range_of(&self, key: &str) -> Option<RangeInfo> {
        self.ranges()
            .into_iter()
            .rfind(|range| range.database == 0 && *range.from <= *key)
    }

    fn move_range(&self, key: &str, shard: u64) {
        self.ctl(succeeds, &format!("ranges move {key} {shard}"));
        wait_for("the range's arrival", || {
            self.range_of(key).filter(|range| range.shard == shard)
        });
    }
}

#[test]
fn data_in_keys_belongs_to_no_range() {
    let dir = TempDir::new();
    let cluster = Cluster::ordered(&dir);
    for node in [0, 1] {
        super::data_in_keys::takes_long_data(&mut cluster.client(node));
    }
}

/// Asks until the request is not refused. It must bear being done twice.
fn insist(client: &mut Client, args: &[&str]) -> Reply {
    wait_for("a reply", || match client.query(args).expect("a reply") {
        Reply::Error(text)
            if ["TRYAGAIN", "UNKNOWN", "CLUSTERDOWN"]
                .iter()
                .any(|arg| text.starts_with(arg)) =>
        {
            None
        }
        reply => Some(reply),
    })
}

/// Writes, removes and reads the keys of one worker, and compares them with a sorted map.
fn work(client: &mut Client, worker: u64, is_over: &AtomicBool) -> BTreeMap<String, String> {
    let (mut map, mut prng) = (BTreeMap::new(), Prng::new(worker));
    let key = |prng: &mut Prng| format!("blob:{:04}:{worker}", prng.below(1200));
    while !is_over.load(Ordering::Relaxed) {
        let (one, other, value) = (key(&mut prng), key(&mut prng), prng.below(1000).to_string());
        match prng.below(4) {
            0 => {
                insist(client, &["DEL", &one]);
                map.remove(&one);
            }
            1 | 2 => {
                assert_eq!(
                    insist(client, &["MSET", &one, &value, &other, &value]),
                    ok()
                );
                map.extend([(one, value.clone()), (other, value)]);
            }
            _ => {
                let (from, to) = (one.clone().min(other.clone()), one.max(other));
                let mut wanted: Vec<_> = map
                    .range(from.clone()..to.clone())
                    .map(|(key, _)| bulk(key))
                    .collect();
                let mut args = vec!["KVORUM.RANGE", &from, &to, "LIMIT", "100000"];
                if prng.chance(1, 2) {
                    args.push("REV");
                    wanted.reverse();
                }
                let Reply::List(mut found) = insist(client, &args) else {
                    panic!("no list for {args:?}");
                };
                let own = format!(":{worker}");
                found.retain(|key| matches!(key, Reply::Bulk(Some(key)) if key.ends_with(&own)));
                assert_eq!(found, wanted, "{args:?}");
            }
        }
        thread::sleep(Duration::from_millis(10));
    }
    map
}

/// Fills one range with 120 MB, and removes that again.
fn grow_and_shrink(cluster: &Cluster) {
    let (mut client, blob) = (cluster.client(0), "x".repeat(100_000));
    let keys: Vec<String> = (0..1200)
        .map(|number| format!("blob:{number:04}"))
        .collect();
    for key in &keys {
        assert_eq!(insist(&mut client, &["SET", key, &blob]), ok());
    }
    wait_for("splits and a move", || {
        let ranges = cluster.ranges();
        let filled = ranges.iter().filter(|range| range.bytes > 10 << 20);
        let shards: BTreeSet<u64> = filled.map(|range| range.shard).collect();
        (shards.len() > 1 && ranges.iter().all(|range| range.bytes <= 64 << 20)).then_some(())
    });
    for key in &keys {
        assert_eq!(
            insist(&mut client, &["STRLEN", key]),
            Reply::Integer(100_000)
        );
        insist(&mut client, &["DEL", key]);
    }
    let began = Instant::now();
    while cluster.ranges().len() > 6 {
        assert!(began.elapsed() < JOIN_TIMEOUT, "{:#?}", cluster.ranges());
        thread::sleep(Duration::from_millis(200));
    }
}

#[test]
#[ignore = "takes long"]
fn ranges_split_move_and_join_by_themselves_while_clients_write() {
    let dir = TempDir::new();
    let cluster = Cluster::ordered(&dir);
    let is_over = &AtomicBool::new(false);
    let map: BTreeMap<String, String> = thread::scope(|scope| {
        let workers = [0, 2].map(|node| {
            let mut client = cluster.client(node);
            scope.spawn(move || work(&mut client, node.into(), is_over))
        });
        let grown = scope.spawn(|| grow_and_shrink(&cluster)).join();
        is_over.store(true, Ordering::Relaxed);
        grown.expect("ranges have come and gone");
        workers
            .into_iter()
            .flat_map(|worker| worker.join().expect("no difference"))
            .collect()
    });
    let port = cluster.port;
    cluster.up.interrupt();
    let cluster = Cluster::start(&dir, port, &[]);
    let found = insist(
        &mut cluster.client(0),
        &["KVORUM.RANGE", "", "", "LIMIT", "100000", "WITHVALUES"],
    );
    let wanted = map.iter().flat_map(|(key, value)| [bulk(key), bulk(value)]);
    assert_eq!(found, Reply::List(wanted.collect()));
}

#[test]
#[ignore = "takes long"]
fn reads_at_every_node_count_as_the_load_of_their_range() {
    let dir = TempDir::new();
    let cluster = Cluster::ordered(&dir);
    // The first node leads one of the three shards, and follows the others.
    let mut client = cluster.client(1);
    for key in ["apple", "kiwi", "zucchini"] {
        wait_for("the load of the range", || {
            (0..200).for_each(|_| drop(insist(&mut client, &["GET", key])));
            cluster
                .range_of(key)
                .filter(|range| range.requests_per_second > 0)
        });
    }
}

#[test]
fn three_shards_begin_with_the_alphabet_and_an_operator_changes_that() {
    let dir = TempDir::new();
    let cluster = Cluster::ordered(&dir);
    let status = cluster.ctl(succeeds, "status");
    let told: Vec<&str> = status
        .lines()
        .filter_map(|line| line.split("database 0: ").nth(1)?.get(..8))
        .collect();
    assert!(
        told.ends_with(&["A-H, a-h", "I-P, i-p", "Q-Z, q-z"]),
        "{status}"
    );
    let mut client = cluster.client(0);
    for (line, reply) in [
        ("MSET apple 1 kiwi 2 melon 3 zucchini 4", "OK"),
        ("RPUSH lemon a", "1"),
        ("KVORUM.RANGE b z", "kiwi lemon melon"),
        (
            "KVORUM.RANGE a  REV LIMIT 3 WITHVALUES",
            "zucchini 4 melon 3 lemon nil",
        ),
        ("KVORUM.RANGE a  REV LIMIT 1 WITHVALUES", "zucchini 4"),
        ("KVORUM.RANGE z a", ""),
        ("SCAN 0 MATCH m*", "0 melon"),
        ("KVORUM.RANGES ORDER 0", "OK"),
        ("COPY zucchini apple DB 1", "1"),
        ("MOVE kiwi 1", "1"),
        ("DBSIZE", "4"),
    ] {
        assert_eq!(say(&mut client, line), reply, "{line}");
    }
    let told = say(&mut connect(cluster.port + 1), "GET apple");
    assert!(
        told.starts_with("ORDERED ") && told.contains(&(cluster.port + 151).to_string()),
        "{told}"
    );

    let mut link = connect(cluster.port + 1);
    assert_eq!(say(&mut link, "KVORUM.LINK ROUTER"), "OK");
    link.send(&["KVORUM.RANGE", "a", "b"]).expect("sent");
    assert_matches!(link.reply(), Ok(Reply::Error(text)) if text.contains("a link"));

    // Two keys of one hash slot come apart while a client waits for both.
    let mut waiter = cluster.client(1);
    waiter.send(&["BLPOP", "b{q}", "g{q}", "0"]).expect("sent");
    assert!(
        cluster
            .ctl(succeeds, "ranges split f")
            .contains("\"f\" to before \"i\"  shard 1")
    );
    cluster.move_range("g", 3);
    assert!(cluster.ctl(refused, "ranges join f").contains("two shards"));
    assert_eq!(say(&mut client, "RPUSH g{q} job"), "1");
    assert_eq!(
        waiter.reply().expect("a reply"),
        Reply::List(vec![bulk("g{q}"), bulk("job")])
    );
    cluster.move_range("g", 1);
    assert!(
        cluster
            .ctl(succeeds, "ranges join f")
            .contains("\"a\" to before \"i\"  shard 1")
    );

    assert!(
        cluster
            .ctl(refused, "ranges order --database 1")
            .contains("has keys (2)")
    );
    assert_eq!(say(&mut client, "SELECT 1"), "OK");
    assert!(say(&mut client, "KVORUM.RANGE a z").contains("is not ordered"));
    assert_eq!(say(&mut client, "FLUSHDB"), "OK");

    // So do those of a client that has waited since before their database was ordered.
    assert_eq!(say(&mut waiter, "SELECT 2"), "OK");
    waiter.send(&["BLPOP", "b{q}", "g{q}", "0"]).expect("sent");
    wait_for("a blocked client", || {
        let info = say(&mut cluster.client(1), "INFO clients");
        info.contains("blocked_clients:1").then_some(())
    });
    for order in ["order", "split f", "move g 2", "move a 3"] {
        cluster.ctl(succeeds, &format!("ranges {order} --database 2"));
    }
    wait_for("the ranges' arrival", || {
        let ranges = cluster
            .ranges()
            .into_iter()
            .filter(|range| range.database == 2 && ["a", "f"].contains(&&*range.from));
        ranges.map(|range| range.shard).eq([3, 2]).then_some(())
    });
    let mut pusher = cluster.client(0);
    assert_eq!(say(&mut pusher, "SELECT 2"), "OK");
    assert_eq!(say(&mut pusher, "RPUSH g{q} job"), "1");
    assert_eq!(
        waiter.reply().expect("a reply"),
        Reply::List(vec![bulk("g{q}"), bulk("job")])
    );

    assert_eq!(
        cluster
            .ctl(succeeds, "ranges order --database 1")
            .lines()
            .count(),
        7
    );
    assert_eq!(cluster.ctl(succeeds, "ranges list").lines().count(), 22);
}

#[test]
#[ignore = "needs Chromium"]
fn the_dashboard_names_the_ranges() {
    let dir = TempDir::new();
    let cluster = Cluster::ordered(&dir);
    cluster.ctl(succeeds, "ranges order --database 1");
    let mut browser = Browser::start(&dir);
    browser.open(&format!("http://{}/", cluster.http()));
    browser.wait_for_text("I-P, i-p");
    browser.evaluate("location.hash = 'slots'");
    browser.wait_for_text("q-z (db 1)");
}

#[test]
#[ignore = "takes long"]
fn backups_files_and_jobs_have_all_keys_of_an_ordered_database() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let cluster = Cluster::ordered(&dir);
    let path = |name: &str| dir.path().join(name).display().to_string();
    let mut client = cluster.client(0);
    for letter in 'a'..='z' {
        assert_eq!(say(&mut client, &format!("SET {letter}:doc word")), "OK");
    }
    let nodes = format!("kv://127.0.0.1:{}/", cluster.port + 1);
    let (input, output) = (
        format!("{nodes}?match=*:doc"),
        format!("{nodes}?prefix=count:"),
    );
    let mut job = kvorum(&[
        "mr",
        "run",
        "--map",
        "cut -f2 | sed 's/$/\\t1/'",
        "--reduce",
        "cut -f1 | uniq -c | awk '{ print $2 \"\\t\" $1 }'",
        "--input",
        &input,
        "--output",
        &output,
        "--quiet",
    ]);
    // A job whose output is keys leaves its result files where it runs.
    let job = job.current_dir(dir.path()).output().expect("run");
    assert!(job.status.success(), "{job:?}");
    assert_eq!(
        say(&mut client, "KVORUM.RANGE count: count; WITHVALUES"),
        "count:word 26"
    );

    // A collection that comes in many parts.
    let (element, parts) = ("x".repeat(100_000), 200);
    for _ in 0..parts {
        client.query(&["RPUSH", "big", &element]).expect("a reply");
    }

    let backup = format!("backup --to {}", path("backups"));
    cluster.ctl(succeeds, &backup);
    cluster.ctl(succeeds, "ranges split d");
    cluster.move_range("d", 2);
    assert_eq!(say(&mut client, "DEL e:doc x:doc"), "2");
    cluster.ctl(succeeds, &backup);
    cluster.ctl(succeeds, &format!("export --to {}", path("dump.rdb")));
    let everything = "KVORUM.RANGE   WITHVALUES";
    let wanted = say(&mut client, everything);
    drop(cluster);

    let other = Cluster::start(&other_dir, free_port(6), &["--shards", "2"]);
    other.ctl(succeeds, &format!("restore --from {}", path("backups")));
    let mut client = other.client(0);
    assert_eq!(say(&mut client, everything), wanted);
    assert_eq!(say(&mut client, "LLEN big"), parts.to_string());
    assert_eq!(say(&mut client, "FLUSHALL"), "OK");
    other.ctl(succeeds, &format!("import --from {}", path("dump.rdb")));
    assert_eq!(say(&mut client, everything), wanted);
}

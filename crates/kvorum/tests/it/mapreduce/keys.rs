//! `kvorum mr` over the store itself, while its keys are written, its slots move and its nodes are killed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use kvorum_base::Prng;

use crate::requests::routers::Router;
use crate::support::nodes::{Node, cluster_of, signal};
use crate::support::process::{Running, TempDir, kvorum, refused, succeeds, wait_for};
use crate::support::resp::{Client, Reply, ask, bulk, ok};
use crate::topology::moves::{ctl, wait_until_settled};

/// Keys that are read by the jobs.
const DOCUMENTS: u64 = 400;

/// Counts the words of values, slowly: there must be time for something to happen.
const MAP: &str = "sleep 0.7; cut -f2- | tr ' ' '\\n' | sed 's/$/\\t1/'";
const REDUCE: &str = "cut -f1 | uniq -c | awk '{ print $2 \"\\t\" $1 }'";

/// Three shards with documents in them, and the number of each word.
struct Library {
    dir: TempDir,
    nodes: Vec<Node>,
    router: Router,
    counts: BTreeMap<String, u64>,
}

impl Library {
    fn new() -> Self {
        let dir = TempDir::new();
        let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
        let router = Router::start(&dir, &nodes, &[]);
        let mut this = Self {
            dir,
            nodes,
            router,
            counts: BTreeMap::new(),
        };
        let mut prng = Prng::new(5);
        for document in 0..DOCUMENTS {
            let words: Vec<String> = (0..30)
                .map(|_| format!("w{}", prng.below(1 + document)))
                .collect();
            for word in &words {
                *this.counts.entry(word.clone()).or_default() += 1;
            }
            this.set(&format!("doc:{document}"), &words.join(" "));
            this.set(&format!("other:{document}"), "nothing to count");
        }
        this
    }

    fn set(&self, key: &str, value: &str) {
        let mut client = Client::connect(self.router.port).expect("a router");
        assert_eq!(client.query(&["SET", key, value]).expect("a reply"), ok());
    }

    /// Keys of the store as a URL. All nodes are named, since any of them may be away.
    fn url(&self, query: &str) -> String {
        let nodes = self
            .nodes
            .iter()
            .map(|node| format!("127.0.0.1:{}", node.port));
        format!("kv://{}/?{query}", nodes.collect::<Vec<_>>().join(","))
    }

    fn path(&self, name: &str) -> String {
        let path = self.dir.path().join(name);
        path.to_str().expect("UTF-8").to_owned()
    }

    /// Begins to count the words of all documents.
    fn count_words(&self, output: &str) -> Running {
        let input = self.url("match=doc:*");
        let child = kvorum(&["mr", "run", "--map", MAP, "--reduce", REDUCE, "--quiet"])
            .args(["--input", &input, "--output", output])
            .args(["--reducers", "4", "--workers", "2"])
            .current_dir(self.dir.path())
            .stdout(Stdio::null())
            .spawn()
            .expect("started");
        Running { child }
    }

    /// Everything that is counted is written over, a node is killed, and slots change hands.
    fn disturb(&mut self) {
        for document in 0..DOCUMENTS {
            self.set(&format!("doc:{document}"), "changed meanwhile");
            self.set(&format!("doc:more:{document}"), "new meanwhile");
        }
        order(&self.nodes, &["shards", "move", "2000-9000", "shard-3"]);
        self.nodes[0].kill();
        std::thread::sleep(Duration::from_millis(300));
        self.nodes[0].restart();
        order(&self.nodes, &["shards", "rebalance"]);
    }

    fn expected(&self) -> String {
        let mut text = String::new();
        for (word, count) in &self.counts {
            let _ = writeln!(text, "{word}\t{count}");
        }
        text
    }
}

/// The views that a job reads, as its journal names them.
fn views_of(journal: &Path) -> BTreeSet<String> {
    let text = std::fs::read_to_string(journal).expect("a journal");
    let names = text.split("view=").skip(1);
    let names = names.filter_map(|rest| rest.split('&').next());
    names.map(str::to_owned).collect()
}

/// Whether a node, or the one that it leads to, keeps this view.
fn is_kept(node: &Node, view: &str) -> bool {
    wait_for("a shard with a primary", || {
        match ask(node.port, &["KVORUM.VIEW", "KEEP", view, "1"]) {
            Ok(Reply::Simple(_)) => Some(true),
            Ok(Reply::Error(text)) if text.starts_with("NOVIEW ") => Some(false),
            _ => None,
        }
    })
}

/// Has slots change hands.
fn order(nodes: &[Node], words: &[&str]) {
    let words = ctl(nodes, words);
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    // The manager may be without a primary at this very moment: then it says so.
    wait_for("an order that is taken", || {
        let output = kvorum(&words).output().expect("it runs");
        output.status.success().then_some(())
    });
}

fn ends_well(job: &mut Running) {
    let status = wait_for("the end of the job", || {
        job.child.try_wait().expect("a status")
    });
    assert!(status.success(), "{status}");
}

#[test]
#[ignore = "takes long"]
fn a_job_reads_the_keys_as_they_were_when_it_began() {
    let mut library = Library::new();
    let output = library.path("out");
    let mut job = library.count_words(&output);
    // The directory appears when the input is known.
    let journal = library.dir.path().join("out/_job/journal");
    wait_for("the job to begin", || journal.exists().then_some(()));
    let views = views_of(&journal);
    assert!(views.len() >= 3, "each shard has one: {views:?}");
    // A follower may hear of them a little later.
    wait_for("views that are kept", || {
        let mut views = views.iter();
        views
            .all(|view| is_kept(&library.nodes[0], view))
            .then_some(())
    });
    library.disturb();
    ends_well(&mut job);
    let mut lines: Vec<String> = (0..4)
        .map(|part| std::fs::read_to_string(format!("{output}/part-{part:05}")))
        .flat_map(|text| {
            let text = text.expect("an output");
            text.lines().map(str::to_owned).collect::<Vec<_>>()
        })
        .collect();
    lines.sort();
    assert_eq!(lines.join("\n") + "\n", library.expected());
    wait_until_settled(&library.nodes);
    for (node, view) in (library.nodes.iter()).flat_map(|node| views.iter().map(move |v| (node, v)))
    {
        assert!(!is_kept(node, view), "{view} is not let go");
    }
}

/// The results are keys, too: the same as if nothing had happened.
#[test]
#[ignore = "takes long"]
fn a_job_writes_keys_while_slots_move_and_nodes_are_killed() {
    let mut library = Library::new();
    let mut job = library.count_words(&library.url("prefix=count:"));
    let mut round = 0;
    while job.child.try_wait().expect("a status").is_none() {
        let victim = round % 3;
        let slots = ["0-6000", "5000-11000", "10000-16383"][victim];
        let shard = format!("shard-{}", victim + 1);
        order(&library.nodes, &["shards", "move", slots, &shard]);
        library.nodes[victim].kill();
        std::thread::sleep(Duration::from_millis(700));
        library.nodes[victim].restart();
        library.nodes[victim].wait_until_ready();
        round += 1;
        assert!(round < 40, "the job does not end");
    }
    ends_well(&mut job);
    assert!(round > 0, "something happened meanwhile");
    let mut client = Client::connect(library.router.port).expect("a router");
    for (word, count) in &library.counts {
        let reply = client.query(&["GET", &format!("count:{word}")]);
        assert_eq!(reply.expect("a reply"), bulk(&count.to_string()), "{word}");
    }
    let all = client.query(&["DBSIZE"]).expect("a reply");
    let written = library.counts.len() as i64;
    assert_eq!(all, Reply::Integer(2 * DOCUMENTS as i64 + written));
}

#[test]
fn a_pattern_without_keys_is_no_input_at_any_port() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 1, |_| Vec::new(), &[]);
    let router = Router::start(&dir, &nodes, &[]);
    let out = dir.path().join("out");
    let cause = "no key of the store matches";
    for port in [router.port, nodes[0].port, nodes[0].redis_port()] {
        let input = format!("kv://127.0.0.1:{port}/?match=book:*");
        let words = ["mr", "run", "--app", "wc", "--input", &input, "--output"];
        let said = refused(&[&words[..], &[out.to_str().expect("UTF-8")]].concat());
        assert!(said.contains(cause) && !out.exists(), "{said}");
    }
}

/// How often the job below writes each of its keys, one value after the other.
const ROUNDS: u64 = 120;

/// A coordinator sleeps in the middle of its writes. Another one writes everything, and then the first one
/// wakes up and goes on: with values that were overwritten long ago.
#[test]
#[ignore = "takes long"]
fn a_writer_that_slept_through_its_replacement_changes_nothing() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 2, |_| Vec::new(), &[]);
    let node = format!("127.0.0.1:{}", nodes[0].port);
    std::fs::write(dir.path().join("secret"), "5e".repeat(32)).expect("a secret");
    std::fs::write(dir.path().join("in"), "one line\n").expect("an input");
    let start = |words: &[&str]| {
        let child = kvorum(&["mr"])
            .args(words)
            .args(["--cluster", &node, "--secret-file", "secret"])
            .current_dir(dir.path())
            .stdout(Stdio::null())
            .spawn()
            .expect("started");
        Running { child }
    };
    let value = |key: &str| match ask(nodes[0].port, &["GET", key]) {
        Ok(Reply::Bulk(value)) => value.map_or(0, |value| value.parse().expect("a number")),
        other => panic!("{key}: {other:?}"),
    };
    let reduce = format!(
        "awk 'END {{ for (n = 1; n <= {ROUNDS}; n++) for (k = 0; k < 2000; k++) print k \"\\t\" n }}'"
    );
    let output = format!("kv://{node}/?prefix=k");
    let _worker = start(&["worker", "--dir", "worker-1"]);
    let words = ["run", "--map", "cat", "--reduce", &reduce, "--quiet"];
    let places = ["--input", "in", "--output", &output, "--reducers", "1"];
    let flags = ["--lease=0.5", "--keep-last", "--existing-keys=delete"];
    assert_eq!(
        ask(nodes[0].port, &["SET", "k-old", "1"]).expect("a reply"),
        ok()
    );
    let mut job = start(&[&words[..], &places, &flags].concat());
    wait_for("results", || (value("k1999") > 2).then_some(()));
    signal("-STOP", job.child.id());
    assert!(value("k0") < ROUNDS, "it was too fast to be stopped");

    let _successor = start(&["worker", "--dir", "worker-2"]);
    let list = ["mr", "list", "--json", "--cluster", &node];
    let end = wait_for("the end of the job", || {
        let jobs: serde_json::Value = serde_json::from_str(&succeeds(&list)).expect("JSON");
        Some(jobs[0]["end"].clone()).filter(serde_json::Value::is_object)
    });
    assert!(end["report"]["epoch"].as_u64() > Some(1), "{end}");
    signal("-CONT", job.child.id());
    ends_well(&mut job);
    for key in 0..2000 {
        assert_eq!(value(&format!("k{key}")), ROUNDS, "key {key}");
    }
    assert_eq!(value("k-old"), 0);
}

//! Stock clients that know clusters, unchanged and with the settings they come with, while slots move from
//! shard to shard and a primary is killed.
//!
//! Moves they must not notice: a redirect is followed by the library itself. A failover they may notice, as
//! errors for a while. What was acknowledged must be there at any time.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use redis::cluster::ClusterClient;

use crate::clients::libraries::{converse, node_js, python, redis_cli, run};
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{Running, TIMEOUT, TempDir, wait_for};
use crate::support::resp::{Client, Reply};
use crate::topology::moves::{layout, orders, wait_until_settled};

/// What is moved, and back.
const SLOTS: &str = "0-4000";
/// Keys of a client that writes all of them again and again.
const KEYS: usize = 200;

/// Three nodes with three shards, and what is done to them.
struct Stage {
    nodes: Vec<Node>,
    /// The shard that the slots go to next.
    next: usize,
    killed: Option<usize>,
}

impl Stage {
    fn new(dir: &TempDir) -> Self {
        let nodes = cluster_of(dir, 3, 3, |_| Vec::new(), &[]);
        // A client that starts before a node knows all primaries finds a cluster of fewer, and
        // redis-benchmark ends when it learns of another one.
        for node in &nodes {
            wait_for("a node that knows all primaries", || {
                let mut client = Client::connect(node.port).ok()?;
                let Reply::Bulk(Some(info)) = client.query(&["CLUSTER", "INFO"]).ok()? else {
                    return None;
                };
                info.contains("cluster_state:ok").then_some(())
            });
        }
        Self {
            nodes,
            next: 1,
            killed: None,
        }
    }

    fn ports(&self) -> Vec<String> {
        self.nodes
            .iter()
            .map(|node| node.port.to_string())
            .collect()
    }

    /// Has slots move; does not wait.
    fn begin_a_move(&mut self) {
        let shard = format!("shard-{}", self.next + 1);
        orders(&self.nodes, &["shards", "move", SLOTS, &shard]);
        self.next = (self.next + 1) % 3;
    }

    fn is_moved(&self) -> bool {
        layout(&self.nodes[0]).is_some_and(|layout| {
            let mut shards = layout.shards.iter();
            layout.moves.is_empty() && shards.all(|shard| shard.slots == shard.slots_wanted)
        })
    }

    /// Kills the primary of the shard that got the slots.
    fn kill_a_primary(&mut self) {
        wait_until_settled(&self.nodes);
        let shard = wait_for("a shard with the slots", || {
            let shards = layout(&self.nodes[0])?.shards;
            let has = shards
                .iter()
                .find(|shard| shard.runs.iter().any(|run| run.0 == 0));
            has.map(|shard| shard.shard)
        });
        let leads = |node: &Node| {
            let groups = node
                .status()
                .and_then(|status| status.status)
                .map(|status| status.groups);
            let mut groups = groups.unwrap_or_default().into_iter();
            groups.any(|group| group.group == shard && group.role == "leader")
        };
        let at = wait_for("a primary", || self.nodes.iter().position(leads));
        self.nodes[at].kill();
        self.killed = Some(at);
    }

    /// One line of a script; what it is answered.
    fn answer(&mut self, line: &str) -> Option<&'static str> {
        match line {
            "move slots" => {
                self.begin_a_move();
                Some("moving")
            }
            "are they moved" => Some(if self.is_moved() { "moved" } else { "not yet" }),
            "kill a primary" => {
                self.kill_a_primary();
                Some("killed")
            }
            _ => None,
        }
    }
}

fn scripted(mut script: Command) {
    let dir = TempDir::new();
    let mut stage = Stage::new(&dir);
    script.args(stage.ports());
    let said = converse(&mut script, |line| stage.answer(line));
    assert!(stage.killed.is_some(), "{said}");
}

#[test]
#[ignore = "needs Python"]
fn redis_py_through_a_move_and_a_failover() {
    scripted(python("redis_py_moves.py"));
}

#[test]
#[ignore = "needs Node.js"]
fn ioredis_through_a_move_and_a_failover() {
    scripted(node_js("ioredis_moves.js"));
}

/// What each key may hold, and a client that asks.
struct Writer<A: FnMut(&str, Option<&str>) -> Result<Option<String>, String>> {
    ask: A,
    may: Vec<BTreeSet<Option<String>>>,
    round: usize,
    failures: usize,
}

impl<A: FnMut(&str, Option<&str>) -> Result<Option<String>, String>> Writer<A> {
    /// `ask` sets a key, or gets it if there is no value.
    fn new(ask: A) -> Self {
        Self {
            ask,
            may: vec![BTreeSet::from([None]); KEYS],
            round: 0,
            failures: 0,
        }
    }

    /// Writes and reads every key once.
    fn once_more(&mut self, is_patient: bool) {
        self.round += 1;
        let value = self.round.to_string();
        for number in 0..KEYS {
            self.may[number].insert(Some(value.clone()));
            self.attempt(number, Some(&value), is_patient);
            self.may[number] = BTreeSet::from([Some(value.clone())]);
        }
        for number in 0..KEYS {
            let found = self.attempt(number, None, is_patient);
            assert!(
                self.may[number].contains(&found),
                "key {number}: {found:?} {:?}",
                self.may[number]
            );
        }
    }

    fn attempt(&mut self, number: usize, value: Option<&str>, is_patient: bool) -> Option<String> {
        let begin = Instant::now();
        loop {
            match (self.ask)(&format!("key:{number}"), value) {
                Ok(found) => return found,
                Err(error) => {
                    assert!(
                        is_patient && begin.elapsed() < TIMEOUT,
                        "key {number}: {error}"
                    );
                    self.failures += 1;
                    std::thread::sleep(Duration::from_millis(20));
                }
            }
        }
    }

    fn through_a_move_and_a_failover(&mut self, stage: &mut Stage) {
        self.once_more(false);
        stage.begin_a_move();
        self.once_more(false);
        while !stage.is_moved() {
            self.once_more(false);
        }
        assert_eq!(self.failures, 0, "a move is nothing to notice");
        stage.kill_a_primary();
        self.once_more(true);
        self.once_more(true);
    }
}

#[test]
fn redis_rs_through_a_move_and_a_failover() {
    let dir = TempDir::new();
    let mut stage = Stage::new(&dir);
    let seeds: Vec<String> = stage
        .nodes
        .iter()
        .map(|node| format!("redis://127.0.0.1:{}", node.port))
        .collect();
    let client = ClusterClient::new(seeds).expect("addresses");
    let mut connection = client.get_connection().expect("connected");
    let mut writer = Writer::new(|key, value| {
        let mut command = redis::cmd(if value.is_some() { "SET" } else { "GET" });
        command.arg(key).arg(value);
        let reply: redis::RedisResult<Option<String>> = command.query(&mut connection);
        if reply.is_err() {
            // When a node is gone this library goes on asking for it: it has to be made anew.
            connection = client.get_connection().map_err(|error| error.to_string())?;
        }
        reply.map_err(|error| error.to_string())
    });
    writer.through_a_move_and_a_failover(&mut stage);
}

#[test]
#[ignore = "needs Redis"]
fn redis_cli_through_a_move_and_a_failover() {
    let dir = TempDir::new();
    let mut stage = Stage::new(&dir);
    // A new process for each request, and each asks the next node: every redirect is followed once more.
    let ports: Vec<u16> = stage.nodes.iter().map(|node| node.port).collect();
    let mut next = 0;
    let mut writer = Writer::new(|key, value| {
        next += 1;
        let port = ports[next % ports.len()];
        let said = match value {
            Some(value) => redis_cli(port, &["-e", "-c", "SET", key, value])?,
            None => redis_cli(port, &["-e", "-c", "GET", key])?,
        };
        match (said.as_str(), value) {
            ("OK", Some(_)) => Ok(None),
            (found, None)
                if !found.is_empty() && found.bytes().all(|byte| byte.is_ascii_digit()) =>
            {
                Ok(Some(found.to_owned()))
            }
            _ => Err(said),
        }
    });
    writer.through_a_move_and_a_failover(&mut stage);
}

/// redis-benchmark ends when a connection of its breaks; so it is run through the move, and again after the
/// failover.
#[test]
#[ignore = "needs Redis"]
fn redis_benchmark_through_a_move_and_after_a_failover() {
    let dir = TempDir::new();
    let mut stage = Stage::new(&dir);
    let benchmark = |port: u16, requests: &str| {
        // A connection that breaks while it writes can make it spin for ever.
        let mut command = Command::new("timeout");
        command.args(["300", "redis-benchmark"]);
        command.args(["-p", &port.to_string(), "--cluster", "-q", "-r", "10000"]);
        command.args(["-t", "set,get", "-n", requests]);
        command
    };
    let good = |said: &str| {
        for test in ["SET", "GET"] {
            let done = |line: &str| {
                line.contains(&format!("{test}: ")) && line.contains("requests per second")
            };
            assert!(said.lines().any(done), "{said}");
        }
        // It ends at the first error that is no redirect.
        assert!(!said.to_lowercase().contains("error"), "{said}");
    };
    // The first elections can give one node two shards, and redis-benchmark ends when one goes to a new node.
    wait_for("a shard at each node", || {
        let nodes = redis_cli(stage.nodes[0].port, &["CLUSTER", "NODES"]).ok()?;
        let owners = nodes
            .lines()
            .filter(|line| line.split(' ').nth(8).is_some());
        (owners.count() == 3).then_some(())
    });
    let mut moves = 0;
    let mut running = Running {
        child: benchmark(stage.nodes[0].port, "100000")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("started"),
    };
    // Each move makes it warn, and a full pipe would stop it.
    let (out, errors) = (running.child.stdout.take(), running.child.stderr.take());
    let readers = [
        std::thread::spawn(|| std::io::read_to_string(out.expect("a pipe"))),
        std::thread::spawn(|| std::io::read_to_string(errors.expect("a pipe"))),
    ];
    let status = loop {
        if let Some(status) = running.child.try_wait().expect("a status") {
            break status;
        }
        if stage.is_moved() {
            stage.begin_a_move();
            moves += 1;
        }
        std::thread::sleep(Duration::from_millis(20));
    };
    let said = readers
        .map(|reader| reader.join().expect("a reader").expect("text"))
        .concat();
    assert!(status.success(), "{status}: {said}");
    good(&said);
    assert!(moves > 1, "the slots moved while it ran");
    stage.kill_a_primary();
    let dead = stage.nodes[stage.killed.expect("one was killed")].port;
    let mut ports = stage.nodes.iter().map(|node| node.port);
    let alive = ports.find(|port| *port != dead).expect("two are left");
    // Until the others have noticed they say that all is well, and send clients to the dead one.
    wait_for("somebody to take over", || {
        let nodes = redis_cli(alive, &["CLUSTER", "NODES"]).ok()?;
        let of_dead = |line: &&str| line.contains(&format!(":{dead}@"));
        let has_slots = |line: &str| line.split(' ').nth(8).is_some();
        let info = redis_cli(alive, &["CLUSTER", "INFO"]).ok()?;
        let is_whole = info.contains("cluster_state:ok");
        (is_whole && !nodes.lines().filter(of_dead).any(has_slots)).then_some(())
    });
    let said = run(&mut benchmark(alive, "20000")).expect("a result");
    good(&said);
}

//! A whole cluster under `kvorum up`, through restarts and kills.

use std::collections::BTreeMap;
use std::fs;
use std::process::{Command, Stdio};

use kvorum_server::control::client::get;
use kvorum_server::control::status::ProcessStatus;

use crate::support::nodes::signal;
use crate::support::process::{Running, TempDir, free_port, kvorum, wait_for};
use crate::support::resp::{Reply, ask, bulk, ok};
use crate::support::retry::{eventually, eventually_idempotent};

/// A running `kvorum up`.
pub(crate) struct Up {
    running: Running,
    output: std::path::PathBuf,
    port: u16,
    nodes: u16,
}

impl Up {
    fn start(dir: &TempDir, port: u16, nodes: u16) -> Self {
        Self::start_with(dir, port, nodes, &[])
    }

    fn start_with(dir: &TempDir, port: u16, nodes: u16, more: &[&str]) -> Self {
        let plain = ["--shards", "1", "--router-port", "0"];
        let up = Self::launch(dir, port, nodes, &[&plain, more].concat());
        let dashboard = format!("dashboard   http://127.0.0.1:{}/", port + 201);
        wait_for("the dashboard's address, which is the last line", || {
            (up.said().lines().last() == Some(&dashboard)).then_some(())
        });
        up
    }

    /// Starts it, and waits until it says "ready".
    pub(crate) fn launch(dir: &TempDir, port: u16, nodes: u16, more: &[&str]) -> Self {
        Self::launch_in(&[], dir, port, nodes, more)
    }

    /// The same with these variables.
    pub(crate) fn launch_in(
        environment: &[(&str, &str)],
        dir: &TempDir,
        port: u16,
        nodes: u16,
        more: &[&str],
    ) -> Self {
        Self::launch_binary(
            kvorum(&[]).envs(environment.iter().copied()),
            dir,
            port,
            nodes,
            more,
        )
    }

    /// The same with any version of the program.
    pub(crate) fn launch_binary(
        binary: &mut Command,
        dir: &TempDir,
        port: u16,
        nodes: u16,
        more: &[&str],
    ) -> Self {
        let output = dir.path().join("up.out");
        let file = fs::File::create(&output).expect("a file");
        let (port_text, nodes_text) = (port.to_string(), nodes.to_string());
        let data = dir.path().join("data");
        let arguments = ["up", "--port", &port_text, "--nodes", &nodes_text, "--dir"];
        let child = binary
            .args(arguments)
            .arg(data)
            .args(more)
            // Tests of correctness run on several shards.
            .args(
                ["--shards", "3"]
                    .iter()
                    .filter(|_| !more.iter().any(|word| word.starts_with("--shards"))),
            )
            .stdout(file.try_clone().expect("a file"))
            .stderr(file)
            .spawn()
            .expect("started");
        let mut up = Self {
            running: Running { child },
            output,
            port,
            nodes,
        };
        wait_for("ready", || {
            assert!(
                up.running.child.try_wait().expect("a status").is_none(),
                "{}",
                up.said()
            );
            up.said().lines().any(|line| line == "ready").then_some(())
        });
        up
    }

    pub(crate) fn said(&self) -> String {
        fs::read_to_string(&self.output).expect("its output")
    }

    /// Ctrl-C.
    pub(crate) fn interrupt(mut self) {
        signal("-INT", self.running.child.id());
        let status = wait_for("the end", || {
            self.running.child.try_wait().expect("a status")
        });
        assert!(status.success(), "{status}: {}", self.said());
    }

    pub(crate) fn status(&self, node: u16) -> Option<ProcessStatus> {
        get(
            &format!("127.0.0.1:{}", self.port + 200 + node),
            "/api/v1/status",
        )
        .ok()
    }

    /// The node that leads, by its own word, and its process.
    fn primary(&self) -> (u16, u32) {
        wait_for("a primary", || {
            let leads = |status: &ProcessStatus| {
                let groups = status.status.as_ref().map(|status| &status.groups);
                groups.is_some_and(|groups| groups.iter().any(|group| group.role == "leader"))
            };
            (1..=self.nodes).find_map(|node| {
                let status = self.status(node).filter(leads)?;
                Some((node, status.pid))
            })
        })
    }

    /// The hash of each replica's state, by how much it has applied.
    fn hashes(&self) -> BTreeMap<u64, Vec<String>> {
        let mut hashes: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        for status in (1..=self.nodes).filter_map(|node| self.status(node)) {
            for group in status.status.into_iter().flat_map(|status| status.groups) {
                hashes
                    .entry(group.applied)
                    .or_default()
                    .push(group.state_hash);
            }
        }
        hashes
    }
}

#[test]
#[ignore = "takes long"]
fn up_is_ready_serves_on_every_port_and_has_the_data_again() {
    let dir = TempDir::new();
    let port = free_port(3);
    let up = Up::start(&dir, port, 3);
    assert_eq!(
        up.said()
            .lines()
            .filter(|line| line.contains("  pid "))
            .count(),
        3
    );
    assert_eq!(
        ask(port + 1, &["SET", "a", "1"]).expect("a reply"),
        Reply::Simple("OK".to_owned())
    );
    for node in 1..=3 {
        assert_eq!(ask(port + node, &["GET", "a"]).expect("a reply"), bulk("1"));
    }
    up.interrupt();
    let up = Up::start(&dir, port, 3);
    assert_eq!(eventually(port + 2, &["GET", "a"]), bulk("1"));
    up.interrupt();
}

#[test]
fn one_node_alone_is_a_cluster_too() {
    let dir = TempDir::new();
    let port = free_port(1);
    for round in 1..=3 {
        let up = Up::start(&dir, port, 1);
        assert_eq!(eventually(port + 1, &["INCR", "n"]), Reply::Integer(round));
        up.interrupt();
    }
}

#[test]
fn a_killed_primary_is_replaced_and_comes_back() {
    let dir = TempDir::new();
    let port = free_port(3);
    let up = Up::start(&dir, port, 3);
    for number in 0..200 {
        let key = format!("key-{number}");
        assert_eq!(
            ask(port + 1, &["SET", &key, "x"]).expect("a reply"),
            Reply::Simple("OK".to_owned())
        );
    }
    let (old, pid) = up.primary();
    signal("-KILL", pid);
    let other = if old == 1 { port + 2 } else { port + 1 };
    assert_eq!(
        eventually_idempotent(other, &["SET", "after", "y"]),
        Reply::Simple("OK".to_owned())
    );
    for number in 0..200 {
        let key = format!("key-{number}");
        assert_eq!(
            eventually(other, &["GET", &key]),
            bulk("x"),
            "{key} was acknowledged"
        );
    }
    let command = wait_for("the command that starts it again", || {
        let said = up.said();
        let line = said
            .lines()
            .find_map(|line| line.split_once("start it again with: "));
        line.map(|(_, command)| command.to_owned())
    });
    let mut args = command.split(' ');
    let again = Command::new(args.next().expect("a program"))
        .args(args)
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("started");
    let _again = Running { child: again };
    wait_for("three replicas with one state", || {
        up.hashes()
            .values()
            .find(|hashes| hashes.len() == 3 && hashes.iter().all(|hash| *hash == hashes[0]))?;
        Some(())
    });
}

/// Whoever stops a node in good order loses no more than a redirect.
#[test]
fn a_primary_that_is_asked_to_stop_hands_over_first() {
    let dir = TempDir::new();
    let port = free_port(3);
    let up = Up::start(&dir, port, 3);
    assert_eq!(
        eventually(port + 1, &["SET", "a", "1"]),
        Reply::Simple("OK".to_owned())
    );
    let (old, pid) = up.primary();
    signal("-TERM", pid);
    wait_for("its end", || {
        up.said().contains("ended (exit status: 0)").then_some(())
    });
    let log = dir.path().join(format!("data/node-{old}.log"));
    let log = fs::read_to_string(log).expect("a log");
    assert!(
        log.contains("handing over") && log.contains("stopped"),
        "{log}"
    );
    let other = if old == 1 { port + 2 } else { port + 1 };
    assert_eq!(eventually_idempotent(other, &["GET", "a"]), bulk("1"));
    assert_ne!(up.primary().0, old);
}

#[test]
#[ignore = "takes long"]
fn all_killed_at_once_come_back_with_everything() {
    let dir = TempDir::new();
    let port = free_port(3);
    let mut up = Up::start(&dir, port, 3);
    for number in 1..=100 {
        assert_eq!(eventually(port + 1, &["INCR", "n"]), Reply::Integer(number));
    }
    let pids: Vec<u32> = (1..=3)
        .filter_map(|node| up.status(node))
        .map(|status| status.pid)
        .collect();
    assert_eq!(pids.len(), 3);
    up.running.child.kill().expect("killed");
    for pid in pids {
        // It may have ended by itself when its parent did.
        let _ = Command::new("kill")
            .args(["-KILL", &pid.to_string()])
            .stderr(Stdio::null())
            .status();
    }
    up.running.child.wait().expect("ended");
    let up = Up::start(&dir, port, 3);
    assert_eq!(eventually(port + 3, &["GET", "n"]), bulk("100"));
    up.interrupt();
}

#[test]
fn a_supervised_node_is_started_again() {
    let dir = TempDir::new();
    let port = free_port(1);
    let up = Up::start_with(&dir, port, 1, &["--supervise"]);
    let pid = || {
        up.status(1)
            .filter(|status| status.ready)
            .map(|status| status.pid)
    };
    let first = wait_for("a node", pid);
    signal("-KILL", first);
    wait_for("another process", || pid().filter(|pid| *pid != first));
}

/// Each shard has more than counts as large, so each node starts with the one that it leads.
#[test]
#[ignore = "takes long"]
fn a_restart_with_much_data_serves_first_and_loads_the_other_replicas_then() {
    const KEYS: i64 = 600;
    let dir = TempDir::new();
    let port = free_port(3);
    let (redis_port, value) = (port + 151, "v".repeat(250_000));
    let launch = || Up::launch(&dir, port, 3, &["--router-port", "0"]);
    let up = launch();
    for number in 0..KEYS {
        assert_eq!(
            eventually_idempotent(redis_port, &["SET", &number.to_string(), &value]),
            ok()
        );
    }
    up.interrupt();

    let up = launch();
    let ask = |args: &[&str]| ask(redis_port, args).expect("a reply");
    assert_eq!(ask(&["DBSIZE"]), Reply::Integer(KEYS));
    assert_eq!(ask(&["APPEND", "0", "w"]), Reply::Integer(250_001));
    wait_for("one state of each shard on all nodes", || {
        let states = |node| {
            let groups = up
                .status(node)
                .filter(|status| status.ready)?
                .status?
                .groups;
            Some(Vec::from_iter(
                groups
                    .into_iter()
                    .map(|group| (group.keys, group.state_hash)),
            ))
        };
        let first = states(1)?;
        (first == states(2)? && first == states(3)?).then_some(())
    });
    for node in 1..=3 {
        let log = dir.path().join(format!("data/node-{node}.log"));
        wait_for("two states that were loaded late", || {
            let said = fs::read_to_string(&log).expect("its log");
            assert!(!said.contains("installed a snapshot"), "{said}");
            (said.matches("loaded its state").count() == 2).then_some(())
        });
    }
}

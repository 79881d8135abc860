//! Real clients, as they come: redis-py, ioredis, redis-cli, redis-benchmark.
//!
//! What a client needs of a server is in its source, not in the protocol's documents. The scripts in
//! `tests/clients` use them as programs do. The libraries are fetched once, into the build directory.

use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;

use crate::packages::{installed, python_with};
use crate::support::nodes::{Node, cluster, cluster_of, cluster_with, primary, wait_for_one_state};
use crate::support::process::{Running, TempDir, wait_for};
use crate::support::resp::{Client, Reply, bulk};

/// The versions that are known to work, by their exact numbers: a test must not depend on the day.
const REDIS_PY: &str = "redis==8.2.1";
const IOREDIS: &str = "ioredis@6.2.0";

/// What a script says to have the primary killed, and what it is told then.
const KILL: &str = "kill the primary";
const KILLED: &str = "killed";

/// Runs a program to its end; what it printed.
pub(crate) fn run(command: &mut Command) -> Result<String, String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("{name} cannot be run: {error}"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() {
        return Ok(text(&output.stdout));
    }
    let (out, err) = (text(&output.stdout), text(&output.stderr));
    Err(format!("{name}: {}\n{out}\n{err}", output.status))
}

pub(crate) fn with_script(mut command: Command, name: &str) -> Command {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients");
    command.arg(scripts.join(name));
    command
}

/// A script that uses redis-py.
pub(crate) fn python(name: &str) -> Command {
    with_script(python_alone(), name)
}

/// A script that uses ioredis.
pub(crate) fn node_js(name: &str) -> Command {
    with_script(node_js_alone(), name)
}

/// A Python with redis-py.
pub(crate) fn python_alone() -> Command {
    python_with(&[REDIS_PY])
}

/// A Node.js with ioredis.
pub(crate) fn node_js_alone() -> Command {
    node_js_with(&[IOREDIS])
}

/// A Node.js with these packages.
pub(crate) fn node_js_with(packages: &[&str]) -> Command {
    let mut npm = Command::new("npm");
    npm.args(["install", "--silent", "--no-audit", "--no-fund", "--prefix"]);
    let mut node = Command::new("node");
    node.env("NODE_PATH", installed(npm, packages).join("node_modules"));
    node
}

/// Runs a script to its end. Lines that it prints are answered, if there is an answer; what it said besides.
pub(crate) fn converse(
    command: &mut Command,
    mut answer: impl FnMut(&str) -> Option<&'static str>,
) -> String {
    let child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("started");
    let mut script = Running { child };
    let mut errors = script.child.stderr.take().expect("a pipe");
    let errors = thread::spawn(move || {
        let mut text = String::new();
        let _ = errors.read_to_string(&mut text);
        text
    });
    let mut last = String::new();
    for line in BufReader::new(script.child.stdout.take().expect("a pipe")).lines() {
        last = line.expect("a line");
        if let Some(answer) = answer(&last) {
            let input = script.child.stdin.as_mut().expect("a pipe");
            writeln!(input, "{answer}").expect("told");
        }
    }
    let status = wait_for("the script's end", || {
        script.child.try_wait().expect("a status")
    });
    let errors = errors.join().expect("its errors");
    assert!(status.success() && last == "done", "{status}: {errors}");
    errors
}

/// The same. When it asks for that, the primary is killed, and started again later.
pub(crate) fn converse_and_kill(command: &mut Command, nodes: &mut [Node]) {
    let mut killed = None;
    converse(command, |line| {
        if line != KILL {
            return None;
        }
        let old = primary(nodes);
        nodes[old].kill();
        killed = Some(old);
        Some(KILLED)
    });
    if let Some(old) = killed {
        nodes[old].restart();
        wait_for_one_state(nodes);
    }
}

/// One script against the primary of a cluster, one against all of its nodes.
fn sessions(mut alone: Command, mut clustered: Command) {
    let dir = TempDir::new();
    // A client that stands alone cannot follow an election, and a large value stalls a debug build.
    let mut nodes = cluster_of(&dir, 3, 1, |_| vec!["--election-ms=3000".to_owned()], &[]);
    let port = nodes[primary(&nodes)].port;
    converse_and_kill(alone.arg(port.to_string()), &mut nodes);
    for node in &nodes {
        clustered.arg(node.port.to_string());
    }
    converse_and_kill(&mut clustered, &mut nodes);
}

#[test]
#[ignore = "needs Python"]
fn redis_py() {
    sessions(python("redis_py.py"), python("redis_py_cluster.py"));
}

#[test]
#[ignore = "needs Python"]
fn redis_py_with_shards() {
    let mut script = python("redis_py_shards.py");
    let dir = TempDir::new();
    let mut nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    script.args(nodes.iter().map(|node| node.port.to_string()));
    converse_and_kill(&mut script, &mut nodes);
}

#[test]
#[ignore = "needs Node.js"]
fn ioredis() {
    sessions(node_js("ioredis.js"), node_js("ioredis_cluster.js"));
}

#[test]
#[ignore = "needs Python and Node.js"]
fn clients_with_a_password() {
    let dir = TempDir::new();
    let password = |_| vec!["--password".to_owned(), "a secret".to_owned()];
    let mut nodes = cluster_with(&dir, 1, password, &[]);
    let port = nodes[0].port;
    let mut stranger = Client::connect(port).expect("connected");
    let reply = stranger.query(&["GET", "a"]).expect("a reply");
    assert_eq!(
        reply,
        Reply::Error("NOAUTH Authentication required.".to_owned())
    );
    for mut command in [python("password.py"), node_js("password.js")] {
        converse_and_kill(command.args([&port.to_string(), "a secret"]), &mut nodes);
    }
}

/// redis-cli with these arguments.
pub(crate) fn redis_cli(port: u16, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new("redis-cli");
    command.args(["-h", "127.0.0.1", "-p", &port.to_string()]);
    run(command.args(arguments)).map(|text| text.trim().to_owned())
}

#[test]
#[ignore = "needs Redis"]
fn redis_cli_and_redis_benchmark() {
    let dir = TempDir::new();
    let nodes = cluster(&dir, 3);
    let leading = nodes[primary(&nodes)].port;
    let cli = |port: u16, arguments: &[&str]| redis_cli(port, arguments).expect("an answer");
    for node in &nodes {
        let key = format!("key-{}", node.port);
        assert_eq!(cli(node.port, &["-c", "SET", &key, "1", "EX", "100"]), "OK");
        assert_eq!(cli(node.port, &["-c", "-3", "INCR", &key]), "2");
        assert_eq!(cli(node.port, &["-c", "GET", "nobody"]), "");
        let moved = cli(node.port, &["GET", &key]);
        assert_eq!(moved == "2", node.port == leading, "{moved}");
        assert!(cli(node.port, &["CLUSTER", "INFO"]).contains("cluster_state:ok"));
        assert!(cli(node.port, &["INFO", "server"]).contains("redis_mode:cluster"));
        let check = cli(
            node.port,
            &["--cluster", "check", &format!("127.0.0.1:{}", node.port)],
        );
        assert!(check.contains("All 16384 slots covered"), "{check}");
    }
    let keys = cli(leading, &["--scan", "--pattern", "key-*"]);
    assert_eq!(keys.lines().count(), 3, "{keys}");
    let again = cli(leading, &["-r", "3", "INCR", "repeated"]);
    assert_eq!(again, "1\n2\n3");

    for more in [&["-P", "16"][..], &["-3", "-c", "5"][..]] {
        let mut benchmark = Command::new("redis-benchmark");
        benchmark.args(["-p", &leading.to_string(), "-q", "-n", "5000"]);
        benchmark
            .args(["-r", "100", "-t", "ping,set,get,incr"])
            .args(more);
        let said = run(&mut benchmark).expect("a result");
        for test in ["SET", "GET", "INCR"] {
            let done = said.lines().any(|line| {
                line.contains(&format!("{test}: ")) && line.contains("requests per second")
            });
            assert!(done, "{said}");
        }
    }
    let mut client = Client::connect(leading).expect("connected");
    let value = client.query(&["GET", "repeated"]).expect("a reply");
    assert_eq!(value, bulk("3"));
}

//! The two servers, a connection to each, and replies as they come off the wire.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::support::process::{Running, TIMEOUT, TempDir, free_port, kvorum, succeeds, wait_for};

/// Where kvorum is asked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Entrance {
    /// The only node's port for cluster clients.
    Cluster,
    /// A router in front of one node.
    Router,
    /// The one-Redis port of one of two nodes, which has some of the shards.
    Node,
    /// The router of three nodes with three shards, and otherwise the defaults.
    Default,
    /// A router before three shards, with an ordered database 0.
    Ordered,
}

/// The programs to compare with, as the PATH has them.
pub(crate) const REDIS_72: &str = "redis-server";
pub(crate) const REDIS_8: &str = "redis-server-8";
pub(crate) const VALKEY_9: &str = "valkey-server";

/// Redis and kvorum, and where each serves.
pub(super) struct Servers {
    pub(super) ports: [u16; 2],
    /// The Redis stands alone, and kvorum is asked as one Redis.
    pub(super) is_one_redis: bool,
    _running: [Running; 2],
}

impl Servers {
    /// Starts both.
    pub(super) fn start(dir: &TempDir, (program, entrance): (&str, Entrance)) -> Self {
        let is_one_redis = entrance != Entrance::Cluster;
        let port = free_port(6);
        // The router has its HTTP on the port after its own.
        let (redis_port, router_port) = (port + 6, port + 4);
        let bus_port = (redis_port + 50).to_string();
        let role = match is_one_redis {
            true => ["--databases", "16", "--cluster-enabled", "no"],
            false => ["--cluster-enabled", "yes", "--cluster-port", &bus_port],
        };
        let redis = start_server(dir, program, redis_port, &role);
        let (asked, shape) = match entrance {
            Entrance::Cluster => (
                port + 1,
                "--replicas=1 --nodes=1 --shards=1 --router-port=0".to_owned(),
            ),
            Entrance::Router => (
                router_port,
                format!("--replicas=1 --nodes=1 --shards=3 --router-port={router_port}"),
            ),
            Entrance::Node => (
                port + 151,
                "--replicas=1 --nodes=2 --shards=3 --router-port=0".to_owned(),
            ),
            Entrance::Ordered => (
                router_port,
                format!(
                    "--replicas=1 --nodes=1 --shards=3 --router-port={router_port} --keys=ordered"
                ),
            ),
            Entrance::Default => (
                router_port,
                format!("--shards=3 --router-port={router_port}"),
            ),
        };
        let kvorum = start_kvorum(dir, port, &shape);
        let servers = Self {
            ports: [redis_port, asked],
            is_one_redis,
            _running: [redis, kvorum],
        };
        if is_one_redis {
            let mut link = Link::connect(asked);
            wait_for("a front end that knows the cluster", || {
                (link.query(&["DBSIZE"]) == b":0\r\n").then_some(())
            });
            // The few keys are to stay in several shards.
            let node = format!("127.0.0.1:{}", port + 201);
            succeeds(&["ctl", "--cluster", &node, "together", "off"]);
            if entrance == Entrance::Ordered {
                spread_ranges(&node);
            }
            link.query(&["SCRIPT", "FLUSH"]);
            return servers;
        }
        let mut assigning = Link::connect(servers.ports[0]);
        assigning.query(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
        for port in servers.ports {
            wait_for("a cluster that is well", || {
                let reply = Link::connect(port).query(&["CLUSTER", "INFO"]);
                let text = String::from_utf8_lossy(&reply).into_owned();
                text.contains("cluster_state:ok").then_some(())
            });
        }
        servers
    }
}

/// Gives every shard some of the keys, which all begin with a tag. One boundary is within a tag.
fn spread_ranges(node: &str) {
    for (key, shard) in [("{a}2", "1"), ("{b}", "2")] {
        succeeds(&["ctl", "--cluster", node, "ranges", "split", key]);
        succeeds(&["ctl", "--cluster", node, "ranges", "move", key, shard]);
    }
}

/// A Redis that keeps nothing.
pub(crate) fn start_redis(dir: &TempDir, port: u16, more: &[&str]) -> Running {
    start_server(dir, REDIS_72, port, more)
}

/// The same with one of the programs.
pub(crate) fn start_server(dir: &TempDir, program: &str, port: u16, more: &[&str]) -> Running {
    let wanted = match program {
        REDIS_72 => " v=7.2.",
        REDIS_8 => " v=8.",
        _ => " v=9.",
    };
    let version =
        crate::clients::libraries::run(Command::new(program).arg("--version")).expect(program);
    assert!(
        version.contains(wanted),
        "{program} must have{wanted}: {version}"
    );
    let data = dir.path().join("redis");
    std::fs::create_dir_all(&data).expect("a directory");
    let child = Command::new(program)
        .args([
            "--port",
            &port.to_string(),
            "--bind",
            "127.0.0.1",
            "--save",
            "",
        ])
        .args(more)
        // The longest argument of kvorum, so that one limit says no in both.
        .args(["--proto-max-bulk-len", "33554432"])
        // SORT goes by the bytes of texts, as kvorum's does.
        .env("LC_ALL", "C")
        .current_dir(data)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .spawn()
        .expect("started");
    Running { child }
}

fn start_kvorum(dir: &TempDir, port: u16, shape: &str) -> Running {
    let output = dir.path().join("up.out");
    let file = std::fs::File::create(&output).expect("a file");
    let data = dir.path().join("kvorum");
    let child = kvorum(&["up", "--port", &port.to_string()])
        .args(shape.split(' '))
        .arg("--dir")
        .arg(data)
        .stdout(file)
        .spawn()
        .expect("started");
    let running = Running { child };
    wait_for("ready", || {
        let said = std::fs::read_to_string(&output).expect("its output");
        said.lines().any(|line| line == "ready").then_some(())
    });
    running
}

/// What came next from a server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Came {
    /// One whole reply.
    Reply(Vec<u8>),
    /// The end of the connection, and what came before that is no whole reply.
    End(Vec<u8>),
    /// Nothing for as long as was waited.
    Nothing,
}

/// One connection.
pub(super) struct Link {
    stream: TcpStream,
    input: Vec<u8>,
    at: usize,
}

impl Link {
    pub(super) fn connect(port: u16) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", port)).expect("a connection");
        stream.set_nodelay(true).expect("an option");
        Self {
            stream,
            input: Vec::new(),
            at: 0,
        }
    }

    /// A server may have closed the connection meanwhile: then its end is what comes next.
    pub(super) fn send(&mut self, bytes: &[u8]) {
        let _ = self.stream.write_all(bytes);
    }

    /// Sends one request and waits for its reply.
    pub(super) fn query<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Vec<u8> {
        self.send(&encoded(args));
        match self.next(TIMEOUT) {
            Came::Reply(reply) => reply,
            other => panic!("no reply: {other:?}"),
        }
    }

    pub(super) fn next(&mut self, timeout: Duration) -> Came {
        let deadline = Instant::now() + timeout;
        loop {
            if let Some(len) = reply_len(&self.input[self.at..]) {
                let reply = self.input[self.at..self.at + len].to_vec();
                self.at += len;
                return Came::Reply(reply);
            }
            self.input.drain(..self.at);
            self.at = 0;
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Came::Nothing;
            }
            self.stream.set_read_timeout(Some(left)).expect("an option");
            let mut bytes = [0; 64 * 1024];
            match self.stream.read(&mut bytes) {
                Ok(0) => return Came::End(std::mem::take(&mut self.input)),
                Ok(count) => self.input.extend_from_slice(&bytes[..count]),
                Err(error) if error.kind() == ErrorKind::ConnectionReset => {
                    return Came::End(std::mem::take(&mut self.input));
                }
                Err(_) => return Came::Nothing,
            }
        }
    }
}

/// A request as a list of bulks.
pub(super) fn encoded<A: AsRef<[u8]>>(args: &[A]) -> Vec<u8> {
    let mut out = format!("*{}\r\n", args.len()).into_bytes();
    for arg in args {
        let arg = arg.as_ref();
        out.extend_from_slice(format!("${}\r\n", arg.len()).as_bytes());
        out.extend_from_slice(arg);
        out.extend_from_slice(b"\r\n");
    }
    out
}

fn reply_len(bytes: &[u8]) -> Option<usize> {
    Value::read(bytes).map(|(_, len)| len)
}

/// A reply, taken apart.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Value {
    /// One line, with the letter of its type.
    Line(u8, Vec<u8>),
    /// Counted bytes.
    Bulk(u8, Vec<u8>),
    /// Elements; of a map keys and values in turn.
    List(u8, Vec<Value>),
}

impl Value {
    /// The first reply among these bytes and its length, if it is whole.
    pub(super) fn read(bytes: &[u8]) -> Option<(Self, usize)> {
        let end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
        let (kind, text, next) = (bytes[0], &bytes[1..end], end + 2);
        let count = || -> Option<usize> { std::str::from_utf8(text).ok()?.parse().ok() };
        let elements = match kind {
            b'*' | b'~' | b'>' => count(),
            b'%' => count().map(|count| count * 2),
            b'$' | b'=' => {
                let Some(len) = count() else {
                    return Some((Self::Line(kind, text.to_vec()), next));
                };
                let content = bytes.get(next..next + len)?;
                bytes.get(next + len..next + len + 2)?;
                return Some((Self::Bulk(kind, content.to_vec()), next + len + 2));
            }
            _ => None,
        };
        let Some(elements) = elements else {
            return Some((Self::Line(kind, text.to_vec()), next));
        };
        let (mut list, mut at) = (Vec::new(), next);
        for _ in 0..elements {
            let (value, len) = Self::read(&bytes[at..])?;
            list.push(value);
            at += len;
        }
        Some((Self::List(kind, list), at))
    }

    /// A reply that is known to be whole.
    pub(super) fn of(bytes: &[u8]) -> Self {
        Self::read(bytes).expect("a whole reply").0
    }

    /// Its text; of a list nothing.
    pub(super) fn text(&self) -> String {
        match self {
            Self::Line(_, text) | Self::Bulk(_, text) => String::from_utf8_lossy(text).into_owned(),
            Self::List(..) => String::new(),
        }
    }

    /// Its elements; of anything but a list none.
    pub(super) fn elements(&self) -> &[Value] {
        match self {
            Self::List(_, elements) => elements,
            _ => &[],
        }
    }
}

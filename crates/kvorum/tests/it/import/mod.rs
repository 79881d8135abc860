//! `kvorum ctl import` from a real Redis: everything comes over, also after an interruption.

mod accidents;
mod backups;
mod backups_interrupted;
mod backups_scheduled;
mod bad_stores;
mod documents;
mod exit_codes;
mod files;
mod follow;
mod follow_some;
pub(crate) mod journal;
mod large_values;
mod modules;
mod newer;
mod odd;
mod replicas;
mod setup;
mod sources;
mod standby;
mod streams;
mod survey;

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use redis::{Connection, cmd, pipe};

use crate::differential::start_redis;
use crate::requests::routers::Router;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{Running, TempDir, free_port, kvorum, refused, succeeds, wait_for};

/// Members of each large collection.
const MANY: usize = 100_000;
/// Small keys: more than one SCAN tells.
const SMALL: usize = 1500;

/// A Redis, a cluster and its router.
struct Stage {
    redis_port: u16,
    nodes: Vec<Node>,
    router: Router,
    _redis: Running,
    dir: TempDir,
}

impl Stage {
    fn new(redis_arguments: &[&str]) -> Self {
        let dir = TempDir::new();
        let redis_port = free_port(1);
        let redis = start_redis(&dir, redis_port, redis_arguments);
        let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
        let router = Router::start(&dir, &nodes, &[]);
        Self {
            redis_port,
            nodes,
            router,
            _redis: redis,
            dir,
        }
    }

    fn source(&self) -> String {
        format!("redis://127.0.0.1:{}", self.redis_port)
    }

    fn target(&self) -> String {
        format!("127.0.0.1:{}", self.router.port)
    }

    /// Imports; what is said of it, as JSON.
    fn import(&self, more: &[&str]) -> serde_json::Value {
        let (from, to) = (self.source(), self.target());
        let arguments = ["ctl", "import", "--json", "--from", &from, "--to", &to];
        let said = succeeds(&[&arguments, more].concat());
        serde_json::from_str(&said).expect("JSON")
    }

    fn is_refused(&self, more: &[&str]) -> String {
        let (from, to) = (self.source(), self.target());
        refused(&[&["ctl", "import", "--from", &from, "--to", &to], more].concat())
    }
}

pub(crate) fn connect(port: u16) -> Connection {
    wait_for("a connection", || {
        let client = redis::Client::open(format!("redis://127.0.0.1:{port}")).expect("an address");
        let mut connection = client.get_connection().ok()?;
        let pong: redis::RedisResult<String> = cmd("PING").query(&mut connection);
        pong.is_ok().then_some(connection)
    })
}

/// Values of all types, odd ones among them.
fn fill(redis: &mut Connection) {
    let key = |number: usize| format!("small:{number}");
    let mut pipe = pipe();
    for number in 0..SMALL {
        pipe.cmd("SET").arg(key(number)).arg(number).ignore();
        if number % 3 == 0 {
            pipe.cmd("EXPIRE")
                .arg(key(number))
                .arg(3600 + number)
                .ignore();
        }
    }
    pipe.cmd("SET")
        .arg(b"\0\xff{\r\n")
        .arg(vec![0xfe_u8; 300_000])
        .ignore();
    pipe.cmd("SET").arg("").arg("").ignore();
    pipe.cmd("SETRANGE")
        .arg("zeros")
        .arg(1 << 20)
        .arg("end")
        .ignore();
    pipe.cmd("HSET")
        .arg("hash")
        .arg(b"\0f")
        .arg(b"\xff")
        .arg("")
        .arg("")
        .ignore();
    pipe.cmd("RPUSH")
        .arg("list")
        .arg(&["a", "b", "a", ""])
        .ignore();
    pipe.cmd("SADD").arg("numbers").arg(&[3, 1, -2]).ignore();
    pipe.cmd("SADD")
        .arg("set{tag}")
        .arg(&["x", "", "y"])
        .ignore();
    let scores = [
        "-inf",
        "a",
        "0.1",
        "b",
        "1e300",
        "c",
        "inf",
        "d",
        "3",
        "e",
        "-0.30000000000000004",
        "f",
    ];
    pipe.cmd("ZADD").arg("sorted").arg(&scores).ignore();
    pipe.cmd("PEXPIRE").arg("sorted").arg(7_200_123).ignore();
    pipe.query::<()>(redis).expect("filled");
}

/// Collections that are copied in parts.
fn fill_large(redis: &mut Connection) {
    for begin in (0..MANY).step_by(10_000) {
        let mut pipe = pipe();
        for number in begin..begin + 10_000 {
            let member = format!("member {number:0>30}");
            pipe.cmd("HSET")
                .arg("large hash")
                .arg(&member)
                .arg(number)
                .ignore();
            pipe.cmd("RPUSH").arg("large list").arg(&member).ignore();
            pipe.cmd("SADD").arg("large set").arg(&member).ignore();
            pipe.cmd("ZADD")
                .arg("large sorted")
                .arg(number as f64 / 7.0)
                .arg(&member)
                .ignore();
        }
        pipe.cmd("EXPIRE").arg("large hash").arg(5000).ignore();
        pipe.query::<()>(redis).expect("filled");
    }
}

/// All keys with type, deadline and value, the latter in an order that does not depend on the server.
type Contents = BTreeMap<Vec<u8>, (String, i64, Vec<Vec<Vec<u8>>>)>;

/// What a server has, but for unfinished collections.
fn contents(connection: &mut Connection) -> Contents {
    let mut contents = Contents::new();
    let mut cursor = 0_u64;
    loop {
        let mut scan = cmd("SCAN");
        scan.arg(cursor).arg("COUNT").arg(1000);
        let (next, keys): (u64, Vec<Vec<u8>>) = scan.query(connection).expect("keys");
        for key in keys
            .into_iter()
            .filter(|key| !key.starts_with(b"kvorum-import:"))
        {
            let value = value(connection, &key);
            contents.insert(key, value);
        }
        cursor = next;
        if cursor == 0 {
            return contents;
        }
    }
}

fn value(connection: &mut Connection, key: &[u8]) -> (String, i64, Vec<Vec<Vec<u8>>>) {
    let mut pipe = pipe();
    pipe.cmd("TYPE").arg(key).cmd("PEXPIRETIME").arg(key);
    let (kind, end): (String, i64) = pipe.query(connection).expect("its type");
    let (command, more, width): (_, &[&str], _) = match kind.as_str() {
        "string" => ("GET", &[], 1),
        "hash" => ("HGETALL", &[], 2),
        "list" => ("LRANGE", &["0", "-1"], 1),
        "set" => ("SMEMBERS", &[], 1),
        "zset" => ("ZRANGE", &["0", "-1"], 1),
        _ => return (kind, end, Vec::new()),
    };
    let mut command = cmd(command);
    command.arg(key).arg(more);
    let mut args: Vec<Vec<Vec<u8>>> = match kind.as_str() {
        "string" => vec![vec![command.query(connection).expect("a value")]],
        _ => {
            let args: Vec<Vec<u8>> = command.query(connection).expect("a value");
            args.chunks(width).map(<[_]>::to_vec).collect()
        }
    };
    if matches!(kind.as_str(), "hash" | "set") {
        args.sort();
    }
    (kind, end, args)
}

fn assert_same(source: &Contents, target: &Contents) {
    let names = |contents: &Contents| contents.keys().cloned().collect::<Vec<_>>();
    assert_eq!(names(source), names(target));
    for (key, wanted) in source {
        // Not printed as a whole: some are large.
        assert!(
            target[key] == *wanted,
            "{}: {}",
            key.escape_ascii(),
            target[key].0
        );
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_redis_comes_over_through_a_router_and_through_a_node() {
    let stage = Stage::new(&[]);
    let mut redis = connect(stage.redis_port);
    fill(&mut redis);
    fill_large(&mut redis);
    let report = stage.import(&[]);
    let wanted = contents(&mut redis);
    assert_eq!(report["copied"], wanted.len(), "{report}");
    assert_eq!(report["compared"], wanted.len(), "{report}");
    let mut target = connect(stage.router.port);
    assert_same(&wanted, &contents(&mut target));
    let left: Vec<Vec<u8>> = cmd("KEYS")
        .arg("kvorum-import:*")
        .query(&mut target)
        .expect("keys");
    assert_eq!(left, Vec::<Vec<u8>>::new());

    cmd("FLUSHALL").exec(&mut target).expect("emptied");
    let (from, http) = (stage.source(), stage.nodes[0].http());
    let said = succeeds(&["ctl", "--cluster", &http, "import", "--from", &from]);
    assert!(said.contains("all are the same"), "{said}");
    assert_same(&wanted, &contents(&mut target));
}

/// So a copy of a running cluster is taken.
#[test]
fn a_cluster_comes_over_as_a_redis_does() {
    let dirs = [TempDir::new(), TempDir::new()];
    let nodes = dirs
        .each_ref()
        .map(|dir| cluster_of(dir, 1, 2, |_| Vec::new(), &[]));
    let [from, to] = [0, 1].map(|at| Router::start(&dirs[at], &nodes[at], &[]));
    let mut source = connect(from.port);
    fill(&mut source);
    let (url, to_address) = (
        format!("redis://127.0.0.1:{}", from.port),
        format!("127.0.0.1:{}", to.port),
    );
    let said = succeeds(&["ctl", "import", "--from", &url, "--to", &to_address]);
    assert!(said.contains("all are the same"), "{said}");
    assert_same(&contents(&mut source), &contents(&mut connect(to.port)));
}

#[test]
#[ignore = "needs Redis"]
fn what_is_there_is_left_or_written_over_as_one_says() {
    // As before Redis 7: what is left of a life is told, not its end.
    let stage = Stage::new(&["--rename-command", "PEXPIRETIME", ""]);
    let (mut redis, mut target) = (connect(stage.redis_port), connect(stage.router.port));
    fill(&mut redis);
    cmd("SET")
        .arg("list")
        .arg("of the target")
        .exec(&mut target)
        .expect("set");
    let said = stage.is_refused(&[]);
    assert!(
        said.contains("such as list.") && said.contains("--replace"),
        "{said}"
    );
    let keys: usize = cmd("DBSIZE").query(&mut target).expect("a count");
    assert_eq!(keys, 1, "nothing is copied then");

    let report = stage.import(&["--skip"]);
    assert_eq!(report["kept"], serde_json::json!(["list"]), "{report}");
    let value: String = cmd("GET").arg("list").query(&mut target).expect("a value");
    assert_eq!(value, "of the target");

    let mut pipe = pipe();
    pipe.cmd("HDEL")
        .arg("hash")
        .arg("")
        .cmd("HSET")
        .arg("hash")
        .arg("new")
        .arg(1);
    pipe.cmd("PERSIST")
        .arg("sorted")
        .cmd("EXPIRE")
        .arg("numbers")
        .arg(1000);
    pipe.cmd("SET")
        .arg("set{tag}")
        .arg("of another type")
        .cmd("LPUSH")
        .arg("fresh")
        .arg(1);
    pipe.exec(&mut redis).expect("changed");
    let report = stage.import(&["--replace"]);
    assert_eq!(report["copied"], 6, "only what differs: {report}");
    let commands = [
        "HLEN hash",
        "HGET hash new",
        "LRANGE list 0 -1",
        "GET set{tag}",
        "LRANGE fresh 0 -1",
    ];
    for command in commands {
        let ask = |connection: &mut Connection| -> redis::Value {
            let mut args = command.split(' ');
            let mut command = cmd(args.next().expect("a name"));
            command
                .arg(args.collect::<Vec<_>>())
                .query(connection)
                .expect("a reply")
        };
        assert_eq!(ask(&mut redis), ask(&mut target), "{command}");
    }
    let (lasting, ending): (i64, i64) = redis::pipe()
        .cmd("TTL")
        .arg("sorted")
        .cmd("TTL")
        .arg("numbers")
        .query(&mut target)
        .expect("what is left");
    assert!(lasting == -1 && ending > 0, "{lasting} {ending}");

    stage.import(&["--replace", "--match", "small:*"]);
    streams_come_over(&stage, &mut redis, &mut target);

    let to = format!("127.0.0.1:{}", stage.redis_port);
    let said = refused(&["ctl", "import", "--from", &stage.source(), "--to", &to]);
    assert!(said.contains("is not a kvorum server"), "{said}");
}

/// With their groups, and what is pending with whom.
fn streams_come_over(stage: &Stage, redis: &mut Connection, target: &mut Connection) {
    let ask = |connection: &mut Connection, command: &str| -> redis::Value {
        let mut args = command.split(' ');
        let name = args.next().expect("a name");
        let args: Vec<&str> = args.collect();
        let reply = cmd(name).arg(&args).query(connection);
        reply.unwrap_or_else(|error| panic!("{command}: {error}"))
    };
    for number in 1..=1200 {
        ask(
            redis,
            &format!("XADD events {number}-1 number {number} same x"),
        );
    }
    for command in [
        "XDEL events 7-1 1200-1",
        "XGROUP CREATE events readers 0",
        "XREADGROUP GROUP readers one COUNT 700 STREAMS events >",
        "XREADGROUP GROUP readers two COUNT 3 STREAMS events >",
        "XACK events readers 1-1 2-1",
        "XGROUP CREATECONSUMER events readers idle",
        "XGROUP CREATE events late $",
        "XGROUP CREATE empty readers $ MKSTREAM",
        "EXPIRE empty 1000",
    ] {
        ask(redis, command);
    }
    let report = stage.import(&["--replace"]);
    assert_eq!(report["copied"], 2, "{report}");
    for command in [
        "XRANGE events - +",
        "XPENDING events readers",
        "XINFO GROUPS events",
        "XINFO GROUPS empty",
        "XLEN empty",
    ] {
        assert_eq!(ask(redis, command), ask(target, command), "{command}");
    }
    // What is the same is left alone, and what differs is found.
    assert_eq!(stage.import(&["--replace"])["copied"], 0);
    ask(target, "XADD events 5000-0 a b");
    let report = stage.import(&["--replace"]);
    assert_eq!(report["copied"], 1, "{report}");
    let id = |connection: &mut Connection| ask(connection, "XADD events 1201-* a b");
    assert_eq!(id(redis), id(target));
}

/// A way to the server at this port that stands still after so many bytes from there; its own port, and
/// whether it does. It lives as long as the process.
fn way_that_ends(port: u16, bytes: usize) -> (u16, Arc<AtomicBool>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let own = listener.local_addr().expect("an address").port();
    let stands = Arc::new(AtomicBool::new(false));
    let flag = stands.clone();
    thread::spawn(move || {
        let (mut near, _) = listener.accept().expect("a connection");
        let mut far = TcpStream::connect(("127.0.0.1", port)).expect("a connection");
        let (mut near_too, mut far_too) = (
            near.try_clone().expect("a handle"),
            far.try_clone().expect("a handle"),
        );
        thread::spawn(move || std::io::copy(&mut near_too, &mut far_too));
        let mut buffer = [0; 16 << 10];
        let mut passed = 0;
        while passed < bytes {
            let len = far.read(&mut buffer).expect("bytes");
            near.write_all(&buffer[..len]).expect("passed on");
            passed += len;
        }
        flag.store(true, Ordering::Relaxed);
        // Both ends stay open.
        loop {
            thread::park();
        }
    });
    (own, stands)
}

#[test]
#[ignore = "needs Redis"]
fn an_import_that_was_killed_goes_on_with_replace() {
    let stage = Stage::new(&[]);
    let mut redis = connect(stage.redis_port);
    fill(&mut redis);
    fill_large(&mut redis);
    // About half of what there is.
    let (port, stands) = way_that_ends(stage.redis_port, 8 << 20);
    let from = format!("redis://127.0.0.1:{port}");
    let child = kvorum(&["ctl", "import", "--from", &from, "--to", &stage.target()])
        .stderr(Stdio::null())
        .spawn()
        .expect("started");
    let mut import = Running { child };
    wait_for("the middle of it", || {
        stands.load(Ordering::Relaxed).then_some(())
    });
    import.child.kill().expect("killed");
    import.child.wait().expect("its end");

    let wanted = contents(&mut redis);
    let mut target = connect(stage.router.port);
    let found = contents(&mut target);
    assert!((1..wanted.len()).contains(&found.len()), "{}", found.len());
    for (key, value) in &found {
        assert!(wanted[key] == *value, "{} is not whole", key.escape_ascii());
    }
    let unfinished: Vec<String> = cmd("KEYS")
        .arg("kvorum-import:*")
        .query(&mut target)
        .expect("keys");
    for name in unfinished {
        let left: i64 = cmd("TTL")
            .arg(&name)
            .query(&mut target)
            .expect("what is left");
        assert!(left >= 0, "{name} would stay");
    }

    let said = stage.is_refused(&[]);
    assert!(said.contains("to resume an interrupted import"), "{said}");
    let report = stage.import(&["--replace"]);
    assert_eq!(report["same"], found.len(), "{report}");
    assert_eq!(report["copied"], wanted.len() - found.len(), "{report}");
    assert_same(&wanted, &contents(&mut target));
}

#[test]
#[ignore = "needs Redis"]
fn all_primaries_of_a_redis_cluster_come_over() {
    let port = free_port(2);
    let arguments = |port: u16| {
        let bus = (port + 50).to_string();
        ["--cluster-enabled", "yes", "--cluster-port", &bus].map(str::to_owned)
    };
    let start = |dir: &TempDir, port: u16| {
        let arguments = arguments(port);
        start_redis(dir, port, &arguments.each_ref().map(String::as_str))
    };
    let dirs = [TempDir::new(), TempDir::new()];
    let _servers = (start(&dirs[0], port), start(&dirs[1], port + 1));
    let mut links = [connect(port), connect(port + 1)];
    for (link, slots) in links.iter_mut().zip([(0, 8000), (8001, 16383)]) {
        cmd("CLUSTER")
            .arg("ADDSLOTSRANGE")
            .arg(slots)
            .exec(link)
            .expect("slots");
    }
    let meet = (port + 1, port + 51);
    cmd("CLUSTER")
        .arg("MEET")
        .arg("127.0.0.1")
        .arg(meet)
        .exec(&mut links[0])
        .expect("met");
    for link in &mut links {
        wait_for("a cluster that is well", || {
            let info: String = cmd("CLUSTER").arg("INFO").query(link).expect("a text");
            (info.contains("cluster_state:ok") && info.contains("cluster_known_nodes:2"))
                .then_some(())
        });
    }
    let client = redis::cluster::ClusterClient::new([format!("redis://127.0.0.1:{port}")]);
    let mut cluster = client
        .and_then(|client| client.get_connection())
        .expect("connected");
    for number in 0..100 {
        cmd("SET")
            .arg(format!("key:{number}"))
            .arg(number)
            .exec(&mut cluster)
            .expect("set");
    }
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 1, |_| Vec::new(), &[]);
    let (from, to) = (
        format!("redis://127.0.0.1:{port}"),
        format!("127.0.0.1:{}", nodes[0].port),
    );
    let said = succeeds(&["ctl", "import", "--from", &from, "--to", &to]);
    assert!(said.contains("copied 100 keys"), "{said}");
}

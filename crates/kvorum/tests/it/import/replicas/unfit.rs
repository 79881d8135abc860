//! Exports to servers that lack a module, a command or a database.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use super::{said, serve, wait_until_said};
use crate::differential::{REDIS_8, VALKEY_9, start_redis, start_server};
use crate::import::backups::{json, one_node};
use crate::import::files::{ask, everything, text};
use crate::import::sources::script;
use crate::import::{assert_same, connect};
use crate::support::nodes::Node;
use crate::support::process::{Running, TempDir, free_port, wait_for};
use crate::support::resp::request;
use crate::topology::moves::orders;
use crate::transactions::{connect as plain, say};

const REDIS_72: &str = "redis-server";

/// An export, and a server that has one key of its own and is told to follow it.
struct Pair {
    serving: Running,
    port: u16,
    _server: Running,
    dir: TempDir,
}

impl Pair {
    fn start(nodes: &[Node], flags: &[&str], binary: &str, settings: &[&str]) -> Self {
        let (dir, port) = (TempDir::new(), free_port(1));
        let (serving, master) = serve(&dir, nodes, flags);
        let server = start_server(&dir, binary, port, settings);
        script(port, &format!("SET own 1; REPLICAOF 127.0.0.1 {master}"));
        Self {
            serving,
            port,
            _server: server,
            dir,
        }
    }

    fn following(self) -> Self {
        wait_until_said(&self.dir, "and follows");
        self
    }

    fn keys(&self) -> String {
        let mut keys: Vec<String> = ask(&mut connect(self.port), "KEYS *");
        keys.sort();
        keys.join(" ")
    }

    fn assert_fails_with(&mut self, wanted: &str) {
        let status = wait_for("the export's end", || {
            let said = said(&self.dir);
            assert!(!said.contains("has all its writes"), "{said}");
            self.serving.child.try_wait().unwrap()
        });
        let said = said(&self.dir);
        assert!(status.code() == Some(1) && said.contains(wanted), "{said}");
        assert!(!said.contains("has all its writes"), "{said}");
    }
}

#[test]
#[ignore = "needs Redis 8 and Valkey 9"]
fn keys_of_modules_stop_the_export_or_stay_out() {
    const SKIP: &[&str] = &["--skip-module-keys"];
    let dir = TempDir::new();
    let nodes = one_node(&dir, 2);
    let port = nodes[0].redis_port();
    script(port, "MSET plain 1 retyped 1");
    let strict = ["--propagation-error-behavior", "panic"];
    let mut unasked = Pair::start(&nodes, &[], REDIS_72, &strict).following();
    let skipping = Pair::start(&nodes, SKIP, REDIS_8, &strict).following();
    script(
        port,
        "MULTI; SET beside 1; DEL retyped; JSON.SET retyped $ {}; EXPIRE retyped 9000; EXEC",
    );
    unasked.assert_fails_with("the key retyped is a JSON document");
    assert_eq!(unasked.keys(), "plain retyped");

    script(
        port,
        "BF.ADD filter a; JSON.SET back $ 1; SELECT 3; BF.ADD far a; SET near 1",
    );
    let mut late = Pair::start(&nodes, &["--with-modules", "json"], VALKEY_9, &[]);
    late.assert_fails_with("--skip-module-keys");
    assert_eq!(late.keys(), "own");
    let late = Pair::start(&nodes, SKIP, VALKEY_9, &strict).following();
    script(
        port,
        "DEL back; RPUSH back 1; BF.ADD filter b; RENAME filter plain; SET last 1",
    );

    let file = dir.path().join("out.rdb");
    let export = ["export", "--to", text(&file)];
    let said = orders(&nodes, &export);
    assert!(
        said.contains("3 keys need the module for JSON or Bloom filters"),
        "{said}"
    );
    let said = orders(&nodes, &[&export[..], &["--with-modules"]].concat());
    assert!(!said.contains("Bloom"), "{said}");
    let report = json(&orders(&nodes, &[&export, SKIP, &["--json"]].concat()));
    assert!(
        report["keys"] == 4 && report["module_keys"]["count"] == 3,
        "{report}"
    );
    let loaded = free_port(1);
    let _redis = start_redis(
        &dir,
        loaded,
        &["--dir", text(dir.path()), "--dbfilename", "out.rdb"],
    );

    orders(&nodes, &["standby", "close"]);
    for pair in [skipping, late] {
        wait_until_said(
            &pair.dir,
            "all its writes, except the keys that --skip-module-keys",
        );
        assert_eq!(pair.keys(), "back beside last");
        assert_same(&everything(loaded), &everything(pair.port));
    }
}

#[test]
#[ignore = "needs Redis 8 and Valkey 9"]
fn a_replica_that_drops_or_misplaces_writes_stops_the_export() {
    let dir = TempDir::new();
    let nodes = one_node(&dir, 2);
    let port = nodes[0].redis_port();
    for binary in [REDIS_72, REDIS_8, VALKEY_9] {
        script(port, "FLUSHALL");
        let start = |flags, settings| Pair::start(&nodes, flags, binary, settings);
        let pairs = [
            (start(&["--with-modules"], &[]), "JSON.SET"),
            (
                start(&["--skip-module-keys"], &["--rename-command", "SADD", ""]),
                "SADD",
            ),
            (
                start(&["--skip-module-keys"], &["--databases", "2"]),
                "has no database 5",
            ),
        ];
        let pairs = pairs.map(|(pair, wanted)| (pair.following(), wanted));
        script(port, "SET a 1; SELECT 1; SET a 2");
        for (pair, _) in &pairs {
            wait_for("a write", || (pair.keys() == "a").then_some(()));
        }
        script(port, "JSON.SET b $ 1; SADD c 1; SELECT 5; SET a 3");
        orders(&nodes, &["standby", "close"]);
        for (mut pair, wanted) in pairs {
            pair.assert_fails_with(wanted);
        }
        orders(&nodes, &["standby", "cancel"]);
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_replica_that_would_lose_a_part_of_a_value_stops_the_export() {
    let dir = TempDir::new();
    let nodes = one_node(&dir, 2);
    let start = || Pair::start(&nodes, &["--for", "redis-7.2"], REDIS_72, &[]);
    for line in ["XADD s IDMP p i * f v", "HSETEX h EX 900 FIELDS 1 f v"] {
        script(nodes[0].redis_port(), "FLUSHALL");
        let mut early = start().following();
        script(nodes[0].redis_port(), line);
        early.assert_fails_with("--i-accept-loss");
        let mut late = start();
        late.assert_fails_with("--i-accept-loss");
        assert_eq!([early.keys(), late.keys()], ["", "own"]);
    }
}

#[test]
#[ignore = "needs Redis"]
fn search_indexes_stay_behind_only_with_consent() {
    let dir = TempDir::new();
    let nodes = one_node(&dir, 2);
    let start = |flags| Pair::start(&nodes, flags, REDIS_72, &[]);
    let mut early = start(&[]).following();
    script(nodes[0].redis_port(), "FT.CREATE i SCHEMA t TEXT; SET a 1");
    let mut late = start(&[]);
    let consenting = start(&["--i-accept-loss"]).following();
    orders(&nodes, &["standby", "close"]);
    early.assert_fails_with("would lose the search indexes");
    late.assert_fails_with("would lose the search indexes");
    wait_until_said(&consenting.dir, "its writes, except the search indexes");
    assert_eq!(
        [early.keys(), late.keys(), consenting.keys()],
        ["", "own", "a"]
    );
}

/// Attaches as a replica with modules, and runs `lines` at the cluster. Returns the replication stream up to
/// the end of their changes. No server of the tests has the modules.
fn stream_after(dir: &TempDir, nodes: &[Node], lines: &str) -> Vec<u8> {
    let (_serving, master) = serve(dir, nodes, &["--with-modules"]);
    let mut socket = TcpStream::connect(format!("127.0.0.1:{master}")).unwrap();
    socket
        .set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    socket.write_all(&request(&["PSYNC", "?", "-1"])).unwrap();
    wait_until_said(dir, "sent a snapshot");
    script(nodes[0].redis_port(), &format!("{lines}; SET last 1"));
    let (mut stream, mut chunk) = (Vec::new(), vec![0; 1 << 20]);
    wait_for("the changes", || {
        let len = socket.read(&mut chunk).unwrap();
        stream.extend_from_slice(&chunk[..len]);
        let last = find(&stream, &request(&["SET", "last", "1"]))?;
        find(&stream[last..], &request(&["EXEC"]))
    });
    stream
}

fn find(stream: &[u8], part: &[u8]) -> Option<usize> {
    stream.windows(part.len()).position(|window| window == part)
}

/// RedisBloom takes a header, which has the item count, only for a new filter.
#[test]
fn a_changed_bloom_filter_is_created_anew() {
    let dirs = [TempDir::new(), TempDir::new()];
    let [nodes, copy] = dirs.each_ref().map(|dir| one_node(dir, 2));
    script(
        nodes[0].redis_port(),
        "BF.ADD filter a; PEXPIREAT filter 4102444800000",
    );
    let stream = stream_after(&dirs[0], &nodes, "BF.ADD filter b");
    let start = find(&stream, &request(&["DEL", "filter"])).expect("a DEL");
    let len = find(&stream[start..], b"*3\r\n$8\r\nREPLCONF").unwrap();
    let mut socket = TcpStream::connect(("127.0.0.1", copy[0].redis_port())).unwrap();
    socket.write_all(&stream[start..][..len]).unwrap();
    socket.write_all(&request(&["QUIT"])).unwrap();
    socket.read_to_end(&mut Vec::new()).unwrap();
    let client = &mut plain(copy[0].redis_port());
    let replies = [
        "BF.CARD filter",
        "BF.MEXISTS filter a b c",
        "PEXPIRETIME filter",
    ];
    assert_eq!(
        replies.map(|line| say(client, line)),
        ["2", "1 1 0", "4102444800000"]
    );
}

#[test]
fn a_replica_with_modules_gets_their_commands_and_no_path_with_an_escape() {
    let dir = TempDir::new();
    let nodes = one_node(&dir, 2);
    let port = nodes[0].redis_port();
    let long = Vec::from_iter((0..5000).map(|number| number.to_string())).join(",");
    let document = |value: u8| format!(r#"{{"a\\b":{value},"long":[{long}]}}"#);
    let first = document(1);
    script(
        port,
        &format!("JSON.SET d[*] $ {first}; JSON.SET e $ {first}"),
    );
    let lines = r#"JSON.SET d[*] $["a\\b"] 2; JSON.SET e $.long[7] 0; BF.ADD filter a"#;
    let stream = stream_after(&dir, &nodes, lines);
    for wanted in [
        request(&["JSON.SET", "d[*]", "$", &document(2)]),
        request(&["JSON.SET", "e", r#"$["long"][7]"#, "0"]),
        b"BF.LOADCHUNK".to_vec(),
    ] {
        assert!(find(&stream, &wanted).is_some());
    }
    assert_eq!(find(&stream, br#"$["a"#), None);
}

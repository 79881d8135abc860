//! TLS on every port, with real clients: who gets in, and what the others are told.

mod changes;
mod threads;
mod tools;

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use kvorum_tls::authority::{Authority, Issued};
use kvorum_tls::{PLAIN_REFUSAL, Role, Settings, Tls};
use serde_json::Value;

use crate::clients::libraries::{converse, node_js, python, run};
use crate::requests::routers::Router;
use crate::support::nodes::cluster_with;
use crate::support::process::{BUILT, TIMEOUT, TempDir, free_port, refused, succeeds, wait_for};
use crate::support::resp::{Client, Reply, bulk, ok};
use crate::topology::cluster::Up;

/// Small segments make a restart quick.
const SMALL_SEGMENTS: (&str, &str) = ("KVORUM_TEST_SEGMENT_BYTES", "8388608");
/// A patient election lets no busy machine fail a request.
const QUICK: [(&str, &str); 2] = [SMALL_SEGMENTS, ("KVORUM_ELECTION_MS", "1500")];

/// A folder with `ca.crt`, and with certificates beside their keys.
struct Files(PathBuf);

impl Files {
    /// With a new authority, and `server.crt` for 127.0.0.1.
    fn make(dir: PathBuf) -> (Self, Authority) {
        fs::create_dir_all(&dir).expect("a folder");
        let (files, authority) = (Self(dir), Authority::new("test").expect("an authority"));
        files.write("ca.crt", &authority.cert());
        files.put("server", authority.issue("server", &["127.0.0.1"]));
        (files, authority)
    }

    fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.join(name), text).expect("written");
    }

    fn put(&self, name: &str, issued: Result<Issued, String>) {
        let issued = issued.expect("issued");
        self.write(&format!("{name}.crt"), &issued.cert);
        self.write(&format!("{name}.key"), &issued.key);
    }

    /// The flags with this certificate.
    fn flags(&self, name: &str) -> Vec<String> {
        vec![
            format!("--tls-ca={}", self.path("ca.crt")),
            format!("--tls-cert={}.crt", self.path(name)),
            format!("--tls-key={}.key", self.path(name)),
        ]
    }

    /// What a client needs who trusts the authorities that are there now, and may have a certificate.
    fn client(&self, name: Option<&str>) -> Tls {
        let file = |end: &str| name.map(|name| self.0.join(format!("{name}.{end}")));
        let settings = Settings {
            ca: Some(self.0.join("ca.crt")),
            cert: file("crt"),
            key: file("key"),
            role: Role::Tool,
            ..Settings::default()
        };
        Tls::load(settings).expect("loaded")
    }
}

/// `kvorum up --tls` with three nodes and a router.
struct Stage {
    up: Up,
    files: Files,
    port: u16,
    router: u16,
}

impl Stage {
    fn new(dir: &TempDir) -> Self {
        Self::at(dir, free_port(3), free_port(1))
    }

    fn at(dir: &TempDir, port: u16, router: u16) -> Self {
        let more = ["--tls", "--supervise", "--router-port", &router.to_string()];
        Self {
            up: Up::launch_in(&QUICK, dir, port, 3, &more),
            files: Files(dir.path().join("data/tls")),
            port,
            router,
        }
    }
}

fn args_from(owned: &[String]) -> Vec<&str> {
    owned.iter().map(String::as_str).collect()
}

fn assert_says(text: &str, args: &[&str]) {
    assert!(args.iter().all(|arg| text.contains(arg)), "{text}");
}

/// The whole answer, with its head.
fn fetch(tls: &Tls, port: u16, path: &str) -> std::io::Result<String> {
    let socket = TcpStream::connect(("127.0.0.1", port))?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    let mut stream = tls.dial_blocking(socket, &format!("127.0.0.1:{port}"))?;
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost:1\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).map(|_| answer)
}

fn fetch_json(tls: &Tls, port: u16, path: &str) -> Option<Value> {
    let answer = fetch(tls, port, path).ok()?;
    serde_json::from_str(answer.split_once("\r\n\r\n")?.1).ok()
}

/// A metric without labels.
fn figure(tls: &Tls, port: u16, name: &str) -> u64 {
    let page = fetch(tls, port, "/metrics").expect("a page");
    let row = page.lines().find_map(|line| line.strip_prefix(name));
    row.expect(name).trim().parse().expect("a number")
}

fn ask(tls: &Tls, port: u16, args: &[&str]) -> Reply {
    let mut client = Client::connect_with(tls, port, TIMEOUT).expect("connected");
    client.query(args).expect("a reply")
}

#[test]
#[ignore = "needs Redis, Python and Node.js"]
fn real_clients_use_every_port_and_plain_ones_are_told_what_to_do() {
    let dir = TempDir::new();
    let stage = Stage::new(&dir);
    let (port, router, tls) = (stage.port + 1, stage.router, stage.files.client(None));
    let said = wait_for("its last line", || {
        Some(stage.up.said()).filter(|said| said.contains("dashboard   https://"))
    });
    let advice = said.lines().find(|line| line.starts_with("redis-cli"));
    let (cli, ctl) =
        (advice.and_then(|line| line.split_once("   connects to the cluster; "))).expect("advice");
    let shell = |line: &str| run(Command::new("sh").args(["-c", line]));

    let added = shell(&format!(
        "{cli} acl setuser cli on '>word' '~a' +set +eval +@transaction"
    ));
    assert_eq!(added.as_deref(), Ok("OK\n"));
    let set = |key| shell(&format!("{cli} --user cli --pass word set {key} 1")).expect("a reply");
    assert_says(&(set("a") + &set("b")), &["OK\nNOPERM"]);
    let lines = r"multi\nset b 1\nexec\neval redis.call([[set]],[[b]],1) 0\n";
    let said = shell(&format!("printf '{lines}' | {cli} --user cli --pass word"));
    let refusals = [
        "NOPERM No permissions",
        "EXECABORT",
        "in script: No permissions",
    ];
    assert_says(&said.expect("replies"), &refusals);

    let ctl = ctl.replacen("kvorum", BUILT, 1);
    shell(ctl.trim_end_matches("shows its state")).expect("a status");

    for mut script in [python("tls.py"), node_js("tls.js")] {
        script.arg(&stage.files.0);
        converse(script.args([port, router].map(|p| p.to_string())), |_| None);
    }
    wait_for("all nodes and the router in the overview", || {
        let overview = fetch_json(&tls, port + 200, "/api/v1/overview")?;
        let nodes = overview["nodes"].as_array()?.iter();
        let answering = nodes.filter(|node| node["answers"] == true).count();
        (answering == 3 && overview["routers"][0]["ready"] == true).then_some(())
    });

    let plain = Tls::plain();
    for port in [port, port + 50, port + 150, router] {
        let refusal = Reply::Error(format!("ERR {PLAIN_REFUSAL}"));
        assert_eq!(ask(plain, port, &["SET", "plain", "1"]), refusal);
    }
    assert_eq!(ask(&tls, router, &["GET", "plain"]), Reply::Bulk(None));
    for http in [port + 200, router + 1] {
        let answer = |path| fetch(plain, http, path).expect("an answer");
        assert_says(&answer("/healthz"), &["200 OK"]);
        assert_says(&answer("/metrics"), &["403", PLAIN_REFUSAL]);
        assert_says(&answer("/"), &["307", "location: https://localhost:1/"]);
    }

    assert_eq!(ask(&tls, router, &["SET", "kept", "1"]), ok());
    stage.up.interrupt();
    let again = Stage::at(&dir, stage.port, router);
    assert_eq!(ask(&tls, router, &["GET", "kept"]), bulk("1"));
    again.up.interrupt();
}

#[test]
fn only_a_trusted_certificate_for_a_user_logs_in() {
    let dir = TempDir::new();
    let (files, authority) = Files::make(dir.path().join("tls"));
    files.put("default", authority.issue("default", &[]));
    files.put("other", authority.issue("other", &[]));
    let (foreign, stranger) = Files::make(dir.path().join("foreign"));
    files.put("forged", stranger.issue("default", &[]));
    let more = ["--tls-mode=prefer", "--password=7f3a9c", "--max-clients=8"];
    let flags = [files.flags("server"), more.map(String::from).to_vec()].concat();
    let nodes = cluster_with(&dir, 1, |_| flags.clone(), &[]);
    let router = Router::start(&dir, &nodes, &args_from(&flags));

    for port in [nodes[0].port, router.port] {
        assert_eq!(
            ask(&files.client(Some("default")), port, &["SET", "a", "1"]),
            ok()
        );
        for tls in [
            files.client(Some("other")),
            files.client(None),
            Tls::default(),
        ] {
            let mut client = Client::connect_with(&tls, port, TIMEOUT).expect("connected");
            let mut ask = |args: &[&str]| client.query(args).expect("a reply");
            assert_says(&format!("{:?}", ask(&["GET", "a"])), &["NOAUTH"]);
            assert_eq!(ask(&["AUTH", "7f3a9c"]), ok());
            assert_eq!(ask(&["GET", "a"]), bulk("1"));
        }
        let forged = Client::connect_with(&files.client(Some("forged")), port, TIMEOUT);
        let refusal = forged
            .expect("it learns later")
            .reply()
            .expect_err("refused");
        assert_says(&refusal.to_string(), &["refuses", "forged.crt"]);
    }
    let add = ["ACL", "SETUSER", "other", "on", "+acl|whoami"];
    assert_eq!(ask(&files.client(Some("default")), router.port, &add), ok());
    assert_eq!(
        ask(
            &files.client(Some("other")),
            router.port,
            &["ACL", "WHOAMI"]
        ),
        bulk("other")
    );
    wait_for("a line in the log", || {
        let said = nodes[0].said();
        said.contains("its certificate is not signed").then_some(())
    });

    let (tls, mut held) = (files.client(Some("default")), Vec::new());
    let refusal = loop {
        assert!(held.len() <= 8, "more than --max-clients");
        let mut client = Client::connect_with(&tls, router.port, TIMEOUT).expect("connected");
        match client.query(&["PING"]).expect("a reply") {
            Reply::Error(text) => break text,
            _ => held.push(client),
        }
    };
    assert_eq!(refusal, "ERR max number of clients reached");

    let flags = foreign.flags("server");
    let distrusting = Router::launch(Path::new(BUILT), &dir, &nodes, &args_from(&flags));
    wait_for("the router's reason", || {
        let answer = fetch(Tls::plain(), distrusting.port + 1, "/readyz").ok()?;
        answer.contains("foreign/ca.crt").then_some(())
    });
}

#[test]
fn a_process_does_not_start_with_files_that_cannot_work() {
    let dir = TempDir::new();
    let (files, authority) = Files::make(dir.path().join("tls"));
    let past = UNIX_EPOCH + Duration::from_secs(1_600_000_000);
    files.put("old", authority.issue_until("old", &["127.0.0.1"], past));
    files.put("db1", authority.issue("db1", &["db1"]));
    let listen = format!("--listen=127.0.0.1:{}", free_port(1));
    let data = format!("--dir={}", files.path("node"));
    let node =
        |flags: &[String]| refused(&[&["node", &listen, &data], &args_from(flags)[..]].concat());
    assert_says(&node(&files.flags("old")), &["old.crt", "expired"]);
    assert_says(
        &node(&files.flags("db1")),
        &["db1.crt", "not for 127.0.0.1"],
    );
    assert_says(&node(&files.flags("server")[..1]), &["give --tls-cert"]);
    assert_says(&node(&files.flags("server")[..2]), &["give --tls-key"]);
    let (cert, key) = (files.path("server.crt"), files.path("db1.key"));
    files.write(
        "node.toml",
        &format!("tls-cert = '{cert}'\ntls-key = '{key}'\ntls-mode = 'allow'"),
    );
    let config = [
        files.flags("server").remove(0),
        format!("--config={}", files.path("node.toml")),
    ];
    assert_says(&node(&config), &["db1.key", "does not match", "server.crt"]);
    let router = ["router", &listen, "--cluster=127.0.0.1:1"];
    let said = refused(&[&router[..], &args_from(&files.flags("old"))].concat());
    assert_says(&said, &["old.crt", "expired"]);
    assert!(!files.0.join("node").exists());
    assert_says(&succeeds(&["node", "--help"]), &["--tls-mode", "prefer"]);
}

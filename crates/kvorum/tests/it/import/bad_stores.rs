//! Backups to an object store that is slow, refuses or fails: a real server behind a proxy with rules.

mod permissions;

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use kvorum_base::Prng;
use kvorum_tls::authority::Authority;
use kvorum_tls::{Arrival, Tls};
use serde_json::Value;

use super::backups::{json, name, one_node};
use super::files::text;
use crate::clients::libraries::run;
use crate::s3::Server;
use crate::support::nodes::Node;
use crate::support::process::{TempDir, kvorum};
use crate::transactions::{connect, say};

/// Gets the head of a request in lower case. Gives the status that answers it in the server's place, if any.
type Rule = dyn Fn(&str) -> Option<u16> + Send + Sync;

struct Stage {
    server: Server,
    nodes: Vec<Node>,
    /// The heads of all requests so far.
    heads: Arc<Mutex<Vec<String>>>,
    tls: Tls,
    environment: Vec<(&'static str, String)>,
    dir: TempDir,
}

impl Stage {
    fn new() -> Self {
        let (server, dir) = (Server::start(), TempDir::new());
        server.put("bucket", b"");
        let nodes = one_node(&dir, 3);
        assert_eq!(
            say(&mut connect(nodes[0].redis_port()), "MSET a 1 b 2 c 3"),
            "OK"
        );
        Self {
            environment: server.account().into(),
            server,
            nodes,
            heads: Arc::default(),
            tls: Tls::default(),
            dir,
        }
    }

    /// Starts a proxy, which lives as long as the process. Returns its endpoint.
    fn proxy(&self, rule: impl Fn(&str) -> Option<u16> + Send + Sync + 'static) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let scheme = if self.tls.is_on() { "https" } else { "http" };
        let endpoint = format!("{scheme}://{}", listener.local_addr().expect("an address"));
        let (heads, tls, port) = (self.heads.clone(), self.tls.clone(), self.server.port);
        let rule = Arc::new(move |head: &str| {
            heads.lock().expect("no panic").push(head.to_owned());
            rule(head)
        });
        thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let (rule, tls) = (rule.clone(), tls.clone());
                thread::spawn(move || pass_on(socket, &tls, port, &*rule));
            }
        });
        endpoint
    }

    /// A command of `ctl` for the cluster of a node, with the store behind an endpoint.
    fn ctl(&self, node: &Node, endpoint: &str, args: &[&str]) -> Command {
        let mut command = kvorum(&[&["ctl", "--cluster", &node.http()], args].concat());
        command
            .env_clear()
            .envs(self.environment.clone())
            .env("AWS_ENDPOINT_URL", endpoint);
        command
    }

    /// Makes a backup through a new proxy.
    fn back_up(
        &self,
        rule: impl Fn(&str) -> Option<u16> + Send + Sync + 'static,
    ) -> Result<Value, String> {
        let args = ["backup", "--json", "--to", "s3://bucket/b"];
        run(&mut self.ctl(&self.nodes[0], &self.proxy(rule), &args)).map(|said| json(&said))
    }

    fn count(&self, is_meant: impl Fn(&str) -> bool) -> usize {
        self.heads
            .lock()
            .expect("no panic")
            .iter()
            .filter(|head| is_meant(head))
            .count()
    }

    /// Adds values that do not compress.
    fn add_megabytes(&self, count: usize) {
        let (client, mut prng) = (
            &mut super::connect(self.nodes[0].redis_port()),
            Prng::new(1),
        );
        let noise = Vec::from_iter((0..125_000).flat_map(|_| prng.next_u64().to_le_bytes()));
        for key in 0..count {
            redis::cmd("SET")
                .arg(format!("{{a}}{key}"))
                .arg(&noise)
                .exec(client)
                .expect("stored");
        }
    }

    fn file(&self, name: &str, content: &str) -> String {
        let path = self.dir.path().join(name);
        fs::write(&path, content).expect("written");
        text(&path).to_owned()
    }
}

/// Serves one request. The server closes its connection after each.
fn pass_on(socket: TcpStream, tls: &Tls, port: u16, rule: &Rule) -> io::Result<()> {
    let (Arrival::Allowed(near) | Arrival::Forbidden(near)) = tls.accept_blocking(socket)?;
    let (mut near, mut head) = (BufReader::new(near), String::new());
    while near.read_line(&mut head)? > 2 {}
    let lower = head.to_lowercase();
    let len = lower
        .lines()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; len.unwrap_or(0)];
    near.read_exact(&mut body)?;
    if let Some(status) = rule(&lower) {
        return write!(
            near.get_mut(),
            "HTTP/1.1 {status} No\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"
        );
    }
    let mut far = TcpStream::connect(("127.0.0.1", port))?;
    far.write_all(&[head.as_bytes(), &body].concat())?;
    io::copy(&mut far, near.get_mut()).map(drop)
}

#[test]
#[ignore = "needs Python"]
fn reading_the_chain_may_outlast_the_life_of_a_mark() {
    let (stage, began) = (Stage::new(), OnceLock::new());
    let first = stage.back_up(|_| None).expect("a backup");
    let stall = Duration::from_millis(kvorum_kv::limits::MARK_LIFE_MS + 5000);
    let second = stage.back_up(move |head| {
        if head.starts_with("head ") {
            thread::sleep(stall.saturating_sub(began.get_or_init(Instant::now).elapsed()));
        }
        None
    });
    assert_eq!(second.expect("a backup")["parent"], first["name"]);
}

#[test]
#[ignore = "needs Python"]
fn an_archived_backup_blocks_no_new_one() {
    let stage = Stage::new();
    let first = stage.back_up(|_| None).expect("a backup");
    stage.back_up(|_| None).expect("differences");
    let archived = format!("get /bucket/b/{}/", name(&first).to_lowercase());
    let rule = move |head: &str| head.starts_with(&archived).then_some(403);
    let full = stage.back_up(rule.clone()).expect("a backup");
    assert_eq!(
        (&full["parent"], &full["keys_written"]),
        (&Value::Null, &3.into())
    );
    assert_eq!(
        stage.back_up(rule).expect("a backup")["parent"],
        full["name"]
    );
}

#[test]
#[ignore = "needs Python"]
fn a_backup_waits_for_a_store_that_is_down_for_a_while() {
    let (stage, began) = (Stage::new(), OnceLock::new());
    let rule =
        move |_: &str| (began.get_or_init(Instant::now).elapsed().as_secs() < 20).then_some(503);
    assert_eq!(stage.back_up(rule).expect("a backup")["keys_written"], 3);
}

#[test]
#[ignore = "needs Python"]
fn a_failed_upload_in_parts_is_aborted() {
    let stage = Stage::new();
    stage.add_megabytes(36);
    let failed = stage.back_up(|head| head.contains("partnumber=").then_some(400));
    assert!(
        failed
            .expect_err("no backup")
            .contains("no backup was made")
    );
    assert_eq!(
        stage.count(|head| head.starts_with("delete ") && head.contains("uploadid=")),
        1
    );
}

#[test]
#[ignore = "needs Python"]
fn uploads_have_the_checksum_that_object_lock_asks_for() {
    let mut stage = Stage::new();
    stage.add_megabytes(9);
    let rule = |head: &str| {
        (head.starts_with("put ") && !head.contains("\nx-amz-checksum-")).then_some(400)
    };
    stage.back_up(rule).expect("a backup");
    assert_eq!(stage.count(|head| head.contains("partnumber=")), 2);
    stage
        .environment
        .push(("AWS_REQUEST_CHECKSUM_CALCULATION", "when_required".into()));
    stage.back_up(rule).expect_err("no checksums");
}

#[test]
#[ignore = "needs Python"]
fn aws_profile_counts() {
    let mut stage = Stage::new();
    stage.environment.retain(|(name, _)| *name != "AWS_REGION");
    let config = "[default]\nregion = eu-west-3\n[profile shop]\nregion = eu-north-1\n";
    stage.environment.extend([
        ("AWS_CONFIG_FILE", stage.file("config", config)),
        ("AWS_SHARED_CREDENTIALS_FILE", stage.file("credentials", "")),
    ]);
    stage
        .back_up(|head| (!head.contains("/eu-west-3/s3/")).then_some(403))
        .expect("a backup");
    stage.environment.push(("AWS_PROFILE", "shop".into()));
    stage
        .back_up(|head| (!head.contains("/eu-north-1/s3/")).then_some(403))
        .expect("a backup");
    stage.environment.push(("AWS_PROFILE", "typo".into()));
    let said = stage.back_up(|_| None).expect_err("no profile");
    assert!(
        said.contains("the profile typo (AWS_PROFILE) is not in"),
        "{said}"
    );
}

#[test]
#[ignore = "needs Python"]
fn aws_ca_bundle_counts() {
    let (mut stage, authority) = (Stage::new(), Authority::new("test").expect("an authority"));
    let issued = authority.issue("store", &["127.0.0.1"]).expect("issued");
    let files = [
        ("ca", authority.cert()),
        ("cert", issued.cert),
        ("key", issued.key),
    ];
    let files = files.map(|(name, content)| stage.file(name, &content));
    stage.environment.push(("AWS_CA_BUNDLE", files[0].clone()));
    stage.tls = kvorum_tls::settings::for_server(files.map(|path| Some(path.into())), None)
        .expect("loaded");
    assert_eq!(
        stage.back_up(|_| None).expect("a backup")["keys_written"],
        3
    );
}

#[test]
#[ignore = "needs Python"]
fn a_missing_folder_for_temporary_files_is_explained() {
    let mut stage = Stage::new();
    stage
        .environment
        .push(("TMPDIR", text(&stage.dir.path().join("none")).into()));
    let said = stage.back_up(|_| None).expect_err("no folder");
    assert!(said.contains("Set TMPDIR"), "{said}");
}

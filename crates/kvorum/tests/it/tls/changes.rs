//! A running cluster changes over to TLS, and changes its certificates, their authority and its secret.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

use super::*;
use crate::support::nodes::{Node, cluster_of, signal};
use crate::support::resp::is_refusal;

/// Keys of all shards.
const KEYS: [&str; 3] = ["a", "b", "c"];

/// Writes at one node and reads at the others, so that links and replication are used in all directions.
fn pass_around(nodes: &[Node], clients: &[&Tls], value: &str) {
    let ask = |at: usize, args: &[&str]| {
        wait_for("an answer", || {
            let client = Client::connect_with(clients[at], nodes[at].redis_port(), TIMEOUT);
            // A node has just restarted, and both requests are idempotent.
            match client.ok()?.query(args).ok()? {
                Reply::Error(text) if is_refusal(&text) || text.starts_with("UNKNOWN ") => None,
                reply => Some(reply),
            }
        })
    };
    for (writer, key) in KEYS.into_iter().enumerate() {
        assert_eq!(ask(writer, &["SET", key, value]), ok());
        for reader in 0..nodes.len() {
            assert_eq!(ask(reader, &["GET", key]), bulk(value));
        }
    }
    for (node, tls) in nodes.iter().zip(clients) {
        wait_for("both links to both peers", || {
            (figure(tls, node.port + 200, "kvorum_peer_links ") == 4).then_some(())
        });
    }
}

#[test]
#[ignore = "takes long"]
fn a_cluster_changes_over_node_by_node() {
    let dir = TempDir::new();
    let (files, _) = Files::make(dir.path().join("tls"));
    let tls = files.client(None);
    let small = [("KVORUM_TEST_SEGMENT_BYTES", "262144")];
    let mut nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &small);
    let mut clients = [Tls::plain(); 3];
    let restart = |node: &mut Node, mode: &str| {
        node.signal("-TERM");
        assert!(node.end().success(), "{}", node.said());
        node.arguments = [files.flags("server"), vec![format!("--tls-mode={mode}")]].concat();
        node.spawn();
    };
    for mode in ["allow", "prefer", "require"] {
        for at in 0..3 {
            restart(&mut nodes[at], mode);
            if mode != "allow" {
                clients[at] = &tls;
            }
            pass_around(&nodes, &clients, &format!("{mode} {at}"));
        }
    }
    // A node that has missed two steps is refused, and says why.
    restart(&mut nodes[0], "allow");
    wait_for("the reason in its log", || {
        nodes[0]
            .said()
            .contains("the peer accepts only TLS")
            .then_some(())
    });
}

/// Clients that count up, each its own key, and end with a panic at the first request that fails.
struct Load {
    stop: Arc<AtomicBool>,
    clients: Vec<(Arc<AtomicU64>, JoinHandle<()>)>,
}

impl Load {
    /// At each port one client keeps its connection, and one makes a new one for each request.
    fn start(tls: &Tls, ports: &[u16]) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let client = |port: u16, keeps: bool| {
            let (tls, stop, done) = (tls.clone(), stop.clone(), Arc::new(AtomicU64::new(0)));
            let seen = done.clone();
            let work = move || {
                let connect = || Client::connect_with(&tls, port, TIMEOUT).expect("connected");
                let (mut client, key) = (connect(), format!("{port}:{keeps}"));
                while !stop.load(Ordering::Relaxed) {
                    let count = done.fetch_add(1, Ordering::Relaxed) as i64 + 1;
                    let reply = client.query(&["INCR", &key]).expect("a reply");
                    assert_eq!(reply, Reply::Integer(count));
                    if !keeps {
                        client = connect();
                    }
                }
            };
            (seen, std::thread::spawn(work))
        };
        let pairs = ports
            .iter()
            .map(|port| [client(*port, true), client(*port, false)]);
        let clients = pairs.flatten().collect();
        Self { stop, clients }
    }

    /// Waits until each has had some more answers.
    fn goes_on(&self) {
        for (done, thread) in &self.clients {
            let before = done.load(Ordering::Relaxed);
            wait_for("more answers", || {
                assert!(!thread.is_finished(), "a request has failed");
                (done.load(Ordering::Relaxed) > before + 3).then_some(())
            });
        }
    }

    fn end(self) {
        self.stop.store(true, Ordering::Relaxed);
        for (_, thread) in self.clients {
            thread.join().expect("no request has failed");
        }
    }
}

fn change_secret(stage: &Stage, file: &Path) {
    let cluster = format!("--cluster=127.0.0.1:{}", stage.port + 201);
    let (ca, to) = (
        format!("--tls-ca={}", stage.files.path("ca.crt")),
        format!("--to={}", file.display()),
    );
    let said = succeeds(&["ctl", &cluster, &ca, "secret", "change", &to]);
    assert!(
        said.starts_with("the cluster has the secret") && !said.contains("left out"),
        "{said}"
    );
    let kept = fs::read_to_string(stage.files.0.join("../node-2/SECRET")).expect("read");
    assert!(
        kept.contains(fs::read_to_string(file).expect("read").trim())
            && kept.contains("\"other\": null")
    );
}

#[test]
#[ignore = "takes long"]
fn certificates_authority_and_secret_change_under_load_and_no_request_fails() {
    let dir = TempDir::new();
    let stage = Stage::new(&dir);
    let (files, port) = (&stage.files, stage.port);
    let https = [port + 201, port + 202, port + 203, stage.router + 1];
    let logs = ["node-1", "node-2", "node-3", "router"];
    let log =
        |name| fs::read_to_string(dir.path().join(format!("data/{name}.log"))).expect("a log");
    let all_say = |text: &str, times: usize| {
        for name in logs {
            wait_for(text, || {
                (log(name).matches(text).count() >= times).then_some(())
            });
        }
    };
    let (new, authority) = Files::make(dir.path().join("new"));
    let both = fs::read_to_string(files.path("ca.crt")).expect("read") + &authority.cert();
    let only_new = new.client(None);
    new.write("ca.crt", &both);
    let (only_old, tls) = (files.client(None), new.client(None));
    let all = |name: &str| https.map(|http| figure(&tls, http, name));
    let load = Load::start(&tls, &[port + 151, port + 152, stage.router]);
    load.goes_on();
    let resets = || figure(&tls, https[0], "kvorum_peer_resets_total ");
    let resets_before = resets();

    files.write("ca.crt", &both);
    all_say("the TLS files have changed", 1);
    let renewed = authority.issue("renewed", &["127.0.0.1"]).expect("issued");
    files.write("server.crt", &renewed.cert);
    all_say("server.key (--tls-key) does not match", 1);
    assert_eq!(all("kvorum_tls_files_refused "), [1; 4]);
    load.goes_on();
    let expiries = all("kvorum_tls_expiry_time_seconds ");
    files.write("server.key", &renewed.key);
    all_say("the TLS files have changed", 2);
    load.goes_on();
    files.write("ca.crt", &authority.cert());
    all_say("the TLS files have changed", 3);
    load.goes_on();
    change_secret(&stage, &dir.path().join("secret"));
    load.goes_on();
    load.end();

    assert_eq!(all("kvorum_tls_files_refused "), [0; 4]);
    assert_eq!(all("kvorum_tls_handshakes_failed_total "), [0; 4]);
    assert!(all("kvorum_tls_expiry_time_seconds ") > expiries);
    assert_eq!(resets(), resets_before);
    for http in https {
        fetch(&only_new, http, "/healthz").expect("the new certificate");
        fetch(&only_old, http, "/healthz").expect_err("the old one is gone");
    }
    // The others dial a node that returns, and accept it, by the files of now.
    let pid = || fetch_json(&tls, https[1], "/api/v1/status")?["pid"].as_u64();
    let killed = pid().expect("a status");
    signal("-KILL", killed as u32);
    wait_for("its successor", || pid().filter(|pid| *pid != killed));
    wait_for("its links", || {
        (figure(&tls, https[1], "kvorum_peer_links ") == 4).then_some(())
    });
    stage.up.interrupt();
}

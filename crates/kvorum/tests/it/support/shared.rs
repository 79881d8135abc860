//! One cluster for the tests that inject no fault, change no setting and need no fresh counters.
//!
//! They take turns, and each finds no key in database 0. Starting a cluster takes longer than most of them.

use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};

use crate::requests::one_view::cluster;
use crate::requests::routers::Router;
use crate::support::nodes::Node;
use crate::support::process::TempDir;
use crate::support::resp::{Client, Reply};

/// Three nodes with three shards, and two routers.
pub(crate) struct SharedCluster {
    pub(crate) nodes: Vec<Node>,
    /// The one-Redis ports of a router with the secret, of one without, and of the nodes.
    pub(crate) ports: Vec<u16>,
    _routers: [Router; 2],
    dir: TempDir,
    reaper: Child,
}

impl SharedCluster {
    fn start() -> Self {
        let dir = TempDir::new();
        let (nodes, routers, ports) = cluster(&dir);
        let pids = nodes
            .iter()
            .map(Node::pid)
            .chain(routers.iter().map(Router::pid));
        // A static is never dropped. So a shell cleans up when its input closes, at this process's end.
        let reaper = Command::new("sh")
            .args(["-c", r#"read -r _; kill -KILL "$@"; sleep 1; rm -rf "$0""#])
            .arg(dir.path())
            .args(pids.map(|pid| pid.to_string()))
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("a shell");
        Self {
            nodes,
            ports,
            _routers: routers,
            dir,
            reaper,
        }
    }
}

impl Drop for SharedCluster {
    fn drop(&mut self) {
        let _ = self.reaper.kill();
        let _ = self.reaper.wait();
    }
}

/// Runs a test on the cluster. If it fails, the directory stays and the next test gets a new cluster.
pub(crate) fn on_shared_cluster(test: impl FnOnce(&SharedCluster)) {
    static IDLE: Mutex<Option<SharedCluster>> = Mutex::new(None);
    let mut idle = IDLE.lock().unwrap_or_else(PoisonError::into_inner);
    let shared = idle.take().unwrap_or_else(SharedCluster::start);
    println!("the shared cluster is in {}", shared.dir.path().display());
    test(&shared);
    let mut client = Client::connect(shared.ports[0]).expect("connected");
    // FLUSHALL would invalidate everything for the next test's tracking clients.
    let clear =
        "for _, key in ipairs(redis.call('KEYS', '*')) do redis.call('DEL', key) end return 0";
    assert_eq!(
        client.query(&["EVAL", clear, "0"]).expect("a reply"),
        Reply::Integer(0)
    );
    *idle = Some(shared);
}

//! The manifests of `deploy/kubernetes`, run in network namespaces: nothing waits for ever, in whichever
//! order pods start and wherever they come back.

pub(crate) mod network;
pub(crate) mod pods;
mod rollout;

use std::process::Command;
use std::time::Duration;

use kvorum_server::control::client::get;
use kvorum_server::control::status::ProcessStatus;

use crate::clients::libraries::run;
use crate::support::nodes::{Node, cluster};
use crate::support::process::{TempDir, wait_for};
use crate::topology::membership::join;
use crate::topology::moves::layout;
use network::in_namespaces;
use pods::{PASSWORD, Pod, Pods, probe};

/// Repeats a command at a port of a pod until it has this reply.
fn wait_for_reply(pod: &Pod, port: &str, words: &[&str], reply: &str) {
    wait_for(&words.join(" "), || {
        std::thread::sleep(Duration::from_millis(100));
        let mut cli = Command::new("redis-cli");
        cli.args(["-h", &pod.sandbox.address, "-p", port])
            .args(words);
        run(cli.env("REDISCLI_AUTH", PASSWORD))
            .ok()
            .filter(|said| said.trim() == reply)
    });
}

/// Waits until a node runs and has so many members in its cluster, and holds data or none.
fn wait_for_status(node: &Pod, members: usize, has_data: bool) {
    let http = format!("{}:7201", node.sandbox.address);
    wait_for(&format!("{members} members, data: {has_data}"), || {
        let process: ProcessStatus = get(&http, "/api/v1/status").ok()?;
        let found = (process.members.len(), !process.status?.groups.is_empty());
        (found == (members, has_data)).then_some(())
    });
}

#[test]
#[ignore = "needs Redis and network namespaces"]
fn pods_start_in_any_order_and_come_back_at_other_addresses() {
    in_namespaces(|dir, network| {
        let mut pods = Pods::new(dir, network);
        let router = pods.start_router();
        pods.run_init().expect_err("no node runs");
        pods.run_until("livenessProbe");
        assert!(!pods.nodes[&0].passes("readinessProbe"));
        assert!(!router.passes("readinessProbe"));
        pods.run_init().expect("a cluster");
        pods.run_until("readinessProbe");
        // One key in each shard.
        wait_for_reply(
            &router,
            "7379",
            &["MSET", "a", "1", "b", "2", "c", "3"],
            "OK",
        );

        // The last node dials no other: the others must give their dead links up by themselves.
        for lost in [&[2][..], &[0, 1, 2]] {
            for ordinal in lost {
                pods.lose(*ordinal);
            }
            pods.run_until("readinessProbe");
            wait_for_reply(&router, "7379", &["MGET", "a", "b", "c"], "1\n2\n3");
            wait_for_reply(&pods.nodes[&0], "7151", &["MGET", "a", "b", "c"], "1\n2\n3");
        }

        pods.replicas += 1;
        pods.run_until("readinessProbe");
        wait_for_status(&pods.nodes[&3], 4, true);
        let mut ctl = pods.nodes[&0].sandbox.command(env!("CARGO_BIN_EXE_kvorum"));
        run(ctl.args(["ctl", "nodes", "drain", "4"])).expect("drained");
        wait_for_status(&pods.nodes[&3], 4, false);
        pods.run_until("readinessProbe");

        pods.lose_with_volume(3);
        pods.run_until("livenessProbe");
        wait_for_status(&pods.nodes[&3], 5, true);
        pods.run_until("readinessProbe");
        for probe in ["livenessProbe", "readinessProbe"] {
            wait_for("the router's probes", || router.passes(probe).then_some(()));
        }
    });
}

#[test]
fn an_empty_node_is_a_spare_unless_it_stands_in_for_a_lost_one() {
    let dir = TempDir::new();
    let nodes = cluster(&dir, 3);
    let mut node = join(&dir, &nodes, "fourth", &[]);
    let passes = |node: &Node, path| probe(&node.http(), path);
    wait_for("a spare", || {
        passes(&node, "/readyz?allow=spare").then_some(())
    });
    assert!(!passes(&node, "/readyz"));
    node.kill();
    std::fs::remove_dir_all(&node.dir).expect("removed");
    node.restart();
    wait_for("the cluster's layout", || {
        layout(&node).filter(|known| known.nodes.len() == 5)
    });
    assert!(!passes(&node, "/readyz?allow=spare"));
}

//! The pods of the Helm chart, run in network namespaces: nothing waits for ever, in whichever order pods
//! start and wherever they come back.

pub(crate) mod network;
pub(crate) mod pods;
mod rollout;

use std::fs;
use std::process::Command;
use std::time::Duration;

use kvorum_server::control::client::get;
use kvorum_server::control::status::ProcessStatus;
use kvorum_tls::authority::Authority;

use crate::clients::libraries::run;
use crate::support::nodes::{Node, cluster};
use crate::support::process::{TempDir, wait_for};
use crate::support::resp::is_refusal;
use crate::topology::membership::join;
use crate::topology::moves::layout;
use network::in_namespaces;
use pods::{PASSWORD, Pod, Pods, probe};

/// Repeats an idempotent command at a port of a pod until it is served. The reply must then be this one.
fn wait_for_reply(pod: &Pod, port: &str, words: &[&str], reply: &str) {
    let said = wait_for(&words.join(" "), || {
        std::thread::sleep(Duration::from_millis(100));
        let mut cli = Command::new("redis-cli");
        cli.args(["-h", &pod.sandbox.address, "-p", port])
            .args(words);
        run(cli.env("REDISCLI_AUTH", PASSWORD))
            .ok()
            .filter(|said| !is_refusal(said) && !said.starts_with("UNKNOWN "))
    });
    assert_eq!(said.trim(), reply);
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
#[ignore = "needs Redis, Helm and network namespaces"]
fn pods_start_in_any_order_and_come_back_at_other_addresses() {
    in_namespaces(|dir, network| {
        let mut pods = Pods::new(dir, network, "");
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
        run(&mut pods.nodes[&0].exec(["ctl", "nodes", "drain", "4"])).expect("drained");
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
#[ignore = "needs Redis, Helm and network namespaces"]
fn pods_with_tls_know_their_places_and_write_backups_and_a_journal() {
    in_namespaces(|dir, network| {
        let authority = Authority::new("test").expect("an authority");
        let names = ["*.kvorum-nodes.shop.svc", "127.0.0.1"];
        let issued = authority.issue("kvorum", &names).expect("a certificate");
        fs::create_dir(dir.join("tls")).expect("a folder");
        for (name, text) in [
            ("tls/ca.crt", authority.cert()),
            ("tls/tls.crt", issued.cert),
            ("tls/tls.key", issued.key),
        ] {
            fs::write(dir.join(name), text).expect("written");
        }
        let values = "tls.secret=certificate,nodes.zones=true,init.shards=1,journal.every=1s,\
            backup.claim=shared,backup.keepHourly=24,backup.keepDaily=7,backup.keepWeekly=4";
        let mut pods = Pods::new(dir, network, values);
        let router = pods.start_router();
        pods.run_until("livenessProbe");
        pods.run_init().expect("a cluster");
        pods.run_until("readinessProbe");
        let path = |name| dir.join(name).display().to_string();
        let (ca, backups) = (path("tls/ca.crt"), path("backups/kvorum"));
        let wait_for_ctl = |pod: &Pod, words: &[&str], part: &str| {
            wait_for(part, || {
                std::thread::sleep(Duration::from_millis(200));
                let said = run(pod.exec(["ctl"]).args(words));
                said.ok().filter(|said| said.contains(part))
            })
        };

        let node = &pods.nodes[&0];
        wait_for_ctl(node, &["backup", "list", "--from", &backups], "full");
        let set = ["--tls", "--cacert", &ca, "SET", "greeting", "hello"];
        wait_for_reply(&router, "7379", &set, "OK");
        let changes = ["changes", "--from", &backups];
        wait_for_ctl(node, &changes, r#"["SET","greeting","hello"]"#);
        run(&mut node.hook()).expect("it can stop");

        pods.replicas += 1;
        pods.run_until("readinessProbe");
        for place in ["machine-of-kvorum-3", "zone-of-kvorum-3"] {
            wait_for_ctl(&pods.nodes[&0], &["nodes", "list", "--json"], place);
        }
        run(&mut pods.nodes[&0].exec(["ctl", "nodes", "drain", "4"])).expect("drained");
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
    fs::remove_dir_all(&node.dir).expect("removed");
    node.restart();
    wait_for("the cluster's layout", || {
        layout(&node).filter(|known| known.nodes.len() == 5)
    });
    assert!(!passes(&node, "/readyz?allow=spare"));
}

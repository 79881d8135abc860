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
        let mut pods = Pods::new(dir, network, "init.shards=3");
        let router = pods.start_router();
        pods.run_init().expect_err("no node runs");
        pods.run_until("livenessProbe");
        assert!(!pods.nodes[&0].passes("readinessProbe"));
        assert!(!router.passes("readinessProbe"));
        run(&mut pods.nodes[&0].hook()).expect("a pod without a cluster can stop");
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
#[ignore = "needs Redis, Helm and network namespaces"]
fn clients_get_no_error_while_restarted_pods_have_stale_names() {
    in_namespaces(|dir, network| {
        let mut pods = Pods::new(dir, network, "init.shards=3");
        let router = pods.start_router();
        pods.run_until("livenessProbe");
        pods.run_init().expect("a cluster");
        pods.run_until("readinessProbe");
        wait_for_reply(
            &router,
            "7379",
            &["MSET", "a", "0", "b", "0", "c", "0"],
            "OK",
        );
        let url = format!("redis://:{PASSWORD}@{}:7379", router.sandbox.address);
        let mut client = redis::Client::open(url).unwrap().get_connection().unwrap();
        let mut count = 0;
        let mut count_up = || {
            count += 1;
            for key in ["a", "b", "c"] {
                assert_eq!(redis::cmd("INCR").arg(key).query(&mut client), Ok(count));
            }
        };
        // The first pod dials both others, and the second only the third.
        for ordinal in [0, 1] {
            pods.is_dns_stale = true;
            pods.delete(ordinal);
            count_up();
            pods.run_until("readinessProbe");
            let http = format!("{}:7201", pods.nodes[&ordinal].sandbox.address);
            wait_for("its primary to return", || {
                count_up();
                let status = get::<ProcessStatus>(&http, "/api/v1/status").ok()?.status?;
                status
                    .groups
                    .iter()
                    .any(|group| group.role == "leader")
                    .then_some(())
            });
            (0..20).for_each(|_| count_up());
            pods.is_dns_stale = false;
            pods.run_until("readinessProbe");
        }
    });
}

#[test]
#[ignore = "needs Redis, Helm and network namespaces"]
fn probes_and_hooks_work_with_a_login_over_ipv6_and_after_a_removal() {
    in_namespaces(|dir, network| {
        let values = "ipv6=true,nodes.count=5,init.shards=5,nodes.args={--http-login}";
        let mut pods = Pods::new(dir, network, values);
        pods.run_until("livenessProbe");
        pods.run_init().expect("a cluster");
        pods.run_until("readinessProbe");
        let node = &pods.nodes[&0];
        wait_for_reply(node, "7151", &["ACL", "SETUSER", "default", "off"], "OK");
        let ctl = |words: &[&str]| run(node.exec(["ctl", "--cluster", "[::1]:7201"]).args(words));
        ctl(&["nodes", "drain", "5"]).expect("drained");
        wait_for("the removal", || ctl(&["nodes", "remove", "5"]).ok());
        run(&mut node.hook()).expect("it can stop");
        run(&mut pods.nodes[&4].hook()).expect("a removed pod can stop");
    });
}

#[test]
#[ignore = "takes long"]
fn a_node_passes_the_charts_probe_beside_a_shard_without_a_majority() {
    let dir = TempDir::new();
    let mut nodes = crate::support::nodes::cluster_of(&dir, 5, 5, |_| Vec::new(), &[]);
    let http = nodes[0].http();
    let voters = nodes[0].group().expect("a replica").voters;
    for voter in voters.into_iter().filter(|voter| *voter != 1) {
        nodes[voter as usize - 1].kill();
    }
    wait_for("the outage", || {
        (!probe(&http, "/readyz?allow=spare")).then_some(())
    });
    wait_for("the probe", || {
        probe(&http, "/readyz?allow=spare&allow=partial").then_some(())
    });
    nodes[1..].iter_mut().for_each(Node::kill);
    wait_for("a node that is cut off", || {
        (!probe(&http, "/readyz?allow=partial")).then_some(())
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
    // Otherwise the cluster would soon remove the lost node.
    crate::topology::moves::orders(&nodes, &["nodes", "drain", "4"]);
    fs::remove_dir_all(&node.dir).expect("removed");
    node.restart();
    wait_for("the cluster's layout", || {
        layout(&node).filter(|known| known.nodes.len() == 5)
    });
    assert!(!passes(&node, "/readyz?allow=spare"));
}

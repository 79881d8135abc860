//! An upgrade is held, undone and finished.

use std::path::Path;

use kvorum_kv::LEVEL_MAX;
use serde_json::Value;

use super::data::released;
use super::upgrade::{assert_equal_replicas, replace};
use crate::clients::libraries::run;
use crate::operations::node_states::wait_for_status;
use crate::requests::routers::Router;
use crate::support::load::{Load, Manner};
use crate::support::nodes::{Node, cluster_with};
use crate::support::pipelines::Pipelines;
use crate::support::process::{BUILT, TIMEOUT, TempDir, command_for, free_port, refused, wait_for};
use crate::support::resp::{bulk, ok};
use crate::support::retry::eventually;
use crate::topology::moves::{ctl, orders, wait_until_settled};

/// The previous release, and its level.
const RELEASE: &str = "0.6.0";
const LEVEL: u32 = 6;

const FLAG: &str = "KVORUM_HOLD_UPGRADE";

/// Three nodes of the previous release with three shards, which take snapshots early.
pub(crate) fn start(dir: &TempDir) -> [Node; 3] {
    let (port, old) = (free_port(3), released(RELEASE));
    let small = [("KVORUM_TEST_SEGMENT_BYTES", "262144")];
    let nodes = [0, 1, 2].map(|number| {
        let dir = dir.path().join(format!("node-{number}"));
        Node::start_binary(&old, dir, port + number, &[], &small)
    });
    let all = nodes.each_ref().map(Node::http).join(",");
    run(&mut command_for(&old, &["ctl", "init", "--nodes", &all])).expect("a cluster");
    nodes.iter().for_each(Node::wait_until_ready);
    wait_for("the release's level", || {
        (upgrade(&nodes, "status")["finished"] == true).then_some(())
    });
    nodes
}

fn upgrade(nodes: &[Node], verb: &str) -> Value {
    serde_json::from_str(&orders(nodes, &["upgrade", verb, "--json"])).expect("JSON")
}

fn assert_state(report: &Value, held: bool, level: u32) {
    assert!(
        report["held"] == held && report["level"] == level,
        "{report}"
    );
}

/// Writes until every replica has taken another snapshot.
fn take_snapshots(nodes: &[Node]) {
    let indexes = || {
        let statuses = nodes.iter().filter_map(|node| node.status()?.status);
        let groups = statuses.flat_map(|status| status.groups);
        Vec::from_iter(groups.map(|group| group.snapshot_index))
    };
    let (before, value) = (indexes(), "x".repeat(50_000));
    assert_eq!(before.len(), 9);
    wait_for("a snapshot at each replica", || {
        for key in ["{a}large", "{b}large", "{c}large"] {
            assert_eq!(
                eventually(nodes[0].redis_port(), &["SET", key, &value]),
                ok()
            );
        }
        let now = indexes();
        (now.len() == 9 && now.iter().zip(&before).all(|(now, before)| now > before)).then_some(())
    });
}

#[test]
#[ignore = "needs the released programs"]
fn a_held_upgrade_of_0_6_0_is_undone_under_load() {
    let (dir, old) = (TempDir::new(), released(RELEASE));
    let mut nodes = start(&dir);
    let router = Router::start_binary(&old, &dir, &nodes, &[]);
    let manner = Manner {
        timeout: TIMEOUT,
        ..Manner::default()
    };
    let load = Load::start(&[router.port], &[manner]);
    let new_router = Router::start(&dir, &nodes, &[]);
    let pipelines = Pipelines::start(&[router.port, new_router.port]);
    for node in &mut nodes {
        node.environment.push((FLAG.into(), "true".into()));
        replace(node, Path::new(BUILT), &load);
    }
    let held = format!("The upgrade to level {LEVEL_MAX} is held");
    wait_for_status(&nodes[0].http(), &[&held]);
    assert_eq!(
        eventually(router.port, &["JSON.SET", "document", "$", "[1]"]),
        ok()
    );
    take_snapshots(&nodes);
    let backups = dir.path().join("backups");
    let backups = backups.to_str().expect("a path");
    orders(&nodes, &["backup", "--to", backups]);
    assert_state(&upgrade(&nodes, "status"), true, LEVEL);

    for node in &mut nodes {
        replace(node, &old, &load);
    }
    pipelines.finish();
    let told = load.finish();
    assert!(
        told.complaints().is_empty() && told.unknown() == 0,
        "{told:?}"
    );
    told.judge(&[router.port]);
    assert_equal_replicas(&nodes);
    assert_eq!(
        eventually(router.port, &["JSON.GET", "document"]),
        bulk("[1]")
    );
    run(&mut command_for(
        &old,
        &["ctl", "backup", "verify", "--from", backups],
    ))
    .expect("a readable backup");
}

#[test]
#[ignore = "needs the released programs"]
fn an_order_holds_an_upgrade_of_0_6_0_until_it_is_finished() {
    let dir = TempDir::new();
    let mut nodes = start(&dir);
    let restart = |nodes: &mut [Node]| {
        nodes.iter_mut().for_each(Node::kill);
        for node in nodes.iter_mut() {
            node.binary = BUILT.into();
            node.restart();
        }
        nodes.iter().for_each(Node::wait_until_ready);
    };
    assert_state(&upgrade(&nodes, "status"), false, LEVEL);
    assert_state(&upgrade(&nodes, "hold"), true, LEVEL);
    assert_state(&upgrade(&nodes, "status"), true, LEVEL);
    restart(&mut nodes[..1]);
    let finish = ctl(&nodes, &["upgrade", "finish"]);
    let said = refused(&Vec::from_iter(finish.iter().map(String::as_str)));
    assert!(said.contains(&format!("still runs {RELEASE}")), "{said}");

    restart(&mut nodes);
    // A new shard begins at the first level, and must stop at the held one.
    orders(&nodes, &["shards", "add"]);
    wait_until_settled(&nodes);
    assert_state(&upgrade(&nodes, "status"), true, LEVEL);

    // The order to finish overrides the flag.
    nodes[0].environment.push((FLAG.into(), "true".into()));
    restart(&mut nodes[..1]);
    let report = upgrade(&nodes, "finish");
    assert_state(&report, false, LEVEL_MAX);
    assert_eq!(report["finished"], true);
}

#[test]
fn a_new_cluster_has_the_newest_level_despite_the_flag_and_can_hold_its_next_upgrade() {
    let dir = TempDir::new();
    let nodes = cluster_with(&dir, 1, |_| vec!["--hold-upgrade".to_owned()], &[]);
    assert_state(&upgrade(&nodes, "status"), true, LEVEL_MAX);
    assert_state(&upgrade(&nodes, "finish"), false, LEVEL_MAX);
    let said = orders(&nodes, &["upgrade", "hold"]);
    assert!(said.contains("for the next upgrade"), "{said}");
    assert_state(&upgrade(&nodes, "status"), true, LEVEL_MAX);
    assert_state(&upgrade(&nodes, "finish"), false, LEVEL_MAX);
}

//! The commands that show and set balancing.

use kvorum_server::control::health::Facts;
use kvorum_server::control::status::ProcessStatus;
use kvorum_server::control::status::recent::{RecentLoad, WINDOW_MS};
use serde_json::{Value, json};

use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TempDir, succeeds, wait_for};
use crate::support::resp::{Reply, ask};
use crate::topology::moves::{layout, orders, wait_until_settled};

fn status(node: &Node) -> Value {
    let nodes = std::slice::from_ref(node);
    serde_json::from_str(&orders(nodes, &["balance", "status", "--json"])).expect("JSON")
}

/// Waits until every node shows this value in a field of the status.
fn wait_for_field(nodes: &[Node], field: &str, value: &Value) {
    wait_for(&format!("{field} to be {value}"), || {
        (nodes.iter().all(|node| status(node)[field] == *value)).then_some(())
    });
}

/// Runs a load for a second, and returns the nodes' statuses once their recent load includes it.
fn after_load(nodes: &[Node], flags: &str) -> Vec<ProcessStatus> {
    let line = format!("bench run --seconds 1 --clients 6 --keys 1000 {flags}");
    succeeds(&line.split(' ').collect::<Vec<_>>());
    let caught_up = |node: &Node| {
        let uptime_ms = |process: &ProcessStatus| Some(process.status.as_ref()?.uptime_ms);
        let ended_ms = wait_for("a status", || uptime_ms(&node.status()?));
        wait_for("the recent load", || {
            let process = node.status()?;
            (process.status.as_ref()?.recent?.elapsed_ms > ended_ms + 1000).then_some(process)
        })
    };
    nodes.iter().map(caught_up).collect()
}

fn recent_sum(processes: &[ProcessStatus], of: fn(RecentLoad) -> u64) -> u64 {
    let loads = processes.iter().filter_map(|it| it.status.as_ref()?.recent);
    loads.map(of).sum()
}

#[test]
#[ignore = "takes long"]
fn the_note_for_one_redis_load_has_a_command_that_merges_the_shards() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    wait_until_settled(&nodes);
    let direct = format!("--cluster --fill --address 127.0.0.1:{}", nodes[0].port);
    let before = after_load(&nodes, &direct);
    let requests = |processes: &[ProcessStatus]| recent_sum(processes, |it| it.requests);
    let routed = |processes: &[ProcessStatus]| recent_sum(processes, |it| it.one_redis_requests);
    assert!(requests(&before) >= 1000 && routed(&before) < 100);

    let one_redis = format!("--address 127.0.0.1:{} --load", nodes[1].redis_port());
    let mut last = before;
    for load in ["get", "get-p16", "mget-10", "set-p16", "mset-10", "script"] {
        let now = after_load(&nodes, &format!("{one_redis} {load}"));
        let (all, ours) = (
            requests(&now) - requests(&last),
            routed(&now) - routed(&last),
        );
        assert!(ours > 0 && 2 * ours >= all, "{load}: {ours} of {all}");
        last = now;
    }
    assert!(!orders(&nodes, &["status"]).contains("shards remove"));

    // The same cluster, as it reports itself after minutes of such a load.
    for status in last.iter_mut().flat_map(|process| &mut process.status) {
        status.load.get_or_insert_default().shards = vec![(1, 100), (2, 100), (3, 100)];
        status.recent = Some(RecentLoad {
            elapsed_ms: WINDOW_MS,
            busy_ms: WINDOW_MS,
            requests: 1_000_000,
            one_redis_requests: 1_000_000,
            parallel_steps: 0,
        });
    }
    orders(&nodes, &["shards", "auto", "on"]);
    wait_for_field(&nodes, "auto_shards", &json!(true));
    let settled = wait_for("a layout", || layout(&nodes[0]).filter(|it| it.settled));
    let facts = Facts {
        layout: Some(&settled),
        members: (1..).zip(last.iter().map(Ok)).collect(),
        ..Facts::default()
    };
    let note = facts.fewer_shards_note(&format!("ctl --cluster {}", nodes[0].http()));
    assert_eq!(note.len(), 3, "{note:?}");
    for command in &note[1..] {
        succeeds(&command.split_whitespace().collect::<Vec<_>>());
    }
    wait_for_field(&nodes, "auto_shards", &json!(false));
    wait_until_settled(&nodes);
    wait_for("a single shard", || {
        let shards = layout(&nodes[0])?.shards;
        shards.iter().find(|shard| shard.slots == 16384).map(|_| ())
    });
    let size = ask(nodes[2].redis_port(), &["DBSIZE"]).expect("a reply");
    assert_eq!(size, Reply::Integer(1000));
}

#[test]
fn balancing_is_shown_and_set_through_any_node() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    wait_until_settled(&nodes);
    wait_for_field(&nodes, "mode", &json!("on"));
    wait_for("the load of all nodes", || {
        let said = orders(&nodes[2..], &["balance", "status"]);
        (said.starts_with("on: ") && said.matches("  busy ").count() == 3).then_some(())
    });
    assert!(!orders(&nodes, &["status"]).contains("balanc"));

    assert_eq!(orders(&nodes[1..], &["balance", "off"]), "done\n");
    wait_for_field(&nodes, "mode", &json!("off"));
    assert!(orders(&nodes, &["status"]).contains("balancing by load is off"));

    assert_eq!(status(&nodes[0])["auto_shards"], false);
    orders(&nodes[2..], &["shards", "auto", "on"]);
    wait_for_field(&nodes, "auto_shards", &json!(true));
    assert_eq!(status(&nodes[0])["mode"], "off");

    orders(&nodes, &["primary", "transfer", "shard-1", "2"]);
    wait_for_field(&nodes, "placed_primaries", &json!([1]));
    orders(&nodes, &["shards", "auto", "off"]);
    orders(&nodes, &["balance", "on"]);
    wait_for_field(&nodes, "mode", &json!("on"));
    assert_eq!(status(&nodes[0])["auto_shards"], false);
}

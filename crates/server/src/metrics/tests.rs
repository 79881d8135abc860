//! The pages of nodes and routers, and that the manual has all of their metrics.

use std::collections::BTreeMap;

use kvorum_node::status::CatchUpStatus;

use super::*;
use crate::control::standby::Role;
use crate::control::status::{FollowerStatus, GroupStatus, MoveStatus, NodeStatus};
use crate::router::http::RouterState;

#[test]
fn buckets_are_cumulative() {
    let metrics = Metrics::default();
    for nanos in [60_000, 60_000, 150_000, 9_000_000_000] {
        metrics.synced(512, nanos);
    }
    let mut page = Page::default();
    metrics.write(&mut page);
    has_lines(
        &page.finish(),
        &[
            "kvorum_log_sync_seconds_bucket{le=\"0.00005\"} 0",
            "kvorum_log_sync_seconds_bucket{le=\"0.0001\"} 2",
            "kvorum_log_sync_seconds_bucket{le=\"0.0002\"} 3",
            "kvorum_log_sync_seconds_bucket{le=\"5\"} 3",
            "kvorum_log_sync_seconds_bucket{le=\"+Inf\"} 4",
            "kvorum_log_sync_seconds_count 4",
            "kvorum_log_written_bytes_total 2048",
        ],
    );
}

fn has_lines(text: &str, lines: &[&str]) {
    for line in lines {
        let found = text.lines().any(|found| found == *line);
        assert!(found, "{line} is not in\n{text}");
    }
}

#[test]
fn labels_are_escaped() {
    let mut page = Page::default();
    page.sample("x", &[("a", "q\"\\\n"), ("b", "2")], 1);
    assert_eq!(page.finish(), "x{a=\"q\\\"\\\\\\n\",b=\"2\"} 1\n");
}

/// Returns a node status that produces every metric.
fn node() -> NodeStatus {
    let mut core = kvorum_node::Status::default();
    let mut took_us = kvorum_front::status::Powers::default();
    took_us.note(10, 2);
    took_us.note(100, 3);
    took_us.note(60_000_000, 1);
    core.front
        .commands
        .push(kvorum_front::status::CommandStatus {
            name: "get",
            class: kvorum_front::status::Class::Read,
            done: 6,
            refused: 1,
            unknown: 0,
            failed: 0,
            malformed: 0,
            took_us,
        });
    core.front.refusals.push(("MOVED", 1));
    core.batches.bytes.note(100 << 20, 1);
    NodeStatus {
        groups: vec![GroupStatus {
            group: 3,
            role: "leader".to_owned(),
            last: 9,
            followers: vec![FollowerStatus {
                node: 2,
                matched: 7,
                silent_ms: 30,
                catch_up: Some(CatchUpStatus {
                    done_bytes: 800,
                    left_ms: Some(1500),
                    ..CatchUpStatus::default()
                }),
                ..FollowerStatus::default()
            }],
            ..GroupStatus::default()
        }],
        moves: vec![MoveStatus {
            id: 7,
            from: 3,
            to: 4,
            bytes: 1000,
            sent_bytes: 500,
            since_ms: 1000,
            ..MoveStatus::default()
        }],
        ..NodeStatus::from(&core)
    }
}

#[test]
fn a_node_tells_its_shards_moves_and_commands() {
    let mut page = Page::default();
    node().write_metrics(&mut page);
    has_lines(
        &page.finish(),
        &[
            "kvorum_commands_total{command=\"get\",outcome=\"ok\"} 6",
            "kvorum_commands_total{command=\"get\",outcome=\"refused\"} 1",
            "kvorum_command_seconds_bucket{command=\"get\",le=\"0.000032\"} 2",
            "kvorum_command_seconds_bucket{command=\"get\",le=\"0.000128\"} 5",
            "kvorum_command_seconds_bucket{command=\"get\",le=\"8.388608\"} 5",
            "kvorum_command_seconds_bucket{command=\"get\",le=\"+Inf\"} 6",
            "kvorum_errors_total{reason=\"MOVED\"} 1",
            "kvorum_shard_primary{shard=\"3\"} 1",
            "kvorum_replica_lag_entries{shard=\"3\",node=\"2\"} 2",
            "kvorum_replica_silent_seconds{shard=\"3\",node=\"2\"} 0.03",
            "kvorum_catch_up_done_bytes{shard=\"3\",node=\"2\"} 800",
            "kvorum_catch_up_left_seconds{shard=\"3\",node=\"2\"} 1.5",
            "kvorum_move_bytes_per_second{move=\"7\",from=\"3\",to=\"4\"} 500",
            "kvorum_move_left_seconds{move=\"7\",from=\"3\",to=\"4\"} 1",
            "kvorum_batch_bytes_bucket{le=\"8388608\"} 0",
            "kvorum_batch_bytes_bucket{le=\"+Inf\"} 1",
        ],
    );
}

/// Returns the name and type of each metric family on a page.
fn families(text: &str) -> BTreeMap<&str, &str> {
    let lines = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let pairs: Vec<_> = lines.filter_map(|line| line.split_once(' ')).collect();
    let families: BTreeMap<_, _> = pairs.iter().copied().collect();
    assert_eq!(
        families.len(),
        pairs.len(),
        "a family is there twice: {pairs:?}"
    );
    families
}

/// Returns the name and type of each metric in the manual's tables.
fn documented(manual: &str) -> BTreeMap<&str, &str> {
    let rows = manual.lines().filter_map(|line| line.strip_prefix("| `"));
    let cells = rows.flat_map(|row| {
        let mut cells = row.split('|');
        let names = cells.next().unwrap_or_default().split('`');
        let kind = cells.next().unwrap_or_default().trim();
        let is_ours = |name: &str| name.starts_with("kvorum_") || name.starts_with("process_");
        // Quoted texts with spaces are alert conditions, not metric names.
        let metrics = names.filter(move |name| is_ours(name) && !name.contains(' '));
        metrics.map(move |name| (name, kind))
    });
    cells.collect()
}

#[test]
fn the_manual_has_every_metric_and_no_other() {
    let (mut of_node, mut of_router) = (Page::default(), Page::default());
    of_node.family("kvorum_ready", "", Kind::Gauge);
    Metrics::default().write(&mut of_node);
    node().write_metrics(&mut of_node);
    process::write(&mut of_node);
    crate::control::health::write_metrics(&[], &mut of_node);
    crate::control::data::balance::Balance::default().write_metrics(&mut of_node);
    let router = RouterState::new(false);
    router.publish(kvorum_front::Status::default(), Role::default());
    router.write_metrics(&mut of_router);
    let (of_node, of_router) = (of_node.finish(), of_router.finish());
    let mut written = families(&of_node);
    written.extend(families(&of_router));
    // In OpenMetrics a counter's family is its name without `_total`, so no other metric may have that name.
    for (name, kind) in &written {
        let family = name.strip_suffix("_total");
        assert_eq!(family.is_some(), *kind == "counter", "{name} is a {kind}");
        assert!(
            family.is_none_or(|family| !written.contains_key(family)),
            "{name}"
        );
    }

    let manual = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operate/metrics.md");
    let manual = std::fs::read_to_string(manual).expect("the manual");
    let documented = documented(&manual);
    let missing: Vec<_> = (written.iter())
        .filter(|(name, kind)| documented.get(*name) != Some(*kind))
        .collect();
    let gone: Vec<_> = (documented.keys())
        .filter(|name| !written.contains_key(*name))
        .collect();
    assert!(
        missing.is_empty(),
        "not in docs/operate/metrics.md, or as another kind: {missing:?}"
    );
    assert!(
        gone.is_empty(),
        "in docs/operate/metrics.md, and no metric: {gone:?}"
    );
}

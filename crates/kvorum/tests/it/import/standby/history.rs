//! A standby takes older data, or none, only with the operator's consent.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::pauses::wait_for_pause;
use super::{answer, assert_has, standby_of, wait_for_mark};
use crate::import::backups::{back_up, is_refused, one_node, restore};
use crate::import::files::text;
use crate::import::journal::{next_mark, source};
use crate::operations::node_states::wait_for_status;
use crate::support::nodes::Node;
use crate::support::process::TempDir;
use crate::topology::moves::orders;

fn write(node: &Node, first: u32, last: u32) {
    let pairs = String::from_iter((first..=last).map(|number| format!(" k{number} v")));
    assert_eq!(answer(node, &format!("MSET{pairs}")), "OK");
}

fn id_of(nodes: &[Node]) -> String {
    nodes[0].status().unwrap().cluster.unwrap()
}

fn replace(place: &Path) -> Vec<&str> {
    vec![
        "standby",
        "follow",
        "--replace",
        "--wait",
        "--from",
        text(place),
    ]
}

fn keys_after_promotion(nodes: &[Node]) -> String {
    orders(nodes, &["standby", "promote", "--allow-split-brain"]);
    answer(&nodes[0], "DBSIZE")
}

fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([from, to])
            .status()
            .unwrap()
            .success()
    );
}

#[test]
#[ignore = "takes long"]
fn a_promoted_cluster_does_not_follow_the_one_that_it_has_replaced() {
    let (east_dir, west_dir) = (TempDir::new(), TempDir::new());
    let places = [&east_dir, &west_dir].map(|dir| dir.path().join("backups"));
    let east = source(&east_dir, 1, &places[0], &[]);
    let west = source(&west_dir, 1, &places[1], &[]);
    write(&east[0], 1, 1000);
    orders(&west, &replace(&places[0]));
    orders(&east, &["standby", "close"]);
    orders(&west, &["standby", "promote", "--planned"]);
    write(&west[0], 1001, 1500);

    let refusal = is_refused(&west, &replace(&places[0]));
    assert_has(
        &refusal,
        &format!("1500 keys of cluster {} at 2", id_of(&west)),
    );
    assert_has(
        &refusal,
        &format!("1000 keys of cluster {} at 2", id_of(&east)),
    );
    assert_eq!(answer(&west[0], "DBSIZE"), "1500");

    // Both true fail-backs need no consent.
    for (old, new, place) in [(&east, &west, &places[1]), (&west, &east, &places[0])] {
        orders(old, &replace(place));
        orders(new, &["standby", "close"]);
        assert_has(
            &orders(old, &["standby", "promote", "--planned"]),
            "no write is lost",
        );
        assert_eq!(answer(&old[0], "DBSIZE"), "1500");
    }
    write(&west[0], 1501, 1600);
    assert_has(
        &is_refused(&west, &replace(&places[0])),
        "add --i-accept-loss",
    );
    orders(
        &west,
        &[&replace(&places[0])[..], &["--i-accept-loss"]].concat(),
    );
    assert_eq!(keys_after_promotion(&west), "1500");
}

#[test]
#[ignore = "takes long"]
fn a_restored_cluster_does_not_follow_the_origin_of_its_backup() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let (place, backups) = (&dir.path().join("journal"), &dir.path().join("backups"));
    let (nodes, other) = (source(&dir, 1, place, &[]), one_node(&other_dir, 1));
    write(&nodes[0], 1, 10);
    back_up(&nodes, backups, &[]);
    restore(&other, backups, &[]);
    assert_has(
        &is_refused(&other, &replace(place)),
        "has taken over from the source",
    );
}

#[test]
#[ignore = "takes long"]
fn an_empty_source_pauses_the_standby_with_its_keys() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let place = &dir.path().join("backups");
    let (nodes, other) = (source(&dir, 1, place, &[]), one_node(&other_dir, 2));
    write(&other[0], 1, 1000);
    for is_kept in [true, false] {
        let said = orders(&other, &replace(place));
        assert_has(&said, "PAUSED: the source is empty. Here are 1000 keys");
        wait_for_pause(&other[0]);
        assert_has(&is_refused(&other, &["standby", "resume"]), "has 0 keys");
        if is_kept {
            orders(&other, &["standby", "cancel"]);
            assert_eq!(answer(&other[0], "DBSIZE"), "1000");
        }
    }
    orders(&other, &["standby", "resume", "--i-accept-loss"]);
    wait_for_mark(&other, next_mark(&nodes));
    assert_eq!(keys_after_promotion(&other), "0");
}

#[test]
#[ignore = "takes long"]
fn a_source_that_was_put_back_pauses_its_standbys_and_a_restart_does_not() {
    let dirs = [TempDir::new(), TempDir::new(), TempDir::new()];
    let (place, old) = (&dirs[0].path().join("backups"), &dirs[0].path().join("old"));
    let mut nodes = source(&dirs[0], 1, place, &[]);
    let mut keeping = standby_of(&dirs[1], 1, place);
    let yielding = standby_of(&dirs[2], 1, place);
    let restart = |nodes: &mut [Node], meanwhile: &dyn Fn(&Path)| {
        nodes[0].kill();
        meanwhile(&nodes[0].dir);
        nodes[0].restart();
        nodes[0].wait_until_ready();
        next_mark(nodes);
    };
    write(&nodes[0], 1, 1000);
    restart(&mut nodes, &|dir| copy(dir, old));
    let stale = &dirs[0].path().join("stale");
    // The journal stands still for the copy.
    nodes[0].signal("-STOP");
    copy(place, stale);
    nodes[0].signal("-CONT");
    write(&nodes[0], 1001, 1300);
    let moment_ms = next_mark(&nodes);
    wait_for_mark(&keeping, moment_ms);
    wait_for_mark(&yielding, moment_ms);
    let from_stale = [&replace(stale)[..], &["--even-if-stopped"]].concat();
    assert_has(&is_refused(&keeping, &from_stale), "has 1000 keys");

    // This standby sleeps through two new spans, and more writes than were lost.
    keeping[0].kill();
    restart(&mut nodes, &|dir| copy(old, dir));
    wait_for_status(
        &yielding[0].http(),
        &["PAUSED", "put back", "Here are 1300 keys", "has 1000 keys"],
    );
    write(&nodes[0], 2001, 3000);
    restart(&mut nodes, &|_| {});
    keeping[0].restart();
    wait_for_pause(&keeping[0]);
    assert_has(&is_refused(&keeping, &replace(place)), "put back");
    assert_eq!(keys_after_promotion(&keeping), "1300");
    orders(&yielding, &["standby", "resume", "--i-accept-loss"]);
    wait_for_mark(&yielding, next_mark(&nodes));
    assert_eq!(keys_after_promotion(&yielding), "2000");
}

#[test]
#[ignore = "takes long"]
fn a_standby_names_the_cluster_that_has_taken_over_its_place() {
    let dirs = [TempDir::new(), TempDir::new(), TempDir::new()];
    let place = &dirs[0].path().join("backups");
    let nodes = source(&dirs[0], 1, place, &[]);
    let standby = standby_of(&dirs[1], 1, place);
    write(&nodes[0], 1, 30);
    wait_for_mark(&standby, next_mark(&nodes));
    let here = format!("30 keys of cluster {}", id_of(&nodes));
    drop(nodes);
    wait_for_status(
        &standby[0].http(),
        &["LATE", "read the whole journal", &here],
    );
    let rebuilt = one_node(&dirs[2], 1);
    write(&rebuilt[0], 1, 20);
    back_up(&rebuilt, place, &["--take-over"]);
    let there = format!("20 keys of cluster {}", id_of(&rebuilt));
    wait_for_status(
        &standby[0].http(),
        &["over the backup location", &here, &there],
    );
}

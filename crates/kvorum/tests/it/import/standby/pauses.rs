//! A standby keeps its data when an operator pauses it, or its source is recovered from a lost majority.

use super::{answer, assert_has, standby_of, wait_for_log, wait_for_mark};
use crate::clients::libraries::run;
use crate::import::backups::is_refused;
use crate::import::files::text;
use crate::import::journal::{next_mark, source};
use crate::releases::data::released;
use crate::support::nodes::Node;
use crate::support::process::{BUILT, TempDir, command_for, free_port, wait_for};
use crate::topology::moves::orders;

pub(super) fn wait_for_pause(node: &Node) {
    wait_for("the pause", || {
        let follower = node.status()?.status?.standby?.follower;
        follower.is_paused.then_some(())
    });
}

#[test]
#[ignore = "takes long"]
fn a_standby_with_more_writes_than_its_recovered_source_stops_and_asks() {
    let dirs = [TempDir::new(), TempDir::new(), TempDir::new()];
    let folder = &dirs[0].path().join("backups");
    let mut nodes = source(&dirs[0], 3, folder, &[]);
    let mut keeping = standby_of(&dirs[1], 1, folder);
    let yielding = standby_of(&dirs[2], 1, folder);
    nodes[0].kill();
    next_mark(&nodes);
    assert_eq!(answer(&nodes[1], "SET lost 1"), "OK");
    let moment_ms = next_mark(&nodes);
    wait_for_mark(&keeping, moment_ms);
    wait_for_mark(&yielding, moment_ms);
    nodes.truncate(1);
    // This standby sleeps through the recovery and the new base.
    keeping[0].kill();
    nodes[0].restart();
    wait_for("the survivor's replicas", || nodes[0].group());
    orders(&nodes, &["recover", "--from-node", "1", "--i-accept-loss"]);
    assert_eq!(answer(&nodes[0], "SET after 1"), "OK");
    assert_eq!(answer(&nodes[0], "EXISTS lost"), "0");
    next_mark(&nodes);
    keeping[0].restart();

    for standby in [&keeping, &yielding] {
        wait_for_pause(&standby[0]);
        wait_for_log(&standby[0], "the source was recovered");
        assert_has(&orders(standby, &["status"]), "the standby is PAUSED");
        let follow = ["standby", "follow", "--from", text(folder)];
        for args in [&["standby", "resume"][..], &follow] {
            assert_has(&is_refused(standby, args), "resume --i-accept-loss");
        }
    }
    orders(&keeping, &["standby", "promote", "--allow-split-brain"]);
    assert_eq!(answer(&keeping[0], "KEYS *"), "lost");
    orders(&yielding, &["standby", "resume", "--i-accept-loss"]);
    wait_for_mark(&yielding, next_mark(&nodes));
    orders(&yielding, &["standby", "promote", "--allow-split-brain"]);
    assert_eq!(answer(&yielding[0], "KEYS *"), "after");
}

#[test]
#[ignore = "takes long"]
fn a_pause_lasts_through_a_restart_and_a_promotion() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let folder = &dir.path().join("backups");
    let nodes = source(&dir, 1, folder, &[]);
    let mut standby = standby_of(&other_dir, 1, folder);
    for verb in ["pause", "resume"] {
        assert_has(&is_refused(&nodes, &["standby", verb]), "not a standby");
        for _ in 0..2 {
            orders(&standby, &["standby", verb]);
        }
    }
    answer(&nodes[0], "SET precious 1");
    wait_for_mark(&standby, next_mark(&nodes));
    assert_has(
        &orders(&standby, &["standby", "pause"]),
        "keeps the source's data of",
    );
    answer(&nodes[0], "FLUSHALL");
    standby[0].kill();
    standby[0].restart();
    wait_for_pause(&standby[0]);
    orders(&nodes, &["standby", "close"]);
    assert_has(&orders(&standby, &["standby", "status"]), "It is paused");
    assert_has(
        &is_refused(&standby, &["standby", "promote", "--planned"]),
        "is paused",
    );
    assert_has(&orders(&standby, &["standby", "promote"]), "later writes");
    assert_eq!(answer(&standby[0], "GET precious"), "1");
}

#[test]
#[ignore = "needs the released programs"]
fn a_standby_of_0_6_0_follows_obeys_a_pause_and_is_upgraded() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let folder = &dir.path().join("backups");
    let nodes = source(&dir, 1, folder, &[]);
    let home = other_dir.path().join("node");
    let old = released("0.6.0");
    let mut standby = [Node::start_binary(&old, home, free_port(1), &[], &[])];
    let init = ["ctl", "init", "--nodes", &standby[0].http(), "--shards=1"];
    run(&mut command_for(&old, &init)).expect("a cluster");
    wait_for("its last level", || {
        standby[0].group().filter(|group| group.level == 6)
    });
    orders(
        &standby,
        &["standby", "follow", "--wait", "--from", text(folder)],
    );
    orders(&standby, &["standby", "pause"]);
    wait_for_pause(&standby[0]);
    orders(&standby, &["standby", "resume"]);
    answer(&nodes[0], "INCR count");
    wait_for_mark(&standby, next_mark(&nodes));
    standby[0].kill();
    standby[0].binary = BUILT.into();
    standby[0].restart();
    answer(&nodes[0], "INCR count");
    wait_for_mark(&standby, next_mark(&nodes));
    drop(nodes);
    orders(&standby, &["standby", "promote"]);
    assert_eq!(answer(&standby[0], "GET count"), "2");
}

//! A busy primary spares a follower on its own machine, unless somebody waits for that one.

use kvorum_base::NodeId;
use kvorum_base::slot::slot_of;
use kvorum_node::{Control, Event};

use crate::budget::{NODES, group, primary};
use crate::host::{Bench, GROUP};

/// Makes five entries in each of three ticks. Gives the node that lacks the last one, if one does.
fn spared(bench: &mut Bench, primary: NodeId) -> Option<NodeId> {
    for _ in 0..3 {
        bench.tick(1);
        for _ in 0..5 {
            bench.send("c", primary, &["INCR n".to_owned()]);
            bench.settle();
        }
    }
    let led = group(bench, primary);
    assert_eq!(led.applied, led.last);
    bench.trace.clear();
    NODES
        .into_iter()
        .find(|id| group(bench, *id).last < led.last)
}

/// With its primary and the spared node.
fn sparing() -> (Bench, NodeId, NodeId) {
    let mut bench = Bench::new();
    bench.make(3);
    let primary = primary(&mut bench);
    let spared = spared(&mut bench, primary).expect("a follower is spared");
    (bench, primary, spared)
}

#[test]
fn a_spared_follower_has_everything_after_a_tick() {
    let (mut bench, primary, spared) = sparing();
    bench.tick(1);
    assert_eq!(group(&bench, spared).applied, group(&bench, primary).last);
}

#[test]
fn followers_on_other_machines_are_not_spared() {
    let mut bench = Bench::new();
    bench.has_many_hosts = true;
    bench.make(3);
    let primary = primary(&mut bench);
    assert_eq!(spared(&mut bench, primary), None);
    assert!(!bench.node(primary).shares_processors());
}

#[test]
fn a_node_shares_processors_only_while_it_writes() {
    let (mut bench, primary, _) = sparing();
    assert!(bench.node(primary).shares_processors());
    bench.tick(3);
    assert!(!bench.node(primary).shares_processors());
}

#[test]
fn nodes_of_one_machine_are_crowded_and_spare_nobody_while_two_shards_write() {
    for has_many_hosts in [false, true] {
        let mut bench = Bench::new();
        (bench.has_many_hosts, bench.second_shard) = (has_many_hosts, Some(slot_of(b"m")));
        bench.make(3);
        bench.tick(300);
        let primary = primary(&mut bench);
        let crowded = |bench: &Bench| NODES.map(|id| bench.node(id).is_crowded());
        for round in 0..15 {
            if round % 5 == 0 {
                bench.tick(1);
            }
            // Two of them only redirect.
            for id in NODES {
                bench.send("c", id, &["INCR n".to_owned(), "INCR m".to_owned()]);
            }
            bench.settle();
        }
        assert_eq!(crowded(&bench), [!has_many_hosts; 3]);
        let lasts = NODES.map(|id| group(&bench, id).last);
        assert_eq!(lasts, [group(&bench, primary).last; 3]);
        bench.tick(3);
        assert_eq!(spared(&mut bench, primary).is_some(), !has_many_hosts);
        assert_eq!(crowded(&bench), [false; 3]);
    }
}

#[test]
fn wait_needs_no_tick_and_pauses_the_sparing() {
    let (mut bench, primary, follower) = sparing();
    bench.send("c", primary, &["WAIT 2 0".to_owned()]);
    bench.settle();
    assert!(bench.trace.contains("c: :2"), "{}", bench.trace);
    assert_eq!(spared(&mut bench, primary), None);
    bench.tick(100);
    assert_eq!(spared(&mut bench, primary), Some(follower));
}

#[test]
fn a_read_at_the_spared_follower_needs_no_tick() {
    let (mut bench, primary, follower) = sparing();
    bench.send("replica-c", follower, &["GET n".to_owned()]);
    bench.settle();
    assert!(bench.trace.contains("replica-c: $2 15"), "{}", bench.trace);
    assert_eq!(spared(&mut bench, primary), None);
}

#[test]
fn the_spared_follower_takes_over_without_a_tick() {
    let (mut bench, primary, spared) = sparing();
    let transfer = Control::Transfer {
        group: GROUP,
        to: Some(spared),
    };
    bench.event(primary, Event::Control(transfer));
    bench.event(primary, Event::EndOfTurn);
    bench.settle();
    assert!(group(&bench, spared).leading);
}

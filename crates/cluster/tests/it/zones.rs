//! Groups are spread over zones and hosts, and stay so while nodes come and go.

use kvorum_base::NodeId;
use kvorum_cluster::{Command, place};

use crate::support::{World, addresses, plan, spread};

/// Six shards on nodes with these zones and hosts, placed without regard to them.
fn world(places: &[(Option<&str>, &str)]) -> World {
    let mut plan = plan(64, places.len() as u64, 6, 3);
    for (node, (zone, host)) in plan.nodes.values_mut().zip(places) {
        node.addresses = addresses(host).in_zone(*zone);
    }
    World::new(&plan)
}

fn three_zones() -> World {
    let places = [
        ("a", "1"),
        ("a", "2"),
        ("b", "3"),
        ("b", "4"),
        ("c", "5"),
        ("c", "6"),
    ];
    world(&places.map(|(zone, host)| (Some(zone), host)))
}

#[test]
fn every_group_is_spread_over_the_zones_and_again_when_one_returns() {
    let mut world = three_zones();
    assert!(!world.state.vital_zones().is_empty());
    for draining in [false, true, false] {
        for node in [5, 6].map(NodeId) {
            world.apply(Command::DrainNode { node, draining });
        }
        world.settle();
        assert_eq!(world.state.vital_zones().is_empty(), !draining);
        assert!(spread(&world.load()) <= 1, "{:?}", world.load());
    }
}

#[test]
fn a_new_shard_gets_a_node_in_each_zone() {
    for mut nodes in place(&three_zones().state, 4, 3) {
        nodes.sort();
        assert!(
            nodes.iter().map(|node| node.get().div_ceil(2)).eq(1..=3),
            "{nodes:?}"
        );
    }
}

#[test]
fn hosts_count_without_zones_and_before_evenness() {
    let mut world = world(&["x", "x", "x", "x", "y", "z"].map(|host| (None, host)));
    assert!(world.state.vital_hosts().into_iter().eq(["x"]));
    world.settle();
    assert!(world.state.vital_hosts().is_empty() && world.state.vital_zones().is_empty());
    assert_eq!([5, 6].map(|node| world.load()[&NodeId(node)]), [6, 6]);
}

#[test]
fn the_first_node_with_a_zone_draws_no_replicas() {
    let mut world = world(&[
        (Some("a"), "1"),
        (None, "2"),
        (None, "3"),
        (None, "4"),
        (None, "5"),
        (None, "6"),
    ]);
    world.settle();
    assert_eq!(spread(&world.load()), 0);
}

//! Groups are spread over zones and hosts, and stay so while nodes come and go.

use kvorum_base::NodeId;
use kvorum_manager::{Command, place};

use crate::support::{World, addresses, plan, spread};

/// Six shards on nodes with these zones and hosts, placed without regard to them.
fn world(placements: &[(Option<&str>, &str)]) -> World {
    let mut plan = plan(64, placements.len() as u64, 6, 3);
    for (node, (zone, host)) in plan.nodes.values_mut().zip(placements) {
        node.addresses = addresses(host).in_zone(*zone);
    }
    World::new(&plan)
}

fn three_zones() -> World {
    let placements = [
        ("a", "1"),
        ("a", "2"),
        ("b", "3"),
        ("b", "4"),
        ("c", "5"),
        ("c", "6"),
    ];
    world(&placements.map(|(zone, host)| (Some(zone), host)))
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

/// Restarts a node on a named host, at the same addresses.
fn reschedule(world: &mut World, node: u64, host: &str) {
    let known = world.state.nodes()[&NodeId(node)].clone();
    world.apply(Command::UpdateNode {
        node: NodeId(node),
        directory: known.directory,
        addresses: known.addresses.on_host(Some(host)),
        capacity: known.capacity,
    });
}

#[test]
fn a_named_host_counts_instead_of_the_address_and_may_change() {
    let mut world = world(&["1", "2", "3", "4", "5", "6"].map(|pod| (None, pod)));
    // Nodes 5 and 6 get no names, so each stays a host of its own.
    for (node, host) in [(1, "x"), (2, "x"), (3, "y"), (4, "y")] {
        reschedule(&mut world, node, host);
    }
    assert!(world.state.vital_hosts().into_iter().eq(["x", "y"]));
    world.settle();
    assert!(world.state.vital_hosts().is_empty());
    reschedule(&mut world, 3, "x");
    assert!(world.state.vital_hosts().into_iter().eq(["x"]));
    world.settle();
    assert!(world.state.vital_hosts().is_empty());
}

#[test]
fn a_node_without_a_name_is_on_the_host_of_its_address() {
    let mut world = world(&["1", "1", "2", "2", "3", "3"].map(|address| (None, address)));
    for (node, host) in [(1, "x"), (3, "y"), (5, "z")] {
        reschedule(&mut world, node, host);
    }
    assert!(world.state.vital_hosts().contains("x"));
    assert!(!world.state.vital_hosts().contains("1"));
    world.settle();
    assert!(world.state.vital_hosts().is_empty());
}

#[test]
fn names_tell_hosts_behind_one_address_apart() {
    let mut world = world(&[(None, "proxy"); 6]);
    for (node, host) in (1..).zip(["x", "x", "y", "y", "z", "z"]) {
        reschedule(&mut world, node, host);
    }
    for draining in [false, true, false] {
        for node in [5, 6].map(NodeId) {
            world.apply(Command::DrainNode { node, draining });
        }
        world.settle();
        assert_eq!(world.state.vital_hosts().is_empty(), !draining);
    }
}

#[test]
fn new_addresses_keep_the_zone_and_the_host() {
    let (mut world, node) = (three_zones(), NodeId(1));
    reschedule(&mut world, 1, "x");
    assert!(!world.state.lacks_addresses(node, &addresses("1")));
    assert!(world.state.lacks_addresses(node, &addresses("new")));
    let moved = world
        .state
        .with_addresses([(node, addresses("new"))].into_iter());
    let moved = &moved.nodes()[&node].addresses;
    assert_eq!(
        (&*moved.peer.host, moved.zone(), moved.host()),
        ("new", Some("a"), "x")
    );
}

//! Full nodes: one more node brings room to all, and what does not fit waits with a reason.

use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{GroupId, NodeId, Slot};
use kvorum_manager::{
    Balancer, Command, Ranges, Settings, ShardRef, SlotRuns, next_commands, wait_for_room,
};

use crate::support::{World, plan, register};

const SLOTS: u16 = 1024;

/// Gives the bytes of the fullest node. Slots have a thousand bytes, unless another size was heard.
fn weigh(world: &mut World) -> u64 {
    let (state, reported) = (&world.state, &mut world.reported);
    for group in state.shards().keys() {
        let bytes = state
            .slots_of(*group)
            .slots()
            .map(|slot| reported.slot_bytes.get(&slot).unwrap_or(&1000))
            .sum();
        reported.group_bytes.insert(*group, bytes);
    }
    let on = |node: &NodeId| {
        let shards = state
            .shards()
            .iter()
            .filter(|(_, shard)| shard.replica_on(*node).is_some());
        shards.map(|(group, _)| reported.group_bytes[group]).sum()
    };
    state.nodes().keys().map(on).max().unwrap()
}

fn settle(world: &mut World) -> u64 {
    for _ in 0..2000 {
        world.elect();
        let fullest = weigh(world);
        let (state, reported) = (&world.state, &world.reported);
        let mut commands = next_commands(state, reported);
        let is_idle = commands.is_empty();
        commands.extend(Balancer::default().next_command(
            state,
            reported,
            Ranges::default,
            is_idle,
            0,
        ));
        let has_planned = !commands.is_empty();
        commands
            .into_iter()
            .for_each(|command| drop(world.apply(command)));
        if !(world.obey() | world.receive() | has_planned) {
            return fullest;
        }
    }
    panic!("it never comes to rest");
}

/// Sets all limits to what the fullest node has.
fn fill(world: &mut World) -> u64 {
    let limit = settle(world);
    world.reported.memory_limits = (1..20).map(|node| (NodeId(node), limit)).collect();
    limit
}

#[test]
fn one_more_node_brings_room_to_every_node() {
    for (nodes, shards, shards_after) in [(3, 1, 4), (3, 3, 4), (4, 4, 5), (3, 8, 8), (6, 2, 7)] {
        let mut world = World::new(&plan(SLOTS, nodes, shards, 3));
        world.begin_balancing(false);
        let limit = fill(&mut world);
        assert_eq!(
            (settle(&mut world), world.state.newest().shards.len() as u64),
            (limit, shards)
        );
        world.apply(register(777, "new"));
        let fullest = settle(&mut world);
        assert!(
            fullest <= limit * nodes / (nodes + 1) * 101 / 100,
            "{nodes} nodes, {shards} shards: {fullest} of {limit}"
        );
        assert_eq!(world.state.newest().shards.len(), shards_after);
    }
}

#[test]
fn heavy_slots_leave_a_full_node() {
    let mut world = World::new(&plan(SLOTS, 4, 4, 3));
    world.begin_balancing(false);
    world.reported.slot_bytes = (0..20).map(|slot| (Slot(slot), 1 << 20)).collect();
    let limit = fill(&mut world);
    assert!(settle(&mut world) < limit * 85 / 100);
}

#[test]
fn heavy_slots_make_room_for_slots_that_wait() {
    for to in 2..=4 {
        let mut world = World::new(&plan(SLOTS, 4, 4, 3));
        world.begin_balancing(false);
        world.reported.slot_bytes = (0..20).map(|slot| (Slot(slot), 1 << 20)).collect();
        let limit = fill(&mut world);
        world.apply(Command::Assign {
            slots: SlotRuns::of_runs([(256, SLOTS - 1)]),
            shard: ShardRef::Group(GroupId(to)),
        });
        assert!(settle(&mut world) < limit, "to shard {to}");
        assert_eq!(wait_for_room(&world.state, &world.reported), None);
    }
}

#[test]
fn slots_that_do_not_fit_wait_and_the_plan_says_why() {
    let mut world = World::new(&plan(SLOTS, 2, 2, 1));
    fill(&mut world);
    world.apply(Command::Assign {
        slots: SlotRuns::of_runs([(0, 9)]),
        shard: ShardRef::Group(GroupId(2)),
    });
    assert_eq!(next_commands(&world.state, &world.reported), []);
    let why = "node 2 lacks the memory for 10 slots that move from shard 1 to shard 2";
    assert_eq!(
        wait_for_room(&world.state, &world.reported).as_deref(),
        Some(why)
    );
    world.reported.memory_limits.clear();
    settle(&mut world);
    assert_eq!(
        (
            world.state.owner(Slot(9)),
            wait_for_room(&world.state, &world.reported)
        ),
        (Some(GroupId(2)), None)
    );
}

#[test]
fn a_node_that_joins_is_no_reason_for_a_shard() {
    let mut world = World::new(&plan(SLOTS, 3, 1, 3));
    world.begin_balancing(true);
    for directory in 777..780 {
        world.apply(register(directory, &format!("host-{directory}")));
        settle(&mut world);
        assert_eq!(world.state.newest().shards.len(), 1);
    }
}

#[test]
fn auto_can_be_turned_on_later_and_leaves_an_operators_slots() {
    let mut world = World::new(&plan(SLOTS, 4, 1, 3));
    world.begin_balancing(false);
    world.reported.slot_bytes = (0..SLOTS).map(|slot| (Slot(slot), 6 << 20)).collect();
    let placed = SlotRuns::run(900, 1023);
    world.apply(Command::Assign {
        slots: placed.clone(),
        shard: ShardRef::Group(GroupId(1)),
    });
    settle(&mut world);
    assert_eq!(world.state.newest().shards.len(), 1);
    world.apply(Command::SetBalancing {
        is_on: None,
        adds_shards: Some(true),
    });
    settle(&mut world);
    assert_eq!(world.state.newest().shards.len(), 2);
    assert_eq!(world.state.slots_of(GroupId(2)), SlotRuns::run(512, 899));
    assert_eq!(world.state.together().placed, placed);
}

#[test]
fn small_shards_take_slots_from_a_large_one() {
    let mut world = World::new(&plan(SLOTS, 3, 3, 3));
    let (slots, shard) = (SlotRuns::run(0, SLOTS - 1), ShardRef::Group(GroupId(1)));
    world.apply(Command::Assign {
        slots: slots.clone(),
        shard,
    });
    world.apply(Command::BeginBalancing {
        is_on: true,
        adds_shards: true,
        ranges: slots,
    });
    world.reported.slot_bytes = (0..SLOTS).map(|slot| (Slot(slot), 10 << 20)).collect();
    settle(&mut world);
    assert!(
        world
            .reported
            .group_bytes
            .values()
            .all(|bytes| *bytes <= 4 << 30)
    );
    assert_eq!(world.state.newest().shards.len(), 3);
}

/// Four shards on four nodes, of which one node is full. Shard 3 has 509 slots, and shard 4 has three.
fn full_with_a_small_shard() -> (World, u64) {
    let mut world = World::new(&plan(SLOTS, 4, 4, 3));
    let (slots, shard) = (SlotRuns::run(771, SLOTS - 1), ShardRef::Group(GroupId(3)));
    world.apply(Command::Assign {
        slots: slots.clone(),
        shard,
    });
    world.apply(Command::BeginBalancing {
        is_on: true,
        adds_shards: false,
        ranges: slots,
    });
    let limit = fill(&mut world);
    (world, limit)
}

#[test]
fn a_small_shard_takes_slots_from_a_full_node() {
    let (mut world, limit) = full_with_a_small_shard();
    assert!(settle(&mut world) < limit * 80 / 100);
    assert_eq!(world.state.newest().shards.len(), 4);
}

#[test]
fn a_small_shard_takes_no_more_slots_than_its_nodes_have_room_for() {
    let (mut world, _) = full_with_a_small_shard();
    let source = &world.state.shards()[&GroupId(3)];
    let mut nodes = world.state.nodes().keys();
    let gaining = *nodes.find(|it| source.replica_on(**it).is_none()).unwrap();
    // It has 515 slots, and 546 are 84 % of its limit.
    world.reported.memory_limits.insert(gaining, 650_000);
    let (state, reported) = (&world.state, &world.reported);
    let step = Balancer::default().next_command(state, reported, Ranges::default, true, 0);
    world.apply(step.unwrap());
    assert_eq!(world.state.newest().slots_of(GroupId(4)).len(), 3 + 31);
}

#[test]
fn a_cluster_that_is_to_grow_gets_shards_for_its_size() {
    for (grows, gibibytes, count) in [(true, 4, 1), (true, 10, 3), (false, 10, 1)] {
        let mut world = World::new(&plan(SLOTS, 3, 1, 3));
        world.begin_balancing(grows);
        world.reported.slot_bytes = (0..SLOTS)
            .map(|slot| (Slot(slot), gibibytes << 20))
            .collect();
        settle(&mut world);
        assert_eq!(world.state.newest().shards.len(), count);
    }
}

#[test]
fn a_larger_cluster_moves_more_at_once() {
    for (nodes, expected) in [(3, 4), (30, 20)] {
        let mut world = World::new(&plan(SLOT_COUNT, nodes, nodes, 3));
        let settings = Settings::PER_NODE;
        world.apply(Command::Configure { settings });
        // The shards 1, 7, 13 and so on give their slots to a shard that shares no node with the other pairs.
        for from in (1..=nodes).step_by(6) {
            let slots = SlotRuns::of_slots(world.state.slots_of(GroupId(from)).slots());
            let shard = ShardRef::Group(GroupId(from + 2));
            world.apply(Command::Assign { slots, shard });
        }
        for _ in 0..2 {
            for command in next_commands(&world.state, &world.reported) {
                world.apply(command);
            }
        }
        assert_eq!(world.state.moves().len(), expected);
    }
}

#[test]
fn each_new_node_receives_a_few_replicas_at_once() {
    for joining in [1, 3] {
        let mut world = World::new(&plan(SLOTS, 4, 40, 3));
        let settings = Settings::PER_NODE;
        world.apply(Command::Configure { settings });
        for directory in 0..joining {
            world.apply(register(directory + 777, &format!("host-{directory}")));
        }
        for _ in 0..2 {
            for command in next_commands(&world.state, &world.reported) {
                world.apply(command);
            }
        }
        let changing = world
            .state
            .shards()
            .values()
            .filter(|shard| shard.change.is_some());
        assert_eq!(changing.count() as u64, 4 * joining);
    }
}

#[test]
fn a_full_cache_is_rebuilt_on_a_node_of_about_the_same_size() {
    // The limit of the new node, the evictable part of the shard, and whether the node gets a replica.
    for (limit, evictable, is_placed) in [
        (1_050_000, 1_024_000, true),
        (1_050_000, 50_000, true),
        (1_000_000, 1_024_000, true),
        (1_000_000, 50_000, false),
        (900_000, 1_024_000, false),
    ] {
        let mut world = World::new(&plan(SLOTS, 3, 1, 3));
        settle(&mut world);
        for node in (1..=3).map(NodeId) {
            world.reported.memory_limits.insert(node, 1_050_000);
            world.reported.evictable_bytes.insert(node, evictable);
        }
        world.reported.memory_limits.insert(NodeId(4), limit);
        world.apply(register(777, "new"));
        let (node, draining) = (NodeId(1), true);
        world.apply(Command::DrainNode { node, draining });
        settle(&mut world);
        let replica = world.state.shards()[&GroupId(1)].replica_on(NodeId(4));
        assert_eq!(replica.is_some(), is_placed, "{limit}, {evictable}");
    }
}

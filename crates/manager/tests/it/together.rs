//! Slots that meet come together, and stay so through whatever operators do.

use std::collections::BTreeSet;

use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{GroupId, Index, NodeId, Prng, Slot};
use kvorum_manager::limits::{BUNDLE_SLOTS_MAX, BUNDLED_SLOTS_MAX};
use kvorum_manager::{
    Command, Evidence, NewShard, Plan, Reason, Refusal, Reply, ShardRef, SlotRuns, State,
    next_commands,
};

use crate::support::{World, plan};

const OFTEN: Reason = Reason::Often { per_second: 50 };

/// Three shards with slots 0-199, 200-399 and 400-599.
fn world() -> World {
    begun(&plan(600, 3, 3, 3))
}

fn begun(plan: &Plan) -> World {
    let mut world = World::new(plan);
    world.apply(Command::BeginTogether);
    world
}

fn hear(world: &mut World, pairs: &[(u16, u16)]) {
    for (one, other) in pairs {
        let pair = (Slot(*one), Slot(*other));
        world.reported.receive_meeting(pair.0, pair.1, OFTEN);
    }
}

/// The meetings go on for good: a world that swings never settles.
fn meet(world: &mut World, pairs: &[(u16, u16)]) {
    hear(world, pairs);
    world.settle();
}

fn owners<const N: usize>(world: &World, slots: [u16; N]) -> [u64; N] {
    slots.map(|slot| world.state.owner(Slot(slot)).expect("a shard").get())
}

fn bundles(world: &World) -> Vec<String> {
    let bundles = world.state.together().bundles.iter();
    bundles.map(|bundle| bundle.slots.to_string()).collect()
}

fn assign(slot: u16, shard: u64) -> Command {
    Command::Assign {
        slots: SlotRuns::run(slot, slot),
        shard: ShardRef::Group(GroupId(shard)),
    }
}

fn join(name: &str) -> Command {
    let shard = NewShard {
        name: name.to_owned(),
        nodes: (1..=3).map(NodeId).collect(),
        wanted: 3,
    };
    Command::Join {
        shards: vec![shard],
    }
}

fn leave(shard: GroupId) -> Command {
    Command::Leave {
        shards: vec![ShardRef::Group(shard)],
    }
}

fn assert_even(state: &State) {
    let newest = state.newest();
    let counts = newest.shards.keys().map(|id| newest.slots_of(*id).len());
    let counts: Vec<u32> = counts.collect();
    let least = counts.iter().min().expect("a shard");
    assert!(counts.iter().all(|count| count - least <= 1), "{counts:?}");
}

#[test]
fn slots_that_meet_go_where_most_of_them_are_with_one_config() {
    let mut world = world();
    meet(&mut world, &[(10, 210), (210, 220), (410, 220), (20, 30)]);
    assert_eq!(owners(&world, [10, 210, 220, 410]), [2; 4]);
    assert_eq!(bundles(&world), ["10,210,220,410"]);
    assert_eq!(world.state.newest().number.get(), 2);
}

#[test]
fn homes_that_pull_in_opposite_directions_end_on_one_shard() {
    let mut world = world();
    meet(&mut world, &[(10, 210), (210, 10), (220, 410), (410, 420)]);
    assert_eq!(owners(&world, [10, 210, 220, 410]), [1, 1, 3, 3]);
    let reason = world.state.together().bundles[0].reason;
    assert_eq!(reason, Reason::Often { per_second: 100 });
    // Slots that are together meet no more. The bundle remembers, and follows as a whole.
    world.reported.meetings.clear();
    meet(&mut world, &[(210, 410)]);
    assert_eq!(owners(&world, [10, 210, 220, 410, 420]), [3; 5]);
    assert_eq!(bundles(&world).len(), 1);
}

#[test]
fn a_stale_plan_tears_no_bundle() {
    let mut world = world();
    meet(&mut world, &[(10, 210)]);
    let stale = Command::BringTogether {
        slots: SlotRuns::of_slots([Slot(210), Slot(410)]),
        to: GroupId(3),
        reason: OFTEN,
    };
    assert_eq!(world.apply(stale), Reply::Refused(Refusal::BadSlots));
}

#[test]
fn small_slots_go_to_a_large_one_unless_its_shard_has_too_many_bytes() {
    for (shard_bytes, expected) in [(200 << 20, [3, 3, 3]), (2 << 30, [1, 1, 1])] {
        let mut world = world();
        let large = [(Slot(410), 200 << 20)];
        world.reported.receive_sizes(GroupId(3), shard_bytes, large);
        meet(&mut world, &[(10, 20), (20, 410)]);
        assert_eq!(owners(&world, [10, 20, 410]), expected);
    }
}

#[test]
fn slots_stay_apart_where_the_nodes_have_no_room() {
    let mut plan = plan(600, 3, 3, 3);
    for node in plan.nodes.values_mut() {
        node.capacity.memory_bytes = 500 << 20;
    }
    let mut world = begun(&plan);
    for (shard, slot) in [(1, 10), (2, 210)] {
        let large = [(Slot(slot), 200 << 20)];
        world
            .reported
            .receive_sizes(GroupId(shard), 200 << 20, large);
    }
    meet(&mut world, &[(10, 210)]);
    assert_eq!(owners(&world, [10, 210]), [1, 2]);
}

#[test]
fn slots_that_an_operator_placed_stay_until_the_next_rebalancing() {
    let mut world = world();
    world.apply(assign(410, 3));
    meet(&mut world, &[(10, 20), (20, 410)]);
    assert_eq!(owners(&world, [10, 20, 410]), [3; 3]);
    world.apply(assign(10, 2));
    world.settle();
    assert_eq!(owners(&world, [10, 20, 410]), [2, 3, 3]);
    assert_eq!(bundles(&world), ["20,410"]);
    world.apply(Command::Rebalance);
    world.settle();
    assert_eq!(bundles(&world), ["10,20,410"]);
}

#[test]
fn a_slot_whose_move_was_cancelled_stays() {
    let mut world = world();
    hear(&mut world, &[(10, 20), (20, 410)]);
    while world.state.moves().is_empty() {
        for command in next_commands(&world.state, &world.reported) {
            world.apply(command);
        }
    }
    let id = *world.state.moves().keys().next().expect("open");
    let (by, at) = (GroupId(3), Index(9));
    let evidence = Evidence::Cancelled { by, at };
    world.apply(Command::CancelMove { id });
    world.apply(Command::CloseMove { id, evidence });
    world.settle();
    assert_eq!(owners(&world, [410]), [3]);
}

#[test]
fn nothing_is_remembered_before_the_beginning_which_finds_what_was_placed() {
    let mut world = World::new(&plan(600, 3, 3, 3));
    for command in [
        assign(5, 2),
        assign(6, 2),
        Command::Rebalance,
        assign(10, 3),
    ] {
        world.apply(command);
    }
    meet(&mut world, &[(10, 210)]);
    let refused = Reply::Refused(Refusal::NotBringing);
    assert_eq!(world.apply(Command::SetTogether { is_on: true }), refused);
    assert_eq!(*world.state.together(), kvorum_manager::Together::default());
    world.apply(Command::BeginTogether);
    assert_eq!(world.state.together().placed.to_string(), "10");
    world.settle();
    assert_eq!(owners(&world, [10, 210]), [3, 3]);
}

#[test]
fn switched_off_it_keeps_its_bundles_and_forgetting_mends_the_map() {
    let mut world = world();
    meet(&mut world, &[(10, 210), (200, 410), (410, 420)]);
    world.apply(Command::SetTogether { is_on: false });
    world.apply(Command::BeginTogether);
    meet(&mut world, &[(30, 230)]);
    assert_eq!(owners(&world, [10, 210, 30, 230]), [1, 1, 1, 2]);
    world.apply(Command::ForgetTogether);
    world.settle();
    assert_eq!(
        (bundles(&world).len(), world.state.owners().count()),
        (0, 3)
    );
}

#[test]
fn a_new_shard_takes_its_part_of_the_bundles_whole_and_gives_them_back() {
    let mut world = world();
    let pairs: Vec<_> = (0..12).map(|at| (at * 40, (at * 40 + 201) % 600)).collect();
    meet(&mut world, &pairs);
    for (command, each) in [(join("s4"), 3), (leave(GroupId(1)), 4)] {
        world.apply(command);
        let config = world.state.newest().number;
        world.settle();
        assert_even(&world.state);
        assert_eq!(world.apply(Command::Rebalance), Reply::Config(config));
        for shard in world.state.newest().shards.keys() {
            let bundles = world.state.together().bundles.iter();
            let here = bundles.filter(|bundle| world.state.shard_of(bundle) == Some(*shard));
            assert_eq!(here.count(), each, "shard {shard}");
        }
    }
}

#[test]
fn however_many_slots_meet_the_map_and_the_shards_stay_within_their_limits() {
    let mut world = begun(&plan(SLOT_COUNT, 3, 3, 3));
    let chain = |first: u16| (0..70).map(move |at| (first + at * 200, first + (at + 1) * 200));
    let pairs: Vec<_> = (1..25).flat_map(|at| chain(at * 2)).collect();
    meet(&mut world, &pairs);
    let together = world.state.together();
    let sizes = together.bundles.iter().map(|bundle| bundle.slots.len());
    assert_eq!(sizes.max(), Some(BUNDLE_SLOTS_MAX));
    assert!((900..=BUNDLED_SLOTS_MAX).contains(&together.bundled()));
    assert!(world.state.owners().count() <= 3 + 2 * BUNDLED_SLOTS_MAX as usize);
    for shard in world.state.newest().shards.keys() {
        assert!(world.state.slots_of(*shard).len() <= 5462 + 5461 / 16);
    }
}

/// As [`World::settle`], but a plan may hand over the primary of a shard that it has just retired.
fn rest(world: &mut World) {
    for _ in 0..1000 {
        world.elect();
        let plan = next_commands(&world.state, &world.reported);
        for command in &plan {
            let is_refused = matches!(world.apply(command.clone()), Reply::Refused(_));
            assert!(
                !is_refused || matches!(command, Command::Transfer { .. }),
                "{command:?}"
            );
        }
        if !(world.obey() | world.receive()) && plan.is_empty() {
            return;
        }
    }
    panic!("it never comes to rest");
}

/// [`World::apply`] checks the invariants.
#[test]
fn whatever_meets_and_is_ordered_it_comes_to_rest() {
    let mut sizes = BTreeSet::new();
    for seed in 0..30 {
        let (mut world, mut prng) = (begun(&plan(48, 3, 3, 3)), Prng::new(seed));
        for step in 0..60 {
            let shards: Vec<GroupId> = world.state.newest().shards.keys().copied().collect();
            let shard = *prng.pick(&shards).expect("a shard");
            let [one, other] = [(); 2].map(|()| prng.below(48) as u16);
            hear(&mut world, &[(one, other)]);
            let command = match prng.below(10) {
                0 | 1 => join(&step.to_string()),
                2 => leave(shard),
                3 => Command::Rebalance,
                4 => Command::ForgetTogether,
                5 => Command::SetTogether { is_on: one > 9 },
                _ => assign(one, shard.get()),
            };
            let evens = matches!(command, Command::Join { .. } | Command::Rebalance);
            world.apply(command);
            if evens {
                assert_even(&world.state);
            }
            if prng.chance(1, 2) {
                rest(&mut world);
            }
            let bundles = world.state.together().bundles.iter();
            sizes.extend(bundles.map(|bundle| bundle.slots.len()));
            let decoded = State::decode(&world.state.encode());
            assert_eq!(decoded.as_ref(), Ok(&world.state), "seed {seed}");
        }
    }
    assert!(sizes.len() > 8, "{sizes:?}");
}

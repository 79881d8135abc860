//! The balancer under a model of load: what it gains, that it comes to rest, and what it leaves alone.

mod random;
mod traffic;

use std::assert_matches;

use kvorum_base::{GroupId, NodeId, Slot};
use kvorum_manager::{
    Action, Balancer, Cause, Command, Range, Ranges, Reason, Refusal, Reply, ShardRef, SlotRuns,
    Step, Verdict,
};

use crate::support::{World, addresses, plan, spread};
use traffic::{Client, READ, SLOTS, Traffic, WRITE, client, tags};

/// The rate of three nodes that all serve reads.
const THREE_NODES_READ: f64 = 3.0 * 1940.0;

fn twelve_tags() -> Traffic {
    Traffic::new(3, 3, tags(12, 10, 50, READ))
}

fn set(traffic: &mut Traffic, is_on: Option<bool>, adds_shards: Option<bool>) {
    let reply = (traffic.world).apply(Command::SetBalancing { is_on, adds_shards });
    assert_eq!(reply, Reply::Done);
}

fn paced(clients: Vec<Client>, rate_max: f64) -> Vec<Client> {
    let paced = |client| Client { rate_max, ..client };
    clients.into_iter().map(paced).collect()
}

fn primary(traffic: &Traffic, group: u64) -> u64 {
    traffic
        .world
        .reported
        .primary(GroupId(group))
        .unwrap()
        .get()
}

fn pin(traffic: &mut Traffic, group: u64, node: u64) {
    let group = GroupId(group);
    let to = traffic.world.state.shards()[&group]
        .replica_on(NodeId(node))
        .unwrap();
    traffic.world.apply(Command::PlacePrimary { group, to });
    traffic.world.settle();
}

#[test]
fn twelve_hot_tags_in_one_shard_are_spread_and_only_they_move() {
    let mut traffic = twelve_tags();
    assert_eq!(traffic.run(20), [], "the load has not lasted");
    assert_eq!(traffic.balancer.verdict(), Verdict::Watching(NodeId(1)));
    assert_eq!(traffic.come_to_rest().len(), 2);
    assert!(traffic.rate > 0.99 * THREE_NODES_READ, "{}", traffic.rate);
    assert_eq!(traffic.balancer.verdict(), Verdict::Even);
    assert!(traffic.world.state.balancing().slots.len() <= 9);
}

#[test]
fn hundreds_of_hot_tags_are_spread() {
    let mut traffic = Traffic::new(3, 3, tags(320, 0, 2, READ));
    assert!(traffic.come_to_rest().len() <= 3);
    assert!(traffic.rate > 0.99 * THREE_NODES_READ, "{}", traffic.rate);
}

#[test]
fn one_client_with_skewed_keys_is_served_by_all_nodes() {
    let mut traffic = Traffic::new(3, 3, vec![client(0..600, READ)]);
    traffic.come_to_rest();
    assert!(traffic.rate > 0.85 * THREE_NODES_READ, "{}", traffic.rate);
    assert!(
        traffic.world.state.owners().count() < 16,
        "the runs stay long"
    );
}

#[test]
fn nine_nodes_serve_more_than_twice_as_much_as_three() {
    for cost in [READ, WRITE, (20.0, 80.0), (70.0, 30.0)] {
        let mut traffic = Traffic::new(3, 3, vec![client(0..SLOTS, cost)]);
        assert_eq!(traffic.run(40), [], "an even load moves nothing");
        let before = traffic.rate;
        traffic.add_nodes(6);
        let steps = traffic.come_to_rest();
        assert!(
            traffic.rate > 2.3 * before,
            "{cost:?}: {before} to {}: {steps:?}",
            traffic.rate
        );
        assert!(steps.len() <= 1, "{cost:?}: {steps:?}");
        assert!(spread(&traffic.world.load()) <= 1);
    }
}

#[test]
fn writes_move_only_for_what_the_primary_adds() {
    for (cost, is_worth_it) in [(WRITE, true), ((90.0, 10.0), false)] {
        let mut traffic = Traffic::new(3, 3, vec![client((0..12).map(|tag| tag * 50), cost)]);
        traffic.run(1);
        let (before, steps) = (traffic.rate, traffic.come_to_rest());
        assert_eq!(!steps.is_empty(), is_worth_it, "{steps:?}");
        assert_eq!(
            traffic.rate > 1.4 * before,
            is_worth_it,
            "{before} to {}",
            traffic.rate
        );
    }
}

#[test]
fn light_brief_and_wandering_loads_move_nothing() {
    let mut traffic = Traffic::new(3, 3, paced(tags(12, 10, 50, READ), 100.0));
    assert_eq!(traffic.run(60), []);
    assert_eq!(traffic.balancer.verdict(), Verdict::Idle);
    for round in 0..10 {
        traffic.clients = tags(12, 10, 50, READ);
        assert_eq!(traffic.run(14), [], "burst {round}");
        traffic.clients.clear();
        assert_eq!(traffic.run(2), []);
    }
    for round in 0..20 {
        traffic.clients = tags(12, round, 50, READ);
        assert_eq!(traffic.run(10), [], "round {round}");
    }
}

#[test]
fn a_hot_key_is_named_and_not_chased() {
    for (nodes, cost) in [(3, READ), (3, WRITE), (6, READ), (6, WRITE)] {
        for key in [Some("counter"), None] {
            let mut traffic = Traffic::new(
                nodes,
                3,
                vec![Client {
                    key,
                    ..client([7], cost)
                }],
            );
            traffic.unattributed = 0.3;
            assert_eq!(traffic.run(60), []);
            let node = NodeId(primary(&traffic, 1));
            let named = traffic.world.reported.loads[&node]
                .hot_keys()
                .map(|hot| hot.slot);
            assert_eq!(Vec::from_iter(named), Vec::from_iter(key.map(|_| Slot(7))));
            let verdict = key.map_or(Verdict::NoGain(node), |_| Verdict::HotKey(node));
            assert_eq!(traffic.balancer.verdict(), verdict);
        }
    }
}

#[test]
fn other_work_leaves_the_node_of_a_hot_key() {
    let hot = |slot| Client {
        key: Some("hot"),
        ..client([slot], READ)
    };
    let mut traffic = Traffic::new(3, 3, vec![hot(7), hot(9)]);
    assert_eq!(traffic.come_to_rest().len(), 1);
    assert!(traffic.rate > 0.66 * THREE_NODES_READ);
}

/// Three nodes. The shards that node 1 leads keep it busy.
fn hot_shards(shards: u64) -> Traffic {
    let mut traffic = Traffic::new(3, shards, Vec::new());
    let led = (1..=shards).filter(|group| primary(&traffic, *group) == 1);
    let slots = led.map(|group| traffic.world.state.slots_of(GroupId(group)));
    traffic.clients = slots
        .map(|slots| client(slots.slots().map(Slot::get), READ))
        .collect();
    traffic.clients = paced(traffic.clients, 5400.0 / shards as f64);
    traffic
}

#[test]
fn many_light_shards_leave_a_busy_node() {
    let mut traffic = hot_shards(36);
    assert_eq!(traffic.come_to_rest().len(), 4);
    assert_eq!(traffic.balancer.verdict(), Verdict::Idle);
}

#[test]
fn a_hand_over_is_the_cheapest_step_and_the_count_does_not_undo_it() {
    let mut traffic = hot_shards(6);
    let steps = traffic.come_to_rest();
    assert!(
        matches!(
            steps[..],
            [Step {
                action: Action::HandOver { .. },
                ..
            }]
        ),
        "{steps:?}"
    );
    let leads = traffic.world.leads();
    assert_eq!((leads[&NodeId(1)], spread(&leads)), (1, 2));
    // Neither a new primary of the manager nor a rebalancing changes that.
    traffic.balancer = Balancer::default();
    traffic.world.apply(Command::Rebalance);
    assert_eq!(traffic.run(60), []);
    assert_eq!(traffic.world.leads(), leads);

    set(&mut traffic, Some(false), None);
    traffic.run(2);
    assert_eq!(traffic.world.leads(), leads);
    traffic.world.apply(Command::Rebalance);
    assert_eq!(traffic.run(60), []);
    assert_eq!(spread(&traffic.world.leads()), 0);
    assert_eq!(traffic.balancer.verdict(), Verdict::Off);
}

#[test]
fn a_rebalancing_keeps_the_slots_that_were_moved_for_load() {
    let mut traffic = twelve_tags();
    traffic.come_to_rest();
    traffic.world.apply(Command::Rebalance);
    assert_eq!(traffic.run(3), []);
    assert!(traffic.rate > 0.99 * THREE_NODES_READ, "{}", traffic.rate);
    assert_eq!(traffic.world.state.slots_of(GroupId(1)).len(), 682);
}

/// Node 3 follows two shards with many writes, and the slots are placed.
fn busy_follower() -> Traffic {
    let mut traffic = Traffic::new(6, 6, Vec::new());
    for group in (1..=6).map(GroupId) {
        let slots = traffic.world.state.slots_of(group);
        let shard = &traffic.world.state.shards()[&group];
        if shard.replica_on(NodeId(3)).is_some() && shard.preferred_node() != Some(NodeId(3)) {
            traffic
                .clients
                .push(client(slots.slots().map(Slot::get), (95.0, 5.0)));
        }
        let shard = ShardRef::Group(group);
        traffic.world.apply(Command::Assign { slots, shard });
    }
    traffic.clients = paced(traffic.clients, 900.0);
    traffic
}

#[test]
fn replicas_move_and_the_count_does_not_undo_it() {
    let mut traffic = busy_follower();
    let steps = traffic.come_to_rest();
    assert_eq!(steps.len(), 2, "{steps:?}");
    assert!(
        steps
            .iter()
            .all(|step| matches!(step.action, Action::MoveReplica { .. }))
    );
    assert_eq!(traffic.balancer.verdict(), Verdict::Idle);
    assert_eq!(spread(&traffic.world.load()), 2);
}

#[test]
fn no_step_crowds_a_zone_or_goes_to_a_full_or_sick_node() {
    let mut zoned = busy_follower();
    for node in 1..=6 {
        let zone = ["a", "b", "c"][node as usize % 3];
        zoned.world.apply(Command::UpdateNode {
            node: NodeId(node),
            directory: 1000 + node,
            addresses: addresses(&format!("node{node}")).in_zone(Some(zone)),
            capacity: Default::default(),
        });
    }
    let steps = zoned.come_to_rest();
    let stays_in_zone = |step: &Step| match step.action {
        Action::MoveReplica { from, to, .. } => from.get() % 3 == to.get() % 3,
        _ => false,
    };
    assert!(
        !steps.is_empty() && steps.iter().all(stays_in_zone),
        "{steps:?}"
    );

    let mut unhealthy = busy_follower();
    unhealthy.world.reported.unfit = [5, 6].map(NodeId).into();
    let to_unhealthy =
        |step: &Step| matches!(step.action, Action::MoveReplica { to, .. } if to.get() > 4);
    assert!(!unhealthy.run(60).iter().any(to_unhealthy));

    let mut full = busy_follower();
    full.world.reported.group_bytes = (1..=6).map(|group| (GroupId(group), 100)).collect();
    full.world.reported.memory_limits = (1..=6).map(|node| (NodeId(node), 450)).collect();
    assert_eq!(full.come_to_rest(), []);
}

#[test]
fn what_an_operator_has_placed_stays() {
    let mut traffic = twelve_tags();
    let (slots, shard) = (SlotRuns::run(0, 500), ShardRef::Group(GroupId(1)));
    traffic.world.apply(Command::Assign {
        slots: slots.clone(),
        shard,
    });
    assert!(!traffic.come_to_rest().is_empty());
    assert!(
        slots
            .slots()
            .all(|slot| traffic.world.state.owner(slot) == Some(GroupId(1)))
    );

    let mut traffic = Traffic::new(3, 3, vec![client(0..SLOTS, READ)]);
    (1..=3).for_each(|group| pin(&mut traffic, group, 2));
    assert_eq!(traffic.come_to_rest(), []);
    traffic.add_nodes(3);
    traffic.run(120);
    assert_eq!([1, 2, 3].map(|group| primary(&traffic, group)), [2; 3]);
    // A pinned primary returns after a failure.
    traffic.world.reported.unfit.insert(NodeId(2));
    traffic.world.settle();
    assert_ne!(primary(&traffic, 1), 2);
    traffic.world.reported.unfit.clear();
    traffic.world.settle();
    assert_eq!([1, 2, 3].map(|group| primary(&traffic, group)), [2; 3]);
    traffic.world.apply(Command::Rebalance);
    assert!(!traffic.world.state.balancing().is_pinned(GroupId(1)));
}

#[test]
fn a_step_that_an_operator_has_overtaken_is_refused() {
    let mut traffic = twelve_tags();
    pin(&mut traffic, 1, 1);
    let (group, from, to) = (GroupId(1), NodeId(1), NodeId(2));
    let (slots, shard) = (SlotRuns::run(5, 5), ShardRef::Group(group));
    traffic.world.apply(Command::Assign { slots, shard });
    let move_slot = |slot| Action::MoveSlots {
        slots: SlotRuns::run(slot, slot),
        from: group,
        to: GroupId(2),
    };
    let refusal = |traffic: &mut Traffic, number, action| {
        let cause = Cause::Writes {
            node: to,
            percent: 90,
        };
        match traffic.world.apply(Command::Balance(Step {
            number,
            action,
            cause,
        })) {
            Reply::Refused(refusal) => refusal,
            reply => panic!("{reply:?}"),
        }
    };
    let hand_over = Action::HandOver { group, from, to };
    assert_eq!(
        refusal(&mut traffic, 1, hand_over),
        Refusal::PrimaryPlaced(group)
    );
    assert_eq!(
        refusal(&mut traffic, 1, move_slot(5)),
        Refusal::Placed(Slot(5))
    );
    assert_eq!(refusal(&mut traffic, 2, move_slot(6)), Refusal::Outdated);
    set(&mut traffic, Some(false), None);
    assert_eq!(
        refusal(&mut traffic, 1, move_slot(6)),
        Refusal::NotBalancing
    );
}

#[test]
fn bundles_move_whole_though_their_requests_span_slots() {
    let pairs = (0..6).map(|pair| [10 + pair * 50, 1000 + pair * 50]);
    let mut traffic = Traffic::new(3, 3, Vec::new());
    for pair in pairs {
        traffic
            .clients
            .extend(pair.map(|slot| client([slot], READ)));
        traffic.world.apply(Command::BringTogether {
            slots: SlotRuns::of_slots(pair.map(Slot)),
            to: GroupId(1),
            reason: Reason::Large,
        });
    }
    traffic.multi_slot_percent = 100;
    traffic.come_to_rest();
    assert!(traffic.rate > 0.99 * THREE_NODES_READ, "{}", traffic.rate);
    assert_eq!(traffic.world.state.together().bundles.len(), 6);
}

#[test]
fn a_single_shard_is_split_only_with_auto_and_if_few_requests_span_slots() {
    for (nodes, adds_shards, multi_slot_percent, shards) in [
        (3, true, 0, 3),
        (5, true, 0, 5),
        (3, true, 80, 1),
        (3, false, 0, 1),
        (5, false, 0, 1),
    ] {
        let mut traffic = Traffic::new(nodes, 1, vec![client(0..SLOTS, (10.0, 90.0))]);
        set(&mut traffic, None, Some(adds_shards));
        traffic.multi_slot_percent = multi_slot_percent;
        let steps = traffic.come_to_rest();
        assert_eq!(
            traffic.world.state.newest().shards.len(),
            shards,
            "{steps:?}"
        );
        assert_eq!(steps.len(), usize::from(shards > 1), "{steps:?}");
    }
}

fn growing(nodes: u64) -> Traffic {
    let mut traffic = Traffic::new(nodes, 1, vec![client(0..SLOTS, (50.0, 50.0))]);
    set(&mut traffic, None, Some(true));
    traffic
}

fn shard_count(traffic: &Traffic) -> usize {
    traffic.world.state.newest().shards.len()
}

#[test]
fn plain_clients_get_shards_only_where_they_gain() {
    for (nodes, plain, shards) in [
        (3, (0.0, 0.0), 3),
        (3, (1.0, 0.0), 1),
        (6, (1.0, 0.0), 6),
        (6, (1.0, 1.0), 1),
        (9, (1.0, 1.0), 9),
    ] {
        let mut traffic = growing(nodes);
        traffic.plain = plain;
        traffic.come_to_rest();
        assert_eq!(shard_count(&traffic), shards, "{nodes} nodes, {plain:?}");
    }
}

#[test]
fn a_split_that_does_not_pay_is_undone_and_tried_again_only_with_more_nodes() {
    let mut traffic = growing(6);
    traffic.split_factor = 3.0;
    traffic.run(1);
    let before = traffic.rate;
    traffic.run(40);
    assert_eq!(shard_count(&traffic), 6);
    traffic.run(60);
    assert_eq!((shard_count(&traffic), traffic.rate), (1, before));
    // A new primary of the shard manager knows it too.
    traffic.balancer = Balancer::default();
    assert_eq!(traffic.run(600), []);
    assert_eq!(traffic.balancer.verdict(), Verdict::SplitUndone);
    traffic.add_nodes(6);
    traffic.come_to_rest();
    assert_eq!(shard_count(&traffic), 12);
}

#[test]
fn shards_stay_if_an_operator_has_stepped_in_or_the_load_has_gone() {
    let changes: [fn(&mut Traffic); 4] = [
        |traffic| {
            let shards = vec![ShardRef::Group(GroupId(2))];
            traffic.world.apply(Command::Leave { shards });
        },
        |traffic| {
            let (slots, shard) = (SlotRuns::of_slots([Slot(0)]), ShardRef::Group(GroupId(3)));
            traffic.world.apply(Command::Assign { slots, shard });
        },
        |traffic| {
            set(traffic, Some(false), None);
            traffic.run(2);
            set(traffic, Some(true), None);
        },
        |traffic| traffic.clients[0].rate_max = 200.0,
    ];
    for change in changes {
        let mut traffic = growing(6);
        traffic.split_factor = 3.0;
        traffic.run(30);
        assert_eq!(shard_count(&traffic), 6);
        change(&mut traffic);
        traffic.run(200);
        assert!(shard_count(&traffic) >= 5);
    }
}

#[test]
fn a_split_stays_if_it_serves_a_fixed_rate_with_less_time() {
    let mut traffic = growing(6);
    (traffic.split_factor, traffic.clients[0].rate_max) = (2.4, 1850.0);
    traffic.run(200);
    assert_eq!(shard_count(&traffic), 6);
    assert!((traffic.world.reported.loads.values()).any(|load| load.busy_percent() >= 70));
}

#[test]
fn a_shard_for_hot_slots_gets_cold_ones_too() {
    let mut traffic = Traffic::new(3, 1, tags(12, 10, 50, READ));
    set(&mut traffic, None, Some(true));
    assert_eq!(traffic.run(60).len(), 1);
    let counts = [2, 3].map(|group| traffic.world.state.slots_of(GroupId(group)).len());
    assert_eq!(counts, [4 + 32; 2]);
}

#[test]
fn the_only_primary_goes_to_the_writes() {
    let mut traffic = Traffic::new(4, 1, Vec::new());
    traffic.entering_writes = [(NodeId(1), 30), (NodeId(3), 90)].into();
    assert_eq!(traffic.run(40), [], "only with auto");
    set(&mut traffic, None, Some(true));
    let steps = traffic.come_to_rest();
    assert_eq!(
        steps[0].cause.to_string(),
        "75% of the writes entered at node 3"
    );
    assert_eq!((steps.len(), primary(&traffic, 1)), (1, 3));
    traffic.entering_writes = [(NodeId(3), 60), (NodeId(2), 100)].into();
    assert_eq!(traffic.run(40), []);
    // Node 4 has no replica yet.
    traffic.entering_writes = [(NodeId(4), 100)].into();
    assert_eq!(traffic.run(200), []);
    assert_eq!((traffic.run(120).len(), primary(&traffic, 1)), (1, 4));
}

#[test]
fn nothing_moves_for_load_while_a_node_is_silent() {
    let mut traffic = twelve_tags();
    traffic.world.reported.silent.insert(NodeId(3));
    assert_eq!(traffic.run(60), []);
    assert_eq!(traffic.balancer.verdict(), Verdict::Unmeasured(NodeId(3)));
}

#[test]
fn an_upgraded_cluster_balances_only_its_ranges() {
    let range = |slot| Range {
        slot: Slot(slot),
        group: GroupId(1),
        bytes: 60 << 20,
        load: 0,
        may_join: false,
        follows_last: true,
    };
    let ranges = || Ranges {
        ranges: vec![range(1), range(2)],
        bytes_max: 64 << 20,
        busy_per_second: 5000,
    };
    let mut traffic = twelve_tags();
    traffic.world = World::new(&plan(SLOTS, 3, 3, 3));
    let next = |world: &World| {
        let mut balancer = Balancer::default();
        let mut at = |ms| balancer.next_command(&world.state, &world.reported, ranges, true, ms);
        assert_eq!(at(0), None);
        at(3000)
    };
    // Release 0.4.0 has placed a range as an operator does.
    traffic.world.apply(Command::BeginTogether);
    let (slots, shard) = (SlotRuns::run(1, 2), ShardRef::Group(GroupId(1)));
    traffic.world.apply(Command::Assign {
        slots: slots.clone(),
        shard,
    });
    traffic.world.apply(Command::BeginBalancing {
        is_on: false,
        adds_shards: false,
        ranges: slots,
    });
    assert_eq!(traffic.run(60), []);
    assert_matches!(
        next(&traffic.world),
        Some(Command::Balance(Step {
            cause: Cause::RangeBytes,
            ..
        }))
    );
    set(&mut traffic, Some(false), None);
    assert_eq!(next(&traffic.world), None);
}

#[test]
fn a_hundred_nodes_get_their_steps_one_after_the_other() {
    let mut traffic = Traffic::new(100, 100, tags(20, 0, 1, READ));
    let steps = traffic.run(120);
    assert!(steps.len() >= 7, "{steps:?}");
    assert!(
        traffic.rate > 1940.0 * steps.len() as f64,
        "{}",
        traffic.rate
    );
}

//! Steps by chance among other commands: the invariants hold, a refusal changes nothing, and the plan ends.

use kvorum_base::{GroupId, NodeId, Prng, ReplicaId};
use kvorum_manager::{
    Action, Cause, Command, NewShard, Reason, Reply, ShardRef, SlotRuns, State, Step, next_commands,
};

use crate::support::{World, plan};

fn draw(prng: &mut Prng, state: &State) -> Command {
    let groups = Vec::from_iter(state.shards().keys().copied());
    let [group, other]: [GroupId; 2] = [(); 2].map(|()| *prng.pick(&groups).unwrap());
    let [from, to] = [(); 2].map(|()| NodeId(prng.range(1, 7)));
    let (first, is_so) = (prng.below(64) as u16, prng.chance(3, 4));
    let (slots, shard) = (
        SlotRuns::run(first, first + prng.below(4) as u16),
        ShardRef::Group(group),
    );
    let new = NewShard {
        name: format!("n{}", state.applied()),
        nodes: vec![from, to],
        wanted: 3,
    };
    let action = match prng.below(20) {
        0 => return Command::Rebalance,
        1 => return Command::Assign { slots, shard },
        2 => {
            return Command::Leave {
                shards: vec![shard],
            };
        }
        3 => return Command::Join { shards: vec![new] },
        4 => {
            return Command::DrainNode {
                node: to,
                draining: !is_so,
            };
        }
        5 => {
            return Command::SetBalancing {
                is_on: Some(is_so),
                adds_shards: None,
            };
        }
        6 => return Command::AbandonChange { group },
        7 => {
            return Command::BringTogether {
                slots,
                to: group,
                reason: Reason::Large,
            };
        }
        8 | 9 => {
            let to = state.shards()[&group]
                .replica_on(to)
                .unwrap_or(ReplicaId(1));
            return Command::PlacePrimary { group, to };
        }
        10..13 => Action::HandOver { group, from, to },
        13..16 => Action::MoveReplica {
            group,
            from,
            to,
            leads: is_so,
        },
        16..19 => Action::MoveSlots {
            slots,
            from: other,
            to: group,
        },
        _ => Action::AddShards {
            shards: vec![(new, slots)],
        },
    };
    let (number, cause) = (
        state.balancing().steps_taken() + 1,
        Cause::Writes {
            node: to,
            percent: 50,
        },
    );
    Command::Balance(Step {
        number,
        action,
        cause,
    })
}

#[test]
fn random_steps_keep_the_state_sound() {
    let mut steps = 0;
    for seed in 0..20 {
        let (mut prng, mut world) = (Prng::new(seed), World::new(&plan(64, 6, 4, 3)));
        world.begin_balancing(false);
        for _ in 0..150 {
            let (command, mut unchanged) = (draw(&mut prng, &world.state), world.state.clone());
            if let Reply::Refused(_) = world.apply(command.clone()) {
                let nothing = Command::SetBalancing {
                    is_on: None,
                    adds_shards: None,
                };
                unchanged.apply(world.state.applied(), &nothing.into());
                assert_eq!(world.state, unchanged, "seed {seed}: {command:?}");
            }
            if prng.chance(1, 2) {
                for command in next_commands(&world.state, &world.reported) {
                    world.apply(command);
                }
                world.obey();
                world.receive();
                world.elect();
            }
        }
        world.settle();
        assert_eq!(
            State::decode(&world.state.encode()).as_ref(),
            Ok(&world.state)
        );
        steps += world.state.balancing().steps_taken();
    }
    assert!(steps > 200, "{steps}");
}

//! Races that the simulator meets once in thousands of seeds, staged. Each also runs with the planted bug
//! that loses the race, which shows that the scene still has it.

use kvorum_base::Bug;
use kvorum_base::slot::slot_of;
use kvorum_manager::{Command, Members, NewShard, Outcome, Reply, ShardRef};
use kvorum_node::bugs;

use super::*;
use crate::budget::NODES;

/// The results of a scene without the bug, and with it.
pub(super) fn both_ways<T>(bug: Bug, scene: impl Fn(Bench) -> T) -> [T; 2] {
    [Planted::default(), Planted::with(bug)].map(|planted| {
        scene(Bench {
            planted,
            ..Bench::new()
        })
    })
}

impl Bench {
    /// Three nodes. The first leads both shards, and the second shard has the tag `{b}`.
    pub(super) fn make_two_shards(&mut self) {
        self.make_three_nodes(Some(slot_of(b"b")));
    }

    /// Starts three nodes and waits for their primaries. With a second shard, the first node leads both.
    pub(super) fn make_three_nodes(&mut self, second_shard: Option<Slot>) {
        (self.second_shard, self.preferred) = (second_shard, second_shard.map(|_| NODES[0]));
        self.make(3);
        self.tick(300);
    }

    fn restart(&mut self, id: NodeId) {
        self.stop(id, true);
        self.start(id);
    }

    fn tell(&mut self, manager: &Manager) {
        for id in NODES {
            let state = manager.0.clone().into();
            self.event(id, Event::Control(Control::Cluster(state)));
        }
    }
}

/// The others may have elected a primary that has raised the level, and the flush would be refused in vain.
#[test]
fn a_cut_off_primary_refuses_nothing_for_its_old_level() {
    let refuses = both_ways(bugs::LEVEL_REFUSAL_UNCONFIRMED, |mut bench| {
        bench.binary_level = LEVEL_FLOOR as u16;
        bench.make_two_shards();
        bench.exchange("link", NODES[0], "KVORUM.LINK ROUTER");
        bench.cut = vec![(NODES[0], NODES[1]), (NODES[0], NODES[2])];
        let early = bench.exchange("link", NODES[0], "KVORUM.FLUSH 0");
        bench.cut.clear();
        bench.tick(30);
        assert!(early.contains("is not held") != bench.trace.contains("is not held"));
        !early.is_empty()
    });
    assert_eq!(refuses, [false, true]);
}

#[test]
fn a_write_that_waits_at_a_deleted_replica_is_redirected() {
    let mut bench = Bench::new();
    bench.make_two_shards();
    let (group, replica) = (GroupId(1), ReplicaId(1));
    let replicas = NODES.map(|id| (ReplicaId(id.get()), id));
    let mut manager = Manager::with_shard(3, replicas.into());
    manager.apply(Command::SetReplicas { group, wanted: 2 });
    let change = manager.apply(Command::ChangeReplicas {
        group,
        expected: Index(0),
        add: None,
        remove: Some(replica),
    });
    let Reply::Ordered(order) = change else {
        panic!("{change:?}");
    };
    let members = Members {
        id: Index(9),
        voters: [2, 3].map(ReplicaId).into(),
        learners: [].into(),
    };
    manager.close(order, Outcome::Members(members));

    // Each write waits a tick behind the one before it, so the last is unproposed as the primary steps down.
    let both_ways = |other: &NodeId| [(NODES[0], *other), (*other, NODES[0])];
    bench.cut = NODES[1..].iter().flat_map(both_ways).collect();
    bench.trace.clear();
    let mut last = 0;
    while bench.status_of(NODES[0]).groups[0].primary.is_some() {
        last += 1;
        assert!(last < 500, "the primary stays");
        bench.send(&format!("c{last}"), NODES[0], &["INCR c".to_owned()]);
        bench.tick(1);
    }
    let state = manager.0.clone().into();
    bench.event(NODES[0], Event::Control(Control::Cluster(state)));
    bench.tick(20);
    let expected = format!("c{last}: -MOVED ");
    assert!(bench.trace.contains(&expected), "{}", bench.trace);
}

#[test]
fn a_dead_node_of_a_retired_shard_holds_no_upgrade_up() {
    let levels = both_ways(bugs::RETIRED_SHARD_KEPT, |mut bench| {
        let dead = NodeId(4);
        let replicas = NODES.map(|id| (ReplicaId(id.get()), id));
        let mut manager = Manager::with_shard(4, replicas.into());
        let shards = vec![NewShard {
            name: "second".to_owned(),
            nodes: vec![dead],
            wanted: 1,
        }];
        let Reply::Joined { groups, .. } = manager.apply(Command::Join { shards }) else {
            panic!("the shard joins");
        };
        let (order, _) = manager.0.orders_for_node(dead).next().expect("an order");
        manager.close(order, Outcome::Created);
        let shards = vec![ShardRef::Group(groups[0])];
        manager.apply(Command::Leave { shards });

        bench.cut = NODES.map(|id| (id, dead)).into();
        bench.make(3);
        bench.tell(&manager);
        bench.tick(1100);
        assert_eq!(bench.status_of(NODES[0]).groups[0].level, LEVEL_FLOOR);
        manager.apply(Command::Retire { group: groups[0] });
        bench.tell(&manager);
        bench.tick(30);
        bench.status_of(NODES[0]).groups[0].level
    });
    assert_eq!(levels, [LEVEL_MAX.into(), LEVEL_FLOOR]);
}

#[test]
fn a_full_cache_evicts_right_after_a_restart() {
    let [right, wrong] = both_ways(bugs::ROOM_UNKNOWN_REFUSED, |mut bench| {
        bench.policies.default = "allkeys-lru".parse().expect("a policy");
        bench.preferred = Some(NODES[0]);
        bench.make(3);
        bench.tick(300);
        for number in 0..100 {
            bench.ask(&[&format!("SETRANGE k{number} 1000 x")]);
        }
        bench.event(NODES[0], Event::Control(Control::Snapshot { group: GROUP }));
        bench.tick(30);
        bench.memory = Some(50_000);
        for id in NODES {
            bench.restart(id);
        }
        // The write comes in the same turn as the deciding vote.
        while !bench.status_of(NODES[0]).groups[0].leading {
            NODES.into_iter().for_each(|id| bench.turn(id));
            if !bench.sync_all() && bench.hand_in_frame().is_none() {
                bench.event(NODES[0], Event::Tick);
            }
        }
        bench.send("c", NODES[0], &["SET new 1".to_owned()]);
        bench.tick(300);
        bench.trace
    });
    assert!(right.contains("c: +OK\n"), "{right}");
    assert!(wrong.contains("c: -OOM"), "{wrong}");
}

/// Each primary knows only of its own reads, so it takes the other shard's keys for the coldest.
#[test]
fn primaries_that_disagree_on_the_coldest_keys_still_evict() {
    let keeps_limit = both_ways(bugs::STALLED_EVICTION_WAITS, |mut bench| {
        bench.policies.default = "allkeys-lru".parse().expect("a policy");
        bench.memory = Some(100_000);
        bench.second_shard = Some(slot_of(b"b"));
        bench.make(3);
        bench.tick(300);
        for (group, to) in [(GROUP, Some(NODES[0])), (GroupId(2), Some(NODES[1]))] {
            for id in NODES {
                bench.event(id, Event::Control(Control::Transfer { group, to }));
            }
        }
        bench.tick(30);
        bench.loses_hints = true;
        let names = |tag| (0..40).map(move |number| format!("{{{tag}}}{number}"));
        let shards = [(NODES[0], "a"), (NODES[1], "b")];
        for (id, tag) in shards {
            for name in names(tag) {
                bench.exchange(tag, id, &format!("SETRANGE {name} 1000 x"));
            }
        }
        let read_for_two_seconds = |bench: &mut Bench| {
            for (id, tag) in (0..20).flat_map(|_| shards) {
                let reads = Vec::from_iter(names(tag).map(|name| format!("STRLEN {name}")));
                bench.exchange(tag, id, &reads.join("; "));
                bench.tick(5);
            }
        };
        read_for_two_seconds(&mut bench);
        bench.exchange("c", NODES[0], "SETRANGE {a}large 17000 x");
        read_for_two_seconds(&mut bench);
        let groups = bench.status_of(NODES[0]).groups;
        groups.iter().map(|group| group.memory_bytes).sum::<u64>() <= 100_000
    });
    assert_eq!(keeps_limit, [true, false]);
}

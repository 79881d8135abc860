//! What a node reports of its load, for each way that a request can take.

use kvorum_base::slot::slot_of;
use kvorum_manager::{NodeLoad, ShardLoad};
use kvorum_node::event::CpuTime;

use super::*;
use crate::budget::NODES;

const SECOND: CpuTime = CpuTime {
    elapsed_us: 1_000_000,
    capacity_us: 200_000,
    used_us: 180_000,
};

/// Ends so many seconds at all nodes.
fn measure(bench: &mut Bench, seconds: usize) {
    for id in NODES.repeat(seconds) {
        bench.event(id, Event::Cpu(SECOND));
    }
}

/// A cluster with two large sets and no load so far, its primary, and a follower.
fn cluster() -> (Bench, NodeId, NodeId) {
    let (mut bench, primary) = Bench::with_threads();
    let members = Vec::from_iter((0..2000).map(|member| format!("m{member}"))).join(" ");
    let fill = format!("SADD {{t}}a {members}; SADD {{t}}b {members}");
    bench.exchange("c", primary, &fill);
    bench.tick(2);
    measure(&mut bench, 6);
    (bench, primary, NODES[primary.get() as usize % 3])
}

fn repeat(bench: &mut Bench, client: &str, id: NodeId, lines: impl Fn(usize) -> String) {
    for round in 0..100 {
        let replies = bench.exchange(client, id, &lines(round));
        assert!(!replies.is_empty() && !replies.contains(": -"), "{replies}");
    }
    measure(bench, 1);
}

fn load_at(bench: &Bench, id: NodeId) -> (NodeLoad, ShardLoad) {
    let load = bench.node(id).status().load.expect("it is measured");
    let shard = load.shards.values().next().cloned().unwrap_or_default();
    (load, shard)
}

#[test]
fn a_costly_read_outweighs_many_cheap_ones_however_it_comes() {
    let script = "EVAL \"return redis.call('SINTERCARD', 2, KEYS[1], KEYS[2])\" 2 {t}a {t}b";
    for (client, is_at_primary) in [("c", true), ("redis-c", true), ("redis-c", false)] {
        for costly in ["SINTERCARD 2 {t}a {t}b", script] {
            let (mut bench, primary, follower) = cluster();
            let id = if is_at_primary { primary } else { follower };
            repeat(&mut bench, client, id, |round| match round % 5 {
                0 => costly.to_owned(),
                _ => format!("GET a{round}; GET b{round}"),
            });
            let (load, shard) = load_at(&bench, id);
            let (hot, case) = (&shard.hot_slots[&slot_of(b"t")], (client, id, costly));
            assert_eq!(load.busy_percent(), 90);
            assert!(hot.work.total() > load.used / 2, "{case:?}: {load:?}");
            assert!(shard.work.total() <= load.used, "{case:?}: {load:?}");
            // The reads of a one-Redis client stay at its node, wherever the primary goes.
            assert_eq!(hot.work.primary > 0, client == "c", "{case:?}: {load:?}");
            assert_eq!(hot.work.replicated > 0, client != "c", "{case:?}: {load:?}");
        }
    }
}

#[test]
fn a_write_costs_every_replica_and_its_key_is_named() {
    let (mut bench, primary, follower) = cluster();
    repeat(&mut bench, "c", primary, |_| "INCR \"hot\\n\"".to_owned());
    for id in [primary, follower] {
        let (load, shard) = load_at(&bench, id);
        let hot = &shard.hot_slots[&slot_of(b"hot\n")];
        assert_eq!(hot.key.as_deref(), Some(&b"hot\n"[..]));
        assert!(hot.work.replicated > 0, "{load:?}");
        assert_eq!(hot.work.primary > 0, id == primary, "{load:?}");
        assert_eq!((load.entering_writes, shard.multi_slot_percent), (0, 0));
    }
    measure(&mut bench, 5);
    assert_eq!(load_at(&bench, primary).0.shards, BTreeMap::new());
}

#[test]
fn pipelines_of_many_keys_fill_buckets_and_count_where_they_enter() {
    let (mut bench, primary, _) = cluster();
    repeat(&mut bench, "redis-c", primary, |round| {
        Vec::from_iter((0..20).map(|at| format!("SET k{round}:{at} 1"))).join("; ")
    });
    let (load, shard) = load_at(&bench, primary);
    assert_eq!(load.entering_writes, 2000 / 5);
    assert!(shard.hot_slots.values().all(|hot| hot.key.is_none()));
    assert_eq!(shard.multi_slot_percent, 0);
    repeat(&mut bench, "redis-c", primary, |round| {
        let pairs = Vec::from_iter((0..200).map(|at| format!("k{round}:{at} 1")));
        format!("MSET {}", pairs.join(" "))
    });
    let (load, shard) = load_at(&bench, primary);
    assert!(shard.multi_slot_percent > 10, "{load:?}");
}

//! Expired data goes as fast as it comes, and before any write is refused.

use super::*;
use crate::budget::NODES;

/// Three nodes with so much memory. The first leads both shards, and the second shard has the tag `{b}`.
fn bench(memory: u64) -> Bench {
    let mut bench = Bench::new();
    bench.memory = Some(memory);
    // The removals of one entry take several turns.
    bench.turn_units = 500_000;
    bench.make_two_shards();
    bench
}

/// The logical bytes of each node, whose replicas must be equal.
fn bytes(bench: &Bench) -> u64 {
    let [one, two, three] = NODES.map(|id| {
        let groups = bench.status_of(id).groups.into_iter();
        Vec::from_iter(groups.map(|group| (group.state_hash, group.logical_bytes)))
    });
    assert!(one == two && two == three);
    one.iter().map(|(_, bytes)| bytes).sum()
}

fn repeated(count: usize, call: &str) -> String {
    format!(r#"EVAL "for i=1,{count} do redis.call({call}) end return 1" 1 b"#)
}

#[test]
fn a_writer_cannot_outrun_the_removal_of_keys_or_fields() {
    for call in [
        "'SET','{b}#:'..i,1,'PX',15",
        "'HSETEX','b','PX',15,'FIELDS',1,'#:'..i,1",
    ] {
        let (mut bench, mut sizes) = (bench(2 << 20), Vec::new());
        bench.ask(&["HSET b stays 1"]);
        for iteration in 10..30 {
            // The write is on its way at the tick, so no empty entry comes before it.
            bench.trace.clear();
            bench.send(
                "a",
                NODES[0],
                &[repeated(3000, &call.replace('#', &iteration.to_string()))],
            );
            bench.tick(1);
            assert_eq!(bench.trace, "a: :1\n", "{call} in iteration {iteration}");
            sizes.push(bench.status_of(NODES[0]).groups[1].logical_bytes);
        }
        assert!(sizes.iter().all(|size| *size <= 3 * sizes[0]), "{sizes:?}");
        bench.tick(30);
        assert!(bytes(&bench) < 1000);
    }
}

#[test]
fn a_write_waits_while_another_shard_removes_what_has_filled_the_node() {
    let mut bench = bench(1 << 20);
    assert_eq!(
        bench.ask(&[&repeated(30_000, "'SET','{b}'..i,1,'PX',500")]),
        "a: :1\n"
    );
    bench.tick(30);
    assert!(bench.ask(&["SET a 1"]).starts_with("a: -OOM"));
    // Time passes while nothing commits. Then one entry is applied.
    bench.stalled = NODES.to_vec();
    bench.tick(25);
    bench.stalled.clear();
    while bench.status_of(NODES[0]).groups[1].keys > 0 {
        if !(bench.deliver_one() || bench.sync_all()) {
            bench.event(NODES[0], Event::Tick);
            bench.turn(NODES[0]);
        }
    }
    assert!(bench.status_of(NODES[0]).groups[1].logical_bytes > 1 << 20);
    bench.send("a", NODES[0], &["SET a 1".to_owned()]);
    bench.tick(30);
    assert_eq!(bench.trace, "a: +OK\n");
    assert!(bytes(&bench) < 1000);
}

#[test]
fn a_flush_beside_another_database_removes_any_number_of_keys() {
    let mut bench = bench(64 << 20);
    bench.exchange("redis-e", NODES[0], "SET stays 1; SELECT 1");
    for thousand in 0..30 {
        let pairs = String::from_iter((0..1000).map(|at| format!(" {thousand}:{at} 1")));
        bench.exchange("redis-e", NODES[0], &format!("MSET{pairs}"));
        bench.tick(1);
    }
    let early = bench.exchange("redis-e", NODES[0], "FLUSHDB ASYNC");
    bench.tick(10);
    assert_eq!(early + &bench.trace, "redis-e: +OK\n");
    assert_eq!(bench.status_of(NODES[0]).groups[0].keys, 1);
}

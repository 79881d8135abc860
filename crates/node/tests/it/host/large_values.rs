//! Writes that are logged in parts. An entry of the bench has at most 32 kB, so a value of 400 kB is large.

use kvorum_base::NodeId;

use super::{Bench, GROUP, config, read_snapshots};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const VALUE_BYTES: usize = 400_000;

fn started(prepare: impl FnOnce(&mut Bench)) -> Bench {
    let mut bench = Bench::new();
    prepare(&mut bench);
    bench.make(3);
    bench.tick(200);
    bench.trace.clear();
    bench
}

fn primary(bench: &Bench) -> NodeId {
    let leads = |id: &NodeId| {
        bench.hosts[id]
            .node
            .as_ref()
            .is_some_and(|node| node.status().groups[0].leading)
    };
    NODES.into_iter().find(leads).expect("a primary")
}

fn followers(bench: &Bench) -> Vec<NodeId> {
    Vec::from_iter(NODES.into_iter().filter(|id| *id != primary(bench)))
}

fn send(bench: &mut Bench, client: &str, args: &[&str]) {
    let mut lines = vec![format!("*{}", args.len())];
    for arg in args {
        lines.extend([format!("${}", arg.len()), (*arg).to_owned()]);
    }
    bench.send(client, primary(bench), &lines);
}

fn value() -> String {
    (0..VALUE_BYTES / 8).map(|at| format!("{at:08}")).collect()
}

fn ask(bench: &mut Bench, args: &[&str]) -> String {
    bench.trace.clear();
    send(bench, "c", args);
    bench.settle();
    bench.trace.trim_start_matches("c: ").trim_end().to_owned()
}

/// Begins to write the value, and goes on until the primary has applied so many parts.
fn begin_write(bench: &mut Bench, parts: u64) {
    let applied = |bench: &Bench| bench.node(primary(bench)).status().groups[0].applied;
    let before = applied(bench);
    send(bench, "writer", &["HSET", "h", "f", &value()]);
    while applied(bench) < before + parts {
        assert!(bench.deliver_one() || bench.sync_all(), "no progress");
    }
}

fn assert_one_state_with_the_value(bench: &mut Bench) {
    bench.tick(300);
    assert!(ask(bench, &["HGET", "h", "f"]) == format!("${VALUE_BYTES} {}", value()));
    let hashes = NODES.map(|id| bench.node(id).status().groups.remove(0).state_hash);
    assert_eq!(hashes.each_ref(), [&hashes[0]; 3]);
}

#[test]
fn a_large_write_keeps_its_place_among_others_and_outlives_a_restart() {
    let mut bench = started(|_| {});
    let before = bench.node(primary(&bench)).status().groups[0].last;
    send(&mut bench, "writer", &["HSET", "h", "f", &value()]);
    let status = &bench.node(primary(&bench)).status().groups[0];
    assert_eq!(status.last, before + 4, "only a few parts are in flight");
    send(&mut bench, "other", &["HSETNX", "h", "f", "late"]);
    bench.settle();
    assert_eq!(bench.trace, "writer: :1\nother: :0\n");
    NODES.into_iter().for_each(|id| bench.stop(id, false));
    NODES.into_iter().for_each(|id| bench.start(id));
    assert_one_state_with_the_value(&mut bench);
}

#[test]
fn a_slow_write_outlasts_the_deadline_of_requests_without_an_election() {
    let mut bench = started(|_| {});
    let (leader, term) = (
        primary(&bench),
        bench.node(NODES[0]).status().groups[0].term,
    );
    bench.stalled = NODES.into();
    send(&mut bench, "redis-writer", &["HSET", "h", "f", &value()]);
    send(&mut bench, "redis-other", &["INCR", "n"]);
    let mut ticks = 0;
    while !bench.trace.contains("other") {
        // Each sync takes 0.9 s. With more than half a second, a disk is usually given up.
        let sync_ticks = if ticks < 60 { 30 } else { 90 };
        bench.tick(sync_ticks);
        ticks += sync_ticks;
        NODES.into_iter().for_each(|id| _ = bench.sync(id));
        bench.settle();
    }
    assert!(ticks > 500, "it took only {ticks} ticks");
    assert!(
        bench.trace.contains("redis-writer: :1\n") && bench.trace.contains("redis-other: :1\n"),
        "{}",
        bench.trace
    );
    assert_eq!(bench.node(leader).status().groups[0].term, term);
}

#[test]
fn the_parts_of_a_dead_primary_come_to_nothing() {
    let mut bench = started(|_| {});
    let dead = primary(&bench);
    begin_write(&mut bench, 8);
    bench.stop(dead, true);
    bench.tick(600);
    assert_eq!(ask(&mut bench, &["EXISTS", "h"]), ":0");
    assert_eq!(ask(&mut bench, &["HSET", "h", "f", &value()]), ":1");
    bench.start(dead);
    assert_one_state_with_the_value(&mut bench);
}

#[test]
fn a_snapshot_between_two_parts_has_the_earlier_ones() {
    let mut bench = started(|bench| bench.snapshot_after = 50_000);
    let follower = followers(&bench)[0];
    begin_write(&mut bench, 12);
    bench.stalled = NODES.into();
    bench.tick(20);
    bench.stalled.clear();
    bench.settle();
    assert!(bench.trace.contains("writer: :1"), "{}", bench.trace);
    let mut snapshots = read_snapshots(&bench.hosts[&follower].disk, &config(follower, 3, 0, 0));
    let header = snapshots
        .remove(&GROUP)
        .expect("a snapshot")
        .expect("readable")
        .header;
    assert!((1..VALUE_BYTES).contains(&header.parts.len()));
    bench.stop(follower, true);
    bench.start(follower);
    assert_one_state_with_the_value(&mut bench);
}

#[test]
fn a_large_write_is_refused_without_memory_or_with_short_arguments() {
    let args = ["HSET", "h", "f", &value()];
    let small = &mut started(|bench| bench.memory = Some(1 << 20));
    let refusal = ask(small, &args);
    assert!(
        refusal.contains("3 times as much memory, and 'maxmemory' of node"),
        "{refusal}"
    );
    assert_eq!(ask(small, &["SETRANGE", "a", "800000", "x"]), ":800001");
    small.tick(50);
    assert!(ask(small, &["SET", "b", &value()[..300_000]]).starts_with("-OOM"));

    let many = [&["RPUSH", "l"][..], &["element"; 5000]].concat();
    assert!(ask(small, &many).ends_with("more than one entry can hold"));
}

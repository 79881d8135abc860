//! Replicas that load their states after their node has started.

use kvorum_base::{GroupId, NodeId, Term};
use kvorum_node::log::{Recovered, Recovery};
use kvorum_node::replay::Replay;
use kvorum_node::status::GroupStatus;
use kvorum_node::{Control, Event};

use super::{Bench, GROUP, config, read_snapshots};
use crate::budget::NO_HASH;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const PREFERRED: NodeId = NODES[0];

fn group(bench: &Bench, id: NodeId) -> GroupStatus {
    bench.node(id).status().groups.remove(0)
}

fn ask(bench: &mut Bench, id: NodeId, line: &str) -> String {
    bench.trace.clear();
    bench.send("c", id, &[line.to_owned()]);
    bench.settle();
    let told = bench
        .trace
        .lines()
        .find_map(|line| line.strip_prefix("c: "));
    told.unwrap_or("no reply").to_owned()
}

fn leading(bench: &Bench, among: &[NodeId]) -> NodeId {
    let mut among = among.iter().copied();
    among
        .find(|id| group(bench, *id).leading)
        .expect("a primary")
}

/// Three nodes whose snapshots count as large.
fn with_snapshots() -> Bench {
    let mut bench = Bench::new();
    (bench.preferred, bench.snapshot_after) = (Some(PREFERRED), 16_000);
    bench.make(3);
    bench.tick(300);
    let line = format!("SET large {}", "v".repeat(4000));
    assert_eq!(ask(&mut bench, PREFERRED, &line), "+OK");
    bench.tick(20);
    for id in NODES {
        bench.event(id, Event::Control(Control::Snapshot { group: GROUP }));
    }
    bench.tick(20);
    bench
}

fn restart(bench: &mut Bench, started: &[NodeId]) {
    NODES.into_iter().for_each(|id| bench.stop(id, true));
    started.iter().for_each(|id| bench.start(*id));
}

fn finish_loading(bench: &mut Bench, id: NodeId) {
    let host = bench.hosts.get_mut(&id).expect("a host");
    let (group, result) = host.late.pop_first().expect("a state was left for later");
    let result = Box::new(result);
    bench.event(id, Event::StateLoaded { group, result });
    bench.tick(1);
}

fn assert_one_state(bench: &Bench) {
    let hashes = NODES.map(|id| group(bench, id).state_hash);
    assert_ne!(hashes[0], NO_HASH);
    assert_eq!(hashes.each_ref(), [&hashes[0]; 3]);
}

#[test]
fn the_preferred_replica_serves_while_the_others_load() {
    let bench = &mut with_snapshots();
    restart(bench, &NODES);
    // Sooner than any election timeout.
    bench.tick(20);
    assert_eq!(
        NODES.map(|id| group(bench, id).loading),
        [false, true, true]
    );
    assert_eq!(ask(bench, PREFERRED, "APPEND large w"), ":4001");
    bench.trace.clear();
    bench.send("replica-c", NODES[1], &["DBSIZE".to_owned()]);
    bench.tick(300);
    assert!(!bench.trace.contains("replica-c"), "{}", bench.trace);
    assert_eq!(bench.node(NODES[1]).counters().snapshots_installed, 0);
    finish_loading(bench, NODES[1]);
    finish_loading(bench, NODES[2]);
    assert_one_state(bench);
    assert!(bench.trace.contains("replica-c: :1"), "{}", bench.trace);
}

#[test]
fn a_loading_replica_passes_on_the_log_that_the_preferred_one_lacks() {
    let bench = &mut with_snapshots();
    bench.stop(PREFERRED, true);
    bench.tick(300);
    let other = leading(bench, &NODES[1..]);
    assert_eq!(ask(bench, other, "SET missed 1"), "+OK");
    restart(bench, &NODES);
    bench.tick(130);
    assert_eq!(
        NODES.map(|id| group(bench, id).loading),
        [false, true, true]
    );
    assert_eq!(ask(bench, PREFERRED, "GET missed"), "$1 1");
}

#[test]
fn without_the_preferred_replica_the_first_loaded_one_serves() {
    for loaded in [NODES[1], NODES[2]] {
        let bench = &mut with_snapshots();
        restart(bench, &NODES[1..]);
        bench.tick(300);
        assert!(NODES[1..].iter().all(|id| !group(bench, *id).leading));
        finish_loading(bench, loaded);
        bench.tick(110);
        assert_eq!(ask(bench, loaded, "APPEND large w"), ":4001");
    }
}

#[test]
fn a_state_that_does_not_load_comes_from_the_primary() {
    let bench = &mut with_snapshots();
    let disk = &mut bench.hosts.get_mut(&NODES[1]).expect("a host").disk;
    disk.snapshots.values_mut().for_each(|file| file[2000] ^= 1);
    restart(bench, &NODES);
    bench.tick(20);
    finish_loading(bench, NODES[1]);
    finish_loading(bench, NODES[2]);
    bench.tick(200);
    assert!(
        bench.trace.contains("asks the primary for its state"),
        "{}",
        bench.trace
    );
    assert_one_state(bench);
}

#[test]
fn a_state_from_the_primary_is_not_replaced_by_the_older_loaded_one() {
    let bench = &mut with_snapshots();
    bench.cache = 512;
    restart(bench, &NODES[..2]);
    // The loading follower takes entries only once it finds the third node silent.
    bench.tick(300);
    // The missed entries must cost more than a snapshot.
    for _ in 0..5 {
        let line = format!("SET large {}", "w".repeat(2000));
        assert_eq!(ask(bench, PREFERRED, &line), "+OK");
    }
    finish_loading(bench, NODES[1]);
    bench.start(NODES[2]);
    bench.tick(200);
    assert_eq!(bench.node(NODES[2]).counters().snapshots_installed, 1);
    finish_loading(bench, NODES[2]);
    assert_one_state(bench);
}

#[test]
fn a_group_that_cannot_load_is_reported_and_does_not_fail_the_others() {
    let bench = &mut with_snapshots();
    let line = format!("APPEND large {}", "w".repeat(500));
    for _ in 0..5 {
        assert!(ask(bench, PREFERRED, &line).starts_with(':'));
    }
    let (disk, config) = (
        &bench.hosts[&NODES[1]].disk,
        config(NODES[1], 3, 16_000, 512),
    );
    let load = |change: &dyn Fn(&mut Recovered)| {
        let mut recovery = Recovery::new(&config.log, true);
        for (segment, bytes) in &disk.segments {
            recovery.feed(*segment, bytes);
        }
        recovery.shed(0);
        let mut recovered = recovery.finish().expect("an intact log");
        change(&mut recovered);
        let mut replay = Replay::new(&config, recovered, read_snapshots(disk, &config));
        for (segment, bytes) in &disk.segments {
            replay.feed(*segment, bytes);
        }
        replay.finish_late()
    };
    // The file is of another moment than the log says.
    let states = load(&|recovered| {
        let group = recovered.groups.get_mut(&GROUP).expect("the group");
        group.snapshot.term = Term::ZERO;
    });
    assert!(states[&GROUP].is_err());
    // No segment has the entries of this one.
    let freed = GroupId(2);
    let states = load(&|recovered| {
        let mut twin = recovered.groups[&GROUP].clone();
        twin.snapshot.number = 0;
        recovered.groups.insert(freed, twin);
    });
    assert!(states[&GROUP].is_ok());
    assert!(states[&freed].is_err());
}

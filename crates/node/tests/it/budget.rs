//! Entries that ask for more memory, or more time, than there is.

use kvorum_base::NodeId;
use kvorum_node::status::GroupStatus;
use kvorum_node::{Control, Event};

use crate::host::{Bench, GROUP};

pub(crate) const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// The hash of a state while an entry is applied in parts.
pub(crate) const NO_HASH: &str = "0000000000000000";

pub(crate) fn group(bench: &Bench, id: NodeId) -> GroupStatus {
    bench.node(id).status().groups.remove(0)
}

/// The node that leads, once it has applied all that was there before.
pub(crate) fn primary(bench: &mut Bench) -> NodeId {
    for _ in 0..50 {
        bench.tick(10);
        let leads = |id: &NodeId| {
            let group = group(bench, *id);
            group.leading && group.applied == group.last
        };
        if let Some(id) = NODES.into_iter().find(leads) {
            return id;
        }
    }
    panic!("nobody leads");
}

/// What a client called `c` was told, in order.
fn replies(bench: &mut Bench) -> Vec<String> {
    let trace = std::mem::take(&mut bench.trace);
    let told = trace.lines().filter_map(|line| line.strip_prefix("c: "));
    let args = told.flat_map(|line| line.split(' '));
    let firsts = args.filter(|arg| arg.starts_with([':', '-', '+', '$', '*']));
    firsts.map(str::to_owned).collect()
}

fn pushes(count: usize) -> Vec<String> {
    (1..=count)
        .map(|number| format!("RPUSH list {number}"))
        .collect()
}

/// Runs until all three have applied everything, and checks that they hold the same.
fn come_together(bench: &mut Bench) {
    for _ in 0..5000 {
        bench.tick(1);
        let groups = NODES.map(|id| group(bench, id));
        if groups.iter().all(|group| group.applied == groups[0].last) {
            assert!(groups[0].state_hash != NO_HASH);
            let hashes = groups.map(|group| group.state_hash);
            assert_eq!(hashes.each_ref(), [&hashes[0]; 3]);
            return;
        }
    }
    panic!("{:?}", NODES.map(|id| group(bench, id).applied));
}

#[test]
fn a_thousand_growing_commands_end_at_the_ceiling_everywhere() {
    const LIMIT: u64 = 1 << 20;
    let mut bench = Bench::new();
    bench.memory = Some(LIMIT);
    bench.make(3);
    let primary = primary(&mut bench);
    let grow = |number: usize| format!("SETRANGE k{number} 9999 x");
    // The door sees all of them before any is applied.
    bench.send("c", primary, &(0..1000).map(grow).collect::<Vec<_>>());
    bench.settle();
    let replies_of_all = replies(&mut bench);
    let done = replies_of_all.iter().filter(|reply| *reply == ":10000");
    let done = done.count();
    assert!(
        (100..=105).contains(&done),
        "{done} of {}",
        replies_of_all.len()
    );
    let refused = replies_of_all.iter().filter(|reply| *reply == "-OOM");
    assert_eq!(refused.count(), 1000 - done);
    come_together(&mut bench);
    for id in NODES {
        let group = group(&bench, id);
        assert_eq!(group.keys, done as u64);
        assert!((LIMIT..LIMIT + 11_000).contains(&group.logical_bytes));
    }

    bench.send(
        "c",
        primary,
        &["SET other v".to_owned(), "FLUSHALL".to_owned()],
    );
    bench.settle();
    bench.tick(20);
    bench.send("c", primary, &["SET other v".to_owned()]);
    bench.settle();
    assert_eq!(replies(&mut bench), ["-OOM", "+OK", "+OK"]);
}

/// One command is applied in a turn. Heartbeats go on, whoever restarts begins the entry anew, and a snapshot
/// has all of it or nothing.
#[test]
fn an_entry_is_applied_in_parts() {
    const COMMANDS: usize = 600;
    let mut bench = Bench::new();
    (bench.turn_units, bench.is_patient) = (1, true);
    bench.make(3);
    let primary = primary(&mut bench);
    let follower = NODES.into_iter().find(|id| *id != primary);
    let follower = follower.expect("there are three");
    bench.trace.clear();
    let term = group(&bench, primary).term;
    bench.send("c", primary, &pushes(COMMANDS));
    // Followers hear with a heartbeat that it is committed.
    bench.tick(15);
    let is_between = |bench: &Bench, id: NodeId| {
        let group = group(bench, id);
        group.applied < group.commit
            && group.state_hash == NO_HASH
            && bench.node(id).is_within_entry()
    };
    assert!(is_between(&bench, primary) && is_between(&bench, follower));
    for id in [primary, follower] {
        bench.event(id, Event::Control(Control::Snapshot { group: GROUP }));
    }
    bench.tick(5);
    assert!(is_between(&bench, primary) && is_between(&bench, follower));
    assert_eq!(bench.snapshots_of(primary), 0);
    bench.stop(follower, true);
    bench.start(follower);
    assert_eq!(group(&bench, follower).keys, 0);

    come_together(&mut bench);
    bench.tick(2);
    assert_eq!(
        group(&bench, primary).term,
        term,
        "nobody stood for election"
    );
    let expected: Vec<String> = (1..=COMMANDS).map(|number| format!(":{number}")).collect();
    assert_eq!(replies(&mut bench), expected);
    assert_eq!(bench.snapshots_of(primary), 1);
    bench.stop(primary, true);
    bench.start(primary);
    come_together(&mut bench);
    assert_eq!(
        bench.node(primary).status().counters.commands_applied,
        0,
        "they are in the file"
    );
}

/// Those who were told before are not told again when the deadline comes in the middle of an entry.
#[test]
fn everybody_is_answered_once() {
    const COMMANDS: usize = 2000;
    let mut bench = Bench::new();
    (bench.turn_units, bench.is_patient) = (1, true);
    bench.make(3);
    let primary = primary(&mut bench);
    bench.trace.clear();
    bench.send("c", primary, &pushes(COMMANDS));
    come_together(&mut bench);
    let replies_of_all = replies(&mut bench);
    assert_eq!(replies_of_all.len(), COMMANDS);
    let done = replies_of_all.iter().position(|reply| reply == "-UNKNOWN");
    let done = done.expect("it takes longer than anybody waits");
    assert!(done > 0);
    assert!(
        replies_of_all[done..]
            .iter()
            .all(|reply| reply == "-UNKNOWN")
    );
    bench.is_patient = false;
    bench.send("c", primary, &["LLEN list".to_owned()]);
    bench.tick(1);
    assert_eq!(replies(&mut bench), [format!(":{COMMANDS}")]);
}

/// It takes four times the deadline of a request.
#[test]
fn a_long_step_costs_no_election_and_no_error() {
    let mut bench = Bench::new();
    bench.make(3);
    bench.tick(300);
    let primary = primary(&mut bench);
    let term = group(&bench, primary).term;
    bench.trace.clear();
    bench.held_steps = Some(Vec::new());
    bench.send(
        "c",
        primary,
        &["EVAL \"redis.call('INCR','n') return #('x'):rep(3e7)\" 1 n".to_owned()],
    );
    bench.tick(20);
    bench.send("d", primary, &["GET n".to_owned()]);
    bench.send("c", primary, &["INCR n".to_owned()]);
    bench.tick(2000);
    assert!(replies(&mut bench).is_empty());
    let held = bench.held_steps.take().expect("set above");
    assert_eq!(held.len(), 3);
    for (id, mut step) in held {
        step.run();
        bench.event(id, Event::LongStepEnded(step));
    }
    come_together(&mut bench);
    assert!(!bench.trace.contains("CLUSTERDOWN"), "{}", bench.trace);
    let replies = replies(&mut bench);
    assert!(
        replies[0] == ":30000000" && replies.contains(&":2".to_owned()),
        "{replies:?}"
    );
    assert_eq!(group(&bench, primary).term, term);
}

/// The script asks for more than the limit at once, so it counts as an endless one and takes no time.
#[test]
fn applied_work_makes_a_snapshot_due() {
    let mut bench = Bench::new();
    bench.make(3);
    bench.tick(300);
    let primary = primary(&mut bench);
    for (script, snapshots) in [("return 1", 0), ("return ('x'):rep(1e15)", 1)] {
        let request = format!("EVAL \"redis.call('INCR', 'n') {script}\" 1 n");
        bench.send("c", primary, &[request]);
        bench.tick(30);
        assert_eq!(NODES.map(|id| bench.snapshots_of(id)), [snapshots; 3]);
    }
}

//! Followers that need entries which the leader has only on its disk.

use kvorum_base::{Index, Planted, Prng, ReplicaId};
use kvorum_raft::{Config, Effect};

use crate::cluster::{Cluster, Envelope, Happened, small_config};

const A: ReplicaId = ReplicaId(1);
const B: ReplicaId = ReplicaId(2);
const C: ReplicaId = ReplicaId(3);

fn without(id: ReplicaId) -> impl Fn(&Envelope) -> bool {
    move |envelope| envelope.from != id && envelope.to != id
}

/// Three replicas that all have a few entries of the leader A.
fn cluster() -> Cluster {
    let config = Config {
        has_stored_entries: true,
        ..small_config(Planted::default())
    };
    let mut cluster = Cluster::new(3, config, Prng::new(1));
    cluster.reads_at_once = true;
    cluster.with(A, |host| host.raft.campaign());
    cluster.run(|_| true);
    propose(&mut cluster, A, 3, |_| true);
    cluster.happened = Some(Vec::new());
    cluster
}

fn propose(
    cluster: &mut Cluster,
    leader: ReplicaId,
    count: u64,
    passes: impl Fn(&Envelope) -> bool,
) {
    for _ in 0..count {
        cluster.propose(leader, "x").expect("it leads");
        cluster.run(&passes);
    }
}

/// Lets `leader` forget all entries, and the others hear it again. Returns how many reads and snapshots that
/// takes.
fn catch_up(cluster: &mut Cluster, leader: ReplicaId) -> (usize, usize) {
    cluster.with(leader, |host| host.compact(Index(u64::MAX)));
    cluster.run_ticks(30, |_| true);
    for id in [A, B, C] {
        assert_eq!(cluster.host(id).state, cluster.host(leader).state);
    }
    let effects = cluster.happened.iter().flatten();
    effects.fold((0, 0), |(reads, snapshots), happened| match happened {
        Happened::Effect(_, Effect::EntriesWanted { .. }) => (reads + 1, snapshots),
        Happened::Effect(_, Effect::SnapshotWanted { .. }) => (reads, snapshots + 1),
        _ => (reads, snapshots),
    })
}

#[test]
fn a_follower_gets_each_missed_entry_by_one_read() {
    let mut cluster = cluster();
    cluster.run_ticks(25, without(C));
    propose(&mut cluster, A, 30, without(C));
    assert_eq!(catch_up(&mut cluster, A), (10, 0));
}

/// The new leader has never heard the follower, whose long tail was never committed.
#[test]
fn a_deposed_leader_needs_no_snapshot_and_no_read_for_each_wrong_entry() {
    let mut cluster = cluster();
    propose(&mut cluster, A, 40, |_| false);
    cluster.crash(A, usize::MAX);
    cluster.run_ticks(60, without(A));
    let first = cluster.leader().expect("elected");
    propose(&mut cluster, first, 60, without(A));
    let second = if first == B { C } else { B };
    cluster.with(first, |host| {
        host.raft.transfer(Some(second)).expect("it leads");
    });
    cluster.run_ticks(25, without(A));
    cluster.restart(A);
    cluster.with(second, |host| host.raft.link_reset(A));
    cluster.messages.clear();
    let (reads, snapshots) = catch_up(&mut cluster, second);
    assert!((21..=23).contains(&reads), "{reads} reads");
    assert_eq!(snapshots, 0);
}

#[test]
fn a_refusal_ends_in_a_snapshot() {
    let mut cluster = cluster();
    cluster.reads_at_once = false;
    propose(&mut cluster, A, 30, without(C));
    cluster.with(A, |host| host.compact(Index(u64::MAX)));
    cluster.run_ticks(10, |_| true);
    assert_eq!(cluster.with(A, |host| host.read_stored(0)), Some(true));
    assert_eq!(catch_up(&mut cluster, A), (1, 1));
}

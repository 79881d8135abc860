//! A node with a cut log or an old directory takes part in nothing, and no other node is taken for one.

use kvorum_base::{Bug, GroupId, Planted, Prng};
use kvorum_node::format::peer::PeerMessage;
use kvorum_sim::bugs;
use kvorum_sim::cluster::host::{Directory, End};
use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::scale::Ring;
use kvorum_sim::world::ms;

use crate::scenes::{ask, options, stage};

/// Counts `b` up, in the shard that node 1 leads while it runs.
pub(crate) async fn count_up(ring: &Ring, node: u64, times: usize) -> String {
    let (client, mut count) = (ring.connect(node), String::new());
    for _ in 0..times {
        count = ask(&client, "INCR b").await;
    }
    count
}

pub(crate) async fn start(ring: &Ring, nodes: &[u64]) {
    nodes.iter().for_each(|node| ring.host(*node).start());
    ring.sent_within(6_000).await;
}

/// Ends processes after their files of evidence are written.
pub(crate) async fn stop(ring: &Ring, nodes: &[u64]) {
    ring.sent_within(1_500).await;
    nodes
        .iter()
        .for_each(|node| ring.host(*node).end(End::PowerCut));
}

/// Starts a node that lacks promises, which the checkers see at its first turn.
pub(crate) async fn start_from(ring: &Ring, node: u64, copy: Option<Directory>) {
    copy.into_iter()
        .for_each(|copy| ring.host(node).put_back(copy));
    ring.host(node).start();
    ring.cluster.world.sleep(ms(20)).await;
    ring.accept_losses();
}

fn suspended(ring: &Ring) -> String {
    let hosts = ring.cluster.hosts();
    let nodes = (1..)
        .zip(hosts.iter())
        .filter(|(_, host)| host.is_suspended());
    nodes.map(|(node, _)| node.to_string()).collect()
}

#[test]
fn an_old_or_cut_directory_never_speaks_in_a_group() {
    for seed in 0..12 {
        let (mut prng, nodes) = (Prng::new(seed), [3, 5][seed as usize % 2]);
        let options = Options {
            seed,
            ..options(nodes)
        };
        Ring::run(options, async |ring| {
            // These nodes have a replica of `b` in both rings.
            let (node, times) = (2 + prng.below(2), 5 + prng.index(40));
            let (other, host) = (node % 3 + 1, ring.host(node));
            count_up(ring, other, 10).await;
            let copy = prng.chance(2, 3).then(|| host.copy_directory());
            if prng.chance(1, 2) {
                host.end(End::Killed);
                start(ring, &[node]).await;
            }
            count_up(ring, other, times).await;
            let all = Vec::from_iter(1..=nodes as u64);
            stop(
                ring,
                if prng.chance(1, 2) {
                    &all
                } else {
                    std::slice::from_ref(&node)
                },
            )
            .await;
            if copy.is_none() {
                host.cut_log(5 + prng.index(5));
            }
            start_from(ring, node, copy).await;
            start(ring, &all).await;
            assert_eq!(suspended(ring), node.to_string(), "seed {seed}");
            host.end(End::PowerCut);
            start_from(ring, node, None).await;
            let sent = ring.sent_within(3_000).await;
            let said = sent.iter().find(|sent| {
                sent.from.get() == node && matches!(sent.message, PeerMessage::Raft { .. })
            });
            assert!(said.is_none() && host.is_suspended(), "seed {seed}");
            assert_eq!(
                count_up(ring, other, 1).await,
                (11 + times).to_string(),
                "seed {seed}"
            );
        });
    }
}

/// Node 2 is put back while all nodes are down.
async fn put_one_back(ring: &Ring) -> String {
    let copy = ring.host(2).copy_directory();
    count_up(ring, 1, 20).await;
    stop(ring, &[1, 2, 3]).await;
    start_from(ring, 2, Some(copy)).await;
    start(ring, &[1, 3]).await;
    ring.accept_losses();
    suspended(ring)
}

#[test]
fn peers_keep_their_evidence_through_a_power_failure() {
    stage(3, bugs::EVIDENCE_IGNORED, ["2", ""], put_one_back);
    stage(3, bugs::EVIDENCE_NOT_KEPT, ["2", ""], put_one_back);
}

#[test]
fn the_current_directory_runs_after_an_old_copy_has() {
    Ring::run(options(3), async |ring| {
        let old = ring.host(2).copy_directory();
        count_up(ring, 1, 20).await;
        stop(ring, &[2]).await;
        let current = ring.host(2).copy_directory();
        start_from(ring, 2, Some(old)).await;
        stop(ring, &[]).await;
        assert_eq!(suspended(ring), "2");
        stop(ring, &[2]).await;
        ring.host(2).put_back(current);
        start(ring, &[2]).await;
        stop(ring, &[3]).await;
        ring.sent_within(3_000).await;
        assert_eq!([suspended(ring), count_up(ring, 2, 1).await], ["", "21"]);
    });
}

#[test]
fn a_power_failure_within_a_sync_accuses_nobody() {
    stage(3, bugs::REPORT_BEFORE_SYNC, ["", "2"], async |ring| {
        for _ in 0..5 {
            ring.host(2).hang_disk(ring.cluster.world.now() + ms(400));
            ask(&ring.connect(1), &format!("SET b {}", "x".repeat(4_000))).await;
            ring.sent_within(300).await;
            ring.host(2).end(End::PowerCut);
            start(ring, &[2]).await;
        }
        let nodes = suspended(ring);
        if !nodes.is_empty() {
            ring.accept_losses();
        }
        nodes
    });
}

#[test]
fn a_restore_of_all_directories_accuses_nobody() {
    Ring::run(options(3), async |ring| {
        count_up(ring, 1, 5).await;
        stop(ring, &[1, 2, 3]).await;
        let copies = [1, 2, 3].map(|node| (node, ring.host(node).copy_directory()));
        start(ring, &[1, 2, 3]).await;
        count_up(ring, 1, 20).await;
        stop(ring, &[1, 2, 3]).await;
        for (node, copy) in copies {
            ring.host(node).put_back(copy);
        }
        start(ring, &[1, 2, 3]).await;
        assert_eq!([suspended(ring), count_up(ring, 1, 1).await], ["", "6"]);
        ring.accept_losses();
    });
}

/// Nodes 2 and 3 commit 30 writes. Then 2 is put back, and goes on with node 1 for so many other writes.
pub(crate) async fn go_on_without_the_witness(ring: &Ring, writes: usize) {
    let copy = ring.host(2).copy_directory();
    stop(ring, &[1]).await;
    ring.sent_within(3_000).await;
    count_up(ring, 3, 30).await;
    stop(ring, &[2, 3]).await;
    start_from(ring, 2, Some(copy)).await;
    start(ring, &[1]).await;
    assert_eq!(count_up(ring, 1, writes).await, writes.to_string());
}

/// The suspended nodes once node 3 is back. It must still have its log.
async fn bring_the_witness_back(ring: &Ring) -> String {
    let last = || {
        ring.host(3)
            .with_node(|node| node.inspect(GroupId(1)).map(|it| it.raft.last_index()))
    };
    ring.host(3).start();
    let before = last();
    ring.sent_within(3_000).await;
    ring.accept_losses();
    assert!(!ring.host(3).is_suspended() || last() >= before);
    suspended(ring)
}

fn with(bug: Bug) -> Options {
    Options {
        planted: Planted::with(bug),
        ..options(3)
    }
}

#[test]
fn an_old_copy_does_not_clear_itself_by_writing_on() {
    let scene = async |ring: &Ring| {
        go_on_without_the_witness(ring, 100).await;
        bring_the_witness_back(ring).await
    };
    assert_eq!(Ring::run(options(3), scene), "23");
    assert!(!Ring::run(with(bugs::EVIDENCE_OF_ANY_LIFE), scene).contains('2'));
}

#[test]
fn a_replica_keeps_entries_that_a_wrongly_elected_leader_lacks() {
    // Node 3 hears the old copy alone, and no leader.
    stage(3, bugs::WRONG_VOTE_UNTOLD, ["23", "2"], async |ring| {
        go_on_without_the_witness(ring, 3).await;
        stop(ring, &[1]).await;
        ring.sent_within(3_000).await;
        bring_the_witness_back(ring).await
    });
    // It hears the leader alone.
    Ring::run(options(3), async |ring| {
        go_on_without_the_witness(ring, 3).await;
        ring.enable(2, 3, false);
        ring.enable(3, 2, false);
        ring.host(3).start();
        count_up(ring, 1, 3).await;
        assert_eq!(bring_the_witness_back(ring).await, "3");
    });
}

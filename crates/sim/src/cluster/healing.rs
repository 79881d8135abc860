//! Checks that replicas catch up and slot moves finish while the writers never stop.
//!
//! Other runs check convergence after their clients have stopped, when any method of catching up succeeds.
//! Here the log grows by more than the whole data set while one snapshot is being sent, and memory holds only
//! the entries of a few hundredths of a second.

use std::cell::Cell;
use std::rc::Rc;

use kvorum_base::{GroupId, Index};
use kvorum_node::Node;

use super::client::{Answer, Client};
use super::coverage::Mark;
use super::host::End;
use super::manager::Manager;
use super::scenario::{moves_end, nodes_agree, wait};
use super::{Cluster, schedule};
use crate::world::ms;

const WRITERS: usize = 4;
const KEYS: u64 = 160;
const VALUE_BYTES: usize = 500;

/// A memory limit of 1.5 times the data, so that a replica must free its old state to load a snapshot.
pub(super) const MEMORY_BYTES_MAX: u64 = 3 * KEYS * (VALUE_BYTES as u64 + 60) / 2;

/// How long a node stays down: so long that the leaders stop keeping log entries for it.
const OUTAGE_MS: u64 = 6_000;

/// A replica has caught up if it lags by at most this many milliseconds in `POLLS` checks in a row.
const LAG_MS_MAX: u64 = 250;
const POLLS: u64 = 8;
const POLLS_MAX: u64 = 240;

pub(super) async fn play(cluster: &Rc<Cluster>) {
    let written = Rc::new(Cell::new(0));
    let writer = |number| {
        cluster
            .world
            .spawn(write(Client::new(cluster, number), Rc::clone(&written)))
    };
    let writers: Vec<_> = (0..WRITERS).map(writer).collect();
    let manager = Manager::start(cluster);
    cluster.world.sleep(ms(4_000)).await;
    schedule::start(cluster);
    cluster.world.sleep(cluster.options.storm).await;
    schedule::calm(cluster);
    leave_one_behind(cluster).await;
    if !moves_end(cluster, &manager).await || !all_keep_up(cluster, &manager, &written).await {
        return;
    }
    cluster.is_closing.set(true);
    if wait(cluster, "the last writes", || {
        writers.iter().all(|writer| writer.is_over())
    })
    .await
    {
        nodes_agree(cluster, &manager).await;
    }
}

async fn write(client: Client, written: Rc<Cell<u64>>) {
    let cluster = &client.cluster;
    while !cluster.is_closing.get() && cluster.failure().is_none() {
        let set = |_| {
            let (key, byte) = (client.below(KEYS).to_string(), client.below(256) as u8);
            vec![b"SET".to_vec(), key.into_bytes(), vec![byte; VALUE_BYTES]]
        };
        let answers = client.ask(&[0, 1].map(set)).await;
        let done = answers
            .iter()
            .filter(|answer| matches!(answer, Answer::Done(_)));
        written.set(written.get() + done.count() as u64);
        cluster.world.sleep(ms(client.below(30))).await;
    }
}

/// Stops one node for seconds. In half of the runs, then kills the other nodes while they send it snapshots.
async fn leave_one_behind(cluster: &Rc<Cluster>) {
    let (hosts, world) = (cluster.hosts(), &cluster.world);
    let absent = world.below(cluster.options.nodes as u64) as usize;
    match world.below(2) {
        0 => hosts[absent].pause(),
        _ => hosts[absent].end(End::Killed),
    }
    world.sleep(ms(OUTAGE_MS)).await;
    schedule::calm(cluster);
    if world.below(2) == 0 {
        world.sleep(ms(1_000 + world.below(2_000))).await;
        let others = hosts.iter().filter(|host| host.index() != absent);
        others.for_each(|host| host.end(End::Killed));
        world.sleep(ms(2 * OUTAGE_MS)).await;
        schedule::calm(cluster);
    }
}

/// Waits until all voters keep up with their leaders while writes succeed. Returns false on a timeout.
async fn all_keep_up(cluster: &Rc<Cluster>, manager: &Manager, written: &Cell<u64>) -> bool {
    let hosts = cluster.hosts();
    let applied = |group: GroupId, voter: usize| {
        let applied = |node: &Node| Some(node.inspect(group)?.summary?.applied());
        hosts[voter]
            .with_node(applied)
            .flatten()
            .unwrap_or(Index::ZERO)
    };
    let mut in_a_row = 0;
    for _ in 0..POLLS_MAX {
        let mark = |(group, voters): (GroupId, Vec<usize>)| {
            let newest = voters.iter().map(|voter| applied(group, *voter)).max();
            (group, voters, newest)
        };
        let (marks, written_before): (Vec<_>, _) = (
            manager.groups().into_iter().map(mark).collect(),
            written.get(),
        );
        cluster.world.sleep(ms(LAG_MS_MAX)).await;
        let is_reached = |(group, voters, mark): &(GroupId, Vec<usize>, Option<Index>)| {
            voters
                .iter()
                .all(|voter| Some(applied(*group, *voter)) >= *mark)
        };
        let keeps_up = marks.iter().all(is_reached) && written.get() > written_before;
        in_a_row = if keeps_up { in_a_row + 1 } else { 0 };
        if hosts
            .iter()
            .any(|host| host.with_node(slows_writers) == Some(true))
        {
            cluster.hit(Mark::Throttled);
        }
        if in_a_row == POLLS || cluster.failure().is_some() {
            return cluster.failure().is_none();
        }
    }
    cluster.trace_status();
    let seconds = POLLS_MAX * LAG_MS_MAX / 1000;
    cluster.fail(
        "catch-up",
        format!("a replica is still behind the writers after {seconds} s"),
    );
    false
}

fn slows_writers(node: &Node) -> bool {
    let groups = node.status().groups;
    let mut followers = groups.iter().flat_map(|group| &group.followers);
    followers.any(|follower| {
        follower
            .catch_up
            .is_some_and(|catch_up| catch_up.slows_writers)
    })
}

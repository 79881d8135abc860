//! What it costs a replica to catch up, counted. Each node keeps far less log in memory than the follower
//! misses.

use kvorum_base::NodeId;
use kvorum_node::bugs;
use kvorum_node::limits::CATCH_UP_TIMEOUT_SECONDS;
use kvorum_node::status::CatchUpStatus;
use kvorum_node::{Control, Event};

use super::races::both_ways;
use super::{Bench, GROUP, SEGMENT_BYTES};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const KEYS: u64 = 600;
const VALUE_BYTES: u64 = 1000;

impl Bench {
    /// Three nodes with about 600 kB of data.
    fn filled(memory: Option<u64>) -> Self {
        let mut bench = Self::new();
        (bench.cache, bench.memory) = (8 << 10, memory);
        bench.chunk_bytes = 16 << 10;
        bench.make(3);
        bench.tick(200);
        bench.overwrite(KEYS);
        bench.tick(200);
        bench
    }

    fn running(&self) -> Vec<NodeId> {
        NODES
            .into_iter()
            .filter(|id| self.hosts[id].node.is_some())
            .collect()
    }

    fn leader(&self) -> NodeId {
        let mut running = self.running().into_iter();
        running
            .find(|id| self.status_of(*id).groups[0].leading)
            .expect("a primary")
    }

    fn some_follower(&self) -> NodeId {
        let mut running = self.running().into_iter();
        running.find(|id| *id != self.leader()).expect("a follower")
    }

    fn overwrite(&mut self, writes: u64) {
        let (leader, value) = (self.leader(), self.wall.to_string());
        let value = format!("{value:x<0$}", VALUE_BYTES as usize);
        for write in 0..writes {
            self.send("writer", leader, &[format!("SET {} {value}", write % KEYS)]);
            self.settle();
        }
    }

    /// Snapshots cover all entries, so no node needs its log for itself.
    fn store_snapshots(&mut self) {
        for id in self.running() {
            self.event(id, Event::Control(Control::Snapshot { group: GROUP }));
        }
        self.tick(210);
    }

    /// Stops a follower, which then misses these writes and the snapshots that cover them.
    fn leave_behind(&mut self, follower: NodeId, writes: u64) {
        self.stop(follower, true);
        self.overwrite(writes);
        self.store_snapshots();
    }

    fn segments_of(&self, id: NodeId) -> u64 {
        self.status_of(id).log_bytes / u64::from(SEGMENT_BYTES)
    }

    fn catch_up_of(&self, id: NodeId) -> Option<CatchUpStatus> {
        let status = self.status_of(self.leader());
        let mut followers = status.groups[0].followers.iter();
        followers
            .find(|follower| follower.node == id.get())?
            .catch_up
    }

    /// Waits until all states are equal, and returns how many snapshots a node has installed.
    fn installs_until_equal(&mut self, id: NodeId) -> u64 {
        self.tick(400);
        let hashes = NODES.map(|id| self.status_of(id).groups.remove(0).state_hash);
        assert_eq!(hashes.each_ref(), [&hashes[0]; 3], "{}", self.trace);
        assert_eq!(self.catch_up_of(id), None);
        self.status_of(id).counters.snapshots_installed
    }

    /// Delivers frames until a follower has received so many pieces of a snapshot, and no further ones.
    fn receive_chunks(&mut self, id: NodeId, chunks: u64) {
        for _ in 0..100 {
            for node in self.running() {
                self.event(node, Event::Tick);
                self.turn(node);
            }
            while self.sync_all() | self.deliver_one() {
                if self.status_of(id).counters.snapshot_chunks + 1 >= chunks {
                    return;
                }
            }
        }
        panic!("no snapshot comes: {}", self.trace);
    }
}

#[test]
fn a_follower_gets_what_it_missed_from_the_disk_and_the_log_is_then_freed() {
    let mut bench = Bench::filled(None);
    let (leader, absent) = (bench.leader(), bench.some_follower());
    bench.leave_behind(absent, 300);
    let left = bench.catch_up_of(absent).expect("it is behind").left_bytes;
    assert!((300_000..340_000).contains(&left), "{left}");
    assert!(bench.segments_of(leader) >= 7);
    bench.start(absent);
    assert_eq!(bench.installs_until_equal(absent), 0);
    let read = bench.status_of(leader).counters.entries_read;
    assert!((290..=310).contains(&read), "{read}");
    assert!(bench.segments_of(leader) <= 2);
}

#[test]
fn restarts_and_an_election_meanwhile_cost_no_snapshot() {
    let mut bench = Bench::filled(None);
    let (leader, absent) = (bench.leader(), bench.some_follower());
    bench.leave_behind(absent, 300);
    for id in [bench.some_follower(), leader] {
        bench.stop(id, true);
        bench.start(id);
        bench.tick(250);
    }
    let to = Some(bench.some_follower());
    bench.event(
        bench.leader(),
        Event::Control(Control::Transfer { group: GROUP, to }),
    );
    bench.tick(110);
    bench.start(absent);
    assert_eq!(bench.installs_until_equal(absent), 0);
}

#[test]
fn no_log_is_kept_that_costs_more_than_a_snapshot() {
    let mut bench = Bench::filled(None);
    let absent = bench.some_follower();
    bench.leave_behind(absent, KEYS + 200);
    assert!(
        bench
            .running()
            .into_iter()
            .all(|id| bench.segments_of(id) <= 2)
    );
    bench.start(absent);
    assert_eq!(bench.installs_until_equal(absent), 1);
}

#[test]
fn no_log_is_kept_for_a_dead_node_or_on_a_tight_disk() {
    let mut bench = Bench::filled(None);
    bench.leave_behind(bench.some_follower(), 300);
    let (leader, follower) = (bench.leader(), bench.some_follower());
    bench.event(follower, Event::DiskSpace(KEYS * VALUE_BYTES * 3 / 2));
    bench.tick(110);
    assert!(bench.segments_of(follower) <= 2);
    assert!(bench.segments_of(leader) >= 7);
    bench.tick(1000);
    assert!(bench.segments_of(leader) <= 2);
}

#[test]
fn a_bad_sector_in_the_old_log_ends_in_a_snapshot() {
    let mut bench = Bench::filled(None);
    let (leader, absent) = (bench.leader(), bench.some_follower());
    bench.leave_behind(absent, 300);
    let segments = &mut bench.hosts.get_mut(&leader).expect("a host").disk.segments;
    segments.values_mut().nth(3).expect("an old segment")[10_000..12_000].fill(1);
    bench.start(absent);
    assert_eq!(bench.installs_until_equal(absent), 1);
    assert!(
        bench.trace.contains("cannot read log segment"),
        "{}",
        bench.trace
    );
}

/// The replica has the longest log of those that are left, and so must lead.
#[test]
fn a_state_that_made_room_for_a_snapshot_is_loaded_again_when_that_breaks_off() {
    let mut bench = Bench::filled(Some(KEYS * VALUE_BYTES * 5 / 4));
    let receiver = bench.some_follower();
    bench.overwrite(50);
    let before = bench.status_of(receiver).groups[0].keys;
    bench.leave_behind(receiver, KEYS + 200);
    bench.start(receiver);
    bench.receive_chunks(receiver, 20);
    let others = NODES.into_iter().filter(|id| *id != receiver);
    others.clone().for_each(|id| bench.stop(id, true));
    bench.tick(2);
    let group = &bench.status_of(receiver).groups[0];
    assert_eq!((group.loading, group.keys), (true, 0));
    bench.tick(600);
    let group = &bench.status_of(receiver).groups[0];
    assert_eq!((group.loading, group.keys), (false, before));
    assert!(bench.hosts[&receiver].disk.arriving.is_empty());
    others.for_each(|id| bench.start(id));
    assert_eq!(bench.installs_until_equal(receiver), 1);
}

/// With the planted bug the replica waits for further pieces, which shows that it had some.
#[test]
fn a_replica_without_a_state_asks_again_when_its_sender_falls() {
    let keys = both_ways(bugs::STATE_ASKED_ONCE, |Bench { planted, .. }| {
        let mut bench = Bench::filled(None);
        let (sender, receiver) = (bench.leader(), bench.some_follower());
        bench.store_snapshots();
        bench.stop(receiver, true);
        let disk = &mut bench.hosts.get_mut(&receiver).expect("a host").disk;
        disk.snapshots.values_mut().for_each(|file| file[2000] ^= 1);
        bench.planted = planted;
        bench.start(receiver);
        bench.receive_chunks(receiver, 5);
        bench.stop(sender, true);
        bench.start(sender);
        bench.tick(400);
        bench.status_of(receiver).groups[0].keys
    });
    assert_eq!(keys, [KEYS, 0]);
}

#[test]
fn a_receiver_whose_disk_hangs_does_not_keep_the_log_of_its_primary() {
    let mut bench = Bench::filled(None);
    let (leader, receiver) = (bench.leader(), bench.some_follower());
    bench.leave_behind(receiver, KEYS + 200);
    bench.start(receiver);
    bench
        .hosts
        .get_mut(&receiver)
        .expect("a host")
        .disk
        .withholds_chunks = true;
    bench.tick(200);
    bench.overwrite(KEYS + 200);
    bench.store_snapshots();
    assert!(bench.segments_of(leader) >= 18);
    assert!(
        bench
            .catch_up_of(receiver)
            .is_some_and(|status| status.needs_snapshot)
    );
    bench.tick(100 * CATCH_UP_TIMEOUT_SECONDS);
    assert!(bench.segments_of(leader) <= 2);
}

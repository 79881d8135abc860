//! Bits flip on the disks of running nodes, which repair their files from memory.

use kvorum_base::GroupId;
use kvorum_sim::cluster::host::End;
use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::scale::Ring;
use kvorum_sim::disk::Disk;

use crate::scenes::{ask, counted, options};

/// Fills one shard, damages every node's disk, and cuts the power of all after a pass over the files.
fn survives(options: Options, flip: impl Fn(&Ring, u64)) {
    Ring::run(options, async |ring| {
        let client = ring.connect(1);
        for _ in 0..100 {
            ask(&client, &format!("APPEND b {}", "x".repeat(1_000))).await;
        }
        ring.sent_within(2_000).await;
        (1..=3).for_each(|node| flip(ring, node));
        ring.sent_within(40_000).await;
        assert_eq!(counted(ring, |of| of.damaged_files), 3);
        for node in 1..=3 {
            assert_eq!(
                ring.host(node).with_node(|node| node.status().is_repairing),
                Some(false)
            );
        }
        // The real shell does so after it has freed a segment.
        (1..=3).for_each(|node| ring.host(node).with_disk(Disk::sync_directory));
        (1..=3).for_each(|node| ring.host(node).end(End::PowerCut));
        (1..=3).for_each(|node| ring.host(node).start());
        ring.sent_within(5_000).await;
        assert_eq!(ask(&ring.connect(2), "STRLEN b").await, "100000");
        assert_eq!(counted(ring, |of| of.damaged_files), 0);
        assert!((1..=3).all(|node| ring.host(node).hosted().contains(&GroupId(1))));
    });
}

fn one_shard(seed: u64, snapshot_after: u64) -> Options {
    Options {
        seed,
        shards: 1,
        snapshot_after,
        plays_large: seed.is_multiple_of(2),
        dangers: Vec::new(),
        ..options(3)
    }
}

#[test]
fn a_cluster_survives_a_flipped_bit_in_every_log() {
    for (seed, snapshot_after) in [(1, 1 << 30), (2, 1 << 30), (3, 32 << 10), (4, 32 << 10)] {
        survives(one_shard(seed, snapshot_after), |ring, node| {
            assert!(ring.host(node).flip_log());
        });
    }
}

#[test]
fn a_cluster_survives_a_flipped_bit_in_every_snapshot() {
    for seed in [1, 2] {
        survives(one_shard(seed, 32 << 10), |ring, node| {
            assert!(ring.host(node).flip_snapshot());
        });
    }
}

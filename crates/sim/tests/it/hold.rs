//! A held upgrade raises no level, whichever nodes restart.

use std::collections::BTreeSet;

use kvorum_base::Planted;
use kvorum_node::{LEVEL_FLOOR, LEVEL_MAX};
use kvorum_sim::bugs;
use kvorum_sim::cluster::host::End;
use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::reply::Reply;
use kvorum_sim::cluster::scale::{Port, Ring};

const SEEDS: [u64; 8] = [2, 4, 5, 11, 12, 18, 19, 25];

fn options(seed: u64) -> Options {
    Options {
        routers: 0,
        upgrades: true,
        ..Options::draw(seed).about_ports()
    }
}

/// Changes the row of the operator's order at the shard manager's primary.
async fn order(ring: &Ring, before: &str, after: &str) {
    let args = ["KVORUM.CATALOG", "PUT", "bupgrade", before, after];
    for node in 1..=3 {
        let client = ring.connect_at(Port::Cluster(node));
        if let Reply::Array(_) = client.query_with_args(&args).await {
            return;
        }
    }
    panic!("no node leads the shard manager");
}

async fn levels(ring: &Ring) -> BTreeSet<u32> {
    ring.sent_within(4_000).await;
    let statuses = (1..=3).filter_map(|node| ring.host(node).with_node(|node| node.status()));
    let groups = statuses.flat_map(|status| status.groups.into_iter().chain(status.manager));
    groups.map(|group| group.level).collect()
}

/// All machines lose power right after the order, and start the new program.
async fn hold_and_upgrade(ring: &Ring) {
    order(ring, "", "hold").await;
    (1..=3).for_each(|node| ring.host(node).end(End::PowerCut));
    (1..=3).for_each(|node| ring.upgrade(node));
}

#[test]
fn a_hold_outlasts_a_restart_of_all_nodes_and_ends_with_its_order() {
    for seed in SEEDS {
        Ring::run(options(seed), async |ring| {
            hold_and_upgrade(ring).await;
            assert_eq!(levels(ring).await, [LEVEL_FLOOR].into(), "seed {seed}");
            order(ring, "hold", &format!("finish {LEVEL_MAX}")).await;
            assert_eq!(levels(ring).await, [LEVEL_MAX.into()].into(), "seed {seed}");
        });
    }
    let rises = |seed: &u64| {
        let options = Options {
            planted: Planted::with(bugs::OLD_CATALOG_TRUSTED),
            ..options(*seed)
        };
        Ring::run(options, async |ring| {
            hold_and_upgrade(ring).await;
            levels(ring).await.contains(&LEVEL_MAX.into())
        })
    };
    assert!(SEEDS.iter().any(rises), "no seed has met the race");
}

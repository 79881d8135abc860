//! A restarted node gets its primary back only when its searches no longer have to scan.

use kvorum_base::{GroupId, Planted};
use kvorum_sim::cluster::host::End;
use kvorum_sim::cluster::options::Options;
use kvorum_sim::cluster::reply::Reply;
use kvorum_sim::cluster::scale::Ring;
use kvorum_sim::world::ms;
use kvorum_sim::{bugs, on_seeds};

/// Whether node 1 leads its shard, and whether it has built that shard's indexes.
fn leads_and_is_built(ring: &Ring) -> (bool, bool) {
    let look = |node: &kvorum_node::Node| {
        let replica = node.inspect(GroupId(1))?;
        let state = replica.summary?;
        let is_built = state.catalog().has_indexes() && state.index_load().is_built;
        Some((replica.raft.is_leader(), is_built))
    };
    ring.host(1).with_node(look).flatten().unwrap_or_default()
}

/// Whether node 1 has its indexes at the moment when it leads again.
async fn leads_with_indexes(ring: &Ring) -> bool {
    let client = ring.connect(2);
    for number in 0..100 {
        let args = Vec::from_iter((0..200).map(|at| format!("w{number}x{at}"))).join(",");
        assert_eq!(
            client
                .ask(&[&format!("HSET {{b}}{number} words {args}")])
                .await,
            [Reply::Int(1)]
        );
    }
    for number in 0..6 {
        assert_eq!(
            client
                .say(&format!("FT.CREATE shop{number} SCHEMA words TEXT"))
                .await,
            "OK"
        );
    }
    ring.host(1).end(End::Killed);
    ring.sent_within(3_000).await;
    ring.host(1).start();
    for _ in 0..60_000 {
        ring.sent_within(1).await;
        if let (true, is_built) = leads_and_is_built(ring) {
            return is_built;
        }
    }
    panic!("node 1 does not lead again");
}

#[test]
fn a_restarted_node_leads_again_once_its_index_is_built() {
    // Slow turns make the build outlast the catch-up.
    let options = |seed| Options {
        turn_delay_max: ms(20),
        ..Options::draw(seed).about_ports()
    };
    on_seeds(5, |seed| {
        assert!(Ring::run(options(seed), leads_with_indexes));
    });
    let planted = Planted::with(bugs::LEADS_WITHOUT_INDEXES);
    assert!(!Ring::run(
        Options {
            planted,
            ..options(0)
        },
        leads_with_indexes
    ));
}

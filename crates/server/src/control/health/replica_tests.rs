//! Which replicas are behind, and which nodes can stop or be drained.

use std::time::{Duration, Instant};

use kvorum_node::status::CatchUpStatus;
use serde_json::json;

use super::tests::process;
use super::*;
use crate::control::cluster::{NodeInfo, ShardInfo};
use crate::control::status::{FollowerStatus, GroupStatus};

/// A cluster in which node 1 leads the shard manager and the only shard.
struct Cluster {
    layout: ClusterLayout,
    processes: BTreeMap<u64, ProcessStatus>,
}

impl Cluster {
    /// Creates a cluster whose n-th node has stored and applied both groups' logs up to `indexes[n]`.
    fn at(indexes: &[u64]) -> Self {
        let nodes = || (1_u64..).zip(indexes);
        let followers = Vec::from_iter(
            nodes()
                .skip(1)
                .map(|(node, index)| json!({"node": node, "matched": index})),
        );
        let processes = nodes().map(|(node, index)| {
            let group = |id: u64| json!({
                "group": id, "role": if node == 1 { "leader" } else { "follower" }, "followers": followers,
                "voters": Vec::from_iter(1..=indexes.len()), "last": index, "commit": index, "applied": index,
            });
            (node, process(json!({"node": node, "manager": group(0), "groups": [group(1)]})))
        });
        let mut layout = ClusterLayout {
            shards: vec![Default::default()],
            ..ClusterLayout::default()
        };
        (layout.shards[0].shard, layout.shards[0].slots) = (1, 16384);
        Self {
            layout,
            processes: processes.collect(),
        }
    }

    fn facts(&self) -> Facts<'_> {
        Facts {
            layout: Some(&self.layout),
            members: self
                .processes
                .iter()
                .map(|(node, process)| (*node, Ok(process)))
                .collect(),
            ..Facts::default()
        }
    }

    fn node(&mut self, node: u64) -> &mut NodeStatus {
        let process = self.processes.get_mut(&node).expect("a node");
        process.status.as_mut().expect("a status")
    }

    fn shard(&mut self, node: u64) -> &mut GroupStatus {
        &mut self.node(node).groups[0]
    }

    /// What the shard's primary knows of node 3.
    fn third(&mut self) -> &mut FollowerStatus {
        &mut self.shard(1).followers[1]
    }
}

#[test]
fn a_replica_is_behind_by_time_and_not_by_entries() {
    let (begin, mut history) = (Instant::now(), MilestoneHistory::default());
    for (second, indexes, behind) in [
        (0, [90_000, 10, 10], &[][..]),
        (4, [190_000, 100_000, 20], &[]),
        (5, [290_000, 110_000, 30], &[3]),
        (6, [390_000, 300_000, 90_000], &[]),
        (60, [490_000, 380_000, 380_000], &[2, 3]),
        // A recovery has lost entries.
        (70, [400_000, 400_000, 400_000], &[]),
    ] {
        let (now, cluster) = (begin + Duration::from_secs(second), Cluster::at(&indexes));
        let facts = Facts {
            due: history.due(now),
            ..cluster.facts()
        };
        history.push(now, facts.milestones());
        assert_eq!(
            facts.behind().map_or(Vec::new(), |fault| fault.nodes),
            behind,
            "second {second}"
        );
    }
}

#[test]
fn a_catch_up_is_a_fault_if_it_lasts_or_a_voter_lacks_its_state() {
    for (is_voter, needs_snapshot, behind_ms, left_ms, said) in [
        (true, false, 9_999, None, None),
        (
            true,
            false,
            10_000,
            Some(4000),
            Some(("catches up", "4s left")),
        ),
        (
            true,
            true,
            0,
            None,
            Some(("is being rebuilt", "not gaining")),
        ),
        (false, true, 119_000, None, None),
        (false, true, 900_000, Some(4000), None),
        (
            false,
            true,
            120_000,
            None,
            Some(("is being rebuilt", "not gaining")),
        ),
    ] {
        let mut cluster = Cluster::at(&[9; 3]);
        cluster
            .shard(1)
            .voters
            .retain(|node| is_voter || *node != 3);
        cluster.third().catch_up = Some(CatchUpStatus {
            needs_snapshot,
            behind_ms,
            left_ms,
            done_bytes: 20_000_000,
            left_bytes: 40_000_000,
            bytes_per_second: 10_000_000,
            slows_writers: true,
        });
        let wanted = said.map(|(verb, end)| format!(
            "The replica of shard 1 on node 3 {verb}: 20 MB of 60 MB, 10 MB/s, {end}; the shard's \
             WRITERS ARE SLOWED for it."
        ));
        assert_eq!(
            cluster.facts().behind().map(|fault| fault.details.concat()),
            wanted
        );
    }
}

#[test]
fn a_node_can_stop_only_if_a_majority_of_every_group_stays_up_to_date() {
    let check = |why: &str, spoil: fn(&mut Cluster)| {
        let obstacles = |nodes: usize, node| {
            let earlier = Cluster::at(&[100; 5][..nodes]);
            let mut now = Cluster::at(&[900, 500, 100, 100, 100][..nodes]);
            spoil(&mut now);
            now.facts()
                .obstacles_to_stopping(&[node], &earlier.facts())
                .concat()
        };
        for node in [1, 2] {
            assert!(
                obstacles(3, node).contains(why),
                "{why}: {}",
                obstacles(3, node)
            );
            assert!(obstacles(4, node).contains("Only 2 of 4"), "{why}");
            assert_eq!(obstacles(5, node), "", "{why}");
        }
        assert_eq!(obstacles(3, 3), "", "{why}");
    };
    check("Node 3 does not answer", |now| {
        drop(now.processes.remove(&3));
    });
    check("of the shard manager", |now| now.node(3).manager = None);
    check("is stopping", |now| now.node(3).stopping = true);
    check("is damaged", |now| now.node(3).lost = Some(String::new()));
    check("disk space", |now| now.node(3).disk_full = true);
    check("its disk", |now| now.node(3).sync_outstanding_ms = 1000);
    check("still loading", |now| now.shard(3).loading = true);
    check("2 entries behind", |now| now.shard(3).applied = 98);
    check("3 entries behind", |now| now.third().matched = 97);
    check("not heard", |now| now.third().silent_ms = 1000);
    check("catches up", |now| {
        now.third().catch_up = Some(CatchUpStatus::default());
    });
}

#[test]
fn no_node_can_stop_without_a_lasting_primary() {
    let (earlier, mut now) = (Cluster::at(&[9; 3]), Cluster::at(&[9; 3]));
    let obstacles = |now: &Facts<'_>| now.obstacles_to_stopping(&[3], &earlier.facts());
    now.shard(1).term = 1;
    assert_eq!(
        obstacles(&now.facts()),
        ["The primary of shard 1 has just changed."]
    );
    now.node(1).groups.clear();
    assert_eq!(obstacles(&now.facts()), ["No primary of shard 1 answers."]);
    assert_eq!(
        obstacles(&Facts::default()),
        ["No node knows the shard manager's state."]
    );
}

#[test]
fn the_nodes_of_a_host_stop_together() {
    let (earlier, mut now) = (Cluster::at(&[9; 5]), Cluster::at(&[9; 5]));
    let obstacle = |now: &Cluster, nodes: &[u64]| {
        now.facts()
            .obstacles_to_stopping(nodes, &earlier.facts())
            .pop()
    };
    // Node 6 has no replica.
    assert_eq!(obstacle(&now, &[1, 2, 6]), None);
    assert_eq!(
        obstacle(&now, &[1, 2, 4, 6]).as_deref(),
        Some(
            "Without nodes 1, 2, 4, shard 1 has no majority: only 2 of its 5 replicas would be left."
        )
    );
    now.processes.remove(&3);
    assert_eq!(obstacle(&now, &[2, 3]), None);
    assert_eq!(
        obstacle(&now, &[1, 2]).as_deref(),
        Some("Only 2 of 5 replicas of shard 1 would be up to date. Node 3 does not answer.")
    );
}

#[test]
fn a_drain_needs_other_nodes_with_memory() {
    // Nodes 1 to 3 have two shards of 400 bytes each. The others are empty, and have these limits.
    let obstacle = |nodes: &[u64], limits: &[u64]| {
        let mut cluster = Cluster::at(&vec![9; 3 + limits.len()]);
        let shard = |shard| ShardInfo {
            shard,
            slots: 1,
            replicas_wanted: 3,
            nodes: vec![1, 2, 3],
            ..ShardInfo::default()
        };
        cluster.layout.shards = vec![shard(1), shard(2)];
        for (node, limit) in (1..).zip([2000; 3].iter().chain(limits)) {
            cluster.layout.nodes.push(NodeInfo {
                node,
                state: "in".to_owned(),
                ..NodeInfo::default()
            });
            let replica = |group| GroupStatus {
                group,
                logical_bytes: 400,
                memory_bytes: 400,
                ..GroupStatus::default()
            };
            cluster.node(node).memory_max_bytes = *limit;
            cluster.node(node).groups = (1..=2).filter(|_| node <= 3).map(replica).collect();
        }
        cluster
            .facts()
            .obstacle_to_draining(nodes)
            .unwrap_or_default()
    };
    assert_eq!(obstacle(&[1, 2], &[900, 0]), "");
    assert_eq!(obstacle(&[4, 5], &[1, 1]), "");
    for (limits, why) in [
        (&[0][..], "shard 1 needs 3 nodes, but only 2 would be left"),
        (&[0, 440], "too few other nodes have memory for shard 1"),
        (&[880, 880], "the other nodes have memory for only"),
    ] {
        assert!(obstacle(&[1, 2], limits).contains(why), "{why}");
    }
}

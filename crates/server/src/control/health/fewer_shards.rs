//! Advice that one shard would serve a sustained load faster than several. It does not count as a fault.
//!
//! If every node holds every shard, more shards spread neither memory nor the work of applying writes, and a
//! one-Redis client's reads run at its own node anyway. They only cut batches apart, and make requests span
//! shards. Shards still pay in these cases, which get no note:
//!
//! - cluster clients and routers send requests to the primaries, which several shards spread over the nodes;
//! - other threads apply the batches of several shards in parallel;
//! - a single shard would take long to rebuild.
//!
//! Nor is there a note if one shard has nearly all the work already, or a node lacks the room for the moves.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use kvorum_manager::limits::SHARD_BYTES_TARGET;

use super::Facts;
use crate::control::cluster::ShardInfo;
use crate::control::status::NodeStatus;
use crate::control::status::recent::{RecentLoad, WINDOW_MS};

/// The percentage from which a fraction counts as "nearly all", when deciding whether to advise fewer shards.
const NEARLY_ALL_PERCENT: u64 = 80;
/// Below this request rate, a node's load has another cause than requests, such as a backup or indexing.
const REQUESTS_PER_SECOND_MIN: u64 = 100;

impl Facts<'_> {
    /// Returns the lines that advise using fewer shards, if that would be faster. `ctl` is the command line
    /// that reaches this cluster.
    #[must_use]
    pub fn fewer_shards_note(&self, ctl: &str) -> Vec<String> {
        let Some(surplus) = self.surplus_shards() else {
            return Vec::new();
        };
        let mut lines = vec![format!(
            "Note: one-Redis clients have kept the cluster busy for {} minutes, and every node holds every \
             shard. One shard usually serves such a load faster. To merge the shards while clients work:",
            WINDOW_MS / 60_000
        )];
        // Advise turning `--shards auto` off first, or the load balancer would split the merged shard again.
        if (self.layout).is_some_and(|layout| layout.balancing.auto_shards) {
            lines.push(format!("  {ctl} shards auto off"));
        }
        let numbers: Vec<String> = surplus.iter().map(u64::to_string).collect();
        lines.push(format!("  {ctl} shards remove {}", numbers.join(" ")));
        lines
    }

    /// Returns all shards but the one with the most slots, if one shard would be faster; otherwise `None`.
    fn surplus_shards(&self) -> Option<Vec<u64>> {
        let layout = self.layout.filter(|layout| layout.settled)?;
        let serving = layout.shards.iter().filter(|it| it.state == "serving");
        let shards: Vec<&ShardInfo> = serving.collect();
        let members = layout.nodes.iter().filter(|node| node.state == "in");
        let nodes: Option<Vec<&NodeStatus>> = members.map(|it| self.status(it.node)).collect();
        let nodes = nodes?;
        let holds_all = |node: &NodeStatus| shards.iter().all(|it| it.nodes.contains(&node.node));
        let is_due = shards.len() > 1
            && (nodes.iter()).all(|node| holds_all(node) && has_room_for_one_shard(node))
            && has_lasting_one_redis_load(&nodes)
            && is_work_spread(&nodes);
        let kept = (shards.iter()).min_by_key(|it| (Reverse(it.slots), it.shard))?;
        let surplus = shards.iter().map(|it| it.shard);
        is_due.then(|| surplus.filter(|shard| *shard != kept.shard).collect())
    }
}

fn is_nearly_all(part: u64, whole: u64) -> bool {
    part.saturating_mul(100) >= whole.saturating_mul(NEARLY_ALL_PERCENT)
}

/// Returns true if the node's data fits into one shard, and into half of the node's memory limit. The other
/// half is needed because a slot move copies the data.
fn has_room_for_one_shard(node: &NodeStatus) -> bool {
    let bytes = node.data_bytes();
    bytes <= SHARD_BYTES_TARGET
        && (node.memory_max_bytes == 0 || bytes <= node.memory_max_bytes / 2)
}

fn has_lasting_one_redis_load(nodes: &[&NodeStatus]) -> bool {
    let loads = || nodes.iter().map(|node| node.recent.unwrap_or_default());
    let sum = |of: fn(RecentLoad) -> u64| loads().map(of).fold(0, u64::saturating_add);
    let (requests, seconds) = (sum(|load| load.requests), WINDOW_MS / 1000);
    loads().all(|load| load.elapsed_ms >= WINDOW_MS && load.parallel_steps < seconds)
        && loads().any(|load| is_nearly_all(load.busy_ms, load.elapsed_ms))
        && requests >= REQUESTS_PER_SECOND_MIN * seconds
        && is_nearly_all(sum(|load| load.one_redis_requests), requests)
}

/// Returns true if several shards have work right now.
fn is_work_spread(nodes: &[&NodeStatus]) -> bool {
    let mut by_shard = BTreeMap::<u64, u64>::new();
    let loads = nodes.iter().flat_map(|node| &node.load);
    for (shard, work_us) in loads.flat_map(|load| &load.shards) {
        *by_shard.entry(*shard).or_default() += u64::from(*work_us);
    }
    let most = by_shard.values().copied().max().unwrap_or(0);
    !is_nearly_all(most, by_shard.values().sum())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::cluster::{ClusterLayout, NodeInfo};
    use crate::control::health::tests::process;
    use crate::control::status::GroupStatus;
    use crate::control::status::load::LoadStatus;

    type Change = fn(&mut ClusterLayout, &mut [NodeStatus]);

    /// Returns the advice to use fewer shards, for three busy nodes with three shards, after this change.
    fn note(change: Change) -> Vec<String> {
        let shard = |shard| ShardInfo {
            shard,
            state: "serving".to_owned(),
            slots: 5461 + u32::from(shard == 2),
            nodes: vec![1, 2, 3],
            ..ShardInfo::default()
        };
        let member = |node| NodeInfo {
            node,
            state: "in".to_owned(),
            ..NodeInfo::default()
        };
        let mut layout = ClusterLayout {
            settled: true,
            shards: [1, 2, 3].map(shard).into(),
            nodes: [1, 2, 3].map(member).into(),
            ..ClusterLayout::default()
        };
        let mut nodes = [1, 2, 3].map(|node| NodeStatus {
            node,
            memory_max_bytes: 1000,
            groups: vec![GroupStatus::default()],
            load: Some(LoadStatus {
                shards: vec![(1, 100), (2, 100), (3, 100)],
                ..LoadStatus::default()
            }),
            recent: Some(RecentLoad {
                elapsed_ms: WINDOW_MS,
                busy_ms: if node == 1 { WINDOW_MS } else { 0 },
                requests: 1_000_000,
                one_redis_requests: if node == 1 { 2_900_000 } else { 0 },
                parallel_steps: 0,
            }),
            ..NodeStatus::default()
        });
        change(&mut layout, &mut nodes);
        let processes = nodes.map(|status| process(serde_json::json!(status)));
        let facts = Facts {
            layout: Some(&layout),
            members: (1..).zip(processes.iter().map(Ok)).collect(),
            ..Facts::default()
        };
        facts.fewer_shards_note("ctl")
    }

    fn recent(node: &mut NodeStatus) -> &mut RecentLoad {
        node.recent.as_mut().expect("a recent load")
    }

    #[test]
    fn the_note_keeps_the_largest_shard() {
        assert_eq!(note(|_, _| {})[1..], ["  ctl shards remove 1 3"]);
        assert_eq!(
            note(|layout, _| layout.balancing.auto_shards = true)[1..],
            ["  ctl shards auto off", "  ctl shards remove 1 3"]
        );
    }

    #[test]
    fn there_is_no_note_where_shards_pay_or_do_no_harm() {
        let cases: [(&str, Change); 14] = [
            ("idle", |_, nodes| recent(&mut nodes[0]).busy_ms = 0),
            ("a spike", |_, nodes| recent(&mut nodes[0]).busy_ms = 60_000),
            ("a restart", |_, nodes| {
                recent(&mut nodes[1]).elapsed_ms = 60_000;
            }),
            ("a node without recent counts", |_, nodes| {
                nodes[1].recent = None;
            }),
            ("cluster clients", |_, nodes| {
                recent(&mut nodes[1]).requests *= 3;
            }),
            ("threads", |_, nodes| {
                recent(&mut nodes[1]).parallel_steps = 5000;
            }),
            ("few requests", |_, nodes| {
                (nodes.iter_mut()).for_each(|it| recent(it).requests = 900);
            }),
            ("one hot shard", |_, nodes| {
                nodes[0].load.as_mut().expect("a load").shards[0].1 = 9000;
            }),
            ("little room", |_, nodes| {
                nodes[1].groups[0].memory_bytes = 600;
            }),
            ("much data", |_, nodes| {
                nodes[1].memory_max_bytes = 0;
                nodes[1].groups[0].memory_bytes = SHARD_BYTES_TARGET + 1;
            }),
            ("more nodes than replicas", |layout, _| {
                layout.shards[0].nodes.truncate(2);
            }),
            ("one shard", |layout, _| layout.shards.truncate(1)),
            ("moves", |layout, _| layout.settled = false),
            ("a silent node", |layout, _| layout.nodes[2].node = 4),
        ];
        for (name, change) in cases {
            assert_eq!(note(change), [""; 0], "{name}");
        }
    }
}

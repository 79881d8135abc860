//! Whether the other nodes have room for the replicas of some nodes.
//!
//! The shard manager chooses the target nodes later, and sizes change meanwhile. So this finds only the
//! drains that certainly cannot work now, and a node whose memory is unknown counts as having room.

use std::collections::BTreeMap;

use kvorum_manager::limits::NEW_REPLICA_PERCENT_MAX;
use kvorum_transfer::units::amount;

use super::{Facts, group_name};

impl Facts<'_> {
    /// Returns why the replicas of `nodes` cannot all move to other nodes; `None` if no reason is known.
    #[must_use]
    pub fn obstacle_to_draining(&self, nodes: &[u64]) -> Option<String> {
        let Some(layout) = self.layout else {
            return Some("no node knows the shard manager's state".to_owned());
        };
        let others = layout.nodes.iter();
        let others = others.filter(|known| known.state == "in" && !nodes.contains(&known.node));
        let percent = self.fill_percent_max();
        let rooms =
            Vec::from_iter(others.map(|known| (known.node, self.room(known.node, percent))));
        let (groups, mut leaving_bytes) = (self.needed_groups(), 0);
        // For each node that stays, the total bytes of the shards whose replicas could move to it.
        let mut offered_bytes = BTreeMap::<u64, u64>::new();
        for shard in &layout.shards {
            let Some(replicas) = groups.get(&shard.shard) else {
                continue;
            };
            if !shard.nodes.iter().any(|node| nodes.contains(node)) {
                continue;
            }
            let (name, wanted) = (group_name(shard.shard), usize::from(shard.replicas_wanted));
            if rooms.len() < wanted {
                return Some(format!(
                    "{name} needs {wanted} nodes, but only {} would be left",
                    rooms.len()
                ));
            }
            let sizes = replicas.iter().map(|replica| replica.memory_bytes);
            let bytes = sizes.max().unwrap_or(0);
            let (staying, free): (Vec<_>, Vec<_>) = rooms
                .iter()
                .copied()
                .partition(|(node, _)| shard.nodes.contains(node));
            let missing = wanted.saturating_sub(staying.len());
            if free.iter().filter(|(_, room)| *room >= bytes).count() < missing {
                return Some(format!(
                    "too few other nodes have memory for {name}, which takes {}",
                    amount(bytes)
                ));
            }
            leaving_bytes += bytes * missing as u64;
            for (node, _) in free {
                *offered_bytes.entry(node).or_default() += bytes;
            }
        }
        let usable = offered_bytes
            .iter()
            .map(|(node, bytes)| self.room(*node, percent).min(*bytes));
        let room: u64 = usable.sum();
        (room < leaving_bytes).then(|| {
            format!(
                "the replicas take {}, but the other nodes have memory for only {}",
                amount(leaving_bytes),
                amount(room)
            )
        })
    }

    /// Returns how full new replicas may make a node, in percent of its memory limit. This is
    /// `NEW_REPLICA_PERCENT_MAX`, or the fullest node's percentage if that is higher.
    fn fill_percent_max(&self) -> u64 {
        let limited = self.statuses().filter(|status| status.memory_max_bytes > 0);
        let percents =
            limited.map(|status| (100 * status.data_bytes()).div_ceil(status.memory_max_bytes));
        percents
            .max()
            .unwrap_or(0)
            .clamp(NEW_REPLICA_PERCENT_MAX, 100)
    }

    /// Returns the bytes that a node can add before it reaches `percent` of its memory limit.
    fn room(&self, node: u64, percent: u64) -> u64 {
        let limited = self
            .status(node)
            .filter(|status| status.memory_max_bytes > 0);
        limited.map_or(u64::MAX, |status| {
            (status.memory_max_bytes.saturating_mul(percent) / 100)
                .saturating_sub(status.data_bytes())
        })
    }
}

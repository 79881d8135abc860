//! With `--shards auto`, the only shard's primary goes to the node at which most writes enter. That saves
//! each of them a trip to another node.
//!
//! Cluster clients send their writes to the primary, so they never move it.

use kvorum_base::NodeId;

use super::model::Model;
use crate::balancing::{Action, Cause};
use crate::limits::FOLLOWED_WRITES_MIN;

/// Returns the best node for the primary of a one-shard cluster with `--shards auto`: the one that gets most
/// client writes. Returns `None` if that node has much less CPU than the current primary's node.
pub(super) fn entry_node(model: &Model<'_>) -> Option<NodeId> {
    (model.shards.len() == 1 && model.state.balancing().adds_shards).then_some(())?;
    let (node, load) = (model.nodes.iter()).max_by_key(|(_, load)| load.entering_writes)?;
    let primary = model.nodes[&model.shards.values().next()?.site.primary];
    let is_large_enough = load.capacity / 2 >= primary.capacity / 3;
    (load.entering_writes >= FOLLOWED_WRITES_MIN && is_large_enough).then_some(*node)
}

/// In a one-shard cluster: proposes moving the primary to the node that gets most writes, if worthwhile.
pub(super) fn step(model: &Model<'_>) -> Option<(NodeId, (Action, Cause))> {
    let to = entry_node(model)?;
    let (&group, shard) = model.shards.first_key_value()?;
    let from = shard.site.primary;
    let writes = |node: &NodeId| u64::from(model.nodes[node].entering_writes);
    let is_worth_it = writes(&to) >= 2 * writes(&from)
        && model.may_lead(to)
        && !model.state.balancing().is_pinned(group)
        && model.state.shards()[&group].preferred_node() != Some(to);
    let action = match shard.site.nodes.contains(&to) {
        true => Action::HandOver { group, from, to },
        false => Action::MoveReplica {
            group,
            from,
            to,
            leads: true,
        },
    };
    (is_worth_it && model.effect(&action).is_some()).then_some(())?;
    let percent = (100 * writes(&to) / model.nodes.keys().map(writes).sum::<u64>()) as u8;
    Some((to, (action, Cause::Writes { node: to, percent })))
}

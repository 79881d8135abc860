//! Adds shards to spread CPU load: one for each node that has no primary.
//!
//! With `--shards auto` any such node gets one. A fixed number of shards is raised only if there are more
//! nodes than replicas per shard, and a fixed single shard is never split. If every node holds every shard,
//! plain clients cause no split: each node applies all writes and serves its own reads anyway.
//!
//! All new shards come in one step, and take slots from all loaded primaries. With evenly spread keys the
//! slowest shard sets every client's pace, so splitting one shard at a time would gain nothing until the
//! last.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::{GroupId, NodeId};

use super::model::{Measured, Model};
use super::pool::Pool;
use crate::balancing::Action;
use crate::command::NewShard;
use crate::limits::{
    COLD_SLOTS_DIVISOR, NEW_SHARDS_MAX, REVIEWED_REQUESTS_MIN, SPLIT_BUSY_PERCENT,
    SPLIT_GAIN_PERCENT_MIN,
};
use crate::load::Requests;
use crate::runs::SlotRuns;
use crate::zones::far_apart;

pub(super) fn new_shards(model: &Model<'_>, busy: NodeId) -> Option<Action> {
    let wanted = model.state.replicas_wanted()?;
    let (nodes, shards) = (model.nodes.len(), model.shards.len());
    let Requests { all, plain, .. } = model.requests();
    let is_of_cluster_clients = all.saturating_sub(plain) >= plain.max(REVIEWED_REQUESTS_MIN);
    let is_allowed = match model.state.balancing().adds_shards {
        true => nodes > wanted.into() || nodes == usize::from(wanted) && is_of_cluster_clients,
        false => nodes > wanted.into() && shards > 1,
    };
    (is_allowed && !model.is_reviewing && model.percent(busy) >= SPLIT_BUSY_PERCENT)
        .then_some(())?;
    let leading: BTreeSet<NodeId> = model.shards.values().map(|it| it.site.primary).collect();
    let mut leaders: Vec<NodeId> = model.nodes.keys().copied().collect();
    leaders.retain(|node| {
        !leading.contains(node)
            && model.may_lead(*node)
            && model.may_host(*node)
            && model.percent(*node) + SPLIT_GAIN_PERCENT_MIN <= model.percent(busy)
    });
    leaders.sort_by_key(|node| model.nodes[node].busy_percent());
    leaders.truncate(nodes.saturating_sub(shards).min(NEW_SHARDS_MAX));
    (!leaders.is_empty()).then_some(())?;

    let dealt = deal(model, busy, &leaders);
    let placements = place(model, dealt.keys().copied(), wanted.into());
    let shards = placements.into_iter().zip(model.state.free_names());
    let shards = shards
        .zip(dealt.into_values())
        .map(|((nodes, name), slots)| {
            let shard = NewShard {
                name,
                nodes,
                wanted,
            };
            (shard, slots)
        });
    let shards: Vec<_> = shards.collect();
    let is_whole = |(shard, _): &(NewShard, _)| shard.nodes.len() == usize::from(wanted);
    (shards.len() > model.shards_tried && shards.iter().all(is_whole))
        .then_some(Action::AddShards { shards })
}

/// Chooses the slots for new shards, one led by each node in `leaders`. The aim is that each primary's work
/// is in proportion to its node's CPU capacity. Nodes that would get no slots are left out.
fn deal(model: &Model<'_>, busy: NodeId, leaders: &[NodeId]) -> BTreeMap<NodeId, SlotRuns> {
    let capacity = |node: &NodeId| f64::from(model.nodes[node].capacity);
    let mut loaded = Vec::from_iter(model.shards.iter().filter(|(_, shard)| {
        shard.cost.total() > 0.0 && 2.0 * model.percent(shard.site.primary) >= model.percent(busy)
    }));
    // Take from the busy node's shards first, since one step can split only `NEW_SHARDS_MAX` shards.
    loaded.sort_by_key(|(_, shard)| {
        let node = shard.site.primary;
        (node != busy, u8::MAX - model.nodes[&node].busy_percent())
    });
    loaded.truncate(NEW_SHARDS_MAX);
    let mut led: BTreeMap<NodeId, f64> = BTreeMap::new();
    for (_, shard) in &loaded {
        *led.entry(shard.site.primary).or_default() += shard.cost.total();
    }
    let level = led.values().sum::<f64>() / led.keys().chain(leaders).map(capacity).sum::<f64>();
    let source = |&(group, shard): &(&GroupId, &Measured<'_>)| {
        let node = &shard.site.primary;
        let surplus = shard.cost.total() * (1.0 - level * capacity(node) / led[node]);
        (Pool::new(model, *group), surplus)
    };
    let mut sources: Vec<(Pool, f64)> = loaded.iter().map(source).collect();
    let mut dealt = BTreeMap::new();
    for leader in leaders {
        let (mut slots, mut lacking) = (Vec::new(), level * capacity(leader));
        for (pool, surplus) in &mut sources {
            if lacking.min(*surplus) > 0.0 {
                let (taken, work) = pool.take(lacking.min(*surplus));
                slots.extend(taken);
                (lacking, *surplus) = (lacking - work, *surplus - work);
            }
        }
        if !slots.is_empty() {
            let count = usize::from(model.state.slots().slot_count() / COLD_SLOTS_DIVISOR);
            slots.extend(sources[0].0.take_cold(count));
            dealt.insert(*leader, SlotRuns::of_slots(slots));
        }
    }
    dealt
}

/// Chooses each new shard's nodes, its primary first. Followers go to other zones and hosts, on nodes with
/// few replicas.
fn place(
    model: &Model<'_>,
    leaders: impl Iterator<Item = NodeId> + Clone,
    replicas: usize,
) -> Vec<Vec<NodeId>> {
    let mut counts: BTreeMap<NodeId, usize> = model.nodes.keys().map(|node| (*node, 0)).collect();
    let present = model.shards.values().flat_map(|shard| &shard.site.nodes);
    for node in present.copied().chain(leaders.clone()) {
        *counts.entry(node).or_default() += 1;
    }
    counts.retain(|node, _| model.may_host(*node));
    let place = |leader: NodeId| {
        let mut ranked: Vec<NodeId> = counts.keys().copied().collect();
        ranked.sort_by_key(|it| (*it != leader, counts[it], model.nodes[it].busy_percent()));
        let addressed = |node: NodeId| (node, &model.state.nodes()[&node].addresses);
        let chosen = far_apart(ranked.into_iter().map(addressed).collect(), replicas);
        for (follower, _) in &chosen[1..] {
            *counts.entry(*follower).or_default() += 1;
        }
        chosen.into_iter().map(|(node, _)| node).collect()
    };
    leaders.map(place).collect()
}

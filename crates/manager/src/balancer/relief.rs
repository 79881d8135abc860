//! Finds the step that relieves a busy node.
//!
//! From cheap to expensive: a leadership transfer copies nothing, a slot move a part of a shard, a replica
//! move all of it, and new shards make many requests dearer. The cheapest step wins that gains at least half
//! as much as the best.
//!
//! A slot move evens out two nodes, and does not aim at the mean of all. A busy node slows its clients down,
//! so both nodes will get more requests than the figures show.

use kvorum_base::{GroupId, NodeId};

use super::model::{Effect, Measured, Model};
use super::pool::Pool;
use super::{split, writes};
use crate::balancing::{Action, Cause};
use crate::limits::{BUSY_PERCENT, GAIN_PERCENT_MIN, SHARDS_TRIED_MAX, SPLIT_GAIN_PERCENT_MIN};
use crate::load::ShardLoad;
use crate::runs::SlotRuns;

struct Rated {
    action: Action,
    gain: f64,
    effect: Effect,
}

pub(super) fn step(model: &Model<'_>, node: NodeId) -> Option<(Action, Cause)> {
    let has_less = |other: &NodeId| has_clearly_less(model, *other, node);
    (model.nodes[&node].busy_percent() >= BUSY_PERCENT && model.nodes.keys().any(has_less))
        .then_some(())?;
    let shards = heaviest_shards(model, node);
    let best_of = |actions: Vec<Action>, gain_min: f64| {
        let rated = actions.into_iter().filter_map(|action| {
            let effect = model.effect(&action)?;
            let gain = model.gain(node, &action, &effect);
            (gain >= gain_min).then_some(Rated {
                action,
                gain,
                effect,
            })
        });
        rated.max_by(|one, other| one.gain.total_cmp(&other.gain))
    };
    let of_kind = |kind: fn(&Model<'_>, NodeId, GroupId) -> Vec<Action>| {
        let actions = shards.iter().flat_map(|group| kind(model, node, *group));
        best_of(actions.collect(), GAIN_PERCENT_MIN)
    };
    let new_shards = Vec::from_iter(split::new_shards(model, node));
    let by_cost = [
        of_kind(hand_overs),
        of_kind(slot_moves),
        of_kind(replica_moves),
        best_of(new_shards, SPLIT_GAIN_PERCENT_MIN),
    ];
    let best = (by_cost.iter().flatten()).fold(0.0, |best, rated| rated.gain.max(best));
    let chosen = (by_cost.into_iter().flatten()).find(|rated| rated.gain >= best / 2.0)?;
    let percent = model.percent(node);
    let cause = Cause::Load {
        node,
        percent: percent as u8,
        expected_percent: (percent + model.percent_of(node, chosen.effect.on(node))) as u8,
    };
    Some((chosen.action, cause))
}

fn has_clearly_less(model: &Model<'_>, other: NodeId, node: NodeId) -> bool {
    model.percent(other) + GAIN_PERCENT_MIN <= model.percent(node)
}

/// Returns the shards that cost a node the most CPU, omitting those too light to be worth a step.
fn heaviest_shards(model: &Model<'_>, node: NodeId) -> Vec<GroupId> {
    let work = |(group, load): (&GroupId, &ShardLoad)| (load.work.total(), *group);
    let mut shards: Vec<(u32, GroupId)> = model.nodes[&node].shards.iter().map(work).collect();
    shards.retain(|(work, group)| {
        let is_here = |shard: &Measured<'_>| shard.site.nodes.contains(&node);
        model.shards.get(group).is_some_and(is_here)
            && model.relief(node, (*work).into()) >= GAIN_PERCENT_MIN
    });
    shards.sort_unstable_by(|one, other| other.cmp(one));
    shards.truncate(SHARDS_TRIED_MAX);
    shards.into_iter().map(|(_, group)| group).collect()
}

/// Returns whether `group`'s primary may move from node `from` to node `to`. A shard with a hot key moves
/// only to a node with at least 1.5 times the CPU capacity.
fn may_pass_primary(model: &Model<'_>, group: GroupId, from: NodeId, to: NodeId) -> bool {
    let has_hot_key = (model.hottest_key(from)).is_some_and(|hot| hot.group == group);
    let is_larger = model.nodes[&to].capacity / 3 >= model.nodes[&from].capacity / 2;
    model.may_lead(to)
        && !model.state.balancing().is_pinned(group)
        && writes::entry_node(model).is_none()
        && (!has_hot_key || is_larger)
}

fn hand_overs(model: &Model<'_>, from: NodeId, group: GroupId) -> Vec<Action> {
    let site = &model.shards[&group].site;
    // Skip the preferred primary's node. If it is not the primary yet, transfers to it must be failing.
    let preferred = model.state.shards()[&group].preferred_node();
    let targets = site.nodes.iter().filter(|to| {
        site.primary == from
            && ![Some(from), preferred].contains(&Some(**to))
            && may_pass_primary(model, group, from, **to)
    });
    let action = |&to| Action::HandOver { group, from, to };
    targets.map(action).collect()
}

fn replica_moves(model: &Model<'_>, from: NodeId, group: GroupId) -> Vec<Action> {
    let site = &model.shards[&group].site;
    let leads = site.primary == from;
    // Keep a replica that an operator has pinned as primary, even if it does not lead at the moment.
    let is_pinned =
        model.state.balancing().pinned(group) == model.state.shards()[&group].replica_on(from);
    let targets = model.nodes.keys().filter(|to| {
        !is_pinned
            && !site.nodes.contains(to)
            && model.percent(**to) + 2.0 * GAIN_PERCENT_MIN <= model.percent(from)
            && (!leads || may_pass_primary(model, group, from, **to))
    });
    let action = |&to| Action::MoveReplica {
        group,
        from,
        to,
        leads,
    };
    targets.map(action).collect()
}

fn slot_moves(model: &Model<'_>, node: NodeId, from: GroupId) -> Vec<Action> {
    let source = &model.shards[&from];
    let mut targets: Vec<(f64, f64, GroupId)> = (model.shards.iter())
        .filter(|(_, target)| has_clearly_less(model, target.site.primary, node))
        .filter_map(|(to, target)| {
            let all = Effect::of_move(source.cost, &source.site, &target.site);
            let share = share_to_even_out(model, node, &all)?;
            let gain = model.relief(node, -share * all.on(node));
            (gain >= GAIN_PERCENT_MIN).then_some((gain, share, *to))
        })
        .collect();
    targets.sort_by(|one, other| other.0.total_cmp(&one.0));
    targets.truncate(SHARDS_TRIED_MAX);
    let action = |(_, share, to): (f64, f64, GroupId)| {
        let (slots, _) = Pool::new(model, from).take(share * source.cost.total());
        let slots = SlotRuns::of_slots(slots);
        (!slots.is_empty()).then_some(Action::MoveSlots { slots, from, to })
    };
    targets.into_iter().filter_map(action).collect()
}

/// Returns what fraction of some work to move off `node`; `all` is the effect of moving all of it. At that
/// fraction, `node` is exactly as busy as the busiest node that receives work.
fn share_to_even_out(model: &Model<'_>, node: NodeId, all: &Effect) -> Option<f64> {
    let relief = Some(-model.percent_of(node, all.on(node))).filter(|relief| *relief > 0.0)?;
    let meets = |other: NodeId| {
        let burden = model.percent_of(other, all.on(other));
        (model.percent(node) - model.percent(other)) / (relief + burden)
    };
    Some(model.burdened(all).map(meets).fold(1.0, f64::min))
}

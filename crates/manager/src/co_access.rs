//! Plans which co-accessed slots to move to one shard next, and to which shard.
//!
//! Shards that run cross-shard requests report pairs of slots that are used together. The planner merges
//! these pairs and the existing bundles into connected components (*circles*), the most urgent pair first,
//! and moves a whole circle to one shard with one command. It sees all reports, so two shards that pull in
//! opposite directions produce one circle.
//!
//! A circle goes to whichever of its shards needs the least data moved, unless an operator has placed one of
//! its slots. It stays apart if none of its shards may have more bundled slots (`together.rs`) or more bytes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::{GroupId, NodeId, Slot};

use crate::command::Command;
use crate::limits::{BUNDLE_SLOTS_MAX, BYTES_OVER_MEAN_DIVISOR, BYTES_OVER_MEAN_FREE};
use crate::reported::ReportedState;
use crate::runs::SlotRuns;
use crate::shards::Stage;
use crate::state::State;
use crate::together::{Mode, Reason};

/// A set of slots that requests use together, directly or through other slots.
#[derive(Default)]
struct Circle {
    slots: Vec<Slot>,
    /// The shard on which an operator has placed some of these slots.
    placed_on: Option<GroupId>,
    /// The most urgent reason to join two of these slots that are on different shards now.
    reason: Option<Reason>,
}

struct Circles<'a> {
    state: &'a State,
    all: Vec<Circle>,
    by_slot: BTreeMap<Slot, usize>,
}

/// Returns the command that moves the most urgent feasible set of co-accessed slots to one shard.
pub(crate) fn bringing_together(state: &State, reported: &ReportedState) -> Option<Command> {
    if state.together().mode != Mode::On || reported.meetings.is_empty() {
        return None;
    }
    let mut circles = Circles {
        state,
        all: Vec::new(),
        by_slot: BTreeMap::new(),
    };
    for bundle in &state.together().bundles {
        circles.add(bundle.slots.slots().collect());
    }
    let mut meetings: Vec<_> = reported.meetings.iter().collect();
    meetings.sort_by_key(|(_, reason)| Reverse(**reason));
    for (pair, reason) in meetings {
        circles.join(*pair, *reason);
    }
    circles.all.sort_by_key(|circle| Reverse(circle.reason));
    circles.all.into_iter().find_map(|circle| {
        let (reason, slots) = (circle.reason?, SlotRuns::of_slots(circle.slots));
        let to = shard_for(state, reported, &slots)?;
        Some(Command::BringTogether { slots, to, reason })
    })
}

impl Circles<'_> {
    fn add(&mut self, slots: Vec<Slot>) -> usize {
        let (state, at) = (self.state, self.all.len());
        let mut placed = slots.iter().copied();
        let placed = placed.find(|slot| state.together().placed.contains(*slot));
        self.by_slot.extend(slots.iter().map(|slot| (*slot, at)));
        self.all.push(Circle {
            placed_on: placed.and_then(|slot| state.wanted(slot)),
            slots,
            reason: None,
        });
        at
    }

    /// Merges the sets that contain the two slots of `pair`, unless the union would be too large, or an
    /// operator has pinned the sets to different shards.
    fn join(&mut self, pair: (Slot, Slot), reason: Reason) {
        let [at, other_at] = [pair.0, pair.1].map(|slot| match self.by_slot.get(&slot) {
            Some(at) => *at,
            None => self.add(vec![slot]),
        });
        let (one, other) = (&self.all[at], &self.all[other_at]);
        let placed = one.placed_on.zip(other.placed_on);
        if at == other_at
            || one.slots.len() + other.slots.len() > BUNDLE_SLOTS_MAX as usize
            || placed.is_some_and(|(one, other)| one != other)
        {
            return;
        }
        let is_apart = self.state.wanted(pair.0) != self.state.wanted(pair.1);
        let other = std::mem::take(&mut self.all[other_at]);
        self.by_slot
            .extend(other.slots.iter().map(|slot| (*slot, at)));
        let one = &mut self.all[at];
        one.slots.extend(other.slots);
        one.placed_on = one.placed_on.or(other.placed_on);
        one.reason = one.reason.max(other.reason).max(is_apart.then_some(reason));
    }
}

/// Chooses the shard to which all these slots should move; `None` while any of them is already moving.
fn shard_for(state: &State, reported: &ReportedState, slots: &SlotRuns) -> Option<GroupId> {
    let shards: Option<BTreeSet<GroupId>> = slots.slots().map(|slot| state.wanted(slot)).collect();
    let shards = shards?;
    let works = |group: &GroupId| {
        let shard = &state.shards()[group];
        shard.stage == Stage::Serving && state.can_decide(shard)
    };
    if !state.have_arrived(slots) || !shards.iter().all(works) {
        return None;
    }
    let moving = |to: GroupId| {
        let slots = slots.slots();
        slots.filter(move |slot| state.wanted(*slot) != Some(to))
    };
    let cost = |to: &GroupId| {
        let large = moving(*to).filter_map(|slot| reported.slot_bytes.get(&slot));
        let bytes = large.fold(0, |sum: u64, bytes| sum.saturating_add(*bytes));
        let for_load = moving(*to).filter(|slot| state.balancing().slots.contains(*slot));
        (
            bytes,
            for_load.count(),
            moving(*to).count(),
            state.bundled_on(*to),
        )
    };
    let able = shards.into_iter().filter(|to| {
        state.may_bring(slots, *to).is_ok() && has_room(state, reported, *to, moving(*to))
    });
    let to = able.min_by_key(cost)?;
    // Move large slots only once earlier sets of slots have arrived, since shard sizes omit data in transit.
    let mut bundles = state.together().bundles.iter();
    (cost(&to).0 == 0 || bundles.all(|bundle| state.have_arrived(&bundle.slots))).then_some(to)
}

/// Returns whether a shard stays near the mean size with these slots added, and its nodes can hold them.
fn has_room(
    state: &State,
    reported: &ReportedState,
    to: GroupId,
    slots: impl Iterator<Item = Slot>,
) -> bool {
    let size = |group: &GroupId| u128::from(reported.group_bytes.get(group).copied().unwrap_or(0));
    let members = &state.newest().shards;
    let all: u128 = members.keys().map(size).sum();
    let usual = all / u128::from(state.slots().slot_count());
    let told = |slot| reported.slot_bytes.get(&slot).copied();
    let more: u128 = slots.map(|slot| told(slot).map_or(usual, u128::from)).sum();
    let mean = all / members.len() as u128;
    let most = mean + mean / u128::from(BYTES_OVER_MEAN_DIVISOR) + u128::from(BYTES_OVER_MEAN_FREE);
    let holds = |node: NodeId| {
        let shards = state.shards().iter();
        let here = shards.filter(|(_, shard)| shard.replica_on(node).is_some());
        let after = more + here.map(|(group, _)| size(group)).sum::<u128>();
        let capacity = state.nodes()[&node].capacity;
        let limits = [capacity.memory_bytes, capacity.disk_bytes];
        let is_below = |limit: &u64| *limit == 0 || after < u128::from(*limit);
        !reported.full.contains(&node) && limits.iter().all(is_below)
    };
    let mut replicas = state.shards()[&to].replicas.values();
    size(&to) + more <= most && replicas.all(|replica| holds(replica.node))
}

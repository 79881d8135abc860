//! Adds shards or moves slots when moving whole replicas cannot make use of the nodes' free memory.
//!
//! Three shards with three replicas on four nodes leave one node with all the data. If that node is full,
//! every shard refuses writes. So while a node is nearly full, the balancer adds shards until their replicas
//! divide evenly among the nodes. If they already do, it moves a large slot to a shard without a replica
//! there.
//!
//! With `--shards auto`, the balancer also adds shards to keep their size near [`SHARD_BYTES_TARGET`]. A
//! joining node alone does not cause a new shard.

use std::collections::BTreeMap;

use kvorum_base::GroupId;

use crate::balancing::{Action, Cause};
use crate::command::NewShard;
use crate::limits::{RELIEF_PERCENT_MIN, SHARD_BYTES_TARGET};
use crate::placement::place;
use crate::reply::Reply;
use crate::reported::ReportedState;
use crate::room::Room;
use crate::runs::SlotRuns;
use crate::state::State;

pub(super) fn step(state: &State, reported: &ReportedState) -> Option<(Action, Cause)> {
    let room = Room::new(state, reported);
    // Add or fill shards only once all slots have reached their assigned shards. Until then (memory may be
    // short) the only possible step is to move a large slot off a nearly full node.
    let owners = state.slots().cells().iter().map(|owned| &owned.owner);
    let is_in_place = owners.eq(state.newest().slots.cells());
    is_in_place
        .then(|| fill_small_shard(state, &room).or_else(|| more_shards(state, &room)))
        .flatten()
        .or_else(|| heavy_slot_move(state, reported, &room))
}

fn more_shards(state: &State, room: &Room<'_>) -> Option<(Action, Cause)> {
    let (members, wanted) = (state.newest().shards.len(), state.replicas_wanted()?);
    let nodes = state.nodes().values().filter(|node| node.is_in()).count();
    (nodes >= wanted.into()).then_some(())?;
    let bytes: u64 = state.newest().shards.keys().map(|it| room.size(*it)).sum();
    let by_size = bytes.div_ceil(SHARD_BYTES_TARGET) as usize;
    let least = members.max(if state.balancing().adds_shards {
        by_size
    } else {
        0
    });
    let is_even = |shards: &usize| {
        let replicas = shards * usize::from(wanted);
        100 * replicas.div_ceil(nodes) * nodes <= (100 + RELIEF_PERCENT_MIN as usize) * replicas
    };
    let (count, cause) = match room.nearly_full().first() {
        Some(&(percent, node)) => {
            let percent = percent.min(100) as u8;
            let even = (least..least + nodes).find(is_even)?;
            (even, Cause::Memory { node, percent })
        }
        None => {
            let bytes = bytes / members as u64;
            (least, Cause::Size { bytes })
        }
    };
    (count > members).then_some(())?;
    let placements = place(state, count - members, wanted.into()).into_iter();
    let shards = placements
        .zip(state.free_names())
        .map(|(nodes, name)| NewShard {
            name,
            nodes,
            wanted,
        });
    Some((with_even_shares(state, shards.collect())?, cause))
}

/// Moves slots to a shard that holds almost no data, as one added for a few hot slots does. It acts once a
/// node is nearly full or a shard too large, because the rules for adding shards assume shards of similar
/// size. The small shard gets an even share of the slots, or fewer if its nodes would become nearly full.
fn fill_small_shard(state: &State, room: &Room<'_>) -> Option<(Action, Cause)> {
    let (members, full) = (&state.newest().shards, room.nearly_full().first().copied());
    let is_too_large =
        |it: GroupId| state.balancing().adds_shards && room.size(it) > SHARD_BYTES_TARGET;
    let is_needed = full.is_some() || members.keys().any(|group| is_too_large(*group));
    is_needed.then_some(())?;
    let mut counts: BTreeMap<GroupId, usize> = members.keys().map(|group| (*group, 0)).collect();
    for (first, last, owner) in state.owners() {
        *counts.get_mut(&owner?)? += usize::from(last - first) + 1;
    }
    let share = usize::from(state.slots().slot_count()) / members.len();
    let is_on_full = |group: GroupId| full.is_some_and(|(_, node)| room.hosts(node, group));
    let (&to, has) =
        (counts.iter()).find(|(group, count)| **count < share / 2 && !is_on_full(**group))?;
    let sources = (counts.iter())
        .filter(|(group, count)| **count > share && (is_on_full(**group) || is_too_large(**group)));
    let (&from, most) = sources.max_by_key(|(_, count)| **count)?;
    let free = state
        .slots_of(from)
        .without(&staying(state).with(&state.balancing().slots));
    let count = (share - has).min(most - share);
    let (bytes_of, mut bytes) = (room.bytes_likely_in(from), 0);
    let last = (free.slots()).skip((free.len() as usize).saturating_sub(count));
    let slots = SlotRuns::of_slots(last.take_while(|slot| {
        bytes += bytes_of(*slot);
        room.has_plenty_for(from, to, bytes)
    }));
    let cause = match full.filter(|_| is_on_full(from)) {
        Some((percent, node)) => Cause::Memory {
            node,
            percent: percent.min(100) as u8,
        },
        None => Cause::Size {
            bytes: room.size(from),
        },
    };
    (!slots.is_empty()).then_some((Action::MoveSlots { slots, from, to }, cause))
}

/// Returns the action that adds these shards with an even share of the slots each, except for slots that must
/// stay. Returns `None` if a new shard would get no slots.
fn with_even_shares(state: &State, shards: Vec<NewShard>) -> Option<Action> {
    let mut after = state.clone();
    let Reply::Joined { groups, .. } = after.join(&shards).ok()? else {
        return None;
    };
    let staying = staying(state);
    let shards = shards.into_iter().zip(groups).map(|(shard, group)| {
        let slots = after.newest().slots_of(group).without(&staying);
        (!slots.is_empty()).then_some((shard, slots))
    });
    let shards = shards.collect::<Option<_>>()?;
    Some(Action::AddShards { shards })
}

/// Returns the slots that must not move on their own: those kept on one shard with related slots, and those
/// pinned by an operator.
pub(super) fn staying(state: &State) -> SlotRuns {
    (state.together().bundled_slots()).with(&state.together().placed)
}

fn heavy_slot_move(
    state: &State,
    reported: &ReportedState,
    room: &Room<'_>,
) -> Option<(Action, Cause)> {
    let staying = staying(state);
    room.nearly_full().into_iter().find_map(|(percent, node)| {
        let steps = reported.slot_bytes.iter().filter_map(|(slot, bytes)| {
            let from = state.owner(*slot).filter(|from| {
                room.hosts(node, *from)
                    && state.wanted(*slot) == Some(*from)
                    && !staying.contains(*slot)
            })?;
            let targets = state
                .newest()
                .shards
                .keys()
                .filter(|to| !room.hosts(node, **to));
            let (after, to) = targets
                .filter_map(|to| Some((room.percent_after_move(from, *to, *bytes)?, *to)))
                .min()?;
            (after + RELIEF_PERCENT_MIN <= percent).then_some((*bytes, *slot, from, to))
        });
        let (_, slot, from, to) = steps.max()?;
        let (slots, percent) = (SlotRuns::of_slots([slot]), percent.min(100) as u8);
        Some((
            Action::MoveSlots { slots, from, to },
            Cause::Memory { node, percent },
        ))
    })
}

impl State {
    /// Returns the replica count for a new shard: the highest target count of any current shard.
    pub(super) fn replicas_wanted(&self) -> Option<u8> {
        let members = self.newest().shards.keys();
        members.map(|group| self.shards()[group].wanted).max()
    }

    /// Returns unused names of the form `shard-N` for new shards.
    pub fn free_names(&self) -> impl Iterator<Item = String> {
        let next = self.shards().keys().last().map_or(1, |last| last.get() + 1);
        let names = (next..).map(|number| format!("shard-{number}"));
        names.filter(|name| {
            self.shards()
                .values()
                .all(|shard| shard.founding.name != *name)
        })
    }
}

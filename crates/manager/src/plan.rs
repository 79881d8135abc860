//! The planner: derives the next commands to propose from the state and the nodes' reports.
//!
//! Only the shard manager's primary plans. It does so outside the log, so it may use reports, and its logic
//! may change between versions. Apply checks every command again, and simply refuses a stale or duplicate
//! one. So nothing here has to be replicated, and a new primary plans from the state alone.
//!
//! A plan moves the state towards four aims: the actual map equals the desired one, every group has its
//! replicas on living nodes, placement is even and fits in memory, and co-accessed slots are on one shard.
//! Where nothing can be done, it proposes nothing, and [`State::under_replicated`] shows that. The same state
//! and reports give the same plan.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::{GroupId, NodeId, Slot};

use crate::co_access::bringing_together;
use crate::command::{Command, Settings};
use crate::limits::{MOVE_BYTES_MAX, MOVE_SLOTS_MAX, MOVES_PER_NODE};
use crate::numbers::MoveId;
use crate::placement::replica_changes;
use crate::primaries::transfers;
use crate::reported::ReportedState;
use crate::room::Room;
use crate::runs::SlotRuns;
use crate::shards::{MANAGER, Stage};
use crate::state::State;

/// Returns the commands that bring the actual placement nearer to the desired one, to be proposed in this
/// order. Empty if all is in place or under way. Call it again after each change of the state, and
/// periodically to retry commands that were refused or had no effect.
#[must_use]
pub fn next_commands(state: &State, reported: &ReportedState) -> Vec<Command> {
    let mut commands = replica_changes(state, reported);
    commands.extend(retirements(state));
    commands.extend(moves(state, reported));
    commands.extend(transfers(state, reported));
    commands.extend(bringing_together(state, reported));
    commands
}

/// Returns a message for operators if no move is open and pending slots wait for memory or disk space.
#[must_use]
pub fn wait_for_room(state: &State, reported: &ReportedState) -> Option<String> {
    let room = Room::new(state, reported);
    let mut waiting = state
        .moves()
        .is_empty()
        .then(|| misplaced(state))?
        .into_iter();
    waiting.find_map(|((from, to), slots)| {
        let (from, count) = (from?, slots.len());
        let (bytes, node) = room.for_move(from, to)?;
        let what = if reported.full.contains(&node) {
            "disk space"
        } else {
            "memory"
        };
        slots
            .into_iter()
            .map(room.bytes_max_in(from))
            .all(|least| least >= bytes)
            .then(|| {
                format!(
                    "node {node} lacks the {what} for {count} slots that move \
                 from shard {from} to shard {to}"
                )
            })
    })
}

/// Returns the commands that delete shards which have left the config and own no slots.
fn retirements(state: &State) -> Vec<Command> {
    let owners: BTreeSet<GroupId> = state.owners().filter_map(|(_, _, owner)| owner).collect();
    state
        .shards()
        .iter()
        .filter(|(group, shard)| **group != MANAGER && shard.stage != Stage::Retired)
        .map(|(group, _)| *group)
        .filter(|group| !state.is_member(*group) && !owners.contains(group))
        .filter(|group| state.moves_of(*group).next().is_none())
        .map(|group| Command::Retire { group })
        .collect()
}

/// The number of slot moves in progress that involve each shard, and each node that hosts such a shard.
#[derive(Default)]
struct OpenMoves {
    of_shard: BTreeMap<GroupId, u32>,
    of_node: BTreeMap<NodeId, u32>,
}

impl OpenMoves {
    fn nodes(state: &State, from: Option<GroupId>, to: GroupId) -> BTreeSet<NodeId> {
        let shards = from
            .into_iter()
            .chain([to])
            .map(|group| &state.shards()[&group]);
        shards
            .flat_map(|shard| shard.replicas.values())
            .map(|replica| replica.node)
            .collect()
    }

    /// Counts an open slot move for its two shards and their nodes. If either shard lacks a majority, the
    /// move is stuck, and does not count for the nodes.
    fn add(&mut self, state: &State, from: Option<GroupId>, to: GroupId) {
        let mut is_at_work = true;
        for group in from.into_iter().chain([to]) {
            *self.of_shard.entry(group).or_default() += 1;
            is_at_work &= state.can_decide(&state.shards()[&group]);
        }
        for node in Self::nodes(state, from, to) {
            *self.of_node.entry(node).or_default() += u32::from(is_at_work);
        }
    }

    fn has_room(&self, state: &State, from: Option<GroupId>, to: GroupId) -> bool {
        let is_free = |node| {
            self.of_node
                .get(node)
                .is_none_or(|open| *open < MOVES_PER_NODE)
        };
        state.settings().moves_open_max != Settings::PER_NODE.moves_open_max
            || Self::nodes(state, from, to).iter().all(is_free)
    }
}

/// Plans the slot moves to open. Shards with the fewest open moves go first, so that many work in parallel.
/// Slots go in order, so that the slot map keeps long runs.
fn moves(state: &State, reported: &ReportedState) -> Vec<Command> {
    let max = state.settings().moves_open_max as usize;
    let count = max.saturating_sub(state.moves_at_work());
    if count == 0 {
        return Vec::new();
    }
    let mut busy = OpenMoves::default();
    let mut room = Room::new(state, reported);
    for open in state.moves().values() {
        if let Some(from) = open.from {
            room.add_to_shard(
                open.to,
                open.slots.slots().map(room.bytes_max_in(from)).sum(),
            );
        }
        busy.add(state, open.from, open.to);
    }
    let mut waiting = misplaced(state);
    let mut commands = Vec::new();
    while commands.len() < count {
        waiting.retain(|(from, to), _| busy.has_room(state, *from, *to));
        let load = |group: &GroupId| busy.of_shard.get(group).copied().unwrap_or(0);
        let calmest = waiting
            .iter()
            .min_by_key(|((from, to), slots)| {
                let source = from.as_ref().map_or(0, load);
                (source + load(to), slots.last().copied())
            })
            .map(|(pair, _)| *pair);
        let Some((from, to)) = calmest else {
            break;
        };
        let slots = waiting.get_mut(&(from, to)).expect("it was found there");
        let taken = match from {
            Some(from) => take(from, to, slots, reported, &mut room),
            None => SlotRuns::of_slots(slots.drain(..).rev()),
        };
        if slots.is_empty() {
            waiting.remove(&(from, to));
        }
        if taken.is_empty() {
            continue;
        }
        busy.add(state, from, to);
        commands.push(Command::OpenMove {
            from,
            to,
            slots: taken,
        });
    }
    commands
}

type Waiting = BTreeMap<(Option<GroupId>, GroupId), Vec<Slot>>;

/// Returns the slots that are on the wrong shard, can move and are not moving yet. They are grouped by source
/// and target, each list in descending order.
fn misplaced(state: &State) -> Waiting {
    let working: BTreeSet<GroupId> = state
        .shards()
        .iter()
        .filter(|(_, shard)| shard.stage == Stage::Serving && state.can_decide(shard))
        .map(|(group, _)| *group)
        .collect();
    let mut waiting = Waiting::new();
    let wanted = state.newest().slots.cells();
    let cells = state.slots().cells().iter().zip(wanted).enumerate();
    for (slot, (owned, wanted)) in cells.rev() {
        let Some(to) = wanted.filter(|to| Some(*to) != owned.owner) else {
            continue;
        };
        let mut sides = owned.owner.iter().chain([&to]);
        if owned.open == MoveId::default() && sides.all(|group| working.contains(group)) {
            let slots = waiting.entry((owned.owner, to)).or_default();
            slots.push(Slot(slot as u16));
        }
    }
    waiting
}

/// Pops the slots for one move off the end of `slots`. Discards slots that the target has no room for.
fn take(
    from: GroupId,
    to: GroupId,
    slots: &mut Vec<Slot>,
    reported: &ReportedState,
    room: &mut Room<'_>,
) -> SlotRuns {
    let (free, bytes_max_of) = (
        room.for_move(from, to).map_or(u64::MAX, |(bytes, _)| bytes),
        room.bytes_max_in(from),
    );
    let (mut taken, mut bytes, mut bytes_max) = (Vec::new(), 0, 0);
    while taken.len() < MOVE_SLOTS_MAX as usize
        && let Some(slot) = slots.last().copied()
    {
        let known = reported.slot_bytes.get(&slot).copied().unwrap_or(0);
        let fits = bytes_max + bytes_max_of(slot) < free;
        if !taken.is_empty() && (!fits || bytes + known > MOVE_BYTES_MAX) {
            break;
        }
        slots.pop();
        if fits {
            (bytes, bytes_max) = (bytes + known, bytes_max + bytes_max_of(slot));
            taken.push(slot);
        }
    }
    room.add_to_shard(to, bytes_max);
    SlotRuns::of_slots(taken)
}

//! What the plan does when moving whole replicas cannot use the room of the nodes.
//!
//! Three shards with three replicas on four nodes leave one node with all the data. If that node is full,
//! every shard refuses writes. So while a node is nearly full, the plan adds shards until their replicas
//! divide evenly among the nodes. If that is not the cause, it moves a heavy slot to a shard that the node
//! does not have.
//!
//! A cluster that [grows](ReportedState::grows) gets a shard for each node, once it has more nodes than
//! replicas. It also gets as many as keep their mean size within [`SHARD_BYTES_TARGET`].

use crate::command::{Command, NewShard, ShardRef};
use crate::limits::{RELIEF_PERCENT_MIN, SHARD_BYTES_TARGET};
use crate::placement::place;
use crate::reported::ReportedState;
use crate::room::Room;
use crate::runs::SlotRuns;
use crate::state::State;

/// To be asked only when the plan has nothing else to do.
pub(crate) fn next_step(state: &State, reported: &ReportedState) -> Option<Command> {
    let room = Room::new(state, reported);
    let is_needed = reported.grows || !room.nearly_full().is_empty();
    (is_needed && is_at_rest(state, reported)).then_some(())?;
    // Slots that are still wanted elsewhere wait for room, which the move of a heavy slot may make.
    let owners = state.slots().cells().iter().map(|owned| &owned.owner);
    let is_in_place = owners.eq(state.newest().slots.cells());
    is_in_place
        .then(|| more_shards(state, reported))
        .flatten()
        .or_else(|| heavy_slot_move(state, reported, &room))
}

/// Whether nothing is ordered, and all nodes work: a node that replaces another adds no room.
fn is_at_rest(state: &State, reported: &ReportedState) -> bool {
    let mut replicas = state
        .shards()
        .values()
        .flat_map(|shard| shard.replicas.values());
    state.orders().is_empty()
        && state.moves().is_empty()
        && replicas.all(|replica| state.nodes()[&replica.node].is_in())
        && !reported
            .silent
            .iter()
            .any(|node| state.nodes().get(node).is_some_and(|node| node.is_in()))
}

fn more_shards(state: &State, reported: &ReportedState) -> Option<Command> {
    let members = &state.newest().shards;
    let wanted = members
        .keys()
        .map(|group| state.shards()[group].wanted)
        .max()?;
    let nodes = state.nodes().values().filter(|node| node.is_in()).count();
    let bytes: u64 = members
        .keys()
        .filter_map(|group| reported.group_bytes.get(group))
        .sum();
    let by_size = usize::try_from(bytes.div_ceil(SHARD_BYTES_TARGET)).ok()?;
    let least = match reported.grows {
        true if nodes > wanted.into() => members.len().max(by_size).max(nodes),
        true => members.len().max(by_size),
        false => members.len(),
    };
    let is_even = |shards: &usize| {
        let replicas = shards * usize::from(wanted);
        100 * replicas.div_ceil(nodes) * nodes <= (100 + RELIEF_PERCENT_MIN as usize) * replicas
    };
    (nodes >= wanted.into()).then_some(())?;
    let count = (least..least + nodes).find(is_even)? - members.len();
    let places = place(state, count, wanted.into()).into_iter();
    let shards = places
        .zip(state.free_names())
        .map(|(nodes, name)| NewShard {
            name,
            nodes,
            wanted,
        });
    (count > 0).then(|| Command::Join {
        shards: shards.collect(),
    })
}

fn heavy_slot_move(state: &State, reported: &ReportedState, room: &Room<'_>) -> Option<Command> {
    let bundles = &state.together().bundles;
    let is_bundled = |slot| bundles.iter().any(|bundle| bundle.slots.contains(slot));
    room.nearly_full().into_iter().find_map(|(percent, node)| {
        let steps = reported.slot_bytes.iter().filter_map(|(slot, bytes)| {
            let from = state.owner(*slot).filter(|from| {
                room.hosts(node, *from) && state.wanted(*slot) == Some(*from) && !is_bundled(*slot)
            })?;
            let targets = state
                .newest()
                .shards
                .keys()
                .filter(|to| !room.hosts(node, **to));
            let (after, to) = targets
                .filter_map(|to| Some((room.percent_after_move(from, *to, *bytes)?, *to)))
                .min()?;
            (after + RELIEF_PERCENT_MIN <= percent).then_some((*bytes, *slot, to))
        });
        let (_, slot, to) = steps.max()?;
        Some(Command::Assign {
            slots: SlotRuns::of_slots([slot]),
            shard: ShardRef::Group(to),
        })
    })
}

impl State {
    /// Names for new shards that no shard has.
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

//! Chooses ranges to move between shards: one at a time, and only when no slot is moving.
//!
//! 1. A range goes from the busiest shard to the quietest, if that makes their loads more even.
//! 2. A range goes from the fullest shard to the emptiest, if that makes their bytes more even.
//! 3. A small, quiet range goes to the shard of a small, quiet neighbour, whose primary then joins them.
//!
//! Each rule takes at most two thirds of a difference, so no range moves back and forth. The second rule
//! takes no busy range to a busier shard, or it would undo the first; and it leaves the ranges of the third
//! alone.

use std::collections::BTreeMap;

use kvorum_base::{GroupId, Slot};
use kvorum_cluster::{Command, MANAGER, Room, ShardRef, SlotRuns, Stage, State};
use kvorum_front::{RangeNote, RangeTable};

use crate::config::RangeLimits;
use crate::limits::RANGE_SMALL_DIVISOR;

/// The next range move for the shard manager's primary to propose, if any.
pub(crate) fn command(
    cluster: &State,
    room: &Room<'_>,
    table: &RangeTable,
    limits: &RangeLimits,
) -> Option<Command> {
    let is_settled = |note: &RangeNote| {
        let there = Some(note.group);
        !note.walks && cluster.owner(note.slot) == there && cluster.wanted(note.slot) == there
    };
    if table.ordered() == 0 || !cluster.moves().is_empty() || !table.notes().all(is_settled) {
        return None;
    }
    let shards = cluster.shards().iter().filter(|(group, shard)| {
        **group != MANAGER
            && shard.stage == Stage::Serving
            && cluster.is_member(**group)
            && cluster.can_decide(shard)
    });
    let shards: Vec<GroupId> = shards.map(|(group, _)| *group).collect();
    let (slot, to) = choose(&table.notes().collect::<Vec<_>>(), &shards, limits)?;
    table
        .notes()
        .find(|note| note.slot == slot && room.has_plenty_for(note.group, to, note.bytes))?;
    Some(Command::Assign {
        slots: SlotRuns::of_slots([slot]),
        shard: ShardRef::Group(to),
    })
}

fn choose(
    notes: &[&RangeNote],
    shards: &[GroupId],
    limits: &RangeLimits,
) -> Option<(Slot, GroupId)> {
    let loads = sums(notes, shards, |note| note.load);
    let keeps_loads = |note: &RangeNote, to: GroupId| {
        let is_quiet = note.load < limits.busy_per_second / RANGE_SMALL_DIVISOR;
        let has_room = loads[&to] + note.load < loads[&note.group].max(limits.busy_per_second);
        !note.may_join && (is_quiet || has_room)
    };
    let by_load: (Measure, u64) = (|note| note.load, limits.busy_per_second);
    let by_bytes: (Measure, u64) = (|note| note.bytes, limits.bytes_max / 4 * 3);
    even_out(notes, shards, by_load, |_, _| true)
        .or_else(|| even_out(notes, shards, by_bytes, keeps_loads))
        .or_else(|| gather(notes, shards))
}

type Measure = fn(&RangeNote) -> u64;

fn sums(notes: &[&RangeNote], shards: &[GroupId], measure: Measure) -> BTreeMap<GroupId, u64> {
    let of = |shard: GroupId| notes.iter().filter(move |note| note.group == shard);
    let sum = |shard: &GroupId| (*shard, of(*shard).map(|note| measure(note)).sum());
    shards.iter().map(sum).collect()
}

/// The range that best halves a shard's lead over the lowest shard by `measure`, if that lead is large
/// enough. The highest shard may have no such range, so each is tried in turn.
fn even_out(
    notes: &[&RangeNote],
    shards: &[GroupId],
    (measure, least): (Measure, u64),
    may_go: impl Fn(&RangeNote, GroupId) -> bool,
) -> Option<(Slot, GroupId)> {
    let sums = sums(notes, shards, measure);
    let (to, lowest) = sums.iter().min_by_key(|(_, sum)| **sum)?;
    let mut ranked: Vec<(u64, GroupId)> = sums.iter().map(|(shard, sum)| (*sum, *shard)).collect();
    ranked.sort_unstable();
    ranked.iter().rev().find_map(|(sum, from)| {
        // The threshold scales with the sum, since large sums differ more by chance alone.
        let difference =
            Some(sum - lowest).filter(|difference| *difference >= least.max(sum / 4))?;
        let helps = |note: &&&RangeNote| {
            note.group == *from
                && (least / RANGE_SMALL_DIVISOR..=difference / 3 * 2).contains(&measure(note))
                && may_go(note, *to)
        };
        let best = notes.iter().filter(helps);
        let best = best.min_by_key(|note| measure(note).abs_diff(difference / 2))?;
        Some((best.slot, *to))
    })
}

/// A range that would be joined with its neighbour if both were in one shard. Ranges move only to their lower
/// neighbour, so that none is wanted by both of its neighbours.
fn gather(notes: &[&RangeNote], shards: &[GroupId]) -> Option<(Slot, GroupId)> {
    notes.windows(2).find_map(|pair| {
        let (lower, upper) = (pair[0], pair[1]);
        let belong_together = lower.bounds.adjoins(&upper.bounds)
            && lower.group != upper.group
            && !upper.is_fixed
            && pair
                .iter()
                .all(|note| note.may_join && shards.contains(&note.group));
        belong_together.then_some((upper.slot, lower.group))
    })
}

#[cfg(test)]
mod tests {
    use kvorum_base::UnixMillis;
    use kvorum_kv::ranges::Bounds;

    use super::*;

    const MB: u64 = 1 << 20;

    /// Balances adjacent ranges, each given as shard, bytes and load. Returns their final shards.
    fn balanced(ranges: &[(u64, u64, u64)]) -> Vec<u64> {
        let note = |(at, (shard, bytes, load)): (usize, &(u64, u64, u64))| RangeNote {
            bounds: Bounds::new(0, &[at as u8], &[at as u8 + 1]).expect("keys"),
            slot: Slot(at as u16),
            group: GroupId(*shard),
            clock: UnixMillis::ZERO,
            keys: 1,
            bytes: *bytes,
            load: *load,
            is_fixed: false,
            may_join: *bytes < MB && *load == 0,
            walks: false,
        };
        let mut notes: Vec<RangeNote> = ranges.iter().enumerate().map(note).collect();
        for _ in 0..=ranges.len() {
            let all: Vec<&RangeNote> = notes.iter().collect();
            match choose(&all, &[1, 2, 3].map(GroupId), &RangeLimits::default()) {
                Some((slot, to)) => notes[usize::from(slot.get())].group = to,
                None => return notes.iter().map(|note| note.group.get()).collect(),
            }
        }
        panic!("ranges swing");
    }

    #[test]
    fn bytes_are_evened_out() {
        assert_eq!(balanced(&[(1, 40 * MB, 0); 6]), [2, 3, 2, 3, 1, 1]);
        assert_eq!(balanced(&[(1, 60 * MB, 0), (2, 2 * MB, 0)]), [1, 2]);
    }

    #[test]
    fn loads_are_evened_out_and_bytes_do_not_undo_it() {
        let ranges = [
            (1, 40 * MB, 6000),
            (1, 2 * MB, 6000),
            (2, 60 * MB, 0),
            (3, 60 * MB, 10),
        ];
        assert_eq!(balanced(&ranges), [2, 1, 1, 3]);
        assert_eq!(
            balanced(&[(1, 2 * MB, 90_000), (1, 2 * MB, 0)]),
            [1, 1],
            "one hot range"
        );
    }

    #[test]
    fn small_neighbours_come_together() {
        assert_eq!(
            balanced(&[(1, 0, 0), (2, 9, 0), (3, 0, 0), (2, 9 * MB, 0)]),
            [1, 1, 1, 2]
        );
    }
}

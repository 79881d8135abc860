//! Chooses key ranges of ordered databases to move between shards: one at a time, while no slot is moving.
//!
//! 1. A range goes from the busiest shard to the quietest, if that makes their loads more even.
//! 2. A range goes from the fullest shard to the emptiest, if that makes their bytes more even.
//! 3. A small, quiet range goes to the shard of a small, quiet neighbour, whose primary then joins them.
//!
//! Each rule moves at most two thirds of a difference, so no range moves back and forth. The second rule
//! moves no busy range to a busier shard, or it would undo the first; and it leaves the ranges of the third
//! alone.
//!
//! These rules spread ranges before any node is busy. None of them makes a node busy, so they do not undo a
//! step for load.

use std::collections::BTreeMap;

use kvorum_base::{GroupId, Slot};

use super::growth::staying;
use super::model::Model;
use crate::balancing::{Action, Cause};
use crate::limits::RANGE_SMALL_DIVISOR;
use crate::reported::ReportedState;
use crate::room::Room;
use crate::runs::SlotRuns;
use crate::shards::Stage;
use crate::state::State;

/// A key range of a database that is sharded by range instead of by hash.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Range {
    pub slot: Slot,
    pub group: GroupId,
    /// The logical size of the key range's data in bytes, independent of its encoding in memory.
    pub bytes: u64,
    /// The range's requests per second.
    pub load: u64,
    /// True if the range is small and has long been quiet, so it may be merged with a neighbour.
    pub may_join: bool,
    /// True if the key range begins where the previous one ends, and no operator has set that boundary.
    pub follows_last: bool,
}

/// The key ranges of all databases that are sharded by range.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Ranges {
    /// The ranges in key order. Empty while any range is changing.
    pub ranges: Vec<Range>,
    /// The size above which a range is split.
    pub bytes_max: u64,
    /// The request rate at which a range counts as busy.
    pub busy_per_second: u64,
}

pub(super) fn step(
    state: &State,
    reported: &ReportedState,
    model: Option<&Model<'_>>,
    table: &Ranges,
) -> Option<(Action, Cause)> {
    let is_settled = |range: &Range| {
        let there = Some(range.group);
        state.owner(range.slot) == there && state.wanted(range.slot) == there
    };
    if table.ranges.is_empty() || !table.ranges.iter().all(is_settled) {
        return None;
    }
    let mut shards: Vec<GroupId> = state.newest().shards.keys().copied().collect();
    shards.retain(|group| {
        let shard = &state.shards()[group];
        shard.stage == Stage::Serving && state.can_decide(shard)
    });
    let action = |range: &Range, to| Action::MoveSlots {
        slots: SlotRuns::of_slots([range.slot]),
        from: range.group,
        to,
    };
    let (room, staying) = (Room::new(state, reported), staying(state));
    let may_move = |range: &Range, to: GroupId| {
        let overloads = |model: &Model<'_>| model.overloads(range.slot, range.group, to);
        !staying.contains(range.slot)
            && room.has_plenty_for(range.group, to, range.bytes)
            && !model.is_some_and(overloads)
    };
    let ((range, to), cause) = choose(table, &shards, &may_move)?;
    Some((action(range, to), cause))
}

type MayMove<'a> = &'a dyn Fn(&Range, GroupId) -> bool;

fn choose<'a>(
    table: &'a Ranges,
    shards: &[GroupId],
    may_move: MayMove<'_>,
) -> Option<((&'a Range, GroupId), Cause)> {
    let (ranges, busy) = (&table.ranges, table.busy_per_second);
    let loads = sums(ranges, shards, |range| range.load);
    let keeps_loads = |range: &Range, to: GroupId| {
        let is_quiet = range.load < busy / RANGE_SMALL_DIVISOR;
        let has_room = loads[&to] + range.load < loads[&range.group].max(busy);
        !range.may_join && (is_quiet || has_room) && may_move(range, to)
    };
    let (by_load, by_bytes): (Measure, Measure) = (|range| range.load, |range| range.bytes);
    let least_bytes = table.bytes_max / 4 * 3;
    (even_out(ranges, shards, by_load, busy, may_move).zip(Some(Cause::RangeRequests)))
        .or_else(|| {
            even_out(ranges, shards, by_bytes, least_bytes, &keeps_loads)
                .zip(Some(Cause::RangeBytes))
        })
        .or_else(|| gather(ranges, shards, may_move).zip(Some(Cause::RangeNeighbours)))
}

type Measure = fn(&Range) -> u64;

fn sums(ranges: &[Range], shards: &[GroupId], measure: Measure) -> BTreeMap<GroupId, u64> {
    let mut sums: BTreeMap<GroupId, u64> = shards.iter().map(|shard| (*shard, 0)).collect();
    for range in ranges {
        sums.entry(range.group)
            .and_modify(|sum| *sum += measure(range));
    }
    sums
}

/// Picks a key range to move to the least loaded shard (by `measure`), and returns the range and that shard.
/// It tries source shards from the most loaded down, if they have enough more load than the target. The best
/// range is the one whose load is closest to half of that difference.
fn even_out<'a>(
    ranges: &'a [Range],
    shards: &[GroupId],
    measure: Measure,
    least: u64,
    may_move: MayMove<'_>,
) -> Option<(&'a Range, GroupId)> {
    let sums = sums(ranges, shards, measure);
    let (to, lowest) = sums.iter().min_by_key(|(_, sum)| **sum)?;
    let mut ranked: Vec<(u64, GroupId)> = sums.iter().map(|(shard, sum)| (*sum, *shard)).collect();
    ranked.sort_unstable();
    ranked.iter().rev().find_map(|(sum, from)| {
        // Require a difference of at least a quarter of the larger load, since noise grows with the load.
        let difference =
            Some(sum - lowest).filter(|difference| *difference >= least.max(sum / 4))?;
        let helps = |range: &&Range| {
            range.group == *from
                && (least / RANGE_SMALL_DIVISOR..=difference / 3 * 2).contains(&measure(range))
                && may_move(range, *to)
        };
        let best = ranges.iter().filter(helps);
        let best = best.min_by_key(|range| measure(range).abs_diff(difference / 2))?;
        Some((best, *to))
    })
}

/// Finds a key range that could be merged with the preceding range if both were in one shard. Returns it with
/// the preceding range's shard. Moves go only in that direction, so that they never conflict.
fn gather<'a>(
    ranges: &'a [Range],
    shards: &[GroupId],
    may_move: MayMove<'_>,
) -> Option<(&'a Range, GroupId)> {
    ranges.windows(2).find_map(|pair| {
        let (lower, upper) = (&pair[0], &pair[1]);
        let belong_together = upper.follows_last
            && lower.group != upper.group
            && pair
                .iter()
                .all(|range| range.may_join && shards.contains(&range.group));
        (belong_together && may_move(upper, lower.group)).then_some((upper, lower.group))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    /// Balances adjacent ranges, each given as shard, bytes and load. Returns their final shards.
    fn balanced(ranges: &[(u64, u64, u64)]) -> Vec<u64> {
        let range = |(at, (shard, bytes, load)): (usize, &(u64, u64, u64))| Range {
            slot: Slot(at as u16),
            group: GroupId(*shard),
            bytes: *bytes,
            load: *load,
            may_join: *bytes < MB && *load == 0,
            follows_last: true,
        };
        let mut table = Ranges {
            ranges: ranges.iter().enumerate().map(range).collect(),
            bytes_max: 64 * MB,
            busy_per_second: 5_000,
        };
        for _ in 0..=ranges.len() {
            match choose(&table, &[1, 2, 3].map(GroupId), &|_, _| true) {
                Some(((&Range { slot, .. }, to), _)) => {
                    table.ranges[usize::from(slot.get())].group = to;
                }
                None => return table.ranges.iter().map(|range| range.group.get()).collect(),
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

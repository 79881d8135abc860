//! The index of a group's pending entries by idle time, from which `XREADGROUP ... CLAIM` takes them.
//!
//! Few applications claim that way, so a group's index is built at its first such request. An element with
//! the bare prefix marks that the index exists. The other elements have these numbers in their key:
//!
//! | pending entry | key |
//! |---|---|
//! | released | 0, number of the release, id |
//! | held by a consumer | delivery time + 1, 0, id |
//!
//! An entry that was trimmed or deleted stays pending, and cannot be claimed. It leaves the index when a
//! request comes across it, so it slows down only that request.

use super::{
    IDLE, Id, NOBODY, PENDING, StreamEdit, StreamRef, index_of, indexes_of, joined, numbers,
    of_group, with_id, within_group,
};
use crate::collection::encoding::put;

/// Computes a pending entry's sort key in the index by idle time, from its stored delivery state.
fn rank_of(id: Id, pending: &[u8]) -> Option<[u64; 4]> {
    Some(match numbers(pending)? {
        [NOBODY, release, _] => [0, release, id.ms, id.sequence],
        [_, delivered_ms, _] => [delivered_ms.saturating_add(1), 0, id.ms, id.sequence],
    })
}

impl StreamRef<'_> {
    pub fn has_idle_index(self, group: u64) -> bool {
        self.find(&of_group(group, IDLE)).is_some()
    }

    /// Yields the pending entries that XNACK has released, then those idle for `idle_ms`, longest idle first.
    pub fn idle(self, group: u64, idle_ms: u64, now_ms: u64) -> impl Iterator<Item = Id> {
        let ranks = self.idle_ranks(group);
        let is_idle = move |[time, ..]: &[u64; 4]| {
            (time.checked_sub(1)).is_none_or(|ms| now_ms.saturating_sub(ms) >= idle_ms)
        };
        (ranks.take_while(is_idle)).map(|[.., ms, sequence]| Id { ms, sequence })
    }

    fn idle_ranks(self, group: u64) -> impl Iterator<Item = [u64; 4]> {
        self.elements(indexes_of(self.row, of_group(group, IDLE)))
            .filter_map(|element| numbers(within_group(element.key)?))
    }

    fn idle_rank(self, group: u64, id: Id) -> Option<[u64; 4]> {
        rank_of(id, self.find(&with_id(of_group(group, PENDING), id))?.value)
    }

    /// Counts the elements of the group's index by idle time; `None` if one does not match a pending entry.
    pub(super) fn count_of_idle_index(self, group: u64) -> Option<u64> {
        let mut count = u64::from(self.has_idle_index(group));
        for rank @ [.., ms, sequence] in self.idle_ranks(group) {
            let agrees = self.idle_rank(group, Id { ms, sequence }) == Some(rank);
            count += (agrees && count > 0).then_some(1)?;
        }
        Some(count)
    }
}

impl StreamEdit<'_, '_> {
    /// Builds the index of the group's pending entries by idle time, unless it exists.
    pub fn make_idle_index(&mut self, group: u64) {
        let (stream, prefix) = (self.view(), of_group(group, IDLE));
        if stream.has_idle_index(group) {
            return;
        }
        let pending = stream.elements(stream.pending_indexes(group));
        let mut ranks = Vec::from_iter(pending.filter_map(|element| {
            rank_of(Id::of(numbers(within_group(element.key)?)?), element.value)
        }));
        ranks.sort_unstable();
        let (index, mut fresh) = (index_of(stream.row, &prefix), Vec::new());
        put(&mut fresh, &prefix, b"");
        for rank in &ranks {
            put(&mut fresh, &joined(prefix.clone(), *rank), b"");
        }
        self.count_lookups(ranks.len() as u64);
        self.edit.splice(index, 0, &fresh);
    }

    /// Removes entries from the idle index. `positions` are ascending indexes into [`StreamRef::idle`].
    pub fn forget_idle(&mut self, group: u64, positions: &[u64]) {
        let first = index_of(self.view().row, &of_group(group, IDLE)) + 1;
        (self.edit).take_indexes(positions.iter().rev().map(|position| first + position));
    }

    /// Runs `change`, which alters the delivery state of `ids`, and updates the idle index to match.
    pub(super) fn reindexing<R>(
        &mut self,
        group: u64,
        ids: &[Id],
        change: impl FnOnce(&mut Self) -> R,
    ) -> R {
        if !self.view().has_idle_index(group) {
            return change(self);
        }
        let keys_in = |stream: StreamRef<'_>| {
            let ranks = ids.iter().filter_map(|id| stream.idle_rank(group, *id));
            Vec::from_iter(ranks.map(|rank| joined(of_group(group, IDLE), rank)))
        };
        for key in keys_in(self.view()) {
            self.take(&key);
        }
        let result = change(self);
        for key in keys_in(self.view()) {
            self.put(&key, b"");
        }
        result
    }
}

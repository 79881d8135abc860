//! SORTBY with a LIMIT: finds in a column the few matches that may be among the first.

use std::task::Poll;

use super::windows::Windows;
use crate::budget::Budget;
use crate::definition::FieldId;
use crate::index::{CANDIDATE_UNITS, Column, Ids, Snapshot};
use crate::pipeline::{SortKey, Source};

const WINDOW_IDS: usize = 8192;

pub(super) struct Sieve {
    windows: Windows,
    field: FieldId,
    is_descending: bool,
    wanted: usize,
    /// The best sort values seen so far. `cutoff` is computed from them, and ties with `cutoff` may be left
    /// out.
    best: Vec<u64>,
    /// The highest sort value (as an integer that sorts ascending) that can still be within the LIMIT.
    cutoff: u64,
    /// The matches that may be within the LIMIT and are yet to be returned, as (sort value, document id).
    passed: Vec<(u64, u32)>,
}

impl Sieve {
    /// Creates a filter that passes only the matches that may be among the first `wanted` in sort order.
    /// Returns `None` unless the index has a compact column of the values that the query sorts by.
    pub(super) fn new(
        matches: &Ids,
        source: &Source,
        key: SortKey,
        wanted: usize,
        snapshot: &Snapshot,
    ) -> Option<Self> {
        let field = match *source {
            Source::SortKey(field) => field,
            Source::Field(field)
                if !snapshot.definition().fields()[field].sorts_in_lower_case() =>
            {
                field
            }
            Source::Field(field) if Column::of(snapshot, field)?.is_numeric() => field,
            _ => return None,
        };
        Column::of(snapshot, field).map(|_| Self {
            windows: Windows::new(matches, WINDOW_IDS),
            field,
            is_descending: key.is_descending,
            wanted,
            best: Vec::new(),
            cutoff: u64::MAX,
            passed: Vec::new(),
        })
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of_val(&self.best[..]) + size_of_val(&self.passed[..])
    }

    /// Returns the next match that may be within the LIMIT, or `Pending` if the budget is spent first.
    pub(super) fn next(&mut self, snapshot: &Snapshot, budget: &mut Budget) -> Poll<Option<u32>> {
        loop {
            if let Some((_, id)) = self.passed.pop() {
                return Poll::Ready(Some(id));
            }
            if budget.is_spent() {
                return Poll::Pending;
            }
            if !self.windows.advance() {
                return Poll::Ready(None);
            }
            self.sift(Column::of(snapshot, self.field).expect("a column"), budget);
        }
    }

    /// Filters the matches in one range of ids by `cutoff`, and lowers `cutoff` before any of them is
    /// returned. That keeps the result rows few even if each match sorts before all earlier ones, as when
    /// sorting by newest first.
    fn sift(&mut self, column: Column<'_>, budget: &mut Budget) {
        let (is_descending, cutoff) = (self.is_descending, self.cutoff);
        let matches = self
            .windows
            .for_each(|id| match column.rank(id, is_descending) {
                Some(rank) if rank > cutoff => {}
                Some(rank) => {
                    self.best.push(rank);
                    self.passed.push((rank, id));
                }
                None => self.passed.push((0, id)),
            });
        budget.spend(CANDIDATE_UNITS + (matches + self.passed.len() as u64) * column.cell_units());
        if self.best.len() / 2 >= self.wanted {
            self.cutoff = *self.best.select_nth_unstable(self.wanted - 1).1;
            self.best.truncate(self.wanted);
            self.passed.retain(|(rank, _)| *rank <= self.cutoff);
        }
    }
}

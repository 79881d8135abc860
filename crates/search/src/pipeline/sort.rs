//! SORTBY and LIMIT: the best rows of a stream, in memory that is proportional to their number.
//!
//! Rows gather until there are twice as many as wanted. A selection then drops the worse half, and the worst
//! row that stays rejects most later rows with one comparison.

use std::cmp::Ordering;
use std::mem;

use super::check_memory;
use crate::batch::Batch;
use crate::error::Result;
use crate::limits::COMPARABLE_ROWS_MAX;
use crate::value::{Row, Value, compare_keys};

#[derive(Clone, Copy, Debug)]
pub(crate) struct SortKey {
    pub(crate) column: usize,
    pub(crate) is_descending: bool,
}

/// A sort order, and the range of sorted rows that LIMIT keeps.
#[derive(Clone, Debug)]
pub(crate) struct Sort {
    keys: Vec<SortKey>,
    start: usize,
    end: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct TopRows {
    sort: Sort,
    rows: Vec<Row>,
    /// True once `rows[..sort.end]` has been selected as the best rows; `rows[sort.end - 1]` is their worst.
    is_pruned: bool,
    /// The document key after which the rows begin, if this search continues a cursor.
    last_key: Option<Vec<u8>>,
    memory_bytes: usize,
}

impl SortKey {
    pub(crate) fn ascending(column: usize) -> Self {
        Self {
            column,
            is_descending: false,
        }
    }

    pub(crate) fn descending(column: usize) -> Self {
        Self {
            column,
            is_descending: true,
        }
    }

    pub(super) fn compare(self, one: &Row, other: &Row) -> Ordering {
        self.compare_values(&one.values[self.column], &other.values[self.column])
    }

    /// Compares two values in this sort key's direction. Null comes last in both directions.
    pub(super) fn compare_values(self, one: &Value, other: &Value) -> Ordering {
        let order = (one.operand().cmp(other.operand()))
            .then_with(|| one.long_integer().cmp(&other.long_integer()));
        match self.is_descending && !one.operand().is_null() && !other.operand().is_null() {
            true => order.reverse(),
            false => order,
        }
    }
}

impl Sort {
    pub(crate) fn by(keys: impl IntoIterator<Item = SortKey>) -> Self {
        Self {
            keys: keys.into_iter().collect(),
            start: 0,
            end: usize::MAX,
        }
    }

    /// Narrows the kept range of rows by a further LIMIT, whose `offset` counts from the range's start.
    pub(crate) fn limited(self, offset: usize, count: usize) -> Self {
        let start = self.start.saturating_add(offset);
        Self {
            start,
            end: self.end.min(start.saturating_add(count)),
            ..self
        }
    }

    fn compare(&self, one: &Row, other: &Row) -> Ordering {
        let mut orders = self.keys.iter().map(|key| key.compare(one, other));
        orders
            .find(|order| order.is_ne())
            .unwrap_or_else(|| one.break_tie(other))
    }
}

impl TopRows {
    pub(super) fn new(sort: Sort) -> Self {
        Self {
            sort,
            rows: Vec::new(),
            is_pruned: false,
            last_key: None,
            memory_bytes: 0,
        }
    }

    pub(super) fn limit(&mut self, offset: usize, count: usize) {
        self.sort = self.sort.clone().limited(offset, count);
    }

    /// Returns how many rows to keep, if they are ordered only by document key, without a SORTBY.
    pub(super) fn wanted_by_key(&self) -> Option<usize> {
        (self.sort.keys.is_empty() || self.sort.end == 0).then_some(self.sort.end)
    }

    pub(super) fn resume(&mut self, batch: Batch) {
        let passed = self.sort.start.saturating_add(batch.delivered);
        (self.sort.start, self.sort.end) = (0, self.sort.end.saturating_sub(passed));
        self.last_key = Some(batch.last_key);
    }

    pub(super) fn last_key(&self) -> Option<&[u8]> {
        self.last_key.as_deref()
    }

    pub(super) fn passes_over(&self, key: &[u8]) -> bool {
        let follows = |other: &[u8]| compare_keys(key, other).is_gt();
        self.last_key().is_some_and(|last| {
            !follows(last) || self.is_pruned && follows(&self.rows[self.sort.end - 1].key)
        })
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub(super) fn set_keys(&mut self, keys: Vec<SortKey>) {
        self.sort.keys = keys;
    }

    /// Adds a row. Returns the estimated CPU cost, including the row's share of the later sort.
    pub(super) fn add(&mut self, row: &Row) -> Result<u64> {
        let wanted = self.sort.end;
        if wanted == 0 || self.is_pruned && self.sort.compare(row, &self.rows[wanted - 1]).is_gt() {
            return Ok(0);
        }
        self.memory_bytes += row.memory_bytes();
        self.rows.push(row.clone());
        let is_full = check_memory(self.memory_bytes).is_err();
        let spare = if is_full { wanted / 32 + 1 } else { wanted };
        if self.rows.len().saturating_sub(wanted) >= spare {
            self.prune();
        }
        let comparisons = self.sort.keys.len() * self.rows.len().ilog2() as usize;
        check_memory(self.memory_bytes).map(|()| (row.memory_bytes() / 2 + 5 * comparisons) as u64)
    }

    /// Removes and returns the best rows, including those before LIMIT's offset, which the merging node
    /// skips.
    pub(super) fn take_rows(&mut self) -> Vec<Row> {
        self.prune();
        if self.rows.len() <= COMPARABLE_ROWS_MAX {
            self.rows
                .sort_unstable_by(|one, other| self.sort.compare(one, other));
        }
        mem::replace(self, Self::new(self.sort.clone())).rows
    }

    pub(super) fn into_sorted(mut self) -> Vec<Row> {
        self.rows
            .sort_unstable_by(|one, other| self.sort.compare(one, other));
        let kept = self
            .rows
            .into_iter()
            .take(self.sort.end)
            .skip(self.sort.start);
        kept.enumerate()
            .map(|(rank, row)| Row { rank, ..row })
            .collect()
    }

    /// Returns the first sort key, and the number of wanted rows.
    pub(super) fn leading_key(&self) -> Option<(SortKey, usize)> {
        Some((*self.sort.keys.first()?, self.sort.end))
    }

    /// Returns the worst row within the LIMIT so far, once enough rows are known. Worse rows are not needed.
    pub(super) fn cutoff(&self) -> Option<&Row> {
        self.is_pruned.then(|| &self.rows[self.sort.end - 1])
    }

    fn prune(&mut self) {
        let wanted = self.sort.end;
        if self.rows.len() > wanted {
            self.rows
                .select_nth_unstable_by(wanted - 1, |one, other| self.sort.compare(one, other));
            self.memory_bytes -= self
                .rows
                .drain(wanted..)
                .map(|row| row.memory_bytes())
                .sum::<usize>();
            self.is_pruned = true;
        }
    }
}

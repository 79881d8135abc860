//! Exposes the sort key or the grouping of a stage, so that a shard can avoid building rows. A stage with
//! steps needs every row, since a step may drop a row or fail on it.

use super::{Sink, SortKey, Stage};
use crate::error::Result;
use crate::value::Row;

impl Stage {
    /// The first key by which the stage sorts, and the number of rows that it keeps.
    pub(crate) fn leading_key(&self) -> Option<(SortKey, usize)> {
        match &self.sink {
            Sink::Top(top) if self.steps.is_empty() => top.leading_key(),
            _ => None,
        }
    }

    /// Returns a value of the first sort key after which the stage keeps no more rows.
    pub(crate) fn cutoff_number(&self) -> Option<f64> {
        match &self.sink {
            Sink::Top(top) => top.cutoff()?.values[top.leading_key()?.0.column].to_number(),
            Sink::Groups(_) => None,
        }
    }

    /// The columns by which the stage groups and the number of its reducers, if it can take
    /// [whole groups](Self::add_to_one_group).
    pub(crate) fn grouped_columns(&self) -> Option<(&[usize], usize)> {
        match &self.sink {
            Sink::Groups(groups) if self.steps.is_empty() => {
                Some((groups.columns_if_keyless()?, groups.reducer_count()))
            }
            _ => None,
        }
    }

    /// Adds `rows` rows to the group of `row`, which has no lists. `vary` rewrites `row` into each of them.
    /// Returns the work.
    pub(crate) fn add_to_one_group(
        &mut self,
        row: &mut Row,
        rows: usize,
        vary: impl Fn(usize, &mut Row),
    ) -> Result<u64> {
        let Sink::Groups(groups) = &mut self.sink else {
            unreachable!("the stage has grouped columns");
        };
        self.count += rows as u64;
        groups.add_to_one(row, rows, vary)
    }
}

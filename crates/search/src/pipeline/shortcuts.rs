//! Exposes the sort key or the grouping of a stage, so that a shard can avoid building rows. A stage with
//! steps needs every row, since a step may drop a row or fail on it.

use super::{Sink, SortKey, Stage};
use crate::error::Result;
use crate::value::Row;

impl Stage {
    /// Returns the first sort key and the number of rows kept, if this pipeline stage does nothing but sort.
    pub(crate) fn leading_key(&self) -> Option<(SortKey, usize)> {
        match &self.sink {
            Sink::Top(top) if self.steps.is_empty() => top.leading_key(),
            _ => None,
        }
    }

    /// Once enough rows are known to fill the LIMIT, returns the first sort key's value in the worst of those
    /// rows. A row that sorts after this value cannot be in the result.
    pub(crate) fn cutoff_number(&self) -> Option<f64> {
        match &self.sink {
            Sink::Top(top) => top.cutoff()?.values[top.leading_key()?.0.column].to_number(),
            Sink::Groups(_) => None,
        }
    }

    /// Returns the GROUPBY columns and the number of reducers, if the stage can take [many rows of a group at
    /// once](Self::add_to_one_group).
    pub(crate) fn grouped_columns(&self) -> Option<(&[usize], usize)> {
        match &self.sink {
            Sink::Groups(groups) if self.steps.is_empty() => {
                Some((groups.columns_if_keyless()?, groups.reducer_count()))
            }
            _ => None,
        }
    }

    /// Adds `rows` rows to the GROUPBY group of `row`. No value of `row` may be a list. `vary(i, row)` must
    /// turn `row` into the `i`th row to add. Returns the work units spent.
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

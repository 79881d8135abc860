//! The app `group`: aggregates by key, with hash tables instead of sorting.
//!
//! A row becomes a *record*: its key and a partial result for each aggregate ([`state`]). Records with one
//! key merge into one ([`groups`]). A [`map`] merges as many as fit into the CPU cache, and spreads the
//! records over some hundred *buckets* by the hash of their keys. The shuffle carries chunks of records under
//! the number of their bucket, so it sorts chunks and not rows. A [`reduce`] merges one bucket at a time,
//! which again fits into the cache for millions of groups.
//!
//! The values of `--distinct` may not fit into memory even for one group. So each travels as the key of a
//! pair, the shuffle sorts them, and the reduce counts keys.
//!
//! | pair | key | value |
//! |---|---|---|
//! | chunk | bucket, big-endian u32 | records: the group's key with its length, then the partial results |
//! | distinct value | bucket, the group's key with its length, index of the aggregate, value | empty |

mod groups;
pub(crate) mod map;
pub(crate) mod reduce;
mod state;

use self::state::{Aggregate, Function};
use crate::error::{Error, Result};
use crate::table::filter::Condition;
use crate::table::names;
use crate::table::query::{ALL_ROWS, Query, listed};
use crate::table::row::{Column, Content, Row};

/// The flags of `group`, with each column name resolved to an index into `columns`.
#[derive(Default)]
pub(super) struct Grouping {
    columns: Vec<Column>,
    by: Vec<usize>,
    aggregates: Vec<Aggregate>,
    conditions: Vec<(usize, Condition)>,
    output: Vec<String>,
}

impl Grouping {
    pub(super) fn new(query: &Query) -> Result<Self> {
        let mut this = Self::default();
        for name in listed(&query.by)? {
            let column = this.column(query, &name);
            this.by.push(column);
            names::push_unique(&mut this.output, &name);
        }
        for (label, function, arguments) in [
            ("count", Function::Count, &query.count),
            ("sum", Function::Sum, &query.sum),
            ("avg", Function::Average, &query.avg),
            ("min", Function::Min, &query.min),
            ("max", Function::Max, &query.max),
            ("distinct", Function::Distinct, &query.distinct),
        ] {
            for name in listed(arguments)? {
                let (function, column, title) = if function == Function::Count && name == ALL_ROWS {
                    (Function::Rows, 0, label.to_owned())
                } else {
                    (
                        function,
                        this.column(query, &name),
                        format!("{label}_{name}"),
                    )
                };
                this.aggregates.push(Aggregate { function, column });
                names::push_unique(&mut this.output, &title);
            }
        }
        for text in &query.conditions {
            let condition = Condition::parse(text)?;
            let column = this.column(query, &condition.column);
            this.conditions.push((column, condition));
        }
        if this.output.is_empty() {
            return Err(Error::new(
                "say what to compute: give --by, --count, --sum, --avg, --min, --max or --distinct",
            ));
        }
        Ok(this)
    }

    fn column(&mut self, query: &Query, name: &str) -> usize {
        let known = self.columns.iter().position(|column| column.name == name);
        known.unwrap_or_else(|| {
            self.columns.push(query.column(name));
            self.columns.len() - 1
        })
    }

    /// Replaces `partials` by the partial results of a row. Returns false if `--where` filters the row out.
    #[inline(always)]
    pub(super) fn compute(&self, row: &Row<'_>, partials: &mut Vec<u8>) -> Result<bool> {
        if !self.conditions.is_empty() && !self.passes(row)? {
            return Ok(false);
        }
        partials.clear();
        for aggregate in &self.aggregates {
            aggregate.put_row(row, partials)?;
        }
        Ok(true)
    }

    /// Returns false if `--where` surely leaves a row out.
    pub(super) fn wants(&self, row: &Row<'_>) -> bool {
        self.passes(row).unwrap_or(true)
    }

    /// Evaluates `--where`. A cell that cannot be compared is no error if another condition excludes its row.
    fn passes(&self, row: &Row<'_>) -> Result<bool> {
        let mut verdict = Ok(true);
        for (column, condition) in &self.conditions {
            match condition.holds(row, *column) {
                Ok(false) => return Ok(false),
                holds => verdict = verdict.and(holds),
            }
        }
        verdict
    }

    pub(super) fn columns(&self) -> &[Column] {
        &self.columns
    }

    /// Returns the columns that may be read as numbers.
    pub(super) fn numeric(&self) -> Vec<usize> {
        let computed = self
            .aggregates
            .iter()
            .filter(|aggregate| aggregate.function.has_value());
        let compared = self
            .conditions
            .iter()
            .filter(|(_, condition)| condition.compares_numbers());
        computed
            .map(|aggregate| aggregate.column)
            .chain(compared.map(|(column, _)| *column))
            .collect()
    }

    /// Returns true if the result depends on how a column's cells sort as text, as with `--min` or `--where`.
    pub(super) fn orders_texts(&self, column: usize, content: Content) -> bool {
        content == Content::Text && self.has_extreme(column)
            || self
                .conditions_on(column)
                .any(|condition| condition.orders_texts(content))
    }

    /// Returns true if the result may depend on how a column's dates are read.
    pub(super) fn compares_dates(&self, column: usize, content: Content) -> bool {
        matches!(content, Content::Dates | Content::Empty)
            && (self.has_extreme(column)
                || self
                    .conditions_on(column)
                    .any(|condition| condition.compares_timestamps(content)))
    }

    /// Returns true if the job parses the cells of `column` as numbers, dates or times, judging by `content`.
    pub(super) fn parses(&self, column: usize, content: Content) -> bool {
        self.aggregates_by(column, [Function::Sum, Function::Average])
            || content != Content::Text && self.numeric().contains(&column)
            || self.compares_dates(column, content)
    }

    /// Returns true if no aggregate and no `--where` condition reads `column`, though `--by` may name it.
    pub(super) fn is_only_key(&self, column: usize) -> bool {
        let reads = |one: &Aggregate| one.column == column && one.function != Function::Rows;
        !self.aggregates.iter().any(reads) && self.conditions_on(column).next().is_none()
    }

    fn has_extreme(&self, column: usize) -> bool {
        self.aggregates_by(column, [Function::Min, Function::Max])
    }

    fn aggregates_by(&self, column: usize, functions: [Function; 2]) -> bool {
        self.aggregates
            .iter()
            .any(|one| one.column == column && functions.contains(&one.function))
    }

    fn conditions_on(&self, column: usize) -> impl Iterator<Item = &Condition> {
        self.conditions
            .iter()
            .filter(move |(at, _)| *at == column)
            .map(|(_, condition)| condition)
    }
}

//! What happens to the rows of matching documents. All commands use the steps of FT.AGGREGATE.
//!
//! A pipeline is a chain of [`Stage`]s. A stage passes each row through its APPLY and FILTER steps into a
//! *sink*, which sorts or groups, and so must see all rows before it yields one. Every shard runs the first
//! stage on its own documents. The front end merges their sinks, and runs the other stages.

mod columns;
mod expression;
mod filter;
mod functions;
mod group;
mod reducer;
mod shortcuts;
mod sort;
mod sum;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use kvorum_base::Reader;

use crate::batch::Batch;
use crate::definition::Definition;
use crate::error::{Error, Result, check_limit};
use crate::limits::{RESULT_BYTES_MAX, SORT_KEYS_MAX, UNSLICED_UNITS_MAX};
use crate::query::Parameters;
use crate::syntax::{ArgCursor, Grammar};
use crate::value::{Row, Value, add_count};
pub(crate) use columns::{Column, Columns, Source, property_name, unknown_property};
use expression::Expression;
pub(crate) use filter::Filter;
pub(crate) use group::GroupClause;
use group::Groups;
use sort::TopRows;
pub(crate) use sort::{Sort, SortKey};

/// The unparsed arguments of one aggregation step. Names are resolved later, since PARAMS may come last.
#[derive(Debug)]
pub(crate) enum Clause<'a> {
    Load(ArgCursor<'a>),
    LoadAll,
    Apply {
        expression: &'a [u8],
        name: &'a [u8],
    },
    Filter(&'a [u8]),
    Group(GroupClause<'a>),
    Sort {
        keys: ArgCursor<'a>,
        max: usize,
    },
    Limit {
        offset: usize,
        count: usize,
    },
}

#[derive(Clone, Debug)]
enum Step {
    /// APPLY: stores the expression's value in the column at this position.
    Apply(Expression, usize),
    Filter(Expression),
}

#[derive(Clone, Debug)]
enum Sink {
    Top(TopRows),
    Groups(Groups),
}

#[derive(Clone, Debug)]
pub(crate) struct Stage {
    steps: Vec<Step>,
    sink: Sink,
    /// The number of rows that have passed the stage's filters, and reached its sort or grouping.
    count: u64,
}

/// A shard's sorted rows or its groups, ready to be encoded for the node that merges them.
#[derive(Debug)]
pub(crate) enum Output {
    Rows(Vec<Row>),
    Groups(Groups),
}

/// A result's rows, and how many there would be without LIMIT and MAX.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) rows: Vec<Row>,
    pub(crate) total: u64,
}

#[derive(Debug)]
pub(crate) struct Pipeline {
    /// The columns that each document's row has when it enters the pipeline.
    pub(crate) input: Vec<Column>,
    /// The stages in order. [`Builder::build`] makes at least one.
    pub(crate) stages: Vec<Stage>,
    pub(crate) output: Vec<Column>,
}

#[derive(Debug)]
pub(crate) struct Builder<'a> {
    /// The columns of the rows that enter the first GROUPBY; `None` until a GROUPBY is added.
    input: Option<Vec<Column>>,
    columns: Columns<'a>,
    stages: Vec<Stage>,
    /// The APPLY and FILTER steps since the last sort or grouping. They go into the next stage.
    steps: Vec<Step>,
}

impl<'a> Clause<'a> {
    pub(crate) fn parse(keyword: &str, words: &mut ArgCursor<'a>) -> Result<Self> {
        Ok(match keyword {
            "LOAD" if words.accept("*") => Self::LoadAll,
            "LOAD" => Self::Load(words.counted(keyword)?),
            "APPLY" => {
                let expression = words.value_of(keyword)?;
                Self::Apply {
                    expression,
                    name: words.optional("AS")?.unwrap_or(expression),
                }
            }
            "FILTER" => Self::Filter(words.value_of(keyword)?),
            "GROUPBY" => Self::Group(GroupClause::parse(words)?),
            "SORTBY" => Self::Sort {
                keys: words.counted(keyword)?,
                max: if words.accept("MAX") {
                    words.integer_of("MAX")?
                } else {
                    0
                },
            },
            "LIMIT" => {
                let (offset, count) = parse_limit(words)?;
                Self::Limit { offset, count }
            }
            _ => return Err(Error::unsupported("argument", keyword)),
        })
    }
}

impl<'a> Builder<'a> {
    pub(crate) fn new(definition: &'a Definition) -> Self {
        Self {
            input: None,
            columns: Columns::new(Some(definition)),
            stages: Vec::new(),
            steps: Vec::new(),
        }
    }

    pub(crate) fn columns(&mut self) -> &mut Columns<'a> {
        &mut self.columns
    }

    pub(crate) fn add(&mut self, clause: &Clause<'_>, parameters: &Parameters<'_>) -> Result<()> {
        match *clause {
            Clause::Load(mut words) => {
                let mut aliases = BTreeSet::new();
                while let Some(name) = words.next().map(property_name) {
                    let alias = words.optional("AS")?.unwrap_or(name);
                    match aliases.contains(name) {
                        true => _ = self.columns.load(name, alias)?,
                        false => self.load(name, alias)?,
                    }
                    aliases.extend((alias != name).then_some(alias));
                }
            }
            Clause::LoadAll => self.columns.load_all()?,
            Clause::Apply { expression, name } => {
                let expression = Expression::parse(expression, &mut self.columns, parameters)?;
                self.apply(expression, name)?;
            }
            Clause::Filter(expression) => {
                let expression = Expression::parse(expression, &mut self.columns, parameters)?;
                self.steps.push(Step::Filter(expression));
            }
            Clause::Group(ref clause) => self.group(clause)?,
            Clause::Sort {
                keys: mut words,
                max,
            } => {
                let mut keys = Vec::new();
                while let Some(name) = words.next() {
                    keys.push(SortKey {
                        column: self.columns.resolve(name)?,
                        is_descending: words.descending(),
                    });
                    check_limit(keys.len(), SORT_KEYS_MAX, "sort keys")?;
                }
                match self.stages.last_mut().map(|stage| &mut stage.sink) {
                    // As in Redis, a LIMIT just before a SORTBY applies after the sort.
                    Some(Sink::Top(top))
                        if self.steps.is_empty() && top.wanted_by_key().is_some() =>
                    {
                        top.set_keys(keys);
                    }
                    _ => self.sort(Sort::by(keys)),
                }
                self.limit(0, if max == 0 { usize::MAX } else { max });
            }
            Clause::Limit { offset, count } => self.limit(offset, count),
        }
        Ok(())
    }

    pub(crate) fn group(&mut self, clause: &GroupClause<'_>) -> Result<()> {
        let mut input = mem::replace(&mut self.columns, Columns::new(None));
        let groups = Groups::new(clause, &mut input, &mut self.columns)?;
        self.input.get_or_insert(input.into_list());
        self.end_stage(Sink::Groups(groups));
        Ok(())
    }

    pub(crate) fn sort(&mut self, sort: Sort) {
        self.end_stage(Sink::Top(TopRows::new(sort)));
    }

    /// Adds a LIMIT. It is merged into the preceding sort unless a FILTER follows that sort, so that shards
    /// send fewer rows.
    pub(crate) fn limit(&mut self, offset: usize, count: usize) {
        match self.stages.last_mut().map(|stage| &mut stage.sink) {
            Some(Sink::Top(top)) if !has_filter(&self.steps) => top.limit(offset, count),
            _ => self.sort(Sort::by([]).limited(offset, count)),
        }
    }

    pub(crate) fn build(mut self) -> Pipeline {
        if self.stages.is_empty() || !self.steps.is_empty() {
            self.sort(Sort::by([]));
        }
        let output = self.columns.into_list();
        Pipeline {
            input: self.input.unwrap_or_else(|| output.clone()),
            stages: self.stages,
            output,
        }
    }

    fn load(&mut self, name: &[u8], alias: &[u8]) -> Result<()> {
        match self.columns.loaded(name) {
            Some(column) if name == alias => self.columns.show(column),
            Some(_) => {
                let column = self.columns.resolve(name)?;
                self.apply(Expression::Column(column), alias)?;
            }
            None => _ = self.columns.load(name, alias)?,
        }
        Ok(())
    }

    fn apply(&mut self, expression: Expression, name: &[u8]) -> Result<()> {
        self.steps.push(Step::Apply(
            expression,
            self.columns.add(name, Source::Computed)?,
        ));
        Ok(())
    }

    fn end_stage(&mut self, sink: Sink) {
        self.stages.push(Stage {
            steps: mem::take(&mut self.steps),
            sink,
            count: 0,
        });
    }
}

impl Stage {
    /// Creates a stage that keeps the first `count` rows in the order of `by`.
    pub(crate) fn top(count: usize, by: SortKey) -> Self {
        let sink = Sink::Top(TopRows::new(Sort::by([by]).limited(0, count)));
        Self {
            steps: Vec::new(),
            sink,
            count: 0,
        }
    }

    /// Returns how many rows this stage keeps, but only if it has no filter and sorts by document key.
    pub(crate) fn wanted_by_key(&self) -> Option<usize> {
        match &self.sink {
            Sink::Top(top) if !has_filter(&self.steps) => top.wanted_by_key(),
            _ => None,
        }
    }

    /// Limits this sort stage to a cursor's next `rows` rows. Returns `false` unless it sorts by document
    /// key.
    pub(crate) fn narrow_to_batch(&mut self, batch: Option<Batch>, rows: usize) -> bool {
        match &mut self.sink {
            Sink::Top(top) if top.wanted_by_key().is_some() => {
                if let Some(batch) = batch {
                    top.resume(batch);
                }
                top.limit(0, rows);
                true
            }
            _ => false,
        }
    }

    /// Returns the key after which the rows begin, if this search continues a cursor.
    pub(crate) fn last_key(&self) -> Option<&[u8]> {
        match &self.sink {
            Sink::Top(top) => top.last_key(),
            Sink::Groups(_) => None,
        }
    }

    /// If this search continues a cursor, returns the last key already fetched and how many rows to fetch.
    pub(crate) fn later_batch(&self) -> Option<(&[u8], usize)> {
        match &self.sink {
            Sink::Top(top) => top.last_key().zip(top.wanted_by_key()),
            Sink::Groups(_) => None,
        }
    }

    /// Returns whether a document's key is outside the key range that a cursor is fetching now.
    pub(crate) fn passes_over(&self, key: &[u8]) -> bool {
        matches!(&self.sink, Sink::Top(top) if top.passes_over(key))
    }

    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        match &self.sink {
            Sink::Top(top) => top.memory_bytes(),
            Sink::Groups(groups) => groups.memory_bytes(),
        }
    }

    /// Adds matches to the total count without building their rows, which the stage would not keep.
    pub(crate) fn skip(&mut self, rows: u64) {
        self.count += rows;
    }

    /// Passes a row through the stage, and adds the work to `units`.
    pub(crate) fn add(&mut self, row: &mut Row, units: &mut u64) -> Result<()> {
        for step in &self.steps {
            match step {
                Step::Apply(expression, column) => {
                    // Grow the row first: a row from GROUPBY has no room yet for the columns that APPLY adds.
                    row.values
                        .resize(row.values.len().max(column + 1), Value::Null);
                    row.values[*column] = expression.evaluate(&row.values, units)?;
                }
                Step::Filter(expression) if expression.evaluate(&row.values, units)?.is_true() => {}
                Step::Filter(_) => return Ok(()),
            }
        }
        self.count += 1;
        match &mut self.sink {
            Sink::Top(top) => *units += top.add(row)?,
            Sink::Groups(groups) => *units += groups.add(row)?,
        }
        Ok(())
    }

    /// Ends the stage at a shard. Returns the number of rows that passed its filters, and its rows or groups.
    pub(crate) fn take_output(&mut self) -> (u64, Output) {
        match &mut self.sink {
            Sink::Top(top) => (self.count, Output::Rows(top.take_rows())),
            Sink::Groups(groups) => (self.count, Output::Groups(mem::take(groups))),
        }
    }

    /// Discards all merged output.
    pub(crate) fn clear(&mut self) {
        self.count = 0;
        match &mut self.sink {
            Sink::Top(top) => drop(top.take_rows()),
            Sink::Groups(groups) => groups.clear(),
        }
    }

    /// Merges a shard's output: a count, followed by either rows or groups. Rows have `width` columns.
    pub(crate) fn merge(&mut self, output: &[u8], width: usize) -> Result<()> {
        let reader = &mut Reader::new(output);
        add_count(&mut self.count, reader)?;
        while !reader.is_empty() {
            match &mut self.sink {
                Sink::Top(top) => _ = top.add(&Row::decode(reader, width)?)?,
                Sink::Groups(groups) => groups.merge(reader, width)?,
            }
        }
        Ok(())
    }

    /// Ends the stage after all shards' outputs are merged, and returns its rows.
    pub(crate) fn into_table(self) -> Table {
        match self.sink {
            Sink::Top(top) => Table {
                rows: top.into_sorted(),
                total: self.count,
            },
            Sink::Groups(groups) => Table::of(groups.into_rows()),
        }
    }
}

impl Table {
    pub(crate) fn of(rows: Vec<Row>) -> Self {
        Self {
            total: rows.len() as u64,
            rows,
        }
    }

    /// Returns one row for each of `keys`, which may repeat. The row of a missing key has no values.
    pub(crate) fn in_order_of(self, keys: &[Vec<u8>]) -> Result<Self> {
        let by_key = BTreeMap::from_iter(self.rows.iter().map(|row| (&row.key, row)));
        let (mut rows, mut bytes) = (Vec::new(), 0);
        for key in keys {
            let row = (by_key.get(key)).map_or_else(|| Row::of_nulls(0), |row| Row::clone(row));
            bytes += row.memory_bytes();
            check_memory(bytes)?;
            rows.push(row);
        }
        Ok(Self::of(rows))
    }

    pub(crate) fn pass_through(mut self, stages: Vec<Stage>) -> Result<Self> {
        let mut units = 0;
        for mut stage in stages {
            let cut_off = self.total.saturating_sub(self.rows.len() as u64);
            for mut row in self.rows {
                stage.add(&mut row, &mut units)?;
                check_limit(units, UNSLICED_UNITS_MAX, "units of work on merged rows")?;
            }
            if !has_filter(&stage.steps) {
                stage.skip(cut_off);
            }
            self = stage.into_table();
        }
        Ok(self)
    }
}

pub(crate) fn parse_limit(words: &mut ArgCursor<'_>) -> Result<(usize, usize)> {
    match (words.integer_of("LIMIT")?, words.integer_of("LIMIT")?) {
        (1.., 0) => Err(Error::new("A LIMIT of 0 results needs the offset 0")),
        limit => Ok(limit),
    }
}

pub(crate) fn check_memory(bytes: usize) -> Result<()> {
    check_limit(bytes, RESULT_BYTES_MAX, "bytes of results")
}

fn has_filter(steps: &[Step]) -> bool {
    steps.iter().any(|step| matches!(step, Step::Filter(_)))
}

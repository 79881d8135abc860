//! GROUPBY: one set of reducers for each combination of values. A row with a list joins a group for each
//! element, or that of null if it has none. Groups come out in the order of their values.

use std::collections::BTreeMap;

use kvorum_base::Reader;

use super::check_memory;
use super::columns::{Columns, Source, property_name};
use super::reducer::Reducer;
use crate::error::{Result, check_limit};
use crate::limits::{GROUPS_PER_ROW_MAX, UNSLICED_UNITS_MAX};
use crate::syntax::{ArgCursor, Grammar};
use crate::value::{self, Row, Value, decode_values};

/// The cost of finding a group, or of updating one reducer, in work units of about a nanosecond.
const UPDATE_UNITS: u64 = 60;

#[derive(Clone, Default, Debug)]
pub(crate) struct Groups {
    columns: Vec<usize>,
    /// The initial state of the reducers, which each new group copies.
    initial: Vec<Reducer>,
    groups: BTreeMap<Vec<Value>, Vec<Reducer>>,
    memory_bytes: usize,
}

#[derive(Debug)]
pub(crate) struct GroupClause<'a> {
    properties: ArgCursor<'a>,
    reducers: Vec<ReduceClause<'a>>,
}

#[derive(Debug)]
struct ReduceClause<'a> {
    function: &'a [u8],
    arguments: ArgCursor<'a>,
    alias: Option<&'a [u8]>,
}

impl<'a> GroupClause<'a> {
    pub(crate) fn parse(args: &mut ArgCursor<'a>) -> Result<Self> {
        let (properties, mut reducers) = (args.counted("GROUPBY")?, Vec::new());
        while let Some(function) = args.optional("REDUCE")? {
            reducers.push(ReduceClause {
                function,
                arguments: args.counted("REDUCE")?,
                alias: args.optional("AS")?,
            });
        }
        Ok(Self {
            properties,
            reducers,
        })
    }
}

impl ReduceClause<'_> {
    fn name(&self) -> Vec<u8> {
        if let Some(alias) = self.alias {
            return alias.to_vec();
        }
        let arguments: Vec<_> = self
            .arguments
            .rest()
            .iter()
            .map(|word| property_name(word))
            .collect();
        [b"__generated_alias", self.function, &arguments.join(&b',')]
            .concat()
            .to_ascii_lowercase()
    }
}

impl Groups {
    /// Resolves the clause's names among the `input` columns, and adds the `output` columns.
    pub(super) fn new(
        clause: &GroupClause<'_>,
        input: &mut Columns<'_>,
        output: &mut Columns<'_>,
    ) -> Result<Self> {
        let mut groups = Self::default();
        for property in clause.properties.rest() {
            groups.columns.push(input.resolve(property)?);
            output.add(property_name(property), Source::Computed)?;
        }
        for reduce in &clause.reducers {
            groups
                .initial
                .push(Reducer::parse(reduce.function, reduce.arguments, input)?);
            output.add(&reduce.name(), Source::Computed)?;
        }
        Ok(groups)
    }

    /// Adds a row to its group, or to several if a grouped value is a list. Returns the work units spent.
    pub(super) fn add(&mut self, row: &Row) -> Result<u64> {
        let lens = self
            .columns
            .iter()
            .map(|column| row.values[*column].elements().len().max(1));
        let combinations = lens.fold(1, usize::saturating_mul);
        check_limit(combinations, GROUPS_PER_ROW_MAX, "groups for one row")?;
        let updates = (combinations * (1 + self.initial.len())) as u64;
        let units = updates * (UPDATE_UNITS + row.memory_bytes() as u64 / 4);
        check_limit(units, UNSLICED_UNITS_MAX, "units of work on one row")?;
        for mut combination in 0..combinations {
            let values = self.columns.iter().map(|column| {
                let elements = row.values[*column].elements();
                let element = elements.get(combination % elements.len().max(1));
                combination /= elements.len().max(1);
                element.cloned().into()
            });
            self.update(values.collect(), |reducer, memory| {
                reducer.add(row, memory);
                Ok(())
            })?;
        }
        Ok(units)
    }

    pub(super) fn clear(&mut self) {
        (self.groups, self.memory_bytes) = (BTreeMap::new(), 0);
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Removes one group and encodes it into `out`, for the merging node. Returns `false` if none is left.
    pub(crate) fn encode_next(&mut self, out: &mut Vec<u8>) -> bool {
        let Some((values, reducers)) = self.groups.pop_first() else {
            return false;
        };
        // Write a marker byte, so that even a group without values and reducers has a non-empty encoding.
        out.push(0);
        values.iter().for_each(|value| value.encode(out));
        reducers.iter().for_each(|reducer| reducer.encode(out));
        true
    }

    /// Merges one encoded group of a shard, whose rows have `width` columns.
    pub(super) fn merge(&mut self, reader: &mut Reader<'_>, width: usize) -> Result<()> {
        reader.u8("group")?;
        let values = decode_values(reader, self.columns.len())?;
        self.update(values, |reducer, memory| {
            reducer.merge(reader, width, memory)
        })
    }

    pub(super) fn into_rows(self) -> Vec<Row> {
        let rows = self
            .groups
            .into_iter()
            .enumerate()
            .map(|(rank, (mut values, reducers))| {
                values.extend(reducers.into_iter().map(Reducer::finish));
                Row {
                    key: Vec::new(),
                    rank,
                    values,
                }
            });
        rows.collect()
    }

    /// Returns the GROUPBY columns, unless a reducer reads the keys of documents.
    pub(super) fn columns_if_keyless(&self) -> Option<&[usize]> {
        let reads_keys =
            |reducer| matches!(reducer, &Reducer::First { .. } | &Reducer::Sample { .. });
        (!self.initial.iter().any(reads_keys)).then_some(&self.columns)
    }

    pub(super) fn reducer_count(&self) -> usize {
        self.initial.len()
    }

    pub(super) fn add_to_one(
        &mut self,
        row: &mut Row,
        rows: usize,
        vary: impl Fn(usize, &mut Row),
    ) -> Result<u64> {
        let mut units = UPDATE_UNITS + row.memory_bytes() as u64;
        let row_units = units / 4;
        let values = self
            .columns
            .iter()
            .map(|column| row.values[*column].clone());
        self.update(values.collect(), |reducer, memory| {
            if let Reducer::Count(count) = reducer {
                *count += rows as u64;
                return Ok(());
            }
            for at in 0..rows {
                vary(at, row);
                reducer.add(row, memory);
            }
            units += rows as u64 * row_units;
            Ok(())
        })?;
        Ok(units)
    }

    fn update(
        &mut self,
        values: Vec<Value>,
        mut update: impl FnMut(&mut Reducer, &mut usize) -> Result<()>,
    ) -> Result<()> {
        let reducers = self.groups.entry(values).or_insert_with_key(|values| {
            self.memory_bytes +=
                size_of::<Row>() + value::memory_bytes(values) + size_of_val(&self.initial[..]);
            self.initial.clone()
        });
        for reducer in reducers {
            check_memory(self.memory_bytes)?;
            update(reducer, &mut self.memory_bytes)?;
        }
        check_memory(self.memory_bytes)
    }
}

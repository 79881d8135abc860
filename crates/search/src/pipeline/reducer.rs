//! The reducers of GROUPBY.
//!
//! Each shard reduces its own rows, and the front end merges the states. Every state is commutative and
//! associative, so no result depends on the placement of keys. For the same reason nothing is estimated:
//! QUANTILE and COUNT_DISTINCTISH are exact, and RANDOM_SAMPLE draws by a hash of the key.

use std::collections::{BTreeMap, BinaryHeap};

use kvorum_base::cursor::put_varint;
use kvorum_base::{Prng, Reader};

use super::columns::Columns;
use super::sort::SortKey;
use super::sum::Sum;
use crate::error::{Error, Result};
use crate::syntax::{ArgCursor, Grammar, bad_arguments, keyword};
use crate::value::{Row, Value, add_count};

/// The memory of an entry of a B-tree or a heap, beyond its value.
const ENTRY_BYTES: usize = 24;

/// A reducer with its state for one group.
#[derive(Clone, Debug)]
pub(super) enum Reducer {
    Count(u64),
    Moments {
        column: usize,
        moment: Moment,
        count: u64,
        sum: Sum,
        squares: Sum,
    },
    /// The reducer MIN or MAX.
    Extreme {
        by: SortKey,
        /// The smallest or largest number so far; null before the first.
        best: Value,
    },
    Histogram {
        column: usize,
        summary: Summary,
        counts: BTreeMap<Value, u64>,
    },
    /// FIRST_VALUE. It keeps the whole row, so that several such reducers of a group choose the same row.
    First {
        column: usize,
        by: Option<SortKey>,
        best: Option<Row>,
    },
    /// RANDOM_SAMPLE. It keeps the values with the lowest hashes.
    Sample {
        column: usize,
        size: usize,
        drawn: BinaryHeap<(u64, Value)>,
    },
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Moment {
    Sum,
    Average,
    Deviation,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Summary {
    CountDistinct,
    List,
    Quantile(f64),
}

impl Reducer {
    pub(super) fn parse(
        name: &[u8],
        mut args: ArgCursor<'_>,
        columns: &mut Columns<'_>,
    ) -> Result<Self> {
        let name = keyword(name);
        let mut column = |args: &mut ArgCursor<'_>| columns.resolve(args.value_of(&name)?);
        let moments = |column, moment| Self::Moments {
            column,
            moment,
            count: 0,
            sum: Sum::default(),
            squares: Sum::default(),
        };
        let histogram = |column, summary| Self::Histogram {
            column,
            summary,
            counts: BTreeMap::new(),
        };
        let extreme = |by| Self::Extreme {
            by,
            best: Value::Null,
        };
        let reducer = match name.as_str() {
            "COUNT" => Self::Count(0),
            "SUM" => moments(column(&mut args)?, Moment::Sum),
            "AVG" => moments(column(&mut args)?, Moment::Average),
            "STDDEV" => moments(column(&mut args)?, Moment::Deviation),
            "MIN" => extreme(SortKey::ascending(column(&mut args)?)),
            "MAX" => extreme(SortKey::descending(column(&mut args)?)),
            "COUNT_DISTINCT" | "COUNT_DISTINCTISH" => {
                histogram(column(&mut args)?, Summary::CountDistinct)
            }
            "TOLIST" => histogram(column(&mut args)?, Summary::List),
            "QUANTILE" => match (column(&mut args)?, args.magnitude_of(&name)?) {
                (column, share @ ..=1.0) => {
                    // Skip the optional resolution argument, which only tunes Redis's estimate.
                    if args.has_count() {
                        args.next();
                    }
                    histogram(column, Summary::Quantile(share))
                }
                _ => return Err(bad_arguments(&name)),
            },
            "FIRST_VALUE" => Self::First {
                column: column(&mut args)?,
                by: match args.accept("BY") {
                    true => Some(SortKey {
                        column: column(&mut args)?,
                        is_descending: args.descending(),
                    }),
                    false => None,
                },
                best: None,
            },
            "RANDOM_SAMPLE" => Self::Sample {
                column: column(&mut args)?,
                size: args.integer_of(&name)?,
                drawn: BinaryHeap::new(),
            },
            _ => return Err(Error::unsupported("reducer", &name)),
        };
        args.end()?;
        Ok(reducer)
    }

    /// Adds a row to the reducer's state, and updates the byte count `memory`.
    pub(super) fn add(&mut self, row: &Row, memory: &mut usize) {
        let values = |column: usize| {
            row.values[column]
                .elements()
                .iter()
                .filter(|value| !value.is_null())
        };
        match self {
            Self::Count(count) => *count += 1,
            Self::Moments {
                column,
                moment,
                count,
                sum,
                squares,
            } => {
                for number in values(*column).filter_map(Value::to_number) {
                    *count += 1;
                    sum.add(number);
                    if *moment == Moment::Deviation {
                        squares.add_product(number, number);
                    }
                }
            }
            Self::Extreme { by, best } => {
                values(by.column).for_each(|value| keep_extreme(best, value, *by));
            }
            Self::Histogram {
                column,
                summary: Summary::Quantile(_),
                counts,
            } => {
                for number in values(*column).filter_map(Value::to_number) {
                    *count_of(counts, number.into(), memory) += 1;
                }
            }
            Self::Histogram { column, counts, .. } => {
                values(*column).for_each(|value| *count_of(counts, value.clone(), memory) += 1);
            }
            Self::First { by, best, .. } => keep_first(best, row, *by, memory),
            Self::Sample {
                column,
                size,
                drawn,
            } => {
                let mix = |seed, byte: &u8| Prng::new(seed ^ u64::from(*byte)).next_u64();
                let mut hashes = Prng::new(row.key.iter().fold(row.rank as u64, mix));
                for value in values(*column) {
                    keep_lowest(drawn, (hashes.next_u64(), value.clone()), *size, memory);
                }
            }
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Count(count) => put_varint(out, *count),
            Self::Moments {
                count,
                sum,
                squares,
                ..
            } => {
                put_varint(out, *count);
                sum.encode(out);
                squares.encode(out);
            }
            Self::Extreme { best, .. } => best.encode(out),
            Self::Histogram { counts, .. } => encode_entries(counts.iter(), out),
            Self::First { best, .. } => best.as_ref().expect("a group has a row").encode(out),
            Self::Sample { drawn, .. } => {
                encode_entries(drawn.iter().map(|(hash, value)| (value, hash)), out);
            }
        }
    }

    /// Merges the encoded state of a shard, whose rows have `width` columns.
    pub(super) fn merge(
        &mut self,
        reader: &mut Reader<'_>,
        width: usize,
        memory: &mut usize,
    ) -> Result<()> {
        match self {
            Self::Count(count) => add_count(count, reader)?,
            Self::Moments {
                count,
                sum,
                squares,
                ..
            } => {
                add_count(count, reader)?;
                sum.merge(reader)?;
                squares.merge(reader)?;
            }
            Self::Extreme { by, best } => keep_extreme(best, &Value::decode(reader)?, *by),
            Self::Histogram { counts, .. } => {
                for _ in 0..reader.varint("histogram")? {
                    add_count(count_of(counts, Value::decode(reader)?, memory), reader)?;
                }
            }
            Self::First { by, best, .. } => {
                keep_first(best, &Row::decode(reader, width)?, *by, memory);
            }
            Self::Sample { size, drawn, .. } => {
                for _ in 0..reader.varint("sample")? {
                    let value = Value::decode(reader)?;
                    keep_lowest(drawn, (reader.varint("sample")?, value), *size, memory);
                }
            }
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Value {
        match self {
            Self::Count(count) => (count as f64).into(),
            Self::Moments {
                moment,
                count,
                sum,
                squares,
                ..
            } => Value::from(match moment {
                Moment::Sum if count == 0 => f64::NAN,
                Moment::Sum => sum.rounded(),
                Moment::Average => sum.rounded() / count as f64,
                Moment::Deviation => sum.deviation(&squares, count as f64),
            }),
            Self::Extreme { by, best } => Value::from(match best.to_number() {
                Some(number) => number,
                None if by.is_descending => f64::NEG_INFINITY,
                None => f64::INFINITY,
            }),
            Self::Histogram {
                summary, counts, ..
            } => match summary {
                Summary::CountDistinct => (counts.len() as f64).into(),
                Summary::List => Value::List(counts.into_keys().collect()),
                Summary::Quantile(share) => quantile(counts, share),
            },
            Self::First { column, best, .. } => {
                best.map(|mut row| row.values.swap_remove(column)).into()
            }
            Self::Sample { drawn, .. } => Value::List(
                drawn
                    .into_sorted_vec()
                    .into_iter()
                    .map(|(_, value)| value)
                    .collect(),
            ),
        }
    }
}

fn keep_extreme(best: &mut Value, value: &Value, by: SortKey) {
    let number = Value::from(value.to_number().filter(|number| !number.is_nan()));
    if by.compare_values(&number, best).is_lt() {
        *best = number;
    }
}

fn keep_first(best: &mut Option<Row>, row: &Row, by: Option<SortKey>, memory: &mut usize) {
    let precedes = |best: &Row| {
        let order = by
            .map(|by| by.compare(row, best))
            .filter(|order| order.is_ne());
        order
            .unwrap_or_else(|| (row.rank, &row.values).cmp(&(best.rank, &best.values)))
            .is_lt()
    };
    if best.as_ref().is_none_or(precedes) {
        *memory += row.memory_bytes();
        *memory -= best
            .replace(row.clone())
            .map_or(0, |old| old.memory_bytes());
    }
}

fn keep_lowest(
    drawn: &mut BinaryHeap<(u64, Value)>,
    entry: (u64, Value),
    size: usize,
    memory: &mut usize,
) {
    *memory += ENTRY_BYTES + entry.1.memory_bytes();
    drawn.push(entry);
    if drawn.len() > size
        && let Some((_, dropped)) = drawn.pop()
    {
        *memory -= ENTRY_BYTES + dropped.memory_bytes();
    }
}

fn count_of<'a>(
    counts: &'a mut BTreeMap<Value, u64>,
    value: Value,
    memory: &mut usize,
) -> &'a mut u64 {
    counts.entry(value).or_insert_with_key(|value| {
        *memory += ENTRY_BYTES + value.memory_bytes();
        0
    })
}

/// Returns the quantile `share` of the counted values, by the nearest-rank method.
fn quantile(counts: BTreeMap<Value, u64>, share: f64) -> Value {
    let mut rank = share * counts.values().map(|count| *count as f64).sum::<f64>();
    let found = counts.into_iter().find_map(|(value, count)| {
        rank -= count as f64;
        (rank <= 0.0).then_some(value)
    });
    found.unwrap_or_else(|| f64::NAN.into())
}

fn encode_entries<'a>(
    entries: impl ExactSizeIterator<Item = (&'a Value, &'a u64)>,
    out: &mut Vec<u8>,
) {
    put_varint(out, entries.len() as u64);
    for (value, number) in entries {
        value.encode(out);
        put_varint(out, *number);
    }
}

//! Numbers by key: count, sum, min, max.

use crate::error::{Error, Result};
use crate::function::{self, Emit, Map, Record, Reduce, Setup, Values, decimal};
use crate::input::table::SEPARATORS;
use crate::number::Number;

pub(super) struct Count;

pub(super) fn count(_: &Setup) -> Result<Count> {
    Ok(Count)
}

impl Map for Count {
    fn map(&mut self, record: &Record<'_>, out: &mut Emit<'_>) -> Result<()> {
        out.sum(record.key, 1)
    }
}

/// Parses a record's value as a number. The error suggests command-line flags that may fit the input.
pub(super) fn number_of(record: &Record<'_>) -> Result<Number> {
    Number::of_input(record.value).map_err(|error| {
        let value = record.value.trim_ascii();
        let separator = SEPARATORS
            .iter()
            .chain(b" ")
            .find(|byte| record.key.contains(byte));
        let has_digits = value.iter().any(u8::is_ascii_digit);
        let advice = match separator {
            Some(separator) if value.is_empty() => &format!(
                "if {0:?} separates the columns, give --separator {0:?}; to skip titles, give \
                 --header N",
                char::from(*separator)
            ),
            _ if value.contains(&b'\t') => {
                "choose one of several columns by --separator and --param value=N"
            }
            _ if value.starts_with(b"\"") => "--separator tab removes quotes",
            _ if has_digits => "write it like 1234.5, with a point and without groups or units",
            _ => "--header N leaves out titles, --skip-bad N other records",
        };
        Error::bad_record(format!(
            "{error} ({advice}; --app group reads most tables as they are)"
        ))
    })
}

/// The map of `sum`: validates each number and passes it on.
pub(super) struct Terms;

pub(super) fn terms(_: &Setup) -> Result<Terms> {
    Ok(Terms)
}

impl Map for Terms {
    fn map(&mut self, record: &Record<'_>, out: &mut Emit<'_>) -> Result<()> {
        match number_of(record)? {
            // Pre-sum only small integers in memory: large ones could saturate the 64-bit sums.
            Number::Small(small @ 0..0x1_0000_0000, 0) => out.sum(record.key, small as u64),
            _ => out.pair(record.key, record.value),
        }
    }
}

/// The map of `min` and `max`: validates each number, which may be infinite, and passes it on.
pub(super) struct Bounds;

pub(super) fn bounds(_: &Setup) -> Result<Bounds> {
    Ok(Bounds)
}

impl Map for Bounds {
    fn map(&mut self, record: &Record<'_>, out: &mut Emit<'_>) -> Result<()> {
        Measure::of(number_of(record), record.value)?;
        out.pair(record.key, record.value.trim_ascii())
    }
}

pub(super) struct Sum;

pub(super) fn sum(_: &Setup) -> Result<Sum> {
    Ok(Sum)
}

impl Reduce for Sum {
    fn reduce(&mut self, key: &[u8], values: &mut Values<'_>, out: &mut Emit<'_>) -> Result<()> {
        // Counts are added up separately, as integers. No key has the 10^20 values that would overflow.
        let (mut counts, mut others) = (0i128, None);
        while let Some(value) = values.next()? {
            match function::count(value) {
                Some(count) => counts += i128::from(count),
                None => others = Some(Number::parse(value)?.plus(&others.unwrap_or(Number::ZERO))),
            }
        }
        if others.is_none()
            && let Ok(sum) = u64::try_from(counts)
        {
            return out.pair(key, decimal(sum, &mut [0; 20]));
        }
        let sum = Number::Small(counts, 0).plus(&others.unwrap_or(Number::ZERO));
        out.pair(key, sum.to_string().as_bytes())
    }
}

/// Keeps the smallest or largest of the values, as it was written.
pub(super) struct Extreme {
    largest: bool,
}

pub(super) fn min(_: &Setup) -> Result<Extreme> {
    Ok(Extreme { largest: false })
}

pub(super) fn max(_: &Setup) -> Result<Extreme> {
    Ok(Extreme { largest: true })
}

impl Reduce for Extreme {
    fn reduce(&mut self, key: &[u8], values: &mut Values<'_>, out: &mut Emit<'_>) -> Result<()> {
        let mut best: Option<(Measure, Vec<u8>)> = None;
        while let Some(value) = values.next()? {
            let measure = Measure::of(Number::parse(value), value)?;
            let better = best.as_ref().is_none_or(|(best, text)| {
                let order = measure.cmp(best);
                let order = if self.largest { order.reverse() } else { order };
                // Of equal numbers, like "1" and "1.0", keep the lesser text, whatever their order.
                order.then_with(|| value.cmp(text)).is_lt()
            });
            if better {
                best = Some((measure, value.to_vec()));
            }
        }
        best.map_or(Ok(()), |(_, text)| out.pair(key, &text))
    }
}

/// A decimal number that is only compared. The output has its original text.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Measure {
    BelowAll,
    Finite(Number),
    AboveAll,
}

impl Measure {
    fn of(number: Result<Number>, text: &[u8]) -> Result<Self> {
        number.map(Self::Finite).or_else(
            |error| match &text.trim_ascii().to_ascii_lowercase()[..] {
                b"-inf" | b"-infinity" => Ok(Self::BelowAll),
                b"inf" | b"infinity" | b"+inf" | b"+infinity" => Ok(Self::AboveAll),
                _ => Err(error),
            },
        )
    }
}

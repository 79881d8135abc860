//! The functions of expressions: numbers, strings, times in UTC, and distances.
//!
//! A function gives null for an argument of the wrong type, but a mathematical one gives NaN unless
//! the argument is null. `libm` makes every node compute the same digits.

use std::collections::BTreeSet;

use chrono::format::{Parsed, StrftimeItems, parse_and_remainder};
use chrono::{DateTime, Datelike, NaiveTime, Utc};

use crate::error::{Error, Result, check_limit};
use crate::geo::Point;
use crate::limits::COMPUTED_BYTES_MAX;
use crate::syntax::named;
use crate::text::lowercase;
use crate::value::Value;
use Function::{Calendar, General, Numeric, RoundTime};

const DAY_SECONDS: i64 = 86_400;
const TIME_FORMAT: &str = "%FT%TZ";

#[derive(Clone, Copy, Debug)]
pub(crate) enum Function {
    Numeric(fn(f64) -> f64),
    /// Takes a part of the date of a Unix time.
    Calendar(fn(&DateTime<Utc>) -> i64),
    /// Rounds a Unix time down to a multiple of this many seconds.
    RoundTime(i64),
    /// Any other function: its minimum and maximum number of arguments, and its implementation.
    General(usize, usize, fn(&[Value]) -> Option<Value>),
}

const FUNCTIONS: &[(&str, Function)] = &[
    ("abs", Numeric(f64::abs)),
    ("ceil", Numeric(f64::ceil)),
    ("floor", Numeric(f64::floor)),
    ("sqrt", Numeric(f64::sqrt)),
    ("exp", Numeric(libm::exp)),
    ("log", Numeric(libm::log)),
    ("log2", Numeric(libm::log2)),
    ("minute", RoundTime(60)),
    ("hour", RoundTime(3600)),
    ("day", RoundTime(DAY_SECONDS)),
    ("month", Calendar(start_of_month)),
    ("year", Calendar(|time| time.year().into())),
    ("monthofyear", Calendar(|time| time.month0().into())),
    ("dayofyear", Calendar(|time| time.ordinal0().into())),
    ("dayofmonth", Calendar(|time| time.day().into())),
    (
        "dayofweek",
        Calendar(|time| time.weekday().num_days_from_sunday().into()),
    ),
    ("timefmt", General(1, 2, format_time)),
    ("parsetime", General(1, 2, parse_time)),
    (
        "exists",
        General(1, 1, |values| Some((!values[0].is_null()).into())),
    ),
    ("case", General(3, 3, case)),
    (
        "to_number",
        General(1, 1, |values| values[0].to_number().map(Value::from)),
    ),
    (
        "to_str",
        General(1, 1, |values| values[0].to_bytes().map(Value::text)),
    ),
    ("lower", General(1, 1, lower)),
    ("upper", General(1, 1, upper)),
    ("strlen", General(1, 1, length)),
    ("startswith", General(2, 2, starts_with)),
    ("contains", General(2, 2, occurrences)),
    ("substr", General(3, 3, substring)),
    ("format", General(1, usize::MAX, format)),
    ("split", General(1, 3, split)),
    ("geodistance", General(2, 4, geo_distance)),
];

impl Function {
    pub(super) fn named(name: &[u8], arguments: usize) -> Result<Self> {
        let function = named(FUNCTIONS, "function", name)?;
        let fits = match function {
            General(least, most, _) => (least..=most).contains(&arguments),
            _ => arguments == 1,
        };
        fits.then_some(function)
            .ok_or_else(|| Error::about("Wrong number of arguments for function", name))
    }

    pub(super) fn call(self, values: &[Value]) -> Result<Value> {
        let value: Value = match self {
            Numeric(_) if values[0].is_null() => Value::Null,
            Numeric(body) => values[0].to_number().map_or(f64::NAN, body).into(),
            Calendar(part) => time(&values[0]).map(|time| part(&time) as f64).into(),
            RoundTime(seconds) => time(&values[0])
                .map(|time| round_down(&time, seconds) as f64)
                .into(),
            General(_, _, body) => body(values).into(),
        };
        check_limit(
            value.memory_bytes(),
            COMPUTED_BYTES_MAX,
            "bytes in a computed value",
        )?;
        Ok(value)
    }
}

fn string(value: &Value) -> Option<&str> {
    match value {
        Value::Text(text) => str::from_utf8(text).ok(),
        _ => None,
    }
}

fn time(value: &Value) -> Option<DateTime<Utc>> {
    let seconds = value.to_number().filter(|seconds| seconds.is_finite())?;
    DateTime::from_timestamp(seconds.floor() as i64, 0)
}

fn round_down(time: &DateTime<Utc>, seconds: i64) -> i64 {
    time.timestamp().div_euclid(seconds) * seconds
}

fn start_of_month(time: &DateTime<Utc>) -> i64 {
    round_down(time, DAY_SECONDS) - i64::from(time.day0()) * DAY_SECONDS
}

fn format_time(values: &[Value]) -> Option<Value> {
    let format = values
        .get(1)
        .map_or(Some(TIME_FORMAT), string)
        .filter(|format| format.len() <= COMPUTED_BYTES_MAX)?;
    let mut text = String::new();
    time(&values[0])?.format(format).write_to(&mut text).ok()?;
    Some(Value::text(text))
}

fn parse_time(values: &[Value]) -> Option<Value> {
    let format = values.get(1).map_or(Some(TIME_FORMAT), string)?;
    let mut parsed = Parsed::new();
    // Like C's `strptime`, this ignores any text after the format.
    parse_and_remainder(&mut parsed, string(&values[0])?, StrftimeItems::new(format)).ok()?;
    if let Some(seconds) = parsed.timestamp() {
        return Some((seconds as f64).into());
    }
    // Default the minute to 0. This has no effect if the text gave one.
    _ = parsed.set_minute(0);
    let time_of_day = parsed.to_naive_time().unwrap_or(NaiveTime::MIN);
    let local = parsed.to_naive_date().ok()?.and_time(time_of_day).and_utc();
    Some((local.timestamp() as f64 - f64::from(parsed.offset().unwrap_or(0))).into())
}

fn case(values: &[Value]) -> Option<Value> {
    values.get(if values[0].is_true() { 1 } else { 2 }).cloned()
}

fn lower(values: &[Value]) -> Option<Value> {
    Some(Value::text(lowercase(&values[0].to_bytes()?)))
}

fn upper(values: &[Value]) -> Option<Value> {
    Some(Value::text(string(&values[0])?.to_uppercase()))
}

fn length(values: &[Value]) -> Option<Value> {
    Some((values[0].to_bytes()?.len() as f64).into())
}

fn starts_with(values: &[Value]) -> Option<Value> {
    Some(
        values[0]
            .to_bytes()?
            .starts_with(&values[1].to_bytes()?)
            .into(),
    )
}

/// Counts the occurrences of one text in another, overlapping ones too, in linear time (Knuth-Morris-Pratt).
fn occurrences(values: &[Value]) -> Option<Value> {
    let text = values[0].to_bytes()?;
    let part = (values[1].to_bytes()).filter(|part| part.len() <= COMPUTED_BYTES_MAX)?;
    if part.is_empty() {
        return Some(((text.len() + 1) as f64).into());
    }
    // The KMP failure function: for each prefix of `part`, the length of its longest proper border.
    let mut borders = vec![0, 0];
    let advance = |borders: &[u32], mut len: u32, byte: &u8| {
        while len > 0 && part.get(len as usize) != Some(byte) {
            len = borders[len as usize];
        }
        len + u32::from(part[len as usize] == *byte)
    };
    for byte in &part[1..] {
        borders.push(advance(&borders, borders[borders.len() - 1], byte));
    }
    let mut len = 0;
    let ends = text.iter().filter(|byte| {
        len = advance(&borders, len, byte);
        len as usize == part.len()
    });
    Some((ends.count() as f64).into())
}

/// Implements `substr`. A negative offset counts from the end; a negative length omits that many last bytes.
fn substring(values: &[Value]) -> Option<Value> {
    let text = values[0].to_bytes()?;
    let position = |argument: &Value, len: usize| {
        let count = argument.to_number()? as isize;
        Some(
            usize::try_from(count)
                .ok()
                .or_else(|| len.checked_add_signed(count)),
        )
    };
    let start = position(&values[1], text.len())?;
    let rest = start
        .and_then(|start| text.get(start..))
        .unwrap_or_default();
    let len = position(&values[2], rest.len())?.unwrap_or(0);
    Some(Value::text(rest.get(..len).unwrap_or(rest)))
}

fn format(values: &[Value]) -> Option<Value> {
    let (mut template, mut arguments) = (string(&values[0])?.bytes(), values[1..].iter());
    let mut text = Vec::new();
    while text.len() <= COMPUTED_BYTES_MAX
        && let Some(byte) = template.next()
    {
        if byte != b'%' {
            text.push(byte);
            continue;
        }
        match template.next()? {
            b'%' => text.push(b'%'),
            b's' => text.extend(arguments.next()?.to_bytes().as_deref().unwrap_or(b"(null)")),
            _ => return None,
        }
    }
    Some(Value::text(text))
}

fn split(values: &[Value]) -> Option<Value> {
    let characters = |at: usize, default| -> Option<BTreeSet<char>> {
        Some(
            values
                .get(at)
                .map_or(Some(default), string)?
                .chars()
                .collect(),
        )
    };
    let (separators, padding) = (characters(1, ",")?, characters(2, " ")?);
    let parts = string(&values[0])?.split(|character| separators.contains(&character));
    let parts = parts.map(|part| part.trim_matches(|character| padding.contains(&character)));
    // Stop splitting once the list alone would exceed `COMPUTED_BYTES_MAX`.
    let parts = parts
        .filter(|part| !part.is_empty())
        .take(COMPUTED_BYTES_MAX / size_of::<Value>());
    Some(Value::List(parts.map(Value::text).collect()))
}

/// Returns the metres between two points, to two decimals. Each point is one text or two numbers.
fn geo_distance(values: &[Value]) -> Option<Value> {
    if values.iter().any(Value::is_null) {
        return None;
    }
    let mut values = values.iter();
    let mut point = || {
        let first = values.next()?;
        match first.to_number() {
            Some(longitude) => Point::new(longitude, values.next()?.to_number()?),
            None => Point::parse(&first.to_bytes()?),
        }
    };
    let meters = point()
        .zip(point())
        .map_or(f64::NAN, |(one, other)| one.meters_to(other));
    Some(((meters * 100.0).round() / 100.0).into())
}

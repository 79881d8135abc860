//! The partial result of one aggregate for one group, in memory and as bytes.
//!
//! The bytes are a count (varint) if the function has one, and then a value if it has one: a tag, and what
//! the tag's constant says.

use std::io::Write as _;

use kvorum_base::cursor::{Reader, put_block, put_varint};

use crate::error::Result;
use crate::input::cells::CellKind;
use crate::number::Number;
use crate::table::row::{Content, Row};

/// The type byte of an encoded missing value. No data follows it.
const NULL: u8 = 0;
/// The type byte of an encoded number: a byte with its decimal places and an i32 with its digits follow.
const NUMBER_32: u8 = 1;
/// The type byte of an encoded number: a byte with its decimal places and an i64 with its digits follow.
const NUMBER_64: u8 = 2;
/// The type byte of an encoded number that is too large for an i64: its length and its text follow.
const NUMBER_TEXT: u8 = 3;
/// The type byte of an encoded text value: its length and its bytes follow.
const TEXT: u8 = 4;
/// The type byte of an encoded date or time. It is followed by a length, a sort key and the original text.
const TIMESTAMP: u8 = 5;
const SORT_KEY_BYTES: usize = size_of::<i128>();

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Function {
    /// Counts rows, like `COUNT(*)`. It reads no column.
    Rows,
    Count,
    Sum,
    Average,
    Min,
    Max,
    Distinct,
}

impl Function {
    fn has_count(self) -> bool {
        !matches!(self, Self::Sum | Self::Min | Self::Max)
    }

    pub(super) fn has_value(self) -> bool {
        !matches!(self, Self::Rows | Self::Count | Self::Distinct)
    }
}

#[derive(Clone, Copy)]
pub(super) struct Aggregate {
    pub(super) function: Function,
    pub(super) column: usize,
}

impl Aggregate {
    /// Appends the encoded aggregate of just this row, to be merged with those of other rows later.
    #[inline(always)]
    pub(super) fn put_row(self, row: &Row<'_>, out: &mut Vec<u8>) -> Result<()> {
        let Self { function, column } = self;
        match function {
            Function::Rows => out.push(1),
            Function::Count => out.push(u8::from(!row.cell(column).text.is_empty())),
            // Write a count of 0: distinct values are emitted separately, and counted by the reduce task.
            Function::Distinct => out.push(0),
            Function::Min | Function::Max if is_text(row, column) => put_text(row, column, out)?,
            Function::Sum | Function::Average | Function::Min | Function::Max => {
                let number = row.number(column)?;
                if function.has_count() {
                    out.push(u8::from(number.is_some()));
                }
                match &number {
                    Some(number) => put_number(number, out),
                    None => out.push(NULL),
                }
            }
        }
        Ok(())
    }
}

fn is_text(row: &Row<'_>, column: usize) -> bool {
    let content = row.columns[column].content;
    !matches!(content, Content::Integers | Content::Numbers) && !row.cell(column).text.is_empty()
}

/// Appends a non-numeric cell, in a form whose bytes sort like the values.
fn put_text(row: &Row<'_>, column: usize, out: &mut Vec<u8>) -> Result<()> {
    let text = row.ordered_text(column)?;
    match row.columns[column].content {
        Content::Dates | Content::Times if text.trim_ascii().is_empty() => out.push(NULL),
        content @ (Content::Dates | Content::Times) => {
            let is_date = content == Content::Dates;
            out.push(TIMESTAMP);
            put_varint(out, (SORT_KEY_BYTES + text.len()) as u64);
            out.extend_from_slice(&(row.timestamp(column, is_date)? ^ i128::MIN).to_be_bytes());
            out.extend_from_slice(&text);
        }
        _ => {
            out.push(TEXT);
            put_block(out, &text);
        }
    }
    Ok(())
}

#[inline(always)]
fn put_number(number: &Number, out: &mut Vec<u8>) {
    if let Number::Small(digits, scale @ ..256) = *number {
        if let Ok([a, b, c, d]) = i32::try_from(digits).map(i32::to_le_bytes) {
            return out.extend_from_slice(&[NUMBER_32, scale as u8, a, b, c, d]);
        }
        if let Ok(digits) = i64::try_from(digits) {
            out.extend_from_slice(&[NUMBER_64, scale as u8]);
            return out.extend_from_slice(&digits.to_le_bytes());
        }
    }
    out.push(NUMBER_TEXT);
    put_block(out, number.to_string().as_bytes());
}

/// A minimum, maximum or sum. The variants are in the order in which output rows are sorted.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Value {
    Number(Number),
    /// A date or time: bytes that sort chronologically, followed by the original text of the cell.
    Timestamp(Vec<u8>),
    Text(Vec<u8>),
    #[default]
    Null,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) count: u64,
    value: Value,
}

impl State {
    /// Merges the next partial result into this one; `None` if the bytes are malformed. Adds to `heap_bytes`
    /// about as much as the state has grown.
    #[inline(always)]
    pub(super) fn merge(
        &mut self,
        function: Function,
        from: &mut Reader<'_>,
        heap_bytes: &mut usize,
    ) -> Option<()> {
        if function.has_count() {
            self.count += from.varint("count").ok()?;
        }
        if !function.has_value() {
            return Some(());
        }
        let (scale, digits) = match from.u8("tag").ok()? {
            NULL => return Some(()),
            NUMBER_32 => (
                from.u8("scale").ok()?,
                i32::from_le_bytes(*from.take(4, "digits").ok()?.first_chunk()?).into(),
            ),
            NUMBER_64 => (from.u8("scale").ok()?, from.u64("digits").ok()? as i64),
            tag => return self.merge_text(function, tag, from.block("text").ok()?, heap_bytes),
        };
        match (&mut self.value, function) {
            (Value::Number(sum), Function::Sum | Function::Average) => {
                sum.add_digits(digits, scale.into());
            }
            (value @ Value::Null, _) => {
                *value = Value::Number(Number::Small(digits.into(), scale.into()));
            }
            _ => self.merge_value(
                function,
                Value::Number(Number::Small(digits.into(), scale.into())),
            ),
        }
        Some(())
    }

    fn merge_text(
        &mut self,
        function: Function,
        tag: u8,
        text: &[u8],
        heap_bytes: &mut usize,
    ) -> Option<()> {
        *heap_bytes += match (&self.value, tag) {
            (Value::Text(best), TEXT) | (Value::Timestamp(best), TIMESTAMP)
                if (text < &best[..]) != (function == Function::Min) =>
            {
                return Some(());
            }
            (Value::Text(best) | Value::Timestamp(best), _) => {
                text.len().saturating_sub(best.len())
            }
            (Value::Number(_), _) => 0,
            (Value::Null, _) => text.len(),
        };
        let value = match tag {
            TEXT => Value::Text(text.to_vec()),
            TIMESTAMP if text.len() >= SORT_KEY_BYTES => Value::Timestamp(text.to_vec()),
            _ => Value::Number(Number::parse(text).ok()?),
        };
        self.merge_value(function, value);
        Some(())
    }

    fn merge_value(&mut self, function: Function, value: Value) {
        self.value = match (std::mem::take(&mut self.value), value, function) {
            (Value::Null, value, _) => value,
            (Value::Number(sum), Value::Number(term), Function::Sum | Function::Average) => {
                Value::Number(sum.plus(&term))
            }
            (best, value, Function::Min) => best.min(value),
            (best, value, _) => best.max(value),
        };
    }

    pub(super) fn encode(&self, function: Function, out: &mut Vec<u8>) {
        if function.has_count() {
            put_varint(out, self.count);
        }
        match &self.value {
            _ if !function.has_value() => {}
            Value::Null => out.push(NULL),
            Value::Number(number) => put_number(number, out),
            Value::Timestamp(bytes) => {
                out.push(TIMESTAMP);
                put_block(out, bytes);
            }
            Value::Text(text) => {
                out.push(TEXT);
                put_block(out, text);
            }
        }
    }

    /// Appends the text of the final result, and returns its kind.
    pub(super) fn put_result(&self, function: Function, out: &mut Vec<u8>) -> CellKind {
        // Writing to memory does not fail.
        let _ = match &self.value {
            _ if !function.has_value() => write!(out, "{}", self.count),
            Value::Number(sum) if function == Function::Average => {
                write!(out, "{}", sum.divided_by(self.count))
            }
            Value::Number(number) => write!(out, "{number}"),
            Value::Text(text) => out.write_all(text),
            Value::Timestamp(bytes) => out.write_all(&bytes[SORT_KEY_BYTES..]),
            Value::Null => Ok(()),
        };
        match self.value {
            Value::Text(_) | Value::Timestamp(_) => CellKind::Exact,
            _ => CellKind::JsonLiteral,
        }
    }
}

//! A row as an app sees it: the columns that the job needs, each as text, a key, a number or a date.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use unicode_normalization::UnicodeNormalization;

use crate::error::{Error, Result, excerpt};
use crate::function::Emit;
use crate::input::cells::{Cell, CellKind, Cells};
use crate::input::decode;
use crate::number::Number;
use crate::table::dates::{DateOrder, ShortYears, Timestamp};
use crate::table::key::{KEY_SEPARATOR, is_ascii};
use crate::table::notation::Notation;
use crate::table::nulls::Nulls;
use crate::table::profile::{as_text_advice, is_value};

/// The first UTF-8 byte of U+0300, the first combining accent. Text with only lower bytes is already NFC.
const FIRST_ACCENT_BYTE: u8 = 0xcc;

/// The kind of a column's content, judged by the first rows of the inputs that have any.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Content {
    /// No input has a value in the column.
    Empty,
    /// Whole numbers only, without leading zeros.
    Integers,
    /// Mostly numbers, and no codes like `007`.
    Numbers,
    /// Mostly dates, with or without a time.
    Dates,
    /// The column holds mostly times of day or durations.
    Times,
    Text,
    /// Text that the job orders, since its first rows have no numbers or dates.
    Words,
    /// Text that the job orders, since all its first rows have this many digits, as postal codes do.
    Codes(usize),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) content: Content,
    #[serde(default, skip_serializing_if = "Nulls::is_empty")]
    pub(super) nulls: Nulls,
    /// The order of day, month and year that all inputs share. A date in `--where` is read in this order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) date_order: Option<DateOrder>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) short_years: Option<ShortYears>,
}

impl AsRef<str> for Column {
    fn as_ref(&self) -> &str {
        &self.name
    }
}

/// The map function of the built-in apps on tables, `group` and `join`.
pub(crate) trait RowMap {
    /// Maps one row. A row that is a bad record must leave no trace in the output.
    fn map(&mut self, row: &Row<'_>, out: &mut Emit<'_>) -> Result<()>;

    /// Returns false if `--where` leaves the row out.
    fn wants(&self, _: &Row<'_>) -> bool {
        true
    }

    fn finish(&mut self, _: &mut Emit<'_>) -> Result<()> {
        Ok(())
    }
}

/// One row. Its methods take an index into `columns`.
pub(crate) struct Row<'a> {
    pub(super) cells: Cells<'a>,
    pub(super) columns: &'a [Column],
    /// For each column, its position in the row; `None` if this input lacks the column.
    pub(super) positions: &'a [Option<usize>],
    pub(super) notations: &'a [Notation],
    pub(super) date_orders: &'a [Option<DateOrder>],
}

impl<'a> Row<'a> {
    /// Returns the cell of a column, which is empty if it holds a placeholder for a missing value.
    #[inline(always)]
    pub(super) fn cell(&self, column: usize) -> Cell<'a> {
        let cell = self.written_cell(column);
        let nulls = &self.columns[column].nulls;
        if nulls.may_contain(cell.text) && nulls.contains(cell.text) {
            return Cell::exact(&[]);
        }
        cell
    }

    /// Returns a column's cell as written in the input, even if it is a placeholder such as `NA`.
    #[inline(always)]
    pub(super) fn written_cell(&self, column: usize) -> Cell<'a> {
        self.cells.get(self.positions[column].unwrap_or(usize::MAX))
    }

    pub(super) fn utf8(&self, column: usize) -> Result<&'a str> {
        decode::utf8(self.cell(column).text).map_err(|error| self.bad_cell(column, error))
    }

    /// Returns a cell's text in Unicode NFC, so that texts that look the same are equal.
    pub(super) fn text(&self, column: usize) -> Result<Cow<'a, [u8]>> {
        let text = self.utf8(column)?;
        if text.bytes().all(|byte| byte < FIRST_ACCENT_BYTE) || unicode_normalization::is_nfc(text)
        {
            return Ok(text.as_bytes().into());
        }
        Ok(text.nfc().collect::<String>().into_bytes().into())
    }

    /// Returns a cell's text to order it by. Fails if it would have stopped the job in the first rows.
    pub(super) fn ordered_text(&self, column: usize) -> Result<Cow<'a, [u8]>> {
        let (text, Column { name, content, .. }) = (self.text(column)?, &self.columns[column]);
        let is_digits = || text.iter().all(u8::is_ascii_digit);
        match *content {
            Content::Words if is_value(&text) && !(has_leading_zero(&text) && is_digits()) => {}
            Content::Codes(len) if text.len() != len || !is_digits() => {}
            _ => return Ok(text),
        }
        Err(Error::bad_record(as_text_advice(name)))
    }

    /// Returns the row's key from these columns. A lone ASCII cell is borrowed; other keys are built in
    /// `buffer`.
    #[inline(always)]
    pub(super) fn key<'b>(&self, columns: &[usize], buffer: &'b mut Vec<u8>) -> Result<&'b [u8]>
    where
        'a: 'b,
    {
        if let [column] = *columns
            && let Some(text) = self.plain_key(column)
        {
            return Ok(text);
        }
        buffer.clear();
        for &column in columns {
            self.put_key(column, buffer)?;
            buffer.push(KEY_SEPARATOR);
        }
        buffer.pop();
        Ok(buffer)
    }

    /// Returns a cell as a key, if it is ASCII text. In a column of integers `12.0` becomes `12`, since some
    /// programs write all of a column's integers that way if one of its cells is empty.
    #[inline(always)]
    fn plain_key(&self, column: usize) -> Option<&'a [u8]> {
        let Cell { text, kind } = self.cell(column);
        if kind == CellKind::JsonLiteral || !is_ascii(text) {
            return None;
        }
        if self.columns[column].content == Content::Integers
            && matches!(text, [.., b'.' | b'0', b'0'])
        {
            return integer_part(text).or(Some(text));
        }
        Some(text)
    }

    /// Appends a cell to a key. Groups, joins and `--distinct` all compare cells in this form.
    #[inline]
    pub(super) fn put_key(&self, column: usize, key: &mut Vec<u8>) -> Result<()> {
        if let Some(text) = self.plain_key(column) {
            key.extend_from_slice(text);
        } else if let Cell {
            text,
            kind: CellKind::JsonLiteral,
        } = self.cell(column)
            && let Ok(number) = Number::of_input(text)
        {
            key.extend_from_slice(number.to_string().as_bytes());
        } else {
            key.extend_from_slice(&self.text(column)?);
        }
        Ok(())
    }

    /// Parses a cell as a number; `None` for an empty cell.
    #[inline(always)]
    pub(super) fn number(&self, column: usize) -> Result<Option<Number>> {
        let Cell { text, kind } = self.cell(column);
        let notation = match self.notations.get(column) {
            Some(Notation::Padded) => Notation::Padded,
            known if kind != CellKind::JsonLiteral => known.copied().unwrap_or(Notation::Unknown),
            _ => Notation::Point,
        };
        match notation.read_short(text) {
            Some((digits, scale)) => Ok(Some(Number::Small(digits, scale))),
            None if text.trim_ascii().is_empty() => Ok(None),
            None => notation
                .read(text)
                .map(Some)
                .map_err(|error| self.bad_cell(column, error)),
        }
    }

    /// Parses a cell as a date if `is_date`, or else as a time, and returns its value in nanoseconds.
    pub(super) fn timestamp(&self, column: usize, is_date: bool) -> Result<i128> {
        let text = self.cell(column).text;
        let read = match Timestamp::parse(text).filter(|found| found.has_date == is_date) {
            Some(found) => found.resolve(
                self.date_orders.get(column).copied().flatten(),
                self.columns[column].short_years,
            ),
            None => Err(format!(
                "is not a {}: name it with --null if it means no value, or leave out such rows with --where, \
                 --skip-totals or --skip-bad N",
                if is_date {
                    "date like 2024-01-31"
                } else {
                    "time like 9:05"
                }
            )),
        };
        read.map_err(|problem| self.bad_cell(column, format_args!("{} {problem}", excerpt(text))))
    }

    #[cold]
    fn bad_cell(&self, column: usize, problem: impl std::fmt::Display) -> Error {
        // Any other problem of a cell that is not UTF-8 is likely to follow from that.
        let fault = decode::utf8(self.cell(column).text).err();
        let problem = fault.map_or_else(|| problem.to_string(), |fault| fault.to_string());
        Error::bad_record(format!(
            "in the column {:?}, {problem}",
            self.columns[column].name
        ))
    }
}

/// Returns the `12` of `12` and of `12.00`; `None` for `12.5`, `012`, the ambiguous `12.000` and others.
pub(super) fn integer_part(text: &[u8]) -> Option<&[u8]> {
    let point = text.iter().position(|byte| *byte == b'.');
    let (whole, fraction) = text.split_at(point.unwrap_or(text.len()));
    let digits = whole.strip_prefix(b"-").unwrap_or(whole);
    let is_integer = matches!(digits, [b'0'] | [b'1'..=b'9', ..])
        && digits.iter().all(u8::is_ascii_digit)
        && fraction != b".000"
        && fraction.iter().skip(1).all(|byte| *byte == b'0');
    is_integer.then_some(whole)
}

/// Returns true if `text` has a leading zero, like `007`. Such text is an identifier, not a number.
pub(super) fn has_leading_zero(text: &[u8]) -> bool {
    matches!(text, [b'0', b'0'..=b'9', ..])
}

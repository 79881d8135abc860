//! `--where`: a column, a comparison and a value.

use std::cmp::Ordering::{self, Equal, Greater, Less};

use unicode_normalization::UnicodeNormalization;

use crate::error::{Error, Result};
use crate::number::Number;
use crate::table::dates::Timestamp;
use crate::table::notation::readings;
use crate::table::query::quoted_name;
use crate::table::row::{Column, Content, Row, has_leading_zero};

/// Each operator with the orderings that it accepts. A longer operator precedes its prefix.
const OPERATORS: [(&str, &[Ordering]); 8] = [
    ("<=", &[Less, Equal]),
    (">=", &[Greater, Equal]),
    ("!=", &[Less, Greater]),
    ("<>", &[Less, Greater]),
    ("==", &[Equal]),
    ("=", &[Equal]),
    ("<", &[Less]),
    (">", &[Greater]),
];

enum Operand {
    Null,
    Number(Number),
    Text(String),
}

pub(super) struct Condition {
    pub(super) column: String,
    accepted: &'static [Ordering],
    operand: Operand,
    is_quoted: bool,
    /// The operand as a date or time, for a column that has such cells.
    timestamp: Option<Timestamp>,
}

impl Condition {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let wrong = |advice: &str| Error::new(format!("--where {text:?}: {advice}"));
        let usage = "write a column, one of = != < <= > >=, and a value, such as --where 'amount>=100'; \
                     'amount=' finds empty cells, and 'amount!=' the others";
        let quoted = quoted_name(text).filter(|(_, rest)| rest.starts_with(['<', '>', '=', '!']));
        let text = quoted.as_ref().map_or(text, |(_, rest)| rest);
        let found = text.char_indices().find_map(|(at, _)| {
            let (sign, accepted) = OPERATORS
                .iter()
                .find(|(sign, _)| text[at..].starts_with(sign))?;
            Some((text[..at].trim(), *accepted, text[at + sign.len()..].trim()))
        });
        let (column, accepted, value) = found.ok_or_else(|| wrong(usage))?;
        let column = quoted.map_or_else(
            || unquoted(column).unwrap_or(column).to_owned(),
            |(name, _)| name,
        );
        let operand = match (unquoted(value), Number::of_input(value.as_bytes())) {
            _ if column.is_empty() || (value.is_empty() && !tests_equality(accepted)) => {
                return Err(wrong(usage));
            }
            (text, _) if text.unwrap_or(value).is_empty() => Operand::Null,
            (Some(text), _) => Operand::Text(text.nfc().collect()),
            (None, Ok(_)) if has_leading_zero(value.as_bytes()) && tests_equality(accepted) => {
                Operand::Text(value.to_owned())
            }
            (None, Ok(number)) => Operand::Number(number),
            _ if value.contains(['=', '<', '>']) => {
                return Err(wrong(
                    "give one comparison for each --where (a row must pass all), and put a value with =, < \
                     or > in quotes",
                ));
            }
            _ if readings(value.as_bytes()) != [None, None] => {
                return Err(wrong("write a number like 1234.5, or put a text in quotes"));
            }
            _ => Operand::Text(value.nfc().collect()),
        };
        Ok(Self {
            column,
            timestamp: match &operand {
                Operand::Text(text) if unquoted(value).is_none() || !tests_equality(accepted) => {
                    Timestamp::parse(text.as_bytes())
                }
                _ => None,
            },
            accepted,
            operand,
            is_quoted: unquoted(value).is_some(),
        })
    }

    pub(super) fn compares_numbers(&self) -> bool {
        matches!(self.operand, Operand::Number(_))
    }

    pub(super) fn compares_timestamps(&self, content: Content) -> bool {
        self.timestamp.is_some()
            && matches!(content, Content::Dates | Content::Times | Content::Empty)
    }

    /// Returns true if cells are ordered letter by letter, though the operand is unquoted or a date.
    pub(super) fn orders_texts(&self, content: Content) -> bool {
        matches!(self.operand, Operand::Text(_))
            && (!self.is_quoted || self.timestamp.is_some())
            && !tests_equality(self.accepted)
            && !self.compares_timestamps(content)
    }

    /// Returns true if the row passes. As in SQL, an empty cell passes no comparison with a value.
    pub(super) fn holds(&self, row: &Row<'_>, column: usize) -> Result<bool> {
        let cell = row.cell(column).text;
        let outcome = match &self.operand {
            Operand::Null => cell.len().cmp(&0),
            // A condition like `amount=NA` matches the literal text, although `NA` otherwise counts as empty.
            Operand::Text(text) if cell.is_empty() && self.accepted == [Equal] => {
                return Ok(row.written_cell(column).text == text.as_bytes());
            }
            _ if cell.is_empty() => return Ok(false),
            Operand::Text(text) => match &self.timestamp {
                Some(operand) if self.compares_timestamps(row.columns[column].content) => {
                    self.compare_timestamps(row, column, text, operand)?
                }
                _ if tests_equality(self.accepted) => row.text(column)?[..].cmp(text.as_bytes()),
                _ => row.ordered_text(column)?[..].cmp(text.as_bytes()),
            },
            Operand::Number(number) => match row.number(column) {
                Ok(Some(found)) => found.cmp(number),
                Ok(None) => return Ok(false),
                // For `=` and `!=`, a cell that is no number is simply unequal, and not an error.
                Err(_) if tests_equality(self.accepted) && readings(cell) == [None, None] => {
                    Greater
                }
                Err(error) => return Err(error),
            },
        };
        Ok(self.accepted.contains(&outcome))
    }

    fn compare_timestamps(
        &self,
        row: &Row<'_>,
        column: usize,
        text: &str,
        operand: &Timestamp,
    ) -> Result<Ordering> {
        let Column {
            name,
            content,
            date_order,
            short_years,
            ..
        } = &row.columns[column];
        let wrong = |problem: &str| {
            Error::Lasting(format!(
                "--where on the column {name:?}: {text:?} {problem}"
            ))
        };
        match (content, operand.has_date) {
            (Content::Dates, false) => return Err(wrong("is a time, but the column has dates")),
            (Content::Times, true) => return Err(wrong("is a date, but the column has times")),
            _ => {}
        }
        let wanted = operand
            .resolve(*date_order, *short_years)
            .or_else(|_| operand.resolve(None, *short_years));
        let outcome = wanted
            .map_err(|problem| wrong(&format!("{problem}; or write it like 2024-01-31")))
            .and_then(|wanted| Ok(row.timestamp(column, operand.has_date)?.cmp(&wanted)));
        if outcome.is_ok() || !tests_equality(self.accepted) {
            return outcome;
        }
        // For `=` and `!=`, a cell that is no date is simply unequal. And an ambiguous date can be compared
        // if the result is the same whether the day or the month comes first.
        match Timestamp::parse(row.cell(column).text)
            .map(|found| found.equals_in_any_order(operand, *short_years))
        {
            None | Some(Some(false)) => Ok(Greater),
            Some(Some(true)) => Ok(Equal),
            Some(None) => outcome,
        }
    }
}

fn tests_equality(accepted: &[Ordering]) -> bool {
    accepted.contains(&Less) == accepted.contains(&Greater)
}

fn unquoted(text: &str) -> Option<&str> {
    ['"', '\''].into_iter().find_map(|quote| {
        text.strip_prefix(quote)?
            .strip_suffix(quote)
            .filter(|inner| !inner.contains(quote))
    })
}

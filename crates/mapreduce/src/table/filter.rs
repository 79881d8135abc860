//! `--where`: a column, a comparison and a value.

use std::cmp::Ordering::{self, Equal, Greater, Less};

use unicode_normalization::UnicodeNormalization;

use crate::error::{Error, Result};
use crate::number::Number;
use crate::table::notation::readings;
use crate::table::row::{Row, has_leading_zero};

/// Each operator with the outcomes that it accepts. A longer one stands before its prefix.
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
}

impl Condition {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let wrong = |advice: &str| Error::new(format!("--where {text:?}: {advice}"));
        let usage = "write a column, one of = != < <= > >=, and a value, such as --where 'amount>=100'; \
                     'amount=' finds empty cells, and 'amount!=' the others";
        let found = text.char_indices().find_map(|(at, _)| {
            let (sign, accepted) = OPERATORS
                .iter()
                .find(|(sign, _)| text[at..].starts_with(sign))?;
            Some((text[..at].trim(), *accepted, text[at + sign.len()..].trim()))
        });
        let (column, accepted, value) = found.ok_or_else(|| wrong(usage))?;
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
            column: unquoted(column).unwrap_or(column).to_owned(),
            accepted,
            operand,
        })
    }

    pub(super) fn compares_numbers(&self) -> bool {
        matches!(self.operand, Operand::Number(_))
    }

    pub(super) fn orders_texts(&self) -> bool {
        matches!(self.operand, Operand::Text(_)) && !tests_equality(self.accepted)
    }

    /// As in SQL, an empty cell passes no comparison with a value.
    pub(super) fn holds(&self, row: &Row<'_>, column: usize) -> Result<bool> {
        let cell = row.cell(column).text;
        let outcome = match &self.operand {
            Operand::Null => cell.len().cmp(&0),
            _ if cell.is_empty() => return Ok(false),
            Operand::Text(text) => row.text(column)?[..].cmp(text.as_bytes()),
            Operand::Number(number) => match row.number(column) {
                Ok(Some(found)) => found.cmp(number),
                Ok(None) => return Ok(false),
                // A word differs from every number.
                Err(_) if tests_equality(self.accepted) && readings(cell) == [None, None] => {
                    Greater
                }
                Err(error) => return Err(error),
            },
        };
        Ok(self.accepted.contains(&outcome))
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

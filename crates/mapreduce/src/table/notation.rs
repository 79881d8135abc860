//! Numbers as people and spreadsheets write them: `1,234.5`, `1.234,5`, `1 234,5`, `(20)`, `20-`.
//!
//! `1,234` has two readings, and so has `1.234`. They are read only if `--decimal` or the file settles which.

use serde::{Deserialize, Serialize};
use unicode_normalization::UnicodeNormalization;

use crate::error::{Error, Result, excerpt};
use crate::number::Number;

/// What is known about the decimal mark of an input.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Notation {
    /// 1,234.5
    #[value(alias = ".")]
    Point,
    /// 1.234,5
    #[value(alias = ",")]
    Comma,
    /// A point is the decimal mark, but nothing shows that commas group thousands.
    #[value(skip)]
    Plain,
    /// Like `Plain`, but `1.200` is ambiguous: beside `800`, a decimal would be written `1.2`.
    #[value(skip)]
    Unpadded,
    /// Like `Plain`, but `800` is ambiguous: the first rows have only numbers like `1.200` and `800.000`.
    #[value(skip)]
    Padded,
    /// The decimal mark is unknown even for `1.234`: the file's separator or another column suggests commas.
    #[value(skip)]
    Unknown,
}

impl Notation {
    /// Parses a short number whose notation is unambiguous. Returns its digits and its number of decimals.
    #[inline]
    pub(crate) fn read_short(self, text: &[u8]) -> Option<(i128, u32)> {
        let mark = if self == Self::Comma { b',' } else { b'.' };
        Number::digits(text, mark).filter(|(_, scale)| match scale {
            0 => self != Self::Padded,
            3 => !self.doubts_point(text),
            _ => true,
        })
    }

    fn doubts_point(self, text: &[u8]) -> bool {
        self == Self::Unknown || self == Self::Unpadded && ends_with_zero(text)
    }

    pub(crate) fn read(self, text: &[u8]) -> Result<Number> {
        if let Some((digits, scale)) = self.read_short(text) {
            return Ok(Number::Small(digits, scale));
        }
        let problem = match (self, readings(text)) {
            (Self::Point, [Some(number), _]) | (Self::Comma, [_, Some(number)]) => {
                return Ok(number);
            }
            (_, [Some(point), Some(comma)])
                if point != comma && (self.doubts_point(text) || text.contains(&b',')) =>
            {
                &format!(
                    "can mean {point} or {comma}: say --decimal point for the first, --decimal comma for the second"
                )
            }
            (Self::Padded, [Some(_), Some(_)]) if !text.contains(&b'.') => {
                "has no decimals, so the point in earlier numbers like 1.200 may group thousands: say \
                 --decimal comma if it does, --decimal point if not"
            }
            (_, [Some(number), _]) if self != Self::Comma => return Ok(number),
            (_, [Some(_), _]) => {
                "is a number only with --decimal point, but this input is read with a decimal comma"
            }
            (_, [_, Some(_)]) => {
                "is a number only with --decimal comma, but this input is read with a decimal point"
            }
            (_, [None, None]) => {
                "is not a number: write it without units, name it with --null if it means no value, or \
                 leave out such rows with --where or --skip-bad N"
            }
        };
        Err(Error::bad_record(format!("{} {problem}", excerpt(text))))
    }
}

fn ends_with_zero(text: &[u8]) -> bool {
    text.iter().rfind(|byte| byte.is_ascii_digit()) == Some(&b'0')
}

/// Returns the number that a text means with a decimal point, and with a decimal comma.
pub(crate) fn readings(text: &[u8]) -> [Option<Number>; 2] {
    let mut plain = String::new();
    for letter in String::from_utf8_lossy(text).trim().chars() {
        match letter {
            '\u{2212}' => plain.push('-'),
            '\'' | '\u{2019}' | '\u{a0}' | '\u{2009}' | '\u{202f}' => plain.push(' '),
            // Full-width signs and digits.
            '\u{ff0b}'..='\u{ff19}' => plain.extend(letter.nfkc()),
            _ => plain.push(letter),
        }
    }
    let negative = (plain.strip_prefix('-').or_else(|| plain.strip_suffix('-')))
        .or_else(|| plain.strip_prefix('(')?.strip_suffix(')'));
    let sign = if negative.is_some() { '-' } else { '+' };
    let unsigned = negative
        .or_else(|| plain.strip_prefix('+'))
        .unwrap_or(&plain);
    [('.', ','), (',', '.')].map(|(mark, group)| {
        let (whole, fraction) = unsigned.split_at(unsigned.find(mark).unwrap_or(unsigned.len()));
        if whole.contains([group, ' ']) && !is_grouped(whole, group) && !is_grouped(whole, ' ') {
            return None;
        }
        let (whole, fraction) = (whole.replace([group, ' '], ""), fraction.replace(mark, "."));
        Number::of_input(format!("{sign}{whole}{fraction}").as_bytes()).ok()
    })
}

/// Returns true if digits stand in groups of three, or with commas in the Indian way: `12,34,567`.
fn is_grouped(whole: &str, mark: char) -> bool {
    let lens: Vec<usize> = whole.split(mark).map(str::len).collect();
    let [1..=3, middle @ .., 3] = &lens[..] else {
        return false;
    };
    let all_have = |digits| middle.iter().all(|len| *len == digits);
    !whole.starts_with('0')
        && whole
            .chars()
            .all(|letter| letter.is_ascii_digit() || letter == mark)
        && (all_have(3) || (mark == ',' && all_have(2)))
}

/// The evidence that the numbers of a file, or of the store's keys, give about their decimal mark.
#[derive(Clone, Copy, Default)]
pub(crate) struct Evidence {
    point: bool,
    comma: bool,
    commas_group: bool,
    /// Whether the file's separator, or a cell like `2,50` in a column that is not read, suggests commas.
    pub(crate) suggests_comma: bool,
    /// A bit for each column with a number like `800`, and for each with one like `1.200`.
    bare_columns: u64,
    padded_columns: u64,
}

impl Evidence {
    /// Adds a cell. A number of JSON always has a point, so it proves nothing about the strings beside it.
    pub(crate) fn add(&mut self, column: usize, text: &[u8], is_json_number: bool) {
        let bit = 1 << (column % 64);
        match readings(text) {
            [Some(_), _] if is_json_number => self.bare_columns |= bit,
            [Some(_), None] => {
                self.point = true;
                self.commas_group |= text.contains(&b',');
            }
            [None, Some(_)] => self.comma = true,
            [Some(_), Some(_)] if !text.contains(&b'.') => self.bare_columns |= bit,
            [Some(_), Some(_)] if ends_with_zero(text) => self.padded_columns |= bit,
            _ => {}
        }
    }

    /// Adds a cell of any column.
    pub(crate) fn add_hint(&mut self, text: &[u8]) {
        self.suggests_comma |=
            Number::digits(text, b',').is_some_and(|(_, scale)| !matches!(scale, 0 | 3));
    }

    /// Unites the evidence of keys, which tasks share at random. Any program may have written a key, so a
    /// decimal comma in one of them settles no other.
    pub(crate) fn of_keys(shares: impl Iterator<Item = Self>) -> Self {
        shares.fold(Self::default(), |all, one| Self {
            point: all.point || one.point,
            suggests_comma: all.suggests_comma || one.suggests_comma || one.comma,
            bare_columns: all.bare_columns | one.bare_columns,
            padded_columns: all.padded_columns | one.padded_columns,
            ..all
        })
    }

    /// Returns the notation of a column. Without proof of a mark, it refuses each later number that would
    /// have made the first rows ambiguous.
    pub(crate) fn notation(&self, column: usize) -> Notation {
        let is_padded = self.padded_columns & !self.bare_columns & 1 << (column % 64) != 0;
        match (self.point, self.comma) {
            (true, false) if self.commas_group => Notation::Point,
            (true, false) => Notation::Plain,
            (false, true) => Notation::Comma,
            _ if self.comma || self.suggests_comma => Notation::Unknown,
            _ if is_padded => Notation::Padded,
            _ => Notation::Unpadded,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Notation::{Comma, Plain, Point, Unknown};

    #[test]
    fn a_number_has_one_reading_or_is_refused() {
        for (text, expected) in [
            ("1,234", ["1234", "1.234", "", ""]),
            ("1.234", ["1.234", "1234", "1.234", ""]),
            ("0.234", ["0.234", "", "0.234", "0.234"]),
            ("12,34,567.5", ["1234567.5", "", "1234567.5", "1234567.5"]),
            ("(1.234,50)", ["", "-1234.5", "", ""]),
            ("1\u{a0}234,5-", ["", "-1234.5", "", ""]),
            ("1,5E+03", ["", "1500", "", ""]),
            ("\u{2212}1'234", ["-1234"; 4]),
            ("\u{ff11}\u{ff12}", ["12"; 4]),
        ] {
            let read =
                [Point, Comma, Plain, Unknown].map(|notation| notation.read(text.as_bytes()));
            assert_eq!(
                read.map(|read| read.map_or(String::new(), |n| n.to_string())),
                expected,
                "{text}"
            );
        }
        for text in [
            "31.01.2024",
            "1 2",
            "1,2,3",
            "--1",
            "(-1)",
            "10\u{b2}",
            "5%",
            "$5",
            "NaN",
            "-",
        ] {
            assert_eq!(super::readings(text.as_bytes()), [None, None], "{text}");
        }
    }
}

//! The content of a column's first cells: numbers, dates, times or other texts.

use crate::table::dates::{OrderEvidence, Timestamp, begins_with_month};
use crate::table::notation::readings;
use crate::table::nulls::is_common_placeholder;
use crate::table::row::{Content, has_leading_zero, integer_part};

/// Counts of a column's cells by kind. Empty cells and placeholders such as `NA` are not counted.
#[derive(Clone, Copy, Default)]
pub(super) struct Profile {
    pub(super) cells: u64,
    integers: u64,
    numbers: u64,
    /// The number of cells with digits and a leading zero, such as postal codes.
    codes: u64,
    /// A bit for each length that a cell has, up to 63.
    lengths: u64,
    dates: u64,
    times: u64,
    /// The number of cells that sort badly as text: amounts with units, and dates in unsupported forms.
    misleading: u64,
    pub(super) date_evidence: OrderEvidence,
}

impl Profile {
    pub(super) fn add(&mut self, text: &[u8]) {
        if is_common_placeholder(text) {
            return;
        }
        self.cells += 1;
        self.lengths |= 1 << text.len().min(63);
        let has_early_digit = text.iter().take(4).any(u8::is_ascii_digit);
        if integer_part(text).is_some() {
            self.integers += 1;
            self.numbers += 1;
        } else if has_leading_zero(text) && text.iter().all(u8::is_ascii_digit) {
            self.codes += 1;
        } else if has_early_digit && readings(text) != [None, None] {
            self.numbers += 1;
        } else if matches!(text, [b'1' | b'2', _, _, _, b'-' | b'/', _, _])
            && text[..4].iter().all(u8::is_ascii_digit)
        {
            // `2011-12` may be a month or a sports season. Count it as text, which sorts correctly for both.
        } else if let Some(timestamp) = Timestamp::parse(text) {
            self.dates += u64::from(timestamp.has_date);
            self.times += u64::from(!timestamp.has_date);
            self.date_evidence.add(&timestamp);
        } else {
            let is_quarter = matches!(text, [b'Q', b'1'..=b'4', _, ..]);
            self.misleading += u64::from(
                has_early_digit && !text[0].is_ascii_alphabetic()
                    || is_quarter
                    || begins_with_month(text),
            );
        }
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            cells: self.cells + other.cells,
            integers: self.integers + other.integers,
            numbers: self.numbers + other.numbers,
            codes: self.codes + other.codes,
            lengths: self.lengths | other.lengths,
            dates: self.dates + other.dates,
            times: self.times + other.times,
            misleading: self.misleading + other.misleading,
            date_evidence: self.date_evidence.plus(other.date_evidence),
        }
    }

    pub(super) fn content(self) -> Content {
        match self.cells {
            0 => Content::Empty,
            cells if self.integers == cells => Content::Integers,
            cells if self.numbers * 2 >= cells && self.codes == 0 => Content::Numbers,
            cells if self.dates * 2 > cells => Content::Dates,
            cells if self.times * 2 > cells => Content::Times,
            _ => Content::Text,
        }
    }

    /// Returns true if most cells are numbers, numeric ids, dates or times, so `NA` must mean "missing".
    pub(super) fn is_mostly_digits(self) -> bool {
        (self.numbers + self.codes + self.dates + self.times) * 2 > self.cells
    }

    /// Returns the content of a column that is to be ordered as text; `None` if that would surprise the user.
    pub(super) fn content_as_text(self) -> Option<Content> {
        // Codes of one length, such as postal codes, have the same order as text and as numbers.
        let is_padded = self.codes > 0
            && self.integers + self.codes == self.cells
            && self.lengths.count_ones() == 1;
        if is_padded {
            return Some(Content::Codes(self.lengths.ilog2() as usize));
        }
        (self.numbers + self.dates + self.times == 0 && self.misleading * 2 <= self.cells)
            .then_some(Content::Words)
    }
}

/// Returns true for a number, a date or a time.
pub(crate) fn is_value(text: &[u8]) -> bool {
    let mut profile = Profile::default();
    text.iter().any(u8::is_ascii_digit) && {
        profile.add(text);
        profile.is_mostly_digits()
    }
}

pub(super) fn as_text_advice(column: &str) -> String {
    format!(
        "the column {column:?} would be compared letter by letter, though it seems to have numbers or dates: \
         write numbers without units and dates like 2024-01-31, name placeholders with --null, or say \
         --as-text {column:?}"
    )
}

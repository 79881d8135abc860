//! Rows of a report that are not data: totals, subtotals, units and footnotes.
//!
//! A row is judged by its own cells and by the rows after it, never by earlier rows. So the result does not
//! depend on where a file is split. Data can look like any of them, so only a flag settles such a row.

use serde_json::value::RawValue;

use crate::error::{Error, Result};
use crate::input::cells::Cells;
use crate::input::json::{self, Object};
use crate::input::read::RecordOrigin;
use crate::input::rows::Rows;
use crate::table::nulls::is_common_placeholder;
use crate::table::query::Query;

/// The words that mark a row as a total if they begin or end its label.
const LABEL_WORDS: [&str; 25] = [
    "total",
    "totals",
    "subtotal",
    "subtotals",
    "sum",
    "summe",
    "gesamt",
    "gesamtsumme",
    "gesamtergebnis",
    "insgesamt",
    "zwischensumme",
    "totale",
    "totales",
    "totaux",
    "totaal",
    "subtotaal",
    "eindtotaal",
    "totalt",
    "summa",
    "razem",
    "итого",
    "всего",
    "合計",
    "合计",
    "总计",
];
/// The words that may accompany a word like `total` in the label of a row of totals, as in `Grand Total`.
const QUALIFIERS: [&str; 8] = [
    "grand",
    "sub",
    "sous",
    "overall",
    "general",
    "général",
    "geral",
    "complessivo",
];
/// The labels of a mean. They count only at the end of a file, since elsewhere they are common as grades.
const MEANS: [&str; 5] = ["average", "mean", "durchschnitt", "mittelwert", "moyenne"];
/// The characters between the words of a label.
const SEPARATORS: [char; 5] = [' ', '-', ':', '*', '\u{a0}'];
/// The first word of a footnote.
const NOTE_WORDS: [&str; 20] = [
    "source",
    "sources",
    "note",
    "notes",
    "footnote",
    "footnotes",
    "copyright",
    "generated",
    "exported",
    "printed",
    "updated",
    "quelle",
    "quellen",
    "hinweis",
    "anmerkung",
    "stand",
    "fuente",
    "fonte",
    "nota",
    "bron",
];
/// A text with this many words is a sentence rather than a name.
const SENTENCE_WORDS: usize = 5;

/// Why a row does not look like data.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extra {
    Total,
    /// The label has other words too, as in `Oslo Total` or `Dim Sum`, or the row has other texts, as in
    /// `Total,France,1`. Even `--skip-totals` leaves it open.
    NameOrTotal,
    Footnote,
    /// A row below the header with words above columns of numbers, such as `kg`.
    Units,
}

/// Applies `--skip-totals` and `--keep-totals` to the rows of files.
pub(crate) struct Totals {
    skips: bool,
    keeps: bool,
    /// The position of the first row that was left out, and the number of such rows.
    skipped: Option<(String, u64)>,
}

impl Totals {
    pub(crate) fn new(query: &Query) -> Self {
        Self {
            skips: query.skip_totals,
            keeps: query.keep_totals,
            skipped: None,
        }
    }

    /// Returns false if the current row is left out. `width` is the table's number of columns.
    ///
    /// # Errors
    /// If the row looks like a total or a footnote, and no flag says what to do with it.
    #[cold]
    pub(crate) fn is_data(&mut self, rows: &Rows, source: &str, width: usize) -> Result<bool> {
        self.settle(classify(rows, rows.cells()?, width), &rows.origin(source))
    }

    /// Does the same for a JSON document. Its fields have no order, so any of them may hold the label.
    pub(crate) fn is_data_document(
        &mut self,
        fields: &Object<'_>,
        at: &RecordOrigin<'_>,
    ) -> Result<bool> {
        let may_be = |value: &RawValue| match value.get().as_bytes() {
            [b'"', text @ .., b'"'] => may_be_label(text) || text.starts_with(b"\\u"),
            _ => false,
        };
        if !at.is_last && !fields.iter().any(|(_, value)| may_be(value)) {
            return Ok(true);
        }
        let texts = Vec::from_iter(
            fields
                .iter()
                .filter_map(|(_, value)| json::content(value).ok()),
        );
        let texts = || texts.iter().map(|text| text.as_bytes());
        self.settle(total(texts, at.is_last), at)
    }

    pub(super) fn settle(&mut self, extra: Option<Extra>, at: &RecordOrigin<'_>) -> Result<bool> {
        let what = match extra {
            Some(Extra::Total | Extra::Footnote | Extra::Units) if self.skips => {
                self.skipped.get_or_insert_with(|| (at.to_string(), 0)).1 += 1;
                return Ok(false);
            }
            None => return Ok(true),
            Some(_) if self.keeps => return Ok(true),
            Some(Extra::Total) => "a row of totals: --skip-totals leaves",
            Some(Extra::Footnote) => "a footnote: --skip-totals leaves",
            Some(Extra::Units) => "a row of units or titles: --skip-totals leaves",
            Some(Extra::NameOrTotal) => "a name or a total: --where or --skip-bad N leaves",
        };
        Err(Error::bad_record(format!(
            "this looks like {what} such rows out, and --keep-totals reads them as data"
        )))
    }

    pub(crate) fn note(&self) -> Option<String> {
        let (first, count) = self.skipped.as_ref()?;
        Some(format!(
            "{first} is left out by --skip-totals ({count} in this task)"
        ))
    }
}

/// A fast pre-check for a total: false for nearly every other row, and cheap enough for all.
#[inline(always)]
pub(crate) fn may_have_label(cells: Cells<'_>) -> bool {
    let first = cells.get(0).text;
    let is_label_at = |at, text| may_be_label(text) && (at < 2 || is_bare_label(text));
    first.is_empty() || (cells.texts().enumerate()).any(|(at, text)| is_label_at(at, text))
}

#[inline(always)]
fn may_be_label(text: &[u8]) -> bool {
    /// For each hash of three bytes: whether one of `LABEL_WORDS` begins with them, and whether one ends with
    /// them.
    static ENDS: [[bool; 2]; 1 << 12] = {
        let (mut ends, mut at) = ([[false; 2]; 1 << 12], 0);
        while at < LABEL_WORDS.len() {
            let word = LABEL_WORDS[at].as_bytes();
            ends[hash(word.first_chunk().expect("three bytes"))][0] = true;
            ends[hash(word.last_chunk().expect("three bytes"))][1] = true;
            at += 1;
        }
        ends
    };
    /// Hashes three bytes, ignoring the bits in which Latin and Cyrillic letters differ from their capitals.
    const fn hash([a, b, c]: &[u8; 3]) -> usize {
        ((u32::from_le_bytes([*a, *b, *c, 0]) | 0x21_2020).wrapping_mul(0x9e37_79b1) >> 20) as usize
    }
    let (Some(first), Some(last)) = (text.first_chunk(), text.last_chunk()) else {
        return false;
    };
    // Rule out numbers and dates first: they are common, and one in a hundred would pass the hash test.
    if first[0].is_ascii_digit() && last[2].is_ascii_digit() {
        return false;
    }
    ENDS[hash(first)][0] || ENDS[hash(last)][1] || matches!(last[2], b':' | b'*' | b' ')
}

/// Returns whether the current row looks like a total or a footnote; `None` for data. `width` counts columns.
fn classify(rows: &Rows, cells: Cells<'_>, width: usize) -> Option<Extra> {
    if width < 2 {
        return None;
    }
    let is_last = rows.ends_with_only(|next| {
        let is_summary = |text| is_bare_label(text) || is_mean(text);
        filled(next).count() < 2
            || is_note(next, width)
            || filled(next).next().is_some_and(is_summary)
    });
    match total(|| cells.texts(), is_last) {
        None | Some(Extra::NameOrTotal) if is_last && is_note(cells, width) => {
            Some(Extra::Footnote)
        }
        extra => extra,
    }
}

/// Returns whether a row of any format looks like a total. The label is the first text or the second cell.
/// Any other cell may hold a label that has no other words.
fn total<'a, Texts: Iterator<Item = &'a [u8]>>(
    texts: impl Fn() -> Texts,
    is_last: bool,
) -> Option<Extra> {
    let leading = || texts().take(texts().take_while(|text| text.is_empty()).count().max(1) + 1);
    let has_label = leading().any(is_label);
    let is_bare = texts().any(is_bare_label)
        || is_last && texts().find(|text| !is_missing(text)).is_some_and(is_mean);
    if !(is_bare || has_label) || !texts().any(is_amount) {
        return None;
    }
    let has_no_names = texts()
        .skip(1)
        .all(|text| is_amount(text) || is_filler(text));
    match (is_bare, is_last || has_no_names) {
        (true, true) => Some(Extra::Total),
        (false, false) => None,
        _ => Some(Extra::NameOrTotal),
    }
}

fn filled(cells: Cells<'_>) -> impl Iterator<Item = &[u8]> {
    cells.texts().filter(|text| !text.is_empty())
}

fn lower_case(text: &[u8]) -> String {
    String::from_utf8_lossy(text).trim().to_lowercase()
}

fn is_missing(text: &[u8]) -> bool {
    text.is_empty() || is_common_placeholder(text)
}

fn is_filler(text: &[u8]) -> bool {
    is_missing(text) || text.eq_ignore_ascii_case(b"all") || is_label(text)
}

fn is_mean(text: &[u8]) -> bool {
    MEANS.contains(&lower_case(text).trim_matches(SEPARATORS))
}

fn is_label(text: &[u8]) -> bool {
    may_be_label(text) && {
        let text = lower_case(text);
        let mut words = text.split(SEPARATORS).filter(|word| !word.is_empty());
        [words.next(), words.next_back()]
            .iter()
            .flatten()
            .any(|word| LABEL_WORDS.contains(word))
    }
}

/// Returns true for a label like `Grand Total` or `Total (all years)`, but not for `Oslo Total`.
fn is_bare_label(text: &[u8]) -> bool {
    if !is_label(text) {
        return false;
    }
    let text = lower_case(text);
    let end = text.find(" (").unwrap_or(text.len());
    text[..end]
        .split(SEPARATORS)
        .all(|word| word.is_empty() || LABEL_WORDS.contains(&word) || QUALIFIERS.contains(&word))
}

/// Digits with at most a short unit, such as `100 %` or `EUR 5`.
fn is_amount(text: &[u8]) -> bool {
    text.iter().any(u8::is_ascii_digit)
        && text
            .iter()
            .filter(|byte| byte.is_ascii_alphabetic())
            .count()
            <= 3
}

/// Returns true if a row is a footnote. A row that holds only a name, padded with empty cells, is not one.
fn is_note(cells: Cells<'_>, width: usize) -> bool {
    let text = lower_case(cells.get(0).text);
    let (word, rest) = text.split_at(text.find([':', ' ']).unwrap_or(text.len()));
    if NOTE_WORDS.contains(&word) && (rest == ":" || rest.trim_start().starts_with(": ")) {
        return true;
    }
    let is_marked = text.starts_with(['*', '(', '[', '©', '†', '¹', '²', '³'])
        || word == "#"
        || word.ends_with(')');
    filled(cells).count() == 1
        && (cells.len() < width
            || NOTE_WORDS.contains(&word)
            || is_marked && !rest.is_empty()
            || text.starts_with('*')
            || text.contains(": ")
            || text.split_whitespace().count() >= SENTENCE_WORDS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quick_test_passes_every_label() {
        for word in LABEL_WORDS {
            for label in [
                word.to_uppercase(),
                format!("Oslo {word}:"),
                format!("{word} 2024"),
            ] {
                assert!(is_label(label.as_bytes()), "{label}");
            }
        }
    }
}

//! Rows of a report that are not data: totals, subtotals and footnotes.
//!
//! A row is judged by its own cells and by the rows after it, never by earlier rows. So the result does not
//! depend on where a file is split.

use crate::input::cells::Cells;
use crate::input::rows::Rows;
use crate::table::notation::readings;
use crate::table::nulls::is_common_placeholder;

/// A table's last row is almost surely a row of totals if it has one of these labels and an empty cell.
const CLEAR_LABELS: [&str; 8] = [
    "total",
    "totals",
    "grand total",
    "sum",
    "summe",
    "gesamt",
    "totale",
    "totaal",
];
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
    /// Surely a total: the row has a label like `Total`, numbers and an empty cell. Only footnotes follow.
    ClearTotal,
    /// Probably a row of totals, but it could also be a data row for a company named Total.
    LikelyTotal,
    /// The label has other words too, as in `Oslo Total` or `Dim Sum`, so it may be a name. The row is kept.
    NameOrTotal,
    Footnote,
}

/// A fast pre-check for a total's label: false for nearly every other text, and cheap enough for every row.
#[inline(always)]
pub(super) fn may_be_label(text: &[u8]) -> bool {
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
pub(super) fn classify(rows: &Rows, cells: Cells<'_>, width: usize) -> Option<Extra> {
    if width < 2 {
        return None;
    }
    let only_notes_follow =
        || rows.ends_with_only(|next| filled(next).count() < 2 || is_note(next, width));
    if is_total(cells, is_bare_label) {
        let is_clear = has_clear_label(cells)
            && filled(cells).count() < width
            && rows.ends_with_only(|next| next.is_blank() || is_note(next, width));
        return Some(if is_clear {
            Extra::ClearTotal
        } else {
            Extra::LikelyTotal
        });
    }
    if rows.is_near_end() && is_note(cells, width) && only_notes_follow() {
        return Some(Extra::Footnote);
    }
    is_total(cells, is_label).then_some(Extra::NameOrTotal)
}

fn filled(cells: Cells<'_>) -> impl Iterator<Item = &[u8]> {
    cells.texts().filter(|text| !text.is_empty())
}

fn lower_case(text: &[u8]) -> String {
    String::from_utf8_lossy(text).trim().to_lowercase()
}

/// Returns true if a row has a label like `Total`, followed only by amounts and fillers such as `NA`. The
/// label must be in the first non-empty cell or in the second cell.
fn is_total(cells: Cells<'_>, accepts_label: fn(&[u8]) -> bool) -> bool {
    let first = cells.texts().take_while(|text| text.is_empty()).count();
    [first, 1].into_iter().any(|at| {
        let rest = || cells.texts().skip(at + 1);
        let is_filler = |text: &[u8]| {
            text.is_empty()
                || is_common_placeholder(text)
                || text.eq_ignore_ascii_case(b"all")
                || is_label(text)
        };
        accepts_label(cells.get(at).text)
            && rest().any(is_amount)
            && rest().all(|text| is_amount(text) || is_filler(text))
    })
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

fn has_clear_label(cells: Cells<'_>) -> bool {
    let mut texts = filled(cells);
    let label = lower_case(texts.next().unwrap_or_default());
    CLEAR_LABELS.contains(&label.trim_end_matches([':', ' ']))
        && texts.all(|text| readings(text) != [None, None])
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

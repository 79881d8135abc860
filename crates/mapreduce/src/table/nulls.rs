//! Placeholders for a missing value, such as `NA` or `-`.
//!
//! The common placeholders count only among numbers, dates and times: in a column of countries, `NA` is
//! Namibia.

use serde::{Deserialize, Serialize};

/// The placeholders that spreadsheets, databases and statistics programs write, in any letter case.
const COMMON: [&str; 25] = [
    "na", "n/a", "n.a.", "#n/a", "<na>", "#nv", "k.a.", "nan", "nat", "null", "(null)", "\\n",
    "nil", "none", "-", "--", "\u{2013}", "\u{2014}", "\u{2212}", ".", "..", "...", "\u{2026}",
    ":", "?",
];

/// MySQL's missing date. A time may follow it.
const ZERO_DATE: &[u8] = b"0000-00-00";

pub(crate) fn is_common_placeholder(text: &[u8]) -> bool {
    let text = text.trim_ascii();
    text.starts_with(ZERO_DATE)
        || COMMON
            .iter()
            .any(|word| text.eq_ignore_ascii_case(word.as_bytes()))
}

/// The texts that count as empty cells in one column.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(super) struct Nulls {
    /// Whether the common placeholders, such as `NA` and `NULL`, count as empty.
    pub(super) common: bool,
    /// The texts that `--null` names as placeholders for a missing value.
    pub(super) named: Vec<String>,
}

impl Nulls {
    pub(super) fn is_empty(&self) -> bool {
        !self.common && self.named.is_empty()
    }

    /// A fast pre-check for a placeholder: false for nearly every value, and cheap enough for every cell.
    #[inline(always)]
    pub(super) fn may_contain(&self, text: &[u8]) -> bool {
        self.common && (!matches!(text, [] | [.., b'0'..=b'9']) || text.starts_with(ZERO_DATE))
            || !self.named.is_empty()
    }

    #[cold]
    pub(super) fn contains(&self, text: &[u8]) -> bool {
        let is_named = |name: &String| name.as_bytes() == text.trim_ascii();
        self.named.iter().any(is_named) || self.common && is_common_placeholder(text)
    }
}

//! The cells of one row, whichever format the row came from.

use crate::table::output::needs_apostrophe;

/// How a cell was written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CellKind {
    /// A cell of CSV without quotes. The spaces around it are not part of its text.
    Unquoted,
    /// A cell of CSV in quotes.
    Quoted,
    /// A cell whose text is used unchanged, such as a field of a Redis hash.
    Exact,
    JsonString,
    /// A number, boolean, array or object, as JSON.
    JsonLiteral,
}

/// The position of a cell in the bytes of its row.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    pub(crate) start: usize,
    pub(crate) end: usize,
    pub(crate) kind: CellKind,
}

/// A table cell. Empty text stands for NULL.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cell<'a> {
    pub(crate) text: &'a [u8],
    pub(crate) kind: CellKind,
}

impl<'a> Cell<'a> {
    pub(crate) fn exact(text: &'a [u8]) -> Self {
        Self {
            text,
            kind: CellKind::Exact,
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Cells<'a> {
    pub(crate) bytes: &'a [u8],
    pub(crate) spans: &'a [Span],
}

impl<'a> Cells<'a> {
    pub(crate) fn len(self) -> usize {
        self.spans.len()
    }

    /// Returns the cell at `index`. A cell beyond the end of the row is empty.
    #[inline(always)]
    pub(crate) fn get(self, index: usize) -> Cell<'a> {
        let Some(&Span { start, end, kind }) = self.spans.get(index) else {
            return Cell::exact(&[]);
        };
        let text = match &self.bytes[start..end] {
            text @ ([..=b'\'', ..] | [.., ..=b' ']) => text_of(text, kind),
            text => text,
        };
        Cell { text, kind }
    }

    pub(crate) fn texts(self) -> impl Iterator<Item = &'a [u8]> {
        (0..self.len()).map(move |index| self.get(index).text)
    }

    pub(crate) fn to_strings(self) -> Vec<String> {
        self.texts()
            .map(|text| String::from_utf8_lossy(text).trim().to_owned())
            .collect()
    }

    pub(crate) fn is_blank(self) -> bool {
        self.texts().all(<[u8]>::is_empty)
    }
}

/// Strips from a cell of CSV what is not its text: spaces outside quotes, and the apostrophe with which a job
/// keeps spreadsheets from running the cell as a formula.
#[inline]
fn text_of(written: &[u8], kind: CellKind) -> &[u8] {
    let text = match kind {
        CellKind::Unquoted => written.trim_ascii(),
        CellKind::Quoted => written,
        _ => return written,
    };
    text.strip_prefix(b"'")
        .filter(|rest| needs_apostrophe(rest))
        .unwrap_or(text)
}

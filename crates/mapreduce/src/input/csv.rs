//! The syntax of one row of CSV.
//!
//! Most rows need no unquoting: their cells lie between separators, at most in a pair of quotes. Such a row
//! is cut in place. In all other rows `csv_core` reads the quoted cells.
//!
//! Two rules come on top of that parser. Spaces may stand around the quotes, as people type them. And other
//! text behind a closing quote is an error, because a stray quote would otherwise swallow the rows up to the
//! next quote without a word. But many programs quote nothing between tabs or bars, so there a cell like
//! `"Big" Joe` is read as it stands: its quotes close within the cell, and can swallow nothing.

use csv_core::{ReadFieldResult, Reader, ReaderBuilder, Terminator};

use crate::input::cells::{CellKind, Cells, Span};

/// The number of bytes that the CSV parser scans at once: one for each bit of a 64-bit mask.
const BLOCK_BYTES: usize = 64;

/// Why no CSV row could be parsed from the start of a buffer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NoRow {
    /// The row continues beyond the bytes. At the end of a file, that means an unclosed quote.
    Incomplete,
    TextAfterQuote,
}

pub(crate) struct Parser {
    separator: u8,
    quoted: Reader,
    spans: Vec<Span>,
    /// A buffer for the cells' text with the quoting removed. Unused if cells can point into the input bytes.
    copy: Vec<u8>,
    is_in_place: bool,
}

/// Returns true if a cell's leading quote may be literal text: tables with this separator are rarely quoted.
fn allows_bare_quotes(separator: u8) -> bool {
    matches!(separator, b'\t' | b'|')
}

impl Parser {
    pub(crate) fn new(separator: u8) -> Self {
        Self {
            separator,
            quoted: ReaderBuilder::new()
                .delimiter(separator)
                .terminator(Terminator::Any(b'\n'))
                .build(),
            spans: Vec::new(),
            copy: Vec::new(),
            is_in_place: false,
        }
    }

    pub(crate) fn separator(&self) -> u8 {
        self.separator
    }

    /// Returns the cells of the most recently parsed row. `bytes` must begin with that row.
    #[inline]
    pub(crate) fn cells<'a>(&'a self, bytes: &'a [u8]) -> Cells<'a> {
        let bytes = if self.is_in_place { bytes } else { &self.copy };
        Cells {
            bytes,
            spans: &self.spans,
        }
    }

    /// Reads the first row if it is one line that needs no unquoting. Returns its length with the line end.
    #[inline]
    pub(crate) fn cut_in_place(&mut self, bytes: &[u8]) -> Option<usize> {
        let separator = self.separator;
        // This fast path cannot treat several spaces as one separator, so leave them to the full parser.
        if separator == b' ' {
            return None;
        }
        self.spans.clear();
        self.is_in_place = true;
        let (mut start, mut quotes) = (0, 0);
        for (number, block) in bytes.as_chunks::<BLOCK_BYTES>().0.iter().enumerate() {
            let mut mask = syntax_mask(block, separator);
            while mask != 0 {
                let bit = mask.trailing_zeros() as usize;
                let (byte, end) = (block[bit], number * BLOCK_BYTES + bit);
                mask &= mask - 1;
                if byte == b'"' {
                    quotes += 1;
                    continue;
                }
                if quotes == 0 {
                    self.spans.push(Span {
                        start,
                        end,
                        kind: CellKind::Unquoted,
                    });
                } else if quotes == 1 && byte == separator {
                    continue;
                } else {
                    let end = end - usize::from(bytes[end - 1] == b'\r');
                    if quotes != 2 || bytes[start] != b'"' || bytes[end - 1] != b'"' {
                        return None;
                    }
                    self.spans.push(Span {
                        start: start + 1,
                        end: end - 1,
                        kind: CellKind::Quoted,
                    });
                }
                (start, quotes) = (end + 1, 0);
                if byte == b'\n' {
                    return Some(start);
                }
            }
        }
        None
    }

    /// Reads the first row, and returns its length with the line end. `is_end` says that the file ends
    /// with `bytes`.
    pub(crate) fn parse(&mut self, bytes: &[u8], is_end: bool) -> Result<usize, NoRow> {
        self.spans.clear();
        self.copy.clear();
        self.is_in_place = false;
        let mut at = 0;
        loop {
            at += bytes[at..].iter().take_while(|byte| **byte == b' ').count();
            let (rest, start) = (&bytes[at..], self.copy.len());
            let kind = if rest.starts_with(b"\"") && !self.has_literal_quotes(rest) {
                at += self.unquote(rest, is_end)?;
                CellKind::Quoted
            } else {
                let len = memchr::memchr2(self.separator, b'\n', rest).unwrap_or(rest.len());
                self.copy.extend_from_slice(&rest[..len]);
                at += len;
                CellKind::Unquoted
            };
            self.spans.push(Span {
                start,
                end: self.copy.len(),
                kind,
            });
            match bytes.get(at) {
                Some(b'\n') => return Ok(at + 1),
                Some(_) => at += 1,
                None if is_end => return Ok(at),
                None => return Err(NoRow::Incomplete),
            }
        }
    }

    /// Returns true if the `"` that begins this cell is literal text, and does not open a quoted cell.
    fn has_literal_quotes(&self, bytes: &[u8]) -> bool {
        if !allows_bare_quotes(self.separator) {
            return false;
        }
        let len = memchr::memchr2(self.separator, b'\n', bytes).unwrap_or(bytes.len());
        let mut rest = bytes[1..len].trim_ascii_end();
        loop {
            rest = match rest {
                [] | [b'"'] => return false,
                [b'"', b'"', rest @ ..] => rest,
                [b'"', ..] => return true,
                [_, rest @ ..] => rest,
            };
        }
    }

    /// Copies the text of a quoted cell, and returns the length of the cell without its separator.
    fn unquote(&mut self, bytes: &[u8], is_end: bool) -> Result<usize, NoRow> {
        memchr::memchr(b'"', &bytes[1..]).ok_or(NoRow::Incomplete)?;
        self.quoted.reset();
        let (start, mut len, mut part) = (self.copy.len(), 0, [0; 128]);
        while len < bytes.len() {
            let (result, read, written) = self.quoted.read_field(&bytes[len..], &mut part);
            self.copy.extend_from_slice(&part[..written]);
            len += read;
            if matches!(result, ReadFieldResult::Field { .. }) {
                len -= 1;
                break;
            }
        }
        if len == bytes.len() && !is_end {
            return Err(NoRow::Incomplete);
        }
        let written = bytes[..len].trim_ascii_end();
        self.copy.truncate(self.copy.len() - (len - written.len()));
        // Check the quoting by length: a valid cell is its text, with each quote doubled, inside two quotes.
        let text = &self.copy[start..];
        let quotes = memchr::memchr_iter(b'"', text).count();
        if written.ends_with(b"\"") && written.len() == text.len() + quotes + 2 {
            Ok(len)
        } else {
            Err(NoRow::TextAfterQuote)
        }
    }
}

/// Returns a mask with a bit set for each separator, quote and line feed in `block`. The comparisons compile
/// to SIMD instructions. A multiplication then packs each eight results into one byte.
#[inline]
fn syntax_mask(block: &[u8; BLOCK_BYTES], separator: u8) -> u64 {
    let mut flags = [0; BLOCK_BYTES];
    for (flag, &byte) in flags.iter_mut().zip(block) {
        *flag = u8::from(byte == separator) | u8::from(byte == b'"') | u8::from(byte == b'\n');
    }
    let mut mask = 0;
    for (number, eight) in flags.as_chunks::<8>().0.iter().enumerate() {
        mask |=
            u64::from_le_bytes(*eight).wrapping_mul(0x0102_0408_1020_4080) >> 56 << (8 * number);
    }
    mask
}

pub(crate) fn split_line(line: &[u8], separator: u8) -> Option<Vec<String>> {
    let mut parser = Parser::new(separator);
    parser.parse(line, true).ok()?;
    Some(parser.cells(line).to_strings())
}

#[cfg(test)]
mod tests {
    use kvorum_base::Prng;

    use super::*;

    #[test]
    fn quotes_are_read_as_people_write_them() {
        let cells = split_line(b"5\" disk, \"a, \"\"b\"\"\" ,\"x\ny\",\r\n", b',');
        assert_eq!(cells.expect("a row"), ["5\" disk", "a, \"b\"", "x\ny", ""]);
        for wrong in ["\"", "\"a", "\"a\"\"", "\"a\"b", "\"a\"b\"", "\"a\" \"b\""] {
            assert_eq!(split_line(wrong.as_bytes(), b','), None, "{wrong}");
        }
    }

    #[test]
    fn a_row_that_is_cut_in_place_has_the_cells_of_the_parser() {
        let (mut prng, mut compared) = (Prng::new(3), 0);
        let (mut fast, mut full) = (Parser::new(b','), Parser::new(b','));
        let parts = [
            "a",
            "some longer text",
            ",",
            ",",
            ",\"x,y\",",
            "\"",
            "\"\"",
            " ",
            "\r",
            "\n",
        ];
        for _ in 0..10_000 {
            let text: String = (0..60)
                .map(|_| *prng.pick(&parts).expect("a part"))
                .collect();
            let bytes = text.as_bytes();
            if let Some(len) = fast.cut_in_place(bytes) {
                assert_eq!(full.parse(bytes, true), Ok(len), "{text:?}");
                assert!(
                    fast.cells(bytes).texts().eq(full.cells(bytes).texts()),
                    "{text:?}"
                );
                compared += 1;
            }
        }
        assert!(compared > 2000, "{compared}");
    }
}

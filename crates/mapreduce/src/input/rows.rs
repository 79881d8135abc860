//! Reads the rows of a piece (a byte range) of a CSV file.
//!
//! A quoted cell may hold line ends, so a piece in the middle of a file cannot just begin at a line. It
//! finds its first row without a guess, and nearly always without reading what comes before:
//!
//! 1. A row with wrong quotes is a bad record of one line, and the next line begins a row. So each line
//!    either begins a row, or continues a quoted cell of a correct row.
//! 2. The reader takes a line at the border and tries both. If the line is no correct continuation, it
//!    begins a row. [`MULTILINE_BYTES_MAX`] bounds that try in a file without quotes.
//! 3. If both tries reach the same first row after the border, it does not matter which was right.
//! 4. Otherwise the reader repeats this from an earlier line, at the worst from the first row of the file.

use std::io::{self, Read};

use crate::error::{Error, Result};
use crate::input::cells::Cells;
use crate::input::csv::{NoRow, Parser};
use crate::input::format::Dialect;
use crate::input::kind::MARK;
use crate::input::read::{self, RecordOrigin};
use crate::input::source::{self, failure};
use crate::input::split::{Chunk, Packing};
use crate::input::window::Window;

/// The size limit of a CSV row that spans several lines. A longer one is reported as an unclosed quote.
pub(crate) const MULTILINE_BYTES_MAX: usize = 4 << 20;
/// The bytes after a row that are kept in memory, to tell whether only footnotes follow.
const LOOKAHEAD_BYTES: usize = 4 << 10;
/// The bytes of one read: few enough to stay in the CPU cache until they are parsed.
const READ_BYTES: usize = 128 << 10;

const UNCLOSED: &str = "a quote is not closed within 4 MiB: write a quote inside quotes twice";
const TEXT_AFTER_QUOTE: &str = "a quote is not closed, or text follows a closing quote: write a quote \
                                inside quotes twice, or see --separator";
const TOO_LONG: &str = "a line is longer than a quarter of the memory limit";

/// A cursor over the rows of a CSV file. The buffer `window` begins with the current row.
pub(crate) struct Rows {
    window: Window,
    parser: Parser,
    keeps_marks: bool,
    /// The number of bytes, and of lines, in the current row.
    len: usize,
    lines: u64,
    /// The line number at which the current row begins; `None` if the reading began mid-file.
    line: Option<u64>,
    /// Why the current row is a bad record.
    fault: Option<&'static str>,
}

impl Rows {
    /// Creates a cursor. `reader` must be at `offset` of its file, where a row begins.
    pub(crate) fn new(
        reader: Box<dyn Read>,
        offset: u64,
        separator: u8,
        memory_bytes: usize,
    ) -> Self {
        let bytes_max = (memory_bytes / 4).max(MULTILINE_BYTES_MAX + 2 * LOOKAHEAD_BYTES);
        Self {
            window: Window::new(reader, offset, READ_BYTES, bytes_max),
            parser: Parser::new(separator),
            keeps_marks: false,
            len: 0,
            lines: 0,
            line: (offset == 0).then_some(1),
            fault: None,
        }
    }

    /// Goes to the next row, if one begins before the offset `end`.
    #[inline(always)]
    pub(crate) fn advance(&mut self, end: u64) -> io::Result<bool> {
        match self.fault.take() {
            Some(_) => self.window.skip_line()?,
            None => self.window.consume(self.len),
        }
        self.line = self.line.map(|line| line + self.lines);
        (self.len, self.lines) = (0, 0);
        if self.window.offset() >= end {
            return Ok(false);
        }
        let bytes = self.window.unread();
        if !bytes.starts_with(MARK)
            && let Some(len) = self
                .parser
                .cut_in_place(&bytes[..bytes.len().saturating_sub(LOOKAHEAD_BYTES)])
        {
            (self.len, self.lines) = (len, 1);
            return Ok(true);
        }
        self.parse()
    }

    fn parse(&mut self) -> io::Result<bool> {
        let fault = loop {
            let (bytes, is_end) = (self.window.unread(), self.window.is_at_end());
            if bytes.is_empty() && is_end {
                return Ok(false);
            }
            let row = bytes
                .strip_prefix(MARK)
                .filter(|_| !self.keeps_marks)
                .unwrap_or(bytes);
            match self.parser.parse(row, is_end) {
                Ok(len)
                    if is_end || len + LOOKAHEAD_BYTES <= row.len() || self.window.is_full() =>
                {
                    self.len = bytes.len() - row.len() + len;
                    self.lines =
                        1 + memchr::memchr_iter(b'\n', &bytes[..self.len - 1]).count() as u64;
                    if self.lines > 1 && self.len > MULTILINE_BYTES_MAX {
                        break UNCLOSED;
                    }
                    return Ok(true);
                }
                Err(NoRow::TextAfterQuote) => break TEXT_AFTER_QUOTE,
                Err(NoRow::Incomplete)
                    if is_end || (bytes.len() > MULTILINE_BYTES_MAX && bytes.contains(&b'\n')) =>
                {
                    break UNCLOSED;
                }
                Err(NoRow::Incomplete) if self.window.is_full() => break TOO_LONG,
                Ok(_) | Err(NoRow::Incomplete) => self.window.read_ahead()?,
            }
        };
        let bytes = self.window.unread();
        self.len = memchr::memchr(b'\n', bytes).unwrap_or(bytes.len());
        (self.lines, self.fault) = (1, Some(fault));
        Ok(true)
    }

    fn skip_to(&mut self, offset: u64) -> io::Result<u64> {
        while self.advance(offset)? {}
        Ok(self.window.offset())
    }

    #[inline(always)]
    pub(crate) fn cells(&self) -> Result<Cells<'_>> {
        match self.fault {
            Some(fault) => Err(Error::bad_record(fault)),
            None => Ok(self.parser.cells(self.window.unread())),
        }
    }

    pub(crate) fn origin<'a>(&'a self, source: &'a str) -> RecordOrigin<'a> {
        let text = &self.window.unread()[..self.len];
        RecordOrigin {
            source,
            offset: self.window.offset(),
            line: self.line,
            text: read::clean(text.strip_suffix(b"\n").unwrap_or(text)),
            is_last: false,
        }
    }

    pub(crate) fn end(&self) -> u64 {
        self.window.offset() + self.len as u64
    }

    #[inline]
    pub(crate) fn is_near_end(&self) -> bool {
        self.window.is_at_end() && self.window.unread().len() - self.len < LOOKAHEAD_BYTES
    }

    /// Returns true if the end of the file is near, and `passes` accepts all remaining rows.
    pub(crate) fn ends_with_only(&self, passes: impl Fn(Cells<'_>) -> bool) -> bool {
        if !self.is_near_end() {
            return false;
        }
        let mut parser = Parser::new(self.parser.separator());
        let mut rest = &self.window.unread()[self.len..];
        while !rest.is_empty() {
            match parser.parse(rest, true) {
                Ok(len) if passes(parser.cells(rest)) => rest = &rest[len..],
                _ => return false,
            }
        }
        true
    }
}

/// Describes the data rows of a CSV file: how to parse them, and where they begin.
pub(crate) struct Body<'a> {
    pub(crate) dialect: &'a Dialect,
    pub(crate) separator: u8,
    /// The offset after the header.
    pub(crate) start: u64,
}

impl Body<'_> {
    /// Calls `each` for every row that begins in this chunk of a file. Returns how many bytes were read.
    pub(crate) fn read(
        &self,
        chunk: &Chunk,
        memory_bytes: usize,
        mut each: impl FnMut(&Rows) -> Result<()>,
    ) -> Result<u64> {
        let failed = |offset, error| failure(&chunk.name(), offset, error);
        let (reader, from): (Box<dyn Read>, _) = if chunk.start == 0 {
            (read::open(chunk, self.dialect)?, 0)
        } else {
            let from = self
                .first_row(chunk)
                .map_err(|error| failed(chunk.start, error))?;
            (source::open(chunk, from, chunk.end)?, from)
        };
        let mut rows = self.rows(reader, from, memory_bytes);
        while rows.end() < self.start
            && !(rows.window.is_at_end() && rows.window.unread().is_empty())
        {
            rows.window.skip_line().map_err(|error| failed(0, error))?;
            rows.lines += 1;
        }
        let end = if chunk.packing == Packing::Plain {
            chunk.end
        } else {
            u64::MAX
        };
        while rows
            .advance(end)
            .map_err(|error| failed(rows.end(), error))?
        {
            each(&rows)?;
        }
        Ok(rows.end() - from)
    }

    fn rows(&self, reader: Box<dyn Read>, offset: u64, memory_bytes: usize) -> Rows {
        Rows {
            keeps_marks: self.dialect.is_bytes(),
            ..Rows::new(reader, offset, self.separator, memory_bytes)
        }
    }

    /// Returns the offset of the first row that begins at or after `chunk.start`.
    fn first_row(&self, chunk: &Chunk) -> io::Result<u64> {
        let border = chunk.start;
        let open = |from, until| source::open(chunk, from, until).map_err(io::Error::other);
        let mut back = 0;
        while self.start + back < border {
            let from = border - back - 1;
            let mut outside = self.rows(open(from, border)?, from, 0);
            outside.window.skip_line()?;
            let line = outside.end();
            let first = outside.skip_to(border)?;
            let continued = b"\"".chain(open(line, border + MULTILINE_BYTES_MAX as u64)?);
            let mut inside = self.rows(Box::new(continued), line - 1, 0);
            inside.advance(u64::MAX)?;
            if inside.fault.is_some() || inside.skip_to(border)? == first {
                return Ok(first);
            }
            back = (back * 8).max(64);
        }
        self.rows(open(self.start, border)?, self.start, 0)
            .skip_to(border)
    }
}

#[cfg(test)]
mod tests {
    use kvorum_base::Prng;

    use super::*;

    /// Reads `text` in chunks of `chunk_bytes`. Returns each row's offset, with its cells unless it is bad.
    fn read(text: &str, chunk_bytes: usize) -> Vec<(u64, Option<Vec<String>>)> {
        let path = tempfile::NamedTempFile::new()
            .expect("a file")
            .into_temp_path();
        std::fs::write(&path, text).expect("a file");
        let body = Body {
            dialect: &Dialect::default(),
            separator: if text.contains('\t') { b'\t' } else { b',' },
            start: 0,
        };
        let (mut found, mut bytes) = (Vec::new(), 0);
        for start in (0..text.len()).step_by(chunk_bytes) {
            let mut chunk = Chunk::plain(
                path.to_path_buf(),
                text.len().min(start + chunk_bytes) as u64,
            );
            chunk.start = start as u64;
            let read = body.read(&chunk, 64 << 20, |rows| {
                found.push((
                    rows.origin("").offset,
                    rows.cells().ok().map(Cells::to_strings),
                ));
                Ok(())
            });
            bytes += read.expect("rows");
        }
        assert_eq!(bytes, text.len() as u64);
        found
    }

    #[test]
    fn wherever_a_file_is_cut_its_rows_are_the_same() {
        let mut prng = Prng::new(7);
        // The first two fragments are valid CSV both inside and outside of a quoted cell.
        let parts = [
            "\"\n\"\n",
            "\",\n,\",",
            "\n",
            "a,b\n",
            ",\"a\n1,2\nb\",",
            "\"\"",
            "\"",
            " ",
            "\r\n",
        ];
        for case in 0..90 {
            let parts = &parts[..=case % parts.len()];
            let text: String = (0..50)
                .map(|_| *prng.pick(parts).expect("a part"))
                .collect();
            let text = text.replace(',', [",", "\t"][case % 2]);
            let whole = read(&text, text.len());
            for chunk_bytes in [3, 41] {
                assert_eq!(read(&text, chunk_bytes), whole, "{text:?}");
            }
        }
    }

    #[test]
    fn a_quote_that_is_closed_too_late_spoils_one_line() {
        let line = "x".repeat(1 << 20) + "\n";
        for (lines, expected) in [(3, vec![true]), (4, vec![false, true, true, true, true])] {
            let text = format!("\"{}end\"\n", line.repeat(lines));
            let rows = read(&text, 2 << 20);
            assert_eq!(
                rows.iter()
                    .map(|(_, cells)| cells.is_some())
                    .collect::<Vec<_>>(),
                expected
            );
        }
    }
}

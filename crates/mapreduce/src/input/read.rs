//! Reading the records of a split.
//!
//! A piece that starts in the middle of a file starts one byte earlier and drops everything up to the first
//! line end: then a line that begins exactly at the piece's start is kept, and each line belongs to exactly
//! one piece. The last line of a piece may reach into the next one.

use std::fmt;
use std::io::{BufRead, BufReader, Read};

use encoding_rs::Encoding;

use crate::error::{Error, Result, excerpt};
use crate::function::Record;
use crate::input::csv::split_line;
use crate::input::format::{Cutter, Dialect, Format};
use crate::input::kind::MARK;
use crate::input::rows::Body;
use crate::input::source::{self, failure};
use crate::input::split::{Chunk, Packing, Split};
use crate::input::window::Window;
use crate::input::{archive, decode, documents};
use crate::keys;
use crate::number::Number;
use crate::table::totals::may_have_label;

/// The maximum bytes of one read.
const READ_BYTES_MAX: usize = 1 << 20;
const READ_BYTES_MIN: usize = 64 << 10;

/// The position of a record in its input, and its raw text.
#[derive(Clone, Copy)]
pub(crate) struct RecordOrigin<'a> {
    pub(crate) source: &'a str,
    pub(crate) offset: u64,
    /// The line number, from 1. Unknown in a chunk that begins in the middle of its file.
    pub(crate) line: Option<u64>,
    pub(crate) text: &'a [u8],
    /// True for the last line or JSON document of a file.
    pub(crate) is_last: bool,
}

impl<'a> RecordOrigin<'a> {
    /// Creates the origin of a record that is a whole file or a whole Redis value.
    pub(crate) fn whole(source: &'a str, text: &'a [u8]) -> Self {
        Self {
            source,
            offset: 0,
            line: None,
            text,
            is_last: false,
        }
    }

    pub(crate) fn record(&self, key: &'a [u8], value: &'a [u8]) -> Record<'a> {
        Record {
            source: self.source,
            offset: self.offset,
            key,
            value,
        }
    }
}

impl fmt::Display for RecordOrigin<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (source, text) = (self.source.replace('\n', "\\n"), excerpt(self.text));
        match self.line {
            Some(line) => write!(f, "{source}, line {line}: {text}"),
            None => write!(f, "{source}, byte {}: {text}", self.offset),
        }
    }
}

/// A callback for each record, or for the error of an unreadable one. An error that it returns ends the
/// reading.
pub(crate) type EachRecord<'a> =
    dyn FnMut(&RecordOrigin<'_>, Result<Record<'_>>) -> Result<()> + 'a;

/// Calls `each` for every record of a map task's input, in order. Returns how many decoded bytes were read. A
/// record larger than half of `memory_bytes` is an error.
pub(crate) fn records(
    split: &Split,
    cutter: &mut Cutter,
    memory_bytes: usize,
    each: &mut EachRecord<'_>,
) -> Result<u64> {
    let mut bytes = 0;
    for chunk in &split.0 {
        let is_file = !keys::url::is_url(&chunk.path);
        let needs_text_keys = is_file && cutter.needs_text_keys;
        let each: &mut EachRecord<'_> = if needs_text_keys || chunk.notation.is_some() {
            &mut |at, record| {
                each(
                    at,
                    record.and_then(|record| checked(record, chunk, needs_text_keys)),
                )
            }
        } else {
            &mut *each
        };
        bytes += match (cutter.format, cutter.dialect.separator) {
            _ if !is_file => keys::read::records(chunk, memory_bytes / 2, cutter, each)?,
            (Format::Kv, Some(separator)) => rows(chunk, separator, memory_bytes, cutter, each)?,
            (Format::Whole, _) => whole_file(chunk, memory_bytes / 2, cutter, each)?,
            (Format::Json, _) => documents::read(chunk, memory_bytes, cutter, each)?,
            _ => lines(
                chunk,
                open(chunk, &cutter.dialect)?,
                memory_bytes,
                cutter,
                each,
            )?,
        };
    }
    Ok(bytes)
}

/// Fails if `count`, `sum` or their like would misread a record.
fn checked<'a>(record: Record<'a>, chunk: &Chunk, needs_text_key: bool) -> Result<Record<'a>> {
    if needs_text_key && !record.key.is_ascii() {
        decode::utf8(record.key)?;
    }
    // The app reports a value that is no number.
    if let Some(notation) = chunk.notation
        && let Err(doubt) = notation.read(record.value.trim_ascii())
        && Number::of_input(record.value).is_ok()
    {
        return Err(Error::bad_record(format!(
            "{doubt} (only --app group has --decimal comma)"
        )));
    }
    Ok(record)
}

pub(crate) fn open(chunk: &Chunk, dialect: &Dialect) -> Result<Box<dyn Read>> {
    let bytes: Box<dyn Read> = match &chunk.member {
        Some(member) => archive::open(chunk, member)?,
        None => source::open(chunk, chunk.start.saturating_sub(1), chunk.end)?,
    };
    if chunk.packing == Packing::Plain {
        return Ok(bytes);
    }
    let name = chunk.name();
    decode::content(bytes, &name, dialect).map_err(|error| failure(&name, 0, error))
}

/// Returns the offset of the first line after a file's header, and the header's last non-blank line. Reads
/// from the file's start, even if `chunk` begins later. If all header lines are blank, the first non-blank
/// line is taken as part of the header.
pub(crate) fn header(chunk: &Chunk, cutter: &Cutter) -> Result<(u64, Vec<u8>)> {
    let dialect = &cutter.dialect;
    let Some(lines @ 1..) = dialect.header else {
        return Ok((0, Vec::new()));
    };
    let mut front = chunk.clone();
    if chunk.packing == Packing::Plain {
        (front.start, front.end) = (0, 0);
    }
    let (mut text, mut end) = (BufReader::new(open(&front, dialect)?), 0);
    let (mut left, mut titles) = (lines, Vec::new());
    while left > 0 || titles.is_empty() {
        let failed = |error| failure(&chunk.name(), end, error);
        let mut line = Vec::new();
        let mut len = text
            .by_ref()
            .take(READ_BYTES_MIN as u64)
            .read_until(b'\n', &mut line)
            .map_err(failed)?;
        if len == 0 {
            break;
        } else if !line.ends_with(b"\n") {
            len += text.skip_until(b'\n').map_err(failed)?;
        }
        let line = clean(&line);
        if !line.trim_ascii().is_empty() && !cutter.is_blank(line) {
            titles = line.to_vec();
        }
        left = left.saturating_sub(1);
        end += len as u64;
    }
    Ok((end, titles))
}

/// Strips trailing carriage returns and a byte order mark from a line. Files that were joined by `cat` have
/// marks in front of later lines too.
pub(crate) fn clean(line: &[u8]) -> &[u8] {
    let ([0xef, 0xbb, 0xbf, line @ ..] | line) = line;
    let mut line = line;
    while let [rest @ .., b'\r'] = line {
        line = rest;
    }
    line
}

fn whole_file(
    chunk: &Chunk,
    bytes_max: usize,
    cutter: &mut Cutter,
    each: &mut EachRecord<'_>,
) -> Result<u64> {
    let mut content = Vec::new();
    let source = &chunk.name();
    let read = open(chunk, &cutter.dialect)?
        .take(bytes_max as u64 + 1)
        .read_to_end(&mut content);
    let read = read.map_err(|error| failure(source, content.len() as u64, error))?;
    if read > bytes_max {
        let reason =
            format!("{source} does not fit into half of the memory limit, {bytes_max} bytes");
        each(
            &RecordOrigin::whole(source, &content),
            Err(Error::bad_record(reason)),
        )?;
        return Ok(read as u64);
    }
    let mut text = &content[..];
    if !cutter.dialect.is_bytes() {
        // Replace each CR LF by a single line feed.
        content.dedup_by(|byte, before| {
            let is_end = (*before, *byte) == (b'\r', b'\n');
            if is_end {
                *before = b'\n';
            }
            is_end
        });
        text = content.strip_prefix(MARK).unwrap_or(&content);
    }
    let at = RecordOrigin::whole(source, text);
    each(&at, cutter.check_text(text).map(|()| at.record(&[], text)))?;
    Ok(read as u64)
}

fn rows(
    chunk: &Chunk,
    separator: u8,
    memory_bytes: usize,
    cutter: &mut Cutter,
    each: &mut EachRecord<'_>,
) -> Result<u64> {
    let (source, dialect) = (&chunk.name(), &cutter.dialect.clone());
    let (start, titles) = header(chunk, cutter)?;
    // With an odd number of quotes, this line is only the end of the header.
    let is_whole = memchr::memchr_iter(b'"', &titles).count().is_multiple_of(2);
    let width = split_line(&titles, separator)
        .filter(|_| is_whole)
        .map_or(0, |titles| titles.len());
    let body = Body {
        dialect,
        separator,
        start,
    };
    body.read(chunk, memory_bytes, |rows| {
        let at = rows.origin(source);
        if cutter.is_blank(at.text) {
            return Ok(());
        }
        if let (Some(totals), Ok(cells)) = (&mut cutter.totals, rows.cells()) {
            let verdict = if width != 1 && at.text.trim_ascii_end() == titles.trim_ascii_end() {
                Ok(false)
            } else if width > 1 && cells.len() > width && !cells.texts().skip(width).all(<[u8]>::is_empty) {
                Err(Error::bad_record(format!(
                    "this row has more cells than the {width} of the header: put a cell with {:?} in \
                     quotes, or see --header and --skip-bad",
                    char::from(separator)
                )))
            } else if rows.is_near_end() || may_have_label(cells) {
                totals.is_data(rows, source, cells.len())
            } else {
                Ok(true)
            };
            match verdict {
                Ok(true) => {}
                Ok(false) => return Ok(()),
                Err(doubt) => return each(&at, Err(doubt)),
            }
        }
        let pair = rows
            .cells()
            .and_then(|cells| cutter.cut_row(cells, separator));
        each(&at, pair.map(|(key, value)| at.record(key, value)))
    })
}

pub(crate) fn line_at(chunk: &Chunk, offset: u64) -> Result<u64> {
    let mut reader = source::open(chunk, 0, offset)?.take(offset);
    let (mut block, mut line) = (vec![0; READ_BYTES_MAX], 1);
    loop {
        match reader
            .read(&mut block)
            .map_err(|error| failure(&chunk.name(), 0, error))?
        {
            0 => return Ok(line),
            read => line += memchr::memchr_iter(b'\n', &block[..read]).count() as u64,
        }
    }
}

/// Returns a window on `reader`, which [`open`] has returned for `chunk`.
pub(super) fn window(chunk: &Chunk, reader: Box<dyn Read>, memory_bytes: usize) -> Window {
    let block = (memory_bytes / 16).clamp(READ_BYTES_MIN, READ_BYTES_MAX);
    Window::new(
        reader,
        chunk.start.saturating_sub(1),
        block,
        memory_bytes / 4,
    )
}

pub(super) fn lines(
    chunk: &Chunk,
    reader: Box<dyn Read>,
    memory_bytes: usize,
    cutter: &mut Cutter,
    each: &mut EachRecord<'_>,
) -> Result<u64> {
    let source = &chunk.name();
    let (header_end, _) = header(chunk, cutter)?;
    let is_bytes = cutter.dialect.is_bytes();
    let mut window = window(chunk, reader, memory_bytes);
    // Lines up to this offset are UTF-8, or need not be. A check of each line would be slower.
    let mut checked = if cutter.needs_text { 0 } else { u64::MAX };
    let mut line = (chunk.start == 0).then_some(1);
    let is_plain = chunk.packing == Packing::Plain;
    let end = if is_plain { chunk.end } else { u64::MAX };
    // A chunk that starts mid-file skips its first line, however long: the previous chunk reads it.
    let mut inside_foreign_line = chunk.start > 0;
    // The offset at which this chunk's own lines begin.
    let mut from = if chunk.start > 0 { u64::MAX } else { 0 };
    while inside_foreign_line || window.offset() < end {
        let offset = window.offset();
        let origin = |text| RecordOrigin {
            source,
            offset,
            line,
            text,
            is_last: false,
        };
        let failed = |error| failure(source, offset, error);
        match window.line().map_err(failed)? {
            None => break,
            Some(Ok((_, with_end))) if inside_foreign_line => {
                inside_foreign_line = false;
                window.consume(with_end);
                from = from.min(window.offset());
            }
            Some(Ok((len, with_end))) => {
                let is_last = window.ends_after(len).map_err(failed)?;
                let text = &window.unread()[..len];
                let text = if is_bytes { text } else { clean(text) };
                if offset >= header_end && !cutter.is_blank(text) {
                    if offset + len as u64 > checked {
                        checked = offset + Encoding::utf8_valid_up_to(window.unread()) as u64;
                    }
                    let at = RecordOrigin {
                        is_last,
                        ..origin(text)
                    };
                    cutter.pass(&at, offset + len as u64 <= checked, each)?;
                }
                window.consume(with_end);
            }
            Some(Err(part)) => {
                if !inside_foreign_line && offset >= header_end {
                    let error = Error::bad_record(format!(
                        "a line is longer than {part} bytes, a quarter of the memory limit"
                    ));
                    each(&origin(&window.unread()[..part]), Err(error))?;
                }
                inside_foreign_line = true;
                window.consume(part);
                continue;
            }
        }
        line = line.map(|line| line + 1);
    }
    Ok(window.offset().saturating_sub(from))
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::path::PathBuf;

    use kvorum_base::Prng;

    use super::*;
    use crate::input::split::{Plan, plan};

    struct Scratch(tempfile::TempDir);

    impl Scratch {
        fn new() -> Self {
            Self(tempfile::tempdir().expect("a directory"))
        }

        fn file(&self, name: &str, content: &[u8]) -> PathBuf {
            let path = self.0.path().join(name);
            std::fs::write(&path, content).expect("a file");
            path
        }
    }

    fn read_all(files: &[PathBuf], format: Format, split_bytes: u64) -> (usize, Vec<Vec<u8>>) {
        let cut = Plan {
            format,
            workers: 1,
            split_bytes: Some(split_bytes),
            per_file: false,
        };
        let splits = plan(files, &Dialect::default(), cut).expect("a plan");
        let mut found = Vec::new();
        let mut cutter = Cutter::new(format, Dialect::default(), &[].into());
        for split in &splits {
            records(split, &mut cutter, 4 << 20, &mut |_, record| {
                found.push(record?.value.to_vec());
                Ok(())
            })
            .expect("records");
        }
        (splits.len(), found)
    }

    #[test]
    fn wherever_a_file_is_cut_each_line_is_read_once() {
        let scratch = Scratch::new();
        let mut prng = Prng::new(11);
        for case in 0..60 {
            let mut content = Vec::new();
            for _ in 0..prng.below(60) {
                content.extend((0..prng.below(12)).map(|_| b'a' + prng.below(3) as u8));
                content.push(b'\n');
            }
            if prng.chance(1, 2) {
                content.extend_from_slice(b"no end");
            }
            let path = scratch.file(&format!("{case}"), &content);
            let text = content.strip_suffix(b"\n").unwrap_or(&content);
            let expected: Vec<Vec<u8>> = if content.is_empty() {
                Vec::new()
            } else {
                text.split(|byte| *byte == b'\n')
                    .map(<[u8]>::to_vec)
                    .collect()
            };
            for split_bytes in [1, 2, 3, 7, 50, 1000] {
                let (_, found) = read_all(std::slice::from_ref(&path), Format::Lines, split_bytes);
                assert_eq!(found, expected, "case {case}, splits of {split_bytes}");
            }
        }
    }

    #[test]
    fn packed_files_are_read_and_small_ones_share_a_split() {
        let scratch = Scratch::new();
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(b"one\ntwo\n").expect("packing");
        let mut two_members = gzip.finish().expect("packing");
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(b"three").expect("packing");
        two_members.extend(gzip.finish().expect("packing"));
        let zstd = zstd::encode_all(&b"four\nfive\n"[..], 1).expect("packing");
        let files = [
            scratch.file("a", &two_members),
            scratch.file("b", &zstd),
            scratch.file("c", b"six"),
            scratch.file("d", b""),
        ];
        let (splits, found) = read_all(&files, Format::Lines, 1 << 20);
        assert_eq!(splits, 1);
        let expected = ["one", "two", "three", "four", "five", "six"];
        assert_eq!(found, expected.map(|line| line.as_bytes().to_vec()));
        let (splits, found) = read_all(&files, Format::Whole, 1);
        assert_eq!((splits, found.len()), (4, 4));
    }

    #[test]
    fn a_line_longer_than_its_share_is_a_bad_record_and_the_next_is_read() {
        let scratch = Scratch::new();
        let mut content = vec![b'x'; 3 << 20];
        content.extend_from_slice(b"\nshort\n");
        let path = scratch.file("long", &content);
        let mut cutter = Cutter::new(Format::Lines, Dialect::default(), &[].into());
        let splits = Split(vec![Chunk::plain(path, content.len() as u64)]);
        let (mut bad, mut good) = (0, Vec::new());
        records(&splits, &mut cutter, 4 << 20, &mut |_, record| {
            match record {
                Ok(record) => good.push(record.value.to_vec()),
                Err(Error::BadRecord(_)) => bad += 1,
                Err(other) => return Err(other),
            }
            Ok(())
        })
        .expect("records");
        assert_eq!((bad, good), (1, vec![b"short".to_vec()]));
    }
}

//! Detects a file's layout from its beginning: CSV or JSON, the separator, the header.
//!
//! Each separator is tried with each of the first rows as the header. The names that the user gave decide
//! first, and then the shape: a header is as wide as most rows, and a title leaves most of its cells empty.

use std::cmp::Reverse;
use std::io::{BufRead, BufReader, Cursor, Read};

use crate::error::{Error, Result, warn};
use crate::input::decode::utf8;
use crate::input::documents::is_array;
use crate::input::format::Dialect;
use crate::input::kind::HEAD_BYTES;
use crate::input::read::{self, clean};
use crate::input::rows::{MULTILINE_BYTES_MAX, Rows};
use crate::input::source::failure;
use crate::input::split::Chunk;
use crate::input::table::suspected_titles;
use crate::table::names;
use crate::table::read::{CsvShape, Syntax, checksum};
use crate::table::row::Column;

/// The bytes at the start of a file that are inspected.
pub(super) const FRONT_BYTES: u64 = 256 << 10;
const ROWS_MAX: usize = 100;
/// The maximum number of columns, as in a spreadsheet. Making their names unique takes quadratic time.
const COLUMNS_MAX: usize = 16_384;
/// The cell separators that are tried on a CSV file. If several fit equally well, the earliest wins.
const SEPARATORS: [u8; 4] = *b",\t;|";

/// One of the first non-empty rows of a CSV file, which are examined to find its header.
struct FrontRow {
    line: u64,
    end: u64,
    cells: Vec<String>,
    /// The error if the row is not UTF-8.
    fault: Option<Error>,
}

impl FrontRow {
    /// Returns true if a cell begins with a digit. Numbers and dates are rare in a header.
    fn has_numbers(&self) -> bool {
        self.cells
            .iter()
            .any(|cell| cell.starts_with(|first: char| first.is_ascii_digit()))
    }

    /// Returns the number of cells up to the last one with text.
    fn width(&self) -> usize {
        self.cells
            .iter()
            .rposition(|cell| !cell.is_empty())
            .map_or(0, |last| last + 1)
    }
}

/// How much a row looks like the header. Earlier fields weigh more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    wanted_names: usize,
    is_table: bool,
    is_mostly_filled: bool,
    fits_most_rows: bool,
    line: Reverse<u64>,
    width: usize,
    fitting_rows: usize,
}

/// Detects the syntax of a file, and the unique names of its columns if it is CSV.
pub(super) fn detect(
    chunk: &Chunk,
    dialect: &Dialect,
    wanted: &[Column],
) -> Result<(Syntax, Vec<String>)> {
    let (name, text) = (chunk.name(), front(chunk, dialect)?);
    if is_array(&text[..text.len().min(HEAD_BYTES)]) || is_json_lines(&text, &name)? {
        return Ok((Syntax::Json, Vec::new()));
    }
    csv(&text, &name, dialect, wanted)
}

fn front(chunk: &Chunk, dialect: &Dialect) -> Result<Vec<u8>> {
    let mut reader = BufReader::new(read::open(&chunk.front(FRONT_BYTES), dialect)?);
    let mut text = Vec::new();
    (reader.by_ref().take(FRONT_BYTES).read_to_end(&mut text))
        .and_then(|_| {
            reader
                .take(MULTILINE_BYTES_MAX as u64)
                .read_until(b'\n', &mut text)
        })
        .map_err(|error| failure(&chunk.name(), text.len() as u64, error))?;
    Ok(text)
}

fn is_json_lines(text: &[u8], name: &str) -> Result<bool> {
    let lines = text
        .split(|byte| *byte == b'\n')
        .map(|line| clean(line).trim_ascii());
    let mut lines = lines.filter(|line| !matches!(line, [] | [b'#' | b'/' | b'`', ..]));
    let Some((first, rest)) = lines.next().and_then(<[u8]>::split_first) else {
        return Ok(false);
    };
    match (first, rest.trim_ascii_start()) {
        (b'{', [b'"' | b'\'' | b'}', ..]) => Ok(true),
        (b'{', []) | (b'[', [] | [b'{' | b'[' | b']' | b'"', ..]) => Err(Error::new(format!(
            "{name} is JSON, but has neither an object in each line nor one array of objects: remove comments \
             and code fences, or convert it, for example with jq -c"
        ))),
        _ => Ok(false),
    }
}

fn csv(
    text: &[u8],
    name: &str,
    dialect: &Dialect,
    wanted: &[Column],
) -> Result<(Syntax, Vec<String>)> {
    let separators = dialect
        .separator
        .map_or(SEPARATORS.to_vec(), |separator| vec![separator]);
    let tries = separators.into_iter().rev().filter_map(|separator| {
        let mut rows = front_rows(text, separator, dialect.header.unwrap_or(0));
        let (score, at) = best_header(&rows, wanted, dialect.header.is_some())?;
        Some((score, separator, rows.split_off(at)))
    });
    let Some((_, separator, rows)) = tries.max_by(|a, b| a.0.cmp(&b.0)) else {
        if !clean(text).trim_ascii().is_empty() {
            return Err(Error::new(format!(
                "{name} has no header: check its quotes, and --header"
            )));
        }
        warn(&format!("{name} is empty"));
        return Ok((Syntax::Json, Vec::new()));
    };
    let header = &rows[0];
    // Include trailing columns without a name in the header if any row has data in them.
    let width = rows
        .iter()
        .map(FrontRow::width)
        .fold(0, usize::max)
        .min(header.cells.len());
    let location = format!("{name}, line {}", header.line);
    if width > COLUMNS_MAX {
        return Err(Error::new(format!(
            "{location} has more than {COLUMNS_MAX} columns"
        )));
    }
    let mut shape = CsvShape {
        separator,
        body: 0,
        units_end: 0,
        width,
        header: None,
    };
    let mut titles = vec![String::new(); width];
    if dialect.header != Some(0) {
        if let Some(fault) = &header.fault {
            return Err(Error::new(format!("{location}: {fault}")));
        }
        titles.clone_from_slice(&header.cells[..width]);
        shape.body = header.end;
        shape.units_end = units_end(&rows[1..], wanted);
        shape.header = (width > 1).then(|| (titles[0].clone(), checksum(&header.cells)));
    }
    // If the flags name no column, only its look confirms the header.
    if wanted.is_empty() && dialect.header.is_none() && header.has_numbers() {
        return Err(Error::new(format!(
            "{location} has numbers, and may not be the header: give its line with --header N, or --header 0 \
             for none"
        )));
    }
    let names = column_names(&titles, wanted)
        .map_err(|error| Error::new(format!("{location}: {error}")))?;
    Ok((Syntax::Csv(shape), names))
}

/// Returns the end of the rows of units with which `rows` begin, or 0.
fn units_end(rows: &[FrontRow], wanted: &[Column]) -> u64 {
    let is_null = |cell: &str| {
        wanted
            .iter()
            .any(|column| column.nulls.contains(cell.as_bytes()))
    };
    let mut cells = Vec::from_iter(rows.iter().map(|row| row.cells.clone()));
    cells
        .iter_mut()
        .flatten()
        .filter(|cell| is_null(cell))
        .for_each(String::clear);
    rows[..suspected_titles(&cells)]
        .last()
        .map_or(0, |row| row.end)
}

fn front_rows(text: &[u8], separator: u8, first_line: u64) -> Vec<FrontRow> {
    let mut rows = Rows::new(Box::new(Cursor::new(text.to_vec())), 0, separator, 0);
    let mut found = Vec::new();
    while found.len() < ROWS_MAX && matches!(rows.advance(u64::MAX), Ok(true)) {
        if let (Ok(cells), Some(line)) = (rows.cells(), rows.origin("").line)
            && !cells.is_blank()
            && line >= first_line
        {
            found.push(FrontRow {
                line,
                end: rows.end(),
                cells: cells.to_strings(),
                fault: utf8(rows.origin("").text).err(),
            });
        }
    }
    found
}

/// Returns the row that looks most like the header; the first one if the user has named its line.
fn best_header(rows: &[FrontRow], wanted: &[Column], is_named: bool) -> Option<(Score, usize)> {
    let widths: Vec<_> = rows
        .iter()
        .map(|row| (row.width(), row.cells.len()))
        .collect();
    let (mut best, mut likely): (_, Option<&FrontRow>) = (None, None);
    for (at, row) in rows
        .iter()
        .enumerate()
        .take(if is_named { 1 } else { ROWS_MAX })
    {
        let (width, len) = widths[at];
        let fitting_rows = widths
            .iter()
            .filter(|other| other.0 <= len && other.1 >= width)
            .count();
        // When scoring a row as the header, count its first cell as filled: data frames export their index
        // column without a name.
        let filled = 1 + row.cells[1..]
            .iter()
            .filter(|cell| !cell.is_empty())
            .count();
        let is_here = |column: &&Column| names::position(&row.cells, &column.name).is_some();
        let score = Score {
            wanted_names: wanted.iter().filter(is_here).count(),
            is_table: width > 1 && fitting_rows * 2 >= rows.len(),
            is_mostly_filled: filled * 2 > len,
            fits_most_rows: fitting_rows * 2 >= rows.len(),
            line: Reverse(row.line),
            width,
            fitting_rows,
        };
        // Rows below a likely header are data. There are two exceptions, in which that "header" was only a
        // title such as `Sales, 2024`: this row has several of the wanted column names, or it has no numbers
        // while the earlier row has some.
        if score.wanted_names > 1
            || likely.is_none_or(|above| above.has_numbers() && !row.has_numbers())
        {
            if score.is_table && filled == width {
                likely = Some(row);
            }
            best = best.max(Some((score, at)));
        }
    }
    best
}

/// Makes the header's titles into unique column names, and checks that each `wanted` name matches just one.
fn column_names(titles: &[String], wanted: &[Column]) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for (number, title) in (1..).zip(titles) {
        let numbered = format!("column{number}");
        names::push_unique(&mut names, if title.is_empty() { &numbered } else { title });
    }
    for Column { name, .. } in wanted {
        if names::position(&names, name).is_none() {
            return Err(Error::new(format!(
                "{} (if this is not the header, give its line with --header N, or --header 0 for none; see \
                 also --separator)",
                names::unknown(name, &names)
            )));
        }
        let alike = titles
            .iter()
            .filter(|title| names::same(title, name))
            .count();
        if alike > 1 && titles.iter().filter(|title| *title == name).count() != 1 {
            return Err(Error::new(format!(
                "{alike} columns are named {name:?}: rename all but one"
            )));
        }
    }
    Ok(names)
}

//! The rows of a piece of a table, read by the layout that the job has recorded for its input.

use kvorum_base::crc::crc32c;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::input::cells::Cells;
use crate::input::format::{Cutter, Dialect, Format};
use crate::input::read::{RecordOrigin, lines};
use crate::input::rows::{Body, Rows};
use crate::input::split::Piece;
use crate::keys;
use crate::table::fields::Fields;
use crate::table::names;
use crate::table::notation::{Notation, readings};
use crate::table::row::{Column, Row};

/// Words that begin a row of totals.
const TOTALS: [&str; 8] = [
    "total",
    "totals",
    "grand total",
    "sum",
    "summe",
    "gesamt",
    "totale",
    "totaal",
];

/// How one input is written.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Layout {
    /// Which table of the job the input belongs to. Only a join has two.
    pub(crate) table: usize,
    pub(super) syntax: Syntax,
    pub(super) encoding: Option<String>,
    pub(super) notation: Notation,
    /// The cell of each column of that table, if the input has the column.
    pub(super) positions: Vec<Option<usize>>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Syntax {
    Csv(CsvShape),
    Json,
    Keys,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct CsvShape {
    pub(super) separator: u8,
    /// The offset behind the header.
    pub(super) body: u64,
    /// Cells of a row. More may follow if they are empty.
    pub(super) width: usize,
    /// The header's first name and the [`checksum`] of all. Files that `cat` has joined repeat the header.
    pub(super) header: Option<(String, u32)>,
}

pub(super) fn checksum(names: &[String]) -> u32 {
    crc32c(names.join("\n").as_bytes())
}

impl CsvShape {
    /// Whether a row is data at first sight, as nearly all rows are.
    #[inline(always)]
    fn is_ordinary(&self, cells: Cells<'_>) -> bool {
        let first = cells.get(0).text;
        let is_name = |(name, _): &(String, u32)| {
            first.first() == name.as_bytes().first() && first == name.as_bytes()
        };
        cells.len() == self.width && !first.is_empty() && !self.header.as_ref().is_some_and(is_name)
    }

    /// False for an empty row and for a repeated header.
    #[cold]
    fn is_data(&self, rows: &Rows, source: &str, visitor: &mut impl Visitor) -> Result<bool> {
        let cells = rows.cells()?;
        let is_header = |(name, sum): &(String, u32)| {
            cells.get(0).text == name.as_bytes() && checksum(&cells.to_strings()) == *sum
        };
        if cells.is_blank() || self.header.as_ref().is_some_and(is_header) {
            return Ok(false);
        }
        self.check_width(cells)?;
        if rows.is_last() {
            check_totals(cells, self.width, &rows.origin(source), visitor)?;
        }
        Ok(true)
    }

    fn check_width(&self, cells: Cells<'_>) -> Result<()> {
        let (found, width, separator) = (cells.len(), self.width, char::from(self.separator));
        let advice = if found < width {
            "complete the row"
        } else if cells.texts().skip(width).all(<[u8]>::is_empty) {
            return Ok(());
        } else {
            &format!("put a cell with {separator:?} in quotes")
        };
        Err(Error::bad_record(format!(
            "the table has {width} columns, but this row has {found}: {advice}, or leave out such rows with \
             --skip-bad N"
        )))
    }
}

/// Takes the rows of a piece.
pub(crate) trait Visitor {
    fn row(&mut self, row: &Row<'_>) -> Result<()>;

    /// A row cannot be read, or [`Visitor::row`] has failed. An error from here ends the reading.
    fn failed(&mut self, place: &RecordOrigin<'_>, error: Error) -> Result<()>;

    fn warn(&mut self, _warning: String) {}
}

/// Reads pieces of one table.
pub(crate) struct TableReader<'a> {
    columns: &'a [Column],
    pub(super) fields: Fields<'a>,
    memory_bytes: usize,
}

impl<'a> TableReader<'a> {
    pub(crate) fn new(columns: &'a [Column], memory_bytes: usize) -> Self {
        Self {
            columns,
            fields: Fields::new(columns),
            memory_bytes,
        }
    }

    /// Returns how many bytes were read.
    pub(crate) fn read(
        &mut self,
        piece: &Piece,
        layout: &Layout,
        visitor: &mut impl Visitor,
    ) -> Result<u64> {
        let dialect = Dialect {
            encoding: layout.encoding.clone(),
            ..Dialect::default()
        };
        let (columns, fields) = (self.columns, &mut self.fields);
        match &layout.syntax {
            Syntax::Csv(shape) => {
                let source = piece.name();
                let body = Body {
                    dialect: &dialect,
                    separator: shape.separator,
                    start: shape.body,
                };
                body.read(piece, self.memory_bytes, |rows| {
                    let visited = rows.cells().and_then(|cells| {
                        if (rows.is_last() || !shape.is_ordinary(cells))
                            && !shape.is_data(rows, &source, visitor)?
                        {
                            return Ok(());
                        }
                        visitor.row(&layout.row(columns, cells))
                    });
                    visited.or_else(|error| visitor.failed(&rows.origin(&source), error))
                })
            }
            Syntax::Json => {
                let mut cutter = Cutter::new(Format::Lines, dialect, &[].into());
                lines(
                    piece,
                    self.memory_bytes,
                    &mut cutter,
                    &mut |place, record| {
                        if place.text.trim_ascii().is_empty() {
                            return Ok(());
                        }
                        record
                            .and_then(|record| fields.read_json(record.value, None))
                            .and_then(|()| visitor.row(&layout.row(columns, fields.cells())))
                            .or_else(|error| visitor.failed(place, error))
                    },
                )
            }
            Syntax::Keys => {
                let mut bytes = 0;
                keys::read::entries(piece, |entry| {
                    bytes += entry.bytes();
                    let read = fields.read_key(entry);
                    read.and_then(|()| visitor.row(&layout.row(columns, fields.cells())))
                        .or_else(|error| {
                            let key = String::from_utf8_lossy(entry.key);
                            visitor.failed(&RecordOrigin::whole(&key, &entry.text()), error)
                        })
                })?;
                Ok(bytes)
            }
        }
    }
}

impl Layout {
    fn row<'a>(&'a self, columns: &'a [Column], cells: Cells<'a>) -> Row<'a> {
        Row {
            cells,
            columns,
            positions: &self.positions,
            notation: self.notation,
        }
    }
}

/// A last row of totals would count every amount twice. Without an empty cell it may as well be the row of a
/// company named Total, so it only gets a warning.
fn check_totals(
    cells: Cells<'_>,
    width: usize,
    place: &RecordOrigin<'_>,
    visitor: &mut impl Visitor,
) -> Result<()> {
    let filled: Vec<&[u8]> = cells.texts().filter(|text| !text.is_empty()).collect();
    let [label, numbers @ ..] = &filled[..] else {
        return Ok(());
    };
    let label = String::from_utf8_lossy(label);
    if !TOTALS
        .iter()
        .any(|word| names::same(word, label.trim_end_matches(':')))
        || numbers.is_empty()
        || numbers.iter().any(|text| readings(text) == [None, None])
    {
        return Ok(());
    }
    if filled.len() < width {
        return Err(Error::bad_record(
            "the last row looks like a row of totals: leave it out with --skip-bad 1, or move it up if it \
             is data",
        ));
    }
    visitor.warn(format!(
        "{place} looks like a row of totals, and counts like any other row"
    ));
    Ok(())
}

//! The rows of a piece of a table, read by the layout that the job has recorded for its input.

use kvorum_base::crc::crc32c;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::input::cells::Cells;
use crate::input::format::{Cutter, Dialect, Format};
use crate::input::read::RecordOrigin;
use crate::input::rows::Body;
use crate::input::split::Chunk;
use crate::input::{documents, json};
use crate::keys;
use crate::table::dates::DateOrder;
use crate::table::fields::Fields;
use crate::table::notation::Notation;
use crate::table::query::Query;
use crate::table::row::{Column, Row};
use crate::table::totals::{Extra, Totals, may_have_label};

/// The format of one input of a table: its syntax, encoding, number notation and column positions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Layout {
    /// Which table of the job the input belongs to. Only a join has two.
    pub(crate) table: usize,
    pub(super) syntax: Syntax,
    pub(super) encoding: Option<String>,
    /// The notation of each column, if the job may read numbers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) notations: Vec<Notation>,
    /// For each of the table's columns, its position in this input's rows; `None` if the input lacks it.
    pub(super) positions: Vec<Option<usize>>,
    /// The order of day and month in each column, as far as it is known and needed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) date_orders: Vec<Option<DateOrder>>,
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
    /// The byte offset at which the data rows begin, after the header row.
    pub(super) body: u64,
    /// The offset up to which the rows look like units or further titles; 0 if none does.
    #[serde(default)]
    pub(super) units_end: u64,
    /// The number of cells in a row. A row may have more if the extra ones are empty.
    pub(super) width: usize,
    /// The first column name in the header row, and the [`checksum`] of all its names. They identify repeated
    /// header rows, which occur in files that were concatenated with `cat`.
    pub(super) header: Option<(String, u32)>,
}

pub(super) fn checksum(names: &[String]) -> u32 {
    crc32c(names.join("\n").as_bytes())
}

impl CsvShape {
    /// A fast check that a row is ordinary data, as nearly all rows are.
    #[inline(always)]
    fn is_ordinary(&self, cells: Cells<'_>) -> bool {
        let first = cells.get(0).text;
        let is_name = |(name, _): &(String, u32)| {
            first.first() == name.as_bytes().first() && first == name.as_bytes()
        };
        cells.len() == self.width
            && !self.header.as_ref().is_some_and(is_name)
            && !may_have_label(cells)
    }

    /// Returns true for an empty row and for a repeated header.
    #[cold]
    fn is_filler(&self, cells: Cells<'_>) -> bool {
        let is_header = |(name, sum): &(String, u32)| {
            cells.get(0).text == name.as_bytes() && checksum(&cells.to_strings()) == *sum
        };
        cells.is_blank() || self.header.as_ref().is_some_and(is_header)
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

/// A consumer of the rows in a chunk of a table.
pub(crate) trait Visitor {
    fn row(&mut self, row: &Row<'_>) -> Result<()>;

    /// Returns false if `--where` leaves the row out, so that it does not matter whether it is a total.
    fn wants(&self, row: &Row<'_>) -> bool;

    /// Called if a row cannot be read, or [`Visitor::row`] has failed. Returning an error ends the reading.
    fn failed(&mut self, location: &RecordOrigin<'_>, error: Error) -> Result<()>;
}

pub(crate) struct TableReader<'a> {
    columns: &'a [Column],
    pub(super) fields: Fields<'a>,
    pub(crate) totals: Totals,
    memory_bytes: usize,
}

impl<'a> TableReader<'a> {
    pub(crate) fn new(columns: &'a [Column], query: &Query, memory_bytes: usize) -> Self {
        Self {
            columns,
            fields: Fields::new(columns),
            totals: Totals::new(query),
            memory_bytes,
        }
    }

    /// Passes the rows in a chunk of input to `visitor`. Returns how many bytes were read.
    pub(crate) fn read(
        &mut self,
        chunk: &Chunk,
        layout: &Layout,
        visitor: &mut impl Visitor,
    ) -> Result<u64> {
        let dialect = Dialect {
            encoding: layout.encoding.clone(),
            ..Dialect::default()
        };
        match &layout.syntax {
            Syntax::Csv(shape) => self.read_csv(chunk, layout, shape, &dialect, visitor),
            Syntax::Json => {
                let mut cutter = Cutter::new(Format::Lines, dialect, &[].into());
                documents::read(chunk, self.memory_bytes, &mut cutter, &mut |at, record| {
                    let visited = record.and_then(|_| self.visit_document(at, layout, visitor));
                    visited.or_else(|error| visitor.failed(at, error))
                })
            }
            Syntax::Keys => {
                let (columns, fields, mut bytes) = (self.columns, &mut self.fields, 0);
                keys::read::entries(chunk, |entry| {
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

    fn visit_document(
        &mut self,
        at: &RecordOrigin<'_>,
        layout: &Layout,
        visitor: &mut impl Visitor,
    ) -> Result<()> {
        if at.text.trim_ascii().is_empty() {
            return Ok(());
        }
        let mut standard = Vec::new();
        let document = json::document(at.text, &mut standard)?;
        self.fields.read_json(&document, None)?;
        let row = layout.row(self.columns, self.fields.cells());
        match self.totals.is_data_document(&document, at) {
            Ok(true) => visitor.row(&row),
            Err(doubt) if visitor.wants(&row) => Err(doubt),
            _ => Ok(()),
        }
    }

    fn read_csv(
        &mut self,
        chunk: &Chunk,
        layout: &Layout,
        shape: &CsvShape,
        dialect: &Dialect,
        visitor: &mut impl Visitor,
    ) -> Result<u64> {
        let source = chunk.name();
        let body = Body {
            dialect,
            separator: shape.separator,
            start: shape.body,
        };
        body.read(chunk, self.memory_bytes, |rows| {
            let visited = rows.cells().and_then(|cells| {
                let row = layout.row(self.columns, cells);
                let has_units = rows.end() <= shape.units_end;
                if has_units || rows.is_near_end() || !shape.is_ordinary(cells) {
                    if shape.is_filler(cells) {
                        return Ok(());
                    }
                    let is_data = match has_units {
                        true => self
                            .totals
                            .settle(Some(Extra::Units), &rows.origin(&source)),
                        false => self.totals.is_data(rows, &source, shape.width),
                    };
                    match is_data {
                        Ok(true) => shape.check_width(cells)?,
                        Err(doubt) if visitor.wants(&row) => return Err(doubt),
                        _ => return Ok(()),
                    }
                }
                visitor.row(&row)
            });
            visited.or_else(|error| visitor.failed(&rows.origin(&source), error))
        })
    }
}

impl Layout {
    fn row<'a>(&'a self, columns: &'a [Column], cells: Cells<'a>) -> Row<'a> {
        Row {
            cells,
            columns,
            positions: &self.positions,
            notations: &self.notations,
            date_orders: &self.date_orders,
        }
    }
}

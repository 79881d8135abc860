//! The app `join`: the rows of two tables meet at the reduce of their key.
//!
//! A map writes its half of the output line, so a reduce only puts halves together. The splits of the right
//! table come first, and so do its rows among the values of a key. The reduce keeps them, on disk if they are
//! too many, and streams the left rows past them.

use std::path::PathBuf;

use kvorum_base::cursor::{Reader, put_block};

use crate::error::{Error, Result};
use crate::function::{Emit, Reduce, Values};
use crate::input::cells::Cell;
use crate::shuffle::merge::Source;
use crate::shuffle::run::{RunFile, RunWriter};
use crate::table::key::key_parts;
use crate::table::names;
use crate::table::output::Writer;
use crate::table::plan::TableJob;
use crate::table::query::{Query, name_pairs};
use crate::table::row::{Column, Row, RowMap};
use crate::worker::pulse::Pulse;

/// The index of the join's right table. Each value that a map emits begins with the index of its table.
const RIGHT: u8 = 1;

pub(super) fn key_columns(query: &Query) -> Result<[Vec<Column>; 2]> {
    if query.on.is_empty() {
        return Err(Error::new(
            "name the columns to join on: --on id, or --on customer=id",
        ));
    }
    let mut pairs = Vec::new();
    for argument in &query.on {
        pairs.extend(name_pairs(argument).ok_or_else(|| {
            Error::new(format!(
                "{argument:?} is no list of columns: write it like customer=id,year"
            ))
        })?);
    }
    Ok([0, 1].map(|side| pairs.iter().map(|pair| query.column(&pair[side])).collect()))
}

/// The role of one table in a join: its key columns, and the columns that it adds to the output.
struct Side {
    key: Vec<usize>,
    /// Each column that is copied, and its position in the output.
    copied: Vec<(usize, usize)>,
}

/// Plans both sides of a join. The output has all left columns, and all right columns but the join key.
fn sides(job: &TableJob) -> Result<(Vec<Side>, Writer)> {
    let (mut sides, mut output) = (Vec::new(), Vec::new());
    for (columns, key) in job.tables.iter().zip(key_columns(&job.query)?) {
        let key: Vec<_> = key
            .iter()
            .filter_map(|key| names::position(columns, &key.name))
            .collect();
        let (is_right, mut copied) = (!sides.is_empty(), Vec::new());
        for (at, Column { name, .. }) in columns.iter().enumerate() {
            if is_right && key.contains(&at) {
                continue;
            }
            copied.push((at, output.len()));
            let is_taken = is_right && names::position(&job.tables[0], name).is_some();
            let suffix = if is_taken { "_right" } else { "" };
            names::push_unique(&mut output, &format!("{name}{suffix}"));
        }
        sides.push(Side { key, copied });
    }
    Ok((sides, Writer::new(job.format, &output)))
}

pub(crate) struct JoinMap {
    table: u8,
    side: Side,
    keeps_unmatched: bool,
    writer: Writer,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl JoinMap {
    pub(crate) fn new(job: &TableJob, table: usize) -> Result<Self> {
        let (mut sides, writer) = sides(job)?;
        Ok(Self {
            table: table as u8,
            side: sides.swap_remove(table),
            keeps_unmatched: job.query.left && table != usize::from(RIGHT),
            writer,
            key: Vec::new(),
            value: Vec::new(),
        })
    }
}

impl RowMap for JoinMap {
    fn map(&mut self, row: &Row<'_>, out: &mut Emit<'_>) -> Result<()> {
        let key = row.key(&self.side.key, &mut self.key)?;
        // NULL matches nothing, not even NULL.
        if !self.keeps_unmatched && key_parts(key).any(<[u8]>::is_empty) {
            return Ok(());
        }
        self.value.clear();
        self.value.push(self.table);
        for &(column, index) in &self.side.copied {
            row.utf8(column)?;
            self.writer.put(index, row.cell(column), &mut self.value);
        }
        out.pair(key, &self.value)
    }
}

pub(crate) struct JoinReduce<'a> {
    writer: Writer,
    /// In a left join, the encoded empty cells that stand in for the right table if a left row has no match.
    nulls: Option<Vec<u8>>,
    matches: Matches,
    cells: Vec<u8>,
    pulse: &'a Pulse,
}

impl<'a> JoinReduce<'a> {
    pub(crate) fn new(
        job: &TableJob,
        bytes_max: usize,
        scratch: PathBuf,
        pulse: &'a Pulse,
    ) -> Result<Self> {
        let ((sides, writer), mut nulls) = (sides(job)?, Vec::new());
        for &(_, index) in &sides[usize::from(RIGHT)].copied {
            writer.put(index, Cell::exact(&[]), &mut nulls);
        }
        Ok(Self {
            writer,
            nulls: job.query.left.then_some(nulls),
            matches: Matches {
                memory: Vec::new(),
                bytes_max,
                scratch,
                spilling: None,
                spilled: None,
            },
            cells: Vec::new(),
            pulse,
        })
    }
}

impl Reduce for JoinReduce<'_> {
    fn reduce(&mut self, key: &[u8], values: &mut Values<'_>, out: &mut Emit<'_>) -> Result<()> {
        let mut serial = 0;
        while let Some([table, half @ ..]) = values.next()? {
            if *table == RIGHT {
                self.matches.push(half)?;
                continue;
            }
            let mut write = |right: &[u8]| {
                serial += 1;
                self.cells.clear();
                self.cells.extend_from_slice(half);
                self.cells.extend_from_slice(right);
                self.pulse.advance(1)?;
                self.writer.write(key, Some(serial), &self.cells, out)
            };
            match &self.nulls {
                Some(nulls) if self.matches.memory.is_empty() => write(nulls)?,
                _ => self.matches.each(write)?,
            }
        }
        if self.matches.spilled.is_some() {
            out.count("reduce_spills", 1);
        }
        self.matches.clear();
        Ok(())
    }

    fn finish(&mut self, out: &mut Emit<'_>) -> Result<()> {
        self.writer.maybe_write_header(out)
    }
}

/// The rows of the join's right table that have one key. They spill to a file beyond `bytes_max`.
struct Matches {
    memory: Vec<u8>,
    bytes_max: usize,
    scratch: PathBuf,
    spilling: Option<RunWriter>,
    spilled: Option<RunFile>,
}

impl Matches {
    fn push(&mut self, row: &[u8]) -> Result<()> {
        if self.memory.len() < self.bytes_max {
            put_block(&mut self.memory, row);
            return Ok(());
        }
        let writer = match &mut self.spilling {
            Some(writer) => writer,
            none => none.insert(RunWriter::create(&self.scratch, 1)?),
        };
        writer.pair(&[], row)
    }

    fn each(&mut self, mut visit: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
        if let Some(mut writer) = self.spilling.take() {
            writer.end_segment(0)?;
            self.spilled = Some(writer.finish_scratch()?);
        }
        let mut memory = Reader::new(&self.memory);
        while let Ok(row) = memory.block("row") {
            visit(row)?;
        }
        for mut source in self.spilled.iter().flat_map(Source::of_scratch) {
            while source.advance()? {
                visit(source.reader.value())?;
            }
        }
        Ok(())
    }

    fn clear(&mut self) {
        self.memory.clear();
        (self.spilling, self.spilled) = (None, None);
    }
}

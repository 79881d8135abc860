//! Samples one input before the job begins: its layout, its columns and their content.

use indicatif::ProgressBar;

use crate::error::{Error, Result};
use crate::input::cells::{Cell, CellKind};
use crate::input::read::RecordOrigin;
use crate::input::split::Chunk;
use crate::job::Job;
use crate::keys::url::is_url;
use crate::table::dates::Timestamp;
use crate::table::detect::{FRONT_BYTES, detect};
use crate::table::fields::KEY;
use crate::table::group::Grouping;
use crate::table::names;
use crate::table::notation::Evidence;
use crate::table::profile::Profile;
use crate::table::query::Query;
use crate::table::read::{Layout, Syntax, TableReader, Visitor};
use crate::table::row::{Column, Row};

/// The number of rows that are sampled of each input.
const ROWS: u64 = 1000;

/// The sample of one input: a whole file, or some slots of a snapshot of a cluster's keys.
pub(super) struct Sample {
    pub(super) chunk: Chunk,
    pub(super) layout: Layout,
    /// The input's column names: all columns of a CSV file, or the fields of the documents read so far.
    pub(super) names: Vec<String>,
    /// For each wanted column, whether the input has it.
    pub(super) found: Vec<bool>,
    pub(super) profiles: Vec<Profile>,
    pub(super) evidence: Evidence,
    pub(super) has_rows: bool,
    /// The message of the first bad record.
    pub(super) fault: Option<String>,
}

impl Sample {
    pub(super) fn has_documents(&self) -> bool {
        !matches!(self.layout.syntax, Syntax::Csv(_))
    }

    pub(super) fn is_of_keys(&self) -> bool {
        self.layout.syntax == Syntax::Keys
    }

    /// Aggregates an input's first rows as a trial, so that an invalid or ambiguous number is reported before
    /// the job has created any output.
    pub(super) fn dry_run(
        &self,
        grouping: &Grouping,
        columns: &[Column],
        query: &Query,
        memory_bytes: usize,
    ) -> Result<()> {
        let mut run = DryRun { grouping, rows: 0 };
        match TableReader::new(columns, query, memory_bytes).read(
            &self.chunk.front(FRONT_BYTES),
            &self.layout,
            &mut run,
        ) {
            Ok(_) | Err(Error::Abandoned) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Records in `self.layout` the position that each of these columns has in this input's rows.
    pub(super) fn locate(&mut self, columns: &[Column]) {
        let position = |(at, column): (usize, &Column)| match self.has_documents() {
            true => Some(at),
            false => names::position(&self.names, &column.name),
        };
        self.layout.positions = columns.iter().enumerate().map(position).collect();
    }
}

/// How far an input is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    FirstRows,
    /// Read until a row has a value in the column with this index.
    Column(usize),
    /// Read until a date in the column with this index reveals whether the day or the month comes first.
    DateOrder(usize),
    All,
}

pub(super) struct Sampler<'a> {
    pub(super) job: &'a Job,
    pub(super) table: usize,
    pub(super) wanted: &'a [Column],
    /// The indexes in `wanted` of the columns that may be read as numbers.
    pub(super) numeric: &'a [usize],
    pub(super) query: &'a Query,
    pub(super) progress: ProgressBar,
}

impl Sampler<'_> {
    pub(super) fn take(&self, chunk: Chunk) -> Result<Sample> {
        let (syntax, names) = if is_url(&chunk.path) {
            (Syntax::Keys, vec![KEY.to_owned()])
        } else {
            detect(&chunk, &self.job.dialect, self.wanted)?
        };
        let mut sample = Sample {
            chunk,
            layout: Layout {
                table: self.table,
                syntax,
                encoding: self.job.dialect.encoding.clone(),
                notations: Vec::new(),
                positions: Vec::new(),
                date_orders: Vec::new(),
            },
            names,
            found: vec![true; self.wanted.len()],
            profiles: Vec::new(),
            evidence: Evidence::default(),
            has_rows: false,
            fault: None,
        };
        sample.locate(self.wanted);
        self.read(&mut sample, Extent::FirstRows)?;
        Ok(sample)
    }

    pub(super) fn read(&self, sample: &mut Sample, extent: Extent) -> Result<()> {
        let mut reader = TableReader::new(self.wanted, self.query, self.job.memory_bytes as usize);
        reader.fields.names = Some(std::mem::take(&mut sample.names));
        let mut tally = Tally {
            sampler: self,
            extent,
            rows: 0,
            bad_rows: 0,
            profiles: vec![Profile::default(); self.wanted.len()],
            evidence: Evidence::default(),
            fault: None,
        };
        let chunk = sample.chunk.front(if extent == Extent::FirstRows {
            FRONT_BYTES
        } else {
            u64::MAX
        });
        match reader.read(&chunk, &sample.layout, &mut tally) {
            Ok(_) | Err(Error::Abandoned) => {}
            Err(error) => return Err(error),
        }
        sample.names = reader.fields.names.unwrap_or_default();
        // An earlier read may have gone further, and so may know more about the other columns.
        if let Extent::DateOrder(column) = extent {
            sample.profiles[column].date_evidence = tally.profiles[column].date_evidence;
            return Ok(());
        }
        sample.evidence = tally.evidence;
        sample.evidence.suggests_comma |=
            matches!(&sample.layout.syntax, Syntax::Csv(shape) if shape.separator != b',');
        if sample.has_documents() {
            sample.found = reader.fields.found;
        }
        (sample.profiles, sample.has_rows, sample.fault) =
            (tally.profiles, tally.rows > 0, tally.fault);
        Ok(())
    }
}

/// Collects statistics of rows. It ends the reading with [`Error::Abandoned`] when it has seen enough.
struct Tally<'a> {
    sampler: &'a Sampler<'a>,
    extent: Extent,
    rows: u64,
    bad_rows: u64,
    profiles: Vec<Profile>,
    evidence: Evidence,
    fault: Option<String>,
}

impl Visitor for Tally<'_> {
    fn row(&mut self, row: &Row<'_>) -> Result<()> {
        for (column, profile) in self.profiles.iter_mut().enumerate() {
            let Cell { text, kind } = row.cell(column);
            if !text.is_empty() && profile.cells < ROWS {
                profile.add(text);
                if self.sampler.numeric.contains(&column) {
                    self.evidence
                        .add(column, text, kind == CellKind::JsonLiteral);
                }
            } else if self.extent == Extent::DateOrder(column)
                && let Some(date) = Timestamp::parse(text)
            {
                profile.date_evidence.add(&date);
            }
        }
        if self.rows < ROWS {
            row.cells
                .texts()
                .for_each(|text| self.evidence.add_hint(text));
        }
        self.rows += 1;
        if !self.rows.is_multiple_of(ROWS) {
            return Ok(());
        }
        self.sampler.progress.inc(ROWS);
        match self.extent {
            Extent::FirstRows => Err(Error::Abandoned),
            Extent::Column(column) if self.profiles[column].cells > 0 => Err(Error::Abandoned),
            Extent::DateOrder(column)
                if self.profiles[column].cells > 0
                    && !self.profiles[column].date_evidence.is_open() =>
            {
                Err(Error::Abandoned)
            }
            Extent::Column(_) | Extent::DateOrder(_) | Extent::All => Ok(()),
        }
    }

    fn wants(&self, _: &Row<'_>) -> bool {
        // Conditions cannot be evaluated before the columns' content is known.
        self.sampler.query.conditions.is_empty()
    }

    fn failed(&mut self, location: &RecordOrigin<'_>, error: Error) -> Result<()> {
        let Error::BadRecord(reason) = error else {
            return Err(error);
        };
        let fault = self
            .fault
            .get_or_insert_with(|| format!("{location}: {reason}"));
        self.bad_rows += 1;
        if self.sampler.job.bad_records_max == 0 {
            Err(Error::new(fault.as_str()))
        } else if self.extent == Extent::FirstRows && self.bad_rows > ROWS {
            Err(Error::Abandoned)
        } else {
            Ok(())
        }
    }
}

struct DryRun<'a> {
    grouping: &'a Grouping,
    rows: u64,
}

impl Visitor for DryRun<'_> {
    fn row(&mut self, row: &Row<'_>) -> Result<()> {
        self.rows += 1;
        if self.rows > ROWS {
            return Err(Error::Abandoned);
        }
        self.grouping.compute(row, &mut Vec::new()).map(drop)
    }

    fn wants(&self, row: &Row<'_>) -> bool {
        self.grouping.wants(row)
    }

    fn failed(&mut self, location: &RecordOrigin<'_>, error: Error) -> Result<()> {
        Err(match error {
            Error::BadRecord(reason) => Error::new(format!("{location}: {reason}")),
            other => other,
        })
    }
}

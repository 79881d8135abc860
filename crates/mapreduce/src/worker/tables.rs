//! An attempt at a map or a reduce of `group` and `join`.

use crate::counters::Counters;
use crate::error::{Error, Result};
use crate::function::{Emit, Reduce};
use crate::input::read::{RecordOrigin, line_at};
use crate::input::split::{Chunk, Split};
use crate::table::group::map::GroupMap;
use crate::table::group::reduce::GroupReduce;
use crate::table::join::{JoinMap, JoinReduce};
use crate::table::plan::TableJob;
use crate::table::query::Operation;
use crate::table::read::{Layout, TableReader, Visitor};
use crate::table::row::{Row, RowMap};
use crate::worker::map::Skipped;
use crate::worker::pulse::Pulse;
use crate::worker::task::Task;

impl Task<'_> {
    pub(super) fn map_table(&self, job: &TableJob, split: &Split) -> Result<Counters> {
        let table = split
            .0
            .first()
            .map(layout_of)
            .transpose()?
            .map_or(0, |layout| layout.table);
        let reader = TableReader::new(
            &job.tables[table],
            &job.query,
            self.job.memory_bytes as usize,
        );
        match job.operation {
            Operation::Group => {
                let map = GroupMap::new(
                    job,
                    self.job.partitioner.count(),
                    self.job.memory_bytes as usize,
                )?;
                self.map_rows(split, reader, map)
            }
            Operation::Join => self.map_rows(split, reader, JoinMap::new(job, table)?),
        }
    }

    fn map_rows(
        &self,
        split: &Split,
        mut reader: TableReader<'_>,
        mut map: impl RowMap,
    ) -> Result<Counters> {
        self.with_map_output(|out, skipped| {
            let (mut rows, mut bytes) = (0, 0);
            for chunk in &split.0 {
                let mut mapper = Mapper {
                    map: &mut map,
                    out,
                    skipped,
                    chunk,
                    pulse: self.pulse,
                    rows: 0,
                };
                bytes += reader.read(chunk, layout_of(chunk)?, &mut mapper)?;
                rows += mapper.rows;
            }
            if let Some(note) = reader.totals.note() {
                self.pulse.log().warn(&note);
            }
            map.finish(out)?;
            Ok((rows, bytes))
        })
    }

    pub(super) fn table_reduce(&self, job: &TableJob) -> Result<Box<dyn Reduce + '_>> {
        // Allow a quarter of the memory: merging map outputs may take half, and a hash table doubles to grow.
        let bytes_max = self.job.memory_bytes as usize / 4;
        let scratch = self.station.scratch(self.attempt, "spill");
        Ok(match job.operation {
            Operation::Group => Box::new(GroupReduce::new(job, bytes_max, scratch, self.pulse)?),
            Operation::Join => Box::new(JoinReduce::new(job, bytes_max, scratch, self.pulse)?),
        })
    }
}

fn layout_of(chunk: &Chunk) -> Result<&Layout> {
    let missing = || {
        Error::new(format!(
            "the job's record has no layout of {}",
            chunk.name()
        ))
    };
    chunk.layout.as_ref().ok_or_else(missing)
}

struct Mapper<'a, 'b, M> {
    map: &'a mut M,
    out: &'a mut Emit<'b>,
    skipped: &'a mut Skipped,
    chunk: &'a Chunk,
    pulse: &'a Pulse,
    rows: u64,
}

impl<M: RowMap> Visitor for Mapper<'_, '_, M> {
    #[inline]
    fn row(&mut self, row: &Row<'_>) -> Result<()> {
        self.map.map(row, self.out)?;
        self.rows += 1;
        self.pulse.advance(1)
    }

    fn wants(&self, row: &Row<'_>) -> bool {
        self.map.wants(row)
    }

    fn failed(&mut self, place: &RecordOrigin<'_>, error: Error) -> Result<()> {
        let mut place = *place;
        // Counting lines rereads the file up to here, so do it only for the record that ends the job.
        if matches!(error, Error::BadRecord(_)) && self.skipped.is_full() && self.chunk.start > 0 {
            place.line = line_at(self.chunk, place.offset).ok();
        }
        self.rows += 1;
        self.skipped.skip_or_fail(&place, error)?;
        self.pulse.advance(1)
    }
}

//! The reduce of `group`: merges the records of one bucket after the other, and writes the groups.
//!
//! A small result is kept to the end and written in the order of its keys, for people to read. A bucket that
//! does not fit into memory goes to disk in sorted runs, which are merged at the bucket's end.

use std::path::PathBuf;

use kvorum_base::cursor::Reader;

use super::Grouping;
use super::groups::{Groups, malformed};
use super::state::Value;
use crate::error::Result;
use crate::function::{Emit, Reduce, ValueSource, Values};
use crate::input::cells::Cell;
use crate::number::Number;
use crate::shuffle::merge::{Merge, Source};
use crate::shuffle::run::RunWriter;
use crate::table::key::{hash_of, key_parts};
use crate::table::output::Writer;
use crate::table::plan::TableJob;
use crate::worker::pulse::Pulse;

/// An output file of `group` is sorted by key only if it has at most this many groups.
const SORTED_GROUPS_MAX: usize = 50_000;

pub(crate) struct GroupReduce<'a> {
    key_columns: usize,
    groups: Groups,
    bucket: [u8; 4],
    /// True while no group was spilled or written, so the whole output can still be sorted in memory.
    is_small: bool,
    bytes_max: usize,
    scratch: PathBuf,
    spill: Option<RunWriter>,
    writer: Writer,
    pulse: &'a Pulse,
}

impl<'a> GroupReduce<'a> {
    pub(crate) fn new(
        job: &TableJob,
        bytes_max: usize,
        scratch: PathBuf,
        pulse: &'a Pulse,
    ) -> Result<Self> {
        let grouping = Grouping::new(&job.query)?;
        let mut groups = Groups::new(&grouping.aggregates);
        // Without `--by` there is one group, even of no rows.
        if grouping.by.is_empty() {
            groups.find(&[], hash_of(&[]));
        }
        Ok(Self {
            key_columns: grouping.by.len(),
            groups,
            bucket: [0; 4],
            is_small: true,
            bytes_max,
            scratch,
            spill: None,
            writer: Writer::new(job.format, &grouping.output),
            pulse,
        })
    }

    #[inline(always)]
    fn next_group(&mut self, from: &mut Reader<'_>) -> Result<usize> {
        let key = from.block("key").map_err(|_| malformed())?;
        Ok(self.groups.find(key, hash_of(key)))
    }

    fn maybe_spill(&mut self, out: &mut Emit<'_>) -> Result<()> {
        if self.groups.bytes() <= self.bytes_max {
            return Ok(());
        }
        let run = match &mut self.spill {
            Some(run) => run,
            none => none.insert(RunWriter::create(&self.scratch, 1)?),
        };
        self.is_small = false;
        out.count("reduce_spills", 1);
        spill(&mut self.groups, run)
    }

    fn end_bucket(&mut self, out: &mut Emit<'_>) -> Result<()> {
        if let Some(mut run) = self.spill.take() {
            spill(&mut self.groups, &mut run)?;
            let mut merge = Merge::new(Source::of_scratch(&run.finish_scratch()?))?;
            while merge.next_key()? {
                let group = self.groups.find(merge.key(), hash_of(merge.key()));
                while let Some(partials) = merge.next_value()? {
                    self.groups.merge(group, &mut Reader::new(partials))?;
                }
                if self.groups.bytes() > self.bytes_max {
                    self.write(0..self.groups.len(), out)?;
                }
            }
        }
        self.is_small &= self.groups.len() <= SORTED_GROUPS_MAX;
        if self.is_small {
            return Ok(());
        }
        self.write(0..self.groups.len(), out)
    }

    /// Writes the groups to the output in this order, and removes them from memory.
    fn write(&mut self, order: impl IntoIterator<Item = usize>, out: &mut Emit<'_>) -> Result<()> {
        let (mut cells, mut text) = (Vec::new(), Vec::new());
        for group in order {
            let key = self.groups.key(group);
            cells.clear();
            for (column, part) in key_parts(key).take(self.key_columns).enumerate() {
                self.writer.put(column, Cell::exact(part), &mut cells);
            }
            for (column, (state, function)) in (self.key_columns..).zip(self.groups.states(group)) {
                text.clear();
                let kind = state.put_result(function, &mut text);
                self.writer
                    .put(column, Cell { text: &text, kind }, &mut cells);
            }
            let name = if self.key_columns == 0 { b"all" } else { key };
            self.writer.write(name, None, &cells, out)?;
            self.pulse.advance(1)?;
        }
        self.groups.clear();
        Ok(())
    }
}

impl Reduce for GroupReduce<'_> {
    fn reduce(&mut self, key: &[u8], values: &mut Values<'_>, out: &mut Emit<'_>) -> Result<()> {
        let (bucket, distinct) = key.split_first_chunk().ok_or_else(malformed)?;
        if *bucket != self.bucket {
            self.end_bucket(out)?;
            self.bucket = *bucket;
        }
        if !distinct.is_empty() {
            let mut pair = Reader::new(distinct);
            let group = self.next_group(&mut pair)?;
            let aggregate = pair.varint("aggregate").map_err(|_| malformed())?;
            self.groups.count_distinct(group, aggregate as usize);
            return self.maybe_spill(out);
        }
        while let Some(chunk) = values.next()? {
            let mut records = Reader::new(chunk);
            while !records.is_empty() {
                let group = self.next_group(&mut records)?;
                self.groups.merge(group, &mut records)?;
            }
            self.maybe_spill(out)?;
        }
        Ok(())
    }

    fn finish(&mut self, out: &mut Emit<'_>) -> Result<()> {
        self.writer.maybe_write_header(out)?;
        self.end_bucket(out)?;
        let rank = |part: &[u8]| match Number::digits(part, b'.') {
            Some((digits, scale)) => Value::Number(Number::Small(digits, scale)),
            None if part.is_empty() => Value::Null,
            None => Value::Text(part.to_vec()),
        };
        let mut order: Vec<usize> = (0..self.groups.len()).collect();
        order.sort_by_cached_key(|group| {
            let key = self.groups.key(*group);
            (key_parts(key).map(rank).collect::<Vec<_>>(), key)
        });
        self.write(order, out)
    }
}

/// Writes all groups, sorted by key, to a temporary file, and frees their memory.
fn spill(groups: &mut Groups, run: &mut RunWriter) -> Result<()> {
    let mut order: Vec<usize> = (0..groups.len()).collect();
    order.sort_unstable_by_key(|group| groups.key(*group));
    let mut partials = Vec::new();
    for group in order {
        groups.encode(group, &mut partials);
        run.pair(groups.key(group), &partials)?;
    }
    groups.clear();
    run.end_segment(0)
}

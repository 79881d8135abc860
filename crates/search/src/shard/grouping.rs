//! GROUPBY on columns: sorts the matches of a window into *buckets* of equal cells, and hands each bucket to
//! the stage at once. Only the first document of a bucket has its record read.
//!
//! One group may get several buckets. That costs time, and changes no result.

use std::ops::Range;

use super::windows::Windows;
use crate::budget::Budget;
use crate::definition::FieldId;
use crate::error::Result;
use crate::index::{self, Ids, Snapshot};
use crate::pipeline::{Column, Source, Stage};
use crate::value::Row;

/// The target cost (estimated in ns) of grouping one range of document ids, if all of them match.
const WINDOW_UNITS: u64 = 500_000;
/// The cost (estimated in ns) of finding a match's group, besides reading its value.
const BUCKET_UNITS: u64 = 6;
/// The most work between yields when adding rows to a group, measured as row bytes times reducer count.
const STEP_BYTES: usize = 512 * 1024;
/// The most entries in the hash table that puts documents with equal GROUPBY values into one bucket. After
/// `TRIES` collisions, a document gets a bucket of its own.
const CAPACITY_MAX: usize = 8192;
const TRIES: usize = 4;

pub(super) struct Grouping {
    windows: Windows,
    /// The fields by which documents are bucketed. Each bucket is then added to its GROUPBY group at once.
    shared: Vec<FieldId>,
    /// The columns that differ within a group, each with the numeric field from which it is read.
    varying: Vec<(usize, FieldId)>,
    reducer_count: usize,
    /// The matches in the current range of document ids, ordered so that equal `shared` values are adjacent.
    ids: Vec<u32>,
    /// The non-empty ranges of `ids` with equal GROUPBY values that have yet to be added to their group.
    buckets: Vec<Range<usize>>,
}

/// A hash table entry for grouping documents one field at a time: those in bucket `parent` whose value of the
/// next field is `identity` go to bucket `child`.
#[derive(Clone, Copy, Default)]
struct Split {
    identity: u64,
    parent: u32,
    /// The number of the new bucket for these documents, or 0 if this hash table entry is free.
    child: u32,
}

impl Grouping {
    /// Returns `None` unless the stage is a GROUPBY that reads only SORTABLE or numeric fields.
    pub(super) fn new(
        matches: &Ids,
        stage: &Stage,
        columns: &[Column],
        snapshot: &Snapshot,
    ) -> Option<Self> {
        let (grouped, reducer_count) = stage.grouped_columns()?;
        let (mut shared, mut varying, mut id_units) = (Vec::new(), Vec::new(), BUCKET_UNITS);
        for (at, column) in columns.iter().enumerate() {
            let field = match column.source {
                _ if column.is_deferred() => continue,
                Source::Field(field) | Source::SortKey(field) => field,
                _ => return None,
            };
            let cells = index::Column::of(snapshot, field)?;
            if cells.is_numeric() && !grouped.contains(&at) {
                varying.push((at, field));
            } else {
                shared.push(field);
                id_units += BUCKET_UNITS + cells.cell_units();
            }
        }
        Some(Self {
            windows: Windows::new(matches, WINDOW_UNITS.div_ceil(id_units) as usize),
            shared,
            varying,
            reducer_count,
            ids: Vec::new(),
            buckets: Vec::new(),
        })
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of_val(&self.ids[..]) + size_of_val(&self.buckets[..])
    }

    /// Returns the first of the next run of documents that have equal GROUPBY values; `None` at the end.
    pub(super) fn next(&mut self, snapshot: &Snapshot, budget: &mut Budget) -> Option<u32> {
        if self.buckets.is_empty() && self.windows.advance() {
            self.fill_buckets(snapshot, budget);
        }
        Some(self.ids[self.buckets.last()?.start])
    }

    /// Adds the next run of matches with equal GROUPBY values to their group. `row` must hold the values of
    /// the document that [`Self::next`] returned.
    pub(super) fn add_rows(
        &mut self,
        row: &mut Row,
        stage: &mut Stage,
        snapshot: &Snapshot,
        budget: &mut Budget,
    ) -> Result<()> {
        let mut bucket = self.buckets.pop().expect("a bucket");
        let rows_max = STEP_BYTES.div_ceil(row.memory_bytes() * self.reducer_count.max(1));
        let ids = &self.ids[bucket.start..][..bucket.len().min(rows_max)];
        bucket.start += ids.len();
        self.buckets.extend((!bucket.is_empty()).then_some(bucket));
        let numbers = self.varying.iter().map(|(at, field)| {
            let cells = index::Column::of(snapshot, *field).expect("a column");
            (*at, cells)
        });
        let numbers = Vec::from_iter(numbers);
        budget.spend(stage.add_to_one_group(row, ids.len(), |number, row| {
            for (at, cells) in &numbers {
                row.values[*at] = cells.number(ids[number]);
            }
        })?);
        Ok(())
    }

    fn fill_buckets(&mut self, snapshot: &Snapshot, budget: &mut Budget) {
        let mut ids = Vec::new();
        self.windows.for_each(|id| ids.push(id));
        let (mut buckets, mut last) = (vec![0; ids.len()], 0);
        for field in &self.shared {
            let cells = index::Column::of(snapshot, *field).expect("a column");
            last = split(&ids, &mut buckets, cells);
            budget.spend(ids.len() as u64 * (BUCKET_UNITS + cells.cell_units()));
        }
        // Counting-sort the ids by their bucket number. Each range starts empty, and grows as ids are placed.
        let mut sizes = vec![0; last as usize + 1];
        buckets
            .iter()
            .for_each(|bucket| sizes[*bucket as usize] += 1);
        let mut start = 0;
        for size in sizes {
            self.buckets.push(start..start);
            start += size;
        }
        self.ids.resize(ids.len(), 0);
        for (id, bucket) in ids.iter().zip(buckets) {
            let range = &mut self.buckets[bucket as usize];
            self.ids[range.end] = *id;
            range.end += 1;
        }
        self.buckets.retain(|range| !range.is_empty());
        budget.spend(ids.len() as u64 * BUCKET_UNITS);
    }
}

/// Subdivides buckets of documents by one more GROUPBY field. `buckets` holds the bucket number of each of
/// `ids`. Returns the highest new bucket number.
fn split(ids: &[u32], buckets: &mut [u32], cells: index::Column<'_>) -> u32 {
    let capacity = (2 * ids.len()).next_power_of_two().min(CAPACITY_MAX);
    let (mut table, mut last) = (vec![Split::default(); capacity + TRIES], 0);
    for (id, bucket) in ids.iter().zip(buckets) {
        let parent = *bucket;
        let known = cells.identity(*id).and_then(|identity| {
            let mixed = (identity ^ identity >> 32).wrapping_add(u64::from(parent) << 20);
            let home = mixed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - capacity.ilog2());
            let entry = table[home as usize..][..TRIES].iter_mut().find(|entry| {
                entry.identity == identity && entry.parent == parent || entry.child == 0
            })?;
            if entry.child == 0 {
                last += 1;
                (entry.identity, entry.parent, entry.child) = (identity, parent, last);
            }
            Some(entry.child)
        });
        *bucket = known.unwrap_or_else(|| {
            last += 1;
            last
        });
    }
    last
}

//! The map of `group`: from rows to chunks of records.

use kvorum_base::cursor::{Reader, put_block, put_varint};

use super::Grouping;
use super::groups::Groups;
use super::state::{Aggregate, Function};
use crate::error::Result;
use crate::function::Emit;
use crate::table::key::hash_of;
use crate::table::plan::TableJob;
use crate::table::row::{Row, RowMap};

/// The minimum number of buckets into which a map task sorts rows by the hash value of their key. Each has a
/// write buffer, and many more would not fit into the CPU cache.
const BUCKETS_MIN: u32 = 512;
const CHUNK_BYTES: usize = 2 << 10;
/// The size limit of a map task's pre-aggregation table. Beyond it, a cache miss costs more than sending a
/// row.
const TABLE_BYTES_MAX: usize = 4 << 20;
/// If the last N rows had few equal keys, the next `N * BYPASS_FACTOR` are emitted without pre-aggregation.
const BYPASS_FACTOR: usize = 64;

pub(crate) struct GroupMap {
    grouping: Grouping,
    groups: Groups,
    bytes_max: usize,
    merged_rows: usize,
    bypassing_rows: usize,
    chunks: Chunks,
    key: Vec<u8>,
    partials: Vec<u8>,
    distinct: Distinct,
}

impl GroupMap {
    pub(crate) fn new(job: &TableJob, reducers: u32, memory_bytes: usize) -> Result<Self> {
        let grouping = Grouping::new(&job.query)?;
        let bytes_max = (memory_bytes / 8).min(TABLE_BYTES_MAX);
        Ok(Self {
            groups: Groups::new(&grouping.aggregates),
            bytes_max,
            merged_rows: 0,
            bypassing_rows: 0,
            chunks: Chunks(vec![
                Vec::new();
                BUCKETS_MIN.next_multiple_of(reducers) as usize
            ]),
            key: Vec::new(),
            partials: Vec::new(),
            distinct: Distinct::new(&grouping.aggregates, bytes_max),
            grouping,
        })
    }

    fn flush_groups(&mut self, out: &mut Emit<'_>) -> Result<()> {
        for group in 0..self.groups.len() {
            let key = self.groups.key(group);
            self.groups.encode(group, &mut self.partials);
            self.chunks.push(key, hash_of(key), &self.partials, out)?;
        }
        if self.merged_rows < 2 * self.groups.len() {
            self.bypassing_rows = BYPASS_FACTOR * self.merged_rows;
        }
        self.merged_rows = 0;
        self.groups.clear();
        Ok(())
    }
}

impl RowMap for GroupMap {
    fn map(&mut self, row: &Row<'_>, out: &mut Emit<'_>) -> Result<()> {
        if !self.grouping.compute(row, &mut self.partials)? {
            return Ok(());
        }
        let key = row.key(&self.grouping.by, &mut self.key)?;
        let hash = hash_of(key);
        if !self.distinct.columns.is_empty() {
            self.distinct
                .send(row, self.chunks.bucket(hash), key, out)?;
        }
        if self.bypassing_rows > 0 {
            self.bypassing_rows -= 1;
            return self.chunks.push(key, hash, &self.partials, out);
        }
        let group = self.groups.find(key, hash);
        self.groups.merge(group, &mut Reader::new(&self.partials))?;
        self.merged_rows += 1;
        if self.groups.bytes() > self.bytes_max {
            self.flush_groups(out)?;
        }
        Ok(())
    }

    fn wants(&self, row: &Row<'_>) -> bool {
        self.grouping.wants(row)
    }

    fn finish(&mut self, out: &mut Emit<'_>) -> Result<()> {
        self.flush_groups(out)?;
        let mut filled = (0u32..)
            .zip(&self.chunks.0)
            .filter(|(_, chunk)| !chunk.is_empty());
        filled.try_for_each(|(bucket, chunk)| out.pair(&bucket.to_be_bytes(), chunk))
    }
}

/// For each hash bucket, the buffered rows that have not been emitted yet.
struct Chunks(Vec<Vec<u8>>);

impl Chunks {
    /// Returns a key's bucket from the high bits of its hash, since the low bits choose the slot in a table.
    fn bucket(&self, hash: u32) -> u32 {
        ((u64::from(hash) * self.0.len() as u64) >> 32) as u32
    }

    #[inline(always)]
    fn push(&mut self, key: &[u8], hash: u32, partials: &[u8], out: &mut Emit<'_>) -> Result<()> {
        let bucket = self.bucket(hash);
        let chunk = &mut self.0[bucket as usize];
        put_block(chunk, key);
        chunk.extend_from_slice(partials);
        if chunk.len() >= CHUNK_BYTES {
            // This buffer holds many rows, so `--skip-bad` must not treat a failure here as one bad row.
            out.pair(&bucket.to_be_bytes(), chunk)
                .map_err(|error| error.at("a group"))?;
            chunk.clear();
            chunk.shrink_to(2 * CHUNK_BYTES);
        }
        Ok(())
    }
}

/// Emits each group's values for `--distinct`, so that the reduce task can count the different ones.
struct Distinct {
    /// For each `--distinct` aggregate: its index, its column, and a buffer for the pair that it emits.
    columns: Vec<(u64, usize, Vec<u8>)>,
    /// The recently emitted combinations of group key and cell value, kept to avoid emitting duplicates.
    sent: Groups,
    bytes_max: usize,
}

impl Distinct {
    fn new(aggregates: &[Aggregate], bytes_max: usize) -> Self {
        let distinct = (0..)
            .zip(aggregates)
            .filter(|(_, one)| one.function == Function::Distinct);
        Self {
            columns: distinct
                .map(|(index, one)| (index, one.column, Vec::new()))
                .collect(),
            sent: Groups::new(&[]),
            bytes_max,
        }
    }

    fn send(&mut self, row: &Row<'_>, bucket: u32, key: &[u8], out: &mut Emit<'_>) -> Result<()> {
        // Build all pairs before emitting any, so that a row with a bad cell leaves no output.
        for (index, column, pair) in &mut self.columns {
            pair.clear();
            if !row.cell(*column).text.is_empty() {
                pair.extend_from_slice(&bucket.to_be_bytes());
                put_block(pair, key);
                put_varint(pair, *index);
                row.put_key(*column, pair)?;
            }
        }
        for (.., pair) in self.columns.iter().filter(|(.., pair)| !pair.is_empty()) {
            let known = self.sent.len();
            if self.sent.find(pair, hash_of(pair)) == known {
                out.pair(pair, &[])?;
            }
        }
        if self.sent.bytes() > self.bytes_max {
            self.sent.clear();
        }
        Ok(())
    }
}

//! The output buffer of a map task: pairs are gathered in memory, sorted, combined and spilled.
//!
//! Pairs lie one after the other in an arena. The sort works on an index of 24 bytes for each: the first
//! eight bytes of its key as a number, its partition, and its offset; few comparisons read the arena. When
//! arena and index reach their share of the memory they are sorted and written as one segment for each
//! partition. Without a combiner all segments stay in one file, and the reduce merges them; with one, a task
//! that has spilled several times merges its segments at its end, since that is where equal keys meet.
//!
//! Numbers that are to be added up go to a table first ([`Sums`]) and become pairs when it is full.

use std::path::{Path, PathBuf};

use crate::counters::Counters;
use crate::error::{Error, Result, excerpt, guarded};
use crate::function::{Emit, Reduce, Sink, ValueSource, Values, decimal};
use crate::shuffle::merge::{Merge, Source, prefix_of};
use crate::shuffle::partition::Partitioner;
use crate::shuffle::run::{RunFile, RunWriter};
use crate::shuffle::sums::Sums;
use crate::worker::pulse::Pulse;

/// The size limit of the buffer that holds a map task's emitted keys and values. Its offsets are `u32`.
const ARENA_BYTES_MAX: usize = u32::MAX as usize;
/// The size limit of a key-value pair, however much memory there is, since it must fit in one file block.
const PAIR_BYTES_MAX: usize = 512 << 20;
/// The size limit of the key buffer in a map task's table of sums by key. Its offsets are `u32`.
const SUMS_BYTES_MAX: usize = 1 << 30;
/// The maximum number of spills that a map merges itself; more are left to the reduce.
const MERGE_DEPTH_MAX: usize = 64;

#[derive(Clone, Copy)]
struct Entry {
    prefix: u64,
    partition: u32,
    at: u32,
    key_len: u32,
    value_len: u32,
}

const ENTRY_BYTES: usize = std::mem::size_of::<Entry>();

/// The sort buffer for the key-value pairs that one map attempt emits.
pub(crate) struct MapBuffer<'a> {
    partitioner: &'a Partitioner,
    combine: Option<Box<dyn Reduce>>,
    pulse: &'a Pulse,
    path: PathBuf,
    arena: Vec<u8>,
    entries: Vec<Entry>,
    bytes_max: usize,
    sums: Sums,
    sums_bytes_max: usize,
    spill: Option<RunWriter>,
    spills: u64,
    counters: Counters,
    pairs: u64,
}

impl<'a> MapBuffer<'a> {
    /// Creates a sort buffer of about `memory_bytes` for key-value pairs, which end up sorted in the file
    /// `path`.
    pub(crate) fn new(
        partitioner: &'a Partitioner,
        combine: Option<Box<dyn Reduce>>,
        memory_bytes: usize,
        path: &Path,
        pulse: &'a Pulse,
    ) -> Self {
        Self {
            partitioner,
            combine,
            pulse,
            path: path.to_owned(),
            arena: Vec::new(),
            entries: Vec::new(),
            bytes_max: (memory_bytes / 2).min(ARENA_BYTES_MAX),
            sums: Sums::default(),
            sums_bytes_max: (memory_bytes / 8).min(SUMS_BYTES_MAX),
            spill: None,
            spills: 0,
            counters: Counters::new(),
            pairs: 0,
        }
    }

    fn push(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        let bytes = key.len() + value.len();
        let filled = self.arena.len() + (self.entries.len() + 1) * ENTRY_BYTES;
        if filled + bytes > self.bytes_max || bytes > PAIR_BYTES_MAX {
            self.spill()?;
            if bytes + ENTRY_BYTES > self.bytes_max || bytes > PAIR_BYTES_MAX {
                return Err(Error::bad_record(format!(
                    "a pair of {bytes} bytes does not fit into the memory limit"
                )));
            }
        }
        if self.arena.capacity() == 0 {
            // This reserves only address space until pages are touched. Growing step by step would briefly
            // hold two copies.
            self.arena.reserve_exact(self.bytes_max);
            self.entries.reserve_exact(self.bytes_max / ENTRY_BYTES);
        }
        let at = self.arena.len() as u32;
        self.arena.extend_from_slice(key);
        self.arena.extend_from_slice(value);
        self.entries.push(Entry {
            prefix: prefix_of(key),
            partition: self.partitioner.of(key),
            at,
            key_len: key.len() as u32,
            value_len: value.len() as u32,
        });
        self.pairs += 1;
        Ok(())
    }

    fn flush_sums(&mut self) -> Result<()> {
        let sums = std::mem::take(&mut self.sums);
        for (key, sum) in sums.iter() {
            self.push(key, decimal(sum, &mut [0; 20]))?;
        }
        Ok(())
    }

    fn create_run(&self) -> Result<RunWriter> {
        let mut run = RunWriter::create(&self.path, self.partitioner.count_of_map())?;
        // Skip lz4 for the built-in `group` app: its unsorted binary records would compress slowly and
        // poorly.
        run.compresses = !matches!(self.partitioner, Partitioner::Buckets(_));
        Ok(run)
    }

    /// Sorts the buffered pairs, and writes them as one segment for each partition.
    fn spill(&mut self) -> Result<()> {
        if self.entries.is_empty() {
            return Ok(());
        }
        let arena = &self.arena;
        self.entries.sort_unstable_by(|a, b| {
            let places = (a.partition, a.prefix).cmp(&(b.partition, b.prefix));
            // Keep pairs with equal keys in emission order, which a reduce may rely on. So sort by offset. An
            // empty pair has the same offset as the next pair, so break that tie by length.
            places
                .then_with(|| key_of(arena, a).cmp(key_of(arena, b)))
                .then((a.at, a.value_len).cmp(&(b.at, b.value_len)))
        });
        self.pulse.beat()?;
        if self.spill.is_none() {
            self.spill = Some(self.create_run()?);
        }
        let spill = self.spill.as_mut().expect("made above");
        let mut from = 0;
        while from < self.entries.len() {
            let partition = self.entries[from].partition;
            let len = self.entries[from..].partition_point(|entry| entry.partition == partition);
            let entries = &self.entries[from..from + len];
            match &mut self.combine {
                None => {
                    for entry in entries {
                        spill.pair(key_of(arena, entry), value_of(arena, entry))?;
                    }
                }
                Some(combine) => {
                    let mut sink = Combined::new(spill, self.partitioner, partition);
                    let mut memory = InMemory {
                        arena,
                        entries,
                        next: 0,
                        until: 0,
                    };
                    let counters = &mut self.counters;
                    let mut out = Emit {
                        sink: &mut sink,
                        counters,
                    };
                    while let Some(key) = memory.next_key() {
                        let mut values = Values {
                            source: &mut memory,
                        };
                        reduce_key(combine.as_mut(), key, &mut values, &mut out)?;
                    }
                    combine.finish(&mut out)?;
                }
            }
            spill.end_segment(partition)?;
            self.pulse.beat()?;
            from += len;
        }
        self.entries.clear();
        self.arena.clear();
        self.spills += 1;
        Ok(())
    }

    /// Writes the remaining pairs and completes the map's output file. Adds the combiner's counters.
    pub(crate) fn finish(mut self, counters: &mut Counters) -> Result<()> {
        self.flush_sums()?;
        self.spill()?;
        let writer = match self.spill.take() {
            Some(writer) => writer,
            None => self.create_run()?,
        };
        let depth = writer.depth();
        let run = writer.finish()?;
        self.arena = Vec::new();
        self.entries = Vec::new();
        if depth > 1 && depth <= MERGE_DEPTH_MAX && self.combine.is_some() {
            self.merge(&run)?;
        }
        counters.add("map_output_pairs", self.pairs as i64);
        counters.add("map_spills", self.spills as i64);
        counters.merge(&self.counters);
        Ok(())
    }

    /// Merges the spilled segments of `run` through the combiner into a new file, which replaces it.
    fn merge(&mut self, run: &RunFile) -> Result<()> {
        let combine = self.combine.as_mut().expect("only with a combiner");
        let path = self.path.with_extension("merge");
        let partitions = self.partitioner.count();
        let mut writer = RunWriter::create(&path, partitions)?;
        for partition in 0..partitions {
            let mut merge = Merge::new(Source::of_partition(run, partition))?;
            let mut sink = Combined::new(&mut writer, self.partitioner, partition);
            let mut out = Emit {
                sink: &mut sink,
                counters: &mut self.counters,
            };
            reduce_all(combine.as_mut(), &mut merge, &mut out, self.pulse)?;
            writer.end_segment(partition)?;
        }
        writer.finish()?;
        std::fs::rename(&path, &self.path).map_err(Error::io(format!("rename {}", path.display())))
    }
}

pub(crate) fn reduce_all(
    reduce: &mut dyn Reduce,
    merge: &mut Merge,
    out: &mut Emit<'_>,
    pulse: &Pulse,
) -> Result<u64> {
    let mut keys = 0;
    let mut key = Vec::new();
    while merge.next_key()? {
        key.clear();
        key.extend_from_slice(merge.key());
        pulse.advance(1)?;
        let mut source = Counted { merge, pulse };
        reduce_key(
            reduce,
            &key,
            &mut Values {
                source: &mut source,
            },
            out,
        )?;
        keys += 1;
    }
    reduce.finish(out)?;
    Ok(keys)
}

/// Calls a reduce function for one key, and adds the key to any error.
fn reduce_key(
    reduce: &mut dyn Reduce,
    key: &[u8],
    values: &mut Values<'_>,
    out: &mut Emit<'_>,
) -> Result<()> {
    guarded(|| reduce.reduce(key, values, out))
        .map_err(|error| error.at(format_args!("the key {}", excerpt(key))))
}

/// Passes a merge's values to a reduce function, and counts each one as progress of the task attempt.
struct Counted<'a> {
    merge: &'a mut Merge,
    pulse: &'a Pulse,
}

impl ValueSource for Counted<'_> {
    fn next_value(&mut self) -> Result<Option<&[u8]>> {
        self.pulse.advance(1)?;
        self.merge.next_value()
    }
}

impl Sink for MapBuffer<'_> {
    fn line(&mut self, line: &[u8]) -> Result<()> {
        let (key, value) = self.partitioner.split(line);
        self.pair(key, value)
    }

    fn pair(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.push(key, value)
    }

    fn sum(&mut self, key: &[u8], amount: u64) -> Result<()> {
        if self.sums.add(key, amount) && self.sums.bytes() > self.sums_bytes_max {
            self.flush_sums()?;
        }
        Ok(())
    }
}

fn key_of<'a>(arena: &'a [u8], entry: &Entry) -> &'a [u8] {
    let at = entry.at as usize;
    &arena[at..at + entry.key_len as usize]
}

fn value_of<'a>(arena: &'a [u8], entry: &Entry) -> &'a [u8] {
    let at = entry.at as usize + entry.key_len as usize;
    &arena[at..at + entry.value_len as usize]
}

/// A cursor over the sorted pairs of one partition in memory, which yields each key with its values.
struct InMemory<'a> {
    arena: &'a [u8],
    entries: &'a [Entry],
    next: usize,
    /// The index in `entries` just past the current key's last pair.
    until: usize,
}

impl<'a> InMemory<'a> {
    fn next_key(&mut self) -> Option<&'a [u8]> {
        self.next = self.until;
        let key = key_of(self.arena, self.entries.get(self.next)?);
        let same = |entry: &&Entry| key_of(self.arena, entry) == key;
        self.until = self.next + self.entries[self.next..].iter().take_while(same).count();
        Some(key)
    }
}

impl ValueSource for InMemory<'_> {
    fn next_value(&mut self) -> Result<Option<&[u8]>> {
        if self.next == self.until {
            return Ok(None);
        }
        self.next += 1;
        Ok(Some(value_of(self.arena, &self.entries[self.next - 1])))
    }
}

/// The sink of a combiner. It appends to a sorted file, so the combiner must emit its keys in order, and only
/// keys of the current partition.
struct Combined<'a> {
    run: &'a mut RunWriter,
    partitioner: &'a Partitioner,
    partition: u32,
    last: Vec<u8>,
}

impl<'a> Combined<'a> {
    fn new(run: &'a mut RunWriter, partitioner: &'a Partitioner, partition: u32) -> Self {
        Self {
            run,
            partitioner,
            partition,
            last: Vec::new(),
        }
    }
}

impl Sink for Combined<'_> {
    fn line(&mut self, line: &[u8]) -> Result<()> {
        let (key, value) = self.partitioner.split(line);
        self.pair(key, value)
    }

    fn pair(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        if self.last != key {
            if key < self.last.as_slice() || self.partitioner.of(key) != self.partition {
                let key = String::from_utf8_lossy(key);
                return Err(Error::Lasting(format!(
                    "the combiner emitted {key:?} out of order: it may emit only keys it was given"
                )));
            }
            self.last.clear();
            self.last.extend_from_slice(key);
        }
        self.run.pair(key, value)
    }
}

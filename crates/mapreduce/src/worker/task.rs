//! One attempt at one task, from its input to its complete file. The parts specific to maps are in `map`.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::app::App;
use crate::coordinator::AttemptId;
use crate::counters::Counters;
use crate::error::{Error, Result, excerpt, guarded};
use crate::function::{Emit, Reduce, Setup, Sink, ValueSource, Values};
use crate::input::split::Split;
use crate::job::{Job, Program};
use crate::shuffle::buffer::reduce_all;
use crate::shuffle::merge::{Merge, Source};
use crate::shuffle::run::{BLOCK_BYTES, RunFile, RunWriter, SegmentReader};
use crate::streaming::search::{Search, Suspect};
use crate::streaming::{Child, Combiner, Launch, put_line};
use crate::wire::Input;
use crate::worker::map_outputs::Fetcher;
use crate::worker::pulse::Pulse;
use crate::worker::station::Station;

/// The memory for one sorted input of a merge: a block, its compressed form, and some slack.
const SEGMENT_BYTES: usize = 3 * BLOCK_BYTES;
/// The maximum number of segments in one merge. More would only cost file descriptors and comparisons.
const FAN_IN_MAX: usize = 512;
const OUTPUT_BYTES: usize = 256 << 10;
/// If a reduce command fails, its input is bisected to find the key at fault. The values of one key are
/// tested together, in pieces of about this size.
const SUSPECT_BYTES: usize = 1 << 20;

pub(crate) struct Task<'a> {
    pub(crate) job: &'a Job,
    pub(crate) apps: &'a [App],
    pub(crate) station: &'a Station,
    pub(crate) attempt: AttemptId,
    pub(crate) pulse: &'a Arc<Pulse>,
    /// True if a failure ends the job, which makes it worth the time to search for the bad record.
    pub(crate) is_last: bool,
}

impl Task<'_> {
    /// Runs a reduce over the outputs of these map attempts. Its output is complete and synced when this
    /// returns.
    pub(crate) fn reduce(&self, inputs: &[Input]) -> Result<Counters> {
        if let Some(table) = &self.job.table {
            return guarded(|| self.run_reduce(inputs, self.table_reduce(table)?.as_mut()));
        }
        guarded(|| match &self.job.program {
            Program::App(name) => {
                self.run_reduce(inputs, (self.app(name)?.reduce)(&self.setup())?.as_mut())
            }
            Program::Streaming { reduce, .. } => match reduce {
                Some(command) => self.reduce_by_command(inputs, command),
                None => self.run_reduce(inputs, &mut CopyLines),
            },
        })
    }

    pub(super) fn setup(&self) -> Setup {
        Setup {
            params: self.job.params.clone(),
            index: self.attempt.task.index,
            reducers: self.job.partitioner.count(),
            attempt: self.attempt.to_string(),
        }
    }

    pub(super) fn app(&self, name: &str) -> Result<&App> {
        let found = self.apps.iter().find(|app| app.name == name);
        found.ok_or_else(|| Error::new(format!("this worker has no app {name:?}")))
    }

    pub(super) fn launch(&self, command: &str, split: Option<&Split>) -> Launch {
        Launch::new(command, self.job, self.attempt, split, self.pulse)
    }

    pub(super) fn make_combine(&self) -> Result<Option<Box<dyn Reduce>>> {
        match &self.job.program {
            Program::App(name) => self
                .app(name)?
                .combine
                .as_ref()
                .map(|make| make(&self.setup()))
                .transpose(),
            Program::Streaming { combine, .. } => Ok(combine.as_ref().map(|command| {
                Box::new(Combiner::new(self.launch(command, None))) as Box<dyn Reduce>
            })),
        }
    }

    /// Moves the attempt's file into the object store, if results go there.
    pub(super) fn maybe_send(&self, file: &Path) -> Result<()> {
        let Some(objects) = &self.job.objects else {
            return Ok(());
        };
        objects.put(self.attempt, file, self.pulse)?;
        std::fs::remove_file(file).map_err(Error::io(format!("remove {}", file.display())))
    }

    fn reduce_by_command(&self, inputs: &[Input], command: &str) -> Result<Counters> {
        let launch = self.launch(command, None);
        let first = self.run_reduce(inputs, &mut Child::start(&launch)?);
        let (Err(Error::Command(reason)), true) = (&first, self.is_last) else {
            return first;
        };
        let culprits = Search::run(&launch, 0, |search| {
            let (mut merge, mut number) = (self.open_inputs(inputs, &mut Counters::new())?, 0);
            while merge.next_key()? {
                let (key, mut input) = (merge.key().to_vec(), Vec::new());
                number += 1;
                let suspect = |input| Suspect {
                    number,
                    input,
                    place: format!("the key {}", excerpt(&key)),
                };
                while let Some(value) = merge.next_value()? {
                    if input.len() > SUSPECT_BYTES {
                        search.add(suspect(std::mem::take(&mut input)))?;
                    }
                    put_line(Some(&key), value, &mut input);
                }
                search.add(suspect(input))?;
            }
            Ok(())
        })?;
        match culprits.first() {
            Some(culprit) => Err(Error::Lasting(format!("{}: {reason}", culprit.place))),
            None => first,
        }
    }

    fn run_reduce(&self, inputs: &[Input], reduce: &mut dyn Reduce) -> Result<Counters> {
        let mut counters = Counters::new();
        let mut merge = self.open_inputs(inputs, &mut counters)?;
        let mut output = OutputFile::create(self.station.file(self.attempt))?;
        let mut out = Emit {
            sink: &mut output,
            counters: &mut counters,
        };
        let keys = reduce_all(reduce, &mut merge, &mut out, self.pulse)?;
        let (lines, bytes) = (output.lines, output.finish(self.pulse)?);
        self.maybe_send(&self.station.file(self.attempt))?;
        counters.add("reduce_input_keys", keys as i64);
        counters.add("reduce_output_lines", lines as i64);
        counters.add("reduce_output_bytes", bytes as i64);
        Ok(counters)
    }

    /// Opens a k-way merge of all map outputs for this partition. Whenever more segments are open than the
    /// memory allows, they are merged into fewer, larger ones, which also bounds the open files. Segments are
    /// merged in order, so pairs with equal keys keep their order.
    fn open_inputs(&self, inputs: &[Input], counters: &mut Counters) -> Result<Merge> {
        let partition = if self.job.partitioner.is_per_map() {
            0
        } else {
            self.attempt.task.index
        };
        let fan_in = (self.job.memory_bytes as usize / 2 / SEGMENT_BYTES).clamp(2, FAN_IN_MAX);
        let mut sources = Vec::new();
        let mut merged = None;
        let mut fetcher = Fetcher::new(self.station, self.attempt);
        for input in inputs {
            let owner = Some(input.attempt);
            let readers = self.readers(input, partition, &mut fetcher)?;
            for (bytes, pairs) in readers.iter().map(SegmentReader::size) {
                counters.add("reduce_input_bytes", bytes as i64);
                counters.add("reduce_input_pairs", pairs as i64);
            }
            sources.extend(readers.into_iter().map(|reader| Source { reader, owner }));
            while sources.len() > fan_in {
                let rest = sources.split_off(fan_in);
                let group = std::mem::replace(&mut sources, rest);
                let writer = match &mut merged {
                    Some(writer) => writer,
                    none => none.insert(self.scratch(0)?),
                };
                self.merge_group(group, writer)?;
            }
            self.pulse.beat()?;
        }
        if let Some(mut writer) = merged {
            self.merge_group(sources, &mut writer)?;
            sources = Source::of_scratch(&writer.finish_scratch()?);
        }
        let mut pass = 0;
        while sources.len() > fan_in {
            pass += 1;
            let mut writer = self.scratch(pass)?;
            let mut all = sources.into_iter().peekable();
            while all.peek().is_some() {
                self.merge_group(all.by_ref().take(fan_in).collect(), &mut writer)?;
            }
            sources = Source::of_scratch(&writer.finish_scratch()?);
        }
        Merge::new(sources)
    }

    fn readers(
        &self,
        input: &Input,
        partition: u32,
        fetcher: &mut Fetcher<'_>,
    ) -> Result<Vec<SegmentReader>> {
        if !self.station.is_elsewhere(&input.place) {
            return match RunFile::open(&self.station.file(input.attempt)) {
                Ok(run) => Ok(run.segments(partition).collect()),
                Err(reason) => Err(Error::InputLost {
                    input: input.attempt,
                    reason,
                    unreachable: false,
                }),
            };
        }
        fetcher.fetch(input, partition, self.pulse)
    }

    /// Creates a temporary file for the sorted output of one pass of merging.
    fn scratch(&self, pass: u32) -> Result<RunWriter> {
        let path = self.station.scratch(self.attempt, &format!("merge-{pass}"));
        RunWriter::create(&path, 1)
    }

    fn merge_group(&self, group: Vec<Source>, writer: &mut RunWriter) -> Result<()> {
        let mut merge = Merge::new(group)?;
        let mut key = Vec::new();
        while merge.next_key()? {
            key.clear();
            key.extend_from_slice(merge.key());
            while let Some(value) = merge.next_value()? {
                self.pulse.advance(1)?;
                writer.pair(&key, value)?;
            }
        }
        writer.end_segment(0)
    }
}

/// The reduce of a job without a reduce command: it turns the output of one map into an output file.
struct CopyLines;

impl Reduce for CopyLines {
    fn reduce(&mut self, _: &[u8], lines: &mut Values<'_>, out: &mut Emit<'_>) -> Result<()> {
        while let Some(line) = lines.next()? {
            out.line(line)?;
        }
        Ok(())
    }
}

struct OutputFile {
    path: PathBuf,
    file: File,
    bytes: Vec<u8>,
    written: u64,
    lines: u64,
}

impl OutputFile {
    fn create(path: PathBuf) -> Result<Self> {
        let file = File::create(&path).map_err(Error::io(format!("create {}", path.display())))?;
        Ok(Self {
            path,
            file,
            bytes: Vec::with_capacity(OUTPUT_BYTES),
            written: 0,
            lines: 0,
        })
    }

    fn flush(&mut self) -> Result<()> {
        self.file
            .write_all(&self.bytes)
            .map_err(Error::io(format!("write {}", self.path.display())))?;
        self.written += self.bytes.len() as u64;
        self.bytes.clear();
        Ok(())
    }

    /// Flushes and syncs the file, since the attempt's report promises that the output is durable.
    fn finish(mut self, pulse: &Pulse) -> Result<u64> {
        self.flush()?;
        pulse.beat()?;
        self.file
            .sync_data()
            .map_err(Error::io(format!("sync {}", self.path.display())))?;
        Ok(self.written)
    }

    fn end_line(&mut self) -> Result<()> {
        self.bytes.push(b'\n');
        self.lines += 1;
        if self.bytes.len() >= OUTPUT_BYTES {
            self.flush()
        } else {
            Ok(())
        }
    }
}

impl Sink for OutputFile {
    fn pair(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.bytes.extend_from_slice(key);
        self.bytes.push(b'\t');
        self.bytes.extend_from_slice(value);
        self.end_line()
    }

    fn line(&mut self, line: &[u8]) -> Result<()> {
        self.bytes.extend_from_slice(line);
        self.end_line()
    }
}

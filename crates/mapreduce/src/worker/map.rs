//! An attempt at a map: every record of its split is mapped, or is skipped and kept, or is named
//! in the failure.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::PathBuf;

use crate::counters::{Counters, SKIPPED_RECORDS};
use crate::error::{Error, Result, guarded};
use crate::function::{Emit, Map};
use crate::input::format::Format;
use crate::input::read::{EachRecord, RecordOrigin, records};
use crate::input::split::Split;
use crate::job::Program;
use crate::shuffle::buffer::MapBuffer;
use crate::streaming::Child;
use crate::streaming::search::{Culprit, Search, Suspect};
use crate::worker::task::Task;

impl Task<'_> {
    /// Runs a map task. Its sorted output file is complete when this returns.
    pub(crate) fn map(&self, split: &Split) -> Result<Counters> {
        if let Some(table) = &self.job.table {
            return guarded(|| self.map_table(table, split));
        }
        guarded(|| match &self.job.program {
            Program::App(name) => {
                self.map_all(split, (self.app(name)?.map)(&self.setup())?.as_mut(), &[])
            }
            Program::Streaming { map, .. } => self.map_by_command(split, map),
        })
    }

    fn map_by_command(&self, split: &Split, command: &str) -> Result<Counters> {
        let launch = self.launch(command, Some(split));
        let allowed = self.job.bad_records_max;
        let first = self.map_all(split, &mut Child::start(&launch)?, &[]);
        if !matches!(first, Err(Error::Command(_))) || (allowed == 0 && !self.is_last) {
            return first;
        }
        let culprits = Search::run(&launch, allowed, |search| {
            let mut number = 0;
            let read = self.read(split, &mut |place, record| {
                number += 1;
                let Ok(record) = record else {
                    return Ok(());
                };
                let mut input = Vec::new();
                launch.put(&record, &mut input);
                search.add(Suspect {
                    number,
                    input,
                    place: place.to_string(),
                })
            });
            read.map(drop)
        })?;
        match culprits.last() {
            None => first,
            Some(last) if culprits.len() as u64 > allowed => {
                Err(too_many(&last.reason, &last.place, allowed))
            }
            // The command's only record, a whole file, is skipped, so do not start the command.
            Some(_) if launch.exact => self.map_all(split, &mut Idle, &culprits),
            Some(_) => self.map_all(split, &mut Child::start(&launch)?, &culprits),
        }
    }

    fn read(&self, split: &Split, each: &mut EachRecord<'_>) -> Result<u64> {
        let mut cutter = self.job.cutter();
        if let Program::App(name) = &self.job.program {
            cutter.needs_text =
                !cutter.dialect.is_bytes() && (self.app(name)?.needs_text)(&self.setup());
        }
        let bytes = records(split, &mut cutter, self.job.memory_bytes as usize, each)?;
        if let Some(note) = cutter.totals.and_then(|totals| totals.note()) {
            self.pulse.log().warn(&note);
        }
        Ok(bytes)
    }

    /// Maps the records of a split, except the `culprits` on which the command is known to fail.
    fn map_all(
        &self,
        split: &Split,
        map: &mut dyn Map,
        mut culprits: &[Culprit],
    ) -> Result<Counters> {
        let job = self.job;
        let skips_nulls = matches!(&job.program, Program::App(name) if self.app(name)?.skips_nulls);
        let nulls = skips_nulls.then(|| job.cutter());
        self.with_map_output(|out, skipped| {
            let mut seen = 0;
            let bytes = self.read(split, &mut |place, record| {
                self.pulse.advance(1)?;
                seen += 1;
                let mapped = match culprits {
                    [culprit, rest @ ..] if culprit.number == seen => {
                        culprits = rest;
                        Err(Error::bad_record(&culprit.reason))
                    }
                    _ => record.and_then(|record| match &nulls {
                        Some(cutter) if cutter.is_null(place.text, record.value) => Ok(()),
                        _ => guarded(|| map.map(&record, out)),
                    }),
                };
                mapped.or_else(|error| skipped.skip_or_fail(place, error))
            })?;
            map.finish(out)?;
            Ok((seen, bytes))
        })
    }

    /// Runs `map`, and writes its output and its skipped records to the attempt's files. `map` returns the
    /// numbers of records and bytes that it has read.
    pub(super) fn with_map_output(
        &self,
        map: impl FnOnce(&mut Emit<'_>, &mut Skipped) -> Result<(u64, u64)>,
    ) -> Result<Counters> {
        let job = self.job;
        let mut counters = Counters::new();
        let (combine, file) = (self.make_combine()?, self.station.file(self.attempt));
        let mut buffer = MapBuffer::new(
            &job.partitioner,
            combine,
            job.memory_bytes as usize,
            &file,
            self.pulse,
        );
        let mut skipped = Skipped {
            path: self.station.skipped(self.attempt),
            file: None,
            count: 0,
            count_max: job.bad_records_max,
            keeps_text: job.format != Format::Whole,
        };
        let mut out = Emit {
            sink: &mut buffer,
            counters: &mut counters,
        };
        let (seen, bytes) = map(&mut out, &mut skipped)?;
        counters.add("map_input_records", seen as i64);
        counters.add("map_input_bytes", bytes as i64);
        buffer.finish(&mut counters)?;
        if skipped.count > 0 {
            counters.add(SKIPPED_RECORDS, skipped.count as i64);
            skipped.sync()?;
            self.maybe_send(&skipped.path)?;
        }
        Ok(counters)
    }
}

fn too_many(reason: &str, place: &str, allowed: u64) -> Error {
    Error::Lasting(match allowed {
        0 => format!("{place}: {reason}"),
        _ => format!("more bad records than --skip-bad {allowed}; {place}: {reason}"),
    })
}

/// A map function that does nothing. It is used if the only record of a task's input is skipped.
struct Idle;

impl Map for Idle {
    fn map(&mut self, _: &crate::Record<'_>, _: &mut Emit<'_>) -> Result<()> {
        Ok(())
    }
}

/// The bad records of an attempt, a line for each: FILE:OFFSET TAB reason TAB record.
pub(super) struct Skipped {
    path: PathBuf,
    file: Option<BufWriter<File>>,
    count: u64,
    count_max: u64,
    /// True if a skipped record's text is saved with its position; false if records are whole files.
    keeps_text: bool,
}

impl Skipped {
    pub(super) fn is_full(&self) -> bool {
        self.count >= self.count_max
    }

    /// Saves a bad record if `--skip-bad` allows it. Returns any other error with the record's position.
    pub(super) fn skip_or_fail(&mut self, place: &RecordOrigin<'_>, error: Error) -> Result<()> {
        match error {
            Error::BadRecord(reason) if self.is_full() => {
                Err(too_many(&reason, &place.to_string(), self.count))
            }
            Error::BadRecord(reason) => {
                let text = if self.keeps_text { place.text } else { &[] };
                self.keep(&RecordOrigin { text, ..*place }, &reason)
            }
            error => Err(error.at(place)),
        }
    }

    fn keep(&mut self, place: &RecordOrigin<'_>, reason: &str) -> Result<()> {
        let failed = |error| Error::io(format!("write {}", self.path.display()))(error);
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(BufWriter::new(File::create(&self.path).map_err(failed)?)),
        };
        let flat = |text: &str| text.replace(['\t', '\r', '\n'], " ");
        let mut line = format!(
            "{}:{}\t{}\t",
            flat(place.source),
            place.offset,
            flat(reason)
        )
        .into_bytes();
        // Escape line feeds, which a value from the store may contain, to keep one line for each record.
        line.extend(
            place
                .text
                .split(|byte| *byte == b'\n')
                .collect::<Vec<_>>()
                .join(&b"\\n"[..]),
        );
        line.push(b'\n');
        self.count += 1;
        file.write_all(&line).map_err(failed)
    }

    /// Fsyncs the file of skipped records. A lost map output is recomputed, but this file would not be.
    fn sync(&mut self) -> Result<()> {
        let synced = self
            .file
            .iter_mut()
            .try_for_each(|file| file.flush().and_then(|()| file.get_ref().sync_data()));
        synced.map_err(Error::io(format!("write {}", self.path.display())))
    }
}

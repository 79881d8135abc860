//! Planning a job on tables: from flags and inputs to columns, layouts, splits and partitions.

use std::path::PathBuf;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result, warn};
use crate::host::Request;
use crate::host::plan::{TASKS_PER_WORKER, files};
use crate::input::split::{self, Chunk, Split};
use crate::job::Job;
use crate::keys::moment::Moments;
use crate::keys::url::is_url;
use crate::shuffle::partition::Partitioner;
use crate::table::dates::{ShortYears, settle_order};
use crate::table::fields::{ID, NAMES_MAX};
use crate::table::group::Grouping;
use crate::table::notation::Evidence;
use crate::table::output::OutputFormat;
use crate::table::profile::{Profile, as_text_advice};
use crate::table::query::{Operation, Query, listed};
use crate::table::read::Syntax;
use crate::table::row::{Column, Content};
use crate::table::sample::{Extent, Sample, Sampler};
use crate::table::{join, names};

/// Inputs up to this size give one output file by default: a second reducer would save almost no time.
const ONE_FILE_BYTES_MAX: u64 = 64 << 20;
/// The number of inputs on whose first rows the job is tried out before it really starts.
const DRY_RUNS: usize = 32;

/// The part of a job's description that is specific to jobs on tables (`group` and `join`).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct TableJob {
    pub(crate) operation: Operation,
    pub(crate) query: Query,
    /// For each table, the columns that the job reads.
    pub(crate) tables: Vec<Vec<Column>>,
    pub(super) format: OutputFormat,
}

/// Plans a job on tables (`group` or `join`): fills in its columns, input splits and partitioner.
pub(crate) fn plan(
    operation: Operation,
    request: &Request,
    job: &mut Job,
    moments: &mut Moments,
) -> Result<()> {
    check_flags(request)?;
    let mut planner = Planner {
        request,
        job,
        moments,
    };
    let (table, splits) = planner.plan(operation)?;
    let chunks = splits.iter().flat_map(|split| &split.0);
    let is_small = chunks.map(|chunk| chunk.end - chunk.start).sum::<u64>() <= ONE_FILE_BYTES_MAX;
    let reducers = request
        .reducers
        .unwrap_or(if is_small { 1 } else { request.workers });
    job.partitioner = match operation {
        Operation::Group if request.query.by.is_empty() => Partitioner::Buckets(1),
        Operation::Group => Partitioner::Buckets(reducers),
        Operation::Join => Partitioner::Hash(reducers),
    };
    (job.table, job.splits) = (Some(table), splits);
    Ok(())
}

fn check_flags(request: &Request) -> Result<()> {
    Err(Error::new(if request.format.is_some() {
        "group and join find the format of each input: leave out --format, or use --output-format"
    } else if !request.params.is_empty() {
        "group and join take no --param: name columns with --by, --sum, --on and the like"
    } else if request.dialect.is_bytes() {
        "group and join read text: leave out --encoding bytes"
    } else if request.keys.is_some() && request.query.output_format.is_some() {
        "rows become hashes in the store: leave out --output-format"
    } else {
        return Ok(());
    }))
}

/// The columns of each table, and the map tasks' inputs for all tables together.
type Planned = (Vec<Vec<Column>>, Vec<Split>);

struct Planner<'a> {
    request: &'a Request,
    job: &'a Job,
    moments: &'a mut Moments,
}

impl<'a> Planner<'a> {
    fn plan(&mut self, operation: Operation) -> Result<(TableJob, Vec<Split>)> {
        let (tables, splits) = match operation {
            Operation::Group => self.group()?,
            Operation::Join => self.join()?,
        };
        let query = self.request.query.clone();
        let format = match self.job.keys {
            Some(_) => OutputFormat::Hashes,
            None => query.output_format.unwrap_or(OutputFormat::Csv),
        };
        Ok((
            TableJob {
                operation,
                query,
                tables,
                format,
            },
            splits,
        ))
    }

    fn group(&mut self) -> Result<Planned> {
        let query = &self.request.query;
        let (grouping, texts) = (Grouping::new(query)?, listed(&query.as_text)?);
        let mut columns = grouping.columns().to_vec();
        let numeric = grouping.numeric();
        let sampler = self.sampler(0, grouping.columns(), &numeric);
        let mut samples = self.sample(&sampler, &self.request.inputs)?;
        for (at, column) in columns.iter_mut().enumerate() {
            let profile = profile(&samples, at);
            let is_text = names::position(&texts, &column.name).is_some();
            column.content = if is_text {
                Content::Text
            } else {
                profile.content()
            };
            column.nulls.common = !grouping.is_only_key(at)
                && (profile.is_mostly_digits() || grouping.parses(at, column.content));
            if grouping.compares_dates(at, column.content) {
                column.date_order = settle_order(&sampler, &mut samples, at)?;
                column.short_years = Some(ShortYears::new(query.years_from));
            }
            if !is_text && profile.cells > 0 && grouping.orders_texts(at, column.content) {
                let advice = || Error::new(as_text_advice(&column.name));
                column.content = profile.content_as_text().ok_or_else(advice)?;
            }
        }
        let keys = samples.iter().filter(|sample| sample.is_of_keys());
        let of_keys = Evidence::of_keys(keys.map(|sample| sample.evidence));
        for sample in &mut samples {
            let evidence = if sample.is_of_keys() {
                of_keys
            } else {
                sample.evidence
            };
            let notation = |at| query.decimal.unwrap_or(evidence.notation(at));
            sample.layout.notations = (0..columns.len()).map(notation).collect();
        }
        if self.job.bad_records_max == 0 {
            let mut first = samples.iter().take(DRY_RUNS);
            first.try_for_each(|sample| {
                sample.dry_run(&grouping, &columns, query, self.job.memory_bytes as usize)
            })?;
        }
        let splits = self.splits(samples, &columns);
        Ok((vec![columns], splits))
    }

    fn join(&mut self) -> Result<Planned> {
        let keys = join::key_columns(&self.request.query)?;
        let inputs = &self.request.inputs;
        if inputs.len() != 2 {
            return Err(Error::new(format!(
                "join takes two inputs, not {}: give --input LEFT RIGHT, and put a pattern in quotes",
                inputs.len()
            )));
        }
        let sides = [
            self.sample(&self.sampler(0, &keys[0], &[]), &inputs[..1])?,
            self.sample(&self.sampler(1, &keys[1], &[]), &inputs[1..])?,
        ];
        let mut tables = Vec::new();
        for (samples, keys) in sides.iter().zip(&keys) {
            let mut columns: Vec<_> = all_names(samples)
                .iter()
                .map(|name| self.request.query.column(name))
                .collect();
            if columns.len() > NAMES_MAX {
                return Err(Error::new(format!(
                    "{} has more than {NAMES_MAX} columns, which is the limit of join",
                    inputs[tables.len()].display()
                )));
            }
            for (at, key) in keys.iter().enumerate() {
                let position = names::position(&columns, &key.name).unwrap_or_else(|| {
                    columns.push(key.clone());
                    columns.len() - 1
                });
                let both = profile(&sides[0], at).plus(profile(&sides[1], at));
                columns[position].content = both.content();
            }
            tables.push(columns);
        }
        // Put the right table's splits first. A reduce task gets values in split order, and must have
        // buffered a key's right rows before its left rows arrive.
        let sides = sides.into_iter().zip(&tables).rev();
        let splits = sides
            .flat_map(|(samples, columns)| self.splits(samples, columns))
            .collect();
        Ok((tables, splits))
    }

    fn sampler<'b>(&self, table: usize, wanted: &'b [Column], numeric: &'b [usize]) -> Sampler<'b>
    where
        'a: 'b,
    {
        Sampler {
            job: self.job,
            table,
            wanted,
            numeric,
            query: &self.request.query,
            progress: spinner(self.request.is_silent),
        }
    }

    /// Samples each input of a table, and checks that the table has the wanted columns.
    fn sample(&mut self, sampler: &Sampler<'_>, inputs: &[PathBuf]) -> Result<Vec<Sample>> {
        let chunks = self.chunks(inputs)?;
        let take = |chunk: &Chunk| {
            let mut sample = sampler.take(chunk.clone())?;
            // A join outputs every field, and any JSON document may add one, so read the whole input.
            if sample.has_documents() && sampler.query.is_join() {
                sampler.read(&mut sample, Extent::All)?;
            }
            Ok(sample)
        };
        let mut samples = split::sample_each(&chunks, take)?;
        (0..sampler.wanted.len())
            .try_for_each(|column| find_column(sampler, &mut samples, column))?;
        sampler.progress.finish_and_clear();
        Ok(samples)
    }

    fn chunks(&mut self, inputs: &[PathBuf]) -> Result<Vec<Chunk>> {
        let (urls, paths): (Vec<_>, Vec<_>) =
            inputs.iter().cloned().partition(|input| is_url(input));
        let mut chunks = Vec::new();
        if !paths.is_empty() {
            chunks = split::wholes(&files(&paths, &self.request.output)?, &self.job.dialect)?;
        }
        for url in urls {
            let splits = self.moments.splits(
                &url.to_string_lossy(),
                self.request.workers * TASKS_PER_WORKER,
            )?;
            chunks.extend(splits.into_iter().flat_map(|split| split.0));
        }
        Ok(chunks)
    }

    fn splits(&self, samples: Vec<Sample>, columns: &[Column]) -> Vec<Split> {
        let chunks = samples.into_iter().map(|mut sample| {
            sample.locate(columns);
            Chunk {
                layout: Some(sample.layout),
                ..sample.chunk
            }
        });
        let (keys, files): (Vec<_>, Vec<_>) = chunks.partition(|chunk| is_url(&chunk.path));
        let mut splits = split::divide(files, self.request.cut(self.job.format));
        splits.extend(keys.into_iter().map(|chunk| Split(vec![chunk])));
        splits
    }
}

/// Reads beyond the samples until a row has a value in this column, since its type is open until then. Fails
/// if no JSON document has the column. So a typo costs a full read.
fn find_column(sampler: &Sampler<'_>, samples: &mut [Sample], column: usize) -> Result<()> {
    let name = &sampler.wanted[column].name;
    if profile(samples, column).cells == 0 {
        for sample in samples.iter_mut() {
            sampler.read(sample, Extent::Column(column))?;
            if sample.profiles[column].cells > 0 {
                break;
            }
        }
    }
    if samples.iter().any(|sample| sample.found[column]) {
        let lacks = |sample: &&Sample| {
            sample.has_rows && !sample.found[column] && sample.layout.syntax == Syntax::Json
        };
        if let Some(sample) = samples.iter().find(lacks) {
            warn(&format!(
                "the first rows of {} have no field {name:?}: it counts as empty",
                sample.chunk.name()
            ));
        }
        return Ok(());
    }
    let Some(first) = samples.iter().find(|sample| sample.has_rows) else {
        let fault = samples.iter().find_map(|sample| sample.fault.as_ref());
        return fault.map_or(Ok(()), |fault| Err(Error::new(fault)));
    };
    let mut choices = all_names(samples);
    let place = if first.is_of_keys() {
        names::unite(&mut choices, &[ID]);
        "the keys of the store".to_owned()
    } else {
        format!("{}, line 1 to the end", first.chunk.name())
    };
    Err(Error::new(format!(
        "{place}: {}",
        names::unknown(name, &choices)
    )))
}

fn all_names(samples: &[Sample]) -> Vec<String> {
    let mut all = Vec::new();
    for sample in samples {
        names::unite(&mut all, &sample.names);
    }
    all
}

fn profile(samples: &[Sample], column: usize) -> Profile {
    samples
        .iter()
        .map(|sample| sample.profiles[column])
        .fold(Profile::default(), Profile::plus)
}

fn spinner(is_silent: bool) -> ProgressBar {
    if is_silent {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("looking for columns: {human_pos} rows")
        .expect("a valid template");
    ProgressBar::new_spinner()
        .with_style(style)
        .with_finish(ProgressFinish::AndClear)
}

//! Planning: from the user's request to a job with its files, splits and partitions.

use std::path::{Path, PathBuf};

use crate::app::App;
use crate::counters::Counters;
use crate::error::{Error, Result};
use crate::function::{Emit, Setup, Sink};
use crate::host::{Request, first_rows, headers};
use crate::input::format::{Format, column_index};
use crate::input::read::records;
use crate::input::split::{self, Chunk, Packing, Split};
use crate::input::{list, name};
use crate::job::{Job, Origin, Program};
use crate::keys::moment::Moments;
use crate::keys::target::Target;
use crate::keys::url::is_url;
use crate::sequential;
use crate::shuffle::partition::{Partitioner, bounds_of};
use crate::streaming::scripts;

/// The number of input positions that are sampled to choose the key ranges of a job with sorted output, and
/// the bytes read at each.
const SAMPLES: u64 = 200;
const SAMPLE_BYTES: u64 = 16 << 10;
/// The number of map tasks per worker if the input is keys. With several each, the load evens out.
pub(crate) const TASKS_PER_WORKER: u32 = 4;
/// The least memory per worker; less has no room for the buffers.
pub(crate) const MEMORY_BYTES_MIN: u64 = 4 << 20;

pub(crate) fn job(request: &Request, apps: &[App]) -> Result<Job> {
    let app = app_of(request, apps)?;
    let operation = app.and_then(|app| app.operation);
    let has_columns = match request.format {
        None => request.dialect.header.is_some_and(|lines| lines > 0),
        Some(format) => format == Format::Json,
    };
    request
        .query
        .check(app, has_columns || request.dialect.separator.is_some())?;
    let mut job = without_input(request, app)?;
    check_dialect(request, app, &job)?;
    Moments::during(|moments| match operation {
        Some(operation) => crate::table::plan::plan(operation, request, &mut job, moments),
        None => plan_records(request, app, &mut job, moments),
    })?;
    Ok(job)
}

fn without_input(request: &Request, app: Option<&App>) -> Result<Job> {
    if request.memory_bytes < MEMORY_BYTES_MIN {
        return Err(Error::new("the memory limit must be at least 4M"));
    }
    let reducers = app
        .and_then(|app| app.reducers)
        .or(request.reducers)
        .unwrap_or(request.workers);
    if reducers == 0 || reducers > 100_000 {
        return Err(Error::new(
            "the number of reducers must be from 1 to 100000",
        ));
    }
    let partitioner = match request.fields {
        Some((key, hashed)) => Partitioner::Fields {
            count: reducers,
            key,
            hashed,
        },
        None => Partitioner::Hash(reducers),
    };
    let has_rows = app.is_some_and(|app| app.operation.is_some());
    Ok(Job {
        program: request.program.clone(),
        params: request.params.clone(),
        format: format_of(request, app),
        partitioner,
        splits: Vec::new(),
        maps: 0,
        memory_bytes: request.memory_bytes,
        bad_records_max: request.bad_records_max,
        lease_ms: request.lease_ms,
        stall_ms: request.stall_ms,
        attempts_max: request.attempts_max,
        backups: request.backups,
        output: PathBuf::new(),
        keys: Target::new(request.keys.as_deref(), request.conflicts, has_rows)?,
        objects: None,
        dialect: request
            .dialect
            .clone()
            .for_function(format_of(request, app), app),
        origin: Origin {
            inputs: request
                .inputs
                .iter()
                .map(|input| name::encode(input))
                .collect(),
            reducers: request.reducers,
            scripts: scripts::checksums(request.program.commands()),
        },
        table: None,
        query: app
            .is_some_and(App::aggregates)
            .then(|| request.query.clone()),
    })
}

/// Adds the input splits and the partitions to a job that is not `group` or `join`.
fn plan_records(
    request: &Request,
    app: Option<&App>,
    job: &mut Job,
    moments: &mut Moments,
) -> Result<()> {
    let reducers = job.partitioner.count();
    if let Some(app) = app {
        check_params(app, job)?;
    }
    // If the input is keys, planning the splits pins snapshots in the cluster. So validate the job first.
    job.splits = match &request.inputs[..] {
        [input] if reads_keys(request) => {
            moments.splits(&input.to_string_lossy(), request.workers * TASKS_PER_WORKER)?
        }
        _ if reads_keys(request) => {
            return Err(Error::new(
                "a job that reads keys of a store cannot have other inputs, except with group and join",
            ));
        }
        _ => splits_of_files(request, job)?,
    };
    if request.format.is_none() && first_rows::has_titles_with_tabs(job)? {
        // Such a file needs a table's checks for totals and ambiguous numbers.
        job.dialect.separator = Some(b'\t');
    }
    if !is_count(app)
        && job
            .query
            .as_ref()
            .is_some_and(|query| query.decimal.is_none())
    {
        first_rows::settle_notations(job)?;
    } else if is_count(app) && job.format == Format::Kv && !reads_keys(request) {
        first_rows::check_tables(request, job)?;
    }
    headers::compare(job, !is_count(app), request.format.is_some())?;
    if matches!(job.program, Program::Streaming { reduce: None, .. }) {
        job.partitioner = Partitioner::PerMap(job.splits.len() as u32);
    }
    if let Some(app) = app
        && app.in_order
        && reducers > 1
    {
        job.partitioner = Partitioner::Ranges(bounds_of(sample(app, job)?, reducers));
    }
    Ok(())
}

fn app_of<'a>(request: &Request, apps: &'a [App]) -> Result<Option<&'a App>> {
    match &request.program {
        Program::App(name) => sequential::find(apps, name).map(Some),
        Program::Streaming { .. } => Ok(None),
    }
}

fn reads_keys(request: &Request) -> bool {
    let mut inputs = request.inputs.iter();
    inputs.any(|input| is_url(input))
}

fn format_of(request: &Request, app: Option<&App>) -> Format {
    (request.format)
        .or(app.and_then(|app| app.operation).map(|_| Format::Table))
        .or(reads_keys(request).then_some(Format::Kv))
        .or(request.dialect.separator.map(|_| Format::Kv))
        .or(app.map(|app| app.format))
        .unwrap_or(Format::Lines)
}

fn splits_of_files(request: &Request, job: &Job) -> Result<Vec<Split>> {
    let format = job.format;
    // A shell command cannot see where one input file ends on its standard input. So give each task only one
    // file if the command needs whole files or their names.
    let needs_one_file = match &job.program {
        Program::Streaming { map, .. } => format == Format::Whole || scripts::needs_file(map),
        Program::App(_) => false,
    };
    let mut cut = request.cut(format);
    cut.per_file |= needs_one_file;
    split::plan(&files(&request.inputs, &request.output)?, &job.dialect, cut)
}

/// Lists the files that the inputs name. None of them may lie in the output.
pub(crate) fn files(inputs: &[PathBuf], output: &Path) -> Result<Vec<PathBuf>> {
    let files = list::files(inputs, None)?;
    if let Some(file) = files.iter().find(|file| file.starts_with(output)) {
        return Err(Error::new(format!(
            "{} lies in the output directory",
            file.display()
        )));
    }
    Ok(files)
}

/// Refuses `--separator`, `--header` and `--encoding` where they would have no effect or lose a column.
fn check_dialect(request: &Request, app: Option<&App>, job: &Job) -> Result<()> {
    let dialect = &request.dialect;
    let is_for_files = dialect.separator.is_some()
        || dialect.header.is_some()
        || dialect.named_encoding().is_some();
    if is_for_files && request.inputs.iter().all(|input| is_url(input)) {
        return Err(Error::new(
            "--separator, --header and --encoding are for files, not for keys",
        ));
    }
    if dialect.header.is_some() && job.format == Format::Whole {
        return Err(Error::new("--header does not go with --format whole"));
    }
    if dialect.separator.is_none() || app.is_some_and(|app| app.operation.is_some()) {
        return Ok(());
    }
    if job.format != Format::Kv {
        return Err(Error::new("--separator goes only with --format kv"));
    }
    if let Some(app) = app
        && app.format != Format::Kv
        && (app.built_in || request.format.is_none())
        && !job.params.contains_key("value")
    {
        return Err(Error::new(format!(
            "{} reads whole lines: leave out --separator, or choose one column by --param value=N",
            app.name
        )));
    }
    let mut columns = ["key", "value"]
        .iter()
        .filter_map(|name| job.params.get(*name));
    columns.try_for_each(|number| column_index(number).map(drop))
}

fn is_count(app: Option<&App>) -> bool {
    app.is_some_and(|app| app.built_in && app.name == "count")
}

/// Constructs each function once, so that a missing parameter or a bad pattern is reported before the run.
fn check_params(app: &App, job: &Job) -> Result<()> {
    let known = |name: &str| {
        app.params.iter().any(|(param, _)| *param == name)
            || ((job.format == Format::Json || job.dialect.separator.is_some())
                && ["key", "value"].contains(&name))
    };
    if let Some(name) = job.params.keys().find(|name| !known(name)) {
        let names: Vec<&str> = app.params.iter().map(|(name, _)| *name).collect();
        let others = match name.as_str() {
            "key" | "value" => " without --format json or --separator".to_owned(),
            _ if names.is_empty() => ", and no other of its own".to_owned(),
            _ => format!(", but {}", names.join(", ")),
        };
        return Err(Error::new(format!(
            "{} has no parameter {name:?}{others}",
            app.name
        )));
    }
    let setup = setup(job);
    (app.map)(&setup)?;
    (app.reduce)(&setup)?;
    Ok(())
}

fn setup(job: &Job) -> Setup {
    Setup {
        params: job.params.clone(),
        index: 0,
        reducers: job.partitioner.count(),
        attempt: "sample".to_owned(),
    }
}

#[derive(Default)]
struct Keys(Vec<Vec<u8>>);

impl Sink for Keys {
    fn pair(&mut self, key: &[u8], _: &[u8]) -> Result<()> {
        self.0.push(key.to_vec());
        Ok(())
    }
}

/// Samples the keys that the map emits across the input. Skips bad records, which the maps will meet again.
fn sample(app: &App, job: &Job) -> Result<Vec<Vec<u8>>> {
    let chunks: Vec<&Chunk> = job.splits.iter().flat_map(|split| &split.0).collect();
    let total: u64 = chunks.iter().map(|chunk| chunk.end - chunk.start).sum();
    let step = (total / SAMPLES).max(SAMPLE_BYTES);
    let mut keys = Keys::default();
    let mut counters = Counters::new();
    let mut map = (app.map)(&setup(job))?;
    let mut out = Emit {
        sink: &mut keys,
        counters: &mut counters,
    };
    let mut next = 0;
    let mut before = 0;
    for chunk in chunks {
        let len = chunk.end - chunk.start;
        while next < before + len {
            let place = Split(vec![place(chunk, next - before)]);
            let mut cutter = job.cutter();
            let mut left = SAMPLE_BYTES as i64;
            let read = records(&place, &mut cutter, 64 << 20, &mut |_, record| match record
                .and_then(|record| {
                    left -= record.value.len() as i64 + 1;
                    map.map(&record, &mut out)
                }) {
                Ok(()) | Err(Error::BadRecord(_)) if left > 0 => Ok(()),
                Ok(()) | Err(Error::BadRecord(_)) => Err(Error::Abandoned),
                Err(other) => Err(other),
            });
            match read {
                // `Abandoned` only means that the sample is complete, and the rest of the input was not read.
                Ok(_) | Err(Error::Abandoned) => {}
                Err(other) => return Err(other),
            }
            next += step;
        }
        before += len;
    }
    Ok(keys.0)
}

/// Returns a short sample of a chunk, from `offset` on. A compressed file is sampled from its start.
pub(super) fn place(chunk: &Chunk, offset: u64) -> Chunk {
    if chunk.packing != Packing::Plain {
        return chunk.clone();
    }
    let start = chunk.start + offset;
    Chunk {
        start,
        end: (start + SAMPLE_BYTES).min(chunk.end),
        ..chunk.clone()
    }
}

pub(crate) fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

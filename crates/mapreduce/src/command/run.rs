//! `run`: a job from its flags to its report.

use std::fmt::Write as _;
use std::io::Write as _;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;

use crate::app::App;
use crate::command::print;
use crate::command::site::SiteOptions;
use crate::counters::{Counters, SKIPPED_RECORDS};
use crate::error::{Error, Result, warn};
use crate::host::connections::Door;
use crate::host::driver;
use crate::host::progress::Progress;
use crate::host::results::remove_folder;
use crate::host::resume::{self, Given};
use crate::host::shared::{self, Site};
use crate::host::workers::Recipe;
use crate::host::{self, Report, Request};
use crate::input::format::{Dialect, Format};
use crate::job::Program;
use crate::keys::target::Conflicts;
use crate::keys::url::is_url;
use crate::store::{TIMEOUT, lease};
use crate::table::query::Query;
use crate::worker::serve::LOCAL_PURPOSE;
use kvorum_base::words::counted;
use kvorum_secret::Secret;

/// The options of `mr run`.
#[derive(Args)]
#[command(after_long_help = "Examples:\n  \
    run --app wc --input 'books/*.txt' --output out --reducers 10\n  \
    run --app group --by city --sum amount --input 'sales/*.csv' --output totals\n  \
    run --app join --on customer=id --input orders.csv customers.jsonl --output joined\n  \
    run --app grep --param pattern='^ERROR' --input logs/ --output errors\n  \
    run --map ./map.py --reduce ./reduce.py --input data.gz --output out\n  \
    run --app wc --input 'kv://127.0.0.1:7001/?match=book:*' --output words\n\n\
    The output directory must not exist. It gets one file for each reducer, part-00000 and so on, and \
    _SUCCESS at the very end. A job whose process was killed goes on with: run --resume --output out\n\n\
    With --cluster the job's record is in kvorum, its tasks are done by `worker --cluster` processes \
    anywhere, and if this process dies, another goes on. Input and output must have the same names for all \
    of them.")]
pub(crate) struct Options {
    /// Built-in app to run; `apps` lists them
    #[arg(long, value_name = "NAME", conflicts_with_all = ["map", "reduce", "combine"])]
    app: Option<String>,
    /// Shell command that turns input lines into lines KEY TAB VALUE. Without --reduce, its lines are the
    /// output, in one file for each map task
    #[arg(long, value_name = "COMMAND")]
    map: Option<String>,
    /// Shell command that turns sorted lines KEY TAB VALUE into output lines
    #[arg(long, value_name = "COMMAND", requires = "map")]
    reduce: Option<String>,
    /// Shell command like --reduce that pre-aggregates parts of the map output before the reduce
    #[arg(long, value_name = "COMMAND", requires = "reduce")]
    combine: Option<String>,
    /// Take the first N tab-separated fields of the map's lines as the key, and sort by all of them
    /// [default: 1]
    #[arg(long, value_name = "N", requires = "reduce", conflicts_with = "app")]
    key_fields: Option<NonZeroU32>,
    /// Send all keys that agree in their first N fields to one reducer [default: the whole key]
    #[arg(
        long,
        value_name = "N",
        requires = "key_fields",
        conflicts_with = "app"
    )]
    partition_fields: Option<NonZeroU32>,
    /// Input files, patterns or directories; the job unpacks gzip, zstd, bzip2, xz, lz4 and zip. To
    /// read a snapshot of a store's keys, give kv://HOST:PORT/?match=PATTERN, with &db=N for another database
    #[arg(long, value_name = "PATH", num_args = 1..)]
    input: Vec<PathBuf>,
    /// Output directory, which must not exist. To write keys to a store, give
    /// kv://HOST:PORT/?prefix=PREFIX
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
    #[command(flatten)]
    conflicts: Conflicts,
    /// Number of partitions and output files [default: the number of workers; 1 for group and join
    /// on small inputs]
    #[arg(long, value_name = "N")]
    reducers: Option<u32>,
    /// Number of worker processes [default: the number of CPUs]. With 0, the job waits for workers that you
    /// start. With --cluster, the job starts no workers and uses the number only to split the input into
    /// tasks
    #[arg(long, value_name = "N")]
    workers: Option<u32>,
    /// Record format of the input: lines, whole (one record per file), kv (KEY TAB VALUE), json (JSON Lines,
    /// or one array of objects)
    #[arg(long)]
    format: Option<Format>,
    #[command(flatten)]
    dialect: Dialect,
    /// A parameter of the app. With --format json, key=FIELD and value=FIELD select fields. With
    /// --separator, key=COLUMN and value=COLUMN select columns, counted from 1
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_param)]
    param: Vec<(String, String)>,
    /// Memory that each worker may use for sorting and merging
    #[arg(long, value_name = "SIZE", default_value = "256M", value_parser = parse_size)]
    memory: u64,
    /// Approximate input size of each map task [default: 1M to 64M, depending on the input size]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    split_size: Option<u64>,
    /// Give each map task only one file, so that mapreduce_map_input_file is always set. The job
    /// still splits large files
    #[arg(long)]
    per_file: bool,
    /// Skip up to this many bad records per map task, and save them in _SKIPPED in the output
    #[arg(long, value_name = "N", default_value_t = 0)]
    skip_bad: u64,
    /// Number of times that a task may fail before the job fails
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..))]
    attempts: u32,
    /// Seconds that a worker may be silent before the coordinator reassigns its task
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = parse_seconds)]
    lease: u64,
    /// Seconds that a task may run without progress while its worker is alive
    #[arg(long, value_name = "SECONDS", default_value = "600", value_parser = parse_seconds)]
    stall: u64,
    /// Do not start a second, speculative attempt for tasks that take much longer than the others
    #[arg(long)]
    no_backups: bool,
    #[command(flatten)]
    site: SiteOptions,
    /// Resume the unfinished job in --output. If there is none and you give --app or --map, start a new job
    #[arg(long)]
    resume: bool,
    /// Print the report as JSON, and no progress
    #[arg(long)]
    json: bool,
    /// Print only warnings and errors
    #[arg(long)]
    quiet: bool,
    #[command(flatten)]
    query: Query,
}

pub(crate) fn run(mut options: Options, apps: &[App], prefix: &[&str]) -> Result<ExitCode> {
    check_commands(&mut options)?;
    let keys = is_url(&options.output).then(|| folder_of_keys(&mut options.output));
    let workers = options.workers.unwrap_or_else(cpus);
    let output = options.output.clone();
    let progress = Progress::new(options.json || options.quiet);
    let (json, quiet, skip_bad) = (options.json, options.quiet, options.skip_bad);
    let conflicts = options.conflicts;
    // A job that may replace the keys of an earlier run also replaces that run's local directory.
    if keys.is_some()
        && conflicts.existing_keys.is_some()
        && !options.resume
        && host::finished(&output)?.is_some()
    {
        remove_folder(&output)?;
    }
    let resumed = options.resume.then(|| given(&options));
    let (mut request, site) = request(options, workers)?;
    if let Some(request) = &mut request {
        request.keys = keys;
    }
    let site = site.site()?;
    if let Some(given) = &resumed
        && let Some(report) = host::finished(&output)?
    {
        resume::check_finished(given, &report)?;
        return show(&report, json, quiet);
    }
    if let Some(site) = site {
        let report = run_shared(&site, request, resumed.as_ref(), apps, progress, quiet)?;
        return show(&report, json, quiet);
    }
    let folder = host::folder_of(&output);
    let begun = if let Some(given) = resumed.filter(|_| folder.exists()) {
        let mut begun = host::resume(&output)?;
        resume::check(&given, &begun.job)?;
        // A resume may raise `--skip-bad`: a higher limit would not have changed the finished map tasks.
        begun.job.bad_records_max = begun.job.bad_records_max.max(skip_bad);
        if let Some(target) = &mut begun.job.keys {
            target.conflicts.keep_last |= conflicts.keep_last;
        }
        begun
    } else {
        host::begin(&request.ok_or_else(nothing_to_run)?, apps)?
    };
    let recipe = Recipe {
        prefix: prefix.iter().map(|word| (*word).to_owned()).collect(),
        output: folder,
    };
    let door = Door {
        listen: "127.0.0.1:0".to_owned(),
        secret: Secret::draw(),
        purpose: LOCAL_PURPOSE.to_owned(),
        tls: kvorum_tls::Tls::plain(),
    };
    match driver::run(begun, &door, recipe, workers, progress)? {
        Some(report) => show(&report, json, quiet),
        None => Err(Error::new("another coordinator works for this job")),
    }
}

/// Runs a job on a cluster's workers. With `resumed`, continues the job that has the same output, if any.
fn run_shared(
    site: &Site,
    request: Option<Request>,
    resumed: Option<&Given>,
    apps: &[App],
    progress: Progress,
    quiet: bool,
) -> Result<Report> {
    if let Some(given) = resumed
        && let Some(id) = shared::job_of(&given.output)?
    {
        resume::check(given, &lease::read(&mut site.store.open(TIMEOUT), &id)?.job)?;
        return shared::follow(&id, site);
    }
    let request = request.ok_or_else(nothing_to_run)?;
    let (begun, id) = shared::begin(request, apps, site)?;
    if !quiet {
        // A closed standard error is no reason to stop.
        let _ = writeln!(std::io::stderr(), "job {id}");
    }
    shared::run(begun, &id, site, progress)
}

/// Replaces a `kv://` output URL with a local directory for the job's files, and returns the URL.
fn folder_of_keys(output: &mut PathBuf) -> String {
    let url = output.to_string_lossy().into_owned();
    *output = host::folder_named_after(&url);
    url
}

fn nothing_to_run() -> Error {
    Error::new("name the program to run: give --app, or --map and perhaps --reduce")
}

fn program(options: &Options) -> Option<Program> {
    if let Some(app) = &options.app {
        return Some(Program::App(app.clone()));
    }
    Some(Program::Streaming {
        map: options.map.clone()?,
        reduce: options.reduce.clone(),
        combine: options.combine.clone(),
    })
}

fn check_commands(options: &mut Options) -> Result<()> {
    // Accept `--reducers 0` without `--reduce`, since that is how Hadoop users ask for a map-only job.
    if options.map.is_some() && options.reduce.is_none() && options.reducers.take() > Some(0) {
        return Err(Error::new(
            "a job without --reduce writes one file for each map task: leave out --reducers",
        ));
    }
    if options.partition_fields > options.key_fields {
        return Err(Error::new(
            "--partition-fields must not be more than --key-fields",
        ));
    }
    Ok(())
}

fn fields(options: &Options) -> Option<(u32, u32)> {
    let key = options.key_fields?;
    Some((key.get(), options.partition_fields.unwrap_or(key).get()))
}

fn given(options: &Options) -> Given {
    Given {
        program: program(options),
        params: options.param.iter().cloned().collect(),
        inputs: options.input.clone(),
        output: options.output.clone(),
        format: options.format,
        dialect: options.dialect.clone(),
        reducers: options.reducers,
        per_file: options.per_file,
        query: options.query.clone(),
        fields: fields(options),
    }
}

/// Splits the flags into the job request (`None` without `--app` or `--map`) and the cluster options.
fn request(options: Options, workers: u32) -> Result<(Option<Request>, SiteOptions)> {
    let Some(program) = program(&options) else {
        return Ok((None, options.site));
    };
    if options.input.is_empty() {
        return Err(Error::new("name the input with --input"));
    }
    let request = Request {
        program,
        fields: fields(&options),
        query: options.query,
        is_silent: options.json || options.quiet,
        params: options.param.into_iter().collect(),
        inputs: options.input,
        output: options.output,
        keys: None,
        conflicts: options.conflicts,
        format: options.format,
        dialect: options.dialect,
        reducers: options.reducers,
        workers: workers.max(1),
        split_bytes: options.split_size,
        per_file: options.per_file,
        memory_bytes: options.memory,
        bad_records_max: options.skip_bad,
        lease_ms: options.lease,
        stall_ms: options.stall,
        attempts_max: options.attempts,
        backups: !options.no_backups,
    };
    Ok((Some(request), options.site))
}

fn show(report: &Report, json: bool, quiet: bool) -> Result<ExitCode> {
    if let Some(first) = report.skipped.first() {
        let (count, file) = (
            report.counters.get(SKIPPED_RECORDS),
            crate::objects::join(&report.output, first),
        );
        warn(&format!(
            "bad records were left out ({count}): see {}",
            file.display()
        ));
    }
    match (json, quiet) {
        (true, _) => print(&super::jobs::json(report)?),
        (false, false) => print(&describe(report)),
        (false, true) => Ok(ExitCode::SUCCESS),
    }
}

pub(crate) fn describe(report: &Report) -> String {
    let mut text = String::new();
    let _ = writeln!(
        text,
        "{}: {}, from {} and {} in {:.2} s ({}, {} failed)",
        report.output.display(),
        counted(report.reduces, "files"),
        counted(report.maps, "maps"),
        counted(report.reduces, "reduces"),
        report.seconds,
        counted(report.attempts, "attempts"),
        report.failures
    );
    put_counters(&mut text, &report.counters);
    let megabytes = report.worker_memory_bytes >> 20;
    let _ = writeln!(text, "  {:24} {megabytes} MiB", "memory of a worker");
    text
}

pub(crate) fn put_counters(text: &mut String, counters: &Counters) {
    for (name, sum) in counters.iter() {
        let _ = writeln!(text, "  {name:24} {sum}");
    }
}

fn cpus() -> u32 {
    std::thread::available_parallelism().map_or(1, |count| count.get() as u32)
}

fn parse_param(text: &str) -> Result<(String, String), String> {
    let (name, value) = text
        .split_once('=')
        .ok_or("give a parameter as NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn parse_size(text: &str) -> Result<u64, String> {
    kvorum_base::size::parse_size(text, 1..=u64::MAX)
}

/// Seconds as milliseconds, from 0.1 to a day.
fn parse_seconds(text: &str) -> Result<u64, String> {
    let seconds: f64 = text
        .parse()
        .map_err(|_| "give a number of seconds".to_owned())?;
    if !(0.1..=86_400.0).contains(&seconds) {
        return Err("give a time from 0.1 to 86400 seconds".to_owned());
    }
    Ok((seconds * 1000.0) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_times() {
        assert_eq!(parse_size("16M"), Ok(16 << 20));
        assert_eq!(parse_size("12"), Ok(12));
        for bad in ["", "M", "-1", "0", "1X", "99999999999G"] {
            assert!(parse_size(bad).is_err(), "{bad}");
        }
        assert_eq!(parse_seconds("0.5"), Ok(500));
        assert!(parse_seconds("0").is_err() && parse_seconds("nan").is_err());
    }
}

//! The checks of `--resume`: finished work may be reused only if the job would still do the same.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use kvorum_base::crc::crc32c;
use serde::Serialize;

use crate::error::{Error, Result};
use crate::host::Report;
use crate::input::format::{Dialect, Format};
use crate::input::stamp::Stamp;
use crate::input::{list, name, source};
use crate::job::{Job, Program};
use crate::keys::url::is_url;
use crate::shuffle::partition::Partitioner;
use crate::streaming::scripts;
use crate::table::query::Query;

/// The maximum number of differences that a refusal lists.
const LISTED_MAX: usize = 10;

/// The job as the command line with `--resume` describes it. Omitted flags keep their original values.
pub(crate) struct Given {
    pub(crate) program: Option<Program>,
    pub(crate) params: BTreeMap<String, String>,
    pub(crate) inputs: Vec<PathBuf>,
    pub(crate) output: PathBuf,
    pub(crate) format: Option<Format>,
    pub(crate) dialect: Dialect,
    pub(crate) reducers: Option<u32>,
    pub(crate) per_file: bool,
    pub(crate) query: Query,
    pub(crate) fields: Option<(u32, u32)>,
}

/// The text of each flag that affects a job's result.
type Flags = BTreeMap<&'static str, String>;

impl Given {
    /// Reconstructs the complete command line of a recorded job.
    fn of(job: &Job) -> Self {
        Self {
            program: Some(job.program.clone()),
            params: job.params.clone(),
            inputs: job
                .origin
                .inputs
                .iter()
                .map(|input| name::decode(input))
                .collect(),
            output: PathBuf::new(),
            format: Some(job.format),
            dialect: job.dialect.clone(),
            reducers: job.origin.reducers.or(Some(job.partitioner.count())),
            per_file: false,
            query: job
                .table
                .as_ref()
                .map(|table| table.query.clone())
                .or_else(|| job.query.clone())
                .unwrap_or_default(),
            fields: match job.partitioner {
                Partitioner::Fields { key, hashed, .. } => Some((key, hashed)),
                _ => None,
            },
        }
    }

    fn flags(&self) -> Flags {
        let has_params = self.program.is_some() || !self.params.is_empty();
        let keys: Vec<_> = self
            .inputs
            .iter()
            .filter(|input| is_url(input))
            .map(|url| keys_of(url))
            .collect();
        let sides = || {
            text(
                self.inputs
                    .iter()
                    .map(|input| (!is_url(input)).then(|| name::encode(&full(input))))
                    .collect::<Vec<_>>(),
            )
        };
        let is_join = self.query.is_join() && !self.inputs.is_empty();
        let flags = [
            ("the program", self.program.as_ref().map(text)),
            ("a parameter", has_params.then(|| text(&self.params))),
            ("the format", self.format.map(text)),
            (
                "--separator",
                self.dialect.separator.map(char::from).map(text),
            ),
            ("--header", self.dialect.header.map(text)),
            ("--encoding", self.dialect.encoding.as_ref().map(text)),
            ("--reducers", self.reducers.map(text)),
            ("the fields of the key", self.fields.map(text)),
            (
                "the flags for tables",
                (self.query != Query::default()).then(|| text(&self.query)),
            ),
            ("the sides of the join", is_join.then(sides)),
            ("the keys", (!keys.is_empty()).then(|| keys.join(" "))),
        ];
        flags
            .into_iter()
            .filter_map(|(flag, value)| Some((flag, value?)))
            .collect()
    }
}

/// Returns the database and query of a `kv://` URL. The hosts are dropped: any node serves the same keys.
fn keys_of(url: &Path) -> String {
    let url = url.to_string_lossy();
    let (place, query) = url.split_once('?').unzip();
    let database = place.unwrap_or(&url).split('/').nth(3);
    format!("{}{}", database.unwrap_or_default(), text(query))
}

fn text(value: impl Serialize) -> String {
    serde_json::to_string(&value).unwrap_or_default()
}

/// Refuses to resume an unfinished job that differs from the command line.
pub(crate) fn check(given: &Given, job: &Job) -> Result<()> {
    let recorded = Given::of(job);
    let (flags, mut differences) = (recorded.flags(), Vec::new());
    for (flag, now) in given.flags() {
        let before = flags.get(flag).map_or("not given", String::as_str);
        if before != now {
            differences.push(format!("{flag}: it was {before} and is {now} now"));
        }
    }
    if given.per_file && job.splits.iter().any(|split| split.0.len() > 1) {
        differences.push("--per-file: it was not given".to_owned());
    }
    for (script, before) in &job.origin.scripts {
        if scripts::checksum(Path::new(script)).is_some_and(|now| now != *before) {
            differences.push(content_of(script));
        }
    }
    let inputs = if given.inputs.is_empty() {
        &recorded.inputs
    } else {
        &given.inputs
    };
    if inputs.iter().any(|input| !is_url(input)) {
        differences.extend(changed_files(job, &stamps_now(inputs, &given.output)?));
    }
    refuse("unfinished", differences, &given.output)
}

/// Returns checksums of a job's flags, inputs and scripts, so that `--resume` can compare a finished job.
pub(crate) fn checksums(job: &Job) -> BTreeMap<String, u32> {
    let mut flags = Given::of(job).flags();
    let chunks = job.splits.iter().flat_map(|split| &split.0);
    flags.insert(
        "an input",
        text_of_stamps(chunks.filter_map(|chunk| chunk.stamp.as_ref())),
    );
    let scripts = job.origin.scripts.iter();
    flags
        .into_iter()
        .map(|(flag, value)| (flag.to_owned(), crc32c(value.as_bytes())))
        .chain(scripts.map(|(script, checksum)| (content_of(script), *checksum)))
        .collect()
}

/// Fails if the finished job in the output differs from this command line. Its inputs may be deleted by now.
pub(crate) fn check_finished(given: &Given, report: &Report) -> Result<()> {
    if report.checksums.is_empty() {
        return Ok(());
    }
    let mut flags = given.flags();
    if let Ok(stamps) = stamps_now(&given.inputs, &given.output) {
        flags.insert("an input", text_of_stamps(stamps.values()));
    }
    flags.retain(|flag, now| report.checksums.get(*flag) != Some(&crc32c(now.as_bytes())));
    let mut differences: Vec<String> = flags.into_keys().map(str::to_owned).collect();
    for (script, now) in scripts::checksums(given.program.iter().flat_map(Program::commands)) {
        // Compare only files that had a checksum when the job began. Others may be output of the job's
        // commands.
        let name = content_of(&script);
        if report
            .checksums
            .get(&name)
            .is_some_and(|before| *before != now)
        {
            differences.push(name);
        }
    }
    refuse("finished", differences, &given.output)
}

fn content_of(script: &str) -> String {
    format!("the content of {script}")
}

fn text_of_stamps<'a>(stamps: impl Iterator<Item = &'a Stamp>) -> String {
    text(
        stamps
            .map(|stamp| (stamp.size, stamp.modified_ns, &stamp.identity))
            .collect::<BTreeSet<_>>(),
    )
}

/// Normalises a path, so that `in/a`, `./in/a` and `/data/in/a` compare equal.
fn full(path: &Path) -> PathBuf {
    super::shared::absolute(path).unwrap_or_else(|_| path.to_owned())
}

fn stamps_now(inputs: &[PathBuf], output: &Path) -> Result<BTreeMap<PathBuf, Stamp>> {
    let mut stamps = BTreeMap::new();
    let inputs: Vec<_> = inputs
        .iter()
        .filter(|input| !is_url(input))
        .cloned()
        .collect();
    source::heads(&list::files(&inputs, Some(output))?, |path, head| {
        stamps.insert(full(path), head.stamp);
        Ok(())
    })?;
    Ok(stamps)
}

fn changed_files(job: &Job, now: &BTreeMap<PathBuf, Stamp>) -> Vec<String> {
    let chunks = job.splits.iter().flat_map(|split| &split.0);
    let before: BTreeMap<_, _> = chunks
        .filter(|chunk| !is_url(&chunk.path))
        .map(|chunk| (full(&chunk.path), &chunk.stamp))
        .collect();
    let change = |path: &PathBuf| {
        let change = match (before.get(path), now.get(path)) {
            (Some(before), Some(now)) => before.as_ref()?.change(now)?,
            (None, _) => "is new".to_owned(),
            (_, None) => "is gone".to_owned(),
        };
        Some(format!("an input: {} {change}", name::shown(path)))
    };
    before
        .keys()
        .chain(now.keys())
        .collect::<BTreeSet<_>>()
        .into_iter()
        .filter_map(change)
        .collect()
}

fn refuse(state: &str, mut differences: Vec<String>, output: &Path) -> Result<()> {
    if differences.is_empty() {
        return Ok(());
    }
    if differences.len() > LISTED_MAX {
        let more = differences.drain(LISTED_MAX..).count();
        differences.push(format!("{more} more"));
    }
    Err(Error::new(format!(
        "the {state} job differs in {}\nBegin the job anew: remove {}, or name another output",
        differences.join("\n  and in "),
        output.display()
    )))
}

//! Checks the first rows of the inputs of `count`, `sum` and their like, which would misread some tables.

use crate::error::{Error, Result};
use crate::function::{Record, split_pair};
use crate::host::Request;
use crate::host::plan::place;
use crate::input::format::Format;
use crate::input::read::{RecordOrigin, header, records};
use crate::input::split::{Chunk, Split, sample_each};
use crate::input::table;
use crate::job::Job;
use crate::keys::url::is_url;
use crate::table::notation::{Evidence, Notation};

/// How many rows of each input are checked: for titles and separators, and for numbers.
const TABLE_ROWS: usize = 20;
const NUMBER_ROWS: usize = 1000;
/// The number of inputs in whose first rows a doubt is reported before the job has created any output.
const DRY_RUNS: usize = 32;

/// Returns the first chunk of each file, or each share of the store's keys.
fn beginnings(job: &Job) -> Vec<Chunk> {
    let chunks = job.splits.iter().flat_map(|split| &split.0);
    chunks.filter(|chunk| chunk.start == 0).cloned().collect()
}

/// Passes on the good records among the first `rows`. Returns the message of the first bad one.
fn read(
    chunk: &Chunk,
    job: &Job,
    mut rows: usize,
    mut each: impl FnMut(&RecordOrigin<'_>, Record<'_>),
) -> Option<String> {
    let (split, mut fault) = (Split(vec![place(chunk, 0)]), None);
    // Ignore read errors here: the map task will run into them again and report them.
    let _ = records(
        &split,
        &mut job.cutter(),
        job.memory_bytes as usize,
        &mut |at, record| {
            match record {
                Ok(record) => each(at, record),
                Err(error) => _ = fault.get_or_insert_with(|| format!("{at}: {error}")),
            }
            rows -= 1;
            (rows > 0).then_some(()).ok_or(Error::Abandoned)
        },
    );
    fault
}

/// Returns true if `count` or its like reads files without a given separator, and their header has a tab.
pub(super) fn has_titles_with_tabs(job: &Job) -> Result<bool> {
    let reads_pairs =
        job.query.is_some() && job.format == Format::Kv && job.dialect.separator.is_none();
    let first = beginnings(job).into_iter().next();
    match first.filter(|chunk| reads_pairs && !is_url(&chunk.path)) {
        Some(chunk) => Ok(header(&chunk, &job.cutter())?.1.contains(&b'\t')),
        None => Ok(false),
    }
}

/// Records in each chunk which numbers are ambiguous there, as `1.200` is beside `800`.
pub(super) fn settle_notations(job: &mut Job) -> Result<()> {
    let inputs = beginnings(job);
    let mut found = sample_each(&inputs, |chunk| {
        let mut evidence = Evidence::default();
        evidence.suggests_comma = job
            .dialect
            .separator
            .is_some_and(|separator| separator != b',');
        read(chunk, job, NUMBER_ROWS, |at, Record { value, .. }| {
            let is_string =
                || memchr::memmem::find(at.text, &[b"\"", value, b"\""].concat()).is_some();
            evidence.add(
                0,
                value.trim_ascii(),
                job.format == Format::Json && !is_string(),
            );
        });
        Ok(evidence)
    })?;
    if inputs.iter().any(|chunk| is_url(&chunk.path)) {
        found = vec![Evidence::of_keys(found.into_iter()); inputs.len()];
    }
    let (mut found, mut notation) = (found.into_iter(), None);
    for chunk in job.splits.iter_mut().flat_map(|split| &mut split.0) {
        if chunk.start == 0 {
            notation = found
                .next()
                .and_then(|evidence| match evidence.notation(0) {
                    Notation::Point | Notation::Plain => None,
                    Notation::Comma => Some(Notation::Unknown),
                    doubtful => Some(doubtful),
                });
        }
        chunk.notation = notation;
    }
    let mut first = beginnings(job)
        .into_iter()
        .take(DRY_RUNS)
        .filter(|_| job.bad_records_max == 0);
    let fault = first.find_map(|chunk| read(&chunk, job, NUMBER_ROWS, |_, _| {}));
    fault.map_or(Ok(()), |fault| Err(Error::new(fault)))
}

/// Fails if a file looks like a table for which `--separator` or `--header` is missing. Other apps would fail
/// at its first row, but `count` would accept every line and give a wrong result.
pub(super) fn check_tables(request: &Request, job: &Job) -> Result<()> {
    sample_each(&beginnings(job), |chunk| check_table(request, job, chunk)).map(drop)
}

fn check_table(request: &Request, job: &Job, chunk: &Chunk) -> Result<()> {
    let (name, mut lines, mut values, mut numbers) =
        (chunk.name(), Vec::new(), Vec::new(), Vec::new());
    read(chunk, job, TABLE_ROWS, |at, record| {
        lines.push(at.text.to_vec());
        let cells = String::from_utf8_lossy(record.value);
        values.push(Vec::from_iter(
            cells.split('\t').map(|cell| cell.trim().to_owned()),
        ));
        numbers.extend(at.line);
    });
    if request.format.is_none() && request.dialect.separator.is_none() {
        let file = name.rsplit('/').next().unwrap_or_default();
        let is_csv = file
            .split('.')
            .skip(1)
            .any(|ending| ending.eq_ignore_ascii_case("csv"));
        if let Some(separator) = table::suspected_separator(&lines, is_csv) {
            return Err(Error::new(format!(
                "{name} has no tabs and looks like a table: say --separator {separator:?}, or --format \
                 kv to count whole lines"
            )));
        }
        let is_quoted = |line: &Vec<u8>| matches!(split_pair(line), ([b'"', .., b'"'], [_, ..]));
        if lines.iter().any(is_quoted) {
            return Err(Error::new(format!(
                "{name} has keys in quotes: --separator tab removes them, --format kv keeps them"
            )));
        }
    }
    let Some(line) = numbers[..table::suspected_titles(&values)].last() else {
        return Ok(());
    };
    let flag = match request.dialect.header {
        None => "--header 0",
        Some(1..) if request.format.is_none() => "--format kv",
        Some(_) => return Ok(()),
    };
    Err(Error::new(format!(
        "{name}, line {line} looks like titles or units: say --header {line}, or {flag} to count it"
    )))
}

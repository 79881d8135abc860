//! Checks the first rows of the files of `count`, `sum` and their like, which would misread some tables.

use crate::app::App;
use crate::error::{Error, Result, excerpt, warn};
use crate::function::split_pair;
use crate::host::Request;
use crate::host::plan::{MEMORY_BYTES_MIN, is_count, place};
use crate::input::read::records;
use crate::input::split::{Chunk, Split};
use crate::input::table;
use crate::job::Job;
use crate::number::Number;
use crate::table::notation::Evidence;

/// How many files are checked, and how many rows of each: for titles and separators, and for numbers.
const FILES: usize = 100;
const TABLE_ROWS: usize = 20;
const NUMBER_ROWS: usize = 1000;

/// The first records of a file, each with its text, its value and its line number.
#[derive(Default)]
struct Front {
    name: String,
    lines: Vec<Vec<u8>>,
    values: Vec<Vec<u8>>,
    numbers: Vec<u64>,
}

pub(super) fn check(request: &Request, app: &App, job: &Job) -> Result<()> {
    let chunks = job.splits.iter().flat_map(|split| &split.0);
    for chunk in chunks.filter(|chunk| chunk.start == 0).take(FILES) {
        if is_count(Some(app)) {
            Front::read(chunk, job, TABLE_ROWS).check_table(request)?;
        } else if app.skips_nulls && request.query.decimal.is_none() {
            Front::read(chunk, job, NUMBER_ROWS).check_points(job.dialect.separator)?;
        }
    }
    Ok(())
}

impl Front {
    fn read(chunk: &Chunk, job: &Job, rows: usize) -> Self {
        let mut front = Self {
            name: chunk.name(),
            ..Self::default()
        };
        // Ignore read errors here: the map task will run into them again and report them.
        let _ = records(
            &Split(vec![place(chunk, 0)]),
            &mut job.cutter(),
            MEMORY_BYTES_MIN as usize,
            &mut |place, record| {
                front.values.push(record?.value.to_vec());
                front.lines.push(place.text.to_vec());
                front.numbers.extend(place.line);
                (front.lines.len() < rows)
                    .then_some(())
                    .ok_or(Error::Abandoned)
            },
        );
        front
    }

    /// Fails if a point may group thousands, as in `1.200` beside `800`.
    fn check_points(&self, separator: Option<u8>) -> Result<()> {
        let mut evidence = Evidence::default();
        self.values
            .iter()
            .for_each(|value| evidence.add(0, value, false));
        evidence.suggests_comma = separator.is_some_and(|separator| separator != b',');
        let notation = evidence.notation(0);
        let is_ambiguous =
            |value: &[u8]| Number::of_input(value).is_ok() && notation.read(value).is_err();
        match self
            .values
            .iter()
            .zip(&self.numbers)
            .find(|(value, _)| is_ambiguous(value))
        {
            Some((value, line)) => Err(Error::new(format!(
                "{}, line {line}: the point in {} may group thousands: say --decimal point if it does not, \
                 or use --app group with --decimal comma",
                self.name,
                excerpt(value)
            ))),
            None => Ok(()),
        }
    }

    /// Fails if the file looks like a table for which `--separator` or `--header` is missing. Other apps
    /// would fail at its first row, but `count` would accept every line and give a wrong result.
    fn check_table(&self, request: &Request) -> Result<()> {
        let name = &self.name;
        if request.format.is_none() && request.dialect.separator.is_none() {
            let file = name.rsplit('/').next().unwrap_or_default();
            let is_csv = file
                .split('.')
                .skip(1)
                .any(|ending| ending.eq_ignore_ascii_case("csv"));
            if let Some(separator) = table::suspected_separator(&self.lines, is_csv) {
                return Err(Error::new(format!(
                    "{name} has no tabs and looks like a table: say --separator {separator:?}, or --format \
                     kv to count whole lines"
                )));
            }
            let is_quoted =
                |line: &Vec<u8>| matches!(split_pair(line), ([b'"', .., b'"'], [_, ..]));
            if self.lines.iter().any(is_quoted) {
                return Err(Error::new(format!(
                    "{name} has keys in quotes: --separator tab removes them, --format kv keeps them"
                )));
            }
        }
        if let Some(line) = self.numbers[..table::suspected_titles(&self.values)].last() {
            let doubt = format!("{name}, line {line} looks like titles: say --header {line}");
            match request.dialect.header {
                None => return Err(Error::new(format!("{doubt}, or --header 0 to count them"))),
                Some(0) => {}
                Some(_) => warn(&doubt),
            }
        }
        Ok(())
    }
}

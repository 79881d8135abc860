//! Compares headers: a job that selects columns by number needs them at the same position in every file.

use crate::error::{Error, Result};
use crate::input::csv::split_line;
use crate::input::format::{Format, column_index};
use crate::input::read::header;
use crate::job::Job;
use crate::table::names;

/// Fails if a column that the job uses is at different positions in the input files' headers, or has
/// different names unless `allows_renaming`. `reads_values` is false for a job that uses only the key column.
pub(super) fn compare(job: &Job, reads_values: bool, allows_renaming: bool) -> Result<()> {
    if job.format != Format::Kv {
        return Ok(());
    }
    let chosen = |name: &str| {
        column_index(
            job.params
                .get(name)
                .filter(|_| job.dialect.separator.is_some())?,
        )
        .ok()
    };
    let (key, value) = (chosen("key").unwrap_or(0), chosen("value"));
    let is_used =
        |at: &usize| *at == key || (reads_values && value.is_none_or(|value| *at == value));
    let (cutter, mut first) = (job.cutter(), None);
    let chunks = job.splits.iter().flat_map(|split| &split.0);
    for chunk in chunks.filter(|chunk| chunk.start == 0) {
        let (_, line) = header(chunk, &cutter)?;
        if line.is_empty() {
            continue;
        }
        let titles = split_line(&line, job.dialect.separator.unwrap_or(b'\t'));
        let Some(titles) = titles.filter(|titles| titles.len() > 1) else {
            continue;
        };
        let (file, expected) = first.get_or_insert_with(|| (chunk.name(), titles.clone()));
        for at in (0..titles.len().min(expected.len())).filter(is_used) {
            let (one, other) = (&expected[at], &titles[at]);
            let has = |titles: &[String], title: &str| {
                !title.is_empty() && names::position(titles, title).is_some()
            };
            let advice = match has(&titles, one) || has(expected, other) {
                _ if names::same(one, other) => continue,
                true => {
                    "give the files one order of columns, or use --app group, which finds columns by name"
                }
                false if allows_renaming => continue,
                false => "say --format kv if that is the same column",
            };
            let (number, name) = (at + 1, chunk.name());
            return Err(Error::new(format!(
                "column {number} is {one:?} in {file}, but {other:?} in {name}: {advice}"
            )));
        }
    }
    Ok(())
}

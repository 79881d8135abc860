//! `logs`: what the tasks of a job wrote to their standard error.

use std::fmt::Write as _;
use std::path::Path;
use std::process::ExitCode;

use clap::Args;

use crate::command::jobs::json;
use crate::command::print;
use crate::error::{Error, Result};
use crate::job::Layout;
use crate::logs::{AttemptLog, in_folder, in_store};
use crate::store::jobs::look;
use crate::store::{BRIEFLY, JobId, StoreOptions};
use crate::{host, keys, objects};

/// The options of `mr logs`, for a job of this machine or of a cluster.
#[derive(Args)]
#[command(mut_arg("cluster", |cluster| cluster.required(false)))]
pub(crate) struct LogsOptions {
    /// Output directory of a job on this machine; with --cluster, the name of a job
    job: String,
    #[command(flatten)]
    store: StoreOptions,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn show(options: &LogsOptions) -> Result<ExitCode> {
    let mut logs = if options.store.cluster.is_empty() {
        of_output(&options.job)?
    } else {
        let (id, mut store) = (JobId::parse(&options.job)?, options.store.open(BRIEFLY));
        look(&mut store, &id)?;
        in_store(&mut store, &id, usize::MAX)?
    };
    logs.sort();
    if options.json {
        return print(&json(&logs)?);
    }
    let mut text = String::new();
    for log in &logs {
        for line in log.text.lines() {
            let _ = writeln!(text, "{}: {line}", log.attempt);
        }
    }
    if logs.is_empty() {
        eprintln!("no logs in {}", kvorum_client::printable(&options.job));
    }
    print(&text)
}

fn of_output(output: &str) -> Result<Vec<AttemptLog>> {
    let path = Path::new(output);
    let folder = if keys::url::is_url(path) {
        host::folder_named_after(output)
    } else {
        host::folder_of(path)
    };
    let layout = Layout::new(&folder);
    if layout.journal().exists() || layout.success().exists() {
        return in_folder(&layout);
    }
    if objects::is_url(path) {
        let logs = objects::output::logs(output)?.into_iter();
        return Ok(logs
            .map(|(attempt, text)| AttemptLog::new(attempt, &text))
            .collect());
    }
    Err(Error::new(format!(
        "{output} is not the output of a job on this machine; a job of a cluster takes its name and --cluster"
    )))
}

//! Where the logs of attempts are kept: files in `_logs` of the output, or keys beside the job's record.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;

use serde::Serialize;

use crate::coordinator::AttemptId;
use crate::error::{Error, Result, warn};
use crate::job::Layout;
use crate::store::JobId;
use crate::store::client::Store;

/// A coordinator stores task logs in the cluster in full until they total this size, and later ones
/// truncated.
const STORED_BYTES_MAX: usize = 16 << 20;
/// The bytes that are kept of a truncated log's end.
const END_BYTES: usize = 2 << 10;
/// The number of task logs that a job's web page shows, and that one request reads from the store.
const PAGE_LOGS: usize = 20;
/// The maximum number of warnings that are printed; the logs have all.
pub(crate) const WARNINGS_MAX: usize = 5;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
pub(crate) struct AttemptLog {
    pub(crate) attempt: String,
    pub(crate) text: String,
}

impl AttemptLog {
    pub(crate) fn new(attempt: String, text: &[u8]) -> Self {
        Self {
            attempt,
            text: String::from_utf8_lossy(text).into_owned(),
        }
    }
}

/// The coordinator's record of the task logs that it has stored, and of the warnings that it has shown.
#[derive(Default)]
pub(crate) struct Logs {
    stored: BTreeMap<AttemptId, usize>,
    stored_bytes: usize,
    warnings: BTreeSet<String>,
}

impl Logs {
    pub(crate) fn maybe_warn(&mut self, warning: &str) {
        if self.warnings.len() <= WARNINGS_MAX && self.warnings.insert(warning.to_owned()) {
            warn(if self.warnings.len() > WARNINGS_MAX {
                "there are more warnings: `mr logs` shows them"
            } else {
                warning
            });
        }
    }

    pub(crate) fn store(
        &mut self,
        store: &mut Store,
        id: &JobId,
        attempt: AttemptId,
        text: &str,
    ) -> Result<()> {
        let text = if self.stored_bytes < STORED_BYTES_MAX {
            text
        } else {
            &end_of(text)
        };
        store.set(&id.key(format_args!("log:{attempt}")), text.as_bytes())?;
        self.stored_bytes += text.len();
        match self.stored.insert(attempt, text.len()) {
            Some(before) => self.stored_bytes -= before,
            None => store.append(&id.key("logs"), format!("{attempt}\n").as_bytes())?,
        }
        Ok(())
    }
}

pub(crate) fn write_file(layout: &Layout, attempt: AttemptId, text: &str) -> Result<()> {
    let path = layout.logs().join(attempt.to_string());
    // Unlike the job's journal, the log is as readable as the output.
    let text = kvorum_secret::without_credentials(text);
    let written = fs::create_dir_all(layout.logs()).and_then(|()| fs::write(&path, text));
    written.map_err(Error::io(format!("write {}", path.display())))
}

/// Returns all logs of a job on this machine.
pub(crate) fn in_folder(layout: &Layout) -> Result<Vec<AttemptLog>> {
    let failed = |error| Error::io(format!("read {}", layout.logs().display()))(error);
    let entries = match fs::read_dir(layout.logs()) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(failed)?,
    };
    let mut logs = Vec::new();
    for entry in entries {
        let entry = entry.map_err(failed)?;
        let text = fs::read(entry.path()).map_err(failed)?;
        logs.push(AttemptLog::new(
            entry.file_name().to_string_lossy().into_owned(),
            &text,
        ));
    }
    Ok(logs)
}

/// Returns the last `count` logs of a job of a cluster.
pub(crate) fn in_store(store: &mut Store, id: &JobId, count: usize) -> Result<Vec<AttemptLog>> {
    let index = store.get(&id.key("logs"))?.unwrap_or_default();
    let index = String::from_utf8_lossy(&index);
    // Deduplicate the names: an append that was retried after an unknown outcome may have run twice.
    let names: BTreeSet<&str> = index.lines().rev().take(count).collect();
    let mut logs = Vec::new();
    for names in Vec::from_iter(names).chunks(PAGE_LOGS) {
        let keys: Vec<String> = names
            .iter()
            .map(|name| id.key(format_args!("log:{name}")))
            .collect();
        for (name, text) in names.iter().zip(store.get_all(&keys)?) {
            logs.extend(text.map(|text| AttemptLog::new((*name).to_owned(), &text)));
        }
    }
    Ok(logs)
}

/// Returns the ends of the last task logs, for the job's web page.
pub(crate) fn for_page(store: &mut Store, id: &JobId) -> Result<Vec<AttemptLog>> {
    let mut logs = in_store(store, id, PAGE_LOGS)?;
    for log in &mut logs {
        log.text = end_of(&log.text);
    }
    Ok(logs)
}

fn end_of(text: &str) -> String {
    match text.ceil_char_boundary(text.len().saturating_sub(END_BYTES)) {
        0 => text.to_owned(),
        from => format!("[the beginning is left out]\n{}", &text[from..]),
    }
}

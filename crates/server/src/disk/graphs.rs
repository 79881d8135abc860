//! The cache files of the search indexes' graphs. An operator may delete them at any time.
//!
//! ```text
//! DIR/graphs/group-1-index-HASH-field-0
//! ```

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Sender, channel};

use kvorum_base::containment::contained;
use kvorum_node::graph_files::{GraphFiles, GraphTask, LoadedGraphs};

use super::{make_dir, private_file};
use crate::mail::{DiskReport, Mail, Mailbox};
use crate::threads::spawn;

/// The work budget for encoding one chunk of a search index's cache file. Chunks stay under a megabyte and
/// are synced one by one, so a sync of the log never waits long behind them.
const CHUNK_UNITS: u64 = 1 << 20;

pub(super) fn start(data_dir: &Path, mailbox: Mailbox) -> io::Result<Sender<GraphFiles>> {
    let (dir, (sender, jobs)) = (data_dir.join("graphs"), channel());
    spawn("kvorum-graphs", move || {
        for loaded in jobs.iter().filter_map(|job| contained(|| run(&dir, job))?) {
            mailbox.send(Mail::Disk(DiskReport::GraphsLoaded(loaded.into())));
        }
    })?;
    Ok(sender)
}

fn run(dir: &Path, GraphFiles { group, job, hosted }: GraphFiles) -> Option<LoadedGraphs> {
    let prefix = format!("group-{}-index-{:016x}-field-", group.get(), job.index);
    let path_of = |field: usize| dir.join(format!("{prefix}{field}"));
    remove(dir, |name| {
        !hosted
            .iter()
            .any(|group| name.starts_with(&format!("group-{}-", group.get())))
    });
    match job.task {
        GraphTask::Load(fields) => {
            let files = (0..fields)
                .map(|field| fs::read(path_of(field)).unwrap_or_default())
                .collect();
            return Some(LoadedGraphs {
                group,
                index: job.index,
                files,
            });
        }
        GraphTask::Store(encoders) => {
            for (field, encoder) in encoders.into_iter().enumerate() {
                if let Some(mut encoder) = encoder
                    && let Err(error) = store(dir, path_of(field), |chunk| {
                        encoder.encode(CHUNK_UNITS, chunk)
                    })
                {
                    tracing::warn!(
                        "cannot save the graph of an index in {}: {error}",
                        dir.display()
                    );
                    // The disk may be full, so delete all search index cache files to make room for the log.
                    remove(dir, |_| true);
                }
            }
        }
        GraphTask::Remove => remove(dir, |name| name.starts_with(&prefix)),
    }
    None
}

/// Writes a cache file in synced chunks. `encode` appends a chunk, and returns true if it is the last.
fn store(
    dir: &Path,
    path: PathBuf,
    mut encode: impl FnMut(&mut Vec<u8>) -> bool,
) -> io::Result<()> {
    make_dir(dir)?;
    let (unfinished, mut chunk) = (dir.join("unfinished"), Vec::new());
    let mut file = private_file().truncate(true).open(&unfinished)?;
    loop {
        let is_last = encode(&mut chunk);
        file.write_all(&std::mem::take(&mut chunk))?;
        file.sync_data()?;
        if is_last {
            return fs::rename(unfinished, path);
        }
    }
}

/// Removes the matching files. Ignores errors, since a leftover file only takes disk space.
fn remove(dir: &Path, is_unwanted: impl Fn(&str) -> bool) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if is_unwanted(&entry.file_name().to_string_lossy()) {
            let _ = fs::remove_file(entry.path());
        }
    }
}

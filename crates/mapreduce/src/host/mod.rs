//! The host of a job: the process that owns its journal, its workers and its output directory.
//!
//! It turns messages of workers, exits of processes, time and finished syncs into events of the coordinator,
//! and carries out the effects in their order. It decides nothing.

pub(crate) mod connections;
pub(crate) mod driver;
mod first_rows;
mod headers;
pub(crate) mod journal;
pub(crate) mod ledger;
pub(crate) mod plan;
pub(crate) mod progress;
pub(crate) mod results;
pub(crate) mod resume;
pub(crate) mod shared;
pub(crate) mod workers;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use kvorum_base::crc::crc32c;
use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::coordinator::Record;
use crate::counters::Counters;
use crate::error::{Error, Result};
use crate::input::format::{Dialect, Format};
use crate::input::split::Plan;
use crate::job::{Job, Layout, Program};
use crate::keys::target::Conflicts;
use crate::objects;
use crate::objects::output::Objects;
use crate::store::JobId;
use crate::table::query::Query;

use self::journal::Journal;
use self::ledger::Ledger;
use self::results::remove_folder;

#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) program: Program,
    pub(crate) params: BTreeMap<String, String>,
    pub(crate) inputs: Vec<PathBuf>,
    pub(crate) output: PathBuf,
    /// The `kv://` URL, if the results are written as keys.
    pub(crate) keys: Option<String>,
    pub(crate) conflicts: Conflicts,
    pub(crate) format: Option<Format>,
    pub(crate) dialect: Dialect,
    pub(crate) reducers: Option<u32>,
    pub(crate) workers: u32,
    pub(crate) split_bytes: Option<u64>,
    pub(crate) per_file: bool,
    pub(crate) memory_bytes: u64,
    pub(crate) bad_records_max: u64,
    pub(crate) lease_ms: u64,
    pub(crate) stall_ms: u64,
    pub(crate) attempts_max: u32,
    pub(crate) backups: bool,
    pub(crate) query: Query,
    /// The values of `--key-fields` and `--partition-fields`.
    pub(crate) fields: Option<(u32, u32)>,
    pub(crate) is_silent: bool,
}

impl Request {
    pub(crate) fn cut(&self, format: Format) -> Plan {
        Plan {
            format,
            workers: self.workers,
            split_bytes: self.split_bytes,
            per_file: self.per_file,
        }
    }
}

/// The result of a job: printed at its end, and kept in `_SUCCESS`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) output: PathBuf,
    pub(crate) maps: u32,
    /// The number of reduce tasks, which is also the number of output files.
    pub(crate) reduces: u32,
    /// The attempts assigned since the last start of the coordinator.
    pub(crate) attempts: u32,
    /// The attempts that have failed since the last start of the coordinator.
    pub(crate) failures: u32,
    /// The second, speculative attempts for slow tasks since the last start of the coordinator.
    pub(crate) backups: u32,
    /// How often a coordinator has started, this one included.
    pub(crate) epoch: u32,
    /// Wall time since the last start of the coordinator.
    pub(crate) seconds: f64,
    /// The most memory that any worker had, in bytes.
    pub(crate) worker_memory_bytes: u64,
    /// The job's named counters, such as `map_input_records`, summed over all tasks.
    pub(crate) counters: Counters,
    /// Which attempt made each output file.
    pub(crate) winners: Vec<String>,
    /// The names of the output files. Other files, which an object store may have, are not part of the
    /// result.
    #[serde(default)]
    pub(crate) files: Vec<String>,
    /// The names of the files in the output that hold the bad records that were left out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) skipped: Vec<String>,
    /// Checksums of the job's flags, inputs and scripts, for `--resume` to compare.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) checksums: BTreeMap<String, u32>,
}

pub(crate) struct Begun {
    pub(crate) layout: Layout,
    pub(crate) job: Job,
    pub(crate) ledger: Ledger,
    pub(crate) records: Vec<Record>,
}

/// Begins a job in a new output directory. One rename creates the directory with the journal already in it.
/// So a crash leaves either no output directory, or a job that can be resumed.
pub(crate) fn begin(request: &Request, apps: &[App]) -> Result<Begun> {
    refuse_existing(&request.output)?;
    let folder = folder_of(&request.output);
    let mut job = plan::job(request, apps)?;
    job.objects = objects_of(&request.output, &JobId::draw(&job.program));
    let journal = make_output(&folder, |layout| Journal::create(&layout.journal(), &job))?;
    Ok(Begun {
        layout: Layout::new(&folder),
        job,
        ledger: Ledger::File(journal),
        records: Vec::new(),
    })
}

/// Returns the directory for a job's working files: its output or, for a URL, one in the current directory.
pub(crate) fn folder_of(output: &Path) -> PathBuf {
    if objects::is_url(output) {
        return folder_named_after(&output.to_string_lossy());
    }
    output.to_owned()
}

/// Names the local directory of a job whose results go to a URL: the URL's words, and a checksum that makes
/// the name unique.
pub(crate) fn folder_named_after(url: &str) -> PathBuf {
    let words = url.split(|letter: char| !letter.is_ascii_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let number = crc32c(url.as_bytes());
    PathBuf::from(format!("kvorum-mr-{}-{number:08x}", words.join("-")))
}

/// Returns the job's destination in an object store, if its output is such a URL.
fn objects_of(output: &Path, id: &JobId) -> Option<Objects> {
    objects::is_url(output).then(|| Objects {
        url: output.to_string_lossy().trim_end_matches('/').to_owned(),
        job: id.to_string(),
    })
}

/// Creates an output directory atomically, with the content that `fill` puts into its job folder.
fn make_output<T>(output: &Path, fill: impl FnOnce(&Layout) -> Result<T>) -> Result<T> {
    let parent = plan::parent(output);
    fs::create_dir_all(parent).map_err(Error::io(format!("create {}", parent.display())))?;
    let name = output
        .file_name()
        .map(|name| name.to_string_lossy().into_owned());
    let name = name.ok_or_else(|| Error::new("the output has no name"))?;
    let scratch = parent.join(format!(".{name}.{}", std::process::id()));
    let _ = fs::remove_dir_all(&scratch);
    let layout = Layout::new(&scratch);
    let files = layout.files();
    fs::create_dir_all(&files).map_err(Error::io(format!("create {}", files.display())))?;
    let filled = fill(&layout)?;
    sync_directory(&layout.job())?;
    sync_directory(&scratch)?;
    fs::rename(&scratch, output).map_err(Error::io(format!("create {}", output.display())))?;
    sync_directory(parent)?;
    Ok(filled)
}

pub(crate) fn resume(output: &Path) -> Result<Begun> {
    let layout = Layout::new(&folder_of(output));
    let (journal, job, records) = Journal::open(&layout.journal())?;
    let files = layout.files();
    fs::create_dir_all(&files).map_err(Error::io(format!("create {}", files.display())))?;
    Ok(Begun {
        layout,
        job,
        ledger: Ledger::File(journal),
        records,
    })
}

/// Returns the report of a job that has succeeded in this output, if any. Removes its working files, which a
/// crash after its end may have left.
pub(crate) fn finished(output: &Path) -> Result<Option<Report>> {
    let malformed =
        |error: serde_json::Error| Error::new(format!("_SUCCESS in {}: {error}", output.display()));
    if objects::is_url(output) {
        let url = output.to_string_lossy();
        let Some(text) = objects::output::report(&url)? else {
            return Ok(None);
        };
        let report = serde_json::from_slice(&text).map_err(malformed)?;
        objects::output::release(&url)?;
        remove_folder(&folder_of(output))?;
        return Ok(Some(report));
    }
    let layout = Layout::new(output);
    let text = match fs::read(layout.success()) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            return Err(Error::io(format!("read {}", layout.success().display()))(
                error,
            ));
        }
    };
    let report = serde_json::from_slice(&text).map_err(malformed)?;
    clear(&layout)?;
    Ok(Some(report))
}

pub(crate) fn clear(layout: &Layout) -> Result<()> {
    remove_folder(&layout.job())
}

/// Refuses an output that exists: a coordinator writes only into a directory that it has created.
fn refuse_existing(output: &Path) -> Result<()> {
    if objects::is_url(output) {
        objects::output::refuse_existing(&output.to_string_lossy())?;
    }
    let output = &folder_of(output);
    if fs::symlink_metadata(output).is_err() {
        return Ok(());
    }
    let layout = Layout::new(output);
    let output = output.display();
    Err(Error::new(if layout.success().exists() {
        format!("{output} holds the output of a finished job: name another output, or remove it")
    } else if layout.journal().exists() || layout.id().exists() {
        format!(
            "{output} holds an unfinished job: continue the job with --resume, or remove the output"
        )
    } else {
        format!("{output} exists: name another output")
    }))
}

pub(crate) fn sync_directory(path: &Path) -> Result<()> {
    let directory = fs::File::open(path).map_err(Error::io(format!("open {}", path.display())))?;
    directory
        .sync_all()
        .map_err(Error::io(format!("sync {}", path.display())))
}

//! The description of a job: everything that a worker, or a coordinator that takes over, must know.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::coordinator::AttemptId;
use crate::input::format::{Cutter, Dialect, Format};
use crate::input::split::Split;
use crate::keys::target::Target;
use crate::objects::output::Objects;
use crate::shuffle::partition::Partitioner;
use crate::table::plan::TableJob;
use crate::table::query::Query;
use crate::table::totals::Totals;

/// The names, in a job's output, of the folder of logs and of the file of skipped bad records.
pub(crate) const LOGS: &str = "_logs";
pub(crate) const SKIPPED: &str = "_SKIPPED";

/// The code that a job runs: an app of this binary, or shell commands.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Program {
    App(String),
    /// Commands for the shell.
    Streaming {
        /// The map command, which reads lines and writes `key TAB value` lines.
        map: String,
        /// The reduce command, which reads sorted `key TAB value` lines and writes the output lines. If there
        /// is none, each map task's lines become an output file.
        reduce: Option<String>,
        /// The combiner: a command like `reduce` that pre-aggregates parts of a map task's output.
        combine: Option<String>,
    },
}

impl Program {
    /// Returns the shell commands; an app has none.
    pub(crate) fn commands(&self) -> impl Iterator<Item = &String> {
        let commands = match self {
            Self::App(_) => [None; 3],
            Self::Streaming {
                map,
                reduce,
                combine,
            } => [Some(map), reduce.as_ref(), combine.as_ref()],
        };
        commands.into_iter().flatten()
    }
}

/// The original flags and scripts of a job, for `--resume` to compare.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// The paths given with `--input`, each encoded as text by `input::name`.
    pub(crate) inputs: Vec<String>,
    /// The value of `--reducers` as given, even if the app overrides it with a number of its own.
    pub(crate) reducers: Option<u32>,
    /// A checksum of each file that a command names.
    pub(crate) scripts: BTreeMap<String, u32>,
}

/// The immutable description of a job, which is the first record of its journal. Its MAC is verified by
/// serializing it again. So a new field must be omitted when empty, or jobs of older versions would fail that
/// check.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) program: Program,
    pub(crate) params: BTreeMap<String, String>,
    /// How input files are cut into records.
    pub(crate) format: Format,
    /// How keys are assigned to reduce tasks.
    pub(crate) partitioner: Partitioner,
    /// The input of each map task.
    pub(crate) splits: Vec<Split>,
    /// The number of map tasks, for workers, which do not receive `splits`.
    #[serde(default)]
    pub(crate) maps: u32,
    /// The memory that a worker may use; at least 4 MiB.
    pub(crate) memory_bytes: u64,
    /// The number of bad records per split that are skipped and counted instead of ending the attempt.
    pub(crate) bad_records_max: u64,
    /// How long a worker may be silent, in milliseconds.
    pub(crate) lease_ms: u64,
    /// How long a task may make no progress, in milliseconds.
    pub(crate) stall_ms: u64,
    /// Failed attempts of one task that end the job.
    pub(crate) attempts_max: u32,
    /// Whether stragglers get a second attempt.
    pub(crate) backups: bool,
    /// The output directory, under a path that is valid for every process of the job. It is set only if the
    /// job's journal is kept in a cluster, so that a later coordinator can find the directory.
    #[serde(default, skip_serializing_if = "is_nowhere")]
    pub(crate) output: PathBuf,
    /// The store to which the results are also written as keys, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) keys: Option<Target>,
    /// The object store that gets the results instead of the output directory, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) objects: Option<Objects>,
    #[serde(default, skip_serializing_if = "Dialect::is_default")]
    pub(crate) dialect: Dialect,
    #[serde(default)]
    pub(crate) origin: Origin,
    /// The plan for `group` or `join`, in a job on tables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) table: Option<TableJob>,
    /// The flags for tables, if the app is `count`, `sum` or their like.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) query: Option<Query>,
}

fn is_nowhere(path: &Path) -> bool {
    path.as_os_str().is_empty()
}

impl Job {
    pub(crate) fn cutter(&self) -> Cutter {
        let mut cutter = Cutter::new(self.format, self.dialect.clone(), &self.params);
        cutter.needs_text_keys = self.query.is_some() && !self.dialect.is_bytes();
        cutter.totals = self.query.as_ref().map(Totals::new);
        cutter
    }

    pub(crate) fn program_name(&self) -> &str {
        match &self.program {
            Program::App(name) => name,
            Program::Streaming { map, .. } => map,
        }
    }
}

pub(crate) fn part_name(reduce: u32) -> String {
    format!("part-{reduce:05}")
}

/// The paths of a job's files. All are in the output directory, so that renames stay on one file system. A
/// job whose results go to an object store keeps these files in a temporary directory instead.
///
/// | path | what |
/// |---|---|
/// | `part-00000` ... | outputs, once they are final |
/// | `_SUCCESS` | written last: the report, with the winner of each output |
/// | `_SKIPPED` | the bad records that were left out, if any were |
/// | `_logs/` | the log of each attempt that has one, unless the record is in the store |
/// | `_job/journal` | the record of the job, unless it is in the store |
/// | `_job/id` | the name of the job in the store |
/// | `_job/coordinator` | address and secret of the coordinator, for its workers |
/// | `_job/files/` | what attempts write, each under its own name |
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    output: PathBuf,
}

impl Layout {
    pub(crate) fn new(output: &Path) -> Self {
        Self {
            output: output.to_owned(),
        }
    }

    pub(crate) fn output(&self) -> &Path {
        &self.output
    }

    pub(crate) fn job(&self) -> PathBuf {
        self.output.join("_job")
    }

    pub(crate) fn journal(&self) -> PathBuf {
        self.job().join("journal")
    }

    pub(crate) fn id(&self) -> PathBuf {
        self.job().join("id")
    }

    pub(crate) fn contact(&self) -> PathBuf {
        self.job().join("coordinator")
    }

    pub(crate) fn files(&self) -> PathBuf {
        self.job().join("files")
    }

    /// Returns the path of an attempt's output: a map's sorted pairs, or a reduce's result.
    pub(crate) fn file(&self, attempt: AttemptId) -> PathBuf {
        self.files().join(attempt.to_string())
    }

    pub(crate) fn skipped_by(&self, attempt: AttemptId) -> PathBuf {
        self.files().join(format!("{attempt}.skipped"))
    }

    pub(crate) fn skipped(&self) -> PathBuf {
        self.output.join(SKIPPED)
    }

    pub(crate) fn logs(&self) -> PathBuf {
        self.output.join(LOGS)
    }

    pub(crate) fn part(&self, reduce: u32) -> PathBuf {
        self.output.join(part_name(reduce))
    }

    pub(crate) fn success(&self) -> PathBuf {
        self.output.join("_SUCCESS")
    }
}

//! The description of a job: everything that a worker, or a coordinator that takes over, must know.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::coordinator::AttemptId;
use crate::input::format::{Cutter, Dialect, Format};
use crate::input::split::Split;
use crate::keys::write::Target;
use crate::objects::output::Objects;
use crate::shuffle::partition::Partitioner;
use crate::table::plan::TableJob;

/// In an output: the folder of the logs, and the file of the bad records that were left out.
pub(crate) const LOGS: &str = "_logs";
pub(crate) const SKIPPED: &str = "_SKIPPED";

/// What runs: a function of this program, or executables.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Program {
    /// An app by its name.
    App(String),
    /// Commands for the shell.
    Streaming {
        /// Takes lines, gives lines key TAB value.
        map: String,
        /// Takes sorted lines key TAB value, gives lines of the output. Without one, the lines of each map
        /// are an output file.
        reduce: Option<String>,
        /// As the reduce, on parts of the map output.
        combine: Option<String>,
    },
}

impl Program {
    /// Its commands; an app has none.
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

/// What a job was made from, for `--resume` to compare.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// `--input`, as `input::name` encodes it.
    pub(crate) inputs: Vec<String>,
    /// `--reducers`; an app may have a number of its own.
    pub(crate) reducers: Option<u32>,
    /// A checksum of each file that a command names.
    pub(crate) scripts: BTreeMap<String, u32>,
}

impl Origin {
    fn is_unknown(&self) -> bool {
        self.inputs.is_empty()
    }
}

/// A job. It does not change once it has begun: it is the first record of the journal. Its seal is
/// checked against this type written again, so a field that a record may lack is left out when empty.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Job {
    /// What runs.
    pub(crate) program: Program,
    /// Parameters of the functions.
    pub(crate) params: BTreeMap<String, String>,
    /// How input files are cut into records.
    pub(crate) format: Format,
    /// How keys are spread.
    pub(crate) partitioner: Partitioner,
    /// One for each map task.
    pub(crate) splits: Vec<Split>,
    /// How many there are, for workers, who are not told what they are.
    #[serde(default)]
    pub(crate) maps: u32,
    /// What a worker may use, in bytes; at least 4 MiB.
    pub(crate) memory_bytes: u64,
    /// So many bad records of each split are left out and counted instead of ending the attempt.
    pub(crate) bad_records_max: u64,
    /// How long a worker may be silent, in milliseconds.
    pub(crate) lease_ms: u64,
    /// How long a task may get no further, in milliseconds.
    pub(crate) stall_ms: u64,
    /// Failed attempts of one task that end the job.
    pub(crate) attempts_max: u32,
    /// Whether stragglers get a second attempt.
    pub(crate) backups: bool,
    /// The output directory, if the job's record is in the store: whoever takes over finds it there. Every
    /// process of the job reaches it under this name.
    #[serde(default, skip_serializing_if = "is_nowhere")]
    pub(crate) output: PathBuf,
    /// Where the results go besides, if they become keys of a store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) keys: Option<Target>,
    /// Where the results go if they are objects, and no files of the output directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) objects: Option<Objects>,
    /// How the input files were saved.
    #[serde(default, skip_serializing_if = "Dialect::is_default")]
    pub(crate) dialect: Dialect,
    #[serde(default, skip_serializing_if = "Origin::is_unknown")]
    pub(crate) origin: Origin,
    /// What `group` or `join` is to do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) table: Option<TableJob>,
}

fn is_nowhere(path: &Path) -> bool {
    path.as_os_str().is_empty()
}

impl Job {
    pub(crate) fn cutter(&self) -> Cutter {
        Cutter::new(self.format, self.dialect.clone(), &self.params)
    }

    /// For people: what runs.
    pub(crate) fn program_name(&self) -> &str {
        match &self.program {
            Program::App(name) => name,
            Program::Streaming { map, .. } => map,
        }
    }
}

/// The name of an output file.
pub(crate) fn part_name(reduce: u32) -> String {
    format!("part-{reduce:05}")
}

/// Where the files of a job lie: all in the output directory, so that renames stay on one file system. If the
/// results are objects, it is a directory for the time of the job.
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

    /// The file of an attempt: the run file of a map, the output of a reduce.
    pub(crate) fn file(&self, attempt: AttemptId) -> PathBuf {
        self.files().join(attempt.to_string())
    }

    /// The bad records of an attempt at a map.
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

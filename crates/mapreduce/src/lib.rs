//! MapReduce over files: a job's input is cut into splits, and a worker process maps each. The maps' output
//! is partitioned and sorted, and each partition is reduced into one output file.
//!
//! - [`coordinator`]: pure; assigns tasks, chooses their winners, and publishes outputs;
//! - `input`: files, splits, records;
//! - `keys`: the keys of the store as input and output;
//! - `objects`: inputs and results in object stores;
//! - `shuffle`: from the pairs of a map to the sorted values of a reduce;
//! - `function`, `app`, [`apps`], `streaming`, `number`: the map and reduce functions;
//! - `table`: `group` and `join`, over columns by name;
//! - `worker`: a process that runs tasks, for one job or for those of a cluster;
//! - `host`: the process that owns a job: journal, workers, renames;
//! - `store`: jobs whose record is kept in kvorum, so that no process has to survive them;
//! - `logs`: where the standard error of tasks is kept;
//! - `proof`: the handshake that authenticates coordinators and workers;
//! - [`command`]: the command line;
//! - [`bugs`]: planted bugs, for the coordinator's simulation.
//!
//! The coordinator records a task's winner, by a synced line of the journal or by a key of the store, before
//! anything depends on it. So a coordinator that takes over can only repeat what was decided.
//! `docs/reference/mapreduce.md` has the guarantees.

mod app;
pub mod apps;
pub mod bugs;
pub mod command;
pub mod coordinator;
pub mod counters;
mod error;
mod function;
mod host;
mod input;
mod job;
mod keys;
mod logs;
mod number;
mod objects;
mod proof;
pub mod sequential;
mod shuffle;
mod store;
mod streaming;
mod table;
mod wire;
mod worker;

pub use app::App;
pub use counters::Counters;
pub use error::{Error, Result};
pub use function::{Emit, Map, Record, Reduce, Setup, Values};
pub use input::format::Format;
pub use store::pages::Jobs;

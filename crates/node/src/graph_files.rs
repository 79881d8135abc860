//! Jobs for another thread on the files that cache the vector graphs of search indexes.

use kvorum_base::GroupId;
pub use kvorum_kv::search::{GraphJob, GraphTask};

/// A job on the files of one replica.
#[derive(Debug)]
pub struct GraphFiles {
    pub group: GroupId,
    /// The search index, and the task to run on its files.
    pub job: GraphJob,
    /// All groups on this node. The files of any other group are leftovers.
    pub hosted: Vec<GroupId>,
}

/// The answer to a [`GraphTask::Load`].
#[derive(Debug)]
pub struct LoadedGraphs {
    pub group: GroupId,
    /// The search index of the job.
    pub index: u64,
    /// The file contents for each vector field; empty if the file cannot be read.
    pub files: Vec<Vec<u8>>,
}

//! Jobs for another thread on the files that cache the vector graphs of search indexes.

use kvorum_base::GroupId;
pub use kvorum_kv::search::{GraphJob, GraphTask};

/// A job on the files in which one replica caches its vector search graphs.
#[derive(Debug)]
pub struct GraphFiles {
    pub group: GroupId,
    pub job: GraphJob,
    /// All groups on this node. The files of any other group are leftovers.
    pub hosted: Vec<GroupId>,
}

/// The answer to a [`GraphTask::Load`].
#[derive(Debug)]
pub struct LoadedGraphs {
    pub group: GroupId,
    pub index: u64,
    /// The file contents for each vector field; empty if the file cannot be read.
    pub files: Vec<Vec<u8>>,
}

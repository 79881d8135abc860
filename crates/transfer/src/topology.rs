//! The nodes and shards of a cluster. The caller finds them: the server's crate owns the status pages.

use kvorum_base::SlotSet;
use kvorum_client::Login;

use crate::Result;

/// How to find the nodes of a cluster, and to log in there.
pub struct Connector {
    pub(crate) login: Login,
    survey: Box<dyn Fn() -> Result<Topology>>,
}

/// A cluster, as its running nodes describe it.
pub struct Topology {
    pub cluster: Option<String>,
    /// The nodes that answer; at least one.
    pub nodes: Vec<Node>,
    /// The shards that have slots and a primary.
    pub shards: Vec<Shard>,
    /// Whether a shard or the shard manager has no primary.
    pub lacks_primary: bool,
    /// The bytes that `--max-memory` counts for one replica of each shard.
    pub memory_bytes: u64,
    /// The uncompressed size of the shards' data, which is about that of their backup files.
    pub logical_bytes: u64,
    pub ordered: Vec<u8>,
    /// The lowest level (feature version) of any shard.
    pub level: u32,
}

pub struct Node {
    pub id: u64,
    /// The address for cluster clients.
    pub client: String,
    /// The address of its one-Redis port, if it has one.
    pub one_redis: Option<String>,
    /// The slots of all its replicas.
    pub slots: SlotSet,
    /// Its `--max-memory`; 0 for no limit.
    pub memory_max_bytes: u64,
}

/// A shard that has a primary.
pub struct Shard {
    pub slots: SlotSet,
    /// The client address of the primary.
    pub primary: String,
    pub keys: u64,
}

impl Connector {
    /// Creates a connector that calls `survey` each time it needs the current topology.
    pub fn new(login: Login, survey: impl Fn() -> Result<Topology> + 'static) -> Self {
        Self {
            login,
            survey: Box::new(survey),
        }
    }

    pub(crate) fn topology(&self) -> Result<Topology> {
        (self.survey)()
    }
}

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
    /// Whether any shard, or the Raft group that assigns slots to shards, has no primary.
    pub lacks_primary: bool,
    /// The memory that the data uses, as `--max-memory` counts it, summed over one replica of each shard.
    pub memory_bytes: u64,
    /// The uncompressed size of the shards' data, which is about that of their backup files.
    pub logical_bytes: u64,
    pub ordered: Vec<u8>,
}

pub struct Node {
    pub id: u64,
    /// The address for cluster clients.
    pub client: String,
    /// The address of the node's proxy port, which serves the whole cluster as a single Redis, if any.
    pub one_redis: Option<String>,
    /// The slots of all shards of which this node has a replica.
    pub slots: SlotSet,
    /// The node's `--max-memory`; 0 for no limit.
    pub memory_max_bytes: u64,
}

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

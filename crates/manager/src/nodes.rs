//! Nodes: their identities, their addresses, and whether they may host replicas.
//!
//! A node's id dies with its data directory. The directory gets a random id when it is created, and a node
//! must present that to keep its node id. So an empty directory with an old node's flags and addresses is
//! always a new node, and cannot vote with an empty log under an old id. Addresses are not a part of the
//! identity, and may change with a restart.
//!
//! A dead node has been silent for long. Its replicas are replaced, but if it comes back first, it simply
//! rejoins. A damaged node has lost synced data, and never comes back under its id. A removed node is gone,
//! and its requests are refused with that reason.

use std::fmt;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Address {
    /// The host name or IP address, as other machines can use it.
    pub host: String,
    pub port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// The addresses that a node announces. They may differ from those on which it listens.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Addresses {
    /// The address at which clients reach the primaries on this node.
    pub client: Address,
    /// The address for clients that read from replicas. It has a port of its own, since Redis clients cannot
    /// handle one address in two roles.
    pub replica: Address,
    /// The address for connections from other nodes.
    pub peer: Address,
    pub http: Address,
    /// The node's failure domains: `zone=NAME` and `host=NAME` (`zones.rs`).
    pub labels: Vec<String>,
}

impl Addresses {
    /// Returns all host names and labels, so that their lengths can be checked.
    pub(crate) fn texts(&self) -> impl Iterator<Item = &str> {
        [&self.client, &self.replica, &self.peer, &self.http]
            .into_iter()
            .map(|address| address.host.as_str())
            .chain(self.labels.iter().map(String::as_str))
    }
}

/// A node's memory and disk capacity, as the node reports it.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Capacity {
    /// Memory for keys in bytes; 0 for no limit.
    pub memory_bytes: u64,
    /// The node's disk space in bytes; 0 if unknown.
    pub disk_bytes: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Health {
    /// The node works, as far as the shard manager knows.
    Alive,
    /// The shard manager and most of the primaries that talk to the node have had no contact for long.
    Dead,
    /// The node's disk has lost synced data, such as votes. The node never comes back under its id.
    Damaged,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Node {
    /// The random id that the node's data directory got when it was created.
    pub directory: u64,
    pub addresses: Addresses,
    pub capacity: Capacity,
    pub health: Health,
    /// True if an operator wants all replicas moved off this node.
    pub draining: bool,
}

/// A node's status in the cluster, combining its health with draining and removal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum NodeState {
    /// The node is in service: it holds replicas and may get more.
    In,
    /// The node works, but gives its replicas away and gets no new ones.
    Draining,
    /// The node is unreachable and its replicas are being replaced. It may come back before that is done.
    Dead,
    /// The node has lost synced data. Its replicas are being replaced, and it never comes back.
    Damaged,
    /// The node was removed from the cluster.
    Gone,
}

impl Node {
    #[must_use]
    pub fn state(&self) -> NodeState {
        match (self.health, self.draining) {
            (Health::Damaged, _) => NodeState::Damaged,
            (Health::Dead, _) => NodeState::Dead,
            (Health::Alive, true) => NodeState::Draining,
            (Health::Alive, false) => NodeState::In,
        }
    }

    /// Returns whether the node is in service (alive and not draining), and so may get replicas.
    #[must_use]
    pub fn is_in(&self) -> bool {
        self.state() == NodeState::In
    }
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::In => "in",
            Self::Draining => "draining",
            Self::Dead => "dead",
            Self::Damaged => "damaged",
            Self::Gone => "gone",
        })
    }
}

//! A front end's routing status as JSON, for both routers and nodes.

use std::collections::BTreeMap;

use kvorum_front::Status;
use serde::{Deserialize, Serialize};

/// The routing state for clients that see the cluster as a single Redis.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, Debug)]
#[serde(default)]
pub struct Routing {
    /// The number of slots whose owning shard is known.
    pub slots_known: usize,
    /// Requests without an answer yet.
    pub requests_waiting: usize,
    /// The total size of the requests that have no answer yet.
    pub requests_waiting_bytes: usize,
    /// The number of clients blocked in commands such as BLPOP.
    pub clients_blocked: usize,
    /// The nodes to which requests can be forwarded.
    pub nodes: Vec<NodeReport>,
    /// Monotonic counters, by name.
    pub counters: BTreeMap<String, u64>,
}

/// A node, as seen by a process that forwards client requests to it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, Debug)]
pub struct NodeReport {
    /// `host:port`.
    pub address: String,
    /// The number of open connections to the node.
    pub links: usize,
    /// The number of requests that were forwarded to the node and have no reply yet.
    pub unanswered: usize,
}

impl From<&Status> for Routing {
    fn from(status: &Status) -> Self {
        let nodes = status.nodes.iter().map(|node| NodeReport {
            address: node.address.clone(),
            links: node.links_up,
            unanswered: node.unanswered,
        });
        let counters = &status.counters;
        let counters = [
            ("commands", counters.commands),
            ("sent", counters.sent),
            ("at_replicas", counters.at_replicas),
            ("local_reads", counters.local_reads),
            ("speculations_confirmed", counters.speculations_confirmed),
            ("speculations_given_up", counters.speculations_given_up),
            ("speculation_conflicts", counters.speculation_conflicts),
            ("redirects", counters.redirects),
            ("waits", counters.parked),
            ("splits", counters.splits),
            ("sweeps", counters.sweeps),
            ("unknown", counters.unknown),
            ("timeouts", counters.timeouts),
            ("maps", counters.maps),
            ("receipts", counters.receipts),
            ("links_broken", counters.links_broken),
        ];
        Self {
            slots_known: status.slots_known,
            requests_waiting: status.requests,
            requests_waiting_bytes: status.request_bytes,
            clients_blocked: status.blocked,
            nodes: nodes.collect(),
            counters: counters
                .map(|(name, value)| (name.to_owned(), value))
                .into(),
        }
    }
}

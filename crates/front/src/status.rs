//! The status of a front end, for metrics and the HTTP interface.

use crate::event::Process;

pub use crate::backend::remote::NodeStatus;
pub use crate::statistics::counters::Counters;
pub use crate::statistics::{Class, CommandStatus, Powers};

#[derive(Clone, Default, Debug)]
pub struct Status {
    /// The `run_id` of INFO: 40 hexadecimal digits.
    pub run_id: String,
    pub port: u16,
    pub uptime_ms: u64,
    pub clients: u64,
    /// The number of client connections since the start.
    pub clients_opened: u64,
    /// The number of clients that were closed because they did not read the messages pushed to them.
    pub deaf: u64,
    pub errors: u64,
    /// The statistics of each command that clients have sent, sorted by name.
    pub commands: Vec<CommandStatus>,
    /// The number of error replies, by error code.
    pub refusals: Vec<(&'static str, u64)>,
    /// The number of clients that are blocked on keys, as by BLPOP.
    pub blocked: usize,
    /// The number of blocked clients waiting on keys whose primary is here, wherever they are connected.
    pub waiters: u64,
    /// The number of requests that wait for a primary, for capacity, or for the end of CLIENT PAUSE.
    pub held: u64,
    /// The routers (proxy processes) connected to this node: each one's HTTP address and connection count.
    pub routers: Vec<(String, u64)>,
    /// The number of connections from the front ends of other nodes.
    pub node_links: u64,
    pub commands_per_second: u64,
    /// The numbers of channels, patterns and shard channels that have subscribers.
    pub listened: [u64; 3],
    /// The number of requests and sub-requests that are in flight or queued.
    pub requests: usize,
    pub request_bytes: usize,
    pub slots_known: usize,
    /// True if a link to at least one node is up.
    pub connected: bool,
    /// If no node is connected: why the connection to each one has failed.
    pub link_trouble: Option<String>,
    pub nodes: Vec<NodeStatus>,
    pub counters: Counters,
    pub process: Process,
}

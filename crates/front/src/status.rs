//! The status of a front end, for metrics and the HTTP interface.

use crate::event::Process;

pub use crate::backend::remote::NodeStatus;
pub use crate::statistics::counters::Counters;
pub use crate::statistics::{Class, CommandStatus, Powers};

/// A front end at one moment.
#[derive(Clone, Default, Debug)]
pub struct Status {
    /// Its name: 40 hexadecimal digits.
    pub run_id: String,
    /// The port that clients reach it on.
    pub port: u16,
    /// How long it has run, in milliseconds.
    pub uptime_ms: u64,
    /// Clients that are connected.
    pub clients: u64,
    /// Clients that have ever connected.
    pub clients_opened: u64,
    /// Clients closed since they listened and did not read.
    pub deaf: u64,
    /// Error replies to clients.
    pub errors: u64,
    /// The commands that were asked for, by name.
    pub commands: Vec<CommandStatus>,
    /// Error replies by their first word.
    pub refusals: Vec<(&'static str, u64)>,
    /// Clients that wait for keys.
    pub blocked: usize,
    /// Waiters in the queues of the keys that are led here; those of other front ends too.
    pub waiters: u64,
    /// Requests that wait for a primary, for room, or for the end of a pause.
    pub held: u64,
    /// Routers with links here: the address of each one's HTTP interface, and how many links.
    pub routers: Vec<(String, u64)>,
    /// Connections that are links of other nodes.
    pub node_links: u64,
    /// Commands in the last full second.
    pub commands_per_second: u64,
    /// To how many channels, patterns and channels of shards clients listen.
    pub listened: [u64; 3],
    /// Requests, and parts, that are on their way or wait.
    pub requests: usize,
    /// Their bytes.
    pub request_bytes: usize,
    /// Slots whose owner is known.
    pub slots_known: usize,
    /// Whether any node can be asked.
    pub connected: bool,
    /// If none can: why each cannot.
    pub link_trouble: Option<String>,
    /// The nodes that it knows.
    pub nodes: Vec<NodeStatus>,
    /// What has been counted.
    pub counters: Counters,
    /// What the shell said of the process.
    pub process: Process,
}

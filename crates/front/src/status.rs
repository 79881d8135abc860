//! What a front end says of itself, for metrics and the HTTP interface.

pub use crate::statistics::{Class, CommandStatus, Powers};
use crate::{Front, Process};

/// What has been counted since the start.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Counters {
    /// Requests of clients.
    pub commands: u64,
    /// Bytes from clients.
    pub input_bytes: u64,
    /// Requests and parts of requests sent to nodes, each attempt counted.
    pub sent: u64,
    /// Those of them that went to replicas.
    pub at_replicas: u64,
    /// Redirects followed.
    pub redirects: u64,
    /// Times that a request had to wait after a refusal, or for a node that cannot be reached.
    pub parked: u64,
    /// Requests that were split.
    pub splits: u64,
    /// Requests over the whole keyspace.
    pub sweeps: u64,
    /// Requests, and parts, whose outcome is unknown.
    pub unknown: u64,
    /// Requests, and parts, that were refused since they were not done in time.
    pub timeouts: u64,
    /// Maps of the cluster that were learnt.
    pub maps: u64,
    /// Links that broke.
    pub links_broken: u64,
}

/// What needs a memory to be told.
#[derive(Default, Debug)]
pub(crate) struct Rates {
    pub(crate) memory_bytes_peak: u64,
    /// Commands, bytes from clients and bytes to them: in the last full second, and up to its end.
    pub(crate) per_second: [u64; 3],
    totals: [u64; 3],
}

impl Rates {
    pub(crate) fn second(&mut self, counters: &Counters, process: &Process) {
        let totals = [
            counters.commands,
            counters.input_bytes,
            process.output_bytes,
        ];
        self.per_second = std::array::from_fn(|at| totals[at].saturating_sub(self.totals[at]));
        self.totals = totals;
    }
}

/// A node as a front end sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeStatus {
    /// `host:port`.
    pub address: String,
    /// Links to it that are up.
    pub links_up: usize,
    /// Requests on them that have no reply yet.
    pub unanswered: usize,
}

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
    pub pieces: usize,
    /// Their bytes.
    pub piece_bytes: usize,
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

impl Front {
    /// How many connections are open.
    #[must_use]
    pub fn connections(&self) -> u64 {
        self.clients.count
    }

    /// What it says of itself now.
    #[must_use]
    pub fn status(&self) -> Status {
        let links = self.clients.iter().filter(|client| client.is_link());
        Status {
            run_id: self.config.run_id.clone(),
            port: self.config.port,
            uptime_ms: self.now_tick * self.config.tick_ms,
            clients: self.clients.count,
            clients_opened: self.clients.opened,
            deaf: self.clients.deaf,
            errors: self.statistics.errors(),
            commands: self.statistics.commands(),
            refusals: self.statistics.refusals(),
            blocked: self.waits.len(),
            waiters: self.wait_queues.len() as u64,
            held: self.held(),
            routers: self.routers(),
            node_links: links.filter(|link| link.router_http.is_none()).count() as u64,
            commands_per_second: self.rates.per_second[0],
            listened: self.messages.listeners.totals(),
            pieces: self.pieces.len() + self.pipelines.waiting(),
            piece_bytes: self.pieces.bytes() + self.pipelines.bytes(),
            slots_known: self.nodes.map.known(),
            connected: self.nodes.trouble().is_none(),
            link_trouble: self.nodes.trouble(),
            nodes: self.nodes.status(),
            counters: self.counters,
            process: self.process,
        }
    }
}

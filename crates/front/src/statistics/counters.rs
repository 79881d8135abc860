//! What is counted of a front end as a whole.

use crate::event::Process;

/// What has been counted since the start.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Counters {
    /// Requests of clients.
    pub commands: u64,
    /// The writes among them that this front end routes: those of one-Redis clients.
    pub routed_writes: u64,
    /// Bytes from clients.
    pub input_bytes: u64,
    /// Requests and parts of requests sent to nodes, each attempt counted.
    pub sent: u64,
    /// The attempts among `sent` that went to replicas.
    pub at_replicas: u64,
    /// Reads that were answered under `local-reads`, without a round of their own.
    pub local_reads: u64,
    /// Requests that a speculation has answered: scripts and transactions without an entry, and reads between
    /// them.
    pub speculations_confirmed: u64,
    /// The same, counted where the speculation ran instead of where the client is.
    pub speculated_reads: u64,
    /// Speculations that have left their request to the log.
    pub speculations_given_up: u64,
    /// Runs of speculations here whose reads had changed.
    pub speculation_conflicts: u64,
    /// Runs that needed replies from other nodes.
    pub speculation_fetches: u64,
    /// Runs on other threads.
    pub long_speculations: u64,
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
    /// Writes whose answers were lost, and whose shards have said what they know of them.
    pub receipts: u64,
    /// Maps of the cluster that were learnt.
    pub maps: u64,
    /// Links that broke.
    pub links_broken: u64,
}

/// The figures of INFO that depend on earlier values: the peak of memory, and rates.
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

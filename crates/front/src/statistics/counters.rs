//! The counters of a front end as a whole.

use crate::event::Process;

/// A front end's counters since its start.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Counters {
    pub commands: u64,
    /// The number of writes from non-cluster clients, which this front end routes to their shards.
    pub routed_writes: u64,
    /// The number of commands from clients and routers.
    pub client_commands: u64,
    /// The number of commands from non-cluster clients and routers.
    pub plain_commands: u64,
    /// The number of `plain_commands` that had further input behind them.
    pub pipelined_commands: u64,
    pub input_bytes: u64,
    /// The number of sub-requests sent to other nodes, counting each retry.
    pub sent: u64,
    /// How many of the attempts in `sent` went to followers instead of primaries.
    pub at_replicas: u64,
    /// The number of reads that the setting `local-reads` served without a ReadIndex round of their own.
    pub local_reads: u64,
    /// The number of requests from this process's clients that were answered as reads, skipping the Raft log.
    pub speculations_confirmed: u64,
    /// The number of requests that this process answered as reads, skipping the Raft log. It includes those
    /// that other processes forwarded.
    pub speculated_reads: u64,
    /// The number of requests that were tried as reads, but had to go through the Raft log after all.
    pub speculations_given_up: u64,
    /// The number of runs outside the Raft log whose keys changed before their reads were validated.
    pub speculation_conflicts: u64,
    /// The number of runs outside the Raft log that had to fetch keys from other nodes.
    pub speculation_fetches: u64,
    /// The number of runs outside the Raft log that were so long that they needed another thread.
    pub long_speculations: u64,
    /// The number of batches of writes sent, and of the runs in them that have stopped.
    pub batches: u64,
    pub stopped_runs: u64,
    pub redirects: u64,
    /// The number of backoffs of requests, after a refusal or because a node could not be reached.
    pub parked: u64,
    /// The number of requests that were split by slot or shard.
    pub splits: u64,
    /// The number of requests over the whole keyspace, such as DBSIZE or SCAN.
    pub sweeps: u64,
    /// The number of sub-requests whose outcome is unknown.
    pub unknown: u64,
    /// The number of sub-requests that were refused at their deadline.
    pub timeouts: u64,
    /// The number of writes whose reply was lost, and whose shard could then say whether they had run.
    pub receipts: u64,
    /// The number of slot maps received (replies to CLUSTER SLOTS).
    pub maps: u64,
    pub links_broken: u64,
}

/// The figures of INFO that depend on earlier values: the peak of memory, and rates.
#[derive(Default, Debug)]
pub(crate) struct Rates {
    pub(crate) memory_bytes_peak: u64,
    /// The commands, input bytes and output bytes of the last full second. `totals` has the running sums.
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

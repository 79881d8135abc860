//! The counters of a front end as a whole.

use crate::event::Process;

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A front end's counters since its start.
        #[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
        pub struct Counters {
            $($(#[$doc])* pub $name: u64,)*
        }

        impl Counters {
            pub(crate) fn add(&mut self, other: &Self) {
                $(self.$name += other.$name;)*
            }
        }
    };
}

counters! {
    commands,
    /// The number of writes from non-cluster clients, which this front end routes to their shards.
    routed_writes,
    /// The number of commands from clients and routers.
    client_commands,
    /// The number of commands from non-cluster clients and routers.
    plain_commands,
    /// The number of `plain_commands` that had further input behind them.
    pipelined_commands,
    input_bytes,
    /// The number of sub-requests sent to other nodes, counting each retry.
    sent,
    /// How many of the attempts in `sent` went to followers instead of primaries.
    at_replicas,
    /// The number of reads that the setting `local-reads` served without a ReadIndex round of their own.
    local_reads,
    /// The number of requests from this process's clients that were answered as reads, skipping the Raft log.
    speculations_confirmed,
    /// The number of requests that this process answered as reads, skipping the Raft log. It includes those
    /// that other processes forwarded.
    speculated_reads,
    /// The number of requests that were tried as reads, but had to go through the Raft log after all.
    speculations_given_up,
    /// The number of runs outside the Raft log whose keys changed before their reads were validated.
    speculation_conflicts,
    /// The number of runs outside the Raft log that had to fetch keys from other nodes.
    speculation_fetches,
    /// The number of runs outside the Raft log that were so long that they needed another thread.
    long_speculations,
    /// The number of batches of writes sent, and of the runs in them that have stopped.
    batches,
    stopped_runs,
    redirects,
    /// The number of backoffs of requests, after a refusal or because a node could not be reached.
    parked,
    /// The number of requests that were split by slot or shard.
    splits,
    /// The number of requests over the whole keyspace, such as DBSIZE or SCAN.
    sweeps,
    /// The number of sub-requests whose outcome is unknown.
    unknown,
    /// The number of sub-requests that were refused at their deadline.
    timeouts,
    /// The number of writes whose reply was lost, and whose shard could then say whether they had run.
    receipts,
    /// The number of slot maps received (replies to CLUSTER SLOTS).
    maps,
    links_broken,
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

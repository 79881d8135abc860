//! The jobs queued for a worker thread, their results, and the estimate of whether offloading pays.
//!
//! Handing the shard to a thread costs as much as dozens of short commands. So the work of recent entries
//! decides whether the next one leaves the event loop.

use bytes::Bytes;
use kvorum_front::RequestKey;
use kvorum_kv::loans::{LoanId, LockedAt};
use kvorum_shard::{Applied, Ran};

use crate::config::Config;
use crate::long_step::{ReadJob, Results};

/// The jobs that wait to run on this shard in a worker thread, at most one of each kind, and their results.
/// Dropping the shard drops them too.
#[derive(Default, Debug)]
pub(crate) struct Queue {
    pub(super) jobs: Jobs,
    pub(super) results: Results,
    /// True if a tick passed while a worker thread had the shard, so that its work is still due.
    pub(super) has_missed_tick: bool,
    pub(crate) costs: Costs,
}

#[derive(Default, Debug)]
pub(super) struct Jobs {
    pub(super) read: Option<ReadJob>,
    pub(super) parcel: Option<(LoanId, LockedAt)>,
    pub(super) apply: Option<Extent>,
}

impl Queue {
    pub(crate) fn has_read(&self, request: RequestKey) -> bool {
        self.jobs
            .read
            .as_ref()
            .is_some_and(|job| job.request == request)
    }

    /// Returns whether apply must pause, because the next commands are queued for a worker thread.
    pub(crate) fn holds_up_apply(&self) -> bool {
        self.jobs.apply.is_some()
    }

    pub(crate) fn apply(&mut self, extent: Extent) {
        self.jobs.apply = Some(extent);
    }

    pub(crate) fn take_applied(&mut self) -> Option<Applied> {
        self.results.apply.take()
    }

    /// Queues a read, unless one is already queued. Other reads retry later.
    pub(crate) fn read(&mut self, job: impl FnOnce() -> ReadJob) {
        self.jobs.read.get_or_insert_with(job);
    }

    pub(crate) fn take_read(&mut self, request: RequestKey) -> Option<Ran> {
        Some(self.results.read.take_if(|(own, _)| *own == request)?.1)
    }

    /// Drops the queued read and its result, since its request no longer waits for them.
    pub(crate) fn forget_read(&mut self) {
        (self.jobs.read, self.results.read) = (None, None);
    }

    /// Returns the serialized keys lent to another shard, if they are ready. Otherwise queues a job for that.
    pub(crate) fn parcel(&mut self, lock: (LoanId, LockedAt)) -> Option<Bytes> {
        let packed = self.results.parcel.take_if(|(own, _)| *own == lock);
        if packed.is_none() {
            self.jobs.parcel.get_or_insert(lock);
        }
        Some(packed?.1)
    }
}

/// How many of an entry's commands a worker thread applies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Extent {
    /// Only the next command, which is a slow one, however long it takes.
    Long,
    /// As many commands as fit into one turn's work budget, stopping before a slow one.
    Parallel,
}

/// Exponentially decaying sums over recent entries, which predict the work of the next entry.
#[derive(Default, Debug)]
pub(crate) struct Costs {
    bytes: u64,
    commands: u64,
    units: u64,
}

impl Costs {
    /// Records the encoded size, count and work units of some applied commands.
    pub(crate) fn note(&mut self, bytes: usize, commands: u64, units: u64) {
        if bytes > 0 {
            for (sum, new) in [
                (&mut self.bytes, bytes as u64),
                (&mut self.commands, commands),
                (&mut self.units, units),
            ] {
                *sum = *sum - *sum / 4 + new;
            }
        }
    }

    /// Returns whether `bytes` of commands are enough work to be worth a worker thread. With `shows_keys`,
    /// the event loop keeps reading the keys, so the worker must copy what it overwrites. Each command must
    /// then also be expensive enough to justify that copy.
    pub(crate) fn are_high(&self, bytes: usize, shows_keys: bool, config: &Config) -> bool {
        config.parallel_units_min.is_some_and(|least| {
            self.units.saturating_mul(bytes as u64) > least * self.bytes
                && self.units >= config.parallel_command_units_min * self.commands
                && (!shows_keys || self.units > least / 2 * self.commands)
        })
    }
}

//! Work that takes a shard from the event loop to another thread and back. `replica/executor` has the rules.

use bytes::Bytes;
use kvorum_base::GroupId;
use kvorum_front::{LongSpeculation, RequestKey};
use kvorum_kv::loans::{LoanId, LockedAt};
use kvorum_kv::{Pace, Spec, Terms};
use kvorum_resp::ArgsBuf;
use kvorum_shard::{Applied, ApplyJob, Ran, Shard, pack, run_read};

/// Work to do outside the event loop.
#[derive(Debug)]
pub enum LongStep {
    /// A shard, moved to a worker thread together with the jobs to run on it.
    Shard(Box<ShardStep>),
    /// A read-only request that runs on copy-on-write snapshots, while the shards stay on the event loop.
    Speculation(Box<LongSpeculation>),
}

#[derive(Debug)]
pub struct ShardStep {
    pub(crate) group: GroupId,
    /// The id of this job for a worker thread, unique on the node.
    pub(crate) ticket: u64,
    pub(crate) is_parallel: bool,
    pub(crate) shard: Box<Shard>,
    pub(crate) read: Option<ReadJob>,
    /// The work that running `read` has taken, in units of about a nanosecond.
    pub(crate) read_units: u64,
    pub(crate) parcel: Option<(LoanId, LockedAt)>,
    pub(crate) apply: Option<ApplyJob>,
    pub(crate) results: Results,
}

#[derive(Debug)]
pub(crate) struct ReadJob {
    pub(crate) request: RequestKey,
    pub(crate) spec: &'static Spec,
    pub(crate) args: ArgsBuf,
    pub(crate) terms: Terms,
}

#[derive(Default, Debug)]
pub(crate) struct Results {
    pub(crate) read: Option<(RequestKey, Ran)>,
    pub(crate) parcel: Option<((LoanId, LockedAt), Bytes)>,
    pub(crate) apply: Option<Applied>,
}

impl LongStep {
    /// Returns whether this job leaves the event loop only to use another core, not because it is slow. Such
    /// a job is short, and may wait in a queue.
    #[must_use]
    pub fn is_parallel(&self) -> bool {
        matches!(self, Self::Shard(step) if step.is_parallel)
    }

    pub fn run(&mut self) {
        match self {
            Self::Shard(step) => step.run(),
            Self::Speculation(speculation) => speculation.run(),
        }
    }
}

impl ShardStep {
    fn run(&mut self) {
        let (keyspace, results) = (self.shard.keyspace(), &mut self.results);
        if let Some(job) = &self.read {
            let spent = keyspace.spent();
            let terms = Terms {
                pace: Some(Pace::Long),
                ..job.terms
            };
            results.read = Some((
                job.request,
                run_read(keyspace, job.spec, job.args.as_args(), terms, None),
            ));
            self.read_units = keyspace.spent() - spent;
        }
        if let Some((id, since)) = self.parcel {
            results.parcel = pack(keyspace, id, since).map(|bytes| ((id, since), bytes));
        }
        results.apply = self.apply.take().map(|job| job.run(&mut self.shard));
    }
}

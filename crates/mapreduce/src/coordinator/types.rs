//! The coordinator's types: tasks, attempts, events, effects, records.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::counters::Counters;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// A map task, which reads one split (piece) of the input.
    Map,
    /// Reads one partition of all map outputs.
    Reduce,
}

/// A map or reduce task. Its index is that of its split, or of its partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct TaskId {
    pub phase: Phase,
    pub index: u32,
}

impl TaskId {
    #[must_use]
    pub const fn map(index: u32) -> Self {
        let phase = Phase::Map;
        Self { phase, index }
    }

    #[must_use]
    pub const fn reduce(index: u32) -> Self {
        let phase = Phase::Reduce;
        Self { phase, index }
    }
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.phase {
            Phase::Map => write!(f, "map {}", self.index),
            Phase::Reduce => write!(f, "reduce {}", self.index),
        }
    }
}

/// One attempt at one task. No two attempts of a job have the same epoch and number, even across
/// coordinators. An attempt's files are named after it, so nothing else ever writes them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct AttemptId {
    pub task: TaskId,
    /// The epoch (like a Raft term) of the coordinator that assigned the attempt.
    pub epoch: u32,
    /// The attempt's serial number among those that the coordinator of that epoch has assigned.
    pub number: u32,
}

impl fmt::Display for AttemptId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let letter = match self.task.phase {
            Phase::Map => 'm',
            Phase::Reduce => 'r',
        };
        write!(
            f,
            "{letter}-{:05}-{}-{}",
            self.task.index, self.epoch, self.number
        )
    }
}

/// The id of one connection of a worker; never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct WorkerId(pub u64);

/// The sequence number of a record in the job's journal. Each coordinator counts from 1.
pub type RecordSeq = u64;

/// Everything that can happen to a coordinator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// One tick has passed.
    Tick,
    /// This worker has nothing to do.
    Ask(WorkerId),
    /// A heartbeat of a running task attempt. If `units` has grown, the attempt has also made progress.
    Progress {
        worker: WorkerId,
        attempt: AttemptId,
        /// A progress counter: the records, keys, values and pipe reads that the attempt has handled.
        units: u64,
        /// The attempt's counters so far; only for display.
        counters: Counters,
    },
    /// An attempt is finished and its files are complete; a reduce's are synced.
    Done {
        worker: WorkerId,
        attempt: AttemptId,
        counters: Counters,
    },
    /// An attempt failed.
    Failed {
        worker: WorkerId,
        attempt: AttemptId,
        error: String,
        /// True if another attempt would fail in the same way: then the job ends.
        lasting: bool,
    },
    /// A reduce cannot read the output of a map: it is gone or damaged.
    InputLost {
        worker: WorkerId,
        /// The reduce attempt that could not read its input, and so ends.
        attempt: AttemptId,
        /// The map attempt whose output is lost.
        input: AttemptId,
        error: String,
        /// True if the worker that stores the map output is unreachable, so all its map outputs are lost.
        unreachable: bool,
    },
    /// This worker keeps its map outputs on its own disk, and serves them. Without this event, they are
    /// stored where every worker can read them.
    Serves {
        worker: WorkerId,
        /// The address from which reduce tasks fetch this worker's map outputs.
        place: String,
    },
    /// The connection of a worker has ended.
    Gone {
        worker: WorkerId,
        /// Why the worker's connection has ended, as far as that is known.
        why: String,
    },
    /// All journal records up to this sequence number are durable.
    Recorded(RecordSeq),
    /// The output of this reduce has its final name.
    Published(u32),
    /// The recorded output of this reduce is not there any more.
    OutputLost {
        /// The index of the reduce task.
        reduce: u32,
        error: String,
    },
    /// The outputs cannot be published for this reason, which another attempt would not change.
    OutputRefused(String),
    /// `_SUCCESS` is written.
    Sealed,
    /// A journal record was refused, because another coordinator has taken over and written at its position.
    Deposed,
    /// The job is to end without a result.
    Kill,
}

/// Everything that a coordinator can ask for. Effects are carried out in their order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Append a record to the job's journal and sync; then send [`Event::Recorded`].
    Record {
        /// The record's sequence number, which [`Event::Recorded`] reports once the record is durable.
        seq: RecordSeq,
        record: Record,
    },
    /// Assign an attempt to a worker.
    Assign {
        worker: WorkerId,
        attempt: AttemptId,
        /// For a reduce: the accepted attempt of each map task, in order. The reduce reads their outputs.
        inputs: Vec<AttemptId>,
    },
    /// Tell a worker to abandon this attempt.
    Abandon {
        worker: WorkerId,
        attempt: AttemptId,
    },
    /// Remove the files of an attempt whose output will never be accepted.
    Discard(AttemptId),
    /// Rename the output of this reduce attempt to its final name; then send [`Event::Published`].
    Publish(AttemptId),
    /// All outputs have their final names: write `_SUCCESS`, then send [`Event::Sealed`].
    Seal,
    /// The job is over; release the workers.
    End(Outcome),
}

/// A record in the job's journal: a fact that a later coordinator needs when it takes over.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Record {
    /// A coordinator has taken over; its attempts carry this epoch.
    Epoch(u32),
    /// This attempt's output is accepted as the result of its task.
    Committed {
        attempt: AttemptId,
        counters: Counters,
        /// The address that serves the output, if its worker keeps it. Maps only.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        place: String,
    },
    /// The accepted output of this attempt is lost, so its task must run again.
    Lost(AttemptId),
    /// The job failed. A coordinator that resumes it tries again.
    Failed {
        /// The message for the user.
        reason: String,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// Every reduce task's output file has its final name.
    Succeeded,
    /// A task failed too often, or the job was killed.
    Failed(String),
    /// Another coordinator has taken the job over. This one's unrecorded decisions do not count.
    Deposed,
}

/// The timeouts and limits of a job, in ticks whose length the caller chooses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rules {
    /// A worker that is silent for this long loses its task.
    pub lease_ticks: u64,
    /// A task without progress for this long is reassigned, even if its worker is alive.
    pub stall_ticks: u64,
    /// The number of failed attempts of one task that ends the job.
    pub attempts_max: u32,
    /// The minimum running time before a slow task gets a second, speculative attempt.
    pub backup_ticks_min: u64,
    /// True if slow tasks get a second, speculative attempt.
    pub backups: bool,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Status {
    pub maps: u32,
    /// The map tasks that are durably finished.
    pub maps_done: u32,
    pub reduces: u32,
    /// The reduce tasks whose output file has its final name.
    pub reduces_done: u32,
    pub running: u32,
    /// The task attempts that this coordinator has assigned.
    pub attempts: u32,
    /// The attempts that have failed under this coordinator.
    pub failures: u32,
    /// The second, speculative attempts for slow tasks that this coordinator has assigned.
    pub backups: u32,
    /// The job's counters, summed over the accepted attempt of each task.
    pub counters: Counters,
}

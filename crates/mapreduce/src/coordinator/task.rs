//! One task: its attempts, its winner, its failures.

use super::types::{AttemptId, TaskId, WorkerId};
use crate::counters::Counters;

#[derive(Clone, Debug)]
pub(super) struct Attempt {
    pub(super) id: AttemptId,
    pub(super) worker: WorkerId,
    pub(super) started: u64,
    /// The tick of its worker's last message.
    pub(super) last_contact: u64,
    /// The tick at which the attempt last made progress.
    pub(super) advanced: u64,
    pub(super) units: u64,
    pub(super) counters: Counters,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum State {
    /// No attempt's output has been accepted yet.
    Open,
    /// This attempt's output is accepted, but that choice is not durable. Nothing depends on it yet.
    Chosen(AttemptId),
    /// This attempt's output is accepted, and that choice is durable.
    Committed(AttemptId),
    /// This attempt's output has been renamed to its final name. Reduces only.
    Published(AttemptId),
}

/// One task.
///
/// Invariants: attempts run only while it is open; each belongs to this task; no two have one worker.
#[derive(Clone, Debug)]
pub(super) struct Task {
    pub(super) id: TaskId,
    pub(super) state: State,
    pub(super) running: Vec<Attempt>,
    pub(super) failures: u32,
    pub(super) counters: Counters,
    /// The address that serves the task's output; empty if every worker can read it directly.
    pub(super) place: String,
}

impl Task {
    pub(super) fn new(id: TaskId) -> Self {
        Self {
            id,
            state: State::Open,
            running: Vec::new(),
            failures: 0,
            counters: Counters::new(),
            place: String::new(),
        }
    }

    /// Returns the attempt whose output was accepted, once that choice is durable.
    pub(super) fn winner(&self) -> Option<AttemptId> {
        match self.state {
            State::Committed(id) | State::Published(id) => Some(id),
            State::Open | State::Chosen(_) => None,
        }
    }

    pub(super) fn is_published(&self) -> bool {
        matches!(self.state, State::Published(_))
    }

    pub(super) fn attempt(&mut self, id: AttemptId) -> Option<&mut Attempt> {
        self.running.iter_mut().find(|attempt| attempt.id == id)
    }

    pub(super) fn take(&mut self, id: AttemptId) -> Option<Attempt> {
        let at = self.running.iter().position(|attempt| attempt.id == id)?;
        Some(self.running.remove(at))
    }

    pub(super) fn check(&self) {
        assert!(
            self.running.is_empty() || self.state == State::Open,
            "{} has a winner and still runs",
            self.id
        );
        for (at, attempt) in self.running.iter().enumerate() {
            assert_eq!(attempt.id.task, self.id, "an attempt in another's task");
            assert!(
                self.running[..at]
                    .iter()
                    .all(|other| other.worker != attempt.worker),
                "{} runs twice on {:?}",
                self.id,
                attempt.worker
            );
        }
    }
}

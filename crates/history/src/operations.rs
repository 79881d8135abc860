//! The record of clients' operations: each request, its times, and its reply if there was one.
//!
//! An operation took effect at one moment between its call and its return, both included: intervals
//! are closed. It is safe to close them because a return is noted after the reply arrived and a call
//! before the request left, so the interval can only be too long.
//!
//! There is a third outcome beside "done" and "refused": nobody knows. Such an operation may take
//! effect at any moment from its call to the end of time, or never.

use crate::time::Time;

/// How an operation ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome<O> {
    /// The operation happened, with this reply.
    Done(O),
    /// The operation certainly did not happen.
    Refused,
    /// The operation may or may not have happened. Also for operations in flight when the history ends.
    Unknown,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operation<I, O> {
    /// The client that sent the request; only for people who read a history.
    pub client: usize,
    pub input: I,
    /// The call time, taken just before the request was sent.
    pub called: Time,
    /// The return time; [`Time::NEVER`] if the outcome is unknown.
    pub returned: Time,
    pub outcome: Outcome<O>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct OperationId(usize);

/// The operations of all clients in order of their calls.
#[derive(Clone, Debug)]
pub struct History<I, O> {
    operations: Vec<Operation<I, O>>,
}

impl<I, O> Default for History<I, O> {
    fn default() -> Self {
        Self {
            operations: Vec::new(),
        }
    }
}

impl<I, O> History<I, O> {
    /// Records that a client is about to send a request. Until [`History::returned`] its outcome is unknown.
    pub fn called(&mut self, client: usize, input: I, now: Time) -> OperationId {
        self.operations.push(Operation {
            client,
            input,
            called: now,
            returned: Time::NEVER,
            outcome: Outcome::Unknown,
        });
        OperationId(self.operations.len() - 1)
    }

    /// Records how an operation ended.
    ///
    /// # Panics
    /// If it has already returned.
    pub fn returned(&mut self, id: OperationId, outcome: Outcome<O>, now: Time) {
        let operation = &mut self.operations[id.0];
        assert!(
            operation.returned == Time::NEVER,
            "operation {} of client {} returns twice",
            id.0,
            operation.client
        );
        if !matches!(outcome, Outcome::Unknown) {
            operation.returned = now;
        }
        operation.outcome = outcome;
    }

    /// Returns all operations in order of their calls.
    #[must_use]
    pub fn operations(&self) -> &[Operation<I, O>] {
        &self.operations
    }
}

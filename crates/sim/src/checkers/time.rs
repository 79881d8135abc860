//! Checks kvorum's guarantee about time, to the millisecond.
//!
//! Let *e* be the skew between the correct wall clocks plus one message delay. Every time that a request
//! stores or reports lies between its arrival and its reply, give or take *e*, and no key expires more than
//! *e* early.
//!
//! [`ClockLead`] checks in every run that no shard's clock is ahead, which no delay can excuse. How far a
//! time may be behind depends on the network, so tests that control it check their requests with [`Span`].

use kvorum_base::{NodeId, UnixMillis};

use crate::world::Time;

/// The true time at the start of every simulation, in Unix milliseconds.
pub const WALL_START_MS: u64 = 1_700_000_000_000;

/// How far one node's wrong wall clock may push a shard's clock ahead, if messages can be seconds late.
const LEAD_MS_MAX: u64 = 2_000;

/// Returns the Unix milliseconds that a correct wall clock shows at the simulated time `at`.
#[must_use]
pub fn true_time(at: Time) -> u64 {
    WALL_START_MS + at.as_millis()
}

/// Checks that no shard's clock is further ahead of the true time than some node's wall clock has been.
#[derive(Debug)]
pub struct ClockLead {
    allowed_ms: u64,
    /// Whether there are enough nodes to outvote one wrong clock.
    has_median: bool,
}

impl ClockLead {
    /// Creates the checker for a cluster of `nodes` nodes, whose wall clocks start out correct.
    #[must_use]
    pub fn new(nodes: usize) -> Self {
        Self {
            allowed_ms: 0,
            has_median: nodes > 2,
        }
    }

    /// Records that a node's wall clock was set `offset_ms` ahead of the true time.
    pub fn note_wall_offset(&mut self, offset_ms: i64) {
        self.allowed_ms = self.allowed_ms.max(offset_ms.try_into().unwrap_or(0));
        if self.has_median {
            self.allowed_ms = self.allowed_ms.min(LEAD_MS_MAX);
        }
    }

    /// Checks the clock in a shard's state on `node` against the true time.
    ///
    /// # Errors
    /// If the clock is too far ahead.
    pub fn check(&self, node: NodeId, clock: UnixMillis, now: Time) -> Result<(), String> {
        match clock.get().saturating_sub(true_time(now)) {
            lead_ms if lead_ms > self.allowed_ms => Err(format!(
                "the logged clock of node {node} is {lead_ms} ms ahead of time"
            )),
            _ => Ok(()),
        }
    }
}

/// The time from a request to its reply, and the clock error that the cluster is allowed.
#[derive(Clone, Copy, Debug)]
pub struct Span {
    pub called: Time,
    pub returned: Time,
    /// The allowed error in milliseconds: the skew between wall clocks plus one message delay.
    pub error_ms: u64,
}

impl Span {
    /// Checks a time that the request has stored or reported, in Unix milliseconds.
    ///
    /// # Errors
    /// If the time is more than `error_ms` before the request or after its reply.
    pub fn check_time(self, time: u64) -> Result<(), String> {
        let early_ms = true_time(self.called).saturating_sub(time);
        let late_ms = time.saturating_sub(true_time(self.returned));
        if early_ms.max(late_ms) > self.error_ms {
            return Err(format!(
                "a time is {early_ms} ms before its request or {late_ms} ms after its reply: {self:?}"
            ));
        }
        Ok(())
    }

    /// Checks that a key to which the request gave the TTL `ttl_ms` may have expired by the time `seen`.
    ///
    /// # Errors
    /// If the key has expired more than `error_ms` early.
    pub fn check_expiry(self, ttl_ms: u64, seen: Time) -> Result<(), String> {
        match (self.called.as_millis() + ttl_ms).saturating_sub(seen.as_millis()) {
            early_ms if early_ms > self.error_ms => {
                Err(format!("a key has expired {early_ms} ms early: {self:?}"))
            }
            _ => Ok(()),
        }
    }
}

//! Long reads, which run in steps.
//!
//! A node runs one thing at a time. A read that visits a million keys, or every byte of a long string, would
//! block all other clients, and the heartbeats of the node's groups. So such a read is *begun* by capturing
//! its data (buckets and long strings are reference-counted, so nothing is copied). It then runs a little in
//! each event-loop turn, while writes continue. Its reply reflects the moment at which it began.
//!
//! In a transaction or a session a reply cannot be deferred, since it is one among others. There a read is
//! part of the step, like a write.
//!
//! One unit is about a nanosecond of work. [`crate::limits`] has the budgets, and work that is done
//! immediately is counted ([`KeyAccess::spent`]).

use std::fmt::Debug;

use kvorum_base::containment::{FAILED, contained};
use kvorum_keyspace::KeyAccess;
use kvorum_resp::Replies;

use crate::limits::{COMMAND_UNITS, WORK_UNITS_AT_ONCE};
use crate::refusal::Refusal;

const TOO_LONG: &str = "ERR this takes too long for a transaction or a session, where everything else \
     waits for it: send it by itself";

/// A slow read, such as KEYS, that runs incrementally so that other requests can run in between.
pub trait Work: Debug + Send {
    /// Continues the read for about `units` nanoseconds. Returns true once it is done.
    fn step(&mut self, units: u64) -> bool;

    fn reply(&self, replies: &mut Replies<'_>);

    /// Returns an upper bound of the read's work, if known. The node uses it to decide whether to start the
    /// read.
    fn units(&self) -> u64 {
        u64::MAX
    }

    /// Returns the estimated nanoseconds spent on setting up the read; 0 if that took only a key lookup.
    fn begin_units(&self) -> u64 {
        0
    }

    /// Returns the read's peak memory, including old data that its snapshot keeps alive. A read that cannot
    /// know its peak in advance reports its current memory.
    fn bytes(&self) -> u64 {
        0
    }

    /// Abandons the read, since no client waits for it. Returns true if it can be dropped immediately; if
    /// not, its further steps only release what it holds.
    fn give_up(&mut self) -> bool {
        true
    }
}

/// An error acts as a long read that is already finished, with the error as its reply.
impl Work for Refusal {
    fn step(&mut self, _: u64) -> bool {
        true
    }

    fn reply(&self, replies: &mut Replies<'_>) {
        Refusal::reply(self, replies);
    }

    fn units(&self) -> u64 {
        1
    }
}

/// Begins a long read outside the log. A panic becomes an error reply.
pub fn begin_contained(begin: impl FnOnce() -> Box<dyn Work>) -> Box<dyn Work> {
    contained(begin).unwrap_or_else(|| Box::new(Refusal::new(FAILED)))
}

/// As [`Work::step`], but a panic turns the read into an error reply. That is safe: it changes no state.
pub fn step_contained(work: &mut Box<dyn Work>, units: u64) -> bool {
    contained(|| work.step(units)).unwrap_or_else(|| {
        *work = Box::new(Refusal::new(FAILED));
        true
    })
}

/// Runs a long read to its end, for a caller that cannot defer the reply. The steps double in size, so that
/// the counted work is at most twice the real work.
pub(crate) fn finish(keyspace: &KeyAccess, mut work: Box<dyn Work>, replies: &mut Replies<'_>) {
    let (mut units, mut left) = (COMMAND_UNITS, WORK_UNITS_AT_ONCE);
    while left > 0 {
        keyspace.meter().add(units);
        if work.step(units.min(left)) {
            return work.reply(replies);
        }
        left = left.saturating_sub(units);
        units *= 2;
        if left == 0 && keyspace.permits(false, WORK_UNITS_AT_ONCE) {
            (units, left) = (WORK_UNITS_AT_ONCE, WORK_UNITS_AT_ONCE);
        }
    }
    replies.error(TOO_LONG);
}

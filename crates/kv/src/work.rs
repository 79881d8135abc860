//! Reads that take long, in steps.
//!
//! A node runs one thing after the other. A read that looks at a million keys, or at every byte of a long
//! string, would keep all other clients waiting, and the heartbeats of its groups. So such a read is *begun*
//! at its moment, which fixes what it looks at (buckets and long strings are counted, so nothing is copied),
//! and then goes on for a little in each turn, while writes go on beside it. Its answer is that of its
//! moment.
//!
//! In a transaction or a session a reply has its place among others and cannot come later. There a read is
//! a part of the step, like a write.
//!
//! One unit is about a nanosecond of work. [`crate::limits`] says how many there are, and what is done at
//! once is counted ([`KeyAccess::spent`]).

use std::fmt::Debug;

use kvorum_base::containment::{FAILED, contained};
use kvorum_keyspace::KeyAccess;
use kvorum_resp::Replies;

use crate::limits::{COMMAND_UNITS, WORK_UNITS_AT_ONCE};
use crate::refusal::Refusal;

const TOO_LONG: &str = "ERR this takes too long for a transaction or a session, where everything else \
     waits for it: send it by itself";

/// A read that runs in steps.
pub trait Work: Debug + Send {
    /// Does about `units` of work. Returns true once the read is done.
    fn step(&mut self, units: u64) -> bool;

    /// Writes the reply of what is done.
    fn reply(&self, replies: &mut Replies<'_>);

    /// The most units that the read takes, if known. Admission goes by this and by [`Self::bytes`].
    fn units(&self) -> u64 {
        u64::MAX
    }

    /// The work of beginning it, if that was more than a look-up.
    fn begin_units(&self) -> u64 {
        0
    }

    /// How many bytes it has in memory at most, those included that others would have freed by then.
    /// A read that cannot know that in advance reports what it has now.
    fn bytes(&self) -> u64 {
        0
    }

    /// Nobody waits for it any more. Says whether it can be dropped at once; if not, it goes on, and only
    /// lets go of what it holds.
    fn give_up(&mut self) -> bool {
        true
    }
}

/// A read that was refused at its start is complete.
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

/// Begins a long read outside the log.
pub fn begin_contained(begin: impl FnOnce() -> Box<dyn Work>) -> Box<dyn Work> {
    contained(begin).unwrap_or_else(|| Box::new(Refusal::new(FAILED)))
}

/// As [`Work::step`]. A read owns its view, so after a panic it is simply replaced by an error.
pub fn step_contained(work: &mut Box<dyn Work>, units: u64) -> bool {
    contained(|| work.step(units)).unwrap_or_else(|| {
        *work = Box::new(Refusal::new(FAILED));
        true
    })
}

/// Answers where nothing can be answered later. In steps that double, so that what is counted is not more
/// than twice what was done.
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

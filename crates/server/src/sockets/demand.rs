//! Decides whether front threads would help under the current load.
//!
//! The detour through another thread costs more CPU time. That pays only while the event loop
//! is busy all the time, and a core is idle.

use std::time::{Duration, Instant};

use crate::usage::{self, Times};

/// Front threads start if the event loop is busier than this, and `SPARE_PERCENT` of another core is idle.
const BUSY_PERCENT: u64 = 90;
const SPARE_PERCENT: u64 = 60;
/// Front threads stop if the event loop's CPU usage falls below this. They also stop if less than
/// `CROWDED_PERCENT` of a core is idle.
const CALM_PERCENT: u64 = 30;
const CROWDED_PERCENT: u64 = 10;
/// Starting or stopping the front threads needs this many measurements in a row that favour it.
const POLLS_MIN: u32 = 2;
/// After the front threads stop for lack of idle CPU, they stay off for this many measurements.
const RESTING_POLLS: u32 = 60;
const POLL_MIN: Duration = Duration::from_millis(900);

#[derive(Debug)]
pub(super) struct Demand {
    cores: u16,
    before: (Instant, Times),
    policy: Policy,
}

#[derive(Default, Debug)]
struct Policy {
    wants_threads: bool,
    /// The number of measurements in a row that have favoured starting or stopping the front threads.
    polls: u32,
    resting_polls: u32,
}

impl Demand {
    pub(super) fn new(cores: u16) -> Self {
        Self {
            cores,
            before: (Instant::now(), usage::times()),
            policy: Policy::default(),
        }
    }

    /// Returns whether front threads would help. Must be called on the event loop's thread.
    pub(super) fn measure(&mut self) -> bool {
        let elapsed = self.before.0.elapsed();
        if elapsed < POLL_MIN {
            return self.policy.wants_threads;
        }
        let (now, before) = (usage::times(), self.before.1);
        self.before = (Instant::now(), now);
        let percent =
            |now: u64, before| 100 * now.saturating_sub(before) / elapsed.as_micros() as u64;
        let unused = (100 * u64::from(self.cores))
            .saturating_sub(percent(now.process_us, before.process_us));
        let idle = now
            .idle_us
            .zip(before.idle_us)
            .map(|(now, before)| percent(now, before));
        self.policy.check(
            percent(now.thread_us, before.thread_us),
            idle.unwrap_or(unused).min(unused),
        );
        self.policy.wants_threads
    }
}

impl Policy {
    fn check(&mut self, loop_percent: u64, idle_percent: u64) {
        self.resting_polls = self.resting_polls.saturating_sub(1);
        let is_crowded = idle_percent < CROWDED_PERCENT;
        let wants_change = match self.wants_threads {
            true => loop_percent < CALM_PERCENT || is_crowded,
            false => {
                loop_percent >= BUSY_PERCENT
                    && idle_percent >= SPARE_PERCENT
                    && self.resting_polls == 0
            }
        };
        self.polls = if wants_change { self.polls + 1 } else { 0 };
        if self.polls == POLLS_MIN {
            (self.wants_threads, self.polls) = (!self.wants_threads, 0);
            self.resting_polls = if is_crowded { RESTING_POLLS } else { 0 };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_work_while_the_loop_is_the_limit_and_a_core_is_idle() {
        let mut policy = Policy::default();
        let mut after = |polls, loop_percent, idle_percent| {
            (0..polls).for_each(|_| policy.check(loop_percent, idle_percent));
            policy.wants_threads
        };
        assert!(!after(9, 70, 300), "the clients are the limit");
        assert!(!after(9, 100, 30), "the clients have the other core");
        assert!(!after(1, 100, 300));
        assert!(after(1, 100, 300));
        assert!(after(9, 50, 200));
        assert!(!after(2, 10, 380));
        assert!(after(2, 100, 70));
        assert!(!after(2, 80, 0));
        assert!(!after(RESTING_POLLS - 1, 100, 70));
        assert!(after(3, 100, 70));
    }
}

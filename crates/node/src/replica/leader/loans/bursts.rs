//! Bursts (batches of pipelined commands) that wait for keys of other shards. Each lender runs its share of
//! the commands tentatively, as a *trial* ([`kvorum_kv::burst`]).
//!
//! The commands of a burst are independent, and may come from several clients. So none should fail or wait
//! long for another's key. A burst that meets any trouble is *dissolved*: it is refused, and the front end
//! resends the commands singly, each of which gets its own wait or error.
//!
//! A burst waits for all of its locks, instead of running up to the first. So it is a step like a
//! transaction, with the same queue and the same undo.
//!
//! A trial costs its lender two entries for each burst. So a burst that has the same few keys as the last one
//! borrows their values instead, and the home keeps them for the next. If that does not pay, because the
//! values are large or have to go back each time, trials take over for a while.

use std::sync::Arc;

use kvorum_kv::Command;
use kvorum_kv::loans::{LoanId, Wants};

use super::primary::Primary;
use super::requests::{Obstacle, Request};
use crate::config::Config;
use crate::format::loans::Age;
use crate::limits::{
    BURST_FINDINGS_MAX, BURST_TIMEOUT_DIVISOR, FEW_KEYS, HOT_KEYS_PAUSE_TICKS, KEPT_LARGE_BYTES,
    TRIAL_BYTES,
};

/// Returns how many ticks a burst of pipelined commands may wait for locked keys.
pub(crate) fn timeout_ticks(config: &Config) -> u64 {
    config.deadline_ticks / BURST_TIMEOUT_DIVISOR
}

/// A batch of pipelined commands, split into those that run here and those sent to each other shard.
#[derive(Debug)]
pub(super) struct Planned {
    pub(super) command: Vec<u8>,
    pub(super) trials: Vec<LoanId>,
    /// The keys that `command` uses.
    pub(super) wants: Wants,
}

/// Recognizes bursts that use the same few keys one after the other.
#[derive(Debug, Default)]
pub(super) struct HotKeys {
    of_last_burst: Option<Arc<Wants>>,
    /// True if the last burst had hot keys, and found no open loan for them.
    has_missed: bool,
    /// No keys count as hot before this tick.
    paused_until_tick: u64,
}

impl HotKeys {
    pub(super) fn are(&self, wants: &Arc<Wants>, now_tick: u64) -> bool {
        self.paused_until_tick <= now_tick && self.of_last_burst.as_ref() == Some(wants)
    }

    /// Notes a burst that runs. `missed_bytes` is the size of its hot keys, if it had to borrow them anew.
    pub(super) fn burst_ran(
        &mut self,
        wants: &Arc<Wants>,
        missed_bytes: Option<u64>,
        now_tick: u64,
    ) {
        if missed_bytes.is_some_and(|bytes| self.has_missed || bytes >= KEPT_LARGE_BYTES) {
            self.pause(now_tick);
        }
        self.has_missed = missed_bytes.is_some();
        self.of_last_burst = (wants.keys.len() <= FEW_KEYS).then(|| Arc::clone(wants));
    }

    pub(super) fn pause(&mut self, now_tick: u64) {
        self.paused_until_tick = now_tick + HOT_KEYS_PAUSE_TICKS;
    }
}

impl Primary<'_> {
    /// Splits a batch of pipelined commands into those that run here and those that each other shard runs
    /// tentatively, until this shard commits them. Reuses the requests already sent to those shards.
    pub(super) fn plan_burst(
        &mut self,
        request: &Request,
        age: Age,
    ) -> Result<Option<Planned>, Obstacle> {
        let home = &self.work.home;
        let lender_of = |name: &[u8]| {
            let loan = home.loan_with(name, true).and_then(|id| home.loan(id));
            let is_here =
                loan.is_some_and(|loan| loan.stage.has_parcel()) || self.keyspace.serves(name);
            (!is_here).then(|| self.owner_of(name))?
        };
        let Some(plan) = Command::decode(&request.command).plan(&lender_of) else {
            return Ok(None);
        };
        let sizes = plan.trials.iter().map(|(_, wants)| wants.bytes());
        let home_bytes = plan.at_home.len() + plan.trials.len() * size_of::<LoanId>();
        if sizes.fold(home_bytes, usize::max) > self.step_bytes_max() {
            return Err(Obstacle::Others);
        }
        let mut trials = Vec::new();
        for (lender, wants) in plan.trials {
            trials.push(self.own_loan(request, age, lender, wants));
        }
        Ok(Some(Planned {
            wants: Command::decode(&plan.at_home).wants(),
            command: plan.at_home,
            trials,
        }))
    }

    /// Returns whether a batch of pipelined commands is cheaper to run one by one. That is so if its reruns
    /// keep finding new keys, or if it needs large values copied here. A single command can run at its
    /// value's shard.
    pub(super) fn is_wasteful(&self, burst: &Request) -> bool {
        burst.findings.max(burst.trips.runs() as u32) > BURST_FINDINGS_MAX
            || burst.travelling_bytes >= self.scaled(TRIAL_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_stay_hot_while_borrowing_them_pays() {
        let wants = Arc::new(Wants::default());
        let is_hot_after = |missed: &[Option<u64>], tick| {
            let mut hot = HotKeys::default();
            (missed.iter()).for_each(|bytes| hot.burst_ran(&wants, *bytes, 0));
            hot.are(&wants, tick)
        };
        assert!(!is_hot_after(&[], 0));
        assert!(is_hot_after(&[None, Some(9), None, Some(9)], 0));
        assert!(!is_hot_after(&[None, Some(9), Some(9)], 0));
        assert!(!is_hot_after(&[None, Some(KEPT_LARGE_BYTES)], 0));
        assert!(is_hot_after(&[Some(9), Some(9)], HOT_KEYS_PAUSE_TICKS));
    }
}

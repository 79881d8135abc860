//! Brief pauses of a primary's writes, in which a count, a listing or a search can find all shards unchanged.
//!
//! A front end asks for a pause only after its read has conflicted with writes
//! ([`kvorum_kv::validation`]). The read is validated all the same, so no result depends on this module.
//!
//! Pauses take at most a twentieth of a shard's time. For each moment in which they delay a write, the
//! primary admits no reader for another 19. Then it admits all that wait, so they share the next pause. A
//! pause that delays nothing is free. A reader that is slow, or waits for a slow shard, loses its pause.

use std::collections::BTreeMap;

use kvorum_base::SlotSet;
use kvorum_kv::Keyspace;
use kvorum_kv::validation::PauseRequest;

use super::loans::LoanDriver;
use crate::env::Env;
use crate::limits::{PAUSE_ADMISSION_TICKS, PAUSE_TIME_DIVISOR};
use crate::replica::requests::batch::Batches;

#[derive(Default, Debug)]
pub(crate) struct WritePause {
    /// The readers for which no keys are lent, by token.
    readers: BTreeMap<u64, Reader>,
    /// If the pause is delaying a request: the time in microseconds up to which that is accounted for.
    delays_since_us: Option<u64>,
    /// The time in microseconds from which readers are admitted again.
    admits_from_us: u64,
}

#[derive(Clone, Copy, Debug)]
struct Reader {
    until_tick: u64,
    holds_writes: bool,
}

/// The state of a request that begins a pause, or waits for admission to one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PauseProgress {
    Done,
    Waiting,
    TimedOut,
}

impl WritePause {
    /// Returns whether the primary must propose no writes now.
    #[inline]
    pub(crate) fn holds_writes(&self, now_tick: u64) -> bool {
        (self.readers.values()).any(|reader| reader.holds_writes && now_tick < reader.until_tick)
    }

    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.readers.is_empty() && self.delays_since_us.is_none()
    }

    /// Advances a request that arrived at `since_tick`. Call it in each turn while the request waits.
    pub(crate) fn serve(
        &mut self,
        request: PauseRequest,
        since_tick: u64,
        keyspace: &Keyspace,
        batches: &Batches,
        loans: &mut LoanDriver,
        env: &Env,
    ) -> PauseProgress {
        let (is_done, until_tick) = match request {
            PauseRequest::Read { .. } => return PauseProgress::Done,
            PauseRequest::Admit => (
                env.now().us >= self.admits_from_us,
                since_tick + PAUSE_ADMISSION_TICKS.min(env.config.deadline_ticks / 2),
            ),
            PauseRequest::Begin {
                token,
                ms,
                holds_writes,
            } => {
                let has_locks = !keyspace.loans().locks().is_empty() || loans.has_proposed_locks();
                // Lent keys return through the log, so writes cannot be held while there are any.
                let ms = if holds_writes && has_locks { 0 } else { ms };
                let until_tick = since_tick + ms.div_ceil(env.config.tick_ms);
                let reader = Reader {
                    until_tick,
                    holds_writes,
                };
                self.readers.insert(token, reader);
                self.stop_lending(loans, env.now_tick);
                let is_quiet = !has_locks && !(holds_writes && batches.has_pending());
                (is_quiet && env.now_tick < until_tick, until_tick)
            }
        };
        match is_done {
            true => PauseProgress::Done,
            false if env.now_tick < until_tick => PauseProgress::Waiting,
            false => PauseProgress::TimedOut,
        }
    }

    /// Ends the pause of a reader whose read has begun.
    pub(crate) fn release(&mut self, token: u64, loans: &mut LoanDriver, now_tick: u64) {
        if self.readers.remove(&token).is_some() {
            self.stop_lending(loans, now_tick);
        }
    }

    /// Stops the lending of keys until the last reader's pause ends.
    fn stop_lending(&self, loans: &mut LoanDriver, now_tick: u64) {
        let last = self.readers.values().map(|reader| reader.until_tick).max();
        let ticks = last.unwrap_or(0).saturating_sub(now_tick);
        loans.calm(&SlotSet::all(), now_tick, ticks);
    }

    /// Accounts for the time since the last call. Returns the microseconds in which requests were delayed.
    pub(crate) fn end_turn(&mut self, batches: &Batches, loans: &LoanDriver, env: &Env) -> u64 {
        let now = env.now();
        self.readers
            .retain(|_, reader| now.tick < reader.until_tick);
        let is_delaying = self.holds_writes(now.tick) && batches.open_since().is_some()
            || !self.readers.is_empty() && loans.has_loan_requests();
        let before = std::mem::replace(&mut self.delays_since_us, is_delaying.then_some(now.us));
        let Some(since_us) = before else { return 0 };
        // A turn comes with each tick. A longer gap is a stall of the process, which the pause did not cause.
        let delay_us = now
            .us
            .saturating_sub(since_us)
            .min(2000 * env.config.tick_ms);
        self.admits_from_us = self.admits_from_us.max(since_us) + PAUSE_TIME_DIVISOR * delay_us;
        delay_us
    }
}

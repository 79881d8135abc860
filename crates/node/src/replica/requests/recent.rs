//! A replica's recently confirmed ReadIndex rounds, which local (bounded-staleness) reads reuse.
//!
//! A round's index covers every write that was acknowledged before the round *began*. That stays true
//! whatever happens to the replica afterwards, so only the round's age limits its use.

use std::collections::VecDeque;

use kvorum_base::Index;
use kvorum_front::LocalRead;

use crate::bugs;
use crate::env::Env;
use crate::limits::{RECENT_ROUNDS_MAX, RENEWAL_DIVISOR};
use crate::turn::Now;

#[derive(Default, Debug)]
pub(crate) struct RecentRounds {
    /// The start time of the newest ReadIndex round whose index is applied.
    applied: Option<Now>,
    /// The confirmed ReadIndex rounds whose index is not applied yet, with their start times, oldest first.
    confirmed: VecDeque<(Index, Now)>,
    /// The start time of the newest ReadIndex round, whether or not that round is confirmed yet.
    newest: Now,
}

/// Returns a ReadIndex round's age as the maximum by three clocks: ticks, monotonic time and wall time. Ticks
/// stand still while the process is stopped, and monotonic time while the machine is suspended.
fn age_us(began: Now, read: &LocalRead<'_>, env: &Env) -> u64 {
    // Subtract one tick, since the first tick may have come only a moment after the round began.
    let by_ticks = (env.now_tick - began.tick).saturating_sub(1) * env.config.tick_ms * 1000;
    if env.config.planted.has(bugs::ROUND_AGES_BY_TICKS) {
        return by_ticks;
    }
    let (us, wall) = read.now;
    let by_wall = (wall - began.wall).saturating_mul(1000);
    by_ticks.max(us.saturating_sub(began.us)).max(by_wall)
}

impl RecentRounds {
    pub(super) fn began(&mut self, now: Now) {
        self.newest = now;
    }

    pub(super) fn confirmed(&mut self, index: Index, began: Now) {
        if self.confirmed.len() == RECENT_ROUNDS_MAX {
            self.confirmed.pop_back();
        }
        self.confirmed.push_back((index, began));
    }

    /// Returns whether a state with this applied index is within the staleness bound that the read allows.
    #[inline]
    pub(crate) fn allow(&mut self, read: &LocalRead<'_>, applied: Index, env: &Env) -> bool {
        while let Some((_, began)) = self.confirmed.pop_front_if(|(index, _)| *index <= applied) {
            self.applied = Some(began);
        }
        self.applied.is_some_and(|began| {
            began.us > read.stamp_us && age_us(began, read, env) < u64::from(read.age_ms_max) * 1000
        })
    }

    /// Returns whether to start another ReadIndex round now, because the newest one is getting too old for
    /// `read`'s staleness bound.
    #[inline]
    pub(crate) fn need_renewal(&self, read: &LocalRead<'_>, env: &Env) -> bool {
        age_us(self.newest, read, env) * RENEWAL_DIVISOR >= u64::from(read.age_ms_max) * 1000
    }
}

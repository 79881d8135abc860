//! A router's estimate of the cluster's time.
//!
//! A router asks a node for the time whenever it asks for the map. The node computed its reply between the
//! request and the reply's arrival, so the monotonic clock yields a lower and an upper bound from then on. A
//! correct wall clock lies between them and counts unchanged. A wrong one is off by one frame's delay at
//! most.
//!
//! A node that does not know a majority's clocks replies null.

use kvorum_base::UnixMillis;

use crate::env::Env;
use crate::limits::{CLOCK_STEP_TICKS, TIME_WAVER_MS_MAX};

#[derive(Default, Debug)]
pub(crate) struct TimeBounds {
    last: Option<Exchange>,
    /// How far the wall clock was ahead of the monotonic clock at the last tick, in milliseconds.
    wall_offset_ms: u64,
    /// After this process's clock has jumped: the tick until which the time that nodes report is not trusted.
    /// Their clocks may have jumped too, and they need a while to notice.
    unsettled_until_tick: u64,
}

/// The time that a node has reported, and the local monotonic clock at the request and at the reply.
#[derive(Debug)]
struct Exchange {
    time: UnixMillis,
    sent_us: u64,
    received_us: u64,
}

impl TimeBounds {
    /// Records the time in a node's reply to the request that was sent at `sent_us`.
    pub(super) fn note(&mut self, env: &Env, sent_us: u64, reply: Option<i64>) {
        if let Some(ms @ 1..) = reply {
            self.last = Some(Exchange {
                time: UnixMillis(ms as u64),
                sent_us,
                received_us: env.clocks_us,
            });
        }
    }

    /// Returns true if the wall clock has jumped lately. The nodes' clocks may have jumped too, or the
    /// machine was suspended, so the cluster's time should be requested again. Call it at every tick.
    pub(super) fn has_stepped(&mut self, env: &Env) -> bool {
        let offset_ms = env.wall.get().saturating_sub(env.clocks_us / 1000);
        let before_ms = std::mem::replace(&mut self.wall_offset_ms, offset_ms);
        if self.last.is_some() && before_ms.abs_diff(offset_ms) > TIME_WAVER_MS_MAX {
            self.unsettled_until_tick = env.now_tick + CLOCK_STEP_TICKS;
        }
        env.now_tick < self.unsettled_until_tick
    }

    /// Returns the local wall clock, clamped to the known bounds on the cluster's time.
    pub(crate) fn clamp(&self, env: &Env) -> UnixMillis {
        self.last.as_ref().map_or(env.wall, |last| {
            let earliest = last.time + (env.clocks_us - last.received_us) / 1000;
            let latest = last.time + (env.clocks_us - last.sent_us).div_ceil(1000);
            env.wall.clamp(earliest, latest)
        })
    }
}

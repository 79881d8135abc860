//! The operator's rate limit on a node's outgoing slot moves: one token bucket for all of its groups.
//!
//! A chunk is sent whenever the balance is above zero, and a pass that clients wait for is sent in any case.
//! The overdraft is a debt, which later ticks pay back. So the limit holds on average.

use crate::config::Config;
use crate::limits::MOVE_CHUNK_BYTES;

/// The most ticks' worth of unused bandwidth that is saved up.
const SAVED_TICKS: u64 = 10;

/// A move's retransmissions may use at most the bandwidth divided by this.
const REPEATED_PART: u64 = 8;

#[derive(Debug, Default)]
pub(crate) struct Bandwidth {
    /// The bytes that each tick adds to the balance; `None` without a limit.
    bytes_per_tick: Option<u64>,
    balance: i64,
}

impl Bandwidth {
    pub(crate) fn tick(&mut self, config: &Config) {
        self.bytes_per_tick = config.move_bytes_per_tick;
        let added = self.bytes_per_tick.unwrap_or(u64::MAX);
        self.balance = self
            .balance
            .saturating_add_unsigned(added)
            .min(self.saved_max());
    }

    pub(crate) fn has_room(&self) -> bool {
        self.balance > 0
    }

    /// Returns whether a slot move may retransmit `bytes` after waiting `waited_ticks`. The limit keeps a
    /// move whose target is down from using up the other moves' bandwidth.
    pub(crate) fn may_repeat(&self, bytes: usize, waited_ticks: u64) -> bool {
        let earned = self
            .bytes_per_tick
            .unwrap_or(u64::MAX)
            .saturating_mul(waited_ticks);
        self.has_room() && bytes as u64 <= earned / REPEATED_PART
    }

    /// Returns the size limit of a slot move's chunk. It is lower under a low rate limit, where a full chunk
    /// could use up a second's bandwidth.
    pub(crate) fn chunk_bytes_max(&self) -> usize {
        self.saved_max().min(MOVE_CHUNK_BYTES as i64) as usize
    }

    pub(crate) fn spend(&mut self, bytes: usize) {
        self.balance -= bytes as i64;
    }

    fn saved_max(&self) -> i64 {
        let saved = self
            .bytes_per_tick
            .map(|bytes| bytes.saturating_mul(SAVED_TICKS));
        saved
            .and_then(|saved| i64::try_from(saved).ok())
            .unwrap_or(i64::MAX)
    }
}

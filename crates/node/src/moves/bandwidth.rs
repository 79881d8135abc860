//! The operator's limit on the bytes of moves that a node sends: one account for all of its groups.
//!
//! A piece leaves whenever the account is above zero, and a pass that clients wait for leaves in any case.
//! What they take beyond the account is a debt, which later ticks pay back. So the limit holds as a mean.

use crate::config::Config;
use crate::limits::MOVE_PIECE_BYTES;

/// For how many ticks unused bandwidth is saved up.
const SAVED_TICKS: u64 = 10;

/// A move repeats pieces with at most one of so many parts of the bandwidth.
const REPEATED_PART: u64 = 8;

#[derive(Debug, Default)]
pub(crate) struct Bandwidth {
    /// What each tick adds; `None` without a limit.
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

    /// Whether a piece may leave.
    pub(crate) fn has_room(&self) -> bool {
        self.balance > 0
    }

    /// Whether so many bytes may leave again after so many ticks. A move whose target is down must leave the
    /// bandwidth to the others.
    pub(crate) fn may_repeat(&self, bytes: usize, waited_ticks: u64) -> bool {
        let earned = self
            .bytes_per_tick
            .unwrap_or(u64::MAX)
            .saturating_mul(waited_ticks);
        self.has_room() && bytes as u64 <= earned / REPEATED_PART
    }

    /// How large a piece may be: under a low limit a full one would be a second's worth.
    pub(crate) fn piece_bytes_max(&self) -> usize {
        self.saved_max().min(MOVE_PIECE_BYTES as i64) as usize
    }

    /// So many bytes have left.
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

//! Deadlines pause while a shard is busy with a large request. In Redis other clients wait too.
//!
//! A node counts the ticks for which it was busy, and takes one off for each that it was not. It tells that
//! to the other nodes and to its routers. Every deadline is later by the largest count that is known. A
//! request may wait for any shard, through loans, so there is one count for all.
//!
//! A request of many megabytes stalls the event loops that it passes, so it is announced while it comes in.

use crate::limits::{LARGE_REQUEST_TICKS, PAUSE_TELL_TICKS};

#[derive(Default, Debug)]
pub(crate) struct Pause {
    is_busy: bool,
    own_ticks: u64,
    heard_ticks: u64,
}

impl Pause {
    pub(crate) fn note_busy(&mut self) {
        self.is_busy = true;
    }

    /// A large request is coming in. Says whether the other nodes should hear that at once.
    pub(crate) fn expect_large(&mut self) -> bool {
        let is_news = self.own_ticks < LARGE_REQUEST_TICKS / 2;
        self.own_ticks = self.own_ticks.max(LARGE_REQUEST_TICKS);
        is_news
    }

    pub(crate) fn tick(&mut self, ticks_max: u64) {
        self.own_ticks = match std::mem::take(&mut self.is_busy) {
            true => ticks_max.min(self.own_ticks + 1),
            false => self.own_ticks.saturating_sub(1),
        };
        self.heard_ticks = ticks_max.min(self.heard_ticks.saturating_sub(1));
    }

    /// The count of another process, which may grow until it is told again.
    pub(crate) fn hear(&mut self, ticks: u32) {
        self.heard_ticks = self
            .heard_ticks
            .max(u64::from(ticks) + 2 * PAUSE_TELL_TICKS);
    }

    pub(crate) fn own_ticks(&self) -> u64 {
        self.own_ticks
    }

    pub(crate) fn ticks(&self) -> u64 {
        self.own_ticks.max(self.heard_ticks)
    }
}

//! Deadlines pause while a shard is busy with a large request. In Redis other clients wait too.
//!
//! A node counts the ticks for which it was busy, and takes one off for each that it was not. It tells that
//! to the other nodes and to its routers. Every deadline is later by the largest count that is known. A request
//! may wait for any shard, through loans, so there is one count for all.

use crate::limits::PAUSE_TELL_TICKS;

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

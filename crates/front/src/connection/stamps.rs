//! When the clients of this front end last saw something that its own replicas may lack.
//!
//! A [local read](crate::local_reads) needs a round that began after the stamp of its slot. Stamps
//! belong to the whole front end, since a pool sends its SET and its GET on different connections. They go by
//! slot, or steady writes would void every round.

use kvorum_base::slot::{SLOT_COUNT, slot_of};

#[derive(Default, Debug)]
pub(crate) struct SlotStamps {
    /// Microseconds of the shell's clock, for each slot; empty without local reads.
    by_slot: Vec<u64>,
    of_all: u64,
    now_us: u64,
    /// Set only by a planted bug.
    pub(crate) ignores_messages: bool,
}

impl SlotStamps {
    /// Turns stamping on or off. Earlier outcomes have left no stamps, so a switch stamps all slots.
    pub(crate) fn switch(&mut self, is_on: bool) {
        if is_on != self.is_on() {
            self.by_slot = vec![0; if is_on { SLOT_COUNT.into() } else { 0 }];
            self.stamp_all();
        }
    }

    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        !self.by_slot.is_empty()
    }

    #[inline]
    pub(crate) fn set_time(&mut self, now_us: u64) {
        self.now_us = now_us;
    }

    pub(crate) fn stamp<'a>(&mut self, names: impl Iterator<Item = &'a [u8]>) {
        for name in names {
            self.by_slot[usize::from(slot_of(name).get())] = self.now_us;
        }
    }

    #[inline]
    pub(crate) fn stamp_all(&mut self) {
        self.of_all = self.now_us;
    }

    /// A subscriber may read again what the message says has changed, and keep it.
    #[inline]
    pub(crate) fn stamp_message(&mut self) {
        if !self.ignores_messages {
            self.stamp_all();
        }
    }

    /// The latest stamp of these keys.
    #[inline]
    pub(crate) fn latest<'a>(&self, names: impl Iterator<Item = &'a [u8]>) -> u64 {
        let stamps = names.map(|name| self.by_slot[usize::from(slot_of(name).get())]);
        stamps.fold(self.of_all, u64::max)
    }
}

//! For each slot, when this front end's clients last saw a state that its local replicas may still lack.
//!
//! A [local read](crate::local_reads) needs a ReadIndex round that began after this *stamp* of its slot.
//! Stamps belong to the whole front end, since a connection pool sends its SET and its GET on different
//! connections. They are kept by slot, or steady writes would invalidate every round.

use kvorum_base::slot::{SLOT_COUNT, slot_of};

#[derive(Default, Debug)]
pub(crate) struct SlotStamps {
    /// Each slot's stamp, in microseconds of the shell's clock; empty while `local-reads` is off.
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

    /// Stamps all slots when a message is delivered: the subscriber may reread the changed key, and cache it.
    #[inline]
    pub(crate) fn stamp_message(&mut self) {
        if !self.ignores_messages {
            self.stamp_all();
        }
    }

    /// Returns the latest stamp of these keys' slots. A local read needs a ReadIndex round newer than that.
    #[inline]
    pub(crate) fn latest<'a>(&self, names: impl Iterator<Item = &'a [u8]>) -> u64 {
        let stamps = names.map(|name| self.by_slot[usize::from(slot_of(name).get())]);
        stamps.fold(self.of_all, u64::max)
    }
}

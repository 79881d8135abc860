//! Random numbers for commands: SPOP, SRANDMEMBER, HRANDFIELD and the like.
//!
//! Every replica applies SPOP and must remove the same member, so draws must be deterministic. Nothing needs
//! to be logged for that: the slot's version counts its changes, so no two writes see the same one. Hashed
//! with the cluster's secret, it gives a draw that no client can predict.
//!
//! Reads change no version, so they count their draws. Reads in the log count from the start of their log
//! entry, which is the same on every replica; other reads use a local counter.

use std::cell::Cell;

use kvorum_base::{Prng, Slot, UnixMillis};

use crate::loans::Fixed;
use crate::table::Table;

/// The counters that are mixed into the seed, so that successive commands get different random numbers.
#[derive(Default, Debug)]
pub(crate) struct Rng {
    /// Counts the random draws of the reads in the log entry that is being applied.
    logged: u64,
    /// Counts the random draws of reads that bypass the Raft log.
    asked: Cell<u64>,
    is_logged: bool,
    fixed: Cell<Option<Fixed>>,
    /// The seed of the running read, if it must get the same random numbers when it is repeated.
    pub(crate) seed_of_read: Cell<Option<u64>>,
}

impl Rng {
    /// Seeds random draws from a request's `fixed` seed. With `None`, seeds them from the keyspace's state.
    pub(crate) fn fix(&self, fixed: Option<Fixed>) {
        self.fixed.set(fixed);
    }

    /// Advances the draw counter, so that the next request's random numbers differ, even on borrowed keys.
    pub(crate) fn next_step(&mut self) {
        self.logged += 1;
    }

    /// Returns the counter of random draws within the log entry that is being applied.
    pub(crate) fn position(&self) -> u64 {
        self.logged
    }

    pub(crate) fn rewind(&mut self, position: u64) {
        self.logged = position;
    }

    pub(crate) fn is_logged(&self) -> bool {
        self.is_logged
    }

    pub(crate) fn set_logged(&mut self, is_logged: bool) {
        self.logged += u64::from(is_logged);
        self.is_logged = is_logged;
    }

    pub(crate) fn fixed(&self) -> Option<Fixed> {
        self.fixed.get()
    }

    /// Returns a counter for a read's random seed, so that two reads of unchanged data get different numbers.
    pub(crate) fn next_of_read(&self) -> u64 {
        if self.is_logged {
            return self.logged;
        }
        self.asked.set(self.asked.get() + 1);
        self.asked.get() | 1 << 63
    }

    pub(crate) fn next_of_script(&mut self) -> u64 {
        self.logged += 1;
        self.logged | 1 << 61
    }

    /// Returns a counter to mix into a write's random seed. Normally the slot's version makes each seed
    /// unique. A write to a key borrowed from another shard does not raise that version, so it needs the
    /// counter.
    pub(crate) fn of_write(&self, is_borrowed: bool) -> u64 {
        1 << 62 | if is_borrowed { self.logged } else { 0 }
    }

    pub(crate) fn draw(&self, slot: Slot, count: u64, table: &Table, clock: UnixMillis) -> Prng {
        let locator = table.locator();
        if let Some(mut fixed) = self.fixed() {
            fixed.seed = locator.draw(&(fixed.seed ^ fixed.clock.get()).to_le_bytes());
            self.fix(Some(fixed));
            return Prng::new(fixed.seed);
        }
        let seed = [
            table.slot_version(slot),
            clock.get(),
            count,
            slot.get().into(),
        ];
        Prng::new(locator.draw(seed.map(u64::to_le_bytes).as_flattened()))
    }
}

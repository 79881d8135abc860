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

/// The counters that make successive draws differ.
#[derive(Default, Debug)]
pub(crate) struct Rng {
    /// Draws by reads in the log since the entry began.
    logged: u64,
    /// Draws by reads outside the log.
    asked: Cell<u64>,
    is_logged: bool,
    fixed: Cell<Option<Fixed>>,
    /// Set while a read runs that must draw the same when it is repeated.
    pub(crate) seed_of_read: Cell<Option<u64>>,
}

impl Rng {
    /// Makes random draws use a request's fixed seed from now on, or with `None` the keyspace's state again.
    pub(crate) fn fix(&self, fixed: Option<Fixed>) {
        self.fixed.set(fixed);
    }

    /// Advances the counter before a request that may use other shards' keys, so that its draws differ.
    pub(crate) fn next_step(&mut self) {
        self.logged += 1;
    }

    /// Returns the number of logged draws in this entry.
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

    /// Returns the counter that distinguishes a read's draw from others at the same version and clock.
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

    /// Returns the counter for a write's random draw. Normally the slot's version makes draws differ, but it
    /// does not change for a key borrowed from another shard.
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
        let mut seed = Vec::with_capacity(32);
        let version = table.slot_version(slot);
        for number in [version, clock.get(), count, u64::from(slot.get())] {
            seed.extend_from_slice(&number.to_le_bytes());
        }
        Prng::new(locator.draw(&seed))
    }
}

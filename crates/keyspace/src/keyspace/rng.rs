//! Random numbers for commands: SPOP, SRANDMEMBER, HRANDFIELD and the like.
//!
//! Every replica applies SPOP and must take out the same member, so draws must be deterministic. Nothing
//! needs to be logged for it: the slot's version says how many changes there were, and no two commands that
//! change anything meet the same. Hashed with the cluster's secret, it is a draw that no client can foresee.
//!
//! Reads change no version. They count how often they asked: those in the log since their entry began, which
//! is the same on every replica; other reads in a local counter.

use std::cell::Cell;

use kvorum_base::{Prng, Slot};

use super::Keyspace;
use crate::loans::Fixed;

/// The counters that make successive draws differ.
#[derive(Default, Debug)]
pub(crate) struct Rng {
    /// Draws by reads in the log since the entry began.
    logged: u64,
    /// Draws by reads outside the log.
    asked: Cell<u64>,
    /// Whether a read in the log is running.
    is_logged: bool,
    fixed: Cell<Option<Fixed>>,
}

impl Rng {
    /// Draws from a request's fixed seed from now on, or with `None` from the state again.
    pub(super) fn fix(&self, fixed: Option<Fixed>) {
        self.fixed.set(fixed);
    }

    /// A step begins that may use borrowed keys.
    pub(crate) fn next_step(&mut self) {
        self.logged += 1;
    }

    /// How often the log has asked in this entry.
    pub(crate) fn position(&self) -> u64 {
        self.logged
    }

    pub(crate) fn rewind(&mut self, position: u64) {
        self.logged = position;
    }

    /// Whether a read in the log is running.
    pub(crate) fn is_logged(&self) -> bool {
        self.is_logged
    }
}

impl Keyspace {
    /// A generator for a read of a key in this slot.
    pub fn chance(&self, slot: Slot) -> Prng {
        let rng = &self.local.rng;
        let count = if rng.is_logged {
            rng.logged
        } else {
            rng.asked.set(rng.asked.get() + 1);
            rng.asked.get() | 1 << 63
        };
        self.drawn(slot, count)
    }

    /// A fresh generator for a script in the log that names a key of this slot.
    pub fn chance_of_script(&mut self, slot: Slot) -> Prng {
        self.local.rng.logged += 1;
        self.drawn(slot, self.local.rng.logged | 1 << 61)
    }

    /// A generator for a write to a key in this slot.
    pub fn chance_of_write(&self, slot: Slot) -> Prng {
        // The slot of a borrowed key has the same version here in every step.
        let is_borrowed = self.reach().is_some() && !self.served.contains(slot);
        let count = u64::from(is_borrowed) * self.local.rng.logged;
        self.drawn(slot, 1 << 62 | count)
    }

    fn drawn(&self, slot: Slot, count: u64) -> Prng {
        if let Some(mut fixed) = self.fixed() {
            fixed.seed = self
                .locator
                .draw(&(fixed.seed ^ fixed.clock.get()).to_le_bytes());
            self.local.rng.fix(Some(fixed));
            return Prng::new(fixed.seed);
        }
        let mut seed = Vec::with_capacity(32);
        let version = self.slots.get(slot).version;
        for number in [version, self.clock().get(), count, u64::from(slot.get())] {
            seed.extend_from_slice(&number.to_le_bytes());
        }
        Prng::new(self.locator.draw(&seed))
    }

    /// A read in the log begins, or has ended.
    pub fn set_reading_in_log(&mut self, is_logged: bool) {
        self.local.rng.logged += u64::from(is_logged);
        self.local.rng.is_logged = is_logged;
    }

    /// The time and the seed of the running step, if they are fixed.
    pub fn fixed(&self) -> Option<Fixed> {
        self.local.rng.fixed.get()
    }
}

//! How much of a keyspace is older than some moment.

use kvorum_base::Slot;

use crate::keyspace::Keyspace;
use crate::position::{HASH_BITS, Position};
use crate::storage::Slots;

/// The keys that an estimate looks at: it is off by two percent or so.
const SAMPLES: u64 = 512;

/// The versions of all slots at one moment. A key with a higher one was written later.
#[derive(Clone, Debug)]
pub struct Versions(Slots);

impl Versions {
    /// The version of one slot.
    #[must_use]
    pub fn of(&self, slot: Slot) -> u64 {
        self.0.get(slot).version
    }
}

impl Keyspace {
    /// The current versions. O(1).
    #[must_use]
    pub fn versions(&self) -> Versions {
        Versions(self.slots.clone())
    }

    /// About how many percent of the bytes of keys were not written since. O(slots).
    #[must_use]
    pub fn percent_older_than(&self, then: &Versions) -> u64 {
        let (mut bytes, mut samples, mut old) = (0, 0, 0);
        for (slot, state) in self.slots.touched_from(0) {
            bytes += state.bytes;
            while samples * self.counts.bytes() < bytes * SAMPLES {
                samples += 1;
                let (first, last) = Position::range_of(slot);
                let spread = samples.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - HASH_BITS);
                let from = |at| self.keys.between(at, last).next();
                let key = from(Position(first.0 | spread)).or_else(|| from(first));
                old += u64::from(key.is_some_and(|key| key.value.version() <= then.of(slot)));
            }
        }
        100 * old / SAMPLES
    }
}

//! Memory fetched ahead of its use.
//!
//! A command on a large keyspace waits for memory half a dozen times, one wait after the other: the
//! bucket, its items, the entry at either end, the slot's counters. Commands come in batches, and the
//! waits of different commands do not depend on each other. So before a group of commands is run, what
//! they will look at is looked at once for all of them, stage by stage: within a stage nothing depends
//! on anything, and the processor waits for many lines at a time instead of one.
//!
//! Nothing is changed, decided or kept: without it all results are the same, and later.

use std::hint::black_box;

use crate::directory::fetch;
use crate::keyspace::Keyspace;
use crate::position::Position;

/// How many keys are looked at together: more than a processor fetches at a time, few enough to be
/// still in its caches when they are used.
pub const WARM_KEYS_MAX: usize = 32;

/// With fewer keys everything is in the processor's caches anyhow.
const WORTHWHILE_KEYS: u64 = 4096;

impl Keyspace {
    /// Fetches what commands on these keys will look at; at most [`WARM_KEYS_MAX`] keys count.
    pub fn warm<'a>(&self, keys: impl IntoIterator<Item = &'a [u8]>) {
        if self.keys.len() < WORTHWHILE_KEYS {
            return;
        }
        let (mut positions, mut len) = ([Position(0); WARM_KEYS_MAX], 0);
        for key in keys.into_iter().take(WARM_KEYS_MAX) {
            positions[len] = self.locate(key).position;
            len += 1;
        }
        let slots = positions[..len].iter().map(|at| at.slot());
        black_box(slots.fold(0, |seen, slot| seen ^ self.slots.look(slot)));
        let entries = self.keys.find_all(&positions[..len]);
        fetch(&entries[..len], |entry| entry.look_at_ends());
        fetch(&entries[..len], |entry| entry.look());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Fresh, Lifetime};

    #[test]
    fn any_keys_can_be_asked_for() {
        let mut keyspace = Keyspace::new([1; 16]);
        for number in 0..2 * WORTHWHILE_KEYS {
            let long = number.is_multiple_of(100);
            let value = vec![b'v'; if long { 5000 } else { 10 }];
            let key = number.to_string();
            let at = keyspace.locate(key.as_bytes());
            keyspace.put(at, Fresh::Text(&value), Lifetime::Endless);
        }
        let hash = keyspace.state_hash();
        // Of one group: keys that are there and that are not, and more of them than count.
        for first in (0..3 * WORTHWHILE_KEYS).step_by(100) {
            let keys: Vec<_> = (first..first + 40)
                .map(|number| number.to_string())
                .collect();
            keyspace.warm(keys.iter().map(String::as_bytes));
        }
        keyspace.warm([&b""[..]]);
        keyspace.warm([]);
        assert_eq!(keyspace.state_hash(), hash);
    }
}

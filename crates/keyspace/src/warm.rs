//! Memory fetched ahead of its use.
//!
//! A command on a large keyspace waits for memory half a dozen times, one wait after the other: the
//! bucket, its items, the entry at either end, the slot's counters. Commands come in batches, and the
//! waits of different commands do not depend on each other. So before a group of commands is run, what
//! they will look at is looked at once for all of them, stage by stage: within a stage nothing depends
//! on anything, and the processor waits for many lines at a time instead of one.
//!
//! The keyspace remembers where those keys stand, so that their commands need not hash them again. Nothing
//! else is changed, decided or kept: without it all results are the same, and later.

use std::hint::black_box;
use std::ops::Range;

use crate::directory::fetch;
use crate::keyspace::Keyspace;
use crate::position::Position;

/// How many keys are looked at together: more than a processor fetches at a time, few enough to be
/// still in its caches when they are used.
pub const WARM_KEYS_MAX: usize = 32;

/// With fewer keys everything is in the processor's caches anyhow.
const WORTHWHILE_KEYS: u64 = 4096;

/// A longer key is hashed again.
const REMEMBERED_KEY_BYTES_MAX: usize = 256;

/// The keys that were fetched last, in order. Invariant: each position follows from the key's name alone, so
/// it holds for as long as the key's database is not ordered.
#[derive(Default, Debug)]
pub(crate) struct Warmed {
    names: Vec<u8>,
    keys: Vec<(Range<usize>, Position)>,
    /// The key that is likely to be asked for next.
    next: usize,
}

impl Warmed {
    fn clear(&mut self) {
        self.names.clear();
        self.keys.clear();
        self.next = 0;
    }

    fn push(&mut self, name: &[u8], position: Position) {
        let start = self.names.len();
        self.names.extend_from_slice(name);
        self.keys.push((start..self.names.len(), position));
    }

    /// Commands ask in order, but one may ask twice, or not at all.
    #[inline]
    fn position_of(&mut self, name: &[u8]) -> Option<Position> {
        let near = [self.next, self.next.wrapping_sub(1), self.next + 1];
        near.into_iter().find_map(|number| {
            let (range, position) = self.keys.get(number)?;
            (self.names[range.clone()] == *name).then(|| {
                self.next = number + 1;
                *position
            })
        })
    }
}

impl Keyspace {
    /// Fetches what commands on these keys will look at; at most [`WARM_KEYS_MAX`] keys count.
    pub fn warm<'a>(&self, keys: impl IntoIterator<Item = &'a [u8]>) {
        if self.keys.len() < WORTHWHILE_KEYS {
            return;
        }
        let (mut positions, mut len) = ([Position(0); WARM_KEYS_MAX], 0);
        self.warmed.borrow_mut().clear();
        for key in keys.into_iter().take(WARM_KEYS_MAX) {
            positions[len] = self.locate_in(self.slot_of(key), key).position;
            if key.len() <= REMEMBERED_KEY_BYTES_MAX && self.is_hashed(key) {
                self.warmed.borrow_mut().push(key, positions[len]);
            }
            len += 1;
        }
        let slots = positions[..len].iter().map(|at| at.slot());
        black_box(slots.fold(0, |seen, slot| seen ^ self.slots.look(slot)));
        let entries = self.keys.find_all(&positions[..len]);
        fetch(&entries[..len], |entry| entry.look_at_ends());
        fetch(&entries[..len], |entry| entry.look());
    }

    /// Where a key stands, if it was fetched and its turn is near.
    #[inline]
    pub(crate) fn warmed_position(&self, name: &[u8]) -> Option<Position> {
        // Its database may have become an ordered one since.
        let position = self.warmed.borrow_mut().position_of(name);
        position.filter(|_| self.is_hashed(name))
    }
}

#[cfg(test)]
mod tests {
    use kvorum_base::name::name_of;

    use super::*;
    use crate::{Fresh, Lifetime};

    fn large_keyspace() -> Keyspace {
        let mut keyspace = Keyspace::new([1; 16]);
        for number in 0..2 * WORTHWHILE_KEYS {
            let long = number.is_multiple_of(100);
            let value = vec![b'v'; if long { 5000 } else { 10 }];
            let key = number.to_string();
            let at = keyspace.locate(key.as_bytes());
            keyspace.put(at, Fresh::Text(&value), Lifetime::Endless);
        }
        keyspace
    }

    fn hashed_anew(keyspace: &Keyspace, name: &[u8]) -> Position {
        keyspace.locate_in(keyspace.slot_of(name), name).position
    }

    #[test]
    fn a_key_stands_in_its_own_place_in_whatever_order_commands_ask() {
        let keyspace = large_keyspace();
        let long = vec![b'k'; REMEMBERED_KEY_BYTES_MAX + 1];
        let names: [&[u8]; 7] = [b"1", b"12", b"", &long, b"1", b"{1}2", b"not fetched"];
        for order in 0..names.len().pow(4) {
            keyspace.warm(names[..6].iter().copied());
            for turn in 0..4 {
                let name = names[order / names.len().pow(turn) % names.len()];
                assert_eq!(keyspace.locate(name).position, hashed_anew(&keyspace, name));
            }
        }
    }

    #[test]
    fn a_key_is_remembered_if_commands_ask_twice_or_skip_one() {
        let keyspace = large_keyspace();
        keyspace.warm([b"a", b"b", b"c", b"d"].map(|name| &name[..]));
        for name in [b"a", b"a", b"c", b"d"] {
            let position = hashed_anew(&keyspace, name);
            assert_eq!(keyspace.warmed_position(name), Some(position));
        }
    }

    #[test]
    fn a_fetched_key_follows_its_database_into_a_range() {
        let mut keyspace = large_keyspace();
        let name = name_of(1, b"key");
        keyspace.warm([&name[..]]);
        let before = keyspace.locate(&name).position;
        keyspace.order_database(1, b"").unwrap();
        let after = hashed_anew(&keyspace, &name);
        assert_ne!(after, before);
        assert_eq!(keyspace.locate(&name).position, after);
    }

    #[test]
    fn any_keys_can_be_asked_for() {
        let keyspace = large_keyspace();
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

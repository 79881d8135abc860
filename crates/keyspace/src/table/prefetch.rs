//! Prefetches the memory that the next commands will use. It changes no result.
//!
//! A command on a large keyspace has half a dozen cache misses in a row: the bucket, its items, both ends of
//! the entry, the slot's counters. The misses of different commands are independent. So each of these stages
//! is read for a whole batch first, and the CPU waits for many cache lines at a time.
//!
//! The positions are remembered, so that the commands need not hash or search for their keys again.

use std::hint::black_box;
use std::ops::Range;

use super::Table;
use crate::position::Position;
use crate::storage::directory::{WARM_KEYS_MAX, fetch};

/// Prefetching is skipped below this many keys, since everything is in the CPU's caches anyway.
const WORTHWHILE_KEYS: u64 = 4096;

/// The longest key whose position is cached. A longer key is hashed again.
const REMEMBERED_KEY_BYTES_MAX: usize = 256;

/// The keys that were prefetched last, in order, with their cached positions (slot and hash). Invariant: a
/// cached position depends only on the key's name, so it is valid unless the database switches to key ranges.
#[derive(Default, Debug)]
pub(super) struct Prefetched {
    names: Vec<u8>,
    /// Each key's byte range in `names`; `None` if its position is not cached.
    keys: Vec<Option<Range<usize>>>,
    positions: Vec<Position>,
    /// Each key's index in its bucket. Any write may shift it, so it is only a hint.
    indexes: [usize; WARM_KEYS_MAX],
    /// The index of the key that is likely to be looked up next.
    next: usize,
}

impl Prefetched {
    fn clear(&mut self) {
        self.names.clear();
        self.keys.clear();
        self.positions.clear();
        self.next = 0;
    }

    fn push(&mut self, name: Option<&[u8]>, position: Position) {
        let start = self.names.len();
        self.names.extend_from_slice(name.unwrap_or_default());
        self.keys.push(name.map(|_| start..self.names.len()));
        self.positions.push(position);
    }

    /// Returns a prefetched key's position. Lookups follow the prefetch order, but may repeat or skip a key.
    #[inline]
    fn position_of(&mut self, name: &[u8]) -> Option<Position> {
        let is_it = |number: usize| {
            let range = self.keys.get(number)?.clone()?;
            (self.names[range] == *name).then_some(number)
        };
        let number = is_it(self.next)
            .or_else(|| is_it(self.next.wrapping_sub(1)))
            .or_else(|| is_it(self.next + 1))?;
        self.next = number + 1;
        Some(self.positions[number])
    }
}

impl Table {
    /// Prefetches the keys of the first commands, at most [`WARM_KEYS_MAX`]. Returns after how many commands
    /// to prefetch again: at least one, and perhaps more than there are.
    #[inline]
    pub fn warm<'a, Command, Keys: IntoIterator<Item = &'a [u8]>>(
        &self,
        commands: impl IntoIterator<Item = Command>,
        keys_of: impl Fn(Command) -> Keys,
    ) -> usize {
        if self.keys.len() < WORTHWHILE_KEYS {
            return WARM_KEYS_MAX;
        }
        // Two nested loops, since a flattened iterator would copy each command's key iterator.
        let (mut keys, mut len, mut whole) = ([&[][..]; WARM_KEYS_MAX], 0, 0);
        'all: for command in commands.into_iter().take(WARM_KEYS_MAX) {
            let start = len;
            for key in keys_of(command) {
                if len == WARM_KEYS_MAX {
                    len = if whole > 0 { start } else { len };
                    break 'all;
                }
                keys[len] = key;
                len += 1;
            }
            whole += 1;
        }
        self.warm_keys(&keys[..len]);
        whole.max(1)
    }

    fn warm_keys(&self, keys: &[&[u8]]) {
        let warmed = &mut *self.prefetched.borrow_mut();
        warmed.clear();
        for key in keys {
            let is_remembered = key.len() <= REMEMBERED_KEY_BYTES_MAX && self.ranges.is_hashed(key);
            let position = self.locator.within(self.ranges.slot_of(key), key);
            warmed.push(is_remembered.then_some(key), position);
        }
        let entries = self.keys.find_all(&warmed.positions, &mut warmed.indexes);
        fetch(&entries[..keys.len()], |entry| entry.prefetch_ends());
        fetch(&entries[..keys.len()], |entry| entry.prefetch());
    }

    /// Prefetches the slot counters of the last prefetched keys, which only writes need.
    pub fn warm_slots(&self) {
        if self.keys.len() < WORTHWHILE_KEYS {
            return;
        }
        let warmed = self.prefetched.borrow();
        let slots = warmed.positions.iter().map(|at| at.slot());
        black_box(slots.fold(0, |seen, slot| seen ^ self.slots.prefetch(slot)));
    }

    /// Returns the index within its bucket that the key at `at` had when prefetched. It may be stale.
    #[inline]
    pub(super) fn prefetched_index(&self, at: Position) -> Option<usize> {
        let warmed = self.prefetched.borrow();
        let last = warmed.next.checked_sub(1)?;
        (warmed.positions[last] == at).then_some(warmed.indexes[last])
    }

    /// Returns the position of a key, if it was prefetched and is among the next expected keys.
    #[inline(always)]
    pub(super) fn prefetched_position(&self, name: &[u8]) -> Option<Position> {
        // The key's database may have switched to key ranges since the prefetch, which changes its slot.
        let position = self.prefetched.borrow_mut().position_of(name);
        position.filter(|_| self.ranges.is_hashed(name))
    }
}

#[cfg(test)]
mod tests {
    use kvorum_base::name::name_of;

    use super::*;
    use crate::{Fresh, Keyspace, Lifetime};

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
        keyspace
            .locator()
            .locate(keyspace.slot_of(name), name)
            .position
    }

    #[test]
    fn a_key_stands_in_its_own_place_in_whatever_order_commands_ask() {
        let keyspace = large_keyspace();
        let long = vec![b'k'; REMEMBERED_KEY_BYTES_MAX + 1];
        let names: [&[u8]; 7] = [b"1", b"12", b"", &long, b"1", b"{1}2", b"not fetched"];
        for order in 0..names.len().pow(4) {
            keyspace.table().warm(names[..6].iter().copied(), Some);
            for turn in 0..4 {
                let name = names[order / names.len().pow(turn) % names.len()];
                assert_eq!(keyspace.locate(name).position, hashed_anew(&keyspace, name));
            }
        }
    }

    #[test]
    fn a_key_is_remembered_if_commands_ask_twice_or_skip_one() {
        let keyspace = large_keyspace();
        keyspace
            .table()
            .warm([b"a", b"b", b"c", b"d"].map(|name| &name[..]), Some);
        for name in [b"a", b"a", b"c", b"d"] {
            let position = hashed_anew(&keyspace, name);
            assert_eq!(keyspace.table().prefetched_position(name), Some(position));
        }
    }

    #[test]
    fn a_fetched_key_follows_its_database_into_a_range() {
        let mut keyspace = large_keyspace();
        let name = name_of(1, b"key");
        keyspace.table().warm([&name[..]], Some);
        let before = keyspace.locate(&name).position;
        keyspace.order_database(1, b"").unwrap();
        let after = hashed_anew(&keyspace, &name);
        assert_ne!(after, before);
        assert_eq!(keyspace.locate(&name).position, after);
    }

    #[test]
    fn fetching_changes_no_result_when_places_shift() {
        let (mut fetched, mut plain) = (large_keyspace(), large_keyspace());
        let (mut prng, mut views) = (kvorum_base::Prng::new(1), Vec::new());
        for pass in 0..400 {
            // All keys share one hash tag, so each write shifts the other keys in their buckets.
            let names = [(); WARM_KEYS_MAX].map(|()| format!("{{t}}{}", prng.below(600)));
            views.extend((pass % 50 == 0).then(|| fetched.view()));
            fetched
                .table()
                .warm(names.iter().map(String::as_bytes), Some);
            for name in names.iter().map(String::as_bytes) {
                assert_eq!(fetched.version_of(name), plain.version_of(name));
                let (value, how) = (vec![pass as u8; 7 * prng.index(3)], prng.below(4));
                for keyspace in [&mut fetched, &mut plain] {
                    let (at, text) = (keyspace.locate(name), Fresh::Text(&value));
                    match how {
                        0 => drop(keyspace.remove(at)),
                        1 => keyspace.put(at, text, Lifetime::Until(kvorum_base::UnixMillis(9))),
                        2 => keyspace.put(at, text, Lifetime::AsBefore),
                        _ => keyspace.put(at, text, Lifetime::Endless),
                    }
                }
            }
        }
        fetched.check();
        assert_eq!(fetched.state_hash(), plain.state_hash());
    }

    #[test]
    fn any_keys_can_be_asked_for() {
        let keyspace = large_keyspace();
        let hash = keyspace.state_hash();
        // Each batch mixes present and absent keys, and has more keys than are prefetched.
        for first in (0..3 * WORTHWHILE_KEYS).step_by(100) {
            let keys: Vec<_> = (first..first + 40)
                .map(|number| number.to_string())
                .collect();
            keyspace
                .table()
                .warm(keys.iter().map(String::as_bytes), Some);
        }
        keyspace.table().warm([&b""[..]], Some);
        keyspace.table().warm([], Some);
        assert_eq!(keyspace.state_hash(), hash);
    }
}

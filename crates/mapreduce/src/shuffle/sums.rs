//! Numbers by key, added up in memory: the combiner of everything that counts.
//!
//! The table's order never escapes, since its output is sorted.

use std::hash::{BuildHasher, Hasher};

use foldhash::fast::FixedState;
use hashbrown::HashTable;

/// A key's place in [`Sums::keys`], and its sum.
struct Slot {
    at: u32,
    len: u32,
    sum: u64,
}

impl Slot {
    fn key<'a>(&self, keys: &'a [u8]) -> &'a [u8] {
        &keys[self.at as usize..][..self.len as usize]
    }
}

#[derive(Default)]
pub(crate) struct Sums {
    slots: HashTable<Slot>,
    /// All keys in one buffer, so that a new key needs no allocation of its own.
    keys: Vec<u8>,
}

impl Sums {
    pub(crate) fn bytes(&self) -> usize {
        self.slots.allocation_size() + self.keys.len()
    }

    /// Adds to a key's sum; saturates. Returns whether the key is new.
    pub(crate) fn add(&mut self, key: &[u8], amount: u64) -> bool {
        let (hash, keys) = (hash_of(key), &mut self.keys);
        if let Some(slot) = self.slots.find_mut(hash, |slot| slot.key(keys) == key) {
            slot.sum = slot.sum.saturating_add(amount);
            return false;
        }
        let slot = Slot {
            at: keys.len() as u32,
            len: key.len() as u32,
            sum: amount,
        };
        keys.extend_from_slice(key);
        self.slots
            .insert_unique(hash, slot, |slot| hash_of(slot.key(keys)));
        true
    }

    /// Returns the keys and sums in no order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], u64)> {
        let slots = self.slots.iter();
        slots.map(|slot| (slot.key(&self.keys), slot.sum))
    }
}

/// Hashes a key. Crafted collisions can slow a job down, but not change its result.
#[inline(always)]
fn hash_of(key: &[u8]) -> u64 {
    let mut hasher = FixedState::default().build_hasher();
    hasher.write(key);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use kvorum_base::Prng;

    use super::*;

    #[test]
    fn a_sum_saturates_and_only_a_new_key_takes_memory() {
        let mut sums = Sums::default();
        assert!(sums.add(&[b'k'; 1000], u64::MAX - 1));
        let bytes = sums.bytes();
        assert!(bytes > 1000);
        assert!(!sums.add(&[b'k'; 1000], 2));
        assert_eq!(sums.bytes(), bytes);
        assert_eq!(Vec::from_iter(sums.iter()), [(&[b'k'; 1000][..], u64::MAX)]);
    }

    #[test]
    fn sums_are_those_of_a_map() {
        let mut prng = Prng::new(5);
        let (mut sums, mut twin) = (Sums::default(), BTreeMap::<Vec<u8>, u64>::new());
        for _ in 0..50_000 {
            let len = prng.below(20) as usize;
            let key: Vec<u8> = (0..len).map(|_| b'a' + prng.below(3) as u8).collect();
            let amount = prng.below(9);
            sums.add(&key, amount);
            *twin.entry(key).or_insert(0) += amount;
        }
        let found: BTreeMap<Vec<u8>, u64> =
            sums.iter().map(|(key, sum)| (key.to_vec(), sum)).collect();
        assert_eq!(found, twin);
    }
}

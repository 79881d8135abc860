//! Aggregates over a run of elements: their count, their bytes, and an order-sensitive hash.
//!
//! The hash of a run is a polynomial: the elements' hashes are its coefficients, the last one that of the
//! zeroth power (Karp and Rabin, 1987). With the power of the base that belongs to each run, two runs are
//! put together by one multiplication. So the hash is a matter of the elements alone: however a tree cuts
//! them into leaves, it comes out the same, and a change costs the sums on its path.

use kvorum_base::UnixMillis;

use crate::collection::tree::leaf::{Element, Elements};
use crate::hash;

/// A prime, so that every power of the base can be told from every other.
const MODULUS: u64 = (1 << 61) - 1;

/// Any number that is not small.
const BASE: u64 = 0x0bd3_9e1f_4a27_c685;

/// The sums over some elements in their order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Sums {
    pub(crate) count: u64,
    /// The size in leaf encoding.
    pub(crate) bytes: u64,
    /// Below [`MODULUS`].
    pub(crate) hash: u64,
    /// The base to the power of `count`.
    power: u64,
}

impl Sums {
    pub(crate) const NONE: Self = Self {
        count: 0,
        bytes: 0,
        hash: 0,
        power: 1,
    };

    pub(crate) fn of(leaf: &[u8]) -> Self {
        let mut sums = Self {
            bytes: leaf.len() as u64,
            ..Self::NONE
        };
        for element in Elements::new(leaf) {
            sums.count += 1;
            sums.hash = plus(times(sums.hash, BASE), hash_of(element));
            sums.power = times(sums.power, BASE);
        }
        sums
    }

    /// The sums of these elements followed by the next ones.
    pub(crate) fn then(self, next: Self) -> Self {
        Self {
            count: self.count + next.count,
            bytes: self.bytes + next.bytes,
            hash: plus(times(self.hash, next.power), next.hash),
            power: times(self.power, next.power),
        }
    }
}

fn hash_of(element: Element<'_>) -> u64 {
    let plain = hash::numbers([hash::bytes(element.key), hash::value(element.value)]);
    let with = |deadline: UnixMillis| hash::numbers([plain, deadline.get()]);
    element.deadline.map_or(plain, with) % MODULUS
}

fn times(left: u64, right: u64) -> u64 {
    let product = u128::from(left) * u128::from(right);
    // 2^61 is 1 modulo `MODULUS`.
    plus(product as u64 & MODULUS, (product >> 61) as u64)
}

fn plus(left: u64, right: u64) -> u64 {
    let sum = left + right;
    if sum >= MODULUS { sum - MODULUS } else { sum }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collection::tree::leaf;

    fn packed(words: &[&str]) -> Vec<u8> {
        let mut out = Vec::new();
        for word in words {
            leaf::put(&mut out, b"", word.as_bytes());
        }
        out
    }

    #[test]
    fn where_a_run_is_cut_does_not_show() {
        let words: Vec<String> = (0..40).map(|number| format!("{}", number % 7)).collect();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let whole = Sums::of(&packed(&words));
        for cut in 0..=words.len() {
            let (left, right) = words.split_at(cut);
            let sums = Sums::of(&packed(left)).then(Sums::of(&packed(right)));
            assert_eq!(sums, whole);
        }
    }

    #[test]
    fn the_order_and_every_element_count() {
        let hashes: std::collections::BTreeSet<u64> = [
            &["a", "b"][..],
            &["b", "a"],
            &["a", "b", ""],
            &["ab"],
            &["a"],
            &["", "a", "b"],
            &["a", "a"],
        ]
        .iter()
        .map(|words| Sums::of(&packed(words)).hash)
        .collect();
        assert_eq!(hashes.len(), 7);
    }

    #[test]
    fn the_hash_is_fixed_for_ever() {
        // Replicas of different builds compare it.
        assert_eq!(Sums::of(&packed(&["one", "two", "three"])).hash, GOLDEN);
    }

    const GOLDEN: u64 = 590_591_956_934_787_931;
}

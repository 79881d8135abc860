//! Aggregates over a run of elements: their count, their encoded bytes, and an order-sensitive hash.
//!
//! The hash of a run is a polynomial: the elements' hashes are its coefficients, the last one that of the
//! zeroth power (Karp and Rabin, 1987). Two runs are concatenated by one multiplication with a power of the
//! base. So the hash depends only on the elements: however a tree splits and packs them, it comes out the
//! same, and a change updates only the sums on its path.

use kvorum_base::UnixMillis;

use crate::collection::encoding::Record;
use crate::hash;

/// The modulus of the hash. It is prime, so that the powers of the base are distinct and have inverses.
const MODULUS: u64 = (1 << 61) - 1;

/// The base of the polynomial hash: an arbitrary large number.
const BASE: u64 = 0x0bd3_9e1f_4a27_c685;

/// A table for fast exponentiation: `[i][b]` is a fixed number to the power of `b << (8 * i)`.
type Powers = [[u64; 256]; 6];

static POWERS: Powers = powers_of(BASE);
static INVERSE_POWERS: Powers = powers_of(inverse_of(BASE));

/// The count, encoded size and order-sensitive hash of a sequence of elements.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Sums {
    pub(crate) count: u64,
    /// The size of the elements' [encoding](crate::collection::encoding).
    pub(crate) bytes: u64,
    /// The polynomial hash of the elements, below [`MODULUS`].
    pub(crate) hash: u64,
}

/// Selects the elements that precede an edit of a sequence, or those that follow it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Side {
    Before,
    Behind,
}

impl Sums {
    pub(crate) const NONE: Self = Self::counting(0);

    /// Creates sums with only a count, for elements whose size and hash are not tracked.
    pub(super) const fn counting(count: u64) -> Self {
        Self {
            count,
            bytes: 0,
            hash: 0,
        }
    }

    #[inline(always)]
    pub(super) fn of(record: Record<'_>) -> Self {
        let plain = hash::numbers([hash::bytes(record.key), hash::value(record.value)]);
        let with = |expiry: UnixMillis| hash::numbers([plain, expiry.get()]);
        Self {
            count: 1,
            bytes: record.encoded_len(),
            hash: record.expiry.map_or(plain, with) % MODULUS,
        }
    }

    /// Returns the sums of this sequence concatenated with `next`.
    #[inline]
    pub(super) fn then(self, next: Self) -> Self {
        Self {
            count: self.count + next.count,
            bytes: self.bytes + next.bytes,
            hash: plus(times(self.hash, power(&POWERS, next.count)), next.hash),
        }
    }

    /// Appends one element to the sequence.
    #[inline(always)]
    pub(super) fn push(&mut self, record: Record<'_>) {
        let one = Self::of(record);
        self.count += 1;
        self.bytes += one.bytes;
        self.hash = plus(times(self.hash, BASE), one.hash);
    }

    /// Returns the sums after an edit at index `before`, which replaces elements with sums `old` by ones with
    /// sums `new`. If the length changes, `sums_of` is called to rehash the shorter side of the edit.
    #[inline]
    pub(super) fn replaced(
        self,
        before: u64,
        old: Self,
        new: Self,
        sums_of: impl FnOnce(Side) -> Self,
    ) -> Self {
        let behind = self.count - before - old.count;
        let shifted = |hash| times(hash, power(&POWERS, behind));
        let change = minus(new.hash, old.hash);
        let hash = if old.count == new.count || before == 0 {
            plus(self.hash, shifted(change))
        } else if before <= behind {
            let moved = minus(power(&POWERS, new.count), power(&POWERS, old.count));
            let front = times(sums_of(Side::Before).hash, moved);
            plus(self.hash, shifted(plus(front, change)))
        } else {
            let back = sums_of(Side::Behind).hash;
            let front = minus(self.hash, plus(shifted(old.hash), back));
            let moved = times(power(&POWERS, new.count), power(&INVERSE_POWERS, old.count));
            plus(times(front, moved), plus(shifted(new.hash), back))
        };
        Self {
            count: before + new.count + behind,
            bytes: self.bytes - old.bytes + new.bytes,
            hash,
        }
    }
}

#[inline(always)]
fn power(powers: &Powers, mut exponent: u64) -> u64 {
    let (mut product, mut byte) = (powers[0][exponent as usize % 256], 0);
    while exponent >= 256 {
        (exponent, byte) = (exponent / 256, byte + 1);
        product = times(product, powers[byte][exponent as usize % 256]);
    }
    product
}

const fn powers_of(mut base: u64) -> Powers {
    let (mut powers, mut byte) = ([[1; 256]; 6], 0);
    while byte < powers.len() {
        let mut value = 1;
        while value < 256 {
            powers[byte][value] = times(powers[byte][value - 1], base);
            value += 1;
        }
        base = times(powers[byte][255], base);
        byte += 1;
    }
    powers
}

/// Returns the multiplicative inverse modulo [`MODULUS`], by Fermat's little theorem.
const fn inverse_of(mut square: u64) -> u64 {
    let (mut product, mut exponent) = (1, MODULUS - 2);
    while exponent > 0 {
        if exponent % 2 == 1 {
            product = times(product, square);
        }
        (square, exponent) = (times(square, square), exponent / 2);
    }
    product
}

#[inline]
const fn times(left: u64, right: u64) -> u64 {
    let product = left as u128 * right as u128;
    // 2^61 is 1 modulo `MODULUS`.
    plus(product as u64 & MODULUS, (product >> 61) as u64)
}

#[inline]
const fn plus(left: u64, right: u64) -> u64 {
    let sum = left + right;
    if sum >= MODULUS { sum - MODULUS } else { sum }
}

#[inline]
fn minus(left: u64, right: u64) -> u64 {
    plus(left, MODULUS - right)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sums_of(words: &[&str]) -> Sums {
        let each = words.iter().map(|word| {
            Sums::of(Record {
                key: b"",
                value: word.as_bytes(),
                expiry: None,
            })
        });
        each.fold(Sums::NONE, Sums::then)
    }

    #[test]
    fn where_a_run_is_cut_does_not_show() {
        let words = ["a", "b", "c", "d", "e", "f", "g"].repeat(100);
        for cut in (0..=words.len()).step_by(25) {
            let (left, right) = words.split_at(cut);
            assert_eq!(sums_of(left).then(sums_of(right)), sums_of(&words));
        }
    }

    #[test]
    fn a_replacement_gives_the_sums_of_its_result() {
        let words = ["a", "b", "c", "d", "e", "f", "g"];
        for (from, to) in (0..=7).flat_map(|from| (from..=7).map(move |to| (from, to))) {
            for fresh in [&[][..], &["x"], &["x", "y", "z"]] {
                let (before, behind) = (&words[..from], &words[to..]);
                let (old, new) = (sums_of(&words[from..to]), sums_of(fresh));
                let sums = sums_of(&words).replaced(from as u64, old, new, |side| match side {
                    Side::Before => sums_of(before),
                    Side::Behind => sums_of(behind),
                });
                assert_eq!(sums, sums_of(&[before, fresh, behind].concat()));
            }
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
        .map(|words| sums_of(words).hash)
        .collect();
        assert_eq!(hashes.len(), 7);
    }

    #[test]
    fn the_hash_is_fixed_for_ever() {
        // Replicas that run different builds compare this hash, so it must never change.
        assert_eq!(sums_of(&["one", "two", "three"]).hash, GOLDEN);
    }

    const GOLDEN: u64 = 590_591_956_934_787_931;
}

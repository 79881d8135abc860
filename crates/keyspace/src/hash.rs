//! The hash by which replicas compare their states.
//!
//! It is additive: the hash of a slot is the wrapping sum of the hashes of its contents, so a change costs
//! one subtraction and one addition, and a slot that moves carries its checksum with it. It guards against
//! accidents (a forgotten snapshot field, a diverging apply, a flipped bit in memory), not against an
//! attacker, so it is chosen for speed: two 64-bit words per multiplication, high and low half folded
//! together. Integers are always read little-endian, so every machine agrees.

use std::ops::Range;

const SEED: u64 = 0x9e37_79b9_7f4a_7c15;
const KEYS: [u64; 4] = [
    0xa076_1d64_78bd_642f,
    0xe703_7ed1_a0b4_28db,
    0x8ebc_6af0_9c88_c6e3,
    0x5899_65cc_7537_4cc3,
];

/// The contribution of a key, or of a session's stored replies, to the hash and size totals of its slot.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Weight {
    pub(crate) hash: u64,
    /// The size that counts against the memory limit. It is the same on every replica.
    pub(crate) bytes: u64,
    /// How much less memory than `bytes` the value takes in its compact form. Replicas may differ in this.
    pub(crate) saved_bytes: u64,
}

impl Weight {
    #[inline]
    pub(crate) fn of(hash: u64, bytes: u64) -> Self {
        Self {
            hash,
            bytes,
            saved_bytes: 0,
        }
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            hash: self.hash.wrapping_add(other.hash),
            bytes: self.bytes + other.bytes,
            saved_bytes: self.saved_bytes + other.saved_bytes,
        }
    }
}

/// Returns the 128-bit product of two words, folded to 64 bits.
fn fold(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    (product >> 64) as u64 ^ product as u64
}

/// Loads up to eight bytes, zero-padded. Overlapping loads are quicker than a copy of unknown length.
#[inline]
fn word(bytes: &[u8]) -> u64 {
    let len = bytes.len();
    match (bytes.first_chunk(), bytes.last_chunk()) {
        (Some(low), Some(high)) => {
            u64::from(u32::from_le_bytes(*low))
                | u64::from(u32::from_le_bytes(*high)) << (8 * (len - 4))
        }
        _ => bytes
            .iter()
            .rfold(0, |word, byte| word << 8 | u64::from(*byte)),
    }
}

fn whole_word(bytes: &[u8]) -> u64 {
    let mut word = [0; 8];
    word.copy_from_slice(bytes);
    u64::from_le_bytes(word)
}

/// Returns the hash of a byte string, its length included.
#[inline]
pub fn bytes(data: &[u8]) -> u64 {
    let mut state = SEED ^ data.len() as u64;
    let mut second = KEYS[3];
    let (blocks, mut rest) = data.as_chunks::<32>();
    for block in blocks {
        // Hash in two independent lanes, so that the CPU can overlap their multiplications.
        state = fold(
            whole_word(&block[..8]) ^ KEYS[0] ^ state,
            whole_word(&block[8..16]) ^ KEYS[1],
        );
        second = fold(
            whole_word(&block[16..24]) ^ KEYS[2] ^ second,
            whole_word(&block[24..]) ^ KEYS[0],
        );
    }
    if let Some((pair, behind)) = rest.split_first_chunk::<16>() {
        let (low, high) = (whole_word(&pair[..8]), whole_word(&pair[8..]));
        (state, rest) = (fold(low ^ KEYS[0] ^ state, high ^ KEYS[1]), behind);
    }
    if !rest.is_empty() {
        let (low, high) = rest.split_at(rest.len().min(8));
        state = fold(word(low) ^ KEYS[0] ^ state, word(high) ^ KEYS[1]);
    }
    fold(state ^ KEYS[2], second ^ KEYS[1])
}

/// The size of the blocks of a value that are hashed separately.
pub(crate) const BLOCK_BYTES: usize = 4096;

/// Hashes a value as the sum of its block hashes, so that an edit rehashes only the blocks it touches.
#[inline]
pub(crate) fn value(data: &[u8]) -> u64 {
    match data.len() {
        0 => 0,
        1..=BLOCK_BYTES => bytes(data),
        _ => blocks(data, 0..usize::MAX),
    }
}

/// Returns the contribution to [`value`] of the blocks in `numbers_of`. Blocks past the end contribute 0.
pub(crate) fn blocks(data: &[u8], numbers_of: Range<usize>) -> u64 {
    data.chunks(BLOCK_BYTES)
        .enumerate()
        .take(numbers_of.end)
        .skip(numbers_of.start)
        .map(|(number, block)| share_of_block(number, bytes(block)))
        .fold(0, u64::wrapping_add)
}

/// Returns what the block at index `number`, with this hash, adds to the hash of a long [`value`].
pub(crate) fn share_of_block(number: usize, hash: u64) -> u64 {
    if number == 0 {
        hash
    } else {
        numbers([number as u64, hash])
    }
}

pub fn numbers<const N: usize>(numbers: [u64; N]) -> u64 {
    numbers
        .iter()
        .zip(KEYS.iter().cycle())
        .fold(SEED, |state, (number, key)| {
            fold(state ^ KEYS[1], number ^ key).rotate_left(23) ^ state
        })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_length_and_every_bit_counts() {
        let base: Vec<u8> = (0..200u8).collect();
        let mut seen = BTreeSet::new();
        for len in 0..=base.len() {
            assert!(seen.insert(bytes(&base[..len])), "length {len}");
        }
        for bit in 0..base.len() * 8 {
            let mut changed = base.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(seen.insert(bytes(&changed)), "bit {bit}");
        }
    }

    #[test]
    fn a_short_word_is_filled_up_with_zeros() {
        let all = [1, 2, 3, 4, 5, 6, 7, 0xff];
        for len in 0..=all.len() {
            let mut filled = [0; 8];
            filled[..len].copy_from_slice(&all[..len]);
            assert_eq!(word(&all[..len]), u64::from_le_bytes(filled));
        }
    }

    #[test]
    fn zeros_are_not_all_alike() {
        let zeros = [0u8; 100];
        let hashes: BTreeSet<u64> = (0..100).map(|len| bytes(&zeros[..len])).collect();
        assert_eq!(hashes.len(), 100);
    }

    #[test]
    fn the_place_of_a_number_counts() {
        assert_ne!(numbers([1, 2]), numbers([2, 1]));
        assert_ne!(numbers([0, 1]), numbers([1, 0]));
        assert_ne!(numbers([0]), numbers([0, 0]));
    }

    #[test]
    fn the_hash_is_fixed_for_ever() {
        // Replicas that run different builds compare this hash, so it must never change.
        assert_eq!(bytes(b"kvorum"), GOLDEN.0);
        assert_eq!(numbers([1, 2, 3]), GOLDEN.1);
        assert_eq!(value(&[7; 5000]), GOLDEN.2);
        let of_each_length = (0..100).map(|len| bytes(&Vec::from_iter(0..len)));
        assert_eq!(
            of_each_length.fold(0, u64::wrapping_add),
            8_092_837_138_558_697_649
        );
    }

    const GOLDEN: (u64, u64, u64) = (
        17_094_960_809_243_461_722,
        4_719_318_978_349_187_267,
        56_237_200_986_213_458,
    );
}

//! The key of a group or of a join: the texts of its cells, with a separator between them.
//!
//! Most keys have 4 to 16 bytes, and their lengths vary from row to row. The end of a loop over such a key is
//! a mispredicted branch, which costs more than the work. So these keys are read without a loop.

/// The separator between the cells of a key: a byte that never occurs in UTF-8.
pub(super) const KEY_SEPARATOR: u8 = 0xff;

pub(super) fn key_parts(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    key.split(|byte| *byte == KEY_SEPARATOR)
}

/// Loads a text of 4 to 16 bytes into two 64-bit words, in which some bytes may appear twice.
#[inline(always)]
fn words(text: &[u8]) -> Option<[u64; 2]> {
    let last = text.len().checked_sub(4).filter(|last| *last <= 12)?;
    // With `array_windows` the compiler drops all bounds checks; with slices it keeps them.
    let four = |at: usize| {
        let bytes = text.array_windows().nth(at)?;
        Some(u64::from(u32::from_le_bytes(*bytes)))
    };
    Some([
        four(0)? | four(last.min(4))? << 32,
        four(last.min(8))? | four(last)? << 32,
    ])
}

#[inline(always)]
pub(super) fn is_ascii(text: &[u8]) -> bool {
    match words(text) {
        Some([low, high]) => (low | high) & 0x8080_8080_8080_8080 == 0,
        None => text.is_ascii(),
    }
}

/// Hashes a key. The hash value chooses the key's reduce task, so it must be the same on every machine.
/// Crafted collisions can slow a job down, but not change its result.
#[inline(always)]
pub(super) fn hash_of(key: &[u8]) -> u32 {
    const MIXER: u64 = 0x9e37_79b9_7f4a_7c15;
    let fold = |state: u64, word: u64| {
        let wide = u128::from(state ^ word) * u128::from(MIXER);
        wide as u64 ^ (wide >> 64) as u64
    };
    let seed = MIXER.wrapping_mul(key.len() as u64 + 1);
    let state = match (words(key), key.last_chunk()) {
        (Some([low, high]), _) => fold(fold(seed, low), high),
        (None, Some(last)) => key
            .as_chunks()
            .0
            .iter()
            .chain([last])
            .map(|word| u64::from_le_bytes(*word))
            .fold(seed, fold),
        (None, None) => key.iter().map(|byte| u64::from(*byte)).fold(seed, fold),
    };
    (state ^ state >> 32) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_of_a_key_counts() {
        for len in 0..40 {
            let plain = vec![b'a'; len];
            assert!(is_ascii(&plain));
            for at in 0..len {
                let mut other = plain.clone();
                other[at] = 0xc3;
                assert!(!is_ascii(&other), "{other:?}");
                assert_ne!(hash_of(&other), hash_of(&plain), "{other:?}");
            }
        }
    }
}

//! LZF, the compression of strings in RDB: runs of literal bytes, and copies of earlier output.
//!
//! ```text
//! literals    000nnnnn, n + 1 bytes
//! short copy  nnnddddd dddddddd             n + 2 bytes, from d + 1 bytes back; n is 1 to 6
//! long copy   111ddddd nnnnnnnn dddddddd    n + 9 bytes
//! ```

use crate::limits::CHUNK_BYTES_MAX;

const LITERALS_MAX: usize = 32;
const COPY_MIN: usize = 3;
const COPY_MAX: usize = 264;
const DISTANCE_MAX: usize = 8192;
const HASH_BITS: u32 = 14;
/// The length in bytes of the shortest string that is compressed, as in Redis.
const TEXT_BYTES_MIN: usize = 21;
/// The most bytes that the header of a compressed string takes.
const HEADER_BYTES_MAX: usize = 6;

/// An LZF compressor, whose hash table is reused from one string to the next.
pub(crate) struct Compressor {
    /// For each hash of three bytes, the offset at which they last occurred. Clearing this table would take
    /// longer than compressing a short string, so an offset may stem from an earlier string, and is a guess.
    offsets: Vec<u32>,
}

impl Compressor {
    pub(crate) fn new() -> Self {
        Self {
            offsets: vec![0; 1 << HASH_BITS],
        }
    }

    /// Returns `text` compressed with LZF; `None` if it is too short, or would not get smaller.
    pub(crate) fn compress(&mut self, text: &[u8]) -> Option<Vec<u8>> {
        if text.len() < TEXT_BYTES_MIN {
            return None;
        }
        let (mut out, mut encoded, mut at) = (Vec::new(), 0, 0);
        while let Some(&[a, b, c]) = text.get(at..at + COPY_MIN) {
            let hash =
                u32::from_le_bytes([a, b, c, 0]).wrapping_mul(0x9e37_79b1) >> (32 - HASH_BITS);
            let from = std::mem::replace(&mut self.offsets[hash as usize], at as u32) as usize;
            if from >= at || at - from > DISTANCE_MAX || !text[from..].starts_with(&[a, b, c]) {
                // Skip ahead ever faster in data that does not compress.
                at += 1 + ((at - encoded) / 128).min(30);
                continue;
            }
            let pairs = text[at..].iter().zip(&text[from..]).take(COPY_MAX);
            let len = pairs.take_while(|(new, old)| new == old).count();
            put_literals(&mut out, &text[encoded..at]);
            put_copy(&mut out, at - from, len);
            at += len;
            encoded = at;
        }
        put_literals(&mut out, &text[encoded..]);
        (out.len() + HEADER_BYTES_MAX < text.len()).then_some(out)
    }
}

fn put_literals(out: &mut Vec<u8>, literals: &[u8]) {
    for run in literals.chunks(LITERALS_MAX) {
        out.push(run.len() as u8 - 1);
        out.extend_from_slice(run);
    }
}

fn put_copy(out: &mut Vec<u8>, distance: usize, len: usize) {
    let [high, low] = (distance as u16 - 1).to_be_bytes();
    match len - 2 {
        count @ ..7 => out.extend([(count as u8) << 5 | high, low]),
        count => out.extend([7 << 5 | high, (count - 7) as u8, low]),
    }
}

/// Decompresses `rest` to exactly `len` bytes; `None` if the input is malformed.
pub(crate) fn expand(mut rest: &[u8], len: usize) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(len.min(CHUNK_BYTES_MAX as usize));
    while let Some(&control) = rest.split_off_first() {
        let (mut count, low) = (usize::from(control >> 5), usize::from(control & 0x1f));
        let room = len - out.len();
        if count == 0 {
            out.extend_from_slice(rest.split_off(..=low).filter(|run| run.len() <= room)?);
            continue;
        }
        if count == 7 {
            count += usize::from(*rest.split_off_first()?);
        }
        let distance = (low << 8) + usize::from(*rest.split_off_first()?) + 1;
        let from = out.len().checked_sub(distance)?;
        let end = len - room.checked_sub(count + 2)?;
        // An LZF back-reference may overlap the bytes that it produces, so copy in several steps.
        while out.len() < end {
            out.extend_from_within(from..out.len().min(from + end - out.len()));
        }
    }
    (out.len() == len).then_some(out)
}

#[cfg(test)]
mod tests {
    use kvorum_base::Prng;

    use super::*;

    #[test]
    fn a_run_becomes_a_literal_and_copies() {
        let compress = |len| Compressor::new().compress(&vec![b'x'; len]);
        assert_eq!(compress(20), None);
        assert_eq!(compress(100), Some(vec![0, b'x', 0xe0, 90, 0]));
        assert_eq!(compress(268), Some(vec![0, b'x', 0xe0, 255, 0, 0x21, 7]));
    }

    #[test]
    fn copies_of_every_length_and_distance_expand_again() {
        let (mut compressor, mut prng) = (Compressor::new(), Prng::new(1));
        for len in 1..2 * COPY_MAX {
            let noise = Vec::from_iter((0..len).map(|_| prng.next_u64() as u8));
            assert_eq!(compressor.compress(&noise), None);
            for distance in [len + 100, DISTANCE_MAX, DISTANCE_MAX + 1] {
                let text = [&noise[..], &vec![0; distance - len], &noise].concat();
                let compressed = compressor.compress(&text).expect("zeros compress");
                assert_eq!(expand(&compressed, text.len()), Some(text));
            }
        }
    }
}

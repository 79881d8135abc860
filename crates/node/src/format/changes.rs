//! A binary delta from one encoded state of the shard manager to a later one.
//!
//! The delta works on bytes, so it need not know the state's layout. It is a sequence of steps, each of which
//! appends to the new state:
//!
//! | field | bytes | |
//! |---|---|---|
//! | literal | block | bytes that the old state lacks |
//! | start, length | varints | a range of the old state |
//!
//! The delta has no checksum. The new state ends with one, which fails if the wrong old state was used.

use kvorum_base::cursor::put_block;
use kvorum_base::{Malformed, Reader};

use super::put_numbers;

/// The size of the blocks that a delta looks up in the old state. Shorter matches would barely shrink it.
const BLOCK_BYTES: usize = 16;

/// Returns the delta from `old` to `new`; `None` if it would be no shorter than `new`, or if the state has
/// more than doubled.
#[must_use]
pub fn encode(old: &[u8], new: &[u8]) -> Option<Vec<u8>> {
    let mut blocks: Vec<(&[u8], usize)> = old
        .as_chunks::<BLOCK_BYTES>()
        .0
        .iter()
        .map(|block| &block[..])
        .zip((0..).step_by(BLOCK_BYTES))
        .collect();
    blocks.sort_unstable();
    let mut out = Vec::new();
    // The end of the encoded part of `new`, the search position, and the end of the last match in `old`.
    let (mut done, mut at, mut copied_to) = (0, 0, 0);
    while let Some(block) = new.get(at..at + BLOCK_BYTES) {
        // If `old` has this block several times, prefer the first occurrence after the previous match: that
        // one most likely continues to match.
        let next = blocks.partition_point(|other| *other < (block, copied_to));
        let near = [next, next.wrapping_sub(1)]
            .into_iter()
            .filter_map(|index| blocks.get(index));
        let Some(&(_, found)) = near.into_iter().find(|(bytes, _)| *bytes == block) else {
            at += 1;
            continue;
        };
        let before = equal_count(old[..found].iter().rev(), new[done..at].iter().rev());
        let behind = equal_count(old[found..].iter(), new[at..].iter());
        put_block(&mut out, &new[done..at - before]);
        put_numbers(
            &mut out,
            &[(found - before) as u64, (before + behind) as u64],
        );
        (done, at, copied_to) = (at + behind, at + behind, found + behind);
    }
    put_block(&mut out, &new[done..]);
    put_numbers(&mut out, &[0, 0]);
    (out.len() < new.len() && new.len() <= bytes_max(old)).then_some(out)
}

/// Applies a delta to `old`, and returns the new state.
///
/// # Errors
/// If `changes` is not a valid delta for a state of this length.
pub fn apply(old: &[u8], changes: &[u8]) -> Result<Vec<u8>, Malformed> {
    let (mut reader, mut new) = (Reader::new(changes), Vec::with_capacity(old.len()));
    while !reader.is_empty() {
        new.extend_from_slice(reader.block("literal")?);
        let start = usize::try_from(reader.varint("start of a copy")?).ok();
        let len = usize::try_from(reader.varint("length of a copy")?).ok();
        let copy = start
            .zip(len)
            .and_then(|(start, len)| old.get(start..)?.get(..len));
        new.extend_from_slice(copy.ok_or(reader.malformed("range of a copy"))?);
        if new.len() > bytes_max(old) {
            return Err(reader.malformed("length of the new state"));
        }
    }
    Ok(new)
}

/// Returns the largest state that a delta may produce from `old`. Without a limit, a tiny delta could make
/// the decoder allocate gigabytes.
fn bytes_max(old: &[u8]) -> usize {
    2 * old.len()
}

fn equal_count<'a>(
    one: impl Iterator<Item = &'a u8>,
    other: impl Iterator<Item = &'a u8>,
) -> usize {
    one.zip(other)
        .take_while(|(one, other)| one == other)
        .count()
}

/// Fuzz target: applying arbitrary bytes never panics, and the delta of any two byte strings round-trips.
///
/// # Panics
/// If a round trip fails.
pub fn fuzz(bytes: &[u8]) {
    let (old, new) = bytes.split_at(bytes.len() / 2);
    let _ = apply(old, new);
    for new in [new, bytes] {
        if let Some(changes) = encode(old, new) {
            assert_eq!(apply(old, &changes).as_deref(), Ok(new));
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_base::Prng;

    use super::*;

    #[test]
    fn changes_have_these_bytes() {
        let old: Vec<u8> = (0..64).collect();
        let new = [&old[..20], b"ab", &old[23..], b"c"].concat();
        let changes = encode(&old, &new).expect("few changes");
        assert_eq!(changes, [0, 0, 20, 2, b'a', b'b', 23, 41, 1, b'c', 0, 0]);
        assert_eq!(apply(&old, &changes), Ok(new));
        assert!(apply(&old[..63], &changes).is_err());
        assert!(apply(&old, &[0, 0, 64].repeat(3)).is_err());
        assert_eq!(encode(&old, &[200; 64]), None);
    }

    #[test]
    fn changes_grow_with_the_edits_and_not_with_the_state() {
        for seed in 0..200 {
            let mut prng = Prng::new(seed);
            let old: Vec<u8> = (0..20_000).map(|_| prng.below(4) as u8).collect();
            let (mut new, edits) = (old.clone(), prng.index(8));
            for _ in 0..edits {
                let start = prng.index(new.len());
                let end = new.len().min(start + prng.index(500));
                new.splice(start..end, vec![9; prng.index(10)]);
            }
            let changes = encode(&old, &new).expect("few changes");
            assert!(
                changes.len() <= 24 + 48 * edits,
                "seed {seed}: {} bytes",
                changes.len()
            );
            assert_eq!(apply(&old, &changes), Ok(new));
            fuzz(&old[..prng.index(400)]);
        }
    }
}

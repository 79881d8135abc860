//! Brings bytes into the CPU cache, with misses that overlap. It changes no result.

use std::hint::black_box;

const CACHE_LINE_BYTES: usize = 64;

#[inline]
pub fn warm_bytes(bytes: &[u8]) {
    black_box(prefetch_lines(bytes));
}

/// Reads a byte of each cache line. The result has no meaning.
#[inline]
pub(crate) fn prefetch_lines(bytes: &[u8]) -> u64 {
    let (mut at, mut seen) = (0, bytes.last().copied().unwrap_or(0));
    while at < bytes.len() {
        seen ^= bytes[at];
        at += CACHE_LINE_BYTES;
    }
    seen.into()
}

//! A string that is too long to be stored contiguously: usually a bitmap.
//!
//! It is stored in chunks that views share, so a write copies one chunk and a move sends only those that have
//! changed. Chunks of zeros take no memory and are never sent.

use bytes::{Bytes, BytesMut};

use crate::hash::{self, BLOCK_BYTES};
use crate::limits::CHUNK_BYTES;

static ZEROS: [u8; CHUNK_BYTES] = [0; CHUNK_BYTES];

/// A chunked string. Invariant: it has just enough chunks for `len`, each zero-padded to [`CHUNK_BYTES`].
#[derive(Clone, Default, Debug)]
pub struct Chunks {
    /// The string's chunks. `None` stands for a chunk of zeros.
    chunks: Vec<Option<Bytes>>,
    len: usize,
    /// The [`hash::value`] of the whole string.
    hash: u64,
}

impl Chunks {
    /// Creates a string of `offset` zeros followed by `bytes`.
    #[must_use]
    pub fn of(offset: usize, bytes: &[u8]) -> Self {
        let mut chunks = Self::default();
        chunks.write(offset, bytes);
        chunks
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the bytes from `offset` to the end of their chunk.
    pub(crate) fn chunk_at(&self, offset: usize) -> &[u8] {
        if offset >= self.len {
            return &[];
        }
        let rest = &self.chunks[offset / CHUNK_BYTES]
            .as_deref()
            .unwrap_or(&ZEROS)[offset % CHUNK_BYTES..];
        &rest[..rest.len().min(self.len - offset)]
    }

    /// Iterates over the whole string in chunks, without copying.
    pub fn chunks(&self) -> impl Iterator<Item = Bytes> {
        self.chunks.iter().enumerate().map(|(number, chunk)| {
            let len = CHUNK_BYTES.min(self.len - number * CHUNK_BYTES);
            chunk
                .as_ref()
                .map_or(Bytes::from_static(&ZEROS[..len]), |chunk| {
                    chunk.slice(..len)
                })
        })
    }

    /// Returns the offsets of the chunks that differ from `old`, which must not be longer, in descending
    /// order. The last chunk is always included, since it gives the length.
    pub(crate) fn changed_since(&self, old: &Self) -> Vec<usize> {
        let address = |of: &Self, number: usize| Some(of.chunks.get(number)?.as_ref()?.as_ptr());
        let differs = |number: &usize| {
            number + 1 == self.chunks.len() || address(self, *number) != address(old, *number)
        };
        (0..self.chunks.len())
            .rev()
            .filter(differs)
            .map(|number| number * CHUNK_BYTES)
            .collect()
    }

    /// Writes bytes, and fills a gap before them with zeros.
    pub(crate) fn write(&mut self, mut offset: usize, mut bytes: &[u8]) {
        let (from, end) = (offset.min(self.len), offset + bytes.len());
        let before = self.hash_between(from, end);
        self.len = self.len.max(end);
        self.chunks.resize(self.len.div_ceil(CHUNK_BYTES), None);
        while !bytes.is_empty() {
            let within = offset % CHUNK_BYTES;
            let (fragment, rest) = bytes.split_at(bytes.len().min(CHUNK_BYTES - within));
            if !self.chunk_at(offset).starts_with(fragment) {
                let place = &mut self.chunks[offset / CHUNK_BYTES];
                let mut chunk = place
                    .take()
                    .map_or_else(|| BytesMut::zeroed(CHUNK_BYTES), BytesMut::from);
                chunk[within..][..fragment.len()].copy_from_slice(fragment);
                *place = Some(chunk.freeze());
            }
            (offset, bytes) = (offset + fragment.len(), rest);
        }
        self.hash = self
            .hash
            .wrapping_sub(before)
            .wrapping_add(self.hash_between(from, end));
    }

    /// Returns the contribution to the string's hash of the blocks that overlap `from..end`.
    fn hash_between(&self, from: usize, end: usize) -> u64 {
        let mut of_zeros = None;
        let shares = (from / BLOCK_BYTES..end.min(self.len).div_ceil(BLOCK_BYTES)).map(|number| {
            let chunk = self.chunk_at(number * BLOCK_BYTES);
            let block = &chunk[..chunk.len().min(BLOCK_BYTES)];
            hash::share_of_block(
                number,
                match self.chunks[number * BLOCK_BYTES / CHUNK_BYTES] {
                    None if block.len() == BLOCK_BYTES => {
                        *of_zeros.get_or_insert_with(|| hash::bytes(block))
                    }
                    _ => hash::bytes(block),
                },
            )
        });
        shares.fold(0, u64::wrapping_add)
    }
}

impl PartialEq for Chunks {
    fn eq(&self, other: &Self) -> bool {
        self.hash == other.hash && self.chunks().eq(other.chunks())
    }
}

impl Eq for Chunks {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_the_flat_string_and_its_changes_make_it_again() {
        let mut prng = kvorum_base::Prng::new(1);
        let (mut chunks, mut flat, mut copy) = (Chunks::default(), Vec::new(), Chunks::default());
        for round in 1..60 {
            let offset =
                prng.index(round * 3) * BLOCK_BYTES + prng.index(2) * prng.index(BLOCK_BYTES);
            let chunk = vec![prng.below(3) as u8; [1, BLOCK_BYTES, 70_000][prng.index(3)]];
            let old = chunks.clone();
            chunks.write(offset, &chunk);
            flat.resize(flat.len().max(offset + chunk.len()), 0);
            flat[offset..][..chunk.len()].copy_from_slice(&chunk);
            assert!(chunks.chunks().collect::<Vec<_>>().concat() == flat);
            assert_eq!(chunks.hash(), hash::value(&flat));
            let changed = chunks.changed_since(&old);
            assert!(changed.len() <= 4, "{changed:?}");
            changed
                .into_iter()
                .for_each(|offset| copy.write(offset, chunks.chunk_at(offset)));
            assert!(copy == chunks);
        }
    }
}

//! Bytes that arrive entry by entry, and are used only when all are there.
//!
//! They are a part of a shard's header, which every snapshot, summary and tick clones. So the chunks are
//! reference-counted.

use bytes::Bytes;
use kvorum_base::crc::{crc32c_from, crc32c_joined};
use kvorum_base::cursor::put_varint;

/// A byte string stored as shared chunks, so that it is cheap to clone. Equality ignores chunk boundaries.
#[derive(Clone, Default, Debug)]
pub struct Rope {
    chunks: Vec<Bytes>,
    len: usize,
    /// The CRC of all bytes. It is kept because every status needs it for the state hash.
    crc: u32,
}

impl Rope {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        let mut rope = Self::default();
        rope.push(Bytes::copy_from_slice(bytes));
        rope
    }

    pub(crate) fn push(&mut self, chunk: Bytes) {
        self.len += chunk.len();
        self.crc = crc32c_from(self.crc, &chunk);
        self.chunks.extend((!chunk.is_empty()).then_some(chunk));
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn bytes(&self) -> impl Iterator<Item = u8> {
        self.chunks.iter().flat_map(|chunk| chunk.iter().copied())
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.reserve(self.len);
        for chunk in &self.chunks {
            out.extend_from_slice(chunk);
        }
    }

    /// Appends the rope's length and bytes to `out`, as [`kvorum_base::cursor::put_block`] does.
    pub(crate) fn put_block(&self, out: &mut Vec<u8>) {
        put_varint(out, self.len as u64);
        self.put(out);
    }

    /// Continues the CRC `seed` over what [`Self::put_block`] appends, without reading the bytes.
    pub(crate) fn block_crc_from(&self, seed: u32) -> u32 {
        let mut len = Vec::new();
        put_varint(&mut len, self.len as u64);
        crc32c_joined(crc32c_from(seed, &len), self.crc, self.len)
    }
}

impl PartialEq for Rope {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.bytes().eq(other.bytes())
    }
}

impl Eq for Rope {}

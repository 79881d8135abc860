//! Bytes that arrive entry by entry, and are used only when all are there.
//!
//! They are a part of a shard's header, which every snapshot, summary and tick copies. So each piece is
//! shared.

use bytes::Bytes;
use kvorum_base::cursor::put_varint;

/// A sequence of bytes in shared pieces. Where they were cut makes no difference.
#[derive(Clone, Default, Debug)]
pub struct Rope {
    pieces: Vec<Bytes>,
    len: usize,
}

impl Rope {
    /// A copy of these bytes.
    pub(crate) fn of(bytes: &[u8]) -> Self {
        let mut rope = Self::default();
        rope.push(Bytes::copy_from_slice(bytes));
        rope
    }

    pub(crate) fn push(&mut self, piece: Bytes) {
        self.len += piece.len();
        self.pieces.extend((!piece.is_empty()).then_some(piece));
    }

    /// The number of its bytes.
    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether it has no bytes.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn bytes(&self) -> impl Iterator<Item = u8> {
        self.pieces.iter().flat_map(|piece| piece.iter().copied())
    }

    /// Appends its bytes.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.reserve(self.len);
        for piece in &self.pieces {
            out.extend_from_slice(piece);
        }
    }

    /// Appends its length and its bytes, as [`kvorum_base::cursor::put_block`] does.
    pub(crate) fn put_block(&self, out: &mut Vec<u8>) {
        put_varint(out, self.len as u64);
        self.put(out);
    }
}

impl PartialEq for Rope {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.bytes().eq(other.bytes())
    }
}

impl Eq for Rope {}

//! An immutable byte string that is stored inline if it is short, as most terms and posting lists are.

use std::ops::Deref;
use std::sync::Arc;

use crate::value::ALLOCATION_BYTES;

/// The most bytes stored inline: the enum's 24 bytes, less one for the tag and one for the length.
const INLINE_BYTES: usize = 22;

#[derive(Clone, Debug)]
pub(super) enum Compact {
    Inline(u8, [u8; INLINE_BYTES]),
    Shared(Arc<[u8]>),
}

impl Compact {
    pub(super) fn concat(head: &[u8], tail: &[u8]) -> Self {
        let len = head.len() + tail.len();
        if len > INLINE_BYTES {
            return Self::Shared(match tail {
                [] => head.into(),
                _ => [head, tail].concat().into(),
            });
        }
        let mut bytes = [0; INLINE_BYTES];
        bytes[..head.len()].copy_from_slice(head);
        bytes[head.len()..len].copy_from_slice(tail);
        Self::Inline(len as u8, bytes)
    }

    /// Returns the first 8 bytes, zero-padded. If two prefixes differ, they sort as their whole strings do.
    #[inline]
    pub(super) fn prefix(&self) -> u64 {
        let first = match self {
            Self::Inline(_, bytes) => bytes.first_chunk(),
            Self::Shared(bytes) => bytes.first_chunk(),
        };
        u64::from_be_bytes(*first.expect("shared bytes are long"))
    }

    pub(super) fn heap_bytes(&self) -> usize {
        match self {
            Self::Inline(..) => 0,
            // Add an eighth, since the allocator rounds sizes up by at most that much.
            Self::Shared(bytes) => ALLOCATION_BYTES + bytes.len() * 9 / 8,
        }
    }
}

impl Deref for Compact {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Inline(len, bytes) => &bytes[..usize::from(*len)],
            Self::Shared(bytes) => bytes,
        }
    }
}

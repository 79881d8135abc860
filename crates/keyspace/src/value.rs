//! The values that a key can hold: a string, or a collection.

pub(crate) mod chunks;

use std::borrow::Cow;
use std::ops::Range;

use bytes::Bytes;

use crate::collection::{Collection, CollectionRef};
use crate::value::chunks::Chunks;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Value {
    String(Bytes),
    /// A string that is too long to be stored contiguously.
    Chunked(Box<Chunks>),
    Collection(Box<Collection>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ValueRef<'a> {
    String(Text<'a>),
    Collection(CollectionRef<'a>),
}

/// A borrowed string value. Short ones are inline with their key; long ones are reference-counted, and can be
/// handed out without copying.
#[derive(Clone, Copy, Debug)]
pub enum Text<'a> {
    Inline(&'a [u8]),
    Counted(&'a Bytes),
    Chunked(&'a Chunks),
}

#[derive(Clone, Copy, Debug)]
pub enum Fresh<'a> {
    /// Borrowed bytes, which are copied when they are stored under a key.
    Text(&'a [u8]),
    /// An existing value, which the key shares by reference count if it is large.
    Value(&'a Value),
}

impl Fresh<'_> {
    /// Returns the length of a contiguous string; zero for chunked strings and collections.
    pub(crate) fn string_len(self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            Self::Value(Value::String(text)) => text.len(),
            Self::Value(Value::Collection(_) | Value::Chunked(_)) => 0,
        }
    }
}

impl Default for Text<'_> {
    fn default() -> Self {
        Self::Inline(b"")
    }
}

impl<'a> Text<'a> {
    #[inline]
    #[must_use]
    pub fn len(self) -> usize {
        match self {
            Text::Inline(bytes) => bytes.len(),
            Text::Counted(bytes) => bytes.len(),
            Text::Chunked(chunks) => chunks.len(),
        }
    }

    #[must_use]
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Returns the bytes, or `None` for a chunked string, which is too long to be a number or an argument.
    #[inline]
    #[must_use]
    pub fn flat(self) -> Option<&'a [u8]> {
        match self {
            Text::Inline(bytes) => Some(bytes),
            Text::Counted(bytes) => Some(bytes),
            Text::Chunked(_) => None,
        }
    }

    /// Returns the contiguous bytes from `offset` on; empty past the end.
    #[must_use]
    pub fn chunk_at(self, offset: usize) -> &'a [u8] {
        match self {
            Text::Chunked(chunks) => chunks.chunk_at(offset),
            _ => self
                .flat()
                .and_then(|bytes| bytes.get(offset..))
                .unwrap_or_default(),
        }
    }

    /// Iterates over the bytes in `range` as contiguous slices.
    pub fn chunks(self, mut range: Range<usize>) -> impl Iterator<Item = &'a [u8]> {
        std::iter::from_fn(move || {
            let chunk = self.chunk_at(range.start);
            let len = chunk.len().min(range.len());
            range.start += len;
            (len > 0).then(|| &chunk[..len])
        })
    }

    /// Returns the bytes in `range`. They are copied if they span several chunks.
    #[must_use]
    pub fn part(self, range: Range<usize>) -> Cow<'a, [u8]> {
        let mut chunks = self.chunks(range.clone());
        match (chunks.next(), chunks.next()) {
            (only, None) => only.unwrap_or_default().into(),
            _ => self.chunks(range).collect::<Vec<_>>().concat().into(),
        }
    }

    /// Returns all bytes. Chunks are copied.
    #[must_use]
    pub fn whole(self) -> Cow<'a, [u8]> {
        self.part(0..self.len())
    }

    /// Returns the string as an owned value. Only a short (inline) string is copied.
    #[must_use]
    pub fn to_value(self) -> Value {
        match self {
            Text::Inline(bytes) => Value::String(Bytes::copy_from_slice(bytes)),
            Text::Counted(bytes) => Value::String(bytes.clone()),
            Text::Chunked(chunks) => Value::Chunked(Box::new(chunks.clone())),
        }
    }
}

impl Value {
    /// Returns the value as a string; empty for a collection.
    #[must_use]
    pub fn text(&self) -> Text<'_> {
        match self {
            Self::String(bytes) => Text::Counted(bytes),
            Self::Chunked(chunks) => Text::Chunked(chunks),
            Self::Collection(_) => Text::default(),
        }
    }
}

impl PartialEq for Text<'_> {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Text::Chunked(one), Text::Chunked(other)) => one == other,
            _ => self.flat() == other.flat(),
        }
    }
}

impl Eq for Text<'_> {}

impl ValueRef<'_> {
    #[must_use]
    pub fn type_name(self) -> &'static str {
        match self {
            ValueRef::String(_) => "string",
            ValueRef::Collection(collection) => collection.kind().name(),
        }
    }

    /// Returns the type's number in state hashes. It must never change.
    pub fn type_number(self) -> u64 {
        match self {
            ValueRef::String(_) => 1,
            ValueRef::Collection(collection) => 1 + u64::from(collection.kind().number()),
        }
    }
}

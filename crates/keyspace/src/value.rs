//! What a key can hold: a string, or a collection.

use bytes::Bytes;

use crate::collection::{Collection, CollectionRef};

/// A value of its own.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Value {
    /// A byte string.
    String(Bytes),
    /// A hash, a list, a set, a sorted set or a stream.
    Collection(Box<Collection>),
}

/// A value where it lies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ValueRef<'a> {
    /// A byte string.
    String(Text<'a>),
    /// A hash, a list, a set, a sorted set or a stream.
    Collection(CollectionRef<'a>),
}

/// The bytes of a string: short ones lie beside their key, long ones are counted and can be handed
/// out without copying.
#[derive(Clone, Copy, Debug)]
pub enum Text<'a> {
    /// Beside the key.
    Inline(&'a [u8]),
    /// In a buffer of its own.
    Counted(&'a Bytes),
}

/// A value about to be stored.
#[derive(Clone, Copy, Debug)]
pub enum Fresh<'a> {
    /// A string that is still to be copied.
    Text(&'a [u8]),
    /// A value to be shared.
    Value(&'a Value),
}

impl Fresh<'_> {
    /// How long it is, if it is a string; else zero.
    pub(crate) fn string_len(self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            Self::Value(Value::String(text)) => text.len(),
            Self::Value(Value::Collection(_)) => 0,
        }
    }
}

impl<'a> Text<'a> {
    /// The bytes.
    #[must_use]
    #[inline]
    pub fn as_bytes(self) -> &'a [u8] {
        match self {
            Text::Inline(bytes) => bytes,
            Text::Counted(bytes) => bytes,
        }
    }

    /// The bytes to keep: only short ones are copied.
    pub fn to_bytes(self) -> Bytes {
        match self {
            Text::Inline(bytes) => Bytes::copy_from_slice(bytes),
            Text::Counted(bytes) => bytes.clone(),
        }
    }
}

impl PartialEq for Text<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for Text<'_> {}

impl ValueRef<'_> {
    /// The name of the type, as TYPE says it.
    #[must_use]
    pub fn type_name(self) -> &'static str {
        match self {
            ValueRef::String(_) => "string",
            ValueRef::Collection(collection) => collection.kind().name(),
        }
    }

    /// A number for the type, for hashes; never changed.
    pub fn type_number(self) -> u64 {
        match self {
            ValueRef::String(_) => 1,
            ValueRef::Collection(collection) => 1 + u64::from(collection.kind().number()),
        }
    }
}

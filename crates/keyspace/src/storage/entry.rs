//! The memory layout of a key with its value.
//!
//! Nearly all entries are short, and take one allocation:
//!
//! ```text
//! | version 6 | flags 1 | key length 1 | deadline 8, if flagged | key | value |
//! ```
//!
//! so that a key of 16 bytes with a value of 100 fits the allocator's class of 128. The value is a string, or
//! the sums and the one leaf of a small collection; the flags say which. Inline entries are copied with a
//! bucket that a view holds, at a cost bounded by [`INLINE_BYTES_MAX`]. Longer entries are reference-counted
//! and shared.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kvorum_base::UnixMillis;

use crate::cache::prefetch_lines;
use crate::collection::tree::Node;
use crate::collection::{Collection, CollectionRef, Edit, Kind};
use crate::compaction::Compaction;
use crate::hash::{self, BLOCK_BYTES, Weight};
use crate::limits::{INLINE_BYTES_MAX, INLINE_KEY_BYTES_MAX, KEY_OVERHEAD_BYTES, VALUE_BYTES_MAX};
use crate::position::Locator;
use crate::value::chunks::Chunks;
use crate::value::{Fresh, Text, Value, ValueRef};

const VERSION_BYTES: usize = 6;
const FLAGS: usize = VERSION_BYTES;
const KEY_LENGTH: usize = FLAGS + 1;
const HEADER_BYTES: usize = KEY_LENGTH + 1;
const EXPIRY_BYTES: usize = 8;
const HAS_EXPIRY: u8 = 1;
/// In the flags byte, the bits from this one up hold a collection's kind; they are zero for a string.
const KIND_SHIFT: u32 = 1;

/// The largest version that fits in six bytes. A million writes a second to one slot reach it in nine years.
pub(crate) const VERSION_MAX: u64 = (1 << (8 * VERSION_BYTES)) - 1;

#[derive(Clone, Debug)]
pub(crate) enum Entry {
    Inline(Box<[u8]>),
    Large(Arc<Large>),
}

/// An entry whose key or value is too long to be stored inline.
#[derive(Clone, Debug)]
pub(crate) struct Large {
    key: Box<[u8]>,
    version: u64,
    expiry: Option<UnixMillis>,
    value: Value,
    /// The cached hash of a string, since computing it reads the whole value. A collection keeps its own.
    value_hash: u64,
}

impl Entry {
    pub(crate) fn new(
        key: &[u8],
        fresh: Fresh<'_>,
        expiry: Option<UnixMillis>,
        version: u64,
    ) -> Self {
        assert!(version <= VERSION_MAX, "version {version} of a key");
        let text = match fresh {
            Fresh::Text(text) => text,
            Fresh::Value(Value::String(bytes)) => bytes,
            Fresh::Value(value @ Value::Chunked(_)) => {
                return Self::large(key, value.clone(), expiry, version);
            }
            Fresh::Value(Value::Collection(collection)) => {
                return Self::of_collection(key, Collection::clone(collection), expiry, version);
            }
        };
        if fits_inline(key, text) {
            return Self::Inline(inline(key, [text, &[]], None, expiry, version));
        }
        let value = match fresh {
            _ if text.len() > VALUE_BYTES_MAX => Value::Chunked(Box::new(Chunks::of(0, text))),
            Fresh::Text(text) => Value::String(Bytes::copy_from_slice(text)),
            Fresh::Value(value) => value.clone(),
        };
        Self::large(key, value, expiry, version)
    }

    fn large(key: &[u8], value: Value, expiry: Option<UnixMillis>, version: u64) -> Self {
        Self::Large(Arc::new(Large {
            key: key.into(),
            version,
            expiry,
            value_hash: value_hash(&value),
            value,
        }))
    }

    pub(crate) fn of_collection(
        key: &[u8],
        collection: Collection,
        expiry: Option<UnixMillis>,
        version: u64,
    ) -> Self {
        assert!(version <= VERSION_MAX, "version {version} of a key");
        if let Some((sums, leaf)) = collection.as_inline(key) {
            let kind = Some(collection.kind());
            return Self::Inline(inline(key, [&sums, leaf], kind, expiry, version));
        }
        let value = Value::Collection(Box::new(collection));
        Self::large(key, value, expiry, version)
    }

    /// Takes the collection out of the entry for editing. Put it back with [`Entry::put_collection`].
    ///
    /// # Panics
    /// If the key holds a string.
    pub(crate) fn take_collection(&mut self) -> Collection {
        match self {
            Self::Inline(bytes) => {
                let kind = kind_of(bytes).expect("the caller knows the type");
                Collection::of_inline(kind, &bytes[value_start(bytes)..])
            }
            Self::Large(large) => match &mut Arc::make_mut(large).value {
                Value::Collection(collection) => {
                    let empty = Collection::new(collection.kind());
                    std::mem::replace(&mut **collection, empty)
                }
                _ => panic!("the caller knows the type"),
            },
        }
    }

    /// Undoes [`Self::take_collection`], if the collection is unchanged. An inline one was only copied.
    #[inline]
    pub(crate) fn give_back(&mut self, collection: Collection) {
        if matches!(self, Self::Large(_)) {
            self.put_collection(collection, self.version());
        }
    }

    /// Stores a collection, replacing any value.
    pub(crate) fn put_collection(&mut self, collection: Collection, version: u64) {
        if collection.as_inline(self.key()).is_none()
            && let Self::Large(large) = &mut *self
            && let Some(large) = Arc::get_mut(large)
            && let Value::Collection(index) = &mut large.value
        {
            **index = collection;
            return self.set_version(version);
        }
        *self = Self::of_collection(self.key(), collection, self.expiry(), version);
    }

    #[inline]
    pub(crate) fn collection(&self) -> Option<CollectionRef<'_>> {
        match self.value() {
            ValueRef::Collection(collection) => Some(collection),
            ValueRef::String(_) => None,
        }
    }

    /// Replaces `removed` elements of the key's collection at `index` with `fresh`, which must have passed
    /// [`CollectionRef::fits`]. Returns the tree nodes to free, and the work done.
    pub(crate) fn splice(
        &mut self,
        locator: &Locator,
        index: u64,
        removed: u64,
        fresh: &[u8],
    ) -> (Vec<Node>, u64) {
        let mut edit = Edit::new(self.take_collection(), locator);
        edit.splice(index, removed, fresh);
        let (units, (collection, garbage, _)) = (edit.spent(), edit.finish());
        self.put_collection(collection, self.version());
        (garbage, units)
    }

    pub(crate) fn string_len(&self) -> Option<usize> {
        match self.value() {
            ValueRef::String(text) => Some(text.len()),
            ValueRef::Collection(_) => None,
        }
    }

    /// Drops the entry, but leaves the nodes of a large collection to be freed in steps.
    pub(crate) fn into_garbage(self, garbage: &mut Vec<Node>) {
        if let Self::Large(large) = self
            && let Ok(large) = Arc::try_unwrap(large)
            && let Value::Collection(collection) = large.value
        {
            collection.into_garbage(garbage);
        }
    }

    /// Moves the entry and its value to new allocations. Returns whether it has finished: a large collection
    /// takes several steps.
    pub(crate) fn compact(&mut self, pass: &mut Compaction) -> bool {
        let counted = match self {
            Self::Inline(bytes) => {
                if pass.admit(1, bytes.len()) {
                    *bytes = bytes.clone();
                }
                return true;
            }
            Self::Large(counted) => counted,
        };
        let Some(large) = Arc::get_mut(counted) else {
            pass.skip(1);
            return true;
        };
        match &mut large.value {
            Value::String(text) if text.is_unique() && pass.admit(0, text.len()) => {
                *text = Bytes::copy_from_slice(text);
            }
            Value::Collection(collection) => {
                if !collection.compact(pass) {
                    return false;
                }
                // Cloning moves the collection's box to a new allocation. Its trees are not copied.
                *collection = collection.clone();
            }
            Value::String(_) | Value::Chunked(_) => {}
        }
        if pass.admit(1, size_of::<Large>() + large.key.len()) {
            *counted = Arc::new(Large {
                key: large.key.clone(),
                value: std::mem::replace(&mut large.value, Value::String(Bytes::new())),
                ..*large
            });
        }
        true
    }

    /// Returns a copy of the entry under another key name. A long value is shared, and not hashed again.
    pub(crate) fn under(&self, key: &[u8], version: u64) -> Self {
        let expiry = self.expiry();
        match self {
            Self::Large(large) => match &large.value {
                Value::String(text) if !fits_inline(key, text) => Self::Large(Arc::new(Large {
                    key: key.into(),
                    version,
                    expiry,
                    value: large.value.clone(),
                    value_hash: large.value_hash,
                })),
                value => Self::new(key, Fresh::Value(value), expiry, version),
            },
            Self::Inline(bytes) => {
                let value = &bytes[value_start(bytes)..];
                match kind_of(bytes) {
                    None => Self::new(key, Fresh::Text(value), expiry, version),
                    Some(kind) => {
                        let collection = Collection::of_inline(kind, value);
                        Self::of_collection(key, collection, expiry, version)
                    }
                }
            }
        }
    }

    #[inline]
    pub(crate) fn key(&self) -> &[u8] {
        match self {
            Self::Inline(bytes) => &bytes[key_start(bytes)..][..usize::from(bytes[KEY_LENGTH])],
            Self::Large(large) => &large.key,
        }
    }

    /// Prefetches the first and the last byte of an inline entry. The result only forces the loads.
    #[inline]
    pub(crate) fn prefetch_ends(&self) -> u64 {
        match self {
            Self::Inline(bytes) => (bytes[0] ^ bytes[bytes.len() - 1]).into(),
            Self::Large(large) => large.version,
        }
    }

    /// Returns a reference to an inline entry's first byte, so that the caller can prefetch it.
    #[inline]
    pub(crate) fn first_byte(&self) -> Option<&u8> {
        match self {
            Self::Inline(bytes) => bytes.first(),
            Self::Large(_) => None,
        }
    }

    pub(crate) fn prefetch(&self) -> u64 {
        match self {
            Self::Inline(bytes) => prefetch_lines(bytes),
            Self::Large(_) => 0,
        }
    }

    #[inline]
    pub(crate) fn compare(&self, key: &[u8]) -> Ordering {
        self.key().cmp(key)
    }

    #[inline]
    pub(crate) fn version(&self) -> u64 {
        match self {
            Self::Inline(bytes) => {
                let mut version = [0; 8];
                version[..VERSION_BYTES].copy_from_slice(&bytes[..VERSION_BYTES]);
                u64::from_le_bytes(version)
            }
            Self::Large(large) => large.version,
        }
    }

    #[inline]
    pub(crate) fn expiry(&self) -> Option<UnixMillis> {
        match self {
            Self::Inline(bytes) if bytes[FLAGS] & HAS_EXPIRY != 0 => {
                let mut expiry = [0; EXPIRY_BYTES];
                expiry.copy_from_slice(&bytes[HEADER_BYTES..HEADER_BYTES + EXPIRY_BYTES]);
                Some(UnixMillis(u64::from_le_bytes(expiry)))
            }
            Self::Inline(_) => None,
            Self::Large(large) => large.expiry,
        }
    }

    /// Returns the expiry times of the key and its fields. A hash with field TTLs is never inline.
    #[inline(always)]
    pub(crate) fn due(&self) -> Due {
        let mut due = Due {
            key: self.expiry(),
            ..Due::default()
        };
        if let Self::Large(large) = self
            && let ValueRef::Collection(hash) = large.value()
            && hash.has_expiries()
        {
            (due.first_field, due.last_field) = (hash.first_expiry(), hash.last_expiry());
        }
        due
    }

    /// Returns true if the key, or every one of its fields, has expired at `clock`.
    #[inline]
    pub(crate) fn is_expired_at(&self, clock: UnixMillis) -> bool {
        self.due().end().is_some_and(|end| end < clock)
    }

    #[inline]
    pub(crate) fn value(&self) -> ValueRef<'_> {
        match self {
            Self::Inline(bytes) => {
                let value = &bytes[value_start(bytes)..];
                match kind_of(bytes) {
                    None => ValueRef::String(Text::Inline(value)),
                    Some(kind) => ValueRef::Collection(CollectionRef::of_inline(kind, value)),
                }
            }
            Self::Large(large) => large.value(),
        }
    }

    /// Returns key, value, expiry and version for a snapshot. The full pattern on `Large` catches new fields.
    pub(crate) fn parts(&self) -> (&[u8], ValueRef<'_>, Option<UnixMillis>, u64) {
        match self {
            Self::Inline(_) => (self.key(), self.value(), self.expiry(), self.version()),
            Self::Large(large) => {
                let Large {
                    key,
                    version,
                    expiry,
                    value: _,
                    value_hash: _,
                } = &**large;
                (key, large.value(), *expiry, *version)
            }
        }
    }

    /// Returns true if another entry of the same key has the same replicated state.
    pub(crate) fn is_same_state(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Inline(one), Self::Inline(other)) if one == other => true,
            (Self::Large(one), Self::Large(other)) if Arc::ptr_eq(one, other) => true,
            // Compare the versions first: they usually differ, which saves comparing a large collection.
            _ => self.version() == other.version() && self.parts() == other.parts(),
        }
    }

    pub(crate) fn weight(&self) -> Weight {
        self.weight_with(hash::bytes(self.key()))
    }

    /// As [`Self::weight`], given the key's hash: a write needs the weight twice, but hashes the key once.
    #[inline]
    pub(crate) fn weight_with(&self, key_hash: u64) -> Weight {
        let held = self.value();
        let value = match (self, held) {
            (Self::Large(large), ValueRef::String(text)) => {
                Weight::of(large.value_hash, text.len() as u64)
            }
            (Self::Inline(_), ValueRef::String(text)) => Weight::of(
                hash::value(text.flat().unwrap_or_default()),
                text.len() as u64,
            ),
            (_, ValueRef::Collection(collection)) => collection.weight(),
        };
        let typed = value.hash ^ held.type_number();
        Weight {
            hash: hash_of(key_hash, typed, self.expiry(), self.version()),
            bytes: KEY_OVERHEAD_BYTES + self.key().len() as u64 + value.bytes,
            saved_bytes: value.saved_bytes,
        }
    }

    /// The fast path for replacing an inline string without a TTL by one of equal length, which changes no
    /// size or index. Returns the difference in the entry's hash, or `None` if the path does not apply.
    #[inline]
    pub(crate) fn maybe_overwrite(
        &mut self,
        key_hash: u64,
        text: &[u8],
        version: u64,
    ) -> Option<u64> {
        let old_version = self.version();
        let old = self.room_for(text, false)?;
        let hash_with = |text: &[u8], version| {
            let typed = hash::value(text) ^ ValueRef::String(Text::Inline(text)).type_number();
            hash_of(key_hash, typed, None, version)
        };
        let added = hash_with(text, version).wrapping_sub(hash_with(old, old_version));
        old.copy_from_slice(text);
        self.set_version(version);
        Some(added)
    }

    /// Replaces the value, in place for a string of equal length. A large old value becomes garbage.
    pub(crate) fn replace(
        &mut self,
        fresh: Fresh<'_>,
        expiry: Option<UnixMillis>,
        version: u64,
        garbage: &mut Vec<Node>,
    ) {
        if let Fresh::Text(text) = fresh
            && let Some(old) = self.room_for(text, expiry.is_some())
        {
            old.copy_from_slice(text);
            self.set_expiry(expiry);
            return self.set_version(version);
        }
        let new = Self::new(self.key(), fresh, expiry, version);
        std::mem::replace(self, new).into_garbage(garbage);
    }

    /// Returns the stored string's bytes if `text` can overwrite them in place, without moving anything else.
    #[inline(always)]
    fn room_for(&mut self, text: &[u8], has_expiry: bool) -> Option<&mut [u8]> {
        let Self::Inline(bytes) = self else {
            return None;
        };
        let flags = if has_expiry { HAS_EXPIRY } else { 0 };
        let start = value_start(bytes);
        (bytes[FLAGS] == flags && bytes.len() - start == text.len()).then(|| &mut bytes[start..])
    }

    pub(crate) fn set_version(&mut self, version: u64) {
        assert!(version <= VERSION_MAX, "version {version} of a key");
        match self {
            Self::Inline(bytes) => {
                bytes[..VERSION_BYTES].copy_from_slice(&version.to_le_bytes()[..VERSION_BYTES]);
            }
            Self::Large(large) => Arc::make_mut(large).version = version,
        }
    }

    pub(crate) fn set_expiry(&mut self, expiry: Option<UnixMillis>) {
        let (had_expiry, version) = (self.expiry().is_some(), self.version());
        match self {
            Self::Large(large) => Arc::make_mut(large).expiry = expiry,
            Self::Inline(bytes) if had_expiry == expiry.is_some() => {
                if let Some(expiry) = expiry {
                    bytes[HEADER_BYTES..HEADER_BYTES + EXPIRY_BYTES]
                        .copy_from_slice(&expiry.get().to_le_bytes());
                }
            }
            Self::Inline(bytes) => {
                let (start, end) = (key_start(bytes), value_start(bytes));
                let (key, value) = (&bytes[start..end], &bytes[end..]);
                *bytes = inline(key, [value, &[]], kind_of(bytes), expiry, version);
            }
        }
    }

    pub(crate) fn chunks(&self) -> Option<&Chunks> {
        match self.value() {
            ValueRef::String(Text::Chunked(chunks)) => Some(chunks),
            _ => None,
        }
    }

    /// Writes into a chunked string, converting a flat one first.
    pub(crate) fn write_chunks(&mut self, offset: usize, bytes: &[u8]) {
        if let ValueRef::String(text) = self.value()
            && let Some(flat) = text.flat()
        {
            let value = Value::Chunked(Box::new(Chunks::of(0, flat)));
            *self = Self::large(self.key(), value, self.expiry(), self.version());
        }
        if let Self::Large(large) = self
            && let Large {
                value: Value::Chunked(chunks),
                value_hash,
                ..
            } = Arc::make_mut(large)
        {
            chunks.write(offset, bytes);
            *value_hash = chunks.hash();
        }
    }

    /// Edits a contiguous string, in place unless it is shared. `changed` must cover every byte that differs,
    /// including appended and truncated ones. Returns how many bytes had to be copied due to sharing.
    pub(crate) fn edit(
        &mut self,
        changed: Range<usize>,
        edit: impl FnOnce(&mut BytesMut),
    ) -> usize {
        match self {
            Self::Inline(bytes) => {
                let mut text = BytesMut::from(&bytes[value_start(bytes)..]);
                edit(&mut text);
                let value = Value::String(text.freeze());
                let (expiry, version) = (self.expiry(), self.version());
                *self = Self::new(self.key(), Fresh::Value(&value), expiry, version);
                0
            }
            Self::Large(large) => {
                let large = Arc::make_mut(large);
                let Value::String(text) = &mut large.value else {
                    panic!("only a string is changed in place");
                };
                let (mut text, copied) = match std::mem::take(text).try_into_mut() {
                    Ok(text) => (text, 0),
                    Err(shared) => {
                        let mut text = BytesMut::with_capacity(shared.len().max(changed.end));
                        text.extend_from_slice(&shared);
                        (text, shared.len())
                    }
                };
                let touched = changed.start / BLOCK_BYTES..changed.end.div_ceil(BLOCK_BYTES);
                let before = hash::blocks(&text, touched.clone());
                edit(&mut text);
                let after = hash::blocks(&text, touched);
                large.value_hash = large.value_hash.wrapping_sub(before).wrapping_add(after);
                large.value = Value::String(text.freeze());
                copied
            }
        }
    }
}

#[inline]
fn hash_of(key_hash: u64, typed_value_hash: u64, expiry: Option<UnixMillis>, version: u64) -> u64 {
    let expiry = expiry.map_or(0, |expiry| expiry.get().wrapping_add(1));
    hash::numbers([key_hash, typed_value_hash, expiry, version])
}

fn fits_inline(key: &[u8], text: &[u8]) -> bool {
    key.len() <= INLINE_KEY_BYTES_MAX && key.len() + text.len() <= INLINE_BYTES_MAX
}

/// Encodes an inline entry for a string or a collection. Its value is `text` followed by `more`.
fn inline(
    key: &[u8],
    [text, more]: [&[u8]; 2],
    kind: Option<Kind>,
    expiry: Option<UnixMillis>,
    version: u64,
) -> Box<[u8]> {
    let expiry_len = expiry.map_or(0, |_| EXPIRY_BYTES);
    let len = HEADER_BYTES + expiry_len + key.len() + text.len() + more.len();
    let mut bytes = Vec::with_capacity(len);
    bytes.extend_from_slice(&version.to_le_bytes()[..VERSION_BYTES]);
    let kind = kind.map_or(0, Kind::number) << KIND_SHIFT;
    bytes.push(kind | expiry.map_or(0, |_| HAS_EXPIRY));
    bytes.push(key.len() as u8);
    if let Some(expiry) = expiry {
        bytes.extend_from_slice(&expiry.get().to_le_bytes());
    }
    bytes.extend_from_slice(key);
    bytes.extend_from_slice(text);
    bytes.extend_from_slice(more);
    bytes.into_boxed_slice()
}

/// Returns the collection kind of an inline entry; `None` for a string.
fn kind_of(bytes: &[u8]) -> Option<Kind> {
    Kind::of_number(bytes[FLAGS] >> KIND_SHIFT)
}

fn key_start(bytes: &[u8]) -> usize {
    HEADER_BYTES + usize::from(bytes[FLAGS] & HAS_EXPIRY) * EXPIRY_BYTES
}

fn value_start(bytes: &[u8]) -> usize {
    key_start(bytes) + usize::from(bytes[KEY_LENGTH])
}

fn value_hash(value: &Value) -> u64 {
    match value {
        Value::String(text) => hash::value(text),
        Value::Chunked(chunks) => chunks.hash(),
        Value::Collection(_) => 0,
    }
}

impl Large {
    fn value(&self) -> ValueRef<'_> {
        match &self.value {
            Value::String(text) => ValueRef::String(Text::Counted(text)),
            Value::Chunked(chunks) => ValueRef::String(Text::Chunked(chunks)),
            Value::Collection(collection) => ValueRef::Collection(collection.view()),
        }
    }
}

/// The expiry times of one key and its hash fields.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Due {
    pub(crate) key: Option<UnixMillis>,
    /// The earliest expiry time among the fields of a hash.
    pub(crate) first_field: Option<UnixMillis>,
    /// The latest expiry time among the fields, if all have one.
    pub(crate) last_field: Option<UnixMillis>,
}

impl Due {
    /// Returns when the key expires: at its own expiry time or with its last field, whichever is first.
    #[inline]
    pub(crate) fn end(self) -> Option<UnixMillis> {
        match (self.key, self.last_field) {
            (Some(key), Some(field)) => Some(key.min(field)),
            (key, field) => key.or(field),
        }
    }

    /// Returns true if the key or any of its fields may expire within `span`.
    pub(crate) fn may_end_in(self, span: Range<UnixMillis>) -> bool {
        self.key.is_some_and(|key| span.contains(&key))
            || self.first_field.is_some_and(|first| first < span.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_put_in_comes_out() {
        for (key_len, text_len) in [
            (0, 0),
            (16, 100),
            (255, 700),
            (256, 1),
            (1, 1023),
            (1, 5000),
        ] {
            for expiry in [None, Some(UnixMillis(0)), Some(UnixMillis(u64::MAX >> 1))] {
                let (key, text) = (vec![b'k'; key_len], vec![b'v'; text_len]);
                let mut entry = Entry::new(&key, Fresh::Text(&text), expiry, VERSION_MAX);
                let expect = |entry: &Entry, text: &[u8], expiry, version| {
                    assert_eq!(entry.key(), key);
                    assert_eq!(entry.value(), ValueRef::String(Text::Inline(text)));
                    assert_eq!((entry.expiry(), entry.version()), (expiry, version));
                    let twin = Entry::new(&key, Fresh::Text(text), expiry, version);
                    assert_eq!(entry.weight(), twin.weight());
                };
                expect(&entry, &text, expiry, VERSION_MAX);
                entry.set_version(7);
                entry.set_expiry(Some(UnixMillis(9)));
                expect(&entry, &text, Some(UnixMillis(9)), 7);
                entry.set_expiry(None);
                expect(&entry, &text, None, 7);
                entry.edit(text_len..text_len + 4, |text| {
                    text.extend_from_slice(b"more");
                });
                expect(&entry, &[&text[..], b"more"].concat(), None, 7);
                entry.replace(Fresh::Text(&text), expiry, 8, &mut Vec::new());
                expect(&entry, &text, expiry, 8);
            }
        }
    }

    #[test]
    fn an_edit_keeps_the_hash_right() {
        let mut prng = kvorum_base::Prng::new(1);
        for start_len in [5000, 8192, 4096] {
            let mut text = vec![7; start_len];
            let mut entry = Entry::new(b"k", Fresh::Text(&text), None, 1);
            for _ in 0..200 {
                let start = prng.below(text.len() as u64 + 1) as usize;
                let chunk = vec![prng.below(256) as u8; prng.below(5000) as usize + 1];
                let end = start + chunk.len();
                text.resize(text.len().max(end), 0);
                text[start..end].copy_from_slice(&chunk);
                entry.edit(start..end, |text| {
                    let len = text.len().max(end);
                    text.resize(len, 0);
                    text[start..end].copy_from_slice(&chunk);
                });
                let twin = Entry::new(b"k", Fresh::Text(&text), None, 1);
                assert_eq!(entry.weight(), twin.weight());
            }
        }
    }

    #[test]
    fn every_field_is_in_the_hash() {
        let hash = |key: &[u8], text: &[u8], expiry: Option<u64>, version| {
            let expiry = expiry.map(UnixMillis);
            Entry::new(key, Fresh::Text(text), expiry, version)
                .weight()
                .hash
        };
        let base = hash(b"k", b"v", None, 1);
        assert_ne!(base, hash(b"l", b"v", None, 1));
        assert_ne!(base, hash(b"k", b"w", None, 1));
        assert_ne!(base, hash(b"k", b"v", Some(0), 1));
        assert_ne!(base, hash(b"k", b"v", None, 2));
    }

    #[test]
    fn an_entry_is_two_words() {
        assert_eq!(size_of::<Entry>(), 16);
    }
}

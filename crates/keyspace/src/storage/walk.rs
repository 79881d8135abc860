//! Read-only handles on stored keys, for commands that iterate over them.

use kvorum_base::UnixMillis;
use triomphe::Arc;

use super::{Bucket, Entry, Item, Walk};
use crate::position::Position;
use crate::value::ValueRef;

/// A stored key, which may be expired, or in a slot that this shard does not serve.
#[derive(Clone, Copy, Debug)]
pub struct StoredKey<'a>(pub(crate) &'a Item<Entry>);

/// An iterator over a point-in-time view of the keys, bucket by bucket. Writes may continue meanwhile.
#[derive(Debug)]
pub struct KeyWalk(pub(crate) Walk<Entry>);

/// A bucket of adjacent keys. Bucket boundaries differ between replicas, so no reply may depend on them.
#[derive(Debug)]
pub struct KeyBucket(Arc<Bucket<Entry>>);

impl<'a> StoredKey<'a> {
    #[inline]
    pub fn position(self) -> Position {
        self.0.position
    }

    /// Returns the key's full name: database and key.
    #[inline]
    pub fn name(self) -> &'a [u8] {
        self.0.value.key()
    }

    #[inline]
    pub fn value(self) -> ValueRef<'a> {
        self.0.value.value()
    }

    pub fn expiry(self) -> Option<UnixMillis> {
        self.0.value.expiry()
    }

    pub fn logical_bytes(self) -> u64 {
        self.0.value.weight().bytes
    }

    /// Returns a hash of the key's name, value, expiry time and version. A slot move preserves it.
    pub fn digest(self) -> u64 {
        self.0.value.weight().hash
    }

    /// Returns true if the key, or every one of its fields, has expired at `clock`.
    #[inline]
    pub fn is_expired_at(self, clock: UnixMillis) -> bool {
        self.0.value.is_expired_at(clock)
    }
}

impl KeyWalk {
    pub fn next_bucket(&mut self) -> Option<KeyBucket> {
        self.0.next_bucket().map(KeyBucket)
    }
}

impl KeyBucket {
    #[inline]
    pub fn keys_len(&self) -> usize {
        self.0.len()
    }

    /// Returns the indexes of the names with this prefix, in rising order.
    pub fn with_prefix(&self, prefix: &[u8]) -> Vec<usize> {
        match prefix {
            [] => (0..self.0.len()).collect(),
            _ => self.0.indexes_with(prefix),
        }
    }

    /// Returns true if these keys have no index by name, so that [`Self::with_prefix`] must check each.
    pub fn lacks_index(&self) -> bool {
        self.0.lacks_index()
    }

    /// Returns the key at an index.
    ///
    /// # Panics
    /// If `at` is out of bounds.
    #[inline]
    pub fn key(&self, at: usize) -> StoredKey<'_> {
        StoredKey(self.0.item(at))
    }
}

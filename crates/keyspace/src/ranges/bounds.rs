//! An interval of the keys of one database, in byte order.
//!
//! Encoding: the database (1), then both ends as blocks.

use bytes::Bytes;
use kvorum_base::cursor::put_block;
use kvorum_base::name::{DATABASES, parts_of};
use kvorum_base::{Malformed, Reader};

use crate::position::end_of_prefix;

/// A half-open interval of keys. Invariant: `from` is below `to`, so the interval is not empty.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Bounds {
    pub database: u8,
    pub from: Bytes,
    /// The exclusive upper bound; empty if there is none.
    pub to: Bytes,
}

/// A position in key order: at a key, or just before it. "Just before the empty key" means after all keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyPosition<'a> {
    pub database: u8,
    pub key: &'a [u8],
    pub is_below: bool,
}

impl<'a> KeyPosition<'a> {
    #[inline]
    #[must_use]
    pub fn at(database: u8, key: &'a [u8]) -> Self {
        Self {
            database,
            key,
            is_below: false,
        }
    }

    #[inline]
    #[must_use]
    pub fn of_name(name: &'a [u8]) -> Self {
        let (database, key) = parts_of(name);
        Self::at(database, key)
    }

    #[must_use]
    pub fn below(database: u8, key: &'a [u8]) -> Self {
        Self {
            is_below: true,
            ..Self::at(database, key)
        }
    }
}

impl Bounds {
    /// Creates the interval `from..to`. Returns `None` if it would be empty.
    #[must_use]
    pub fn new(database: u8, from: &[u8], to: &[u8]) -> Option<Self> {
        (to.is_empty() || from < to).then(|| Self {
            database,
            from: Bytes::copy_from_slice(from),
            to: Bytes::copy_from_slice(to),
        })
    }

    #[must_use]
    pub fn of_prefix(database: u8, prefix: &[u8]) -> Self {
        Self {
            database,
            from: Bytes::copy_from_slice(prefix),
            to: end_of_prefix(prefix.to_vec()).into(),
        }
    }

    /// Returns true if the whole interval sorts after `position`.
    #[inline]
    #[must_use]
    pub(super) fn begins_above(&self, position: KeyPosition<'_>) -> bool {
        match position.is_below {
            _ if self.database != position.database => self.database > position.database,
            true => !position.key.is_empty() && *self.from >= *position.key,
            false => *self.from > *position.key,
        }
    }

    #[inline]
    #[must_use]
    pub fn ends_above(&self, key: &[u8]) -> bool {
        self.to.is_empty() || *self.to > *key
    }

    #[inline]
    #[must_use]
    pub fn has(&self, position: KeyPosition<'_>) -> bool {
        let reaches = match position.is_below {
            true => self.to.is_empty() || !position.key.is_empty() && *self.to >= *position.key,
            false => self.ends_above(position.key),
        };
        self.database == position.database && !self.begins_above(position) && reaches
    }

    #[must_use]
    pub fn meets(&self, other: &Self) -> bool {
        self.database == other.database
            && self.ends_above(&other.from)
            && other.ends_above(&self.from)
    }

    /// Returns true if `other` begins exactly where this interval ends.
    #[must_use]
    pub fn adjoins(&self, other: &Self) -> bool {
        self.database == other.database && !self.to.is_empty() && self.to == other.from
    }

    pub fn put(&self, out: &mut Vec<u8>) {
        out.push(self.database);
        put_block(out, &self.from);
        put_block(out, &self.to);
    }

    /// Decodes the output of [`Bounds::put`], and refuses invalid bounds.
    pub fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let database = reader.u8("database")?;
        let bounds = Self::new(database, reader.block("from")?, reader.block("to")?);
        (bounds.filter(|_| database < DATABASES)).ok_or_else(|| reader.malformed("bounds"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_beginning_is_included_and_an_end_is_not() {
        let bounds = Bounds::new(1, b"i", b"q").expect("keys");
        let has = |key: &[u8]| {
            [KeyPosition::at(1, key), KeyPosition::below(1, key)].map(|at| bounds.has(at))
        };
        assert_eq!(has(b"i"), [true, false]);
        assert_eq!(has(b"pz"), [true, true]);
        assert_eq!(has(b"q"), [false, true]);
        assert_eq!(has(b""), [false, false]);
        assert!(!bounds.has(KeyPosition::at(0, b"k")));
        assert!(Bounds::new(1, b"q", b"").is_some_and(|last| last.has(KeyPosition::below(1, b""))));
        assert_eq!(Bounds::new(1, b"q", b"q"), None);
    }

    #[test]
    fn a_prefix_ends_at_the_next_one() {
        let end = |prefix: &[u8]| Bounds::of_prefix(0, prefix).to;
        assert_eq!(end(b"user:"), b"user;"[..]);
        assert_eq!(end(b"a\xff\xff"), b"b"[..]);
        assert_eq!(end(b"\xff"), b""[..]);
    }
}

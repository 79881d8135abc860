//! The leaf encoding: elements packed into one buffer.
//!
//! ```text
//! | length of the key, varint | length of the value, varint | key | value | the next element ...
//! ```
//!
//! An element of a list has no key; one of a set has no value. There is no count and no index: a leaf is
//! short, and walking over it takes less than a cache miss. These are also the bytes that travel and lie
//! in snapshots.
//!
//! A field of a hash that has a deadline has ten bytes in front: `| 0x80 0x00 | deadline, 8 LE |`. No length
//! is written like that, so elements without a deadline pay nothing for it.

use kvorum_base::cursor::put_varint;
use kvorum_base::{Reader, UnixMillis};

/// Stands before a deadline.
const DEADLINE_MARK: [u8; 2] = [0x80, 0x00];
/// The mark and the deadline.
const DEADLINE_BYTES: usize = 10;

/// A borrowed element.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Element<'a> {
    /// The sort key; empty in a list.
    pub key: &'a [u8],
    /// The payload.
    pub value: &'a [u8],
    /// The expiry time; only a hash field can have one.
    pub deadline: Option<UnixMillis>,
}

impl Element<'_> {
    /// Whether this clock has passed its deadline.
    #[inline]
    pub fn has_ended(self, clock: UnixMillis) -> bool {
        self.deadline.is_some_and(|deadline| deadline < clock)
    }

    /// Appends the element in leaf encoding.
    #[inline]
    pub fn put(self, out: &mut Vec<u8>) {
        if let Some(deadline) = self.deadline {
            out.extend_from_slice(&DEADLINE_MARK);
            out.extend_from_slice(&deadline.get().to_le_bytes());
        }
        put(out, self.key, self.value);
    }
}

/// Appends an element without a deadline.
#[inline]
pub fn put(out: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    put_varint(out, key.len() as u64);
    put_varint(out, value.len() as u64);
    out.extend_from_slice(key);
    out.extend_from_slice(value);
}

/// The elements of a leaf in order.
#[derive(Clone, Debug)]
pub struct Elements<'a> {
    rest: &'a [u8],
}

impl<'a> Elements<'a> {
    pub(crate) fn new(leaf: &'a [u8]) -> Self {
        Self { rest: leaf }
    }
}

impl<'a> Iterator for Elements<'a> {
    type Item = Element<'a>;

    #[inline]
    fn next(&mut self) -> Option<Element<'a>> {
        if self.rest.is_empty() {
            return None;
        }
        let (key_at, value_at, end) = bounds(self.rest);
        let element = Element {
            key: &self.rest[key_at..value_at],
            value: &self.rest[value_at..end],
            deadline: deadline_in(&self.rest[..key_at]),
        };
        self.rest = &self.rest[end..];
        Some(element)
    }
}

/// The byte offset after `count` elements, or the end of the leaf if it has fewer.
pub(crate) fn offset(leaf: &[u8], count: u64) -> usize {
    let mut at = 0;
    for _ in 0..count {
        if at == leaf.len() {
            break;
        }
        at += bounds(&leaf[at..]).2;
    }
    at
}

/// Where the first element's key and value begin, and where it ends.
#[inline]
fn bounds(leaf: &[u8]) -> (usize, usize, usize) {
    if let [key_len @ ..0x80, value_len @ ..0x80, ..] = *leaf {
        let value_at = 2 + usize::from(key_len);
        return (2, value_at, value_at + usize::from(value_len));
    }
    let mut at = DEADLINE_BYTES * usize::from(leaf.starts_with(&DEADLINE_MARK));
    let key_len = length(leaf, &mut at);
    let value_len = length(leaf, &mut at);
    (at, at + key_len, at + key_len + value_len)
}

/// The deadline among the bytes before a key, if there is one.
#[inline]
fn deadline_in(head: &[u8]) -> Option<UnixMillis> {
    let [0x80, 0x00, deadline @ ..] = *head.first_chunk::<DEADLINE_BYTES>()? else {
        return None;
    };
    Some(UnixMillis(u64::from_le_bytes(deadline)))
}

#[inline]
fn length(leaf: &[u8], at: &mut usize) -> usize {
    let (mut length, mut shift) = (0, 0);
    loop {
        let byte = leaf[*at];
        *at += 1;
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return length;
        }
        shift += 7;
    }
}

/// Whether untrusted bytes are canonically encoded elements without deadlines.
pub(crate) fn is_leaf(bytes: &[u8]) -> bool {
    are_elements(bytes, false)
}

/// As [`is_leaf`], but the elements may have deadlines.
pub(crate) fn are_elements(bytes: &[u8], may_end: bool) -> bool {
    let mut reader = Reader::new(bytes);
    while !reader.is_empty() {
        let has_deadline = may_end && bytes[reader.position()..].starts_with(&DEADLINE_MARK);
        if has_deadline && reader.take(DEADLINE_BYTES, "deadline").is_err() {
            return false;
        }
        let (Ok(key), Ok(value)) = (reader.varint("key"), reader.varint("value")) else {
            return false;
        };
        let rest = reader.remaining() as u64;
        let fits = key <= rest && value <= rest - key;
        if !fits || reader.take((key + value) as usize, "element").is_err() {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_come_back() {
        let long = vec![b'x'; 300];
        let all: [(&[u8], &[u8]); 4] = [(b"", b""), (b"k", b"v"), (&long, b""), (b"", &long)];
        let mut leaf = Vec::new();
        for (key, value) in all {
            put(&mut leaf, key, value);
        }
        let read: Vec<_> = Elements::new(&leaf)
            .map(|element| (element.key, element.value))
            .collect();
        assert_eq!(read, all);
        assert_eq!(Elements::new(&leaf[offset(&leaf, 2)..]).count(), 2);
        assert_eq!(offset(&leaf, 4), leaf.len());
        assert_eq!(offset(&leaf, 9), leaf.len());
        assert!(is_leaf(&leaf));
        for end in 1..leaf.len() {
            let is_end = (0..4).any(|count| offset(&leaf, count) == end);
            assert_eq!(is_leaf(&leaf[..end]), is_end, "cut at {end}");
        }
    }

    #[test]
    fn an_element_with_a_deadline_has_these_bytes() {
        let element = Element {
            key: b"k",
            value: b"v",
            deadline: Some(UnixMillis(0x0102)),
        };
        let mut leaf = Vec::new();
        element.put(&mut leaf);
        assert_eq!(leaf, b"\x80\0\x02\x01\0\0\0\0\0\0\x01\x01kv");
        assert_eq!(Elements::new(&leaf).collect::<Vec<_>>(), [element]);
        assert!(are_elements(&leaf, true) && !is_leaf(&leaf));
        assert!((1..leaf.len()).all(|end| !are_elements(&leaf[..end], true)));
        assert!(!are_elements(&[&leaf[..10], &leaf].concat(), true));
    }

    #[test]
    fn lengths_from_outside_are_not_believed() {
        assert!(!is_leaf(&[0xff; 12]));
        assert!(!is_leaf(&[0x80, 0x00, 0x00]), "a length has one form");
        let mut huge = Vec::new();
        put_varint(&mut huge, u64::MAX);
        put_varint(&mut huge, 2);
        huge.push(0);
        assert!(!is_leaf(&huge));
    }
}

//! Elements side by side in one piece of memory.
//!
//! ```text
//! | length of the key, varint | length of the value, varint | key | value | the next element ...
//! ```
//!
//! An element of a list has no key; one of a set has no value. There is no count and no index: a leaf is
//! short, and walking over it takes less than a cache miss. These are also the bytes that travel and lie
//! in snapshots.

use kvorum_base::Reader;
use kvorum_base::cursor::put_varint;

/// One element, where it lies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Element<'a> {
    /// What it is ordered by; empty in a list.
    pub key: &'a [u8],
    /// What else it holds.
    pub value: &'a [u8],
}

/// Appends an element.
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
        };
        self.rest = &self.rest[end..];
        Some(element)
    }
}

/// Where the element behind so many others begins; the end, if there are no more.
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
    let mut at = 0;
    let key_len = length(leaf, &mut at);
    let value_len = length(leaf, &mut at);
    (at, at + key_len, at + key_len + value_len)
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

/// Whether bytes from outside are elements, each in its one form.
pub(crate) fn is_leaf(bytes: &[u8]) -> bool {
    let mut reader = Reader::new(bytes);
    while !reader.is_empty() {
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

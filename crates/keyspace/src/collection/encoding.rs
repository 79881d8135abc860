//! The encoding of elements in snapshots, moves and loans. Hashes and logical sizes are defined by it too.
//!
//! ```text
//! | length of the key, varint | length of the value, varint | key | value | the next record ...
//! ```
//!
//! An element of a list has no key; one of a set has no value. The [module](super) has the keys of all types.
//!
//! A hash field with a TTL has a ten-byte prefix: `| 0x80 0x00 | expiry, 8 LE |`. No canonical varint
//! starts with those two bytes, so elements without a TTL pay nothing for it.
//!
//! Apply never depends on the packed form in memory, so packing can change without a new feature level.

use kvorum_base::cursor::put_varint;
use kvorum_base::{Reader, UnixMillis};

/// The two bytes that precede a field's expiry time in an encoded element.
const EXPIRY_MARK: [u8; 2] = [0x80, 0x00];
/// The size of `EXPIRY_MARK` plus the expiry time that follows it.
pub(super) const EXPIRY_BYTES: usize = 10;

/// A collection element in the encoding that snapshots and transfers use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Record<'a> {
    /// The sort key; empty in a list.
    pub key: &'a [u8],
    pub value: &'a [u8],
    /// The expiry time; only a hash field can have one.
    pub expiry: Option<UnixMillis>,
}

impl Record<'_> {
    #[inline]
    pub(crate) fn encoded_len(self) -> u64 {
        let expiry = self.expiry.map_or(0, |_| EXPIRY_BYTES as u64);
        expiry + encoded_len(self.key.len(), self.value.len())
    }

    #[inline]
    pub fn put(self, out: &mut Vec<u8>) {
        if let Some(expiry) = self.expiry {
            out.extend_from_slice(&EXPIRY_MARK);
            out.extend_from_slice(&expiry.get().to_le_bytes());
        }
        put(out, self.key, self.value);
    }
}

/// Appends an element that has no expiry time.
#[inline]
pub fn put(out: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    put_varint(out, key.len() as u64);
    put_varint(out, value.len() as u64);
    out.extend_from_slice(key);
    out.extend_from_slice(value);
}

/// Returns the number of bytes that [`put`] appends for a key and a value of these lengths.
#[inline]
pub(crate) fn encoded_len(key_len: usize, value_len: usize) -> u64 {
    let with_length = |len: usize| len as u64 + u64::from((len | 1).ilog2() / 7 + 1);
    with_length(key_len) + with_length(value_len)
}

#[derive(Clone, Debug)]
pub struct Records<'a> {
    rest: &'a [u8],
}

impl<'a> Records<'a> {
    #[must_use]
    pub fn new(encoded: &'a [u8]) -> Self {
        Self { rest: encoded }
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Record<'a>;

    #[inline]
    fn next(&mut self) -> Option<Record<'a>> {
        if self.rest.is_empty() {
            return None;
        }
        let (key_at, value_at, end) = bounds(self.rest);
        let element = Record {
            key: &self.rest[key_at..value_at],
            value: &self.rest[value_at..end],
            expiry: expiry_in(&self.rest[..key_at]),
        };
        self.rest = &self.rest[end..];
        Some(element)
    }
}

/// Returns three offsets for the first element: start of its key, start of its value, and its end.
#[inline]
fn bounds(encoded: &[u8]) -> (usize, usize, usize) {
    if let [key_len @ ..0x80, value_len @ ..0x80, ..] = *encoded {
        let value_at = 2 + usize::from(key_len);
        return (2, value_at, value_at + usize::from(value_len));
    }
    let mut at = EXPIRY_BYTES * usize::from(encoded.starts_with(&EXPIRY_MARK));
    let key_len = length(encoded, &mut at);
    let value_len = length(encoded, &mut at);
    (at, at + key_len, at + key_len + value_len)
}

/// Parses the optional expiry time from the bytes that precede an element's key.
#[inline]
fn expiry_in(head: &[u8]) -> Option<UnixMillis> {
    let [0x80, 0x00, expiry @ ..] = *head.first_chunk::<EXPIRY_BYTES>()? else {
        return None;
    };
    Some(UnixMillis(u64::from_le_bytes(expiry)))
}

#[inline]
fn length(encoded: &[u8], at: &mut usize) -> usize {
    let (mut length, mut shift) = (0, 0);
    loop {
        let byte = encoded[*at];
        *at += 1;
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return length;
        }
        shift += 7;
    }
}

/// Returns true if untrusted bytes are canonically encoded elements without expiry times.
pub(crate) fn are_plain(bytes: &[u8]) -> bool {
    are_elements(bytes, false)
}

/// As [`are_plain`], but the elements may have expiry times if `may_end` is true.
pub(crate) fn are_elements(bytes: &[u8], may_end: bool) -> bool {
    let mut reader = Reader::new(bytes);
    while !reader.is_empty() {
        let has_expiry = may_end && bytes[reader.position()..].starts_with(&EXPIRY_MARK);
        if has_expiry && reader.take(EXPIRY_BYTES, "deadline").is_err() {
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
        let mut encoded = Vec::new();
        for (key, value) in all {
            put(&mut encoded, key, value);
        }
        let read: Vec<_> = Records::new(&encoded)
            .map(|element| (element.key, element.value))
            .collect();
        assert_eq!(read, all);
        let offset = |count| -> u64 {
            let before = Records::new(&encoded).take(count);
            before.map(Record::encoded_len).sum()
        };
        assert_eq!(offset(4), encoded.len() as u64);
        assert!(are_plain(&encoded));
        for end in 1..encoded.len() {
            let is_end = (0..4).any(|count| offset(count) == end as u64);
            assert_eq!(are_plain(&encoded[..end]), is_end, "cut at {end}");
        }
    }

    #[test]
    fn an_element_with_a_deadline_has_these_bytes() {
        let element = Record {
            key: b"k",
            value: b"v",
            expiry: Some(UnixMillis(0x0102)),
        };
        let mut encoded = Vec::new();
        element.put(&mut encoded);
        assert_eq!(encoded, b"\x80\0\x02\x01\0\0\0\0\0\0\x01\x01kv");
        assert_eq!(Records::new(&encoded).collect::<Vec<_>>(), [element]);
        assert!(are_elements(&encoded, true) && !are_plain(&encoded));
        assert!((1..encoded.len()).all(|end| !are_elements(&encoded[..end], true)));
        assert!(!are_elements(&[&encoded[..10], &encoded].concat(), true));
    }

    #[test]
    fn lengths_from_outside_are_not_believed() {
        assert!(!are_plain(&[0xff; 12]));
        assert!(!are_plain(&[0x80, 0x00, 0x00]), "a length has one form");
        let mut huge = Vec::new();
        put_varint(&mut huge, u64::MAX);
        put_varint(&mut huge, 2);
        huge.push(0);
        assert!(!are_plain(&huge));
    }
}

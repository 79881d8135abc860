//! A *word* is a string inside a collection: a member, field or value. This module packs words in memory.
//!
//! A string that is an integer is stored as a number. The first byte of a packed word says what follows:
//!
//! | first byte | word |
//! |---|---|
//! | `0LLLLLLL` | text of L bytes |
//! | `1NNNHHHH`, N below 7 | an integer from 0 to 2^52: its four high bits, then N bytes |
//! | `11110NNN` | any other integer in N + 1 bytes, without its leading ones |
//! | `0xfe` | an expiry time in 8 bytes, then the word that it belongs to |
//! | `0xff` | a length in 4 bytes, then the text |
//!
//! Packed words exist only in memory, so this form may change with any version.

use std::cmp::Ordering;
use std::fmt;
use std::ops::Deref;

use kvorum_base::UnixMillis;
use kvorum_resp::number::parse_integer;

const INTEGER: u8 = 0x80;
const WIDE_INTEGER: u8 = 0xf0;
const EXPIRY: u8 = 0xfe;
const LONG_TEXT: u8 = 0xff;

/// The length of `i64::MIN` in decimal, with its sign.
const DIGITS_MAX: usize = 20;

/// A member, a field or a value. Two words from [`Word::of`] are equal exactly if their bytes are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Word<'a> {
    /// A member, field or value that is stored as its bytes, not as an integer.
    Text(&'a [u8]),
    /// A member, field or value that is the decimal form of this number, and is stored as the number.
    Integer(i64),
}

/// The bytes of a member, field or value as clients see them; an integer is formatted in decimal.
#[derive(Clone, Copy)]
pub enum WordBytes<'a> {
    /// Text borrowed from a leaf or a request.
    Borrowed(&'a [u8]),
    /// A formatted integer: a buffer, and the offset at which its digits start.
    Digits([u8; DIGITS_MAX], u8),
}

impl<'a> Word<'a> {
    pub const EMPTY: Word<'static> = Word::Text(&[]);

    /// Wraps a string, as an integer if it is the canonical decimal form of one.
    #[must_use]
    #[inline]
    pub fn of(bytes: &'a [u8]) -> Self {
        match bytes {
            [b'-' | b'0'..=b'9', ..] => {
                parse_integer(bytes).map_or(Self::Text(bytes), Self::Integer)
            }
            _ => Self::Text(bytes),
        }
    }

    /// Returns the bytes of this member, field or value, formatting an integer in decimal.
    #[must_use]
    #[inline]
    pub fn bytes(self) -> WordBytes<'a> {
        match self {
            Self::Text(text) => WordBytes::Borrowed(text),
            Self::Integer(number) => digits_of(number),
        }
    }

    #[must_use]
    #[inline]
    pub fn integer(self) -> Option<i64> {
        match self {
            Self::Text(_) => None,
            Self::Integer(number) => Some(number),
        }
    }

    /// Returns the bytes of a [`Word::Text`]. Panics for an integer.
    #[must_use]
    #[inline]
    pub fn text(self) -> &'a [u8] {
        match self {
            Self::Text(text) => text,
            Self::Integer(number) => panic!("the number {number} where only text is stored"),
        }
    }

    #[inline]
    pub(super) fn packed_len(self) -> usize {
        match self {
            Self::Text(text) => packed_len_of_text(text.len()),
            Self::Integer(number) => 1 + width_of(number),
        }
    }

    #[inline]
    pub(super) fn pack(self, out: &mut Vec<u8>) {
        match self {
            Self::Text(text) => {
                begin_text(text.len(), out);
                out.extend_from_slice(text);
            }
            Self::Integer(number) => {
                let width = width_of(number);
                out.push(match is_narrow(number) {
                    true => INTEGER | (width as u8) << 4 | (number >> (8 * width)) as u8,
                    false => WIDE_INTEGER | (width - 1) as u8,
                });
                out.extend_from_slice(&number.to_be_bytes()[8 - width..]);
            }
        }
    }

    /// Decodes the first member, field or value in `packed`, and advances `packed` past it.
    #[inline(always)]
    pub(super) fn unpack(packed: &mut &'a [u8]) -> Self {
        let (first, ahead) = (packed[0], packed.first_chunk());
        let (word, rest) = packed.split_at(len_of_first(packed));
        *packed = rest;
        let with = |high: i64| (word[1..].iter()).fold(high, |high, low| high << 8 | *low as i64);
        match first {
            ..INTEGER => Self::Text(&word[1..]),
            // One load is quicker than a loop. The shifts drop the width in front, and the words behind.
            INTEGER..WIDE_INTEGER if let Some(ahead) = ahead => {
                Self::Integer((u64::from_be_bytes(*ahead) << 4 >> (68 - 8 * word.len())) as i64)
            }
            INTEGER..WIDE_INTEGER => Self::Integer(with(i64::from(first & 0xf))),
            WIDE_INTEGER..LONG_TEXT => Self::Integer(with(-1)),
            LONG_TEXT => Self::Text(&word[5..]),
        }
    }
}

fn is_narrow(number: i64) -> bool {
    (0..1 << 52).contains(&number)
}

/// Returns the number of bytes that a packed integer takes after its first byte.
#[inline]
fn width_of(number: i64) -> usize {
    match is_narrow(number) {
        true => (67 - number.leading_zeros() as usize) / 8,
        false => (8 - number.leading_ones() as usize / 8).max(1),
    }
}

fn digits_of(number: i64) -> WordBytes<'static> {
    let (mut digits, mut start) = ([b'-'; DIGITS_MAX], DIGITS_MAX);
    let mut rest = number.unsigned_abs();
    loop {
        start -= 1;
        digits[start] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            return WordBytes::Digits(digits, start as u8 - u8::from(number < 0));
        }
    }
}

#[inline]
pub(super) fn packed_len_of_text(len: usize) -> usize {
    len + if len < INTEGER.into() { 1 } else { 5 }
}

/// Appends the length prefix for a text of `len` bytes.
#[inline]
pub(super) fn begin_text(len: usize, out: &mut Vec<u8>) {
    if len < INTEGER.into() {
        return out.push(len as u8);
    }
    let len = u32::try_from(len).expect("a request is shorter than 4 GiB");
    out.push(LONG_TEXT);
    out.extend_from_slice(&len.to_le_bytes());
}

/// Returns the length of the first member, field or value in `packed`, including any expiry time.
#[inline(always)]
pub(super) fn len_of_first(packed: &[u8]) -> usize {
    match packed[0] {
        len @ ..INTEGER => 1 + usize::from(len),
        first @ INTEGER..WIDE_INTEGER => 1 + usize::from(first >> 4 & 7),
        _ => len_of_rare(packed),
    }
}

fn len_of_rare(packed: &[u8]) -> usize {
    match *packed {
        [LONG_TEXT, a, b, c, d, ..] => 5 + u32::from_le_bytes([a, b, c, d]) as usize,
        [EXPIRY, ..] => PACKED_EXPIRY_BYTES + len_of_first(&packed[PACKED_EXPIRY_BYTES..]),
        _ => 2 + usize::from(packed[0] & 7),
    }
}

pub(super) const PACKED_EXPIRY_BYTES: usize = 9;

pub(super) fn pack_expiry(expiry: UnixMillis, out: &mut Vec<u8>) {
    out.push(EXPIRY);
    out.extend_from_slice(&expiry.get().to_le_bytes());
}

/// Reads the expiry time at the start of `packed`, if there is one, and advances past it.
#[inline(always)]
pub(super) fn unpack_expiry(packed: &mut &[u8]) -> Option<UnixMillis> {
    let (expiry, rest) = packed.strip_prefix(&[EXPIRY])?.split_first_chunk()?;
    *packed = rest;
    Some(UnixMillis(u64::from_le_bytes(*expiry)))
}

impl Deref for WordBytes<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Borrowed(bytes) => bytes,
            Self::Digits(digits, start) => &digits[usize::from(*start)..],
        }
    }
}

impl AsRef<[u8]> for WordBytes<'_> {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl PartialEq for WordBytes<'_> {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for WordBytes<'_> {}

impl Ord for WordBytes<'_> {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(&**other)
    }
}

impl PartialOrd for WordBytes<'_> {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Debug for WordBytes<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packed_len(text: &[u8]) -> usize {
        let (word, mut packed) = (Word::of(text), Vec::new());
        word.pack(&mut packed);
        assert_eq!(packed.len(), word.packed_len(), "{word:?}");
        packed.push(7);
        let mut rest = &packed[..];
        assert_eq!((Word::unpack(&mut rest), rest), (word, &[7][..]));
        assert_eq!(*word.bytes(), *text);
        word.packed_len()
    }

    #[test]
    fn every_word_comes_back() {
        for bit in 0..64 {
            for near in -1..=1 {
                let number = (1i64 << bit).wrapping_add(near);
                for number in [number, number.wrapping_neg()] {
                    assert!(packed_len(number.to_string().as_bytes()) <= 9);
                }
            }
        }
        for len in [0, 1, 127, 128, 70_000] {
            packed_len(&vec![b'x'; len]);
        }
    }

    #[test]
    fn only_the_usual_spelling_of_a_number_is_one() {
        for text in ["-0", "007", "+1", "1 ", "-", "1.0", "9223372036854775808"] {
            assert_eq!(packed_len(text.as_bytes()), 1 + text.len());
        }
        let numbers = ["0", "15", "16", "999999", "1790000000000", "-1"];
        assert_eq!(
            numbers.map(|text| packed_len(text.as_bytes())),
            [1, 1, 2, 3, 6, 2]
        );
    }
}

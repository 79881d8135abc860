//! Iterates over canonical JSON text, which needs no validation.
//!
//! An *item* is the text of a value, or a reference to a large one. The *body* of an array or object is its
//! children with commas between them.

use std::borrow::Cow;

/// One item of an array, or one member of an object.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Child<'a> {
    /// A member's name with its quotes; empty in an array.
    pub(crate) name: &'a [u8],
    pub(crate) item: &'a [u8],
    /// The child's whole text: name, colon and item.
    pub(crate) whole: &'a [u8],
}

/// Returns the items or members in `body`: the text of an array or object without its brackets.
pub(crate) fn children(mut body: &[u8]) -> impl Iterator<Item = Child<'_>> {
    std::iter::from_fn(move || {
        body.first()?;
        let first = item_len(body);
        let (name, start, end) = match body.get(first) {
            Some(b':') => (
                &body[..first],
                first + 1,
                first + 1 + item_len(&body[first + 1..]),
            ),
            _ => (&body[..0], 0, first),
        };
        let (item, whole) = (&body[start..end], &body[..end]);
        body = body.get(end + 1..).unwrap_or_default();
        Some(Child { name, item, whole })
    })
}

/// Returns an array, object or string without its first and last byte.
pub(crate) fn inside(text: &[u8]) -> &[u8] {
    &text[1..text.len() - 1]
}

/// Returns the offset of `part`, which must be a slice of `text`.
pub(crate) fn offset_in(text: &[u8], part: &[u8]) -> usize {
    part.as_ptr().addr() - text.as_ptr().addr()
}

/// Returns a copy of `text` in which `fresh` replaces `part`, which must be a slice of `text`.
pub(crate) fn replaced(text: &[u8], part: &[u8], fresh: &[u8]) -> Vec<u8> {
    let at = offset_in(text, part);
    [&text[..at], fresh, &text[at + part.len()..]].concat()
}

/// Returns the length of the first value in `text`.
#[inline]
pub(crate) fn item_len(text: &[u8]) -> usize {
    match text[0] {
        b'"' => string_len(text),
        b'[' | b'{' => container_len(text),
        _ => (text
            .iter()
            .position(|byte| matches!(byte, b',' | b']' | b'}')))
        .unwrap_or(text.len()),
    }
}

fn container_len(text: &[u8]) -> usize {
    let (mut at, mut depth) = (1, 1);
    while depth > 0 {
        match text[at] {
            b'"' => at += string_len(&text[at..]) - 1,
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
    at
}

#[inline]
fn string_len(text: &[u8]) -> usize {
    let mut at = 1;
    loop {
        at += plain_len(&text[at..]);
        match text[at] {
            b'"' => return at + 1,
            _ => at += 2,
        }
    }
}

/// Returns the number of bytes before the first quote, backslash or control character. It checks eight at a
/// time: most strings are too short to pay for a call of `memchr`.
#[inline]
pub(crate) fn plain_len(text: &[u8]) -> usize {
    const EACH: u64 = u64::MAX / 255;
    let below = |word: u64, bound: u64| word.wrapping_sub(EACH * bound) & !word & (EACH * 0x80);
    let mut at = 0;
    while let Some(word) = text[at..].first_chunk() {
        let word = u64::from_le_bytes(*word);
        let found =
            below(word, 0x20) | below(word ^ (EACH * 0x22), 1) | below(word ^ (EACH * 0x5c), 1);
        if found != 0 {
            return at + found.trailing_zeros() as usize / 8;
        }
        at += 8;
    }
    at + (text[at..]
        .iter()
        .take_while(|byte| !matches!(byte, ..0x20 | b'"' | b'\\')))
    .count()
}

/// The escape letters that follow a backslash, and the characters that they stand for.
const ESCAPES: [(u8, u8); 8] = [
    (b'"', b'"'),
    (b'\\', b'\\'),
    (b'n', b'\n'),
    (b'r', b'\r'),
    (b't', b'\t'),
    (b'b', 0x08),
    (b'f', 0x0c),
    (b'/', b'/'),
];

/// Decodes the escape sequence at the start of `text` into its character and length; `None` if it is invalid.
pub(crate) fn escaped_char(text: &[u8]) -> Option<(char, usize)> {
    let letter = *text.get(1)?;
    if let Some((_, byte)) = ESCAPES.iter().find(|escape| escape.0 == letter) {
        return Some((char::from(*byte), 2));
    }
    let units = text.as_chunks::<6>().0.iter().map_while(|unit| {
        let mut digits = unit.strip_prefix(b"\\u")?.iter();
        digits.try_fold(0, |sum: u16, digit| {
            Some(sum << 4 | char::from(*digit).to_digit(16)? as u16)
        })
    });
    let found = char::decode_utf16(units).next()?.ok()?;
    Some((found, 6 * found.len_utf16()))
}

pub fn put_string(mut string: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    loop {
        let (plain, rest) = string.split_at(plain_len(string));
        out.extend_from_slice(plain);
        let [byte, rest @ ..] = rest else {
            return out.push(b'"');
        };
        match ESCAPES.iter().find(|escape| escape.1 == *byte) {
            Some((letter, _)) => out.extend([b'\\', *letter]),
            None => out.extend(format!("\\u{byte:04x}").bytes()),
        }
        string = rest;
    }
}

/// Returns the UTF-8 bytes of a string in quotes. An unknown escape stays as it is, since paths have regular
/// expressions in strings.
#[must_use]
pub fn unescape(quoted: &[u8]) -> Cow<'_, [u8]> {
    let (mut rest, mut out) = (inside(quoted), Vec::new());
    while let Some(at) = memchr::memchr(b'\\', rest) {
        let (found, len) = match rest.get(at + 1) {
            Some(b'\'') => ('\'', 2),
            _ => escaped_char(&rest[at..]).unwrap_or(('\\', 1)),
        };
        out.extend_from_slice(&rest[..at]);
        out.extend_from_slice(found.encode_utf8(&mut [0; 4]).as_bytes());
        rest = &rest[at + len..];
    }
    if out.is_empty() {
        return rest.into();
    }
    out.extend_from_slice(rest);
    out.into()
}

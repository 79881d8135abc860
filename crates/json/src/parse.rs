//! Checks a client's JSON (RFC 8259) and makes it canonical, in one pass.
//!
//! Parts that are already canonical are copied lazily, so a wholly canonical text is not copied at all. A
//! repeated member name keeps its first position and its last value.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::error::Error;
use crate::limits::{DEPTH_MAX, DOCUMENT_BYTES_MAX};
use crate::number::{Number, is_canonical};
use crate::text::{children, escaped_char, plain_len, put_string, unescape};

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// A JSON value as canonical text: without white space, and with normalized numbers and escapes.
#[derive(Clone, Debug)]
pub struct Text<'a> {
    pub(crate) bytes: Cow<'a, [u8]>,
    /// The nesting depth of arrays and objects; 0 for a scalar.
    pub(crate) depth: usize,
}

impl Text<'_> {
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    #[must_use]
    pub fn borrowed(&self) -> Text<'_> {
        Text {
            bytes: self.bytes().into(),
            depth: self.depth,
        }
    }
}

impl From<Number> for Text<'_> {
    fn from(number: Number) -> Self {
        Text {
            bytes: number.spelled().into_bytes().into(),
            depth: 0,
        }
    }
}

/// Reads one JSON value.
///
/// # Errors
/// If the text is invalid, too deep or too long.
pub fn parse(input: &[u8]) -> Result<Text<'_>, Error> {
    let input = input.strip_prefix(BYTE_ORDER_MARK).unwrap_or(input);
    let mut parser = Parser {
        input,
        ..Parser::default()
    };
    if let Err(what) = parser.document() {
        return Err(parser.error(what));
    }
    let bytes: Cow<'_, [u8]> = if parser.copied == 0 {
        input.into()
    } else {
        parser.cut(parser.at);
        parser.out.into()
    };
    match bytes.len() as u64 {
        ..=DOCUMENT_BYTES_MAX => Ok(Text {
            bytes,
            depth: parser.depth,
        }),
        _ => Err(Error::TooLarge),
    }
}

type Parsed<T = ()> = Result<T, &'static str>;

/// A JSON parser that normalizes its input. The result so far is `out`, followed by `input[copied..at]`.
#[derive(Default)]
struct Parser<'a> {
    input: &'a [u8],
    at: usize,
    copied: usize,
    out: Vec<u8>,
    depth: usize,
    /// Hashes of the member names in all objects that are still being parsed, for detecting duplicate names.
    names: Vec<u64>,
}

impl<'a> Parser<'a> {
    fn document(&mut self) -> Parsed {
        if let [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [b'{' | b'[', 0, ..] = self.input {
            return Err("expected UTF-8, but found UTF-16");
        }
        if let Err(error) = std::str::from_utf8(self.input) {
            self.at = error.valid_up_to();
            return Err("invalid UTF-8");
        }
        self.value(0)?;
        self.token().map_or(Ok(()), |_| Err("trailing characters"))
    }

    fn error(&self, what: &'static str) -> Error {
        let before = &self.input[..self.at];
        let last_line = before.iter().rev().take_while(|byte| **byte != b'\n');
        Error::Syntax {
            what: if self.at < self.input.len() {
                what
            } else {
                "unexpected end"
            },
            line: 1 + memchr::memchr_iter(b'\n', before).count(),
            column: 1 + last_line.filter(|byte| **byte & 0xc0 != 0x80).count(),
        }
    }

    /// Leaves the input from `start` to the current position out of the normalized JSON text in `out`. The
    /// caller may append a replacement.
    #[inline]
    fn cut(&mut self, start: usize) {
        self.out.reserve(self.input.len() - self.copied);
        self.out.extend_from_slice(&self.input[self.copied..start]);
        self.copied = self.at;
    }

    #[inline]
    fn take_while(&mut self, holds: impl Fn(&u8) -> bool) -> &'a [u8] {
        let start = self.at;
        while self.input.get(self.at).is_some_and(&holds) {
            self.at += 1;
        }
        &self.input[start..self.at]
    }

    #[inline]
    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.input.get(self.at) == Some(&byte);
        self.at += usize::from(is_next);
        is_next
    }

    /// Skips white space, and returns the next byte without consuming it.
    #[inline]
    fn token(&mut self) -> Option<u8> {
        if *self.input.get(self.at)? <= b' ' {
            let start = self.at;
            self.take_while(|byte| matches!(byte, b' ' | b'\n' | b'\r' | b'\t'));
            self.cut(start);
        }
        self.input.get(self.at).copied()
    }

    #[inline]
    fn take_token(&mut self, byte: u8) -> bool {
        self.token();
        self.take(byte)
    }

    #[inline]
    fn value(&mut self, depth: usize) -> Parsed {
        match self.token() {
            Some(b'"') => self.string().map(drop),
            Some(b'-' | b'0'..=b'9') => self.number(),
            Some(b'[' | b'{') if depth == DEPTH_MAX => Err("recursion limit exceeded (128 levels)"),
            Some(b'[') => self.array(depth + 1),
            Some(b'{') => self.object(depth + 1),
            _ => {
                let mut words = ["true", "false", "null"].into_iter();
                let word = words.find(|word| self.input[self.at..].starts_with(word.as_bytes()));
                self.at += word.ok_or("expected value")?.len();
                Ok(())
            }
        }
    }

    fn array(&mut self, depth: usize) -> Parsed {
        (self.at, self.depth) = (self.at + 1, self.depth.max(depth));
        let mut has_more = self.token() != Some(b']');
        while has_more {
            self.value(depth)?;
            has_more = self.take_token(b',');
        }
        self.take(b']').then_some(()).ok_or("expected `,` or `]`")
    }

    fn object(&mut self, depth: usize) -> Parsed {
        (self.at, self.depth) = (self.at + 1, self.depth.max(depth));
        let (body, first_name) = (self.out.len() + self.at - self.copied, self.names.len());
        let mut has_more = self.token() != Some(b'}');
        self.names.reserve(32);
        while has_more {
            if self.token() != Some(b'"') {
                return Err("key must be a string in double quotes");
            }
            let name = fingerprint(self.string()?);
            self.names.push(name);
            if !self.take_token(b':') {
                return Err("expected `:`");
            }
            self.value(depth)?;
            has_more = self.take_token(b',');
        }
        let names = &mut self.names[first_name..];
        names.sort_unstable();
        if !names.is_sorted_by(|one, next| one < next) {
            self.drop_repeated_names(body);
        }
        self.names.truncate(first_name);
        self.take(b'}').then_some(()).ok_or("expected `,` or `}`")
    }

    /// Removes duplicate member names from the object whose body starts at offset `body` of the output.
    #[cold]
    fn drop_repeated_names(&mut self, body: usize) {
        self.cut(self.at);
        let body = self.out.split_off(body);
        let mut last = BTreeMap::new();
        last.extend(children(&body).map(|member| (member.name, member.whole)));
        let members = children(&body).filter_map(|member| last.remove(member.name));
        self.out.extend(Vec::from_iter(members).join(&b','));
    }

    /// Parses a JSON string, and returns its text with quotes and with normalized escapes.
    #[inline]
    fn string(&mut self) -> Parsed<&[u8]> {
        let (start, mut is_canonical) = (self.at, true);
        self.at += 1;
        loop {
            self.at += plain_len(&self.input[self.at..]);
            match &self.input[self.at..] {
                [b'"', ..] => break self.at += 1,
                escape @ [b'\\', letter, ..] => {
                    self.at += escaped_char(escape).ok_or("invalid escape")?.1;
                    is_canonical &= !matches!(letter, b'u' | b'/');
                }
                _ => return Err("control character in a string"),
            }
        }
        let string = &self.input[start..self.at];
        if is_canonical {
            return Ok(string);
        }
        self.cut(start);
        let start = self.out.len();
        put_string(&unescape(string), &mut self.out);
        Ok(&self.out[start..])
    }

    #[inline]
    fn digits(&mut self) -> Parsed<&'a [u8]> {
        Some(self.take_while(u8::is_ascii_digit))
            .filter(|digits| !digits.is_empty())
            .ok_or("invalid number")
    }

    fn number(&mut self) -> Parsed {
        let (start, is_negative) = (self.at, self.take(b'-'));
        let whole = if self.take(b'0') {
            b"0"
        } else {
            self.digits()?
        };
        let fraction = if self.take(b'.') { self.digits()? } else { b"" };
        if self.take(b'e') || self.take(b'E') {
            let _sign = self.take(b'+') || self.take(b'-');
            self.digits()?;
        } else if is_canonical(is_negative, whole, fraction) {
            return Ok(());
        }
        let Some(number) = Number::parse(&self.input[start..self.at]) else {
            self.at = start;
            return Err("number out of range");
        };
        self.cut(start);
        self.out.extend(number.spelled().bytes());
        Ok(())
    }
}

/// Hashes a member name with FNV-1a. A collision only costs an exact comparison.
#[inline]
fn fingerprint(name: &[u8]) -> u64 {
    (name.iter()).fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    })
}

//! Sends each long text once over an ordered stream of messages: a shard's log, or a link.
//!
//! Both ends have a table of the texts so far. The *short form* of a message has a known text's number in its
//! place, and adds a new text to the table. The sender alone decides what the table holds, and counts all
//! that it has sent, whether or not that has arrived. So the receiver never lacks a text.
//!
//! ```text
//! short form | texts that stay in the table, varint | bytes, block | for each text: text | bytes, block |
//! text       | number, varint | length, varint | if the number is the next one: its bytes |
//! ```
//!
//! A sender may start again at any time, with no text that stays.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use crate::crc::crc32c_from;
use crate::cursor::{Malformed, Reader, put_block, put_varint};

/// A shorter text is not worth a place in a table.
pub const TEXT_BYTES_MIN: usize = 64;

/// The texts of one table. Further ones stay in their message, and the next message starts a new table. A
/// receiver refuses more, so another number needs a level.
pub const TABLE_BYTES_MAX: usize = 1 << 20;

/// A longer message has no short form: its receiver would hold it twice. Another number needs a level.
pub const MESSAGE_BYTES_MAX: usize = 4 << 20;

/// The sender's table.
#[derive(Default, Debug)]
pub struct SentTexts {
    numbers: BTreeMap<Box<[u8]>, usize>,
    bytes: usize,
    is_full: bool,
}

/// The receiver's table. A clone shares the texts.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct KeptTexts {
    texts: Arc<Vec<Arc<[u8]>>>,
    bytes: usize,
    hash: u32,
}

/// A well-formed short form.
#[derive(Clone, Copy, Debug)]
pub struct ShortForm<'a> {
    encoded: &'a [u8],
    staying: usize,
    /// The length of the message.
    len: usize,
}

enum Piece<'a> {
    Bytes(&'a [u8]),
    New(&'a [u8]),
    Known { number: usize, len: usize },
}

/// Where a part of a slice lies in it.
#[must_use]
pub fn range_in(whole: &[u8], part: &[u8]) -> Range<usize> {
    let start = part.as_ptr().addr() - whole.as_ptr().addr();
    start..start + part.len()
}

impl SentTexts {
    /// Appends the short form of a message whose texts lie in these rising ranges. That must reach the
    /// receiver before any later one; else the table must be dropped.
    pub fn shorten(&mut self, message: &[u8], texts: &[Range<usize>], out: &mut Vec<u8>) {
        assert!(
            message.len() <= MESSAGE_BYTES_MAX,
            "{} bytes",
            message.len()
        );
        if self.is_full {
            *self = Self::default();
        }
        put_varint(out, self.numbers.len() as u64);
        let mut done = 0;
        for range in texts {
            let text = &message[range.clone()];
            let known = self.numbers.get(text).copied();
            if known.is_none() && self.bytes + text.len() > TABLE_BYTES_MAX {
                self.is_full = true;
                continue;
            }
            put_block(out, &message[done..range.start]);
            put_varint(out, known.unwrap_or(self.numbers.len()) as u64);
            put_varint(out, text.len() as u64);
            if known.is_none() {
                out.extend_from_slice(text);
                self.numbers.insert(text.into(), self.numbers.len());
                self.bytes += text.len();
            }
            done = range.end;
        }
        put_block(out, &message[done..]);
    }
}

impl<'a> ShortForm<'a> {
    /// Checks all that can be checked without the table.
    ///
    /// # Errors
    /// If the bytes are no short form, or the message would be too long.
    pub fn read(encoded: &'a [u8]) -> Result<Self, Malformed> {
        let (mut len, staying) = (0, Reader::new(encoded).varint("staying texts")? as usize);
        each_piece(encoded, |piece| {
            len += match piece {
                Piece::Bytes(bytes) | Piece::New(bytes) => bytes.len(),
                Piece::Known { len, .. } => len,
            };
            len <= MESSAGE_BYTES_MAX
        })?;
        Ok(Self {
            encoded,
            staying,
            len,
        })
    }

    /// The bytes that were read.
    #[must_use]
    pub fn encoded(&self) -> &'a [u8] {
        self.encoded
    }

    /// Appends the message with zeros in place of known texts, for a reader without the table.
    pub fn outline(&self, out: &mut Vec<u8>) {
        out.reserve(self.len);
        let walked = each_piece(self.encoded, |piece| {
            match piece {
                Piece::Bytes(bytes) | Piece::New(bytes) => out.extend_from_slice(bytes),
                Piece::Known { len, .. } => out.resize(out.len() + len, 0),
            }
            true
        });
        assert!(walked.is_ok(), "a short form was read");
    }
}

impl KeptTexts {
    /// Appends the message of a short form, and keeps its new texts.
    ///
    /// # Errors
    /// If the sender had another table. This one is then useless.
    pub fn expand(&mut self, short: ShortForm<'_>, out: &mut Vec<u8>) -> Result<(), Malformed> {
        if short.staying == 0 {
            *self = Self::default();
        } else if short.staying != self.texts.len() {
            return Err(Reader::new(short.encoded).malformed("staying texts"));
        }
        out.reserve(short.len);
        each_piece(short.encoded, |piece| {
            let bytes = match piece {
                Piece::Bytes(bytes) => Some(bytes),
                Piece::New(text) => self.push(text).then_some(text),
                Piece::Known { number, len } => {
                    Some(&*self.texts[number]).filter(|text| text.len() == len)
                }
            };
            bytes.map(|bytes| out.extend_from_slice(bytes)).is_some()
        })
    }

    /// Adds a text. Returns false if no sender would have.
    #[must_use]
    pub fn push(&mut self, text: &[u8]) -> bool {
        let fits = text.len() >= TEXT_BYTES_MIN && self.bytes + text.len() <= TABLE_BYTES_MAX;
        if fits {
            Arc::make_mut(&mut self.texts).push(text.into());
            (self.bytes, self.hash) = (self.bytes + text.len(), crc32c_from(self.hash, text));
        }
        fits
    }

    /// The texts, by number.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.texts.iter().map(|text| &**text)
    }

    /// Whether the table has no text.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.texts.is_empty()
    }

    /// The checksum of all texts in their order; 0 for none.
    #[must_use]
    pub fn hash(&self) -> u32 {
        self.hash
    }
}

/// Calls `takes` with each piece of a short form. It is an error if that returns false.
fn each_piece<'a>(
    encoded: &'a [u8],
    mut takes: impl FnMut(Piece<'a>) -> bool,
) -> Result<(), Malformed> {
    let mut reader = Reader::new(encoded);
    let mut count = reader.varint("staying texts")?;
    loop {
        if !takes(Piece::Bytes(reader.block("bytes between texts")?)) {
            return Err(reader.malformed("bytes between texts"));
        }
        if reader.is_empty() {
            return Ok(());
        }
        let (number, len) = (
            reader.varint("text")?,
            reader.varint("text length")? as usize,
        );
        let piece = match number == count {
            _ if number > count || count > TABLE_BYTES_MAX as u64 || len > TABLE_BYTES_MAX => None,
            true => Some(Piece::New(reader.take(len, "text")?)),
            false => Some(Piece::Known {
                number: number as usize,
                len,
            }),
        };
        if !piece.is_some_and(&mut takes) {
            return Err(reader.malformed("text"));
        }
        count += u64::from(number == count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Prng;

    /// The short form of these texts, each between two dashes, and the message.
    fn shortened(sent: &mut SentTexts, texts: &[Vec<u8>]) -> (Vec<u8>, Vec<u8>) {
        let (mut message, mut ranges, mut short) = (vec![b'-'], Vec::new(), Vec::new());
        for text in texts {
            ranges.push(message.len()..message.len() + text.len());
            message.extend(text.iter().chain(b"-"));
        }
        sent.shorten(&message, &ranges, &mut short);
        (short, message)
    }

    fn expanded(kept: &mut KeptTexts, short: &[u8]) -> Result<Vec<u8>, Malformed> {
        let mut message = Vec::new();
        kept.expand(ShortForm::read(short)?, &mut message)?;
        Ok(message)
    }

    #[test]
    fn a_text_is_sent_once_in_these_bytes() {
        let (mut sent, text) = (SentTexts::default(), vec![b'x'; 64]);
        let (first, _) = shortened(&mut sent, &[text.clone(), text.clone()]);
        assert_eq!(
            first,
            [b"\0\x01-\0\x40", &text[..], b"\x01-\0\x40\x01-"].concat()
        );
        let (second, _) = shortened(&mut sent, &[text]);
        assert_eq!(second, b"\x01\x01-\0\x40\x01-");
        let mut outline = Vec::new();
        ShortForm::read(&second).unwrap().outline(&mut outline);
        assert_eq!(outline, [&b"-"[..], &[0; 64], b"-"].concat());
        assert!(expanded(&mut KeptTexts::default(), &second).is_err());
    }

    #[test]
    fn the_receiver_follows_a_sender_that_fills_and_drops_its_table() {
        let (mut sent, mut kept) = (SentTexts::default(), KeptTexts::default());
        let (mut prng, mut new_tables) = (Prng::new(1), 0);
        for _ in 0..300 {
            let kinds = (0..prng.below(8)).map(|_| prng.index(14));
            let texts = Vec::from_iter(kinds.map(|kind| vec![kind as u8; 64 + kind * 20_000]));
            let (short, message) = shortened(&mut sent, &texts);
            assert_eq!(expanded(&mut kept, &short), Ok(message));
            assert_eq!(kept.bytes, sent.bytes);
            new_tables += usize::from(short[0] == 0);
        }
        assert!(new_tables > 10, "{new_tables}");
    }

    #[test]
    fn a_short_form_that_would_grow_too_much_is_refused() {
        let mut short = vec![1, 0];
        for _ in 0..5 {
            short.extend([0, 0x80, 0x80, 0x40, 0]);
        }
        assert!(ShortForm::read(&short[..short.len() - 5]).is_ok());
        assert!(ShortForm::read(&short).is_err());
    }
}

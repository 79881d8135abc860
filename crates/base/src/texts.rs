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
//! A sender may reset the table at any time, by sending 0 as the number of texts that stay.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use crate::crc::crc32c_from;
use crate::cursor::{Malformed, Reader, put_block, put_varint};

/// The shortest text, such as a script, that is worth sending only once and then referring to by number.
pub const TEXT_BYTES_MIN: usize = 64;

/// The most bytes in the table of texts that were sent once and can be referred to by number. If it is full,
/// the next message starts a new table. Receivers enforce the limit, so a change needs a new feature level.
pub const TABLE_BYTES_MAX: usize = 1 << 20;

/// The longest message that may omit texts sent earlier. It is limited since the receiver holds the message
/// both short and expanded. All nodes must agree on it, so a change needs a new feature level.
pub const MESSAGE_BYTES_MAX: usize = 4 << 20;

/// The sender's table of the texts that it has sent, and can now refer to by number.
#[derive(Default, Debug)]
pub struct SentTexts {
    numbers: BTreeMap<Box<[u8]>, usize>,
    bytes: usize,
    is_full: bool,
}

/// The receiver's table of the texts that messages may refer to by number. A clone shares the texts.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct KeptTexts {
    texts: Arc<Vec<Arc<[u8]>>>,
    bytes: usize,
    hash: u32,
}

/// A validated message in compressed form: each text that the receiver already has is replaced by a number.
#[derive(Clone, Copy, Debug)]
pub struct ShortForm<'a> {
    encoded: &'a [u8],
    staying: usize,
    /// The length of the expanded message.
    len: usize,
}

enum Fragment<'a> {
    Bytes(&'a [u8]),
    New(&'a [u8]),
    Known { number: usize, len: usize },
}

/// Returns the range that the subslice `part` occupies in `whole`.
#[must_use]
pub fn range_in(whole: &[u8], part: &[u8]) -> Range<usize> {
    let start = part.as_ptr().addr() - whole.as_ptr().addr();
    start..start + part.len()
}

impl SentTexts {
    /// Appends `message` to `out`, with each text that was sent before replaced by its number in this table.
    /// `texts` gives the texts' positions in `message`, ascending. The receiver must get every such message,
    /// in order. If one may have been lost, this table must be dropped.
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
    /// Parses a message in which texts sent earlier are replaced by numbers. The numbers are not looked up.
    ///
    /// # Errors
    /// If the bytes are malformed, or the expanded message would be too long.
    pub fn read(encoded: &'a [u8]) -> Result<Self, Malformed> {
        let (mut len, staying) = (0, Reader::new(encoded).varint("staying texts")? as usize);
        each_fragment(encoded, |fragment| {
            len += match fragment {
                Fragment::Bytes(bytes) | Fragment::New(bytes) => bytes.len(),
                Fragment::Known { len, .. } => len,
            };
            len <= MESSAGE_BYTES_MAX
        })?;
        Ok(Self {
            encoded,
            staying,
            len,
        })
    }

    #[must_use]
    pub fn encoded(&self) -> &'a [u8] {
        self.encoded
    }

    /// Appends the message with each numbered text replaced by zeros, for a caller that lacks the text table.
    pub fn outline(&self, out: &mut Vec<u8>) {
        out.reserve(self.len);
        let walked = each_fragment(self.encoded, |fragment| {
            match fragment {
                Fragment::Bytes(bytes) | Fragment::New(bytes) => out.extend_from_slice(bytes),
                Fragment::Known { len, .. } => out.resize(out.len() + len, 0),
            }
            true
        });
        assert!(walked.is_ok(), "a short form was read");
    }
}

impl KeptTexts {
    /// Appends the message to `out` with its numbered texts restored, and adds its new texts to the table.
    ///
    /// # Errors
    /// If the sender's table differs from this one, which is then useless.
    pub fn expand(&mut self, short: ShortForm<'_>, out: &mut Vec<u8>) -> Result<(), Malformed> {
        if short.staying == 0 {
            *self = Self::default();
        } else if short.staying != self.texts.len() {
            return Err(Reader::new(short.encoded).malformed("staying texts"));
        }
        out.reserve(short.len);
        each_fragment(short.encoded, |fragment| {
            let bytes = match fragment {
                Fragment::Bytes(bytes) => Some(bytes),
                Fragment::New(text) => self.push(text).then_some(text),
                Fragment::Known { number, len } => {
                    Some(&*self.texts[number]).filter(|text| text.len() == len)
                }
            };
            bytes.map(|bytes| out.extend_from_slice(bytes)).is_some()
        })
    }

    /// Adds a text to the table. Returns false if the text is too short or the table is full; a correct
    /// sender causes neither.
    #[must_use]
    pub fn push(&mut self, text: &[u8]) -> bool {
        let fits = text.len() >= TEXT_BYTES_MIN && self.bytes + text.len() <= TABLE_BYTES_MAX;
        if fits {
            Arc::make_mut(&mut self.texts).push(text.into());
            (self.bytes, self.hash) = (self.bytes + text.len(), crc32c_from(self.hash, text));
        }
        fits
    }

    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.texts.iter().map(|text| &**text)
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.texts.is_empty()
    }

    /// Returns the checksum of all texts in their order; 0 for none.
    #[must_use]
    pub fn hash(&self) -> u32 {
        self.hash
    }
}

/// Calls `takes` with each fragment of a shortened message, and fails if it returns false.
fn each_fragment<'a>(
    encoded: &'a [u8],
    mut takes: impl FnMut(Fragment<'a>) -> bool,
) -> Result<(), Malformed> {
    let mut reader = Reader::new(encoded);
    let mut count = reader.varint("staying texts")?;
    loop {
        if !takes(Fragment::Bytes(reader.block("bytes between texts")?)) {
            return Err(reader.malformed("bytes between texts"));
        }
        if reader.is_empty() {
            return Ok(());
        }
        let (number, len) = (
            reader.varint("text")?,
            reader.varint("text length")? as usize,
        );
        let fragment = match number == count {
            _ if number > count || count > TABLE_BYTES_MAX as u64 || len > TABLE_BYTES_MAX => None,
            true => Some(Fragment::New(reader.take(len, "text")?)),
            false => Some(Fragment::Known {
                number: number as usize,
                len,
            }),
        };
        if !fragment.is_some_and(&mut takes) {
            return Err(reader.malformed("text"));
        }
        count += u64::from(number == count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Prng;

    /// Builds a message of these texts, each between two dashes. Returns its short form and the message.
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

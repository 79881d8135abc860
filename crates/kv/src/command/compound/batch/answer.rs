//! The answer to a batch: one bulk string with a result for each member. It is also the batch's receipt, so
//! a front end learns the same stops after a failover.
//!
//! ```text
//! answer:  1 byte, which is 1 if a script has published a message; the results
//! result:  4 bytes, the length of the reply times four plus its kind; the reply in the stored form
//! ```
//!
//! The answer ends early if the replies have grown too large. The remaining members have not run.

use kvorum_resp::Replies;
use kvorum_resp::answer::Elements;

const HEAD_BYTES: usize = 4;

const STOPPED: u32 = 0;
const PLAIN: u32 = 1;
const STORED: u32 = 2;
const LOST: u32 = 3;

/// What has become of one member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Answer<'a> {
    /// The member has had no effect, nor has any later one of its run.
    Stopped,
    /// A reply whose bytes are the same in RESP2 and RESP3.
    Plain(&'a [u8]),
    /// A reply that must be replayed in the client's version.
    Stored(&'a [u8]),
    /// The member has run, and its reply was too long for a receipt.
    Lost,
}

/// Yields the result of each member that has had its turn.
#[derive(Debug)]
pub struct Results<'a> {
    /// True if a script has published, so that the whole answer had to wait for the other nodes.
    pub has_published: bool,
    rest: &'a [u8],
}

#[derive(Debug)]
pub struct Writer {
    bytes: Vec<u8>,
    /// The offset of the last result.
    last: usize,
}

/// The size of a reply as [`Replies::size`] counts it, and whether it was too long to keep.
#[derive(Clone, Copy, Default, Debug)]
pub struct Written {
    pub size: usize,
    pub is_cut: bool,
}

impl Default for Writer {
    fn default() -> Self {
        let mut bytes = Vec::with_capacity(super::BUFFER_BYTES);
        bytes.push(0);
        Self { bytes, last: 1 }
    }
}

impl Writer {
    pub fn note_message(&mut self) {
        self.bytes[0] = 1;
    }

    pub fn push_stop(&mut self) {
        self.last = self.bytes.len();
        self.bytes.extend_from_slice(&STOPPED.to_le_bytes());
    }

    /// Adds the reply that `write` produces. It is lost if the answer would grow beyond `bytes_max`.
    #[inline]
    pub fn push_reply(
        &mut self,
        bytes_max: usize,
        write: impl FnOnce(&mut Replies<'_>),
    ) -> Written {
        self.push_stop();
        let mut replies = Replies::draft(&mut self.bytes, bytes_max);
        write(&mut replies);
        let (size, is_cut) = (replies.size(), replies.is_cut());
        let kind = match replies.is_plain() {
            _ if is_cut => LOST,
            true => PLAIN,
            false => STORED,
        };
        let start = self.last + HEAD_BYTES;
        if is_cut {
            self.bytes.truncate(start);
        }
        let head = ((self.bytes.len() - start) as u32) << 2 | kind;
        self.bytes[self.last..start].copy_from_slice(&head.to_le_bytes());
        Written { size, is_cut }
    }

    /// Removes the last result, whose member was rolled back.
    pub fn take_back(&mut self) {
        self.bytes.truncate(self.last);
    }

    /// Returns true if the last reply is a null.
    #[must_use]
    pub fn ends_with_null(&self) -> bool {
        matches!(&self.bytes[self.last + HEAD_BYTES..], b"_\r\n" | b"*-1\r\n")
    }

    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the answer with [`Answer::Lost`] in place of its last reply.
    #[must_use]
    pub fn without_last(&self) -> Vec<u8> {
        let bytes = [&self.bytes[..self.last], &LOST.to_le_bytes()].concat();
        Self { bytes, last: 0 }.into_reply()
    }

    /// Returns the answer as an encoded bulk string. A large reply is not copied to another buffer.
    #[must_use]
    pub fn into_reply(mut self) -> Vec<u8> {
        let head = format!("${}\r\n", self.bytes.len());
        self.bytes.reserve_exact(head.len() + 2);
        self.bytes.splice(..0, head.bytes());
        self.bytes.extend_from_slice(b"\r\n");
        self.bytes
    }
}

impl<'a> Results<'a> {
    /// Returns `None` if `reply` is an error.
    #[must_use]
    pub fn parse(reply: &'a [u8]) -> Option<Self> {
        let text = (reply.starts_with(b"$")).then(|| Elements::new(reply).text())??;
        let (flag, rest) = text.split_first()?;
        Some(Self {
            has_published: *flag == 1,
            rest,
        })
    }
}

impl<'a> Iterator for Results<'a> {
    type Item = Answer<'a>;

    #[inline]
    fn next(&mut self) -> Option<Answer<'a>> {
        let head = u32::from_le_bytes(self.rest.split_off(..HEAD_BYTES)?.try_into().ok()?);
        Some(
            match (head & 3, self.rest.split_off(..head as usize >> 2)) {
                (STOPPED, _) => Answer::Stopped,
                (PLAIN, Some(reply)) => Answer::Plain(reply),
                (STORED, Some(reply)) => Answer::Stored(reply),
                _ => Answer::Lost,
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_has_these_bytes_and_loses_only_a_long_reply() {
        let mut writer = Writer::default();
        writer.push_reply(100, |replies| replies.ok());
        writer.push_stop();
        writer.push_reply(100, |replies| replies.integer(1));
        writer.take_back();
        let written = writer.push_reply(100, |replies| replies.bulk(&[0; 100]));
        assert_eq!((written.size, written.is_cut), (132, true));
        writer.push_reply(100, |replies| replies.null());
        writer.note_message();
        let (short, whole) = (writer.without_last(), writer.into_reply());
        assert_eq!(
            whole,
            b"$25\r\n\x01\x15\0\0\0+OK\r\n\0\0\0\0\x03\0\0\0\x0e\0\0\0_\r\n\r\n"
        );
        let first = [Answer::Plain(b"+OK\r\n"), Answer::Stopped, Answer::Lost];
        for (reply, last) in [(whole, Answer::Stored(b"_\r\n")), (short, Answer::Lost)] {
            let answers = Results::parse(&reply).unwrap();
            assert!(answers.has_published && answers.eq(first.into_iter().chain([last])));
        }
        assert!(Results::parse(b"-ERR no\r\n").is_none());
    }
}

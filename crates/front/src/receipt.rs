//! Receipts: how a front end learns the outcome of a write whose answer is lost.
//!
//! 1. Each node tells its front end and its links which groups it leads ([`Led`]).
//! 2. A write carries a [`ReceiptId`], which names one group and term. It runs there or not at all.
//! 3. Every replica that applies the write keeps its reply under that id, until a later id releases it.
//! 4. If the link breaks or the group has a higher term, the front end puts a [`Question`] to that group.
//! 5. The [`Verdict`] is the reply, or that the write has not run and never will, or that nobody knows.
//!
//! `router/doubts.rs` has the front end's part, and `group/receipts.rs` of the crate `node` the replicas'.
//!
//! An id has the same bytes on a link and in a log: 255, 254, the sender (8 bytes), then as varints the
//! number, its distance from the oldest, the group and the term. A question is 255, 253, an id, and the index
//! as a varint. No command begins with either pair.

use std::sync::Arc;

use kvorum_base::cursor::put_varint;
use kvorum_base::{GroupId, Index, Reader, SlotSet, Term};
use kvorum_resp::{Replies, replay};

const ID_MARK: [u8; 2] = [255, 254];
const QUESTION_MARK: [u8; 2] = [255, 253];

/// One term of a group's primary. The default, with term 0, stands for none.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Leadership {
    /// The group.
    pub group: GroupId,
    /// The term.
    pub term: Term,
    /// The end of the primary's log when it said so. A write that is sent later lies behind this index.
    pub index: Index,
}

/// A group that a node leads.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Led {
    /// The group and its term.
    pub leadership: Leadership,
    /// The slots that it serves.
    pub slots: Arc<SlotSet>,
}

/// Names one attempt of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReceiptId {
    /// The front end: see [`crate::Config::incarnation`].
    pub sender: u64,
    /// Counts the sender's attempts at this group.
    pub number: u64,
    /// The sender needs no receipt of this group with a lower number.
    pub oldest: u64,
    /// The only group that may run the write.
    pub group: GroupId,
    /// The only term in which it may.
    pub term: Term,
}

/// Asks a group what became of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Question {
    /// The write.
    pub id: ReceiptId,
    /// See [`Leadership::index`].
    pub behind: Index,
}

/// The answer to a [`Question`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict<'a> {
    /// The write has run, with this reply.
    Ran(&'a [u8]),
    /// It has not run, and never will.
    NotRun,
    /// It may have run, but its receipt is gone.
    Gone,
}

impl Leadership {
    pub(crate) fn is_some(self) -> bool {
        self.term != Term::ZERO
    }

    /// Three numbers with spaces between them.
    pub(crate) fn text(self) -> String {
        format!("{} {} {}", self.group.0, self.term.0, self.index.0)
    }

    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let mut numbers = str::from_utf8(text).ok()?.split(' ');
        let mut next = || numbers.next()?.parse().ok();
        Some(Self {
            group: GroupId(next()?),
            term: Term(next()?),
            index: Index(next()?),
        })
    }
}

impl ReceiptId {
    /// Appends its bytes.
    pub fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&ID_MARK);
        out.extend_from_slice(&self.sender.to_le_bytes());
        for number in [
            self.number,
            self.number - self.oldest,
            self.group.0,
            self.term.0,
        ] {
            put_varint(out, number);
        }
    }

    /// The id that these bytes begin with, if any, and the other bytes.
    #[must_use]
    #[inline]
    pub fn split(bytes: &[u8]) -> (Option<Self>, &[u8]) {
        match bytes.strip_prefix(&ID_MARK).and_then(Self::read) {
            Some((id, rest)) => (Some(id), rest),
            None => (None, bytes),
        }
    }

    fn read(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let mut reader = Reader::new(bytes);
        let sender = reader.u64("sender").ok()?;
        let mut next = || reader.varint("receipt").ok();
        let number = next()?;
        let oldest = number.checked_sub(next()?)?;
        let (group, term) = (GroupId(next()?), Term(next()?));
        Some((
            Self {
                sender,
                number,
                oldest,
                group,
                term,
            },
            reader.rest(),
        ))
    }
}

impl Question {
    /// Its bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = QUESTION_MARK.to_vec();
        self.id.put(&mut bytes);
        put_varint(&mut bytes, self.behind.0);
        bytes
    }

    /// `None` if the bytes are anything else.
    #[must_use]
    #[inline]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (id, rest) = ReceiptId::split(bytes.strip_prefix(&QUESTION_MARK)?);
        let mut reader = Reader::new(rest);
        let behind = Index(reader.varint("index").ok()?);
        reader.is_empty().then_some(Self { id: id?, behind })
    }
}

impl<'a> Verdict<'a> {
    /// Writes it as a reply. That of [`Self::Ran`] is in the stored form.
    pub fn tell(self, replies: &mut Replies<'_>) {
        match self {
            Self::Ran(stored) => {
                replies.array(1);
                replay(stored, replies);
            }
            Self::NotRun => replies.integer(0),
            Self::Gone => replies.integer(-1),
        }
    }

    pub(crate) fn parse(reply: &'a [u8]) -> Option<Self> {
        match reply {
            b":0\r\n" => Some(Self::NotRun),
            b":-1\r\n" => Some(Self::Gone),
            _ => reply.strip_prefix(b"*1\r\n").map(Self::Ran),
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_base::Prng;

    use super::*;

    const ID: ReceiptId = ReceiptId {
        sender: 0x0102,
        number: 300,
        oldest: 298,
        group: GroupId(3),
        term: Term(7),
    };
    const BYTES: [u8; 18] = [
        255, 253, 255, 254, 2, 1, 0, 0, 0, 0, 0, 0, 172, 2, 2, 3, 7, 9,
    ];

    #[test]
    fn ids_and_questions_have_these_bytes() {
        let question = Question {
            id: ID,
            behind: Index(9),
        };
        assert_eq!(question.encode(), BYTES);
        assert_eq!(Question::decode(&BYTES), Some(question));
        assert_eq!(ReceiptId::split(&BYTES[2..]), (Some(ID), &[9][..]));
        assert_eq!(ReceiptId::split(b"SET"), (None, &b"SET"[..]));
    }

    #[test]
    fn damaged_bytes_are_refused_or_read_as_they_are() {
        assert!((0..BYTES.len()).all(|end| Question::decode(&BYTES[..end]).is_none()));
        let mut prng = Prng::new(1);
        for _ in 0..20_000 {
            let mut bytes = BYTES;
            (0..2).for_each(|_| bytes[prng.index(BYTES.len())] = prng.next_u64() as u8);
            assert!(Question::decode(&bytes).is_none_or(|question| question.encode() == bytes));
        }
    }
}

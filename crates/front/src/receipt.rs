//! Receipts: how a front end learns the outcome of a write whose answer is lost.
//!
//! 1. Each node reports to its front end and its links which groups it leads ([`Led`]).
//! 2. A write carries a [`ReceiptId`], which names one group and term. It runs there or not at all.
//! 3. Every replica that applies the write keeps its reply under that id, until a later id releases it.
//! 4. If the link breaks or the group has a higher term, the front end sends a [`Question`] to that group.
//! 5. The [`Verdict`] is the reply, or that the write has not run and never will, or that nobody knows.
//!
//! `dispatch/lost_answers.rs` has the front end's part, and `requests/receipts.rs` of the crate `node` the
//! replicas'.
//!
//! Step 1 gives a front end the term before it sends, and announces a new primary immediately. A write to a
//! group in the same process has an id too: that replica may be removed, or skip the write with a snapshot.

use std::sync::Arc;

pub use kvorum_base::receipt::{Question, ReceiptId};
use kvorum_base::{GroupId, Index, SlotSet, Term};
use kvorum_resp::{Replies, replay};

/// Identifies a Raft group's primary by its term. The default, with term 0, means no known primary.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Leadership {
    pub group: GroupId,
    pub term: Term,
    /// The primary's last log index when it reported this. A write that is sent later gets a higher index.
    pub index: Index,
}

/// A Raft group of which a node is the primary.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Led {
    pub leadership: Leadership,
    pub slots: Arc<SlotSet>,
    /// The runs of slots that a burst over shards should leave out for now: those that are about to move,
    /// or all while a long step stalls the shard. They would hold up the burst's other commands.
    pub avoided: Vec<(u16, u16)>,
}

/// A shard's answer to a [`Question`]: whether a write whose reply was lost has run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict<'a> {
    /// The write has run, with this reply.
    Ran(&'a [u8]),
    /// The write has not run, and never will.
    NotRun,
    /// The write may have run, but the shard no longer has its stored reply.
    Gone,
}

impl Leadership {
    pub(crate) fn is_some(self) -> bool {
        self.term != Term::ZERO
    }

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

impl<'a> Verdict<'a> {
    /// Encodes this verdict as a RESP reply. The bytes in [`Self::Ran`] must be in the stored-reply format.
    pub fn write_reply(self, replies: &mut Replies<'_>) {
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

//! Session rows, which store replies so that a retried command runs only once.
//!
//! A session is an id and an expiry time, both in its token, so every shard can validate it locally. A row
//! belongs to (slot, session): it is stored, migrated and hashed with its slot. It holds the largest sequence
//! number seen there and the replies of the last [`SESSION_WINDOW`] numbers, each with a hash of the command
//! that it answered.
//!
//! Why only expiry may drop a row:
//! 1. a client sends command 7, it is executed, the reply is lost;
//! 2. the row is evicted to save memory;
//! 3. the client retries command 7, no row is found, and it is executed again.
//!
//! Why the window bounds a row: a session has at most [`SESSION_WINDOW`] requests outstanding over
//! all slots, so sequence number q says that q - 32 and all below were answered. A number at or
//! below that edge is refused, never executed: its answer is forgotten, but it was given.
//!
//! Reads are not recorded, since repeating one is harmless.

use std::cmp::Ordering;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::{SessionId, Slot, UnixMillis};

use super::NotRun;
use crate::hash::{self, Weight};
use crate::limits::{ROW_OVERHEAD_BYTES, SESSION_WINDOW};
use crate::storage::Compared;

/// The reply to one command of a client session, stored for retries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Recorded {
    /// The command's sequence number within its client session, starting at 1.
    pub sequence: u64,
    /// The hash of the command, to detect a different command that reuses the sequence number.
    pub command_hash: u64,
    pub reply: Bytes,
}

/// The recent replies of a session in one slot. Invariants: `replies` is sorted by sequence number, ends
/// with `last_sequence`, and holds no number at or below `last_sequence - SESSION_WINDOW`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SessionRow {
    pub session: SessionId,
    pub end: UnixMillis,
    /// The largest sequence number seen in this slot.
    pub last_sequence: u64,
    /// The replies that a retry may still need.
    pub replies: Vec<Recorded>,
}

/// A client session's token, written as `<session id>-<expiry time in ms>`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Token {
    pub session: SessionId,
    /// The session's expiry time, by the logged clock of the shard that receives the request.
    pub end: UnixMillis,
}

impl Token {
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        let dash = text.iter().position(|&byte| byte == b'-')?;
        let number = |text: &[u8]| {
            kvorum_resp::number::parse_integer(text).and_then(|number| u64::try_from(number).ok())
        };
        Some(Self {
            session: SessionId(number(&text[..dash])?),
            end: UnixMillis(number(&text[dash + 1..])?),
        })
    }
}

impl std::fmt::Display for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.session, self.end)
    }
}

impl SessionRow {
    pub(crate) fn new(token: Token) -> Self {
        Self {
            session: token.session,
            end: token.end,
            last_sequence: 0,
            replies: Vec::new(),
        }
    }

    pub(crate) fn judge(&self, sequence: u64, command_hash: u64) -> Result<(), NotRun> {
        match self.index(sequence) {
            Ok(index) if self.replies[index].command_hash == command_hash => {
                Err(NotRun::Answered(self.replies[index].reply.clone()))
            }
            Ok(_) => Err(NotRun::OtherCommand),
            Err(_) if sequence <= self.edge() => Err(NotRun::Forgotten),
            Err(_) => Ok(()),
        }
    }

    /// Records a new reply. Returns the older replies that no retry can ask for any more.
    pub(crate) fn record(&mut self, recorded: Recorded) -> Vec<Recorded> {
        let Err(index) = self.index(recorded.sequence) else {
            panic!("sequence number {} is answered twice", recorded.sequence);
        };
        self.last_sequence = self.last_sequence.max(recorded.sequence);
        self.replies.insert(index, recorded);
        let edge = self.edge();
        let kept_from = self
            .replies
            .partition_point(|recorded| recorded.sequence <= edge);
        self.replies.drain(..kept_from).collect()
    }

    /// Returns a copy of this session record with the stored replies of `other` added; `None` if none is new.
    pub(crate) fn with_replies_of(&self, other: &Self) -> Option<Self> {
        let mut merged: Option<Self> = None;
        for reply in other.replies.iter().filter(|_| other.end == self.end) {
            let row = merged.as_ref().unwrap_or(self);
            if row.index(reply.sequence).is_err() && reply.sequence > row.edge() {
                merged
                    .get_or_insert_with(|| self.clone())
                    .record(reply.clone());
            }
        }
        merged
    }

    pub(crate) fn weight(&self, slot: Slot) -> Weight {
        self.replies
            .iter()
            .map(|recorded| self.reply_weight(slot, recorded))
            .fold(self.head_weight(slot), Weight::plus)
    }

    /// Returns the hash and size of this session record, not counting its stored replies.
    pub(crate) fn head_weight(&self, slot: Slot) -> Weight {
        Weight::of(
            hash::numbers([
                u64::from(slot.get()),
                self.session.get(),
                self.end.get(),
                self.last_sequence,
            ]),
            ROW_OVERHEAD_BYTES,
        )
    }

    /// Returns the hash and size that the reply `recorded` adds to this session record, once stored in it.
    pub(crate) fn reply_weight(&self, slot: Slot, recorded: &Recorded) -> Weight {
        let Recorded {
            sequence,
            command_hash,
            reply,
        } = recorded;
        Weight::of(
            hash::numbers([
                u64::from(slot.get()),
                self.session.get(),
                *sequence,
                *command_hash,
                hash::value(reply),
            ]),
            ROW_OVERHEAD_BYTES + reply.len() as u64,
        )
    }

    pub(crate) fn is_valid(&self) -> bool {
        let sorted = (self.replies).is_sorted_by(|one, next| one.sequence < next.sequence);
        let first = self.replies.first().map_or(0, |first| first.sequence);
        let last = self.replies.last().map_or(0, |last| last.sequence);
        sorted && last == self.last_sequence && last > 0 && first > self.edge()
    }

    /// Validates an untrusted session record: its invariants hold, and its stored replies are well-formed.
    pub(crate) fn is_holdable(&self) -> bool {
        let is_reply = |one: &Recorded| kvorum_resp::check_stored(&one.reply).is_ok();
        self.is_valid() && self.replies.iter().all(is_reply)
    }

    fn index(&self, sequence: u64) -> Result<usize, usize> {
        self.replies
            .binary_search_by_key(&sequence, |recorded| recorded.sequence)
    }

    fn edge(&self) -> u64 {
        self.last_sequence.saturating_sub(SESSION_WINDOW)
    }
}

impl Compared for Arc<SessionRow> {
    fn order(&self, other: &Self) -> Ordering {
        self.session.cmp(&other.session)
    }

    fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(self, other) || **self == **other
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn record(row: &mut SessionRow, sequence: u64) {
        assert_matches!(row.judge(sequence, sequence), Ok(()));
        row.record(Recorded {
            sequence,
            command_hash: sequence,
            reply: Bytes::from(format!(":{sequence}\r\n")),
        });
    }

    #[test]
    fn the_window_slides() {
        let mut row = SessionRow::new(Token::parse(b"7-1000").expect("a token"));
        for sequence in [2, 1, 40, 10] {
            record(&mut row, sequence);
        }
        assert!(row.is_valid());
        assert_matches!(row.judge(2, 2), Err(NotRun::Forgotten));
        assert_matches!(row.judge(8, 8), Err(NotRun::Forgotten));
        assert_matches!(row.judge(9, 9), Ok(()));
        assert_matches!(row.judge(10, 10), Err(NotRun::Answered(reply)) if reply == ":10\r\n");
        assert_matches!(row.judge(10, 11), Err(NotRun::OtherCommand));
        assert_eq!(row.replies.len(), 2);
    }

    #[test]
    fn tokens() {
        let token = Token::parse(b"12-345").expect("a token");
        assert_eq!((token.session, token.end), (SessionId(12), UnixMillis(345)));
        assert_eq!(token.to_string(), "12-345");
        for bad in ["", "-", "1-", "-1", "1", "1-2-3", "01-2", "a-b", "1--2"] {
            assert_eq!(Token::parse(bad.as_bytes()), None, "{bad:?}");
        }
    }
}

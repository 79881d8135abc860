//! The id of a write, and the query for its outcome. Front ends encode them, and shards decode them.
//!
//! An id has the same bytes on a link and in a log: 255, 254, the sender (8 bytes), then as varints the
//! number, its distance from the oldest, the group and the term. A question is 255, 253, an id, and the index
//! as a varint. No command begins with either pair.

use crate::cursor::put_varint;
use crate::{GroupId, Index, Reader, Term};

const ID_MARK: [u8; 2] = [255, 254];
const QUESTION_MARK: [u8; 2] = [255, 253];

/// The id of one attempt of a write. Replicas keep the write's reply (its receipt) under this id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReceiptId {
    /// The id of the process that sent the write for a client. It changes with each restart.
    pub sender: u64,
    /// The sequence number among the writes that this sender has sent to this group.
    pub number: u64,
    /// The lowest `number` whose stored reply the sender may still ask for. The group may drop older replies.
    pub oldest: u64,
    /// The only group that may run the write.
    pub group: GroupId,
    /// The only term in which the write may run.
    pub term: Term,
}

/// A query to a group for the outcome of a write, from a sender that has not received the reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Question {
    pub id: ReceiptId,
    /// A log index from before the write was sent. If the write is in the log, its index is higher.
    pub behind: Index,
}

impl ReceiptId {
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

    /// Splits `bytes` into a leading `ReceiptId`, if there is one, and the rest.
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
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = QUESTION_MARK.to_vec();
        self.id.put(&mut bytes);
        put_varint(&mut bytes, self.behind.0);
        bytes
    }

    /// Decodes a question; `None` if the bytes are anything else.
    #[must_use]
    #[inline]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (id, rest) = ReceiptId::split(bytes.strip_prefix(&QUESTION_MARK)?);
        let mut reader = Reader::new(rest);
        let behind = Index(reader.varint("index").ok()?);
        reader.is_empty().then_some(Self { id: id?, behind })
    }
}

//! Replies that are buffered before they are sent.

use kvorum_resp::Replies;
use kvorum_resp::limits::REPLY_BYTES_MAX;

use crate::limits::RECEIPT_REPLY_BYTES_MAX;

/// The lowest size limit that a reply buffer may have. For a cross-shard pipeline, half is for this shard's
/// replies, and half for those that other shards have computed.
const DRAFT_BYTES_MIN: usize = 32 << 20;

/// A reply held in a buffer, since its command may be rolled back, or replicas keep it in case of a failover.
#[derive(Clone, Debug)]
pub struct Draft {
    /// The reply in its stored encoding, from which RESP2 or RESP3 is produced.
    pub stored: Vec<u8>,
    /// True if the reply was too long to keep, and is truncated.
    pub is_cut: bool,
    /// True if the reply was truncated for exceeding `REPLY_BYTES_MAX`, and not for lack of free memory.
    pub is_too_long: bool,
    /// True if the bytes are the same in RESP2 and RESP3.
    pub is_plain: bool,
}

impl Draft {
    /// Buffers the reply that `write` produces, and truncates it a little beyond `room` bytes. The command is
    /// rolled back once its reply is estimated to reach `room`; the margin covers an estimate that is too
    /// low.
    pub fn of(room: Option<usize>, write: impl FnOnce(&mut Replies<'_>)) -> Self {
        Self::within(
            room.map_or(REPLY_BYTES_MAX, |room| {
                (room + room / 256).max(DRAFT_BYTES_MIN)
            }),
            write,
        )
    }

    /// Buffers a reply that no local client awaits, to be stored so that it can be fetched after a failover.
    pub fn for_receipt(write: impl FnOnce(&mut Replies<'_>)) -> Self {
        Self::within(RECEIPT_REPLY_BYTES_MAX, write)
    }

    pub(crate) fn within(bytes_max: usize, write: impl FnOnce(&mut Replies<'_>)) -> Self {
        let mut stored = Vec::new();
        let mut replies = Replies::draft(&mut stored, bytes_max);
        write(&mut replies);
        Self {
            is_cut: replies.is_cut(),
            is_too_long: replies.size() > REPLY_BYTES_MAX,
            is_plain: replies.is_plain(),
            stored,
        }
    }
}

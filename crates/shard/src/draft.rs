//! Replies that are buffered before they are sent.

use kvorum_resp::Replies;
use kvorum_resp::limits::REPLY_BYTES_MAX;

use crate::limits::RECEIPT_REPLY_BYTES_MAX;

/// The minimum size limit of a reply buffer. A cross-shard pipeline can use half of it for this shard's
/// replies, and half for the replies that other shards have computed.
const DRAFT_BYTES_MIN: usize = 32 << 20;

/// A buffered reply. It is held back because its command may be rolled back, or because replicas store it for
/// the sender to fetch after a failover.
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
    /// Buffers the reply that `write` produces. A command is rolled back once its reply's estimated size
    /// reaches `room` bytes. The estimate may be too low, so the buffer truncates the reply only a little
    /// beyond `room`.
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

//! Replies that are kept before they are sent.

use kvorum_resp::Replies;
use kvorum_resp::limits::REPLY_BYTES_MAX;

use crate::limits::RECEIPT_REPLY_BYTES_MAX;

/// The room of a burst, and as much for the replies of its trials, which no guard sees.
const DRAFT_BYTES_MIN: usize = 32 << 20;

/// A reply that is not sent at once: its step may be taken back, or it is kept as a receipt.
#[derive(Clone, Debug)]
pub struct Draft {
    /// The reply in the stored form.
    pub stored: Vec<u8>,
    /// The reply was too long to keep.
    pub is_cut: bool,
    /// It has passed the limit of all replies, and not only that of free memory.
    pub is_too_long: bool,
    /// The bytes are the same in RESP2 and RESP3.
    pub is_plain: bool,
}

impl Draft {
    /// Records the reply that `write` produces. `room` is the reply limit of a guard, which stops the step
    /// before the draft is truncated. The guard only estimates the length, so the draft gets a little more.
    pub fn of(room: Option<usize>, write: impl FnOnce(&mut Replies<'_>)) -> Self {
        Self::within(
            room.map_or(REPLY_BYTES_MAX, |room| {
                (room + room / 256).max(DRAFT_BYTES_MIN)
            }),
            write,
        )
    }

    /// Records a reply that only a receipt needs, since no local client awaits it.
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

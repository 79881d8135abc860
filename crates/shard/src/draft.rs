//! Replies that are kept before they are sent.

use kvorum_resp::Replies;
use kvorum_resp::limits::REPLY_BYTES_MAX;

use crate::limits::RECEIPT_REPLY_BYTES_MAX;

/// Extra room for the replies of a burst's trials, which no guard sees.
const DRAFT_SPARE_BYTES: usize = 16 << 20;

/// A reply that is not sent at once: its step may be taken back, or it is kept as a receipt.
#[derive(Debug)]
pub struct Draft {
    /// The reply in the stored form.
    pub stored: Vec<u8>,
    /// The reply was too long to keep.
    pub is_cut: bool,
    /// The bytes are the same in RESP2 and RESP3.
    pub is_plain: bool,
}

impl Draft {
    /// Records the reply that `write` produces. `room` is the reply limit of a guard, which stops the step
    /// before the draft is truncated.
    pub fn of(room: Option<usize>, write: impl FnOnce(&mut Replies<'_>)) -> Self {
        Self::within(
            room.map_or(REPLY_BYTES_MAX, |room| room + DRAFT_SPARE_BYTES),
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
            is_plain: replies.is_plain(),
            stored,
        }
    }
}

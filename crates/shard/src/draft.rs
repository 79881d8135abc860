//! Replies that are buffered before they are sent.

use std::ops::Deref;

use kvorum_kv::Keyspace;
use kvorum_resp::Replies;
use kvorum_resp::limits::REPLY_BYTES_MAX;

use crate::limits::{INLINE_DRAFT_BYTES_MAX, RECEIPT_REPLY_BYTES_MAX};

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

    /// As [`Self::of`], for the request that runs under `keyspace`'s limits. If that runs on the event loop
    /// and its reply is long, it is stopped, to be rerun on another thread.
    pub(crate) fn of_request<K: Deref<Target = Keyspace>>(
        mut keyspace: K,
        room: Option<usize>,
        write: impl FnOnce(&mut K, &mut Replies<'_>),
    ) -> Self {
        if !keyspace.guard().is_inline() {
            return Self::of(room, |replies| write(&mut keyspace, replies));
        }
        let draft = Self::within(INLINE_DRAFT_BYTES_MAX, |replies| {
            write(&mut keyspace, replies);
        });
        if draft.is_cut {
            keyspace.guard().leave_event_loop();
        }
        draft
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

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use kvorum_kv::{Pace, TakenBack, Terms};

    use super::*;

    #[test]
    fn the_event_loop_buffers_little_of_a_long_reply() {
        let (keyspace, value) = (Keyspace::new([0; 16]), vec![0; 1 << 20]);
        let run = |pace, count| {
            let terms = Terms {
                reach: None,
                pace: Some(pace),
                is_awaited: true,
            };
            let mut mebibytes = 0;
            let end = keyspace.read_step(terms, || {
                let draft = Draft::of_request(&keyspace, keyspace.reply_room(1), |_, replies| {
                    replies.array(count);
                    (0..count).for_each(|_| replies.bulk(&value));
                });
                mebibytes = draft.stored.len() >> 20;
            });
            (end, mebibytes)
        };
        assert_matches!(run(Pace::Inline(1_000), 7), (Ok(()), 7));
        assert_matches!(run(Pace::Inline(1_000), 40), (Err(TakenBack::Long), 7));
        assert_matches!(run(Pace::Long, 40), (Ok(()), 40));
    }
}

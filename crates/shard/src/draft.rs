//! Replies that are buffered before they are sent.

use std::ops::Deref;

use kvorum_kv::Keyspace;
use kvorum_resp::Replies;
use kvorum_resp::limits::{REPLY_BYTES_MAX, REPLY_LACKS_MEMORY, REPLY_TOO_LONG};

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
    /// If the reply was too long to keep, and is truncated: the error that replaces it.
    pub cut: Option<&'static str>,
    /// True if the bytes are the same in RESP2 and RESP3.
    pub is_plain: bool,
}

impl Draft {
    /// Buffers the reply that `write` produces, if it fits about `room` bytes.
    pub fn of(room: Option<usize>, write: impl FnOnce(&mut Replies<'_>)) -> Self {
        Self::within(Self::bytes_max(room, 0), write)
    }

    /// Returns the size limit of a buffer that holds `used` bytes before a reply. A command is rolled back
    /// once its reply's estimated size reaches `room` bytes. The estimate may be too low, so the buffer
    /// truncates the reply only a little beyond `room`.
    #[inline]
    pub(crate) fn bytes_max(room: Option<usize>, used: usize) -> usize {
        room.map_or(REPLY_BYTES_MAX, |room| {
            used + (room + room / 256).max(DRAFT_BYTES_MIN)
        })
    }

    pub(crate) fn of_plain(stored: Vec<u8>) -> Self {
        Self {
            stored,
            cut: None,
            is_plain: true,
        }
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
        if draft.cut.is_some() {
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
            cut: replies.is_cut().then(|| text_of_cut(replies.size())),
            is_plain: replies.is_plain(),
            stored,
        }
    }
}

/// Returns the room for the running request's reply. The primary wrote a limit into the entry, but other
/// clients' unread replies may have used up that memory on this node.
#[inline]
pub(crate) fn room_now(keyspace: &Keyspace) -> Option<usize> {
    let free = keyspace.own_headroom().reply_bytes;
    (keyspace.reply_room(1)).map(|room| (room as u64).min(free) as usize)
}

/// Returns the error that replaces a truncated reply of this size.
pub(crate) fn text_of_cut(size: usize) -> &'static str {
    match size > REPLY_BYTES_MAX {
        true => REPLY_TOO_LONG,
        false => REPLY_LACKS_MEMORY,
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

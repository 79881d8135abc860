//! Writes one message to the subscribers of one channel or pattern.
//!
//! Subscribers that do not read would each keep a copy of every message, up to their output limit. So those
//! that lag behind share one encoding of it.
//!
//! A keyspace event names a key, so it goes only to users who may read that key.

use bytes::Bytes;
use kvorum_base::ConnId;
use kvorum_resp::{OutBuf, Replies, SHARED_BYTES_MIN, Version};

use super::is_of_sentinel;
use super::listeners::Message;
use crate::context::Context;
use crate::limits::{
    COPIED_MESSAGE_BYTES_MAX, COPIED_OUTPUT_BYTES_MAX, MESSAGE_BYTES_PER_STEP,
    MESSAGE_STEPS_PER_RECEIVER,
};

fn may_read(cx: &Context, conn: ConnId, key: &[u8]) -> bool {
    let user = (cx.clients.get(conn)).and_then(|client| client.restricted.as_ref());
    user.is_none_or(|user| user.permissions.may_read(key))
}

/// Sends a message to these subscribers. Returns the work done, which counts against the event loop's budget.
/// `receivers` counts the message's receivers over all channels and patterns.
pub(super) fn notify(
    cx: &mut Context,
    message: &Message,
    pattern: Option<&[u8]>,
    subscribers: impl ExactSizeIterator<Item = ConnId>,
    receivers: impl FnOnce() -> usize,
) -> u64 {
    let (count, bytes) = (
        subscribers.len(),
        message.channel.len() + message.text.len(),
    );
    // Encode a mid-sized message once, for all subscribers to share. `Replies` shares long ones anyway.
    let is_shared = count > 1 && (COPIED_MESSAGE_BYTES_MAX..SHARED_BYTES_MIN).contains(&bytes);
    let long_bytes = [&message.channel, &message.text].map(Bytes::len);
    let long_bytes = (long_bytes.iter()).filter(|bytes| **bytes >= SHARED_BYTES_MIN);
    let share = match long_bytes.sum::<usize>() {
        0 => 0,
        bytes => bytes / receivers().max(1),
    };
    let mut encodings: [Option<Bytes>; 2] = [None, None];
    let key = message.key_of_event();
    for conn in subscribers {
        if is_of_sentinel(cx, conn) || key.is_some_and(|key| !may_read(cx, conn, key)) {
            continue;
        }
        let lags = is_shared
            && (cx.clients.get(conn))
                .is_some_and(|client| client.connection.output_bytes() > COPIED_OUTPUT_BYTES_MAX);
        cx.clients.notice(conn, |replies| {
            if !lags {
                message.write_reply(pattern, replies);
                return replies.hold_shared(share);
            }
            let version = replies.version();
            let encoded =
                encodings[usize::from(version == Version::Resp3)].get_or_insert_with(|| {
                    let mut out = OutBuf::new();
                    message.write_reply(pattern, &mut Replies::client(&mut out, version));
                    out.to_vec().into()
                });
            replies.adopt(encoded, encoded.len() / count);
        });
    }
    count as u64 * (MESSAGE_STEPS_PER_RECEIVER + (bytes / MESSAGE_BYTES_PER_STEP) as u64)
}

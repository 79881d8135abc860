//! The memory that this process has free for replies.
//!
//! A request of a few bytes can ask for gigabytes. So a reply may take only the process's
//! [headroom](kvorum_kv::Headroom), less what the output of all clients and the unfinished replies on links
//! hold already. Values that a reply shares with the keyspace are free.
//!
//! A reply that does not fit is replaced by an error. That would come too late for a write. So a front end
//! with little memory reports it over its links, and the primary logs the write with the lowest such limit.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::ConnId;
use kvorum_kv::command::table;
use kvorum_kv::limits::HEADROOM_BYTES_MIN;

use super::Clients;
use crate::limits::{GATHERED_BYTES_MAX, HOLDER_BYTES_MIN, SHORT_REPLY_BYTES, SMALL_READ_BYTES};
use crate::request::RequestId;

/// The free memory for replies that each front end has reported over its link.
pub type LinkHeadrooms = Arc<BTreeMap<ConnId, u64>>;

#[derive(Default, Debug)]
pub(crate) struct ReplyMemory {
    /// The memory that this process has free for replies; `None` for no limit.
    pub(crate) headroom: Option<usize>,
    /// The operator's `request-reply-limit`, if set. A reply up to this size is allowed without free memory.
    pub(crate) granted: usize,
    pub(crate) of_links: LinkHeadrooms,
    /// The clients whose output may hold more than [`HOLDER_BYTES_MIN`].
    holders: BTreeSet<ConnId>,
    /// The memory of the output of all `holders`, cached for this event-loop iteration.
    held: Cell<Option<usize>>,
    /// The bytes of the long replies that are being received from other nodes, or passed on to their clients.
    pub(crate) passing_bytes: usize,
    /// The bytes of the long replies that are on their way to front threads.
    pub(crate) mailed_bytes: usize,
    /// A long reply from another node, while it is handed to a client, whose output can share this buffer.
    pub(crate) passing: Bytes,
}

impl Clients {
    /// Returns the memory that further replies may take.
    #[inline]
    pub(crate) fn reply_room(&self) -> usize {
        let memory = &self.memory;
        let taken = match memory.holders.is_empty() {
            true => memory.passing_bytes,
            false => memory.passing_bytes + self.held_bytes(),
        };
        let taken = taken + memory.mailed_bytes + self.elsewhere.held_bytes;
        let free = (memory.headroom).map_or(usize::MAX, |bytes| bytes.saturating_sub(taken));
        free.max(memory.granted)
    }

    /// Returns half the free memory, ignoring unsent replies. This is the limit for data that will be copied.
    pub(crate) fn half_of_headroom(&self) -> usize {
        (self.memory.headroom).map_or(usize::MAX, |bytes| bytes / 2)
    }

    pub(super) fn held_bytes(&self) -> usize {
        let holders = (self.memory.holders.iter()).filter_map(|conn| self.get(*conn));
        let count = || holders.map(|client| client.connection.held_bytes()).sum();
        let bytes = self.memory.held.get().unwrap_or_else(count);
        self.memory.held.set(Some(bytes));
        bytes
    }

    /// Returns the size limit of one request's reply. Even if no memory is free, the limit has a minimum.
    /// That is higher for a write than for a read, since dropping a pop's reply would lose the popped
    /// elements.
    #[inline]
    pub(crate) fn room_for(&self, request_id: RequestId) -> usize {
        let (room, least) = (self.reply_room(), HEADROOM_BYTES_MIN as usize);
        room.max(match room < least {
            true if table::numbered(request_id.stamp.command)
                .is_some_and(|spec| spec.is_read()) =>
            {
                let held = self
                    .get(request_id.conn)
                    .map_or(0, |client| client.connection.held_bytes());
                SMALL_READ_BYTES.saturating_sub(held).max(SHORT_REPLY_BYTES)
            }
            _ => least,
        })
    }

    /// Returns true if `bytes` of partial replies may be buffered for merging, which copies them once more.
    pub(crate) fn may_gather(&self, bytes: usize) -> bool {
        bytes <= SMALL_READ_BYTES || bytes <= GATHERED_BYTES_MAX.min(self.reply_room() / 2)
    }

    /// Records that a client's output buffer has grown by `added` bytes, and now takes `held` bytes.
    #[inline]
    pub(super) fn note_output(&mut self, conn: ConnId, held: usize, added: usize) {
        if held > HOLDER_BYTES_MIN {
            let memory = &mut self.memory;
            let added = if memory.holders.insert(conn) {
                held
            } else {
                added
            };
            memory.held.update(|sum| sum.map(|sum| sum + added));
        }
    }

    /// Returns true if a client's unread output alone fills the memory for replies.
    #[inline]
    pub(super) fn fills_headroom(&self, held: usize) -> bool {
        (self.memory.headroom).is_some_and(|headroom| held > headroom.max(self.memory.granted))
    }

    /// Drops the cached total of the clients' output, since the I/O loop is about to write that output.
    pub(super) fn recount_output(&mut self) {
        self.memory.held.set(None);
        if !self.memory.holders.is_empty() {
            let mut holders = std::mem::take(&mut self.memory.holders);
            holders.retain(|conn| {
                (self.get(*conn))
                    .is_some_and(|client| client.connection.held_bytes() > HOLDER_BYTES_MIN)
            });
            self.memory.holders = holders;
        }
    }

    /// Records the free memory that another front end has reported; `None` if it has plenty or is gone.
    pub(crate) fn set_link_headroom(&mut self, conn: ConnId, bytes: Option<u64>) {
        let all = &mut self.memory.of_links;
        match bytes {
            Some(bytes) => drop(Arc::make_mut(all).insert(conn, bytes)),
            None if all.contains_key(&conn) => drop(Arc::make_mut(all).remove(&conn)),
            None => {}
        }
    }
}

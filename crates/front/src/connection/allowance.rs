//! The memory that large reads share: unread replies, rows that searches merge, and a node's long reads.
//!
//! Each kind of read waits while the others fill the allowance, but lets its oldest proceed. Only unread
//! replies can stop all large reads. Small reads and writes never wait here.

use std::collections::BTreeSet;

use kvorum_base::ConnId;
use kvorum_kv::command::table;
use kvorum_kv::spec::Flags;

use super::Clients;
use crate::limits::LARGE_READ_BUFFERS;
use crate::request::RequestId;

#[derive(Default, Debug)]
pub(crate) struct Allowance {
    bytes: Option<usize>,
    /// The clients that were sent a large reply, and may not have read it from their socket yet.
    pub(super) readers: BTreeSet<ConnId>,
    pub(crate) search_bytes: usize,
    pub(crate) long_read_bytes: usize,
}

impl Clients {
    /// Creates an empty table of clients, whose memory budget for large reads derives from `buffer_bytes`.
    pub(crate) fn new(buffer_bytes: Option<usize>) -> Self {
        let bytes = buffer_bytes.map(|bytes| bytes.saturating_mul(LARGE_READ_BUFFERS));
        Self {
            allowance: Allowance {
                bytes,
                ..Allowance::default()
            },
            ..Self::default()
        }
    }

    /// Returns the memory budget of large reads, less the large replies that clients have not read.
    #[inline]
    pub(crate) fn room_for_large_reads(&self) -> usize {
        let bytes = (self.allowance.bytes).map_or(usize::MAX, |bytes| {
            bytes.saturating_sub(self.memory.mailed_bytes + self.elsewhere.unread_bytes)
        });
        match self.allowance.readers.is_empty() {
            true => bytes,
            false => bytes.saturating_sub(self.unread_bytes()),
        }
    }

    /// Returns true if a large reply to a read must become an error, because unsent replies take twice their
    /// memory budget. Twice, since replies from other nodes cannot be held back once the budget is reached.
    /// `@fast` reads are exempt, since most of them copy no data.
    #[inline]
    pub(super) fn refuses_large_reply(&self, request_id: RequestId) -> bool {
        !self.allowance.readers.is_empty()
            && table::numbered(request_id.stamp.command)
                .is_some_and(|spec| spec.is_read() && !spec.flags.has(Flags::FAST))
            && self.allowance.bytes.is_some_and(|bytes| {
                (self.unread_bytes() + self.elsewhere.unread_bytes) / 2 > bytes
            })
    }

    /// Returns the unsent bytes of the clients with large replies. It omits replies queued behind an
    /// unfinished one. They cannot be sent yet, so counting them could deny the unfinished reply its memory
    /// for ever.
    pub(super) fn unread_bytes(&self) -> usize {
        let readers = self
            .allowance
            .readers
            .iter()
            .filter_map(|conn| self.get(*conn));
        readers.map(|client| client.connection.ready_bytes()).sum()
    }

    pub(super) fn forget_done_readers(&mut self) {
        let mut readers = std::mem::take(&mut self.allowance.readers);
        readers.retain(|conn| {
            self.get(*conn)
                .is_some_and(|client| client.connection.output_bytes() > 0)
        });
        self.allowance.readers = readers;
    }
}

//! A client's input that is not parsed yet, since an earlier request must wait.
//!
//! Mostly the connection is then not read any further, and TCP slows the client down. But many clients write
//! a whole pipeline before they read any reply:
//!
//! 1. The replies fill the socket, so the front end runs no more requests.
//! 2. If it stopped reading too, the client would wait in its write for ever.
//!
//! So a client whose replies are stuck is *choked*, and may have a far longer backlog.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::limits::{CHOKED_HELD_BYTES_MAX, CLIENT_HELD_BYTES_MAX};

/// The memory overhead of buffering one socket read.
const CHUNK_BYTES: usize = 64;

#[derive(Default, Debug)]
pub(crate) struct Backlog {
    chunks: VecDeque<Bytes>,
    bytes: usize,
    /// The bytes of this buffered input that were processed in the current event-loop iteration.
    run_bytes: usize,
    pub(crate) is_choked: bool,
    /// What this backlog contributes to the sum over all clients.
    pub(super) counted_bytes: usize,
}

impl Backlog {
    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.chunks.len() * CHUNK_BYTES
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes()
            >= if self.is_choked {
                CHOKED_HELD_BYTES_MAX
            } else {
                CLIENT_HELD_BYTES_MAX
            }
    }

    pub(crate) fn push(&mut self, data: &[u8]) {
        if !data.is_empty() {
            self.bytes += data.len();
            self.chunks.push_back(Bytes::copy_from_slice(data));
        }
    }

    /// Returns the next chunk of input to run, unless the client has used up this loop iteration's quota.
    pub(crate) fn peek(&self) -> Option<Bytes> {
        self.chunks
            .front()
            .filter(|_| self.run_bytes < 2 * CLIENT_HELD_BYTES_MAX)
            .cloned()
    }

    /// Consumes the first `bytes` of the chunk that `peek` returned.
    pub(crate) fn advance(&mut self, bytes: usize) {
        (self.bytes, self.run_bytes) = (self.bytes - bytes, self.run_bytes + bytes);
        self.chunks[0] = self.chunks[0].slice(bytes..);
        self.chunks.pop_front_if(|chunk| chunk.is_empty());
    }

    /// Returns the change of `counted_bytes`, which becomes `bytes`.
    pub(crate) fn end_turn(&mut self, bytes: usize) -> isize {
        self.run_bytes = 0;
        bytes as isize - std::mem::replace(&mut self.counted_bytes, bytes) as isize
    }
}

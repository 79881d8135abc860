//! Large searches wait for their part of the [allowance](crate::connection::allowance).
//!
//! The size of a search is unknown until the shards answer, so every search starts immediately. When the
//! large ones hold too much memory, each but the oldest drops its rows as it grows, and *waits*. Waiting
//! searches restart in their order as memory becomes free.

use std::collections::{BTreeMap, VecDeque};

use super::SearchRequest;
use crate::context::Context;
use crate::limits::{SEARCH_BYTES_MAX, SMALL_READ_BYTES, UNREAD_REPLIES, UNREAD_SEARCH_TICKS_MAX};

#[derive(Default, Debug)]
pub(super) struct Memory {
    /// The memory in bytes that each running large search holds, by its attempt number.
    large: BTreeMap<u64, usize>,
    /// Set while clients' unread replies use up all memory for large reads: the tick at which that began.
    full_since_tick: Option<u64>,
    /// The searches that wait for memory, each with an estimate of its bytes.
    waiting: VecDeque<(SearchRequest, usize)>,
}

impl Memory {
    /// Records the memory that a running search uses. Returns false if it must stop and wait for memory.
    #[must_use]
    pub(super) fn admits(&mut self, cx: &Context, number: u64, bytes: usize) -> bool {
        let held = self.large.get(&number).copied();
        if bytes <= held.unwrap_or(SMALL_READ_BYTES) {
            return true;
        }
        let fits = match (held, self.waiting.front()) {
            (Some(held), _) => {
                self.large.keys().next() == Some(&number) || self.has_room(cx, bytes - held)
            }
            // A new search leaves room for the first waiting one, which could otherwise starve.
            (None, Some((_, first))) => self.has_room(cx, bytes + first),
            (None, None) => self.may_begin(cx, bytes),
        };
        self.large.insert(number, bytes);
        fits
    }

    /// Reserves memory for a search that restarts after waiting.
    pub(super) fn resume(&mut self, number: u64, bytes: usize) {
        self.large.insert(number, bytes);
    }

    pub(super) fn end(&mut self, number: u64) {
        self.large.remove(&number);
    }

    pub(super) fn put_aside(&mut self, order: SearchRequest, bytes: usize) {
        self.waiting.push_back((order, bytes));
    }

    pub(super) fn waiting(&self) -> impl Iterator<Item = &SearchRequest> + Clone {
        self.waiting.iter().map(|(order, _)| order)
    }

    /// Returns the next waiting search that fits. Refuses all waiting ones if memory stays full for too long.
    pub(super) fn next(&mut self, cx: &mut Context) -> Option<(SearchRequest, usize)> {
        cx.clients.allowance.search_bytes = self.large.values().sum();
        let (is_full, now) = (cx.clients.room_for_large_reads() == 0, cx.env.now_tick);
        self.full_since_tick = is_full.then(|| self.full_since_tick.unwrap_or(now));
        let is_hopeless = self
            .full_since_tick
            .is_some_and(|since| now - since > UNREAD_SEARCH_TICKS_MAX);
        self.waiting.retain(|(order, _)| {
            let ends = is_hopeless || cx.clients.get(order.request_id.conn).is_none();
            if ends {
                cx.clients.reply_error(order.request_id, UNREAD_REPLIES);
            }
            !ends
        });
        self.may_begin(cx, self.waiting.front()?.1)
            .then(|| self.waiting.pop_front())?
    }

    fn may_begin(&self, cx: &Context, bytes: usize) -> bool {
        self.large.is_empty() && cx.clients.room_for_large_reads() > 0 || self.has_room(cx, bytes)
    }

    fn has_room(&self, cx: &Context, bytes: usize) -> bool {
        let room = cx
            .clients
            .room_for_large_reads()
            .saturating_sub(cx.clients.allowance.long_read_bytes);
        self.large.values().sum::<usize>() + bytes <= room.min(SEARCH_BYTES_MAX)
    }
}

//! The memory of large searches at a front end: the rows that they have merged, and their unread replies.
//!
//! Nobody knows the size of a search before the shards answer. So all begin at once. When the large ones hold
//! more than the allowance, each but the oldest drops its rows as it grows, and *waits*. Waiting searches then
//! run again in their order, as memory is free. Small searches never wait.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use kvorum_base::ConnId;

use super::Order;
use crate::config::Config;
use crate::context::Context;
use crate::limits::{
    SEARCH_BUFFERS, SEARCH_BYTES_MAX, SMALL_SEARCH_BYTES, UNREAD_SEARCH_TICKS_MAX,
};

const UNREAD: &str = "TRYAGAIN the replies of other large searches are not being read, and fill the memory for \
    searches; nothing was read";

#[derive(Default, Debug)]
pub(super) struct Memory {
    allowance: usize,
    /// The bytes of each large search that runs, by the number of its attempt.
    large: BTreeMap<u64, usize>,
    /// Those of them that began after waiting. They never wait again.
    resumed: BTreeSet<u64>,
    /// The clients that may not have read the reply to a large search.
    readers: BTreeSet<ConnId>,
    /// Since when their replies have filled the allowance.
    full_since_tick: Option<u64>,
    /// Each with an estimate of its memory.
    waiting: VecDeque<(Order, usize)>,
}

impl Memory {
    pub(super) fn new(config: &Config) -> Self {
        let share = config
            .buffer_bytes
            .map(|bytes| bytes.saturating_mul(SEARCH_BUFFERS));
        Self {
            allowance: share.unwrap_or(usize::MAX).min(SEARCH_BYTES_MAX),
            ..Self::default()
        }
    }

    /// Notes the size of a running search. Returns whether it may go on.
    #[must_use]
    pub(super) fn admits(&mut self, cx: &Context, number: u64, bytes: usize) -> bool {
        if bytes <= SMALL_SEARCH_BYTES {
            return true;
        }
        let held = self.large.entry(number).or_default();
        *held = bytes.max(*held);
        // A new search leaves room for the first waiting one, which could otherwise starve.
        let wanted = match self.waiting.front() {
            None if self.large.keys().next() == Some(&number) => 0,
            first => self.running_bytes() + first.map_or(0, |(_, bytes)| *bytes),
        };
        self.resumed.contains(&number) || self.unread_bytes(cx) + wanted <= self.allowance
    }

    /// An attempt begins after waiting.
    pub(super) fn resume(&mut self, number: u64, bytes: usize) {
        self.resumed.insert(number);
        self.large.insert(number, bytes);
    }

    /// An attempt has ended, perhaps with a reply to its client.
    pub(super) fn end(&mut self, number: u64, conn: ConnId) {
        self.resumed.remove(&number);
        if self.large.remove(&number).is_some() {
            self.readers.insert(conn);
        }
    }

    pub(super) fn put_aside(&mut self, order: Order, bytes: usize) {
        self.waiting.push_back((order, bytes));
    }

    pub(super) fn waiting(&self) -> impl Iterator<Item = &Order> + Clone {
        self.waiting.iter().map(|(order, _)| order)
    }

    /// The search that runs again now. Refuses all waiting ones if no client frees any memory for long.
    pub(super) fn next(&mut self, cx: &mut Context) -> Option<(Order, usize)> {
        let unread = |conn: &ConnId| {
            cx.clients
                .get(*conn)
                .map_or(0, |client| client.connection.output_bytes())
        };
        self.readers.retain(|conn| unread(conn) > 0);
        let (is_full, now) = (self.unread_bytes(cx) > self.allowance, cx.env.now_tick);
        self.full_since_tick = is_full.then(|| self.full_since_tick.unwrap_or(now));
        if self
            .full_since_tick
            .is_some_and(|since| now - since > UNREAD_SEARCH_TICKS_MAX)
        {
            for (order, _) in self.waiting.drain(..) {
                cx.clients.reply_error(order.asked, UNREAD);
            }
        }
        let room = self
            .allowance
            .checked_sub(self.unread_bytes(cx) + self.running_bytes())?;
        self.waiting
            .pop_front_if(|(_, bytes)| *bytes <= room || self.large.is_empty())
    }

    fn running_bytes(&self) -> usize {
        self.large.values().sum()
    }

    fn unread_bytes(&self, cx: &Context) -> usize {
        let clients = self.readers.iter().filter_map(|conn| cx.clients.get(*conn));
        clients.map(|client| client.connection.output_bytes()).sum()
    }
}

//! How far this node has received and delivered the messages of each other process.

use std::collections::BTreeMap;

use super::format::{Item, Loss};
use super::gaps::Gap;
use crate::env::Env;
use crate::limits::ORIGIN_FORGET_MS;

#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Position {
    pub(super) received: u64,
    /// The number of the last message that has left the backlog, and how many are still in it.
    left_backlog: u64,
    queued: usize,
    /// The highest [`Loss::events`] that was acted on.
    lost_events: u64,
    news_tick: u64,
}

impl Position {
    /// Returns the number up to which no message waits here.
    pub(super) fn delivered(self) -> u64 {
        match self.queued {
            0 => self.received,
            _ => self.left_backlog,
        }
    }
}

/// The positions, by the incarnation of the sender.
#[derive(Default, Debug)]
pub(super) struct Inbox(BTreeMap<u64, Position>);

impl Inbox {
    pub(super) fn position(&self, origin: u64) -> Position {
        self.0.get(&origin).copied().unwrap_or_default()
    }

    /// Returns each sender's incarnation, with the number up to which its messages are delivered.
    pub(super) fn all_delivered(&self) -> impl Iterator<Item = (u64, u64)> {
        (self.0.iter()).map(|(origin, position)| (*origin, position.delivered()))
    }

    fn touch(&mut self, env: &Env, origin: u64) -> &mut Position {
        let position = self.0.entry(origin).or_default();
        position.news_tick = env.now_tick;
        position
    }

    /// Returns true if a batch is the next one of its sender. Each item must then come to [`Self::deliver`].
    pub(super) fn accept(&mut self, env: &Env, previous: u64, items: &[Item]) -> bool {
        let Some(last) = items.last() else {
            return false;
        };
        let position = self.touch(env, last.origin);
        let is_next = position.received == previous;
        if is_next {
            position.left_backlog = position.delivered();
            (position.received, position.queued) = (last.number, position.queued + items.len());
        }
        is_next
    }

    pub(super) fn deliver(&mut self, item: &Item) {
        if let Some(position) = self.0.get_mut(&item.origin).filter(|_| item.number > 0) {
            (position.left_backlog, position.queued) = (item.number, position.queued - 1);
        }
    }

    /// Skips the messages that their sender will not send again. A former process of this node had them.
    pub(super) fn skip_to(&mut self, env: &Env, origin: u64, number: u64) {
        let position = self.touch(env, origin);
        position.received = position.received.max(number);
    }

    /// Returns the gap that a loss leaves here; `None` if it is known, or the messages have arrived after
    /// all.
    pub(super) fn gap_of(&mut self, env: &Env, loss: &Loss) -> Option<Gap> {
        let position = self.touch(env, loss.origin);
        let gap = match loss.messages > position.received {
            true => Some(Gap::all()),
            false => (loss.events > position.lost_events).then(Gap::of_events),
        };
        position.received = position.received.max(loss.messages);
        position.lost_events = position.lost_events.max(loss.events);
        gap
    }

    /// Forgets the processes that have been replaced.
    pub(super) fn forget(&mut self, env: &Env, is_running: impl Fn(u64) -> bool) {
        self.0.retain(|origin, position| {
            is_running(*origin)
                || position.queued > 0
                || env.ms_since(position.news_tick) < ORIGIN_FORGET_MS
        });
    }
}

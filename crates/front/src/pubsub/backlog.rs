//! Messages that wait for a later turn before they reach this node's subscribers.
//!
//! One message may have thousands of receivers, and one entry thousands of events. A node that delivered them
//! all at once would send no heartbeat for seconds. While its own messages wait, the node slows their source:
//! it holds PUBLISH, and its primaries apply no entry. Other nodes are slowed by the window of their
//! [streams](super::outbox). Only messages outside a stream have a limit here.

use std::collections::VecDeque;

use super::format::Item;
use crate::env::Env;
use crate::event::Effect;
use crate::limits::MESSAGE_BACKLOG_BYTES_MAX;

#[derive(Default, Debug)]
pub(super) struct Backlog {
    own: VecDeque<Item>,
    from_peers: VecDeque<Item>,
    bytes: usize,
    /// True if the next message is taken from `from_peers`. The two queues take turns, so that a flood from
    /// other nodes cannot starve `own`. That matters since this node's writes wait for `own` to be empty.
    is_turn_of_peers: bool,
    /// True if a message was dropped since `from_peers` was last empty.
    has_dropped: bool,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.own.is_empty() && self.from_peers.is_empty()
    }

    pub(super) fn has_own(&self) -> bool {
        !self.own.is_empty()
    }

    pub(super) fn push_own(&mut self, item: Item) {
        self.own.push_back(item);
    }

    pub(super) fn push_from_peer(&mut self, env: &mut Env, item: Item) {
        if item.number > 0 || self.bytes < env.config.buffer_limit(MESSAGE_BACKLOG_BYTES_MAX) {
            self.bytes += item.memory_bytes();
            self.from_peers.push_back(item);
        } else if !std::mem::replace(&mut self.has_dropped, true) {
            let text = "drops messages of other nodes, which come faster than it can deliver them; \
                spread the subscribers over more nodes or routers";
            env.effects.push(Effect::Note(text.to_owned()));
        }
    }

    pub(super) fn pop(&mut self) -> Option<Item> {
        self.is_turn_of_peers = !self.is_turn_of_peers || self.own.is_empty();
        let message = match self.from_peers.pop_front_if(|_| self.is_turn_of_peers) {
            Some(message) => {
                self.bytes -= message.memory_bytes();
                message
            }
            None => self.own.pop_front()?,
        };
        self.has_dropped &= !self.from_peers.is_empty();
        if self.is_empty() {
            // Free the memory of the now empty queues.
            *self = Self::default();
        }
        Some(message)
    }
}

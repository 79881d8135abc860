//! A *gap* describes messages that subscribers may have missed. Those subscribers are closed, since that is
//! the only signal that clients of Redis understand. A node passes a gap on to its routers, which close their
//! own.
//!
//! ```text
//! gap   | age in ms | 1 for all channels, + 2 for keyspace events |
//!       | to the end: 1 if of a shard | channel, block |
//! ```

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_base::cursor::put_block;
use kvorum_base::{ConnId, Malformed, Reader};

use super::PubSub;
use super::format::{put_numbers, read_numbers};
use super::listeners::Message;
use crate::backend::remote::wire;
use crate::bugs;
use crate::context::Context;
use crate::event::Effect;

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Gap {
    /// The time since the gap ended. Later subscribers have missed nothing.
    pub(super) age_ms: u64,
    pub(super) has_all: bool,
    pub(super) has_events: bool,
    /// The channels of the missed messages, each with whether it is a shard channel.
    pub(super) channels: BTreeSet<(bool, Bytes)>,
}

impl Gap {
    pub(super) fn all() -> Self {
        Self {
            has_all: true,
            ..Self::default()
        }
    }

    pub(super) fn of_events() -> Self {
        Self {
            has_events: true,
            ..Self::default()
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let flags = u64::from(self.has_all) + 2 * u64::from(self.has_events);
        let mut out = Vec::new();
        put_numbers(&mut out, [self.age_ms, flags]);
        for (is_of_shard, channel) in &self.channels {
            out.push((*is_of_shard).into());
            put_block(&mut out, channel);
        }
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        let [age_ms, flags] = read_numbers(&mut reader)?;
        let mut channels = BTreeSet::new();
        while !reader.is_empty() {
            let is_of_shard = reader.u8("kind")? == 1;
            channels.insert((is_of_shard, reader.block("channel")?.to_vec().into()));
        }
        Ok(Self {
            age_ms,
            has_all: flags & 1 != 0,
            has_events: flags & 2 != 0,
            channels,
        })
    }
}

impl PubSub {
    /// Closes the subscribers that may have missed a message of this gap.
    pub(super) fn close_exposed(&mut self, cx: &mut Context, gap: &Gap) {
        if cx.env.config.planted.has(bugs::GAP_IGNORED) {
            return;
        }
        let mut exposed = BTreeSet::new();
        if gap.has_all {
            exposed.extend(self.listeners.conns());
        } else if gap.has_events && self.notifications.is_on() {
            exposed.extend(self.listeners.of_key_events());
        }
        for (is_of_shard, channel) in &gap.channels {
            let message = Message {
                is_of_shard: *is_of_shard,
                channel: channel.clone(),
                text: Bytes::new(),
            };
            (self.listeners).each(&message, |conn, _| _ = exposed.insert(conn));
        }
        let is_old = |tick| cx.env.ms_since(tick) >= gap.age_ms;
        exposed.retain(|conn| self.listeners.confirmed_tick(*conn).is_some_and(is_old));
        if !exposed.is_empty() {
            let text = "closes the subscribers that may have missed a message";
            cx.env.effects.push(Effect::Note(text.to_owned()));
        }
        for conn in exposed {
            match cx.clients.is_link(conn) {
                true => (cx.clients).push_on_link(conn, wire::GAP, |out| out.bulk(&gap.encode())),
                false => self.close(cx, conn),
            }
        }
    }

    /// Ends a connection's subscriptions now, and has it closed at the end of the turn.
    pub(super) fn close(&mut self, cx: &mut Context, conn: ConnId) {
        self.stop_listening(cx, conn);
        self.closing.push(conn);
    }

    pub(crate) fn take_closing(&mut self) -> Vec<ConnId> {
        std::mem::take(&mut self.closing)
    }
}

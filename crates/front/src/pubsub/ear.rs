//! How a router hears messages: over a link of its own it listens to all that its clients want, to each name
//! once. Every node has every message, so any node will do.
//!
//! A client is told that it listens when the node has said so: what is published from then on comes to it. If
//! the link breaks, another node is taken, and what is published meanwhile is missed.

use std::collections::BTreeMap;

use kvorum_resp::Args;
use kvorum_resp::answer::Elements;

use super::PubSub;
use super::listeners::{Kind, Message};
use crate::backend::remote::EAR;
use crate::backend::remote::link::Awaited;
use crate::context::Context;
use crate::limits::{EAR_PING_TICKS, EAR_SILENCE_TICKS};

type Name = (Kind, Vec<u8>);

#[derive(Default, Debug)]
pub(crate) struct Ear {
    /// What the node was asked to tell, each with its place among the subscriptions on this link.
    names: BTreeMap<Name, u64>,
    /// How many subscriptions were sent, and how many the node has confirmed.
    asked: u64,
    confirmed: u64,
    /// A client waits for a confirmation until this tick at least.
    wanted_until_tick: u64,
    /// Whose turn it is to be listened to.
    turn: usize,
}

impl PubSub {
    /// Whether a node tells this router of all these names. It is asked for those that it does not.
    pub(crate) fn hears_all(&mut self, cx: &mut Context, kind: Kind, names: Args<'_>) -> bool {
        self.ear.wanted_until_tick = cx.env.now_tick + 1;
        if !cx.router.remote[EAR].is_up() {
            self.maybe_dial_ear(cx);
            return false;
        }
        let places = names
            .iter()
            .map(|name| self.hear(cx, (kind, name.to_vec())));
        places.max() <= Some(self.ear.confirmed)
    }

    /// The place of a name's subscription, which is sent if it is new.
    fn hear(&mut self, cx: &mut Context, name: Name) -> u64 {
        let (link, entry) = (cx.router.remote.touch(EAR), self.ear.names.entry(name));
        *entry.or_insert_with_key(|(kind, name)| {
            link.say([kind.word(true).as_bytes(), name].into_iter());
            self.ear.asked += 1;
            self.ear.asked
        })
    }

    /// The link is up: the node is asked for everything.
    pub(crate) fn hear_anew(&mut self, cx: &mut Context) {
        (self.ear.names, self.ear.asked, self.ear.confirmed) = (BTreeMap::new(), 0, 0);
        for name in self.listeners.all() {
            self.hear(cx, name);
        }
        cx.clients.retries_held = true;
    }

    /// Listens no more to those of these names that no client listens to.
    pub(crate) fn stop_hearing(&mut self, cx: &mut Context, names: impl IntoIterator<Item = Name>) {
        for name in names {
            if self.listeners.of(name.0, &name.1).next().is_none()
                && self.ear.names.remove(&name).is_some()
                && cx.router.remote[EAR].is_up()
            {
                let words = [name.0.word(false).as_bytes(), &name.1];
                cx.router.remote.touch(EAR).say(words.into_iter());
            }
        }
    }

    /// The node pushes a message or a confirmation.
    pub(crate) fn heard(
        &mut self,
        cx: &mut Context,
        word: &[u8],
        mut rest: Elements<'_>,
    ) -> Option<()> {
        let name = rest.text()?;
        let (kind, channel) = match word {
            b"message" => (Kind::Channel, name),
            b"smessage" => (Kind::Shard, name),
            b"pmessage" => (Kind::Pattern, rest.text()?),
            _ => {
                self.ear.confirmed += u64::from(Kind::of(word)?.1);
                cx.clients.retries_held = true;
                return Some(());
            }
        };
        let mut message = Message::new(channel, rest.text()?);
        message.is_of_shard = kind == Kind::Shard;
        let pattern = (kind == Kind::Pattern).then_some(name);
        for conn in self.listeners.of(kind, name) {
            cx.clients
                .notice(conn, |replies| message.tell(pattern, replies));
        }
        Some(())
    }

    fn maybe_dial_ear(&mut self, cx: &mut Context) {
        if cx.router.remote[EAR].may_dial(cx.env.now_tick)
            && let Some(node) = cx.router.remote.usable_node(self.ear.turn, cx.env.now_tick)
        {
            self.ear.turn += 1;
            cx.router.remote[EAR].node = node;
            cx.router.remote.maybe_dial(EAR, cx.env.now_tick);
        }
    }

    /// Nothing is outstanding on the link, so the node is asked whether it is there.
    pub(crate) fn tick_ear(&mut self, cx: &mut Context) {
        let now_tick = cx.env.now_tick;
        if !cx.env.is_router() || self.listeners.is_empty() && self.ear.names.is_empty() {
            return;
        }
        if !cx.router.remote[EAR].is_up() {
            self.maybe_dial_ear(cx);
        } else if cx.router.remote[EAR].is_silent(now_tick, EAR_SILENCE_TICKS) {
            cx.router.hang_up(
                &mut cx.env,
                EAR,
                "the node that sends messages to this router is silent",
            );
        } else if now_tick.is_multiple_of(EAR_PING_TICKS) {
            cx.router
                .remote
                .touch(EAR)
                .put_text(&["PING"], Awaited::Nobody, now_tick);
            // A client may have gone before its names were confirmed.
            let listened: u64 = self.listeners.totals().iter().sum();
            if self.ear.wanted_until_tick < now_tick && self.ear.names.len() as u64 > listened {
                self.stop_hearing(cx, self.ear.names.keys().cloned().collect::<Vec<_>>());
            }
        }
    }
}

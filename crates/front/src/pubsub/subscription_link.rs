//! How a router hears messages: over a link of its own it listens to all that its clients want. It subscribes
//! once for each client, so that the node can count them, and hears a message once. Any node will do.
//!
//! A client is told that it listens when the node has said so: what is published from then on comes to it. If
//! the link breaks, another node is taken, and what is published meanwhile is missed.

use std::collections::BTreeMap;

use kvorum_base::ConnId;
use kvorum_resp::Args;
use kvorum_resp::answer::Elements;

use super::PubSub;
use super::early::EarlyMessages;
use super::listeners::{Kind, Message, Name};
use crate::backend::remote::SUBSCRIPTION_LINK;
use crate::context::Context;
use crate::limits::{SUBSCRIPTION_PING_TICKS, SUBSCRIPTION_SILENCE_TICKS};

#[derive(Default, Debug)]
pub(crate) struct SubscriptionLink {
    /// What the node was asked to tell for each client, with its place among the subscriptions on this link.
    places: BTreeMap<ConnId, BTreeMap<Name, u64>>,
    /// For how many clients each name was asked for.
    counts: BTreeMap<Name, u64>,
    /// How many subscriptions were sent, and how many the node has confirmed.
    asked: u64,
    confirmed: u64,
    /// Whose turn it is to be listened to.
    turn: usize,
    early: EarlyMessages,
}

impl SubscriptionLink {
    /// The names that a client listens to, or waits to.
    pub(super) fn names_of(&self, conn: ConnId) -> Vec<Name> {
        self.places
            .get(&conn)
            .into_iter()
            .flat_map(BTreeMap::keys)
            .cloned()
            .collect()
    }

    /// The place of a client's subscription, which is sent if it is new.
    fn subscribe(&mut self, cx: &mut Context, conn: ConnId, name: Name) -> u64 {
        *self
            .places
            .entry(conn)
            .or_default()
            .entry(name)
            .or_insert_with_key(|name| {
                cx.router
                    .remote
                    .touch(SUBSCRIPTION_LINK)
                    .say([name.0.word(true).as_bytes(), &name.1].into_iter());
                *self.counts.entry(name.clone()).or_default() += 1;
                self.asked += 1;
                self.asked
            })
    }
}

impl PubSub {
    /// Whether a node has confirmed all these names for a client. It is asked for those that are new.
    pub(crate) fn hears_all(
        &mut self,
        cx: &mut Context,
        (conn, seq): (ConnId, u32),
        kind: Kind,
        names: Args<'_>,
    ) -> bool {
        if !cx.router.remote[SUBSCRIPTION_LINK].is_up() {
            self.maybe_dial_subscription_link(cx);
            return false;
        }
        let places = names.iter().map(|name| {
            self.subscription_link
                .subscribe(cx, conn, (kind, name.to_vec()))
        });
        let is_confirmed = places.max() <= Some(self.subscription_link.confirmed);
        if !is_confirmed {
            let new = names
                .iter()
                .filter(|name| !self.listeners.has(conn, kind, name));
            self.subscription_link.early.begin((conn, seq), kind, new);
        }
        is_confirmed
    }

    /// Whether a router holds a message until a subscription is confirmed. Many programs publish without
    /// reading that confirmation, and the message would reach its node before the report of the first
    /// subscriber.
    pub(crate) fn would_overtake_subscription(&self, args: Args<'_>) -> bool {
        self.subscription_link.early.awaits(args) && self.listeners.reached(args) == 0
    }

    /// A client's request is confirmed: it gets the messages that have come for it meanwhile.
    pub(super) fn tell_early_messages(&mut self, cx: &mut Context, (conn, seq): (ConnId, u32)) {
        let pending = self
            .subscription_link
            .early
            .end(conn)
            .filter(|pending| pending.seq == seq);
        for (message, pattern) in pending.iter().flat_map(|pending| &pending.messages) {
            cx.clients
                .notice(conn, |replies| message.tell(pattern.as_deref(), replies));
        }
    }

    /// The link is up: the node is asked for everything.
    pub(crate) fn hear_anew(&mut self, cx: &mut Context) {
        self.subscription_link = SubscriptionLink {
            turn: self.subscription_link.turn,
            ..SubscriptionLink::default()
        };
        for name in self.listeners.all() {
            for conn in self.listeners.of(name.0, &name.1) {
                self.subscription_link.subscribe(cx, conn, name.clone());
            }
        }
        cx.clients.retries_held = true;
    }

    /// A client no longer listens to these names.
    pub(crate) fn stop_hearing(&mut self, cx: &mut Context, conn: ConnId, names: Vec<Name>) {
        let SubscriptionLink {
            places: by_client,
            counts,
            ..
        } = &mut self.subscription_link;
        let Some(mut places) = by_client.remove(&conn) else {
            return;
        };
        for name in names
            .into_iter()
            .filter(|name| places.remove(name).is_some())
        {
            let link = cx.router.remote.touch(SUBSCRIPTION_LINK);
            let left = counts.remove(&name).map_or(0, |count| count - 1);
            // A node before 0.3.0 does not count subscriptions: it would stop for all clients.
            if link.is_up() && (left == 0 || link.led.is_some()) {
                link.say([name.0.word(false).as_bytes(), &name.1].into_iter());
            }
            counts.extend((left > 0).then_some((name, left)));
        }
        by_client.extend((!places.is_empty()).then_some((conn, places)));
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
                self.subscription_link.confirmed += u64::from(Kind::of(word)?.1);
                cx.clients.retries_held = true;
                return Some(());
            }
        };
        let mut message = Message::new(channel, rest.text()?);
        message.is_of_shard = kind == Kind::Shard;
        self.subscription_link.early.keep(kind, name, &message);
        let pattern = (kind == Kind::Pattern).then_some(name);
        let subscribers = self.listeners.of(kind, name);
        let count = subscribers.len();
        super::audience::notify(cx, &message, pattern, subscribers, || count);
        Some(())
    }

    fn maybe_dial_subscription_link(&mut self, cx: &mut Context) {
        let (remote, now_tick) = (&mut cx.router.remote, cx.env.now_tick);
        if remote[SUBSCRIPTION_LINK].may_dial(now_tick)
            && let Some(node) = remote.usable_node(self.subscription_link.turn, now_tick)
        {
            self.subscription_link.turn += 1;
            remote[SUBSCRIPTION_LINK].node = node;
            remote.maybe_dial(SUBSCRIPTION_LINK, now_tick);
        }
    }

    /// Nothing is outstanding on the link, so the node is asked whether it is there.
    pub(crate) fn tick_subscription_link(&mut self, cx: &mut Context) {
        let now_tick = cx.env.now_tick;
        let waits = |conn| {
            cx.clients
                .get(conn)
                .is_some_and(|client| !client.held.is_empty())
        };
        self.subscription_link.early.retain(waits);
        if cx.router.remote[SUBSCRIPTION_LINK].is_silent(now_tick, SUBSCRIPTION_SILENCE_TICKS) {
            cx.router.hang_up(
                &mut cx.env,
                SUBSCRIPTION_LINK,
                "the node that sends messages to this router is silent",
            );
        }
        if !cx.env.is_router()
            || self.listeners.is_empty() && self.subscription_link.places.is_empty()
        {
            return;
        }
        if !cx.router.remote[SUBSCRIPTION_LINK].is_up() {
            self.maybe_dial_subscription_link(cx);
        } else if now_tick.is_multiple_of(SUBSCRIPTION_PING_TICKS) {
            cx.router.remote.ping(SUBSCRIPTION_LINK, now_tick);
        }
    }
}

//! How a router receives messages: it forwards its clients' subscriptions to any one node, over a dedicated
//! link. It subscribes once for each client, so that the node can count them, but receives each message once.
//!
//! A client gets its confirmation when the node has confirmed, and receives all messages from then on. If the
//! link breaks, the router picks another node, and misses the messages that are published meanwhile.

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
use crate::request::RequestId;

#[derive(Default, Debug)]
pub(crate) struct SubscriptionLink {
    /// Each client's subscriptions, each with its sequence number among all subscriptions sent on this link.
    places: BTreeMap<ConnId, BTreeMap<Name, u64>>,
    /// For each channel or pattern, the number of clients for which the router has subscribed.
    counts: BTreeMap<Name, u64>,
    /// How many subscriptions were sent, and how many the node has confirmed.
    requested: u64,
    confirmed: u64,
    /// A round-robin counter that picks the next node to subscribe at.
    turn: usize,
    early: EarlyMessages,
}

impl SubscriptionLink {
    /// Returns a client's subscriptions, including the unconfirmed ones.
    pub(super) fn names_of(&self, conn: ConnId) -> Vec<Name> {
        self.places
            .get(&conn)
            .into_iter()
            .flat_map(BTreeMap::keys)
            .cloned()
            .collect()
    }

    /// Sends a client's subscription to the node if it is new, and returns its sequence number on the link.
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
                self.requested += 1;
                self.requested
            })
    }
}

impl PubSub {
    /// Returns true if the node has confirmed all these subscriptions of a client. Sends the new ones.
    pub(crate) fn has_confirmed_all(
        &mut self,
        cx: &mut Context,
        request_id: RequestId,
        kind: Kind,
        names: Args<'_>,
    ) -> bool {
        if !cx.router.remote[SUBSCRIPTION_LINK].is_up() {
            self.maybe_dial_subscription_link(cx);
            return false;
        }
        let places = names.iter().map(|name| {
            self.subscription_link
                .subscribe(cx, request_id.conn, (kind, name.to_vec()))
        });
        let is_confirmed = places.max() <= Some(self.subscription_link.confirmed);
        if !is_confirmed {
            let new = names
                .iter()
                .filter(|name| !self.listeners.has(request_id.conn, kind, name));
            self.subscription_link.early.begin(request_id, kind, new);
        }
        is_confirmed
    }

    /// Returns true if a router must delay a PUBLISH until a pending SUBSCRIBE to its channel is confirmed.
    /// Many applications publish without waiting for the confirmation. The message could then reach a node
    /// that does not know of the subscriber yet.
    pub(crate) fn would_overtake_subscription(&self, args: Args<'_>) -> bool {
        self.subscription_link.early.awaits(args) && self.listeners.reached(args) == 0
    }

    /// Delivers the messages that were buffered while a client's SUBSCRIBE waited for its confirmation.
    pub(super) fn deliver_early_messages(&mut self, cx: &mut Context, request_id: RequestId) {
        let (conn, seq) = request_id.key();
        let pending = self
            .subscription_link
            .early
            .end(conn)
            .filter(|pending| pending.seq == seq);
        for (message, pattern) in pending.iter().flat_map(|pending| &pending.messages) {
            cx.clients.notice(conn, |replies| {
                message.write_reply(pattern.as_deref(), replies);
            });
        }
    }

    /// Sends all subscriptions again, after the link to a node has come up.
    pub(crate) fn resubscribe(&mut self, cx: &mut Context) {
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

    pub(crate) fn unsubscribe(&mut self, cx: &mut Context, conn: ConnId, names: Vec<Name>) {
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
            // Nodes before 0.3.0 do not count a router's subscribers, so send them an unsubscribe only when
            // the last subscriber leaves.
            if link.is_up() && (left == 0 || link.led.is_some()) {
                link.say([name.0.word(false).as_bytes(), &name.1].into_iter());
            }
            counts.extend((left > 0).then_some((name, left)));
        }
        by_client.extend((!places.is_empty()).then_some((conn, places)));
    }

    /// Handles a message or a subscription confirmation that the node has pushed to this router.
    pub(crate) fn receive(
        &mut self,
        cx: &mut Context,
        arg: &[u8],
        mut rest: Elements<'_>,
    ) -> Option<()> {
        let name = rest.text()?;
        let (kind, channel) = match arg {
            b"message" => (Kind::Channel, name),
            b"smessage" => (Kind::Shard, name),
            b"pmessage" => (Kind::Pattern, rest.text()?),
            _ => {
                self.subscription_link.confirmed += u64::from(Kind::of(arg)?.1);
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

    /// Maintains the subscription link. It is otherwise idle, so a periodic PING detects a dead node.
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

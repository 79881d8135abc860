//! How a router receives messages: it forwards its clients' subscriptions to any one node, over a dedicated
//! link. It subscribes once for each client, so that the node can count them, but receives each message once.
//!
//! A client gets its confirmation when the node has confirmed, and receives all messages from then on. If the
//! node shuts down, the router moves to another over a second link, and misses nothing ([`super::handover`]).
//! If the link breaks, messages may be lost with it, so the router closes its subscribers.

use std::collections::BTreeMap;

use kvorum_base::ConnId;
use kvorum_resp::Args;
use kvorum_resp::answer::Elements;

use super::PubSub;
use super::early::EarlyMessages;
use super::gaps::Gap;
use super::listeners::{Kind, Message, Name};
use crate::backend::remote::link::Awaited;
use crate::backend::remote::{SUBSCRIPTION_LINKS, wire};
use crate::context::Context;
use crate::event::LinkId;
use crate::limits::{SUBSCRIPTION_PING_TICKS, SUBSCRIPTION_SILENCE_TICKS};
use crate::request::RequestId;

/// The progress of moving the subscriptions to another node.
#[derive(Clone, Copy, Debug)]
enum Move {
    Dialling,
    /// The new link has all subscriptions, and this many are unconfirmed. At 0 the old node hands over.
    Subscribed(LinkId, u64),
}

#[derive(Default, Debug)]
pub(crate) struct SubscriptionLink {
    /// The index of the link that delivers the messages, and its id once it has the subscriptions.
    index: u32,
    id: Option<LinkId>,
    moving: Option<Move>,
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
    /// Returns the index of the link to which the subscriptions move.
    fn spare(&self) -> u32 {
        (self.index + 1) % SUBSCRIPTION_LINKS
    }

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
                cx.dispatcher
                    .remote
                    .touch(self.index)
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
        self.watch_subscription_links(cx);
        if self.subscription_link.id.is_none() {
            self.maybe_dial_subscription_link(cx, self.subscription_link.index);
        }
        if self.subscription_link.id.is_none() || self.subscription_link.moving.is_some() {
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
            super::audience::notify(cx, message, pattern.as_deref(), [conn].into_iter(), || 1);
        }
    }

    /// Puts a link to use that has come up: for the waiting subscriptions, or as the target of a move.
    pub(crate) fn subscription_link_opened(&mut self, cx: &mut Context, id: LinkId) {
        self.watch_subscription_links(cx);
        let state = &mut self.subscription_link;
        if id.index == state.index {
            (state.id, cx.clients.retries_held) = (Some(id), true);
        } else if state.moving.is_some() {
            let link = cx.dispatcher.remote.touch(id.index);
            link.put_text(
                &["KVORUM.LINK", "STANDBY"],
                Awaited::Nobody,
                cx.env.now_tick,
            );
            for (kind, name) in state.places.values().flat_map(BTreeMap::keys) {
                link.say([kind.word(true).as_bytes(), name].into_iter());
            }
            self.note_unconfirmed(cx, id, self.subscription_link.counts.values().sum());
        } else {
            (cx.dispatcher).hang_up(&mut cx.env, id.index, "the handover has failed");
        }
    }

    /// Records how many subscriptions the new node has yet to confirm. At 0, asks the old one to hand over.
    fn note_unconfirmed(&mut self, cx: &mut Context, id: LinkId, count: u64) {
        self.subscription_link.moving = Some(Move::Subscribed(id, count));
        if count == 0 {
            let old = cx.dispatcher.remote.touch(self.subscription_link.index);
            old.put_text(
                &["KVORUM.LINK", "HANDOVER"],
                Awaited::Nobody,
                cx.env.now_tick,
            );
        }
    }

    /// Completes a move: the old node has delivered up to these positions.
    fn finish_move(&mut self, cx: &mut Context, positions: &[u8]) {
        let state = &mut self.subscription_link;
        let old = state.index;
        if let Some(Move::Subscribed(id, 0)) = state.moving
            && let Some(link) = cx.dispatcher.remote.touch_if_up(id)
        {
            let args: [&[u8]; 3] = [b"KVORUM.LINK", b"RESUME", positions];
            link.put(args.into_iter(), Awaited::Nobody, cx.env.now_tick);
            (state.index, state.id, state.moving) = (id.index, Some(id), None);
            (state.confirmed, cx.clients.retries_held) = (state.requested, true);
        }
        cx.dispatcher
            .hang_up(&mut cx.env, old, "its node is shutting down");
    }

    /// Closes the subscribers if their link has broken, and begins a move again if the new link has.
    pub(super) fn watch_subscription_links(&mut self, cx: &mut Context) {
        let (state, remote) = (&mut self.subscription_link, &mut cx.dispatcher.remote);
        // Once the old node was asked to hand over, it may have stopped listening, and a retry leaves a gap.
        if matches!(state.moving, Some(Move::Subscribed(id, 1..)) if remote.link(id).is_none()) {
            state.moving = Some(Move::Dialling);
        }
        if state.id.is_none_or(|id| remote.link(id).is_some()) {
            return;
        }
        if remote[state.spare()].is_up() {
            (cx.dispatcher).hang_up(&mut cx.env, state.spare(), "the handover has failed");
        }
        *state = SubscriptionLink {
            index: state.index,
            turn: state.turn,
            ..SubscriptionLink::default()
        };
        self.close_exposed(cx, &Gap::all());
    }

    pub(crate) fn unsubscribe(&mut self, cx: &mut Context, conn: ConnId, names: Vec<Name>) {
        let SubscriptionLink {
            places: by_client,
            counts,
            id,
            moving,
            ..
        } = &mut self.subscription_link;
        let new = match moving {
            Some(Move::Subscribed(id, _)) => Some(*id),
            _ => None,
        };
        let Some(mut places) = by_client.remove(&conn) else {
            return;
        };
        for name in names
            .into_iter()
            .filter(|name| places.remove(name).is_some())
        {
            let left = counts.remove(&name).map_or(0, |count| count - 1);
            for id in id.iter().chain(&new) {
                if let Some(link) = cx.dispatcher.remote.touch_if_up(*id) {
                    link.say([name.0.word(false).as_bytes(), &name.1].into_iter());
                }
            }
            counts.extend((left > 0).then_some((name, left)));
        }
        by_client.extend((!places.is_empty()).then_some((conn, places)));
    }

    /// Handles a node's push to this router: a message, a confirmation, a gap or a step of a move.
    pub(crate) fn receive(
        &mut self,
        cx: &mut Context,
        from: LinkId,
        arg: &[u8],
        mut rest: Elements<'_>,
    ) -> Option<()> {
        let name = rest.text()?;
        let (kind, channel) = match arg {
            b"message" => (Kind::Channel, name),
            b"smessage" => (Kind::Shard, name),
            b"pmessage" => (Kind::Pattern, rest.text()?),
            _ => return self.receive_notice(cx, from, arg, name),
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

    fn receive_notice(
        &mut self,
        cx: &mut Context,
        from: LinkId,
        arg: &[u8],
        text: &[u8],
    ) -> Option<()> {
        let state = &mut self.subscription_link;
        let is_current = state.id == Some(from);
        match (arg, state.moving) {
            (wire::GAP, _) => self.close_exposed(cx, &Gap::decode(text).ok()?),
            (wire::MOVE, None) if is_current => {
                state.moving = Some(Move::Dialling);
                self.maybe_dial_subscription_link(cx, self.subscription_link.spare());
            }
            (wire::MOVE, _) if !is_current => {
                (cx.dispatcher).hang_up(&mut cx.env, from.index, "its node is shutting down");
            }
            (wire::MOVED, _) if is_current => self.finish_move(cx, text),
            _ if !Kind::of(arg)?.1 => {}
            _ if is_current => {
                (state.confirmed, cx.clients.retries_held) = (state.confirmed + 1, true);
            }
            (_, Some(Move::Subscribed(id, count @ 1..))) if id == from => {
                self.note_unconfirmed(cx, id, count - 1);
            }
            _ => {}
        }
        Some(())
    }

    /// Connects the subscription link with this index to the next node, unless that one is shutting down.
    fn maybe_dial_subscription_link(&mut self, cx: &mut Context, index: u32) {
        let (remote, now_tick) = (&mut cx.dispatcher.remote, cx.env.now_tick);
        let state = &mut self.subscription_link;
        let old = state.moving.map(|_| remote[state.index].node);
        let mut nodes = (0..2).filter_map(|ahead| remote.usable_node(state.turn + ahead, now_tick));
        if remote[index].may_dial(now_tick)
            && let Some(node) = nodes.find(|node| Some(*node) != old)
        {
            state.turn += 1;
            remote[index].node = node;
            remote.maybe_dial(index, now_tick);
        }
    }

    /// Maintains the subscription links. They are otherwise idle, so a periodic PING detects a dead node.
    pub(crate) fn tick_subscription_link(&mut self, cx: &mut Context) {
        let now_tick = cx.env.now_tick;
        let waits = |conn| {
            cx.clients
                .get(conn)
                .is_some_and(|client| !client.held.is_empty())
        };
        self.subscription_link.early.retain(waits);
        for index in 0..SUBSCRIPTION_LINKS {
            let ticks = SUBSCRIPTION_SILENCE_TICKS + cx.env.pause.ticks();
            if cx.dispatcher.remote[index].is_silent(now_tick, ticks) {
                let reason = "the node that sends messages to this router is silent";
                cx.dispatcher.hang_up(&mut cx.env, index, reason);
            }
        }
        self.watch_subscription_links(cx);
        let state = &self.subscription_link;
        if state.id.is_some()
            && !state.places.is_empty()
            && now_tick.is_multiple_of(SUBSCRIPTION_PING_TICKS)
        {
            cx.dispatcher.remote.ping(state.index, now_tick);
        }
        if matches!(state.moving, Some(Move::Dialling)) {
            self.maybe_dial_subscription_link(cx, state.spare());
        }
    }
}

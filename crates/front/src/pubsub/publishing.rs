//! The way of a message from its publisher into the [streams](super::streams), and of the reply back.

use kvorum_base::{GroupId, NodeId};
use kvorum_kv::{Keys, Transaction};
use kvorum_resp::{Args, ArgsBuf};

use super::delivery::{self, Delivery, Member, Peer, Transport};
use super::format::{self, Class, Item, Status};
use super::gaps::Gap;
use super::listeners::Message;
use super::repeats::RouterId;
use super::rounds::Reply;
use super::streams::Own;
use super::terms::AppliedEntry;
use super::{FLUSH, FLUSHED, GAP, INTERNAL, PubSub, SUCCESSION, is_of_sentinel};
use crate::backend::Via;
use crate::backend::remote::link::Awaited;
use crate::bugs;
use crate::context::Context;
use crate::dispatch::table::SubRequest;
use crate::limits::{KEY_EVENTS_TICKS, ROUTED_MESSAGES_PER_TURN};
use crate::outcome::Outcome;
use crate::settings::notifications::Notifications;

const UNCONFIRMED: Outcome<'_> = Outcome::Unknown(
    b"UNKNOWN it may or may not have happened: too few nodes have confirmed the message",
);

impl PubSub {
    pub(crate) fn set_member(&mut self, member: Member) {
        self.streams.member = member;
    }

    /// Returns this node's id, and those of the other nodes that it takes for alive.
    pub(crate) fn live_nodes(&self) -> (NodeId, impl Iterator<Item = NodeId>) {
        (self.streams.member.node, self.streams.live_nodes())
    }

    /// Delivers a message to the local subscribers, and queues it for the other nodes.
    pub(crate) fn publish(&mut self, cx: &mut Context, message: Message) {
        self.publish_with_id(cx, message, None);
    }

    pub(super) fn publish_with_id(
        &mut self,
        cx: &mut Context,
        message: Message,
        id: Option<RouterId>,
    ) {
        self.published_count += 1;
        self.post(cx, Class::Published, message, id);
    }

    /// Sends an internal message to all nodes, this one included, behind the earlier published messages.
    pub(super) fn send_control(&mut self, cx: &mut Context, channel: &[u8], text: &[u8]) {
        self.post(cx, Class::Control, Message::new(channel, text), None);
    }

    fn post(&mut self, cx: &mut Context, class: Class, message: Message, id: Option<RouterId>) {
        self.last_number += 1;
        let item = Item {
            origin: cx.env.config.incarnation,
            number: self.last_number,
            class,
            id,
            message,
        };
        // Outside a stream, the other nodes would take a client's message on such a channel for a node's.
        if self.streams.member.confirms || !INTERNAL.contains(&&item.message.channel[..]) {
            self.unrouted.push_back(item.clone());
        }
        let item = self.void_if_repeated(cx, item);
        match self.may_deliver() {
            true => self.deliver(cx, &item),
            false => self.backlog.push_own(item),
        }
    }

    /// Turns a router's message that has come before into one without effect, which still has its number.
    fn void_if_repeated(&mut self, cx: &Context, mut item: Item) -> Item {
        if (item.id).is_some_and(|id| self.repeats.is_repeat(&cx.env, id))
            && !cx.env.config.planted.has(bugs::REPEAT_DELIVERED)
        {
            (item.class, item.message) = (Class::Control, Message::new(b"", b""));
        }
        item
    }

    pub(super) fn act_on_control(&mut self, cx: &mut Context, item: &Item) {
        let text = &item.message.text;
        match &item.message.channel[..] {
            FLUSH | FLUSHED => self.receive_flush(cx, item),
            SUCCESSION => _ = self.terms.receive_succession(&cx.env, text),
            GAP if let Ok(gap) = Gap::decode(text) => self.close_exposed(cx, &gap),
            _ => {}
        }
    }

    pub(super) fn receive_batch(&mut self, cx: &mut Context, from: Peer, batch: &Message) {
        let Ok((previous, items)) = format::decode_batch(&batch.text, self.streams.member.node)
        else {
            return;
        };
        self.streams.answer(from.node, false);
        if !self.streams.inbox.accept(&cx.env, previous, &items) {
            return;
        }
        for item in items {
            let item = self.void_if_repeated(cx, item);
            if self.may_deliver() {
                self.deliver(cx, &item);
                self.streams.inbox.deliver(&item);
            } else {
                self.backlog.push_from_peer(&mut cx.env, item);
            }
        }
    }

    pub(super) fn receive_status(&mut self, cx: &mut Context, from: Peer, text: &[u8]) {
        let Ok(status) = Status::decode(text) else {
            return;
        };
        if cx.env.catalog.version() == 0 && status.notifications != 0 {
            self.notifications = Notifications(status.notifications);
        }
        cx.clients.follow_pause(&cx.env, status.pause);
        if status.wants_key_events {
            self.wanted_until_tick = cx.env.now_tick + KEY_EVENTS_TICKS;
        }
        for gap in self.streams.receive_status(&cx.env, from.node, status) {
            self.close_exposed(cx, &gap);
        }
    }

    /// Returns true if this process publishes the messages and keyspace events of a log entry.
    pub(crate) fn begin_entry(&mut self, cx: &mut Context, entry: &AppliedEntry) -> bool {
        let (is_own, succession) = self.terms.begin_entry(entry);
        if !self.streams.member.confirms {
            return entry.is_primary;
        }
        if let Some(text) = succession {
            self.send_control(cx, SUCCESSION, &text);
        }
        let lacks_setting = || cx.env.catalog.version() == 0 && self.streams.awaits_first_answers();
        let may_have_events = is_own && (self.notifications.is_on() || lacks_setting());
        self.has_unrecorded_events |= may_have_events && !self.wants_key_events(cx);
        self.has_new_markers |= is_own;
        is_own
    }

    pub(crate) fn end_entry(&mut self, entry: &AppliedEntry) {
        self.terms.end_entry(entry);
    }

    /// Handles the PUBLISH and SPUBLISH requests of the scripts in a log entry.
    pub(crate) fn publish_logged(
        &mut self,
        cx: &mut Context,
        group: GroupId,
        requests: &[ArgsBuf],
        publishes: bool,
    ) {
        for args in requests.iter().map(ArgsBuf::as_args) {
            (self.terms).note(group, Message::is_for_shard(args), args.get(1));
            if publishes {
                self.publish(cx, Message::of(args));
            }
        }
    }

    /// Has all nodes close the subscribers of keyspace events, since some were dropped for lack of memory.
    pub(crate) fn report_dropped_events(&mut self, cx: &mut Context) {
        self.spread_gap(cx, &Gap::of_events().encode());
    }

    /// Has all nodes close the subscribers that an encoded gap affects.
    pub(super) fn spread_gap(&mut self, cx: &mut Context, gap: &[u8]) {
        if self.streams.member.confirms {
            self.send_control(cx, GAP, gap);
        }
    }

    /// Returns the ticket of a script's reply that must wait for its messages; `None` if it need not wait.
    pub(crate) fn hold_script_reply(&mut self) -> Option<u64> {
        self.streams.member.confirms.then(|| {
            self.last_ticket += 1;
            self.streams.rounds.hold(Reply::Script(self.last_ticket));
            self.last_ticket
        })
    }

    pub(crate) fn take_due_tickets(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.due_tickets)
    }

    pub(super) fn answer(&mut self, cx: &mut Context, reply: Reply, is_confirmed: bool) {
        if let Reply::Count(request_id, _) = &reply
            && let Some(client) = cx.clients.get_mut(request_id.conn)
        {
            client.unconfirmed_count -= 1;
        }
        match reply {
            // A script has committed. If its messages are lost, a loss or a missing marker will show that.
            Reply::Script(ticket) => self.due_tickets.push(ticket),
            Reply::Count(request_id, _) | Reply::Transaction(request_id, _) if !is_confirmed => {
                cx.env.counters.unknown += 1;
                cx.clients.conclude(request_id, &UNCONFIRMED);
            }
            Reply::Count(request_id, count) => {
                (cx.clients).reply(request_id, |replies| replies.integer(count));
            }
            Reply::Transaction(request_id, reply) => cx.clients.reply_encoded(request_id, &reply),
        }
    }

    /// Returns the pending messages for the other nodes. See [`crate::Front::take_deliveries`].
    pub(crate) fn take_deliveries(
        &mut self,
        cx: &mut Context,
        peers: impl Iterator<Item = Peer>,
    ) -> Vec<Delivery> {
        let mut deliveries = Vec::new();
        for message in self.for_peers.drain(..).rev() {
            (self.unrouted).push_front(Item::unnumbered(Class::Hint, message));
        }
        if self.reporter.is_due() || !self.unrouted.is_empty() {
            let peers = Vec::from_iter(peers);
            self.streams.follow(&cx.env, &peers);
            self.route(cx, &peers, &mut deliveries);
            if self.reporter.is_due() {
                (self.reporter).report(&cx.env, &self.listeners, &peers, &mut deliveries);
            }
        }
        self.drive_streams(cx, &mut deliveries);
        // These follow the statuses: a node must learn of losses before it confirms a SUBSCRIBE.
        deliveries.append(&mut self.answers);
        if !self.confirmations.is_empty() {
            let epoch = match self.streams.awaits_first_answers() {
                true => 0,
                false => self.reporter.acknowledged_epoch().unwrap_or(u64::MAX),
            };
            self.confirmations.release(cx, &mut self.listeners, epoch);
        }
        deliveries
    }

    fn route(&mut self, cx: &Context, peers: &[Peer], deliveries: &mut Vec<Delivery>) {
        let (items, streams) = (self.unrouted.make_contiguous(), &mut self.streams);
        let items = &items[..items.len().min(ROUTED_MESSAGES_PER_TURN)];
        let send = |to: Vec<_>, items: Vec<&Item>| {
            let is_loose = |item: &&Item| item.class == Class::Hint || !streams.member.confirms;
            let (loose, numbered): (Vec<_>, Vec<_>) = items.into_iter().partition(is_loose);
            streams.send(&cx.env, &to, &numbered);
            deliveries.extend((!loose.is_empty()).then(|| Delivery {
                to,
                messages: loose.iter().map(|item| item.message.clone()).collect(),
                transport: Transport::BestEffort,
            }));
        };
        let count = delivery::route(&cx.env, &self.subscriber_counts, peers, items, send);
        let routed = self.unrouted.drain(..count);
        if let Some(last) = routed.rev().find(|item| item.class == Class::Published) {
            self.streams.last_routed = last.number;
        }
        self.has_routing_left = !self.unrouted.is_empty();
        if !self.has_routing_left {
            self.unrouted = std::collections::VecDeque::new();
        }
    }

    fn drive_streams(&mut self, cx: &mut Context, deliveries: &mut Vec<Delivery>) {
        if std::mem::take(&mut self.has_unrecorded_events) {
            // A node without a lease may have confirmed a subscription that this one does not know.
            let has_no_lease = |node| !self.subscriber_counts.may_filter(&cx.env, node);
            self.streams.lose_events(&cx.env, has_no_lease);
        }
        if !self.streams.is_due && self.streams.rounds.is_empty() {
            return;
        }
        if !self.has_routing_left {
            self.streams.rounds.close(&cx.env);
        }
        for marker in self.streams.take_markers() {
            self.terms.adopt(marker);
        }
        let own = || Own {
            wants_key_events: self.listeners.wants_key_events(),
            notifications: self.notifications.0,
            pause: cx.clients.pause.notice(&cx.env),
            markers: self.unrouted.is_empty().then(|| self.terms.own_markers()),
        };
        for (reply, is_confirmed) in self.streams.end_turn(&cx.env, own, deliveries) {
            self.answer(cx, reply, is_confirmed);
        }
        self.is_outbox_full = self.streams.is_full(&cx.env);
        for gap in self.terms.take_gaps(&cx.env) {
            self.close_exposed(cx, &gap);
        }
        self.advance_handovers(cx);
    }

    /// Closes the subscribers of a node that may not learn of losses.
    pub(super) fn watch_witnesses(&mut self, cx: &mut Context) {
        if self.listeners.is_empty() {
            return;
        }
        if self.streams.is_cut_off() {
            self.close_exposed(cx, &Gap::all());
            // End the routers' links too, so that they subscribe at another node.
            for conn in Vec::from_iter(self.listeners.conns()) {
                if cx.clients.is_link(conn) {
                    self.close(cx, conn);
                }
            }
        } else if let Some(gap) = self.streams.forgotten_gap(&cx.env) {
            self.close_exposed(cx, &gap);
        }
    }

    /// Continues the shutdown of a node that leads no shard any more. Returns true once the other nodes have
    /// all its messages, and know that it needs none.
    pub(crate) fn leave(&mut self, cx: &Context) -> bool {
        if !self.streams.member.confirms {
            return true;
        }
        let is_drained = self.unrouted.is_empty()
            && self.streams.is_drained()
            && self.listeners.conns().all(|conn| is_of_sentinel(cx, conn));
        if is_drained && (std::mem::take(&mut self.has_new_markers) || !self.streams.has_left()) {
            self.streams.leave();
        }
        is_drained && self.streams.is_farewell_heard()
    }
}

/// At a router: reports a gap for the messages of a transaction whose reply came from a receipt. The node
/// that ran it has failed, perhaps before it published them.
pub(crate) fn report_doubtful_messages(cx: &mut Context, request: &SubRequest) {
    let (Keys::Transaction, Some(Via::Link(id))) = (request.spec.keys, request.via()) else {
        return;
    };
    let transaction = Transaction::parse(request.args.as_args());
    let commands = transaction.iter().flat_map(Transaction::commands);
    let channel = |args: Args<'_>| (Message::is_for_shard(args), args.get(1).to_vec().into());
    let gap = Gap {
        channels: commands
            .filter(|args| Message::is_request(*args))
            .map(channel)
            .collect(),
        ..Gap::default()
    };
    if let Some(link) = (cx.dispatcher.remote.touch_if_up(id)).filter(|_| !gap.channels.is_empty())
    {
        let args: [&[u8]; 3] = [b"KVORUM.LINK", b"GAP", &gap.encode()];
        link.put(args.into_iter(), Awaited::Nobody, cx.env.now_tick);
    }
}

//! PUBLISH, SUBSCRIBE and their relatives, and keyspace notifications.
//!
//! A node delivers a message to its own subscribers, and sends it once to each node that may have one
//! ([`delivery`]). A router sends it to a node, and receives it back ([`subscription_link`]). Shard channels
//! are treated alike, so a subscriber need not follow a slot that moves.
//!
//! A subscriber whose connection stays open gets every acknowledged message, once:
//!
//! - Each node reports its subscribers to all others ([`reporter`], [`report`]), which keep the
//!   [`subscriber_counts`] of them. SUBSCRIBE is confirmed once the live nodes know of it
//!   ([`confirmations`]).
//! - A publisher is answered once the nodes have confirmed its message ([`publishing`], [`streams`]).
//! - Messages of scripts and keyspace events survive a transfer of leadership ([`terms`]), and a router's
//!   subscriptions survive the shutdown of its node ([`handover`]).
//! - A router whose node fails sends its message to another, and the nodes drop the [`repeats`].
//! - Where a fault may have lost a message, its subscribers are closed ([`gaps`]).
//!
//! Until [`kvorum_kv::Feature::ConfirmedMessages`] is on, a message is sent once and may be lost.
//!
//! A message waits until the earlier requests of its connection are answered, and one in a transaction until
//! that is applied. Otherwise a subscriber that is told of a write could read the old value.
//!
//! An index finds the [`patterns`] that match. Messages for which a turn has no time wait in a [`backlog`].
//!
//! Recording keyspace notifications slows every write. So a node with a subscriber for them notifies all
//! others, immediately and then every second, and they record them for three seconds after that.

mod audience;
mod backlog;
mod confirmations;
pub(crate) mod delivery;
mod early;
mod format;
mod gaps;
mod handover;
mod inbox;
pub mod listeners;
mod names;
mod outbox;
mod patterns;
pub(crate) mod publishing;
mod repeats;
mod report;
mod reporter;
mod rounds;
mod streams;
mod subscriber_counts;
mod subscription_link;
pub(crate) mod terms;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use kvorum_base::name::parts_of;
use kvorum_base::slot::slot_of_key;
use kvorum_base::{ConnId, NodeId, Reader};
use kvorum_kv::{Feature, KeyEvent, NodeCommand, Run, ScriptCommand, Subscribers};
use kvorum_resp::{Args, Outcome as ReplyKind, Replies};

use crate::bugs;
use crate::context::Context;
use crate::dispatch::table::{self, Owner, SubRequest};
use crate::env::Env;
use crate::event::PortMode;
use crate::limits::{KEY_EVENTS_TICKS, MESSAGE_STEPS_PER_TURN, SUBSCRIBER_COUNTS_HEARTBEAT_MS};
use crate::outcome::RequestRefusal;
use crate::pause::Stall;
use crate::request::{Call, Cause, Ran, RequestId};
use crate::scripts::Scripts;
use crate::sentinel::Sentinel;
use crate::settings::notifications::Notifications;
use backlog::Backlog;
use confirmations::Confirmations;
use delivery::{Delivery, Peer};
use format::{Class, Item};
use handover::Handovers;
use listeners::{Kind, Listeners, Message, Subscriber, Weight};
use repeats::{Repeats, RouterId};
use reporter::Reporter;
use rounds::Reply;
use streams::Streams;
use subscriber_counts::SubscriberCounts;
use subscription_link::SubscriptionLink;
use terms::Terms;

/// The internal channels between nodes. No client receives their messages, or can send one.
const WANTS_KEY_EVENTS: &[u8] = b"__kvorum__:wants-key-events";
const BUSY: &[u8] = b"__kvorum__:busy";
const SCRIPT_LOADED: &[u8] = b"__kvorum__:script-loaded";
const SCRIPTS_FLUSHED: &[u8] = b"__kvorum__:scripts-flushed";
const SENTINEL_HELLO: &[u8] = b"__kvorum__:sentinel";
const COUNTS: &[u8] = b"__kvorum__:listeners";
const WANTS_COUNTS: &[u8] = b"__kvorum__:wants-listeners";
const LEASED_COUNTS: &[u8] = b"__kvorum__:leased-listeners";
const COUNTS_ACKNOWLEDGED: &[u8] = b"__kvorum__:knows-listeners";
const LARGE_REQUEST: &[u8] = b"__kvorum__:large-request";
const STARVED: &[u8] = b"__kvorum__:starved";
/// The internal channels of the streams, and those of the control messages within them.
const BATCH: &[u8] = b"__kvorum__:batch";
const STATUS: &[u8] = b"__kvorum__:status";
const GAP: &[u8] = b"gap";
const SUCCESSION: &[u8] = b"succession";
const FLUSH: &[u8] = b"flush";
const FLUSHED: &[u8] = b"flushed";
const INTERNAL: [&[u8]; 13] = [
    BATCH,
    STATUS,
    LEASED_COUNTS,
    COUNTS_ACKNOWLEDGED,
    LARGE_REQUEST,
    STARVED,
    COUNTS,
    WANTS_COUNTS,
    WANTS_KEY_EVENTS,
    BUSY,
    SCRIPT_LOADED,
    SCRIPTS_FLUSHED,
    SENTINEL_HELLO,
];

const CUT_OFF: RequestRefusal = RequestRefusal::unavailable(
    "CLUSTERDOWN this node is shutting down, or reaches too few nodes; nothing was published",
);

#[derive(Default, Debug)]
pub(crate) struct PubSub {
    listeners: Listeners,
    subscription_link: SubscriptionLink,
    subscriber_counts: SubscriberCounts,
    reporter: Reporter,
    confirmations: Confirmations,
    streams: Streams,
    terms: Terms,
    handovers: Handovers,
    repeats: Repeats,
    notifications: Notifications,
    /// The number of this process's last message, and the ticket of the last script's reply.
    last_number: u64,
    last_ticket: u64,
    /// The tickets of the scripts' replies that the node may now send.
    due_tickets: Vec<u64>,
    /// The connections to close at the end of the turn.
    closing: Vec<ConnId>,
    /// True if this turn has applied an entry of this process without recording its keyspace events.
    has_unrecorded_events: bool,
    /// True if this process has applied an entry of its own since it last said that it leaves.
    has_new_markers: bool,
    is_outbox_full: bool,
    /// The messages of the transactions in flight. They are published if their transaction runs.
    unsent: BTreeMap<(ConnId, u32), Vec<Message>>,
    /// Internal messages for the other nodes. They are sent before the clients' messages in `unrouted`.
    for_peers: Vec<Message>,
    /// Published messages that have not left for the other nodes.
    unrouted: VecDeque<Item>,
    /// True if the last loop iteration ran out of time before it had routed all messages to other nodes.
    has_routing_left: bool,
    backlog: Backlog,
    /// The total work of writing messages to subscribers, in the unit of [`MESSAGE_STEPS_PER_TURN`].
    delivery_steps: u64,
    /// The value of [`Self::steps`] when this event-loop iteration began.
    turn_start_steps: u64,
    /// True if messages published at this node were left undelivered by the last event-loop iteration.
    is_congested: bool,
    /// True if a PUBLISH waits until the backlog of undelivered messages is gone.
    has_held_publisher: bool,
    /// Unsent answers to other nodes' subscriber reports: acknowledgements, and requests for a full report.
    answers: Vec<Delivery>,
    published_count: u64,
    /// The tick until which another node wants keyspace notifications.
    wanted_until_tick: u64,
}

impl PubSub {
    /// Refuses a router's message if this node could not get it confirmed, so that the router tries another.
    pub(crate) fn refuses_forwarded(&self, cx: &mut Context, request_id: RequestId) -> bool {
        let refuses = cx.clients.is_link(request_id.conn)
            && (self.streams.has_left() || !self.streams.may_publish());
        if refuses {
            cx.clients.conclude(request_id, &CUT_OFF.into());
        }
        refuses
    }

    /// Delays a PUBLISH if too few nodes could confirm it, or if this event-loop iteration's work limit is
    /// used up. Delayed ones go first later.
    pub(crate) fn admit_message(&mut self, cx: &Context, call: &Call<'_>) -> Ran {
        if !self.streams.may_publish() {
            return Err(Cause::Group(0));
        }
        if cx.env.is_router() || !self.is_congested && (call.was_held || self.has_time()) {
            return Ok(());
        }
        self.has_held_publisher = true;
        Err(Cause::Messages)
    }

    /// Publishes a client's message, after the earlier requests of its connection are done.
    pub(crate) fn send_message(&mut self, cx: &mut Context, call: &Call<'_>) {
        if cx.env.is_router() {
            // Send it to the owner of the channel's slot, so that the messages of one channel stay in order.
            let slot = slot_of_key(call.args.get(1));
            let owner = Owner::Message(cx.dispatcher.number_message());
            let mut request = SubRequest::new(call, call.args.into(), slot, owner);
            if Feature::ConfirmedMessages.is_on_at(cx.env.level) {
                request.class = table::Class::Once;
            }
            cx.send_request(request);
        } else {
            let reached = self.reached(cx, call, call.args) as i64;
            let id = call.receipt.map(|id| RouterId {
                sender: id.sender,
                number: id.number,
                oldest: id.oldest,
            });
            self.publish_with_id(cx, Message::of(call.args), id);
            if let Some(client) = cx.clients.get_mut(call.request_id.conn) {
                client.unconfirmed_count += 1;
            }
            let reply = Reply::Count(call.request_id, reached);
            match self.streams.member.confirms {
                true => self.streams.rounds.hold(reply),
                false => self.answer(cx, reply, true),
            }
        }
    }

    /// Returns the subscriber count with which a node answers a PUBLISH. A cluster client gets only the
    /// count of its port, as in Redis Cluster.
    pub(crate) fn reached(&self, cx: &Context, call: &Call<'_>, args: Args<'_>) -> u64 {
        if call.mode == PortMode::Redis || cx.clients.is_link(call.request_id.conn) {
            return self.listeners.reached(args) + self.subscriber_counts.reached(args);
        }
        let mut reached = 0;
        self.listeners.each(&Message::of(args), |conn, _| {
            let is_counted = (cx.clients.get(conn))
                .is_some_and(|client| !client.is_link() && client.profile.is_counted_at(call.mode));
            reached += u64::from(is_counted && !is_of_sentinel(cx, conn));
        });
        reached
    }

    pub(crate) fn subscriptions(&self) -> impl Iterator<Item = (&[u8], Option<u64>)> {
        let all = (self.listeners.all_names()).chain(self.subscriber_counts.all_names());
        all.map(|(kind, name, count)| (name, (kind == Kind::Pattern).then_some(count)))
    }

    pub(crate) fn subscribers(&self, channel: &[u8]) -> Subscribers {
        let (own, others) = (
            self.listeners.subscribers(channel),
            self.subscriber_counts.subscribers(channel),
        );
        Subscribers {
            reached: own.reached + others.reached,
            of_channel: own.of_channel + others.of_channel,
            of_shard_channel: own.of_shard_channel + others.of_shard_channel,
        }
    }

    pub(crate) fn change_listening(
        &mut self,
        cx: &mut Context,
        call: &Call<'_>,
        kind: Kind,
        begins: bool,
    ) -> Ran {
        let (request_id @ RequestId { conn, seq, stamp }, args) = (call.request_id, call.args);
        let limit = cx.env.config.subscription_limit();
        // Routers are exempt from the limit, since each subscribes for many clients.
        if begins && !cx.clients.is_link(conn) && self.listeners.bytes_with(conn, args) > limit {
            let text = format!(
                "ERR a client listens to at most {limit} bytes of names: subscribe to a pattern instead"
            );
            cx.clients.reply_error(call.request_id, text);
            return Ok(());
        }
        if begins
            && cx.env.is_router()
            && !self.has_confirmed_all(cx, call.request_id, kind, args.skip(1))
        {
            return Err(Cause::SubscriptionLink);
        }
        let client = &cx.clients[conn];
        let weight = match client.profile.mode {
            PortMode::Sentinel => Weight::Nobody,
            _ if client.is_link() => Weight::Counted,
            _ => Weight::One,
        };
        let mut must_wait = begins && weight != Weight::Nobody;
        if must_wait && !self.admit_subscriber(cx, request_id)? {
            return Ok(());
        }
        must_wait &= !self.confirmations.is_empty()
            || self.reporter.acknowledged_epoch().is_some()
            || self.streams.awaits_first_answers();
        must_wait &= !cx.env.config.planted.has(bugs::SUBSCRIBE_CONFIRMED_EARLY);
        let mut names = Vec::new();
        let subscriber = Subscriber { conn, weight };
        let change = |replies: &mut Replies<'_>| {
            names = (self.listeners).change(subscriber, kind, begins, args, replies);
        };
        if must_wait {
            let epoch = self.reporter.open_epoch();
            self.confirmations
                .withhold(cx, call.request_id, epoch, change);
        } else {
            cx.clients[conn].connection.confirm(seq, change);
            if begins && weight != Weight::Nobody {
                self.listeners.note_confirmed(conn, cx.env.now_tick);
            }
        }
        cx.clients[conn].profile.listens = self.listeners.counts(conn);
        cx.clients.statistics.answered(stamp, ReplyKind::Value);
        let names = names.into_iter().map(|name| (kind, name)).collect();
        if !cx.env.is_router() {
            self.reporter.note(names);
        } else if begins {
            self.deliver_early_messages(cx, call.request_id);
        } else {
            self.unsubscribe(cx, conn, names);
        }
        if begins && !cx.env.is_router() && self.listeners.wants_key_events() {
            self.request_key_events(cx);
            self.streams.send_markers_to_all();
        }
        Ok(())
    }

    /// Returns true if this node will get a new subscriber's messages. While it is cut off, a client waits.
    /// Otherwise the connection is closed, so that it goes to another node.
    fn admit_subscriber(&mut self, cx: &mut Context, request_id: RequestId) -> Result<bool, Cause> {
        let client = &mut cx.clients[request_id.conn];
        let is_moving = client.is_link() && client.profile.is_listening();
        let is_late = self.handovers.is_stopping() && (!is_moving || self.streams.has_left());
        if is_late || client.is_link() && self.streams.is_cut_off() {
            client.connection.close_before(request_id.seq);
            return Ok(false);
        }
        (!self.streams.is_cut_off())
            .then_some(true)
            .ok_or(Cause::Group(0))
    }

    /// Returns true if a client waits for the confirmation of a subscription.
    #[inline]
    pub(crate) fn withholds_for(&self, cx: &Context, conn: ConnId) -> bool {
        !self.confirmations.is_empty() && cx.clients[conn].withheld_count > 0
    }

    /// Sends all replies that wait for other nodes, since this one stops.
    pub(crate) fn give_up_all(&mut self, cx: &mut Context) {
        (self.confirmations).release(cx, &mut self.listeners, u64::MAX);
        for reply in self.streams.rounds.take_all() {
            self.answer(cx, reply, false);
        }
    }

    pub(crate) fn closed(&mut self, cx: &mut Context, conn: ConnId) {
        self.stop_listening(cx, conn);
        self.handovers.forget(conn);
    }

    pub(crate) fn stop_listening(&mut self, cx: &mut Context, conn: ConnId) {
        let left = self.listeners.leave(conn);
        match cx.env.is_router() {
            true => self.unsubscribe(cx, conn, self.subscription_link.names_of(conn)),
            false => self.reporter.note(left),
        }
    }

    /// Publishes the messages of a transaction that has ended, or drops them if it did not run. `withheld` is
    /// its reply, if that waits for their confirmation.
    #[inline]
    pub(crate) fn publish_unsent(
        &mut self,
        cx: &mut Context,
        request_id: RequestId,
        was_run: bool,
        withheld: Option<Vec<u8>>,
    ) {
        let Some(unsent) = self.unsent.remove(&request_id.key()) else {
            return;
        };
        cx.clients.withheld.remove(&request_id.key());
        for message in unsent.into_iter().filter(|_| was_run) {
            self.publish(cx, message);
        }
        if let Some(reply) = withheld {
            (self.streams.rounds).hold(Reply::Transaction(request_id, reply));
        }
    }

    /// Delivers queued pub/sub messages until a work budget is spent, then resets it for the next iteration.
    pub(crate) fn end_turn(&mut self, cx: &mut Context) {
        self.turn_start_steps = self.steps();
        while self.has_time()
            && let Some(item) = self.backlog.pop()
        {
            self.deliver(cx, &item);
            if item.origin != cx.env.config.incarnation {
                self.streams.note_delivered(&item);
            }
        }
        self.watch_subscription_links(cx);
        self.turn_start_steps = self.steps();
        self.is_congested = self.backlog.has_own() || self.has_routing_left || self.is_outbox_full;
        cx.clients.retries_held |=
            !self.is_congested && std::mem::take(&mut self.has_held_publisher);
    }

    pub(crate) fn is_congested(&self) -> bool {
        self.is_congested
    }

    pub(crate) fn has_backlog(&self) -> bool {
        !self.backlog.is_empty() || !self.unrouted.is_empty() || self.streams.is_due
    }

    /// Returns the total work spent on pub/sub so far, in units of the cost of matching one pattern byte.
    fn steps(&self) -> u64 {
        self.delivery_steps + self.listeners.steps() + self.subscriber_counts.steps()
    }

    fn has_time(&self) -> bool {
        self.steps() - self.turn_start_steps < MESSAGE_STEPS_PER_TURN
    }

    fn may_deliver(&self) -> bool {
        self.backlog.is_empty() && self.has_time()
    }

    fn deliver(&mut self, cx: &mut Context, item: &Item) {
        if item.class == Class::Control {
            return self.act_on_control(cx, item);
        }
        let (message, handovers) = (&item.message, &mut self.handovers);
        let audiences = || self.listeners.audiences(message);
        let count = std::cell::LazyCell::new(|| audiences().map(|(_, all)| all.len()).sum());
        for (pattern, subscribers) in audiences() {
            self.delivery_steps += if handovers.has_arrivals() {
                let passing = subscribers.filter(|conn| handovers.passes(*conn, item, pattern));
                audience::notify(
                    cx,
                    message,
                    pattern,
                    Vec::from_iter(passing).into_iter(),
                    || *count,
                )
            } else {
                audience::notify(cx, message, pattern, subscribers, || *count)
            };
        }
    }

    pub(crate) fn take_published_count(&mut self) -> u64 {
        std::mem::take(&mut self.published_count)
    }

    /// Runs the timers for exchanging subscriber counts. Asks for a full report from nodes whose updates it
    /// missed.
    pub(crate) fn tick_counts(&mut self, cx: &mut Context) {
        self.watch_witnesses(cx);
        let env = &cx.env;
        let is_heartbeat_due =
            env.ms_since(0) % SUBSCRIBER_COUNTS_HEARTBEAT_MS < env.config.tick_ms;
        self.reporter.tick(is_heartbeat_due);
        if is_heartbeat_due {
            self.streams.heartbeat(env);
            self.repeats.forget_idle(env);
            self.subscriber_counts.forget_silent(env);
            let ask = |(node, incarnation): (NodeId, u64)| {
                Delivery::brief(node, WANTS_COUNTS, &incarnation.to_le_bytes())
            };
            self.answers.extend(self.subscriber_counts.gaps().map(ask));
        }
    }

    pub(crate) fn peer_reset(&mut self, node: NodeId) {
        self.subscriber_counts.end_lease(node);
    }

    /// Handles a message from another node: acts on an internal one, and delivers any other to subscribers.
    pub(crate) fn receive_peer(
        &mut self,
        cx: &mut Context,
        from: Peer,
        message: &Message,
        scripts: &mut Scripts,
        sentinel: Option<&mut Sentinel>,
    ) {
        let text = &message.text[..];
        let own = || cx.env.config.incarnation.to_le_bytes();
        let ticks = || text.try_into().map_or(0, u32::from_le_bytes);
        match &message.channel[..] {
            WANTS_KEY_EVENTS => self.wanted_until_tick = cx.env.now_tick + KEY_EVENTS_TICKS,
            BATCH => self.receive_batch(cx, from, message),
            STATUS => self.receive_status(cx, from, text),
            SCRIPT_LOADED => drop(scripts.learn(text)),
            SCRIPTS_FLUSHED => scripts.forget(),
            COUNTS => self.receive_report(&cx.env, from.node, text, false),
            LEASED_COUNTS if from.is_live => self.receive_report(&cx.env, from.node, text, true),
            COUNTS_ACKNOWLEDGED if from.is_live && text.starts_with(&own()) => {
                let epoch = Reader::new(&text[own().len()..]).u64("epoch");
                self.reporter.acknowledge(from.node, epoch.unwrap_or(0));
            }
            WANTS_COUNTS if text == own() => self.reporter.list_for(from.node),
            SENTINEL_HELLO => {
                if let Some(sentinel) = sentinel {
                    sentinel.receive(text, cx.env.wall.get());
                }
            }
            BUSY => cx.env.pause.receive_node_pause(from.node, ticks(), false),
            LARGE_REQUEST => {
                cx.env.pause.receive_node_pause(from.node, ticks(), true);
            }
            STARVED => cx.env.starvation.receive(from.node, ticks()),
            LEASED_COUNTS | COUNTS_ACKNOWLEDGED | WANTS_COUNTS => {}
            _ => {
                let item = Item::unnumbered(Class::Published, message.clone());
                match self.may_deliver() {
                    true => self.deliver(cx, &item),
                    false => self.backlog.push_from_peer(&mut cx.env, item),
                }
            }
        }
    }

    /// Applies another node's report of its subscriber counts. If asked to, acknowledges it by echoing the
    /// sender's process id and sequence number (8 bytes each). A malformed report is treated as lost.
    fn receive_report(&mut self, env: &Env, from: NodeId, report: &[u8], has_lease: bool) {
        if let Ok(Some((incarnation, epoch))) =
            self.subscriber_counts.receive(env, from, report, has_lease)
        {
            if self.streams.member.confirms {
                self.streams.answer(from, true);
            }
            let text = [incarnation, epoch].map(u64::to_le_bytes);
            self.answers.push(Delivery::brief(
                from,
                COUNTS_ACKNOWLEDGED,
                text.as_flattened(),
            ));
        }
    }

    /// Sends a SCRIPT LOAD or FLUSH on to all nodes, unless `stored`, its reply in this process, is an error.
    /// Returns true at a router, which forwards it to one node; that node's answer goes to `owner`.
    pub(crate) fn spread_scripts(
        &mut self,
        cx: &mut Context,
        call: &Call<'_>,
        stored: &[u8],
        owner: Owner,
    ) -> bool {
        let (channel, text) = match call.spec.run {
            _ if stored.starts_with(b"-") => return false,
            Run::Node(NodeCommand::Script(ScriptCommand::Load)) => {
                (SCRIPT_LOADED, call.args.get(2))
            }
            Run::Node(NodeCommand::Script(ScriptCommand::Flush)) => (SCRIPTS_FLUSHED, &b""[..]),
            _ => return false,
        };
        if !cx.env.is_router() {
            self.for_peers.push(Message::new(channel, text));
            return false;
        }

        if owner == Owner::Client && channel == SCRIPTS_FLUSHED {
            // Delay the client's next requests, so that a SCRIPT LOAD cannot overtake this SCRIPT FLUSH.
            cx.clients[call.request_id.conn].awaits = Some(call.request_id.seq);
        }
        cx.send(call, kvorum_base::Slot::default(), owner);
        true
    }

    pub(crate) fn wants_key_events(&self, cx: &Context) -> bool {
        self.notifications.is_on()
            && (cx.env.now_tick < self.wanted_until_tick
                || self.listeners.wants_key_events()
                || self.subscriber_counts.wants_key_events()
                || self.streams.awaits_first_answers())
    }

    pub(crate) fn set_notifications(&mut self, notifications: Notifications) {
        self.notifications = notifications;
    }

    pub(crate) fn request_key_events(&mut self, cx: &Context) {
        if !cx.env.is_router() && self.notifications.is_on() && self.listeners.wants_key_events() {
            let request = Message::new(WANTS_KEY_EVENTS, b"");
            self.for_peers.push(request);
        }
    }

    /// Tells the other nodes how long this one is busy, so that they extend request deadlines
    /// ([`crate::pause`]).
    pub(crate) fn announce_pause(&mut self, stall: Stall) {
        let counts = [
            (BUSY, stall.ticks),
            (LARGE_REQUEST, stall.large_request_ticks),
        ];
        for (channel, ticks) in counts.into_iter().filter(|(_, ticks)| *ticks > 0) {
            self.for_peers
                .push(Message::new(channel, &(ticks as u32).to_le_bytes()));
        }
    }

    pub(crate) fn announce_starvation(&mut self, ticks: u64) {
        (self.for_peers).push(Message::new(STARVED, &(ticks as u32).to_le_bytes()));
    }

    pub(crate) fn send_sentinel_hello(&mut self, text: &str) {
        self.for_peers
            .push(Message::new(SENTINEL_HELLO, text.as_bytes()));
    }

    /// Publishes an event to the subscribers at the Sentinel port, which get no ordinary messages.
    pub(crate) fn notify_sentinel_clients(&self, cx: &mut Context, channel: &str, text: &str) {
        let message = Message::new(channel.as_bytes(), text.as_bytes());
        self.listeners.each(&message, |conn, pattern| {
            if is_of_sentinel(cx, conn) {
                cx.clients
                    .notice(conn, |replies| message.write_reply(pattern, replies));
            }
        });
    }

    /// Publishes the keyspace notifications that the setting selects, on `__keyspace` and `__keyevent`
    /// channels.
    pub(crate) fn publish_key_events(&mut self, cx: &mut Context, events: Vec<KeyEvent>) {
        for KeyEvent { event, name } in events {
            let (database, key) = parts_of(&name);
            if self.notifications.selects(b'K', &event) {
                let channel = [format!("__keyspace@{database}__:").as_bytes(), key].concat();
                self.publish(cx, Message::new(&channel, event.as_bytes()));
            }
            if self.notifications.selects(b'E', &event) {
                let channel = format!("__keyevent@{database}__:{event}");
                self.publish(cx, Message::new(channel.as_bytes(), key));
            }
        }
    }

    /// Holds back a transaction's pub/sub messages until the transaction has ended.
    pub(crate) fn defer(
        &mut self,
        cx: &mut Context,
        request_id: RequestId,
        messages: Vec<Message>,
    ) {
        if self.streams.member.confirms {
            cx.clients.withheld.insert(request_id.key());
        }
        self.unsent.insert(request_id.key(), messages);
    }

    pub(crate) fn has_deferred(&self, request_id: RequestId) -> bool {
        self.unsent.contains_key(&request_id.key())
    }

    pub(crate) fn listeners(&self) -> &Listeners {
        &self.listeners
    }
}

fn is_of_sentinel(cx: &Context, conn: ConnId) -> bool {
    cx.clients
        .get(conn)
        .is_some_and(|client| client.profile.mode == PortMode::Sentinel)
}

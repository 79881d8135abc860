//! The methods that a node calls on its front end, with events and queries. Each delegates to one part.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::{GroupId, NodeId, SlotSet, Term};
use kvorum_kv::limits::HEADROOM_BYTES_MIN;
use kvorum_kv::{Changes, KeyEvent, ScriptCall, SideEffects, Subscribers};

use super::Front;
use crate::backend::remote::wire::put_slots;
use crate::config::Config;
use crate::connection::client::Client;
use crate::connection::headroom::LinkHeadrooms;
use crate::event::{Effect, PortMode};
use crate::feeds::source::ChangedBy;
use crate::links;
use crate::pause::Stall;
use crate::pubsub::delivery::{Delivery, Member, Peer};
use crate::pubsub::listeners::Message;
use crate::pubsub::terms::AppliedEntry;
use crate::ranges::RangeTable;
use crate::receipt::Led;
use crate::request::ReplyTo;
use crate::sentinel::{Observation, SWITCH_MASTER, Sentinel, SentinelConfig};

impl Front {
    /// Returns the number of reads and writes answered since the last call, and their total latency in
    /// microseconds. Blocking commands do not count.
    pub fn take_latency(&mut self) -> (u64, u64) {
        std::mem::take(&mut self.cx.clients.statistics.latency)
    }

    /// Returns the monotonic clock, in microseconds. Use it only for timing, never for results.
    #[must_use]
    pub fn now_us(&self) -> u64 {
        self.cx.env.now_us
    }

    /// Returns the monotonic clock at the last [`crate::Event::Clocks`], in microseconds.
    #[must_use]
    pub fn clocks_us(&self) -> u64 {
        self.cx.env.clocks_us
    }

    /// Returns true if [`Self::advance`] would retry requests that could not run earlier.
    #[must_use]
    pub fn retries_held(&self) -> bool {
        self.cx.clients.retries_held
    }

    /// Makes a client's later requests wait for this one. Returns false if another is already in flight.
    #[must_use]
    pub fn keep_alone(&mut self, to: ReplyTo) -> bool {
        self.cx.clients.get_mut(to.conn).is_some_and(|client| {
            if client.connection.outstanding() == 1 {
                client.awaits = Some(to.seq);
            }
            client.awaits == Some(to.seq)
        })
    }

    #[must_use]
    pub fn is_gone(&self, to: ReplyTo) -> bool {
        self.cx.clients.get(to.conn).is_none()
    }

    /// Returns the total bytes of all replies so far, which count towards an event-loop iteration's work
    /// limit.
    #[must_use]
    #[inline]
    pub fn reply_bytes(&self) -> u64 {
        self.cx.clients.reply_bytes
    }

    /// Retries everything that waits, since a primary or the owner of a slot has changed.
    pub fn groups_changed(&mut self) {
        self.cx.void_rounds();
        self.cx.clients.retries_held = true;
        self.cx.dispatcher.remote.want_map();
        self.cx.dispatcher.wait_queues.signal_all_ready();
        self.cx.dispatcher.wake_all();
    }

    /// Sets how much memory the process has free for requests; `None` for no limit.
    pub fn set_headroom(&mut self, bytes: Option<u64>) {
        self.cx.clients.memory.headroom = bytes.and_then(|bytes| usize::try_from(bytes).ok());
    }

    /// Returns the free memory minus the buffered replies. The result is always enough for the largest value.
    #[must_use]
    #[inline]
    pub fn reply_room(&self) -> u64 {
        (self.cx.clients.reply_room() as u64).max(HEADROOM_BYTES_MIN)
    }

    /// Returns the free memory of each connected front end that has reported being short of it.
    #[must_use]
    pub fn link_headrooms(&self) -> &LinkHeadrooms {
        &self.cx.clients.memory.of_links
    }

    /// Returns true if replies that clients have not read yet use up the memory budget for large reads.
    #[must_use]
    #[inline]
    pub fn lacks_room_for_replies(&self) -> bool {
        self.cx.clients.room_for_large_reads() == 0
    }

    /// Records that this node's long-running reads use `bytes` of memory, and returns their current limit.
    #[must_use]
    pub fn room_for_long_reads(&mut self, bytes: u64) -> u64 {
        let clients = &mut self.cx.clients;
        clients.allowance.long_read_bytes = bytes as usize;
        clients
            .room_for_large_reads()
            .saturating_sub(clients.allowance.search_bytes) as u64
    }

    /// Returns true if the request came from another front end whose output buffer here is too full for more.
    #[must_use]
    #[inline]
    pub fn is_choked(&self, to: ReplyTo) -> bool {
        self.cx.clients.is_choked(to)
    }

    #[must_use]
    #[inline]
    pub fn has_waiters(&self) -> bool {
        !self.cx.dispatcher.wait_queues.is_empty()
    }

    #[must_use]
    pub fn is_awaited(&self, name: &[u8]) -> bool {
        self.cx.dispatcher.wait_queues.has_queue(name)
    }

    /// Signals to blocked clients that a log entry may have added elements to these keys.
    #[inline]
    pub fn signal_ready<'a, Keys: Iterator<Item = &'a [u8]>>(
        &mut self,
        keys: impl FnOnce() -> Keys,
    ) {
        if self.has_waiters() {
            self.cx.dispatcher.wait_queues.signal_ready(keys());
        }
    }

    /// Rechecks the keys of blocked clients, after another thread has finished using a shard's data.
    pub fn keys_are_back(&mut self) {
        self.cx.dispatcher.wait_queues.signal_hidden_ready();
    }

    /// Returns true if this process publishes the messages and keyspace events of a log entry. Call it before
    /// each part of the entry is applied, and [`Self::end_entry`] after the last.
    pub fn begin_entry(&mut self, entry: &AppliedEntry) -> bool {
        self.pubsub.begin_entry(&mut self.cx, entry)
    }

    pub fn end_entry(&mut self, entry: &AppliedEntry) {
        self.pubsub.end_entry(entry);
    }

    /// Returns a ticket if the reply of a script that has published must wait until the other nodes have its
    /// messages. [`Self::take_due_tickets`] returns the ticket when they do.
    pub fn hold_script_reply(&mut self) -> Option<u64> {
        self.pubsub.hold_script_reply()
    }

    pub fn take_due_tickets(&mut self) -> Vec<u64> {
        self.pubsub.take_due_tickets()
    }

    pub fn set_member(&mut self, member: Member) {
        self.pubsub.set_member(member);
    }

    /// Continues the shutdown of a node that has handed over its shards. Returns true once no pub/sub message
    /// depends on it.
    pub fn leave(&mut self) -> bool {
        self.pubsub.leave(&self.cx)
    }

    /// Wakes the clients blocked on keys that scripts have changed. If `publishes`, also sends their
    /// messages.
    pub fn apply_side_effects(&mut self, group: GroupId, effects: &SideEffects, publishes: bool) {
        if effects.removed_unnamed {
            self.cx.dispatcher.wait_queues.signal_all_ready();
        }
        self.signal_ready(|| effects.touched.iter().map(|name| &name[..]));
        (self.pubsub).publish_logged(&mut self.cx, group, &effects.messages, publishes);
    }

    /// Returns this loop iteration's pub/sub messages for the other nodes, and confirms the subscriptions
    /// that those nodes have acknowledged. `peers` are all other nodes, in the order of their ids.
    pub fn take_deliveries(&mut self, peers: impl Iterator<Item = Peer>) -> Vec<Delivery> {
        let deliveries = self.pubsub.take_deliveries(&mut self.cx, peers);
        self.settle();
        deliveries
    }

    /// Returns how many clients of the whole cluster listen to a channel.
    #[must_use]
    pub fn subscribers(&self, channel: &[u8]) -> Subscribers {
        self.pubsub.subscribers(channel)
    }

    /// Yields the cluster's subscribed channels, and its patterns with their subscribers. Names may repeat.
    pub fn subscriptions(&self) -> impl Iterator<Item = (&[u8], Option<u64>)> {
        self.pubsub.subscriptions()
    }

    pub fn take_published_count(&mut self) -> u64 {
        self.pubsub.take_published_count()
    }

    /// Call it when the connection to `node` breaks. Its report of subscribers is then no longer trusted, so
    /// it is sent all pub/sub messages.
    pub fn peer_reset(&mut self, node: NodeId) {
        self.pubsub.peer_reset(node);
    }

    /// Handles a pub/sub message from another node, which may be an internal one.
    pub fn receive_peer(&mut self, from: Peer, message: &Message) {
        let (scripts, sentinel) = (&mut self.scripts, self.sentinel.as_mut());
        (self.pubsub).receive_peer(&mut self.cx, from, message, scripts, sentinel);
    }

    #[must_use]
    pub fn wants_key_events(&self) -> bool {
        self.pubsub.wants_key_events(&self.cx)
    }

    pub fn publish_key_events(&mut self, events: Vec<KeyEvent>) {
        self.pubsub.publish_key_events(&mut self.cx, events);
    }

    /// Closes the subscribers of keyspace events at all nodes, since a shard has dropped some.
    pub fn report_dropped_events(&mut self) {
        self.pubsub.report_dropped_events(&mut self.cx);
    }

    /// Returns true if MONITOR needs the commands that scripts call.
    #[must_use]
    pub fn wants_calls(&self) -> bool {
        self.monitors.wants_calls()
    }

    pub fn show_calls(&mut self, to: ReplyTo, calls: Vec<ScriptCall>) {
        self.monitors.show_calls(&mut self.cx, to, calls);
    }

    /// Answers KVORUM.LINK FEED, a subscription to changed keys, after the replica's ReadIndex round.
    pub fn subscribe_to_feed(
        &mut self,
        to: ReplyTo,
        group: GroupId,
        term: Term,
        slots: &Arc<SlotSet>,
    ) {
        let position = self.sources.subscribe(&self.cx.env, to, group, term, slots);
        self.answer(to, |replies| {
            replies.array(2);
            replies.bulk(&position);
            put_slots(slots, replies);
        });
    }

    /// Returns true if any front end subscribes here to this Raft group's changed keys, for client tracking.
    #[must_use]
    #[inline]
    pub fn has_feed(&self, group: GroupId) -> bool {
        self.sources.has(group)
    }

    /// Adds changed keys to a group's change feed, which drives client tracking.
    pub fn feed(&mut self, group: GroupId, changes: &Changes, by: ChangedBy) {
        self.sources.add(&self.cx.env, group, changes, by);
    }

    /// Records that a shard of this node is busy in the coming tick, so that request deadlines are postponed.
    pub fn note_busy(&mut self) {
        self.cx.env.pause.note_busy();
    }

    /// Returns the number of ticks by which busy shards have postponed all deadlines.
    #[must_use]
    pub fn paused_ticks(&self) -> u64 {
        self.cx.env.pause.ticks()
    }

    /// Returns the part of [`Self::paused_ticks`] that this node itself causes.
    #[must_use]
    pub fn own_pause_ticks(&self) -> u64 {
        self.cx.env.pause.own().ticks
    }

    /// Returns the other nodes that have announced that they are busy, and for how long.
    #[must_use]
    pub fn stalls(&self) -> &BTreeMap<NodeId, Stall> {
        self.cx.env.pause.of_nodes()
    }

    /// Returns the other nodes that are short of CPU time, and for how many ticks each may be silent.
    #[must_use]
    pub fn starved_nodes(&self) -> &BTreeMap<NodeId, u64> {
        &self.cx.env.starvation.of_nodes
    }

    /// Updates the Raft groups that this node leads, and reports them to the connected front ends.
    pub fn set_led(&mut self, led: Vec<Led>) {
        self.links.set_led(&mut self.cx, led);
    }

    /// Adopts the addresses and ports in `config`, after nodes have joined or changed their addresses.
    pub fn readdress(&mut self, config: &Config) {
        links::readdress(&mut self.cx, config);
    }

    /// Adopts the node's table of key ranges, for the databases that are sharded by range.
    pub fn take_ranges(&mut self, table: &Arc<RangeTable>) {
        links::take_ranges(&mut self.cx, table);
    }

    /// Records the IP address at which this node is connected to a peer's host; `None` when the link ends.
    pub fn note_peer(&mut self, host: &str, ip: Option<String>) {
        links::note_peer(&mut self.cx, host, ip);
    }

    /// Returns the IP address at which some node last had a link to a host.
    #[must_use]
    pub fn last_ip_of(&self, host: &str) -> Option<&str> {
        self.cx.dispatcher.remote.ips.get(host).map(String::as_str)
    }

    /// Records the highest feature level that any shard is known to have enabled, and the `expected` one that
    /// the cluster has or is about to have. `is_guess` is true until the other nodes have told their levels.
    pub fn set_level(&mut self, level: u32, expected: u32, is_guess: bool) {
        self.cx.env.is_level_guessed = is_guess;
        links::set_level(&mut self.cx, level, expected);
    }

    /// Closes the routers' pub/sub connections, since this node is cut off and misses messages.
    pub fn close_listening_links(&mut self) {
        for conn in self.cx.clients.routers() {
            if self.cx.clients[conn].profile.is_listening() {
                self.blocking.kill(&mut self.cx, conn);
            }
        }
    }

    pub fn open_sentinel(&mut self, config: SentinelConfig) {
        self.sentinel = Some(Sentinel::new(config));
    }

    /// Returns true if this node has a Sentinel port, and so must call [`Self::observe`].
    #[must_use]
    pub fn has_sentinel(&self) -> bool {
        self.sentinel.is_some()
    }

    /// Gives the Sentinel the node's view of the cluster. Call it several times in each election timeout.
    pub fn observe(&mut self, seen: Observation) {
        let Some(sentinel) = &mut self.sentinel else {
            return;
        };
        // At start-up a node reports itself as the Sentinel master until it hears from the other nodes. Do
        // not log the master switch that follows.
        let has_settled = self.cx.env.ms_since(0) > 2 * seen.down_after_ms;
        let (was_cut_off, was_given_up) = (sentinel.is_cut_off(), sentinel.is_given_up());
        for (channel, text) in sentinel.observe(seen, self.cx.env.wall.get()) {
            self.pubsub
                .notify_sentinel_clients(&mut self.cx, channel, &text);
            if has_settled && channel == SWITCH_MASTER {
                let note = Effect::Note(format!("{channel} {text}"));
                self.cx.env.effects.push(note);
            }
        }
        self.pubsub.send_sentinel_hello(&sentinel.hello());
        let is_given_up = sentinel.is_given_up();
        if sentinel.is_cut_off() && !was_cut_off {
            // This node is cut off. Disconnect its clients: most look for a new master only on reconnecting.
            self.blocking.close_redis_clients(&mut self.cx);
        }
        if is_given_up && !was_given_up {
            // Close Sentinel clients so that they try another Sentinel. Some give up on a nil or an error.
            let is_meant = |client: &Client| client.profile.mode == PortMode::Sentinel;
            self.blocking.kill_all(&mut self.cx, is_meant);
        }
    }

    /// Returns true if this node has a Sentinel port, and reaches too few nodes to serve.
    pub(super) fn is_cut_off(&self) -> bool {
        self.sentinel.as_ref().is_some_and(Sentinel::is_cut_off)
    }
}

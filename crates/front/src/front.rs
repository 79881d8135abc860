//! The parts of a front end, and what its node may ask of them.

use std::sync::Arc;

use kvorum_base::{ConnId, NodeId};
use kvorum_kv::{Catalog, KeyEvent, ScriptCall, SideEffects};
use kvorum_resp::{OutBuf, Scratch};

use crate::acl::Acl;
use crate::acl::first::FirstUsers;
use crate::blocking::Blocking;
use crate::bugs;
use crate::catalog::Changes;
use crate::config::Config;
use crate::connection::Clients;
use crate::context::Context;
use crate::env::Env;
use crate::event::{Effect, LinkId, PortMode};
use crate::fanout::Fanout;
use crate::feeds::Feeds;
use crate::feeds::source::Sources;
use crate::monitor::Monitors;
use crate::pipeline::Pipelines;
use crate::pubsub::PubSub;
use crate::pubsub::delivery::{Delivery, Peer};
use crate::pubsub::listeners::Message;
use crate::request::ReplyTo;
use crate::router::Router;
use crate::scripts::Scripts;
use crate::search::Searches;
use crate::sentinel::Sentinel;
use crate::settings::{LOCAL_READS, Tuning, row_in};
use crate::statistics::counters::Rates;
use crate::users::Users;

/// All clients of a process, and their requests on the way.
#[derive(Default, Debug)]
pub struct Front {
    pub(crate) cx: Context,
    pub(crate) pipelines: Pipelines,
    pub(crate) fanout: Fanout,
    pub(crate) searches: Searches,
    pub(crate) blocking: Blocking,
    pub(crate) pubsub: PubSub,
    pub(crate) feeds: Feeds,
    pub(crate) sources: Sources,
    pub(crate) acl: Acl,
    pub(crate) monitors: Monitors,
    pub(crate) scripts: Scripts,
    pub(crate) sentinel: Option<Sentinel>,
    pub(crate) changes: Changes,
    pub(crate) rates: Rates,
    pub(crate) scratch: Scratch,
    /// Whether the last request was a read that was answered at once.
    pub(crate) has_read_locally: bool,
    /// The log of a group that is led here has grown since the links were told.
    pub(crate) has_untold_index: bool,
    /// Since when it finishes what it has taken.
    pub(crate) stopping: Option<u64>,
}

impl Front {
    /// A front end without clients.
    #[must_use]
    pub fn new(config: Config) -> Self {
        let mut front = Self {
            fanout: Fanout::new(&config),
            searches: Searches::new(&config),
            acl: Acl::new(&config),
            cx: Context {
                router: Router::new(&config),
                clients: Clients::new(config.buffer_bytes),
                env: Env {
                    config,
                    ..Env::default()
                },
            },
            ..Self::default()
        };
        front.follow_staleness();
        front
    }

    /// Puts the bounds of local reads in force: those of CONFIG SET, or else those of the flag.
    pub(crate) fn follow_staleness(&mut self) {
        let Context { env, clients, .. } = &mut self.cx;
        let row = row_in(&env.catalog, LOCAL_READS).and_then(|text| str::from_utf8(text).ok());
        env.staleness = (row.and_then(|text| text.parse().ok())).unwrap_or(env.config.staleness);
        (clients.stamps).switch(env.staleness.is_on() && !env.is_router());
        clients.stamps.ignores_messages = env.config.planted.has(bugs::MESSAGE_UNSTAMPED);
    }

    /// Whether the shell must send [`crate::Event::Arrival`].
    #[must_use]
    #[inline]
    pub fn has_local_reads(&self) -> bool {
        self.cx.clients.stamps.is_on()
    }

    /// Whether it finishes its last requests.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.stopping.is_some()
    }

    /// What the shell is to do, in order.
    pub fn effects(&mut self) -> impl Iterator<Item = Effect> {
        self.cx.env.effects.drain(..)
    }

    /// What is to be written to this client. `None` for one that is closed.
    pub fn output(&mut self, conn: ConnId) -> Option<&mut OutBuf> {
        Some(self.cx.clients.get_mut(conn)?.connection.output())
    }

    /// What is to be written to this link. `None` for one that has ended.
    pub fn link_output(&mut self, link: LinkId) -> Option<&mut OutBuf> {
        self.cx.router.remote.link(link).map(|link| &mut link.out)
    }

    /// The addresses of the nodes to which a link is needed and cannot be made.
    #[must_use]
    pub fn failed_links(&self) -> Vec<&str> {
        self.cx.router.remote.failed_links()
    }

    /// How many reads and writes were answered since the last call, and how many microseconds they took.
    /// Commands that wait on purpose do not count.
    pub fn take_latency(&mut self) -> (u64, u64) {
        std::mem::take(&mut self.cx.clients.statistics.latency)
    }

    /// Microseconds of the shell's clock. They may decide when something is done, and nothing else.
    #[must_use]
    pub fn now_us(&self) -> u64 {
        self.cx.env.now_us
    }

    /// Whether [`Self::advance`] would try held requests again.
    #[must_use]
    pub fn retries_held(&self) -> bool {
        self.cx.clients.retries_held
    }

    /// Whether the commands of a connection can keep their order over all keys.
    #[must_use]
    pub fn has_bursts(&self) -> bool {
        !self.cx.env.is_upgrading
    }

    /// The newest catalog that it has heard of.
    #[must_use]
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.cx.env.catalog
    }

    /// The users in it; `None` at a router that no node has told of them yet.
    #[must_use]
    pub fn users(&self) -> Option<&Arc<Users>> {
        self.acl.known_users(&self.cx)
    }

    /// Has the cluster take these users, unless it has or had some.
    pub fn offer_users(&mut self, users: FirstUsers) {
        self.acl.offer_users(Some(users));
    }

    /// Marks a connection as one from this process itself. A trusted one has all rights, and no user.
    pub fn mark_internal(&mut self, conn: ConnId, is_trusted: bool) {
        let client = &mut self.cx.clients[conn];
        client.is_internal = true;
        if is_trusted {
            client.trust(self.cx.env.config.links.key);
        }
    }

    /// What CONFIG SET has given.
    #[must_use]
    pub fn tuning(&self) -> &Tuning {
        &self.cx.env.tuning
    }

    /// Whether no client waits for this reply any more.
    #[must_use]
    pub fn is_gone(&self, to: ReplyTo) -> bool {
        self.cx.clients.get(to.conn).is_none()
    }

    /// How many bytes of replies there were so far: copying them takes a part of a turn.
    #[must_use]
    #[inline]
    pub fn told_bytes(&self) -> u64 {
        self.cx.clients.told_bytes
    }

    /// A primary or the owner of a slot has changed: everything that waits is tried again.
    pub fn groups_changed(&mut self) {
        self.cx.void_rounds();
        self.cx.clients.retries_held = true;
        self.cx.router.remote.want_map();
        self.cx.router.wait_queues.signal_all_ready();
        self.cx.router.wake_all();
    }

    /// Whether unread replies fill the memory for large reads.
    #[must_use]
    #[inline]
    pub fn lacks_room_for_replies(&self) -> bool {
        self.cx.clients.room_for_large_reads() == 0
    }

    /// Notes the memory of the node's long reads, and returns how much they may have.
    #[must_use]
    pub fn room_for_long_reads(&mut self, bytes: u64) -> u64 {
        let clients = &mut self.cx.clients;
        clients.allowance.long_read_bytes = bytes as usize;
        clients
            .room_for_large_reads()
            .saturating_sub(clients.allowance.search_bytes) as u64
    }

    /// Whether so many replies wait on a link that no more should be made.
    #[must_use]
    #[inline]
    pub fn is_choked(&self, to: ReplyTo) -> bool {
        self.cx.clients.is_choked(to)
    }

    /// Whether any client waits for a key here.
    #[must_use]
    #[inline]
    pub fn has_waiters(&self) -> bool {
        !self.cx.router.wait_queues.is_empty()
    }

    /// Whether a client waits for this key here.
    #[must_use]
    pub fn is_awaited(&self, name: &[u8]) -> bool {
        self.cx.router.wait_queues.has_queue(name)
    }

    /// An entry may have put something into these keys.
    #[inline]
    pub fn signal_ready<'a, Keys: Iterator<Item = &'a [u8]>>(
        &mut self,
        keys: impl FnOnce() -> Keys,
    ) {
        if self.has_waiters() {
            self.cx.router.wait_queues.signal_ready(keys());
        }
    }

    /// Another thread has given a keyspace back.
    pub fn keys_are_back(&mut self) {
        self.cx.router.wait_queues.signal_hidden_ready();
    }

    /// Wakes the clients that wait for keys which scripts have changed. A primary sends the scripts'
    /// messages.
    pub fn apply_side_effects(&mut self, effects: &SideEffects, is_primary: bool) {
        if effects.removed_unnamed {
            self.cx.router.wait_queues.signal_all_ready();
        }
        self.signal_ready(|| effects.touched.iter().map(|name| &name[..]));
        for words in effects.messages.iter().filter(|_| is_primary) {
            self.pubsub
                .publish(&mut self.cx, Message::of(words.as_args()));
        }
    }

    /// Ends a turn of pub/sub: returns the messages for the other nodes, and confirms the subscriptions that
    /// these know of. `peers` are all other nodes, in the order of their ids.
    pub fn take_deliveries(&mut self, peers: impl Iterator<Item = Peer>) -> Vec<Delivery> {
        self.pubsub.take_deliveries(&mut self.cx, peers)
    }

    /// How many messages were published here since the last call.
    pub fn take_published_count(&mut self) -> u64 {
        self.pubsub.take_published_count()
    }

    /// A link to another node has broken.
    pub fn peer_reset(&mut self, node: NodeId) {
        self.pubsub.peer_reset(node);
    }

    /// Another node has sent this message.
    pub fn told_by_peer(&mut self, from: Peer, message: &Message) {
        self.pubsub.told_by_peer(
            &mut self.cx,
            from,
            message,
            &mut self.scripts,
            self.sentinel.as_mut(),
        );
    }

    /// Whether a client of any node wants to know what becomes of keys.
    #[must_use]
    pub fn wants_key_events(&self) -> bool {
        self.pubsub.wants_key_events(&self.cx)
    }

    /// Tells all listeners what has become of keys.
    pub fn tell_of_keys(&mut self, events: Vec<KeyEvent>) {
        self.pubsub.tell_of_keys(&mut self.cx, events);
    }

    /// Whether the commands that scripts call are to be noted.
    #[must_use]
    pub fn wants_calls(&self) -> bool {
        self.monitors.wants_calls()
    }

    /// Shows what the scripts of a request have called.
    pub fn show_calls(&mut self, to: ReplyTo, calls: Vec<ScriptCall>) {
        self.monitors.show_calls(&mut self.cx, to, calls);
    }

    /// Closes each one-Redis client once it has its answers.
    pub(crate) fn close_redis_clients(&mut self) {
        for conn in self.redis_clients().collect::<Vec<_>>() {
            let client = self.cx.clients.touch(conn).expect("an open connection");
            client.has_ended = true;
            if client.profile.is_blocked {
                self.blocking.kill(&mut self.cx, conn);
            }
        }
    }

    pub(crate) fn redis_clients(&self) -> impl Iterator<Item = ConnId> {
        let all = self.cx.clients.seen_at(PortMode::Redis);
        all.filter_map(|one| (one.mode == PortMode::Redis).then_some(one.conn))
    }

    /// Verifies the invariants; for tests.
    ///
    /// # Panics
    /// If one does not hold.
    pub fn check(&self) {
        self.pipelines.check();
        self.cx.router.check();
        for client in self.cx.clients.iter() {
            let conn = client.profile.conn;
            assert!(
                client.held.is_empty() || self.cx.clients.holding.contains(&conn),
                "{conn} is forgotten"
            );
            client.connection.check();
        }
    }
}

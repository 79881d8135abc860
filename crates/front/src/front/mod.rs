//! All clients of one process. The parts own the state, and each names in its signatures the other parts that
//! it uses.
//!
//! | part | owns |
//! |---|---|
//! | [`Context`] | settings and time, the connections, and the dispatcher with its sub-requests |
//! | [`Pipelines`] | the queues and bursts that keep a connection's commands in order |
//! | [`LocalReads`] | reads that need no ReadIndex round |
//! | [`Fanout`], [`Searches`] | requests that need several shards or nodes |
//! | [`Blocking`] | clients that wait for keys |
//! | [`PubSub`], [`Monitors`] | subscribers and their messages; the clients of MONITOR |
//! | [`Feeds`], [`Sources`] | the streams of changed keys that are followed here, and sent from here |
//! | [`Acl`], [`Scripts`] | users and logins; the texts of scripts |
//! | [`Changes`] | changes of the catalog that are in flight |
//! | [`Links`], [`Sentinel`] | the pushes to other front ends; the master that a Sentinel port names |
//!
//! The files beside this one only dispatch to the parts:
//!
//! - [`turn`]: for an event; [`node`]: for a call of the node; [`catalog`]: for a new catalog;
//! - [`input`]: from bytes to a permitted request, which [`run`] hands to a part, or to [`local`],
//!   [`transaction`] or [`link`];
//! - [`relayed`]: for a command that all processes run; [`outcomes`]: the way back;
//! - [`threads`], [`on_thread`]: for the mail of front threads, at the event loop and on a thread.

mod catalog;
mod following;
mod input;
mod link;
mod local;
mod node;
mod on_thread;
mod outcomes;
mod relayed;
mod run;
mod threads;
mod transaction;
mod turn;

use std::sync::Arc;

use kvorum_base::ConnId;
use kvorum_kv::Catalog;
use kvorum_resp::{OutBuf, Scratch};

use crate::acl::Acl;
use crate::acl::first::FirstUsers;
use crate::admin::changes::Changes;
use crate::admin::config::follow_staleness;
use crate::blocking::Blocking;
use crate::config::Config;
use crate::connection::Clients;
use crate::connection::place::Usage;
use crate::context::Context;
use crate::dispatch::Dispatcher;
use crate::env::Env;
use crate::event::{Effect, LinkId};
use crate::fanout::Fanout;
use crate::feeds::Feeds;
use crate::feeds::source::Sources;
use crate::limits::BASE_MEMORY_BYTES;
use crate::links::Links;
use crate::local_reads::LocalReads;
use crate::monitor::Monitors;
use crate::pipeline::Pipelines;
use crate::pubsub::PubSub;
use crate::scripts::Scripts;
use crate::search::Searches;
use crate::sentinel::Sentinel;
use crate::settings::Tuning;
use crate::statistics::Since;
use crate::statistics::counters::Counters;
use crate::status::Status;
use crate::users::Users;

/// The front end: all clients of a process, and their requests in flight.
#[derive(Default, Debug)]
pub struct Front {
    cx: Context,
    pipelines: Pipelines,
    local_reads: LocalReads,
    fanout: Fanout,
    searches: Searches,
    blocking: Blocking,
    pubsub: PubSub,
    monitors: Monitors,
    feeds: Feeds,
    sources: Sources,
    acl: Acl,
    scripts: Scripts,
    changes: Changes,
    links: Links,
    sentinel: Option<Sentinel>,
    /// A parsing buffer that is reused between socket reads.
    scratch: Scratch,
    /// True if the request being handled is the last one that has been received from its client.
    is_last_input: bool,
    rounds: turn::Rounds,
    stopping: Option<u64>,
    threads: threads::Threads,
    /// True on a thread until the loop has taken its last requests. Meanwhile the next batches gather.
    awaits_loop: bool,
    /// On a thread: what it has last told the loop of its clients' memory.
    reported_usage: Usage,
    /// On a thread: its [`Usage::queued`], which is too costly to count in each turn.
    queued_at_tick: (usize, usize),
    /// On a thread: the last tick in which it has served a client.
    used_tick: u64,
    /// On a thread: the bytes of the large answers that it has taken since its last report.
    taken_bytes: usize,
}

impl Front {
    #[must_use]
    pub fn new(config: Config) -> Self {
        let mut front = Self {
            fanout: Fanout::new(&config),
            searches: Searches::new(&config),
            acl: Acl::new(&config),
            cx: Context {
                dispatcher: Dispatcher::new(&config),
                clients: Clients::new(config.buffer_bytes),
                env: Env {
                    config,
                    level: kvorum_kv::LEVEL_FLOOR,
                    ..Env::default()
                },
                ..Context::default()
            },
            ..Self::default()
        };
        follow_staleness(&mut front.cx);
        front.set_headroom(Config::headroom(
            front.cx.env.config.memory_bytes,
            BASE_MEMORY_BYTES,
        ));
        front
    }

    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.stopping.is_some()
    }

    /// Drains the actions that the I/O loop must carry out, in order.
    pub fn effects(&mut self) -> impl Iterator<Item = Effect> {
        self.cx.env.effects.drain(..)
    }

    /// Returns the unsent output of a client; `None` if it is closed.
    pub fn output(&mut self, conn: ConnId) -> Option<&mut OutBuf> {
        Some(self.cx.clients.get_mut(conn)?.connection.output())
    }

    /// Returns the unsent output of a connection to a node; `None` if that connection has ended.
    pub fn link_output(&mut self, link: LinkId) -> Option<&mut OutBuf> {
        self.cx
            .dispatcher
            .remote
            .link(link)
            .map(|link| &mut link.out)
    }

    /// Returns the addresses of the nodes to which this front end has failed to connect.
    #[must_use]
    pub fn failed_links(&self) -> Vec<&str> {
        self.cx.dispatcher.remote.failed_links()
    }

    /// Returns the newest catalog (users, settings, indexes) that the front end has received.
    #[must_use]
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.cx.env.catalog
    }

    /// Returns the ACL users; `None` at a router that has not yet received them from a node.
    #[must_use]
    pub fn users(&self) -> Option<&Arc<Users>> {
        self.acl.known_users(&self.cx)
    }

    /// Proposes `users` as the cluster's initial ACL users. They are ignored if it has or had users.
    pub fn offer_users(&mut self, users: FirstUsers) {
        self.acl.offer_users(Some(users));
    }

    /// Marks a connection as coming from this process itself. A trusted one has all permissions, and no user.
    pub fn mark_internal(&mut self, conn: ConnId, is_trusted: bool) {
        let client = &mut self.cx.clients[conn];
        client.is_internal = true;
        if is_trusted {
            client.trust(self.cx.env.config.links.key);
        }
    }

    #[must_use]
    pub fn tuning(&self) -> &Tuning {
        &self.cx.env.tuning
    }

    #[must_use]
    pub fn connections(&self) -> u64 {
        self.cx.clients.count
    }

    #[must_use]
    pub fn status(&self) -> Status {
        let links = self.cx.clients.iter().filter(|client| client.is_link());
        let (requests, request_bytes) = self.pipelines.waiting(&self.cx);
        Status {
            run_id: self.cx.env.config.run_id.clone(),
            port: self.cx.env.config.port,
            uptime_ms: self.cx.env.now_tick * self.cx.env.config.tick_ms,
            clients: self.cx.clients.count,
            clients_opened: self.cx.clients.opened,
            deaf: self.cx.clients.deaf,
            errors: self.cx.clients.statistics.errors(),
            commands: self.cx.clients.statistics.commands(Since::Start),
            refusals: self.cx.clients.statistics.refusals(),
            blocked: self.blocking.len(),
            waiters: self.cx.dispatcher.wait_queues.len() as u64,
            held: self.held(),
            routers: self.cx.clients.router_addresses(),
            node_links: links.filter(|link| link.router_http.is_none()).count() as u64,
            commands_per_second: self.cx.env.rates.per_second[0],
            listened: self.pubsub.listeners().totals(),
            requests,
            request_bytes,
            slots_known: self.cx.dispatcher.remote.map.known(),
            connected: self.cx.dispatcher.remote.trouble().is_none(),
            link_trouble: self.cx.dispatcher.remote.trouble(),
            nodes: self.cx.dispatcher.remote.status(),
            counters: self.cx.env.counters,
            process: self.cx.env.process,
        }
    }

    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.cx.env.counters
    }

    /// Returns the number of requests that wait for a Raft group or for the end of CLIENT PAUSE.
    #[must_use]
    pub fn held(&self) -> u64 {
        self.cx.clients.held_count()
    }

    /// Describes the connected routers and nodes that authenticated with another than the current secret.
    #[must_use]
    pub fn links_of_other_secret(&self) -> Vec<String> {
        (self.cx.clients).links_without_key(self.cx.env.config.links.key)
    }

    /// Verifies the invariants; for tests.
    ///
    /// # Panics
    /// If one does not hold.
    pub fn check(&self) {
        self.pipelines.check();
        self.cx.dispatcher.check();
        self.cx.clients.check();
    }
}

//! All clients of one process. The parts own the state, and each names in its signatures the other parts that
//! it uses.
//!
//! | part | owns |
//! |---|---|
//! | [`Context`] | settings and time, the connections, and the router with its sub-requests |
//! | [`Pipelines`] | the queues and bursts that keep a connection's commands in order |
//! | [`LocalReads`] | reads that need no round |
//! | [`Fanout`], [`Searches`] | requests that need several shards or nodes |
//! | [`Blocking`] | clients that wait for keys |
//! | [`PubSub`], [`Monitors`] | subscribers and their messages; the clients of MONITOR |
//! | [`Feeds`], [`Sources`] | the streams of changed keys that are followed here, and sent from here |
//! | [`Acl`], [`Scripts`] | users and logins; the texts of scripts |
//! | [`Changes`] | changes of the catalog that are on their way |
//! | [`Links`], [`Sentinel`] | the pushes to other front ends; the master that a Sentinel port names |
//!
//! The files beside this one only choose the part:
//!
//! - [`turn`]: for an event; [`node`]: for a call of the node; [`catalog`]: for a new catalog;
//! - [`input`]: from bytes to a permitted request, which [`run`] hands to a part, or to [`local`],
//!   [`transaction`] or [`link`];
//! - [`outcomes`]: the way back.

mod catalog;
mod input;
mod link;
mod local;
mod node;
mod outcomes;
mod run;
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
use crate::context::Context;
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
use crate::router::Router;
use crate::scripts::Scripts;
use crate::search::Searches;
use crate::sentinel::Sentinel;
use crate::settings::Tuning;
use crate::statistics::Since;
use crate::statistics::counters::Counters;
use crate::status::Status;
use crate::users::Users;

/// All clients of a process, and their requests on the way.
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
    /// Reused between reads of sockets.
    scratch: Scratch,
    /// No input of its client is known behind the request that is being handled.
    is_last_input: bool,
    /// The tick at which the shutdown began.
    stopping: Option<u64>,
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
        follow_staleness(&mut front.cx);
        front.set_headroom(Config::headroom(
            front.cx.env.config.memory_bytes,
            BASE_MEMORY_BYTES,
        ));
        front
    }

    /// Whether the front end is finishing its last requests.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.stopping.is_some()
    }

    /// The effects that the shell must carry out, in order.
    pub fn effects(&mut self) -> impl Iterator<Item = Effect> {
        self.cx.env.effects.drain(..)
    }

    /// The unsent output of a client; `None` if it is closed.
    pub fn output(&mut self, conn: ConnId) -> Option<&mut OutBuf> {
        Some(self.cx.clients.get_mut(conn)?.connection.output())
    }

    /// The unsent output of a link; `None` if it has ended.
    pub fn link_output(&mut self, link: LinkId) -> Option<&mut OutBuf> {
        self.cx.router.remote.link(link).map(|link| &mut link.out)
    }

    /// The addresses of the nodes to which a link is needed and cannot be made.
    #[must_use]
    pub fn failed_links(&self) -> Vec<&str> {
        self.cx.router.remote.failed_links()
    }

    /// The newest catalog that the front end has heard of.
    #[must_use]
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.cx.env.catalog
    }

    /// The users of the catalog; `None` at a router that no node has told of them yet.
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

    /// The values that CONFIG SET has given.
    #[must_use]
    pub fn tuning(&self) -> &Tuning {
        &self.cx.env.tuning
    }

    /// How many connections are open.
    #[must_use]
    pub fn connections(&self) -> u64 {
        self.cx.clients.count
    }

    /// The present status, for metrics and the HTTP interface.
    #[must_use]
    pub fn status(&self) -> Status {
        let links = self.cx.clients.iter().filter(|client| client.is_link());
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
            waiters: self.cx.router.wait_queues.len() as u64,
            held: self.held(),
            routers: self.cx.clients.router_addresses(),
            node_links: links.filter(|link| link.router_http.is_none()).count() as u64,
            commands_per_second: self.cx.env.rates.per_second[0],
            listened: self.pubsub.listeners().totals(),
            requests: self.pipelines.all_requests(&self.cx),
            request_bytes: self.pipelines.all_bytes(&self.cx),
            slots_known: self.cx.router.remote.map.known(),
            connected: self.cx.router.remote.trouble().is_none(),
            link_trouble: self.cx.router.remote.trouble(),
            nodes: self.cx.router.remote.status(),
            counters: self.cx.env.counters,
            process: self.cx.env.process,
        }
    }

    /// What has been counted since the start.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.cx.env.counters
    }

    /// How many requests wait for a group or for the end of a pause.
    #[must_use]
    pub fn held(&self) -> u64 {
        self.cx.clients.held_count()
    }

    /// Describes the routers and nodes whose links have proved another secret than the present one.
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
        self.cx.router.check();
        self.cx.clients.check();
    }
}

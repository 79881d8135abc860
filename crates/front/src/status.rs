//! What a front end says of itself, for metrics and the HTTP interface.

use std::collections::BTreeMap;

use crate::event::Process;
use crate::front::Front;
use crate::request::Cause;
use crate::statistics::Since;

pub use crate::backend::remote::NodeStatus;
pub use crate::statistics::counters::Counters;
pub use crate::statistics::{Class, CommandStatus, Powers};

/// A front end at one moment.
#[derive(Clone, Default, Debug)]
pub struct Status {
    /// Its name: 40 hexadecimal digits.
    pub run_id: String,
    /// The port that clients reach it on.
    pub port: u16,
    /// How long it has run, in milliseconds.
    pub uptime_ms: u64,
    /// Clients that are connected.
    pub clients: u64,
    /// Clients that have ever connected.
    pub clients_opened: u64,
    /// Clients closed since they listened and did not read.
    pub deaf: u64,
    /// Error replies to clients.
    pub errors: u64,
    /// The commands that were asked for, by name.
    pub commands: Vec<CommandStatus>,
    /// Error replies by their first word.
    pub refusals: Vec<(&'static str, u64)>,
    /// Clients that wait for keys.
    pub blocked: usize,
    /// Waiters in the queues of the keys that are led here; those of other front ends too.
    pub waiters: u64,
    /// Requests that wait for a primary, for room, or for the end of a pause.
    pub held: u64,
    /// Routers with links here: the address of each one's HTTP interface, and how many links.
    pub routers: Vec<(String, u64)>,
    /// Connections that are links of other nodes.
    pub node_links: u64,
    /// Commands in the last full second.
    pub commands_per_second: u64,
    /// To how many channels, patterns and channels of shards clients listen.
    pub listened: [u64; 3],
    /// Requests, and parts, that are on their way or wait.
    pub requests: usize,
    /// Their bytes.
    pub request_bytes: usize,
    /// Slots whose owner is known.
    pub slots_known: usize,
    /// Whether any node can be asked.
    pub connected: bool,
    /// If none can: why each cannot.
    pub link_trouble: Option<String>,
    /// The nodes that it knows.
    pub nodes: Vec<NodeStatus>,
    /// What has been counted.
    pub counters: Counters,
    /// What the shell said of the process.
    pub process: Process,
}

impl Front {
    /// How many connections are open.
    #[must_use]
    pub fn connections(&self) -> u64 {
        self.cx.clients.count
    }

    /// What it says of itself now.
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
            routers: self.routers(),
            node_links: links.filter(|link| link.router_http.is_none()).count() as u64,
            commands_per_second: self.rates.per_second[0],
            listened: self.pubsub.listeners().totals(),
            requests: self.cx.router.len() + self.pipelines.waiting(),
            request_bytes: self.cx.router.bytes() + self.pipelines.bytes(),
            slots_known: self.cx.router.remote.map.known(),
            connected: self.cx.router.remote.trouble().is_none(),
            link_trouble: self.cx.router.remote.trouble(),
            nodes: self.cx.router.remote.status(),
            counters: self.cx.env.counters,
            process: self.cx.env.process,
        }
    }

    /// How many requests wait for a group or for the end of a pause.
    #[must_use]
    pub fn held(&self) -> u64 {
        let held = self.cx.clients.iter().flat_map(|client| &client.held);
        held.filter(|held| matches!(held.cause, Cause::Group(_) | Cause::Pause))
            .count() as u64
    }

    /// The routers that have links here, by the address of their HTTP interface, with how many links each
    /// has. The host is that of the link, or a router could name any host.
    fn routers(&self) -> Vec<(String, u64)> {
        let mut found = BTreeMap::new();
        for client in self.cx.clients.iter() {
            if let Some(port) = client.router_http
                && let Some((host, _)) = client.profile.address.rsplit_once(':')
            {
                *found.entry(format!("{host}:{port}")).or_default() += 1;
            }
        }
        found.into_iter().collect()
    }

    /// Who has a link here that has proved another secret than the present one.
    #[must_use]
    pub fn links_of_other_secret(&self) -> Vec<String> {
        let is_other = |proved| Some(proved) != self.cx.env.config.links.key;
        let links = self
            .cx
            .clients
            .iter()
            .filter(|link| link.is_link() && link.link_key.is_some_and(is_other));
        let names = links.map(|link| {
            let address = &link.profile.address;
            let host = address
                .rsplit_once(':')
                .map_or(&**address, |(host, _)| host);
            match link.router_http {
                Some(port) => format!("the router at {host}:{port}"),
                None => format!("a node at {host}"),
            }
        });
        names.collect()
    }
}

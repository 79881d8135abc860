//! Connections to the nodes or routers of a cluster, and the loop that follows redirects.
//!
//! [`Cluster::query`] repeats a request until it has a final reply, also after an unknown outcome. So its
//! requests must be idempotent. A caller with other requests uses [`Cluster::pipeline`], which sends once.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kvorum_base::slot::slot_of_key;
use kvorum_resp::answer::Elements;
use kvorum_resp::request::put_args;

use crate::link::REPLY_TIMEOUT;
use crate::{Error, Link, Login, Result, Retry, Routes, error_text, ports};

/// The pause between two attempts of a request.
const PAUSE: Duration = Duration::from_millis(30);
/// After this many redirects in one pipeline, the client fetches the whole slot map.
const REDIRECTS_FOR_MAP: usize = 16;

#[derive(Clone)]
pub struct Request {
    /// The slot of the request's first key.
    pub slot: u16,
    pub bytes: Vec<u8>,
}

impl Request {
    /// Encodes a command that is routed to the shard of `key`.
    #[must_use]
    pub fn new(key: &[u8], args: &[&[u8]]) -> Self {
        Self::with(key, |out| put_args(out, args))
    }

    /// Creates a request for the shard of `key`. The closure `write` encodes the request.
    pub fn with(key: &[u8], write: impl FnOnce(&mut Vec<u8>)) -> Self {
        let mut bytes = Vec::new();
        write(&mut bytes);
        let slot = slot_of_key(key).get();
        Self { slot, bytes }
    }

    /// Encodes `commands` as one atomic `KVORUM.EXEC` request, prefixed by `before` (a wrapping command).
    #[must_use]
    pub fn step(key: &[u8], before: &[&[u8]], commands: &[Vec<&[u8]>]) -> Self {
        let lens = commands.iter().map(Vec::len);
        let lens: Vec<String> = lens.map(|len| len.to_string()).collect();
        let count = commands.len().to_string();
        let mut args = [before, &[b"KVORUM.EXEC", b"0", count.as_bytes()]].concat();
        for (command, len) in commands.iter().zip(&lens) {
            args.push(len.as_bytes());
            args.extend(command);
        }
        Self::new(key, &args)
    }

    #[must_use]
    pub fn args(&self) -> Vec<&[u8]> {
        let mut elements = Elements::new(&self.bytes);
        let count = elements.array().unwrap_or(0);
        (0..count).map_while(|_| elements.text()).collect()
    }
}

/// The kind of requests that a client sends, which decides how they are routed and retried.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// Ordinary commands on keys. They are retried while a server replies LOADING, as during a restore. In a
    /// database that is sharded by key range, nodes forward them to the right shard.
    Keys,
    /// Requests about slots, snapshots and cluster settings. Each node answers only for its own shards.
    Shards,
}

/// A client of a whole cluster. It connects when a request needs it.
pub struct Cluster {
    login: Login,
    pub(crate) purpose: Purpose,
    routes: Routes,
    /// The open connections by address, each with the database that it has selected.
    links: BTreeMap<String, (Link, u8)>,
    /// The round-robin counter that picks a server for slots without a known owner. It advances on a failure.
    turn: usize,
    name: Option<&'static str>,
    /// The database of all further requests.
    pub database: u8,
    /// The reply timeout of new connections.
    pub reply_timeout: Duration,
}

/// The state of one call of [`Cluster::query`].
struct Attempt {
    /// For each request the server that gave its final reply, and that reply.
    replies: Vec<Option<(u16, Vec<u8>)>>,
    /// For each request the server to ask next, if that is known.
    servers: Vec<Option<u16>>,
    /// The number of connections that failed authentication, by login or certificate.
    denials: usize,
    /// The last retryable error, to be reported if the call times out.
    trouble: String,
}

impl Cluster {
    /// Creates a client. `seeds` are client or HTTP addresses of nodes or routers; at least one is needed.
    #[must_use]
    pub fn new(seeds: &[String], login: Login, purpose: Purpose) -> Self {
        Self {
            login,
            purpose,
            routes: Routes::new(seeds),
            links: BTreeMap::new(),
            turn: 0,
            name: None,
            database: 0,
            reply_timeout: REPLY_TIMEOUT,
        }
    }

    /// Returns another client with the same settings and its own connections. Clients with different numbers
    /// begin at different servers.
    #[must_use]
    pub fn sibling(&self, number: usize) -> Self {
        Self {
            login: self.login.clone(),
            routes: self.routes.clone(),
            links: BTreeMap::new(),
            turn: self.turn + number,
            ..*self
        }
    }

    /// Sets the CLIENT SETNAME of this client's connections, and closes those that are open.
    pub fn set_name(&mut self, name: &'static str) {
        self.name = Some(name);
        self.links.clear();
    }

    /// Retries requests for up to `timeout`, until each has a final reply. Returns the replies in order.
    pub async fn query(&mut self, requests: &[Request], timeout: Duration) -> Result<Vec<Vec<u8>>> {
        let owners = requests
            .iter()
            .map(|request| self.routes.owner(request.slot));
        let replies = self.repeat(requests, owners.collect(), timeout).await?;
        Ok(replies.into_iter().map(|(_, reply)| reply).collect())
    }

    /// Retries one keyless request, starting at `address`. Returns the address that answered, and its reply.
    pub async fn query_from(
        &mut self,
        address: &str,
        args: &[&[u8]],
        timeout: Duration,
    ) -> Result<(String, Vec<u8>)> {
        let first = vec![Some(self.routes.number(address))];
        let replies = self
            .repeat(&[Request::new(b"", args)], first, timeout)
            .await;
        let (server, reply) = replies?.swap_remove(0);
        Ok((self.routes.address(server).to_owned(), reply))
    }

    /// Sends one request to one server, once.
    pub async fn query_at(&mut self, address: &str, args: &[&[u8]]) -> Result<Vec<u8>> {
        let (mut replies, error) = self
            .pipeline(address, &Request::new(b"", args).bytes, 1)
            .await;
        error.map_or_else(|| Ok(replies.swap_remove(0)), Err)
    }

    /// Sends `count` encoded requests to one server, once. Returns the replies that came before any failure.
    pub async fn pipeline(
        &mut self,
        address: &str,
        requests: &[u8],
        count: usize,
    ) -> (Vec<Vec<u8>>, Option<Error>) {
        let mut replies = Vec::with_capacity(count);
        let error = match self.link(address).await {
            Ok(link) => link
                .exchange_into(requests, count, &mut replies)
                .await
                .err(),
            Err(error) => Some(error),
        };
        if error.is_some() {
            self.links.remove(address);
        }
        (replies, error)
    }

    /// Sends short requests to their servers, once, and only then waits for the replies.
    pub async fn query_together(&mut self, requests: &[(&str, Vec<u8>)]) -> Result<Vec<Vec<u8>>> {
        let exchange = async {
            for (address, _) in requests {
                self.link(address).await?;
            }
            for (address, request) in requests {
                self.link(address).await?.send(request).await?;
            }
            let mut replies = Vec::new();
            for (address, _) in requests {
                replies.extend(self.link(address).await?.exchange(&[], 1).await?);
            }
            Ok(replies)
        };
        // After an error, close all connections: the others may have replies in flight.
        exchange.await.inspect_err(|_| self.links.clear())
    }

    async fn repeat(
        &mut self,
        requests: &[Request],
        servers: Vec<Option<u16>>,
        timeout: Duration,
    ) -> Result<Vec<(u16, Vec<u8>)>> {
        let began = Instant::now();
        let mut attempt = Attempt {
            replies: vec![None; requests.len()],
            servers,
            denials: 0,
            trouble: String::new(),
        };
        for tries in 0_u64.. {
            let mut open: BTreeMap<u16, Vec<usize>> = BTreeMap::new();
            for at in (0..requests.len()).filter(|at| attempt.replies[*at].is_none()) {
                let server = attempt.servers[at].take();
                let server = server.unwrap_or_else(|| self.routes.anybody(self.turn));
                open.entry(server).or_default().push(at);
            }
            if open.is_empty() {
                break;
            }
            if tries > 0 && began.elapsed() > timeout {
                return Err(Error::Unavailable(attempt.trouble));
            }
            // Follow the first redirect immediately. Pause before more, as two nodes may redirect in a loop.
            if tries > 1 {
                tokio::time::sleep(PAUSE).await;
            }
            for (server, indexes) in open {
                self.try_at(server, requests, &indexes, &mut attempt)
                    .await?;
            }
        }
        Ok(attempt.replies.into_iter().flatten().collect())
    }

    async fn try_at(
        &mut self,
        server: u16,
        requests: &[Request],
        indexes: &[usize],
        attempt: &mut Attempt,
    ) -> Result<()> {
        let address = self.routes.address(server).to_owned();
        let bytes: Vec<&[u8]> = indexes.iter().map(|at| &requests[*at].bytes[..]).collect();
        let (replies, error) = self
            .pipeline(&address, &bytes.concat(), indexes.len())
            .await;
        let mut has_failed = error.is_some();
        let redirects = replies.iter().filter(|reply| reply.starts_with(b"-MOVED "));
        if !has_failed && redirects.count() >= REDIRECTS_FOR_MAP {
            // Many redirects: fetch the whole slot map, since each teaches only one slot. Ignore a failure.
            let map = self.query_at(&address, &[b"CLUSTER", b"SLOTS"]).await;
            drop(map.and_then(|map| self.routes.learn(&map)));
        }
        for (&at, reply) in indexes.iter().zip(replies) {
            let text = error_text(&reply).unwrap_or_default();
            match (Retry::of(&text), self.purpose) {
                (Some(Retry::Moved(slot, to)), _) => {
                    attempt.servers[at] = Some(self.routes.moved(slot, to));
                }
                // Retry: the node does not know yet that the database is now sharded by key range.
                (None, Purpose::Keys) if text.starts_with("ORDERED ") => {}
                (None, _) | (Some(Retry::Loading), Purpose::Shards) => {
                    attempt.replies[at] = Some((server, reply));
                    continue;
                }
                (Some(_), _) => has_failed = true,
            }
            attempt.trouble = text;
        }
        if has_failed {
            self.routes.lost(server);
            // After any failure, ask the next server about slots with no known owner. The current one may be
            // partitioned off, and keep redirecting to a dead node.
            self.turn += 1;
        }
        if let Some(error) = error {
            // Retry a refused login: another server may have a valid certificate, or already know the user.
            attempt.denials += usize::from(error.is_denied());
            if attempt.denials > self.routes.seeds() {
                return Err(error);
            }
            attempt.trouble = error.to_string();
        }
        Ok(())
    }

    pub(crate) async fn link(&mut self, address: &str) -> Result<&mut Link> {
        if self.links.get(address).map(|(_, selected)| *selected) != Some(self.database) {
            // Take the connection out of the map, so that a cancelled call drops it with its unread reply.
            let (mut link, selected) = match self.links.remove(address) {
                Some(known) => known,
                None => (self.connect(address).await?, 0),
            };
            if selected != self.database {
                link.set_up(&[b"SELECT", self.database.to_string().as_bytes()])
                    .await?;
            }
            self.links.insert(address.to_owned(), (link, self.database));
        }
        Ok(&mut self.links.get_mut(address).expect("it was inserted").0)
    }

    async fn connect(&self, address: &str) -> Result<Link> {
        let open = async |address: &str| {
            let mut link = Link::open(kvorum_tls::of_process(), address).await?;
            link.set_timeout(self.reply_timeout);
            Ok::<_, Error>(link)
        };
        let mut link = open(address).await?;
        if let Some(other) = ports::other_port(&mut link).await? {
            link = open(&other).await?;
        }
        link.log_in(&self.login).await?;
        if let Some(name) = self.name {
            link.set_up(&[b"CLIENT", b"SETNAME", name.as_bytes()])
                .await?;
        }
        if self.purpose == Purpose::Keys {
            // Ask the server to forward commands on range-sharded databases. Ignore an error reply: a server
            // that refuses has no such database.
            link.query(&[b"KVORUM.ROUTED"]).await?;
        }
        Ok(link)
    }
}

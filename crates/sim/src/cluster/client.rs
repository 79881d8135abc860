//! The client side: one connection to one node, and the rules by which a client continues when it is
//! redirected, refused, or not answered.
//!
//! A connection is a stream in both directions: bytes arrive in order, split at random points. When it
//! breaks, unanswered requests have an unknown outcome, and only those in an exactly-once session are sent
//! again.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::Duration;

use kvorum_base::{ConnId, Prng};
use kvorum_front::PortMode;

use super::Cluster;
use super::coverage::Mark;
use super::options::PORT_BASE;
use super::reply::Reply;
use super::sockets::{Arrival, Server};
use super::workload::request;
use crate::world::{Promise, Time, World, ms, promise};

/// The longest network delay between a client and a server, in microseconds.
const TRAVEL_US_MAX: u64 = 600;

pub(crate) enum Received {
    Bytes(Vec<u8>),
    /// The server has closed the connection.
    Broken,
}

pub(crate) type Listener = Box<dyn Fn(Received)>;

struct Waiting {
    /// The number of replies still to come.
    missing: usize,
    promise: Promise<()>,
}

/// The client's end of one simulated TCP connection.
pub struct Connection {
    world: World,
    server: Weak<dyn Server>,
    life: u64,
    id: ConnId,
    prng: RefCell<Prng>,
    /// A fixed network delay in place of a random one. If set, writes are not split into chunks either.
    travel: Option<Duration>,
    /// The arrival time of the last bytes sent in each direction.
    to_node: Cell<Time>,
    to_client: Cell<Time>,
    bytes: RefCell<Vec<u8>>,
    replies: RefCell<Vec<Reply>>,
    /// The RESP version in which replies are parsed.
    pub(super) version: Cell<u8>,
    waiting: RefCell<Option<Waiting>>,
    /// A callback that receives the raw bytes, in place of a client that waits for parsed replies.
    listener: Option<Listener>,
    is_broken: Cell<bool>,
    /// True if all bytes that the server writes to this connection are dropped.
    pub(super) is_deaf: Cell<bool>,
    exchanges: Cell<u64>,
    /// The time between two requests of a pipeline.
    pace: Cell<Duration>,
}

impl Connection {
    pub(super) fn new(
        cluster: &Cluster,
        server: Weak<dyn Server>,
        life: u64,
        id: ConnId,
        listener: Option<Listener>,
    ) -> Self {
        Self {
            world: cluster.world.clone(),
            server,
            life,
            id,
            prng: RefCell::new(cluster.world.fork_prng()),
            travel: cluster.options.is_exact.then(|| {
                listener
                    .as_ref()
                    .map_or(Duration::ZERO, |_| cluster.options.latency)
            }),
            to_node: Cell::new(Time(0)),
            to_client: Cell::new(Time(0)),
            bytes: RefCell::default(),
            replies: RefCell::default(),
            version: Cell::new(2),
            waiting: RefCell::default(),
            listener,
            is_broken: Cell::new(false),
            is_deaf: Cell::new(false),
            exchanges: Cell::new(0),
            pace: Cell::default(),
        }
    }

    pub(super) fn life(&self) -> u64 {
        self.life
    }

    pub(super) fn id(&self) -> ConnId {
        self.id
    }

    /// Returns whether the server process that accepted this connection is alive and not paused.
    pub(super) fn is_server_running(&self) -> bool {
        self.server
            .upgrade()
            .is_some_and(|server| server.is_running(self.life))
    }

    /// Returns whether the server has closed the connection.
    pub(super) fn is_broken(&self) -> bool {
        self.is_broken.get()
    }

    /// Returns the network delay for bytes sent now, such that they never overtake earlier bytes.
    fn arrival(&self, last: &Cell<Time>) -> Duration {
        let travel = self.prng.borrow_mut().range(20, TRAVEL_US_MAX);
        let due = (self.world.now() + self.travel.unwrap_or(Duration::from_micros(travel)))
            .max(last.get());
        last.set(due);
        due - self.world.now()
    }

    /// Holds back all bytes that the client sends during the next `time`, until that time is over.
    pub(super) fn stall(&self, time: Duration) {
        self.to_node
            .set(self.to_node.get().max(self.world.now() + time));
    }

    /// Holds back all bytes that the server sends during the next `time`, until that time is over.
    pub(super) fn stall_answers(&self, time: Duration) {
        self.to_client
            .set(self.to_client.get().max(self.world.now() + time));
    }

    /// Sends bytes to the server, split into chunks at random points.
    pub(super) fn send(self: &Rc<Self>, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let mut prng = self.prng.borrow_mut();
            let len = match prng.below(4) {
                0 if self.travel.is_none() => 1 + prng.index(bytes.len()),
                _ => bytes.len(),
            };
            drop(prng);
            let (chunk, rest) = bytes.split_at(len);
            bytes = rest;
            let (connection, chunk) = (Rc::clone(self), chunk.to_vec());
            self.world.after(self.arrival(&self.to_node), move || {
                if let Some(server) = connection.server.upgrade() {
                    server.arrived(connection.life, Arrival::Bytes(connection.id, chunk));
                }
            });
        }
    }

    /// Delivers bytes that the server has written to the client, after a network delay.
    pub(super) fn answered(self: &Rc<Self>, bytes: Vec<u8>) {
        if bytes.is_empty() || self.is_deaf.get() {
            return;
        }
        let connection = Rc::clone(self);
        self.world.after(self.arrival(&self.to_client), move || {
            if let Some(listener) = &connection.listener {
                return listener(Received::Bytes(bytes));
            }
            connection.bytes.borrow_mut().extend_from_slice(&bytes);
            connection.read();
        });
    }

    fn read(&self) {
        let mut bytes = self.bytes.borrow_mut();
        while let Some((reply, taken)) = Reply::parse_version(&bytes, self.version.get()) {
            bytes.drain(..taken);
            self.replies.borrow_mut().push(reply);
            let mut waiting = self.waiting.borrow_mut();
            if let Some(open) = waiting.as_mut() {
                open.missing -= 1;
                if open.missing == 0 {
                    waiting.take().expect("just seen").promise.keep(());
                }
            }
        }
    }

    /// Closes the connection from the server's side. Bytes written earlier still arrive.
    pub(super) fn broken_by_server(self: &Rc<Self>) {
        let connection = Rc::clone(self);
        self.world.after(self.arrival(&self.to_client), move || {
            connection.is_broken.set(true);
            connection.waiting.borrow_mut().take();
            if let Some(listener) = &connection.listener {
                listener(Received::Broken);
            }
        });
    }

    /// Sends requests and waits for one reply each. Returns fewer if the connection breaks or times out, and
    /// it must then not be used again. Without requests, waits for one pushed message.
    pub(crate) async fn exchange(
        self: &Rc<Self>,
        requests: &[Request],
        timeout: Duration,
    ) -> Vec<Reply> {
        let mut bytes = Vec::new();
        for request in requests {
            encode(request, &mut bytes);
            if !self.pace.get().is_zero() {
                self.send(&std::mem::take(&mut bytes));
                self.to_node.set(self.to_node.get() + self.pace.get());
            }
        }
        let (promise, joining) = promise();
        *self.waiting.borrow_mut() = Some(Waiting {
            missing: requests.len().max(1),
            promise,
        });
        let number = self.exchanges.get() + 1;
        self.exchanges.set(number);
        self.send(&bytes);
        let connection = Rc::downgrade(self);
        self.world.after(timeout, move || {
            // Time out only this call of `exchange`, and not a later one on the same connection.
            if let Some(connection) = connection.upgrade()
                && connection.exchanges.get() == number
            {
                connection.waiting.borrow_mut().take();
            }
        });
        joining.await;
        std::mem::take(&mut *self.replies.borrow_mut())
    }

    /// Closes the connection from the client's side. Bytes sent earlier still arrive first.
    pub(crate) fn close(self: &Rc<Self>) {
        let closed = Rc::clone(self);
        self.world.after(self.arrival(&self.to_node), move || {
            if let Some(server) = closed.server.upgrade() {
                server.arrived(closed.life, Arrival::Closed(closed.id));
            }
        });
    }
}

/// The arguments of one request, starting with the command name.
pub type Request = Vec<Vec<u8>>;

/// The outcome of sending a request once.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// The request was executed, with this reply, which may be an error such as `WRONGTYPE`.
    Done(Reply),
    /// The request was certainly not executed.
    Refused,
    /// The request may or may not have been executed.
    Unknown,
}

impl Answer {
    /// Classifies a reply by whether it shows that the request was executed.
    #[must_use]
    pub fn of(reply: Reply) -> Self {
        let Reply::Error(text) = &reply else {
            return Self::Done(reply);
        };
        if text.starts_with("UNKNOWN ") {
            return Self::Unknown;
        }
        match REFUSALS.iter().any(|prefix| text.starts_with(prefix)) {
            true => Self::Refused,
            false => Self::Done(reply),
        }
    }
}

/// Returns the index, from 0, of the node that a `MOVED` reply names; `None` for any other reply.
///
/// # Panics
/// If the redirect names no simulated node.
#[must_use]
pub fn redirected_to(reply: &Reply) -> Option<usize> {
    let Reply::Error(text) = reply else {
        return None;
    };
    let port = text.strip_prefix("MOVED ")?.rsplit(':').next()?;
    let port: u16 = port.parse().expect("a redirect names a port");
    Some(usize::from(port - PORT_BASE - 1))
}

/// The prefixes of the errors that guarantee that the request was not executed.
const REFUSALS: &[&str] = &[
    "MOVED ",
    "TRYAGAIN ",
    "CLUSTERDOWN ",
    "LOADING ",
    "MISCONF ",
    "OOM ",
    "SESSIONLIMIT ",
    "READONLY ",
];

/// Parts of the errors for a request that timed out waiting for keys locked by a cross-shard request.
const WAITS_FOR_KEYS: &[&str] = &["need the same keys", "has not lent", "is lent to"];

/// A simulated Redis client: at most one connection, and the address for its next one.
pub struct Client {
    pub cluster: Rc<Cluster>,
    pub number: usize,
    pub prng: RefCell<Prng>,
    connection: RefCell<Option<Rc<Connection>>>,
    /// The index of the machine to connect to. The indexes after the last machine's stand for routers.
    target: Cell<usize>,
    /// The kind of port to connect to on the `target` machine.
    mode: Cell<PortMode>,
    /// The database that the client selects on each new connection.
    database: Cell<u8>,
    /// How long the client pauses after each request of a pipeline.
    pub(super) pace: Cell<Duration>,
}

impl Client {
    #[must_use]
    pub fn new(cluster: &Rc<Cluster>, number: usize) -> Self {
        let options = &cluster.options;
        let target = match options.routers {
            1.. if number.is_multiple_of(2) => options.machines() + number / 2 % options.routers,
            _ => number % options.nodes,
        };
        Self {
            cluster: Rc::clone(cluster),
            number,
            prng: RefCell::new(cluster.world.fork_prng()),
            connection: RefCell::default(),
            target: Cell::new(target),
            database: Cell::new(0),
            pace: Cell::default(),
            mode: Cell::new(if options.routers > 0 && number % 4 == 1 {
                PortMode::Redis
            } else {
                PortMode::Primary
            }),
        }
    }

    pub fn below(&self, bound: u64) -> u64 {
        self.prng.borrow_mut().below(bound)
    }

    pub fn chance(&self, per_mille: u64) -> bool {
        self.below(1000) < per_mille
    }

    /// Sends requests in one pipeline, without retries, and returns the outcome of each.
    pub async fn ask(&self, requests: &[Request]) -> Vec<Answer> {
        let timeout = ms(500 + self.below(self.cluster.options.deadline_ms + 2_000));
        let before = self.place();
        let answers = self.query_within(requests, timeout).await;
        // A failure or a redirect closes the connection. While faults are being injected, the client then
        // picks a random node, so that all nodes get requests. Once the faults have stopped, its requests
        // must succeed, so it follows redirects.
        let is_sent = self.cluster.is_calm.get() && self.place() != before;
        if self.connection.borrow().is_none() && !is_sent {
            self.try_elsewhere();
        }
        answers
    }

    /// Sends requests, and disconnects if the replies take longer than `timeout`. Unlike [`Self::ask`], it
    /// does not switch to a random node after a failure.
    pub async fn query_within(&self, requests: &[Request], timeout: Duration) -> Vec<Answer> {
        let Some(connection) = self.connection() else {
            return vec![Answer::Refused; requests.len()];
        };
        let is_routed = self.is_routed();
        self.cluster.neighbours.borrow_mut().note(requests);
        let greeting = match connection.exchanges.get() {
            0 => self.greeting(),
            _ => Vec::new(),
        };
        let sent: Cow<'_, [Request]> = match greeting.is_empty() {
            true => requests.into(),
            false => [&greeting, requests].concat().into(),
        };
        connection.pace.set(self.pace.get());
        let mut replies = connection.exchange(&sent, timeout).await;
        replies.drain(..replies.len().min(greeting.len()));
        if is_routed {
            self.judge_router(&replies);
        }
        let mut answers: Vec<Answer> = replies.into_iter().map(|reply| self.judge(reply)).collect();
        if answers.len() < requests.len() {
            self.disconnect();
        }
        answers.resize(requests.len(), Answer::Unknown);
        self.cluster.asked(&answers);
        answers
    }

    /// Returns the commands that the client sends first on each new connection.
    fn greeting(&self) -> Vec<Request> {
        let database = self.database.get();
        let select = (database != 0).then(|| request(&["SELECT", &database.to_string()]));
        let orders_by_key = self.cluster.options.orders_by_key && self.is_routed();
        let order = orders_by_key.then(|| request(&["KVORUM.ORDER", "KEY"]));
        select.into_iter().chain(order).collect()
    }

    /// Returns whether a pipeline sent to this node or router runs in order, even across different keys.
    pub(super) fn is_ordered_at(&self, target: usize, mode: PortMode) -> bool {
        let cluster = &self.cluster;
        !cluster.options.orders_by_key
            && (target >= cluster.options.machines() || mode == PortMode::Redis)
    }

    /// Returns the index of the machine or router that the client connects to, and the kind of port.
    pub(super) fn place(&self) -> (usize, PortMode) {
        (self.target.get(), self.mode.get())
    }

    /// Returns whether the client uses a router, or a node's port that serves the cluster as a single Redis.
    #[must_use]
    pub fn is_routed(&self) -> bool {
        self.router().is_some() || self.mode.get() == PortMode::Redis
    }

    /// Returns the index of the router that the client connects to; `None` if it connects to a node.
    fn router(&self) -> Option<usize> {
        self.target
            .get()
            .checked_sub(self.cluster.options.machines())
    }

    fn connection(&self) -> Option<Rc<Connection>> {
        let open = self.connection.borrow().clone();
        if let Some(connection) = open.filter(|connection| !connection.is_broken.get()) {
            return Some(connection);
        }
        let connection = match self.router() {
            Some(router) => self.cluster.routers()[router].connect(None),
            None => self.cluster.hosts()[self.target.get()].connect(self.mode.get(), None),
        };
        self.connection.borrow_mut().clone_from(&connection);
        connection
    }

    pub fn is_connected(&self) -> bool {
        let connection = self.connection.borrow();
        (connection.as_ref()).is_some_and(|connection| !connection.is_broken.get())
    }

    pub fn disconnect(&self) {
        if let Some(connection) = self.connection.borrow_mut().take() {
            connection.close();
        }
    }

    /// Uses `database` for all further requests, reconnecting if necessary.
    pub fn select(&self, database: u8) {
        if self.database.replace(database) != database {
            self.disconnect();
        }
    }

    /// Disconnects, and sends all further requests to this port of `node`.
    pub fn go_to(&self, node: usize, mode: PortMode) {
        self.disconnect();
        self.target.set(node);
        self.mode.set(mode);
    }

    fn try_elsewhere(&self) {
        let nodes = self.cluster.options.nodes;
        self.target.set(self.below(nodes as u64) as usize);
        self.mode.set(PortMode::Primary);
        let machines = self.cluster.options.machines();
        self.target.set(self.below(machines as u64) as usize);
        let routers = self.cluster.options.routers;
        if routers > 0 && self.chance(300) {
            self.mode.set(PortMode::Redis);
        } else if routers > 0 && self.chance(450) {
            self.target
                .set(machines + self.below(routers as u64) as usize);
        }
    }

    /// Fails the run on a `MOVED` reply, which a port that acts as a single Redis must never send.
    fn judge_router(&self, replies: &[Reply]) {
        for reply in replies {
            self.cluster.hit(if self.router().is_some() {
                Mark::ThroughRouters
            } else {
                Mark::ThroughNodes
            });
            if redirected_to(reply).is_some() {
                let text = format!("a one-Redis client is told {reply:?}");
                self.cluster.fail("one-redis", text);
            }
        }
    }

    fn judge(&self, reply: Reply) -> Answer {
        if matches!(&reply, Reply::Error(text) if WAITS_FOR_KEYS.iter().any(|why| text.contains(why)))
        {
            self.cluster.hit(Mark::WaitedInVain);
        }
        super::caches::eviction::check_reply(&self.cluster, &reply);
        if let Reply::Error(text) = &reply {
            self.cluster
                .trace(|| format!("client {} is told {text}", self.number));
        }
        let redirect = redirected_to(&reply);
        let answer = Answer::of(reply);
        if let Some(node) = redirect {
            if (node, PortMode::Primary) != (self.target.get(), self.mode.get()) {
                self.cluster.hit(Mark::Redirects);
                self.go_to(node, PortMode::Primary);
            }
        } else if answer == Answer::Refused && self.chance(300) {
            self.disconnect();
            self.try_elsewhere();
        }
        answer
    }
}

pub(super) fn encode(request: &[Vec<u8>], out: &mut Vec<u8>) {
    out.extend_from_slice(format!("*{}\r\n", request.len()).as_bytes());
    for argument in request {
        out.extend_from_slice(format!("${}\r\n", argument.len()).as_bytes());
        out.extend_from_slice(argument);
        out.extend_from_slice(b"\r\n");
    }
}

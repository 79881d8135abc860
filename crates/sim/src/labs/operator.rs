//! The 6.824 labs' client of the shard controller: an admin client of the shard manager that never gives up.
//!
//! It sends each request (*order*) to any server, which forwards it to the leader of the manager's group.
//! Requests are numbered within a session (*issuer*), so one that is retried after a lost reply runs once. In
//! the labs a configuration is written only if nobody wrote a newer one; here a request describes a change,
//! and the manager's log orders it among the others.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use kvorum_manager::{Command, IssuerId, Reply, Request};
use kvorum_node::format::manager::Answer;

use super::kv_cluster::KvCluster;
use crate::net::{EndId, Net, Payload, ServerId};
use crate::world::{ms, promise};

/// How long the client waits for one server before it tries the next. A server does not resend a request that
/// is lost on its way to the shard manager, and is slow to report that loss.
const TIMEOUT: Duration = ms(500);
/// The longest pause before the next server is asked, in milliseconds.
const PAUSE_MS_MAX: u64 = 20;

impl Payload for Request {
    fn size(&self) -> usize {
        self.encode().len()
    }
}

impl Payload for Answer {
    fn size(&self) -> usize {
        16
    }
}

/// The simulated network between admin clients and servers.
pub(super) type Operators = Net<Request, Answer>;

/// An admin client of the shard manager (the labs' shard controller), which retries until it gets a reply.
pub struct Operator {
    kv: KvCluster,
    net: Operators,
    /// The client's network link to each server.
    ends: Vec<EndId>,
    /// The order in which the client tries the servers; `turn` is its position in that order.
    order: Vec<usize>,
    turn: Cell<usize>,
    issuer: Cell<Option<IssuerId>>,
    /// The sequence number of the last request.
    number: Cell<u64>,
    /// The last request, kept so that `repeat` can send it again.
    last: RefCell<Option<Request>>,
}

impl Operator {
    /// Creates an admin client that can reach all servers.
    pub(super) fn new(kv: &KvCluster, net: &Operators, order: Vec<usize>) -> Self {
        let ends = (0..kv.size()).map(|server| net.make_end(ServerId(server)));
        let operator = Self {
            kv: kv.clone(),
            net: net.clone(),
            ends: ends.collect(),
            order,
            turn: Cell::new(0),
            issuer: Cell::new(None),
            number: Cell::new(0),
            last: RefCell::default(),
        };
        operator.set_connected(true);
        operator
    }

    pub fn set_connected(&self, is_connected: bool) {
        for end in &self.ends {
            self.net.enable(*end, is_connected);
        }
    }

    /// Has the shard manager execute `command` exactly once, and returns its reply.
    ///
    /// # Panics
    /// If the shard manager does not open a session for this client.
    pub async fn order(&self, command: Command) -> Reply {
        let issuer = self.issuer().await;
        self.number.set(self.number.get() + 1);
        let request = Request {
            once: Some((issuer, self.number.get())),
            command,
        };
        *self.last.borrow_mut() = Some(request.clone());
        self.ask(request).await
    }

    /// Sends the last request again with the same sequence number, as if its reply had been lost.
    ///
    /// # Panics
    /// If the client has not sent a request yet.
    pub async fn repeat(&self) -> Reply {
        let last = self.last.borrow().clone();
        self.ask(last.expect("an order was given")).await
    }

    /// Returns the client's session id, opening a session on first use. A retry may open a spare, unused one.
    async fn issuer(&self) -> IssuerId {
        if let Some(issuer) = self.issuer.get() {
            return issuer;
        }
        let reply = self.ask(Command::OpenIssuer.into()).await;
        let Reply::Issuer(issuer) = reply else {
            panic!("no issuer: {reply:?}")
        };
        self.issuer.set(Some(issuer));
        issuer
    }

    /// Sends a request to one server after the other, until one returns the shard manager's reply.
    async fn ask(&self, request: Request) -> Reply {
        loop {
            let server = self.order[self.turn.get()];
            let answer = self.query_server(server, request.clone()).await;
            let cluster = self.kv.cluster();
            cluster.trace(|| format!("operator: {request:?} at server {server}: {answer:?}"));
            if let Some(Answer::Replied(reply)) = answer {
                return reply;
            }
            self.turn.set((self.turn.get() + 1) % self.order.len());
            let pause = 1 + self.kv.below(PAUSE_MS_MAX);
            self.kv.sleep(ms(pause)).await;
        }
    }
    /// Sends a request to one server. Returns `None` if no answer comes within `TIMEOUT`.
    async fn query_server(&self, server: usize, request: Request) -> Option<Answer> {
        let (promise, joining) = promise();
        let waiting = Rc::new(Cell::new(Some(promise)));
        let given_up = Rc::clone(&waiting);
        self.net.call(self.ends[server], request, move |answer| {
            if let Some(promise) = waiting.take() {
                promise.keep(answer);
            }
        });
        self.kv.world().after(TIMEOUT, move || {
            given_up.take();
        });
        joining.await.flatten()
    }
}

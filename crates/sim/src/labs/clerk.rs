//! The client (*clerk*) of MIT's 6.824 labs: it tries one server after the other, and never gives up.
//!
//! If keys are in several groups, it remembers which server last served each slot, as Redis Cluster clients
//! do. That does not affect which server it tries after a failure.
//!
//! Put and append use the clerk's own session, so a retry takes effect only once. A get changes nothing and
//! is simply retried. The clerk follows redirects, and moves on to the next server if one refuses or does not
//! answer. The get of a missing key returns the empty string.
//!
//! Every operation goes into the cluster's history with its call time, its return time and the node's exact
//! reply, so an append's length and a get's null are checked too.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_base::Slot;
use kvorum_base::slot::slot_of;
use kvorum_history::Outcome;
use kvorum_history::strings::{Input, KeyInput, Output, Ttl};

use super::kv_cluster::KvCluster;
use crate::cluster::client::{Answer, Request, redirected_to};
use crate::cluster::reply::Reply;
use crate::net::EndId;
use crate::world::ms;

/// The shortest time between two operations of one client.
const STEP: Duration = Duration::from_micros(1);
/// The longest pause before the next server is asked, in milliseconds.
const PAUSE_MS_MAX: u64 = 20;
/// The most redirects in a row before the client tries another server, since two may redirect to each other.
const REDIRECTS_MAX: u32 = 5;

struct Session {
    token: String,
    /// The sequence number of the session's last command.
    number: u64,
}

/// A key-value client for the 6.824 lab tests, which retries each operation until it succeeds.
pub struct Clerk {
    kv: KvCluster,
    number: usize,
    /// The client's network link to each server.
    ends: Vec<EndId>,
    /// The order in which the client tries the servers; `turn` is its position in that order.
    order: Vec<usize>,
    turn: Cell<usize>,
    /// The last known server of each slot. With a single group, all keys count as one slot.
    routes: RefCell<BTreeMap<Slot, usize>>,
    session: RefCell<Option<Session>>,
}

impl Clerk {
    /// Creates a client whose links to all servers are still disabled.
    pub(super) fn new(kv: &KvCluster, number: usize, order: Vec<usize>) -> Self {
        Self {
            kv: kv.clone(),
            number,
            ends: (0..kv.size()).map(|server| kv.clerk_end(server)).collect(),
            order,
            turn: Cell::new(0),
            routes: RefCell::default(),
            session: RefCell::default(),
        }
    }

    #[must_use]
    pub fn number(&self) -> usize {
        self.number
    }

    /// Enables the client's links to `servers`, and cuts those to all others.
    pub fn reach(&self, servers: &[usize]) {
        for (server, end) in self.ends.iter().enumerate() {
            self.kv.clerks().enable(*end, servers.contains(&server));
        }
    }

    /// Opens the client's session for exactly-once writes, unless it is already open.
    pub async fn open_session(&self) {
        if self.session.borrow().is_some() {
            return;
        }
        let open = request(&["KVORUM.SESSION", "86400"]);
        let reply = self.ask(Slot::default(), &open).await;
        let Reply::Bulk(Some(token)) = reply else {
            panic!("no session: {reply:?}")
        };
        let token = String::from_utf8_lossy(&token).into_owned();
        *self.session.borrow_mut() = Some(Session { token, number: 0 });
    }

    /// Returns a key's value, or the empty string if it is missing.
    pub async fn get(&self, key: &str) -> String {
        let reply = self.run(key, Input::Get, request(&["GET", key])).await;
        match reply {
            Reply::Bulk(Some(value)) => String::from_utf8_lossy(&value).into_owned(),
            _ => String::new(),
        }
    }

    pub async fn put(&self, key: &str, value: &str) {
        let input = Input::set(value.as_bytes());
        self.write(key, input, &["SET", key, value]).await;
    }

    /// Sets a key only if it does not exist. Returns whether it was set.
    pub async fn put_new(&self, key: &str, value: &str) -> bool {
        let input = Input::Set {
            value: value.as_bytes().into(),
            exists: Some(false),
            get: false,
            ttl: Ttl::None,
        };
        let reply = self.write(key, input, &["SET", key, value, "NX"]).await;
        !matches!(reply, Reply::Bulk(None))
    }

    pub async fn append(&self, key: &str, value: &str) {
        let input = Input::Append(value.as_bytes().into());
        self.write(key, input, &["APPEND", key, value]).await;
    }

    async fn write(&self, key: &str, input: Input, args: &[&str]) -> Reply {
        self.open_session().await;
        let mut once = {
            let mut session = self.session.borrow_mut();
            let session = session.as_mut().expect("it was opened");
            session.number += 1;
            let number = session.number.to_string();
            request(&["KVORUM.ONCE", &session.token, &number])
        };
        once.extend(request(args));
        self.run(key, input, once).await
    }

    /// Runs one operation, and records it in the history for the linearizability check.
    async fn run(&self, key: &str, input: Input, request: Request) -> Reply {
        let cluster = self.kv.cluster();
        let part = KeyInput {
            key: key.as_bytes().into(),
            input,
        };
        // Let time advance first. Otherwise this call would have the same time as the client's last return,
        // and the linearizability check would treat the two operations as concurrent.
        self.kv.sleep(STEP).await;
        let begun = cluster.world.now();
        let id = {
            let mut history = cluster.history.borrow_mut();
            history.called(self.number, part.clone(), begun)
        };
        let slot = match self.kv.is_sharded() {
            true => slot_of(key.as_bytes()),
            false => Slot::default(),
        };
        let reply = self.ask(slot, &request).await;
        let now = cluster.world.now();
        cluster.trace(|| {
            let number = self.number;
            format!("clerk {number}: {part:?} -> {reply:?} since {begun}")
        });
        let output = match &reply {
            Reply::Simple(text) if text == "OK" => Output::Ok,
            Reply::Int(number) => Output::Int(*number),
            Reply::Bulk(value) => Output::Value(value.clone()),
            _ => panic!("clerk {}: {part:?} -> {reply:?}", self.number),
        };
        let mut history = cluster.history.borrow_mut();
        history.returned(id, Outcome::Done(output), now);
        drop(history);
        reply
    }

    /// Sends a request to one server after the other until one executes it.
    async fn ask(&self, slot: Slot, request: &Request) -> Reply {
        let mut redirects = 0;
        loop {
            let place = self.routes.borrow().get(&slot).copied();
            let server = place.unwrap_or(self.order[self.turn.get()]);
            let calling = self.kv.clerks().ask(self.ends[server], request.clone());
            let reply = calling.await;
            let redirect = reply.as_ref().and_then(redirected_to);
            if let Some(Answer::Done(reply)) = reply.map(Answer::of) {
                self.routes.borrow_mut().insert(slot, server);
                return reply;
            }
            redirects += 1;
            let redirect = redirect.filter(|node| *node != server);
            match redirect.filter(|_| redirects <= REDIRECTS_MAX) {
                Some(node) => {
                    self.routes.borrow_mut().insert(slot, node);
                }
                None => {
                    redirects = 0;
                    self.routes.borrow_mut().remove(&slot);
                    self.turn.set((self.turn.get() + 1) % self.order.len());
                    let pause = 1 + self.kv.below(PAUSE_MS_MAX);
                    self.kv.sleep(ms(pause)).await;
                }
            }
        }
    }
}

fn request(args: &[&str]) -> Request {
    args.iter().map(|arg| arg.as_bytes().to_vec()).collect()
}

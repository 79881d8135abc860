//! Clients that cache the values they read, and an auditor that compares their caches with the store.
//!
//! The clients run twice. Faults and slot moves often make them flush their caches, which hides lost
//! invalidations. So they run again after the faults stop, when cached values must stay cached.
//! [`crate::checkers::tracking`] has the rules.

mod connection;
pub(super) mod eviction;
mod requests;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use kvorum_front::PortMode;

use super::Cluster;
use super::client::{Answer, Client, Request};
use super::coverage::Mark;
use super::reply::Reply;
use super::scenario::wait;
use super::workload::request;
use crate::checkers::tracking::{Cache, STALE_TICKS_MAX};
use crate::world::{Joining, Time, ms};
use connection::Caching;

/// In runs that test eviction, this database has an eviction policy, and the caching clients use it.
const DATABASE: u8 = 1;
const CLIENTS: usize = 5;

pub(super) struct Caches {
    cluster: Rc<Cluster>,
    /// The connection of each client, by client number. It stays open when its client stops.
    connections: RefCell<BTreeMap<usize, Caching>>,
    is_stopping: Cell<bool>,
}

impl Caches {
    /// Starts the task that compares clients' caches with the store, if the run has caching clients.
    pub(super) fn start(cluster: &Rc<Cluster>) -> Option<Rc<Self>> {
        if !cluster.options.has_caches {
            return None;
        }
        let caches = Rc::new(Self {
            cluster: Rc::clone(cluster),
            connections: RefCell::default(),
            is_stopping: Cell::new(false),
        });
        drop(cluster.world.spawn(Rc::clone(&caches).count_ticks()));
        drop(cluster.world.spawn(Rc::clone(&caches).keep_auditing()));
        Some(caches)
    }

    /// Starts the caching clients, which send requests until [`Self::stop`].
    pub(super) fn run_clients(self: &Rc<Self>) -> Vec<Joining<()>> {
        let Cluster { world, options, .. } = &*self.cluster;
        self.is_stopping.set(false);
        let flood = options
            .evicts
            .then(|| world.spawn(eviction::flood(Rc::clone(self))));
        (0..CLIENTS)
            .map(|number| world.spawn(Rc::clone(self).run_client(number)))
            .chain(flood)
            .collect()
    }

    pub(super) fn stop(&self) {
        self.is_stopping.set(true);
    }

    /// Runs the caching clients again after the faults have stopped, and then checks their caches.
    pub(super) async fn judge(self: &Rc<Self>) {
        let (cluster, clients) = (&self.cluster, self.run_clients());
        let grace = ms((STALE_TICKS_MAX + 2) * cluster.options.tick_ms);
        cluster.world.sleep(ms(4_000)).await;
        self.stop();
        if !wait(cluster, "the tracking clients", || {
            clients.iter().all(Joining::is_over)
        })
        .await
        {
            return;
        }
        cluster.world.sleep(grace).await;
        let lasting = self.audit(&self.client(), Time::NEVER).await;
        cluster
            .coverage
            .borrow_mut()
            .add(Mark::CopiesLasting, lasting);
        cluster.world.sleep(grace).await;
        eviction::check_memory(cluster);
    }

    /// Returns a client without `CLIENT TRACKING`, in the same database as the caching clients.
    fn client(&self) -> Client {
        let client = Client::new(&self.cluster, 0);
        client.select(if self.cluster.options.evicts {
            DATABASE
        } else {
            0
        });
        client
    }

    async fn run_client(self: Rc<Self>, number: usize) {
        let (client, world) = (Client::new(&self.cluster, number), &self.cluster.world);
        let mut sent = world.now();
        while !self.is_stopping.get() {
            world.sleep(ms(1 + client.below(40))).await;
            let mut connections = self.connections.borrow_mut();
            let Some(caching) = connections.get(&number) else {
                connections.extend(Caching::open(&client).map(|caching| (number, caching)));
                sent = world.now();
                continue;
            };
            let state = caching.state.borrow();
            let (mode, is_over, is_idle) = (state.mode, state.is_over, state.unanswered.is_empty());
            drop(state);
            if is_over || world.now() > sent + ms(7_000) || client.chance(2) {
                caching.socket.close();
                connections.remove(&number);
            } else if is_idle {
                let count = if client.chance(300) {
                    2 + client.below(4)
                } else {
                    1
                };
                caching.send((0..count).flat_map(|_| mode.draw_steps(&client)).collect());
                sent = world.now();
            }
        }
    }

    async fn count_ticks(self: Rc<Self>) {
        loop {
            self.cluster
                .world
                .sleep(ms(self.cluster.options.tick_ms))
                .await;
            for caching in self.connections.borrow().values() {
                if caching.socket.is_server_running() {
                    caching.state.borrow_mut().check(&self.cluster, Cache::tick);
                }
            }
        }
    }

    async fn keep_auditing(self: Rc<Self>) {
        let (client, world) = (self.client(), &self.cluster.world);
        loop {
            world.sleep(ms(100)).await;
            self.audit(&client, world.now()).await;
        }
    }

    /// Reads the cached keys that are due for a check by the time `by`. Returns how many values matched.
    async fn audit(&self, client: &Client, by: Time) -> u64 {
        let mut keys = BTreeSet::new();
        for caching in self.connections.borrow().values() {
            keys.extend(caching.state.borrow().cache.due(by).cloned());
        }
        let mut right = 0;
        for keys in Vec::from_iter(keys).chunks(50) {
            let gets: Vec<_> = keys.iter().map(|key| request(&["GET", key])).collect();
            let begun = self.cluster.world.now();
            for (key, answer) in keys.iter().zip(query_anywhere(client, &gets).await) {
                let Answer::Done(Reply::Bulk(found)) = answer else {
                    continue;
                };
                for caching in self.connections.borrow().values() {
                    right += u64::from(caching.state.borrow_mut().cache.audit(
                        key,
                        found.as_ref(),
                        begun,
                    ));
                }
            }
        }
        right
    }
}

/// Sends requests, and switches the client to a random node if any of them fails.
async fn query_anywhere(client: &Client, requests: &[Request]) -> Vec<Answer> {
    let answers = client.query_within(requests, ms(1_000)).await;
    if !answers
        .iter()
        .all(|answer| matches!(answer, Answer::Done(_)))
    {
        client.go_to(
            client.below(client.cluster.options.machines() as u64) as usize,
            PortMode::Redis,
        );
    }
    answers
}

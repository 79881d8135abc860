//! Subscribers at every node and router, and clients that publish directly, in transactions and in scripts,
//! among all faults. [`crate::checkers::subscribers`] judges what the subscribers get.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use kvorum_front::PortMode;

use super::Cluster;
use super::client::{Answer, Client, Connection, Received, encode};
use super::coverage::Mark;
use super::reply::Reply;
use super::workload::request;
use crate::checkers::subscribers::{Acknowledged, CHECKER, Subscription};
use crate::world::{Joining, ms};

/// A channel for each way to publish, since a failover closes the subscribers of only some.
const CHANNELS: [&str; 3] = ["direct", "transaction", "script"];

/// The time after the last fault within which a subscriber with a gap is closed.
const CLOSING_MS: u64 = 5_000;

struct Subscriber {
    /// The node, or behind the nodes the router, that it is connected to.
    front: usize,
    connection: Rc<Connection>,
    subscription: Rc<RefCell<Subscription>>,
    is_closed: Rc<Cell<bool>>,
}

#[derive(Default)]
pub(super) struct Messages {
    acknowledged: RefCell<Vec<Acknowledged>>,
    subscribers: RefCell<Vec<Subscriber>>,
}

impl Messages {
    /// Starts the clients, unless the run begins with an older version, which may lose messages.
    pub(super) fn start(self: &Rc<Self>, cluster: &Rc<Cluster>) -> Vec<Joining<()>> {
        if !cluster.options.has_subscribers || cluster.options.upgrades {
            return Vec::new();
        }
        let publish = |number| Rc::clone(self).publish(Client::new(cluster, number), number);
        let mut clients = Vec::from_iter((0..6).map(|at| cluster.world.spawn(publish(at))));
        let subscribe = Rc::clone(self).subscribe(Rc::clone(cluster));
        clients.push(cluster.world.spawn(subscribe));
        clients
    }

    async fn publish(self: Rc<Self>, client: Client, number: usize) {
        let (cluster, channel) = (Rc::clone(&client.cluster), CHANNELS[number % 3]);
        let mut count = 0;
        while !cluster.is_closing.get() && cluster.failure().is_none() {
            cluster.world.sleep(ms(client.below(60))).await;
            count += 1;
            let (text, key) = (
                format!("{number}.{count}"),
                format!("{{{}}}sent", count % 4),
            );
            let publish = request(&["PUBLISH", channel, &text]);
            let script = "return redis.call('PUBLISH', ARGV[1], ARGV[2])";
            let requests = match channel {
                "direct" => vec![publish],
                "script" => vec![request(&["EVAL", script, "1", &key, channel, &text])],
                _ => {
                    let write = request(&[["DEL", "EXISTS"][count % 2], &key]);
                    vec![request(&["MULTI"]), write, publish, request(&["EXEC"])]
                }
            };
            let begun = cluster.world.now();
            if let Some(Answer::Done(Reply::Int(_) | Reply::Array(_))) =
                client.ask(&requests).await.pop()
            {
                self.acknowledged.borrow_mut().push(Acknowledged {
                    channel,
                    text,
                    begun,
                });
            }
        }
        client.disconnect();
    }

    /// Keeps a subscriber of each channel at each node and router.
    async fn subscribe(self: Rc<Self>, cluster: Rc<Cluster>) {
        while !cluster.is_closing.get() && cluster.failure().is_none() {
            cluster.world.sleep(ms(200)).await;
            let mut subscribers = self.subscribers.borrow_mut();
            subscribers.retain(|one| !one.is_closed.get() && !one.is_orphaned(&cluster));
            let fronts = 0..cluster.hosts().len() + cluster.routers().len();
            for (front, channel) in fronts.flat_map(|at| CHANNELS.map(|channel| (at, channel))) {
                let is_it = |one: &Subscriber| {
                    one.front == front && one.subscription.borrow().channel == channel
                };
                if !subscribers.iter().any(is_it) {
                    subscribers.extend(Subscriber::connect(&cluster, front, channel));
                }
            }
        }
    }

    pub(super) async fn judge(&self, cluster: &Cluster) {
        if self.subscribers.borrow().is_empty() {
            return;
        }
        cluster.world.sleep(ms(CLOSING_MS)).await;
        for one in self.subscribers.take() {
            if !one.is_closed.get() && one.connection.is_server_running() {
                match one.subscription.borrow().check(&self.acknowledged.borrow()) {
                    Ok(0) => {}
                    Ok(_) => cluster.hit(Mark::CompleteSubscriptions),
                    Err(text) => {
                        cluster.fail(CHECKER, format!("at front end {}: {text}", one.front));
                    }
                }
            }
            one.connection.close();
        }
    }
}

impl Subscriber {
    /// Returns true if the subscriber's process has ended without closing it, as in a power cut.
    fn is_orphaned(&self, cluster: &Cluster) -> bool {
        let host = cluster.hosts().into_iter().nth(self.front);
        host.is_some_and(|host| !host.is_paused() && !self.connection.is_server_running())
    }

    fn connect(cluster: &Rc<Cluster>, front: usize, channel: &'static str) -> Option<Self> {
        let subscription = Rc::new(RefCell::new(Subscription::new(channel)));
        let (is_closed, unparsed) = (Rc::new(Cell::new(false)), RefCell::new(Vec::new()));
        let (weak, own, closed) = (
            Rc::downgrade(cluster),
            subscription.clone(),
            is_closed.clone(),
        );
        let listener = Box::new(move |received| {
            let (Received::Bytes(bytes), Some(cluster)) = (received, weak.upgrade()) else {
                return closed.set(true);
            };
            let (mut unparsed, mut own) = (unparsed.borrow_mut(), own.borrow_mut());
            unparsed.extend(bytes);
            while let Some((reply, taken)) = Reply::parse(&unparsed) {
                unparsed.drain(..taken);
                match Vec::from_iter(reply.args().split(' '))[..] {
                    ["subscribe", ..] => own.confirmed = Some(cluster.world.now()),
                    ["message", _, text] => {
                        if let Err(text) = own.receive(text) {
                            cluster.fail(CHECKER, format!("at front end {front}: {text}"));
                        }
                    }
                    _ => closed.set(true),
                }
            }
        });
        let hosts = cluster.hosts();
        let connection = match hosts.get(front) {
            Some(host) => host.connect(PortMode::Redis, Some(listener)),
            None => cluster.routers()[front - hosts.len()].connect(Some(listener)),
        }?;
        let mut bytes = Vec::new();
        encode(&request(&["SUBSCRIBE", channel]), &mut bytes);
        connection.send(&bytes);
        Some(Self {
            front,
            connection,
            subscription,
            is_closed,
        })
    }
}

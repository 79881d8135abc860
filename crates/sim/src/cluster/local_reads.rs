//! Clients of a database with `local-reads` (bounded staleness). They increment counters in every way that a
//! later local read must notice, and read them immediately. [`crate::checkers::staleness`] has the rules.

use std::cell::RefCell;
use std::rc::Rc;

use kvorum_front::{PortMode, Staleness};

use super::Cluster;
use super::client::{Client, Connection, Request};
use super::coverage::Mark;
use super::options::Options;
use super::reply::Reply;
use super::workload::request;
use crate::checkers::staleness::{CHECKER, Counters};
use crate::world::{Joining, ms};

const DATABASE: &str = "9";
const COUNTERS: u64 = 4;
const CHANNEL: &str = "raised";
const RAISE_UNDECLARED: &str = "return redis.call('INCR', ARGV[1])";

pub(super) fn staleness(options: &Options) -> Staleness {
    let bounds = format!("{DATABASE}={}", options.staleness_ms);
    bounds.parse().expect("a bound")
}

/// A client that always uses the node or router `front`. Routers are numbered after the nodes.
struct Reader {
    client: Client,
    front: usize,
    counters: Rc<RefCell<Counters>>,
    /// The connection, and whether it has `CLIENT TRACKING` on.
    connection: Option<(Rc<Connection>, bool)>,
}

/// Starts two clients and a subscriber at each node and router, if the run tests bounded-staleness reads.
pub(super) fn start(cluster: &Rc<Cluster>) -> Vec<Joining<()>> {
    let (counters, mut clients) = (Rc::default(), Vec::new());
    let fronts = cluster.hosts().len() + cluster.routers().len();
    for front in (0..fronts).filter(|_| cluster.options.staleness_ms > 0) {
        let reader = || Reader {
            client: Client::new(cluster, front),
            front,
            counters: Rc::clone(&counters),
            connection: None,
        };
        clients.extend([(); 2].map(|()| cluster.world.spawn(reader().run())));
        clients.push(cluster.world.spawn(reader().listen()));
    }
    clients
}

/// Returns a counter's key. Its hash tag is a small number, whose slot the simulator moves often.
fn name_of(counter: usize) -> String {
    format!("{{{counter}}}counter")
}

fn number_in(reply: &Reply) -> Option<i64> {
    match reply {
        Reply::Int(number) => Some(*number),
        Reply::Bulk(None) => Some(0),
        Reply::Bulk(Some(digits)) => str::from_utf8(digits).ok()?.parse().ok(),
        _ => None,
    }
}

impl Reader {
    fn connect(&self) -> Option<Rc<Connection>> {
        let (hosts, routers) = (self.client.cluster.hosts(), self.client.cluster.routers());
        match hosts.get(self.front) {
            Some(host) => host.connect(PortMode::Redis, None),
            None => routers[self.front - hosts.len()].connect(None),
        }
    }

    /// Sends requests, and returns the last reply. The timeout is short, so that even a paused node keeps
    /// receiving new requests.
    async fn ask(&mut self, requests: &[Request]) -> Option<Reply> {
        let mut sent = Vec::new();
        if self.connection.is_none() {
            let is_tracking = self.client.chance(150);
            sent.push(request(&["SELECT", DATABASE]));
            sent.extend(is_tracking.then(|| request(&["CLIENT", "TRACKING", "ON"])));
            self.connection = Some((self.connect()?, is_tracking));
        }
        sent.extend_from_slice(requests);
        let (connection, _) = self.connection.clone()?;
        let timeout = ms(100 + self.client.below(600));
        let mut replies = connection.exchange(&sent, timeout).await;
        let is_done = |reply: &Reply| !matches!(reply, Reply::Error(_));
        if replies.len() == sent.len() && replies.iter().all(is_done) {
            return replies.pop();
        }
        self.hang_up();
        None
    }

    fn hang_up(&mut self) {
        if let Some((connection, _)) = self.connection.take() {
            connection.close();
        }
    }

    async fn run(mut self) {
        let cluster = Rc::clone(&self.client.cluster);
        while !cluster.is_closing.get() && cluster.failure().is_none() {
            cluster.world.sleep(ms(1 + self.client.below(60))).await;
            let counter = self.client.below(COUNTERS) as usize;
            self.act(counter).await;
            for _ in 0..=self.client.below(3) {
                self.read(counter, false).await;
            }
            if self.client.chance(20) {
                self.hang_up();
            }
        }
        self.hang_up();
    }

    async fn act(&mut self, counter: usize) -> Option<()> {
        let (name, other) = (name_of(counter), (counter + 1) % COUNTERS as usize);
        let raise = |counter| request(&["INCR", &name_of(counter)]);
        let (kind, mut raised) = (self.client.below(20), Vec::new());
        match kind {
            0..3 => raised.push((counter, self.ask(&[raise(counter)]).await?)),
            3 => {
                let script = request(&["EVAL", RAISE_UNDECLARED, "0", &name]);
                raised.push((counter, self.ask(&[script]).await?));
            }
            4..6 => {
                let (multi, exec) = (request(&["MULTI"]), request(&["EXEC"]));
                let both = [multi, raise(other), raise(counter), exec];
                if let Reply::Array(replies) = self.ask(&both).await? {
                    raised.extend([other, counter].into_iter().zip(replies));
                }
            }
            6..9 => self.read(counter, true).await?,
            _ => {}
        }
        for (counter, reply) in raised {
            let (value, now) = (number_in(&reply)?, self.client.cluster.world.now());
            (self.counters.borrow_mut()).acknowledge(counter, self.front, value, now);
            if kind == 0 {
                let text = format!("{counter} {value}");
                self.ask(&[request(&["PUBLISH", CHANNEL, &text])]).await?;
            }
        }
        Some(())
    }

    /// Reads a counter with GET, and checks that it is not too stale. With `is_at_primary`, pipelines a PTTL
    /// before the GET, which makes the node forward both to the shard's primary.
    async fn read(&mut self, counter: usize, is_at_primary: bool) -> Option<()> {
        let (cluster, name) = (Rc::clone(&self.client.cluster), name_of(counter));
        let (front, now) = (self.front, cluster.world.now());
        let bound = ms(cluster.options.staleness_ms);
        let floors = [Some(bound), None]
            .map(|bound| self.counters.borrow().floor(counter, front, bound, now));
        let requests = [request(&["PTTL", &name]), request(&["GET", &name])];
        let value = number_in(&self.ask(&requests[usize::from(!is_at_primary)..]).await?)?;
        let is_tracking = (self.connection.as_ref()).is_some_and(|(_, is_tracking)| *is_tracking);
        let floor = floors[usize::from(is_tracking || self.front >= cluster.hosts().len())];
        if value < floor {
            let text = format!(
                "front end {} shows {name} at {value}, below {floor}",
                self.front
            );
            cluster.fail(CHECKER, text);
        } else if value < floors[1] {
            cluster.hit(Mark::StaleReads);
        }
        self.counters.borrow_mut().tell((counter, front), value);
        Some(())
    }

    /// Subscribes to announcements of increments, and immediately reads each announced counter.
    async fn listen(mut self) {
        let cluster = Rc::clone(&self.client.cluster);
        while !cluster.is_closing.get() && cluster.failure().is_none() {
            cluster.world.sleep(ms(200)).await;
            let Some(subscriber) = self.connect() else {
                continue;
            };
            let subscribe = [request(&["SUBSCRIBE", CHANNEL])];
            let mut heard = subscriber.exchange(&subscribe, ms(2_000)).await;
            while !heard.is_empty() && !cluster.is_closing.get() {
                for (counter, value) in heard.iter().filter_map(raised_in) {
                    self.counters
                        .borrow_mut()
                        .tell((counter, self.front), value);
                    self.read(counter, false).await;
                }
                heard = subscriber.exchange(&[], ms(2_000)).await;
            }
            subscriber.close();
        }
        self.hang_up();
    }
}

fn raised_in(message: &Reply) -> Option<(usize, i64)> {
    let Reply::Array(parts) = message else {
        return None;
    };
    let Reply::Bulk(Some(text)) = parts.get(2)? else {
        return None;
    };
    let (counter, value) = str::from_utf8(text).ok()?.split_once(' ')?;
    Some((counter.parse().ok()?, value.parse().ok()?))
}

//! Workers that wait for jobs in queues of all shards, with each kind of blocking command.
//!
//! At first the nodes' counters show what waiting costs. Then slots move and [drills](super::drills)
//! strike. Most workers ask once and without a timeout, so no later request makes up for a lost wake.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use kvorum_base::{GroupId, Prng};
use kvorum_front::PortMode;
use kvorum_node::{Control, Node};

use super::Cluster;
use super::client::{Answer, Client, Request};
use super::drills::{Drill, strike};
use super::manager::Manager;
use super::options::{GROUP, node_id};
use super::reply::Reply;
use super::schedule::leads;
use super::workload::request;
use crate::world::{Joining, ms};

/// Waiting has taken an entry or a lock, or a job has cost more than one try.
pub(crate) const COST: &str = "waiting-cost";
/// A job stays in its queue while a worker waits for it.
pub(crate) const WAKES: &str = "lost-wake";
/// A worker has passed over a queue with a job.
pub(crate) const ORDER: &str = "queue-order";

const QUEUES: usize = 8;
const WORKERS: usize = 6;

/// Longer than any drill, and shorter than the interval at which a front end asks about its waiters.
const DELIVERY_MS_MAX: u64 = 12_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Lists,
    CountedLists,
    SortedSets,
    Moves,
    Groups,
}

const KINDS: [Kind; 5] = [
    Kind::Lists,
    Kind::CountedLists,
    Kind::SortedSets,
    Kind::Moves,
    Kind::Groups,
];

fn words(text: &str) -> Request {
    request(&text.split_whitespace().collect::<Vec<_>>())
}

impl Kind {
    fn push(self, queue: &str, job: &str) -> Request {
        words(&match self {
            Self::SortedSets => format!("ZADD {queue} 0 {job}"),
            Self::Groups => format!("XADD {queue} * f {job}"),
            _ => format!("LPUSH {queue} {job}"),
        })
    }

    fn take(self, queues: &[String], worker: usize, timeout_ms: u64) -> Request {
        let (count, keys, seconds) = (queues.len(), queues.join(" "), ms(timeout_ms).as_secs_f64());
        words(&match self {
            Self::Lists => format!("BRPOP {keys} {seconds}"),
            Self::CountedLists => format!("BLMPOP {seconds} {count} {keys} RIGHT"),
            Self::SortedSets => format!("BZPOPMIN {keys} {seconds}"),
            Self::Moves => format!("BLMOVE {keys} done-{worker} RIGHT LEFT {seconds}"),
            Self::Groups => {
                let ids = "> ".repeat(count);
                format!(
                    "XREADGROUP GROUP g {worker} COUNT 1 BLOCK {timeout_ms} STREAMS {keys} {ids}"
                )
            }
        })
    }
}

/// Fresh queues, their producer and their workers.
struct Exercise {
    cluster: Rc<Cluster>,
    prng: Prng,
    kind: Kind,
    queues: Vec<String>,
    /// The node that a drill may strike. No client connects to it.
    victim: usize,
    producer: Client,
    workers: Vec<Joining<()>>,
    /// The jobs' names sort by queue, and then by age.
    pushed: BTreeSet<String>,
    taken: Rc<RefCell<BTreeSet<String>>>,
}

pub(super) async fn play(cluster: &Rc<Cluster>) {
    cluster.is_calm.set(true);
    let (_manager, mut prng) = (Manager::start(cluster), cluster.world.fork_prng());
    cluster.world.sleep(ms(10_000)).await;
    for kind in KINDS {
        Exercise::new(cluster, kind).await.count_costs().await;
    }
    Exercise::new(cluster, Kind::Lists).await.hand_over().await;
    cluster.is_calm.set(false);
    // Without receipts the outcome of a pop is unknown.
    let drills = Drill::FAILOVERS
        .iter()
        .filter(|drill| **drill != Drill::LostReceipts);
    for drill in drills.flat_map(|drill| [None, None, Some(*drill)]) {
        if cluster.failure().is_none() {
            let kind = KINDS[prng.index(KINDS.len())];
            Exercise::new(cluster, kind).await.deliver(drill).await;
        }
    }
}

/// Gives the replies to requests. Any error is a failure.
async fn ask(client: &Client, requests: &[Request]) -> Vec<Reply> {
    let mut replies = Vec::new();
    for answer in client.ask_within(requests, ms(120_000)).await {
        match answer {
            Answer::Done(reply) if !matches!(reply, Reply::Error(_)) => replies.push(reply),
            other => {
                let command = String::from_utf8_lossy(&requests[0][0]);
                client
                    .cluster
                    .fail("failover", format!("{command} got {other:?}"));
            }
        }
    }
    replies
}

fn jobs_in(reply: &Reply) -> Vec<String> {
    match reply {
        Reply::Array(parts) => parts.iter().flat_map(jobs_in).collect(),
        Reply::Bulk(Some(text)) if text.starts_with(b"job") => {
            vec![String::from_utf8_lossy(text).into_owned()]
        }
        _ => Vec::new(),
    }
}

impl Exercise {
    async fn new(cluster: &Rc<Cluster>, kind: Kind) -> Self {
        let (mut prng, producer) = (cluster.world.fork_prng(), Client::new(cluster, 0));
        let count = if kind == Kind::Moves { 1 } else { QUEUES };
        // The manager moves the slots of the clients' numbers.
        let tags = cluster.options.clients;
        let queues: Vec<String> = (0..count)
            .map(|_| format!("{{{}}}queue-{}", prng.index(tags), prng.below(u64::MAX)))
            .collect();
        for queue in queues.iter().filter(|_| kind == Kind::Groups) {
            ask(
                &producer,
                &[words(&format!("XGROUP CREATE {queue} g $ MKSTREAM"))],
            )
            .await;
        }
        let primary = cluster.hosts().iter().position(|host| leads(host, GROUP));
        cluster.trace(|| format!("workers: {kind:?} on {queues:?}"));
        Self {
            cluster: Rc::clone(cluster),
            prng,
            kind,
            queues,
            victim: primary.unwrap_or(0),
            producer,
            workers: Vec::new(),
            pushed: BTreeSet::new(),
            taken: Rc::default(),
        }
    }

    /// Has each worker ask once, at the router or at a node.
    fn start_workers(&mut self, timeout_ms: u64, is_shuffled: bool) {
        for number in 0..WORKERS {
            let (client, node) = (Client::new(&self.cluster, 2 * number), self.prng.index(3));
            if node != self.victim {
                client.go_to(node, PortMode::Redis);
            }
            let (mut queues, taken) = (self.queues.clone(), Rc::clone(&self.taken));
            if is_shuffled {
                self.prng.shuffle(&mut queues);
            }
            let take = self.kind.take(&queues, number, timeout_ms);
            self.workers.push(self.cluster.world.spawn(async move {
                for job in ask(&client, &[take]).await.iter().flat_map(jobs_in) {
                    if let Some(job) = taken.borrow_mut().replace(job) {
                        client
                            .cluster
                            .fail("exactly-once", format!("two workers got {job}"));
                    }
                }
            }));
        }
    }

    fn has_waiting_workers(&self) -> bool {
        self.cluster.failure().is_none() && !self.workers.iter().all(Joining::is_over)
    }

    /// Pushes jobs to random queues at one moment, and waits until they are taken or no worker is left.
    async fn push(&mut self, count: usize) {
        let mut requests = vec![words("MULTI")];
        for _ in 0..count {
            let queue = self.prng.index(self.queues.len());
            let job = format!("job-{queue}-{:02}", self.pushed.len());
            requests.push(self.kind.push(&self.queues[queue], &job));
            self.pushed.insert(job);
        }
        requests.push(words("EXEC"));
        ask(&self.producer, &requests).await;
        let end = self.cluster.world.now() + ms(DELIVERY_MS_MAX);
        while self.has_waiting_workers() && *self.taken.borrow() != self.pushed {
            if self.cluster.world.now() > end {
                let left = &self.pushed - &self.taken.borrow();
                self.cluster.fail(
                    WAKES,
                    format!("{:?}: workers wait beside {left:?}", self.kind),
                );
            }
            self.cluster.world.sleep(ms(20)).await;
        }
    }

    /// The writes that the nodes have taken and the loans that they have given, once they are at rest.
    async fn costs(&self) -> (u64, u64) {
        self.cluster.world.sleep(ms(2_000)).await;
        let hosts = self.cluster.hosts();
        let all = hosts.iter().filter_map(|host| host.with_node(Node::status));
        all.fold((0, 0), |sum, status| {
            (
                sum.0 + status.counters.writes,
                sum.1 + status.counters.loans,
            )
        })
    }

    async fn count_costs(&mut self) {
        // The first request of a consumer creates it.
        self.start_workers(100, true);
        for worker in self.workers.drain(..) {
            worker.await;
        }
        let before = self.costs().await;
        self.start_workers(100, true);
        self.start_workers(0, true);
        let (idle, kind) = (self.costs().await, self.kind);
        if idle != before {
            self.cluster.fail(
                COST,
                format!("{kind:?}: idle workers took writes and loans from {before:?} to {idle:?}"),
            );
        }
        self.push(1).await;
        // The try of a reader of streams has one command for each shard.
        let of_try = if kind == Kind::Groups {
            self.cluster.options.shards
        } else {
            1
        };
        let writes = self.costs().await.0 - idle.0;
        if writes > 1 + of_try {
            self.cluster
                .fail(COST, format!("{kind:?}: one job took {writes} writes"));
        }
        self.serve_all().await;
    }

    /// The workers' own node stops leading. No link breaks, so only its wait queues can send them on.
    async fn hand_over(&mut self) {
        self.victim = 2;
        let cluster = Rc::clone(&self.cluster);
        for node in 0..2 {
            for group in (1..=cluster.options.shards).map(GroupId) {
                if let Some(from) = cluster.hosts().iter().position(|host| leads(host, group)) {
                    let to = Some(node_id(node));
                    cluster.control(from, Control::Transfer { group, to });
                }
            }
            cluster.world.sleep(ms(300)).await;
            self.start_workers(0, true);
            cluster.world.sleep(ms(100)).await;
        }
        self.serve_all().await;
    }

    async fn serve_all(&mut self) {
        while self.has_waiting_workers() {
            let count = 1 + self.prng.index(3);
            self.push(count).await;
        }
    }

    async fn deliver(&mut self, drill: Option<Drill>) {
        let (cluster, victim) = (Rc::clone(&self.cluster), self.victim);
        let is_ordered = self.kind != Kind::Groups && self.prng.chance(1, 2);
        let [strike_ms, push_ms] = [600, 900].map(|most| self.prng.below(most));
        self.start_workers(0, !is_ordered);
        let striking = self.cluster.world.spawn(async move {
            if let Some(drill) = drill {
                cluster.world.sleep(ms(strike_ms)).await;
                cluster.trace(|| format!("drill: {drill:?}"));
                strike(&cluster, drill, &cluster.hosts()[victim]).await;
                cluster.world.sleep(ms(3_000)).await;
            }
        });
        self.cluster.world.sleep(ms(push_ms)).await;
        if is_ordered {
            self.push(2 * WORKERS).await;
            let (pushed, taken) = (&self.pushed, self.taken.borrow());
            if !taken.iter().eq(pushed.iter().take(WORKERS)) {
                self.cluster.fail(
                    ORDER,
                    format!("{:?}: {taken:?} were taken of {pushed:?}", self.kind),
                );
            }
        }
        self.serve_all().await;
        striking.await;
    }
}

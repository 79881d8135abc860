//! Workers that wait for jobs in queues of all shards, with each kind of blocking command, or poll them.
//!
//! First the nodes' counters show the cost of waiting. Then slots move and [drills](super::drills) inject
//! faults. Most workers block once and without a timeout, so no later request hides a lost wake-up.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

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

/// The failure name for wasted work: writes or locks caused by a waiting client, or several pops per job.
pub(crate) const COST: &str = "waiting-cost";
/// The failure name for a job that stays in its queue while a client is blocked on that queue.
pub(crate) const WAKES: &str = "lost-wake";
/// The failure name for a blocking pop that skips a non-empty queue in favour of a later one.
pub(crate) const ORDER: &str = "queue-order";

/// The failure name for a non-blocking pop that finds nothing although a job was pushed and not taken.
pub(crate) const POLLS: &str = "polls";

const POLLING_SCRIPT: &str = "for _, queue in ipairs(KEYS) do \
    local job = redis.call('RPOPLPUSH', queue, 'done') if job then return job end end";

const QUEUES: usize = 8;
const WORKERS: usize = 6;

/// The time within which a blocked client must get a job. It is longer than any scripted fault, but shorter
/// than the server's periodic recheck of blocked clients, which would hide a lost wake-up.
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

fn args_from(text: &str) -> Request {
    request(&text.split_whitespace().collect::<Vec<_>>())
}

impl Kind {
    fn push(self, queue: &str, job: &str) -> Request {
        args_from(&match self {
            Self::SortedSets => format!("ZADD {queue} 0 {job}"),
            Self::Groups => format!("XADD {queue} * f {job}"),
            _ => format!("LPUSH {queue} {job}"),
        })
    }

    fn take(self, queues: &[String], worker: usize, timeout_ms: u64) -> Request {
        let (count, keys, seconds) = (queues.len(), queues.join(" "), ms(timeout_ms).as_secs_f64());
        args_from(&match self {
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

/// One test case: new job queues, a client that pushes jobs, and clients that pop them.
struct Exercise {
    cluster: Rc<Cluster>,
    prng: Prng,
    kind: Kind,
    queues: Vec<String>,
    /// The node into which a fault may be injected. No client connects to it.
    victim: usize,
    producer: Client,
    workers: Vec<Joining<()>>,
    /// The names of all pushed jobs, which sort by queue and then by age.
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
    // Skip the fault that loses the replies cached for retries, since a pop's outcome is then unknown.
    let drills = Drill::FAILOVERS
        .iter()
        .filter(|drill| **drill != Drill::LostReceipts);
    for drill in drills.flat_map(|drill| [None, None, Some(*drill)]) {
        if cluster.failure().is_none() {
            let kind = KINDS[prng.index(KINDS.len())];
            match prng.chance(1, 3) {
                true => Exercise::new(cluster, Kind::Lists).await.poll(drill).await,
                false => Exercise::new(cluster, kind).await.deliver(drill).await,
            }
        }
    }
}

/// Sends requests and returns their replies. Any error fails the run.
async fn ask(client: &Client, requests: &[Request]) -> Vec<Reply> {
    let mut replies = Vec::new();
    for answer in client.query_within(requests, ms(120_000)).await {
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

fn note_taken(cluster: &Cluster, taken: &RefCell<BTreeSet<String>>, job: String) {
    if let Some(job) = taken.borrow_mut().replace(job) {
        cluster.fail("exactly-once", format!("two workers got {job}"));
    }
}

impl Exercise {
    async fn new(cluster: &Rc<Cluster>, kind: Kind) -> Self {
        let (mut prng, producer) = (cluster.world.fork_prng(), Client::new(cluster, 0));
        let count = if kind == Kind::Moves { 1 } else { QUEUES };
        // Use client numbers as hash tags, since the simulator often moves the slots of those tags.
        let tags = cluster.options.clients;
        let queues: Vec<String> = (0..count)
            .map(|_| format!("{{{}}}queue-{}", prng.index(tags), prng.below(u64::MAX)))
            .collect();
        for queue in queues.iter().filter(|_| kind == Kind::Groups) {
            ask(
                &producer,
                &[args_from(&format!("XGROUP CREATE {queue} g $ MKSTREAM"))],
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

    /// Returns a new client of the router, or of a random node other than `victim`.
    fn new_client(&mut self, number: usize) -> Client {
        let (client, node) = (Client::new(&self.cluster, 2 * number), self.prng.index(3));
        if node != self.victim {
            client.go_to(node, PortMode::Redis);
        }
        client
    }

    /// Starts the workers, each of which sends one blocking pop.
    fn start_workers(&mut self, timeout_ms: u64, is_shuffled: bool) {
        for number in 0..WORKERS {
            let client = self.new_client(number);
            let (mut queues, taken) = (self.queues.clone(), Rc::clone(&self.taken));
            if is_shuffled {
                self.prng.shuffle(&mut queues);
            }
            let take = self.kind.take(&queues, number, timeout_ms);
            self.workers.push(self.cluster.world.spawn(async move {
                for job in ask(&client, &[take]).await.iter().flat_map(jobs_in) {
                    note_taken(&client.cluster, &taken, job);
                }
            }));
        }
    }

    fn has_waiting_workers(&self) -> bool {
        self.cluster.failure().is_none() && !self.workers.iter().all(Joining::is_over)
    }

    /// Pushes jobs to random queues at one moment, and waits until they are taken or no worker is left.
    async fn push(&mut self, count: usize) {
        let mut requests = vec![args_from("MULTI")];
        for _ in 0..count {
            let queue = self.prng.index(self.queues.len());
            let job = format!("job-{queue}-{:02}", self.pushed.len());
            requests.push(self.kind.push(&self.queues[queue], &job));
            self.pushed.insert(job);
        }
        requests.push(args_from("EXEC"));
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

    /// Waits two seconds, and returns the nodes' total counts of writes and of cross-shard key locks.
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
        // Warm up first: a stream consumer's first XREADGROUP creates it, which is a write.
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
        // Waking a blocked XREADGROUP may cost one write per shard; waking any other pop costs just one.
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

    /// Checks that blocked clients still get jobs after their node transfers its leadership away.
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

    fn strike_soon(&mut self, drill: Option<Drill>) -> Joining<()> {
        let (cluster, victim) = (Rc::clone(&self.cluster), self.victim);
        let strike_ms = self.prng.below(600);
        self.cluster.world.spawn(async move {
            if let Some(drill) = drill {
                cluster.world.sleep(ms(strike_ms)).await;
                cluster.trace(|| format!("drill: {drill:?}"));
                strike(&cluster, drill, &cluster.hosts()[victim]).await;
                cluster.world.sleep(ms(3_000)).await;
            }
        })
    }

    /// Returns a random range of queues, and requests that pop a job from them without blocking.
    fn draw_poll(&mut self) -> (Range<usize>, Vec<Request>) {
        let first = self.prng.index(QUEUES);
        let places = first..QUEUES.min(first + 1 + self.prng.index(4));
        let (count, queues) = (places.len().to_string(), &self.queues[places.clone()]);
        let each = |command: &str, rest: &str| {
            Vec::from_iter(
                queues
                    .iter()
                    .map(|queue| args_from(&format!("{command} {queue} {rest}"))),
            )
        };
        let requests = match self.prng.below(5) {
            0 => each("RPOP", ""),
            1 => each("RPOPLPUSH", "done"),
            2 => [
                vec![args_from("MULTI")],
                each("LPOP", "2"),
                vec![args_from("EXEC")],
            ]
            .concat(),
            3 => vec![args_from(&format!(
                "LMPOP {count} {} RIGHT",
                queues.join(" ")
            ))],
            _ => {
                let head = ["EVAL", POLLING_SCRIPT, &count].into_iter();
                vec![request(&Vec::from_iter(
                    head.chain(queues.iter().map(String::as_str)),
                ))]
            }
        };
        (places, requests)
    }

    /// Races non-blocking pops against pushes. A pop must find a job if one was in its queues beforehand.
    async fn poll(&mut self, drill: Option<Drill>) {
        let (striking, world) = (self.strike_soon(drill), self.cluster.world.clone());
        for round in 0.. {
            let left = &self.pushed - &self.taken.borrow();
            if round >= 40 && left.is_empty() || self.cluster.failure().is_some() {
                break;
            }
            let ((places, requests), client) = (self.draw_poll(), self.new_client(0));
            let delay = Duration::from_micros(self.prng.below(4_000));
            let polling = world.spawn(async move {
                client.cluster.world.sleep(delay).await;
                Vec::from_iter(ask(&client, &requests).await.iter().flat_map(jobs_in))
            });
            if round < 40 && self.prng.chance(1, 3) {
                self.push(1).await;
            }
            let jobs = polling.await.unwrap_or_default();
            let has_job = |place| {
                left.iter()
                    .any(|job| job.starts_with(&format!("job-{place}")))
            };
            if jobs.is_empty() && places.clone().any(has_job) {
                let text = format!("a poll of the queues {places:?} has found none of {left:?}");
                self.cluster.fail(POLLS, text);
            }
            for job in jobs {
                note_taken(&self.cluster, &self.taken, job);
            }
            world
                .sleep(ms(self.prng.below(3) * self.prng.below(20)))
                .await;
        }
        striking.await;
    }

    async fn deliver(&mut self, drill: Option<Drill>) {
        let is_ordered = self.kind != Kind::Groups && self.prng.chance(1, 2);
        self.start_workers(0, !is_ordered);
        let striking = self.strike_soon(drill);
        self.cluster.world.sleep(ms(self.prng.below(900))).await;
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

//! One client: takes requests as they become due, sends them, waits for the replies, follows redirects.

use std::collections::{BTreeMap, VecDeque};
use std::iter::once;
use std::rc::Rc;
use std::time::{Duration, Instant};

use kvorum_base::Prng;
use kvorum_client::{Link, Retry};
use kvorum_resp::request::put_args;
use tokio::time::{sleep, sleep_until};

use super::load::Request;
use super::run::RunState;
use super::tally::Class;
use crate::login::LoginFlags;

/// The pipeline depth of the clients that write every key before the measurement.
const FILL_PIPELINE: usize = 64;
/// The pause before a refused request is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(5);
/// Timers wake up to this much too late. That delay is the load generator's, not the server's latency.
const TIMER_GRAIN: Duration = Duration::from_millis(1);
/// The maximum number of keys that a client draws to find one that its node serves.
const DRAWS_MAX: usize = 1000;

/// The reply to a read of a missing key.
const NULL: &[u8] = b"$-1\r\n";

/// One request, with the time at which it is due.
#[derive(Clone, Copy, Debug)]
struct Job {
    due: Instant,
    request: Request,
    /// The first key. Further keys are drawn when the request is sent.
    key: u64,
}

pub(crate) enum Source {
    /// Write each key of this client's share once.
    Fill { next: u64, step: u64 },
    /// Closed loop: send the next requests as soon as the last ones are answered.
    Closed,
    /// Open loop: send requests on a fixed schedule.
    Open { next: Instant, step: Duration },
}

enum Ended {
    Answered,
    /// The connection broke after this many requests of the pipeline were answered.
    Broke(usize),
}

pub(crate) struct Client {
    shared: Rc<RunState>,
    source: Source,
    prng: Prng,
    /// The requests that are due, and have not been sent or must be sent again.
    queue: VecDeque<Job>,
    links: BTreeMap<u16, Link>,
    /// The index of the seed server that this client uses while it does not know a slot's owner.
    seed: usize,
    out: Vec<u8>,
}

impl Client {
    pub(crate) fn new(shared: Rc<RunState>, source: Source, number: usize, prng: Prng) -> Self {
        Self {
            shared,
            source,
            prng,
            queue: VecDeque::new(),
            links: BTreeMap::new(),
            seed: number,
            out: Vec::new(),
        }
    }

    /// Connects to the first server, so that all clients are connected when the measurement begins.
    pub(crate) async fn connect(&mut self) -> Result<(), String> {
        let server = self.shared.routes.borrow().seed(self.seed);
        self.link(server).await.map(|_| ())
    }

    /// Switches to an open loop: requests are due every `step`, starting at `first`.
    pub(crate) fn become_open(&mut self, first: Instant, step: Duration) {
        self.source = Source::Open { next: first, step };
    }

    /// Sends requests until the run ends or, if this client preloads keys, until it has written its share.
    pub(crate) async fn work(mut self) {
        loop {
            self.draw().await;
            let (server, batch) = self.take_batch();
            if batch.is_empty() || Instant::now() >= self.shared.end.get() {
                break;
            }
            self.serve(server, batch).await;
        }
    }

    fn is_filling(&self) -> bool {
        matches!(self.source, Source::Fill { .. })
    }

    fn pipeline(&self) -> usize {
        match self.source {
            Source::Fill { .. } => FILL_PIPELINE,
            _ => self.shared.options.depth() as usize,
        }
    }

    /// Queues the requests that are due. Waits if none is.
    async fn draw(&mut self) {
        match self.source {
            Source::Fill { .. } => self.draw_fill(),
            Source::Closed => self.draw_closed(),
            Source::Open { next, step } => self.draw_open(next, step).await,
        }
    }

    fn draw_fill(&mut self) {
        let Source::Fill { next, step } = &mut self.source else {
            return;
        };
        let keys = &self.shared.keys;
        // Queue several pipelines' worth of keys, since they are split among the servers.
        while self.queue.len() < 4 * FILL_PIPELINE && *next < keys.count() {
            if keys.has(*next) {
                let due = Instant::now();
                self.queue.push_back(Job {
                    due,
                    request: Request::Set,
                    key: *next,
                });
            }
            *next += *step;
        }
    }

    fn draw_closed(&mut self) {
        if !self.queue.is_empty() {
            return; // redirected ones go first
        }
        let due = Instant::now();
        let mut place = None;
        while self.queue.len() < self.pipeline() {
            let job = self.job(due);
            // Keep only keys of the first key's server: a real cluster client has one pipeline for each
            // server.
            let server = self.server_of(job.key);
            if *place.get_or_insert(server) == server {
                self.queue.push_back(job);
            }
        }
    }

    async fn draw_open(&mut self, mut next: Instant, step: Duration) {
        let mut now = Instant::now();
        if self.queue.is_empty() && next > now {
            sleep_until(next.min(self.shared.end.get()).into()).await;
            now = Instant::now();
            // The client slept until this request was due. Do not count the timer's lateness as latency.
            if now >= next {
                let due = now.min(next + TIMER_GRAIN);
                let job = self.job(due);
                self.queue.push_back(job);
                next += step;
            }
        }
        while next <= now && self.queue.len() < self.pipeline() {
            let job = self.job(next);
            self.queue.push_back(job);
            next += step;
        }
        self.source = Source::Open { next, step };
    }

    fn job(&mut self, due: Instant) -> Job {
        let options = &self.shared.options;
        let request = match options.load {
            Some(load) => load.request,
            None if self.prng.below(100) < u64::from(options.reads) => Request::Get,
            None => Request::Set,
        };
        let key = self.draw_key();
        Job { due, request, key }
    }

    fn draw_key(&mut self) -> u64 {
        let shared = self.shared.clone();
        let mut key = shared.keys.draw(&mut self.prng);
        if shared.options.keeps_to_one {
            let own = shared.routes.borrow().seed(self.seed);
            // Draw random keys until one is on this client's node. Limit the tries: it may have no slots.
            for _ in 0..DRAWS_MAX {
                if self.server_of(key) == own {
                    break;
                }
                key = shared.keys.draw(&mut self.prng);
            }
        }
        key
    }

    fn server_of(&self, key: u64) -> u16 {
        let places = self.shared.routes.borrow();
        let owner = self
            .shared
            .options
            .cluster
            .then(|| places.owner(self.shared.keys.slot(key)));
        owner.flatten().unwrap_or_else(|| places.seed(self.seed))
    }

    /// Returns the first queued request's server, and a pipeline of the queued requests for that server.
    fn take_batch(&mut self) -> (u16, Vec<Job>) {
        let Some(first) = self.queue.front() else {
            return (0, Vec::new());
        };
        let server = self.server_of(first.key);
        let mut batch = Vec::with_capacity(self.pipeline());
        let mut rest = VecDeque::new();
        while let Some(job) = self.queue.pop_front() {
            if batch.len() < self.pipeline() && self.server_of(job.key) == server {
                batch.push(job);
            } else {
                rest.push_back(job);
            }
        }
        self.queue = rest;
        (server, batch)
    }

    async fn serve(&mut self, server: u16, batch: Vec<Job>) {
        if let Err(error) = self.link(server).await {
            // Nothing was sent, so all requests can be retried at the next server.
            self.shared.note_trouble(&error);
            self.leave(server);
            self.queue.extend(batch);
            sleep(RETRY_PAUSE).await;
            return;
        }
        self.out.clear();
        for job in &batch {
            put_request(&self.shared, *job, &mut self.prng, &mut self.out);
        }
        if let Ended::Broke(answered) = self.exchange(server, &batch).await {
            self.leave(server);
            for job in &batch[answered..] {
                // Resend reads, and the idempotent writes that preload the keys. Other writes count as lost.
                if job.request.class() == Class::Read || self.is_filling() {
                    self.queue.push_back(*job);
                } else {
                    self.shared.tally.borrow_mut().failed("LOST");
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Drops the connection to a server that does not answer, and switches to the next seed server.
    fn leave(&mut self, server: u16) {
        self.links.remove(&server);
        self.shared.routes.borrow_mut().lost(server);
        self.seed += 1;
    }

    async fn exchange(&mut self, server: u16, batch: &[Job]) -> Ended {
        let link = self.links.get_mut(&server).expect("it was connected");
        if link.send(&self.out).await.is_err() {
            return Ended::Broke(0);
        }
        let mut answered = 0;
        let mut is_refused = false;
        while answered < batch.len() {
            let reply = match link.next_reply() {
                Ok(Some(reply)) => reply,
                Ok(None) => match link.read().await {
                    Ok(()) => continue,
                    Err(_) => return Ended::Broke(answered),
                },
                Err(error) => {
                    self.shared.note_trouble(&error.to_string());
                    return Ended::Broke(answered);
                }
            };
            match settle(&self.shared, batch[answered], reply) {
                Settled::Over => {}
                Settled::Again {
                    is_refused: refused,
                } => {
                    is_refused |= refused;
                    self.queue.push_back(batch[answered]);
                }
            }
            answered += 1;
        }
        if is_refused {
            sleep(RETRY_PAUSE).await;
        }
        Ended::Answered
    }

    async fn link(&mut self, server: u16) -> Result<&mut Link, String> {
        if !self.links.contains_key(&server) {
            let address = self.shared.routes.borrow().address(server).to_owned();
            let link = Link::connect(&address, &self.shared.options.login.login()).await?;
            self.links.insert(server, link);
        }
        Ok(self.links.get_mut(&server).expect("it was put there"))
    }
}

/// Sends a server one command on a new connection, before the load begins.
pub(crate) async fn query_once(
    address: &str,
    flags: &LoginFlags,
    args: &[&[u8]],
) -> Result<Vec<u8>, String> {
    let mut link = Link::connect(address, &flags.login()).await?;
    Ok(link.query(args).await?)
}

fn put_request(shared: &RunState, job: Job, prng: &mut Prng, out: &mut Vec<u8>) {
    let key_bytes = shared.options.key_size as usize;
    let count = job.request.key_count() as usize;
    let mut names = Vec::with_capacity(key_bytes * count);
    shared.keys.put(job.key, &mut names);
    // Record where each key ends, since a key with a large numeric suffix can exceed `key_bytes`.
    let mut ends = Vec::new();
    for _ in 1..count {
        ends.push(names.len());
        shared.keys.put(shared.keys.draw(prng), &mut names);
    }
    let mut start = 0;
    let keys = (ends.into_iter().chain([names.len()]))
        .map(|end| &names[std::mem::replace(&mut start, end)..end]);
    let value = &*shared.value;
    let args: Vec<&[u8]> = match job.request {
        Request::Get => return put_args(out, &[b"GET", &names]),
        Request::Set => return put_args(out, &[b"SET", &names, value]),
        Request::Mget(_) => once(&b"MGET"[..]).chain(keys).collect(),
        Request::Mset(_) => (once(&b"MSET"[..]).chain(keys.flat_map(|key| [key, value]))).collect(),
        Request::Script => {
            let call: [&[u8]; 3] = [b"EVALSHA", &shared.script_sha, b"2"];
            call.into_iter().chain(keys).chain([value]).collect()
        }
    };
    put_args(out, &args);
}

/// Returns true if a read found no value for one of its keys.
fn is_miss(request: Request, reply: &[u8]) -> bool {
    match request {
        Request::Get => reply == NULL,
        // Look for the `-` of a null reply first: that is fast, and the benchmark's values contain none.
        Request::Mget(_) => {
            reply.contains(&b'-') && reply.windows(NULL.len()).any(|part| part == NULL)
        }
        Request::Set | Request::Mset(_) | Request::Script => false,
    }
}

enum Settled {
    Over,
    /// The request had no effect, and is retried: immediately, or after a pause if `is_refused`.
    Again {
        is_refused: bool,
    },
}

/// Adds a reply to the statistics, or returns that its request must be sent again.
fn settle(shared: &RunState, job: Job, reply: &[u8]) -> Settled {
    let mut tally = shared.tally.borrow_mut();
    if let Some(text) = &kvorum_client::error_text(reply) {
        match Retry::of(text).filter(|_| shared.options.cluster) {
            Some(Retry::Moved(slot, to)) => {
                shared.routes.borrow_mut().moved(slot, to);
                tally.redirected();
                return Settled::Again { is_refused: false };
            }
            Some(Retry::Later) => {
                tally.redirected();
                return Settled::Again { is_refused: true };
            }
            _ => {}
        }
        shared.note_trouble(text);
        tally.failed(text);
        return Settled::Over;
    }
    if is_miss(job.request, reply) {
        tally.missed();
    }
    let now = Instant::now();
    // Ignore replies after the end: with thousands of clients, they would distort a short measurement.
    if shared.options.warm_up.is_zero() || now <= shared.end.get() {
        tally.answered(job.request.class(), job.due, now);
    }
    Settled::Over
}

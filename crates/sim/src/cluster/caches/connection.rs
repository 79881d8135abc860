//! A RESP3 connection that caches what it reads, and obeys invalidations.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use kvorum_front::PortMode;

use super::requests::{Mode, Step};
use crate::checkers::tracking::Cache;
use crate::cluster::Cluster;
use crate::cluster::client::{Client, Connection, Received, encode};
use crate::cluster::coverage::Mark;
use crate::cluster::reply::Reply;

pub(super) struct Caching {
    pub(super) socket: Rc<Connection>,
    pub(super) state: Rc<RefCell<State>>,
}

pub(super) struct State {
    pub(super) cache: Cache,
    pub(super) mode: Mode,
    /// True if the connection is broken, or the server refused `CLIENT TRACKING`.
    pub(super) is_over: bool,
    pub(super) unanswered: VecDeque<Step>,
    name: String,
    input: Vec<u8>,
}

impl Caching {
    /// Connects to a random router or node. Returns `None` if its process is down.
    pub(super) fn open(client: &Client) -> Option<Self> {
        let (cluster, mode) = (&client.cluster, Mode::draw(client));
        let (hosts, routers) = (cluster.hosts(), cluster.routers());
        let router = client
            .chance(400)
            .then(|| client.below(routers.len() as u64) as usize);
        let node = client.below(hosts.len() as u64) as usize;
        let port = if client.chance(200) {
            PortMode::Primary
        } else {
            PortMode::Redis
        };
        let place = router.map_or(format!("node {}, {port:?}", node + 1), |at| {
            format!("router {at}")
        });
        let state = Rc::new(RefCell::new(State {
            cache: Cache::default(),
            mode,
            is_over: false,
            unanswered: VecDeque::new(),
            name: format!(
                "client {} ({place}, {})",
                client.number,
                mode.command().join(" ")
            ),
            input: Vec::new(),
        }));
        let weak = (Rc::downgrade(cluster), Rc::downgrade(&state));
        let listener = Box::new(move |heard| {
            if let Some((cluster, state)) = weak.0.upgrade().zip(weak.1.upgrade()) {
                state.borrow_mut().receive(&cluster, heard);
            }
        });
        let socket = match router {
            Some(router) => routers[router].connect(Some(listener)),
            None => hosts[node].connect(port, Some(listener)),
        }?;
        let caching = Self { socket, state };
        caching.send(mode.greeting(&cluster.options));
        Some(caching)
    }

    pub(super) fn send(&self, steps: Vec<Step>) {
        let mut bytes = Vec::new();
        for step in &steps {
            encode(&step.request, &mut bytes);
        }
        self.state.borrow_mut().unanswered.extend(steps);
        self.socket.send(&bytes);
    }
}

impl State {
    pub(super) fn check(
        &mut self,
        cluster: &Cluster,
        check: impl FnOnce(&mut Cache) -> Result<(), String>,
    ) {
        if let Err(text) = check(&mut self.cache) {
            cluster.fail("tracking", format!("{}: {text}", self.name));
        }
    }

    fn receive(&mut self, cluster: &Cluster, heard: Received) {
        let Received::Bytes(bytes) = heard else {
            (self.is_over, self.cache) = (true, Cache::default());
            return;
        };
        self.input.extend(bytes);
        while let Some((reply, taken)) = Reply::parse_version(&self.input, 3) {
            let is_push = self.input[0] == b'>';
            cluster.trace(|| {
                let step = self.unanswered.front().filter(|_| !is_push);
                let request = step
                    .map(|step| step.request.join(&b' '))
                    .unwrap_or_default();
                format!(
                    "{}: {} -> {}",
                    self.name,
                    request.escape_ascii(),
                    self.input[..taken].escape_ascii()
                )
            });
            self.input.drain(..taken);
            match is_push {
                true => self.invalidate(cluster, &reply),
                false => self.take_reply(cluster, &reply),
            }
        }
    }

    fn invalidate(&mut self, cluster: &Cluster, push: &Reply) {
        let [Reply::Bulk(Some(kind)), keys] = elements(push) else {
            panic!("a push is {push:?}");
        };
        assert_eq!(&kind[..], b"invalidate");
        if *keys == Reply::Bulk(None) {
            self.cache = Cache::default();
            return cluster.hit(Mark::CachesEmptied);
        }
        for key in elements(keys) {
            let Reply::Bulk(Some(key)) = key else {
                panic!("an invalidation names {key:?}");
            };
            let key = String::from_utf8_lossy(key);
            if !self.mode.covers(&key) {
                cluster.fail(
                    "tracking",
                    format!("{}: {key} has none of its prefixes", self.name),
                );
            }
            if self.cache.remove(&key) {
                cluster.hit(Mark::CopiesInvalidated);
            }
        }
    }

    fn take_reply(&mut self, cluster: &Cluster, reply: &Reply) {
        let step = self.unanswered.pop_front().expect("a reply has a request");
        super::eviction::check_reply(cluster, reply);
        let has_failed = elements(reply)
            .iter()
            .any(|one| matches!(one, Reply::Error(_)));
        self.is_over |= has_failed && step.is_greeting;
        let has_changed = !has_failed && *reply != Reply::Int(0);
        let written = if has_changed {
            step.writes.clone()
        } else {
            Vec::new()
        };
        self.check(cluster, |cache| cache.replied(written));
        for (key, value) in step.reads.into_iter().zip(elements(reply)) {
            if let Reply::Bulk(value) = value
                && self.mode.covers(&key)
            {
                self.cache.insert(key, value.clone(), cluster.world.now());
            }
        }
        if self.mode.has_no_loop {
            for key in step.writes.iter().chain(&step.unnamed_write) {
                self.cache.remove(key);
            }
        }
    }
}

fn elements(reply: &Reply) -> &[Reply] {
    match reply {
        Reply::Array(all) => all,
        one => std::slice::from_ref(one),
    }
}

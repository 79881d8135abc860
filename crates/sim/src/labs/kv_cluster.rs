//! The test harness of the 6.824 key-value labs: whole nodes, their faults, and limits on their logs.
//!
//! The servers are those of the simulator ([`crate::cluster`]): real nodes with simulated disks, whose
//! messages cross the labs' network, and whose replicas are compared entry by entry after every event-loop
//! iteration. Clients (*clerks*) use a second, equally unreliable network, since [`KvCluster::partition`]
//! cuts servers from each other and never a clerk from a server. A call is one connection to the node:
//! opened, one request, one reply, closed.
//!
//! What differs from the original, and why:
//!
//! - A message between nodes is a call with an empty reply, and so is the message that answers it: an answer
//!   is delayed or lost independently.
//! - A server's links to the others outlive it. Messages that a dead process sent may still arrive, as on any
//!   network; in the labs their handlers would run as well, and only the replies would be lost.
//! - [`KvCluster::shutdown`] kills the process or cuts its power, at random. In the labs a write is durable
//!   immediately; here it is not, and an acknowledged write must still survive.
//! - `maxraftstate` is the node's [`snapshot_after_log_bytes`](kvorum_node::Config), and the log that
//!   it keeps in memory for followers is as small. `LogSize` is what a restart would find in the log:
//!   term, vote, and the entries above the snapshot ([`KvCluster::log_size`]). The files are larger:
//!   segments have a size of their own, at least 8 KiB, and are used over and over.
//! - A node delays a snapshot until the log has as many bytes as the last snapshot, so that a large state is
//!   not written for every little change. So the log may exceed the size of the snapshot by the labs' limit,
//!   eight times `maxraftstate`. If a scenario's state is small, the labs' own limit holds.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kvorum_base::{GroupId, Prng};
use kvorum_front::PortMode;
use kvorum_history::strings::{Strings, check_keys};
use kvorum_node::log::{RecoveredGroup, Recovery, SegmentId};

use super::clerk::Clerk;
use crate::cluster::client::Request;
use crate::cluster::host::{End, Host};
use crate::cluster::options::{GROUP, Options};
use crate::cluster::reply::Reply;
use crate::cluster::{Cluster, Configure};
use crate::disk::FileName;
use crate::net::{EndId, Net, Payload, ServerId, Weather};
use crate::world::{Time, World, ms};

/// The longest that a test may take, in virtual time.
const TEST_MAX: Duration = Duration::from_secs(120);
/// How often a test checks whether a checker has failed.
const POLL_EVERY: Duration = ms(100);
/// The shortest fsync, and the choices for the longest. Slow ones leave more for a power cut to lose.
const SYNC_MIN: Duration = Duration::from_micros(80);
const SYNCS_MAX: [Duration; 3] = [ms(1), ms(3), ms(10)];
/// The log may grow to this multiple of the snapshot threshold (`maxraftstate` in the 6.824 labs).
pub(super) const LOG_SIZE_FACTOR: u64 = 8;
/// The bytes counted for each log entry's header, and for the term and vote.
const RECORD_BYTES: u64 = 32;
/// The minimum size in bytes of a server's in-memory log cache. A cache with room for only one batch would be
/// full while that batch is written to disk, and the server would refuse clients' writes meanwhile.
const CACHE_BYTES_MIN: u64 = 1000;
/// The most steps of the linearizability search for one key. An unfinished search passes in the original
/// 6.824 labs, but fails here.
const SEARCH_BUDGET: u64 = 20_000_000;

impl Payload for Request {
    fn size(&self) -> usize {
        self.iter().map(|word| word.len() + 8).sum()
    }
}

impl Payload for Reply {
    fn size(&self) -> usize {
        match self {
            Self::Simple(text) | Self::Error(text) => text.len() + 3,
            Self::Int(_) => 8,
            Self::Bulk(value) => value.as_ref().map_or(0, |value| value.len()) + 8,
            Self::Array(items) => items.iter().map(Payload::size).sum(),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Setup {
    pub servers: usize,
    pub reliable: bool,
    /// The approximate log size in bytes that triggers a snapshot (`maxraftstate` in the 6.824 labs); `None`
    /// for no snapshots.
    pub log_bytes: Option<u64>,
}

impl Setup {
    #[must_use]
    pub fn of(servers: usize) -> Self {
        Self {
            servers,
            reliable: true,
            log_bytes: None,
        }
    }

    /// Returns the simulator's options for this setup. Those not fixed here, such as scheduling delays,
    /// request timeouts and segment sizes, vary with the seed.
    fn options(&self, seed: u64) -> Options {
        let drawn = Options::draw(seed);
        let is_trimmed = self.log_bytes.is_some();
        let segment_bytes = if is_trimmed {
            drawn.segment_bytes
        } else {
            256 << 10
        };
        Options {
            nodes: self.servers,
            // The lab tests have no spare machines, routers or membership changes.
            spares: 0,
            changes: false,
            shards: 1,
            is_seated: false,
            routers: 0,
            plays_large: false,
            // Tests with snapshots limit the log's size. A follower that applies each command on another
            // thread would lag, and so exceed that limit.
            has_threads: drawn.has_threads && !is_trimmed,
            dangers: Vec::new(),
            latency: Duration::ZERO,
            tick_ms: if seed.is_multiple_of(2) { 10 } else { 20 },
            segment_bytes,
            // Without snapshots, let the log grow without limit.
            log_bytes_target: if is_trimmed {
                8 * u64::from(segment_bytes)
            } else {
                1 << 40
            },
            snapshot_after: self.log_bytes.unwrap_or(u64::MAX),
            log_cache_bytes: self
                .log_bytes
                .map_or(1 << 40, |bytes| bytes.max(CACHE_BYTES_MIN)),
            ..drawn
        }
    }
}

struct Inner {
    cluster: Rc<Cluster>,
    clerks: Net<Request, Reply>,
    setup: Setup,
    /// True if keys are spread over several groups, so that no server can serve them all.
    is_sharded: bool,
    prng: RefCell<Prng>,
    clerks_made: Cell<usize>,
}

/// A handle to the cluster of a 6.824 key-value lab test. Clones share the cluster.
#[derive(Clone)]
pub struct KvCluster {
    inner: Rc<Inner>,
}

/// Runs a scenario on a new cluster, and checks that the clients' history is linearizable. Prints a trace if
/// `KVORUM_TRACE` is set.
///
/// # Panics
/// If the scenario fails, takes more than two minutes, or any property does not hold.
pub fn run(setup: Setup, seed: u64, scenario: impl AsyncFnOnce(&KvCluster)) {
    run_configured(setup, seed, None, scenario);
}

/// Like [`run`], but `configure` may adjust each server's configuration, to set up several groups.
pub(super) fn run_configured(
    setup: Setup,
    seed: u64,
    configure: Option<Configure>,
    scenario: impl AsyncFnOnce(&KvCluster),
) {
    let is_traced = std::env::var_os("KVORUM_TRACE").is_some();
    let cluster = Cluster::new(setup.options(seed), is_traced);
    let world = cluster.world.clone();
    let is_sharded = configure.is_some();
    if let Some(configure) = configure {
        cluster.configure(configure);
    }
    let clerks = Net::new(&world);
    let kv = KvCluster {
        inner: Rc::new(Inner {
            cluster,
            clerks,
            setup,
            is_sharded,
            prng: RefCell::new(world.fork_prng()),
            clerks_made: Cell::new(0),
        }),
    };
    kv.set_reliable(setup.reliable);
    let sync_max = SYNCS_MAX[seed as usize % SYNCS_MAX.len()];
    for server in 0..setup.servers {
        kv.set_syncs(server, SYNC_MIN, sync_max);
        kv.start(server);
    }
    kv.connect_all();
    drop(world.spawn(kv.clone().look()));
    world.run_to_end(scenario(&kv));
    kv.check_judge();
    kv.check_histories();
}

/// Returns the size of a group's data in the log: its term and vote, and the entries after its snapshot.
pub(super) fn log_bytes_of(group: &RecoveredGroup) -> u64 {
    let sizes = group.entries.iter();
    let entries = sizes.map(|entry| RECORD_BYTES + entry.data.len() as u64);
    RECORD_BYTES + entries.sum::<u64>()
}

impl KvCluster {
    #[must_use]
    pub fn world(&self) -> &World {
        &self.inner.cluster.world
    }

    #[must_use]
    pub fn cluster(&self) -> &Rc<Cluster> {
        &self.inner.cluster
    }

    pub(super) fn clerks(&self) -> &Net<Request, Reply> {
        &self.inner.clerks
    }

    /// Turns message loss and delay off or on, both between servers and for clients.
    pub fn set_reliable(&self, reliable: bool) {
        let weather = Weather {
            reliable,
            ..Weather::default()
        };
        self.inner.cluster.set_weather(weather, 0);
        self.inner.clerks.set_weather(weather);
    }

    pub(super) fn is_sharded(&self) -> bool {
        self.inner.is_sharded
    }

    #[must_use]
    pub fn size(&self) -> usize {
        self.inner.setup.servers
    }

    #[must_use]
    pub fn all(&self) -> Vec<usize> {
        (0..self.size()).collect()
    }

    pub async fn sleep(&self, delay: Duration) {
        self.world().sleep(delay).await;
    }

    #[must_use]
    pub fn below(&self, bound: u64) -> u64 {
        self.inner.prng.borrow_mut().below(bound)
    }

    /// Creates a client that can reach only `servers`, but tries all servers in a random order.
    #[must_use]
    pub fn clerk(&self, servers: &[usize]) -> Clerk {
        let number = self.inner.clerks_made.get();
        self.inner.clerks_made.set(number + 1);
        let clerk = Clerk::new(self, number, self.shuffled());
        clerk.reach(servers);
        clerk
    }

    pub(super) fn shuffled(&self) -> Vec<usize> {
        let mut servers = self.all();
        self.inner.prng.borrow_mut().shuffle(&mut servers);
        servers
    }

    pub(super) fn clerk_end(&self, server: usize) -> EndId {
        self.inner.clerks.make_end(ServerId(server))
    }

    pub(super) fn host(&self, server: usize) -> Rc<Host> {
        Rc::clone(&self.inner.cluster.hosts()[server])
    }

    /// Starts a server from its disk. It is cut off from the others until [`KvCluster::connect_all`].
    pub fn start(&self, server: usize) {
        self.enable_links_of(server, false);
        let host = self.host(server);
        host.start();
        let world = self.world().clone();
        // A node answers every request by its timeout, or slightly later.
        let timeout = ms(self.inner.cluster.options.deadline_ms) + Duration::from_secs(1);
        let serve = move |request: Request, answering: crate::net::Answering<Request, Reply>| {
            let Some(connection) = host.connect(PortMode::Primary, None) else {
                return;
            };
            drop(world.spawn(async move {
                let reply = connection.exchange(&[request], timeout).await.pop();
                connection.close();
                if let Some(reply) = reply {
                    answering.answer(reply);
                }
            }));
        };
        self.inner.clerks.add_server(ServerId(server), serve);
    }

    /// Stops a server by killing its process or cutting its power, at random.
    pub fn shutdown(&self, server: usize) {
        self.enable_links_of(server, false);
        self.inner.clerks.delete_server(ServerId(server));
        let end = if self.below(2) == 0 {
            End::Killed
        } else {
            End::PowerCut
        };
        self.host(server).end(end);
    }

    /// Sets the range of a server's fsync latency.
    pub fn set_syncs(&self, server: usize, min: Duration, max: Duration) {
        self.host(server).with_disk(|disk| {
            let conduct = disk.conduct_mut();
            (conduct.sync_min, conduct.sync_max) = (min, max);
        });
    }

    pub fn connect_all(&self) {
        for server in 0..self.size() {
            self.enable_links_of(server, true);
        }
    }

    fn enable_links_of(&self, server: usize, is_enabled: bool) {
        for other in 0..self.size() {
            self.inner.cluster.enable(server, other, is_enabled);
            self.inner.cluster.enable(other, server, is_enabled);
        }
    }

    /// Partitions the servers into two sides by `is_on_one_side`, and connects the servers within each side.
    pub fn partition(&self, is_on_one_side: impl Fn(usize) -> bool) {
        for from in 0..self.size() {
            for to in 0..self.size() {
                let is_enabled = is_on_one_side(from) == is_on_one_side(to);
                self.inner.cluster.enable(from, to, is_enabled);
            }
        }
    }

    /// Returns the server that leads in the newest term, if any.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        let term = |server: &usize| {
            let look = |node: &kvorum_node::Node| {
                let raft = node.inspect(GROUP)?.raft;
                raft.is_leader().then(|| raft.term())
            };
            self.host(*server).with_node(look).flatten()
        };
        (0..self.size())
            .filter(|server| term(server).is_some())
            .max_by_key(term)
    }

    /// Returns the number of leaders' snapshots that a server has installed since it last started.
    #[must_use]
    pub fn snapshots_installed(&self, server: usize) -> u64 {
        let installed = |node: &kvorum_node::Node| node.counters().snapshots_installed;
        self.host(server).with_node(installed).unwrap_or(0)
    }

    /// Returns the largest log size of any server: its term and vote, and the entries after its snapshot.
    ///
    /// # Panics
    /// If a log cannot be read.
    #[must_use]
    pub fn log_size(&self) -> u64 {
        let size = |server| {
            let groups = self.groups_in_log(server);
            let group = groups.get(&GROUP);
            group.map_or(RECORD_BYTES, log_bytes_of)
        };
        (0..self.size()).map(size).max().unwrap_or(0)
    }

    /// Returns each group's data that a restart of the server would recover from its log.
    pub(super) fn groups_in_log(&self, server: usize) -> BTreeMap<GroupId, RecoveredGroup> {
        let config = self.inner.cluster.options.config(server, 1);
        let mut recovery = Recovery::new(&config.log, false);
        self.host(server).with_disk(|disk| {
            for segment in disk.segments() {
                let bytes = disk.read(&FileName::Segment(segment));
                recovery.feed(SegmentId(segment), bytes.expect("a listed segment"));
            }
        });
        let recovered = recovery.finish().expect("the log of a healthy node");
        recovered.groups
    }

    /// Returns the size in bytes of the largest of the servers' newest snapshots; 0 if there is none.
    #[must_use]
    pub fn snapshot_size(&self) -> u64 {
        let size = |server| self.snapshot_sizes(server).into_values().max();
        (0..self.size()).filter_map(size).max().unwrap_or(0)
    }

    /// Returns the total size of all snapshot files on a server.
    pub(super) fn snapshot_bytes(&self, server: usize) -> u64 {
        self.host(server).with_disk(|disk| {
            let is_snapshot = |name: &&FileName| matches!(name, FileName::Snapshot { .. });
            let snapshots = disk.names().filter(is_snapshot);
            let sizes = snapshots.filter_map(|name| disk.read(name));
            sizes.map(|bytes| bytes.len() as u64).sum()
        })
    }

    /// Returns the size of the newest snapshot of each group on a server.
    pub(super) fn snapshot_sizes(&self, server: usize) -> BTreeMap<GroupId, u64> {
        self.host(server).with_disk(|disk| {
            let mut sizes = BTreeMap::new();
            // Names are sorted by snapshot number, so each group's newest is inserted last.
            for name in disk.names() {
                if let FileName::Snapshot { group, .. } = name {
                    let bytes = disk.read(name).map_or(0, <[u8]>::len);
                    sizes.insert(GroupId(*group), bytes as u64);
                }
            }
            sizes
        })
    }

    /// Asserts that no snapshot exists if the setup disables them, and otherwise that one exists and all logs
    /// are short.
    ///
    /// # Panics
    /// If the assertion fails.
    pub fn check_sizes(&self) {
        let (log, snapshot) = (self.log_size(), self.snapshot_size());
        match self.inner.setup.log_bytes {
            None => assert_eq!(snapshot, 0, "a snapshot where none are wanted"),
            Some(wanted) => {
                assert!(snapshot > 0, "no snapshot was taken");
                let most = LOG_SIZE_FACTOR * wanted + snapshot;
                assert!(
                    log <= most,
                    "a log of {log} bytes beside a snapshot of {snapshot}, wanted are {wanted}"
                );
            }
        }
    }

    /// Asserts that no log exceeds `LOG_SIZE_FACTOR` times the snapshot threshold, however large the state.
    ///
    /// # Panics
    /// If a log is longer than that limit.
    pub fn check_log_size(&self) {
        let wanted = self.inner.setup.log_bytes.expect("a limit of the log");
        let log = self.log_size();
        assert!(log <= LOG_SIZE_FACTOR * wanted, "a log of {log} bytes");
    }

    /// Panics as soon as a checker fails or the test takes too long. Clients retry forever, so a failing test
    /// might otherwise never end.
    async fn look(self) {
        loop {
            self.sleep(POLL_EVERY).await;
            self.check_judge();
            let took = self.world().now() - Time(0);
            assert!(took <= TEST_MAX, "the test takes {took:?} of virtual time");
        }
    }

    fn check_judge(&self) {
        if let Some(failure) = self.inner.cluster.failure() {
            panic!("{}: {}", failure.checker, failure.text);
        }
    }

    /// Checks that the clients' operations on each key are linearizable.
    fn check_histories(&self) {
        let strings = Strings {
            early: Duration::ZERO,
            late: Duration::ZERO,
        };
        let history = self.inner.cluster.history.borrow();
        if let Err(text) = check_keys(&strings, history.operations(), SEARCH_BUDGET) {
            panic!("{text}");
        }
    }
}

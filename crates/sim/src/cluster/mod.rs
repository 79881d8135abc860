//! A whole cluster in one thread: real nodes on simulated machines, clients, faults, and a *judge* that
//! checks every replica after every event-loop iteration. A *seed* determines one whole run.
//!
//! - [`options`]: the parameters of a run;
//! - [`founding`]: the cluster's initial layout;
//! - [`host`]: a machine and the process on it;
//! - [`client`], [`reply`]: a client's end of a connection;
//! - `operator`: admin requests to a node;
//! - [`router`]: a router and the machine under it;
//! - `threads`: the front threads of both;
//! - [`workload`]: the clients' requests; `transactions` and `jobs` are parts of it;
//! - [`spans`]: clients whose requests span shards;
//! - `caches`: clients that track keys, and eviction;
//! - [`schedule`]: which faults are injected, and when;
//! - [`drills`]: one fault at a time, which no client may notice;
//! - `healing`: replicas catch up and moves end while the writers never stop;
//! - [`distance`]: how many round trips requests take;
//! - [`scale`]: the messages between 24 nodes;
//! - `subscriptions`: a confirmed subscriber misses no message;
//! - `messages`: publishers and subscribers among the faults;
//! - `upgrades`: two versions of kvorum in one cluster;
//! - [`judge`]: the checks during a run;
//! - [`manager`]: slots move, replicas, shards and nodes come and go;
//! - [`scenario`]: one seed from its beginning to the verdict;
//! - [`coverage`]: which events happened.
//!
//! # What a seed does
//!
//! - Each seed draws its own schedule of faults. An fsync completes at any later time. An event that
//!   [`coverage`] counts and that never happens is a failure.
//! - Half of the seeds have routers, which are killed, paused and stopped too. Clients also use the nodes'
//!   ports that serve the cluster as a single Redis. A full SCAN must return every key, even while slots
//!   move.
//! - Half of the seeds begin with nodes of an older feature version, and upgrade them among the faults.
//!   `crates/kvorum/tests/it/releases/upgrade.rs` does that with the released binary.
//! - Clients of [`spans`] append numbers, transfer money, rename and watch. A checker looks for one order of
//!   their transactions that respects real time, and another checks the keys that shards lock and lend to
//!   each other. With `--loans` a seed does little else. In a third of the seeds with a group 0, a few
//!   requests are enough for the shard manager to move their slots into one shard.
//! - With `--caches` clients cache values, which must not stay stale. In a quarter of those seeds a database
//!   is flooded with writes, and evicts keys.
//! - Slots move all the time. Each slot has at most one owner, and its clock never steps back. In half of
//!   the seeds replicas, shards and nodes come and go too.
//! - In half of the seeds with a shard manager, the manager is group 0 of the nodes, and operators send and
//!   retry admin requests through any node. The judge applies its log to a reference state, which every
//!   replica and every watching node must match. A request must run once, its client must learn the outcome,
//!   and the reported outcome of a move or task must be in its group's log. In the other half the simulator
//!   holds the manager's state, and applies random commands that no real manager would plan.
//!
//! # What is checked
//!
//! - After every event-loop iteration, on every replica: election safety, log matching, leader completeness,
//!   state-machine safety, equal states, no Raft state lost in a restart, and no shard clock ahead of time.
//! - In the clients' histories: linearizability by key with unknown outcomes left open, exactly once through
//!   sessions, no acknowledged write lost, the order of a pipeline, expiry, and versions.
//! - At the end: everything works again once the faults stop, and no message misses a confirmed subscriber.

mod caches;
pub mod client;
mod collections;
pub mod coverage;
pub mod distance;
pub mod drills;
pub mod founding;
mod healing;
pub mod host;
mod jobs;
pub mod judge;
mod local_reads;
pub mod manager;
mod messages;
mod neighbours;
mod operator;
pub mod options;
pub mod reply;
pub mod router;
pub mod scale;
pub mod scenario;
pub mod schedule;
mod sockets;
pub mod spans;
pub(crate) mod subscriptions;
mod threads;
mod transactions;
mod upgrades;
pub(crate) mod workers;
pub mod workload;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::{Rc, Weak};
use std::time::Duration;

use bytes::Bytes;
use kvorum_base::{NodeId, Prng};
use kvorum_history::History;
use kvorum_history::strings::{KeyInput, Output};
use kvorum_node::Config;
use kvorum_node::status::Counters;

use self::neighbours::Neighbours;
use crate::net::{EndId, Net, Payload, ServerId, Weather};
use crate::world::{World, ms};

use client::Answer;
use coverage::{Coverage, Mark};
use host::{Host, Incoming};
use judge::{Failure, Judge, Seen};
use manager::Manager;
use operator::Asked;
use options::{Options, node_id};
use router::RouterHost;

/// Runs with cross-shard clients send every message twice if their duplicates per thousand reach this number.
const ECHO_FROM: u64 = 150;

/// A batch of messages in transit between two nodes.
struct Frame {
    from: NodeId,
    bytes: Bytes,
}

impl Payload for Frame {
    fn size(&self) -> usize {
        self.bytes.len()
    }
}

impl Payload for () {
    fn size(&self) -> usize {
        0
    }
}

/// A simulated cluster with its network, routers, client histories and checkers.
pub struct Cluster {
    /// The simulation's virtual clock, timers and tasks.
    pub world: World,
    pub options: Options,
    /// The clients' requests and replies on shared keys, for the linearizability check.
    pub history: RefCell<History<KeyInput, Output>>,
    pub judge: RefCell<Judge>,
    neighbours: RefCell<Neighbours>,
    spans: RefCell<spans::Records>,
    net: Net<Frame, ()>,
    /// The one-way network links, indexed by sending and then by receiving machine.
    ends: Vec<Vec<EndId>>,
    hosts: RefCell<Vec<Rc<Host>>>,
    routers: RefCell<Vec<Rc<RouterHost>>>,
    /// The driver of slot moves and membership changes, which is notified of the shard manager's commits.
    manager: RefCell<Weak<Manager>>,
    prng: RefCell<Prng>,
    coverage: RefCell<Coverage>,
    failure: RefCell<Option<Failure>>,
    /// The number of messages per thousand that the network delivers twice.
    duplicates: Cell<u64>,
    operations: Cell<u64>,
    is_traced: bool,
    /// True once fault injection has ended. From then on, a process that stops is restarted immediately.
    is_calm: Cell<bool>,
    /// True once clients must send no new requests.
    is_closing: Cell<bool>,
    /// True while some node's wall clock is wrong, and for a few seconds afterwards.
    is_clock_wrong: Cell<bool>,
    /// True if all machines are to lose power right after the next election.
    is_cut_at_election: Cell<bool>,
    /// For each group, the nodes that will be its voters once the pending membership change finishes.
    voters_to_be: RefCell<Vec<BTreeSet<NodeId>>>,
    /// The machine of a leader that is cut off from the other nodes. Clients send it extra reads.
    lonely: Cell<Option<usize>>,
    /// The admin requests that wait for a reply.
    asked: Asked,
    /// A function that adjusts each node's configuration when it starts.
    configure: RefCell<Option<Configure>>,
    frame_observer: RefCell<Option<FrameObserver>>,
}

/// A callback that gets the sender, receiver and bytes (with length prefix) of each frame between nodes.
type FrameObserver = Box<dyn Fn(usize, NodeId, &Bytes)>;

/// A function that adjusts a node's configuration when it starts.
pub(crate) type Configure = Rc<dyn Fn(Config) -> Config>;

impl Cluster {
    /// Creates a cluster in which no process runs yet.
    #[must_use]
    pub fn new(options: Options, is_traced: bool) -> Rc<Self> {
        let world = World::new(options.seed);
        let net = Net::new(&world);
        let nodes = options.machines();
        let ends = (0..nodes)
            .map(|_| (0..nodes).map(|to| net.make_end(ServerId(to))).collect())
            .collect();
        let prng = RefCell::new(world.fork_prng());
        let cluster = Rc::new(Self {
            judge: RefCell::new(Judge::new(&options)),
            history: RefCell::default(),
            neighbours: RefCell::default(),
            spans: RefCell::default(),
            hosts: RefCell::default(),
            routers: RefCell::default(),
            manager: RefCell::default(),
            coverage: RefCell::default(),
            failure: RefCell::default(),
            duplicates: Cell::new(0),
            is_calm: Cell::new(false),
            operations: Cell::new(0),
            is_closing: Cell::new(false),
            is_clock_wrong: Cell::new(false),
            is_cut_at_election: Cell::new(false),
            voters_to_be: RefCell::default(),
            lonely: Cell::new(None),
            asked: Asked::default(),
            configure: RefCell::default(),
            frame_observer: RefCell::default(),
            is_traced,
            options,
            world,
            net,
            ends,
            prng,
        });
        let segment_bytes = cluster.options.segment_bytes;
        let hosts = (0..nodes).map(|index| {
            let prng = cluster.world.fork_prng();
            Rc::new(Host::new(
                index,
                Rc::downgrade(&cluster),
                segment_bytes,
                prng,
            ))
        });
        *cluster.hosts.borrow_mut() = hosts.collect();
        let routers =
            (0..cluster.options.routers).map(|index| Rc::new(RouterHost::new(index, &cluster)));
        *cluster.routers.borrow_mut() = routers.collect();
        cluster.heal();
        cluster
    }

    /// Applies `configure` to the configuration of every node that starts from now on.
    pub(crate) fn configure(&self, configure: Configure) {
        *self.configure.borrow_mut() = Some(configure);
    }

    /// Returns the configuration for a machine's node. `life` counts the starts of its process.
    fn config(&self, machine: usize, life: u64) -> Config {
        let config = self.options.config(machine, life);
        match &*self.configure.borrow() {
            Some(configure) => configure(config),
            None => config,
        }
    }

    #[must_use]
    pub fn hosts(&self) -> Vec<Rc<Host>> {
        self.hosts.borrow().clone()
    }

    #[must_use]
    pub fn routers(&self) -> Vec<Rc<RouterHost>> {
        self.routers.borrow().clone()
    }

    pub fn trace(&self, line: impl FnOnce() -> String) {
        if self.is_traced {
            println!("{} {}", self.world.now(), line());
        }
    }

    pub fn trace_status(&self) {
        for host in self.hosts() {
            let status = host.with_node(|node| format!("{:?}", node.status()));
            self.trace(|| format!("node {}: {status:?}", host.index() + 1));
        }
    }

    /// Records a violation that `checker` has found. Only the first one of a run is kept.
    pub fn fail(&self, checker: &'static str, text: String) {
        self.trace(|| format!("FAILED {checker}: {text}"));
        self.failure
            .borrow_mut()
            .get_or_insert(Failure { checker, text });
    }

    #[must_use]
    pub fn failure(&self) -> Option<Failure> {
        self.failure.borrow().clone()
    }

    /// Counts one occurrence of a coverage event.
    pub fn hit(&self, mark: Mark) {
        self.coverage.borrow_mut().hit(mark);
    }

    #[must_use]
    pub fn coverage(&self) -> Coverage {
        let mut coverage = self.coverage.borrow().clone();
        coverage.events = self.world.events();
        coverage.simulated_us = self.world.now().0;
        coverage.operations = self.operations.get();
        coverage
    }

    /// Adds the outcomes of clients' requests to the statistics.
    fn asked(&self, answers: &[Answer]) {
        self.operations
            .set(self.operations.get() + answers.len() as u64);
        let mut coverage = self.coverage.borrow_mut();
        for answer in answers {
            match answer {
                Answer::Done(_) => {}
                Answer::Refused => coverage.hit(Mark::Refused),
                Answer::Unknown => coverage.hit(Mark::Unknown),
            }
        }
    }

    #[must_use]
    pub fn operations(&self) -> u64 {
        self.operations.get()
    }

    fn saw(self: &Rc<Self>, seen: Seen) {
        let is_elected = seen.marks.contains(&Mark::Elections);
        if is_elected && self.is_cut_at_election.take() {
            // Cut the power just after the election, before the leader's first entry reaches all replicas.
            let moment = Duration::from_micros(self.prng.borrow_mut().below(4_000));
            let cluster = Rc::clone(self);
            self.world.after(moment, move || cluster.cut_power());
        }
        let mut coverage = self.coverage.borrow_mut();
        for mark in seen.marks {
            coverage.hit(mark);
        }
        drop(coverage);
        if let Some(Failure { checker, text }) = seen.failure {
            self.fail(checker, text);
        }
        if let Some(manager) = self.manager() {
            manager.heard(seen.decided);
        }
    }

    fn manager(&self) -> Option<Rc<Manager>> {
        self.manager.borrow().upgrade()
    }

    /// Adds the growth of a node's counters to the coverage statistics.
    fn count(&self, before: &Counters, after: &Counters) {
        type Count = fn(&Counters) -> u64;
        const COUNTS: &[(Mark, Count)] = &[
            (Mark::SnapshotsStored, |of| of.snapshots_stored),
            (Mark::SnapshotInstalls, |of| of.snapshots_installed),
            (Mark::SnapshotPieces, |of| of.snapshot_chunks),
            (Mark::EntriesRead, |of| of.entries_read),
            (Mark::Unloads, |of| of.states_unloaded),
            (Mark::Expired, |of| of.expired_keys),
            (Mark::Evicted, |of| of.evicted_as_primary),
            (Mark::LongSteps, |of| of.long_steps),
            (Mark::ParallelSteps, |of| of.parallel_steps),
            (Mark::TakenBack, |of| of.taken_back),
            (Mark::Epochs, |of| of.epochs),
            (Mark::EpochRefusals, |of| of.epoch_refusals),
            (Mark::WritePauses, |of| of.write_pause_us),
            (Mark::Carries, |of| of.carries),
            (Mark::StreamsBegunAnew, |of| of.streams_anew),
            (Mark::ReplicasMade, |of| of.replicas_made),
            (Mark::ReplicasDeleted, |of| of.replicas_deleted),
            (Mark::OrdersRefused, |of| of.orders_refused),
            (Mark::RefusedAtApply, |of| of.refused_at_apply),
        ];
        let mut coverage = self.coverage.borrow_mut();
        for (mark, count) in COUNTS {
            coverage.add(*mark, count(after) - count(before));
        }
    }

    fn count_at_front(&self, before: &kvorum_front::Counters, after: &kvorum_front::Counters) {
        type Count = fn(&kvorum_front::Counters) -> u64;
        const COUNTS: &[(Mark, Count)] = &[
            (Mark::SpeculationsConfirmed, |of| of.speculations_confirmed),
            (Mark::SpeculationsGivenUp, |of| of.speculations_given_up),
            (Mark::SpeculationConflicts, |of| of.speculation_conflicts),
            (Mark::SpeculationFetches, |of| of.speculation_fetches),
            (Mark::LongSpeculations, |of| of.long_speculations),
            (Mark::Batches, |of| of.batches),
            (Mark::StoppedRuns, |of| of.stopped_runs),
        ];
        let mut coverage = self.coverage.borrow_mut();
        for (mark, count) in COUNTS {
            coverage.add(*mark, count(after) - count(before));
        }
    }

    /// Returns whether a machine's data may be destroyed. Every group must keep a majority of both its
    /// current and its upcoming voters, and enough undamaged machines must remain.
    #[must_use]
    pub fn may_lose(&self, index: usize) -> bool {
        let hosts = self.hosts();
        let is_impaired = |node: &NodeId| hosts[node.get() as usize - 1].is_impaired();
        let impaired = hosts.iter().filter(|host| host.is_impaired()).count();
        if hosts[index].is_impaired() || impaired >= hosts.len().saturating_sub(3).max(1) {
            return false;
        }
        let victim = node_id(index);
        // Assume the worst: the shard manager may shrink a Raft group to three voters, and keep the damaged
        // nodes among them.
        let counted_max = if self.options.seats() { 3 } else { usize::MAX };
        let survives = |voters: &BTreeSet<NodeId>| {
            let lost = voters
                .iter()
                .filter(|node| **node == victim || is_impaired(node));
            lost.count() * 2 < voters.len().min(counted_max)
        };
        let (judge, to_be) = (self.judge.borrow(), self.voters_to_be.borrow());
        let sets = judge.sets_of_voters();
        let sets = sets.iter();
        let sets = sets.filter(|(machine, _)| !hosts[*machine].is_lost());
        let sets = sets.map(|(_, set)| set);
        sets.chain(to_be.iter()).all(survives)
    }

    /// Connects a machine's newly started process to the network, so that it receives peers' messages.
    fn serve(&self, host: &Rc<Host>, life: u64) {
        let host = Rc::clone(host);
        let id = ServerId(host.index());
        self.net.add_server(id, move |frame: Frame, answering| {
            let Frame { from, bytes } = frame;
            host.deliver(life, Incoming::Peer { from, frame: bytes });
            answering.answer(());
        });
    }

    fn unserve(&self, index: usize) {
        self.net.delete_server(ServerId(index));
    }

    /// Sends a batch of messages (a frame, with its length prefix) to another node, sometimes twice.
    fn send(self: &Rc<Self>, from: usize, to: NodeId, frame: &Bytes) {
        if let Some(observe) = &*self.frame_observer.borrow() {
            observe(from, to, frame);
        }
        let end = self.ends[from][to.get() as usize - 1];
        // At high duplication rates send every message twice, to repeat whole cross-shard exchanges.
        let is_echo = self.duplicates.get() >= ECHO_FROM && self.options.spanners() > 0;
        let is_twice = is_echo || self.prng.borrow_mut().chance(self.duplicates.get(), 1000);
        let copies = if is_twice { 2 } else { 1 };
        if is_twice {
            self.hit(Mark::Duplicates);
        }
        for copy in 0..copies {
            let net = self.net.clone();
            let frame = Frame {
                from: node_id(from),
                bytes: frame.slice(kvorum_node::format::peer::PREFIX_BYTES..),
            };
            // The duplicate may arrive up to 400 ms after the original.
            let late = copy
                * match is_echo {
                    // Replay each 400 ms window of messages at double speed. The duplicate of a reply then
                    // arrives before the new reply that the duplicate of its request causes.
                    true => 400_000 - self.world.now().0 % 400_000 / 2,
                    false => self.prng.borrow_mut().below(300_000),
                };
            let delay = self.options.latency + Duration::from_micros(late);
            self.world
                .after(delay, move || net.call(end, frame, |_| ()));
        }
    }

    /// Resets the other nodes' connections to a killed process, as their operating systems would.
    fn notify_peers_of_reset(self: &Rc<Self>, index: usize) {
        for host in self
            .hosts()
            .into_iter()
            .filter(|host| host.index() != index)
        {
            self.world.after(self.options.latency, move || {
                host.deliver_now(Incoming::PeerReset(node_id(index)));
            });
        }
    }

    /// Cuts the power of all machines at once, and restarts each after a random delay.
    pub fn cut_power(self: &Rc<Self>) {
        if self.is_calm.get() {
            return;
        }
        self.hit(Mark::PowerCutsOfAll);
        for host in self.hosts() {
            host.end(host::End::PowerCut);
            let delay = ms(self.prng.borrow_mut().range(5, 1_000));
            self.world.after(delay, move || host.start());
        }
    }

    /// Restarts a machine's process after up to three seconds, or after 10 ms once the faults have stopped.
    fn rise_later(self: &Rc<Self>, host: &Rc<Host>) {
        let delay = match self.is_calm.get() {
            true => 10,
            false => self.prng.borrow_mut().range(50, 3_000),
        };
        let host = Rc::clone(host);
        self.world.after(ms(delay), move || host.start());
    }

    pub fn enable(&self, from: usize, to: usize, is_enabled: bool) {
        self.net.enable(self.ends[from][to], is_enabled);
    }

    /// Ends all network partitions, message loss, delays and duplication.
    pub fn heal(&self) {
        for from in 0..self.options.machines() {
            for to in 0..self.options.machines() {
                self.enable(from, to, true);
            }
        }
        self.duplicates.set(0);
        self.net.set_weather(Weather::default());
    }

    pub fn set_weather(&self, weather: Weather, duplicates_per_mille: u64) {
        self.net.set_weather(weather);
        self.duplicates.set(duplicates_per_mille);
    }
}

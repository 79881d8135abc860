//! One simulated machine: a disk that outlives its processes, and at most one process, which is a real
//! [`Node`] with simulated I/O around it. Each start of the process begins a new *life*.
//!
//! The timing of I/O is random. Events wait in an inbox, and a *turn* (an event-loop iteration) takes all of
//! them. An fsync completes at a random later time and at a random position among the other events. During a
//! pause the inbox fills; afterwards the peers' messages come first, and all missed ticks become one.
//!
//! Disk faults end the process as they do in the real server: after the first failed fsync, nothing is
//! reported any more.

mod cpu;
mod damage;
mod storage;
mod turn;

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::{Rc, Weak};
use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::{Epoch, GroupId, NodeId, Prng};
use kvorum_front::PortMode;
use kvorum_node::format::chunk::Loaded;
use kvorum_node::format::evidence::Evidence;
use kvorum_node::log::Recovery;
use kvorum_node::replay::kept_bytes;
use kvorum_node::start::Snapshots;
use kvorum_node::status::Counters;
use kvorum_node::{BatchSeq, Config, Control, Effect, LEVEL_FIRST, LEVEL_MAX, Node, SegmentId};

use super::Cluster;
use super::client::{Connection, Listener};
use super::coverage::Mark;
use super::options::node_id;
use super::sockets::{Arrival, Server, Sockets};
use super::threads::Threads;
use super::upgrades;
use crate::bugs;
use crate::disk::{Disk, FileName};
use crate::world::{Time, ms};
pub use cpu::Cpu;
use cpu::Usage;
pub use damage::Directory;

/// How a process ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// The process is killed: the page cache survives, and its connections are reset.
    Killed,
    /// The power fails: unsynced data may be lost, and peers and clients are not notified.
    PowerCut,
}

/// An event that waits for the node's next event-loop iteration.
pub(super) enum Incoming {
    Socket(Arrival),
    Peer { from: NodeId, frame: Bytes },
    PeerReset(NodeId),
    Synced(BatchSeq),
    NoRoom(BatchSeq),
    DiskSpace(u64),
    SegmentReady(SegmentId),
    SegmentRefused(SegmentId),
    SnapshotStored(GroupId, u64, Result<u64, String>),
    ChunkStored(GroupId, u64),
    LogRead(Box<kvorum_node::log::LogRead>),
    Scrubbed(Box<kvorum_node::scrub::Scrub>),
    StateLoaded(GroupId, Box<Result<Loaded, String>>),
    LongStepEnded(Box<kvorum_node::LongStep>),
    Tick,
    Control(Control),
}

/// The position of one log write that an fsync has made durable.
struct SyncedFrame {
    segment: SegmentId,
    offset: usize,
    len: usize,
}

struct Process {
    node: Node,
    /// The highest feature version that the process's binary supports.
    binary_level: u16,
    life: u64,
    inbox: VecDeque<Incoming>,
    is_turn_due: bool,
    is_paused: bool,
    sockets: Sockets,
    usage: Usage,
    /// The values of the node's counters that were already added to the coverage statistics.
    counted: Counters,
    counted_at_front: kvorum_front::Counters,
    /// The version of the shard manager's state that was last queued for writing to disk.
    written: Epoch,
    /// The snapshot files that are still being received, by group and file number.
    arriving: BTreeMap<(GroupId, u64), storage::Arriving>,
}

struct State {
    disk: Disk,
    prng: Prng,
    process: Option<Process>,
    lives: u64,
    /// True once the log was first synced. From then on, an empty log at startup means corruption.
    is_begun: bool,
    synced: VecDeque<SyncedFrame>,
    /// The segment in which a synced bit was flipped, until it is freed. A start must detect that.
    flipped: Option<SegmentId>,
    /// True if a bit of any file was ever flipped. Otherwise the node must find no damage.
    was_flipped: bool,
    is_lost: bool,
    /// True if the data directory was erased, so that the old node can never start here again.
    is_wiped: bool,
    /// The time before which no fsync completes.
    hangs_until: Time,
    wall_offset_ms: i64,
    cpu: Option<Cpu>,
    /// The time that the monotonic clock has missed while the machine was suspended.
    suspended_us: u64,
    /// True if a firewall refuses new connections to the port that cluster clients, nodes and routers use.
    is_port_blocked: bool,
    /// True if log entries fill the queues to the other nodes, so that best-effort frames are dropped.
    is_congested: bool,
    /// The newest cluster map, received from the shard manager, that the node has saved to its disk.
    remembered: Option<Arc<kvorum_manager::State>>,
    /// This node's saved record of how far each node has synced its log, to detect rolled-back disks.
    evidence: Evidence,
    /// True if a test has rolled this machine's disk back, so that synced data is gone.
    is_put_back: bool,
    /// True if the node has stopped taking part in Raft, because it suspects that its disk lost data.
    is_suspended: bool,
    /// If set, the process is killed or loses power during or just after its next fsync.
    ambush: Option<End>,
    /// The feature level recorded in the data directory. A binary that is too old for it must not start.
    level: u32,
}

/// One simulated machine: a disk, and at most one node process.
pub struct Host {
    index: usize,
    cluster: Weak<Cluster>,
    state: RefCell<State>,
    /// A corrupted snapshot file that is still on disk. The replica counts as damaged until the file is
    /// deleted, even if the leader has sent a new snapshot: that one may not be durable yet.
    awaits_repair: RefCell<Option<FileName>>,
}

impl Server for Host {
    fn arrived(self: Rc<Self>, life: u64, arrival: Arrival) {
        self.deliver(life, Incoming::Socket(arrival));
    }

    fn is_running(&self, life: u64) -> bool {
        matches!(&self.state.borrow().process, Some(process) if process.life == life && !process.is_paused)
    }
}

impl Host {
    pub(super) fn new(
        index: usize,
        cluster: Weak<Cluster>,
        segment_bytes: u32,
        prng: Prng,
    ) -> Self {
        let mut prng = prng;
        Self {
            index,
            cluster,
            state: RefCell::new(State {
                disk: Disk::new(prng.fork(), segment_bytes as usize),
                prng,
                process: None,
                lives: 0,
                is_begun: false,
                synced: VecDeque::new(),
                flipped: None,
                was_flipped: false,
                is_lost: false,
                is_wiped: false,
                hangs_until: Time(0),
                wall_offset_ms: 0,
                cpu: None,
                suspended_us: 0,
                is_port_blocked: false,
                is_congested: false,
                remembered: None,
                evidence: Evidence::default(),
                is_put_back: false,
                is_suspended: false,
                ambush: None,
                level: LEVEL_FIRST,
            }),
            awaits_repair: RefCell::default(),
        }
    }

    #[must_use]
    pub fn index(&self) -> usize {
        self.index
    }

    fn cluster(&self) -> Rc<Cluster> {
        self.cluster.upgrade().expect("hosts live in their cluster")
    }

    /// Returns whether the machine has a process, running or paused.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.state.borrow().process.is_some()
    }

    #[must_use]
    pub fn is_paused(&self) -> bool {
        let state = self.state.borrow();
        state
            .process
            .as_ref()
            .is_some_and(|process| process.is_paused)
    }

    /// Returns whether the node's log is corrupt or erased, which excludes the node from Raft for good.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.state.borrow().is_lost
    }

    /// Returns whether the node has lost its log, or has a corrupt file that is not repaired yet.
    #[must_use]
    pub fn is_impaired(&self) -> bool {
        self.is_lost()
            || self.state.borrow().flipped.is_some()
            || self.awaits_repair.borrow().is_some()
    }

    pub fn with_node<T>(&self, look: impl FnOnce(&Node) -> T) -> Option<T> {
        let state = self.state.borrow();
        state.process.as_ref().map(|process| look(&process.node))
    }

    /// Returns the groups that have a replica on this machine.
    #[must_use]
    pub fn hosted(&self) -> Vec<GroupId> {
        let hosted = self.with_node(|node| node.hosted().collect());
        hosted.unwrap_or_default()
    }

    /// Calls `change` on the machine's disk, to inject faults or to inspect its files.
    pub fn with_disk<T>(&self, change: impl FnOnce(&mut Disk) -> T) -> T {
        change(&mut self.state.borrow_mut().disk)
    }

    /// Blocks all current and future fsyncs until the time `until`.
    pub fn hang_disk(&self, until: Time) {
        self.state.borrow_mut().hangs_until = until;
    }

    /// Schedules a crash during or just after the next fsync, the riskiest moment. A restart follows.
    pub fn lie_in_wait(&self, end: End) {
        self.state.borrow_mut().ambush = Some(end);
    }

    /// Cancels a kill or power cut that was scheduled for the next fsync.
    pub fn forget_ambush(&self) {
        self.state.borrow_mut().ambush = None;
    }

    /// Makes the node's work take simulated time on `cpu` from now on, also after restarts.
    pub fn set_cpu(&self, cpu: Cpu) {
        self.state.borrow_mut().cpu = Some(cpu);
    }

    /// Sets the machine's wall clock `offset_ms` ahead of the true time.
    pub fn set_wall_offset(&self, offset_ms: i64) {
        self.state.borrow_mut().wall_offset_ms = offset_ms;
        self.cluster()
            .judge
            .borrow_mut()
            .note_wall_offset(offset_ms);
    }

    /// Starts a process from the disk's contents, unless one is running.
    pub fn start(self: &Rc<Self>) {
        self.start_binary(None);
    }

    /// Starts a process whose binary supports feature versions up to `binary_level`; `None` picks at random.
    fn start_binary(self: &Rc<Self>, binary_level: Option<u16>) {
        let cluster = self.cluster();
        let mut state = self.state.borrow_mut();
        let returns = cluster.options.planted.has(bugs::WIPED_NODE_RETURNS);
        if state.process.is_some() || (state.is_wiped && !returns) {
            return;
        }
        state.lives += 1;
        let life = state.lives;
        let mut config = cluster.config(self.index, life);
        let level = state.level;
        let binary_level = binary_level
            .unwrap_or_else(|| upgrades::binary_level(&cluster, level, &mut state.prng));
        (config.level_max, config.level_stored) = (binary_level, level);
        config.evidence = state.evidence.clone();
        if cluster.options.seats() {
            config.known.clone_from(&state.remembered);
        }
        let seed = state.prng.next_u64();
        let mut effects = Vec::new();
        state.disk.sync_directory();
        let mut node = self.load(&mut state, config, seed, &mut effects);
        cluster.trace(|| format!("node {}: life {life} begins", node_id(self.index)));
        let threads = Threads::start(node.front(), &cluster, life);
        state.process = Some(Process {
            node,
            binary_level,
            life,
            inbox: VecDeque::new(),
            is_turn_due: false,
            is_paused: false,
            sockets: Sockets::new(Rc::<Self>::downgrade(self), life, threads),
            usage: Usage::since(cluster.world.now()),
            counted: Counters::default(),
            counted_at_front: kvorum_front::Counters::default(),
            written: Epoch::ZERO,
            arriving: BTreeMap::new(),
        });
        cluster.judge.borrow_mut().restarted(self.index);
        self.carry_out(&mut state, effects, &cluster);
        drop(state);
        cluster.serve(self, life);
        self.schedule_turn(&mut self.state.borrow_mut());
        self.keep_time(life);
    }

    /// Recovers a node from its data directory, as the real server does.
    fn load(
        self: &Rc<Self>,
        state: &mut State,
        config: Config,
        seed: u64,
        effects: &mut Vec<Effect>,
    ) -> Node {
        let cluster = self.cluster();
        let planted = config.planted;
        let mut recovery = Recovery::new(&config.log, state.is_begun);
        for segment in state.disk.segments() {
            let bytes = state.disk.read(&FileName::Segment(segment));
            recovery.feed(SegmentId(segment), bytes.expect("a listed segment"));
            recovery.shed(kept_bytes(&config));
        }
        let mut recovered = match recovery.finish() {
            Ok(recovered) => recovered,
            Err(damage) => {
                let text = damage.to_string();
                cluster.trace(|| format!("node {}: damage: {text}", node_id(self.index)));
                if state.flipped.is_none() {
                    cluster.fail(
                        "intact-log",
                        format!(
                            "node {} finds damage where no bit was flipped: {text}",
                            node_id(self.index)
                        ),
                    );
                }
                if planted.has(bugs::DAMAGED_REPLICA_ACKS) {
                    state.flipped = None;
                    state.synced.clear();
                    for segment in state.disk.segments().collect::<Vec<_>>() {
                        state.disk.remove(&FileName::Segment(segment));
                    }
                    return Node::start(config, None, Snapshots::new(), seed, effects);
                }
                if !state.is_lost {
                    cluster.hit(Mark::LostNodes);
                }
                state.is_lost = true;
                return Node::start_lost(config, &text);
            }
        };
        self.check_skipped(state, recovered.skipped.as_ref());
        if recovered.cut.is_some() {
            cluster.hit(Mark::TornTails);
        }
        // Exempt the last two log writes from later bit flips. The restarted node may supersede those writes,
        // and then need not notice damage in them.
        let kept = state.synced.len().saturating_sub(2);
        state.synced.truncate(kept);
        self.load_later(state, &config, &mut recovered);
        let replayed = self.replay(&state.disk, &config, recovered).finish();
        let (recovered, snapshots) = replayed.expect("the log is what it was a moment ago");
        Node::start(config, Some(recovered), snapshots, seed, effects)
    }

    pub fn end(self: &Rc<Self>, end: End) {
        let cluster = self.cluster();
        let process = {
            let mut state = self.state.borrow_mut();
            let process = state.process.take();
            if end == End::PowerCut {
                state.disk.power_cut();
            }
            process
        };
        let Some(process) = process else { return };
        cluster.trace(|| format!("node {}: {end:?}", node_id(self.index)));
        cluster.count(&process.counted, process.node.counters());
        cluster.unserve(self.index);
        if end == End::Killed {
            process.sockets.close_all();
            cluster.notify_peers_of_reset(self.index);
        }
    }

    pub(super) fn runs_older_binary(&self) -> bool {
        let state = self.state.borrow();
        let process = state.process.as_ref();
        process.is_some_and(|process| process.binary_level < LEVEL_MAX)
    }

    /// Kills the process, and restarts it with the newest binary.
    pub(super) fn replace_binary(self: &Rc<Self>) {
        self.end(End::Killed);
        self.start_binary(Some(LEVEL_MAX));
    }

    /// Ends the process for good, and erases its data directory.
    pub(super) fn wipe(self: &Rc<Self>) {
        self.end(End::PowerCut);
        let state = &mut *self.state.borrow_mut();
        let names: Vec<FileName> = state.disk.names().cloned().collect();
        for name in names {
            state.disk.remove(&name);
        }
        state.disk.sync_directory();
        state.synced.clear();
        state.is_begun = false;
        state.remembered = None;
        state.evidence = Evidence::default();
        state.level = LEVEL_FIRST;
        (state.is_wiped, state.is_lost) = (true, true);
    }

    pub fn pause(&self) {
        if let Some(process) = &mut self.state.borrow_mut().process {
            process.is_paused = true;
        }
    }

    /// Suspends the machine for this long. Its wall clock and its monotonic clock both miss that time.
    pub async fn suspend(self: &Rc<Self>, milliseconds: u64) {
        self.pause();
        self.cluster().world.sleep(ms(milliseconds)).await;
        self.state.borrow_mut().suspended_us += milliseconds * 1000;
        self.state.borrow_mut().wall_offset_ms -= milliseconds as i64;
        self.resume();
    }

    /// Resumes a paused process. It gets its peers' messages first, and one timer tick for all missed ones.
    pub fn resume(self: &Rc<Self>) {
        let mut state = self.state.borrow_mut();
        let Some(process) = state.process.as_mut().filter(|process| process.is_paused) else {
            return;
        };
        process.is_paused = false;
        let (peers, mut others): (VecDeque<_>, VecDeque<_>) = std::mem::take(&mut process.inbox)
            .into_iter()
            .partition(|incoming| matches!(incoming, Incoming::Peer { .. }));
        let ticks = others.len();
        others.retain(|incoming| !matches!(incoming, Incoming::Tick));
        process.inbox = peers;
        process.inbox.append(&mut others);
        if ticks > 0 {
            process.inbox.push_back(Incoming::Tick);
        }
        self.schedule_turn(&mut state);
    }

    /// Makes the disk full or unlimited, and reports the free space to the node as the real server would.
    pub fn set_disk_full(self: &Rc<Self>, is_full: bool) {
        let bytes = if is_full { 0 } else { u64::MAX };
        self.with_disk(|disk| disk.conduct_mut().capacity = bytes);
        self.deliver_now(Incoming::DiskSpace(bytes));
    }

    /// Blocks or allows new connections to the port that cluster clients, nodes and routers use.
    pub fn block_port(&self, is_blocked: bool) {
        self.state.borrow_mut().is_port_blocked = is_blocked;
    }

    /// Drops this node's best-effort frames from now on, as the real server does behind many log entries.
    pub fn congest(&self) {
        self.state.borrow_mut().is_congested = true;
    }

    /// Opens a connection to this node; `None` if it is down or the port is blocked.
    pub(crate) fn connect(
        self: &Rc<Self>,
        mode: PortMode,
        listener: Option<Listener>,
    ) -> Option<Rc<Connection>> {
        let mut state = self.state.borrow_mut();
        if state.is_port_blocked && mode == PortMode::Primary {
            return None;
        }
        let process = state.process.as_mut()?;
        let (connection, opened) = process.sockets.accept(&self.cluster(), mode, listener);
        process.inbox.push_back(Incoming::Socket(opened));
        self.schedule_turn(&mut state);
        Some(connection)
    }

    /// Returns the open connections that the node has accepted.
    pub(super) fn connections(&self) -> Vec<Rc<Connection>> {
        let state = self.state.borrow();
        state
            .process
            .iter()
            .flat_map(|process| process.sockets.connections.values().cloned())
            .collect()
    }

    /// Breaks one random client connection. Returns false if there is none.
    pub(super) fn disconnect_one(self: &Rc<Self>) -> bool {
        let connection = {
            let mut state = self.state.borrow_mut();
            let State { process, prng, .. } = &mut *state;
            let Some(process) = process else { return false };
            let open: Vec<_> = process.sockets.connections.values().cloned().collect();
            let Some(connection) = prng.pick(&open) else {
                return false;
            };
            Rc::clone(connection)
        };
        connection.broken_by_server();
        self.deliver(
            connection.life(),
            Incoming::Socket(Arrival::Closed(connection.id())),
        );
        true
    }

    /// Queues an event for the current process, if there is one.
    pub(super) fn deliver_now(self: &Rc<Self>, incoming: Incoming) {
        let life = self
            .state
            .borrow()
            .process
            .as_ref()
            .map(|process| process.life);
        if let Some(life) = life {
            self.deliver(life, incoming);
        }
    }

    /// Queues an event for the process, unless its incarnation `life` has already ended.
    pub(super) fn deliver(self: &Rc<Self>, life: u64, incoming: Incoming) {
        let mut state = self.state.borrow_mut();
        let State { process, prng, .. } = &mut *state;
        let Some(process) = process.as_mut().filter(|process| process.life == life) else {
            return;
        };
        let place = match incoming {
            // A completed fsync may overtake other queued events.
            Incoming::Synced(_) => prng.index(process.inbox.len() + 1),
            _ => process.inbox.len(),
        };
        process.inbox.insert(place, incoming);
        self.schedule_turn(&mut state);
    }
}

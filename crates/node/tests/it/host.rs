//! A few nodes on a bench: every message, sync and tick by hand, for scenario scripts.

mod batches;
mod catch_up;
mod disk_space;
mod expiry;
mod followers;
mod large_values;
mod load;
mod loading;
mod local_reads;
mod memory;
mod messages;
mod parallel;
mod races;
mod reads;
mod scripts;
mod tracking;

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::{
    ClusterId, ConnId, GroupId, Index, NodeId, Planted, ReplicaId, Slot, SlotSet, Term, UnixMillis,
};
use kvorum_front::policy::Policies;
use kvorum_front::{self as front, LinkKeys, PortMode};
use kvorum_node::format::chunk::{ChunkReader, Loaded};
use kvorum_node::format::entry::{self, EntryBuilder};
use kvorum_node::format::patch::Progress;
use kvorum_node::format::peer::{self, PeerHeader, PeerMessage, ReplicaRequestId};
use kvorum_node::log::{LogOptions, Recovery};
use kvorum_node::replay::{Replay, leave_for_later};
use kvorum_node::start::Snapshots;
use kvorum_node::{
    BatchSeq, Config, Control, Effect, Event, GroupSpec, LEVEL_FLOOR, LEVEL_MAX, Link, Member,
    Node, SegmentId,
};
use kvorum_raft::{Body, Message};

use crate::replicas::Manager;

pub(crate) const GROUP: GroupId = GroupId(1);
const SEGMENT_BYTES: u32 = 64 << 10;

/// The disk of one node: what was written, and up to where it was synced.
#[derive(Default)]
struct Disk {
    segments: BTreeMap<SegmentId, Vec<u8>>,
    /// Appends that are not synced.
    unsynced: VecDeque<(SegmentId, u32, BatchSeq, Bytes)>,
    snapshots: BTreeMap<(GroupId, u64), Vec<u8>>,
    /// Snapshot files that lack their last pieces.
    arriving: BTreeMap<(GroupId, u64), Vec<u8>>,
    /// Pieces of those files are never reported as stored.
    withholds_chunks: bool,
}

struct Host {
    node: Option<Node>,
    disk: Disk,
    lives: u64,
    /// The connection of each client name on this node.
    clients: BTreeMap<String, ConnId>,
    next_conn: u32,
    /// What its start has left for later.
    late: Snapshots,
}

const WALL_START_MS: u64 = 1_000_000;

/// The bench.
pub(crate) struct Bench {
    hosts: BTreeMap<NodeId, Host>,
    /// Frames on their way.
    network: VecDeque<(NodeId, NodeId, Link, Vec<Bytes>)>,
    cut: Vec<(NodeId, NodeId)>,
    /// The hints in frames do not arrive.
    loses_hints: bool,
    /// Nodes whose disks do not answer.
    stalled: Vec<NodeId>,
    /// Nodes whose next segments are not made.
    unready: Vec<NodeId>,
    wall: u64,
    /// How far wall clocks are behind, in milliseconds.
    behind: BTreeMap<NodeId, u64>,
    snapshot_after: u64,
    /// The highest level that nodes know which start from now on.
    pub(crate) binary_level: u16,
    cache: u64,
    chunk_bytes: usize,
    /// Where the primary should be.
    preferred: Option<NodeId>,
    /// The most logical bytes of each node.
    pub(crate) memory: Option<u64>,
    pub(crate) turn_units: u64,
    parallel_units_min: Option<u64>,
    /// While present, long steps wait here.
    pub(crate) held_steps: Option<Vec<(NodeId, Box<kvorum_node::LongStep>)>>,
    /// A turn that leaves work for the next one has to wait for it until something happens.
    pub(crate) is_patient: bool,
    /// A second shard has this slot.
    pub(crate) second_shard: Option<Slot>,
    policies: Policies,
    staleness: kvorum_front::Staleness,
    planted: Planted,
    pub(crate) trace: String,
}

fn member(node: u64) -> Member {
    let port = 7000 + node as u16;
    Member {
        host: "127.0.0.1".to_owned(),
        port,
        replica_host: "127.0.0.1".to_owned(),
        replica_port: port + 50,
        peer_port: port + 100,
        http_port: port + 200,
    }
}

pub(crate) fn config(node: NodeId, nodes: u64, snapshot_after: u64, cache: u64) -> Config {
    Config {
        node,
        cluster: ClusterId(7),
        incarnation: 1,
        hash_key: [7; 16],
        members: (1..=nodes)
            .map(|node| (NodeId(node), member(node)))
            .collect(),
        groups: vec![GroupSpec {
            group: GROUP,
            slots: Arc::new(SlotSet::all()),
            replicas: (1..=nodes)
                .map(|node| (ReplicaId(node), NodeId(node)))
                .collect(),
            preferred: None,
        }],
        announces_replicas: true,
        founding: None,
        known: None,
        buffer_bytes: u64::MAX,
        adds_shards: false,
        balances: false,
        policies: Policies::default(),
        staleness: kvorum_front::Staleness::default(),
        moved: Default::default(),
        node_dead_ticks: 1000,
        meeting_ticks: kvorum_node::limits::MEETING_TICKS,
        meetings_min: kvorum_node::limits::MEETINGS_MIN,
        ranges: kvorum_node::RangeLimits::default(),
        move_bytes_per_tick: None,
        background_bytes_min: kvorum_node::limits::BACKGROUND_BYTES_MIN,
        level_max: LEVEL_MAX,
        level_min: LEVEL_FLOOR,
        level_stored: LEVEL_FLOOR,
        password: None,
        links: LinkKeys::default(),
        tick_ms: 10,
        heartbeat_ticks: 10,
        election_ticks_min: 50,
        election_ticks_max: 100,
        deadline_ticks: 500,
        checkpoint_ticks: 100,
        timeout_units: kvorum_node::limits::TIMEOUT_UNITS,
        round_trip_bytes: kvorum_node::limits::ROUND_TRIP_BYTES,
        parallel_units_min: None,
        parallel_command_units_min: 0,
        retirement_delay_ticks: 0,
        turn_units: kvorum_node::limits::TURN_UNITS,
        memory_bytes_max: None,
        clock_skew_ms_max: 1000,
        log: LogOptions::small(SEGMENT_BYTES),
        snapshot_after_log_bytes: snapshot_after,
        large_state_bytes: snapshot_after / 8,
        scrub_pause_ticks: u64::MAX,
        always_patches: false,
        holds_upgrade: false,
        builds_indexes: true,
        evidence: Default::default(),
        precautions: Arc::default(),
        append_bytes_max: kvorum_node::limits::ENTRY_BYTES_TARGET,
        chunk_bytes: kvorum_node::limits::CHUNK_BYTES,
        log_cache_bytes: cache,
        planted: Planted::default(),
    }
}

fn split_off(config: &mut Config, slot: Slot) {
    let mut slots = SlotSet::none();
    slots.insert(slot);
    Arc::make_mut(&mut config.groups[0].slots).remove(slot);
    config.groups.push(GroupSpec {
        group: GroupId(2),
        slots: Arc::new(slots),
        ..config.groups[0].clone()
    });
}

impl Disk {
    /// Carries out the oldest append that is not synced.
    fn sync_one(&mut self) -> Option<BatchSeq> {
        let (segment, offset, upto, frame) = self.unsynced.pop_front()?;
        let file = self
            .segments
            .entry(segment)
            .or_insert_with(|| vec![0; SEGMENT_BYTES as usize]);
        file[offset as usize..offset as usize + frame.len()].copy_from_slice(&frame);
        Some(upto)
    }

    /// Carries out an effect on snapshots or old entries at once, and gives the answer.
    fn carry_out(&mut self, effect: Effect) -> Option<Event<'static>> {
        match effect {
            Effect::StoreSnapshot {
                group,
                number,
                mut writer,
            } => {
                let mut bytes = Vec::new();
                loop {
                    match writer.progress().expect("an intact base") {
                        Progress::Chunk(chunk) => bytes.extend(chunk),
                        Progress::WantsBase(base) => {
                            writer
                                .feed_base(&self.snapshots[&(group, base)])
                                .expect("an intact base");
                        }
                        Progress::Done => return Some(self.keep(group, number, bytes)),
                    }
                }
            }
            Effect::StoreChunk { .. } if self.withholds_chunks => {}
            Effect::StoreChunk {
                group,
                number,
                chunk,
                is_last,
            } => {
                self.arriving
                    .entry((group, number))
                    .or_default()
                    .extend(chunk);
                if !is_last {
                    return Some(Event::ChunkStored { group, number });
                }
                let bytes = self.arriving.remove(&(group, number))?;
                return Some(self.keep(group, number, bytes));
            }
            Effect::AbandonSnapshot { group, number } => {
                drop(self.arriving.remove(&(group, number)));
            }
            Effect::DropSnapshot { group, number } => drop(self.snapshots.remove(&(group, number))),
            Effect::ReadLog(mut read) => {
                let (segment, offsets) = read.position();
                read.decode(Ok(
                    &self.segments[&segment][offsets.start as usize..offsets.end as usize]
                ));
                return Some(Event::LogRead(read));
            }
            Effect::LoadState(reload) => {
                let (config, recovered) = reload.unpack();
                let snapshots = read_snapshots(self, &config);
                let mut replay = Replay::new(&config, recovered, snapshots);
                self.segments
                    .iter()
                    .for_each(|(segment, bytes)| replay.feed(*segment, bytes));
                let (group, result) = replay.finish_late().pop_first()?;
                return Some(Event::StateLoaded {
                    group,
                    result: Box::new(result),
                });
            }
            other => unreachable!("{other:?}"),
        }
        None
    }

    fn keep(&mut self, group: GroupId, number: u64, bytes: Vec<u8>) -> Event<'static> {
        let result = Ok(bytes.len() as u64);
        self.snapshots.insert((group, number), bytes);
        Event::SnapshotStored {
            group,
            number,
            result,
        }
    }
}

impl Bench {
    pub(crate) fn new() -> Self {
        Self {
            hosts: BTreeMap::new(),
            network: VecDeque::new(),
            cut: Vec::new(),
            loses_hints: false,
            stalled: Vec::new(),
            unready: Vec::new(),
            wall: WALL_START_MS,
            behind: BTreeMap::new(),
            binary_level: LEVEL_MAX,
            snapshot_after: 1 << 20,
            cache: 1 << 20,
            chunk_bytes: kvorum_node::limits::CHUNK_BYTES,
            preferred: None,
            memory: None,
            parallel_units_min: None,
            held_steps: None,
            turn_units: kvorum_node::limits::TURN_UNITS,
            is_patient: false,
            second_shard: None,
            policies: Policies::default(),
            staleness: kvorum_front::Staleness::default(),
            planted: Planted::default(),
            trace: String::new(),
        }
    }

    /// A node that runs.
    pub(crate) fn node(&self, id: NodeId) -> &Node {
        self.hosts[&id].node.as_ref().expect("it runs")
    }

    /// How many snapshot files a node has.
    pub(crate) fn snapshots_of(&self, id: NodeId) -> usize {
        self.hosts[&id].disk.snapshots.len()
    }

    pub(crate) fn make(&mut self, nodes: u64) {
        for id in 1..=nodes {
            let host = Host {
                node: None,
                disk: Disk::default(),
                lives: 0,
                clients: BTreeMap::new(),
                next_conn: 0,
                late: Snapshots::new(),
            };
            self.hosts.insert(NodeId(id), host);
        }
        for id in 1..=nodes {
            self.start(NodeId(id));
        }
        self.settle();
    }

    /// Starts a node from what its disk holds.
    pub(crate) fn start(&mut self, id: NodeId) {
        let nodes = self.hosts.len() as u64;
        let mut config = Config {
            memory_bytes_max: self.memory,
            turn_units: self.turn_units,
            parallel_units_min: self.parallel_units_min,
            level_max: self.binary_level,
            chunk_bytes: self.chunk_bytes,
            policies: self.policies,
            staleness: self.staleness,
            planted: self.planted,
            ..config(id, nodes, self.snapshot_after, self.cache)
        };
        config.groups[0].preferred = self.preferred;
        if let Some(slot) = self.second_shard {
            split_off(&mut config, slot);
        }
        let host = self.hosts.get_mut(&id).expect("a host");
        let mut effects = Vec::new();
        let started = host.lives > 0;
        host.lives += 1;
        let mut recovery = Recovery::new(&config.log, started);
        for (segment, bytes) in &host.disk.segments {
            recovery.feed(*segment, bytes);
        }
        let node = match recovery.finish() {
            Ok(mut recovered) => {
                let mut snapshots = read_snapshots(&host.disk, &config);
                let file_bytes = host.disk.snapshots.values().map(Vec::len).sum::<usize>() as u64;
                let later = leave_for_later(&config, &mut recovered, |_| file_bytes);
                host.late = snapshots
                    .extract_if(.., |group, _| later.groups.contains_key(group))
                    .collect();
                Node::start(config, Some(recovered), snapshots, 1, &mut effects)
            }
            Err(damage) => Node::start_lost(config, &damage.to_string()),
        };
        host.node = Some(node);
        self.carry_out(id, effects);
        self.report_time(id);
        self.turn(id);
    }

    /// The monotonic clock of all nodes at the last tick.
    fn now_us(&self) -> u32 {
        (self.wall - WALL_START_MS) as u32 * 1000
    }

    fn report_time(&mut self, id: NodeId) {
        let behind = self.behind.get(&id).copied().unwrap_or(0);
        let wall = UnixMillis(self.wall - behind);
        self.event(id, Event::Clocks(self.now_us(), wall));
    }

    /// Hands an event in, and ends as many further turns as the node asks for.
    pub(crate) fn event(&mut self, id: NodeId, event: Event<'_>) {
        let mut next = Some(event);
        while let Some(event) = next
            && let Some(node) = self.hosts.get_mut(&id).and_then(|host| host.node.as_mut())
        {
            let mut effects = Vec::new();
            node.step(event, &mut effects);
            let goes_on = |effect: &Effect| match effect {
                Effect::Continue => !self.is_patient,
                other => matches!(other, Effect::Again),
            };
            next = effects.iter().any(goes_on).then_some(Event::EndOfTurn);
            self.carry_out(id, effects);
        }
    }

    fn turn(&mut self, id: NodeId) {
        self.event(id, Event::EndOfTurn);
        if let Some(node) = self.hosts.get(&id).and_then(|host| host.node.as_ref()) {
            node.check();
        }
    }

    fn carry_out(&mut self, id: NodeId, effects: Vec<Effect>) {
        // The disk answers after the other effects, or later frames would overtake those among them.
        let mut answers = Vec::new();
        for effect in effects {
            let host = self.hosts.get_mut(&id).expect("a host");
            match effect {
                Effect::Append {
                    segment,
                    offset,
                    upto,
                    frame,
                } => {
                    host.disk.unsynced.push_back((segment, offset, upto, frame));
                }
                Effect::PrepareSegment { .. } if self.unready.contains(&id) => {}
                Effect::PrepareSegment { segment } => {
                    self.event(id, Event::SegmentReady { segment });
                    self.turn(id);
                }
                Effect::FreeSegment { segment } => {
                    host.disk.segments.remove(&segment);
                }
                Effect::Send { to, link, frame } => self.network.push_back((id, to, link, frame)),
                Effect::Notify { to, frame } => {
                    self.network.push_back((id, to, Link::Bulk, frame));
                }
                Effect::Front(front::Effect::Output(conn)) => self.print_output(id, conn),
                Effect::Front(front::Effect::Close(conn)) => {
                    let name = client_name(host, conn);
                    let _ = writeln!(self.trace, "{name}: closed");
                }
                Effect::RunLongStep(step) if let Some(held) = &mut self.held_steps => {
                    held.push((id, step));
                }
                Effect::RunLongStep(mut step) => {
                    step.run();
                    self.event(id, Event::LongStepEnded(step));
                    self.turn(id);
                }
                Effect::Discard(discarded) => drop(discarded),
                Effect::StoreSnapshot { .. }
                | Effect::StoreChunk { .. }
                | Effect::AbandonSnapshot { .. }
                | Effect::DropSnapshot { .. }
                | Effect::ReadLog(_)
                | Effect::LoadState(_) => answers.extend(host.disk.carry_out(effect)),
                Effect::Managed { token, answer } => {
                    let _ = writeln!(self.trace, "node {id}: request {token}: {answer:?}");
                }
                Effect::Note(note) => {
                    let _ = writeln!(self.trace, "node {id}: {}", note.text);
                }
                Effect::Stop(reason) => {
                    let _ = writeln!(self.trace, "node {id} ends: {reason:?}");
                    host.node = None;
                }
                Effect::Again | Effect::Continue => {}
                Effect::Front(_)
                | Effect::GraphFiles(_)
                | Effect::Peers(_)
                | Effect::KeepEvidence(_)
                | Effect::Scrub(_)
                | Effect::RaiseLevel(_) => {}
            }
        }
        for answer in answers {
            self.event(id, answer);
            self.turn(id);
        }
    }

    fn print_output(&mut self, id: NodeId, conn: ConnId) {
        let host = self.hosts.get_mut(&id).expect("a host");
        let name = client_name(host, conn);
        let Some(output) = host
            .node
            .as_mut()
            .and_then(|node| node.front().output(conn))
        else {
            return;
        };
        let bytes = output.to_vec();
        output.advance(bytes.len());
        let text = String::from_utf8_lossy(&bytes).replace("\r\n", " ");
        let _ = writeln!(self.trace, "{name}: {}", text.trim_end());
    }

    /// Syncs and delivers until nothing moves.
    pub(crate) fn settle(&mut self) {
        for _ in 0..10_000 {
            let synced = self.sync_all();
            let delivered = self.deliver_one();
            if !synced && !delivered {
                return;
            }
        }
        panic!("the nodes do not come to rest");
    }

    fn sync_all(&mut self) -> bool {
        let ids: Vec<NodeId> = self.hosts.keys().copied().collect();
        let mut any = false;
        for id in ids {
            any |= !self.stalled.contains(&id) && self.sync(id);
        }
        any
    }

    fn sync(&mut self, id: NodeId) -> bool {
        let host = self.hosts.get_mut(&id).expect("a host");
        if host.node.is_none() {
            return false;
        }
        let Some(upto) = host.disk.sync_one() else {
            return false;
        };
        self.event(id, Event::Synced { upto });
        self.turn(id);
        true
    }

    fn deliver_one(&mut self) -> bool {
        let has_frame = !self.network.is_empty();
        if let Some(to) = self.hand_in_frame() {
            self.turn(to);
        }
        has_frame
    }

    /// Takes the next frame off the network, and ends no turn. Gives the node that got it, if one did.
    fn hand_in_frame(&mut self) -> Option<NodeId> {
        let (from, to, _, chunks) = self.network.pop_front()?;
        if self.cut.contains(&(from, to)) || self.hosts[&to].node.is_none() {
            return None;
        }
        let mut frame = Bytes::from(chunks.concat()).slice(peer::PREFIX_BYTES..);
        if self.loses_hints {
            let (header, mut messages) = peer::decode(&frame).expect("a frame");
            messages.retain(|message| !matches!(message, PeerMessage::Hint(_)));
            let chunks = peer::encode(&header, &messages);
            frame = Bytes::from(chunks.concat()).slice(peer::PREFIX_BYTES..);
        }
        self.event(to, Event::Peer { from, frame });
        Some(to)
    }

    pub(crate) fn tick(&mut self, count: u64) {
        for _ in 0..count {
            self.wall += 10;
            let ids: Vec<NodeId> = self.hosts.keys().copied().collect();
            for id in ids {
                self.report_time(id);
                self.event(id, Event::Tick);
                self.turn(id);
            }
            self.settle();
        }
    }

    pub(crate) fn send(&mut self, name: &str, id: NodeId, args: &[String]) {
        let host = self.hosts.get_mut(&id).expect("a host");
        let conn = match host.clients.get(name) {
            Some(conn) => *conn,
            None => {
                let conn = ConnId {
                    index: host.next_conn,
                    generation: 0,
                };
                host.next_conn += 1;
                host.clients.insert(name.to_owned(), conn);
                let mode = match name.starts_with("replica-") {
                    true => PortMode::Replica,
                    false if name.starts_with("redis-") => PortMode::Redis,
                    false => PortMode::Primary,
                };
                self.event(
                    id,
                    Event::Front(front::Event::Opened {
                        conn,
                        address: "127.0.0.1:1",
                        local_address: "127.0.0.1:2",
                        mode,
                    }),
                );
                conn
            }
        };
        let mut bytes = Vec::new();
        for line in args {
            bytes.extend_from_slice(line.as_bytes());
            bytes.extend_from_slice(b"\r\n");
        }
        self.event(id, Event::Front(front::Event::Bytes { conn, data: &bytes }));
        self.turn(id);
    }

    /// The process is gone; the disk keeps what was synced, or also the page cache.
    pub(crate) fn stop(&mut self, id: NodeId, keep_unsynced: bool) {
        let host = self.hosts.get_mut(&id).expect("a host");
        host.node = None;
        host.clients.clear();
        host.next_conn = 0;
        while keep_unsynced && host.disk.sync_one().is_some() {}
        host.disk.unsynced.clear();
        self.network
            .retain(|(from, to, ..)| *from != id && *to != id);
    }

    fn status(&mut self) {
        for (id, host) in &self.hosts {
            let Some(node) = &host.node else {
                let _ = writeln!(self.trace, "node {id}: down");
                continue;
            };
            let status = node.status();
            if let Some(lost) = &status.lost {
                let _ = writeln!(self.trace, "node {id}: lost: {lost}");
            }
            for group in &status.groups {
                let _ = writeln!(
                    self.trace,
                    "node {id}: {} in term {}, commit {}, applied {}, last {}, {} keys",
                    group.role, group.term, group.commit, group.applied, group.last, group.keys
                );
            }
        }
    }
}

fn client_name(host: &Host, conn: ConnId) -> String {
    let found = host.clients.iter().find(|(_, own)| **own == conn);
    found.map_or_else(|| conn.to_string(), |(name, _)| name.clone())
}

fn read_snapshots(disk: &Disk, config: &Config) -> Snapshots {
    let mut snapshots = Snapshots::new();
    for ((group, _), bytes) in &disk.snapshots {
        let read = || -> Result<Loaded, String> {
            let mut reader = ChunkReader::new(*group, config.hash_key);
            reader.feed(bytes).map_err(|error| error.to_string())?;
            if let Some(base) = reader.wanted_base() {
                reader
                    .feed_base(&disk.snapshots[&(*group, base)])
                    .map_err(|error| error.to_string())?;
            }
            reader.finish().map_err(|error| error.to_string())
        };
        snapshots.insert(*group, read());
    }
    snapshots
}

/// Nothing is proposed while another one is asked to take over.
#[test]
fn a_dead_node_is_not_asked_to_lead() {
    let mut bench = Bench::new();
    bench.make(3);
    bench.tick(110);
    let (dead, primary) = (NodeId(1), NodeId(2));
    let replicas = (1..=3).map(|node| (ReplicaId(node), NodeId(node)));
    let mut manager = Manager::with_shard(3, replicas.collect());
    manager.apply(kvorum_manager::Command::Transfer {
        group: GROUP,
        to: ReplicaId(dead.get()),
    });
    bench.stop(dead, true);
    bench.tick(20);
    let state = manager.0.into();
    bench.event(primary, Event::Control(Control::Cluster(state)));
    bench.tick(5);
    bench.trace.clear();
    bench.send("client", primary, &["SET k v".to_owned()]);
    bench.settle();
    assert_eq!(bench.trace, "client: +OK\n");
    bench.start(dead);
    bench.tick(30);
    let node = bench.hosts[&dead].node.as_ref().expect("it runs");
    assert!(node.status().groups[0].leading, "it is there again");
}

/// A follower counts its questions anew after a restart, and an answer may be long on its way.
#[test]
fn an_answer_to_an_earlier_life_of_a_follower_is_none() {
    let mut bench = Bench::new();
    bench.make(3);
    bench.tick(110);
    let primary = NodeId(2);
    bench.cut.push((NodeId(1), primary));
    bench.send("replica-c", NodeId(1), &["GET k".to_owned()]);
    bench.settle();
    for (incarnation, reply) in [(0, ""), (2, ""), (1, "replica-c: $-1\n")] {
        let ask = ReplicaRequestId {
            group: GROUP,
            replica: ReplicaId(1),
            incarnation,
            number: 1,
            term: None,
        };
        let message = PeerMessage::ReadIndex(ask, Index(1));
        let frame = peer::encode(
            &PeerHeader {
                level: LEVEL_MAX,
                ..PeerHeader::default()
            },
            &[message],
        )
        .concat();
        let event = Event::Peer {
            from: primary,
            frame: Bytes::from(frame).slice(peer::PREFIX_BYTES..),
        };
        bench.trace.clear();
        bench.event(NodeId(1), event);
        bench.turn(NodeId(1));
        assert_eq!(bench.trace, reply, "life {incarnation}");
    }
}

/// A node of the same cluster whose log has room for more.
#[test]
fn an_entry_that_the_log_has_no_place_for_is_ignored() {
    let mut bench = Bench::new();
    bench.make(3);
    let most = LogOptions::small(SEGMENT_BYTES).entry_bytes_max as usize;
    for (len, taken) in [(most + 1, 0), (most, 1)] {
        let mut builder = EntryBuilder::new();
        let empty = builder.bytes();
        let value = vec![7; len - empty - 3];
        let _: Result<(), ()> = builder.push_command(|out| {
            out.extend_from_slice(&value);
            Ok(())
        });
        let data = builder.seal(Term(1), Index(1), UnixMillis(1), None);
        assert_eq!(data.len(), len);
        let body = Body::Append {
            prev_index: Index::ZERO,
            prev_term: Term::ZERO,
            entries: vec![entry::decode(data).expect("an entry")],
            commit: Index::ZERO,
        };
        let message = PeerMessage::Raft {
            group: GROUP,
            from: ReplicaId(2),
            to: ReplicaId(1),
            message: Message {
                term: Term(1),
                body,
            },
        };
        let frame = peer::encode(
            &PeerHeader {
                level: LEVEL_MAX,
                ..PeerHeader::default()
            },
            &[message],
        )
        .concat();
        let event = Event::Peer {
            from: NodeId(2),
            frame: Bytes::from(frame).slice(peer::PREFIX_BYTES..),
        };
        bench.event(NodeId(1), event);
        bench.turn(NodeId(1));
        let node = bench.hosts[&NodeId(1)].node.as_ref().expect("it runs");
        assert_eq!(node.status().groups[0].last, taken, "{len} bytes");
        node.check();
    }
}

impl Bench {
    /// One node that leads, and what it says of itself.
    fn alone() -> Self {
        let mut bench = Self::new();
        bench.make(1);
        bench.tick(110);
        bench
    }

    fn status_of(&self, id: NodeId) -> kvorum_node::Status {
        let node = self.hosts[&id].node.as_ref().expect("it runs");
        node.status()
    }

    /// Sends these lines and lets everything come to rest; gives what was answered.
    fn ask(&mut self, lines: &[&str]) -> String {
        self.trace.clear();
        let lines: Vec<String> = lines.iter().map(|line| (*line).to_owned()).collect();
        self.send("a", NodeId(1), &lines);
        self.settle();
        std::mem::take(&mut self.trace)
    }
}

/// However many come at once, and whatever each of them takes: a turn does its part.
#[test]
fn many_long_reads_are_spread_over_turns() {
    let mut bench = Bench::alone();
    bench.ask(&["SET {s}a x", "SETRANGE {s}b 1000000 x"]);
    for lines in [
        // In a round, where they wait for each other, and at their places in the log.
        vec!["LCS {s}a {s}b LEN"; 50],
        ["SET {s}a x", "LCS {s}a {s}b LEN"].repeat(50),
    ] {
        let before = bench.status_of(NodeId(1)).counters.turns;
        let answers = bench.ask(&lines);
        assert_eq!(answers.matches(":1").count(), 50, "{answers}");
        let turns = bench.status_of(NodeId(1)).counters.turns - before;
        assert!(turns > 40, "{turns} turns");
    }
}

#[test]
fn what_is_queued_is_not_counted_as_done() {
    let mut bench = Bench::alone();
    let answers = bench.ask(&["MULTI", "SET {t}k 1", "GET {t}k", "EXEC"]);
    assert_eq!(answers, "a: +OK +QUEUED +QUEUED\na: *2 +OK $1 1\n");
    bench.event(NodeId(1), Event::Front(front::Event::Moment(1)));
    let commands = bench.status_of(NodeId(1)).front.commands;
    let names: Vec<&str> = commands.iter().map(|command| command.name).collect();
    assert_eq!(names, ["exec", "multi"]);
}

#[test]
fn a_command_that_waits_is_refused_for_its_slots_before_its_arguments() {
    let mut bench = Bench::alone();
    for (line, error) in [
        ("BLPOP a b soon", "-CROSSSLOT"),
        ("XREADGROUP GROUP g c COUNT x STREAMS a b > >", "-CROSSSLOT"),
        // Redis finds no keys in these.
        ("XREADGROUP GROUP g c SOON STREAMS a b > >", "-ERR"),
        ("XREADGROUP GROUP g c STREAMS a b c > >", "-ERR"),
    ] {
        let reply = bench.ask(&[line]);
        assert!(reply.contains(error), "{line}: {reply}");
    }
}

//! What one seed is about: the size of the cluster, its limits, and which dangers it meets.
//!
//! Every seed leaves most dangers out. A run in which everything fails all the time never gets deep
//! into any one of them: nodes that are always being killed never fill a log, and a full disk hides
//! what a failed sync would have shown.

use std::sync::Arc;
use std::time::Duration;

use kvorum_base::{GroupId, NodeId, Planted, Prng};
use kvorum_cluster::{Address, Addresses};
use kvorum_front::{LinkKeys, PortMode};
use kvorum_node::limits::{LARGE_STATE_BYTES, MEETING_TICKS, MEETINGS_MIN, ROUND_TRIP_BYTES};
use kvorum_node::log::LogOptions;
use kvorum_node::{Config, RangeLimits};

use super::caches::eviction;
use super::drills::Drill;
use super::founding::CLUSTER;
use super::spans::{PHASE_MS, Theme};
use crate::world::ms;

/// The first group of the simulated cluster; often the only one.
pub const GROUP: GroupId = GroupId(1);

/// The port of node 0; a redirect names the node by it.
pub const PORT_BASE: u16 = 7000;

/// How long a node may be silent before its replicas are put elsewhere: not so long that it never happens.
const NODE_DEAD_MS: u64 = 3_000;

/// So low that ranges split, join and move by themselves, and a walk takes many entries.
const RANGE_LIMITS: RangeLimits = RangeLimits {
    bytes_max: 48 << 10,
    busy_per_second: 32,
    quiet_seconds: 3,
    walk_keys: 2,
};

/// A kind of misfortune.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Danger {
    /// Links between nodes are cut: one node off, a split, one direction, a bridge.
    Partition,
    /// The leader is cut off from the other nodes, and not from clients.
    LonelyLeader,
    /// Frames are lost, delayed, mixed up and repeated.
    Weather,
    /// A process stands still, and goes on.
    Pause,
    /// A process is killed; what it wrote stays readable.
    Kill,
    /// One node loses its power.
    PowerCut,
    /// All nodes lose their power at once.
    PowerCutOfAll,
    /// Several leaders in a row are killed soon after they were elected.
    FallingLeaders,
    /// A process is killed, restarts, and soon the power fails.
    KillThenPowerCut,
    /// A bit of the synced log flips.
    FlipLog,
    /// A bit of a snapshot flips.
    FlipSnapshot,
    /// Syncs take long.
    SlowDisk,
    /// A sync does not come back for seconds.
    HangingDisk,
    /// There is no room.
    FullDisk,
    /// A sync fails.
    FailedSync,
    /// A wall clock jumps.
    ClockJump,
    /// An operator hands leadership over.
    Transfer,
    /// An operator asks for a snapshot.
    Snapshot,
    /// An operator restarts a node in good order.
    Shutdown,
    /// A node's directory is emptied.
    Wipe,
    /// Clients' connections break.
    Disconnect,
}

impl Danger {
    /// All of them.
    pub const ALL: &[Self] = &[
        Self::Partition,
        Self::LonelyLeader,
        Self::Weather,
        Self::Pause,
        Self::Kill,
        Self::PowerCut,
        Self::PowerCutOfAll,
        Self::FallingLeaders,
        Self::KillThenPowerCut,
        Self::FlipLog,
        Self::FlipSnapshot,
        Self::SlowDisk,
        Self::HangingDisk,
        Self::FullDisk,
        Self::FailedSync,
        Self::ClockJump,
        Self::Transfer,
        Self::Snapshot,
        Self::Shutdown,
        Self::Wipe,
        Self::Disconnect,
    ];

    /// Whether a cluster of one node can meet it and come back.
    pub(crate) fn suits_one_node(self) -> bool {
        !matches!(
            self,
            Self::Partition
                | Self::LonelyLeader
                | Self::Weather
                | Self::FlipLog
                | Self::FlipSnapshot
                | Self::Wipe
                | Self::Transfer
        )
    }
}

/// What one simulation is about.
#[derive(Clone, Debug)]
pub struct Options {
    /// The seed; everything else follows from it.
    pub seed: u64,
    /// How many nodes the cluster begins with.
    pub nodes: usize,
    /// How many more there are, which hold nothing at first.
    pub spares: usize,
    /// Whether replicas, shards and nodes come and go.
    pub changes: bool,
    /// How many shards it begins with; each has a replica on every node of the beginning.
    pub shards: u64,
    /// Whether a shard manager, if there is anything for it to do, is a group of the nodes. See
    /// [`Options::seats`].
    pub is_seated: bool,
    /// Whether groups begin with only three replicas, each group one node further than the last.
    pub is_ring: bool,
    /// Whether the shard manager balances by load.
    pub balances: bool,
    /// Whether the cluster is made with `--shards auto`.
    pub adds_shards: bool,
    /// Whether the cluster is made by an older program and upgraded meanwhile.
    pub upgrades: bool,
    /// Whether a few requests are enough for slots to be brought together.
    pub is_eager: bool,
    /// Whether the clients whose requests span shards use ordered databases, whose boundaries walk.
    pub is_ordered: bool,
    /// Whether one-Redis clients ask only for the order of each key.
    pub orders_by_key: bool,
    /// Whether there are clients that track keys and cache them.
    pub has_caches: bool,
    /// The bound of a database with local reads; 0 for none.
    pub staleness_ms: u64,
    /// Whether memory is short, and the database of those clients evicts.
    pub evicts: bool,
    /// Whether even single commands are worth a parallel step, which takes up to two milliseconds.
    pub has_threads: bool,
    /// Whether even tiny values stay at their lenders, as remote keys.
    pub has_remote_keys: bool,
    /// How many routers there are.
    pub routers: usize,
    /// The dangers that it meets.
    pub dangers: Vec<Danger>,
    /// If there are any, it meets these in place of a storm.
    pub drills: &'static [Drill],
    /// How long the storm lasts at least.
    pub storm: Duration,
    /// How many operations clients ask for at least.
    pub operations_min: u64,
    /// How many clients there are.
    pub clients: usize,
    /// What the clients whose requests span shards do, phase after phase. Without a theme there are none.
    pub themes: &'static [Theme],
    /// How many things each of them does in a phase.
    pub phase_activities: u64,
    /// The longest pause of a client between two requests.
    pub think_max: Duration,
    /// The longest time between two misfortunes.
    pub calm_max: Duration,
    /// How long a frame between two nodes takes in good weather.
    pub latency: Duration,
    /// Whether the bytes on a link between nodes take exactly as long, and those of clients no time.
    pub is_exact: bool,
    /// The longest time from an event to the turn that takes it in.
    pub turn_delay_max: Duration,
    /// Length of a tick.
    pub tick_ms: u64,
    /// Size of a log segment in bytes.
    pub segment_bytes: u32,
    /// Above this many bytes of segments a node makes room in its log.
    pub log_bytes_target: u64,
    /// After how many bytes of log a snapshot is taken.
    pub snapshot_after: u64,
    /// Whether small states are stored as large ones are: in turns, and as patches.
    pub plays_large: bool,
    /// Whether a long step now and then keeps its shard busy for over a second.
    pub has_slow_steps: bool,
    /// Bytes of entries in one message.
    pub append_bytes: usize,
    /// Bytes of a snapshot in one message.
    pub chunk_bytes: usize,
    /// The longest time that a disk takes for a piece of a snapshot from a primary.
    pub chunk_write_max: Duration,
    /// The longest time that a disk takes to read old entries.
    pub log_read_max: Duration,
    /// Whether the seed is about replicas that catch up beside writers that never stop.
    pub is_healing: bool,
    /// Whether the seed is about workers that wait for queues of all shards.
    pub has_workers: bool,
    /// Whether the first node hears nothing from the shard manager until the calm.
    pub has_deaf_node: bool,
    /// Bytes of entries kept in memory.
    pub log_cache_bytes: u64,
    /// How long a request waits before it is refused or unknown.
    pub deadline_ms: u64,
    /// The longest big value in bytes.
    pub big_value_max: u64,
    /// The bug of every node, in a build for that.
    pub planted: Planted,
}

impl Options {
    /// What this seed is about.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        let mut prng = Prng::new(seed ^ 0x5377_6172_6d00_0001);
        let nodes = *prng.pick(&[1, 3, 3, 3, 3, 3, 3, 5, 5]).expect("a choice");
        let per_mille = prng.range(150, 700);
        let dangers = Danger::ALL
            .iter()
            .copied()
            .filter(|danger| nodes > 1 || danger.suits_one_node())
            .filter(|_| prng.chance(per_mille, 1000))
            .collect();
        let changes = nodes > 1 && draw_changes(seed);
        let is_ordered = seed % 4 == 2;
        let segment_bytes = *prng.pick(&[32 << 10, 64 << 10, 256 << 10]).expect("one");
        Self {
            seed,
            nodes,
            spares: if changes { 3 } else { 0 },
            changes,
            shards: draw_shards(seed),
            is_seated: draw_seated(seed),
            is_ring: false,
            balances: false,
            adds_shards: false,
            upgrades: draw_upgrades(seed),
            is_eager: draw_eager(seed),
            is_ordered,
            orders_by_key: seed % 11 < 2,
            has_caches: false,
            staleness_ms: 0,
            is_exact: false,
            has_threads: seed % 5 < 2,
            has_remote_keys: matches!(seed % 7, 1 | 3 | 5),
            evicts: false,
            routers: draw_routers(seed),
            dangers,
            drills: &[],
            storm: Duration::from_secs(60),
            operations_min: 2_000,
            clients: prng.range(4, 8) as usize,
            themes: if is_ordered {
                Theme::ORDERED
            } else {
                Theme::MIXED
            },
            phase_activities: 8,
            think_max: ms(prng.range(40, 120)),
            calm_max: ms(*prng.pick(&[500, 2_000, 5_000]).expect("one")),
            latency: Duration::from_micros(prng.range(50, 3_000)),
            turn_delay_max: Duration::from_micros(prng.range(1, 400)),
            tick_ms: *prng.pick(&[10, 10, 20, 5]).expect("one"),
            segment_bytes,
            log_bytes_target: 8 * u64::from(segment_bytes),
            snapshot_after: *prng
                .pick(&[u64::from(segment_bytes), 128 << 10, 1 << 20])
                .expect("one"),
            plays_large: true,
            has_slow_steps: true,
            append_bytes: *prng.pick(&[1, 2 << 10, 64 << 10]).expect("one"),
            chunk_bytes: *prng.pick(&[600, 4 << 10, 256 << 10]).expect("one"),
            log_cache_bytes: *prng.pick(&[512, 8 << 10, 64 << 10, 1 << 20]).expect("one"),
            chunk_write_max: ms(3),
            log_read_max: ms(10),
            is_healing: false,
            has_workers: false,
            has_deaf_node: false,
            deadline_ms: prng.range(1_000, 5_000),
            big_value_max: u64::from(segment_bytes) / 24,
            planted: Planted::default(),
        }
    }

    /// How many machines there are.
    #[must_use]
    pub fn machines(&self) -> usize {
        self.nodes + self.spares
    }

    /// Whether a shard manager has anything to do.
    #[must_use]
    pub fn is_managed(&self) -> bool {
        self.balances || self.shards > 1 || self.changes
    }

    /// How many more clients there are, whose requests span shards.
    #[must_use]
    pub fn spanners(&self) -> usize {
        if self.is_managed() && !self.themes.is_empty() {
            4
        } else {
            0
        }
    }

    /// Whether the nodes hold the shard manager's group. If not, its state is kept beside them.
    #[must_use]
    pub fn seats(&self) -> bool {
        self.is_seated && self.is_managed()
    }

    /// Replicas, shards and nodes come and go, if there are nodes for it.
    pub fn make_changes(&mut self) {
        if self.nodes > 1 {
            (self.changes, self.spares) = (true, 3);
        }
    }

    /// The same seed with a short storm in which nearly all requests span shards, so that every misfortune
    /// meets some loan.
    #[must_use]
    pub fn about_loans(self) -> Self {
        Self {
            shards: 2 + self.seed % 3,
            upgrades: false,
            is_ordered: false,
            themes: Theme::MIXED,
            storm: Duration::from_secs(20),
            clients: 1,
            phase_activities: 30,
            calm_max: ms(2_000),
            ..self
        }
    }

    /// The same seed with a short storm in which crowds of clients share flights of reads, and epochs.
    /// Scripts and transactions meet them in every second phase, and older programs take part as they were
    /// drawn.
    #[must_use]
    pub fn about_crowds(self) -> Self {
        Self {
            themes: &[Theme::Crowds, Theme::Appends],
            // Distant nodes have no epochs.
            latency: self.latency / 4,
            upgrades: self.upgrades,
            phase_activities: 10,
            ..self.about_loans()
        }
    }

    /// The same seed with a short storm in which one client takes marks while the others transfer money.
    #[must_use]
    pub fn about_marks(self) -> Self {
        Self {
            themes: &[Theme::Marks],
            ..self.about_loans()
        }
    }

    /// The same seed with a short storm in which clients use documents and Bloom filters.
    #[must_use]
    pub fn about_documents(self) -> Self {
        Self {
            themes: &[Theme::Documents],
            ..self.about_loans()
        }
    }

    /// The same seed with a short storm in which clients search.
    #[must_use]
    pub fn about_search(self) -> Self {
        let mut options = Self {
            themes: &[Theme::Search],
            ..self.about_loans()
        };
        // The other clients count on their keys with deadlines.
        options.clients = usize::from(!options.evicts_documents());
        options
    }

    /// The same seed with a short storm in which most scripts and transactions only read, and primaries fail.
    #[must_use]
    pub fn about_readers(mut self) -> Self {
        for danger in [Danger::LonelyLeader, Danger::Kill] {
            if !self.has(danger) {
                self.dangers.push(danger);
            }
        }
        Self {
            nodes: self.nodes.max(3),
            // The races disturb the readers, so half of the seeds have none.
            themes: match self.seed % 4 {
                0 | 1 => &[Theme::Readers],
                _ => &[Theme::Readers, Theme::Readers, Theme::Races],
            },
            phase_activities: 60,
            ..self.about_loans()
        }
    }

    /// Whether memory is short, and indexed documents with a deadline are evicted.
    pub(super) fn evicts_documents(&self) -> bool {
        self.themes == [Theme::Search] && self.seed % 4 == 3
    }

    /// The same seed with a short storm in which clients use ordered databases.
    #[must_use]
    pub fn about_ranges(self) -> Self {
        Self {
            is_ordered: true,
            themes: Theme::ORDERED,
            phase_activities: 15,
            ..self.about_loans()
        }
    }

    /// The same seed with a short storm in which clients cache what they read.
    #[must_use]
    pub fn about_caches(self) -> Self {
        Self {
            has_caches: true,
            evicts: self.seed.is_multiple_of(4),
            // One shard has no moves, which empty the caches.
            shards: 1 + self.seed % 3,
            routers: self.routers.max(1),
            is_eager: false,
            themes: &[],
            // The keys that cannot be evicted must fit into memory.
            big_value_max: 1_300,
            ..self.about_loans()
        }
    }

    /// The same seed with a short storm in which one database has local reads.
    #[must_use]
    pub fn about_local_reads(self) -> Self {
        Self {
            staleness_ms: [60, 250, 1_000, 250][self.seed as usize % 4],
            routers: 1,
            themes: &[],
            ..self.about_loans()
        }
    }

    /// The same seed with these drills, for clients of a router. Six nodes stand in three zones if one is
    /// lost.
    #[must_use]
    pub fn about_drills(self, drills: &'static [Drill]) -> Self {
        let has_zones = drills.contains(&Drill::LoseZone);
        Self {
            nodes: if has_zones { 6 } else { 3 },
            spares: 0,
            changes: false,
            shards: 3,
            is_seated: has_zones,
            upgrades: false,
            is_eager: false,
            is_ordered: false,
            routers: 1,
            dangers: Vec::new(),
            drills,
            clients: 6,
            themes: &[],
            deadline_ms: 5_000,
            // A follower that takes a snapshot for every few entries has no receipts.
            log_cache_bytes: 1 << 20,
            ..self
        }
    }

    /// The same seed with blocked workers, whom moves and drills must not disturb.
    #[must_use]
    pub fn about_workers(self) -> Self {
        Self {
            has_workers: true,
            ..self.about_drills(&[])
        }
    }

    /// The same seed with small limits, slow snapshots, and writers that never stop.
    #[must_use]
    pub fn about_healing(self) -> Self {
        let changes = self.seed % 4 == 3;
        // Each replica is to come back with its own data.
        let is_harmless = |danger: &Danger| !matches!(danger, Danger::FlipLog | Danger::Wipe);
        Self {
            is_healing: true,
            nodes: 3,
            spares: if changes { 3 } else { 0 },
            changes,
            shards: 1 + self.seed % 4 / 2,
            upgrades: false,
            is_ordered: false,
            dangers: self.dangers.iter().copied().filter(is_harmless).collect(),
            storm: ms(8_000),
            themes: &[],
            chunk_bytes: 600,
            chunk_write_max: ms(40),
            // A read takes a part of a segment. In some seeds the reads are only about as fast as the
            // writers.
            log_read_max: ms(
                u64::from(self.segment_bytes >> 15) * if self.seed % 4 == 1 { 20 } else { 4 }
            ),
            log_cache_bytes: 4 << 10,
            snapshot_after: 128 << 10,
            ..self
        }
    }

    /// The limit on the data of each node.
    fn memory_bytes_max(&self) -> Option<u64> {
        let is_tight = self.is_healing && self.seed.is_multiple_of(4);
        let for_healing = is_tight.then_some(super::healing::MEMORY_BYTES_MAX);
        self.evicts
            .then_some(eviction::MEMORY_BYTES_MAX)
            .or(for_healing)
            .or(self
                .evicts_documents()
                .then_some(super::spans::search::MEMORY_BYTES_MAX))
    }

    /// The zone of a machine.
    pub(super) fn zone_of(&self, machine: usize) -> Option<&'static str> {
        self.drills
            .contains(&Drill::LoseZone)
            .then(|| ["a", "b", "c"][machine / 2])
    }

    /// Whether this danger is met.
    #[must_use]
    pub fn has(&self, danger: Danger) -> bool {
        self.dangers.contains(&danger)
    }

    /// Each replica hands over at another point. That delays elections, which a drill has no time for.
    fn timeout_units(&self, node: usize) -> u64 {
        if self.themes.contains(&Theme::Races) {
            // One race needs a short run, and the other a long one.
            return 200_000;
        }
        match self.seed.is_multiple_of(3) && self.drills.is_empty()
            || self.themes == [Theme::Limits]
            || self.themes == [Theme::Readers] && self.seed.is_multiple_of(2)
        {
            true => [300, 6_000, 40_000][node % 3],
            false => kvorum_node::limits::TIMEOUT_UNITS,
        }
    }

    /// One replica hands all commands to other threads, one some, and one none.
    fn parallel_units_min(&self, node: usize) -> Option<u64> {
        [Some(0), Some(1_000), None][(node + self.seed as usize / 5) % 3]
            .filter(|_| self.has_threads)
    }

    fn log_options(&self, node: usize) -> LogOptions {
        LogOptions {
            salt: node as u64,
            target_bytes: self.log_bytes_target,
            planted: self.planted,
            ..LogOptions::small(self.segment_bytes)
        }
    }

    /// What node `node` (from 0) is told in its life number `life`.
    #[must_use]
    pub fn config(&self, node: usize, life: u64) -> Config {
        // Of nodes that come later one learns later.
        let ids = (1..=self.nodes as u64).map(NodeId).chain([node_id(node)]);
        let (meeting_ticks, meetings_min) = match self.is_eager {
            true => (PHASE_MS / self.tick_ms, 1),
            false => (MEETING_TICKS, MEETINGS_MIN),
        };
        Config {
            node: node_id(node),
            cluster: CLUSTER,
            incarnation: life,
            hash_key: [7; 16],
            members: ids.map(|id| (id, (&addresses_of(id)).into())).collect(),
            groups: self.specs(),
            announces_replicas: true,
            founding: self.seats().then(|| Arc::new(self.plan())),
            known: None,
            buffer_bytes: u64::MAX,
            adds_shards: self.adds_shards,
            balances: self.balances,
            policies: eviction::policies(self),
            staleness: super::local_reads::staleness(self),
            moved: Default::default(),
            node_dead_ticks: NODE_DEAD_MS / self.tick_ms,
            move_bytes_per_tick: None,
            background_bytes_min: kvorum_node::limits::BACKGROUND_BYTES_MIN,
            meeting_ticks,
            meetings_min,
            ranges: RANGE_LIMITS,
            level_max: kvorum_node::LEVEL_MAX,
            password: None,
            links: LINK_KEYS,
            tick_ms: self.tick_ms,
            heartbeat_ticks: (100 / self.tick_ms) as u32,
            election_ticks_min: (500 / self.tick_ms) as u32,
            election_ticks_max: (1000 / self.tick_ms) as u32,
            deadline_ticks: self.deadline_ms / self.tick_ms,
            checkpoint_ticks: 1000 / self.tick_ms,
            timeout_units: self.timeout_units(node),
            round_trip_bytes: match self.has_remote_keys {
                true => 4,
                false => ROUND_TRIP_BYTES,
            },
            parallel_units_min: self.parallel_units_min(node),
            parallel_command_units_min: 0,
            retirement_delay_ticks: 0,
            turn_units: match node {
                // One is slow: it applies an entry over many turns.
                1 => 2_000,
                _ => kvorum_node::limits::TURN_UNITS,
            },
            memory_bytes_max: self.memory_bytes_max(),
            clock_skew_ms_max: 1_000,
            log: self.log_options(node),
            snapshot_after_log_bytes: self.snapshot_after,
            large_state_bytes: match self.plays_large {
                true => self.snapshot_after / 8,
                false => LARGE_STATE_BYTES,
            },
            holds_upgrade: false,
            builds_indexes: true,
            evidence: kvorum_node::format::evidence::Evidence::default(),
            precautions: Arc::default(),
            always_patches: self.plays_large && !self.seed.is_multiple_of(3),
            append_bytes_max: self.append_bytes,
            chunk_bytes: self.chunk_bytes,
            log_cache_bytes: self.log_cache_bytes,
            planted: self.planted,
        }
    }
}

/// Half of the seeds are about one shard: there misfortunes get deepest.
fn draw_shards(seed: u64) -> u64 {
    let mut prng = Prng::new(seed ^ 0x5368_6172_6473_0001);
    *prng.pick(&[1, 1, 1, 2, 2, 3]).expect("a choice")
}

/// In half of the seeds replicas come and go; in the others misfortunes get deepest.
fn draw_changes(seed: u64) -> bool {
    Prng::new(seed ^ 0x4368_616e_6765_0001).chance(1, 2)
}

/// In half of the seeds with a shard manager it is a group like others, with all that this brings; in the
/// others orders are stranger than any plan, since chance gives them.
fn draw_seated(seed: u64) -> bool {
    Prng::new(seed ^ 0x5365_6174_6564_0001).chance(1, 2)
}

/// In half of the seeds two programs share the cluster for a while.
fn draw_upgrades(seed: u64) -> bool {
    Prng::new(seed ^ 0x5570_6772_6164_0001).chance(1, 2)
}

/// In a third of the seeds slots come together; in the others their loans go on.
fn draw_eager(seed: u64) -> bool {
    Prng::new(seed ^ 0x4561_6765_7200_0001).chance(1, 3)
}

/// What nodes prove to each other.
pub(super) const LINK_KEYS: LinkKeys = LinkKeys {
    key: Some([1; 32]),
    other: None,
    salt: [2; 32],
    need_secret: false,
};

/// In half of the seeds there are routers. There most clients use them or the nodes' one-Redis ports.
fn draw_routers(seed: u64) -> usize {
    let mut prng = Prng::new(seed ^ 0x526F_7574_6572_0001);
    *prng.pick(&[0, 0, 1, 2]).expect("a choice")
}

/// The id of node `node`, counted from 0.
#[must_use]
pub fn node_id(node: usize) -> NodeId {
    NodeId(node as u64 + 1)
}

/// The node whose port this is, from 0, and which of its ports it is.
pub(super) fn port_at(address: &str) -> (usize, PortMode) {
    let port = address
        .rsplit(':')
        .next()
        .and_then(|port| port.parse().ok());
    let port: u16 = port.expect("addresses have ports");
    match port - PORT_BASE - 1 {
        node @ 0..50 => (usize::from(node), PortMode::Primary),
        node => (usize::from(node - 50), PortMode::Replica),
    }
}

/// Where a node is reached.
#[must_use]
pub fn addresses_of(node: NodeId) -> Addresses {
    let port = PORT_BASE + node.get() as u16;
    let at = |port| Address {
        host: "127.0.0.1".to_owned(),
        port,
    };
    Addresses {
        client: at(port),
        replica: at(port + 50),
        peer: at(port + 100),
        http: at(port + 200),
        labels: Vec::new(),
    }
}

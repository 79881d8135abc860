//! The parameters of one run: the size of the cluster, its limits, and which faults are injected.
//!
//! Every seed leaves most kinds of fault out. A run in which everything fails all the time never explores any
//! of them deeply: nodes that are always being killed never fill a log, and a full disk hides the effects of
//! a failed fsync.

use std::sync::Arc;
use std::time::Duration;

use kvorum_base::{GroupId, NodeId, Planted, Prng};
use kvorum_front::{LinkKeys, PortMode};
use kvorum_manager::{Address, Addresses};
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

/// A node's client port is this number plus its id, so the port in a `MOVED` reply identifies the node.
pub const PORT_BASE: u16 = 7000;

/// How long a node may be silent before its replicas are replaced. Short, so that it happens in runs.
const NODE_DEAD_MS: u64 = 3_000;

/// Thresholds so low that key ranges split, merge and move between shards during a short run. A split or
/// merge moves only two keys in each log entry.
const RANGE_LIMITS: RangeLimits = RangeLimits {
    bytes_max: 48 << 10,
    busy_per_second: 32,
    quiet_seconds: 3,
    walk_keys: 2,
};

/// A kind of fault that the simulator can inject.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Danger {
    /// A network partition: around one node, in two halves, one-way, or with one node in both halves.
    Partition,
    /// The leader is cut off from the other nodes, and not from clients.
    LonelyLeader,
    /// Messages between nodes are lost, delayed, reordered and duplicated.
    Weather,
    /// A process is paused, and later resumed.
    Pause,
    /// A process is killed. Its unsynced writes survive in the page cache.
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
    SlowDisk,
    /// An fsync blocks for seconds.
    HangingDisk,
    FullDisk,
    FailedSync,
    ClockJump,
    /// An operator transfers a group's leadership.
    Transfer,
    /// An operator asks for a snapshot.
    Snapshot,
    /// An operator restarts a node gracefully.
    Shutdown,
    /// A node's data directory is erased.
    Wipe,
    /// Clients' connections break.
    Disconnect,
}

impl Danger {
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

    /// Returns whether this fault applies to a single-node cluster, and such a cluster can recover from it.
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

#[derive(Clone, Debug)]
pub struct Options {
    /// The random seed, which determines the whole run.
    pub seed: u64,
    /// How many nodes the cluster begins with.
    pub nodes: usize,
    /// The number of spare machines, which can join as nodes later.
    pub spares: usize,
    /// True if replicas, shards and nodes are added and removed during the run.
    pub changes: bool,
    /// The number of initial shards. Each has a replica on every initial node.
    pub shards: u64,
    /// True if the shard manager, when one is needed, runs as a Raft group on the nodes rather than inside
    /// the simulator. See [`Options::seats`].
    pub is_seated: bool,
    /// True if shard n starts with only three replicas, on the nodes n, n + 1 and n + 2.
    pub is_ring: bool,
    /// Whether the shard manager balances by load.
    pub balances: bool,
    /// Whether the cluster is made with `--shards auto`.
    pub adds_shards: bool,
    /// True if the cluster starts with the previous release, and is upgraded during the run.
    pub upgrades: bool,
    /// True if the cluster needs only a few multi-slot requests before it moves their slots into one shard.
    pub is_eager: bool,
    /// True if the cross-shard clients use range-partitioned databases, whose ranges split and merge.
    pub is_ordered: bool,
    /// True if clients send `KVORUM.ORDER KEY`, so that their pipelines are ordered only per key.
    pub orders_by_key: bool,
    /// True if the run has clients that cache values with `CLIENT TRACKING`.
    pub has_caches: bool,
    /// True if clients publish among the faults, and every node and router has subscribers.
    pub has_subscribers: bool,
    /// The staleness bound in milliseconds of a database that allows local reads; 0 for no such database.
    pub staleness_ms: u64,
    /// True if memory is short, and the caching clients' database evicts keys.
    pub evicts: bool,
    /// True if replicas apply even single commands on a background thread, with a delay of up to 2 ms.
    pub has_threads: bool,
    /// The number of front threads of each node and router.
    pub front_threads: usize,
    /// True if a cross-shard request sends its commands to the shard that owns a key even for tiny values.
    /// Normally it fetches such a value from that shard.
    pub has_remote_keys: bool,
    pub routers: usize,
    /// The kinds of fault that are injected in this run.
    pub dangers: Vec<Danger>,
    /// Scripted faults to inject one at a time. If there are any, they replace the random faults.
    pub drills: &'static [Drill],
    /// The minimum duration of the phase in which random faults are injected.
    pub storm: Duration,
    /// The minimum number of requests that clients send before the faults stop.
    pub operations_min: u64,
    pub clients: usize,
    /// The workloads that the cross-shard clients cycle through. If empty, the run has no such clients.
    pub themes: &'static [Theme],
    /// The number of actions that each cross-shard client performs before it switches to the next workload.
    pub phase_activities: u64,
    /// The longest pause of a client between two requests.
    pub think_max: Duration,
    /// The longest time between two injected faults.
    pub calm_max: Duration,
    /// The network delay between two nodes when no fault is active.
    pub latency: Duration,
    /// True if network delays are fixed: exactly `latency` between servers, and zero to clients.
    pub is_exact: bool,
    /// The longest time from an event's arrival at a process to the event-loop iteration that handles it.
    pub turn_delay_max: Duration,
    pub tick_ms: u64,
    pub segment_bytes: u32,
    /// The total size of log segments above which a node frees old ones.
    pub log_bytes_target: u64,
    /// The number of bytes of new log entries after which a replica takes a snapshot.
    pub snapshot_after: u64,
    /// True if small states get the snapshot strategy meant for large ones: the replicas take their snapshots
    /// one at a time and, in most runs, incrementally.
    pub plays_large: bool,
    /// True if a command applied on another thread sometimes blocks its shard for over a second.
    pub has_slow_steps: bool,
    /// The most bytes of entries in one AppendEntries.
    pub append_bytes: usize,
    /// The size of a snapshot chunk.
    pub chunk_bytes: usize,
    /// The longest time that a disk takes to write one chunk of a received snapshot.
    pub chunk_write_max: Duration,
    /// The longest time that a disk takes to read old entries.
    pub log_read_max: Duration,
    /// True if the run tests that replicas catch up while writes never stop.
    pub is_healing: bool,
    /// True if the run tests clients that block on job queues in all shards.
    pub has_workers: bool,
    /// True if the first node gets no updates from the shard manager until the faults stop.
    pub has_deaf_node: bool,
    /// The most bytes of log entries that a node keeps in memory.
    pub log_cache_bytes: u64,
    /// The time after which a node fails a request, as refused or with an unknown outcome.
    pub deadline_ms: u64,
    /// The maximum size in bytes of the workload's large values.
    pub big_value_max: u64,
    /// The bug that is injected into every node to test the checkers, in builds that support it.
    pub planted: Planted,
}

impl Options {
    /// Returns the lowest feature level at which the cluster serves.
    pub(super) fn level_min(&self) -> u32 {
        match self.upgrades {
            true => kvorum_kv::LEVEL_FLOOR,
            false => kvorum_kv::LEVEL_MAX,
        }
    }

    /// Derives random options from `seed`.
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
        let (changes, is_ordered) = (nodes > 1 && draw_changes(seed), seed % 4 == 2);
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
            has_subscribers: seed % 13 < 3,
            staleness_ms: 0,
            is_exact: false,
            has_threads: seed % 5 < 2,
            front_threads: 0,
            has_remote_keys: matches!(seed % 7, 1 | 3 | 5),
            evicts: false,
            routers: draw_routers(seed),
            dangers,
            drills: &[],
            storm: Duration::from_secs(60),
            operations_min: 2_000,
            clients: prng.range(4, 8) as usize,
            themes: match is_ordered {
                true => Theme::ORDERED,
                false => Theme::MIXED,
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

    #[must_use]
    pub fn machines(&self) -> usize {
        self.nodes + self.spares
    }

    /// Returns whether the run needs a shard manager, to move slots or replicas.
    #[must_use]
    pub fn is_managed(&self) -> bool {
        self.balances || self.shards > 1 || self.changes
    }

    /// Returns the number of additional clients that send cross-shard requests.
    #[must_use]
    pub fn spanners(&self) -> usize {
        if self.is_managed() && !self.themes.is_empty() {
            4
        } else {
            0
        }
    }

    /// Returns whether the shard manager runs as a Raft group on the nodes, rather than inside the simulator.
    #[must_use]
    pub fn seats(&self) -> bool {
        self.is_seated && self.is_managed()
    }

    /// Enables adding and removing replicas, shards and nodes, unless the cluster has only one node.
    pub fn make_changes(&mut self) {
        if self.nodes > 1 {
            (self.changes, self.spares) = (true, 3);
        }
    }

    /// Adapts the options for a short run in which nearly all requests span shards, so that every fault
    /// interrupts a cross-shard request.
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

    /// Adapts the options for a short run in which many clients send pipelines at the same moment, so that
    /// their reads and writes are batched together. Every second workload phase has scripts and transactions
    /// too. The seed still decides whether the cluster is upgraded during the run.
    #[must_use]
    pub fn about_crowds(self) -> Self {
        Self {
            themes: &[Theme::Crowds, Theme::Appends],
            // Writes from different nodes are batched together only if the network latency is low.
            latency: self.latency / 4,
            upgrades: self.upgrades,
            phase_activities: 10,
            ..self.about_loans()
        }
    }

    /// Adapts the options for a short run in which one client snapshots all shards during bank transfers.
    #[must_use]
    pub fn about_marks(self) -> Self {
        Self {
            themes: &[Theme::Marks],
            ..self.about_loans()
        }
    }

    /// Adapts the options for a short run in which clients use JSON documents and Bloom filters.
    #[must_use]
    pub fn about_documents(self) -> Self {
        Self {
            themes: &[Theme::Documents],
            ..self.about_loans()
        }
    }

    /// Adapts the options for a short run in which clients use search indexes.
    #[must_use]
    pub fn about_search(self) -> Self {
        let mut options = Self {
            themes: &[Theme::Search],
            ..self.about_loans()
        };
        // Run no ordinary client if keys may be evicted, since it expects keys to live until their TTL.
        options.clients = usize::from(!options.evicts_documents());
        options
    }

    /// Adapts the options for a short run of flushes, counts, listings, searches and large writes.
    #[must_use]
    pub fn about_databases(self) -> Self {
        Self {
            themes: &[Theme::Databases],
            is_ordered: self.seed % 4 == 3,
            ..self.about_loans()
        }
    }

    /// Adapts the options for a short run of mostly read-only scripts and transactions, with failovers.
    #[must_use]
    pub fn about_readers(mut self) -> Self {
        for danger in [Danger::LonelyLeader, Danger::Kill] {
            if !self.has(danger) {
                self.dangers.push(danger);
            }
        }
        Self {
            nodes: self.nodes.max(3),
            // `Races` pauses nodes, which disturbs the `Readers` workload, so half of the runs omit it.
            themes: match self.seed % 4 {
                0 | 1 => &[Theme::Readers],
                _ => &[Theme::Readers, Theme::Readers, Theme::Races],
            },
            phase_activities: 60,
            ..self.about_loans()
        }
    }

    /// Returns whether memory is short in this run, so that indexed documents with a TTL are evicted.
    pub(super) fn evicts_documents(&self) -> bool {
        self.themes == [Theme::Search] && self.seed % 4 == 3
    }

    /// Adapts the options for a short run in which clients use range-partitioned databases.
    #[must_use]
    pub fn about_ranges(self) -> Self {
        Self {
            is_ordered: true,
            themes: Theme::ORDERED,
            phase_activities: 15,
            ..self.about_loans()
        }
    }

    /// Adapts the options for a short run in which clients cache values with `CLIENT TRACKING`.
    #[must_use]
    pub fn about_caches(self) -> Self {
        Self {
            has_caches: true,
            evicts: self.seed.is_multiple_of(4),
            // Slot moves flush the clients' caches, so some runs have only one shard.
            shards: 1 + self.seed % 3,
            routers: self.routers.max(1),
            is_eager: false,
            themes: &[],
            // Keep values small, since the databases without eviction must fit into the memory limit.
            big_value_max: 1_300,
            ..self.about_loans()
        }
    }

    /// Adapts the options for a short run in which one database allows reads with bounded staleness.
    #[must_use]
    pub fn about_local_reads(self) -> Self {
        Self {
            staleness_ms: [60, 250, 1_000, 250][self.seed as usize % 4],
            routers: 1,
            themes: &[],
            ..self.about_loans()
        }
    }

    /// Adapts the options for a run with only these scripted faults, and clients of a router. If one fault
    /// takes down a zone, the cluster has six nodes in three zones.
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
            // Keep enough log that no follower needs a snapshot, which lacks the replies cached for retries.
            log_cache_bytes: 1 << 20,
            ..self
        }
    }

    /// Adapts the options for a run with clients that block on queues, through slot moves and failovers.
    #[must_use]
    pub fn about_workers(self) -> Self {
        Self {
            has_workers: true,
            ..self.about_drills(&[])
        }
    }

    /// Adapts the options for a run with small limits, slow snapshots, and writers that never stop.
    #[must_use]
    pub fn about_healing(self) -> Self {
        let changes = self.seed % 4 == 3;
        // Leave out faults that destroy a log, since each replica must catch up from its own data.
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
            // Larger log segments mean larger reads of old entries, so scale the read time with their size.
            // In a quarter of the runs, make it so long that a lagging follower barely catches up.
            log_read_max: ms(
                u64::from(self.segment_bytes >> 15) * if self.seed % 4 == 1 { 20 } else { 4 }
            ),
            log_cache_bytes: 4 << 10,
            snapshot_after: 128 << 10,
            ..self
        }
    }

    /// Returns the memory limit of each node, if the run has one.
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

    pub(super) fn zone_of(&self, machine: usize) -> Option<&'static str> {
        self.drills
            .contains(&Drill::LoseZone)
            .then(|| ["a", "b", "c"][machine / 2])
    }

    #[must_use]
    pub fn has(&self, danger: Danger) -> bool {
        self.dangers.contains(&danger)
    }

    /// Returns how long, in estimated nanoseconds, a command may run before `node` moves it to another
    /// thread. Some runs lower this limit. Runs with scripted failovers do not, since a low limit delays
    /// elections.
    fn timeout_units(&self, node: usize) -> u64 {
        if self.themes.contains(&Theme::Races) {
            // In the `Races` workload, the slow script must exceed this limit and the fast one must not.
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

    fn scrub_pause_ms(&self) -> u64 {
        match self.has(Danger::FlipLog) || self.has(Danger::FlipSnapshot) {
            true => 500,
            false => kvorum_node::limits::SCRUB_PAUSE_MS,
        }
    }

    /// Returns the least work, in estimated nanoseconds, that a batch of commands must take for `node` to
    /// apply it on another thread in parallel; `None` for never.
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

    /// Returns the configuration of the machine `node` (from 0). `life` counts the starts of its process.
    #[must_use]
    pub fn config(&self, node: usize, life: u64) -> Config {
        // A node starts out knowing the initial nodes and itself. It learns of the others at run time.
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
            level_min: self.level_min(),
            level_stored: kvorum_node::LEVEL_FIRST,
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
            turn_units: turn_units(node),
            memory_bytes_max: self.memory_bytes_max(),
            clock_skew_ms_max: 1_000,
            log: self.log_options(node),
            snapshot_after_log_bytes: self.snapshot_after,
            large_state_bytes: match self.plays_large {
                true => self.snapshot_after / 8,
                false => LARGE_STATE_BYTES,
            },
            scrub_pause_ticks: self.scrub_pause_ms() / self.tick_ms,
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

/// Returns a node's budget for a turn. The second node is slow: it needs many turns to apply one entry.
fn turn_units(node: usize) -> u64 {
    match node {
        1 => 2_000,
        _ => kvorum_node::limits::TURN_UNITS,
    }
}

/// Picks the number of shards. Half of the runs have one, so that all faults hit the same Raft group.
fn draw_shards(seed: u64) -> u64 {
    let mut prng = Prng::new(seed ^ 0x5368_6172_6473_0001);
    *prng.pick(&[1, 1, 1, 2, 2, 3]).expect("a choice")
}

/// Picks whether the run has membership changes. Half of the runs have none, to focus on the faults.
fn draw_changes(seed: u64) -> bool {
    Prng::new(seed ^ 0x4368_616e_6765_0001).chance(1, 2)
}

/// Picks whether the shard manager runs as a real Raft group. In the other half of the runs the simulator
/// plays it, and issues random commands that no real manager would plan.
fn draw_seated(seed: u64) -> bool {
    Prng::new(seed ^ 0x5365_6174_6564_0001).chance(1, 2)
}

/// Picks whether the cluster starts on an older binary and is upgraded. That is so in half of the runs.
fn draw_upgrades(seed: u64) -> bool {
    Prng::new(seed ^ 0x5570_6772_6164_0001).chance(1, 2)
}

/// Picks, in a third of the runs, that slots which are used together get moved into one shard quickly.
fn draw_eager(seed: u64) -> bool {
    Prng::new(seed ^ 0x4561_6765_7200_0001).chance(1, 3)
}

/// The secret with which nodes and routers authenticate their connections to nodes.
pub(super) const LINK_KEYS: LinkKeys = LinkKeys {
    key: Some([1; 32]),
    other: None,
    salt: [2; 32],
    need_secret: false,
};

/// Picks the number of routers (stateless proxies), which is zero in half of the runs.
fn draw_routers(seed: u64) -> usize {
    let mut prng = Prng::new(seed ^ 0x526F_7574_6572_0001);
    *prng.pick(&[0, 0, 1, 2]).expect("a choice")
}

#[must_use]
pub fn node_id(node: usize) -> NodeId {
    NodeId(node as u64 + 1)
}

/// Returns the machine index and the kind of port that a `host:port` address refers to.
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

//! The store: all replicas of one node. Its state is split into the parts below, and a part's methods take
//! the other parts that they use as arguments.
//!
//! | part | owns |
//! |---|---|
//! | [`replicas`] | the replicas, and their look-up by group and by slot |
//! | [`manager`] | requests and reports to the shard manager, its planner, the newest catalog |
//! | [`orders`] | the progress in creating and deleting replicas |
//! | [`memory`] | the memory usage of this node and its neighbours, and who evicts for whom |
//! | [`indexes`] | the share of search indexes in a turn, and their cache files |
//! | [`disk_watch`] | whether the disk hangs or stays full |
//! | [`scrubber`] | the search for damage in the files |
//! | [`hold`] | whether this node holds an upgrade |
//! | [`backend::wait_command`] | pending `WAIT` commands |
//!
//! The store's own methods take an input and call the parts in order: ticks and the operator's commands here,
//! the disk's results in [`storage`], frames in [`messages`] and [`suspension`], and clients' requests in
//! [`backend`].

pub(crate) mod backend;
mod disk_watch;
mod hold;
mod holdings;
mod indexes;
mod manager;
mod memory;
mod messages;
pub(crate) mod orders;
mod ranges;
mod replicas;
mod scrubber;
mod status;
mod storage;
mod suspension;

use std::sync::Arc;

use kvorum_base::{NodeId, ReplicaId, UnixMillis};
use kvorum_front::Front;
use kvorum_manager::{MANAGER, NodeLoad, OrderNumber, Reply, Request};
use kvorum_shard::Summary;

use crate::bugs;
use crate::config::command_bytes_max;
use crate::effect::{Discarded, Effect, Level};
use crate::env::Env;
use crate::event::{Control, CpuTime};
use crate::limits::{ENTRY_BYTES_TARGET, LOAN_RETRY_TICKS, PART_TIMEOUT_TICKS, VALUE_BYTES_MAX};
use crate::log::Durable;
use crate::long_step::ShardStep;
use crate::meter::Activity;
use crate::replica::Replica;
use crate::replica::leader::eviction::Evictor;
use crate::shared::Shared;
use backend::cluster_commands::EncodedMaps;
use backend::wait_command::Waits;
use disk_watch::DiskWatch;
use hold::UpgradeHold;
use indexes::Indexes;
use manager::Manager;
use manager::requests::Who;
use memory::Memory;
use orders::hosting::Hosting;
use orders::recovery::recover_manager;
use ranges::tick_ranges;
use replicas::Replicas;
use scrubber::Scrubber;

/// The time and result of the last snapshot, for `INFO` and `LASTSAVE`.
#[derive(Default, Debug)]
struct LastSnapshot {
    at: UnixMillis,
    /// How many commands were applied before the snapshot.
    commands: u64,
    has_failed: bool,
}

#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) env: Env,
    pub(crate) shared: Shared,
    pub(crate) groups: Replicas,
    pub(crate) manager: Manager,
    pub(crate) hosting: Hosting,
    pub(crate) memory: Memory,
    pub(crate) indexes: Indexes,
    disk_watch: DiskWatch,
    scrubber: Scrubber,
    hold: UpgradeHold,
    pub(crate) waits: Waits,
    pub(crate) maps: EncodedMaps,
    /// The reason why this node is permanently out of service, if it is. Invariant: it then has no replicas.
    pub(crate) lost: Option<String>,
    /// The tick at which the node began to hand over its leaderships in order to shut down.
    pub(crate) stopping: Option<u64>,
    command_bytes_max: usize,
    last_snapshot: LastSnapshot,
    /// The node's CPU and per-slot load, as last measured.
    load: Option<NodeLoad>,
    /// A buffer for the log's durability notices, reused between syncs to avoid allocations.
    durable: Vec<Durable>,
}

impl Store {
    /// Creates the store. `groups` are sorted by id. The shard manager's commands to this node up to number
    /// `finished` have been carried out.
    pub(crate) fn new(
        env: Env,
        shared: Shared,
        groups: Vec<Replica>,
        finished: OrderNumber,
        seed: u64,
    ) -> Self {
        Self {
            command_bytes_max: command_bytes_max(&env.config),
            scrubber: Scrubber::new(&env.config),
            env,
            shared,
            groups: Replicas::new(groups),
            manager: Manager::default(),
            hosting: Hosting::new(finished, seed),
            memory: Memory::new(seed),
            indexes: Indexes::default(),
            disk_watch: DiskWatch::default(),
            hold: UpgradeHold::new(),
            waits: Waits::default(),
            maps: EncodedMaps::default(),
            lost: None,
            stopping: None,
            last_snapshot: LastSnapshot::default(),
            load: None,
            durable: Vec::new(),
        }
    }

    /// Returns whether the node may vote and acknowledge writes: its log is ready, and it has lost no data.
    pub(crate) fn serving(&self) -> bool {
        self.lost.is_none() && self.shared.log.is_started()
    }

    pub(crate) fn peer_reset(&mut self, node: NodeId) {
        self.shared.peers.reset(node);
        if !self.serving() {
            return;
        }
        for group in self.groups.iter_mut() {
            for replica in Vec::from_iter(replicas_on(group, node)) {
                group.raft.link_reset(replica);
            }
        }
    }

    pub(crate) fn end_long_step(&mut self, step: Box<ShardStep>) -> Option<Discarded> {
        match self.groups.by_id_mut(step.group) {
            Some(group) => group.end_long_step(step, &self.env, &mut self.shared),
            None => Some(Discarded::new(step)),
        }
    }

    /// Returns whether requests may be delayed by a slow command on a worker thread, or by a large transfer.
    pub(crate) fn is_busy(&self) -> bool {
        (self.groups.iter()).any(|group| group.executor.pauses_deadlines(self.env.now_tick))
            || (self.shared.large_copy_tick)
                .is_some_and(|tick| self.env.now_tick < tick + LOAN_RETRY_TICKS)
    }

    /// Returns whether a slot move includes a huge value, which blocks the event loop while it is handled.
    pub(crate) fn moves_long_element(&self) -> bool {
        let is_recent = |tick| self.env.now_tick < tick + PART_TIMEOUT_TICKS;
        let mut moves = (self.groups.summaries()).flat_map(|state| state.moves().incoming.values());
        self.shared.schedule.staged_tick.is_some_and(is_recent)
            && moves.any(|into| into.partial.len() > VALUE_BYTES_MAX / 2)
            || (self.groups.iter()).any(|group| group.moves.may_stall(self.env.now_tick))
    }

    pub(crate) fn set_clocks(&mut self, mut now_us: u64, wall: UnixMillis) {
        let env = &mut self.env;
        if env.config.planted.has(bugs::CLOCKS_AGE_BY_TICKS) {
            now_us = env.now_tick * env.config.tick_ms * 1000;
        }
        env.clocks.set_own(now_us, wall);
        #[cfg(any(debug_assertions, feature = "planted"))]
        for state in (self.groups.iter_mut()).filter_map(|group| group.executor.summary_mut()) {
            state.set_local_clock(wall);
        }
    }

    /// Computes the node's load and reports it at once. It does not wait for a tick, because a node under a
    /// CPU quota skips most ticks.
    pub(crate) fn measure(&mut self, time: CpuTime, activity: Activity) {
        let (groups, shared) = (&self.groups, &mut self.shared);
        shared.background.follow_cpu(time);
        let core_percent = (time.capacity_us / 10_000).clamp(5, 100);
        self.env.turn_units = self
            .env
            .config
            .turn_units
            .saturating_mul(core_percent)
            .div_ceil(100);
        shared.meter.end_span(time, activity);
        self.load = shared.meter.load(|id, slot| match slot {
            Some(slot) => groups.by_slot(slot).is_some_and(|group| group.id == id),
            None => id != MANAGER && groups.by_id(id).is_some(),
        });
        if let Some(load) = self.load.clone().filter(|_| self.serving()) {
            (self.manager.reports).send_load(load, &self.env, &mut self.shared.peers);
        }
    }

    pub(crate) fn tick(&mut self, effects: &mut Vec<Effect>) {
        let (groups, env, shared) = (&mut self.groups, &mut self.env, &mut self.shared);
        env.now_tick += 1;
        shared.moving.bandwidth.tick(&env.config);
        shared.background.tick(env.config.tick_ms);
        let moves = groups.summaries().map(|state| Arc::clone(state.moves()));
        shared.moving.decided = moves.collect();
        self.memory.tick(groups, env, shared);
        (shared.compactor).tick(|id| groups.by_id(id).and_then(Replica::summary).is_some());
        env.has_sole_voter = groups.shards().any(Replica::is_sole_voter);
        let share = env.config.buffer_bytes / groups.shards().count().max(1) as u64;
        env.buffer_bytes = share.max(2 * ENTRY_BYTES_TARGET as u64);
        let bytes = groups.logical_bytes();
        env.watch_disk_space(bytes, &mut shared.log, &mut shared.peers, &mut shared.out);
        let received = groups.iter().map(|group| group.snapshots.received_bytes());
        let received: u64 = received.sum();
        let limit = env.config.memory_bytes_max.unwrap_or(u64::MAX);
        env.lacks_room_for_received = received > 0
            && (env.is_memory_exhausted || groups.memory_bytes(&env.config) + received > limit);
        // A node that keeps restarting may never see a full second.
        let frees_early = env.has_just_begun() && shared.log.has_leftovers();
        if env.is_at_full_second() {
            self.retain_logs();
            self.free_log(effects);
            effects.extend((self.shared.peers.witness.take_file()).map(Effect::KeepEvidence));
            for group in self.groups.leaders() {
                group.raft.announce(&mut self.shared.peers);
            }
        } else if frees_early {
            self.free_log(effects);
        }
        self.bar_replicas();
        let is_serving = self.serving();
        let (groups, env, shared) = (&mut self.groups, &mut self.env, &mut self.shared);
        let has_bad_disk = self.disk_watch.tick(groups, env, shared);
        let logged = groups.summaries().map(Summary::clock).max();
        let logged = logged.unwrap_or_default();
        env.watch_fitness(logged, has_bad_disk, &mut shared.peers, &mut shared.out);
        if is_serving {
            self.hosting.carry_out_orders(groups, env, shared);
            for group in groups.iter_mut() {
                group.tick(effects, env, shared);
            }
            tick_ranges(groups, env, &shared.log, &mut shared.peers);
            self.manager.tick(&self.hosting, groups, env, shared);
            effects.extend(self.scrubber.tick(groups, env, &shared.log));
            shared.peers.greet(&env.config, env.now_tick);
        }
    }

    /// Applies the newest users and settings, and passes them to the client-serving code and other nodes.
    pub(crate) fn follow_catalog(&mut self, front: &mut Front) {
        (self.manager.catalogs).share(front, &self.groups, &mut self.env, &mut self.shared);
        self.follow_policies(front);
    }

    /// If the eviction policies have changed, adopts them and resets the eviction state of all replicas.
    pub(crate) fn follow_policies(&mut self, front: &Front) {
        if self.shared.eviction.follow(front, &self.env.config) {
            for group in self.groups.iter_mut() {
                group.evictor = Evictor::default();
                group.count_uses(false, &self.env, &mut self.shared);
            }
        }
    }

    /// Updates whether this node blocks the cluster from enabling new features, so a downgrade stays
    /// possible.
    pub(crate) fn follow_hold(&mut self, front: &Front) {
        let (config, peers) = (&self.env.config, &mut self.shared.peers);
        (self.hold).follow(front.catalog(), &self.groups, config, peers);
    }

    /// Records whether the process is nearly out of memory. If so, drops the in-memory snapshots pinned for
    /// backups and the like, since they keep deleted values in memory.
    pub(crate) fn set_memory_exhausted(&mut self, is_exhausted: bool, effects: &mut Vec<Effect>) {
        self.env.is_memory_exhausted = is_exhausted;
        if is_exhausted {
            let text =
                "this process is nearly out of memory: it drops its views, and refuses new data";
            self.shared.out.note(Level::Warn, None, text.to_owned());
            let states = (self.groups.iter_mut()).flat_map(|group| group.executor.summary_mut());
            effects.extend(
                states.map(|state| Effect::Discard(Discarded::new(state.take_view_contents()))),
            );
        }
    }

    pub(crate) fn control(&mut self, control: &Control) {
        let (groups, env, shared) = (&mut self.groups, &mut self.env, &mut self.shared);
        match control {
            Control::Transfer { group, to } => {
                if let Some(group) = groups.by_id_mut(*group) {
                    let replica = to.and_then(|to| replicas_on(group, to).next());
                    // A refused transfer is harmless. The operator sees the result in the status.
                    let _ = group.raft.transfer(replica);
                }
            }
            Control::Manage { token, request } => {
                let (request, who) = (Request::clone(request), Who::Operator(*token));
                (self.manager.requests).submit(request, who, groups, env, shared);
            }
            Control::RecoverManager { token, term } => {
                let recovered = recover_manager(*term, groups, env, shared);
                let reply = recovered.map_or_else(Reply::Refused, |()| Reply::Done);
                self.manager.requests.answer_operator(*token, reply);
            }
            Control::Pardon => self.pardon(),
            Control::Cluster(cluster) => shared.learn(cluster, env),
            Control::Snapshot { group } => {
                if let Some(group) = groups.by_id_mut(*group) {
                    group.snapshots.want_now();
                }
            }
            Control::Pause(position) => {
                if let Some(group) = groups.by_id_mut(position.group) {
                    group.pause_before(*position, env, shared);
                }
            }
            Control::Resume(position) => {
                if let Some(group) = groups.by_id_mut(position.group) {
                    group.executor.pauses.remove(position);
                }
            }
            Control::Skip(position) => {
                let precautions = Arc::make_mut(&mut env.config.precautions);
                precautions.skipped.insert(*position);
                self.control(&Control::Resume(*position));
            }
            Control::Shutdown => {
                self.stopping.get_or_insert(env.now_tick);
                for group in groups.iter_mut() {
                    group.raft.prepare_to_end(&group.executor);
                }
            }
        }
    }

    /// Starts an event-loop iteration: delivers messages between local groups and refills the work budget.
    pub(crate) fn begin_turn(&mut self) {
        for message in std::mem::take(&mut self.shared.moving.loopback) {
            self.move_message(self.env.config.node, &message);
        }
        for message in std::mem::take(&mut self.shared.peers.loopback) {
            self.loan_message(self.env.config.node, message);
        }
        self.shared.budget.begin_turn(self.env.turn_units);
    }
}

fn replicas_on(group: &Replica, node: NodeId) -> impl Iterator<Item = ReplicaId> {
    let members = group.raft.membership().nodes.iter();
    members.filter_map(move |(replica, on)| (*on == node).then_some(*replica))
}

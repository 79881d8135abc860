//! The store of a node: its replicas, their shared state, and the events of disk, clock and operator.

pub(crate) mod backend;
mod catch_up;
mod eviction;
mod health;
mod hold;
mod holdings;
mod indexes;
mod manager;
mod messages;
mod orders;
mod ranges;
mod slot_table;

use std::sync::Arc;

use kvorum_base::{GroupId, Index, NodeId, Slot, Term, UnixMillis};
use kvorum_cluster::{MANAGER, Reply, Request};
use kvorum_shard::Summary;

use crate::config::command_bytes_max;
use crate::effect::{Discarded, Effect, Level};
use crate::env::Env;
use crate::event::Control;
use crate::format::chunk::Loaded;
use crate::limits::{ENTRY_BYTES_TARGET, LOADING_ROOM_DIVISOR, LOAN_RETRY_TICKS};
use crate::log::{BatchSeq, Durable};
use crate::long_step::LongStep;
use crate::replica::Replica;
use crate::shared::Shared;
use crate::status::{GroupStatus, Status};
use crate::topology::KnownShard;
use backend::cluster_commands::{EncodedMaps, ShardFacts};
use backend::wait_command::Wait;
use holdings::Holdings;
use manager::Manager;
use manager::ask::Who;
use orders::hosting::Hosting;
use slot_table::SlotTable;

/// The last snapshot that was stored.
#[derive(Default, Debug)]
pub(crate) struct LastSnapshot {
    pub(crate) at: UnixMillis,
    /// How many commands were applied before the snapshot.
    pub(crate) commands: u64,
    /// A later attempt has failed.
    pub(crate) has_failed: bool,
}

/// All replicas of one node.
#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) env: Env,
    pub(crate) shared: Shared,
    manager: Manager,
    holdings: Holdings,
    /// Sorted by group id.
    pub(crate) groups: Vec<Replica>,
    pub(crate) slot_table: SlotTable,
    pub(crate) hosting: Hosting,
    /// Seeds the random generators of the replicas.
    pub(crate) seed: u64,
    /// Why this node is out of service for good, if it is.
    pub(crate) lost: Option<String>,
    /// The tick at which the node began to hand over its leaderships in order to shut down.
    pub(crate) stopping: Option<u64>,
    pub(crate) waits: Vec<Wait>,
    pub(crate) maps: EncodedMaps,
    /// HNSW cache files that were read, kept until their shards are back on this thread.
    pub(crate) loaded_graphs: Vec<crate::graph_files::LoadedGraphs>,
    /// When the log batch in flight was handed to the shell, or began to wait for a segment.
    append_since_tick: Option<u64>,
    /// The disk is slow: leaderships are handed over.
    stalled: bool,
    /// Since when writes are refused for lack of disk space.
    full_since_tick: Option<u64>,
    /// Maximum size of one encoded command.
    pub(crate) command_bytes_max: usize,
    pub(crate) last_snapshot: LastSnapshot,
    durable: Vec<Durable>,
    /// The last index that the shard manager's log had at the start, until it is applied. Then zero.
    inherited_index: Index,
}

impl Store {
    pub(crate) fn with_groups(env: Env, shared: Shared, groups: Vec<Replica>) -> Self {
        let command_bytes_max = command_bytes_max(&env.config);
        Self {
            env,
            manager: Manager::default(),
            holdings: Holdings::default(),
            shared,
            groups,
            slot_table: SlotTable::default(),
            hosting: Hosting::default(),
            inherited_index: Index(u64::MAX),
            seed: 0,
            lost: None,
            stopping: None,
            waits: Vec::new(),
            maps: EncodedMaps::default(),
            loaded_graphs: Vec::new(),
            append_since_tick: None,
            stalled: false,
            full_since_tick: None,
            command_bytes_max,
            last_snapshot: LastSnapshot::default(),
            durable: Vec::new(),
        }
    }

    /// Whether the node can make and keep promises: its log has started, and it has lost no data.
    pub(crate) fn serving(&self) -> bool {
        self.lost.is_none() && self.shared.log.is_started()
    }

    pub(crate) fn peer_reset(&mut self, node: NodeId) {
        self.shared.peers.reset(node);
        if !self.serving() {
            return;
        }
        for group in &mut self.groups {
            for replica in Vec::from_iter(replicas_on(group, node)) {
                group.raft.link_reset(replica);
            }
        }
    }

    pub(crate) fn synced(&mut self, upto: BatchSeq, effects: &mut Vec<Effect>) {
        if let Some(since) = self.append_since_tick.take() {
            let (now, tick_ms) = (self.env.now_tick, self.env.config.tick_ms);
            self.env.fitness.synced((now - since) * tick_ms, now);
        }
        if self.stalled {
            self.stalled = false;
            self.set_can_vote(true);
            self.shared
                .out
                .note(Level::Info, None, "the disk answers again".to_owned());
        }
        let mut durable = std::mem::take(&mut self.durable);
        self.shared.log.synced(upto, &mut durable, effects);
        for done in durable.drain(..) {
            match done {
                Durable::Started => {
                    self.shared
                        .out
                        .note(Level::Info, None, "the log is ready".to_owned());
                    self.shared.out.groups_changed = true;
                }
                Durable::Persisted { group, seq } => {
                    if let Some(group) = replica_of(&mut self.groups, group) {
                        group.raft.persisted(seq);
                    }
                }
                Durable::Snapshot { group, number } => {
                    if let Some(group) = replica_of(&mut self.groups, group) {
                        group.snapshots.file_referred(number, effects);
                    }
                }
                Durable::Removed { group } => self.group_removed(group, effects),
                Durable::Orders(upto) => self.hosting.over = upto,
                Durable::Created { .. } => {}
            }
        }
        self.durable = durable;
    }

    pub(crate) fn snapshot_stored(
        &mut self,
        id: GroupId,
        number: u64,
        result: Result<u64, String>,
        effects: &mut Vec<Effect>,
    ) {
        // A patch that is no longer wanted may have lost its base.
        if self
            .group(id)
            .is_some_and(|group| group.snapshots.awaits_file(number))
        {
            self.last_snapshot.has_failed = result.is_err();
        }
        if result.is_ok() {
            self.last_snapshot.commands = self.shared.out.counters.commands_applied;
            let now = self.env.now_tick;
            self.last_snapshot.at = self
                .env
                .clocks
                .of(self.env.config.node, now)
                .unwrap_or_default();
        }
        if let Some(group) = replica_of(&mut self.groups, id) {
            group.snapshot_stored(number, result, effects, &self.env, &mut self.shared);
        } else {
            // The file's replica was deleted meanwhile.
            effects.push(Effect::DropSnapshot { group: id, number });
        }
    }

    pub(crate) fn state_loaded(
        &mut self,
        id: GroupId,
        result: Result<Loaded, String>,
        effects: &mut Vec<Effect>,
    ) {
        match replica_of(&mut self.groups, id) {
            Some(group) => group.state_loaded(result, &self.env, &mut self.shared),
            None => effects.push(Effect::Discard(Discarded::new(result))),
        }
        self.slot_table.update(&self.groups);
    }

    pub(crate) fn end_long_step(&mut self, step: Box<LongStep>) -> Option<Discarded> {
        match replica_of(&mut self.groups, step.group) {
            Some(group) => group.end_long_step(step, &self.env, &mut self.shared),
            None => Some(Discarded::new(step)),
        }
    }

    /// Whether requests may be waiting for a long step here, or for a large value on its way.
    pub(crate) fn is_busy(&self) -> bool {
        (self.groups.iter()).any(|group| group.executor.pauses_deadlines(self.env.now_tick))
            || self
                .shared
                .hauling_tick
                .is_some_and(|tick| self.env.now_tick < tick + LOAN_RETRY_TICKS)
    }

    pub(crate) fn wall(&mut self, wall: UnixMillis) {
        let (node, now_tick) = (self.env.config.node, self.env.now_tick);
        self.env.wall = wall;
        self.env.clocks.heard(node, wall, now_tick);
        #[cfg(any(debug_assertions, feature = "planted"))]
        for state in self
            .groups
            .iter_mut()
            .filter_map(|group| group.executor.summary_mut())
        {
            state.set_local_clock(wall);
        }
    }

    pub(crate) fn tick(&mut self, effects: &mut Vec<Effect>) {
        self.env.now_tick += 1;
        self.shared.moving.bandwidth.tick(&self.env.config);
        self.shared.background.tick(self.env.config.tick_ms);
        let moves = self.summaries().map(|state| Arc::clone(state.moves()));
        self.shared.moving.decided = moves.collect();
        self.tick_eviction();
        let has_sole_voter = self.shards().any(Replica::is_sole_voter);
        self.env.has_sole_voter = has_sole_voter;
        let share = self.env.config.buffer_bytes / self.shards().count().max(1) as u64;
        self.env.buffer_bytes = share.max(2 * ENTRY_BYTES_TARGET as u64);
        let (bytes, shared) = (self.logical_bytes(), &mut self.shared);
        (self.env).watch_disk_space(bytes, &mut shared.log, &mut shared.peers, &mut shared.out);
        self.watch_received_bytes();
        if self.env.is_at_full_second() {
            self.every_second(effects);
        }
        let has_bad_disk = self.watch_disk();
        let logged = self
            .summaries()
            .map(Summary::clock)
            .max()
            .unwrap_or_default();
        (self.env).watch_fitness(
            logged,
            has_bad_disk,
            &mut self.shared.peers,
            &mut self.shared.out,
        );
        if self.serving() {
            self.carry_out_orders();
            for group in &mut self.groups {
                group.tick(effects, &self.env, &mut self.shared);
            }
            self.tick_ranges();
            self.tick_manager();
            self.shared.peers.greet(&self.env.config, self.env.now_tick);
        }
    }

    fn every_second(&mut self, effects: &mut Vec<Effect>) {
        self.retain_logs();
        self.shared.log.free(effects);
        let snapshots_bytes = self
            .groups
            .iter()
            .map(|group| group.snapshots.file_bytes(&group.executor))
            .sum();
        // Handle the blockers before asking for a segment again: a full disk is what makes groups block.
        for blocker in self.shared.log.blockers() {
            let Some(group) = replica_of(&mut self.groups, blocker.group) else {
                continue;
            };
            let carried = group
                .raft
                .live_entries(blocker.first, blocker.last, &group.executor)
                .is_some_and(|entries| self.shared.log.carry(blocker.group, entries));
            if carried {
                self.shared.out.counters.carries += 1;
            } else {
                let (executor, log) = (&group.executor, &self.shared.log);
                group
                    .snapshots
                    .keeps_oldest_segment(snapshots_bytes, executor, &self.env, log);
            }
        }
        self.shared.log.ask_again();

        for group in self.groups.iter().filter(|group| group.leading()) {
            group.raft.announce(&mut self.shared.peers);
        }
    }

    /// Marks the replicas as unfit to lead if the disk has not answered for an election timeout. Their
    /// heartbeats continue, so they would otherwise lead at the disk's pace for ever. A full disk counts too,
    /// since other nodes may have room. Returns whether any replica is unfit.
    fn watch_disk(&mut self) -> bool {
        let now = self.env.now_tick;
        let waited = self.append_since_tick.map_or(0, |since| now - since);
        if !self.stalled
            && waited
                >= u64::from(self.env.config.election_ticks_min)
                    + self.env.grace_ticks_of(self.env.config.node)
        {
            self.stalled = true;
            let text = format!(
                "the disk has not answered for {waited} ticks: this node hands over its primaries"
            );
            self.shared.out.note(Level::Warn, None, text);
            self.set_can_vote(false);
        }
        let full = self.shared.log.is_full();
        self.full_since_tick = full.then(|| self.full_since_tick.unwrap_or(now));
        let long_full = self
            .full_since_tick
            .is_some_and(|since| now - since >= u64::from(self.env.config.election_ticks_max));
        let mut is_any_unfit = false;
        for group in &mut self.groups {
            let has_better = self.env.disk_space.is_long_short()
                && (self.env).has_majority_with_space(&group.raft, &self.shared.peers);
            let is_unfit = self.stalled || long_full || has_better;
            group.raft.candidacy.set_disk_fit(!is_unfit);
            is_any_unfit |= is_unfit;
        }
        is_any_unfit
    }

    fn set_can_vote(&mut self, can: bool) {
        for group in &mut self.groups {
            group.raft.set_can_vote(can);
        }
    }

    pub(crate) fn control(&mut self, control: &Control) {
        match control {
            Control::Transfer { group, to } => {
                if let Some(group) = replica_of(&mut self.groups, *group) {
                    let replica = to.and_then(|to| replicas_on(group, to).next());
                    // A refusal changes nothing; whether it worked shows in the status.
                    let _ = group.raft.transfer(replica);
                }
            }
            Control::Manage { token, request } => {
                self.manage(Request::clone(request), Who::Operator(*token));
            }
            Control::RecoverManager { token, term } => {
                let recovered = self.recover_manager(*term);
                let reply = recovered.map_or_else(Reply::Refused, |()| Reply::Done);
                let asks = &mut self.manager.asks;
                asks.answer_operator(*token, reply);
            }
            Control::Cluster(cluster) => self.shared.learn(cluster, &mut self.env),
            Control::Snapshot { group } => {
                if let Some(group) = replica_of(&mut self.groups, *group) {
                    group.snapshots.want_now();
                }
            }
            Control::Pause(place) => {
                if let Some(group) = replica_of(&mut self.groups, place.group) {
                    group.pause_before(*place, &self.env, &mut self.shared);
                }
            }
            Control::Resume(place) => {
                if let Some(group) = replica_of(&mut self.groups, place.group) {
                    group.executor.pauses.remove(place);
                }
            }
            Control::Skip(place) => {
                std::sync::Arc::make_mut(&mut self.env.config.precautions)
                    .skipped
                    .insert(*place);
                self.control(&Control::Resume(*place));
            }
            Control::Shutdown => {
                self.stopping.get_or_insert(self.env.now_tick);
                for group in &mut self.groups {
                    group.raft.prepare_to_end(&group.executor);
                }
            }
        }
    }

    /// Delivers messages between local groups and refills the turn's work budget.
    pub(crate) fn begin_turn(&mut self) {
        for message in std::mem::take(&mut self.shared.moving.loopback) {
            self.move_message(self.env.config.node, &message);
        }
        for message in std::mem::take(&mut self.shared.peers.loopback) {
            self.loan_message(self.env.config.node, message);
        }
        self.shared.budget.begin_turn(self.env.config.turn_units);
    }

    /// Emits the frames for peers and the log batch gathered so far.
    pub(crate) fn seal(&mut self, effects: &mut Vec<Effect>) {
        let (node, now_tick) = (self.env.config.node, self.env.now_tick);
        let wall = self.env.clocks.of(node, now_tick);
        self.shared.peers.flush(wall, effects);
        let before = effects.len();
        self.shared.log.seal(effects);
        if self.shared.log.waits_for_segment() {
            self.append_since_tick.get_or_insert(self.env.now_tick);
        }
        for effect in &effects[before..] {
            if let Effect::Append { frame, .. } = effect {
                self.shared.out.counters.log_batches += 1;
                self.shared.out.counters.log_bytes += frame.len() as u64;
                self.append_since_tick = Some(self.env.now_tick);
            }
        }
    }

    /// Describes each shard for clients, from the local replica if it has a state and otherwise from hints.
    fn shard_facts(&self) -> Vec<ShardFacts> {
        let here = self.shards().filter(|group| group.executor.has_state());
        let here = here.map(|group| ShardFacts {
            group: group.id,
            slots: Arc::clone(group.served()),
            replicas: group.raft.membership().nodes.clone(),
            primary: group.raft.last_known_primary(),
            primary_known: group.raft.primary().is_some(),
            applied: group.summary().map_or(0, |state| state.applied().get()),
            term: group.raft.term().get(),
        });
        let peers = &self.shared.peers;
        let elsewhere = self.shards_elsewhere().map(|(group, shard)| {
            let term = peers.announced_primary(*group).map(|(term, _)| term);
            let primary = peers.primary_of(*group);
            ShardFacts {
                group: *group,
                slots: Arc::clone(&shard.slots),
                replicas: shard.replicas.clone(),
                primary: primary.or(shard.replicas.values().next().copied()),
                primary_known: primary.is_some(),
                applied: 0,
                term: term.map_or(0, Term::get),
            }
        });
        let mut facts: Vec<_> = here.chain(elsewhere).collect();
        facts.sort_by_key(|shard| shard.group);
        facts
    }

    /// The groups that have keys: all but the shard manager's.
    pub(crate) fn shards(&self) -> impl Iterator<Item = &Replica> {
        self.groups.iter().filter(|group| group.id != MANAGER)
    }

    /// The replicas that lead their groups.
    fn leaders(&self) -> impl Iterator<Item = &Replica> {
        self.groups.iter().filter(|group| group.leading())
    }

    /// The newest known state of the shard manager.
    fn cluster(&self) -> Option<&kvorum_cluster::State> {
        self.env.topology.cluster.as_deref()
    }

    fn summaries(&self) -> impl Iterator<Item = &Summary> {
        self.groups.iter().filter_map(Replica::summary)
    }

    /// The bytes that count against the memory limit. The file of a state that is loading can be several
    /// times its size in memory, so that estimate never makes a node full.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let loaded: u64 = self.summaries().map(Summary::memory_bytes).sum();
        let loading = self
            .groups
            .iter()
            .filter_map(|group| group.executor.loading());
        let all = loaded + loading.map(|loading| loading.bytes).sum::<u64>();
        let limit = self.env.config.memory_bytes_max.unwrap_or(u64::MAX);
        loaded.max(all.min(limit - limit / LOADING_ROOM_DIVISOR))
    }

    /// About the size of snapshots of all replicas.
    pub(crate) fn logical_bytes(&self) -> u64 {
        self.groups
            .iter()
            .map(|group| group.executor.logical_bytes())
            .sum()
    }

    /// The local replica of a group. A node has at most one.
    pub(crate) fn group(&self, id: GroupId) -> Option<&Replica> {
        self.groups.iter().find(|group| group.id == id)
    }

    /// The shards whose state no local replica has, as the shard manager knows them. A new replica that still
    /// waits for the state knows less about its group than a node without a replica.
    fn shards_elsewhere(&self) -> impl Iterator<Item = (&GroupId, &KnownShard)> {
        let has_state = |group: &Replica| group.executor.has_state();
        let known = self.env.topology.shards.iter();
        known.filter(move |(id, _)| !self.group(**id).is_some_and(has_state))
    }

    /// The other node to ask about a shard. Without a known primary, any node with a replica knows more than
    /// this one. But if a local replica still lacks its state, the request waits for a primary.
    fn node_to_ask(&self, group: GroupId) -> Option<NodeId> {
        let own = self.env.config.node;
        let primary = self.shared.peers.primary_of(group);
        let member = || self.env.topology.nodes_of(group).next();
        let node = primary.or_else(|| member().filter(|_| self.group(group).is_none()));
        node.filter(|node| *node != own)
    }

    /// The summary of the local replica that serves a slot.
    fn summary_of(&self, slot: Slot) -> Option<&Summary> {
        self.groups[self.slot_table.group_of(slot)?].summary()
    }

    pub(crate) fn status(&self, front: kvorum_front::Status) -> Status {
        let config = &self.env.config;
        let mut counters = self.shared.out.counters;
        let peers = &self.shared.peers;
        counters.connections_opened = front.clients_opened;
        counters.commands = front.counters.commands;
        counters.input_bytes = front.counters.input_bytes;
        counters.errors = front.errors;
        counters.frames_sent = peers.frames_sent;
        counters.deaf = front.deaf;
        counters.heartbeats_sent = peers.heartbeats_sent;
        let log = &self.shared.log;
        let status_of = |group: &Replica| {
            let status = group.status();
            let homes = status.lent.keys().copied();
            let stuck = homes.filter(|home| !self.env.hears_primary_of(*home, peers));
            GroupStatus {
                log_bytes: log.bytes_since_snapshot(group.id),
                stuck_at: stuck.collect(),
                ..status
            }
        };
        Status {
            node: config.node,
            name: front.run_id.clone(),
            incarnation: log.incarnation(),
            port: front.port,
            front,
            uptime_ms: self.env.now_tick * config.tick_ms,
            lost: self.lost.clone(),
            stopping: self.stopping.is_some(),
            disk_full: self.is_disk_full(),
            disk_free_bytes: self.env.disk_space.free_bytes,
            disk_reserve_bytes: self.env.disk_space.reserve_bytes,
            is_memory_exhausted: self.env.is_memory_exhausted,
            evictable_bytes: self.evictable_bytes(),
            waits_for_room: self.wait_for_room(),
            sickness: self.env.sickness(),
            log_bytes: log.bytes(),
            unsynced_bytes: log.pending_bytes() as u64,
            sync_outstanding_ticks: self
                .append_since_tick
                .map_or(0, |since| self.env.now_tick - since),
            memory_bytes_max: config.memory_bytes_max,
            last_snapshot_ms: self.last_snapshot.at.get(),
            snapshot_failed: self.last_snapshot.has_failed,
            batches: self.shared.out.batches.clone(),
            level_max: config.level_max,
            holds_upgrade: peers.holds_upgrade(),
            peers: peers.status(self.env.now_tick),
            counters,
            moves: self
                .leaders()
                .flat_map(|group| group.moves.status(&group.executor, &self.env))
                .collect(),
            manager: self.group(MANAGER).map(status_of),
            groups: self.shards().map(status_of).collect(),
            ranges: self.env.ranges.notes().cloned().collect(),
        }
    }

    /// Whether the disk takes no more data.
    fn is_disk_full(&self) -> bool {
        let (log, disk_space) = (&self.shared.log, &self.env.disk_space);
        !log.writable() || log.lacks_room() || disk_space.is_short()
    }
}

/// The members of a group that live on a node.
fn replicas_on(group: &Replica, node: NodeId) -> impl Iterator<Item = kvorum_base::ReplicaId> {
    let members = group.raft.membership().nodes.iter();
    members.filter_map(move |(replica, on)| (*on == node).then_some(*replica))
}

fn replica_of(groups: &mut [Replica], id: GroupId) -> Option<&mut Replica> {
    groups.iter_mut().find(|group| group.id == id)
}

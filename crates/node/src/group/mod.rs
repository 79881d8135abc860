//! One group on one node: consensus, keyspace, and the single place where an entry becomes a
//! command.
//!
//! - [`batch`]: writes on their way into the log; [`gathering`]: whether they wait for more;
//! - [`reads`]: reads on their way to a linearizable answer;
//! - [`asking`]: what a follower asks its primary, so that it may answer reads;
//! - [`candidacy`]: whether this replica should lead;
//! - [`propose`]: what a primary appends, and when;
//! - [`apply`]: what every replica does with a committed entry; [`commands`]: with its commands;
//! - [`execution`]: what one of them does to the keyspace;
//! - [`receipts`]: replies that are kept for front ends that may lose them;
//! - [`long_step`]: work that leaves the event loop; [`offload`]: commands that do;
//! - [`checkpoint`]: whether the replicas agree;
//! - [`snapshot`]: storing whole states; [`snapshot_timing`]: when; [`snapshot_files`]: in what form;
//! - [`snapshot_sending`], [`snapshot_receiving`]: whole states from a primary to a follower;
//! - [`cache`]: which entries stay in memory; [`catch_up`]: followers that need older ones;
//! - [`loading`]: a state that comes from the own disk after the start;
//! - [`answering`]: how requests end other than at apply.
//!
//! Everything a group decides, it decides at the end of a turn: events only change consensus or
//! gather requests.

mod answering;
pub(crate) mod apply;
mod asking;
pub(crate) mod batch;
mod cache;
mod candidacy;
mod catch_up;
pub(crate) mod checkpoint;
pub(crate) mod commands;
mod gathering;
mod level;
pub(crate) mod loading;
mod propose;
pub(crate) mod reads;
pub(crate) mod receipts;
pub mod snapshot;
mod snapshot_files;
mod snapshot_receiving;
mod snapshot_sending;
mod snapshot_timing;

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::{Bug, GroupId, Index, NodeId, ReplicaId, SlotSet, Term};
use kvorum_kv::{Keyspace, LEVEL_FIRST};
use kvorum_raft::{self as raft, Entry, Persist, Raft, RoleName};
use kvorum_shard::{Summary, Whole};

use crate::backend::Clients;
use crate::effect::{Discarded, Effect, Level};
use crate::eviction::Evicting;
use crate::format::entry;
use crate::limits::RECEIPT_DEADLINES;
use crate::log::Log;
use crate::moves::driver::Driver;
use crate::peers::Peers;
use crate::ranges::tending::Tending;
use crate::replica::consensus::intake::Intake;
use crate::replica::consensus::retention::Retention;
use crate::replica::executor::Executor;
use crate::replica::leader::catch_up::CatchUps;
use crate::replica::leader::throttle::Throttle;
use crate::replicas::members::Changing;
use crate::shared::Shared;
use crate::status::{Counters, FollowerStatus, GroupStatus};
use crate::transactions::Transactions;
use asking::Asking;
use batch::Batches;
use checkpoint::Checkpoints;
use reads::{By, Reads};
use snapshot::Snapshots;

/// A replica of one group.
///
/// Invariants: `state` is absent exactly while the replica loads it or waits for a snapshot, and then it
/// serves nothing; its applied index is the one that consensus was told.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) id: GroupId,
    pub(crate) replica: ReplicaId,
    /// The slots that it served at its beginning: what is known of it while it has no state.
    slots: Arc<SlotSet>,
    pub(crate) raft: Raft,
    pub(crate) candidacy: candidacy::Candidacy,
    cache: cache::Cache,
    intake: Intake,
    retention: Retention,
    catch_ups: CatchUps,
    throttle: Throttle,
    pub(crate) executor: Executor,
    receipts: receipts::Receipts,
    /// The last entry that came from this node's own disk at the start: applying those is no replication.
    last_recovered: Index,
    pub(crate) batches: Batches,
    pub(crate) refusals: receipts::Refusals,
    pub(crate) reads: Reads,
    /// What it asks its primary while it follows.
    asking: Asking,
    pub(crate) checkpoints: Checkpoints,
    snapshots: Snapshots,
    timing: snapshot_timing::Timing,
    /// What it does for moves while it leads.
    pub(crate) driver: Driver,
    /// What it does for requests over shards.
    pub(crate) transactions: Transactions,
    /// As primary: the loads of its ranges.
    pub(crate) tending: Tending,
    pub(crate) evicting: Evicting,
    /// What it does for orders to change its members while it leads.
    pub(crate) changing: Changing,
    /// Where replicas live that wrote to this one and are no members as far as its log knows: its log may
    /// be behind, or know nothing yet, and they wait for answers.
    strangers: BTreeMap<ReplicaId, NodeId>,
    /// The last node heard to lead, for redirects; never used for a decision.
    pub(crate) primary_hint: Option<NodeId>,
    /// The highest level of its state and of any entry in its log: who cannot apply that is sent neither.
    pub(crate) level: u32,
    /// Where this replica has proposed a higher level last, as primary.
    level_proposed: Option<(Term, Index)>,
    /// Whether there was room when the held requests were last tried: then all of them are let in.
    pub(crate) admits_held: bool,
    /// Not before this tick is it said again that no majority is there.
    pub(crate) next_lost_note_tick: u64,
    /// When a snapshot was last asked of the primary.
    state_wanted_tick: Option<u64>,
    /// For the counters.
    last_recorded: Index,
    last_term: Term,
    /// Reused between turns.
    raft_effects: Vec<raft::Effect>,
}

impl Group {
    pub(crate) fn new(
        id: GroupId,
        slots: Arc<SlotSet>,
        preferred: Option<NodeId>,
        raft: Raft,
        batch_bytes: usize,
    ) -> Self {
        let (last_recorded, last_term) = (raft.last_index(), raft.term());
        let held = raft.entries(raft.base_index().next()..=last_recorded);
        let cached_bytes = held.map(|entry| entry.data.len() as u64).sum();
        let held = raft.entries(raft.base_index().next()..=last_recorded);
        let level = held.filter_map(entry::level).max();
        let level = level.unwrap_or(LEVEL_FIRST);
        Self {
            id,
            replica: raft.id(),
            slots,
            raft,
            candidacy: candidacy::Candidacy::new(preferred),
            cache: cache::Cache::new(cached_bytes),
            intake: Intake::default(),
            retention: Retention::default(),
            catch_ups: CatchUps::default(),
            throttle: Throttle::default(),
            executor: Executor::default(),
            receipts: receipts::Receipts::default(),
            last_recovered: last_recorded,
            batches: Batches::new(batch_bytes),
            refusals: receipts::Refusals::default(),
            reads: Reads::default(),
            asking: Asking::default(),
            checkpoints: Checkpoints::default(),
            snapshots: Snapshots::default(),
            timing: snapshot_timing::Timing::default(),
            driver: Driver::default(),
            transactions: Transactions::default(),
            tending: Tending::default(),
            evicting: Evicting::default(),
            changing: Changing::default(),
            strangers: BTreeMap::new(),
            primary_hint: None,
            level,
            level_proposed: None,
            admits_held: false,
            next_lost_note_tick: 0,
            state_wanted_tick: None,
            raft_effects: Vec::new(),
            last_recorded,
            last_term,
        }
    }

    /// Whether this replica leads and can serve.
    pub(crate) fn leading(&self) -> bool {
        self.raft.is_leader() && self.executor.has_state()
    }

    #[inline]
    pub(crate) fn summary(&self) -> Option<&Summary> {
        self.executor.summary()
    }

    /// The keyspace, if keys can be looked up in it.
    pub(crate) fn keys(&self) -> Option<&Keyspace> {
        self.summary()?.keys()
    }

    pub(crate) fn hides_keys(&self) -> bool {
        self.summary().is_some_and(|state| state.keys().is_none())
    }

    /// The slots that it serves, as far as this replica knows.
    pub(crate) fn served(&self) -> &Arc<SlotSet> {
        self.executor
            .summary()
            .map_or(&self.slots, |state| state.served())
    }

    /// The node of the leader of the present term, if known.
    pub(crate) fn primary(&self) -> Option<NodeId> {
        self.node_of(self.raft.leader()?)
    }

    /// Where a replica lives, as far as known.
    pub(crate) fn node_of(&self, replica: ReplicaId) -> Option<NodeId> {
        let members = &self.raft.membership().nodes;
        let known = members.get(&replica).or(self.strangers.get(&replica));
        known.copied()
    }

    /// A replica on this node wrote to this one. Returns whether that can be.
    pub(crate) fn hears_from(&mut self, replica: ReplicaId, node: NodeId) -> bool {
        /// Others than the newest are not answered; they ask again.
        const STRANGERS_MAX: usize = 16;
        if let Some(lives) = self.raft.membership().nodes.get(&replica) {
            return *lives == node;
        }
        if self.strangers.len() >= STRANGERS_MAX {
            self.strangers.pop_first();
        }
        self.strangers.insert(replica, node);
        true
    }

    pub(crate) fn tick(&mut self, shared: &mut Shared, effects: &mut Vec<Effect>) {
        self.raft.set_grace(shared.election_grace_ticks(&self.raft));
        self.raft.tick();
        self.watch_fitness(shared.now_tick, &shared.config);
        self.watch_majority(shared);
        self.maybe_ask_to_lead(shared);
        self.refuse_overdue(shared);
        self.ask_again(shared);
        self.maybe_give_reads_back(shared);
        self.propose_checkpoint(shared);
        self.drive_orders(shared);
        self.maybe_ask_for_state(shared.now_tick, &shared.config, &mut shared.peers);
        self.throttle.tick(shared.config.tick_ms);
        self.tend_receiving(shared);
        self.tend_state(shared);
        self.send_chunks(shared);
        self.executor.await_whole(false);
        self.send_asked(shared);
        self.maybe_count_snapshot(&mut shared.log, effects);
        self.maybe_store_snapshot(shared, effects);
    }

    /// The work of a tick that needs the keyspace. If that is away, it is done at the return.
    fn tend_state(&mut self, shared: &mut Shared) {
        if self.executor.begin_tick() {
            self.receipts.forget_idle(
                shared
                    .now_tick
                    .saturating_sub(RECEIPT_DEADLINES * shared.deadline_ticks()),
            );
            self.propose_clock(shared);
            self.executor.keep_up(&mut shared.background);
        }
    }

    /// Brings what came in this turn as far as it goes without new events and without touching the state.
    pub(crate) fn agree(&mut self, shared: &mut Shared, effects: &mut Vec<Effect>) {
        self.commit_told();
        loop {
            self.propose_level(shared);
            self.drive_transactions(shared);
            self.propose_due(shared);
            if self.executor.has_expiry_backlog(shared.now_tick)
                && self.raft.applied() == self.raft.commit()
            {
                self.propose_clock(shared);
            }
            self.ask_for_reads(shared);
            if !self.drain_raft(shared, effects) && !self.release_message(shared) {
                break;
            }
        }
    }

    /// Brings what came in this turn as far as it goes without new events.
    pub(crate) fn end_of_turn(
        &mut self,
        shared: &mut Shared,
        clients: &mut Clients,
        effects: &mut Vec<Effect>,
    ) {
        if self.executor.has_missed_tick() {
            self.tend_state(shared);
        }
        loop {
            self.agree(shared, effects);
            if !self.apply_committed(shared, clients) {
                break;
            }
        }
        if self.executor.is_away() {
            return;
        }
        self.count_uses(shared, self.raft.is_leader());
        self.transactions.begin_reads();
        self.run_reads(shared, clients);
        self.count_uses(shared, true);
        self.recall_awaited(shared, &clients.front);
        if self.drive_moves(shared) | self.transactions.end_reads() {
            self.agree(shared, effects);
        }
    }

    /// Carries out what consensus asks for; says whether there was anything.
    fn drain_raft(&mut self, shared: &mut Shared, effects: &mut Vec<Effect>) -> bool {
        let mut raft_effects = std::mem::take(&mut self.raft_effects);
        self.raft.effects(&mut raft_effects);
        let any = !raft_effects.is_empty();
        for effect in raft_effects.drain(..) {
            self.carry_out(effect, shared, effects);
        }
        self.raft_effects = raft_effects;
        any
    }

    fn carry_out(&mut self, effect: raft::Effect, shared: &mut Shared, effects: &mut Vec<Effect>) {
        match effect {
            raft::Effect::Persist { seq, what } => {
                if let Persist::Append(entries) = &what
                    && let Some(level) = entries.iter().filter_map(entry::level).max()
                {
                    self.raise_level(level, effects);
                }
                self.persist(seq, what, &mut shared.log, &mut shared.counters);
            }
            raft::Effect::Send { to, message } => {
                if let Some(node) = self
                    .node_of(to)
                    .filter(|node| self.is_understood(*node, &message, &shared.peers))
                {
                    shared.peers.send(node, self.id, self.replica, to, message);
                }
            }
            raft::Effect::ReadConfirmed { number, index } => {
                let now = shared.now();
                let tell = |node, ask| shared.peers.tell_read_index(node, ask, index);
                self.reads
                    .confirmed((By::Majority, number), index, now, tell);
            }
            raft::Effect::ReadsVoid => self.void_reads(&mut shared.notices),
            raft::Effect::RoleChanged {
                term,
                leader,
                leading,
            } => {
                self.role_changed(term, leader, leading, shared);
            }
            // Requests that waited for the new primary can go on here.
            raft::Effect::TransferFailed { .. } => shared.notices.groups_changed = true,
            raft::Effect::EntriesWanted {
                to,
                after,
                term_max,
            } => {
                self.read_entries(to, (after, term_max), shared, effects);
            }
            raft::Effect::SnapshotWanted { to } => self.begin_sending(to, shared),
            raft::Effect::ChunkWanted { to, snapshot, seq } => {
                self.chunk_wanted(to, snapshot, seq, shared);
            }
            raft::Effect::SnapshotDone { to, snapshot } => {
                let sent = self.snapshots.sent(to, snapshot);
                shared.outbox.later(Effect::Discard(Discarded::new(sent)));
            }
            raft::Effect::StageChunk {
                snapshot,
                seq,
                last,
                data,
                ..
            } => {
                self.stage((snapshot, seq), last, data, shared, effects);
            }
        }
    }

    fn persist(
        &mut self,
        seq: raft::PersistSeq,
        what: Persist,
        log: &mut Log,
        counters: &mut Counters,
    ) {
        let covering = match &what {
            Persist::Reset { .. } => self.snapshots.take_installing(),
            Persist::HardState(_) => 0,
            Persist::Append(entries) => {
                let bytes = entries
                    .iter()
                    .map(|entry| entry.data.len() as u64)
                    .sum::<u64>();
                self.cache.appended(bytes);
                self.snapshots.pile_up(bytes);
                self.throttle.spend(bytes);
                self.count_truncation(entries, counters);
                0
            }
        };
        log.record(self.id, seq, what, covering);
    }

    /// Entries in place of others that no majority had.
    fn count_truncation(&mut self, entries: &[Entry], counters: &mut Counters) {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
            return;
        };
        counters.truncations += u64::from(first.index <= self.last_recorded);
        self.last_recorded = last.index;
    }

    /// Tells the nodes without a replica that this one leads.
    pub(crate) fn announce(&self, peers: &mut Peers) {
        let members: Vec<_> = self.raft.membership().nodes.values().copied().collect();
        peers.announce(self.id, self.raft.term(), &members);
    }

    fn role_changed(
        &mut self,
        term: Term,
        leader: Option<ReplicaId>,
        leading: bool,
        shared: &mut Shared,
    ) {
        let node = leader.and_then(|replica| self.node_of(replica));
        match node {
            Some(primary) => {
                self.primary_hint = node;
                shared.topology.primaries.insert(self.id, primary);
            }
            None => drop(shared.topology.primaries.remove(&self.id)),
        }
        if self.executor.is_loading() {
            // At once, or two that load could hand over to each other.
            self.raft.set_can_campaign(self.stands_in());
        }
        if term > self.last_term {
            self.last_term = term;
            shared.counters.elections += 1;
        }
        if leading {
            self.batches.begin_term();
            self.announce(&mut shared.peers);
            shared.counters.elected += 1;
            self.checkpoints
                .begin_term(shared.now_tick + shared.config.checkpoint_ticks);
        }
        self.forget_driven();
        self.follow_role(shared);
        // Whoever was asked about them leads no more, or is no more asked by this replica.
        self.void_reads(&mut shared.notices);
        self.changing = Changing::default();
        self.intake = Intake::default();
        (self.catch_ups, self.throttle) = Default::default();
        if !leading && shared.config.planted.has(Bug::DeposedRedirects) {
            let pending = self.batches.take_all_pending();
            self.refuse(
                &pending,
                &shared.config,
                &mut shared.notices,
                &mut shared.counters,
            );
        }
        let text = match node {
            Some(node) if leading => format!("leads in term {term} on node {node}"),
            Some(node) => format!("follows node {node} in term {term}"),
            None => format!("has no primary in term {term}"),
        };
        shared.outbox.note(Level::Info, Some(self.id), text);
        shared.notices.groups_changed = true;
    }

    pub(crate) fn status(&self) -> GroupStatus {
        let raft = self.raft.status();
        let state = self.summary();
        let nodes = &self.raft.membership().nodes;
        let followers = raft.peers.iter().map(|peer| FollowerStatus {
            replica: peer.id,
            node: nodes.get(&peer.id).copied().unwrap_or_default(),
            matched: peer.matched.get(),
            silent_ticks: peer.silent_ticks,
            catch_up: self
                .catch_ups
                .status(peer.id, peer.snapshot, self.throttle.is_on()),
        });
        GroupStatus {
            group: self.id,
            replica: self.replica,
            role: if !self.executor.has_state() {
                "waiting"
            } else {
                role_text(raft.role)
            },
            is_loading: self.executor.is_loading(),
            leading: self.leading(),
            primary: self.primary(),
            slots: self.served().runs().collect(),
            level: state.map_or(kvorum_kv::LEVEL_FIRST, Summary::level),
            term: self.raft.term().get(),
            commit: self.raft.commit().get(),
            applied: self
                .executor
                .summary()
                .map_or(0, |state| state.applied().get()),
            last: self.raft.last_index().get(),
            last_term: self
                .raft
                .term_at(self.raft.last_index())
                .map_or(0, Term::get),
            voters: nodes
                .iter()
                .filter(|(replica, _)| self.raft.membership().is_voter(**replica))
                .map(|(_, node)| *node)
                .collect(),
            is_recovered: self.raft.membership().floor > ReplicaId::default(),
            keys: state.map_or(0, |state| state.len()),
            other_databases: state.map_or_else(Vec::new, Summary::other_databases),
            expiring_keys: state.map_or(0, |state| state.expiring_len()),
            logical_bytes: state.map_or(0, |state| state.logical_bytes()),
            lookups: state.map_or((0, 0), |state| state.lookups()),
            sessions: state.map_or(0, |state| state.session_rows()),
            waiting_reads: self.reads.len() as u64,
            waiting_requests: self.transactions.requests.len() as u64,
            lent: self.lent(),
            stuck_at: Vec::new(),
            borrowed: self.borrowed(),
            unproposed_bytes: self.batches.unproposed_bytes() as u64,
            uncommitted_bytes: self.raft.uncommitted_bytes() as u64,
            // The log knows.
            log_bytes: 0,
            state_hash: self.executor.whole().map_or(0, Whole::hash),
            clock_ms: state.map_or(0, |state| state.clock().get()),
            snapshot_running: self.snapshots.is_storing(),
            snapshot_index: self.snapshots.stored_index().get(),
            followers: followers.collect(),
        }
    }
}

fn role_text(role: RoleName) -> &'static str {
    match role {
        RoleName::Follower => "follower",
        RoleName::PreCandidate | RoleName::Candidate => "candidate",
        RoleName::Leader => "leader",
    }
}

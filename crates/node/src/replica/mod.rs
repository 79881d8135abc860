//! A replica: one Raft group's member on one node. Its state is split into the parts below, and a part's
//! methods take the other parts that they use as arguments.
//!
//! | part | owns |
//! |---|---|
//! | [`executor`] | the shard, wherever it is, and the work that waits for another thread |
//! | [`consensus`] | Raft, candidacy, the log's level and its entries in memory |
//! | [`requests`] | batches, reads, receipts, deadlines |
//! | [`snapshots`] | files, transfers, timing, checkpoints |
//! | [`leader`] | the drivers of loans, moves, ranges, eviction, members, catch-up and pauses of writes |
//!
//! The other files of this directory call the parts in order. Events only step Raft or queue requests; the
//! replica proposes, applies and replies at the end of a turn (one iteration of the event loop).

mod apply;
mod catch_up;
mod commands;
pub(crate) mod consensus;
pub(crate) mod executor;
pub(crate) mod leader;
pub(crate) mod loading;
mod pause;
mod propose;
pub(crate) mod requests;
mod serve_reads;
pub(crate) mod snapshots;
pub(crate) mod start;
mod status;

use std::sync::Arc;

use kvorum_base::{GroupId, NodeId, ReplicaId, SlotSet, Term};
use kvorum_front::Front;
use kvorum_kv::Keyspace;
use kvorum_raft::{self as raft, Persist};
use kvorum_shard::Summary;

use crate::bugs;
use crate::clients::{Clients, NoPrimary};
use crate::effect::Effect;
use crate::env::Env;
use crate::eviction::Eviction;
use crate::format::entry;
use crate::format::peer::{ReplicaRequestId, ReplicaRequestKind};
use crate::limits::{INDEX_WAIT_MS_MAX, RECEIPT_DEADLINES};
use crate::replica::executor::Executor;
use crate::replica::leader::catch_up::CatchUps;
use crate::replica::leader::throttle::Throttle;
use crate::shared::Shared;
use consensus::Consensus;
use leader::eviction::Evictor;
use leader::loans::LoanDriver;
use leader::members::MemberDriver;
use leader::moves::MoveDriver;
use leader::ranges::RangeDriver;
use leader::write_pause::WritePause;
use requests::Requests;
use requests::reads::By;
use snapshots::Snapshots;
use snapshots::checkpoints::Checkpoints;

/// One replica of a Raft group. Between event-loop iterations, its shard and its Raft instance have applied
/// the log up to the same index.
#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) id: GroupId,
    pub(crate) replica: ReplicaId,
    /// The group's initial slots, used while the replica has no state.
    slots: Arc<SlotSet>,
    pub(crate) raft: Consensus,
    pub(crate) requests: Requests,
    pub(crate) snapshots: Snapshots,
    pub(crate) executor: Executor,
    checkpoints: Checkpoints,
    catch_ups: CatchUps,
    throttle: Throttle,
    pub(crate) moves: MoveDriver,
    pub(crate) loans: LoanDriver,
    write_pause: WritePause,
    pub(crate) ranges: RangeDriver,
    pub(crate) evictor: Evictor,
    pub(crate) members: MemberDriver,
    /// True if the group accepts all delayed requests, since it was not overloaded when their retry began.
    pub(crate) admits_held: bool,
    /// The last term that this replica has led since the process started.
    led_term: Option<Term>,
    /// A buffer for Raft's effects, reused between event-loop iterations to avoid allocations.
    raft_effects: Vec<raft::Effect>,
}

impl Replica {
    fn new(raft: Consensus, slots: Arc<SlotSet>, batch_bytes: usize) -> Self {
        Self {
            id: raft.group(),
            replica: raft.id(),
            slots,
            requests: Requests::new(batch_bytes),
            snapshots: Snapshots::new(raft.group()),
            raft,
            executor: Executor::default(),
            checkpoints: Checkpoints::default(),
            catch_ups: CatchUps::default(),
            throttle: Throttle::default(),
            moves: MoveDriver::default(),
            loans: LoanDriver::default(),
            write_pause: WritePause::default(),
            ranges: RangeDriver::default(),
            evictor: Evictor::default(),
            members: MemberDriver::default(),
            admits_held: false,
            led_term: None,
            raft_effects: Vec::new(),
        }
    }

    #[inline]
    pub(crate) fn leading(&self) -> bool {
        self.raft.leading(&self.executor)
    }

    pub(crate) fn may_drive(&self) -> bool {
        self.raft.may_drive(&self.executor)
    }

    /// Returns whether the replica may serve clients: its state has reached the floor of feature levels, and
    /// if that has just happened to the data of an older release, a snapshot was written.
    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        self.executor.has_reached_floor() && !self.snapshots.is_owed()
    }

    pub(crate) fn follows(&self, own: NodeId) -> bool {
        self.raft.follows(own, &self.executor)
    }

    #[inline]
    pub(crate) fn summary(&self) -> Option<&Summary> {
        self.executor.summary()
    }

    /// Returns the keyspace, or `None` if it is not loaded or another thread has exclusive use of its keys.
    pub(crate) fn keys(&self) -> Option<&Keyspace> {
        self.summary()?.keys()
    }

    pub(crate) fn hides_keys(&self) -> bool {
        self.summary().is_some_and(|state| state.keys().is_none())
    }

    /// Returns the slots that the group serves, as far as this replica knows.
    pub(crate) fn served(&self) -> &Arc<SlotSet> {
        self.summary().map_or(&self.slots, Summary::served)
    }

    pub(crate) fn evictable_bytes(&self, eviction: &Eviction) -> u64 {
        (self.summary()).map_or(0, |state| self.evictor.evictable_bytes(state, eviction))
    }

    /// Returns whether this replica should not lead yet: its search indexes are still being built.
    pub(crate) fn awaits_indexes(&self, env: &Env) -> bool {
        let awaits = env.now_tick * env.config.tick_ms < INDEX_WAIT_MS_MAX && self.lacks_indexes();
        awaits && !env.config.planted.has(bugs::LEADS_WITHOUT_INDEXES)
    }

    pub(crate) fn lacks_indexes(&self) -> bool {
        self.summary()
            .is_some_and(|state| state.catalog().has_indexes() && !state.index_load().is_built)
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.requests.batches.somebody_waits()
            || !self.requests.reads.is_idle()
            || !self.loans.requests.is_empty()
    }

    pub(crate) fn tick(&mut self, effects: &mut Vec<Effect>, env: &Env, shared: &mut Shared) {
        let is_cold = self.awaits_indexes(env) || self.evictor.awaits_usage(env, &shared.eviction);
        let (raft, executor, requests) = (&mut self.raft, &self.executor, &mut self.requests);
        let (log, peers, out) = (&shared.log, &mut shared.peers, &mut shared.out);
        let grace_ticks = env.election_grace_ticks(raft);
        raft.set_grace(grace_ticks);
        raft.tick();
        raft.watch_fitness(executor, env);
        raft.watch_majority(env, peers, out);
        if !is_cold && raft.wants_to_lead(executor, env) {
            requests.send_request(ReplicaRequestKind::Home, raft, env, peers);
        }
        self.loans.requests.refuse_overdue(env, out);
        if executor.is_stalled(env.now_tick) {
            self.loans.turn_bursts_away(self.id, peers, out);
        }
        requests.refuse_overdue(raft, executor, env, out);
        requests.request_again(raft, env, peers);
        requests.maybe_give_reads_back(raft, executor, env, out);
        self.checkpoints.maybe_propose(raft, executor, env, log);
        self.members.drive_orders(raft, executor, env, log);
        (self.snapshots).maybe_request_state(raft, executor, env, peers);
        self.throttle.tick(env.config.tick_ms);
        if self.snapshots.watch_receiver(raft, env, out) && env.lacks_room_for_received {
            self.maybe_unload(shared);
        }
        self.tick_pause(env, shared);
        if !self.snapshots.is_receiving() && self.executor.paused_at().is_none() {
            self.maybe_reload(env, shared);
        }
        self.tick_state(env, shared);
        self.tick_snapshots(effects, env, shared);
    }

    fn tick_snapshots(&mut self, effects: &mut Vec<Effect>, env: &Env, shared: &mut Shared) {
        (self.snapshots).send_chunks(&mut self.raft, &mut shared.background, &mut shared.out);
        self.executor.await_whole(false);
        for to in self.snapshots.take_postponed() {
            self.send_snapshot(to, env, shared);
        }
        let (raft, executor, snapshots) = (&self.raft, &mut self.executor, &mut self.snapshots);
        let (background, schedule) = (&mut shared.background, &mut shared.schedule);
        snapshots.maybe_count_file(effects, raft, &mut shared.log);
        if snapshots.wants_file(raft, executor, env, &shared.log, background, schedule) {
            snapshots.begin_file(effects, executor, env, schedule);
        }
        if snapshots.is_storing() {
            snapshots.claim_turn(raft, executor, env, &mut shared.peers, background, schedule);
        }
    }

    /// Does the periodic work that needs the keyspace. If a worker thread has the keyspace, the work waits
    /// for it.
    fn tick_state(&mut self, env: &Env, shared: &mut Shared) {
        if self.executor.begin_tick() {
            self.requests.receipts.forget_idle(
                env.now_tick
                    .saturating_sub(RECEIPT_DEADLINES * env.deadline_ticks()),
            );
            self.propose_clock(env, shared);
            self.executor.do_upkeep(&mut shared.background);
            if shared.compactor.current() == Some(self.id)
                && let Some((shard, _)) = self.executor.here()
            {
                (shared.compactor).step(shard.keyspace_mut(), &mut shared.background);
            }
        }
    }

    /// Proposes entries, and emits Raft's log writes and messages, until Raft is idle. Applies nothing.
    pub(crate) fn drive_raft(
        &mut self,
        front: &Front,
        effects: &mut Vec<Effect>,
        env: &Env,
        shared: &mut Shared,
    ) {
        self.requests.commit_to_read_index(&mut self.raft);
        loop {
            self.raft
                .propose_level(&self.executor, env, &shared.log, &mut shared.peers);
            self.drive_loans(env, shared);
            self.propose_due(front, env, shared);
            if self.executor.has_expiry_backlog(env.now_tick)
                && self.raft.applied() == self.raft.commit()
            {
                self.propose_clock(env, shared);
            }
            let (peers, out) = (&mut shared.peers, &mut shared.out);
            self.requests
                .start_read_round(&mut self.raft, &self.executor, env, peers, out);
            if self.drain_raft(effects, env, shared) {
                continue;
            }
            let pressure = (!self.raft.intake().is_empty()).then(|| self.pressure(env, shared));
            if !pressure
                .is_some_and(|pressure| self.raft.release_message(pressure, env, &shared.log))
            {
                break;
            }
        }
    }

    /// Drives Raft, applies entries and runs reads, as far as possible without new events.
    pub(crate) fn end_of_turn(
        &mut self,
        clients: &mut Clients,
        effects: &mut Vec<Effect>,
        env: &Env,
        shared: &mut Shared,
    ) {
        let has_speculations = std::mem::take(&mut self.requests.has_speculations);
        if self.requests.units_before_local_reads.take().is_some() || has_speculations {
            self.count_uses(true, env, shared);
        }
        if self.executor.has_missed_tick() {
            self.tick_state(env, shared);
        }
        loop {
            self.drive_raft(&clients.front, effects, env, shared);
            if !self.apply_committed(clients, env, shared) {
                break;
            }
        }
        if self.executor.is_away() {
            return;
        }
        self.count_uses(self.raft.is_leader(), env, shared);
        self.loans.begin_reads();
        self.run_reads(clients, env, shared);
        self.count_uses(true, env, shared);
        self.recall_awaited(&clients.front, env, shared);
        // A deferred return of lent keys may wake a blocked client (`BLPOP`), so propose it now.
        let hurries = clients.front.has_waiters() && self.requests.batches.hurry();
        if self.mover(env, shared).drive_moves() | self.loans.end_reads() | hurries {
            self.drive_raft(&clients.front, effects, env, shared);
        }
        if !self.write_pause.is_idle() {
            let delay_us = (self.write_pause).end_turn(&self.requests.batches, &self.loans, env);
            shared.out.counters.write_pause_us += delay_us;
        }
    }

    pub(crate) fn count_uses(&mut self, counts_reads: bool, env: &Env, shared: &mut Shared) {
        let (peers, eviction) = (&mut shared.peers, &mut shared.eviction);
        let (raft, executor) = (&self.raft, &mut self.executor);
        self.evictor
            .count_uses(counts_reads, raft, executor, env, peers, eviction);
    }

    fn drain_raft(&mut self, effects: &mut Vec<Effect>, env: &Env, shared: &mut Shared) -> bool {
        let mut raft_effects = std::mem::take(&mut self.raft_effects);
        self.raft.effects(&mut raft_effects);
        let any = !raft_effects.is_empty();
        for effect in raft_effects.drain(..) {
            self.carry_out(effect, effects, env, shared);
        }
        self.raft_effects = raft_effects;
        any
    }

    fn carry_out(
        &mut self,
        effect: raft::Effect,
        effects: &mut Vec<Effect>,
        env: &Env,
        shared: &mut Shared,
    ) {
        match effect {
            raft::Effect::Persist { seq, what } => {
                if matches!(what, raft::Persist::HardState(state) if state.vote.is_some()) {
                    shared.peers.witness.note_vote(self.id, self.raft.nodes());
                }
                effects.extend(self.persist(seq, what, shared));
            }
            raft::Effect::Send { to, message } => {
                if let Some(node) = self.raft.node_of(to)
                    && !self.raft.candidacy.is_barred()
                    && self.raft.is_understood(node, &message, &shared.peers)
                {
                    shared.peers.send(node, self.id, self.replica, to, message);
                }
            }
            raft::Effect::ReadConfirmed { number, index } => {
                let tell = |node, ask| shared.peers.send_read_index(node, ask, index);
                self.requests
                    .reads
                    .confirmed(By::Majority, number, index, env.now(), tell);
            }
            raft::Effect::ReadsVoid => self.requests.void_reads(&mut shared.out),
            raft::Effect::RoleChanged {
                term,
                leader,
                leading,
            } => {
                self.role_changed(term, leader, leading, env, shared);
            }
            // Requests that were delayed for the leadership transfer can be retried here.
            raft::Effect::TransferFailed { .. } => shared.out.groups_changed = true,
            raft::Effect::EntriesWanted {
                to,
                after,
                term_max,
            } => effects.extend(self.read_entries(to, after, term_max, env, shared)),
            raft::Effect::SnapshotWanted { to } => self.send_snapshot(to, env, shared),
            raft::Effect::ChunkWanted { to, snapshot, seq } => {
                let (background, out) = (&mut shared.background, &mut shared.out);
                self.snapshots
                    .chunk_wanted(to, snapshot, seq, &mut self.raft, background, out);
            }
            raft::Effect::SnapshotDone { to, snapshot } => {
                shared.out.discard(self.snapshots.sent(to, snapshot));
            }
            raft::Effect::StageChunk(chunk) => self.stage(chunk, effects, env, shared),
        }
    }

    /// Queues a record for the log. If the record raises the feature level (the version of the commands and
    /// formats in use), returns the effect that must persist the new level first.
    fn persist(
        &mut self,
        seq: raft::PersistSeq,
        what: Persist,
        shared: &mut Shared,
    ) -> Option<Effect> {
        let mut level = None;
        let covering = match &what {
            Persist::Reset { .. } => self.snapshots.take_installing(),
            Persist::HardState(_) => 0,
            Persist::Append(entries) => {
                let bytes = self.raft.count_appended(entries, &mut shared.out);
                self.snapshots.pile_up(bytes);
                self.throttle.spend(bytes);
                level = entries.iter().filter_map(entry::level).max();
                0
            }
        };
        shared.log.record(self.id, seq, what, covering);
        self.raft.raise_level(level?)
    }

    fn role_changed(
        &mut self,
        term: Term,
        leader: Option<ReplicaId>,
        leading: bool,
        env: &Env,
        shared: &mut Shared,
    ) {
        let (peers, out) = (&mut shared.peers, &mut shared.out);
        self.raft
            .note_role(term, leader, leading, &self.executor, peers, out);
        if leading {
            self.requests.batches.begin_term();
            self.checkpoints
                .begin_term(env.now_tick + env.config.checkpoint_ticks);
        }
        self.moves.reset(&mut self.executor);
        self.loans
            .follow_role(&self.raft, &self.executor, env, &mut shared.out);
        // Reads that awaited ReadIndex depended on the previous leader, so they are routed anew.
        self.requests.void_reads(&mut shared.out);
        self.members = MemberDriver::default();
        (self.catch_ups, self.throttle) = Default::default();
        if !leading && env.config.planted.has(bugs::DEPOSED_REDIRECTS) {
            let pending = self.requests.batches.take_all_pending();
            self.raft
                .redirect(&pending, NoPrimary::ComeBack, env, &mut shared.out);
        }
    }

    /// Handles a follower's request for a read index or for the leadership. A replica that is not the primary
    /// sends no reply: the follower will learn of the new primary and retry there.
    pub(crate) fn serve_follower(
        &mut self,
        from: NodeId,
        ask: ReplicaRequestId,
        kind: ReplicaRequestKind,
        env: &Env,
        shared: &mut Shared,
    ) {
        if !self.leading() {
            if matches!(kind, ReplicaRequestKind::Home) {
                self.raft.pass_on(Some(ask.replica), &self.executor);
            }
            return;
        }
        match kind {
            ReplicaRequestKind::ReadIndex => match ask.term {
                // Ignore a request from another term: the follower may have another entry at the read index.
                Some(term) if term != self.raft.term() => {}
                Some(term) if let Some(index) = self.raft.read_index_for(ask.replica, term) => {
                    shared.peers.send_read_index(from, ask, index);
                }
                _ => self.requests.reads.push_request(from, ask, env.now_tick),
            },
            ReplicaRequestKind::Home => self.serve_homecoming(ask.replica, env),
            ReplicaRequestKind::Leadership => {
                // A refused transfer is harmless. The operator sees the result in the status.
                let _ = self.raft.transfer(Some(ask.replica));
            }
        }
    }

    /// Handles a request for the leadership from the replica that is configured as the preferred leader.
    fn serve_homecoming(&mut self, replica: ReplicaId, env: &Env) {
        // Wait for slot moves and snapshot transfers, which a change of leader would restart.
        let is_free =
            self.moves.is_idle() && !self.snapshots.is_sending() && !self.raft.transferring();
        if is_free && self.raft.can_take_over(replica, env) {
            // A refused transfer is harmless: the preferred replica repeats its request.
            let _ = self.raft.transfer(Some(replica));
        }
    }

    /// Fails all waiting writes: proposed ones with an unknown outcome, the others as certainly not done.
    pub(crate) fn give_up_writes(&mut self, no_primary: NoPrimary, env: &Env, shared: &mut Shared) {
        self.loans
            .refuse_waiting(&self.raft, no_primary, env, &mut shared.out);
        let unknown = self.requests.batches.take_all_pending();
        self.requests.answer_unknown(&unknown, &mut shared.out);
        self.requests
            .refuse_unproposed(&self.raft, no_primary, env, &mut shared.out);
    }

    /// Answers or redirects all waiting clients before the replica is deleted.
    pub(crate) fn dismiss(&mut self, env: &Env, shared: &mut Shared) {
        self.give_up_writes(NoPrimary::ComeBack, env, shared);
        self.requests.give_up_reads(&mut shared.out);
        shared.peers.local_primaries.remove(&self.id);
        shared.out.groups_changed = true;
    }
}

//! What every replica does with a committed entry.
//!
//! Apply is deterministic and cannot fail: it sees the entry and the state and nothing else, and a
//! refusal is a reply like any other. The replica at which the commands were proposed also answers its
//! clients; the others compute the same replies, and keep those that have an id as receipts.

use std::ops::Deref;
use std::sync::Arc;

use kvorum_base::crc::crc32c;
use kvorum_base::{Bug, Index, Slot, Term};
use kvorum_cluster::{MANAGER, Request};
use kvorum_front::Front;
use kvorum_kv::{Keyspace, Spec};
use kvorum_raft::{Entry, Membership, Payload};
use kvorum_resp::Args;
use kvorum_shard::moves::Moves;
use kvorum_shard::{Taken, members_of};

use super::Group;
use super::commands::run_commands;
use super::receipts::Receipts;
use crate::backend::Clients;
use crate::format::entry::{self, Content, put_taken};
use crate::format::moves::{MoveEntry, put_moves};
use crate::limits::{ENTRY_UNITS, ENTRY_UNITS_PER_BYTE};
use crate::shared::Shared;

/// The replicated state of a group at one applied index. Everything in it is in every snapshot.
///
/// What apply does depends on the level that the keyspace carries and never on the version of the
/// program, so that a group whose replicas run two versions stays one state.
///
/// An entry may have more commands than a turn has time for, and goes on in the next. What is read
/// meanwhile is true: each command is a step of its own, and committed. But such a state has no index. So
/// whatever compares, keeps or sends a state under one takes it from [`State::whole`].
#[derive(Debug)]
pub(crate) struct State {
    pub(crate) keyspace: Keyspace,
    /// The last entry applied.
    pub(crate) applied: Index,
    /// Its term.
    pub(crate) applied_term: Term,
    /// The members as of the applied index, not as of the end of the log.
    pub(crate) membership: Arc<Membership>,
    /// The order to change the members that was taken or refused last.
    pub(crate) taken: Taken,
    /// What was decided about moves of slots.
    pub(crate) moves: Arc<Moves>,
    /// The shard manager, in its own group.
    pub(crate) manager: Option<Arc<kvorum_cluster::State>>,
    /// Up to which place the commands of the next entry are in the keyspace already, or zero: there was no
    /// time for more in one turn.
    pub(crate) begun: usize,
    pub(crate) long_steps: super::long_step::LongSteps,
    pub(crate) receipts: Receipts,
}

/// A state that is exactly that of its applied index.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Whole<'a>(&'a State);

impl State {
    /// The slot of a request's keys, if it is not served here (any more): then it must not be run.
    pub(crate) fn slot_not_served(&self, spec: &Spec, args: Args<'_>) -> Option<Slot> {
        if !self.moves.has_sealed && self.keyspace.ordered() == 0 {
            return None;
        }
        let is_elsewhere = |slot: &Slot| !self.keyspace.served().contains(*slot);
        let swept = kvorum_kv::swept_slots(spec, args).and_then(Result::ok);
        let swept = swept.and_then(|slots| slots.iter().find(is_elsewhere));
        let mut slots = kvorum_kv::keys_of(spec, args).map(|name| self.keyspace.slot_of(name));
        swept.or_else(|| slots.find(is_elsewhere))
    }

    /// The state as of its applied index; `None` while the next entry is applied in parts, and while the
    /// state is away.
    pub(crate) fn whole(&self) -> Option<Whole<'_>> {
        (self.begun == 0 && !self.long_steps.is_away()).then_some(Whole(self))
    }
}

impl Deref for Whole<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        self.0
    }
}

impl Whole<'_> {
    /// The hash of all of it, to be compared with that of other replicas.
    pub(crate) fn hash(self) -> u64 {
        let mut moves = Vec::new();
        put_moves(&mut moves, &self.moves);
        put_taken(&mut moves, self.taken);
        let moves = u64::from(crc32c(&moves)) << 32;
        let manager = self.manager.as_ref().map_or(0, |manager| manager.hash());
        self.keyspace
            .state_hash()
            .wrapping_add(moves)
            .wrapping_add(manager)
    }
}

/// How far a replica is with what is committed.
#[derive(Default, Debug)]
pub(crate) struct Progress {
    /// When it last applied an entry, or a part of one.
    applied_tick: u64,
    /// The last entry that came from this node's own disk at the start: applying those is no replication.
    last_recovered: Index,
    /// Somebody needs the state as of an index, and it was between two: until the next tick no entry is
    /// begun.
    awaits_whole: bool,
}

impl Progress {
    pub(super) fn new(last_recovered: Index) -> Self {
        Self {
            last_recovered,
            ..Self::default()
        }
    }

    pub(crate) fn applied_tick(&self) -> u64 {
        self.applied_tick
    }

    pub(super) fn await_whole(&mut self, awaits: bool) {
        self.awaits_whole = awaits;
    }
}

impl Group {
    /// Whether entries are to be applied, or reads to be run.
    pub(crate) fn has_to_apply(&self) -> bool {
        let behind = |state: &State| state.applied < self.raft.commit();
        let is_behind = self.state.as_ref().is_some_and(behind);
        is_behind && self.may_apply() || self.reads.has_confirmed() && !self.is_away()
    }

    fn may_apply(&self) -> bool {
        !self.stands_still()
            && !self
                .state
                .as_ref()
                .is_some_and(|state| state.long_steps.holds_up_apply())
    }

    /// Whether the state stays as it is for whoever needs it as of an index.
    pub(super) fn stands_still(&self) -> bool {
        let whole = self.state.as_ref().and_then(State::whole);
        self.progress.awaits_whole && whole.is_some()
    }

    /// Applies what is committed, as much as a turn may; says whether there was any entry.
    pub(crate) fn apply_committed(&mut self, shared: &mut Shared, clients: &mut Clients) -> bool {
        let commit = self.raft.commit();
        let Some(state) = &self.state else {
            return false;
        };
        if clients.front.is_congested() && self.raft.is_leader() {
            shared.budget.more_to_do = true;
            return false;
        }
        let before = state.applied;
        let (mut applied, units) = (before, shared.budget.apply_units);
        while applied < commit && shared.budget.apply_units > 0 && self.may_apply() {
            let next = applied.next();
            let entry = self
                .raft
                .entry(next)
                .expect("a committed entry after the applied one");
            let entry = entry.clone();
            self.progress.applied_tick = shared.now_tick;
            if !self.apply(&entry, shared, clients) {
                break;
            }
            applied = next;
            self.cache.applied(entry.data.len() as u64);
        }
        if let Some(state) = &mut self.state {
            state.keyspace.free_for_work();
        }
        shared.budget.more_to_do |= applied < commit && self.may_apply();
        self.timing.count_work(units - shared.budget.apply_units);
        if applied == before {
            return false;
        }
        self.raft.applied_to(applied);
        self.maybe_judge_checkpoint(shared);
        shared.log.hint_commit(self.id, applied);
        self.trim_log(shared.log_cache_bytes());
        true
    }

    /// Applies an entry, or as many of its commands as there is time for; says whether all of it is applied.
    pub(crate) fn apply(
        &mut self,
        entry: &Entry,
        shared: &mut Shared,
        clients: &mut Clients,
    ) -> bool {
        let state = self
            .state
            .as_mut()
            .expect("only a replica with a state applies");
        assert_eq!(
            entry.index,
            state.applied.next(),
            "entries are applied in order"
        );
        // Followers apply the same; the primary's listeners are enough.
        let is_told = self.raft.is_leader() && clients.front.wants_key_events();
        state.keyspace.note_events(is_told);
        state.keyspace.list_changes(clients.front.has_feed(self.id));
        state.keyspace.note_calls(clients.front.wants_calls());
        state.keyspace.advance_clock(entry::clock(entry));
        if state.begun == 0 {
            if entry.term != state.applied_term {
                state.keyspace.close_loans();
            }
            self.expire_first(entry.data.len(), shared, &mut clients.front);
        }
        let content = entry::content(entry);
        if let Content::Commands(commands) = &content
            && !self.apply_commands(entry, commands, shared, clients)
        {
            return false;
        }
        if let Some(state) = &mut self.state {
            state.applied = entry.index;
            state.applied_term = entry.term;
            state.begun = 0;
        }
        shared.counters.entries_applied += 1;
        self.apply_rest(entry, content, shared);
        self.end_entry(entry, shared, clients);
        true
    }

    /// Applies the commands of an entry that are not applied yet, up to the end of the turn's time, and
    /// answers those who wait for them. Says whether the entry needs no further turn.
    fn apply_commands(
        &mut self,
        entry: &Entry,
        commands: &entry::Commands<'_>,
        shared: &mut Shared,
        clients: &mut Clients,
    ) -> bool {
        let Some(state) = &mut self.state else {
            return true;
        };
        let pending = self.batches.applying(entry.index, entry.term);
        let waiting = pending.as_ref().map_or(&[][..], |batch| &batch.replies);
        state.keyspace.set_ceiling(commands.ceiling());
        let mut left = commands.clone();
        left.skip_to(state.begun);
        let evicted_before = shared.counters.evicted_keys;
        let (applied_before, lookups) =
            (shared.counters.commands_applied, state.keyspace.lookups());
        let count = run_commands(
            (self.id, state),
            (entry, &mut left),
            (waiting, &mut self.transactions.requests.unfinished),
            shared,
            clients,
        );
        tell_clients(
            &mut state.keyspace,
            self.raft.is_leader(),
            &mut clients.front,
        );
        match self.raft.is_leader() {
            true => {
                shared.counters.evicted_as_primary += shared.counters.evicted_keys - evicted_before;
            }
            false => state.keyspace.reset_lookups(lookups),
        }
        if !self.raft.is_leader() && entry.index > self.progress.last_recovered {
            shared.counters.replicated +=
                (shared.counters.commands_applied - applied_before).max(count as u64);
        }
        state.begun = left.place();
        let is_done = left.rest().is_empty() && self.expire_for_growth(shared, &mut clients.front);
        if !is_done && let Some(batch) = self.batches.applying(entry.index, entry.term) {
            batch.answered(count);
        }
        is_done
    }

    /// What is in an entry besides commands.
    fn apply_rest(&mut self, entry: &Entry, content: Content<'_>, shared: &mut Shared) {
        let Some(state) = &mut self.state else { return };
        match content {
            Content::Empty => {}
            Content::Commands(_) => self.checkpoints.note_change(),
            Content::Membership => {
                if let Payload::Membership(membership) = &entry.payload {
                    apply_members(state, membership);
                }
            }
            Content::Checkpoint => self.note_checkpoint(entry.index, &mut shared.peers),
            Content::Level(level) => {
                assert!(
                    level <= shared.config.level_max,
                    "an entry of a newer program"
                );
                state.keyspace.raise_level(u32::from(level));
                self.checkpoints.note_change();
            }
            Content::Move(step) => self.apply_move(entry.term, step, shared),
            Content::Order(taken) => {
                shared.counters.orders_refused += u64::from(taken.refused);
                state.taken.apply(taken);
            }
            Content::Request(request) => {
                apply_request(state, entry.term, &request, shared);
                self.checkpoints.note_change();
            }
        }
    }

    /// What comes with each entry, once.
    fn end_entry(&mut self, entry: &Entry, shared: &mut Shared, clients: &mut Clients) {
        self.expire_last(shared, &mut clients.front);
        let units = ENTRY_UNITS + entry.data.len() as u64 * ENTRY_UNITS_PER_BYTE;
        shared.budget.apply_units = shared.budget.apply_units.saturating_sub(units);
        if let Some(ours) = self.batches.take_applied(entry.index, entry.term) {
            self.batches.recycle(ours.replies);
        }
        while let Some(replaced) = self.batches.take_replaced(entry.index, entry.term) {
            self.refuse(
                &replaced.replies,
                &shared.config,
                &mut shared.notices,
                &mut shared.counters,
            );
            self.batches.recycle(replaced.replies);
        }
    }

    fn apply_move(&mut self, term: Term, step: MoveEntry<'_>, shared: &mut Shared) {
        let Some(state) = &mut self.state else { return };
        let (mut begins, mut ends) = (None, None);
        match step {
            MoveEntry::Sending { id, attempt, .. } => {
                shared.counters.streams_anew += u64::from(attempt > 1);
                begins = Some(id);
            }
            MoveEntry::Returned { id }
            | MoveEntry::Cancelled { id }
            | MoveEntry::Dropped { id } => ends = Some(id),
            _ => {}
        }
        let is_piece = matches!(step, MoveEntry::Stage(_));
        if !is_piece {
            state.keyspace.leave_mark();
        }
        let planted = shared.config.planted;
        let fits = Arc::make_mut(&mut state.moves).apply(&mut state.keyspace, step, planted);
        self.checkpoints.note_change();
        if !fits {
            return;
        }
        shared.counters.move_steps += 1;
        if is_piece {
            shared.moving.staged_tick = Some(shared.now_tick);
        }
        // Whoever waits for the end of a move is tried again.
        shared.notices.groups_changed |= !is_piece;
        if let Some(id) = ends {
            self.end_stream(id);
        }
        if let Some(id) = begins
            && self.raft.is_leader()
            && self.raft.term() == term
        {
            self.begin_stream(id, shared.now_tick);
        }
    }
}

/// Passes on what was applied to the clients that listen or wait.
pub(super) fn tell_clients(keyspace: &mut Keyspace, is_primary: bool, front: &mut Front) {
    front.tell_of_keys(keyspace.take_events());
    if let Some(left) = keyspace.take_aftermath() {
        front.see_to(&left, is_primary);
    }
}

/// In the shard manager's own group a recovery is recorded by its entry: nothing may be given out in between.
fn apply_members(state: &mut State, membership: &Arc<Membership>) {
    let is_recovery = membership.floor > state.membership.floor;
    state.membership = Arc::clone(membership);
    if is_recovery {
        state.receipts = Receipts::after((state.applied_term, state.applied));
    }
    if is_recovery && let Some(manager) = &mut state.manager {
        let record = kvorum_cluster::Command::RecordRecovery {
            group: MANAGER,
            members: members_of(membership),
            floor: membership.floor,
        };
        Arc::make_mut(manager).apply(state.applied, &record.into());
    }
}

/// A request to the shard manager. In the log of any other group there is none.
fn apply_request(state: &mut State, term: Term, request: &Request, shared: &mut Shared) {
    let Some(manager) = &mut state.manager else {
        return;
    };
    let manager = Arc::make_mut(manager);
    let reply = match shared.config.planted.has(Bug::OrderRepeated) {
        true => manager.apply(state.applied, &request.command.clone().into()),
        false => manager.apply(state.applied, request),
    };
    shared.manager.asks.applied(state.applied, term, reply);
}

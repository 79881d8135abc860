//! Joins the parts that let replicas catch up ([`crate::replica`]) with consensus, the log and the peers.

use kvorum_base::{Bug, GroupId, Index, ReplicaId, Term};
use kvorum_raft::{Body, Message};

use super::Group;
use crate::background::Chore;
use crate::effect::{Effect, Level};
use crate::limits::LOADING_CACHE_FACTOR;
use crate::log::LogRead;
use crate::peers::LEVEL_SCALED;
use crate::replica::consensus::intake::Pressure;
use crate::replica::consensus::retention::{Allowance, Needs};
use crate::replica::leader::catch_up::{CatchUps, Follower, Source};
use crate::shared::Shared;
use crate::store::Store;

/// The leader's side.
impl Group {
    /// Consensus wants entries for a follower that have left the memory.
    pub(super) fn read_entries(
        &mut self,
        to: ReplicaId,
        (after, term_max): (Index, Option<Term>),
        shared: &mut Shared,
        effects: &mut Vec<Effect>,
    ) {
        let (planted, state_bytes) = (shared.config.planted, self.executor.logical_bytes());
        if planted.has(Bug::ReceiverOutrun) {
            self.catch_ups = CatchUps::default();
        }
        let after = shared.log.entry_index(self.id).and_then(|index| {
            let after = index.last_not_newer(after, term_max)?;
            self.catch_ups
                .feeds(to, after, index, state_bytes)
                .then_some(after)
        });
        let read = after
            .filter(|_| !planted.has(Bug::OldEntriesNotRead))
            .and_then(|after| {
                shared
                    .log
                    .begin_read((self.id, to), after, self.raft.base_index())
            });
        match read {
            Some(read) => {
                shared.background.spend(Chore::CatchUp, 0);
                effects.push(Effect::ReadLog(Box::new(read)));
            }
            None => self.raft.entries_refused(to),
        }
    }

    fn followers(&self, shared: &Shared) -> Vec<Follower> {
        let is_dead = |node| {
            shared.peers.silent_ticks(node, shared.now_tick) >= shared.config.node_dead_ticks
        };
        let peers = self.raft.status().peers.into_iter();
        let followers = peers.map(|peer| Follower {
            id: peer.id,
            matched: peer.matched,
            is_dead: self.node_of(peer.id).is_some_and(is_dead),
            transfer: self.snapshots.transfer_to(peer.id),
        });
        followers.collect()
    }

    /// Once a second: notes how the followers progress, and keeps the log that the members need.
    fn retain_log(&mut self, allowance: Allowance, shared: &mut Shared) {
        let Some(index) = shared.log.entry_index(self.id) else {
            return;
        };
        let state_bytes = self.executor.logical_bytes();
        let unknown_after = self.retention.for_unknown(index, state_bytes, allowance);
        if !self.raft.is_leader() {
            let needs = Needs {
                absent: Some(unknown_after).filter(|_| self.raft.membership().nodes.len() > 1),
                receiving: None,
            };
            return shared
                .log
                .retain(self.id, needs.retained_after(allowance.room));
        }
        let followers = self.followers(shared);
        let source = Source {
            index,
            commit: self.raft.applied().min(self.raft.persisted_index()),
            cached_after: self.raft.base_index(),
            state_bytes,
            unknown_after,
        };
        let second = self.catch_ups.look(&followers, &source);
        self.throttle
            .follow(second.written_bytes, second.slowest_bytes);
        let affordable_after = index.oldest_within(state_bytes, allowance.oldest_segment);
        let needs = self.catch_ups.needs(&followers, &source, affordable_after);
        let retained_after = needs.retained_after(allowance.room);
        shared
            .log
            .retain(self.id, retained_after.filter(|_| !followers.is_empty()));
        for follower in followers
            .iter()
            .filter(|follower| follower.transfer.is_some())
        {
            if !self.catch_ups.is_receiving(follower.id) {
                self.give_up_sending(follower.id, &mut shared.outbox);
            }
        }
        let Some(floor) = needs.oldest() else { return };
        self.retention.set_floor(floor);
        if self.level >= LEVEL_SCALED {
            for node in self.raft.membership().nodes.values() {
                shared.peers.tell_log_floor(*node, self.id, floor);
            }
        }
    }

    /// Whether the next batch waits, so that a follower gains on the writers. None waits for so long that its
    /// clients could reach their deadlines.
    pub(super) fn is_throttled(&self, shared: &Shared) -> bool {
        let is_fresh = |since| shared.now_tick < since + shared.config.deadline_ticks / 5;
        self.throttle.holds() && self.batches.open_since().is_some_and(is_fresh)
    }
}

/// The follower's side.
impl Group {
    /// A message of consensus has arrived.
    pub(crate) fn receive(&mut self, from: ReplicaId, message: Message, shared: &Shared) {
        let is_of_leader = message.term == self.raft.term() && self.raft.leader() == Some(from);
        let admitted = match is_of_leader {
            true => self
                .intake
                .admit(from, message, self.pressure(shared), shared.now_tick),
            false => Some(message),
        };
        if let Some(message) = admitted {
            self.step_raft(from, message, shared);
        }
    }

    /// Hands consensus a message that has waited; says whether there was one.
    pub(super) fn release_message(&mut self, shared: &Shared) -> bool {
        if self.intake.is_empty() {
            return false;
        }
        let released = self.intake.release(self.pressure(shared), shared.now_tick);
        released
            .map(|(from, message)| self.step_raft(from, message, shared))
            .is_some()
    }

    fn step_raft(&mut self, from: ReplicaId, message: Message, shared: &Shared) {
        let bytes: usize = match &message.body {
            Body::Append { entries, .. } => entries.iter().map(|entry| entry.data.len()).sum(),
            _ => 0,
        };
        // Entries without room count as lost. What is left of the log is for elections.
        if bytes == 0 || shared.log.takes(bytes) {
            self.raft.step(from, message);
        }
    }

    fn pressure(&self, shared: &Shared) -> Pressure {
        let unapplied_bytes_max = match self.executor.summary() {
            Some(_) => shared.log_cache_bytes(),
            None if self.executor.is_loading() || self.snapshots.is_receiving() => {
                (shared.config.log_cache_bytes * LOADING_CACHE_FACTOR).min(shared.buffer_bytes)
            }
            // A new leader sends no state before it has committed an entry, and may need this replica for
            // that.
            None => u64::MAX,
        };
        Pressure {
            entries: self.raft.unapplied_bytes() as u64 > unapplied_bytes_max
                && self.may_hold_leader_up(shared),
            pieces: self.pieces_must_wait(shared),
        }
    }

    /// Whether waiting appends do less harm than the memory that their entries would take. An older leader
    /// would send a whole snapshot instead. And a state may take minutes to arrive, which is too long for a
    /// group that has no majority without this replica.
    fn may_hold_leader_up(&self, shared: &Shared) -> bool {
        let members = self.raft.membership();
        let others = members
            .voters
            .iter()
            .filter(|voter| **voter != self.replica);
        let nodes = others.filter_map(|voter| members.nodes.get(voter));
        let heard = nodes.filter(|node| {
            shared.peers.silent_ticks(**node, shared.now_tick) <= shared.silent_ticks_max()
        });
        let is_dispensable = self.executor.has_state() || 2 * heard.count() > members.voters.len();
        let reads_its_disk = self
            .primary()
            .is_some_and(|node| shared.peers.can_apply(node, LEVEL_SCALED));
        shared.is_memory_exhausted || is_dispensable && reads_its_disk
    }
}

impl Store {
    /// Has every group keep the log that its members need, and no more.
    pub(crate) fn retain_logs(&mut self) {
        let (shared, data_bytes) = (&self.shared, self.logical_bytes());
        let allowance = Allowance {
            room: shared.disk_space.room,
            oldest_segment: shared
                .log
                .oldest_segment_within(data_bytes.max(shared.config.log.target_bytes)),
        };
        for group in &mut self.groups {
            group.retain_log(allowance, &mut self.shared);
        }
    }

    /// The leader of a group keeps no entries up to `floor` for any member.
    pub(crate) fn hear_log_floor(&mut self, id: GroupId, floor: Index) {
        if let Some(group) = self.group_mut(id).filter(|group| !group.raft.is_leader()) {
            group.retention.set_floor(floor);
        }
    }

    /// The shell has read entries for a follower, or cannot.
    pub(crate) fn log_read(&mut self, read: LogRead) {
        let Self { groups, shared, .. } = self;
        shared.log.end_read(&read);
        let Some(group) = groups.iter_mut().find(|group| group.id == read.group) else {
            return;
        };
        match read.result {
            // The replica that asked may have been replaced by a new one meanwhile.
            Ok(entries) if read.base.0 + entries.len() as u64 > group.raft.commit() => {}
            Ok(entries) => {
                shared.counters.entries_read += entries.len() as u64;
                group.raft.entries_ready(read.to, read.base, entries);
            }
            Err(reason) => {
                let text = format!(
                    "cannot read {reason}; replica {} gets a snapshot instead",
                    read.to
                );
                shared.outbox.note(Level::Warn, Some(read.group), text);
                group.raft.entries_refused(read.to);
            }
        }
    }
}

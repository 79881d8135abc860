//! One replica: its state, and its entry points.
//!
//! Each entry point (`tick`, `step`, `persisted`, ...) changes the state and queues effects, which
//! [`Raft::effects`] fetches at any time. State that only one role needs lives in that role's variant.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

use kvorum_base::{Index, Prng, ReplicaId, Term};

use crate::config::{Config, Restored};
use crate::effect::{Effect, Persist, PersistSeq};
use crate::log::Log;
use crate::membership::History;
use crate::message::{Body, Message};
use crate::progress::Progress;
use crate::promises::Outbox;
use crate::read_index::Reads;
use crate::snapshot::Incoming;
use crate::transfer::Transfer;
use crate::types::{Entry, HardState, Membership, Payload};

/// A replica's Raft role in its term, with the state that only this role has.
#[derive(Debug)]
pub(crate) enum Role {
    Follower,
    /// Runs a pre-vote, which disturbs no other replica.
    PreCandidate(Candidacy),
    Candidate(Candidacy),
    Leader(Box<Leader>),
}

#[derive(Debug, Default)]
pub(crate) struct Candidacy {
    /// The votes received so far, including the candidate's own.
    pub(crate) votes: BTreeMap<ReplicaId, bool>,
    /// True if the election is part of a leadership transfer to this candidate.
    pub(crate) transfer: bool,
}

#[derive(Debug)]
pub(crate) struct Leader {
    pub(crate) peers: BTreeMap<ReplicaId, Progress>,
    /// The index of the first entry of this leader's term. Once it is committed, so are all earlier entries.
    pub(crate) first_index: Index,
    pub(crate) heartbeat_elapsed: u32,
    pub(crate) reads: Reads,
    pub(crate) transfer: Option<Transfer>,
}

/// One replica of one group.
///
/// Invariants are collected in [`Raft::check`].
#[derive(Debug)]
pub struct Raft {
    pub(crate) config: Config,
    pub(crate) prng: Prng,
    pub(crate) out: Outbox,
    pub(crate) hard_state: HardState,
    pub(crate) log: Log,
    pub(crate) history: History,
    pub(crate) role: Role,
    /// The leader of the present term, once known.
    pub(crate) leader: Option<ReplicaId>,
    /// Ticks since the start.
    pub(crate) now: u64,
    /// The tick of the last message from the current leader; `None` also after its connection was reset.
    pub(crate) leader_contact_at: Option<u64>,
    pub(crate) election_elapsed: u32,
    pub(crate) election_timeout: u32,
    /// The number of the newest ReadIndex round; never decreases while the process runs. It need not be
    /// durable: a restarted leader has a new term, and a reply echoes a round number only within the term of
    /// its heartbeat. So no late reply can confirm a newer round.
    pub(crate) read_number: u64,
    pub(crate) incoming: Option<Incoming>,
    pub(crate) state_lost: bool,
    /// The index of an entry that the caller cannot apply, and needs a snapshot to get past.
    pub(crate) state_wanted_from: Option<Index>,
    pub(crate) can_campaign: bool,
    pub(crate) can_vote: bool,
    pub(crate) grace_ticks: u64,
    /// The term, leader and `leading` flag that [`Effect::RoleChanged`] last reported.
    reported: (Term, Option<ReplicaId>, bool),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NotLeader;

impl fmt::Display for NotLeader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "not the leader")
    }
}

impl std::error::Error for NotLeader {}

/// The reason why a proposal was refused. It is not in the log and never will be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProposeRefused {
    NotLeader,
    /// A leadership transfer is in progress, and new entries would delay it.
    Transferring,
    /// The leader's uncommitted entries have reached `Config::uncommitted_bytes_max`.
    Busy,
}

impl fmt::Display for ProposeRefused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotLeader => "not the leader",
            Self::Transferring => "the leadership is being handed over",
            Self::Busy => "too many bytes are uncommitted",
        })
    }
}

impl std::error::Error for ProposeRefused {}

impl Raft {
    /// Creates a replica, as a follower, from the state found on its disk. That state must be durable: the
    /// replica acknowledges it to others without writing it again.
    ///
    /// # Panics
    /// If the settings contradict each other, or the entries have gaps or falling terms.
    #[must_use]
    pub fn new(config: Config, restored: Restored, prng: Prng) -> Self {
        config.validate();
        let Restored {
            hard_state,
            base_index,
            base_term,
            base_membership,
            entries,
            commit,
        } = restored;
        let mut history = History::new(base_index, base_membership);
        for entry in &entries {
            if let Payload::Membership(membership) = &entry.payload {
                history.push(entry.index, Arc::clone(membership));
            }
        }
        let log = Log::new(base_index, base_term, entries, commit);
        // A logged entry proves that this replica reached its term, even if the hard state is older.
        let hard_state = if hard_state.term < log.last_term() {
            HardState {
                term: log.last_term(),
                vote: None,
            }
        } else {
            hard_state
        };
        let mut raft = Self {
            reported: (hard_state.term, None, false),
            config,
            prng,
            out: Outbox::default(),
            hard_state,
            log,
            history,
            role: Role::Follower,
            leader: None,
            now: 0,
            leader_contact_at: None,
            election_elapsed: 0,
            election_timeout: 0,
            read_number: 0,
            incoming: None,
            state_lost: false,
            state_wanted_from: None,
            can_campaign: true,
            can_vote: true,
            grace_ticks: 0,
        };
        raft.reset_election_timer();
        raft
    }

    /// Advances time by one tick. After a pause of the process, the caller should first deliver the queued
    /// messages, and then a single tick for all missed ones. Otherwise every pause causes an election.
    pub fn tick(&mut self) {
        self.now += 1;
        if matches!(self.role, Role::Leader(_)) {
            self.tick_leader();
        } else {
            self.tick_election();
        }
        self.finish();
    }

    /// Handles a message from another replica. Malformed messages are ignored, whoever sends them.
    pub fn step(&mut self, from: ReplicaId, message: Message) {
        let is_let_go = self.history.newest().has_let_go(from);
        if from == self.config.id || is_let_go || !message.is_plausible() {
            return;
        }
        let Message { term, body } = message;
        match body {
            // Pre-vote messages carry a future term, so they skip the usual comparison of terms.
            Body::PreVote {
                last_index,
                last_term,
            } => self.on_pre_vote(from, term, last_index, last_term),
            Body::PreVoteReply { granted } => self.on_pre_vote_reply(from, term, granted),
            body if term < self.hard_state.term => self.answer_older_term(from, &body),
            body => {
                if term == self.hard_state.term || self.move_to_newer_term(from, term, &body) {
                    self.dispatch(from, body);
                }
            }
        }
        self.finish();
    }

    fn dispatch(&mut self, from: ReplicaId, body: Body) {
        match body {
            Body::PreVote { .. } | Body::PreVoteReply { .. } => {}
            Body::Vote {
                last_index,
                last_term,
                ..
            } => self.on_vote(from, last_index, last_term),
            Body::VoteReply { granted } => self.on_vote_reply(from, granted),
            Body::Append {
                prev_index,
                prev_term,
                entries,
                commit,
            } => self.on_append(from, prev_index, prev_term, entries, commit),
            Body::AppendReply {
                prev_index,
                outcome,
            } => self.on_append_reply(from, prev_index, outcome),
            Body::Heartbeat { commit, read } => self.on_heartbeat(from, commit, read),
            Body::HeartbeatReply { read } => self.on_heartbeat_reply(from, read),
            Body::TimeoutNow => self.on_timeout_now(from),
            Body::Chunk(chunk) => self.on_chunk(from, chunk),
            Body::ChunkReply { snapshot, next } => {
                self.record_contact(from);
                self.on_chunk_reply(from, snapshot, next);
            }
        }
    }

    /// Reports that all writes of [`Effect::Persist`] up to `seq` are durable. The report may come any number
    /// of calls later, and may skip numbers.
    pub fn persisted(&mut self, seq: PersistSeq) {
        self.out.persisted(seq);
        self.log.persisted_to(seq);
        self.maybe_vote_for_self();
        self.maybe_commit();
        self.finish();
    }

    /// Reports that the caller has applied all entries up to `index`.
    ///
    /// # Panics
    /// If `index` is not committed, or is below the applied index.
    pub fn applied_to(&mut self, index: Index) {
        self.log.applied_to(index);
    }

    /// Returns whether a local snapshot at `index` may become the one that a restart loads. Such a snapshot
    /// may cover only entries that are durable in the local log. (Snapshots for followers, and files that
    /// nothing refers to yet, may cover more.) Otherwise, with entries written as index@term:
    ///
    /// 1. The disk holds 3@1 and 4@1. A new leader replaces them by 3@2; that write hangs.
    /// 2. The others commit 3@2. This replica applies it, and adopts a snapshot that includes it.
    /// 3. After a power cut the disk has a snapshot up to 3@2, and 4@1 behind it, which belongs to
    ///    another history: this replica votes by a log that nobody ever had.
    ///
    /// The snapshot's file may be written before this returns true. Under steady writes, a leader with a slow
    /// disk has always applied more than it has synced, so it could otherwise never start a snapshot.
    #[must_use]
    pub fn may_count_snapshot(&self, index: Index) -> bool {
        index <= self.log.persisted()
    }

    /// Drops the entries up to `upto` from memory. The caller must have a durable snapshot of them (see
    /// [`Raft::may_count_snapshot`]). A follower that needs them gets them through [`Effect::EntriesWanted`],
    /// or gets a snapshot. See [`Raft::snapshot_floor`].
    ///
    /// # Panics
    /// If the entries up to `upto` are not applied, or not durable.
    pub fn compact(&mut self, upto: Index) {
        self.log.compact(upto);
        self.history.compact(self.log.base_index());
    }

    /// Returns the lowest match index among a leader's followers. Other roles return their last index.
    #[must_use]
    pub fn matched_by_all(&self) -> Index {
        let Role::Leader(leader) = &self.role else {
            return self.last_index();
        };
        let others = leader.peers.iter().filter(|(id, _)| **id != self.config.id);
        (others.map(|(_, peer)| peer.matched)).fold(self.last_index(), Index::min)
    }

    /// Moves the queued effects to the end of `effects`, in the order in which they must be carried out.
    pub fn effects(&mut self, effects: &mut Vec<Effect>) {
        self.out.drain_into(effects);
    }

    /// Emits [`Effect::RoleChanged`] if the term or the leader has changed since the last report.
    pub(crate) fn finish(&mut self) {
        let now = (self.hard_state.term, self.leader, self.is_leader());
        if now != self.reported {
            self.reported = now;
            self.out.emit(Effect::RoleChanged {
                term: now.0,
                leader: now.1,
                leading: now.2,
            });
        }
    }

    /// Sends a message with the current term, as soon as that term and its vote are durable.
    pub(crate) fn send_in_term(&mut self, to: ReplicaId, body: Body) {
        let term = self.hard_state.term;
        self.out.send(to, Message { term, body });
    }

    pub(crate) fn set_hard_state(&mut self, term: Term, vote: Option<ReplicaId>) {
        assert!(
            term > self.hard_state.term || self.hard_state.vote.is_none(),
            "a second vote, for {vote:?}, beside {:?}",
            self.hard_state
        );
        self.hard_state = HardState { term, vote };
        let mut saved = self.hard_state;
        if self.config.planted.has(crate::bugs::VOTE_NOT_SAVED) {
            saved.vote = None;
        }
        self.out.persist(Persist::HardState(saved));
    }

    pub(crate) fn record_contact(&mut self, from: ReplicaId) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(peer) = leader.peers.get_mut(&from)
        {
            peer.contact_at = self.now;
        }
    }

    /// Returns whether this leader has committed an entry of its own term, and with it all earlier entries.
    pub(crate) fn commit_is_of_own_term(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if self.log.commit() >= leader.first_index)
    }

    /// Permits or forbids campaigning. A replica with an incomplete state or a bad clock should not lead.
    pub fn set_can_campaign(&mut self, can: bool) {
        self.can_campaign = can;
    }

    /// Permits or forbids voting. A replica whose disk hangs cannot sync a vote, and would delay elections.
    pub fn set_can_vote(&mut self, can: bool) {
        self.can_vote = can;
    }
}

impl Raft {
    #[must_use]
    pub fn id(&self) -> ReplicaId {
        self.config.id
    }

    #[must_use]
    pub fn term(&self) -> Term {
        self.hard_state.term
    }

    /// Returns the term and vote, which may not be durable yet.
    #[must_use]
    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    #[must_use]
    pub fn leader(&self) -> Option<ReplicaId> {
        self.leader
    }

    /// Returns whether this replica believes that it leads. A newer leader may exist: see [`Raft::read`].
    #[must_use]
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    #[must_use]
    pub fn commit(&self) -> Index {
        self.log.commit()
    }

    #[must_use]
    pub fn applied(&self) -> Index {
        self.log.applied()
    }

    #[must_use]
    pub fn last_index(&self) -> Index {
        self.log.last_index()
    }

    #[must_use]
    pub fn next_index(&self) -> Index {
        self.log.last_index().next()
    }

    /// Returns the index of the last entry that was compacted out of memory; 0 for none.
    #[must_use]
    pub fn base_index(&self) -> Index {
        self.log.base_index()
    }

    /// Returns the index up to which the log is durable on the local disk.
    #[must_use]
    pub fn persisted_index(&self) -> Index {
        self.log.persisted()
    }

    #[must_use]
    pub fn entry(&self, index: Index) -> Option<&Entry> {
        self.log.entry(index)
    }

    /// Returns the entries of a range that are in memory.
    pub fn entries(&self, range: RangeInclusive<Index>) -> impl Iterator<Item = &Entry> {
        self.log.entries(range)
    }

    /// Returns the term at `index`, if that entry is in memory or is the last compacted one.
    #[must_use]
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.log.term_at(index)
    }

    /// Returns the membership in force, which is the newest in the log.
    #[must_use]
    pub fn membership(&self) -> &Arc<Membership> {
        self.history.newest()
    }

    /// Returns the membership as of `index`, which must not precede the last compacted entry.
    #[must_use]
    pub fn membership_at(&self, index: Index) -> &Arc<Membership> {
        if self
            .config
            .planted
            .has(crate::bugs::SNAPSHOT_NEWEST_MEMBERSHIP)
        {
            return self.history.newest();
        }
        self.history.at(index)
    }

    #[must_use]
    pub fn uncommitted_bytes(&self) -> usize {
        self.log.uncommitted_bytes()
    }

    /// Returns the total size of the entries that are committed but not applied.
    #[must_use]
    pub fn unapplied_bytes(&self) -> usize {
        self.log.unapplied_bytes()
    }

    #[must_use]
    pub fn ticks(&self) -> u64 {
        self.now
    }
}

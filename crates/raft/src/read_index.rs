//! Reads that need no clock and no log entry (Raft paper, section 8; thesis, section 6.4).
//!
//! A leader may have been replaced without knowing it. So a read waits until a quorum has answered a
//! heartbeat *that left after the read came*, which proves that nobody else was elected before. Each
//! round of reads has a number of its own that heartbeats carry and answers repeat. If a round
//! reused a number:
//!
//! 1. A leads, round 5 is answered by B; the answer is still on its way.
//! 2. A is cut off, C is elected and commits x.
//! 3. A client reads at A; A calls that round 5 again, and B's old answer arrives.
//! 4. {A, B} looks like a quorum: the read misses x.
//!
//! The other half: the index that the read waits for is the commit index, but a fresh leader's may be
//! behind what its predecessor told clients. It is right once an entry of the own term is committed,
//! and rounds that begin before take their index then.
//!
//! A leader that only reads makes thousands of rounds a second, and each wakes every follower. So the first
//! round of a tick asks all voters, and later ones ask the quorum that answered first. If that stays silent,
//! the next tick asks the others. While entries are on their way all are asked: any follower may be busy with
//! its disk.
//!
//! If both followers answer every round, they take a fifth of the cluster's processor time under reads
//! alone.
//!
//! A follower that asks for a read index names its term. That proves as much as its answer to a heartbeat,
//! for the reads that it had by then. So if the two are a quorum, those reads need no round. The question
//! confirms no other read: it may have been on its way since before that read came.

use std::collections::VecDeque;

use kvorum_base::{Index, ReplicaId, Term};

use crate::bugs;
use crate::effect::Effect;
use crate::quorum;
use crate::raft::{NotLeader, Raft, Role};

/// A round that is not confirmed yet.
#[derive(Debug)]
struct Round {
    number: u64,
    /// `None` until an entry of the leader's own term is committed.
    index: Option<Index>,
}

/// The rounds of one leader, in order.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    rounds: VecDeque<Round>,
    /// One began in this tick.
    has_begun_in_tick: bool,
    /// The followers that confirmed the last one.
    quick: Vec<ReplicaId>,
    /// The voters that the newest round has not asked.
    spared: Vec<ReplicaId>,
}

impl Reads {
    pub(crate) fn is_empty(&self) -> bool {
        self.rounds.is_empty()
    }
}

impl Raft {
    /// Begins a round of reads and returns its number; heartbeats that carry it leave at once.
    /// Everything that the caller registers under it runs after [`Effect::ReadConfirmed`] of this
    /// number or a higher one, or is void by [`Effect::ReadsVoid`]. Numbers are fresh for each call
    /// and rise, so the caller should collect reads and ask once for many.
    ///
    /// # Errors
    /// On every replica but the leader.
    pub fn read(&mut self) -> Result<u64, NotLeader> {
        let own_term = self.commit_is_of_own_term();
        let Role::Leader(leader) = &mut self.role else {
            return Err(NotLeader);
        };
        let reused = self.config.planted.has(bugs::READ_NUMBER_REUSED) && self.read_number > 0;
        if !reused {
            self.read_number += 1;
        }
        let index = (own_term || self.config.planted.has(bugs::READ_BEFORE_OWN_TERM))
            .then(|| self.log.commit());
        let is_first_of_tick = !std::mem::replace(&mut leader.reads.has_begun_in_tick, true);
        let quick = &leader.reads.quick;
        let asks_all = is_first_of_tick
            || !leader.reads.is_empty()
            || self.log.commit() < self.log.last_index();
        leader.reads.rounds.push_back(Round {
            number: self.read_number,
            index,
        });
        let number = self.read_number;
        let mut voters: Vec<_> = leader
            .peers
            .keys()
            .copied()
            .filter(|id| self.history.newest().is_voter(*id))
            .collect();
        leader.reads.spared.clear();
        leader
            .reads
            .spared
            .extend(voters.extract_if(.., |id| !asks_all && !quick.contains(id)));
        for to in voters {
            self.send_heartbeat(to);
        }
        self.maybe_confirm_reads();
        Ok(number)
    }

    /// Whether this replica and that one are a quorum.
    #[must_use]
    pub fn is_quorum_with(&self, other: ReplicaId) -> bool {
        quorum::is_quorum(self.history.newest(), |id| {
            id == self.config.id || id == other
        }) || self.config.planted.has(bugs::ASKER_IS_MAJORITY)
    }

    /// The index for the reads that a follower had when it asked in this term; `None` if they need a round.
    #[must_use]
    pub fn read_index_for(&self, follower: ReplicaId, term: Term) -> Option<Index> {
        (term == self.term() && self.commit_is_of_own_term() && self.is_quorum_with(follower))
            .then(|| self.log.commit())
    }

    /// The leader of a term has given this read index, so its entry of that term is committed. A follower
    /// that has the entry need not wait for the next heartbeat to apply it.
    pub fn learn_commit(&mut self, index: Index, term: Term) {
        if term == self.term() && !self.is_leader() && self.log.matches(index, term) {
            self.log.commit_to(index);
        }
    }

    /// A tick has passed: asks the voters that an open round has spared.
    pub(crate) fn tick_reads(&mut self) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        leader.reads.has_begun_in_tick = false;
        if !leader.reads.is_empty() {
            for to in std::mem::take(&mut leader.reads.spared) {
                self.send_heartbeat(to);
            }
        }
    }

    /// Gives rounds that began too early their index, once it is known.
    pub(crate) fn own_term_committed(&mut self) {
        let commit = self.log.commit();
        if let Role::Leader(leader) = &mut self.role {
            for round in &mut leader.reads.rounds {
                round.index.get_or_insert(commit);
            }
        }
        self.maybe_confirm_reads();
    }

    /// Confirms the rounds that a quorum has answered.
    pub(crate) fn maybe_confirm_reads(&mut self) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if leader.reads.is_empty() {
            return;
        }
        let answered = if self.config.planted.has(bugs::READ_WITHOUT_QUORUM) {
            self.read_number
        } else {
            quorum::acknowledged(self.history.newest(), |id| {
                if id == self.config.id {
                    self.read_number
                } else {
                    leader.peers.get(&id).map_or(0, |peer| peer.read)
                }
            })
        };
        let mut confirmed = None;
        while let Some(round) = leader.reads.rounds.front() {
            match round.index {
                Some(index) if round.number <= answered => confirmed = Some((round.number, index)),
                _ => break,
            }
            leader.reads.rounds.pop_front();
        }
        if let Some((number, index)) = confirmed {
            let quick = leader.peers.iter().filter(|(_, peer)| peer.read >= number);
            leader.reads.quick.clear();
            leader.reads.quick.extend(quick.map(|(id, _)| *id));
            self.out.emit(Effect::ReadConfirmed { number, index });
        }
    }
}

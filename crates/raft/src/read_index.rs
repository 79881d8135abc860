//! ReadIndex: linearizable reads without a clock or a log entry (Raft paper, section 8; thesis, section 6.4).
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
//! A read also waits until the commit index is applied. But a new leader's commit index may be behind the
//! writes that its predecessor acknowledged. It is correct once an entry of the leader's own term is
//! committed, so rounds that begin earlier get their index only then.
//!
//! A leader that only reads makes thousands of rounds a second, and each wakes every follower. So the first
//! round of a tick goes to all voters, and later ones only to the quorum that replied first. If that quorum
//! stays silent, the next tick tries the others. While entries are uncommitted, every round goes to all
//! voters: any follower may be busy with its disk.
//!
//! If both followers answered every round, they would use a fifth of the cluster's CPU in a read-only load.
//!
//! A follower's ReadIndex request names its term. For the reads that the follower had by then, that proves as
//! much as a heartbeat reply. So if leader and follower are a quorum, those reads need no round. The request
//! confirms no other read, since it may have been sent before that read arrived.

use std::collections::VecDeque;

use kvorum_base::{Index, ReplicaId, Term};

use crate::bugs;
use crate::effect::Effect;
use crate::quorum;
use crate::raft::{NotLeader, Raft, Role};

/// A ReadIndex round that no quorum has confirmed yet.
#[derive(Debug)]
struct Round {
    number: u64,
    /// The read index; `None` until an entry of the leader's own term is committed.
    index: Option<Index>,
}

/// A leader's unconfirmed ReadIndex rounds, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    rounds: VecDeque<Round>,
    /// True if a ReadIndex round has begun in the current tick.
    has_begun_in_tick: bool,
    /// The followers that were quickest to confirm the last ReadIndex round. Further rounds in the same tick
    /// send heartbeats only to these followers.
    quick: Vec<ReplicaId>,
    /// The voters that were sent no heartbeat for the newest ReadIndex round.
    spared: Vec<ReplicaId>,
}

impl Reads {
    pub(crate) fn is_empty(&self) -> bool {
        self.rounds.is_empty()
    }
}

impl Raft {
    /// Begins a ReadIndex round, sends its heartbeats, and returns its number. Reads that the caller
    /// registers under that number may run after [`Effect::ReadConfirmed`] with this or a higher number, and
    /// fail at [`Effect::ReadsVoid`]. Each call starts a new round, so the caller should batch its reads.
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
        let number = self.read_number;
        if let Some(last) = leader.reads.rounds.back().filter(|_| !reused) {
            assert!(last.number < number, "round {number} after {last:?}");
        }
        leader.reads.rounds.push_back(Round { number, index });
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

    /// Returns whether this replica and `other` alone form a quorum.
    #[must_use]
    pub fn is_quorum_with(&self, other: ReplicaId) -> bool {
        quorum::is_quorum(self.history.newest(), |id| {
            id == self.config.id || id == other
        }) || self.config.planted.has(bugs::ASKER_IS_MAJORITY)
    }

    /// Returns the read index for a follower's ReadIndex request of `term`, if the leader and that follower
    /// alone form a quorum. Returns `None` if a round of heartbeats must confirm the leadership.
    #[must_use]
    pub fn read_index_for(&self, follower: ReplicaId, term: Term) -> Option<Index> {
        (term == self.term() && self.commit_is_of_own_term() && self.is_quorum_with(follower))
            .then(|| self.log.commit())
    }

    /// Advances a follower's commit index to a read index from the leader of `term`. That index is committed,
    /// so a follower that has the entry can apply it without waiting for the next heartbeat.
    pub fn learn_commit(&mut self, index: Index, term: Term) {
        if term == self.term() && !self.is_leader() && self.log.matches(index, term) {
            self.log.commit_to(index);
        }
    }

    /// If a ReadIndex round is still unconfirmed, sends heartbeats to the voters that were left out of it.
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

    /// Sets the read index of the ReadIndex rounds that began before the leader's first commit in its term.
    pub(crate) fn own_term_committed(&mut self) {
        let commit = self.log.commit();
        if let Role::Leader(leader) = &mut self.role {
            for round in &mut leader.reads.rounds {
                round.index.get_or_insert(commit);
            }
        }
        self.maybe_confirm_reads();
    }

    /// Confirms the ReadIndex rounds whose heartbeats a quorum has answered.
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
        let (newest, commit) = (self.read_number, self.log.commit());
        assert!(answered <= newest, "round {answered} of {newest} answered");
        let mut confirmed = None;
        while let Some(round) = leader.reads.rounds.front() {
            match round.index {
                Some(index) if round.number <= answered => confirmed = Some((round.number, index)),
                _ => break,
            }
            leader.reads.rounds.pop_front();
        }
        if let Some((number, index)) = confirmed {
            assert!(index <= commit, "read index {index} beyond commit {commit}");
            let quick = leader.peers.iter().filter(|(_, peer)| peer.read >= number);
            leader.reads.quick.clear();
            leader.reads.quick.extend(quick.map(|(id, _)| *id));
            self.out.emit(Effect::ReadConfirmed { number, index });
        }
    }
}

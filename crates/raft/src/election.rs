//! Elections (Raft paper, section 5.2), with two additions of the thesis.
//!
//! *Pre-vote* (section 9.6): a replica first asks whether it would win. So a partitioned replica returns with
//! its old term, instead of deposing the leader with a higher one. *Stickiness* (section 4.2.3): a replica in
//! contact with a leader refuses its vote, so a removed or isolated replica disrupts nobody. And a leader
//! that loses contact with a majority steps down (section 6.2), so that its clients try elsewhere.

use std::collections::BTreeMap;

use kvorum_base::{Index, ReplicaId, Term};

use crate::effect::Effect;
use crate::message::{AppendOutcome, Body, Message};
use crate::progress::Progress;
use crate::quorum::{self, Ballot};
use crate::raft::{Candidacy, Leader, Raft, Role};
use crate::read_index::Reads;
use crate::types::Payload;

impl Raft {
    /// Starts an election with a pre-vote now, instead of at the timeout. Meant for a new group, and for a
    /// replica that is the only voter. Does nothing if this replica leads or may not campaign.
    pub fn campaign(&mut self) {
        if !self.is_leader() && self.may_campaign() {
            self.pre_campaign();
        }
        self.finish();
    }

    /// Gives up the leadership without naming a successor.
    pub fn step_down(&mut self) {
        if self.is_leader() {
            self.become_follower(self.hard_state.term, None);
        }
        self.finish();
    }

    /// Becomes a follower in the current term, whatever the role was, and forgets the known leader.
    pub fn stand_aside(&mut self) {
        self.become_follower(self.hard_state.term, None);
        self.finish();
    }

    /// Handles a reset connection to `replica`, whose process has died or restarted. A leader resends from
    /// the last acknowledged entry. A follower of `replica` starts a pre-vote before its timeout, staggered
    /// by id so that two followers seldom campaign together. The voting rules stay the same, except that this
    /// follower no longer refuses votes on the grounds of recent contact with the leader.
    pub fn link_reset(&mut self, replica: ReplicaId) {
        if self.is_leader() {
            self.restart_sending(replica);
        } else if self.leader == Some(replica) && matches!(self.role, Role::Follower) {
            self.leader_contact_at = None;
            let voters = self.history.newest().voters.iter();
            let rank = voters
                .filter(|id| **id != replica)
                .position(|id| *id == self.config.id)
                .unwrap_or(0);
            let pause = 1 + rank as u32 * (self.config.heartbeat_ticks / 2).max(1);
            let timeout = self.election_elapsed.saturating_add(pause);
            self.election_timeout = self.election_timeout.min(timeout);
        }
    }

    pub(crate) fn reset_election_timer(&mut self) {
        let (low, high) = (
            self.config.election_ticks_min,
            self.config.election_ticks_max,
        );
        self.election_elapsed = 0;
        self.election_timeout = self.prng.range(low.into(), high.into()) as u32;
    }

    /// Extends the election timeout and the leader's quorum timeout by `ticks`, for when the other replicas'
    /// hosts are busy. A reset connection still takes effect immediately.
    pub fn set_grace(&mut self, ticks: u64) {
        self.grace_ticks = ticks;
    }

    pub(crate) fn tick_election(&mut self) {
        if matches!(self.role, Role::Follower)
            && self.leader.is_some()
            && self
                .leader_contact_at
                .is_some_and(|at| self.now - at < self.grace_ticks)
        {
            return;
        }
        self.election_elapsed += 1;
        if self.election_elapsed < self.election_timeout {
            if self
                .election_elapsed
                .is_multiple_of(self.config.heartbeat_ticks)
            {
                self.request_votes();
            }
            return;
        }
        if self.may_campaign() {
            self.pre_campaign();
        } else {
            self.reset_election_timer();
            self.leader = None;
            self.role = Role::Follower;
        }
    }

    /// Returns whether this replica may campaign. A replica that the newest membership removes may still be
    /// needed until that membership is committed (Raft thesis, section 4.2.2):
    ///
    /// 1. A leads {A, B}, and appends a membership of B alone. A restarts before B has received it.
    /// 2. B needs A's vote and does not get it: A's log is longer.
    /// 3. If A did not campaign because it is leaving, nobody could ever win. So A wins by B's vote, and
    ///    steps down when the change is committed.
    pub(crate) fn may_campaign(&self) -> bool {
        let mut memberships = self.history.possible_after(self.log.commit());
        self.can_campaign
            && !self.state_lost
            && memberships.any(|membership| membership.is_voter(self.config.id))
    }

    /// Returns whether this replica leads, or has had a leader's message within the shortest election
    /// timeout. It then refuses to vote for a challenger.
    pub(crate) fn has_leader_contact(&self) -> bool {
        let lately = |at: u64| self.now - at < u64::from(self.config.election_ticks_min);
        self.is_leader() || self.leader_contact_at.is_some_and(lately)
    }

    /// Becomes a follower of `leader` in `term`, or waits for a leader. Drops all state of the earlier role.
    pub(crate) fn become_follower(&mut self, term: Term, leader: Option<ReplicaId>) {
        let (id, current) = (self.config.id, self.hard_state.term);
        assert!(term >= current, "the term falls from {current} to {term}");
        assert_ne!(leader, Some(id), "a replica follows itself in term {term}");
        if term > current {
            self.set_hard_state(term, None);
        }
        if let Role::Leader(old) = std::mem::replace(&mut self.role, Role::Follower) {
            for (to, peer) in &old.peers {
                if let Some(snapshot) = peer.running() {
                    self.out.emit(Effect::SnapshotDone { to: *to, snapshot });
                }
            }
            if !old.reads.is_empty() {
                self.out.emit(Effect::ReadsVoid);
            }
        }
        self.leader = leader;
        self.leader_contact_at = leader.map(|_| self.now);
        self.reset_election_timer();
    }

    fn pre_campaign(&mut self) {
        assert!(!self.is_leader(), "the leader of {} campaigns", self.term());
        self.role = Role::PreCandidate(Candidacy {
            votes: [(self.config.id, true)].into(),
            transfer: false,
        });
        self.leader = None;
        self.leader_contact_at = None;
        self.reset_election_timer();
        self.request_votes();
        self.count_votes();
    }

    /// Starts an election in the next term. The candidate's own vote counts, and RequestVote is sent, only
    /// once that vote is durable.
    pub(crate) fn become_candidate(&mut self, transfer: bool) {
        self.stand_in(self.hard_state.term.next(), transfer);
    }

    /// Becomes a candidate in `term`, which must be newer than the current term.
    pub(crate) fn stand_in(&mut self, term: Term, transfer: bool) {
        let current = self.hard_state.term;
        assert!(term > current, "a campaign for term {term} in {current}");
        assert!(!self.is_leader(), "the leader of {current} campaigns");
        self.role = Role::Candidate(Candidacy {
            votes: BTreeMap::new(),
            transfer,
        });
        self.leader = None;
        self.leader_contact_at = None;
        self.reset_election_timer();
        self.set_hard_state(term, Some(self.config.id));
    }

    /// Sends PreVote or RequestVote to the voters that have not replied yet. Repeated at every heartbeat
    /// interval, so that a lost request or reply does not cost a whole election timeout.
    fn request_votes(&mut self) {
        let (last_index, last_term) = (self.log.last_index(), self.log.last_term());
        let (term, body, votes) = match &self.role {
            Role::PreCandidate(candidacy) => {
                let body = Body::PreVote {
                    last_index,
                    last_term,
                };
                (self.hard_state.term.next(), body, &candidacy.votes)
            }
            Role::Candidate(candidacy) if self.out.hard_state_is_durable() => {
                let body = Body::Vote {
                    last_index,
                    last_term,
                    transfer: candidacy.transfer,
                };
                (self.hard_state.term, body, &candidacy.votes)
            }
            _ => return,
        };
        let membership = self.history.newest();
        for to in membership.replicas() {
            if membership.is_voter(to) && to != self.config.id && !votes.contains_key(&to) {
                let body = body.clone();
                self.out.send(to, Message { term, body });
            }
        }
    }

    /// Counts the candidate's own vote once it is durable, and then requests the other votes.
    pub(crate) fn maybe_vote_for_self(&mut self) {
        if !self.out.hard_state_is_durable() {
            return;
        }
        if let Role::Candidate(candidacy) = &mut self.role
            && candidacy.votes.insert(self.config.id, true).is_none()
        {
            // Restart the timeout, so that our own fsync does not use up the time for the voters' fsyncs.
            self.reset_election_timer();
            self.request_votes();
            self.count_votes();
        }
    }

    fn count_votes(&mut self) {
        let (Role::PreCandidate(candidacy) | Role::Candidate(candidacy)) = &self.role else {
            return;
        };
        let answer = |id| candidacy.votes.get(&id).copied();
        let ballot = quorum::ballot(self.history.newest(), answer);
        match (&self.role, ballot) {
            (_, Ballot::Open) => {}
            (_, Ballot::Lost) => self.become_follower(self.hard_state.term, None),
            (Role::PreCandidate(_), Ballot::Won) => self.become_candidate(false),
            (_, Ballot::Won) => self.become_leader(),
        }
    }

    fn become_leader(&mut self) {
        let (term, vote, logged) = (self.term(), self.hard_state.vote, self.log.last_term());
        assert_eq!(vote, Some(self.config.id), "the vote of {term}'s leader");
        assert!(logged <= term, "leads {term} with an entry of {logged}");
        let next = self.next_index();
        let peers = self.history.newest().replicas();
        let peers = peers
            .filter(|id| *id != self.config.id)
            .map(|id| (id, Progress::new(next, self.now)))
            .collect();
        self.role = Role::Leader(Box::new(Leader {
            peers,
            first_index: next,
            heartbeat_elapsed: 0,
            reads: Reads::default(),
            transfer: None,
        }));
        self.leader = Some(self.config.id);
        self.leader_contact_at = None;
        // Append a no-op. A leader may commit older entries only through one of its own term, so an idle
        // group would otherwise never commit or serve a read.
        self.append_own(Payload::Empty, None);
    }

    /// Steps down if no quorum has replied within the longest election timeout (CheckQuorum).
    pub(crate) fn check_quorum(&mut self) {
        let Role::Leader(leader) = &self.role else {
            return;
        };
        let heard = quorum::acknowledged(self.history.newest(), |id| {
            if id == self.config.id {
                self.now
            } else {
                leader.peers.get(&id).map_or(0, |peer| peer.contact_at)
            }
        });
        if self.now - heard >= u64::from(self.config.election_ticks_max) + self.grace_ticks {
            self.become_follower(self.hard_state.term, None);
        }
    }
}

impl Raft {
    /// Replies to a message of an older term, so that its sender learns the current term. A deposed leader
    /// may have no other way to learn it.
    ///
    /// The reply carries nothing but the term. By the time it arrives, the sender may lead that term, even
    /// after a restart, and must not mistake it for the reply to a newer request. If the reply echoed the
    /// number of the heartbeat's ReadIndex round:
    ///
    /// 1. A's heartbeat of term 1 with round 5 is delayed. A restarts, counts rounds anew, and leads term 2.
    /// 2. B, in term 2, answers the old heartbeat: "term 2, round 5". That reply is delayed too.
    /// 3. A is cut off; C is elected by B and commits x.
    /// 4. A client reads at A, in the new round 5. B's reply arrives, and the read misses x.
    pub(crate) fn answer_older_term(&mut self, from: ReplicaId, body: &Body) {
        let answer = match body {
            Body::Vote { .. } => Body::VoteReply { granted: false },
            Body::Append { prev_index, .. } => Body::AppendReply {
                prev_index: *prev_index,
                // Harmless even if the sender now leads this term: its `nextIndex` drops by one at most.
                outcome: AppendOutcome::Conflict {
                    index: *prev_index,
                    term: self.hard_state.term,
                },
            },
            Body::Heartbeat { .. } => Body::HeartbeatReply { read: 0 },
            Body::Chunk(chunk) => Body::ChunkReply {
                snapshot: chunk.snapshot,
                next: 0,
            },
            _ => return,
        };
        self.send_in_term(from, answer);
    }

    /// Adopts a message's newer term and becomes a follower. Returns `false` if the message must be ignored
    /// instead: a RequestVote while the leader is alive, unless it is part of a leadership transfer.
    pub(crate) fn move_to_newer_term(&mut self, from: ReplicaId, term: Term, body: &Body) -> bool {
        let leader = match body {
            Body::Vote { transfer, .. } => {
                if !transfer && self.has_leader_contact() {
                    return false;
                }
                None
            }
            Body::Append { .. } | Body::Heartbeat { .. } | Body::Chunk(_) | Body::TimeoutNow => {
                Some(from)
            }
            _ => None,
        };
        self.become_follower(term, leader);
        true
    }

    /// Accepts `from` as the leader of the current term. Returns `false` if the term has another leader.
    pub(crate) fn follow(&mut self, from: ReplicaId) -> bool {
        if self.leader == Some(from) && matches!(self.role, Role::Follower) {
            if self.leader_contact_at.is_none() {
                // The leader is back, so undo the shorter election timeout set when its connection was reset.
                self.reset_election_timer();
            }
            self.election_elapsed = 0;
            self.leader_contact_at = Some(self.now);
            return true;
        }
        if self.leader.is_some() {
            // A term has only one leader, so this message is bogus.
            return false;
        }
        assert!(!self.is_leader(), "the leader follows {from} in its term");
        self.become_follower(self.hard_state.term, Some(from));
        true
    }

    pub(crate) fn on_pre_vote(
        &mut self,
        from: ReplicaId,
        term: Term,
        last_index: Index,
        last_term: Term,
    ) {
        let granted = self.can_vote
            && term > self.hard_state.term
            && !self.has_leader_contact()
            && self.log.is_up_to_date(last_index, last_term);
        // A granted pre-vote is answered with the requested term. A refusal carries this replica's own term,
        // which the sender may not know yet.
        let term = if granted { term } else { self.hard_state.term };
        let body = Body::PreVoteReply { granted };
        self.out.send(from, Message { term, body });
        // The sender may have refused our pre-vote while it still had a leader. Now it has none, and its log
        // is too far behind ours to get our vote, so ask for its pre-vote again.
        if !self.log.is_up_to_date(last_index, last_term)
            && let Role::PreCandidate(candidacy) = &mut self.role
            && candidacy.votes.get(&from) == Some(&false)
        {
            candidacy.votes.remove(&from);
            self.request_votes();
        }
    }

    pub(crate) fn on_pre_vote_reply(&mut self, from: ReplicaId, term: Term, granted: bool) {
        if !granted && term > self.hard_state.term {
            self.become_follower(term, None);
            return;
        }
        // Ignore a late grant from the pre-vote for another term. A late refusal still counts.
        if granted && term != self.hard_state.term.next() {
            return;
        }
        if let Role::PreCandidate(candidacy) = &mut self.role {
            candidacy.votes.insert(from, granted);
            self.count_votes();
        }
    }

    pub(crate) fn on_vote(&mut self, from: ReplicaId, last_index: Index, last_term: Term) {
        let free = match self.hard_state.vote {
            Some(vote) => vote == from,
            None => self.leader.is_none(),
        };
        let granted = free && self.can_vote && self.log.is_up_to_date(last_index, last_term);
        if granted {
            assert!(!self.is_leader(), "the leader votes for {from} in its term");
            if self.hard_state.vote.is_none() {
                self.set_hard_state(self.hard_state.term, Some(from));
            }
            self.reset_election_timer();
        }
        // The reply is sent only once the vote is durable.
        self.send_in_term(from, Body::VoteReply { granted });
    }

    pub(crate) fn on_vote_reply(&mut self, from: ReplicaId, granted: bool) {
        if let Role::Candidate(candidacy) = &mut self.role {
            candidacy.votes.entry(from).or_insert(granted);
            self.count_votes();
        }
    }

    pub(crate) fn on_timeout_now(&mut self, from: ReplicaId) {
        if self.leader == Some(from) && matches!(self.role, Role::Follower) && self.may_campaign() {
            self.become_candidate(true);
        }
    }
}

//! The invariants that hold after every step, and the status that a replica reports.

use kvorum_base::{Index, ReplicaId, Term};

use crate::progress::Flow;
use crate::raft::{Raft, Role};
use crate::types::Payload;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RoleName {
    Follower,
    /// Runs a pre-vote, to learn whether it would win an election.
    PreCandidate,
    Candidate,
    Leader,
}

/// The mode in which the leader replicates to a follower.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FlowName {
    /// Sends one append at a time, to find where the logs agree.
    Probe,
    /// Pipelines appends without waiting for replies.
    Replicate,
    /// Sends no entries until the follower has installed a snapshot.
    Snapshot,
}

/// A replica's Raft state, for operators and tests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    pub id: ReplicaId,
    pub term: Term,
    pub role: RoleName,
    /// The leader of the term, if known.
    pub leader: Option<ReplicaId>,
    /// The highest index that this replica knows to be committed.
    pub commit: Index,
    /// The index of the last entry applied to the state machine.
    pub applied: Index,
    pub last_index: Index,
    /// The index up to which the log is durable on this replica's disk.
    pub persisted: Index,
    /// The index of the last entry that was compacted out of memory.
    pub base_index: Index,
    /// The log index of the entry that introduced the current membership.
    pub membership: Index,
    /// The total size of the uncommitted entries.
    pub uncommitted_bytes: usize,
    /// A leader's followers, in order of their ids.
    pub peers: Vec<PeerStatus>,
}

/// A follower's replication progress, as its leader sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerStatus {
    pub id: ReplicaId,
    /// The highest index that the follower is known to have synced (Raft's `matchIndex`).
    pub matched: Index,
    /// The index of the next entry to send to the follower (Raft's `nextIndex`).
    pub next: Index,
    pub flow: FlowName,
    /// The number of appends that the follower has not acknowledged yet.
    pub in_flight: usize,
    /// True if a snapshot is being sent to the follower. Entries may be sent in parallel.
    pub snapshot: bool,
    /// The number of ticks since the last message from the follower.
    pub silent_ticks: u64,
}

impl Raft {
    /// Returns the status for operators and tests. It allocates, so do not call it for every request.
    #[must_use]
    pub fn status(&self) -> Status {
        Status {
            id: self.config.id,
            term: self.hard_state.term,
            role: self.role_name(),
            leader: self.leader,
            commit: self.log.commit(),
            applied: self.log.applied(),
            last_index: self.log.last_index(),
            persisted: self.log.persisted(),
            base_index: self.log.base_index(),
            membership: self.history.newest().id,
            uncommitted_bytes: self.log.uncommitted_bytes(),
            peers: self.peers_status(),
        }
    }

    #[must_use]
    pub fn role_name(&self) -> RoleName {
        match &self.role {
            Role::Follower => RoleName::Follower,
            Role::PreCandidate(_) => RoleName::PreCandidate,
            Role::Candidate(_) => RoleName::Candidate,
            Role::Leader(_) => RoleName::Leader,
        }
    }

    fn peers_status(&self) -> Vec<PeerStatus> {
        let Role::Leader(leader) = &self.role else {
            return Vec::new();
        };
        let peers = leader.peers.iter().map(|(id, peer)| {
            let (flow, in_flight) = match &peer.flow {
                Flow::Probe { sent_at } => (FlowName::Probe, usize::from(sent_at.is_some())),
                Flow::Replicate(window) => (FlowName::Replicate, window.len()),
                Flow::Snapshot => (FlowName::Snapshot, 0),
            };
            PeerStatus {
                id: *id,
                matched: peer.matched,
                next: peer.next,
                flow,
                in_flight,
                snapshot: peer.sending.is_some(),
                silent_ticks: self.now - peer.contact_at,
            }
        });
        peers.collect()
    }

    /// Checks all invariants. Takes time linear in the log, so only tests and the simulator call it, after
    /// every step.
    ///
    /// # Panics
    /// If an invariant is broken.
    pub fn check(&self) {
        self.out.check();
        self.log.check();
        assert!(
            self.log.last_term() <= self.hard_state.term,
            "an entry of term {} in term {}",
            self.log.last_term(),
            self.hard_state.term
        );
        self.check_history();
        match &self.role {
            Role::Follower => assert_ne!(self.leader, Some(self.config.id)),
            Role::PreCandidate(_) => assert_eq!(self.leader, None),
            Role::Candidate(candidacy) => {
                assert_eq!(self.leader, None);
                assert_eq!(self.hard_state.vote, Some(self.config.id));
                assert!(
                    !candidacy.votes.contains_key(&self.config.id)
                        || self.out.hard_state_is_durable()
                );
            }
            Role::Leader(_) => self.check_leader(),
        }
    }

    fn check_history(&self) {
        let changes = self.history.changes();
        assert!(
            changes[0].0 <= self.log.base_index(),
            "the membership of the base {} is forgotten",
            self.log.base_index()
        );
        let in_log = self
            .log
            .entries(self.log.base_index().next()..=self.log.last_index())
            .filter_map(|entry| match &entry.payload {
                Payload::Membership(membership) => Some((entry.index, membership)),
                _ => None,
            });
        let known = changes[1..]
            .iter()
            .map(|(index, membership)| (*index, membership));
        assert!(
            in_log.eq(known),
            "the memberships differ from the log's: {changes:?}"
        );
    }

    fn check_leader(&self) {
        let Role::Leader(leader) = &self.role else {
            return;
        };
        assert_eq!(self.leader, Some(self.config.id));
        assert_eq!(self.hard_state.vote, Some(self.config.id));
        assert!(
            self.out.hard_state_is_durable(),
            "leads in a term that is not durable"
        );
        assert_eq!(self.log.last_term(), self.hard_state.term);
        assert!(
            leader.first_index > self.log.base_index() || self.log.commit() >= leader.first_index
        );
        let others = self
            .history
            .newest()
            .replicas()
            .filter(|id| *id != self.config.id);
        assert!(
            leader.peers.keys().copied().eq(others),
            "{:?}",
            leader.peers.keys()
        );
        for (id, peer) in &leader.peers {
            assert!(
                peer.matched < peer.next && peer.next <= self.log.last_index().next(),
                "follower {id}: {peer:?}, last {}",
                self.log.last_index()
            );
            assert!(peer.read <= self.read_number, "follower {id}: {peer:?}");
            let needs_snapshot = peer.state_lost || matches!(peer.flow, Flow::Snapshot);
            assert_eq!(
                peer.sending.is_some(),
                needs_snapshot,
                "follower {id}: {peer:?}"
            );
            if let Flow::Replicate(window) = &peer.flow {
                window.check(peer.matched, peer.next, &self.config);
            }
        }
    }
}

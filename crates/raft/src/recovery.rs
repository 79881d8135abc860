//! Forced recovery after a majority is lost for good: one replica continues as the only voter.
//!
//! Raft cannot do that by itself. An isolated replica cannot tell a dead majority from one that works behind
//! a partition, and continuing alone is right only in the first case. So an operator decides, and writes that
//! only the lost replicas had are lost.
//!
//! The replica campaigns in a new term and appends one entry: a membership with itself as the only voter. All
//! earlier entries stay, committed or not, since some may have been acknowledged. The membership is in force
//! as soon as it is in the log, so the replica's own vote is a majority. Entry and vote become durable
//! together or not at all. A crash before that changes nothing, and a crash after it leaves a single voter.
//!
//! Two things keep lost replicas from doing harm if they come back:
//!
//! - The term is far above any that a lost replica can have reached ([`TERMS_SKIPPED`]). So no entry of
//!   theirs has the term of one of ours, and two logs that agree in index and term agree in all before.
//! - The membership has a *floor*. Replica ids are assigned in rising order and never twice, so every
//!   non-member with an id below the floor was expelled. Every replica that has this membership ignores the
//!   messages of an expelled replica, whatever their term:
//!
//!   1. The expelled B and C come back. They are a majority of their old {A, B, C}, and B leads in a term
//!      above A's, since A's reply told it that term.
//!   2. B's entries arrive at A. If A accepted a newer term from anyone, it would roll back the writes that
//!      it has acknowledged since the recovery.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use kvorum_base::{Index, ReplicaId, Term};

use crate::raft::{Raft, Role};
use crate::types::{Entry, Membership, Payload};

/// The number of terms to skip when an operator forces a group without a quorum to recover, so that the lost
/// replicas never reach the new term. At one election every 10 ms, they would need a year.
pub const TERMS_SKIPPED: u64 = 1 << 32;

/// The reason why a replica refuses an operator's request to become the only voter. Nothing has changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RecoveryRefused {
    /// This replica leads, or is in contact with a leader.
    HasLeader,
    /// The replica has lost its state machine, or is installing a snapshot.
    NoState,
    /// The replica is not in the newest membership that it knows.
    NoMember,
    /// The replica's term is above the one that the operator gave, so the operator's information is stale.
    NewerTerm(Term),
}

impl fmt::Display for RecoveryRefused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HasLeader => write!(f, "a leader is heard"),
            Self::NoState => write!(f, "this replica has no whole state"),
            Self::NoMember => write!(f, "this replica is no member"),
            Self::NewerTerm(term) => write!(f, "this replica is in term {term} by now"),
        }
    }
}

impl std::error::Error for RecoveryRefused {}

impl Membership {
    /// Returns whether `replica` was expelled when an operator forced the group to recover from the loss of
    /// its quorum. All messages from such a replica are ignored.
    #[must_use]
    pub fn has_let_go(&self, replica: ReplicaId) -> bool {
        replica < self.floor && !self.nodes.contains_key(&replica)
    }
}

impl Raft {
    /// Makes this replica the only voter, because an operator says that no majority will ever come back.
    /// `term` is the highest term that the operator has seen at any replica, and `floor` is above every
    /// replica id assigned so far. Returns the log index of the new membership.
    ///
    /// # Errors
    /// If the recovery is impossible or unnecessary. Nothing has changed then.
    pub fn recover(&mut self, term: Term, floor: ReplicaId) -> Result<Index, RecoveryRefused> {
        let own = self.config.id;
        let newest = self.history.newest();
        let node = *newest.nodes.get(&own).ok_or(RecoveryRefused::NoMember)?;
        if self.has_leader_contact() {
            return Err(RecoveryRefused::HasLeader);
        }
        if self.state_lost || self.is_installing() {
            return Err(RecoveryRefused::NoState);
        }
        if self.hard_state.term > term {
            return Err(RecoveryRefused::NewerTerm(self.hard_state.term));
        }
        let above_all = newest.nodes.keys().last().map_or(0, |last| last.get() + 1);
        let floor = floor.max(ReplicaId(above_all)).max(newest.floor);
        // Discard any partial snapshot from the old leader.
        self.incoming = None;
        self.stand_in(Term(term.get() + TERMS_SKIPPED), false);
        let index = self.next_index();
        let membership = Membership {
            id: index,
            voters: BTreeSet::from([own]),
            nodes: [(own, node)].into(),
            floor,
            ..Membership::default()
        };
        let payload = Payload::Membership(Arc::new(membership));
        let term = self.hard_state.term;
        let data = (self.config.encode)(term, index, &payload);
        self.append(vec![Entry {
            index,
            term,
            payload,
            data,
        }]);
        debug_assert!(matches!(self.role, Role::Candidate(_)));
        self.finish();
        Ok(index)
    }
}

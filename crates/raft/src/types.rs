//! The basic types of Raft: entries, memberships, and the state that must survive a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::{Index, NodeId, ReplicaId, Term};

/// The kind of a log entry. Raft interprets only memberships; commands are opaque to it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Payload {
    /// The empty entry that every leader appends first: without an entry of its own term it may not
    /// count older ones as committed (Raft paper, section 5.4.2).
    Empty,
    /// A command for the state machine.
    Command,
    /// A new set of members, in force as soon as it is in the log.
    Membership(Arc<Membership>),
}

/// One entry of the replicated log.
///
/// Invariants: `index` is at least 1; `data` is the whole entry, encoded once by its proposer, so that the
/// same bytes are in memory, on disk and on the wire.
#[derive(Clone, PartialEq, Eq)]
pub struct Entry {
    pub index: Index,
    /// The term of the leader that appended this entry.
    pub term: Term,
    pub payload: Payload,
    /// The encoded entry, which Raft does not interpret.
    pub data: Bytes,
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match &self.payload {
            Payload::Empty => "empty",
            Payload::Command => "command",
            Payload::Membership(_) => "membership",
        };
        write!(f, "{}@{}:{kind}", self.index, self.term)
    }
}

/// The term and vote, which must survive a restart (Raft paper, figure 2, "persistent state").
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct HardState {
    /// The highest term this replica has seen.
    pub term: Term,
    /// The candidate that this replica voted for in `term`.
    pub vote: Option<ReplicaId>,
}

/// The voters and learners of a group (Raft's configuration).
///
/// Invariants: `voters` is never empty; `outgoing` is empty except in a joint phase (Raft thesis,
/// section 4.3), in which every decision needs a majority of both; learners are in neither; `nodes`
/// has exactly the replicas of the three sets.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Membership {
    /// The index of the entry that introduced this membership; 0 for the first one. A membership change names
    /// the id that it starts from, so that of two concurrent changes only one succeeds.
    pub id: Index,
    /// The voters; in a joint phase the new ones.
    pub voters: BTreeSet<ReplicaId>,
    /// The old voters in a joint phase; else empty.
    pub outgoing: BTreeSet<ReplicaId>,
    /// The replicas that receive the log but neither vote nor count toward a quorum.
    pub learners: BTreeSet<ReplicaId>,
    /// The node that hosts each replica.
    pub nodes: BTreeMap<ReplicaId, NodeId>,
    /// Non-members with an id below this one were expelled when an operator forced a recovery from quorum
    /// loss (`recovery.rs`), and their messages are ignored. 0 if that never happened. Never decreases.
    pub floor: ReplicaId,
}

impl Membership {
    #[must_use]
    pub fn initial(voters: impl IntoIterator<Item = (ReplicaId, NodeId)>) -> Self {
        let nodes: BTreeMap<ReplicaId, NodeId> = voters.into_iter().collect();
        Self {
            voters: nodes.keys().copied().collect(),
            nodes,
            ..Self::default()
        }
    }

    /// Returns whether the group is in joint consensus, where every decision needs two majorities.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Returns whether `replica` is among the new or the outgoing voters.
    #[must_use]
    pub fn is_voter(&self, replica: ReplicaId) -> bool {
        self.voters.contains(&replica) || self.outgoing.contains(&replica)
    }

    pub fn replicas(&self) -> impl Iterator<Item = ReplicaId> + '_ {
        self.nodes.keys().copied()
    }
}

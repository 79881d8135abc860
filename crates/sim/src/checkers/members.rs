//! Checks membership changes: a deleted replica never comes back, a removed one is never a member again, and
//! a learner becomes a voter only once it has a state and all entries that were committed when the shard
//! manager ordered its promotion.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::{Index, ReplicaId};
use kvorum_raft::{Membership, Raft};

#[derive(Clone, Copy, Default, Debug)]
struct SeenReplica {
    /// The highest index that the replica was observed to have synced.
    persisted: Index,
    has_had_state: bool,
}

/// Checks the membership changes of one Raft group.
#[derive(Default, Debug)]
pub struct Members {
    held: BTreeMap<ReplicaId, SeenReplica>,
    /// For each learner, the commit index at the time when its promotion to voter was requested.
    needed: BTreeMap<ReplicaId, Index>,
    /// The learners that must never become voters, because the group refused their promotion.
    refused: BTreeSet<ReplicaId>,
    /// The replicas that the group has removed, and whose deletion was requested.
    let_go: BTreeSet<ReplicaId>,
    /// The replicas whose deletion was confirmed.
    deleted: BTreeSet<ReplicaId>,
    /// The voters of the last committed membership.
    voters: BTreeSet<ReplicaId>,
}

impl Members {
    /// Records that a learner's promotion to voter was requested while the commit index was `commit`.
    pub fn promoted(&mut self, replica: ReplicaId, commit: Index) {
        self.needed.insert(replica, commit);
    }

    pub fn not_promoted(&mut self, replica: ReplicaId) {
        self.refused.insert(replica);
    }

    pub fn let_go(&mut self, replica: ReplicaId) {
        self.let_go.insert(replica);
    }

    pub fn deleted(&mut self, replica: ReplicaId) {
        self.deleted.insert(replica);
    }

    /// Records how far a replica has synced its log, and whether it has a state machine.
    ///
    /// # Errors
    /// If the replica was deleted earlier.
    pub fn examined(&mut self, raft: &Raft, has_state: bool) -> Result<(), String> {
        let replica = raft.id();
        if self.deleted.contains(&replica) {
            return Err(format!("replica {replica} was deleted, and is here again"));
        }
        let held = self.held.entry(replica).or_default();
        held.persisted = held.persisted.max(raft.persisted_index());
        held.has_had_state |= has_state;
        Ok(())
    }

    /// Checks a membership that was just observed as committed for the first time.
    ///
    /// # Errors
    /// If it contains a removed replica, or a voter whose promotion was refused or came too early.
    pub fn committed(&mut self, membership: &Membership) -> Result<(), String> {
        let id = membership.id;
        if let Some(replica) = membership.replicas().find(|id| self.let_go.contains(id)) {
            return Err(format!(
                "replica {replica} was let go, and is a member by {id}"
            ));
        }
        if let Some(replica) = membership.voters.intersection(&self.refused).next() {
            return Err(format!(
                "replica {replica} is a voter by {id}, which its group had refused"
            ));
        }
        let before = std::mem::replace(&mut self.voters, membership.voters.clone());
        for replica in membership.voters.difference(&before) {
            let Some(needed) = self.needed.get(replica) else {
                continue;
            };
            let held = self.held.get(replica).copied().unwrap_or_default();
            if held.persisted < *needed || !held.has_had_state {
                return Err(format!(
                    "replica {replica} is a voter by {id} with {held:?}, and {needed} was committed"
                ));
            }
        }
        Ok(())
    }
}

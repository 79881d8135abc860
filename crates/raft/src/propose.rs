//! How a leader appends to its log: commands, membership changes, and no-op entries.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::{Index, ReplicaId};

use crate::bugs;
use crate::effect::{Effect, Persist};
use crate::membership::{self, MembershipRefused, Target};
use crate::progress::Progress;
use crate::raft::{ProposeRefused, Raft, Role};
use crate::types::{Entry, Membership, Payload};

impl Raft {
    /// Appends a command. `data` is the whole encoded entry, made for [`Raft::next_index`] and
    /// [`Raft::term`]. The entry goes to the followers and to the local disk in parallel. It is committed
    /// when [`Raft::commit`] reaches the returned index and the entry there still has this term.
    ///
    /// # Errors
    /// If the proposal is refused. The command then certainly never takes effect.
    pub fn propose(&mut self, data: Bytes) -> Result<Index, ProposeRefused> {
        let Role::Leader(leader) = &self.role else {
            return Err(ProposeRefused::NotLeader);
        };
        if leader.transfer.is_some() {
            return Err(ProposeRefused::Transferring);
        }
        let uncommitted = self.log.uncommitted_bytes();
        if uncommitted > 0 && uncommitted + data.len() > self.config.uncommitted_bytes_max {
            return Err(ProposeRefused::Busy);
        }
        let index = self.append_own(Payload::Command, Some(data));
        self.finish();
        Ok(index)
    }

    /// Begins a membership change that was planned against the membership with the id `expected`. A change of
    /// voters passes through joint consensus, which the leader ends by itself.
    ///
    /// # Errors
    /// If the change is refused. Nothing has changed then, except that a learner that lags too far for
    /// promotion must reach the current commit index before the next attempt.
    pub fn propose_membership(
        &mut self,
        expected: Index,
        target: &Target,
    ) -> Result<Index, MembershipRefused> {
        let own_term = self.commit_is_of_own_term();
        let commit = self.log.commit();
        let present = Arc::clone(self.history.newest());
        let Role::Leader(leader) = &mut self.role else {
            return Err(MembershipRefused::NotLeader);
        };
        if leader.transfer.is_some() {
            return Err(MembershipRefused::Transferring);
        }
        // Allow one membership change at a time, and none while an earlier leader's may be uncommitted.
        if !own_term || commit < present.id {
            return Err(MembershipRefused::InProgress);
        }
        let next = membership::begin(&present, expected, target)?;
        for id in &next.voters {
            if present.learners.contains(id) && !self.config.planted.has(bugs::PROMOTED_TOO_EARLY) {
                let peer = leader.peers.get_mut(id).expect("a peer for every learner");
                require_caught_up(*id, peer, commit)?;
            }
        }
        let index = self.append_membership(next);
        self.finish();
        Ok(index)
    }

    pub(crate) fn append_membership(&mut self, mut next: Membership) -> Index {
        next.id = self.next_index();
        self.append_own(Payload::Membership(Arc::new(next)), None)
    }

    /// Appends and replicates an entry as the leader. Without `data`, `Config::encode` encodes the payload.
    pub(crate) fn append_own(&mut self, payload: Payload, data: Option<Bytes>) -> Index {
        let (term, index) = (self.hard_state.term, self.next_index());
        let data = data.unwrap_or_else(|| (self.config.encode)(term, index, &payload));
        let changes_members = matches!(payload, Payload::Membership(_));
        self.append(vec![Entry {
            index,
            term,
            payload,
            data,
        }]);
        if changes_members {
            self.refresh_peers();
        }
        self.broadcast_appends();
        if self.config.planted.has(bugs::REPLY_BEFORE_SYNC) {
            self.maybe_commit();
        }
        index
    }

    /// Appends entries, replacing any old ones from the first index on, and requests their disk write.
    pub(crate) fn append(&mut self, entries: Vec<Entry>) {
        let Some(first) = entries.first().map(|entry| entry.index) else {
            return;
        };
        assert!(
            first > self.log.commit() || self.config.planted.has(bugs::COMMITTED_TRUNCATED),
            "an append at {first} would take back the committed {}",
            self.log.commit()
        );
        self.history.truncate(first);
        for entry in &entries {
            if let Payload::Membership(membership) = &entry.payload {
                self.history.push(entry.index, Arc::clone(membership));
            }
        }
        let seq = self.out.persist(Persist::Append(entries.clone()));
        self.log.append(seq, entries);
    }

    fn refresh_peers(&mut self) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let membership = self.history.newest();
        let next = self.log.last_index();
        for id in membership.replicas().filter(|id| *id != self.config.id) {
            let fresh = || Progress::new(next, self.now);
            leader.peers.entry(id).or_insert_with(fresh);
        }
        let gone = |id: &ReplicaId| !membership.nodes.contains_key(id);
        while let Some(id) = leader.peers.keys().copied().find(gone) {
            let peer = leader.peers.remove(&id).expect("just found");
            if let Some(snapshot) = peer.running() {
                self.out.emit(Effect::SnapshotDone { to: id, snapshot });
            }
        }
    }
}

fn require_caught_up(
    replica: ReplicaId,
    peer: &mut Progress,
    commit: Index,
) -> Result<(), MembershipRefused> {
    let needed = peer.promotion.unwrap_or(commit);
    if peer.matched >= needed {
        return Ok(());
    }
    peer.promotion = Some(commit);
    Err(MembershipRefused::NotCaughtUp {
        replica,
        matched: peer.matched,
        needed: commit,
    })
}

//! Leadership transfer (Raft thesis, section 3.10).
//!
//! The leader stops accepting proposals, brings the successor up to its last entry, and tells it to campaign
//! immediately. Voters grant their votes although the leader is alive, since the request is flagged as a
//! transfer. If nothing has happened after an election timeout, the leader resumes and notifies the caller. A
//! retry then prefers another successor. A late [`Body::TimeoutNow`] does no harm: it starts an election, as
//! any timeout could.

use std::cmp::Reverse;
use std::fmt;

use kvorum_base::ReplicaId;

use crate::effect::Effect;
use crate::message::Body;
use crate::progress::Progress;
use crate::raft::{Raft, Role};

/// How long a voter is the last choice as next leader after a leadership transfer to it has failed, in
/// multiples of `election_ticks_max`.
const PASSED_OVER_ELECTIONS: u64 = 10;

#[derive(Debug)]
pub(crate) struct Transfer {
    pub(crate) to: ReplicaId,
    started_at: u64,
}

/// The reason why a leadership transfer was refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransferRefused {
    NotLeader,
    /// The replica is not a voter of the membership in force, or leads already.
    NotVoter(ReplicaId),
    /// No other voter has replied within the shortest election timeout.
    Nobody,
}

impl fmt::Display for TransferRefused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeader => write!(f, "not the leader"),
            Self::NotVoter(id) => write!(f, "replica {id} cannot take over"),
            Self::Nobody => write!(f, "no other voter was heard lately"),
        }
    }
}

impl std::error::Error for TransferRefused {}

impl Raft {
    /// Transfers the leadership to a voter. `None` picks the most up-to-date voter that has not failed a
    /// transfer recently. [`Effect::RoleChanged`] or [`Effect::TransferFailed`] reports the result. A second
    /// call replaces the first.
    ///
    /// # Errors
    /// If this replica does not lead or nobody can take over.
    pub fn transfer(&mut self, to: Option<ReplicaId>) -> Result<(), TransferRefused> {
        let best = self.best_successor();
        let Role::Leader(leader) = &mut self.role else {
            return Err(TransferRefused::NotLeader);
        };
        let to = match to {
            Some(to) if self.history.newest().voters.contains(&to) && to != self.config.id => to,
            Some(to) => return Err(TransferRefused::NotVoter(to)),
            None => best.ok_or(TransferRefused::Nobody)?,
        };
        leader.transfer = Some(Transfer {
            to,
            started_at: self.now,
        });
        self.send_appends(to);
        self.maybe_hand_over();
        Ok(())
    }

    #[must_use]
    pub fn transferring(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.transfer.is_some())
    }

    /// Returns the most up-to-date voter among those that replied recently. A voter that needs a snapshot
    /// ranks last, since it could not campaign yet. One that recently failed to take over ranks low too, so
    /// that retries do not keep choosing it.
    pub(crate) fn best_successor(&self) -> Option<ReplicaId> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        let lately = u64::from(self.config.election_ticks_min);
        let passed_over = PASSED_OVER_ELECTIONS * u64::from(self.config.election_ticks_max);
        let failed_at = |peer: &Progress| {
            peer.transfer_failed_at
                .filter(|at| self.now - at < passed_over)
        };
        leader
            .peers
            .iter()
            .filter(|(id, peer)| {
                self.history.newest().voters.contains(id) && self.now - peer.contact_at < lately
            })
            .max_by_key(|(id, peer)| {
                let whole = peer.sending.is_none();
                let failed_at = Reverse(failed_at(peer));
                (whole, failed_at, peer.matched, Reverse(**id))
            })
            .map(|(id, _)| *id)
    }

    /// Sends `TimeoutNow` once the successor has all entries. Repeated at each heartbeat, in case it is lost.
    pub(crate) fn maybe_hand_over(&mut self) {
        let Role::Leader(leader) = &self.role else {
            return;
        };
        let Some(transfer) = &leader.transfer else {
            return;
        };
        let to = transfer.to;
        let holds_all = |matched| matched == self.log.last_index();
        if leader
            .peers
            .get(&to)
            .is_some_and(|peer| holds_all(peer.matched))
        {
            self.send_in_term(to, Body::TimeoutNow);
        }
    }

    /// Abandons a leadership transfer after an election timeout, or when the successor has left the group.
    pub(crate) fn tick_transfer(&mut self) {
        let timeout = u64::from(self.config.election_ticks_max);
        let now = self.now;
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let peers = &mut leader.peers;
        let over = leader.transfer.take_if(|transfer| {
            now - transfer.started_at >= timeout || !peers.contains_key(&transfer.to)
        });
        if let Some(Transfer { to, .. }) = over {
            if let Some(peer) = peers.get_mut(&to) {
                peer.transfer_failed_at = Some(now);
            }
            self.out.emit(Effect::TransferFailed { to });
        }
    }
}

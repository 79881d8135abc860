//! A busy leader may send small entries at once only to the followers that a majority needs.
//!
//! Each append costs a follower a wake-up and a sync, however small it is. Where the replicas share
//! processors and a disk, that work delays the majority's. So the other voters are *spared*: they get what
//! has gathered at the next tick, in one append. To the protocol that is a slow link, and nothing else.
//!
//! If a needed replica stalls, the commit waits for that tick. So the caller has to allow sparing, and an
//! entry goes to all unless the needed replicas have synced every entry before it. The needed followers are
//! those with the lowest ids, since they stand first when the leader's process ends ([`Raft::link_reset`]).

use kvorum_base::ReplicaId;

use crate::progress::Flow;
use crate::raft::{Raft, Role};

/// A leader is busy after a tick with so many entries. With fewer, one append for all would save little.
const BUSY_ENTRIES: u32 = 4;
/// The content of a larger entry costs a follower more than the append.
const ENTRY_BYTES_MAX: usize = 128 << 10;

/// Whom a leader spares, and whether it may.
#[derive(Debug, Default)]
pub(crate) struct Sparing {
    is_allowed: bool,
    entries_in_tick: u32,
    is_busy: bool,
    /// They are sent no entries. Each tick empties it.
    pub(crate) spared: Vec<ReplicaId>,
}

impl Raft {
    /// Allows or forbids this leader to spare followers; a new leader spares none. Forbidding it sends what
    /// they lack.
    pub fn set_can_spare(&mut self, can: bool) {
        if let Role::Leader(leader) = &mut self.role {
            leader.sparing.is_allowed = can;
        }
        if !can {
            self.send_to_spared();
        }
    }

    /// Decides who does not get the last entry at once.
    pub(crate) fn choose_spared(&mut self, is_command: bool, bytes: usize) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let (sparing, peers) = (&mut leader.sparing, &leader.peers);
        sparing.entries_in_tick = sparing.entries_in_tick.saturating_add(1);
        let (members, last) = (self.history.newest(), self.log.last_index());
        let mut followers = peers.iter().filter(|(id, _)| members.voters.contains(id));
        let mut needed = followers.by_ref().take(members.voters.len() / 2);
        let pays = sparing.is_allowed && sparing.is_busy && is_command && bytes <= ENTRY_BYTES_MAX;
        let spares = pays
            && !members.is_joint()
            && members.voters.contains(&self.config.id)
            && self.log.persisted() == last.prev()
            && needed.all(|(_, peer)| peer.matched == last.prev());
        if !spares {
            return sparing.spared.clear();
        }
        // One that is catching up goes on at its own pace.
        let current = followers
            .filter(|(_, peer)| peer.next == last && matches!(peer.flow, Flow::Replicate(_)));
        sparing.spared.extend(current.map(|(id, _)| *id));
    }

    pub(crate) fn tick_sparing(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            let sparing = &mut leader.sparing;
            sparing.is_busy = std::mem::take(&mut sparing.entries_in_tick) >= BUSY_ENTRIES;
        }
        self.send_to_spared();
    }

    pub(crate) fn send_to_spared(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            for to in std::mem::take(&mut leader.sparing.spared) {
                self.send_appends(to);
            }
        }
    }
}

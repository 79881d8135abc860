//! Speculative runs that end at the same moment share one ReadIndex request at each replica.
//!
//! A round must begin after the runs that it confirms. The dispatcher sends a sub-request only once all runs
//! that were due have ended. So until then further runs may join it, and no later one.

use std::collections::BTreeMap;

use kvorum_base::GroupId;

/// Identifies one wait of a script for a ReadIndex round. It holds the script's id, and the position of the
/// awaited replica in the list of replicas that the script read.
pub(super) type Waiter = (u64, u32);

#[derive(Default, Debug)]
pub(super) struct SharedRounds {
    /// The unsent ReadIndex requests: the Raft group, the script that asked, and the scripts that joined it.
    open: Vec<(GroupId, Waiter, Vec<Waiter>)>,
    /// For each ReadIndex request in flight, by the script that sent it: the other scripts that wait for it.
    closed: BTreeMap<Waiter, Vec<Waiter>>,
}

impl SharedRounds {
    /// Lets other scripts that run outside the log share a ReadIndex request that is about to be sent.
    pub(super) fn open(&mut self, group: GroupId, requester: Waiter) {
        self.open.push((group, requester, Vec::new()));
    }

    /// Lets a script share a Raft group's unsent ReadIndex request. Returns false if there is none.
    pub(super) fn join(&mut self, group: GroupId, waiter: Waiter) -> bool {
        let found = self.open.iter_mut().find(|(other, ..)| *other == group);
        found.map(|(.., joined)| joined.push(waiter)).is_some()
    }

    pub(super) fn close(&mut self) {
        let shared = self
            .open
            .drain(..)
            .filter(|(.., joined)| !joined.is_empty());
        (self.closed).extend(shared.map(|(_, requester, joined)| (requester, joined)));
    }

    pub(super) fn is_closed(&self) -> bool {
        self.open.is_empty()
    }

    /// Removes and returns all scripts that waited for the finished ReadIndex request that `requester` made.
    pub(super) fn take(&mut self, requester: Waiter) -> impl Iterator<Item = Waiter> + use<> {
        std::iter::once(requester).chain(self.closed.remove(&requester).unwrap_or_default())
    }
}

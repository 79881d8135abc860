//! Sending a follower old entries that are no longer in the leader's memory.
//!
//! The caller may still have them on disk. The leader requests them by [`Effect::EntriesWanted`], and keeps
//! them in the follower's *backlog* until the follower has acknowledged them. The leader requests more as
//! soon as the backlog is sent, so the disk reads while the follower syncs. If the caller refuses, the
//! follower gets a snapshot.
//!
//! Only applied entries leave memory, so backlog entries are committed. A late response from the caller is
//! therefore still valid, even if the leader made the request in an earlier term.

use std::collections::VecDeque;

use kvorum_base::{Index, ReplicaId, Term};

use crate::effect::Effect;
use crate::progress::Flow;
use crate::raft::{Raft, Role};
use crate::types::Entry;

/// Old log entries that were read from disk for one lagging follower.
///
/// Invariant: the entries are consecutive, and follow `base`.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// The index and term of the entry before the first of `entries`.
    base: Option<(Index, Term)>,
    entries: VecDeque<Entry>,
    /// While a request to read entries from disk is pending: the index after which they begin.
    requested_after: Option<Index>,
    /// The term of the follower's entry at its last log conflict. The next disk read skips newer terms.
    follower_term: Option<Term>,
}

impl Backlog {
    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        match self.base? {
            (base, term) if base == index => Some(term),
            _ => self.starting_at(index).next().map(|entry| entry.term),
        }
    }

    /// Returns the entries from index `first` on, or none if the backlog lacks that entry.
    pub(crate) fn starting_at(&self, first: Index) -> impl Iterator<Item = &Entry> {
        let skipped = match self.base {
            Some((base, _)) if base < first => (first - base.next()) as usize,
            _ => usize::MAX,
        };
        self.entries.range(skipped.min(self.entries.len())..)
    }

    pub(crate) fn acknowledged(&mut self, matched: Index) {
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.index <= matched) {
            self.base = Some((entry.index, entry.term));
        }
    }

    pub(crate) fn clear(&mut self) {
        (self.base, self.entries, self.follower_term) = (None, VecDeque::new(), None);
    }

    /// Clears the backlog and records the term at which the follower's log conflicts with the leader's. The
    /// next disk read can then skip all entries of newer terms.
    pub(crate) fn refused_with(&mut self, term: Term) {
        self.clear();
        self.follower_term = Some(term);
    }

    /// Returns a request to read the entries after `after` from disk, unless a request is already pending.
    pub(crate) fn maybe_request(&mut self, to: ReplicaId, after: Index) -> Option<Effect> {
        self.requested_after.is_none().then(|| {
            self.requested_after = Some(after);
            Effect::EntriesWanted {
                to,
                after,
                term_max: self.follower_term.take(),
            }
        })
    }

    fn add(&mut self, base: (Index, Term), entries: Vec<Entry>) {
        let last = self.entries.back().map(|entry| (entry.index, entry.term));
        if last != Some(base) {
            self.entries.clear();
            self.base = Some(base);
        }
        self.entries.extend(entries);
    }
}

impl Raft {
    /// Delivers the entries that [`Effect::EntriesWanted`] requested. `base` is the index and term of the
    /// entry just before them.
    ///
    /// # Panics
    /// If `entries` is empty, has a gap, or is not committed.
    pub fn entries_ready(&mut self, to: ReplicaId, base: (Index, Term), entries: Vec<Entry>) {
        let last = base.0 + entries.len() as u64;
        assert_eq!(entries.last().map(|entry| entry.index), Some(last));
        assert!(last <= self.log.commit(), "entry {last} is not committed");
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(peer) = leader.peers.get_mut(&to) else {
            return;
        };
        let is_current = peer.backlog.requested_after.take() == Some(peer.next.prev());
        if is_current && matches!(peer.flow, Flow::Probe { sent_at: None }) {
            peer.next = peer.next.min(base.0.max(peer.matched).next());
        }
        peer.backlog.add(base, entries);
        peer.backlog.acknowledged(peer.matched);
        self.send_appends(to);
    }

    /// Reports that the entries requested by [`Effect::EntriesWanted`] are gone from disk, or that sending a
    /// snapshot would be cheaper.
    pub fn entries_refused(&mut self, to: ReplicaId) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(peer) = leader.peers.get_mut(&to) else {
            return;
        };
        if peer.backlog.requested_after.take() != Some(peer.next.prev()) {
            return self.send_appends(to);
        }
        if let Some(effect) = peer.wait_for_snapshot(to) {
            self.out.emit(effect);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::progress::Progress;

    /// A new replica refuses AppendEntries with conflict term 0 and gets a snapshot. The leader must then
    /// forget that term, since no entry after the snapshot is that old.
    #[test]
    fn the_term_of_a_refusal_does_not_outlast_a_snapshot() {
        let (to, after) = (ReplicaId(2), Index(500));
        let mut follower = Progress::new(Index(1), 0);
        follower.backlog.refused_with(Term::ZERO);
        follower.wait_for_snapshot(to);
        let term_max = None;
        assert_eq!(
            follower.backlog.maybe_request(to, after),
            Some(Effect::EntriesWanted {
                to,
                after,
                term_max
            })
        );
    }
}

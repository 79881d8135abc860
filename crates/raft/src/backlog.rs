//! Feeding a follower with entries that have left the leader's memory.
//!
//! The caller may still have them on its disk. The leader asks for them by [`Effect::EntriesWanted`], and
//! keeps what it gets in the follower's *backlog* until the follower has acknowledged it. It asks for more as
//! soon as the backlog is on its way, so the disk reads while the follower syncs. If the caller refuses, the
//! follower gets a snapshot.
//!
//! Only applied entries leave the memory, so these are committed. A late answer, also one to an earlier term
//! of this leader, is therefore as true as a timely one.

use std::collections::VecDeque;

use kvorum_base::{Index, ReplicaId, Term};

use crate::effect::Effect;
use crate::progress::Flow;
use crate::raft::{Raft, Role};
use crate::types::Entry;

/// Old entries that were read for one follower.
///
/// Invariant: the entries are consecutive, and follow `base`.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// The entry before the first one.
    base: Option<(Index, Term)>,
    entries: VecDeque<Entry>,
    /// The index after which the caller was asked for entries, until it answers.
    asked_after: Option<Index>,
    /// The term with which the follower has refused an append, until the next question.
    follower_term: Option<Term>,
}

impl Backlog {
    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        match self.base? {
            (base, term) if base == index => Some(term),
            _ => self.starting_at(index).next().map(|entry| entry.term),
        }
    }

    /// The entries from `first` on; none if that one is not here.
    pub(crate) fn starting_at(&self, first: Index) -> impl Iterator<Item = &Entry> {
        let skipped = match self.base {
            Some((base, _)) if base < first => (first - base.next()) as usize,
            _ => usize::MAX,
        };
        self.entries.range(skipped.min(self.entries.len())..)
    }

    /// Drops the entries that the follower has.
    pub(crate) fn acknowledged(&mut self, matched: Index) {
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.index <= matched) {
            self.base = Some((entry.index, entry.term));
        }
    }

    pub(crate) fn clear(&mut self) {
        (self.base, self.entries, self.follower_term) = (None, VecDeque::new(), None);
    }

    /// The follower's log has this term where it may agree. The caller finds that place in one step.
    pub(crate) fn refused_with(&mut self, term: Term) {
        self.clear();
        self.follower_term = Some(term);
    }

    /// The question for the entries after an index, unless one is open.
    pub(crate) fn maybe_ask(&mut self, to: ReplicaId, after: Index) -> Option<Effect> {
        self.asked_after.is_none().then(|| {
            self.asked_after = Some(after);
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
    /// Hands over what [`Effect::EntriesWanted`] asked for: the entries that follow the one with the index
    /// and the term of `base`.
    ///
    /// # Panics
    /// If there are none, or they have a gap or are not committed.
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
        let is_current = peer.backlog.asked_after.take() == Some(peer.next.prev());
        if is_current && matches!(peer.flow, Flow::Probe { sent_at: None }) {
            peer.next = peer.next.min(base.0.max(peer.matched).next());
        }
        peer.backlog.add(base, entries);
        peer.backlog.acknowledged(peer.matched);
        self.send_appends(to);
    }

    /// The entries that [`Effect::EntriesWanted`] asked for are gone, or cost more than a snapshot.
    pub fn entries_refused(&mut self, to: ReplicaId) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(peer) = leader.peers.get_mut(&to) else {
            return;
        };
        if peer.backlog.asked_after.take() != Some(peer.next.prev()) {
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

    /// A new replica refuses with term 0 and gets a snapshot. No entry after that snapshot has so old a term.
    #[test]
    fn the_term_of_a_refusal_does_not_outlast_a_snapshot() {
        let (to, after) = (ReplicaId(2), Index(500));
        let mut follower = Progress::new(Index(1), 0);
        follower.backlog.refused_with(Term::ZERO);
        follower.wait_for_snapshot(to);
        let term_max = None;
        assert_eq!(
            follower.backlog.maybe_ask(to, after),
            Some(Effect::EntriesWanted {
                to,
                after,
                term_max
            })
        );
    }
}

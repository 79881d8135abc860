//! How a follower handles its leader's appends and heartbeats (Raft paper, section 5.3).

use kvorum_base::{Index, ReplicaId, Term};

use crate::bugs;
use crate::effect::Persist;
use crate::message::{AppendOutcome, Body, Message};
use crate::raft::Raft;
use crate::types::Entry;

impl Raft {
    /// Returns whether a leader's message shows that the leader lacks an entry that is committed here. That
    /// is impossible unless a voter has lost durable state (leader completeness, section 5.4.3).
    #[must_use]
    pub fn is_contradicted_by(&self, from: ReplicaId, message: &Message) -> bool {
        let (log, commit) = (&self.log, self.log.commit());
        let differs = |index: Index, term: Term| {
            let is_newer = || Some(term) > log.term_at(commit);
            index <= commit && log.term_at(index).map_or_else(is_newer, |own| own != term)
        };
        // Compare the data too: a voter whose disk lost its vote may elect a second leader in one term.
        let is_other = |entry: &Entry| {
            let own = log.entry(entry.index).filter(|own| !own.data.is_empty());
            differs(entry.index, entry.term) || own.is_some_and(|own| own.data != entry.data)
        };
        let contradicts = match &message.body {
            Body::Append {
                prev_index,
                prev_term,
                entries,
                ..
            } => {
                let mut committed = entries.iter().take_while(|entry| entry.index <= commit);
                differs(*prev_index, *prev_term) || committed.any(is_other)
            }
            Body::Chunk(chunk) => differs(chunk.snapshot.index, chunk.snapshot.term),
            _ => false,
        };
        contradicts
            && message.term >= self.hard_state.term
            && message.is_plausible()
            && !self.history.newest().has_let_go(from)
    }

    pub(crate) fn on_append(
        &mut self,
        from: ReplicaId,
        prev_index: Index,
        prev_term: Term,
        entries: Vec<Entry>,
        commit: Index,
    ) {
        if !self.follow(from) {
            return;
        }
        // A committed entry always matches the leader's, even if its term was compacted away.
        let committed = prev_index <= self.log.commit();
        if !committed && !self.log.matches(prev_index, prev_term) {
            let upto = prev_index.min(self.log.last_index());
            let position = self.log.last_not_newer(upto, prev_term);
            let position = position.unwrap_or(self.log.commit()).max(self.log.commit());
            assert!(
                position <= prev_index,
                "hint {position} is beyond {prev_index}"
            );
            let term = self.log.term_at(position).unwrap_or(Term::ZERO);
            let outcome = AppendOutcome::Conflict {
                index: position,
                term,
            };
            self.send_in_term(
                from,
                Body::AppendReply {
                    prev_index,
                    outcome,
                },
            );
            return;
        }
        let last_new = prev_index + entries.len() as u64;
        if !self.take_entries(entries) {
            return;
        }
        let matched = last_new.max(self.log.commit());
        self.log
            .commit_to(commit.min(last_new).max(self.log.commit()));
        let seq = if self.config.planted.has(bugs::REPLY_BEFORE_SYNC) {
            0
        } else {
            self.log.durable_with(matched)
        };
        let outcome = AppendOutcome::Matched(matched);
        let term = self.hard_state.term;
        let body = Body::AppendReply {
            prev_index,
            outcome,
        };
        self.out.send_after(seq, from, Message { term, body });
    }

    /// Appends only the entries that the log lacks. Writing a known entry again would truncate the entries
    /// after it on disk:
    ///
    /// 1. Entries 6..10 are acknowledged and counted.
    /// 2. A delayed append of 6 and 7 arrives. Both are known, but they are written again.
    /// 3. After a restart the log ends at 7.
    ///
    /// Returns `false` if the entries contradict a committed one, so that no correct leader can have sent
    /// them.
    fn take_entries(&mut self, mut entries: Vec<Entry>) -> bool {
        let mut held = self.log.count_held(&entries);
        if self.config.planted.has(bugs::COMMITTED_TRUNCATED) {
            let base = self.log.base_index();
            held = entries
                .iter()
                .take_while(|entry| entry.index <= base)
                .count();
        }
        if self.config.planted.has(bugs::DUPLICATE_APPEND_WRITTEN)
            && held == entries.len()
            && held > 0
        {
            self.out.persist(Persist::Append(entries));
            return true;
        }
        let new = entries.split_off(held);
        if let Some(first) = new.first() {
            let contradicts = first.index <= self.log.commit()
                || self.log.term_at(first.index.prev()) > Some(first.term);
            if contradicts && !self.config.planted.has(bugs::COMMITTED_TRUNCATED) {
                return false;
            }
        }
        self.append(new);
        true
    }

    pub(crate) fn on_heartbeat(&mut self, from: ReplicaId, commit: Index, read: u64) {
        if !self.follow(from) {
            return;
        }
        // The leader caps `commit` at this follower's acknowledged index, so ignore one beyond the log.
        if commit <= self.log.last_index() {
            self.log.commit_to(commit.max(self.log.commit()));
        }
        self.send_in_term(from, Body::HeartbeatReply { read });
    }
}

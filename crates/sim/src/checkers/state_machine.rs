//! No two replicas ever apply different entries at one index (Raft paper, figure 3: state-machine safety),
//! and a committed entry never changes.
//!
//! This checker also records, for the others, which entries are committed and since which term.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kvorum_base::cursor::Reader;
use kvorum_base::{Index, Malformed, ReplicaId, Term};
use kvorum_manager::Request;
use kvorum_node::format::entry::{self, Commands, Content};
use kvorum_node::format::short::outline;
use kvorum_raft::{Entry, Membership, Payload, Raft};

use super::log_matching::print_of;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Committed {
    pub term: Term,
    /// The term in which the checker first saw the entry committed.
    pub since: Term,
    content: u32,
}

/// All committed entries, and how far each replica has committed.
#[derive(Default, Debug)]
pub struct StateMachine {
    committed: BTreeMap<Index, Committed>,
    /// The commit index up to which each replica was checked since its last restart.
    examined: BTreeMap<ReplicaId, Index>,
    /// The memberships committed since the last call of `take_memberships`.
    memberships: Vec<Arc<Membership>>,
    /// The requests to the shard manager committed since the last call of `take_requests`.
    requests: Vec<(Index, Term, Request)>,
    /// Copies of each replica's uncommitted entries, in case it compacts them before the next check.
    open: BTreeMap<ReplicaId, Vec<Entry>>,
    /// The session and sequence number of every committed exactly-once command (`KVORUM.ONCE`).
    once: BTreeSet<Vec<u8>>,
    repeated: u64,
}

impl StateMachine {
    pub fn restarted(&mut self, replica: ReplicaId) {
        self.examined.remove(&replica);
        self.open.remove(&replica);
    }

    /// Copies a replica's uncommitted entries: all of them, or only membership changes. The copy is needed
    /// because the replica may commit and compact an entry before the checker next sees its log.
    pub fn keep_open_entries(&mut self, raft: &Raft, all: bool) {
        let open = raft.entries(raft.commit().next()..=raft.last_index());
        let is_kept = |entry: &&Entry| all || matches!(entry.payload, Payload::Membership(_));
        let open: Vec<Entry> = open.filter(is_kept).cloned().collect();
        if !open.is_empty() {
            self.open.insert(raft.id(), open);
        }
    }

    /// Checks the entries that a replica has committed since the last check.
    ///
    /// # Errors
    /// If another entry is committed at an index, or the commit index fell.
    pub fn observe(&mut self, raft: &Raft) -> Result<(), String> {
        let commit = raft.commit();
        let before = self.examined.insert(raft.id(), commit).unwrap_or_default();
        if commit < before {
            return Err(format!(
                "the commit index of replica {} fell from {before} to {commit}",
                raft.id()
            ));
        }
        let dropped = self.open.remove(&raft.id()).unwrap_or_default();
        let base = commit.min(raft.base_index());
        // `dropped` has the checker's copies of entries that the replica may have compacted since. Skip a
        // copy whose index is already known as committed: a leader may have replaced that entry after it was
        // copied.
        let is_news = |entry: &&Entry| !self.committed.contains_key(&entry.index);
        let dropped = dropped.into_iter().filter(|entry| entry.index <= base);
        let dropped: Vec<Entry> = dropped.filter(|entry| is_news(&entry)).collect();
        let held = raft.entries(before.next()..=commit);
        for entry in dropped.iter().chain(held) {
            let print = Committed {
                term: entry.term,
                since: raft.term(),
                content: print_of(entry),
            };
            let Some(known) = self.committed.get(&entry.index) else {
                self.committed.insert(entry.index, print);
                self.note_content(entry);
                if let Payload::Membership(membership) = &entry.payload {
                    self.memberships.push(Arc::clone(membership));
                }
                continue;
            };
            if (known.term, known.content) != (print.term, print.content) {
                return Err(format!(
                    "replica {} commits an entry of term {} at {}, where one of term {} is committed",
                    raft.id(),
                    print.term,
                    entry.index,
                    known.term
                ));
            }
        }
        Ok(())
    }

    /// Returns the memberships committed since the last call, in log order.
    pub fn take_memberships(&mut self) -> Vec<Arc<Membership>> {
        std::mem::take(&mut self.memberships)
    }

    /// Returns the requests to the shard manager committed since the last call, in log order.
    pub fn take_requests(&mut self) -> Vec<(Index, Term, Request)> {
        std::mem::take(&mut self.requests)
    }

    #[must_use]
    pub fn committed(&self) -> &BTreeMap<Index, Committed> {
        &self.committed
    }

    #[must_use]
    pub fn last(&self) -> Index {
        self.committed
            .keys()
            .next_back()
            .copied()
            .unwrap_or_default()
    }

    /// Returns how often an exactly-once command (`KVORUM.ONCE`) was committed again by a retry.
    #[must_use]
    pub fn repeated(&self) -> u64 {
        self.repeated
    }

    fn note_content(&mut self, entry: &Entry) {
        match entry::content(&outline(entry)) {
            Content::Commands(commands) => self.note_sessions(commands),
            Content::Request(request) => self.requests.push((entry.index, entry.term, *request)),
            _ => {}
        }
    }

    fn note_sessions(&mut self, commands: Commands<'_>) {
        // An outline cannot be decoded, since its zeros may cover the lengths of arguments.
        let once = kvorum_kv::command::table::lookup(b"kvorum.once").expect("a command");
        for command in commands {
            if let Some(command) =
                kvorum_node::format::loans::command_in(kvorum_front::ReceiptId::split(command).1)
                && command.starts_with(&once.operation.to_le_bytes())
                && let Ok(name) = name_of_once(command)
                && !self.once.insert(name)
            {
                self.repeated += 1;
            }
        }
    }
}

/// Returns what identifies a `KVORUM.ONCE` command: the first 24 bytes of its first argument, which hold the
/// session, the session's expiry time, and the sequence number.
fn name_of_once(command: &[u8]) -> Result<Vec<u8>, Malformed> {
    let mut reader = Reader::new(command);
    reader.u16("operation")?;
    reader.varint("arguments")?;
    let head = reader.block("head")?;
    Ok(head[..24.min(head.len())].to_vec())
}

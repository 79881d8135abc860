//! An entry committed in a term is in the log of every leader of a later term (Raft paper, figure 3: leader
//! completeness).

use std::collections::BTreeMap;

use kvorum_base::{Index, Term};
use kvorum_raft::Raft;

use super::state_machine::Committed;

/// Checks that a newly elected leader has all entries that were committed in earlier terms.
///
/// # Errors
/// If the leader lacks such an entry, or has a different one at its index.
pub fn check(raft: &Raft, committed: &BTreeMap<Index, Committed>) -> Result<(), String> {
    for (index, entry) in committed.range(raft.base_index().next()..) {
        // A leader whose votes arrived late may be outdated, and lack entries committed in later terms.
        if entry.since >= raft.term() {
            continue;
        }
        let held = raft.term_at(*index);
        if held != Some(entry.term) {
            return Err(format!(
                "replica {} leads in term {} and holds {held:?} at {index}, where {entry:?} is \
                 committed",
                raft.id(),
                raft.term()
            ));
        }
    }
    Ok(())
}

/// The last observed commit index of each term's leader.
#[derive(Default, Debug)]
pub struct Commits(BTreeMap<Term, Index>);

impl Commits {
    /// Checks that a leader advances its commit index only to entries of its own term.
    ///
    /// # Errors
    /// If a leader has committed up to an entry of an earlier term. A later leader may lack that entry (Raft
    /// paper, figure 8), although only one run in hundreds elects such a leader.
    pub fn observe(&mut self, raft: &Raft) -> Result<(), String> {
        let (term, commit) = (raft.term(), raft.commit());
        let has_risen = raft.is_leader()
            && self
                .0
                .insert(term, commit)
                .is_some_and(|before| before < commit);
        match raft.term_at(commit) {
            Some(older) if has_risen && older < term => Err(format!(
                "the leader of term {term} commits up to entry {commit} of term {older}"
            )),
            _ => Ok(()),
        }
    }
}

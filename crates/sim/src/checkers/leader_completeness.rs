//! What was committed in a term is in the log of every leader of a later one (Raft paper, figure 3:
//! leader completeness).

use std::collections::BTreeMap;

use kvorum_base::{Index, Term};
use kvorum_raft::Raft;

use super::state_machine::Committed;

/// Looks at a replica that was just elected.
///
/// # Errors
/// If it lacks an entry, or holds another one in its place.
pub fn check(raft: &Raft, committed: &BTreeMap<Index, Committed>) -> Result<(), String> {
    for (index, entry) in committed.range(raft.base_index().next()..) {
        // A leader that is elected late, in an old term, need not know what newer terms did.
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

/// The commit index that the leader of each term was last seen with.
#[derive(Default, Debug)]
pub struct Commits(BTreeMap<Term, Index>);

impl Commits {
    /// Looks at a replica after a turn.
    ///
    /// # Errors
    /// If it leads, and has committed up to an entry of an earlier term: a later leader may lack that
    /// (figure 8), though only one storm in hundreds elects such a one.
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

//! At most one leader in a term (Raft paper, figure 3: election safety).

use std::collections::BTreeMap;

use kvorum_base::{ReplicaId, Term};
use kvorum_raft::Raft;

/// The leader that was observed in each term.
#[derive(Default, Debug)]
pub struct ElectionSafety {
    leaders: BTreeMap<Term, ReplicaId>,
}

impl ElectionSafety {
    /// Checks a replica's role. Returns true if it is the first leader observed in its term.
    ///
    /// # Errors
    /// If another replica has led in the same term.
    pub fn observe(&mut self, raft: &Raft) -> Result<bool, String> {
        if !raft.is_leader() {
            return Ok(false);
        }
        let (term, id) = (raft.term(), raft.id());
        match self.leaders.insert(term, id) {
            None => Ok(true),
            Some(before) if before == id => Ok(false),
            Some(before) => Err(format!(
                "replicas {before} and {id} both lead in term {term}"
            )),
        }
    }

    #[must_use]
    pub fn newest(&self) -> Term {
        self.leaders.keys().next_back().copied().unwrap_or_default()
    }
}

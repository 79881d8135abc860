//! A restart loses no *promise*: no term that a replica has sent, no vote that it has given, and no entry
//! that it has acknowledged. Raft's safety rests on that, and a violation may do visible harm only much
//! later, or hardly ever.
//!
//! The checker learns a replica's promises from the messages that it sends.

use std::collections::BTreeMap;

use kvorum_base::{Index, ReplicaId, Term};
use kvorum_raft::{AppendOutcome, Body, Message, Raft};

/// The term, vote and acknowledgements that one replica has sent so far.
#[derive(Clone, Copy, Default, Debug)]
struct Said {
    term: Term,
    vote: Option<(Term, ReplicaId)>,
    /// The highest log index that the replica has acknowledged, lowered if a leader has since replaced
    /// entries.
    matched: Index,
    /// True if the replica has restarted and was not checked since.
    is_restarted: bool,
}

/// Checks that restarts lose no term, vote or acknowledged entry that a replica has sent to others.
#[derive(Default, Debug)]
pub struct Promises {
    replicas: BTreeMap<ReplicaId, Said>,
}

impl Promises {
    /// Records the term, vote or acknowledgement in a message that a replica has sent.
    pub fn said(&mut self, from: ReplicaId, to: ReplicaId, message: &Message) {
        let said = self.replicas.entry(from).or_default();
        match &message.body {
            // Pre-vote messages carry a possible future term, which the sender need not persist.
            Body::PreVote { .. } | Body::PreVoteReply { .. } => return,
            Body::Vote { .. } => said.vote = Some((message.term, from)),
            Body::VoteReply { granted: true } => said.vote = Some((message.term, to)),
            Body::AppendReply {
                outcome: AppendOutcome::Matched(index),
                ..
            } => said.matched = said.matched.max(*index),
            _ => {}
        }
        said.term = said.term.max(message.term);
    }

    pub fn restarted(&mut self, replica: ReplicaId) {
        self.replicas.entry(replica).or_default().is_restarted = true;
    }

    /// Checks a replica's Raft state against its earlier messages, if it has just restarted.
    ///
    /// # Errors
    /// If the restart lost a term, a vote or an acknowledged entry.
    pub fn observe(&mut self, raft: &Raft) -> Result<(), String> {
        let said = self.replicas.entry(raft.id()).or_default();
        if std::mem::take(&mut said.is_restarted) {
            let now = raft.hard_state();
            let keeps_vote = said
                .vote
                .is_none_or(|(term, to)| term != now.term || now.vote == Some(to));
            if now.term < said.term || !keeps_vote || raft.last_index() < said.matched {
                return Err(format!(
                    "replica {} restarts with {now:?} and entries up to {}, and had said {said:?}",
                    raft.id(),
                    raft.last_index()
                ));
            }
        }
        // A newer leader may replace entries that were acknowledged to an older one.
        said.matched = said.matched.min(raft.last_index());
        Ok(())
    }
}

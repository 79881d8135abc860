//! Do all replicas hold the same state? Compared, not believed.
//!
//! The state has an additive hash. Replicas take snapshots at different indexes, so there is no moment
//! at which they could compare by chance: the primary logs a checkpoint entry now and then, each
//! replica notes its hash when it applies it and reports it to the primary. The replica that disagrees
//! with a majority is the wrong one, whoever it is: it drops its state (its log and its votes are
//! fine) and takes a snapshot. Without a majority nobody can say who is right, and it stays an alarm.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::{Index, ReplicaId};

use super::Group;
use crate::effect::Level;
use crate::format::entry::encode_checkpoint;
use crate::peers::Peers;
use crate::shared::Shared;
use crate::status::Counters;
use crate::turn::Outbox;

/// How many checkpoints are remembered; later ones will tell as much as older ones.
const KEPT: usize = 4;

/// What the reports of a checkpoint say.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// All that reported agree, or too few have.
    Open,
    /// These replicas disagree with a majority.
    Wrong(Vec<ReplicaId>),
    /// They disagree and no value has a majority.
    Undecided,
}

/// The hashes noted at recent checkpoints.
#[derive(Debug, Default)]
pub(crate) struct Checkpoints {
    reports: BTreeMap<Index, BTreeMap<ReplicaId, u64>>,
    /// The last checkpoint judged wrong or undecided, so that one alarm is raised for each.
    judged: Index,
    /// One that this primary has applied, and is to judge.
    due: Option<Index>,
    next_tick: u64,
    /// Something was applied since the last one.
    has_changed: bool,
}

impl Checkpoints {
    pub(super) fn note_change(&mut self) {
        self.has_changed = true;
    }

    /// A new primary logs its first one at this tick.
    pub(super) fn begin_term(&mut self, tick: u64) {
        self.clear();
        self.next_tick = tick;
    }

    /// A replica, this one or another, applied the checkpoint at `index` and has this hash.
    pub(crate) fn report(&mut self, index: Index, replica: ReplicaId, hash: u64) {
        self.reports.entry(index).or_default().insert(replica, hash);
        while self.reports.len() > KEPT {
            self.reports.pop_first();
        }
    }

    /// What is known of the checkpoint at `index`; only these voters count. A verdict other than open
    /// is given once.
    pub(crate) fn judge(&mut self, index: Index, voters: &BTreeSet<ReplicaId>) -> Verdict {
        let Some(reports) = self.reports.get(&index) else {
            return Verdict::Open;
        };
        let of_voters = || {
            reports
                .iter()
                .filter(|(replica, _)| voters.contains(replica))
        };
        let mut counts: BTreeMap<u64, usize> = BTreeMap::new();
        for (_, hash) in of_voters() {
            *counts.entry(*hash).or_default() += 1;
        }
        if counts.len() <= 1 || self.judged >= index {
            return Verdict::Open;
        }
        let right = counts
            .iter()
            .find(|(_, count)| **count * 2 > voters.len())
            .map(|(hash, _)| *hash);
        if right.is_none() && of_voters().count() < voters.len() {
            return Verdict::Open;
        }
        self.judged = index;
        match right {
            None => Verdict::Undecided,
            Some(right) => Verdict::Wrong(
                of_voters()
                    .filter(|(_, hash)| **hash != right)
                    .map(|(id, _)| *id)
                    .collect(),
            ),
        }
    }

    /// The hash that a replica reported for a checkpoint.
    pub(crate) fn hash_of(&self, index: Index, replica: ReplicaId) -> Option<u64> {
        self.reports.get(&index)?.get(&replica).copied()
    }

    /// All that was reported for a checkpoint.
    pub(crate) fn reports_at(&self, index: Index) -> impl Iterator<Item = (ReplicaId, u64)> {
        let reports = self.reports.get(&index).into_iter().flatten();
        reports.map(|(replica, hash)| (*replica, *hash))
    }

    /// Forgets everything: the state was replaced.
    pub(crate) fn clear(&mut self) {
        self.reports.clear();
    }
}

impl Group {
    /// Logs a checkpoint now and then, if anything has changed.
    pub(super) fn propose_checkpoint(&mut self, shared: &Shared) {
        let now = shared.now_tick;
        if !self.leading() || !self.checkpoints.has_changed || now < self.checkpoints.next_tick {
            return;
        }
        if !shared.log.writable() {
            return;
        }
        self.checkpoints.next_tick = now + shared.config.checkpoint_ticks;
        // A refused one is made up for by the next.
        let _ = self.propose_entry(shared.now_tick, &shared.clocks, encode_checkpoint);
    }

    /// Notes this replica's hash, and tells the primary or is the primary.
    pub(super) fn note_checkpoint(&mut self, index: Index, hash: u64, peers: &mut Peers) {
        self.checkpoints.has_changed = false;
        self.checkpoints.report(index, self.replica, hash);
        if self.raft.is_leader() {
            // What it leads to must not happen between two entries.
            self.checkpoints.due = Some(index);
        } else if let Some(primary) = self.primary() {
            peers.report_checkpoint(primary, self.id, self.replica, index, hash);
        }
    }

    /// Another replica has this hash at that checkpoint.
    pub(crate) fn checkpoint_reported(
        &mut self,
        index: Index,
        replica: ReplicaId,
        hash: u64,
        shared: &mut Shared,
    ) {
        if self.raft.membership().is_voter(replica) {
            self.checkpoints.report(index, replica, hash);
            self.judge_checkpoint(
                index,
                &mut shared.peers,
                &mut shared.outbox,
                &mut shared.counters,
            );
        } else {
            self.learner_reported(index, replica, hash, &mut shared.peers);
        }
    }

    fn judge_checkpoint(
        &mut self,
        index: Index,
        peers: &mut Peers,
        outbox: &mut Outbox,
        counters: &mut Counters,
    ) {
        let membership = self.raft.membership();
        if membership.is_joint() {
            // Two hashes could each have a majority of one half.
            return;
        }
        match self.checkpoints.judge(index, &membership.voters) {
            Verdict::Open => {}
            Verdict::Undecided => {
                counters.divergences += 1;
                let text =
                    format!("replicas disagree at checkpoint {index}, and no majority agrees");
                outbox.note(Level::Error, Some(self.id), text);
            }
            Verdict::Wrong(replicas) => {
                counters.divergences += replicas.len() as u64;
                let text = format!("replicas {replicas:?} disagree with a majority at {index}");
                outbox.note(Level::Error, Some(self.id), text);
                self.replace_states(&replicas, index, peers, outbox);
            }
        }
    }

    /// The wrong ones drop their state. A primary among them leads no more.
    fn replace_states(
        &mut self,
        wrong: &[ReplicaId],
        index: Index,
        peers: &mut Peers,
        outbox: &mut Outbox,
    ) {
        if wrong.contains(&self.replica) {
            // Its clients must not see more of this state; whoever leads next sends it the right one.
            self.raft.step_down();
            self.drop_state(outbox);
            return;
        }
        for replica in wrong {
            if let Some(node) = self.raft.membership().nodes.get(replica)
                && let Some(hash) = self.checkpoints.hash_of(index, *replica)
            {
                peers.report_divergence(*node, self.id, *replica, index, hash);
            }
        }
    }

    pub(super) fn maybe_judge_checkpoint(&mut self, shared: &mut Shared) {
        if let Some(index) = self.checkpoints.due.take() {
            self.judge_checkpoint(
                index,
                &mut shared.peers,
                &mut shared.outbox,
                &mut shared.counters,
            );
            self.hear_learners(index, &mut shared.peers);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reports(hashes: &[u64]) -> Checkpoints {
        let mut checkpoints = Checkpoints::default();
        for (replica, hash) in (1..).zip(hashes) {
            checkpoints.report(Index(9), ReplicaId(replica), *hash);
        }
        checkpoints
    }

    fn voters(count: u64) -> BTreeSet<ReplicaId> {
        (1..=count).map(ReplicaId).collect()
    }

    #[test]
    fn the_one_against_two_is_wrong() {
        let mut checkpoints = reports(&[7, 8, 7]);
        assert_eq!(
            checkpoints.judge(Index(9), &voters(3)),
            Verdict::Wrong(vec![ReplicaId(2)])
        );
        assert_eq!(
            checkpoints.judge(Index(9), &voters(3)),
            Verdict::Open,
            "said once"
        );
    }

    #[test]
    fn two_that_differ_wait_for_the_third() {
        assert_eq!(reports(&[7, 8]).judge(Index(9), &voters(3)), Verdict::Open);
        assert_eq!(
            reports(&[7, 8, 9]).judge(Index(9), &voters(3)),
            Verdict::Undecided
        );
        assert_eq!(
            reports(&[7, 8]).judge(Index(9), &voters(2)),
            Verdict::Undecided
        );
    }

    #[test]
    fn who_is_no_voter_does_not_count() {
        let verdict = reports(&[7, 8, 7, 8, 8]).judge(Index(9), &voters(3));
        assert_eq!(verdict, Verdict::Wrong(vec![ReplicaId(2)]));
    }

    #[test]
    fn agreement_is_silent() {
        assert_eq!(
            reports(&[7, 7, 7]).judge(Index(9), &voters(3)),
            Verdict::Open
        );
        assert_eq!(
            Checkpoints::default().judge(Index(9), &voters(3)),
            Verdict::Open
        );
    }
}

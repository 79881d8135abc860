//! Verifies that all replicas hold the same state.
//!
//! The state has an additive hash. Replicas take snapshots at different indexes, which gives no common point
//! of comparison. So the primary periodically logs a checkpoint entry. Each replica records its hash when it
//! applies the entry, and reports it to the primary. A replica that disagrees with a majority has diverged,
//! even if it is the primary: it drops its state, keeps its log and votes, and takes a snapshot. If no hash
//! has a majority, the correct state is unknown and only an alarm is raised.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::{Index, ReplicaId};

use crate::effect::{Level, Link};
use crate::env::Env;
use crate::format::entry::encode_checkpoint;
use crate::format::peer::PeerMessage;
use crate::log::Log;
use crate::peers::Peers;
use crate::replica::consensus::Consensus;
use crate::replica::executor::Executor;
use crate::turn::Outbox;

/// The number of recent state-hash comparisons kept. A few suffice: a divergence shows in all later ones too.
const KEPT: usize = 4;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// The replicas' state hashes all agree, or too few have arrived.
    Open,
    /// These replicas' state hashes differ from the majority's.
    Wrong(Vec<ReplicaId>),
    /// The replicas' state hashes disagree, and none has a majority.
    Undecided,
}

/// The state hashes that replicas have reported at recent checkpoint entries.
#[derive(Debug, Default)]
pub(crate) struct Checkpoints {
    reports: BTreeMap<Index, BTreeMap<ReplicaId, u64>>,
    /// The last index at which the replicas' state hashes differed, so that each mismatch raises one alarm.
    judged: Index,
    /// An applied log index at which this primary has yet to compare the replicas' state hashes.
    due: Option<Index>,
    next_tick: u64,
    has_changed: bool,
}

impl Checkpoints {
    pub(crate) fn note_change(&mut self) {
        self.has_changed = true;
    }

    /// Clears the reported state hashes, and schedules a new primary's first comparison for `tick`.
    pub(crate) fn begin_term(&mut self, tick: u64) {
        self.clear();
        self.next_tick = tick;
    }

    pub(crate) fn report(&mut self, index: Index, replica: ReplicaId, hash: u64) {
        self.reports.entry(index).or_default().insert(replica, hash);
        while self.reports.len() > KEPT {
            self.reports.pop_first();
        }
    }

    /// Compares the hashes that `voters` reported at `index`. A verdict other than `Open` is returned once.
    fn judge(&mut self, index: Index, voters: &BTreeSet<ReplicaId>) -> Verdict {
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
            Some(right) => {
                let wrong = of_voters().filter(|(_, hash)| **hash != right);
                Verdict::Wrong(wrong.map(|(id, _)| *id).collect())
            }
        }
    }

    pub(crate) fn hash_of(&self, index: Index, replica: ReplicaId) -> Option<u64> {
        self.reports.get(&index)?.get(&replica).copied()
    }

    pub(crate) fn reports_at(&self, index: Index) -> impl Iterator<Item = (ReplicaId, u64)> {
        let reports = self.reports.get(&index).into_iter().flatten();
        reports.map(|(replica, hash)| (*replica, *hash))
    }

    pub(crate) fn clear(&mut self) {
        self.reports.clear();
    }

    /// Periodically proposes an entry at which replicas compare their state hashes, if the state has changed.
    pub(crate) fn maybe_propose(
        &mut self,
        raft: &mut Consensus,
        executor: &Executor,
        env: &Env,
        log: &Log,
    ) {
        let now = env.now_tick;
        if !raft.leading(executor) || !self.has_changed || now < self.next_tick || !log.writable() {
            return;
        }
        self.next_tick = now + env.config.checkpoint_ticks;
        // If Raft refuses the proposal, this comparison of state hashes is skipped until the next interval.
        let _ = raft.propose_entry(encode_checkpoint, executor, env);
    }

    /// Records this replica's state hash. A follower reports it, and a primary schedules the comparison.
    pub(crate) fn applied(&mut self, index: Index, hash: u64, raft: &Consensus, peers: &mut Peers) {
        self.has_changed = false;
        self.report(index, raft.id(), hash);
        if raft.is_leader() {
            // Compare hashes later: a mismatch drops the state, which must not happen in the apply loop.
            self.due = Some(index);
        } else if let Some(primary) = raft.primary() {
            let message = PeerMessage::Hash {
                group: raft.group(),
                replica: raft.id(),
                index,
                hash,
            };
            peers.push(primary, Link::Bulk, message);
        }
    }

    pub(crate) fn take_due(&mut self) -> Option<Index> {
        self.due.take()
    }

    /// Compares the replicas' state hashes at `index`. On a mismatch it logs an error and tells diverged
    /// followers to drop their states. Returns whether this primary has diverged.
    pub(crate) fn compare(
        &mut self,
        index: Index,
        raft: &Consensus,
        peers: &mut Peers,
        out: &mut Outbox,
    ) -> bool {
        let membership = raft.membership();
        if membership.is_joint() {
            // Skip during a membership change: the old and new voters could each agree on a different hash.
            return false;
        }
        match self.judge(index, &membership.voters) {
            Verdict::Open => {}
            Verdict::Undecided => {
                out.counters.divergences += 1;
                let text =
                    format!("replicas disagree at checkpoint {index}, and no majority agrees");
                out.note(Level::Error, Some(raft.group()), text);
            }
            Verdict::Wrong(replicas) => {
                out.counters.divergences += replicas.len() as u64;
                let text = format!("replicas {replicas:?} disagree with a majority at {index}");
                out.note(Level::Error, Some(raft.group()), text);
                if replicas.contains(&raft.id()) {
                    return true;
                }
                for replica in &replicas {
                    if let Some(node) = raft.membership().nodes.get(replica)
                        && let Some(hash) = self.hash_of(index, *replica)
                    {
                        peers.report_divergence(*node, raft.group(), *replica, index, hash);
                    }
                }
            }
        }
        false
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

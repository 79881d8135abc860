//! The arithmetic of majorities, with nothing of consensus in it.
//!
//! During joint consensus a decision needs a majority of the old voters and one of the new (Raft thesis,
//! section 4.3), so the functions here check both sets. An empty set never agrees: a replica that does not
//! know its group yet must not decide anything alone.

use std::collections::BTreeSet;

use kvorum_base::ReplicaId;

use crate::types::Membership;

/// The result of an election so far.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ballot {
    Won,
    /// Too many voters have refused their vote for the candidate to win.
    Lost,
    Open,
}

/// Returns the largest value that a quorum has reached, where `by` gives each replica's value. For match
/// indexes this is the commit index, and for ReadIndex rounds the newest confirmed round. For the ticks of
/// each replica's last reply, it is the last tick at which the leader had a quorum.
pub(crate) fn acknowledged(membership: &Membership, by: impl Fn(ReplicaId) -> u64) -> u64 {
    let first = acknowledged_in(&membership.voters, &by);
    if membership.is_joint() {
        first.min(acknowledged_in(&membership.outgoing, &by))
    } else {
        first
    }
}

/// Returns the largest value that a majority of `voters` has reached. Quadratic, to avoid an allocation:
/// groups have three to seven voters, and this runs for every acknowledgement.
fn acknowledged_in(voters: &BTreeSet<ReplicaId>, by: &impl Fn(ReplicaId) -> u64) -> u64 {
    let majority = voters.len() / 2 + 1;
    let reached_by_majority =
        |number: u64| voters.iter().filter(|id| by(**id) >= number).count() >= majority;
    voters
        .iter()
        .map(|id| by(*id))
        .filter(|number| reached_by_majority(*number))
        .max()
        .unwrap_or(0)
}

pub(crate) fn is_quorum(membership: &Membership, is_in: impl Fn(ReplicaId) -> bool) -> bool {
    let is_majority = |voters: &BTreeSet<ReplicaId>| {
        voters.iter().filter(|id| is_in(**id)).count() > voters.len() / 2
    };
    is_majority(&membership.voters) && (!membership.is_joint() || is_majority(&membership.outgoing))
}

/// Tallies an election. `answer` gives each replica's vote, if it has replied.
pub(crate) fn ballot(
    membership: &Membership,
    answer: impl Fn(ReplicaId) -> Option<bool>,
) -> Ballot {
    let first = ballot_in(&membership.voters, &answer);
    if !membership.is_joint() {
        return first;
    }
    match (first, ballot_in(&membership.outgoing, &answer)) {
        (Ballot::Lost, _) | (_, Ballot::Lost) => Ballot::Lost,
        (Ballot::Won, Ballot::Won) => Ballot::Won,
        _ => Ballot::Open,
    }
}

fn ballot_in(voters: &BTreeSet<ReplicaId>, answer: &impl Fn(ReplicaId) -> Option<bool>) -> Ballot {
    let majority = voters.len() / 2 + 1;
    let count = |wanted: bool| {
        voters
            .iter()
            .filter(|id| answer(**id) == Some(wanted))
            .count()
    };
    if count(true) >= majority {
        Ballot::Won
    } else if voters.len() - count(false) < majority {
        Ballot::Lost
    } else {
        Ballot::Open
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use kvorum_base::Prng;

    use super::*;

    /// All subsets of a set that hold more than half of it.
    fn majorities(voters: &BTreeSet<ReplicaId>) -> Vec<BTreeSet<ReplicaId>> {
        let voters: Vec<ReplicaId> = voters.iter().copied().collect();
        (0u32..1 << voters.len())
            .filter(|bits| bits.count_ones() as usize * 2 > voters.len())
            .map(|bits| {
                (0..voters.len())
                    .filter(|index| bits >> index & 1 == 1)
                    .map(|index| voters[index])
                    .collect()
            })
            .collect()
    }

    /// Lists the quorums by brute force: every union of a majority of the new voters with one of the old.
    fn quorums(membership: &Membership) -> Vec<BTreeSet<ReplicaId>> {
        let new = majorities(&membership.voters);
        if !membership.is_joint() {
            return new;
        }
        let old = majorities(&membership.outgoing);
        new.iter()
            .flat_map(|n| old.iter().map(move |o| n | o))
            .collect()
    }

    fn draw_set(prng: &mut Prng) -> BTreeSet<ReplicaId> {
        (0..prng.below(6))
            .map(|_| ReplicaId(prng.range(1, 7)))
            .collect()
    }

    #[test]
    fn equal_to_trying_every_quorum() {
        let mut prng = Prng::new(0x9_0e11);
        for _ in 0..4000 {
            let membership = Membership {
                voters: draw_set(&mut prng),
                outgoing: draw_set(&mut prng),
                ..Membership::default()
            };
            let numbers: BTreeMap<ReplicaId, u64> =
                (1..=7).map(|id| (ReplicaId(id), prng.below(5))).collect();
            let answers: BTreeMap<ReplicaId, Option<bool>> = (1..=7)
                .map(|id| {
                    let answer = (!prng.chance(1, 3)).then(|| prng.chance(1, 2));
                    (ReplicaId(id), answer)
                })
                .collect();
            let quorums = quorums(&membership);

            let lowest = |quorum: &BTreeSet<ReplicaId>| {
                quorum.iter().map(|id| numbers[id]).min().unwrap_or(0)
            };
            let expected = quorums.iter().map(lowest).max().unwrap_or(0);
            assert_eq!(
                acknowledged(&membership, |id| numbers[&id]),
                expected,
                "{membership:?} {numbers:?}"
            );

            let all = |quorum: &BTreeSet<ReplicaId>, allowed: &[Option<bool>]| {
                quorum.iter().all(|id| allowed.contains(&answers[id]))
            };
            let expected = if quorums.iter().any(|q| all(q, &[Some(true)])) {
                Ballot::Won
            } else if quorums.iter().any(|q| all(q, &[Some(true), None])) {
                Ballot::Open
            } else {
                Ballot::Lost
            };
            assert_eq!(
                ballot(&membership, |id| answers[&id]),
                expected,
                "{membership:?} {answers:?}"
            );
        }
    }

    #[test]
    fn nobody_decides_for_an_unknown_group() {
        let nobody = Membership::default();
        assert_eq!(acknowledged(&nobody, |_| 9), 0);
        assert_ne!(ballot(&nobody, |_| Some(true)), Ballot::Won);
    }
}

//! Whether some nodes can stop together: every group must keep a majority of voters that are up to date.
//!
//! Under steady writes no replica ever has the newest entry. So a replica is up to date if it has stored and
//! applied all entries committed at an earlier poll. A replica whose progress is unknown does not count.

use kvorum_base::words::counted;
use kvorum_base::{GroupId, NodeId};
use kvorum_node::replacement::Group;

use super::service::leader;
use super::{Facts, SILENT_MS, group_name, named};
use crate::control::status::GroupStatus;
use crate::control::status::catch_up::describe;

impl Facts<'_> {
    /// Returns a reason for each Raft group that could not safely lose `nodes` now. `earlier` holds the
    /// previous poll's facts.
    #[must_use]
    pub fn obstacles_to_stopping(&self, nodes: &[u64], earlier: &Facts<'_>) -> Vec<String> {
        if self.layout.is_none() {
            return vec!["No node knows the shard manager's state.".to_owned()];
        }
        let before = earlier.needed_groups();
        let repairs = |node: &&u64| self.status(**node).is_some_and(|status| status.repairing);
        let repairing = nodes.iter().filter(repairs).map(|node| {
            format!("Node {node} is repairing a damaged file, and might not start again.")
        });
        let obstacles = self
            .needed_groups()
            .into_iter()
            .filter_map(|(id, replicas)| {
                let name = group_name(id);
                let Some(primary) = leader(&replicas) else {
                    // Do not stop nodes while a group has no primary. The exception is a group whose replicas
                    // are all paused before a crashing command, since a restart may fix that.
                    let is_paused =
                        !replicas.is_empty() && replicas.iter().all(|one| one.paused_at.is_some());
                    return (!is_paused).then(|| format!("No primary of {name} answers."));
                };
                let then = before.get(&id).and_then(|replicas| leader(replicas));
                let Some(then) = then.filter(|then| then.term == primary.term) else {
                    return Some(format!("The primary of {name} has just changed."));
                };
                let (stopping, others): (Vec<u64>, Vec<u64>) =
                    primary.voters.iter().partition(|voter| nodes.contains(voter));
                let all = primary.voters.len();
                if stopping.len() > 1 && 2 * others.len() <= all {
                    return Some(format!(
                        "Without {}, {name} has no majority: only {} of its {all} replicas would be left.",
                        named("node", &stopping),
                        others.len()
                    ));
                }
                let unfit = Vec::from_iter(others.iter().filter_map(|voter| {
                    let why = self.check_voter(*voter, primary, then.commit).err()?;
                    Some(format!(" Node {voter} {why}."))
                }));
                let left = others.len() - unfit.len();
                (2 * left <= all).then(|| {
                    format!(
                        "Only {left} of {all} replicas of {name} would be up to date.{}",
                        unfit.concat()
                    )
                })
            });
        repairing.chain(obstacles).collect()
    }

    /// Returns each group with its voters that are up to date. `earlier` holds the previous poll's facts.
    pub(crate) fn voters_up_to_date(&self, earlier: &Facts<'_>) -> Vec<Group> {
        let before = earlier.needed_groups();
        let group = |(id, replicas): (u64, Vec<&GroupStatus>)| {
            let then = before.get(&id).and_then(|replicas| leader(replicas));
            let steady = (leader(&replicas).zip(then)).filter(|(now, then)| now.term == then.term);
            let up_to_date = steady.into_iter().flat_map(|(primary, then)| {
                let voters = primary.voters.iter().copied();
                voters.filter(move |voter| self.check_voter(*voter, primary, then.commit).is_ok())
            });
            Group {
                id: GroupId(id),
                voters: steady.map_or(0, |(primary, _)| primary.voters.len()),
                up_to_date: up_to_date.map(NodeId).collect(),
            }
        };
        self.needed_groups().into_iter().map(group).collect()
    }

    /// Checks that the node's replica works and has reached `commit`. Errors are phrases like "is paused".
    fn check_voter(&self, node: u64, primary: &GroupStatus, commit: u64) -> Result<(), String> {
        let process = self.process(node).ok_or("does not answer")?;
        let status = process.status.as_ref().ok_or("is still loading")?;
        let replica = status
            .replicas()
            .find(|replica| replica.group == primary.group);
        let (replica, follower) = (replica.ok_or("lacks its replica")?, primary.follower(node));
        let is_unheard = follower.is_some_and(|follower| follower.silent_ms >= SILENT_MS);
        let flaws = [
            (status.lost.is_some(), "is damaged"),
            (status.missing_file.is_some(), "has lost files"),
            (status.repairing, "is repairing a damaged file"),
            (status.stopping, "is stopping"),
            (status.disk_full, "is out of disk space"),
            (self.running_twice.contains(&node), "runs twice"),
            (replica.paused_at.is_some(), "is paused"),
            (replica.loading, "is still loading"),
            (
                is_unheard || replica.term != primary.term,
                "is not heard by the primary",
            ),
        ];
        if let Some((_, flaw)) = flaws.into_iter().find(|(is_so, _)| *is_so) {
            return Err(flaw.to_owned());
        }
        if let Some(catch_up) = follower.and_then(|follower| follower.catch_up) {
            return Err(describe(catch_up));
        }
        // Check the disk directly: a primary with a hung disk still commits, since its followers sync.
        if status.sync_outstanding_ms >= SILENT_MS {
            return Err("waits for its disk".to_owned());
        }
        let stored = follower.map_or(replica.last, |follower| follower.matched);
        match commit.saturating_sub(stored.min(replica.applied)) {
            0 => Ok(()),
            entries => Err(format!("is {} behind", counted(entries, "entries"))),
        }
    }
}

//! Replicas that stay behind their primaries.
//!
//! A primary reports the followers that lack entries on their disks. It does not know what they have applied.
//! A count of missing entries says little, since under load some are always in flight. So an observer records
//! each primary's applied index as a *milestone*, and later checks whether the followers have reached it. A
//! long script delays the primary too, and so raises no alarm.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use kvorum_base::words::counted;
use kvorum_node::status::CatchUpStatus;

use super::service::leader;
use super::{Facts, Fault, Kind, group_name};
use crate::control::status::catch_up::describe;
use crate::control::status::{GroupStatus, NodeStatus};

/// A voter is behind if it needs longer than this to reach an index that its primary has applied.
pub const LAG_MAX: Duration = Duration::from_secs(5);
/// A voter also counts as behind once its primary reports that it has been catching up for this long.
const CATCH_UP_MS_MAX: u64 = 10_000;
/// A new replica starts out behind. It is a fault only if, after this time, it is not closing the gap.
const JOINING_MS_MAX: u64 = 120_000;

/// The catch-up target of each lagging voter, keyed by (node, Raft group). A target is a log index that the
/// primary has applied and the voter has not.
#[derive(Clone, Default, Debug)]
pub struct Milestones(BTreeMap<(u64, u64), u64>);

/// For each poll of the cluster, oldest first: the log indexes that lagging voters had yet to apply.
#[derive(Default, Debug)]
pub(crate) struct MilestoneHistory(VecDeque<(Instant, Milestones)>);

impl Milestones {
    /// Drops the catch-up targets (log indexes) that this node's replicas have applied by now.
    pub fn remove_reached(&mut self, status: &NodeStatus) {
        for replica in status.replicas() {
            let key = (status.node, replica.group);
            if self
                .0
                .get(&key)
                .is_some_and(|index| replica.applied >= *index)
            {
                self.0.remove(&key);
            }
        }
    }

    /// Returns the nodes with a replica that has not yet applied its catch-up target (a log index).
    #[must_use]
    pub fn nodes(&self) -> BTreeSet<u64> {
        self.0.keys().map(|(node, _)| *node).collect()
    }
}

impl MilestoneHistory {
    /// Records the log indexes that lagging voters had not yet applied, as of a poll that ended at `now`.
    pub(crate) fn push(&mut self, now: Instant, milestones: Milestones) {
        self.0.push_back((now, milestones));
    }

    /// Returns the primaries' applied indexes from the newest poll that is at least `LAG_MAX` old.
    pub(crate) fn due(&mut self, now: Instant) -> Milestones {
        let count = self.0.partition_point(|(noted, _)| *noted + LAG_MAX <= now);
        let Some(newest) = count.checked_sub(1) else {
            return Milestones::default();
        };
        self.0.drain(..newest);
        self.0[0].1.clone()
    }
}

impl Facts<'_> {
    /// Returns a catch-up target for each lagging voter: the index that its primary has applied by now. A
    /// later poll checks whether the voter has reached it.
    #[must_use]
    pub fn milestones(&self) -> Milestones {
        let open = self.followers().filter(|(node, replica, primary)| {
            primary.voters.contains(node)
                && replica.applied < primary.applied
                && overdue_catch_up(primary, *node).is_none()
        });
        Milestones(
            open.map(|(node, _, primary)| ((node, primary.group), primary.applied))
                .collect(),
        )
    }

    pub(super) fn behind(&self) -> Option<Fault> {
        let cases = self.followers().filter_map(|(node, replica, primary)| {
            let sync = Duration::from_millis(self.status(node)?.sync_outstanding_ms);
            let how = match overdue_catch_up(primary, node) {
                Some(catch_up) => describe(catch_up),
                // Check the disk separately, since the applied index hides a slow disk: entries may be
                // applied unsynced.
                None if sync >= LAG_MAX && primary.follower(node)?.matched < primary.commit => {
                    format!("has waited {} s for its disk", sync.as_secs())
                }
                None => {
                    // Expect no more than the primary has applied now: a forced recovery may have lost
                    // entries since the target index was recorded.
                    let due = primary
                        .applied
                        .min(*self.due.0.get(&(node, primary.group))?);
                    let entries =
                        (replica.applied < due).then(|| primary.applied - replica.applied)?;
                    format!(
                        "is {} and over {} s behind",
                        counted(entries, "entries"),
                        LAG_MAX.as_secs()
                    )
                }
            };
            let group = group_name(primary.group);
            Some((
                node,
                format!("The replica of {group} on node {node} {how}."),
            ))
        });
        let (nodes, details): (BTreeSet<u64>, Vec<String>) = cases.unzip();
        let summary = self.nodes_are("BEHIND", |node| nodes.contains(&node))?;
        let nodes = Vec::from_iter(nodes);
        Fault::of(Kind::ReplicaBehind, &summary, details).map(|fault| Fault { nodes, ..fault })
    }

    /// Returns each follower as (its node, its status, its primary's status). Skips followers that are
    /// loading or damaged, since those are reported as separate faults.
    fn followers(&self) -> impl Iterator<Item = (u64, &GroupStatus, &GroupStatus)> {
        let groups = self.needed_groups();
        let working = self.statuses().filter(|status| status.lost.is_none());
        working
            .flat_map(|status| status.replicas().map(|replica| (status.node, replica)))
            .filter(|(_, replica)| !replica.loading)
            .filter_map(move |(node, replica)| {
                let primary = leader(groups.get(&replica.group)?)?;
                primary.follower(node).map(|_| (node, replica, primary))
            })
    }
}

/// Returns the progress of the replica on `node`, if it is so far behind that this counts as a fault.
fn overdue_catch_up(primary: &GroupStatus, node: u64) -> Option<CatchUpStatus> {
    primary
        .follower(node)?
        .catch_up
        .filter(|catch_up| match primary.voters.contains(&node) {
            true => catch_up.needs_snapshot || catch_up.behind_ms >= CATCH_UP_MS_MAX,
            false => catch_up.left_ms.is_none() && catch_up.behind_ms >= JOINING_MS_MAX,
        })
}

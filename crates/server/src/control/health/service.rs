//! Faults of groups, nodes and routers that do not serve.

use std::collections::BTreeMap;

use super::{Facts, Fault, Kind, named};
use crate::control::status::{GroupStatus, last_contact};

/// A replica counts as out of sync if its primary has received nothing from it for this long.
pub const SILENT_MS: u64 = 1000;

const MANAGER: u64 = kvorum_manager::MANAGER.0;

impl Facts<'_> {
    pub(super) fn service(&self) -> [Option<Fault>; 8] {
        let outage = self.outage();
        let known = |node| self.layout.and_then(|layout| layout.node(node));
        let is_empty = |node| known(node).is_some_and(|known| known.replicas == 0);
        let managers = || self.statuses().filter_map(|status| status.manager.as_ref());
        let votes = |node| managers().any(|one| one.role == "leader" && one.voters.contains(&node));
        let is_drained = |node| {
            is_empty(node)
                && !votes(node)
                && known(node).is_some_and(|known| known.state == "draining")
        };
        let damage = |node| {
            let status = self.status(node)?;
            let lost = status.lost.as_ref()?;
            Some(match &status.waiting {
                Some(waiting) => format!("{lost}. It has not replaced itself. {}", waiting.reason),
                None => lost.clone(),
            })
        };
        let not_ready = |node| {
            let process = self.process(node).filter(|process| !process.ready)?;
            let is_explained = outage.is_some()
                || damage(node).is_some()
                || self
                    .layout
                    .is_some_and(|layout| process.only_lacks_data(layout));
            (!is_explained).then(|| process.reason.clone().unwrap_or_default())
        };
        let twice = |node| {
            self.running_twice
                .contains(&node)
                .then(|| "two processes have its id".to_owned())
        };
        let down = |node| {
            self.members[&node]
                .err()
                .filter(|_| !is_drained(node))
                .map(str::to_owned)
        };
        let routers = self
            .routers
            .iter()
            .filter(|router| !router.ready)
            .map(|router| {
                let reason = router.reason.as_deref().unwrap_or("it does not say why");
                format!(
                    "The router at {} is not ready: {}.",
                    router.http,
                    reason.replace(char::is_control, " ")
                )
            });
        [
            self.of_nodes(Kind::RunningTwice, "RUNNING TWICE", twice),
            self.of_nodes(Kind::NodeDamaged, "DAMAGED", damage),
            self.of_nodes(Kind::NodeDown, "DOWN", down),
            self.of_nodes(Kind::NodeNotReady, "not ready", not_ready),
            self.unreachable(),
            Fault::of(Kind::RouterNotReady, "a router is not ready", routers),
            self.too_few_replicas(),
            outage,
        ]
    }

    /// Returns the fault for groups that have no primary, or no majority. The majority is checked separately,
    /// since a primary that has just lost it still claims to lead. A shard without slots needs only the
    /// majority: a new shard gets its slots after its first election.
    fn outage(&self) -> Option<Fault> {
        let is_needed = |id| id == MANAGER || self.layout.is_none_or(|layout| layout.has_slots(id));
        let is_unled = |id, replicas: &[&GroupStatus]| is_needed(id) && !self.has_primary(replicas);
        if let Some(groups) = self.groups_where(is_unled) {
            let detail = format!("There is no primary for {groups}.");
            return Fault::of(
                Kind::NoPrimary,
                &format!("NO PRIMARY for {groups}"),
                [detail],
            );
        }
        let groups = self.without_majority(|node| self.process(node).is_none())?;
        let detail = format!("Too few replicas of {groups} answer.");
        Fault::of(
            Kind::NoMajority,
            &format!("NO MAJORITY answers for {groups}"),
            [detail],
        )
    }

    /// Returns true if the group has a primary. A primary that does not answer status requests still counts
    /// if other nodes receive its messages.
    fn has_primary(&self, replicas: &[&GroupStatus]) -> bool {
        let is_only_heard = |node| {
            let heard = last_contact(node, self.members.values().flatten().copied());
            self.process(node).is_none() && heard.is_some_and(|peer| peer.silent_ms < SILENT_MS)
        };
        let newest = replicas
            .iter()
            .max_by_key(|replica| (replica.term, replica.primary));
        leader(replicas).is_some()
            || newest
                .and_then(|newest| newest.primary)
                .is_some_and(is_only_heard)
    }

    fn unreachable(&self) -> Option<Fault> {
        let leaders: Vec<_> = self
            .needed_groups()
            .values()
            .filter_map(|replicas| leader(replicas))
            .collect();
        self.of_nodes(Kind::NodeUnheard, "not heard by a primary", |node| {
            self.process(node).filter(|process| process.ready)?;
            let mut followers = leaders.iter().flat_map(|leader| &leader.followers);
            let silent = followers
                .find(|follower| follower.node == node && follower.silent_ms >= SILENT_MS)?;
            Some(format!(
                "it has been silent for {} s",
                silent.silent_ms / 1000
            ))
        })
    }

    /// Returns the fault for shards with too few replicas; `None` while the shard manager is making changes.
    fn too_few_replicas(&self) -> Option<Fault> {
        let layout = self
            .layout
            .filter(|layout| layout.moves.is_empty() && layout.orders.is_empty())?;
        let short = layout
            .shards
            .iter()
            .filter(|shard| shard.nodes.len() < usize::from(shard.replicas_wanted));
        let (ids, details): (Vec<u64>, Vec<String>) = short
            .map(|shard| {
                let (id, has, wanted) = (shard.shard, shard.nodes.len(), shard.replicas_wanted);
                (id, format!("Shard {id} has {has} of {wanted} replicas."))
            })
            .unzip();
        Fault::of(
            Kind::TooFewReplicas,
            &format!("too few replicas of {}", named("shard", &ids)),
            details,
        )
    }

    /// Names the groups in which at least half of the voters match `is_away`; `None` if there is none.
    pub fn without_majority(&self, is_away: impl Fn(u64) -> bool) -> Option<String> {
        self.groups_where(|id, replicas| {
            let placed = || {
                let mut shards = self.layout?.shards.iter();
                Some(&shards.find(|shard| shard.shard == id)?.nodes)
            };
            let newest =
                leader(replicas).or(replicas.iter().copied().max_by_key(|one| one.applied));
            let voters = newest
                .map(|newest| &newest.voters)
                .filter(|voters| !voters.is_empty());
            voters.or_else(placed).is_some_and(|voters| {
                2 * voters.iter().filter(|node| is_away(**node)).count() >= voters.len()
            })
        })
    }

    /// Names the groups that match `is_meant`, as in "shards 1, 2 and the shard manager"; `None` if none
    /// does.
    pub(super) fn groups_where(
        &self,
        is_meant: impl Fn(u64, &[&GroupStatus]) -> bool,
    ) -> Option<String> {
        let mut groups = self.needed_groups();
        groups.retain(|id, replicas| is_meant(*id, replicas));
        match Vec::from_iter(groups.into_keys()).as_slice() {
            [] => None,
            [MANAGER] => Some("the shard manager".to_owned()),
            [MANAGER, shards @ ..] => {
                Some(format!("{} and the shard manager", named("shard", shards)))
            }
            shards => Some(named("shard", shards)),
        }
    }

    /// Returns the replicas of each group, except for shards without slots that are being created or deleted.
    pub(super) fn needed_groups(&self) -> BTreeMap<u64, Vec<&GroupStatus>> {
        let mut groups = BTreeMap::<u64, Vec<_>>::new();
        for replica in self.statuses().flat_map(|node| node.replicas()) {
            groups.entry(replica.group).or_default().push(replica);
        }
        let Some(layout) = self.layout else {
            return groups;
        };
        let needed = layout
            .shards
            .iter()
            .filter(|shard| shard.slots > 0 || shard.state == "serving");
        needed
            .map(|shard| shard.shard)
            .chain([MANAGER])
            .map(|id| (id, groups.remove(&id).unwrap_or_default()))
            .collect()
    }
}

/// Returns the leader with the highest term, since a deposed one may still claim to lead.
pub(super) fn leader<'a>(replicas: &[&'a GroupStatus]) -> Option<&'a GroupStatus> {
    replicas
        .iter()
        .copied()
        .filter(|one| one.role == "leader")
        .max_by_key(|one| one.term)
}

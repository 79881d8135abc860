//! The cluster's initial layout: the first replicas of its groups, and the shard manager's first state.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{ClusterId, GroupId, NodeId, ReplicaId, SlotSet};
use kvorum_manager::limits::REPLICAS_MAX;
use kvorum_manager::{Capacity, MANAGER, Plan, PlannedGroup, PlannedNode, Settings, State};
use kvorum_node::GroupSpec;

use super::options::{Options, addresses_of, node_id};

pub const CLUSTER: ClusterId = ClusterId(7);

#[must_use]
pub fn directory_of(machine: usize) -> u64 {
    1000 + machine as u64
}

impl Options {
    /// Returns the ids of the cluster's initial shards.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + use<> {
        (1..=self.shards).map(GroupId)
    }

    /// Returns the cluster's initial Raft groups, with their replicas and the slots that the shard manager's
    /// first state gives them.
    pub(super) fn specs(&self) -> Vec<GroupSpec> {
        let plan = self.plan();
        let state = State::initial(&plan).expect("a sound plan");
        let manager = self.seats().then(|| GroupSpec {
            group: MANAGER,
            slots: Arc::default(),
            replicas: plan.manager.replicas.clone(),
            preferred: None,
        });
        let shards = plan.shards.iter().map(|(group, planned)| {
            let slots = state.slots_of(*group);
            let preferred = planned.preferred.map(|replica| planned.replicas[&replica]);
            GroupSpec {
                group: *group,
                slots: Arc::new(SlotSet::of_runs(slots.runs().iter().copied())),
                replicas: planned.replicas.clone(),
                preferred,
            }
        });
        manager.into_iter().chain(shards).collect()
    }

    /// Returns the initial replicas of the `place`th Raft group, each with its node. The 6.824 lab tests do
    /// not use this if they have more nodes than a group has replicas.
    fn replicas_at(&self, place: u64) -> BTreeMap<ReplicaId, NodeId> {
        let nodes = self.nodes as u64;
        let replica = |node: u64| (ReplicaId(place * nodes + node), NodeId(node));
        if self.is_ring {
            return (place..place + 3)
                .map(|at| replica(at % nodes + 1))
                .collect();
        }
        // With zones, each group starts on three nodes, two of which are in the first zone.
        let most = self.zone_of(0).map_or(REPLICAS_MAX as u64, |_| 3);
        (1..=nodes.min(most)).map(replica).collect()
    }

    pub(crate) fn plan(&self) -> Plan {
        let nodes = (0..self.nodes).map(|machine| {
            let node = PlannedNode {
                directory: directory_of(machine),
                addresses: addresses_of(node_id(machine)).in_zone(self.zone_of(machine)),
                capacity: Capacity::default(),
            };
            (node_id(machine), node)
        });
        let shard = |group: GroupId| {
            let place = group.get() - 1;
            let replicas = self.replicas_at(place);
            let home = node_id(place as usize % self.nodes);
            let preferred = replicas
                .keys()
                .copied()
                .find(|replica| replicas[replica] == home);
            PlannedGroup {
                name: format!("shard {group}"),
                wanted: replicas.len() as u8,
                preferred: preferred.filter(|_| self.is_managed()),
                replicas,
            }
        };
        let managers = match self.seats() {
            true => self.replicas_at(self.shards),
            // The simulator plays the shard manager itself, so this replica is only a placeholder.
            false => BTreeMap::from([(ReplicaId(100), node_id(0))]),
        };
        let manager = PlannedGroup {
            name: String::new(),
            wanted: managers.len() as u8,
            replicas: managers,
            preferred: None,
        };
        Plan {
            cluster: CLUSTER,
            slot_count: SLOT_COUNT,
            last_shard_may_leave: false,
            settings: Settings {
                moves_open_max: 3,
                changes_open_max: 3,
            },
            nodes: nodes.collect(),
            manager,
            shards: self.groups().map(|group| (group, shard(group))).collect(),
        }
    }
}

//! The shards and the nodes of their replicas, as last known on this node.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::{Epoch, GroupId, NodeId, Planted, ReplicaId, SlotSet};
use kvorum_manager::{MANAGER, Stage};
use kvorum_raft::Raft;

use crate::bugs;
use crate::config::Config;

#[derive(Debug)]
pub(crate) struct KnownShard {
    pub(crate) slots: Arc<SlotSet>,
    /// The shard's replicas and their nodes. A request may go to any of them.
    pub(crate) replicas: BTreeMap<ReplicaId, NodeId>,
}

#[derive(Debug)]
pub(crate) struct Topology {
    pub(crate) cluster: Option<Arc<kvorum_manager::State>>,
    /// All shards: at first the cluster's initial ones, later those in the shard manager's state.
    pub(crate) shards: BTreeMap<GroupId, KnownShard>,
    replica_counts: BTreeMap<NodeId, u64>,
    /// The configuration epoch of the shard manager's state from which the shards and members were taken.
    learnt_epoch: Epoch,
}

impl Topology {
    pub(crate) fn new(config: &Config) -> Self {
        let shards = shards_of(config);
        Self {
            cluster: None,
            replica_counts: count_replicas(&shards),
            shards,
            learnt_epoch: Epoch::ZERO,
        }
    }

    /// Returns the number of shard replicas on `node`, which all share its memory.
    pub(crate) fn replicas_on(&self, node: NodeId) -> u64 {
        self.replica_counts.get(&node).copied().unwrap_or(1)
    }

    pub(crate) fn has_replicas_on(&self, node: NodeId) -> bool {
        self.replica_counts.contains_key(&node)
    }

    /// Adopts a newer state of the shard manager. Returns whether the set of nodes may have changed.
    pub(crate) fn learn(&mut self, cluster: &Arc<kvorum_manager::State>, planted: Planted) -> bool {
        self.cluster = Some(Arc::clone(cluster));
        let is_new = std::mem::replace(&mut self.learnt_epoch, cluster.epoch()) != cluster.epoch();
        // Check for removed shards too: a removal changes no slot's owner, so the epoch stays the same.
        let mut has_retired = self.shards.keys().any(|group| is_retired(cluster, *group));
        has_retired &= !planted.has(bugs::RETIRED_SHARD_KEPT);
        if is_new || has_retired {
            self.learn_shards(cluster);
        }
        is_new
    }

    fn learn_shards(&mut self, cluster: &kvorum_manager::State) {
        let mut runs: BTreeMap<GroupId, Vec<(u16, u16)>> = BTreeMap::new();
        for (first, last, owner) in cluster.owners() {
            if let Some(owner) = owner {
                runs.entry(owner).or_default().push((first, last));
            }
        }
        let shards = cluster.shards().iter();
        let shards =
            shards.filter(|(group, _)| **group != MANAGER && !is_retired(cluster, **group));
        let known = shards.map(|(group, shard)| {
            let runs = runs.remove(group).unwrap_or_default();
            let slots = Arc::new(SlotSet::of_runs(runs));
            let replicas = shard.voters().collect();
            (*group, KnownShard { slots, replicas })
        });
        self.shards = known.collect();
        self.replica_counts = count_replicas(&self.shards);
    }

    pub(crate) fn nodes_of(&self, group: GroupId) -> impl Iterator<Item = NodeId> {
        (self.shards.get(&group).into_iter()).flat_map(|shard| shard.replicas.values().copied())
    }
}

fn is_retired(cluster: &kvorum_manager::State, group: GroupId) -> bool {
    let shard = cluster.shards().get(&group);
    shard.is_none_or(|shard| shard.stage == Stage::Retired)
}

fn count_replicas(shards: &BTreeMap<GroupId, KnownShard>) -> BTreeMap<NodeId, u64> {
    let mut replica_counts = BTreeMap::new();
    for node in shards.values().flat_map(|shard| shard.replicas.values()) {
        *replica_counts.entry(*node).or_default() += 1;
    }
    replica_counts
}

fn shards_of(config: &Config) -> BTreeMap<GroupId, KnownShard> {
    let shards = config.groups.iter();
    let shards = shards.filter(|spec| spec.group != MANAGER);
    let known = shards.map(|spec| {
        let slots = Arc::clone(&spec.slots);
        let replicas = spec.replicas.clone();
        (spec.group, KnownShard { slots, replicas })
    });
    known.collect()
}

pub(crate) fn voter_nodes(raft: &Raft) -> impl Iterator<Item = NodeId> + Clone {
    let members = raft.membership();
    (members.voters.iter()).filter_map(|voter| members.nodes.get(voter).copied())
}

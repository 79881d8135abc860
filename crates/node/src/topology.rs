//! Which shards there are and where their replicas live, as far as this node was told.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::{Epoch, GroupId, NodeId, Planted, ReplicaId, SlotSet};
use kvorum_cluster::{MANAGER, Stage};
use kvorum_raft::Raft;

use crate::bugs;
use crate::config::Config;

/// A shard, as this node was told of it.
#[derive(Debug)]
pub(crate) struct KnownShard {
    pub(crate) slots: Arc<SlotSet>,
    /// Its replicas and where they live; the first is as good as any to be asked.
    pub(crate) replicas: BTreeMap<ReplicaId, NodeId>,
}

#[derive(Debug)]
pub(crate) struct Topology {
    /// The shard manager's state, the newest that was heard of.
    pub(crate) cluster: Option<Arc<kvorum_cluster::State>>,
    /// All shards: at first those that the cluster was made with, then as the shard manager has it.
    pub(crate) shards: BTreeMap<GroupId, KnownShard>,
    /// The number of replicas on each node.
    replica_counts: BTreeMap<NodeId, u64>,
    /// The epoch of the manager's state from which the shards and the members were taken.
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

    /// How many replicas of shards a node has: all of them share its memory.
    pub(crate) fn replicas_on(&self, node: NodeId) -> u64 {
        self.replica_counts.get(&node).copied().unwrap_or(1)
    }

    pub(crate) fn has_replicas_on(&self, node: NodeId) -> bool {
        self.replica_counts.contains_key(&node)
    }

    /// Takes a newer state of the shard manager; says whether nodes may have changed.
    pub(crate) fn learn(&mut self, cluster: &Arc<kvorum_cluster::State>, planted: Planted) -> bool {
        self.cluster = Some(Arc::clone(cluster));
        let is_new = std::mem::replace(&mut self.learnt_epoch, cluster.epoch()) != cluster.epoch();
        // Retiring a shard begins no epoch: no slot changes its owner.
        let mut has_retired = self.shards.keys().any(|group| is_retired(cluster, *group));
        has_retired &= !planted.has(bugs::RETIRED_SHARD_KEPT);
        if is_new || has_retired {
            self.learn_shards(cluster);
        }
        is_new
    }

    fn learn_shards(&mut self, cluster: &kvorum_cluster::State) {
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

    /// The nodes of a shard's voters.
    pub(crate) fn nodes_of(&self, group: GroupId) -> impl Iterator<Item = NodeId> {
        (self.shards.get(&group).into_iter()).flat_map(|shard| shard.replicas.values().copied())
    }
}

fn is_retired(cluster: &kvorum_cluster::State, group: GroupId) -> bool {
    let shard = cluster.shards().get(&group);
    shard.is_none_or(|shard| shard.stage == Stage::Retired)
}

/// How many replicas of these shards each node has.
fn count_replicas(shards: &BTreeMap<GroupId, KnownShard>) -> BTreeMap<NodeId, u64> {
    let mut replica_counts = BTreeMap::new();
    for node in shards.values().flat_map(|shard| shard.replicas.values()) {
        *replica_counts.entry(*node).or_default() += 1;
    }
    replica_counts
}

/// The shards that the cluster was made with.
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

/// The nodes of a group's voters.
pub(crate) fn voter_nodes(raft: &Raft) -> impl Iterator<Item = NodeId> + Clone {
    let members = raft.membership();
    (members.voters.iter()).filter_map(|voter| members.nodes.get(voter).copied())
}

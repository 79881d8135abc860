//! The slots of each shard and the replicas of each node, counted in one pass. There may be a thousand
//! shards, and a scan of all slots for each would stall the control thread.

use std::collections::BTreeMap;

use kvorum_base::{GroupId, NodeId};
use kvorum_manager::{self as cluster, MANAGER, State};

#[derive(Debug, Default)]
pub(crate) struct Shares {
    /// The slot ranges that each shard owns.
    pub(crate) runs: BTreeMap<GroupId, Vec<(u16, u16)>>,
    /// The target number of slots of each shard.
    pub(crate) wanted: BTreeMap<GroupId, u32>,
    /// How many replicas each node has, those of the shard manager not counted.
    pub(crate) replicas: BTreeMap<NodeId, usize>,
}

impl Shares {
    pub(crate) fn of(state: &State) -> Self {
        let mut shares = Self::default();
        for (first, last, owner) in state.owners() {
            if let Some(group) = owner {
                shares.runs.entry(group).or_default().push((first, last));
            }
        }
        for (first, last, shard) in state.newest().slots.runs() {
            if let Some(group) = shard {
                *shares.wanted.entry(*group).or_default() += length(first, last);
            }
        }
        for (_, shard) in shards_of(state) {
            for replica in shard.replicas.values() {
                *shares.replicas.entry(replica.node).or_default() += 1;
            }
        }
        shares
    }
}

pub(crate) fn length(first: u16, last: u16) -> u32 {
    u32::from(last - first) + 1
}

/// Returns all shards, without the shard manager's own group.
pub(super) fn shards_of(state: &State) -> impl Iterator<Item = (GroupId, &cluster::Shard)> {
    let all = state.shards().iter().map(|(group, shard)| (*group, shard));
    all.filter(|(group, _)| *group != MANAGER)
}

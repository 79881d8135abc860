//! Tracks expiry backlogs: expired data is removed before any live key is evicted or any write gets `OOM`.
//!
//! Many keys may expire at once, in any shard of a full node, and their removal takes many entries. A primary
//! sees such a backlog in the replicas on its own node, and other nodes report theirs.

use std::collections::BTreeMap;

use kvorum_base::{GroupId, NodeId};
use kvorum_raft::Raft;

use crate::limits::EXPIRY_REPORT_TICKS;

/// For each replica (node and group) with a recent backlog of expired data, the tick when it last had one.
#[derive(Default, Debug)]
pub(crate) struct Backlogs(BTreeMap<(NodeId, GroupId), u64>);

impl Backlogs {
    pub(crate) fn note(&mut self, node: NodeId, group: GroupId, now_tick: u64) {
        self.0.insert((node, group), now_tick);
    }

    pub(crate) fn forget_old(&mut self, now_tick: u64) {
        (self.0).retain(|_, tick| now_tick < *tick + EXPIRY_REPORT_TICKS);
    }

    /// Returns the groups that are behind in deleting expired data on `node`.
    pub(crate) fn on(&self, node: NodeId) -> impl Iterator<Item = GroupId> {
        (self.0.keys()).filter_map(move |(at, group)| (*at == node).then_some(*group))
    }

    /// Returns whether a node of this group is removing expired data, and may soon report more free memory.
    pub(crate) fn concern(&self, raft: &Raft) -> bool {
        (raft.membership().nodes.values()).any(|node| self.on(*node).next().is_some())
    }
}

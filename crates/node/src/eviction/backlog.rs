//! Expired data goes before any live key is evicted, and before any write gets `OOM`.
//!
//! Many keys may expire at once, in any shard of a full node, and their removal takes many entries. A primary
//! sees such a backlog in the replicas on its own node, and other nodes report theirs.

use std::collections::BTreeMap;

use kvorum_base::{GroupId, NodeId};

use crate::format::eviction::Hint;
use crate::group::Group;
use crate::limits::EXPIRY_REPORT_TICKS;
use crate::store::Store;

/// The recent backlogs of expired data: the node and the group of each replica, and when it last had one.
#[derive(Default, Debug)]
pub(super) struct Backlogs(BTreeMap<(NodeId, GroupId), u64>);

impl Backlogs {
    pub(super) fn note(&mut self, node: NodeId, group: GroupId, now_tick: u64) {
        self.0.insert((node, group), now_tick);
    }
}

impl super::Eviction {
    /// Whether a node of a group may soon report more free memory, because expired data is being removed.
    pub(crate) fn awaits_expiry(&self, group: &Group) -> bool {
        (self.backlogs.0.keys()).any(|(node, _)| group.has_replica_on(*node))
    }
}

impl Store {
    /// Notes the backlogs of the replicas here. The other replicas of their groups have the same.
    pub(super) fn note_backlogs(&mut self) {
        let (backlogs, now_tick) = (&mut self.shared.eviction.backlogs, self.shared.now_tick);
        for group in
            (self.groups.iter()).filter(|group| group.executor.has_expiry_backlog(now_tick))
        {
            for node in group.raft.membership().nodes.values() {
                backlogs.note(*node, group.id, now_tick);
            }
        }
    }

    /// A tick: reports the backlogs here, and forgets old ones.
    pub(super) fn report_backlogs(&mut self) {
        let now_tick = self.shared.now_tick;
        (self.shared.eviction.backlogs.0).retain(|_, tick| now_tick < *tick + EXPIRY_REPORT_TICKS);
        for group in
            (self.groups.iter()).filter(|group| group.executor.has_expiry_backlog(now_tick))
        {
            for node in self.neighbours() {
                (self.shared.peers).send_hint(node, Hint::ExpiryBacklog(group.id));
            }
        }
    }

    /// Whether the load of a node counts expired data. As for the load, a replica here stands for its group.
    pub(super) fn counts_expired(&self, node: NodeId) -> bool {
        (self.shared.eviction.backlogs.0.keys()).any(|(at, id)| {
            let here = self.group(*id).filter(|group| group.executor.has_state());
            *at == node
                && here.is_none_or(|group| group.executor.has_expiry_backlog(self.shared.now_tick))
        })
    }
}

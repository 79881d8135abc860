//! Tracks which nodes a large request or a lack of CPU time stalls, and lets them be silent for longer.
//!
//! A node announces that it is busy ([`kvorum_front::Stall`]). But a follower cannot do so in time:
//!
//! 1. A primary announces a large request while that comes in, and then sends the entry.
//! 2. The entry stalls a follower's event loop, before the follower has announced anything.
//! 3. That node leads another shard, whose followers would elect a new primary.
//!
//! So the announcement of a large request also covers the replicas of the shards that its sender leads. All
//! other nodes are replaced as quickly as ever.

use std::collections::BTreeMap;

use kvorum_base::NodeId;
use kvorum_front::Front;
use kvorum_raft::Raft;

use super::Env;
use crate::limits::GRACE_ELECTIONS;
use crate::peers::Peers;

/// The expected pause, in ticks, of each node whose event loop is or will soon be blocked.
#[derive(Default, Debug)]
pub(crate) struct Stalls {
    own_ticks: u64,
    others: BTreeMap<NodeId, u64>,
}

impl Env {
    pub(crate) fn follow_pauses(&mut self, front: &Front, peers: &Peers) {
        self.paused_ticks = front.paused_ticks();
        let mut others = BTreeMap::new();
        let mut note = |node: NodeId, ticks: u64| {
            let longest = others.entry(node).or_insert(0);
            *longest = ticks.max(*longest);
        };
        let announced = front.stalls();
        for (node, stall) in announced.iter() {
            note(*node, stall.ticks);
        }
        for (node, ticks) in front.starved_nodes() {
            note(*node, *ticks);
        }
        if (announced.values()).any(|stall| stall.large_request_ticks > 0) {
            for (group, shard) in &self.topology.shards {
                let primary = peers.primary_of(*group);
                if let Some(stall) = primary.and_then(|primary| announced.get(&primary)) {
                    for node in shard.replicas.values() {
                        note(*node, stall.large_request_ticks);
                    }
                }
            }
        }
        let as_follower = others.remove(&self.config.node).unwrap_or(0);
        self.stalls = Stalls {
            own_ticks: front.own_pause_ticks().max(as_follower),
            others,
        };
    }

    /// Returns the extra ticks for which `node` or its disk may be silent. While this node's own event loop
    /// is stalled, all peers get that allowance, since their messages may be waiting unread.
    pub(crate) fn grace_ticks_of(&self, node: NodeId) -> u64 {
        let ticks = self.stalls.others.get(&node).copied().unwrap_or(0);
        self.grace_for(ticks.max(self.stalls.own_ticks))
    }

    /// Returns the ticks to add to Raft's election and quorum timeouts while a huge request stalls this node,
    /// its leader or, if it leads, a follower.
    pub(crate) fn election_grace_ticks(&self, raft: &Raft) -> u64 {
        let members = raft.membership().nodes.iter();
        let awaited =
            members.filter(|(replica, _)| raft.is_leader() || raft.leader() == Some(**replica));
        awaited
            .map(|(_, node)| self.grace_ticks_of(*node))
            .max()
            .unwrap_or(0)
    }

    /// Returns the extra ticks of silence that are tolerated from a node that has stalled for `paused_ticks`.
    pub(crate) fn grace_for(&self, paused_ticks: u64) -> u64 {
        (GRACE_ELECTIONS * u64::from(self.config.election_ticks_max)).min(10 * paused_ticks)
    }
}

//! Forced recovery of a group whose majority is lost for good, and the record of it.
//!
//! A shard is recovered by an order to one node, whose replica becomes the only voter. As with every order,
//! the group's log decides, and the outcome is recorded here. All other replicas are expelled, and the shard
//! is refilled like any that lacks replicas. An open replica change ends; slot moves continue, since both
//! logs know their progress.
//!
//! Group 0 cannot issue an order without its majority. Its recovery is an entry in its own log, and applying
//! that entry is the record. Entries that only the lost replicas had are forgotten, but nodes and groups may
//! already have acted on them:
//!
//! 1. Nodes 2 and 3 commit "make replica 12 on node 4", node 4 makes it, and both are lost for good.
//! 2. Node 1 goes on alone. It knows of no replica 12, and makes one on node 5.
//! 3. Two replicas of one group have one id. Either can vote in the other's name.
//!
//! So a recovered manager issues no id that could have been issued before: all counters jump ahead. The state
//! also counts these recoveries, since the log index alone no longer tells which of two states is newer.

use kvorum_base::{Epoch, GroupId, Index, NodeId, ReplicaId, Term};

use crate::limits::RECOVERIES_KEPT_MAX;
use crate::nodes::Health;
use crate::numbers::OrderNumber;
use crate::orders::{Addressee, Task};
use crate::reply::{Refusal, Reply};
use crate::shards::{MANAGER, Members};
use crate::state::State;

/// The number of node and group ids that a recovered shard manager skips, since lost entries may have used
/// some. It exceeds the number that one command can allocate, yet keeps ids short enough to read.
const IDS_SKIPPED: u64 = 10_000;
/// How far order numbers and replica ids jump after a forced recovery of the shard manager, to avoid reuse.
const NUMBERS_SKIPPED: u64 = 1_000_000;
/// How far session ids and topology versions jump after a forced recovery of the shard manager.
const FAR: u64 = 1 << 32;
/// The bits of `State::newness` for the log index. The higher bits count the manager's recoveries.
const ENTRIES_BITS: u32 = 40;
/// A forced recovery is refused if its term or replica id needs more bits than this.
const NUMBER_BITS: u32 = 60;

/// The record of a forced recovery: a group continued with one replica because its majority was lost. Writes
/// that only the others had are gone, acknowledged or not.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Recovery {
    pub group: GroupId,
    pub replica: ReplicaId,
    pub node: NodeId,
    /// The index in the group's log from which the survivor was the only voter.
    pub at: Index,
}

impl State {
    /// Returns a version of this state that keeps growing even if a forced recovery loses log entries. The
    /// high bits count the shard manager's forced recoveries, and the low bits are the applied index.
    #[must_use]
    pub fn newness(&self) -> Index {
        Index((self.generation << ENTRIES_BITS) + self.applied.get())
    }

    #[must_use]
    pub fn recoveries(&self) -> &[Recovery] {
        &self.recoveries
    }

    /// Returns a replica id far above any that the shard manager can have issued, even in lost log entries. A
    /// forced recovery of the shard manager expels the replicas with lower ids, except the survivor.
    #[must_use]
    pub fn manager_floor(&self) -> ReplicaId {
        ReplicaId(self.next.replica.get() + NUMBERS_SKIPPED)
    }

    pub(crate) fn recovery_ordered(&self, group: GroupId) -> Option<OrderNumber> {
        let recovers = |task: &Task| matches!(task, Task::Recover { .. });
        let mut orders = self.orders.iter();
        let found = orders.find(|(_, order)| order.group == group && recovers(&order.task));
        found.map(|(number, _)| *number)
    }

    /// Orders a replica to continue as the only voter. Its node checks that no majority is reachable.
    pub(crate) fn recover(
        &mut self,
        group: GroupId,
        replica: ReplicaId,
        term: Term,
    ) -> Result<Reply, Refusal> {
        let shard = self.serving(group)?;
        if group == MANAGER {
            // The shard manager needs no recovery: it has just committed this command, so it has a majority.
            return Err(Refusal::HasMajority(group));
        }
        if term.get() >> NUMBER_BITS != 0 {
            return Err(Refusal::Malformed);
        }
        let known = shard.replicas.get(&replica);
        let node = known.ok_or(Refusal::NoSuchReplica(replica))?.node;
        let makes = |task: &Task| match task {
            Task::CreateReplica { replica: made, .. } => *made == replica,
            _ => false,
        };
        if self.orders.values().any(|order| makes(&order.task)) {
            return Err(Refusal::NoSuchReplica(replica));
        }
        if self.nodes[&node].health == Health::Damaged {
            return Err(Refusal::NodeGone(node));
        }
        if let Some(order) = self.recovery_ordered(group) {
            return Err(Refusal::OrderOutstanding(order));
        }
        let task = Task::Recover {
            replica,
            term,
            floor: self.next.replica,
        };
        let order = self.order(Addressee::Node(node), group, task);
        Ok(Reply::Ordered(order))
    }

    /// Records a forced recovery that a group has committed. A duplicate is refused, since `floor` must rise.
    pub(crate) fn record_recovery(
        &mut self,
        group: GroupId,
        members: &Members,
        floor: ReplicaId,
    ) -> Result<Reply, Refusal> {
        let shard = self.serving(group)?;
        let alone = members.voters.first().filter(|_| members.voters.len() == 1);
        let survivor = alone.and_then(|id| Some((*id, shard.replicas.get(id)?.node)));
        let is_new = floor > shard.floor && floor.get() >> NUMBER_BITS == 0;
        let Some((replica, node)) = survivor.filter(|_| is_new && members.learners.is_empty())
        else {
            return Err(Refusal::WrongEvidence);
        };
        let kept =
            |task: &Task| matches!(task, Task::StartMove { .. } | Task::DeleteReplica { .. });
        self.orders
            .retain(|_, order| order.group != group || kept(&order.task));
        // Advance the counters before issuing any order: the lost replicas may have used the next numbers.
        self.next.replica = self.next.replica.max(floor);
        if group == MANAGER {
            self.skip_what_may_be_taken();
        }
        let shard = self.shard_mut(group);
        shard.change = None;
        shard.floor = floor;
        let others = shard.replicas.keys().filter(|id| **id != replica);
        let lost: Vec<ReplicaId> = others.copied().collect();
        self.absorb(group, members);
        for replica in lost {
            self.drop_replica(group, replica);
        }
        if self.recoveries.len() >= RECOVERIES_KEPT_MAX {
            self.recoveries.remove(0);
        }
        self.recoveries.push(Recovery {
            group,
            replica,
            node,
            at: members.id,
        });
        Ok(Reply::Done)
    }

    fn skip_what_may_be_taken(&mut self) {
        self.generation += 1;
        let next = &mut self.next;
        next.node = NodeId(next.node.get() + IDS_SKIPPED);
        next.group = GroupId(next.group.get() + IDS_SKIPPED);
        next.replica = ReplicaId(next.replica.get() + NUMBERS_SKIPPED);
        next.order = OrderNumber(next.order.get() + NUMBERS_SKIPPED);
        next.session += FAR;
        self.epoch = Epoch(self.epoch.get() + FAR);
    }
}

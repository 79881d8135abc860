//! The outcomes of orders that this node can prove.
//!
//! Evidence stays true, since it rests on applied entries and on this node's disk. So it may be reported late
//! or twice.

use kvorum_base::{GroupId, ReplicaId};
use kvorum_cluster::{Order, OrderNumber, Outcome, Task};

use crate::store::Store;

impl Store {
    /// The outstanding orders whose outcome this node can prove, each with that outcome.
    pub(crate) fn evidence(&self) -> Vec<(OrderNumber, Outcome)> {
        let Some(cluster) = self.cluster().filter(|_| self.serving()) else {
            return Vec::new();
        };
        let here = cluster.orders_for_node(self.env.config.node);
        let here = here.filter(|(number, _)| *number <= self.hosting.over);
        let mut evidence: Vec<_> = here
            .filter_map(|(number, order)| Some((number, self.outcome_here(order)?)))
            .collect();
        for group in &self.groups {
            let orders = cluster.orders_for(group.id);
            evidence.extend(orders.filter_map(|(number, order)| {
                let outcome = group
                    .members
                    .outcome(number, order, &group.raft, &group.executor);
                Some((number, outcome?))
            }));
        }
        evidence
    }

    /// The outcome of a finished order to this node.
    fn outcome_here(&self, order: &Order) -> Option<Outcome> {
        let is_here = |replica| self.hosts(order.group, replica);
        match order.task {
            Task::CreateReplica { replica, .. } if is_here(replica) => Some(Outcome::Created),
            Task::CreateReplica { .. } => Some(Outcome::Refused),
            Task::DeleteReplica { replica, .. } if is_here(replica) => None,
            // The replica counts as deleted only once its removal is durable.
            Task::DeleteReplica { .. } if self.hosting.leaving.contains_key(&order.group) => None,
            Task::DeleteReplica { .. } => Some(Outcome::Deleted),
            // The group's primary reports the result of a recovery.
            Task::Recover { floor, .. } if self.has_floor(order.group, floor) => None,
            Task::Recover { .. } => Some(Outcome::Refused),
            _ => None,
        }
    }

    /// Whether the replica here knows of a recovery with this floor.
    fn has_floor(&self, group: GroupId, floor: ReplicaId) -> bool {
        self.group(group)
            .is_some_and(|own| own.raft.membership().floor >= floor)
    }
}

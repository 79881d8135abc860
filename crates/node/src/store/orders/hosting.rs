//! Orders to a node: creates and deletes replicas, and follows the shard manager's state.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::{GroupId, NodeId, ReplicaId, SlotSet};
use kvorum_cluster::{Order, OrderNumber, Stage, State, Task};
use kvorum_raft::Membership;

use crate::bugs;
use crate::effect::{Effect, Level};
use crate::replica::Replica;
use crate::replica::start::{Hosted, start_group};
use crate::store::Store;

/// A node's progress in creating and deleting replicas.
#[derive(Debug, Default)]
pub(crate) struct Hosting {
    /// Orders to this node up to this number are durably finished.
    pub(crate) over: OrderNumber,
    /// Replicas whose removal is not durable yet, and the snapshot files to delete afterwards.
    pub(super) leaving: BTreeMap<GroupId, Vec<u64>>,
}

impl Store {
    /// Carries out the orders to this node that are not over, in the order of their numbers.
    pub(crate) fn carry_out_orders(&mut self) {
        let Some(cluster) = self.env.topology.cluster.clone() else {
            return;
        };
        self.follow(&cluster);
        let repeats = self
            .env
            .config
            .planted
            .has(bugs::DELETED_REPLICA_MADE_AGAIN);
        for (number, order) in cluster.orders_for_node(self.env.config.node) {
            let is_over = number <= self.shared.log.orders();
            if is_over && !repeats && !self.is_half_done(order) {
                continue;
            }
            // Wait, or the log records of the removed replica would mix with those of the group's next one.
            if self.hosting.leaving.contains_key(&order.group) {
                return;
            }
            // Creating a replica or a recovery entry needs disk space. Deleting a replica frees some.
            let makes = matches!(order.task, Task::CreateReplica { .. });
            let recovers = matches!(order.task, Task::Recover { .. });
            if (makes || recovers) && (!self.shared.log.writable() || self.shared.log.lacks_room())
            {
                return;
            }
            let is_loading = |group: &Replica| group.executor.loads_soon();
            if recovers && self.group(order.group).is_some_and(is_loading) {
                return;
            }
            // Create the replica before marking the order finished: the outcome is reported as soon as that
            // mark is durable.
            if makes {
                self.carry_out_order(order);
            }
            if !is_over {
                // Mark the order before deleting. Otherwise a power cut between the two would leave no record
                // that the replica must not be created again.
                self.shared.log.orders_over(number);
            }
            if !makes {
                self.carry_out_order(order);
            }
        }
    }

    /// Whether a deletion is marked as finished although the replica still exists. Replica ids are never
    /// reused, so repeating the deletion is safe.
    fn is_half_done(&self, order: &Order) -> bool {
        match order.task {
            Task::DeleteReplica { replica, .. } => self.hosts(order.group, replica),
            _ => false,
        }
    }

    pub(super) fn hosts(&self, group: GroupId, replica: ReplicaId) -> bool {
        self.group(group).is_some_and(|own| own.replica == replica)
    }

    fn carry_out_order(&mut self, order: &Order) {
        let group = order.group;
        match &order.task {
            Task::CreateReplica {
                replica, founders, ..
            } => self.make_replica(group, *replica, founders),
            Task::DeleteReplica { replica, .. } => self.delete_replica(group, *replica),
            Task::Recover {
                replica,
                term,
                floor,
            } if self.hosts(group, *replica) => {
                if let Err(refusal) = self.recover_group(group, *term, *floor) {
                    let text = format!("refused an order to recover from this replica: {refusal}");
                    self.shared.out.note(Level::Warn, Some(group), text);
                }
            }
            _ => {}
        }
    }

    /// Creates a replica, unless this node already hosts one of the group.
    fn make_replica(
        &mut self,
        group: GroupId,
        replica: ReplicaId,
        founders: &BTreeMap<ReplicaId, NodeId>,
    ) {
        let own = self.env.config.node;
        let is_odd = !founders.is_empty() && founders.get(&replica) != Some(&own);
        if self.group(group).is_some() || is_odd {
            return;
        }
        let members = founders.iter().map(|(replica, node)| (*replica, *node));
        let membership = if founders.is_empty() {
            // The replica learns the members from the primary.
            Arc::default()
        } else {
            Arc::new(Membership::initial(members))
        };
        let created = Arc::clone(&membership);
        self.shared.log.create_group(group, replica, created);
        let hosted = Hosted {
            group,
            replica,
            slots: Arc::new(SlotSet::none()),
            preferred: None,
            membership,
            recovered: None,
        };
        let made = start_group(hosted, None, &self.env, &mut self.shared, self.seed);
        let at = self.groups.partition_point(|own| own.id < group);
        self.groups.insert(at, made);
        self.slot_table.update(&self.groups);
        self.shared.out.counters.replicas_made += 1;
        let text = format!("created replica {replica}, as the shard manager ordered");
        self.shared.out.note(Level::Info, Some(group), text);
    }

    /// Deletes a replica, if it is here. Its files are deleted once the removal is durable.
    fn delete_replica(&mut self, id: GroupId, replica: ReplicaId) {
        let is_it = |group: &Replica| (group.id, group.replica) == (id, replica);
        let Some(at) = self.groups.iter().position(is_it) else {
            return;
        };
        let mut group = self.groups.remove(at);
        group.dismiss(&self.env, &mut self.shared);
        let state = group.replace_state(None);
        self.shared.out.later(Effect::Discard(state));
        self.shared.log.remove_group(id);
        let files = group
            .snapshots
            .take_files(&mut group.raft, &mut self.shared.out);
        self.hosting.leaving.insert(id, files);
        self.slot_table.update(&self.groups);
        self.shared.out.counters.replicas_deleted += 1;
        let text = format!("deleted replica {replica}, as the shard manager ordered");
        self.shared.out.note(Level::Info, Some(id), text);
    }

    /// Deletes a replica's snapshot files, now that its removal is durable.
    pub(crate) fn group_removed(&mut self, group: GroupId, effects: &mut Vec<Effect>) {
        let files = self.hosting.leaving.remove(&group).unwrap_or_default();
        let drop = |number| Effect::DropSnapshot { group, number };
        effects.extend(files.into_iter().map(drop));
    }

    /// Updates the candidacy of local replicas from the shard manager's state.
    fn follow(&mut self, cluster: &State) {
        for group in &mut self.groups {
            let shard = cluster.shards().get(&group.id);
            if let Some(shard) = shard {
                group.raft.candidacy.set_preferred(shard.preferred_node());
            }
            let is_wanted = match shard {
                Some(shard) => {
                    shard.stage != Stage::Retired && shard.replicas.contains_key(&group.replica)
                }
                None => !cluster.is_gone(group.id),
            };
            group.raft.candidacy.set_wanted(is_wanted);
            // The group was recovered without this replica, which must serve nobody.
            if shard.is_some_and(|shard| shard.has_let_go(group.replica)) && group.raft.is_leader()
            {
                group.raft.step_down();
            }
        }
    }
}

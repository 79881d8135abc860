//! Creates and deletes replicas on this node as the shard manager orders, and reports the outcomes.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::{GroupId, NodeId, ReplicaId, SlotSet};
use kvorum_manager::{Order, OrderNumber, Outcome, Stage, State, Task};
use kvorum_raft::Membership;

use super::recovery::recover_group;
use crate::bugs;
use crate::effect::{Effect, Level};
use crate::env::Env;
use crate::replica::Replica;
use crate::replica::start::{Hosted, start_group};
use crate::shared::Shared;
use crate::store::replicas::Replicas;

#[derive(Debug)]
pub(crate) struct Hosting {
    /// The number up to which the shard manager's orders to this node are durably finished.
    finished: OrderNumber,
    /// Replicas whose removal is not durable yet, and the snapshot files to delete afterwards.
    leaving: BTreeMap<GroupId, Vec<u64>>,
    seed: u64,
}

impl Hosting {
    pub(crate) fn new(finished: OrderNumber, seed: u64) -> Self {
        Self {
            finished,
            leaving: BTreeMap::new(),
            seed,
        }
    }

    /// Carries out the shard manager's unfinished orders to this node, by ascending number.
    pub(crate) fn carry_out_orders(
        &mut self,
        groups: &mut Replicas,
        env: &Env,
        shared: &mut Shared,
    ) {
        let Some(cluster) = env.cluster() else {
            return;
        };
        update_candidacies(groups, cluster);
        for (number, order) in cluster.orders_for_node(env.config.node) {
            let is_finished = number <= shared.log.orders();
            // An order to delete a replica is marked finished first, so a crash may have left the replica.
            // Replica ids are never reused, so repeating the deletion is safe.
            let is_half_done = matches!(order.task, Task::DeleteReplica { replica, .. }
                if groups.hosts(order.group, replica));
            let mut is_due = !is_finished || is_half_done;
            is_due |= env.config.planted.has(bugs::DELETED_REPLICA_MADE_AGAIN);
            if !is_due {
                continue;
            }
            // Wait, or the log records of the removed replica would mix with those of the group's next one.
            if self.leaving.contains_key(&order.group) {
                return;
            }
            // Creating a replica or a recovery entry needs disk space. Deleting a replica frees some.
            let makes = matches!(order.task, Task::CreateReplica { .. });
            let recovers = matches!(order.task, Task::Recover { .. });
            if (makes || recovers) && (!shared.log.writable() || shared.log.lacks_room()) {
                return;
            }
            let is_loading = |group: &Replica| group.executor.loads_soon();
            if recovers && groups.by_id(order.group).is_some_and(is_loading) {
                return;
            }
            // Create the replica before logging the shard manager's order as finished: the result is reported
            // as soon as that log record is durable.
            if makes {
                self.carry_out(order, groups, env, shared);
            }
            if !is_finished {
                // Log the order as finished before deleting the replica. Otherwise a power cut between the
                // two would leave no record that the replica must not be created again.
                shared.log.orders_over(number);
            }
            if !makes {
                self.carry_out(order, groups, env, shared);
            }
        }
    }

    fn carry_out(&mut self, order: &Order, groups: &mut Replicas, env: &Env, shared: &mut Shared) {
        let group = order.group;
        match &order.task {
            Task::CreateReplica {
                replica, founders, ..
            } => self.create(group, *replica, founders, groups, env, shared),
            Task::DeleteReplica { replica, .. } => {
                if let Some(removed) = groups.remove(group, *replica) {
                    self.delete(removed, env, shared);
                }
            }
            Task::Recover {
                replica,
                term,
                floor,
            } if groups.hosts(group, *replica) => {
                if let Err(refusal) = recover_group(group, *term, *floor, groups, env, shared) {
                    let text = format!("refused an order to recover from this replica: {refusal}");
                    shared.out.note(Level::Warn, Some(group), text);
                }
            }
            _ => {}
        }
    }

    fn create(
        &self,
        group: GroupId,
        replica: ReplicaId,
        founders: &BTreeMap<ReplicaId, NodeId>,
        groups: &mut Replicas,
        env: &Env,
        shared: &mut Shared,
    ) {
        let is_misplaced = !founders.is_empty() && founders.get(&replica) != Some(&env.config.node);
        if groups.by_id(group).is_some() || is_misplaced {
            return;
        }
        let members = founders.iter().map(|(replica, node)| (*replica, *node));
        let membership = if founders.is_empty() {
            // A joining replica starts with no members, and learns them from the primary.
            Arc::default()
        } else {
            Arc::new(Membership::initial(members))
        };
        let created = Arc::clone(&membership);
        shared.log.create_group(group, replica, created);
        let hosted = Hosted {
            group,
            replica,
            slots: Arc::new(SlotSet::none()),
            preferred: None,
            membership,
            recovered: None,
        };
        groups.insert(start_group(hosted, None, env, shared, self.seed));
        shared.out.counters.replicas_made += 1;
        let text = format!("created replica {replica}, as the shard manager ordered");
        shared.out.note(Level::Info, Some(group), text);
    }

    /// Deletes a replica. Its files are deleted once the removal is durable.
    fn delete(&mut self, mut group: Replica, env: &Env, shared: &mut Shared) {
        let (id, replica) = (group.id, group.replica);
        group.dismiss(env, shared);
        let state = group.replace_state(None);
        shared.out.later(Effect::Discard(state));
        shared.log.remove_group(id);
        let files = (group.snapshots).take_files(&mut group.raft, &mut shared.out);
        self.leaving.insert(id, files);
        shared.out.counters.replicas_deleted += 1;
        let text = format!("deleted replica {replica}, as the shard manager ordered");
        shared.out.note(Level::Info, Some(id), text);
    }

    /// Deletes a replica's snapshot files, now that its removal is durable.
    pub(crate) fn removal_synced(&mut self, group: GroupId, effects: &mut Vec<Effect>) {
        let files = self.leaving.remove(&group).unwrap_or_default();
        let drop = |number| Effect::DropSnapshot { group, number };
        effects.extend(files.into_iter().map(drop));
    }

    pub(crate) fn orders_synced(&mut self, upto: OrderNumber) {
        self.finished = upto;
    }

    /// Returns the outcomes that this node is sure of, for orders that the shard manager still lists as open.
    /// They follow from applied entries and from this node's disk, so they stay true, and may be reported
    /// late or twice.
    pub(crate) fn evidence(&self, groups: &Replicas, env: &Env) -> Vec<(OrderNumber, Outcome)> {
        let Some(cluster) = env.cluster() else {
            return Vec::new();
        };
        let here = cluster.orders_for_node(env.config.node);
        let here = here.filter(|(number, _)| *number <= self.finished);
        let mut evidence: Vec<_> = here
            .filter_map(|(number, order)| Some((number, self.outcome_here(order, groups)?)))
            .collect();
        for group in groups.iter() {
            let orders = cluster.orders_for(group.id);
            evidence.extend(orders.filter_map(|(number, order)| {
                let outcome = (group.members).outcome(number, order, &group.raft, &group.executor);
                Some((number, outcome?))
            }));
        }
        evidence
    }

    /// Returns the outcome of a finished order to create, delete or recover a replica on this node.
    fn outcome_here(&self, order: &Order, groups: &Replicas) -> Option<Outcome> {
        let is_here = |replica| groups.hosts(order.group, replica);
        let known_floor = (groups.by_id(order.group)).map(|own| own.raft.membership().floor);
        match order.task {
            Task::CreateReplica { replica, .. } if is_here(replica) => Some(Outcome::Created),
            Task::CreateReplica { .. } => Some(Outcome::Refused),
            Task::DeleteReplica { replica, .. } if is_here(replica) => None,
            // The replica counts as deleted only once its removal is durable.
            Task::DeleteReplica { .. } if self.leaving.contains_key(&order.group) => None,
            Task::DeleteReplica { .. } => Some(Outcome::Deleted),
            // The recovery from quorum loss has taken effect here. The group's primary will report that.
            Task::Recover { floor, .. } if known_floor >= Some(floor) => None,
            Task::Recover { .. } => Some(Outcome::Refused),
            _ => None,
        }
    }
}

/// Copies from the shard manager's state which local replicas may campaign, and which node should lead.
fn update_candidacies(groups: &mut [Replica], cluster: &State) {
    for group in groups {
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
        // An operator has recovered the group from another replica, so this one must stop serving.
        if shard.is_some_and(|shard| shard.has_let_go(group.replica)) && group.raft.is_leader() {
            group.raft.step_down();
        }
    }
}

//! A group's own part: its primary takes orders to change the members, in the order of their numbers, and
//! carries them out one at a time.
//!
//! A learner becomes a voter when two things are known of it. Its *synced* log has reached what was
//! committed when it was last asked for: consensus sees to that. And it has a state: it has shown, for a
//! checkpoint that was logged after it was asked for, the hash that the primary has there. A majority that
//! counts a replica without one could commit, and nobody of it could lead.

use std::collections::BTreeMap;

use kvorum_base::{Bug, Index, ReplicaId};
use kvorum_cluster::{Order, OrderNumber, Outcome, State, Task};
use kvorum_raft::{Membership, MembershipRefused, Target};
use kvorum_shard::{Taken, members_of};

use crate::env::Env;
use crate::format::entry::{encode_checkpoint, encode_order};
use crate::limits::HAND_OVER_ELECTIONS;
use crate::log::Log;
use crate::peers::Peers;
use crate::replica::consensus::Consensus;
use crate::replica::executor::Executor;
use crate::replica::snapshots::checkpoints::Checkpoints;

/// What a primary remembers of the orders that it carries out. Lost with the leadership.
#[derive(Debug, Default)]
pub(crate) struct MemberDriver {
    /// Its last word about an order: nothing more is said before that is applied.
    said: Index,
    /// The first checkpoint after the learner of this order was asked for, and when the last one was logged.
    asked: Option<(OrderNumber, Index, u64)>,
    /// The last checkpoint for which a learner has shown the right hash.
    shown: BTreeMap<ReplicaId, Index>,
    /// Not before this tick is a change tried again.
    next_try_tick: u64,
    /// The last hand-over that was ordered.
    transfer: Option<Handover>,
}

/// An order to hand the leadership over.
#[derive(Clone, Copy, Debug)]
struct Handover {
    order: OrderNumber,
    since_tick: u64,
    /// The other one was asked to take it.
    is_asked: bool,
    /// It is known by now that nothing comes of it.
    has_failed: bool,
}

/// The id of the members for which an order was made, if it is to change them.
fn expected_of(task: &Task) -> Option<Index> {
    match task {
        Task::AddLearner { expected, .. }
        | Task::Promote { expected, .. }
        | Task::Remove { expected, .. } => Some(*expected),
        Task::CreateReplica { .. }
        | Task::TransferPrimary { .. }
        | Task::StartMove { .. }
        | Task::DeleteReplica { .. }
        | Task::Recover { .. } => None,
    }
}

/// Whether these members, which are none of a joint phase, are what an order wants.
fn is_done(task: &Task, members: &Membership) -> bool {
    let has = |replica| members.voters.contains(replica) || members.learners.contains(replica);
    match task {
        Task::AddLearner { replica, .. } => members.learners.contains(replica),
        Task::Promote {
            replica, removing, ..
        } => {
            let is_gone = removing.as_ref().is_none_or(|removed| !has(removed));
            members.voters.contains(replica) && is_gone
        }
        Task::Remove { replica, .. } => !has(replica),
        _ => false,
    }
}

/// The members that an order leads to.
fn target_of(task: &Task, members: &Membership) -> Target {
    let mut target = Target::of(members);
    match task {
        Task::AddLearner { replica, node, .. } => {
            target.learners.insert(*replica, *node);
        }
        Task::Promote {
            replica, removing, ..
        } => {
            if let Some(node) = target.learners.remove(replica) {
                target.voters.insert(*replica, node);
            }
            if let Some(removed) = removing {
                target.voters.remove(removed);
                target.learners.remove(removed);
            }
        }
        Task::Remove { replica, .. } => {
            target.voters.remove(replica);
            target.learners.remove(replica);
        }
        _ => {}
    }
    target
}

impl MemberDriver {
    /// Brings the orders to this group as far as they go.
    pub(crate) fn drive_orders(
        &mut self,
        raft: &mut Consensus,
        executor: &Executor,
        env: &Env,
        log: &Log,
    ) {
        let Some(cluster) = env.topology.cluster.clone() else {
            return;
        };
        if !raft.may_drive(executor) || !log.writable() || !self.is_recorded(&cluster, raft) {
            return;
        }
        for (number, order) in cluster.orders_for(raft.group()) {
            if let Task::TransferPrimary { to } = order.task {
                self.try_transfer(number, to, raft, env);
            } else if expected_of(&order.task).is_some() && self.is_settled(raft) {
                self.drive_order(number, order, raft, executor, env);
            }
        }
    }

    /// Whether the shard manager has recorded the last recovery of this group. What it ordered before was for
    /// other members, even where the numbers fit.
    fn is_recorded(&self, cluster: &State, raft: &Consensus) -> bool {
        let shard = cluster.shards().get(&raft.group());
        shard.is_some_and(|shard| shard.floor >= raft.membership().floor)
    }

    /// Whether what this primary knows of orders and members is all that is in the log.
    fn is_settled(&self, raft: &Consensus) -> bool {
        let members = raft.membership();
        let applied = raft.applied();
        !members.is_joint() && members.id <= applied && self.said <= applied
    }

    fn drive_order(
        &mut self,
        number: OrderNumber,
        order: &Order,
        raft: &mut Consensus,
        executor: &Executor,
        env: &Env,
    ) {
        let Some(expected) = expected_of(&order.task) else {
            return;
        };
        let state = executor.summary().expect("a primary has a state");
        let (taken, members) = (state.header().taken, &state.header().membership);
        let is_stale = number < taken.order || (number == taken.order && taken.refused);
        if is_stale && !env.config.planted.has(Bug::StaleOrderExecuted) {
            return;
        }
        let can_be = !order.withdrawn && members.id == expected;
        if number > taken.order {
            return self.say(number, !can_be, raft, executor, env);
        }
        if is_done(&order.task, members) && members.id > expected {
            return;
        }
        if !can_be {
            return self.say(number, true, raft, executor, env);
        }
        if self.next_try_tick > env.now_tick {
            return;
        }
        self.next_try_tick = env.now_tick + u64::from(env.config.heartbeat_ticks);
        self.try_change(number, &order.task, expected, raft, executor, env);
    }

    /// Writes into the log that an order is taken, or refused.
    fn say(
        &mut self,
        order: OrderNumber,
        refused: bool,
        raft: &mut Consensus,
        executor: &Executor,
        env: &Env,
    ) {
        let taken = Taken { order, refused };
        let entry = |term, index, clock| encode_order(term, index, clock, taken);
        // What is refused now is said later: nobody else may say it.
        if let Ok(index) = raft.propose_entry(entry, executor, env) {
            self.said = index;
        }
    }

    fn try_change(
        &mut self,
        number: OrderNumber,
        task: &Task,
        expected: Index,
        raft: &mut Consensus,
        executor: &Executor,
        env: &Env,
    ) {
        if let Task::Promote { replica, .. } = task
            && !self.has_shown_state(number, *replica, raft, executor, env)
            && !env.config.planted.has(Bug::PromotedTooEarly)
        {
            return;
        }
        let target = target_of(task, raft.membership());
        match raft.propose_membership(expected, &target) {
            Ok(_) => {}
            // In time.
            Err(
                MembershipRefused::NotLeader
                | MembershipRefused::InProgress
                | MembershipRefused::Transferring
                | MembershipRefused::NotCaughtUp { .. },
            ) => {}
            // Never.
            Err(
                MembershipRefused::Stale(_)
                | MembershipRefused::NoVoters
                | MembershipRefused::VoterAndLearner(_)
                | MembershipRefused::Moved(_)
                | MembershipRefused::NotLearner(_)
                | MembershipRefused::Demoted(_)
                | MembershipRefused::Same,
            ) => self.say(number, true, raft, executor, env),
        }
    }

    /// Whether a learner has shown its state since it was asked for; if not, asks it to.
    fn has_shown_state(
        &mut self,
        number: OrderNumber,
        replica: ReplicaId,
        raft: &mut Consensus,
        executor: &Executor,
        env: &Env,
    ) -> bool {
        let asked = self.asked.filter(|(order, ..)| *order == number);
        let first = asked.map(|(_, index, _)| index);
        let shown = self.shown.get(&replica);
        if shown
            .zip(first)
            .is_some_and(|(shown, first)| *shown >= first)
        {
            return true;
        }
        let pause = env.config.checkpoint_ticks;
        if asked.is_some_and(|(_, _, tick)| env.now_tick < tick + pause) {
            return false;
        }
        if let Ok(index) = raft.propose_entry(encode_checkpoint, executor, env) {
            self.asked = Some((number, first.unwrap_or(index), env.now_tick));
        }
        false
    }

    /// A learner has this hash at a checkpoint.
    pub(crate) fn learner_reported(
        &mut self,
        index: Index,
        replica: ReplicaId,
        hash: u64,
        raft: &Consensus,
        checkpoints: &mut Checkpoints,
        peers: &mut Peers,
    ) {
        let Some(own) = checkpoints.hash_of(index, raft.id()) else {
            // It was faster: it is heard when this replica is there.
            return checkpoints.report(index, replica, hash);
        };
        if own == hash {
            let shown = self.shown.entry(replica).or_default();
            *shown = index.max(*shown);
        } else if let Some(node) = raft.node_of(replica) {
            peers.report_divergence(node, raft.group(), replica, index, hash);
        }
    }

    /// This replica has applied a checkpoint: what learners said of it before can be compared.
    pub(crate) fn hear_learners(
        &mut self,
        index: Index,
        raft: &Consensus,
        checkpoints: &mut Checkpoints,
        peers: &mut Peers,
    ) {
        let reports = checkpoints.reports_at(index);
        let is_voter = |replica| raft.membership().is_voter(replica);
        let reports: Vec<(ReplicaId, u64)> =
            reports.filter(|(replica, _)| !is_voter(*replica)).collect();
        for (replica, hash) in reports {
            self.learner_reported(index, replica, hash, raft, checkpoints, peers);
        }
    }

    /// Hands over once, as ordered, as soon as the other one can take it. Whoever is preferred gets the
    /// leadership later all the same.
    fn try_transfer(
        &mut self,
        number: OrderNumber,
        to: ReplicaId,
        raft: &mut Consensus,
        env: &Env,
    ) {
        let begun = (self.transfer).filter(|transfer| transfer.order == number);
        let mut transfer = begun.unwrap_or(Handover {
            order: number,
            since_tick: env.now_tick,
            is_asked: false,
            has_failed: false,
        });
        let patience = HAND_OVER_ELECTIONS * u64::from(env.config.election_ticks_max);
        transfer.has_failed |= env.now_tick >= transfer.since_tick + patience;
        if to != raft.id()
            && !transfer.is_asked
            && !transfer.has_failed
            && raft.can_take_over(to, env)
        {
            transfer.is_asked = true;
            transfer.has_failed = raft.transfer(Some(to)).is_err();
        }
        self.transfer = Some(transfer);
    }

    /// What became of an order to this group, if it leads and knows.
    pub(crate) fn outcome(
        &self,
        number: OrderNumber,
        order: &Order,
        raft: &Consensus,
        executor: &Executor,
    ) -> Option<Outcome> {
        if !raft.may_drive(executor) {
            return None;
        }
        if let Task::TransferPrimary { to } = order.task {
            return self.outcome_of_transfer(number, to, raft);
        }
        let expected = expected_of(&order.task)?;
        let state = executor.summary()?.header();
        if state.taken.order != number {
            // It is not taken yet; or it is over, and whoever told of it does not know.
            return None;
        }
        if state.taken.refused {
            return Some(Outcome::Refused);
        }
        let members = &state.membership;
        let is_settled = !members.is_joint() && members.id > expected;
        (is_settled && is_done(&order.task, members)).then(|| Outcome::Members(members_of(members)))
    }

    fn outcome_of_transfer(
        &self,
        number: OrderNumber,
        to: ReplicaId,
        raft: &Consensus,
    ) -> Option<Outcome> {
        if to == raft.id() {
            return Some(Outcome::Transferred);
        }
        let transfer = self.transfer.filter(|transfer| transfer.order == number);
        transfer
            .is_some_and(|transfer| transfer.has_failed)
            .then_some(Outcome::Refused)
    }
}

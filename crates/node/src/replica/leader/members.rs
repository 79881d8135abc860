//! Membership changes. A group's primary accepts the shard manager's orders by ascending number, and carries
//! them out one at a time.
//!
//! A learner becomes a voter on two conditions. First, its *synced* log has reached the commit index as of
//! the last request for its promotion; Raft checks that. Second, it has a state: it has reported the
//! primary's hash for a checkpoint logged after the promotion was requested. Otherwise a majority that
//! includes a replica without a state could commit, and none of its members could lead.

use std::collections::BTreeMap;

use kvorum_base::{Index, ReplicaId};
use kvorum_manager::{Order, OrderNumber, Outcome, State, Task};
use kvorum_raft::{Membership, MembershipRefused, Target};
use kvorum_shard::{Taken, members_of};

use crate::bugs;
use crate::env::Env;
use crate::format::entry::{encode_checkpoint, encode_order};
use crate::limits::HAND_OVER_ELECTIONS;
use crate::log::Log;
use crate::peers::Peers;
use crate::replica::consensus::Consensus;
use crate::replica::executor::Executor;
use crate::replica::snapshots::checkpoints::Checkpoints;

/// A primary's progress on the shard manager's membership orders. Reset when the leadership changes.
#[derive(Debug, Default)]
pub(crate) struct MemberDriver {
    /// The index of the last entry that accepts or refuses a membership change. The next change must wait
    /// until this entry is applied.
    said: Index,
    /// The state hash checks that must precede a learner's promotion. Holds the number of the shard manager's
    /// order to promote it, the log index of the first check, and the tick of the latest check.
    requested: Option<(OrderNumber, Index, u64)>,
    /// For each learner, the last log index at which its state hash matched the primary's.
    shown: BTreeMap<ReplicaId, Index>,
    next_try_tick: u64,
    transfer: Option<Handover>,
}

/// The progress of a leadership transfer that the shard manager has ordered.
#[derive(Clone, Copy, Debug)]
struct Handover {
    order: OrderNumber,
    since_tick: u64,
    is_requested: bool,
    has_failed: bool,
}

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
    /// Carries out the membership changes and leadership transfers that the shard manager has requested.
    pub(crate) fn drive_orders(
        &mut self,
        raft: &mut Consensus,
        executor: &Executor,
        env: &Env,
        log: &Log,
    ) {
        let Some(cluster) = env.cluster() else {
            return;
        };
        if !raft.may_drive(executor) || !log.writable() || !self.is_recorded(cluster, raft) {
            return;
        }
        for (number, order) in cluster.orders_for(raft.group()) {
            if let Task::TransferPrimary { to } = order.task {
                self.try_transfer(number, to, raft, env);
            } else if self.is_settled(raft) {
                self.drive_order(number, order, raft, executor, env);
            }
        }
    }

    /// Returns whether the shard manager knows of this group's last forced recovery from quorum loss. Until
    /// then, its orders are based on the old members, even if they name the current membership id.
    fn is_recorded(&self, cluster: &State, raft: &Consensus) -> bool {
        let shard = cluster.shards().get(&raft.group());
        shard.is_some_and(|shard| shard.floor >= raft.membership().floor)
    }

    /// Returns whether every membership change, and every entry that accepts or refuses one, is fully
    /// applied.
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
        let Some(expected) = order.task.expected() else {
            return;
        };
        let state = executor.summary().expect("a primary has a state");
        let (taken, members) = (state.header().taken, &state.header().membership);
        let is_stale = number < taken.order || (number == taken.order && taken.refused);
        if is_stale && !env.config.planted.has(bugs::STALE_ORDER_EXECUTED) {
            return;
        }
        let can_be = !order.withdrawn && members.id == expected;
        if number > taken.order {
            return self.say(number, !can_be, raft, executor, env);
        }
        if order.task.is_done(&members.voters, &members.learners) && members.id > expected {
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

    /// Proposes an entry that records whether the group accepts a membership change from the shard manager.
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
        // If Raft refuses the proposal, a later call or the next primary makes the decision again.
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
        let is_early = matches!(task, Task::Promote { replica, .. }
            if !self.has_shown_state(number, *replica, raft, executor, env));
        if is_early && !env.config.planted.has(bugs::PROMOTED_TOO_EARLY) {
            return;
        }
        let target = target_of(task, raft.membership());
        match raft.propose_membership(expected, &target) {
            Ok(_) => {}
            // The obstacle to the membership change is temporary, so retry later.
            Err(
                MembershipRefused::NotLeader
                | MembershipRefused::InProgress
                | MembershipRefused::Transferring
                | MembershipRefused::NotCaughtUp { .. },
            ) => {}
            // The membership change can never succeed, so refuse the order.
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

    /// Returns whether a learner has reported the same state hash as the primary since its promotion was
    /// requested. If not, periodically proposes an entry that makes the learner report its hash.
    fn has_shown_state(
        &mut self,
        number: OrderNumber,
        replica: ReplicaId,
        raft: &mut Consensus,
        executor: &Executor,
        env: &Env,
    ) -> bool {
        let asked = self.requested.filter(|(order, ..)| *order == number);
        let first = asked.map(|(_, index, _)| index);
        if first.is_some_and(|first| self.shown.get(&replica) >= Some(&first)) {
            return true;
        }
        let pause = env.config.checkpoint_ticks;
        if asked.is_some_and(|(_, _, tick)| env.now_tick < tick + pause) {
            return false;
        }
        if let Ok(index) = raft.propose_entry(encode_checkpoint, executor, env) {
            self.requested = Some((number, first.unwrap_or(index), env.now_tick));
        }
        false
    }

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
            // The learner is ahead. Keep its state hash until this replica has its own for that index.
            return checkpoints.report(index, replica, hash);
        };
        if own == hash {
            let shown = self.shown.entry(replica).or_default();
            *shown = index.max(*shown);
        } else if let Some(node) = raft.node_of(replica) {
            peers.report_divergence(node, raft.group(), replica, index, hash);
        }
    }

    /// Compares this replica's state hash at `index` with those of learners that applied `index` earlier.
    pub(crate) fn receive_learners(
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

    /// Makes one attempt at a leadership transfer that the shard manager has ordered, as soon as the target
    /// is ready. The replica that is configured as the preferred leader still takes the leadership back
    /// later.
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
            is_requested: false,
            has_failed: false,
        });
        let timeout = HAND_OVER_ELECTIONS * u64::from(env.config.election_ticks_max);
        transfer.has_failed |= env.now_tick >= transfer.since_tick + timeout;
        if to != raft.id()
            && !transfer.is_requested
            && !transfer.has_failed
            && raft.can_take_over(to, env)
        {
            transfer.is_requested = true;
            transfer.has_failed = raft.transfer(Some(to)).is_err();
        }
        self.transfer = Some(transfer);
    }

    /// Returns the result of the shard manager's order to this group, if this replica leads and knows it.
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
            if to == raft.id() {
                return Some(Outcome::Transferred);
            }
            let transfer = self.transfer.filter(|transfer| transfer.order == number)?;
            return transfer.has_failed.then_some(Outcome::Refused);
        }
        let expected = order.task.expected()?;
        let state = executor.summary()?.header();
        if state.taken.order != number {
            // The group has not decided on the shard manager's order yet, or has moved on to a later one.
            return None;
        }
        if state.taken.refused {
            return Some(Outcome::Refused);
        }
        let members = &state.membership;
        let is_settled = !members.is_joint() && members.id > expected;
        (is_settled && order.task.is_done(&members.voters, &members.learners))
            .then(|| Outcome::Members(members_of(members)))
    }
}

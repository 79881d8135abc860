//! Decides whether a replica should lead: when it campaigns, transfers the leadership, or requests it.

use kvorum_base::{NodeId, ReplicaId};
use kvorum_manager::MANAGER;
use kvorum_raft::Membership;

use super::Consensus;
use crate::effect::Level;
use crate::env::Env;
use crate::limits::{
    HAND_OVER_DOUBLINGS_MAX, HOME_ENTRIES_BEHIND_MAX, LOST_ELECTIONS, LOST_NOTE_TICKS,
};
use crate::peers::Peers;
use crate::replica::executor::Executor;
use crate::turn::Outbox;

#[derive(Default, Debug)]
pub(crate) struct Candidacy {
    /// The node that should host the primary when all nodes are healthy.
    preferred: Option<NodeId>,
    /// Whether the shard manager knows of this replica. If not, it or its group was removed.
    is_wanted: bool,
    /// True if the disk is responsive and has free space.
    disk_fit: bool,
    leaderless_since_tick: Option<u64>,
    next_hand_over_tick: u64,
    /// The number of failed attempts to transfer this leadership, for the backoff.
    failed_hand_overs: u32,
    /// The number of other voters on unhealthy nodes, when this leader last tried to hand over.
    unfit_voters: usize,
    is_ending: bool,
    /// True if this replica may have lost synced data, and must not take part in Raft (`peers/witness.rs`).
    is_barred: bool,
    /// True if this replica was the leader when the node began to shut down.
    owes_successor: bool,
}

impl Candidacy {
    pub(super) fn new(preferred: Option<NodeId>) -> Self {
        Self {
            preferred,
            is_wanted: true,
            disk_fit: true,
            ..Self::default()
        }
    }

    fn is_willing(&self) -> bool {
        self.is_wanted && !self.is_ending && !self.is_barred
    }

    fn is_leaderless_for(&self, ticks: u64, now_tick: u64) -> bool {
        self.leaderless_since_tick
            .is_some_and(|since| now_tick >= since + ticks)
    }

    pub(crate) fn set_preferred(&mut self, node: Option<NodeId>) {
        self.preferred = node;
    }

    /// Records whether the shard manager knows of this replica. A removed replica may not have learned of its
    /// removal, and must not keep campaigning until an order deletes it.
    pub(crate) fn set_wanted(&mut self, is_wanted: bool) {
        self.is_wanted = is_wanted;
    }

    #[inline]
    pub(crate) fn is_barred(&self) -> bool {
        self.is_barred
    }

    pub(crate) fn set_disk_fit(&mut self, fit: bool) {
        self.disk_fit = fit;
    }
}

impl Consensus {
    /// Transfers the leadership and stops campaigning, since the node is shutting down.
    pub(crate) fn prepare_to_end(&mut self, executor: &Executor) {
        self.candidacy.owes_successor |= self.raft.is_leader();
        self.candidacy.is_ending = true;
        self.candidacy.next_hand_over_tick = 0;
        self.update_can_campaign(executor);
        // Refused if this replica does not lead or has no successor. Later ticks retry.
        let _ = self.raft.transfer(None);
    }

    pub(crate) fn set_barred(&mut self, is_barred: bool, executor: &Executor) {
        if std::mem::replace(&mut self.candidacy.is_barred, is_barred) != is_barred {
            self.update_can_campaign(executor);
            if is_barred {
                self.raft.stand_aside();
            }
        }
    }

    /// Returns whether this replica has stepped down for a shutdown and knows no successor yet. The election
    /// may need its vote, which would be lost if the node exited before the vote is durable.
    pub(crate) fn awaits_successor(&self) -> bool {
        let raft = &self.raft;
        self.candidacy.owes_successor
            && raft.leader().is_none()
            && raft.membership().voters.len() > 1
    }

    /// Returns whether this replica is healthy enough to lead. A skewed clock is tolerated once the group has
    /// had no leader for `timeout_ticks`. Staying unavailable would be worse, and key expiry does not depend
    /// on the leader's clock alone.
    fn fit_to_lead(&self, timeout_ticks: u64, executor: &Executor, env: &Env) -> bool {
        let leaderless = self
            .candidacy
            .is_leaderless_for(timeout_ticks, env.now_tick);
        self.may_lead(executor)
            && self.candidacy.disk_fit
            && (env.fitness.has_good_clock() || leaderless)
    }

    fn may_lead(&self, executor: &Executor) -> bool {
        executor.has_state() && self.candidacy.is_willing()
    }

    /// Updates whether Raft may campaign, after the state is loaded or dropped. Disk and clock health are
    /// checked separately, on each tick.
    pub(crate) fn update_can_campaign(&mut self, executor: &Executor) {
        self.raft.set_can_campaign(self.may_lead(executor));
    }

    /// Updates whether this replica may campaign. An unhealthy leader keeps trying to hand over.
    pub(crate) fn watch_fitness(&mut self, executor: &Executor, env: &Env) {
        let election_ticks = u64::from(env.config.election_ticks_max);
        self.candidacy.leaderless_since_tick = match self.raft.leader() {
            Some(_) => None,
            None => self.candidacy.leaderless_since_tick.or(Some(env.now_tick)),
        };
        let fit = self.fit_to_lead(5 * election_ticks, executor, env);
        self.raft
            .set_can_campaign(fit || self.campaigns_to_pass_on(executor));
        self.pass_on(None, executor);
        if !self.raft.is_leader() || self.is_healthy(env) && !self.candidacy.is_ending {
            if std::mem::take(&mut self.candidacy.failed_hand_overs) > 0 {
                let latest = env.now_tick + 10 * election_ticks;
                self.candidacy.next_hand_over_tick = self.candidacy.next_hand_over_tick.min(latest);
            }
        } else if !self.raft.transferring() {
            self.hand_over(env);
        }
    }

    fn is_healthy(&self, env: &Env) -> bool {
        self.candidacy.disk_fit && env.fitness.has_good_clock() && env.fitness.is_reachable()
    }

    /// Tries to transfer the leadership to a healthy node. If there is none, this replica keeps leading,
    /// unless its own disk is bad: that harms a primary more than any other fault.
    fn hand_over(&mut self, env: &Env) {
        let voters = self.raft.membership().voters.iter().copied();
        let is_fit = |voter: &ReplicaId| self.node_of(*voter).is_some_and(|node| env.is_fit(node));
        let (fit, unfit): (Vec<_>, Vec<_>) = voters
            .filter(|voter| *voter != self.raft.id())
            .partition(is_fit);
        if unfit.len() < self.candidacy.unfit_voters {
            // A node has become healthy again, so reset the backoff from earlier failed leadership transfers.
            let candidacy = &mut self.candidacy;
            (candidacy.failed_hand_overs, candidacy.next_hand_over_tick) = (0, 0);
        }
        self.candidacy.unfit_voters = unfit.len();
        if env.now_tick < self.candidacy.next_hand_over_tick {
            return;
        }
        // Pick a successor only if some voter is unfit to lead. With `None`, Raft picks one.
        let successor =
            (fit.into_iter()).find(|voter| !unfit.is_empty() && self.can_take_over(*voter, env));
        let candidacy = &mut self.candidacy;
        if candidacy.is_ending {
            candidacy.next_hand_over_tick = env.now_tick + 1;
            let _ = self.raft.transfer(successor);
        } else if (unfit.is_empty() || successor.is_some() || !candidacy.disk_fit)
            && self.raft.transfer(successor).is_ok()
        {
            // Back off from the second failed transfer on: the first may be due to one bad successor.
            let doublings =
                (candidacy.failed_hand_overs.saturating_sub(1)).min(HAND_OVER_DOUBLINGS_MAX);
            let pause_ticks = (10 * u64::from(env.config.election_ticks_max)) << doublings;
            candidacy.next_hand_over_tick = env.now_tick + pause_ticks;
            candidacy.failed_hand_overs += 1;
        }
    }

    /// Returns whether this replica, as the preferred primary, should ask for the leadership now. The replica
    /// decides this, since only it knows whether it is healthy and has applied its backlog. If it led too
    /// early, clients would have to wait for that backlog.
    pub(crate) fn wants_to_lead(&mut self, executor: &Executor, env: &Env) -> bool {
        let (own, now_tick) = (env.config.node, env.now_tick);
        if self.candidacy.preferred != Some(own)
            || now_tick < self.candidacy.next_hand_over_tick
            || !self.follows(own, executor)
        {
            return false;
        }
        let is_behind = self.raft.applied() + HOME_ENTRIES_BEHIND_MAX < self.raft.commit();
        if self.may_lead(executor) && self.is_healthy(env) && !is_behind {
            self.candidacy.next_hand_over_tick =
                now_tick + 2 * u64::from(env.config.election_ticks_max);
            return true;
        }
        false
    }

    /// Returns whether a follower has answered recently and has all committed entries. A leadership transfer
    /// blocks proposals, so a transfer to a dead follower would cost clients an election timeout.
    pub(crate) fn can_take_over(&self, replica: ReplicaId, env: &Env) -> bool {
        let commit = self.raft.commit();
        let status = self.raft.status();
        status.peers.iter().any(|peer| {
            let is_heard = peer.silent_ticks <= u64::from(env.config.heartbeat_ticks);
            peer.id == replica && is_heard && peer.matched >= commit
        })
    }

    /// Returns whether a replica that is still loading its state should campaign. It would lead only to
    /// replicate its log, and then hand over the leadership.
    pub(crate) fn campaigns_to_pass_on(&self, executor: &Executor) -> bool {
        let is_able = self.candidacy.disk_fit && self.candidacy.is_willing();
        executor.is_loading() && self.raft.leader().is_none() && is_able
    }

    /// While this replica's state is loading, transfers its leadership to `to`; if `None`, tries each
    /// follower.
    pub(crate) fn pass_on(&mut self, to: Option<ReplicaId>, executor: &Executor) {
        if executor.is_loading() && (to.is_some() || !self.raft.transferring()) {
            // Raft refuses the transfer unless this replica leads, which is harmless.
            let _ = self.raft.transfer(to);
        }
    }

    /// Warns periodically that the group has lost its majority, and names the recovery command.
    pub(crate) fn watch_majority(&mut self, env: &Env, peers: &Peers, out: &mut Outbox) {
        let timeout = LOST_ELECTIONS * u64::from(env.config.election_ticks_max);
        let now = env.now_tick;
        let is_long = self.candidacy.is_leaderless_for(timeout, now);
        let members = self.raft.membership();
        let is_voter = members.is_voter(self.raft.id()) && !self.candidacy.is_barred;
        if !is_long || !is_voter || now < self.next_lost_note_tick {
            return;
        }
        self.next_lost_note_tick = now + LOST_NOTE_TICKS;
        if reaches_majority(members, env, peers) {
            return;
        }
        let silent = members
            .nodes
            .values()
            .filter(|node| !is_reachable(**node, env, peers));
        let silent: Vec<String> = silent.map(ToString::to_string).collect();
        let name = match self.group {
            MANAGER => "manager".to_owned(),
            shard => shard.to_string(),
        };
        let text = format!(
            "no majority of its voters answers: nodes {} are silent. If they are lost for good, see what \
             can be saved with: kvorum ctl recover --shard {name} --from-node {}",
            silent.join(", "),
            env.config.node
        );
        out.note(Level::Warn, Some(self.group), text);
    }
}

/// Returns whether a node has sent a frame recently and has not lost its data. True just after start-up.
fn is_reachable(node: NodeId, env: &Env, peers: &Peers) -> bool {
    let timeout = 2 * u64::from(env.config.election_ticks_max);
    let Some(since) = env.now_tick.checked_sub(timeout) else {
        return true;
    };
    let is_here = node == env.config.node;
    is_here || (!peers.is_lost(node) && peers.has_contact_with_any([node], since))
}

/// Returns whether a majority of each voter set is reachable. If so, a forced recovery is refused.
pub(crate) fn reaches_majority(members: &Membership, env: &Env, peers: &Peers) -> bool {
    let heard = |replica: &&ReplicaId| {
        let node = members.nodes.get(*replica);
        node.is_some_and(|node| is_reachable(*node, env, peers)) && !peers.witness.bars(**replica)
    };
    let sets = [&members.voters, &members.outgoing];
    let mut sets = sets.iter().filter(|set| !set.is_empty());
    sets.all(|set| set.iter().filter(heard).count() > set.len() / 2)
}

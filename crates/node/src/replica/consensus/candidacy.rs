//! Whether a replica should lead: when it stands for election, hands over, or asks to lead.

use kvorum_base::{NodeId, ReplicaId};
use kvorum_cluster::MANAGER;
use kvorum_raft::Membership;

use super::Consensus;
use crate::effect::Level;
use crate::env::Env;
use crate::limits::{HOME_ENTRIES_BEHIND_MAX, LOST_ELECTIONS, LOST_NOTE_TICKS};
use crate::peers::Peers;
use crate::replica::executor::Executor;
use crate::turn::Outbox;

#[derive(Debug)]
pub(crate) struct Candidacy {
    /// Where its primary should be when all are well.
    preferred: Option<NodeId>,
    /// Whether the shard manager knows of this replica. If not it was let go, or its group is gone.
    is_wanted: bool,
    /// This node's wall clock is near the median.
    clock_fit: bool,
    /// The disk answers, and has room.
    disk_fit: bool,
    /// Since when no leader is known.
    leaderless_since_tick: Option<u64>,
    /// Not before this tick is a hand-over tried again.
    next_hand_over_tick: u64,
    is_ending: bool,
    /// It led when the node began to end.
    owes_successor: bool,
}

impl Candidacy {
    pub(super) fn new(preferred: Option<NodeId>) -> Self {
        Self {
            preferred,
            is_wanted: true,
            clock_fit: true,
            disk_fit: true,
            leaderless_since_tick: None,
            next_hand_over_tick: 0,
            is_ending: false,
            owes_successor: false,
        }
    }

    /// Whether no leader has been known for so long.
    fn is_leaderless_for(&self, ticks: u64, now_tick: u64) -> bool {
        self.leaderless_since_tick
            .is_some_and(|since| now_tick >= since + ticks)
    }

    pub(crate) fn set_preferred(&mut self, node: Option<NodeId>) {
        self.preferred = node;
    }

    /// Whether the shard manager knows of this replica. One that was let go may not have heard of it, and
    /// must not stand for election time and again; it is deleted when that is ordered.
    pub(crate) fn set_wanted(&mut self, is_wanted: bool) {
        self.is_wanted = is_wanted;
    }

    pub(crate) fn set_clock_fit(&mut self, fit: bool) {
        self.clock_fit = fit;
    }

    pub(crate) fn set_disk_fit(&mut self, fit: bool) {
        self.disk_fit = fit;
    }
}

impl Consensus {
    /// The node is ending: leads no more.
    pub(crate) fn prepare_to_end(&mut self, executor: &Executor) {
        self.candidacy.owes_successor |= self.raft.is_leader();
        self.candidacy.is_ending = true;
        self.update_can_campaign(executor);
        // A refusal means that there is nothing to hand over, or nobody to: the ticks try again.
        let _ = self.raft.transfer(None);
    }

    /// Whether it gave the leadership up and nobody is known to have it. Its own vote may be the one that
    /// is missing, and is not durable yet: a node that ended now would take it along.
    pub(crate) fn awaits_successor(&self) -> bool {
        let raft = &self.raft;
        self.candidacy.owes_successor
            && raft.leader().is_none()
            && raft.membership().voters.len() > 1
    }

    /// Whether this replica should lead if others can. With a wrong clock it may after a while
    /// without any leader: no time to live is told by one clock, and a group without a primary helps
    /// nobody.
    fn fit_to_lead(&self, now_tick: u64, patience_ticks: u64, executor: &Executor) -> bool {
        let leaderless = self.candidacy.is_leaderless_for(patience_ticks, now_tick);
        self.may_lead(executor)
            && self.candidacy.disk_fit
            && (self.candidacy.clock_fit || leaderless)
    }

    /// Whether this replica can lead at all.
    fn may_lead(&self, executor: &Executor) -> bool {
        executor.has_state() && !self.candidacy.is_ending && self.candidacy.is_wanted
    }

    /// Call this when the state comes or goes. The next tick also looks at disk and clock.
    pub(crate) fn update_can_campaign(&mut self, executor: &Executor) {
        self.raft.set_can_campaign(self.may_lead(executor));
    }

    /// Leads only while it should: else hands over, again and again until somebody takes it.
    pub(crate) fn watch_fitness(&mut self, executor: &Executor, env: &Env) {
        let election_ticks = u64::from(env.config.election_ticks_max);
        self.candidacy.leaderless_since_tick = match self.raft.leader() {
            Some(_) => None,
            None => self.candidacy.leaderless_since_tick.or(Some(env.now_tick)),
        };
        let fit = self.fit_to_lead(env.now_tick, 5 * election_ticks, executor);
        self.raft
            .set_can_campaign(fit || self.campaigns_to_pass_on(executor));
        self.pass_on(None, executor);
        let should_go = self.raft.is_leader()
            && !(self.candidacy.clock_fit && self.candidacy.disk_fit && !self.candidacy.is_ending);
        if should_go
            && !self.raft.transferring()
            && env.now_tick >= self.candidacy.next_hand_over_tick
        {
            // With nobody to take it, it stays. Others are given some time before the next try.
            let pause = if self.candidacy.is_ending {
                1
            } else {
                10 * election_ticks
            };
            self.candidacy.next_hand_over_tick = env.now_tick + pause;
            let _ = self.raft.transfer(None);
        }
    }

    /// Whether to ask for the lead now, since the primary should be here. Only this replica knows if it is
    /// fit to, and whether it has applied what is committed: after a restart everybody would wait while it
    /// does.
    pub(crate) fn wants_to_lead(&mut self, executor: &Executor, env: &Env) -> bool {
        let (own, now_tick) = (env.config.node, env.now_tick);
        if self.candidacy.preferred != Some(own)
            || now_tick < self.candidacy.next_hand_over_tick
            || !self.follows(own, executor)
        {
            return false;
        }
        let is_behind = self.raft.applied() + HOME_ENTRIES_BEHIND_MAX < self.raft.commit();
        if self.may_lead(executor)
            && self.candidacy.disk_fit
            && self.candidacy.clock_fit
            && !is_behind
        {
            self.candidacy.next_hand_over_tick =
                now_tick + 2 * u64::from(env.config.election_ticks_max);
            return true;
        }
        false
    }

    /// Whether a follower was heard just now and holds what is committed. Nothing is proposed while another
    /// one waits to take over, so asking a dead one would cost its clients an election timeout.
    pub(crate) fn can_take_over(&self, replica: ReplicaId, env: &Env) -> bool {
        let commit = self.raft.commit();
        let status = self.raft.status();
        status.peers.iter().any(|peer| {
            let is_heard = peer.silent_ticks <= u64::from(env.config.heartbeat_ticks);
            peer.id == replica && is_heard && peer.matched >= commit
        })
    }

    /// Whether it should stand for election in order to pass its log on.
    pub(crate) fn campaigns_to_pass_on(&self, executor: &Executor) -> bool {
        let is_able =
            self.candidacy.disk_fit && self.candidacy.is_wanted && !self.candidacy.is_ending;
        executor.is_loading() && self.raft.leader().is_none() && is_able
    }

    /// A loading leader hands over: to this replica, or to one after the other.
    pub(crate) fn pass_on(&mut self, to: Option<ReplicaId>, executor: &Executor) {
        if executor.is_loading() && (to.is_some() || !self.raft.transferring()) {
            // Only a leader is not refused.
            let _ = self.raft.transfer(to);
        }
    }

    /// Says now and then that no majority is there, and what can be done.
    pub(crate) fn watch_majority(&mut self, env: &Env, peers: &Peers, out: &mut Outbox) {
        let patience = LOST_ELECTIONS * u64::from(env.config.election_ticks_max);
        let now = env.now_tick;
        let is_long = self.candidacy.is_leaderless_for(patience, now);
        let members = self.raft.membership();
        let is_voter = members.is_voter(self.raft.id());
        if !is_long || !is_voter || now < self.next_lost_note_tick {
            return;
        }
        self.next_lost_note_tick = now + LOST_NOTE_TICKS;
        if hears_majority(members, env, peers) {
            return;
        }
        let silent = members
            .nodes
            .values()
            .filter(|node| !is_heard(**node, env, peers));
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

/// Whether a node can still speak for its replicas, as far as is heard here. After a start everybody has the
/// time to come.
fn is_heard(node: NodeId, env: &Env, peers: &Peers) -> bool {
    let patience = 2 * u64::from(env.config.election_ticks_max);
    let Some(since) = env.now_tick.checked_sub(patience) else {
        return true;
    };
    let is_here = node == env.config.node;
    is_here || (!peers.is_lost(node) && peers.hears_any([node], since))
}

/// Whether those who decide for a group answer: nobody may go on without them.
pub(crate) fn hears_majority(members: &Membership, env: &Env, peers: &Peers) -> bool {
    let heard = |replica: &&ReplicaId| {
        let node = members.nodes.get(*replica);
        node.is_some_and(|node| is_heard(*node, env, peers))
    };
    let sets = [&members.voters, &members.outgoing];
    let mut sets = sets.iter().filter(|set| !set.is_empty());
    sets.all(|set| set.iter().filter(heard).count() > set.len() / 2)
}

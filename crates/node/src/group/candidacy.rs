//! Whether a replica should lead: when it stands for election, hands over, or asks to lead.

use kvorum_base::{Index, NodeId, ReplicaId};

use super::Group;
use crate::config::Config;
use crate::limits::HOME_ENTRIES_BEHIND_MAX;
use crate::shared::Shared;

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
    /// The node is ending.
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
    pub(crate) fn is_leaderless_for(&self, ticks: u64, now_tick: u64) -> bool {
        self.leaderless_since_tick
            .is_some_and(|since| now_tick >= since + ticks)
    }

    /// Where the primary should be when all are well, as the shard manager has it.
    pub(crate) fn set_preferred(&mut self, node: Option<NodeId>) {
        self.preferred = node;
    }

    /// Whether the shard manager knows of this replica. One that was let go may not have heard of it, and
    /// must not stand for election time and again; it is deleted when that is ordered.
    pub(crate) fn set_wanted(&mut self, is_wanted: bool) {
        self.is_wanted = is_wanted;
    }

    /// Whether this node's wall clock is near enough to the median to lead by it.
    pub(crate) fn set_clock_fit(&mut self, fit: bool) {
        self.clock_fit = fit;
    }

    /// Whether the disk answers and has room.
    pub(crate) fn set_disk_fit(&mut self, fit: bool) {
        self.disk_fit = fit;
    }
}

impl Group {
    /// The node is ending: leads no more.
    pub(crate) fn prepare_to_end(&mut self) {
        self.candidacy.owes_successor |= self.raft.is_leader();
        self.candidacy.is_ending = true;
        self.update_can_campaign();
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
    fn fit_to_lead(&self, now_tick: u64, patience_ticks: u64) -> bool {
        let leaderless = self.candidacy.is_leaderless_for(patience_ticks, now_tick);
        self.may_lead() && self.candidacy.disk_fit && (self.candidacy.clock_fit || leaderless)
    }

    /// Whether this replica can lead at all.
    fn may_lead(&self) -> bool {
        self.executor.has_state() && !self.candidacy.is_ending && self.candidacy.is_wanted
    }

    /// To be called when this changes. The next tick looks at disk and clock, too.
    pub(crate) fn update_can_campaign(&mut self) {
        self.raft.set_can_campaign(self.may_lead());
    }

    /// Leads only while it should: else hands over, again and again until somebody takes it.
    pub(super) fn watch_fitness(&mut self, now_tick: u64, config: &Config) {
        let election_ticks = u64::from(config.election_ticks_max);
        self.candidacy.leaderless_since_tick = match self.raft.leader() {
            Some(_) => None,
            None => self.candidacy.leaderless_since_tick.or(Some(now_tick)),
        };
        let fit = self.fit_to_lead(now_tick, 5 * election_ticks);
        self.raft.set_can_campaign(fit || self.stands_in());
        self.pass_on(None);
        let should_go = self.raft.is_leader()
            && !(self.candidacy.clock_fit && self.candidacy.disk_fit && !self.candidacy.is_ending);
        if should_go && !self.raft.transferring() && now_tick >= self.candidacy.next_hand_over_tick
        {
            // With nobody to take it, it stays. Others are given some time before the next try.
            let pause = if self.candidacy.is_ending {
                1
            } else {
                10 * election_ticks
            };
            self.candidacy.next_hand_over_tick = now_tick + pause;
            let _ = self.raft.transfer(None);
        }
    }

    /// Asks to lead, now and then, where the primary should be here. Only this replica knows whether it is
    /// fit to, and whether it has applied what is committed: after a restart everybody would wait while it
    /// does.
    pub(super) fn maybe_ask_to_lead(&mut self, shared: &mut Shared) {
        let (own, now_tick) = (shared.config.node, shared.now_tick);
        if self.candidacy.preferred != Some(own)
            || now_tick < self.candidacy.next_hand_over_tick
            || !self.follows(own)
            || self.awaits_briefing(shared)
        {
            return;
        }
        let applied = self
            .executor
            .summary()
            .map_or(Index::ZERO, |state| state.applied());
        let is_behind = applied + HOME_ENTRIES_BEHIND_MAX < self.raft.commit();
        if self.may_lead() && self.candidacy.disk_fit && self.candidacy.clock_fit && !is_behind {
            self.candidacy.next_hand_over_tick =
                now_tick + 2 * u64::from(shared.config.election_ticks_max);
            self.ask_home(shared);
        }
    }

    /// The replica where the primary should be asks to lead.
    pub(crate) fn asked_home(&mut self, replica: ReplicaId, config: &Config) {
        // A stream or a snapshot would begin anew.
        let is_free =
            self.driver.is_idle() && self.snapshots.sending.is_empty() && !self.raft.transferring();
        if is_free && self.can_take_over(replica, config) {
            // A refusal changes nothing; it asks again.
            let _ = self.raft.transfer(Some(replica));
        }
    }

    /// Whether a follower was heard just now and holds what is committed. Nothing is proposed while another
    /// one waits to take over, so asking a dead one would cost its clients an election timeout.
    pub(crate) fn can_take_over(&self, replica: ReplicaId, config: &Config) -> bool {
        let commit = self.raft.commit();
        let status = self.raft.status();
        status.peers.iter().any(|peer| {
            let is_heard = peer.silent_ticks <= u64::from(config.heartbeat_ticks);
            peer.id == replica && is_heard && peer.matched >= commit
        })
    }

    /// Whether it should stand for election in order to pass its log on.
    pub(super) fn stands_in(&self) -> bool {
        let is_able =
            self.candidacy.disk_fit && self.candidacy.is_wanted && !self.candidacy.is_ending;
        self.executor.is_loading() && self.raft.leader().is_none() && is_able
    }
}

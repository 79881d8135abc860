//! Detects a disk that hangs or stays full, so that other nodes take over this node's primaries.

use crate::effect::Level;
use crate::env::Env;
use crate::replica::Replica;
use crate::shared::Shared;
use crate::turn::Outbox;

#[derive(Default, Debug)]
pub(super) struct DiskWatch {
    /// When the current log write was issued, or began to wait for a new segment.
    append_since_tick: Option<u64>,
    /// True if a log write has not completed within an election timeout.
    is_stalled: bool,
    /// The tick since which writes are refused for lack of disk space.
    full_since_tick: Option<u64>,
}

impl DiskWatch {
    pub(super) fn awaits_segment(&mut self, now_tick: u64) {
        self.append_since_tick.get_or_insert(now_tick);
    }

    pub(super) fn appended(&mut self, now_tick: u64) {
        self.append_since_tick = Some(now_tick);
    }

    pub(super) fn synced(&mut self, groups: &mut [Replica], env: &mut Env, out: &mut Outbox) {
        if let Some(since) = self.append_since_tick.take() {
            let (now, tick_ms) = (env.now_tick, env.config.tick_ms);
            env.fitness.synced((now - since) * tick_ms, now);
        }
        if std::mem::take(&mut self.is_stalled) {
            set_can_vote(groups, true);
            out.note(Level::Info, None, "the disk answers again".to_owned());
        }
    }

    pub(super) fn waiting_ticks(&self, now_tick: u64) -> u64 {
        self.append_since_tick.map_or(0, |since| now_tick - since)
    }

    /// Marks the replicas as unfit to lead if the disk has not answered for an election timeout. A slow disk
    /// does not stop their heartbeats, so they would otherwise stay leaders for ever. They are also unfit if
    /// the disk is full, since other nodes may have space. Returns whether any replica is unfit.
    pub(super) fn tick(&mut self, groups: &mut [Replica], env: &Env, shared: &mut Shared) -> bool {
        let now = env.now_tick;
        let waited = self.waiting_ticks(now);
        let timeout =
            u64::from(env.config.election_ticks_min) + env.grace_ticks_of(env.config.node);
        if !self.is_stalled && waited >= timeout {
            self.is_stalled = true;
            let text = format!(
                "the disk has not answered for {waited} ticks: this node hands over its primaries"
            );
            shared.out.note(Level::Warn, None, text);
            set_can_vote(groups, false);
        }
        let full = shared.log.is_full();
        self.full_since_tick = full.then(|| self.full_since_tick.unwrap_or(now));
        let long_full = self
            .full_since_tick
            .is_some_and(|since| now - since >= u64::from(env.config.election_ticks_max));
        let mut is_any_unfit = false;
        for group in groups {
            let has_better = env.disk_space.is_long_short()
                && env.has_majority_with_space(&group.raft, &shared.peers);
            let is_unfit = self.is_stalled || long_full || has_better;
            group.raft.candidacy.set_disk_fit(!is_unfit);
            is_any_unfit |= is_unfit;
        }
        is_any_unfit
    }
}

fn set_can_vote(groups: &mut [Replica], can: bool) {
    for group in groups {
        group.raft.set_can_vote(can);
    }
}

//! How nodes spare each other if they share a machine, as those of `kvorum up` do.
//!
//! A primary lets consensus spare the followers that a majority does not need: a spared follower leaves the
//! processors and the disk to the others, and a slow sync of one is slow for all. A follower on a machine of
//! its own takes nothing from the others, and hides their slow syncs. And only while one group writes: a node
//! that syncs for another group anyway saves nothing.
//!
//! A spared follower is up to a tick behind. So none is spared while a client or a hand-over waits for one.
//!
//! If several groups write on one machine, the nodes are *crowded* instead: each has work all the time, and
//! they compete for the processors. The shell then gives way around each turn.
//!
//! In both cases the shell may space its turns while it has hundreds of busy clients.

use kvorum_base::NodeId;

use super::Group;
use crate::store::Store;

/// Who has waited for a follower is likely to do so again within so many ticks.
const AWAITED_TICKS: u64 = 100;

impl Store {
    /// In each tick, and when a WAIT begins.
    pub(crate) fn update_sparing(&mut self) {
        let (config, now_tick) = (&self.shared.config, self.shared.now_tick);
        let host_of = |node: &NodeId| config.members.get(node).map(|member| &member.peer_host);
        let writes = |group: &&Group| group.applied_tick + 1 >= now_tick;
        let is_on_one_host = |group: &Group| {
            let mut nodes = group.raft.membership().nodes.values();
            nodes.all(|node| host_of(node) == host_of(&config.node))
        };
        let writers = self.groups.iter().filter(writes);
        let one_writes = writers.clone().count() == 1;
        let crowds =
            |group: &&Group| group.raft.membership().nodes.len() > 1 && is_on_one_host(group);
        self.writers_on_one_host = writers.filter(crowds).count();
        for group in self
            .groups
            .iter_mut()
            .filter(|group| group.raft.is_leader())
        {
            if !self.waits.is_empty() {
                group.await_followers(now_tick);
            }
            let can = one_writes
                && now_tick >= group.followers_awaited_until_tick
                && group.preferred.is_none_or(|node| node == config.node)
                && is_on_one_host(group);
            group.raft.set_can_spare(can);
        }
    }
}

impl Group {
    /// Somebody waits until a follower has what is committed.
    pub(crate) fn await_followers(&mut self, now_tick: u64) {
        self.followers_awaited_until_tick = now_tick + AWAITED_TICKS;
        self.raft.set_can_spare(false);
    }
}

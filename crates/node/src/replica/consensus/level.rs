//! Raises a group's feature level (`crates/keyspace/src/level.rs`) once a rolling upgrade is complete.
//!
//! 1. Every frame carries the highest level that its sender can apply. Four times a second a node sends an
//!    empty frame to each node that got no other. So all nodes know all levels, and which nodes have failed.
//! 2. A primary proposes the next level when every node that is alive or has a replica can apply it, and none
//!    holds the upgrade (`store/hold.rs`). The group's own members are not enough, since slots and replicas
//!    move to any node. The entry goes before waiting writes. Once any group has the level, a new shard waits
//!    only for its own members.
//! 3. An older binary cannot read that entry, later snapshots, or the manifest, which the node rewrites
//!    before it logs the entry. A primary sends no entries to a node that has just gone back to an older
//!    binary.
//! 4. Each chunk of a slot move carries the source's level, and the target stages it only at that level or
//!    above. The source seals only after the target has staged a chunk of its level.
//!
//! Every group begins at the first level, and a directory of an older release may have any. A primary raises
//! such a group to `Config::level_min` at once, since no node below that is heard. Until then it serves no
//! request and drives nothing.
//!
//! Admission keeps a command out of a log whose level does not know it (`store/backend/reach.rs`).

use kvorum_base::NodeId;
use kvorum_raft as raft;

use super::Consensus;
use crate::effect::Effect;
use crate::env::Env;
use crate::format::entry::encode_level;
use crate::log::Log;
use crate::peers::Peers;
use crate::replica::executor::Executor;

impl Consensus {
    pub(crate) fn level(&self) -> u32 {
        self.level
    }

    /// Proposes a higher feature level once every node's binary supports it. The entry goes before waiting
    /// writes, so load cannot delay it and a new cluster applies its first write at the new level.
    pub(crate) fn propose_level(
        &mut self,
        executor: &Executor,
        env: &Env,
        log: &Log,
        peers: &mut Peers,
    ) {
        let Some(state) = executor.summary() else {
            return;
        };
        let level = state.level();
        peers.level_in_use = peers.level_in_use.max(level);
        if level >= u32::from(env.config.level_max) {
            return;
        }
        if !self.leading(executor) || self.has_proposed_level(executor) || !log.writable() {
            return;
        }
        // Once any group has reached a feature level, no downgrade is possible. And a new shard gets no slots
        // until it has that level too. So adopt it, unless a member's binary is known to be too old.
        let (members, in_use) = (&self.raft.membership().nodes, peers.level_in_use);
        let follows = members.values().all(|node| peers.can_apply(*node, in_use));
        let common = env
            .common_level(members, peers)
            .filter(|_| !peers.is_any_unsure(|node| env.participates(node, members, peers)))
            .max(follows.then_some(in_use as u16))
            .map_or(env.config.level_min, |common| {
                env.config.level_min.max(common.into())
            });
        if common > level {
            let entry = |term, index, clock| encode_level(term, index, clock, common as u16);
            // A refused proposal is retried in the next turn.
            let index = self.propose_entry(entry, executor, env).ok();
            self.level_proposed = index.map(|index| (self.raft.term(), index));
        }
    }

    fn has_proposed_level(&self, executor: &Executor) -> bool {
        let proposed = self.level_proposed.zip(executor.summary());
        proposed.is_some_and(|((term, index), state)| {
            term == self.raft.term() && index > state.applied()
        })
    }

    /// Records the feature level of a new entry or state. If it rose, returns the effect that persists it.
    pub(crate) fn raise_level(&mut self, level: u32) -> Option<Effect> {
        let before = self.level;
        self.level = before.max(level);
        (level > before).then_some(Effect::RaiseLevel(level))
    }

    /// Returns whether a node's binary can decode a message. It may not, if it was downgraded just before the
    /// feature level rose. It would then drop the whole frame, including other groups' messages.
    pub(crate) fn is_understood(
        &self,
        node: NodeId,
        message: &raft::Message,
        peers: &Peers,
    ) -> bool {
        let carries = matches!(
            message.body,
            raft::Body::Append { .. } | raft::Body::Chunk(_)
        );
        !carries || peers.can_apply(node, self.level)
    }
}

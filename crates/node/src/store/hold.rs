//! Holds an upgrade: no group raises its feature level, so that every node can still be downgraded.
//!
//! A node holds if it was started with that option, or if the catalog says so. It announces that in each
//! frame, and no primary exceeds the level in use while any node holds. So one such node is enough.
//!
//! After a restart a node's catalog may be old. Without [`Hold::Unsure`] this could happen:
//!
//! 1. The operator holds the upgrade. That catalog row is committed, but no log records the commit yet.
//! 2. All nodes restart with the new binary. None has applied the row.
//! 3. A shard elects its primary before the shard manager does, and raises its level.
//!
//! A majority of the manager's replicas has the row in its logs, and reports `Unsure` until they are applied.

use kvorum_base::Index;
use kvorum_kv::Catalog;
use kvorum_manager::MANAGER;

use super::replicas::Replicas;
use crate::bugs;
use crate::config::Config;
use crate::format::peer::Hold;
use crate::peers::Peers;
use crate::upgrade::UpgradeDecision;

#[derive(Debug)]
pub(crate) struct UpgradeHold {
    /// The last index of the shard manager's log when this node started. Zero once that entry is applied.
    inherited_index: Index,
}

impl UpgradeHold {
    pub(super) fn new() -> Self {
        Self {
            inherited_index: Index(u64::MAX),
        }
    }

    /// Updates whether this node blocks the cluster from enabling new features. Call at start and on each
    /// tick.
    pub(crate) fn follow(
        &mut self,
        known: &Catalog,
        groups: &Replicas,
        config: &Config,
        peers: &mut Peers,
    ) {
        let level_max = u32::from(config.level_max);
        let own = groups.summaries().map(|state| &**state.catalog());
        let newest = own.chain([known]).max_by_key(|catalog| catalog.version());
        let is_held = UpgradeDecision::is_held(newest, config.holds_upgrade, level_max);
        let manager = groups.by_id(MANAGER);
        let state = manager.and_then(|manager| manager.summary());
        let applied = state.map_or(Index::ZERO, |state| state.applied());
        let last = manager.map_or(Index::ZERO, |manager| manager.raft.last_index());
        self.inherited_index = match applied < self.inherited_index {
            true => self.inherited_index.min(last),
            false => Index::ZERO,
        };
        if config.planted.has(bugs::OLD_CATALOG_TRUSTED) {
            self.inherited_index = Index::ZERO;
        }
        peers.set_hold(match is_held {
            true => Hold::At(peers.level_in_use as u8),
            false if applied < self.inherited_index => Hold::Unsure,
            false => Hold::Off,
        });
    }
}

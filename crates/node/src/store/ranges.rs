//! A node's handling of the key ranges of ordered databases.
//!
//! - `replica/leader/ranges.rs`: a primary splits large and busy ranges, and joins small ones;
//! - the `cluster` crate's balancer: the shard manager's primary moves ranges from shard to shard.
//!
//! Each primary broadcasts its ranges, once a second and whenever one changes. That gives every node a
//! [`RangeTable`]: its front end finds shards by it, cross-shard requests find their keys, and the balancer
//! gets sizes and loads. The table does not go through the shard manager. It decides nothing, and requests
//! must find their shards while the manager has no primary.

use std::sync::Arc;

use kvorum_base::slot::slot_of;
use kvorum_base::{GroupId, Slot};
use kvorum_front::RangeTable;
use kvorum_kv::ranges::KeyPosition;

use crate::env::Env;
use crate::format::manager::ManagerMessage;
use crate::log::Log;
use crate::peers::Peers;
use crate::replica::Replica;
use crate::store::Store;

impl Store {
    /// Counts a read towards its key range's load. A follower has sampled the read and reported it here.
    pub(crate) fn range_read_elsewhere(&mut self, id: GroupId, name: &[u8]) {
        let limits = self.env.config.ranges;
        if let Some(group) = self.groups.by_id_mut(id) {
            (group.ranges).count_load(name, limits.requests_per_sample(), &limits, &group.executor);
        }
    }

    /// Returns the slot of the key range that contains `position`. Trusts local primaries over others'
    /// reports.
    pub(crate) fn slot_at(&self, position: KeyPosition<'_>) -> Option<Slot> {
        let led = self.groups.leaders();
        let mut found = led.filter_map(|group| group.summary()?.range_at(position));
        (found.next().map(|(_, slot)| slot)).or_else(|| self.env.ranges.slot_at(position))
    }

    /// Returns a key's slot: its hash slot, or in a database sharded by key range, the slot of its range.
    #[inline]
    pub(crate) fn slot_of_key(&self, name: &[u8]) -> Slot {
        let table: &RangeTable = &self.env.ranges;
        let in_range = table
            .is_ordered(name)
            .then(|| self.slot_at(KeyPosition::of_name(name)));
        in_range.flatten().unwrap_or_else(|| slot_of(name))
    }
}

/// Lets the local primaries split and join their key ranges, and reports the ranges to all nodes.
pub(super) fn tick_ranges(groups: &mut [Replica], env: &mut Env, log: &Log, peers: &mut Peers) {
    let mut report = Vec::new();
    for group in groups {
        let (raft, executor, batches) = (&group.raft, &group.executor, &mut group.requests.batches);
        (group.ranges).tick(&mut report, raft, executor, batches, env, log);
    }
    if report.is_empty() {
        return;
    }
    Arc::make_mut(&mut env.ranges).learn(&report);
    peers.broadcast_manager(&ManagerMessage::Ranges(report.into()));
}

//! Estimates how full the nodes' memory is, and whether slots fit on their target shard.
//!
//! All sizes come from reports, and are about a second old. A target checks again when a move begins, but a
//! refused move would be planned again and again. So the planner assumes the largest size for an unreported
//! slot.

use std::collections::BTreeMap;

use kvorum_base::{GroupId, NodeId, Slot};

use crate::limits::{
    MOVE_BYTES_MAX, MOVE_OVERDRAFT_DIVISOR, MOVE_SLOTS_MAX, NEARLY_FULL_PERCENT,
    REPORTED_SLOT_FACTOR,
};
use crate::reported::ReportedState;
use crate::state::State;

/// Returns the size above which a primary reports a slot's own size, if that slot is due to move. `bytes` and
/// `slots` are the size and the slot count of the slot's shard.
#[must_use]
pub fn reported_slot_bytes(bytes: u64, slots: u64) -> u64 {
    (REPORTED_SLOT_FACTOR * bytes.div_ceil(slots.max(1)))
        .min(MOVE_BYTES_MAX / u64::from(MOVE_SLOTS_MAX))
}

/// Returns how full `more` bytes would make a node with this usage and limit, in percent; 0 without a limit.
fn percent_of(usage: Option<(u64, u64)>, more: u64) -> u64 {
    usage.map_or(0, |(bytes, limit)| {
        (bytes + more).saturating_mul(100).div_ceil(limit)
    })
}

/// The estimated data size on each node, including replicas that are being added to it.
#[derive(Debug)]
pub(crate) struct Room<'a> {
    state: &'a State,
    reported: &'a ReportedState,
    bytes: BTreeMap<NodeId, u64>,
}

impl<'a> Room<'a> {
    /// Sums up each node's data from the shard sizes that the primaries have reported.
    pub(crate) fn new(state: &'a State, reported: &'a ReportedState) -> Self {
        let mut room = Self {
            state,
            reported,
            bytes: BTreeMap::new(),
        };
        for group in state.shards().keys() {
            room.add_to_shard(*group, room.size(*group));
        }
        room
    }

    pub(crate) fn size(&self, group: GroupId) -> u64 {
        self.reported.group_bytes.get(&group).copied().unwrap_or(0)
    }

    /// Returns an upper bound on the bytes of a shard that eviction cannot free. Reports give such bytes only
    /// for whole nodes, so this is the least of those figures among the shard's nodes.
    pub(crate) fn lasting_bytes_max(&self, group: GroupId) -> u64 {
        let lasting_at = |node| {
            let evictable = self.reported.evictable_bytes.get(&node)?;
            Some(self.bytes.get(&node)?.saturating_sub(*evictable))
        };
        (self.nodes_of(group).filter_map(lasting_at)).fold(self.size(group), u64::min)
    }

    pub(crate) fn nodes_of(&self, group: GroupId) -> impl Iterator<Item = NodeId> + use<'a> {
        let shard = self.state.shards().get(&group);
        shard
            .into_iter()
            .flat_map(|shard| shard.replicas.values().map(|replica| replica.node))
    }

    pub(crate) fn hosts(&self, node: NodeId, group: GroupId) -> bool {
        self.nodes_of(group).any(|other| other == node)
    }

    pub(crate) fn add(&mut self, node: NodeId, bytes: u64) {
        *self.bytes.entry(node).or_default() += bytes;
    }

    pub(crate) fn add_to_shard(&mut self, group: GroupId, bytes: u64) {
        self.nodes_of(group).for_each(|node| self.add(node, bytes));
    }

    /// Returns a node's data size and the lower of its memory and disk limits; `None` if it has no limit.
    /// What the node could evict is added to its memory limit.
    fn usage(&self, node: NodeId) -> Option<(u64, u64)> {
        let evictable = self.reported.evictable_bytes.get(&node);
        self.usage_evicting(node, evictable.copied().unwrap_or(0))
    }

    fn usage_evicting(&self, node: NodeId, evicted: u64) -> Option<(u64, u64)> {
        let capacity = self.state.nodes().get(&node)?.capacity;
        let memory = self
            .reported
            .memory_limits
            .get(&node)
            .map_or(capacity.memory_bytes, |limit| *limit);
        let limit = [memory.saturating_add(evicted), capacity.disk_bytes]
            .into_iter()
            .filter(|limit| *limit > 0)
            .min()?;
        Some((self.bytes.get(&node).copied().unwrap_or(0), limit))
    }

    /// Returns the percentage of its limit that a node would use with `more` bytes added, rounded up.
    pub(crate) fn percent_with(&self, node: NodeId, more: u64) -> u64 {
        percent_of(self.usage(node), more)
    }

    /// Like [`Self::percent_with`], but without counting on eviction.
    pub(crate) fn held_percent_with(&self, node: NodeId, more: u64) -> u64 {
        percent_of(self.usage_evicting(node, 0), more)
    }

    /// Returns the nodes in service whose memory is nearly full, with their percentages, the fullest first.
    pub(crate) fn nearly_full(&self) -> Vec<(u64, NodeId)> {
        let nodes = self.state.nodes().iter().filter(|(_, node)| node.is_in());
        let mut nodes: Vec<_> = nodes
            .map(|(id, _)| (self.percent_with(*id, 0), *id))
            .collect();
        nodes.retain(|(percent, _)| *percent >= NEARLY_FULL_PERCENT);
        nodes.sort_unstable_by(|one, other| other.cmp(one));
        nodes
    }

    /// Returns the most bytes that can move between two shards now, and the node that sets this limit.
    pub(crate) fn for_move(&self, from: GroupId, to: GroupId) -> Option<(u64, NodeId)> {
        let room_at = |node| {
            let (bytes, limit) = self.usage(node)?;
            let overdraft = u64::from(self.hosts(node, from)) * (limit / MOVE_OVERDRAFT_DIVISOR);
            Some((limit.saturating_add(overdraft).saturating_sub(bytes), node))
        };
        let full = self
            .nodes_of(to)
            .filter(|node| self.reported.full.contains(node));
        full.map(|node| (0, node))
            .chain(self.nodes_of(to).filter_map(room_at))
            .min()
    }

    /// Returns the highest memory percentage of any receiving node after `bytes` move from shard `from` to
    /// shard `to`; `None` if they do not fit.
    pub(crate) fn percent_after_move(&self, from: GroupId, to: GroupId, bytes: u64) -> Option<u64> {
        let gaining = self.nodes_of(to).filter(|node| !self.hosts(*node, from));
        let fits = self.for_move(from, to).is_none_or(|(room, _)| bytes < room);
        fits.then(|| {
            gaining
                .map(|node| self.percent_with(node, bytes))
                .max()
                .unwrap_or(0)
        })
    }

    /// Returns whether `bytes` can move between two shards without making a node nearly full.
    pub(crate) fn has_plenty_for(&self, from: GroupId, to: GroupId, bytes: u64) -> bool {
        self.percent_after_move(from, to, bytes)
            .is_some_and(|percent| percent < NEARLY_FULL_PERCENT)
    }

    /// Returns a size estimator for this shard's slots: the reported size, or else the shard's mean.
    pub(crate) fn bytes_likely_in(&self, group: GroupId) -> impl Fn(Slot) -> u64 + use<'a> {
        let mean = self.size(group) / u64::from(self.state.slots_of(group).len()).max(1);
        let known = &self.reported.slot_bytes;
        move |slot| known.get(&slot).copied().unwrap_or(mean)
    }

    /// Returns a function that gives an upper bound on the size of each slot that has to leave this shard.
    pub(crate) fn bytes_max_in(&self, group: GroupId) -> impl Fn(Slot) -> u64 + use<'a> {
        let unreported = match self.size(group) {
            0 => 0,
            bytes => reported_slot_bytes(bytes, self.state.slots_of(group).len().into()),
        };
        let known = &self.reported.slot_bytes;
        move |slot| known.get(&slot).copied().unwrap_or(unreported)
    }
}

//! The load that nodes report: the input of the balancer.
//!
//! All figures are CPU time in microseconds per second, averaged over [`LOAD_WINDOW_MS`].
//!
//! [`LOAD_WINDOW_MS`]: crate::limits::LOAD_WINDOW_MS

use std::collections::BTreeMap;

use kvorum_base::{GroupId, Slot};

use crate::limits::{BUSY_PERCENT, HOT_KEY_PERCENT};

/// The CPU time that a shard or a slot takes on one node.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Work {
    /// The CPU time that stays on this node if the primary moves: logging and applying writes, all reads at a
    /// follower, and the reads of the node's clients that are not cluster-aware.
    pub replicated: u32,
    /// The CPU time that moves with the primary: requests, reads and replication.
    pub primary: u32,
}

/// A slot that takes much CPU time.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct HotSlot {
    pub work: Work,
    /// The key that causes most of the slot's CPU time, if any, with its database prefix.
    pub key: Option<Vec<u8>>,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct ShardLoad {
    /// The replica's total CPU time: that of `hot_slots`, of `buckets`, and of requests without keys.
    pub work: Work,
    pub hot_slots: BTreeMap<Slot, HotSlot>,
    /// The CPU time of the slots that are not hot, keyed by the slot number divided by
    /// [`BUCKET_SLOTS`](crate::limits::BUCKET_SLOTS).
    pub buckets: BTreeMap<u16, Work>,
    /// The percentage of the shard's CPU time that goes to requests with keys in several slots. Splitting the
    /// shard makes these more expensive.
    pub multi_slot_percent: u8,
}

/// The commands per second that clients send to a node. A router's batch counts as one plain command.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Requests {
    pub all: u32,
    /// The part of `all` from clients that are not cluster-aware.
    pub plain: u32,
    /// The part of `plain` that came in a pipeline or a transaction.
    pub pipelined: u32,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct NodeLoad {
    /// The CPU time that the node can get: one core, or less under a quota.
    pub capacity: u32,
    /// The CPU time that the node has spent, also on work that belongs to no shard.
    pub used: u32,
    /// The writes per second that this node receives from clients that are not cluster-aware. Cluster-aware
    /// clients are not counted, since they connect to the primary wherever it is.
    pub entering_writes: u32,
    pub requests: Requests,
    /// The load of each of the node's replicas that had work.
    pub shards: BTreeMap<GroupId, ShardLoad>,
}

/// A hot key: one whose requests alone keep a node busy. Moving slots cannot spread its load.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HotKey<'a> {
    pub group: GroupId,
    pub slot: Slot,
    /// The key, with its database prefix.
    pub key: &'a [u8],
    /// The percentage of the node's CPU capacity that the key's slot takes.
    pub percent: u8,
}

impl Work {
    #[must_use]
    pub fn total(self) -> u32 {
        self.replicated.saturating_add(self.primary)
    }
}

impl NodeLoad {
    /// Converts CPU time to a percentage of the node's capacity, capped at 100.
    #[must_use]
    pub fn percent_of(&self, time: u32) -> u8 {
        (u64::from(time) * 100 / u64::from(self.capacity.max(1))).min(100) as u8
    }

    #[must_use]
    pub fn busy_percent(&self) -> u8 {
        self.percent_of(self.used)
    }

    /// Returns the hot keys of this node's replicas. A node that is not busy has none.
    pub fn hot_keys(&self) -> impl Iterator<Item = HotKey<'_>> {
        let slots = self.shards.iter().flat_map(move |(&group, shard)| {
            shard.hot_slots.iter().filter_map(move |(&slot, hot)| {
                Some(HotKey {
                    group,
                    slot,
                    key: hot.key.as_deref()?,
                    percent: self.percent_of(hot.work.total()),
                })
            })
        });
        slots.filter(|hot| hot.percent >= HOT_KEY_PERCENT && self.busy_percent() >= BUSY_PERCENT)
    }
}

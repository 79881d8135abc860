//! How busy a node is, and with which shards, slots and keys.
//!
//! All work is CPU time in microseconds per second.

use std::collections::BTreeMap;

use kvorum_manager::NodeLoad;
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct LoadStatus {
    /// The percentage of `capacity_us` that the node uses.
    pub busy_percent: u8,
    /// The CPU time available per second: one core, or less under a quota.
    pub capacity_us: u32,
    /// Each shard with a replica here, and its CPU time in microseconds per second.
    pub shards: Vec<(u64, u32)>,
    /// The busiest slots, each with its CPU time in microseconds per second.
    pub hot_slots: Vec<(u16, u32)>,
    /// The CPU time of the slots that are not in `hot_slots`, summed in equal buckets, as (bucket, time).
    pub buckets: Vec<(u16, u32)>,
    pub hot_keys: Vec<HotKey>,
}

/// A single key that keeps the node busy.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct HotKey {
    pub shard: u64,
    pub slot: u16,
    /// The percentage of the node's CPU capacity that the key's slot takes.
    pub percent: u8,
    /// The key's name as stored, including its database. Only a caller with the cluster's secret gets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<Vec<u8>>,
}

impl From<&NodeLoad> for LoadStatus {
    fn from(load: &NodeLoad) -> Self {
        let mut buckets = BTreeMap::<u16, u32>::new();
        for (bucket, work) in load.shards.values().flat_map(|shard| &shard.buckets) {
            let sum = buckets.entry(*bucket).or_default();
            *sum = sum.saturating_add(work.total());
        }
        let shards = load.shards.iter();
        let hot_slots = load.shards.values().flat_map(|shard| &shard.hot_slots);
        let hot_keys = load.hot_keys().map(|hot| HotKey {
            shard: hot.group.get(),
            slot: hot.slot.get(),
            percent: hot.percent,
            name: Some(hot.key.to_vec()),
        });
        Self {
            busy_percent: load.busy_percent(),
            capacity_us: load.capacity,
            shards: Vec::from_iter(shards.map(|(id, shard)| (id.get(), shard.work.total()))),
            hot_slots: Vec::from_iter(hot_slots.map(|(slot, hot)| (slot.get(), hot.work.total()))),
            buckets: buckets.into_iter().collect(),
            hot_keys: hot_keys.collect(),
        }
    }
}

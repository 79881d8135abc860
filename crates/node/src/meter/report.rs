//! Sums the samples of the recent intervals by shard, slot and key, and scales them to CPU time.

use std::collections::{BTreeMap, VecDeque};

use kvorum_base::{GroupId, Slot};
use kvorum_manager::limits::BUCKET_SLOTS;
use kvorum_manager::{HotSlot, NodeLoad, Requests, ShardLoad, Work};

use super::{Sample, Span, Units};

/// A slot is hot if its share of the node's sampled work is at least one over this number.
const HOT_SLOT_DIVISOR: u64 = 200;
/// A slot's hottest key is reported if the key causes at least two thirds of the slot's work, and the slot's
/// share of the node's sampled work is at least one over this number.
const HOT_KEY_DIVISOR: u64 = 20;

/// The conversion from work units to CPU time: `units` correspond to `used_us` per second.
#[derive(Clone, Copy)]
struct Scale {
    used_us: u64,
    units: u64,
    /// The part of the total work `units` that is attributed to sampled requests.
    sampled_units: u64,
}

pub(super) fn load_of(
    spans: &VecDeque<Span>,
    served: impl Fn(GroupId, Option<Slot>) -> bool,
) -> Option<NodeLoad> {
    let sum = |of: fn(&Span) -> u64| spans.iter().map(of).sum::<u64>();
    let (capacity_us, elapsed_us) = (
        spans.back()?.time.capacity_us,
        sum(|span| span.time.elapsed_us),
    );
    let per_second = |count: u64| count.saturating_mul(1_000_000) / elapsed_us.max(1);
    let mut samples: Vec<&Sample> = spans.iter().flat_map(|span| &span.samples).collect();
    let sampled_units = units_of(&samples).total();
    let scale = Scale {
        // Cap the usage at the capacity: the CPU quota may have been higher earlier in the window.
        used_us: per_second(sum(|span| span.time.used_us)).min(capacity_us),
        units: sum(|span| span.units).max(sampled_units),
        sampled_units,
    };
    samples.retain(|sample| served(sample.group, sample.slot));
    samples.sort_unstable_by_key(|sample| (sample.group, sample.slot));
    let shards = samples.chunk_by(|one, other| one.group == other.group);
    Some(NodeLoad {
        capacity: narrow(capacity_us),
        used: narrow(scale.used_us),
        entering_writes: narrow(per_second(sum(|span| span.entering_writes))),
        requests: Requests {
            all: narrow(per_second(sum(|span| span.of_clients[0]))),
            plain: narrow(per_second(sum(|span| span.of_clients[1]))),
            pipelined: narrow(per_second(sum(|span| span.of_clients[2]))),
        },
        shards: (shards.map(|samples| (samples[0].group, shard_load(samples, scale)))).collect(),
    })
}

/// Sums the samples of one shard, which must be sorted by slot.
fn shard_load(samples: &[&Sample], scale: Scale) -> ShardLoad {
    let (mut hot_slots, mut buckets) = (BTreeMap::new(), BTreeMap::<u16, Units>::new());
    for of_slot in samples.chunk_by(|one, other| one.slot == other.slot) {
        let (Some(slot), units) = (of_slot[0].slot, units_of(of_slot)) else {
            continue;
        };
        if units.total() < scale.sampled_units / HOT_SLOT_DIVISOR {
            let bucket = buckets.entry(slot.get() / BUCKET_SLOTS).or_default();
            *bucket = bucket.plus(units);
            continue;
        }
        let is_named = units.total() >= scale.sampled_units / HOT_KEY_DIVISOR;
        let key = is_named.then(|| dominant_key(of_slot)).flatten();
        let work = scale.work(units);
        hot_slots.insert(slot, HotSlot { work, key });
    }
    let all = units_of(samples);
    let spanning = samples.iter().filter(|sample| sample.has_many_slots);
    let spanning: u64 = spanning.map(|sample| sample.units.total()).sum();
    ShardLoad {
        work: scale.work(all),
        hot_slots,
        buckets: (buckets
            .into_iter()
            .map(|(at, units)| (at, scale.work(units))))
        .collect(),
        multi_slot_percent: (100 * spanning / all.total().max(1)) as u8,
    }
}

fn dominant_key(samples: &[&Sample]) -> Option<Vec<u8>> {
    let mut by_name = BTreeMap::<&[u8], u64>::new();
    for sample in samples {
        if let Some(name) = &sample.name {
            *by_name.entry(name).or_default() += sample.units.total();
        }
    }
    let least = units_of(samples).total() / 3 * 2;
    let (name, _) = by_name.into_iter().find(|(_, units)| *units >= least)?;
    Some(name.to_vec())
}

fn units_of(samples: &[&Sample]) -> Units {
    (samples.iter()).fold(Units::default(), |sum, sample| sum.plus(sample.units))
}

fn narrow(number: u64) -> u32 {
    number.try_into().unwrap_or(u32::MAX)
}

impl Units {
    fn plus(self, other: Self) -> Self {
        Self {
            replicated: self.replicated + other.replicated,
            primary: self.primary + other.primary,
        }
    }
}

impl Scale {
    fn work(self, units: Units) -> Work {
        let time = |units: u64| narrow(units.saturating_mul(self.used_us) / self.units.max(1));
        Work {
            replicated: time(units.replicated),
            primary: time(units.primary),
        }
    }
}

//! A primary splits and joins the key ranges of ordered databases automatically, one step at a time.
//!
//! A split or join *walks* a boundary towards its goal, a few keys per step, and an unfinished walk goes
//! first. Otherwise, once a second and after each change of the bounds, the first of these begins:
//!
//! 1. A range that is too large is split in the middle of its keys.
//! 2. A range that has been busy for some seconds is split in the middle of its requests. That does not help
//!    one hot key, or ever-ascending keys, so those ranges are not split.
//! 3. Two neighbours that are small and have been quiet for long are joined, unless an operator has set their
//!    boundary. Empty ones too: keys that grow and expire would otherwise use up the slots.
//!
//! Each step moves twice as many keys as the shard has gained since the last one, or writers could outrun it.
//!
//! Each step is proposed like a client's write, and validated again when it is applied. Loads are this
//! primary's own counts, with a sample of the reads at its followers, and restart with the next primary.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_base::name::key_of;
use kvorum_base::{Slot, SlotSet};
use kvorum_front::{RangeNote, ReplyTo};
use kvorum_kv::Keyspace;
use kvorum_kv::ranges::{KeyPosition, Range, Step};
use kvorum_manager::limits::RANGE_SMALL_DIVISOR;

use crate::config::RangeLimits;
use crate::env::Env;
use crate::format::peer::PeerMessage;
use crate::limits::{BOUND_BYTES_MAX, RANGE_BUSY_SECONDS, RANGE_SAMPLES, WALK_FACTOR_MAX};
use crate::log::Log;
use crate::peers::Peers;
use crate::replica::consensus::Consensus;
use crate::replica::executor::Executor;
use crate::replica::requests::batch::{BatchNumber, Batches};

/// A primary's load statistics for its key ranges, and its progress in splitting and joining them.
#[derive(Debug, Default)]
pub(crate) struct RangeDriver {
    loads: BTreeMap<Slot, Load>,
    /// On a follower: the number of reads since the last sample sent to the primary.
    unreported_reads: u64,
    /// The write batch that holds the last proposed step of splitting a key range or joining two.
    proposed: BatchNumber,
    /// While key ranges are being split or joined in steps: the shard's key count at the previous step.
    keys_at_step: Option<u64>,
    /// True if a key range has just changed, so the next split or join may skip the usual one-second wait.
    is_due: bool,
    /// A checksum of the shard's key ranges, as they were last reported to the other nodes.
    reported: Option<u64>,
}

#[derive(Debug, Default)]
struct Load {
    /// Requests in this second, and in the last one.
    count: u64,
    per_second: u64,
    /// Consecutive seconds for which the range has been busy, or quiet.
    busy_seconds: u32,
    quiet_seconds: u32,
    /// The keys of sampled requests, the newest last.
    samples: Vec<Vec<u8>>,
}

impl Load {
    fn end_second(&mut self, limits: &RangeLimits) {
        self.per_second = std::mem::take(&mut self.count);
        let longer = |seconds: u32, is_so: bool| if is_so { seconds.saturating_add(1) } else { 0 };
        self.busy_seconds = longer(self.busy_seconds, self.per_second >= limits.busy_per_second);
        let is_quiet = self.per_second <= limits.busy_per_second / RANGE_SMALL_DIVISOR;
        self.quiet_seconds = longer(self.quiet_seconds, is_quiet);
    }

    /// Returns the median sampled key, if a split there leaves a good share of the requests on each side.
    fn middle(&self) -> Option<&[u8]> {
        let mut keys: Vec<&[u8]> = self.samples.iter().map(Vec::as_slice).collect();
        let rises = keys.windows(2).filter(|pair| pair[0] < pair[1]).count();
        keys.sort_unstable();
        let middle = *keys.get(keys.len() / 2)?;
        let below = keys.partition_point(|key| *key < middle);
        // Do not split if keys mostly ascend: new requests would all go to the upper half. The test is loose,
        // because the keys of several clients arrive slightly out of order.
        let only_grows = rises >= keys.len() * 7 / 8;
        (keys.len() == RANGE_SAMPLES && below >= keys.len() / 4 && !only_grows).then_some(middle)
    }
}

impl RangeDriver {
    /// Counts `weight` requests for the range in `slot`, and occasionally samples the key.
    fn count(&mut self, slot: Slot, name: &[u8], weight: u64, limits: &RangeLimits) {
        let load = self.loads.entry(slot).or_default();
        load.count += weight;
        if load.count % limits.requests_per_sample() < weight {
            if load.samples.len() == RANGE_SAMPLES {
                load.samples.remove(0);
            }
            load.samples.push(key_of(name).to_vec());
        }
    }

    fn end_second(&mut self, keyspace: &Keyspace, limits: &RangeLimits) {
        let mut loads = std::mem::take(&mut self.loads);
        for (slot, _) in keyspace.ranges().in_order() {
            let mut load = loads.remove(&slot).unwrap_or_default();
            load.end_second(limits);
            self.loads.insert(slot, load);
        }
    }

    fn may_join(&self, keyspace: &Keyspace, slot: Slot, limits: &RangeLimits) -> bool {
        let quiet_seconds = self.loads.get(&slot).map_or(0, |load| load.quiet_seconds);
        quiet_seconds >= limits.quiet_seconds
            && keyspace.ranges().size(slot).1 <= limits.bytes_max / RANGE_SMALL_DIVISOR
    }

    /// Returns the key at which to split a range, if a split is due.
    fn split_of<'a>(
        &'a self,
        keyspace: &'a Keyspace,
        slot: Slot,
        range: &Range,
        limits: &RangeLimits,
    ) -> Option<&'a [u8]> {
        let key = match self.loads.get(&slot) {
            _ if keyspace.ranges().size(slot).1 > limits.bytes_max => {
                keyspace.ranges().middle(slot)
            }
            Some(load) if load.busy_seconds >= RANGE_BUSY_SECONDS => load.middle(),
            _ => None,
        }?;
        let is_inside = *key > *range.bounds.from && range.bounds.ends_above(key);
        (is_inside && key.len() <= BOUND_BYTES_MAX).then_some(key)
    }

    /// Returns the encoded command for the next step of splitting or joining key ranges, and the range's
    /// slot.
    fn next_step(
        &self,
        keyspace: &Keyspace,
        leaving: &SlotSet,
        is_due: bool,
        limits: &RangeLimits,
    ) -> Option<(Slot, Vec<u8>)> {
        let command = |slot: Slot, step: Step, range: &Range, key: &[u8]| {
            let mut command = Vec::new();
            step.encode(KeyPosition::at(range.bounds.database, key), &mut command);
            (slot, command)
        };
        let staying = || {
            keyspace
                .ranges()
                .in_order()
                .filter(|(slot, _)| !leaving.contains(*slot))
        };
        let walks = |(_, range): &(Slot, &Range)| {
            let above =
                || (keyspace.ranges()).at(KeyPosition::at(range.bounds.database, &range.bounds.to));
            range.goal.is_some() && above().is_none_or(|(_, slot)| !leaving.contains(slot))
        };
        if let Some((slot, range)) = staying().find(walks) {
            let gained = (self.keys_at_step)
                .map_or(0, |keys| keyspace.table().stored_len().saturating_sub(keys));
            let keys = (2 * gained).clamp(limits.walk_keys, WALK_FACTOR_MAX * limits.walk_keys);
            return Some(command(slot, Step::Walk(keys), range, &range.bounds.from));
        }
        let still = || staying().filter(|(_, range)| is_due && range.goal.is_none());
        let split = still().find_map(|(slot, range)| {
            let key = self.split_of(keyspace, slot, range, limits)?;
            Some(command(slot, Step::Split, range, key))
        });
        split.or_else(|| {
            let (_, (slot, upper)) = still().zip(still().skip(1)).find(|(lower, upper)| {
                lower.1.bounds.adjoins(&upper.1.bounds)
                    && !upper.1.is_fixed
                    && [lower.0, upper.0]
                        .iter()
                        .all(|slot| self.may_join(keyspace, *slot, limits))
            })?;
            Some(command(slot, Step::Join, upper, &upper.bounds.from))
        })
    }

    /// Counts a request towards the load of its key range, in a database that is sharded by range.
    pub(crate) fn count_request(
        &mut self,
        name: &[u8],
        raft: &Consensus,
        executor: &Executor,
        env: &Env,
        peers: &mut Peers,
    ) {
        let limits = &env.config.ranges;
        if raft.leading(executor) {
            return self.count_load(name, 1, limits, executor);
        }
        self.unreported_reads = (self.unreported_reads + 1) % limits.requests_per_sample();
        if self.unreported_reads == 0
            && let Some(primary) = raft.primary()
        {
            peers.push(
                primary,
                crate::effect::Link::Bulk,
                PeerMessage::RangeRead(raft.group(), Bytes::copy_from_slice(name)),
            );
        }
    }

    pub(crate) fn count_load(
        &mut self,
        name: &[u8],
        requests: u64,
        limits: &RangeLimits,
        executor: &Executor,
    ) {
        if let Some(state) = executor.summary().filter(|state| state.serves(name)) {
            let slot = state.slot_of(name);
            self.count(slot, name, requests, limits);
        }
    }

    /// Proposes the next step of splitting or joining key ranges. Periodically appends the ranges to
    /// `report`.
    pub(crate) fn tick(
        &mut self,
        report: &mut Vec<u8>,
        raft: &Consensus,
        executor: &Executor,
        batches: &mut Batches,
        env: &Env,
        log: &Log,
    ) {
        let may_drive = raft.may_drive(executor);
        let state = executor.summary().filter(|_| may_drive);
        let Some(state) = state.filter(|state| state.ordered() != 0) else {
            *self = Self {
                unreported_reads: self.unreported_reads,
                ..Self::default()
            };
            return;
        };
        let keyspace = state.keys().expect("a summary shows ordered keys");
        let limits = &env.range_limits();
        let is_second = env.is_at_full_second();
        if is_second {
            self.end_second(keyspace, limits);
        }
        let mut step = None;
        if self.proposed <= batches.resolved() && log.writable() && !raft.transferring() {
            let is_due = std::mem::take(&mut self.is_due) || is_second;
            step = self.next_step(keyspace, &state.moves().leaving(), is_due, limits);
            self.keys_at_step = step.is_some().then(|| keyspace.table().stored_len());
        }
        if let Some((slot, command)) = step {
            let write = |bytes: &mut Vec<u8>| bytes.extend(command);
            self.proposed = batches.push(ReplyTo::nobody(), env.now_tick, write);
            // The range's bounds are changing, so discard its load statistics.
            self.loads
                .entry(slot)
                .and_modify(|load| (load.busy_seconds, load.samples) = (0, Vec::new()));
        }
        // Splitting or joining key ranges moves a bound in many small steps. This checksum omits the bounds,
        // so that only the start and the end of the operation trigger a report to the other nodes.
        let ranges = keyspace.ranges().in_order();
        let sum = ranges.fold(0u64, |sum, (slot, range)| {
            sum.wrapping_mul(65_599)
                .wrapping_add(u64::from(slot.get()) << 1 | u64::from(range.goal.is_some()))
        });
        self.is_due |= self.reported.is_some_and(|told| told != sum);
        if self.reported.replace(sum) == Some(sum) && !is_second {
            return;
        }
        for (slot, range) in keyspace.ranges().in_order() {
            let (keys, bytes) = keyspace.ranges().size(slot);
            let note = RangeNote {
                bounds: range.bounds.clone(),
                slot,
                group: raft.group(),
                clock: keyspace.clock(),
                keys,
                bytes,
                load: self.loads.get(&slot).map_or(0, |load| load.per_second),
                is_fixed: range.is_fixed,
                may_join: self.may_join(keyspace, slot, limits),
                walks: range.goal.is_some(),
            };
            note.put(report);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn middle(key_of: impl Fn(u64) -> u64) -> Option<u64> {
        let (mut driver, limits) = (RangeDriver::default(), RangeLimits::default());
        for request in 0..2 * limits.busy_per_second {
            driver.count(Slot(1), &key_of(request).to_be_bytes(), 1, &limits);
        }
        Some(u64::from_be_bytes(
            driver.loads[&Slot(1)].middle()?.try_into().ok()?,
        ))
    }

    #[test]
    fn a_busy_range_is_split_only_where_that_halves_its_requests() {
        let scattered = middle(|request| request.wrapping_mul(0x9e37_79b9_7f4a_7c15) % 1000);
        assert!(
            scattered.is_some_and(|key| (250..750).contains(&key)),
            "{scattered:?}"
        );
        assert_eq!(middle(|_| 7), None, "one hot key");
        assert_eq!(middle(|request| request), None, "keys that only grow");
    }
}

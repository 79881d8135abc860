//! How many of a node's bytes are evictable, and what it tells the other nodes of its memory.

use std::collections::BTreeSet;

use kvorum_base::{NodeId, Prng};
use kvorum_kv::Rule;
use kvorum_shard::Summary;

use super::Eviction;
use crate::format::eviction::{Hint, Holding};
use crate::group::Group;
use crate::limits::{
    EVICTION_SAMPLES, HOLDINGS_REPEATS, HOLDINGS_TICKS, LOWERED_LIMIT_TICKS, LOWERING_TICKS,
    WEIGHING_TICKS,
};
use crate::shared::Shared;
use crate::store::Store;

impl Eviction {
    pub(super) fn evictable_keys(&self, group: &Group) -> u64 {
        let state = group
            .summary()
            .filter(|state| self.is_on() && state.follows(Rule::Eviction));
        let databases = state
            .into_iter()
            .flat_map(Summary::residents)
            .zip(self.by_database);
        let keys = databases.map(|((all, volatile), policy)| match policy.ranking() {
            None => 0,
            Some(_) if policy.is_volatile() => volatile,
            Some(_) => all,
        });
        keys.sum()
    }

    /// An estimate, which is 0 exactly if the policies allow no victim.
    pub(super) fn evictable_bytes(&self, group: &Group) -> u64 {
        let (Some(state), keys @ 1..) = (group.summary(), self.evictable_keys(group)) else {
            return 0;
        };
        let (bytes, all) = (state.logical_bytes(), state.stored_len());
        let mean = group
            .evicting
            .mean_bytes
            .filter(|_| keys < all)
            .unwrap_or(bytes.div_ceil(all));
        keys.saturating_mul(mean).min(bytes)
    }

    /// The mean size of the evictable keys, if there are others too: a few queues may have most of the bytes.
    fn weigh(&self, group: &Group, prng: &mut Prng) -> Option<u64> {
        let (state, keys) = (group.summary()?, self.evictable_keys(group));
        if keys == 0 || keys == state.stored_len() {
            return None;
        }
        let mut sample = state.sample_visible(state.stored_len().div_ceil(EVICTION_SAMPLES), prng);
        sample.retain(|key| self.ranking_of(*key).is_some());
        sample
            .iter()
            .map(|key| key.version_and_bytes().1)
            .sum::<u64>()
            .checked_div(sample.len() as u64)
    }
}

impl Store {
    pub(crate) fn evictable_bytes(&self) -> u64 {
        self.shards()
            .map(|group| self.shared.eviction.evictable_bytes(group))
            .sum()
    }

    /// Tells the other nodes how full this one is. Evictable keys count as room for moves and new replicas.
    ///
    /// A process that is nearly out of memory says that it has no room. It also lowers its limit by an eighth
    /// of its cache, again and again until that ends.
    pub(super) fn tell_memory(&mut self) {
        let (used, evictable) = (self.logical_bytes(), self.evictable_bytes());
        let (shared, groups) = (&mut self.shared, &self.groups);
        let (lowered, now_tick) = (&mut shared.eviction.lowered_limit, shared.now_tick);
        lowered.take_if(|(_, tick)| evictable == 0 || now_tick >= *tick + LOWERED_LIMIT_TICKS);
        if shared.is_memory_exhausted
            && evictable > 0
            && lowered.is_none_or(|(_, tick)| now_tick >= tick + LOWERING_TICKS)
        {
            *lowered = Some((used - evictable / 8, now_tick));
        }
        let limit = shared
            .config
            .memory_bytes_max
            .map(|given| lowered.map_or(given, |(lower, _)| lower.min(given)));
        shared.peers.set_memory_limit(limit);
        shared.peers.set_memory_used(
            (used - evictable).max(limit.filter(|_| shared.is_memory_exhausted).unwrap_or(0)),
        );
        // The last word of a node that died full must not stop writes for ever.
        for &node in shared.config.members.keys() {
            if shared.peers.silent_ticks(node, now_tick) > shared.silent_ticks_max() {
                let hosted = groups.iter().filter(|group| group.has_replica_on(node));
                let lasting = hosted.map(|group| {
                    group.executor.logical_bytes() - shared.eviction.evictable_bytes(group)
                });
                shared.peers.assume_memory_used(node, lasting.sum());
            }
        }
    }

    /// Estimates the sizes of evictable keys anew, one group at a time.
    pub(super) fn weigh_groups(&mut self) {
        let (eviction, now_tick) = (&self.shared.eviction, self.shared.now_tick);
        for group in &mut self.groups {
            if (now_tick + group.id.0).is_multiple_of(WEIGHING_TICKS) {
                group.evicting.mean_bytes =
                    eviction.weigh(group, &mut Prng::new(self.seed ^ now_tick));
            }
        }
    }

    /// Tells each node that shares a group with this one of the groups here that it does not have. No other
    /// node evicts for this one.
    ///
    /// Hints may be lost, and a receiver forgets them after an election timeout. So unchanged holdings are
    /// repeated [`HOLDINGS_REPEATS`] times in that time.
    pub(super) fn tell_holdings(&mut self) {
        let now_tick = self.shared.now_tick;
        if !now_tick.is_multiple_of(HOLDINGS_TICKS) {
            return;
        }
        let neighbours = self.neighbours();
        let Shared {
            eviction,
            peers,
            config,
            ..
        } = &mut self.shared;
        let kept_ticks = u64::from(config.election_ticks_max);
        eviction
            .holdings
            .retain(|_, (tick, _)| *tick + kept_ticks >= now_tick);
        eviction
            .told_holdings
            .retain(|node, _| neighbours.contains(node));
        let sizes = |group: &Group| {
            (
                group.id,
                group.executor.logical_bytes(),
                eviction.evictable_bytes(group),
            )
        };
        let own: Vec<Holding> = self.groups.iter().map(sizes).collect();
        for node in neighbours {
            let unshared = (self.groups.iter().zip(&own))
                .filter(|(group, (_, bytes, _))| *bytes > 0 && !group.has_replica_on(node));
            let holdings: Vec<Holding> = unshared.map(|(_, holding)| *holding).collect();
            let (told_tick, told) = eviction.told_holdings.entry(node).or_default();
            let is_due =
                !holdings.is_empty() && now_tick >= *told_tick + kept_ticks / HOLDINGS_REPEATS;
            if is_due || holdings != *told {
                peers.send_hint(node, Hint::Holdings(holdings.clone()));
                (*told_tick, *told) = (now_tick, holdings);
            }
        }
    }

    /// The other nodes with a replica of a group here. A new replica knows its group's members only from the
    /// shard manager until it has a snapshot, while its primary already evicts for it.
    pub(super) fn neighbours(&self) -> BTreeSet<NodeId> {
        let mut nodes = BTreeSet::new();
        for group in &self.groups {
            nodes.extend(group.raft.membership().nodes.values());
            let known = self.shared.topology.shards.get(&group.id);
            nodes.extend(known.iter().flat_map(|shard| shard.replicas.values()));
        }
        nodes.remove(&self.shared.config.node);
        nodes
    }
}

//! Chooses the keys that a primary evicts.
//!
//! A random sample over all shards that share the full node estimates how cold its coldest keys are, and how
//! many of them this shard has. A *hand* then circles the shard's keys, as in the CLOCK algorithm, and evicts
//! those that are at least as cold. So a shard with only hot keys loses none, whichever shard is written.
//!
//! Keys are compared only with others of the same [`Ranking`]. Each ranking loses the same share of its keys.

use kvorum_base::Prng;
use kvorum_front::ReplyTo;
use kvorum_front::policy::Ranking;
use kvorum_kv::{Keyspace, Resident, WARM_KEYS_MAX};
use kvorum_shard::Summary;

use super::Evictor;
use super::pressure::Load;
use crate::config::command_bytes_max;
use crate::env::Env;
use crate::eviction::Eviction;
use crate::eviction::usage::Use;
use crate::format::eviction::Victims;
use crate::limits::{
    COLD_PER_MILLE, EVICTION_CHECKS_PER_TURN, EVICTION_PLAN_TICKS, EVICTION_SAMPLES,
    EVICTION_STALL_TICKS, VICTIMS_BYTES_MAX,
};
use crate::replica::executor::Executor;
use crate::replica::requests::batch::Batches;
use crate::shared::Shared;

const RANKINGS: usize = Ranking::Ttl as usize + 1;

/// An eviction plan, estimated from a sample of keys: which keys are cold enough, and this shard's share.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Plan {
    made_tick: u64,
    until_tick: u64,
    /// For each ranking (LRU, LFU, TTL, random), the minimum coldness at which a key is evicted.
    thresholds: [u64; RANKINGS],
    /// The fraction, in thousandths, of the full node's eviction candidates that are in this shard.
    per_mille: u64,
}

/// The shards on a full node, among which a primary looks for the coldest keys.
pub(crate) struct Candidates<'a> {
    /// Each shard, with true for the one that this primary leads.
    pub(crate) shards: Vec<(&'a Summary, bool)>,
    /// The evictable bytes of this primary's own shard.
    pub(crate) own_bytes: u64,
    /// True if eviction has stalled, so this primary does not count on other shards to evict their share.
    pub(crate) is_alone: bool,
}

impl Plan {
    pub(crate) fn new(
        candidates: &Candidates<'_>,
        load: Load,
        eviction: &Eviction,
        seed: u64,
        now_tick: u64,
    ) -> Self {
        let mut plan = Self {
            made_tick: now_tick,
            until_tick: now_tick + EVICTION_PLAN_TICKS,
            ..Plan::default()
        };
        let keys = (candidates.shards.iter())
            .map(|(state, _)| eviction.evictable_keys(state).max(state.stored_len() / 8));
        let spacing = (keys.sum::<u64>() / EVICTION_SAMPLES).max(1);
        let (mut prng, mut samples) =
            (Prng::new(seed ^ now_tick), [const { Vec::new() }; RANKINGS]);
        for (state, is_own) in &candidates.shards {
            for key in state.sample_visible(spacing, &mut prng) {
                if let Some((ranking, coldness)) = plan.coldness(key, eviction, now_tick) {
                    samples[ranking as usize].push((coldness, *is_own));
                }
            }
        }
        let cold_per_mille =
            (1000 * load.wanted_bytes() / load.evictable).clamp(COLD_PER_MILLE, 1000) as usize;
        let (mut cold, mut own_cold) = (0, 0);
        for (sample, threshold) in samples.iter_mut().zip(&mut plan.thresholds) {
            sample.sort_unstable();
            let coldest = &sample[sample.len() * (1000 - cold_per_mille) / 1000..];
            *threshold = coldest.first().map_or(0, |(coldness, _)| *coldness);
            cold += coldest.len() as u64;
            own_cold += coldest.iter().filter(|(_, is_own)| *is_own).count() as u64;
        }
        let own_bytes = (load.evictable_here * own_cold)
            .checked_div(cold)
            .filter(|_| !candidates.is_alone)
            .unwrap_or(candidates.own_bytes);
        plan.per_mille = (1000 * own_bytes).div_ceil(load.evictable);
        plan
    }

    /// Returns a key's eviction ranking (such as LRU) and how cold it was by that ranking when this plan was
    /// made; `None` if its policy forbids eviction.
    #[inline]
    fn coldness(
        &self,
        key: Resident<'_>,
        eviction: &Eviction,
        now_tick: u64,
    ) -> Option<(Ranking, u64)> {
        const CHANCE_BITS: u32 = 16;
        let (ranking, hash) = (eviction.ranking_of(key)?, key.position.key_hash());
        let then = |known: Use| Use {
            idle_ticks: known
                .idle_ticks
                .saturating_sub((now_tick - self.made_tick) as u32),
            ..known
        };
        let known = eviction.usage()?.of(hash).map_or(Use::NONE, then);
        let coldness = match ranking {
            Ranking::Lru => known.staleness(),
            Ranking::Lfu => {
                u64::from(u8::MAX - known.count) << u32::BITS | u64::from(known.idle_ticks)
            }
            Ranking::Ttl => (u64::MAX >> CHANCE_BITS).saturating_sub(key.expiry()?.get()),
            Ranking::Random => 0,
        };
        let chance = (hash ^ self.made_tick).wrapping_mul(0x9e37_79b9_7f4a_7c15)
            >> (u64::BITS - CHANCE_BITS);
        Some((ranking, coldness << CHANCE_BITS | chance))
    }
}

impl Evictor {
    /// Scans keys from the CLOCK hand on, until the victims total `wanted` bytes or their names `names_max`
    /// bytes. Returns the victims and their total size.
    fn choose<'a>(
        &mut self,
        keyspace: &'a Keyspace,
        eviction: &Eviction,
        now_tick: u64,
        wanted: u64,
        names_max: usize,
    ) -> (Victims<'a>, u64) {
        /// The bytes that encoding a key to evict adds to its name: the name's length and a version number.
        const NUMBERS_BYTES: usize = 13;
        let mut victims = Victims {
            catalog_version: eviction.catalog_version(),
            keys: Vec::new(),
        };
        let (mut bytes, mut names_bytes) = (0, 0);
        let (mut around, mut some) = (
            keyspace.table().residents_from(self.hand),
            Vec::with_capacity(WARM_KEYS_MAX),
        );
        for _ in 0..EVICTION_CHECKS_PER_TURN / WARM_KEYS_MAX {
            some.extend(around.by_ref().take(WARM_KEYS_MAX));
            if some.is_empty() {
                // The scan found no more keys that are cold enough. Stop until a new plan is made at the next
                // tick.
                (self.plan.per_mille, self.plan.until_tick) = (0, now_tick + 1);
                break;
            }
            std::hint::black_box(some.iter().fold(0, |sum, key| sum ^ key.database()));
            eviction
                .usage()
                .iter()
                .for_each(|usage| usage.warm(some.iter().map(|key| key.position.key_hash())));
            for key in some.drain(..) {
                self.hand = key.position;
                if bytes >= wanted || names_bytes >= names_max {
                    return (victims, bytes);
                }
                if let Some((ranking, coldness)) = self.plan.coldness(key, eviction, now_tick)
                    && coldness >= self.plan.thresholds[ranking as usize]
                    && keyspace.served().contains(key.position.slot())
                    && keyspace.loans().lock_on(key.name()).is_none()
                {
                    victims.keys.push((key.name(), key.version()));
                    bytes += keyspace.memory_of(key);
                    names_bytes += key.name().len() + NUMBERS_BYTES;
                }
            }
        }
        (victims, bytes)
    }

    pub(crate) fn needs_plan(&self, now_tick: u64) -> bool {
        now_tick >= self.plan.until_tick
    }

    /// Returns whether a node is over its memory limit and its usage has not fallen for
    /// `EVICTION_STALL_TICKS`. This happens if each primary's own LRU/LFU statistics say that another should
    /// evict.
    pub(crate) fn is_stalled(&self, now_tick: u64) -> bool {
        (self.stall).is_some_and(|(_, tick)| now_tick >= tick + EVICTION_STALL_TICKS)
    }

    /// Chooses this primary's share of the keys to evict for a full node, and adds them to the open batch.
    pub(crate) fn evict(
        &mut self,
        plan: Option<Plan>,
        load: Load,
        executor: &mut Executor,
        batches: &mut Batches,
        env: &Env,
        shared: &mut Shared,
    ) {
        let (now_tick, eviction, out) = (env.now_tick, &shared.eviction, &mut shared.out);
        self.plan = plan.unwrap_or(self.plan);
        let Some((shard, _)) = executor.here() else {
            return;
        };
        if load.used >= load.limit && self.stall.is_none_or(|(least, _)| load.used < least) {
            self.stall = Some((load.used, now_tick));
        }
        self.chosen.retain(|(batch, _)| *batch > batches.resolved());
        let (share, chosen) = (
            (load.wanted_bytes() * self.plan.per_mille).div_ceil(1000),
            self.chosen.iter().map(|(_, bytes)| bytes).sum::<u64>(),
        );
        if share <= chosen + chosen / 4 {
            return;
        }
        let wanted = share - chosen;
        let names_max = VICTIMS_BYTES_MAX.min(command_bytes_max(&env.config) / 2);
        let (victims, bytes) = self.choose(shard.keyspace(), eviction, now_tick, wanted, names_max);
        out.more_to_do |= bytes < wanted && self.plan.per_mille > 0 && self.stall.is_some();
        if bytes > 0 {
            let batch = batches.push(ReplyTo::nobody(), now_tick, |entry| victims.put(entry));
            self.chosen.push_back((batch, bytes));
        }
    }
}

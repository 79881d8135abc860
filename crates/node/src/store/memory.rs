//! The memory of a node: reports its usage, finds the full nodes, and has primaries evict for them.
//!
//! A cache is always full, so evictable keys count as free memory for slot moves and health checks.

use kvorum_base::{NodeId, Prng, SlotSet};
use kvorum_shard::Summary;

use super::holdings::Holdings;
use super::replicas::Replicas;
use crate::bugs;
use crate::env::Env;
use crate::eviction::Eviction;
use crate::eviction::backlog::Backlogs;
use crate::eviction::usage::Use;
use crate::format::eviction::Hint;
use crate::limits::{LOWERED_LIMIT_TICKS, LOWERING_TICKS, WEIGHING_TICKS};
use crate::peers::Peers;
use crate::replica::Replica;
use crate::replica::leader::eviction::pressure::Load;
use crate::replica::leader::eviction::victims::{Candidates, Plan};
use crate::shared::Shared;

#[derive(Default, Debug)]
pub(crate) struct Memory {
    seed: u64,
    holdings: Holdings,
    /// A temporarily lowered memory limit, set when the process was nearly out of memory, and its tick.
    lowered_limit: Option<(u64, u64)>,
}

impl Memory {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            seed,
            ..Self::default()
        }
    }

    pub(super) fn receive_hint(
        &mut self,
        from: NodeId,
        hint: Hint,
        groups: &mut Replicas,
        env: &Env,
        shared: &mut Shared,
    ) {
        let (eviction, now_tick) = (&mut shared.eviction, env.now_tick);
        match hint {
            Hint::KeysRead(hashes) => eviction.touch(&hashes, 0),
            Hint::Holdings(all) => self.holdings.receive(from, all, now_tick),
            Hint::ExpiryBacklog(group) => shared.backlogs.note(from, group, now_tick),
            Hint::Headroom(bytes) => shared.headrooms.receive(from, bytes, now_tick),
            Hint::UsageWanted(id) => {
                if eviction.is_on()
                    && let Some(group) = groups.by_id_mut(id)
                {
                    let slots = SlotSet::clone(group.served());
                    group.evictor.send_usage(from, slots);
                }
            }
            Hint::Usage(id, cells) => {
                if let Some(usage) = eviction.usage_mut() {
                    for &(hash, idle_ticks, count) in &cells {
                        usage.learn(hash, Use { idle_ticks, count });
                    }
                }
                if let Some(group) = groups.by_id_mut(id) {
                    group.evictor.receive_usage(&cells, eviction, now_tick);
                }
            }
        }
    }

    pub(super) fn tick(&mut self, groups: &mut Replicas, env: &Env, shared: &mut Shared) {
        let (peers, eviction, now_tick) = (&mut shared.peers, &mut shared.eviction, env.now_tick);
        self.report_memory(groups, env, eviction, peers);
        (shared.headrooms).tick(groups.memory_bytes(&env.config), env, peers);
        shared.backlogs.forget_old(now_tick);
        report_backlogs(groups, env, peers);
        let keys = groups.summaries().map(Summary::stored_len).sum();
        let Some(usage) = eviction.usage_mut() else {
            return;
        };
        usage.tick(keys);
        for group in groups.iter_mut() {
            (group.evictor).report_reads(&group.raft, peers);
            if (now_tick + group.id.0).is_multiple_of(WEIGHING_TICKS) {
                let prng = &mut Prng::new(self.seed ^ now_tick);
                (group.evictor).weigh(group.executor.summary(), eviction, prng);
            }
        }
        self.holdings.report(groups, env, eviction, peers);
        for group in groups.iter_mut() {
            let (raft, executor) = (&group.raft, &group.executor);
            (group.evictor).tick_transfers(raft, executor, env, peers, eviction);
        }
    }

    /// Reports this node's memory usage and limit to the other nodes. Evictable keys count as free memory.
    ///
    /// A process that is nearly out of memory reports itself as full. It also lowers its limit by an eighth
    /// of its evictable bytes, repeatedly until the shortage ends.
    fn report_memory(
        &mut self,
        groups: &Replicas,
        env: &Env,
        eviction: &Eviction,
        peers: &mut Peers,
    ) {
        let used = groups.memory_bytes(&env.config);
        let evictable = groups.evictable_bytes(eviction);
        let (lowered, now_tick) = (&mut self.lowered_limit, env.now_tick);
        lowered.take_if(|(_, tick)| evictable == 0 || now_tick >= *tick + LOWERED_LIMIT_TICKS);
        if env.is_memory_exhausted
            && evictable > 0
            && lowered.is_none_or(|(_, tick)| now_tick >= tick + LOWERING_TICKS)
        {
            *lowered = Some((used - evictable / 8, now_tick));
        }
        let limit = (env.config.memory_bytes_max)
            .map(|given| lowered.map_or(given, |(lower, _)| lower.min(given)));
        peers.set_memory_limit(limit);
        let least = limit.filter(|_| env.is_memory_exhausted).unwrap_or(0);
        peers.set_memory_used((used - evictable).max(least));
        // Estimate a silent node's memory use. If it died while full, its last report would block writes.
        for &node in env.config.members.keys() {
            if !env.is_in_contact(node, peers) {
                let hosted = (groups.iter()).filter(|group| group.raft.has_replica_on(node));
                let lasting = hosted
                    .map(|group| group.executor.memory_bytes() - group.evictable_bytes(eviction));
                peers.assume_memory(node, lasting.sum(), env.memory_limit_at_restart(node));
            }
        }
    }

    /// Makes each local primary evict its share of keys for nodes that are near their memory limit.
    pub(crate) fn make_room(&self, groups: &mut Replicas, env: &Env, shared: &mut Shared) {
        for (at, node, load) in self.measure_room(groups, env, shared) {
            if !counts_expired(node, groups, &shared.backlogs, env.now_tick) {
                self.evict(at, node, load, groups, env, shared);
            }
        }
    }

    /// Updates what each primary knows of free memory. Returns the primaries that should evict keys, as
    /// indexes into `groups`, each with the node that is full and its memory use.
    pub(crate) fn measure_room(
        &self,
        groups: &mut Replicas,
        env: &Env,
        shared: &mut Shared,
    ) -> Vec<(usize, NodeId, Load)> {
        for group in with_backlog(groups, env.now_tick) {
            for node in group.raft.membership().nodes.values() {
                shared.backlogs.note(*node, group.id, env.now_tick);
            }
        }
        let mut full = Vec::new();
        if !shared.eviction.is_on() || !shared.log.is_started() {
            return full;
        }
        let loads = (self.holdings).loads(groups, env, &shared.eviction, &shared.peers);
        for (at, group) in groups.iter_mut().enumerate() {
            let measured =
                (group.evictor).measure(&loads, &group.raft, &group.executor, &shared.peers);
            full.extend(measured.map(|(node, load)| (at, node, load)));
        }
        full
    }

    /// Makes the leader `groups[at]` propose its share of the key evictions for `node`, whose memory is full.
    fn evict(
        &self,
        at: usize,
        node: NodeId,
        load: Load,
        groups: &mut Replicas,
        env: &Env,
        shared: &mut Shared,
    ) {
        let (own, now_tick, eviction) = (&groups[at], env.now_tick, &shared.eviction);
        let own_bytes = own.evictable_bytes(eviction);
        if own.executor.is_away() || !shared.log.writable() || own_bytes == 0 {
            return;
        }
        let plan = own.evictor.needs_plan(now_tick).then(|| {
            let mut is_alone = own.evictor.is_stalled(now_tick);
            is_alone &= !env.config.planted.has(bugs::STALLED_EVICTION_WAITS);
            let shares = |group: &&Replica| {
                group.id == own.id
                    || !is_alone
                        && group.raft.has_replica_on(node)
                        && group.raft.primary().is_some()
            };
            let shards = (groups.shards().filter(shares))
                .filter_map(|group| Some((group.summary()?, group.id == own.id)));
            let candidates = Candidates {
                shards: shards.collect(),
                own_bytes,
                is_alone,
            };
            Plan::new(&candidates, load, eviction, self.seed, now_tick)
        });
        let group = &mut groups[at];
        let (executor, batches) = (&mut group.executor, &mut group.requests.batches);
        (group.evictor).evict(plan, load, executor, batches, env, shared);
    }
}

fn with_backlog(groups: &Replicas, now_tick: u64) -> impl Iterator<Item = &Replica> {
    (groups.iter()).filter(move |group| group.executor.has_expiry_backlog(now_tick))
}

fn report_backlogs(groups: &Replicas, env: &Env, peers: &mut Peers) {
    let mut neighbours = None;
    for group in with_backlog(groups, env.now_tick) {
        for &node in &*neighbours.get_or_insert_with(|| groups.neighbours(env)) {
            peers.send_hint(node, Hint::ExpiryBacklog(group.id));
        }
    }
}

/// Returns whether `node`'s memory usage includes expired keys that await removal. If a group also has a
/// replica on this node, the local replica's state overrides what `node` reported.
fn counts_expired(node: NodeId, groups: &Replicas, backlogs: &Backlogs, now_tick: u64) -> bool {
    backlogs.on(node).any(|id| {
        let here = groups.by_id(id).filter(|group| group.executor.has_state());
        here.is_none_or(|group| group.executor.has_expiry_backlog(now_tick))
    })
}

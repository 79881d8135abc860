//! Eviction under `maxmemory`: the primary chooses the victims, and replicates that choice through the log.
//!
//! A primary adds the names and versions of victims to its open batch, so eviction needs no commit of its
//! own. Apply removes those that are unchanged and not locked. Nothing else here is replicated.
//!
//! - [`crate::eviction`]: policies and the use of keys; [`usage_transfer`]: how a node learns of earlier
//!   uses;
//! - [`pressure`]: how full the nodes are, and when writes wait; [`victims`]: which keys to evict;
//! - [`idle`]: idle times while no policy evicts.
//!
//! Every replica sees the writes. A replica that serves reads reports them to the others once a tick, so keys
//! that are read at a follower are not evicted, and a new primary does not evict blindly.

mod idle;
pub(crate) mod pressure;
mod usage_transfer;
pub(crate) mod victims;

use std::collections::VecDeque;

use kvorum_base::{Prng, Term};
use kvorum_front::Front;
use kvorum_kv::{KeyHash, Keyspace, NO_LFU, Position};
use kvorum_raft::Raft;
use kvorum_shard::Summary;

use crate::clients::ReadyRead;
use crate::env::Env;
use crate::eviction::Eviction;
use crate::format::eviction::Hint;
use crate::limits::{EVICTION_SAMPLES, REPORTED_READS_PER_TICK};
use crate::peers::Peers;
use crate::replica::consensus::Consensus;
use crate::replica::executor::Executor;
use crate::replica::requests::batch::BatchNumber;

const LFU_SELECTED: &str = "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that \
    when switching between policies at runtime LRU and LFU data will take some time to adjust.";

/// `OBJECT FREQ` adds this to a key's access count, so that a new key reports 5, as in Redis.
const FREQUENCY_OFFSET: u8 = 4;

#[derive(Default, Debug)]
pub(crate) struct Evictor {
    unreported_reads: Vec<KeyHash>,
    idle_times: idle::IdleTimes,
    transfers: usage_transfer::UsageTransfers,
    /// The mean size of the evictable keys; `None` unless the shard also has non-evictable keys.
    mean_bytes: Option<u64>,
    /// While the group's fullest node is over its limit: its lowest memory use so far, and when it was seen.
    stall: Option<(u64, u64)>,
    /// The memory use of the group's fullest node. Set on a primary while eviction can free memory.
    room: Option<pressure::Room>,
    /// The term in which this replica, as primary, last measured the free memory of the group's nodes.
    measured_term: Term,
    plan: victims::Plan,
    /// The CLOCK hand: the position at which the search for victims resumes.
    hand: Position,
    /// The bytes of the keys chosen for eviction, for each batch of commands that is not applied yet.
    chosen: VecDeque<(BatchNumber, u64)>,
}

impl Evictor {
    pub(crate) fn reply_usage(
        &self,
        keyspace: &Keyspace,
        read: ReadyRead<'_>,
        front: &mut Front,
        env: &Env,
        eviction: &Eviction,
    ) {
        let name = read.args.get(2);
        let at = keyspace.locate(name);
        let is_lfu = eviction.is_lfu(name);
        let known = (eviction.usage())
            .map(|usage| usage.of(at.position().key_hash()).unwrap_or(usage.unused()));
        front.answer(read.to, |replies| {
            match (known, kvorum_kv::queries_frequency(read.spec)) {
                _ if keyspace.found(at).is_none() => replies.null(),
                (Some(known), true) if is_lfu => {
                    replies.integer(known.count.saturating_add(FREQUENCY_OFFSET).into());
                }
                (_, true) => replies.error(NO_LFU),
                (Some(_), false) if is_lfu => replies.error(LFU_SELECTED),
                (_, false) => {
                    let estimate = || {
                        self.idle_times
                            .idle_ticks(at.position().key_hash(), env.now_tick)
                    };
                    let ticks = known.map_or_else(estimate, |known| known.idle_ticks);
                    replies.integer(i64::from(ticks) * env.config.tick_ms as i64 / 1000);
                }
            }
        });
    }

    /// Estimates the shard's evictable bytes. Returns 0 exactly if the eviction policies allow no victim.
    pub(crate) fn evictable_bytes(&self, state: &Summary, eviction: &Eviction) -> u64 {
        let keys @ 1.. = eviction.evictable_keys(state) else {
            return 0;
        };
        let (bytes, all) = (state.memory_bytes(), state.stored_len());
        let mean = self
            .mean_bytes
            .filter(|_| keys < all)
            .unwrap_or(bytes.div_ceil(all));
        keys.saturating_mul(mean).min(bytes)
    }

    /// Samples the mean size of the evictable keys, if the shard also has non-evictable keys. The mean of all
    /// keys would mislead, since a few non-evictable queues may hold most of the bytes.
    pub(crate) fn weigh(&mut self, state: Option<&Summary>, eviction: &Eviction, prng: &mut Prng) {
        self.mean_bytes = None;
        let Some(state) = state else { return };
        let keys = eviction.evictable_keys(state);
        if keys == 0 || keys == state.stored_len() {
            return;
        }
        let mut sample = state.sample_visible(state.stored_len().div_ceil(EVICTION_SAMPLES), prng);
        sample.retain(|key| eviction.ranking_of(*key).is_some());
        let bytes: u64 = sample.iter().map(|key| state.memory_of(*key)).sum();
        self.mean_bytes = bytes.checked_div(sample.len() as u64);
    }

    /// Sends the other replicas the hashes of the keys read here in this tick, for their LRU/LFU statistics.
    pub(crate) fn report_reads(&mut self, raft: &Raft, peers: &mut Peers) {
        let reads = std::mem::take(&mut self.unreported_reads);
        if !reads.is_empty() {
            for node in raft.membership().nodes.values() {
                peers.send_hint(*node, Hint::KeysRead(reads.clone()));
            }
        }
    }

    /// Adds the keys used since the last call to the LRU/LFU statistics. Reads count only if `counts_reads`.
    #[inline]
    pub(crate) fn count_uses(
        &mut self,
        counts_reads: bool,
        raft: &Consensus,
        executor: &mut Executor,
        env: &Env,
        peers: &mut Peers,
        eviction: &mut Eviction,
    ) {
        let [reads, writes] = executor.here().map_or_else(Default::default, |(shard, _)| {
            shard.keyspace_mut().effects_mut().list_uses();
            shard.keyspace_mut().effects_mut().take_uses()
        });
        let Some(state) = executor.summary() else {
            return;
        };
        if !eviction.is_on() {
            let times = &mut self.idle_times;
            times.follow_slots(state.served(), env.now_tick);
            times.touch(&writes, env.now_tick);
            if let Some(keyspace) = state.keys() {
                times.collect(keyspace.table(), env.now_tick);
            }
            let told = times.note_reads(if counts_reads { &reads } else { &[] }, env.now_tick);
            for part in told.chunks(REPORTED_READS_PER_TICK) {
                for node in raft.membership().nodes.values() {
                    peers.send_hint(*node, Hint::Usage(raft.group(), part.to_vec()));
                }
            }
            return;
        }
        // Under a policy nothing keeps these times current, so they would be too long once it is removed.
        self.idle_times = idle::IdleTimes::default();
        // A follower that is catching up applies old writes, so backdate these key accesses by its lag.
        let now = match raft.is_leader() {
            true => 0,
            false => env.clocks.wall().get(),
        };
        let ago_ms = now.saturating_sub(state.clock().get() + env.config.clock_skew_ms_max / 10);
        eviction.touch(
            &writes,
            (ago_ms / env.config.tick_ms).min(i32::MAX as u64) as u32,
        );
        if counts_reads {
            eviction.touch(&reads, 0);
            let untold = &mut self.unreported_reads;
            untold.extend(reads.iter().take(REPORTED_READS_PER_TICK - untold.len()));
        }
    }
}

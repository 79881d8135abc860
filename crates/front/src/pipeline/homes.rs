//! Chooses the *home* of a burst over shards outside an epoch: the shard that runs it and borrows its keys.
//!
//! A key that the clients of one front end share is likely to be in the bursts of the others too. At a home
//! of its own each burst would wait for the loans of all the others. So such bursts go to the lowest shard,
//! whose requests share their loans. A [lone write](super::lone) goes to the lowest of its own shards, and so
//! depends on no further one.

use std::cmp::Reverse;

use kvorum_base::crc::crc32c;

use super::queue::Member;
use super::queues::QueueId;
use super::shard_of;
use crate::backend::local::Groups;
use crate::context::Context;
use crate::limits::{
    CONTENDED_SCRIPTS_SEEN, CONTENDED_SHARE_DIVISOR, CONTENDED_TICKS, HOT_SHARE_DIVISOR,
};

#[derive(Default, Debug)]
pub(super) struct Contention {
    /// The CRC of each recently used key, with the client that used it. The list spans several batches, since
    /// a single batch may be too small to show that clients contend for keys.
    recent: Vec<(u32, QueueId)>,
    /// The number of scripts and transactions that have used these keys.
    recent_count: usize,
    until_tick: u64,
    /// While clients compete for keys, all front ends run their batches at one shard. This is some key of
    /// that shard, and serves as its address, since batches are routed by key.
    home: Option<Vec<u8>>,
}

impl Contention {
    /// Records the keys of `count` scripts or transactions, each with its client.
    pub(super) fn note<'a>(
        &mut self,
        keys: impl Iterator<Item = (&'a [u8], QueueId)>,
        count: usize,
        cx: &Context,
    ) {
        let recent = &mut self.recent;
        if self.recent_count >= CONTENDED_SCRIPTS_SEEN {
            recent.clear();
            self.recent_count = 0;
        }
        self.recent_count += count;
        recent.extend(keys.map(|(name, id)| (crc32c(name), id)));
        recent.sort();
        recent.dedup();
        let repeats = recent.windows(2).filter(|two| two[0].0 == two[1].0).count();
        if repeats * CONTENDED_SHARE_DIVISOR > self.recent_count {
            self.until_tick = cx.env.now_tick + CONTENDED_TICKS;
        }
    }

    pub(super) fn is_high(&self, cx: &Context) -> bool {
        cx.env.now_tick < self.until_tick
    }

    /// If several clients use the same keys, returns a key by which to route a batch with these `keys` to the
    /// one shard where all front ends run such batches.
    pub(super) fn common_home<'a>(
        &mut self,
        mut keys: impl Iterator<Item = &'a [u8]>,
        cx: &Context,
    ) -> Option<&[u8]> {
        let remote = &cx.dispatcher.remote;
        if !self.is_high(cx) || remote.has_far_node() {
            return None;
        }
        let common = remote.group_of(remote.slot_of_first_group()?);
        let is_there = |name: &&[u8]| remote.group_of(cx.env.ranges.slot_of(name)) == common;
        if let Some(name) = keys.find(is_there) {
            self.home = Some(name.to_vec());
        }
        self.home.as_deref().filter(is_there)
    }
}

/// Returns a key of the lowest-numbered shard that has any of these.
pub(super) fn lowest_home<'a>(
    keys: impl Iterator<Item = &'a [u8]>,
    cx: &Context,
    groups: &dyn Groups,
) -> Option<&'a [u8]> {
    keys.min_by_key(|name| shard_of(cx, name, groups))
}

/// Returns a key whose shard should coordinate a multi-shard batch. It picks a key in the most used slot,
/// since the coordinator need not lock its own keys. Failing that, it prefers a slot that this node leads.
pub(super) fn own_home<'a>(
    members: impl Iterator<Item = &'a Member>,
    cx: &Context,
    groups: &dyn Groups,
) -> &'a [u8] {
    let keys = members.map(Member::first_key).enumerate();
    let mut keys: Vec<_> = keys
        .map(|(at, name)| (cx.env.ranges.slot_of(name), at, name))
        .collect();
    keys.sort_by_key(|(slot, ..)| *slot);
    let by_slot = keys.chunk_by(|one, other| one.0 == other.0);
    let best = by_slot.max_by_key(|uses| {
        let (slot, at, _) = uses[0];
        (
            uses.len().max(keys.len() / HOT_SHARE_DIVISOR),
            groups.leads(slot),
            Reverse(at),
        )
    });
    best.expect("a burst has members")[0].2
}

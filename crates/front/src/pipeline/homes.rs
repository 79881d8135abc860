//! Chooses the *home* of a burst over shards: the shard that runs it and borrows its keys.
//!
//! A key that the clients of one front end share is likely to be in the bursts of the others too. At a home
//! of its own each burst would wait for the loans of all the others. So such bursts, and those for an epoch,
//! go to a [`CommonHome`]. A [lone write](super::lone) goes to the lowest of its own shards, and so depends
//! on no further one.

use std::cmp::Reverse;

use kvorum_base::Slot;
use kvorum_base::crc::crc32c;

use super::queue::Member;
use super::queues::QueueId;
use super::shard_of;
use crate::backend::local::Groups;
use crate::context::Context;
use crate::limits::{
    COMMON_HOME_TICKS, CONTENDED_SCRIPTS_SEEN, CONTENDED_SHARE_DIVISOR, CONTENDED_TICKS,
    HOT_SHARE_DIVISOR,
};

#[derive(Default, Debug)]
pub(super) struct Contention {
    /// The CRC of each recently used key, with the client that used it. The list spans several batches, since
    /// a single batch may be too small to show that clients contend for keys.
    recent: Vec<(u32, QueueId)>,
    /// The number of scripts and transactions that have used these keys.
    recent_count: usize,
    /// The list that `recent` has replaced.
    earlier: Vec<(u32, QueueId)>,
    until_tick: u64,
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
            self.earlier = std::mem::take(recent);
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

    /// Returns true if clients contend for keys, and another has lately used one of this command's.
    pub(super) fn has_rival(&self, member: &Member, cx: &Context) -> bool {
        let is_shared = |crc: u32| {
            [&self.recent, &self.earlier].into_iter().any(|uses| {
                let from = uses.partition_point(|(other, _)| *other < crc);
                (uses[from..].iter().take_while(|(other, _)| *other == crc))
                    .any(|(_, (conn, _))| *conn != member.request_id.conn)
            })
        };
        self.is_high(cx) && member.keys().map(crc32c).any(is_shared)
    }
}

/// The lowest shard that a front end's bursts have lately used. With evenly spread keys that is the same for
/// all front ends. A shard that no burst needs is no home, so that its troubles stay there.
#[derive(Default, Debug)]
pub(super) struct CommonHome<Address> {
    last: Option<Home<Address>>,
}

#[derive(Debug)]
struct Home<Address> {
    slot: Slot,
    /// The key or other value that routes a burst to `slot`.
    address: Address,
    until_tick: u64,
}

impl<Address> CommonHome<Address> {
    /// Returns the address of the home for a burst whose lowest shard has `slot`, at `address`.
    pub(super) fn choose(&mut self, slot: Slot, address: Address, cx: &Context) -> &Address {
        let (remote, now_tick) = (&cx.dispatcher.remote, cx.env.now_tick);
        let is_lower = |home: &Home<Address>| {
            now_tick < home.until_tick
                && (remote.group_of(home.slot))
                    .is_some_and(|group| remote.group_of(slot).is_none_or(|lowest| group < lowest))
                && (remote.avoided()).is_none_or(|avoided| !avoided.contains(home.slot))
        };
        let home = self.last.take().filter(is_lower);
        let home = home.unwrap_or(Home {
            slot,
            address,
            until_tick: now_tick + COMMON_HOME_TICKS,
        });
        &self.last.insert(home).address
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

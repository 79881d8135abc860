//! The home of a burst over shards that joins no epoch.
//!
//! A key that the clients of one front end share is likely to be in the bursts of the others too. At a home
//! of its own each burst would wait for the loans of all the others. So such bursts go to the home of epochs,
//! whose requests share their loans.

use std::cmp::Reverse;

use kvorum_kv::Rule;

use super::queue::Member;
use super::queues::QueueId;
use crate::backend::local::Groups;
use crate::context::Context;
use crate::limits::{CONTENDED_SHARE_DIVISOR, CONTENDED_TICKS, HOT_SHARE_DIVISOR};

#[derive(Default, Debug)]
pub(super) struct Contention {
    until_tick: u64,
}

impl Contention {
    /// Notes how many keys of a shared burst several clients use. While many are such, returns one that is in
    /// the common home.
    pub(super) fn common_home<'a>(
        &mut self,
        mut keys: Vec<(&'a [u8], QueueId)>,
        cx: &Context,
    ) -> Option<&'a [u8]> {
        keys.sort_unstable();
        keys.dedup();
        let repeats = keys.windows(2).filter(|two| two[0].0 == two[1].0).count();
        if repeats * CONTENDED_SHARE_DIVISOR > keys.len() {
            self.until_tick = cx.env.now_tick + CONTENDED_TICKS;
        }
        let remote = &cx.router.remote;
        let is_near = Rule::Epochs.holds_at(cx.env.level) && !remote.has_far_node();
        if cx.env.now_tick >= self.until_tick || !is_near {
            return None;
        }
        let common = remote.group_of(remote.slot_of_first_group()?);
        keys.into_iter()
            .map(|(name, _)| name)
            .find(|name| remote.group_of(cx.env.ranges.slot_of(name)) == common)
    }
}

/// A key of the most used slot, which is then never locked. If no slot stands out, one that is led here:
/// that saves a link.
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

//! What a queue sends next. Any plan keeps the order; a good one needs few commits.

use kvorum_kv::burst::{Role, only_removes};

use super::queue::{Member, Queue, Shard};
use crate::backend::local::Groups;
use crate::limits::{BURST_COST_MAX, READ_TRIES_MAX, STRETCHES_MAX};
use crate::merge::merge_of;

/// Some shards, each as one bit. Two shards may have the same.
pub(super) type ShardBits = u64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Plan {
    /// The first member as a request of its own, whose first key is in this shard.
    Alone(Shard),
    /// This number of members, which only read.
    Reads(usize),
    /// This number of members, through a log. With their shards, if other clients' members may join them.
    Logged(usize, Option<ShardBits>),
}

/// Some members at the front of a queue.
#[derive(Clone, Copy, Default)]
struct Prefix {
    /// With the messages between them.
    len: usize,
    shards: ShardBits,
    /// How many stretches of members have one shard each. A member over shards counts for many.
    stretches: usize,
    needs_log: bool,
    finds_keys: bool,
}

fn bit(shard: Shard) -> ShardBits {
    match shard {
        Shard::Here(place) => 1 << (place % 32),
        Shard::Elsewhere(run) => 1 << (32 + run.unwrap_or(0) % 31),
    }
}

/// Whether the shards can each do their part of a member.
fn splits(member: &Member) -> bool {
    member.role == Some(Role::Transaction { splits: true }) || merge_of(member.spec).is_some()
}

pub(super) fn next(queue: &Queue, shard_of: &dyn Fn(&[u8]) -> Shard, groups: &dyn Groups) -> Plan {
    let first = &queue.members[0];
    let alone = || Plan::Alone(shard_of(first.first_key()));
    if first.role.is_none() || queue.window == 0 || queue.members.len() == 1 && !splits(first) {
        return alone();
    }
    let (stretch, all) = prefixes(queue, shard_of, groups);
    let may_read = |prefix: Prefix| {
        !prefix.needs_log && (prefix.stretches == 1 || queue.conflicts < READ_TRIES_MAX)
    };
    let prefix = if may_read(all) || all.stretches > STRETCHES_MAX {
        all
    } else {
        stretch
    };
    let spans = prefix.stretches > 1;
    match prefix.len {
        1 if !(splits(first) && (spans || may_read(prefix))) => alone(),
        len if may_read(prefix) => Plan::Reads(len),
        len => Plan::Logged(len, (spans && !prefix.finds_keys).then_some(prefix.shards)),
    }
}

/// The first stretch of a queue, and all that fits into a burst.
fn prefixes(
    queue: &Queue,
    shard_of: &dyn Fn(&[u8]) -> Shard,
    groups: &dyn Groups,
) -> (Prefix, Prefix) {
    let (mut stretch, mut all) = (Prefix::default(), Prefix::default());
    let (mut cost, mut last, mut passes_message, mut has_messages) = (0, None, false, false);
    for (at, member) in queue.members.iter().enumerate().take(queue.window) {
        let Some(role) = member.role else {
            if !member.spec.is_message() {
                break;
            }
            passes_message = true;
            continue;
        };
        cost += member.cost();
        // PUBLISH, transactions and scripts each send their messages at another moment of a burst.
        let reorders = match role {
            Role::Finding => {
                passes_message || has_messages || member.has_messages && all.finds_keys
            }
            _ => member.has_messages && (passes_message || all.finds_keys),
        };
        has_messages |= member.has_messages;
        if cost > BURST_COST_MAX || reorders {
            break;
        }
        let mut shards = member.keys().map(shard_of);
        let (shard, mut spans) = (shards.next().unwrap_or_else(|| shard_of(b"")), false);
        all.shards |= bit(shard);
        for other in shards.filter(|other| *other != shard) {
            (all.shards, spans) = (all.shards | bit(other), true);
        }
        all.len = at + 1;
        all.stretches +=
            usize::from(last.replace(shard) != Some(shard)) + usize::from(spans) * STRETCHES_MAX;
        let removes_nothing = || {
            only_removes(member.spec)
                && queue.conflicts == 0
                && member.keys().all(|name| groups.lacks(name))
        };
        all.needs_log = all.needs_log
            || passes_message
            || spans && !splits(member)
            || role != Role::Read && !removes_nothing();
        all.finds_keys |= role == Role::Finding;
        if all.stretches == 1 {
            stretch = all;
        }
    }
    (stretch, all)
}

//! What a queue sends next. Any plan keeps the order; a good one needs few commits.

use kvorum_kv::burst::{Role, epoch};
use kvorum_kv::{may_be_long, names_all_keys};

use super::queue::{Member, Queue};
use super::shard_of;
use crate::backend::Shard;
use crate::backend::local::Groups;
use crate::bugs;
use crate::context::Context;
use crate::limits::{BURST_COST_MAX, READ_TRIES_MAX, SHARED_KEYS_MAX, STRETCHES_MAX};
use crate::merge::merge_of;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Plan {
    /// Send the first command as a request of its own. Its first key is in this shard.
    Alone(Shard),
    /// Send this many commands, which only read. The flag says whether other clients' reads may join them.
    Reads(usize, bool),
    /// Send this many commands as one batch through a Raft log. With `Some`, other clients may share it.
    Logged(usize, Option<Sharing>),
}

/// The kinds of multi-shard batches (bursts) that several clients can share.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Sharing {
    /// Commands such as SET or MSET that split by shard. All front ends send them to one coordinating shard.
    Epoch,
    /// A batch of the commands and transactions that fit no other variant, from one front end's clients.
    Commands,
    /// A batch of small transactions, and of scripts that have few keys and declare them all. Each
    /// transaction or script may need values from several shards.
    Scripts,
    /// Commands that need a slot which no shard serves just now. They are planned again at the next tick.
    Later,
}

/// Recent history that limits how the next batch of commands is planned.
#[derive(Clone, Copy, Debug)]
pub(super) struct PlanHints {
    /// True unless a batch with several clients' scripts was refused recently.
    pub(super) shares_scripts: bool,
    /// True if all slots had a primary a moment ago, so that one without is likely to get one soon.
    pub(super) was_all_led: bool,
}

/// A summary of the first commands of a queue, as a candidate for one batch.
#[derive(Clone, Copy, Default)]
struct Prefix {
    /// The number of queued commands that the batch spans, counting each PUBLISH, which is sent separately.
    len: usize,
    /// The number of groups of consecutive commands that go to the same shard. A multi-shard command counts
    /// as several groups, and counting stops beyond [`STRETCHES_MAX`].
    stretches: usize,
    needs_log: bool,
    finds_keys: bool,
    has_long_reads: bool,
    /// True if a command needs the values of keys from several shards together.
    needs_values: bool,
}

/// Returns true if each shard can run its part of this command independently.
fn splits(member: &Member) -> bool {
    member.role == Some(Role::Transaction { splits: true }) || merge_of(member.spec).is_some()
}

pub(super) fn next(queue: &Queue, cx: &Context, groups: &dyn Groups, hints: PlanHints) -> Plan {
    let (first, shares_scripts) = (&queue.members[0], hints.shares_scripts);
    let alone = || Plan::Alone(shard_of(cx, first.first_key(), groups));
    let borrows = matches!(first.role, Some(Role::Finding | Role::Transaction { .. }));
    let may_share = || splits(first) || shares_scripts && borrows && first.keys().nth(1).is_some();
    if first.role.is_none() || queue.window == 0 || queue.members.len() == 1 && !may_share() {
        return alone();
    }
    let (stretch, all) = prefixes(queue, cx, groups);
    // After a conflict with a write, retry a multi-shard read a few times before using the Raft log. The
    // conflict may be spurious, since the write may in fact have come before the read.
    let may_read = |prefix: Prefix| {
        !prefix.needs_log && (prefix.stretches == 1 || queue.conflicts <= READ_TRIES_MAX)
    };
    let prefix = if may_read(all) || all.stretches > STRETCHES_MAX {
        all
    } else {
        stretch
    };
    let (spans, is_lone) = (prefix.stretches > 1, prefix.len == 1 && !splits(first));
    if may_read(prefix) && !is_lone {
        return Plan::Reads(prefix.len, !prefix.has_long_reads && !queue.reads_alone);
    }
    let sharing = (spans
        .then(|| sharing_of(queue, prefix, cx, hints))
        .flatten())
    .filter(|sharing| shares_scripts || *sharing != Sharing::Scripts);
    match prefix.len {
        1 if !spans || is_lone && !matches!(sharing, Some(Sharing::Scripts | Sharing::Later)) => {
            alone()
        }
        len => Plan::Logged(len, sharing),
    }
}

/// Decides which kind of multi-client batch these multi-shard commands may join; `None` for no sharing.
fn sharing_of(queue: &Queue, prefix: Prefix, cx: &Context, hints: PlanHints) -> Option<Sharing> {
    let members = || (queue.members.range(..prefix.len)).filter(|member| member.role.is_some());
    let keys = || members().flat_map(Member::keys);
    let (remote, ranges) = (&cx.dispatcher.remote, &cx.env.ranges);
    // If a key's shard has no primary, do not batch this client with others, who would have to wait too. If
    // the primary was only just lost, postpone the commands until an election is over. Sent separately, the
    // commands of many clients on one hot key would block each other for seconds.
    let is_led = |name| remote.group_of(ranges.slot_of(name)).is_some();
    if !remote.are_all_slots_led() && !keys().all(is_led) {
        let may_wait = hints.was_all_led && !cx.env.has_passed(queue.deadline_tick());
        return may_wait.then_some(Sharing::Later);
    }
    let is_small_transaction =
        prefix.len == 1 && queue.members[0].role == Some(Role::Transaction { splits: false });
    if prefix.finds_keys || is_small_transaction {
        let is_modest = keys().nth(SHARED_KEYS_MAX).is_none()
            && members().all(|member| names_all_keys(member.spec, member.args.as_args()));
        return is_modest.then_some(Sharing::Scripts);
    }
    let may_join = |member: &Member| {
        let role = member.role.unwrap_or(Role::Finding);
        epoch::may_join(member.spec, member.args.as_args(), role)
            || cx.env.config.planted.has(bugs::EPOCH_TRIES_WATCH) && !splits(member)
    };
    // Keys that are sharded by range must not join a batch that is merged with those of other front ends
    // (`Epoch`). Such a batch is not counted in the load statistics of key ranges.
    let is_ordered = ranges.ordered() != 0 && keys().any(|name| ranges.is_ordered(name));
    match !prefix.needs_values && !is_ordered && members().all(may_join) {
        true => Some(Sharing::Epoch),
        false => Some(Sharing::Commands),
    }
}

/// Returns two candidates for the next batch, both taken from the front of the queue. The first ends where
/// the commands switch to another shard. The second has as many commands as fit into a batch.
fn prefixes(queue: &Queue, cx: &Context, groups: &dyn Groups) -> (Prefix, Prefix) {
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
        // End the batch before a command whose pub/sub messages could overtake earlier ones. That can happen
        // since PUBLISH, transactions and scripts each publish at a different point while a batch runs.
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
        let mut keys = member.keys();
        let name = keys.next().unwrap_or_default();
        let mut others = keys.peekable();
        if all.stretches <= STRETCHES_MAX || others.peek().is_some() && !splits(member) {
            let shard = shard_of(cx, name, groups);
            let spans = others.any(|name| shard_of(cx, name, groups) != shard);
            all.stretches += usize::from(last.replace(shard) != Some(shard))
                + usize::from(spans) * STRETCHES_MAX;
            all.needs_values |= spans && !splits(member);
        }
        all.len = at + 1;
        all.needs_log = all.needs_log || passes_message || all.needs_values || role != Role::Read;
        all.finds_keys |= role == Role::Finding;
        all.has_long_reads |= role == Role::Read && may_be_long(member.spec, member.args.as_args());
        if all.stretches == 1 {
            stretch = all;
        }
    }
    (stretch, all)
}

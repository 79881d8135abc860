//! What a queue sends next. Any plan keeps the order; a good one needs few commits.

use kvorum_kv::burst::{Role, epoch};
use kvorum_kv::spec::Group;
use kvorum_kv::{Poll, may_be_long, names_all_keys};

use super::batches::{Batched, StoppedKeys};
use super::homes::Contention;
use super::queue::{Member, Queue, text_bytes};
use super::shard_of;
use crate::backend::Shard;
use crate::backend::local::Groups;
use crate::bugs;
use crate::context::Context;
use crate::env::Seat;
use crate::limits::{
    AVOIDED_WAIT_TICKS, BURST_COST_MAX, MEMBER_TEXT_BYTES_MAX, READ_TRIES_MAX, SHARED_KEYS_MAX,
    STRETCHES_MAX, UNLOGGED_READS_MIN,
};
use crate::merge::merge_of;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Plan {
    /// Send the first command as a request of its own. Its first key is in this shard.
    Alone(Shard),
    /// Send this many commands, which only read. The flag says whether other clients' reads may join them.
    Reads(usize, bool),
    /// Read this many commands at the shard's replica in this process.
    ReadRun(usize, Shard),
    /// Send this many commands as a run of the shard's next batch.
    Run(usize, Shard),
    /// Send this many commands as one burst through a Raft log. With `Some`, other clients may share it.
    Logged(usize, Option<Sharing>),
    /// Add this many commands of one shard to a shared burst, since such bursts keep their key locked.
    Join(usize, Sharing),
}

/// The kinds of multi-shard batches (bursts) that several clients can share.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Sharing {
    /// Commands such as SET or MSET that split by shard. All front ends send them to one coordinating shard.
    Epoch,
    /// A batch of the commands and transactions that fit no other variant, from one front end's clients.
    Commands,
    /// A batch of small transactions, and of scripts that have few keys and probably declare all. Each
    /// transaction or script may need values from several shards.
    Scripts,
    /// Commands that need a slot which no shard serves just now, or an avoided one. They are planned again
    /// at the next tick.
    Later,
}

/// Recent history that limits how the next batch of commands is planned.
#[derive(Clone, Copy, Debug)]
pub(super) struct PlanHints {
    pub(super) batched: Batched,
    /// A shard whose replica in this process is known to serve reads.
    pub(super) readable: Option<Shard>,
    /// True unless a read in a read batch has recently been too long for it.
    pub(super) batches_long_reads: bool,
    /// True unless a batch with several clients' scripts was refused recently.
    pub(super) shares_scripts: bool,
    /// True if all slots had a primary a moment ago, so that one without is likely to get one soon.
    pub(super) was_all_led: bool,
    /// The kinds of shared bursts that commands over several shards have lately needed.
    pub(super) in_use: [Option<Sharing>; 3],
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
    /// The shard of the first command.
    shard: Option<Shard>,
    /// The number of plain reads before any other command.
    head_reads: usize,
    /// How many of these, from the first on, any current replica can answer.
    replica_reads: usize,
    /// The number of commands up to the last one that is no plain read.
    logged_len: usize,
    has_write: bool,
    /// True if a read is about all keys. It must stay out of the log, where it would see only one shard.
    reads_all_keys: bool,
    /// The total size of the scripts' texts.
    text_bytes: usize,
    /// True if a command cannot be a member of a batch or a read batch.
    needs_request: bool,
}

/// Returns true if each shard can run its part of this command independently.
fn splits(member: &Member) -> bool {
    member.role == Some(Role::Transaction { splits: true }) || merge_of(member.spec).is_some()
}

pub(super) fn next(
    queue: &Queue,
    cx: &Context,
    groups: &dyn Groups,
    hints: PlanHints,
    stopped: &StoppedKeys,
    contention: &Contention,
) -> Plan {
    let (first, shares_scripts) = (&queue.members[0], hints.shares_scripts);
    let alone = || Plan::Alone(shard_of(cx, first.first_key(), groups));
    if first.role.is_none() || queue.window == 0 {
        return alone();
    }
    let (mut stretch, mut all) = prefixes(queue, queue.window, cx, groups);
    if let Some(at) = first_avoided(queue, all, cx) {
        match at.max(stretch.len) {
            0 if queue.waited_ticks(&cx.env) < AVOIDED_WAIT_TICKS => {
                return Plan::Logged(1, Some(Sharing::Later));
            }
            0 => return alone(),
            count => (stretch, all) = prefixes(queue, count, cx, groups),
        }
    }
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
    if !spans
        && stopped.has_any(queue.members.range(..prefix.len).flat_map(Member::keys))
        && let Some(sharing) = burst_to_join(queue, prefix, cx, groups, hints, contention)
    {
        return Plan::Join(prefix.len, sharing);
    }
    if !spans && let Some(plan) = run_of(queue, prefix, cx, groups, hints) {
        return plan;
    }
    // A request of its own would cost the event loop as much as a dozen reads in a flight.
    if cx.env.is_thread()
        && is_lone
        && may_read(prefix)
        && !(prefix.has_long_reads || queue.reads_alone || spans)
    {
        return Plan::Reads(1, true);
    }
    let borrows = matches!(first.role, Some(Role::Finding | Role::Transaction { .. }));
    if queue.members.len() == 1 && !(splits(first) || shares_scripts && borrows) {
        return alone();
    }
    if may_read(prefix) && !is_lone {
        return Plan::Reads(prefix.len, !prefix.has_long_reads && !queue.reads_alone);
    }
    let sharing = spans
        .then(|| sharing_of(queue, prefix, cx, hints, contention))
        .flatten();
    match prefix.len {
        1 if !spans || is_lone && !matches!(sharing, Some(Sharing::Scripts | Sharing::Later)) => {
            alone()
        }
        len => Plan::Logged(len, sharing),
    }
}

/// For commands that would go as a burst over shards, returns the position of the first one that must stay
/// out, because its slot is about to move or its shard is stalled.
#[inline]
fn first_avoided(queue: &Queue, all: Prefix, cx: &Context) -> Option<usize> {
    let avoided =
        (all.stretches > 1 && all.needs_log).then(|| cx.dispatcher.remote.avoided())??;
    let is_avoided = |name| avoided.contains(cx.env.ranges.slot_of(name));
    (queue.members.range(..all.len)).position(|member| member.keys().any(is_avoided))
}

/// Returns the kind of shared burst that commands of one shard should join, if a batch has stopped at their
/// key. Polls, pops and tracking clients keep their own routes.
#[cold]
fn burst_to_join(
    queue: &Queue,
    prefix: Prefix,
    cx: &Context,
    groups: &dyn Groups,
    hints: PlanHints,
    contention: &Contention,
) -> Option<Sharing> {
    let first = &queue.members[0];
    let may_join = prefix.has_write
        && (prefix.len > 1 || is_logged(first, groups))
        && !queue.has_tentative
        && cx.clients.get(first.request_id.conn)?.tracker.is_none()
        && cx.dispatcher.remote.are_all_slots_led();
    let sharing = may_join.then(|| sharing_of(queue, prefix, cx, hints, contention))??;
    hints.in_use.contains(&Some(sharing)).then_some(sharing)
}

/// Returns true if a lone command surely or probably needs a log entry. The primary answers a poll that finds
/// nothing without one, but only if it comes alone.
#[inline]
fn is_logged(member: &Member, groups: &dyn Groups) -> bool {
    let finds_data = |poll: Poll<'_>| {
        member.spec.group != Group::Stream && poll.sources().any(|name| groups.has(name))
    };
    member.spec.is_write()
        && Poll::at_primary(member.spec, member.args.as_args()).is_none_or(finds_data)
}

/// Plans commands of one shard as a run of a batch or of a read batch, if they can be one.
///
/// Every replica runs a logged read. So where a read round is cheap, the reads before the first write go
/// first, and those after the last write follow, each in a flight of their own.
#[inline]
fn run_of(
    queue: &Queue,
    prefix: Prefix,
    cx: &Context,
    groups: &dyn Groups,
    hints: PlanHints,
) -> Option<Plan> {
    let (first, shard) = (&queue.members[0], prefix.shard?);
    let client = cx.clients.get(first.request_id.conn);
    // Shards cannot tell whose change a member is, which a client that tracks keys must know.
    // A pop for a client that has left would lose its element.
    if prefix.needs_request || client.map_or(queue.has_tentative, |client| client.tracker.is_some())
    {
        return None;
    }
    let slot = || cx.env.ranges.slot_of(first.first_key());
    let has_replica =
        || hints.readable == Some(shard) || groups.leads(slot()) || groups.follows_closely(slot());
    let read_run = |count: usize| {
        let wants_follower = client.is_some_and(|client| client.is_readonly);
        let fits = !queue.reads_alone && (hints.batches_long_reads || !prefix.has_long_reads);
        (count == prefix.replica_reads && fits && !wants_follower && has_replica())
            .then_some(Plan::ReadRun(count, shard))
    };
    if !prefix.needs_log {
        return read_run(prefix.len);
    }
    let may_batch = match hints.batched {
        Batched::None => false,
        Batched::AllButScripts => !prefix.finds_keys,
        Batched::All => true,
    };
    if !(may_batch && prefix.has_write && matches!(shard, Shard::Led(_)))
        || prefix.len == 1 && !is_logged(first, groups)
        || prefix.len > 1 && prefix.text_bytes > prefix.len * MEMBER_TEXT_BYTES_MAX
        || cx.env.config.links.key.is_none() && !groups.leads(slot())
    {
        return None;
    }
    let is_worth_a_round = |reads: usize| {
        reads >= UNLOGGED_READS_MIN
            && (has_replica() || cx.env.seat == Seat::ThreadOfNode)
            && !cx.dispatcher.remote.has_far_node()
    };
    Some(if is_worth_a_round(prefix.head_reads) {
        let is_shared = !prefix.has_long_reads && !queue.reads_alone;
        read_run(prefix.head_reads).unwrap_or(Plan::Reads(prefix.head_reads, is_shared))
    } else if is_worth_a_round(prefix.len - prefix.logged_len) {
        Plan::Run(prefix.logged_len, shard)
    } else {
        Plan::Run(prefix.len, shard)
    })
}

/// Decides which kind of multi-client batch these multi-shard commands may join; `None` for no sharing.
fn sharing_of(
    queue: &Queue,
    prefix: Prefix,
    cx: &Context,
    hints: PlanHints,
    contention: &Contention,
) -> Option<Sharing> {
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
        // Few scripts prove that they name all their keys, and one that finds more reruns the whole burst.
        // Rivals take that risk, since they would otherwise run one by one.
        let may_share = |member: &Member| {
            member.learnt.is_none() && contention.has_rival(member, cx)
                || names_all_keys(member.spec, member.args.as_args())
        };
        let is_modest = keys().nth(SHARED_KEYS_MAX).is_none() && members().all(may_share);
        return (is_modest && hints.shares_scripts).then_some(Sharing::Scripts);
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
fn prefixes(
    queue: &Queue,
    count_max: usize,
    cx: &Context,
    groups: &dyn Groups,
) -> (Prefix, Prefix) {
    let (mut stretch, mut all) = (Prefix::default(), Prefix::default());
    let (mut cost, mut last, mut passes_message, mut has_messages) = (0, None, false, false);
    let sole = cx.dispatcher.remote.sole_group();
    for (at, member) in queue.members.iter().enumerate().take(count_max) {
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
        let logs_all_keys = (all.reads_all_keys || member.spec.all_keys.is_some())
            && (all.needs_log || passes_message || role != Role::Read);
        if cost > BURST_COST_MAX || reorders || logs_all_keys {
            break;
        }
        match sole {
            Some(group) => (all.stretches, all.shard) = (1, Some(Shard::Led(group))),
            None => all.place(member, &mut last, cx, groups),
        }
        all.count(at, member, role, cx);
        all.needs_log |= passes_message || all.needs_values;
        if all.stretches == 1 {
            stretch = all;
        }
    }
    (stretch, all)
}

impl Prefix {
    /// Notes the shards of the next command. `last` is the shard of the previous one.
    fn place(
        &mut self,
        member: &Member,
        last: &mut Option<Shard>,
        cx: &Context,
        groups: &dyn Groups,
    ) {
        let mut keys = member.keys();
        let name = keys.next().unwrap_or_default();
        let mut others = keys.peekable();
        if self.stretches <= STRETCHES_MAX || others.peek().is_some() && !splits(member) {
            let shard = shard_of(cx, name, groups);
            let spans = others.any(|name| shard_of(cx, name, groups) != shard);
            self.stretches += usize::from(last.replace(shard) != Some(shard))
                + usize::from(spans) * STRETCHES_MAX;
            self.needs_values |= spans && !splits(member);
            self.shard.get_or_insert(shard);
        }
    }

    /// Notes what the command at position `at` does.
    #[inline]
    fn count(&mut self, at: usize, member: &Member, role: Role, cx: &Context) {
        let (spec, ranges) = (member.spec, &cx.env.ranges);
        self.len = at + 1;
        if role == Role::Read {
            self.head_reads += usize::from(self.head_reads == at);
            let is_of_any_replica = spec.may_read_locally() || spec.all_keys.is_some();
            self.replica_reads += usize::from(self.replica_reads == at && is_of_any_replica);
            self.reads_all_keys |= spec.all_keys.is_some();
            self.has_long_reads |= may_be_long(spec, member.args.as_args());
        } else {
            (self.logged_len, self.needs_log) = (at + 1, true);
            self.has_write |= spec.is_write();
            self.finds_keys |= role == Role::Finding;
            self.text_bytes += text_bytes(spec, member.args.as_args());
        }
        // Keys that are sharded by range count in the load of their ranges when their request is admitted.
        self.needs_request |= member.has_messages
            || member.learnt.is_some()
            || ranges.ordered() != 0 && member.keys().any(|name| ranges.is_ordered(name));
    }
}

//! The commands on pending entries: XACK, XPENDING, XCLAIM and XAUTOCLAIM.

use kvorum_keyspace::collection::stream::{Group, Id, Pending, StreamEdit, StreamRef};
use kvorum_keyspace::{KeyAccess, LEVEL_MAX, Rule};
use kvorum_resp::{Args, Replies};

use super::ids::{parse_end, parse_id, parse_ids, parse_start};
use super::ranges::{reply_entry, reply_id};
use super::{
    ANY_OUTPUT, PER_ID, READ_ACCESS, Room, check_limits, edit, no_group, settle, stream_of,
    stream_or_empty,
};
use crate::encode::{Encoder, as_it_is};
use crate::limits::{ELEMENT_UNITS, LOOKUP_UNITS};
use crate::refusal::{Done, NOT_AN_INTEGER, Refusal, SYNTAX, fixed, refusing, shown};
use crate::spec::{Clock, Cost, Event, Flags, Group as Page, ONE_KEY, Spec};
use crate::types::collections::integer;

const XACK: u16 = 265;
pub(super) const XCLAIM: u16 = 266;
pub(super) const XAUTOCLAIM: u16 = 267;
const XPENDING: u16 = 284;

const NO_IDLE: Refusal = fixed("ERR Invalid min-idle-time argument for XCLAIM");
const NO_IDLE_AUTO: Refusal = fixed("ERR Invalid min-idle-time argument for XAUTOCLAIM");
const NO_IDLE_GIVEN: Refusal = fixed("ERR Invalid IDLE option argument for XCLAIM");
const NO_TIME: Refusal = fixed("ERR Invalid TIME option argument for XCLAIM");
const NO_TIMES: Refusal = fixed("ERR Invalid RETRYCOUNT option argument for XCLAIM");
const NO_COUNT: Refusal = fixed("ERR COUNT must be > 0");

/// The entries that XAUTOCLAIM examines for each one that it may claim.
pub(super) const SCANNED_PER_CLAIM: u64 = 10;
/// The largest COUNT of XAUTOCLAIM: Redis refuses one whose ids' size in bytes would overflow.
const COUNT_MAX: i64 = i64::MAX / 16;
/// The number of deliveries that XNACK FATAL sets: the largest that a reply can hold.
pub(super) const DELIVERIES_MAX: u64 = i64::MAX as u64;

pub(super) const SPECS: &[Spec] = &[
    Spec::verbatim::<XACK>("xack", -4, refusing!(apply_xack))
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RW", "update"])
        .clock(Clock::Used)
        .event(Event::Own)
        .docs(Page::Stream, "5.0.0")
        .summary("Acknowledges entries, so that they are no longer pending.")
        .complexity(PER_ID),
    Spec::read(XPENDING, "xpending", -3, refusing!(xpending))
        .keys(ONE_KEY, READ_ACCESS)
        .tips(ANY_OUTPUT)
        .clock(Clock::UsedWithTime)
        .cost(|_| Cost::Reply)
        .docs(Page::Stream, "5.0.0")
        .summary("Lists or summarizes a consumer group's pending entries.")
        .complexity("O(N) in the number of entries returned, or examined with IDLE"),
    Spec::verbatim::<XCLAIM>("xclaim", -6, refusing!(apply_xclaim))
        .flags(Flags::FAST)
        .cost(|_| Cost::Repeats)
        .keys(ONE_KEY, &["RW", "update"])
        .tips(ANY_OUTPUT)
        .clock(Clock::Used)
        .event(Event::Own)
        .docs(Page::Stream, "5.0.0")
        .summary("Transfers pending entries to a consumer.")
        .complexity(PER_ID),
    Spec::write(
        XAUTOCLAIM,
        "xautoclaim",
        -6,
        resolve_xautoclaim,
        refusing!(apply_xautoclaim),
    )
    .flags(Flags::FAST)
    .cost(|_| Cost::Repeats)
    .keys(ONE_KEY, &["RW", "delete"])
    .tips(ANY_OUTPUT)
    .clock(Clock::Used)
    .event(Event::Own)
    .docs(Page::Stream, "6.2.0")
    .summary("Claims pending entries that have been idle too long, with a cursor.")
    .complexity("O(COUNT) for a call"),
];

/// Returns a delivery count incremented by one, saturating at its maximum.
pub(super) fn delivered_again(times: u64, level: u32) -> u64 {
    match Rule::CommandsOf88.holds_at(level) {
        true => times.saturating_add(1).min(DELIVERIES_MAX),
        false => times.saturating_add(1),
    }
}

/// Looks up the consumer group for a write whose arguments begin with the key and the group's name.
pub(super) fn settled_group(keyspace: &mut KeyAccess, args: Args<'_>) -> Done<Group> {
    settle(keyspace, args.get(0))?;
    let group = stream_of(keyspace, args.get(0)).group(args.get(1));
    group.ok_or_else(|| no_group(args.get(0), args.get(1), b""))
}

fn apply_xack(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let (at, _) = settle(keyspace, args.get(0))?;
    let Some(group) = stream_of(keyspace, args.get(0)).group(args.get(1)) else {
        replies.integer(0);
        return Ok(());
    };
    let ids = parse_ids(args.skip(2))?;
    let acknowledged = edit(keyspace, at, |stream| {
        let ids = ids.into_iter();
        ids.filter(|id| stream.take_pending(group.number, *id))
            .count()
    });
    replies.integer(acknowledged as i64);
    Ok(())
}

/// The filter of the extended form of XPENDING.
struct Range<'a> {
    idle_ms: u64,
    from: Id,
    to: Id,
    count: usize,
    consumer: Option<&'a [u8]>,
}

impl<'a> Range<'a> {
    fn parse(mut args: Args<'a>) -> Result<Self, Refusal> {
        if !(3..=6).contains(&args.len()) {
            return Err(SYNTAX);
        }
        let mut idle_ms = 0;
        if args.get(0).eq_ignore_ascii_case(b"idle") {
            idle_ms = not_below_zero(args.get(1), NOT_AN_INTEGER)?;
            args = args.skip(2);
        }
        if args.len() < 3 {
            return Err(SYNTAX);
        }
        let count = integer(args.get(2))?;
        Ok(Self {
            idle_ms,
            from: parse_start(args.get(0))?,
            to: parse_end(args.get(1))?,
            count: usize::try_from(count).unwrap_or(0),
            consumer: args.iter().nth(3),
        })
    }
}

fn not_below_zero(text: &[u8], refusal: Refusal) -> Result<u64, Refusal> {
    let number = integer(text).map_err(|_| refusal)?;
    Ok(number.max(0).unsigned_abs())
}

fn xpending(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let range = match args.len() {
        3 => None,
        _ => Some(Range::parse(args.skip(3))?),
    };
    let stream = stream_or_empty(keyspace, args.get(1))?;
    let Some(group) = stream.group(args.get(2)) else {
        return Err(no_group(args.get(1), args.get(2), b""));
    };
    match range {
        None => reply_summary(keyspace, stream, group.number, replies),
        Some(range) => reply_range(keyspace, stream, group.number, &range, replies),
    }
    Ok(())
}

fn reply_summary(
    keyspace: &KeyAccess,
    stream: StreamRef<'_>,
    group: u64,
    replies: &mut Replies<'_>,
) {
    keyspace.meter().on_lookups(2 * stream.consumers_len(group));
    let first = stream.pending(group, Id::MIN, Id::MAX).next();
    replies.array(4);
    replies.integer(stream.pending_len(group) as i64);
    let (Some((first, _)), Some(last)) = (first, stream.last_pending(group)) else {
        replies.null();
        replies.null();
        return replies.null_array();
    };
    reply_id(first, replies);
    reply_id(last, replies);
    let consumers = stream.consumers(group).map(|(name, consumer)| {
        let held = stream.held_len(group, consumer.number);
        (name, held)
    });
    let holders: Vec<(&[u8], u64)> = consumers.filter(|(_, held)| *held > 0).collect();
    replies.array(holders.len());
    for (name, held) in holders {
        replies.array(2);
        replies.bulk(name);
        replies.bulk(held.to_string().as_bytes());
    }
}

fn reply_range(
    keyspace: &KeyAccess,
    stream: StreamRef<'_>,
    group: u64,
    range: &Range<'_>,
    replies: &mut Replies<'_>,
) {
    let now_ms = keyspace.reading_clock().get();
    let found = match range.consumer {
        None => find_in_group(keyspace, stream, group, range, None),
        Some(name) => match stream.consumer(group, name) {
            None => Vec::new(),
            Some(consumer) => find_of_consumer(keyspace, stream, group, range, consumer.number),
        },
    };
    keyspace.meter().on_lookups(found.len() as u64);
    replies.array(found.len());
    let mut holder = (0, &[][..]);
    for (id, pending) in found {
        if holder.0 != pending.consumer {
            let name = stream.consumer_name(group, pending.consumer);
            holder = (pending.consumer, name);
        }
        replies.array(4);
        reply_id(id, replies);
        replies.bulk(holder.1);
        replies.integer(match pending.is_released() {
            true => -1,
            false => now_ms.saturating_sub(pending.delivered_ms) as i64,
        });
        replies.integer(pending.times as i64);
    }
}

/// Finds the pending entries in a range, of a group or of one consumer, in order.
fn find_in_group(
    keyspace: &KeyAccess,
    stream: StreamRef<'_>,
    group: u64,
    range: &Range<'_>,
    consumer: Option<u64>,
) -> Vec<(Id, Pending)> {
    let now_ms = keyspace.reading_clock().get();
    let mut examined = 0;
    let pending = stream.pending(group, range.from, range.to);
    let found = pending
        .inspect(|_| examined += 1)
        .filter(|(_, pending)| consumer.is_none_or(|consumer| consumer == pending.consumer))
        .filter(|(_, pending)| pending.is_idle_for(range.idle_ms, now_ms))
        .take(range.count)
        .collect();
    keyspace.meter().on_elements(examined);
    found
}

/// Returns one consumer's pending entries in a range. Scans the whole group if that is cheaper than lookups.
fn find_of_consumer(
    keyspace: &KeyAccess,
    stream: StreamRef<'_>,
    group: u64,
    range: &Range<'_>,
    consumer: u64,
) -> Vec<(Id, Pending)> {
    let mut looks = stream.held_len(group, consumer);
    if range.idle_ms == 0 {
        looks = looks.min(range.count as u64);
    }
    if looks * LOOKUP_UNITS > stream.pending_len(group) * ELEMENT_UNITS {
        return find_in_group(keyspace, stream, group, range, Some(consumer));
    }
    let now_ms = keyspace.reading_clock().get();
    keyspace.meter().on_lookups(looks);
    let held = stream.held(group, consumer, range.from, range.to);
    held.filter_map(|id| Some((id, stream.pending_at(group, id)?)))
        .filter(|(_, pending)| pending.is_idle_for(range.idle_ms, now_ms))
        .take(range.count)
        .collect()
}

#[derive(Default)]
struct Claim {
    idle_ms: u64,
    ids: Vec<Id>,
    delivered_ms: u64,
    times: Option<u64>,
    is_forced: bool,
    is_only_ids: bool,
    last: Id,
    level: u32,
}

impl Claim {
    fn parse(args: Args<'_>, now_ms: u64, level: u32) -> Result<Self, Refusal> {
        let now = i64::try_from(now_ms).unwrap_or(i64::MAX);
        let idle_ms = not_below_zero(args.get(0), NO_IDLE)?;
        // The ids end at the first argument that is not an id.
        let ids: Vec<Id> = args
            .iter()
            .skip(1)
            .map_while(|id| parse_id(id).ok())
            .collect();
        let mut rest = args.cursor_from(1 + ids.len());
        let mut claim = Self {
            idle_ms,
            ids,
            delivered_ms: now_ms,
            level,
            ..Self::default()
        };
        // A negative or future delivery time is replaced by the current time, since a client's clock may be
        // off.
        let possible = |ms: i64| u64::try_from(ms).map_or(now_ms, |ms| ms.min(now_ms));
        while let Some(option) = rest.keyword() {
            match &*option {
                b"force" => claim.is_forced = true,
                b"justid" => claim.is_only_ids = true,
                b"idle" if rest.has(1) => {
                    let idle_ms = rest.integer().map_err(|_| NO_IDLE_GIVEN)?;
                    claim.delivered_ms = possible(now.saturating_sub(idle_ms));
                }
                b"time" if rest.has(1) => {
                    claim.delivered_ms = possible(rest.integer().map_err(|_| NO_TIME)?);
                }
                b"retrycount" if rest.has(1) => {
                    claim.times = u64::try_from(rest.integer().map_err(|_| NO_TIMES)?).ok();
                }
                b"lastid" if rest.has(1) => claim.last = parse_id(rest.value()?)?,
                _ => return Err(unknown_option(option.text)),
            }
        }
        Ok(claim)
    }

    /// Returns the new state of a claimed entry; `None` if it is left alone.
    fn claimed(&self, old: Option<Pending>, consumer: u64, now_ms: u64) -> Option<Pending> {
        let times = match old {
            Some(old) if !old.is_idle_for(self.idle_ms, now_ms) => return None,
            Some(old) => old.times,
            None if self.is_forced => 1,
            None => return None,
        };
        let times = match self.is_only_ids {
            true => times,
            false => delivered_again(times, self.level),
        };
        Some(Pending {
            consumer,
            delivered_ms: self.delivered_ms,
            times: self.times.unwrap_or(times),
        })
    }
}

fn unknown_option(arg: &[u8]) -> Refusal {
    Refusal::new([b"ERR Unrecognized XCLAIM option '", shown(arg), b"'"].concat())
}

fn apply_xclaim(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let mut group = settled_group(keyspace, args)?;
    let now_ms = keyspace.clock().get();
    let claim = Claim::parse(args.skip(3), now_ms, keyspace.level())?;
    check_limits(keyspace, claim.ids.len() as u64)?;
    let (key, name) = (args.get(0), args.get(2));
    let at = keyspace.locate(key);
    let claimed = edit(keyspace, at, |stream| {
        if claim.last > group.last {
            group.last = claim.last;
            stream.put_group(args.get(1), group);
        }
        claim_all(stream, group.number, name, &claim, now_ms)
    });
    reply_claimed(keyspace, key, &claimed, claim.is_only_ids, replies);
    Ok(())
}

/// Runs XCLAIM for each id that meets its conditions, until the reply is full. Returns the claimed ids.
fn claim_all(
    stream: &mut StreamEdit<'_, '_>,
    group: u64,
    name: &[u8],
    claim: &Claim,
    now_ms: u64,
) -> Vec<Id> {
    let mut consumer = stream.consumer(group, name, now_ms);
    consumer.seen_ms = now_ms;
    let (mut claimed, mut room) = (Vec::new(), Room::at(claim.level));
    for id in &claim.ids {
        stream.count_lookups(2);
        let index = stream.view().index(*id);
        let Some(entry) = index.and_then(|index| stream.view().entry(index)) else {
            // The entry was deleted from the stream, so drop it from the pending list instead of claiming it.
            stream.take_pending(group, *id);
            continue;
        };
        let old = stream.view().pending_at(group, *id);
        let Some(pending) = claim.claimed(old, consumer.number, now_ms) else {
            continue;
        };
        if !claim.is_only_ids && !room.take(entry.bytes()) {
            break;
        }
        stream.put_pending(group, *id, pending);
        consumer.active_ms = Some(now_ms);
        claimed.push(*id);
    }
    stream.put_consumer(group, name, consumer);
    claimed
}

fn reply_claimed(
    keyspace: &KeyAccess,
    key: &[u8],
    claimed: &[Id],
    is_only_ids: bool,
    replies: &mut Replies<'_>,
) {
    let stream = stream_of(keyspace, key);
    replies.array(claimed.len());
    for id in claimed {
        if is_only_ids {
            reply_id(*id, replies);
        } else {
            let index = stream.index(*id);
            let entry = index.and_then(|index| stream.entry(index));
            reply_entry(keyspace, *id, entry, replies);
        }
    }
}

struct AutoClaim {
    claim: Claim,
    from: Id,
    count: u64,
}

impl AutoClaim {
    fn parse(args: Args<'_>, now_ms: u64, level: u32) -> Result<Self, Refusal> {
        let mut request = Self {
            claim: Claim {
                idle_ms: not_below_zero(args.get(0), NO_IDLE_AUTO)?,
                delivered_ms: now_ms,
                level,
                ..Claim::default()
            },
            from: parse_start(args.get(1))?,
            count: 100,
        };
        let mut rest = args.cursor_from(2);
        while let Some(option) = rest.keyword() {
            match &*option {
                b"justid" => request.claim.is_only_ids = true,
                b"count" => match integer(rest.value()?) {
                    Ok(count @ 1..=COUNT_MAX) => {
                        request.count = count.unsigned_abs().min(Room::at(level).entries);
                    }
                    _ => return Err(NO_COUNT),
                },
                _ => return Err(SYNTAX),
            }
        }
        Ok(request)
    }
}

fn resolve_xautoclaim(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    AutoClaim::parse(args.skip(4), 0, LEVEL_MAX)?;
    as_it_is::<XAUTOCLAIM>(args, out)
}

/// The outcome of XAUTOCLAIM: the next cursor, the claimed ids, and the deleted ones.
struct Claimed {
    next: Id,
    ids: Vec<Id>,
    gone: Vec<Id>,
}

fn apply_xautoclaim(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let now_ms = keyspace.clock().get();
    let request = AutoClaim::parse(args.skip(3), now_ms, keyspace.level())
        .expect("checked before it was logged");
    let group = settled_group(keyspace, args)?;
    let key = args.get(0);
    let pending = stream_of(keyspace, key).pending_len(group.number);
    check_limits(keyspace, pending.min(request.count * SCANNED_PER_CLAIM))?;
    let at = keyspace.locate(key);
    let claimed = edit(keyspace, at, |stream| {
        claim_in_order(stream, group.number, args.get(2), &request, now_ms)
    });
    let is_only_ids = request.claim.is_only_ids;
    replies.array(3);
    reply_id(claimed.next, replies);
    reply_claimed(keyspace, key, &claimed.ids, is_only_ids, replies);
    reply_claimed(keyspace, key, &claimed.gone, true, replies);
    Ok(())
}

fn claim_in_order(
    stream: &mut StreamEdit<'_, '_>,
    group: u64,
    name: &[u8],
    request: &AutoClaim,
    now_ms: u64,
) -> Claimed {
    let mut consumer = stream.consumer(group, name, now_ms);
    consumer.seen_ms = now_ms;
    let (mut ids, mut gone, mut room) = (Vec::new(), Vec::new(), Room::at(request.claim.level));
    let (mut from, mut looks) = (Some(request.from), request.count * SCANNED_PER_CLAIM);
    let next = loop {
        let next = from.and_then(|from| stream.view().pending(group, from, Id::MAX).next());
        let Some((id, old)) = next else {
            break Id::MIN;
        };
        let is_done = looks == 0 || (ids.len() + gone.len()) as u64 == request.count;
        if is_done || room.is_full() {
            break id;
        }
        (looks, from) = (looks - 1, id.next());
        stream.count_lookups(3);
        let index = stream.view().index(id);
        let Some(entry) = index.and_then(|index| stream.view().entry(index)) else {
            stream.take_pending(group, id);
            gone.push(id);
            continue;
        };
        let claimed = (request.claim).claimed(Some(old), consumer.number, now_ms);
        let Some(pending) = claimed else {
            continue;
        };
        if !request.claim.is_only_ids {
            room.take(entry.bytes());
        }
        stream.put_pending(group, id, pending);
        consumer.active_ms = Some(now_ms);
        ids.push(id);
    };
    stream.put_consumer(group, name, consumer);
    Claimed { next, ids, gone }
}

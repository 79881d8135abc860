//! XREAD and XREADGROUP: the entries after the last one that a client or consumer group has seen.
//!
//! XREAD changes nothing. XREADGROUP hands each entry to one consumer of the group, so it goes through the
//! log: the group advances, and the entries are pending until they are acknowledged. It changes only groups
//! and never entries, so it first updates all streams in order, and then writes the reply.

use std::ops::Range;

use kvorum_base::name::key_of;
use kvorum_keyspace::collection::stream::{Consumer, Group, Id, Pending, StreamEdit, StreamRef};
use kvorum_keyspace::{KeyAccess, Rule};
use kvorum_resp::{ArgCursor, Args, Replies};

use super::claiming::delivered_again;
use super::idle::find_claimed;
use super::ids::parse_id;
use super::progress::Progress;
use super::ranges::{reply_entries, reply_entry, reply_id_and_fields};
use super::waiting::{FOR_ENTRIES, FOR_NEW_ENTRIES};
use super::{READ_ACCESS, Room, check_limits, edit, no_group, settle, stream_of, stream_or_empty};
use crate::encode::{Encoder, as_it_is};
use crate::refusal::{Done, Refusal, SYNTAX, fixed, refusing};
use crate::spec::keys::{args_of, keys_at};
use crate::spec::{Clock, Cost, Event, Flags, Group as Page, Keys, Spec, Split};
use crate::types::timeouts::whole_milliseconds;

pub(super) const XREADGROUP: u16 = 264;
const XREAD: u16 = 283;

const UNBALANCED: Refusal = fixed(
    "ERR Unbalanced 'xread' list of streams: for each stream key an ID or '$' must be specified.",
);
const UNBALANCED_GROUP: Refusal = fixed(
    "ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be specified.",
);
const GROUP_OF_NONE: Refusal =
    fixed("ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.");
const NOACK_OF_NONE: Refusal =
    fixed("ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead.");
const CLAIM_OF_NONE: Refusal =
    fixed("ERR The CLAIM option is only supported by XREADGROUP. You called XREAD instead.");
const NO_IDLE: Refusal = fixed("ERR min-idle-time is not an integer or out of range");
const IDLE_NEGATIVE: Refusal = fixed("ERR min-idle-time must be a positive integer");
const NO_GROUP_GIVEN: Refusal = fixed("ERR Missing GROUP option for XREADGROUP");
const NEW_OF_NONE: Refusal = fixed(
    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
);
const LAST_OF_GROUP: Refusal = fixed(
    "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer \
     by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty \
     result set.",
);

/// An internal variant of the BLOCK option. With it, an XREAD that finds nothing replies with the ids that
/// `$` stands for, so that retries wait for entries after those ids.
pub(super) const PINNING: &[u8] = b"KVORUM.BLOCK";

const FEW_ENTRIES: u64 = 100;

const PER_ENTRY: &str = "O(log N + M) for each stream, of whose N entries M are told";

pub(super) const SPECS: &[Spec] = &[
    Spec::read(XREAD, "xread", -4, refusing!(xread))
        .flags(Flags::MOVABLEKEYS)
        .waits(FOR_ENTRIES)
        .keys(Keys::Streams { from: 1 }, READ_ACCESS)
        .clock(Clock::Used)
        .cost(|_| Cost::Reply)
        .split(Split::Streams)
        .docs(Page::Stream, "5.0.0")
        .summary("Returns the entries of streams after the given ids, and can block.")
        .complexity(PER_ENTRY),
    Spec::write(
        XREADGROUP,
        "xreadgroup",
        -7,
        resolve_xreadgroup,
        refusing!(apply_xreadgroup),
    )
    .flags(Flags::MOVABLEKEYS)
    .waits(FOR_NEW_ENTRIES)
    .keys(Keys::Streams { from: 4 }, READ_ACCESS)
    .clock(Clock::Used)
    .split(Split::Streams)
    .event(Event::Own)
    .docs(Page::Stream, "5.0.0")
    .summary(
        "Delivers new entries to one consumer of a group, or its pending entries again. Can block.",
    )
    .complexity(PER_ENTRY),
];

/// Returns true if an XREAD or XREADGROUP has only known options before its keys, and an id for each key.
pub(crate) fn is_well_formed(args: Args<'_>) -> bool {
    let (keys, mut at) = (keys_at(1, args.len(), &|at| args.get(at)), 1);
    while at + 1 < keys.start {
        at += match args.keyword(at).as_deref() {
            Some(b"claim") => 2,
            Some(option @ (b"group" | b"block" | b"count" | b"noack")) => args_of(option),
            _ => return false,
        };
    }
    keys.end + keys.len() == args.len()
}

#[derive(Clone, Copy)]
pub(super) struct Request<'a> {
    /// The names of the group and the consumer; `None` for XREAD.
    pub(super) reader: Option<(&'a [u8], &'a [u8])>,
    /// The BLOCK timeout in milliseconds; 0 waits for ever.
    pub(super) wait_ms: Option<u64>,
    /// True if an XREAD that finds nothing replies with the ids that `$` stands for: see [`PINNING`].
    is_pinning: bool,
    /// COUNT: the most entries to return for each stream.
    pub(super) count: u64,
    /// NOACK: delivered entries count as acknowledged.
    is_noack: bool,
    /// The minimum idle time of CLAIM. Claimed entries come before new ones.
    pub(super) idle_ms: Option<u64>,
    pub(super) keys: Args<'a>,
    ids: Args<'a>,
}

impl<'a> Request<'a> {
    pub(super) fn parse(args: Args<'a>, is_group: bool) -> Result<Self, Refusal> {
        Self::parse_with(args, is_group, true)
    }

    /// Parses a request at a feature level that may not support CLAIM.
    fn parse_with(args: Args<'a>, is_group: bool, knows_claim: bool) -> Result<Self, Refusal> {
        let (mut reader, mut count, mut is_noack) = (None, u64::MAX, false);
        let (mut wait_ms, mut is_pinning, mut idle_ms) = (None, false, None);
        let mut rest = ArgCursor::new(args);
        while !rest.accept("streams") {
            let option = rest.keyword().ok_or(SYNTAX)?;
            match &*option {
                b"kvorum.block" if is_group => return Err(SYNTAX),
                b"block" | b"kvorum.block" => {
                    is_pinning = *option != *b"block";
                    wait_ms = Some(whole_milliseconds(rest.value()?).map_err(fixed)?);
                }
                b"count" => match rest.integer()? {
                    ..=0 => count = u64::MAX,
                    given => count = given.unsigned_abs(),
                },
                b"claim" if knows_claim && rest.has(1) => {
                    if !is_group {
                        return Err(CLAIM_OF_NONE);
                    }
                    let ms = rest.integer().map_err(|_| NO_IDLE)?;
                    idle_ms = Some(u64::try_from(ms).map_err(|_| IDLE_NEGATIVE)?);
                }
                b"group" if is_group => reader = Some((rest.value()?, rest.value()?)),
                b"group" if rest.has(2) => return Err(GROUP_OF_NONE),
                b"noack" if is_group => is_noack = true,
                b"noack" => return Err(NOACK_OF_NONE),
                _ => return Err(SYNTAX),
            }
        }
        let keys = match rest.rest().len() {
            0 => return Err(SYNTAX),
            left if left % 2 == 1 && is_group => return Err(UNBALANCED_GROUP),
            left if left % 2 == 1 => return Err(UNBALANCED),
            _ if is_group && reader.is_none() => return Err(NO_GROUP_GIVEN),
            left => rest.values(left / 2).ok_or(SYNTAX)?,
        };
        Ok(Self {
            reader,
            wait_ms,
            is_pinning,
            count,
            is_noack,
            idle_ms,
            keys,
            ids: rest.rest(),
        })
    }

    pub(super) fn streams(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        self.keys.iter().zip(self.ids.iter())
    }
}

/// Returns the longest prefix of `indexes` that has at most `count` entries and fits into the reply.
fn fitting(stream: StreamRef<'_>, indexes: Range<u64>, count: u64, room: &mut Room) -> Range<u64> {
    let most = indexes.end.min(indexes.start.saturating_add(count));
    let entries = stream.entries(indexes.start..most);
    let told = entries.take_while(|entry| room.take(entry.bytes())).count();
    indexes.start..indexes.start + told as u64
}

fn xread(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let is_newer = keyspace.follows(Rule::NewerCommands);
    let request = Request::parse_with(args.skip(1), false, is_newer)?;
    let mut streams = Vec::new();
    for (key, id) in request.streams() {
        let stream = stream_or_empty(keyspace, key)?;
        let known = match id {
            b"$" => stream.head().last,
            b"+" if is_newer => stream.last_id().previous().unwrap_or(stream.head().last),
            b">" => return Err(NEW_OF_NONE),
            _ => parse_id(id)?,
        };
        streams.push((key, stream, known));
    }
    let pins: Vec<String> = (streams.iter().filter(|_| request.is_pinning))
        .map(|(_, _, known)| format!("{}-{}", known.ms, known.sequence))
        .collect();
    let (mut room, mut told, mut entries) = (Room::at(keyspace.level()), Vec::new(), 0);
    for (key, stream, known) in streams {
        let indexes = stream.indexes_behind(known);
        entries += request.count.min(indexes.end - indexes.start);
        check_limits(keyspace, entries)?;
        let indexes = fitting(stream, indexes, request.count, &mut room);
        told.extend((!indexes.is_empty()).then_some((key, stream, indexes)));
    }
    match told.len() {
        0 if request.is_pinning => replies.simple(&pins.join(" ")),
        0 => replies.null_array(),
        len => replies.table(len),
    }
    for (key, stream, indexes) in told {
        replies.row();
        replies.bulk(key_of(key));
        reply_entries(keyspace, stream, indexes, replies);
    }
    Ok(())
}

fn resolve_xreadgroup(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    Request::parse_with(args.skip(1), true, out.follows(Rule::NewerCommands))?;
    as_it_is::<XREADGROUP>(args, out)
}

/// The entries that a consumer asks for.
#[derive(Clone, Copy)]
enum Wanted {
    /// Entries that no consumer of the group has received.
    New,
    /// The consumer's own pending entries after an id.
    Own(Id),
}

impl Wanted {
    fn parse(text: &[u8]) -> Result<Self, Refusal> {
        match text {
            b">" => Ok(Self::New),
            b"$" => Err(LAST_OF_GROUP),
            _ => parse_id(text).map(Self::Own),
        }
    }

    /// Returns the most entries that the consumer can get from a stream.
    fn available(self, stream: StreamRef<'_>, group: &[u8], consumer: &[u8]) -> u64 {
        let group = stream.group(group).expect("the caller has found it");
        if matches!(self, Self::New) {
            let unread = stream.indexes_behind(group.last);
            return unread.end - unread.start;
        }
        let consumer = stream.consumer(group.number, consumer);
        consumer.map_or(0, |consumer| stream.held_len(group.number, consumer.number))
    }
}

/// Returns true if an XREAD can be split into one read per stream. `args` follow the command name.
pub(crate) fn reads_apart(args: Args<'_>) -> bool {
    Request::parse(args, false).is_ok_and(|request| !request.is_pinning)
}

/// Returns the consumer group of a logged XREADGROUP, if the command can be split into one read per stream.
/// That requires all ids to be valid, or it could fail after some streams were read.
pub(crate) fn group_reading_apart(args: Args<'_>) -> Option<&[u8]> {
    let request = Request::parse(args, true).ok()?;
    let has_right_ids = request.ids.iter().all(|id| Wanted::parse(id).is_ok());
    request
        .reader
        .filter(|_| has_right_ids)
        .map(|(group, _)| group)
}

/// The entries to return from one stream: each id, with its index unless the entry was deleted.
type Returned = Vec<(Id, Option<u64>)>;

/// The entries of one stream that a consumer gets.
struct Share<'a> {
    key: &'a [u8],
    /// The claimed entries in their old state; `None` unless the consumer asked for new entries with CLAIM.
    claimed: Option<Vec<(Id, Pending)>>,
    returned: Returned,
}

fn apply_xreadgroup(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let request = Request::parse(args, true).expect("checked before it was logged");
    let (group, consumer) = request.reader.expect("checked before it was logged");
    let mut wanted = Vec::new();
    for (key, id) in request.streams() {
        settle(keyspace, key)?;
        if stream_of(keyspace, key).group(group).is_none() {
            let text = b" in XREADGROUP with GROUP option";
            return Err(no_group(key, group, text));
        }
        wanted.push((key, Wanted::parse(id)?));
    }
    let (mut room, mut shares, mut entries) = (Room::at(keyspace.level()), Vec::new(), 0);
    for (key, wanted) in wanted {
        let delivery = Delivery {
            group,
            consumer,
            now_ms: keyspace.clock().get(),
            level: keyspace.level(),
        };
        let claims = request.idle_ms.is_some() && matches!(wanted, Wanted::New);
        let claimed = claims.then(|| find_claimed(keyspace, key, &request, &mut room));
        let taken = claimed.as_deref().unwrap_or_default();
        let rest = Request {
            count: request.count - taken.len() as u64,
            ..request
        };
        // A small COUNT is estimate enough, and saves the lookups.
        entries += match request.count {
            count @ ..=FEW_ENTRIES if entries < FEW_ENTRIES => count,
            count => count.min(
                taken.len() as u64 + wanted.available(stream_of(keyspace, key), group, consumer),
            ),
        };
        check_limits(keyspace, entries)?;
        let at = keyspace.locate(key);
        let returned = edit(keyspace, at, |stream| {
            take_over(stream, delivery, taken);
            deliver(stream, &rest, delivery, wanted, &mut room)
        });
        if returned.is_some() || !taken.is_empty() {
            let returned = returned.unwrap_or_default();
            shares.push(Share {
                key,
                claimed,
                returned,
            });
        }
    }
    match shares.len() {
        0 => replies.null_array(),
        len => replies.table(len),
    }
    for share in shares {
        reply_share(keyspace, &share, replies);
    }
    Ok(())
}

/// Writes one stream's part of the reply. With CLAIM each entry adds its idle time and delivery count.
fn reply_share(keyspace: &KeyAccess, share: &Share<'_>, replies: &mut Replies<'_>) {
    let (stream, now_ms) = (stream_of(keyspace, share.key), keyspace.clock().get());
    replies.row();
    replies.bulk(key_of(share.key));
    replies.array(share.claimed.as_ref().map_or(0, Vec::len) + share.returned.len());
    let claimed = share.claimed.iter().flatten().map(|(id, old)| {
        let past = [now_ms.saturating_sub(old.delivered_ms), old.times];
        (*id, stream.index(*id), past)
    });
    let others = share
        .returned
        .iter()
        .map(|(id, index)| (*id, *index, [0, 0]));
    for (id, index, past) in claimed.chain(others) {
        let entry = index.and_then(|index| stream.entry(index));
        if share.claimed.is_none() {
            reply_entry(keyspace, id, entry, replies);
            continue;
        }
        replies.array(4);
        reply_id_and_fields(keyspace, id, entry, replies);
        for number in past {
            replies.integer(number as i64);
        }
    }
}

/// The consumer to which XREADGROUP delivers entries, with the clock and the feature level of the command.
#[derive(Clone, Copy)]
struct Delivery<'a> {
    group: &'a [u8],
    consumer: &'a [u8],
    now_ms: u64,
    level: u32,
}

/// Transfers claimed entries to this consumer, even with NOACK, which applies only to new entries.
fn take_over(stream: &mut StreamEdit<'_, '_>, delivery: Delivery<'_>, claimed: &[(Id, Pending)]) {
    if claimed.is_empty() {
        return;
    }
    let group = stream
        .view()
        .group(delivery.group)
        .expect("it has pending entries");
    let mut consumer = stream.consumer(group.number, delivery.consumer, delivery.now_ms);
    consumer.active_ms = Some(delivery.now_ms);
    stream.put_consumer(group.number, delivery.consumer, consumer);
    for (id, old) in claimed {
        let pending = Pending {
            consumer: consumer.number,
            delivered_ms: delivery.now_ms,
            times: delivered_again(old.times, delivery.level),
        };
        stream.put_pending(group.number, *id, pending);
    }
}

/// Delivers one stream's entries to a consumer; `None` if the reply omits the stream.
fn deliver(
    stream: &mut StreamEdit<'_, '_>,
    request: &Request<'_>,
    delivery: Delivery<'_>,
    wanted: Wanted,
    room: &mut Room,
) -> Option<Returned> {
    let mut group = stream.view().group(delivery.group)?;
    let mut consumer = stream.consumer(group.number, delivery.consumer, delivery.now_ms);
    consumer.seen_ms = delivery.now_ms;
    // If the reply is full, omit this stream: an empty list would claim that nothing is pending.
    let told = match wanted {
        _ if room.is_full() => None,
        Wanted::Own(id) => {
            let ids = own(stream.view(), &group, &consumer, id, request.count, room);
            Some(count_redelivery(
                stream,
                group.number,
                ids,
                delivery.now_ms,
                delivery.level,
            ))
        }
        Wanted::New => {
            let indexes = stream.view().indexes_behind(group.last);
            let indexes = fitting(stream.view(), indexes, request.count, room);
            (!indexes.is_empty()).then(|| {
                let ids = move_on(stream.view(), &mut group, indexes.clone(), delivery.level);
                if !request.is_noack {
                    consumer.active_ms = Some(delivery.now_ms);
                    let pending = Pending {
                        consumer: consumer.number,
                        delivered_ms: delivery.now_ms,
                        times: 1,
                    };
                    stream.deliver(group.number, &ids, pending);
                }
                ids.into_iter().zip(indexes.map(Some)).collect()
            })
        }
    };
    stream.put_group(delivery.group, group);
    stream.put_consumer(group.number, delivery.consumer, consumer);
    told
}

/// Advances a group past the entries at the indexes `indexes`, and returns their ids.
fn move_on(stream: StreamRef<'_>, group: &mut Group, indexes: Range<u64>, level: u32) -> Vec<Id> {
    let progress = Progress::of(stream, level);
    let ids: Vec<Id> = stream.entries(indexes).map(|entry| entry.id).collect();
    for id in &ids {
        group.read = progress.read_next(group, *id);
        group.last = *id;
    }
    ids
}

/// Returns a consumer's pending entries after `id`.
fn own(
    stream: StreamRef<'_>,
    group: &Group,
    consumer: &Consumer,
    id: Id,
    count: u64,
    room: &mut Room,
) -> Returned {
    let Some(next) = id.next() else {
        return Vec::new();
    };
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let held = stream.held(group.number, consumer.number, next, Id::MAX);
    let entries = held.take(count).map(|id| (id, stream.index(id)));
    entries
        .take_while(|(_, index)| {
            let entry = index.and_then(|index| stream.entry(index));
            room.take(entry.map_or(0, |entry| entry.bytes()))
        })
        .collect()
}

/// Records one more delivery of each entry that still exists.
fn count_redelivery(
    stream: &mut StreamEdit<'_, '_>,
    group: u64,
    told: Returned,
    now_ms: u64,
    level: u32,
) -> Returned {
    for (id, index) in &told {
        let pending = stream.view().pending_at(group, *id);
        if let Some(pending) = pending.filter(|_| index.is_some()) {
            let again = Pending {
                delivered_ms: now_ms,
                times: delivered_again(pending.times, level),
                ..pending
            };
            stream.put_pending(group, *id, again);
        }
    }
    told
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_where_the_request_has_them() {
        for (text, expected) in [
            ("STREAMS a b 0 0", &["a", "b"][..]),
            ("COUNT 1 BLOCK 0 streams a 0", &["a"]),
            ("GROUP streams streams NOACK STREAMS a >", &["a"]),
            ("STREAMS", &[]),
            ("COUNT 1", &[]),
            ("COUNT", &[]),
        ] {
            let args: Vec<&[u8]> = text.split(' ').map(str::as_bytes).collect();
            let keys = keys_at(0, args.len(), &|at| args[at]);
            let expected: Vec<&[u8]> = expected.iter().map(|key| key.as_bytes()).collect();
            assert_eq!(args[keys], expected, "{text}");
        }
    }
}

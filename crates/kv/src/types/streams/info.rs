//! XINFO: describes a stream, its groups and their consumers.
//!
//! The fields of Redis 8.8 appear only for a stream on which XNACK or idempotent XADD was used. Some older
//! clients fail at a field that they do not know.

use kvorum_keyspace::KeyAccess;
use kvorum_keyspace::collection::stream::{Consumer, Extension, Group, Id, StreamRef};
use kvorum_resp::{Args, Replies};

use super::progress::Progress;
use super::ranges::{reply_entries, reply_entry, reply_id};
use super::{ANY_OUTPUT, READ_ACCESS, Room, check_limits, groups, stream_or_empty};
use crate::refusal::{Done, Refusal, refusing, wrong_subcommand_of};
use crate::spec::{Clock, Cost, Flags, Group as Page, Read, SECOND_KEY, Spec};
use crate::types::collections::integer;
use crate::types::lists::NO_SUCH_KEY;

const STREAM: u16 = 285;
const GROUPS: u16 = 286;
const CONSUMERS: u16 = 287;

/// The default COUNT of FULL, for both entries and pending entries.
const COUNT: u64 = 10;

/// How many entries Redis has in a node of its tree.
const NODE_ENTRIES: u64 = 100;

pub(super) const SPECS: &[Spec] = &[Spec::container("xinfo", XINFO)
    .docs(Page::Stream, "5.0.0")
    .summary("Commands that inspect streams.")];

const XINFO: &[Spec] = &[
    info(CONSUMERS, "xinfo|consumers", 4, refusing!(consumers))
        .tips(ANY_OUTPUT)
        .clock(Clock::UsedWithTime)
        .cost(|_| Cost::Reply)
        .docs(Page::Stream, "5.0.0")
        .summary("Lists the consumers of a group.")
        .complexity("O(N) in the number of consumers"),
    info(GROUPS, "xinfo|groups", 3, refusing!(groups_of))
        .clock(Clock::Used)
        .cost(|_| Cost::Reply)
        .docs(Page::Stream, "5.0.0")
        .summary("Lists the consumer groups of a stream.")
        .complexity("O(N) in the number of groups"),
    Spec::pure("xinfo|help", 2, |_, replies| SPECS[0].help(replies))
        .flags(Flags::LOADING.with(Flags::STALE))
        .docs(Page::Stream, "5.0.0")
        .summary("Lists the subcommands."),
    info(STREAM, "xinfo|stream", -3, refusing!(stream))
        .clock(Clock::Used)
        .cost(|_| Cost::Reply)
        .docs(Page::Stream, "5.0.0")
        .summary("Describes a stream; with FULL, its groups too."),
];

const fn info(operation: u16, name: &'static str, arity: i32, run: Read) -> Spec {
    Spec::read(operation, name, arity, run).keys(SECOND_KEY, READ_ACCESS)
}

fn look_up<'a>(keyspace: &'a KeyAccess, key: &[u8]) -> Done<StreamRef<'a>> {
    let stream = stream_or_empty(keyspace, key)?;
    stream.has_head().then_some(stream).ok_or(NO_SUCH_KEY)
}

fn number(title: &str, value: u64, replies: &mut Replies<'_>) {
    replies.bulk(title.as_bytes());
    replies.integer(value as i64);
}

/// Writes a named number, or null if it is unknown.
fn known(title: &str, value: Option<i64>, replies: &mut Replies<'_>) {
    replies.bulk(title.as_bytes());
    match value {
        Some(value) => replies.integer(value),
        None => replies.null(),
    }
}

fn id(title: &str, id: Id, replies: &mut Replies<'_>) {
    replies.bulk(title.as_bytes());
    reply_id(id, replies);
}

/// Parses XINFO STREAM. Returns `None` without FULL, else the COUNT of entries, where zero means all.
fn parse_stream(args: Args<'_>) -> Result<Option<u64>, Refusal> {
    let is = |at: usize, arg: &[u8]| args.get(at).eq_ignore_ascii_case(arg);
    match args.len() {
        3 => Ok(None),
        4 if is(3, b"full") => Ok(Some(COUNT)),
        6 if is(3, b"full") && is(4, b"count") => {
            let count = integer(args.get(5))?;
            Ok(Some(u64::try_from(count).unwrap_or(COUNT)))
        }
        _ => Err(wrong_subcommand_of(b"XINFO", args.get(1))),
    }
}

fn stream(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let stream = look_up(keyspace, args.get(2))?;
    let most = Room::at(keyspace.level()).entries;
    let count = parse_stream(args)?.map(|count| if count == 0 { most } else { count.min(most) });
    let (len, head) = (stream.len(), stream.head());
    if let Some(count) = count {
        // Each pending entry is listed for its group and for its consumer.
        let pending = stream
            .groups()
            .map(|(_, group)| stream.pending_len(group.number));
        check_limits(
            keyspace,
            len.min(count) + pending.map(|len| 2 * len.min(count)).sum::<u64>(),
        )?;
    }
    let nodes = len.div_ceil(NODE_ENTRIES);
    let extension = stream.extension();
    replies.map(9 + usize::from(count.is_none()) + extension.map_or(0, |_| 6));
    number("length", len, replies);
    number("radix-tree-keys", nodes, replies);
    number("radix-tree-nodes", nodes + 1, replies);
    id("last-generated-id", head.last, replies);
    id("max-deleted-entry-id", head.deleted, replies);
    number("entries-added", head.added, replies);
    id("recorded-first-entry-id", stream.first_id(), replies);
    if let Some(extension) = extension {
        reply_producers(keyspace, stream, extension, replies);
    }
    let Some(count) = count else {
        number("groups", stream.groups_len(), replies);
        for (title, index) in [("first-entry", Some(0)), ("last-entry", len.checked_sub(1))] {
            replies.bulk(title.as_bytes());
            match index.and_then(|index| stream.entry(index)) {
                Some(entry) => reply_entry(keyspace, entry.id, Some(entry), replies),
                None => replies.null(),
            }
        }
        return Ok(());
    };
    replies.bulk(b"entries");
    reply_entries(keyspace, stream, 0..len.min(count), replies);
    replies.bulk(b"groups");
    replies.array(stream.groups_len() as usize);
    let full = FullInfo {
        keyspace,
        key: args.get(2),
        stream,
        count,
    };
    for (name, group) in stream.groups() {
        full.reply_group(name, group, replies);
    }
    Ok(())
}

fn reply_producers(
    keyspace: &KeyAccess,
    stream: StreamRef<'_>,
    extension: Extension,
    replies: &mut Replies<'_>,
) {
    let now_ms = keyspace.reading_clock().get();
    let (requests, searches) = stream.requests_len(now_ms);
    keyspace.meter().on_lookups(searches);
    number("idmp-duration", extension.retention.seconds, replies);
    number("idmp-maxsize", extension.retention.requests, replies);
    number("pids-tracked", stream.producers_len(now_ms), replies);
    number("iids-tracked", requests, replies);
    number("iids-added", extension.added, replies);
    number("iids-duplicates", extension.duplicates, replies);
}

struct FullInfo<'a> {
    keyspace: &'a KeyAccess,
    key: &'a [u8],
    stream: StreamRef<'a>,
    /// The most pending entries to list for each group and consumer.
    count: u64,
}

impl FullInfo<'_> {
    fn reply_group(&self, name: &[u8], group: Group, replies: &mut Replies<'_>) {
        let (keyspace, stream, count) = (self.keyspace, self.stream, self.count);
        let is_extended = stream.extension().is_some();
        replies.map(7 + usize::from(is_extended));
        replies.bulk(b"name");
        replies.bulk(name);
        id("last-delivered-id", group.last, replies);
        known("entries-read", group.read.map(|read| read as i64), replies);
        known(
            "lag",
            Progress::of(stream, keyspace.level()).lag(&group),
            replies,
        );
        let pending = stream.pending_len(group.number);
        number("pel-count", pending, replies);
        if is_extended {
            number("nacked-count", stream.released_len(group.number), replies);
        }
        replies.bulk(b"pending");
        replies.array(pending.min(count) as usize);
        keyspace.meter().on_lookups(2 * pending.min(count));
        let all = stream.pending(group.number, Id::MIN, Id::MAX);
        for (id, pending) in all.take(pending.min(count) as usize) {
            replies.array(4);
            reply_id(id, replies);
            replies.bulk(stream.consumer_name(group.number, pending.consumer));
            replies.integer(pending.delivered_ms as i64);
            replies.integer(pending.times as i64);
        }
        replies.bulk(b"consumers");
        replies.array(stream.consumers_len(group.number) as usize);
        for (name, mut consumer) in stream.consumers(group.number) {
            consumer.seen_ms = keyspace.last_poll_ms(self.key, group.number, &consumer);
            self.reply_consumer(group.number, name, consumer, replies);
        }
    }

    fn reply_consumer(
        &self,
        group: u64,
        name: &[u8],
        consumer: Consumer,
        replies: &mut Replies<'_>,
    ) {
        let (keyspace, stream, count) = (self.keyspace, self.stream, self.count);
        replies.map(5);
        replies.bulk(b"name");
        replies.bulk(name);
        number("seen-time", consumer.seen_ms, replies);
        let active = consumer.active_ms.map_or(-1, |active| active as i64);
        known("active-time", Some(active), replies);
        let held = stream.held_len(group, consumer.number);
        number("pel-count", held, replies);
        keyspace.meter().on_lookups(2 * (held.min(count) + 1));
        replies.bulk(b"pending");
        let ids = stream.held(group, consumer.number, Id::MIN, Id::MAX);
        let ids = ids.take(held.min(count) as usize);
        let pending: Vec<_> = ids
            .filter_map(|id| Some((id, stream.pending_at(group, id)?)))
            .collect();
        replies.array(pending.len());
        for (id, pending) in pending {
            replies.array(3);
            reply_id(id, replies);
            replies.integer(pending.delivered_ms as i64);
            replies.integer(pending.times as i64);
        }
    }
}

fn groups_of(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let stream = look_up(keyspace, args.get(2))?;
    let progress = Progress::of(stream, keyspace.level());
    keyspace.meter().on_lookups(4 * stream.groups_len());
    replies.array(stream.groups_len() as usize);
    for (name, group) in stream.groups() {
        replies.map(6);
        replies.bulk(b"name");
        replies.bulk(name);
        number("consumers", stream.consumers_len(group.number), replies);
        number("pending", stream.pending_len(group.number), replies);
        id("last-delivered-id", group.last, replies);
        known("entries-read", group.read.map(|read| read as i64), replies);
        known("lag", progress.lag(&group), replies);
    }
    Ok(())
}

fn consumers(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let stream = look_up(keyspace, args.get(2))?;
    let Some(group) = stream.group(args.get(3)) else {
        return Err(groups::no_such_group(args.get(2), args.get(3)));
    };
    let now_ms = keyspace.reading_clock().get();
    let consumers = stream.consumers_len(group.number);
    keyspace.meter().on_lookups(2 * consumers);
    replies.array(consumers as usize);
    for (name, consumer) in stream.consumers(group.number) {
        replies.map(4);
        replies.bulk(b"name");
        replies.bulk(name);
        let held = stream.held_len(group.number, consumer.number);
        number("pending", held, replies);
        let since = |ms: u64| now_ms.saturating_sub(ms);
        let seen_ms = keyspace.last_poll_ms(args.get(2), group.number, &consumer);
        number("idle", since(seen_ms), replies);
        let inactive = consumer.active_ms.map_or(-1, |ms| since(ms) as i64);
        known("inactive", Some(inactive), replies);
    }
    Ok(())
}

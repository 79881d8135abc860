//! The type descriptor of streams, for generic commands and tools.

use kvorum_base::UnixMillis;
use kvorum_keyspace::KeyAccess;
use kvorum_keyspace::collection::stream::{
    Assembly, Extension, Group, Id, Pending, Request, Retention, StreamRef,
};
use kvorum_keyspace::collection::{CollectionRef, Kind};
use kvorum_rdb::{Counters, Part};
use kvorum_resp::Replies;
use kvorum_resp::answer::Elements;

use super::ranges::reply_entries;
use super::{claiming, deleting, groups, info, producers, reading, releasing};
use crate::types::client::{Browsing, Page, Rows};
use crate::types::rdb::{PartPosition, Sink, Source};
use crate::types::{CollectionType, ValueType};

pub(crate) static TYPE: ValueType = ValueType {
    name: "stream",
    rule: None,
    commands: &[
        super::SPECS,
        reading::SPECS,
        groups::SPECS,
        claiming::SPECS,
        releasing::SPECS,
        deleting::SPECS,
        producers::SPECS,
        info::SPECS,
    ],
    collection: Some(CollectionType {
        kind: Kind::Stream,
        encoding: |_| "stream",
        reply,
        save,
        load,
        changes: super::changes::changes,
    }),
    rdb: kvorum_rdb::Kind::Stream,
    page_code: 6,
    len_command: "XLEN",
    preview: Browsing {
        command: "XRANGE",
        counts_bytes: false,
        options: |page| {
            let options = [page.cursor, "+", "COUNT", &page.count().to_string()];
            options.map(String::from).into()
        },
        rows,
    },
    copying: None,
};

fn reply(keyspace: &KeyAccess, all: CollectionRef<'_>, _: UnixMillis, replies: &mut Replies<'_>) {
    let stream = all.as_stream();
    reply_entries(keyspace, stream, 0..stream.len(), replies);
}

fn saved(id: Id) -> kvorum_rdb::Id {
    kvorum_rdb::Id(id.ms, id.sequence)
}

fn save(
    collection: CollectionRef<'_>,
    clock: UnixMillis,
    position: &mut PartPosition,
    each: Sink<'_>,
) -> Option<()> {
    let stream = collection.as_stream();
    let len = stream.len();
    for entry in stream.entries(position.step.min(len)..len) {
        let args = entry
            .fields()
            .flat_map(|(name, value)| [name.bytes(), value.bytes()]);
        let args = Vec::from_iter(args);
        each(Part::Entry(
            saved(entry.id),
            &Vec::from_iter(args.iter().map(|arg| &**arg)),
        ))?;
        position.step += 1;
    }
    if position.step == len {
        let head = stream.head();
        each(Part::Counters(Counters {
            last: saved(head.last),
            deleted: saved(head.deleted),
            added: head.added,
        }))?;
        position.step += 1;
    }
    let extension = stream.extension();
    let (mut first, steps) = (len + 1, 3 + u64::from(extension.is_some()));
    let done = ((position.step - first) / steps).min(stream.groups_len());
    first += done * steps;
    for (name, group) in stream.groups().skip(done as usize) {
        save_group(stream, name, group, first, position, each)?;
        first += steps;
        (position.step, position.within) = (first, (0, 0));
    }
    extension.map_or(Some(()), |all| {
        save_requests(stream, all, clock, first, position, each)
    })
}

/// Saves a consumer group as RDB parts, resuming at `position`. The group begins at step number `first`.
fn save_group(
    stream: StreamRef<'_>,
    name: &[u8],
    group: Group,
    first: u64,
    position: &mut PartPosition,
    each: Sink<'_>,
) -> Option<()> {
    if position.step == first {
        each(Part::Group(name, saved(group.last), group.read))?;
        position.step += 1;
    }
    if position.step == first + 1 {
        for (name, consumer) in stream
            .consumers(group.number)
            .skip(position.within.0 as usize)
        {
            each(Part::Consumer(name, consumer.seen_ms as i64))?;
            position.within.0 += 1;
        }
        (position.step, position.within) = (position.step + 1, (0, 0));
    }
    let part = |id, pending: Pending| Part::Pending {
        id: saved(id),
        consumer: (!pending.is_released())
            .then(|| stream.consumer_name(group.number, pending.consumer)),
        delivered_ms: pending.delivered_ms as i64,
        times: pending.times,
    };
    if position.step == first + 2 {
        let (ms, sequence) = position.within;
        let all = stream.pending(group.number, Id { ms, sequence }, Id::MAX);
        for (id, pending) in all.filter(|(_, pending)| !pending.is_released()) {
            position.within = (id.ms, id.sequence);
            each(part(id, pending))?;
        }
        (position.step, position.within) = (position.step + 1, (0, 0));
    }
    for (id, pending) in stream.released(group.number, position.within.0) {
        each(part(id, pending))?;
        position.within.0 += 1;
    }
    Some(())
}

/// Saves a stream's IDMP settings as RDB part number `first`. Then saves the unexpired records by which it
/// deduplicates XADDs.
fn save_requests(
    stream: StreamRef<'_>,
    extension: Extension,
    clock: UnixMillis,
    first: u64,
    position: &mut PartPosition,
    each: Sink<'_>,
) -> Option<()> {
    let retention = extension.retention;
    if position.step == first && retention != Retention::default() {
        each(Part::Retention(retention.seconds, retention.requests))?;
    }
    position.step = first + 1;
    let all = stream.request_indexes();
    let rest = all.start.saturating_add(position.within.0).min(all.end)..all.end;
    for Request { producer, name, id } in stream.requests(rest) {
        if id >= retention.first_kept(clock.get()) {
            each(Part::Request(producer, name, saved(id)))?;
        }
        position.within.0 += 1;
    }
    match (extension.added, extension.duplicates) {
        (0, 0) => Some(()),
        (added, duplicates) => each(Part::RequestCounters(added, duplicates)),
    }
}

fn load(_: &KeyAccess, source: Source<'_>) -> Option<Vec<u8>> {
    let own = |kvorum_rdb::Id(ms, sequence)| Id { ms, sequence };
    let time = |ms: i64| ms.max(0) as u64;
    let mut stream = Assembly::default();
    source(&mut |part| {
        match part {
            Part::Entry(id, args) => stream.entry(own(id), args)?,
            Part::Counters(all) => stream.counters(own(all.last), own(all.deleted), all.added),
            Part::Group(name, last, read) => stream.group(name, own(last), read),
            Part::Consumer(name, seen_ms) => stream.consumer(name, time(seen_ms))?,
            Part::Pending {
                id,
                consumer,
                delivered_ms,
                times,
            } => match consumer {
                Some(consumer) => stream.pending(own(id), consumer, time(delivered_ms), times)?,
                None => stream.released(own(id), times)?,
            },
            Part::Retention(seconds, requests) => {
                stream.retention(Retention { seconds, requests })?;
            }
            Part::Request(producer, name, id) => {
                let id = own(id);
                stream.request(Request { producer, name, id })?;
            }
            Part::RequestCounters(added, duplicates) => stream.request_counters(added, duplicates),
            _ => return None,
        }
        Some(())
    })?;
    stream.finish()
}

fn rows(page: &mut Page<'_>, reply: &mut Elements<'_>) -> Option<Rows> {
    let mut rows = Rows::new();
    for _ in 0..reply.array()? {
        reply.array()?;
        let (id, fields) = (reply.text().map(page.abridge)?, page.rows(reply, 2)?);
        let lines = Vec::from_iter(fields.iter().map(|pair| pair.join(": ")));
        rows.push(vec![id, lines.join("\n")]);
    }
    let last = page.next.take().and(rows.get(page.count() as usize - 1));
    page.next = last.map(|last| format!("({}", last[0]));
    Some(rows)
}

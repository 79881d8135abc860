//! The description of streams.

use kvorum_base::UnixMillis;
use kvorum_keyspace::KeyAccess;
use kvorum_keyspace::collection::stream::{Assembly, Id};
use kvorum_keyspace::collection::{CollectionRef, Kind};
use kvorum_rdb::{Counters, Part};
use kvorum_resp::Replies;
use kvorum_resp::answer::Elements;

use super::ranges::tell_entries;
use super::{claiming, deleting, groups, info, reading};
use crate::types::client::{Browsing, Page, Rows};
use crate::types::rdb::{Place, Sink, Source};
use crate::types::{CollectionType, ValueType};

pub(crate) static TYPE: ValueType = ValueType {
    name: "stream",
    rule: None,
    commands: &[
        super::SPECS,
        reading::SPECS,
        groups::SPECS,
        claiming::SPECS,
        deleting::SPECS,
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
    tell_entries(keyspace, stream, 0..stream.len(), replies);
}

fn saved(id: Id) -> kvorum_rdb::Id {
    kvorum_rdb::Id(id.ms, id.sequence)
}

fn save(
    collection: CollectionRef<'_>,
    _: UnixMillis,
    place: &mut Place,
    each: Sink<'_>,
) -> Option<()> {
    let stream = collection.as_stream();
    let len = stream.len();
    for entry in stream.entries(place.step.min(len)..len) {
        let words = entry
            .fields()
            .flat_map(|(name, value)| [name.bytes(), value.bytes()]);
        let words = Vec::from_iter(words);
        each(Part::Entry(
            saved(entry.id),
            &Vec::from_iter(words.iter().map(|word| &**word)),
        ))?;
        place.step += 1;
    }
    if place.step == len {
        let head = stream.head();
        each(Part::Counters(Counters {
            last: saved(head.last),
            deleted: saved(head.deleted),
            added: head.added,
        }))?;
        place.step += 1;
    }
    let behind_counters = |place: &Place| place.step - len - 1;
    for (name, group) in stream.groups().skip((behind_counters(place) / 3) as usize) {
        if behind_counters(place) % 3 == 0 {
            each(Part::Group(name, saved(group.last), group.read))?;
            place.step += 1;
        }
        if behind_counters(place) % 3 == 1 {
            for (name, consumer) in stream.consumers(group.number).skip(place.within.0 as usize) {
                each(Part::Consumer(name, consumer.seen_ms as i64))?;
                place.within.0 += 1;
            }
            (place.step, place.within) = (place.step + 1, (0, 0));
        }
        let (ms, sequence) = place.within;
        for (id, pending) in stream.pending(group.number, Id { ms, sequence }, Id::MAX) {
            place.within = (id.ms, id.sequence);
            each(Part::Pending {
                id: saved(id),
                consumer: stream.consumer_name(group.number, pending.consumer),
                delivered_ms: pending.delivered_ms as i64,
                times: pending.times,
            })?;
        }
        (place.step, place.within) = (place.step + 1, (0, 0));
    }
    Some(())
}

fn load(_: &KeyAccess, source: Source<'_>) -> Option<Vec<u8>> {
    let own = |kvorum_rdb::Id(ms, sequence)| Id { ms, sequence };
    let time = |ms: i64| ms.max(0) as u64;
    let mut stream = Assembly::default();
    source(&mut |part| {
        match part {
            Part::Entry(id, words) => stream.entry(own(id), words)?,
            Part::Counters(all) => stream.counters(own(all.last), own(all.deleted), all.added),
            Part::Group(name, last, read) => stream.group(name, own(last), read),
            Part::Consumer(name, seen_ms) => stream.consumer(name, time(seen_ms))?,
            Part::Pending {
                id,
                consumer,
                delivered_ms,
                times,
            } => stream.pending(own(id), consumer, time(delivered_ms), times)?,
            // kvorum has no XADD IDMP, and the entries are whole without the producers' requests.
            Part::Producers => {}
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

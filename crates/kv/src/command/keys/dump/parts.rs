//! A value as the parts of [`kvorum_rdb`], from any place in it on.

use kvorum_base::UnixMillis;
use kvorum_keyspace::ValueRef;
use kvorum_keyspace::collection::stream::{Id, StreamRef};
use kvorum_keyspace::collection::{CollectionRef, Fields, Kind, score};
use kvorum_rdb::{self as rdb, Counters, Part};

use crate::types::collections::member_of;

/// Where a part stands in its value. The first one has all zero.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Place {
    /// The number of an element. In a stream the entries are followed by one number for the counters, and by
    /// three for each group: itself, its consumers, its pending entries.
    pub(crate) step: u64,
    /// The number of a consumer, or the id of a pending entry.
    pub(crate) within: (u64, u64),
}

type Visit<'a, E> = &'a mut dyn FnMut(Part<'_>) -> Result<(), E>;

pub(crate) fn kind_of(kind: Kind) -> rdb::Kind {
    match kind {
        Kind::Hash => rdb::Kind::Hash,
        Kind::List => rdb::Kind::List,
        Kind::Set => rdb::Kind::Set,
        Kind::SortedSet => rdb::Kind::SortedSet,
        Kind::Stream => rdb::Kind::Stream,
    }
}

/// Whether a collection has a field that ends, and has not ended yet.
pub(crate) fn is_timed(collection: CollectionRef<'_>, clock: UnixMillis) -> bool {
    let has_one = |fields: Fields<'_>| {
        fields.ended_len() == 0 || fields.iter().any(|field| field.deadline.is_some())
    };
    collection.has_deadlines() && has_one(collection.fields(clock))
}

/// Shows `each` the parts from `place` on. If it fails, `place` is that of the part which it did not take.
pub(crate) fn visit<E>(
    value: ValueRef<'_>,
    clock: UnixMillis,
    place: &mut Place,
    each: Visit<'_, E>,
) -> Result<(), E> {
    let collection = match value {
        ValueRef::String(text) => return each(Part::Text(&text.whole())),
        ValueRef::Collection(collection) => collection,
    };
    if collection.kind() == Kind::Stream {
        return visit_stream(collection.as_stream(), place, each);
    }
    for one in collection.row().range(place.step, u64::MAX) {
        match collection.kind() {
            Kind::Set => each(Part::Text(member_of(one)))?,
            Kind::SortedSet => each(Part::Scored(score::member_of(one), score::score_of(one)))?,
            Kind::Hash if one.has_ended(clock) => {}
            Kind::Hash => {
                let end = one.deadline.map(|end| end.get() as i64);
                each(Part::Field(member_of(one), one.value, end))?;
            }
            Kind::List | Kind::Stream => each(Part::Text(one.value))?,
        }
        place.step += 1;
    }
    Ok(())
}

fn told(id: Id) -> rdb::Id {
    rdb::Id(id.ms, id.sequence)
}

fn visit_stream<E>(stream: StreamRef<'_>, place: &mut Place, each: Visit<'_, E>) -> Result<(), E> {
    let len = stream.len();
    for entry in stream.entries(place.step.min(len)..len) {
        let words = entry.fields().flat_map(|field| [field.key, field.value]);
        each(Part::Entry(told(entry.id), &words.collect::<Vec<_>>()))?;
        place.step += 1;
    }
    if place.step == len {
        let head = stream.head();
        each(Part::Counters(Counters {
            last: told(head.last),
            deleted: told(head.deleted),
            added: head.added,
        }))?;
        place.step += 1;
    }
    let behind_counters = |place: &Place| place.step - len - 1;
    for (name, group) in stream.groups().skip((behind_counters(place) / 3) as usize) {
        if behind_counters(place) % 3 == 0 {
            each(Part::Group(name, told(group.last), group.read))?;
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
                id: told(id),
                consumer: stream.consumer_name(group.number, pending.consumer),
                delivered_ms: pending.delivered_ms as i64,
                times: pending.times,
            })?;
        }
        (place.step, place.within) = (place.step + 1, (0, 0));
    }
    Ok(())
}

//! Values as payloads of Redis. [`kvorum_rdb`] knows the bytes; this module turns elements into its parts and
//! back.
//!
//! A payload may come from anybody, and every replica reads it in one step. So both ways count the same
//! [`Size`] and stop at the same limits: RESTORE takes whatever DUMP tells. Both also count their work when
//! they refuse, or a script could repeat that for nothing.

use std::io;

use kvorum_base::UnixMillis;
use kvorum_keyspace::collection::stream::{Assembly, Id};
use kvorum_keyspace::collection::{CollectionRef, Element, Kind, order, put, score};
use kvorum_keyspace::{Keyspace, ValueRef};
use kvorum_rdb::{self as rdb, Counters, Part, Version};

use super::{Restored, parts};
use crate::limits::{COMBINED_ELEMENTS_MAX, EXPANDED_BYTES_MAX, VALUE_BYTES_MAX};

/// What a payload has besides a long string: code, length, version and checksum.
pub(super) const AROUND_STRING_BYTES: usize = 16;

/// DUMP searches a stream so often for each of its groups.
const SEARCHES_PER_GROUP: u64 = 8;

/// How much the parts of a value have been so far.
#[derive(Default)]
struct Size {
    elements: u64,
    bytes: usize,
}

impl Size {
    /// Counts a part; false once the value is beyond the limits.
    fn admits(&mut self, part: Part<'_>) -> bool {
        let (elements, bytes) = match part {
            Part::Text(text) | Part::Scored(text, _) | Part::Group(text, ..) => (1, text.len()),
            Part::Field(field, value, _) => (1, field.len() + value.len()),
            Part::Entry(_, words) => (1, words.iter().map(|word| word.len() + 1).sum()),
            // A stream keeps each of these twice.
            Part::Consumer(name, _) | Part::Pending { consumer: name, .. } => (2, name.len()),
            Part::Counters(_) => (1, 0),
            Part::Producers | Part::Foreign(_) | Part::TooLarge => (0, 0),
        };
        self.elements += elements;
        self.bytes += bytes;
        self.elements <= COMBINED_ELEMENTS_MAX && self.bytes <= VALUE_BYTES_MAX
    }
}

/// The payload of a value; `None` if it is more than RESTORE takes.
pub(super) fn dumped(keyspace: &Keyspace, value: ValueRef<'_>) -> Option<Vec<u8>> {
    let clock = keyspace.expiry_clock();
    let (kind, version) = match value {
        ValueRef::String(_) => (rdb::Kind::String, Version::Common),
        ValueRef::Collection(collection) if collection.len() > COMBINED_ELEMENTS_MAX => {
            return None;
        }
        ValueRef::Collection(collection) => {
            keyspace.meter().on_places(collection.len());
            if collection.kind() == Kind::Stream {
                let groups = collection.as_stream().groups_len();
                keyspace.meter().on_places(groups * SEARCHES_PER_GROUP);
            }
            form_of(collection, clock)
        }
    };
    let mut size = Size::default();
    let payload = rdb::payload_of_value(kind, version, |writer| {
        let mut put = |part: Part<'_>| match size.admits(part) {
            true => writer.put(part),
            false => Err(io::ErrorKind::FileTooLarge.into()),
        };
        parts::visit(value, clock, &mut parts::Place::default(), &mut put)
    });
    keyspace.meter().on_bytes(4 * size.bytes);
    payload
        .ok()
        .filter(|payload| payload.len() <= VALUE_BYTES_MAX)
}

/// The type of a collection, and the oldest version that holds it.
fn form_of(collection: CollectionRef<'_>, clock: UnixMillis) -> (rdb::Kind, Version) {
    match parts::is_timed(collection, clock) {
        true => (rdb::Kind::Hash, Version::Redis74),
        false => (parts::kind_of(collection.kind()), Version::Common),
    }
}

/// A payload holds no value that kvorum takes. Redis has one text for all reasons.
struct Unsound;

impl From<rdb::Error> for Unsound {
    fn from(_: rdb::Error) -> Self {
        Self
    }
}

/// What a payload holds; `None` if that is no sound value within the limits.
pub(super) fn restored(keyspace: &Keyspace, payload: &[u8]) -> Option<Restored<'static>> {
    let meter = keyspace.meter();
    meter.on_bytes(4 * payload.len());
    let (encoding, value) = rdb::open_payload(payload).ok()?;
    let kind = encoding.kind()?;
    let (mut making, mut size) = (Making::default(), Size::default());
    let mut allowance = EXPANDED_BYTES_MAX;
    let read = rdb::read_value_within(value, encoding, &mut allowance, |part| {
        let is_taken = size.admits(part) && making.take(keyspace, kind, part).is_some();
        is_taken.then_some(()).ok_or(Unsound)
    });
    // The reader passes over words that no part shows, such as those of a stream's deleted entries.
    let bytes = value.len() as u64 + EXPANDED_BYTES_MAX - allowance;
    match kind {
        rdb::Kind::String => meter.on_bytes(bytes as usize),
        rdb::Kind::Stream => meter.on_elements(bytes / 2),
        _ => meter.on_elements(bytes / 8),
    }
    meter.on_bytes(4 * size.bytes);
    meter.on_places(2 * size.elements);
    read.ok()?;
    making.finish(kind)
}

/// The parts that were read. Each type of values uses one of the fields.
#[derive(Default)]
struct Making {
    /// A string, or the elements of a list as they lie in a leaf.
    bytes: Vec<u8>,
    /// Keys, values and deadlines, in the order in which they came.
    members: Vec<(Vec<u8>, Vec<u8>, Option<UnixMillis>)>,
    stream: Assembly,
}

impl Making {
    fn take(&mut self, keyspace: &Keyspace, kind: rdb::Kind, part: Part<'_>) -> Option<()> {
        let own = |rdb::Id(ms, sequence)| Id { ms, sequence };
        let time = |ms: i64| ms.max(0) as u64;
        let key_of = |member| keyspace.locator().member(member);
        match part {
            Part::Text(text) if kind == rdb::Kind::String => self.bytes = text.to_vec(),
            Part::Text(text) if kind == rdb::Kind::List => put(&mut self.bytes, &[], text),
            Part::Text(member) => self.members.push((key_of(member), Vec::new(), None)),
            Part::Field(field, value, end) => {
                let deadline = end.map(|end| UnixMillis(time(end)));
                self.members.push((key_of(field), value.to_vec(), deadline));
            }
            Part::Scored(member, score) => {
                self.members
                    .push((score::key(score, member), Vec::new(), None));
            }
            Part::Entry(id, words) => self.stream.entry(own(id), words)?,
            Part::Counters(Counters {
                last,
                deleted,
                added,
            }) => {
                self.stream.counters(own(last), own(deleted), added);
            }
            Part::Group(name, last, read) => self.stream.group(name, own(last), read),
            Part::Consumer(name, seen_ms) => self.stream.consumer(name, time(seen_ms))?,
            Part::Pending {
                id,
                consumer,
                delivered_ms,
                times,
            } => {
                self.stream
                    .pending(own(id), consumer, time(delivered_ms), times)?;
            }
            // kvorum has no XADD IDMP, and the entries are whole without what it remembers.
            Part::Producers => {}
            Part::Foreign(_) | Part::TooLarge => return None,
        }
        Some(())
    }

    fn finish(self, kind: rdb::Kind) -> Option<Restored<'static>> {
        let (kind, leaf) = match kind {
            rdb::Kind::String => return Some(Restored::String(self.bytes.into())),
            rdb::Kind::List => (Kind::List, self.bytes),
            rdb::Kind::Stream => (Kind::Stream, self.stream.finish()?),
            rdb::Kind::Set => (Kind::Set, self.arranged(Kind::Set)?),
            rdb::Kind::Hash => (Kind::Hash, self.arranged(Kind::Hash)?),
            rdb::Kind::SortedSet => (Kind::SortedSet, self.arranged(Kind::SortedSet)?),
        };
        (!leaf.is_empty()).then_some(Restored::Collection(kind, leaf))
    }

    /// The members as they lie in a leaf; `None` if one comes twice.
    fn arranged(&self, kind: Kind) -> Option<Vec<u8>> {
        let elements = self.members.iter().map(|(key, value, deadline)| Element {
            key,
            value,
            deadline: *deadline,
        });
        let is_scored = kind == Kind::SortedSet;
        let mut names: Vec<&[u8]> = (elements.clone())
            .map(|one| {
                if is_scored {
                    score::member_of(one)
                } else {
                    one.key
                }
            })
            .collect();
        names.sort_unstable();
        let are_distinct = names.is_sorted_by(|one, next| one < next);
        are_distinct.then(|| order::arranged(kind, elements.collect(), !is_scored))
    }
}

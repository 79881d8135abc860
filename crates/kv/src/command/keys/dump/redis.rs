//! DUMP payloads in Redis's format. [`kvorum_rdb`] has the encoding; each type converts its own elements.
//!
//! Payloads are untrusted, and every replica reads one in a single step. So DUMP and RESTORE count the same
//! [`Size`] and stop at the same limits: RESTORE accepts every output of DUMP. Both also count their work
//! when they refuse, or a script could repeat that for free.

use std::io;

use kvorum_keyspace::collection::Kind;
use kvorum_keyspace::{Feature, KeyAccess, Rule, ValueRef};
use kvorum_rdb::{self as rdb, Part, Version};

use super::Restored;
use crate::limits::COMBINED_ELEMENTS_MAX;
use crate::types::ValueType;
use crate::types::rdb::{PartPosition, Sink, Source, is_extended, is_timed, save};

/// Bytes of a payload around a long string: code, length, version and checksum.
pub(super) const AROUND_STRING_BYTES: usize = 16;

/// DUMP counts this many lookups as work for each consumer group of a stream.
const SEARCHES_PER_GROUP: u64 = 8;

/// The running size of a value's parts.
#[derive(Default)]
struct Size {
    elements: u64,
    bytes: usize,
}

impl Size {
    /// Adds one RDB part to the running size. Returns false once the value has too many elements or bytes.
    fn admits(&mut self, part: Part<'_>, bytes_max: usize) -> bool {
        let (elements, bytes) = match part {
            Part::Text(text)
            | Part::Scored(text, _)
            | Part::Group(text, ..)
            | Part::Chunk(_, text) => (1, text.len()),
            Part::Field(field, value, _) => (1, field.len() + value.len()),
            Part::Entry(_, args) => (1, args.iter().map(|arg| arg.len() + 1).sum()),
            // kvorum stores each consumer, pending entry and idempotency record as two elements.
            Part::Consumer(name, _) => (2, name.len()),
            Part::Pending { consumer, .. } => (2, consumer.map_or(0, <[u8]>::len)),
            Part::Request(producer, name, _) => (2, producer.len() + name.len()),
            Part::Counters(_) => (1, 0),
            Part::Retention(..) | Part::RequestCounters(..) | Part::Foreign(_) | Part::TooLarge => {
                (0, 0)
            }
        };
        self.elements += elements;
        self.bytes += bytes;
        self.elements <= COMBINED_ELEMENTS_MAX && self.bytes <= bytes_max
    }
}

/// Returns the payload of a value, or `None` if it is larger than RESTORE accepts.
pub(super) fn dumped(
    keyspace: &KeyAccess,
    value: ValueRef<'_>,
    bytes_max: usize,
) -> Option<Vec<u8>> {
    let clock = keyspace.expiry_clock();
    if let ValueRef::Collection(collection) = value {
        if collection.len() > COMBINED_ELEMENTS_MAX {
            return None;
        }
        keyspace.meter().on_lookups(collection.len());
        if collection.kind() == Kind::Stream {
            let groups = collection.as_stream().groups_len();
            keyspace.meter().on_lookups(groups * SEARCHES_PER_GROUP);
        }
    }
    // Use the oldest RDB version that can represent the value.
    let version = match is_timed(value, clock) {
        true => Version::Redis74,
        false if is_extended(value, clock) => Version::Redis88,
        false => Version::Common,
    };
    let mut size = Size::default();
    let payload = rdb::payload_of_value(ValueType::of(value).rdb, version, |writer| {
        let mut put = |part: Part<'_>| size.admits(part, bytes_max).then(|| writer.put(part))?.ok();
        save(value, clock, &mut PartPosition::default(), &mut put)
            .ok_or(io::ErrorKind::Other.into())
    });
    keyspace.meter().on_bytes(4 * size.bytes);
    payload.ok().filter(|payload| payload.len() <= bytes_max)
}

/// The error for a payload without a value that kvorum accepts. Redis has one error text for all reasons.
struct Unsound;

impl From<rdb::Error> for Unsound {
    fn from(_: rdb::Error) -> Self {
        Self
    }
}

/// Decodes a DUMP payload in Redis's format; `None` if it is invalid or too large. `bytes_max` limits both
/// the value and the decompressed size of its strings.
pub(super) fn restored(
    keyspace: &KeyAccess,
    payload: &[u8],
    bytes_max: usize,
) -> Option<Restored<'static>> {
    let meter = keyspace.meter();
    meter.on_bytes(4 * payload.len());
    // The proposer of a client's RESTORE accepts payloads whatever the level is.
    if !keyspace.has_feature(Feature::NewerPayloads) && !rdb::is_early_payload(payload) {
        return None;
    }
    let (encoding, value) = rdb::open_payload(payload).ok()?;
    let kind = encoding.kind()?;
    let value_type = ValueType::of_rdb(kind)
        .filter(|found| found.rule.is_none_or(|rule| keyspace.follows(rule)))?;
    let (mut size, mut allowance) = (Size::default(), bytes_max as u64);
    let restored = load(keyspace, value_type, &mut |sink| {
        let (mut take, mut has_nameless) = (
            |part: Part<'_>| size.admits(part, bytes_max).then(|| sink(part))?,
            false,
        );
        let read = rdb::read_value_within(value, &encoding, &mut allowance, |part| {
            let taken = match keyspace.follows(Rule::CommandsOf88) {
                true => take(part),
                false => take_simplified(part, &mut has_nameless, &mut take),
            };
            taken.ok_or(Unsound)
        });
        read.ok()
    });
    // Also charge for data that the reader skips, such as a stream's deleted entries.
    let bytes = value.len() as u64 + bytes_max as u64 - allowance;
    match kind {
        rdb::Kind::String => meter.on_bytes(bytes as usize),
        rdb::Kind::Stream => meter.on_elements(bytes / 2),
        _ => meter.on_elements(bytes / 8),
    }
    meter.on_bytes(4 * size.bytes);
    meter.on_lookups(2 * size.elements);
    restored
}

/// Passes a part of a restored stream to `take`, adapted to a feature level without XNACK and idempotent
/// XADD. Idempotency data is dropped, and a pending entry without an owner goes to a consumer named "".
/// `has_nameless` says whether the current group already has that consumer.
fn take_simplified(mut part: Part<'_>, has_nameless: &mut bool, take: Sink<'_>) -> Option<()> {
    match &mut part {
        Part::Retention(..) | Part::Request(..) | Part::RequestCounters(..) => return Some(()),
        Part::Group(..) => *has_nameless = false,
        Part::Consumer([], _) => *has_nameless = true,
        Part::Pending {
            consumer: consumer @ None,
            ..
        } => {
            if !std::mem::replace(has_nameless, true) {
                take(Part::Consumer(b"", 0))?;
            }
            *consumer = Some(b"");
        }
        _ => {}
    }
    take(part)
}

fn load(keyspace: &KeyAccess, of: &ValueType, source: Source<'_>) -> Option<Restored<'static>> {
    if let Some(collection) = &of.collection {
        let leaf = (collection.load)(keyspace, source)?;
        return (!leaf.is_empty()).then_some(Restored::Collection(collection.kind, leaf));
    }
    let mut bytes = Vec::new();
    source(&mut |part| {
        let Part::Text(text) = part else { return None };
        bytes = text.to_vec();
        Some(())
    })?;
    Some(Restored::String(bytes.into()))
}

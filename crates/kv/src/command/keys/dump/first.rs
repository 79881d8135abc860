//! The DUMP format of the first feature level. DUMP produces it only there; RESTORE always accepts it.
//!
//! ```text
//! payload      "kvorum" 6 | version 1 | type 1 | value | CRC32C of all before it, 4 LE
//! string       its bytes
//! list         each element: its length, varint | bytes |, the first one first
//! set          each member, likewise, rising
//! hash         each field and its value, likewise, by rising fields
//! sorted set   each member, likewise | its score, 8 LE |, by rising members
//! stream       what it is made of, key and value of each element, likewise, by rising keys
//! ```
//!
//! A payload has no keyed hash, so it is valid in any cluster. Payloads are untrusted, and the ascending
//! order rules out duplicate members before a value is built. The type is [`ValueRef::type_number`].

use kvorum_base::Malformed;
use kvorum_base::crc::crc32c;
use kvorum_base::cursor::{Reader, put_block};
use kvorum_keyspace::collection::encoding::{Record, Records};
use kvorum_keyspace::collection::{self, CollectionRef, HASH_BYTES, Kind, order, put, score};
use kvorum_keyspace::{KeyAccess, Locator, Rule, ValueRef};

use super::{BAD_DATA, NO_PAYLOAD, Restored};
use crate::encode::number;
use crate::limits::{COMBINED_ELEMENTS_MAX, VALUE_BYTES_MAX};
use crate::refusal::{Refusal, fixed};
use crate::types::ValueType;

const MARK: &[u8] = b"kvorum";
const VERSION: u8 = 1;
const CRC_BYTES: usize = 4;
const SCORE_BYTES: usize = 8;
/// An element in a DUMP payload is at most this many bytes smaller than in the keyspace. The keyspace also
/// stores a hash, an expiry time and more length fields.
const OMITTED_BYTES_MAX: u64 = 16;

/// The bytes of a DUMP payload besides its value: marker, version, type and checksum.
pub(super) const AROUND_BYTES: usize = MARK.len() + 2 + CRC_BYTES;

const OF_REDIS: Refusal = fixed(
    "ERR this is a payload of Redis, which kvorum does not read: 'kvorum ctl import' copies a running Redis",
);

/// Returns the payload of a value, or `None` if it is larger than RESTORE accepts.
pub(super) fn dumped(keyspace: &KeyAccess, value: ValueRef<'_>) -> Option<Vec<u8>> {
    let sealed = |bytes: &[u8]| {
        keyspace.meter().on_bytes(2 * bytes.len());
        payload_of(value.type_number() as u8, bytes)
    };
    match value {
        ValueRef::String(text) => Some(sealed(text.flat()?)),
        ValueRef::Collection(collection) => {
            let len = collection.len().min(COMBINED_ELEMENTS_MAX);
            keyspace.meter().on_lookups(len);
            let (row, mut encoded) = (collection.row(), Vec::new());
            if row.len() > len || row.bytes() > VALUE_BYTES_MAX as u64 + len * OMITTED_BYTES_MAX {
                return None;
            }
            row.encode(0, len, keyspace.locator(), &mut encoded);
            let bytes = bytes_of(collection.kind(), &encoded);
            (bytes.len() <= VALUE_BYTES_MAX - AROUND_BYTES).then(|| sealed(&bytes))
        }
    }
}

fn payload_of(kind: u8, value: &[u8]) -> Vec<u8> {
    let mut payload = [MARK, &[VERSION, kind], value].concat();
    payload.extend_from_slice(&crc32c(&payload).to_le_bytes());
    payload
}

/// Converts a collection's encoded elements to the value bytes of a payload.
fn bytes_of(kind: Kind, encoded: &[u8]) -> Vec<u8> {
    let mut elements: Vec<(&[u8], Record<'_>)> = Records::new(encoded)
        .map(|element| match kind {
            Kind::List => (element.value, element),
            Kind::Set | Kind::Hash => (&element.key[HASH_BYTES..], element),
            Kind::SortedSet => (score::parts_of(element.key).1, element),
            _ => (element.key, element),
        })
        .collect();
    if kind != Kind::List {
        elements.sort_unstable_by_key(|(member, _)| *member);
    }
    let mut bytes = Vec::new();
    for (member, element) in elements {
        put_block(&mut bytes, member);
        match kind {
            Kind::List | Kind::Set => {}
            Kind::SortedSet => {
                bytes.extend_from_slice(&score::parts_of(element.key).0.to_bits().to_le_bytes());
            }
            _ => put_block(&mut bytes, element.value),
        }
    }
    bytes
}

/// Decodes a DUMP payload's collection type. `None` for a string, or a type added after feature level 1.
fn collection_of(kind: u8) -> Option<Kind> {
    Kind::of_number(kind.checked_sub(1)?).filter(|kind| ValueType::stored_as(*kind).rule.is_none())
}

/// Validates a DUMP payload in kvorum's own format, and returns its type and value bytes. With `names_redis`,
/// a payload in Redis's format gets an error that explains how to migrate, and not a corruption error.
pub(super) fn checked(payload: &[u8], names_redis: bool) -> Result<(u8, &[u8]), Refusal> {
    let content = payload.strip_prefix(MARK).and_then(|rest| {
        let (content, crc) = rest.split_last_chunk::<CRC_BYTES>()?;
        let len = payload.len() - CRC_BYTES;
        let is_whole = crc32c(&payload[..len]) == u32::from_le_bytes(*crc);
        let ([version, kind], value) = content.split_first_chunk()?;
        (is_whole && *version == VERSION).then_some((*kind, value))
    });
    let Some((kind, value)) = content else {
        return Err(match names_redis && looks_like_redis(payload) {
            true => OF_REDIS,
            false => NO_PAYLOAD,
        });
    };
    let is_valid = collection_of(kind).map_or(kind == 1, |kind| is_valid(kind, value));
    match is_valid && value.len() <= VALUE_BYTES_MAX {
        true => Ok((kind, value)),
        false => Err(BAD_DATA),
    }
}

/// Whether bytes end as Redis's payloads do: with the version of the format, then eight bytes of checksum.
fn looks_like_redis(payload: &[u8]) -> bool {
    /// The range of RDB versions that Redis or one of its forks has used or will use soon.
    const VERSIONS: std::ops::RangeInclusive<u16> = 5..=99;
    let version = payload.len().checked_sub(10).map(|at| &payload[at..at + 2]);
    version.is_some_and(|bytes| VERSIONS.contains(&u16::from_le_bytes([bytes[0], bytes[1]])))
}

/// Builds the value from a type number and bytes that have passed [`checked`].
pub(super) fn restored<'a>(keyspace: &KeyAccess, kind: u8, value: &'a [u8]) -> Restored<'a> {
    let keeps_order = keyspace.follows(Rule::MembersInOrder);
    collection_of(kind).map_or(Restored::String(value.into()), |kind| {
        Restored::Collection(kind, elements(kind, value, keyspace.locator(), keeps_order))
    })
}

/// Reads one element or member, with its value or score.
fn read<'a>(kind: Kind, reader: &mut Reader<'a>) -> Result<(&'a [u8], &'a [u8]), Malformed> {
    let member = reader.block("element")?;
    let more: &[u8] = match kind {
        Kind::List | Kind::Set => &[],
        Kind::SortedSet => {
            let bytes = reader.take(SCORE_BYTES, "score")?;
            let score = f64::from_bits(number(bytes));
            if score.is_nan() || (score == 0.0 && score.is_sign_negative()) {
                return Err(reader.malformed("score"));
            }
            bytes
        }
        _ => reader.block("value")?,
    };
    Ok((member, more))
}

/// Returns true if `bytes` are a valid payload value for a collection of this kind.
fn is_valid(kind: Kind, bytes: &[u8]) -> bool {
    let (mut reader, mut last, mut count) = (Reader::new(bytes), None, 0);
    while !reader.is_empty() {
        let Ok((member, _)) = read(kind, &mut reader) else {
            return false;
        };
        let is_next = last.is_none_or(|last| last < member);
        if !is_next && kind != Kind::List {
            return false;
        }
        last = Some(member);
        count += 1;
    }
    let is_collection = (1..=COMBINED_ELEMENTS_MAX).contains(&count);
    is_collection && (kind != Kind::Stream || is_stream(bytes))
}

/// Returns true if a payload's elements form a valid stream, with consistent references among its parts.
fn is_stream(bytes: &[u8]) -> bool {
    let locator = Locator::new([0; 16]);
    let encoded = elements(Kind::Stream, bytes, &locator, false);
    collection::is_stream(&locator, &encoded)
}

/// Converts a DUMP payload's validated value bytes to the keyspace's encoding of a collection.
fn elements(kind: Kind, bytes: &[u8], locator: &Locator, keeps_order: bool) -> Vec<u8> {
    let mut reader = Reader::new(bytes);
    let mut elements: Vec<(Vec<u8>, &[u8])> = Vec::new();
    while let Ok((member, more)) = read(kind, &mut reader) {
        elements.push(match kind {
            Kind::List => (Vec::new(), member),
            Kind::Set | Kind::Hash => (locator.member(member), more),
            Kind::SortedSet => (score::key(f64::from_bits(number(more)), member), &[]),
            _ => (member.to_vec(), more),
        });
    }
    if matches!(kind, Kind::Hash | Kind::Set) {
        let elements = elements.iter().map(|(key, value)| Record {
            key,
            value,
            expiry: None,
        });
        return order::arranged(kind, elements.collect(), keeps_order);
    }
    if kind != Kind::List {
        elements.sort_unstable();
    }
    let mut encoded = Vec::with_capacity(bytes.len());
    for (key, value) in elements {
        put(&mut encoded, &key, value);
    }
    encoded
}

/// Fuzz target: panics unless the input is refused, or makes a valid value that dumps to the same bytes.
pub(super) fn fuzz(data: &[u8]) {
    let Ok((kind, value)) = checked(data, true) else {
        return;
    };
    assert_eq!(payload_of(kind, value), data, "a payload has one form");
    if let Some(kind) = collection_of(kind) {
        let locator = Locator::new([7; 16]);
        let encoded = elements(kind, value, &locator, true);
        let is_sound = CollectionRef::empty(kind).fits(&locator, 0, 0, &encoded);
        assert!(is_sound, "elements of a {kind:?} in order");
        assert_eq!(bytes_of(kind, &encoded), value, "a {kind:?} has one form");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(payload: &[u8]) -> Result<(u8, &[u8]), Refusal> {
        super::checked(payload, true)
    }

    #[test]
    fn a_payload_has_these_bytes() {
        let values: [&[u8]; 6] = [
            b"value",
            b"\x01b\x01a\x01b",
            b"\x01a\x01b",
            b"\x01b\0\0\0\0\0\0\xf0\x3f\x02ba\0\0\0\0\0\0\0\0",
            b"\0\x01v\x01b\x00",
            // A stream with the entry 5-0, which has the field `a`, and the element with its counters.
            b"\x04\0\x01\x05\0\x04\x01\x01ab\x01\x01\x08\x01\x05\0\0\0\x01\x01\0",
        ];
        for (value, kind) in values.into_iter().zip(1..) {
            let mut payload = [&b"kvorum\x01"[..], &[kind], value].concat();
            payload.extend_from_slice(&crc32c(&payload).to_le_bytes());
            assert_eq!(checked(&payload), Ok((kind, value)));
            fuzz(&payload);
            for at in 0..payload.len() {
                let mut damaged = payload.clone();
                damaged[at] ^= 0x20;
                assert!(checked(&damaged).is_err(), "byte {at}");
                assert!(checked(&payload[..at]).is_err(), "cut at {at}");
            }
        }
    }

    /// Payloads with a valid checksum that DUMP cannot produce.
    #[test]
    fn what_is_no_collection_is_refused() {
        for (kind, value) in [
            (2, &b""[..]),
            (2, b"\x05four"),
            (3, b"\x01b\x01a"),
            (3, b"\x01a\x01a"),
            (4, b"\x01a\0\0\0\0\0\0\0\x80"),
            (4, b"\x01a\0\0\0\0\0\0\xf8\x7f"),
            (4, b"\x01a\0\0\0\0\0\0\xf0"),
            (5, b"\x01a"),
            (6, b"\x01a"),
            (7, b"\x01a"),
            // A stream whose group counter is at its maximum, and one whose last id is below an entry.
            (
                6,
                b"\x01\x01\x0e\0\0\0\0\0\x08\xff\xff\xff\xff\xff\xff\xff\xff",
            ),
            (
                6,
                b"\x04\0\x01\x05\0\x04\x01\x01ab\x01\x01\x08\x01\x04\0\0\0\x01\x01\0",
            ),
            (0, b"\x01a"),
        ] {
            let refusal = checked(&payload_of(kind, value)).expect_err("no value");
            assert_eq!(refusal.text(), b"ERR Bad data format", "{kind} {value:?}");
        }
    }

    #[test]
    fn any_bytes_are_read_without_panic() {
        let mut prng = kvorum_base::Prng::new(1);
        for _ in 0..20_000 {
            let len = prng.below(30) as usize;
            // Small bytes are more likely to be valid lengths.
            let most = [4, 256][prng.index(2)];
            let rest: Vec<u8> = (0..len).map(|_| prng.below(most) as u8).collect();
            let mut data = [MARK, &[VERSION, prng.below(8) as u8], &rest].concat();
            if prng.chance(1, 2) {
                data.extend_from_slice(&crc32c(&data).to_le_bytes());
            }
            fuzz(&data);
            fuzz(&rest);
        }
    }

    #[test]
    fn payloads_of_redis_are_named() {
        // DUMP of "10" by a Redis 7.0.
        let theirs = b"\x00\xc0\n\n\x00n\x9fWE\x0e\xaec\xbb";
        let refusal = checked(theirs).expect_err("not ours");
        let text = String::from_utf8_lossy(refusal.text()).into_owned();
        assert!(text.contains("payload of Redis"), "{text}");
        assert_eq!(
            checked(b"nothing").expect_err("not ours").text(),
            b"ERR DUMP payload version or checksum are wrong"
        );
    }
}

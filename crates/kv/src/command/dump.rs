//! DUMP and RESTORE: what a key holds as bytes to keep or to carry elsewhere.
//!
//! ```text
//! | "kvorum" 6 | version 1 | type 1 | value | CRC32C of all before it, 4 LE |
//! ```
//!
//! The type is [`ValueRef::type_number`]; a string's value is its bytes, and [`payload`] has those of
//! collections. The version is 2 for a listed payload, 3 for a timed one and else 1. A payload of Redis is
//! told from damage, since a client that sends one wants to move from there.

use kvorum_base::crc::crc32c;
use kvorum_base::cursor::Reader;
use kvorum_keyspace::collection::Kind;
use kvorum_keyspace::{Fresh, Keyspace, Lifetime, Rule, ValueRef};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies};

use crate::command::collections::member_of;
use crate::command::encode::{Encoder, Ends, RELATIVE_MS_MAX};
use crate::command::payload;
use crate::command::refusal::{NOT_AN_INTEGER, Refusal, SYNTAX, fixed};
use crate::command::spec::{Categories, Flags, Group, ONE_KEY, Spec};
use crate::command::strings::lifetime;
use crate::limits::{COMBINED_ELEMENTS_MAX, VALUE_BYTES_MAX};

const DUMP: u16 = 74;
const RESTORE: u16 = 75;

const MARK: &[u8] = b"kvorum";
const VERSION: u8 = 1;
const VERSION_LISTED: u8 = 2;
const VERSION_TIMED: u8 = 3;
const CRC_BYTES: usize = 4;

/// The most bytes of a value that is dumped: its payload is an argument of RESTORE, and may be as long as the
/// longest string.
const DUMPED_BYTES_MAX: usize = VALUE_BYTES_MAX - MARK.len() - 2 - CRC_BYTES;

const TOO_LONG: Refusal =
    fixed("ERR a string of more than 33554420 bytes cannot be dumped: RESTORE would not take it");
const _: () = assert!(DUMPED_BYTES_MAX == 33_554_420, "the text says so");
const TOO_LARGE: Refusal = fixed(
    "ERR more than 32 MiB or 2000000 elements cannot be restored: read it by its own commands, part by part",
);
const _: () = assert!(
    VALUE_BYTES_MAX == 32 << 20 && COMBINED_ELEMENTS_MAX == 2_000_000,
    "the text says so"
);

/// The commands.
pub(super) const SPECS: &[Spec] = &[
    Spec::read(DUMP, "dump", 2, dump)
        .categories(Categories::KEYSPACE)
        .keys(ONE_KEY, &["RO", "access"])
        .tips(&["nondeterministic_output"])
        .docs(
            Group::Generic,
            "2.6.0",
            "Tells what a key holds as bytes for RESTORE, in kvorum's own format.",
        )
        .complexity("O(N) in the size of what it holds"),
    Spec::write(RESTORE, "restore", -4, resolve_restore, apply_restore)
        .flags(Flags::DENYOOM)
        .categories(Categories::KEYSPACE.with(Categories::DANGEROUS))
        .keys(ONE_KEY, &["OW", "update"])
        .docs(Group::Generic, "2.6.0", "Makes a key hold what DUMP told.")
        .complexity("O(N) in the size of what it holds"),
];

fn dump(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let Some(found) = keyspace.get(args.get(1)) else {
        return replies.null();
    };
    let kind = found.value.type_number() as u8;
    match found.value {
        ValueRef::String(text) if text.as_bytes().len() > DUMPED_BYTES_MAX => {
            TOO_LONG.reply(replies);
        }
        ValueRef::String(text) => {
            keyspace.meter().on_bytes(2 * text.as_bytes().len());
            replies.bulk(&payload_of(VERSION, kind, text.as_bytes()));
        }
        ValueRef::Collection(collection) => {
            let len = collection.len().min(COMBINED_ELEMENTS_MAX);
            keyspace.meter().on_places(len);
            let is_listed = keyspace.follows(Rule::MembersInOrder)
                && collection.is_listed()
                && !collection.row().iter().map(member_of).is_sorted();
            let version = if is_listed { VERSION_LISTED } else { VERSION };
            let fields = collection.fields(keyspace.expiry_clock());
            let (version, value) = match collection.has_deadlines() {
                true => (
                    VERSION_TIMED,
                    payload::dumped_timed(fields, DUMPED_BYTES_MAX),
                ),
                false => (
                    version,
                    payload::dumped(collection, is_listed, DUMPED_BYTES_MAX),
                ),
            };
            match value {
                Some(value) => {
                    keyspace.meter().on_bytes(2 * value.len());
                    replies.bulk(&payload_of(version, kind, &value));
                }
                None => TOO_LARGE.reply(replies),
            }
        }
    }
}

fn payload_of(version: u8, kind: u8, value: &[u8]) -> Vec<u8> {
    let mut payload = [MARK, &[version, kind], value].concat();
    payload.extend_from_slice(&crc32c(&payload).to_le_bytes());
    payload
}

/// What kind of collection a type is; `None` for a string, and for what is no type.
fn collection_of(kind: u8) -> Option<Kind> {
    Kind::of_number(kind.checked_sub(1)?)
}

/// Whether a payload says that it is a timed one.
pub(super) fn has_deadlines(payload: &[u8]) -> bool {
    payload.strip_prefix(MARK).and_then(<[u8]>::first) == Some(&VERSION_TIMED)
}

/// What a payload up to a version holds: its type and the bytes of the value.
fn checked(payload: &[u8], version_max: u8) -> Result<(u8, &[u8]), Refusal> {
    let content = payload.strip_prefix(MARK).and_then(|rest| {
        let (content, crc) = rest.split_last_chunk::<CRC_BYTES>()?;
        let len = payload.len() - CRC_BYTES;
        let is_whole = crc32c(&payload[..len]) == u32::from_le_bytes(*crc);
        let (head, value) = content.split_first_chunk::<2>()?;
        let is_known = (VERSION..=version_max).contains(&head[0]);
        (is_whole && is_known).then_some((*head, value))
    });
    let Some(([version, kind], value)) = content else {
        return Err(Refusal::new(match is_of_redis(payload) {
            true => {
                "ERR this is a payload of Redis, which kvorum does not read: 'kvorum ctl import' copies a \
                 running Redis"
            }
            false => "ERR DUMP payload version or checksum are wrong",
        }));
    };
    let is_valid = match collection_of(kind) {
        None => (version, kind) == (VERSION, 1),
        Some(kind) if version == VERSION_TIMED => {
            kind == Kind::Hash && payload::timed_fields(value).is_some()
        }
        Some(kind) if version == VERSION_LISTED => payload::is_valid_listed(kind, value),
        Some(kind) => payload::is_valid(kind, value),
    };
    if is_valid && value.len() <= VALUE_BYTES_MAX {
        Ok((kind, value))
    } else {
        Err(Refusal::new("ERR Bad data format"))
    }
}

/// Whether bytes end as Redis's payloads do: with the version of the format, then eight bytes of checksum.
fn is_of_redis(payload: &[u8]) -> bool {
    /// The first and the last version that a Redis or one of its forks had or will have soon.
    const VERSIONS: std::ops::RangeInclusive<u16> = 5..=99;
    let version = payload.len().checked_sub(10).map(|at| &payload[at..at + 2]);
    version.is_some_and(|bytes| VERSIONS.contains(&u16::from_le_bytes([bytes[0], bytes[1]])))
}

/// What RESTORE does besides putting the value.
mod restore {
    /// Whatever the key holds is replaced.
    pub(super) const REPLACE: u8 = 1;
    /// The request is wrong in a way that Redis only tells if the key is absent; the text is in the
    /// place of the value.
    pub(super) const REFUSED: u8 = 2;
    /// The value is that of a timed payload.
    pub(super) const TIMED: u8 = 4;
}

/// Key; flags, type and end; value.
fn resolve_restore(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let (replaces, is_absolute) = parse_options(args)?;
    let flags = if replaces { restore::REPLACE } else { 0 };
    let mut head = vec![flags, 0];
    let version_max = match (
        out.follows(Rule::NewerCommands),
        out.follows(Rule::MembersInOrder),
    ) {
        (true, _) => VERSION_TIMED,
        (_, true) => VERSION_LISTED,
        _ => VERSION,
    };
    let checked = ends_of(args.get(2), is_absolute)
        .and_then(|ends| Ok((ends, checked(args.get(3), version_max)?)));
    out.begin(RESTORE, 3).argument(args.get(1));
    match &checked {
        Ok((ends, (kind, value))) => {
            head[0] |= if has_deadlines(args.get(3)) {
                restore::TIMED
            } else {
                0
            };
            head[1] = *kind;
            ends.put(&mut head);
            out.argument(&head).argument(value);
        }
        Err(refusal) => {
            head[0] |= restore::REFUSED;
            out.argument(&head).argument(refusal.text());
        }
    }
    Ok(())
}

/// Whether it replaces, and whether its time is that of the clock. Ages are checked and not kept: nothing is
/// evicted by them.
fn parse_options(args: Args<'_>) -> Result<(bool, bool), Refusal> {
    let (mut replaces, mut is_absolute, mut age) = (false, false, None);
    let mut rest = args.iter().skip(4);
    while let Some(word) = rest.next() {
        let word = word.to_ascii_lowercase();
        match word.as_slice() {
            b"replace" => replaces = true,
            b"absttl" => is_absolute = true,
            b"idletime" | b"freq" if age.as_ref().is_none_or(|other| *other == word) => {
                let value = parse_integer(rest.next().ok_or(SYNTAX)?).ok_or(NOT_AN_INTEGER)?;
                if word == b"idletime" && value < 0 {
                    return Err(Refusal::new("ERR Invalid IDLETIME value, must be >= 0"));
                }
                if word == b"freq" && !(0..=255).contains(&value) {
                    return Err(Refusal::new(
                        "ERR Invalid FREQ value, must be >= 0 and <= 255",
                    ));
                }
                age = Some(word);
            }
            _ => return Err(SYNTAX),
        }
    }
    Ok((replaces, is_absolute))
}

/// When the key ends: in so many milliseconds, or at that time; 0 is never.
fn ends_of(text: &[u8], is_absolute: bool) -> Result<Ends, Refusal> {
    match parse_integer(text).ok_or(NOT_AN_INTEGER)? {
        ..0 => Err(Refusal::new("ERR Invalid TTL value, must be >= 0")),
        0 => Ok(Ends::Never),
        ms if is_absolute => Ok(Ends::At(ms)),
        ms => Ok(Ends::After(ms.min(RELATIVE_MS_MAX))),
    }
}

fn apply_restore(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let at = keyspace.locate(args.get(0));
    let (flags, kind) = (args.get(1)[0], args.get(1)[1]);
    let is_there = keyspace.settled(at).is_some();
    if is_there && flags & restore::REPLACE == 0 {
        return replies.error("BUSYKEY Target key name already exists.");
    }
    if flags & restore::REFUSED != 0 {
        return replies.error_bytes(args.get(2));
    }
    let ends = Ends::logged(&mut Reader::new(&args.get(1)[2..]));
    let clock = keyspace.clock();
    if ends
        .deadline(clock)
        .is_some_and(|deadline| deadline <= clock)
    {
        if is_there {
            keyspace.remove(at);
        }
        return replies.ok();
    }
    let lifetime = lifetime(keyspace, ends);
    let Some(kind) = collection_of(kind) else {
        keyspace.put(at, Fresh::Text(args.get(2)), lifetime);
        return replies.ok();
    };
    let keeps_order = keyspace.follows(Rule::MembersInOrder);
    let elements = match flags & restore::TIMED {
        0 => payload::elements(kind, args.get(2), keyspace.locator(), keeps_order),
        _ => payload::timed_elements(args.get(2), keyspace.locator()),
    };
    keyspace.put_elements(at, kind, &elements);
    // They were sorted for it.
    let len = keyspace.collection_len(at);
    keyspace.meter().on_places(len);
    if let Lifetime::Until(deadline) = lifetime {
        keyspace.set_deadline(at, Some(deadline));
    }
    replies.ok();
}

/// Any bytes either are refused or are what DUMP tells of what they hold. For fuzzing; panics on a find.
pub fn fuzz(data: &[u8]) {
    if let Ok((kind, value)) = checked(data, VERSION_TIMED) {
        let version = data[MARK.len()];
        assert_eq!(
            payload_of(version, kind, value),
            data,
            "a payload has one form"
        );
        if version == VERSION_TIMED {
            payload::fuzz_timed(value);
        } else if let Some(kind) = collection_of(kind) {
            payload::fuzz(kind, version == VERSION_LISTED, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(payload: &[u8]) -> Result<(u8, &[u8]), Refusal> {
        super::checked(payload, VERSION_TIMED)
    }

    #[test]
    fn a_listed_payload_has_each_member_of_a_set_once() {
        let listed = |kind, value| checked(&payload_of(VERSION_LISTED, kind, value)).is_ok();
        assert!(listed(3, b"\x01b\x01a"));
        assert!(!listed(3, b"\x01b\x01a\x01b"));
        assert!(!listed(3, b""));
        assert!(!listed(2, b"\x01b\x01a"));
    }

    #[test]
    fn a_timed_payload_has_each_field_of_a_hash_once() {
        let timed = |kind, value: &[u8]| checked(&payload_of(VERSION_TIMED, kind, value)).is_ok();
        assert!(timed(5, b"\x01b\x01v\x09\x01a\0\0"));
        assert!(!timed(5, b"\x01b\x01v\x09\x01b\0\0"));
        assert!(!timed(5, b"\x01b\x01v"));
        assert!(!timed(
            5,
            b"\x01b\0\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"
        ));
        assert!(!timed(5, b""));
        assert!(!timed(3, b"\x01b\x01v\x09"));
    }

    #[test]
    fn a_payload_has_these_bytes() {
        let values: [&[u8]; 6] = [
            b"value",
            b"\x01b\x01a\x01b",
            b"\x01a\x01b",
            b"\x01b\0\0\0\0\0\0\xf0\x3f\x02ba\0\0\0\0\0\0\0\0",
            b"\0\x01v\x01b\x00",
            // The entry 5-0 with the field a, and the head.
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

    /// Bytes that nobody's DUMP has told, with a right checksum.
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
            // A stream that has made as many groups as can be counted, and one whose last id is below an
            // entry.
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
            let refusal = checked(&payload_of(VERSION, kind, value)).expect_err("no value");
            assert_eq!(refusal.text(), b"ERR Bad data format", "{kind} {value:?}");
        }
    }

    #[test]
    fn any_bytes_are_read_without_panic() {
        let mut prng = kvorum_base::Prng::new(1);
        for _ in 0..20_000 {
            let len = prng.below(30) as usize;
            // Small numbers are lengths that fit.
            let most = [4, 256][prng.index(2)];
            let rest: Vec<u8> = (0..len).map(|_| prng.below(most) as u8).collect();
            let mut data = [MARK, &[prng.range(1, 3) as u8, prng.below(8) as u8], &rest].concat();
            if prng.chance(1, 2) {
                data.extend_from_slice(&crc32c(&data).to_le_bytes());
            }
            fuzz(&data);
            fuzz(&rest);
        }
    }

    #[test]
    fn payloads_of_redis_are_known() {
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

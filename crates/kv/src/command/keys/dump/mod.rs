//! DUMP and RESTORE: serialising a key's value.
//!
//! A payload has the format of Redis ([`redis`]); at the first feature level it has kvorum's own ([`first`]).
//! The proposer checks only the checksum of a payload of Redis and logs it as it came. Apply parses it: there
//! the work is counted, and a compressed value stays short in the log.

mod first;
mod redis;

use std::borrow::Cow;

use kvorum_base::UnixMillis;
use kvorum_base::cursor::Reader;
use kvorum_keyspace::collection::Kind;
use kvorum_keyspace::{
    Feature, Fresh, KeyAccess, LEVEL_MAX, Lifetime, Limit, Located, Rule, ValueRef,
};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies};

use crate::command::cost::void;
use crate::encode::{Encoder, LoggedExpiry, RELATIVE_MS_MAX};
use crate::limits::{
    COMBINED_ELEMENTS_MAX, PAYLOAD_COPIES, SMALL_PAYLOAD_BYTES_MAX, VALUE_BYTES_MAX,
    WRITE_BYTES_MAX,
};
use crate::refusal::{NOT_AN_INTEGER, Refusal, SYNTAX, fixed};
use crate::spec::{Categories, Clock, Cost, Flags, Group, ONE_KEY, Spec, Traits};
use crate::state::Keyspace;
use crate::types::strings::lifetime;

const DUMP: u16 = 74;
const RESTORE: u16 = 75;

/// The error for an invalid payload.
pub(crate) const NO_PAYLOAD: Refusal = fixed("ERR DUMP payload version or checksum are wrong");
const BAD_DATA: Refusal = fixed("ERR Bad data format");

pub(crate) const SPECS: &[Spec] = &[
    Spec::read(DUMP, "dump", 2, dump)
        .categories(Categories::KEYSPACE)
        .keys(ONE_KEY, &["RO", "access"])
        .tips(&["nondeterministic_output"])
        .clock(Clock::Unused)
        .cost(|_| Cost::Payload)
        .docs(Group::Generic, "2.6.0")
        .summary("Serializes a key's value for RESTORE.")
        .complexity("O(N) in the size of the value"),
    Spec::write(RESTORE, "restore", -4, resolve_restore, apply_restore)
        .flags(Flags::DENYOOM)
        .categories(Categories::KEYSPACE.with(Categories::DANGEROUS))
        .keys(ONE_KEY, &["OW", "update"])
        .clock(Clock::Used)
        .cost(|_| Cost::Anything)
        .traits(Traits::ONLY_DEL_EVENT)
        .docs(Group::Generic, "2.6.0")
        .summary("Creates a key from a DUMP payload.")
        .complexity("O(N) in the size of the value"),
];

enum Restored<'a> {
    String(Cow<'a, [u8]>),
    /// A collection, with its elements in the encoding of the keyspace's tree leaves.
    Collection(Kind, Vec<u8>),
}

/// Returns true if a feature level accepts the version and the checksum of a payload of Redis.
pub(crate) fn is_payload_at(level: u32, payload: &[u8]) -> bool {
    match Feature::NewerPayloads.is_on_at(level) {
        true => kvorum_rdb::is_payload(payload),
        false => kvorum_rdb::is_early_payload(payload),
    }
}

/// Returns the size limit for a DUMP or RESTORE value, or `None` if the request was aborted. The limit
/// exceeds `VALUE_BYTES_MAX` only if the request has a work limit, and enough free memory for the copies.
fn bytes_max_of(keyspace: &KeyAccess, is_small: bool) -> Option<usize> {
    if is_small || !keyspace.follows(Rule::LargeValues) || !keyspace.guard().is_on() {
        return Some(VALUE_BYTES_MAX);
    }
    let room = (keyspace.scratch_room() / PAYLOAD_COPIES).min(WRITE_BYTES_MAX as u64);
    (keyspace.permits(false, VALUE_BYTES_MAX as u64)).then(|| VALUE_BYTES_MAX.max(room as usize))
}

fn dump(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let Some(found) = keyspace.get(args.get(1)) else {
        return replies.null();
    };
    let is_of_redis = keyspace.follows(Rule::PayloadsOfRedis);
    let bytes = match found.value {
        ValueRef::String(text) => text.len(),
        ValueRef::Collection(collection) => collection.logical_bytes() as usize,
    };
    let Some(bytes_max) = bytes_max_of(keyspace, bytes < VALUE_BYTES_MAX / 2) else {
        return void(replies);
    };
    let string_bytes_max = match is_of_redis {
        true => bytes_max - redis::AROUND_STRING_BYTES,
        false => VALUE_BYTES_MAX - first::AROUND_BYTES,
    };
    let payload = match found.value {
        ValueRef::String(text) if text.len() > string_bytes_max => {
            let text = format!(
                "ERR a string of more than {string_bytes_max} bytes cannot be dumped: RESTORE would not \
                 take it"
            );
            return Refusal::new(text).stopping(keyspace).reply(replies);
        }
        value if is_of_redis => redis::dumped(keyspace, value, bytes_max),
        value => first::dumped(keyspace, value),
    };
    match payload {
        Some(payload) => replies.bulk(&payload),
        None => {
            let text = format!(
                "ERR more than {} MiB or {COMBINED_ELEMENTS_MAX} elements cannot be restored: read it by \
                 its own commands, part by part",
                bytes_max >> 20
            );
            Refusal::new(text).stopping(keyspace).reply(replies);
        }
    }
}

/// The flags of a logged RESTORE.
mod restore {
    /// An existing key is replaced.
    pub(crate) const REPLACE: u8 = 1;
    /// The request was invalid: the logged value is its error reply. BUSYKEY still wins if the key exists.
    pub(crate) const REFUSED: u8 = 2;
    /// The logged value is a complete DUMP payload in Redis's format, so the logged type byte is ignored.
    pub(super) const OF_REDIS: u8 = 4;
}

/// Encodes RESTORE for the log as: key; flags, type and expiry; value.
fn resolve_restore(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let (replaces, is_absolute) = parse_options(args)?;
    let flags = if replaces { restore::REPLACE } else { 0 };
    let mut head = vec![flags, 0];
    let (payload, takes_redis) = (args.get(3), out.follows(Rule::PayloadsOfRedis));
    let checked = parse_expiry(args.get(2), is_absolute).and_then(|expiry| {
        if takes_redis && is_payload_at(out.level(), payload) {
            head[0] |= restore::OF_REDIS;
            return Ok((expiry, (0, payload)));
        }
        Ok((expiry, first::checked(payload, !takes_redis)?))
    });
    out.begin(RESTORE, 3).argument(args.get(1));
    match &checked {
        Ok((expiry, (kind, value))) => {
            head[1] = *kind;
            expiry.put(&mut head);
            out.argument(&head).argument(value);
        }
        Err(refusal) => {
            head[0] |= restore::REFUSED;
            out.argument(&head).argument(refusal.text());
        }
    }
    Ok(())
}

/// Returns whether REPLACE and ABSTTL are set. IDLETIME and FREQ are validated and dropped: eviction does not
/// use them.
fn parse_options(args: Args<'_>) -> Result<(bool, bool), Refusal> {
    let (mut replaces, mut is_absolute) = (false, false);
    let (mut has_idle_time, mut has_frequency, mut rest) = (false, false, args.cursor_from(4));
    while let Some(option) = rest.keyword() {
        match &*option {
            b"replace" => replaces = true,
            b"absttl" => is_absolute = true,
            b"idletime" if !has_frequency => match rest.integer()? {
                0.. => has_idle_time = true,
                _ => return Err(fixed("ERR Invalid IDLETIME value, must be >= 0")),
            },
            b"freq" if !has_idle_time => match rest.integer()? {
                0..=255 => has_frequency = true,
                _ => return Err(fixed("ERR Invalid FREQ value, must be >= 0 and <= 255")),
            },
            _ => return Err(SYNTAX),
        }
    }
    Ok((replaces, is_absolute))
}

/// Parses the TTL, in relative or absolute milliseconds; 0 means no expiry.
fn parse_expiry(text: &[u8], is_absolute: bool) -> Result<LoggedExpiry, Refusal> {
    match parse_integer(text).ok_or(NOT_AN_INTEGER)? {
        ..0 => Err(Refusal::new("ERR Invalid TTL value, must be >= 0")),
        0 => Ok(LoggedExpiry::Never),
        ms if is_absolute => Ok(LoggedExpiry::At(ms)),
        ms => Ok(LoggedExpiry::After(ms.min(RELATIVE_MS_MAX))),
    }
}

fn apply_restore(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let at = keyspace.locate(args.get(0));
    let (flags, kind) = (args.get(1)[0], args.get(1)[1]);
    let is_there = keyspace.settled(at).is_some();
    if is_there && flags & restore::REPLACE == 0 {
        return replies.error("BUSYKEY Target key name already exists.");
    }
    if flags & restore::REFUSED != 0 {
        return replies.error_bytes(args.get(2));
    }
    let Some(bytes_max) = bytes_max_of(keyspace, args.get(2).len() <= SMALL_PAYLOAD_BYTES_MAX)
    else {
        return void(replies);
    };
    if args.get(2).len() > bytes_max && keyspace.follows(Rule::LargeValues) {
        keyspace.guard().exceeds(Limit::Scratch);
        return BAD_DATA.reply(replies);
    }
    // Bad data is refused even if the key would expire immediately.
    let of_redis =
        (flags & restore::OF_REDIS != 0).then(|| redis::restored(keyspace, args.get(2), bytes_max));
    if matches!(of_redis, Some(None)) {
        return BAD_DATA.reply(replies);
    }
    let expiry = LoggedExpiry::logged(&mut Reader::new(&args.get(1)[2..]));
    let clock = keyspace.clock();
    if expiry
        .expiry(clock)
        .is_some_and(|expires_at| expires_at <= clock)
    {
        if is_there {
            keyspace.remove(at);
        }
        return replies.ok();
    }
    let lifetime = lifetime(keyspace, expiry);
    let value =
        (of_redis.flatten()).unwrap_or_else(|| first::restored(keyspace, kind, args.get(2)));
    put(keyspace, at, value, lifetime);
    replies.ok();
}

fn put(keyspace: &mut KeyAccess, at: Located<'_>, value: Restored<'_>, lifetime: Lifetime) {
    match value {
        Restored::String(text) => {
            keyspace.put(at, Fresh::Text(&text), lifetime);
        }
        Restored::Collection(kind, elements) => {
            keyspace.put_elements(at, kind, &elements);
            // Charge for sorting the elements.
            let len = keyspace.collection_len(at);
            keyspace.meter().on_lookups(len);
            if let Lifetime::Until(expiry) = lifetime {
                keyspace.set_expiry(at, Some(expiry));
            }
        }
    }
}

/// Fuzz target: panics unless the input is refused, or makes a valid value that survives DUMP and RESTORE.
pub fn fuzz(data: &[u8]) {
    first::fuzz(data);
    // Append the newest version of Redis and of Valkey, and no checksum.
    for version in [17, 81] {
        if let Some(once) = restored_and_dumped(&[data, &[version], &[0; 9]].concat()) {
            assert_eq!(restored_and_dumped(&once).as_ref(), Some(&once));
        }
    }
}

/// Restores a payload of Redis and dumps the value again; `None` if it is refused.
fn restored_and_dumped(payload: &[u8]) -> Option<Vec<u8>> {
    let mut keyspace = Keyspace::new([7; 16]);
    keyspace.raise_level(LEVEL_MAX);
    keyspace.advance_clock(UnixMillis(1000));
    let (at, value) = (
        keyspace.locate(b"key"),
        redis::restored(&keyspace, payload, VALUE_BYTES_MAX)?,
    );
    put(&mut keyspace, at, value, Lifetime::Endless);
    keyspace.check();
    redis::dumped(&keyspace, keyspace.get(b"key")?.value, VALUE_BYTES_MAX)
}

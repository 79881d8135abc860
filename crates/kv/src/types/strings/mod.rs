//! Strings.

mod bitfield;
mod bits;
mod bounded;
mod changes;
mod conditional;
mod counters;
mod description;
mod lcs;

use kvorum_base::cursor::Reader;
use kvorum_keyspace::{Found, Fresh, KeyAccess, Lifetime, Located, Rule, Text, Value, ValueRef};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies};

use crate::encode::{Encoder, LoggedExpiry, as_it_is, number};
use crate::limits::VALUE_BYTES_MAX;
use crate::refusal::{
    NOT_AN_INTEGER, OFFSET_OUT_OF_RANGE, Refusal, STRING_TOO_LONG, SYNTAX, WRONG_TYPE,
    invalid_expire, wrong_arity,
};
use crate::spec::{
    ALL_KEYS, Clock, Cost, Event, Flags, Group, KEYS_AND_VALUES, Merge, ONE_KEY, Spec, Split,
    Traits,
};
use crate::types::expiry::Unit;
use crate::types::strings::conditional::Comparison;
use set_flags::{IF_ABSENT, IF_PRESENT, REPLY_NUMBER, REPLY_OLD};

pub(super) use changes::changes;
pub(super) use description::TYPE;

const GET: u16 = 1;
const SET: u16 = 2;
const GETEX: u16 = 3;
const GETDEL: u16 = 4;
const MGET: u16 = 5;
const MSET: u16 = 6;
const MSETNX: u16 = 7;
const APPEND: u16 = 8;
const STRLEN: u16 = 9;
// Operations 10 and 11 are in `counters.rs`.
const GETRANGE: u16 = 12;
const SETRANGE: u16 = 13;
const SUBSTR: u16 = 14;

pub(super) const READ_WRITE: &[&str] = &["RW", "access", "update"];

const SPECS: &[Spec] = &[
    Spec::read(GET, "get", 2, get)
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RO", "access"])
        .clock(Clock::Unused)
        .docs(Group::String, "1.0.0")
        .summary("Returns the string that a key holds."),
    Spec::write(SET, "set", -3, resolve_set, apply_set)
        .flags(Flags::DENYOOM)
        .keys(ONE_KEY, &["RW", "access", "update", "variable_flags"])
        .access_notes("RW and ACCESS due to the optional `GET` argument")
        .clock(Clock::UsedIf(has_expiry))
        .cost(|args| match reads_old(args) {
            true => Cost::Repeats,
            false => Cost::Nothing,
        })
        .reads_values(reads_old)
        .overwrites(|args| args.len() == 3 && args.get(2).is_empty())
        .less_access(|args| (!has_arg(args, 3, b"get")).then_some(&["OW", "update"]))
        .docs(Group::String, "1.0.0")
        .summary("Sets a key to a string, replacing a value of any type."),
    alias("setnx", 3, resolve_setnx)
        .flags(Flags::DENYOOM.with(Flags::FAST))
        .keys(ONE_KEY, &["OW", "insert"])
        .deprecated("2.6.12", "`SET` with the `NX` argument")
        .docs(Group::String, "1.0.0")
        .summary("Sets a key to a string unless the key exists."),
    alias("setex", 4, resolve_setex)
        .flags(Flags::DENYOOM)
        .keys(ONE_KEY, &["OW", "update"])
        .deprecated("2.6.12", "`SET` with the `EX` argument")
        .docs(Group::String, "2.0.0")
        .summary("Sets a key to a string with a TTL in seconds."),
    alias("psetex", 4, resolve_psetex)
        .flags(Flags::DENYOOM)
        .keys(ONE_KEY, &["OW", "update"])
        .deprecated("2.6.12", "`SET` with the `PX` argument")
        .docs(Group::String, "2.6.0")
        .summary("Sets a key to a string with a TTL in milliseconds."),
    alias("getset", 3, resolve_getset)
        .flags(Flags::DENYOOM.with(Flags::FAST))
        .keys(ONE_KEY, READ_WRITE)
        .deprecated("6.2.0", "`SET` with the `!GET` argument")
        .docs(Group::String, "1.0.0")
        .summary("Sets a key to a string and returns the old one."),
    Spec::write(GETEX, "getex", -2, resolve_getex, apply_getex)
        .flags(Flags::FAST)
        .keys(ONE_KEY, READ_WRITE)
        .access_notes("RW and UPDATE because it changes the TTL")
        .clock(Clock::Used)
        .cost(|_| Cost::Repeats)
        .event(Event::Expiry)
        .docs(Group::String, "6.2.0")
        .summary("Returns a key's string and changes its expiry."),
    Spec::verbatim::<GETDEL>("getdel", 2, apply_getdel)
        .traits(Traits::POLLS)
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RW", "access", "delete"])
        .clock(Clock::Unused)
        .traits(Traits::ONLY_DEL_EVENT)
        .docs(Group::String, "6.2.0")
        .summary("Removes a key and returns its string."),
    Spec::read(MGET, "mget", -2, mget)
        .flags(Flags::FAST)
        .keys(ALL_KEYS, &["RO", "access"])
        .tips(&["request_policy:multi_shard"])
        .clock(Clock::Unused)
        .split(Split::Each(Merge::Values))
        .docs(Group::String, "1.0.0")
        .summary("Returns the strings of several keys.")
        .complexity("O(N) in the number of keys"),
    Spec::write(MSET, "mset", -3, resolve_mset, apply_mset)
        .flags(Flags::DENYOOM)
        .keys(KEYS_AND_VALUES, &["OW", "update"])
        .tips(&[
            "request_policy:multi_shard",
            "response_policy:all_succeeded",
        ])
        .clock(Clock::Unused)
        .cost(|_| Cost::Nothing)
        .reads_values(|_| false)
        .overwrites(|_| true)
        .split(Split::Each(Merge::Ok))
        .event(Event::Named("set"))
        .traits(Traits::EVENT_PER_MENTION)
        .docs(Group::String, "1.0.1")
        .summary("Atomically sets several keys to strings.")
        .complexity("O(N) in the number of keys"),
    Spec::write(MSETNX, "msetnx", -3, resolve_msetnx, apply_msetnx)
        .flags(Flags::DENYOOM)
        .keys(KEYS_AND_VALUES, &["OW", "insert"])
        .clock(Clock::Unused)
        .reads_values(|_| false)
        .event(Event::Named("set"))
        .traits(Traits::EVENT_PER_MENTION)
        .docs(Group::String, "1.0.1")
        .summary("Sets several keys to strings if none of them exists.")
        .complexity("O(N) in the number of keys"),
    Spec::write(APPEND, "append", 3, resolve_append, apply_append)
        .flags(Flags::DENYOOM.with(Flags::FAST))
        .keys(ONE_KEY, &["RW", "insert"])
        .clock(Clock::Unused)
        .docs(Group::String, "2.0.0")
        .summary("Appends bytes to a key's string.")
        .complexity("O(N) in the length of the result"),
    Spec::read(STRLEN, "strlen", 2, strlen)
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RO"])
        .clock(Clock::Unused)
        .docs(Group::String, "2.2.0")
        .summary("Returns the length of a key's string."),
    Spec::read(GETRANGE, "getrange", 4, getrange)
        .keys(ONE_KEY, &["RO", "access"])
        .clock(Clock::Unused)
        .cost(|_| Cost::Reply)
        .docs(Group::String, "2.4.0")
        .summary("Returns a byte range of a key's string.")
        .complexity("O(N) in the length of the range"),
    Spec::read(SUBSTR, "substr", 4, getrange)
        .keys(ONE_KEY, &["RO", "access"])
        .deprecated("2.0.0", "`GETRANGE`")
        .clock(Clock::Unused)
        .cost(|_| Cost::Reply)
        .docs(Group::String, "1.0.0")
        .summary("Returns a byte range of a key's string; the old name of GETRANGE.")
        .complexity("O(N) in the length of the range"),
    Spec::write(SETRANGE, "setrange", 4, resolve_setrange, apply_setrange)
        .flags(Flags::DENYOOM)
        .keys(ONE_KEY, &["RW", "update"])
        .clock(Clock::Unused)
        .cost(|args| Cost::of_offset(number(args.get(1))))
        .docs(Group::String, "2.2.0")
        .summary("Overwrites a key's string from an offset on.")
        .complexity("O(N) in the length of the result"),
];

/// Builds the spec of a command that is logged as SET.
const fn alias(name: &'static str, arity: i32, resolve: crate::spec::Resolve) -> Spec {
    Spec::write(0, name, arity, resolve, apply_set)
}

/// Returns the string of a key that was looked up: `None` if it is absent, WRONGTYPE for another type.
pub(crate) fn text(found: Option<Found<'_>>) -> Result<Option<Text<'_>>, Refusal> {
    match found.map(|found| found.value) {
        None => Ok(None),
        Some(ValueRef::String(text)) => Ok(Some(text)),
        Some(ValueRef::Collection(_)) => Err(WRONG_TYPE),
    }
}

/// As [`text`], but for a wrong type it writes the error reply and returns `None`.
pub(super) fn text_or_reply<'a>(
    found: Option<Found<'a>>,
    replies: &mut Replies<'_>,
) -> Option<Option<Text<'a>>> {
    text(found).map_err(|refusal| refusal.reply(replies)).ok()
}

pub(crate) fn reply_text(text: Option<Text<'_>>, replies: &mut Replies<'_>) {
    match text {
        None => replies.null(),
        Some(Text::Inline(bytes)) => replies.bulk(bytes),
        Some(Text::Counted(bytes)) => replies.bulk_shared(bytes),
        Some(text @ Text::Chunked(chunks)) => replies.bulk_in_chunks(text.len(), chunks.chunks()),
    }
}

/// Stores an owned string, without a copy if it is long.
pub(super) fn put_made(keyspace: &mut KeyAccess, at: Located<'_>, text: Vec<u8>) {
    let value = Value::String(text.into());
    keyspace.put(at, Fresh::Value(&value), Lifetime::Endless);
}

/// Returns the maximum length of a string, with or without [`Rule::LongStrings`].
pub(crate) fn string_bytes_max(has_long_strings: bool) -> usize {
    if has_long_strings {
        kvorum_keyspace::limits::STRING_BYTES_MAX
    } else {
        VALUE_BYTES_MAX
    }
}

pub(super) fn check_len(len: usize, out: &Encoder<'_>) -> Result<(), Refusal> {
    if len > VALUE_BYTES_MAX && len > string_bytes_max(out.follows(Rule::LargeValues)) {
        Err(STRING_TOO_LONG)
    } else {
        Ok(())
    }
}

fn get(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    if let Some(text) = text_or_reply(keyspace.get(args.get(1)), replies) {
        reply_text(text, replies);
    }
}

fn mget(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    replies.array(args.len() - 1);
    for (at, key) in args.iter().skip(1).enumerate() {
        keyspace.warm_further(at, || args.skip(1 + at).iter());
        reply_text(text(keyspace.get(key)).unwrap_or(None), replies);
    }
}

fn strlen(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    if let Some(text) = text_or_reply(keyspace.get(args.get(1)), replies) {
        replies.integer(text.map_or(0, |text| text.len() as i64));
    }
}

fn getrange(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let (Some(start), Some(end)) = (parse_integer(args.get(2)), parse_integer(args.get(3))) else {
        return NOT_AN_INTEGER.reply(replies);
    };
    let Some(text) = text_or_reply(keyspace.get(args.get(1)), replies) else {
        return;
    };
    let text = text.unwrap_or_default();
    replies.bulk(&text.part(part(text.len(), start, end)));
}

/// Resolves an inclusive range of byte positions, where negative ones count from the end.
fn part(len: usize, start: i64, end: i64) -> std::ops::Range<usize> {
    let len = len as i64;
    if start < 0 && end < 0 && start > end {
        return 0..0;
    }
    let from_end = |position: i64| {
        if position < 0 {
            len.saturating_add(position).max(0)
        } else {
            position
        }
    };
    let (start, end) = (from_end(start), from_end(end).min(len - 1));
    if start > end {
        return 0..0;
    }
    start as usize..end as usize + 1
}

/// The condition and reply flags of a logged SET.
mod set_flags {
    /// Only if the key is absent.
    pub(crate) const IF_ABSENT: u8 = 1;
    /// Only if the key exists.
    pub(super) const IF_PRESENT: u8 = 2;
    /// SET replies with the key's old value (the option GET).
    pub(super) const REPLY_OLD: u8 = 4;
    /// Reply 1 or 0, as SETNX does.
    pub(super) const REPLY_NUMBER: u8 = 8;
}

/// Encodes SET for the log. The arguments are the key, the value, and one with the flags and expiry, which is
/// empty for a plain SET. A comparison such as IFEQ and its operand may follow.
fn encode_set(
    out: &mut Encoder<'_>,
    key: &[u8],
    value: &[u8],
    flags: u8,
    expiry: LoggedExpiry,
    comparison: Option<(Comparison, &[u8])>,
) -> Result<(), Refusal> {
    check_len(value.len(), out)?;
    let mut options = Vec::new();
    if flags != 0 || expiry != LoggedExpiry::Never {
        options.push(flags);
        expiry.put(&mut options);
    }
    out.begin(SET, comparison.map_or(3, |_| 5))
        .argument(key)
        .argument(value)
        .argument(&options);
    if let Some((comparison, operand)) = comparison {
        out.argument(comparison.word()).argument(operand);
    }
    Ok(())
}

/// The commands that take [`Options`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OptionsOf {
    Getex,
    Msetex,
    /// SET. The flag says whether the feature level supports its comparison options, such as IFEQ.
    Set(bool),
}

#[derive(Default)]
pub(crate) struct Options<'a> {
    flags: u8,
    time: Option<(Unit, &'a [u8])>,
    keep: bool,
    persist: bool,
    comparison: Option<(Comparison, &'a [u8])>,
}

impl<'a> Options<'a> {
    /// Parses all options before their numbers, so that errors come in Redis's order.
    pub(crate) fn parse(args: Args<'a>, from: usize, command: OptionsOf) -> Result<Self, Refusal> {
        let (mut options, is_set) = (Self::default(), command != OptionsOf::Getex);
        let mut rest = args.iter().skip(from);
        while let Some(arg) = rest.next() {
            let is = |name: &[u8]| arg.eq_ignore_ascii_case(name);
            let no_time = options.time.is_none();
            if is_set && is(b"nx") && options.flags & IF_PRESENT == 0 {
                options.flags |= IF_ABSENT;
            } else if is_set && is(b"xx") && options.flags & IF_ABSENT == 0 {
                options.flags |= IF_PRESENT;
            } else if matches!(command, OptionsOf::Set(_)) && is(b"get") {
                options.flags |= REPLY_OLD;
            } else if is_set && is(b"keepttl") && no_time {
                options.keep = true;
            } else if !is_set && is(b"persist") && no_time {
                options.persist = true;
            } else if let Some(unit) = Unit::of(arg)
                && !options.keep
                && !options.persist
                && options.time.is_none_or(|(other, _)| other == unit)
                && let Some(value) = rest.next()
            {
                options.time = Some((unit, value));
            } else if let Some(comparison) = Comparison::of(arg)
                && command == OptionsOf::Set(true)
                && options.flags & (IF_ABSENT | IF_PRESENT) == 0
                && (options.comparison).is_none_or(|(other, _)| other == comparison)
                && let Some(operand) = rest.next()
            {
                options.comparison = Some((comparison, operand));
            } else {
                return Err(SYNTAX);
            }
        }
        Ok(options)
    }

    pub(crate) fn expiry(&self, command: &str) -> Result<LoggedExpiry, Refusal> {
        match self.time {
            Some((unit, value)) => unit.parse_expiry(value, command),
            None if self.keep => Ok(LoggedExpiry::AsBefore),
            None => Ok(LoggedExpiry::Never),
        }
    }

    /// Returns `Some(true)` for XX, `Some(false)` for NX, and `None` without either.
    pub(super) fn needs_keys(&self) -> Option<bool> {
        (self.flags & (IF_ABSENT | IF_PRESENT) != 0).then_some(self.flags & IF_PRESENT != 0)
    }
}

fn resolve_set(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    if args.len() == 3 {
        return encode_set(out, args.get(1), args.get(2), 0, LoggedExpiry::Never, None);
    }
    let options = Options::parse(args, 3, OptionsOf::Set(out.follows(Rule::NewerCommands)))?;
    let (flags, expiry) = (options.flags, options.expiry("set")?);
    encode_set(
        out,
        args.get(1),
        args.get(2),
        flags,
        expiry,
        options.comparison,
    )
}

fn resolve_setnx(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let flags = IF_ABSENT | REPLY_NUMBER;
    encode_set(
        out,
        args.get(1),
        args.get(2),
        flags,
        LoggedExpiry::Never,
        None,
    )
}

fn resolve_setex(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let expiry = Unit::Seconds.parse_expiry(args.get(2), "setex")?;
    encode_set(out, args.get(1), args.get(3), 0, expiry, None)
}

fn resolve_psetex(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let expiry = Unit::Milliseconds.parse_expiry(args.get(2), "psetex")?;
    encode_set(out, args.get(1), args.get(3), 0, expiry, None)
}

fn resolve_getset(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    encode_set(
        out,
        args.get(1),
        args.get(2),
        REPLY_OLD,
        LoggedExpiry::Never,
        None,
    )
}

/// Returns true if a logged SET returns or compares the old value.
fn reads_old(args: Args<'_>) -> bool {
    args.len() > 3 || (args.get(2).first()).is_some_and(|flags| flags & REPLY_OLD != 0)
}

/// Returns true if a logged SET has an expiry, which follows its one byte of flags.
fn has_expiry(args: Args<'_>) -> bool {
    args.get(2).len() > 1
}

fn has_arg(request: Args<'_>, from: usize, arg: &[u8]) -> bool {
    let mut options = request.iter().skip(from);
    options.any(|option| option.eq_ignore_ascii_case(arg))
}

fn apply_set(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let at = keyspace.locate(args.get(0));
    let (value, mut options) = (Fresh::Text(args.get(1)), Reader::new(args.get(2)));
    if options.is_empty() && args.len() == 3 {
        keyspace.put(at, value, Lifetime::Endless);
        return replies.ok();
    }
    let flags = options.u8("flags").unwrap_or(0);
    let expiry = LoggedExpiry::logged(&mut options);
    if flags == 0 && expiry != LoggedExpiry::AsBefore && args.len() == 3 {
        put_until(keyspace, at, value, expiry);
        return replies.ok();
    }
    let mut is_met = match keyspace.settled(at) {
        Some(_) => flags & IF_ABSENT == 0,
        None => flags & IF_PRESENT == 0,
    };
    if is_met && args.len() > 3 {
        let comparison = Comparison::of(args.get(3)).expect("checked before it was logged");
        let Some(old) = text_or_reply(keyspace.found(at), replies) else {
            return;
        };
        match comparison.holds(keyspace, old, args.get(4)) {
            Ok(holds) => is_met = holds,
            Err(refusal) => return refusal.reply(replies),
        }
    }
    if flags & REPLY_OLD != 0 {
        let Some(text) = text_or_reply(keyspace.found(at), replies) else {
            return;
        };
        reply_text(text, replies);
    } else if flags & REPLY_NUMBER != 0 {
        replies.integer(i64::from(is_met));
    } else if is_met {
        replies.ok();
    } else {
        replies.null();
    }
    if is_met {
        put_until(keyspace, at, value, expiry);
    }
}

pub(super) fn put_until(
    keyspace: &mut KeyAccess,
    at: Located<'_>,
    value: Fresh<'_>,
    expiry: LoggedExpiry,
) {
    let lifetime = lifetime(keyspace, expiry);
    keyspace.put(at, value, lifetime);
    if let Lifetime::Until(_) = lifetime {
        keyspace.note_besides("expire", at.key());
    }
}

pub(crate) fn lifetime(keyspace: &KeyAccess, expiry: LoggedExpiry) -> Lifetime {
    match expiry.expiry(keyspace.clock()) {
        Some(expires_at) => Lifetime::Until(expires_at),
        None if expiry == LoggedExpiry::AsBefore => Lifetime::AsBefore,
        None => Lifetime::Endless,
    }
}

/// The tag bytes that say what a logged GETEX does to the key's expiry.
mod getex {
    /// GETEX sets the key's expiry to the one that is encoded after this byte.
    pub(crate) const CHANGE: u8 = 1;
    /// The given time is not an integer.
    pub(super) const NO_NUMBER: u8 = 2;
}

/// Encodes GETEX for the log: the key, then the change of expiry. The change is empty if the expiry stays,
/// and sets `Never` for PERSIST.
fn resolve_getex(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let options = Options::parse(args, 2, OptionsOf::Getex)?;
    let mut change = Vec::new();
    if let Some((unit, value)) = options.time {
        // Redis validates the time only if the key exists. So log any error, to be reported when applied.
        match unit.parse_expiry(value, "getex") {
            Ok(expiry) => {
                change.push(getex::CHANGE);
                expiry.put(&mut change);
            }
            Err(refusal) if refusal == NOT_AN_INTEGER => change.push(getex::NO_NUMBER),
            Err(_) => {
                change.push(getex::CHANGE);
                LoggedExpiry::Invalid.put(&mut change);
            }
        }
    } else if options.persist {
        change.push(getex::CHANGE);
    }
    out.begin(GETEX, 2).argument(args.get(1)).argument(&change);
    Ok(())
}

fn apply_getex(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let at = keyspace.locate(args.get(0));
    let found = keyspace.settled(at);
    let old_expiry = found.and_then(|found| found.expiry);
    let Some(text) = text_or_reply(found, replies) else {
        return;
    };
    let mut change = Reader::new(args.get(1));
    let kind = change.u8("what is to be done").ok();
    let expiry = LoggedExpiry::logged(&mut change);
    if text.is_some() && kind == Some(getex::NO_NUMBER) {
        return NOT_AN_INTEGER.reply(replies);
    }
    if text.is_some() && expiry == LoggedExpiry::Invalid {
        return invalid_expire("getex").reply(replies);
    }
    reply_text(text, replies);
    if text.is_none() || kind != Some(getex::CHANGE) {
        return;
    }
    let expires_at = expiry.expiry(keyspace.clock());
    if expires_at.is_some_and(|expires_at| expires_at <= keyspace.clock()) {
        keyspace.remove(at);
    } else if expires_at != old_expiry {
        keyspace.set_expiry(at, expires_at);
    } else if expires_at.is_some() {
        keyspace.note_besides("expire", at.key());
    }
}

fn apply_getdel(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let at = keyspace.locate(args.get(0));
    let Some(text) = text_or_reply(keyspace.settled(at), replies) else {
        return;
    };
    reply_text(text, replies);
    if text.is_some() {
        keyspace.remove(at);
    }
}

fn resolve_mset(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    check_pairs(args, "mset", out)?;
    as_it_is::<MSET>(args, out)
}

fn resolve_msetnx(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    check_pairs(args, "msetnx", out)?;
    as_it_is::<MSETNX>(args, out)
}

fn check_pairs(args: Args<'_>, name: &str, out: &Encoder<'_>) -> Result<(), Refusal> {
    if args.len().is_multiple_of(2) {
        return Err(wrong_arity(name));
    }
    let mut values = args.iter().skip(2).step_by(2);
    values.try_for_each(|value| check_len(value.len(), out))
}

fn apply_mset(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    put_pairs(keyspace, args);
    replies.ok();
}

fn apply_msetnx(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let any_there = args.iter().step_by(2).any(|key| {
        let at = keyspace.locate(key);
        keyspace.settled(at).is_some()
    });
    if !any_there {
        put_pairs(keyspace, args);
    }
    replies.integer(i64::from(!any_there));
}

fn put_pairs(keyspace: &mut KeyAccess, args: Args<'_>) {
    for at in 0..args.len() / 2 {
        keyspace.warm_further(at, || args.skip(2 * at).iter().step_by(2));
        let (key, value) = (args.get(2 * at), args.get(2 * at + 1));
        keyspace.put(keyspace.locate(key), Fresh::Text(value), Lifetime::Endless);
    }
}

fn resolve_append(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    check_len(args.get(2).len(), out)?;
    as_it_is::<APPEND>(args, out)
}

fn apply_append(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let (at, more) = (keyspace.locate(args.get(0)), args.get(1));
    let Some(old) = text_or_reply(keyspace.settled(at), replies) else {
        return;
    };
    let old_len = old.map(Text::len);
    let len = old_len.unwrap_or(0) + more.len();
    if len > string_bytes_max(keyspace.follows(Rule::LongStrings)) {
        return STRING_TOO_LONG.reply(replies);
    }
    keyspace.write(at, len - more.len(), more);
    replies.integer(len as i64);
}

fn resolve_setrange(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let offset = parse_integer(args.get(2)).ok_or(NOT_AN_INTEGER)?;
    if offset < 0 {
        return Err(OFFSET_OUT_OF_RANGE);
    }
    check_len(args.get(3).len(), out)?;
    out.begin(SETRANGE, 3)
        .argument(args.get(1))
        .argument(&offset.to_le_bytes())
        .argument(args.get(3));
    Ok(())
}

fn apply_setrange(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let (at, chunk) = (keyspace.locate(args.get(0)), args.get(2));
    let offset = usize::try_from(number(args.get(1))).unwrap_or(usize::MAX);
    let Some(old) = text_or_reply(keyspace.settled(at), replies) else {
        return;
    };
    let old_len = old.map(Text::len);
    if chunk.is_empty() {
        return replies.integer(old_len.unwrap_or(0) as i64);
    }
    let end = offset.saturating_add(chunk.len());
    if end > string_bytes_max(keyspace.follows(Rule::LongStrings)) {
        return STRING_TOO_LONG.reply(replies);
    }
    keyspace.write(at, offset, chunk);
    replies.integer(end.max(old_len.unwrap_or(0)) as i64);
}

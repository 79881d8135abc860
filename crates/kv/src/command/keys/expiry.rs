//! EXPIRE, TTL and their relatives.

use kvorum_base::UnixMillis;
use kvorum_base::cursor::Reader;
use kvorum_keyspace::KeyAccess;
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies};

use crate::encode::{Encoder, LoggedExpiry};
use crate::refusal::{NOT_AN_INTEGER, Refusal, printed};
use crate::spec::{Categories, Clock, Event, Flags, Group, ONE_KEY, Resolve, Spec, Traits};
use crate::types::expiry::conditions::{self, GT, LT, NX};
use crate::types::expiry::{ABSENT, ENDLESS, Unit};

const EXPIRE: u16 = 64;
const PERSIST: u16 = 65;
const TTL: u16 = 66;
const PTTL: u16 = 67;
const EXPIRETIME: u16 = 68;
const PEXPIRETIME: u16 = 69;

pub(crate) const SPECS: &[Spec] = &[
    expire(EXPIRE, "expire", resolve_expire)
        .clock(Clock::Used)
        .event(Event::Expiry)
        .docs(Group::Generic, "1.0.0")
        .summary("Sets a key's TTL in seconds."),
    expire(0, "pexpire", resolve_pexpire)
        .docs(Group::Generic, "2.6.0")
        .summary("Sets a key's TTL in milliseconds."),
    expire(0, "expireat", resolve_expireat)
        .docs(Group::Generic, "1.2.0")
        .summary("Makes a key expire at a Unix time in seconds."),
    expire(0, "pexpireat", resolve_pexpireat)
        .docs(Group::Generic, "2.6.0")
        .summary("Makes a key expire at a Unix time in milliseconds."),
    keyspace(Spec::verbatim::<PERSIST>("persist", 2, apply_persist))
        .keys(ONE_KEY, &["RW", "update"])
        .clock(Clock::Unused)
        .docs(Group::Generic, "2.2.0")
        .summary("Removes a key's TTL."),
    keyspace(Spec::read(TTL, "ttl", 2, ttl))
        .keys(ONE_KEY, &["RO", "access"])
        .tips(&["nondeterministic_output"])
        .clock(Clock::UsedWithTime)
        .traits(Traits::NO_TOUCH)
        .docs(Group::Generic, "1.0.0")
        .summary("Returns a key's remaining TTL in seconds."),
    keyspace(Spec::read(PTTL, "pttl", 2, pttl))
        .keys(ONE_KEY, &["RO", "access"])
        .tips(&["nondeterministic_output"])
        .clock(Clock::UsedWithTime)
        .traits(Traits::NO_TOUCH)
        .docs(Group::Generic, "2.6.0")
        .summary("Returns a key's remaining TTL in milliseconds."),
    keyspace(Spec::read(EXPIRETIME, "expiretime", 2, expiretime))
        .keys(ONE_KEY, &["RO", "access"])
        .clock(Clock::Used)
        .traits(Traits::NO_TOUCH)
        .docs(Group::Generic, "7.0.0")
        .summary("Returns the Unix time in seconds at which a key expires."),
    keyspace(Spec::read(PEXPIRETIME, "pexpiretime", 2, pexpiretime))
        .keys(ONE_KEY, &["RO", "access"])
        .clock(Clock::Used)
        .traits(Traits::NO_TOUCH)
        .docs(Group::Generic, "7.0.0")
        .summary("Returns the Unix time in milliseconds at which a key expires."),
];

const fn keyspace(spec: Spec) -> Spec {
    spec.categories(Categories::KEYSPACE).flags(Flags::FAST)
}

/// Builds the spec of EXPIRE, PEXPIRE, EXPIREAT or PEXPIREAT. All four are logged as EXPIRE.
const fn expire(operation: u16, name: &'static str, resolve: Resolve) -> Spec {
    keyspace(Spec::write(operation, name, -3, resolve, apply_expire))
        .keys(ONE_KEY, &["RW", "update"])
}

fn resolve_expire(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    encode_expire(Unit::Seconds, "expire", args, out)
}

fn resolve_pexpire(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    encode_expire(Unit::Milliseconds, "pexpire", args, out)
}

fn resolve_expireat(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    encode_expire(Unit::UnixSeconds, "expireat", args, out)
}

fn resolve_pexpireat(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    encode_expire(Unit::UnixMilliseconds, "pexpireat", args, out)
}

/// Encodes an EXPIRE variant for the log as: key; conditions and expiry.
fn encode_expire(
    unit: Unit,
    name: &str,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Result<(), Refusal> {
    let conditions = parse_conditions(args)?;
    let value = parse_integer(args.get(2)).ok_or(NOT_AN_INTEGER)?;
    let mut change = Vec::with_capacity(10);
    change.push(conditions);
    unit.expiry(value, name)?.put(&mut change);
    out.begin(EXPIRE, 2).argument(args.get(1)).argument(&change);
    Ok(())
}

fn parse_conditions(args: Args<'_>) -> Result<u8, Refusal> {
    let mut conditions = 0;
    for arg in args.iter().skip(3) {
        let Some(condition) = conditions::of(arg) else {
            return Err(Refusal::new(
                [&b"ERR Unsupported option "[..], printed(arg)].concat(),
            ));
        };
        conditions |= condition;
    }
    if conditions & NX != 0 && conditions != NX {
        return Err(Refusal::new(
            "ERR NX and XX, GT or LT options at the same time are not compatible",
        ));
    }
    if conditions & (GT | LT) == GT | LT {
        return Err(Refusal::new(
            "ERR GT and LT options at the same time are not compatible",
        ));
    }
    Ok(conditions)
}

fn apply_expire(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let at = keyspace.locate(args.get(0));
    let mut change = Reader::new(args.get(1));
    let conditions = change.u8("conditions").unwrap_or(0);
    let clock = keyspace.clock();
    let Some(expiry) = LoggedExpiry::logged(&mut change).expiry(clock) else {
        panic!("a logged EXPIRE has no time");
    };
    let Some(found) = keyspace.settled(at) else {
        return replies.integer(0);
    };
    let is_met = conditions::are_met(conditions, found.expiry, expiry);
    if is_met && expiry <= keyspace.new_expiry_clock() {
        keyspace.remove(at);
    } else if is_met {
        keyspace.set_expiry(at, Some(expiry));
    }
    replies.integer(i64::from(is_met));
}

fn apply_persist(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let at = keyspace.locate(args.get(0));
    let expiry = keyspace
        .settled(at)
        .is_some_and(|found| found.expiry.is_some());
    if expiry {
        keyspace.set_expiry(at, None);
    }
    replies.integer(i64::from(expiry));
}

/// Replies with `what` applied to a key's expiry time, or with -2 for a missing key and -1 for no TTL.
fn write_reply(
    keyspace: &KeyAccess,
    args: Args<'_>,
    replies: &mut Replies<'_>,
    what: impl FnOnce(UnixMillis) -> u64,
) {
    replies.integer(match keyspace.get(args.get(1)) {
        None => ABSENT,
        Some(found) => found.expiry.map_or(ENDLESS, |expiry| what(expiry) as i64),
    });
}

fn ttl(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let clock = keyspace.reading_clock();
    write_reply(keyspace, args, replies, |expiry| {
        ((expiry - clock) + 500) / 1000
    });
}

fn pttl(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let clock = keyspace.reading_clock();
    write_reply(keyspace, args, replies, |expiry| expiry - clock);
}

fn expiretime(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    write_reply(keyspace, args, replies, |expiry| {
        (expiry.get() + 500) / 1000
    });
}

fn pexpiretime(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    write_reply(keyspace, args, replies, UnixMillis::get);
}

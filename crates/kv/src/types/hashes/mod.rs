//! Hashes: fields with values under one key.

mod changes;
mod description;
mod expiry;
mod request;

use kvorum_keyspace::collection::{CollectionRef, Element, Finder, Kind, Word, WordBytes};
use kvorum_keyspace::{KeyAccess, Lifetime};
use kvorum_resp::number::{parse_integer, put_integer};
use kvorum_resp::{Args, Replies};

use crate::decimal::Decimal;
use crate::encode::{Encoder, as_it_is, number};
use crate::refusal::{NAN_OR_INFINITY, NOT_A_FLOAT, OVERFLOW, Refusal, fixed, wrong_arity};
use crate::spec::{Clock, Cost, Event, Flags, Group, ONE_KEY, Read, Spec, Traits};
use crate::types::collections::{
    find_member, integer, look_up, reply_random, scan, settle, take_out,
};
use crate::types::strings::READ_WRITE;

pub(super) use description::TYPE;

const HSET: u16 = 102;
const HMSET: u16 = 103;
const HSETNX: u16 = 104;
const HDEL: u16 = 105;
const HINCRBY: u16 = 106;
const HINCRBYFLOAT: u16 = 107;
const HGET: u16 = 108;
const HMGET: u16 = 109;
const HEXISTS: u16 = 110;
const HGETALL: u16 = 111;
const HKEYS: u16 = 112;
const HVALS: u16 = 113;
const HLEN: u16 = 114;
const HSTRLEN: u16 = 115;
const HRANDFIELD: u16 = 116;
const HSCAN: u16 = 117;

const NOT_AN_INTEGER: Refusal = fixed("ERR hash value is not an integer");
const VALUE_NOT_A_FLOAT: Refusal = fixed("ERR hash value is not a float");
const NOT_FINITE: Refusal = fixed("ERR value is NaN or Infinity");

const READ_ACCESS: &[&str] = &["RO", "access"];
const GROWS: Flags = Flags::DENYOOM.with(Flags::FAST);
const ANY_ORDER: &[&str] = &["nondeterministic_output_order"];
const RANDOM: &[&str] = &["nondeterministic_output"];
const PER_FIELD: &str = "O(N) in the number of fields that are named";
const ALL_FIELDS: &str = "O(N) in the number of fields";

const SPECS: &[Spec] = &[
    Spec::write(HSET, "hset", -4, resolve_hset, apply_hset)
        .flags(GROWS)
        .keys(ONE_KEY, &["RW", "update"])
        .clock(Clock::Unused)
        .docs(Group::Hash, "2.0.0")
        .summary("Sets fields of a hash.")
        .complexity(PER_FIELD),
    Spec::write(HMSET, "hmset", -4, resolve_hmset, apply_hmset)
        .flags(GROWS)
        .keys(ONE_KEY, &["RW", "update"])
        .deprecated("4.0.0", "`HSET` with multiple field-value pairs")
        .clock(Clock::Unused)
        .event(Event::Named("hset"))
        .docs(Group::Hash, "2.0.0")
        .summary("Sets fields of a hash; the older form of HSET.")
        .complexity(PER_FIELD),
    Spec::verbatim::<HSETNX>("hsetnx", 4, apply_hsetnx)
        .flags(GROWS)
        .keys(ONE_KEY, &["RW", "insert"])
        .clock(Clock::Unused)
        .event(Event::Named("hset"))
        .docs(Group::Hash, "2.0.0")
        .summary("Sets a hash field unless it exists."),
    Spec::verbatim::<HDEL>("hdel", -3, apply_hdel)
        .traits(Traits::POLLS)
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RW", "delete"])
        .clock(Clock::Unused)
        .docs(Group::Hash, "2.0.0")
        .summary("Removes fields from a hash.")
        .complexity(PER_FIELD),
    Spec::write(HINCRBY, "hincrby", 4, resolve_hincrby, apply_hincrby)
        .flags(GROWS)
        .keys(ONE_KEY, READ_WRITE)
        .clock(Clock::Unused)
        .docs(Group::Hash, "2.0.0")
        .summary("Adds to the integer in a field of a hash."),
    Spec::write(
        HINCRBYFLOAT,
        "hincrbyfloat",
        4,
        resolve_hincrbyfloat,
        apply_hincrbyfloat,
    )
    .flags(GROWS)
    .keys(ONE_KEY, READ_WRITE)
    .clock(Clock::Unused)
    .docs(Group::Hash, "2.6.0")
    .summary("Adds to the decimal number in a field of a hash."),
    Spec::read(HGET, "hget", 3, hget)
        .flags(Flags::FAST)
        .keys(ONE_KEY, READ_ACCESS)
        .clock(Clock::Unused)
        .docs(Group::Hash, "2.0.0")
        .summary("Returns one hash field's value."),
    Spec::read(HMGET, "hmget", -3, hmget)
        .flags(Flags::FAST)
        .cost(|_| Cost::Repeats)
        .keys(ONE_KEY, READ_ACCESS)
        .clock(Clock::Unused)
        .docs(Group::Hash, "2.0.0")
        .summary("Returns the values of the given hash fields.")
        .complexity(PER_FIELD),
    Spec::read(HEXISTS, "hexists", 3, hexists)
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RO"])
        .clock(Clock::Unused)
        .docs(Group::Hash, "2.0.0")
        .summary("Checks whether a hash has a field."),
    Spec::read(HSTRLEN, "hstrlen", 3, hstrlen)
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RO"])
        .clock(Clock::Unused)
        .docs(Group::Hash, "3.2.0")
        .summary("Returns the length of a hash field's value."),
    Spec::read(HLEN, "hlen", 2, hlen)
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RO"])
        .clock(Clock::Unused)
        .docs(Group::Hash, "2.0.0")
        .summary("Counts the fields of a hash."),
    whole_read(HGETALL, "hgetall", hgetall)
        .summary("Lists all fields of a hash with their values."),
    whole_read(HKEYS, "hkeys", hkeys).summary("Lists all fields of a hash."),
    whole_read(HVALS, "hvals", hvals).summary("Lists all values of a hash."),
    Spec::read(HRANDFIELD, "hrandfield", -2, hrandfield)
        .keys(ONE_KEY, READ_ACCESS)
        .tips(RANDOM)
        .clock(Clock::Unused)
        .cost(Cost::of_draw)
        .docs(Group::Hash, "6.2.0")
        .summary("Picks random fields of a hash.")
        .complexity("O(N log M) for N of M fields"),
    Spec::read(HSCAN, "hscan", -3, hscan)
        .keys(ONE_KEY, READ_ACCESS)
        .tips(RANDOM)
        .clock(Clock::Unused)
        .cost(|_| Cost::Reply)
        .docs(Group::Hash, "2.8.0")
        .summary("Scans the fields of a hash with a cursor.")
        .complexity("O(COUNT) for a call"),
];

const fn whole_read(operation: u16, name: &'static str, read: Read) -> Spec {
    Spec::read(operation, name, 2, read)
        .keys(ONE_KEY, READ_ACCESS)
        .tips(ANY_ORDER)
        .clock(Clock::Unused)
        .cost(|_| Cost::Reply)
        .docs(Group::Hash, "2.0.0")
        .complexity(ALL_FIELDS)
}

fn resolve_hset(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    match args.len() % 2 {
        0 => as_it_is::<HSET>(args, out),
        _ => Err(wrong_arity("hset")),
    }
}

fn resolve_hmset(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    match args.len() % 2 {
        0 => as_it_is::<HMSET>(args, out),
        _ => Err(wrong_arity("hmset")),
    }
}

/// Sets all pairs after the key. Returns the number of new fields.
fn put_pairs(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Option<usize> {
    let (at, _) = settle(keyspace, args.get(0), Kind::Hash, replies)?;
    let new = keyspace.edit_collection(at, Kind::Hash, |hash| {
        let pairs = (1..args.len()).step_by(2);
        pairs
            .filter(|&at| hash.put(args.get(at), args.get(at + 1)))
            .count()
    });
    Some(new)
}

fn apply_hset(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    if let Some(new) = put_pairs(keyspace, args, replies) {
        replies.integer(new as i64);
    }
}

fn apply_hmset(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    if put_pairs(keyspace, args, replies).is_some() {
        replies.ok();
    }
}

fn apply_hsetnx(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let Some(old) = look_up(keyspace, args.get(0), Kind::Hash, replies) else {
        return;
    };
    let is_new = value_of(keyspace, old, args.get(1)).is_none();
    if is_new && put_pairs(keyspace, args, replies).is_none() {
        return;
    }
    replies.integer(i64::from(is_new));
}

fn apply_hdel(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    take_out(keyspace, args, Kind::Hash, replies);
}

fn resolve_hincrby(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let increment = integer(args.get(3))?;
    out.begin(HINCRBY, 3)
        .argument(args.get(1))
        .argument(args.get(2))
        .argument(&increment.to_le_bytes());
    Ok(())
}

/// Computes a field's new value from its old one, and replies the value or an error.
fn change_field(
    keyspace: &mut KeyAccess,
    args: Args<'_>,
    replies: &mut Replies<'_>,
    change: impl FnOnce(Option<&[u8]>) -> Result<Vec<u8>, Refusal>,
) -> Option<Vec<u8>> {
    let (key, field) = (args.get(0), args.get(1));
    let (at, _) = settle(keyspace, key, Kind::Hash, replies)?;
    let old = look_up(keyspace, key, Kind::Hash, replies)?;
    match change(value_of(keyspace, old, field).as_deref()) {
        Ok(new) => {
            keyspace.edit_collection(at, Kind::Hash, |hash| {
                hash.put_field(field, &new, Lifetime::AsBefore)
            });
            Some(new)
        }
        Err(refusal) => {
            refusal.reply(replies);
            None
        }
    }
}

fn apply_hincrby(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let increment = number(args.get(2)) as i64;
    let mut sum = 0;
    let changed = change_field(keyspace, args, replies, |old| {
        let old = old.map_or(Some(0), parse_integer).ok_or(NOT_AN_INTEGER)?;
        sum = old.checked_add(increment).ok_or(OVERFLOW)?;
        let mut digits = Vec::with_capacity(20);
        put_integer(&mut digits, sum);
        Ok(digits)
    });
    if changed.is_some() {
        replies.integer(sum);
    }
}

fn resolve_hincrbyfloat(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let increment = Decimal::parse(args.get(3)).ok_or(NOT_A_FLOAT)?;
    if increment.is_infinite() {
        return Err(NOT_FINITE);
    }
    as_it_is::<HINCRBYFLOAT>(args, out)
}

fn apply_hincrbyfloat(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let changed = change_field(keyspace, args, replies, |old| {
        let old = old.map_or(Some(Decimal::ZERO), Decimal::parse);
        let old = old.ok_or(VALUE_NOT_A_FLOAT)?;
        let increment = Decimal::parse(args.get(2)).ok_or(NOT_A_FLOAT)?;
        let sum = old.plus(&increment).ok_or(NAN_OR_INFINITY)?;
        Ok(sum.to_text())
    });
    if let Some(sum) = changed {
        replies.bulk(&sum);
    }
}

fn value_of<'a>(
    keyspace: &KeyAccess,
    hash: CollectionRef<'a>,
    field: &[u8],
) -> Option<WordBytes<'a>> {
    let found = find_member(keyspace, &Finder::default(), hash, field);
    found.map(|element| element.value.bytes())
}

fn hget(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    if let Some(hash) = look_up(keyspace, args.get(1), Kind::Hash, replies) {
        replies.bulk_or_null(value_of(keyspace, hash, args.get(2)).as_deref());
    }
}

fn hmget(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    if let Some(hash) = look_up(keyspace, args.get(1), Kind::Hash, replies) {
        replies.array(args.len() - 2);
        let finder = Finder::default();
        for field in args.iter().skip(2) {
            let found = find_member(keyspace, &finder, hash, field);
            replies.bulk_or_null(found.map(|element| element.value.bytes()).as_deref());
        }
    }
}

fn hexists(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    if let Some(hash) = look_up(keyspace, args.get(1), Kind::Hash, replies) {
        let value = value_of(keyspace, hash, args.get(2));
        replies.integer(i64::from(value.is_some()));
    }
}

fn hstrlen(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    if let Some(hash) = look_up(keyspace, args.get(1), Kind::Hash, replies) {
        let value = value_of(keyspace, hash, args.get(2));
        replies.integer(value.map_or(0, |value| value.len() as i64));
    }
}

fn hlen(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    if let Some(hash) = look_up(keyspace, args.get(1), Kind::Hash, replies) {
        replies.integer(hash.fields(keyspace.expiry_clock()).len() as i64);
    }
}

fn hgetall(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    if let Some(hash) = look_up(keyspace, args.get(1), Kind::Hash, replies) {
        keyspace.meter().on_elements(hash.len());
        let fields = hash.fields(keyspace.expiry_clock());
        replies.map(fields.len() as usize);
        for element in fields.iter() {
            replies.bulk(&element.member());
            replies.bulk(&element.value.bytes());
        }
    }
}

fn reply_all(
    keyspace: &KeyAccess,
    args: Args<'_>,
    replies: &mut Replies<'_>,
    part: impl Fn(Element<'_>) -> Word<'_>,
) {
    if let Some(hash) = look_up(keyspace, args.get(1), Kind::Hash, replies) {
        keyspace.meter().on_elements(hash.len());
        let fields = hash.fields(keyspace.expiry_clock());
        replies.array(fields.len() as usize);
        for element in fields.iter() {
            replies.bulk(&part(element).bytes());
        }
    }
}

fn hkeys(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    reply_all(keyspace, args, replies, |element| element.name);
}

fn hvals(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    reply_all(keyspace, args, replies, |element| element.value);
}

fn hrandfield(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    reply_random(keyspace, args, Kind::Hash, replies);
}

fn hscan(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    scan(keyspace, args, Kind::Hash, replies);
}

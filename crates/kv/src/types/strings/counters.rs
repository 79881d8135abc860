//! INCR and its relatives.
//!
//! A counter's increment is in the log, not its result: the proposer of pipelined entries does not
//! know the value. So errors that depend on the value are replies of apply.

use kvorum_keyspace::collection::Word;
use kvorum_keyspace::{Fresh, KeyAccess, Lifetime};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies};

use crate::decimal::Decimal;
use crate::encode::{Encoder, as_it_is, number};
use crate::refusal::{
    DECREMENT_OVERFLOW, NAN_OR_INFINITY, NOT_A_FLOAT, NOT_AN_INTEGER, OVERFLOW, Refusal,
};
use crate::spec::{Clock, Flags, Group, ONE_KEY, Resolve, Spec};
use crate::types::strings::{READ_WRITE, text_or_reply};

const INCRBY: u16 = 10;
const INCRBYFLOAT: u16 = 11;

pub(super) const SPECS: &[Spec] = &[
    counting(alias("incr", 2, resolve_incr))
        .docs(Group::String, "1.0.0")
        .summary("Adds one to the integer that a key holds."),
    counting(alias("decr", 2, resolve_decr))
        .docs(Group::String, "1.0.0")
        .summary("Subtracts one from the integer that a key holds."),
    counting(Spec::write(
        INCRBY,
        "incrby",
        3,
        resolve_incrby,
        apply_incrby,
    ))
    .clock(Clock::Unused)
    .docs(Group::String, "1.0.0")
    .summary("Adds to the integer that a key holds."),
    counting(alias("decrby", 3, resolve_decrby))
        .docs(Group::String, "1.0.0")
        .summary("Subtracts from the integer that a key holds."),
    counting(Spec::write(
        INCRBYFLOAT,
        "incrbyfloat",
        3,
        resolve_incrbyfloat,
        apply_incrbyfloat,
    ))
    .clock(Clock::Unused)
    .docs(Group::String, "2.6.0")
    .summary("Adds to the decimal number that a key holds."),
];

const fn counting(spec: Spec) -> Spec {
    spec.flags(Flags::DENYOOM.with(Flags::FAST))
        .keys(ONE_KEY, READ_WRITE)
}

/// Builds the spec of a command that is logged as INCRBY.
const fn alias(name: &'static str, arity: i32, resolve: Resolve) -> Spec {
    Spec::write(0, name, arity, resolve, apply_incrby)
}

fn resolve_incr(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    encode_incrby(args.get(1), 1, out)
}

fn resolve_decr(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    encode_incrby(args.get(1), -1, out)
}

fn resolve_incrby(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let increment = parse_integer(args.get(2)).ok_or(NOT_AN_INTEGER)?;
    encode_incrby(args.get(1), increment, out)
}

fn resolve_decrby(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let decrement = parse_integer(args.get(2)).ok_or(NOT_AN_INTEGER)?;
    let increment = decrement.checked_neg().ok_or(DECREMENT_OVERFLOW)?;
    encode_incrby(args.get(1), increment, out)
}

fn encode_incrby(key: &[u8], increment: i64, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    out.begin(INCRBY, 2)
        .argument(key)
        .argument(&increment.to_le_bytes());
    Ok(())
}

fn apply_incrby(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let at = keyspace.locate(args.get(0));
    let increment = number(args.get(1)) as i64;
    let Some(old) = text_or_reply(keyspace.settled(at), replies) else {
        return;
    };
    let Some(old) = old.map_or(Some(0), |text| parse_integer(text.flat()?)) else {
        return NOT_AN_INTEGER.reply(replies);
    };
    let Some(new) = old.checked_add(increment) else {
        return OVERFLOW.reply(replies);
    };
    let digits = Word::Integer(new).bytes();
    keyspace.put(at, Fresh::Text(&digits), Lifetime::AsBefore);
    replies.integer(new);
}

fn resolve_incrbyfloat(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    // An infinite increment is refused only at apply, since Redis checks the old value first.
    Decimal::parse(args.get(2)).ok_or(NOT_A_FLOAT)?;
    as_it_is::<INCRBYFLOAT>(args, out)
}

fn apply_incrbyfloat(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let at = keyspace.locate(args.get(0));
    let Some(old) = text_or_reply(keyspace.settled(at), replies) else {
        return;
    };
    let old = old.map_or(Some(Decimal::ZERO), |text| Decimal::parse(text.flat()?));
    let (Some(old), Some(increment)) = (old, Decimal::parse(args.get(1))) else {
        return NOT_A_FLOAT.reply(replies);
    };
    let Some(sum) = old.plus(&increment) else {
        return NAN_OR_INFINITY.reply(replies);
    };
    let sum = sum.to_text();
    keyspace.put(at, Fresh::Text(&sum), Lifetime::AsBefore);
    replies.bulk(&sum);
}

//! The commands that change numbers, booleans and strings.

use kvorum_json::{Number, Text, Type};
use kvorum_keyspace::KeyAccess;
use kvorum_resp::{Args, Replies, Version};

use super::access::{Target, parse_text, wrong_type};
use crate::refusal::{Done, Refusal, fixed};

const NOT_A_NUMBER: Refusal = fixed("ERR bad input number");
const OVERFLOW: Refusal = fixed("ERR numeric overflow");
const NOT_FINITE: Refusal = fixed("ERR result is not a number");

/// An operation on integers and on doubles.
type Arithmetic = (fn(i128, i128) -> Option<i128>, fn(f64, f64) -> f64);

/// Implements JSON.NUMINCRBY, JSON.NUMMULTBY and JSON.NUMPOWBY, with the operators `+`, `*` and `^`.
pub(super) fn calculate<const OPERATOR: char>(
    keyspace: &mut KeyAccess,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) -> Done {
    let (exact, rounded): Arithmetic = match OPERATOR {
        '+' => (i128::checked_add, |one, other| one + other),
        '*' => (i128::checked_mul, |one, other| one * other),
        _ => (
            |base, power| base.checked_pow(power.try_into().ok()?),
            libm::pow,
        ),
    };
    let operand = parse_text(keyspace, args.get(2))?
        .value()
        .as_number()
        .ok_or(NOT_A_NUMBER)?;
    let results =
        Target::of(keyspace, args, 1)?.change_each(keyspace, Type::Double, |found, plan| {
            let result = match (found.value.as_number().ok_or(NOT_A_NUMBER)?, operand) {
                (Number::Integer(old), Number::Integer(by)) => {
                    exact(old, by).and_then(Number::integer).ok_or(OVERFLOW)
                }
                (old, by) => Number::double(rounded(old.to_f64(), by.to_f64())).ok_or(NOT_FINITE),
            }?;
            plan.replace(found, result.into())?;
            Ok(result)
        })?;
    replies.by_version(|version, replies| match version {
        Version::Resp2 => {
            let texts = results
                .all
                .iter()
                .map(|one| one.map_or_else(|| "null".into(), Number::spelled));
            let text = Vec::from_iter(texts).join(",");
            replies.texts(&[&if results.is_legacy {
                text
            } else {
                format!("[{text}]")
            }]);
        }
        Version::Resp3 => {
            if results.is_legacy {
                replies.array(1);
            }
            results.reply(replies, |replies, number| put_number(replies, *number));
        }
    });
    Ok(())
}

pub(super) fn put_number(replies: &mut Replies<'_>, number: Number) {
    match number {
        Number::Double(value) => replies.double(value),
        Number::Integer(value) => match value.try_into() {
            Ok(value) => replies.integer(value),
            Err(_) => replies.big_number(&number.spelled()),
        },
    }
}

pub(super) fn toggle(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let word = |truth: bool| if truth { &b"true"[..] } else { b"false" };
    let results =
        Target::of(keyspace, args, 0)?.change_each(keyspace, Type::Boolean, |found, plan| {
            let truth = found.value.as_bool() == Some(false);
            plan.replace(found, kvorum_json::parse(word(truth))?)?;
            Ok(truth)
        })?;
    results.reply(replies, |replies, truth| match results.is_legacy {
        true => replies.bulk(word(*truth)),
        false => replies.integer((*truth).into()),
    });
    Ok(())
}

pub(super) fn strappend(
    keyspace: &mut KeyAccess,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) -> Done {
    let target = match args.len() {
        2 => Target::new(keyspace, args.get(0), b".")?,
        _ => Target::of(keyspace, args, 1)?,
    };
    let more = parse_text(keyspace, args.get(args.len() - 1))?;
    let lengths = target.change_each(keyspace, Type::String, |found, plan| {
        let text = Text::joined(found.value, more.value())
            .ok_or_else(|| wrong_type(Type::String, more.value()))?;
        let len = kvorum_json::unescape(text.bytes()).len() as u64;
        plan.replace(found, text)?;
        Ok(len)
    })?;
    lengths.reply_counts(replies);
    Ok(())
}

//! The commands on arrays. A negative index counts from the end.

use kvorum_json::limits::OUTPUT_BYTES_MAX;
use kvorum_json::{Step, Text, Type};
use kvorum_keyspace::KeyAccess;
use kvorum_resp::{Args, Replies};

use super::access::{NO_KEY, Target, parse_text};
use crate::refusal::{Done, Refusal, fixed};
use crate::types::collections::integer;

const OUT_OF_BOUNDS: Refusal = fixed("ERR index out of bounds");

/// Resolves a possibly negative index. Returns `None` if it lies before the first item.
fn absolute(index: i64, len: u64) -> Option<u64> {
    u64::try_from(index)
        .ok()
        .or_else(|| len.checked_add_signed(index))
}

/// Resolves a possibly negative index, and clamps it to the array.
fn clamped(index: i64, len: u64) -> u64 {
    absolute(index, len).unwrap_or(0).min(len.saturating_sub(1))
}

fn integer_or(args: Args<'_>, at: usize, default: i64) -> Done<i64> {
    args.iter().nth(at).map_or(Ok(default), integer)
}

pub(super) fn append(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    add(keyspace, args, None, replies)
}

pub(super) fn insert(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    add(keyspace, args, Some(integer(args.get(2))?), replies)
}

fn add(
    keyspace: &mut KeyAccess,
    args: Args<'_>,
    index: Option<i64>,
    replies: &mut Replies<'_>,
) -> Done {
    let texts = args.skip(2 + usize::from(index.is_some()));
    let items = Text::array(
        &texts
            .iter()
            .map(|text| parse_text(keyspace, text))
            .collect::<Done<Vec<_>>>()?,
    );
    let lengths = Target::of(keyspace, args, usize::MAX)?.change_each(
        keyspace,
        Type::Array,
        |array, plan| {
            let len = array.value.child_count();
            let at = index.map_or(Some(len), |index| absolute(index, len));
            plan.insert(
                array,
                at.filter(|at| *at <= len).ok_or(OUT_OF_BOUNDS)?,
                &items,
            )?;
            Ok(len + texts.len() as u64)
        },
    )?;
    lengths.reply_counts(replies);
    Ok(())
}

pub(super) fn pop(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let (index, mut room) = (integer_or(args, 2, -1)?, OUTPUT_BYTES_MAX);
    let popped =
        Target::of(keyspace, args, 1)?.change_each(keyspace, Type::Array, |array, plan| {
            let at = clamped(index, array.value.child_count());
            let item = array.value.child(Step::Index(at));
            plan.cut(array, at..at + u64::from(item.is_some()))?;
            let text = item.map(|item| item.text().into_owned());
            array.value.hold(text.as_ref().map_or(0, Vec::len) as u64)?;
            room = room
                .checked_sub(text.as_ref().map_or(0, Vec::len))
                .ok_or(kvorum_json::Error::TooMuchOutput)?;
            Ok(text)
        })?;
    popped.reply(replies, |replies, item| {
        replies.bulk_or_null(item.as_deref());
    });
    Ok(())
}

pub(super) fn trim(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let (first, last) = (integer(args.get(2))?, integer(args.get(3))?);
    let lengths =
        Target::of(keyspace, args, 2)?.change_each(keyspace, Type::Array, |array, plan| {
            let len = array.value.child_count();
            let end = len.min(clamped(last, len) + 1);
            let start = absolute(first, len).unwrap_or(0).min(end);
            plan.cut(array, end..len)?;
            plan.cut(array, 0..start)?;
            Ok(end - start)
        })?;
    lengths.reply_counts(replies);
    Ok(())
}

/// Implements JSON.ARRINDEX. The end of the range is exclusive, and 0 means the end of the array.
pub(super) fn index(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let (target, wanted) = (
        Target::of(keyspace, args.skip(1), 3)?,
        parse_text(keyspace, args.get(3))?,
    );
    let (start, end) = (integer_or(args, 4, 0)?, integer_or(args, 5, 0)?);
    let indexes = target.read_each(keyspace, Some(Type::Array), |array| {
        let len = array.child_count();
        let (start, end) = (
            clamped(start, len),
            if end == 0 {
                len
            } else {
                absolute(end, len).unwrap_or(0)
            },
        );
        let mut items = (start..end).zip(array.children_from(start));
        items
            .find(|(_, (_, item))| item.equals(wanted.value()))
            .map_or(-1, |(at, _)| at as i64)
    })?;
    target
        .found(indexes.ok_or(NO_KEY)?)?
        .reply(replies, |replies, at| replies.integer(*at));
    Ok(())
}

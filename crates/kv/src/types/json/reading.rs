//! The commands that return values, their types and their sizes.

use std::collections::BTreeSet;

use std::cell::Cell;

use kvorum_json::limits::OUTPUT_BYTES_MAX;
use kvorum_json::{Document, Indentation, Step, Type, Value, put_string, unescape};
use kvorum_keyspace::collection::Kind;
use kvorum_keyspace::{KeyAccess, Limit};
use kvorum_resp::{ArgCursor, Args, Keyword, Replies, Version};

use super::access::{NO_KEY, Results, Target, inspect};
use super::scalars::put_number;
use crate::limits::JSON_BYTE_UNITS;
use crate::refusal::{Done, Refusal, STOPPED, fixed};
use crate::types::collections::typed;

const ONLY_STRINGS: Refusal = fixed("ERR kvorum has no FORMAT but STRING");
/// The estimated nanoseconds to convert one byte of JSON into RESP reply elements.
const EXPANDED_BYTE_UNITS: u64 = 16;

pub(super) fn get(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let (indentation, paths) = options_of_get(args.skip(2))?;
    let stored = typed(keyspace.get(args.get(1)), Kind::Json)?;
    let targets = paths
        .iter()
        .map(|path| Target::new(keyspace, args.get(1), path));
    let targets = targets.collect::<Done<Vec<_>>>()?;
    let is_legacy = targets.iter().all(|target| target.path.is_legacy());
    let read = |document: &Document<'_>| {
        let mut out = Vec::with_capacity(document.text_len().min(4096) as usize + 2);
        match &targets[..] {
            [] => document.root().print(&mut out)?,
            [target] => print(target, document, is_legacy, &mut out)?,
            _ => {
                let mut seen = BTreeSet::new();
                for (path, target) in paths
                    .iter()
                    .zip(&targets)
                    .filter(|(path, _)| seen.insert(*path))
                {
                    out.push(if out.is_empty() { b'{' } else { b',' });
                    put_string(path, &mut out);
                    out.push(b':');
                    print(target, document, is_legacy, &mut out)?;
                }
                out.push(b'}');
            }
        }
        if indentation != Indentation::default() {
            document.spend(out.len() as u64 * JSON_BYTE_UNITS)?;
            // Allow the formatted text only half of the free memory, since it is copied again into the reply.
            let formatted = indentation.format(&out, keyspace.room() / 2);
            if formatted == Err(kvorum_json::Error::TooMuchMemory) {
                keyspace.guard().exceeds(Limit::Headroom);
            }
            out = formatted?;
            document.spend(out.len() as u64)?;
        }
        Ok(out)
    };
    let text = (!stored.is_empty())
        .then(|| inspect(keyspace, stored, read))
        .transpose()?;
    replies.bulk_or_null(text.as_deref());
    Ok(())
}

fn options_of_get(args: Args<'_>) -> Done<(Indentation<'_>, Vec<&[u8]>)> {
    let (mut indentation, mut paths) = (Indentation::default(), Vec::new());
    let mut rest = ArgCursor::new(args);
    while let Some(arg) = rest.keyword() {
        match &*arg {
            b"indent" => indentation.indent = rest.value()?,
            b"newline" => indentation.newline = rest.value()?,
            b"space" => indentation.space = rest.value()?,
            b"format" if *Keyword::of(rest.value()?) != *b"string" => return Err(ONLY_STRINGS),
            b"format" | b"noescape" => {}
            _ => paths.push(arg.text),
        }
    }
    Ok((indentation, paths))
}

/// Appends the JSON text of the first value that a legacy path selects, or an array of all for a `$` path.
fn print(target: &Target<'_>, document: &Document<'_>, is_legacy: bool, out: &mut Vec<u8>) -> Done {
    let values = target.path.values(document)?;
    if is_legacy {
        return Ok(values.first().ok_or_else(|| target.missing())?.print(out)?);
    }
    out.push(b'[');
    for (at, value) in values.iter().enumerate() {
        out.extend((at > 0).then_some(b','));
        value.print(out)?;
    }
    out.push(b']');
    Ok(())
}

pub(super) fn mget(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let target = Target::new(keyspace, b"", args.get(args.len() - 1))?;
    let (mut out, mut texts, missing) = (Vec::new(), Vec::new(), target.missing());
    for key in args.iter().take(args.len() - 1).skip(1) {
        let (start, stored) = (
            out.len(),
            typed(keyspace.get(key), Kind::Json).or(Err(NO_KEY)),
        );
        let read =
            |document: &Document<'_>| print(&target, document, target.path.is_legacy(), &mut out);
        texts.push(
            match stored.and_then(|stored| inspect(keyspace, stored, read)) {
                Ok(()) => Some(start..out.len()),
                Err(refusal) if refusal == NO_KEY || refusal == missing => None,
                Err(refusal) => return Err(refusal),
            },
        );
        if !keyspace.has_room_for_reply(2 * out.len() as u64) {
            return Err(STOPPED);
        }
    }
    replies.array(texts.len());
    texts
        .into_iter()
        .for_each(|text| replies.bulk_or_null(text.map(|range| &out[range])));
    Ok(())
}

/// Returns the result of a JSON read on an absent key: a single null.
fn null<T>() -> Results<T> {
    Results {
        all: vec![None],
        is_legacy: true,
    }
}

pub(super) fn kind(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let kinds =
        Target::of(keyspace, args.skip(1), 0)?.read_each(keyspace, None, |value| value.kind())?;
    let kinds = kinds.unwrap_or_else(null);
    replies.by_version(|version, replies| {
        if version == Version::Resp3 {
            replies.array(1);
        }
        kinds.reply(replies, |replies, kind| replies.texts(&[kind.name()]));
    });
    Ok(())
}

/// Applies `look` to each value of the `wanted` type that the request's path selects. As in Redis, an absent
/// key is an error only for a `$` path. A legacy path (no `$`) that selects no such value is an error, unless
/// `wanted` is `Object`.
fn describe<T>(
    keyspace: &KeyAccess,
    args: Args<'_>,
    wanted: Type,
    look: impl Fn(Value<'_>) -> T,
) -> Done<Results<T>> {
    let target = Target::of(keyspace, args.skip(1), 0)?;
    match target.read_each(keyspace, Some(wanted), look)? {
        Some(results) if wanted == Type::Object => Ok(results),
        Some(results) => target.found(results),
        None => target.path.is_legacy().then(null).ok_or(NO_KEY),
    }
}

pub(super) fn strlen(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    describe(keyspace, args, Type::String, |string| {
        string.as_string().unwrap_or_default().len() as u64
    })
    .map(|lengths| lengths.reply_counts(replies))
}

pub(super) fn arrlen(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    describe(keyspace, args, Type::Array, |array| array.child_count())
        .map(|lengths| lengths.reply_counts(replies))
}

pub(super) fn objlen(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    describe(keyspace, args, Type::Object, |object| object.child_count())
        .map(|lengths| lengths.reply_counts(replies))
}

pub(super) fn objkeys(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let bytes = Cell::new(0);
    let lists = describe(keyspace, args, Type::Object, |object| {
        let mut stored = Vec::new();
        if bytes.get() > OUTPUT_BYTES_MAX {
            return stored;
        }
        let names = &mut Replies::stored(&mut stored);
        names.array(object.child_count() as usize);
        object
            .children()
            .for_each(|(step, _)| put_name(names, step));
        bytes.update(|bytes| bytes + stored.len());
        stored
    })?;
    if bytes.get() > OUTPUT_BYTES_MAX {
        return Err(kvorum_json::Error::TooMuchOutput.into());
    }
    lists.reply(replies, |replies, stored| {
        kvorum_resp::replay(stored, replies);
    });
    Ok(())
}

fn put_name(replies: &mut Replies<'_>, step: Step<&[u8]>) {
    if let Step::Name(name) = step {
        replies.bulk(&unescape(name));
    }
}

pub(super) fn debug_help(_: Args<'_>, replies: &mut Replies<'_>) {
    super::DEBUG.help(replies);
}

pub(super) fn memory(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let target = Target::of(keyspace, args.skip(2), 0)?;
    match target.read_each(keyspace, None, |value| value.text_len())? {
        Some(sizes) => target.found(sizes)?.reply_counts(replies),
        None if target.path.is_legacy() => replies.integer(0),
        None => replies.array(0),
    }
    Ok(())
}

pub(super) fn resp(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let target = Target::of(keyspace, args.skip(1), 0)?;
    let (stored, mut reply) = (typed(keyspace.get(target.key), Kind::Json)?, Vec::new());
    let draft = &mut Replies::stored(&mut reply);
    let read = |document: &Document<'_>| {
        let values = target.values(document)?;
        match target.path.is_legacy() {
            true if values.is_empty() => return Err(target.missing()),
            true => {}
            false => draft.array(values.len()),
        }
        for value in values {
            let bytes = value.text_len();
            document.spend(bytes * EXPANDED_BYTE_UNITS)?;
            value.hold(2 * bytes)?;
            expand(value, draft);
        }
        Ok(())
    };
    match (!stored.is_empty())
        .then(|| inspect(keyspace, stored, read))
        .transpose()?
    {
        Some(()) => kvorum_resp::replay(&reply, replies),
        None => replies.null(),
    }
    Ok(())
}

fn expand(value: Value<'_>, replies: &mut Replies<'_>) {
    let (opening, width) = match (value.kind(), value.as_number()) {
        (Type::Array, _) => ("[", 1),
        (Type::Object, _) => ("{", 2),
        (Type::Boolean, _) => return replies.simple(&String::from_utf8_lossy(&value.text())),
        (_, Some(number)) => return put_number(replies, number),
        _ => return replies.bulk_or_null(value.as_string().as_deref()),
    };
    replies.array(1 + width * value.child_count() as usize);
    replies.simple(opening);
    for (step, child) in value.children() {
        put_name(replies, step);
        expand(child, replies);
    }
}

//! XRANGE and XREVRANGE, and the form of an entry in all replies.

use std::ops::Range;

use kvorum_keyspace::KeyAccess;
use kvorum_keyspace::collection::stream::{Entry, Id, StreamRef};
use kvorum_resp::number::put_unsigned;
use kvorum_resp::{Args, Replies};

use super::ids::{parse_end, parse_start};
use super::stream_or_empty;
use crate::refusal::{Done, Refusal, SYNTAX};

pub(super) fn reply_id(id: Id, replies: &mut Replies<'_>) {
    let mut text = Vec::with_capacity(41);
    put_unsigned(&mut text, id.ms);
    text.push(b'-');
    put_unsigned(&mut text, id.sequence);
    replies.bulk(&text);
}

/// Replies an entry, or its id without fields if it was deleted.
pub(super) fn reply_entry(
    keyspace: &KeyAccess,
    id: Id,
    entry: Option<Entry<'_>>,
    replies: &mut Replies<'_>,
) {
    replies.array(2);
    reply_id_and_fields(keyspace, id, entry, replies);
}

/// Writes the id and the fields of an entry as two elements of an open array.
pub(super) fn reply_id_and_fields(
    keyspace: &KeyAccess,
    id: Id,
    entry: Option<Entry<'_>>,
    replies: &mut Replies<'_>,
) {
    keyspace.meter().on_lookups(1);
    reply_id(id, replies);
    let Some(entry) = entry else {
        return replies.null_array();
    };
    let args = 2 * entry.fields().count();
    keyspace.meter().on_elements(args as u64);
    replies.array(args);
    for (name, value) in entry.fields() {
        replies.bulk(&name.bytes());
        replies.bulk(&value.bytes());
    }
}

pub(crate) fn reply_entries(
    keyspace: &KeyAccess,
    stream: StreamRef<'_>,
    indexes: Range<u64>,
    replies: &mut Replies<'_>,
) {
    replies.array((indexes.end - indexes.start) as usize);
    for entry in stream.entries(indexes) {
        reply_entry(keyspace, entry.id, Some(entry), replies);
    }
}

/// The arguments of XRANGE and XREVRANGE: the lower id, the upper id, and COUNT if it is given.
struct Request {
    from: Id,
    to: Id,
    count: Option<u64>,
}

impl Request {
    fn parse(args: Args<'_>, is_reverse: bool) -> Result<Self, Refusal> {
        let (first, second) = (args.get(0), args.get(1));
        let (from, to) = if is_reverse {
            (second, first)
        } else {
            (first, second)
        };
        let mut request = Self {
            from: parse_start(from)?,
            to: parse_end(to)?,
            count: None,
        };
        let mut rest = args.cursor_from(2);
        while let Some(option) = rest.keyword() {
            match &*option {
                b"count" => request.count = Some(rest.integer()?.max(0).unsigned_abs()),
                _ => return Err(SYNTAX),
            }
        }
        Ok(request)
    }
}

pub(super) fn write_reply<const IS_REVERSE: bool>(
    keyspace: &KeyAccess,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) -> Done {
    let request = Request::parse(args.skip(2), IS_REVERSE)?;
    let stream = stream_or_empty(keyspace, args.get(1))?;
    if !stream.has_head() {
        replies.array(0);
        return Ok(());
    }
    if request.count == Some(0) {
        replies.null_array();
        return Ok(());
    }
    let Range { start, end } = stream.indexes(request.from, request.to);
    let count = request.count.unwrap_or(u64::MAX).min(end - start);
    if !IS_REVERSE {
        reply_entries(keyspace, stream, start..start + count, replies);
        return Ok(());
    }
    let entries: Vec<Entry<'_>> = stream.entries(end - count..end).collect();
    replies.array(entries.len());
    for entry in entries.iter().rev() {
        reply_entry(keyspace, entry.id, Some(*entry), replies);
    }
    Ok(())
}

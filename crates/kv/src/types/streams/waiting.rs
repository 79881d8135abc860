//! BLOCK: a stream reader that finds nothing new waits for the next entry.
//!
//! `$` means the last entry when the client began to wait, not at a retry, perhaps on another primary. So a
//! request with `$` is first tried with `KVORUM.BLOCK` instead of `BLOCK` ([`begin_waiting`]). If that finds
//! nothing, it replies the resolved ids in one simple string, and they replace the ids in the request
//! ([`go_on_waiting`]). On an empty stream, `+` acts like `$`.

use kvorum_keyspace::KeyAccess;
use kvorum_keyspace::collection::Kind;
use kvorum_keyspace::collection::stream::{Consumer, Id, StreamRef};
use kvorum_resp::{Args, ArgsBuf};

use super::idle::may_claim;
use super::ids::parse_id;
use super::reading::{PINNING, Request};
use crate::limits::{POLL_UNLOGGED_MS_MAX, RELEASED_WAKES_MAX, STREAM_ENTRIES_AT_ONCE};
use crate::refusal::Refusal;
use crate::spec::Waits;
use crate::spec::keys::keys_at;
use crate::types::blocked::{Blocked, Demand, Preview};
use crate::types::collections::peek;

const BLOCK: &[u8] = b"BLOCK";
const NAME: &[u8] = b"xread";

/// XREAD waits for an entry after the client's ids.
pub(super) const FOR_ENTRIES: Waits = Waits {
    for_ms: |args| for_ms(args, false),
};

/// XREADGROUP waits for an entry not yet delivered to the group.
pub(super) const FOR_NEW_ENTRIES: Waits = Waits {
    for_ms: |args| for_ms(args, true),
};

fn for_ms(args: Args<'_>, is_group: bool) -> Result<Option<u64>, Refusal> {
    Ok(Request::parse(args.skip(1), is_group)?.wait_ms)
}

/// Returns a key's stream: an empty one if the key is absent, `None` if it holds another type.
pub(super) fn stream_at<'a>(keyspace: &'a KeyAccess, key: &[u8]) -> Option<StreamRef<'a>> {
    Some(peek(keyspace, key, Kind::Stream)?.as_stream())
}

fn request_of(blocked: Blocked<'_>) -> Request<'_> {
    Request::parse(blocked.args.skip(1), blocked.spec.is_write()).expect("checked before it waited")
}

pub(crate) fn demands(blocked: Blocked<'_>) -> Vec<Demand> {
    let request = request_of(blocked);
    let demand = |(_, id)| match request.reader {
        Some((group, _)) if request.idle_ms.is_some() => Demand::ClaimableBy(group.to_vec()),
        Some((group, _)) => Demand::UnreadBy(group.to_vec()),
        None => Demand::After(parse_id(id).ok()),
    };
    request.streams().map(demand).collect()
}

pub(crate) fn count(blocked: Blocked<'_>) -> u64 {
    request_of(blocked).count.min(STREAM_ENTRIES_AT_ONCE)
}

/// Returns how many blocked XREADs a stream can serve: `u64::MAX` if it has an entry after `id`, else 0.
pub(crate) fn supply_after(keyspace: &KeyAccess, key: &[u8], id: Option<Id>) -> Option<u64> {
    let stream = stream_at(keyspace, key)?;
    let has_more = id.is_some_and(|id| !stream.indexes_behind(id).is_empty());
    Some(if has_more { u64::MAX } else { 0 })
}

/// Counts a group's unread entries, for [`Demand::UnreadBy`]. Returns `u64::MAX` if the group is gone, so
/// that all blocked consumers wake up and get an error.
pub(crate) fn unread(keyspace: &KeyAccess, key: &[u8], group: &[u8]) -> u64 {
    let indexes = stream_at(keyspace, key)
        .and_then(|stream| Some(stream.indexes_behind(stream.group(group)?.last)));
    indexes.map_or(u64::MAX, |indexes| indexes.end - indexes.start)
}

/// Counts the entries that XREADGROUP with CLAIM could take: unread ones, and the latest that XNACK released.
pub(crate) fn claimable(keyspace: &KeyAccess, key: &[u8], group: &[u8]) -> u64 {
    let released = stream_at(keyspace, key).and_then(|stream| {
        let group = stream.group(group)?.number;
        // Count only the entries that XNACK released last. Older ones may have been trimmed from the stream,
        // and then stay pending for ever.
        let older = (stream.released_len(group)).saturating_sub(RELEASED_WAKES_MAX);
        Some(
            (stream.released(group, older))
                .filter(|(id, _)| stream.index(*id).is_some())
                .count(),
        )
    });
    unread(keyspace, key, group).saturating_add(released.unwrap_or(0) as u64)
}

/// Looks up a consumer by name. Returns it with the internal id of its consumer group.
fn consumer_at(
    keyspace: &KeyAccess,
    key: &[u8],
    group: &[u8],
    name: &[u8],
) -> Option<(u64, Consumer)> {
    let stream = stream_at(keyspace, key)?;
    let group = stream.group(group)?.number;
    Some((group, stream.consumer(group, name)?))
}

pub(crate) fn preview(blocked: Blocked<'_>, keyspace: &KeyAccess) -> Preview {
    let (request, mut preview) = (request_of(blocked), Preview::default());
    let recent_ms = keyspace
        .reading_clock()
        .get()
        .saturating_sub(POLL_UNLOGGED_MS_MAX);
    for (index, (key, id)) in request.streams().enumerate() {
        let supply = stream_at(keyspace, key).and_then(|stream| match (request.reader, id) {
            (Some((group_name, name)), b">") => {
                let group = stream.group(group_name)?;
                let consumer = stream.consumer(group.number, name);
                preview.must_run |= consumer.is_none_or(|consumer| consumer.seen_ms < recent_ms)
                    || (request.idle_ms)
                        .is_some_and(|ms| may_claim(keyspace, stream, group.number, ms));
                Some(match request.idle_ms {
                    Some(_) => claimable(keyspace, key, group_name),
                    None => unread(keyspace, key, group_name),
                })
            }
            // A consumer that asks for its pending entries never waits.
            (Some((group, _)), _) => stream.group(group).and(parse_id(id).ok()).map(|_| u64::MAX),
            (None, b"+") if !stream.is_empty() => Some(u64::MAX),
            (None, b"$" | b"+") => {
                let Id { ms, sequence } = stream.head().last;
                preview.pins.push((index, format!("{ms}-{sequence}")));
                Some(0)
            }
            (None, _) => supply_after(keyspace, key, Some(parse_id(id).ok()?)),
        });
        preview.supplies.push(supply);
    }
    preview
}

pub(crate) fn note_poll(blocked: Blocked<'_>, keyspace: &KeyAccess) {
    let request = request_of(blocked);
    for key in request.keys.iter() {
        if let Some((group, consumer)) = request
            .reader
            .and_then(|(group, name)| consumer_at(keyspace, key, group, name))
        {
            keyspace.note_poll(key, group, &consumer);
        }
    }
}

/// Rewrites a blocking XREAD so that its first attempt reports the ids that `$` and `+` stand for, for use in
/// retries. Returns `None` if the request has neither.
#[must_use]
pub fn begin_waiting(args: Args<'_>) -> Option<ArgsBuf> {
    let ids = ids_at(args)?;
    let is_open = args.iter().skip(ids).any(|id| matches!(id, b"$" | b"+"));
    is_open.then(|| renamed(args, BLOCK, PINNING).collect())
}

/// Rewrites a blocking XREAD for its retries, with the ids that the first reply gave for `$` and `+`.
#[must_use]
pub fn go_on_waiting(args: Args<'_>, stored_reply: &[u8]) -> Option<ArgsBuf> {
    let ids = ids_at(args)?;
    let told = stored_reply.strip_prefix(b"+")?.strip_suffix(b"\r\n")?;
    let told = told.split(|byte| *byte == b' ');
    let argv = renamed(args, PINNING, BLOCK).take(ids);
    Some(argv.chain(told).collect())
}

/// Returns the position of the first id in a request of XREAD.
fn ids_at(args: Args<'_>) -> Option<usize> {
    let is_xread = args.get(0).eq_ignore_ascii_case(NAME);
    is_xread.then(|| keys_at(1, args.len(), &|at| args.get(at)).end)
}

/// Iterates over a request's arguments, with the keyword `option` replaced by `new`.
fn renamed<'a>(
    args: Args<'a>,
    option: &'static [u8],
    new: &'static [u8],
) -> impl Iterator<Item = &'a [u8]> {
    // Replace only before STREAMS: after it come keys, which may have any name.
    let options = keys_at(1, args.len(), &|at| args.get(at)).start;
    let argv = args.iter().enumerate();
    argv.map(move |(at, arg)| match at < options {
        true if arg.eq_ignore_ascii_case(option) => new,
        _ => arg,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args_from(text: &str) -> ArgsBuf {
        text.split(' ').collect()
    }

    #[test]
    fn who_waits_behind_the_last_entry_stands_behind_that_one() {
        let asked = args_from("XREAD COUNT 2 block 0 STREAMS block b $ 5");
        let tried = args_from("XREAD COUNT 2 KVORUM.BLOCK 0 STREAMS block b $ 5");
        assert_eq!(begin_waiting(asked.as_args()), Some(tried.clone()));
        let on = args_from("XREAD COUNT 2 BLOCK 0 STREAMS block b 7-1 5-0");
        let told = go_on_waiting(tried.as_args(), b"+7-1 5-0\r\n");
        assert_eq!(told, Some(on.clone()));
        assert_eq!(begin_waiting(on.as_args()), None);
        assert_eq!(go_on_waiting(tried.as_args(), b"*-1\r\n"), None);
        let popped = args_from("BLPOP a $");
        assert_eq!(begin_waiting(popped.as_args()), None);
        assert_eq!(go_on_waiting(popped.as_args(), b"+OK\r\n"), None);
    }
}

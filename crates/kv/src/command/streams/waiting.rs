//! BLOCK: who reads streams and finds nothing new waits for the next entry.
//!
//! `$` stands for the last entry as it was when the client began to wait, not when it is tried again, perhaps
//! by another primary. So what is tried for one who waits behind `$` says `KVORUM.BLOCK` instead of `BLOCK`
//! ([`begin_waiting`]). Where that finds nothing its reply is the ids that it stands behind, in one simple
//! string, and they take the places of those in the request ([`go_on_waiting`]). `+` is as `$` if the stream
//! is empty.

use kvorum_keyspace::collection::Kind;
use kvorum_keyspace::collection::stream::StreamRef;
use kvorum_keyspace::{Keyspace, ValueRef};
use kvorum_resp::{Args, ArgsBuf};

use super::ids::parse_id;
use super::reading::{PINNING, Request, keys_at};
use crate::command::refusal::Refusal;
use crate::command::spec::Waits;

const BLOCK: &[u8] = b"BLOCK";
const NAME: &[u8] = b"xread";

/// For an entry behind those that the client knows: XREAD.
pub(super) const FOR_ENTRIES: Waits = Waits {
    for_ms: |args| for_ms(args, false),
    served: behind_known,
    leaves_trace: false,
};

/// For an entry that no consumer of the group had: XREADGROUP. That a consumer asks is noted, with the time,
/// so that those who do not ask any more can be told from those for whom there is nothing.
pub(super) const FOR_NEW_ENTRIES: Waits = Waits {
    for_ms: |args| for_ms(args, true),
    served: behind_group,
    leaves_trace: true,
};

fn for_ms(args: Args<'_>, is_group: bool) -> Result<Option<u64>, Refusal> {
    Ok(Request::parse(args.skip(1), is_group)?.wait_ms)
}

/// The stream of a key; an empty one if the key is absent, none if it holds something else.
fn stream_at<'a>(keyspace: &'a Keyspace, key: &[u8]) -> Option<StreamRef<'a>> {
    match keyspace.found(keyspace.locate(key)) {
        None => Some(StreamRef::EMPTY),
        Some(found) => match found.value {
            ValueRef::Collection(stream) if stream.kind() == Kind::Stream => {
                Some(stream.as_stream())
            }
            _ => None,
        },
    }
}

/// All who wait are told of the same entries.
fn behind_known(keyspace: &Keyspace, args: Args<'_>, key: &[u8]) -> Option<u64> {
    let stream = stream_at(keyspace, key)?;
    let request = Request::parse(args.skip(1), false).ok()?;
    let mut known = request.streams().filter(|(asked, _)| *asked == key);
    let is_served = known.any(|(_, id)| {
        // Behind `$` there is nothing before it is known what that is.
        parse_id(id).is_ok_and(|id| !stream.places_behind(id).is_empty())
    });
    Some(if is_served { u64::MAX } else { 0 })
}

/// Each entry is for one. Whose group or stream is gone is served, too: with an error.
fn behind_group(keyspace: &Keyspace, args: Args<'_>, key: &[u8]) -> Option<u64> {
    let request = Request::parse(args.skip(1), true).ok()?;
    let (group, _) = request.reader?;
    let stream = stream_at(keyspace, key);
    let group = stream.and_then(|stream| Some((stream, stream.group(group)?)));
    Some(group.map_or(u64::MAX, |(stream, group)| {
        let places = stream.places_behind(group.last);
        places.end - places.start
    }))
}

/// A request as it is first tried for one who waits, if that is not the request itself.
#[must_use]
pub fn begin_waiting(args: Args<'_>) -> Option<ArgsBuf> {
    let ids = ids_at(args)?;
    let is_open = args.iter().skip(ids).any(|id| matches!(id, b"$" | b"+"));
    is_open.then(|| renamed(args, BLOCK, PINNING).collect())
}

/// A request as it is to be tried again, if the reply to it says behind which entries it stands.
#[must_use]
pub fn go_on_waiting(args: Args<'_>, stored_reply: &[u8]) -> Option<ArgsBuf> {
    let ids = ids_at(args)?;
    let told = stored_reply.strip_prefix(b"+")?.strip_suffix(b"\r\n")?;
    let told = told.split(|byte| *byte == b' ');
    let words = renamed(args, PINNING, BLOCK).take(ids);
    Some(words.chain(told).collect())
}

/// The position of the first id in a request of XREAD.
fn ids_at(args: Args<'_>) -> Option<usize> {
    let is_xread = args.get(0).eq_ignore_ascii_case(NAME);
    is_xread.then(|| keys_at(1, args.len(), &|at| args.get(at)).end)
}

/// The words of a request with one option in place of another.
fn renamed<'a>(
    args: Args<'a>,
    option: &'static [u8],
    new: &'static [u8],
) -> impl Iterator<Item = &'a [u8]> {
    // Behind STREAMS there are keys, which may have any name.
    let options = keys_at(1, args.len(), &|at| args.get(at)).start;
    let words = args.iter().enumerate();
    words.map(move |(at, word)| match at < options {
        true if word.eq_ignore_ascii_case(option) => new,
        _ => word,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> ArgsBuf {
        text.split(' ').collect()
    }

    #[test]
    fn who_waits_behind_the_last_entry_stands_behind_that_one() {
        let asked = words("XREAD COUNT 2 block 0 STREAMS block b $ 5");
        let tried = words("XREAD COUNT 2 KVORUM.BLOCK 0 STREAMS block b $ 5");
        assert_eq!(begin_waiting(asked.as_args()), Some(tried.clone()));
        let on = words("XREAD COUNT 2 BLOCK 0 STREAMS block b 7-1 5-0");
        let told = go_on_waiting(tried.as_args(), b"+7-1 5-0\r\n");
        assert_eq!(told, Some(on.clone()));
        assert_eq!(begin_waiting(on.as_args()), None);
        assert_eq!(go_on_waiting(tried.as_args(), b"*-1\r\n"), None);
        let popped = words("BLPOP a $");
        assert_eq!(begin_waiting(popped.as_args()), None);
        assert_eq!(go_on_waiting(popped.as_args(), b"+OK\r\n"), None);
    }
}

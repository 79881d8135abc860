//! Reads whole values from a mark, where a replica would not apply their changes exactly.
//!
//! - RedisJSON 2.8 takes the escapes in a path literally, and later versions do not. No path names a member
//!   with a backslash for both.
//! - RedisBloom refuses a new header for an existing filter, so it would keep the old item count.
//! - Redis refuses XIDMPRECORD for an entry that is gone, so it would add a retried entry again.

use std::io;

use kvorum_base::name::name_of;
use kvorum_base::slot::slot_of_key;
use kvorum_kv::ranges::is_among;
use kvorum_rdb::{Kind, Part, Version, payload_of_value};

use crate::error::{Error, Result, failed};
use crate::file::builder::text;
use crate::filters::loading;
use crate::journal::tracker::Mark;
use crate::moment::View;
use crate::moment::nodes::Nodes;
use crate::moment::pages::Pages;

/// How many leading bytes of a key go into the glob pattern that finds it. Patterns have a length limit.
const PREFIX_BYTES: usize = 64;

type Queue<'a> = &'a mut dyn FnMut(&[&[u8]]) -> Result<()>;

/// Returns true if a RedisJSON command's path has a backslash, which RedisJSON's versions parse differently.
pub(super) fn is_ambiguous(args: &[&[u8]]) -> bool {
    args.get(2).is_some_and(|path| path.contains(&b'\\'))
}

/// Queues the commands that give a document, a Bloom filter or a stream its value at `mark`.
pub(super) fn rewrite(
    nodes: &mut Nodes<'_>,
    mark: &Mark,
    database: u8,
    key: &[u8],
    queue: Queue<'_>,
) -> Result<()> {
    let prefix = key.iter().take(PREFIX_BYTES);
    let pattern = Vec::from_iter(prefix.flat_map(|byte| [b'\\', *byte]).chain(*b"*"));
    let (name, slot) = (name_of(database, key), slot_of_key(key).get());
    for view in &mark.moment.views {
        let mut view = View::clone(view);
        if !is_among(mark.ordered, database) {
            view.slots
                .retain(|(first, last)| (*first..=*last).contains(&slot));
            view.slots.fill((slot, slot));
        }
        let mut pages = Pages::new(nodes, &view, None, &pattern);
        while let Some(head) = pages.key()? {
            if head.name[..] == name[..] {
                create(&mut pages, head.kind, key, queue)?;
                return (head.end).map_or(Ok(()), |end| queue(&[b"PEXPIREAT", key, &text(&end)]));
            }
        }
    }
    Err(Error::Protocol)
}

/// Queues the commands that create the value at which `pages` stands. A module's type gets that module's
/// commands: a replica without it then discards the transaction, whereas RESTORE would fail unnoticed.
fn create(
    pages: &mut Pages<'_, '_>,
    kind: Option<Kind>,
    key: &[u8],
    queue: Queue<'_>,
) -> Result<()> {
    if kind == Some(Kind::Stream) {
        let payload = payload_of_value(Kind::Stream, Version::Redis88, |value| {
            let read = pages.value(|part| value.put(part).map_err(|why| failed!("{why}")));
            read.map_err(|why| io::Error::other(why.to_string()))
        });
        let payload = payload.map_err(|why| failed!("cannot copy a stream: {why}"))?;
        return queue(&[b"RESTORE", key, b"0", &payload, b"REPLACE"]);
    } else if kind == Some(Kind::Bloom) {
        queue(&[b"DEL", key])?;
    }
    pages.value(|part| match part {
        Part::Text(document) => queue(&[b"JSON.SET", key, b"$", document]),
        Part::Chunk(cursor, chunk) => loading(key, cursor, chunk)
            .try_for_each(|args| queue(&Vec::from_iter(args.iter().map(Vec::as_slice)))),
        _ => Err(Error::Protocol),
    })
}

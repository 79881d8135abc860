//! Computes the Redis commands that turn one pinned view into a later one, in pages of bounded size.
//!
//! ```text
//! KVORUM.VIEW CHANGES name first last place SINCE earlier   -> [next place or nil, deletes, writes]
//! KVORUM.VIEW DIGESTS name first last place                 -> [next place or nil, digests]
//! KVORUM.VIEW CHANGES name first last place UNLIKE digests  -> [next place or nil, deletes, writes]
//! KVORUM.VIEW CATALOG name version                          -> [keys, ordered bits, newer catalog or nil]
//! ```
//!
//! `deletes` and `writes` are RESP commands with one key each, after a SELECT. A consumer runs the deletes of
//! all pages and shards first: a key that a range split or join has moved is deleted in one slot and written
//! in another. The consumer must expire nothing meanwhile. A `position` (a page cursor) is valid only at the
//! replica that returned it.
//!
//! After a slot move the earlier view is in another shard. The client then passes each page of its DIGESTS to
//! the new owner, which sends only the keys that differ, each of them whole.
//!
//! ```text
//! digests: | first cursor | last cursor | for each key: cursor | hash | name, block |    numbers are varints
//! ```

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use kvorum_base::cursor::put_block;
use kvorum_base::name::database_of;
use kvorum_base::{Malformed, Reader, Slot};
use kvorum_keyspace::collection::Pair;
use kvorum_keyspace::{PinnedKeys, Position, StoredKey};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies};

use super::cursor::{Cursor, pair, put_numbers};
use super::view::{SYNTAX, shown, shown_with};
use crate::limits::{PAGE_BYTES, PAGE_KEYS};
use crate::state::Keyspace;
use crate::types::changes::{Before, Changes};

type Answered = Result<(), &'static str>;

pub(super) fn catalog(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) -> Answered {
    let (_, view) = shown(keyspace, args.get(2))?;
    let is_newer = view.catalog.version() as i64 > parse_integer(args.get(3)).ok_or(SYNTAX)?;
    replies.array(3);
    replies.integer(view.stored_len() as i64);
    replies.integer(view.ordered.into());
    replies.bulk_or_null(is_newer.then(|| view.catalog.encoded()));
    Ok(())
}

pub(super) fn changes(
    keyspace: &Keyspace,
    args: Args<'_>,
    slots: &RangeInclusive<u16>,
    replies: &mut Replies<'_>,
) -> Answered {
    let (view, keys) = shown_with(keyspace, args.get(2), slots)?;
    let mut cursor = Cursor::decode(args.get(5)).map_err(|_| SYNTAX)?;
    let mut page = Changes::new(keyspace.locator(), view);
    let (from, last) = (cursor.start(*slots.start()), Slot(*slots.end()));
    if args.get(6).eq_ignore_ascii_case(b"since") {
        let (earlier, old_keys) = shown_with(keyspace, args.get(7), slots)?;
        page.old_clock = earlier.taken;
        // Databases that switched to key ranges were empty in between, so resend their keys without a diff.
        let emptied = keys.ordered & !old_keys.ordered;
        keys.changes(Some(old_keys), from, last, |pair| {
            let key = pair.latest();
            cursor.visit(key.position(), |begun| match pair {
                Pair::Removed(_) => page.begin_key().map(|()| page.delete(key.name())),
                Pair::Added(_) => page.put(Before::Absent, key, begun),
                Pair::Both(..) if emptied >> database_of(key.name()) & 1 == 1 => {
                    page.put(Before::Unknown, key, begun)
                }
                Pair::Both(old, _) => page.put(Before::Known(old), key, begun),
            })
        });
    } else if args.get(6).eq_ignore_ascii_case(b"unlike") {
        let digests = Digests::decode(args.get(7)).map_err(|_| SYNTAX)?;
        if args.get(5).is_empty() {
            digests.missing_in(keys).for_each(|name| page.delete(name));
        }
        let _ = digests.covered(keys, from, last).try_for_each(|key| {
            cursor.visit(key.position(), |begun| match digests.keys.get(key.name()) {
                // Compare the SCAN cursor too. A range split or join may have moved the key to another
                // cursor. The key is then reported as deleted at its old cursor, so it must be sent again.
                Some(old) if *old == (key.position().cursor(), key.digest()) => Ok(()),
                Some(_) => page.put(Before::Unknown, key, begun),
                None => page.put(Before::Absent, key, begun),
            })
        });
    } else {
        return Err(SYNTAX);
    }
    replies.array(3);
    replies.bulk_or_null(cursor.next_page().as_deref());
    page.finish().iter().for_each(|part| replies.bulk(part));
    Ok(())
}

pub(super) fn digests(
    keyspace: &Keyspace,
    args: Args<'_>,
    slots: &RangeInclusive<u16>,
    replies: &mut Replies<'_>,
) -> Answered {
    let (_, keys) = shown_with(keyspace, args.get(2), slots)?;
    let mut cursor = Cursor::decode(args.get(5)).map_err(|_| SYNTAX)?;
    let (start, mut records) = (cursor.start(*slots.start()), Vec::new());
    let (mut previous, mut end) = (0, u64::MAX);
    let keys =
        (keys.keys_from(start)).take_while(|key| key.position().slot() <= Slot(*slots.end()));
    for (count, key) in (0..).zip(keys) {
        let at = key.position().cursor();
        if (count >= PAGE_KEYS / 4 || records.len() >= PAGE_BYTES) && at != previous {
            cursor.stop_before(key.position());
            end = at - 1;
            break;
        }
        put_numbers(&mut records, &[at, key.digest()]);
        put_block(&mut records, key.name());
        previous = at;
    }
    let mut head = Vec::new();
    put_numbers(&mut head, &[start.cursor(), end]);
    replies.array(2);
    replies.bulk_or_null(cursor.next_page().as_deref());
    replies.bulk(&[head, records].concat());
    Ok(())
}

/// The hashes of all keys that an earlier snapshot had between two SCAN cursors.
struct Digests<'a> {
    cursors: (u64, u64),
    /// Each key's SCAN cursor and the hash of its state in the earlier snapshot, by key name.
    keys: BTreeMap<&'a [u8], (u64, u64)>,
}

impl<'a> Digests<'a> {
    fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let (reader, mut keys) = (&mut Reader::new(bytes), BTreeMap::new());
        let cursors = pair(reader)?;
        while !reader.is_empty() && reader.position() < 4 * PAGE_BYTES {
            let numbers = pair(reader)?;
            keys.insert(reader.block("name")?, numbers);
        }
        reader.end("digests").map(|()| Self { cursors, keys })
    }

    fn missing_in(&self, view: PinnedKeys<'_>) -> impl Iterator<Item = &'a [u8]> {
        self.keys.iter().filter_map(move |(name, (cursor, _))| {
            let keys = view.keys_from(Position::of_cursor(*cursor));
            let mut keys = keys.take_while(|key| key.position().cursor() == *cursor);
            keys.all(|key| key.name() != *name).then_some(*name)
        })
    }

    /// Returns the keys of the snapshot `view` within `self.cursors`, from `from` to the end of slot `last`.
    fn covered<'v>(
        &self,
        view: PinnedKeys<'v>,
        from: Position,
        last: Slot,
    ) -> impl Iterator<Item = StoredKey<'v>> {
        let keys = view.keys_from(from.max(Position::of_cursor(self.cursors.0)));
        keys.take_while(move |key| {
            key.position().slot() <= last && key.position().cursor() <= self.cursors.1
        })
    }
}

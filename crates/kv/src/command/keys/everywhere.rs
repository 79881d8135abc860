//! DBSIZE, KEYS, SCAN, RANDOMKEY and FLUSHDB inside a transaction or script, where other shards have keys
//! too.
//!
//! The step sends every other shard a query (a *question*). Each locks all of its keys, and answers for those
//! that it does not lend by name. The home shard adds its own keys and the borrowed ones, in their current
//! state.
//!
//! | question | its bytes | the answer |
//! |---|---|---|
//! | count | 1, database | a varint |
//! | flush | 2, database or 255 for all | 1 if one step can do it, else 0 |
//! | list | 3, database, cursor, most keys, pattern | next cursor; per key: cursor, type block, key block |
//! | order | 4, database | as in the `keyspace` crate's `ranges` |

use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::name::{database_of, key_of, parts_of};
use kvorum_base::{Malformed, Reader, Slot};
use kvorum_keyspace::loans::Wants;
use kvorum_keyspace::{Position, Rule, StoredKey};
use kvorum_resp::Replies;

use crate::command::keys::scan::Request;
use crate::glob;
use crate::limits::{
    ELEMENT_UNITS, KEYS_REPLY_BYTES_MAX, LISTED_BYTES_MAX, LISTED_KEYS_MAX, LISTED_PAGE_KEYS,
    LISTING_UNITS_MAX, LOOKUP_UNITS, UNITS_PER_MS,
};
use crate::state::Keyspace;

const COUNT: u8 = 1;
const FLUSH: u8 = 2;
const LIST: u8 = 3;
const ORDER: u8 = 4;

/// The cursor after all keys.
pub(crate) const END: u64 = u64::MAX;

/// A value for `Listing::most` that asks for all keys, up to the request's configured work and size limits.
pub(crate) const ALL: u64 = u64::MAX;

const TOO_MANY: &str =
    "ERR KEYS meets too many keys for a transaction or a script: send it by itself, or use SCAN";

/// Which keys a shard is to list.
#[derive(Clone, Copy)]
pub(crate) struct Listing<'a> {
    pub(crate) database: u8,
    pub(crate) from: u64,
    pub(crate) most: u64,
    pub(crate) pattern: &'a [u8],
}

/// One key of a listing: its SCAN cursor, its name, and the name of its type.
type Listed<'a> = (u64, &'a [u8], &'a [u8]);

/// One page of a listing: all matching keys before the cursor `next`.
pub(crate) struct Page<'a> {
    pub(crate) keys: Vec<Listed<'a>>,
    pub(crate) next: u64,
}

impl Listing<'_> {
    fn question(self) -> Vec<u8> {
        let mut question = vec![LIST, self.database];
        put_varint(&mut question, self.from);
        put_varint(&mut question, self.most);
        question.extend_from_slice(self.pattern);
        question
    }

    /// Returns one shard's limits for listing keys: its work in estimated nanoseconds, and bytes of keys.
    fn bounds(self, keyspace: &Keyspace) -> (u64, usize) {
        match self.most {
            ALL => (
                keyspace
                    .catalog()
                    .limits()
                    .work_ms
                    .saturating_mul(UNITS_PER_MS),
                KEYS_REPLY_BYTES_MAX / 2,
            ),
            _ => (LISTING_UNITS_MAX, LISTED_BYTES_MAX),
        }
    }

    /// Iterates over the stored keys that the listing must examine, each with its SCAN cursor.
    fn stored<'k>(
        self,
        keyspace: &'k Keyspace,
    ) -> Box<dyn Iterator<Item = (u64, StoredKey<'k>)> + 'k> {
        let Self { database, from, .. } = self;
        if !keyspace.ranges().is_ordered(database) {
            let stored = keyspace.candidates(database, Position::of_cursor(from));
            return Box::new(stored.map(|stored| (stored.position().cursor(), stored)));
        }
        let (table, ranges) = (keyspace.table(), keyspace.ranges().in_order());
        let ranges = ranges.filter(move |(_, range)| range.bounds.database == database);
        Box::new(table.keys_by_cursor(database, ranges.map(|(slot, _)| slot), from))
    }

    /// Returns this shard's matching keys. It omits the `lent` ones, which the borrowing shard lists.
    pub(crate) fn here<'k>(self, keyspace: &'k Keyspace, lent: &Wants) -> Page<'k> {
        let mut page = Page {
            keys: Vec::new(),
            next: END,
        };
        let (units_max, bytes_max) = self.bounds(keyspace);
        let (mut units, mut bytes, mut last) = (units_max, 0, END);
        for (cursor, stored) in self.stored(keyspace) {
            let (database, key) = parts_of(stored.name());
            let is_full = page.keys.len() as u64 >= self.most || bytes >= bytes_max;
            units = units.saturating_sub(3 * ELEMENT_UNITS);
            let is_match =
                glob::matches_within(self.pattern, key, &mut units).filter(|_| units > 0);
            if is_match.is_none() || is_full && cursor != last {
                page.next = cursor;
                break;
            }
            last = cursor;
            if is_match == Some(true)
                && database == self.database
                && keyspace.served().contains(stored.position().slot())
                && !stored.is_expired_at(keyspace.expiry_clock())
                && !lent.keys.contains_key(stored.name())
            {
                bytes += key.len();
                page.keys
                    .push((cursor, key, stored.value().type_name().as_bytes()));
            }
        }
        keyspace.meter().add(units_max - units);
        page
    }

    /// Returns the other shards' matching keys, except those lent to this shard for the running transaction.
    fn elsewhere(self, keyspace: &Keyspace) -> Page<'_> {
        let mut page = Page {
            keys: Vec::new(),
            next: END,
        };
        for answer in keyspace.query_others(self.database, &self.question()) {
            let mut reader = Reader::new(answer);
            page.next = page.next.min(reader.varint("next cursor").unwrap_or(0));
            while let (Ok(cursor), Ok(kind), Ok(key)) = (
                reader.varint("cursor"),
                reader.block("type"),
                reader.block("key"),
            ) {
                page.keys.push((cursor, key, kind));
            }
        }
        keyspace.meter().on_elements(page.keys.len() as u64);
        page
    }

    /// Adds this shard's matching keys to `page`, which holds those of the other shards. That includes the
    /// keys borrowed for the running transaction. The result is in SCAN order.
    fn complete<'k>(
        self,
        keyspace: &'k Keyspace,
        mut page: Page<'k>,
        needs_types: bool,
    ) -> Page<'k> {
        let own = self.here(keyspace, &Wants::default());
        page.keys.extend(own.keys);
        page.next = page.next.min(own.next);
        let (units_max, _) = self.bounds(keyspace);
        let mut units = units_max;
        let cursors = if keyspace.guard().is_on() {
            self.from..=page.next
        } else {
            0..=END
        };
        for (at, kind) in keyspace.borrowed_keys(self.database, |at| {
            cursors.contains(&keyspace.table().cursor_at(self.database, at.position()))
        }) {
            let (cursor, key) = (
                keyspace.table().cursor_at(self.database, at.position()),
                key_of(at.key()),
            );
            match glob::matches_within(self.pattern, key, &mut units) {
                None => page.next = self.from,
                Some(true) => {
                    if needs_types {
                        keyspace.need(at.key(), true);
                    }
                    page.keys.push((cursor, key, kind.as_bytes()));
                }
                Some(false) => {}
            }
        }
        keyspace.meter().add(units_max - units);
        page.keys
            .retain(|(cursor, ..)| (self.from..page.next).contains(cursor));
        page.keys.sort();
        page
    }
}

/// Answers a keyspace-wide query, such as DBSIZE or KEYS, for a transaction or script that runs on another
/// shard. It leaves out the `lent` keys, which that shard holds during the transaction.
#[must_use]
pub fn answer_question(keyspace: &Keyspace, lent: &Wants, question: &[u8]) -> Vec<u8> {
    answer(keyspace, lent, &mut Reader::new(question)).unwrap_or_default()
}

fn answer(
    keyspace: &Keyspace,
    lent: &Wants,
    question: &mut Reader<'_>,
) -> Result<Vec<u8>, Malformed> {
    let (mut out, served) = (Vec::new(), keyspace.served());
    match (question.u8("question")?, question.u8("database")?) {
        (COUNT, database) => {
            // Subtract the keys lent to the asking shard. Even expired ones count here until they are
            // returned.
            let is_counted =
                |name: &[u8]| database_of(name) == database && keyspace.is_stored(name);
            let lent = lent.keys.keys().filter(|name| is_counted(name)).count();
            put_varint(&mut out, keyspace.len_of(database, served) - lent as u64);
        }
        (ORDER, database) => {
            let clock = keyspace.expiry_clock();
            return Ok(keyspace.table().answer_for_order(database, clock));
        }
        (FLUSH, u8::MAX) => out.push(1),
        (FLUSH, _) if keyspace.follows(Rule::WholeSteps) => out.push(1),
        (FLUSH, database) => {
            out.push((keyspace.table().removed_at_once(Some(database), served) == **served).into());
        }
        (_, database) => {
            let (from, most) = (question.varint("cursor")?, question.varint("most keys")?);
            let page = Listing {
                database,
                from,
                most,
                pattern: question.rest(),
            }
            .here(keyspace, lent);
            put_varint(&mut out, page.next);
            for (cursor, key, kind) in page.keys {
                put_varint(&mut out, cursor);
                put_block(&mut out, kind);
                put_block(&mut out, key);
            }
        }
    }
    Ok(out)
}

/// Encodes the query to all other shards that prepares switching `database` from hash to range sharding.
pub(crate) fn order_query(database: u8) -> [u8; 2] {
    [ORDER, database]
}

/// Encodes the query to all other shards that prepares flushing one database, or all for `None`.
pub(crate) fn flush_query(database: Option<u8>) -> [u8; 2] {
    [FLUSH, database.unwrap_or(u8::MAX)]
}

/// Returns how many keys a database has in the other shards.
pub(crate) fn count(keyspace: &Keyspace, database: u8) -> u64 {
    let answers = keyspace
        .query_others(database, &[COUNT, database])
        .into_iter();
    let counts = answers.filter_map(|answer| Reader::new(answer).varint("count").ok());
    counts.sum::<u64>() + keyspace.borrowed_keys(database, |_| true).len() as u64
}

/// Flushes one database, or all, in the other shards. If that would take too long, does nothing and returns
/// false.
pub(crate) fn flush(keyspace: &mut Keyspace, database: Option<u8>) -> bool {
    let answers = keyspace.query_others(database.unwrap_or(0), &flush_query(database));
    let can = answers.iter().all(|answer| *answer == [1]);
    if can {
        keyspace.flush_others(database);
    }
    can
}

pub(crate) fn write_reply(keys: &[Listed<'_>], replies: &mut Replies<'_>) {
    replies.array(keys.len());
    keys.iter().for_each(|(_, key, _)| replies.bulk(key));
}

pub(crate) fn keys(keyspace: &Keyspace, pattern: &[u8], replies: &mut Replies<'_>) {
    let (database, pattern) = parts_of(pattern);
    let listing = Listing {
        database,
        from: 0,
        most: if keyspace.guard().is_on() {
            ALL
        } else {
            LISTED_KEYS_MAX
        },
        pattern,
    };
    let others = listing.elsewhere(keyspace);
    if !keyspace.has_time_for(others.keys.len() as u64 * LOOKUP_UNITS) {
        return crate::command::cost::void(replies);
    }
    match listing.complete(keyspace, others, false) {
        Page { keys, next: END } => write_reply(&keys, replies),
        _ => crate::refusal::Refusal::new(TOO_MANY)
            .stopping(keyspace)
            .reply(replies),
    }
}

/// Describes which keys a SCAN asks for. A script gets larger pages, since it calls SCAN in a loop.
pub(crate) fn listing_of<'a>(keyspace: &Keyspace, request: &Request<'a>) -> Listing<'a> {
    let least = if keyspace.derived().is_in_script() {
        LISTED_PAGE_KEYS
    } else {
        1
    };
    Listing {
        database: request.database,
        from: request.from.cursor(),
        most: request.count.max(least),
        pattern: request.pattern.unwrap_or(b"*"),
    }
}

/// Runs SCAN over all shards for a script or transaction. Each query to the other shards costs two Raft
/// commits, so a script fetches one long listing, as KEYS does, and serves its successive pages from that.
pub(crate) fn scan(keyspace: &Keyspace, request: &Request<'_>, replies: &mut Replies<'_>) {
    let listing @ Listing { from, .. } = listing_of(keyspace, request);
    let long = Listing {
        from: 0,
        most: LISTED_KEYS_MAX,
        ..listing
    };
    let known = keyspace
        .derived()
        .is_in_script()
        .then(|| long.elsewhere(keyspace));
    let others = known
        .filter(|page| from < page.next)
        .unwrap_or_else(|| listing.elsewhere(keyspace));
    let page = listing.complete(keyspace, others, request.type_name.is_some());
    reply_page(keyspace, request, listing, page, replies);
}

/// Replies to SCAN with at most `listing.most` keys from the start of a page.
pub(crate) fn reply_page(
    keyspace: &Keyspace,
    request: &Request<'_>,
    listing: Listing<'_>,
    Page { mut keys, mut next }: Page<'_>,
    replies: &mut Replies<'_>,
) {
    if next <= listing.from {
        return crate::refusal::SLOW_PATTERN
            .stopping(keyspace)
            .reply(replies);
    }
    if let Some((cursor, ..)) = keys.get(listing.most as usize) {
        next = (listing.from + 1).max(*cursor);
    }
    keys.retain(|(cursor, _, kind)| {
        *cursor < next
            && request
                .type_name
                .is_none_or(|name| name.eq_ignore_ascii_case(kind))
    });
    replies.array(2);
    replies.bulk(if next == END { 0 } else { next }.to_string().as_bytes());
    write_reply(&keys, replies);
}

/// Lists the first SCAN page over all shards, and returns a random key of it.
pub(crate) fn some_key(keyspace: &Keyspace, database: u8) -> Option<&[u8]> {
    let listing = Listing {
        database,
        from: 0,
        most: LISTED_PAGE_KEYS,
        pattern: b"*",
    };
    let keys = listing
        .complete(keyspace, listing.elsewhere(keyspace), false)
        .keys;
    let drawn = keyspace.chance(Slot::default()).index(keys.len().max(1));
    keys.get(drawn).map(|(_, key, _)| *key)
}

//! One shard's part of KVORUM.RANGE, and of a page of SCAN in an ordered database.
//!
//! ```text
//! KVORUM.RANGES PART database from to [REV] [LIMIT count] [WITHVALUES]
//!                       -> [where to go on or nil, [key, value if wanted, ...]]
//! KVORUM.RANGES PART database from to [REV] [LIMIT count] [WITHVALUES] @0
//!                       -> [[[slot, slot]], 0, validity, the same]
//! KVORUM.RANGES PAGE cursor count pattern type first last [first last ...]
//!                       -> [[[first, last], ...], seam, [next cursor or 0, [cursor, key, ...]]]
//! ```
//!
//! A part reports how far it went, since the front end's table may be older than the boundaries. A page has
//! all matching keys of the covered slots from its cursor to the next one. The front end asks every shard,
//! and keeps the keys before the lowest next cursor. The type is `-` for any, or `+` followed by its name.
//!
//! With a prefix, a page has all matches up to `PREFIX_KEYS_FEW`, and otherwise is sized by
//! `PREFIX_PAGE_KEYS`. A fixed share of the matches would not keep an event-loop turn bounded.

use kvorum_base::name::{name_of, parts_of};
use kvorum_base::{Slot, SlotSet};
use kvorum_keyspace::ranges::{Bounds, KeyPosition};
use kvorum_keyspace::{Position, StoredKey, ValueRef};
use kvorum_resp::{Args, ArgsBuf, Replies};

use super::{NOT_IN_RANGES, PAGE, not_ordered};
use crate::bugs;
use crate::command::admin::sweep::{self, Sweeping, of_slots};
use crate::command::admin::validation::{self, Scope};
use crate::command::keys::renaming::parse_database;
use crate::command::keys::scan::Request;
use crate::glob;
use crate::limits::{
    KEY_BYTES_MAX, PREFIX_KEYS_FEW, PREFIX_PAGE_KEYS, RANGE_KEYS_DEFAULT, RANGE_PART_BYTES,
    RANGE_PART_KEYS, SCAN_COUNT_MAX,
};
use crate::refusal::{
    INVALID_CURSOR, MUST_BE_POSITIVE, NOT_AN_INTEGER, Refusal, SLOW_PATTERN, SYNTAX, key_too_long,
};
use crate::state::Keyspace;
use crate::types::collections::at_least;

/// Describes where the slot arguments of KVORUM.RANGES PAGE are.
pub(crate) const PAGING: Sweeping = of_slots(PAGE, 6, usize::MAX);

#[derive(Clone, Copy, Debug)]
pub struct Query<'a> {
    /// The inclusive lower bound.
    pub from: &'a [u8],
    /// The exclusive upper bound; empty if unbounded.
    pub to: &'a [u8],
    pub is_reversed: bool,
    /// LIMIT: the most keys to return.
    pub limit: u64,
    /// Whether each key is followed by its value.
    pub has_values: bool,
    /// Whether a shard must report the validity of its part.
    pub is_validated: bool,
}

impl<'a> Query<'a> {
    pub fn parse(args: Args<'a>) -> Result<Self, Refusal> {
        let mut query = Self {
            from: args.get(0),
            to: args.get(1),
            is_reversed: false,
            limit: RANGE_KEYS_DEFAULT,
            has_values: false,
            is_validated: false,
        };
        // A bound may have one more byte than a key, to name the position after the longest key.
        if query.from.len().max(query.to.len()) > KEY_BYTES_MAX + 1 {
            return Err(key_too_long());
        }
        let mut rest = args.cursor_from(2);
        while let Some(option) = rest.keyword() {
            match &*option {
                b"rev" => query.is_reversed = true,
                b"withvalues" => query.has_values = true,
                b"limit" => {
                    query.limit = u64::try_from(rest.integer()?).map_err(|_| MUST_BE_POSITIVE)?;
                }
                marker if validation::token_of(marker).is_some() => query.is_validated = true,
                _ => return Err(SYNTAX),
            }
        }
        Ok(query)
    }

    /// Returns the position in key order at which the query starts.
    #[must_use]
    pub fn beginning(&self, database: u8) -> KeyPosition<'a> {
        match self.is_reversed {
            true => KeyPosition::below(database, self.to),
            false => KeyPosition::at(database, self.from),
        }
    }

    /// Returns the data that the query's result depends on.
    #[must_use]
    pub fn scope(&self) -> Scope<'static> {
        match self.has_values {
            true => Scope::Values,
            false => Scope::Names,
        }
    }

    /// Returns the query for the remaining keys, after a shard has returned `keys` keys and got to `reached`.
    #[must_use]
    pub fn behind(self, keys: u64, reached: &'a [u8]) -> Self {
        let (from, to) = match self.is_reversed {
            true => (self.from, reached),
            false => (reached, self.to),
        };
        let limit = self.limit.saturating_sub(keys);
        Self {
            from,
            to,
            limit,
            ..self
        }
    }

    /// Encodes the query as a KVORUM.RANGES PART request, for the shard at which the query starts.
    #[must_use]
    pub fn args(&self, database: u8) -> ArgsBuf {
        let (database, limit) = (database.to_string(), self.limit.to_string());
        let head = [b"KVORUM.RANGES", &b"PART"[..], database.as_bytes()];
        let ends = [self.from, self.to, b"LIMIT", limit.as_bytes()];
        let options = [
            (self.is_reversed, &b"REV"[..]),
            (self.has_values, b"WITHVALUES"),
            (self.is_validated, &validation::marker(0)),
        ];
        let options = options
            .into_iter()
            .filter_map(|(is_on, arg)| is_on.then_some(arg));
        head.into_iter().chain(ends).chain(options).collect()
    }
}

/// The keys that one shard finds for its part of a KVORUM.RANGE query.
#[derive(Default)]
struct Part<'a> {
    found: Vec<(&'a [u8], ValueRef<'a>)>,
    examined: u64,
    bytes: u64,
}

impl<'a> Part<'a> {
    /// Adds a key range's `keys` to the reply. If that fills up, returns the key at which to continue.
    fn take(
        &mut self,
        keyspace: &'a Keyspace,
        slot: Slot,
        query: &Query<'_>,
        keys: impl Iterator<Item = &'a [u8]>,
    ) -> Option<&'a [u8]> {
        let mut keys = keys.peekable();
        while let Some(key) = keys.next() {
            let stored = keyspace.table().stored_in(slot, key);
            self.examined += 1;
            if !stored.is_expired_at(keyspace.expiry_clock()) {
                let is_told = query.has_values && matches!(stored.value(), ValueRef::String(_));
                self.bytes += if is_told {
                    stored.logical_bytes()
                } else {
                    key.len() as u64
                };
                self.found.push((key, stored.value()));
            }
            if let Some(next) = keys.peek().filter(|_| self.is_full(query)) {
                return Some(if query.is_reversed { key } else { next });
            }
        }
        None
    }

    fn is_full(&self, query: &Query<'_>) -> bool {
        self.found.len() as u64 >= query.limit
            || self.examined >= RANGE_PART_KEYS
            || self.bytes >= RANGE_PART_BYTES
    }

    /// Reads adjacent key ranges while this shard owns them. Returns the key at which the query continues.
    fn fill(
        &mut self,
        keyspace: &'a Keyspace,
        query: &Query<'_>,
        wanted: &Bounds,
        mut bounds: &'a Bounds,
        mut slot: Slot,
    ) -> Option<&'a [u8]> {
        loop {
            let keys = keyspace.ranges().keys(slot, wanted);
            let (stopped, edge, is_last) = match query.is_reversed {
                true => (
                    self.take(keyspace, slot, query, keys.rev()),
                    KeyPosition::below(wanted.database, &bounds.from),
                    bounds.from <= wanted.from,
                ),
                false => (
                    self.take(keyspace, slot, query, keys),
                    KeyPosition::at(wanted.database, &bounds.to),
                    bounds.to.is_empty() || !wanted.ends_above(&bounds.to),
                ),
            };
            if stopped.is_some() || is_last {
                return stopped;
            }
            let Some(next) = keyspace.ranges().at(edge).filter(|_| !self.is_full(query)) else {
                let next_part = Some(edge.key);
                return next_part.filter(|_| !keyspace.has_planted(bugs::PART_CLAIMS_THE_REST));
            };
            (bounds, slot) = next;
        }
    }
}

pub(super) fn part(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let (database, query) = match (parse_database(args.get(2)), Query::parse(args.skip(3))) {
        (Ok(database), Ok(query)) => (database, query),
        (Err(refusal), _) | (_, Err(refusal)) => return refusal.reply(replies),
    };
    if !keyspace.ranges().is_ordered(database) {
        return replies.error(&not_ordered(database));
    }
    let (mut part, mut reached) = (Part::default(), None);
    if let Some(wanted) = Bounds::new(database, query.from, query.to).filter(|_| query.limit > 0) {
        let Some((bounds, slot)) = keyspace.ranges().at(query.beginning(database)) else {
            return replies.error(NOT_IN_RANGES);
        };
        reached = part.fill(keyspace, &query, &wanted, bounds, slot);
    }
    keyspace.meter().on_lookups(part.examined);
    if query.is_validated {
        let slot = keyspace.served().next_from(0).unwrap_or_default().get();
        let (slots, validity) = (
            SlotSet::of_runs([(slot, slot)]),
            query.scope().validity(keyspace),
        );
        sweep::covers_read(&slots, None, Some(validity), replies);
    }
    replies.array(2);
    replies.bulk_or_null(reached);
    replies.array(part.found.len() << usize::from(query.has_values));
    for (key, value) in part.found {
        replies.bulk(key);
        match value {
            _ if !query.has_values => {}
            ValueRef::String(text) => crate::types::strings::reply_text(Some(text), replies),
            ValueRef::Collection(_) => replies.null(),
        }
    }
}

/// Turns a SCAN into its database and a KVORUM.RANGES PAGE request without slots; `None` if it is invalid.
#[must_use]
pub fn scan_of_ranges(args: Args<'_>) -> Option<(u8, ArgsBuf)> {
    let request = Request::parse(args.skip(1)).ok()?;
    let (cursor, count) = (request.from.cursor().to_string(), request.count.to_string());
    let pattern = name_of(request.database, request.pattern.unwrap_or(b"*"));
    let kind = (request.type_name).map_or(b"-".to_vec(), |name| [b"+", name].concat());
    let argv = [
        b"KVORUM.RANGES",
        &b"PAGE"[..],
        cursor.as_bytes(),
        count.as_bytes(),
        &pattern,
        &kind,
    ];
    Some((request.database, argv.iter().collect()))
}

/// The matching keys with their cursors, and the next cursor or 0.
type Page<'a> = (Vec<(u64, &'a [u8])>, u64);

/// Computes one SCAN page. If few keys have the pattern's literal prefix, a sorted lookup returns them all at
/// once. Otherwise the key ranges that overlap the prefix are scanned, in long pages.
fn page_of<'a>(
    keyspace: &'a Keyspace,
    request: &Request<'_>,
    slots: &SlotSet,
) -> Result<Page<'a>, Refusal> {
    let (database, from) = (request.database, request.from.cursor());
    let fixed = Bounds::of_prefix(
        database,
        &glob::prefix_of(request.pattern.unwrap_or_default()),
    );
    let ranges = keyspace
        .ranges()
        .in_order()
        .filter(|(slot, range)| slots.contains(*slot) && range.bounds.meets(&fixed));
    let slots: Vec<Slot> = ranges.map(|(slot, _)| slot).collect();
    let in_order =
        |slot: &Slot| std::iter::repeat(*slot).zip(keyspace.ranges().keys(*slot, &fixed));
    let first = || slots.iter().flat_map(in_order);
    if fixed.from.is_empty() || first().nth(PREFIX_KEYS_FEW).is_some() {
        let least = if fixed.from.is_empty() {
            0
        } else {
            PREFIX_PAGE_KEYS
        };
        let keys = keyspace
            .table()
            .keys_by_cursor(database, slots.iter().copied(), from);
        return examine(keyspace, request, keys, request.count.max(least));
    }
    let table = keyspace.table();
    let stored = first().map(|(slot, key)| table.stored_in(slot, key));
    let keys = stored.map(|stored| (table.cursor_at(database, stored.position()), stored));
    examine(
        keyspace,
        request,
        keys.filter(|(cursor, _)| *cursor >= from),
        u64::MAX,
    )
}

/// Builds a SCAN page from the next `count` keys, plus any further keys with the last one's cursor.
fn examine<'a>(
    keyspace: &Keyspace,
    request: &Request<'_>,
    keys: impl Iterator<Item = (u64, StoredKey<'a>)>,
    count: u64,
) -> Result<Page<'a>, Refusal> {
    let (mut found, mut next, mut last) = (Vec::new(), 0, None);
    let (mut examined, mut steps) = (0, glob::STEPS_AT_ONCE);
    for (cursor, stored) in keys {
        if examined >= count && last != Some(cursor) {
            next = cursor;
            break;
        }
        (examined, last) = (examined + 1, Some(cursor));
        if let Some(key) = request
            .shown(keyspace, stored, &mut steps)
            .ok_or(SLOW_PATTERN)?
        {
            found.push((cursor, key));
        }
    }
    keyspace.meter().on_lookups(examined);
    Ok((found, next))
}

fn request_of(args: Args<'_>) -> Result<Request<'_>, Refusal> {
    let (database, pattern) = parts_of(args.get(4));
    let count = at_least(args.get(3), 0, NOT_AN_INTEGER)?;
    let cursor = at_least(args.get(2), 0, INVALID_CURSOR)?;
    Ok(Request {
        database,
        pattern: (pattern != b"*").then_some(pattern),
        count: count.clamp(1, SCAN_COUNT_MAX),
        type_name: args.get(5).strip_prefix(b"+"),
        ..Request::from(Position::of_cursor(cursor))
    })
}

pub(super) fn page(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let Some(slots) = sweep::parse_runs(args.skip(PAGING.runs_at), usize::MAX) else {
        return replies.error(sweep::WRONG_RUNS);
    };
    let page = request_of(args)
        .and_then(|request| Ok((page_of(keyspace, &request, &slots)?, request.database)));
    let ((keys, next), seam) = match page {
        Ok((page, database)) => (page, keyspace.table().seam(Some(database), &slots)),
        Err(refusal) => return refusal.reply(replies),
    };
    if seam.is_none() {
        // The requester knows that the database is now sharded by key range, but this shard does not yet.
        return replies.error(NOT_IN_RANGES);
    }
    sweep::covers_ranges(&slots, seam, replies);
    replies.array(2);
    replies.integer(next as i64);
    replies.array(2 * keys.len());
    for (cursor, key) in keys {
        replies.integer(cursor as i64);
        replies.bulk(key);
    }
}

pub(crate) fn scan_here(keyspace: &Keyspace, request: &Request<'_>, replies: &mut Replies<'_>) {
    match page_of(keyspace, request, keyspace.served()) {
        Ok((keys, next)) => {
            replies.array(2);
            replies.bulk(next.to_string().as_bytes());
            replies.array(keys.len());
            keys.iter().for_each(|(_, key)| replies.bulk(key));
        }
        Err(refusal) => refusal.reply(replies),
    }
}

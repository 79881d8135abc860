//! SCAN: an iteration over all keys in the order of their positions.
//!
//! The cursor names the position to resume from, the same on every replica and owner, so it survives splits
//! of buckets, failovers and moves. Keys that exist throughout are returned exactly once. Keys that share a
//! cursor are returned together, since no cursor points between them.
//!
//! A node serves runs of slots from several shards. The caller that routes a scan between them inserts
//! `KVORUM.WITHIN <last slot> <cursor>`: the last slot to scan here, and the cursor to return after it.

use kvorum_base::Slot;
use kvorum_base::name::{name_of, parts_of};
use kvorum_base::slot::SLOT_COUNT;
use kvorum_keyspace::{Position, Rule, StoredKey, ValueRef};
use kvorum_resp::{Args, ArgsBuf, Replies};

use crate::command::admin::{ranges, sweep};
use crate::command::keys::everywhere;
use crate::glob;
use crate::limits::{SCAN_COUNT_MAX, SCAN_SKIPPED_MAX, SKIPPED_KEY_UNITS};
use crate::refusal::{INVALID_CURSOR, Refusal, SLOW_PATTERN, SYNTAX};
use crate::spec::{AllKeys, Categories, Clock, Group, Spec};
use crate::state::Keyspace;

const SCAN: u16 = 128;

const COUNT_DEFAULT: u64 = 10;

/// SCAN skips keys without its pattern's prefix in ranges of growing size. The first has this many keys.
const SKIPPED_FIRST: u64 = 256;

/// SCAN may return one key beyond COUNT each time it has skipped this many keys. Otherwise a rare prefix
/// would yield ten keys per call, and the round trips would take longer than the search.
const SKIPPED_PER_EXTRA_KEY: u64 = 512;

pub(crate) const SPECS: &[Spec] = &[Spec::shard_read(SCAN, "scan", -2, scan)
    .categories(Categories::KEYSPACE)
    .tips(&[
        "nondeterministic_output",
        "request_policy:special",
        "response_policy:special",
    ])
    .clock(Clock::Unused)
    .all_keys(AllKeys::Scan)
    .docs(Group::Generic, "2.8.0")
    .summary("Scans the keys with a cursor.")
    .complexity("O(COUNT) for a call")];

pub(crate) struct Request<'a> {
    pub(crate) from: Position,
    /// The database whose keys are to match the pattern.
    pub(crate) database: u8,
    pub(crate) pattern: Option<&'a [u8]>,
    pub(crate) count: u64,
    pub(crate) type_name: Option<&'a [u8]>,
    pub(crate) last_slot: Slot,
    /// The cursor to return once the scan has passed `last_slot`.
    pub(crate) beyond: u64,
}

impl From<Position> for Request<'_> {
    /// Returns a scan of all keys of database 0, starting at `from`.
    fn from(from: Position) -> Self {
        Self {
            from,
            database: 0,
            pattern: None,
            count: COUNT_DEFAULT,
            type_name: None,
            last_slot: Slot(SLOT_COUNT - 1),
            beyond: 0,
        }
    }
}

/// The internal option that limits a SCAN to a range of slots.
pub(crate) const WITHIN: &[u8] = b"kvorum.within";

/// Returns the cursor of a SCAN request and the slot that it points into; `None` if the cursor is invalid.
#[must_use]
pub fn cursor_in(args: Args<'_>) -> Option<(u64, Slot)> {
    let cursor = parse_cursor(args.get(1)).ok()?;
    Some((cursor, Position::of_cursor(cursor).slot()))
}

fn parse_cursor(text: &[u8]) -> Result<u64, Refusal> {
    let digits = str::from_utf8(text).map_err(|_| INVALID_CURSOR)?;
    digits.parse().map_err(|_| INVALID_CURSOR)
}

/// Rewrites a SCAN to run from `cursor` to the end of slot `last`. On reaching that end, the SCAN replies
/// with the cursor `beyond`.
#[must_use]
pub fn scan_within(args: Args<'_>, cursor: u64, last: Slot, beyond: u64) -> ArgsBuf {
    let is_bounded = args.len() >= 5 && args.get(2).eq_ignore_ascii_case(WITHIN);
    let options = if is_bounded { 5 } else { 2 };
    let (cursor, last, beyond) = (cursor.to_string(), last.to_string(), beyond.to_string());
    // Insert WITHIN before the client's options. If the last of those lacks its value, it would consume a
    // WITHIN that followed it.
    let bound = [WITHIN, last.as_bytes(), beyond.as_bytes()];
    let mut bounded = vec![args.get(0), cursor.as_bytes()];
    bounded.extend(bound.into_iter().chain(args.iter().skip(options)));
    bounded.iter().collect()
}

impl<'a> Request<'a> {
    pub(crate) fn parse(args: Args<'a>) -> Result<Self, Refusal> {
        let mut request = Self::from(Position::of_cursor(parse_cursor(args.get(0))?));
        let mut rest = args.cursor_from(1);
        while let Some(option) = rest.keyword() {
            match &*option {
                b"match" => {
                    let (database, pattern) = parts_of(rest.value()?);
                    request.database = database;
                    request.pattern = (pattern != b"*").then_some(pattern);
                }
                b"count" => match rest.integer()? {
                    ..=0 => return Err(SYNTAX),
                    count => request.count = (count as u64).min(SCAN_COUNT_MAX),
                },
                b"type" => request.type_name = Some(rest.value()?),
                WITHIN => {
                    request.last_slot = Slot(sweep::slot_number(rest.value()?).ok_or(SYNTAX)?);
                    request.beyond = parse_cursor(rest.next().ok_or(INVALID_CURSOR)?)?;
                }
                _ => return Err(SYNTAX),
            }
        }
        Ok(request)
    }

    /// Strips the database from a key's name. Returns `None` if it is not the scanned database.
    pub(crate) fn key_of<'n>(&self, name: &'n [u8]) -> Option<&'n [u8]> {
        let (database, key) = parts_of(name);
        (database == self.database).then_some(key)
    }

    /// Filters one key for SCAN: `Some(None)` skips it, and `None` means that matching has used up `steps`.
    pub(crate) fn shown<'k>(
        &self,
        keyspace: &Keyspace,
        stored: StoredKey<'k>,
        steps: &mut u64,
    ) -> Option<Option<&'k [u8]>> {
        let is_wanted = keyspace.served().contains(stored.position().slot())
            && !stored.is_expired_at(keyspace.expiry_clock())
            && self.is_of_type(stored.value());
        let key = self.key_of(stored.name()).filter(|_| is_wanted);
        match key.zip(self.pattern) {
            Some((key, pattern)) => Some(glob::matches_within(pattern, key, steps)?.then_some(key)),
            None => Some(key),
        }
    }

    pub(crate) fn is_of_type(&self, value: ValueRef<'_>) -> bool {
        let is_it = |name: &[u8]| value.type_name().as_bytes().eq_ignore_ascii_case(name);
        self.type_name.is_none_or(is_it)
    }
}

fn scan(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    match Request::parse(args.skip(1)) {
        Ok(request) if keyspace.reaches_others() => everywhere::scan(keyspace, &request, replies),
        Ok(request) if keyspace.ranges().is_ordered(request.database) => {
            ranges::scan_here(keyspace, &request, replies);
        }
        Ok(request) => walk(keyspace, &request, replies),
        Err(refusal) => refusal.reply(replies),
    }
}

/// The state of one SCAN call, with the keys that it has found so far.
struct Page<'a> {
    keyspace: &'a Keyspace,
    request: &'a Request<'a>,
    keys: Vec<&'a [u8]>,
    examined: u64,
    /// The remaining budget for matching the pattern.
    steps: u64,
}

impl<'a> Page<'a> {
    /// Matches keys until the page has examined `count` in all. Returns the position of the next key, if any.
    fn examine(
        &mut self,
        keys: impl Iterator<Item = StoredKey<'a>>,
        count: u64,
    ) -> Result<Option<Position>, Refusal> {
        let (keyspace, request, mut last) = (self.keyspace, self.request, None);
        for stored in keys {
            let cursor = Some(stored.position().cursor());
            if self.examined >= count && cursor != last {
                return Ok(Some(stored.position()));
            }
            (self.examined, last) = (self.examined + 1, cursor);
            let shown = request.shown(keyspace, stored, &mut self.steps);
            self.keys
                .extend(shown.ok_or_else(|| SLOW_PATTERN.stopping(keyspace))?);
        }
        Ok(None)
    }

    /// Fills one SCAN page: examines COUNT keys and, if too few match, skips ahead to keys with the pattern's
    /// literal prefix. Returns the position at which the next SCAN call begins.
    fn fill(&mut self) -> Result<Option<Position>, Refusal> {
        let (keyspace, request) = (self.keyspace, self.request);
        let is_within = |at: &Position| at.slot() <= request.last_slot;
        let all = keyspace
            .table()
            .keys_from(request.from)
            .take_while(|stored| is_within(&stored.position()));
        let mut next = self.examine(all, request.count)?;
        let count = self.examined + request.count.saturating_sub(self.keys.len() as u64);
        let most = |skipped: u64| count + skipped / SKIPPED_PER_EXTRA_KEY;
        let fixed = glob::prefix_of(request.pattern.unwrap_or_default());
        let prefix = name_of(request.database, &fixed);
        let skips = keyspace.follows(Rule::ScanSkips) && !prefix.is_empty();
        // Skip keys without the prefix in ranges that grow, so that the cost is proportional to the keys
        // skipped.
        let mut skipped = 0;
        while skips
            && skipped < SCAN_SKIPPED_MAX
            && self.examined < most(skipped)
            && let Some(from) = next
        {
            let (to, keys) =
                keyspace
                    .table()
                    .stretch_of(skipped.max(SKIPPED_FIRST), from, request.last_slot);
            skipped += keys;
            let left = self.examine(
                keyspace.table().keys_with(&prefix, from..=to),
                most(skipped),
            )?;
            next = left.or(to.next().filter(is_within));
        }
        keyspace.meter().add(skipped * SKIPPED_KEY_UNITS);
        Ok(next)
    }
}

/// Scans at most to the end of the last slot, and replies with the next cursor (0 at the end) and the keys.
pub(crate) fn walk(keyspace: &Keyspace, request: &Request<'_>, replies: &mut Replies<'_>) {
    let mut page = Page {
        keyspace,
        request,
        keys: Vec::new(),
        examined: 0,
        steps: glob::STEPS_AT_ONCE,
    };
    let next = match page.fill() {
        Ok(next) => next.map_or(request.beyond, Position::cursor),
        Err(refusal) => return refusal.reply(replies),
    };
    keyspace.meter().on_elements(page.examined);
    replies.array(2);
    replies.bulk(next.to_string().as_bytes());
    replies.array(page.keys.len());
    for key in page.keys {
        replies.bulk(key);
    }
}

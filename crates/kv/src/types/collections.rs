//! Code shared by the commands on hashes, lists, sets and sorted sets: lookup, random members, and scans.
//!
//! A scan's cursor is a member's hash, whose order is the same on every replica. So members that exist
//! throughout are returned exactly once, however the collection grows, shrinks or moves. Members with one
//! hash are returned together. A small collection is returned whole, as in Redis; one that is still in
//! insertion order returns all members from the cursor on.

use std::collections::BTreeSet;

use kvorum_base::Prng;
use kvorum_keyspace::collection::{
    CollectionRef, Edit, Element, Finder, Kind, SMALL_ELEMENTS_MAX, WordBytes, score,
};
use kvorum_keyspace::{Found, KeyAccess, Located, Rule, ValueRef};
use kvorum_resp::number::{parse_integer, put_double};
use kvorum_resp::{ArgCursor, Args, Replies};

use crate::encode::{Encoder, as_it_is};
use crate::glob;
use crate::limits::{
    COMBINED_ELEMENTS_MAX, DRAW_BYTES, ELEMENT_UNITS, LISTED_ELEMENT_BYTES, LOOKUP_UNITS,
    PASSED_UNITS, RANDOM_MEMBERS_MAX, SCAN_COUNT_MAX, SORTED_BYTES_MAX,
};
use crate::refusal::{
    INVALID_CURSOR, MUST_BE_POSITIVE, NOT_A_LONG, NOT_AN_INTEGER, OUT_OF_RANGE, Refusal,
    SLOW_PATTERN, SYNTAX, WRONG_TYPE, fixed,
};

/// The most elements of a hash, set or sorted set that Redis keeps as a listpack.
const PACKED_ELEMENTS_MAX: u64 = 128;
/// The longest member, field or value, in bytes, with which Redis keeps a collection as a listpack.
const PACKED_ELEMENT_BYTES_MAX: usize = 64;

const TOO_MANY_DRAWS: Refusal = fixed("ERR one request is told at most 16384 random members");
const _: () = assert!(RANDOM_MEMBERS_MAX == 16_384, "the text says so");
pub(crate) const TOO_MUCH_AT_ONCE: Refusal = fixed(
    "ERR these collections have more than 2000000 elements or 128 MiB together: combine fewer at a time",
);
pub(super) const TOO_MUCH_REMOVED: Refusal =
    fixed("ERR more than 2000000 elements cannot be taken out at once: take out a part at a time");
const _: () = assert!(COMBINED_ELEMENTS_MAX == 2_000_000, "the texts say so");
const _: () = assert!(SORTED_BYTES_MAX == 128 << 20, "the text says so");

/// Returns the collection of a key that was looked up; empty if the key is absent. For another type, writes
/// the error reply and returns `None`.
pub(crate) fn held<'a>(
    found: Option<Found<'a>>,
    kind: Kind,
    replies: &mut Replies<'_>,
) -> Option<CollectionRef<'a>> {
    let collection = of_kind(found, kind);
    if collection.is_none() {
        WRONG_TYPE.reply(replies);
    }
    collection
}

#[inline]
fn of_kind(found: Option<Found<'_>>, kind: Kind) -> Option<CollectionRef<'_>> {
    match found.map(|found| found.value) {
        None => Some(CollectionRef::empty(kind)),
        Some(ValueRef::Collection(collection)) if collection.kind() == kind => Some(collection),
        Some(_) => None,
    }
}

/// As [`held`], for commands that return their refusals.
pub(super) fn typed(found: Option<Found<'_>>, kind: Kind) -> Result<CollectionRef<'_>, Refusal> {
    of_kind(found, kind).ok_or(WRONG_TYPE)
}

/// Looks up a collection for a read. As in [`held`], an absent key gives an empty one, and another type gets
/// an error reply.
pub(crate) fn look_up<'a>(
    keyspace: &'a KeyAccess,
    key: &[u8],
    kind: Kind,
    replies: &mut Replies<'_>,
) -> Option<CollectionRef<'a>> {
    held(keyspace.get(key), kind, replies)
}

/// Returns the collection of a key, without counting a hit or a miss; empty if the key is absent, `None` for
/// another type.
pub(super) fn peek<'a>(
    keyspace: &'a KeyAccess,
    key: &[u8],
    kind: Kind,
) -> Option<CollectionRef<'a>> {
    of_kind(keyspace.found(keyspace.locate(key)), kind)
}

/// Looks up a collection for a write, and returns its location and length. As in [`held`], a key of another
/// type gets an error reply.
pub(super) fn settle<'a>(
    keyspace: &mut KeyAccess,
    key: &'a [u8],
    kind: Kind,
    replies: &mut Replies<'_>,
) -> Option<(Located<'a>, u64)> {
    let at = keyspace.locate(key);
    let len = held(keyspace.settled(at), kind, replies)?.len();
    Some((at, len))
}

/// Returns the element of a hash or set that has this member, unless it has expired.
pub(crate) fn find_member<'a>(
    keyspace: &KeyAccess,
    finder: &Finder,
    within: CollectionRef<'a>,
    member: &[u8],
) -> Option<Element<'a>> {
    if keyspace.follows(Rule::MembersInOrder) && within.is_listed() {
        keyspace.meter().add(within.len() * PASSED_UNITS);
    }
    let found = finder.find(within, member, || keyspace.locator().member_hash(member));
    found.filter(|element| !element.has_expired(keyspace.expiry_clock()))
}

pub(crate) fn integer(text: &[u8]) -> Result<i64, Refusal> {
    parse_integer(text).ok_or(NOT_AN_INTEGER)
}

pub(super) fn amount(text: &[u8]) -> Result<u64, Refusal> {
    at_least(text, 0, MUST_BE_POSITIVE)
}

/// Parses a number of at least `least`; every error gives `refusal`.
pub(crate) fn at_least(text: &[u8], least: u64, refusal: Refusal) -> Result<u64, Refusal> {
    let number = parse_integer(text).and_then(|number| u64::try_from(number).ok());
    number.filter(|number| *number >= least).ok_or(refusal)
}

/// Converts a count to a limit; zero means all.
pub(super) fn as_most(count: u64) -> usize {
    match usize::try_from(count) {
        Ok(0) | Err(_) => usize::MAX,
        Ok(count) => count,
    }
}

/// Encodes SPOP, ZPOPMIN or ZPOPMAX for the log. Each may have a count after the key.
pub(super) fn resolve_counted_pop<const OPERATION: u16>(
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Result<(), Refusal> {
    match args.len() {
        2 => {}
        3 => drop(amount(args.get(2))?),
        _ => return Err(SYNTAX),
    }
    as_it_is::<OPERATION>(args, out)
}

/// Implements HDEL, SREM and ZREM: removes the named fields or members, and replies how many existed.
pub(super) fn take_out(
    keyspace: &mut KeyAccess,
    args: Args<'_>,
    kind: Kind,
    replies: &mut Replies<'_>,
) {
    let Some((at, len)) = settle(keyspace, args.get(0), kind, replies) else {
        return;
    };
    let removed = if len == 0 {
        0
    } else {
        keyspace.edit_collection(at, kind, |collection| {
            let take = match kind {
                Kind::SortedSet => Edit::take_scored,
                _ => Edit::take_out,
            };
            let members = args.iter().skip(1);
            members.filter(|member| take(collection, member)).count()
        })
    };
    replies.integer(removed as i64);
}

/// Whether one command may remove `taken` of `len` elements. Removing all is exempt from the element limit.
pub(super) fn may_take_out(keyspace: &KeyAccess, taken: u64, len: u64) -> bool {
    keyspace.permits(taken <= COMBINED_ELEMENTS_MAX || taken == len, 0)
        && keyspace.has_time_for(taken * LOOKUP_UNITS)
}

/// A set operation on collections. It determines how many members must be held in a temporary list.
#[derive(Clone, Copy)]
pub(super) enum Combination {
    Union,
    Intersection,
    Difference,
}

/// Checks that combining these collections stays within the request's work and memory limits.
pub(super) fn check_work<'a>(
    keyspace: &KeyAccess,
    collections: impl ExactSizeIterator<Item = CollectionRef<'a>> + Clone,
    combination: Combination,
) -> Result<(), Refusal> {
    let mut lens = collections.clone().map(CollectionRef::len);
    let listed = match combination {
        Combination::Union => None,
        Combination::Intersection => lens.min(),
        Combination::Difference => lens.next().filter(|first| is_looked_up(*first, lens)),
    };
    let is_alone = collections.len() == 1;
    let (elements, bytes) = collections.fold((0, 0), |(elements, bytes), collection| {
        (
            elements + collection.len(),
            bytes + collection.row().bytes(),
        )
    });
    // When several collections are combined, charge for bytes too: long members are compared repeatedly.
    let units = if is_alone {
        elements * ELEMENT_UNITS
    } else {
        elements * LOOKUP_UNITS + bytes
    };
    let is_small = elements <= COMBINED_ELEMENTS_MAX && bytes <= SORTED_BYTES_MAX as u64;
    let listed = listed.unwrap_or(elements);
    if !keyspace.permits(is_small, units.max(elements * LOOKUP_UNITS))
        || !keyspace.has_room_for(listed * LISTED_ELEMENT_BYTES)
    {
        return Err(TOO_MUCH_AT_ONCE);
    }
    keyspace.meter().add(units);
    Ok(())
}

/// Allocates a buffer for the encoded elements of a result to be stored; `lens` are their lengths. If the
/// request has no memory for it, aborts the request and returns `None`.
pub(crate) fn buffer_to_store(
    keyspace: &KeyAccess,
    lens: impl Iterator<Item = usize>,
) -> Option<Vec<u8>> {
    // The overhead per element: its lengths, and a hash or a score.
    const FRAMING_BYTES: usize = 16;
    let (count, bytes) = lens.fold((0, 0), |(count, sum), len| {
        (count + 1, sum + len + FRAMING_BYTES)
    });
    let has_room = keyspace.has_room_for(2 * bytes as u64 + count * LISTED_ELEMENT_BYTES);
    keyspace.guard().note_written(bytes as u64);
    has_room.then(|| Vec::with_capacity(bytes))
}

/// Chooses how to compute a set difference, given the set sizes. True: look up each member of the first set
/// in every other set. False: build the union of the others, which is cheaper if there are many small ones.
pub(super) fn is_looked_up(first: u64, others: impl ExactSizeIterator<Item = u64>) -> bool {
    first.saturating_mul(others.len() as u64) <= others.sum::<u64>()
}

/// Parses an integer that can be negated without overflow.
pub(crate) fn signed(text: &[u8]) -> Result<i64, Refusal> {
    let number = integer(text)?;
    number.checked_neg().ok_or(NOT_A_LONG)?;
    Ok(number)
}

/// The count in a request for random members.
#[derive(Clone, Copy, Debug)]
enum Draws {
    /// No count: one member, not in an array.
    One,
    /// Up to this many distinct members.
    Distinct(u64),
    /// A negative count: exactly this many random members, which may repeat.
    Any(u64),
}

impl Draws {
    /// Parses the count after the key. Also returns whether WITHVALUES or WITHSCORES follows it.
    fn parse(args: Args<'_>, kind: Kind) -> Result<(Self, bool), Refusal> {
        let arg = match kind {
            Kind::Hash => Some(b"withvalues"),
            Kind::SortedSet => Some(b"withscores"),
            _ => None,
        };
        if args.len() == 2 {
            return Ok((Self::One, false));
        }
        if arg.is_none() && args.len() > 3 {
            return Err(SYNTAX);
        }
        let count = signed(args.get(2))?;
        let has_arg =
            args.len() == 4 && arg.is_some_and(|arg| args.get(3).eq_ignore_ascii_case(arg));
        if args.len() > 3 && !has_arg {
            return Err(SYNTAX);
        }
        if has_arg && count.unsigned_abs() > i64::MAX.unsigned_abs() / 2 {
            return Err(OUT_OF_RANGE);
        }
        let draws = match count {
            0.. => Self::Distinct(count.unsigned_abs()),
            _ => Self::Any(count.unsigned_abs()),
        };
        Ok((draws, has_arg))
    }

    /// Draws random indexes below `len`. For an absent key the list is empty, whatever the count. For an
    /// existing key and an excessive count, writes an error reply and returns `None`.
    fn indexes(
        self,
        keyspace: &KeyAccess,
        len: u64,
        prng: &mut Prng,
        replies: &mut Replies<'_>,
    ) -> Option<Vec<u64>> {
        Some(match self {
            _ if len == 0 => Vec::new(),
            Self::One => vec![prng.below(len)],
            Self::Distinct(count) if !keyspace.has_time_for(count.min(len) * LOOKUP_UNITS) => {
                Vec::new()
            }
            Self::Any(count)
                if !keyspace.permits(
                    count <= RANDOM_MEMBERS_MAX,
                    count.saturating_mul(LOOKUP_UNITS),
                ) || !keyspace.has_room_for(count.saturating_mul(DRAW_BYTES)) =>
            {
                TOO_MANY_DRAWS.reply(replies);
                return None;
            }
            Self::Any(count) => (0..count).map(|_| prng.below(len)).collect(),
            Self::Distinct(count) => distinct(len, count.min(len), prng),
        })
    }
}

/// Draws `count` distinct numbers below `len`, in rising order (Floyd's algorithm, Bentley 1987).
pub(super) fn distinct(len: u64, count: u64, prng: &mut Prng) -> Vec<u64> {
    if count == len {
        return (0..len).collect();
    }
    let mut chosen = BTreeSet::new();
    for last in len - count..len {
        let drawn = prng.range(0, last);
        if !chosen.insert(drawn) {
            chosen.insert(last);
        }
    }
    chosen.into_iter().collect()
}

/// Returns an element as a client sees it: a list's value, a set's member, or a hash's field.
pub(crate) fn element_of<'a>(kind: Kind, element: &Element<'a>) -> WordBytes<'a> {
    match kind {
        Kind::List => element.value.bytes(),
        _ => element.member(),
    }
}

/// Implements HRANDFIELD, SRANDMEMBER and ZRANDMEMBER.
pub(super) fn reply_random(
    keyspace: &KeyAccess,
    args: Args<'_>,
    kind: Kind,
    replies: &mut Replies<'_>,
) {
    let (draws, with_values) = match Draws::parse(args, kind) {
        Ok(request) => request,
        Err(refusal) => return refusal.reply(replies),
    };
    let Some(collection) = look_up(keyspace, args.get(1), kind, replies) else {
        return;
    };
    let mut chance = keyspace.chance(keyspace.locate(args.get(1)).slot());
    // `fields` skips expired hash fields. For a set or sorted set it returns all members, since none expire.
    let live = collection.fields(keyspace.expiry_clock());
    let Some(indexes) = draws.indexes(keyspace, live.len(), &mut chance, replies) else {
        return;
    };
    keyspace.meter().on_lookups(indexes.len() as u64);
    keyspace.meter().add(live.numbering_units());
    match draws {
        Draws::One if indexes.is_empty() => replies.null(),
        Draws::One => {}
        _ if with_values => replies.pairs(indexes.len()),
        _ => replies.array(indexes.len()),
    }
    for element in live.numbered(&indexes) {
        if with_values {
            replies.pair();
        }
        replies.bulk(&element_of(kind, &element));
        match kind {
            Kind::Hash if with_values => replies.bulk(&element.value.bytes()),
            Kind::SortedSet if with_values => replies.double(score::score_of(&element)),
            _ => {}
        }
    }
}

/// Implements HSCAN, SSCAN and ZSCAN. Like Redis, it checks the cursor, then the key, then the options.
pub(crate) fn scan(keyspace: &KeyAccess, args: Args<'_>, kind: Kind, replies: &mut Replies<'_>) {
    let cursor = std::str::from_utf8(args.get(2)).ok();
    let Some(cursor) = cursor.and_then(|digits| digits.parse().ok()) else {
        return INVALID_CURSOR.reply(replies);
    };
    let Some(collection) = look_up(keyspace, args.get(1), kind, replies) else {
        return;
    };
    let knows_novalues = kind == Kind::Hash && keyspace.follows(Rule::NewerCommands);
    let options = match Options::parse(args.skip(3), knows_novalues) {
        _ if collection.is_empty() => Options::default(),
        Ok(options) => options,
        Err(refusal) => return refusal.reply(replies),
    };
    let is_listed = keyspace.follows(Rule::MembersInOrder) && collection.is_listed();
    let examined = match is_listed {
        true => collection.len(),
        false => options.count.clamp(SMALL_ELEMENTS_MAX, SCAN_COUNT_MAX),
    };
    keyspace.meter().on_elements(examined.min(collection.len()));
    let is_paged = (is_listed || collection.is_small())
        && keyspace.follows(Rule::SmallScanPages)
        && !is_compact(collection);
    if is_paged {
        // A small collection is not stored in the order of its hashes, which the cursor needs.
        let hashed = (collection.row().iter()).map(|one| (one.hash(keyspace.locator()), one));
        let mut rest: Vec<_> = hashed
            .filter(|(hash, _)| u64::from(*hash) >= cursor)
            .collect();
        rest.sort_by_key(|(hash, _)| *hash);
        keyspace.meter().on_elements(2 * collection.len());
        return reply_page(keyspace, kind, rest.into_iter(), &options, replies);
    }
    walk(keyspace, collection, is_listed, cursor, options, replies);
}

/// Returns true if Redis would keep a small collection in an encoding that it scans in one call.
fn is_compact(collection: CollectionRef<'_>) -> bool {
    let (row, is_short) = (collection.row(), |part: &[u8]| {
        part.len() <= PACKED_ELEMENT_BYTES_MAX
    });
    match collection.kind() {
        Kind::Hash => {
            (row.iter()).all(|one| is_short(&one.member()) && is_short(&one.value.bytes()))
        }
        Kind::Set if row.iter().all(|one| one.name.integer().is_some()) => true,
        _ => is_packed(collection),
    }
}

struct Options<'a> {
    pattern: Option<&'a [u8]>,
    count: u64,
    /// Whether a field comes with its value.
    has_values: bool,
}

impl Default for Options<'_> {
    fn default() -> Self {
        Self {
            pattern: None,
            count: 10,
            has_values: true,
        }
    }
}

impl<'a> Options<'a> {
    fn parse(args: Args<'a>, knows_novalues: bool) -> Result<Self, Refusal> {
        let mut options = Self::default();
        let mut rest = ArgCursor::new(args);
        while let Some(option) = rest.keyword() {
            match &*option {
                b"novalues" if knows_novalues => options.has_values = false,
                b"count" => match rest.integer()? {
                    ..=0 => return Err(SYNTAX),
                    count => options.count = count.unsigned_abs(),
                },
                b"match" => options.pattern = Some(rest.value()?),
                _ => return Err(SYNTAX),
            }
        }
        Ok(options)
    }
}

/// Replies with one page of HSCAN, SSCAN or ZSCAN, going through the elements in their stored order.
fn walk(
    keyspace: &KeyAccess,
    collection: CollectionRef<'_>,
    is_listed: bool,
    cursor: u64,
    mut options: Options<'_>,
    replies: &mut Replies<'_>,
) {
    let is_small = collection.is_small();
    let is_whole = is_listed || is_small;
    let by_score = collection.kind() == Kind::SortedSet && is_whole;
    let row = collection
        .members()
        .filter(|_| !by_score)
        .unwrap_or(collection.row());
    let from = match u32::try_from(cursor) {
        _ if is_whole => 0,
        Ok(hash) => {
            (collection.search_by_hash(keyspace.locator(), hash, &[])).unwrap_or_else(|index| index)
        }
        Err(_) => row.len(),
    };
    if is_whole {
        options.count = u64::MAX;
    }
    let hashed =
        row.range(from, row.len())
            .map(|element| match is_small || is_whole && cursor == 0 {
                true => (0, element),
                false => (element.hash(keyspace.locator()), element),
            });
    // The collection may have shrunk since the scan began. Skip the members that earlier calls returned.
    let rest = hashed.filter(|(hash, _)| !is_listed || is_small || u64::from(*hash) >= cursor);
    reply_page(keyspace, collection.kind(), rest, &options, replies);
}

/// Replies with one page of HSCAN, SSCAN or ZSCAN: the next cursor, and the matches among the first COUNT of
/// `elements`. Each element comes with its hash, which serves as its cursor.
fn reply_page<'a>(
    keyspace: &KeyAccess,
    kind: Kind,
    elements: impl Iterator<Item = (u32, Element<'a>)>,
    options: &Options<'_>,
    replies: &mut Replies<'_>,
) {
    let count = options.count.min(SCAN_COUNT_MAX);
    let (mut next, mut last, mut examined) = (0, None, 0);
    let mut found = Vec::new();
    let mut steps = glob::STEPS_AT_ONCE;
    for (hash, element) in elements {
        if examined >= count && last != Some(hash) {
            next = hash;
            break;
        }
        (examined, last) = (examined + 1, Some(hash));
        let is_match = match options.pattern {
            _ if element.has_expired(keyspace.expiry_clock()) => Some(false),
            Some(pattern) => glob::matches_within(pattern, &element.member(), &mut steps),
            None => Some(true),
        };
        match is_match {
            Some(true) => found.push(element),
            Some(false) => {}
            None => return SLOW_PATTERN.stopping(keyspace).reply(replies),
        }
    }
    replies.array(2);
    replies.bulk(next.to_string().as_bytes());
    let told_as = if options.has_values { kind } else { Kind::Set };
    reply_found(&found, told_as, replies);
}

/// Replies with the scanned members, each followed by its value or score unless `kind` is `Set`.
fn reply_found(found: &[Element<'_>], kind: Kind, replies: &mut Replies<'_>) {
    replies.array(found.len() * if kind == Kind::Set { 1 } else { 2 });
    let mut text = Vec::new();
    for element in found {
        replies.bulk(&element.member());
        match kind {
            Kind::Hash => replies.bulk(&element.value.bytes()),
            Kind::SortedSet => {
                text.clear();
                put_double(&mut text, score::score_of(element));
                replies.bulk(&text);
            }
            _ => {}
        }
    }
}

/// Returns true if a logged LMPOP or ZMPOP has the keyword `end`, such as LEFT or MIN, after its keys.
pub(super) fn pops_from(args: Args<'_>, end: &[u8]) -> bool {
    let keys = parse_integer(args.get(0)).and_then(|keys| usize::try_from(keys).ok());
    let arg = keys.and_then(|keys| args.iter().nth(keys + 1));
    arg.is_some_and(|arg| arg.eq_ignore_ascii_case(end))
}

/// Returns true if Redis would keep a hash, set or sorted set as a listpack.
pub(super) fn is_packed(collection: CollectionRef<'_>) -> bool {
    let row = collection.row();
    let mut parts = row.iter().flat_map(|one| [one.member(), one.value.bytes()]);
    row.len() <= PACKED_ELEMENTS_MAX && parts.all(|part| part.len() <= PACKED_ELEMENT_BYTES_MAX)
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinct_draws_are_distinct_and_all_alike_likely() {
        let mut prng = Prng::new(1);
        let mut times = [0u32; 10];
        for _ in 0..10_000 {
            let drawn = distinct(10, 3, &mut prng);
            assert_eq!(drawn.len(), 3);
            assert!(drawn.is_sorted_by(|one, next| one < next));
            for index in drawn {
                times[index as usize] += 1;
            }
        }
        // 3000 each is expected; 250 is more than five standard deviations.
        assert!(
            times.iter().all(|times| times.abs_diff(3000) < 250),
            "{times:?}"
        );
        assert_eq!(distinct(4, 4, &mut prng), [0, 1, 2, 3]);
        assert!(distinct(4, 0, &mut prng).is_empty());
    }
}

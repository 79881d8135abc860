//! Lists: elements in insertion order, addressed by index.

use std::ops::Range;

use kvorum_keyspace::KeyAccess;
use kvorum_keyspace::collection::{CollectionRef, Kind, PIECE_ELEMENTS_MAX, Word};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies};

use crate::encode::{Encoder, as_it_is};
use crate::refusal::{Refusal, SYNTAX, fixed, wrong_arity};
use crate::spec::{Apply, Clock, Cost, Event, Flags, Group, ONE_KEY, Spec, Traits};
use crate::types::collections::{amount, as_most, at_least, integer, look_up, settle, signed};

pub(super) use description::TYPE;

mod blocking;
mod changes;
mod description;
mod moving;

pub(crate) use blocking::{KEYS_AND_TIME, TIME_AND_COUNTED_KEYS};
pub(crate) use moving::{NUMKEYS, taken_of};

const LPUSH: u16 = 129;
const RPUSH: u16 = 130;
const LPUSHX: u16 = 131;
const RPUSHX: u16 = 132;
const LPOP: u16 = 133;
const RPOP: u16 = 134;
const LSET: u16 = 135;
const LTRIM: u16 = 136;
const LREM: u16 = 137;
const LINSERT: u16 = 138;
// Operations 139 and 140 are in `moving.rs`.
const LLEN: u16 = 141;
const LINDEX: u16 = 142;
const LRANGE: u16 = 143;
const LPOS: u16 = 144;

pub(super) const NO_SUCH_KEY: Refusal = fixed("ERR no such key");
const NO_SUCH_INDEX: Refusal = fixed("ERR index out of range");
const RANK_ZERO: Refusal = fixed(
    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... \
     or use negative to start from the end of the list",
);
const COUNT_NEGATIVE: Refusal = fixed("ERR COUNT can't be negative");
const MAXLEN_NEGATIVE: Refusal = fixed("ERR MAXLEN can't be negative");

/// The flag value that selects the tail of a list instead of its head.
const TAIL: bool = true;
/// The flag value for pushing only if the list exists (LPUSHX, RPUSHX).
const IF_THERE: bool = true;

const INSERTS: &[&str] = &["RW", "insert"];
const GROWS: Flags = Flags::DENYOOM.with(Flags::FAST);
const PER_ELEMENT: &str = "O(N) in the number of elements that are named";
const LINEAR: &str = "O(N) in the length of the list";

const SPECS: &[Spec] = &[
    pushing::<LPUSH>("lpush", apply_push::<false, false>)
        .docs(Group::List, "1.0.0")
        .summary("Pushes elements onto the head of a list."),
    pushing::<RPUSH>("rpush", apply_push::<TAIL, false>)
        .docs(Group::List, "1.0.0")
        .summary("Pushes elements onto the tail of a list."),
    pushing::<LPUSHX>("lpushx", apply_push::<false, IF_THERE>)
        .event(Event::Named("lpush"))
        .docs(Group::List, "2.2.0")
        .summary("Pushes elements onto the head of an existing list."),
    pushing::<RPUSHX>("rpushx", apply_push::<TAIL, IF_THERE>)
        .event(Event::Named("rpush"))
        .docs(Group::List, "2.2.0")
        .summary("Pushes elements onto the tail of an existing list."),
    Spec::write(LPOP, "lpop", -2, resolve_lpop, apply_pop::<false>)
        .traits(Traits::POLLS)
        .flags(Flags::FAST)
        .keys(ONE_KEY, TAKES)
        .clock(Clock::Unused)
        .cost(Cost::of_pop)
        .docs(Group::List, "1.0.0")
        .summary("Pops elements from the head of a list.")
        .complexity("O(N) in the number of elements returned"),
    Spec::write(RPOP, "rpop", -2, resolve_rpop, apply_pop::<TAIL>)
        .traits(Traits::POLLS)
        .flags(Flags::FAST)
        .keys(ONE_KEY, TAKES)
        .clock(Clock::Unused)
        .cost(Cost::of_pop)
        .docs(Group::List, "1.0.0")
        .summary("Pops elements from the tail of a list.")
        .complexity("O(N) in the number of elements returned"),
    Spec::verbatim::<LSET>("lset", 4, apply_lset)
        .flags(Flags::DENYOOM)
        .keys(ONE_KEY, &["RW", "update"])
        .clock(Clock::Unused)
        .docs(Group::List, "1.0.0")
        .summary("Replaces the list element at an index.")
        .complexity("O(log N) in the length of the list"),
    Spec::write(LTRIM, "ltrim", 4, resolve_ltrim, apply_ltrim)
        .traits(Traits::POLLS)
        .keys(ONE_KEY, &["RW", "delete"])
        .clock(Clock::Unused)
        .docs(Group::List, "1.0.0")
        .summary("Trims a list to a range of indexes.")
        .complexity("O(log N) in the length of the list; memory is freed later"),
    Spec::write(LREM, "lrem", 4, resolve_lrem, apply_lrem)
        .traits(Traits::POLLS)
        .keys(ONE_KEY, &["RW", "delete"])
        .clock(Clock::Unused)
        .cost(|_| Cost::Search)
        .docs(Group::List, "1.0.0")
        .summary("Removes the list elements that equal a value.")
        .complexity(LINEAR),
    Spec::write(LINSERT, "linsert", 5, resolve_linsert, apply_linsert)
        .flags(Flags::DENYOOM)
        .keys(ONE_KEY, INSERTS)
        .clock(Clock::Unused)
        .cost(|_| Cost::Search)
        .docs(Group::List, "2.2.0")
        .summary("Inserts a list element before or after a pivot.")
        .complexity(LINEAR),
    Spec::read(LLEN, "llen", 2, llen)
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RO"])
        .clock(Clock::Unused)
        .docs(Group::List, "1.0.0")
        .summary("Counts the elements of a list."),
    Spec::read(LINDEX, "lindex", 3, lindex)
        .keys(ONE_KEY, READ_ACCESS)
        .clock(Clock::Unused)
        .cost(|_| Cost::Reply)
        .docs(Group::List, "1.0.0")
        .summary("Returns the list element at an index.")
        .complexity("O(log N) in the length of the list"),
    Spec::read(LRANGE, "lrange", 4, lrange)
        .keys(ONE_KEY, READ_ACCESS)
        .clock(Clock::Unused)
        .cost(|_| Cost::Reply)
        .docs(Group::List, "1.0.0")
        .summary("Returns the list elements in a range of indexes.")
        .complexity("O(N) in the length of the range"),
    Spec::read(LPOS, "lpos", -3, lpos)
        .keys(ONE_KEY, READ_ACCESS)
        .clock(Clock::Unused)
        .cost(|_| Cost::Search)
        .docs(Group::List, "6.0.6")
        .summary("Finds the indexes of a value in a list.")
        .complexity(LINEAR),
];

const fn pushing<const OPERATION: u16>(name: &'static str, apply: Apply) -> Spec {
    Spec::verbatim::<OPERATION>(name, -3, apply)
        .flags(GROWS)
        .keys(ONE_KEY, INSERTS)
        .clock(Clock::Unused)
        .complexity(PER_ELEMENT)
}

const READ_ACCESS: &[&str] = &["RO", "access"];
const TAKES: &[&str] = &["RW", "access", "delete"];

/// Resolves a list index, where a negative one counts from the end. Returns `None` if it is out of range.
fn index_of(index: i64, len: u64) -> Option<u64> {
    let position = if index < 0 {
        len.checked_add_signed(index)
    } else {
        Some(index.unsigned_abs())
    };
    position.filter(|position| *position < len)
}

/// Resolves an inclusive index range, where negative indexes count from the end.
pub(super) fn indexes_of(start: i64, end: i64, len: u64) -> Range<u64> {
    let from_end = |index: i64| {
        if index < 0 {
            (len as i64).saturating_add(index)
        } else {
            index
        }
    };
    let start = from_end(start).max(0).unsigned_abs();
    let end = from_end(end)
        .saturating_add(1)
        .max(0)
        .unsigned_abs()
        .min(len);
    if start < end { start..end } else { 0..0 }
}

fn apply_push<const IS_TAIL: bool, const IF_THERE: bool>(
    keyspace: &mut KeyAccess,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) {
    let Some((at, len)) = settle(keyspace, args.get(0), Kind::List, replies) else {
        return;
    };
    if IF_THERE && len == 0 {
        return replies.integer(0);
    }
    let elements = args.iter().skip(1);
    let added = elements.len() as u64;
    keyspace.edit_collection(at, Kind::List, |list| {
        if IS_TAIL {
            list.insert(len, elements);
        } else {
            list.insert(0, elements.rev());
        }
    });
    replies.integer((len + added) as i64);
}

fn resolve_lpop(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    check_pop(args, "lpop")?;
    as_it_is::<LPOP>(args, out)
}

fn resolve_rpop(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    check_pop(args, "rpop")?;
    as_it_is::<RPOP>(args, out)
}

fn check_pop(args: Args<'_>, name: &str) -> Result<(), Refusal> {
    match args.len() {
        2 => Ok(()),
        3 => amount(args.get(2)).map(drop),
        _ => Err(wrong_arity(name)),
    }
}

fn apply_pop<const IS_TAIL: bool>(
    keyspace: &mut KeyAccess,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) {
    let count = args.iter().nth(1).and_then(|count| amount(count).ok());
    let Some((_, len)) = settle(keyspace, args.get(0), Kind::List, replies) else {
        return;
    };
    match count {
        None if len == 0 => replies.null(),
        Some(_) if len == 0 => replies.null_array(),
        _ => pop::<IS_TAIL>(keyspace, args.get(0), count, replies),
    }
}

/// Pops from one end of an existing list, and replies one element or, with a count, an array.
pub(crate) fn pop<const IS_TAIL: bool>(
    keyspace: &mut KeyAccess,
    key: &[u8],
    count: Option<u64>,
    replies: &mut Replies<'_>,
) {
    let Some(list) = look_up(keyspace, key, Kind::List, replies) else {
        return;
    };
    let taken = count.unwrap_or(1).min(list.len());
    let from = if IS_TAIL { list.len() - taken } else { 0 };
    keyspace.meter().on_elements(taken);
    if count.is_some() {
        replies.array(taken as usize);
    }
    let (elements, tell) = (values(list, from..from + taken), |value: Word<'_>| {
        replies.bulk(&value.bytes());
    });
    match IS_TAIL && taken > 1 {
        true => Vec::from_iter(elements).into_iter().rev().for_each(tell),
        false => elements.for_each(tell),
    }
    let at = keyspace.locate(key);
    keyspace.edit_collection(at, Kind::List, |list| list.splice(from, taken, &[]));
}

/// Charges for comparing `elements` list elements with a value. Only elements of the same length are read.
fn count_search(keyspace: &KeyAccess, list: CollectionRef<'_>, elements: u64, value: &[u8]) {
    let bytes = elements.saturating_mul(value.len() as u64);
    keyspace.meter().on_elements(elements);
    keyspace
        .meter()
        .on_bytes(bytes.min(list.row().bytes()) as usize);
}

fn values<'a>(list: CollectionRef<'a>, indexes: Range<u64>) -> impl Iterator<Item = Word<'a>> {
    let elements = list.row().range(indexes.start, indexes.end);
    elements.map(|element| element.value)
}

/// Lazily yields those of `indexes` at which the list holds `wanted`, forwards or backwards.
fn indexes_with<'a>(
    list: CollectionRef<'a>,
    indexes: Range<u64>,
    wanted: &'a [u8],
    is_from_end: bool,
) -> Box<dyn Iterator<Item = u64> + 'a> {
    let wanted = Word::of(wanted);
    let within = move |indexes: Range<u64>| {
        let found = values(list, indexes.clone()).zip(indexes);
        found.filter_map(move |(value, index)| (value == wanted).then_some(index))
    };
    if !is_from_end {
        return Box::new(within(indexes));
    }
    // Elements can only be read forwards, so go backwards in chunks.
    let ends = (indexes.start + 1..=indexes.end).rev();
    Box::new(ends.step_by(PIECE_ELEMENTS_MAX).flat_map(move |end| {
        let start = end.saturating_sub(PIECE_ELEMENTS_MAX as u64);
        let found: Vec<u64> = within(start.max(indexes.start)..end).collect();
        found.into_iter().rev()
    }))
}

fn apply_lset(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let Some((at, len)) = settle(keyspace, args.get(0), Kind::List, replies) else {
        return;
    };
    if len == 0 {
        return NO_SUCH_KEY.reply(replies);
    }
    // Parsed late: Redis checks the index only if the list exists.
    let position = integer(args.get(1)).and_then(|index| index_of(index, len).ok_or(NO_SUCH_INDEX));
    match position {
        Ok(position) => {
            keyspace.edit_collection(at, Kind::List, |list| {
                list.replace(position, args.get(2));
            });
            replies.ok();
        }
        Err(refusal) => refusal.reply(replies),
    }
}

fn resolve_ltrim(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    integer(args.get(2))?;
    integer(args.get(3))?;
    as_it_is::<LTRIM>(args, out)
}

fn apply_ltrim(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let Some((at, len)) = settle(keyspace, args.get(0), Kind::List, replies) else {
        return;
    };
    let (Some(start), Some(end)) = (parse_integer(args.get(1)), parse_integer(args.get(2))) else {
        panic!("checked before it was logged");
    };
    if len > 0 {
        let kept = indexes_of(start, end, len);
        keyspace.edit_collection(at, Kind::List, |list| {
            // Mark the key as modified, so that WATCH sees a change even if nothing is trimmed.
            list.touch();
            list.splice(kept.end, len - kept.end, &[]);
            list.splice(0, kept.start, &[]);
        });
    }
    replies.ok();
}

fn resolve_lrem(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    signed(args.get(2))?;
    as_it_is::<LREM>(args, out)
}

/// Applies LREM. A positive count removes from the head, a negative one from the tail, and zero removes all.
fn apply_lrem(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let Some((at, len)) = settle(keyspace, args.get(0), Kind::List, replies) else {
        return;
    };
    let Some(list) = look_up(keyspace, args.get(0), Kind::List, replies) else {
        return;
    };
    let count = parse_integer(args.get(1)).unwrap_or(0);
    count_search(keyspace, list, len, args.get(2));
    let equal = indexes_with(list, 0..len, args.get(2), count < 0);
    let mut equal: Vec<u64> = equal.take(as_most(count.unsigned_abs())).collect();
    if count >= 0 {
        equal.reverse();
    }
    if !equal.is_empty() {
        // Remove from the back, so that the other indexes stay valid.
        keyspace.edit_collection(at, Kind::List, |list| {
            list.take_indexes(equal.iter().copied());
        });
    }
    replies.integer(equal.len() as i64);
}

fn resolve_linsert(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let is_side = |arg: &[u8]| args.get(2).eq_ignore_ascii_case(arg);
    if !is_side(b"before") && !is_side(b"after") {
        return Err(SYNTAX);
    }
    as_it_is::<LINSERT>(args, out)
}

fn apply_linsert(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let Some((at, len)) = settle(keyspace, args.get(0), Kind::List, replies) else {
        return;
    };
    if len == 0 {
        return replies.integer(0);
    }
    let Some(list) = look_up(keyspace, args.get(0), Kind::List, replies) else {
        return;
    };
    count_search(keyspace, list, len, args.get(2));
    let Some(pivot) = indexes_with(list, 0..len, args.get(2), false).next() else {
        return replies.integer(-1);
    };
    let is_behind = args.get(1).eq_ignore_ascii_case(b"after");
    let index = pivot + u64::from(is_behind);
    keyspace.edit_collection(at, Kind::List, |list| list.insert(index, [args.get(3)]));
    replies.integer(len as i64 + 1);
}

fn llen(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    if let Some(list) = look_up(keyspace, args.get(1), Kind::List, replies) {
        replies.integer(list.len() as i64);
    }
}

fn lindex(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let Some(list) = look_up(keyspace, args.get(1), Kind::List, replies) else {
        return;
    };
    if list.is_empty() {
        return replies.null();
    }
    match integer(args.get(2)) {
        Err(refusal) => refusal.reply(replies),
        Ok(index) => {
            let element = index_of(index, list.len()).and_then(|position| list.row().get(position));
            replies.bulk_or_null(element.map(|element| element.value.bytes()).as_deref());
        }
    }
}

fn lrange(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let (start, end) = match (integer(args.get(2)), integer(args.get(3))) {
        (Ok(start), Ok(end)) => (start, end),
        (Err(refusal), _) | (_, Err(refusal)) => return refusal.reply(replies),
    };
    if let Some(list) = look_up(keyspace, args.get(1), Kind::List, replies) {
        let indexes = indexes_of(start, end, list.len());
        keyspace.meter().on_elements(indexes.end - indexes.start);
        replies.array((indexes.end - indexes.start) as usize);
        values(list, indexes).for_each(|value| replies.bulk(&value.bytes()));
    }
}

struct Wanted {
    /// RANK: the first match to return, counting from 1; from the end if negative.
    rank: i64,
    /// COUNT: the number of matches, zero for all; `None` for a single match outside an array.
    count: Option<u64>,
    /// MAXLEN: the number of elements to compare; zero for all.
    most: u64,
}

impl Wanted {
    fn parse(args: Args<'_>) -> Result<Self, Refusal> {
        let mut wanted = Self {
            rank: 1,
            count: None,
            most: 0,
        };
        let mut rest = args.cursor_from(3);
        while let Some(option) = rest.keyword() {
            match &*option {
                b"rank" => match signed(rest.value()?)? {
                    0 => return Err(RANK_ZERO),
                    rank => wanted.rank = rank,
                },
                b"count" => wanted.count = Some(at_least(rest.value()?, 0, COUNT_NEGATIVE)?),
                b"maxlen" => wanted.most = at_least(rest.value()?, 0, MAXLEN_NEGATIVE)?,
                _ => return Err(SYNTAX),
            }
        }
        Ok(wanted)
    }
}

fn lpos(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let wanted = match Wanted::parse(args) {
        Ok(wanted) => wanted,
        Err(refusal) => return refusal.reply(replies),
    };
    let Some(list) = look_up(keyspace, args.get(1), Kind::List, replies) else {
        return;
    };
    let (len, most) = (list.len(), as_most(wanted.most) as u64);
    let examined = if wanted.rank > 0 {
        0..len.min(most)
    } else {
        len.saturating_sub(most)..len
    };
    count_search(keyspace, list, examined.end - examined.start, args.get(2));
    let matches = indexes_with(list, examined, args.get(2), wanted.rank < 0);
    let passed = usize::try_from(wanted.rank.unsigned_abs() - 1).unwrap_or(usize::MAX);
    let mut found = matches.skip(passed);
    match wanted.count {
        None => match found.next() {
            Some(index) => replies.integer(index as i64),
            None => replies.null(),
        },
        Some(count) => {
            let found: Vec<u64> = found.take(as_most(count)).collect();
            replies.array(found.len());
            found
                .iter()
                .for_each(|index| replies.integer(*index as i64));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_from_either_end() {
        for (start, end, expected) in [
            (0, -1, 0..5),
            (1, 2, 1..3),
            (-2, -1, 3..5),
            (-100, 1, 0..2),
            (3, 100, 3..5),
            (3, 2, 0..0),
            (5, 9, 0..0),
            (0, -6, 0..0),
            (i64::MIN, i64::MAX, 0..5),
            (i64::MAX, i64::MIN, 0..0),
        ] {
            assert_eq!(indexes_of(start, end, 5), expected, "{start} to {end}");
        }
        assert_eq!(index_of(-5, 5), Some(0));
        assert_eq!(index_of(-6, 5), None);
        assert_eq!(index_of(5, 5), None);
        assert_eq!(indexes_of(0, -1, 0), 0..0);
    }
}

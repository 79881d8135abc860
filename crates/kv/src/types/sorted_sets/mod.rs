//! Sorted sets: members in the order of their scores, and of their bytes where scores are equal.

use kvorum_base::name::key_of;
use kvorum_keyspace::KeyAccess;
use kvorum_keyspace::collection::{CollectionRef, Element, Kind, Rank, score};
use kvorum_resp::{Args, Keyword, Replies};

use crate::encode::{Encoder, as_it_is, number};
use crate::refusal::{NOT_A_FLOAT, Refusal, SYNTAX, fixed, wrong_arity};
use crate::spec::{
    Apply, COUNTED_KEYS, Clock, Cost, Event, Flags, Group, ONE_KEY, Spec, Split, Traits,
};
use crate::types::collections::{
    TOO_MUCH_REMOVED, amount, look_up, may_take_out, pops_from, reply_random, resolve_counted_pop,
    scan, settle, take_out,
};
use crate::types::lists::taken_of;

pub(super) use description::TYPE;

mod blocking;
mod changes;
mod combining;
mod description;
mod lex;
mod ranges;

pub(super) const ZADD: u16 = 173;
const ZREM: u16 = 175;
const ZPOPMIN: u16 = 179;
const ZPOPMAX: u16 = 180;
const ZMPOP: u16 = 181;
const ZCARD: u16 = 186;
const ZSCORE: u16 = 187;
const ZMSCORE: u16 = 188;
const ZRANK: u16 = 189;
const ZREVRANK: u16 = 190;
const ZRANDMEMBER: u16 = 203;
const ZSCAN: u16 = 204;

const NX_AND_XX: Refusal = fixed("ERR XX and NX options at the same time are not compatible");
const GT_LT_NX: Refusal =
    fixed("ERR GT, LT, and/or NX options at the same time are not compatible");
const ONE_INCREMENT: Refusal = fixed("ERR INCR option supports a single increment-element pair");
const NOT_A_NUMBER: Refusal = fixed("ERR resulting score is not a number (NaN)");

/// The flag value that selects the highest scores first.
const MAX: bool = true;

const READ_ACCESS: &[&str] = &["RO", "access"];
const TAKES: &[&str] = &["RW", "access", "delete"];
const GROWS: Flags = Flags::DENYOOM.with(Flags::FAST);
const RANDOM: &[&str] = &["nondeterministic_output"];
const PER_MEMBER: &str = "O(N log M) for N members that are named, of M";
const LOGARITHMIC: &str = "O(log N) in the number of members";

const SPECS: &[Spec] = &[
    Spec::write(ZADD, "zadd", -4, resolve_zadd, apply_zadd)
        .flags(GROWS)
        .keys(ONE_KEY, &["RW", "update"])
        .clock(Clock::Unused)
        .event(Event::Chosen(zadd_event))
        .docs(Group::SortedSet, "1.2.0")
        .summary("Adds members to a sorted set, or updates their scores.")
        .complexity(PER_MEMBER),
    Spec::write(0, "zincrby", 4, resolve_zincrby, apply_zadd)
        .flags(GROWS)
        .keys(ONE_KEY, &["RW", "access", "update"])
        .docs(Group::SortedSet, "1.2.0")
        .summary("Adds to the score of a member.")
        .complexity(LOGARITHMIC),
    Spec::verbatim::<ZREM>("zrem", -3, apply_zrem)
        .traits(Traits::POLLS)
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RW", "delete"])
        .clock(Clock::Unused)
        .docs(Group::SortedSet, "1.2.0")
        .summary("Removes members from a sorted set.")
        .complexity(PER_MEMBER),
    popping::<ZPOPMIN>("zpopmin", apply_pop::<false>)
        .summary("Pops the members with the lowest scores."),
    popping::<ZPOPMAX>("zpopmax", apply_pop::<MAX>)
        .summary("Pops the members with the highest scores."),
    Spec::write(ZMPOP, "zmpop", -4, resolve_zmpop, apply_zmpop)
        .traits(Traits::POLLS)
        .flags(Flags::MOVABLEKEYS)
        .keys(COUNTED_KEYS, TAKES)
        .clock(Clock::Unused)
        .split(Split::FirstFound)
        .event(Event::Chosen(zmpop_event))
        .docs(Group::SortedSet, "7.0.0")
        .summary("Pops members from one end of the first non-empty sorted set.")
        .complexity("O(K) + O(N log M) for K keys and N of M members"),
    Spec::read(ZCARD, "zcard", 2, zcard)
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RO"])
        .clock(Clock::Unused)
        .docs(Group::SortedSet, "1.2.0")
        .summary("Counts the members of a sorted set."),
    Spec::read(ZSCORE, "zscore", 3, zscore)
        .flags(Flags::FAST)
        .keys(ONE_KEY, READ_ACCESS)
        .clock(Clock::Unused)
        .docs(Group::SortedSet, "1.2.0")
        .summary("Returns a member's score.")
        .complexity(LOGARITHMIC),
    Spec::read(ZMSCORE, "zmscore", -3, zmscore)
        .flags(Flags::FAST)
        .keys(ONE_KEY, READ_ACCESS)
        .clock(Clock::Unused)
        .docs(Group::SortedSet, "6.2.0")
        .summary("Returns the scores of the given members.")
        .complexity(PER_MEMBER),
    Spec::read(ZRANK, "zrank", -3, rank::<false>)
        .flags(Flags::FAST)
        .keys(ONE_KEY, READ_ACCESS)
        .clock(Clock::Unused)
        .docs(Group::SortedSet, "2.0.0")
        .summary("Returns a member's rank, from the lowest score.")
        .complexity(LOGARITHMIC),
    Spec::read(ZREVRANK, "zrevrank", -3, rank::<MAX>)
        .flags(Flags::FAST)
        .keys(ONE_KEY, READ_ACCESS)
        .clock(Clock::Unused)
        .docs(Group::SortedSet, "2.0.0")
        .summary("Returns a member's rank, from the highest score.")
        .complexity(LOGARITHMIC),
    Spec::read(ZRANDMEMBER, "zrandmember", -2, zrandmember)
        .keys(ONE_KEY, READ_ACCESS)
        .tips(RANDOM)
        .clock(Clock::Unused)
        .cost(Cost::of_draw)
        .docs(Group::SortedSet, "6.2.0")
        .summary("Picks random members of a sorted set.")
        .complexity("O(N log M) for N of M members"),
    Spec::read(ZSCAN, "zscan", -3, zscan)
        .keys(ONE_KEY, READ_ACCESS)
        .tips(RANDOM)
        .clock(Clock::Unused)
        .cost(|_| Cost::Reply)
        .docs(Group::SortedSet, "2.8.0")
        .summary("Scans the members of a sorted set with a cursor.")
        .complexity("O(COUNT) for a call"),
];

const fn popping<const OPERATION: u16>(name: &'static str, apply: Apply) -> Spec {
    Spec::write(OPERATION, name, -2, resolve_counted_pop::<OPERATION>, apply)
        .traits(Traits::POLLS)
        .flags(Flags::FAST)
        .keys(ONE_KEY, TAKES)
        .clock(Clock::Unused)
        .cost(Cost::of_pop)
        .docs(Group::SortedSet, "5.0.0")
        .complexity("O(N log M) for N of M members")
}

/// The option flags of ZADD.
pub(crate) mod how {
    /// Only add new members.
    pub(crate) const NX: u8 = 1;
    /// Only update existing members.
    pub(crate) const XX: u8 = 2;
    /// Only update to a higher score.
    pub(crate) const GT: u8 = 4;
    /// Only update to a lower score.
    pub(crate) const LT: u8 = 8;
    /// Count changed members, not only new ones.
    pub(crate) const CH: u8 = 16;
    /// Add to the score, and reply the result.
    pub(crate) const INCR: u8 = 32;
}

const OPTIONS: [(&str, u8); 6] = [
    ("nx", how::NX),
    ("xx", how::XX),
    ("gt", how::GT),
    ("lt", how::LT),
    ("ch", how::CH),
    ("incr", how::INCR),
];

/// Parses a score: finite, or an infinity by name. Hexadecimal notation is refused.
pub(super) fn parse_score(text: &[u8]) -> Option<f64> {
    let text = std::str::from_utf8(text).ok()?;
    let score: f64 = text.parse().ok()?;
    if score.is_normal() {
        return Some(score);
    }
    let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
    let is_named = text.contains(['n', 'N']);
    let is_lost = score == 0.0 && mantissa.contains(|digit| matches!(digit, '1'..='9'));
    let is_finite = score.is_finite() && !is_lost;
    (is_finite || (is_named && !score.is_nan())).then_some(score)
}

fn resolve_zadd(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    encode_zadd(args, 0, out)
}

fn resolve_zincrby(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    encode_zadd(args, how::INCR, out)
}

/// Parses ZADD, and encodes it for the log in the form that [`apply_zadd`] reads.
fn encode_zadd(args: Args<'_>, mut flags: u8, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let mut rest = args.cursor_from(2);
    while let Some((_, flag)) = OPTIONS.iter().find(|(name, _)| rest.accept(name)) {
        flags |= flag;
    }
    let has = |flag: u8| flags & flag != 0;
    let pairs = rest.rest();
    if pairs.is_empty() || pairs.len() % 2 == 1 {
        return Err(SYNTAX);
    }
    if has(how::NX) && has(how::XX) {
        return Err(NX_AND_XX);
    }
    if (flags & (how::GT | how::LT | how::NX)).count_ones() > 1 {
        return Err(GT_LT_NX);
    }
    if has(how::INCR) && pairs.len() > 2 {
        return Err(ONE_INCREMENT);
    }
    out.begin(ZADD, 2 + pairs.len())
        .argument(args.get(1))
        .argument(&[flags]);
    for at in (0..pairs.len()).step_by(2) {
        let score = parse_score(pairs.get(at)).ok_or(NOT_A_FLOAT)?;
        out.argument(&score.to_bits().to_le_bytes())
            .argument(pairs.get(at + 1));
    }
    Ok(())
}

#[derive(Default)]
struct Done {
    added: i64,
    updated: i64,
    /// The member's score after the command, for ZADD INCR; `None` if an option prevented the update.
    score: Option<f64>,
    is_not_a_number: bool,
}

/// Applies ZADD. The logged arguments are the key, the flags, then alternating scores and members.
pub(super) fn apply_zadd(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let flags = args.get(1)[0];
    let has = |flag: u8| flags & flag != 0;
    let Some((at, _)) = settle(keyspace, args.get(0), Kind::SortedSet, replies) else {
        return;
    };
    let mut done = Done::default();
    keyspace.edit_collection(at, Kind::SortedSet, |set| {
        for at in (2..args.len()).step_by(2) {
            let (given, member) = (f64::from_bits(number(args.get(at))), args.get(at + 1));
            let old = set.score_of(member);
            if has(if old.is_some() { how::NX } else { how::XX }) {
                continue;
            }
            let new = match old {
                Some(old) if has(how::INCR) => old + given,
                // Adding 0.0 turns -0.0 into 0.0.
                _ => given + 0.0,
            };
            if new.is_nan() {
                done.is_not_a_number = true;
                return;
            }
            let is_kept = |old| (has(how::GT) && new <= old) || (has(how::LT) && new >= old);
            if old.is_some_and(is_kept) {
                continue;
            }
            done.score = Some(new);
            if old != Some(new) {
                set.set_score(member, old, new);
                done.added += i64::from(old.is_none());
                done.updated += i64::from(old.is_some());
            }
        }
    });
    if done.is_not_a_number {
        NOT_A_NUMBER.reply(replies);
    } else if !has(how::INCR) {
        replies.integer(done.added + if has(how::CH) { done.updated } else { 0 });
    } else {
        reply_score(done.score, replies);
    }
}

fn reply_score(score: Option<f64>, replies: &mut Replies<'_>) {
    match score {
        Some(score) => replies.double(score),
        None => replies.null(),
    }
}

fn apply_zrem(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    take_out(keyspace, args, Kind::SortedSet, replies);
}

fn apply_pop<const IS_MAX: bool>(
    keyspace: &mut KeyAccess,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) {
    let count = args.iter().nth(1).and_then(|count| amount(count).ok());
    if settle(keyspace, args.get(0), Kind::SortedSet, replies).is_none() {
        return;
    }
    let Some(popped) = pop(keyspace, args.get(0), IS_MAX, count.unwrap_or(1), replies) else {
        return;
    };
    if count.is_some() {
        reply_pairs(&popped, replies);
    } else {
        // A single member is a flat array in both RESP2 and RESP3.
        replies.array(popped.len() * 2);
        for (member, score) in popped {
            replies.bulk(&member);
            replies.double(score);
        }
    }
}

/// Replies members with their scores; in RESP3 each pair is an array.
fn reply_pairs<M: AsRef<[u8]>>(pairs: &[(M, f64)], replies: &mut Replies<'_>) {
    replies.pairs(pairs.len());
    for (member, score) in pairs {
        replies.pair();
        replies.bulk(member.as_ref());
        replies.double(*score);
    }
}

fn pop(
    keyspace: &mut KeyAccess,
    key: &[u8],
    is_max: bool,
    count: u64,
    replies: &mut Replies<'_>,
) -> Option<Vec<(Vec<u8>, f64)>> {
    let set = look_up(keyspace, key, Kind::SortedSet, replies)?;
    let taken = count.min(set.len());
    if !may_take_out(keyspace, taken, set.len()) {
        TOO_MUCH_REMOVED.reply(replies);
        return None;
    }
    let from = if is_max { set.len() - taken } else { 0 };
    keyspace.meter().on_elements(taken);
    let elements = set.row().range(from, from + taken);
    let mut popped: Vec<_> = elements
        .map(|element| (element.member().to_vec(), score::score_of(&element)))
        .collect();
    if is_max {
        popped.reverse();
    }
    if taken > 0 {
        let at = keyspace.locate(key);
        keyspace.edit_collection(at, Kind::SortedSet, |set| set.splice(from, taken, &[]));
    }
    Some(popped)
}

fn is_max(arg: &[u8]) -> Result<bool, Refusal> {
    match &*Keyword::of(arg) {
        b"max" => Ok(MAX),
        b"min" => Ok(!MAX),
        _ => Err(SYNTAX),
    }
}

fn resolve_zmpop(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    taken_of(args.skip(1), is_max)?;
    as_it_is::<ZMPOP>(args, out)
}

fn apply_zmpop(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let (keys, arg, count) = taken_of(args, is_max).expect("checked before it was logged");
    for key in keys.iter() {
        let Some((_, len)) = settle(keyspace, key, Kind::SortedSet, replies) else {
            return;
        };
        if len == 0 {
            continue;
        }
        let is_max = is_max(arg) == Ok(MAX);
        let Some(popped) = pop(keyspace, key, is_max, count, replies) else {
            return;
        };
        replies.array(2);
        replies.bulk(key_of(key));
        replies.array(popped.len());
        for (member, score) in popped {
            replies.array(2);
            replies.bulk(&member);
            replies.double(score);
        }
        return;
    }
    replies.null_array();
}

fn zcard(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    if let Some(set) = look_up(keyspace, args.get(1), Kind::SortedSet, replies) {
        replies.integer(set.len() as i64);
    }
}

fn zscore(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    if let Some(set) = look_up(keyspace, args.get(1), Kind::SortedSet, replies) {
        reply_score(set.score_of(keyspace.locator(), args.get(2)), replies);
    }
}

fn zmscore(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    if let Some(set) = look_up(keyspace, args.get(1), Kind::SortedSet, replies) {
        replies.array(args.len() - 2);
        for member in args.iter().skip(2) {
            reply_score(set.score_of(keyspace.locator(), member), replies);
        }
    }
}

/// Returns a member's rank in ascending order, and its score.
fn index_of(keyspace: &KeyAccess, set: CollectionRef<'_>, member: &[u8]) -> Option<(u64, f64)> {
    let score = set.score_of(keyspace.locator(), member)?;
    let rank = Rank::Score(score::rank(score));
    let index = set.row().search(rank, member).ok()?;
    Some((index, score))
}

fn rank<const IS_MAX: bool>(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let with_score = match args.len() {
        3 => false,
        4 if args.get(3).eq_ignore_ascii_case(b"withscore") => true,
        4 => return SYNTAX.reply(replies),
        _ => return wrong_arity(if IS_MAX { "zrevrank" } else { "zrank" }).reply(replies),
    };
    let Some(set) = look_up(keyspace, args.get(1), Kind::SortedSet, replies) else {
        return;
    };
    match index_of(keyspace, set, args.get(2)) {
        None if with_score => replies.null_array(),
        None => replies.null(),
        Some((index, score)) => {
            let index = if IS_MAX { set.len() - 1 - index } else { index };
            if with_score {
                replies.array(2);
            }
            replies.integer(index as i64);
            if with_score {
                replies.double(score);
            }
        }
    }
}

fn reply_elements(elements: &[Element<'_>], with_scores: bool, replies: &mut Replies<'_>) {
    if with_scores {
        replies.pairs(elements.len());
    } else {
        replies.array(elements.len());
    }
    for element in elements {
        if with_scores {
            replies.pair();
        }
        replies.bulk(&element.member());
        if with_scores {
            replies.double(score::score_of(element));
        }
    }
}

fn zrandmember(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    reply_random(keyspace, args, Kind::SortedSet, replies);
}

fn zscan(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    scan(keyspace, args, Kind::SortedSet, replies);
}

fn zadd_event(args: Args<'_>, _: usize) -> &'static str {
    let is_increment = args.get(1)[0] & how::INCR != 0;
    if is_increment { "zincr" } else { "zadd" }
}

fn zmpop_event(args: Args<'_>, _: usize) -> &'static str {
    ["zpopmin", "zpopmax"][usize::from(pops_from(args, b"max"))]
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_a_score() {
        for (text, score) in [
            ("1", 1.0),
            ("+1.5e3", 1500.0),
            (".5", 0.5),
            ("5.", 5.0),
            ("inf", f64::INFINITY),
            ("-Infinity", f64::NEG_INFINITY),
            ("0e999", 0.0),
            ("5e-324", 5e-324),
        ] {
            assert_eq!(parse_score(text.as_bytes()), Some(score), "{text}");
        }
        for text in [
            "", " 1", "1 ", "nan", "-nan", "1e400", "-1e400", "1e-400", "x", "1x", ".",
        ] {
            assert_eq!(parse_score(text.as_bytes()), None, "{text}");
        }
    }
}

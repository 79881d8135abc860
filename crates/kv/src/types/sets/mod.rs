//! Sets. A small union, intersection or difference has its members in the same order as in Redis.

mod changes;
mod description;

use std::collections::BTreeSet;

use kvorum_keyspace::collection::encoding::Records;
use kvorum_keyspace::collection::order::arranged;
use kvorum_keyspace::collection::{CollectionRef, Finder, Kind, WordBytes, put};
use kvorum_keyspace::{KeyAccess, Rule};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies};

use crate::limits::LISTED_MEMBERS_MAX;
use crate::refusal::{Refusal, STOPPED, SYNTAX, fixed};
use crate::spec::{
    ALL_KEYS, Apply, COUNTED_KEYS, Clock, Cost, Event, Flags, Group, ONE_KEY, Read, Spec, Split,
    TWO_KEYS, Traits,
};
use crate::types::collections::{
    Combination, TOO_MUCH_REMOVED, amount, as_most, at_least, buffer_to_store, check_work,
    distinct, find_member, is_looked_up, look_up, may_take_out, reply_random, resolve_counted_pop,
    scan, settle, take_out,
};
use crate::types::lists::NUMKEYS;

pub(super) use description::TYPE;

const SADD: u16 = 145;
const SREM: u16 = 146;
const SPOP: u16 = 147;
const SMOVE: u16 = 148;
const SINTERSTORE: u16 = 149;
const SUNIONSTORE: u16 = 150;
const SDIFFSTORE: u16 = 151;
const SISMEMBER: u16 = 152;
const SMISMEMBER: u16 = 153;
const SMEMBERS: u16 = 154;
const SCARD: u16 = 155;
const SRANDMEMBER: u16 = 156;
const SINTER: u16 = 157;
const SUNION: u16 = 158;
const SDIFF: u16 = 159;
const SINTERCARD: u16 = 171;
const SSCAN: u16 = 172;

const INTERSECTION: u8 = 0;
const UNION: u8 = 1;
const DIFFERENCE: u8 = 2;

pub(super) const LIMIT_NEGATIVE: Refusal = fixed("ERR LIMIT can't be negative");
const TOO_MANY_KEYS: Refusal = fixed("ERR Number of keys can't be greater than number of args");

const READ_ACCESS: &[&str] = &["RO", "access"];
const TARGET: &[&str] = &["OW", "update"];
const ANY_ORDER: &[&str] = &["nondeterministic_output_order"];
const RANDOM: &[&str] = &["nondeterministic_output"];
const PER_MEMBER: &str = "O(N) in the number of members that are named";
const ALL_MEMBERS: &str = "O(N) in the number of members of all sets";

const SPECS: &[Spec] = &[
    Spec::verbatim::<SADD>("sadd", -3, apply_sadd)
        .flags(Flags::DENYOOM.with(Flags::FAST))
        .keys(ONE_KEY, &["RW", "insert"])
        .clock(Clock::Unused)
        .docs(Group::Set, "1.0.0")
        .summary("Adds members to a set.")
        .complexity(PER_MEMBER),
    Spec::verbatim::<SREM>("srem", -3, apply_srem)
        .traits(Traits::POLLS)
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RW", "delete"])
        .clock(Clock::Unused)
        .docs(Group::Set, "1.0.0")
        .summary("Removes members from a set.")
        .complexity(PER_MEMBER),
    Spec::write(SPOP, "spop", -2, resolve_counted_pop::<SPOP>, apply_spop)
        .traits(Traits::POLLS)
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RW", "access", "delete"])
        .tips(RANDOM)
        .clock(Clock::Unused)
        .cost(Cost::of_pop)
        .docs(Group::Set, "1.0.0")
        .summary("Pops random members from a set.")
        .complexity("O(N) in the number of members returned"),
    Spec::verbatim::<SMOVE>("smove", 4, apply_smove)
        .traits(Traits::POLLS)
        .flags(Flags::FAST)
        .keys(TWO_KEYS, &["RW", "insert"])
        .first_key(&["RW", "access", "delete"])
        .clock(Clock::Unused)
        .split(Split::SetMove)
        .event(Event::Chosen(|_, key| ["srem", "sadd"][key]))
        .docs(Group::Set, "1.0.0")
        .summary("Transfers a member between two sets."),
    store::<SINTERSTORE>("sinterstore", apply_store::<INTERSECTION>)
        .first_key(&["RW", "update"])
        .summary("Stores the intersection of sets."),
    store::<SUNIONSTORE>("sunionstore", apply_store::<UNION>).summary("Stores the union of sets."),
    store::<SDIFFSTORE>("sdiffstore", apply_store::<DIFFERENCE>)
        .summary("Stores the first set minus the others."),
    Spec::read(SISMEMBER, "sismember", 3, sismember)
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RO"])
        .clock(Clock::Unused)
        .docs(Group::Set, "1.0.0")
        .summary("Checks whether a set has a member."),
    Spec::read(SMISMEMBER, "smismember", -3, smismember)
        .flags(Flags::FAST)
        .keys(ONE_KEY, READ_ACCESS)
        .clock(Clock::Unused)
        .docs(Group::Set, "6.2.0")
        .summary("Checks which of the given members a set has.")
        .complexity(PER_MEMBER),
    Spec::read(SCARD, "scard", 2, scard)
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RO"])
        .clock(Clock::Unused)
        .docs(Group::Set, "1.0.0")
        .summary("Counts the members of a set."),
    combine(SMEMBERS, "smembers", 2, write_reply::<UNION>)
        .keys(ONE_KEY, READ_ACCESS)
        .cost(|_| Cost::Reply)
        .summary("Lists all members of a set.")
        .complexity("O(N) in the number of members"),
    combine(SINTER, "sinter", -2, write_reply::<INTERSECTION>)
        .summary("Computes the intersection of sets."),
    combine(SUNION, "sunion", -2, write_reply::<UNION>).summary("Computes the union of sets."),
    combine(SDIFF, "sdiff", -2, write_reply::<DIFFERENCE>)
        .summary("Computes the first set minus the others."),
    Spec::read(SINTERCARD, "sintercard", -3, sintercard)
        .flags(Flags::MOVABLEKEYS)
        .keys(COUNTED_KEYS, READ_ACCESS)
        .clock(Clock::Unused)
        .docs(Group::Set, "7.0.0")
        .summary("Counts the members that several sets have in common.")
        .complexity(ALL_MEMBERS),
    Spec::read(SRANDMEMBER, "srandmember", -2, srandmember)
        .keys(ONE_KEY, READ_ACCESS)
        .tips(RANDOM)
        .clock(Clock::Unused)
        .cost(Cost::of_draw)
        .docs(Group::Set, "1.0.0")
        .summary("Picks random members of a set.")
        .complexity("O(N log M) for N of M members"),
    Spec::read(SSCAN, "sscan", -3, sscan)
        .keys(ONE_KEY, READ_ACCESS)
        .tips(RANDOM)
        .clock(Clock::Unused)
        .cost(|_| Cost::Reply)
        .docs(Group::Set, "2.8.0")
        .summary("Scans the members of a set with a cursor.")
        .complexity("O(COUNT) for a call"),
];

/// Builds the spec of a command that returns a union, intersection or difference.
const fn combine(operation: u16, name: &'static str, arity: i32, run: Read) -> Spec {
    Spec::read(operation, name, arity, run)
        .keys(ALL_KEYS, READ_ACCESS)
        .tips(ANY_ORDER)
        .clock(Clock::Unused)
        .docs(Group::Set, "1.0.0")
        .complexity(ALL_MEMBERS)
}

/// Builds the spec of a command that stores a union, intersection or difference in its first key.
const fn store<const OPERATION: u16>(name: &'static str, apply: Apply) -> Spec {
    Spec::verbatim::<OPERATION>(name, -3, apply)
        .flags(Flags::DENYOOM)
        .keys(ALL_KEYS, READ_ACCESS)
        .first_key(TARGET)
        .clock(Clock::Unused)
        .traits(Traits::ONLY_DEL_EVENT)
        .docs(Group::Set, "1.0.0")
        .complexity(ALL_MEMBERS)
}

fn apply_sadd(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    if let Some((at, _)) = settle(keyspace, args.get(0), Kind::Set, replies) {
        let added = keyspace.edit_collection(at, Kind::Set, |set| {
            let members = args.iter().skip(1);
            members.filter(|member| set.put(member, b"")).count()
        });
        replies.integer(added as i64);
    }
}

fn apply_srem(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    take_out(keyspace, args, Kind::Set, replies);
}

fn apply_spop(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let count = args.iter().nth(1).and_then(|count| amount(count).ok());
    let Some((at, len)) = settle(keyspace, args.get(0), Kind::Set, replies) else {
        return;
    };
    let Some(set) = look_up(keyspace, args.get(0), Kind::Set, replies) else {
        return;
    };
    let mut chance = keyspace.chance_of_write(at.slot());
    let taken = count.unwrap_or(1).min(len);
    if !may_take_out(keyspace, taken, len) {
        return TOO_MUCH_REMOVED.reply(replies);
    }
    let indexes = distinct(len, taken, &mut chance);
    keyspace.meter().on_lookups(indexes.len() as u64);
    match count {
        Some(_) => replies.set(indexes.len()),
        None if len == 0 => replies.null(),
        None => {}
    }
    for element in indexes.iter().filter_map(|index| set.row().get(*index)) {
        replies.bulk(&element.member());
    }
    if indexes.is_empty() {
        return;
    }
    keyspace.edit_collection(at, Kind::Set, |set| {
        if indexes.len() as u64 == len {
            return set.splice(0, len, &[]);
        }
        set.take_indexes(indexes.iter().rev().copied());
    });
}

fn apply_smove(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let (source, target, member) = (args.get(0), args.get(1), args.get(2));
    let Some((from, len)) = settle(keyspace, source, Kind::Set, replies) else {
        return;
    };
    if len == 0 {
        return replies.integer(0);
    }
    let Some((to, _)) = settle(keyspace, target, Kind::Set, replies) else {
        return;
    };
    let Some(set) = look_up(keyspace, source, Kind::Set, replies) else {
        return;
    };
    let is_there = has(keyspace, set, member);
    if is_there && source != target {
        keyspace.edit_collection(to, Kind::Set, |set| set.put(member, b""));
        keyspace.edit_collection(from, Kind::Set, |set| set.take_out(member));
    }
    replies.integer(i64::from(is_there));
}

fn has(keyspace: &KeyAccess, set: CollectionRef<'_>, member: &[u8]) -> bool {
    find_member(keyspace, &Finder::default(), set, member).is_some()
}

fn sismember(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    if let Some(set) = look_up(keyspace, args.get(1), Kind::Set, replies) {
        replies.integer(i64::from(has(keyspace, set, args.get(2))));
    }
}

fn smismember(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    if let Some(set) = look_up(keyspace, args.get(1), Kind::Set, replies) {
        replies.array(args.len() - 2);
        let finder = Finder::default();
        for member in args.iter().skip(2) {
            let found = find_member(keyspace, &finder, set, member);
            replies.integer(i64::from(found.is_some()));
        }
    }
}

fn scard(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    if let Some(set) = look_up(keyspace, args.get(1), Kind::Set, replies) {
        replies.integer(set.len() as i64);
    }
}

/// Looks up the input sets of a union, intersection or difference, skipping repeated keys. A repeat of a
/// difference's first key is kept, since it makes the result empty. Writes an error and returns `None` for a
/// wrong type or too much work. There is no work limit if the only input set is just sent to the client.
fn sets<'a>(
    keyspace: &'a KeyAccess,
    keys: Args<'_>,
    operation: u8,
    is_told: bool,
    replies: &mut Replies<'_>,
) -> Option<Vec<CollectionRef<'a>>> {
    let mut named = BTreeSet::new();
    let keys = keys.iter().enumerate();
    let keys = keys.filter(|(index, key)| {
        let is_apart = *index == 0 && operation == DIFFERENCE;
        is_apart || named.insert(*key)
    });
    let sets: Vec<CollectionRef<'_>> = keys
        .map(|(_, key)| look_up(keyspace, key, Kind::Set, replies))
        .collect::<Option<_>>()?;
    match &sets[..] {
        // The union or difference of one set is that set, so charge only for copying it to the reply.
        [alone] if is_told && operation != INTERSECTION => {
            keyspace.meter().on_elements(alone.len());
        }
        _ => {
            let combination = match operation {
                INTERSECTION => Combination::Intersection,
                DIFFERENCE => Combination::Difference,
                _ => Combination::Union,
            };
            if let Err(refusal) = check_work(keyspace, sets.iter().copied(), combination) {
                refusal.reply(replies);
                return None;
            }
        }
    }
    Some(sets)
}

/// A set member, preceded by its hash so that large results are sorted by hash.
type Key<'a> = (u32, WordBytes<'a>);

/// Returns the members of a union, intersection or difference. Only an intersection stops at the limit.
fn combined<'a>(
    keyspace: &KeyAccess,
    sets: &[CollectionRef<'a>],
    operation: u8,
    most: usize,
) -> Vec<Key<'a>> {
    let Some((first, others)) = sets.split_first() else {
        return Vec::new();
    };
    let finders: Vec<Finder> = sets.iter().map(|_| Finder::default()).collect();
    let has = |at: usize, key: &Key<'_>| finders[at].find(sets[at], &key.1, || key.0).is_some();
    let keys = |set: &CollectionRef<'a>| {
        let elements = set.row().iter();
        elements.map(|element| (element.hash(keyspace.locator()), element.member()))
    };
    let keeps_order = |found: &[Key<'_>]| {
        keyspace.follows(Rule::MembersInOrder) && found.len() as u64 <= LISTED_MEMBERS_MAX
    };
    let mut found: Vec<Key<'_>> = match operation {
        UNION if others.is_empty() => return keys(first).collect(),
        UNION => {
            let mut all: Vec<Key<'_>> = sets.iter().flat_map(keys).collect();
            all.sort_unstable();
            all.dedup();
            if !keeps_order(&all) {
                return all;
            }
            let mut seen = BTreeSet::new();
            let new = sets.iter().flat_map(keys).filter(|key| seen.insert(*key));
            new.take(all.len()).collect()
        }
        DIFFERENCE if is_looked_up(first.len(), others.iter().map(|set| set.len())) => keys(first)
            .filter(|key| !(1..sets.len()).any(|at| has(at, key)))
            .collect(),
        DIFFERENCE => {
            let mut taken: Vec<Key<'_>> = others.iter().flat_map(keys).collect();
            taken.sort_unstable();
            let is_left = |key: &Key<'a>| taken.binary_search(key).is_err();
            keys(first).filter(is_left).collect()
        }
        _ => {
            let smallest = sets.iter().min_by_key(|set| set.len()).unwrap_or(first);
            let common = keys(smallest).filter(|key| (0..sets.len()).all(|at| has(at, key)));
            return common.take(most).collect();
        }
    };
    if keeps_order(&found) {
        // As in Redis, sort by value the integers that come before the first non-integer member.
        let integers = found.iter().map_while(|key| parse_integer(&key.1)).count();
        found[..integers].sort_by_cached_key(|key| parse_integer(&key.1));
    }
    found
}

fn write_reply<const OPERATION: u8>(
    keyspace: &KeyAccess,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) {
    let Some(sets) = sets(keyspace, args.skip(1), OPERATION, true, replies) else {
        return;
    };
    if let ([alone], UNION) = (&sets[..], OPERATION) {
        replies.set(alone.len() as usize);
        return (alone.row().iter()).for_each(|element| replies.bulk(&element.member()));
    }
    let found = combined(keyspace, &sets, OPERATION, usize::MAX);
    replies.set(found.len());
    found.iter().for_each(|(_, member)| replies.bulk(member));
}

fn apply_store<const OPERATION: u8>(
    keyspace: &mut KeyAccess,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) {
    let Some(sets) = sets(keyspace, args.skip(1), OPERATION, false, replies) else {
        return;
    };
    let found = combined(keyspace, &sets, OPERATION, usize::MAX);
    let Some(mut encoded) = buffer_to_store(keyspace, found.iter().map(|key| key.1.len())) else {
        return STOPPED.reply(replies);
    };
    let count = found.len();
    for (hash, member) in found {
        put(&mut encoded, &[&hash.to_be_bytes(), &*member].concat(), b"");
    }
    let keeps_order = keyspace.follows(Rule::MembersInOrder);
    let elements = arranged(Kind::Set, Records::new(&encoded).collect(), keeps_order);
    drop(encoded);
    let at = keyspace.locate(args.get(0));
    keyspace.put_elements(at, Kind::Set, &elements);
    replies.integer(count as i64);
}

fn sintercard(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    match keys_and_limit(args) {
        Err(refusal) => refusal.reply(replies),
        Ok((keys, limit)) => {
            if let Some(sets) = sets(keyspace, keys, INTERSECTION, true, replies) {
                let found = combined(keyspace, &sets, INTERSECTION, limit);
                replies.integer(found.len() as i64);
            }
        }
    }
}

fn keys_and_limit(args: Args<'_>) -> Result<(Args<'_>, usize), Refusal> {
    let count = usize::try_from(at_least(args.get(1), 1, NUMKEYS)?).ok();
    let (mut limit, mut rest) = (0, args.cursor_from(2));
    let keys = count.and_then(|count| rest.values(count));
    let keys = keys.ok_or(TOO_MANY_KEYS)?;
    while rest.accept("limit") {
        limit = at_least(rest.value()?, 0, LIMIT_NEGATIVE)?;
    }
    if rest.has(1) {
        return Err(SYNTAX);
    }
    Ok((keys, as_most(limit)))
}

fn srandmember(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    reply_random(keyspace, args, Kind::Set, replies);
}

fn sscan(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    scan(keyspace, args, Kind::Set, replies);
}
